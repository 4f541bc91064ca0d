/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Jobs from the job API (Process.Run), whose requester has neither a reply queue nor a consumer.
 *
 * All such jobs of a node share one reply queue, which is pinned to that node. The queue does not
 * store the response chunks. The queue's shard passes each chunk to the broker as a REPLY_CHUNK,
 * and the broker reports the chunk through ops->run_event(). A "run" is the broker's record of one
 * such job.
 */

#include <inttypes.h>
#include <stdio.h>

#include <rte_mbuf.h>

#include <base/util/mbuf.h>
#include <model/key.h>
#include <node/broker/broker_priv.h>

/** A job from rp_broker_run_start() that has not ended. */
struct run {
	struct rp_hmap_node by_handle;
	struct rp_hmap_node by_job; /**< In broker_runs.by_job if `started` is set. */
	struct rp_broker *broker;
	bool started; /**< The job has been enqueued. */
	bool dropped; /**< The caller no longer wants events. */
	uint32_t hash;
	struct rp_span name, key; /**< Both point into `bytes`. */
	uint8_t bytes[];	  /**< The queue name, the message key and the envelope. */
};

void rp_broker_run_queue(const struct rp_broker *b, char name[32])
{
	snprintf(name, 32, "run:%016" PRIx64, b->self.node);
}

static struct run *run_find(struct rp_broker *b, uint64_t run)
{
	struct rp_hmap_node *n = rp_hmap_find(&b->runs.by_handle, run);

	return n ? RP_CONTAINER_OF(n, struct run, by_handle) : NULL;
}

static struct run *run_of_job(struct rp_broker *b, uint64_t request)
{
	struct rp_hmap_node *n = rp_hmap_find(&b->runs.by_job, request);

	return n ? RP_CONTAINER_OF(n, struct run, by_job) : NULL;
}

static void run_free(struct rp_broker *b, struct run *r)
{
	rp_hmap_remove(&b->runs.by_handle, &r->by_handle);
	if (r->started)
		rp_hmap_remove(&b->runs.by_job, &r->by_job);
	free(r);
}

/*
 * Pins the shared reply queue to this node, which must happen before a chunk can arrive. Returns
 * false if the mbuf pool is empty.
 */
static bool pin_reply_queue(struct rp_broker *b)
{
	char name[32];
	struct rp_span part = {(const uint8_t *)name, 0};
	struct rp_ring_msg m = {.type = RP_RING_MSG_PIN};

	if (b->runs.queue_pinned)
		return true;
	rp_broker_run_queue(b, name);
	part.length = strlen(name);
	m.name_length = (uint16_t)part.length;
	m.mbuf = broker_chain(b, &part, 1);
	if (!m.mbuf)
		return false;
	broker_send(b, rp_hash_pick(rp_queue_hash(part.data, part.length), b->shards), &m);
	b->runs.queue_pinned = true;
	return true;
}

/* Handles the result of a submission. A job that was dropped meanwhile is cancelled. */
static void on_submitted(void *ctx, const struct rp_result *result)
{
	struct run *r = ctx;
	struct rp_broker *b = r->broker;
	uint64_t run = r->by_handle.key;
	bool dropped = r->dropped;

	if (result->status != RP_Q_OK) {
		run_free(b, r);
	} else {
		r->started = true;
		rp_hmap_add(&b->runs.by_job, &r->by_job, result->job_id);
	}
	if (!dropped)
		b->ops->run_started(b->ctx, run, result->status, result->error);
	else if (result->status == RP_Q_OK)
		broker_job_cancel(b, r->name, r->hash, r->key, result->job_id);
}

/* Copies a span to *at, advances *at and returns the copy. */
static struct rp_span append(uint8_t **at, struct rp_span bytes)
{
	struct rp_span copy = {*at, bytes.length};

	*at = mempcpy(*at, bytes.data, bytes.length);
	return copy;
}

