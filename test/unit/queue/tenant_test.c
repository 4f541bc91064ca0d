/* SPDX-License-Identifier: Apache-2.0 */

/* Tests what quotas and users may take of a node's memory, and what still works at the limits. */

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <cmocka.h>

#include <model/inbox.h>
#include <queue/inspect.h>

#include "cluster.h"

#define BUDGET_BYTES (8u << 20)
#define QUOTA_BYTES (1u << 20)
#define CHUNK_BYTES 20000

static struct cluster cluster, *const c = &cluster;
static enum rp_qstatus last_status;
static unsigned event_count, end_count;
static enum rp_queue_end last_end;
/* The clients up to this handle do not read. */
static uint64_t last_stalled_handle;

static void on_event(uint64_t handle, uint64_t event, uint64_t id, uint32_t deliveries,
	const struct rp_message *m)
{
	if (id != 0)
		event_count++;
}

static void on_ended(uint64_t handle, enum rp_queue_end reason)
{
	end_count++;
	last_end = reason;
}

static bool is_stalled(uint64_t handle)
{
	return handle <= last_stalled_handle;
}

static void keep_status(void *ctx, const struct rp_queue_result *result)
{
	last_status = result->status;
}

/* Runs the cluster briefly, and returns the status of the last command. */
static enum rp_qstatus status(void)
{
	last_status = RP_QSTATUS_COUNT;
	cluster_run(c, 10 * MS);
	return last_status;
}

/* Starts a cluster in which a quota covers the queues "eve-*". */
static void start(unsigned nodes)
{
	static const struct rp_queue_policy policy = {.match = "eve-keys", .dedup_ns = 100 * SEC};

	cluster_init(c, 1, nodes);
	c->hooks = (struct cluster_hooks){on_event, on_ended, is_stalled};
	c->memory_bytes = BUDGET_BYTES;
	c->policies = &policy;
	c->policy_count = 1;
	c->quota_prefix = "eve-";
	c->quota_bytes = QUOTA_BYTES;
	event_count = 0;
	end_count = 0;
	last_stalled_handle = 0;
	for (unsigned i = 0; i < nodes; i++)
		cluster_start(c, i);
	cluster_run(c, 5 * SEC);
}

static int stop(void **state)
{
	cluster_fini(c);
	return 0;
}

static uint64_t quota_used(unsigned node)
{
	const struct rp_quota *quota = rp_catalog_quota(c->nodes[node].catalog, text("eve-"));

	return (uint64_t)rp_quota_used(quota, RP_QUOTA_memory_bytes);
}

static enum rp_qstatus put(unsigned node, const char *queue, const char *key, size_t bytes)
{
	static const uint8_t value[100000];
	const struct rp_message m = {.key = text(key), .value = {value, bytes}};

	cluster_publish(c, node, queue, &m, keep_status, NULL);
	return status();
}

static void fill(unsigned node, const char *queue)
{
	while (put(node, queue, "k", 10000) == RP_Q_OK)
		continue;
	assert_int_equal(last_status, RP_Q_QUOTA_MEMORY);
}

/* Checks that the quota has refused the tenant, and that the quota counts the node's memory. */
static void assert_quota_is_full(void)
{
	assert_int_equal(last_status, RP_Q_QUOTA_MEMORY);
	assert_in_range(quota_used(0), QUOTA_BYTES / 10 * 9, QUOTA_BYTES / 10 * 14);
	assert_in_range(cluster_totals(c, 0).memory_bytes, 0, quota_used(0) + QUOTA_BYTES / 8);
	assert_int_equal(put(0, "bob", "k", 100000), RP_Q_OK);
}

static void test_a_quota_counts_jobs_and_their_reply_streams(void **state)
{
	uint64_t id = 0;
	char key[16];

	start(1);
	do {
		snprintf(key, sizeof(key), "%u", (unsigned)++id);
		cluster_submit_job(c, 0, "eve-q", "eve-r", id, key, 1000 * SEC, keep_status, NULL);
	} while (status() == RP_Q_OK);
	assert_quota_is_full();
}

