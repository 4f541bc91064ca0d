/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Runs scripted histories with the fast path and the runs on and off, and compares what the clients
 * and the operator see. Node 0 has the queue and the workers. The requester is on either node.
 */

#include <errno.h>
#include <inttypes.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>

#include <cmocka.h>

#include <base/util/log.h>
#include <queue/dispatch/fast_table.h>
#include <queue/inspect.h>

#include "pair.h"

#define MS RP_NS_PER_MS
#define SEC RP_NS_PER_S
#define QUEUE rp_span_of("q")
#define WORKERS 3
#define JOBS_MAX 2048
/* The jobs to which a cause happens. From another node, all but the first travel in a run. */
#define SUBJECTS 3
#define LOG_BYTES (1 << 18)

/* The order of events matters only within the log of one observer. */
struct log_text {
	char text[LOG_BYTES];
	size_t length;
};

struct job {
	struct rp_job job;
	bool is_open;
	/* The last delivery. `worker` is NULL unless that worker has yet to end the job. */
	struct worker *worker;
	uint64_t message_id;
	uint32_t chunk_count;
	struct rp_operation operations[4];
	unsigned operation_count;
};

static struct world {
	unsigned requester_node, job_count;
	struct worker {
		struct rp_subscriber sub;
		struct rp_consumer_settings settings;
	} workers[WORKERS], replacement;
	struct rp_inbox inbox;
	uint64_t last_chunk_event;
	bool confirms_at_once;
	struct job jobs[JOBS_MAX];
} world;

static struct history {
	struct log_text workers, results, requester, operator_log;
	struct rp_queue_counters counters[PAIR_NODES];
} histories[2], *history;

__attribute__((format(printf, 2, 3))) static void note(
	struct log_text *log, const char *format, ...)
{
	va_list arguments;

	va_start(arguments, format);
	log->length +=
		vsnprintf(log->text + log->length, LOG_BYTES - log->length, format, arguments);
	va_end(arguments);
	assert_true(log->length < LOG_BYTES);
}

/* ---- Workers ---- */

static uint32_t on_job(struct rp_subscriber *sub, const struct rp_queue_delivery *d, uint32_t count)
{
	struct worker *w = RP_CONTAINER_OF(sub, struct worker, sub);
	const struct rp_message m = rp_message_read(d->batch.data);
	struct rp_fields storage;
	const struct rp_fields *fields = rp_delivery_fields(d, &m, &storage);
	struct job *j;

	assert_non_null(fields);
	note(&history->workers,
		"worker %td: job %" PRIu64 ", id %" PRIx64 ", attempt %u, %zu bytes\n",
		w - world.workers, fields->job_id, d->first_id, d->deliveries, m.value.length);
	note(&history->workers, "  ttl %" PRIu64 ", mode %d, idempotent %d, %zu bytes of headers\n",
		fields->ttl_us, fields->meta.mode, fields->is_idempotent, fields->headers.length);
	rp_subscriber_written(sub, d->first_event);
	if (!fields->job_id)
		return 1;
	j = &world.jobs[fields->job_id];
	j->worker = w;
	j->message_id = d->first_id;
	j->chunk_count = 0;
	rp_subscriber_hold(sub, d, m.key, fields);
	return 1;
}

static bool on_notice(struct rp_subscriber *sub, const struct rp_queue_notice *notice)
{
	struct worker *w = RP_CONTAINER_OF(sub, struct worker, sub);

	note(&history->workers, "worker %td: notice %d, id %" PRIx64 "\n", w - world.workers,
		notice->kind, notice->id);
	return true;
}

static void on_worker_ended(struct rp_subscriber *sub, enum rp_queue_end reason)
{
	note(&history->workers, "a worker has ended: %d\n", reason);
}

static void on_result(struct rp_operation *op, const struct rp_queue_result *result)
{
	note(&history->results, "job %zu: %s\n",
		(size_t)((char *)op - (char *)world.jobs) / sizeof(struct job),
		rp_qstatus_text(result->status));
}

static struct rp_operation *operation_of(struct job *j)
{
	struct rp_operation *op = &j->operations[j->operation_count++];

	assert_true(j->operation_count <= RP_ARRAY_SIZE(j->operations));
	*op = (struct rp_operation){.done = on_result};
	return op;
}

