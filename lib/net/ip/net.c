/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Creation, destruction and timers of the network layer. input.c and output.c hold the packet
 * paths.
 */

#include <errno.h>
#include <stdlib.h>

#include <base/util/assert.h>
#include <net/ip/net_priv.h>

static bool net_config_ok(const struct rp_net_config *c)
{
	const struct rp_net_interface *i = &c->iface;

	return c->header_pool && i->mtu >= RP_NET_MTU_MIN && i->mtu <= RP_NET_MTU_MAX &&
	       !(i->mac[0] & 1) && i->vlan < 4095 && i->dscp < 64 &&
	       c->neighbours_max <= 1u << 29 &&
	       c->static_neighbour_count <= c->neighbours_max / 2 &&
	       c->neighbour_pending_max <= 1024 &&
	       (c->tx_queue_packets & (c->tx_queue_packets - 1)) == 0 &&
	       (c->tx_queue_packets == 0 || c->tx_queue_packets >= 2 * RP_NET_TX_RESERVE);
}

static void net_defaults(struct rp_net_config *c)
{
	if (!c->iface.ttl)
		c->iface.ttl = NET_TTL_DEFAULT;
	if (!c->control_pool)
		c->control_pool = c->header_pool;
	if (!c->payload_pool)
		c->payload_pool = c->header_pool;
	if (!c->neighbours_max)
		c->neighbours_max = 256;
	if (!c->neighbour_pending_max)
		c->neighbour_pending_max = 16;
	if (!c->pending_max)
		c->pending_max = 256;
	if (!c->tx_queue_packets)
		c->tx_queue_packets = RP_NET_TX_QUEUE_DEFAULT;
	if (!c->neigh_reachable_ns)
		c->neigh_reachable_ns = 30 * RP_NS_PER_S;
	if (!c->neigh_retry_ns)
		c->neigh_retry_ns = 250 * RP_NS_PER_MS;
	if (!c->neigh_tries)
		c->neigh_tries = 4;
	if (!c->icmp_echo_per_s)
		c->icmp_echo_per_s = 10000;
}

static int net_set_statics(struct rp_net *net)
{
	const struct rp_net_config *c = &net->config;

	for (uint32_t i = 0; i < c->static_neighbour_count; i++)
		if (neigh_set_static(net, &c->static_neighbours[i]))
			return -EINVAL;
	return 0;
}

struct rp_net *rp_net_create(const struct rp_net_config *config, uint64_t now_ns)
{
	struct rp_net *net;

	net = aligned_alloc(_Alignof(struct rp_net), sizeof(*net));
	if (!net)
		return NULL;
	memset(net, 0, sizeof(*net));
	net->config = *config;
	net_defaults(&net->config);
	net->iface = net->config.iface;
	net->rand.state = net->config.seed;
	net->label_secret = rp_rand_u64(&net->rand) | 1;
	if (!net_config_ok(&net->config) || !net_addrs_init(net) ||
		(net->addr_count > net->addr4_count && net->iface.mtu < RP_NET_MTU6_MIN)) {
		free(net);
		errno = EINVAL;
		return NULL;
	}
	net->header_pool = net->config.header_pool;
	net->control_pool = net->config.control_pool;
	net->payload_pool = net->config.payload_pool;
	net->counters = net->config.counters ? net->config.counters : &net->own_counters;
	net->front.neigh_due_ns = RP_NEVER;
	net->front.mask = net->config.tx_queue_packets - 1;
	net->front.frames = calloc(net->config.tx_queue_packets, sizeof(*net->front.frames));
	if (!net->front.frames || neigh_table_init(net)) {
		rp_net_destroy(net);
		errno = ENOMEM;
		return NULL;
	}
	if (net_set_statics(net)) {
		rp_net_destroy(net);
		errno = EINVAL;
		return NULL;
	}
	rp_net_link_up(net, now_ns);
	return net;
}

void rp_net_destroy(struct rp_net *net)
{
	if (!net)
		return;
	while (net->front.frames && net->front.head != net->front.tail)
		rte_pktmbuf_free(net->front.frames[net->front.head++ & net->front.mask]);
	neigh_table_free(net);
	free(net->front.frames);
	free(net);
}

void rp_net_poll_due(struct rp_net *net, uint64_t now_ns)
{
	if (now_ns >= net->front.addr_due_ns)
		net_addrs_poll(net, now_ns);
	if (now_ns >= net->front.neigh_due_ns)
		neigh_poll(net, now_ns);
}

uint64_t rp_net_next_deadline(const struct rp_net *net)
{
	if (net->front.head != net->front.tail)
		return 0;
	return RP_MIN(net->front.addr_due_ns, net->front.neigh_due_ns);
}
