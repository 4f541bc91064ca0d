/* SPDX-License-Identifier: Apache-2.0 */
/*
 * Tests ringperf's open-loop schedule with a virtual clock: the measured window, the verdict, and
 * the effect of a stall on both latencies.
 */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>

#include <cmocka.h>

#include "pace.h"

#define MS RP_NS_PER_MS
#define SEC RP_NS_PER_S

static const struct perf_pace_config config = {
	.rate = 1000, .warmup_ns = SEC, .run_ns = 4 * SEC, .cool_ns = SEC};

/*
 * Simulates a server that handles one request at a time in `took_ns`, and stalls for `stall_ns`
 * three seconds into the run.
 */
static struct perf_pace *simulate(
	const struct perf_pace_config *c, uint64_t took_ns, uint64_t stall_ns)
{
	struct perf_pace *p = malloc(sizeof(*p));
	uint64_t now_ns = 7 * SEC;

	assert_non_null(p);
	perf_pace_begin(p, c, now_ns);
	for (;;) {
		uint64_t next_ns = perf_pace_next(p, now_ns), planned_ns, begun_ns;

		if (next_ns == RP_NEVER)
			break;
		now_ns = RP_MAX(now_ns, next_ns);
		assert_true(perf_pace_due(p, now_ns));
		planned_ns = perf_pace_take(p, now_ns);
		begun_ns = now_ns;
		if (now_ns <= 10 * SEC && now_ns + took_ns > 10 * SEC)
			now_ns += stall_ns;
		now_ns += took_ns;
		perf_pace_done(p, planned_ns, begun_ns, 1, now_ns);
		if (perf_pace_over(p, now_ns))
			break;
	}
	return p;
}

static void steady_rate_is_met(void **state)
{
	struct perf_pace *p = simulate(&config, 100000, 0);
	struct perf_verdict v;

	perf_pace_verdict(p, &v);
	assert_true(v.met && v.open == 0);
	assert_true(v.achieved > 999 && v.achieved < 1001);
	/* Only four of the six seconds are measured. */
	assert_in_range(p->taken, 5999, 6001);
	assert_in_range(p->done, 3999, 4001);
	assert_int_equal(p->corrected.count, p->raw.count);
	assert_in_range(rp_hist_percentile(&p->corrected, 99.9), 98000, 102000);
	free(p);
}

static void stall_shows_only_in_corrected_latency(void **state)
{
	struct perf_pace *p = simulate(&config, 100000, SEC);
	struct perf_verdict v;
	uint64_t most_ns = 0;

	perf_pace_verdict(p, &v);
	assert_true(rp_hist_percentile(&p->raw, 99.9) < MS);
	assert_true(rp_hist_percentile(&p->raw, 100) >= SEC);
	assert_true(rp_hist_percentile(&p->corrected, 99.9) > 900 * MS);
	assert_true(rp_hist_percentile(&p->corrected, 90) > 400 * MS);
	assert_true(rp_hist_percentile(&p->corrected, 50) < MS);
	/* The server caught up after the stall, so the rate is still met. */
	assert_true(v.met);
	for (unsigned i = 0; i < PERF_SERIES_MAX; i++)
		most_ns = RP_MAX(most_ns, p->series[i].max_ns);
	assert_true(most_ns >= SEC);
	free(p);
}

static void a_rate_out_of_reach_is_not_met(void **state)
{
	struct perf_pace *p = simulate(&config, 2 * MS, 0);
	struct perf_verdict v;

	perf_pace_verdict(p, &v);
	assert_false(v.met);
	assert_true(v.open > 0);
	assert_true(v.achieved > 490 && v.achieved < 510);
	free(p);
}

static void a_backlog_is_given_up_after_the_grace_time(void **state)
{
	struct perf_pace *p = malloc(sizeof(*p));
	struct perf_pace_config c = {.rate = 1000, .run_ns = SEC, .grace_ns = SEC};
	struct perf_verdict v;

	assert_non_null(p);
	for (int i = 0; i < 2; i++, c.is_poisson = true) {
		perf_pace_begin(p, &c, SEC);
		perf_pace_done(p, perf_pace_take(p, SEC), SEC, 1, SEC + MS);
		assert_true(perf_pace_due(p, 3 * SEC - 1));
		assert_false(perf_pace_due(p, 3 * SEC));
		perf_pace_give_up(p);
		perf_pace_verdict(p, &v);
		assert_true(!v.met && v.unsent == v.open && (uint64_t)v.wanted == v.unsent + 1);
		assert_in_range(v.unsent, 850, 1150);
	}
	/* A run that is far behind in its warm-up goes on with the measured window. */
	perf_pace_begin(p, &config, SEC);
	perf_pace_take(p, 3 * SEC);
	assert_int_equal(perf_pace_take(p, 3 * SEC), 2 * SEC);
	assert_int_equal(p->taken, 2);
	free(p);
}