static void worker_open(struct worker *w, unsigned node)
{
	struct rp_queue_subscription request = {.settings = w->settings, .unrecorded = true};

	assert_int_equal(rp_subscriber_open(pair.nodes[node].service, &w->sub, &request), 0);
}

static void send_response(struct job *j, struct rp_response response)
{
	struct rp_subscriber *sub = &j->worker->sub;
	struct rp_operation *op = operation_of(j);
	int rc;

	response.message_id = j->message_id;
	if (!sub->service)
		return;
	rc = rp_subscriber_respond(sub, op, &response);
	if (rc == -ENOENT)
		rc = rp_service_respond(sub->service, op, QUEUE, sub->uuid, &response);
	assert_int_equal(rc, 0);
}

/* Sends the next chunk of a job, if a worker has the job. */
static void respond_with(struct job *j, uint8_t flags, size_t bytes)
{
	static uint8_t value[4096], batch[8192];
	const struct rp_message m = {.key = rp_span_of(flags & RP_MESSAGE_FAILED ? "BAD" : ""),
		.value = {value, bytes},
		.flags = RP_MESSAGE_RAW | flags};

	if (!j->worker)
		return;
	rp_message_write(batch, &m);
	send_response(j, (struct rp_response){.number = j->chunk_count,
				 .count = 1,
				 .batch = {batch, rp_message_size(&m)}});
	j->chunk_count++;
	if (flags & RP_MESSAGE_FINAL)
		j->worker = NULL;
}

static void respond_to_all(void)
{
	for (unsigned id = 1; id <= world.job_count; id++)
		respond_with(&world.jobs[id], RP_MESSAGE_FINAL, 10 + id % 50);
}

/* ---- The requester ---- */

static uint32_t on_chunks(struct rp_job *job, const struct rp_queue_delivery *d)
{
	const struct rp_message m = rp_message_read(d->batch.data);

	note(&history->requester, "job %" PRIu64 ": chunk %u, flags %x, %zu bytes %.*s\n",
		job->id.key, d->number, m.flags, m.value.length, (int)m.key.length, m.key.data);
	world.last_chunk_event = d->first_event;
	if (world.confirms_at_once)
		rp_subscriber_written(&world.inbox.subscriber, d->first_event);
	return 1;
}

static void on_lost(struct rp_job *job, enum rp_qstatus status)
{
	note(&history->requester, "job %" PRIu64 ": %s\n", job->id.key, rp_qstatus_text(status));
}

static void on_released(struct rp_job *job)
{
	RP_CONTAINER_OF(job, struct job, job)->is_open = false;
}

static void on_inbox_ended(struct rp_inbox *inbox, enum rp_queue_end reason)
{
	note(&history->requester, "the inbox has ended: %d\n", reason);
}

static bool on_ticket(struct rp_job *job, const struct rp_ticket *ticket, uint64_t event)
{
	note(&history->requester, "job %" PRIu64 ": ticket %d\n", job->id.key, ticket != NULL);
	world.last_chunk_event = event;
	return true;
}

static void inbox_init(void)
{
	static const struct rp_inbox_ops ops = {
		on_chunks, on_lost, on_released, on_inbox_ended, on_ticket};

	rp_inbox_init(&world.inbox, pair.nodes[world.requester_node].service, &ops,
		&(struct rp_client_info){0});
	world.last_chunk_event = 0;
}

static void inbox_open(struct rp_span name)
{
	assert_int_equal(rp_inbox_open(&world.inbox, name, (const uint8_t[RP_UUID_BYTES]){9}), 0);
}

static struct rp_job_request request_for(uint64_t id)
{
	static const uint8_t value[4096];

	return (struct rp_job_request){.queue = QUEUE,
		.value = {value, 20 + id % 50},
		.message_flags = RP_MESSAGE_RAW,
		.fields = {.job_id = id, .ttl_us = 60000000, .meta.mode = RP_JOB_RECOVERABLE}};
}

static void submit_request(struct rp_job_request request)
{
	struct job *j = &world.jobs[++world.job_count];

	assert_true(world.job_count < JOBS_MAX);
	request.fields.job_id = world.job_count;
	j->is_open = true;
	assert_int_equal(rp_inbox_submit(&world.inbox, &j->job, &request), 0);
}

