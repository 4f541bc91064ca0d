/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The shard's TCP stacks, and the packets that the stacks exchange with other shards.
 *
 * Each shard that takes part in networking has its own TCP stack on every port. Three kinds of
 * traffic cross the rings between these stacks:
 *
 * - A received packet is redirected if the device delivered the packet to a shard that does not own
 *   its connection.
 * - A shard without a device queue on a port transmits through a shard that has a queue.
 * - A stack shares every neighbour address that it learns.
 */

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include <rte_mbuf.h>

#include <base/util/assert.h>
#include <dataplane/shard/datapath_priv.h>

/*
 * Shares a newly learned neighbour with the other shards. A lost message only costs the other shard
 * an ARP or NDP request.
 */
static void on_neigh_learned(void *ctx, const union rp_ip *ip, const uint8_t mac[6], unsigned flags)
{
	const struct datapath_port *p = ctx;
	struct rp_datapath *dp = p->datapath;
	struct rp_ring_msg m = {
		.type = RP_RING_MSG_NEIGH,
		.neigh = {.port = p->port, .ip = *ip, .flags = (uint8_t)flags},
	};

	memcpy(m.neigh.mac, mac, sizeof(m.neigh.mac));
	for (unsigned s = 0; s < dp->shards; s++)
		if (s != dp->shard && dp->stack_shards >> s & 1 &&
			dp->ops->post(dp->ctx, s, &m) != 0)
			dp->counters.neighbour_updates_lost++;
}

static struct rp_tcp_stack *stack_of(const struct rp_datapath *dp, uint32_t port)
{
	RP_ASSERT(port < dp->port_count);
	return dp->tcp[port];
}

static void on_neigh_message(struct rp_datapath *dp, const struct rp_ring_neigh *n, uint64_t now_ns)
{
	rp_net_neigh_learn(rp_tcp_net(stack_of(dp, n->port)), &n->ip, n->mac, n->flags, now_ns);
}

/* ---- packet redirect ---- */

/* Sends the packets collected for a shard. A full ring drops the packets, and TCP retransmits. */
static void post_packets_in(struct rp_datapath *dp, unsigned shard)
{
	struct rp_ring_msg *m = &dp->packets_in[shard];

	if (m->packets.count == 0)
		return;
	dp->counters.packets_redirected += m->packets.count;
	if (dp->ops->post(dp->ctx, shard, m) != 0) {
		dp->counters.packets_dropped += m->packets.count;
		rp_ring_msg_free(m);
	}
	m->packets.count = 0;
}

static void redirect_icmp(
	struct rp_datapath *dp, uint32_t port, uint32_t shard, const struct rp_net_packet *packet)
{
	struct rp_ring_msg m = {
		.type = RP_RING_MSG_ICMP_IN,
		.icmp_in = {.port = port,
			.local_address = packet->local,
			.remote = packet->remote,
			.local_port = packet->local_port,
			.remote_port = packet->remote_port,
			.seq = packet->seq,
			.error = packet->error,
			.mtu = packet->mtu},
	};

	dp->counters.packets_redirected++;
	if (dp->ops->post(dp->ctx, shard, &m) != 0)
		dp->counters.packets_dropped++;
}

/*
 * Implements rp_tcp_config.redirect. Collects a packet that belongs to another shard's connection.
 * rp_datapath_rx() sends partial batches at the end of the burst.
 */
static void redirect_packet(void *ctx, uint32_t shard, const struct rp_net_packet *packet)
{
	const struct datapath_port *p = ctx;
	struct rp_datapath *dp = p->datapath;
	struct rp_ring_msg *m = &dp->packets_in[shard];

	if (packet->kind == RP_NET_ICMP_ERROR) {
		redirect_icmp(dp, p->port, shard, packet);
		return;
	}
	m->type = RP_RING_MSG_PACKETS_IN;
	m->packets.port = p->port;
	m->packets.mbufs[m->packets.count++] = packet->m;
	if (m->packets.count == RP_RING_PACKETS_MAX)
		post_packets_in(dp, shard);
}

