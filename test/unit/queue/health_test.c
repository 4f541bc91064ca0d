/* SPDX-License-Identifier: Apache-2.0 */

/* Tests the ejection of workers, and what the listings show of their health. */

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <cmocka.h>

#include <model/job_meta.h>
#include <queue/fields.h>
#include <queue/inspect.h>
#include <queue/task.h>

#include "cluster.h"

#define WORKERS_MAX 8
#define REQUESTER 100
#define JOB_KEY_BYTES 16

/*
 * A worker treats its deliveries by the letters of `script`, in a cycle:
 *
 *   s  succeed after `run_ns`      e  fail at once with WORKER_ERROR    r  reject
 *   h  never answer                c  fail at once with an own code     m  succeed at once, marked
 *   t  send a chunk and wait                                               as a fault
 */
struct worker {
	const char *script;
	uint64_t run_ns;
	unsigned deliveries;
};

/* A delivery that a worker has yet to answer. */
struct task {
	uint8_t worker;
	char act;
	uint64_t id;
	char key[JOB_KEY_BYTES]; /* Empty for a plain message. */
};

static struct cluster cluster, *const c = &cluster;
static struct worker workers[WORKERS_MAX];
static unsigned submitted, succeeded, failed;

/* ---- The clients ---- */

static void respond(const struct task *t, uint8_t flags, const char *code)
{
	struct rp_queue_respond head = {0, 0, RP_CHUNK_NEXT, 1, (uint8_t)strlen(t->key)};
	const struct rp_message m = {.key = text(code), .flags = flags | RP_MESSAGE_RAW};
	uint8_t rest[128];
	uint8_t *end = rp_message_write(rp_span_write(rest, text(t->key)), &m);

	cluster_submit(c, 0, "replies", RP_QUEUE_RESPOND,
		(struct rp_span){(uint8_t *)&head, sizeof(head)},
		(struct rp_span){rest, (size_t)(end - rest)}, NULL, NULL);
}

static void ack(const struct task *t, uint8_t flags)
{
	struct rp_queue_ack head = {{t->worker + 1}, flags};
	struct rp_queue_range range = {t->id, 1};

	cluster_submit(c, 0, "q", RP_QUEUE_ACK, (struct rp_span){(uint8_t *)&head, sizeof(head)},
		(struct rp_span){(uint8_t *)&range, sizeof(range)}, NULL, NULL);
}

static void reject(const struct task *t)
{
	struct rp_queue_reject ref = {{{t->worker + 1}, t->id}};

	cluster_submit(c, 0, "q", RP_QUEUE_REJECT, (struct rp_span){(uint8_t *)&ref, sizeof(ref)},
		text(""), NULL, NULL);
}

/* Submits a command about a job to the reply queue, as the job's requester. */
static void command_job(enum rp_queue_command type, const char *key)
{
	const struct rp_queue_job_pause pause = {.job.key_bytes = (uint8_t)strlen(key)};
	const struct rp_queue_job_abort abort = {pause.job};

	cluster_submit(c, 0, "replies", type,
		type == RP_QUEUE_JOB_PAUSE ? RP_COMMAND_SPAN(pause) : RP_COMMAND_SPAN(abort),
		text(key), NULL, NULL);
}

static void answer(void *ctx)
{
	struct task *t = ctx;

	if (t->act == 'r') {
		reject(t);
	} else if (t->key[0] == '\0') {
		ack(t, t->act == 'm' ? RP_QUEUE_FAULT : 0);
	} else if (t->act == 's' || t->act == 'm') {
		respond(t, RP_MESSAGE_FINAL | (t->act == 'm' ? RP_MESSAGE_FAULT : 0), "");
	} else if (t->act == 't') {
		command_job(RP_QUEUE_JOB_PAUSE, t->key);
		respond(t, 0, "");
	} else if (t->act != 'h') {
		respond(t, RP_MESSAGE_FINAL | RP_MESSAGE_FAILED,
			t->act == 'e' ? RP_CODE_WORKER_ERROR : "BAD_INPUT");
	}
	free(t);
}

