/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The scenario of one seed: the shape of the cluster, the queues, and the severity of the faults.
 * A scenario is small, so that many different scenarios fit into a run.
 *
 * This module also has what all parts of the program use: the simulator, random numbers, the
 * history, and the counts of events.
 */

#include <inttypes.h>

#include <persist.h>

#include "../sim.h"

#define SEC RP_NS_PER_S
#define NODES_MAX PERSIST_NODES_MAX
#define QUEUES_MAX 4
#define QUOTA_KEY "/ringpost/quotas/q"
#define CONSUMERS_MAX (4 * QUEUES_MAX)
/** Without a failure, only a consumer that hangs on purpose takes this long. */
#define ACK_TIMEOUT_NS (20 * SEC)

/** The worst faults that a scenario may have. Each level includes the levels before it. */
enum level {
	LEVEL_NO_FAILURES, /**< Only what G3 does not count as a failure, such as drains. */
	LEVEL_CRASHES,
	LEVEL_ALL,
};

enum content { CONTENT_MESSAGES, CONTENT_JOBS, CONTENT_REPLIES };

struct queue {
	char name[16];
	enum content content;
	enum rp_queue_durability durability; /**< The highest durability that the queue may have. */
	/** No setting names the durability, except while `changing` does. `durability` is disk. */
	bool is_automatic;
	struct rp_queue_policy *changing; /**< What the definitions say, or NULL without any. */
	unsigned consumers;
	bool has_attributes;  /**< Most messages have a group, and some have other attributes. */
	uint32_t group_limit; /**< Only with attributes. */
	/** The consumers form one group with a pending_max of 1. Only without attributes. */
	bool is_ordered;
	bool has_tasks; /**< Most messages are tasks. */
	/** All messages are tasks, which the policy may fail by their age or to make space. */
	bool sheds_tasks;
	bool has_ack_timeout; /**< The policy has ACK_TIMEOUT_NS. */
};

extern struct scenario {
	uint64_t seed;
	bool verbose;
	bool corrupt;  /**< Frames are corrupted, so the nodes only have to survive. */
	bool is_mixed; /**< The clients are those of mixed.h. */
	/** Bursts of jobs arrive at idle workers, and most jobs end at once with a single chunk. */
	bool has_short_jobs;
	bool has_narrow_links; /* Each round of faults strikes overloaded links. */
	struct rp_rand rand;
	struct sim *sim; /**< Set by world_create(). */

	struct sim_options options;
	uint64_t quota_bytes; /**< The limit of the quota on memory or disk space, or 0. */
	unsigned founders;    /**< The number of nodes at the start. */
	/** The durability of the durable queues. RP_QUEUE_MEMORY means a cluster without Raft. */
	enum rp_queue_durability durability;
	unsigned copies; /**< The policy `copies` of those queues, or 0 for the default. */
	struct queue queues[QUEUES_MAX];
	struct rp_queue_policy policies[QUEUES_MAX];
	struct rp_queue_policy defined[QUEUES_MAX];
	unsigned queue_count;
	const struct queue *jobs;    /**< The queue of the jobs, or NULL. */
	const struct queue *replies; /**< The reply queue of the jobs without an inbox, or NULL. */
	/** The operator changes the definitions of the queues, and removes queues. */
	bool has_changes;
	/** The queues start in memory, and crashes aim at their conversions and removals. */
	bool aims_at_changes;
	/** Some consumers keep a message until a failure, and settle the message afterwards. */
	bool settles_late;
	/** The queue of the jobs has a heavier load, poison jobs, and the workers of workers.h. */
	bool has_sick_workers;
	/** With sick workers, the policy's fields for overload and affinity. Each may be 0. */
	struct rp_queue_policy job_policy;
	/** Most requesters and workers of the jobs follow the SDKs' rules for recovery. */
	bool has_recovery;
	enum level level;
	unsigned rounds;
	/**
	 * The queues on disk get bursts of large messages, which their consumers retry or
	 * leave waiting.
	 */
	bool has_backlog;
	uint32_t file_bytes;
	uint64_t pause_ns; /**< The longest pause of the producers. */
	uint64_t work_ns;  /**< The longest time that a slow consumer needs for a message. */
} scenario;

/** Returns true if a worker turns at_most_once off. */
static inline bool reruns_jobs(unsigned consumer)
{
	return scenario.has_sick_workers && scenario.seed % 3 == 1 && consumer % 2 == 0;
}