static void on_icmp(struct rp_datapath *dp, const struct rp_ring_icmp *icmp, uint64_t now_ns)
{
	struct rp_net_packet packet = {
		.kind = RP_NET_ICMP_ERROR,
		.local = icmp->local_address,
		.remote = icmp->remote,
		.local_port = icmp->local_port,
		.remote_port = icmp->remote_port,
		.seq = icmp->seq,
		.error = icmp->error,
		.mtu = icmp->mtu,
	};

	rp_tcp_rx_error(stack_of(dp, icmp->port), &packet, now_ns);
}

/* ---- transmission through another shard ---- */

/* Sends the port's pending PACKETS_OUT, if any. Returns false if the ring is full. */
static bool post_packets_out(struct rp_datapath *dp, struct datapath_port *p)
{
	if (p->out.packets.count == 0)
		return true;
	if (dp->ops->post(dp->ctx, p->queue_shard, &p->out) != 0)
		/* The frames stay here, and the TCP stack's transmit queue applies backpressure. */
		return false;
	dp->counters.packets_out += p->out.packets.count;
	p->out.packets.count = 0;
	return true;
}

static bool port_send(struct rp_datapath *dp, uint32_t port)
{
	struct datapath_port *p = &dp->port[port];
	bool sent = false;

	while (post_packets_out(dp, p)) {
		p->out.type = RP_RING_MSG_PACKETS_OUT;
		p->out.packets.port = port;
		p->out.packets.count =
			rp_tcp_tx(dp->tcp[port], p->out.packets.mbufs, RP_RING_PACKETS_MAX);
		if (p->out.packets.count == 0)
			break;
		sent = true;
	}
	return sent;
}

bool datapath_ports_send(struct rp_datapath *dp)
{
	bool sent = false;

	for (uint32_t i = 0; i < dp->port_count; i++) {
		if (dp->port[i].queue_shard != dp->shard)
			sent |= port_send(dp, i);
	}
	return sent;
}

bool datapath_ports_waiting(const struct rp_datapath *dp)
{
	for (uint32_t i = 0; i < dp->port_count; i++)
		if (dp->port[i].out.packets.count > 0 ||
			dp->port[i].forward_head != dp->port[i].forward_tail)
			return true;
	return false;
}

/* Queues another shard's frames for rp_datapath_tx(), and drops the frames that do not fit. */
static void on_packets_out(struct rp_datapath *dp, const struct rp_ring_msg *m)
{
	struct datapath_port *p = &dp->port[m->packets.port];

	RP_ASSERT(m->packets.port < dp->port_count);
	for (uint32_t i = 0; i < m->packets.count; i++) {
		if (!p->forward || p->forward_tail - p->forward_head == RP_DATAPATH_FORWARD_MAX) {
			dp->counters.packets_out_dropped++;
			rte_pktmbuf_free(m->packets.mbufs[i]);
			continue;
		}
		p->forward[p->forward_tail++ % RP_DATAPATH_FORWARD_MAX] = m->packets.mbufs[i];
	}
}

void datapath_ports_message(struct rp_datapath *dp, const struct rp_ring_msg *m, uint64_t now_ns)
{

	switch (m->type) {
	case RP_RING_MSG_PACKETS_IN:
		rp_tcp_rx_packets(stack_of(dp, m->packets.port),
			(struct rte_mbuf **)m->packets.mbufs, m->packets.count, now_ns);
		return;
	case RP_RING_MSG_PACKETS_OUT:
		on_packets_out(dp, m);
		return;
	case RP_RING_MSG_ICMP_IN:
		on_icmp(dp, &m->icmp_in, now_ns);
		return;
	default:
		on_neigh_message(dp, &m->neigh, now_ns);
	}
}

/* ---- bursts ---- */