static void lost_operation_fails_the_run(void **state)
{
	struct perf_pace_config c = {.rate = 100, .run_ns = SEC};
	struct perf_pace *p = malloc(sizeof(*p));
	struct perf_verdict v;

	assert_non_null(p);
	perf_pace_begin(p, &c, SEC);
	for (unsigned i = 0; i < 100; i++) {
		uint64_t at_ns = perf_pace_take(p, SEC + i * 10 * MS);

		if (i == 50)
			perf_pace_lost(p, at_ns);
		else
			perf_pace_done(p, at_ns, at_ns, 1, at_ns + 1);
	}
	assert_true(perf_pace_next(p, 2 * SEC) == RP_NEVER);
	perf_pace_verdict(p, &v);
	assert_true(v.achieved >= 99 && !v.met && v.open == 0 && p->lost == 1);
	free(p);
}

/* Runs an open loop against a server that takes `took_ns` for each of any number of operations. */
static struct perf_verdict verdict_with_latency(const struct perf_pace_config *c, uint64_t took_ns)
{
	struct perf_pace *p = malloc(sizeof(*p));
	uint64_t at_ns, end_ns = 0;
	struct perf_verdict v;

	assert_non_null(p);
	perf_pace_begin(p, c, SEC);
	while ((at_ns = perf_pace_next(p, SEC)) != RP_NEVER) {
		end_ns = at_ns + took_ns;
		perf_pace_done(p, perf_pace_take(p, at_ns), at_ns, 1, end_ns);
	}
	perf_pace_end(p, end_ns);
	perf_pace_verdict(p, &v);
	free(p);
	return v;
}

static void latency_does_not_lower_the_rate(void **state)
{
	const struct perf_pace_config timed = {.rate = 20, .warmup_ns = 200 * MS, .run_ns = SEC};
	const struct perf_pace_config counted = {.rate = 20, .count = 10, .run_ns = 3600 * SEC};
	struct perf_verdict v = verdict_with_latency(&timed, 500 * MS);

	assert_true(v.met && v.open == 0);
	assert_float_equal(v.achieved, 20, 0.01);
	v = verdict_with_latency(&counted, 500 * MS);
	assert_true(v.met && v.open == 0);
	assert_float_equal(v.achieved, 20, 0.01);
}

static void delay_is_blamed_on_its_cause(void **state)
{
	const struct perf_pace_config c = {.rate = 100, .run_ns = SEC};
	static const enum perf_obstacle obstacles[] = {
		PERF_WINDOW_FULL, PERF_BACKPRESSURE, PERF_NO_OBSTACLE};
	struct perf_pace *p = malloc(sizeof(*p));

	assert_non_null(p);
	perf_pace_begin(p, &c, SEC);
	/* Each obstacle delays ten operations. */
	for (unsigned i = 0; i < RP_ARRAY_SIZE(obstacles); i++) {
		uint64_t now_ns = SEC + 95 * MS + 100 * MS * i;

		perf_pace_block(p, obstacles[i]);
		while (perf_pace_due(p, now_ns))
			perf_pace_take(p, now_ns);
	}
	assert_true(p->taken == 30 && p->postponed == 10 && p->late == 10);
	free(p);
}

static void closed_loop_has_equal_latencies(void **state)
{
	const struct perf_pace_config c = {.run_ns = SEC};
	struct perf_pace *p = simulate(&c, MS, 0);
	struct perf_verdict v;

	perf_pace_verdict(p, &v);
	assert_true(v.met && v.wanted == 0);
	assert_in_range(p->done, 999, 1001);
	assert_int_equal(rp_hist_percentile(&p->raw, 99), rp_hist_percentile(&p->corrected, 99));
	free(p);
}

static void expected_count_is_rounded_down(void **state)
{
	const struct perf_pace_config few = {.rate = 25, .warmup_ns = 50 * MS, .run_ns = 300 * MS};
	struct perf_pace *p = simulate(&few, MS, 0);
	struct perf_verdict v;

	perf_pace_verdict(p, &v);
	assert_int_equal(p->done, 7);
	assert_true(v.met);
	free(p);
}

static void percentile_needs_a_sample_above_it(void **state)
{
	assert_false(perf_percentile_is_supported(0, 100));
	assert_true(perf_percentile_is_supported(1, 100));
	assert_false(perf_percentile_is_supported(1, 50));
	assert_true(perf_percentile_is_supported(2, 50));
	assert_false(perf_percentile_is_supported(999, 99.9));
	assert_true(perf_percentile_is_supported(1000, 99.9));
	assert_false(perf_percentile_is_supported(99999, 99.999));
	assert_true(perf_percentile_is_supported(100000, 99.999));
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(percentile_needs_a_sample_above_it),
		cmocka_unit_test(steady_rate_is_met),
		cmocka_unit_test(stall_shows_only_in_corrected_latency),
		cmocka_unit_test(a_rate_out_of_reach_is_not_met),
		cmocka_unit_test(expected_count_is_rounded_down),
		cmocka_unit_test(a_backlog_is_given_up_after_the_grace_time),
		cmocka_unit_test(lost_operation_fails_the_run),
		cmocka_unit_test(latency_does_not_lower_the_rate),
		cmocka_unit_test(delay_is_blamed_on_its_cause),
		cmocka_unit_test(closed_loop_has_equal_latencies),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
