/* SPDX-License-Identifier: Apache-2.0 */

/* Tests the listings, totals and traces of the queue engine. */

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <cmocka.h>

#include <queue/fields.h>
#include <queue/inspect.h>

#include "cluster.h"

static struct cluster cluster, *const c = &cluster;
static struct rp_queue_policy policy;
static uint64_t last_id; /* The message of the latest delivery. */
static char rows[4096];	 /* The rows of a listing, separated by spaces. */
static struct rp_queue_trace traces[RP_QUEUE_TRACES];

static void on_event(uint64_t handle, uint64_t event, uint64_t id, uint32_t deliveries,
	const struct rp_message *m)
{
	last_id = deliveries ? id : last_id;
}

static void on_ended(uint64_t handle, enum rp_queue_end reason)
{
}

static bool is_stalled(uint64_t handle)
{
	return false;
}

/* Starts a cluster in which the queue "q" has this policy. */
static void start(unsigned nodes, struct rp_queue_policy p)
{
	cluster_init(c, 1, nodes);
	policy = p;
	policy.match = "q";
	c->policies = &policy;
	c->policy_count = 1;
	c->hooks = (struct cluster_hooks){on_event, on_ended, is_stalled};
	for (unsigned i = 0; i < nodes; i++)
		cluster_start(c, i);
	cluster_run(c, 5 * SEC);
}

static int stop(void **state)
{
	for (unsigned i = 0; i < c->node_count; i++)
		cluster_totals(c, i);
	cluster_fini(c);
	return 0;
}

/* Returns the engine that has the queue "q" on a node, at the present time. */
static struct rp_queues *engine(unsigned node)
{
	rp_queues_set_time(cluster_engine(c, node, "q"), c->now_ns);
	return cluster_engine(c, node, "q");
}

/* Publishes one message for each character of `keys`. */
static void put(unsigned node, const char *queue, const char *keys)
{
	for (; *keys; keys++)
		cluster_publish(c, node, queue,
			&(struct rp_message){
				.key = {(const uint8_t *)keys, 1}, .value = text("value")},
			NULL, NULL);
	cluster_run(c, 10 * MS);
}

static void subscribe(unsigned node, uint8_t k, const char *settings)
{
	cluster_subscribe(c, node, "q", k, k, 0, settings);
	cluster_run(c, 10 * MS);
}

static void ack(uint8_t k, uint64_t id)
{
	cluster_ack(c, 0, "q", k, id, 1, NULL, NULL);
	cluster_run(c, 10 * MS);
}

static void requeue(enum rp_queue_command type, uint8_t k, uint32_t delay_ms)
{
	struct rp_queue_message_ref ref = {{k}, last_id};

	cluster_submit(
		c, 0, "q", type, message_command(type, ref, delay_ms), text("busy"), NULL, NULL);
	cluster_run(c, 10 * MS);
}

static struct rp_queue_info info(unsigned node)
{
	struct rp_queue_info found = {0};

	rp_queue_info(engine(node), text("q"), &found);
	return found;
}

#define ADD_ROW(format, ...)                                                                      \
	snprintf(rows + strlen(rows), sizeof(rows) - strlen(rows), "%s" format, *rows ? " " : "", \
		__VA_ARGS__)

static void add_message(void *ctx, const struct rp_queue_message_info *m)
{
	ADD_ROW("%.*s:%s%s%.*s", (int)m->message.key.length, m->message.key.data, m->state,
		m->reason.length ? ":" : "", (int)m->reason.length,
		m->reason.length ? (const char *)m->reason.data : "");
}

/* Lists the messages of "q" in pages of two. */
static const char *messages(enum rp_queue_listing listing)
{
	struct rp_queue_page page = {text("q"), true, 0, 2};

	rows[0] = '\0';
	do
		page.cursor = rp_queue_list_messages(engine(0), &page, listing, add_message, NULL);
	while (page.cursor);
	return rows;
}

static void add_consumer(void *ctx, const struct rp_queue_consumer_info *k)
{
	ADD_ROW("%u:%s:%u/%u%s", k->uuid[0], k->state, k->unacked, k->prefetch,
		k->subscribed ? ":here" : "");
}

/* Lists the consumers that a node knows in pages of two. */
static const char *consumers(unsigned node)
{
	struct rp_queue_page page = {.rows_max = 2};

	rows[0] = '\0';
	do
		page.cursor = rp_queue_list_consumers(engine(node), &page, add_consumer, NULL);
	while (page.cursor);
	return rows;
}

