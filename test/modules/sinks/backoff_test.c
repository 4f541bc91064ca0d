/* SPDX-License-Identifier: Apache-2.0 */

/* Tests the retry backoff that both sinks use. */

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <modules/sinks/sink.h>

static void backoff_doubles_up_to_eight_seconds(void **state)
{
	static const unsigned seconds[] = {1, 1, 2, 4, 8, 8, 8};

	for (uint32_t i = 0; i < RP_ARRAY_SIZE(seconds); i++)
		assert_int_equal(rp_sink_backoff_ns(i), seconds[i] * RP_NS_PER_S);
	assert_int_equal(rp_sink_backoff_ns(UINT32_MAX), 8 * RP_NS_PER_S);
}

int main(void)
{
	const struct CMUnitTest tests[] = {cmocka_unit_test(backoff_doubles_up_to_eight_seconds)};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
