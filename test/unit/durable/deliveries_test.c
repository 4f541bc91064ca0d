/* SPDX-License-Identifier: Apache-2.0 */

/* Tests that delivery counts, retry times and ack deadlines are as durable as their messages. */

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>

#include <cmocka.h>

#include <base/util/log.h>
#include <queue/inspect.h>

#include "world.h"

#define NODES 3
#define HOUR (3600 * SEC)
/* An idle shard has made a checkpoint after this time. */
#define CHECKPOINT_NS (62 * SEC)
#define FAILOVER_NS (DEAD_AFTER_NS + SEC)
#define ACK_TIMEOUT ";ack_timeout_ms=100000"
#define SESSION ";names_deliveries" ACK_TIMEOUT
/* With a work budget of SMALL_WORK_MAX, a walk over this many messages takes several steps. */
#define MANY 400
#define SMALL_WORK_MAX 64

/* The first byte of a worker's uuid, which is also the handle of its subscription. */
enum { FIRST = 1, SECOND, LATE /* A further handle of FIRST. */, WORKER_END };

static struct cluster *const c = &world;
static struct rp_queue_policy policy;
static struct rp_queue_result last;
static bool done;
static struct worker {
	unsigned node, received;
	uint64_t id, event; /* Of the last delivery, and of the last event. */
	uint32_t deliveries;
	const char *settings;
	bool has_ended;
} workers[WORKER_END];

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

static void on_event(uint64_t handle, uint64_t event, uint64_t id, uint32_t deliveries,
	const struct rp_message *m)
{
	struct worker *w = &workers[handle];

	w->event = event;
	if (deliveries == 0)
		return;
	w->received++;
	w->id = id;
	w->deliveries = deliveries;
}

static void on_ended(uint64_t handle, enum rp_queue_end reason)
{
	workers[handle].has_ended = true;
}

/* Runs the cluster. A worker whose subscription ends resumes at once, as a client would. */
static void run(uint64_t for_ns)
{
	for (uint64_t end_ns = c->now_ns + for_ns; c->now_ns < end_ns;) {
		cluster_run(c, RP_MIN(end_ns - c->now_ns, SEC));
		for (unsigned i = FIRST; i < WORKER_END; i++) {
			struct worker *w = &workers[i];

			if (w->has_ended)
				cluster_subscribe(c, w->node, "q", i, i, w->event + 1, w->settings);
			w->has_ended = false;
		}
	}
}

static void subscribe(unsigned worker, unsigned node, const char *settings)
{
	workers[worker] = (struct worker){.node = node, .settings = settings};
	cluster_subscribe(c, node, "q", worker, worker, 0, settings);
	run(100 * MS);
}

static void put(void)
{
	cluster_publish(c, 0, "q", &(struct rp_message){.key = text("k"), .value = text("v")},
		on_done, NULL);
	assert_int_equal(await(), RP_Q_OK);
}

/* Sends a command of a worker for the last message of the worker FIRST. */
static enum rp_qstatus send_for(
	unsigned worker, unsigned node, enum rp_queue_command type, uint64_t delay_ns)
{
	const struct rp_queue_message_ref ref = {{worker}, workers[FIRST].id};

	cluster_submit(c, node, "q", type, message_command(type, ref, delay_ns / MS), text(""),
		on_done, NULL);
	return await();
}

static void retry(uint64_t delay_ns)
{
	assert_int_equal(send_for(FIRST, workers[FIRST].node, RP_QUEUE_RETRY, delay_ns), RP_Q_OK);
}

static struct rp_queue_info info(void)
{
	struct rp_queue_info out = {0};

	rp_queue_info(cluster_engine(c, persist_dispatcher("q"), "q"), text("q"), &out);
	return out;
}

/* Returns the first or the second node after the dispatcher. */
static unsigned follower(unsigned which)
{
	return (persist_dispatcher("q") + which) % NODES;
}

static void start_all(void)
{
	for (unsigned i = 0; i < c->node_count; i++) {
		if (!c->nodes[i].up)
			cluster_start(c, i);
	}
	run(8 * SEC);
}

static void restart_all(void)
{
	for (unsigned i = 0; i < c->node_count; i++)
		cluster_crash(c, i);
	start_all();
}

static void fail_over(void)
{
	cluster_crash(c, persist_dispatcher("q"));
	run(FAILOVER_NS);
}

