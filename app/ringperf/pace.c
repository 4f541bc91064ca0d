/* SPDX-License-Identifier: Apache-2.0 */

/* Schedules the operations of a run and records their latencies. pace.h explains the method. */

#include <math.h>
#include <string.h>

#include "pace.h"

/** The share of the target rate that a run must achieve. */
#define MET_SHARE 0.99
/** An operation is late if it starts this long after its scheduled time. */
#define LATE_NS RP_NS_PER_MS

static uint64_t from_ns(const struct perf_pace *p)
{
	return p->begin_ns + p->config.warmup_ns;
}

static uint64_t to_ns(const struct perf_pace *p)
{
	return from_ns(p) + p->config.run_ns;
}

static uint64_t end_ns(const struct perf_pace *p)
{
	return to_ns(p) + p->config.cool_ns;
}

static bool counts(const struct perf_pace *p, uint64_t at_ns)
{
	return at_ns >= from_ns(p) && at_ns < to_ns(p);
}

void perf_pace_begin(struct perf_pace *p, const struct perf_pace_config *config, uint64_t now_ns)
{
	memset(p, 0, sizeof(*p));
	p->config = *config;
	p->begin_ns = now_ns;
	p->rand.state = now_ns;
	p->shortest_ns = RP_NEVER;
	p->interval_ns = RP_MAX(config->run_ns / PERF_SERIES_MAX + 1, RP_NS_PER_MS);
	rp_hist_init(&p->corrected);
	rp_hist_init(&p->raw);
}

/* Returns the time of operation `number`, or RP_NEVER if the run ends before that operation. */
static uint64_t unless_over(const struct perf_pace *p, uint64_t number, uint64_t at_ns)
{
	if (at_ns >= end_ns(p) || (p->config.count > 0 && number >= p->config.count))
		return RP_NEVER;
	return at_ns;
}

uint64_t perf_pace_next_of(const struct perf_pace *p, uint64_t number, uint64_t now_ns)
{
	return unless_over(p, number, p->config.rate > 0 ? perf_pace_time_of(p, number) : now_ns);
}

static uint64_t next_scheduled(const struct perf_pace *p, uint64_t now_ns)
{
	if (p->config.is_poisson)
		return unless_over(p, p->taken, p->begin_ns + (uint64_t)p->next_offset_ns);
	return perf_pace_next_of(p, p->taken + p->skipped, now_ns);
}

uint64_t perf_pace_next(const struct perf_pace *p, uint64_t now_ns)
{
	return now_ns < end_ns(p) + p->config.grace_ns ? next_scheduled(p, now_ns) : RP_NEVER;
}

static double draw_gap_ns(struct perf_pace *p)
{
	double mean_ns = (double)RP_NS_PER_S / p->config.rate;

	return -log(1 - rp_rand_unit(&p->rand)) * mean_ns;
}

/* Finds out why an operation of an open loop starts after its scheduled time. */
static void explain_delay(struct perf_pace *p, uint64_t planned_ns, uint64_t now_ns)
{
	p->cleared_ns[p->obstacle] = now_ns;
	p->obstacle = PERF_NO_OBSTACLE;
	if (!counts(p, planned_ns))
		return;
	if (planned_ns <= p->cleared_ns[PERF_WINDOW_FULL])
		p->postponed++;
	else if (planned_ns > p->cleared_ns[PERF_BACKPRESSURE] && now_ns > planned_ns + LATE_NS)
		p->late++;
}

void perf_pace_started(struct perf_pace *p, uint64_t planned_ns, uint64_t now_ns)
{
	p->taken++;
	p->planned += counts(p, planned_ns);
	if (p->config.rate > 0)
		explain_delay(p, planned_ns, now_ns);
}

uint64_t perf_pace_take(struct perf_pace *p, uint64_t now_ns)
{
	uint64_t planned_ns;

	/* A closed loop has no schedule. */
	if (p->config.rate == 0) {
		perf_pace_started(p, now_ns, now_ns);
		return now_ns;
	}
	planned_ns = next_scheduled(p, now_ns);
	perf_pace_started(p, planned_ns, now_ns);
	if (p->config.is_poisson)
		p->next_offset_ns += draw_gap_ns(p);
	/* A run that lags by more than its warm-up could otherwise spend all its time there. */
	else if (planned_ns < from_ns(p) && now_ns > planned_ns + p->config.warmup_ns)
		p->skipped = RP_MAX(p->taken + p->skipped, perf_pace_first_measured(p)) - p->taken;
	return planned_ns;
}

