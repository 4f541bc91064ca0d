/* SPDX-License-Identifier: Apache-2.0 */

/* Tests which commits the deliveries and the acks of a durable queue wait for. */

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include <base/util/log.h>
#include <queue/fields.h>

#include "world.h"

#define WORKER 1
#define ONE_SLOT ";prefetch=1"
#define BACKLOG 200
#define HANDLER_NS (2 * MS)
#define LINGER_NS (20 * MS)
#define NEVER_NS (1000000 * SEC)

static struct cluster *const c = &world;
static struct rp_queue_policy policy;
static unsigned received, confirmed;
static uint64_t last_id;
static bool acks_by_itself;

static void on_confirmed(void *ctx, const struct rp_queue_result *result)
{
	confirmed += result->status == RP_Q_OK;
}

static void ack(void *ctx)
{
	const struct rp_queue_ack head = {.consumer = {WORKER}};
	const struct rp_queue_range range = {last_id, 1};

	cluster_submit(c, 0, "q", RP_QUEUE_ACK, (struct rp_span){(const void *)&head, sizeof(head)},
		(struct rp_span){(const void *)&range, sizeof(range)}, on_confirmed, NULL);
}

static void on_event(uint64_t handle, uint64_t event, uint64_t id, uint32_t deliveries,
	const struct rp_message *m)
{
	if (deliveries == 0)
		return;
	received++;
	last_id = id;
	if (acks_by_itself)
		cluster_after(c, HANDLER_NS, ack, NULL);
}

static void on_ended(uint64_t handle, enum rp_queue_end reason)
{
}

static void start_put(const char *queue)
{
	const struct rp_message m = {.key = text("k"), .value = text("v")};

	cluster_publish(c, 0, queue, &m, on_confirmed, NULL);
}

/* Starts nodes with `count` queued messages. A worker at the dispatcher holds one message. */
static void prepare(unsigned nodes, unsigned count, struct rp_queue_policy settings)
{
	world_init(1, nodes);
	policy = settings;
	policy.match = "q*";
	policy.durability = RP_QUEUE_DISK;
	c->policies = &policy;
	c->policy_count = 1;
	c->hooks = (struct cluster_hooks){on_event, on_ended};
	received = 0;
	acks_by_itself = false;
	for (unsigned i = 0; i < nodes; i++)
		cluster_start(c, i);
	cluster_run(c, 8 * SEC);
	for (unsigned i = 0; i < count; i++)
		start_put("q");
	cluster_run(c, SEC);
	cluster_subscribe(c, 0, "q", WORKER, WORKER, 0, ONE_SLOT);
	/* The dispatcher records the first delivery meanwhile. */
	cluster_run(c, 700 * MS);
	assert_int_equal(received, 1);
	confirmed = 0;
}

static int finish(void **state)
{
	world_fini();
	return 0;
}

static void stall_disks(void)
{
	for (unsigned i = 0; i < c->node_count; i++)
		persist.nodes[i].disk_latency_ns = NEVER_NS;
}

/* Lets the worker work without any commit, and returns the number of further deliveries. */
static unsigned work_without_commits(void)
{
	stall_disks();
	acks_by_itself = true;
	ack(NULL);
	cluster_run(c, SEC);
	assert_int_equal(confirmed, 0);
	return received - 1;
}

static void check_lead(unsigned nodes)
{
	const unsigned most = RP_DURABLE_AHEAD_NS / HANDLER_NS + 1;

	prepare(nodes, BACKLOG, (struct rp_queue_policy){0});
	assert_in_range(work_without_commits(), most / 3, most);
}

static void deliveries_pass_uncommitted_acks_for_a_limited_time(void **state)
{
	check_lead(1);
}

static void deliveries_pass_uncommitted_acks_with_three_copies(void **state)
{
	check_lead(3);
}

static void a_group_limit_waits_for_the_last_ack(void **state)
{
	prepare(1, BACKLOG, (struct rp_queue_policy){.group_limit = 1});
	assert_int_equal(work_without_commits(), 0);
}

static void a_last_permitted_delivery_waits_for_its_record(void **state)
{
	prepare(1, BACKLOG, (struct rp_queue_policy){.deliveries_max = 1});
	assert_int_equal(work_without_commits(), 0);
}

static void a_stored_job_waits_for_the_record_of_its_start(void **state)
{
	const struct rp_fields fields = {.job_id = 1, .ttl_us = 3600 * SEC / RP_NS_PER_US};
	uint8_t encoded[RP_FIELDS_BYTES_MAX];
	struct rp_message job = {.key = text("job"), .fields = {encoded, rp_fields_size(&fields)}};

	job.flags = rp_fields_write(encoded, &fields);
	prepare(1, 1, (struct rp_queue_policy){0});
	cluster_publish(c, 0, "q", &job, NULL, NULL);
	cluster_run(c, SEC);
	assert_int_equal(work_without_commits(), 0);
}

