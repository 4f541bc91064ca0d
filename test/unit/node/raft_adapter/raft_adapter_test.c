/* SPDX-License-Identifier: Apache-2.0 */

/* Tests the order and the bounds of the messages that the control thread's end sends. */

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>

#include <cmocka.h>

#include <node/raft_adapter/raft_adapter.h>

#include "harness.h"

#define SHARDS 2
#define SENT_MAX 64

static struct rp_raft_adapter raft_adapter;
static unsigned queries_done;
/* The types of the messages for each shard. No shard answers unless a test does. */
static struct {
	uint8_t types[SENT_MAX];
	unsigned count;
} sent[SHARDS];

static void on_send(void *ctx, unsigned shard, const struct rp_ring_msg *m)
{
	assert_in_range(sent[shard].count, 0, SENT_MAX - 1);
	sent[shard].types[sent[shard].count++] = m->type;
	rp_ring_bytes_free(m->bytes);
}

static void wake_member(void *ctx)
{
	harness.nodes[0].run_ns = 0;
}

static struct rp_raft_adapter_inputs inputs(void *ctx)
{
	return (struct rp_raft_adapter_inputs){.placement = {.rack = "", .zone = ""}};
}

static int open_raft_adapter(void **state)
{
	static const struct rp_raft_adapter_ops ops = {on_send, wake_member, wake_member, inputs};
	struct member *member = &harness.nodes[0];

	memset(sent, 0, sizeof(sent));
	harness_init(1, 1000);
	harness.snapshot_entries = 16;
	harness.chunk_bytes = 2000;
	harness.delay_ms = harness.disk_ms = 1;
	harness_found(1, 1);
	member_start(member);
	harness_run(10 * RP_NS_PER_S);
	rp_raft_adapter_open(&raft_adapter,
		&(struct rp_raft_adapter_config){member->raft, member->id, SHARDS, &ops});
	return 0;
}

static int close_raft_adapter(void **state)
{
	rp_raft_adapter_close(&raft_adapter);
	harness_free();
	return 0;
}

static void run_seconds(unsigned seconds)
{
	for (unsigned i = 0; i < seconds; i++) {
		harness_run(RP_NS_PER_S);
		rp_raft_adapter_run(&raft_adapter, harness.now_ns);
	}
}

static void a_stalled_shard_gets_a_bounded_number_of_ticks(void **state)
{
	const struct rp_durable_stats stats = {.queues = 7};
	const struct rp_span body = {(const uint8_t *)&stats, sizeof(stats)};
	const struct rp_ring_msg report = {
		.type = RP_RING_MSG_DURABLE_REPORT, .bytes = rp_ring_bytes_join(&body, 1)};

	run_seconds(2 * RP_RING_DURABLE_TICKS_MAX);
	assert_int_equal(sent[0].count, RP_RING_DURABLE_TICKS_MAX);

	rp_raft_adapter_on_message(&raft_adapter, 0, &report, harness.now_ns);
	run_seconds(3);
	assert_int_equal(raft_adapter.stats.queues, 7);
	assert_int_equal(sent[0].count, RP_RING_DURABLE_TICKS_MAX + 1);
	assert_int_equal(sent[1].count, RP_RING_DURABLE_TICKS_MAX);
}

static void answer_ticks(unsigned shard, unsigned count)
{
	const struct rp_durable_stats stats = {0};
	const struct rp_span body = {(const uint8_t *)&stats, sizeof(stats)};

	for (unsigned i = 0; i < count; i++) {
		const struct rp_ring_msg report = {
			.type = RP_RING_MSG_DURABLE_REPORT, .bytes = rp_ring_bytes_join(&body, 1)};

		rp_raft_adapter_on_message(&raft_adapter, shard, &report, harness.now_ns);
		rp_raft_adapter_run(&raft_adapter, harness.now_ns);
	}
}

static void a_shard_gets_the_present_state_at_once_after_a_stall(void **state)
{
	run_seconds(RP_RING_DURABLE_TICKS_MAX + 1);
	answer_ticks(0, RP_RING_DURABLE_TICKS_MAX);
	assert_int_equal(sent[0].count, RP_RING_DURABLE_TICKS_MAX + 1);

	answer_ticks(0, 1);
	assert_int_equal(sent[0].count, RP_RING_DURABLE_TICKS_MAX + 1);
}

/* Commits the record of a queue without running the Raft adapter, and returns the queue's shard. */
static unsigned commit_record(const char *queue)
{
	const struct rp_durable_record record = {.version = 1};
	const struct rp_span parts[] = {
		rp_span_of(queue), {(const uint8_t *)&record, sizeof(record)}};
	const struct rp_ring_msg swap = {.type = RP_RING_MSG_DURABLE_SWAP,
		.name_length = (uint16_t)strlen(queue),
		.bytes = rp_ring_bytes_join(parts, 2)};

	rp_raft_adapter_on_message(&raft_adapter, 0, &swap, harness.now_ns);
	harness_run(RP_NS_PER_S);
	return rp_hash_pick(rp_queue_hash(queue, strlen(queue)), SHARDS);
}

static void on_query_done(struct rp_raft_adapter_query *query)
{
	queries_done++;
}

static void a_query_follows_the_records_to_each_shard(void **state)
{
	struct rp_raft_adapter_query query = {
		.type = RP_RAFT_ADAPTER_CHECK_STOP, .done = on_query_done};
	const struct rp_ring_msg done = {
		.type = RP_RING_MSG_DURABLE_QUERY_DONE, .durable_query = &query};
	unsigned shard = commit_record("jobs");

	rp_raft_adapter_query_start(&raft_adapter, &query);
	rp_raft_adapter_on_message(&raft_adapter, 0, &done, harness.now_ns);
	assert_int_equal(queries_done, 0);
	rp_raft_adapter_on_message(&raft_adapter, 1, &done, harness.now_ns);
	assert_int_equal(queries_done, 1);
	assert_int_equal(sent[shard].count, 2);
	assert_int_equal(sent[shard].types[0], RP_RING_MSG_DURABLE_RECORD);
	assert_int_equal(sent[shard].types[1], RP_RING_MSG_DURABLE_QUERY);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test_setup_teardown(a_stalled_shard_gets_a_bounded_number_of_ticks,
			open_raft_adapter, close_raft_adapter),
		cmocka_unit_test_setup_teardown(
			a_shard_gets_the_present_state_at_once_after_a_stall, open_raft_adapter,
			close_raft_adapter),
		cmocka_unit_test_setup_teardown(a_query_follows_the_records_to_each_shard,
			open_raft_adapter, close_raft_adapter),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
