/* SPDX-License-Identifier: Apache-2.0 */

/* The consumer's host, when a dispatcher that delivered to it is lost: what it holds is let go. */

#include <string.h>

#include "queue_priv.h"

bool fence_is_untold(const struct host *h, uint64_t node)
{
	return h->fenced_node == node && !h->fenced_anew;
}

/*
 * A dispatcher that names another life has a word to come. A former one is told of no life, and may
 * have been handed an old one.
 */
bool fence_lets_hold(const struct host *h, uint64_t node, uint64_t life, uint64_t now_ns)
{
	if (fence_is_untold(h, node))
		return false;
	if (node == h->c->q->dispatcher)
		return life == h->life;
	return node != h->barred_node || now_ns >= h->barred_ns;
}

void hold_fence(struct rp_queues *qs, struct hold *hold, uint64_t now_ns)
{
	struct host *h = hold->host;
	uint64_t node = hold->from;

	hold_withdraw(qs, hold, now_ns);
	hold_done(qs, hold, true);
	if (h->fenced_node == node)
		return;
	h->fenced_node = node;
	h->fenced_anew = h->c->q->dispatcher == node;
	if (h->fenced_anew)
		host_new_life(qs, h, now_ns);
}

void host_fence(struct rp_queues *qs, struct peer *p, uint64_t now_ns)
{
	while (!rp_list_empty(&p->holds))
		hold_fence(qs, rp_list_entry(p->holds.next, struct hold, at_node), now_ns);
}

void host_fence_lifted(struct rp_queues *qs, struct peer *p, uint64_t now_ns)
{
	for (uint32_t i = 0; i < qs->hosts.fresh; i++) {
		struct host *h = slab_at(&qs->hosts, i);
		struct rp_qmsg msg;

		if (!h || h->fenced_node != p->node)
			continue;
		/* Once: it may have heard of that life by now, and deliver for it. */
		if (h->c->q->dispatcher == p->node && !h->fenced_anew) {
			h->fenced_anew = true;
			host_new_life(qs, h, now_ns);
		}
		msg = qmsg_for(h->c->q, RP_QMSG_RESUME);
		memcpy(msg.uuid, h->c->uuid, RP_UUID_BYTES);
		/* Where another node dispatches by now, a life that nobody has: it only releases.
		 */
		msg.token = h->c->q->dispatcher == p->node ? h->life : h->life + 1;
		msg.idx = h->watch_life;
		if (peer_send(qs, p->node, &msg, now_ns) < 0) {
			p->reports_due = true;
			return;
		}
		h->fenced_node = 0;
		if (h->c->q->dispatcher != p->node) {
			h->barred_node = p->node;
			h->barred_life = h->life;
			h->barred_ns = now_ns + qs->config.dead_after_ns;
		}
	}
}