static void on_event(uint64_t handle, uint64_t event, uint64_t id, uint32_t deliveries,
	const struct rp_message *m)
{
	struct worker *w;
	struct task *t;

	if (deliveries == 0)
		return;
	if (handle == REQUESTER) {
		if (m->flags & RP_MESSAGE_FAILED)
			failed++;
		else if (m->flags & RP_MESSAGE_FINAL)
			succeeded++;
		return;
	}
	w = &workers[handle - 1];
	t = calloc(1, sizeof(*t));
	t->worker = (uint8_t)(handle - 1);
	t->act = w->script[w->deliveries % strlen(w->script)];
	t->id = id;
	if (m->flags & RP_MESSAGE_JOB)
		rp_span_write((uint8_t *)t->key, m->key);
	w->deliveries++;
	cluster_after(c, t->act == 's' ? w->run_ns : MS, answer, t);
}

static void on_ended(uint64_t handle, enum rp_queue_end reason)
{
}

static bool is_stalled(uint64_t handle)
{
	return false;
}

/* ---- The scenarios' steps ---- */

static int start(void **state)
{
	cluster_init(c, 1, 1);
	c->hooks = (struct cluster_hooks){on_event, on_ended, is_stalled};
	cluster_start(c, 0);
	cluster_run(c, 5 * SEC);
	cluster_subscribe(c, 0, "replies", REQUESTER, REQUESTER, 0, "");
	submitted = succeeded = failed = 0;
	return 0;
}

static int stop(void **state)
{
	/* The tasks free themselves when they are answered. */
	cluster_run(c, 100 * SEC);
	cluster_totals(c, 0);
	cluster_fini(c);
	return 0;
}

static void add_worker(unsigned i, const char *script, uint64_t run_ns, const char *settings)
{
	workers[i] = (struct worker){script, run_ns};
	cluster_subscribe(c, 0, "q", (uint16_t)(i + 1), i + 1, 0, settings);
	cluster_run(c, 100 * MS);
}

/* Starts a worker 0 with a script, and a healthy worker 1. Both have four slots. */
static void add_pair(const char *script, uint64_t run_ns)
{
	add_worker(0, script, run_ns, ";prefetch=4;name=sick");
	add_worker(1, "s", run_ns, ";prefetch=4");
}

static const char *job_key(unsigned job)
{
	static char key[JOB_KEY_BYTES];

	snprintf(key, sizeof(key), "j%u", job);
	return key;
}

/* Submits `count` jobs, with a pause of `gap_ns` after each. */
static void submit(unsigned count, uint64_t gap_ns, uint64_t ttl_ns)
{
	for (unsigned i = 0; i < count; i++) {
		submitted++;
		cluster_submit_job(
			c, 0, "q", "replies", submitted, job_key(submitted), ttl_ns, NULL, NULL);
		if (gap_ns > 0)
			cluster_run(c, gap_ns);
	}
}

static void keep_row(void *ctx, const struct rp_queue_consumer_info *info)
{
	struct rp_queue_consumer_info *rows = ctx;

	rows[info->uuid[0] - 1] = *info;
}

static struct rp_queue_consumer_info row(unsigned worker)
{
	const struct rp_queue_page page = {text("q"), true, 0, WORKERS_MAX};
	struct rp_queue_consumer_info rows[WORKERS_MAX] = {0};
	struct rp_queues *qs = cluster_engine(c, 0, "q");

	rp_queues_set_time(qs, c->now_ns);
	rp_queue_list_consumers(qs, &page, keep_row, rows);
	return rows[worker];
}

static uint64_t ejections(void)
{
	return cluster_totals(c, 0).counters.ejections;
}

/* Submits jobs until worker 0 has had another one, and returns the whole seconds until then. */
static uint64_t seconds_to_next_delivery(void)
{
	unsigned before = workers[0].deliveries;
	uint64_t start_ns = c->now_ns;

	for (unsigned i = 0; i < 1000 && workers[0].deliveries == before; i++)
		submit(1, 100 * MS, SEC);
	return (c->now_ns - start_ns + SEC / 2) / SEC;
}