static const char *steps(const struct rp_queue_trace *t)
{
	rows[0] = '\0';
	for (uint32_t i = 0; i < t->step_count; i++) {
		assert_true(i == 0 || t->steps[i].at_ns >= t->steps[i - 1].at_ns);
		ADD_ROW("%s%s%s", t->steps[i].step, t->steps[i].why[0] ? ":" : "", t->steps[i].why);
	}
	return rows;
}

static void count_queue(void *ctx, const struct rp_queue_info *queue)
{
	*(uint32_t *)ctx += queue->depth;
}

static void test_pages_list_each_queue_once(void **state)
{
	struct rp_queue_page page = {.name = text("many-"), .rows_max = 5};
	uint32_t count = 0, pages = 0;
	uint64_t ids[5];
	char name[32];

	start(1, (struct rp_queue_policy){0});
	put(0, "q", "a");
	for (unsigned i = 0; count < 12; i++) {
		snprintf(name, sizeof(name), "many-%u", i);
		if (cluster_engine(c, 0, name) != engine(0))
			continue;
		put(0, name, "a");
		count++;
	}
	count = 0;
	do {
		page.cursor = rp_queues_list(engine(0), &page, count_queue, &count);
		pages++;
	} while (page.cursor);
	assert_int_equal(count, 12);
	assert_int_equal(pages, 3);
	count = 0;
	assert_int_equal(rp_queues_select_recent(engine(0), 5, /* inboxes= */ false, ids), 5);
	rp_queues_list_ids(engine(0), ids, 5, count_queue, &count);
	assert_int_equal(count, 5);
}

static void test_messages_show_their_state_and_reason(void **state)
{
	start(1, (struct rp_queue_policy){0});
	put(0, "q", "abcde");
	subscribe(0, 1, ";prefetch=1");
	requeue(RP_QUEUE_RETRY, 1, 5000);
	ack(1, last_id);
	cluster_submit_job(c, 0, "q", "replies", 7, "j", 60 * SEC, NULL, NULL);
	cluster_run(c, SEC);
	assert_string_equal(
		messages(RP_QUEUE_LIST_ALL), "a:delayed:busy c:unacked d:ready e:ready j:ready");
	assert_string_equal(messages(RP_QUEUE_LIST_JOBS), "j:ready");
	assert_in_range(info(0).unacked_oldest_ns, SEC, info(0).ready_oldest_ns - 1);
}

static void test_policy_delay_counts_as_delayed(void **state)
{
	start(1, (struct rp_queue_policy){.delay_ns = SEC});
	put(0, "q", "ab");
	assert_int_equal(info(0).ready_oldest_ns, 0);
	cluster_run(c, SEC);
	put(0, "q", "c");
	assert_int_equal(info(0).ready, 2);
	assert_int_equal(info(0).delayed, 1);
	assert_string_equal(messages(RP_QUEUE_LIST_ALL), "a:ready b:ready c:delayed");
}

static void test_consumers_at_the_dispatcher_and_at_their_node(void **state)
{
	start(2, (struct rp_queue_policy){.prefetch = 5});
	subscribe(0, 1, ";prefetch=1");
	put(0, "q", "a");
	subscribe(1, 2, "");
	subscribe(1, 3, ";match=z");
	put(1, "q", "bc");
	assert_string_equal(consumers(0), "1:full:1/1:here 2:ready:2/5 3:ready:0/5");
	assert_string_equal(consumers(1), "2:open:0/5:here 3:open:0/5:here");
	cluster_unsubscribe(c, 1, "q", 2, RP_QUEUE_CLOSE_LOST);
	cluster_run(c, 10 * MS);
	assert_string_equal(consumers(0), "1:full:1/1:here 2:detached:2/5 3:ready:0/5");
	assert_string_equal(consumers(1), "3:open:0/5:here");
	assert_int_equal(info(1).consumers_local, 1);
}

static void test_one_delivery_spans_several_wait_buckets(void **state)
{
	struct rp_queue_times wait;

	start(1, (struct rp_queue_policy){0});
	put(0, "q", "abc");
	cluster_run(c, 2 * SEC);
	put(0, "q", "de");
	cluster_run(c, 100 * MS);
	subscribe(0, 1, "");
	requeue(RP_QUEUE_RETRY, 1, 0);
	wait = info(0).wait;
	/* Bucket 9 is from 66 to 262 ms, and bucket 11 from 1.05 to 4.2 s. */
	assert_int_equal(wait.buckets[9], 2);
	assert_int_equal(wait.buckets[11], 3);
	assert_in_range(wait.sum_ns, 6500 * MS, 6700 * MS);
}

