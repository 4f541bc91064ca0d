/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* The workers of an SDK on a queue with tasks and plain messages. See sdk_session.h. */

#include "sdk_session.h"

/** Forgets the previous seed. */
void sdk_tasks_init(void);

/** Returns a new worker with random slots for the consumer `number`. */
struct sdk_session *sdk_tasks_add(const struct queue *q, unsigned number);

/** Starts or stops the load. Without load, the handlers are fast and reliable. */
void sdk_tasks_set_load(bool on);

/** Makes the handlers give up every first delivery, or ends that behaviour. */
void sdk_tasks_set_failing(bool on);

/** Gives all further handlers the same duration. */
void sdk_tasks_set_work_ns(uint64_t work_ns);

/** Checks that no dispatcher has assigned a task to a worker that does not have the task. */
void sdk_tasks_check_holdings(void);
