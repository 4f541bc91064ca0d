/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Decides when a consumer leaves a node that keeps the connection open, but is not ready.
 *
 * A node without a leader cannot know whether it is cut off or the majority is down. The consumer
 * therefore stays until another endpoint is ready. The lookout follows the readiness of the
 * connected node, and probes the other endpoints in turn only while that node is not ready.
 */

#include "client.h"

enum lookout_state {
	LOOKOUT_IDLE,	 /**< The connected node is ready. */
	LOOKOUT_PAUSING, /**< The timer runs until the next round of probes. */
	LOOKOUT_PROBING, /**< The candidate has not answered yet. */
	/** The candidate is ready, and the connected node may be about to follow. */
	LOOKOUT_CONFIRMING,
};

/** A zeroed struct can be started, stepped or stopped. All fields are private. */
struct lookout {
	struct client *client; /**< NULL while the lookout is stopped. */
	enum lookout_state state;
	struct rp_grpc_client_call *watch; /**< Follows the readiness of the connected node. */
	bool is_node_unready;
	uint32_t candidate; /**< An index of the client's endpoints. */
	struct probe probe;
	struct rp_loop_timer timer;
};

/** Starts to follow the client's current connection. Does nothing if there is only one endpoint. */
void lookout_start(struct lookout *l, struct client *c);

/** Cancels the lookout's calls and its timer. */
void lookout_stop(struct lookout *l);

/**
 * Advances the search without waiting. Call this function before each wait of the event loop.
 *
 * @return True if the consumer should leave. The client's next endpoint is then the ready one.
 */
bool lookout_step(struct lookout *l);
