/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Tasks and their outcomes in the queue engine. Most scenarios run on a memory queue and on a queue
 * on disk, in a simulated cluster of three nodes.
 */

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#include <cmocka.h>

#include <base/util/log.h>
#include <queue/inspect.h>
#include <queue/state.h>

#include "world.h"

#define ALICE 11
#define BOB 12
#define WORKER 1
#define DELIVERIES_MAX 2048
#define LARGE_BYTES (1u << 20)
#define HOUR_MS (3600 * 1000)
/* An idle shard has made a checkpoint after this time. */
#define CHECKPOINT_NS (62 * SEC)

/* The result of a command, and the report in that result. */
struct answer {
	bool is_done;
	enum rp_qstatus status;
	uint32_t count;
	enum rp_task_state state;
	uint32_t attempt;
	size_t result_bytes;
	char code[RP_TASK_CODE_BYTES_MAX + 1], reason[RP_QUEUE_REASON_BYTES_MAX + 1], result[32];
	struct rp_queue_counts stat;
};

static struct cluster *const c = &world;
static struct rp_queue_policy policy;
static struct answer last;
static uint8_t large[LARGE_BYTES + 1];

/* The next submissions use these settings. */
static struct rp_fields fields;
static size_t payload_bytes;
static int id_bytes;
static unsigned home; /* The node of the clients. */

/* These variables record the worker's deliveries and revocations. */
static uint64_t delivered[DELIVERIES_MAX], revoked_id, last_event, last_handle;
static unsigned delivered_count;
static bool acks_at_once;

static struct rp_span span_of(const void *data, size_t bytes)
{
	return (struct rp_span){data, bytes};
}

static void on_event(uint64_t handle, uint64_t event, uint64_t id, uint32_t deliveries,
	const struct rp_message *m)
{
	last_event = event;
	if (deliveries == 0) {
		if (id != 0)
			revoked_id = id;
		return;
	}
	delivered[delivered_count % DELIVERIES_MAX] = id;
	delivered_count++;
	if (acks_at_once)
		cluster_ack(c, home, "q", WORKER, id, 1, NULL, NULL);
}

static void on_ended(uint64_t handle, enum rp_queue_end reason)
{
}

static void copy_text(char *out, size_t size, struct rp_span s)
{
	snprintf(out, size, "%.*s", (int)s.length, s.length > 0 ? (const char *)s.data : "");
}

static void on_result(void *ctx, const struct rp_queue_result *result)
{
	struct answer *a = ctx;

	assert_false(a->is_done);
	*a = (struct answer){.is_done = true, .status = result->status, .count = result->count};
	if (result->data.length == sizeof(a->stat))
		memcpy(&a->stat, result->data.data, sizeof(a->stat));
}

static void on_report(void *ctx, const struct rp_queue_result *result)
{
	struct answer *a = ctx;
	struct rp_task_report report;

	on_result(ctx, result);
	if (result->status != RP_Q_OK)
		return;
	assert_true(rp_task_report_read(&report, result->data));
	a->state = report.state;
	a->attempt = report.attempt;
	a->result_bytes = report.result.length;
	copy_text(a->code, sizeof(a->code), report.code);
	copy_text(a->reason, sizeof(a->reason), report.reason);
	copy_text(a->result, sizeof(a->result), report.result);
}

static enum rp_qstatus await(struct answer *a)
{
	for (unsigned i = 0; !a->is_done && i < 20000; i++)
		cluster_run(c, MS);
	assert_true(a->is_done);
	return a->status;
}

static enum rp_qstatus command(enum rp_queue_command type, struct rp_span head, struct rp_span rest)
{
	last.is_done = false;
	cluster_submit(c, home, "q", type, head, rest, on_result, &last);
	return await(&last);
}

/* Encodes a task in memory that the next call reuses. */
static struct rp_span encode(const char *id)
{
	static uint8_t encoded_fields[512], bytes[LARGE_BYTES + 1024];
	struct rp_message m = {.key = text(id), .value = {large, payload_bytes}};

	m.flags = rp_fields_write(encoded_fields, &fields);
	m.fields = span_of(encoded_fields, rp_fields_size(&fields));
	rp_message_write(bytes, &m);
	return span_of(bytes, rp_message_size(&m));
}

static enum rp_qstatus submit(const char *id)
{
	const struct rp_queue_task_submit request = {.caller.user = fields.task.submitter};

	return command(RP_QUEUE_TASK_SUBMIT, span_of(&request, sizeof(request)), encode(id));
}

static const char *id_of(unsigned number)
{
	static char id[64];

	snprintf(id, sizeof(id), "t%0*u", id_bytes - 1, number);
	return id;
}

/* Submits the tasks from `first` up to `end`, without waiting for each confirmation. */
static void submit_range(unsigned first, unsigned end)
{
	const struct rp_queue_task_submit request = {.caller.user = ALICE};

	for (unsigned i = first; i < end; i++) {
		if (i % 200 == 0 || i + 1 == end)
			assert_int_equal(submit(id_of(i)), RP_Q_OK);
		else
			cluster_submit(c, home, "q", RP_QUEUE_TASK_SUBMIT,
				span_of(&request, sizeof(request)), encode(id_of(i)), NULL, NULL);
	}
}

static void ask(unsigned node, enum rp_queue_command type, struct rp_queue_task_get request,
	const char *id, struct answer *a)
{
	const struct rp_queue_task_cancel cancel = {request.caller};
	struct rp_span head =
		type == RP_QUEUE_TASK_GET ? RP_COMMAND_SPAN(request) : RP_COMMAND_SPAN(cancel);

	a->is_done = false;
	cluster_submit(c, node, "q", type, head, text(id), on_report, a);
}

static void start_wait(unsigned node, const char *id, struct answer *a)
{
	ask(node, RP_QUEUE_TASK_GET,
		(struct rp_queue_task_get){{ALICE}, RP_TASK_WAIT_MS_MAX, RP_TASK_WANT_RESULT}, id,
		a);
}

static enum rp_qstatus get(const char *id)
{
	ask(home, RP_QUEUE_TASK_GET, (struct rp_queue_task_get){{ALICE}, 0, RP_TASK_WANT_RESULT},
		id, &last);
	return await(&last);
}

static enum rp_qstatus cancel(const char *id)
{
	ask(home, RP_QUEUE_TASK_CANCEL, (struct rp_queue_task_get){{ALICE}}, id, &last);
	return await(&last);
}

#define assert_task(id, expected_state, expected_attempt, expected_code) \
	do {                                                             \
		assert_int_equal(get(id), RP_Q_OK);                      \
		assert_int_equal(last.state, expected_state);            \
		assert_int_equal(last.attempt, expected_attempt);        \
		assert_string_equal(last.code, expected_code);           \
	} while (0)

/* Sends a command of the worker about its latest delivery. */
static enum rp_qstatus respond(
	enum rp_queue_command type, bool has_code, uint32_t delay_ms, struct rp_span rest)
{
	const struct rp_queue_message_ref ref = {
		{WORKER}, delivered[(delivered_count - 1) % DELIVERIES_MAX]};
	const struct rp_queue_retry retry = {ref, delay_ms, .has_code = has_code};
	const struct rp_queue_finish finish = {ref, .is_failure = has_code};

	if (type == RP_QUEUE_RETRY)
		return command(type, RP_COMMAND_SPAN(retry), rest);
	if (type == RP_QUEUE_FINISH)
		return command(type, RP_COMMAND_SPAN(finish), rest);
	return command(type, message_command(type, ref, 0), rest);
}

static enum rp_qstatus complete(struct rp_span result)
{
	return respond(RP_QUEUE_FINISH, 0, 0, result);
}

static void start_worker(const char *settings)
{
	last_handle++;
	cluster_subscribe(c, home, "q", WORKER, last_handle, 0, settings);
	cluster_run(c, 2 * SEC);
}

static void stop_worker(enum rp_queue_close how)
{
	cluster_unsubscribe(c, home, "q", last_handle, how);
	cluster_run(c, 100 * MS);
}

