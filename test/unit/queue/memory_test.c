/* SPDX-License-Identifier: Apache-2.0 */

/* Tests the queue engine's allocator, budget and buffers. */

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include <queue/base/memory.h>

#define MIB (1u << 20)

static void test_blocks_are_charged_at_their_rounded_size(void **state)
{
	static const size_t sizes[][2] = {
		{1, 64}, {64, 64}, {65, 128}, {4096, 4096}, {4097, 4097}, {MIB, MIB}};
	struct rp_queue_budget budget = {.limit_bytes = 8 * MIB};
	struct memory m = {.budget = &budget};

	for (unsigned i = 0; i < RP_ARRAY_SIZE(sizes); i++) {
		void *block = memory_alloc(&m, sizes[i][0]);

		assert_int_equal(m.used_bytes, sizes[i][1]);
		memory_free(&m, block, sizes[i][0]);
		assert_int_equal(m.used_bytes, 0);
	}
	memory_fini(&m);
}

static void test_shards_share_the_budget_and_its_reserve(void **state)
{
	struct rp_queue_budget budget = {.limit_bytes = 8 * MIB};
	struct memory a = {.budget = &budget}, b = {.budget = &budget};

	memory_charge(&a, 6 * MIB);
	assert_true(memory_fits(&b, MIB, false));
	assert_false(memory_fits(&b, MIB + 1, false));
	assert_true(memory_fits(&b, 2 * MIB, true));
	assert_false(memory_fits(&b, 2 * MIB + 1, true));
	assert_false(memory_fits(&b, UINT64_MAX, true));
	memory_fini(&a);
	assert_int_equal(budget.used_bytes, 0);
}

static void test_a_buffer_keeps_its_contents_as_it_grows(void **state)
{
	struct rp_queue_budget budget = {.limit_bytes = MIB};
	struct memory m = {.budget = &budget};
	struct vector b = {0};

	for (unsigned i = 0; i < 10000; i++)
		*(uint8_t *)vector_append(&m, &b, 1) = (uint8_t)i;
	for (unsigned i = 0; i < 10000; i++)
		assert_int_equal(b.data[i], (uint8_t)i);
	vector_free(&m, &b);
	assert_int_equal(m.used_bytes, 0);
	memory_fini(&m);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_blocks_are_charged_at_their_rounded_size),
		cmocka_unit_test(test_shards_share_the_budget_and_its_reserve),
		cmocka_unit_test(test_a_buffer_keeps_its_contents_as_it_grows),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
