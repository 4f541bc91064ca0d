/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The gRPC connections that this node opens to its peers.
 *
 * These connections carry key replication, lease queries and the gRPC fallback for queue frames.
 * The broker decides when to dial and when to hang up. This component opens the connection,
 * authenticates the peer and reports the result. In the broker's callbacks, `ctx` is the struct
 * rp_control. All functions run on the control thread.
 */

#include <api/rpc/backend.h>
#include <api/grpc/client.h>
#include <base/loop/loop.h>
#include <node/broker/broker.h>
#include <node/control/security/proof.h>
#include <node/control/core/component.h>

/** The steps of a dial, in order. */
enum control_peer_state {
	CONTROL_PEER_IDLE,
	CONTROL_PEER_CONNECTING,
	CONTROL_PEER_STATUS, /**< waiting for the response to Maintenance.Status */
	CONTROL_PEER_HELLO,  /**< waiting for the peer's nonce */
	CONTROL_PEER_PROOF,  /**< waiting for the peer's MAC */
	CONTROL_PEER_CONNECTED,
};

/** The result of the last dial of a peer. */
enum control_dial_result {
	/** The dial has failed or has not finished, or the connection was lost. */
	CONTROL_DIAL_UNREACHABLE,
	CONTROL_DIAL_REJECTED, /**< the secret, the cluster UUID or the node id is wrong */
	CONTROL_DIAL_OWN_ID,   /**< another process has the id of this node */
	CONTROL_DIAL_OK,       /**< connected, or a second address of a known node */
};

/** The connection to one peer. `id` is the peer's slot in the broker's replication module. */
struct control_peer {
	struct rp_control *ctl;
	rp_repl_peer_id id;
	enum control_peer_state state;
	char address[280];
	struct rp_grpc_channel *channel;
	uint64_t node, boot;
	enum control_dial_result dial_result;
	char dial_error[160]; /**< the cause, unless dial_result is CONTROL_DIAL_OK */
	uint8_t nonce[CONTROL_NONCE_BYTES], peer_nonce[CONTROL_NONCE_BYTES];
	bool in_zone;		     /**< the peer is known to be in the zone of this node */
	bool want_dial, want_hangup; /**< requests of the broker that the task will carry out */
	uint32_t calls_open;
	struct rp_loop_timer announce_timer;
	const char *dial_refusal; /**< why the node does not dial the peer, as last logged */
	/** the last logged disagreement between peer_zones and the peer's record */
	char zones[480];
};

/** The state of the component. */
struct control_peers {
	struct control_peer *slots[RP_PEERS_MAX]; /**< by peer id; NULL until the first dial */
	struct rp_loop_task task;		  /**< carries out want_dial and want_hangup */
};

/** Schedules a dial of `address` for a peer slot; a callback of the broker. */
void control_peer_dial(void *ctx, rp_repl_peer_id peer, const char *address);

/** Schedules the closing of a peer's connection; a callback of the broker. */
void control_peer_hangup(void *ctx, rp_repl_peer_id peer);

/**
 * Sends a replication request to a peer; a callback of the broker.
 *
 * @return 0 if rp_broker_peer_result() will follow with `token`, or -ENOTCONN.
 */
int control_peer_call(void *ctx, rp_repl_peer_id peer, enum rp_repl_kind kind, struct rp_span bytes,
	uint64_t token);

/** Returns rp_grpc_channel_progress_ns() of a peer's channel, or 0; a callback of the broker. */
uint64_t control_peer_progress_ns(void *ctx, rp_repl_peer_id peer);

/**
 * Sends a stream frame to a node over the gRPC fallback; a callback of the broker.
 *
 * @return 0 if rp_broker_fallback_result() will follow with `token`, or -ENOTCONN.
 */
int control_peer_fallback_call(void *ctx, uint64_t node, struct rp_span frame, uint64_t token);

/**
 * Asks the node that owns a lease for its remaining time; see rp_api_backend.lease_query. Calls
 * `done` at once with RP_API_LEASE_NO_RESPONSE if that node is not connected.
 */
void control_peer_lease_query(
	void *ctx, uint64_t node, int64_t lease, bool renew, rp_api_lease_fn done, void *done_ctx);

/**
 * Calls Peer.Definitions on a connected peer. `done` runs exactly once, after this function has
 * returned, with RP_GRPC_OK if the peer's shards have the definitions of `revision`.
 */
void control_peer_await_definitions(struct control_peer *p, int64_t revision, uint64_t timeout_ns,
	void (*done)(void *ctx, enum rp_grpc_code code), void *done_ctx);

/** Returns the authenticated connection to a node, or NULL; see rp_admin_ops.peer_channel. */
struct rp_grpc_channel *control_peer_channel(void *ctx, uint64_t node);

/** Returns the peer with this node id if its connection is authenticated, or else NULL. */
struct control_peer *control_peer_connected(struct rp_control *ctl, uint64_t node);

/** Returns true if a peer's node record offers no links, so that all of its frames use gRPC. */
bool control_peer_offers_no_links(struct control_peer *p);

/** Closes every connection. The broker then dials each peer again and synchronizes with it. */
void control_peers_restart(struct rp_control *ctl);

/** Adds the configured peers at startup, and closes the connections at shutdown. */
extern const struct control_component control_peers_component;
