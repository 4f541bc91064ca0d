/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Leads from a worker to the ready jobs that have the worker's affinity keys.
 *
 * The jobs of one key on one ready list form a *strand*. Only the oldest job of a strand is filed
 * under the key's *owner*, so a key changes its owner at a cost that does not depend on its jobs.
 * An owner is the hash of a consumer's uuid, and may have left.
 *
 * The index is filled on demand, oldest job first, and is bounded. A job that is not in the index
 * merely overtakes no other job.
 *
 * Invariants:
 * - A job in the index is ready, and is on the list that its record names.
 * - A record has `is_first` exactly if the job is the oldest of its strand. Exactly those records
 *   are in the trees `by_list` and `by_age`.
 *
 * The index does not move with a transfer. Only the shard's thread may call these functions.
 */

#include <queue/base/directory.h>
#include <queue/log/log.h>

struct consumer;
struct entry;

/** The record of a ready job that has an affinity key. */
struct affinity_job {
	struct rp_hmap_node by_id; /**< The key is the job's message id. */
	struct tree_node by_key, by_list, by_age;
	struct ready_list *list;
	uint64_t key_hash;
	uint64_t owner; /**< Only if `is_first`. 0 for a key that no consumer has had. */
	bool is_first;
};

struct affinity_index {
	struct rp_hmap by_id;
	struct tree_node *by_key;  /**< Sorted by key, list and id. */
	struct tree_node *by_list; /**< Sorted by owner, list and id. */
	struct tree_node *by_age;  /**< Sorted by owner, priority and id. */
	uint64_t end_id;	   /**< The jobs from this id on have not been looked at yet. */
};

/** Returns the message id of a job in the index. */
static inline uint64_t affinity_job_id(const struct affinity_job *job)
{
	return job->by_id.key;
}

/** Gives a state an empty index, unless the state has an index. */
void affinity_index_open(struct state *s);

/** Returns true if a state's index may take no further job. */
bool affinity_index_is_full(const struct state *s);

/** Offers the index the oldest ready entry from `end_id` on, whose message is `r`. */
void affinity_index_append(const struct entry *e, const struct log_ref *r);

/** Notes that an entry has joined a ready list. The state must have an index. */
void affinity_index_add(const struct entry *e, const struct log_ref *r);

/** Notes that an entry leaves its ready list. The state must have an index. */
void affinity_index_remove(struct entry *e);

/** Files the jobs of a key under the consumer that has just got the key. Requires an index. */
void affinity_index_move(struct state *s, uint64_t key_hash, const struct consumer *c);

/** Returns a consumer's oldest job on a list, or NULL. Requires an index. */
struct affinity_job *affinity_index_on_list(
	const struct consumer *c, const struct ready_list *list);

/**
 * Returns a consumer's oldest job from the id `id` on that has the priority of `list` and is the
 * first of its strand, or NULL. Requires an index.
 */
struct affinity_job *affinity_index_from(
	const struct consumer *c, const struct ready_list *list, uint64_t id);

/** Frees an index that has no use any more. */
void affinity_index_expire(struct state *s);
