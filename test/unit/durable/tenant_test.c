/* SPDX-License-Identifier: Apache-2.0 */

/* Tests what the copies of durable queues cost a tenant, and what other tenants keep. */

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>

#include <cmocka.h>

#include <base/util/log.h>
#include <catalog/catalog.h>
#include <queue/fields.h>

#include "world.h"

#define KIB 1024u
#define MIB (1024u * KIB)
#define QUOTA_BYTES (2 * MIB)
#define BATCH_COUNT 100
#define FLOOD_QUEUES 8
#define HELD_COUNT 3000

static struct cluster *const c = &world;
static struct rp_queue_policy policy;
static struct rp_queue_result last;
static unsigned received, consumer_node;
static bool done;

/* ---- Clients ---- */

static void on_done(void *ctx, const struct rp_queue_result *result)
{
	last = *result;
	done = true;
}

static enum rp_qstatus await(void)
{
	for (unsigned i = 0; !done && i < 20000; i++)
		cluster_run(c, MS);
	assert_true(done);
	done = false;
	return last.status;
}

static void publish(
	unsigned node, const char *queue, size_t bytes, cluster_done *on_result, void *ctx)
{
	static uint8_t value[64 * KIB];

	cluster_publish(c, node, queue,
		&(struct rp_message){.key = text("k"), .value = {value, bytes}}, on_result, ctx);
}

static enum rp_qstatus put(unsigned node, const char *queue, size_t bytes)
{
	publish(node, queue, bytes, on_done, NULL);
	return await();
}

/* Puts messages of 10 KiB until a put is refused, and returns the number of accepted puts. */
static unsigned fill(unsigned node, const char *queue)
{
	unsigned count = 0;

	while (count < 1000 && put(node, queue, 10 * KIB) == RP_Q_OK)
		count++;
	return count;
}

/* Puts BATCH_COUNT messages into "q-eve", each with a new key and a new message group. */
static enum rp_qstatus put_groups(void)
{
	static unsigned serial;
	const struct rp_queue_publish head = {.count = BATCH_COUNT};
	uint8_t batch[BATCH_COUNT * 64], encoded[32];
	size_t length = 0;

	for (unsigned i = 0; i < BATCH_COUNT; i++) {
		struct rp_fields fields = {0};
		struct rp_message m;
		char name[16];

		snprintf(name, sizeof(name), "%u", ++serial);
		fields.attributes.group = text(name);
		m = (struct rp_message){text(name), {encoded, rp_fields_size(&fields)}};
		m.flags = rp_fields_write(encoded, &fields);
		rp_message_write(batch + length, &m);
		length += rp_message_size(&m);
	}
	cluster_submit(c, 0, "q-eve", RP_QUEUE_PUBLISH,
		(struct rp_span){(const uint8_t *)&head, sizeof(head)},
		(struct rp_span){batch, length}, on_done, NULL);
	return await();
}

static void ack_event(uint64_t handle, uint64_t event, uint64_t id, uint32_t deliveries,
	const struct rp_message *m)
{
	received++;
	cluster_ack(c, consumer_node, "q-eve", 1, id, 1, NULL, NULL);
}

static void retry_event(uint64_t handle, uint64_t event, uint64_t id, uint32_t deliveries,
	const struct rp_message *m)
{
	const struct rp_queue_retry ref = {{{1}, id}, 100 * 1000};

	cluster_submit(c, consumer_node, "q-eve", RP_QUEUE_RETRY,
		(struct rp_span){(const uint8_t *)&ref, sizeof(ref)}, text(""), NULL, NULL);
}

static void on_ended(uint64_t handle, enum rp_queue_end reason)
{
}

