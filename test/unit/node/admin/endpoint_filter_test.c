/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the parsing and matching of endpoint filters. */
#include <errno.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

#include <cmocka.h>

#include <base/util/units.h>
#include <node/admin/endpoint_filter.h>

static void valid_filters_are_parsed(void **state)
{
	static const struct {
		const char *text;
		uint8_t family, first, last;
		uint16_t port;
	} cases[] = {
		{"", 0, 0, 0, 0},
		{"10.0.0.1", 4, 10, 1, 0},
		{"10.0.0.1:80", 4, 10, 1, 80},
		{"10.0.0.1:65535", 4, 10, 1, 65535},
		{"fd00::1", 6, 0xfd, 1, 0},
		/* Without brackets, the last group is part of the address and not a port. */
		{"fd00::1:80", 6, 0xfd, 0x80, 0},
		{"[fd00::1]", 6, 0xfd, 1, 0},
		{"[fd00::1]:80", 6, 0xfd, 1, 80},
		{"fd00:1111:2222:3333:4444:5555:6666:0007", 6, 0xfd, 7, 0},
	};

	for (size_t i = 0; i < RP_ARRAY_SIZE(cases); i++) {
		struct rp_endpoint e;

		assert_int_equal(rp_endpoint_filter_parse(&e, cases[i].text), 0);
		assert_int_equal(e.family, cases[i].family);
		assert_int_equal(e.port, cases[i].port);
		assert_int_equal(e.addr[0], cases[i].first);
		assert_int_equal(e.addr[e.family == 6 ? 15 : 3], cases[i].last);
	}
}

static void invalid_filters_are_refused(void **state)
{
	static const char *const texts[] = {"x", "10.0.0", "10.0.0.1:", "10.0.0.1:0",
		"10.0.0.1:65536", "10.0.0.1:8x", "[10.0.0.1]:80", "[fd00::1", "fd00::1]", "[]", "[",
		":80", "localhost:80", "fd00::1%eth0", "10.0.0.1 ",
		"fd00:1111:2222:3333:4444:5555:6666:0007:1111:2222:3333:4444:5555:6666:7777"};

	for (size_t i = 0; i < RP_ARRAY_SIZE(texts); i++) {
		struct rp_endpoint e;

		if (rp_endpoint_filter_parse(&e, texts[i]) != -EINVAL)
			fail_msg("%s was accepted", texts[i]);
	}
}

static bool matches(const char *filter_text, const char *endpoint_text)
{
	struct rp_endpoint filter, endpoint;

	assert_int_equal(rp_endpoint_filter_parse(&filter, filter_text), 0);
	assert_int_equal(rp_endpoint_filter_parse(&endpoint, endpoint_text), 0);
	return rp_endpoint_filter_match(&filter, &endpoint);
}

static void omitted_parts_match_everything(void **state)
{
	assert_true(matches("", "10.0.0.1:80"));
	assert_true(matches("10.0.0.1", "10.0.0.1:80"));
	assert_false(matches("10.0.0.1:81", "10.0.0.1:80"));
	assert_false(matches("10.0.0.1", "[a00:1::]:80"));
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(valid_filters_are_parsed),
		cmocka_unit_test(invalid_filters_are_refused),
		cmocka_unit_test(omitted_parts_match_everything),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
