/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Keeps the records of durable queues in hidden keys of the Raft store, which clients can neither
 * read nor delete.
 *
 * The registry runs on the thread of the Raft member, and the durable queues run on the shards. The
 * owner passes each changed record to its shard, in order. The registry is sans-I/O.
 */

#include <cluster/raft/raft.h>
#include <durable/durable.h>

/** The hidden key of a record is this prefix and the name of the queue. */
#define RP_DURABLE_KEY_PREFIX RP_KV_HIDDEN_PREFIX "queue/"
/** The hidden key of a node's stop positions is this prefix and the id of the node. */
#define RP_DURABLE_POSITIONS_PREFIX RP_KV_HIDDEN_PREFIX "stopped/"

/** A changed record, or a swap of a record. The owner of the struct calls free(). */
struct rp_durable_mail {
	struct rp_list link;
	struct rp_span name;   /**< Points into `key`. */
	struct rp_span record; /**< Points into `value`. Empty for a record that is deleted. */
	uint64_t expected;     /**< The version that a swap replaces. */
	uint8_t key[sizeof(RP_DURABLE_KEY_PREFIX) + RP_NAME_BYTES_MAX];
	/** The extra byte lets the shard see that a longer value is malformed. */
	uint8_t value[sizeof(struct rp_durable_record) + 1];
};

/** The records in the store of one Raft member. Only lib/durable uses the fields. */
struct rp_durable_registry {
	struct rp_raft *raft;
	struct rp_kv_hook hook;
	struct rp_list changed; /**< The mail that rp_durable_registry_next() has not returned. */
	uint64_t changes;	/**< Counts the changes of records. */
	void (*on_change)(void *ctx);
	void *ctx;
};

/**
 * Starts to watch a member's store. All existing records count as changed.
 *
 * @param raft Must outlive the registry.
 * @param on_change Reports that rp_durable_registry_next() has a result. The callback runs inside
 *   this function or inside a call of the member, and must not call the registry. May be NULL.
 */
void rp_durable_registry_init(struct rp_durable_registry *registry, struct rp_raft *raft,
	void (*on_change)(void *), void *ctx);

/** Stops watching the store, and frees the mail that has not been taken. */
void rp_durable_registry_fini(struct rp_durable_registry *registry);

/**
 * Takes a record that has changed, for rp_durable_set_record() on the shard of the queue. A
 * callback of the member must not call this function.
 *
 * @return Mail with the present value of the record, or NULL if no further record has changed.
 */
struct rp_durable_mail *rp_durable_registry_next(struct rp_durable_registry *registry);

/**
 * Finds the next record in the order of the names. The results are valid until the store changes.
 *
 * @param name Zeroed before the first call, and otherwise the last result.
 * @return False after the last record.
 */
bool rp_durable_registry_walk(
	const struct rp_durable_registry *registry, struct rp_span *name, struct rp_span *record);

/**
 * Finds the prefix that the most names share, such as "session-" for session-1 and session-f3.
 * The cost is linear in the number of records.
 *
 * @param prefix Receives the prefix as a string.
 * @return The number of queues with that prefix.
 */
uint32_t rp_durable_registry_commonest_prefix(
	const struct rp_durable_registry *registry, char prefix[RP_NAME_BYTES_MAX + 1]);

/**
 * Lists the nodes that may have copies, which are the members of the cluster except the learners.
 *
 * @param settings Receives `nodes` and `node_count`.
 */
void rp_durable_registry_nodes(
	const struct rp_durable_registry *registry, struct rp_durable_settings *settings);

/**
 * Returns true if a record's copy set names `node`, and no other member of the cluster. A member
 * that is down counts, because that member may return.
 */
bool rp_durable_registry_is_last_copy(
	const struct rp_durable_registry *registry, struct rp_span record, uint64_t node);

/** Returns mail with the arguments of rp_durable_ops.swap. Any thread may call this function. */
struct rp_durable_mail *rp_durable_swap_mail(
	struct rp_span name, uint64_t expected, const struct rp_durable_record *record);

/** Works as rp_durable_registry_propose() for any write of a hidden key. */
void rp_durable_registry_write(struct rp_durable_registry *registry,
	const struct rp_kv_system_op *op, rp_raft_done_fn done);

/**
 * Proposes a swap, unless the member knows no leader. The caller then runs the member. The shard
 * needs no result, because the shard watches the record and repeats a swap that has had no effect.
 *
 * @param swap Borrowed for the call.
 * @param done Receives the outcome of the proposal, with a NULL context. May be NULL.
 */
void rp_durable_registry_propose(struct rp_durable_registry *registry,
	const struct rp_durable_mail *swap, rp_raft_done_fn done);

/** Reads the record of a queue from a member's store. Returns false if the queue has none. */
bool rp_durable_record_find(
	const struct rp_kv *kv, struct rp_span queue, struct rp_durable_record *record);
