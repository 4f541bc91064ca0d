/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Connects the links (cluster/link) to the streams (cluster/stream), across shards.
 *
 * A frame belongs to the shard of its queue, but travels on a link that another shard may own. This
 * file passes such frames over the rings in both directions. The file also carries the LINK
 * messages with which the shards coordinate a bundle.
 *
 * Streams rely on frames arriving in order and without gaps. If a frame has to be dropped, the
 * shard closes the bundle. The nodes then reconnect, and the sender repeats every message that
 * lacks a hop ack.
 */

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include <rte_mbuf.h>

#include <base/util/assert.h>
#include <base/util/log.h>
#include <base/util/node_name.h>
#include <base/util/mbuf.h>
#include <node/shard/engine_priv.h>

static void links_post(void *ctx, unsigned shard, const struct rp_link_msg *l)
{
	const struct rp_ring_msg m = {.type = RP_RING_MSG_LINK, .link = *l};

	engine_send(ctx, shard, &m);
}

void engine_on_link(
	struct rp_engine *e, unsigned from, const struct rp_ring_msg *m, uint64_t now_ns)
{

	if (e->links)
		rp_links_on_msg(e->links, from, &m->link, now_ns);
}

/* ---- callbacks of the links ---- */

static void links_random(void *ctx, void *out, size_t length)
{
	struct rp_engine *e = ctx;

	e->ops->random(e->ctx, out, length);
}

/*
 * Reports a bundle's state to the control thread. Every shard sees the event, but only the lead
 * reports.
 */
static void send_link_state(struct rp_engine *e, uint64_t node, bool up)
{
	struct rp_ring_msg m = {
		.type = RP_RING_MSG_LINK_STATE, .link_state = {.node = node, .up = up}};

	if (e->shard == e->link_shard)
		engine_send(e, ENGINE_THREAD_CONTROL, &m);
}

static void links_on_up(void *ctx, uint64_t node, uint32_t bundle, uint64_t boot, uint64_t now_ns)
{
	engine_peer_set_bundle(ctx, node, bundle, now_ns);
	send_link_state(ctx, node, true);
}

static void links_on_down(void *ctx, uint64_t node, enum rp_link_down why, uint64_t now_ns)
{
	engine_peer_set_bundle(ctx, node, 0, now_ns);
	send_link_state(ctx, node, false);
}

/*
 * Returns the shard that a received frame belongs to, or a negative value if the header is invalid.
 */
static int frame_shard(const struct rp_engine *e, const struct rte_mbuf *frame)
{
	struct rp_frame_header h;

	rp_frame_header_read(&h, rte_pktmbuf_mtod(frame, const void *));
	return rp_frame_shard(&h, e->shards);
}

/*
 * Passes a received frame to another shard. If the shard is invalid or its ring is full, drops the
 * frame, closes the bundle and returns false.
 */
static bool frame_reroute(
	struct rp_engine *e, uint64_t node, int shard, struct rte_mbuf *frame, uint64_t now_ns)
{
	struct engine_peer *p = engine_peer_get(e, node);

	if (shard >= 0 && p) {
		struct rp_ring_msg m = {
			.type = RP_RING_MSG_FRAME_IN,
			.mbuf = frame,
			.frame_in = {.node = node, .bundle = p->bundle},
		};

		if (engine_try_send(e, (unsigned)shard, &m) == 0) {
			e->counters.frames_rerouted++;
			return true;
		}
		e->counters.frames_overrun++;
	} else {
		e->counters.frames_misrouted++;
	}
	/* The stream now has a gap, so the bundle must restart. */
	rte_pktmbuf_free(frame);
	rp_links_violation(e->links, node, now_ns);
	return false;
}

/*
 * Distributes received frames to their shards. Consecutive frames for this shard form one batch.
 * After an error, the remaining frames are dropped.
 */
static void links_on_frames(
	void *ctx, uint64_t node, struct rte_mbuf **frames, unsigned n, uint64_t now_ns)
{
	struct rp_engine *e = ctx;
	bool intact = true;
	unsigned i = 0;

	while (i < n && intact) {
		int shard = frame_shard(e, frames[i]);
		unsigned end = i + 1;

		if (shard != (int)e->shard) {
			intact = frame_reroute(e, node, shard, frames[i++], now_ns);
			continue;
		}
		while (end < n && frame_shard(e, frames[end]) == shard)
			end++;
		intact = rp_deliver_on_frames(e->deliver, node, frames + i, end - i, now_ns);
		i = end;
	}
	e->counters.frames_broken += n - i;
	rte_pktmbuf_free_bulk(frames + i, n - i);
}

