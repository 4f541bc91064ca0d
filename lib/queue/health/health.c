/* SPDX-License-Identifier: Apache-2.0 */

/* Judges workers by the results of their deliveries. See health.h. */

#include <inttypes.h>

#include <base/util/assert.h>
#include <base/util/escape.h>
#include <base/util/log.h>
#include <model/key.h>
#include <queue/health/health.h>
#include <queue/state.h>

#define HISTORY_LENGTH 64u
/* A worker is failing after this many failures in a row, or if most recent results are failures. */
#define CONSECUTIVE_FAILURES 5u
#define RECENT_RESULTS 16u
/* An outlier's history has this many times the failures of a peer's history, plus the margin. */
#define OUTLIER_FACTOR 2
#define OUTLIER_MARGIN 4

/*
 * The time of a hold doubles until the worker recovers. An ejection does not reset that time,
 * because in a quiet pool only a long hold lasts until another worker's success.
 */
#define HOLD_NS (2 * RP_NS_PER_S)
#define HOLD_DOUBLINGS_MAX 7u
/* Each ejection adds 1 to the multiplier, and a proper result takes 1 away, once in DECAY_NS. */
#define BASE_EJECTION_NS (10 * RP_NS_PER_S)
#define MULTIPLIER_MAX 30u
#define DECAY_NS (30 * RP_NS_PER_S)
/* The dispatcher notices within this time that only an excluded worker can run some jobs. */
#define REVIEW_NS RP_NS_PER_S

/* A timeout is a failure if the worker had the job for this many mean run times, and this long. */
#define TIMEOUT_MEANS 2
#define TIMEOUT_NS_MIN (100 * RP_NS_PER_MS)

/* A new run has this share of a worker's mean. */
#define WORKER_MEAN_RUNS 16u
#define BLOCK_RUNS 64
/* A run is slow if it exceeds this many mean run times of the peers, plus the margin. */
#define SLOW_FACTOR 2
#define SLOW_MARGIN_NS (20 * RP_NS_PER_MS)
/* A worker is slow if this many of the last eight runs were slow. */
#define SLOW_RUNS 5

/* ---- Run times ---- */

/* Returns the mean of a sum of run times without the worker `c`, or 0 if the mean is unknown. */
static uint64_t mean_of_others_ns(const struct mean_sum *means, const struct consumer *c)
{
	const struct worker_times *own = &c->health.times;
	uint32_t count = means->count;

	if (own->count > 0)
		count--;
	if (count == 0)
		return 0;
	return (means->sum_ns - own->mean_ns) / count;
}