/** The events that a large run must have exercised: X(name, description). */
#define EVENTS(X)                                                               \
	X(seeds_single, "seeds with one node")                                  \
	X(seeds_five, "seeds with five nodes")                                  \
	X(seeds_memory, "seeds without Raft")                                   \
	X(seeds_replicated, "seeds with replicated queues")                     \
	X(seeds_disk, "seeds with queues on disk")                              \
	X(seeds_automatic, "seeds with automatic queues")                       \
	X(neighbours, "tasks between transient jobs")                           \
	X(puts, "confirmed puts")                                               \
	X(puts_strict, "messages whose delivery followed no failure")           \
	X(puts_unknown, "puts with an unknown outcome")                         \
	X(puts_disk_full, "puts refused by a full disk")                        \
	X(acks, "confirmed acks")                                               \
	X(group_limits, "deliveries that brought a group to its limit")         \
	X(group_failures, "deliveries in a group's order after a failure")      \
	X(ordered_failures, "deliveries under pending_max 1 after a failure")   \
	X(late_acks, "late acks and discards that removed a message")           \
	X(late_retries, "late retries")                                         \
	X(late_extensions, "late extensions of an ack timeout")                 \
	X(parkings, "confirmed parkings")                                       \
	X(retries_kept, "retries whose time outlasted a failover")              \
	X(last_deliveries, "last permitted deliveries of durable queues")       \
	X(progress_reports, "progress reports")                                 \
	X(named_deliveries, "deliveries named after a resume or a roll call")   \
	X(repetitions, "deliveries that a worker took for repetitions")         \
	X(ack_timeouts, "ack timeouts")                                         \
	X(tasks_succeeded, "tasks that succeeded")                              \
	X(tasks_failed, "tasks that their worker failed")                       \
	X(tasks_exhausted, "tasks that used up their attempts")                 \
	X(tasks_too_large, "tasks whose result was too large")                  \
	X(tasks_cancelled, "tasks that were cancelled")                         \
	X(tasks_shed, "tasks that a policy failed")                             \
	X(tasks_known, "submissions of a known id")                             \
	X(tasks_refused, "tasks refused for lack of space")                     \
	X(tasks_retried, "failed tasks that were retried")                      \
	X(tasks_forgotten, "outcomes that were forgotten")                      \
	X(tasks_over_quota, "tasks refused by a full quota")                    \
	X(tasks_denied, "requests for the task of another user")                \
	X(outcomes_reread, "outcomes that were read again after a failover")    \
	X(outcomes_expired, "outcomes that expired")                            \
	X(waits_told, "waits that ended with an outcome")                       \
	X(waits_timed_out, "waits that timed out")                              \
	X(jobs_succeeded, "jobs that succeeded")                                \
	X(jobs_failed, "jobs that their worker failed")                         \
	X(jobs_ended, "jobs that the cluster failed")                           \
	X(jobs_lost, "jobs whose inbox reported their loss")                    \
	X(jobs_redelivered, "jobs that went to a second worker")                \
	X(jobs_rerun, "idempotent jobs that ran again after a crash")           \
	X(jobs_rerun_on_request, "other jobs that a worker let run again")      \
	X(jobs_not_rerun, "jobs that failed with their worker before a chunk")  \
	X(jobs_resumed, "jobs that their requester resumed")                    \
	X(rejoins_memory, "rejoins in memory queues")                           \
	X(rejoins_durable, "rejoins in durable queues")                         \
	X(rejoins_cancelled, "rejoins that carried a cancellation")             \
	X(legs_dropped, "legs that a rejoin replaced")                          \
	X(tickets_withdrawn, "tickets that were withdrawn")                     \
	X(jobs_resubmitted, "idempotent jobs that were submitted again")        \
	X(runs_abandoned, "runs that a resubmission replaced")                  \
	X(jobs_survived, "jobs that had to survive the loss of a node")         \
	X(full_pools, "checks of a pool that was still full after a loss")      \
	X(live_replaced, "live consumers that a late resume replaced")          \
	X(late_resumes, "workers that resumed long after a drain")              \
	X(jobs_shed, "jobs that failed with OVERLOADED")                        \
	X(jobs_returned, "jobs that a worker without a free slot returned")     \
	X(jobs_poison, "poison jobs that were given up")                        \
	X(messages_poison, "poison messages that kept crashing consumers")      \
	X(broken_workers, "pools with a single broken worker")                  \
	X(short_lives, "pools of short-lived workers")                          \
	X(rolling_fixes, "pools that were fixed one worker at a time")          \
	X(bad_deployments, "backlogs on which every consumer crashed")          \
	X(trials, "trials of suspected messages")                               \
	X(workers_hung, "workers that hung")                                    \
	X(workers_frozen, "workers that froze")                                 \
	X(workers_failing, "workers that failed every job")                     \
	X(workers_slow, "workers that became slow")                             \
	X(workers_unheard, "workers that went on unheard")                      \
	X(workers_silent, "workers that were reported as silent")               \
	X(ejections, "ejections of workers")                                    \
	X(probes, "probes of failing workers")                                  \
	X(slot_changes, "changes of a worker's slots")                          \
	X(busy_handlers, "handlers that kept an exact slot after a revocation") \
	X(chunks, "chunks received")                                            \
	X(gaps, "chunks refused because of a gap")                              \
	X(transfers, "transfers of memory queues")                              \
	X(split_brains, "merges after a split brain")                           \
	X(resends, "events sent again after a resume")                          \
	X(jobs_fast, "jobs on the fast path")                                   \
	X(jobs_promoted, "promoted jobs")                                       \
	X(commands_in_runs, "jobs and responses in runs")                       \
	X(settlements_repeated, "lost results that settled a job")              \
	X(settlements_forwarded, "settlements that waited or followed a queue") \
	X(returns, "deliveries recalled from slow readers")                     \
	X(confirmations_missed, "resets before a delayed confirmation")         \
	X(commands_duplicate, "resent commands that had been executed")         \
	X(partitions_one_way, "one-way partitions")                             \
	X(bit_flips, "bit flips in message logs")                               \
	X(queue_bit_flips, "bit flips in data files and indexes")               \
	X(deleted_files, "deleted data files and indexes")                      \
	X(checkpoints, "checkpoints")                                           \
	X(read_bytes, "bytes of messages read back from files")                 \
	X(scrubbed_bytes, "bytes scrubbed")                                     \
	X(repairs, "messages repaired from another copy")                       \
	X(zeroed_tails, "zeroed tails of message logs")                         \
	X(old_images, "old images of message logs")                             \
	X(cold_starts, "cold starts without one node")                          \
	X(single_resumptions, "queues that one stopped copy had to resume")     \
	X(deleted_logs, "deleted message logs")                                 \
	X(drains_approved, "drains that the stop guard approved")               \
	X(drains_refused, "drains that the stop guard refused")                 \
	X(steps_aside, "members that stepped aside because they stuttered")     \
	X(stops_unsafe, "stops that were unsafe when the wait ended")           \
	X(members_added, "members added")                                       \
	X(self_joins, "nodes that added themselves")                            \
	X(late_founders, "answers of a founder to a later founder")             \
	X(names_taken, "answers that an empty node's name is taken")            \
	X(members_replaced, "emptied members that were replaced")               \
	X(volumes_unmounted, "starts with an unmounted volume")                 \
	X(promotions, "requests to promote a learner")                          \
	X(members_removed, "members removed")                                   \
	X(backlog_converted, "waiting messages that became durable")            \
	X(backlog_moved, "waiting messages that moved to disk")                 \
	X(conversions_lost, "conversions that a crash ended")                   \
	X(downgrades, "empty queues that lost durability")                      \
	X(definitions_deleted, "definitions that a node deleted")               \
	X(puts_over_limit, "puts refused by a definition's limit")              \
	X(exhausted, "messages that reached deliveries_max")                    \
	X(group_changes, "changes of a consumer group")                         \
	X(removals, "removals of a queue")                                      \
	X(removals_with_node_down, "removals while a copy's node was down")     \
	X(messages_removed, "waiting messages that were removed")               \
	X(backlogs_interrupted, "dispatchers cut off under a backlog")          \
	X(deliveries_ahead, "deliveries that passed uncommitted acks")          \
	X(set_changes, "changes of a set of copies")                            \
	X(failovers, "failovers of durable queues")

