/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The member list: the peers that this node knows, and etcd's Cluster service on top of that list.
 *
 * Members come from the configuration, from MemberAdd calls of an operator, and from nodes that
 * announce themselves. A member that an operator has removed cannot announce itself until an
 * operator adds the member again. All functions run on the control thread.
 */

#include <api/rpc/backend.h>
#include <dataplane/shard/datapath.h>
#include <node/control/server/auth.h>

struct control_members;

/** Creates the component, as component.h describes. */
struct control_members *control_members_create(struct control_env *env);

/** Adds the peers that the configuration names. Call this function once, at startup. */
void control_members_add_configured(struct control_members *m);

/** Lists the members; see rp_api_backend.members. */
uint32_t control_members_list(struct control_members *m, const struct rp_api_member **members);

/** Adds a member; see rp_api_backend.member_add. */
int control_members_add(struct control_members *m, const char *const *peer_urls, uint32_t count,
	bool is_learner, const struct rp_api_caller *caller, struct rp_api_member *member,
	const char **message);

/** Removes a member; see rp_api_backend.member_remove. */
int control_members_remove(struct control_members *m, uint64_t id,
	const struct rp_api_caller *caller, const char **message);

/** Changes the URL of a member; see rp_api_backend.member_update. */
int control_members_update(struct control_members *m, uint64_t id, const char *const *peer_urls,
	uint32_t count, const struct rp_api_caller *caller, const char **message);

/** Logs once how a cluster differs from etcd, as soon as the node is ready and has peers. */
void control_broadcast_warn(struct control_members *m);

/** Returns the URL at which peers should dial this node, or "" if there is none. */
const char *control_own_peer_url(const struct control_members *m);

/**
 * Returns the cluster version (base/util/cluster_version.h), which is always one that this release
 * supports. In Raft mode, the version never drops. In broadcast mode, the result is the newest
 * version that this node and all its known peers support, and the function parses the record of
 * each peer.
 */
uint8_t control_cluster_version(const struct control_env *env);

/** Adds and removes members on a reload, as the configured peers have changed. */
extern const struct control_component control_members_component;