void rp_broker_run_start(struct rp_broker *b, struct rp_span queue, struct rp_span envelope,
	uint64_t run, struct rp_repl_now now)
{
	struct rp_request put = {.type = RP_REQUEST_PUT, .done = on_submitted};
	char key[24], reply_to[32];
	struct run *r;
	uint8_t *at;

	b->now = now;
	RP_ASSERT(run != 0 && !run_find(b, run));
	if (!rp_queue_name_is_valid(queue)) {
		b->ops->run_started(b->ctx, run, RP_Q_INVALID,
			"queue key: a queue name has 1 to 255 bytes and no '/' or zero byte");
		return;
	}
	/* The reply queue may have been deleted as idle while no job was using the queue. */
	if (b->runs.by_handle.count == 0)
		b->runs.queue_pinned = false;
	if (!pin_reply_queue(b)) {
		b->ops->run_started(b->ctx, run, RP_Q_QUEUE_BUFFERS, NULL);
		return;
	}
	snprintf(key, sizeof(key), "%" PRIx64, ++b->runs.key_last);
	r = broker_alloc(sizeof(*r) + queue.length + strlen(key) + envelope.length);
	r->broker = b;
	at = r->bytes;
	put.name = r->name = append(&at, queue);
	put.key = r->key = append(&at, span_of(key));
	put.value = append(&at, envelope);
	put.hash = r->hash = rp_queue_hash(queue.data, queue.length);
	put.ctx = r;
	rp_hmap_add(&b->runs.by_handle, &r->by_handle, run);
	rp_broker_run_queue(b, reply_to);
	broker_job_submit_run(b, &put, span_of(reply_to));
}

/*
 * Reports a chunk, and frees the run after the last one. `lost` means that the reply stream has
 * ended without a final chunk.
 */
static void report_event(
	struct rp_broker *b, struct run *r, struct rp_span value, bool end, bool lost)
{
	struct rp_run_event e = {.kind = RP_RUN_OUTPUT, .value = value};
	uint64_t run = r->by_handle.key;
	struct rp_output out = {.code = RP_PROCESS_INTERNAL};
	bool dropped = r->dropped;

	if (end) {
		if (!lost)
			rp_output_read(&out, value);
		e.kind = lost || out.failed ? RP_RUN_FAILED : RP_RUN_FINAL;
		e.code = out.code;
		e.reason = lost ? "the node that accepted the job is draining or stopping"
				: out.reason;
		run_free(b, r);
	}
	if (!dropped)
		b->ops->run_event(b->ctx, run, &e);
}

void broker_on_reply_chunk(struct rp_broker *b, const struct rp_ring_msg *m)
{
	struct run *r = run_of_job(b, m->reply_chunk.job_id);
	size_t head = (size_t)m->reply_chunk.key_length + m->reply_chunk.meta_length, length = 0;
	uint8_t *bytes = NULL;

	if (r && m->mbuf) {
		length = m->mbuf->pkt_len - head;
		bytes = broker_alloc(length + 1);
		rp_mbuf_copy_out(m->mbuf, head, bytes, length);
	}
	rte_pktmbuf_free(m->mbuf);
	if (r)
		report_event(
			b, r, (struct rp_span){bytes, length}, m->reply_chunk.last, bytes == NULL);
	free(bytes);
}

void rp_broker_run_read(struct rp_broker *b, uint64_t run, uint32_t bytes)
{
	struct run *r = run_find(b, run);
	char queue[32];
	struct rp_span parts[2];
	struct rp_ring_msg m = {.type = RP_RING_MSG_REPLY_READ, .reply_read.bytes = bytes};

	if (!r)
		return;
	rp_broker_run_queue(b, queue);
	parts[0] = (struct rp_span){(const uint8_t *)queue, strlen(queue)};
	parts[1] = r->key;
	m.name_length = (uint16_t)parts[0].length;
	/* The reply stream charges the message key of each chunk too. */
	m.reply_read.bytes += (uint32_t)r->key.length;
	m.mbuf = broker_chain(b, parts, 2);
	if (m.mbuf)
		broker_send(b,
			rp_hash_pick(rp_queue_hash(parts[0].data, parts[0].length), b->shards), &m);
}

void rp_broker_run_cancel(struct rp_broker *b, uint64_t run)
{
	struct run *r = run_find(b, run);

	if (r && r->started)
		broker_job_cancel(b, r->name, r->hash, r->key, r->by_job.key);
}

void rp_broker_run_drop(struct rp_broker *b, uint64_t run)
{
	struct run *r = run_find(b, run);

	if (!r)
		return;
	rp_broker_run_cancel(b, run);
	r->dropped = true;
}

static void run_drop(struct rp_hmap_node *n, void *ctx)
{
	run_free(ctx, RP_CONTAINER_OF(n, struct run, by_handle));
}

void broker_runs_free(struct rp_broker *b)
{
	rp_hmap_each(&b->runs.by_handle, run_drop, b);
	rp_hmap_free(&b->runs.by_handle);
	rp_hmap_free(&b->runs.by_job);
}