static unsigned dispatcher(struct rp_queue_info *info)
{
	for (unsigned i = 0; i < c->node_count; i++) {
		if (c->nodes[i].up && rp_queue_info(cluster_engine(c, i, "q"), text("q"), info) &&
			info->local)
			return i;
	}
	fail_msg("the queue has no dispatcher");
	return 0;
}

static struct rp_queue_info info(void)
{
	struct rp_queue_info result;

	dispatcher(&result);
	return result;
}

/* Moves the clients to a node that is not the dispatcher, and returns the dispatcher. */
static unsigned leave_dispatcher(void)
{
	struct rp_queue_info unused;
	unsigned node = dispatcher(&unused);

	home = (node + 1) % c->node_count;
	return node;
}

static void reload(void)
{
	for (unsigned i = 0; i < c->node_count; i++)
		cluster_set_policies(c, i, &policy, 1);
}

static void start_all(void)
{
	for (unsigned i = 0; i < c->node_count; i++) {
		if (!c->nodes[i].up)
			cluster_start(c, i);
	}
	cluster_run(c, 8 * SEC);
}

static void restart_all(void)
{
	for (unsigned i = 0; i < c->node_count; i++) {
		if (c->nodes[i].up)
			cluster_crash(c, i);
	}
	start_all();
}

static void prepare(unsigned nodes, enum rp_queue_durability durability)
{
	world_init(1, nodes);
	policy = (struct rp_queue_policy){.match = "q", .durability = durability};
	c->policies = &policy;
	c->policy_count = 1;
	c->memory_bytes = 512u << 20;
	c->hooks = (struct cluster_hooks){on_event, on_ended};
	fields = (struct rp_fields){.task = {.attempts = 3,
					    .max_bytes = LARGE_BYTES,
					    .keep_ms = HOUR_MS,
					    .submitter = ALICE}};
	payload_bytes = 10;
	id_bytes = 8;
	home = 0;
	delivered_count = 0;
	revoked_id = 0;
	acks_at_once = false;
}

static int in_memory(void **state)
{
	prepare(3, RP_QUEUE_MEMORY);
	start_all();
	return 0;
}

static int on_disk(void **state)
{
	prepare(3, RP_QUEUE_DISK);
	start_all();
	return 0;
}

static int finish(void **state)
{
	for (unsigned i = 0; i < c->node_count; i++)
		cluster_totals(c, i);
	world_fini();
	return 0;
}

/* ---- The life of a task ---- */

static void a_task_runs_once_and_keeps_its_result(void **state)
{
	assert_int_equal(get("a"), RP_Q_NOT_FOUND);
	assert_int_equal(submit("a"), RP_Q_OK);
	assert_int_equal(last.count, 0);
	assert_task("a", RP_TASK_WAITING, 0, "");
	start_worker("");
	assert_task("a", RP_TASK_RUNNING, 1, "");
	assert_int_equal(submit("a"), RP_Q_OK);
	assert_int_equal(last.count, 1);

	assert_int_equal(complete(text("first")), RP_Q_OK);
	assert_int_equal(complete(text("second")), RP_Q_NOT_FOUND);
	assert_int_equal(submit("a"), RP_Q_OK);
	assert_int_equal(last.count, 1);
	assert_int_equal(cancel("a"), RP_Q_OK);
	assert_task("a", RP_TASK_SUCCEEDED, 1, "");
	assert_string_equal(last.result, "first");
	assert_int_equal(delivered_count, 1);
	assert_int_equal(info().depth, 0);
	assert_int_equal(info().bytes, 0);
	assert_int_equal(info().tasks[RP_TASK_SUCCEEDED], 1);
}

static void an_outcome_expires_and_frees_its_id(void **state)
{
	acks_at_once = true;
	start_worker("");
	assert_int_equal(submit("long"), RP_Q_OK);
	fields.task.keep_ms = 2000;
	assert_int_equal(submit("short"), RP_Q_OK);
	cluster_run(c, 1800 * MS);
	assert_task("short", RP_TASK_SUCCEEDED, 1, "");
	cluster_run(c, SEC);
	assert_int_equal(get("short"), RP_Q_NOT_FOUND);
	assert_int_equal(submit("short"), RP_Q_OK);
	assert_int_equal(last.count, 0);

	/* Neither the TTL nor the idle time ends an outcome. */
	stop_worker(RP_QUEUE_CLOSE_LEFT);
	policy.ttl_ns = SEC;
	reload();
	cluster_run(c, 150 * SEC);
	assert_task("long", RP_TASK_SUCCEEDED, 1, "");
}

static void the_queue_sets_the_default_time_of_successes_only(void **state)
{
	fields.task.keep_ms = 0;
	policy.keep_success_ms = 2000;
	reload();
	start_worker("");
	assert_int_equal(submit("failed"), RP_Q_OK);
	assert_int_equal(
		respond(RP_QUEUE_FINISH, /* has_code= */ true, 0, text("BAD\ninput")), RP_Q_OK);
	acks_at_once = true;
	assert_int_equal(submit("default"), RP_Q_OK);
	fields.task.keep_ms = HOUR_MS;
	assert_int_equal(submit("own"), RP_Q_OK);
	cluster_run(c, SEC);
	assert_task("default", RP_TASK_SUCCEEDED, 1, "");

	cluster_run(c, 2 * SEC);
	assert_int_equal(get("default"), RP_Q_NOT_FOUND);
	assert_task("own", RP_TASK_SUCCEEDED, 1, "");
	assert_task("failed", RP_TASK_FAILED, 1, "BAD");
}

static void a_large_result_arrives_whole_and_a_larger_one_fails(void **state)
{
	payload_bytes = LARGE_BYTES;
	start_worker("");
	assert_int_equal(submit("fits"), RP_Q_OK);
	cluster_run(c, SEC);
	assert_int_equal(complete(span_of(large, LARGE_BYTES)), RP_Q_OK);
	assert_task("fits", RP_TASK_SUCCEEDED, 1, "");
	assert_int_equal(last.result_bytes, LARGE_BYTES);

	fields.task.max_bytes = 3;
	assert_int_equal(submit("exceeds"), RP_Q_OK);
	cluster_run(c, SEC);
	assert_int_equal(complete(text("four")), RP_Q_OK);
	assert_task("exceeds", RP_TASK_FAILED, 1, "TOO_LARGE");
}

static void an_exhausted_task_fails_with_its_last_error(void **state)
{
	policy.dead_letter = "dead";
	reload();
	start_worker("");
	assert_int_equal(submit("a"), RP_Q_OK);
	cluster_run(c, 100 * MS);
	assert_int_equal(
		respond(RP_QUEUE_RETRY, /* has_code= */ true, 5000, text("BUSY\nlater")), RP_Q_OK);
	assert_task("a", RP_TASK_DELAYED, 1, "BUSY");
	assert_string_equal(last.reason, "later");
	assert_int_equal(info().tasks[RP_TASK_DELAYED], 1);

	cluster_run(c, 6 * SEC);
	assert_task("a", RP_TASK_RUNNING, 2, "BUSY");
	assert_int_equal(respond(RP_QUEUE_REJECT, 0, 0, text("no")), RP_Q_OK);
	assert_task("a", RP_TASK_DELAYED, 2, "REJECTED");
	cluster_run(c, 3 * SEC);
	assert_int_equal(respond(RP_QUEUE_RETRY, 0, 0, text("broken")), RP_Q_OK);
	assert_task("a", RP_TASK_FAILED, 3, "WORKER_ERROR");
	assert_string_equal(last.reason, "broken");
	assert_int_equal(info().counters.dead_letters + info().parked + info().ending, 0);
}

