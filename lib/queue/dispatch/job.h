/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * A job in its own queue. reply_stream.h has the other half, in the job's reply queue.
 *
 * The reply queue's dispatcher alone decides how a job ends, and then calls the job's queue to
 * settle the job. The job's queue makes three kinds of calls in the other direction:
 *
 * - In ENTRY_ASSIGNED, RP_QUEUE_JOB_CHECK asks regularly whether the job is still wanted. While
 *   other jobs wait, the call also limits the time for which the requester may block the job.
 * - In ENTRY_FENCING, RP_QUEUE_JOB_REDELIVER asks whether a worker may get the job, after a failed
 *   delivery or after the loss of a node.
 * - In ENTRY_DISCARDING, RP_QUEUE_JOB_END reports that the job has failed.
 *
 * A success needs no call if the worker is on the node of the job's memory queue. The result of the
 * final RP_QUEUE_RESPOND then carries the settlement, and the session repeats a lost result. A
 * crash of that node ends the job too. In other cases the job would outlive such a crash, and a
 * detour through the worker's node would save no frame.
 *
 * A worker would be idle while the decision travels between nodes, so RP_QUEUE_JOB_RESPONDED frees
 * its slot earlier. The job stays assigned, and a transfer may forget that the slot was free.
 *
 * Only the shard's thread may call these functions.
 */

#include <queue/dispatch/reply_stream.h>
#include <queue/log/log.h>

struct entry;

/** Takes a job's key from the bytes after a command's struct. Returns false if there is none. */
bool job_key_take(const struct rp_job_name *job, struct rp_span *body, struct rp_span *key);

/**
 * Executes RP_QUEUE_JOB_SETTLE: removes a job that has ended at its reply queue. A job that is
 * already gone is ignored.
 *
 * @param code The worker's error code, for the statistics.
 * @return The command's status.
 */
enum rp_qstatus job_settle(struct state *s, struct rp_span key,
	const struct rp_queue_job_settle *in, struct rp_span code);

/**
 * Executes one of the RP_QUEUE_JOB_ commands, and returns its status.
 *
 * @param age_ns The age of the command.
 * @param result Receives the flags.
 */
enum rp_qstatus job_execute(struct state *s, enum rp_queue_command type, const void *fixed,
	struct rp_span body, uint64_t age_ns, struct frame_result *result);

/** Executes RP_QUEUE_JOB_RESPONDED. A delivery that has ended is ignored. */
void job_note_response(struct state *s, const struct rp_queue_job_responded *in);

/** Ends a job or message with `outcome`, and revokes the delivery if a consumer has the message. */
void job_fail(struct entry *e, enum rp_queue_outcome outcome);

/**
 * Keeps group_limit after a takeover has found a started job that may be rejoined. All groups are
 * held, because the log may lack the last deliveries of the lost dispatcher.
 */
void job_await_all_rejoins(const struct entry *e);

/**
 * Ends a job whose reply stream is gone or out of reach. The job is only interrupted if its
 * requester may have a ticket, and otherwise fails with `outcome`.
 */
void job_lose_reply_stream(struct entry *e, enum rp_queue_outcome outcome);

/**
 * Handles the timer of an assigned job that has a reply queue: asks that queue whether it still has
 * the job's reply stream, or cancels the job if no answer has come in time.
 */
void job_check(struct entry *e);

/**
 * Tells the reply queue of a new job that job_ttl_max_ms has brought the deadline forward. The job
 * does not wait for the call. The reply queue needs that deadline only if the job gets lost.
 */
void job_announce_deadline(struct entry *e);

/** Starts the call for which a job with a reply queue waits in ENTRY_FENCING or _DISCARDING. */
void job_start_call(struct entry *e);

/** Handles the result of a call to a job's reply queue. `r` is the job. The entry may be freed. */
void job_on_call_done(struct entry *e, const struct log_ref *r, enum rp_qstatus status);