static void links_on_space(void *ctx, uint64_t node, uint64_t now_ns)
{
	struct rp_engine *e = ctx;

	rp_deliver_on_link_space(e->deliver, node, now_ns);
}

static void links_on_answered(void *ctx, uint64_t node, uint64_t sent_ns, uint64_t now_ns)
{
	struct engine_peer *p = engine_peer_get(ctx, node);

	if (p)
		p->ping_sent_ns = RP_MAX(p->ping_sent_ns, sent_ns);
}

static void links_on_ping(void *ctx, uint64_t node, uint64_t now_ns)
{
	struct engine_peer *p = engine_peer_get(ctx, node);

	if (p)
		p->ping_answered_ns = RP_MAX(p->ping_answered_ns, now_ns);
}

const struct rp_links_ops engine_links_ops = {
	.post = links_post,
	.random = links_random,
	.on_up = links_on_up,
	.on_down = links_on_down,
	.on_frames = links_on_frames,
	.on_space = links_on_space,
	.on_answered = links_on_answered,
	.on_ping = links_on_ping,
};

/* ---- frames from the streams and from other shards ---- */

/*
 * Passes an outgoing frame to the shard that owns the link. Returns 0, or -EAGAIN if the ring is
 * full.
 */
static int frame_post(struct rp_engine *e, unsigned owner, uint64_t node, uint32_t bundle,
	uint32_t hash, struct rte_mbuf *frame)
{
	const struct rp_ring_msg m = {
		.type = RP_RING_MSG_FRAME_OUT,
		.hash = hash,
		.mbuf = frame,
		.frame_out = {.node = node, .bundle = bundle},
	};

	if (engine_try_send(e, owner, &m) == 0) {
		e->counters.frames_rerouted++;
		return 0;
	}
	e->out_blocked = true;
	return -EAGAIN;
}

int engine_frame_out(
	void *ctx, uint64_t node, uint32_t bundle, uint32_t hash, struct rte_mbuf *frame)
{
	struct rp_engine *e = ctx;
	int owner = e->links ? rp_links_owner(e->links, node, hash) : -ENOTCONN;

	if (owner < 0)
		return -ENOTCONN;
	if ((uint32_t)owner == e->shard)
		return rp_links_send(e->links, node, bundle, hash, frame);
	return frame_post(e, (unsigned)owner, node, bundle, hash, frame);
}

uint8_t *engine_frame_append(
	void *ctx, uint64_t node, uint32_t bundle, uint32_t hash, uint32_t bytes)
{
	struct rp_engine *e = ctx;

	return e->links ? rp_links_append(e->links, node, bundle, hash, bytes) : NULL;
}

void engine_on_frame_out(struct rp_engine *e, const struct rp_ring_msg *m, uint64_t now_ns)
{
	int rc = e->links ? rp_links_send_posted(e->links, m->frame_out.node, m->frame_out.bundle,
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
		e->counters.frames_overrun++;
		rp_links_violation(e->links, m->frame_out.node, now_ns);
	}
}

void engine_on_frame_in(struct rp_engine *e, const struct rp_ring_msg *m, uint64_t now_ns)
{
	struct engine_peer *p = engine_peer_get(e, m->frame_in.node);

	if (p && p->bundle == m->frame_in.bundle && p->broken != m->frame_in.bundle) {
		rp_deliver_on_frame(e->deliver, m->frame_in.node, m->mbuf, now_ns);
		return;
	}
	e->counters.frames_broken++;
	rte_pktmbuf_free(m->mbuf);
}

void engine_violation(void *ctx, uint64_t node, enum rp_deliver_violation why)
{
	struct rp_engine *e = ctx;
	struct engine_peer *p = engine_peer_get(e, node);

	RP_LOG(RP_LOG_LINK, RP_LOG_ERROR,
		"node %s violated the link protocol: %s; closing the bundle", RP_NODE_TEXT(node),
		rp_deliver_violation_text(why));
	/* Drop the frames of this bundle that are still in the rings from other shards. */
	if (p)
		p->broken = p->bundle;
	if (e->links)
		rp_links_violation(e->links, node, e->now_ns);
}