static void test_totals_follow_a_transfer_and_outlive_the_queue(void **state)
{
	struct rp_queues_totals t;

	start(2, (struct rp_queue_policy){0});
	put(0, "q", "ab");
	assert_int_not_equal(rp_queue_trace_next(engine(0), text("q"), 1, SEC), 0);
	put(0, "q", "c");
	subscribe(1, 1, "");
	cluster_run(c, SEC);
	assert_int_equal(rp_queue_traces(engine(0), text("q"), 1, traces), 1);
	assert_string_equal(traces[0].steps[traces[0].step_count - 1].step, "transferred");
	rp_queues_totals(engine(0), &t);
	assert_int_equal(t.messages + t.unacked + t.bytes, 0);
	rp_queues_totals(engine(1), &t);
	assert_int_equal(t.unacked, 3);
	assert_int_equal(t.bytes, 3 * (sizeof(struct rp_message_header) + 6));
	cluster_ack(c, 1, "q", 1, last_id - 2, 3, NULL, NULL);
	cluster_unsubscribe(c, 1, "q", 1, RP_QUEUE_CLOSE_LEFT);
	cluster_run(c, 700 * SEC);
	rp_queues_totals(engine(1), &t);
	assert_int_equal(t.queues + t.messages + t.unacked + t.bytes, 0);
	assert_int_equal(t.counters.outcomes[RP_QUEUE_ACKED], 3);
}

/* Sends a chunk of job `id`, whose key is "j". A `code` fails the job. */
static void respond(uint64_t id, uint8_t flags, const char *code)
{
	struct rp_queue_respond head = {id, 0, RP_CHUNK_NEXT, 1, 1, 0};
	const struct rp_message m = {.key = text(code),
		.value = text("x"),
		.flags = flags | RP_MESSAGE_RAW | (code[0] ? RP_MESSAGE_FAILED : 0)};
	uint8_t rest[256] = "j";

	cluster_submit(c, 0, "replies", RP_QUEUE_RESPOND,
		(struct rp_span){(uint8_t *)&head, sizeof(head)},
		(struct rp_span){rest, (size_t)(rp_message_write(rest + 1, &m) - rest)}, NULL,
		NULL);
	cluster_run(c, 10 * MS);
}

/* Starts a worker of "q" on node 0, and a requester on node 1. */
static void start_jobs(void)
{
	start(2, (struct rp_queue_policy){0});
	subscribe(0, 1, "");
	cluster_subscribe(c, 1, "replies", 2, 2, 0, "");
	cluster_run(c, SEC);
}

static void submit_job(uint64_t id, uint64_t ttl_ns)
{
	cluster_submit_job(c, 1, "q", "replies", id, "j", ttl_ns, NULL, NULL);
	cluster_run(c, 100 * MS);
}

static struct rp_queue_details details(void)
{
	struct rp_queue_details d;

	rp_queue_describe(engine(0), text("q"), &d);
	return d;
}

static const char *tallies(const struct rp_queue_tally *list, uint32_t count)
{
	rows[0] = '\0';
	for (uint32_t i = 0; i < count; i++)
		if (list[i].count > 0)
			ADD_ROW("%s:%u", list[i].name, (unsigned)list[i].count);
	return rows;
}

static void test_jobs_are_counted_by_a_bounded_set_of_codes(void **state)
{
	static const char *const codes[] = {"", "", "OK", "CANCELLED", "REJECTED", "a", "a", "b",
		"c", "d", "e", "f", "g", "h", "ninth", "b"};
	struct rp_queue_details d;

	start_jobs();
	assert_false(info(0).has_jobs);
	for (unsigned i = 0; i < RP_ARRAY_SIZE(codes); i++) {
		submit_job(i + 1, 60 * SEC);
		respond(i + 1, RP_MESSAGE_FINAL, codes[i]);
	}
	submit_job(100, SEC);
	cluster_run(c, 2 * SEC);
	d = details();
	assert_string_equal(tallies(d.codes, d.code_count),
		"DEADLINE_EXCEEDED:1 REJECTED:1 OK:2 WORKER_ERROR:3 a:2 b:2 c:1 d:1 e:1 f:1 g:1 h:1");
	assert_string_equal(d.last_failure, "DEADLINE_EXCEEDED");
	assert_int_equal(info(0).counters.jobs_unsuccessful, 15);

	cluster_run(c, 200 * SEC);
	assert_int_equal(info(0).recent.ended, 17);
	assert_int_equal(info(0).recent.failed, 15);
	cluster_run(c, 100 * SEC);
	assert_false(info(0).failing);
	submit_job(101, 60 * SEC);
	respond(101, RP_MESSAGE_FINAL, "");
	assert_int_equal(info(0).recent.ended, 1);
	assert_int_equal(info(0).recent.failed, 0);
}

