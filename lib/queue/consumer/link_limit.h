/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Starts fewer jobs at a worker whose deliveries or responses fill a link.
 *
 * Such jobs wait for the link while they count as running, where nothing can shed them. Each job
 * that misses its deadline after a quarter of its timeout on a full link therefore halves the jobs
 * that its worker may have. Every few successes allow one more. The surplus then waits in the
 * queue, where it finds another worker or is shed (schedule/shed.h).
 *
 * The dispatcher sees the link of the deliveries itself. The worker's node reports the wait of a
 * response with RP_QUEUE_LINK_WAIT.
 *
 * A transfer forgets the limit. Only the shard's thread may call these functions.
 */

#include <queue/base/directory.h>

struct consumer;

struct link_limit {
	uint32_t jobs_max;   /**< Includes the jobs whose responses are under way. 0 is no limit. */
	uint32_t successes;  /**< The successes since `jobs_max` has last changed. */
	uint32_t misses;     /**< The recent missed deadlines for which no link has been blamed. */
	uint64_t timeout_ns; /**< The timeout of the last job that has missed its deadline. */
	uint64_t missed_ns;  /**< That job's deadline. */
	uint64_t until_ns;   /**< The first success after this time lifts the limit. */
};

/** Notes that a running job has missed its deadline. The caller updates the consumer's credit. */
void link_limit_on_timeout(struct consumer *c, uint64_t timeout_ns);

/** Notes the wait of an RP_QUEUE_LINK_WAIT. The caller updates the credit. */
void link_limit_on_report(struct consumer *c, uint64_t wait_ns);

/** Notes the success of a job of a worker with a limit. The caller updates the credit. */
void link_limit_on_success(struct consumer *c);
