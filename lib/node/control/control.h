/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The control thread: the event loop, the gRPC server with the etcd services, the channels to
 * peers, and the control engine, joined to the shards by the rings.
 *
 *   1. rp_control_create() on the control thread, with rings, pool and ports made; the shards may
 * be launched before or after it.
 *   2. rp_control_listen(), then rp_control_run(): it returns when a signal has ended the node and
 * the shards have drained (or stop.grace_ms is over).
 *   3. The shards are stopped by the caller; then rp_control_destroy().
 */

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <node/conf/conf.h>
#include <cluster/membership/node_record.h>
#include <node/shard/engine.h>
#include <net/port/port.h>
#include <model/record.h>
#include <node/ring/clock.h>
#include <node/ring/ring.h>

struct rp_control;
struct rp_loop;
struct rp_grpc_server;

#define RP_CONTROL_ERROR_SIZE 512

/** What happens to the node, for a program that has it inside; each may be NULL. */
struct rp_control_events {
	void (*ready)(void *ctx, bool alone);
	void (*node_state)(void *ctx, uint64_t node, enum rp_node_state state);
	void (*reconfigured)(void *ctx);
	void (*reloading)(void *ctx);		   /**< a reload begins */
	void (*reloaded)(void *ctx, bool applied); /**< a reload has ended, or has failed */
	void (*stopping)(void *ctx);
	void *ctx;
};

struct rp_control_config {
	const struct rp_conf *conf; /**< borrow */
	/** Where it came from, so that SIGHUP and Admin.Reload can read it again. borrow */
	struct rp_conf_source source;
	/** A reload was done: what the process has of its own, as its log, follows. May be NULL. */
	void (*reconfigured)(const struct rp_conf *conf);
	bool process_exits; /**< the process exits as soon as the node is destroyed */
	bool no_signals;    /**< the program keeps SIGTERM, SIGINT and SIGHUP for itself */
	struct rp_control_events events;
	struct rp_node_record self; /**< node, boot, link endpoints, shards */
	uint8_t cluster_uuid[RP_UUID_BYTES];
	bool has_cluster;		      /**< false: peers with nobody */
	const void *secret, *secret_previous; /**< copied; NULL = none */
	size_t secret_length, secret_previous_length;
	/** Of flows on shards, for people, of all ports together and of each: borrow */
	const char *placement, *port_placement[RP_ENGINE_PORTS_MAX];
	bool transport_tcp, transport_ktcp;
	struct rp_ring_set *rings;	/**< borrow */
	struct rp_clock *clock;		/**< borrow; published from here */
	struct rte_mempool *pool;	/**< borrow: of messages */
	struct rte_mempool *frame_pool; /**< borrow: of headers; only its gauges */
	struct rte_mempool *tap_pool;	/**< borrow: blocks of a capture; NULL without ports */
	struct rp_port *const *ports;	/**< borrow */
	uint32_t port_count;
	uint64_t port_shards; /**< bit of each shard that polls a queue of some port */
	uint32_t link_shard;  /**< the shard that knows the state of every link */
	const char *peer_url; /**< borrow: where peers should dial this node; "" if nowhere */
};

/** Of links.tls, of each shard; NULL where TLS is off. */
struct rp_control_link_tls {
	struct rp_tls_config *client[RP_SHARDS_MAX], *server[RP_SHARDS_MAX];
};
/**
 * What the peers' certificates hold now: one of each a shard, since one thread at a time uses a
 * configuration. 0 or -errno with `error` filled and nothing to be freed.
 */
int rp_control_link_tls_load(const struct rp_conf *conf, uint32_t shards,
	struct rp_control_link_tls *tls, char *error, size_t error_size);
/** Gives back the references that are left in it. */
void rp_control_link_tls_free(struct rp_control_link_tls *tls);

/** NULL with `error` filled. */
struct rp_control *rp_control_create(
	const struct rp_control_config *config, char *error, size_t error_size);
/** NULL is fine. */
void rp_control_destroy(struct rp_control *ctl);
/** Opens the client and admin listeners. 0, or -errno with `error` filled. */
int rp_control_listen(struct rp_control *ctl, char *error, size_t error_size);
/** The port of the first client listener. */
uint16_t rp_control_client_port(const struct rp_control *ctl);
/** Until a signal (SIGTERM, SIGINT) or rp_control_request_stop(). Returns an enum rp_exit. */
int rp_control_run(struct rp_control *ctl);
/** Any thread, and a signal handler. */
void rp_control_request_stop(struct rp_control *ctl);
struct rp_loop *rp_control_loop(struct rp_control *ctl);
/** For services of the program that has the node inside; before rp_control_run(). */
struct rp_grpc_server *rp_control_server(struct rp_control *ctl);

/**
 * Returns the number of messages that the control thread stores in memory, and that a stop would
 * lose. Messages in the shards are not included. Call it on the control thread.
 */
uint64_t rp_control_messages_in_memory(struct rp_control *ctl);
