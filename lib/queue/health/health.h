/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The health of a queue's workers, and the ejection of outliers. docs/how-to/worker-pool.md
 * states the rules for users.
 *
 * A worker is *failing* if too many of its recent deliveries have ended in a fault, a rejection or
 * a timeout. The cause may lie in the jobs or in a service that all workers share, so the failures
 * alone do not justify an ejection. The dispatcher cannot wait for proof either, because a worker
 * that fails at once empties a whole backlog before another worker has finished one job. A failing
 * worker is therefore *held*, and its team's next success decides:
 *
 *   HEALTHY --fails--> HELD --another worker succeeds, and fails far less often--> EJECTED
 *      ^               ^  |                                                           |
 *      |         fails |  | the hold ends, or that worker fails about as often        |
 *      |               |  v                                                           |
 *      +--succeeds-- PROBING <------------------ the ejection time ends --------------+
 *
 * A few bad jobs all reach the same worker if the others are busy. Faults therefore eject a worker
 * only if it also fails a probe after that success. The hold continues until the probe, so that
 * the other workers meet the rest of the bad jobs.
 *
 * Held and ejected workers are *excluded*: they keep their deliveries, and get no message that a
 * sound worker could take. The limits in pool_health.h decide whether a worker may be excluded, and
 * return it to HEALTHY early. An excluded worker whose pool has no sound member is a *last resort*
 * for the jobs that need its capabilities, so no job loses its last worker by an exclusion.
 *
 * Invariants:
 * - An excluded worker's timer is armed. The worker gains credit only as a last resort.
 * - A consumer that pulls, or that has never marked a plain message as a fault and has never had a
 *   job, stays HEALTHY.
 *
 * A transfer or a failover forgets all health, and the new dispatcher learns it again. Only the
 * shard's thread may call these functions.
 *
 * Terms of this folder, besides those of lib/queue/state.h:
 * - excluded: held or ejected.
 * - failure: a fault, a rejection, or a timeout for which the worker is to blame.
 * - history: a worker's last 64 results that say something about the worker.
 * - peers: the other members of a worker's pool, whose jobs are most like the worker's own.
 * - team: the workers with the same filter; see ready/pool_health.h.
 * - trial: the delivery of a suspect, which must be the consumer's only message. See trial.h.
 */

#include <queue/order/run_time.h>

struct consumer;
struct run;

/**
 * Records the end of the delivery of a job, or of a plain message that is marked as a fault. The
 * caller then releases the message.
 *
 * @param run The run of the delivery, which belongs to `c`.
 */
void health_record(struct consumer *c, const struct run *run, enum delivery_result result);

/** Works as health_record() for a job that has succeeded after `run_ns`. */
void health_record_success(struct consumer *c, uint64_t run_ns);

/**
 * Records that a consumer has acked `count` plain messages without a fault. The call is needed only
 * in a queue with consumers.has_faults.
 */
void health_record_acks(struct consumer *c, uint32_t count);

/**
 * Records the run time of a task that has succeeded. The task's run cannot tell that time, because
 * each progress report restarts the run's clock.
 *
 * @param delivered_ns The time of the delivery, or 0 if an earlier dispatcher has made it.
 */
void health_record_task_time(struct consumer *c, uint64_t delivered_ns);

/** Ends a hold or an ejection if its time has passed, or if the team needs the worker. */
void health_on_timer(struct consumer *c);

/** Returns the mean run time of the other workers of a worker's pool, or 0 if it is unknown. */
uint64_t health_peers_mean_ns(const struct consumer *c);

/** Returns true if most recent jobs of a worker have run far longer than those of its peers. */
bool health_is_slow(const struct consumer *c);
