/* SPDX-License-Identifier: Apache-2.0 */

/* Tests single scenarios of durable queues in the simulated cluster. */

#include <errno.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#include <cmocka.h>

#include <base/util/log.h>
#include <durable/replica/leader_state.h>
#include <model/record.h>
#include <queue/fields.h>

#include "world.h"

#define VALUE_BYTES 1000
#define LARGE_BYTES (1u << 20)
/* An idle shard has made a checkpoint after this time. */
#define CHECKPOINT_NS (62 * SEC)

static struct cluster *const c = &world;
static struct rp_queue_policy policy;
static struct rp_queue_result last;
static unsigned put_count, received, first_received, last_received, consumer_node;
static uint64_t last_handle;
static bool done;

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

static enum rp_qstatus put_bytes(unsigned node, const char *queue, size_t bytes)
{
	static uint8_t value[LARGE_BYTES];
	char key[16];

	snprintf(key, sizeof(key), "%u", put_count + 1);
	cluster_publish(c, node, queue,
		&(struct rp_message){.key = text(key), .value = {value, bytes}}, on_done, NULL);
	put_count += await() == RP_Q_OK;
	return last.status;
}

static enum rp_qstatus put_to(unsigned node, const char *queue)
{
	return put_bytes(node, queue, VALUE_BYTES);
}

static void put_many(unsigned node, unsigned count)
{
	while (count-- > 0)
		assert_int_equal(put_to(node, "q"), RP_Q_OK);
}

static void on_event(uint64_t handle, uint64_t event, uint64_t id, uint32_t deliveries,
	const struct rp_message *m)
{
	char key[16] = "";

	if (deliveries == 0)
		return;
	memcpy(key, m->key.data, m->key.length);
	assert_true(received == 0 || (unsigned)atoi(key) == last_received + 1);
	last_received = (unsigned)atoi(key);
	first_received = received++ ? first_received : last_received;
	cluster_ack(c, consumer_node, "q", 1, id, 1, NULL, NULL);
}

static void on_ended(uint64_t handle, enum rp_queue_end reason)
{
}

/* Consumes the whole queue, checks the order, and returns the number of messages. */
static unsigned consume(unsigned node)
{
	received = 0;
	consumer_node = node;
	cluster_subscribe(c, node, "q", 1, ++last_handle, 0, "");
	cluster_run(c, 10 * SEC);
	cluster_unsubscribe(c, node, "q", last_handle, RP_QUEUE_CLOSE_LEFT);
	cluster_run(c, SEC);
	return received;
}

static void prepare(unsigned nodes, enum rp_queue_durability durability)
{
	world_init(1, nodes);
	policy = (struct rp_queue_policy){.match = "q*", .durability = durability};
	c->policies = &policy;
	c->policy_count = 1;
	c->hooks = (struct cluster_hooks){on_event, on_ended};
	put_count = 0;
	done = false;
}

static void start_all(void)
{
	for (unsigned i = 0; i < c->node_count; i++) {
		if (!c->nodes[i].up)
			cluster_start(c, i);
	}
	cluster_run(c, 8 * SEC);
}

static void crash_all(void)
{
	for (unsigned i = 0; i < c->node_count; i++)
		cluster_crash(c, i);
}

static void reload(unsigned node, const struct rp_queue_policy *p)
{
	cluster_set_policies(c, node, p, 1);
}

static void accept_loss(unsigned node)
{
	assert_int_equal(put_to(node, "q"), RP_Q_OFFLINE);
	for (unsigned i = 0; i < 20 && rp_durable_accept_loss(persist_durable(node, "q"), text("q"),
					       c->now_ns) != -EBUSY;
		i++)
		cluster_run(c, SEC);
	cluster_run(c, 8 * SEC);
	assert_true(persist_is_healthy("q"));
}

/* Overwrites a part of the first log file that has the queue "q" on a node. */
static void zero_log(unsigned node, size_t offset, size_t bytes)
{
	const struct sim_disk *disk = persist_files(node, "q");
	const struct sim_file *f = disk->files;

	while (f->id.kind != RP_DURABLE_LOG)
		assert_true(++f < disk->files + disk->count);
	assert_true(offset + bytes <= f->length);
	memset(f->data + offset, 0, bytes);
}

static int finish(void **state)
{
	for (unsigned i = 0; i < c->node_count; i++)
		cluster_totals(c, i);
	world_fini();
	return 0;
}

static void a_tenfold_backlog_survives_a_restart_and_its_files_go(void **state)
{
	prepare(1, RP_QUEUE_DISK);
	c->memory_bytes = 1u << 20;
	start_all();
	put_many(0, 10500);
	crash_all();
	start_all();
	assert_int_equal(consume(0), 10500);
	assert_true(persist_disk_bytes(0) < 3 * persist.file_bytes);
}

static void drop_oldest_reaches_the_messages_on_disk(void **state)
{
	prepare(1, RP_QUEUE_DISK);
	c->memory_bytes = 1u << 20;
	policy.drop_oldest = true;
	policy.depth_max = 2000;
	start_all();
	put_many(0, 5000);
	cluster_run(c, SEC);
	assert_int_equal(consume(0), 2000);
	assert_int_equal(first_received, 3001);
}

static void a_purge_reaches_the_messages_on_disk(void **state)
{
	prepare(1, RP_QUEUE_DISK);
	c->memory_bytes = 1u << 20;
	start_all();
	put_many(0, 2000);
	cluster_clear(c, 0, "q", RP_QUEUE_PURGED, on_done, NULL);
	assert_int_equal(await(), RP_Q_OK);
	assert_int_equal(last.count, 2000);
	crash_all();
	start_all();
	assert_int_equal(consume(0), 0);
}

static void reject_event(uint64_t handle, uint64_t event, uint64_t id, uint32_t deliveries,
	const struct rp_message *m)
{
	struct rp_queue_reject ref = {{{1}, id}, .may_park = true};

	if (deliveries > 0)
		cluster_submit(c, 0, "q", RP_QUEUE_REJECT,
			(struct rp_span){(uint8_t *)&ref, sizeof(ref)}, text("why"), NULL, NULL);
}

/* Puts messages at node 0, and has a consumer park them. */
static void park_many(unsigned count)
{
	put_many(0, count);
	c->hooks.event = reject_event;
	cluster_subscribe(c, 0, "q", 1, ++last_handle, 0, "");
	cluster_run(c, 10 * SEC);
	cluster_unsubscribe(c, 0, "q", last_handle, RP_QUEUE_CLOSE_LEFT);
	cluster_run(c, SEC);
	c->hooks.event = on_event;
}

static void requeue_parked(unsigned node, unsigned expected)
{
	struct rp_queue_purge range = {0, UINT64_MAX, RP_QUEUE_REQUEUE_PARKED};

	for (; expected > 0; expected -= last.count) {
		cluster_submit(c, node, "q", RP_QUEUE_PURGE,
			(struct rp_span){(uint8_t *)&range, sizeof(range)}, text(""), on_done,
			NULL);
		assert_int_equal(await(), RP_Q_OK);
		assert_in_range(last.count, 1, expected);
	}
}

/* The entries of 6,000 messages would exceed the node's memory. */
static void a_parked_backlog_survives_restarts_without_entries(void **state)
{
	prepare(1, RP_QUEUE_DISK);
	c->memory_bytes = 1u << 20;
	start_all();
	park_many(6000);
	assert_true(cluster_totals(c, 0).memory_bytes < c->memory_bytes);
	for (unsigned i = 0; i < 2; i++) {
		crash_all();
		start_all();
		assert_int_equal(consume(0), 0);
		cluster_run(c, CHECKPOINT_NS);
	}
	requeue_parked(0, 6000);
	crash_all();
	start_all();
	assert_int_equal(consume(0), 6000);
}

static void parking_reaches_a_copy_that_was_down(void **state)
{
	prepare(3, RP_QUEUE_DISK);
	start_all();
	put_many(0, 10);
	cluster_crash(c, 2);
	cluster_run(c, 10 * SEC);
	park_many(10);
	start_all();
	cluster_run(c, 10 * SEC);
	for (unsigned i = 0; i < 2; i++) {
		cluster_crash(c, i);
		cluster_run(c, 10 * SEC);
		assert_int_equal(consume(2), 0);
		start_all();
	}
	requeue_parked(2, 20);
	assert_int_equal(consume(2), 20);
}

static void a_full_disk_refuses_puts_and_recovers_behind_an_idle_queue(void **state)
{
	char idle[] = "qa";

	prepare(1, RP_QUEUE_DISK);
	persist.capacity_bytes = 2u << 20;
	start_all();
	while (persist_durable(0, idle) != persist_durable(0, "q"))
		idle[1]++;
	assert_int_equal(put_to(0, idle), RP_Q_OK);
	for (unsigned round = 0; round < 3; round++) {
		unsigned before = put_count;

		while (put_to(0, "q") == RP_Q_OK)
			assert_true(put_count - before < 3000);
		assert_int_equal(last.status, RP_Q_DISK_FULL);
		assert_true(put_count - before > 1000);
		assert_int_equal(consume(0), put_count - before);
	}
	crash_all();
	start_all();
	assert_int_equal(persist_info(0, idle).messages, 1);
}

static void damage_to_the_only_copy_needs_an_operator(void **state)
{
	prepare(1, RP_QUEUE_DISK);
	start_all();
	put_many(0, 20);
	cluster_run(c, SEC);
	crash_all();
	persist_zero_tails(0, 100);
	start_all();
	crash_all();
	start_all();
	accept_loss(0);
	assert_int_equal(consume(0), 19);
}

static void a_zeroed_tail_on_the_dispatcher_loses_nothing(void **state)
{
	prepare(3, RP_QUEUE_DISK);
	start_all();
	put_many(0, 20);
	crash_all();
	persist_zero_tails(0, 1500);
	start_all();
	assert_int_equal(consume(0), 20);
}

static struct rp_durable_stats stats_of(unsigned node)
{
	struct rp_durable_stats stats;

	rp_durable_stats(persist_durable(node, "q"), c->now_ns, &stats);
	return stats;
}

static uint64_t items_removed(void)
{
	uint64_t count = 0;

	for (unsigned i = 0; i < c->node_count; i++)
		count += stats_of(i).items_removed;
	return count;
}

/*
 * Lets five nodes lose power, and starts all except the two that have the followers' copies. The
 * dispatcher returns with an image that has 5 acked messages and lacks 7 confirmed ones.
 *
 * @param late Receives the nodes that are still down.
 */
static void return_with_an_old_image(unsigned late[2])
{
	prepare(5, RP_QUEUE_DISK);
	start_all();
	put_many(0, 5);
	cluster_run(c, SEC);
	persist_save_image(0);
	assert_int_equal(consume(0), 5);
	put_many(0, 7);
	cluster_run(c, SEC);
	assert_int_equal(persist_dispatcher("q"), 0);
	for (unsigned i = 0; i < 2; i++)
		late[i] = persist_record("q")->copy_set[i + 1].node % CLUSTER_NODES_MAX;
	crash_all();
	persist_restore_image(0);
	for (unsigned i = 0; i < c->node_count; i++) {
		if (i != late[0] && i != late[1])
			cluster_start(c, i);
	}
	cluster_run(c, 60 * SEC);
	for (unsigned i = 0; i < c->node_count; i++) {
		if (c->nodes[i].up)
			assert_int_equal(put_to(i, "q"), RP_Q_OFFLINE);
	}
}

static void an_old_image_waits_for_a_second_complete_copy(void **state)
{
	unsigned late[2];

	return_with_an_old_image(late);
	persist_wipe(late[0]);
	cluster_start(c, late[0]);
	cluster_run(c, 60 * SEC);
	assert_int_equal(put_to(0, "q"), RP_Q_OFFLINE);
	start_all();
	assert_int_equal(items_removed(), 5);
	assert_int_equal(consume(0), 7);
	assert_int_equal(first_received, 6);
}

/* Makes a node store its stop positions. The node keeps running. */
static void store_stop_positions(unsigned node)
{
	rp_raft_adapter_stop(&persist.nodes[node].raft_adapter);
	persist_wake_member(node);
	cluster_run(c, 200 * MS);
	assert_int_equal(persist.nodes[node].raft_adapter.positions.state, RP_POSITIONS_STORED);
}

