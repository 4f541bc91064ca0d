/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Tests workers with exact slots, deliveries that no handler has begun, and the fault mark.
 *
 * Node 0 dispatches the queue "q" and the reply queue "r". The workers are on node 1.
 */

#include <inttypes.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <cmocka.h>

#include <queue/inspect.h>

#include "cluster.h"

#define DISPATCHER 0
#define WORKER_NODE 1
#define EVENTS_MAX 4096
#define SETTLE_NS (20 * MS)
#define JOB_TTL_NS (600 * SEC)

/* Each client's uuid and first handle. */
enum client_id { WORKER = 1, OTHER, REQUESTER, CLIENT_END };

struct event {
	uint64_t number, id;
	uint32_t attempt; /* 0 for a revocation. */
};

static struct client {
	struct event events[EVENTS_MAX];
	unsigned count, deliveries;
	uint64_t handle;
} clients[CLIENT_END];

static struct client *const worker = &clients[WORKER];
static struct cluster cluster, *const c = &cluster;
static enum rp_qstatus last_status;
static uint64_t last_job;

#define BYTES_OF(x) ((struct rp_span){(const uint8_t *)&(x), sizeof(x)})

static const struct event *last_event(const struct client *client)
{
	assert_true(client->count > 0);
	return &client->events[client->count - 1];
}

static void on_event(uint64_t handle, uint64_t number, uint64_t id, uint32_t deliveries,
	const struct rp_message *m)
{
	struct client *client = &clients[handle % CLIENT_END];

	assert_true(client->count < EVENTS_MAX);
	if (client->count > 0)
		assert_true(number > last_event(client)->number);
	client->events[client->count++] = (struct event){number, id, deliveries};
	if (deliveries > 0)
		client->deliveries++;
}

static void on_ended(uint64_t handle, enum rp_queue_end reason)
{
	fail();
}

static bool is_stalled(uint64_t handle)
{
	return false;
}

static void on_result(void *ctx, const struct rp_queue_result *result)
{
	last_status = result->status;
}

static void settle(void)
{
	cluster_run(c, SETTLE_NS);
}

static enum rp_qstatus execute(unsigned node, const char *queue, enum rp_queue_command type,
	struct rp_span head, struct rp_span rest)
{
	last_status = RP_QSTATUS_COUNT;
	cluster_submit(c, node, queue, type, head, rest, on_result, NULL);
	settle();
	return last_status;
}

static void subscribe(enum client_id id, uint64_t revision, const char *settings)
{
	clients[id].handle += CLIENT_END;
	cluster_subscribe(c, WORKER_NODE, "q", id, clients[id].handle, revision, settings);
	settle();
}

static void configure(const struct rp_consumer_settings *settings)
{
	const struct rp_queue_subscription request = {.handle = worker->handle,
		.name = text("q"),
		.settings = *settings,
		.reconfigure = true};

	rp_queue_subscribe(cluster_engine(c, WORKER_NODE, "q"), &request, c->now_ns);
}

static void send_report(uint32_t slots, uint32_t busy, uint64_t event)
{
	configure(&(struct rp_consumer_settings){.exact_slots = true,
		.prefetch = slots,
		.stopped = slots == 0,
		.busy = busy,
		.busy_event = event});
}

static void report(uint32_t slots, uint32_t busy, uint64_t event)
{
	send_report(slots, busy, event);
	settle();
}

static void put(unsigned count)
{
	const struct rp_message m = {.key = text("k"), .value = text("v")};

	for (unsigned i = 0; i < count; i++)
		cluster_publish(c, DISPATCHER, "q", &m, NULL, NULL);
	settle();
}

/* The jobs have the keys "a", "b" and so on, and the ids 1, 2 and so on. */
static void submit_jobs(unsigned count)
{
	for (unsigned i = 0; i < count; i++) {
		const char key[] = {(char)('a' + last_job), '\0'};

		last_job++;
		cluster_submit_job(c, DISPATCHER, "q", "r", last_job, key, JOB_TTL_NS, NULL, NULL);
		settle();
	}
}

static void cancel(const char *key)
{
	const struct rp_queue_cancel ref = {.job.key_bytes = 1};

	assert_int_equal(
		execute(DISPATCHER, "q", RP_QUEUE_CANCEL, BYTES_OF(ref), text(key)), RP_Q_OK);
}

static enum rp_qstatus give_back(struct event delivery)
{
	const struct rp_queue_undeliver ref = {
		{{WORKER}, delivery.id}, delivery.number, .has_event = true};

