/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Schedules the operations of a run and records their latencies. pace.h explains the method.
 */

#include <string.h>

#include "pace.h"

/** The share of the target rate that a run must achieve. */
#define MET_SHARE 0.99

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
	p->slot_ns = RP_MAX(config->run_ns / PERF_SERIES_MAX + 1, RP_NS_PER_MS);
	rp_hist_init(&p->corrected);
	rp_hist_init(&p->raw);
}

uint64_t perf_pace_next(const struct perf_pace *p, uint64_t now_ns)
{
	uint64_t at_ns = now_ns;

	if (p->config.rate > 0)
		at_ns = p->begin_ns +
			(uint64_t)((double)p->taken * (double)RP_NS_PER_S / p->config.rate);
	return perf_pace_over(p, at_ns) ? RP_NEVER : at_ns;
}

uint64_t perf_pace_take(struct perf_pace *p, uint64_t now_ns)
{
	uint64_t planned_ns = perf_pace_next(p, now_ns);

	p->taken++;
	p->planned += counts(p, planned_ns);
	return planned_ns;
}

void perf_pace_untake(struct perf_pace *p, uint64_t planned_ns)
{
	p->taken--;
	p->planned -= counts(p, planned_ns);
}

static void record(struct perf_pace *p, uint64_t planned_ns, uint64_t begun_ns, uint64_t count,
	uint64_t units, uint64_t now_ns)
{
	uint64_t took_ns = now_ns - planned_ns;
	struct perf_pace_slot *s;

	if (counts(p, now_ns)) {
		p->ended_in_window += count;
		p->units += units;
	}
	if (!counts(p, planned_ns))
		return;
	p->done += count;
	rp_hist_record_n(&p->corrected, took_ns, count);
	rp_hist_record_n(&p->raw, now_ns - begun_ns, count);
	s = &p->series[RP_MIN((planned_ns - from_ns(p)) / p->slot_ns, PERF_SERIES_MAX - 1u)];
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
	p->lost += counts(p, planned_ns);
}

bool perf_pace_in_window(const struct perf_pace *p, uint64_t now_ns)
{
	return counts(p, now_ns);
}

bool perf_pace_over(const struct perf_pace *p, uint64_t now_ns)
{
	return now_ns >= end_ns(p) || (p->config.count > 0 && p->taken >= p->config.count);
}

void perf_pace_end(struct perf_pace *p, uint64_t now_ns)
{
	if (counts(p, now_ns))
		p->config.run_ns = now_ns - from_ns(p) + 1;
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
	/* Round down: a window that is scheduled for 7.5 operations may contain only 7. */
	double whole = (double)(uint64_t)(p->config.rate * seconds) / seconds;

	if (p->config.rate > 0)
		planned =
			RP_MAX(planned, (uint64_t)(p->config.rate * seconds * MET_SHARE) * fan_out);
	*v = (struct perf_verdict){
		.wanted = p->config.rate,
		.achieved = (double)p->ended_in_window / seconds / fan_out,
		.open = planned > p->done + p->lost ? planned - p->done - p->lost : 0,
	};
	v->met = v->achieved >= RP_MIN(MET_SHARE * p->config.rate, whole) && v->open == 0 &&
		 p->lost == 0 && p->done > 0;
}
