/* SPDX-License-Identifier: Apache-2.0 */

/* The loads of links, and the node's table of full links. See full_link.h. */

#include <queue/base/full_link.h>

struct rp_link_load link_load(const struct rp_queues *qs, const struct queue *q, uint64_t node)
{
	if (node == qs->config.node || !qs->ops->load)
		return (struct rp_link_load){0};
	return qs->ops->load(qs->ctx, node, queue_hash(q), qs->now_ns);
}

/* Two shards may take the same place at once. The loser's next report then finds another. */
void link_report_full(struct rp_queues *qs, uint64_t node)
{
	struct rp_full_link *links = qs->config.budget->full_links, *place = links;
	uint64_t oldest_ns = RP_NEVER;

	for (struct rp_full_link *l = links; l < links + RP_FULL_LINKS_MAX; l++) {
		uint64_t at_ns = __atomic_load_n(&l->at_ns, __ATOMIC_RELAXED);

		if (__atomic_load_n(&l->node, __ATOMIC_RELAXED) == node) {
			place = l;
			break;
		}
		if (at_ns < oldest_ns) {
			oldest_ns = at_ns;
			place = l;
		}
	}
	__atomic_store_n(&place->node, node, __ATOMIC_RELAXED);
	__atomic_store_n(&place->at_ns, qs->now_ns, __ATOMIC_RELAXED);
}
