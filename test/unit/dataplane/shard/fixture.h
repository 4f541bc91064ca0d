/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* A small datapath configuration for the tests that drive one shard with ring messages. */

#include <dataplane/shard/datapath.h>

/** Returns the configuration of node 1 with one shard, no ports and no links. */
static inline struct rp_datapath_config small_datapath_config(
	struct rte_mempool *pool, uint32_t messages_max)
{
	static struct rp_queue_budget budget = {.limit_bytes = 64 << 20};

	return (struct rp_datapath_config){
		.shards = 1,
		.streams = {.seed = 1,
			.shards = 1,
			.window_bytes = RP_DELIVER_WINDOW_BYTES_MIN,
			.peer_bytes_max = 64 << 20,
			.dead_after_ns = 3 * RP_NS_PER_S,
			.pool = pool},
		.queue = {.node = 1,
			.seed = 1,
			.queues_max = 512,
			.consumers_max = 16,
			.dead_after_ns = 3 * RP_NS_PER_S,
			.accept_ns = 5 * RP_NS_PER_S,
			.pin_ns = 30 * RP_NS_PER_S,
			.limits = {.value_bytes_max = 4096,
				.depth_max = messages_max,
				.bytes_max = 1 << 20,
				.replay_bytes = 1 << 20,
				.resume_ns = RP_NS_PER_S,
				.idle_ns = 600 * RP_NS_PER_S},
			.budget = &budget},
	};
}