/* Leaves five messages in a copy set of the dispatcher on node 0 and a follower on node 1. */
static void prepare_two_copies(void)
{
	prepare(3, RP_QUEUE_DISK);
	start_all();
	put_many(0, 5);
	cluster_crash(c, 2);
	cluster_run(c, 8 * SEC);
	assert_int_equal(persist_dispatcher("q"), 0);
	assert_int_equal(persist_record("q")->count, 2);
}

static void a_followers_stop_position_vouches_for_the_dispatchers_copy(void **state)
{
	prepare_two_copies();
	store_stop_positions(1);
	cluster_crash(c, 1);
	cluster_crash(c, 0);
	cluster_start(c, 0);
	cluster_start(c, 2);
	cluster_run(c, 15 * SEC);
	put_many(0, 1);
	assert_int_equal(consume(0), 6);
}

/* Crashes nodes 0 and 1, and checks that the saved image of node 1 does not resume the queue. */
static void expect_image_stays_offline(void)
{
	cluster_crash(c, 0);
	cluster_crash(c, 1);
	persist_restore_image(1);
	cluster_start(c, 1);
	cluster_start(c, 2);
	cluster_run(c, 15 * SEC);
	assert_int_equal(put_to(1, "q"), RP_Q_OFFLINE);
}

static void an_old_image_falls_short_of_the_stop_position(void **state)
{
	prepare_two_copies();
	persist_save_image(1);
	put_many(0, 1);
	store_stop_positions(1);
	expect_image_stays_offline();
}

static void an_image_from_an_earlier_stop_is_an_old_image(void **state)
{
	prepare_two_copies();
	store_stop_positions(1);
	cluster_crash(c, 1);
	persist_save_image(1);
	cluster_start(c, 1);
	cluster_run(c, 15 * SEC);
	put_many(0, 1);
	expect_image_stays_offline();
}

static void the_stop_position_of_a_former_copy_vouches_for_nothing(void **state)
{
	prepare(3, RP_QUEUE_DISK);
	start_all();
	put_many(0, 5);
	store_stop_positions(2);
	cluster_crash(c, 2);
	cluster_run(c, 8 * SEC);
	persist_save_image(1);
	put_many(0, 1);
	expect_image_stays_offline();
}

static void a_dispatcher_with_stop_positions_confirms_nothing(void **state)
{
	prepare_two_copies();
	store_stop_positions(0);
	cluster_publish(c, 0, "q", &(struct rp_message){.key = text("6")}, on_done, NULL);
	cluster_run(c, SEC);
	assert_false(done);
}

static void a_follower_with_stop_positions_confirms_nothing(void **state)
{
	prepare_two_copies();
	store_stop_positions(1);
	assert_int_not_equal(put_to(0, "q"), RP_Q_OK);
}

static void a_restarted_node_confirms_nothing_before_its_withdrawal(void **state)
{
	prepare_two_copies();
	store_stop_positions(1);
	cluster_crash(c, 1);
	cluster_start(c, 1);
	/* A node that has to stop before it has caught up never withdraws its positions. */
	rp_raft_adapter_stop(&persist.nodes[1].raft_adapter);
	cluster_run(c, 8 * SEC);
	assert_true(rp_raft_status(harness.nodes[1].raft)->ready);
	assert_int_not_equal(put_to(0, "q"), RP_Q_OK);
}

static void an_operator_can_continue_with_an_old_image(void **state)
{
	unsigned late[2];

	return_with_an_old_image(late);
	accept_loss(0);
	start_all();
	cluster_run(c, 70 * SEC);
	/* Each of the later copies is set aside with its data file and its index. */
	assert_int_equal(items_removed(), 0);
	for (unsigned i = 0; i < 2; i++)
		assert_int_equal(persist_files(late[i], "q")->files_set_aside, 2);
	assert_int_equal(consume(0), 5);
}

static void a_crash_does_not_delete_a_copy_that_is_being_set_aside(void **state)
{
	unsigned late[2];

	return_with_an_old_image(late);
	accept_loss(0);
	cluster_start(c, late[0]);
	for (unsigned i = 0; i < 20000 && persist_info(late[0], "q").messages == 7; i++)
		cluster_run(c, MS);
	/* The log has the end of the copy, and the checkpoint that renames the files is not due. */
	cluster_run(c, 100 * MS);
	assert_int_equal(persist_files(late[0], "q")->files_set_aside, 0);
	cluster_crash(c, late[0]);
	start_all();
	assert_int_equal(persist_files(late[0], "q")->files_set_aside, 2);
}

static void a_recovered_queue_outlasts_its_idle_time_for_an_unseen_copy(void **state)
{
	unsigned holder, other;

	prepare(3, RP_QUEUE_DISK);
	policy.copies = 1;
	start_all();
	put_many(0, 5);
	holder = (unsigned)persist_dispatcher("q");
	other = (holder + 1) % 3;
	cluster_crash(c, holder);
	cluster_run(c, 20 * SEC);
	accept_loss(other);
	/* An idle queue would end after 100 s. */
	cluster_run(c, 200 * SEC);
	start_all();
	assert_int_equal(items_removed(), 0);
	assert_int_equal(persist_files(holder, "q")->files_set_aside, 2);
}

/* Deletes the indexes of the queue "q" on a node that is down. */
static void lose_indexes(unsigned node)
{
	struct sim_disk *disk = (struct sim_disk *)persist_files(node, "q");

	while (sim_disk_last(disk, RP_DURABLE_INDEX))
		sim_disk_remove(disk, sim_disk_last(disk, RP_DURABLE_INDEX)->id);
}

static void a_rebuilt_index_has_each_message_once_despite_a_leftover_file(void **state)
{
	struct sim_file leftover;
	struct sim_disk *disk;

	prepare(1, RP_QUEUE_DISK);
	start_all();
	put_many(0, 20);
	assert_int_equal(put_bytes(0, "q", 100000), RP_Q_OK);
	put_many(0, 20);
	cluster_run(c, CHECKPOINT_NS);
	crash_all();
	/* An interrupted compaction leaves the same records in a later file. */
	disk = (struct sim_disk *)persist_files(0, "q");
	leftover = *sim_disk_last(disk, RP_DURABLE_DATA);
	leftover.id.number += 10;
	sim_disk_write(disk, leftover.id, 0, (struct rp_span){leftover.data, leftover.length});
	/* The earlier file supplies the message that is damaged in the later file. */
	sim_disk_find(disk, leftover.id)->data[leftover.length / 2] ^= 1;
	lose_indexes(0);
	start_all();
	accept_loss(0);
	assert_int_equal(consume(0), 41);
}

static void a_rebuilt_index_keeps_the_acks_that_the_log_has(void **state)
{
	prepare(1, RP_QUEUE_DISK);
	start_all();
	put_many(0, 5);
	cluster_run(c, CHECKPOINT_NS);
	assert_int_equal(consume(0), 5);
	put_many(0, 3);
	crash_all();
	lose_indexes(0);
	start_all();
	accept_loss(0);
	assert_int_equal(consume(0), 3);
}

static void the_last_copy_takes_over_when_all_members_have_answered(void **state)
{
	prepare(3, RP_QUEUE_DISK);
	start_all();
	put_many(0, 5);
	crash_all();
	persist_wipe(0);
	persist_wipe(1);
	start_all();
	assert_int_equal(consume(0), 5);
}

static void a_recovery_prefers_a_complete_copy_to_a_damaged_one(void **state)
{
	prepare(3, RP_QUEUE_DISK);
	start_all();
	put_many(0, 20);
	cluster_run(c, SEC);
	crash_all();
	zero_log(0, 5 * VALUE_BYTES, 2 * VALUE_BYTES);
	cluster_start(c, 0);
	cluster_start(c, 1);
	cluster_run(c, 20 * SEC);
	assert_int_equal(rp_durable_accept_loss(persist_durable(0, "q"), text("q"), c->now_ns), 0);
	start_all();
	assert_int_equal(consume(0), 20);
}

static void a_replicated_queue_is_offline_after_all_nodes_crash(void **state)
{
	prepare(3, RP_QUEUE_REPLICATED);
	start_all();
	put_many(0, 5);
	crash_all();
	start_all();
	accept_loss(1);
	put_many(2, 1);
	assert_int_equal(consume(0), 1);
}

static void a_queue_stops_below_min_copies_and_resumes(void **state)
{
	prepare(3, RP_QUEUE_DISK);
	start_all();
	put_many(0, 5);
	cluster_crash(c, 1);
	cluster_crash(c, 2);
	cluster_run(c, 8 * SEC);
	assert_int_equal(put_to(0, "q"), RP_Q_FEW_COPIES);
	start_all();
	put_many(0, 5);
	assert_int_equal(consume(1), 10);
}

static void a_single_copy_moves_away_from_draining_nodes(void **state)
{
	prepare(3, RP_QUEUE_DISK);
	policy.copies = 1;
	start_all();
	put_many(0, 5);
	/* The dispatcher's first choice for a new copy is sometimes the other draining node. */
	for (unsigned round = 0; round < 6; round++) {
		unsigned old = persist_dispatcher("q"), target = (old + 1 + round / 3) % 3;

		for (unsigned i = 0; i < 3; i++)
			cluster_set_mode(
				c, i, i == target ? RP_QUEUES_SERVING : RP_QUEUES_DRAINING);
		cluster_run(c, 5 * SEC);
		assert_int_equal(persist_dispatcher("q"), target);
		assert_int_equal(persist_record("q")->count, 1);
		put_many(old, 5);
	}
	crash_all();
	start_all();
	assert_int_equal(consume(1), 35);
}

static bool is_handing_over(unsigned node)
{
	for (unsigned i = 0; i < CLUSTER_SHARDS; i++) {
		if (rp_queues_is_handing_over(c->nodes[node].shards[i].qs))
			return true;
	}
	return false;
}

static void stop_dispatcher_during_a_commit(uint64_t disk_latency_ns)
{
	prepare(3, RP_QUEUE_DISK);
	start_all();
	put_many(0, 5);
	for (unsigned i = 0; i < 3; i++)
		persist.nodes[i].disk_latency_ns = disk_latency_ns;
	cluster_publish(c, 1, "q", &(struct rp_message){.key = text("6")}, on_done, NULL);
	cluster_run(c, 20 * MS);
	cluster_set_mode(c, 0, RP_QUEUES_STOPPING);
	for (unsigned i = 0; i < 10000 && is_handing_over(0); i++)
		cluster_run(c, MS);
	/* The last frames leave before the process exits. */
	cluster_run(c, 10 * MS);
	cluster_crash(c, 0);
	for (unsigned i = 0; i < 3; i++)
		persist.nodes[i].disk_latency_ns = PERSIST_DISK_LATENCY_NS;
	cluster_run(c, SEC);
	assert_int_not_equal(persist_dispatcher("q"), 0);
	assert_int_equal(await(), RP_Q_OK);
	assert_int_equal(consume(1), 6);
}

static void a_stopping_dispatcher_waits_for_its_last_commit(void **state)
{
	stop_dispatcher_during_a_commit(100 * MS);
}

static void a_stopping_dispatcher_waits_for_slow_followers(void **state)
{
	stop_dispatcher_during_a_commit(1500 * MS);
}

static void a_dispatcher_with_a_stuck_disk_is_replaced(void **state)
{
	prepare(3, RP_QUEUE_DISK);
	start_all();
	put_many(0, 5);
	persist.nodes[0].disk_latency_ns = 1000000 * SEC;
	assert_int_equal(put_to(1, "q"), RP_Q_UNREACHABLE);
	put_count++;
	put_many(1, 5);
	assert_int_equal(consume(2), 11);
}

static void a_complete_set_works_without_a_quorum(void **state)
{
	prepare(3, RP_QUEUE_DISK);
	start_all();
	put_many(0, 1);
	cluster_run(c, 3 * SEC);
	memset(harness.cut, true, sizeof(harness.cut));
	put_many(1, 5);
	assert_int_equal(consume(2), 6);
}

/* The proposed set may come into force at any moment, and its new copy may then take over. */
static void a_commit_waits_for_a_copy_that_an_open_proposal_adds(void **state)
{
	prepare(3, RP_QUEUE_DISK);
	start_all();
	put_many(0, 1);
	cluster_run(c, 3 * SEC);
	assert_int_equal(persist_record("q")->dispatcher, node_id(0));
	c->cut[0][2] = c->cut[2][0] = true;
	cluster_run(c, 8 * SEC);
	put_many(0, 1);
	assert_int_equal(persist_record("q")->count, 2);

	/* The copy catches up, but Raft cannot decide the proposal that adds the copy. */
	memset(harness.cut, true, sizeof(harness.cut));
	c->cut[0][2] = c->cut[2][0] = false;
	cluster_run(c, 15 * SEC);
	c->cut[0][2] = c->cut[2][0] = true;
	assert_int_not_equal(put_to(0, "q"), RP_Q_OK);

	memset(harness.cut, false, sizeof(harness.cut));
	cluster_run(c, 15 * SEC);
	put_many(0, 1);
}

