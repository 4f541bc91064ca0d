/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The requester's side of a job: submitting the job, and sending the outcome to the reply queue.
 *
 * A put whose value is a job envelope takes two steps. The broker first opens a reply stream at the
 * reply queue, which refuses a second active job with the same message key. The broker then puts
 * the job into the workers' queue. If that queue refuses the job, the broker closes the reply
 * stream again. A job without a reply queue takes only the second step.
 *
 * See docs/reference/jobs.md. job_output.c is the worker's side.
 */

#include <rte_mbuf.h>

#include <base/util/mbuf.h>
#include <model/envelope.h>
#include <model/key.h>
#include <model/job_meta.h>
#include <model/job_output.h>
#include <node/broker/broker_priv.h>

/** How long a job's outcome, or the CLOSE of the reply stream, stays valid beyond the job. */
#define END_LEFT_US 1000000
/** The delay before a failed CLOSE is retried. */
#define CLOSE_RETRY_NS (100 * RP_NS_PER_MS)

/** A job on its way to its queue. */
struct submission {
	struct rp_list node; /**< In broker_submissions.all. */
	struct rp_broker *broker;
	rp_result_fn done;
	void *ctx;
	bool is_run;   /**< The job comes from the job API. */
	bool job_sent; /**< The reply stream, if any, is open, and the job itself has been put. */
	struct rp_span name, key, value; /**< Borrowed from the request until `done` runs. */
	uint32_t hash;
	struct rp_qmsg_process job;
	uint32_t reply_hash;
	uint8_t reply_to[RP_NAME_BYTES_MAX], reply_length; /**< The length is 0 without a reply. */
	uint8_t meta[RP_META_BYTES_MAX];

	/** Set once the job has been refused. The buffer holds copies of `name` and `key`. */
	uint8_t *close_names;
	struct rp_list closing; /**< In broker_submissions.closing until `retry_ns`. */
	uint64_t retry_ns;
};

static void on_result(void *ctx, const struct rp_result *result);

/* ---- Lookups in the records ---- */

/* Returns the default reply queue from a queue's dispatcher record, or an empty span. */
static struct rp_span record_reply_to(struct rp_broker *b, struct rp_span name)
{
	uint8_t key[RP_REGISTRY_KEY_BYTES_MAX];
	int length = rp_route_key_dispatcher(name, key, sizeof(key));
	struct rp_dispatcher_record r;
	struct rp_span value = {0};

	if (length >= 0)
		value = broker_key_value(b, (struct rp_span){key, (size_t)length});
	rp_route_dispatcher_parse(&r, value.data, value.length);
	return r.reply_to.length <= RP_NAME_BYTES_MAX ? r.reply_to : (struct rp_span){0};
}

/*
 * Returns true if a consumer on any node has the capabilities that the job needs. Sets *anyone if
 * the queue has a connected consumer at all.
 */
static bool has_capable_consumer(
	struct rp_broker *b, struct rp_span name, const struct rp_meta *meta, bool *anyone)
{
	uint8_t from[RP_NAME_BYTES_MAX + 8], to[RP_NAME_BYTES_MAX + 8];
	struct rp_span at = {from, name.length + 6}, end = {to, name.length + 6};
	struct rp_kv_record page[32];
	bool after = false;
	uint32_t n;

	memcpy(from, "/q/", 3);
	memcpy(from + 3, name.data, name.length);
	memcpy(from + 3 + name.length, "/c/", 3);
	memcpy(to, from, end.length);
	to[end.length - 1]++;
	*anyone = false;
	do {
		n = rp_kv_record_page(b->kv, at, after, end, page, RP_ARRAY_SIZE(page));
		for (uint32_t i = 0; i < n; i++) {
			struct rp_consumer_record r;

			if (page[i].deleted || rp_route_consumer_parse(&r, page[i].value.data,
						       page[i].value.length) != 0)
				continue;
			*anyone = true;
			if (rp_meta_is_met(meta, r.cap))
				return true;
		}
		if (n > 0)
			at = page[n - 1].key;
		after = true;
	} while (n == RP_ARRAY_SIZE(page));
	return false;
}

/* ---- Submitting ---- */

void broker_put_job_message(struct rp_broker *b, const struct rp_span parts[4], uint32_t hash,
	const struct rp_qmsg_process *job, rp_result_fn done, void *ctx, uint64_t *token)
{
	struct rp_ring_msg m = {
		.type = RP_RING_MSG_PUT,
		.name_length = (uint16_t)parts[0].length,
		.hash = hash,
		.put = {.key_length = (uint16_t)parts[1].length, .job = *job},
		.mbuf = broker_chain(b, parts, 4),
	};

	RP_ASSERT(job->meta_length == parts[2].length);
	if (!m.mbuf) {
		done(ctx, &(struct rp_result){.status = RP_Q_QUEUE_BUFFERS});
		return;
	}
	m.put.token = broker_expect_response(b, done, ctx);
	if (token)
		*token = m.put.token;
	broker_send(b, rp_hash_pick(hash, b->shards), &m);
}