static void test_a_quota_counts_deduplication_keys(void **state)
{
	unsigned count = 0;
	char key[256];

	start(1);
	do
		snprintf(key, sizeof(key), "%0250u", count++);
	while (put(0, "eve-keys", key, 0) == RP_Q_OK);
	assert_quota_is_full();
}

static void test_a_quota_counts_the_filters_of_consumers(void **state)
{
	char settings[1024];

	start(1);
	for (uint16_t k = 1; end_count == 0; k++) {
		int length = sprintf(settings, ";fixed;filter=%u", k);

		for (unsigned i = 0; i < 100; i++)
			length += sprintf(settings + length, " %u.%u", k, i);
		cluster_subscribe(c, 0, "eve-q", k, k, 0, settings);
		cluster_run(c, 10 * MS);
	}
	assert_int_equal(last_end, RP_QUEUE_END_QUOTA);
	assert_in_range(quota_used(0), QUOTA_BYTES, QUOTA_BYTES / 10 * 14);
}

static void test_consumers_empty_a_quota_that_a_drain_has_overfilled(void **state)
{
	static const char *const queues[] = {"eve-0", "eve-1"};
	struct rp_queue_info info;

	start(2);
	for (unsigned node = 0; node < 2; node++)
		fill(node, queues[node]);
	cluster_set_mode(c, 1, RP_QUEUES_DRAINING);
	cluster_run(c, 5 * SEC);
	assert_true(quota_used(0) > QUOTA_BYTES / 10 * 18);
	assert_int_equal(put(0, "eve-1", "k", 1), RP_Q_QUOTA_MEMORY);

	for (uint16_t k = 1; k <= 50; k++)
		cluster_subscribe(c, 0, "eve-1", k, k, 0, ";prefetch=10");
	cluster_run(c, SEC);
	assert_int_equal(end_count, 0);
	assert_true(rp_queue_info(cluster_engine(c, 0, "eve-1"), text("eve-1"), &info));
	assert_int_equal(event_count, info.depth);
	for (unsigned i = 0; i < 2; i++)
		cluster_clear(c, 0, queues[i], RP_QUEUE_PURGED, keep_status, NULL);
	cluster_run(c, 2 * SEC);
	assert_true(quota_used(0) < QUOTA_BYTES / 10 * 13);
}

/* Opens the reply stream of the job `id`, and returns the status. */
static enum rp_qstatus open_job(const char *reply_queue, uint64_t id)
{
	const struct rp_queue_job_open ref = {
		{id, RP_INBOX_KEY_BYTES}, .ttl_us = 1000 * SEC / RP_NS_PER_US};
	uint8_t rest[RP_INBOX_KEY_BYTES + 1] = {[RP_INBOX_KEY_BYTES] = 'q'};

	rp_inbox_key_write(rest, id);
	cluster_submit(c, 0, reply_queue, RP_QUEUE_JOB_OPEN,
		(struct rp_span){(const uint8_t *)&ref, sizeof(ref)},
		(struct rp_span){rest, sizeof(rest)}, keep_status, NULL);
	return status();
}

/* Opens a job, sends a chunk for the job, and returns the first refusal or RP_Q_OK. */
static enum rp_qstatus respond(const char *reply_queue, uint64_t id)
{
	char key[RP_INBOX_KEY_BYTES + 1] = "";

	if (open_job(reply_queue, id) != RP_Q_OK)
		return last_status;
	rp_inbox_key_write((uint8_t *)key, id);
	return put(0, reply_queue, key, CHUNK_BYTES);
}

static void test_responses_flow_through_a_full_quota(void **state)
{
	start(1);
	cluster_subscribe(c, 0, "eve-r", 1, 1, 0, "");
	fill(0, "eve-q");
	/* The written chunks, which are kept for a resume, would fill the quota several times. */
	for (uint64_t id = 1; id <= 200; id++)
		assert_int_equal(respond("eve-r", id), RP_Q_OK);
	assert_int_equal(event_count, 200);
}

/* Opens an inbox of a user on node 0, whose handle is `number`. */
static void open_inbox(char name[RP_INBOX_NAME_BYTES + 1], uint16_t number, const char *user)
{
	rp_inbox_name_write((uint8_t *)name, node_id(0), number);
	name[RP_INBOX_NAME_BYTES] = '\0';
	c->user = user;
	cluster_subscribe(c, 0, name, number, number, 0, ";fixed");
	cluster_run(c, 10 * MS);
}

