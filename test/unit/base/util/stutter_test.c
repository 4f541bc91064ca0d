/* SPDX-License-Identifier: Apache-2.0 */

/* Tests which delays of a thread count as lost time. */

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <base/util/stutter.h>

#define TICK_MS ((unsigned)(RP_STUTTER_TICK_NS / RP_NS_PER_MS))

static struct rp_stutter stutter;
static uint64_t now_ns, cpu_ns;

static void tick_after(unsigned elapsed_ms, unsigned cpu_ms)
{
	now_ns += elapsed_ms * RP_NS_PER_MS;
	cpu_ns += cpu_ms * RP_NS_PER_MS;
	rp_stutter_tick(&stutter, now_ns, cpu_ns);
}

static void run_freely(unsigned duration_ms)
{
	for (unsigned ms = 0; ms < duration_ms; ms += TICK_MS)
		tick_after(TICK_MS, 1);
}

static int begin(void **state)
{
	stutter = (struct rp_stutter){0};
	tick_after(100000, 0);
	return 0;
}

static void repeated_stalls_are_severe_and_pass(void **state)
{
	static const struct {
		unsigned stall_ms, run_ms;
	} patterns[] = {{700, 100}, {150, 50}, {500, 500}, {2000, 3000}, {6000, 1000}};

	for (size_t i = 0; i < RP_ARRAY_SIZE(patterns); i++) {
		for (uint64_t end_ns = now_ns + 25 * RP_NS_PER_S; now_ns < end_ns;) {
			run_freely(patterns[i].run_ms - TICK_MS);
			tick_after(TICK_MS + patterns[i].stall_ms, 10);
		}
		assert_int_equal(rp_stutter_level(&stutter), RP_STUTTER_SEVERE);
		assert_int_equal(stutter.stall_ns, patterns[i].stall_ms * RP_NS_PER_MS);
		run_freely(30000);
		assert_int_equal(rp_stutter_level(&stutter), RP_STUTTER_NONE);
	}
}

static void one_long_pause_is_slight(void **state)
{
	tick_after(3600000, 0);
	assert_int_equal(rp_stutter_level(&stutter), RP_STUTTER_SLIGHT);
	run_freely(5000);
	assert_int_equal(rp_stutter_level(&stutter), RP_STUTTER_NONE);
}

static void own_work_is_not_lost(void **state)
{
	for (int i = 0; i < 100; i++)
		tick_after(900, i % 2 ? 900 : 300);
	assert_int_equal(rp_stutter_level(&stutter), RP_STUTTER_NONE);
}

/* A process that has used up its quota waits for the next period of 100 ms. */
static void a_used_quota_is_no_stall(void **state)
{
	for (int i = 0; i < 1000; i++)
		tick_after(i % 2 ? 100 : 140, 5);
	assert_int_equal(rp_stutter_level(&stutter), RP_STUTTER_NONE);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test_setup(repeated_stalls_are_severe_and_pass, begin),
		cmocka_unit_test_setup(one_long_pause_is_slight, begin),
		cmocka_unit_test_setup(own_work_is_not_lost, begin),
		cmocka_unit_test_setup(a_used_quota_is_no_stall, begin),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