void rp_datapath_rx(struct rp_datapath *dp, uint32_t port, struct rte_mbuf **frames, unsigned n,
	uint64_t now_ns)
{
	dp->now_ns = now_ns;
	rp_tcp_rx(dp->tcp[port], frames, n, now_ns);
	for (uint64_t left = dp->stack_shards & ~(1ull << dp->shard); left; left &= left - 1)
		post_packets_in(dp, (unsigned)__builtin_ctzll(left));
}

bool rp_datapath_has_tx(const struct rp_datapath *dp, uint32_t port)
{
	const struct datapath_port *p = &dp->port[port];

	return p->front->head != p->front->tail || p->forward_head != p->forward_tail;
}

/*
 * Frames from other shards go first, because they are older. Those frames get at most half of a
 * burst while the local stack has frames to send.
 */
unsigned rp_datapath_tx(struct rp_datapath *dp, uint32_t port, struct rte_mbuf **out, unsigned max)
{
	struct datapath_port *p = &dp->port[port];
	unsigned n = 0;

	if (p->forward_head == p->forward_tail)
		return rp_tcp_tx(dp->tcp[port], out, max);
	while (n < (max + 1) / 2 && p->forward_head != p->forward_tail)
		out[n++] = p->forward[p->forward_head++ % RP_DATAPATH_FORWARD_MAX];
	n += rp_tcp_tx(dp->tcp[port], out + n, max - n);
	while (n < max && p->forward_head != p->forward_tail)
		out[n++] = p->forward[p->forward_head++ % RP_DATAPATH_FORWARD_MAX];
	return n;
}

/* ---- creation ---- */

/*
 * Creates the TCP stack of a port. Packet redirect is set up only if other shards have stacks too.
 */
static int create_stack(
	struct rp_datapath *dp, const struct rp_datapath_config *c, uint32_t port, uint64_t now_ns)
{
	struct rp_tcp_config t = c->tcp[port];
	struct datapath_port *p = &dp->port[port];

	*p = (struct datapath_port){.datapath = dp, .port = port, .queue_shard = dp->shard};
	if (c->ports_foreign >> port & 1)
		p->queue_shard = c->queue_shard[port];
	if (p->queue_shard != dp->shard && !(c->stack_shards >> p->queue_shard & 1))
		return -EINVAL;
	if (c->stack_shards & ~(1ull << dp->shard)) {
		t.net.on_neigh = on_neigh_learned;
		t.net.ctx = p;
		t.place = c->place[port];
		t.shard = dp->shard;
		t.redirect = redirect_packet;
		t.place_ctx = p;
		if (p->queue_shard == dp->shard)
			p->forward = calloc(RP_DATAPATH_FORWARD_MAX, sizeof(struct rte_mbuf *));
		if (p->queue_shard == dp->shard && !p->forward)
			return -ENOMEM;
	}
	if (t.place && rp_place_shards(t.place) & ~c->stack_shards)
		return -EINVAL;
	dp->tcp[port] = rp_tcp_create(&t, now_ns);
	if (!dp->tcp[port])
		return -errno;
	p->front = (const struct rp_net_front *)rp_tcp_net(dp->tcp[port]);
	return 0;
}

int datapath_ports_create(
	struct rp_datapath *dp, const struct rp_datapath_config *c, uint64_t now_ns)
{
	int rc = 0;

	dp->ports_foreign = c->ports_foreign;
	dp->stack_shards = c->stack_shards;
	for (uint32_t i = 0; rc == 0 && i < c->port_count; i++) {
		rc = create_stack(dp, c, i, now_ns);
		dp->port_count = i + 1;
	}
	return rc;
}

void datapath_ports_destroy(struct rp_datapath *dp)
{
	for (uint32_t i = 0; i < dp->port_count; i++) {
		struct datapath_port *p = &dp->port[i];

		if (p->out.packets.count > 0)
			rp_ring_msg_free(&p->out);
		for (; p->forward_head != p->forward_tail; p->forward_head++)
			rte_pktmbuf_free(p->forward[p->forward_head % RP_DATAPATH_FORWARD_MAX]);
		free(p->forward);
		rp_tcp_destroy(dp->tcp[i]);
	}
}