/* ---- Ejection ---- */

static void test_one_sick_worker_of_eight_fails_few_jobs(void **state)
{
	static const char *const scripts[] = {"e", "h", "ees"};

	for (unsigned s = 0; s < RP_ARRAY_SIZE(scripts); s++) {
		start(state);
		c->skips_checks = true;
		for (unsigned i = 0; i < WORKERS_MAX; i++)
			add_worker(i, i == 0 ? scripts[s] : "s", 100 * MS, ";prefetch=4");
		/* Half the load, for a minute. */
		submit(9600, 6250 * RP_NS_PER_US, 2 * SEC);
		cluster_run(c, 3 * SEC);
		assert_int_equal(succeeded + failed, 9600);
		assert_in_range(failed, 1, 48);
		assert_int_equal(row(0).worker.ejections, ejections());
		stop(state);
	}
}

static void test_a_burst_waits_for_the_first_success(void **state)
{
	add_pair("e", 20 * SEC);
	submit(40, 0, 600 * SEC);
	cluster_run(c, SEC);
	assert_string_equal(row(0).state, "held");
	assert_int_equal(ejections(), 0);
	cluster_run(c, 40 * SEC);
	assert_string_equal(row(0).state, "ejected");
	/* Five failures, three jobs in the other slots, and the probes after 2, 6, 14 and 22 s. */
	assert_in_range(failed, 5, 12);
	cluster_run(c, 200 * SEC);
}

static void test_rejected_jobs_go_to_the_healthy_worker(void **state)
{
	add_pair("r", SEC);
	submit(40, 0, 60 * SEC);
	cluster_run(c, 11 * SEC);
	assert_int_equal(succeeded, 40);
	assert_int_equal(ejections(), 1);
	/* A job that the healthy worker rejects too does not wait for an ejected worker. */
	submit(4, 2 * SEC, 60 * SEC);
	assert_string_equal(row(0).state, "ejected");
	workers[1].script = "r";
	submit(1, SEC, 60 * SEC);
	assert_int_equal(failed, 1);
}

static void test_the_ejection_time_grows_and_decays(void **state)
{
	add_pair("m", 10 * MS);
	submit(10, 100 * MS, SEC);
	assert_string_equal(row(0).state, "held");
	assert_int_equal(seconds_to_next_delivery(), 2);
	submit(1, 100 * MS, SEC);
	assert_string_equal(row(0).state, "ejected");
	assert_string_equal(row(0).label, "sick");
	assert_true(row(0).worker.is_ejected);
	assert_int_equal(row(0).worker.failures, 6);
	assert_int_equal(seconds_to_next_delivery(), 10);
	assert_int_equal(seconds_to_next_delivery(), 20);
	workers[0].script = "s";
	assert_int_equal(seconds_to_next_delivery(), 30);
	assert_string_equal(row(0).state, "ready");
	assert_false(row(0).worker.is_ejected);

	submit(100, SEC, SEC);
	workers[0].script = "m";
	submit(11, 100 * MS, SEC);
	assert_int_equal(seconds_to_next_delivery(), 2);
	assert_int_equal(seconds_to_next_delivery(), 10);
}

static void test_idle_time_does_not_shorten_an_ejection(void **state)
{
	add_pair("r", 10 * MS);
	submit(10, 100 * MS, SEC);
	assert_int_equal(ejections(), 1);
	cluster_run(c, 100 * SEC);
	assert_int_equal(seconds_to_next_delivery(), 0);
	assert_int_equal(seconds_to_next_delivery(), 20);
}

/* Without ejections, a third of the jobs would fail. With the longest ones, one in 300 s does. */
static void test_a_quiet_pool_avoids_a_broken_worker(void **state)
{
	add_pair("e", 10 * MS);
	add_worker(2, "s", 10 * MS, ";prefetch=4");
	submit(400, 15 * SEC, SEC);
	failed = 0;
	submit(100, 15 * SEC, SEC);
	assert_in_range(failed, 1, 5);
}

