/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Judges workers by the results of their deliveries. See health.h.
 *
 * Terms (lib/queue/state.h defines the general ones):
 * - pool: the consumers with the same filter, capabilities and consumer group.
 * - peers: the other members of a worker's pool.
 * - failure: a fault, a rejection, or a timeout for which the worker is to blame.
 * - history: a worker's last 64 results that say something about the worker.
 */

#include <inttypes.h>

#include <base/util/assert.h>
#include <base/util/escape.h>
#include <base/util/log.h>
#include <model/key.h>
#include <queue/schedule/health.h>
#include <queue/state.h>

#define HISTORY_LENGTH 64u
/* A worker is failing after this many failures in a row, or after more than half of its recent. */
#define CONSECUTIVE_FAILURES 5u
#define RECENT_RESULTS 16u
/* An outlier's history has this many times the failures of a peer's history, plus the margin. */
#define OUTLIER_FACTOR 2
#define OUTLIER_MARGIN 4

/* The time of a hold doubles with each hold in a row. */
#define HOLD_NS (2 * RP_NS_PER_S)
#define HOLD_DOUBLINGS_MAX 7u
/* Each ejection adds 1 to the multiplier, and each DECAY_NS without an ejection takes 1 away. */
#define BASE_EJECTION_NS (10 * RP_NS_PER_S)
#define MULTIPLIER_MAX 30u
#define DECAY_NS (30 * RP_NS_PER_S)

/* A timeout is a failure if the worker had the job for this many mean run times, and this long. */
#define TIMEOUT_MEANS 2
#define TIMEOUT_NS_MIN (100 * RP_NS_PER_MS)

/* A new run has this share of a worker's mean. */
#define WORKER_MEAN_RUNS 16u
#define BLOCK_RUNS 64
/* A run is slow if it exceeds this many mean run times of the peers, plus the margin. */
#define SLOW_FACTOR 2
#define SLOW_MARGIN_NS (20 * RP_NS_PER_MS)
/* A worker is slow if this many of its last eight runs were. */
#define SLOW_RUNS 5

/* ---- Run times ---- */

uint64_t health_peers_mean_ns(const struct consumer *c)
{
	const struct pool_health *p = &c->pool->health;
	const struct worker_times *own = &c->health.times;
	uint32_t count = p->mean_count - (own->count > 0 ? 1 : 0);

	return count > 0 ? (p->mean_sum_ns - own->mean_ns) / count : 0;
}

static bool is_slow_run(const struct consumer *c, uint64_t run_ns)
{
	uint64_t peers_ns;

	if (run_ns <= SLOW_MARGIN_NS)
		return false;
	peers_ns = health_peers_mean_ns(c);
	return peers_ns > 0 && run_ns > SLOW_FACTOR * peers_ns + SLOW_MARGIN_NS;
}

bool health_is_slow(const struct consumer *c)
{
	const struct worker_times *t = &c->health.times;

	return __builtin_popcount(t->slow_runs) >= SLOW_RUNS && is_slow_run(c, t->mean_ns);
}

/* Adds the run time of a completed job to the figures of its worker and of the worker's pool. */
static void record_run_time(struct consumer *c, uint64_t run_ns)
{
	struct pool_health *p = &c->pool->health;
	struct worker_times *t = &c->health.times;
	/* The first runs have equal weights, so that a slow start is soon forgotten. */
	uint64_t runs = RP_MIN(t->count + 1, (uint64_t)WORKER_MEAN_RUNS);
	uint64_t mean_ns = (t->mean_ns * (runs - 1) + run_ns) / runs;

	t->slow_runs = (uint8_t)(t->slow_runs << 1 | is_slow_run(c, run_ns));
	if (t->count % BLOCK_RUNS == 0) {
		t->earlier_longest_ns = t->longest_ns;
		t->longest_ns = 0;
		if (t->count == 0)
			p->mean_count++;
	}
	t->longest_ns = RP_MAX(t->longest_ns, run_ns);
	p->mean_sum_ns += mean_ns - t->mean_ns;
	t->mean_ns = mean_ns;
	t->count++;
}

/* ---- States ---- */