static void submission_complete(
	const struct submission *s, enum rp_qstatus status, const char *error)
{
	const struct rp_result result = {
		.status = status, .error = error, .job_id = s->job.request};

	s->done(s->ctx, &result);
}

/*
 * Sends OPEN or CLOSE to the reply queue. The metadata names the job's queue, so that the reply
 * queue can cancel the job.
 */
static void send_stream_control(
	struct rp_broker *b, struct submission *s, enum rp_process_kind kind)
{
	const struct rp_meta meta = {.reply_to = s->name};
	uint8_t bytes[RP_META_BYTES_MAX];
	struct rp_span parts[4] = {{s->reply_to, s->reply_length}, s->key, {bytes, 0}};
	struct rp_qmsg_process p = s->job;

	parts[2].length = rp_meta_write(&meta, bytes);
	p.meta_length = (uint16_t)parts[2].length;
	p.kind = kind;
	p.priority = 0;
	p.flags = s->is_run ? RP_PROCESS_NATIVE : 0;
	broker_put_job_message(b, parts, s->reply_hash, &p, on_result, s, NULL);
}

static void send_job(struct rp_broker *b, struct submission *s)
{
	const struct rp_span parts[4] = {s->name, s->key, {s->meta, s->job.meta_length}, s->value};

	s->job_sent = true;
	broker_put_job_message(b, parts, s->hash, &s->job, on_result, s, NULL);
	b->counters.queue_puts++;
}

/* Returns true if the job may have been enqueued despite this error. */
static bool is_ambiguous(enum rp_qstatus status)
{
	return status == RP_Q_UNREACHABLE || status == RP_Q_MOVED || status == RP_Q_STALL;
}

static void submission_free(struct submission *s)
{
	rp_list_unlink(&s->node);
	rp_list_unlink(&s->closing);
	free(s->close_names);
	free(s);
}

/* Schedules another CLOSE. A reply queue refuses messages during a transfer. */
static void close_later(struct rp_broker *b, struct submission *s)
{
	s->retry_ns = b->now.ns + CLOSE_RETRY_NS;
	rp_list_push_back(&b->submissions.closing, &s->closing);
}

/*
 * Starts to close the reply stream of a refused job. This can outlast the request, so the
 * submission stops borrowing from the request.
 */
static void begin_close(struct rp_broker *b, struct submission *s)
{
	uint8_t *copy = broker_alloc(s->name.length + s->key.length);

	memcpy(copy, s->name.data, s->name.length);
	memcpy(copy + s->name.length, s->key.data, s->key.length);
	s->close_names = copy;
	s->name.data = copy;
	s->key.data = copy + s->name.length;
	s->value = (struct rp_span){0};
	/* Keep trying until the reply stream would have expired by itself. */
	s->job.left_us += END_LEFT_US;
	send_stream_control(b, s, RP_PROCESS_CLOSE);
}

static void on_close_result(struct rp_broker *b, struct submission *s, enum rp_qstatus status)
{
	bool expired = rp_process_left_us(s->job.left_us, s->job.left_ns, b->now.ns) == 0;

	if (status == RP_Q_OK || expired)
		submission_free(s);
	else
		close_later(b, s);
}

uint64_t broker_submissions_run(struct rp_broker *b)
{
	while (!rp_list_empty(&b->submissions.closing)) {
		struct submission *s =
			rp_list_entry(b->submissions.closing.next, struct submission, closing);

		if (s->retry_ns > b->now.ns)
			return s->retry_ns;
		rp_list_unlink(&s->closing);
		send_stream_control(b, s, RP_PROCESS_CLOSE);
	}
	return RP_NEVER;
}

/* Advances a submission when the OPEN, the job or the CLOSE has completed. */
static void on_result(void *ctx, const struct rp_result *result)
{
	struct submission *s = ctx;
	struct rp_broker *b = s->broker;
	enum rp_qstatus status = result->status;

	if (s->close_names) {
		on_close_result(b, s, status);
		return;
	}
	if (status == RP_Q_OK && !s->job_sent) {
		send_job(b, s);
		return;
	}
	if (status == RP_Q_OK)
		b->counters.jobs++;
	else
		b->counters.jobs_refused++;
	if (status != RP_Q_OK && s->job_sent && s->reply_length > 0 && !is_ambiguous(status)) {
		/* begin_close() must copy the borrowed names first, and may free `s`. */
		struct submission refused = *s;

		begin_close(b, s);
		submission_complete(&refused, status, NULL);
		return;
	}
	submission_complete(s, status, NULL);
	submission_free(s);
}