	return execute(WORKER_NODE, "q", RP_QUEUE_UNDELIVER, BYTES_OF(ref), text(""));
}

/* Sends the only chunk of the job with the id `job`. An error has a code. */
static enum rp_qstatus finish(uint64_t job, uint32_t attempt, const char *code, uint8_t flags)
{
	const struct RP_PACKED {
		struct rp_queue_respond fixed;
		char key;
	} head = {{.job_id = job, .attempt = attempt, .count = 1, .key_bytes = 1},
		(char)('a' + job - 1)};
	const struct rp_message chunk = {.key = text(code),
		.flags = flags | RP_MESSAGE_FINAL | (code[0] ? RP_MESSAGE_FAILED : 0)};
	uint8_t batch[64];

	rp_message_write(batch, &chunk);
	return execute(WORKER_NODE, "r", RP_QUEUE_RESPOND, BYTES_OF(head),
		(struct rp_span){batch, rp_message_size(&chunk)});
}

static struct rp_queue_info queue_info(unsigned node)
{
	struct rp_queue_info info = {0};

	rp_queue_info(cluster_engine(c, node, "q"), text("q"), &info);
	return info;
}

static int setup(void **state)
{
	memset(clients, 0, sizeof(clients));
	for (unsigned id = WORKER; id < CLIENT_END; id++)
		clients[id].handle = id;
	last_job = 0;
	cluster_init(c, 1, 3);
	c->hooks = (struct cluster_hooks){on_event, on_ended, is_stalled};
	c->latency_ns = MS;
	for (unsigned node = 0; node < 3; node++)
		cluster_start(c, node);
	cluster_run(c, 5 * SEC);
	execute(DISPATCHER, "q", RP_QUEUE_PIN, text(""), text(""));
	cluster_subscribe(c, DISPATCHER, "r", REQUESTER, REQUESTER, 0, "");
	settle();
	return 0;
}

static int teardown(void **state)
{
	cluster_fini(c);
	return 0;
}

/* Gives the worker's only slot to a job, and cancels that job while another one waits. */
static void revoke_the_only_job(const char *settings)
{
	subscribe(WORKER, 0, settings);
	submit_jobs(2);
	cancel("a");
}

static void a_slot_is_free_only_when_the_handler_has_ended(void **state)
{
	revoke_the_only_job(";exact_slots;prefetch=1");
	assert_int_equal(last_event(worker)->attempt, 0);

	/* This report has crossed the revocation. */
	report(1, 0, worker->events[0].number);
	report(1, 1, last_event(worker)->number);
	cluster_run(c, SEC);
	assert_int_equal(worker->deliveries, 1);
	report(1, 0, last_event(worker)->number);
	assert_int_equal(worker->deliveries, 2);
}

static void a_worker_without_a_prefetch_keeps_its_one_slot_too(void **state)
{
	revoke_the_only_job(";exact_slots");
	assert_int_equal(worker->deliveries, 1);
}

static void a_revocation_frees_the_slot_of_another_worker_at_once(void **state)
{
	revoke_the_only_job(";prefetch=1");
	assert_int_equal(worker->deliveries, 2);
}

static void an_ack_timeout_and_a_purge_keep_the_slot(void **state)
{
	const struct rp_queue_purge all = {.end_id = UINT64_MAX};

	subscribe(WORKER, 0, ";exact_slots;prefetch=1;ack_timeout_ms=500");
	put(1);
	cluster_run(c, 2 * SEC);
	assert_int_equal(worker->deliveries, 1);
	report(1, 0, last_event(worker)->number);
	assert_int_equal(worker->deliveries, 2);

	assert_int_equal(
		execute(DISPATCHER, "q", RP_QUEUE_PURGE, BYTES_OF(all), text("")), RP_Q_OK);
	put(1);
	assert_int_equal(worker->deliveries, 2);
	report(1, 0, last_event(worker)->number);
	assert_int_equal(worker->deliveries, 3);
}

static void a_report_frees_slots_although_a_later_revocation_has_followed(void **state)
{
	uint64_t first_revocation;

	subscribe(WORKER, 0, ";exact_slots;prefetch=2");
	submit_jobs(4);
	cancel("a");
	first_revocation = last_event(worker)->number;
	cancel("b");
	report(2, 0, first_revocation);
	assert_int_equal(worker->deliveries, 3);
}

