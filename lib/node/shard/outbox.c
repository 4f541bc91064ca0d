/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Sends ring messages to the control thread and to other shards, and handles full rings.
 *
 * A frame can be refused: the stream either retries, or restarts its bundle. A LINK message, which
 * coordinates a bundle between shards, must not be lost, and frames must not overtake it. A LINK
 * message that finds the ring full therefore waits in the outbox, and the ring counts as full until
 * the outbox has no message for that shard.
 */

#include <errno.h>

#include <rte_mbuf.h>

#include <base/util/log.h>
#include <node/shard/engine_priv.h>

void engine_send_control(struct rp_engine *e, const struct rp_ring_msg *m)
{
	if (e->ops->post(e->ctx, RP_ENGINE_CONTROL, m) == 0)
		return;
	e->counters.control_messages_lost++;
	RP_LOG(RP_LOG_NODE, RP_LOG_ERROR,
		"shard %u: ring to the control thread is full; dropped %s", e->shard,
		rp_ring_msg_type_name(m->type));
	rte_pktmbuf_free(m->mbuf);
}

int engine_send_shard(struct rp_engine *e, unsigned to, const struct rp_ring_msg *m)
{
	if (e->outbox_pending[to] > 0)
		return -ENOBUFS;
	return e->ops->post(e->ctx, to, m);
}

void engine_send_shard_reliably(struct rp_engine *e, unsigned to, const struct rp_ring_msg *m)
{
	struct engine_outbox *o;

	if (engine_send_shard(e, to, m) == 0)
		return;
	if (e->outbox_tail - e->outbox_head == ENGINE_OUTBOX) {
		e->counters.control_messages_lost++;
		RP_LOG(RP_LOG_LINK, RP_LOG_CRIT,
			"shard %u: ring to shard %u and its outbox are full; dropped %s", e->shard,
			to, rp_ring_msg_type_name(m->type));
		return;
	}
	o = &e->outbox[e->outbox_tail++ % ENGINE_OUTBOX];
	*o = (struct engine_outbox){.to = (uint8_t)to, .m = *m};
	e->outbox_pending[to]++;
}

void engine_outbox_flush(struct rp_engine *e)
{
	uint32_t full = 0;

	for (uint32_t n = e->outbox_tail - e->outbox_head; n > 0; n--) {
		struct engine_outbox o = e->outbox[e->outbox_head++ % ENGINE_OUTBOX];

		if (!(full >> o.to & 1) && e->ops->post(e->ctx, o.to, &o.m) == 0) {
			e->outbox_pending[o.to]--;
			continue;
		}
		/* Keep all later messages for this shard too, so that their order is preserved. */
		full |= 1u << o.to;
		e->outbox[e->outbox_tail++ % ENGINE_OUTBOX] = o;
	}
}
