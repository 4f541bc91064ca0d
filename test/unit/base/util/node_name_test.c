/* SPDX-License-Identifier: Apache-2.0 */

/* Tests of the text by which logs and tables refer to a node. */

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <string.h>

#include <cmocka.h>

#include <base/util/node_name.h>
#include <base/util/units.h>

static void unknown_node_is_shown_by_its_hexadecimal_id(void **state)
{
	assert_string_equal(RP_NODE_TEXT(0x0e9e05c52164694d), "e9e05c52164694d");
	assert_string_equal(RP_NODE_NAME(0xab), "ab");
	rp_node_name_set(0, "nobody");
	assert_string_equal(RP_NODE_TEXT(0), "0");
}

static void latest_name_is_shown(void **state)
{
	rp_node_name_set(0x1f, "old");
	rp_node_name_set(0x1f, "new");
	assert_string_equal(RP_NODE_TEXT(0x1f), "new (1f)");
	assert_string_equal(RP_NODE_NAME(0x1f), "new");
	rp_node_name_set(0x1f, "");
	assert_string_equal(RP_NODE_TEXT(0x1f), "1f");
}

static void long_name_leaves_space_for_the_id(void **state)
{
	char name[300] = {0};

	memset(name, 'x', sizeof(name) - 1);
	rp_node_name_set(UINT64_MAX, name);
	assert_string_equal(
		RP_NODE_TEXT(UINT64_MAX) + RP_NODE_NAME_BYTES - 1, " (ffffffffffffffff)");
}

static void full_table_forgets_the_oldest_name(void **state)
{
	for (uint64_t node = 0x1000; node <= 0x1000 + 2 * RP_PEERS_MAX; node++)
		rp_node_name_set(node, "n");
	assert_string_equal(RP_NODE_NAME(0x1000), "1000");
	assert_string_equal(RP_NODE_NAME(0x1001), "n");
	assert_string_equal(RP_NODE_NAME(0x1000 + 2 * RP_PEERS_MAX), "n");
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(unknown_node_is_shown_by_its_hexadecimal_id),
		cmocka_unit_test(latest_name_is_shown),
		cmocka_unit_test(long_name_leaves_space_for_the_id),
		cmocka_unit_test(full_table_forgets_the_oldest_name),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
