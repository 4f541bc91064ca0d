/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Guests are the connections of clients (rp_conn_options.is_guest). There are thousands of them,
 * and any number may be slow or frozen. These rules keep such guests from harming the others:
 *
 * - A guest queues only the data that the peer's window and the congestion window allow to be sent
 *   soon. A guest whose peer does not read therefore holds one mbuf, which probes the closed
 *   window.
 * - Each guest owns its first mbuf, and borrows the others from rp_tcp_config.guest_shared_mbufs. A
 *   guest may borrow as many as remain free. An mbuf with several segments counts once for each.
 * - The guests of a user leave as many mbufs free as these guests have borrowed together, up to an
 *   eighth.
 * - The last quarter of the shared mbufs is for guests that are getting ACKs.
 * - When such a guest lacks mbufs while the others hold a quarter or more, the stack resets the
 *   borrowers whose data has been unacknowledged for two seconds, with RP_CLOSE_ABORTED.
 * - The out-of-order data of guests takes at most half of the budget for such data, and limits no
 *   other connection. When space is needed, the guest with the oldest hole loses that data.
 *
 * The owner of a guest asks rp_tcp_guest_space() before each send(), and stays within the result.
 */

#include <stddef.h>

#include <net/tcp/tcp.h>

/** The receive buffer with which a guest begins. */
#define RP_TCP_GUEST_RECEIVE_BYTES (128u << 10)

/** What a guest may pass to send() now. If `bytes` is 0, the guest calls rp_tcp_guest_wait(). */
struct rp_tcp_guest_space {
	uint32_t bytes;
	uint32_t mbufs;
	/** An mbuf that crosses the end of a segment must be cut, which takes a further mbuf. */
	uint32_t first_segment_bytes, segment_bytes;
	/**
	 * With TSO, an mbuf may have several full segments, up to this size, and each of them
	 * counts against `mbufs`. Without TSO, the value is 0.
	 */
	uint32_t large_bytes;
};

/** Returns the space for a guest that has `wanted_bytes` to send, which must not be 0. */
struct rp_tcp_guest_space rp_tcp_guest_space(const struct rp_conn *conn, size_t wanted_bytes);

/** Requests on_writable() for a guest without space. May reset other guests, as described above. */
void rp_tcp_guest_wait(struct rp_conn *conn, uint64_t now_ns);

/** Names the user of a guest by a hash that clients cannot predict. A new guest has the user 0. */
void rp_tcp_guest_set_user(struct rp_conn *conn, uint64_t user);

/**
 * Requests on_writable() for the time when the peer has acknowledged all data. If the guest waits
 * for space, before or after this call, that one event comes as soon as there is space. No such
 * event follows close().
 */
void rp_tcp_guest_report_drained(struct rp_conn *conn);

/** Returns the position in the outgoing stream after the last byte that send() has accepted. */
uint32_t rp_tcp_guest_position(const struct rp_conn *conn);

/**
 * Returns true if the peer has acknowledged all bytes before a position. Positions wrap around, so
 * less than 2 GiB may have been sent since rp_tcp_guest_position() has returned `position`.
 */
bool rp_tcp_guest_is_acked(const struct rp_conn *conn, uint32_t position);

/**
 * Resizes the receive buffer of a guest. A window that has been offered stays open.
 *
 * @param bytes At least RP_TCP_GUEST_RECEIVE_BYTES. The stack lowers the size to its own limits.
 */
void rp_tcp_guest_set_receive_buffer(struct rp_conn *conn, uint32_t bytes);

/**
 * Resets some of the stack's guests, as the kernel closes the sockets of a process that exits. The
 * guests get on_close() with RP_CLOSE_TIMEOUT, because their peers may still be at work. The caller
 * repeats the call whenever the port has taken the stack's output.
 *
 * @return True if all guests have been reset. A guest that connects afterwards is not reset.
 */
bool rp_tcp_guest_reset_all(struct rp_tcp_stack *stack, uint64_t now_ns);

/** Returns rp_tcp_config.guest_pool. */
struct rte_mempool *rp_tcp_guest_pool(const struct rp_tcp_stack *stack);
