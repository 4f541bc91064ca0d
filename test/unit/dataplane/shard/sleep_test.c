/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the rules for how long an idle shard sleeps, and for when it polls kernel sockets. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include <base/util/poll_pace.h>
#include <dataplane/shard/sleep_priv.h>

#define NOW (1000 * RP_NS_PER_S)

static void sleeps_until_the_deadline(void **state)
{
	assert_int_equal(shard_sleep_ns(NOW, NOW, 0, false, false), 0);
	assert_int_equal(shard_sleep_ns(0, NOW, 0, true, false), 0);
	assert_int_equal(shard_sleep_ns(NOW + 7, NOW, 0, true, false), 7);
	assert_int_equal(shard_sleep_ns(NOW + RP_NS_PER_MS, NOW, 0, false, false), RP_NS_PER_MS);
}

static void polling_a_port_shortens_the_sleep(void **state)
{
	assert_int_equal(shard_sleep_ns(RP_NEVER, NOW, 0, true, false), 20 * RP_NS_PER_US);
	assert_int_equal(shard_sleep_ns(RP_NEVER, NOW, 0, false, false), 100 * RP_NS_PER_MS);
}

/* Waiting frames make the deadline 0, but spinning would take the CPU from the device's reader. */
static void full_device_does_not_cause_spinning(void **state)
{
	assert_int_equal(shard_sleep_ns(0, NOW, 0, true, true), 20 * RP_NS_PER_US);
	assert_int_equal(shard_sleep_ns(RP_NEVER, NOW, 0, true, true), 20 * RP_NS_PER_US);
}

static void polling_slows_down_while_the_shard_stays_idle(void **state)
{
	assert_int_equal(shard_sleep_ns(RP_NEVER, NOW, 1600 * RP_NS_PER_US, true, false),
		100 * RP_NS_PER_US);
	assert_int_equal(
		shard_sleep_ns(RP_NEVER, NOW, RP_NS_PER_S, true, false), 250 * RP_NS_PER_US);
}

static void contended_cpu_suspends_spinning(void **state)
{
	assert_int_equal(shard_no_spin_ns(RP_NS_PER_US), 0);
	assert_int_equal(shard_no_spin_ns(3 * RP_NS_PER_MS), 300 * RP_NS_PER_MS);
	assert_int_equal(shard_no_spin_ns(60 * RP_NS_PER_S), RP_NS_PER_S);
}

/* Returns the polls in 1,000 iterations of a microsecond each. */
static unsigned count_polls(struct rp_poll_pace *pace, uint64_t begin_ns)
{
	unsigned polls = 0;

	for (uint64_t at_ns = begin_ns; at_ns < begin_ns + RP_NS_PER_MS; at_ns += RP_NS_PER_US) {
		if (!rp_poll_pace_is_due(pace, at_ns))
			continue;
		rp_poll_pace_begin(pace, at_ns);
		polls++;
	}
	return polls;
}

static void only_active_sockets_are_polled_in_every_iteration(void **state)
{
	struct rp_poll_pace pace = {0};

	assert_int_equal(count_polls(&pace, NOW), 1000);
	assert_int_equal(count_polls(&pace, NOW + 99 * RP_NS_PER_MS), 1000);
	assert_int_equal(count_polls(&pace, NOW + 100 * RP_NS_PER_MS), 20);
	rp_poll_pace_wake(&pace);
	assert_int_equal(count_polls(&pace, NOW + 101 * RP_NS_PER_MS), 1000);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(sleeps_until_the_deadline),
		cmocka_unit_test(polling_a_port_shortens_the_sleep),
		cmocka_unit_test(polling_slows_down_while_the_shard_stays_idle),
		cmocka_unit_test(only_active_sockets_are_polled_in_every_iteration),
		cmocka_unit_test(contended_cpu_suspends_spinning),
		cmocka_unit_test(full_device_does_not_cause_spinning),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