/* Acks the messages of "q-eve" until the deliveries stop, and returns the number of acks. */
static unsigned consume(unsigned node)
{
	unsigned before;

	received = 0;
	consumer_node = node;
	c->hooks.event = ack_event;
	cluster_subscribe(c, node, "q-eve", 1, 1, 0, ";prefetch=200");
	do {
		before = received;
		cluster_run(c, 2 * SEC);
	} while (received > before);
	cluster_unsubscribe(c, node, "q-eve", 1, RP_QUEUE_CLOSE_LEFT);
	return received;
}

/* ---- The cluster ---- */

/* Prepares a cluster in which a quota covers the queues whose names start with "q-eve". */
static void prepare(unsigned nodes, enum rp_queue_durability durability)
{
	world_init(1, nodes);
	policy = (struct rp_queue_policy){.match = "q*", .durability = durability};
	c->policies = &policy;
	c->policy_count = 1;
	c->hooks = (struct cluster_hooks){ack_event, on_ended};
	c->memory_bytes = 4 * QUOTA_BYTES;
	c->quota_prefix = "q-eve";
	c->quota_bytes = QUOTA_BYTES;
}

static void start_all(void)
{
	for (unsigned i = 0; i < c->node_count; i++) {
		if (!c->nodes[i].up)
			cluster_start(c, i);
	}
	cluster_run(c, 8 * SEC);
}

/* The tests change the limits of single nodes, which no definition could do. */
static struct rp_quota *quota_at(unsigned node)
{
	return (struct rp_quota *)rp_catalog_quota(c->nodes[node].catalog, text("q-eve"));
}

static uint64_t memory_at(unsigned node)
{
	return (uint64_t)rp_quota_used(quota_at(node), RP_QUOTA_memory_bytes);
}

/* Runs the cluster, and returns the most memory that the quota has had on a running node. */
static uint64_t peak_during(uint64_t for_ns)
{
	uint64_t peak = 0;

	for (uint64_t end_ns = c->now_ns + for_ns; c->now_ns < end_ns; cluster_run(c, MS)) {
		for (unsigned i = 0; i < c->node_count; i++) {
			if (c->nodes[i].up)
				peak = RP_MAX(peak, memory_at(i));
		}
	}
	return peak;
}

static int finish(void **state)
{
	for (unsigned i = 0; i < c->node_count; i++)
		cluster_totals(c, i);
	world_fini();
	return 0;
}

/* ---- Memory ---- */

static void a_quota_counts_the_copies_of_other_dispatchers(void **state)
{
	unsigned count;

	prepare(3, RP_QUEUE_REPLICATED);
	start_all();
	assert_int_equal(put(1, "q-eve2", 1), RP_Q_OK);
	count = fill(0, "q-eve");
	assert_int_equal(last.status, RP_Q_QUOTA_MEMORY);
	assert_int_not_equal(persist_dispatcher("q-eve"), persist_dispatcher("q-eve2"));
	assert_in_range(fill(1, "q-eve2"), 0, 10);
	for (unsigned node = 0; node < 3; node++)
		assert_in_range(memory_at(node), QUOTA_BYTES * 9 / 10, QUOTA_BYTES * 11 / 10);
	assert_int_equal(consume(2), count);
}

static void a_full_follower_refuses_only_the_tenants_publishes(void **state)
{
	unsigned count;

	prepare(3, RP_QUEUE_REPLICATED);
	start_all();
	assert_int_equal(put(0, "q-eve2", 1), RP_Q_OK);
	quota_at(2)->limits[RP_QUOTA_memory_bytes] = QUOTA_BYTES / 4;
	count = fill(0, "q-eve");
	assert_int_equal(last.status, RP_Q_QUOTA_MEMORY);
	assert_in_range(memory_at(2), QUOTA_BYTES / 4, QUOTA_BYTES / 3);
	assert_int_equal(put(0, "q-bob", 10 * KIB), RP_Q_OK);
	assert_true(persist_is_healthy("q-eve"));
	assert_int_equal(consume(0), count);
	assert_int_equal(put(0, "q-eve", 10 * KIB), RP_Q_OK);
}