static void every_other_end_of_a_task_gives_an_outcome(void **state)
{
	fields.task.attempts = 1;
	policy.ack_timeout_ns = 5 * SEC;
	reload();
	start_worker("");
	assert_int_equal(submit("silent"), RP_Q_OK);
	cluster_run(c, 6 * SEC);
	assert_task("silent", RP_TASK_FAILED, 1, "DEADLINE_EXCEEDED");

	assert_int_equal(submit("bad"), RP_Q_OK);
	cluster_run(c, 100 * MS);
	assert_int_equal(
		respond(RP_QUEUE_FINISH, /* has_code= */ true, 0, text("BAD\ninput")), RP_Q_OK);
	assert_task("bad", RP_TASK_FAILED, 1, "BAD");
	assert_string_equal(last.reason, "input");

	assert_int_equal(submit("terminated"), RP_Q_OK);
	cluster_run(c, 100 * MS);
	assert_int_equal(respond(RP_QUEUE_DISCARD, 0, 0, text("")), RP_Q_OK);
	assert_task("terminated", RP_TASK_FAILED, 1, "REJECTED");

	assert_int_equal(submit("crash"), RP_Q_OK);
	cluster_run(c, 100 * MS);
	stop_worker(RP_QUEUE_CLOSE_CRASHED);
	assert_task("crash", RP_TASK_FAILED, 1, "WORKER_LOST");

	assert_int_equal(submit("old"), RP_Q_OK);
	policy.ttl_ns = SEC;
	reload();
	cluster_run(c, 2 * SEC);
	assert_task("old", RP_TASK_FAILED, 0, "DEADLINE_EXCEEDED");
	assert_int_equal(info().tasks[RP_TASK_FAILED], 5);
}

static void a_late_result_completes_a_task_that_waits_again(void **state)
{
	start_worker("");
	assert_int_equal(submit("a"), RP_Q_OK);
	cluster_run(c, 100 * MS);
	stop_worker(RP_QUEUE_CLOSE_CRASHED);
	assert_task("a", RP_TASK_DELAYED, 1, "WORKER_LOST");
	assert_int_equal(complete(text("late")), RP_Q_OK);
	assert_task("a", RP_TASK_SUCCEEDED, 1, "");
}

static void a_cancellation_reaches_a_task_in_any_state(void **state)
{
	assert_int_equal(submit("waiting"), RP_Q_OK);
	assert_int_equal(cancel("waiting"), RP_Q_OK);
	assert_int_equal(last.state, RP_TASK_CANCELLED);
	start_worker("");
	assert_int_equal(submit("running"), RP_Q_OK);
	fields.attributes.delay_ms = HOUR_MS;
	assert_int_equal(submit("delayed"), RP_Q_OK);
	assert_task("delayed", RP_TASK_DELAYED, 0, "");

	assert_int_equal(cancel("delayed"), RP_Q_OK);
	assert_int_equal(cancel("running"), RP_Q_OK);
	assert_int_equal(complete(text("late")), RP_Q_NOT_FOUND);
	assert_task("running", RP_TASK_CANCELLED, 1, "CANCELLED");
	assert_int_equal(delivered_count, 1);
	assert_int_equal(revoked_id, delivered[0]);
	assert_int_equal(info().tasks[RP_TASK_CANCELLED], 3);
}

static void a_plain_message_that_fails_for_good_is_parked(void **state)
{
	start_worker("");
	cluster_publish(c, home, "q", &(struct rp_message){.key = text("m")}, NULL, NULL);
	cluster_run(c, SEC);
	assert_int_equal(
		respond(RP_QUEUE_FINISH, /* has_code= */ true, 0, text("BAD\ninput")), RP_Q_OK);
	assert_int_equal(info().parked, 1);
	cluster_publish(c, home, "q", &(struct rp_message){.key = text("n")}, NULL, NULL);
	cluster_run(c, SEC);
	assert_int_equal(complete(text("ignored")), RP_Q_OK);
	assert_int_equal(info().depth, 1);
	assert_int_equal(get("n"), RP_Q_NOT_FOUND);
}

static void a_task_belongs_to_its_submitter_and_cannot_be_forged(void **state)
{
	const struct rp_queue_publish publish = {.count = 1};
	const struct rp_queue_task_get bob = {{BOB}};

	assert_int_equal(submit("a"), RP_Q_OK);
	ask(home, RP_QUEUE_TASK_GET, bob, "a", &last);
	assert_int_equal(await(&last), RP_Q_DENIED);
	ask(home, RP_QUEUE_TASK_CANCEL, bob, "a", &last);
	assert_int_equal(await(&last), RP_Q_DENIED);
	ask(home, RP_QUEUE_TASK_GET, (struct rp_queue_task_get){{BOB, .reads_all = true}}, "a",
		&last);
	assert_int_equal(await(&last), RP_Q_OK);

	assert_int_equal(
		command(RP_QUEUE_TASK_SUBMIT,
			RP_COMMAND_SPAN((struct rp_queue_task_submit){bob.caller}), encode("b")),
		RP_Q_INVALID);
	assert_int_equal(command(RP_QUEUE_PUBLISH, span_of(&publish, sizeof(publish)), encode("b")),
		RP_Q_INVALID);
	fields.task.submitter = BOB;
	assert_int_equal(submit("a"), RP_Q_DENIED);
	fields.task.state = RP_TASK_SUCCEEDED;
	assert_int_equal(submit("b"), RP_Q_INVALID);
}

static void count_row(void *ctx, const struct rp_queue_message_info *row)
{
	(*(unsigned *)ctx)++;
}

static void a_purge_cancels_tasks_and_only_its_own_act_removes_outcomes(void **state)
{
	struct rp_queue_purge range = {0, UINT64_MAX, RP_QUEUE_REMOVE_ANY};
	const struct rp_queue_page page = {.name = text("q"), .rows_max = 10};
	struct rp_queue_info unused;
	unsigned rows = 0;

	submit_range(0, 3);
	last.is_done = false;
	cluster_clear(c, dispatcher(&unused), "q", RP_QUEUE_PURGED, on_result, &last);
	assert_int_equal(await(&last), RP_Q_OK);
	assert_int_equal(last.count, 3);
	assert_int_equal(submit("waits"), RP_Q_OK);

	rp_queue_list_messages(cluster_engine(c, dispatcher(&unused), "q"), &page,
		RP_QUEUE_LIST_ALL, count_row, &rows);
	assert_int_equal(rows, 1);
	assert_int_equal(
		command(RP_QUEUE_STAT, RP_COMMAND_SPAN((struct rp_queue_stat){0}), text("")),
		RP_Q_OK);
	assert_int_equal(last.stat.depth, 1);
	assert_int_equal(last.stat.undelivered, 1);
	assert_int_equal(last.stat.bytes, encode("waits").length);

	assert_int_equal(
		command(RP_QUEUE_PURGE, span_of(&range, sizeof(range)), text("")), RP_Q_OK);
	assert_int_equal(last.count, 1);
	assert_task(id_of(0), RP_TASK_CANCELLED, 0, "CANCELLED");
	assert_int_equal(submit("stays"), RP_Q_OK);
	range.act = RP_QUEUE_REMOVE_OUTCOMES;
	assert_int_equal(
		command(RP_QUEUE_PURGE, span_of(&range, sizeof(range)), text("")), RP_Q_OK);
	assert_int_equal(last.count, 4);
	assert_int_equal(get(id_of(0)), RP_Q_NOT_FOUND);
	assert_task("stays", RP_TASK_WAITING, 0, "");
}

/* ---- Waiting ---- */

static void a_crowd_waits_without_commands_and_wakes_at_the_outcome(void **state)
{
	static struct answer waits[3000];
	uint64_t memory_bytes;

	assert_int_equal(submit("a"), RP_Q_OK);
	leave_dispatcher();
	start_worker("");
	memory_bytes = cluster_totals(c, home).memory_bytes;
	for (size_t i = 0; i < RP_ARRAY_SIZE(waits); i++)
		start_wait(i % 3, "a", &waits[i]);
	cluster_run(c, 5 * SEC);
	assert_true(cluster_totals(c, home).memory_bytes > memory_bytes + 100000);
	for (unsigned node = 0; node < 3; node++)
		assert_int_equal(cluster_totals(c, node).pending, 0);
	assert_false(waits[0].is_done);

	assert_int_equal(complete(text("done")), RP_Q_OK);
	cluster_run(c, 500 * MS);
	for (size_t i = 0; i < RP_ARRAY_SIZE(waits); i++)
		assert_string_equal(waits[i].result, "done");
}

