/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Connects a shard's NATS listener to the userspace TCP stack of a DPDK port.
 *
 * Links share the stack, so clients must not be able to use up its buffers. Received data is copied
 * out of the port's buffers at once, and sent data comes from a pool of its own.
 */

#include <api/nats/nats.h>

struct rp_tcp_stack;
struct rte_mempool;

/** The number and the data room of the buffers that a node's send pool needs. */
#define RP_NATS_TCP_MBUFS 8191
#define RP_NATS_TCP_ROOM 2048

/** A listening port. The owner fills in the struct, which must exist while the stack runs. */
struct rp_nats_tcp {
	struct rp_nats *nats;
	struct rte_mempool *pool; /**< Supplies the buffers for sending. */
	struct rp_endpoint address;
};

/**
 * Starts to accept connections. Call this function before the shard starts. The stack must outlive
 * the listener, and must not be polled after rp_nats_destroy().
 *
 * @return 0, or -EADDRINUSE.
 */
int rp_nats_tcp_listen(
	struct rp_nats_tcp *tcp, struct rp_tcp_stack *stack, const struct rp_conn_options *options);
