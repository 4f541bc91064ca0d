/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The worker's side of a job: forwarding the worker's response chunks.
 *
 * The broker tracks every job that is delivered to a local worker. A put on the job's reply queue
 * with the job's message key is a response chunk, and so is a chunk from the job API.
 *
 * The chunks use a go-back-N protocol. The broker numbers the chunks and keeps several in flight.
 * The reply queue accepts chunks only in order, so after one refusal the queue refuses all later
 * chunks of that sequence. When all results have arrived, the broker resends the remaining chunks
 * as a new sequence. After backpressure, the broker first waits for a REPLY_CREDIT or for a backoff
 * timer.
 *
 * The final chunk takes another path. After all other chunks, the final chunk goes to the job's own
 * dispatcher as an ack. The dispatcher decides whether the job finished in time. See
 * docs/reference/jobs.md.
 */

#include <rte_mbuf.h>

#include <model/job_meta.h>
#include <model/job_output.h>
#include <node/broker/broker_priv.h>

/** The limits of the exponential backoff, which covers the loss of a REPLY_CREDIT. */
#define BACKOFF_MIN_NS (2 * RP_NS_PER_MS)
#define BACKOFF_MAX_NS (100 * RP_NS_PER_MS)
/** After backpressure, a chunk above this size waits until an empty probe has been accepted. */
#define PROBE_BYTES 4096
/** The window of one job, in chunks and in bytes. A single chunk may exceed the byte limit. */
#define IN_FLIGHT_MAX 64
#define IN_FLIGHT_BYTES_MAX (256u << 10)

/** A job that has been delivered to a worker on this node. */
struct job {
	struct rp_hmap_node by_id;
	struct rp_hmap_node by_reply; /**< The key is reply_key(). */
	struct rp_broker *broker;
	struct rp_list wait_node; /**< In broker_jobs.waiting until `retry_ns`. */
	struct rp_list pending;	  /**< struct chunk, oldest first. In-flight chunks come first. */
	uint64_t message_id;
	uint64_t retry_ns, backoff_ns;
	uint64_t deadline_ns;
	uint64_t user; /**< The worker's user, or 0 without auth. */
	uint64_t in_flight_bytes;
	uint32_t in_flight_count;
	/** The sequence and the number of the last chunk sent. Number 0 starts a new sequence. */
	uint32_t sequence, number;
	uint32_t hash, reply_hash;
	uint32_t max_bytes;	     /**< The job's size limit for one chunk, or 0. */
	uint8_t uuid[RP_UUID_BYTES]; /**< The worker. */
	bool begun;		     /**< JOB_BEGUN has been sent. */
	bool probing;		     /**< The next message is a probe instead of the chunk. */
	bool refused;	   /**< A chunk was refused, so sending pauses until none is in flight. */
	bool backpressure; /**< The cause of that refusal was a full reply stream. */
	bool released; /**< The worker has lost the job, which is freed after the last result. */
	uint8_t name_length, reply_length, key_length;
	uint8_t bytes[]; /**< The queue name, the reply queue name and the message key. */
};

/** A response chunk whose request has not been completed. */
struct chunk {
	struct rp_list node; /**< In job.pending. */
	struct job *job;
	rp_result_fn done;
	void *ctx;
	uint64_t token;	      /**< The token of the ring message in flight, or 0. */
	struct rp_span value; /**< Borrowed from the request. */
	bool final, too_large;
	bool in_flight; /**< The chunk, or its probe, waits for a result. */
};

static void on_chunk_result(void *ctx, const struct rp_result *result);

/* ---- Tracking jobs ---- */

static struct rp_span job_name(const struct job *j)
{
	return (struct rp_span){j->bytes, j->name_length};
}

static struct rp_span job_reply_queue(const struct job *j)
{
	return (struct rp_span){j->bytes + j->name_length, j->reply_length};
}

static struct rp_span job_key(const struct job *j)
{
	return (struct rp_span){j->bytes + j->name_length + j->reply_length, j->key_length};
}

static uint64_t reply_key(uint32_t hash, struct rp_span key)
{
	return (uint64_t)hash << 32 | rp_queue_hash(key.data, key.length);
}

