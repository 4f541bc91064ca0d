/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Mutual authentication of two nodes on a gRPC connection: the Prove method of the peer service.
 *
 * The nodes exchange random nonces. Each node then sends an HMAC-SHA256, keyed with the cluster
 * secret, over the cluster UUID, both node ids and both nonces. The secret itself is never sent.
 * This file has the HMAC, cluster/prove_service.c the server side, and cluster/peers.c the client
 * side. All functions run on the control thread.
 */

#include <dataplane/shard/datapath.h>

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

/**
 * Fills `nonce` with random bytes from the kernel. The function retries until getrandom() has
 * supplied all bytes.
 */
void control_proof_nonce(uint8_t nonce[CONTROL_NONCE_BYTES]);

/**
 * Computes the HMAC-SHA-256 with which `sender` proves knowledge of `secret`. See "A peer without
 * links" in proto/wire-protocol.md.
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
