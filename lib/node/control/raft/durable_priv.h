/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* The state that the files of durable.h share. */

#include <durable/files.h>
#include <durable/placement.h>
#include <node/control/control_priv.h>
#include <node/shard/shard.h>

/** The shard's thread owns `durable` while the shard runs. */
struct durable_shard {
	struct durable_host *host;
	uint32_t index;
	struct rp_shard *shard;
	struct rp_durable *durable;
	uint64_t flush_ns;
	struct rp_durable_stats stats; /**< The control thread's copy. */
};

struct durable_host {
	struct rp_control *ctl;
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

/** Sends the records that have changed to their shards. `ctx` is the struct durable_host. */
void durable_send_changed(void *ctx);