static void a_wait_ends_at_its_timeout_with_the_present_state(void **state)
{
	struct answer wait;

	assert_int_equal(submit("a"), RP_Q_OK);
	ask(1, RP_QUEUE_TASK_GET, (struct rp_queue_task_get){{ALICE}, .wait_ms = 5000}, "a", &wait);
	cluster_run(c, SEC);
	start_worker("");
	assert_false(wait.is_done);
	cluster_run(c, 3 * SEC);
	assert_true(wait.is_done);
	assert_int_equal(wait.state, RP_TASK_RUNNING);
}

static void a_wait_survives_the_loss_of_its_notification(void **state)
{
	struct answer wait;
	unsigned asker;

	assert_int_equal(submit("a"), RP_Q_OK);
	home = leave_dispatcher();
	asker = (home + 1) % 3;
	start_wait(asker, "a", &wait);
	cluster_run(c, SEC);
	c->cut[home][asker] = c->cut[asker][home] = true;
	assert_int_equal(cancel("a"), RP_Q_OK);
	cluster_reset(c, home, asker);
	c->cut[home][asker] = c->cut[asker][home] = false;
	cluster_run(c, 2 * SEC);
	assert_true(wait.is_done);
	assert_int_equal(wait.state, RP_TASK_CANCELLED);
}

static void tasks_outcomes_errors_and_waits_move_with_the_queue(void **state)
{
	struct answer waits[3];
	unsigned source;

	assert_int_equal(submit("done"), RP_Q_OK);
	source = leave_dispatcher();
	start_worker(";prefetch=1");
	assert_int_equal(complete(text("kept")), RP_Q_OK);
	assert_int_equal(submit("retried"), RP_Q_OK);
	assert_int_equal(submit("running"), RP_Q_OK);
	assert_int_equal(
		respond(RP_QUEUE_RETRY, /* has_code= */ true, HOUR_MS, text("BUSY\n")), RP_Q_OK);
	for (unsigned node = 0; node < 3; node++)
		start_wait(node, "running", &waits[node]);
	cluster_run(c, SEC);

	cluster_set_mode(c, source, RP_QUEUES_DRAINING);
	cluster_run(c, 5 * SEC);
	assert_int_equal(cluster_totals(c, source).local_queues, 0);
	assert_task("done", RP_TASK_SUCCEEDED, 1, "");
	assert_string_equal(last.result, "kept");
	assert_task("retried", RP_TASK_DELAYED, 1, "BUSY");
	assert_int_equal(complete(text("moved")), RP_Q_OK);
	cluster_run(c, 500 * MS);
	for (unsigned node = 0; node < 3; node++)
		assert_string_equal(waits[node].result, "moved");
}

static void a_deletion_and_a_stop_end_the_waits(void **state)
{
	struct answer waits[3];

	assert_int_equal(submit("done"), RP_Q_OK);
	assert_int_equal(cancel("done"), RP_Q_OK);
	assert_int_equal(submit("a"), RP_Q_OK);
	for (unsigned node = 0; node < 3; node++)
		start_wait(node, "a", &waits[node]);
	cluster_run(c, SEC);
	command(RP_QUEUE_REMOVE, text(""), text(""));
	cluster_run(c, 5 * SEC);
	for (unsigned node = 0; node < 3; node++) {
		assert_true(waits[node].is_done);
		assert_int_equal(waits[node].status, RP_Q_NOT_FOUND);
	}
	assert_int_equal(get("done"), RP_Q_NOT_FOUND);

	assert_int_equal(submit("b"), RP_Q_OK);
	leave_dispatcher();
	start_wait(home, "b", &waits[0]);
	cluster_run(c, SEC);
	cluster_set_mode(c, home, RP_QUEUES_STOPPING);
	assert_int_equal(await(&waits[0]), RP_Q_STOPPING);
}

static void waiters_cannot_exhaust_the_memory(void **state)
{
	static struct answer waits[20000];
	unsigned refused = 0;

	prepare(1, RP_QUEUE_MEMORY);
	c->memory_bytes = 2u << 20;
	c->check_pace.conditions_per_call = 100;
	start_all();
	assert_int_equal(submit("a"), RP_Q_OK);
	for (size_t i = 0; i < RP_ARRAY_SIZE(waits); i++) {
		start_wait(0, "a", &waits[i]);
		if (i % 100 == 0)
			cluster_run(c, MS);
	}
	cluster_run(c, SEC);
	for (size_t i = 0; i < RP_ARRAY_SIZE(waits); i++)
		refused += waits[i].is_done && waits[i].status == RP_Q_LIMIT;
	assert_in_range(refused, 1000, 15000);
	assert_true(cluster_totals(c, 0).memory_bytes < c->memory_bytes);
	assert_int_equal(cancel("a"), RP_Q_OK);
	assert_int_equal(await(&waits[0]), RP_Q_OK);
	cluster_run(c, SEC);
}

/* ---- Failovers ---- */

static void a_failover_keeps_outcomes_running_tasks_and_waits(void **state)
{
	struct answer wait;
	unsigned crashed;

	assert_int_equal(submit("failed"), RP_Q_OK);
	crashed = leave_dispatcher();
	start_worker("");
	assert_int_equal(
		respond(RP_QUEUE_FINISH, /* has_code= */ true, 0, text("BAD\ninput")), RP_Q_OK);
	assert_int_equal(submit("running"), RP_Q_OK);
	start_wait(3 - crashed - home, "running", &wait);
	cluster_run(c, 2 * SEC);

	cluster_crash(c, crashed);
	cluster_run(c, 10 * SEC);
	assert_task("running", RP_TASK_RUNNING, 1, "");
	assert_int_equal(complete(text("done")), RP_Q_OK);
	cluster_run(c, 500 * MS);
	assert_string_equal(wait.result, "done");

	cluster_run(c, CHECKPOINT_NS);
	restart_all();
	assert_task("failed", RP_TASK_FAILED, 1, "BAD");
	assert_string_equal(last.reason, "input");
	assert_task("running", RP_TASK_SUCCEEDED, 1, "");
	assert_string_equal(last.result, "done");
	assert_int_equal(delivered_count, 2);
}

/* After a restart, the inputs are only in the files when the tasks fail and are retried. */
static void a_failure_keeps_an_input_that_is_only_on_disk(void **state)
{
	const struct rp_queue_task_get input = {{ALICE}, 0, RP_TASK_WANT_INPUT | RP_TASK_WANT_LONG};
	const struct rp_queue_purge all = {0, UINT64_MAX, RP_QUEUE_RETRY_FAILED};

	fields.attributes.delay_ms = HOUR_MS;
	payload_bytes = 2000;
	submit_range(0, 300);
	payload_bytes = LARGE_BYTES;
	assert_int_equal(submit("large"), RP_Q_OK);
	cluster_run(c, CHECKPOINT_NS);
	policy.ttl_ns = CHECKPOINT_NS;
	restart_all();
	assert_task("large", RP_TASK_FAILED, 0, "DEADLINE_EXCEEDED");
	cluster_run(c, CHECKPOINT_NS);
	assert_int_equal(info().tasks[RP_TASK_FAILED], 301);

	restart_all();
	assert_int_equal(command(RP_QUEUE_PURGE, span_of(&all, sizeof(all)), text("")), RP_Q_OK);
	assert_int_equal(last.count, 301);
	restart_all();
	ask(home, RP_QUEUE_TASK_GET, input, "large", &last);
	assert_int_equal(await(&last), RP_Q_OK);
	assert_int_equal(last.result_bytes, LARGE_BYTES);
	assert_int_equal(info().tasks[RP_TASK_WAITING], 301);
}

