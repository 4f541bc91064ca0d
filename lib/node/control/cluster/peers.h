/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The gRPC connections that this node opens to its peers.
 *
 * These connections carry key replication, lease queries and the gRPC fallback for queue frames.
 * The queue proxy decides when to dial and when to hang up. This component opens the connection,
 * authenticates the peer and reports the result. All functions run on the control thread.
 */

#include <api/rpc/backend.h>
#include <api/grpc/client.h>
#include <node/queue_proxy/queue_proxy.h>
#include <node/control/cluster/members.h>
#include <node/control/cluster/prove_service.h>
#include <node/control/security/tls.h>

/** The result of the last dial of a peer. */
enum control_dial_result {
	/** The dial has failed or has not finished, or the connection was lost. */
	CONTROL_DIAL_UNREACHABLE,
	CONTROL_DIAL_REJECTED, /**< the secret, the cluster UUID or the node id is wrong */
	CONTROL_DIAL_OWN_ID,   /**< another process has the id of this node */
	CONTROL_DIAL_OK,       /**< connected, or a second address of a known node */
};

/** What control_peer_get() reports. The strings are valid until the next loop iteration. */
struct control_peer_info {
	rp_repl_peer_id id;
	uint64_t node; /**< 0 until the peer has responded */
	const char *address;
	bool is_connected; /**< the connection is authenticated */
	enum control_dial_result dial_result;
	const char *dial_error;	  /**< the cause, unless dial_result is CONTROL_DIAL_OK */
	const char *lookup_fault; /**< "hangs" or "fails" for a sick name server, or else NULL */
	bool is_edge;
};

struct rp_datapath_snapshot;
struct control_peers;

/** Creates the component, as component.h describes. */
struct control_peers *control_peers_create(struct control_env *env);

/** Schedules a dial of `address` for a peer id; a callback of the queue proxy. */
void control_peer_dial(struct control_peers *peers, rp_repl_peer_id peer, const char *address);

/** Schedules the closing of a peer's connection; a callback of the queue proxy. */
void control_peer_hangup(struct control_peers *peers, rp_repl_peer_id peer);

/**
 * Sends a replication request to a peer; a callback of the queue proxy.
 *
 * @return 0 if rp_queue_proxy_peer_result() will follow with `token`, or -ENOTCONN.
 */
int control_peer_call(struct control_peers *peers, rp_repl_peer_id peer, enum rp_repl_kind kind,
	struct rp_span bytes, uint64_t token);

/**
 * Returns rp_grpc_channel_progress_ns() of a peer's channel, or 0; a callback of the queue proxy.
 */
uint64_t control_peer_progress_ns(struct control_peers *peers, rp_repl_peer_id peer);

/**
 * Sends a stream frame to a node over the gRPC fallback; a callback of the queue proxy.
 *
 * @return 0 if rp_queue_proxy_fallback_result() will follow with `token`, or -ENOTCONN.
 */
int control_peer_fallback_call(
	struct control_peers *peers, uint64_t node, struct rp_span frame, uint64_t token);

/**
 * Asks the node that owns a lease for its remaining time; see rp_api_backend.lease_query. Calls
 * `done` at once with RP_API_LEASE_NO_RESPONSE if that node is not connected.
 */
void control_peer_lease_query(struct control_peers *peers, uint64_t node, int64_t lease, bool renew,
	rp_api_lease_fn done, void *done_ctx);

/**
 * Calls Peer.Definitions on a connected peer. `done` runs exactly once, after this function has
 * returned, with RP_GRPC_OK if the peer's shards have the definitions of `revision`.
 */
void control_peer_await_definitions(struct control_peers *peers, rp_repl_peer_id peer,
	int64_t revision, uint64_t timeout_ns, void (*done)(void *ctx, enum rp_grpc_code code),
	void *done_ctx);

/** Returns the authenticated connection to a node, or NULL; see rp_admin_ops.peer_channel. */
struct rp_grpc_channel *control_peer_channel(struct control_peers *peers, uint64_t node);

/** Closes every connection. The queue proxy then dials each peer again and synchronizes with it. */
void control_peers_restart(struct control_peers *peers);

/** Adds the configured peers at startup, and closes the connections at shutdown. */
extern const struct control_component control_peers_component;

/** Describes the peer with an id. Returns false if the node has never dialed that id. */
bool control_peer_get(
	const struct control_peers *peers, rp_repl_peer_id peer, struct control_peer_info *info);

/**
 * Lists in this node's record the nodes that neither a link nor the gRPC fallback has reached for
 * links.dead_after_ms. Call this function once a second.
 *
 * @param snapshot A fresh snapshot of the link shard, with `links_known`.
 */
void control_peers_review_reach(
	struct control_peers *peers, const struct rp_datapath_snapshot *snapshot);

/** Tells the shards which connections lose many packets. Call this function once a second. */
void control_peers_review_loss(struct control_peers *peers);

/** Gives the connections new certificates; see rp_grpc_channel_set_tls(). */
void control_peers_set_tls(struct control_peers *peers, struct rp_tls_config *tls);

/** Checks the zone of every peer against `conf`. Returns true if a peer has entered or left. */
bool control_peers_update_zones(struct control_peers *peers, const struct rp_conf *conf);

/** Returns true if `node` is known to be in the zone of this node. */
bool control_peers_same_zone(const struct control_peers *peers, uint64_t node);