static struct job *job_find(struct rp_broker *b, uint64_t id)
{
	struct rp_hmap_node *n = rp_hmap_find(&b->jobs.by_id, id);

	return n ? RP_CONTAINER_OF(n, struct job, by_id) : NULL;
}

/* Returns the job whose response chunks go to this queue under this message key, or NULL. */
static struct job *job_of_reply(
	struct rp_broker *b, struct rp_span queue, uint32_t hash, struct rp_span key)
{
	uint64_t reply = reply_key(hash, key);
	struct rp_hmap_node *n = rp_hmap_find(&b->jobs.by_reply, reply);

	for (; n; n = n->next) {
		struct job *j = RP_CONTAINER_OF(n, struct job, by_reply);

		if (n->key == reply && span_equal(job_reply_queue(j), queue) &&
			span_equal(job_key(j), key))
			return j;
	}
	return NULL;
}

static void chunk_free(struct rp_broker *b, struct chunk *chunk)
{
	rp_list_unlink(&chunk->node);
	broker_completion_cancel(b, chunk->token);
	free(chunk);
}

static void chunk_complete(struct rp_broker *b, struct chunk *chunk, enum rp_qstatus status)
{
	const struct rp_result result = {.status = status, .deleted = status == RP_Q_OK};
	rp_result_fn done = chunk->done;
	void *ctx = chunk->ctx;

	chunk_free(b, chunk);
	done(ctx, &result);
}

static void job_free(struct rp_broker *b, struct job *j)
{
	RP_ASSERT(rp_list_empty(&j->pending));
	rp_list_unlink(&j->wait_node);
	rp_hmap_remove(&b->jobs.by_id, &j->by_id);
	rp_hmap_remove(&b->jobs.by_reply, &j->by_reply);
	free(j);
}

/*
 * Releases a job and fails the unsent chunks. The job is freed now if `all` is set or if no chunk
 * is in flight, and otherwise after the last result.
 */
static void job_end(struct rp_broker *b, struct job *j, bool all)
{
	j->released = true;
	while (!rp_list_empty(&j->pending)) {
		struct chunk *chunk = rp_list_entry(j->pending.prev, struct chunk, node);

		if (chunk->in_flight && !all)
			return;
		chunk_complete(b, chunk, RP_Q_NOT_LIVE);
	}
	job_free(b, j);
}

void broker_job_track(
	struct rp_broker *b, const struct broker_consumer *consumer, const struct rp_ring_msg *m)
{
	const struct rp_qmsg_process *p = &m->delivery.job;
	const uint8_t *bytes = rte_pktmbuf_mtod(m->mbuf, const uint8_t *);
	struct job *j = job_find(b, m->delivery.job.request);
	struct rp_meta meta;

	if (!rp_meta_read(
		    &meta, (struct rp_span){bytes + m->delivery.key_length, p->meta_length}) ||
		meta.reply_to.length == 0)
		return;
	if (j && !j->released && j->message_id == m->delivery.message_id &&
		memcmp(j->uuid, consumer->uuid, RP_UUID_BYTES) == 0) {
		j->user = consumer->user;
		return;
	}
	/* The job has been delivered again, so the chunks of the earlier delivery are obsolete. */
	if (j)
		job_end(b, j, true);
	j = broker_alloc(
		sizeof(*j) + consumer->name_length + meta.reply_to.length + m->delivery.key_length);
	j->broker = b;
	rp_list_init(&j->wait_node);
	rp_list_init(&j->pending);
	j->message_id = m->delivery.message_id;
	j->deadline_ns = rp_ring_delivery_deadline_ns(&m->delivery);
	j->max_bytes = meta.max_bytes;
	j->user = consumer->user;
	memcpy(j->uuid, consumer->uuid, RP_UUID_BYTES);
	j->name_length = consumer->name_length;
	j->reply_length = (uint8_t)meta.reply_to.length;
	j->key_length = (uint8_t)m->delivery.key_length;
	memcpy(j->bytes, consumer->name, consumer->name_length);
	memcpy(j->bytes + j->name_length, meta.reply_to.data, meta.reply_to.length);
	memcpy(j->bytes + j->name_length + j->reply_length, bytes, m->delivery.key_length);
	j->hash = rp_queue_hash(consumer->name, consumer->name_length);
	j->reply_hash = rp_queue_hash(meta.reply_to.data, meta.reply_to.length);
	rp_hmap_add(&b->jobs.by_id, &j->by_id, m->delivery.job.request);
	rp_hmap_add(&b->jobs.by_reply, &j->by_reply, reply_key(j->reply_hash, job_key(j)));
}

