/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The progress of an interrupted command.
 *
 * A command is interrupted when the work budget runs out, or when the command has to wait for
 * lib/durable. The command then saves its progress in state.progress, and its result is ignored.
 * The dispatcher executes the same command again in a later step, until state.progress is NULL.
 *
 * A state has at most one interrupted command, which is the first of roles.deferred. Every command
 * that can be interrupted therefore begins with progress_resume() or progress_forget().
 *
 * Only the shard's thread may call these functions.
 */

#include <queue/base/directory.h>

struct state;

/** A command that handles this many messages one by one runs even if the work budget is used up. */
#define FEW_MESSAGES 16

/** A copy of a command's frame, which waits as it might have waited in its stream. */
struct deferred {
	struct rp_list link;
	uint64_t node, since_ns;
	/** Contains `rest`, or is NULL if `rest` is a copy in `bytes`. */
	struct rp_buffer *buffer;
	struct rp_span rest;
	uint8_t type;
	struct frame_command command;
	uint8_t bytes[];
};

struct command_progress {
	uint64_t next_id; /**< The message at which a scan continues. */
	uint64_t end_id;  /**< The end of a purge's range. */
	uint32_t visited; /**< The messages that the command has examined. */
	uint32_t count;	  /**< The messages that were removed, or that a count has left out. */
	uint32_t too_old; /**< The failures that a retry has left for their age. */
	uint64_t dropped_bytes; /**< The memory that a publish has freed under drop_oldest. */
	bool awaits_read;	/**< The command waits for lib/durable, and not for budget. */
	/** The findings of RP_QUEUE_STAT or RP_QUEUE_SEARCH so far. */
	struct rp_queue_counts stat;
};

/** Forgets the progress of an interrupted command, if there is one. */
void progress_forget(struct state *s);

/** Removes and returns the progress of the interrupted command. Returns zeros if there is none. */
struct command_progress progress_resume(struct state *s);

/**
 * Interrupts the present command until the queue's next step.
 *
 * @param progress NULL if the command starts again from its beginning.
 */
void progress_save(struct state *s, const struct command_progress *progress);

/** Works as progress_save() for a command that waits for lib/durable, which will wake the queue. */
void progress_await_read(struct state *s, const struct command_progress *progress);
