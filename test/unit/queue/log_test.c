/* SPDX-License-Identifier: Apache-2.0 */

/* Tests the log against a plain array, and its use of memory. */

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include <base/util/rand.h>
#include <queue/log/log.h>

#define COUNT 20000

static struct rp_queue_budget budget = {.limit_bytes = 1u << 30};

/* Appends a message whose key is its id. */
static void append(struct log *log, struct memory *m, uint64_t id, size_t value_bytes)
{
	static uint8_t value[100000], batch[100100];
	struct rp_message message = {
		.key = {(uint8_t *)&id, sizeof(id)}, .value = {value, value_bytes}};

	rp_message_write(batch, &message);
	log_append(log, m, id, (struct rp_span){batch, rp_message_size(&message)}, id);
}

static void test_random_operations_match_an_array(void **state)
{
	static uint64_t ids[COUNT];
	static bool live[COUNT];
	struct allocator allocator = {.budget = &budget};
	struct memory m = {.allocator = &allocator};
	struct rp_rand rand = {1};
	struct log log = {0};
	struct log_ref r;
	uint64_t id = 0;

	for (unsigned count = 0; count < COUNT; count++) {
		/* A transfer leaves gaps between ids, some larger than a slot can express. */
		id += 1 + (rp_rand_below(&rand, 50) == 0 ? rp_rand_below(&rand, 100000) : 0);
		append(&log, &m, id,
			rp_rand_below(&rand, rp_rand_below(&rand, 100) ? 200 : 100000));
		ids[count] = id;
		live[count] = true;
		for (unsigned n = 0; n < 4; n++) {
			uint64_t i = count -
				     rp_rand_below(&rand, RP_MIN(count + 1, n == 0 ? COUNT : 50u));

			assert_int_equal(log_find(&log, ids[i], &r), live[i]);
			if (!live[i])
				continue;
			assert_memory_equal(log_message(&r).key.data, &ids[i], sizeof(id));
			assert_int_equal(log_desc(&r)->born_ns, ids[i]);
			log_settle(&log, &m, &r, 1);
			live[i] = false;
		}
		if (count % 100 == 0)
			log_compact(&log, &m, &(int64_t){3});
	}
	for (unsigned i = 0; i < COUNT; i++) {
		assert_int_equal(log_find(&log, ids[i], &r), live[i]);
		if (live[i])
			log_settle(&log, &m, &r, 1);
	}
	assert_int_equal(log.live + log.bytes, 0);
	while (!log_compact(&log, &m, &(int64_t){1}) || log.shrinkable)
		continue;
	assert_int_equal(m.used_bytes, 0);
	allocator_fini(&allocator);
}

static void test_a_message_costs_at_most_48_bytes_more_than_its_contents(void **state)
{
	struct allocator allocator = {.budget = &budget};
	struct memory m = {.allocator = &allocator};
	struct log log = {0};

	for (uint64_t id = 1; id <= COUNT; id++)
		append(&log, &m, id, 100);
	assert_in_range(m.used_bytes / COUNT, 108, 108 + 48);
	log_free(&log, &m);
	allocator_fini(&allocator);
}

static void test_stragglers_do_not_pin_segments(void **state)
{
	struct allocator allocator = {.budget = &budget};
	struct memory m = {.allocator = &allocator};
	struct log log = {0};
	struct log_ref r;

	for (uint64_t id = 1; id <= COUNT; id++)
		append(&log, &m, id, 100);
	for (uint64_t id = 1; id <= COUNT; id++) {
		if (id % 200 != 0 && log_find(&log, id, &r))
			log_settle(&log, &m, &r, 1);
	}
	while (!log_compact(&log, &m, &(int64_t){1}) || log.shrinkable)
		continue;
	assert_int_equal(log.live, COUNT / 200);
	assert_in_range(m.used_bytes, 0, log.live * 400);
	log_free(&log, &m);
	allocator_fini(&allocator);
}

static void test_a_short_log_that_is_never_empty_stays_small(void **state)
{
	struct allocator allocator = {.budget = &budget};
	struct memory m = {.allocator = &allocator};
	struct log log = {0};
	struct log_ref r;

	for (uint64_t id = 1; id <= COUNT; id++) {
		append(&log, &m, id, 64);
		if (id > 3 && log_find(&log, id - 3, &r))
			log_settle(&log, &m, &r, 1);
		assert_in_range(m.used_bytes, 0, 4096);
	}
	log_free(&log, &m);
	allocator_fini(&allocator);
}