static void a_queue_is_recreated_while_a_copy_is_offline(void **state)
{
	prepare(3, RP_QUEUE_DISK);
	start_all();
	put_many(0, 5);
	cluster_crash(c, 2);
	cluster_run(c, 5 * SEC);
	assert_int_equal(consume(0), 5);
	cluster_run(c, 110 * SEC);
	assert_int_equal(persist_record("q")->version, 0);
	put_many(1, 2);
	start_all();
	assert_true(persist_is_healthy("q"));
	assert_int_equal(persist_info(2, "q").messages, 2);
	cluster_crash(c, 1);
	cluster_run(c, 5 * SEC);
	assert_int_equal(consume(2), 2);
}

static void nodes_with_different_policies_use_one_queue(void **state)
{
	static const struct rp_queue_policy disk = {.match = "q", .durability = RP_QUEUE_DISK};

	prepare(3, RP_QUEUE_MEMORY);
	start_all();
	put_many(0, 3);
	reload(1, &disk);
	put_many(1, 1);
	cluster_run(c, 3 * SEC);
	put_many(2, 1);
	crash_all();
	start_all();
	assert_int_equal(persist_info(0, "q").messages, 5);
	/* After the restart no node asks for a durable queue, so the empty queue ends. */
	cluster_clear(c, persist_dispatcher("q"), "q", RP_QUEUE_PURGED, on_done, NULL);
	assert_int_equal(await(), RP_Q_OK);
	cluster_run(c, 5 * SEC);
	put_many(0, 1);
	assert_int_equal(persist_record("q")->version, 0);
}

static void change_policy(struct rp_queue_storage storage)
{
	policy.durability = storage.durability;
	policy.copies = storage.copies;
	for (unsigned i = 0; i < c->node_count; i++) {
		if (c->nodes[i].up)
			reload(i, &policy);
	}
}

/* Converts an idle backlog, which must then survive the crash of all nodes with its window. */
static void convert_to_disk(unsigned nodes, enum rp_queue_durability from)
{
	prepare(nodes, from);
	policy.dedup_ns = 1000 * SEC;
	start_all();
	put_many(0, 300);
	assert_int_equal(put_bytes(0, "q", 30 * VALUE_BYTES), RP_Q_OK);
	change_policy((struct rp_queue_storage){RP_QUEUE_DISK});
	cluster_run(c, 2 * SEC);
	assert_true(persist_is_healthy("q"));
	assert_int_equal(persist_record("q")->storage.durability, RP_QUEUE_DISK);
	crash_all();
	start_all();
	put_count = 0;
	put_many(0, 3);
	assert_int_equal(consume(0), 301);
}

static void a_memory_queue_moves_its_backlog_to_one_disk(void **state)
{
	convert_to_disk(1, RP_QUEUE_MEMORY);
}

static void a_memory_queue_moves_its_backlog_to_three_disks(void **state)
{
	convert_to_disk(3, RP_QUEUE_MEMORY);
}

static void a_replicated_queue_moves_its_backlog_to_disk(void **state)
{
	convert_to_disk(3, RP_QUEUE_REPLICATED);
}

/* The window needs several steps, and a put that waits for those steps comes last. */
static void a_conversion_stores_all_keys_of_a_large_window(void **state)
{
	const unsigned count = 2500;

	prepare(1, RP_QUEUE_MEMORY);
	policy.dedup_ns = 1000 * SEC;
	start_all();
	put_many(0, count);
	change_policy((struct rp_queue_storage){RP_QUEUE_DISK});
	put_many(0, 1);
	crash_all();
	start_all();
	put_count = count - 2;
	put_many(0, 3);
	assert_int_equal(consume(0), count + 1);
}

static void a_replicated_queue_keeps_two_copies_until_it_is_on_disk(void **state)
{
	prepare(3, RP_QUEUE_REPLICATED);
	start_all();
	put_many(0, 300);
	persist.nodes[0].disk_latency_ns = 10 * SEC;
	change_policy((struct rp_queue_storage){RP_QUEUE_DISK, 1});
	cluster_run(c, 2 * SEC);
	cluster_crash(c, 0);
	cluster_run(c, 20 * SEC);
	assert_int_equal(consume(1), 300);
}

/* Converts a memory queue to disk, and fails the dispatcher's first write after `delay_ns`. */
static void fail_write_in_conversion(unsigned nodes, uint64_t delay_ns)
{
	prepare(nodes, RP_QUEUE_MEMORY);
	start_all();
	put_many(0, 300);
	/* The conversion stays at its first step, because no other node gets a copy. */
	for (unsigned i = 1; i < nodes; i++) {
		c->cut[0][i] = true;
		c->cut[i][0] = true;
	}
	change_policy((struct rp_queue_storage){RP_QUEUE_DISK});
	cluster_run(c, delay_ns);
	for (unsigned shard = 0; shard < CLUSTER_SHARDS; shard++)
		persist.nodes[0].disks[shard].fail_next_write = true;
}

static void a_failed_write_in_a_conversion_keeps_the_memory_queue(void **state)
{
	fail_write_in_conversion(1, 0);
	cluster_run(c, 8 * SEC);
	assert_int_not_equal(put_to(0, "q"), RP_Q_OK);
	assert_int_equal(consume(0), 300);
	assert_int_equal(consume(0), 0);
}

static void a_conversion_continues_on_other_nodes_after_a_failed_write(void **state)
{
	fail_write_in_conversion(3, 0);
	cluster_run(c, SEC);
	memset(c->cut, 0, sizeof(c->cut));
	cluster_run(c, 20 * SEC);
	assert_int_equal(persist_record("q")->storage.durability, RP_QUEUE_DISK);
	assert_false(persist_is_member("q", 0));
	put_many(0, 1);
	assert_int_equal(consume(1), 301);
}

static void a_failed_write_after_the_move_keeps_the_only_copy(void **state)
{
	uint64_t failed_writes = persist_totals.failed_writes;

	fail_write_in_conversion(3, SEC);
	assert_int_equal(persist_info(0, "q").copies[0].lag_bytes, 0);
	/* The first ack causes the write that fails. */
	received = 0;
	consumer_node = 0;
	cluster_subscribe(c, 0, "q", 1, ++last_handle, 0, ";prefetch=1");
	cluster_run(c, 10 * SEC);
	assert_int_equal(persist_totals.failed_writes, failed_writes + 1);
	assert_int_equal(received, 300);
}

static void a_put_after_a_change_waits_for_the_new_copies(void **state)
{
	prepare(3, RP_QUEUE_MEMORY);
	start_all();
	put_many(0, 100);
	change_policy((struct rp_queue_storage){RP_QUEUE_DISK, 1});
	put_many(1, 1);
	assert_int_equal(persist_record("q")->storage.durability, RP_QUEUE_DISK);
	change_policy((struct rp_queue_storage){RP_QUEUE_DISK, 3});
	put_many(2, 1);
	assert_true(persist_record("q")->count >= 2);
	cluster_run(c, SEC);
	cluster_crash(c, 0);
	cluster_run(c, 8 * SEC);
	assert_int_equal(consume(1), 102);
}

static void a_long_conversion_shows_its_progress_and_refuses_puts(void **state)
{
	struct rp_durable_info info;

	prepare(3, RP_QUEUE_REPLICATED);
	start_all();
	put_many(0, 3000);
	persist.nodes[1].disk_latency_ns = 10 * SEC;
	change_policy((struct rp_queue_storage){RP_QUEUE_DISK});
	assert_int_equal(put_to(2, "q"), RP_Q_CONVERTING);
	info = persist_info(0, "q");
	assert_int_equal(info.state, RP_DURABLE_CONVERTING);
	assert_int_equal(info.storage.durability, RP_QUEUE_REPLICATED);
	for (unsigned i = 0; i < info.copy_count; i++)
		assert_int_equal(info.copies[i].lag_bytes > 0, info.copies[i].node == node_id(1));
	persist.nodes[1].disk_latency_ns = PERSIST_DISK_LATENCY_NS;
	cluster_run(c, 20 * SEC);
	put_many(2, 1);
	assert_int_equal(consume(0), 3001);
}

static void a_backlog_that_the_disk_cannot_take_stays_available(void **state)
{
	prepare(1, RP_QUEUE_MEMORY);
	persist.capacity_bytes = 1u << 20;
	start_all();
	put_many(0, 2000);
	change_policy((struct rp_queue_storage){RP_QUEUE_DISK});
	assert_int_equal(put_to(0, "q"), RP_Q_DISK_FULL);
	assert_int_equal(consume(0), 2000);
	put_many(0, 1);
	assert_int_equal(persist_record("q")->storage.durability, RP_QUEUE_DISK);
}

static void less_durability_waits_for_an_empty_queue(void **state)
{
	prepare(3, RP_QUEUE_DISK);
	start_all();
	put_many(0, 5);
	change_policy((struct rp_queue_storage){RP_QUEUE_REPLICATED});
	put_many(1, 1);
	crash_all();
	start_all();
	assert_int_equal(consume(0), 6);
	put_many(1, 1);
	assert_int_equal(persist_record("q")->storage.durability, RP_QUEUE_REPLICATED);
}

/* Repeats the puts 1 to `count` at all nodes in turn, all of which must be duplicates. */
static void repeat_puts(unsigned count)
{
	unsigned next = put_count;

	put_count = 0;
	for (unsigned i = 0; i < count; i++) {
		put_many(i % c->node_count, 1);
		assert_int_equal(last.count, 1);
	}
	put_count = next;
}

static void less_durability_keeps_the_window(void **state)
{
	static const enum rp_queue_durability changes[][2] = {{RP_QUEUE_DISK, RP_QUEUE_REPLICATED},
		{RP_QUEUE_DISK, RP_QUEUE_MEMORY}, {RP_QUEUE_REPLICATED, RP_QUEUE_MEMORY}};

	for (unsigned i = 0; i < RP_ARRAY_SIZE(changes); i++) {
		if (i > 0)
			finish(state);
		prepare(3, changes[i][0]);
		policy.dedup_ns = 1000 * SEC;
		start_all();
		put_many(0, 30);
		assert_int_equal(consume(1), 30);
		change_policy((struct rp_queue_storage){changes[i][1]});
		repeat_puts(30);
		cluster_run(c, 3 * SEC);
		assert_int_equal(persist_record("q")->storage.durability, changes[i][1]);
		repeat_puts(30);
		if (changes[i][1] == RP_QUEUE_REPLICATED) {
			cluster_crash(c, persist_dispatcher("q"));
			start_all();
			repeat_puts(30);
		}
		put_many(2, 1);
		assert_int_equal(consume(1), 1);
	}
}

/* Holds back or releases the frames and the ownership records that a node sends. Raft goes on. */
static void delay_frames_of(unsigned node, bool is_delayed)
{
	for (unsigned i = 0; i < c->node_count; i++)
		c->cut[node][i] = is_delayed && i != node;
}

static void a_downgrade_keeps_its_dispatcher_if_raft_outruns_the_links(void **state)
{
	/* The arbiter of the election is another node for two of the dispatchers. */
	for (unsigned dispatcher = 0; dispatcher < 3; dispatcher++) {
		const struct rp_message repeated = {.key = text("1")};

		if (dispatcher > 0)
			finish(state);
		prepare(3, RP_QUEUE_REPLICATED);
		policy.dedup_ns = 1000 * SEC;
		start_all();
		put_many(dispatcher, 1);
		assert_int_equal(consume(dispatcher), 1);
		assert_int_equal(persist_dispatcher("q"), dispatcher);

		delay_frames_of(dispatcher, true);
		change_policy((struct rp_queue_storage){RP_QUEUE_MEMORY});
		cluster_run(c, 200 * MS);
		assert_int_equal(persist_record("q")->version, 0);
		cluster_publish(c, (dispatcher + 1) % 3, "q", &repeated, on_done, NULL);
		cluster_run(c, 200 * MS);
		delay_frames_of(dispatcher, false);

		assert_int_equal(await(), RP_Q_OK);
		assert_int_equal(consume(dispatcher), 0);
		for (unsigned node = 0; node < 3; node++)
			assert_int_equal(cluster_totals(c, node).counters.ownership_lost, 0);
	}
}

