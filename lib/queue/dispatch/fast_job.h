/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The fast path at a job's own queue; see fast.h.
 *
 * Only the shard's thread may call these functions.
 */

#include <queue/dispatch/fast_table.h>

/**
 * Executes RP_QUEUE_PUBLISH by delivering a fast job. Returns false if the batch is no such job, or
 * if no worker can take the job at once.
 *
 * @param start, rest The two parts of the batch.
 */
bool fast_job_start(struct state *s, const struct rp_queue_publish *head, struct rp_span start,
	struct rp_span rest, uint64_t age_ns);

/** Works as job_note_response(). Returns false if the job is not fast. */
bool fast_job_note_response(struct state *s, const struct rp_queue_job_responded *in);

/** Works as job_settle() for a success. Returns false if the job is not fast. */
bool fast_job_succeed(struct state *s, struct rp_span key, const struct rp_queue_job_settle *in);

/** Gives each fast job of a state its place in the log, its entry and its run. */
void fast_jobs_promote(struct state *s);