/* The states that may follow each state. */
static const bool health_transitions[HEALTH_STATE_COUNT][HEALTH_STATE_COUNT] = {
	[HEALTH_HEALTHY][HEALTH_HELD] = true,
	[HEALTH_PROBING][HEALTH_HEALTHY] = true,
	[HEALTH_PROBING][HEALTH_HELD] = true,
	[HEALTH_HELD][HEALTH_HEALTHY] = true, /* The pool needs the worker. */
	[HEALTH_HELD][HEALTH_PROBING] = true,
	[HEALTH_HELD][HEALTH_EJECTED] = true,
	[HEALTH_EJECTED][HEALTH_HEALTHY] = true, /* The pool needs the worker. */
	[HEALTH_EJECTED][HEALTH_PROBING] = true,
};

/* Changes a worker's state, timer and credit. An excluded state lasts until health.until_ns. */
static void health_set_state(struct consumer *c, enum health_state state)
{
	struct health *h = &c->health;
	struct state *s = c->owner;

	RP_ASSERT(health_transitions[h->state][state]);
	if (h->state == HEALTH_EJECTED)
		h->returned_ns = s->qs->now_ns;
	h->state = state;
	h->deliveries_before_probe = c->deliveries;
	queue_timer_set(s->qs, &h->timer, health_is_excluded(h) ? h->until_ns : RP_NEVER);
	pool_health_update(c);
	consumer_update_credit(c);
	queue_wake(s->qs, s->queue);
}

static void hold(struct consumer *c)
{
	struct health *h = &c->health;

	h->until_ns = c->owner->qs->now_ns + (HOLD_NS << h->holds);
	h->holds = RP_MIN(h->holds + 1u, HOLD_DOUBLINGS_MAX);
	health_set_state(c, HEALTH_HELD);
}

static void log_ejection(const struct consumer *c, uint64_t for_ns)
{
	struct rp_span name = queue_name(c->owner->queue);
	char queue[RP_ESCAPE_BYTES(RP_NAME_BYTES_MAX)];
	char uuid[RP_UUID_TEXT_BYTES + 1] = "";

	rp_escape(queue, sizeof(queue), (const char *)name.data, name.length);
	rp_uuid_format(c->uuid, uuid);
	RP_LOG(RP_LOG_QUEUE, RP_LOG_WARNING,
		"queue %s: ejected worker %.*s%s%s for %" PRIu64
		" s, because its jobs fail while other workers succeed; see the worker's log",
		queue, (int)c->settings.name.length,
		c->settings.name.length > 0 ? (const char *)c->settings.name.data : "",
		c->settings.name.length > 0 ? " with the UUID " : "", uuid,
		(uint64_t)(for_ns / RP_NS_PER_S));
}

static void eject(struct consumer *c)
{
	struct health *h = &c->health;
	uint64_t now_ns = c->owner->qs->now_ns;
	uint64_t decay = RP_MIN((now_ns - h->returned_ns) / DECAY_NS, (uint64_t)h->multiplier);
	uint64_t for_ns;

	h->multiplier = RP_MIN(h->multiplier - (unsigned)decay + 1, MULTIPLIER_MAX);
	for_ns = h->multiplier * BASE_EJECTION_NS;
	h->until_ns = now_ns + for_ns;
	h->holds = 0;
	h->ejections++;
	health_set_state(c, HEALTH_EJECTED);
	STATE_COUNT(c->owner, ejections, 1);
	log_ejection(c, for_ns);
}

void health_on_timer(struct consumer *c)
{
	struct health *h = &c->health;
	struct rp_queues *qs = c->owner->qs;

	if (pool_health_is_overdrawn(&c->pool->health))
		health_set_state(c, HEALTH_HEALTHY);
	else if (qs->now_ns >= h->until_ns)
		health_set_state(c, HEALTH_PROBING);
	else
		queue_timer_set(qs, &h->timer, h->until_ns); /* The pool has recovered meanwhile. */
}

/* ---- Results ---- */

/* Returns true if a history that ends with a failure makes its worker failing. */
static bool has_many_failures(uint64_t history)
{
	uint64_t consecutive = (1ull << CONSECUTIVE_FAILURES) - 1;
	uint64_t recent = (1ull << RECENT_RESULTS) - 1;

	if ((history & consecutive) == consecutive)
		return true;
	return (unsigned)__builtin_popcountll(history & recent) > RECENT_RESULTS / 2;
}

