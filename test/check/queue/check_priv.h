/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * What the files of the checker share.
 *
 * A state is checked in two passes. The *inventory* walks the containers that own the objects, adds
 * up the memory, and gives each object a tally. The second pass follows the references between the
 * objects. Each reference must lead to an object with a tally, so a stale pointer is reported and
 * never followed. The reference is counted in that tally, which is finally compared with the
 * object's own counters.
 *
 * Terms of this folder, besides those of lib/queue/state.h:
 * - tally: the checker's count of the references to one object. The add_ functions give each object
 *   a tally and add up the memory. tally_of() fails for an object without a tally, so a call whose
 *   result is unused checks that a pointer is not stale.
 */

#include <inttypes.h>

#include <check/queue/check.h>

#define ONE_PLACE "every message is in exactly one place"

enum tally_kind {
	TALLY_ENTRY,
	TALLY_RUN,
	TALLY_CONSUMER,
	TALLY_POOL,
	TALLY_FILTER,
	TALLY_LIST,
	TALLY_CONSUMER_GROUP,
	TALLY_MESSAGE_GROUP,
	TALLY_GROUP_DEPTH,
	TALLY_ACCOUNT,
	TALLY_MEMORY,
	TALLY_MEMORY_SUM,
	TALLY_TENANT,
	TALLY_LISTED_DESC, /**< A descriptor whose id is in the heap of the message's ready list. */
	TALLY_KEPT_DESC,   /**< A descriptor whose id is in backlog.expiries. */
	TALLY_DELAYED_DESC, /**< A descriptor whose id is in backlog.delays. */
};

/** The references to one object that the walk has found. */
struct tally {
	const void *object;
	enum tally_kind kind;
	uint32_t messages; /**< The messages in a run, a list, a filter or a message group. */
	/**
	 * The members of a consumer group, the entries of a message group, or the references to
	 * a filter.
	 */
	uint32_t references;
	uint32_t unacked;  /**< The unacked messages of a group. */
	uint32_t returned; /**< The messages of a group that wait for a redelivery. */
	uint64_t bytes;	   /**< The memory of an account or a sum. */
};

