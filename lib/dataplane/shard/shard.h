/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * A shard: the loop that runs one datapath (datapath.h) on one lcore.
 *
 * The loop does all of the shard's I/O. It reads the clock, the rings and the ports, passes their
 * input to the datapath, and transmits the datapath's output. The control thread manages a shard in
 * these steps:
 *
 * 1. Call rp_shard_create().
 * 2. Launch rp_shard_main() with rte_eal_remote_launch().
 * 3. To shut down, send a STOP message for each phase and wait for STOPPED.
 * 4. Call rp_shard_request_stop(), rte_eal_wait_lcore() and rp_shard_destroy().
 */

#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>

#include <dataplane/shard/datapath.h>
#include <net/ktcp/ktcp.h>
#include <net/port/port.h>
#include <dataplane/ring/clock.h>
#include <dataplane/ring/handshaker.h>
#include <dataplane/ring/ring.h>
#include <queue/protocol.h>

struct rp_shard;

#define RP_SHARD_PROTOCOLS_MAX 8

/** The configuration of a shard. Every object that a field points to must outlive the shard. */
struct rp_shard_config {
	/** The shard fills in `ktcp`, `ports_foreign` and the links' handshaker. */
	struct rp_datapath_config datapath;
	struct rp_ring_set *rings;
	const struct rp_clock *clock;
	/**
	 * This shard's device queue on each of the datapath.port_count ports. A NULL entry means
	 * that the shard transmits through the shard in datapath.queue_shard.
	 */
	struct rp_port_queue *ports[RP_DATAPATH_PORTS_MAX];
	/** The size of each queue's receive ring. */
	uint16_t rx_descriptors[RP_DATAPATH_PORTS_MAX];
	struct rp_handshaker *handshaker; /**< For links with TLS; sends LINK_STEP_DONE. */
	struct rp_ktcp *ktcp;		  /**< Kernel TCP sockets, or NULL. */
	bool poll;			  /**< Busy-poll and never sleep. */
	uint64_t idle_spin_ns; /**< Otherwise, how long to poll without work before sleeping. */
};

/**
 * Creates a shard and its datapath. Call this function on the control thread.
 *
 * @param config Copied.
 * @return The shard, or NULL with errno set as by rp_datapath_create().
 */
struct rp_shard *rp_shard_create(const struct rp_shard_config *config);

/**
 * Frees a shard and its messages. Call this function on the control thread after the loop has
 * ended.
 *
 * @param s The shard, or NULL.
 */
void rp_shard_destroy(struct rp_shard *s);

/**
 * Adds a client protocol to the shard's loop. Call this function before the loop starts.
 *
 * @param protocol Copied. The protocol's context must exist until the loop has ended.
 * @return 0, or -ENOSPC if the shard has RP_SHARD_PROTOCOLS_MAX protocols.
 */
int rp_shard_add_protocol(struct rp_shard *s, const struct rp_protocol *protocol);

/**
 * Returns the shard's datapath, which another thread may use only while the loop is not running.
 */
struct rp_datapath *rp_shard_datapath(struct rp_shard *s);

/**
 * Runs the loop on the calling lcore until rp_shard_request_stop() is called.
 *
 * @param arg The struct rp_shard.
 * @return Always 0.
 */
int rp_shard_main(void *arg);

/**
 * Identifies a shard that polls and has started with a single CPU. Any thread may call this
 * function.
 *
 * @param cpu Receives that CPU.
 * @return The kernel's id of the shard's thread, or 0 for any other shard.
 */
int rp_shard_pinned_thread(const struct rp_shard *s, unsigned *cpu);

/** Returns the number of loop iterations so far, modulo 2^32. Any thread may call this function. */
uint32_t rp_shard_iterations(const struct rp_shard *s);

/**
 * Makes the loop end after its current iteration, waking the shard if necessary. Any thread may
 * call this function.
 */
void rp_shard_request_stop(struct rp_shard *s);

/**
 * Stands in for a loop that is not running: passes the components' messages to their handlers,
 * frees the other messages in the shard's rings, and empties the outbox. Call this function on the
 * control thread.
 *
 * @return True if there were messages, in which case the caller repeats the call.
 */
bool rp_shard_settle(struct rp_shard *s);

/**
 * Returns the number of messages in the shard's memory queues. Call this function only after the
 * loop has ended.
 */
uint64_t rp_shard_message_count(struct rp_shard *s);