/* Returns the number of operations that are scheduled before a time. */
static uint64_t scheduled_before(const struct perf_pace *p, uint64_t at_ns)
{
	double exact = (double)(at_ns - p->begin_ns) * p->config.rate / (double)RP_NS_PER_S;

	return (uint64_t)ceil(RP_MAX(exact - p->config.phase, 0.0));
}

uint64_t perf_pace_first_measured(const struct perf_pace *p)
{
	return scheduled_before(p, from_ns(p));
}

uint64_t perf_pace_left_from(const struct perf_pace *p, uint64_t number, uint64_t until_ns)
{
	uint64_t first = perf_pace_first_measured(p);
	uint64_t end = scheduled_before(p, RP_MIN(to_ns(p), until_ns));

	if (p->config.count > 0 && (p->config.rate == 0 || p->config.count < end))
		end = p->config.count;
	first = RP_MAX(first, number);
	return end > first ? end - first : 0;
}

static void add_histogram(struct rp_hist *h, const struct rp_hist *other)
{
	h->count += other->count;
	h->sum_ns += other->sum_ns;
	h->min_ns = RP_MIN(h->min_ns, other->min_ns);
	h->max_ns = RP_MAX(h->max_ns, other->max_ns);
	for (unsigned i = 0; i < RP_HIST_BUCKETS; i++)
		h->buckets[i] += other->buckets[i];
}

void perf_pace_add(struct perf_pace *p, const struct perf_pace *other)
{
	p->taken += other->taken;
	p->planned += other->planned;
	p->done += other->done;
	p->ended_in_window += other->ended_in_window;
	p->lost += other->lost;
	p->units += other->units;
	p->bytes += other->bytes;
	p->postponed += other->postponed;
	p->late += other->late;
	p->unsent += other->unsent;
	p->holdup = RP_MAX(p->holdup, other->holdup);
	if (other->obstacle == PERF_WINDOW_FULL)
		p->obstacle = PERF_WINDOW_FULL;
	p->busy_ns = RP_MAX(p->busy_ns, other->busy_ns);
	p->last_end_ns = RP_MAX(p->last_end_ns, other->last_end_ns);
	add_histogram(&p->corrected, &other->corrected);
	add_histogram(&p->raw, &other->raw);
	for (unsigned i = 0; i < PERF_SERIES_MAX; i++) {
		p->series[i].count += other->series[i].count;
		p->series[i].sum_ns += other->series[i].sum_ns;
		p->series[i].max_ns = RP_MAX(p->series[i].max_ns, other->series[i].max_ns);
	}
}

void perf_pace_iteration(struct perf_pace *p, bool worked, uint64_t begun_ns)
{
	if (p->working_since_ns > 0)
		p->busy_ns += perf_pace_overlap_ns(p, p->working_since_ns, begun_ns);
	p->working_since_ns = worked ? begun_ns : 0;
}

static void record(struct perf_pace *p, uint64_t planned_ns, uint64_t begun_ns, uint64_t count,
	uint64_t units, uint64_t now_ns)
{
	uint64_t took_ns = now_ns - planned_ns, shifted_ns = now_ns;
	struct perf_pace_interval *s;

	if (p->config.rate > 0) {
		p->shortest_ns = RP_MIN(p->shortest_ns, now_ns - begun_ns);
		shifted_ns -= p->shortest_ns;
		p->last_end_ns = shifted_ns;
	}
	if (counts(p, shifted_ns)) {
		p->ended_in_window += count;
		p->units += units;
	}
	if (!counts(p, planned_ns))
		return;
	p->done += count;
	rp_hist_record_n(&p->corrected, took_ns, count);
	rp_hist_record_n(&p->raw, now_ns - begun_ns, count);
	s = &p->series[RP_MIN((planned_ns - from_ns(p)) / p->interval_ns, PERF_SERIES_MAX - 1u)];
	s->count += count;
	s->sum_ns += took_ns * count;
	s->max_ns = RP_MAX(s->max_ns, took_ns);
}

void perf_pace_done(struct perf_pace *p, uint64_t planned_ns, uint64_t begun_ns, uint64_t units,
	uint64_t now_ns)
{
	record(p, planned_ns, begun_ns, 1, units, now_ns);
}

