/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The health of a queue's workers: what has become of the deliveries that each worker got.
 *
 * Only the shard's thread may call these functions.
 */

#include <queue/base/directory.h>

struct consumer;
struct run;

/** The ways in which a delivery ends. */
enum delivery_result {
	DELIVERY_SUCCEEDED,
	DELIVERY_FAILED,    /**< The job has ended with a code that its handler chose. */
	DELIVERY_FAULT,	    /**< The result is marked as a fault, or is WORKER_ERROR. */
	DELIVERY_REJECTED,  /**< The worker has passed the job to another worker. */
	DELIVERY_TIMED_OUT, /**< The job's deadline has passed at the worker. */
	DELIVERY_ABANDONED, /**< The job was cancelled or returned, or the worker was lost. */
};

/** The health of one consumer. A transfer forgets it. */
struct health {
	uint64_t failures; /**< The faults, rejections and timeouts at this dispatcher. */
};

/**
 * Records the end of the delivery of a job, or of a plain message that is marked as a fault. The
 * caller then releases the message.
 *
 * @param run The run of the delivery, which belongs to `c`.
 */
void health_record(struct consumer *c, const struct run *run, enum delivery_result result);