static void count_delivery(uint64_t handle, uint64_t event, uint64_t id, uint32_t deliveries,
	const struct rp_message *m)
{
	received += deliveries > 0;
}

/* Attaches a consumer that counts its deliveries in `received`, and never acks. */
static void subscribe_without_acks(unsigned node)
{
	received = 0;
	c->hooks.event = count_delivery;
	cluster_subscribe(c, node, "q", 1, ++last_handle, 0, "");
}

static void an_automatic_queue_refuses_what_a_full_disk_cannot_store(void **state)
{
	prepare(1, RP_QUEUE_MEMORY);
	persist.capacity_bytes = 2u << 20;
	start_all();
	rp_catalog_set_cluster_version(
		c->nodes[0].catalog, RP_CLUSTER_VERSION_MAX, /* has_raft= */ true);
	while (put_to(0, "q") == RP_Q_OK)
		assert_true(put_count < 3000);
	assert_int_equal(put_to(0, "q-new"), RP_Q_DISK_FULL);
}

static void a_first_put_shares_the_sync_that_creates_its_only_copy(void **state)
{
	prepare(1, RP_QUEUE_MEMORY);
	start_all();
	rp_catalog_set_cluster_version(
		c->nodes[0].catalog, RP_CLUSTER_VERSION_MAX, /* has_raft= */ true);
	persist.nodes[0].disk_latency_ns = 1000000 * SEC;
	cluster_publish(c, 0, "q", &(struct rp_message){.key = text("1")}, on_done, NULL);
	cluster_run(c, SEC);
	/* The copy has the message before the record names the copy, but nothing is confirmed. */
	assert_int_equal(persist_record("q")->count, 0);
	assert_int_equal(persist_info(0, "q").messages, 1);
	assert_false(done);
	crash_all();
	persist.nodes[0].disk_latency_ns = PERSIST_DISK_LATENCY_NS;
	start_all();
	done = false;
	assert_int_equal(put_to(0, "q"), RP_Q_OK);
}

static void an_idempotent_job_does_not_overlap_with_a_worker_that_is_cut_off(void **state)
{
	const struct rp_fields fields = {
		.job_id = 1, .ttl_us = 3600 * SEC / RP_NS_PER_US, .is_idempotent = true};
	uint8_t encoded[RP_FIELDS_BYTES_MAX];
	struct rp_message job = {.key = text("job"), .fields = {encoded, rp_fields_size(&fields)}};

	job.flags = rp_fields_write(encoded, &fields);
	prepare(3, RP_QUEUE_DISK);
	start_all();
	cluster_publish(c, 0, "q", &job, on_done, NULL);
	assert_int_equal(await(), RP_Q_OK);
	subscribe_without_acks(1);
	cluster_run(c, SEC);
	assert_int_equal(received, 1);
	cluster_subscribe(c, 0, "q", 2, ++last_handle, 0, "");
	c->cut[0][1] = c->cut[1][0] = true;
	cluster_run(c, 30 * SEC);
	assert_int_equal(received, 1);
	assert_int_equal(cluster_totals(c, 0).counters.outcomes[RP_QUEUE_WORKER_LOST], 1);
}

static void an_open_proposal_keeps_its_node_from_starting_a_memory_queue(void **state)
{
	prepare(3, RP_QUEUE_REPLICATED);
	start_all();
	harness.delay_ms = 50;
	subscribe_without_acks(0);
	cluster_run(c, MS);
	assert_int_equal(persist_record("q")->version, 0);

	change_policy((struct rp_queue_storage){RP_QUEUE_MEMORY});
	put_many(0, 1);
	cluster_run(c, 5 * SEC);
	assert_int_equal(received, 1);
}

static void cut_raft(unsigned node, bool is_cut)
{
	for (unsigned i = 0; i < c->node_count; i++)
		harness.cut[node][i] = harness.cut[i][node] = is_cut && i != node;
}

static void a_node_that_sees_a_downgrade_late_leaves_the_memory_queue_alone(void **state)
{
	static const struct rp_queue_policy memory = {.match = "q", .dedup_ns = 1000 * SEC};
	const struct rp_message second = {.key = text("second")};
	unsigned late, other;

	prepare(3, RP_QUEUE_REPLICATED);
	policy.dedup_ns = memory.dedup_ns;
	start_all();
	put_many(0, 1);
	assert_int_equal(consume(0), 1);
	late = harness.last_leader == node_id(1) ? 2 : 1;
	other = 3 - late;

	cut_raft(late, true);
	reload(0, &memory);
	reload(other, &memory);
	cluster_run(c, 100 * MS);
	assert_int_equal(persist_record("q")->version, 0);
	subscribe_without_acks(0);
	put_many(0, 1);

	/* The node sees the deletion while it has a waiting command and the old policy. */
	cluster_publish(c, late, "q", &second, on_done, NULL);
	cut_raft(late, false);
	cluster_run(c, SEC);
	reload(late, &memory);
	assert_int_equal(await(), RP_Q_OK);
	cluster_run(c, 5 * SEC);
	assert_int_equal(received, 2);
}

static void a_merged_memory_queue_brings_its_window(void **state)
{
	static const struct rp_queue_policy disk = {
		.match = "q", .durability = RP_QUEUE_DISK, .dedup_ns = 1000 * SEC};

	prepare(3, RP_QUEUE_MEMORY);
	policy.dedup_ns = disk.dedup_ns;
	start_all();
	put_many(0, 600);
	reload(1, &disk);
	put_many(1, 1);
	cluster_run(c, 3 * SEC);
	assert_int_equal(persist_dispatcher("q"), 1);
	repeat_puts(601);
}

static enum rp_qstatus remove_queue(unsigned node)
{
	cluster_submit(c, node, "q", RP_QUEUE_REMOVE, (struct rp_span){0}, (struct rp_span){0},
		on_done, NULL);
	return await() == RP_Q_NOT_FOUND ? RP_Q_OK : last.status;
}

static void a_removal_during_a_downgrade_ends_the_window(void **state)
{
	for (unsigned i = 0; i < 24; i++) {
		const enum rp_queue_durability lower =
			i % 2 ? RP_QUEUE_MEMORY : RP_QUEUE_REPLICATED;
		const unsigned remover = i / 2 % 2;
		const uint64_t lead_ns = i / 4 * (i / 4) * 100 * RP_NS_PER_US;

		if (i > 0)
			finish(state);
		prepare(3, RP_QUEUE_DISK);
		policy.dedup_ns = 1000 * SEC;
		start_all();
		put_many(0, 3);
		assert_int_equal(consume(1), 3);
		cluster_submit(c, remover, "q", RP_QUEUE_REMOVE, (struct rp_span){0},
			(struct rp_span){0}, on_done, NULL);
		cluster_run(c, lead_ns);
		change_policy((struct rp_queue_storage){lower});
		await();
		cluster_run(c, 3 * SEC);
		put_count = 0;
		put_many(2, 3);
		assert_int_equal(consume(1), 3);
	}
}

static void cut_off(unsigned node, bool is_cut)
{
	for (unsigned i = 0; i < c->node_count; i++) {
		if (i != node)
			c->cut[node][i] = c->cut[i][node] = harness.cut[node][i] =
				harness.cut[i][node] = is_cut;
	}
}

static void cut_off_from_raft(unsigned node)
{
	for (unsigned i = 0; i < c->node_count; i++)
		harness.cut[node][i] = harness.cut[i][node] = i != node;
	cluster_run(c, 10 * SEC);
}

/* Returns a node other than `node` that has a copy. */
static unsigned other_copy(unsigned node)
{
	for (unsigned i = 0; i < c->node_count; i++) {
		if (i != node && c->nodes[i].up && persist_is_member("q", i))
			return i;
	}
	fail_msg("the queue has no other copy");
	return 0;
}

static void a_dispatcher_without_raft_gives_up_a_stopped_queue(void **state)
{
	prepare(5, RP_QUEUE_DISK);
	start_all();
	put_many(0, 5);
	cut_off_from_raft(0);
	put_many(0, 1);
	assert_int_equal(persist_dispatcher("q"), 0);
	cluster_crash(c, other_copy(0));
	cluster_run(c, 20 * SEC);
	assert_int_equal(persist_dispatcher("q"), other_copy(0));
	put_many(other_copy(0), 1);
	assert_int_equal(consume(other_copy(0)), 7);
}

static void a_dispatcher_without_raft_gives_up_a_conversion(void **state)
{
	prepare(3, RP_QUEUE_REPLICATED);
	start_all();
	put_many(0, 5);
	cut_off_from_raft(0);
	change_policy((struct rp_queue_storage){RP_QUEUE_DISK});
	cluster_run(c, 20 * SEC);
	put_many(1, 1);
	assert_int_equal(persist_record("q")->storage.durability, RP_QUEUE_DISK);
	assert_int_equal(consume(1), 6);
}

static void a_removed_queue_starts_empty_without_its_window(void **state)
{
	for (unsigned i = 0; i < 6; i++) {
		if (i > 0)
			finish(state);
		prepare(3, i / 2);
		policy.dedup_ns = 1000 * SEC;
		start_all();
		put_many(0, 50);
		assert_int_equal(remove_queue(i % 2), RP_Q_OK);
		put_count = 0;
		put_many(2, 3);
		assert_int_equal(consume(1), 3);
	}
}

/*
 * Node 0 proposes a record for an empty queue. Node 1 learns that the queue is a memory queue
 * before or after the question of node 0, and delivers a message that nobody acks.
 */
static void race_record_with_memory_queue(enum rp_queue_durability before, bool learns_first)
{
	static const struct rp_queue_policy memory = {.match = "q"};

	prepare(3, before);
	start_all();
	put_many(1, 1);
	assert_int_equal(remove_queue(1), RP_Q_OK);
	cluster_run(c, 5 * SEC);
	change_policy((struct rp_queue_storage){RP_QUEUE_REPLICATED});
	if (learns_first)
		reload(1, &memory);

	harness.delay_ms = 100;
	cluster_subscribe(c, 0, "q", 2, ++last_handle, 0, ";match=none");
	cluster_run(c, 10 * MS);
	assert_int_equal(persist_record("q")->version, 0);
	reload(1, &memory);
	subscribe_without_acks(1);
	put_many(1, 1);
	cluster_run(c, 10 * SEC);
	assert_int_equal(received, 1);
}

static void no_node_starts_a_memory_queue_while_another_creates_the_record(void **state)
{
	/* After the removal of a memory queue, node 1 is still the dispatcher. */
	for (unsigned i = 0; i < 4; i++) {
		if (i > 0)
			finish(state);
		race_record_with_memory_queue(i < 2 ? RP_QUEUE_REPLICATED : RP_QUEUE_MEMORY, i % 2);
	}
}

static void a_record_that_never_arrives_delays_the_memory_queue_only_briefly(void **state)
{
	uint64_t since_ns;

	prepare(3, RP_QUEUE_REPLICATED);
	start_all();
	put_many(1, 1);
	assert_int_equal(remove_queue(1), RP_Q_OK);
	cluster_run(c, 5 * SEC);
	/* Node 0 asks the others for a memory queue, and gives up before their answers arrive. */
	cluster_subscribe(c, 0, "q", 2, ++last_handle, 0, ";match=none");
	cluster_run(c, RP_NS_PER_US);
	cluster_unsubscribe(c, 0, "q", last_handle, RP_QUEUE_CLOSE_LEFT);
	cluster_set_mode(c, 0, RP_QUEUES_DRAINING);
	change_policy((struct rp_queue_storage){RP_QUEUE_MEMORY});
	cluster_run(c, 10 * MS);

	since_ns = c->now_ns;
	put_many(1, 1);
	/* A subscription waits 3 s for a dispatcher. */
	assert_in_range(c->now_ns - since_ns, SEC, 2 * SEC);
}

static void a_removal_reaches_the_only_copy_on_a_node_that_is_down(void **state)
{
	prepare(3, RP_QUEUE_DISK);
	change_policy((struct rp_queue_storage){RP_QUEUE_DISK, 1});
	start_all();
	put_many(0, 500);
	cluster_run(c, CHECKPOINT_NS);
	cluster_crash(c, 0);
	cluster_run(c, 10 * SEC);
	assert_int_equal(remove_queue(1), RP_Q_OK);
	/* Until Raft has told node 2, that node reports the old queue as offline. */
	cluster_run(c, SEC);
	put_many(2, 2);
	start_all();
	assert_int_equal(consume(0), 2);
	assert_true(persist_disk_bytes(0) < persist.file_bytes);
}