static void end_jobs(unsigned count, const char *code)
{
	for (unsigned i = 0; i < count; i++) {
		unsigned number = info(0).recent.ended + 1;

		submit_job(number, 60 * SEC);
		respond(number, RP_MESSAGE_FINAL, code);
	}
}

static void test_own_codes_count_only_if_nearly_all_jobs_fail(void **state)
{
	start_jobs();
	end_jobs(1, "");
	end_jobs(8, "BAD_INPUT");
	assert_false(info(0).failing);
	end_jobs(1, "BAD_INPUT");
	assert_true(info(0).failing);
	assert_string_equal(details().last_failure, "BAD_INPUT");
	end_jobs(10, "");
	end_jobs(2, "WORKER_ERROR");
	assert_false(info(0).failing);
	end_jobs(1, "WORKER_ERROR");
	end_jobs(1, "BAD_INPUT");
	assert_true(info(0).failing);
	assert_string_equal(details().last_failure, "WORKER_ERROR");
}

static void test_a_fault_is_a_recent_failure_and_keeps_its_code(void **state)
{
	static const char *const codes[] = {"NO_GPU", "", ""};
	struct rp_queue_details d;

	start_jobs();
	for (unsigned i = 0; i < RP_ARRAY_SIZE(codes); i++) {
		submit_job(i + 1, 60 * SEC);
		respond(i + 1, RP_MESSAGE_FINAL | RP_MESSAGE_FAULT, codes[i]);
	}
	d = details();
	assert_string_equal(tallies(d.codes, d.code_count), "OK:2 NO_GPU:1");
	assert_string_equal(d.last_failure, "");
	assert_int_equal(info(0).counters.jobs_unsuccessful, 1);
	assert_int_equal(info(0).counters.job_faults, 2);
	assert_int_equal(info(0).recent.failed, 3);
	assert_true(info(0).failing);
}

static void test_a_full_worker_is_ready_and_one_without_slots_is_not(void **state)
{
	start(2, (struct rp_queue_policy){0});
	subscribe(0, 1, ";prefetch=0");
	cluster_subscribe(c, 1, "replies", 2, 2, 0, "");
	submit_job(1, 60 * SEC);
	put(0, "q", "a");
	assert_false(info(0).lacks_worker);
	cluster_run(c, 2 * SEC);
	assert_true(info(0).lacks_worker);
	assert_true(info(0).saturated);

	subscribe(0, 3, ";prefetch=1");
	assert_int_equal(info(0).workers_ready, 1);
	assert_false(info(0).lacks_worker);
	assert_true(info(0).saturated);
}

static void test_a_streaming_job_is_not_silent(void **state)
{
	struct rp_queue_details d;

	start_jobs();
	/* The silence of a job counts only once the queue knows how long its jobs run. */
	for (uint64_t id = 2; id < 22; id++) {
		submit_job(id, 600 * SEC);
		respond(id, RP_MESSAGE_FINAL, "");
	}
	submit_job(1, 600 * SEC);
	cluster_run(c, 10 * SEC);
	assert_in_range(info(0).silent_ns, 7 * SEC, 11 * SEC);
	for (unsigned i = 0; i < 80; i++) {
		respond(1, 0, "");
		cluster_run(c, 500 * MS);
	}
	assert_int_equal(info(0).silent_ns, 0);
	assert_true(info(0).unacked_oldest_ns > 50 * SEC);
	cluster_run(c, 40 * SEC);
	assert_in_range(info(0).silent_ns, 35 * SEC, 41 * SEC);
	respond(1, RP_MESSAGE_FINAL, "");
	d = details();
	assert_in_range(d.first_chunk.sum_ns, 12 * SEC, 12400 * MS);
	assert_in_range(d.run.sum_ns, 92 * SEC, 94 * SEC);
}