static void submit(unsigned count)
{
	for (unsigned i = 0; i < count; i++)
		submit_request(request_for(world.job_count + 1));
}

static void confirm(void)
{
	if (world.inbox.subscriber.service && world.last_chunk_event)
		rp_subscriber_written(&world.inbox.subscriber, world.last_chunk_event);
}

/* ---- The operator ---- */

static void note_consumer(void *ctx, const struct rp_queue_consumer_info *c)
{
	note(&history->operator_log,
		"  worker %u: %s, %" PRIu64 " deliveries, %u unacked, %" PRIu64 " acks, %" PRIu64
		" failures, mean %" PRIu64 "\n",
		c->uuid[0], c->state, c->deliveries, c->unacked, c->acks, c->worker.failures,
		c->worker.run_mean_ns);
}

static void note_message(void *ctx, const struct rp_queue_message_info *m)
{
	note(&history->operator_log, "  message %" PRIx64 ": %s, %u deliveries, age %" PRIu64 "\n",
		m->id, m->state, m->deliveries, m->age_ns);
}

static const struct rp_queue_page *queue_page(void)
{
	static struct rp_queue_page page = {.exact = true, .rows_max = JOBS_MAX};

	page.name = QUEUE;
	return &page;
}

/* Lets the last step settle, and then reads what the metrics and the lists read. */
static void observe(void)
{
	static struct rp_queue_details details;
	struct log_text *log = &history->operator_log;

	pair_settle();
	for (const struct worker *w = world.workers; w < world.workers + WORKERS; w++)
		note(log, "a worker has %u jobs\n", w->sub.jobs.count + w->sub.fast_jobs);
	for (const struct pair_node *n = pair.nodes; n < pair.nodes + PAIR_NODES; n++) {
		uint64_t promoted = n->qs->counters.jobs_promoted;
		struct rp_queues_totals totals;
		struct rp_queue_info info = {0};

		rp_queues_totals(n->qs, &totals);
		rp_queue_info(n->qs, QUEUE, &info);
		rp_queue_describe(n->qs, QUEUE, &details);
		note(log, "node %" PRIu64 ": %" PRIu64 " messages, %" PRIu64 " bytes\n", n->id,
			(uint64_t)totals.messages, (uint64_t)totals.bytes);
		note(log, "  depth %u, ready %u, unacked %u, %u bytes, %u free slots, oldest %u\n",
			(unsigned)info.depth, (unsigned)info.ready, (unsigned)info.unacked,
			(unsigned)info.bytes, (unsigned)info.slots_free,
			(unsigned)info.unacked_oldest_ns);
		note(log, "  waits %" PRIu64 ", runs %" PRIu64 ", first chunks %" PRIu64 "\n",
			info.wait.sum_ns, details.run.sum_ns, details.first_chunk.sum_ns);
		for (uint32_t i = 0; i < details.code_count; i++) {
			if (details.codes[i].count > 0)
				note(log, "  %s: %" PRIu64 "\n", details.codes[i].name,
					details.codes[i].count);
		}
		rp_queue_list_consumers(n->qs, queue_page(), note_consumer, NULL);
		assert_int_equal(n->qs->counters.jobs_promoted, promoted);
	}
}

/* ---- The causes of a promotion. Each happens to the second subject, or to its worker. ---- */

static struct job *subject(void)
{
	return &world.jobs[1 + 2];
}

static struct worker *subject_worker(void)
{
	return &world.workers[2];
}

static void nothing(void)
{
}

static void cancellation(void)
{
	if (subject()->is_open)
		rp_job_cancel(&subject()->job);
}

static void cancel_all(void)
{
	for (unsigned id = 1; id <= world.job_count; id++) {
		if (world.jobs[id].is_open)
			rp_job_cancel(&world.jobs[id].job);
	}
}

static void pause_of_job(void)
{
	if (subject()->is_open)
		rp_job_pause(&subject()->job, true);
}

static void first_of_two_chunks(void)
{
	respond_with(subject(), 0, 10);
}

static void large_response(void)
{
	respond_with(subject(), RP_MESSAGE_FINAL, FAST_BODY_BYTES_MAX + 1);
}

