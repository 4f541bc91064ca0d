/* SPDX-License-Identifier: Apache-2.0 */

/* Tests the parser of decimal numbers. */

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include <base/util/decimal.h>

#define UNCHANGED 4711

static void expect(const char *text, uint64_t max, int rc, uint64_t value)
{
	uint64_t out = UNCHANGED;

	assert_int_equal(rp_decimal_parse(rp_span_of(text), max, &out), rc);
	assert_int_equal(out, value);
}

static void numbers_up_to_the_limit_are_read(void **state)
{
	expect("0", 0, 0, 0);
	expect("1023", 1023, 0, 1023);
	expect("9999999999999999999", UINT64_MAX, 0, 9999999999999999999u);
	expect("18446744073709551615", UINT64_MAX, 0, UINT64_MAX);
	expect("000000000000000000000000000007", 7, 0, 7);
}

static void larger_numbers_are_out_of_range(void **state)
{
	expect("1024", 1023, -ERANGE, UNCHANGED);
	expect("18446744073709551616", UINT64_MAX, -ERANGE, UNCHANGED);
	expect("99999999999999999999", UINT64_MAX, -ERANGE, UNCHANGED);
	/* The low 64 bits of this number are 1. */
	expect("184467440737095516161", UINT64_MAX, -ERANGE, UNCHANGED);
}

static void other_texts_are_invalid(void **state)
{
	static const char *const texts[] = {"", "+1", "-1", " 1", "1 ", "1.0", "0x1", "1/",
		"1:", "1\xb1", "99999999999999999999999x"};

	for (size_t i = 0; i < sizeof(texts) / sizeof(texts[0]); i++)
		expect(texts[i], UINT64_MAX, -EINVAL, UNCHANGED);
}

static void a_prefix_ends_with_its_digits(void **state)
{
	assert_true(rp_span_is(rp_decimal_prefix(rp_span_of("0912:3")), "0912"));
	assert_true(rp_span_is(rp_decimal_prefix(rp_span_of("/1")), ""));
	assert_int_equal(rp_decimal_prefix((struct rp_span){0}).length, 0);
}

static void the_bytes_after_a_span_are_ignored(void **state)
{
	const struct rp_span text = {(const uint8_t *)"123", 2};
	uint64_t value = 0;

	assert_int_equal(rp_decimal_prefix(text).length, 2);
	assert_int_equal(rp_decimal_parse(text, UINT64_MAX, &value), 0);
	assert_int_equal(value, 12);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(numbers_up_to_the_limit_are_read),
		cmocka_unit_test(larger_numbers_are_out_of_range),
		cmocka_unit_test(other_texts_are_invalid),
		cmocka_unit_test(a_prefix_ends_with_its_digits),
		cmocka_unit_test(the_bytes_after_a_span_are_ignored),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
