/* SPDX-License-Identifier: Apache-2.0 */

/* The modes io, macswap, txonly and rxonly, which treat Ethernet frames as testpmd's modes do. */

#include <rte_ether.h>
#include <rte_mbuf.h>

#include "mode.h"

#define DETAILS "The mode runs until a signal arrives, unless --seconds is given."

static void frames_count(
	struct perf_run *r, unsigned port, struct rte_mbuf *const *burst, unsigned n)
{
	struct perf_forward *f = &r->forward[port];

	f->rx_packets += n;
	f->bursts++;
	f->bursts_max = RP_MAX(f->bursts_max, (uint64_t)n);
	for (unsigned i = 0; i < n; i++)
		f->rx_bytes += burst[i]->pkt_len;
}

/* Transmits a burst and takes the mbufs. Frames that do not fit are dropped and counted. */
static void frames_send(
	struct perf_run *r, unsigned port, struct rte_mbuf **burst, unsigned n, uint64_t now_ns)
{
	struct rp_port_queue *q = r->worker->queues[port];
	struct perf_forward *f = &r->forward[port];

	for (unsigned i = 0; i < n; i++) {
		if (rp_port_tx_space(q) == 0)
			rp_port_tx_flush(q, now_ns);
		if (rp_port_tx_space(q) == 0) {
			rte_pktmbuf_free(burst[i]);
			f->tx_dropped++;
			continue;
		}
		f->tx_packets++;
		f->tx_bytes += burst[i]->pkt_len;
		rp_port_tx(q, burst[i], now_ns);
	}
}

/* Returns the port to forward to. Ports are paired 0-1, 2-3 and so on, or else with themselves. */
static unsigned frames_pair(const struct perf_run *r, unsigned port)
{
	unsigned other = port ^ 1;

	return other < r->worker->port_count ? other : port;
}

/* Builds a frame with the segments of --txpkts. The frame is a broadcast, which any peer accepts.
 */
static struct rte_mbuf *make_frame(struct perf_run *r)
{
	const struct perf_options *o = r->options;
	struct rte_mbuf *segments[PERF_SEGMENTS_MAX], *first;
	struct rte_ether_hdr *e;

	if (rte_pktmbuf_alloc_bulk(r->worker->pool, segments, o->segment_count) != 0)
		return NULL;
	first = segments[0];
	first->nb_segs = (uint16_t)o->segment_count;
	for (unsigned i = 0; i < o->segment_count; i++) {
		segments[i]->data_len = o->segment_bytes[i];
		segments[i]->next = i + 1 < o->segment_count ? segments[i + 1] : NULL;
		first->pkt_len += o->segment_bytes[i];
	}
	e = rte_pktmbuf_mtod(first, struct rte_ether_hdr *);
	memset(&e->dst_addr, 0xff, sizeof(e->dst_addr));
	memcpy(&e->src_addr, r->worker->mac, sizeof(e->src_addr));
	e->ether_type = RTE_BE16(PERF_ETHER_TYPE);
	return first;
}

/* Sends one burst of new frames on every port that has a link. Returns true if any frame was sent.
 */
static bool generate(struct perf_run *r, uint64_t now_ns)
{
	struct perf_worker *w = r->worker;
	bool sent = false;

	for (unsigned port = 0; port < w->port_count; port++) {
		unsigned wanted =
			RP_MIN(r->options->burst, (uint32_t)rp_port_tx_space(w->queues[port]));
		struct rte_mbuf *burst[RP_PORT_BURST_MAX];
		unsigned n = 0;

		if (!rp_port_link_up(w->ports[port]))
			continue;
		while (n < wanted && (burst[n] = make_frame(r)) != NULL)
			n++;
		frames_send(r, port, burst, n, now_ns);
		sent |= n > 0;
	}
	return sent;
}

static int frames_begin(struct perf_run *r, uint64_t now_ns)
{
	if (r->tx_first)
		generate(r, now_ns);
	return 0;
}

static bool frames_poll(struct perf_run *r, uint64_t now_ns)
{
	if (r->options->run_set && now_ns - r->begun_ns >= r->options->run_ns)
		r->finished = true;
	return false;
}

static bool txonly_poll(struct perf_run *r, uint64_t now_ns)
{
	frames_poll(r, now_ns);
	return generate(r, now_ns);
}

static void frames_end(struct perf_run *r, uint64_t now_ns)
{
}

static void forward(
	struct perf_run *r, unsigned port, struct rte_mbuf **burst, unsigned n, uint64_t now_ns)
{
	frames_count(r, port, burst, n);
	frames_send(r, frames_pair(r, port), burst, n, now_ns);
}

static void swap_and_forward(
	struct perf_run *r, unsigned port, struct rte_mbuf **burst, unsigned n, uint64_t now_ns)
{
	for (unsigned i = 0; i < n; i++) {
		struct rte_ether_hdr *e = rte_pktmbuf_mtod(burst[i], struct rte_ether_hdr *);
		struct rte_ether_addr source;

		if (i + 1 < n)
			rte_prefetch0(rte_pktmbuf_mtod(burst[i + 1], void *));
		if (burst[i]->data_len < sizeof(*e))
			continue;
		source = e->src_addr;
		e->src_addr = e->dst_addr;
		e->dst_addr = source;
	}
	forward(r, port, burst, n, now_ns);
}

static void discard(
	struct perf_run *r, unsigned port, struct rte_mbuf **burst, unsigned n, uint64_t now_ns)
{
	frames_count(r, port, burst, n);
	rte_pktmbuf_free_bulk(burst, n);
}

const struct perf_mode perf_mode_io = {
	.name = "io",
	.text = "Forward Ethernet frames unchanged between paired ports",
	.details = DETAILS,
	.needs = PERF_NEEDS_FRAMES,
	.begin = frames_begin,
	.frames = forward,
	.poll = frames_poll,
	.end = frames_end,
};

const struct perf_mode perf_mode_macswap = {
	.name = "macswap",
	.text = "Forward Ethernet frames with their MAC addresses swapped",
	.details = DETAILS,
	.needs = PERF_NEEDS_FRAMES,
	.begin = frames_begin,
	.frames = swap_and_forward,
	.poll = frames_poll,
	.end = frames_end,
};

const struct perf_mode perf_mode_txonly = {
	.name = "txonly",
	.text = "Send Ethernet frames as fast as possible",
	.details = DETAILS,
	.needs = PERF_NEEDS_FRAMES,
	.begin = frames_begin,
	.frames = discard,
	.poll = txonly_poll,
	.end = frames_end,
};

const struct perf_mode perf_mode_rxonly = {
	.name = "rxonly",
	.text = "Count received Ethernet frames and discard them",
	.details = DETAILS,
	.needs = PERF_NEEDS_FRAMES,
	.begin = frames_begin,
	.frames = discard,
	.poll = frames_poll,
	.end = frames_end,
};
