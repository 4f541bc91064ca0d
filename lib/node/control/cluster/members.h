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
#include <node/shard/engine.h>
#include <node/control/core/component.h>

/** The number of removed members that the node remembers. */
#define CONTROL_REMOVED_MAX 64
/** A node record has no space for more client URLs than this. */
#define CONTROL_MEMBER_URLS_MAX 24

/** The strings that one struct rp_api_member points to. */
struct control_member {
	char name[128], peer_url[300], client_url[300];
	const char *peer, *clients[CONTROL_MEMBER_URLS_MAX];
};

/** The state of the component. The broker's replication module owns the list of peers itself. */
struct control_members {
	/* The response to the latest call, rebuilt by every call. */
	struct control_member strings[RP_PEERS_MAX + 1];
	struct rp_api_member list[RP_PEERS_MAX + 1];
	/**
	 * By peer slot, the id that an updated member keeps until it responds at its new URL, or 0.
	 */
	uint64_t ids[RP_PEERS_MAX];
	char own_url[300]; /**< the peer URL that MemberUpdate gave this node, or "" */
	char removed[CONTROL_REMOVED_MAX][280]; /**< URLs of removed members; a circular buffer */
	uint32_t removed_next;
};

/** Adds the peers that the configuration names. Call this function once, at startup. */
void control_members_add_configured(struct rp_control *ctl);

/**
 * Sets the callbacks of the Cluster service in `backend`, whose context must be the struct
 * rp_control.
 */
void control_members_backend(struct rp_api_backend *backend);

/** Returns true if the member list contains a node besides this one. */
bool control_has_peers(struct rp_control *ctl);

/** Returns the URL at which peers should dial this node, or "" if there is none. */
const char *control_own_peer_url(const struct rp_control *ctl);

/** Adds and removes members on a reload, as the configured peers have changed. */
extern const struct control_component control_members_component;
