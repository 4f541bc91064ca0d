/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Runs the scenarios of test_scaling.py, which counts the instructions of the function measure().
 *
 *	queue_scaling SCENARIO COUNT [SCENARIO COUNT...]
 *
 * Each scenario runs in a child process, and the program prints the pid of each child.
 * The table `scenarios` says what COUNT means for each scenario.
 */

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/wait.h>
#include <unistd.h>
#include <valgrind/callgrind.h>

#include <base/util/assert.h>
#include <base/util/log.h>
#include <model/job_meta.h>
#include <queue/task.h>

#include "cluster.h"

#define ROUNDS 200

static struct cluster cluster, *const c = &cluster;
static uint64_t last_id, last_job_id;
static uint16_t last_consumer;
static unsigned count, events, turn;

static void on_event(uint64_t handle, uint64_t event, uint64_t id, uint32_t deliveries,
	const struct rp_message *m)
{
	events += id != 0;
	last_id = id;
	last_consumer = (uint16_t)handle;
}

static void on_ended(uint64_t handle, enum rp_queue_end reason)
{
}

static bool is_stalled(uint64_t handle)
{
	return false;
}

static void expect_ok(void *ctx, const struct rp_queue_result *result)
{
	RP_ASSERT(result->status == RP_Q_OK);
}

static void settle(void)
{
	cluster_run(c, MS / 4);
}

/* The result stays valid during the next call. */
static __attribute__((format(printf, 1, 2))) const char *format(const char *pattern, ...)
{
	static char texts[2][RP_RECORD_BYTES_MAX];
	static bool second;
	va_list args;

	va_start(args, pattern);
	vsnprintf(texts[second = !second], sizeof(texts[0]), pattern, args);
	va_end(args);
	return texts[second];
}

static void subscribe(const char *queue, unsigned consumer, const char *settings)
{
	cluster_subscribe(c, 0, queue, (uint16_t)consumer, consumer, 0, settings);
	settle();
}

static void put(const char *queue, const char *key)
{
	cluster_publish(
		c, 0, queue, &(struct rp_message){text(key), {0}, text("value")}, expect_ok, NULL);
	settle();
}

static void ack_last(void)
{
	cluster_ack(c, 0, "q", last_consumer, last_id, 1, expect_ok, NULL);
	settle();
}

/* Returns the number of the consumer or the set that the next message is for. */
static unsigned next_turn(void)
{
	return ++turn * 37 % RP_MAX(count, 1u);
}

/* `need` is NULL for a job without needs. */
static void put_job(const char *need)
{
	uint8_t headers[sizeof(struct rp_job_header) + RP_META_BYTES_MAX];
	struct rp_job_header job = {++last_job_id, 100 * SEC / RP_NS_PER_US};
	char key[32];

	snprintf(key, sizeof(key), "%lu", (unsigned long)last_job_id);
	job.meta_bytes = (uint16_t)rp_meta_write(
		&(struct rp_meta){.need_count = need != NULL, .need = {text(need ? need : "")}},
		headers + sizeof(job));
	memcpy(headers, &job, sizeof(job));
	cluster_publish(c, 0, "q",
		&(struct rp_message){text(key), {headers, sizeof(job) + job.meta_bytes},
			text("job"), RP_MESSAGE_JOB},
		expect_ok, NULL);
	settle();
}

/* Runs a job whose key begins with `prefix` up to its final chunk. */
static void finish_job(const char *prefix)
{
	char key[32];

	snprintf(key, sizeof(key), "%s%lu", prefix, (unsigned long)++last_job_id);
	cluster_submit_job(c, 0, "q", "reply", last_job_id, key, 100 * SEC, expect_ok, NULL);
	settle();
	cluster_publish(c, 0, "reply",
		&(struct rp_message){text(key), {0}, text("done"), RP_MESSAGE_FINAL}, expect_ok,
		NULL);
	settle();
}

/* ---- The scenarios. With a COUNT of 0, there is one consumer without settings. ---- */

static void close_start(void)
{
	subscribe("reply", 1, ";match=a");
	for (unsigned i = 0; i < count; i++)
		finish_job("a");
}

static void close_round(void)
{
	cluster_subscribe(c, 0, "reply", 2, 2, 0, ";match=b");
	finish_job("b");
	cluster_unsubscribe(c, 0, "reply", 2, RP_QUEUE_CLOSE_LEFT);
	settle();
}

