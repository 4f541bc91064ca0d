/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * A consumer's health and its role in the trials, both of which limit the consumer's credit.
 * health/health.h and health/trial.h have the rules by which they change.
 */

#include <queue/base/directory.h>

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

/**
 * The times for which the completed jobs and tasks of one worker have run. queue/health writes the
 * fields.
 */
struct worker_times {
	uint64_t count;
	uint64_t mean_ns; /**< Recent runs have the most weight. */
	/** The longest run of the present block of runs, and that of the block before. */
	uint64_t longest_ns, earlier_longest_ns;
	uint8_t slow_runs; /**< A bit for each recent run that was slow, the latest lowest. */
};

/** The health of one consumer. queue/health writes the fields. queue/ready writes `role`. */
struct health {
	uint8_t state;	    /**< An enum health_state. */
	uint8_t role;	    /**< An enum pool_role. */
	uint8_t holds;	    /**< The holds since the worker last recovered. */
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
	uint64_t decayed_ns;  /**< The time at which the multiplier last fell. */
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

/** The part that a consumer has in the trials. consumer_set_trial_role() is the only setter. */
enum trial_role {
	TRIAL_NONE,
	TRIAL_IDLE,	/**< The consumer has become idle, and may be able to take a suspect. */
	TRIAL_EMPTYING, /**< The consumer gets no message until it has finished its messages. */
	TRIAL_RUNNING,	/**< The consumer has a suspect. */
	TRIAL_ROLE_COUNT,
};

/** queue/health writes `patience_ns` and `review_ns`. */
struct trials {
	/** The consumers by their role. The list for TRIAL_NONE stays empty. */
	struct rp_list consumers[TRIAL_ROLE_COUNT];
	/** How long a consumer is emptied before the choice is reviewed, or 0 if no trial waits. */
	uint64_t patience_ns;
	uint64_t review_ns; /**< The time of that review. */
};