static void a_delivery_follows_a_held_redelivery_to_its_consumer(void **state)
{
	struct rp_queue_retry retry = {.message.consumer = {WORKER}};

	prepare(1, BACKLOG, (struct rp_queue_policy){0});
	retry.message.id = last_id;
	stall_disks();
	cluster_submit(c, 0, "q", RP_QUEUE_RETRY,
		(struct rp_span){(const void *)&retry, sizeof(retry)}, text(""), NULL, NULL);
	cluster_run(c, 5 * MS);
	/* The ack frees the slot of the redelivery, which the worker has yet to get. */
	assert_int_equal(work_without_commits(), 0);
}

static void a_message_waits_for_its_own_commit(void **state)
{
	prepare(1, 1, (struct rp_queue_policy){0});
	stall_disks();
	start_put("q");
	cluster_run(c, MS);
	assert_int_equal(work_without_commits(), 0);
}

/* Returns the open write of the log that has the queue. */
static struct persist_batch *open_write(void)
{
	for (unsigned i = 0; i < persist.nodes[0].shards; i++) {
		struct persist_disk *disk = &persist.nodes[0].disks[i];

		if (disk->durable == persist_durable(0, "q"))
			return &disk->batches[RP_DURABLE_LOG_WRITER];
	}
	fail();
	return NULL;
}

/* Completes the open write of a stalled disk. */
static void complete_write(void)
{
	assert_non_null(open_write()->ios);
	open_write()->done_ns = c->now_ns;
	/* Any command makes the shard run. */
	cluster_submit(c, 0, "q", RP_QUEUE_OPEN, text(""), text(""), NULL, NULL);
	cluster_run(c, 5 * MS);
}

static void a_message_does_not_wait_for_a_later_commit(void **state)
{
	prepare(1, 1, (struct rp_queue_policy){0});
	stall_disks();
	start_put("q");
	cluster_run(c, 5 * MS);
	ack(NULL);
	cluster_run(c, 5 * MS);
	assert_int_equal(received, 1);
	complete_write();
	assert_int_equal(confirmed, 1);
	assert_int_equal(received, 2);
}

/* Acks the worker's message without waiting, and checks that no write begins for the ack. */
static void ack_unawaited(void)
{
	/* Only a publisher with a session lets acks wait. */
	cluster_submit(c, 0, "q", RP_QUEUE_OPEN, text(""), text(""), NULL, NULL);
	cluster_run(c, 5 * MS);
	c->is_unawaited = true;
	ack(NULL);
	c->is_unawaited = false;
	cluster_run(c, LINGER_NS / 2);
	assert_null(open_write()->ios);
	assert_int_equal(confirmed, 0);
}

static void an_unawaited_ack_is_committed_by_itself_after_a_moment(void **state)
{
	prepare(1, 1, (struct rp_queue_policy){0});
	ack_unawaited();
	cluster_run(c, LINGER_NS / 2 + 2 * PERSIST_DISK_LATENCY_NS);
	assert_int_equal(confirmed, 1);
}

static void check_shared_sync(const char *queue)
{
	prepare(1, 1, (struct rp_queue_policy){0});
	start_put(queue);
	cluster_run(c, SEC);
	confirmed = 0;
	stall_disks();
	ack_unawaited();
	start_put(queue);
	cluster_run(c, 2 * MS);
	complete_write();
	assert_int_equal(confirmed, 2);
}

static void an_unawaited_ack_shares_the_sync_of_a_put(void **state)
{
	check_shared_sync("q");
}

static void an_unawaited_ack_shares_the_sync_of_another_queue(void **state)
{
	char name[] = "qa";

	while (rp_hash_pick(rp_queue_hash(name, 2), CLUSTER_SHARDS) !=
		rp_hash_pick(rp_queue_hash("q", 1), CLUSTER_SHARDS))
		name[1]++;
	check_shared_sync(name);
}

int main(int argc, char **argv)
{
#define TEST(name) cmocka_unit_test_teardown(name, finish)
	const struct CMUnitTest tests[] = {
		TEST(deliveries_pass_uncommitted_acks_for_a_limited_time),
		TEST(deliveries_pass_uncommitted_acks_with_three_copies),
		TEST(a_group_limit_waits_for_the_last_ack),
		TEST(a_last_permitted_delivery_waits_for_its_record),
		TEST(a_stored_job_waits_for_the_record_of_its_start),
		TEST(a_delivery_follows_a_held_redelivery_to_its_consumer),
		TEST(a_message_waits_for_its_own_commit),
		TEST(a_message_does_not_wait_for_a_later_commit),
		TEST(an_unawaited_ack_is_committed_by_itself_after_a_moment),
		TEST(an_unawaited_ack_shares_the_sync_of_a_put),
		TEST(an_unawaited_ack_shares_the_sync_of_another_queue),
	};

	/* An argument selects tests by a pattern, and shows the logs of those tests. */
	cmocka_set_test_filter(argv[1]);
	rp_log_set_level(argc > 1 ? RP_LOG_INFO : RP_LOG_CRIT);
	return cmocka_run_group_tests(tests, NULL, NULL);
}
