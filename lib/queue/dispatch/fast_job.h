/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The fast path at a job's own queue; see fast.h.
 *
 * Only the shard's thread may call these functions.
 */

#include <queue/dispatch/fast_table.h>
#include <queue/service.h>

/**
 * Executes RP_QUEUE_PUBLISH by delivering a fast job. Returns false if the batch is no such job, or
 * if no worker can take the job at once.
 *
 * @param start, rest The two parts of the batch.
 */
bool fast_job_start(struct state *s, const struct rp_queue_publish *head, struct rp_span start,
	struct rp_span rest, uint64_t age_ns);

/** Works as fast_job_start() for a job of this shard's service, which is not encoded yet. */
bool fast_job_start_request(struct state *s, const struct rp_job_request *r);

/** Returns the fast job with a message's id, or NULL. */
struct fast_job *fast_job_by_message(const struct state *s, uint64_t message_id);

/** Frees the worker's slot of a job whose response is on its way to another node. */
void fast_job_free_slot(struct fast_job *job);

/** Returns true if an older job has the same name, so that a settlement concerns that job. */
bool fast_job_has_namesake(struct state *s, const struct fast_job *job);

/** Counts the success of a job, and frees the job. See struct rp_queue_job_settle for the time. */
void fast_job_complete(struct state *s, struct fast_job *job, uint64_t first_chunk_us);

/** Passes a job's reply address to the service of its worker; see rp_queue_ops.hold(). */
void fast_job_hold(struct state *s, const struct fast_job *job, uint64_t holder);

/** Works as job_note_response(). Returns false if the job is not fast. */
bool fast_job_note_response(struct state *s, const struct rp_queue_job_responded *in);

/** Works as job_settle() for a success. Returns false if the job is not fast. */
bool fast_job_succeed(struct state *s, struct rp_span key, const struct rp_queue_job_settle *in);

/** Gives each fast job of a state its place in the log, its entry and its run. */
void fast_jobs_promote(struct state *s);
