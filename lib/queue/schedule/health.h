/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The health of a queue's workers, and the ejection of outliers. docs/reference/scheduling.md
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
	DELIVERY_TIMED_OUT, /**< The job has ended at its deadline, or just before. */
	DELIVERY_ABANDONED, /**< The job was cancelled or returned, or the worker was lost. */
};

enum health_state {
	HEALTH_HEALTHY,
	HEALTH_PROBING, /**< The worker gets one delivery, whose result decides. */
	HEALTH_HELD,	/**< The worker is failing, and waits for the results of the others. */
	HEALTH_EJECTED,
	HEALTH_STATE_COUNT
};

/** How far a worker's failures since its last recovery are known to be its own. */
enum health_blame {
	BLAME_UNKNOWN,
	BLAME_SUSPECTED, /**< Another worker has succeeded, so the next probe decides. */
	BLAME_PROVEN,
};

/** The times for which the completed jobs and tasks of one worker have run. */
struct worker_times {
	uint64_t count;
	uint64_t mean_ns; /**< Recent runs have the most weight. */
	/** The longest run of the present block of runs, and that of the block before. */
	uint64_t longest_ns, earlier_longest_ns;
	uint8_t slow_runs; /**< A bit for each recent run that was slow, the latest lowest. */
};

/** The health of one consumer. */
struct health {
	uint8_t state;	    /**< An enum health_state. */
	uint8_t role;	    /**< An enum pool_role, which pool_health.c keeps. */
	uint8_t holds;	    /**< The holds since the last success or ejection. */
	uint8_t multiplier; /**< The last ejection time, in units of the base ejection time. */
	uint8_t blame;	    /**< An enum health_blame. */
	bool is_failing;
	/** A bit for each recent result that was a failure, the latest lowest. */
	uint64_t history;
	struct worker_times times;
	uint64_t failures;    /**< The failures at this dispatcher. */
	uint64_t ejections;   /**< The ejections at this dispatcher. */
	uint64_t until_ns;    /**< The time at which the present hold or ejection ends. */
	uint64_t returned_ns; /**< The time at which the last ejection has ended. */
	uint64_t deliveries_before_probe; /**< consumer.deliveries when PROBING began. */
	struct rp_list link;		  /**< A place on team.held or .ejected, or on none. */
	struct timer timer;
};

/** Prepares a zeroed health. */
static inline void health_init(struct health *h)
{
	rp_list_init(&h->link);
	queue_timer_init(&h->timer, TIMER_HEALTH);
}

/** Returns true if a worker is held or ejected. */
static inline bool health_is_excluded(const struct health *h)
{
	return h->state >= HEALTH_HELD;
}

/**
 * Records the end of the delivery of a job, or of a plain message that is marked as a fault. The
 * caller then releases the message.
 *
 * @param run The run of the delivery, which belongs to `c`.
 */
void health_record(struct consumer *c, const struct run *run, enum delivery_result result);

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
