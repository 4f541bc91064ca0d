/* SPDX-License-Identifier: Apache-2.0 */

/* Tests the parsing, formatting and classification of socket addresses. */

#include <errno.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <base/util/units.h>
#include <api/http/addr.h>

static void numeric_addresses_need_no_resolver(void **state)
{
	static const struct {
		const char *address, *formatted;
		bool local;
	} cases[] = {
		{"127.0.0.2:80", "127.0.0.2:80", true},
		{"localhost:80", "127.0.0.1:80", true},
		{"192.0.2.1:65535", "192.0.2.1:65535", false},
		{"[::1]:80", "[::1]:80", true},
		{"[::ffff:192.0.2.1]:80", "192.0.2.1:80", false},
		{":80", "[::]:80", false},
		{"unix:@name", "unix", true},
	};

	for (size_t i = 0; i < RP_ARRAY_SIZE(cases); i++) {
		struct http_addr addrs[HTTP_ADDR_MAX];
		struct http_target target;
		char text[HTTP_PEER_BYTES];

		assert_int_equal(http_target_parse(&target, cases[i].address), 0);
		assert_true(http_target_addresses(&target, addrs) > 0);
		http_addr_format(&addrs[0], text);
		assert_string_equal(text, cases[i].formatted);
		assert_int_equal(http_addr_is_local(&addrs[0]), cases[i].local);
	}
}

static void malformed_addresses_are_rejected(void **state)
{
	static const char *const cases[] = {
		"", "host", "host:", "host:65536", "host:8x", "::1:80", "[::1", "[::1]80", "unix:"};
	struct http_target target;

	for (size_t i = 0; i < RP_ARRAY_SIZE(cases); i++)
		assert_int_equal(http_target_parse(&target, cases[i]), -EINVAL);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(numeric_addresses_need_no_resolver),
		cmocka_unit_test(malformed_addresses_are_rejected),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
