/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Test access to the TCP stack beyond the transport interface: a check of the invariants, and
 * the operations with which the conformance tests emulate the socket API.
 */

#include <net/tcp/tcp.h>

/**
 * Verifies the invariants of all connections by recomputing every running total.
 *
 * @return NULL, or a static string with the condition that failed.
 */
const char *rp_tcp_check(const struct rp_tcp_stack *stack);

/**
 * Closes a listener and its half-open connections. Accepted connections stay open.
 *
 * @return 0, or -ENOENT if no listener uses the port.
 */
int rp_tcp_unlisten(struct rp_tcp_stack *stack, uint16_t port, uint64_t now_ns);

/**
 * Opens a connection like the transport's dial(), but from a chosen local port.
 *
 * @param local_port The port in host byte order, or 0 for an ephemeral port.
 * @return The connection, or NULL with errno set as for dial(), or to EADDRINUSE.
 */
struct rp_conn *rp_tcp_dial_from(struct rp_tcp_stack *stack, const struct rp_endpoint *peer,
	uint16_t local_port, const struct rp_conn_options *options,
	const struct rp_conn_events *events, void *ctx, uint64_t now_ns);

/**
 * Half-closes a connection (RFC 9293 section 3.6). Unlike close(), the application may keep reading
 * indefinitely: FIN-WAIT-2 has no timeout until close() is called.
 */
void rp_tcp_shutdown(struct rp_conn *c, uint64_t now_ns);

/**
 * Aborts a connection because data arrived after the application closed it. The RST has no ACK
 * flag, as if the connection did not exist (RFC 9293 section 3.10.7.1).
 */
void rp_tcp_refuse(struct rp_conn *c, uint64_t now_ns);

/**
 * Changes how long data may stay unacknowledged before the connection times out.
 *
 * @param user_timeout_ns The timeout, or 0 for the stack's default.
 */
void rp_tcp_set_user_timeout(struct rp_conn *c, uint64_t user_timeout_ns, uint64_t now_ns);

/**
 * Changes the keepalive settings of a connection.
 *
 * @param idle_ns Idle time before the first probe, or 0 to disable keepalive.
 * @param interval_ns Time between probes; 0 = 75 s.
 * @param probes Unanswered probes before the connection times out; 0 = 9.
 */
void rp_tcp_set_keepalive(struct rp_conn *c, uint64_t idle_ns, uint64_t interval_ns,
	uint32_t probes, uint64_t now_ns);

/** Makes the next rp_tcp_poll() send the connection's delayed ACK, if an ACK is pending. */
void rp_tcp_ack_now(struct rp_conn *c);

/** The state of the send queue, counted in segments like Linux's tcp_info. */
struct rp_tcp_segments {
	uint32_t unacked;	   /**< sent but not cumulatively acknowledged */
	uint32_t sacked, lost;	   /**< unacked segments that are SACKed, or marked lost */
	uint32_t retransmitted;	   /**< unacked segments with a retransmission in flight */
	uint32_t head_retransmits; /**< retransmissions of the oldest unacked segment */
	bool after_timeout;	   /**< the current recovery began with an RTO */
};

/** Fills *segments by walking the connection's send queue, in time linear in its length. */
void rp_tcp_conn_segments(const struct rp_conn *c, struct rp_tcp_segments *segments);
