/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * A workload is the waiting work of a tenant on a shard.
 *
 * A tenant can have any number of queues, timers and subscriptions, and would get most turns if
 * each such object had a turn. The rule is therefore that workloads take turns: at steps, at
 * timers, at a congested stream and at a full ring. Within a workload, the oldest work comes first.
 *
 * The queues of a quota form a workload, and so do the inboxes of a user. All other queues are in
 * the shard's *common* workload. The common queues have no tenant in common, so the limits on a
 * tenant's open commands and calls do not apply there.
 *
 * Invariants, which test/check/queue/base.c verifies:
 * - A workload whose line of some kind is not empty is on rp_queues.turns of that kind. A workload
 *   may stay there after the line has been emptied, until the next turn.
 * - `references` counts the roles, publishers and calls that point to a workload.
 *
 * Only the shard's thread may use any of this.
 */

#include <base/util/hmap.h>
#include <base/util/list.h>

struct queue;
struct rp_queues;

/** The event for which the items of a line wait. */
enum line_kind {
	LINE_STEPS,   /**< The struct roles that need a step. */
	LINE_BLOCKED, /**< The struct roles that wait for a congested stream. */
	LINE_TIMERS,  /**< The timers that are due. The wheel still counts these timers as armed. */
	LINE_EVENTS,  /**< The subscriptions whose events the owner has refused. */
	LINE_KINDS
};

struct line {
	struct rp_list items; /**< Oldest first. */
	struct rp_list turn;  /**< A place on rp_queues.turns, or on no list. */
};

struct workload {
	struct line lines[LINE_KINDS];
	/** The number of the last poll in which the workload has had a step. */
	uint32_t stepped_poll;
	/** The work of commands after the budget of the poll `overdraft_poll` had run out. */
	uint32_t overdraft_poll;
	int64_t overdraft;
	/**
	 * The last poll in which a result has carried a message, and the size of the recent ones.
	 */
	uint32_t read_poll;
	uint64_t read_bytes;
	uint32_t sent_count; /**< The commands that publishers have sent, and that lack a result. */
	uint32_t call_count; /**< The open calls to other queues. */
	uint64_t pending_bytes; /**< The size of the commands that wait for a result. */
	uint32_t first_unblock; /**< The last rp_queues.unblocks that served this workload first. */
	uint32_t references;
	/** The time by which the writes of consumer records so far would be within their rate. */
	uint64_t records_ns;
	struct rp_hmap_node by_tenant;
};

/** Prepares the common workload and the turns of a zeroed shard. */
void workloads_init(struct rp_queues *qs);

/** Returns a reference to the workload of a queue's present tenant. */
struct workload *workload_open(struct rp_queues *qs, const struct queue *q);

/** Takes a further reference to a workload. */
static inline struct workload *workload_hold(struct workload *w)
{
	w->references++;
	return w;
}

/** Drops a reference. The common workload inherits the items that an unused workload still has. */
void workload_release(struct rp_queues *qs, struct workload *w);

/** Gives the blocked queues their steps, beginning with the workload that has waited longest. */
void workloads_unblock(struct rp_queues *qs);

/** Makes sure that a line gets a turn. `turns` is rp_queues.turns for the line's kind. */
static inline void line_await_turn(struct rp_list *turns, struct line *line)
{
	if (rp_list_empty(&line->turn))
		rp_list_push_back(turns, &line->turn);
}

/** Takes the next line from turns that are not empty. The line may have no items. */
static inline struct line *line_take_turn(struct rp_list *turns)
{
	struct line *line = rp_list_entry(turns->next, struct line, turn);

	rp_list_unlink(&line->turn);
	return line;
}

/** Ends a line's turn. A line that still has items waits behind all other lines. */
static inline void line_end_turn(struct rp_list *turns, struct line *line)
{
	if (!rp_list_empty(&line->items))
		line_await_turn(turns, line);
}
