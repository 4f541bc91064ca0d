/* SPDX-License-Identifier: Apache-2.0 */
/*
 * Translates the configuration into the settings of a TCP stack. The configuration has been
 * validated, so parsing cannot fail here.
 */
#include <cluster/link/link.h>
#include <node/conf/conf.h>
#include <net/port/port.h>

#include "node_priv.h"

#define BACKLOG_MIN 128u
/* The IPv4 time to live and the IPv6 hop limit of outgoing packets. */
#define TTL 64
/* The longest delay of an ACK on a link. The peer relies on the same value. */
#define LINK_ACK_DELAY_NS RP_NS_PER_MS
/* Connection slots for NATS clients that have been refused or are closing. */
#define NATS_CLOSING_MAX 512
/* The send buffers that NATS clients share have this part of the size of nats.memory_bytes. */
#define GUEST_MEMORY_PART 32
/* One client may have half of a stack's shared buffers, which is 2.8 MiB with the minimum. */
#define GUEST_SHARED_MBUFS_MIN 4096
#define GUEST_SHARED_MBUFS_MAX 65536
/* Acknowledged buffers can still be in a transmit ring, or in the cache of another lcore. */
#define GUEST_SPARE_MBUFS 2048
/* A send buffer has at most one segment, which a smaller path MTU can cut into this many. */
#define GUEST_SEGMENTS_PER_MBUF 4

union rp_ip node_ip_of(const uint8_t *bytes, bool six)
{
	return six ? rp_ip_from6(bytes) : rp_ip_from4(bytes);
}

static void interface_addresses(const struct rp_conf_port *p, struct rp_net_interface *i)
{
	unsigned n = 0;
	uint8_t bytes[16];
	bool six;

	for (unsigned k = 0; k < p->ipv4.count && n < RP_NET_ADDRESSES_MAX; k++, n++) {
		rp_conf_ip4net_parse(p->ipv4.items[k], bytes, &i->addresses[n].prefix_length);
		i->addresses[n].ip = rp_ip_from4(bytes);
	}
	for (unsigned k = 0; k < p->ipv6.count && n < RP_NET_ADDRESSES_MAX; k++, n++) {
		rp_conf_ip6net_parse(p->ipv6.items[k], bytes, &i->addresses[n].prefix_length);
		i->addresses[n].ip = rp_ip_from6(bytes);
	}
	for (unsigned k = 0; k < p->gateway.count; k++) {
		rp_conf_ip_parse(p->gateway.items[k], bytes, &six);
		*(six ? &i->gateway6 : &i->gateway4) = node_ip_of(bytes, six);
	}
	i->vlan = (uint16_t)p->vlan;
	i->ttl = TTL;
	i->dscp = (uint8_t)p->dscp;
}

/*
 * Returns the TCP options for links. Nodes respond within a millisecond, so the timers are short.
 */
static struct rp_conn_options link_options(const struct rp_conf *c)
{
	static const enum rp_congestion congestion[] = {
		[RP_CONF_CONGESTION_DCTCP] = RP_CONGESTION_DCTCP,
		[RP_CONF_CONGESTION_CUBIC] = RP_CONGESTION_CUBIC,
		[RP_CONF_CONGESTION_RENO] = RP_CONGESTION_RENO,
	};

	return (struct rp_conn_options){
		.congestion = congestion[c->links.congestion],
		.ecn = c->links.ecn ? RP_ECN_INSIST : RP_ECN_OFF,
		.rto_min_ns = c->links.rto_min_ms * RP_NS_PER_MS,
		.ack_delay_max_ns = LINK_ACK_DELAY_NS,
		.mtu = (uint16_t)c->links.mtu,
	};
}

/*
 * Returns the TCP options for one entry of tcp.routes. Options that the entry omits come from
 * `links`.
 */
static struct rp_conn_options route_options(const struct rp_conf *c, const struct rp_conf_route *r)
{
	static const enum rp_congestion congestion[] = {
		[RP_CONF_ROUTE_CONGESTION_AUTO] = RP_CONGESTION_DEFAULT,
		[RP_CONF_ROUTE_CONGESTION_DCTCP] = RP_CONGESTION_DCTCP,
		[RP_CONF_ROUTE_CONGESTION_CUBIC] = RP_CONGESTION_CUBIC,
		[RP_CONF_ROUTE_CONGESTION_RENO] = RP_CONGESTION_RENO,
	};
	static const enum rp_ecn ecn[] = {
		[RP_CONF_ROUTE_ECN_AUTO] = RP_ECN_DEFAULT,
		[RP_CONF_ROUTE_ECN_OFF] = RP_ECN_OFF,
		[RP_CONF_ROUTE_ECN_ACCEPT] = RP_ECN_ACCEPT,
		[RP_CONF_ROUTE_ECN_ASK] = RP_ECN_ASK,
		[RP_CONF_ROUTE_ECN_INSIST] = RP_ECN_INSIST,
	};
	struct rp_conn_options o = link_options(c);

