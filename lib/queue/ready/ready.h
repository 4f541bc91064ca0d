/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The ready lists, and the choice of the next message and of its consumer.
 *
 * A ready message is on one list, together with the messages that have the same level, the same
 * message group, the same filters, the same needs and the same rejectors. Suspects (trial.h) and
 * tasks have lists of their own, and so do the jobs whose reply queues are on one node that has a
 * broken path (base/paths.h). An *edge* connects a list to each pool that may take the list's
 * messages. The lists that have a message and an active edge are *due*, and the due list with the
 * best rank is served first.
 *
 * A list that finds a pool without credit makes the edge wait at the pool, and does not look at the
 * pool again. A pool that gains credit reactivates only its best waiting edge. Before a delivery,
 * the pool's waiting edges are checked for a better message, which keeps each consumer's order.
 *
 * The end of a message group's turn sends the group's lists to the back of their priority. A turn
 * is one plain message, or as many jobs as share.h allows. The lists of a group that is at its
 * group_limit are not due.
 *
 * A delivery takes logarithmic time, apart from these cases. A new list visits each capable pool. A
 * message that comes back to the front makes its list try each pool again. A delivery from a
 * message group visits each list of the group. A pool that gains credit retries each rejected edge.
 *
 * Invariants:
 * - The rank of a list or of a waiting edge may be out of date, but is never worse than that of the
 *   list's first message. Messages can therefore leave without any update.
 * - A list's `count` is the number of descriptors and entries that point to the list.
 * - A list without messages is not due, and is on ready.empty. `ready.log` is the exception.
 *
 * While a queue has no filter, its plain messages without attributes are on no list. The list
 * `ready.log` then stands for the log. docs/internals/queue-engine.md has an example.
 *
 * Only the shard's thread may call these functions.
 *
 * Terms of this folder, besides those of lib/queue/state.h:
 * - active, waiting, rejected edge: the pool may have credit, has none, or has it only at rejectors
 *   and at workers that are excluded or behind a broken path.
 * - edge: the link from a ready list to a pool that may take the list's messages.
 * - filter: a consumer's condition on the keys and the sizes of messages.
 * - hook: the registration of a filter or a pool under one prefix, pattern or capability in a trie.
 * - linked: said of a ready list that has got its edges.
 * - needs: the capabilities that a job requires of its worker.
 * - pending: delivered to a member of a consumer group, and without an outcome so far.
 * - rejectors: the consumers that have rejected a message, and must not get it again.
 * - retired pool: a pool that no search finds any more, and that is freed after its last edge.
 * - scratch key: the shard's buffer rp_queues.key, in which an object's identity is built for
 *   a lookup.
 * - starved list: a ready list that waits until the node has the memory for first deliveries.
 */

#include <queue/log/log.h>
#include <queue/ready/pool.h>

struct entry;
struct state;

/**
 * Ready messages of one level and one message group that the same consumers may take. queue/order
 * writes `account`.
 */
struct ready_list {
	struct keyed keyed;
	struct rank rank;	 /**< A place in one of the trees of struct ready, or in none. */
	struct rp_list active;	 /**< The edges to the pools that may have credit. */
	struct rp_list inactive; /**< The other edges. */
	uint32_t rejector_bytes; /**< The size of the rejectors' uuids, which end the key. */
	uint32_t count;		 /**< The number of messages. */
	/**
	 * A heap with the messages' ids, and with some stale ids. The heap is empty until the list
	 * gets a second message, and until then `rank.id` is the only message's id.
	 */
	struct vector ids;
	/** A place on ready.unlinked, .reviews, .rejected or .postponed, or on none. */
	struct rp_list work;
	struct rp_list link;  /**< A place on ready.all. */
	struct rp_list place; /**< A place on ready.empty or message_group.lists, or on none. */
	struct message_group *group; /**< NULL for a list without a group, and for an empty list. */
	/** Set while the list's jobs compete for time; see share.h. */
	struct share_account *account;
	uint64_t serial;	 /**< 0 while the list is on ready.unlinked. */
	bool starved;		 /**< `rank` is in ready.starved. */
	bool has_suspects;	 /**< The messages are suspects. */
	bool awaits_trial;	 /**< `rank` is in ready.suspects. */
	bool is_blocked;	 /**< `rank` is in ready.blocked. */
	uint32_t prune_position; /**< The position in `ids` that was last checked for a stale id. */
};

/** The approximate memory of a list together with its message group and one edge. */
#define GROUPED_LIST_BYTES 512

/**
 * Says that a pool may take the messages of a list. Its places give an edge one of three states:
 *
 *   state     at_list              at_pool        rank
 *   active    ready_list.active    pool.edges     in no tree
 *   waiting   ready_list.inactive  pool.edges     in pool.waiting
 *   rejected  ready_list.inactive  pool.rejected  in no tree
 *
 * list_reactivate_edges() changes only `at_list`, so an active edge can still have its old places
 * at the pool. The pool then merely activates the edge once more.
 */
