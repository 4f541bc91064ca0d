/* SPDX-License-Identifier: Apache-2.0 */

/* Tests the reference-counted buffers and their pools. */

#include <pthread.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include <base/util/buffer.h>
#include <base/util/rand.h>

#define KIB ((size_t)1024)
#define MIB (1024 * KIB)
#define PAGE ((size_t)RP_BUFFER_DEVICE_PAGE_BYTES)

static struct rp_buffer_stats stats_of(struct rp_buffer_pool *pool)
{
	struct rp_buffer_stats stats;

	rp_buffer_pool_stats(pool, &stats);
	return stats;
}

static void the_last_reference_returns_a_buffer_for_reuse(void **state)
{
	struct rp_buffer_pool *pool = rp_buffer_pool_create(NULL);
	struct rp_buffer *b = rp_buffer_new(pool, 64 * KIB);

	rp_buffer_put(rp_buffer_get(b));
	assert_int_equal(stats_of(pool).in_use, 1);
	rp_buffer_put(b);
	assert_int_equal(stats_of(pool).in_use, 0);
	for (size_t i = 0; i < 100; i++)
		rp_buffer_put(rp_buffer_new(pool, 64 * KIB + i));
	assert_int_equal(stats_of(pool).misses, 1);
	rp_buffer_pool_destroy(pool);
}

static void unused_memory_leaves_in_bounded_steps(void **state)
{
	struct rp_buffer_pool *pool = rp_buffer_pool_create(NULL);
	struct rp_buffer *buffers[40];
	uint64_t before;

	for (size_t i = 0; i < RP_ARRAY_SIZE(buffers); i++)
		buffers[i] = rp_buffer_new(pool, 3 * MIB);
	for (size_t i = 0; i < RP_ARRAY_SIZE(buffers); i++)
		rp_buffer_put(buffers[i]);
	for (before = stats_of(pool).cached_bytes; rp_buffer_pool_trim(pool, 0) == 0;
		before = stats_of(pool).cached_bytes)
		assert_in_range(before - stats_of(pool).cached_bytes, 1, 2 * MIB);
	assert_in_range(stats_of(pool).cached_bytes, 8 * MIB, 16 * MIB);
	for (unsigned i = 0; i < 100; i++)
		rp_buffer_pool_trim(pool, RP_NS_PER_S);
	assert_int_equal(stats_of(pool).cached_bytes, 0);
	assert_true(rp_buffer_pool_is_idle(pool));
	rp_buffer_pool_destroy(pool);
}

static void a_small_part_does_not_pin_its_buffer(void **state)
{
	struct rp_buffer *source = rp_buffer_new(NULL, 100 * KIB), *b;
	struct rp_span most = {source->data + 10, 90 * KIB}, part = {source->data, 20 * KIB};

	memset(source->data, 7, 100 * KIB);
	assert_ptr_equal(rp_buffer_share(NULL, source, &most), source);
	rp_buffer_put(source);
	b = rp_buffer_share(NULL, source, &part);
	assert_ptr_not_equal(b, source);
	assert_true(rp_buffer_contains(b, part) && !rp_buffer_contains(source, part));
	assert_memory_equal(part.data, source->data, part.length);
	rp_buffer_put(b);
	rp_buffer_put(source);
}

static void a_region_is_contiguous_only_within_a_page(void **state)
{
	static const uint64_t addresses[] = {9 * PAGE, 5 * PAGE};
	uint8_t *memory = aligned_alloc(PAGE, 2 * PAGE);
	struct rp_buffer_pool *pool =
		rp_buffer_pool_create(&(struct rp_buffer_region){memory + MIB, 2 * MIB, addresses});
	struct rp_buffer *b = rp_buffer_new(pool, 3 * MIB / 2),
			 *overflow = rp_buffer_new(pool, MIB);
	struct rp_span part = {b->data, 3 * MIB / 2};
	uint64_t address;

	assert_true(rp_buffer_device_address(b, &part, &address));
	assert_int_equal(address, 9 * PAGE + MIB + sizeof(*b));
	assert_ptr_equal(part.data + part.length, memory + PAGE);
	part = (struct rp_span){memory + PAGE, KIB};
	assert_true(rp_buffer_device_address(b, &part, &address));
	assert_int_equal(address, 5 * PAGE);
	assert_int_equal(part.length, KIB);
	assert_false(rp_buffer_device_address(overflow, &part, &address));
	rp_buffer_put(b);
	rp_buffer_put(overflow);
	rp_buffer_pool_destroy(pool);
	free(memory);
}

