/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Tests that every spelling of an envelope or of a dead letter's head reveals the queue it names.
 */

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>
#include <cmocka.h>

#include <model/dead_letter.h>
#include <model/reply_to.h>

#define JOB "`v`:1,`ttl_ms`:5"
#define REPLY "`reply_to`:`q`"

static char queue[RP_NAME_BYTES_MAX + 1];

/* Returns the text with double quotes in place of backticks. The next call reuses the buffer. */
static struct rp_span json(const char *text)
{
	static uint8_t bytes[2048];
	size_t i;

	for (i = 0; text[i]; i++)
		bytes[i] = text[i] == '`' ? '"' : (uint8_t)text[i];
	return (struct rp_span){bytes, i};
}

static void expect(const char *text, enum rp_reply_to wanted, const char *name)
{
	enum rp_reply_to got = rp_reply_to_read(json(text), queue);

	if (got != wanted || (name && strcmp(queue, name) != 0))
		fail_msg("%s: got %d and \"%s\"", text, got, queue);
}

static void test_spellings(void **state)
{
	const char *texts[] = {
		"{" JOB "," REPLY "}",
		"\xef\xbb\xbf \r\n\t{ `reply_to`\n:\t`q` , `ttl_ms` : 5 , `v` : 1.0 } trailing",
		"{`\\u0076`:2,`ttl\\u005Fms`:`5`,`\\u0072eply_to`:`\\u0071`}",
		"{`V`:true,`TTL_M\xc5\xbf`:5,`Reply_To`:`q`}",
		"{`v`:1,`v`:0,`ttl_m\\u017f`:5,`reply_to\\u0000x`:`q`}",
		"{`a`:[NaN,-Infinity,1e999,`\xff\\ud800\n`]," JOB "," REPLY ",}",
		"{`a`:{`reply_to`:`x`,`b`:[`}`,`\\``,`\\\\`]}," JOB "," REPLY "}",
	};

	for (size_t i = 0; i < RP_ARRAY_SIZE(texts); i++)
		expect(texts[i], RP_REPLY_TO_NAMED, "q");
	expect("{" JOB ",`reply_to`:`\\u00e9\xe2\x82\xac\\ud83d\\ude00\\`\\t`}", RP_REPLY_TO_NAMED,
		"\xc3\xa9\xe2\x82\xac\xf0\x9f\x98\x80\"\t");
	expect("{" JOB ",`reply_too`:`q`,`data`:{" REPLY "}}", RP_REPLY_TO_DEFAULT, NULL);
}

static void test_plain_messages(void **state)
{
	const char *texts[] = {"", " ", "{", "{}", "{`v", "/", "text {" JOB "," REPLY "}",
		"[{" JOB "," REPLY "}]", "{`data`:{" JOB "," REPLY "}}", "{`v`:1," REPLY "}",
		"{`ttl_ms`:1," REPLY "}", "{'reply_to': 'a@example.org'}", "{\\rtf1 \xff"};

	for (size_t i = 0; i < RP_ARRAY_SIZE(texts); i++)
		expect(texts[i], RP_REPLY_TO_NONE, NULL);
}

static void test_unclear_envelopes(void **state)
{
	const char *values[] = {"`q`,`REPLY_TO`:`r`", "[`q`]", "5", "null", "``", "`q\\/p`",
		"`q\\u0000r`", "`\xff`", "`\xc1\xb1`", "`\xed\xa0\x80`", "`\\ud800`", "`\\udc00`",
		"`q"};
	const char *texts[] = {"/* */{" JOB "," REPLY "}", "{/*`*/" JOB "," REPLY "/*`*/}",
		"{'v':1,'ttl_ms':5,'reply\\u005fto':'q'}", "{v:1,ttl_ms:5,REPLY_TO:q}",
		"{`a`:b`," JOB "," REPLY "}"};
	char text[512];

	for (size_t i = 0; i < RP_ARRAY_SIZE(values); i++) {
		snprintf(text, sizeof(text), "{" JOB ",`reply_to`:%s}", values[i]);
		expect(text, RP_REPLY_TO_UNCLEAR, NULL);
	}
	for (size_t i = 0; i < RP_ARRAY_SIZE(texts); i++)
		expect(texts[i], RP_REPLY_TO_UNCLEAR, NULL);
	for (int bytes = RP_NAME_BYTES_MAX; bytes <= RP_NAME_BYTES_MAX + 1; bytes++) {
		snprintf(text, sizeof(text), "{" JOB ",`reply_to`:`%0*d`}", bytes, 0);
		expect(text, bytes > RP_NAME_BYTES_MAX ? RP_REPLY_TO_UNCLEAR : RP_REPLY_TO_NAMED,
			NULL);
	}
}

