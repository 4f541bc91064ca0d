/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The clients of a mixed scenario, which replace those of clients.h. They mix jobs, tasks,
 * messages, groups, delays, definitions and removals on the same few queues, and follow no
 * protocol.
 *
 * Almost any message may then disappear for a good reason, so these clients keep no history. The
 * nodes must keep their invariants, count an outcome for each message, end each job, answer each
 * request about a task, and leak nothing.
 */

#include "scenario.h"

/** Forgets the previous seed, and takes over the hooks of consumers, requesters and tasks. */
void mixed_init(struct sim_hooks *hooks);

/** Starts or pauses the random requests. */
void mixed_set_load(bool on);

/** Replaces all workers by workers that finish every delivery. The load must be off. */
void mixed_finish_work(void);

/** Returns the number of jobs and of requests about tasks that have not ended. */
uint64_t mixed_work_left(void);

/** Disconnects all clients for good. */
void mixed_stop(void);
