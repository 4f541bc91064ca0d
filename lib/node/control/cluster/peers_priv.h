/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* The state that peers.c, fallback_loss.c, unreached.c and zone.c share. */

#include <api/http/known_host.h>
#include <node/control/cluster/peers.h>

/** The steps of a dial, in order. */
enum control_peer_state {
	CONTROL_PEER_IDLE,
	CONTROL_PEER_CONNECTING,
	CONTROL_PEER_STATUS, /**< waiting for the response to Maintenance.Status */
	CONTROL_PEER_HELLO,  /**< waiting for the peer's nonce */
	CONTROL_PEER_PROOF,  /**< waiting for the peer's MAC */
	CONTROL_PEER_CONNECTED,
};

/** The packets of the connections to one peer. */
struct control_fallback_loss {
	uint32_t packet_total, repeat_total; /**< the kernel's counts for the present connection */
	float packets, repeats;		     /**< decaying sums, which outlast a connection */
	bool is_lossy;
};

/** The connection to one peer. `id` is the peer's id in the queue proxy's replication module. */
struct control_peer {
	struct control_peers *owner;
	rp_repl_peer_id id;
	enum control_peer_state state;
	char address[280];
	struct http_known_host host; /**< the addresses of the host name in `address` */
	struct rp_grpc_channel *channel;
	struct control_fallback_loss loss;
	uint64_t node, boot;
	enum control_dial_result dial_result;
	char dial_error[160]; /**< the cause, unless dial_result is CONTROL_DIAL_OK */
	uint8_t nonce[CONTROL_NONCE_BYTES], peer_nonce[CONTROL_NONCE_BYTES];
	bool in_zone; /**< the peer is known to be in the zone of this node */
	bool want_dial,
		want_hangup; /**< requests of the queue proxy that the task will carry out */
	struct rp_loop_timer announce_timer;
	const char *dial_refusal; /**< the last logged reason for not dialing the peer */
	/** the last logged disagreement between peer_zones and the peer's record */
	char zones[480];
};

/** The nodes that should be within reach, as of the last control_peers_review_reach(). */
struct control_contacts {
	struct control_contact {
		uint64_t node;
		uint64_t worked_ns; /**< when a path to the node last worked, in the shard's time */
		bool is_open;	    /**< a Deliver stream to the node is open */
	} items[RP_PEERS_MAX];
	uint32_t count;
};

struct control_peers {
	struct control_env *env;

	struct control_peer *by_id[RP_PEERS_MAX]; /**< NULL until the first dial */
	struct rp_loop_task task;		  /**< carries out want_dial and want_hangup */
	struct control_contacts contacts;
};

/**
 * Updates peer->in_zone from the option peer_zones and from the peer's node record. Logs an error
 * if the two disagree.
 *
 * @return True if peer->in_zone has changed.
 */
bool control_zone_update(struct control_peer *peer, const struct rp_conf *conf);
