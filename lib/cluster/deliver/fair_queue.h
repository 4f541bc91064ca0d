/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * A queue that gives each hash an equal share of the bytes that leave it (weighted fair queueing).
 * A stream keeps its large records in such a queue, so that a job of 20 KB passes the megabytes
 * that other hashes have waiting.
 *
 * The items of one hash stay in order. The first item stays first, because it may have been sent in
 * part. One thread owns a queue.
 */

#include <stdbool.h>

#include <base/util/hmap.h>
#include <base/util/list.h>

struct fair_item {
	struct rp_list link;
	struct fair_flow *flow;
	uint64_t finish_bytes; /**< The virtual time at which the item would have left. */
	size_t bytes;
};

/** The items of one hash. A flow exists only while it has items. */
struct fair_flow {
	struct rp_hmap_node by_hash;
	struct fair_item *last;
	uint64_t finish_bytes; /**< The virtual time at which all items would have left. */
	size_t bytes;	       /**< The size of all items. */
};

struct fair_queue {
	struct rp_list items; /**< Sorted by `finish_bytes`, apart from the first item. */
	struct rp_hmap flows;
	/**
	 * The virtual time: the latest `finish_bytes` of an item that has left. A new flow starts
	 * there, and so level with the flows that are sending (self-clocked fair queueing).
	 */
	uint64_t virtual_bytes;
};

/** Initializes an empty queue. */
void fair_queue_init(struct fair_queue *queue);

/** Frees the memory of an empty queue, which remains usable. */
void fair_queue_trim(struct fair_queue *queue);

/** Adds an item, which the caller owns. Returns false without memory. */
bool fair_queue_push(struct fair_queue *queue, struct fair_item *item, uint32_t hash, size_t bytes);

/** Adds bytes to the last item of a flow. The flow's next item waits for them. */
void fair_flow_grow(struct fair_flow *flow, size_t bytes);

/** Removes the first item of a queue that is not empty. */
void fair_queue_pop(struct fair_queue *queue);

/** Returns the first item of a queue that is not empty. */
static inline struct fair_item *fair_queue_first(const struct fair_queue *queue)
{
	return rp_list_entry(queue->items.next, struct fair_item, link);
}

/** Returns the flow of a hash, or NULL. */
static inline struct fair_flow *fair_queue_find(const struct fair_queue *queue, uint32_t hash)
{
	struct rp_hmap_node *n = rp_hmap_find(&queue->flows, hash);

	return n ? RP_CONTAINER_OF(n, struct fair_flow, by_hash) : NULL;
}
