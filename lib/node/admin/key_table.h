/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The keys that one Range under /_ringpost/ has found, and their way into the response.
 *
 * The nodes report their queues in no order, and several nodes report the same queue. The table
 * therefore keeps each queue as a small encoded row. Only the rows within the request's `limit`
 * become JSON, a few in each step. All functions run on the control thread.
 */

#include <etcdserverpb/rpc.pb-c.h>

#include <api/gateway/admin_reply.h>
#include <base/util/arena.h>
#include <kv/mvcc/kv.h>

struct admin_key_entry;

/** The owner sets the first two fields of a zeroed table. */
struct admin_key_table {
	const struct rp_kv_range *range; /**< keys outside this range are ignored */
	uint64_t node;			 /**< the node that responds */

	struct rp_arena arena;
	size_t bytes; /**< the memory in `arena` */
	void *tree;   /**< the entries by key, for tsearch(3) */
	size_t count;
	struct admin_key_entry **sorted; /**< NULL until admin_key_table_sort() */
	size_t matched;	       /**< the entries in `sorted`, which have passed the filters */
	size_t selected;       /**< the entries that the response is to have */
	size_t response_bytes; /**< an estimate for the entries that `response` has */
	Etcdserverpb__RangeResponse response;
};

/** Adds a copy of a stored key, with its revisions. The other keys have none. */
void admin_key_table_add_stored(struct admin_key_table *t, const struct rp_kv_version *version);

/** Adds a key, or replaces its value. Both are copied. */
void admin_key_table_put(struct admin_key_table *t, struct rp_span key, struct rp_span value);

/**
 * Adds what one node knows about a queue. A queue is unreachable until its dispatcher's row comes.
 */
void admin_key_table_add_queue(struct admin_key_table *t, const Ringpost__V1__QueueView *row);

/**
 * Orders the keys, applies the filters and the limit, and starts the response. No key may be added
 * afterwards.
 */
void admin_key_table_sort(struct admin_key_table *t);

/** Adds the next few keys to the response. Returns true if the response lacks only its header. */
bool admin_key_table_fill(struct admin_key_table *t);

/** Frees the entries and the response. */
void admin_key_table_free(struct admin_key_table *t);
