/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* Translates the configuration into the settings of the node's TCP stacks. */

#include <stdint.h>

#include <net/tcp/tcp.h>

struct rp_conf;

/**
 * Fills in the addresses, routes, buffer sizes and limits of a node's TCP stack on port `port`. The
 * emulated-link tests call this function too, so every setting that affects the protocol belongs
 * here. The caller adds the pools, the device's properties and the secret.
 */
void node_tcp_config(const struct rp_conf *conf, uint32_t port, struct rp_tcp_config *t);

/** Returns the number of connections that the links of one shard can have, on any transport. */
uint32_t node_link_connections(const struct rp_conf *conf);

/** The send buffers that one TCP stack has for NATS clients (net/tcp/guest.h). */
struct node_guest_mbufs {
	uint32_t shared; /**< what the clients can borrow */
	uint32_t all;	 /**< the size of the pool; 0 if the port serves no clients */
};

/** Returns the send buffers of each TCP stack on `port`, for a node with `shards` shards. */
struct node_guest_mbufs node_guest_mbufs(
	const struct rp_conf *conf, uint32_t port, uint32_t shards);

/** Adds a pool of the size `mbufs`, or NULL, to the settings from node_tcp_config(). */
void node_tcp_add_guests(
	struct rp_tcp_config *t, struct rte_mempool *pool, struct node_guest_mbufs mbufs);