static void needs_start(void)
{
	for (unsigned i = 0; i < count; i++)
		put_job("gpu");
	subscribe("q", 2, ";cap=cpu");
}

static void needs_round(void)
{
	put_job("cpu");
	ack_last();
}

static void match_start(void)
{
	subscribe("reply", 1, ";match=a");
	cluster_unsubscribe(c, 0, "reply", 1, RP_QUEUE_CLOSE_LOST);
	subscribe("reply", 2, ";match=b");
	for (unsigned i = 0; i < count; i++)
		finish_job("a");
}

static void match_round(void)
{
	finish_job("b");
}

static void busy_start(void)
{
	for (unsigned i = 0; i < count; i++) {
		subscribe("q", 1 + i, ";prefetch=1");
		put("q", "k");
	}
}

static void busy_round(void)
{
	put("q", "k");
	events++;
}

static void subscribe_each(const char *before, const char *after)
{
	for (unsigned i = 0; i < RP_MAX(count, 1u); i++)
		subscribe("q", 1 + i, count ? format("%s%04u%s", before, i, after) : "");
}

static void prefixes_start(void)
{
	subscribe_each(";match=orders.eu.", ".");
}

static void patterns_start(void)
{
	subscribe_each(";filter=orders.*.", ".>");
}

static void filters_round(void)
{
	put("q", format("orders.eu.%04u.new", next_turn()));
	ack_last();
}

static void caps_start(void)
{
	subscribe_each(";cap=linux,model", "");
}

static void caps_round(void)
{
	const char *need = format("model%04u", next_turn());

	put_job(count ? need : NULL);
	ack_last();
}

static void shared_start(void)
{
	caps_start();
	put_job("linux");
}

static void shared_round(void)
{
	put_job(count ? "linux" : NULL);
	ack_last();
}

static void sets_start(void)
{
	char settings[RP_RECORD_BYTES_MAX] = ";cap=x", *end = strchr(settings, 0);

	for (unsigned i = 0; i < count; i++)
		end += sprintf(end, ",%x", i);
	for (unsigned i = 0; i < 2000; i++)
		put_job(count ? format("%x", next_turn()) : NULL);
	subscribe("q", 1, settings);
}

static void sets_round(void)
{
	const char *need = format("%x", next_turn());

	put_job(count ? need : NULL);
	ack_last();
}

static void rejected_start(void)
{
	subscribe("q", 1, ";prefetch=1");
	put("q", "k");
	subscribe("q", 2, ";prefetch=1");
	for (unsigned i = 0; i < count; i++) {
		struct rp_queue_reject ref = {{{2}}};

		put("q", "k");
		ref.message.id = last_id;
		cluster_submit(c, 0, "q", RP_QUEUE_REJECT,
			(struct rp_span){(uint8_t *)&ref, sizeof(ref)}, text(""), expect_ok, NULL);
	}
}

static void delayed_start(void)
{
	subscribe("q", 1, "");
	for (unsigned i = 0; i < count; i++) {
		struct rp_queue_retry ref = {{{1}}, .delay_ms = 60000 + i};

		put("q", "k");
		ref.message.id = last_id;
		cluster_submit(c, 0, "q", RP_QUEUE_RETRY,
			(struct rp_span){(uint8_t *)&ref, sizeof(ref)}, text(""), expect_ok, NULL);
	}
}

static void plain_round(void)
{
	put("q", "k");
	ack_last();
}

static void put_with(struct rp_attributes attributes)
{
	const struct rp_fields f = {.attributes = attributes};
	uint8_t fields[64], flags = rp_fields_write(fields, &f);

	cluster_publish(c, 0, "q",
		&(struct rp_message){text("k"), {fields, rp_fields_size(&f)}, text("value"), flags},
		expect_ok, NULL);
	cluster_run(c, 4 * RP_NS_PER_US);
}

static void put_in_group(void)
{
	put_with((struct rp_attributes){.group = text(format("%06u", turn++ % count))});
}

static void groups_start(void)
{
	subscribe("q", 1, ";prefetch=1");
	for (unsigned i = 0; i < 2 * count; i++)
		put_in_group();
}

static void groups_round(void)
{
	put_in_group();
	ack_last();
}

static void delays_start(void)
{
	subscribe("q", 1, "");
	for (unsigned i = 0; i < count; i++)
		put_with((struct rp_attributes){.delay_ms = 60000 + next_turn()});
}

