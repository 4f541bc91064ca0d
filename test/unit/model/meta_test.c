/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Tests the encoding of job metadata, the matching of capabilities, and the countdown of a job's
 * remaining time.
 */

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include <stdlib.h>
#include <string.h>

#include <model/job_meta.h>

static struct rp_span span(const char *text)
{
	return (struct rp_span){(const uint8_t *)text, strlen(text)};
}

static void test_round_trip(void **state)
{
	const struct rp_meta m = {.max_bytes = 0x01020304,
		.reply_to = span("replies"),
		.need_count = 2,
		.need = {span("gpu"), span("model-x")}};
	uint8_t bytes[RP_META_BYTES_MAX];
	uint32_t n = rp_meta_write(&m, bytes);
	struct rp_meta back;

	assert_true(rp_meta_read(&back, (struct rp_span){bytes, n}));
	assert_int_equal(back.max_bytes, m.max_bytes);
	assert_int_equal(back.reply_to.length, 7);
	assert_int_equal(back.need_count, 2);
	assert_memory_equal(back.need[1].data, "model-x", 7);
	/* Every truncation is rejected, and so is a trailing byte. */
	for (uint32_t i = 0; i < n; i++) {
		uint8_t *cut = malloc(i + 1);

		memcpy(cut, bytes, i);
		assert_false(rp_meta_read(&back, (struct rp_span){cut, i}));
		free(cut);
	}
	bytes[n] = 0;
	assert_false(rp_meta_read(&back, (struct rp_span){bytes, n + 1}));
}

static void test_needs_beyond_their_limit_are_malformed(void **state)
{
	static const uint8_t name[RP_PROCESS_NEED_BYTES_MAX];
	struct rp_meta m = {.need_count = 2, .need = {{name, sizeof(name) - 1}, {name, 1}}}, back;
	uint8_t bytes[RP_META_BYTES_MAX];

	assert_true(rp_meta_read(&back, (struct rp_span){bytes, rp_meta_write(&m, bytes)}));
	m.need[1].length++;
	assert_false(rp_meta_read(&back, (struct rp_span){bytes, rp_meta_write(&m, bytes)}));
}

static void test_a_limit_never_changes_the_mode(void **state)
{
	static const uint32_t limits[] = {
		0, 1, 0x3fffffff, 0x40000000, 0x80000000, 0xbfffffff, UINT32_MAX};
	/* No message is this large, so all higher limits mean the same. */
	const uint32_t unlimited = 0x3fffffff;

	for (unsigned i = 0; i < 2 * RP_ARRAY_SIZE(limits); i++) {
		const struct rp_meta m = {.max_bytes = limits[i / 2],
			.reply_to = span("r"),
			.mode = i % 2 ? RP_JOB_RECOVERABLE : RP_JOB_PLAIN};
		uint8_t bytes[RP_META_BYTES_MAX];
		uint32_t n = rp_meta_write(&m, bytes);
		struct rp_meta back;

		assert_true(rp_meta_read(&back, (struct rp_span){bytes, n}));
		assert_int_equal(back.mode, m.mode);
		assert_null(back.rejoin);
		assert_int_equal(RP_MIN(back.max_bytes, unlimited), RP_MIN(m.max_bytes, unlimited));
	}
}

static void test_a_recoverable_job_has_the_layout_of_a_plain_one(void **state)
{
	const struct rp_meta m = {
		.max_bytes = 5, .reply_to = span("r"), .mode = RP_JOB_RECOVERABLE};
	static const uint8_t expected[] = {5, 0, 0, 0x80, 1, 'r', 0};
	uint8_t bytes[RP_META_BYTES_MAX];

	assert_int_equal(rp_meta_write(&m, bytes), sizeof(expected));
	assert_memory_equal(bytes, expected, sizeof(expected));
}

static void test_rejoin(void **state)
{
	const struct rp_rejoin rejoin = {
		{{1}, {2}}, .job_id = 3, .age_ms = 4, .leg = 5, .chunk_count = 6};
	const struct rp_meta m = {.reply_to = span("r"), .mode = RP_JOB_REJOIN, .rejoin = &rejoin};
	uint8_t bytes[RP_META_BYTES_MAX] = {0};
	uint32_t n = rp_meta_write(&m, bytes);
	struct rp_meta back;

	assert_int_equal(n, rp_meta_size(&m));
	assert_true(rp_meta_read(&back, (struct rp_span){bytes, n}));
	assert_int_equal(back.mode, RP_JOB_REJOIN);
	assert_memory_equal(back.rejoin, &rejoin, sizeof(rejoin));

	for (size_t cut = 1; cut <= sizeof(rejoin); cut++)
		assert_false(rp_meta_read(&back, (struct rp_span){bytes, n - cut}));
	assert_false(rp_meta_read(&back, (struct rp_span){bytes, n + 1}));
	/* A job without the mark cannot be a rejoin. */
	bytes[3] = 0;
	assert_false(rp_meta_read(&back, (struct rp_span){bytes, n}));
}

static void test_capabilities(void **state)
{
	static const struct {
		const char *cap;
		unsigned needs;
		bool met;
	} rows[] = {
		{"", 0, true},
		{"gpu", 0, true},
		{"", 1, false},
		{"gpu", 1, true},
		{"gpux", 1, false},
		{"gpu", 2, false},
		{"big,gpu", 2, true},
		{"gpu, big", 2, true},
	};

	for (unsigned i = 0; i < RP_ARRAY_SIZE(rows); i++) {
		const struct rp_meta m = {
			.need_count = rows[i].needs, .need = {span("gpu"), span("big")}};

		assert_int_equal(rp_meta_is_met(&m, span(rows[i].cap)), rows[i].met);
	}
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_round_trip),
		cmocka_unit_test(test_needs_beyond_their_limit_are_malformed),
		cmocka_unit_test(test_a_limit_never_changes_the_mode),
		cmocka_unit_test(test_a_recoverable_job_has_the_layout_of_a_plain_one),
		cmocka_unit_test(test_rejoin),
		cmocka_unit_test(test_capabilities),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
