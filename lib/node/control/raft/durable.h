/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Connects the durable queues of the shards (lib/durable) to Raft and to the disk. The component
 * does nothing without data_dir. See docs/internals/durable-queues.md.
 *
 *   durable.c        passes records and proposals between the shards and Raft, and connects the
 *                    shards to their files
 *   durable_admin.c  implements Admin.Copies, Admin.Recover and Admin.Rebalance
 */

#include <durable/durable.h>
#include <node/control/core/component.h>

struct rp_admin;
struct rp_metrics;

/** What the other components need to know. All fields are 0 without data_dir. */
struct control_durable {
	struct durable_host *host;
	struct rp_durable_stats stats; /**< The sum over the shards, at most a second old. */
	uint64_t slow_ns; /**< The duration of a recent or open write that was slow, or else 0. */
	/** While this node counts as slow: the usual duration of its writes, and of the others'. */
	uint32_t write_us, others_write_us;
};

/** Recovers the message logs. The component follows the Raft member. */
extern const struct control_component control_durable_component;

/**
 * Sends the Raft member's state to the shards now, and then every second. The control thread calls
 * this function when the member starts to serve or has caught up, before the node announces that,
 * so that the shards know before a client's first request arrives.
 */
void control_durable_update(struct rp_control *ctl);

/** Registers the methods of durable_admin.c. Returns 0 or -errno. */
int control_durable_admin_register(struct rp_admin *admin);

/** Works as rp_placement_count_shared_racks(), and returns 0 without data_dir. */
uint32_t control_durable_shared_racks(struct rp_control *ctl, struct rp_span *example);

/** Adds the metrics of the durable queues, if the node has data_dir. */
void control_durable_metrics(struct rp_control *ctl, struct rp_metrics *m);
