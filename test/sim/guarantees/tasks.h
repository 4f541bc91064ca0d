/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The submitters and the readers of tasks. These clients use any node, and repeat a request that
 * has failed, as an SDK does. The consumers of clients.c run the tasks.
 */

#include "checker.h"

/** Forgets the previous seed, and sets the hook for the answers. */
void tasks_init(struct sim_hooks *hooks);

/** Starts or stops the load. Without load, nobody repeats a submission or cancels a task. */
void tasks_set_load(bool on);

/** Submits a new message as a task, and schedules the task's readers. */
void tasks_submit(struct message *m, unsigned node);

/** Reads a few tasks soon, so that the next fault finds requests in progress. */
void tasks_burst(void);

/** Returns true if the outcomes are large enough for any of the limits to stop a task. */
bool tasks_may_lack_space(void);

/** Submits more tasks at once than the quota takes, if there is a quota. */
void tasks_fill_quota(void);

/**
 * Takes the next step towards empty queues, and must be called repeatedly while there is no load.
 * Every task gets a last reader, which waits for the outcome. The operator then frees the outcomes.
 */
void tasks_wind_down(void);

/** Returns the number of open requests, of tasks without a last answer, and of kept outcomes. */
uint64_t tasks_work_left(void);
