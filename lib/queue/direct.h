/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * A shard's service uses these calls, instead of commands, to start and to end short jobs.
 *
 * The service normally keeps two objects for a job: a submission, until the publish has a result,
 * and the reply address, while a worker has the job. Only a failure needs these objects. For a job
 * on the fast path (dispatch/fast.h), the service therefore builds an object only when the engine
 * calls rp_queue_ops.submission() or rp_queue_ops.hold().
 *
 * Only the shard's thread may call these functions, and not from a callback of the engine.
 */

#include <queue/service.h>

/** The results of rp_queue_end_job(). */
enum rp_job_ending {
	/** The caller must send the chunk as a command. The engine no longer keeps the address. */
	RP_JOB_HELD,
	RP_JOB_SENT, /**< The chunk goes to another node, and rp_queue_ops.result() will follow. */
	RP_JOB_DONE, /**< The requester has the chunk, and the job is settled. */
};

/** A worker's response to a job whose address the service has left with the engine. */
struct rp_job_end {
	struct rp_span queue;
	uint8_t flags;	 /**< See rp_queue_respond.flags. */
	uint64_t holder; /**< See rp_fast_delivery.holder. */
	uint64_t message_id;
	/** The job's first chunk. An empty span only makes the engine call rp_queue_ops.hold(). */
	struct rp_span chunk;
	uint64_t token; /**< The token of the result that follows RP_JOB_SENT. */
};

/**
 * Opens a job's reply stream without the command RP_QUEUE_JOB_OPEN.
 *
 * @param handle The subscription to the requester's inbox.
 * @param queue The name of the job's queue.
 * @return The command's status, or RP_Q_STALL if the caller has to submit the command, because the
 *   inbox is elsewhere, is about to move, or has earlier commands.
 */
enum rp_qstatus rp_queue_open_job(struct rp_queues *qs, uint64_t handle,
	const struct rp_queue_job_open *job, struct rp_span key, struct rp_span queue,
	uint64_t now_ns);

/**
 * Delivers a job whose reply stream is open, or adds the job to a run for another node.
 *
 * @param handle The inbox's subscription, which rp_queue_ops.submission() receives. Must not be 0.
 * @param job A request whose `buffer` is NULL.
 * @return False if the caller has to submit RP_QUEUE_PUBLISH.
 */
bool rp_queue_start_job(
	struct rp_queues *qs, uint64_t handle, const struct rp_job_request *job, uint64_t now_ns);

/** Passes a job's response on, if the response is the job's only chunk and a success. */
enum rp_job_ending rp_queue_end_job(
	struct rp_queues *qs, const struct rp_job_end *end, uint64_t now_ns);
