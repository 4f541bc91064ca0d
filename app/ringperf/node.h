/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * A minimal node for the modes deliver and rr. The node has the real data plane of a shard
 * (lib/node/shard) but no control thread. This module sends the engine the messages that the
 * control thread would send. A message therefore takes the full path from producer over a link to
 * dispatcher and consumer, without a client connection.
 *
 * A mode starts the node, assigns the queues with perf_node_consume() and
 * perf_node_set_dispatcher(), and then polls the node in each loop iteration. All functions run on
 * the lcore.
 */

#include "mode.h"

#include <node/shard/engine.h>

/** The node ids of the two processes. */
#define PERF_NODE_SERVER 1u
#define PERF_NODE_CLIENT 2u

#define PERF_NODE_QUEUES_MAX 16384u
/** The smallest token for a put. Smaller tokens identify consumers. */
#define PERF_NODE_TOKEN_MIN (PERF_NODE_QUEUES_MAX + 1u)

struct perf_node;

/** The number of leading bytes of a delivered value that are contiguous. */
#define PERF_NODE_HEAD_BYTES 512

/** A delivered message, valid during the callback. */
struct perf_node_message {
	/** The consumer's number, from 1, in the order of the calls of perf_node_consume(). */
	uint64_t consumer;
	const uint8_t *value;
	uint32_t length;
};

/** Callbacks to the mode. They run inside perf_node_poll(). */
struct perf_node_ops {
	/** Reports the response to a put. `good` is true if the dispatcher enqueued the message. */
	void (*on_response)(struct perf_node *e, uint64_t token, bool good, uint64_t now_ns);
	/**
	 * Delivers a message of at least --size bytes. The node acks the message after
	 * transmitting, so that the ack does not delay a reply.
	 */
	void (*on_message)(struct perf_node *e, const struct perf_node_message *m, uint64_t now_ns);
	/**
	 * Runs after the iteration's other callbacks. A put made here leaves in the same iteration.
	 * May be NULL.
	 */
	void (*after_events)(struct perf_node *e, uint64_t now_ns);
};

struct perf_node_ack {
	uint64_t consumer, message_id;
};

/** The node's state, stored in perf_run.state. */
struct perf_node {
	struct perf_run *run;
	const struct perf_node_ops *ops;
	struct rp_engine *engine;
	bool up, stopping;
	int64_t wall_offset_ns;
	uint64_t now_ns; /**< Time of the current loop iteration. */
	uint64_t open;	 /**< Puts that wait for a response. */
	uint64_t put, answered, received;
	unsigned consumers; /**< Number of local consumers. */
	/*
	 * Messages from the engine. They are queued because an engine callback must not call the
	 * engine.
	 */
	struct rp_ring_msg *inbox;
	unsigned inbox_head, inbox_tail;
	struct perf_node_ack *acks; /**< Acks to send at the end of this iteration. */
	unsigned ack_count;
	bool got; /**< Frames arrived in this iteration. */
	bool was_busy;
	uint64_t iteration_ns;
	/** The loop's own totals, and a snapshot of all totals from perf_node_load_begin(). */
	struct perf_load loop_load, load_from;
	void *mode; /**< The mode's state, freed with the node. */
};

/**
 * Creates the engine on the run's port or kernel sockets, and announces the peer. Call
 * perf_node_stop() even after a failure.
 *
 * @return 0, or a negative errno with run->why set.
 */
int perf_node_start(struct perf_run *r, const struct perf_node_ops *ops, uint64_t now_ns);

/**
 * Opens a local consumer of a queue, which makes this node the queue's dispatcher. The name is
 * copied. A node has at most PERF_NODE_QUEUES_MAX consumers.
 */
void perf_node_consume(struct perf_node *e, const char *queue);

/** Tells the engine that the node with id `node` dispatches a queue. */
void perf_node_set_dispatcher(struct perf_node *e, const char *queue, uint64_t node);

/** Passes received frames, and their ownership, to the engine. Implements perf_mode.frames. */
void perf_node_rx(
	struct perf_run *r, unsigned port, struct rte_mbuf **burst, unsigned n, uint64_t now_ns);

/**
 * Runs the engine once, calls the mode's callbacks and transmits. Returns true if there was work.
 */
bool perf_node_poll(struct perf_run *r, uint64_t now_ns);

/**
 * Returns true if the link to the peer is up. A client fails the run after --connect-s without a
 * link.
 */
bool perf_node_is_up(struct perf_node *e, uint64_t now_ns);

/**
 * Puts a message on a queue.
 *
 * @param token Passed to the on_response callback; at least PERF_NODE_TOKEN_MIN.
 * @param head The first bytes of the value. Arbitrary bytes pad the value to --size.
 * @return False if the mbuf pool is empty.
 */
bool perf_node_put(struct perf_node *e, const char *queue, uint64_t token, const void *head,
	uint32_t head_bytes, uint64_t now_ns);

/** Restarts the load statistics. */
void perf_node_load_begin(struct perf_node *e);

/** Stores the load statistics since perf_node_load_begin() in `load`. */
void perf_node_load(const struct perf_node *e, struct perf_load *load);

/** Saves the load statistics in the run and frees the node. Implements perf_mode.end. */
void perf_node_stop(struct perf_run *r, uint64_t now_ns);

/**
 * Prefetches the state of the next queues, as a shard does for the puts in its ring. A producer
 * that cycles through many queues calls this function before each put.
 *
 * @param hashes The rp_queue_hash() of each of the `count` queues.
 * @param next The index of the queue of the next put.
 */
static inline void perf_node_prefetch(
	struct perf_node *e, const uint32_t *hashes, uint32_t next, uint32_t count)
{
	if (count > RP_QUEUE_FETCH_MAX && next % RP_QUEUE_FETCH_MAX == 0)
		rp_engine_prefetch(e->engine, hashes + next,
			RP_MIN(count - next, (uint32_t)RP_QUEUE_FETCH_MAX));
}
