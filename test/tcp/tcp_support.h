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
 * Half-closes a connection (RFC 9293 section 3.6). Unlike close(), the application may keep reading
 * indefinitely: FIN-WAIT-2 has no timeout until close() is called.
 */
void rp_tcp_shutdown(struct rp_conn *c, uint64_t now_ns);

/**
 * Changes the keepalive settings of a connection.
 *
 * @param idle_ns Idle time before the first probe, or 0 to disable keepalive.
 * @param interval_ns Time between probes; 0 = 75 s.
 * @param probes Unanswered probes before the connection times out; 0 = 9.
 */
void rp_tcp_set_keepalive(struct rp_conn *c, uint64_t idle_ns, uint64_t interval_ns,
	uint32_t probes, uint64_t now_ns);
