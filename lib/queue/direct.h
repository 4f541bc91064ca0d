/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The calls with which a shard's service starts and ends short jobs without commands of its own.
 *
 * A service normally keeps a submission until a job's publish has its result, and holds the reply
 * address of each job that a worker has. Only a failure needs either. For a job on the fast path
 * (dispatch/fast.h), the service therefore builds them when rp_queue_ops.submission() or
 * rp_queue_ops.hold() asks for them.
 *
 * Only the shard's thread may call these functions, and not from a callback of the engine.
 */

#include <queue/service.h>

/** What rp_queue_end_job() has done. */
enum rp_job_ending {
	RP_JOB_HELD, /**< Nothing, apart from rp_queue_ops.hold() if the job still needed that. */
	RP_JOB_SENT, /**< The chunk is on its way, and rp_queue_ops.result() will follow. */
	RP_JOB_DONE, /**< The requester has the chunk, and the job is settled. */
};

/** A worker's response to a job whose address the service has left with the engine. */
struct rp_job_end {
	struct rp_span queue;
	uint8_t flags;	 /**< See rp_queue_respond.flags. */
	uint64_t holder; /**< See rp_fast_delivery.holder. */
	uint64_t message_id;
	struct rp_span chunk; /**< The job's first chunk. Empty if the job is only to be held. */
	uint64_t token;	      /**< For the result after RP_JOB_SENT. */
};

/**
 * Opens a job's reply stream without the command RP_QUEUE_JOB_OPEN.
 *
 * @param handle The requester's subscription to its inbox.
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
 * @param handle Names the requester's inbox for rp_queue_ops.submission(). Not 0.
 * @param job Has no buffer.
 * @return False if the caller has to submit RP_QUEUE_PUBLISH.
 */
bool rp_queue_start_job(
	struct rp_queues *qs, uint64_t handle, const struct rp_job_request *job, uint64_t now_ns);

/** Passes a job's response on, if the response is the job's only chunk and a success. */
enum rp_job_ending rp_queue_end_job(
	struct rp_queues *qs, const struct rp_job_end *end, uint64_t now_ns);