static void a_task_that_was_seen_running_stays_so_after_a_crash(void **state)
{
	start_worker("");
	assert_int_equal(submit("a"), RP_Q_OK);
	assert_task("a", RP_TASK_RUNNING, 1, "");
	restart_all();
	assert_int_equal(get("a"), RP_Q_OK);
	assert_int_equal(last.attempt, 1);
}

static void a_task_that_crashes_the_dispatcher_too_uses_its_attempts(void **state)
{
	assert_int_equal(submit("a"), RP_Q_OK);
	for (unsigned i = 0; i < fields.task.attempts; i++) {
		start_worker("");
		restart_all();
		cluster_run(c, 20 * SEC);
	}
	assert_task("a", RP_TASK_FAILED, fields.task.attempts, "WORKER_LOST");
}

/* Cuts or restores the links and Raft between a node and all others. */
static void set_isolated(unsigned node, bool is_isolated)
{
	for (unsigned i = 0; i < c->node_count; i++) {
		if (i == node)
			continue;
		c->cut[node][i] = c->cut[i][node] = is_isolated;
		harness.cut[node][i] = harness.cut[i][node] = is_isolated;
	}
	cluster_run(c, 10 * SEC);
}

static void a_node_without_the_policy_does_not_deny_a_task(void **state)
{
	const unsigned stale = 2;

	cluster_set_policies(c, stale, NULL, 0);
	set_isolated(stale, true);
	assert_int_equal(submit("a"), RP_Q_OK);
	home = stale;
	assert_int_equal(get("a"), RP_Q_NO_DISPATCHER);
	assert_int_equal(cancel("a"), RP_Q_NO_DISPATCHER);
}

static void a_node_that_still_converts_the_queue_does_not_deny_a_task(void **state)
{
	unsigned stale;

	assert_int_equal(submit("old"), RP_Q_OK);
	stale = leave_dispatcher();
	set_isolated(stale, true);
	policy.durability = RP_QUEUE_DISK;
	reload();
	assert_int_equal(submit("new"), RP_Q_OK);

	home = stale;
	assert_task("old", RP_TASK_WAITING, 0, "");
	assert_int_equal(get("new"), RP_Q_NO_DISPATCHER);
	assert_int_equal(cancel("new"), RP_Q_NO_DISPATCHER);

	set_isolated(stale, false);
	assert_task("new", RP_TASK_WAITING, 0, "");
	assert_int_equal(get("unknown"), RP_Q_NOT_FOUND);
}

static void a_worker_that_resumes_learns_of_the_cancellation_of_its_orphan(void **state)
{
	policy.ack_timeout_ns = 600 * SEC;
	reload();
	start_worker("");
	assert_int_equal(submit("a"), RP_Q_OK);
	cluster_run(c, 2 * SEC);
	restart_all();
	assert_task("a", RP_TASK_RUNNING, 1, "");
	assert_int_equal(info().tasks[RP_TASK_RUNNING], 1);

	assert_int_equal(cancel("a"), RP_Q_OK);
	last_handle++;
	cluster_subscribe(c, home, "q", WORKER, last_handle, last_event + 1, "");
	cluster_run(c, SEC);
	assert_int_equal(revoked_id, delivered[0]);
}

/* Starts a task whose worker sets a limit on the attempts. Returns the dispatcher. */
static unsigned start_limited_task(uint16_t attempts)
{
	struct rp_queue_extend extend = {{{WORKER}}, .attempts = attempts};
	unsigned node;

	assert_int_equal(submit("a"), RP_Q_OK);
	node = leave_dispatcher();
	start_worker("");
	extend.message.id = delivered[0];
	assert_int_equal(command(RP_QUEUE_EXTEND, RP_COMMAND_SPAN(extend), text("")), RP_Q_OK);
	return node;
}

static void crash_worker_and_expect(enum rp_task_state expected)
{
	stop_worker(RP_QUEUE_CLOSE_CRASHED);
	assert_task("a", expected, 1, "WORKER_LOST");
}

static void the_limit_of_a_worker_survives_a_failover(void **state)
{
	cluster_crash(c, start_limited_task(1));
	cluster_run(c, 5 * SEC);
	assert_task("a", RP_TASK_RUNNING, 1, "");
	crash_worker_and_expect(RP_TASK_FAILED);
}

static void the_limit_of_a_worker_survives_a_handover(void **state)
{
	unsigned node;

	start_limited_task(1);
	node = dispatcher(&(struct rp_queue_info){0});
	cluster_set_mode(c, node, RP_QUEUES_DRAINING);
	cluster_run(c, 2 * SEC);
	assert_int_not_equal(dispatcher(&(struct rp_queue_info){0}), node);
	home = (node + 1) % c->node_count;
	cluster_run(c, 30 * SEC);
	/* The drain has evicted the worker, which does not return. */
	assert_task("a", RP_TASK_FAILED, 1, "WORKER_LOST");
}

static void a_worker_raises_only_the_default_limit(void **state)
{
	fields.task.attempts = 1;
	fields.task.has_default_attempts = policy.durability == RP_QUEUE_DISK;
	start_limited_task(2);
	crash_worker_and_expect(
		fields.task.has_default_attempts ? RP_TASK_DELAYED : RP_TASK_FAILED);
}

static void an_orphan_beyond_its_ttl_lets_the_dispatcher_sleep(void **state)
{
	struct rp_queue_info unused;
	struct rp_queues *engine;
	uint64_t polls_before;

	policy.ack_timeout_ns = 600 * SEC;
	policy.ttl_ns = SEC;
	reload();
	start_worker("");
	assert_int_equal(submit("a"), RP_Q_OK);
	cluster_run(c, 2 * SEC);
	restart_all();

	engine = cluster_engine(c, dispatcher(&unused), "q");
	polls_before = engine->poll;
	cluster_run(c, SEC);
	assert_in_range(engine->poll - polls_before, 0, 200);
	assert_task("a", RP_TASK_RUNNING, 1, "");
}

static void orphans_count_towards_the_limit_of_their_group(void **state)
{
	policy.ack_timeout_ns = 600 * SEC;
	policy.group_limit = 2;
	reload();
	fields.attributes.group = text("g");
	submit_range(0, 4);
	start_worker(";prefetch=4");
	assert_int_equal(delivered_count, 2);
	restart_all();

	last_handle++;
	cluster_subscribe(c, home, "q", WORKER + 1, last_handle, 0, ";prefetch=4");
	cluster_run(c, SEC);
	assert_int_equal(delivered_count, 2);
	assert_int_equal(complete(text("done")), RP_Q_OK);
	cluster_run(c, SEC);
	assert_int_equal(delivered_count, 3);
}

static void a_merge_keeps_one_outcome_for_each_id(void **state)
{
	cluster_set_zone(c, 1, 1);
	cluster_run(c, 10 * SEC);
	for (home = 0; home < 2; home++) {
		assert_int_equal(submit("twice"), RP_Q_OK);
		assert_int_equal(submit(id_of(home)), RP_Q_OK);
		assert_int_equal(cancel(id_of(home)), RP_Q_OK);
		assert_int_equal(submit(id_of(1 - home)), RP_Q_OK);
	}
	home = 0;
	cluster_set_zone(c, 1, 0);
	cluster_run(c, 15 * SEC);
	assert_task(id_of(0), RP_TASK_CANCELLED, 0, "CANCELLED");
	assert_task(id_of(1), RP_TASK_CANCELLED, 0, "CANCELLED");
	assert_task("twice", RP_TASK_WAITING, 0, "");
	assert_int_equal(info().depth, 1);
}

/* ---- Copies, files and backups ---- */

/* Submits a task, and has a worker complete the task. Returns the id of the outcome. */
static uint64_t run_task(const char *id, struct rp_span result)
{
	assert_int_equal(submit(id), RP_Q_OK);
	cluster_run(c, 100 * MS);
	assert_int_equal(complete(result), RP_Q_OK);
	return delivered[(delivered_count - 1) % DELIVERIES_MAX] + 1;
}