static struct submission *submission_new(
	struct rp_broker *b, const struct rp_request *request, bool is_run)
{
	struct submission *s = broker_alloc(sizeof(*s));

	rp_list_init(&s->closing);
	s->broker = b;
	s->done = request->done;
	s->ctx = request->ctx;
	s->is_run = is_run;
	s->name = request->name;
	s->key = request->key;
	s->value = request->value;
	s->hash = request->hash;
	s->job.kind = RP_PROCESS_REQUEST;
	/* The job id is 24 bits of a hash of the node id, followed by a 31-bit sequence number. */
	s->job.request = (b->self.node * 0x9e3779b97f4a7c15ull >> 40) << 31 |
			 (++b->submissions.job_last & 0x7fffffff);
	return s;
}

/* Copies the reply queue and the envelope's settings into a submission. */
static void submission_fill(
	struct submission *s, const struct rp_envelope *e, struct rp_span reply_to)
{
	struct rp_meta meta = rp_envelope_meta(e);

	meta.reply_to = reply_to;
	s->reply_length = (uint8_t)reply_to.length;
	if (reply_to.length > 0)
		memcpy(s->reply_to, reply_to.data, reply_to.length);
	s->reply_hash = rp_queue_hash(s->reply_to, s->reply_length);
	s->job.left_us = e->ttl_ms * 1000;
	s->job.priority = e->priority;
	s->job.flags = (e->has_priority ? RP_PROCESS_PRIORITY : 0) |
		       (e->fail_fast ? RP_PROCESS_FAIL_FAST : 0) |
		       (reply_to.length > 0 ? RP_PROCESS_REPLY : 0);
	s->job.meta_length = (uint16_t)rp_meta_write(&meta, s->meta);
}

/*
 * Returns true if the job may be enqueued. Otherwise sets *status, and sets *message if the status
 * needs an explanation.
 */
static bool submission_check(struct rp_broker *b, const struct submission *s,
	const struct rp_envelope *e, enum rp_qstatus *status, const char **message)
{
	struct rp_meta meta = rp_envelope_meta(e);
	bool anyone;

	*message = NULL;
	*status = RP_Q_INVALID;
	if (span_equal(s->name, (struct rp_span){s->reply_to, s->reply_length})) {
		*message = "job: reply_to must not name the queue of the job itself";
		return false;
	}
	if ((e->need_count == 0 && !e->fail_fast) ||
		has_capable_consumer(b, s->name, &meta, &anyone))
		return true;
	*status = anyone ? RP_Q_INCAPABLE : RP_Q_NO_CONSUMER;
	return false;
}

static void submission_begin(
	struct rp_broker *b, struct submission *s, struct rp_envelope *e, struct rp_span reply_to)
{
	const struct rp_envelope_limits limits = {.output_bytes = b->message_bytes};
	enum rp_qstatus status;
	const char *message;

	rp_envelope_ceil(e, &limits);
	s->job.left_ns = b->now.ns;
	submission_fill(s, e, reply_to);
	if (!submission_check(b, s, e, &status, &message)) {
		b->counters.jobs_refused++;
		submission_complete(s, status, message);
		free(s);
		return;
	}
	rp_list_push_back(&b->submissions.all, &s->node);
	if (s->reply_length > 0)
		send_stream_control(b, s, RP_PROCESS_OPEN);
	else
		send_job(b, s);
}

bool broker_job_try_submit(struct rp_broker *b, const struct rp_request *put)
{
	struct rp_result invalid = {.status = RP_Q_INVALID};
	struct rp_envelope e;
	struct rp_span reply_to;

	switch (rp_envelope_parse(&e, put->value, &invalid.error)) {
	case RP_ENVELOPE_NONE:
		return false;
	case RP_ENVELOPE_BAD:
		b->counters.jobs_refused++;
		put->done(put->ctx, &invalid);
		return true;
	case RP_ENVELOPE_OK:
		break;
	}
	reply_to = e.reply_to.length > 0 ? e.reply_to : record_reply_to(b, put->name);
	submission_begin(b, submission_new(b, put, false), &e, reply_to);
	rp_envelope_clear(&e);
	return true;
}

void broker_job_submit_run(
	struct rp_broker *b, const struct rp_request *put, struct rp_span reply_to)
{
	struct submission *s = submission_new(b, put, true);
	const char *error = NULL;
	struct rp_envelope e;