struct edge {
	struct rank rank; /**< The rank that the list had when the edge began to wait. */
	struct rp_list at_list;
	struct rp_list at_pool;
	struct ready_list *list;
	struct pool *pool;
};

struct ready {
	struct ranks due;	  /**< The lists that may have a message and a consumer, by rank. */
	uint32_t listed_count;	  /**< The number of messages on all lists. */
	uint32_t non_plain_count; /**< The jobs among them, and the messages of LEVEL_RETURNED. */
	uint32_t scheduled_count; /**< Those among them in state DESC_READY with `is_scheduled`. */
	uint32_t empty_count;
	uint64_t edge_count;
	uint64_t reference_count; /**< The number of filters in the keys of all lists. */
	struct rp_list unlinked;  /**< The lists that have yet to get their edges. */
	struct rp_list reviews;	  /**< The lists that may have lost their last consumer. */
	struct rp_list postponed; /**< The lists that wait for the policy's delay. */
	struct ranks starved;	  /**< The lists whose first deliveries wait for memory, by rank. */
	struct ranks suspects;	  /**< The lists of suspects that have had their turn, by rank. */
	struct ranks blocked;	  /**< The lists of tasks that wait for outcomes to leave. */
	struct ready_list log;	  /**< Stands for the plain messages of a queue without filters. */
	struct rp_list rejected;  /**< The lists with rejectors that need no review. */
	struct rp_list all;	  /**< All lists, oldest first. */
	struct rp_list empty;	  /**< The lists that are kept for reuse, oldest first. */
	struct tree_node *resubmitted;	  /**< See order/precedence.h, whose functions write it. */
	struct rp_list *next_limit_check; /**< The next of `all` to check for a new limit. */
	uint64_t held_until_ns;		  /**< The end of ready_hold_groups(), or else 0. */
	uint32_t group_limit;		  /**< The limit that the groups were last checked for. */
	uint32_t turn_serial;
	/** For each priority, the last turn of the messages without a group. */
	struct turn ungrouped[PRIORITY_LEVELS];
};

/** A message that lacks the memory for its list is tried again after this time. */
#define READY_RETRY_NS (100 * RP_NS_PER_MS)

/** Prepares the ready lists of a zeroed state. */
void ready_init(struct state *s);

/**
 * Frees the lists and the pools of a state that has no consumers and no entries. Returns false if
 * the work budget has run out first.
 */
bool ready_fini(struct state *s);

/**
 * Puts a ready message on the list that fits the present filters. A message that is on another list
 * already moves.
 *
 * @param needs The job's metadata, or NULL if the message needs no capability.
 */
void ready_add(struct state *s, const struct log_ref *r, const struct rp_meta *needs);

/**
 * Probes whether the node has the memory for the list that a message may need, and returns true if
 * so. On a full node, the probe searches the filters, which charges the work budget and overwrites
 * rp_queues.key.
 */
bool ready_probe_space(struct state *s, const struct log_ref *r);

/** Marks a new job as resubmitted, whether or not the job is on a list; see order/precedence.h. */
void ready_grant_precedence(struct entry *e);

/**
 * Returns the oldest resubmitted job that the consumer `c` gets in place of the first job of
 * `list`, or NULL. `c` is the result of ready_choose() for that list.
 */
struct entry *ready_find_resubmitted(const struct ready_list *list, const struct consumer *c);

/** Takes a ready entry off its list. */
void ready_remove_entry(struct entry *e);

/** Takes a message in state DESC_READY off the list that the message is on. */
void ready_unlist_desc(struct state *s, struct log_desc *desc);

/** Takes a message in state DESC_READY off its list, if the message is on a list. */
static inline void ready_remove_desc(struct state *s, struct log_desc *desc)
{
	if (desc->owner)
		ready_unlist_desc(s, desc);
}

/**
 * Finds the oldest message of a list other than `ready.log`. Returns false if the list is empty, or
 * if the work budget has run out.
 */
bool ready_head(struct state *s, struct ready_list *list, struct log_ref *r);

/** Notes that a list has a message. `id` may be lower than the id of every such message. */
void ready_announce(struct state *s, struct ready_list *list, uint64_t id, uint64_t born_ns);

/** Makes a list due if the list has an active edge. */
void ready_activate(struct state *s, struct ready_list *list);

/** Makes sure that a list is not due, starved or blocked, and awaits no trial. */
void ready_deactivate(struct state *s, struct ready_list *list);

/** Keeps a list of plain messages from being due until ready_resume(). */
void ready_postpone(struct state *s, struct ready_list *list);

/** Keeps a list of first deliveries from being due, because the node lacks memory. */
void ready_starve(struct state *s, struct ready_list *list);

/** Keeps a list of suspects from being due, until trial.c has found a consumer for the list. */
void ready_await_trial(struct state *s, struct ready_list *list);