/* Starts a cluster whose queue has one message. */
static void start_with(unsigned nodes, enum rp_queue_durability durability)
{
	world_init(1, nodes);
	policy = (struct rp_queue_policy){.match = "q", .durability = durability};
	c->policies = &policy;
	c->policy_count = 1;
	c->hooks = (struct cluster_hooks){on_event, on_ended};
	memset(workers, 0, sizeof(workers));
	start_all();
	put();
	run(SEC);
}

/* Checks that a new worker gets the message at about `at_ns`, and not earlier. */
static void expect_delivery_at(unsigned node, uint64_t at_ns, uint32_t deliveries)
{
	subscribe(SECOND, node, "");
	run(at_ns - SEC - c->now_ns);
	assert_int_equal(workers[SECOND].received, 0);
	run(2 * SEC);
	assert_int_equal(workers[SECOND].received, 1);
	assert_int_equal(workers[SECOND].deliveries, deliveries);
}

static int finish(void **state)
{
	world_fini();
	return 0;
}

/* ---- Retries ---- */

static void a_retry_survives_the_log_and_the_index(void **state)
{
	uint64_t due_ns;

	start_with(1, RP_QUEUE_DISK);
	subscribe(FIRST, 0, "");
	retry(400 * SEC);
	due_ns = c->now_ns + 400 * SEC;
	for (unsigned i = 0; i < 3; i++) {
		restart_all();
		run(CHECKPOINT_NS);
	}
	expect_delivery_at(0, due_ns, 2);
}

static void a_refill_corrects_a_mark(void **state)
{
	unsigned absent, other;
	uint64_t due_ns;

	start_with(NODES, RP_QUEUE_DISK);
	absent = follower(1);
	other = follower(2);
	cluster_crash(c, absent);
	subscribe(FIRST, persist_dispatcher("q"), "");
	run(FAILOVER_NS);
	retry(200 * SEC);
	due_ns = c->now_ns + 200 * SEC;
	cluster_unsubscribe(c, workers[FIRST].node, "q", FIRST, RP_QUEUE_CLOSE_LEFT);
	start_all();
	run(10 * SEC);
	/* Only the refilled copy has the latest position. */
	cluster_crash(c, other);
	run(FAILOVER_NS);
	cluster_crash(c, persist_dispatcher("q"));
	start_all();
	expect_delivery_at(absent, due_ns, 2);
}

static void a_refill_brings_a_message_with_its_wait(void **state)
{
	uint64_t due_ns;

	start_with(NODES, RP_QUEUE_REPLICATED);
	subscribe(FIRST, 0, "");
	retry(200 * SEC);
	due_ns = c->now_ns + 200 * SEC;
	/* In the end, every copy has been filled from nothing. */
	for (unsigned node = 0; node < NODES; node++) {
		cluster_crash(c, node);
		run(FAILOVER_NS);
		start_all();
		run(10 * SEC);
	}
	expect_delivery_at(0, due_ns, 2);
}

static void failures_count_across_restarts(void **state)
{
	start_with(1, RP_QUEUE_DISK);
	for (uint32_t attempt = 1; attempt <= 3; attempt++) {
		subscribe(FIRST, 0, ";deliveries_max=3;prefetch=1");
		run(30 * SEC);
		assert_int_equal(workers[FIRST].deliveries, attempt);
		retry(20 * SEC);
		restart_all();
	}
	assert_int_equal(info().parked, 1);
}

static void a_conversion_keeps_a_retry_and_a_delivery(void **state)
{
	uint64_t due_ns;

	start_with(1, RP_QUEUE_MEMORY);
	subscribe(FIRST, 0, ";ack_timeout_ms=1000000");
	retry(100 * SEC);
	due_ns = c->now_ns + 100 * SEC;
	put();
	policy.durability = RP_QUEUE_DISK;
	cluster_set_policies(c, 0, &policy, 1);
	run(10 * SEC);
	restart_all();
	assert_int_equal(info().unacked, 1);
	expect_delivery_at(0, due_ns, 2);
}

static void a_dispatcher_that_resigns_keeps_the_waits(void **state)
{
	unsigned dispatcher;

	start_with(NODES, RP_QUEUE_DISK);
	dispatcher = persist_dispatcher("q");
	subscribe(FIRST, dispatcher, ";ack_timeout_ms=1000000");
	retry(HOUR);
	put();
	run(SEC);
	cluster_crash(c, (dispatcher + 1) % NODES);
	cluster_crash(c, (dispatcher + 2) % NODES);
	/* The dispatcher cannot commit this put, and gives its log back to the copy. */
	cluster_publish(c, dispatcher, "q", &(struct rp_message){.key = text("k")}, NULL, NULL);
	run(CHECKPOINT_NS);
	start_all();
	run(20 * SEC);
	assert_int_equal(info().unacked, info().depth - 1);
	assert_int_equal(info().delayed, 1);
	assert_int_equal(workers[FIRST].deliveries, 1);
}

