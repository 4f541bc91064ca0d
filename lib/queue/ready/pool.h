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
 * Invariants:
 * - A filter is in the trie while it has a pool. It stays allocated while a ready list names it.
 * - A pool's attached members come before its other members.
 * - A pool that has no members and is not kept is on pools.woken, where a step dissolves it.
 *
 * Only the shard's thread may call these functions.
 */

#include <queue/base/directory.h>
#include <queue/base/trie.h>
#include <queue/order/rank.h>
#include <queue/ready/keyed.h>
#include <queue/ready/pool_health.h>

struct consumer;
struct state;

/** The pools that have the same filter. */
struct pool_set {
	struct rp_list all;
	struct trie *caps; /**< Leads from a capability to the pools that have the capability. */
	struct team team;  /**< The members of all these pools. */
};

struct filter {
	struct keyed keyed;
	struct pool_set pools;
	struct vector hooks;	/**< An array of struct trie_hook, for pools.filters. */
	struct rp_list pending; /**< Linked until the filter's first pass has ended. */
	struct rp_span prefix;	/**< The setting `match`, if the hooks are subject patterns. */
	uint64_t max_bytes;
	uint64_t found_serial; /**< Identifies the last search that has found the filter. */
	uint32_t references;   /**< One for each ready list, and one for all the pools. */
	uint32_t plain_count;  /**< The messages on the filter's ready lists of plain levels. */
};

/** What a consumer can take now. Each value includes the messages of the later values. */
enum credit {
	CREDIT_ANY,
	CREDIT_PLAIN, /**< A worker gets one job at a time unless the worker asks for more. */
	CREDIT_NONE,
};

/**
 * The consumers whose settings accept the same messages. ready.c keeps the edges. queue/consumer
 * writes `with_credit`.
 */
struct pool {
	struct keyed keyed;
	/** The members that have credit, by enum credit. The member served last is at the end. */
	struct rp_list with_credit[CREDIT_NONE];
	struct filter *filter;	 /**< NULL if the members accept every key and size. */
	struct ranks waiting;	 /**< The edges that wait for credit, by rank. */
	struct rp_list work;	 /**< A place on pools.woken or .with_spare_credit, or on none. */
	struct rp_list rejected; /**< The edges whose rejectors are all the members with credit. */
	/**
	 * The next place on ready.all that a new pool must look at. At the end, the list's head.
	 */
	struct rp_list *next_to_link;
	struct rp_list members;
	struct rp_list edges;	/**< The edges that are not on `rejected`. */
	struct rp_list sibling; /**< A place on pool_set.all, until the pool is retired. */
	struct vector hooks;	/**< An array of struct trie_hook, for pool_set.caps. */
	uint64_t serial;
	bool pulls;   /**< The members pull, and can therefore take neither jobs nor chunks. */
	bool is_kept; /**< The pool has its group's present settings, and stays without members. */
	uint16_t cap_bytes; /**< The size of the list of capabilities, which ends the key. */
	/** The group of the members, or NULL. Stale in an abandoned pool. */
	struct consumer_group *group;
	/** For each priority, the last turn of the messages without a group at this pool. */
	struct turn ungrouped[PRIORITY_LEVELS];
	struct pool_health health;
};

struct pools {
	struct trie *filters; /**< Leads from a key to filters. NULL if there is no filter. */
	struct rp_list woken; /**< The pools that are new, empty or have gained credit. */
	/** The pools that may have both credit and waiting edges. */
	struct rp_list with_spare_credit;
	struct rp_list new_filters; /**< The filters whose first pass has not begun. */
	struct pool_set unfiltered;
	uint64_t serial; /**< Orders the creation of pools and lists, and numbers the searches. */
	uint32_t count;
};

/** Receives a pool that a search has found. Returns true to end the search. */
typedef bool pool_visitor(struct state *s, struct pool *p, void *ctx);

/** Returns true if the ready lists do not know a filter yet. `f` may be NULL. See match.h. */
static inline bool filter_is_new(const struct filter *f)
{
	return f && !rp_list_empty(&f->pending);
}

/** Returns true if a ready list has stopped offering its messages to a pool. */
static inline bool pool_has_inactive_edges(const struct pool *p)
{
	return p->waiting.root || !rp_list_empty(&p->rejected);
}

/** Prepares the pools of a zeroed state. */
void pools_init(struct state *s);

/** Appends the address of each filter that accepts a message to rp_queues.key. Returns how many. */
uint32_t filters_match(struct state *s, const struct rp_message *m);

/**
 * Finds the filters that accept a message.
 *
 * @param filters Receives an array in rp_queues.key, which is valid until the next key_start().
 * @return The number of filters.
 */
uint32_t filters_find(struct state *s, const struct rp_message *m, struct filter *const **filters);

/** Drops a reference to a filter. */
void filter_release(struct state *s, struct filter *f);

/** Returns the pool for settings. A later step frees a pool that is neither joined nor kept. */
struct pool *pool_open(
	struct state *s, const struct rp_consumer_settings *settings, struct consumer_group *g);

/** Moves a consumer to the pool for its settings. The consumer must have no credit. */
void pool_join(struct consumer *c);

/** Removes a consumer from its pool, if any. An empty pool is freed by a later step. */
void pool_leave(struct consumer *c);

/** Moves a member to the front of its pool if the member is attached, and otherwise to the end. */
void pool_place(struct consumer *c, bool is_attached);

/** Makes the next step look at a pool. */
void pool_wake(struct state *s, struct pool *p);

/** Removes an empty pool from the indexes, and also its filter if no other pool has that. */
void pool_retire(struct state *s, struct pool *p);

/** Frees a retired pool that has no edges. */
void pool_free(struct state *s, struct pool *p);

/**
 * Compares a pool's capabilities with those that a job needs, and charges the work budget.
 *
 * @param needs May be NULL.
 * @return True if the pool has them all.
 */
bool pool_compare_needs(struct state *s, const struct pool *p, const struct rp_meta *needs);

/**
 * Calls `fn` for the pools of a filter that have the needed capabilities, until `fn` returns true.
 *
 * @param f NULL selects the pools without a filter.
 * @param needs May be NULL.
 * @return True if `fn` has returned true.
 */
bool pools_find(struct state *s, const struct filter *f, const struct rp_meta *needs,
	pool_visitor *fn, void *ctx);

/** Returns true if a pool without a filter has a capability. */
bool pools_have_capability(const struct state *s, struct rp_span name);

/** Returns true if a consumer's uuid is among `rejectors`. */
bool consumer_is_among(const struct consumer *c, struct rp_span rejectors);

/** Returns true if the settings of a consumer that is not among `rejectors` accept a message. */
bool pools_accept(struct state *s, const struct rp_message *m, const struct rp_meta *needs,
	struct rp_span rejectors);

/** Returns true if a consumer that accepts a plain message has credit, and has no message. */
bool pools_have_idle_consumer(struct state *s, const struct rp_message *m);

/**
 * Finds the consumer for the chunks of the job with a key.
 *
 * @return A consumer that accepts the key and does not pull, or NULL. The consumer is detached only
 *   if all such consumers are.
 */
struct consumer *pools_find_requester(struct state *s, struct rp_span key);