/** Keeps a list of tasks from being due, because outcomes take too much space. */
void ready_block(struct state *s, struct ready_list *list);

/** Makes one of the blocked lists due again. There must be such a list. */
void ready_unblock(struct state *s);

/** Makes the best of the starved lists due again. There must be such a list. */
void ready_retry_starved(struct state *s);

/** Makes the postponed lists due again. */
void ready_resume(struct state *s);

/** Makes the lists that group_limit has stopped due again, unless their group is still full. */
void ready_recheck_limit(struct state *s, struct message_group *g);

/** Has ready_prepare() check all groups again if group_limit has changed. */
void ready_on_policy(struct state *s);

/**
 * Lets all message groups count as full until `until_ns`, because jobs that the queue does not know
 * may be running, and their rejoins have yet to arrive. Only a queue with group_limit is delayed.
 */
void ready_hold_groups(struct state *s, uint64_t until_ns);

/** Works as ready_hold_groups() for one group, whose job has been lost and may be rejoined. */
void ready_hold_group(struct state *s, struct message_group *g, uint64_t until_ns);

/** Lets the jobs that a broken path has kept from some workers try all workers again. */
void ready_on_paths(struct state *s);

/**
 * Returns true if a ready job with a reply queue is on the list that the broken paths require. A
 * change of the paths moves no job, so a job must pass this test before its delivery. Some path
 * must be broken.
 */
bool ready_fits_paths(const struct entry *e, const struct rp_message *job);

/**
 * Connects new lists and pools, frees unused ones, and reactivates the edges of the pools that have
 * gained credit. Returns false if the work budget has run out first.
 */
bool ready_prepare(struct state *s);

/** Schedules a review of the lists with rejectors, because a consumer has left or changed. */
void ready_review_rejected(struct state *s);

/**
 * Returns a list with rejectors whose messages may have lost their last consumer, or NULL. The list
 * stays in review until ready_end_review().
 */
struct ready_list *ready_next_review(const struct state *s);

/** Ends the review of a list. */
void ready_end_review(struct state *s, struct ready_list *list);

/** Returns the due list with the best rank, or NULL if no pool with credit has an edge to try. */
struct ready_list *ready_next(struct state *s);

/**
 * Gives a due list the rank of its oldest message. Returns false if another list may now be better.
 */
bool ready_confirm(struct state *s, struct ready_list *list, const struct log_ref *head);

/**
 * Chooses the consumer for the oldest message of the best due list, whose rank is confirmed.
 *
 * @return NULL if no consumer has credit, if the list's group is at its limit or in debt, or if
 *   another list must go first. The caller then asks ready_next() again.
 */
struct consumer *ready_choose(struct state *s, struct ready_list *list);

/**
 * Works as ready_choose() for a message of a level that needs no capability, while the queue has no
 * filter and all lists are empty. Returns NULL also if there are several pools to choose from.
 */
struct consumer *ready_choose_unlisted(struct state *s, unsigned level);

/**
 * Applies group_limit to a list whose rank is confirmed. Returns true if the list may be served
 * now. Otherwise the list is stopped, or keeps its place if only the work budget has run out.
 */
bool ready_enforce_limit(struct state *s, struct ready_list *list);

/** Returns true if a consumer and its consumer group have credit for the messages of a list. */
bool ready_has_credit(const struct ready_list *list, const struct consumer *c);

/**
 * Returns true if a consumer's settings accept a list's messages, it has not rejected them, and
 * its responses would arrive. An excluded worker suits only the lists that have no sound worker.
 */
bool ready_suits(struct state *s, const struct ready_list *list, const struct consumer *c);

/** Returns true if `c` may take the place of the consumer that ready_choose() has returned. */
bool ready_accepts(struct state *s, struct ready_list *list, const struct consumer *c);

/**
 * Returns true if a message of another priority would go to the pool `p` before the best due list,
 * had the first message of that list been put at `born_ns`. Only ageing can cause that.
 */
bool ready_is_outranked(
	struct state *s, const struct ready_list *list, const struct pool *p, uint64_t born_ns);

/**
 * Sends a list's group to the back of its priority, because its turn at the pool `p` ends.
 * The call is needed only while the queue has a named group.
 */
void ready_end_turn(struct state *s, struct ready_list *list, struct pool *p);

/** Returns true if group_limit keeps the messages of a list from being delivered. */
bool ready_is_limited(const struct state *s, const struct ready_list *list);

/** Returns the capabilities that the jobs of a list need, in `needs`, or NULL if there are none. */
const struct rp_meta *ready_needs(const struct ready_list *list, struct rp_meta *needs);

/** Returns true if a list has got its edges, and no pool may take the list's messages. */
static inline bool ready_lacks_pool(const struct ready_list *list)
{
	return list->serial != 0 && rp_list_empty(&list->active) && rp_list_empty(&list->inactive);
}
