/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * One shard's machine: TCP stacks, links, Deliver and queues, wired together. It reads no clock and
 * touches no device or ring; lib/node/shard and test/sim feed it and carry out what it asks.
 *
 *   1. rp_engine_create(). The shards of `link_shards` own links; a shard reaches a peer's link
 *      through its owner, by FRAME_OUT and FRAME_IN, and `link_shard` leads them. A shard may have
 *      a stack of its own on each port, with a queue of the port that its lcore polls, or without:
 *      then another one's is used.
 *   2. Each loop iterate: rp_engine_on_message() for what the rings brought, rp_engine_rx() for
 * each port's burst, then rp_engine_poll(), then rp_engine_tx() of each port until it is empty.
 *   3. rp_engine_next_deadline() says how long the loop may sleep.
 *
 * One lcore owns it.
 */

#include <stdbool.h>
#include <stdint.h>

#include <base/util/transport.h>
#include <base/util/units.h>
#include <cluster/stream/deliver.h>
#include <cluster/link/link.h>
#include <queue/queue.h>
#include <net/tcp/tcp.h>
#include <node/ring/message.h>
#include <node/shard/snapshot.h>

struct rp_engine;

struct rp_engine_ops {
	/**
	 * Sends to another shard, or to control (to = RP_ENGINE_CONTROL). take on 0. -EAGAIN,
	 * -ENOBUFS: not taken; a class R message to control is refused only when its sender's
	 * backlog is full.
	 */
	int (*post)(void *ctx, unsigned to, const struct rp_ring_msg *m);
	/** Whether messages to control wait in that backlog. NULL: they never do. */
	bool (*behind)(void *ctx);
	/** Bytes nobody can guess. */
	void (*random)(void *ctx, void *out, size_t length);
};

#define RP_ENGINE_CONTROL UINT32_MAX

struct rp_engine_config {
	uint32_t shard, shards, link_shard;
	uint32_t link_shards; /**< bit of each that has transports; 0 = the node has no links */
	/** Of the ports, where this shard has stacks: `place` and `shard` in them as below. */
	struct rp_tcp_config tcp[RP_ENGINE_PORTS_MAX];
	uint32_t port_count; /**< 0: this shard has no stacks */
	/** A bit of each port of which this shard polls no queue; then, by whose our frames leave.
	 */
	uint32_t ports_foreign;
	uint8_t queue_shard[RP_ENGINE_PORTS_MAX];
	/**
	 * Of a port: which shard a flow belongs to; borrowed. What arrives here and is another's
	 * goes to it by PACKETS_IN. NULL: all is ours.
	 */
	const struct rp_place *place[RP_ENGINE_PORTS_MAX];
	/**
	 * Bit of each shard that has stacks on queues of the same ports, this one included: what
	 * one learns of a neighbour the others are told by NEIGH, since an answer arrives on
	 * whatever queue the device chooses.
	 */
	uint64_t stack_shards;
	struct rp_transport *ktcp;    /**< borrow: kernel sockets, on the link shard; NULL = none */
	uint16_t listen_port;	      /**< links.listen, on every transport */
	struct rp_links_config links; /**< shard, shards, lead and owners are filled in */
	struct rp_deliver_config deliver;
	struct rp_queue_config queue;
};

/** NULL and errno. borrow: ops, pools, ktcp. */
struct rp_engine *rp_engine_create(const struct rp_engine_config *config,
	const struct rp_engine_ops *ops, void *ctx, uint64_t now_ns);
/** Frees all mbufs held; no callback. NULL is fine. */
void rp_engine_destroy(struct rp_engine *e);

/** Wall clock minus `now_ns`, at start and when it changes. */
void rp_engine_set_wall_offset(struct rp_engine *e, int64_t wall_minus_now_ns);

/** take: what the message holds. `from` is a shard, or RP_ENGINE_CONTROL. */
void rp_engine_on_message(
	struct rp_engine *e, unsigned from, const struct rp_ring_msg *m, uint64_t now_ns);
/** A hint: operations on the queues with these hashes come next, so fetch their state. */
void rp_engine_prefetch(struct rp_engine *e, const uint32_t *hashes, unsigned n);
/** take: frames received on a port. */
void rp_engine_rx(
	struct rp_engine *e, uint32_t port, struct rte_mbuf **frames, unsigned n, uint64_t now_ns);
/** Events, timers, output. True: something was done, or more is to be done now. */
bool rp_engine_poll(struct rp_engine *e, uint64_t now_ns);
/**
 * Its two halves, for who has something to say that comes of the first and is to leave with the
 * second: what came in, timers and queues; what goes out.
 */
bool rp_engine_poll_in(struct rp_engine *e, uint64_t now_ns);
bool rp_engine_poll_out(struct rp_engine *e, uint64_t now_ns);
/** Up to `max` frames for the port; take. */
unsigned rp_engine_tx(struct rp_engine *e, uint32_t port, struct rte_mbuf **out, unsigned max);
uint64_t rp_engine_next_deadline(const struct rp_engine *e);

/** Twice the worst loop gap seen, as the floor of retransmission towards appliances. */
void rp_engine_set_rto_floor(struct rp_engine *e, uint64_t rto_min_ns);

/** For tests: the parts. */
struct rp_queues *rp_engine_queues(struct rp_engine *e);
struct rp_links *rp_engine_links(struct rp_engine *e);
struct rp_deliver *rp_engine_deliver(struct rp_engine *e);
struct rp_tcp_stack *rp_engine_tcp(struct rp_engine *e, uint32_t port);
