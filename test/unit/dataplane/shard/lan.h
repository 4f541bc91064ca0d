/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * An assembled shard with small tables on an emulated LAN, for tests and fuzzers.
 *
 * The LAN also has a second shard, which links to the first as a peer, and 256 hosts whose frames
 * the caller composes. Bit 7 of a host's number selects IPv6, and bit 6 puts the host into another
 * subnet. The shard listens for links, and on LAN_ECHO_PORT. After every frame, the shard takes a
 * snapshot, which is checked against the state of the stack. The shard's allocations fail as
 * test/failing_pool.h describes.
 */

#include <stdio.h>

#include <rte_mbuf.h>

#include <base/util/assert.h>
#include <base/util/mbuf.h>
#include <base/util/rand.h>
#include <net/ip/csum.h>

#include "../../../eal.h"
#include "../../../failing_pool.h"
#include "fixture.h"
#include "tcp_support.h"

#define LAN_LINK_PORT 7400
#define LAN_ECHO_PORT 7
#define LAN_IPV6 0x80
#define LAN_FAR 0x40
/* The numbers of the shard, its peer and the router among the hosts. */
#define LAN_SHARD 0
#define LAN_PEER 1
#define LAN_ROUTER 2
#define LAN_MBUFS 2047
#define LAN_ROWS 64
#define LAN_FRAME_BYTES 1514

enum { LAN_FIN = 1, LAN_SYN = 2, LAN_RST = 4, LAN_ACK = 16 };

/** A host, which has one connection at a time. */
struct lan_host {
	uint16_t port, shard_port;
	uint32_t seq, ack;    /**< The numbers that the shard expects next. */
	struct rp_conn *conn; /**< The shard's end, unless the connection belongs to the links. */
};

static struct {
	struct rte_mempool *pool, *wire_pool;
	struct rp_datapath *shard, *peer;
	struct rp_rand rand;
	uint64_t now_ns;
	struct lan_host hosts[256];
	/**
	 * If not 0, these bits are flipped at `corrupt_at` in the peer's next long enough segment.
	 */
	uint8_t corrupt_bits, corrupt_at;
	struct rp_datapath_snapshot snapshot; /**< The latest snapshot. */
} lan;

static inline union rp_ip lan_ip(uint8_t host)
{
	uint8_t subnet = !!(host & LAN_FAR), last = (uint8_t)(host % LAN_FAR + 1);

	return host & LAN_IPV6 ? (union rp_ip){.b = {0xfd, subnet, [15] = last}}
			       : (union rp_ip)RP_IP4(10, 0, subnet, last);
}

static inline uint8_t lan_host_of(bool six, const uint8_t *address)
{
	return (uint8_t)((six ? LAN_IPV6 : 0) | (address[six ? 1 : 2] ? LAN_FAR : 0) |
			 ((address[six ? 15 : 3] - 1) & (LAN_FAR - 1)));
}

static inline void lan_store(uint8_t *p, uint32_t value, unsigned bytes)
{
	for (; bytes-- > 0; value >>= 8)
		p[bytes] = (uint8_t)value;
}

static inline uint32_t lan_load(const uint8_t *p, unsigned bytes)
{
	uint32_t value = 0;

	while (bytes-- > 0)
		value = value << 8 | *p++;
	return value;
}

/* ---- the shard ---- */

static inline int lan_post(void *ctx, unsigned to, const struct rp_ring_msg *m)
{
	rp_ring_msg_free(m);
	return 0;
}

static inline void lan_random(void *ctx, void *out, size_t length)
{
	for (uint8_t *p = out; length > 0; length--)
		*p++ = (uint8_t)rp_rand_u64(&lan.rand);
}

