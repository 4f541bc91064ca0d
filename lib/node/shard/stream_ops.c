/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The callbacks through which the shard's streams act (struct rp_deliver_ops in
 * cluster/stream/deliver.h).
 *
 * Received messages and the results of sent messages go to the queues. Outgoing frames go to the
 * links (links.c), or to the control thread if they take the gRPC fallback.
 */

#include <node/shard/engine_priv.h>

static int stream_fallback_send(
	void *ctx, uint64_t node, uint32_t hash, struct rte_mbuf *frame, uint64_t token)
{
	struct rp_engine *e = ctx;
	struct rp_ring_msg m = {
		.type = RP_RING_MSG_FALLBACK_OUT,
		.hash = hash,
		.mbuf = frame,
		.fallback_out = {.token = token, .node = node},
	};

	return e->ops->post(e->ctx, RP_ENGINE_CONTROL, &m);
}

static int stream_on_msg(void *ctx, uint64_t node, const struct rp_qmsg *m, uint32_t *epoch,
	uint64_t *dispatcher, uint64_t now_ns)
{
	struct rp_engine *e = ctx;

	return rp_queue_on_msg(e->queues, node, m, epoch, dispatcher, now_ns);
}

static void stream_on_hop_ack(void *ctx, uint64_t node, const struct rp_qmsg *m, uint64_t now_ns)
{
	struct rp_engine *e = ctx;

	rp_queue_on_took(e->queues, node, m, now_ns);
}

static void stream_on_refused(void *ctx, uint64_t node, const struct rp_qmsg *m,
	enum rp_qstatus status, uint32_t epoch, uint64_t dispatcher, uint64_t now_ns)
{
	struct rp_engine *e = ctx;

	rp_queue_on_refused(e->queues, node, m, status, epoch, dispatcher, now_ns);
}

static void stream_on_lost(void *ctx, uint64_t node, const struct rp_qmsg *m, uint64_t now_ns)
{
	struct rp_engine *e = ctx;

	rp_queue_on_lost(e->queues, node, m, now_ns);
}

static void stream_on_space(void *ctx, uint64_t node, uint64_t now_ns)
{
	struct rp_engine *e = ctx;

	rp_queue_on_room(e->queues, node, now_ns);
}

static void stream_on_prefetch(void *ctx, const uint32_t *hashes, unsigned n)
{
	struct rp_engine *e = ctx;

	rp_queue_fetch(e->queues, hashes, n, NULL);
}

/* Translates a stream event into the event that the queue counts. */
static void stream_on_event(void *ctx, const uint8_t *name, size_t length,
	enum rp_deliver_event what, enum rp_deliver_fallback why)
{
	static const enum rp_queue_way fallbacks[] = {
		[RP_DELIVER_FALLBACK_LINK_DOWN] = RP_QUEUE_WAY_LINK_DOWN,
		[RP_DELIVER_FALLBACK_STALL] = RP_QUEUE_WAY_STALLED,
		[RP_DELIVER_FALLBACK_OPEN_REFUSED] = RP_QUEUE_WAY_REFUSED,
		[RP_DELIVER_FALLBACK_NO_STREAM] = RP_QUEUE_WAY_NO_STREAM,
	};
	static const enum rp_queue_way ways[] = {
		[RP_DELIVER_EVENT_OPENED] = RP_QUEUE_WAY_OPENED,
		[RP_DELIVER_EVENT_IDLE] = RP_QUEUE_WAY_IDLE,
		[RP_DELIVER_EVENT_FALLBACK_ACKED] = RP_QUEUE_WAY_UNARY,
	};
	struct rp_engine *e = ctx;

	rp_queue_on_way(e->queues, (struct rp_span){name, length},
		what == RP_DELIVER_EVENT_FALL_BACK ? fallbacks[why] : ways[what]);
}

const struct rp_deliver_ops engine_stream_ops = {
	.frame_out = engine_frame_out,
	.frame_append = engine_frame_append,
	.on_prefetch = stream_on_prefetch,
	.fallback_send = stream_fallback_send,
	.violation = engine_violation,
	.on_msg = stream_on_msg,
	.on_hop_ack = stream_on_hop_ack,
	.on_refused = stream_on_refused,
	.on_lost = stream_on_lost,
	.on_space = stream_on_space,
	.on_event = stream_on_event,
};
