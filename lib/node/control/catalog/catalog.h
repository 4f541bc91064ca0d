/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The definitions of queues on this node; see docs/internals/definitions.md.
 *
 *   catalog.c        follows the keys below /ringpost/, gives snapshots to the shards, and waits
 *                    until this node and its peers have applied a change
 *   catalog_write.c  validates writes to those keys, makes the node's own writes, and makes the
 *                    node ready
 *
 * All functions run on the control thread.
 */

#include <api/rpc/backend.h>
#include <base/loop/loop.h>
#include <catalog/catalog.h>
#include <node/control/core/component.h>

struct rp_metrics;

/** How far a peer has confirmed the writes of this node, in control_catalog.write_serial. */
struct control_catalog_peer {
	struct rp_control *ctl;
	uint64_t confirmed, asked; /**< `asked` is 0 unless a call is open. */
};

/** The state of the component. */
struct control_catalog {
	struct rp_catalog current; /**< Has every valid definition in the store. */
	bool ready;		   /**< The shards have had the definitions of a ready store. */

	/* catalog.c */
	struct rp_kv_hook hook;
	struct rp_list snapshots; /**< Those that a shard may still read, oldest first. */
	uint64_t sent_version, applied_version; /**< What the shards have been sent, and have. */
	struct rp_list waits;
	uint64_t write_serial;
	struct control_catalog_peer peers[RP_PEERS_MAX];
	struct rp_loop_task task;
	struct rp_loop_timer timer;

	/* catalog_write.c */
	struct rp_api_backend inner; /**< The callbacks that this component has replaced. */
	struct rp_list writes;
	struct rp_loop_task start_task; /**< Runs when a store has become ready. */
	bool starting;			/**< A wait is under way that will set `ready`. */
	/** The txn that is being checked may come from a restore, which writes patterns later. */
	bool is_bulk;
	bool converted;	      /**< The conversion has been started, and no retry is due. */
	uint32_t conversions; /**< The open writes that convert the keys of version 0.2. */
	struct rp_loop_timer conversion_timer;
	char refusal[RP_DEFINITION_ERROR_BYTES + 160];
};

/** Follows the store, and passes the definitions to the shards. */
extern const struct control_component control_catalog_component;

/** Makes the etcd backend validate and confirm the writes of definitions. */
extern const struct control_component control_catalog_write_component;

/** Sends the changes to the shards now, ahead of any mail that the caller posts afterwards. */
void control_catalog_publish(struct rp_control *ctl);

/** Returns the settings in force for a queue. The strings are valid until the next write or reload.
 */
struct rp_queue_policy control_queue_policy(const struct rp_control *ctl, struct rp_span queue);

/** Returns the reply_to in a queue's own definition, or an empty span; a callback of the broker. */
struct rp_span control_catalog_own_reply_to(void *ctx, struct rp_span queue);

/** Returns the quota of a queue, or NULL; a callback of the broker. */
const struct rp_quota *control_catalog_quota(void *ctx, struct rp_span queue);

/** Adds the usage and the limits of the quotas. */
void control_catalog_metrics(struct rp_control *ctl, struct rp_metrics *m);

/** Starts to change the reply_to in a queue's definition, and logs a failure. Copies the names. */
void control_catalog_set_reply_to(
	struct rp_control *ctl, struct rp_span queue, struct rp_span reply_to);

/** Returns a compare that holds until a key of the catalog changes. The compare borrows `key`. */
struct rp_kv_compare control_catalog_unchanged(const struct rp_control *ctl, struct rp_span key);

/** Handles Peer.Definitions; see rp_peer_backend.definitions. */
void control_catalog_on_peer_request(void *ctx, uint64_t token, int64_t revision);

/**
 * Calls done(ctx, node) once the shards of this node and of every connected peer have the store's
 * present definitions. `node` is 0, or in Raft mode a peer that has stayed connected without
 * confirming. `done` never runs before this function returns, nor after the component has ended.
 */
void control_catalog_confirm(
	struct rp_control *ctl, void (*done)(void *ctx, uint64_t node), void *ctx);

/** Works as control_catalog_confirm() for this node alone. */
void control_catalog_await(
	struct rp_control *ctl, void (*done)(void *ctx, uint64_t node), void *ctx);