static void a_full_tenant_gets_its_lost_copy_back(void **state)
{
	prepare(3, RP_QUEUE_REPLICATED);
	start_all();
	fill(0, "q-eve");
	cluster_crash(c, 2);
	start_all();
	assert_true(persist_is_healthy("q-eve"));
}

static void a_lowered_quota_leaves_a_queue_its_min_copies(void **state)
{
	unsigned count;

	prepare(3, RP_QUEUE_REPLICATED);
	start_all();
	count = fill(0, "q-eve");
	c->quota_bytes = QUOTA_BYTES / 10;
	cluster_crash(c, 2);
	start_all();
	assert_false(persist_is_member("q-eve", 2));
	cluster_crash(c, 1);
	cluster_run(c, 10 * SEC);
	assert_int_equal(consume(0), count);
}

static void a_takeover_needs_no_more_than_the_copy_has_reserved(void **state)
{
	unsigned count = 0;

	prepare(3, RP_QUEUE_DISK);
	policy.dedup_ns = 3600 * SEC;
	start_all();
	while (put_groups() == RP_Q_OK)
		count += BATCH_COUNT;
	assert_int_equal(last.status, RP_Q_QUOTA_MEMORY);
	assert_in_range(memory_at(1), memory_at(0) * 9 / 10, memory_at(0) * 11 / 10);
	cluster_crash(c, 0);
	assert_in_range(peak_during(6 * SEC), 1, QUOTA_BYTES * 11 / 10);

	/* A copy that has been read from disk has heard of no dispatcher. */
	cluster_crash(c, 1);
	cluster_crash(c, 2);
	cluster_start(c, 1);
	cluster_run(c, SEC);
	assert_in_range(memory_at(1), QUOTA_BYTES * 3 / 4, QUOTA_BYTES * 11 / 10);
	start_all();
	assert_int_equal(consume(1), count);
}

static void delayed_retries_do_not_get_their_groups_at_once(void **state)
{
	const unsigned count = 100 * BATCH_COUNT;

	prepare(3, RP_QUEUE_DISK);
	start_all();
	c->hooks.event = retry_event;
	consumer_node = 0;
	cluster_subscribe(c, 0, "q-eve", 1, 1, 0, ";prefetch=200");
	for (unsigned i = 0; i < count; i += BATCH_COUNT) {
		assert_int_equal(put_groups(), RP_Q_OK);
		cluster_run(c, 20 * MS);
	}
	/* The groups of all messages would take more than twice the quota. */
	cluster_crash(c, 0);
	assert_in_range(peak_during(6 * SEC), 1, QUOTA_BYTES * 3 / 2);
	assert_int_equal(consume(1), 0);
	/* All delays end within a few seconds. */
	cluster_run(c, 80 * SEC);
	assert_in_range(peak_during(20 * SEC), 1, QUOTA_BYTES * 3 / 2);
	assert_int_equal(consume(1), count);
}

/* ---- The disk ---- */

static unsigned flood_count;
static bool is_flooding;

/* Publishes the next message of a producer, whose queue is `ctx`. No publish may be refused. */
static void flood(void *ctx, const struct rp_queue_result *result)
{
	if (!is_flooding)
		return;
	if (result) {
		assert_int_equal(result->status, RP_Q_OK);
		flood_count++;
	}
	publish(0, ctx, 15 * KIB, flood, ctx);
}

