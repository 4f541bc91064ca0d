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
#include <node/shard/engine_priv.h>

/*
 * Shares a newly learned neighbour with the other shards. A lost message only costs the other shard
 * an ARP or NDP request.
 */
static void on_neigh_learned(void *ctx, const union rp_ip *ip, const uint8_t mac[6], bool confirmed)
{
	const struct engine_port *p = ctx;
	struct rp_engine *e = p->engine;
	struct rp_ring_msg m = {
		.type = RP_RING_MSG_NEIGH,
		.neigh = {.port = p->port, .ip = *ip, .confirmed = confirmed},
	};

	memcpy(m.neigh.mac, mac, sizeof(m.neigh.mac));
	for (unsigned s = 0; s < e->shards; s++)
		if (s != e->shard && e->stack_shards >> s & 1 && e->ops->post(e->ctx, s, &m) != 0)
			e->counters.neighbour_updates_lost++;
}

static struct rp_tcp_stack *stack_of(const struct rp_engine *e, uint32_t port)
{
	RP_ASSERT(port < e->port_count);
	return e->tcp[port];
}

static void on_neigh_message(struct rp_engine *e, const struct rp_ring_neigh *n, uint64_t now_ns)
{
	rp_net_neigh_learn(rp_tcp_net(stack_of(e, n->port)), &n->ip, n->mac, n->confirmed, now_ns);
}

/* ---- packet redirect ---- */

/* Sends the packets collected for a shard. A full ring drops the packets, and TCP retransmits. */
static void post_packets_in(struct rp_engine *e, unsigned shard)
{
	struct rp_ring_msg *m = &e->packets_in[shard];

	if (m->packets.count == 0)
		return;
	e->counters.packets_redirected += m->packets.count;
	if (e->ops->post(e->ctx, shard, m) != 0) {
		e->counters.packets_dropped += m->packets.count;
		rp_ring_msg_free(m);
	}
	m->packets.count = 0;
}

static void redirect_icmp(
	struct rp_engine *e, uint32_t port, uint32_t shard, const struct rp_net_packet *packet)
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

	e->counters.packets_redirected++;
	if (e->ops->post(e->ctx, shard, &m) != 0)
		e->counters.packets_dropped++;
}

/*
 * Implements rp_tcp_config.redirect. Collects a packet that belongs to another shard's connection.
 * rp_engine_rx() sends partial batches at the end of the burst.
 */
static void redirect_packet(void *ctx, uint32_t shard, const struct rp_net_packet *packet)
{
	const struct engine_port *p = ctx;
	struct rp_engine *e = p->engine;
	struct rp_ring_msg *m = &e->packets_in[shard];

	if (packet->kind == RP_NET_ICMP_ERROR) {
		redirect_icmp(e, p->port, shard, packet);
		return;
	}
	m->type = RP_RING_MSG_PACKETS_IN;
	m->packets.port = p->port;
	m->packets.mbufs[m->packets.count++] = packet->m;
	if (m->packets.count == RP_RING_PACKETS_MAX)
		post_packets_in(e, shard);
}

static void on_icmp(struct rp_engine *e, const struct rp_ring_icmp *icmp, uint64_t now_ns)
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

	rp_tcp_rx_error(stack_of(e, icmp->port), &packet, now_ns);
}

/* ---- transmission through another shard ---- */

/* Sends the port's pending PACKETS_OUT, if any. Returns false if the ring is full. */
static bool post_packets_out(struct rp_engine *e, struct engine_port *p)
{
	if (p->out.packets.count == 0)
		return true;
	if (e->ops->post(e->ctx, p->queue_shard, &p->out) != 0)
		/* The frames stay here, and the TCP stack's transmit queue applies backpressure. */
		return false;
	e->counters.packets_out += p->out.packets.count;
	p->out.packets.count = 0;
	return true;
}

static bool port_send(struct rp_engine *e, uint32_t port)
{
	struct engine_port *p = &e->port[port];
	bool sent = false;

	while (post_packets_out(e, p)) {
		p->out.type = RP_RING_MSG_PACKETS_OUT;
		p->out.packets.port = port;
		p->out.packets.count =
			rp_tcp_tx(e->tcp[port], p->out.packets.mbufs, RP_RING_PACKETS_MAX);
		if (p->out.packets.count == 0)
			break;
		sent = true;
	}
	return sent;
}

bool engine_ports_send(struct rp_engine *e)
{
	bool sent = false;

	for (uint32_t i = 0; i < e->port_count; i++) {
		if (e->port[i].queue_shard != e->shard)
			sent |= port_send(e, i);
	}
	return sent;
}

bool engine_ports_waiting(const struct rp_engine *e)
{
	for (uint32_t i = 0; i < e->port_count; i++)
		if (e->port[i].out.packets.count > 0 ||
			e->port[i].forward_head != e->port[i].forward_tail)
			return true;
	return false;
}

