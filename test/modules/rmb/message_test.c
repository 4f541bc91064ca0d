/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Tests how the rmb bus reads and checks a request. test/modules/rmb tests the bus as a whole.
 */

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include <base/util/span.h>
#include <modules/rmb/message.h>

#define WALL_MS 1000500

static char error[RP_RMB_ERROR_BYTES];

static json_t *admitted(const char *text)
{
	json_t *m = rp_rmb_parse(rp_span_of(text), error);

	assert_string_equal(error, "");
	assert_null(rp_rmb_admit(m, 7, WALL_MS));
	return m;
}

static void test_a_lifetime_never_grows(void **state)
{
	static const struct {
		const char *text;
		uint64_t expiry_ms;
	} cases[] = {
		{"{\"cmd\":\"a\",\"dst\":[1]}", 1021000},
		{"{\"cmd\":\"a\",\"dst\":[1],\"exp\":5,\"now\":990}", 995000},
		{"{\"cmd\":\"a\",\"dst\":[1],\"exp\":5,\"now\":9000000000000000000}", 1006000},
		{"{\"cmd\":\"a\",\"dst\":[1],\"exp\":5,\"now\":null}", 1006000},
	};

	for (size_t i = 0; i < RP_ARRAY_SIZE(cases); i++) {
		json_t *m = admitted(cases[i].text);

		assert_int_equal(rp_rmb_expiry_ms(m), cases[i].expiry_ms);
		json_decref(m);
	}
}

static void test_a_repeated_destination_counts_once(void **state)
{
	json_t *m = admitted("{\"cmd\":\"a\",\"dst\":[3,4,3,3,4294967295,4]}");
	json_t *expected = json_pack("[i,i,I]", 3, 4, (json_int_t)UINT32_MAX);

	assert_true(json_equal(json_object_get(m, "dst"), expected));
	json_decref(expected);
	json_decref(m);
}

static void test_malformed_json_keeps_its_reply_list(void **state)
{
	json_t *m = rp_rmb_parse(rp_span_of("{\"ret\" : \"mine\", \"dat\": \"\xff"), error);
	json_t *reply = rp_rmb_error(m, "a cut character \xc3");

	assert_non_null(strstr(error, "malformed JSON"));
	assert_string_equal(rp_rmb_text(reply, "ret"), "mine");
	assert_string_equal(rp_rmb_text(reply, "err"), "a cut character ?");
	json_decref(reply);
	json_decref(m);
}

/* Checks that a message with a large `dat`, which ends with `end`, is read and written whole. */
static void check_large_data(const char *end)
{
	char text[8192], *formatted;
	json_t *m, *expected, *again;

	snprintf(text, sizeof(text),
		"{\"dat\":\"first\",\"cmd\":\"a\",\"dat\":\"%04000d%s\",\"ret\":\"b\"}", 7, end);
	expected = json_loads(text, 0, NULL);
	m = rp_rmb_parse(rp_span_of(text), error);
	assert_true(json_equal(json_object_get(m, "dat"), json_object_get(expected, "dat")));
	assert_string_equal(json_string_value(json_object_get(m, "ret")), "b");
	formatted = rp_rmb_format(m);
	again = json_loads(formatted, JSON_REJECT_DUPLICATES, NULL);
	assert_true(json_equal(m, again));
	free(formatted);
	json_decref(again);
	json_decref(expected);
	json_decref(m);
}

static void test_large_data_stays_the_same(void **state)
{
	check_large_data("+/==");
	check_large_data("\\/");
	check_large_data("\\\"\\n\\u00e9");
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_a_lifetime_never_grows),
		cmocka_unit_test(test_a_repeated_destination_counts_once),
		cmocka_unit_test(test_large_data_stays_the_same),
		cmocka_unit_test(test_malformed_json_keeps_its_reply_list),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
