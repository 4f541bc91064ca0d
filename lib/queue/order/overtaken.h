/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Remembers since when waiting jobs have been overtaken, without a visit to each job.
 *
 * A job that goes early overtakes everything before its place in a *line*, which is a ready list or
 * one priority of a pool. One *mark*, with that place and the time, stands for all those jobs. A
 * place is *overdue* once a mark behind the place is as old as the queue's affinity_wait_ms. Marks
 * that are close in time merge into the earlier one, so a place can become overdue an eighth of
 * that time early, but never late.
 *
 * Invariants:
 * - The marks of a line are sorted by their times and by their places.
 * - A line is remembered only while its list has a job, or while its pool exists.
 *
 * The marks do not move with a transfer. Only the shard's thread may call these functions.
 */

#include <queue/base/directory.h>
#include <queue/order/rank.h>

struct pool;
struct ready_list;

#define OVERTAKEN_MARKS_MAX 8

struct overtaken_line {
	struct rp_hmap_node by_line;
	struct rp_list link;	 /**< A place on overtaken.lines. */
	struct turn overdue_end; /**< The places before this one are overdue. */
	uint32_t mark_count;
	struct overtaken_mark {
		uint64_t at_ns;
		struct turn end; /**< The places before this one were overtaken. */
	} marks[OVERTAKEN_MARKS_MAX];
};

struct overtaken {
	struct rp_hmap by_line;
	struct rp_list lines;
};

/** Returns the identity of a list's line, in which a job's place is its id. */
static inline uint64_t line_of_list(const struct ready_list *list)
{
	return (uintptr_t)list;
}

/** Returns the identity of a pool's line, in which a job's place is that of rank_place(). */
static inline uint64_t line_of_pool(const struct pool *p, unsigned priority)
{
	/* A pool is larger than the number of priorities, so no other object has this address. */
	return (uintptr_t)p + priority;
}

/** Notes that the places before `end` in a line are being overtaken now. */
void overtaken_mark(struct state *s, uint64_t line, struct turn end);

/** Returns true if a place in a line must not be overtaken any longer. */
bool overtaken_is_overdue(const struct state *s, uint64_t line, struct turn place);

/** Forgets the marks of a line, if there are any. */
void overtaken_forget(struct state *s, uint64_t line);