/** Requests a snapshot as the control thread does, and aborts if the snapshot is inconsistent. */
static inline void lan_snapshot(void)
{
	static struct rp_datapath_connection_view connections[LAN_ROWS];
	static struct rp_datapath_neighbour_view neighbours[LAN_ROWS];
	static struct rp_datapath_address_view addresses[RP_DATAPATH_ADDRESSES_MAX];
	static struct rp_datapath_peer_view peers[RP_PEERS_MAX];
	static struct rp_datapath_line_view lines[RP_PEERS_MAX];
	struct rp_datapath_snapshot *s = &lan.snapshot;
	struct rp_ring_msg m = {.type = RP_RING_MSG_SNAPSHOT, .snapshot.out = s};
	const char *fault = rp_tcp_check(rp_datapath_tcp(lan.shard, 0));
	uint32_t open = 0, users = 0;

	*s = (struct rp_datapath_snapshot){.connections = connections,
		.connections_max = LAN_ROWS,
		.neighbours = neighbours,
		.neighbours_max = LAN_ROWS,
		.addresses = addresses,
		.links_known = peers,
		.lines = lines};
	rp_datapath_on_message(lan.shard, RP_DATAPATH_CONTROL, &m, lan.now_ns);
	if (fault)
		fprintf(stderr, "%s\n", fault);
	RP_ASSERT(!fault && s->has_tcp && s->connections_omitted + s->neighbours_omitted == 0);
	for (uint32_t i = 0; i < s->connection_count; i++)
		open += strcasecmp(connections[i].info.state, "closed") != 0;
	for (uint32_t i = 0; i < s->neighbour_count; i++)
		users += neighbours[i].info.users;
	RP_ASSERT(s->connection_count <= s->tcp_usage.connections && users == open);
}

static inline void lan_on_open(void *ctx, struct rp_conn *c, uint64_t now_ns)
{
}

static inline void lan_on_data(void *ctx, struct rp_conn *c, struct rte_mbuf *m, uint64_t now_ns)
{
	c->transport->ops->consume(c, m->pkt_len, now_ns);
	if (c->transport->ops->send(c, m, now_ns) != 0)
		rte_pktmbuf_free(m);
}

static inline void lan_on_fin(void *ctx, struct rp_conn *c, uint64_t now_ns)
{
	c->transport->ops->close(c, now_ns);
}

static inline void lan_on_close(
	void *ctx, struct rp_conn *c, enum rp_close_reason why, uint64_t now_ns)
{
	struct lan_host *h = ctx;

	if (h->conn == c)
		h->conn = NULL;
}

static const struct rp_conn_events lan_events = {.on_open = lan_on_open,
	.on_data = lan_on_data,
	.on_peer_fin = lan_on_fin,
	.on_close = lan_on_close};

static inline int lan_on_accept(void *ctx, struct rp_conn *c, const struct rp_endpoint *from,
	const struct rp_conn_events **events, void **conn_ctx, uint64_t now_ns)
{
	struct lan_host *h = &lan.hosts[lan_host_of(from->family == 6, from->addr)];

	h->conn = c;
	*conn_ctx = h;
	*events = &lan_events;
	return 0;
}

static inline struct rp_datapath *lan_datapath(
	uint8_t host, struct rte_mempool *pool, struct rp_tcp_config tcp, bool has_secret)
{
	static const struct rp_datapath_ops ops = {.post = lan_post, .random = lan_random};
	static const uint8_t secret[RP_LINK_SECRET_BYTES_MIN] = {1};
	struct rp_datapath_config c = small_datapath_config(pool, 64);
	const struct rp_port_endpoint address = {.endpoint = {.family = 4,
							 .port = LAN_LINK_PORT,
							 .addr = {10, 0, 0, (uint8_t)(2 - host)}}};
	struct rp_ring_msg m =
		rp_ring_msg_set_peer(&(struct rp_ring_set_peer){.node = 2 - host}, &address, 1, "");
	struct rp_datapath *dp;

	c.link_shards = c.stack_shards = c.port_count = 1;
	c.listen_port = LAN_LINK_PORT;
	c.queue.node = host + 1u;
	c.links = (struct rp_links_config){.node = host + 1u,
		.boot = 5,
		.per_peer = 1,
		.secret = has_secret ? secret : NULL,
		.secret_length = has_secret ? sizeof(secret) : 0,
		.heartbeat_ns = 500 * RP_NS_PER_MS,
		.dead_after_ns = 3 * RP_NS_PER_S,
		.handshake_grace_ns = 2 * RP_NS_PER_S,
		.peer_queue_frames = 64,
		.peers_max = 2,
		.handshakes_max = 2,
		.pool = pool};
	tcp.net.header_pool = pool;
	tcp.net.iface.mtu = 1500;
	memcpy(tcp.net.iface.mac, (uint8_t[]){2, 0, 0, 0, 0, host}, 6);
	tcp.net.iface.addresses[0] = (struct rp_net_address){lan_ip(host), 24};
	tcp.net.iface.addresses[1] = (struct rp_net_address){lan_ip(host | LAN_IPV6), 64};
	c.tcp[0] = tcp;
	dp = rp_datapath_create(&c, &ops, NULL, lan.now_ns);
	RP_ASSERT(dp);
	rp_datapath_on_message(dp, RP_DATAPATH_CONTROL, &m, lan.now_ns);
	return dp;
}

