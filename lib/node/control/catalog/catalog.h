/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The definitions of queues on this node; see lib/catalog/README.md.
 *
 * The component follows the keys below /ringpost/, gives snapshots to the shards, and waits until
 * this node and its peers have applied a change. catalog_write.h takes the writes to those keys.
 * All functions run on the control thread.
 */

#include <api/rpc/backend.h>
#include <catalog/catalog.h>
#include <node/control/cluster/peers.h>

struct rp_metrics;

struct control_catalog;

/** Creates the component, as component.h describes. */
struct control_catalog *control_catalog_create(struct control_env *env);

/** Follows the store and the option queues.policies, and passes the catalog to the shards. */
extern const struct control_component control_catalog_component;

/** A module's rules for its own options in the definitions. */
struct control_catalog_rules {
	/**
	 * Checks a definition that a txn puts, and that `catalog` already has.
	 *
	 * @param old The definition that `d` has replaced, or NULL.
	 * @param work Reduced by the cost of the check; see rp_catalog_find_overlap().
	 * @return False after writing the field, the cause and the remedy to `error`.
	 */
	bool (*check)(const struct rp_catalog *catalog, const struct rp_definition *old,
		const struct rp_definition *d, int64_t *work,
		char error[RP_DEFINITION_ERROR_BYTES]);
	/** Works as rp_catalog_feed_config.find_ignored. */
	void (*find_ignored)(struct rp_definition *d);
};

/** Sets the rules, which must be static. Only one module may do so, from its `create` hook. */
void control_catalog_set_rules(
	struct control_catalog *c, const struct control_catalog_rules *rules);

/** Returns the rules of control_catalog_set_rules(), or NULL. */
const struct control_catalog_rules *control_catalog_rules(const struct control_catalog *c);

/** Sends the changes to the shards now, ahead of any message that the caller sends afterwards. */
void control_catalog_publish(struct control_catalog *c);

/** Gives the catalog the present cluster version, and the policies as that version allows them. */
void control_catalog_follow_version(struct control_catalog *c);

/**
 * Returns the settings in force for a queue, without the storage that a dead-letter queue inherits.
 * The strings are valid until the next write or reload.
 */
struct rp_queue_policy control_queue_policy(const struct control_catalog *c, struct rp_span queue);

/**
 * Returns true if a queue has or inherits a durability other than memory, or has gone to disk by
 * itself.
 */
bool control_queue_is_durable(const struct control_catalog *c, struct rp_span queue);

/**
 * Returns the reply_to in a queue's own definition, or an empty span; a callback of the
 * queue proxy.
 */
struct rp_span control_catalog_own_reply_to(struct control_catalog *c, struct rp_span queue);

/** Returns the quota of a queue, or NULL; a callback of the queue proxy. */
const struct rp_quota *control_catalog_quota(struct control_catalog *c, struct rp_span queue);

/** Adds the usage and the limits of the quotas. */
void control_catalog_metrics(struct control_catalog *c, struct rp_metrics *m);

/**
 * Returns a version of the catalog since which neither the definition of a queue nor any of its
 * consumer groups has changed. The result can be higher than necessary, but seldom is.
 */
uint64_t control_catalog_queue_version(const struct control_catalog *c, struct rp_span queue);

/** Returns a compare that holds until a key of the catalog changes. The compare borrows `key`. */
struct rp_kv_compare control_catalog_unchanged(const struct control_catalog *c, struct rp_span key);

/** Handles Peer.Definitions; see rp_peer_backend.definitions. */
void control_catalog_on_peer_request(struct control_catalog *c, uint64_t token, int64_t revision);

/**
 * Works as control_catalog_confirm(), but waits until a silent peer must have been disconnected.
 * `node` is 0, or in Raft mode a peer that has stayed connected without confirming.
 */
void control_catalog_ping(
	struct control_catalog *c, void (*done)(void *ctx, uint64_t node), void *ctx);

/**
 * Calls `done` once the shards of this node and of every healthy peer have the store's present
 * definitions. A peer that is behind does not count. A silent peer delays one call by about a
 * second, and does not count until that peer has confirmed again. `done` never runs before this
 * function returns, nor after the component has ended.
 */
void control_catalog_confirm(
	struct control_catalog *c, void (*done)(void *ctx, uint64_t node), void *ctx);

/**
 * Starts or stops delaying the responses to Peer.Definitions, each by at most 0.5 s. The writer
 * of a peer waits for that response, and thus cannot overtake this node's writer again and again.
 */
void control_catalog_delay_peers(struct control_catalog *c, bool delays);

/** Works as control_catalog_confirm() for this node alone. */
void control_catalog_await(
	struct control_catalog *c, void (*done)(void *ctx, uint64_t node), void *ctx);

/** Returns a copy of the definitions; see rp_catalog_copy(). */
struct rp_catalog control_catalog_copy(struct control_catalog *c);

/** Returns the policies and every valid definition in the store. The address never changes. */
const struct rp_catalog *control_catalog_current(const struct control_catalog *c);
