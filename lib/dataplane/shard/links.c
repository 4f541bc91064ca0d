/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Connects the links (cluster/link) to the streams (cluster/deliver), across shards.
 *
 * A frame belongs to the shard of its queue, but travels on a link that another shard may own. This
 * file passes such frames over the rings in both directions. The file also carries the LINK
 * messages with which the shards coordinate a bundle.
 *
 * The credit of the streams bounds the frames that wait between shards. If a frame has to be
 * dropped nevertheless, the shard closes the bundle, which resets the streams at both ends.
 */

#include <errno.h>

#include <rte_mbuf.h>

#include <dataplane/shard/datapath_priv.h>
#include <model/name_hash.h>

/* The limit for received frames that wait for the ring to one shard. */
#define OUTBOX_FRAMES_MAX (16 * RP_DELIVER_WINDOW_FRAMES)

static void links_post(void *ctx, unsigned shard, const struct rp_link_msg *l)
{
	const struct rp_ring_msg m = {.type = RP_RING_MSG_LINK, .link = *l};

	datapath_send(ctx, shard, &m);
}

void datapath_on_link(
	struct rp_datapath *dp, unsigned from, const struct rp_ring_msg *m, uint64_t now_ns)
{
	if (dp->links)
		rp_links_on_msg(dp->links, from, &m->link, now_ns);
}

/* ---- callbacks of the links ---- */

static void links_random(void *ctx, void *out, size_t length)
{
	struct rp_datapath *dp = ctx;

	dp->ops->random(dp->ctx, out, length);
}

static void links_on_up(void *ctx, uint64_t node, uint32_t bundle, uint64_t boot, uint64_t now_ns)
{
	datapath_peer_set_bundle(ctx, node, bundle, now_ns);
}

static void links_on_down(void *ctx, uint64_t node, enum rp_link_down why, uint64_t now_ns)
{
	datapath_peer_set_bundle(ctx, node, 0, now_ns);
}

static void links_on_moving(void *ctx, uint64_t node, uint64_t now_ns)
{
	datapath_peer_set_moving(ctx, node);
}

/* Passes a received frame to the shard of its stream. Returns false if the frame found no space. */
static bool frame_route(
	struct rp_datapath *dp, uint64_t node, struct rte_mbuf *frame, uint64_t now_ns)
{
	struct rp_frame_header h;
	unsigned shard;

	rp_frame_header_read(&h, rte_pktmbuf_mtod(frame, const void *));
	shard = rp_hash_pick(h.hash, dp->shards);
	if (shard == dp->shard) {
		rp_deliver_on_frame(dp->streams, node, RP_DELIVER_PATH_LINK, frame, now_ns);
		return true;
	}
	if (dp->outbox_count[shard] >= OUTBOX_FRAMES_MAX)
		return false;
	dp->counters.frames_rerouted++;
	datapath_send(dp, shard,
		&(struct rp_ring_msg){
			.type = RP_RING_MSG_FRAME_IN, .mbuf = frame, .frame_in.node = node});
	return true;
}

static void links_on_frames(
	void *ctx, uint64_t node, struct rte_mbuf **frames, unsigned n, uint64_t now_ns)
{
	struct rp_datapath *dp = ctx;
	unsigned i = 0;

	while (i < n && frame_route(dp, node, frames[i], now_ns))
		i++;
	if (i == n)
		return;
	dp->counters.frames_overrun += n - i;
	rte_pktmbuf_free_bulk(frames + i, n - i);
	rp_links_violation(dp->links, node, now_ns);
}

static bool links_has_fallback(void *ctx, uint64_t node)
{
	struct rp_datapath *dp = ctx;
	const struct datapath_peer *p = datapath_peer_get(dp, node);

	return p && p->unary && !dp->fallback_disabled;
}

static bool links_is_fallback_lossy(void *ctx, uint64_t node)
{
	const struct datapath_peer *p = datapath_peer_get(ctx, node);

	return p && p->is_unary_lossy;
}

const struct rp_links_ops datapath_links_ops = {
	.post = links_post,
	.random = links_random,
	.on_up = links_on_up,
	.on_down = links_on_down,
	.on_moving = links_on_moving,
	.on_frames = links_on_frames,
	.has_fallback = links_has_fallback,
	.is_fallback_lossy = links_is_fallback_lossy,
};

/* ---- frames from the streams and from other shards ---- */

int datapath_link_send(void *ctx, uint64_t node, uint32_t hash, struct rte_mbuf *frame)
{
	struct rp_datapath *dp = ctx;
	uint32_t bundle = datapath_peer_get(dp, node)->bundle;
	int owner = rp_links_owner(dp->links, node, hash), rc;

	if (owner < 0)
		return -ENOTCONN;
	if ((uint32_t)owner == dp->shard)
		return rp_links_send(dp->links, node, bundle, hash, frame);
	rc = datapath_try_send(dp, (unsigned)owner,
		&(struct rp_ring_msg){.type = RP_RING_MSG_FRAME_OUT,
			.hash = hash,
			.mbuf = frame,
			.frame_out = {.node = node, .bundle = bundle}});
	dp->counters.frames_rerouted += rc == 0;
	return rc;
}

void datapath_on_frame_out(struct rp_datapath *dp, const struct rp_ring_msg *m, uint64_t now_ns)
{
	int rc = dp->links ? rp_links_send_posted(dp->links, m->frame_out.node, m->frame_out.bundle,
				     m->hash, m->mbuf)
			   : -ENOTCONN;

	if (rc == 0)
		return;
	rte_pktmbuf_free(m->mbuf);
	if (rc == -EAGAIN) {
		/*
		 * The sending shard cannot take the frame back, so the stream has a gap and the
		 * bundle must restart.
		 */
		dp->counters.frames_overrun++;
		rp_links_violation(dp->links, m->frame_out.node, now_ns);
	}
}

void datapath_on_frame_in(struct rp_datapath *dp, const struct rp_ring_msg *m, uint64_t now_ns)
{
	rp_deliver_on_frame(dp->streams, m->frame_in.node, RP_DELIVER_PATH_LINK, m->mbuf, now_ns);
}
