/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* The gRPC messages of Raft.Join, for the new node and for the member that answers. */

#include <api/grpc/server.h>
#include <cluster/raft/join.h>
#include <node/conf/conf.h>

#define RAFT_PATH_JOIN "/ringpost.v1.Raft/Join"
/** The largest request of Raft.Join. */
#define RAFT_JOIN_BYTES_MAX 1024

/** Returns the hash of initial_cluster_token that Raft.Join compares. */
uint64_t raft_join_token(const struct rp_conf *conf);

/**
 * Encodes a request of Raft.Join.
 *
 * @param secret Signs the request, unless `data` is NULL.
 * @param length Receives the size of the message in bytes.
 * @return The message, which the caller frees; never NULL.
 */
void *raft_join_frame(const struct rp_join_request *request, struct rp_span secret, size_t *length);

/** Completes a call of Raft.Join with an answer. */
void raft_join_reply(struct rp_grpc_call *call, const struct rp_join_answer *answer);

/**
 * Decodes what raft_join_frame() wrote.
 *
 * @param mac Receives the signature, which points into `message` and is empty without a secret.
 * @return False if the message is malformed.
 */
bool raft_join_parse(struct rp_span message, struct rp_join_request *request, struct rp_span *mac);

/** Returns true for a request of version 0.3, which has only the node's peer URLs. */
bool raft_join_is_old(struct rp_span message);

/** Returns true if `mac` signs a request with `secret`, whose `data` may be NULL. */
bool raft_join_is_signed(
	const struct rp_join_request *request, struct rp_span mac, struct rp_span secret);
