/* SPDX-License-Identifier: Apache-2.0 */

/* Tests the table of drop counters. */

#include <stdarg.h>
#include <stddef.h>
#include <setjmp.h>
#include <stdint.h>
#include <string.h>
#include <cmocka.h>

#include <base/stats/drops.h>

/* Returns the first entry for a counter, or NULL. */
static const struct rp_drop_reason *find_reason(const char *module, const char *counter)
{
	for (unsigned i = 0; i < rp_drop_reasons_count; i++) {
		const struct rp_drop_reason *r = &rp_drop_reasons[i];

		if (strcmp(r->module, module) == 0 && strcmp(r->counter, counter) == 0)
			return r;
	}
	return NULL;
}

static void each_drop_counter_is_listed_once(void **state)
{
	const struct rp_drop_reason *r = find_reason("tcp", "drop_malformed");

	assert_non_null(r);
	assert_string_equal(rp_drop_severity_name(r->severity), "warning");
	assert_null(find_reason("tcp", "rx_segments"));
	assert_null(find_reason("net", "drop_malformed"));
	for (unsigned i = 0; i < rp_drop_reasons_count; i++) {
		r = &rp_drop_reasons[i];
		assert_ptr_equal(find_reason(r->module, r->counter), r);
	}
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(each_drop_counter_is_listed_once),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
