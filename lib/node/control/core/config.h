/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* What the process prepares for the control thread before it calls rp_control_create(). */

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <node/conf/conf.h>
#include <cluster/membership/node_record.h>
#include <dataplane/shard/datapath.h>
#include <net/port/port.h>
#include <model/record.h>
#include <dataplane/ring/clock.h>
#include <dataplane/ring/ring.h>

struct rp_control_data;
struct rp_shard;

/** Notifications for the process that contains the node. Each callback may be NULL. */
struct rp_control_events {
	/** A new node waits for its peers. The call repeats every second, and borrows `reason`. */
	void (*waiting)(void *ctx, const char *reason);
	/** The start is recovering durable queues, and has read or written `bytes` so far. */
	void (*recovering)(void *ctx, uint64_t bytes);
	/**
	 * The node accepts writes. `alone` is true if the node found no peer to synchronize with.
	 */
	void (*ready)(void *ctx, bool alone);
	void (*node_state)(void *ctx, uint64_t node, enum rp_node_state state);
	void (*reconfigured)(void *ctx);
	void (*reloading)(void *ctx); /**< a reload begins */
	/** a reload has ended; `applied` is false if the reload failed */
	void (*reloaded)(void *ctx, bool applied);
	void (*stopping)(void *ctx);
	void *ctx;
};

/**
 * The arguments of rp_control_create(). Pointers are borrowed until rp_control_destroy(), except
 * for the secrets.
 */
struct rp_control_config {
	/**
	 * The configuration at startup. An unavailable default of nats.listen is removed from it.
	 */
	struct rp_conf *conf;
	/** The command line from which a reload reads the configuration again. */
	struct rp_conf_source source;
	/**
	 * Called after a reload, so that the process can apply its own options, such as logging.
	 * May be NULL.
	 */
	void (*reconfigured)(const struct rp_conf *conf);
	bool process_exits;  /**< the process exits as soon as the node is destroyed */
	bool no_signals;     /**< do not handle SIGTERM, SIGINT and SIGHUP */
	bool lacks_disk_cpu; /**< as in struct rp_conf_plan */
	struct rp_control_events events;
	struct rp_node_record self; /**< the record that this node publishes to its peers */
	uint8_t cluster_uuid[RP_UUID_BYTES];
	bool has_cluster;		      /**< false for a standalone node */
	struct rp_control_data *data;	      /**< the data directory; NULL in broadcast mode */
	const void *secret, *secret_previous; /**< copied; NULL if not configured */
	size_t secret_length, secret_previous_length;
	/**
	 * How packets reach the shard of their link, as text for `ringpostctl links`: over all
	 * ports, and for each port.
	 */
	const char *placement, *port_placement[RP_DATAPATH_PORTS_MAX];
	bool transport_tcp, transport_ktcp;
	struct rp_ring_set *rings;
	/**
	 * The node's self.shards shards, to which components add protocols. The shards must start
	 * after rp_control_listen(). NULL in tests without shards.
	 */
	struct rp_shard *const *shards;
	/** the shards' clock, which the control thread keeps up to date */
	struct rp_clock *clock;
	struct rte_mempool *pool;	/**< mbufs for ring messages */
	struct rte_mempool *frame_pool; /**< mbufs for frames; used only for metrics */
	struct rte_mempool *tap_pool;	/**< blocks of captured packets; NULL without ports */
	struct rp_port *const *ports;
	uint32_t port_count;
	uint64_t port_shards; /**< bit mask of the shards that poll a port */
	uint32_t link_shard;  /**< the shard that knows the state of every link */
	const char *peer_url; /**< the URL at which peers should dial this node, or "" */
	/**
	 * the host in listen_peer_urls that stands for all addresses of this host, or NULL or ""
	 */
	const char *wildcard_host;
};

/** The TLS configurations of each shard's links. All pointers are NULL if links.tls is off. */
struct rp_control_link_tls {
	struct rp_tls_config *client[RP_SHARDS_MAX], *server[RP_SHARDS_MAX];
};

/**
 * Loads the peer certificates for the links. Each shard gets its own configurations, because only
 * one thread may use a configuration.
 *
 * @param shards The number of shards.
 * @param tls Receives the configurations. Release the configurations
 *   with rp_control_link_tls_free().
 * @return 0, or -errno with a message in `error`. A failure leaves nothing to free.
 */
int rp_control_link_tls_load(const struct rp_conf *conf, uint32_t shards,
	struct rp_control_link_tls *tls, char *error, size_t error_size);

/**
 * Releases every shard's client and server configuration in `tls`, and zeroes the struct. The
 * caller keeps the struct itself.
 */
void rp_control_link_tls_free(struct rp_control_link_tls *tls);

/**
 * Opens and locks data_dir, and finds the identity of the node unless that depends on the peers.
 * Any thread may call this function.
 *
 * @param node,cluster Receive the UUIDs, unless rp_control_data_is_new() is true afterwards.
 * @return The value for rp_control_config.data, or NULL with a message in `error`. errno is then
 *   EPROTO if this release does not support the version of the data, or else EINVAL.
 */
struct rp_control_data *rp_control_data_open(const struct rp_conf *conf,
	uint8_t node[RP_UUID_BYTES], uint8_t cluster[RP_UUID_BYTES], char *error,
	size_t error_size);

/** Returns true if the directory has no identity yet. */
bool rp_control_data_is_new(const struct rp_control_data *data);

/**
 * Returns true if rp_control_data_wait() must follow, because the directory is new, or is older
 * than any cluster that this release can join.
 */
bool rp_control_data_must_wait(const struct rp_control_data *data, const struct rp_conf *conf);

/** The arguments of rp_control_data_wait(). */
struct rp_control_wait {
	struct rp_span secret;	   /**< `data` is NULL without a secret */
	const char *wildcard_host; /**< as in struct rp_control_config, but not NULL */
	bool no_signals;	   /**< do not handle SIGTERM, SIGINT and SIGHUP */
	struct rp_control_events events;
};

/**
 * Blocks until a new node may found or join a cluster, and gives the directory its identity. A node
 * with old data blocks until a majority of its cluster runs a release that can be its peer. The
 * node's listeners report the reason for the wait. Call this function before rp_control_create().
 *
 * @param node,cluster Receive the UUIDs.
 * @return 0, or with a message in `error`: -EINTR if a signal has stopped the node, -EADDRNOTAVAIL
 *   if a listener cannot be opened, -EPROTO if a member runs an older version, or -EINVAL.
 */
int rp_control_data_wait(struct rp_control_data *data, const struct rp_conf *conf,
	const struct rp_control_wait *options, uint8_t node[RP_UUID_BYTES],
	uint8_t cluster[RP_UUID_BYTES], char *error, size_t error_size);

/** Releases the data directory after rp_control_destroy(). Accepts NULL. */
void rp_control_data_close(struct rp_control_data *data);

/**
 * Tests that a member could start from data_dir, without changing the directory and without asking
 * another member. Any thread may call this function.
 *
 * @return 0, or with a message in `error`: -EBUSY if a node is running in the directory, whose
 *   contents are then not tested, or the negated errno of rp_control_data_open().
 */
int rp_control_data_check(const struct rp_conf *conf, char *error, size_t error_size);