/* Returns the memory of a user on a node. */
static uint64_t user_bytes(unsigned node, const char *user)
{
	struct rp_queue_users users;
	uint64_t bytes = 0;

	for (unsigned shard = 0; shard < CLUSTER_SHARDS; shard++) {
		rp_queues_list_users(c->nodes[node].shards[shard].qs, &users);
		for (uint32_t i = 0; i < users.count; i++) {
			if (strcmp(users.rows[i].name, user) == 0)
				bytes += users.rows[i].memory_bytes;
		}
	}
	return bytes;
}

static void test_a_requester_that_does_not_confirm_stalls_only_itself(void **state)
{
	char stalled[RP_INBOX_NAME_BYTES + 1], other[RP_INBOX_NAME_BYTES + 1];
	uint64_t id = 1;

	start(1);
	last_stalled_handle = 1;
	open_inbox(stalled, 1, "eve");
	while (respond(stalled, id) == RP_Q_OK)
		id++;
	assert_int_equal(last_status, RP_Q_QUEUE_BUFFERS);
	assert_in_range(user_bytes(0, "eve"), BUDGET_BYTES / 5, BUDGET_BYTES / 4 + 2 * CHUNK_BYTES);

	for (uint16_t number = 2; number < 10; number++) {
		open_inbox(other, number, number % 2 ? "eve" : "bob");
		assert_int_equal(respond(other, 1), RP_Q_OK);
	}
	assert_int_equal(end_count, 0);
}

static void test_a_user_cannot_fill_the_budget_with_inboxes(void **state)
{
	char name[RP_INBOX_NAME_BYTES + 1];
	uint16_t number = 1;

	start(1);
	while (end_count == 0)
		open_inbox(name, number++, "eve");
	assert_in_range(user_bytes(0, "eve"), BUDGET_BYTES / 4, BUDGET_BYTES / 3);
	open_inbox(name, number, "bob");
	assert_int_equal(end_count, 1);
}

static void test_idle_inboxes_leave_a_full_user_room_for_responses(void **state)
{
	char names[200][RP_INBOX_NAME_BYTES + 1], key[RP_INBOX_KEY_BYTES + 1] = "";
	uint64_t id = 1;

	start(1);
	for (uint16_t i = 0; i < RP_ARRAY_SIZE(names); i++)
		open_inbox(names[i], i + 1, "eve");
	assert_int_equal(end_count, 0);
	while (open_job(names[id % RP_ARRAY_SIZE(names)], id) == RP_Q_OK)
		id++;
	assert_int_equal(last_status, RP_Q_QUEUE_BUFFERS);

	for (id = 1; id <= RP_ARRAY_SIZE(names); id++) {
		rp_inbox_key_write((uint8_t *)key, id);
		assert_int_equal(put(0, names[id % RP_ARRAY_SIZE(names)], key, 100), RP_Q_OK);
	}
}

static void test_invented_inboxes_leave_no_records_and_block_no_queue(void **state)
{
	char name[RP_INBOX_NAME_BYTES + 1] = "";
	uint64_t stamp;

	start(2);
	stamp = c->last_stamp;
	/* Node 1 is the arbiter of more inboxes than the node's limit on queues. */
	for (uint16_t number = 1; number <= 2400; number++) {
		rp_inbox_name_write((uint8_t *)name, node_id(1), number);
		cluster_subscribe(c, 0, name, number, number, 1, ";fixed");
		cluster_run(c, 2 * MS);
		cluster_unsubscribe(c, 0, name, number, RP_QUEUE_CLOSE_LEFT);
	}
	assert_int_equal(c->last_stamp, stamp);
	assert_int_equal(put(1, "bob-q", "k", 1), RP_Q_OK);
}

static void test_a_user_at_half_of_its_limit_is_asked_to_confirm(void **state)
{
	/* With several inboxes, the user's memory becomes scarce before any inbox's window. */
	char names[4][RP_INBOX_NAME_BYTES + 1];

	start(1);
	last_stalled_handle = RP_ARRAY_SIZE(names);
	for (uint16_t i = 0; i < RP_ARRAY_SIZE(names); i++)
		open_inbox(names[i], i + 1, "eve");
	for (uint64_t id = 1; c->urgent_chunks == 0; id++)
		assert_int_equal(respond(names[id % RP_ARRAY_SIZE(names)], id), RP_Q_OK);
	assert_in_range(user_bytes(0, "eve"), BUDGET_BYTES / 10, BUDGET_BYTES / 7);
}

