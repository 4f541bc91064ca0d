/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The workers of an SDK that issue tickets and accept rejoins, in a scenario with `has_recovery`.
 * See sdk_session.h.
 */

#include "sdk_session.h"

/** How long a lost job waits for its requester. */
#define REJOIN_NS (40 * SEC)

/** Forgets the previous seed. */
void sdk_workers_init(void);

/** Returns a new worker with random slots for the consumer `number` of the queue of jobs. */
struct sdk_session *sdk_workers_add(unsigned number);

/** Starts or stops the load. Without load, the handlers are fast and reliable. */
void sdk_workers_set_load(bool on);

/** Returns the delivery count with which the run of a ticket has begun. */
uint8_t sdk_workers_attempt_of(const struct rp_ticket *ticket);

/** Checks that all slots become free, at the workers and at the dispatcher. Time passes. */
void sdk_workers_check_slots(void);

/** Returns the slots of all workers. */
unsigned sdk_workers_slots(void);

/** Returns true if a connected worker has had a slot without a handler ever since `since_ns`. */
bool sdk_workers_have_idle_slot(uint64_t since_ns);
