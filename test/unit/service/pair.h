/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Two nodes with one shard each, whose queue engines and services run on a virtual clock. Nothing
 * happens outside pair_step(), so a test can act between any two frames.
 */

#include <queue/base/directory.h>
#include <queue/service.h>
#include <service/channel.h>

#define PAIR_NODES 2

struct pair_node {
	uint64_t id;
	struct rp_queues *qs;
	struct rp_service *service;
	struct rp_channel channel;
	struct rp_queue_budget budget;
	struct rp_catalog *catalog;
	uint8_t frames[1 << 20]; /**< The frames in transit to the other node. */
	size_t frame_bytes;
	bool is_cut; /**< The frames of this node are lost. */
};

extern struct pair {
	uint64_t now_ns;
	struct pair_node nodes[PAIR_NODES];
} pair;

/** Starts both nodes. Without `is_fast`, the nodes use neither the fast path nor runs. */
void pair_start(bool is_fast);

/** Frees both nodes, whose clients must have been closed. */
void pair_stop(void);

/** Runs a node until no work is left, and checks the node's invariants. */
void pair_poll(unsigned node);

/** Passes the frames of a node to the other node, which then works. */
void pair_step(unsigned from);

/** Exchanges frames until both nodes are idle. No time passes. */
void pair_settle(void);

/** Advances the clock while both nodes work. */
void pair_run(uint64_t for_ns);

/** Drops the frames in transit, and resets the streams. */
void pair_reset(void);

/** Disconnects or reconnects the two nodes. */
void pair_set_cut(bool is_cut);

/** Gives both nodes one policy. */
void pair_set_policy(const struct rp_queue_policy *policy);