static void test_an_inbox_with_unconfirmed_jobs_ends_soon_after_its_requester(void **state)
{
	char name[RP_INBOX_NAME_BYTES + 1], key[RP_INBOX_KEY_BYTES + 1] = "";
	const struct rp_message last = {
		.key = {(const uint8_t *)key, RP_INBOX_KEY_BYTES}, .flags = RP_MESSAGE_FINAL};

	start(1);
	last_stalled_handle = 1;
	open_inbox(name, 1, "eve");
	assert_int_equal(respond(name, 1), RP_Q_OK);
	assert_int_equal(respond(name, 2), RP_Q_OK);
	rp_inbox_key_write((uint8_t *)key, 2);
	cluster_publish(c, 0, name, &last, keep_status, NULL);
	assert_int_equal(status(), RP_Q_OK);
	cluster_unsubscribe(c, 0, name, 1, RP_QUEUE_CLOSE_LOST);
	cluster_run(c, RESUME_NS + 3 * SEC);
	assert_int_equal(user_bytes(0, "eve"), 0);
}

static void test_a_refused_inbox_leaves_no_queue_behind(void **state)
{
	char name[RP_INBOX_NAME_BYTES + 1];
	uint16_t number = 1;

	start(1);
	while (end_count < 10)
		open_inbox(name, number++, "eve");
	assert_int_equal(cluster_totals(c, 0).queues, number - 1 - end_count);
}

/* Sends a chunk from node 0 to an inbox at node 1, and returns the status so far. */
static enum rp_qstatus respond_remotely(uint64_t user_tag)
{
	char name[RP_INBOX_NAME_BYTES + 1] = "";

	rp_inbox_name_write((uint8_t *)name, node_id(1), user_tag << RP_INBOX_RANDOM_BITS);
	return put(0, name, "k", 100000);
}

static void test_the_chunks_for_another_node_count_for_their_own_user(void **state)
{
	start(2);
	c->nodes[1].frozen = true;
	while (respond_remotely(1) == RP_QSTATUS_COUNT)
		continue;
	assert_int_equal(last_status, RP_Q_QUEUE_BUFFERS);
	/* The chunks of the other users, on either shard, still wait for the node. */
	for (uint64_t user_tag = 2; user_tag < 10; user_tag++) {
		assert_int_equal(respond_remotely(user_tag), RP_QSTATUS_COUNT);
		assert_int_equal(respond_remotely(user_tag), RP_QSTATUS_COUNT);
	}
}

/* Fills a queue, and makes its node merge the messages into its own next state. */
static void merge_own_messages(bool has_full_node)
{
	const char *queue = "eve-q";
	uint64_t others_bytes;
	unsigned count = 0;

	start(2);
	c->quota_bytes = QUOTA_BYTES / 3;
	cluster_crash(c, 0);
	cluster_start(c, 0);
	cluster_run(c, 5 * SEC);
	while (put(0, queue, "k", 100000) == RP_Q_OK)
		count++;
	while (put(0, queue, "k", 1000) == RP_Q_OK)
		count++;

	/* Node 1 wins a split brain, but crashes, so that node 0 succeeds itself. */
	cluster_set_zone(c, 1, 1);
	assert_int_equal(put(1, queue, "k", 1), RP_Q_OK);
	cluster_set_zone(c, 1, 0);
	for (unsigned i = 0; i < 100000 && cluster_totals(c, 0).counters.ownership_lost == 0; i++)
		cluster_run(c, MS / 100);
	cluster_crash(c, 1);
	/* Other queues take the rest of the memory. */
	others_bytes = has_full_node ? BUDGET_BYTES - c->nodes[0].budget.used_bytes - 200000 : 0;
	c->nodes[0].budget.used_bytes += others_bytes;
	cluster_run(c, 10 * SEC);
	cluster_subscribe(c, 0, queue, 1, 1, 0, "");
	cluster_run(c, 2 * SEC);
	assert_int_equal(cluster_totals(c, 0).counters.ownership_lost, 1);
	assert_int_equal(event_count, count);
	c->nodes[0].budget.used_bytes -= others_bytes;
}