uint64_t health_peers_mean_ns(const struct consumer *c)
{
	return mean_of_others_ns(&c->pool->health.means, c);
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

/* Adds the run time of a job or a task to the figures of its worker, its pool and its team. */
static void record_run_time(struct consumer *c, uint64_t run_ns)
{
	struct worker_times *t = &c->health.times;
	/* The first runs have equal weights, so that a slow start is soon forgotten. */
	uint64_t runs = RP_MIN(t->count + 1, (uint64_t)WORKER_MEAN_RUNS);
	uint64_t mean_ns = (t->mean_ns * (runs - 1) + run_ns) / runs;

	t->slow_runs <<= 1;
	if (is_slow_run(c, run_ns))
		t->slow_runs |= 1;

	if (t->count % BLOCK_RUNS == 0) {
		t->earlier_longest_ns = t->longest_ns;
		t->longest_ns = 0;
	}
	t->longest_ns = RP_MAX(t->longest_ns, run_ns);

	pool_health_count_mean(c, mean_ns);
	t->mean_ns = mean_ns;
	t->count++;
}

/* ---- States ---- */

/* The states that may follow each state. */
static const bool health_transitions[HEALTH_STATE_COUNT][HEALTH_STATE_COUNT] = {
	[HEALTH_HEALTHY][HEALTH_HELD] = true,
	[HEALTH_PROBING][HEALTH_HEALTHY] = true,
	[HEALTH_PROBING][HEALTH_HELD] = true,
	[HEALTH_HELD][HEALTH_HEALTHY] = true, /* The team needs the worker. */
	[HEALTH_HELD][HEALTH_PROBING] = true,
	[HEALTH_HELD][HEALTH_EJECTED] = true,
	[HEALTH_EJECTED][HEALTH_HEALTHY] = true, /* The team needs the worker. */
	[HEALTH_EJECTED][HEALTH_PROBING] = true,
};

/* Sets a worker's timer and credit, and lets the lists that have avoided the worker try again. */
static void review(struct consumer *c)
{
	struct health *h = &c->health;
	struct state *s = c->owner;
	uint64_t next_ns = RP_NEVER;

	if (health_is_excluded(h))
		next_ns = RP_MIN(h->until_ns, s->qs->now_ns + REVIEW_NS);
	queue_timer_set(s->qs, &h->timer, next_ns);
	/* Only a gain of credit wakes the worker's pool. */
	if (c->credit != CREDIT_NONE)
		consumer_leave_line(c);
	consumer_update_credit(c);
	queue_wake(s->qs, s->queue);
}

/* Changes a worker's state, timer and credit. An excluded state lasts until health.until_ns. */
static void health_set_state(struct consumer *c, enum health_state state)
{
	struct health *h = &c->health;

	RP_ASSERT(health_transitions[h->state][state]);
	if (h->state == HEALTH_EJECTED)
		h->returned_ns = c->owner->qs->now_ns;
	h->state = state;
	h->deliveries_before_probe = c->deliveries;
	pool_health_update(c);
	review(c);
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
	struct rp_span worker = c->settings.name;
	const char *before_uuid = " with the UUID ";
	uint64_t seconds = for_ns / RP_NS_PER_S;
	char queue[RP_ESCAPE_BYTES(RP_NAME_BYTES_MAX)];
	char uuid[RP_UUID_TEXT_BYTES + 1] = "";

	if (worker.length == 0) {
		worker.data = (const uint8_t *)"";
		before_uuid = "";
	}
	rp_escape(queue, sizeof(queue), (const char *)name.data, name.length);
	rp_uuid_format(c->uuid, uuid);
	RP_LOG(RP_LOG_QUEUE, RP_LOG_WARNING,
		"queue %s: ejected worker %.*s%s%s for %" PRIu64
		" s, because its jobs fail while other workers succeed; see the worker's log",
		queue, (int)worker.length, (const char *)worker.data, before_uuid, uuid, seconds);
}

static void eject(struct consumer *c)
{
	struct health *h = &c->health;
	uint64_t now_ns = c->owner->qs->now_ns;
	uint64_t for_ns;

	h->multiplier = RP_MIN(h->multiplier + 1u, MULTIPLIER_MAX);
	for_ns = h->multiplier * BASE_EJECTION_NS;
	h->until_ns = now_ns + for_ns;
	h->ejections++;
	health_set_state(c, HEALTH_EJECTED);
	STATE_COUNT(c->owner, ejections, 1);
	log_ejection(c, for_ns);
}

void health_on_timer(struct consumer *c)
{
	if (team_is_overdrawn(c->pool->health.team))
		health_set_state(c, HEALTH_HEALTHY);
	else if (c->owner->qs->now_ns >= c->health.until_ns)
		health_set_state(c, HEALTH_PROBING);
	else
		review(c);
}

/* ---- Results ---- */

/* Returns true if a history that ends with a failure makes its worker failing. */
static bool has_many_failures(uint64_t history)
{
	uint64_t consecutive_mask = (1ull << CONSECUTIVE_FAILURES) - 1;
	uint64_t recent_mask = (1ull << RECENT_RESULTS) - 1;
	unsigned recent_failures = (unsigned)__builtin_popcountll(history & recent_mask);

	if ((history & consecutive_mask) == consecutive_mask)
		return true;
	return recent_failures > RECENT_RESULTS / 2;
}

static void record_failure(struct consumer *c, enum delivery_result result)
{
	struct health *h = &c->health;

	STATE_COUNT(c->owner, worker_failures, 1);
	h->failures++;
	h->history = h->history << 1 | 1;
	h->is_failing = h->state == HEALTH_PROBING || has_many_failures(h->history);
	pool_health_update(c);
	if (!h->is_failing)
		return;
	/* Only a fault is the usual result of bad input. */
	if (result != DELIVERY_FAULT)
		h->blame = BLAME_PROVEN;
	if (h->state == HEALTH_PROBING && h->blame == BLAME_SUSPECTED)
		h->blame = BLAME_PROVEN;
	/* The deliveries of an excluded worker do not prolong its exclusion. */
	if (health_is_excluded(h))
		return;
	if (team_can_spare(c))
		hold(c);
	else if (h->state == HEALTH_PROBING)
		health_set_state(c, HEALTH_HEALTHY);
}

/* Notes that a worker that was failing or probing has given a proper result. */
static void recover(struct consumer *c)
{
	struct health *h = &c->health;

	h->is_failing = false;
	/* A worker that fails most of its jobs has successes too, so its exclusion continues. */
	if (health_is_excluded(h))
		return;
	h->holds = 0;
	h->blame = BLAME_UNKNOWN;
	if (h->state == HEALTH_PROBING)
		health_set_state(c, HEALTH_HEALTHY);
	else
		pool_health_update(c);
}

/* Shortens the next ejection after a proper result. Idle time says nothing about a worker. */
static void decay_multiplier(struct health *h, uint64_t now_ns)
{
	uint64_t since_ns = RP_MAX(h->returned_ns, h->decayed_ns);

	if (health_is_excluded(h) || now_ns - since_ns < DECAY_NS)
		return;
	h->multiplier--;
	h->decayed_ns = now_ns;
}

/* Records `count` results that are no failures. */
static void record_proper_results(struct consumer *c, uint32_t count)
{
	struct health *h = &c->health;

	h->history = count < HISTORY_LENGTH ? h->history << count : 0;
	if (h->is_failing || h->state == HEALTH_PROBING)
		recover(c);
	if (h->multiplier > 0)
		decay_multiplier(h, c->owner->qs->now_ns);
}

/* Schedules the probe that decides on a held worker, and lets the next held worker be judged. */
static void suspect(struct consumer *c)
{
	struct health *h = &c->health;

	if (h->blame == BLAME_UNKNOWN) {
		h->blame = BLAME_SUSPECTED;
		h->until_ns = c->owner->qs->now_ns + HOLD_NS;
	}
	pool_health_update(c);
}

/* Decides on the first held worker of a team, whose member `peer` has just succeeded. */
static void judge_held(const struct consumer *peer)
{
	const struct team *team = peer->pool->health.team;
	struct consumer *c = rp_list_entry(team->held.next, struct consumer, health.link);
	int own_failures = __builtin_popcountll(c->health.history);
	int peer_failures = __builtin_popcountll(peer->health.history);

	/* The success of a worker that is in doubt itself proves nothing. */
	if (health_is_excluded(&peer->health))
		return;
	/* Where all workers fail now and then, each has a series of failures by chance. */
	if (own_failures < OUTLIER_FACTOR * peer_failures + OUTLIER_MARGIN)
		health_set_state(c, HEALTH_PROBING);
	else if (c->health.blame == BLAME_PROVEN)
		eject(c);
	else
		suspect(c);
}

static void record_successes(struct consumer *c, uint32_t count)
{
	record_proper_results(c, count);
	if (!rp_list_empty(&c->pool->health.team->held))
		judge_held(c);
}

/*
 * Returns the time that a worker's jobs should take, or 0 if no job has shown that yet. The queue's
 * mean would not do, because the timeouts of a hung worker raise that mean.
 */
static uint64_t usual_run_ns(const struct consumer *c)
{
	uint64_t peers_ns = health_peers_mean_ns(c);

	if (peers_ns > 0)
		return peers_ns;
	if (c->health.times.count > 0)
		return c->health.times.mean_ns;
	return mean_of_others_ns(&c->pool->health.team->means, c);
}

/* Returns true if a healthy worker would have finished a job that has timed out. */
static bool is_timeout_of_worker(const struct consumer *c, const struct run *run)
{
	uint64_t run_ns = c->owner->qs->now_ns - run->since_ns;
	uint64_t mean_ns = usual_run_ns(c);

	if (mean_ns == 0)
		return false;
	/* The requester has made the worker wait. */
	if (run->was_throttled)
		return false;
	/* The requester may have chosen a short deadline, or the job may have started late. */
	return run_ns >= TIMEOUT_MEANS * mean_ns && run_ns >= TIMEOUT_NS_MIN;
}

static void record_unsuccessful(
	struct consumer *c, const struct run *run, enum delivery_result result)
{
	switch (result) {
	case DELIVERY_FAILED:
		/* The worker works, but only a success shows that the queue's jobs can succeed. */
		record_proper_results(c, 1);
		break;
	case DELIVERY_FAULT:
		c->owner->consumers.has_faults = true;
		record_failure(c, result);
		break;
	case DELIVERY_REJECTED:
		record_failure(c, result);
		break;
	case DELIVERY_TIMED_OUT:
		if (is_timeout_of_worker(c, run))
			record_failure(c, result);
		break;
	case DELIVERY_SUCCEEDED:
	case DELIVERY_ABANDONED:
		break;
	}
}

void health_record_success(struct consumer *c, uint64_t run_ns)
{
	if (!consumer_is_judged(c))
		return;
	record_run_time(c, run_ns);
	record_successes(c, 1);
}

void health_record(struct consumer *c, const struct run *run, enum delivery_result result)
{
	if (result == DELIVERY_SUCCEEDED)
		health_record_success(c, c->owner->qs->now_ns - run->since_ns);
	else if (consumer_is_judged(c))
		record_unsuccessful(c, run, result);
}

void health_record_task_time(struct consumer *c, uint64_t delivered_ns)
{
	if (consumer_is_judged(c) && delivered_ns != 0)
		record_run_time(c, c->owner->qs->now_ns - delivered_ns);
}

void health_record_acks(struct consumer *c, uint32_t count)
{
	if (consumer_is_judged(c))
		record_successes(c, count);
}
