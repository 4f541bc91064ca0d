/* SPDX-License-Identifier: Apache-2.0 */

/* Tests the order in which a fair queue releases the items of its flows. */

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>

#include <cmocka.h>

#include <base/util/units.h>
#include <cluster/deliver/fair_queue.h>

#define SMALL_BYTES 20000
#define LARGE_BYTES (1u << 20)

enum hash { OLD, NEW, SHORT, HASH_COUNT };

struct record {
	struct fair_item item;
	enum hash hash;
	unsigned number;
};

static struct fair_queue queue;
static struct flow_counts {
	unsigned pushed, popped;
	uint64_t sent_bytes;
} counts[HASH_COUNT];

static void push(enum hash hash, size_t bytes)
{
	struct record *r = malloc(sizeof(*r));

	assert_non_null(r);
	r->hash = hash;
	r->number = counts[hash].pushed++;
	assert_true(fair_queue_push(&queue, &r->item, hash, bytes));
}

/* Removes the first item, checks the order within its flow, and returns its hash. */
static enum hash pop(void)
{
	struct record *r = RP_CONTAINER_OF(fair_queue_first(&queue), struct record, item);
	enum hash hash = r->hash;

	assert_int_equal(r->number, counts[hash].popped);
	counts[hash].popped++;
	counts[hash].sent_bytes += r->item.bytes;
	fair_queue_pop(&queue);
	free(r);
	return hash;
}

/* Gives a flow further items until four are waiting. */
static void keep_busy(enum hash hash, size_t bytes)
{
	while (counts[hash].pushed - counts[hash].popped < 4)
		push(hash, bytes);
}

/* Keeps OLD and NEW busy, and checks that neither gets far ahead of the other from now on. */
static void expect_equal_shares(size_t old_bytes, size_t new_bytes)
{
	counts[OLD].sent_bytes = counts[NEW].sent_bytes = 0;
	while (counts[OLD].sent_bytes < UINT64_C(100) * LARGE_BYTES) {
		keep_busy(OLD, old_bytes);
		keep_busy(NEW, new_bytes);
		pop();
		assert_true(counts[NEW].sent_bytes <= counts[OLD].sent_bytes + 2ull * LARGE_BYTES);
		assert_true(counts[OLD].sent_bytes <= counts[NEW].sent_bytes + 2ull * LARGE_BYTES);
	}
}

static int setup(void **state)
{
	fair_queue_init(&queue);
	for (unsigned i = 0; i < HASH_COUNT; i++)
		counts[i] = (struct flow_counts){0};
	return 0;
}

static int teardown(void **state)
{
	while (!rp_list_empty(&queue.items))
		pop();
	assert_int_equal(queue.flows.count, 0);
	fair_queue_trim(&queue);
	return 0;
}

static void a_small_item_passes_all_but_the_first(void **state)
{
	keep_busy(OLD, LARGE_BYTES);
	push(SHORT, SMALL_BYTES);
	assert_int_equal(pop(), OLD);
	assert_int_equal(pop(), SHORT);
	assert_null(fair_queue_find(&queue, SHORT));
}

static void flows_share_bytes_and_not_items(void **state)
{
	expect_equal_shares(LARGE_BYTES, SMALL_BYTES);
}

static void a_flow_saves_up_no_share_while_it_is_idle(void **state)
{
	push(NEW, SMALL_BYTES);
	for (unsigned i = 0; i < 1000; i++) {
		keep_busy(OLD, LARGE_BYTES);
		pop();
	}
	expect_equal_shares(LARGE_BYTES, LARGE_BYTES);
}

/* The short flows use little of their share, and the old flow owes nothing for using the rest. */
static void a_newcomer_does_not_starve_a_flow_that_has_run_beside_short_ones(void **state)
{
	for (unsigned i = 0; i < 1000; i++) {
		keep_busy(OLD, LARGE_BYTES);
		push(SHORT, SMALL_BYTES);
		assert_int_equal(pop(), OLD);
		assert_int_equal(pop(), SHORT);
	}
	expect_equal_shares(LARGE_BYTES, LARGE_BYTES);
}

static void added_bytes_delay_the_next_item_of_their_flow(void **state)
{
	push(OLD, SMALL_BYTES);
	fair_flow_grow(fair_queue_find(&queue, OLD), LARGE_BYTES);
	push(OLD, SMALL_BYTES);
	push(NEW, LARGE_BYTES);
	assert_int_equal(fair_queue_find(&queue, OLD)->bytes, LARGE_BYTES + 2 * SMALL_BYTES);
	assert_int_equal(pop(), OLD);
	assert_int_equal(pop(), NEW);
	assert_int_equal(pop(), OLD);
}

#define fair_test(function) cmocka_unit_test_setup_teardown(function, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		fair_test(a_small_item_passes_all_but_the_first),
		fair_test(flows_share_bytes_and_not_items),
		fair_test(a_flow_saves_up_no_share_while_it_is_idle),
		fair_test(a_newcomer_does_not_starve_a_flow_that_has_run_beside_short_ones),
		fair_test(added_bytes_delay_the_next_item_of_their_flow),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