static void test_a_full_quota_lets_a_node_merge_its_own_messages(void **state)
{
	merge_own_messages(/* has_full_node= */ false);
}

static void test_a_full_node_merges_its_own_messages(void **state)
{
	merge_own_messages(/* has_full_node= */ true);
}

static void test_a_full_node_creates_no_queue(void **state)
{
	start(1);
	c->nodes[0].budget.used_bytes += BUDGET_BYTES;
	assert_int_equal(put(0, "new", "k", 1), RP_Q_LIMIT);
	cluster_subscribe(c, 0, "new", 1, 1, 0, "");
	cluster_run(c, 10 * MS);
	assert_int_equal(end_count, 1);
	assert_int_equal(cluster_totals(c, 0).queues, 0);
	c->nodes[0].budget.used_bytes -= BUDGET_BYTES;
}

static void test_an_inbox_keeps_its_user_in_a_transfer(void **state)
{
	char name[RP_INBOX_NAME_BYTES + 1];

	start(2);
	last_stalled_handle = 1;
	open_inbox(name, 1, "eve");
	assert_int_equal(respond(name, 1), RP_Q_OK);
	cluster_set_mode(c, 0, RP_QUEUES_DRAINING);
	cluster_run(c, SEC);
	assert_true(user_bytes(1, "eve") > CHUNK_BYTES);
}

static void test_a_quota_counts_the_commands_that_wait_for_another_node(void **state)
{
	start(2);
	assert_int_equal(put(1, "eve-q", "k", 1), RP_Q_OK);
	assert_int_equal(put(0, "eve-q", "k", 1), RP_Q_OK);
	c->nodes[1].frozen = true;
	while (put(0, "eve-q", "k", 50000) == RP_QSTATUS_COUNT)
		continue;
	assert_int_equal(last_status, RP_Q_QUOTA_MEMORY);
	assert_in_range(quota_used(0), QUOTA_BYTES / 10 * 9, QUOTA_BYTES / 10 * 11);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test_teardown(test_a_quota_counts_jobs_and_their_reply_streams, stop),
		cmocka_unit_test_teardown(test_a_quota_counts_deduplication_keys, stop),
		cmocka_unit_test_teardown(test_a_quota_counts_the_filters_of_consumers, stop),
		cmocka_unit_test_teardown(
			test_consumers_empty_a_quota_that_a_drain_has_overfilled, stop),
		cmocka_unit_test_teardown(test_responses_flow_through_a_full_quota, stop),
		cmocka_unit_test_teardown(
			test_a_requester_that_does_not_confirm_stalls_only_itself, stop),
		cmocka_unit_test_teardown(test_a_user_cannot_fill_the_budget_with_inboxes, stop),
		cmocka_unit_test_teardown(
			test_idle_inboxes_leave_a_full_user_room_for_responses, stop),
		cmocka_unit_test_teardown(
			test_invented_inboxes_leave_no_records_and_block_no_queue, stop),
		cmocka_unit_test_teardown(
			test_a_user_at_half_of_its_limit_is_asked_to_confirm, stop),
		cmocka_unit_test_teardown(
			test_an_inbox_with_unconfirmed_jobs_ends_soon_after_its_requester, stop),
		cmocka_unit_test_teardown(test_a_refused_inbox_leaves_no_queue_behind, stop),
		cmocka_unit_test_teardown(
			test_the_chunks_for_another_node_count_for_their_own_user, stop),
		cmocka_unit_test_teardown(
			test_a_full_quota_lets_a_node_merge_its_own_messages, stop),
		cmocka_unit_test_teardown(test_a_full_node_merges_its_own_messages, stop),
		cmocka_unit_test_teardown(test_a_full_node_creates_no_queue, stop),
		cmocka_unit_test_teardown(test_an_inbox_keeps_its_user_in_a_transfer, stop),
		cmocka_unit_test_teardown(
			test_a_quota_counts_the_commands_that_wait_for_another_node, stop),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