static void a_dispatcher_that_resigns_stores_many_waits_in_steps(void **state)
{
	unsigned dispatcher;

	start_with(NODES, RP_QUEUE_DISK);
	c->work_max = SMALL_WORK_MAX;
	restart_all();
	dispatcher = persist_dispatcher("q");
	/* A retry keeps its entry while a consumer group counts the message. */
	subscribe(FIRST, dispatcher, ";group=g;pending_max=1000000;ack_timeout_ms=1000000");
	for (unsigned i = 0; i < MANY; i++) {
		retry(HOUR);
		put();
		run(10 * MS);
	}
	run(SEC);
	cluster_crash(c, (dispatcher + 1) % NODES);
	cluster_crash(c, (dispatcher + 2) % NODES);
	cluster_publish(c, dispatcher, "q", &(struct rp_message){.key = text("k")}, NULL, NULL);
	run(CHECKPOINT_NS);
	start_all();
	run(20 * SEC);
	assert_int_equal(info().delayed, MANY);
	assert_int_equal(info().unacked, info().depth - MANY);
	assert_int_equal(workers[FIRST].deliveries, 1);
}

/* ---- Deliveries ---- */

static void a_quick_ack_writes_no_mark(void **state)
{
	uint64_t bytes;

	start_with(1, RP_QUEUE_DISK);
	bytes = persist_disk_bytes(0);
	subscribe(FIRST, 0, "");
	assert_int_equal(workers[FIRST].received, 1);
	assert_int_equal(persist_disk_bytes(0), bytes);
	run(900 * MS);
	assert_true(persist_disk_bytes(0) > bytes);
}

static void a_last_delivery_is_not_repeated_after_a_crash(void **state)
{
	start_with(1, RP_QUEUE_DISK);
	subscribe(FIRST, 0, ";deliveries_max=1");
	assert_int_equal(workers[FIRST].received, 1);
	restart_all();
	subscribe(SECOND, 0, "");
	run(30 * SEC);
	assert_int_equal(workers[SECOND].received, 0);
	assert_int_equal(info().parked, 1);
}

static void an_ack_deadline_survives_with_its_progress(void **state)
{
	uint64_t deadline_ns;

	start_with(1, RP_QUEUE_DISK);
	subscribe(FIRST, 0, ACK_TIMEOUT);
	run(CHECKPOINT_NS);
	assert_int_equal(send_for(FIRST, 0, RP_QUEUE_EXTEND, 0), RP_Q_OK);
	deadline_ns = c->now_ns + 100 * SEC;
	run(SEC);
	restart_all();
	assert_int_equal(info().unacked, 1);
	assert_int_equal(send_for(SECOND, 0, RP_QUEUE_EXTEND, 0), RP_Q_NOT_HOLDER);
	expect_delivery_at(0, deadline_ns, 2);
}

static void a_connected_worker_keeps_its_message_through_failovers(void **state)
{
	unsigned node;

	start_with(NODES, RP_QUEUE_DISK);
	node = follower(1);
	subscribe(FIRST, node, "");
	run(SEC);
	subscribe(SECOND, node, "");
	fail_over();
	start_all();
	cluster_set_mode(c, persist_dispatcher("q"), RP_QUEUES_DRAINING);
	run(5 * SEC);
	for (unsigned i = 0; i < NODES; i++)
		cluster_set_mode(c, i, RP_QUEUES_SERVING);
	run(600 * SEC);
	assert_int_equal(workers[FIRST].received, 1);
	assert_int_equal(workers[SECOND].received, 0);

	/* A closed connection still releases the message at once. */
	cluster_unsubscribe(c, node, "q", FIRST, RP_QUEUE_CLOSE_CRASHED);
	run(SEC);
	assert_int_equal(workers[SECOND].deliveries, 2);
}

/* Records a delivery, restarts the node, and lets the worker come back from the event `from`. */
static void come_back_from(uint64_t from)
{
	run(SEC);
	cluster_crash(c, 0);
	start_all();
	cluster_subscribe(c, 0, "q", FIRST, FIRST, from, "");
}

