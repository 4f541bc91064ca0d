/* SPDX-License-Identifier: Apache-2.0 */

/* Queues that nobody uses are small and the same as ever, and memory goes back. */

#include <string.h>
#include <sys/mman.h>

#include "queue_priv.h"
#include "rules.h"

static unsigned awake(struct cluster *c, unsigned node)
{
	return c->nodes[node].qs->queues.used;
}

/* A message from node 1 to a consumer at node 0, which leaves. Its index. */
static uint64_t use_once(struct cluster *c)
{
	struct client *cl = open_consumer(c, 0, Q, 1, 0, NULL);

	settle(c);
	put(c, 1, Q, "t", 1);
	settle(c);
	assert_int_equal(cl->event_count, 1);
	ack(c, 0, Q, 1, cl->events[0].idx, 0);
	settle(c);
	close_consumer(c, cl, RP_QUEUE_CLOSE_LEFT);
	settle(c);
	return cl->events[0].idx;
}

static void become_dormant(struct cluster *c)
{
	cluster_run(c, SEC + 100 * MS);
	cluster_audit(c);
	assert_int_equal(awake(c, 0) + awake(c, 1), 0);
}

static const struct rp_queue_config config = {.idle_ns = 4 * SEC};

static void test_wakes_as_it_was(void **state)
{
	struct cluster *c = cluster_new(2, 1, &config);
	uint64_t idx = use_once(c);
	const struct rp_queue_info before[] = {info_of(c, 0, Q), info_of(c, 1, Q)};
	struct rp_queue_times times[4];

	assert_true(rp_queue_times_of(c->nodes[0].qs, span_of(Q), &times[0], &times[1]));
	become_dormant(c);
	assert_true(rp_queue_times_of(c->nodes[0].qs, span_of(Q), &times[2], &times[3]));
	assert_memory_equal(&times[0], &times[2], 2 * sizeof(times[0]));
	for (unsigned i = 0; i < 2; i++) {
		struct rp_queue_info listed;

		assert_true(rp_queue_at(c->nodes[i].qs, 0, &listed, c->now_ns));
		assert_int_equal(listed.epoch, before[i].epoch);
		assert_int_equal(listed.dispatcher, c->nodes[0].id);
		assert_memory_equal(&listed.counters, &before[i].counters, sizeof(listed.counters));
		assert_int_equal(awake(c, i), 0);
	}
	assert_int_equal(queue_find(c->nodes[1].qs, span_of(Q))->more->took[0], c->nodes[0].id);
	assert_int_equal(use_once(c), idx + 1);
	assert_int_equal(c->nodes[0].claims, 1);
	cluster_free(c);
}

static void test_ends_in_time(void **state)
{
	struct cluster *c = cluster_new(2, 1, &config);

	use_once(c);
	become_dormant(c);
	cluster_run(c, 2700 * MS);
	assert_int_equal(c->nodes[0].released, 0);
	cluster_run(c, 300 * MS);
	assert_int_equal(c->nodes[0].released, 1);
	assert_int_equal(c->nodes[0].qs->entries.used + c->nodes[1].qs->entries.used, 0);
	cluster_free(c);
}

static bool always(void *ctx)
{
	return true;
}

/* A million that end at once are more words than the rings hold. */
static void test_ends_when_its_record_can(void **state)
{
	struct cluster *c = cluster_new(2, 1, &config);

	use_once(c);
	c->nodes[0].qs->ops.behind = always;
	cluster_run(c, 5 * SEC);
	assert_int_equal(c->nodes[0].released, 0);
	assert_true(rp_queue_next_deadline(c->nodes[0].qs) > c->now_ns - MS);
	c->nodes[0].qs->ops.behind = NULL;
	settle(c);
	assert_int_equal(c->nodes[0].released, 1);
	cluster_free(c);
}

static void test_is_drained(void **state)
{
	struct cluster *c = cluster_new(2, 1, &config);

	use_once(c);
	become_dormant(c);
	rp_queue_drain(c->nodes[0].qs, true, c->now_ns);
	cluster_run(c, 500 * MS);
	assert_true(info_of(c, 1, Q).dispatching);
	cluster_free(c);
}

static void test_outlives_its_dispatcher(void **state)
{
	struct cluster *c = cluster_new(2, 1, &config);
	unsigned t;

	use_once(c);
	become_dormant(c);
	cluster_kill(c, 0);
	cluster_state(c, 0, RP_NODE_DOWN);
	settle(c);
	t = put(c, 1, Q, "t", 2);
	settle(c);
	ok(c, t);
	assert_true(info_of(c, 1, Q).dispatching);
	cluster_free(c);
}

static bool is_resident(void *page)
{
	unsigned char in;

	assert_int_equal(mincore(page, 1, &in), 0);
	return in & 1;
}

static void test_memory_goes_back(void **state)
{
	struct cluster *c = cluster_new(1, 1, NULL);
	struct slab *s = &c->nodes[0].qs->rejections;
	uint64_t *items[3 * SLAB_CHUNK], *stays;

	for (unsigned i = 0; i < RP_ARRAY_SIZE(items); i++)
		items[i] = slab_get(s);
	stays = items[SLAB_CHUNK + 70];
	*stays = 42;
	for (unsigned i = 0; i < RP_ARRAY_SIZE(items); i++)
		if (items[i] != stays)
			slab_put(s, items[i]);
	cluster_run(c, 4 * SEC);
	assert_true(is_resident(items[2 * SLAB_CHUNK]));
	cluster_run(c, 7 * SEC);
	assert_false(is_resident(items[2 * SLAB_CHUNK]));
	assert_int_equal(*stays, 42);
	cluster_free(c);
}

static void test_slab_gives_the_lowest(void **state)
{
	struct rp_rand rand = {1};
	struct slab s;

	assert_int_equal(slab_init(&s, 40, 8192, true), 0);
	for (uint32_t i = 0; i < 8192; i++)
		assert_int_equal(slab_index(&s, slab_get(&s)), i);
	for (unsigned i = 0; i < 10000; i++) {
		uint32_t at = (uint32_t)rp_rand_below(&rand, 8192);
		uint8_t *a = slab_at(&s, at), *b = slab_at(&s, (at + 1 + i % 8191) % 8192);
		uint64_t id = slab_id(&s, a);

		assert_null(slab_get(&s));
		slab_put(&s, a);
		slab_put(&s, b);
		assert_null(slab_at(&s, at));
		assert_ptr_equal(slab_get(&s), a < b ? a : b);
		assert_ptr_equal(slab_get(&s), a < b ? b : a);
		assert_null(slab_find(&s, id));
	}
	slab_fini(&s);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_wakes_as_it_was),
		cmocka_unit_test(test_ends_in_time),
		cmocka_unit_test(test_ends_when_its_record_can),
		cmocka_unit_test(test_is_drained),
		cmocka_unit_test(test_outlives_its_dispatcher),
		cmocka_unit_test(test_memory_goes_back),
		cmocka_unit_test(test_slab_gives_the_lowest),
	};

	return cmocka_run_group_tests(tests, cluster_group_setup, NULL);
}
