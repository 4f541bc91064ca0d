/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* The state that all components of the control thread share. No field points to a component. */

#include <stdlib.h>
#include <string.h>
#include <time.h>

#include <base/loop/loop.h>
#include <base/util/alloc.h>
#include <base/util/hmap.h>
#include <base/util/list.h>
#include <base/util/log.h>
#include <cluster/broadcast/broadcast.h>
#include <node/control/core/component.h>
#include <node/control/core/config.h>

/** The hash maps of pending operations have 2^CONTROL_PENDING_BITS chains. */
#define CONTROL_PENDING_BITS 12

/**
 * Allocates a component's struct. The arguments fill the first fields, and the rest is zeroed. An
 * unoptimized build makes a copy on the stack, so the macro does not suit a large struct.
 */
#define CONTROL_NEW(type, ...) \
	((type *)memcpy(rp_zalloc(sizeof(type)), &(type){__VA_ARGS__}, sizeof(type)))

struct control_env {
	/** the configuration in force; a reload replaces the pointer */
	const struct rp_conf *conf;
	/**
	 * The node's settings without the secrets, which secrets.h holds. In `self`, the queue
	 * proxy host updates the name and the zone, and the NATS component removes a default
	 * address that is unavailable.
	 */
	struct rp_control_config config;
	uint64_t cluster_id; /**< the cluster UUID, folded to etcd's 64 bits */
	uint64_t started_ns; /**< loop time at which rp_control_run() was called */
	struct rp_loop *loop;
	struct rp_ring_endpoint *end; /**< this thread's end of the rings to the shards */
};

/** Returns the loop time and the wall-clock time, in the form that the queue proxy takes. */
static inline struct rp_repl_now control_now(const struct control_env *env)
{
	struct timespec ts;

	clock_gettime(CLOCK_REALTIME, &ts);
	return (struct rp_repl_now){
		.ns = rp_loop_now_ns(env->loop),
		.wall_us = (uint64_t)ts.tv_sec * 1000000 + (uint64_t)ts.tv_nsec / 1000,
	};
}

/** Returns an empty hash map for pending operations. The caller frees its `chains`. */
static inline struct rp_hmap control_map_new(void)
{
	struct rp_hmap map = {
		.chains = calloc(1u << CONTROL_PENDING_BITS, sizeof(struct rp_hmap_node *)),
		.bits = CONTROL_PENDING_BITS};

	RP_ASSERT(map.chains != NULL);
	return map;
}
