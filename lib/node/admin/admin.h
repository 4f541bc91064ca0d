/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The Admin service (proto/ringpost/v1/admin.proto), which `ringpostctl` calls to inspect and
 * operate a node.
 *
 * The service reads the queue proxy, the shards' snapshots and the ports directly. For everything
 * that belongs to the control thread's own components, such as drain, reload and health, the
 * service calls struct rp_admin_ops. All functions and callbacks run on the control thread.
 */

#include <api/services/services.h>
#include <api/grpc/client.h>
#include <api/grpc/server.h>
#include <base/loop/loop.h>
#include <net/port/port.h>
#include <node/admin/snapshots.h>
#include <node/queue_proxy/queue_proxy.h>
#include <node/conf/conf.h>
#include <node/metrics/metrics.h>

struct rp_admin;

struct rp_catalog;
struct rp_raft_server;
struct rp_raft_status;
struct rp_restart_report;

/** The parts of the node's state that change while the node runs. */
struct rp_admin_node_state {
	/** "ready", "degraded", "unhealthy", "not ready", "draining", "drained" or "stopping". */
	const char *name;
	bool draining, stopping;
	uint64_t started_ns;		   /**< loop time at which the node began to serve */
	const char *peer_url;		   /**< the URL at which peers dial this node, or "" */
	const struct rp_raft_status *raft; /**< NULL in broadcast mode */
	uint8_t cluster_version;
};

/** One active health condition of the node, a port or a peer. */
struct rp_admin_condition {
	const char *name;
	bool fails_readiness;
	const char *message; /**< names the object, the cause and the remedy */
	uint64_t since_ns;   /**< loop time at which the fault was first seen */
	uint64_t lost_peer;  /**< the peer to which a link or a path is down, or 0 */
	/** The port that is down, or through which `lost_peer` gets no packets; otherwise -1. */
	int port;
};

/** The durable queues of a cluster that is near its limit. */
struct rp_admin_crowding {
	uint64_t count, limit;
	char prefix[RP_NAME_BYTES_MAX + 1]; /**< the commonest prefix of the names */
	uint64_t prefix_count;
};

/** The work that remains on a node that drains. */
struct rp_admin_drain_progress {
	uint32_t queues;       /**< queues that this node still dispatches */
	uint32_t messages;     /**< messages that this node still stores */
	uint32_t consumers;    /**< consumers and workers that are connected to this node */
	uint32_t peers_online; /**< peers that could take over the queues */
	bool is_asking;	  /**< the drain has not started, and awaits the check for a safe stop */
	bool lacks_space; /**< `obstacle` names a queue that fits on no other node */
	/** As in DrainReply. The strings are valid until the next loop iteration. */
	const char *obstacle, *warning;
};

/** The options of a drain. */
enum rp_drain_flag {
	RP_DRAIN_EXIT = 1,  /**< the node stops when the drain is complete */
	RP_DRAIN_FORCE = 2, /**< the drain goes ahead even if a stop is not safe */
	RP_DRAIN_WAIT = 4,  /**< the node waits for a safe stop, instead of refusing the drain */
};

/** The outcome of a reload. Free `report` and `changes` with their own functions. */
struct rp_admin_reload {
	bool done; /**< false if `report` contains an error; nothing has changed in that case */
	struct rp_conf_report report;
	struct rp_conf_changes changes;
};

/** Receives a warning of Admin.Diagnose. The remedy follows the last semicolon of `text`. */
typedef void (*rp_admin_warning_fn)(void *arg, const char *check, const char *text);

/** The operations that the service needs. Every callback receives config.ctx. */
struct rp_admin_ops {
	/** Schedules a run of the queue proxy, after the service has given the queue proxy work. */
	void (*kick)(void *ctx);
	/** Returns the current time in the form that the queue proxy takes. */
	struct rp_repl_now (*now)(void *ctx);
	/** Returns the node's state. The strings are valid until the next loop iteration. */
	struct rp_admin_node_state (*node_state)(void *ctx);
	/** Yields the next active condition, or returns false. *cursor starts at 0. */
	bool (*next_condition)(void *ctx, uint32_t *cursor, struct rp_admin_condition *out);
	/** Calls `fn` with `arg` for each warning about the node's data, backups and CPUs. */
	void (*list_data_warnings)(void *ctx, rp_admin_warning_fn fn, void *arg);
	/** Calls `fn` for each fact that an operator should know, but that is no problem. */
	void (*list_notes)(void *ctx, rp_admin_warning_fn fn, void *arg);
	/** Describes server `i` of the Raft configuration, or returns false after the last one. */
	bool (*raft_server)(void *ctx, uint32_t i, struct rp_raft_server *out);
	/** Counts this dispatcher's queues whose copies must share a rack, and names one. */
	uint32_t (*shared_racks)(void *ctx, struct rp_span *example);
	/** Describes the durable queues, or returns false if their number is far from the limit. */
	bool (*crowding)(void *ctx, struct rp_admin_crowding *out);
	/** Writes the configuration mismatch that prevents a link to a node, or "". */
	void (*link_mismatch)(void *ctx, uint64_t node, char *text, size_t text_size);
	/** Writes why a bundle is down now, or "" if the bundle is up. */
	void (*link_reason)(
		void *ctx, const struct rp_link_info *bundle, char *text, size_t text_size);
	/** Returns the authenticated connection to a peer, or NULL. The caller must not keep it. */
	struct rp_grpc_channel *(*peer_channel)(void *ctx, uint64_t node);
	/**
	 * Returns the TLS configuration in use for peers or for clients, or NULL if there is none.
	 */
	const struct rp_tls_config *(*tls_config)(void *ctx, bool peers);
	/** Adds all metrics of the node to `m`, using the latest snapshots. */
	void (*collect_metrics)(void *ctx, struct rp_metrics *m);
	/** Reloads the configuration. */
	void (*reload)(void *ctx, struct rp_admin_reload *result);
	/** Starts the restart check. The event loop later calls rp_admin_on_restart_checked(). */
	void (*check_restart)(void *ctx);
	/**
	 * Starts a drain. `flags` is a set of enum rp_drain_flag. `exit_fd` is -1, or a socket that
	 * the callee takes over and keeps open until the node has exited.
	 */
	void (*drain_begin)(void *ctx, unsigned flags, int exit_fd);
	/** Cancels a drain. */
	void (*drain_cancel)(void *ctx);
	/** Returns the remaining work, which the service is about to report to a client. */
	struct rp_admin_drain_progress (*drain_report)(void *ctx);
};

