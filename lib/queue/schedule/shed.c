/* SPDX-License-Identifier: Apache-2.0 */

/* Load shedding. See shed.h. */

#include <queue/order/run_time.h>
#include <queue/schedule/shed.h>
#include <queue/state.h>

/* While many runs are cut short, a job that has waited for this part of its timeout can be shed. */
#define SHORT_PATIENCE_DIVISOR 8
/* A kind of job gets a probe after this many of its run times, and so does a queue at most. */
#define PROBE_MEANS 8

void shed_on_policy(struct state *s)
{
	struct shedding *shedding = &s->shedding;

	if (s->policy->paused)
		shedding->resumed_ns = RP_NEVER;
	else if (shedding->resumed_ns == RP_NEVER)
		shedding->resumed_ns = s->qs->now_ns;
}

/* Returns true if a job has too little time left for the expected run time and a margin. */
static bool lacks_time(const struct entry *e, uint64_t mean_ns)
{
	return e->deadline_ns < e->owner->qs->now_ns + mean_ns + mean_ns / 2;
}

/*
 * Returns true if the queue is to blame for a job's lack of time. A job that had a tight timeout
 * from the start may be shorter than expected, and gets its chance.
 */
static bool has_waited_long(const struct entry *e, const struct run_estimate *estimate)
{
	const struct state *s = e->owner;
	uint64_t since_ns = RP_MAX(e->until_ns, s->shedding.resumed_ns);
	uint64_t patience_ns = estimate->mean_ns;

	/* With a mean near the timeout, no job would ever be shed, and none would succeed. */
	if (run_time_is_often_cut(estimate)) {
		uint64_t timeout_ns = e->deadline_ns - e->born_ns;

		patience_ns = RP_MIN(patience_ns, timeout_ns / SHORT_PATIENCE_DIVISOR);
	}
	return s->qs->now_ns > since_ns + patience_ns;
}

/* Returns true if another message could use the slot that a job would take at the consumer `c`. */
static bool has_rival(const struct entry *e, const struct consumer *c)
{
	const struct ready_list *list = e->list;

	/* This consumer alone can take all that wait. */
	if (e->owner->backlog.entries[ENTRY_READY] <= consumer_free_slots(c))
		return false;
	/* The other lists may be held back, by group_limit or by needs that no worker meets. */
	return list->count > 1 || !rank_is_alone(&list->rank) || c->pool->waiting.root;
}

/*
 * Notes that a job is about to be shed. Returns true if the job is to run as a probe instead,
 * because all jobs of its kind have been shed for long, perhaps by a wrong estimate.
 */
static bool try_probe(struct entry *e, uint64_t mean_ns)
{
	struct shedding *shedding = &e->owner->shedding;
	struct run_estimate *own = run_time_open(e);
	uint64_t now_ns = e->owner->qs->now_ns;
	uint64_t interval_ns = PROBE_MEANS * mean_ns;

	run_time_note_shed(own, now_ns);
	if (now_ns < own->shedding_since_ns + interval_ns || now_ns < shedding->probe_ns)
		return false;
	shedding->probe_ns = now_ns + interval_ns;
	run_time_distrust(own);
	return true;
}

/* Sheds a job that lacks time, unless an exception applies. Returns true if it has done so. */
static bool shed_unless_exempt(
	struct entry *e, const struct consumer *c, const struct run_estimate *estimate)
{
	struct log_ref r;
	bool is_probe;

	if (!has_waited_long(e, estimate) || !has_rival(e, c))
		return false;
	is_probe = try_probe(e, estimate->mean_ns);
	if (is_probe)
		return false;
	e->owner->shedding.shed_ns = e->owner->qs->now_ns;
	r = entry_ref(e);
	backlog_discard(e->owner, &r, RP_QUEUE_SHED);
	return true;
}

bool shed_if_too_late(struct entry *e, const struct consumer *c)
{
	struct shedding *shedding = &e->owner->shedding;
	const struct run_estimate *estimate;

	if (e->kind != ENTRY_JOB || e->deliveries > 0)
		return false;
	/*
	 * A queue on disk asks again when it has read the job. Every job could become too late
	 * during its own read, so the first answer stands.
	 */
	if (e->id == shedding->spared_id)
		return false;
	estimate = run_time_predict(e);
	if (estimate && lacks_time(e, estimate->mean_ns)) {
		bool is_shed = shed_unless_exempt(e, c, estimate);

		if (is_shed)
			return true;
	}
	shedding->spared_id = e->id;
	return false;
}