void broker_on_job_released(struct rp_broker *b, const struct rp_ring_msg *m)
{
	struct job *j = job_find(b, m->job_released.job_id);

	if (j && j->message_id == m->job_released.message_id && !j->released)
		job_end(b, j, false);
}

/* ---- Sending chunks ---- */

/*
 * Sends ACK, JOB_BEGUN or JOB_FAIL to the shard of the job's queue. An ACK carries the chunk
 * `final`. Returns false if the mbuf pool is empty.
 */
static bool send_job_op(
	struct rp_broker *b, const struct job *j, enum rp_ring_msg_type type, struct chunk *final)
{
	const struct rp_span parts[2] = {job_name(j), final ? final->value : (struct rp_span){0}};
	struct rp_ring_msg m = {
		.type = (uint8_t)type,
		.name_length = j->name_length,
		.hash = j->hash,
		.mbuf = broker_chain(b, parts, 2),
	};
	struct rp_ring_message_op op = {.message_id = j->message_id};

	if (!m.mbuf)
		return false;
	if (final)
		op.token = final->token = broker_expect_response(b, on_chunk_result, final);
	else
		op.token = broker_token_new(b);
	memcpy(op.consumer_uuid, j->uuid, RP_UUID_BYTES);
	if (type == RP_RING_MSG_ACK)
		m.ack = op;
	else if (type == RP_RING_MSG_JOB_BEGUN)
		m.job_begun = op;
	else
		m.job_fail = op;
	broker_send(b, rp_hash_pick(j->hash, b->shards), &m);
	return true;
}

static void mark_in_flight(struct job *j, struct chunk *chunk)
{
	chunk->in_flight = true;
	j->in_flight_count++;
	j->in_flight_bytes += chunk->value.length;
}

static void unmark_in_flight(struct job *j, struct chunk *chunk)
{
	chunk->in_flight = false;
	j->in_flight_count--;
	j->in_flight_bytes -= chunk->value.length;
}

/* Pauses a job's chunks, and doubles the backoff. */
static void job_wait(struct rp_broker *b, struct job *j)
{
	j->backoff_ns = RP_MIN(RP_MAX(2 * j->backoff_ns, BACKOFF_MIN_NS), BACKOFF_MAX_NS);
	j->retry_ns = b->now.ns + j->backoff_ns;
	rp_list_unlink(&j->wait_node);
	rp_list_push_back(&b->jobs.waiting, &j->wait_node);
	b->counters.response_chunks_deferred++;
}

/* Sends a chunk with its number to the reply queue, or a probe in its place. */
static void put_chunk(struct rp_broker *b, struct job *j, struct chunk *chunk)
{
	bool probe = j->probing;
	uint8_t meta[RP_META_BYTES_MAX];
	struct rp_span parts[4] = {job_reply_queue(j), job_key(j), {meta, 0}, {0}};
	struct rp_qmsg_process p = {
		.kind = probe ? RP_PROCESS_PROBE : RP_PROCESS_OUTPUT,
		.request = j->by_id.key,
		.left_us = j->deadline_ns > b->now.ns ? (j->deadline_ns - b->now.ns) / RP_NS_PER_US
						      : 0,
		.left_ns = b->now.ns,
	};

	mark_in_flight(j, chunk);
	if (!probe) {
		if (j->number == 0)
			j->sequence = ++b->jobs.sequence_last;
		parts[2].length = rp_meta_number_write(j->sequence, ++j->number, meta);
		parts[3] = chunk->value;
	}
	p.meta_length = (uint16_t)parts[2].length;
	broker_put_job_message(b, parts, j->reply_hash, &p, on_chunk_result, chunk, &chunk->token);
}

