/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The default queue backend, which turns each request into one ring message for the queue's shard.
 *
 * The hash of the queue name selects the shard. A request's bytes are copied once, into an mbuf
 * that the shard then owns. The shard's response reaches the request's callback through
 * completion.c. shard_consumer.c implements the consumer operations of this backend.
 */

#include <errno.h>

#include <rte_mbuf.h>

#include <node/broker/broker_priv.h>

/** Puts are refused while less than this fraction (1/N) of the mbuf pool is free. */
#define POOL_RESERVE_SHARE 32

/** The ring message for each type of request. job_output.c handles RP_REQUEST_JOB_OUTPUT. */
static const enum rp_ring_msg_type message_types[] = {
	[RP_REQUEST_PUT] = RP_RING_MSG_PUT,
	[RP_REQUEST_ACK] = RP_RING_MSG_ACK,
	[RP_REQUEST_ACK_BATCH] = RP_RING_MSG_ACK_BATCH,
	[RP_REQUEST_GET] = RP_RING_MSG_GET,
	[RP_REQUEST_REJECT] = RP_RING_MSG_REJECT,
	[RP_REQUEST_CANCEL] = RP_RING_MSG_JOB_CANCEL,
	[RP_REQUEST_PURGE] = RP_RING_MSG_PURGE,
	[RP_REQUEST_REPLAY] = RP_RING_MSG_PURGE,
};

static uint32_t batch_size(const struct rp_request *r)
{
	return (uint32_t)(r->value.length / sizeof(uint64_t));
}

/* Returns true if the shard and the pool have space for the request. */
static bool has_space(struct rp_broker *b, unsigned shard, const struct rp_request *r)
{
	if (!broker_can_post(b, shard, message_types[r->type]))
		return false;
	if (r->type == RP_REQUEST_ACK_BATCH)
		return b->ack_batches[shard] < RP_RING_ACK_BATCHES_PENDING_MAX;
	/* Acks need mbufs too, and without acks a full pool would never drain. */
	if (r->type == RP_REQUEST_PUT)
		return rte_mempool_avail_count(b->pool) >= b->pool->size / POOL_RESERVE_SHARE;
	return true;
}

static struct rp_ring_message_op message_op_of(const struct rp_request *r, uint64_t token)
{
	struct rp_ring_message_op op = {
		.token = token, .message_id = r->message_id, .flags = r->flags};

	memcpy(op.consumer_uuid, r->uuid, RP_UUID_BYTES);
	return op;
}

/* Builds the ring message for a request. The mbuf is NULL if the pool is empty. */
static struct rp_ring_msg message_of(
	struct rp_broker *b, const struct rp_request *r, uint64_t token)
{
	struct rp_ring_msg m = {
		.type = (uint8_t)message_types[r->type],
		.name_length = (uint16_t)r->name.length,
		.hash = r->hash,
	};
	struct rp_span parts[3] = {r->name};

	switch (r->type) {
	case RP_REQUEST_PUT:
		m.put = (struct rp_ring_put){.token = token, .key_length = (uint16_t)r->key.length};
		parts[1] = r->key;
		parts[2] = r->value;
		break;
	case RP_REQUEST_ACK:
		m.ack = message_op_of(r, token);
		break;
	case RP_REQUEST_ACK_BATCH:
		m.ack_batch = (struct rp_ring_ack_batch){.token = token, .count = batch_size(r)};
		memcpy(m.ack_batch.consumer_uuid, r->uuid, RP_UUID_BYTES);
		RP_ASSERT(m.ack_batch.count > 0 && m.ack_batch.count <= RP_RING_ACK_BATCH_MAX);
		parts[1] = r->value;
		break;
	case RP_REQUEST_GET:
		m.get = message_op_of(r, token);
		break;
	case RP_REQUEST_REJECT:
		m.reject = message_op_of(r, token);
		break;
	case RP_REQUEST_CANCEL:
		m.job_cancel = (struct rp_ring_job_cancel){.token = token, .job_id = r->job_id};
		parts[1] = r->key;
		break;
	case RP_REQUEST_PURGE:
	case RP_REQUEST_REPLAY:
		m.purge = (struct rp_ring_purge){
			.token = token,
			.action = r->type == RP_REQUEST_REPLAY ? RP_QUEUE_REPLAY : RP_QUEUE_PURGE,
			.messages_max = r->messages_max,
		};
		break;
	case RP_REQUEST_JOB_OUTPUT:
		RP_ASSERT(!"a response chunk has no ring message of its own");
	}
	m.mbuf = broker_chain(b, parts, RP_ARRAY_SIZE(parts));
	return m;
}

static void count_request(struct rp_broker *b, const struct rp_request *r)
{
	if (r->type == RP_REQUEST_PUT)
		b->counters.queue_puts++;
	else if (r->type == RP_REQUEST_ACK)
		b->counters.queue_acks++;
	else if (r->type == RP_REQUEST_ACK_BATCH)
		b->counters.queue_acks += batch_size(r);
	else if (r->type == RP_REQUEST_GET)
		b->counters.queue_gets++;
	else if (r->type == RP_REQUEST_REJECT)
		b->counters.queue_rejects++;
	else if (r->type == RP_REQUEST_CANCEL)
		b->counters.queue_cancels++;
}

/* Posts a request to its shard. Returns false if the pool or the ring is full. */
static bool post_request(struct rp_broker *b, unsigned shard, const struct rp_request *r)
{
	uint64_t token = broker_expect_response(b, r->done, r->ctx);
	struct rp_ring_msg m = message_of(b, r, token);

	if (!m.mbuf || b->ops->post(b->ctx, shard, &m) != 0) {
		rte_pktmbuf_free(m.mbuf);
		broker_completion_cancel(b, token);
		return false;
	}
	b->ack_batches[shard] += r->type == RP_REQUEST_ACK_BATCH;
	count_request(b, r);
	return true;
}

static int shard_submit(void *backend, const struct rp_request *r)
{
	struct rp_broker *b = backend;
	unsigned shard = rp_hash_pick(r->hash, b->shards);

	if (r->type == RP_REQUEST_JOB_OUTPUT) {
		broker_job_output(b, r);
		return 0;
	}
	if (broker_consumer_is_foreign(b, r)) {
		r->done(r->ctx, &(struct rp_result){.status = RP_Q_NOT_HOLDER});
		return 0;
	}
	if (has_space(b, shard, r)) {
		/* A put can also be a worker's response chunk or a new job. */
		if (r->type == RP_REQUEST_PUT &&
			(broker_job_try_output(b, r) || broker_job_try_submit(b, r)))
			return 0;
		if (post_request(b, shard, r))
			return 0;
	}
	b->counters.queue_waits++;
	return -EAGAIN;
}

const struct rp_backend_ops broker_shard_backend = {
	.submit = shard_submit,
	.consumer_open = broker_consumer_open,
	.consumer_close = broker_consumer_close,
	.consumer_written = broker_consumer_written,
	.consumer_writable = broker_consumer_writable,
};