static void a_removal_after_a_handover_waits_for_the_new_dispatcher(void **state)
{
	unsigned dispatcher;

	prepare(3, RP_QUEUE_DISK);
	start_all();
	put_many(0, 5);
	/* The removal of an empty queue needs no commit, which would delay the result too. */
	assert_int_equal(consume(0), 5);
	cluster_set_mode(c, 0, RP_QUEUES_DRAINING);
	cluster_run(c, SEC);
	dispatcher = persist_dispatcher("q");
	assert_int_not_equal(dispatcher, 0);

	cut_raft(dispatcher, true);
	cluster_run(c, 5 * SEC);
	done = false;
	cluster_submit(c, 3 - dispatcher, "q", RP_QUEUE_REMOVE, (struct rp_span){0},
		(struct rp_span){0}, on_done, NULL);
	cluster_run(c, 200 * MS);
	assert_int_equal(persist_record("q")->version, 0);
	assert_false(done);

	/* The removal ends as soon as the dispatcher has stopped, and not by its timeout. */
	cut_raft(dispatcher, false);
	cluster_run(c, 2 * SEC);
	assert_true(done);
}

static void a_record_that_ended_during_an_outage_leaves_no_epoch(void **state)
{
	prepare(3, RP_QUEUE_DISK);
	start_all();
	put_many(2, 1);
	/* Each restart raises the epoch of the record. */
	for (unsigned i = 0; i < 2; i++) {
		crash_all();
		start_all();
	}
	assert_int_equal(consume(0), 1);
	assert_int_equal(persist_dispatcher("q"), 2);
	cluster_crash(c, 2);
	/* The record ends before a failover, although the command's outcome is unknown. */
	remove_queue(0);
	change_policy((struct rp_queue_storage){RP_QUEUE_MEMORY});
	cluster_run(c, 10 * SEC);
	assert_int_equal(persist_record("q")->version, 0);

	/* The memory queue starts with a low epoch, before node 2 returns with the old record. */
	for (unsigned i = 0; i < 2; i++)
		cluster_crash(c, i);
	for (unsigned i = 0; i < 2; i++)
		cluster_start(c, i);
	cluster_run(c, 8 * SEC);
	subscribe_without_acks(0);
	put_many(0, 1);
	start_all();
	put_many(2, 1);
	assert_int_equal(rp_route_idx_epoch(last.first_id), 1);
	cluster_run(c, 5 * SEC);
	assert_int_equal(received, 2);
}

static void a_removal_without_a_quorum_fails(void **state)
{
	prepare(3, RP_QUEUE_DISK);
	start_all();
	put_many(0, 5);
	cut_off(1, true);
	cluster_run(c, 10 * SEC);
	assert_int_not_equal(remove_queue(1), RP_Q_OK);
	cut_off(1, false);
	cluster_run(c, 10 * SEC);
	assert_int_equal(consume(0), 5);
}

/* A new queue exists in every second round. */
static void a_removal_reaches_a_queue_on_a_node_that_is_cut_off(void **state)
{
	for (unsigned i = 0; i < 6; i++) {
		if (i > 0)
			finish(state);
		prepare(5, i / 2);
		start_all();
		put_many(0, 50);
		cut_off(0, true);
		cluster_run(c, 10 * SEC);
		assert_int_equal(remove_queue(1), RP_Q_OK);
		put_many(2, i % 2 * 3);
		cluster_run(c, 60 * SEC);
		if (i == 0)
			cluster_crash(c, 1);
		cut_off(0, false);
		cluster_run(c, 10 * SEC);
		assert_int_equal(consume(0), i % 2 * 3);
	}
}

static void the_number_of_durable_queues_is_limited(void **state)
{
	unsigned accepted = 0;

	prepare(1, RP_QUEUE_DISK);
	persist.queues_max = 1;
	start_all();
	for (char name[] = "qa"; name[1] <= 'z'; name[1]++) {
		accepted += put_to(0, name) == RP_Q_OK;
		assert_true(last.status == RP_Q_OK || last.status == RP_Q_DURABLE_LIMIT);
	}
	assert_in_range(accepted, 1, CLUSTER_SHARDS);
}

static void a_log_from_another_cluster_is_kept_for_the_operator(void **state)
{
	prepare(1, RP_QUEUE_DISK);
	start_all();
	put_many(0, 7);
	crash_all();
	persist_refound();
	start_all();
	accept_loss(0);
	assert_int_equal(consume(0), 7);
	assert_true(persist_files(0, "q")->files_set_aside > 0);
}

static void damage_to_the_name_of_a_copy_keeps_the_other_messages(void **state)
{
	prepare(1, RP_QUEUE_DISK);
	start_all();
	put_many(0, 20);
	cluster_run(c, SEC);
	crash_all();
	zero_log(0, 0, 300);
	start_all();
	accept_loss(0);
	assert_int_equal(consume(0), 20);
}

static void a_malformed_record_does_not_delete_the_copy(void **state)
{
	prepare(1, RP_QUEUE_DISK);
	start_all();
	put_many(0, 5);
	crash_all();
	cluster_start(c, 0);
	rp_durable_set_record(
		persist_durable(0, "q"), text("q"), text("a later format"), c->now_ns);
	rp_durable_set_ready(persist_durable(0, "q"), c->now_ns);
	rp_queues_poll(cluster_engine(c, 0, "q"), c->now_ns);
	assert_int_equal(persist_info(0, "q").state, RP_DURABLE_OFFLINE);
	assert_int_equal(persist_info(0, "q").messages, 5);
	cluster_run(c, 8 * SEC);
	assert_int_equal(consume(0), 5);
}

static void a_replaced_dispatcher_confirms_no_ack(void **state)
{
	uint64_t id;

	prepare(3, RP_QUEUE_REPLICATED);
	start_all();
	put_many(0, 1);
	cluster_run(c, SEC);
	assert_int_equal(persist_record("q")->dispatcher, node_id(0));
	for (unsigned i = 1; i < c->node_count; i++)
		harness.cut[0][i] = harness.cut[i][0] = true;
	c->nodes[0].frozen = true;
	cluster_run(c, 8 * SEC);
	put_many(1, 1);
	id = last.first_id;
	for (unsigned i = 1; i < c->node_count; i++)
		c->cut[0][i] = c->cut[i][0] = true;
	c->nodes[0].frozen = false;
	cluster_ack(c, 0, "q", 1, id, 1, on_done, NULL);
	assert_int_not_equal(await(), RP_Q_OK);
}

static void the_sequence_continues_after_takeovers(void **state)
{
	uint64_t sequence;

	prepare(3, RP_QUEUE_DISK);
	start_all();
	put_many(0, 1);
	sequence = rp_route_idx_sequence(last.first_id);
	for (unsigned i = 0; i < 3; i++) {
		assert_int_equal(consume(0), 1);
		crash_all();
		start_all();
		put_many(i, 1);
		assert_int_equal(rp_route_idx_sequence(last.first_id), ++sequence);
	}
}

static void a_refill_waits_for_a_congested_stream(void **state)
{
	char name[] = "qa";
	size_t most_bytes = 0;

	prepare(3, RP_QUEUE_REPLICATED);
	start_all();
	cluster_crash(c, 2);
	cluster_run(c, 5 * SEC);
	for (unsigned queues = 0; queues < 4; name[1]++) {
		if (persist_durable(0, name) != persist_durable(0, "q"))
			continue;
		for (unsigned i = 0; i < 2100; i++)
			assert_int_equal(put_to(0, name), RP_Q_OK);
		queues++;
	}
	c->latency_ns = 20 * MS;
	cluster_start(c, 2);
	for (unsigned i = 0; i < 8000; i++) {
		cluster_run(c, MS);
		for (unsigned k = 0; k < CLUSTER_SHARDS; k++)
			most_bytes =
				RP_MAX(most_bytes, c->nodes[0].shards[k].ends[2].in_flight_bytes);
	}
	name[1]--;
	assert_true(persist_is_healthy(name));
	/* One queue's window has 2 MiB. */
	assert_in_range(most_bytes, 1, 3u << 20);
}

/* Puts a message on "q" while another queue of the tenant fills the window on a slow disk. */
static enum rp_qstatus put_behind(const char *other, uint64_t disk_latency_ns)
{
	static const uint8_t value[600u << 10];

	persist.nodes[0].disk_latency_ns = disk_latency_ns;
	cluster_publish(c, 0, other,
		&(struct rp_message){.key = text("k"), .value = {value, sizeof(value)}}, NULL,
		NULL);
	cluster_run(c, MS);
	return put_to(0, "q");
}

static void an_old_timeout_does_not_keep_a_put_from_waiting(void **state)
{
	char other[] = "qa";

	prepare(1, RP_QUEUE_DISK);
	c->quota_prefix = "q";
	c->quota_bytes = 4u << 20;
	start_all();
	while (cluster_engine(c, 0, other) != cluster_engine(c, 0, "q"))
		other[1]++;
	put_many(0, 1);
	assert_int_equal(put_to(0, other), RP_Q_OK);
	assert_int_equal(put_behind(other, 30 * SEC), RP_Q_QUEUE_BUFFERS);
	persist.nodes[0].disk_latency_ns = PERSIST_DISK_LATENCY_NS;
	cluster_run(c, 60 * SEC);
	assert_int_equal(put_behind(other, 100 * MS), RP_Q_OK);
}

static void a_refusal_names_what_a_follower_lacks(void **state)
{
	prepare(3, RP_QUEUE_DISK);
	policy.min_copies = 3;
	start_all();
	put_many(0, 1);
	cluster_run(c, SEC);
	c->nodes[2].budget.limit_bytes = 1;
	put_many(0, 1);
	cluster_run(c, SEC);
	assert_int_equal(put_to(0, "q"), RP_Q_QUEUE_BUFFERS);
	c->nodes[2].budget.limit_bytes = c->memory_bytes;
	harness.nodes[2].disk_full = true;
	cluster_run(c, 2 * SEC);
	assert_int_equal(put_to(0, "q"), RP_Q_DISK_FULL);
}

/* ---- The files of the queues ---- */

/* Starts a cluster whose files have `count` messages. Returns the id of the first message. */
static uint64_t prepare_files(unsigned nodes, unsigned count)
{
	prepare(nodes, RP_QUEUE_DISK);
	start_all();
	put_many(0, count);
	cluster_run(c, CHECKPOINT_NS);
	return last.first_id + 1 - count;
}

static void damage_message(unsigned node, uint64_t id)
{
	assert_true(persist_damage_message(node, "q", id));
}

static struct sim_file *last_file(unsigned node, enum rp_durable_file_kind kind)
{
	struct sim_file *f = sim_disk_last(persist_files(node, "q"), kind);

	assert_non_null(f);
	return f;
}

static void expect_intact(void)
{
	for (unsigned i = 0; i < c->node_count; i++)
		assert_true(persist_is_intact(i));
	assert_true(persist_is_healthy("q"));
}

static void a_start_reads_no_message(void **state)
{
	uint64_t before;

	prepare_files(1, 1000);
	/* The image keeps the crash from bringing deleted log files back. */
	persist_save_image(0);
	crash_all();
	persist_restore_image(0);
	before = persist_files(0, "q")->read_bytes;
	cluster_start(c, 0);
	assert_in_range(persist_files(0, "q")->read_bytes - before, 1, 1000 * VALUE_BYTES / 20);
}

static void a_consumer_gets_a_damaged_message_from_another_copy(void **state)
{
	uint64_t first_id = prepare_files(3, 100);

	for (unsigned i = 0; i < 3; i++)
		damage_message(i, first_id + 10 + i);
	crash_all();
	start_all();
	assert_int_equal(consume(0), 100);
	for (unsigned i = 0; i < 3; i++)
		assert_int_equal(stats_of(i).copies_damaged, 0);
}

static void damage_during_a_conversion_keeps_the_other_messages(void **state)
{
	prepare(3, RP_QUEUE_MEMORY);
	start_all();
	put_many(0, 100);

	/* No other node gets a copy, so the conversion stays at its first step. */
	for (unsigned i = 1; i < 3; i++)
		c->cut[0][i] = c->cut[i][0] = true;
	change_policy((struct rp_queue_storage){RP_QUEUE_DISK});
	cluster_run(c, CHECKPOINT_NS);
	assert_true(rp_durable_record_is_memory(persist_record("q")));

	damage_message(0, last.first_id);
	cluster_crash(c, 0);
	start_all();
	assert_int_equal(consume(0), 99);
}