static void failure(void)
{
	respond_with(subject(), RP_MESSAGE_FINAL | RP_MESSAGE_FAILED, 10);
}

static void fault(void)
{
	respond_with(subject(), RP_MESSAGE_FINAL | RP_MESSAGE_FAULT, 10);
}

static void repeated_response(void)
{
	if (subject()->message_id == 0 || subject()->worker)
		return;
	subject()->worker = subject_worker();
	subject()->chunk_count = 0;
	respond_with(subject(), RP_MESSAGE_FINAL, 10);
}

static void ticket(void)
{
	uint8_t batch[RP_TICKET_BATCH_BYTES];

	if (subject()->worker)
		send_response(subject(), rp_ticket_response(0, &(struct rp_ticket){0}, batch));
}

static void submit_command(enum rp_queue_command type, struct rp_span head, struct rp_span rest)
{
	struct rp_queue_request request = {
		.type = type, .name = QUEUE, .hash = rp_queue_hash(QUEUE.data, QUEUE.length)};

	assert_int_equal(rp_service_submit(pair.nodes[0].service, operation_of(&world.jobs[0]),
				 &request, head, rest),
		0);
}

static void rejection(void)
{
	struct rp_queue_reject reject = {.message.id = subject()->message_id};

	memcpy(reject.message.consumer, subject_worker()->sub.uuid, RP_UUID_BYTES);
	subject()->worker = NULL;
	rp_subscriber_release(&subject_worker()->sub, reject.message.id, 1);
	submit_command(RP_QUEUE_REJECT, RP_COMMAND_SPAN(reject), (struct rp_span){0});
}

static void backlog(void)
{
	submit(2 * WORKERS);
}

static void large_job(void)
{
	struct rp_job_request request = request_for(0);

	request.value.length = FAST_BODY_BYTES_MAX + 1;
	submit_request(request);
}

static void job_with_priority(void)
{
	struct rp_job_request request = request_for(0);

	request.fields.attributes = (struct rp_attributes){.has_priority = true, .priority = 1};
	submit_request(request);
}

/* The header decodes as the field that marks an idempotent job. */
static void job_with_header(void)
{
	const struct rp_header header = {rp_span_of(RP_IDEMPOTENT_HEADER), rp_span_of("true")};
	struct rp_job_request request = request_for(0);
	uint8_t list[64];

	request.fields.headers = (struct rp_span){list, rp_header_write(list, &header) - list};
	submit_request(request);
}

/* Somebody other than the job's worker writes the response into the inbox. */
static void foreign_response(void)
{
	const struct rp_queue_respond head = {.job_id = subject()->job.id.key,
		.attempt = 1,
		.count = 1,
		.key_bytes = RP_INBOX_KEY_BYTES,
		.flags = RP_RESPOND_SETTLES};
	const struct rp_message chunk = {.flags = RP_MESSAGE_RAW | RP_MESSAGE_FINAL};
	const struct rp_span inbox = world.inbox.subscriber.name;
	struct rp_queue_request request = {.type = RP_QUEUE_RESPOND,
		.name = inbox,
		.hash = rp_queue_hash(inbox.data, inbox.length)};
	uint8_t start[sizeof(head) + RP_INBOX_KEY_BYTES], batch[64];

	rp_inbox_key_write(rp_span_write(start, RP_COMMAND_SPAN(head)), head.job_id);
	rp_message_write(batch, &chunk);
	rp_service_submit(pair.nodes[0].service, operation_of(&world.jobs[0]), &request,
		RP_COMMAND_SPAN(start), (struct rp_span){batch, rp_message_size(&chunk)});
}

static void short_deadline(void)
{
	struct rp_job_request request = request_for(0);

	request.fields.ttl_us = 20000;
	submit_request(request);
	pair_run(30 * MS);
}

static void plain_message(void)
{
	const struct rp_queue_publish head = {.count = 1};
	const struct rp_message m = {.key = QUEUE, .value = QUEUE};
	uint8_t batch[64];

	rp_message_write(batch, &m);
	submit_command(RP_QUEUE_PUBLISH, RP_COMMAND_SPAN(head),
		(struct rp_span){batch, rp_message_size(&m)});
}

static void removal(void)
{
	submit_command(RP_QUEUE_REMOVE, (struct rp_span){0}, (struct rp_span){0});
}

