/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Connects a shard's NATS listener to the userspace TCP stack of a DPDK port.
 *
 * Links share the stack, so clients must not be able to use up its buffers. Received data keeps
 * only a few of the port's buffers (tcp_input.h), and sent data comes from the stack's pool for
 * guests. Clients share that pool by the rules of net/tcp/guest.h. A large payload is sent by
 * reference (tcp_loans.h), and takes no more mbufs than a copy would. With TSO, the device cuts
 * the payload into segments, and other output of several segments is copied into one lent buffer.
 */

#include <modules/nats/nats.h>
#include <modules/nats/tcp_input.h>

struct rp_tcp_stack;
struct rte_mempool;

/** The most addresses at which the listener serves one stack. */
#define RP_NATS_TCP_ADDRESSES_MAX 8

/**
 * The listener on one stack. The owner fills in the struct, which must exist while the stack runs.
 */
struct rp_nats_tcp {
	struct rp_nats *nats;
	struct rp_endpoint addresses[RP_NATS_TCP_ADDRESSES_MAX];
	uint32_t address_count;
	struct rte_mempool *pool; /**< Supplies the send buffers. rp_nats_tcp_listen() sets this. */
	struct nats_tcp_inputs inputs; /**< rp_nats_tcp_listen() prepares this member. */
};

/**
 * Starts to accept connections. Call this function before the shard starts. The stack must outlive
 * the listener, and must not be polled after rp_nats_destroy().
 *
 * @return 0, or -EADDRINUSE.
 */
int rp_nats_tcp_listen(
	struct rp_nats_tcp *tcp, struct rp_tcp_stack *stack, const struct rp_conn_options *options);