/** The counts of events, summed over all seeds. */
extern struct counts {
#define X(name, text) uint64_t name;
	EVENTS(X)
#undef X
} counts;

/** Draws the scenario of a seed. */
void scenario_draw(uint64_t seed, bool verbose, bool corrupt, bool is_mixed, bool has_short_jobs);

/** Prints a line of the history, with the simulated time. Use NOTE(). */
__attribute__((format(printf, 1, 2))) void scenario_print(const char *format, ...);

/** Adds a line to the history, which only the replay of a single seed prints. */
#define NOTE(...) (scenario.verbose ? scenario_print(__VA_ARGS__) : (void)0)

static inline uint64_t now_ns(void)
{
	return sim_now(scenario.sim);
}

static inline uint64_t random_below(uint64_t n)
{
	return rp_rand_below(&scenario.rand, n);
}

static inline bool one_in(uint64_t n)
{
	return random_below(n) == 0;
}

static inline bool has_raft(void)
{
	return scenario.durability != RP_QUEUE_MEMORY;
}

/** Returns true if a queue is automatic under one of its policies. */
static inline bool is_automatic_under(const struct queue *q, const struct rp_queue_policy *policy)
{
	return q->is_automatic && !rp_queue_policy_names_durability(policy);
}

/** Returns true if a queue is automatic at present. */
static inline bool is_automatic_now(const struct queue *q)
{
	return q->changing ? is_automatic_under(q, q->changing) : q->is_automatic;
}

static inline struct rp_span span_of(const char *s)
{
	return (struct rp_span){(const uint8_t *)s, strlen(s)};
}

/** Schedules the call fn(ctx). */
static inline void after(uint64_t delay_ns, void (*fn)(void *ctx), void *ctx)
{
	sim_after(scenario.sim, delay_ns, fn, ctx);
}

/** Lets simulated time pass. */
static inline void run_for(uint64_t ns)
{
	sim_run_until(scenario.sim, now_ns() + ns, NULL, NULL);
}