static void new_policy(void)
{
	pair_set_policy(&(struct rp_queue_policy){.match = "q", .ack_timeout_ns = 30 * SEC});
}

static void worker_leaves(void)
{
	rp_subscriber_close(&subject_worker()->sub, RP_QUEUE_CLOSE_LEFT);
}

static void worker_crashes(void)
{
	rp_subscriber_close(&subject_worker()->sub, RP_QUEUE_CLOSE_CRASHED);
}

static void worker_resumes(void)
{
	rp_subscriber_close(&subject_worker()->sub, RP_QUEUE_CLOSE_LOST);
	pair_settle();
	worker_open(subject_worker(), 0);
}

/* The worker has lost all events, and so is sent its unacked jobs again. */
static void worker_resumes_from_start(void)
{
	rp_subscriber_close(&subject_worker()->sub, RP_QUEUE_CLOSE_LOST);
	pair_settle();
	subject_worker()->sub.next_event = 1;
	worker_open(subject_worker(), 0);
}

/* A second client with the worker's UUID ends the first one's subscription. */
static void worker_is_replaced(void)
{
	world.replacement = (struct worker){.sub = {.ops = subject_worker()->sub.ops,
						    .name = QUEUE,
						    .uuid = {2},
						    .resends = true},
		.settings = subject_worker()->settings};
	worker_open(&world.replacement, 0);
}

static void worker_reports(void)
{
	subject_worker()->settings.stopped = true;
	subject_worker()->settings.prefetch = 0;
	rp_subscriber_configure(&subject_worker()->sub, &subject_worker()->settings);
}

static void requester_leaves(void)
{
	rp_inbox_close(&world.inbox, RP_QUEUE_CLOSE_LEFT);
	inbox_init();
	inbox_open((struct rp_span){0});
}

/* The requester has lost its responses, and resubmits the jobs, which must not run again. */
static void requester_resumes(void)
{
	uint8_t name[RP_INBOX_NAME_BYTES];

	memcpy(name, world.inbox.name, sizeof(name));
	rp_inbox_close(&world.inbox, RP_QUEUE_CLOSE_LOST);
	pair_settle();
	inbox_init();
	for (uint64_t id = 2; id <= world.job_count; id++) {
		world.jobs[id].is_open = true;
		rp_inbox_adopt(&world.inbox, &world.jobs[id].job, id, 0);
	}
	inbox_open((struct rp_span){name, sizeof(name)});
	for (uint64_t id = 2; id <= world.job_count; id++) {
		struct rp_job_request request = request_for(id);

		assert_int_equal(rp_inbox_resubmit(&world.jobs[id].job, &request), 0);
	}
}

/* A drain moves the queue and an inbox on its node, and the workers resume at the other node. */
static void transfer(void)
{
	rp_queues_set_mode(pair.nodes[0].qs, RP_QUEUES_DRAINING, pair.now_ns);
	pair_run(50 * MS);
	for (struct worker *w = world.workers; w < world.workers + WORKERS; w++) {
		rp_subscriber_close(&w->sub, RP_QUEUE_CLOSE_LOST);
		worker_open(w, 1);
	}
}

static void peek(void)
{
	rp_queue_list_messages(
		pair.nodes[0].qs, queue_page(), RP_QUEUE_LIST_ALL, note_message, NULL);
}

static void age(void)
{
	pair_run(FAST_AGE_NS + 10 * MS);
}

static void deadline(void)
{
	pair_run(70 * SEC);
}

static void partition(void)
{
	pair_set_cut(true);
	pair_run(30 * SEC);
	pair_set_cut(false);
}

/* The commands on their way are executed, but their results are lost. */
static void reset_after_execution(void)
{
	pair_poll(0);
	pair_poll(1);
	pair_step(pair.nodes[1].frame_bytes > 0);
	pair_reset();
}

#define CAUSE(name)         \
	{                   \
#name, name \
	}