/** Returns the settings of a stack whose tables a few hosts can fill. */
static inline struct rp_tcp_config lan_small_tables(void)
{
	return (struct rp_tcp_config){
		.net = {.neighbours_max = 12, .pending_max = 4, .tx_queue_packets = 128},
		.connections_max = 8,
		.time_wait_max = 2,
		.segments_max = 16,
		.reassembly_max = 2,
		.backlog = 2,
		.port_first = 40000,
		.port_last = 40001};
}

/** Starts the shard, with the tables and gateways of `tcp`, and its peer. */
static inline void lan_start(struct rp_tcp_config tcp, bool has_secret)
{
	struct rp_transport *t;

	if (!lan.pool) {
		RP_ASSERT(test_eal_init(64) >= 0);
		lan.pool = rte_pktmbuf_pool_create_by_ops(
			"shard", LAN_MBUFS, 0, 0, RTE_MBUF_DEFAULT_BUF_SIZE, SOCKET_ID_ANY, "pile");
		lan.wire_pool = rte_pktmbuf_pool_create_by_ops("received", LAN_MBUFS, 0, 0,
			RTE_MBUF_DEFAULT_BUF_SIZE, SOCKET_ID_ANY, "pile");
		RP_ASSERT(lan.pool && lan.wire_pool);
	}
	memset(lan.hosts, 0, sizeof(lan.hosts));
	lan.rand.state = lan.corrupt_bits = 0;
	lan.now_ns = 1000 * RP_NS_PER_S;
	lan.shard = lan_datapath(LAN_SHARD, lan.pool, tcp, has_secret);
	lan.peer = lan_datapath(LAN_PEER, lan.wire_pool,
		(struct rp_tcp_config){.connections_max = 8, .segments_max = 256}, has_secret);
	t = rp_tcp_transport(rp_datapath_tcp(lan.shard, 0));
	RP_ASSERT(t->ops->listen(t, LAN_ECHO_PORT, NULL, lan_on_accept, NULL) == 0);
}

/** Destroys both shards, and aborts if an mbuf has leaked. */
static inline void lan_stop(void)
{
	armed = false;
	rp_datapath_destroy(lan.shard);
	rp_datapath_destroy(lan.peer);
	RP_ASSERT(rte_mempool_full(lan.pool) && rte_mempool_full(lan.wire_pool));
}

/* ---- the wire ---- */

/** Sets the checksums of an IP frame with a TCP, ICMP or ICMPv6 message. */
static inline void lan_seal(uint8_t *f, uint32_t length)
{
	bool six = f[12] == 0x86;
	uint8_t protocol = f[six ? 20 : 23], *l4 = f + (six ? 54 : 34);
	uint8_t *at = l4 + (protocol == 6 ? 16 : 2);
	uint16_t bytes = (uint16_t)(f + length - l4);
	uint64_t sum = 0;

	if (!six) {
		memset(f + 24, 0, 2);
		memcpy(f + 24, &(uint16_t){(uint16_t)~rp_csum_bytes(f + 14, 20)}, 2);
	}
	if (at + 2 > f + length)
		return;
	if (protocol != 1)
		sum = (uint64_t)rp_csum_bytes(f + (six ? 22 : 26), six ? 32 : 8) +
		      rte_cpu_to_be_16(protocol) + rte_cpu_to_be_16(bytes);
	memset(at, 0, 2);
	memcpy(at, &(uint16_t){(uint16_t)~rp_csum_fold(sum + rp_csum_bytes(l4, bytes))}, 2);
}

