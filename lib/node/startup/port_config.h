/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Translates the option ports[] into the configuration of a DPDK port. The functions only read the
 * configuration, so the host plan can use these functions before EAL starts.
 */

#include <net/port/port.h>
#include <node/conf/conf.h>

/**
 * Returns the bit mask of the shards that own links. Each of these shards runs a TCP stack on every
 * port. In ascending order, these shards poll the queues of each port.
 *
 * @param shards The number of shards of the node.
 */
uint64_t node_stack_shards(const struct rp_conf *conf, uint32_t shards);

/**
 * Builds the configuration of one port.
 *
 * @param port An entry of conf->ports. The result borrows its strings.
 * @param shards The number of shards of the node.
 */
struct rp_port_config node_port_config(
	const struct rp_conf *conf, const struct rp_conf_port *port, uint32_t shards);

/** Returns the bytes of DPDK memory that ports[`port`] takes in a node with `shards` shards. */
uint64_t node_port_bytes(const struct rp_conf *conf, unsigned port, uint32_t shards);
