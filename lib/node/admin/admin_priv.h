/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The state of the Admin service, and the function with which each file registers its methods.
 * Every registration function returns 0 or -errno. All functions run on the control thread.
 */

#include <node/admin/admin.h>
#include <node/admin/endpoint_filter.h>
#include <node/admin/method.h>
#include <node/admin/sinks.h>

#define ADMIN_METHODS_MAX 48

/**
 * A registered method: the entries that the gRPC server knows, and the handlers behind the check.
 */
struct admin_interceptor {
	struct rp_admin *admin;
	const char *name;
	const struct rp_grpc_call_ops *ops;
	void *ctx; /**< the context of `ops` */
	admin_check_fn *check;
	struct rp_grpc_method method;
	struct rp_grpc_method peer_method; /**< the same method in ringpost.v1.PeerAdmin */
	char path[48], peer_path[48];
};

/** The counters from which Admin.Diagnose learns of trouble in the network. */
struct admin_network_faults {
	uint64_t no_route;
	uint64_t rx_missed[RP_DATAPATH_PORTS_MAX];
	uint64_t excess_syns;			   /**< SYNs that got a cookie, or found no space */
	uint64_t good_cookies;			   /**< those of them that became a connection */
	uint64_t link_handshakes, nats_handshakes; /**< inbound handshakes that have failed */
};

struct rp_admin {
	struct rp_admin_config config;
	/* Copies of the members of `config` that most methods use. */
	const struct rp_admin_ops *ops;
	void *ctx;
	const struct rp_conf *conf;
	struct rp_loop *loop;
	struct rp_queue_proxy *queue_proxy;
	struct rp_snapshots *snapshots;

	struct admin_interceptor methods[ADMIN_METHODS_MAX];
	size_t method_count;
	int trusted_listener;		   /**< the listener of admin_socket, or -1 */
	rp_admin_list_users_fn list_users; /**< may be NULL */
	void *list_users_ctx;
	rp_admin_nats_fn nats_state; /**< NULL without a NATS listener */
	void *nats_ctx;
	rp_admin_sinks_fn list_sinks; /**< NULL without the module of the sinks */
	void *sinks_ctx;
	const uint8_t *sink_uuid;

	struct admin_capture *capture;	 /**< private to capture.c */
	struct admin_impair *impair;	 /**< private to impair.c */
	struct admin_scans *scans;	 /**< private to scan.c */
	struct admin_history *history;	 /**< private to history.c */
	struct admin_ports *ports;	 /**< private to ports.c */
	struct admin_restart *restart;	 /**< private to restart.c */
	struct rp_gateway *page_gateway; /**< serves the data of the status page */
	struct rp_list forwards;	 /**< calls that wait for a peer; private to forward.c */
	uint32_t forward_count;
	struct rp_list task_calls; /**< calls of Tasks and Task that wait for their shard */
	struct rp_list clears;	   /**< calls of Clear and Cancel that wait for their shard */
};

/** Schedules a run of the queue proxy. Call this function after giving the queue proxy work. */
static inline void admin_kick(struct rp_admin *admin)
{
	admin->ops->kick(admin->ctx);
}

/** Returns the current time in the form that the queue proxy takes. */
static inline struct rp_repl_now admin_now(struct rp_admin *admin)
{
	return admin->ops->now(admin->ctx);
}

/** Returns the node's current state. */
static inline struct rp_admin_node_state admin_node_state(struct rp_admin *admin)
{
	return admin->ops->node_state(admin->ctx);
}

/** Returns true if a call has arrived on admin_socket. */
bool admin_is_on_admin_socket(const struct rp_admin *admin, struct rp_grpc_call *call);

/** Registers Admin.DurableQueues, Admin.Export and Admin.Import. Returns 0 or -errno. */
int admin_backup_register(struct rp_admin *admin);
/**
 * Allocates the capture state, which admin_capture_fini() frees, and registers Admin.Capture.
 * Returns 0, -ENOMEM or an error of admin_add_methods().
 */
