/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The transport interface of base/util/transport.h, implemented with kernel TCP sockets. A node
 * without a DPDK port uses this transport for its links. Benchmarks also use it as the baseline for
 * the userspace stack.
 *
 * 1. rp_ktcp_create() creates the object, and rp_ktcp_transport() returns its interface.
 * 2. The owner calls rp_ktcp_poll() in each loop iteration. Only that function delivers events.
 * 3. An idle lcore may sleep on rp_ktcp_fd(), unless rp_ktcp_pending() is true.
 *
 * Sockets are non-blocking and use TCP_NODELAY. A single thread owns the object and makes all
 * calls.
 */

#include <stddef.h>
#include <stdint.h>

#include <base/util/transport.h>

struct rte_mempool;
struct rp_ktcp;

#define RP_KTCP_COUNTERS(X)                                                                \
	X(dials, "Kernel TCP connections dialed for links")                                \
	X(accepts, "Kernel TCP connections accepted for links")                            \
	X(accepts_refused, "Inbound kernel TCP connections that were closed immediately")  \
	X(closes, "Kernel TCP sockets of links closed")                                    \
	X(received_bytes, "Bytes read from the kernel sockets of links")                   \
	X(sent_bytes, "Bytes written to the kernel sockets of links")                      \
	X(reads, "Read system calls on the kernel sockets of links")                       \
	X(writes, "Write system calls on the kernel sockets of links")                     \
	X(sends_refused,                                                                   \
		"Sends deferred because too much data was already waiting for the socket") \
	X(no_buffers, "Times no buffer was free for data to be read from a socket")        \
	X(no_connections, "Connections that failed because the connection table was full")

struct rp_ktcp_counters {
#define X(name, help) uint64_t name;
	RP_KTCP_COUNTERS(X)
#undef X
};

struct rp_ktcp_config {
	struct rp_endpoint listen; /**< the address that listen() binds; the port is ignored */
	struct rte_mempool *pool;  /**< mbufs for received data; borrowed */
	uint32_t connections_max;
	/** Bytes per connection that may wait for the kernel; 0 = 1 MiB. */
	uint32_t send_bytes_max;
	uint32_t
		/** Bytes per connection that may be delivered but not consumed; 0 = 1 MiB. */
		receive_bytes_max;
};

/**
 * Creates a kernel-socket transport. The configuration is copied.
 *
 * @return The object, or NULL with errno set to EINVAL, ENOMEM or an error of epoll_create1().
 */
struct rp_ktcp *rp_ktcp_create(const struct rp_ktcp_config *config);

/**
 * Closes every socket without delivering events, and frees the object.
 *
 * @param k May be NULL.
 */
void rp_ktcp_destroy(struct rp_ktcp *k);

/** Returns the transport interface, named "ktcp". The pointer is valid until rp_ktcp_destroy(). */
struct rp_transport *rp_ktcp_transport(struct rp_ktcp *k);

/**
 * Services up to 64 ready sockets without blocking, and delivers their events. Reading is limited
 * per socket.
 *
 * @return The number of sockets that were ready.
 */
uint32_t rp_ktcp_poll(struct rp_ktcp *k, uint64_t now_ns);

/**
 * Returns the epoll descriptor, which is readable when rp_ktcp_poll() has work. The caller must not
 * close it.
 */
int rp_ktcp_fd(const struct rp_ktcp *k);

/**
 * Returns true if rp_ktcp_poll() has work that the descriptor does not show. The caller must not
 * sleep then.
 */
bool rp_ktcp_pending(const struct rp_ktcp *k);

/**
 * Returns the bytes that send() has accepted on an open connection, and that the peer has not
 * acknowledged. The function makes a system call.
 */
uint64_t rp_ktcp_unacked_bytes(const struct rp_conn *conn);

/**
 * Returns the port that a listener is bound to, which matters if the kernel chose the port.
 *
 * @param port The port that was passed to listen(), possibly 0.
 * @return The bound port, or 0 if there is no such listener.
 */
uint16_t rp_ktcp_port(const struct rp_ktcp *k, uint16_t port);

/** Returns the transport's live counters. The pointer is valid until rp_ktcp_destroy(). */
const struct rp_ktcp_counters *rp_ktcp_counters(const struct rp_ktcp *k);