/* The results exceed what a dispatcher sends to an in-sync copy as one batch. */
static void an_in_sync_copy_never_lacks_both_a_task_and_its_outcome(void **state)
{
	const unsigned count = 40;
	unsigned follower, most = 0;

	prepare(3, RP_QUEUE_REPLICATED);
	policy.min_copies = 3;
	c->memory_bytes = 2048u << 20;
	start_all();
	submit_range(0, count);
	home = persist_dispatcher("q");
	follower = (home + 1) % c->node_count;
	start_worker(";prefetch=100");
	assert_int_equal(delivered_count, count);

	c->cut[home][follower] = c->cut[follower][home] = true;
	for (unsigned i = 0; i < count; i++) {
		const struct rp_queue_finish ref = {{{WORKER}, delivered[i]}};

		cluster_submit(c, home, "q", RP_QUEUE_FINISH, span_of(&ref, sizeof(ref)),
			span_of(large, LARGE_BYTES), NULL, NULL);
		cluster_run(c, 2 * MS);
	}
	cluster_reset(c, home, follower);
	c->cut[home][follower] = c->cut[follower][home] = false;
	for (unsigned i = 0; i < 20000; i++) {
		unsigned items = (unsigned)persist_info(follower, "q").messages;

		assert_true(persist_is_member("q", follower));
		assert_in_range(items, count, 2 * count);
		most = RP_MAX(most, items);
		cluster_run(c, MS / 10);
	}
	assert_true(most > count);
	assert_int_equal(persist_info(follower, "q").messages, count);
	assert_task(id_of(count - 1), RP_TASK_SUCCEEDED, 1, "");
}

static void a_rebuilt_index_gives_each_id_its_latest_item(void **state)
{
	struct sim_disk *disk;

	prepare(1, RP_QUEUE_DISK);
	start_all();
	assert_int_equal(submit("ended"), RP_Q_OK);
	assert_int_equal(submit("waits"), RP_Q_OK);
	fields.task.keep_ms = 100 * 1000;
	assert_int_equal(submit("again"), RP_Q_OK);
	assert_int_equal(cancel("again"), RP_Q_OK);
	cluster_run(c, 2 * CHECKPOINT_NS);
	assert_int_equal(cancel("ended"), RP_Q_OK);
	assert_int_equal(submit("again"), RP_Q_OK);
	assert_int_equal(last.count, 0);
	cluster_run(c, CHECKPOINT_NS);

	cluster_crash(c, 0);
	disk = persist_files(0, "q");
	while (sim_disk_last(disk, RP_DURABLE_INDEX))
		sim_disk_remove(disk, sim_disk_last(disk, RP_DURABLE_INDEX)->id);
	start_all();
	assert_int_equal(persist_info(0, "q").messages, 5);
	assert_int_equal(rp_durable_accept_loss(persist_durable(0, "q"), text("q"), c->now_ns), 0);
	cluster_run(c, 8 * SEC);
	assert_task("ended", RP_TASK_CANCELLED, 0, "CANCELLED");
	assert_task("again", RP_TASK_WAITING, 0, "");
	assert_int_equal(info().depth, 2);
	assert_int_equal(persist_info(0, "q").messages, 3);
}

static void a_reader_gets_a_damaged_outcome_from_another_copy(void **state)
{
	uint64_t id;

	start_worker("");
	id = run_task("a", text("the result"));
	stop_worker(RP_QUEUE_CLOSE_LEFT);
	cluster_run(c, CHECKPOINT_NS + 10 * SEC);
	assert_true(persist_damage_message(persist_dispatcher("q"), "q", id));
	assert_task("a", RP_TASK_SUCCEEDED, 1, "");
	assert_string_equal(last.result, "the result");
}

static void a_start_reads_no_result_and_charges_every_copy(void **state)
{
	const unsigned count = 100, result_bytes = 10000;

	start_worker("");
	for (unsigned i = 0; i < count; i++)
		run_task(id_of(i), span_of(large, result_bytes));
	cluster_run(c, CHECKPOINT_NS);
	/* The image keeps a crash from bringing deleted log files back. */
	for (unsigned i = 0; i < c->node_count; i++) {
		persist_save_image(i);
		cluster_crash(c, i);
		persist_restore_image(i);
	}
	start_all();
	assert_int_equal(info().tasks[RP_TASK_SUCCEEDED], count);
	for (unsigned i = 0; i < c->node_count; i++) {
		struct rp_durable_stats stats;

		rp_durable_stats(persist_durable(i, "q"), c->now_ns, &stats);
		assert_in_range(stats.recovery_read_bytes + stats.log_read_bytes, 1,
			count * result_bytes / 10);
		assert_in_range(
			cluster_totals(c, i).memory_bytes, count * 100, count * result_bytes / 5);
	}
	assert_task(id_of(7), RP_TASK_SUCCEEDED, 1, "");
	assert_int_equal(last.result_bytes, result_bytes);
}

static void scattered_outcomes_free_the_files_and_the_index_around_them(void **state)
{
	const unsigned count = 2000, spacing = 50;
	uint64_t disk_bytes, index_bytes;

	prepare(1, RP_QUEUE_DISK);
	start_all();
	start_worker("");
	for (unsigned i = 0; i < count; i++) {
		fields.task.keep_ms = i % spacing == 0 ? HOUR_MS : 300 * 1000;
		run_task(id_of(i), span_of(large, 1000));
	}
	cluster_run(c, CHECKPOINT_NS);
	disk_bytes = persist_disk_bytes(0);
	index_bytes = persist_index_bytes(0, 0) + persist_index_bytes(0, 1);
	cluster_run(c, 7 * CHECKPOINT_NS);
	assert_int_equal(info().tasks[RP_TASK_SUCCEEDED], count / spacing);
	assert_in_range(persist_disk_bytes(0), 1, disk_bytes / 8);
	assert_in_range(persist_index_bytes(0, 0) + persist_index_bytes(0, 1), 1, index_bytes / 8);
	restart_all();
	assert_task(id_of(spacing), RP_TASK_SUCCEEDED, 1, "");
	assert_int_equal(last.result_bytes, 1000);
}

static void outcomes_follow_more_durability_and_delay_less(void **state)
{
	fields.task.keep_ms = 100 * 1000;
	start_worker("");
	run_task("a", text("kept"));
	policy.durability = RP_QUEUE_DISK;
	reload();
	cluster_run(c, 10 * SEC);
	restart_all();
	policy.durability = RP_QUEUE_MEMORY;
	reload();
	cluster_run(c, 10 * SEC);
	assert_int_equal(persist_record("q")->storage.durability, RP_QUEUE_DISK);
	assert_task("a", RP_TASK_SUCCEEDED, 1, "");
	assert_string_equal(last.result, "kept");
	cluster_run(c, 80 * SEC);
	assert_int_equal(persist_record("q")->version, 0);
}

/* Restores a page with one task or outcome, which `fields` describes. */
static enum rp_qstatus import(const char *id, struct rp_queue_saved saved)
{
	struct RP_PACKED {
		struct rp_queue_import import;
		struct rp_queue_saved saved;
	} head = {.saved = saved};

	/* A time in the future counts as the present. */
	head.saved.put_ns = INT64_MAX;
	return command(RP_QUEUE_IMPORT, span_of(&head, sizeof(head)), encode(id));
}

static void a_restore_keeps_the_first_outcome_of_each_id(void **state)
{
	const enum rp_task_state states[] = {RP_TASK_WAITING, RP_TASK_WAITING, RP_TASK_SUCCEEDED,
		RP_TASK_FAILED, RP_TASK_WAITING};

	for (unsigned i = 0; i < RP_ARRAY_SIZE(states); i++) {
		fields.task.state = states[i];
		fields.task.has_input = states[i] == RP_TASK_FAILED;
		assert_int_equal(import("a", (struct rp_queue_saved){0}), RP_Q_OK);
	}
	restart_all();
	assert_task("a", RP_TASK_SUCCEEDED, 0, "");
	assert_int_equal(persist_info(0, "q").messages, 1);
}

