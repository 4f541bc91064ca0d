/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Batched acks. A consumer that processes messages in batches, such as a sink, acks a whole batch
 * with one ACK_BATCH message and receives one RESPONSE.
 *
 * The queues complete each ack separately, and possibly later, if another node is the dispatcher.
 * This file counts those results in a slot of rp_engine.acks. The broker keeps at most
 * RP_RING_ACK_BATCHES_PENDING_MAX batches pending, so a slot is always free.
 */

#include <string.h>

#include <rte_mbuf.h>

#include <base/util/assert.h>
#include <base/util/mbuf.h>
#include <node/shard/engine_priv.h>

/**
 * The token of an ack in a batch is this value plus the batch's slot index. The control thread uses
 * no tokens in that range.
 */
#define BATCH_TOKEN_FLAG (1ull << 55)
/* Message ids are copied out of the mbuf in chunks of this size. */
#define CHUNK 32

static RP_NOINLINE void send_response(struct rp_engine *e, const struct engine_ack_batch *g)
{
	const struct rp_ring_msg m = {
		.type = RP_RING_MSG_RESPONSE,
		.response = {.token = g->token,
			.status = g->status,
			.deleted = g->deleted,
			.ack_batch = true},
	};

	engine_send_control(e, &m);
}

/* Drops one pending count, and sends the response if the count was the last. */
static void release_batch(struct rp_engine *e, struct engine_ack_batch *g)
{
	RP_ASSERT(g->open > 0);
	if (--g->open == 0)
		send_response(e, g);
}

void engine_on_ack_batch(
	struct rp_engine *e, const struct rp_ring_msg *m, struct rp_span name, uint64_t now_ns)
{
	struct engine_ack_batch *g = e->acks;
	uint64_t ids[CHUNK];

	while (g->open > 0)
		RP_ASSERT(++g < e->acks + RP_RING_ACK_BATCHES_PENDING_MAX);
	RP_ASSERT(m->ack_batch.count <= RP_RING_ACK_BATCH_MAX &&
		  m->mbuf->pkt_len == m->name_length + m->ack_batch.count * sizeof(ids[0]));
	/* The extra count prevents the batch from completing before all its acks have started. */
	*g = (struct engine_ack_batch){
		.token = m->ack_batch.token, .open = m->ack_batch.count + 1, .status = RP_Q_OK};
	for (uint32_t i = 0; i < m->ack_batch.count; i += CHUNK) {
		uint32_t n = RP_MIN(m->ack_batch.count - i, (uint32_t)CHUNK);

		rp_mbuf_copy_out(
			m->mbuf, m->name_length + i * sizeof(ids[0]), ids, n * sizeof(ids[0]));
		rp_queue_acks(e->queues, BATCH_TOKEN_FLAG | (uint64_t)(g - e->acks), name, ids, n,
			m->ack_batch.consumer_uuid, now_ns);
	}
	rte_pktmbuf_free(m->mbuf);
	release_batch(e, g);
}

bool engine_ack_batch_complete(struct rp_engine *e, uint64_t token, const struct rp_queue_answer *a)
{
	struct engine_ack_batch *g;

	if (token - BATCH_TOKEN_FLAG >= RP_RING_ACK_BATCHES_PENDING_MAX)
		return false;
	g = &e->acks[token - BATCH_TOKEN_FLAG];
	if (a->status == RP_Q_OK)
		g->deleted += a->deleted;
	else
		g->status = a->status;
	rte_pktmbuf_free(a->payload);
	release_batch(e, g);
	return true;
}