static inline void lan_deliver(struct rp_datapath *dp, const uint8_t *frame, uint32_t length)
{
	struct rte_mbuf *m = rp_mbuf_from(lan.wire_pool, frame, length);

	/* Some frames keep their tailroom, in which TCP packs received segments together. */
	if (length % 4 != 1)
		pile_tighten(m);
	if (m)
		rp_datapath_rx(dp, 0, &m, 1, lan.now_ns);
	if (dp == lan.shard)
		lan_snapshot();
}

/* Lets a host take the ports and the sequence numbers from a segment of the shard. */
static inline void lan_observe(const uint8_t *f, uint32_t length)
{
	bool six = f[12] == 0x86;
	const uint8_t *tcp = f + (six ? 54 : 34);
	struct lan_host *h;

	if (f[13] == 6 || f[six ? 20 : 23] != 6 || tcp[13] & LAN_RST)
		return;
	h = &lan.hosts[lan_host_of(six, f + (six ? 38 : 30))];
	h->shard_port = (uint16_t)lan_load(tcp, 2);
	h->port = (uint16_t)lan_load(tcp + 2, 2);
	h->ack = lan_load(tcp + 4, 4) + (uint32_t)(f + length - tcp) - (tcp[12] >> 4) * 4u +
		 !!(tcp[13] & (LAN_SYN | LAN_FIN));
	if (tcp[13] & LAN_ACK)
		h->seq = lan_load(tcp + 8, 4);
}

/* Polls a shard and passes its frames to the other shard. Returns true if there were frames. */
static inline bool lan_carry(struct rp_datapath *from, struct rp_datapath *to)
{
	uint8_t f[LAN_FRAME_BYTES];
	struct rte_mbuf *m;
	bool any = false;

	rp_datapath_poll(from, lan.now_ns);
	for (; rp_datapath_tx(from, 0, &m, 1) == 1; any = true) {
		uint32_t length = m->pkt_len;

		RP_ASSERT(length <= sizeof(f));
		rp_mbuf_copy_out(m, 0, f, length);
		rte_pktmbuf_free(m);
		if (from == lan.shard) {
			lan_observe(f, length);
		} else if (lan.corrupt_bits && f[13] == 0 && 34u + lan.corrupt_at < length) {
			f[34 + lan.corrupt_at] ^= lan.corrupt_bits;
			lan.corrupt_bits = 0;
			lan_seal(f, length);
		}
		lan_deliver(to, f, length);
	}
	return any;
}

/** Lets `ns` pass at once, and then runs both shards until the wire is quiet. */
static inline void lan_run(uint64_t ns)
{
	bool busy = true;

	lan.now_ns += ns;
	for (unsigned i = 0; i < 32 && busy; i++) {
		busy = lan_carry(lan.shard, lan.peer);
		busy |= lan_carry(lan.peer, lan.shard);
	}
	lan_snapshot();
}

/* ---- the hosts ---- */

static inline void lan_ethernet(uint8_t *f, uint8_t host, uint16_t type)
{
	memcpy(f, (uint8_t[]){2, 0, 0, 0, 0, LAN_SHARD, 2, 0, 0, 0, 0, host}, 12);
	lan_store(f + 12, type, 2);
}

/** Sends an IP packet from a host to the shard, with correct checksums. */
static inline void lan_packet(uint8_t host, uint8_t protocol, const uint8_t *data, uint32_t bytes)
{
	const union rp_ip from = lan_ip(host), to = lan_ip(host & LAN_IPV6);
	const uint32_t headers = host & LAN_IPV6 ? 54 : 34;
	uint8_t f[LAN_FRAME_BYTES] = {0};

	if (host & LAN_IPV6) {
		lan_ethernet(f, host, 0x86dd);
		memcpy(f + 14, (uint8_t[]){0x60, 0, 0, 0, 0, 0, protocol, 255}, 8);
		lan_store(f + 18, bytes, 2);
		memcpy(f + 22, from.b, 16);
		memcpy(f + 38, to.b, 16);
	} else {
		lan_ethernet(f, host, 0x0800);
		memcpy(f + 14, (uint8_t[]){0x45, 0, 0, 0, 0, 0, 0x40, 0, 64, protocol}, 10);
		lan_store(f + 16, 20 + bytes, 2);
		memcpy(f + 26, from.b + 12, 4);
		memcpy(f + 30, to.b + 12, 4);
	}
	memcpy(f + headers, data, bytes);
	lan_seal(f, headers + bytes);
	lan_deliver(lan.shard, f, headers + bytes);
	lan_run(0);
}