static void test_the_probe_is_one_job(void **state)
{
	add_pair("e", SEC);
	submit(10, 1100 * MS, 60 * SEC);
	cluster_run(c, 11 * SEC);
	assert_string_equal(row(0).state, "probing");
	workers[0].script = "s";
	submit(12, 0, 60 * SEC);
	cluster_run(c, 900 * MS);
	assert_int_equal(row(0).unacked, 1);
	cluster_run(c, 500 * MS);
	assert_in_range(row(0).unacked, 3, 4);
}

static void test_at_most_half_of_a_pool_is_ejected(void **state)
{
	unsigned ejected = 0;

	for (unsigned i = 0; i < 5; i++)
		add_worker(i, i < 4 ? "e" : "s", 10 * MS, ";prefetch=4");
	submit(160, 50 * MS, SEC);
	for (unsigned i = 0; i < 5; i++)
		ejected += row(i).worker.is_ejected;
	assert_int_equal(ejected, 2);
}

static void test_workers_with_different_capabilities_are_compared(void **state)
{
	static const char *const scripts[] = {"e", "h"};

	for (unsigned s = 0; s < RP_ARRAY_SIZE(scripts); s++) {
		start(state);
		add_worker(0, scripts[s], 10 * MS, ";prefetch=4;cap=gpu,host0");
		add_worker(1, "s", 10 * MS, ";prefetch=4;cap=gpu,host1");
		submit(40, 200 * MS, 150 * MS);
		assert_string_equal(row(0).state, "ejected");
		assert_in_range(failed, 5, 6);
		stop(state);
	}
}

/* Submits a job that needs a capability. The job has no reply queue. */
static void submit_needing(const char *need)
{
	uint8_t fields[sizeof(struct rp_job_header) + RP_META_BYTES_MAX];
	struct rp_job_header job = {++submitted, 2 * SEC / RP_NS_PER_US};
	const struct rp_meta meta = {.need_count = 1, .need = {text(need)}};
	struct rp_message m = {.key = text(job_key(submitted)), .flags = RP_MESSAGE_JOB};

	job.meta_bytes = (uint16_t)rp_meta_write(&meta, fields + sizeof(job));
	memcpy(fields, &job, sizeof(job));
	m.fields = (struct rp_span){fields, sizeof(job) + job.meta_bytes};
	cluster_publish(c, 0, "q", &m, NULL, NULL);
	cluster_run(c, 10 * MS);
}

static void test_an_ejected_worker_gets_only_the_jobs_that_no_other_can_run(void **state)
{
	add_worker(0, "e", 10 * MS, ";prefetch=4;cap=gpu,tpu");
	add_worker(1, "s", 10 * MS, ";prefetch=1;cap=gpu");
	add_worker(2, "s", 10 * MS, ";prefetch=4");
	submit(80, 50 * MS, SEC);
	assert_string_equal(row(0).state, "ejected");

	workers[0] = (struct worker){"h"};
	workers[1].script = "h";
	submit_needing("tpu");
	assert_int_equal(workers[0].deliveries, 1);
	/* The second job waits for the busy worker, until that worker stops. */
	submit_needing("gpu");
	submit_needing("gpu");
	assert_int_equal(workers[0].deliveries, 1);
	cluster_subscribe(c, 0, "q", 2, 2, 1, ";prefetch=0;cap=gpu");
	cluster_run(c, 1100 * MS);
	assert_int_equal(workers[0].deliveries, 2);
	assert_string_equal(row(0).state, "ejected");
}

static void test_an_ejected_worker_returns_when_the_healthy_one_leaves(void **state)
{
	add_pair("e", 10 * MS);
	submit(60, 50 * MS, SEC);
	/* A worker that only attaches again has not left. */
	cluster_subscribe(c, 0, "q", 2, 2, 0, ";prefetch=5");
	cluster_run(c, 100 * MS);
	assert_string_equal(row(0).state, "ejected");
	cluster_unsubscribe(c, 0, "q", 2, RP_QUEUE_CLOSE_LOST);
	cluster_run(c, 100 * MS);
	assert_string_equal(row(0).state, "ready");
}

