/* SPDX-License-Identifier: Apache-2.0 */

/* Tests the escaping of control characters and invalid UTF-8. */

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

#include <cmocka.h>

#include <base/util/escape.h>

static void assert_escapes(const char *text, const char *expected)
{
	char once[128], twice[128];

	assert_string_equal(rp_escape(once, sizeof(once), text, strlen(text)), expected);
	assert_string_equal(rp_escape(twice, sizeof(twice), once, strlen(once)), expected);
}

static void printable_text_is_kept(void **state)
{
	assert_escapes("", "");
	assert_escapes("a \\ \"b\"", "a \\ \"b\"");
	assert_escapes(
		"\xc3\xa4\xe2\x82\xac\xf0\x9f\x93\xae", "\xc3\xa4\xe2\x82\xac\xf0\x9f\x93\xae");
}

static void controls_are_escaped(void **state)
{
	assert_escapes("\x1b[2J\r\n\x7f", "\\x1b[2J\\x0d\\x0a\\x7f");
	/* U+009B is the one-character form of ESC [. */
	assert_escapes("\xc2\x9b", "\\xc2\\x9b");
	assert_escapes("\xe2\x80\xa8", "\\xe2\\x80\\xa8"); /* U+2028 is a line separator. */
}

static void invalid_utf8_is_escaped(void **state)
{
	assert_escapes("\xff\x80", "\\xff\\x80");
	assert_escapes("\xc0\xaf", "\\xc0\\xaf");		    /* An overlong encoding. */
	assert_escapes("\xed\xa0\x80", "\\xed\\xa0\\x80");	    /* A surrogate. */
	assert_escapes("\xf4\x90\x80\x80", "\\xf4\\x90\\x80\\x80"); /* Above U+10FFFF. */
	assert_escapes("\xe2\x82", "\\xe2\\x82");		    /* A truncated sequence. */
}

static void text_is_cut_between_characters(void **state)
{
	char out[4];

	assert_string_equal(rp_escape(out, sizeof(out), "ab\xc3\xa4", 4), "ab");
	assert_string_equal(rp_escape(out, sizeof(out), "a\n", 2), "a");
	assert_string_equal(rp_escape(out, 1, "a", 1), "");
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(printable_text_is_kept),
		cmocka_unit_test(controls_are_escaped),
		cmocka_unit_test(invalid_utf8_is_escaped),
		cmocka_unit_test(text_is_cut_between_characters),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
