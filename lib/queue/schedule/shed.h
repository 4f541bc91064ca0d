/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Load shedding: a queue does not start a job that cannot finish.
 *
 * In an overloaded queue, the oldest job is always close to its deadline. A pool that started that
 * job would spend all its time on runs that are cut short. The queue therefore *sheds* a job, at
 * the moment at which a worker could take it, if all of the following hold:
 *
 * - The job has never been delivered, so its requester can safely submit it again.
 * - Another job could use the slot.
 * - The job has waited for longer than its expected run time. A delay and a pause do not count.
 * - Less than one and a half such times are left until the job's deadline.
 *
 * run_time.h supplies the expected run time. Two exceptions keep a wrong estimate from lasting,
 * since only a run can correct an estimate. While many runs are cut short, a shorter wait suffices.
 * If no job of a kind has run for long, one of them is let through as a *probe*.
 *
 * A transfer forgets struct shedding. Only the shard's thread may call these functions.
 */

#include <queue/base/directory.h>

struct consumer;
struct entry;
struct state;

struct shedding {
	uint64_t resumed_ns; /**< The end of the queue's last pause, or RP_NEVER during a pause. */
	uint64_t probe_ns;   /**< No probe starts before this time. */
	uint64_t shed_ns;    /**< The time at which a job was last shed, or 0. */
	uint64_t spared_id;  /**< The last job that was examined and may start. */
};

/** Notes whether the queue's new policy begins or ends a pause. */
void shed_on_policy(struct state *s);

/**
 * Fails a ready entry with RP_QUEUE_SHED if the rule above says so. The entry's list must be due.
 *
 * @param c The consumer that would get the entry now.
 * @return True if the job has been shed. The entry may then have been freed.
 */
bool shed_if_too_late(struct entry *e, const struct consumer *c);
