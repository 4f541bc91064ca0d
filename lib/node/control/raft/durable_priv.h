/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* The state that the files of durable.h share. */

#include <durable/files.h>
#include <durable/placement/placement.h>
#include <node/control/raft/durable.h>
#include <node/shard/shard.h>

/** The shard's thread owns `durable` while the shard runs. */
struct durable_shard {
	struct control_durable *host;
	uint32_t index;
	struct rp_shard *shard;
	struct rp_durable *durable;
	uint64_t flush_ns;
	struct rp_durable_stats stats; /**< The control thread's copy. */
};

struct control_durable {
	struct control_env *env;
	const struct control_raft_view *raft;
	struct control_raft *member;
	struct control_stores *stores;
	struct control_peers *peers;

	bool is_running;
	struct control_durable_report report;
	struct durable_shard shards[RP_SHARDS_MAX];
	uint32_t shard_count;
	struct rp_durable_files *files;
	struct rp_durable_registry registry;
	struct rp_placement placement;
	uint64_t refill_clock_ns; /**< The shards share this variable. */
	struct rp_kv_hook intents_hook;
	struct rp_loop_task task;
	struct rp_loop_timer timer;
	bool ready;
	uint64_t slow_until_ns;
};

/** Returns the time of a shard's present loop iteration. */
static inline uint64_t durable_now(const struct durable_shard *s)
{
	return rp_engine_now(rp_shard_engine(s->shard));
}
