/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The commands that visit many messages: RP_QUEUE_STAT, RP_QUEUE_SEARCH, RP_QUEUE_PURGE,
 * RP_QUEUE_REMOVE and RP_QUEUE_CANCEL.
 *
 * A command that uses up the work budget sets state.progress. The dispatcher then executes the same
 * command again in the next step, until state.progress is NULL and the result is valid.
 *
 * Only the shard's thread may call these functions.
 */

#include <queue/base/directory.h>

struct state;

/** The progress of the command that is first in roles.deferred. */
struct scan_progress {
	uint64_t next_id;
	uint32_t visited;
	uint32_t count; /**< The messages that were removed, or that a count has left out. */
	uint64_t dropped_bytes; /**< The memory that a publish has freed under drop_oldest. */
	bool awaits_read;	/**< The command waits for lib/durable, and not for budget. */
	struct rp_queue_stat stat;
};

/** Executes RP_QUEUE_STAT, and appends the result's data to rp_queues.found. */
enum rp_qstatus scan_stat(struct state *s, struct rp_span body);

/** Returns the id of the message with a sequence number, in any epoch, or 0. */
uint64_t scan_id_of_sequence(struct state *s, uint64_t sequence);

/** Executes RP_QUEUE_SEARCH, and appends the result's data to rp_queues.found. */
enum rp_qstatus scan_search(struct state *s, struct rp_span body);

/**
 * Executes RP_QUEUE_PURGE, and appends the result's data to rp_queues.found.
 *
 * @param result Its `count` receives the number of messages that were removed.
 */
enum rp_qstatus scan_purge(struct state *s, struct rp_span body, struct frame_result *result);

/** Executes RP_QUEUE_REMOVE for the messages of at least `age_ns`, or for all with 0. */
void scan_remove(struct state *s, uint64_t age_ns);

/** Executes RP_QUEUE_CANCEL. `result->count` receives the number of jobs that were cancelled. */
enum rp_qstatus scan_cancel(struct state *s, struct rp_span body, struct frame_result *result);

/** Forgets the progress of an interrupted command, if there is one. */
void scan_forget(struct state *s);

/** Returns the progress of the command that was interrupted, or else zeros. */
struct scan_progress scan_resume(struct state *s);

/** Saves a command's progress and returns true if the work budget is used up. */
bool scan_pauses(struct state *s, const struct scan_progress *p);

/** Stores the progress of a command that must wait for a read, which will wake the queue. */
void scan_await_read(struct state *s, const struct scan_progress *p);
