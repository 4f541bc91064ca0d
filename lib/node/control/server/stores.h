/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The stores of the keys: decides which store serves a key, and takes every write of a client.
 *
 * Broadcast mode has one store, which replicates by broadcast (cluster/broadcast). Raft mode keeps
 * the ordinary keys, the leases and the users in the store of the Raft member. The broadcast store
 * is then the *second store*, for the records of queues and the keys that must stay on a node or in
 * a zone. All functions run on the control thread.
 */

#include <api/rpc/backend.h>
#include <model/policy.h>
#include <node/control/core/key_space.h>
#include <node/control/core/queue_proxy_host.h>

#define CONTROL_TEXT_RESERVED \
	"ringpost: keys under /_ringpost/ are written by the nodes only; to run a command, put its arguments to /_ringpost/do/COMMAND"

struct control_stores;

/** Creates the component, as component.h describes. */
struct control_stores *control_stores_create(struct control_env *env);

/* ---- Writes. Callers go through catalog_write.h, which checks definitions first. ---- */

/** Writes a txn to the store of its keys; see rp_api_backend.propose. */
void control_stores_propose(struct control_stores *stores, const struct rp_kv_txn *txn,
	rp_api_done_fn done, void *done_ctx);

/** Writes the record of a queue or a consumer; see rp_api_backend.record_write. */
void control_stores_write_record(struct control_stores *stores, const struct rp_route_key *key,
	struct rp_span value, int64_t lease, bool prev_kv, rp_api_done_fn done, void *done_ctx);

/** Notes that the peers no longer hold up a write; see rp_queue_proxy_ops.write_done. */
void control_stores_on_replicated(struct control_stores *stores, uint64_t token);

/**
 * Calls `done` for the finished writes to the broadcast store. Call this function after each run of
 * the queue proxy, so that no callback runs inside the store or inside the replication.
 */
void control_stores_complete_writes(struct control_stores *stores);

/** Returns the number of writes to the broadcast store whose `done` has not been called. */
uint64_t control_stores_pending_writes(const struct control_stores *stores);

/* ---- The store of a key ---- */

/** Returns the store of the ordinary keys, the leases and the users. */
struct rp_kv *control_keys(const struct control_stores *stores);

/** Returns true if Raft mode keeps a key or a whole range in the second store. */
bool control_key_is_second(
	const struct control_stores *stores, struct rp_span key, struct rp_span end);

/** Returns the prefix that divides a range between the two stores of Raft mode, or NULL. */
const char *control_dividing_prefix(
	const struct control_stores *stores, struct rp_span key, struct rp_span end);

/** Returns the store that serves a key, or a range without a control_dividing_prefix(). */
struct rp_kv *control_store(
	const struct control_stores *stores, struct rp_span key, struct rp_span end);

/** Returns the prefix policy in force, or NULL before the policy component has started. */
struct rp_policy *control_prefix_policy(const struct control_stores *stores);

/** Takes ownership of a new prefix policy, and returns the previous one to the caller. */
struct rp_policy *control_stores_swap_policy(
	struct control_stores *stores, struct rp_policy *policy);

/**
 * Releases the prefix policy, and frees the open writes without completing them. The etcd services
 * and the queue proxy must have been destroyed.
 */
extern const struct control_component control_stores_component;

/** Ends the leases of the second store. These hooks follow those of the Raft member. */
extern const struct control_component control_stores_leases_component;