static const struct cause {
	const char *name;
	void (*happen)(void);
} causes[] = {CAUSE(nothing), CAUSE(cancellation), CAUSE(pause_of_job), CAUSE(first_of_two_chunks),
	CAUSE(large_response), CAUSE(failure), CAUSE(fault), CAUSE(repeated_response),
	CAUSE(ticket), CAUSE(rejection), CAUSE(backlog), CAUSE(large_job), CAUSE(job_with_priority),
	CAUSE(job_with_header), CAUSE(foreign_response), CAUSE(short_deadline),
	CAUSE(plain_message), CAUSE(removal), CAUSE(new_policy), CAUSE(worker_leaves),
	CAUSE(worker_crashes), CAUSE(worker_resumes), CAUSE(worker_resumes_from_start),
	CAUSE(worker_is_replaced), CAUSE(worker_reports), CAUSE(requester_leaves),
	CAUSE(requester_resumes), CAUSE(transfer), CAUSE(peek), CAUSE(age), CAUSE(deadline),
	CAUSE(partition), CAUSE(pair_reset), CAUSE(reset_after_execution)};

/* ---- Histories ---- */

/* In the first and the third stage, the commands for another node are on their way. */
enum stage { SUBMITTED, DELIVERED, RESPONDING, RESPONDED, STAGES };

static struct script {
	unsigned requester_node, slots;
	bool confirms_at_once;
	enum stage stage;
	const struct cause *cause;
} script;

static void begin(bool is_fast)
{
	static const struct rp_subscriber_ops ops = {on_job, on_notice, on_worker_ended};

	history = &histories[is_fast];
	history->workers.length = history->results.length = 0;
	history->requester.length = history->operator_log.length = 0;
	memset(&world, 0, sizeof(world));
	world.requester_node = script.requester_node;
	world.confirms_at_once = script.confirms_at_once;
	pair_start(is_fast);
	for (uint8_t i = 0; i < WORKERS; i++) {
		world.workers[i] = (struct worker){
			.sub = {.ops = &ops, .name = QUEUE, .uuid = {i}, .resends = true},
			.settings = {.prefetch = script.slots, .exact_slots = true, .fixed = true}};
		worker_open(&world.workers[i], 0);
		pair_settle();
	}
	inbox_init();
	inbox_open((struct rp_span){0});
	pair_run(10 * SEC);
	/* The first job creates the queue's statistics, and the sessions between the nodes. */
	submit(1);
	pair_run(MS);
	respond_to_all();
	pair_run(MS);
	confirm();
	pair_run(MS);
}

static void finish_jobs(void)
{
	for (unsigned round = 0; round < 4; round++) {
		pair_run(MS);
		respond_to_all();
		observe();
	}
	confirm();
}

static void end(void)
{
	pair_run(100 * SEC);
	observe();
	for (unsigned i = 0; i < PAIR_NODES; i++)
		history->counters[i] = pair.nodes[i].qs->counters;
	rp_inbox_close(&world.inbox, RP_QUEUE_CLOSE_LEFT);
	for (struct worker *w = world.workers; w < world.workers + WORKERS; w++)
		rp_subscriber_close(&w->sub, RP_QUEUE_CLOSE_LEFT);
	rp_subscriber_close(&world.replacement.sub, RP_QUEUE_CLOSE_LEFT);
	pair_stop();
}

/* Fails with the first line in which two logs differ. */
static void compare_logs(const struct log_text *slow, const struct log_text *fast)
{
	size_t at = 0, line = 0;

	for (; at < slow->length && at < fast->length && slow->text[at] == fast->text[at]; at++) {
		if (slow->text[at] == '\n')
			line = at + 1;
	}
	if (at < slow->length || at < fast->length)
		fail_msg("%s at stage %d, requester on node %u, %u slots, confirms %d:\n"
			 "off: %.200s\non:  %.200s",
			script.cause ? script.cause->name : "", script.stage, script.requester_node,
			script.slots, script.confirms_at_once, slow->text + line,
			fast->text + line);
}

static void note_counters(struct history *h, struct rp_queue_counters c)
{
	/* These count the means of the fast path, and commands, of which a run is only one. */
	c.jobs_fast = c.jobs_promoted = c.commands_in_runs = 0;
	c.commands_resent = c.commands_duplicate = c.commands_unavailable = 0;
	c.settlements_repeated = c.settlements_forwarded = 0;
#define X(name, help) note(&h->operator_log, #name " %" PRIu64 "\n", c.name);
#include <queue/counters.def>
#undef X
	for (unsigned i = 0; i < RP_QUEUE_OUTCOME_COUNT; i++)
		note(&h->operator_log, "outcome %u: %" PRIu64 "\n", i, c.outcomes[i]);
}

