/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Carries the messages of the Raft member, answers Raft.Join, and keeps the peers in line with the
 * members. The component does nothing in broadcast mode. All functions run on the control thread.
 */

#include <cluster/raft/join.h>
#include <node/control/cluster/peers.h>
#include <node/control/raft/raft.h>

#define RAFT_PATH_STREAM "/ringpost.v1.Raft/Stream"
#define RAFT_PATH_JOIN "/ringpost.v1.Raft/Join"
/** The largest request of Raft.Join. */
#define RAFT_JOIN_BYTES_MAX 1024

struct control_raft_transport;

/** Creates the component, as component.h describes. */
struct control_raft_transport *control_raft_transport_create(struct control_env *env,
	struct control_broker_host *host, const struct control_raft_view *raft,
	struct control_raft *member, struct control_services *services, struct control_peers *peers,
	struct control_secrets *secrets, struct control_auth *auth);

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

/** Offers the Raft service. At shutdown, the server and the channels must have been destroyed. */
extern const struct control_component control_raft_transport_component;