static void delays_round(void)
{
	put_with((struct rp_attributes){.delay_ms = 1});
	cluster_run(c, 2 * MS);
	ack_last();
}

static void chunks_start(void)
{
	for (unsigned i = 0; i <= count; i++) {
		subscribe("reply", 3 + i, format(";match=a%05u-", i));
		cluster_submit_job(c, 0, "q", "reply", ++last_job_id, format("a%05u-1", i),
			100 * SEC, expect_ok, NULL);
	}
}

static void chunks_round(void)
{
	put("reply", format("a%05u-1", next_turn()));
}

static void task_command(enum rp_queue_command type, struct rp_span rest)
{
	static const uint8_t zeros[UINT8_MAX];

	cluster_submit(c, 0, "q", type, (struct rp_span){zeros, rp_command_bytes(type)}, rest,
		expect_ok, NULL);
	cluster_run(c, 4 * RP_NS_PER_US);
}

static struct rp_span task_id(unsigned number)
{
	return text(format("%07u", number));
}

/* The keeps alternate, so the outcomes do not expire in the order of the log. */
static void submit_task(unsigned number)
{
	const struct rp_fields f = {
		.task = {.attempts = 1, .max_bytes = 16, .keep_ms = number % 2 ? 600000 : 60000}};
	uint8_t fields[64], bytes[128];
	const struct rp_message m = {task_id(number), {fields, rp_fields_size(&f)}, text("value"),
		rp_fields_write(fields, &f)};

	rp_message_write(bytes, &m);
	task_command(RP_QUEUE_TASK_SUBMIT, (struct rp_span){bytes, rp_message_size(&m)});
}

static void status_start(void)
{
	for (unsigned i = 0; i < count; i++)
		submit_task(i);
}

static void status_round(void)
{
	task_command(RP_QUEUE_TASK_GET, task_id(next_turn()));
	events++;
}

static void outcomes_start(void)
{
	for (unsigned i = 0; i < count; i++) {
		submit_task(i);
		task_command(RP_QUEUE_TASK_CANCEL, task_id(i));
	}
}

/* Each round has a new consumer, which searches for messages from the start of the log. */
static void outcomes_round(void)
{
	subscribe("q", 1, ";match=k");
	plain_round();
	cluster_unsubscribe(c, 0, "q", 1, RP_QUEUE_CLOSE_LEFT);
	settle();
}

/* ---- Scans. One round causes the scan and checks its result. ---- */

static struct rp_queue_result last;
static struct rp_queue_counts last_stat;

static void keep_result(void *ctx, const struct rp_queue_result *result)
{
	expect_ok(ctx, result);
	last = *result;
	if (result->data.length == sizeof(last_stat))
		memcpy(&last_stat, result->data.data, sizeof(last_stat));
}

static void submit_and_wait(
	enum rp_queue_command type, const void *head, size_t bytes, const char *rest)
{
	last.status = RP_QSTATUS_COUNT;
	cluster_submit(
		c, 0, "q", type, (struct rp_span){head, bytes}, text(rest), keep_result, NULL);
	while (last.status != RP_Q_OK)
		settle();
}

static struct rp_queue_info info(void)
{
	struct rp_queue_info found = {0};

	rp_queue_info(cluster_engine(c, 0, "q"), text("q"), &found);
	return found;
}

/* Returns a subject of 253 bytes. */
static const char *long_key(char last_token)
{
	static char key[254];

	for (unsigned i = 0; i < sizeof(key) - 2; i++)
		key[i] = "a."[i % 2];
	key[sizeof(key) - 2] = last_token;
	return key;
}

/* Stores COUNT copies of a message, in batches of 100. */
static void fill(const struct rp_message *m)
{
	static uint8_t batch[100 * 512];
	struct rp_queue_publish head = {100};
	uint8_t *end = batch;

	for (unsigned i = 0; i < head.count; i++)
		end = rp_message_write(end, m);
	for (unsigned i = 0; i < count; i += head.count) {
		cluster_submit(c, 0, "q", RP_QUEUE_PUBLISH,
			(struct rp_span){(uint8_t *)&head, sizeof(head)},
			(struct rp_span){batch, (size_t)(end - batch)}, expect_ok, NULL);
		settle();
	}
}

static void long_keys_start(void)
{
	fill(&(struct rp_message){.key = text(long_key('z'))});
}