static void test_ready_messages_are_found_behind_others(void **state)
{
	struct allocator allocator = {.budget = &budget};
	struct memory m = {.allocator = &allocator};
	struct log log = {0};
	struct log_ref r;

	for (uint64_t id = 1; id <= COUNT; id++) {
		append(&log, &m, id, 1000);
		assert_true(log_find(&log, id, &r));
		log_desc(&r)->state = DESC_DELAYED;
	}
	for (uint64_t id = COUNT; id > 1000; id -= 997) {
		assert_true(log_find(&log, id, &r));
		log_set_ready(&log, &r);
		assert_true(log_find(&log, 1, &r) && log_next_ready(&log, &r));
		assert_int_equal(log_id(&r), id);
	}
	log_free(&log, &m);
	allocator_fini(&allocator);
}

/* Appends 1 KiB messages with `keys` distinct keys. */
static void fill_paged(struct log *log, struct memory *m, uint64_t keys)
{
	static uint8_t value[1024], batch[2048];

	for (uint64_t id = 1; id <= COUNT; id++) {
		uint64_t key[5] = {id % keys};
		struct rp_message message = {.key = {(uint8_t *)key, sizeof(key)},
			.value = {value, sizeof(value) - id % 7}};

		rp_message_write(batch, &message);
		log_append(log, m, id, (struct rp_span){batch, rp_message_size(&message)}, id);
	}
}

static void test_few_keys_stay_in_memory_and_many_keys_do_not(void **state)
{
	for (uint64_t keys = 4; keys <= COUNT; keys *= COUNT / 4) {
		struct allocator allocator = {.budget = &budget};
		struct log_pager pager = {0};
		struct memory m = {.allocator = &allocator};
		struct log log = {.pager = &pager};
		struct log_ref r;

		fill_paged(&log, &m, keys);
		assert_true(log_find(&log, 100, &r));
		log_desc(&r)->state = DESC_ASSIGNED;
		for (uint32_t i = 0; i < log.count; i++)
			log_page_out(&log, &m, i);
		assert_in_range(m.used_bytes / COUNT, 24, 32);
		for (uint64_t id = 1; id <= COUNT - 100; id++) {
			struct rp_message summary;

			assert_true(log_find(&log, id, &r));
			summary = log_summary(&r);
			assert_int_equal(summary.key.length, keys == 4 || id == 100 ? 40 : 0);
			if (summary.key.length == 0)
				continue;
			assert_memory_equal(summary.key.data, &(uint64_t){id % keys}, sizeof(id));
			assert_int_equal(summary.value.length, 1024 - id % 7);
		}
		log_free(&log, &m);
		assert_int_equal(m.used_bytes + pager.index_bytes, 0);
		allocator_fini(&allocator);
	}
}

static void test_an_index_survives_splits_joins_and_a_file(void **state)
{
	struct allocator allocator = {.budget = &budget};
	struct log_pager pager = {0};
	struct log log = {.pager = &pager}, copy = log;
	struct memory m = {.allocator = &allocator};
	struct log_ref r, k;

	fill_paged(&log, &m, 4);
	for (uint64_t id = 5; id <= COUNT; id += 11) {
		assert_true(log_find(&log, id, &r));
		log_mark(&r, (uint32_t)id);
		if (r.index > 0)
			log_split(&log, &m, &r);
		assert_true(log_find(&log, id - 2, &r));
		if (r.segment->data)
			log_page_out(&log, &m, r.position);
		if (r.position > 0 && !log.segments[r.position - 1]->data)
			log_join(&log, &m, r.position - 1);
	}
	for (uint32_t i = log.count; i-- > 0;) {
		struct vector index = {0};

		log_index_write(log.segments[i], 1000, &m, &index);
		assert_true(log_index_check((struct rp_span){index.data, index.length}));
		assert_false(log_index_check((struct rp_span){index.data, 33}));
		log_index_insert(
			&copy, &m, (struct rp_span){index.data, index.length}, COUNT, 1000);
		vector_free(&m, &index);
	}
	assert_int_equal(copy.bytes, log.bytes);
	for (uint64_t id = 1; id <= COUNT; id++) {
		assert_true(log_find(&log, id, &r) && log_find(&copy, id, &k));
		assert_int_equal(log_desc(&k)->born_ns, id);
		assert_int_equal(log_desc(&k)->deliveries, id % 11 == 5 ? id : 0);
		assert_int_equal(log_size(&k, 1), log_size(&r, 1));
	}
	log_free(&log, &m);
	log_free(&copy, &m);
	allocator_fini(&allocator);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_random_operations_match_an_array),
		cmocka_unit_test(test_a_message_costs_at_most_48_bytes_more_than_its_contents),
		cmocka_unit_test(test_a_short_log_that_is_never_empty_stays_small),
		cmocka_unit_test(test_stragglers_do_not_pin_segments),
		cmocka_unit_test(test_ready_messages_are_found_behind_others),
		cmocka_unit_test(test_few_keys_stay_in_memory_and_many_keys_do_not),
		cmocka_unit_test(test_an_index_survives_splits_joins_and_a_file),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