void perf_pace_done_many(struct perf_pace *p, uint64_t planned_ns, uint64_t begun_ns,
	uint64_t count, uint64_t now_ns)
{
	record(p, planned_ns, begun_ns, count, count, now_ns);
}

void perf_pace_lost(struct perf_pace *p, uint64_t planned_ns)
{
	p->lost += counts(p, planned_ns) * RP_MAX(p->config.fan_out, 1u);
}

uint64_t perf_pace_overlap_ns(const struct perf_pace *p, uint64_t first_ns, uint64_t last_ns)
{
	first_ns = RP_MAX(first_ns, from_ns(p));
	last_ns = RP_MIN(last_ns, to_ns(p));
	return last_ns > first_ns ? last_ns - first_ns : 0;
}

bool perf_pace_in_window(const struct perf_pace *p, uint64_t now_ns)
{
	return counts(p, now_ns);
}

bool perf_pace_over(const struct perf_pace *p, uint64_t now_ns)
{
	return now_ns >= end_ns(p) || (p->config.count > 0 && p->taken >= p->config.count);
}

void perf_pace_give_up(struct perf_pace *p)
{
	uint64_t next_ns = next_scheduled(p, RP_NEVER);

	p->holdup = p->obstacle;
	for (enum perf_obstacle o = PERF_WINDOW_FULL; o < PERF_OBSTACLES; o++)
		if (p->holdup == PERF_NO_OBSTACLE && p->cleared_ns[o] >= RP_MIN(next_ns, to_ns(p)))
			p->holdup = o;
	if (next_ns >= to_ns(p) || p->unsent > 0)
		return;
	if (!p->config.is_poisson)
		p->unsent = perf_pace_left_from(p, p->taken + p->skipped, RP_NEVER);
	for (; p->config.is_poisson && next_ns < to_ns(p); next_ns = next_scheduled(p, RP_NEVER)) {
		p->unsent += counts(p, next_ns);
		p->next_offset_ns += draw_gap_ns(p);
	}
	p->planned += p->unsent;
}

void perf_pace_end(struct perf_pace *p, uint64_t now_ns)
{
	const struct perf_pace_config *c = &p->config;

	if (c->rate > 0 && c->count > 0 && p->taken >= c->count) {
		/* The wait for the last completion is latency, and does not lower the rate. */
		uint64_t last_ns = RP_MAX(p->last_end_ns, perf_pace_time_of(p, c->count));

		p->config.run_ns = RP_MAX(perf_pace_overlap_ns(p, 0, last_ns), 1u);
	} else if (counts(p, now_ns)) {
		p->config.run_ns = now_ns - from_ns(p) + 1;
	}
}

bool perf_percentile_is_supported(uint64_t count, double percent)
{
	/* The margin covers the rounding of numbers such as 99.9. */
	return percent < 100 ? (double)count * (100 - percent) >= 99.9999 : count > 0;
}

void perf_pace_verdict(const struct perf_pace *p, struct perf_verdict *v)
{
	double seconds = (double)RP_MAX(p->config.run_ns, 1u) / (double)RP_NS_PER_S;
	/*
	 * Operations that were due but never started count as open, like those without a response.
	 */
	unsigned fan_out = RP_MAX(p->config.fan_out, 1u);
	uint64_t planned = p->planned * fan_out;
	/* A Poisson process has the target rate only on average, so its own arrivals count. */
	double rate = p->config.is_poisson ? (double)p->planned / seconds : p->config.rate;
	/* Round down: a window that is scheduled for 7.5 operations may contain only 7. */
	double whole = (double)(uint64_t)(rate * seconds) / seconds;
	uint64_t expected = (uint64_t)(rate * seconds * MET_SHARE);
	double least = RP_MIN(MET_SHARE * rate, whole) * (1 - p->config.loss_share);

	if (p->config.count > 0)
		expected = RP_MIN(expected, p->config.count);
	planned = RP_MAX(planned, expected * fan_out);
	*v = (struct perf_verdict){
		.wanted = rate,
		.achieved = (double)p->ended_in_window / seconds / fan_out,
		.open = planned > p->done + p->lost ? planned - p->done - p->lost : 0,
	};
	v->unsent = RP_MIN(p->unsent * fan_out, v->open);
	v->met = v->achieved >= least && v->open == 0 && p->done > 0 &&
		 (double)p->lost <= p->config.loss_share * (double)planned;
}