static void test_nobody_is_ejected_when_everybody_fails(void **state)
{
	for (unsigned i = 0; i < 4; i++)
		add_worker(i, "e", 10 * MS, ";prefetch=4");
	submit(200, 0, 60 * SEC);
	cluster_run(c, 500 * MS);
	assert_int_equal(failed, 200);
	assert_int_equal(ejections(), 0);
	for (unsigned i = 0; i < 4; i++)
		assert_string_equal(row(i).state, "ready");
}

static void test_a_series_of_failures_by_chance_ejects_nobody(void **state)
{
	add_worker(0, "essessessesseeeee", 10 * MS, ";prefetch=4");
	add_worker(1, "ess", 10 * MS, ";prefetch=4");
	submit(300, 50 * MS, SEC);
	assert_int_equal(ejections(), 0);
}

static void test_bad_jobs_that_reach_the_only_free_worker_eject_nobody(void **state)
{
	add_worker(1, "s", 3 * SEC, ";prefetch=1");
	submit(1, 10 * MS, 60 * SEC);
	/* Two bad inputs are tried three times each. The sixth attempt is a probe. */
	add_worker(0, "m", 10 * MS, ";prefetch=1");
	submit(6, 10 * MS, 60 * SEC);
	cluster_run(c, 3 * SEC);
	assert_int_equal(row(0).worker.failures, 6);

	workers[0].script = "s";
	submit(10, 300 * MS, 60 * SEC);
	assert_string_equal(row(0).state, "ready");
	assert_int_equal(ejections(), 0);
}

static void test_requesters_cannot_eject_a_worker(void **state)
{
	add_pair("s", 200 * MS);
	submit(4, 300 * MS, SEC);

	workers[0].script = "c";
	submit(20, 300 * MS, SEC);
	/* The deadlines are too short, the requester does not read, or the requester cancels. */
	workers[0].script = "h";
	submit(20, 400 * MS, 300 * MS);
	workers[0].script = "t";
	submit(20, 1100 * MS, SEC);
	workers[0].script = "h";
	for (unsigned i = 0; i < 20; i++) {
		submit(1, SEC, 10 * SEC);
		command_job(RP_QUEUE_JOB_ABORT, job_key(submitted));
		cluster_run(c, 10 * MS);
	}
	assert_true(workers[0].deliveries >= 40);
	assert_int_equal(row(0).worker.failures, 0);
}

/* A requester with a timer of its own cancels a job just before the dispatcher would fail it. */
static void test_a_cancellation_at_the_deadline_is_a_timeout(void **state)
{
	add_pair("h", 10 * MS);
	for (unsigned i = 0; i < 14; i++) {
		submit(1, SEC - 10 * MS, SEC);
		command_job(RP_QUEUE_JOB_ABORT, job_key(submitted));
		cluster_run(c, 100 * MS);
	}
	assert_string_equal(row(0).state, "ejected");
}

static void publish(unsigned count, uint64_t gap_ns)
{
	for (unsigned i = 0; i < count; i++) {
		cluster_publish(c, 0, "q", &(struct rp_message){.key = text("k")}, NULL, NULL);
		if (gap_ns > 0)
			cluster_run(c, gap_ns);
	}
}

static void test_plain_messages_count_only_if_marked(void **state)
{
	add_pair("r", 10 * MS);
	publish(20, 50 * MS);
	assert_int_equal(row(0).worker.failures, 0);
	workers[0].script = "m";
	publish(60, 50 * MS);
	assert_string_equal(row(0).state, "ejected");
	assert_int_equal(row(0).worker.failures, 6);

	cluster_run(c, 10 * SEC);
	workers[0] = (struct worker){"s", SEC};
	publish(50, 0);
	cluster_run(c, 500 * MS);
	assert_int_equal(workers[0].deliveries, 1);
	cluster_run(c, SEC);
	assert_string_equal(row(0).state, "ready");
}

