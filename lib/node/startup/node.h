/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * A whole node in this process: DPDK's environment (EAL), the buffer pools, the ports, the shards
 * and the control thread. ringpostd and the embedding API (ringpost.h) both use this interface. A
 * process can have only one node, because EAL starts only once.
 *
 *   1. Call rp_node_plan() to complete the configuration for this host.
 *   2. Call rp_node_create() on the thread that becomes the control thread.
 *   3. Call rp_node_run(), which returns after a signal or rp_node_request_stop().
 *   4. Call rp_node_destroy().
 *
 * All functions run on that thread unless their comment says otherwise.
 */

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <node/conf/plan.h>
#include <node/control/control.h>

struct rp_node;

#define RP_NODE_ERROR_SIZE 1024

/** How the node interacts with the process that contains it. */
struct rp_node_process {
	/** The command line from which a reload reads the configuration again. */
	struct rp_conf_source source; /**< its strings are borrowed until the node is destroyed */
	/**
	 * Called after a reload, so that the process can apply its own options, such as logging.
	 * May be NULL.
	 */
	void (*reconfigured)(const struct rp_conf *conf);
	bool exits;	      /**< the process exits as soon as the node is destroyed */
	bool no_signals;      /**< the node does not handle SIGTERM, SIGINT and SIGHUP */
	bool drop_privileges; /**< see node/startup/privileges.h; the option `user` implies it */
	struct rp_control_events events;
};

/**
 * Creates a node and opens its ports and listeners. The node does not serve until rp_node_run().
 * With an empty data_dir, the function first waits for the peers in initial_cluster. A signal ends
 * that wait as a failure with RP_EXIT_OK.
 *
 * @param conf A configuration that rp_node_plan() has completed; borrowed until the node is
 *   destroyed. The node empties nats.listen if the default address is in use.
 * @param plan The result of rp_node_plan(); copied.
 * @param process Copied. With NULL, the node cannot reload its configuration.
 * @param exit_code Receives an enum rp_exit on failure.
 * @param error Receives the cause and the remedy on failure; RP_NODE_ERROR_SIZE bytes are enough.
 * @return The node, or NULL on failure.
 */
struct rp_node *rp_node_create(struct rp_conf *conf, const struct rp_conf_plan *plan,
	const struct rp_node_process *process, int *exit_code, char *error, size_t error_size);

/**
 * Starts the shards, runs the control thread until the node has stopped, and then stops the shards.
 *
 * @return An enum rp_exit. RP_EXIT_MESSAGES_LOST means that the node still stored messages.
 */
int rp_node_run(struct rp_node *node);

/** Starts a graceful stop. Any thread may call this function, even from a signal handler. */
void rp_node_request_stop(struct rp_node *node);

/** Returns the node's control thread, which is valid until the node is destroyed. */
struct rp_control *rp_node_control(struct rp_node *node);

/** Returns the node's id, which is also its etcd member id. */
uint64_t rp_node_id(const struct rp_node *node);
/**
 * Reads how many loop iterations each shard has made, modulo 2^32. Any thread may call this
 * function.
 *
 * @param[out] iterations one count for each shard
 * @return the number of shards
 */
uint32_t rp_node_shard_iterations(const struct rp_node *node, uint32_t iterations[RP_SHARDS_MAX]);

/** Frees the node, which may be NULL, and removes its files from the runtime directory. */
void rp_node_destroy(struct rp_node *node);

/**
 * Reads the host, replaces each `auto` in `conf` with a value, and fills `plan`. Warnings and
 * errors are added to `report`. The plan is filled even after an error.
 *
 * @return 0, or -EINVAL if the host cannot run the configuration.
 */
int rp_node_plan(struct rp_conf *conf, struct rp_conf_plan *plan, struct rp_conf_report *report);

/**
 * Finds the faults that would stop a start of the node on this host, for --check-config. The
 * function changes no file and starts neither DPDK nor a listener. It blocks for name lookups.
 *
 * The node may be running, as it is before a restart. What that node holds is then not a fault.
 *
 * @param conf A configuration without errors. Each `auto` is replaced, as by rp_node_plan().
 * @param report Receives the warnings and errors, and the exit code of the first error.
 */
void rp_node_check(struct rp_conf *conf, struct rp_conf_report *report);

/** Prints the plan for --dry-run. tools/check-host parses these lines. */
void rp_node_plan_print(const struct rp_conf *conf, const struct rp_conf_plan *plan, FILE *out);

struct rp_protocol;

/**
 * Adds hooks to the loop of the shard that has the queues with this hash. Call this function before
 * rp_node_run(). Returns as rp_shard_add_protocol() does.
 */
int rp_node_add_protocol(struct rp_node *n, uint32_t hash, const struct rp_protocol *protocol);
