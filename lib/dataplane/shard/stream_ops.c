/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Connects the shard's streams (cluster/deliver) to its queues.
 *
 * Received bytes and resets go to the queues. Outgoing frames go to the links (links.c), or to the
 * control thread if they take the gRPC fallback.
 */

#include <errno.h>

#include <dataplane/shard/datapath_priv.h>

static int stream_fallback_send(
	void *ctx, uint64_t node, uint32_t hash, uint32_t call, struct rte_mbuf *frame)
{
	struct rp_datapath *dp = ctx;
	const struct rp_ring_msg m = {
		.type = RP_RING_MSG_FALLBACK_OUT,
		.mbuf = frame,
		.fallback_out = {.node = node, .hash = hash, .call = call},
	};

	return dp->ops->post(dp->ctx, RP_DATAPATH_CONTROL, &m);
}

static int64_t stream_receive(
	void *ctx, uint64_t node, struct rp_span bytes, struct rp_buffer *buffer, uint64_t now_ns)
{
	struct rp_datapath *dp = ctx;

	return buffer ? rp_queues_receive_shared(dp->queues, node, bytes, buffer, now_ns)
		      : rp_queues_receive(dp->queues, node, bytes, now_ns);
}

static void stream_reset(
	void *ctx, uint64_t node, uint32_t first_hash, uint32_t last_hash, uint64_t now_ns)
{
	struct rp_datapath *dp = ctx;

	rp_queues_peer_reset(dp->queues, node, first_hash, last_hash, now_ns);
	if (dp->nats)
		dp->nats_ops->reset(dp->nats, node, first_hash, last_hash);
}

static void stream_reachable(void *ctx, uint64_t node, bool reachable, uint64_t now_ns)
{
	struct rp_datapath *dp = ctx;

	rp_queues_set_reachable(dp->queues, node, reachable, now_ns);
	if (dp->nats)
		dp->nats_ops->reachable(dp->nats, node, reachable);
}

static void stream_unblock(void *ctx)
{
	struct rp_datapath *dp = ctx;

	rp_queues_unblock(dp->queues);
}

static const struct rp_deliver_ops stream_ops = {
	.link_send = datapath_link_send,
	.fallback_send = stream_fallback_send,
	.receive = stream_receive,
	.reset = stream_reset,
	.reachable = stream_reachable,
	.unblock = stream_unblock,
};

int datapath_streams_create(struct rp_datapath *dp, const struct rp_datapath_config *c)
{
	struct rp_deliver_config config = c->streams;

	dp->fallback_disabled = c->fallback_disabled;
	config.shard = dp->shard;
	config.shards = dp->shards;
	config.buffers = dp->buffers;
	config.links = c->link_shards != 0 ? c->links.per_peer : 1;
	config.peer_bytes_max = datapath_peer_buffer_bytes(c->queue.limits.value_bytes_max);
	dp->ops->random(dp->ctx, &config.seed, sizeof(config.seed));
	dp->streams = rp_deliver_create(&config, &stream_ops, dp);
	return dp->streams ? 0 : -errno;
}

uint8_t *datapath_stream_send(void *ctx, uint64_t node, uint32_t hash, uint32_t bytes)
{
	struct rp_datapath *dp = ctx;

	return rp_deliver_send(dp->streams, node, hash, bytes);
}

uint8_t datapath_stream_version(void *ctx, uint64_t node, uint32_t hash)
{
	struct rp_datapath *dp = ctx;

	return rp_deliver_version(dp->streams, node, hash);
}

bool datapath_stream_congested(void *ctx, uint64_t node, uint32_t hash)
{
	struct rp_datapath *dp = ctx;

	return rp_deliver_congested(dp->streams, node, hash);
}

uint8_t *datapath_stream_send_shared(void *ctx, uint64_t node, uint32_t hash, uint32_t head_bytes,
	struct rp_buffer *buffer, struct rp_span rest)
{
	struct rp_datapath *dp = ctx;

	return rp_deliver_send_shared(dp->streams, node, hash, head_bytes, buffer, rest);
}

bool datapath_stream_congested_large(void *ctx, uint64_t node, uint32_t hash)
{
	struct rp_datapath *dp = ctx;

	return rp_deliver_congested_large(dp->streams, node, hash);
}

uint64_t datapath_stream_bulk_ns(void *ctx, uint64_t node, uint32_t hash)
{
	struct rp_datapath *dp = ctx;

	return rp_deliver_bulk_ns(dp->streams, node, hash);
}

struct rp_link_load datapath_stream_load(void *ctx, uint64_t node, uint32_t hash, uint64_t now_ns)
{
	struct rp_datapath *dp = ctx;

	return rp_deliver_load(dp->streams, node, hash, now_ns);
}

void datapath_on_fallback_in(struct rp_datapath *dp, const struct rp_ring_msg *m, uint64_t now_ns)
{
	struct rp_ring_msg done = {
		.type = RP_RING_MSG_FALLBACK_IN_DONE, .fallback_in_done = m->fallback_in};

	datapath_peer_follow_fallback(dp, m->fallback_in.node, now_ns);
	done.fallback_in_done.failed = !rp_deliver_on_frame(
		dp->streams, m->fallback_in.node, RP_DELIVER_PATH_FALLBACK, m->mbuf, now_ns);
	datapath_send(dp, DATAPATH_THREAD_CONTROL, &done);
}

void datapath_on_fallback_out_done(
	struct rp_datapath *dp, const struct rp_ring_msg *m, uint64_t now_ns)
{
	const struct rp_ring_fallback_out *done = &m->fallback_out_done;

	rp_deliver_fallback_done(
		dp->streams, done->node, done->hash, done->call, done->failed, now_ns);
}