/* Sends a job's next chunk. Returns false if the mbuf pool is empty. */
static bool send_chunk(struct rp_broker *b, struct job *j, struct chunk *chunk)
{
	if (chunk->final && !j->probing) {
		if (!send_job_op(b, j, RP_RING_MSG_ACK, chunk))
			return false;
		mark_in_flight(j, chunk);
		return true;
	}
	/* Once a chunk has left, the job must not be redelivered to another worker. */
	if (!j->begun && !send_job_op(b, j, RP_RING_MSG_JOB_BEGUN, NULL))
		return false;
	j->begun = true;
	put_chunk(b, j, chunk);
	return true;
}

/*
 * Returns the first chunk that is not in flight, or NULL if no chunk may be sent now. A probe, a
 * final chunk and an oversized chunk wait until nothing is in flight.
 */
static struct chunk *next_chunk(const struct rp_broker *b, struct job *j)
{
	struct chunk *chunk;
	struct rp_list *n = j->pending.next;

	if (j->released || j->refused || j->in_flight_count >= IN_FLIGHT_MAX ||
		!rp_list_empty(&j->wait_node))
		return NULL;
	while (n != &j->pending && rp_list_entry(n, struct chunk, node)->in_flight)
		n = n->next;
	if (n == &j->pending)
		return NULL;
	chunk = rp_list_entry(n, struct chunk, node);
	chunk->too_large = (j->max_bytes > 0 && chunk->value.length > j->max_bytes) ||
			   chunk->value.length > b->message_bytes;
	if (j->in_flight_count > 0 &&
		(j->probing || chunk->final || chunk->too_large ||
			j->in_flight_bytes + chunk->value.length > IN_FLIGHT_BYTES_MAX))
		return NULL;
	return chunk;
}

/* Sends as many chunks as the window allows. An oversized chunk fails the job. */
static void send_chunks(struct rp_broker *b, struct job *j)
{
	struct chunk *chunk;

	while ((chunk = next_chunk(b, j))) {
		if (chunk->too_large) {
			send_job_op(b, j, RP_RING_MSG_JOB_FAIL, NULL);
			chunk_complete(b, chunk, RP_Q_TOO_LARGE);
		} else if (!send_chunk(b, j, chunk)) {
			job_wait(b, j);
		}
	}
}

static bool is_backpressure(enum rp_qstatus status)
{
	return status == RP_Q_BUSY || status == RP_Q_QUEUE_DEPTH || status == RP_Q_QUEUE_BYTES ||
	       status == RP_Q_QUEUE_BUFFERS || status == RP_Q_LIMIT;
}

/* Starts a new sequence after a refusal, once no chunk is in flight. */
static void restart_sequence(struct rp_broker *b, struct job *j)
{
	bool waits = j->backpressure;

	j->refused = j->backpressure = false;
	j->number = 0;
	if (waits && !rp_list_empty(&j->pending)) {
		j->probing = rp_list_entry(j->pending.next, struct chunk, node)->value.length >
			     PROBE_BYTES;
		job_wait(b, j);
	}
	send_chunks(b, j);
}

/*
 * Completes a chunk, unless the chunk must be sent again or only its probe was sent. `count` is the
 * number of messages that the request removed.
 */
static void handle_result(struct rp_broker *b, struct job *j, struct chunk *chunk,
	enum rp_qstatus status, uint32_t count)
{
	bool probed = j->probing;

	j->probing = false;
	if (is_backpressure(status) && !j->released) {
		j->refused = j->backpressure = true;
		return;
	}
	if (probed && status == RP_Q_OK && !j->released)
		return;
	/* An ack that removed nothing means that the job had already ended in another way. */
	if (chunk->final && ((status == RP_Q_OK && count == 0) || status == RP_Q_NOT_HOLDER))
		status = RP_Q_NOT_LIVE;
	if (status == RP_Q_OK) {
		j->backoff_ns = 0;
		b->counters.response_chunks++;
	} else {
		j->refused = true;
		b->counters.response_chunks_refused++;
	}
	chunk_complete(b, chunk, is_backpressure(status) ? RP_Q_NOT_LIVE : status);
}