int admin_capture_register(struct rp_admin *admin);
/** Registers Admin.Config and Admin.Reload. Returns 0 or an error of admin_add_methods(). */
int admin_config_register(struct rp_admin *admin);
/** Registers Admin.Diagnose. Returns 0 or an error of admin_add_methods(). */
int admin_diagnose_register(struct rp_admin *admin);
/**
 * Starts taking samples, which admin_history_fini() ends, and registers Admin.History. Returns 0,
 * -ENOMEM or an error of admin_add_methods().
 */
int admin_history_register(struct rp_admin *admin);
/** Returns the increase of the network's faults during about the last minute. */
struct admin_network_faults admin_history_faults(const struct rp_admin *admin);
/** Registers Admin.Access. Returns 0 or an error of admin_add_methods(). */
int admin_access_register(struct rp_admin *admin);
/** Registers Admin.QueueNames. Returns 0 or an error of admin_add_methods(). */
int admin_queue_names_register(struct rp_admin *admin);
/** Registers Admin.Rank. Returns 0 or an error of admin_add_methods(). */
int admin_rank_register(struct rp_admin *admin);
/** Registers Admin.Drain. Returns 0 or an error of admin_add_methods(). */
int admin_drain_register(struct rp_admin *admin);
/**
 * Allocates `admin->impair` and registers Admin.Impair and Admin.ResetPort. Returns 0, -ENOMEM or
 * an error of admin_add_methods().
 */
int admin_impair_register(struct rp_admin *admin);
/** Registers Admin.Links. Returns 0 or an error of admin_add_methods(). */
int admin_links_register(struct rp_admin *admin);
/**
 * Registers Admin.Queues, Admin.Consumers and Admin.Streams. Returns 0 or an error of
 * admin_add_methods().
 */
int admin_lists_register(struct rp_admin *admin);
/** Registers Admin.Log. Returns 0 or an error of admin_add_methods(). */
int admin_log_register(struct rp_admin *admin);
/**
 * Registers Admin.Messages, Admin.Clear and Admin.Cancel. Returns 0 or an error of
 * admin_add_methods().
 */
int admin_messages_register(struct rp_admin *admin);

/** Registers Admin.Tasks and Admin.Task. Returns as admin_messages_register() does. */
int admin_tasks_register(struct rp_admin *admin);
/**
 * Registers Admin.Connections and Admin.Neighbours. Returns 0 or an error of admin_add_methods().
 */
int admin_network_register(struct rp_admin *admin);
/**
 * Starts measuring the ports' rates, which admin_ports_fini() ends, and registers Admin.Ports.
 * Returns 0 or an error of admin_add_methods().
 */
int admin_ports_register(struct rp_admin *admin);
/** Registers Admin.Route. Returns 0 or an error of admin_add_methods(). */
int admin_route_register(struct rp_admin *admin);
/** Registers Admin.Settings. Returns 0 or an error of admin_add_methods(). */
int admin_settings_register(struct rp_admin *admin);
/** Registers Admin.Stats. Returns 0 or an error of admin_add_methods(). */
int admin_stats_register(struct rp_admin *admin);
/** Registers Admin.Status and Admin.Nodes. Returns 0 or an error of admin_add_methods(). */
int admin_status_register(struct rp_admin *admin);
/**
 * Registers the HTTP handlers of the status page, after the methods that the page calls. Returns 0
 * or -errno.
 */
int admin_status_page_register(struct rp_admin *admin);
/** Registers Admin.Trace. Returns 0 or an error of admin_add_methods(). */
int admin_trace_register(struct rp_admin *admin);
/** Registers Admin.Quotas. Returns 0 or an error of admin_add_methods(). */
int admin_usage_register(struct rp_admin *admin);

/** Frees the capture state and any blocks that were not sent. */
void admin_capture_fini(struct rp_admin *admin);
/** Stops taking samples and frees the history. */
void admin_history_fini(struct rp_admin *admin);
/** Stops measuring the ports' rates. */
void admin_ports_fini(struct rp_admin *admin);
/** Frees the Clear and Cancel calls that still wait. */
void admin_messages_fini(struct rp_admin *admin);

/** Frees the Tasks and Task calls that still wait. */
void admin_tasks_fini(struct rp_admin *admin);