/* Tries UTF-16 and UTF-32 in both byte orders, with and without a byte order mark. */
static void test_wide_encodings(void **state)
{
	struct rp_span text = json(" {" JOB "," REPLY "}");

	for (unsigned variant = 0; variant < 8; variant++) {
		unsigned width = variant & 1 ? 4 : 2;
		uint8_t wide[256];
		size_t length = 0;

		for (size_t i = variant & 2 ? 0 : 1; i <= text.length; i++) {
			uint32_t c = i == 0 ? 0xfeff : text.data[i - 1];

			for (unsigned b = 0; b < width; b++)
				wide[length++] =
					(uint8_t)(c >> 8 * (variant & 4 ? width - 1 - b : b));
		}
		assert_int_equal(rp_reply_to_read((struct rp_span){wide, length}, queue),
			RP_REPLY_TO_UNCLEAR);
	}
}

/* The scanner reads blocks, so an escape must work at every offset. */
static void test_long_strings(void **state)
{
	char text[1024];

	for (int bytes = 1; bytes < 400; bytes++) {
		snprintf(
			text, sizeof(text), "{`a`:`%0*d\\\\\\`}\\\\`," JOB "," REPLY "}", bytes, 0);
		expect(text, RP_REPLY_TO_NAMED, "q");
	}
}

/* An envelope cannot hide behind the bounds on white space and on members. */
static void test_bounds(void **state)
{
	static char text[65536];
	const char *fillers[][3] = {{"", " ", "{"}, {"{", "\"a\":1,", ""}};

	for (size_t i = 0; i < RP_ARRAY_SIZE(fillers); i++) {
		char *end = stpcpy(text, fillers[i][0]);
		struct rp_span body = {(const uint8_t *)text, 0};

		for (unsigned count = 0; count < 5000; count++)
			end = stpcpy(end, fillers[i][1]);
		end = stpcpy(end, fillers[i][2]);
		body.length = (size_t)(stpcpy(end, "\"v\":1}") - text);
		assert_int_equal(rp_reply_to_read(body, queue), RP_REPLY_TO_NONE);
		body.length = (size_t)(stpcpy(end, "\"v\":1,\"ttl_ms\":1}") - text);
		assert_int_equal(rp_reply_to_read(body, queue), RP_REPLY_TO_UNCLEAR);
	}
}

static void test_dead_letter_heads(void **state)
{
	const char *invalid[] = {"{`queue`:`q`,`raw`:true}}\n", "{`queue`:`a/b`}}\n",
		"{`queue`:`q`}\n}", "{`queue`:`q`}}", "{`key`:`q`}}\n"};
	struct rp_span value = json("{`v`:1,`dead_letter`:{`key`:`\\u0000`,`queue`:`\\u0071`}}\nx");
	char text[128];

	assert_int_equal(rp_letter_head_read(value, queue), value.length - 1);
	assert_string_equal(queue, "q");
	for (size_t i = 0; i < RP_ARRAY_SIZE(invalid); i++) {
		snprintf(text, sizeof(text), "{`v`:1,`dead_letter`:%s", invalid[i]);
		assert_int_equal(rp_letter_head_read(json(text), queue), 0);
	}
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_spellings),
		cmocka_unit_test(test_plain_messages),
		cmocka_unit_test(test_unclear_envelopes),
		cmocka_unit_test(test_wide_encodings),
		cmocka_unit_test(test_long_strings),
		cmocka_unit_test(test_bounds),
		cmocka_unit_test(test_dead_letter_heads),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
