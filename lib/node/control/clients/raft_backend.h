/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Serves the etcd services from the Raft member: members, alarms, barriers and queries for leases.
 * node/control/server/stores.h takes the writes. All functions run on the control thread.
 */

#include <api/rpc/consensus.h>
#include <node/control/cluster/peers.h>
#include <node/control/raft/raft.h>

struct control_raft_backend;

/** Creates the component, as component.h describes. */
struct control_raft_backend *control_raft_backend_create(struct control_env *env);

/** Returns the value of rp_api_backend.consensus, once the member has started. */
const struct rp_api_consensus *control_raft_consensus(const struct control_raft_backend *b);

/** Frees the open requests at shutdown. */
extern const struct control_component control_raft_backend_component;

/* The remaining functions need Raft mode. */

/** Asks the leader for the time of a lease; see rp_api_backend.lease_query. */
void control_raft_lease_query(struct control_raft_backend *b, uint64_t node, int64_t lease,
	bool renew, rp_api_lease_fn done, void *done_ctx);

/** Lists the members; see rp_api_backend.members. */
uint32_t control_raft_members(struct control_raft_backend *b, const struct rp_api_member **members);

/** Replaces the leader and the indexes in a status that describes broadcast mode. */
void control_raft_amend_status(struct control_raft_backend *b, struct rp_api_status *status);