static void test_free_slots_and_saturation(void **state)
{
	start(1, (struct rp_queue_policy){0});
	subscribe(0, 1, ";prefetch=3");
	subscribe(0, 2, ";prefetch=0");
	put(0, "q", "a");
	assert_int_equal(info(0).slots_free, 2);
	put(0, "q", "bcd");
	assert_int_equal(info(0).slots_free, 0);
	assert_false(info(0).saturated);
	cluster_run(c, SEC);
	assert_true(info(0).saturated);
	subscribe(0, 3, "");
	assert_int_equal(info(0).slots_free, 255);
	assert_false(info(0).saturated);
	/* A worker without a prefetch takes one job at a time. */
	cluster_submit_job(c, 0, "q", "replies", 7, "j", 60 * SEC, NULL, NULL);
	cluster_run(c, 10 * MS);
	assert_int_equal(info(0).slots_free, 0);
}

static void put_fields(unsigned count, const struct rp_fields *f)
{
	uint8_t bytes[512];
	const struct rp_message m = {.key = text("k"),
		.value = text("value"),
		.flags = rp_fields_write(bytes, f) | (f->job_id ? RP_MESSAGE_RAW : 0),
		.fields = {bytes, rp_fields_size(f)}};

	while (count-- > 0)
		cluster_publish(c, 0, "q", &m, NULL, NULL);
	cluster_run(c, 10 * MS);
}

static void put_group(unsigned count, const char *group)
{
	put_fields(count, &(struct rp_fields){.attributes.group = text(group)});
}

static void test_largest_groups_and_a_pool_behind_a_group_limit(void **state)
{
	static const char *const groups[] = {"a", "b", "c", "d", "e", "f", "g"};
	struct rp_queue_details d;

	start(1, (struct rp_queue_policy){.group_limit = 1});
	subscribe(0, 1, ";prefetch=3");
	put_group(40, "flood");
	cluster_run(c, 2 * SEC);
	assert_string_equal(info(0).waits_for, "group limit");
	assert_false(info(0).saturated);
	for (unsigned i = 0; i < RP_ARRAY_SIZE(groups); i++)
		put_group(i + 1, groups[i]);
	assert_string_equal(info(0).waits_for, "group limit");
	assert_true(info(0).saturated);
	d = details();
	assert_int_equal(info(0).group_count, 8);
	assert_string_equal(tallies(d.groups, d.group_count), "flood:39 g:7 f:6 e:5 d:4");
}

static void put_job_with_needs(const char *first, const char *second)
{
	static uint64_t id;

	put_fields(1, &(struct rp_fields){.job_id = ++id,
			      .ttl_us = 60000000,
			      .meta = {.need_count = 2, .need = {text(first), text(second)}}});
}

static void test_missing_capabilities_are_counted_up_to_a_limit(void **state)
{
	char name[128] = "";
	struct rp_queue_details d;

	start(1, (struct rp_queue_policy){0});
	put_job_with_needs("cpu", "gpu");
	put_job_with_needs("cpu", "tpu");
	d = details();
	assert_string_equal(tallies(d.needs, d.need_count), "cpu:2 gpu:1 tpu:1");
	subscribe(0, 1, ";cap=cpu");
	cluster_run(c, 2 * SEC);
	d = details();
	assert_string_equal(tallies(d.needs, d.need_count), "gpu:1 tpu:1");
	assert_true(info(0).unmatched);
	assert_false(info(0).saturated);

	/* Names that are equal after the cut share one tally, because a label must be unique. */
	for (unsigned i = 0; i < 2; i++) {
		snprintf(name, sizeof(name), "%0100u", i);
		put_job_with_needs("cpu", name);
	}
	assert_int_equal(details().need_count, 3);
	assert_int_equal(details().needs[2].count, 2);
	for (unsigned i = 0; i < 20; i++) {
		snprintf(name, sizeof(name), "model-%u", i);
		put_job_with_needs("cpu", name);
	}
	assert_int_equal(details().need_count, RP_QUEUE_NEEDS_MAX);
}

static void test_a_high_rate_limit_is_the_cause_between_two_timers(void **state)
{
	start(1, (struct rp_queue_policy){.rate_limit = 10000});
	subscribe(0, 1, ";prefetch=5000");
	put_fields(2000, &(struct rp_fields){0});
	for (unsigned i = 0; i < 100; i++) {
		cluster_run(c, MS / 3);
		assert_string_equal(info(0).waits_for, "rate limit");
	}
}

