/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The indexes that lead from a message to the consumers that may take the message.
 *
 * A filter is one distinct combination of the settings `match`, `filter` and `max_bytes`. A pool
 * consists of the consumers that have the same filter, or none, the same capabilities and the same
 * group. A trie leads from a message's key to its filters, and another from a capability to a
 * filter's pools.
 *
 * Only the shard's thread may call these functions.
 */

#include <queue/state.h>

/* ---- Objects that are found by their contents ---- */

enum keyed_type {
	KEYED_FILTER,
	KEYED_POOL,
	KEYED_LIST,
	KEYED_GROUP,
};

/** The start of every key. Each type gives the counts its own meaning. */
struct key_head {
	const struct state *owner;
	uint8_t type; /**< An enum keyed_type. */
	uint8_t level;
	uint16_t text_bytes;
	uint32_t filter_count;
};

/** Starts a key in rp_queues.key. The result is valid until the next key_append(). */
struct key_head *key_start(struct state *s, enum keyed_type type);

/** Appends bytes to the key. */
void key_append(struct state *s, const void *bytes, size_t length);

/**
 * Returns the object that has the key. A missing object is created, with `size` bytes of zeros
 * apart from its first member, which is a struct keyed.
 */
void *keyed_open(struct state *s, size_t size, bool *created);

/** Returns the object that has the key, or NULL. */
void *keyed_find(struct state *s);

/** Makes an object impossible to find. */
void keyed_hide(struct state *s, struct keyed *k);

/** Frees a hidden object. */
void keyed_free(struct state *s, struct keyed *k, size_t size);

/* ---- Filters and pools ---- */

/** Prepares the pools of a zeroed state. */
void pools_init(struct state *s);

/** Appends the address of each filter that accepts a message to the key. Returns their number. */
uint32_t filters_match(struct state *s, const struct rp_message *m);

/** Drops a reference to a filter. */
void filter_release(struct state *s, struct filter *f);

/** Returns the pool for settings. A later step frees a pool that is neither joined nor kept. */
struct pool *pool_open(
	struct state *s, const struct rp_consumer_record *settings, struct consumer_group *g);

/** Moves a consumer to the pool for its settings. The consumer must not have a turn. */
void pool_join(struct consumer *c);

/** Removes a consumer from its pool, if any. An empty pool is freed by a later step. */
void pool_leave(struct consumer *c);

/** Makes the next step look at a pool. */
static inline void pool_wake(struct state *s, struct pool *p)
{
	rp_list_remove(&p->work);
	rp_list_push_back(&s->pools.woken, &p->work);
}

/** Removes an empty pool from the indexes, and also its filter if no other pool has that. */
void pool_retire(struct state *s, struct pool *p);

/** Frees a retired pool that has no edges. */
void pool_free(struct state *s, struct pool *p);

/** Returns true if a pool has the capabilities that a job needs. `needs` may be NULL. */
bool pool_is_capable(struct state *s, const struct pool *p, const struct rp_meta *needs);

/**
 * Calls `fn` for the pools of a filter that have the needed capabilities, until `fn` returns true.
 *
 * @param f NULL selects the pools without a filter.
 * @param needs May be NULL.
 * @return True if `fn` has returned true.
 */
bool pools_find(struct state *s, const struct filter *f, const struct rp_meta *needs,
	bool (*fn)(struct state *s, struct pool *p, void *ctx), void *ctx);

/** Returns true if a pool without a filter has a capability. */
bool pools_have_capability(const struct state *s, struct rp_span name);

/** Returns true if a consumer's uuid is among `rejectors`. */
bool consumer_is_among(const struct consumer *c, struct rp_span rejectors);

/** Returns true if the settings of a consumer that is not among `rejectors` accept a message. */
bool pools_accept(struct state *s, const struct rp_message *m, const struct rp_meta *needs,
	struct rp_span rejectors);

/**
 * Finds the consumer for the chunks of the job with a key.
 *
 * @return A consumer that accepts the key and does not pull, or NULL. The consumer is detached only
 *   if all such consumers are.
 */
struct consumer *pools_find_requester(struct state *s, struct rp_span key);