static void a_worker_changes_its_slots_and_gets_nothing_while_silent(void **state)
{
	subscribe(WORKER, 0, ";exact_slots;prefetch=0");
	put(10);
	assert_int_equal(worker->deliveries, 0);
	report(5, 2, 0);
	assert_int_equal(worker->deliveries, 3);
	configure(
		&(struct rp_consumer_settings){.exact_slots = true, .prefetch = 5, .silent = true});
	settle();
	assert_int_equal(worker->deliveries, 3);
	report(5, 0, 0);
	assert_int_equal(worker->deliveries, 5);
}

/* Each report comes sooner than an attach could be answered. */
static void frequent_reports_do_not_interrupt_the_deliveries(void **state)
{
	subscribe(WORKER, 0, ";exact_slots;prefetch=0");
	put(300);
	for (uint32_t slots = 1; slots <= 300; slots++) {
		send_report(slots, 0, 0);
		cluster_run(c, MS / 10);
	}
	assert_true(worker->deliveries > 200);
	settle();
	assert_int_equal(worker->deliveries, 300);
}

static void a_report_survives_a_reset(void **state)
{
	revoke_the_only_job(";exact_slots;prefetch=1");
	send_report(1, 0, last_event(worker)->number);
	cluster_reset(c, DISPATCHER, WORKER_NODE);
	cluster_run(c, SEC);
	assert_int_equal(worker->deliveries, 2);
}

static void a_kept_slot_moves_with_the_queue(void **state)
{
	revoke_the_only_job(";exact_slots;prefetch=1");
	/* The queue follows its only consumer, which has no unacked message. */
	cluster_run(c, 60 * SEC);
	assert_int_equal(queue_info(WORKER_NODE).depth, 1);
	assert_int_equal(worker->deliveries, 1);
	report(1, 0, last_event(worker)->number);
	assert_int_equal(worker->deliveries, 2);
}

static void a_worker_that_has_missed_a_revocation_is_asked_for_a_report(void **state)
{
	uint64_t revision;

	revoke_the_only_job(";exact_slots;prefetch=1");
	/* The revocation was lost in the socket, and the dispatcher no longer has it. */
	worker->count = 1;
	revision = last_event(worker)->number + 1;
	cluster_run(c, 120 * SEC);
	cluster_unsubscribe(c, WORKER_NODE, "q", worker->handle, RP_QUEUE_CLOSE_LOST);
	subscribe(WORKER, revision, ";exact_slots;prefetch=1");
	assert_int_equal(worker->deliveries, 1);
	report(1, 0, last_event(worker)->number);
	assert_int_equal(worker->deliveries, 2);
}

static void a_worker_that_starts_afresh_has_all_its_slots(void **state)
{
	revoke_the_only_job(";exact_slots;prefetch=1");
	cluster_unsubscribe(c, WORKER_NODE, "q", worker->handle, RP_QUEUE_CLOSE_LOST);
	subscribe(WORKER, 0, ";exact_slots;prefetch=1");
	assert_int_equal(worker->deliveries, 2);
}

static void the_report_of_a_worker_from_another_dispatcher_applies(void **state)
{
	const uint64_t foreign_event = 1ull << 50;
	char settings[64];

	snprintf(settings, sizeof(settings), ";exact_slots;prefetch=2;busy=1;busy_event=%" PRIu64,
		foreign_event);
	subscribe(WORKER, foreign_event + 1, settings);
	submit_jobs(3);
	cancel("a");
	assert_int_equal(worker->deliveries, 1);
	report(2, 0, last_event(worker)->number);
	assert_int_equal(worker->deliveries, 3);
}

static void a_returned_job_is_no_attempt_and_a_repetition_is_harmless(void **state)
{
	struct event first;

	subscribe(WORKER, 0, ";exact_slots;prefetch=1;deliveries_max=1");
	submit_jobs(1);
	first = *last_event(worker);
	assert_int_equal(give_back(first), RP_Q_OK);

	/* The job does not travel back and forth at full speed, whatever the worker reports. */
	configure(&(struct rp_consumer_settings){.exact_slots = true,
		.prefetch = 1,
		.deliveries_max = 1,
		.reruns_jobs = true,
		.busy_event = first.number});
	settle();
	assert_int_equal(worker->deliveries, 1);
	cluster_run(c, 100 * MS);
	assert_int_equal(worker->deliveries, 2);
	assert_int_equal(last_event(worker)->attempt, 1);

	assert_int_equal(give_back(first), RP_Q_EXISTS);
	assert_int_equal(finish(1, 1, "", 0), RP_Q_OK);
	assert_int_equal(queue_info(DISPATCHER).depth, 0);
}