static void test_trace_of_the_next_messages(void **state)
{
	uint64_t above;

	start(2, (struct rp_queue_policy){.dead_letter = "dead"});
	assert_int_equal(rp_queue_trace_next(engine(0), text("q"), 2, SEC), 0);
	subscribe(0, 1, "");
	above = rp_queue_trace_next(engine(0), text("q"), 2, SEC);
	put(1, "q", "a");
	ack(1, last_id);
	put(0, "q", "b");
	requeue(RP_QUEUE_REJECT, 1, 0);
	put(0, "q", "c");
	assert_int_equal(rp_queue_traces(engine(0), text("q"), above, traces), 2);
	assert_string_equal(steps(&traces[0]), "put enqueued delivered acknowledged");
	assert_int_equal(traces[0].steps[0].node, node_id(1));
	assert_string_equal(steps(&traces[1]),
		"put enqueued delivered rejected:busy dead-lettering:dead discarded:rejected");
	assert_true(traces[1].ended);

	above = rp_queue_trace_next(engine(0), text("q"), 1, SEC);
	cluster_run(c, 2 * SEC);
	put(0, "q", "d");
	assert_int_equal(rp_queue_traces(engine(0), text("q"), above, traces), 0);
}

static void test_trace_of_a_stored_message_keeps_the_latest_steps(void **state)
{
	start(1, (struct rp_queue_policy){0});
	subscribe(0, 1, "");
	put(0, "q", "a");
	assert_false(rp_queue_trace_message(engine(0), text("q"), last_id + 1, traces));
	assert_true(rp_queue_trace_message(engine(0), text("q"), last_id, traces));
	cluster_unsubscribe(c, 0, "q", 1, RP_QUEUE_CLOSE_LEFT);
	subscribe(0, 2, "");
	assert_true(rp_queue_trace_message(engine(0), text("q"), last_id, traces));
	assert_string_equal(steps(traces), "put delivered returned:the consumer left delivered");
	for (unsigned i = 0; i < 20; i++)
		requeue(RP_QUEUE_RETRY, 2, 0);
	ack(2, last_id);
	assert_true(rp_queue_trace_message(engine(0), text("q"), last_id, traces));
	assert_int_equal(traces[0].omitted, 45 - RP_QUEUE_TRACE_STEPS);
	assert_string_equal(traces[0].steps[0].step, "put");
	assert_string_equal(traces[0].steps[RP_QUEUE_TRACE_STEPS - 1].step, "acknowledged");
}

static void test_new_traces_replace_the_oldest(void **state)
{
	start(1, (struct rp_queue_policy){0});
	subscribe(0, 1, "");
	for (unsigned i = 0; i < RP_QUEUE_TRACES + 6; i++) {
		put(0, "q", "a");
		assert_true(rp_queue_trace_message(engine(0), text("q"), last_id, traces));
	}
	ack(1, last_id - RP_QUEUE_TRACES);
	ack(1, last_id);
	assert_int_equal(rp_queue_traces(engine(0), text("q"), 0, traces), RP_QUEUE_TRACES);
	assert_int_equal(traces[0].id, last_id - RP_QUEUE_TRACES + 1);
	assert_true(traces[RP_QUEUE_TRACES - 1].ended);
}

int main(void)
{
#define TEST(name) cmocka_unit_test_teardown(name, stop)
	const struct CMUnitTest tests[] = {
		TEST(test_pages_list_each_queue_once),
		TEST(test_messages_show_their_state_and_reason),
		TEST(test_policy_delay_counts_as_delayed),
		TEST(test_consumers_at_the_dispatcher_and_at_their_node),
		TEST(test_one_delivery_spans_several_wait_buckets),
		TEST(test_totals_follow_a_transfer_and_outlive_the_queue),
		TEST(test_jobs_are_counted_by_a_bounded_set_of_codes),
		TEST(test_own_codes_count_only_if_nearly_all_jobs_fail),
		TEST(test_a_fault_is_a_recent_failure_and_keeps_its_code),
		TEST(test_a_full_worker_is_ready_and_one_without_slots_is_not),
		TEST(test_a_streaming_job_is_not_silent),
		TEST(test_free_slots_and_saturation),
		TEST(test_largest_groups_and_a_pool_behind_a_group_limit),
		TEST(test_missing_capabilities_are_counted_up_to_a_limit),
		TEST(test_a_high_rate_limit_is_the_cause_between_two_timers),
		TEST(test_trace_of_the_next_messages),
		TEST(test_trace_of_a_stored_message_keeps_the_latest_steps),
		TEST(test_new_traces_replace_the_oldest),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
