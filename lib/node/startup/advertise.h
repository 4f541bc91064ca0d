/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* The addresses that a node publishes to its peers and clients. */

#include <base/util/transport.h>
#include <node/conf/conf.h>

#define NODE_ADVERTISE_NATS_BYTES (RP_CONF_NATS_HOST_BYTES_MAX + 10)

struct node_advertise {
	/** Comma-separated client URLs; empty if the node listens on unix sockets only. */
	char client_urls[RP_CONF_ADVERTISE_BYTES_MAX];
	/** The URL that this node announces to peers that do not know it yet. */
	char peer_url[RP_CONF_ADVERTISE_BYTES_MAX];
	/** The DNS name in peer_url, or "" if that URL has an IP address. */
	char host[256];
	/** The IP address in peer_url, or family 0 if no such address identifies this node. */
	struct rp_endpoint host_address;
	/**
	 * The name of a peer listener that stands for all addresses of this host, or "". The name
	 * resolves to a loopback address, which the other members cannot reach.
	 */
	char wildcard_host[256];
	/** The host:port at which NATS clients reach this node; empty without a NATS listener. */
	char nats[NODE_ADVERTISE_NATS_BYTES];
	/** The same for the clients on DPDK ports; empty without a NATS listener on a port. */
	char port_nats[NODE_ADVERTISE_NATS_BYTES];
	/** Where links over kernel sockets listen. This address may be a wildcard. */
	struct rp_endpoint link_listen;
	/** Where peers dial links over kernel sockets; see rp_node_record.ktcp for a wildcard. */
	struct rp_endpoint link;
	/** The URLs must come from an address of this host, and the host has none yet. */
	bool lacks_address;
};

/**
 * Chooses the addresses to advertise from the configuration and the host's routing table.
 *
 * The function may block while it resolves host names, so call the function during startup only.
 * The function sends no packet to a peer. If no better address exists, the result is the loopback
 * address. The function logs a warning for each listener whose name resolves to such an address.
 *
 * @param conf A configuration that has passed the checks.
 * @param out Receives the addresses.
 */
void node_advertise_choose(const struct rp_conf *conf, struct node_advertise *out);

/**
 * Gives an edge node without a configured address the source address of its route to the members.
 *
 * @return False if the node needs an address, and no member has a route.
 */
bool node_advertise_edge(struct rp_conf *conf);