static void filter_scan(void)
{
	subscribe("q", 1, ";match=other");
	subscribe("q", 2, format(";filter=%s", long_key('b')));
	put("q", long_key('b'));
	while (events == 0)
		settle();
}

static void stat_scan(void)
{
	const struct rp_queue_stat stat = {.filter_bytes = (uint32_t)strlen(long_key('b'))};

	submit_and_wait(RP_QUEUE_STAT, &stat, sizeof(stat), long_key('b'));
	RP_ASSERT(last_stat.depth == count && last_stat.undelivered == 0);
}

static void purge_scan(void)
{
	struct rp_queue_purge all = {0, UINT64_MAX};

	submit_and_wait(RP_QUEUE_PURGE, &all, sizeof(all), long_key('z'));
	RP_ASSERT(last.count == count && info().depth == 0);
}

static void jobs_start(void)
{
	uint8_t headers[sizeof(struct rp_job_header) + RP_META_BYTES_MAX];
	struct rp_job_header job = {1, 100 * SEC / RP_NS_PER_US};

	job.meta_bytes = (uint16_t)rp_meta_write(&(struct rp_meta){0}, headers + sizeof(job));
	memcpy(headers, &job, sizeof(job));
	subscribe("q", 1, "");
	fill(&(struct rp_message){
		text("k"), {headers, sizeof(job) + job.meta_bytes}, {0}, RP_MESSAGE_JOB});
}

static void cancel_scan(void)
{
	struct rp_queue_cancel ref = {.job.key_bytes = 1};

	submit_and_wait(RP_QUEUE_CANCEL, &ref, sizeof(ref), "k");
	RP_ASSERT(last.count == count && info().depth == 0);
}

static void unacked_start(void)
{
	subscribe("q", 1, ";prefetch=1000000;ack_timeout_ms=1000");
	fill(&(struct rp_message){.key = text("k")});
}

static void detach_scan(void)
{
	cluster_unsubscribe(c, 0, "q", 1, RP_QUEUE_CLOSE_CRASHED);
	cluster_run(c, 10 * MS);
	RP_ASSERT(info().ready == count);
}

static void restart_scan(void)
{
	cluster_subscribe(c, 0, "q", 1, 2, 0, ";prefetch=1");
	cluster_run(c, 10 * MS);
	RP_ASSERT(info().ready == count - 1 && events == 1);
}

static void timeout_scan(void)
{
	cluster_run(c, 1200 * MS);
	RP_ASSERT(info().counters.ack_timeouts == count);
}

static void replies_start(void)
{
	subscribe("reply", 1, ";match=a");
	for (unsigned i = 0; i < count; i++) {
		cluster_submit_job(c, 0, "q", "reply", ++last_job_id, format("a%u", i), 100 * SEC,
			expect_ok, NULL);
		settle();
	}
}

static void replies_scan(void)
{
	cluster_unsubscribe(c, 0, "reply", 1, RP_QUEUE_CLOSE_LEFT);
	cluster_run(c, 10 * MS);
	RP_ASSERT(info().counters.outcomes[RP_QUEUE_CANCELLED] == count);
}

static void expiry_scan(void)
{
	cluster_run(c, 70 * SEC);
	RP_ASSERT(info().tasks[RP_TASK_CANCELLED] == count / 2);
}

static void second_node_start(void)
{
	cluster_start(c, 1);
	cluster_run(c, 5 * SEC);
}

static void move_jobs_start(void)
{
	second_node_start();
	jobs_start();
}

static void move_workers_start(void)
{
	second_node_start();
	busy_start();
}

static void move_scan(void)
{
	cluster_set_mode(c, 0, RP_QUEUES_DRAINING);
	cluster_run(c, 50 * MS);
	RP_ASSERT(cluster_totals(c, 0).messages == 0 && cluster_totals(c, 1).messages == count);
}

