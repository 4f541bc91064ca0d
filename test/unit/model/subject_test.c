/* SPDX-License-Identifier: Apache-2.0 */

/* Tests the syntax, the matching and the overlap of subjects. */

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>
#include <cmocka.h>

#include <model/subject.h>

#define S(text) ((struct rp_span){(const uint8_t *)text, strlen(text)})

static void test_syntax(void **state)
{
	const char *invalid[] = {"", ".", "a.", ".a", "a..b", "a b", "a\r", "a.>.b"};

	for (size_t i = 0; i < RP_ARRAY_SIZE(invalid); i++)
		assert_false(rp_subject_is_valid(S(invalid[i]), true));
	assert_true(rp_subject_is_valid(S("a*.>b"), false));
	assert_true(rp_subject_is_valid(S("a.*.>"), true));
	assert_false(rp_subject_is_valid(S("a.*"), false));
	assert_false(rp_subject_is_valid(S("a.>"), false));
	assert_int_equal(rp_subject_literal_bytes(S("ab.*.c")), 3);
	assert_int_equal(rp_subject_literal_bytes(S(">")), 0);
	assert_int_equal(rp_subject_literal_bytes(S("a*.b")), 4);
}

static void test_matching(void **state)
{
	assert_true(rp_subject_matches(S("a.*.c"), S("a.b.c")));
	assert_true(rp_subject_matches(S("a.>"), S("a.b.c")));
	assert_false(rp_subject_matches(S("a.>"), S("a")));
	assert_false(rp_subject_matches(S("a.*"), S("a.b.c")));
	assert_false(rp_subject_matches(S("a.new"), S("a.newer")));
}

static void test_overlap(void **state)
{
	assert_true(rp_subject_overlaps(S("a.*"), S("*.b")));
	assert_true(rp_subject_overlaps(S("a.>"), S("*.b.c")));
	assert_false(rp_subject_overlaps(S("a.>"), S("a")));
	assert_false(rp_subject_overlaps(S("a.*"), S("a.b.c")));
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_syntax),
		cmocka_unit_test(test_matching),
		cmocka_unit_test(test_overlap),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