static void a_delivery_that_never_arrived_is_repeated(void **state)
{
	/* The client gets nothing from the first dispatcher, whose events begin after a gap. */
	const uint64_t from = 1001;

	start_with(1, RP_QUEUE_DISK);
	policy.resume_ns = HOUR;
	cluster_set_policies(c, 0, &policy, 1);
	cluster_subscribe(c, 0, "q", FIRST, FIRST, from, "");
	come_back_from(from);
	run(SEC);
	assert_int_equal(workers[FIRST].received, 2);
	assert_int_equal(workers[FIRST].deliveries, 1);
}

static void a_new_client_with_the_same_uuid_adopts_nothing(void **state)
{
	start_with(1, RP_QUEUE_DISK);
	policy.resume_ns = 20 * SEC;
	cluster_set_policies(c, 0, &policy, 1);
	subscribe(FIRST, 0, "");
	come_back_from(0);
	put();
	run(SEC);
	workers[FIRST].has_ended = true;
	run(30 * SEC);
	assert_int_equal(workers[FIRST].received, 3);
}

static void a_message_returns_if_a_recovery_has_lost_its_retry(void **state)
{
	unsigned outdated, holder, node;

	start_with(NODES, RP_QUEUE_DISK);
	holder = (unsigned)persist_dispatcher("q");
	outdated = follower(1);
	node = follower(2);
	subscribe(FIRST, node, "");
	run(SEC);
	cluster_crash(c, outdated);
	run(FAILOVER_NS);
	retry(HOUR);
	cluster_crash(c, holder);
	cluster_crash(c, node);
	persist_wipe(node);
	cluster_start(c, outdated);
	cluster_start(c, node);
	workers[FIRST].has_ended = true;
	run(FAILOVER_NS);
	for (unsigned i = 0; i < 20; i++) {
		rp_durable_accept_loss(persist_durable(outdated, "q"), text("q"), c->now_ns);
		run(SEC);
	}
	run(2 * RESUME_NS);
	assert_int_equal(workers[FIRST].received, 2);
}

static void a_message_returns_if_its_ack_fails_in_a_failover(void **state)
{
	unsigned node;

	start_with(NODES, RP_QUEUE_DISK);
	node = follower(1);
	subscribe(FIRST, node, "");
	run(SEC);
	cluster_crash(c, persist_dispatcher("q"));
	cluster_ack(c, node, "q", FIRST, workers[FIRST].id, 1, on_done, NULL);
	assert_int_equal(await(), RP_Q_UNREACHABLE);
	run(FAILOVER_NS + 2 * RESUME_NS);
	assert_int_equal(workers[FIRST].deliveries, 2);
}

static void progress_keeps_a_message_without_a_consumer(void **state)
{
	unsigned node;

	start_with(NODES, RP_QUEUE_DISK);
	node = follower(1);
	subscribe(FIRST, persist_dispatcher("q"), "");
	run(SEC);
	subscribe(SECOND, node, "");
	fail_over();
	for (unsigned i = 0; i < 10; i++) {
		assert_int_equal(send_for(FIRST, node, RP_QUEUE_EXTEND, 0), RP_Q_OK);
		run(RESUME_NS - SEC);
	}
	assert_int_equal(workers[SECOND].received, 0);
	run(2 * SEC);
	assert_int_equal(workers[SECOND].deliveries, 2);
}

static void a_delivery_outlasts_the_stop_of_its_workers_node(void **state)
{
	uint64_t deadline_ns;

	start_with(NODES, RP_QUEUE_DISK);
	subscribe(FIRST, follower(1), ACK_TIMEOUT);
	deadline_ns = c->now_ns + 100 * SEC;
	cluster_unsubscribe(c, follower(1), "q", FIRST, RP_QUEUE_CLOSE_EVICTED);
	run(20 * SEC);
	/* A handover passes the message on. */
	cluster_set_mode(c, persist_dispatcher("q"), RP_QUEUES_DRAINING);
	run(5 * SEC);
	expect_delivery_at(persist_dispatcher("q"), deadline_ns, 2);
}

static void an_ack_timeout_does_not_extend_the_resume_time(void **state)
{
	start_with(NODES, RP_QUEUE_DISK);
	subscribe(FIRST, follower(1), SESSION);
	subscribe(SECOND, follower(2), "");
	cluster_unsubscribe(c, follower(1), "q", FIRST, RP_QUEUE_CLOSE_EVICTED);
	run(DEAD_AFTER_NS + RESUME_NS - SEC);
	assert_int_equal(workers[SECOND].received, 0);
	run(2 * SEC);
	assert_int_equal(workers[SECOND].deliveries, 2);
}

