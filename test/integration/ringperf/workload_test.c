/* SPDX-License-Identifier: Apache-2.0 */
/*
 * Tests ringperf's Poisson arrivals, service times and ideal queue against the formulas of queueing
 * theory. The seeds are fixed.
 */
#include <math.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "pace.h"
#include "workload.h"

#define SERVICE_NS (200 * RP_NS_PER_US)
#define JOBS 1000000.0

static struct perf_pace pace;
static struct perf_workload workload;

static void assert_near(double value, double expected, double tolerance)
{
	if (fabs(value - expected) > tolerance * expected)
		fail_msg("%g differs from %g", value, expected);
}

/* Passes about JOBS jobs through the ideal queue. Each job completes at its arrival. */
static void simulate(uint32_t workers, enum perf_distribution distribution, double load_percent)
{
	const struct perf_workload_config config = {workers, SERVICE_NS, distribution};
	const double rate = perf_workload_rate(&config, load_percent);
	const struct perf_pace_config schedule = {
		.rate = rate, .is_poisson = true, .run_ns = (uint64_t)(JOBS / rate * RP_NS_PER_S)};

	perf_pace_begin(&pace, &schedule, 1);
	perf_workload_begin(&workload, &config, 2);
	while (perf_pace_next(&pace, 0) != RP_NEVER) {
		uint64_t planned_ns = perf_pace_take(&pace, 0);

		perf_workload_arrive(&workload, planned_ns, true);
		perf_pace_done(&pace, planned_ns, planned_ns, 1, planned_ns);
	}
}

/* Returns the ideal queue's mean latency in mean service times. */
static double mean_latency(void)
{
	return (double)rp_hist_mean(&workload.ideal_latency) / SERVICE_NS;
}

/* Returns the probability that a job waits in an M/M/c queue. */
static double erlang_c(unsigned workers, double load)
{
	double blocking = 1;

	for (unsigned k = 1; k <= workers; k++)
		blocking = workers * load * blocking / (k + workers * load * blocking);
	return blocking / (1 - load * (1 - blocking));
}

static void poisson_arrivals_have_their_rate_and_meet_it(void **state)
{
	struct perf_verdict v;

	simulate(16, PERF_EXPONENTIAL, 80);
	perf_pace_verdict(&pace, &v);
	assert_near(v.wanted, 64000, 0.005);
	assert_true(v.met);
}

static void ideal_queue_follows_erlang_c(void **state)
{
	simulate(16, PERF_EXPONENTIAL, 80);
	assert_near(mean_latency(), 1 + erlang_c(16, 0.8) / (16 * (1 - 0.8)), 0.01);
	/* Most jobs do not wait. */
	assert_near(
		(double)rp_hist_percentile(&workload.ideal_slowdown, 50), PERF_SLOWDOWN_UNIT, 0.02);
}

static void one_worker_has_an_exponential_tail(void **state)
{
	simulate(1, PERF_EXPONENTIAL, 50);
	assert_near((double)rp_hist_percentile(&workload.ideal_latency, 99),
		log(100) * SERVICE_NS / (1 - 0.5), 0.03);
}

/* At a load of 50 %, one worker's mean wait is half the second moment of the service time. */
static void other_distributions_follow_pollaczek_khinchine(void **state)
{
	simulate(1, PERF_FIXED, 50);
	assert_near(mean_latency(), 1.5, 0.01);
	simulate(1, PERF_BIMODAL, 50);
	assert_near(mean_latency(), 1 + (0.9 + 0.1 * 100) / (1.9 * 1.9) / 2, 0.02);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(poisson_arrivals_have_their_rate_and_meet_it),
		cmocka_unit_test(ideal_queue_follows_erlang_c),
		cmocka_unit_test(one_worker_has_an_exponential_tail),
		cmocka_unit_test(other_distributions_follow_pollaczek_khinchine),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
