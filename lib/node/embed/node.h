/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * A whole node in this process: EAL, pools, ports, shards and the control thread. One a process,
 * since EAL starts once.
 *
 *   1. rp_node_create() on the thread that becomes the control thread, with a configuration that
 *      rp_node_plan() has completed.
 *   2. rp_node_run() until a signal or rp_node_request_stop().
 *   3. rp_node_destroy().
 */

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <node/conf/plan.h>
#include <node/control/control.h>

struct rp_node;

#define RP_NODE_ERROR_SIZE 1024

/** What a process has to do with its node, besides its configuration. */
struct rp_node_process {
	/** How it is read again, by SIGHUP and `ringpostctl reload`. */
	struct rp_conf_source source; /**< borrow its texts for the node's life */
	/** One is in force: what the process has of its own, as its log, follows. May be NULL. */
	void (*reconfigured)(const struct rp_conf *conf);
	bool exits;	      /**< the process exits as soon as the node is destroyed */
	bool no_signals;      /**< the process keeps them for itself */
	bool drop_privileges; /**< see node/embed/privileges.h; the option `user` implies it */
	struct rp_ctl_events events;
};

/**
 * borrow: `conf` for the node's life. `process` may be NULL: the configuration stays as it is.
 * NULL with *exit_code (enum rp_exit) and `error` filled: cause, evidence, remedy.
 */
struct rp_node *rp_node_create(const struct rp_conf *conf, const struct rp_conf_plan *plan,
	const struct rp_node_process *process, int *exit_code, char *error, size_t error_size);
/** Returns an enum rp_exit. */
int rp_node_run(struct rp_node *node);
/** Any thread, and a signal handler. */
void rp_node_request_stop(struct rp_node *node);
/** For ringpost.c. */
struct rp_ctl *rp_node_ctl(struct rp_node *node);
uint64_t rp_node_id(const struct rp_node *node);
/**
 * Reads how many loop iterations each shard has made, modulo 2^32. Any thread may call it.
 *
 * @param[out] turns one count for each shard
 * @return the number of shards
 */
uint32_t rp_node_shard_turns(const struct rp_node *node, uint32_t turns[RP_SHARDS_MAX]);
/** Removes what the node left in the runtime folder. NULL is fine. */
void rp_node_destroy(struct rp_node *node);

/**
 * Reads the host, replaces each `auto` in `conf` with a value, and fills `plan`. Warnings and
 * errors are added to `report`. The plan is filled even after an error.
 *
 * @return 0, or -EINVAL if the host cannot run the configuration.
 */
int rp_node_plan(struct rp_conf *conf, struct rp_conf_plan *plan, struct rp_conf_report *report);

/** Prints the plan for --dry-run. tools/check-host parses these lines. */
void rp_node_plan_print(const struct rp_conf *conf, const struct rp_conf_plan *plan, FILE *out);