static const struct scenario {
	const char *name;
	void (*start)(void), (*round)(void);
	bool is_scan;
} scenarios[] = {
	/* Requesters come and go at a reply queue that remembers COUNT finished jobs. */
	{"close", close_start, close_round},
	/* A worker takes jobs behind COUNT jobs that need a capability which the worker lacks. */
	{"needs", needs_start, needs_round},
	/* A requester gets its chunks behind COUNT chunks whose requester has disconnected. */
	{"match", match_start, match_round},
	/* Messages are put while COUNT workers are busy. */
	{"busy", busy_start, busy_round},
	/* Each message is for one of COUNT consumers with different prefixes, or patterns. */
	{"prefixes", prefixes_start, filters_round},
	{"patterns", patterns_start, filters_round},
	/* COUNT workers have different capabilities. A job is for one of them, or for all. */
	{"caps", caps_start, caps_round},
	{"shared", shared_start, shared_round},
	/* One worker serves a backlog of jobs with COUNT different needs. */
	{"sets", sets_start, sets_round},
	/* A consumer takes messages behind COUNT messages that it has rejected, or has delayed. */
	{"rejected", rejected_start, plain_round},
	{"delayed", delayed_start, plain_round},
	/* COUNT groups take turns. A message has a short delay while COUNT have long delays. */
	{"groups", groups_start, groups_round},
	{"delays", delays_start, delays_round},
	/* A requester gets chunks, or comes and goes, while COUNT other requesters wait. */
	{"chunks", chunks_start, chunks_round},
	{"leave", chunks_start, close_round},
	/* A client reads one of COUNT tasks. A consumer gets a message behind COUNT outcomes. */
	{"status", status_start, status_round},
	{"outcomes", outcomes_start, outcomes_round},

	/* A new filter, a count and a purge each examine COUNT long keys. */
	{"filter", long_keys_start, filter_scan, true},
	{"stat", long_keys_start, stat_scan, true},
	{"purge", long_keys_start, purge_scan, true},
	/* COUNT jobs with one key are cancelled, or lose their only worker. */
	{"cancel", jobs_start, cancel_scan, true},
	/*
	 * A consumer with COUNT unacked messages crashes, starts afresh, or does not ack in time.
	 */
	{"detach", unacked_start, detach_scan, true},
	{"restart", unacked_start, restart_scan, true},
	{"timeout", unacked_start, timeout_scan, true},
	/* A requester with COUNT running jobs leaves. */
	{"streams", replies_start, replies_scan, true},
	/* Every other one of COUNT outcomes expires. */
	{"expiry", outcomes_start, expiry_scan, true},
	/* A queue with COUNT jobs, or with COUNT busy workers, is transferred to another node. */
	{"move-jobs", move_jobs_start, move_scan, true},
	{"move-workers", move_workers_start, move_scan, true},
};

static __attribute__((noinline, used)) void measure(void (*volatile round)(void), unsigned rounds)
{
	for (unsigned i = 0; i < rounds; i++)
		round();
}

static int run_scenario(const char *name, unsigned scenario_count)
{
	const struct scenario *s = scenarios, *end = s + RP_ARRAY_SIZE(scenarios);

	while (s < end && strcmp(s->name, name) != 0)
		s++;
	if (s == end) {
		fprintf(stderr, "queue_scaling: there is no scenario %s\n", name);
		return 2;
	}
	count = scenario_count;
	rp_log_set_level(RP_LOG_ERROR);
	cluster_init(c, 1, s->round == move_scan ? 2 : 1);
	c->hooks = (struct cluster_hooks){on_event, on_ended, is_stalled};
	c->latency_ns = RP_NS_PER_US;
	c->skips_checks = true;
	cluster_start(c, 0);
	cluster_run(c, 5 * SEC);
	s->start();
	cluster_run(c, 10 * MS);
	events = 0;
	CALLGRIND_START_INSTRUMENTATION;
	measure(s->round, s->is_scan ? 1 : ROUNDS);
	RP_ASSERT(s->is_scan || events == ROUNDS);
	CALLGRIND_STOP_INSTRUMENTATION;
	cluster_fini(c);
	return 0;
}

int main(int argc, char **argv)
{
	if (argc < 3 || argc % 2 == 0) {
		fputs("usage: queue_scaling SCENARIO COUNT [SCENARIO COUNT...]\n", stderr);
		return 2;
	}
	for (int i = 1; i < argc; i += 2) {
		pid_t child = fork();
		int status = -1;

		RP_ASSERT(child >= 0);
		if (child == 0)
			return run_scenario(argv[i], (unsigned)atoi(argv[i + 1]));
		waitpid(child, &status, 0);
		if (status != 0) {
			fprintf(stderr, "queue_scaling: the scenario %s has failed\n", argv[i]);
			return 1;
		}
		dprintf(STDOUT_FILENO, "%d\n", (int)child);
	}
	return 0;
}
