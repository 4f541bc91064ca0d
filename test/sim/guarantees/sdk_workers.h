/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The workers that issue tickets and accept rejoins, in a scenario with `has_recovery`. They follow
 * lib/sdk/python/ringpost/_worker.py, and read results as the NATS listener does for an SDK.
 *
 * clients.c has the connections. A worker has its consumer's number.
 */

#include "checker.h"

/** How long a lost job waits for its requester. */
#define REJOIN_NS (40 * SEC)

/** Forgets the previous seed. */
void sdk_workers_init(void);

/** Makes a consumer of the queue of jobs such a worker, with random slots. */
void sdk_workers_add(unsigned number);

/** Returns a worker's present settings, which stay at that address, or NULL. */
const char *sdk_workers_settings(unsigned number);

/** Starts or stops the load. Without load, the handlers are fast and reliable. */
void sdk_workers_set_load(bool on);

/** Returns the delivery count with which the run of a ticket has begun. */
uint8_t sdk_workers_attempt_of(const struct rp_ticket *ticket);

/** Sends everything unconfirmed on a new connection. Any other consumer is ignored. */
void sdk_workers_on_connected(unsigned number, unsigned node, uint64_t handle);

/** Forgets the jobs of a worker whose process has crashed. Any other consumer is ignored. */
void sdk_workers_on_crash(unsigned number);

/** Starts the handler of a job, or returns the job if no slot is free. */
void sdk_workers_on_job(unsigned number, struct message *m, const struct sim_delivery *d);

/** Continues a response, and checks that the rejoin has reached the consumer in its ticket. */
void sdk_workers_on_rejoin(unsigned number, const struct sim_delivery *d);

/** Handles a revocation, a greeting, or with `is_lost` the notice RP_NOTICE_LOSS. */
void sdk_workers_on_revoked(unsigned number, uint64_t id, int64_t revision, bool is_lost);

/** Handles the result of a worker's command. */
void sdk_workers_on_answer(
	unsigned number, const struct sim_command *command, const struct sim_result *result);

/** Checks that all slots become free, at the workers and at the dispatcher. Time passes. */
void sdk_workers_check_slots(void);

/** Returns the slots of all workers. */
unsigned sdk_workers_slots(void);

/** Returns true if a connected worker has had a slot without a handler ever since `since_ns`. */
bool sdk_workers_have_idle_slot(uint64_t since_ns);
