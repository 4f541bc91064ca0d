/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The interface between a shard's NATS listener and the shard engine, which carries the listener's
 * records to the other shards and nodes. Both sides run on the shard's thread.
 */

#include <base/util/units.h>

struct rp_catalog;
struct rp_nats;
struct rp_nats_block;

/**
 * The paths to the listeners of the other shards and nodes. The functions receive
 * rp_nats_config.mesh_ctx, and must not call the listener.
 */
struct rp_nats_mesh {
	/**
	 * Passes a block to rp_nats_on_block() of another shard of this node, in order and without
	 * loss. free() releases a block that can no longer be passed on.
	 */
	void (*post)(void *ctx, unsigned shard, struct rp_nats_block *block);
	/**
	 * Appends a frame to the stream that carries `hash` to `node`, for rp_nats_on_frame() at
	 * the other end. Returns the address of the frame's `bytes` bytes, or NULL if the stream is
	 * down.
	 */
	uint8_t *(*send)(void *ctx, uint64_t node, uint32_t hash, uint32_t bytes);
	/** Returns true if that stream has a backlog. */
	bool (*congested)(void *ctx, uint64_t node, uint32_t hash);
	/** Returns true if the zone policy keeps a key from a node. */
	bool (*isolated)(void *ctx, struct rp_span key, uint64_t node);
};

/** The functions of api/nats/nats.h through which the engine reaches a NATS listener. */
struct rp_engine_nats_ops {
	void (*catalog)(struct rp_nats *nats, const struct rp_catalog *catalog);
	void (*block)(struct rp_nats *nats, struct rp_nats_block *block);
	bool (*frame)(struct rp_nats *nats, uint64_t node, struct rp_span frame);
	void (*exhausted)(struct rp_nats *nats, struct rp_span stream, struct rp_span consumer,
		uint64_t id, uint32_t deliveries);
	void (*reset)(struct rp_nats *nats, uint64_t node, uint32_t first, uint32_t last);
	void (*reachable)(struct rp_nats *nats, uint64_t node, bool reachable);
};
