/* SPDX-License-Identifier: Apache-2.0 */

/* Tests wildcard matching of names. */

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <cmocka.h>

#include <base/util/glob.h>

#define NAME_BYTES 400
#define ROUNDS 6000

static bool matches(const char *pattern, const char *name)
{
	return rp_glob_match(pattern, name, strlen(name));
}

static void names_match(void **state)
{
	assert_true(matches("*", ""));
	assert_true(matches("*", "a"));
	assert_true(matches("jobs-*", "jobs-"));
	assert_true(matches("jobs-*", "jobs-1"));
	assert_false(matches("jobs-*", "jobs"));
	assert_true(matches("a*b*c", "a-b-b-c"));
	assert_false(matches("a*b*c", "a-b-b-cd"));
	assert_true(matches("a?c", "abc"));
	assert_false(matches("a?c", "ac"));
	assert_true(matches("", ""));
	assert_false(matches("", "a"));
	assert_true(matches("**", "x"));
	/* This pattern would take exponential time with naive backtracking. */
	assert_false(matches("*a*a*a*a*a*a*a*a*b",
		"aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa"));
}

/* Follows the definition. `ends[i]` is true if the pattern so far matches the first i bytes. */
static bool matches_by_definition(const char *pattern, const char *name)
{
	const size_t length = strlen(name);
	bool ends[NAME_BYTES + 1] = {true};

	for (; *pattern; pattern++) {
		if (*pattern == '*') {
			for (size_t i = 1; i <= length; i++)
				ends[i] |= ends[i - 1];
			continue;
		}
		for (size_t i = length; i > 0; i--)
			ends[i] = ends[i - 1] && (*pattern == '?' || *pattern == name[i - 1]);
		ends[0] = false;
	}
	return ends[length];
}

/* Derives each pattern from its name, so that long parts match or nearly match. */
static void random_patterns_match_as_defined(void **state)
{
	static const unsigned star_gaps[] = {3, 12, 70, 300};
	unsigned matched = 0;

	srand(1);
	for (unsigned round = 0; round < ROUNDS; round++) {
		char name[NAME_BYTES + 1] = "", pattern[NAME_BYTES + 2] = "";
		size_t length = (size_t)rand() % (round % 3 ? 20 : NAME_BYTES);
		size_t used = 0;
		bool expected;

		for (size_t i = 0; i < length; i++)
			name[i] = rand() % 16 ? 'a' : "b?*\xff"[rand() % 4];
		for (size_t i = 0; i <= length; i++) {
			if (rand() % star_gaps[round % 4] == 0 ||
				(round % 5 && i % (length + !length) == 0)) {
				pattern[used++] = '*';
				i += (size_t)rand() % 4;
			} else {
				pattern[used++] = rand() % 8 ? name[i] : '?';
			}
		}
		if (rand() % 2)
			pattern[(size_t)rand() % used] = 'b';
		expected = matches_by_definition(pattern, name);
		assert_int_equal(matches(pattern, name), expected);
		matched += expected;
	}
	assert_in_range(matched, ROUNDS / 10, ROUNDS - ROUNDS / 10);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(names_match),
		cmocka_unit_test(random_patterns_match_as_defined),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
