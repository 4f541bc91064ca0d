/* SPDX-License-Identifier: Apache-2.0 */

/* Tests the rate limit for log lines. */

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <cmocka.h>

#include <base/util/log_limit.h>

static char last_line[128];

static void keep_line(enum rp_log_component component, enum rp_log_level level, const char *text)
{
	snprintf(last_line, sizeof(last_line), "%s", text);
}

static void test_flood_is_limited_and_counted(void **state)
{
	struct rp_log_limit limit = {0};
	unsigned allowed = 0;

	rp_log_set_sink(keep_line);
	for (unsigned i = 0; i < 1000; i++)
		allowed += rp_log_limit_allow(&limit, RP_LOG_NODE, "faults", i);
	assert_int_equal(allowed, RP_LOG_LIMIT_LINES);
	assert_string_equal(last_line, "");
	assert_true(rp_log_limit_allow(&limit, RP_LOG_NODE, "faults", RP_LOG_LIMIT_NS));
	assert_string_equal(last_line, "990 earlier faults were not logged");
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_flood_is_limited_and_counted),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
