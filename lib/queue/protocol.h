/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The hooks through which a shard's loop drives a client protocol. service.h is the opposite
 * direction, from the protocol to the queues.
 *
 * One loop iteration calls receive(), polls the queue engine, calls flush(), and transmits. A
 * request and its result therefore fit in the same iteration. All hooks run on the shard's thread
 * and may call the service. `now_ns` is the shard's monotonic time.
 */

#include <stdbool.h>
#include <stdint.h>

/** The origin of a protocol's input, which decides when the loop calls receive(). */
enum rp_protocol_source {
	RP_PROTOCOL_NETWORK, /**< After the TCP stacks have delivered their events. */
	RP_PROTOCOL_MEMORY,  /**< Clients on this host. Before the next data from the network. */
	/** A client on the shard's lcore. After flush(), and before RP_PROTOCOL_MEMORY. */
	RP_PROTOCOL_PROGRAM,
	RP_PROTOCOL_SOURCES,
};

struct rp_protocol {
	/**
	 * Reads a bounded amount of input and submits the requests. Returns true if the protocol
	 * did work, which keeps the shard awake. May be NULL.
	 */
	bool (*receive)(void *ctx, uint64_t now_ns);
	/** Sends the output of this iteration. Returns as receive() does. May be NULL. */
	bool (*flush)(void *ctx, uint64_t now_ns);
	/**
	 * Prepares for the shard's sleep, and returns the time at which the shard must wake, or
	 * RP_NEVER. A time that has passed keeps the shard awake. May be NULL.
	 */
	uint64_t (*sleep_begin)(void *ctx, uint64_t now_ns);
	/**
	 * Follows every sleep_begin(), even if the shard stayed awake. `readable` is true if `fd`
	 * ended the sleep. May be NULL.
	 */
	void (*sleep_end)(void *ctx, bool readable);
	/** A descriptor, such as an epoll set, that wakes the shard while readable. -1 for none. */
	int fd;
	enum rp_protocol_source source;
	void *ctx;
};