static void producers_that_outrun_the_disk_wait_within_their_quota(void **state)
{
	static char queues[FLOOD_QUEUES][16];
	uint64_t peak = 0;

	prepare(3, RP_QUEUE_DISK);
	persist.file_bytes = 16 * MIB;
	start_all();
	assert_int_equal(put(0, "q-bob", 1), RP_Q_OK);
	for (unsigned i = 0; i < FLOOD_QUEUES; i++) {
		snprintf(queues[i], sizeof(queues[i]), "q-eve%u", i);
		assert_int_equal(put(0, queues[i], 1), RP_Q_OK);
	}
	persist.nodes[0].disk_latency_ns = 20 * MS;
	persist.nodes[2].disk_latency_ns = 30 * MS;
	is_flooding = true;
	for (unsigned i = 0; i < 4 * FLOOD_QUEUES; i++)
		flood(queues[i % FLOOD_QUEUES], NULL);
	while (flood_count * 15 * KIB < 5 * QUOTA_BYTES) {
		uint64_t start_ns = c->now_ns;

		/* The publish waits for the open write and then for a second write. */
		assert_int_equal(put(0, "q-bob", 10 * KIB), RP_Q_OK);
		assert_in_range(c->now_ns - start_ns, 0, 100 * MS);
		peak = RP_MAX(peak, peak_during(100 * MS));
	}
	is_flooding = false;
	assert_in_range(peak, 1, QUOTA_BYTES * 5 / 4);
}

static void a_producer_with_many_open_puts_waits_on_a_small_node(void **state)
{
	const unsigned open_count = MIB / (15 * KIB);

	prepare(1, RP_QUEUE_DISK);
	c->memory_bytes = 3 * MIB;
	persist.file_bytes = 16 * MIB;
	start_all();
	assert_int_equal(put(0, "q-bob", 1), RP_Q_OK);
	persist.nodes[0].disk_latency_ns = 20 * MS;
	flood_count = 0;
	is_flooding = true;
	for (unsigned i = 0; i < open_count; i++)
		flood("q-bob", NULL);
	cluster_run(c, 5 * SEC);
	is_flooding = false;
	assert_true(flood_count * 15 * KIB > 2 * c->memory_bytes);
}

static void a_write_of_the_log_takes_fewer_bytes_of_tiny_messages(void **state)
{
	const struct rp_message m = {.key = text("k")};
	const struct rp_queue_publish head = {.count = BATCH_COUNT};
	uint8_t batch[BATCH_COUNT * (sizeof(struct rp_message_header) + 1)];
	const uint64_t window_bytes = QUOTA_BYTES / 8;

	prepare(1, RP_QUEUE_DISK);
	policy.depth_max = 1000000;
	start_all();
	assert_int_equal(put(0, "q-eve", 1), RP_Q_OK);
	persist.nodes[0].disk_latency_ns = 500 * MS;
	for (unsigned i = 0; i < head.count; i++)
		rp_message_write(batch + i * rp_message_size(&m), &m);
	for (uint64_t bytes = 0; bytes < window_bytes; bytes += sizeof(batch))
		cluster_submit(c, 0, "q-eve", RP_QUEUE_PUBLISH,
			(struct rp_span){(const uint8_t *)&head, sizeof(head)},
			(struct rp_span){batch, sizeof(batch)}, NULL, NULL);
	cluster_run(c, 50 * MS);
	assert_in_range(cluster_totals(c, 0).messages * rp_message_size(&m), window_bytes / 8,
		window_bytes / 3);
}

static void expect_ok(void *ctx, const struct rp_queue_result *result)
{
	assert_int_equal(result->status, RP_Q_OK);
}

static uint64_t held_ids[HELD_COUNT];

static void hold_event(uint64_t handle, uint64_t event, uint64_t id, uint32_t deliveries,
	const struct rp_message *m)
{
	held_ids[received++] = id;
}

/* Lets the reservations of deliveries fill all copies, and acks the messages through `node`. */
static void ack_all_at_once(unsigned node)
{
	unsigned count;

	prepare(3, RP_QUEUE_DISK);
	c->memory_bytes = MIB;
	policy.depth_max = HELD_COUNT;
	start_all();
	for (unsigned i = 0; i < HELD_COUNT; i++)
		assert_int_equal(put(0, "q-bob", 1), RP_Q_OK);
	c->hooks.event = hold_event;
	received = 0;
	cluster_subscribe(c, node, "q-bob", 1, 1, 0, ";prefetch=100000");
	cluster_run(c, 2 * SEC);
	count = received;
	assert_in_range(count, HELD_COUNT / 4, HELD_COUNT - 1);
	for (unsigned i = 0; i < count; i++)
		cluster_ack(c, node, "q-bob", 1, held_ids[i], 1, expect_ok, NULL);
	cluster_run(c, 2 * SEC);
	assert_int_equal(cluster_totals(c, 0).messages, HELD_COUNT - count);
}

