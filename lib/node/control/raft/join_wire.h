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

/** The signature of a request. Both spans point into the message. */
struct raft_join_signature {
	struct rp_span mac;	/**< empty without a secret */
	struct rp_span request; /**< the signed bytes, including the fields of later releases */
};

/** Decodes what raft_join_frame() wrote. Returns false if the message is malformed. */
bool raft_join_parse(struct rp_span message, struct rp_join_request *request,
	struct raft_join_signature *signature);

/** Returns true if a request has been signed with `secret`, whose `data` may be NULL. */
bool raft_join_is_signed(const struct raft_join_signature *signature, struct rp_span secret);