	if (r->congestion != RP_CONF_ROUTE_CONGESTION_AUTO)
		o.congestion = congestion[r->congestion];
	if (r->ecn != RP_CONF_ROUTE_ECN_AUTO)
		o.ecn = ecn[r->ecn];
	if (r->rto_min_ms != 0)
		o.rto_min_ns = r->rto_min_ms * RP_NS_PER_MS;
	if (r->ack_delay_us != 0)
		o.ack_delay_max_ns = r->ack_delay_us * RP_NS_PER_US;
	if (r->mtu != 0)
		o.mtu = (uint16_t)r->mtu;
	return o;
}

/* Adds a default route for all peers, and then the configured routes. The longest prefix wins. */
static void tcp_routes(const struct rp_conf *c, struct rp_tcp_config *t)
{
	t->routes[0] = (struct rp_tcp_route){.options = link_options(c)};
	for (unsigned i = 0; i < c->tcp.routes_count && i + 1 < RP_TCP_ROUTES_MAX; i++) {
		const struct rp_conf_route *r = &c->tcp.routes[i];
		uint8_t bytes[16], bits = 0;
		bool six = false;

		rp_conf_ipnet_parse(r->peers, bytes, &six, &bits);
		t->routes[i + 1] = (struct rp_tcp_route){
			.prefix = node_ip_of(bytes, six),
			.prefix_length = (uint8_t)(six ? bits : 96 + bits),
			.options = route_options(c, r),
		};
		t->route_count = i + 2;
	}
	t->route_count = t->route_count ? t->route_count : 1;
}

uint32_t node_link_connections(const struct rp_conf *conf)
{
	return rp_links_connections_max(
		conf->limits.peers, conf->links.per_peer, conf->limits.handshakes);
}

/* Returns the most connections that NATS clients can have on a port. */
static uint32_t nats_connections(const struct rp_conf *conf)
{
	return RP_NATS_ANONYMOUS_MIN + conf->nats.connections + NATS_CLOSING_MAX;
}

/*
 * Sizes the tables of a stack so that links and NATS clients can both reach their limits. The
 * stack derives its other tables from the number of connections.
 */
static void tcp_tables(const struct rp_conf *conf, uint32_t port, struct rp_tcp_config *t)
{
	const uint32_t nats_addresses = rp_conf_nats_addresses_on(conf, (int)port);
	const uint32_t listeners = 1 + nats_addresses;
	const bool nats = nats_addresses > 0;

	t->backlog = RP_MAX(conf->limits.handshakes, nats ? RP_NATS_ANONYMOUS_MIN : BACKLOG_MIN);
	t->connections_max = listeners * t->backlog + node_link_connections(conf);
	t->segments_max = RP_TCP_SEGMENTS_DEFAULT;
	if (nats)
		t->connections_max += nats_connections(conf);
}

struct node_guest_mbufs node_guest_mbufs(const struct rp_conf *conf, uint32_t port, uint32_t shards)
{
	uint32_t stacks = (uint32_t)__builtin_popcountll(node_stack_shards(conf, shards));
	uint64_t shared = conf->nats.memory_bytes / GUEST_MEMORY_PART / RP_NATS_TCP_ROOM / stacks;
	uint32_t own = nats_connections(conf) / stacks;

	if (rp_conf_nats_addresses_on(conf, (int)port) == 0)
		return (struct node_guest_mbufs){0};
	shared = RP_MIN(RP_MAX(shared, GUEST_SHARED_MBUFS_MIN), GUEST_SHARED_MBUFS_MAX);
	return (struct node_guest_mbufs){
		.shared = (uint32_t)shared,
		.all = (uint32_t)shared + own + GUEST_SPARE_MBUFS,
	};
}

void node_tcp_add_guests(
	struct rp_tcp_config *t, struct rte_mempool *pool, struct node_guest_mbufs mbufs)
{
	t->guest_pool = pool;
	t->guest_shared_mbufs = mbufs.shared;
	t->segments_max += mbufs.all * GUEST_SEGMENTS_PER_MBUF;
}

void node_tcp_config(const struct rp_conf *conf, uint32_t port, struct rp_tcp_config *t)
{
	static const enum rp_syn_cookies cookies[] = {
		[RP_CONF_COOKIES_AUTO] = RP_SYN_COOKIES_AUTO,
		[RP_CONF_COOKIES_OFF] = RP_SYN_COOKIES_OFF,
		[RP_CONF_COOKIES_ALWAYS] = RP_SYN_COOKIES_ALWAYS,
	};

	/* After an outage, a link retransmits within a second. */
	t->rto_max_ns = RP_NS_PER_S;
	t->send_buffer_bytes = t->receive_buffer_bytes = 4u << 20;
	/* Out-of-order data stays in the mbufs that the port received it in. */
	t->ooo_mbufs_total = RP_PORT_RX_MBUFS_EXTRA;
	tcp_tables(conf, port, t);
	t->syn_cookies = cookies[conf->tcp.syn_cookies];
	t->pmtu_blackhole = true;
	tcp_routes(conf, t);
	interface_addresses(&conf->ports[port], &t->net.iface);
}