static void a_restore_refuses_tasks_that_no_backup_has(void **state)
{
	assert_int_equal(import("a/b", (struct rp_queue_saved){0}), RP_Q_INVALID);
	assert_int_equal(import("a", (struct rp_queue_saved){.parked = 1}), RP_Q_INVALID);
	assert_int_equal(
		import("a", (struct rp_queue_saved){.outcome = RP_QUEUE_REJECTED}), RP_Q_INVALID);
	fields.task.state = RP_TASK_RUNNING;
	assert_int_equal(import("a", (struct rp_queue_saved){0}), RP_Q_INVALID);
	/* A failure always has its input. */
	fields.task.state = RP_TASK_FAILED;
	assert_int_equal(import("a", (struct rp_queue_saved){0}), RP_Q_INVALID);
	fields.task.state = RP_TASK_SUCCEEDED;
	assert_int_equal(import("a", (struct rp_queue_saved){.deliveries = 1}), RP_Q_INVALID);
	/* An outcome has no attributes. */
	fields.attributes = (struct rp_attributes){.group = text("g")};
	assert_int_equal(import("a", (struct rp_queue_saved){0}), RP_Q_INVALID);
	fields.attributes = (struct rp_attributes){.delay_ms = 1000};
	assert_int_equal(import("a", (struct rp_queue_saved){0}), RP_Q_INVALID);
	assert_int_equal(get("a"), RP_Q_NOT_FOUND);
}

/* ---- Limits ---- */

static void a_queue_full_of_waiting_tasks_runs_them_all(void **state)
{
	unsigned count = 0;

	policy.bytes_max = 100000;
	reload();
	payload_bytes = 1000;
	while (submit(id_of(count)) == RP_Q_OK)
		count++;
	assert_int_equal(last.status, RP_Q_QUEUE_BYTES);
	acks_at_once = true;
	start_worker(";prefetch=100");
	cluster_run(c, 5 * SEC);
	assert_int_equal(info().tasks[RP_TASK_SUCCEEDED], count);
}

static void a_result_without_space_counts_as_progress_until_outcomes_expire(void **state)
{
	const unsigned count = 100;
	unsigned refusals = 0;

	prepare(1, RP_QUEUE_MEMORY);
	c->memory_bytes = (uint64_t)count * LARGE_BYTES;
	policy.ack_timeout_ns = 5 * SEC;
	policy.keep_max_ms = 30000;
	start_all();
	submit_range(0, count);
	start_worker(";names_deliveries;prefetch=100");
	for (unsigned second = 0; second < 40; second++) {
		for (unsigned i = 0; i < count; i++) {
			const struct rp_queue_finish ref = {{{WORKER}, delivered[i]}};

			command(RP_QUEUE_FINISH, span_of(&ref, sizeof(ref)),
				span_of(large, LARGE_BYTES));
			refusals += last.status == RP_Q_OUTCOMES_FULL;
		}
		cluster_run(c, SEC);
	}
	assert_true(refusals > 0);
	assert_int_equal(info().counters.ack_timeouts, 0);
	assert_int_equal(info().counters.tasks_succeeded, count);
}

static void the_default_limits_let_every_slot_run_a_task(void **state)
{
	const struct rp_queue_limits limits = {
		1536u << 10, RP_QUEUE_DEPTH_UNLIMITED, 256u << 20, 32u << 20, RESUME_NS, 100 * SEC};

	for (unsigned i = 0; i < c->node_count; i++)
		rp_queues_set_limits(cluster_engine(c, i, "q"), &limits);
	fields.task.max_bytes = limits.value_bytes_max;
	submit_range(0, 600);
	start_worker(";prefetch=1000");
	assert_int_equal(info().tasks[RP_TASK_RUNNING], 600);
	assert_int_equal(submit("more"), RP_Q_OK);
}

static void only_unfinished_tasks_count_towards_the_depth(void **state)
{
	policy.depth_max = 3;
	policy.drop_oldest = true;
	reload();
	submit_range(0, 3);
	assert_int_equal(submit("more"), RP_Q_QUEUE_DEPTH);
	assert_int_equal(info().tasks[RP_TASK_WAITING], 3);

	acks_at_once = true;
	start_worker("");
	assert_int_equal(info().tasks[RP_TASK_SUCCEEDED], 3);
	assert_int_equal(submit("more"), RP_Q_OK);
}

static void by_default_a_success_is_kept_for_an_hour_and_a_failure_for_longer(void **state)
{
	fields.task.keep_ms = 0;
	submit_range(0, 2);
	start_worker(";prefetch=1");
	assert_int_equal(complete(span_of(large, LARGE_BYTES + 1)), RP_Q_OK);
	cluster_run(c, SEC);
	assert_int_equal(complete(text("result")), RP_Q_OK);
	cluster_run(c, 3590 * SEC);
	assert_int_equal(get(id_of(1)), RP_Q_OK);
	cluster_run(c, 20 * SEC);
	assert_int_equal(get(id_of(1)), RP_Q_NOT_FOUND);
	assert_task(id_of(0), RP_TASK_FAILED, 1, "TOO_LARGE");
}

/* Lets a task fail at a cluster version, and returns the stored fields of its outcome. */
static struct rp_task_fields failure_at_version(const char *id, uint8_t version)
{
	struct rp_queue_info unused;
	struct rp_queues *engine;
	struct log_ref r;

	for (unsigned i = 0; i < c->node_count; i++)
		rp_catalog_set_cluster_version(c->nodes[i].catalog, version, /* has_raft= */ false);
	assert_int_equal(submit(id), RP_Q_OK);
	assert_int_equal(
		respond(RP_QUEUE_FINISH, /* has_code= */ true, 0, text("BAD\ninput")), RP_Q_OK);
	engine = cluster_engine(c, dispatcher(&unused), "q");
	assert_non_null(task_table_find(
		queue_state_unpromoted(directory_find(engine, text("q"), rp_queue_hash("q", 1))),
		text(id), &r));
	return task_fields(&r);
}

static void a_failure_stays_beyond_a_day_only_after_the_upgrade(void **state)
{
	struct rp_task_fields failure;

	fields.task.keep_ms = 0;
	start_worker("");
	failure = failure_at_version("before", RP_TASK_YIELDS_VERSION - 1);
	assert_int_equal(failure.keep_ms, 24ull * HOUR_MS);
	assert_false(failure.yields);
	failure = failure_at_version("after", RP_TASK_YIELDS_VERSION);
	assert_int_equal(failure.keep_ms, 30ull * 24 * HOUR_MS);
	assert_true(failure.yields);
}

static void a_message_displaces_a_large_task_under_drop_oldest(void **state)
{
	const struct rp_message m = {.key = text("m"), .value = {large, 5000}};

	policy.bytes_max = 12000;
	policy.drop_oldest = true;
	reload();
	payload_bytes = 5000;
	submit_range(0, 2);
	last.is_done = false;
	cluster_publish(c, home, "q", &m, on_result, &last);
	assert_int_equal(await(&last), RP_Q_OK);
	assert_task(id_of(0), RP_TASK_FAILED, 0, "OVERLOADED");
	assert_task(id_of(1), RP_TASK_WAITING, 0, "");
}

static void an_outcome_on_disk_takes_at_most_150_bytes_besides_its_id(void **state)
{
	const unsigned count = 20000;
	uint64_t before_bytes, each_bytes;

	prepare(1, RP_QUEUE_DISK);
	c->check_pace.conditions_per_call = 100;
	start_all();
	acks_at_once = true;
	start_worker(";prefetch=100");
	before_bytes = cluster_totals(c, 0).memory_bytes;
	submit_range(0, count);
	cluster_run(c, CHECKPOINT_NS);
	for (unsigned round = 0; round < 2; round++) {
		assert_task(id_of(7), RP_TASK_SUCCEEDED, 1, "");
		assert_int_equal(info().tasks[RP_TASK_SUCCEEDED], count);
		each_bytes = (cluster_totals(c, 0).memory_bytes - before_bytes) / count;
		assert_in_range(each_bytes - strlen(id_of(0)), 1, 150);
		restart_all();
	}
	cluster_run(c, HOUR_MS * MS);
	assert_int_equal(get(id_of(7)), RP_Q_NOT_FOUND);
	/* The empty queue has ended, and the reader has not created the queue again. */
	assert_int_equal(cluster_totals(c, 0).local_queues, 0);
}

