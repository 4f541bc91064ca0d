/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The state of the control thread: a few objects that all components share, followed by the state
 * of each component. A component's header describes its state, and only that component writes that
 * state. All functions run on the control thread.
 */

#include <stdatomic.h>
#include <stdlib.h>
#include <time.h>

#include <api/services/services.h>
#include <base/util/assert.h>
#include <base/util/glob.h>
#include <base/util/hmap.h>
#include <base/util/list.h>
#include <base/util/mailbox.h>
#include <node/admin/admin.h>
#include <node/control/core/broker_host.h>
#include <node/control/catalog/catalog.h>
#include <node/control/control.h>
#include <node/control/lifecycle/drain.h>
#include <node/control/raft/durable.h>
#include <node/control/clients/etcd_backend.h>
#include <node/control/lifecycle/housekeeping.h>
#include <node/control/clients/listeners.h>
#include <node/control/clients/local_client.h>
#include <node/control/cluster/members.h>
#include <node/control/cluster/peers.h>
#include <node/control/monitor/prometheus.h>
#include <node/control/security/proof.h>
#include <node/control/core/grpc_services.h>
#include <node/control/raft/raft.h>
#include <node/control/clients/rmb.h>
#include <node/control/raft/safety.h>
#include <node/control/lifecycle/stop.h>
#include <node/control/security/tls.h>

/** The hash maps of pending operations have 2^CONTROL_PENDING_BITS chains. */
#define CONTROL_PENDING_BITS 12

struct rp_control {
	/* Shared by all components. */
	const struct rp_conf *conf;	 /**< the configuration in force */
	struct rp_control_config config; /**< its secrets point into `secrets` */
	uint64_t cluster_id;		 /**< the cluster UUID, folded to etcd's 64 bits */
	uint64_t started_ns;		 /**< loop time at which rp_control_run() was called */
	struct rp_loop *loop;
	struct rp_ring_endpoint *end; /**< this thread's end of the rings to the shards */
	struct rp_broker *broker;
	struct rp_grpc_server *server;
	struct rp_api *api;
	struct rp_admin *admin;
	struct rp_snapshots snapshots;

	/* The event loop (control.c). */
	const struct control_component *const *components;
	size_t component_count;
	struct rp_loop_fd ring_watch;
	struct rp_loop_signals signals;
	struct rp_mailbox mailbox;  /**< any thread may post to the mailbox */
	void (*wake_fn)(void *ctx); /**< see rp_control_on_wake() */
	void *wake_ctx;
	_Atomic bool
		woken; /**< set by any thread; the event loop clears the flag and calls wake_fn */

	/* The state of each component. */
	struct control_broker_host broker_host;
	struct rp_conf *conf_loaded; /**< reload.c: owns `conf` after the first reload */
	struct control_catalog catalog;
	struct control_drain drain;
	struct control_local_client client;
	struct control_etcd_backend etcd_backend;
	struct control_health *health;
	struct control_housekeeping housekeeping;
	struct control_listeners listeners;
	struct control_members members;
	struct control_nats *nats; /**< NULL if nats.listen is empty */
	struct control_peers peers;
	struct rp_policy *policy;
	struct control_prometheus prometheus;
	struct control_proofs proofs;
	struct control_raft raft;
	struct control_durable durable;
	struct rp_rmb *rmb; /**< NULL if store.twin is 0 */
	struct control_safety safety;
	struct rp_ring_secrets secrets;
	struct control_services services;
	struct rp_shm *shm;
	struct control_sinks *sinks;
	struct control_stop stop;
	struct control_tls tls;
};

/** Returns the loop time and the wall-clock time, in the form that the broker takes. */
static inline struct rp_repl_now control_now(const struct rp_control *ctl)
{
	struct timespec ts;

	clock_gettime(CLOCK_REALTIME, &ts);
	return (struct rp_repl_now){
		.ns = rp_loop_now_ns(ctl->loop),
		.wall_us = (uint64_t)ts.tv_sec * 1000000 + (uint64_t)ts.tv_nsec / 1000,
	};
}

/**
 * Schedules a run of the broker in this loop iteration. Call this function after giving the broker
 * work.
 */
static inline void control_kick(struct rp_control *ctl)
{
	rp_loop_task_post(ctl->loop, &ctl->broker_host.task);
}

/** Returns true once the stores can serve clients. Raft mode has two stores. */
static inline bool control_stores_are_ready(const struct rp_control *ctl)
{
	return rp_repl_ready(rp_broker_repl(ctl->broker)) && (!ctl->raft.kv || ctl->raft.serving);
}

/** Reports that a store has become ready. The node is ready when the shards have the definitions.
 */
static inline void control_on_store_ready(struct rp_control *ctl)
{
	rp_loop_task_post(ctl->loop, &ctl->catalog.start_task);
}

/** Returns true once the node serves clients. */
static inline bool control_is_ready(const struct rp_control *ctl)
{
	return ctl->catalog.ready && control_stores_are_ready(ctl);
}

/** Returns the store of the ordinary keys, the leases and the users. */
static inline struct rp_kv *control_keys(const struct rp_control *ctl)
{
	return ctl->raft.kv ? ctl->raft.kv : rp_broker_kv(ctl->broker);
}

/** Returns true if a key or a whole range lies below /q/ or /queue/. */
static inline bool control_key_is_for_queues(struct rp_span key, struct rp_span end)
{
	if (end.length > 0)
		return rp_route_range_classify(key.data, key.length, end.data, end.length) ==
		       RP_RANGE_INSIDE;
	return (key.length >= 3 && memcmp(key.data, "/q/", 3) == 0) ||
	       (key.length >= 7 && memcmp(key.data, "/queue/", 7) == 0);
}

/** Returns true if Raft mode keeps a key or a whole range in the broker's store. */
static inline bool control_key_is_second(
	const struct rp_control *ctl, struct rp_span key, struct rp_span end)
{
	bool ends_in_nodes = end.length == 0 || rp_kv_is_node_record(end) ||
			     (end.length == RP_KV_NODES_PREFIX_BYTES &&
				     memcmp(end.data, RP_KV_NODES_END, end.length) == 0);

	return control_key_is_for_queues(key, end) ||
	       (rp_kv_is_node_record(key) && ends_in_nodes) ||
	       (ctl->policy && rp_policy_limits_leaving(ctl->policy) &&
		       rp_policy_is_confined(ctl->policy, key, end));
}

/** Returns the prefix that divides a range between the two stores of Raft mode, or NULL. */
static inline const char *control_dividing_prefix(
	const struct rp_control *ctl, struct rp_span key, struct rp_span end)
{
	return ctl->raft.kv && end.length > 0 && !control_key_is_second(ctl, key, end)
		       ? rp_policy_dividing_prefix(ctl->policy, key, end)
		       : NULL;
}

/** Returns the store that serves a key, or a range without a control_dividing_prefix(). */
static inline struct rp_kv *control_store(
	const struct rp_control *ctl, struct rp_span key, struct rp_span end)
{
	return ctl->raft.kv && !control_key_is_second(ctl, key, end) ? ctl->raft.kv
								     : rp_broker_kv(ctl->broker);
}

/** Returns true from the start of a drain until its cancellation. */
static inline bool control_is_draining(const struct rp_control *ctl)
{
	return ctl->drain.state > CONTROL_DRAIN_ASKING;
}

/** Returns true once a stop has closed the listeners. */
static inline bool control_is_stopping(const struct rp_control *ctl)
{
	return ctl->stop.state >= CONTROL_STOP_TRANSFERRING;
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