/* ---- Listings ---- */

static void test_a_slow_worker_is_reported(void **state)
{
	add_worker(0, "s", 500 * MS, "");
	add_worker(1, "s", 100 * MS, "");
	submit(14, 600 * MS, 10 * SEC);
	assert_true(row(0).worker.is_slow);
	assert_false(row(1).worker.is_slow);
	assert_in_range(row(0).worker.run_mean_ns, 500 * MS, 520 * MS);
	assert_in_range(row(0).worker.run_longest_ns, 500 * MS, 520 * MS);
	assert_in_range(row(0).worker.peers_run_mean_ns, 100 * MS, 120 * MS);
}

static uint64_t delivered_id;

static void keep_delivery(uint64_t handle, uint64_t event, uint64_t id, uint32_t deliveries,
	const struct rp_message *m)
{
	if (deliveries > 0)
		delivered_id = id;
}

/* Submits a task, which worker 0 finishes after `run_ns`, with a progress report halfway. */
static void run_task(const char *key, uint64_t run_ns)
{
	static const struct rp_queue_task_submit request;
	const struct rp_fields f = {.task = {.attempts = 1, .max_bytes = 16, .keep_ms = 1000}};
	uint8_t fields[64], bytes[128];
	const struct rp_message m = {
		text(key), {fields, rp_fields_size(&f)}, text("data"), rp_fields_write(fields, &f)};
	struct rp_queue_message_ref ref = {{1}};

	rp_message_write(bytes, &m);
	cluster_submit(c, 0, "q", RP_QUEUE_TASK_SUBMIT,
		(struct rp_span){(const uint8_t *)&request, sizeof(request)},
		(struct rp_span){bytes, rp_message_size(&m)}, NULL, NULL);
	cluster_run(c, run_ns / 2);
	ref.id = delivered_id;
	cluster_submit(c, 0, "q", RP_QUEUE_EXTEND, RP_COMMAND_SPAN((struct rp_queue_extend){ref}),
		text(""), NULL, NULL);
	cluster_run(c, run_ns / 2);
	cluster_submit(c, 0, "q", RP_QUEUE_FINISH, RP_COMMAND_SPAN((struct rp_queue_finish){ref}),
		text("result"), NULL, NULL);
	cluster_run(c, 100 * MS);
}

static void test_the_run_time_of_a_task_counts_from_its_delivery(void **state)
{
	c->hooks.event = keep_delivery;
	add_worker(0, "h", 0, "");
	run_task("long", 3 * SEC);
	run_task("short", SEC);
	assert_in_range(row(0).worker.run_mean_ns, 1980 * MS, 2020 * MS);
	assert_in_range(row(0).worker.run_longest_ns, 2980 * MS, 3020 * MS);
}

static void test_a_job_is_silent_only_if_its_length_is_unusual(void **state)
{
	add_worker(0, "s", 100 * MS, "");
	submit(20, 200 * MS, SEC);
	workers[0].run_ns = 60 * SEC;
	submit(1, 50 * SEC, 600 * SEC);
	assert_in_range(row(0).silent_ns, 45 * SEC, 51 * SEC);
	cluster_run(c, 11 * SEC);
	submit(1, 50 * SEC, 600 * SEC);
	assert_int_equal(row(0).silent_ns, 0);
	assert_false(row(0).worker.is_slow);
}

/* ---- Broken paths ---- */

/* Makes the reply queue seem to be on another node, and breaks or repairs the path to that node. */
static void set_path_broken(bool is_broken)
{
	const uint64_t here = node_id(0), there = node_id(1), third = node_id(2);
	/* The path to the third node stays broken, which keeps the waiting jobs on their list. */
	const struct rp_broken_path broken[] = {
		{here, there}, {there, here}, {there, third}, {third, there}};
	const struct rp_span all = {(const uint8_t *)broken, sizeof(broken)};
	const struct rp_span rest = {(const uint8_t *)(broken + 2), sizeof(broken) / 2};
	struct rp_queues *qs = cluster_engine(c, 0, "q");

	rp_queues_set_broken_paths(qs, is_broken ? all : rest, c->now_ns);
	rp_queue_set_location(qs, text("replies"), there);
}