static void a_full_dispatcher_takes_a_burst_of_acks(void **state)
{
	ack_all_at_once(0);
}

static void a_full_follower_relays_a_burst_of_acks(void **state)
{
	ack_all_at_once(1);
}

static void the_disk_quota_counts_every_copy(void **state)
{
	unsigned count;

	prepare(3, RP_QUEUE_DISK);
	start_all();
	quota_at(2)->limits[RP_QUOTA_disk_bytes] = MIB;
	count = fill(0, "q-eve");
	assert_int_equal(last.status, RP_Q_QUOTA_DISK);
	assert_in_range(count, 95, 105);
	assert_int_equal(put(0, "q-bob", 10 * KIB), RP_Q_OK);
	assert_int_equal(consume(0), count);
	assert_int_equal(put(0, "q-eve", 10 * KIB), RP_Q_OK);
}

static void purge_one(uint64_t id)
{
	const struct rp_queue_purge range = {id, id + 1};

	cluster_submit(c, 0, "q-eve", RP_QUEUE_PURGE,
		(struct rp_span){(const uint8_t *)&range, sizeof(range)}, text(""), on_done, NULL);
	assert_int_equal(await(), RP_Q_OK);
	assert_int_equal(last.count, 1);
}

static void removed_messages_count_until_their_file_is_compacted(void **state)
{
	unsigned count;
	uint64_t id;

	prepare(1, RP_QUEUE_DISK);
	persist.file_bytes = 4 * MIB;
	start_all();
	quota_at(0)->limits[RP_QUOTA_disk_bytes] = MIB;
	assert_int_equal(put(0, "q-eve", 1), RP_Q_OK);
	id = last.first_id;
	count = fill(0, "q-eve");
	cluster_run(c, 62 * SEC);
	for (; count > 20; count--)
		purge_one(id++);
	assert_in_range(fill(0, "q-eve"), 0, 10);
	/* A file that loses a message every second is compacted all the same. */
	for (; count > 5; count--) {
		purge_one(id++);
		cluster_run(c, SEC);
	}
	assert_in_range(fill(0, "q-eve"), 70, 100);
}

#define TEST(name) cmocka_unit_test_teardown(name, finish)

int main(int argc, char **argv)
{
	const struct CMUnitTest tests[] = {
		TEST(a_quota_counts_the_copies_of_other_dispatchers),
		TEST(a_full_follower_refuses_only_the_tenants_publishes),
		TEST(a_full_tenant_gets_its_lost_copy_back),
		TEST(a_lowered_quota_leaves_a_queue_its_min_copies),
		TEST(a_takeover_needs_no_more_than_the_copy_has_reserved),
		TEST(delayed_retries_do_not_get_their_groups_at_once),
		TEST(producers_that_outrun_the_disk_wait_within_their_quota),
		TEST(a_producer_with_many_open_puts_waits_on_a_small_node),
		TEST(a_write_of_the_log_takes_fewer_bytes_of_tiny_messages),
		TEST(a_full_dispatcher_takes_a_burst_of_acks),
		TEST(a_full_follower_relays_a_burst_of_acks),
		TEST(the_disk_quota_counts_every_copy),
		TEST(removed_messages_count_until_their_file_is_compacted),
	};

	/* An argument selects tests by a pattern, and shows the logs of those tests. */
	cmocka_set_test_filter(argv[1]);
	rp_log_set_level(argc > 1 ? RP_LOG_INFO : RP_LOG_CRIT);
	return cmocka_run_group_tests(tests, NULL, NULL);
}
