/* SPDX-License-Identifier: Apache-2.0 */

/* Tests the growing byte buffer. */

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include <base/util/bytebuf.h>

static void assert_contents(const struct rp_bytebuf *b, const char *text)
{
	assert_int_equal(rp_bytebuf_span(b).length, strlen(text));
	assert_memory_equal(rp_bytebuf_span(b).data, text, strlen(text));
}

static void allocates_only_for_bytes_or_an_address(void **state)
{
	struct rp_bytebuf b = {0};

	rp_bytebuf_append(&b, NULL, 0);
	assert_true(rp_bytebuf_try_append(&b, NULL, 0, 0));
	assert_null(rp_bytebuf_span(&b).data);
	assert_non_null(rp_bytebuf_reserve(&b, 0));
	assert_int_equal(rp_bytebuf_used(&b), 0);
	rp_bytebuf_free(&b);
	assert_null(b.data);
}

static void keeps_the_order_of_a_queue(void **state)
{
	struct rp_bytebuf b = {0};
	size_t written = 0, read = 0;

	for (size_t round = 0; round < 2000; round++) {
		size_t in = round * 37 % 700, out;
		uint8_t *p = rp_bytebuf_extend(&b, in);

		for (size_t i = 0; i < in; i++)
			p[i] = (uint8_t)(written++ % 251);
		out = RP_MIN(round * 91 % 701, rp_bytebuf_used(&b));
		for (size_t i = 0; i < out; i++)
			assert_int_equal(rp_bytebuf_span(&b).data[i], read++ % 251);
		rp_bytebuf_consume(&b, out);
		assert_int_equal(rp_bytebuf_used(&b), written - read);
	}
	rp_bytebuf_consume(&b, rp_bytebuf_used(&b));
	assert_int_equal(rp_bytebuf_spare(&b), b.capacity);
	rp_bytebuf_free(&b);
}

static void a_steady_queue_neither_grows_nor_moves_often(void **state)
{
	enum { BACKLOG = 10000, STEP = 10, ROUNDS = 100000 };
	struct rp_bytebuf b = {0};
	size_t moved = 0;

	memset(rp_bytebuf_extend(&b, BACKLOG), 0, BACKLOG);
	for (int round = 0; round < ROUNDS; round++) {
		moved += rp_bytebuf_spare(&b) < STEP ? rp_bytebuf_used(&b) : 0;
		rp_bytebuf_append(&b, "0123456789", STEP);
		rp_bytebuf_consume(&b, STEP);
	}
	assert_true(b.capacity <= 4 * BACKLOG);
	assert_true(moved <= 2 * STEP * ROUNDS);
	rp_bytebuf_free(&b);
}

static void stays_within_a_limit_and_remembers_a_failure(void **state)
{
	struct rp_bytebuf b = {0};

	assert_true(rp_bytebuf_try_append(&b, "abcdef", 6, 8));
	rp_bytebuf_consume(&b, 2);
	assert_true(rp_bytebuf_try_append(&b, "ghij", 4, 8));
	assert_int_equal(b.capacity, 8);
	assert_false(rp_bytebuf_try_append(&b, "k", 1, 8));
	assert_false(rp_bytebuf_try_append(&b, "k", 1, SIZE_MAX));
	assert_true(b.bad);
	assert_contents(&b, "cdefghij");

	rp_bytebuf_free(&b);
	assert_true(rp_bytebuf_try_append(&b, "k", 1, SIZE_MAX));
	assert_false(rp_bytebuf_try_append(&b, "", SIZE_MAX, SIZE_MAX));
	assert_contents(&b, "k");
	rp_bytebuf_free(&b);
}

static void resizes_to_the_exact_capacity(void **state)
{
	struct rp_bytebuf b = {0};

	rp_bytebuf_append(&b, "abcdef", 6);
	rp_bytebuf_consume(&b, 4);
	assert_true(rp_bytebuf_resize(&b, 3));
	assert_int_equal(rp_bytebuf_spare(&b), 1);
	assert_contents(&b, "ef");
	rp_bytebuf_free(&b);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(allocates_only_for_bytes_or_an_address),
		cmocka_unit_test(keeps_the_order_of_a_queue),
		cmocka_unit_test(a_steady_queue_neither_grows_nor_moves_often),
		cmocka_unit_test(stays_within_a_limit_and_remembers_a_failure),
		cmocka_unit_test(resizes_to_the_exact_capacity),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