static void test_jobs_wait_while_their_responses_would_be_lost(void **state)
{
	/* Two jobs are older than the fault, and two are newer. */
	submit(2, 10 * MS, 60 * SEC);
	set_path_broken(true);
	add_worker(0, "s", 10 * MS, ";prefetch=4;cap=gpu");
	submit(2, 5 * SEC, 60 * SEC);
	assert_int_equal(workers[0].deliveries, 0);
	/* The waiting jobs do not hold up a job without a reply queue. */
	submit_needing("gpu");
	assert_int_equal(workers[0].deliveries, 1);

	set_path_broken(false);
	cluster_run(c, SEC);
	assert_int_equal(succeeded, 4);
	assert_int_equal(cluster_totals(c, 0).counters.redeliveries, 0);
}

static void test_a_job_waits_briefly_for_the_record_of_its_reply_queue(void **state)
{
	add_worker(0, "s", 10 * MS, "");
	set_path_broken(true);
	rp_queue_set_location(cluster_engine(c, 0, "q"), text("replies"), 0);
	submit(1, 100 * MS, 60 * SEC);
	assert_int_equal(workers[0].deliveries, 0);
	cluster_run(c, SEC);
	assert_int_equal(succeeded, 1);
}

static void test_a_broken_path_does_not_count_against_a_worker(void **state)
{
	add_pair("s", 10 * MS);
	submit(40, 50 * MS, SEC);
	workers[0].script = "h";
	submit(2, 0, SEC);
	cluster_run(c, 2 * SEC);
	assert_int_equal(row(0).worker.failures, 1);

	submit(2, 0, SEC);
	cluster_run(c, 100 * MS);
	set_path_broken(true);
	cluster_run(c, 2 * SEC);
	assert_int_equal(failed, 2);
	assert_int_equal(row(0).worker.failures, 1);
}

int main(void)
{
#define TEST(name) cmocka_unit_test_setup_teardown(name, start, stop)
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_one_sick_worker_of_eight_fails_few_jobs),
		TEST(test_a_burst_waits_for_the_first_success),
		TEST(test_rejected_jobs_go_to_the_healthy_worker),
		TEST(test_the_ejection_time_grows_and_decays),
		TEST(test_idle_time_does_not_shorten_an_ejection),
		TEST(test_a_quiet_pool_avoids_a_broken_worker),
		TEST(test_the_probe_is_one_job),
		TEST(test_at_most_half_of_a_pool_is_ejected),
		cmocka_unit_test(test_workers_with_different_capabilities_are_compared),
		TEST(test_an_ejected_worker_gets_only_the_jobs_that_no_other_can_run),
		TEST(test_an_ejected_worker_returns_when_the_healthy_one_leaves),
		TEST(test_nobody_is_ejected_when_everybody_fails),
		TEST(test_a_series_of_failures_by_chance_ejects_nobody),
		TEST(test_bad_jobs_that_reach_the_only_free_worker_eject_nobody),
		TEST(test_requesters_cannot_eject_a_worker),
		TEST(test_a_cancellation_at_the_deadline_is_a_timeout),
		TEST(test_plain_messages_count_only_if_marked),
		TEST(test_a_slow_worker_is_reported),
		TEST(test_the_run_time_of_a_task_counts_from_its_delivery),
		TEST(test_a_job_is_silent_only_if_its_length_is_unusual),
		TEST(test_jobs_wait_while_their_responses_would_be_lost),
		TEST(test_a_job_waits_briefly_for_the_record_of_its_reply_queue),
		TEST(test_a_broken_path_does_not_count_against_a_worker),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
