/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The environment of the control thread: the configuration, the event loop and the components.
 * Every component and every module gets this struct, and finds its neighbours in it.
 */

#include <stdlib.h>
#include <string.h>
#include <time.h>

#include <base/loop/loop.h>
#include <base/util/alloc.h>
#include <base/util/hmap.h>
#include <base/util/list.h>
#include <base/util/log.h>
#include <cluster/broadcast/broadcast.h>
#include <cluster/raft/raft.h>
#include <node/control/core/component.h>
#include <node/control/core/config.h>

/** The hash maps of pending operations have 2^CONTROL_PENDING_BITS chains. */
#define CONTROL_PENDING_BITS 12

/**
 * Allocates a component's struct. The arguments fill the first fields, and the rest is zeroed. An
 * unoptimized build makes a copy on the stack, so the macro does not suit a large struct.
 */
#define CONTROL_NEW(type, ...) \
	((type *)memcpy(rp_zalloc(sizeof(type)), &(type){__VA_ARGS__}, sizeof(type)))

/**
 * The status that the Raft member (node/control/raft/raft.h) publishes. All fields are 0 in
 * broadcast mode, so the components work alike in both modes.
 */
struct control_raft_view {
	struct rp_kv *kv; /**< the replicated store */
	const struct rp_raft_status *status;
	bool ready;	      /**< the store has been current at some time since the start */
	bool serving;	      /**< the node is ready, or has restored its users without a leader */
	bool handing_over;    /**< the node is stopping, and waits for another member to lead */
	bool lacks_majority;  /**< the cluster has been unable to commit for some seconds */
	bool snapshot_failed; /**< the last snapshot could not be saved */
	uint64_t slow_ns; /**< the longest recent write to the log if that was slow, or else 0 */
	int exit_status;  /**< an enum rp_exit; set when the member can no longer take part */
};

struct control_env {
	/** the configuration in force; a reload replaces the pointer */
	const struct rp_conf *conf;
	/**
	 * The node's settings without the secrets, which secrets.h holds. In `self`, the queue
	 * proxy host updates the name and the zone, and the NATS module removes a default
	 * address that is unavailable.
	 */
	struct rp_control_config config;
	uint64_t cluster_id; /**< the cluster UUID, folded to etcd's 64 bits */
	uint64_t started_ns; /**< loop time at which rp_control_run() was called */
	struct rp_loop *loop;
	struct rp_ring_endpoint *end; /**< this thread's end of the rings to the shards */
	const struct control_components *components; /**< the hooks, in starting order */

	/*
	 * The components, in the order of their creation. A component uses only those above it, and
	 * test/lint/test_components.py checks that. A module may use all of them.
	 */
	struct control_queue_proxy_host *host;
	struct rp_snapshots *snapshots;
	struct control_secrets *secrets;
	struct control_raft *member;
	const struct control_raft_view *raft;
	struct control_stores *stores;
	struct control_phase *phase;
	struct control_modules *modules;
	struct control_services *services;
	struct control_limits *limits;
	struct control_tls *tls;
	struct control_auth *auth;
	struct control_proofs *proofs;
	struct control_members *members;
	struct control_peers *peers;
	struct control_policy *policy;
	struct control_raft_transport *raft_transport;
	struct control_durable *durable;
	struct control_raft_backend *raft_backend;
	struct control_catalog *catalog;
	struct control_safety *safety;
	struct control_writer *writer;
	struct control_peer_service *peer_service;
	struct control_listeners *listeners;
	struct control_local_client *client;
	struct control_logins *logins;
	struct control_health *health;
	struct control_etcd_backend *etcd_backend;
	struct control_metrics *metrics;
	struct control_drain *drain;
	struct control_stop *stop;
	struct control_reload *reload;
	struct control_housekeeping *housekeeping;
	struct control_admin_backend *admin_backend;
};

/** Returns the loop time and the wall-clock time, in the form that the queue proxy takes. */
static inline struct rp_repl_now control_now(const struct control_env *env)
{
	struct timespec ts;

	clock_gettime(CLOCK_REALTIME, &ts);
	return (struct rp_repl_now){
		.ns = rp_loop_now_ns(env->loop),
		.wall_us = (uint64_t)ts.tv_sec * 1000000 + (uint64_t)ts.tv_nsec / 1000,
	};
}

/** Returns an empty hash map for pending operations. The caller frees its `chains`. */
static inline struct rp_hmap control_map_new(void)
{
	struct rp_hmap map = {
		.chains = calloc(1u << CONTROL_PENDING_BITS, sizeof(struct rp_hmap_node *)),
		.bits = CONTROL_PENDING_BITS};

	RP_ASSERT(map.chains != NULL);
	return map;
}
