/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Mutual authentication of two nodes on a gRPC connection: the Prove method of the peer service.
 *
 * The nodes exchange random nonces. Each node then sends an HMAC-SHA256, keyed with the cluster
 * secret, over the cluster UUID, both node ids and both nonces. The secret itself is never sent.
 * This file has the HMAC and the server side, and peers.c has the client side. All functions run on
 * the control thread.
 */

#include <api/peer/peer.h>
#include <base/util/hmap.h>
#include <base/util/log_limit.h>
#include <node/shard/engine.h>
#include <node/control/core/component.h>

#define CONTROL_NONCE_BYTES 32
#define CONTROL_MAC_BYTES 32

/** The sender of a MAC. The MAC covers this value, so an attacker cannot reflect a MAC. */
enum control_proof_sender {
	CONTROL_PROOF_CLIENT = 1,
	CONTROL_PROOF_SERVER = 2,
};

/** The values that both MACs of one exchange cover. */
struct control_proof_input {
	const uint8_t *cluster_uuid; /**< RP_UUID_BYTES bytes */
	uint64_t client_node, server_node;
	const uint8_t *client_nonce, *server_nonce; /**< CONTROL_NONCE_BYTES bytes each */
};

/** The state of the server side. */
struct control_proofs {
	struct rp_hmap pending; /**< exchanges that await the client's MAC, by connection id */
	uint64_t nodes[RP_PEERS_MAX]; /**< the latest nodes that authenticated; a circular buffer */
	uint32_t node_count;	      /**< the number of entries ever added to `nodes` */
	struct rp_log_limit failure_log; /**< limits the warnings about wrong proofs */
};

/**
 * Fills `nonce` with random bytes from the kernel. The function retries until getrandom() has
 * supplied all bytes.
 */
void control_proof_nonce(uint8_t nonce[CONTROL_NONCE_BYTES]);

/**
 * Computes the HMAC-SHA-256 with which `sender` proves knowledge of `secret`. See "A peer without
 * links" in docs/reference/wire-protocol.md.
 *
 * @param secret_length The size of the secret in bytes.
 * @param in The cluster UUID, and the ids and nonces of both nodes.
 * @param mac Receives the result.
 */
void control_proof_mac(const void *secret, size_t secret_length,
	const struct control_proof_input *in, enum control_proof_sender sender,
	uint8_t mac[CONTROL_MAC_BYTES]);

/** Compares two MACs in constant time, and returns true if they are equal. */
bool control_proof_equal(const uint8_t a[CONTROL_MAC_BYTES], const uint8_t b[CONTROL_MAC_BYTES]);

/** Returns true if `node` has dialed this node and authenticated itself. */
bool control_proof_has_node(const struct rp_control *ctl, uint64_t node);

/**
 * Handles either step of a Prove call; see rp_peer_backend.prove. `ctx` is the struct
 * rp_control.
 */
void control_proof_on_prove(
	void *ctx, uint64_t token, uint64_t connection, const struct rp_peer_prove *prove);

/** Discards the unfinished exchange of a closed connection. `ctx` is the struct rp_control. */
void control_proof_on_closed(void *ctx, uint64_t connection);

/** Allocates and frees the table of unfinished exchanges. */
extern const struct control_component control_proof_component;
