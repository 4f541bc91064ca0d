/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Connects the durable queues of the shards (lib/durable) to Raft and to the disk. The component
 * does nothing without data_dir. See docs/internals/durable-queues.md.
 *
 *   durable.c          runs both ends of node/raft_adapter, and opens the files
 *   io_threads.c       performs the I/O of a shard
 *   durable_admin.c    implements Admin.Copies, Admin.Recover and Admin.Rebalance
 *   durable_restore.c  implements Admin.Space and Admin.Place
 */

#include <durable/files/files.h>
#include <node/control/cluster/peers.h>
#include <node/control/raft/raft.h>
#include <node/raft_adapter/raft_adapter.h>

struct rp_admin;
struct rp_metrics;

/** The result of control_durable_report(). All fields are 0 without data_dir. */
struct control_durable_report {
	struct rp_durable_stats stats; /**< The sum over the shards' latest reports. */
	uint64_t slow_ns; /**< The duration of a recent or open write that was slow, or else 0. */
	/** While this node counts as slow: the usual duration of its writes, and of the others'. */
	uint32_t write_us, others_write_us;
	int64_t clock_error_s; /**< See clock_guard.error_s. */
	bool awaits_clock;     /**< The node has not used its copies since its start. */
	enum rp_durable_log_state log_state;
	bool is_restarting; /**< The node is stopping because a message log has failed. */
};

struct control_durable;
struct rp_admin_crowding;

/** Creates the component, as component.h describes. */
struct control_durable *control_durable_create(struct control_env *env);

/** Recovers the message logs. The component starts after the Raft member. */
extern const struct control_component control_durable_component;

/**
 * Sends the Raft member's state to the shards now, and then every second. The control thread calls
 * this function when the member starts to serve or has caught up, before the node announces that,
 * so that the shards know before a client's first request arrives.
 */
void control_durable_update(struct control_durable *d);

/** Records that the node stops because a message log has failed. */
void control_durable_note_restart(struct control_durable *d);

/** Registers the methods of durable_admin.c and durable_restore.c. Returns 0 or -errno. */
int control_durable_admin_register(struct control_durable *d, struct rp_admin *admin);

/**
 * Describes the durable queues if their number is near the limit. Returns false otherwise. The
 * prefix, whose search reads all records, may be some seconds old.
 */
bool control_durable_crowding(struct control_durable *d, struct rp_admin_crowding *out);

/** Returns the result of rp_placement_count_shared_racks(), or 0 without data_dir. */
uint32_t control_durable_shared_racks(struct control_durable *d, struct rp_span *example);

/** Adds the metrics of the durable queues, if the node has data_dir. */
void control_durable_metrics(struct control_durable *d, struct rp_metrics *m);

/** Adds the queues of all shards to `check` at once. The shards must have stopped. */
void control_durable_check_stopped(struct control_durable *d, struct rp_stop_check *check);

/**
 * Returns the control thread's end of the Raft adapter, or NULL if the node hosts no
 * durable queues.
 */
struct rp_raft_adapter *control_durable_raft_adapter(struct control_durable *d);

/** Returns the latest statistics of the shards and of the disk. */
const struct control_durable_report *control_durable_report(const struct control_durable *d);