static void the_scrub_repairs_every_copy(void **state)
{
	uint64_t first_id = prepare_files(3, 100);

	for (unsigned i = 0; i < 3; i++)
		damage_message(i, first_id + 10 + i);
	cluster_run(c, 30 * SEC);
	expect_intact();
	for (unsigned i = 0; i < 3; i++) {
		assert_int_equal(stats_of(i).messages_repaired, 1);
		assert_int_equal(persist_files(i, "q")->files_set_aside, 1);
	}
	assert_int_equal(consume(0), 100);
}

static void the_scrub_rewrites_a_damaged_index(void **state)
{
	prepare_files(1, 100);
	last_file(0, RP_DURABLE_INDEX)->data[100] ^= 1;
	cluster_run(c, 30 * SEC);
	assert_int_equal(persist_files(0, "q")->files_set_aside, 1);
	crash_all();
	start_all();
	assert_int_equal(consume(0), 100);
}

static void a_damaged_index_affects_only_its_queue(void **state)
{
	struct sim_disk *disk;
	char other[] = "qa";

	prepare_files(1, 100);
	while (persist_durable(0, other) != persist_durable(0, "q"))
		other[1]++;
	assert_int_equal(put_to(0, other), RP_Q_OK);
	cluster_run(c, CHECKPOINT_NS);
	crash_all();
	disk = persist_files(0, "q");
	for (struct sim_file *f = disk->files; f < disk->files + disk->count; f++) {
		if (f->id.kind == RP_DURABLE_INDEX && f->id.uid == persist_record("q")->uid)
			f->data[f->length - 1] ^= 1;
	}
	start_all();
	assert_true(persist_is_healthy(other));
	assert_int_equal(persist_info(0, other).messages, 1);
	accept_loss(0);
	assert_true(disk->files_set_aside > 0);
}

static void other_copies_replace_a_damaged_index(void **state)
{
	prepare_files(3, 100);
	crash_all();
	last_file(0, RP_DURABLE_INDEX)->data[100] ^= 1;
	start_all();
	cluster_run(c, 10 * SEC);
	expect_intact();
	assert_int_equal(persist_info(0, "q").messages, 100);
	assert_int_equal(consume(0), 100);
}

static void other_copies_replace_a_missing_data_file(void **state)
{
	prepare_files(3, 100);
	crash_all();
	sim_disk_remove(persist_files(0, "q"), last_file(0, RP_DURABLE_DATA)->id);
	start_all();
	cluster_run(c, 30 * SEC);
	expect_intact();
	assert_int_equal(consume(0), 100);
}

static void a_foreign_file_is_set_aside(void **state)
{
	const struct file_header header = file_header_make(12345, 678);
	const struct rp_durable_file id = {RP_DURABLE_DATA, rp_queue_hash("q", 1), 678, 1};

	prepare_files(1, 10);
	crash_all();
	sim_disk_write(persist_files(0, "q"), id, 0,
		(struct rp_span){(const uint8_t *)&header, sizeof(header)});
	start_all();
	assert_int_equal(consume(0), 10);
	cluster_run(c, CHECKPOINT_NS);
	assert_null(sim_disk_find(persist_files(0, "q"), id));
	assert_int_equal(persist_files(0, "q")->files_set_aside, 1);
}

/*
 * A power failure has undone the deletion of a file whose first write an earlier failure had torn.
 */
static void an_obsolete_log_file_with_a_torn_write_is_not_damage(void **state)
{
	const struct rp_durable_file id = {RP_DURABLE_LOG, .number = 1};

	prepare_files(1, 10);
	crash_all();
	if (sim_disk_find(persist_files(0, "q"), id))
		sim_disk_remove(persist_files(0, "q"), id);
	sim_disk_write(persist_files(0, "q"), id, 0, rp_span_of("the start of a group"));
	start_all();
	assert_int_equal(consume(0), 10);
	cluster_run(c, CHECKPOINT_NS);
	assert_null(sim_disk_find(persist_files(0, "q"), id));
	assert_int_equal(persist_files(0, "q")->files_set_aside, 0);
}

static void a_recovery_takes_the_union_of_damaged_copies(void **state)
{
	prepare(3, RP_QUEUE_DISK);
	start_all();
	put_many(0, 30);
	cluster_run(c, SEC);
	crash_all();
	for (unsigned i = 0; i < 3; i++)
		zero_log(i, (5 + 10 * i) * VALUE_BYTES, 2 * VALUE_BYTES);
	start_all();
	accept_loss(0);
	assert_int_equal(consume(0), 30);
}

static void an_operator_gives_up_a_message_that_no_copy_has(void **state)
{
	uint64_t first_id = prepare_files(3, 100);

	for (unsigned i = 0; i < 3; i++)
		damage_message(i, first_id);
	cluster_run(c, 30 * SEC);
	accept_loss(0);
	assert_int_equal(consume(0), 99);
}

static void a_log_may_exceed_the_memory_of_the_next_start(void **state)
{
	prepare(1, RP_QUEUE_DISK);
	c->memory_bytes = 256u << 20;
	persist.file_bytes = 16u << 20;
	start_all();
	put_many(0, 5000);
	crash_all();
	assert_null(sim_disk_last(persist_files(0, "q"), RP_DURABLE_DATA));

	c->memory_bytes = 2u << 20;
	persist.file_bytes = 64u << 10;
	/* An interrupted start leaves files behind, which must not pile up. */
	for (unsigned i = 0; i < 3; i++) {
		cluster_start(c, 0);
		assert_true(persist_disk_bytes(0) < 2 * 6000 * VALUE_BYTES);
		persist_save_image(0);
		crash_all();
		persist_restore_image(0);
	}
	start_all();
	assert_in_range(persist.recovery_bytes_max, 1, c->memory_bytes);
	assert_in_range(persist_disk_bytes(0), 5000 * VALUE_BYTES, 6000 * VALUE_BYTES);
	crash_all();
	start_all();
	assert_int_equal(consume(0), 5000);
}

static void small_queues_share_the_syncs_of_a_checkpoint(void **state)
{
	const unsigned queues = 1000;
	const struct sim_disk *disk = &persist.nodes[0].disks[0].files;
	uint64_t syncs;
	char name[16];

	prepare(1, RP_QUEUE_DISK);
	harness.snapshot_entries = 100000;
	persist.file_bytes = 16u << 20;
	start_all();
	for (unsigned i = 0; i < queues; i++) {
		snprintf(name, sizeof(name), "q%u", i);
		assert_int_equal(put_to(0, name), RP_Q_OK);
	}
	syncs = disk->syncs;
	assert_null(sim_disk_last(disk, RP_DURABLE_DATA));
	cluster_run(c, CHECKPOINT_NS);
	assert_true(disk->count > queues / CLUSTER_SHARDS);
	assert_in_range(disk->syncs - syncs, 1, 10);
	crash_all();
	start_all();
	assert_int_equal(persist_info(0, name).messages, 1);
}

/* Leaves every fiftieth message unacked. */
static void on_event_with_stragglers(uint64_t handle, uint64_t event, uint64_t id,
	uint32_t deliveries, const struct rp_message *m)
{
	if (deliveries > 0 && ++received % 50 != 0)
		cluster_ack(c, 0, "q", 1, id, 1, NULL, NULL);
}

static void stragglers_free_their_files(void **state)
{
	prepare_files(1, 1000);
	c->hooks.event = on_event_with_stragglers;
	assert_int_equal(consume(0), 1000);
	cluster_run(c, 4 * CHECKPOINT_NS);
	assert_in_range(persist_disk_bytes(0), 20 * VALUE_BYTES, 2 * persist.file_bytes);
	crash_all();
	start_all();
	assert_int_equal(persist_info(0, "q").messages, 20);
	expect_intact();
}

static void fragmented_copies_are_compared_in_parts(void **state)
{
	prepare(3, RP_QUEUE_DISK);
	c->work_max = 16;
	start_all();
	put_many(0, 1000);
	cluster_crash(c, 2);
	cluster_run(c, 5 * SEC);
	c->hooks.event = on_event_with_stragglers;
	assert_int_equal(consume(0), 1000);
	put_many(0, 100);
	start_all();
	expect_intact();
	assert_int_equal(items_removed(), 980);
	assert_int_equal(persist_info(2, "q").messages, 120);
	assert_in_range(stats_of(0).refilled_bytes, 100 * VALUE_BYTES, 120 * VALUE_BYTES);
}

static void a_growing_queue_does_not_keep_the_scrub_from_other_queues(void **state)
{
	char busy[] = "qa";

	prepare(1, RP_QUEUE_DISK);
	c->memory_bytes = 1u << 20;
	policy.drop_oldest = true;
	policy.depth_max = 100;
	start_all();
	while (persist_durable(0, busy) != persist_durable(0, "q"))
		busy[1]++;
	assert_int_equal(put_to(0, busy), RP_Q_OK);
	put_many(0, 100);
	cluster_run(c, CHECKPOINT_NS);
	damage_message(0, last.first_id);
	for (uint64_t end_ns = c->now_ns + 20 * SEC; stats_of(0).messages_damaged == 0;) {
		assert_true(c->now_ns < end_ns);
		assert_int_equal(put_bytes(0, busy, 32 * VALUE_BYTES), RP_Q_OK);
	}
}

static void a_repair_waits_for_a_slow_disk(void **state)
{
	uint64_t most_bytes = 0;
	struct sim_file *f;

	prepare_files(3, 3000);
	cluster_crash(c, 2);
	while ((f = sim_disk_last(persist_files(2, "q"), RP_DURABLE_DATA)))
		sim_disk_remove(persist_files(2, "q"), f->id);
	persist.nodes[2].disk_latency_ns = 200 * MS;
	cluster_start(c, 2);
	for (unsigned i = 0; stats_of(2).messages_missing > 0; i++) {
		assert_true(i < 60000);
		most_bytes = RP_MAX(most_bytes, c->nodes[2].budget.used_bytes);
		cluster_run(c, MS);
	}
	assert_int_equal(stats_of(2).messages_repaired, 3000);
	/* Without backpressure, all messages would be in memory at once, and take over 5 MiB. */
	assert_in_range(most_bytes, 1, 2u << 20);
}

static void an_unreadable_file_loses_nothing(void **state)
{
	prepare_files(1, 100);
	persist_files(0, "q")->is_unreadable = true;
	assert_int_equal(consume(0), 0);
	cluster_run(c, CHECKPOINT_NS);
	assert_int_equal(stats_of(0).copies_unreadable, 1);
	persist_files(0, "q")->is_unreadable = false;
	assert_int_equal(consume(0), 100);
	assert_int_equal(stats_of(0).copies_unreadable, 0);
	assert_int_equal(stats_of(0).messages_damaged + stats_of(0).files_set_aside, 0);
}

static void a_dispatcher_that_cannot_read_hands_the_queue_over(void **state)
{
	uint32_t epoch;

	prepare_files(3, 100);
	for (unsigned i = 0; i < 3; i++)
		persist_files(i, "q")->is_unreadable = true;
	for (unsigned i = 0; i < 2; i++)
		assert_int_equal(consume(0), 0);
	epoch = persist_record("q")->epoch;
	assert_int_equal(consume(0), 0);
	assert_int_equal(persist_record("q")->epoch, epoch);
	persist_files((persist_dispatcher("q") + 1) % 3, "q")->is_unreadable = false;
	assert_int_equal(consume(0), 100);
}

/* ---- Backlogs that must not harm other queues ---- */

/* Publishes `count` messages with one key and no value, and returns the number that were stored. */
static unsigned put_tiny(const char *queue, unsigned count)
{
	const struct rp_message m = {.key = text("k")};
	const struct rp_queue_publish head = {.count = 100};
	uint8_t batch[100 * (sizeof(struct rp_message_header) + 1)];
	unsigned stored = 0;

	for (unsigned i = 0; i < head.count; i++)
		rp_message_write(batch + i * rp_message_size(&m), &m);
	for (; stored < count; stored += head.count) {
		cluster_submit(c, 0, queue, RP_QUEUE_PUBLISH,
			(struct rp_span){(const uint8_t *)&head, sizeof(head)},
			(struct rp_span){batch, sizeof(batch)}, on_done, NULL);
		if (await() != RP_Q_OK)
			break;
	}
	return stored;
}