/**
 * Sends an ARP reply or a neighbour advertisement, in which `host` claims the address of `owner`.
 */
static inline void lan_advertise(uint8_t host, uint8_t owner)
{
	const union rp_ip ip = lan_ip(owner);
	uint8_t nd[32] = {136, [4] = 0x60, [24] = 2, 1, 2, [31] = host};
	uint8_t arp[42] = {[15] = 1, 8, 0, 6, 4, 0, 2, 2, [27] = host, [38] = 10, 0, 0, 1};

	if (host & LAN_IPV6) {
		memcpy(nd + 8, ip.b, 16);
		lan_packet(host, 58, nd, sizeof(nd));
		return;
	}
	lan_ethernet(arp, host, 0x0806);
	memcpy(arp + 28, ip.b + 12, 4);
	lan_deliver(lan.shard, arp, sizeof(arp));
	lan_run(0);
}

/** Lets a host, or the router in front of the host, reply to address resolution. */
static inline void lan_resolve(uint8_t host)
{
	uint8_t hop = host & LAN_FAR ? (host & LAN_IPV6) | LAN_ROUTER : host;

	lan_advertise(hop, hop);
}

static inline void lan_ping(uint8_t host)
{
	lan_packet(host, host & LAN_IPV6 ? 58 : 1, (uint8_t[16]){host & LAN_IPV6 ? 128 : 8}, 16);
}

/** Sends a segment with `bytes` of data, `gap` bytes after the expected sequence number. */
static inline void lan_segment(uint8_t host, uint8_t flags, int32_t gap, uint32_t bytes)
{
	const struct lan_host *h = &lan.hosts[host];
	uint8_t tcp[LAN_FRAME_BYTES] = {[12] = 0x50, flags, 0xff, 0xff};

	lan_store(tcp, h->port, 2);
	lan_store(tcp + 2, h->shard_port, 2);
	lan_store(tcp + 4, h->seq + (uint32_t)gap, 4);
	lan_store(tcp + 8, h->ack, 4);
	lan_packet(host, 6, tcp, 20 + bytes);
}

/** Sends a SYN from a new port of the host. */
static inline void lan_syn(uint8_t host, uint16_t port)
{
	lan.hosts[host].port++;
	lan.hosts[host].shard_port = port;
	lan_segment(host, LAN_SYN, 0, 0);
}

/** Performs the host's part of a handshake, including address resolution. */
static inline void lan_connect(uint8_t host, uint16_t port)
{
	lan_syn(host, port);
	lan_resolve(host);
	lan_segment(host, LAN_ACK, 0, 0);
}

/** Makes the shard dial a host. Returns 0 or -errno. */
static inline int lan_dial(uint8_t host)
{
	const union rp_ip ip = lan_ip(host);
	const struct rp_endpoint to = rp_ip_to_endpoint(&ip, 99);
	struct rp_transport *t = rp_tcp_transport(rp_datapath_tcp(lan.shard, 0));
	struct lan_host *h = &lan.hosts[host];
	int rc;

	h->conn = t->ops->dial(t, &to, NULL, &lan_events, h, lan.now_ns);
	rc = h->conn ? 0 : -errno;
	lan_snapshot();
	lan_run(0);
	return rc;
}

/** Makes the shard close its connection to a host, if there is one. */
static inline void lan_close(uint8_t host)
{
	struct rp_conn *c = lan.hosts[host].conn;

	if (c)
		c->transport->ops->close(c, lan.now_ns);
	lan_run(0);
}
