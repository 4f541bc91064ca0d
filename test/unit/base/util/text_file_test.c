/* SPDX-License-Identifier: Apache-2.0 */

/* Tests the reader of small files, and the parsers of the sizes and times that people type. */

#include <errno.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <cmocka.h>

#include <base/util/duration.h>
#include <base/util/size.h>
#include <base/util/text_file.h>

#define MARK "\xef\xbb\xbf"

static char *read_back(const char *content, size_t bytes_max, size_t *length)
{
	int ends[2];
	char *text;

	assert_int_equal(pipe(ends), 0);
	assert_int_equal(write(ends[1], content, strlen(content)), strlen(content));
	close(ends[1]);
	text = rp_text_file_read_fd(ends[0], bytes_max, length);
	close(ends[0]);
	return text;
}

static void assert_reads(const char *content, const char *expected)
{
	size_t length;
	char *text = read_back(content, strlen(content), &length);

	assert_non_null(text);
	assert_string_equal(text, expected);
	assert_int_equal(length, strlen(expected));
	free(text);
}

static void marks_and_crlf_disappear(void **state)
{
	assert_reads("", "");
	assert_reads(MARK, "");
	assert_reads(MARK "s\xc3\xa9same\r\n", "s\xc3\xa9same\n");
	assert_reads(MARK "one\r\n" MARK "two\r", "one\ntwo\n");
	assert_reads("one" MARK "\t\n", "one" MARK "\t\n");
}

static void binary_files_keep_every_byte(void **state)
{
	assert_reads("\x30\x82\r\n", "\x30\x82\r\n");
	assert_reads(MARK "\x01\r\n", MARK "\x01\r\n");
}

static void failures_set_errno(void **state)
{
	size_t length;

	assert_null(read_back("12345", 4, &length));
	assert_int_equal(errno, EFBIG);
	assert_null(rp_text_file_read("/", 4, &length));
	assert_int_equal(errno, EISDIR);
}

static void sizes_read_as_tables_print_them(void **state)
{
	uint64_t bytes;

	assert_true(rp_size_parse("128M", &bytes));
	assert_int_equal(bytes, 128 << 20);
	assert_true(rp_size_parse("128MB", &bytes));
	assert_int_equal(bytes, 128000000);
	assert_true(rp_size_parse("14.2K", &bytes));
	assert_int_equal(bytes, 14540);
	assert_false(rp_size_parse("1.5", &bytes));
}

static void times_convert_only_without_a_remainder(void **state)
{
	uint64_t count;

	assert_true(rp_duration_parse_in("1m30.5s", "ms", &count));
	assert_int_equal(count, 90500);
	assert_true(rp_duration_parse_in("4d", "s", &count));
	assert_int_equal(count, 4 * 86400);
	assert_false(rp_duration_parse_in("500ms", "s", &count));
	assert_false(rp_duration_parse_in("10s", "", &count));
	assert_false(rp_duration_parse_in("", "s", &count));
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(marks_and_crlf_disappear),
		cmocka_unit_test(binary_files_keep_every_byte),
		cmocka_unit_test(failures_set_errno),
		cmocka_unit_test(sizes_read_as_tables_print_them),
		cmocka_unit_test(times_convert_only_without_a_remainder),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