static void a_history_adds_at_most_a_tenth_to_an_outcome_in_memory(void **state)
{
	const unsigned count = 20000, without_history_bytes = 272;
	uint64_t before_bytes, each_bytes;

	prepare(1, RP_QUEUE_MEMORY);
	c->check_pace.conditions_per_call = 100;
	start_all();
	/* The times get the size of a real date, and the ids that of an SDK's. */
	for (unsigned i = 0; i < CLUSTER_SHARDS; i++)
		rp_queues_set_wall_offset(c->nodes[0].shards[i].qs, 1800000000 * SEC);
	id_bytes = 32;
	acks_at_once = true;
	start_worker(";prefetch=100;name=web-3:41872");
	before_bytes = cluster_totals(c, 0).memory_bytes;
	submit_range(0, count);
	cluster_run(c, 10 * SEC);
	assert_int_equal(info().tasks[RP_TASK_SUCCEEDED], count);
	each_bytes = (cluster_totals(c, 0).memory_bytes - before_bytes) / count;
	assert_in_range(each_bytes, 1, without_history_bytes * 11 / 10);
}

static void a_history_keeps_odd_times_and_a_cut_one_is_incomplete(void **state)
{
	const struct rp_task_history in = {.submitted_ms = 1800000000000,
		.waited_ms = 300,
		.count = 2,
		.attempts = {/* The start is unknown, and the clock has gone back. */
			{UINT16_MAX - 1, RP_ATTEMPT_ERROR, 0, 1700000000000,
				.error = {text("CODE"), text("reason")}},
			{UINT16_MAX, RP_ATTEMPT_NONE, 1700000000001, 0, text("web-3")}}};
	uint8_t space[RP_TASK_HISTORY_BYTES_MAX];
	struct rp_span bytes = rp_task_history_write(space, &in);
	struct rp_task_history out;

	rp_task_history_read(&out, bytes);
	assert_false(out.is_incomplete);
	assert_int_equal(out.submitted_ms, in.submitted_ms);
	assert_int_equal(out.waited_ms, in.waited_ms);
	assert_int_equal(out.count, in.count);
	for (unsigned i = 0; i < in.count; i++) {
		assert_int_equal(out.attempts[i].number, in.attempts[i].number);
		assert_int_equal(out.attempts[i].cause, in.attempts[i].cause);
		assert_int_equal(out.attempts[i].started_ms, in.attempts[i].started_ms);
		assert_int_equal(out.attempts[i].ended_ms, in.attempts[i].ended_ms);
	}
	assert_true(rp_span_is(rp_task_history_error(&out).reason, "reason"));
	assert_true(rp_span_is(out.attempts[1].worker, "web-3"));

	bytes.length--;
	rp_task_history_read(&out, bytes);
	assert_true(out.is_incomplete);
	assert_int_equal(out.count, 1);
}

#define ONCE(name, setup)                  \
	{                                  \
#name, name, setup, finish \
	}
#define ON_BOTH(name)                                   \
	{#name "_in_memory", name, in_memory, finish},  \
	{                                               \
#name "_on_disk", name, on_disk, finish \
	}

int main(int argc, char **argv)
{
	const struct CMUnitTest tests[] = {
		ON_BOTH(a_task_runs_once_and_keeps_its_result),
		ON_BOTH(an_outcome_expires_and_frees_its_id),
		ON_BOTH(the_queue_sets_the_default_time_of_successes_only),
		ON_BOTH(a_large_result_arrives_whole_and_a_larger_one_fails),
		ON_BOTH(an_exhausted_task_fails_with_its_last_error),
		ON_BOTH(every_other_end_of_a_task_gives_an_outcome),
		ON_BOTH(a_late_result_completes_a_task_that_waits_again),
		ON_BOTH(a_cancellation_reaches_a_task_in_any_state),
		ON_BOTH(a_plain_message_that_fails_for_good_is_parked),
		ONCE(a_task_belongs_to_its_submitter_and_cannot_be_forged, in_memory),
		ON_BOTH(a_purge_cancels_tasks_and_only_its_own_act_removes_outcomes),
		ON_BOTH(a_crowd_waits_without_commands_and_wakes_at_the_outcome),
		ONCE(a_wait_ends_at_its_timeout_with_the_present_state, in_memory),
		ON_BOTH(a_wait_survives_the_loss_of_its_notification),
		ON_BOTH(tasks_outcomes_errors_and_waits_move_with_the_queue),
		ON_BOTH(a_deletion_and_a_stop_end_the_waits),
		ONCE(waiters_cannot_exhaust_the_memory, NULL),
		ONCE(a_failover_keeps_outcomes_running_tasks_and_waits, on_disk),
		ONCE(a_failure_keeps_an_input_that_is_only_on_disk, on_disk),
		ONCE(a_task_that_was_seen_running_stays_so_after_a_crash, on_disk),
		ONCE(a_task_that_crashes_the_dispatcher_too_uses_its_attempts, on_disk),
		ONCE(a_node_without_the_policy_does_not_deny_a_task, on_disk),
		ONCE(a_node_that_still_converts_the_queue_does_not_deny_a_task, in_memory),
		ONCE(a_worker_that_resumes_learns_of_the_cancellation_of_its_orphan, on_disk),
		ONCE(the_limit_of_a_worker_survives_a_failover, on_disk),
		ONCE(the_limit_of_a_worker_survives_a_handover, in_memory),
		ONCE(a_worker_raises_only_the_default_limit, on_disk),
		ONCE(a_worker_raises_only_the_default_limit, in_memory),
		ONCE(an_orphan_beyond_its_ttl_lets_the_dispatcher_sleep, on_disk),
		ONCE(orphans_count_towards_the_limit_of_their_group, on_disk),
		ONCE(a_merge_keeps_one_outcome_for_each_id, in_memory),
		ONCE(an_in_sync_copy_never_lacks_both_a_task_and_its_outcome, NULL),
		ONCE(a_rebuilt_index_gives_each_id_its_latest_item, NULL),
		ONCE(a_reader_gets_a_damaged_outcome_from_another_copy, on_disk),
		ONCE(a_start_reads_no_result_and_charges_every_copy, on_disk),
		ONCE(scattered_outcomes_free_the_files_and_the_index_around_them, NULL),
		ONCE(outcomes_follow_more_durability_and_delay_less, in_memory),
		ONCE(a_restore_keeps_the_first_outcome_of_each_id, on_disk),
		ONCE(a_restore_refuses_tasks_that_no_backup_has, on_disk),
		ON_BOTH(a_queue_full_of_waiting_tasks_runs_them_all),
		ON_BOTH(the_default_limits_let_every_slot_run_a_task),
		ONCE(a_result_without_space_counts_as_progress_until_outcomes_expire, NULL),
		ONCE(only_unfinished_tasks_count_towards_the_depth, in_memory),
		ONCE(by_default_a_success_is_kept_for_an_hour_and_a_failure_for_longer, in_memory),
		ONCE(a_failure_stays_beyond_a_day_only_after_the_upgrade, in_memory),
		ONCE(a_message_displaces_a_large_task_under_drop_oldest, in_memory),
		ONCE(an_outcome_on_disk_takes_at_most_150_bytes_besides_its_id, NULL),
		ONCE(a_history_adds_at_most_a_tenth_to_an_outcome_in_memory, NULL),
		cmocka_unit_test(a_history_keeps_odd_times_and_a_cut_one_is_incomplete),
	};

	/* An argument selects tests by a pattern, and shows the logs of those tests. */
	cmocka_set_test_filter(argv[1]);
	rp_log_set_level(argc > 1 ? RP_LOG_INFO : RP_LOG_CRIT);
	return cmocka_run_group_tests(tests, NULL, NULL);
}