static void a_job_that_was_on_its_way_to_a_lost_worker_is_no_attempt(void **state)
{
	struct client *other = &clients[OTHER];

	/* A job that such a worker may have got would fail. */
	subscribe(WORKER, 0, ";basic;prefetch=1");
	cluster_submit_job(c, DISPATCHER, "q", "r", 1, "a", JOB_TTL_NS, NULL, NULL);
	while (queue_info(DISPATCHER).unacked == 0)
		cluster_run(c, RP_NS_PER_US);
	assert_int_equal(worker->count, 0);
	cluster_unsubscribe(c, WORKER_NODE, "q", worker->handle, RP_QUEUE_CLOSE_CRASHED);
	subscribe(OTHER, 0, "");
	assert_int_equal(last_event(other)->attempt, 1);
}

static void a_rejected_job_waits_for_a_worker_that_is_not_ready(void **state)
{
	struct rp_queue_reject ref = {{{OTHER}}};

	subscribe(WORKER, 0, ";exact_slots;prefetch=0");
	subscribe(OTHER, 0, "");
	submit_jobs(1);
	ref.message.id = last_event(&clients[OTHER])->id;
	assert_int_equal(
		execute(WORKER_NODE, "q", RP_QUEUE_REJECT, BYTES_OF(ref), text("")), RP_Q_OK);
	cluster_run(c, SEC);
	assert_int_equal(clients[REQUESTER].count, 0);
	report(1, 0, 0);
	assert_int_equal(last_event(worker)->attempt, 2);

	/* With the last worker's rejection, the requester gets its answer at once. */
	ref.message.consumer[0] = WORKER;
	assert_int_equal(
		execute(WORKER_NODE, "q", RP_QUEUE_REJECT, BYTES_OF(ref), text("")), RP_Q_OK);
	assert_int_equal(clients[REQUESTER].count, 1);
}

static void add_failures(void *ctx, const struct rp_queue_consumer_info *info)
{
	if (info->dispatched && info->uuid[0] == WORKER)
		*(uint64_t *)ctx += info->worker.failures;
}

static uint64_t failures(void)
{
	const struct rp_queue_page page = {.rows_max = CLIENT_END};
	uint64_t count = 0;

	rp_queue_list_consumers(cluster_engine(c, DISPATCHER, "q"), &page, add_failures, &count);
	return count;
}

static void a_fault_reaches_the_dispatcher_of_the_job(void **state)
{
	subscribe(WORKER, 0, ";prefetch=5");
	submit_jobs(5);
	finish(1, 1, "", 0);
	finish(2, 1, "BAD_INPUT", 0);
	assert_int_equal(failures(), 0);
	finish(3, 1, "WORKER_ERROR", 0);
	finish(4, 1, "NO_BACKEND", RP_MESSAGE_FAULT);
	finish(5, 1, "", RP_MESSAGE_FAULT);
	assert_int_equal(failures(), 3);
}

static void an_ack_and_a_retry_can_be_marked_as_faults(void **state)
{
	const struct rp_queue_ack ack = {{WORKER}, RP_QUEUE_FAULT};
	struct rp_queue_retry ref = {{{WORKER}, .flags = RP_QUEUE_FAULT}};
	struct rp_queue_range range = {.count = 1};

	subscribe(WORKER, 0, "");
	put(2);
	range.first_id = worker->events[0].id;
	ref.message.id = worker->events[1].id;
	assert_int_equal(
		execute(WORKER_NODE, "q", RP_QUEUE_ACK, BYTES_OF(ack), BYTES_OF(range)), RP_Q_OK);
	assert_int_equal(
		execute(WORKER_NODE, "q", RP_QUEUE_RETRY, BYTES_OF(ref), text("")), RP_Q_OK);
	assert_int_equal(failures(), 2);
}

static void note_response(const struct event *delivery)
{
	const struct rp_queue_job_responded head = {delivery->id, delivery->attempt};

	assert_int_equal(
		execute(WORKER_NODE, "q", RP_QUEUE_JOB_RESPONDED, BYTES_OF(head), text("")),
		RP_Q_OK);
}

static void check_that_a_response_frees_one_slot(const char *settings)
{
	subscribe(WORKER, 0, settings);
	submit_jobs(4);
	note_response(&worker->events[0]);
	assert_int_equal(worker->deliveries, 2);

	/*
	 * The reply queue has not answered, so neither a repetition nor the next job frees a slot.
	 */
	note_response(&worker->events[0]);
	note_response(&worker->events[1]);
	assert_int_equal(worker->deliveries, 2);

	/* The end of the first job does not free its slot a second time. */
	assert_int_equal(finish(1, 1, "", 0), RP_Q_OK);
	assert_int_equal(worker->deliveries, 2);
	assert_int_equal(finish(2, 1, "", 0), RP_Q_OK);
	assert_int_equal(worker->deliveries, 3);
}