/* Plays a history twice, and compares. Afterwards `history` is that with the fast path. */
static void compare(void (*play)(void))
{
	for (unsigned is_fast = 0; is_fast < 2; is_fast++) {
		begin(is_fast);
		play();
		end();
		for (unsigned i = 0; i < PAIR_NODES; i++)
			note_counters(history, history->counters[i]);
	}
	assert_int_equal(histories[false].counters[0].jobs_fast, 0);
	assert_int_equal(histories[false].counters[1].commands_in_runs, 0);
	compare_logs(&histories[false].workers, &histories[true].workers);
	compare_logs(&histories[false].results, &histories[true].results);
	compare_logs(&histories[false].requester, &histories[true].requester);
	compare_logs(&histories[false].operator_log, &histories[true].operator_log);
}

static void play_cause(void)
{
	submit(SUBJECTS);
	if (script.stage >= DELIVERED) {
		observe();
		pair_run(MS);
	}
	if (script.stage >= RESPONDING)
		respond_to_all();
	if (script.stage >= RESPONDED)
		observe();
	pair_poll(0);
	pair_poll(1);
	script.cause->happen();
	observe();
	/* These jobs start beside the promoted ones. */
	submit(2);
	finish_jobs();
	submit(SUBJECTS);
	finish_jobs();
}

/* ---- Tests ---- */

static void test_each_cause_of_a_promotion_at_each_stage(void **state)
{
	for (unsigned variant = 0; variant < 8 * STAGES * RP_ARRAY_SIZE(causes); variant++) {
		script = (struct script){.requester_node = variant & 1,
			.slots = variant & 2 ? 2 : 1,
			.confirms_at_once = variant & 4,
			.stage = variant / 8 % STAGES,
			.cause = &causes[variant / 8 / STAGES]};
		compare(play_cause);
		if (script.stage >= DELIVERED)
			assert_true(history->counters[0].jobs_fast >= SUBJECTS);
		assert_int_equal(history->counters[1].commands_in_runs > 0, script.requester_node);
	}
}

static void play_successes(void)
{
	for (unsigned round = 0; round < 100; round++) {
		submit(WORKERS);
		pair_run(20 * MS);
		/* The service holds no address of a fast job. */
		assert_int_equal(world.workers[0].sub.jobs.count, history == &histories[false]);
		respond_to_all();
		pair_run(MS);
		if (round % 30 == 0)
			confirm();
	}
}

static void test_prompt_successes_are_never_promoted(void **state)
{
	for (unsigned node = 0; node < PAIR_NODES; node++) {
		script = (struct script){.requester_node = node, .slots = 1};
		compare(play_successes);
		assert_int_equal(history->counters[0].jobs_fast, 100 * WORKERS);
		assert_int_equal(history->counters[0].jobs_promoted, 0);
	}
}

static void play_partly_refused_run(void)
{
	pair_set_policy(&(struct rp_queue_policy){.match = "q", .depth_max = 4});
	pair_settle();
	submit(8);
	if (script.cause)
		script.cause->happen();
	finish_jobs();
}

static void test_a_run_that_is_partly_refused(void **state)
{
	static const struct cause reset = CAUSE(reset_after_execution);

	for (unsigned resets = 0; resets < 2; resets++) {
		script = (struct script){.requester_node = 1, .slots = 2};
		script.cause = resets ? &reset : NULL;
		compare(play_partly_refused_run);
		assert_int_equal(history->counters[1].commands_in_runs, 7);
		assert_int_equal(history->counters[0].refused_depth, 4);
		assert_int_equal(history->counters[0].outcomes[RP_QUEUE_COMPLETED], 1 + 4);
		assert_int_equal(history->counters[0].commands_duplicate, resets ? 2 : 0);
	}
}

/* The refused jobs have no submissions yet, and their requester has moved on. */
static void test_a_refusal_that_finds_its_job_changed(void **state)
{
	static const struct cause changes[] = {CAUSE(cancel_all), CAUSE(requester_leaves),
		CAUSE(requester_resumes), CAUSE(partition)};

	for (unsigned i = 0; i < RP_ARRAY_SIZE(changes); i++) {
		script = (struct script){.requester_node = 1, .slots = 2, .cause = &changes[i]};
		compare(play_partly_refused_run);
		assert_true(history->counters[1].commands_in_runs >= 7);
	}
}

