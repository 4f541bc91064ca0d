/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Raft mode, which the option data_dir selects; see docs/internals/raft.md.
 *
 *   raft_data.c       opens the data directory and finds the node's identity, before EAL starts
 *   raft_wait.c       asks the peers of a new node, while lobby.h serves the node's listeners
 *   raft_restore.c    converts a snapshot that etcdctl has restored
 *   raft.c            runs the member (cluster/raft) on the event loop
 *   clock_guard.c     compares the members' wall clocks
 *
 * raft_transport.h and raft_backend.h connect the member to the peers and to the etcd services.
 * All functions run on the control thread.
 */

#include <api/rpc/backend.h>
#include <cluster/raft/raft.h>
#include <node/control/security/secrets.h>

struct clock_guard;
struct rp_metrics;

/** The notifications of the member. */
struct control_raft_events {
	/** Reports the term that responses must carry, after every run of the member. */
	void (*term)(void *ctx, uint64_t term);
	/** Returns true if authentication is on. */
	bool (*has_auth)(void *ctx);
	/** The member has begun to serve, or has caught up while serving. */
	void (*progressed)(void *ctx);
	/** The member has caught up with the log for the first time. Follows `progressed`. */
	void (*caught_up)(void *ctx);
	/** The member has learnt the cluster version, or that the version has risen. */
	void (*version_changed)(void *ctx);
	/** The member has fallen behind its leader, or has recovered from that. */
	void (*behind_changed)(void *ctx);
	/** clock_guard_review() has reported a change. */
	void (*clock_changed)(void *ctx);
	/** The member can no longer take part, so the node must stop. */
	void (*ended)(void *ctx);
	/** Returns true if a team's definitions have used half of their share of the store. */
	bool (*is_share_half_used)(void *ctx);
};

struct control_raft;

/** Creates the component, as component.h describes. */
struct control_raft *control_raft_create(
	struct control_env *env, const struct control_raft_events *events, void *ctx);

/** Creates the member. The component precedes the services, which use the member's store. */
extern const struct control_component control_raft_component;

/** Describes server `i`; see rp_raft_server_get(). Returns false in broadcast mode. */
bool control_raft_server(const struct control_raft *member, uint32_t i, struct rp_raft_server *out);

/** Adds the metrics of the member, if there is one. */
void control_raft_metrics(struct control_raft *member, struct rp_metrics *m);

/** Returns the member's status, whose address never changes. */
const struct control_raft_view *control_raft_view(const struct control_raft *member);

/** Proposes a txn to the Raft log, in Raft mode only; see rp_api_backend.propose. */
void control_raft_propose(struct control_raft *member, const struct rp_kv_txn *txn,
	rp_api_done_fn done, void *done_ctx);

/** Schedules a run of the member if event handlers have left work for its store. */
void control_raft_after_events(struct control_raft *member);

/** Passes the level to rp_raft_set_stutter(). Does nothing in broadcast mode. */
void control_raft_set_stutter(struct control_raft *member, enum rp_stutter_level level);

/** Starts to transfer the leadership, if this member is the leader. */
void control_raft_hand_over(struct control_raft *member);

/**
 * Asks the cluster to remove this node, if the node is an edge node.
 *
 * @return False while the caller should wait and call again, which is for two seconds at most.
 */
bool control_raft_leave(struct control_raft *member);

/* The remaining functions serve the other components of this folder. */

/** Returns the member of cluster/raft, or NULL in broadcast mode. */
struct rp_raft *control_raft_core(const struct control_raft *member);

/** Schedules a run of the member. Call this function after giving the member work. */
void control_raft_kick(struct control_raft *member);

/** Passes the result of a proposal or a barrier to `done`, with the status code that etcd uses. */
void control_raft_complete(
	rp_api_done_fn done, void *done_ctx, const struct rp_raft_result *result);

/** Returns the member's opinion of the wall clocks, whose address never changes. */
const struct clock_guard *control_raft_clocks(const struct control_raft *member);

/** Returns the identity of the data directory. */
uint64_t control_raft_disk(const struct control_raft *member);

/** Returns why data_dir is in a volatile place, with the remedy after a semicolon, or "". */
const char *control_raft_directory_warning(const struct control_raft *member);

/** Returns true once for each lasting loss of the leader. */
bool control_raft_take_leader_lost(struct control_raft *member);

/** Sets the function that carries the member's messages; see rp_raft_ops.send. */
void control_raft_set_sender(struct control_raft *member,
	bool (*send)(void *ctx, uint64_t node, struct rp_span message), void *ctx);