static void a_named_delivery_stays_until_the_ack_timeout(void **state)
{
	start_with(NODES, RP_QUEUE_DISK);
	subscribe(FIRST, follower(1), SESSION);
	run(SEC);
	fail_over();
	assert_int_equal(send_for(FIRST, workers[FIRST].node, RP_QUEUE_EXTEND, 0), RP_Q_OK);
	run(99 * SEC);
	assert_int_equal(workers[FIRST].received, 1);
	run(2 * SEC);
	assert_int_equal(workers[FIRST].received, 2);
}

static void a_delivery_that_never_arrived_uses_no_attempt(void **state)
{
	const char *settings = SESSION ";deliveries_max=1";
	const uint64_t from = 1001;

	start_with(1, RP_QUEUE_DISK);
	policy.resume_ns = HOUR;
	cluster_set_policies(c, 0, &policy, 1);
	cluster_subscribe(c, 0, "q", FIRST, FIRST, from, settings);
	run(SEC);
	restart_all();
	cluster_subscribe(c, 0, "q", FIRST, FIRST, from, settings);
	run(SEC);
	assert_int_equal(workers[FIRST].received, 2);
	assert_int_equal(workers[FIRST].deliveries, 1);
}

/* Lets a resume from before a last delivery reach a new dispatcher, which SECOND is waiting at. */
static void resume_late(const char *settings)
{
	const uint64_t from = 1000000001;

	start_with(1, RP_QUEUE_DISK);
	policy.resume_ns = 30 * SEC;
	cluster_set_policies(c, 0, &policy, 1);
	workers[FIRST].settings = settings;
	cluster_subscribe(c, 0, "q", FIRST, FIRST, from, settings);
	run(SEC);
	assert_int_equal(workers[FIRST].received, 1);
	restart_all();
	/* The live worker has none of the events that the late resume attracts. */
	cluster_subscribe(c, 0, "q", FIRST, LATE, from, settings);
	cluster_subscribe(c, 0, "q", SECOND, SECOND, 0, "");
	run(100 * MS);
	cluster_unsubscribe(c, 0, "q", LATE, RP_QUEUE_CLOSE_LOST);
}

static void a_late_resume_leaves_a_last_delivery_with_its_worker(void **state)
{
	resume_late(SESSION ";deliveries_max=1");
	cluster_subscribe(
		c, 0, "q", FIRST, FIRST, workers[FIRST].event + 1, workers[FIRST].settings);
	run(60 * SEC);
	assert_int_equal(workers[FIRST].received, 1);
	assert_int_equal(workers[SECOND].received, 0);
	assert_int_equal(send_for(FIRST, 0, RP_QUEUE_EXTEND, 0), RP_Q_OK);
}

static void a_last_delivery_is_parked_if_only_a_late_resume_arrives(void **state)
{
	resume_late(";deliveries_max=1");
	run(60 * SEC);
	assert_int_equal(workers[SECOND].received, 0);
	assert_int_equal(info().parked, 1);
}

static void a_repeated_command_does_not_end_the_next_delivery(void **state)
{
	struct rp_queue_retry again;
	struct rp_queue_reject reject;

	start_with(1, RP_QUEUE_DISK);
	subscribe(FIRST, 0, "");
	again = (struct rp_queue_retry){{{FIRST}, workers[FIRST].id}, .attempt = 1};
	reject = (struct rp_queue_reject){again.message, .attempt = 1};
	for (unsigned i = 0; i < 2; i++) {
		cluster_submit(
			c, 0, "q", RP_QUEUE_RETRY, RP_COMMAND_SPAN(again), text(""), on_done, NULL);
		assert_int_equal(await(), i == 0 ? RP_Q_OK : RP_Q_EXISTS);
		run(SEC);
	}
	cluster_submit(
		c, 0, "q", RP_QUEUE_REJECT, RP_COMMAND_SPAN(reject), text(""), on_done, NULL);
	assert_int_equal(await(), RP_Q_EXISTS);
	assert_int_equal(workers[FIRST].received, 2);

	/* No later delivery tells a worker that another worker has the message. */
	subscribe(SECOND, 0, "");
	cluster_unsubscribe(c, 0, "q", FIRST, RP_QUEUE_CLOSE_LEFT);
	run(SEC);
	cluster_submit(c, 0, "q", RP_QUEUE_RETRY, RP_COMMAND_SPAN(again), text(""), on_done, NULL);
	assert_int_equal(await(), RP_Q_NOT_HOLDER);
}

