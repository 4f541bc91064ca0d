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
#include <node/control/stop.h>
#include <node/control/tls.h>

/** The hash maps of pending operations have 2^CTL_PENDING_BITS chains. */
#define CTL_PENDING_BITS 12

/* Tokens of snapshot requests to shards. The Admin service uses RP_ADMIN_TOKEN_MIN and above. */
#define CTL_TOKEN_SNAPSHOT 1
#define CTL_TOKEN_HEALTH 2

/** A write that etcd waits for. */
struct ctl_write {
	struct rp_hmap_node by_token;
	rp_etcd_done_fn done;
	void *done_ctx;
};

/** What a program that has the node inside waits for (ctl_embed.c). */
struct ctl_embed {
	struct rp_hmap ops, consumers;
	struct rp_list calls, finished, waiting, watches, all_consumers;
	uint64_t token_last;
	struct rp_loop_task task, again;
	struct rp_loop_timer retry;
};

/** In tokens and handles of ctl_embed.c; those of the services have it not. */
#define CTL_EMBED_FLAG (1ull << 62)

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
	struct ctl_bus *bus;
	struct rp_conf *conf_loaded; /**< reload.c: owns `conf` after the first reload */
	struct ctl_drain drain;
	struct ctl_embed embed;
	struct ctl_health *health;
	struct ctl_housekeeping housekeeping;
	struct ctl_listeners listeners;
	struct ctl_members members;
	struct ctl_peers peers;
	struct rp_policy *policy;
	struct ctl_prometheus prometheus;
	struct ctl_proofs proofs;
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

/* ctl_deliver.c */
/** 0: rp_broker_unary_result() follows. -ENOTSUP: DeliverOne is to be used. */
int ctl_deliver_send(struct ctl_peer *p, struct rp_span frame, uint64_t token);
/** The channel goes: what is not answered has failed. */
void ctl_deliver_end(struct ctl_peer *p);

/* ctl_etcd.c */
#define CTL_TEXT_NOT_READY RP_ETCD_TEXT_NOT_READY
#define CTL_TEXT_RESERVED "ringpost: keys under /_ringpost/ are written by the nodes only"
/** Keys that the node itself writes; clients read them. */
bool ctl_key_is_reserved(struct rp_span key);
/** Logs how a cluster differs from etcd, once the node has peers. */
void ctl_broadcast_warn(struct rp_ctl *ctl);
void ctl_etcd_backend(struct rp_ctl *ctl, struct rp_etcd_backend *backend);
void ctl_queue_answer(void *ctx, uint64_t token, const struct rp_broker_answer *answer);
int ctl_deliver(void *ctx, uint64_t consumer, const struct rp_broker_delivery *delivery);
void ctl_withdraw(
	void *ctx, uint64_t consumer, uint64_t idx, struct rp_span tail, int64_t revision);
void ctl_consumer_end(void *ctx, uint64_t consumer, const char *reason, bool reconnect);
void ctl_write_done(void *ctx, uint64_t token, const struct rp_kv_result *result);
void ctl_writes_free(struct rp_ctl *ctl);

/* ctl_process.c */
void ctl_process_backend(struct rp_ctl *ctl, struct rp_etcd_process_backend *backend);
void ctl_run_answer(void *ctx, uint64_t run, enum rp_qstatus status, const char *message);
void ctl_run_event(void *ctx, uint64_t run, const struct rp_broker_run_event *event);

/* ctl_embed.c: true where it was about one of its own */
bool ctl_embed_answer(struct rp_ctl *ctl, uint64_t token, const struct rp_broker_answer *a);
bool ctl_embed_deliver(
	struct rp_ctl *ctl, uint64_t handle, const struct rp_broker_delivery *d, int *rc);
bool ctl_embed_withdraw(struct rp_ctl *ctl, uint64_t handle, uint64_t idx);
bool ctl_embed_end(struct rp_ctl *ctl, uint64_t handle, const char *reason);
struct rp_ctl_consumer_ops;
/** As rp_ctl_consume(), of any queue: a ClickHouse queue has no consumer but its sink. */
struct rp_ctl_consumer *ctl_consume_own(struct rp_ctl *ctl, struct rp_span queue,
	const uint8_t *uuid, const char *fields, int64_t start_revision,
	const struct rp_ctl_consumer_ops *ops, void *ctx);

/* ctl_bus.c: what is asked of queues, wherever they are */
int ctl_queue_op(struct rp_ctl *ctl, const struct rp_broker_queue_op *op, uint64_t token);
int ctl_consumer_open(struct rp_ctl *ctl, uint64_t handle, struct rp_span name, uint32_t hash,
	const uint8_t uuid[RP_UUID_BYTES], int64_t start_revision, int64_t *revision);
void ctl_consumer_close(struct rp_ctl *ctl, uint64_t handle, enum rp_queue_close how);
void ctl_consumer_room(struct rp_ctl *ctl, uint64_t handle);
/** Whether the queue rides on the message bus. */
bool ctl_bus_rides(struct rp_ctl *ctl, struct rp_span name);
/** The same, as struct rp_broker_ops has it. */
bool ctl_queue_rides(void *ctx, struct rp_span name);
/** Its consumers end, and what they held goes back. */
void ctl_bus_end_all(struct rp_ctl *ctl, const char *reason);
void ctl_bus_metrics(struct rp_ctl *ctl, struct rp_metrics *m);
/** ctl_bus_route.c: answers Admin.Route of a queue that rides on the bus. */
void ctl_bus_route(struct rp_ctl *ctl, struct rp_grpc_call *call, const char *queue);
/** False: that call is none of its. */
bool ctl_bus_route_cancel(struct rp_ctl *ctl, const struct rp_grpc_call *call);
int ctl_bus_admin_register(struct rp_admin *admin);
/** Returns the number of messages of `backend: store` queues that exist only in this process. */
uint64_t ctl_bus_messages_in_memory(struct rp_ctl *ctl);
extern const struct ctl_component ctl_bus_component, ctl_local_client_component;