static void a_backlog_leaves_the_reserve_of_a_region_for_sending(void **state)
{
	static const uint64_t addresses[2];
	static _Alignas(64) uint8_t memory[256 * KIB];
	struct rp_buffer_pool *pool = rp_buffer_pool_create(&(struct rp_buffer_region){
		memory, sizeof(memory), addresses, .reserved_bytes = 64 * KIB});
	struct rp_buffer *backlog[4], *sent;

	for (unsigned i = 0; i < 4; i++) {
		backlog[i] = rp_buffer_new(pool, 63 * KIB);
		assert_int_equal(backlog[i]->in_region, i < 3);
	}
	sent = rp_buffer_new_in_region(pool, 63 * KIB);
	assert_non_null(sent);
	assert_null(rp_buffer_new_in_region(pool, KIB));
	rp_buffer_put(sent);
	for (unsigned i = 0; i < 4; i++)
		rp_buffer_put(backlog[i]);
	rp_buffer_pool_destroy(pool);
}

#define SHARED 64

static void *check_and_put(void *arg)
{
	struct rp_buffer **buffers = arg;
	uintptr_t damaged = 0;

	for (unsigned i = 0; i < SHARED; i++) {
		damaged += buffers[i]->data[0] != i || buffers[i]->data[16 * KIB - 1] != i;
		rp_buffer_put(buffers[i]);
	}
	return (void *)damaged;
}

static void buffers_return_from_other_threads_and_never_overlap(void **state)
{
	static const uint64_t addresses[2];
	uint8_t *memory = aligned_alloc(PAGE, PAGE);
	struct rp_buffer_pool *pool =
		rp_buffer_pool_create(&(struct rp_buffer_region){memory, PAGE, addresses});
	struct rp_rand rand = {1};

	for (unsigned round = 0; round < 20; round++) {
		struct rp_buffer *buffers[SHARED];
		pthread_t threads[2];
		void *damaged;

		for (unsigned i = 0; i < SHARED; i++) {
			size_t bytes = 16 * KIB + rp_rand_u64(&rand) % (64 * KIB);

			buffers[i] = rp_buffer_get(rp_buffer_new(pool, bytes));
			memset(buffers[i]->data, (int)i, bytes);
		}
		for (unsigned i = 0; i < 2; i++)
			assert_int_equal(
				pthread_create(&threads[i], NULL, check_and_put, buffers), 0);
		for (unsigned i = 0; i < 100; i++)
			rp_buffer_put(rp_buffer_new(pool, 20 * KIB));
		for (unsigned i = 0; i < 2; i++) {
			pthread_join(threads[i], &damaged);
			assert_null(damaged);
		}
		assert_int_equal(stats_of(pool).in_use_bytes, 0);
	}
	rp_buffer_pool_destroy(pool);
	free(memory);
}

/* Allocates, fills and checks buffers. Returns the number that somebody else has changed. */
static void *allocate_and_check(void *pool)
{
	struct rp_buffer *held[8] = {0};
	uintptr_t damaged = 0;
	const pthread_t self = pthread_self();

	for (unsigned i = 0; i < 200000; i++) {
		struct rp_buffer **b = &held[i % RP_ARRAY_SIZE(held)];

		damaged += *b && memcmp((*b)->data, &self, sizeof(self)) != 0;
		rp_buffer_put(*b);
		*b = rp_buffer_new(pool, 16 * KIB);
		memcpy((*b)->data, &self, sizeof(self));
	}
	for (unsigned i = 0; i < RP_ARRAY_SIZE(held); i++)
		rp_buffer_put(held[i]);
	return (void *)damaged;
}

static void other_threads_can_allocate(void **state)
{
	static const uint64_t addresses[2];
	uint8_t *memory = aligned_alloc(PAGE, PAGE);
	struct rp_buffer_pool *pool =
		rp_buffer_pool_create(&(struct rp_buffer_region){memory, 200 * KIB, addresses});
	pthread_t thread;
	void *damaged;

	assert_int_equal(pthread_create(&thread, NULL, allocate_and_check, pool), 0);
	assert_null(allocate_and_check(pool));
	pthread_join(thread, &damaged);
	assert_null(damaged);
	assert_true(rp_buffer_pool_destroy(pool));
	free(memory);
}