/* The third job of the run has to drop more messages than the work budget allows. */
static void play_interrupted_run(void)
{
	struct rp_job_request large = request_for(0);

	pair_set_policy(&(struct rp_queue_policy){
		.match = "q", .paused = true, .bytes_max = 4000, .drop_oldest = true});
	pair_settle();
	for (unsigned i = 0; i < 400; i++) {
		world.jobs[0].operation_count = 0;
		plain_message();
		pair_settle();
	}
	pair.nodes[0].qs->config.work_max = 1;
	large.value.length = FAST_BODY_BYTES_MAX;
	submit(2);
	submit_request(large);
	submit(2);
	pair_run(MS);
	pair.nodes[0].qs->config.work_max = WORK_MAX;
	peek();
}

static void test_a_job_that_must_wait_leaves_its_run_and_is_not_refused(void **state)
{
	script = (struct script){.requester_node = 1, .slots = 1};
	compare(play_interrupted_run);
	assert_int_equal(history->counters[0].enqueued, 1 + 400 + 5);
	assert_int_equal(history->counters[1].commands_in_runs, 4);
}

static void play_beyond_the_cap(void)
{
	submit(FAST_RECORDS_MAX + 10);
	finish_jobs();
	/* The unconfirmed responses count too. */
	for (unsigned i = 0; i < 2 * FAST_RECORDS_MAX + 100; i++) {
		submit(1);
		pair_settle();
		respond_to_all();
		pair_settle();
	}
}

static void test_jobs_beyond_the_cap_take_the_usual_path(void **state)
{
	for (unsigned node = 0; node < PAIR_NODES; node++) {
		script = (struct script){.requester_node = node, .slots = FAST_RECORDS_MAX};
		compare(play_beyond_the_cap);
		assert_int_equal(history->counters[0].jobs_promoted, FAST_RECORDS_MAX);
	}
}

static void play_long_jobs(void)
{
	for (unsigned round = 0; round < 300; round++) {
		submit(WORKERS);
		pair_run(150 * MS);
		respond_to_all();
		pair_settle();
		confirm();
	}
}

static void test_a_queue_of_long_jobs_avoids_the_fast_path(void **state)
{
	script = (struct script){.slots = 1};
	compare(play_long_jobs);
	assert_in_range(history->counters[0].jobs_promoted, WORKERS, 10 * WORKERS);
}

/* The oldest job ends whenever a new one starts, so promoted and fast jobs are always mixed. */
static void play_pipeline(void)
{
	submit(30);
	pair_settle();
	peek();
	for (unsigned id = 2; id < 500; id++) {
		respond_with(&world.jobs[id], RP_MESSAGE_FINAL, 10);
		submit(1);
		pair_run(100 * RP_NS_PER_US);
		if (id % 7 == 0)
			confirm();
	}
	finish_jobs();
}

static void test_a_busy_queue_returns_to_the_fast_path(void **state)
{
	for (unsigned node = 0; node < PAIR_NODES; node++) {
		script = (struct script){.requester_node = node, .slots = 20};
		compare(play_pipeline);
		assert_int_equal(history->counters[0].jobs_promoted, 30);
		assert_true(history->counters[0].jobs_fast > 450);
	}
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_each_cause_of_a_promotion_at_each_stage),
		cmocka_unit_test(test_prompt_successes_are_never_promoted),
		cmocka_unit_test(test_a_run_that_is_partly_refused),
		cmocka_unit_test(test_a_refusal_that_finds_its_job_changed),
		cmocka_unit_test(test_a_job_that_must_wait_leaves_its_run_and_is_not_refused),
		cmocka_unit_test(test_jobs_beyond_the_cap_take_the_usual_path),
		cmocka_unit_test(test_a_queue_of_long_jobs_avoids_the_fast_path),
		cmocka_unit_test(test_a_busy_queue_returns_to_the_fast_path),
	};

	rp_log_set_level(RP_LOG_CRIT);
	return cmocka_run_group_tests(tests, NULL, NULL);
}