	if (rp_envelope_parse(&e, put->value, &error) != RP_ENVELOPE_OK) {
		b->counters.jobs_refused++;
		submission_complete(
			s, RP_Q_INVALID, error ? error : "job: the value is not a job envelope");
		free(s);
		return;
	}
	submission_begin(b, s, &e, reply_to);
	rp_envelope_clear(&e);
}

void broker_submissions_free(struct rp_broker *b)
{
	while (!rp_list_empty(&b->submissions.all))
		submission_free(rp_list_entry(b->submissions.all.next, struct submission, node));
}

/* ---- The end of a job ---- */

/* Maps the outcome of a job to the error code that the requester receives. */
static enum rp_process_code code_of(enum rp_queue_death outcome)
{
	switch (outcome) {
	case RP_QUEUE_DEATH_EXPIRED:
	case RP_QUEUE_DEATH_DEADLINE:
		return RP_PROCESS_DEADLINE_EXCEEDED;
	case RP_QUEUE_DEATH_OVERFLOW:
		return RP_PROCESS_OVERLOADED;
	case RP_QUEUE_DEATH_EXHAUSTED:
	case RP_QUEUE_DEATH_WORKER_LOST:
		return RP_PROCESS_WORKER_LOST;
	case RP_QUEUE_DEATH_REJECTED:
		return RP_PROCESS_REJECTED;
	case RP_QUEUE_DEATH_CANCELLED:
		return RP_PROCESS_CANCELLED;
	case RP_QUEUE_DEATH_NO_CONSUMER:
		return RP_PROCESS_NO_CONSUMER;
	case RP_QUEUE_DEATH_TOO_LARGE:
		return RP_PROCESS_TOO_LARGE;
	case RP_QUEUE_DEATH_REPLAYED:
	case RP_QUEUE_DEATH_COMPLETED:
	case RP_QUEUE_DEATH_COUNT:
		break;
	}
	return RP_PROCESS_INTERNAL;
}

void broker_on_job_end(struct rp_broker *b, unsigned shard, const struct rp_ring_msg *m)
{
	size_t head = (size_t)m->name_length + m->job_end.reply_to_length + m->job_end.key_length;
	size_t length = m->mbuf->pkt_len;
	uint8_t *bytes = broker_alloc(length + 1);
	struct rp_span last = {bytes + head, length - head};
	struct rp_span parts[4] = {{bytes + m->name_length, m->job_end.reply_to_length},
		{bytes + m->name_length + m->job_end.reply_to_length, m->job_end.key_length}};
	const struct rp_qmsg_process p = {.kind = RP_PROCESS_END,
		.request = m->job_end.job_id,
		.left_us = END_LEFT_US,
		.left_ns = b->now.ns};
	char *text = NULL;

	rp_mbuf_copy_out(m->mbuf, 0, bytes, length);
	rte_pktmbuf_free(m->mbuf);
	if (m->job_end.outcome != RP_QUEUE_DEATH_COMPLETED)
		text = rp_failure_write(code_of(m->job_end.outcome), NULL, &last.length);
	else if (last.length == 0)
		text = rp_output_write((struct rp_span){0}, true, &last.length);
	if (text)
		last.data = (const uint8_t *)text;
	parts[3] = last;
	b->counters.job_outcomes++;
	broker_put_job_message(b, parts, rp_queue_hash(parts[0].data, parts[0].length), &p,
		broker_relay_done, broker_relay_new(b, shard, m->job_end.token), NULL);
	free(text);
	free(bytes);
}

void broker_job_cancel(
	struct rp_broker *b, struct rp_span name, uint32_t hash, struct rp_span key, uint64_t job)
{
	const struct rp_span parts[2] = {name, key};
	struct rp_ring_msg m = {
		.type = RP_RING_MSG_JOB_CANCEL,
		.name_length = (uint16_t)name.length,
		.hash = hash,
		.job_cancel = {.token = broker_token_new(b), .job_id = job},
		.mbuf = broker_chain(b, parts, 2),
	};

	if (m.mbuf)
		broker_send(b, rp_hash_pick(hash, b->shards), &m);
}

void broker_on_job_abandoned(struct rp_broker *b, const struct rp_ring_msg *m)
{
	struct rp_span name = {rte_pktmbuf_mtod(m->mbuf, const uint8_t *), m->name_length};
	struct rp_span key = {name.data + name.length, m->job_abandoned.key_length};

	broker_job_cancel(
		b, name, rp_queue_hash(name.data, name.length), key, m->job_abandoned.job_id);
	rte_pktmbuf_free(m->mbuf);
}
