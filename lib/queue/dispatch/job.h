/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Jobs, their reply streams, and the calls that one queue's dispatcher makes to another queue.
 *
 * A job is a message in one queue, and its reply stream is part of the reply queue. The reply
 * queue's dispatcher alone decides how the job ends: the first terminal event wins. That dispatcher
 * then tells the job's queue to settle the job. In the other direction, the job's queue reports
 * failures, and asks for permission before giving the job to a second worker. Dead letters use the
 * same calls. A call that fails is repeated.
 *
 * Only the shard's thread may call these functions.
 */

#include <queue/base/directory.h>
#include <queue/dispatch/call.h>
#include <queue/log/log.h>
#include <queue/schedule/reply.h>

struct entry;
struct state;

/** Prepares the reply streams and calls of a zeroed state. */
void jobs_init(struct state *s);

/** Returns true if a state has a reply stream whose job is not settled, or unwritten chunks. */
bool replies_are_running(const struct state *s);

/** Frees the reply streams of a state, and makes their open calls end without effect. Returns false
 * if the work budget has run out first. */
bool replies_free(struct state *s);

/** Frees the reply streams of a state, and makes all its open calls end without effect. Returns
 * false if the work budget has run out first. */
bool jobs_fini(struct state *s);

/**
 * Creates a reply stream, which supersedes any stream with the same key.
 *
 * @param queue The name of the job's queue.
 * @param left_ns The time until the job's deadline.
 */
struct reply_stream *reply_new(struct state *s, uint64_t job_id, struct rp_span key,
	struct rp_span queue, uint64_t left_ns);

/** Moves a stream to a state, and arms the stream's timer. */
void reply_set_state(struct reply_stream *t, enum reply_state state);

/**
 * Returns RP_Q_OK if a stream accepts chunks. A chunk that is too large ends the job.
 *
 * @param body_bytes_max The size of the largest body.
 * @param bytes The size of all the chunks.
 */
enum rp_qstatus reply_admit(struct reply_stream *t, size_t body_bytes_max, size_t bytes);

/**
 * Adds a message that was published to the reply queue as the stream's next chunk. Returns true if
 * the worker must now wait for the requester.
 */
bool reply_add_message(struct reply_stream *t, const struct rp_message *m);

/** Executes RP_QUEUE_RESPOND. `result` receives the status, the count and the flags. */
void reply_respond(struct state *s, struct rp_span body, struct frame_result *result);

/**
 * Works as reply_respond() for a command whose `head` ends with the key. Returns false, and
 * changes nothing, for another command or if the result might have to wait for the requester.
 */
bool reply_respond_at_once(
	struct state *s, struct rp_span head, struct rp_span batch, struct frame_result *result);

/** Returns true if chunks without a consumer must look for one in replies_step(). */
bool replies_are_routing(const struct state *s);

/** Discards the chunks that have found no consumer for too long, and cancels their jobs. */
void replies_expire_chunks(struct state *s);

/**
 * Handles the timer of an assigned job that has a reply queue: asks that queue whether it still has
 * the job's stream, or cancels the job if no answer has come in time.
 */
void job_check(struct entry *e);

/** Handles a stream's timer: fails an overdue job, or repeats the call that settles the job. */
void reply_on_timer(struct reply_stream *t);

/** Frees the shard's finished streams that are too old or too many. */
void replies_expire(struct rp_queues *qs);

/** Takes a job's reference and its key from a command's body. Returns NULL if they are invalid. */
const struct rp_queue_job_ref *job_ref_read(struct rp_span *body, struct rp_span *key);

/**
 * Executes one of the RP_QUEUE_JOB_ commands.
 *
 * @param age_ns The age of the command.
 * @param result Receives the status and the flags.
 */
void job_execute(struct state *s, enum rp_queue_command type, struct rp_span body, uint64_t age_ns,
	struct frame_result *result);

/** Ends a job or message with `outcome`, and revokes the delivery if a consumer has the message. */
void job_fail(struct entry *e, enum rp_queue_outcome outcome);

/**
 * Cancels the reply streams that have lost their requester with the last consumer of a pool. The
 * following steps do the work that exceeds the budget.
 *
 * @param match The key prefix of the pool's consumers.
 * @param abandon No requester will come back for the final chunks.
 */
void replies_on_departure(struct state *s, struct rp_span match, bool abandon);

/** Continues to cancel streams and to find consumers for waiting chunks, within the work budget. */
void replies_step(struct state *s);

/** Starts the calls that entries are waiting for, up to a limit on open calls. */
void dispatcher_start_calls(struct state *s);

/** Completes a call. An unknown token is ignored. */
void dispatcher_on_call_done(struct rp_queues *qs, uint64_t token, enum rp_qstatus status);
