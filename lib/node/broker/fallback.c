/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The broker's part of the gRPC fallback, which carries frames between two nodes that have no
 * working link.
 *
 * Only the control thread speaks gRPC. A shard therefore passes each outgoing frame to the broker,
 * and waits for the peer's response. In the other direction, the broker passes an incoming frame to
 * the shard of the frame's queue, and returns the shard's result as the response of the gRPC call.
 */

#include <errno.h>

#include <rte_mbuf.h>

#include <base/util/bytes.h>
#include <base/util/mbuf.h>
#include <cluster/stream/deliver.h>
#include <node/broker/broker_priv.h>

/** The size of a response: status (u32), epoch (u32) and dispatcher (u64), all little-endian. */
#define RESPONSE_BYTES 16

/** An outgoing gRPC call that carries a shard's frame. */
struct fallback_call {
	struct rp_hmap_node by_id;
	unsigned shard;
	uint64_t token; /**< The token of the shard's FALLBACK_OUT. */
};

/* Informs a shard that its frame may not have arrived. The shard decides about a retry. */
static void report_failure(struct rp_broker *b, unsigned shard, uint64_t token)
{
	struct rp_ring_msg m = {.type = RP_RING_MSG_FALLBACK_OUT_DONE,
		.fallback_out_done = {.token = token, .failed = true}};

	b->counters.grpc_fallback_failed++;
	broker_send(b, shard, &m);
}

void broker_on_fallback_out(struct rp_broker *b, unsigned shard, const struct rp_ring_msg *m)
{
	struct fallback_call *call = broker_alloc(sizeof(*call));
	size_t length = m->mbuf->pkt_len;
	uint8_t *frame = broker_alloc(length);

	call->shard = shard;
	call->token = m->fallback_out.token;
	rp_hmap_add(&b->fallback_calls, &call->by_id, broker_token_new(b));
	rp_mbuf_copy_out(m->mbuf, 0, frame, length);
	rte_pktmbuf_free(m->mbuf);
	b->counters.grpc_fallback_sent++;
	if (b->ops->fallback_call(b->ctx, m->fallback_out.node, (struct rp_span){frame, length},
		    call->by_id.key)) {
		rp_hmap_remove(&b->fallback_calls, &call->by_id);
		free(call);
		report_failure(b, shard, m->fallback_out.token);
	}
	free(frame);
}

void rp_broker_fallback_result(
	struct rp_broker *b, uint64_t token, bool failed, struct rp_span response)
{
	struct rp_hmap_node *n = rp_hmap_find(&b->fallback_calls, token);
	struct rp_reader r = rp_reader_of(response.data, response.length);
	struct rp_ring_msg m = {.type = RP_RING_MSG_FALLBACK_OUT_DONE};
	struct fallback_call *call;
	uint32_t status;

	if (!n)
		return;
	call = RP_CONTAINER_OF(n, struct fallback_call, by_id);
	m.fallback_out_done.token = call->token;
	status = rp_read_le32(&r);
	m.fallback_out_done.epoch = rp_read_le32(&r);
	m.fallback_out_done.dispatcher = rp_read_le64(&r);
	m.fallback_out_done.status = status;
	if (failed || r.bad || status >= RP_QSTATUS_COUNT)
		report_failure(b, call->shard, call->token);
	else
		broker_send(b, call->shard, &m);
	rp_hmap_remove(&b->fallback_calls, &call->by_id);
	free(call);
}

int rp_broker_fallback_receive(
	struct rp_broker *b, uint64_t node, struct rp_span frame, uint64_t token)
{
	int shard = rp_deliver_fallback_shard(frame.data, frame.length, b->shards);
	struct rp_ring_msg m = {
		.type = RP_RING_MSG_FALLBACK_IN, .fallback_in = {.token = token, .node = node}};

	if (shard < 0) {
		b->counters.grpc_fallback_malformed++;
		return -EINVAL;
	}
	if (!broker_can_post(b, (unsigned)shard, RP_RING_MSG_FALLBACK_IN))
		return -EAGAIN;
	m.mbuf = broker_chain(b, &frame, 1);
	if (!m.mbuf)
		return -EAGAIN;
	if (b->ops->post(b->ctx, (unsigned)shard, &m) != 0) {
		rte_pktmbuf_free(m.mbuf);
		return -EAGAIN;
	}
	b->counters.grpc_fallback_received++;
	return 0;
}

void broker_on_fallback_in_done(struct rp_broker *b, const struct rp_ring_msg *m)
{
	uint8_t bytes[RESPONSE_BYTES];
	struct rp_writer w = rp_writer_of(bytes, sizeof(bytes));

	rp_write_le32(&w, m->fallback_in_done.status);
	rp_write_le32(&w, m->fallback_in_done.epoch);
	rp_write_le64(&w, m->fallback_in_done.dispatcher);
	b->ops->fallback_respond(b->ctx, m->fallback_in_done.token,
		(struct rp_span){bytes, m->fallback_in_done.failed ? 0 : sizeof(bytes)});
}

static void call_drop(struct rp_hmap_node *n, void *ctx)
{
	struct rp_broker *b = ctx;
	struct fallback_call *call = RP_CONTAINER_OF(n, struct fallback_call, by_id);

	rp_hmap_remove(&b->fallback_calls, n);
	free(call);
}

void broker_fallback_free(struct rp_broker *b)
{
	rp_hmap_each(&b->fallback_calls, call_drop, b);
	rp_hmap_free(&b->fallback_calls);
}