static void a_pool_stays_while_a_buffer_is_in_use(void **state)
{
	struct rp_buffer_pool *pool = rp_buffer_pool_create(NULL);
	struct rp_buffer *b = rp_buffer_new(pool, 16 * KIB);

	assert_false(rp_buffer_pool_destroy(pool));
	rp_buffer_put(b);
	assert_true(rp_buffer_pool_destroy(pool));
}

/* After a device has read a buffer, the next buffers are filled with other instructions. */
static void a_fill_copies_every_length_to_every_offset(void **state)
{
	static const uint64_t addresses[2];
	static _Alignas(64) uint8_t memory[64 * KIB];
	struct rp_buffer_pool *pool = rp_buffer_pool_create(
		&(struct rp_buffer_region){memory, sizeof(memory), addresses});
	/* The lengths include the shortest ones for which both kinds of store are used. */
	uint8_t source[8 * KIB + 200], expected[sizeof(source) + 64];

	for (size_t i = 0; i < sizeof(source); i++)
		source[i] = (uint8_t)(i % 251 + 1);
	for (size_t offset = 0; offset <= 64; offset++) {
		for (size_t length = 8 * KIB - 2; length < sizeof(source); length++) {
			struct rp_buffer *b = rp_buffer_new(pool, sizeof(expected));
			uint64_t address;

			memset(b->data, 0, sizeof(expected));
			memcpy((uint8_t *)memset(expected, 0, sizeof(expected)) + offset, source,
				length);
			rp_buffer_fill(b, offset, (struct rp_span){source, length});
			assert_memory_equal(b->data, expected, sizeof(expected));
			assert_true(rp_buffer_device_address(
				b, &(struct rp_span){b->data, 1}, &address));
			rp_buffer_put(b);
		}
	}
	rp_buffer_pool_destroy(pool);
}

static void only_an_exclusive_buffer_gets_a_head(void **state)
{
	struct rp_buffer *b = rp_buffer_new(NULL, 8), *first, *second;
	const struct rp_span body = {memcpy(b->data + 4, "body", 4), 4};
	struct rp_span one = body, other = body;

	assert_false(rp_buffer_prepend(b, (struct rp_span){(const uint8_t *)"large", 5}, &one));
	first = rp_buffer_join(NULL, b, (struct rp_span){(const uint8_t *)"one ", 4}, &one);
	second = rp_buffer_join(NULL, b, (struct rp_span){(const uint8_t *)"two ", 4}, &other);
	assert_true(first == b && second != b && one.length == 8 && other.length == 8);
	assert_memory_equal(one.data, "one body", 8);
	assert_memory_equal(other.data, "two body", 8);
	rp_buffer_put(first);
	rp_buffer_put(second);
	rp_buffer_put(b);
}

static void an_adopted_buffer_returns_to_its_pool(void **state)
{
	struct rp_buffer_pool *owner = rp_buffer_pool_create(NULL);
	struct rp_buffer *b = rp_buffer_new(NULL, 1u << 20);
	struct rp_buffer_stats stats;

	rp_buffer_adopt(owner, b);
	rp_buffer_adopt(owner, b);
	rp_buffer_put(b);
	rp_buffer_pool_stats(owner, &stats);
	assert_true(stats.in_use == 0 && stats.in_use_bytes == 0 && stats.cached_bytes > 1u << 20);
	rp_buffer_pool_destroy(owner);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(only_an_exclusive_buffer_gets_a_head),
		cmocka_unit_test(an_adopted_buffer_returns_to_its_pool),
		cmocka_unit_test(the_last_reference_returns_a_buffer_for_reuse),
		cmocka_unit_test(unused_memory_leaves_in_bounded_steps),
		cmocka_unit_test(a_small_part_does_not_pin_its_buffer),
		cmocka_unit_test(a_region_is_contiguous_only_within_a_page),
		cmocka_unit_test(a_backlog_leaves_the_reserve_of_a_region_for_sending),
		cmocka_unit_test(a_fill_copies_every_length_to_every_offset),
		cmocka_unit_test(buffers_return_from_other_threads_and_never_overlap),
		cmocka_unit_test(other_threads_can_allocate),
		cmocka_unit_test(a_pool_stays_while_a_buffer_is_in_use),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
