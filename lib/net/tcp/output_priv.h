/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Helpers for building outgoing segments, shared by output.c (data) and control.c (ACKs and
 * resets).
 */

#include <net/tcp/hot_priv.h>

/*
 * Writes a TCP header at h for `options` bytes of options, and returns the header's unfolded sum.
 */
static inline uint64_t out_header_at(uint8_t *h, const struct flow_key *key, uint32_t seq,
	uint32_t ack, uint8_t flags, uint16_t window, unsigned options)
{
	uint64_t sum = tcp_store32(h, (uint32_t)key->local_port << 16 | key->remote_port);

	sum += tcp_store32(h + 4, seq);
	sum += tcp_store32(h + 8, ack);
	sum += tcp_store32(
		h + 12, (TCP_HEADER_BYTES + options) / 4 << 28 | (uint32_t)flags << 16 | window);
	tcp_store32(h + 16, 0); /* checksum, urgent pointer */
	return sum;
}

/* Writes the TCP header into a new packet, after the space for the Ethernet and IP headers. */
static inline uint64_t out_header(struct rte_mbuf *m, const struct flow_key *key, uint32_t seq,
	uint32_t ack, uint8_t flags, uint16_t window, unsigned options)
{
	return out_header_at(rte_pktmbuf_mtod_offset(m, uint8_t *, RP_NET_HEADROOM), key, seq, ack,
		flags, window, options);
}

/** Counts a failed mbuf allocation and sets the retry time. Always returns NULL. */
static inline struct rte_mbuf *out_starved(struct rp_tcp_stack *s)
{
	s->counters->alloc_failed++;
	s->blocked_until_ns = s->now_ns + TCP_RETRY_NS;
	return NULL;
}

/**
 * Allocates an mbuf for a segment without data. Returns NULL if the pool or the transmit queue is
 * exhausted.
 */
static inline struct rte_mbuf *out_alloc_control(struct rp_tcp_stack *s)
{
	struct rte_mbuf *m;

	if (rp_net_tx_space(s->net, true) == 0)
		return NULL;
	m = rte_pktmbuf_alloc(s->net_config.control_pool);
	return m ? m : out_starved(s);
}

static inline struct rte_mbuf *out_alloc(struct rp_tcp_stack *s)
{
	struct rte_mbuf *m;

	if (rp_net_tx_space(s->net, false) == 0)
		return NULL;
	m = tcp_header_mbuf(s);
	return m ? m : out_starved(s);
}

/* Passes a segment to the network layer, which adds the IP header and completes the checksum. */
static inline void out_segment(struct rp_tcp_stack *s, struct rp_neigh *neigh,
	const struct flow_key *key, struct rte_mbuf *m, unsigned options, uint64_t sum, uint8_t ecn,
	uint64_t now_ns)
{
	struct rp_net_segment segment = {
		.remote = &key->remote,
		.local = key->local,
		.sum = sum,
		.tcp_length = (uint16_t)(TCP_HEADER_BYTES + options),
		.ecn = ecn,
	};

	s->counters->tx_segments++;
	rp_net_output_tcp(s->net, neigh, m, &segment, now_ns);
}

static inline uint8_t *out_options(struct rte_mbuf *m)
{
	return rte_pktmbuf_mtod_offset(m, uint8_t *, TCP_OUT_HEADERS);
}

/* Records that the outgoing segment carries the pending ACK and all SACK information. */
static inline void out_ack_sent(struct tcp_conn *c)
{
	c->last_ack_sent = c->rcv_nxt;
	c->flags &= ~(TCPF_ACK_NOW | TCPF_ACK_DELAYED | TCPF_DSACK);
}

static inline void out_acked(struct tcp_conn *c, unsigned sacks)
{
	if (tcp_sack_owed(c) && sacks == 0)
		/* the SACK blocks did not fit, so an ACK is still due */
		c->last_ack_sent = c->rcv_nxt;
	else
		out_ack_sent(c);
}
