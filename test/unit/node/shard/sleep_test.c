/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the rule for how long an idle shard sleeps. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include <node/shard/sleep_priv.h>

#define NOW (1000 * RP_NS_PER_S)

static void sleeps_until_the_deadline(void **state)
{
	assert_int_equal(shard_sleep_ns(NOW, NOW, false, false), 0);
	assert_int_equal(shard_sleep_ns(0, NOW, true, false), 0);
	assert_int_equal(shard_sleep_ns(NOW + 7, NOW, true, false), 7);
	assert_int_equal(shard_sleep_ns(NOW + RP_NS_PER_MS, NOW, false, false), RP_NS_PER_MS);
}

static void polling_a_port_shortens_the_sleep(void **state)
{
	assert_int_equal(shard_sleep_ns(RP_NEVER, NOW, true, false), 20 * RP_NS_PER_US);
	assert_int_equal(shard_sleep_ns(RP_NEVER, NOW, false, false), 100 * RP_NS_PER_MS);
}

/* Waiting frames make the deadline 0, but spinning would take the CPU from the device's reader. */
static void full_device_does_not_cause_spinning(void **state)
{
	assert_int_equal(shard_sleep_ns(0, NOW, true, true), 20 * RP_NS_PER_US);
	assert_int_equal(shard_sleep_ns(RP_NEVER, NOW, true, true), 20 * RP_NS_PER_US);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(sleeps_until_the_deadline),
		cmocka_unit_test(polling_a_port_shortens_the_sleep),
		cmocka_unit_test(full_device_does_not_cause_spinning),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