/** Iterates `item` over a list of structs that are linked through `member`, after check_list(). */
#define foreach_checked(item, c, list, type, member)                                       \
	for (const type *item = check_first(c, list, #list, offsetof(type, member)); item; \
		item = check_next(list, &item->member, offsetof(type, member)))

/** Implement foreach_checked(). `offset` is the position of the list's node in an item. */
const void *check_first(
	struct check *c, const struct rp_list *list, const char *name, size_t offset);
const void *check_next(const struct rp_list *list, const struct rp_list *node, size_t offset);

/** Returns an object's tally, or NULL. The result is valid until the next tally_add(). */
struct tally *tally_find(const struct check *c, const void *object, enum tally_kind kind);

/** Gives an object a tally. An object that the inventory finds twice is a violation. */
struct tally *tally_add(struct check *c, const void *object, enum tally_kind kind);

/** Returns the tally of an object that another object refers to. The tally must exist. */
struct tally *tally_of(struct check *c, const void *object, enum tally_kind kind);

/** Returns true if node `a` must come before node `b` in a tree. */
typedef bool tree_order_fn(const struct tree_node *a, const struct tree_node *b);

/** Checks the links and the order of a tree, and returns its size. `before` may be NULL. */
uint64_t check_tree(
	struct check *c, const struct tree_node *root, tree_order_fn *before, const char *name);

/** Returns true if `node` is in the tree with this root. */
bool check_is_in_tree(const struct tree_node *root, const struct tree_node *node);

/** Adds a vector to `c->memory_bytes`. */
void check_add_vector(struct check *c, const struct vector *v);

/** Counts a timer if it is armed. */
void check_add_timer(struct check *c, const struct timer *t);

/** Checks the table of queues and the lists that the queues are on. */
void check_directory(struct check *c);

/** Checks the parts of a queue's roles that belong to no higher module. */
void check_roles(struct check *c, const struct roles *r);

/** Checks a queue's publisher and subscriptions. */
void check_relay(struct check *c, const struct roles *r);

/** Checks the shard's recent removals. */
void check_removals(struct check *c);

/** Returns the key of a ready list, or NULL for the list of the log. */
static inline const struct key_head *list_key(const struct ready_list *l)
{
	return (const struct key_head *)l->keyed.key.data;
}

/** Returns the number of filters that accept a list's messages. */
static inline uint32_t filter_count_of(const struct ready_list *l)
{
	return list_key(l) ? list_key(l)->filter_count : 0;
}

/** Returns one of those filters. */
static inline const struct filter *filter_at(const struct ready_list *l, uint32_t i)
{
	return ((const struct filter *const *)(list_key(l) + 1))[i];
}

/** Works as log_find(), but leaves the log's hint alone. */
const struct log_desc *check_find_desc(const struct state *s, uint64_t id);

/** Adds a state's message groups, accounts and affinity keys. */
void order_inventory(struct check *c, const struct state *s);

/** Checks the objects of order_inventory(), after all tallies are complete. */
void check_order(struct check *c, const struct state *s);

/** Adds a state's filters, pools, consumer groups and ready lists. */
void ready_inventory(struct check *c, const struct state *s);

/** Checks the order of a ready list's heap of ids, and notes its messages for check_listed(). */
void check_id_heap(struct check *c, const struct state *s, const struct ready_list *l);

/**
 * Checks every pool: those without a filter, those with one, and the retired ones. Together they
 * must have all edges, and all the consumers that check_consumers() has found to have credit.
 */
void check_pools(struct check *c, const struct state *s, uint64_t consumers_with_credit);

/** Checks every ready list, and compares the state's counters and trees with the lists. */
void check_ready(struct check *c, const struct state *s);

/** Compares the consumer groups with their tallies, which must be complete. */
void check_consumer_groups(struct check *c, const struct state *s);

/** Adds the entries of a backlog, and counts its messages in the shard's totals. */
void backlog_inventory(struct check *c, const struct backlog *b);

/**
 * Checks the order of the heap of delays, and notes the messages that the heap will wake in time.
 * check_message() requires that note of every delayed message.
 */
void check_delay_heap(struct check *c, const struct state *s);

/**
 * Checks every live message, and compares the backlog's counters and lists with what was found. A
 * durable queue may not have restored the messages from `restored_id` on, which count as ready.
 */
void check_backlog(struct check *c, const struct state *s, uint64_t restored_id);

/** Adds all consumers, and the runs of chunks that belong to no consumer. */
void consumer_inventory(struct check *c, const struct state *s);

/**
 * Checks all consumers, compares the state's counters with the consumers, and then checks the
 * pools.
 */
void check_consumers(struct check *c, const struct state *s);

/**
 * Adds and checks the records of the fast path, after consumer_inventory(). The tally of a consumer
 * gets the fast jobs in `references`, and those that have responded in `returned`.
 */
void check_fast(struct check *c, const struct state *s);

/** Checks that a team counts its members by their health. */
void check_team(struct check *c, const struct pool_set *set);

/** Checks the lists of the consumers that have a role in the trials, of which there are `count`. */
void check_trials(struct check *c, const struct state *s, uint64_t count);

/** Makes the inventory of a state's messages, consumers, pools, lists and groups. */
void schedule_inventory(struct check *c, const struct state *s);

/** Checks the references between the objects of schedule_inventory(). See check_state(). */
void check_schedule(struct check *c, const struct state *s, uint64_t restored_id);

/** Adds the memory of a state's table of tasks. */
void task_inventory(struct check *c, const struct state *s);

/** Checks the table of tasks against the log, after check_schedule(). */
void check_tasks(struct check *c, const struct state *s, uint64_t restored_id);

/** Checks a queue's waiters for tasks, which may be NULL. */
void check_task_waits(struct check *c, const struct task_waits *waits);

/** Checks that no message of a queue's served state waits while a consumer could take it. */
void check_progress(struct check *c, const struct state *s);

/** Works as check_state() for a state that state_dismantle() has begun to free. */
void check_dismantled_state(struct check *c, const struct state *s);

/** Checks a queue's served state and its deferred commands. */
void check_dispatch(struct check *c, const struct roles *r);

/** Checks the shard's table of calls, after all states. */
void check_calls(struct check *c);

/** Checks a queue's transfers and its follower, with their states. */
void check_transfers(struct check *c, const struct roles *r);

/** Checks all accounts and tenants, after all other checks have added their memory. */
void check_accounts(struct check *c);
