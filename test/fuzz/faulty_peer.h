/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The part that transfer_fuzz.c and refill_fuzz.c share: clients that bring queues into every kind
 * of state, and a faulty peer that damages chosen frames of a simulated cluster (cluster.h).
 *
 * An input is one byte of options, followed by damages of six bytes each: the kind of frame, which
 * frame of that kind, a 16-bit position in the frame, an operation and its operand. Every input
 * thus reaches a receiver that is in the middle of the exchange. No node may crash, hang or leak
 * memory.
 */

#include <queue/base/frame.h>

#include "cluster.h"

/** What a fuzz target knows about its frames. */
struct faulty_peer_ops {
	unsigned kind_count;
	/** Returns the kind of a frame, or `kind_count` for a frame that must stay intact. */
	unsigned (*kind_of)(const struct frame_header *h, const uint8_t *body);
	/** Corrects the checksums of a damaged body, whose bytes were `intact`. May be NULL. */
	void (*sign)(uint8_t *body, struct rp_span intact);
};

/**
 * Connects the clients and the faulty peer to a cluster whose nodes are still down.
 *
 * @param input Must stay valid until the cluster is freed.
 * @param policy Receives the policy of the clients' queues, which the caller may then change.
 * @return The options that are left to the caller, in the low four bits.
 */
unsigned faulty_peer_init(struct cluster *c, const struct faulty_peer_ops *ops,
	struct rp_span input, struct rp_queue_policy *policy);

/** Publishes messages and jobs of every kind through a node. */
void faulty_peer_publish(unsigned node);

/** Starts consumers on a node, which ack, keep, retry, reject or park their messages in turn. */
void faulty_peer_consume(unsigned node);

/** Acks the kept messages one by one in the next milliseconds, through a node. */
void faulty_peer_ack_soon(unsigned node);

/** Returns the id of the first message of the queue "q" that a consumer has kept, or 0. */
uint64_t faulty_peer_kept_id(void);

/** Lets the timeouts pass, and acks whatever a node's new consumers get. */
void faulty_peer_empty_queues(unsigned node);