static void a_worker_can_report_progress_after_a_long_absence(void **state)
{
	start_with(1, RP_QUEUE_DISK);
	policy.resume_ns = HOUR;
	cluster_set_policies(c, 0, &policy, 1);
	subscribe(FIRST, 0, SESSION);
	cluster_unsubscribe(c, 0, "q", FIRST, RP_QUEUE_CLOSE_LOST);
	run(200 * SEC);
	cluster_subscribe(c, 0, "q", FIRST, FIRST, workers[FIRST].event + 1, SESSION);
	run(100 * MS);
	assert_int_equal(send_for(FIRST, 0, RP_QUEUE_EXTEND, 0), RP_Q_OK);
	run(50 * SEC);
	assert_int_equal(workers[FIRST].received, 1);
}

static void progress_reports_do_not_grow_the_files(void **state)
{
	start_with(1, RP_QUEUE_DISK);
	for (unsigned i = 0; i < 99; i++)
		put();
	subscribe(FIRST, 0, ACK_TIMEOUT);
	/* Each report is recorded for all messages of the run, which makes several MiB. */
	for (unsigned i = 0; i < 2000; i++) {
		assert_int_equal(send_for(FIRST, 0, RP_QUEUE_EXTEND, 0), RP_Q_OK);
		run(SEC);
		assert_true(persist_disk_bytes(0) < 4 * persist.file_bytes);
	}
}

static void a_memory_queue_leaves_a_delivery_with_the_member_of_a_group(void **state)
{
	uint64_t deadline_ns;

	start_with(NODES, RP_QUEUE_MEMORY);
	subscribe(FIRST, 1, ";group=g" ACK_TIMEOUT);
	deadline_ns = c->now_ns + 100 * SEC;
	cluster_unsubscribe(c, 1, "q", FIRST, RP_QUEUE_CLOSE_EVICTED);
	run(20 * SEC);
	/* A transfer passes the message on, wherever the queue is by now. */
	cluster_set_mode(c, 0, RP_QUEUES_DRAINING);
	cluster_set_mode(c, 1, RP_QUEUES_DRAINING);
	run(5 * SEC);
	assert_int_equal(cluster_totals(c, 2).local_queues, 1);
	expect_delivery_at(2, deadline_ns, 2);
}

int main(int argc, char **argv)
{
#define TEST(name) cmocka_unit_test_teardown(name, finish)
	const struct CMUnitTest tests[] = {
		TEST(a_retry_survives_the_log_and_the_index),
		TEST(a_refill_corrects_a_mark),
		TEST(a_refill_brings_a_message_with_its_wait),
		TEST(failures_count_across_restarts),
		TEST(a_conversion_keeps_a_retry_and_a_delivery),
		TEST(a_dispatcher_that_resigns_keeps_the_waits),
		TEST(a_dispatcher_that_resigns_stores_many_waits_in_steps),
		TEST(a_quick_ack_writes_no_mark),
		TEST(a_last_delivery_is_not_repeated_after_a_crash),
		TEST(an_ack_deadline_survives_with_its_progress),
		TEST(a_connected_worker_keeps_its_message_through_failovers),
		TEST(a_delivery_that_never_arrived_is_repeated),
		TEST(a_message_returns_if_a_recovery_has_lost_its_retry),
		TEST(a_new_client_with_the_same_uuid_adopts_nothing),
		TEST(a_message_returns_if_its_ack_fails_in_a_failover),
		TEST(progress_keeps_a_message_without_a_consumer),
		TEST(a_delivery_outlasts_the_stop_of_its_workers_node),
		TEST(a_memory_queue_leaves_a_delivery_with_the_member_of_a_group),
		TEST(an_ack_timeout_does_not_extend_the_resume_time),
		TEST(a_named_delivery_stays_until_the_ack_timeout),
		TEST(a_delivery_that_never_arrived_uses_no_attempt),
		TEST(a_late_resume_leaves_a_last_delivery_with_its_worker),
		TEST(a_last_delivery_is_parked_if_only_a_late_resume_arrives),
		TEST(a_repeated_command_does_not_end_the_next_delivery),
		TEST(a_worker_can_report_progress_after_a_long_absence),
		TEST(progress_reports_do_not_grow_the_files),
	};

	/* An argument selects tests by a pattern, and shows the logs of those tests. */
	cmocka_set_test_filter(argv[1]);
	rp_log_set_level(argc > 1 ? RP_LOG_INFO : RP_LOG_CRIT);
	return cmocka_run_group_tests(tests, NULL, NULL);
}