static void on_chunk_result(void *ctx, const struct rp_result *result)
{
	struct chunk *chunk = ctx;
	struct job *j = chunk->job;
	struct rp_broker *b = j->broker;
	uint64_t id = j->by_id.key;

	chunk->token = 0;
	unmark_in_flight(j, chunk);
	handle_result(b, j, chunk, result->status, result->deleted);
	/* The completion callback may have caused the job to be freed. */
	if (job_find(b, id) != j)
		return;
	if (j->released) {
		if (j->in_flight_count == 0)
			job_end(b, j, true);
	} else if (!j->refused) {
		send_chunks(b, j);
	} else if (j->in_flight_count == 0) {
		restart_sequence(b, j);
	}
}

void broker_on_reply_credit(struct rp_broker *b, const struct rp_ring_msg *m)
{
	struct job *j = job_find(b, m->reply_credit.job_id);

	if (!j || rp_list_empty(&j->wait_node))
		return;
	rp_list_unlink(&j->wait_node);
	j->backoff_ns = 0;
	/* The reply stream has space, so no probe is needed. */
	j->probing = false;
	send_chunks(b, j);
}

uint64_t broker_jobs_run(struct rp_broker *b)
{
	uint64_t next_ns = RP_NEVER;
	struct rp_list *n, *next;

	rp_list_foreach_safe (n, next, &b->jobs.waiting) {
		struct job *j = rp_list_entry(n, struct job, wait_node);

		if (j->retry_ns > b->now.ns) {
			next_ns = RP_MIN(next_ns, j->retry_ns);
			continue;
		}
		rp_list_unlink(&j->wait_node);
		send_chunks(b, j);
	}
	return next_ns;
}

/* ---- Accepting chunks ---- */

static void add_chunk(
	struct rp_broker *b, struct job *j, const struct rp_request *request, bool final)
{
	struct chunk *chunk = broker_alloc(sizeof(*chunk));

	chunk->job = j;
	chunk->done = request->done;
	chunk->ctx = request->ctx;
	chunk->value = request->value;
	chunk->final = final;
	rp_list_push_back(&j->pending, &chunk->node);
	send_chunks(b, j);
}

static void refuse_chunk(
	struct rp_broker *b, const struct rp_request *request, enum rp_qstatus status)
{
	b->counters.response_chunks_refused++;
	request->done(request->ctx, &(struct rp_result){.status = status});
}

bool broker_job_try_output(struct rp_broker *b, const struct rp_request *put)
{
	struct job *j;
	struct rp_output output;

	/* Spare plain puts the hashing of their key on a node without workers. */
	if (b->jobs.by_id.count == 0)
		return false;
	j = job_of_reply(b, put->name, put->hash, put->key);
	if (!j)
		return false;
	if (j->released) {
		refuse_chunk(b, put, RP_Q_NOT_LIVE);
	} else if (j->user && put->user && j->user != put->user) {
		refuse_chunk(b, put, RP_Q_NOT_HOLDER);
	} else {
		rp_output_read(&output, put->value);
		add_chunk(b, j, put, output.final);
	}
	return true;
}

void broker_job_output(struct rp_broker *b, const struct rp_request *request)
{
	struct job *j = job_find(b, request->job_id);

	if (!j || j->released || j->message_id != request->message_id ||
		memcmp(j->uuid, request->uuid, RP_UUID_BYTES) != 0)
		refuse_chunk(b, request, RP_Q_NOT_LIVE);
	else
		add_chunk(b, j, request, request->final);
}

static void job_drop(struct rp_hmap_node *n, void *ctx)
{
	struct rp_broker *b = ctx;
	struct job *j = RP_CONTAINER_OF(n, struct job, by_id);

	while (!rp_list_empty(&j->pending))
		chunk_free(b, rp_list_entry(j->pending.next, struct chunk, node));
	job_free(b, j);
}

void broker_jobs_free(struct rp_broker *b)
{
	rp_hmap_each(&b->jobs.by_id, job_drop, b);
	rp_hmap_free(&b->jobs.by_id);
	rp_hmap_free(&b->jobs.by_reply);
}