/* Queues another shard's frames for rp_engine_tx(), and drops the frames that do not fit. */
static void on_packets_out(struct rp_engine *e, const struct rp_ring_msg *m)
{
	struct engine_port *p = &e->port[m->packets.port];

	RP_ASSERT(m->packets.port < e->port_count);
	for (uint32_t i = 0; i < m->packets.count; i++) {
		if (!p->forward || p->forward_tail - p->forward_head == RP_ENGINE_FORWARD_MAX) {
			e->counters.packets_out_dropped++;
			rte_pktmbuf_free(m->packets.mbufs[i]);
			continue;
		}
		p->forward[p->forward_tail++ % RP_ENGINE_FORWARD_MAX] = m->packets.mbufs[i];
	}
}

void engine_ports_message(struct rp_engine *e, const struct rp_ring_msg *m, uint64_t now_ns)
{

	switch (m->type) {
	case RP_RING_MSG_PACKETS_IN:
		rp_tcp_rx_packets(stack_of(e, m->packets.port),
			(struct rte_mbuf **)m->packets.mbufs, m->packets.count, now_ns);
		return;
	case RP_RING_MSG_PACKETS_OUT:
		on_packets_out(e, m);
		return;
	case RP_RING_MSG_ICMP_IN:
		on_icmp(e, &m->icmp_in, now_ns);
		return;
	default:
		on_neigh_message(e, &m->neigh, now_ns);
	}
}

/* ---- bursts ---- */

void rp_engine_rx(
	struct rp_engine *e, uint32_t port, struct rte_mbuf **frames, unsigned n, uint64_t now_ns)
{
	e->now_ns = now_ns;
	rp_tcp_rx(e->tcp[port], frames, n, now_ns);
	for (uint64_t left = e->stack_shards & ~(1ull << e->shard); left; left &= left - 1)
		post_packets_in(e, (unsigned)__builtin_ctzll(left));
}

/*
 * Frames from other shards go first, because they are older. Those frames get at most half of a
 * burst while the local stack has frames to send.
 */
unsigned rp_engine_tx(struct rp_engine *e, uint32_t port, struct rte_mbuf **out, unsigned max)
{
	struct engine_port *p = &e->port[port];
	unsigned n = 0, own;

	while (n < (max + 1) / 2 && p->forward_head != p->forward_tail)
		out[n++] = p->forward[p->forward_head++ % RP_ENGINE_FORWARD_MAX];
	own = rp_tcp_tx(e->tcp[port], out + n, max - n);
	n += own;
	while (n < max && p->forward_head != p->forward_tail)
		out[n++] = p->forward[p->forward_head++ % RP_ENGINE_FORWARD_MAX];
	return n;
}

/* ---- creation ---- */

/*
 * Creates the TCP stack of a port. Packet redirect is set up only if other shards have stacks too.
 */
static int create_stack(
	struct rp_engine *e, const struct rp_engine_config *c, uint32_t port, uint64_t now_ns)
{
	struct rp_tcp_config t = c->tcp[port];
	struct engine_port *p = &e->port[port];

	*p = (struct engine_port){.engine = e, .port = port, .queue_shard = e->shard};
	if (c->ports_foreign >> port & 1)
		p->queue_shard = c->queue_shard[port];
	if (p->queue_shard != e->shard && !(c->stack_shards >> p->queue_shard & 1))
		return -EINVAL;
	if (c->stack_shards & ~(1ull << e->shard)) {
		t.net.on_neigh = on_neigh_learned;
		t.net.ctx = p;
		t.place = c->place[port];
		t.shard = e->shard;
		t.redirect = redirect_packet;
		t.place_ctx = p;
		if (p->queue_shard == e->shard)
			p->forward = calloc(RP_ENGINE_FORWARD_MAX, sizeof(struct rte_mbuf *));
		if (p->queue_shard == e->shard && !p->forward)
			return -ENOMEM;
	}
	if (t.place && rp_place_shards(t.place) & ~c->stack_shards)
		return -EINVAL;
	e->tcp[port] = rp_tcp_create(&t, now_ns);
	return e->tcp[port] ? 0 : -errno;
}

int engine_ports_create(struct rp_engine *e, const struct rp_engine_config *c, uint64_t now_ns)
{
	int rc = 0;

	e->stack_shards = c->stack_shards;
	for (uint32_t i = 0; rc == 0 && i < c->port_count; i++) {
		rc = create_stack(e, c, i, now_ns);
		e->port_count = i + 1;
	}
	return rc;
}

void engine_ports_destroy(struct rp_engine *e)
{
	for (uint32_t i = 0; i < e->port_count; i++) {
		struct engine_port *p = &e->port[i];

		if (p->out.packets.count > 0)
			rp_ring_msg_free(&p->out);
		for (; p->forward_head != p->forward_tail; p->forward_head++)
			rte_pktmbuf_free(p->forward[p->forward_head % RP_ENGINE_FORWARD_MAX]);
		free(p->forward);
		rp_tcp_destroy(e->tcp[i]);
	}
}
