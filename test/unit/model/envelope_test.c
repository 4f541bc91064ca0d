/* SPDX-License-Identifier: Apache-2.0 */

/* Tests which values count as job envelopes, and the validation of each member. */

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <model/envelope.h>

static struct rp_span span(const char *text)
{
	return (struct rp_span){(const uint8_t *)text, strlen(text)};
}

static enum rp_envelope_kind kind_of(const char *text, const char **why)
{
	struct rp_envelope e;
	enum rp_envelope_kind kind = rp_envelope_parse(&e, span(text), why);

	assert_true((kind == RP_ENVELOPE_BAD) == (*why != NULL));
	return kind;
}

static void test_all_fields(void **state)
{
	const char *text =
		"{\"v\":1,\"ttl_ms\":12000,\"reply_to\":\"rpc-reply-A\",\"max_bytes\":65536,"
		"\"need\":[\"model-x\",\"gpu\"],\"fail_fast\":true,\"priority\":4,\"data\":\"x\","
		"\"unknown\":{\"is\":[\"ignored\"]}}";
	struct rp_envelope e;
	const char *why;

	assert_int_equal(rp_envelope_parse(&e, span(text), &why), RP_ENVELOPE_OK);
	assert_int_equal(e.ttl_ms, 12000);
	assert_int_equal(e.max_bytes, 65536);
	assert_int_equal(e.attributes.priority, 4);
	assert_true(e.attributes.has_priority && e.fail_fast);
	assert_int_equal(e.reply_to.length, 11);
	assert_memory_equal(e.reply_to.data, "rpc-reply-A", 11);
	assert_int_equal(e.need_count, 2);
	assert_memory_equal(e.need[1].data, "gpu", 3);
	assert_int_equal(rp_envelope_parse(&e, span(" \n{\"ttl\\u005fms\":1,\"v\":2}"), &why),
		RP_ENVELOPE_OK);
	assert_int_equal(e.ttl_ms, 1);
	assert_true(!e.attributes.has_priority && !e.fail_fast && e.reply_to.length == 0);
}

static void test_plain_messages(void **state)
{
	static const char *const plain[] = {"", "{", "hello", "[1,2]", "{}", "{\"v\":1}",
		"{\"ttl_ms\":5}", "{\"v\":0,\"ttl_ms\":5}", "{\"v\":\"1\",\"ttl_ms\":5}",
		"{\"v\":1,\"ttl_ms\":5", "{\"v\":1,\"ttl_ms\":5} and more",
		"[{\"v\":1,\"ttl_ms\":5}]", "{\"v\":1,\"data\":\"\\\"ttl_ms\\\"\"}",
		"{\"v\":1,\"ttl_ms\":5,\"data\":\"\xff\xfe\"}", "{\"v\":1,\"ttl_ms\":05}",
		"{\"v\":1,\"ttl_ms\":5,}", "{\"v\":1,\"ttl_ms\":5,\"a\":\"\\ud800\"}",
		"{\"v\":0,\"ttl_ms\":5,\"ttl_ms\":6}"};

	for (unsigned i = 0; i < RP_ARRAY_SIZE(plain); i++) {
		const char *why;

		if (kind_of(plain[i], &why) != RP_ENVELOPE_NONE)
			fail_msg("not plain: %s", plain[i]);
	}
}