static void a_response_frees_the_slot_before_the_job_ends(void **state)
{
	check_that_a_response_frees_one_slot(";exact_slots;prefetch=1");
}

static void a_response_frees_the_slot_of_a_worker_without_a_prefetch(void **state)
{
	check_that_a_response_frees_one_slot("");
}

static void the_response_to_an_earlier_delivery_frees_no_slot(void **state)
{
	subscribe(WORKER, 0, ";prefetch=1");
	submit_jobs(2);
	note_response(&(struct event){.id = worker->events[0].id, .attempt = 2});
	note_response(&(struct event){.id = worker->events[0].id + 1, .attempt = 0});
	assert_int_equal(worker->deliveries, 1);
}

/* Sends the final chunk of job 1, and stops while the result is on its way back to `node`. */
static void decide_success(unsigned node)
{
	const struct RP_PACKED {
		struct rp_queue_respond fixed;
		char key;
	} head = {{.job_id = 1, .count = 1, .key_bytes = 1, .flags = RP_RESPOND_SETTLES}, 'a'};
	const struct rp_message chunk = {.flags = RP_MESSAGE_FINAL};
	uint8_t batch[64];

	subscribe(WORKER, 0, "");
	submit_jobs(1);
	note_response(&worker->events[0]);
	rp_message_write(batch, &chunk);
	cluster_submit(c, node, "r", RP_QUEUE_RESPOND, BYTES_OF(head),
		(struct rp_span){batch, rp_message_size(&chunk)}, on_result, NULL);
	for (unsigned i = 0; i < 10000 && clients[REQUESTER].count == 0; i++)
		cluster_run(c, MS / 1000);
	assert_int_equal(clients[REQUESTER].count, 1);
	assert_int_equal(queue_info(DISPATCHER).depth, 1);
}

static void check_that_the_job_ends_without_a_revocation(uint64_t within_ns)
{
	cluster_run(c, within_ns);
	assert_int_equal(queue_info(DISPATCHER).depth + queue_info(WORKER_NODE).depth, 0);
	assert_int_equal(worker->count, 1);
}

static void a_lost_result_is_repeated_and_settles_the_job(void **state)
{
	decide_success(WORKER_NODE);
	cluster_reset(c, WORKER_NODE, DISPATCHER);
	check_that_the_job_ends_without_a_revocation(10 * SETTLE_NS);
}

static void a_success_whose_settlement_is_lost_is_no_cancellation(void **state)
{
	decide_success(2);
	cluster_crash(c, 2);
	check_that_the_job_ends_without_a_revocation(30 * SEC);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		TEST(a_slot_is_free_only_when_the_handler_has_ended),
		TEST(a_worker_without_a_prefetch_keeps_its_one_slot_too),
		TEST(a_revocation_frees_the_slot_of_another_worker_at_once),
		TEST(an_ack_timeout_and_a_purge_keep_the_slot),
		TEST(a_report_frees_slots_although_a_later_revocation_has_followed),
		TEST(a_worker_changes_its_slots_and_gets_nothing_while_silent),
		TEST(frequent_reports_do_not_interrupt_the_deliveries),
		TEST(a_report_survives_a_reset),
		TEST(a_kept_slot_moves_with_the_queue),
		TEST(a_worker_that_has_missed_a_revocation_is_asked_for_a_report),
		TEST(a_worker_that_starts_afresh_has_all_its_slots),
		TEST(the_report_of_a_worker_from_another_dispatcher_applies),
		TEST(a_returned_job_is_no_attempt_and_a_repetition_is_harmless),
		TEST(a_job_that_was_on_its_way_to_a_lost_worker_is_no_attempt),
		TEST(a_rejected_job_waits_for_a_worker_that_is_not_ready),
		TEST(a_response_frees_the_slot_before_the_job_ends),
		TEST(a_response_frees_the_slot_of_a_worker_without_a_prefetch),
		TEST(the_response_to_an_earlier_delivery_frees_no_slot),
		TEST(a_lost_result_is_repeated_and_settles_the_job),
		TEST(a_success_whose_settlement_is_lost_is_no_cancellation),
		TEST(a_fault_reaches_the_dispatcher_of_the_job),
		TEST(an_ack_and_a_retry_can_be_marked_as_faults),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