/* No retry becomes due while retry_all() runs. */
#define RETRY_DELAY_S 300

/* Gives neighbours different delays of about RETRY_DELAY_S. */
static void on_event_with_retry(uint64_t handle, uint64_t event, uint64_t id, uint32_t deliveries,
	const struct rp_message *m)
{
	const struct rp_queue_retry ref = {{{1}, id}, 1000 * (RETRY_DELAY_S + (uint32_t)(id % 7))};

	if (deliveries == 0)
		return;
	received++;
	cluster_submit(c, consumer_node, "q", RP_QUEUE_RETRY,
		(struct rp_span){(const uint8_t *)&ref, sizeof(ref)}, text(""), NULL, NULL);
}

/* Subscribes, and runs the cluster until the deliveries stop. Returns the delivery count. */
static unsigned retry_all(const char *settings)
{
	unsigned before;

	received = 0;
	consumer_node = c->node_count - 1;
	c->hooks.event = on_event_with_retry;
	cluster_subscribe(c, consumer_node, "q", 1, ++last_handle, 0, settings);
	do {
		before = received;
		cluster_run(c, 2 * SEC);
	} while (received > before);
	return received;
}

static void a_backlog_of_jobs_leaves_memory_to_small_queues(void **state)
{
	struct RP_PACKED {
		struct rp_job_header header;
		uint8_t meta[RP_META_BYTES_MAX];
	} job = {{1, 3600 * 1000000ull, RP_PRIORITY_DEFAULT}};
	char key[16];

	job.header.meta_bytes = (uint16_t)rp_meta_write(&(struct rp_meta){0}, job.meta);
	prepare(1, RP_QUEUE_DISK);
	c->memory_bytes = 2u << 20;
	start_all();
	do {
		snprintf(key, sizeof(key), "%u", put_count++);
		cluster_publish(c, 0, "q",
			&(struct rp_message){text(key),
				{(const uint8_t *)&job, sizeof(job.header) + job.header.meta_bytes},
				text("job"), RP_MESSAGE_JOB},
			on_done, NULL);
	} while (await() == RP_Q_OK);
	assert_int_equal(last.status, RP_Q_QUEUE_BUFFERS);
	for (unsigned i = 0; i < 10; i++) {
		assert_int_equal(put_to(0, "memory"), RP_Q_OK);
		assert_int_equal(put_to(0, "q-small"), RP_Q_OK);
	}
	cluster_clear(c, 0, "q", RP_QUEUE_PURGED, on_done, NULL);
	assert_int_equal(await(), RP_Q_OK);
	assert_int_equal(stats_of(0).index_bytes, 0);
}

static void the_largest_backlog_can_be_delayed(void **state)
{
	unsigned count;

	prepare(1, RP_QUEUE_DISK);
	c->memory_bytes = 4u << 20;
	policy.depth_max = 1000000;
	start_all();
	count = put_tiny("q", policy.depth_max);
	assert_int_equal(last.status, RP_Q_QUEUE_BUFFERS);
	assert_int_equal(retry_all(";prefetch=200;match=k"), count);
	assert_in_range(c->nodes[0].budget.used_bytes, 0, c->memory_bytes / 10 * 9);
}

static void a_full_disk_has_space_for_the_next_index(void **state)
{
	unsigned count;

	prepare(1, RP_QUEUE_DISK);
	persist.capacity_bytes = 2u << 20;
	policy.depth_max = 1000000;
	start_all();
	count = put_tiny("q", policy.depth_max);
	assert_int_equal(last.status, RP_Q_DISK_FULL);
	/* The simulated disk asserts that the files fit. */
	for (unsigned round = 0; round < 3; round++) {
		assert_int_equal(retry_all(";prefetch=200"), count);
		cluster_unsubscribe(c, 0, "q", last_handle, RP_QUEUE_CLOSE_LEFT);
		cluster_run(c, (RETRY_DELAY_S + 100) * SEC);
	}
}

static unsigned handover_frames;
static size_t handover_bytes_max;

static void watch_handover(uint8_t *bytes, size_t length)
{
	const struct frame_header *h;

	for (size_t at = 0; at < length; at += h->bytes) {
		h = (const void *)(bytes + at);
		if (h->type != FRAME_DURABLE ||
			bytes[at + sizeof(*h) + h->name_bytes] != DURABLE_HANDOVER)
			continue;
		handover_frames++;
		handover_bytes_max = RP_MAX(handover_bytes_max, h->bytes);
	}
}

static void a_handover_sends_every_delay_in_small_parts(void **state)
{
	prepare(3, RP_QUEUE_DISK);
	c->work_max = 64;
	start_all();
	assert_int_equal(put_tiny("q", 5000), 5000);
	/* Under pending_max, the retries keep their entries, which the handover has to send. */
	assert_int_equal(retry_all(";prefetch=200;group=g;pending_max=5000"), 5000);
	c->tamper = watch_handover;
	cluster_set_mode(c, persist_dispatcher("q"), RP_QUEUES_DRAINING);
	cluster_run(c, 20 * SEC);
	assert_true(handover_frames > 5000 / 2 / c->work_max && handover_bytes_max < 4096);
	assert_int_equal(received, 5000);
	cluster_run(c, (RETRY_DELAY_S + 20) * SEC);
	assert_int_equal(received, 2 * 5000);
}

static uint64_t kept_id;

static void keep_event(uint64_t handle, uint64_t event, uint64_t id, uint32_t deliveries,
	const struct rp_message *m)
{
	kept_id = deliveries > 0 ? id : kept_id;
}

/* Puts three messages of one group, lets a consumer keep the first, and crashes the dispatcher. */
static void fail_over_with_a_kept_message(const char *settings, struct rp_attributes attributes)
{
	static const uint8_t value[VALUE_BYTES];
	const struct rp_fields f = {.attributes = attributes};
	uint8_t fields[64];

	start_all();
	for (const char *key = "123"; *key; key++) {
		cluster_publish(c, 0, "q",
			&(struct rp_message){{(const uint8_t *)key, 1},
				{fields, rp_fields_size(&f)}, {value, sizeof(value)},
				rp_fields_write(fields, &f)},
			on_done, NULL);
		assert_int_equal(await(), RP_Q_OK);
	}
	c->hooks.event = keep_event;
	cluster_subscribe(c, 0, "q", 1, ++last_handle, 0, settings);
	cluster_run(c, CHECKPOINT_NS);
	cluster_crash(c, 0);
	cluster_run(c, 10 * SEC);
	start_all();
	c->hooks.event = on_event;
	received = consumer_node = 0;
}

static void retry_late(uint32_t delay_ms)
{
	const struct rp_queue_retry ref = {
		{{0}, kept_id, RP_QUEUE_ANY_CONSUMER | RP_QUEUE_LATE}, delay_ms};

	cluster_submit(c, 0, "q", RP_QUEUE_RETRY,
		(struct rp_span){(const uint8_t *)&ref, sizeof(ref)}, text(""), on_done, NULL);
	assert_int_equal(await(), RP_Q_OK);
}

/*
 * Moves the queue by a drain, and checks that no message arrives before the end of a delay of 30 s.
 */
static void check_order_after_a_handover(const char *settings)
{
	unsigned dispatcher = persist_dispatcher("q");

	cluster_set_mode(c, dispatcher, RP_QUEUES_DRAINING);
	cluster_run(c, 5 * SEC);
	assert_int_not_equal(persist_dispatcher("q"), dispatcher);
	cluster_set_mode(c, dispatcher, RP_QUEUES_SERVING);
	cluster_subscribe(c, 0, "q", 1, ++last_handle, 0, settings);
	cluster_run(c, 20 * SEC);
	assert_int_equal(received, 0);
	cluster_run(c, 10 * SEC);
	assert_int_equal(received, 3);
	assert_int_equal(first_received, 1);
}

static void a_late_retry_holds_back_its_message_group(void **state)
{
	prepare(3, RP_QUEUE_DISK);
	policy.group_limit = 1;
	fail_over_with_a_kept_message("", (struct rp_attributes){.group = text("g")});
	retry_late(30000);
	check_order_after_a_handover("");
}

static void a_late_retry_waits_for_its_consumer_group(void **state)
{
	static const char settings[] = ";group=g;pending_max=1;filter=1 2 3";

	prepare(3, RP_QUEUE_DISK);
	fail_over_with_a_kept_message(settings, (struct rp_attributes){0});
	retry_late(30000);
	cluster_subscribe(c, 0, "q", 2, ++last_handle, 0, ";group=other;pending_max=1;filter=x");
	check_order_after_a_handover(settings);
}

static void a_late_retry_joins_a_consumer_group_that_has_returned(void **state)
{
	static const char settings[] = ";group=g;pending_max=1";

	prepare(3, RP_QUEUE_DISK);
	fail_over_with_a_kept_message(settings, (struct rp_attributes){0});
	cluster_subscribe(c, 0, "q", 2, ++last_handle, 0, ";group=g;pending_max=1;prefetch=0");
	cluster_run(c, SEC);
	retry_late(30000);
	check_order_after_a_handover(settings);
}

static bool has_lied;

/* Returns the rest of the first durable frame of a type, or NULL. `end` receives its end. */
static uint8_t *find_frame(uint8_t *bytes, size_t length, uint8_t type, uint8_t **end)
{
	const struct frame_header *h;

	for (size_t at = 0; at < length; at += h->bytes) {
		uint8_t *body;

		h = (const void *)(bytes + at);
		body = bytes + at + sizeof(*h) + h->name_bytes;
		*end = bytes + at + h->bytes;
		if (h->type == FRAME_DURABLE && body[0] == type)
			return body + sizeof(struct durable_head) +
			       ((struct durable_head *)body)->fixed_bytes;
	}
	return NULL;
}

/* Gives the first message that a dispatcher replicates an id beyond every epoch. */
static void forge_id(uint8_t *bytes, size_t length)
{
	uint8_t *end;
	struct change *change = (void *)find_frame(bytes, length, DURABLE_CHANGES, &end);

	if (has_lied || !change || change->type != CHANGE_ITEMS)
		return;
	((struct change_items *)change->body)->first_id = UINT64_MAX - 2;
	changes_sign(&(struct vector){.data = (uint8_t *)change, .length = change->bytes}, 0);
	has_lied = true;
}

static void a_follower_refuses_an_id_of_a_later_epoch(void **state)
{
	prepare(3, RP_QUEUE_REPLICATED);
	start_all();
	put_many(0, 1);
	has_lied = false;
	c->tamper = forge_id;
	put_many(0, 1);
	cluster_run(c, 5 * SEC);
	assert_true(has_lied);
	assert_int_equal(persist_copies_differ("q", last.first_id, true), 0);
	assert_int_equal(persist_copies_differ("q", UINT64_MAX - 2, false), 0);
}

/* Moves the first plain run of a handover to ids that the queue does not have. */
static void forge_run(uint8_t *bytes, size_t length)
{
	uint8_t *end;
	uint8_t *part = find_frame(bytes, length, DURABLE_HANDOVER, &end);
	struct held *h;

	for (uint8_t *at = part; part && at < end; at += sizeof(*h) + h->bytes) {
		struct frame_run *run;

		h = (struct held *)at;
		run = (struct frame_run *)h->data;
		if (h->type != FRAME_RUN || run->kind != RUN_PLAIN)
			continue;
		run->first_id += 1000;
		has_lied = true;
	}
}

static void a_handover_with_a_run_of_absent_messages_is_dropped(void **state)
{
	prepare(3, RP_QUEUE_REPLICATED);
	start_all();
	put_many(0, 3);
	c->hooks.event = keep_event;
	cluster_subscribe(c, 1, "q", 1, ++last_handle, 0, "");
	cluster_run(c, SEC);
	has_lied = false;
	c->tamper = forge_run;
	cluster_set_mode(c, 0, RP_QUEUES_DRAINING);
	cluster_run(c, 5 * SEC);
	assert_true(has_lied);
	cluster_unsubscribe(c, 1, "q", last_handle, RP_QUEUE_CLOSE_LEFT);
	c->hooks.event = on_event;
	assert_int_equal(consume(1), 3);
}

