/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Connects the shard's NATS listener to the other listeners: through the rings within the node, and
 * through the streams to peers. The listener bounds the backlog of both.
 */

#include <stdlib.h>

#include <dataplane/shard/datapath_priv.h>
#include <queue/base/frame.h>

void rp_datapath_set_nats(
	struct rp_datapath *dp, const struct rp_datapath_nats_ops *ops, struct rp_nats *nats)
{
	dp->nats_ops = ops;
	dp->nats = nats;
}

void rp_datapath_set_catalog(struct rp_datapath *dp, const struct rp_catalog *catalog)
{
	if (catalog->has_raft)
		rp_deliver_set_cluster_version(dp->streams, catalog->cluster_version);
	rp_queues_set_catalog(dp->queues, catalog);
	if (dp->nats)
		dp->nats_ops->catalog(dp->nats, catalog);
}

void datapath_nats_block(struct rp_datapath *dp, const struct rp_ring_msg *m)
{
	if (dp->nats)
		dp->nats_ops->block(dp->nats, m->nats);
	else
		rp_ring_msg_free(m);
}

bool datapath_nats_frame(
	void *ctx, uint64_t node, struct rp_span contents, struct rp_buffer *buffer)
{
	struct rp_datapath *dp = ctx;

	return !dp->nats || dp->nats_ops->frame(dp->nats, node, contents, buffer);
}

void datapath_nats_exhausted(
	void *ctx, struct rp_span name, struct rp_span group, uint64_t id, uint32_t deliveries)
{
	struct rp_datapath *dp = ctx;

	if (dp->nats)
		dp->nats_ops->exhausted(dp->nats, name, group, id, deliveries);
}

static void mesh_post(void *ctx, unsigned shard, struct rp_nats_block *block)
{
	datapath_send(ctx, shard, &(struct rp_ring_msg){.type = RP_RING_MSG_NATS, .nats = block});
}

static uint8_t *mesh_send(void *ctx, uint64_t node, uint32_t hash, uint32_t bytes)
{
	const struct frame_header header =
		frame_header_of(FRAME_NATS, 0, 0, sizeof(header) + bytes);
	uint8_t *p = datapath_stream_send(ctx, node, hash, header.bytes);

	return p ? (uint8_t *)memcpy(p, &header, sizeof(header)) + sizeof(header) : NULL;
}

static uint8_t *mesh_send_shared(void *ctx, uint64_t node, uint32_t hash, uint32_t head_bytes,
	struct rp_buffer *buffer, struct rp_span rest)
{
	const struct frame_header header =
		frame_header_of(FRAME_NATS, 0, 0, sizeof(header) + head_bytes + rest.length);
	uint8_t *p = datapath_stream_send_shared(
		ctx, node, hash, (uint32_t)sizeof(header) + head_bytes, buffer, rest);

	return p ? (uint8_t *)memcpy(p, &header, sizeof(header)) + sizeof(header) : NULL;
}

static bool mesh_congested(void *ctx, uint64_t node, uint32_t hash)
{
	struct rp_datapath *dp = ctx;

	return !rp_deliver_admit_guest(dp->streams, node, hash);
}

static bool mesh_isolated(void *ctx, struct rp_span key, uint64_t node)
{
	const struct rp_zone_rules *rules = ((struct rp_datapath *)ctx)->rules;

	for (uint32_t i = 0; rules && i < rules->count; i++) {
		if (rules->nodes[i].node == node)
			return !rp_policy_may_leave(rules->policy, key, rules->nodes[i].same);
	}
	return false;
}

const struct rp_nats_mesh rp_datapath_nats_mesh = {
	.post = mesh_post,
	.send = mesh_send,
	.congested = mesh_congested,
	.isolated = mesh_isolated,
	.send_shared = mesh_send_shared,
	.version = datapath_stream_version,
};