static RP_COLD void record_failure(struct consumer *c)
{
	struct health *h = &c->health;

	STATE_COUNT(c->owner, worker_failures, 1);
	h->failures++;
	h->history = h->history << 1 | 1;
	h->is_failing = h->state == HEALTH_PROBING || has_many_failures(h->history);
	pool_health_update(c);
	/* The deliveries that an excluded worker still had do not prolong its exclusion. */
	if (!h->is_failing || health_is_excluded(h))
		return;
	if (pool_health_can_spare(c))
		hold(c);
	else if (h->state == HEALTH_PROBING)
		health_set_state(c, HEALTH_HEALTHY);
}

/* Notes that a worker that was failing or probing has given a proper result. */
static RP_COLD void recover(struct consumer *c)
{
	struct health *h = &c->health;

	h->is_failing = false;
	/* A worker that fails most of its jobs has successes too, so its exclusion continues. */
	if (health_is_excluded(h))
		return;
	h->holds = 0;
	if (h->state == HEALTH_PROBING)
		health_set_state(c, HEALTH_HEALTHY);
	else
		pool_health_update(c);
}

/* Records `count` results that are no failures. */
static void record_proper_results(struct consumer *c, uint32_t count)
{
	struct health *h = &c->health;

	h->history = count < HISTORY_LENGTH ? h->history << count : 0;
	if (h->is_failing || h->state == HEALTH_PROBING)
		recover(c);
}

/* Decides on the first held worker of a pool, whose member `peer` has just succeeded. */
static RP_COLD void judge_held(const struct consumer *peer)
{
	struct consumer *c =
		rp_list_entry(peer->pool->health.held.next, struct consumer, health.link);
	int own_failures = __builtin_popcountll(c->health.history);
	int peer_failures = __builtin_popcountll(peer->health.history);

	/* The success of a worker that is in doubt itself proves nothing. */
	if (health_is_excluded(&peer->health))
		return;
	/* Where all workers fail now and then, each has a series of failures by chance. */
	if (own_failures >= OUTLIER_FACTOR * peer_failures + OUTLIER_MARGIN)
		eject(c);
	else
		health_set_state(c, HEALTH_PROBING);
}

static void record_successes(struct consumer *c, uint32_t count)
{
	record_proper_results(c, count);
	if (!rp_list_empty(&c->pool->health.held))
		judge_held(c);
}

/* Returns true if a healthy worker would have finished a job that has timed out. */
static bool is_timeout_of_worker(const struct consumer *c, const struct run *run)
{
	uint64_t run_ns = c->owner->qs->now_ns - run->since_ns;
	/* The queue's mean would not do, because the timeouts of a hung worker raise that mean. */
	uint64_t mean_ns = health_peers_mean_ns(c);

	if (mean_ns == 0)
		mean_ns = c->health.times.mean_ns;
	/* The requester has made the worker wait, or no job has shown yet how long jobs take. */
	if (run->was_throttled || mean_ns == 0)
		return false;
	/* The requester may have chosen a short deadline, or the job may have started late. */
	return run_ns >= TIMEOUT_MEANS * mean_ns && run_ns >= TIMEOUT_NS_MIN;
}

/* Returns true if the dispatcher keeps track of a consumer's health. */
static bool is_judged(const struct consumer *c)
{
	/* A consumer that pulls decides itself when it gets messages. */
	return c->state != CONSUMER_CLOSED && !c->settings.pull;
}

static RP_COLD void record_unsuccessful(
	struct consumer *c, const struct run *run, enum delivery_result result)
{
	switch (result) {
	case DELIVERY_FAILED:
		/* The worker works, but only a success shows that the pool's jobs can succeed. */
		record_proper_results(c, 1);
		break;
	case DELIVERY_FAULT:
		c->owner->consumers.has_faults = true;
		record_failure(c);
		break;
	case DELIVERY_REJECTED:
		record_failure(c);
		break;
	case DELIVERY_TIMED_OUT:
		if (is_timeout_of_worker(c, run))
			record_failure(c);
		break;
	case DELIVERY_SUCCEEDED:
	case DELIVERY_ABANDONED:
		break;
	}
}

void health_record(struct consumer *c, const struct run *run, enum delivery_result result)
{
	if (!is_judged(c))
		return;
	if (result != DELIVERY_SUCCEEDED) {
		record_unsuccessful(c, run, result);
		return;
	}
	record_run_time(c, c->owner->qs->now_ns - run->since_ns);
	record_successes(c, 1);
}

RP_COLD void health_record_acks(struct consumer *c, uint32_t count)
{
	if (is_judged(c))
		record_successes(c, count);
}
