/* SPDX-License-Identifier: Apache-2.0 */

/* Weighted fair queueing among hashes. See fair_queue.h. */

#include <stdlib.h>

#include <base/util/assert.h>
#include <base/util/units.h>
#include <cluster/deliver/fair_queue.h>

void fair_queue_init(struct fair_queue *queue)
{
	*queue = (struct fair_queue){0};
	rp_list_init(&queue->items);
}

void fair_queue_trim(struct fair_queue *queue)
{
	RP_ASSERT(rp_list_empty(&queue->items));
	rp_hmap_free(&queue->flows);
	fair_queue_init(queue);
}

void fair_flow_grow(struct fair_flow *flow, size_t bytes)
{
	flow->last->bytes += bytes;
	flow->bytes += bytes;
	flow->finish_bytes += bytes;
}

bool fair_queue_push(struct fair_queue *queue, struct fair_item *item, uint32_t hash, size_t bytes)
{
	struct fair_flow *flow = fair_queue_find(queue, hash);
	struct rp_list *before = queue->items.prev;

	if (!flow) {
		flow = calloc(1, sizeof(*flow));
		if (!flow)
			return false;
		rp_hmap_add(&queue->flows, &flow->by_hash, hash);
	}
	*item = (struct fair_item){.flow = flow};
	flow->last = item;
	/* A flow saves up no share while it has nothing to send. */
	flow->finish_bytes = RP_MAX(flow->finish_bytes, queue->virtual_bytes);
	fair_flow_grow(flow, bytes);
	item->finish_bytes = flow->finish_bytes;

	/* The search stops at the first item, which is the list's head if the queue is empty. */
	while (before != queue->items.next &&
		rp_list_entry(before, struct fair_item, link)->finish_bytes > item->finish_bytes)
		before = before->prev;
	rp_list_insert_between(&item->link, before, before->next);
	return true;
}

void fair_queue_pop(struct fair_queue *queue)
{
	struct fair_item *item = fair_queue_first(queue);
	struct fair_flow *flow = item->flow;

	/* An item can leave after one with a later time, which was already first. */
	queue->virtual_bytes = RP_MAX(queue->virtual_bytes, item->finish_bytes);
	rp_list_remove(&item->link);
	flow->bytes -= item->bytes;
	if (flow->last != item)
		return;
	rp_hmap_delete(&queue->flows, &flow->by_hash);
	free(flow);
}
