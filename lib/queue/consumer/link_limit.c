/* SPDX-License-Identifier: Apache-2.0 */

/* The limit on the jobs of a worker behind a full link. See link_limit.h. */

#include <queue/base/full_link.h>
#include <queue/consumer/consumer.h>
#include <queue/state.h>

/* The limit grows by a fraction in each round of jobs, so that few jobs overshoot the link. */
#define SUCCESSES_PER_JOB 8
/* A limit lapses after this many timeouts without a further halving. */
#define LIMIT_TIMEOUTS 16

/* Halves the limit if a wait for a link explains a missed deadline. Returns true if it does. */
static bool blame_link(struct consumer *c, uint64_t wait_ns)
{
	struct link_limit *limit = &c->link_limit;
	uint32_t jobs = limit->jobs_max ? limit->jobs_max : c->jobs;

	if (limit->misses == 0 || wait_ns <= limit->timeout_ns / LINK_LIFETIME_DIVISOR)
		return false;
	limit->misses--;
	limit->jobs_max = RP_MAX(RP_MIN(jobs, c->jobs) / 2, 1u);
	limit->successes = 0;
	limit->until_ns = c->owner->qs->now_ns + LIMIT_TIMEOUTS * limit->timeout_ns;
	return true;
}

void link_limit_on_timeout(struct consumer *c, uint64_t timeout_ns)
{
	struct state *s = c->owner;
	const struct rp_link_load load = link_load(s->qs, s->queue, c->node);
	bool is_blamed;

	if (s->qs->now_ns - c->link_limit.missed_ns > timeout_ns)
		c->link_limit.misses = 0;
	c->link_limit.misses++;
	c->link_limit.missed_ns = s->qs->now_ns;
	c->link_limit.timeout_ns = timeout_ns;
	is_blamed = blame_link(c, RP_MIN(load.backlog_ns, load.full_ns));
	if (is_blamed)
		link_report_full(s->qs, c->node);
}

void link_limit_on_report(struct consumer *c, uint64_t wait_ns)
{
	/* The wait explains no earlier miss. The report itself may have waited just as long. */
	if (c->owner->qs->now_ns - c->link_limit.missed_ns <= 2 * wait_ns)
		blame_link(c, wait_ns);
}

void link_limit_on_success(struct consumer *c)
{
	struct link_limit *limit = &c->link_limit;

	if (c->owner->qs->now_ns >= limit->until_ns) {
		*limit = (struct link_limit){0};
		return;
	}
	limit->successes++;
	if (limit->successes == SUCCESSES_PER_JOB) {
		limit->jobs_max++;
		limit->successes = 0;
	}
}