/** The node that the service describes. Every pointer is borrowed until rp_admin_destroy(). */
struct rp_admin_config {
	const struct rp_catalog *catalog; /**< the definitions of the queues, and the quotas */
	struct rp_kv *keys;	/**< the store that Raft replicates; NULL in broadcast mode */
	const bool *keys_ready; /**< true once that store says whether auth is on */
	/** Registers the methods of other folders that the status page calls. May be NULL. */
	int (*register_more)(void *ctx, struct rp_admin *admin);
	const struct rp_admin_ops *ops;
	void *ctx;
	const struct rp_conf *conf; /**< borrowed until rp_admin_set_conf() is called */
	struct rp_loop *loop;
	struct rp_grpc_server *server;
	struct rp_api *api; /**< checks the credentials of callers */
	struct rp_queue_proxy *queue_proxy;
	struct rp_snapshots *snapshots;
	struct rp_node_record self;
	const uint8_t *cluster_uuid;	   /**< RP_UUID_BYTES bytes; NULL on a standalone node */
	bool transport_tcp;		   /**< links use our TCP stack, not kernel sockets */
	const char *placement;		   /**< how connections reach their shard, over all ports */
	const char *const *port_placement; /**< the same for each port */
	struct rp_port *const *ports;
	uint32_t port_count;
	uint64_t port_shards;	      /**< bit mask of the shards that poll a port */
	struct rte_mempool *pool;     /**< message buffers */
	struct rte_mempool *tap_pool; /**< blocks of captured packets; NULL without ports */
};

/**
 * Creates the service and registers its methods with config->server.
 *
 * @param config Copied.
 * @param admin Receives the service, even on failure: the server may already refer to the service.
 * @return 0 or -errno.
 */
int rp_admin_create(const struct rp_admin_config *config, struct rp_admin **admin);

/** Frees the service, which may be NULL. Destroy the server and stop the shards first. */
void rp_admin_destroy(struct rp_admin *admin);

/** Switches to a reloaded configuration, which is borrowed until the next call. */
void rp_admin_set_conf(struct rp_admin *admin, const struct rp_conf *conf);

/**
 * Grants every connection of a listener access to the service, without credentials.
 *
 * @param listener The number that rp_grpc_server_listen() returned for admin_socket.
 */
void rp_admin_trust_listener(struct rp_admin *admin, int listener);

/** Lists the users of a module's listener that have the most connections. */
typedef void (*rp_admin_list_users_fn)(void *ctx, struct rp_client_usage_list *list);

/**
 * Adds the users that `fn` lists to the report of usage. `fn` runs on the control thread. Only one
 * module may call this function.
 */
void rp_admin_add_users(struct rp_admin *admin, rp_admin_list_users_fn fn, void *ctx);

/** What the status and the diagnosis say about the NATS listener. */
struct rp_admin_nats_state {
	uint32_t connections;	    /**< the clients that have logged in */
	uint32_t port_connections;  /**< those of them that use a DPDK port */
	uint64_t handshakes_failed; /**< TLS handshakes that were not completed, since the start */
	/** The listener's addresses that its certificate lacks, separated by commas, or "". */
	const char *uncertified;
};

/** Returns the listener's state, whose string is valid until the next loop iteration. */
typedef struct rp_admin_nats_state (*rp_admin_nats_fn)(void *ctx);

/** Makes the service report a NATS listener. `fn` runs on the control thread, and gets `ctx`. */
void rp_admin_set_nats(struct rp_admin *admin, rp_admin_nats_fn fn, void *ctx);

/** Copies the result of rp_admin_ops.check_restart, and continues the calls that wait for it. */
void rp_admin_on_restart_checked(struct rp_admin *admin, const struct rp_restart_report *report);

/** Takes ownership of a block of captured packets that a shard has sent. */
void rp_admin_on_captured(struct rp_admin *admin, struct rte_mbuf *block);
