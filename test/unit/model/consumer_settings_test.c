/* SPDX-License-Identifier: Apache-2.0 */

/* Tests the validator of a consumer's settings, and their text in the frames between nodes. */

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <base/util/span.h>
#include <model/key.h>
#include <model/record.h>

static void assert_round_trip(const struct rp_consumer_settings *settings)
{
	uint8_t text[RP_RECORD_BYTES_MAX], data[RP_RECORD_BYTES_MAX];
	size_t length = rp_consumer_settings_encoded_bytes(settings);
	struct rp_decoded_settings decoded;
	struct rp_consumer_settings copy;

	assert_in_range(length, 0, sizeof(text));
	rp_consumer_settings_encode(settings, text, length);
	rp_consumer_settings_decode(&decoded, (struct rp_span){text, length});
	copy = rp_consumer_settings_copy(&decoded.settings, data);
	memset(text, 0, sizeof(text));
	memset(&decoded, 0, sizeof(decoded));
	assert_true(rp_consumer_settings_equal(&copy, settings));
}

static uint64_t random_state = 1;

static uint32_t below(uint32_t limit)
{
	random_state = random_state * 6364136223846793005u + 1442695040888963407u;
	return (uint32_t)(random_state >> 33) % limit;
}

static uint32_t random_number(void)
{
	static const uint32_t numbers[] = {0, 1, 10, 65536, UINT32_MAX};

	return numbers[below(RP_ARRAY_SIZE(numbers))];
}

/* Draws a short text in which the bytes that mean something in the format are frequent. */
static struct rp_span random_text(uint8_t out[4])
{
	static const char alphabet[] = "aaaaaaaa0000;=, \t/\n\xff";
	size_t length = below(5);

	for (size_t i = 0; i < length; i++)
		out[i] = (uint8_t)alphabet[below(sizeof(alphabet))];
	return (struct rp_span){out, length};
}

static void test_valid_settings_survive_the_round_trip(void **state)
{
	unsigned valid_count = 0;

	for (unsigned round = 0; round < 100000; round++) {
		struct rp_consumer_settings s = {0};
		uint32_t backoff_ms[3];
		uint8_t texts[5][4];

		for (size_t i = 0; i < RP_ARRAY_SIZE(backoff_ms); i++)
			backoff_ms[i] = random_number();
		s.backoff = (struct rp_span){(uint8_t *)backoff_ms, below(4) * sizeof(uint32_t)};
		s.cap = random_text(texts[0]);
		s.match = random_text(texts[1]);
		s.filter = random_text(texts[2]);
		s.group = random_text(texts[3]);
		if (below(2))
			s.name = random_text(texts[4]);
		s.busy = random_number();
		s.busy_event = random_number();
		s.exact_slots = below(2);
		s.silent = below(2);
		s.max_bytes = random_number();
		s.prefetch = random_number();
		s.ack_timeout_ms = random_number();
		s.deliveries_max = random_number();
		s.pending_max = random_number();
		s.stopped = below(2);
		s.fixed = below(2);
		s.pull = below(2);
		s.basic = below(2);
		s.reruns_jobs = below(2);
		s.names_deliveries = below(2);
		if (rp_consumer_settings_fault(&s))
			continue;
		assert_round_trip(&s);
		valid_count++;
	}
	assert_true(valid_count > 3000);
}

static void test_the_largest_settings_fit_into_a_frame(void **state)
{
	uint8_t word[RP_QUEUE_FILTER_BYTES_MAX + 1], backoff[4 * (RP_BACKOFF_COUNT_MAX + 1)];
	struct rp_consumer_settings s = {.max_bytes = UINT64_MAX,
		.cap = {word, RP_CAP_BYTES_MAX},
		.match = {word, RP_MESSAGE_KEY_BYTES_MAX},
		.prefetch = UINT32_MAX,
		.fixed = true,
		.pull = true,
		.basic = true,
		.names_deliveries = true,
		.name = {word, RP_CONSUMER_NAME_BYTES_MAX},
		.exact_slots = true,
		.silent = true,
		.busy = UINT32_MAX,
		.busy_event = UINT64_MAX,
		.ack_timeout_ms = UINT32_MAX,
		.deliveries_max = UINT32_MAX,
		.pending_max = UINT32_MAX,
		.filter = {word, RP_QUEUE_FILTER_BYTES_MAX},
		.group = {word, RP_NAME_BYTES_MAX},
		.backoff = {backoff, 4 * RP_BACKOFF_COUNT_MAX}};
	struct rp_span *spans[] = {&s.cap, &s.match, &s.filter, &s.group, &s.backoff, &s.name};

	memset(word, 'a', sizeof(word));
	memset(backoff, 0xff, sizeof(backoff));
	assert_null(rp_consumer_settings_fault(&s));
	assert_round_trip(&s);
	for (size_t i = 0; i < RP_ARRAY_SIZE(spans); i++) {
		size_t item_bytes = spans[i] == &s.backoff ? 4 : 1;

		spans[i]->length += item_bytes;
		assert_non_null(rp_consumer_settings_fault(&s));
		spans[i]->length -= item_bytes;
	}
}

/* Each row has a text with empty, repeated or unknown settings, and its normal form. */
static void test_a_text_is_normalized(void **state)
{
	static const char *const rows[][2] = {
		{"", ""},
		{";prefetch=;match=;cap=;fixed", ";fixed"},
		{";prefetch=8;match=a;cap=x, y;fixed;prefetch=0",
			";cap=x, y;prefetch=0;match=a;fixed"},
		{";fixed;prefetch=4;basic;cap=gpu", ";cap=gpu;prefetch=4;fixed;basic"},
		{";fixed;pull;group=w;prefetch=9;pending_max=9;ack_timeout_ms=30;deliveries_max=0;"
		 "filter=a.* b;backoff=30,50,",
			";prefetch=9;fixed;pull;ack_timeout_ms=30;pending_max=9;filter=a.* b;group=w;"
			"backoff=30,50"},
		{";max_bytes=7;future=1", ";max_bytes=7"},
	};

	for (size_t i = 0; i < RP_ARRAY_SIZE(rows); i++) {
		struct rp_decoded_settings decoded;
		char text[256] = "";

		rp_consumer_settings_decode(&decoded, rp_span_of(rows[i][0]));
		assert_null(rp_consumer_settings_fault(&decoded.settings));
		rp_consumer_settings_encode(&decoded.settings, text,
			rp_consumer_settings_encoded_bytes(&decoded.settings));
		assert_string_equal(text, rows[i][1]);
	}
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_valid_settings_survive_the_round_trip),
		cmocka_unit_test(test_the_largest_settings_fit_into_a_frame),
		cmocka_unit_test(test_a_text_is_normalized),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