static void a_large_copy_is_freed_in_steps(void **state)
{
	struct rp_durable *d;
	unsigned steps = 0;
	uint64_t before;

	prepare(3, RP_QUEUE_DISK);
	c->work_max = 16;
	start_all();
	assert_int_equal(put_tiny("q", 10000), 10000);
	cluster_run(c, CHECKPOINT_NS);
	d = persist_durable((persist_dispatcher("q") + 1) % 3, "q");
	before = d->store.cache.pager.index_bytes;
	rp_durable_set_record(d, text("q"), (struct rp_span){0}, c->now_ns);
	assert_true(d->store.cache.pager.index_bytes > before / 2);
	for (; d->store.cache.pager.index_bytes > 0; steps++)
		rp_durable_flush(d, c->now_ns);
	assert_in_range(steps, 3, 1000);
}

#define WINDOW_KEYS 2000

static size_t checksummed_bytes, checksummed_bytes_max;

uint32_t __real_rp_crc32c(uint32_t crc, const void *data, size_t length);
uint32_t __wrap_rp_crc32c(uint32_t crc, const void *data, size_t length);
uint64_t __real_rp_durable_flush(struct rp_durable *d, uint64_t now_ns);
uint64_t __wrap_rp_durable_flush(struct rp_durable *d, uint64_t now_ns);

uint32_t __wrap_rp_crc32c(uint32_t crc, const void *data, size_t length)
{
	checksummed_bytes += length;
	return __real_rp_crc32c(crc, data, length);
}

/* The keys of one shard, in its copies and in its windows, and the most that an iteration adds. */
static struct {
	const struct rp_durable *shard;
	int64_t count, added_max;
} keys;

static void count_keys(const struct rp_durable *d)
{
	const struct rp_list *node;
	int64_t count = 0;

	rp_list_foreach (node, &d->queues) {
		const struct durable_queue *dq = rp_list_entry(node, struct durable_queue, link);

		if (dq->copy)
			count += (int64_t)dq->copy->logs[SPACE_KEYS]->live;
		if (dq->leader && dq->leader->state && dq->leader->service == SERVICE_LOADING)
			count += dq->leader->state->dedup.by_key.count;
	}
	keys.added_max = RP_MAX(keys.added_max, count - keys.count);
	keys.count = count;
}

/* This call ends a loop iteration of a shard. */
uint64_t __wrap_rp_durable_flush(struct rp_durable *d, uint64_t now_ns)
{
	uint64_t at_ns = __real_rp_durable_flush(d, now_ns);

	checksummed_bytes_max = RP_MAX(checksummed_bytes_max, checksummed_bytes);
	checksummed_bytes = 0;
	if (d == keys.shard)
		count_keys(d);
	return at_ns;
}

static void a_window_is_stored_and_loaded_in_slices(void **state)
{
	prepare(1, RP_QUEUE_MEMORY);
	c->work_max = 64;
	policy.dedup_ns = 1000 * SEC;
	start_all();
	put_many(0, WINDOW_KEYS);
	keys.shard = persist_durable(0, "q");
	keys.count = keys.added_max = 0;
	change_policy((struct rp_queue_storage){RP_QUEUE_DISK});
	cluster_run(c, 2 * SEC);
	assert_int_equal(keys.count, WINDOW_KEYS);
	crash_all();
	cluster_start(c, 0);
	keys.shard = persist_durable(0, "q");
	cluster_run(c, 10 * SEC);
	keys.shard = NULL;
	assert_in_range(keys.added_max, 1, 2 * c->work_max);
	assert_int_equal(consume(0), WINDOW_KEYS);
}

static void large_messages_are_checksummed_in_slices(void **state)
{
	unsigned dispatcher, follower;
	uint64_t first_id;

	prepare(3, RP_QUEUE_DISK);
	c->work_max = 256;
	c->shares_frames = true;
	start_all();
	put_many(0, 1);
	first_id = last.first_id;
	dispatcher = persist_dispatcher("q");
	follower = (dispatcher + 1) % 3;
	cluster_crash(c, follower);
	checksummed_bytes = checksummed_bytes_max = 0;
	for (unsigned i = 0; i < 3; i++)
		assert_int_equal(put_bytes(dispatcher, "q", LARGE_BYTES), RP_Q_OK);
	/* The messages move to data files, and are read back for a refill and for a repair. */
	cluster_run(c, CHECKPOINT_NS);
	start_all();
	cluster_run(c, CHECKPOINT_NS);
	assert_true(persist_is_healthy("q"));
	damage_message(dispatcher, first_id + 2);
	assert_int_equal(consume(follower), 4);
	assert_int_equal(stats_of(dispatcher).messages_repaired, 1);
	assert_in_range(checksummed_bytes_max, 1, LARGE_BYTES / 8);
}

int main(int argc, char **argv)
{
#define TEST(name) cmocka_unit_test_teardown(name, finish)
	const struct CMUnitTest tests[] = {
		TEST(a_tenfold_backlog_survives_a_restart_and_its_files_go),
		TEST(drop_oldest_reaches_the_messages_on_disk),
		TEST(a_purge_reaches_the_messages_on_disk),
		TEST(a_parked_backlog_survives_restarts_without_entries),
		TEST(parking_reaches_a_copy_that_was_down),
		TEST(a_full_disk_refuses_puts_and_recovers_behind_an_idle_queue),
		TEST(damage_to_the_only_copy_needs_an_operator),
		TEST(a_zeroed_tail_on_the_dispatcher_loses_nothing),
		TEST(an_old_image_waits_for_a_second_complete_copy),
		TEST(a_followers_stop_position_vouches_for_the_dispatchers_copy),
		TEST(an_old_image_falls_short_of_the_stop_position),
		TEST(an_image_from_an_earlier_stop_is_an_old_image),
		TEST(the_stop_position_of_a_former_copy_vouches_for_nothing),
		TEST(a_dispatcher_with_stop_positions_confirms_nothing),
		TEST(a_follower_with_stop_positions_confirms_nothing),
		TEST(a_restarted_node_confirms_nothing_before_its_withdrawal),
		TEST(an_operator_can_continue_with_an_old_image),
		TEST(a_crash_does_not_delete_a_copy_that_is_being_set_aside),
		TEST(a_recovered_queue_outlasts_its_idle_time_for_an_unseen_copy),
		TEST(a_rebuilt_index_has_each_message_once_despite_a_leftover_file),
		TEST(a_rebuilt_index_keeps_the_acks_that_the_log_has),
		TEST(the_last_copy_takes_over_when_all_members_have_answered),
		TEST(a_recovery_prefers_a_complete_copy_to_a_damaged_one),
		TEST(a_replicated_queue_is_offline_after_all_nodes_crash),
		TEST(a_queue_stops_below_min_copies_and_resumes),
		TEST(a_single_copy_moves_away_from_draining_nodes),
		TEST(a_stopping_dispatcher_waits_for_its_last_commit),
		TEST(a_stopping_dispatcher_waits_for_slow_followers),
		TEST(a_dispatcher_with_a_stuck_disk_is_replaced),
		TEST(a_complete_set_works_without_a_quorum),
		TEST(a_commit_waits_for_a_copy_that_an_open_proposal_adds),
		TEST(a_queue_is_recreated_while_a_copy_is_offline),
		TEST(nodes_with_different_policies_use_one_queue),
		TEST(a_memory_queue_moves_its_backlog_to_one_disk),
		TEST(a_memory_queue_moves_its_backlog_to_three_disks),
		TEST(a_replicated_queue_moves_its_backlog_to_disk),
		TEST(a_replicated_queue_keeps_two_copies_until_it_is_on_disk),
		TEST(a_put_after_a_change_waits_for_the_new_copies),
		TEST(a_conversion_stores_all_keys_of_a_large_window),
		TEST(a_window_is_stored_and_loaded_in_slices),
		TEST(a_failed_write_in_a_conversion_keeps_the_memory_queue),
		TEST(a_conversion_continues_on_other_nodes_after_a_failed_write),
		TEST(a_failed_write_after_the_move_keeps_the_only_copy),
		TEST(a_long_conversion_shows_its_progress_and_refuses_puts),
		TEST(a_backlog_that_the_disk_cannot_take_stays_available),
		TEST(less_durability_waits_for_an_empty_queue),
		TEST(less_durability_keeps_the_window),
		TEST(a_downgrade_keeps_its_dispatcher_if_raft_outruns_the_links),
		TEST(an_automatic_queue_refuses_what_a_full_disk_cannot_store),
		TEST(an_idempotent_job_does_not_overlap_with_a_worker_that_is_cut_off),
		TEST(a_first_put_shares_the_sync_that_creates_its_only_copy),
		TEST(an_open_proposal_keeps_its_node_from_starting_a_memory_queue),
		TEST(a_node_that_sees_a_downgrade_late_leaves_the_memory_queue_alone),
		TEST(a_record_that_ended_during_an_outage_leaves_no_epoch),
		TEST(a_merged_memory_queue_brings_its_window),
		TEST(a_removal_during_a_downgrade_ends_the_window),
		TEST(a_dispatcher_without_raft_gives_up_a_stopped_queue),
		TEST(a_dispatcher_without_raft_gives_up_a_conversion),
		TEST(a_removed_queue_starts_empty_without_its_window),
		TEST(no_node_starts_a_memory_queue_while_another_creates_the_record),
		TEST(a_record_that_never_arrives_delays_the_memory_queue_only_briefly),
		TEST(a_removal_reaches_the_only_copy_on_a_node_that_is_down),
		TEST(a_removal_after_a_handover_waits_for_the_new_dispatcher),
		TEST(a_removal_without_a_quorum_fails),
		TEST(a_removal_reaches_a_queue_on_a_node_that_is_cut_off),
		TEST(the_number_of_durable_queues_is_limited),
		TEST(a_log_from_another_cluster_is_kept_for_the_operator),
		TEST(damage_to_the_name_of_a_copy_keeps_the_other_messages),
		TEST(a_malformed_record_does_not_delete_the_copy),
		TEST(a_replaced_dispatcher_confirms_no_ack),
		TEST(the_sequence_continues_after_takeovers),
		TEST(a_refill_waits_for_a_congested_stream),
		TEST(an_old_timeout_does_not_keep_a_put_from_waiting),
		TEST(a_refusal_names_what_a_follower_lacks),
		TEST(a_start_reads_no_message),
		TEST(a_consumer_gets_a_damaged_message_from_another_copy),
		TEST(damage_during_a_conversion_keeps_the_other_messages),
		TEST(the_scrub_repairs_every_copy),
		TEST(the_scrub_rewrites_a_damaged_index),
		TEST(a_damaged_index_affects_only_its_queue),
		TEST(other_copies_replace_a_damaged_index),
		TEST(other_copies_replace_a_missing_data_file),
		TEST(a_foreign_file_is_set_aside),
		TEST(an_obsolete_log_file_with_a_torn_write_is_not_damage),
		TEST(a_recovery_takes_the_union_of_damaged_copies),
		TEST(an_operator_gives_up_a_message_that_no_copy_has),
		TEST(a_log_may_exceed_the_memory_of_the_next_start),
		TEST(small_queues_share_the_syncs_of_a_checkpoint),
		TEST(stragglers_free_their_files),
		TEST(fragmented_copies_are_compared_in_parts),
		TEST(a_growing_queue_does_not_keep_the_scrub_from_other_queues),
		TEST(a_repair_waits_for_a_slow_disk),
		TEST(an_unreadable_file_loses_nothing),
		TEST(a_dispatcher_that_cannot_read_hands_the_queue_over),
		TEST(a_backlog_of_jobs_leaves_memory_to_small_queues),
		TEST(the_largest_backlog_can_be_delayed),
		TEST(a_full_disk_has_space_for_the_next_index),
		TEST(a_handover_sends_every_delay_in_small_parts),
		TEST(a_late_retry_holds_back_its_message_group),
		TEST(a_late_retry_waits_for_its_consumer_group),
		TEST(a_late_retry_joins_a_consumer_group_that_has_returned),
		TEST(a_follower_refuses_an_id_of_a_later_epoch),
		TEST(a_handover_with_a_run_of_absent_messages_is_dropped),
		TEST(a_large_copy_is_freed_in_steps),
		TEST(large_messages_are_checksummed_in_slices),
	};

	/* An argument selects tests by a pattern, and shows the logs of those tests. */
	cmocka_set_test_filter(argv[1]);
	rp_log_set_level(argc > 1 ? RP_LOG_INFO : RP_LOG_CRIT);
	return cmocka_run_group_tests(tests, NULL, NULL);
}
