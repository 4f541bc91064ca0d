/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* The state that the files of durable.h share. */

#include <pthread.h>

#include <node/admin/admin.h>
#include <node/control/durable/durable.h>
#include <node/control/durable/io_threads.h>
#include <node/raft_adapter/shard_end.h>

/** The shard's thread owns `end` and `flush_ns` while the shard runs. */
struct durable_shard {
	struct control_durable *component;
	uint32_t index;
	struct rp_datapath *datapath;
	struct rp_raft_adapter_shard end;
	struct io_threads *threads;
	uint64_t flush_ns; /**< The time by which the durable queues must be flushed again. */
};

struct control_durable {
	struct control_env *env;

	bool is_running;
	struct control_durable_report report;
	struct rp_raft_adapter raft_adapter;
	struct durable_shard shards[RP_SHARDS_MAX];
	uint32_t shard_count;
	uint32_t request_count; /**< The calls of durable_admin.c that wait for the shards. */
	struct rp_durable_files *files;
	uint64_t refill_clock_ns; /**< The shards share this variable. */
	struct rp_loop_task task;
	struct rp_loop_timer timer;
	uint64_t slow_until_ns;
	struct rp_admin_crowding crowding;
	uint64_t prefix_ns;  /**< The earliest time of the next search for `crowding.prefix`. */
	bool has_maintainer; /**< The thread `maintainer` has not been joined. */
	pthread_t maintainer;
	uint64_t maintain_ns; /**< The earliest start of the next maintenance. */
};

/** Registers Admin.Space and Admin.Place. Returns 0 or an error of admin_add_methods(). */
int control_durable_restore_register(struct control_durable *d, struct rp_admin *admin);
