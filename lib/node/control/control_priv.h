/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The state of the control thread: a few objects that all components share, followed by the state
 * of each component. A component's header describes its state, and only that component writes it.
 * All functions run on the control thread.
 */

#include <stdatomic.h>
#include <stdlib.h>
#include <time.h>

#include <api/job/job.h>
#include <base/util/assert.h>
#include <base/util/hmap.h>
#include <base/util/list.h>
#include <node/admin/admin.h>
#include <node/control/broker_host.h>
#include <node/control/control.h>
#include <node/control/drain.h>
#include <node/control/housekeeping.h>
#include <node/control/listeners.h>
#include <node/control/members.h>
#include <node/control/peers.h>
#include <node/control/prometheus.h>
#include <node/control/proof.h>
#include <node/control/grpc_services.h>
#include <node/control/redis.h>
#include <node/control/stop.h>
#include <node/control/tls.h>

/** The hash maps of pending operations have 2^CTL_PENDING_BITS chains. */
#define CTL_PENDING_BITS 12

/** A write that etcd waits for. */
struct ctl_write {
	struct rp_hmap_node by_token;
	rp_etcd_done_fn done;
	void *done_ctx;
};

/** What a program that has the node inside waits for (ctl_local_client.c). */
struct ctl_local_client {
	struct rp_hmap consumers;
	struct rp_list calls, finished, waiting, watches, all_consumers;
	struct rp_loop_task task, again;
	struct rp_loop_timer retry;
};

struct rp_ctl {
	/* Shared by all components. */
	const struct rp_conf *conf;  /**< the configuration in force */
	struct rp_ctl_config config; /**< its secrets point into `secrets` */
	uint64_t cluster_id;	     /**< the cluster UUID, folded to etcd's 64 bits */
	uint64_t started_ns;	     /**< loop time at which rp_ctl_run() was called */
	struct rp_loop *loop;
	struct rp_ring_endpoint *end; /**< this thread's end of the rings to the shards */
	struct rp_broker *broker;
	struct rp_grpc_server *server;
	struct rp_etcd *etcd;
	struct rp_admin *admin;
	struct rp_snapshots snapshots;

	/* The event loop (control.c). */
	const struct ctl_component *const *components;
	size_t component_count;
	struct rp_loop_fd ring_watch;
	struct rp_loop_signals signals;
	void (*wake_fn)(void *ctx); /**< see rp_ctl_on_wake() */
	void *wake_ctx;
	_Atomic bool woken; /**< set by any thread; the event loop clears it and calls wake_fn */

	/* The state of each component. */
	struct ctl_broker_host broker_host;
	struct rp_conf *conf_loaded; /**< reload.c: owns `conf` after the first reload */
	struct ctl_drain drain;
	struct ctl_local_client client;
	struct ctl_health *health;
	struct ctl_housekeeping housekeeping;
	struct ctl_listeners listeners;
	struct ctl_members members;
	struct ctl_peers peers;
	struct rp_policy *policy;
	struct ctl_prometheus prometheus;
	struct ctl_proofs proofs;
	struct ctl_redis redis;
	struct rp_ring_secrets secrets;
	struct ctl_services services;
	struct ctl_sinks *sinks;
	struct ctl_stop stop;
	struct ctl_tls tls;

	/* The backends of the etcd and job services. */
	struct rp_etcd_backend backend;
	struct rp_etcd_process_backend process_backend;
	struct rp_hmap writes;
	uint64_t write_token_last;
	bool broadcast_warned;
};

/** Returns the loop time and the wall-clock time, in the form that the broker takes. */
static inline struct rp_repl_now ctl_now(const struct rp_ctl *ctl)
{
	struct timespec ts;

	clock_gettime(CLOCK_REALTIME, &ts);
	return (struct rp_repl_now){
		.ns = rp_loop_now_ns(ctl->loop),
		.wall_us = (uint64_t)ts.tv_sec * 1000000 + (uint64_t)ts.tv_nsec / 1000,
	};
}

/** Schedules a run of the broker in this loop iteration. Call it after giving the broker work. */
static inline void ctl_kick(struct rp_ctl *ctl)
{
	rp_loop_task_post(ctl->loop, &ctl->broker_host.task);
}

/** Returns true from the start of a drain until its cancellation. */
static inline bool ctl_is_draining(const struct rp_ctl *ctl)
{
	return ctl->drain.state != CTL_DRAIN_OFF;
}

/** Returns true once a stop has closed the listeners. */
static inline bool ctl_is_stopping(const struct rp_ctl *ctl)
{
	return ctl->stop.state >= CTL_STOP_TRANSFERRING;
}

/** Returns an empty hash map for pending operations. The caller frees its `chains`. */
static inline struct rp_hmap ctl_map_new(void)
{
	struct rp_hmap map = {
		.chains = calloc(1u << CTL_PENDING_BITS, sizeof(struct rp_hmap_node *)),
		.bits = CTL_PENDING_BITS};

	RP_ASSERT(map.chains != NULL);
	return map;
}

/* ctl_etcd.c */
#define CTL_TEXT_NOT_READY RP_ETCD_TEXT_NOT_READY
#define CTL_TEXT_RESERVED "ringpost: keys under /_ringpost/ are written by the nodes only"
/** Keys that the node itself writes; clients read them. */
bool ctl_key_is_reserved(struct rp_span key);
/** Logs how a cluster differs from etcd, once the node has peers. */
void ctl_broadcast_warn(struct rp_ctl *ctl);
void ctl_etcd_backend(struct rp_ctl *ctl, struct rp_etcd_backend *backend);
void ctl_write_done(void *ctx, uint64_t token, const struct rp_kv_result *result);
void ctl_writes_free(struct rp_ctl *ctl);

/* local_client.c */
struct rp_ctl_consumer_ops;
/** As rp_ctl_consume(), of any queue: a ClickHouse queue has no consumer but its sink. */
struct rp_ctl_consumer *ctl_consume_any(struct rp_ctl *ctl, struct rp_span queue,
	const uint8_t *uuid, const char *fields, int64_t start_revision,
	const struct rp_ctl_consumer_ops *ops, void *ctx);

extern const struct ctl_component ctl_local_client_component;