static void test_invalid_fields(void **state)
{
	static const struct {
		const char *fields, *says;
	} bad[] = {
		{"\"ttl_ms\":0", "ttl_ms"},
		{"\"ttl_ms\":-5", "ttl_ms"},
		{"\"ttl_ms\":1.5", "ttl_ms"},
		{"\"ttl_ms\":\"5\"", "ttl_ms"},
		{"\"ttl_ms\":null", "ttl_ms"},
		{"\"ttl_ms\":[]", "ttl_ms"},
		{"\"ttl_ms\":1099511627777", "ttl_ms"},
		{"\"ttl_ms\":99999999999999999999999999", "out of range"},
		{"\"ttl_ms\":5,\"ttl_ms\":6", "twice"},
		{"\"ttl_ms\":5,\"data\":1,\"d\\u0061ta\":2", "twice"},
		{"\"ttl_ms\":1e999", "ttl_ms"},
		{"\"ttl_ms\":5,\"wait\":1", "wait"},
		{"\"ttl_ms\":5,\"priority\":10", "priority"},
		{"\"ttl_ms\":5,\"priority\":-1", "priority"},
		{"\"ttl_ms\":5,\"delay_ms\":4294967296", "delay_ms"},
		{"\"ttl_ms\":5,\"group\":\"\"", "group"},
		{"\"ttl_ms\":5,\"affinity\":7", "affinity"},
		{"\"ttl_ms\":5,\"priority\":\"high\"", "priority"},
		{"\"ttl_ms\":5,\"max_bytes\":0", "max_bytes"},
		{"\"ttl_ms\":5,\"max_bytes\":true", "max_bytes"},
		{"\"ttl_ms\":5,\"fail_fast\":1", "fail_fast"},
		{"\"ttl_ms\":5,\"reply_to\":\"\"", "reply_to"},
		{"\"ttl_ms\":5,\"reply_to\":\"a/b\"", "reply_to"},
		{"\"ttl_ms\":5,\"reply_to\":\"a\\u0000b\"", "reply_to"},
		{"\"ttl_ms\":5,\"reply_to\":7", "reply_to"},
		{"\"ttl_ms\":5,\"need\":\"gpu\"", "need"},
		{"\"ttl_ms\":5,\"need\":[1]", "need"},
		{"\"ttl_ms\":5,\"need\":[\"\"]", "need"},
		{"\"ttl_ms\":5,\"need\":[\"a,b\"]", "need"},
		{"\"ttl_ms\":5,\"need\":[\"a;b\"]", "need"},
		{"\"ttl_ms\":5,\"need\":[\"a\",\"a\",\"a\",\"a\",\"a\",\"a\",\"a\",\"a\",\"a\","
		 "\"a\",\"a\",\"a\",\"a\",\"a\",\"a\",\"a\",\"a\"]",
			"need"},
	};

	for (unsigned i = 0; i < RP_ARRAY_SIZE(bad); i++) {
		char text[512];
		const char *why;

		snprintf(text, sizeof(text), "{\"v\":1,%s}", bad[i].fields);
		if (kind_of(text, &why) != RP_ENVELOPE_BAD)
			fail_msg("not refused: %s", text);
		if (!strstr(why, bad[i].says))
			fail_msg("%s: %s", text, why);
	}
}

static char *nested(unsigned depth)
{
	char *text = malloc(2 * (size_t)depth + 64);
	size_t n;

	assert_non_null(text);
	n = (size_t)sprintf(text, "{\"v\":1,\"ttl_ms\":5,\"data\":");
	memset(text + n, '[', depth);
	memset(text + n + depth, ']', depth);
	strcpy(text + n + 2 * (size_t)depth, "}");
	return text;
}

static void test_nesting_limit(void **state)
{
	static const struct {
		unsigned depth;
		enum rp_envelope_kind kind;
	} deep[] = {
		{RP_ENVELOPE_DEPTH_MAX - 1, RP_ENVELOPE_OK},
		{RP_ENVELOPE_DEPTH_MAX, RP_ENVELOPE_BAD},
		{1000, RP_ENVELOPE_BAD},
		/*
		 * This depth exceeds the scanner's own limit, so the value counts as a plain
		 * message.
		 */
		{100000, RP_ENVELOPE_NONE},
	};

	for (unsigned i = 0; i < RP_ARRAY_SIZE(deep); i++) {
		char *text = nested(deep[i].depth);
		const char *why;

		assert_int_equal(kind_of(text, &why), deep[i].kind);
		free(text);
	}
}

static void test_capability_length_limit(void **state)
{
	char text[400], need[300];
	const char *why;

	memset(need, 'x', sizeof(need));
	need[255] = '\0';
	snprintf(text, sizeof(text), "{\"v\":1,\"ttl_ms\":5,\"need\":[\"%s\"]}", need);
	assert_int_equal(kind_of(text, &why), RP_ENVELOPE_OK);
	need[255] = 'x';
	need[256] = '\0';
	snprintf(text, sizeof(text), "{\"v\":1,\"ttl_ms\":5,\"need\":[\"%s\"]}", need);
	assert_int_equal(kind_of(text, &why), RP_ENVELOPE_BAD);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_all_fields),
		cmocka_unit_test(test_plain_messages),
		cmocka_unit_test(test_invalid_fields),
		cmocka_unit_test(test_nesting_limit),
		cmocka_unit_test(test_capability_length_limit),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
