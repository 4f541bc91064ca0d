/* SPDX-License-Identifier: Apache-2.0 */
/*
 * The data path of a port: receiving and transmitting bursts on a queue's lcore. Frames that the
 * device cannot take as they are get copied or segmented, and frames that find the ring full wait
 * in a pending array. A TSO frame may become many frames, so the port defers its segmentation until
 * that array has space for them.
 */
#include <rte_ethdev.h>
#include <rte_mbuf.h>
#include <rte_ring.h>
#include <rte_tcp.h>

#include <base/util/assert.h>

#include "port_priv.h"

/** rp_port_tx() calls the device once this many frames are pending. */
#define TX_BURST 32
/** The bonding driver needs a transmit call at least every 100 ms to send its LACP frames. */
#define LACP_INTERVAL_NS (10 * RP_NS_PER_MS)
/**
 * The size of a burst while large frames arrive. A full burst could hold 4 MiB, which would leave
 * the CPU's cache before it is read, and would delay the shard's other work.
 */
#define LRO_BURST 4
/** The average size from which the frames of a burst count as large. No MTU reaches this size. */
#define LRO_BYTES_LARGE 16384ull
/** No full ring lasts this long, so the driver will never take the first pending frame. */
#define STUCK_NS RP_NS_PER_S
/** The port asks the driver for its sent buffers after this many TSO frames, or at most 1 MiB. */
#define RECLAIM_FRAMES 16
#define PENDING_MASK (RP_PORT_TX_PENDING_MAX - 1)

_Static_assert((RP_PORT_TX_PENDING_MAX & PENDING_MASK) == 0, "a power of 2");

/* Counts a received burst. Returns true if the device has judged the checksum of any frame. */
static bool count_rx(struct rp_port_queue *q, struct rte_mbuf **burst, uint16_t n)
{
	uint64_t bytes = 0, flags = 0;

	for (uint16_t i = 0; i < n; i++) {
		bytes += burst[i]->pkt_len;
		flags |= burst[i]->ol_flags;
		if (likely(burst[i]->nb_segs == 1))
			continue;
		PORT_COUNT(&q->counters, rx_chains, 1);
		PORT_COUNT(&q->counters, rx_lro, burst[i]->pkt_len > q->frame_bytes_max);
	}
	q->burst_max = bytes > n * LRO_BYTES_LARGE ? LRO_BURST : RP_PORT_BURST_MAX;
	PORT_COUNT(&q->counters, rx_packets, n);
	PORT_COUNT(&q->counters, rx_bytes, bytes);
	return flags & (RTE_MBUF_F_RX_L4_CKSUM_MASK | RTE_MBUF_F_RX_IP_CKSUM_MASK);
}

/*
 * Passes a received burst through the impairment, and refills the burst with the frames that are
 * due.
 */
static uint16_t impair_rx(
	struct rp_port_queue *q, struct rte_mbuf **burst, uint16_t n, uint16_t max, uint64_t now_ns)
{
	for (uint16_t i = 0; i < n; i++)
		port_impair_push(&q->rx_impair, burst[i], q->pool, &q->counters, true, now_ns);
	for (n = 0; n < max; n++) {
		burst[n] = port_impair_pop(&q->rx_impair, now_ns);
		if (!burst[n])
			break;
	}
	return n;
}

uint16_t rp_port_rx(struct rp_port_queue *q, struct rte_mbuf **burst, uint16_t max, uint64_t now_ns)
{
	uint16_t n = 0;

	max = RP_MIN(max, q->burst_max);
	if (likely(q->running))
		n = rte_eth_rx_burst(q->ethdev_id, q->index, burst, max);
	if (unlikely(q->kernel_frames != NULL))
		n += rte_ring_sc_dequeue_burst(q->kernel_frames, (void **)&burst[n], max - n, NULL);
	PORT_COUNT(&q->counters, rx_polls, 1);
	if (n == 0)
		PORT_COUNT(&q->counters, rx_polls_empty, 1);
	if (__builtin_expect(q->rx_impair.active, 0))
		n = impair_rx(q, burst, n, max, now_ns);
	if (n > 0 && count_rx(q, burst, n) && unlikely(q->to_check > 0 || q->distrust))
		port_check_rx(q, burst, n);
	return n;
}

/* Sends pending frames until the device refuses. Returns true if any frame was sent. */
static bool send_pending(struct rp_port_queue *q)
{
	bool sent_some = false;

	while (q->pending_count > 0) {
		struct rte_mbuf **burst = &q->pending[q->pending_head];
		uint32_t n = RP_MIN(q->pending_count, RP_PORT_TX_PENDING_MAX - q->pending_head);
		uint64_t bytes = 0;
		uint16_t sent;

		/* A driver may skip a frame that it cannot send, and count the next one instead. */
		n = RP_MIN(n, q->is_stuck ? 1u : RP_PORT_BURST_MAX);
		sent = rte_eth_tx_burst(q->ethdev_id, q->index, burst, (uint16_t)n);
		for (uint32_t i = 0; i < sent; i++) {
			bytes += q->pending_bytes[q->pending_head + i];
			/* Prevent vectorization, whose setup costs more than these short loops. */
			__asm__("" : "+r"(bytes));
		}
		q->pending_head = (q->pending_head + sent) & PENDING_MASK;
		q->pending_count -= sent;
		PORT_COUNT(&q->counters, tx_packets, sent);
		PORT_COUNT(&q->counters, tx_bytes, bytes);
		sent_some |= sent > 0;
		q->is_stuck &= sent == 0;
		if (sent < n) {
			PORT_COUNT(&q->counters, tx_full, 1);
			q->stalled = true;
			break;
		}
	}
	return sent_some;
}

/*
 * Copies a chain into a single mbuf with the same offload flags, and frees the chain. Returns NULL
 * after counting a failure.
 */
static struct rte_mbuf *linearise(struct rp_port_queue *q, struct rte_mbuf *frame)
{
	struct rte_mbuf *copy = rte_pktmbuf_copy(frame, q->linear_pool, 0, UINT32_MAX);

	rte_pktmbuf_free(frame);
	if (copy && copy->nb_segs == 1) {
		PORT_COUNT(&q->counters, tx_linearised, 1);
		return copy;
	}
	rte_pktmbuf_free(copy);
	PORT_COUNT(&q->counters, tx_nomem_drops, 1);
	return NULL;
}

static bool is_tso(const struct rte_mbuf *frame)
{
	return (frame->ol_flags & RTE_MBUF_F_TX_TCP_SEG) != 0;
}

/* Returns true if the frame asks for a TCP checksum that the device does not compute. */
static inline bool lacks_checksum(const struct rp_port_queue *q, const struct rte_mbuf *frame)
{
	return frame->ol_flags & RTE_MBUF_F_TX_TCP_CKSUM && !(frame->ol_flags & q->checksums);
}

/* Completes the TCP checksum, whose field holds the sum of the pseudo-header. */
static void add_checksum(struct rp_port_queue *q, struct rte_mbuf *frame)
{
	uint32_t l4 = (uint32_t)(frame->l2_len + frame->l3_len);

	rte_pktmbuf_mtod_offset(frame, struct rte_tcp_hdr *, l4)->cksum =
		(uint16_t)~port_l4_sum(frame, l4, frame->pkt_len - l4);
	frame->ol_flags &= ~(RTE_MBUF_F_TX_L4_MASK | RTE_MBUF_F_TX_IPV6);
	PORT_COUNT(&q->counters, tx_sw_checksums, 1);
}

/* Returns true if the device can take the frame without a copy or software segmentation. */
static inline bool fits(const struct rp_port_queue *q, const struct rte_mbuf *frame)
{
	if (unlikely(is_tso(frame)))
		return frame->ol_flags & q->tso && port_tso_fits(frame, &q->limits);
	return frame->pkt_len <= q->frame_bytes_max && frame->nb_segs <= q->limits.frame &&
	       !lacks_checksum(q, frame);
}

/* Lets the driver check one frame and prepare its offloads. A frame is prepared only once. */
static bool prepare(struct rp_port_queue *q, struct rte_mbuf *frame)
{
	return !q->prepare || rte_eth_tx_prepare(q->ethdev_id, q->index, &frame, 1) == 1;
}

/* Appends a prepared frame to the pending array. */
static void push(struct rp_port_queue *q, struct rte_mbuf *frame)
{
	uint32_t slot;

	if (q->pending_count >= RP_PORT_TX_PENDING_MAX) {
		PORT_COUNT(&q->counters, tx_full_drops, 1);
		rte_pktmbuf_free(frame);
		return;
	}
	/* The device may free a frame during the transmit call, so the length is saved here. */
	slot = (q->pending_head + q->pending_count++) & PENDING_MASK;
	q->pending[slot] = frame;
	q->pending_bytes[slot] = frame->pkt_len;
	/* After a refusal, the port tries again only in the next loop iteration. */
	if (q->pending_count >= TX_BURST && !q->stalled)
		send_pending(q);
}

/* Enqueues a frame without TSO. A chain that the device refuses is copied into one buffer. */
static void enqueue_one(struct rp_port_queue *q, struct rte_mbuf *frame)
{
	if (frame->pkt_len > q->frame_bytes_max) {
		PORT_COUNT(&q->counters, tx_size_drops, 1);
		rte_pktmbuf_free(frame);
		return;
	}
	if (lacks_checksum(q, frame))
		add_checksum(q, frame);
	/* A limit of 0 buffers means that the driver must get a copy of every frame. */
	if (q->limits.frame == 0 && !(frame = linearise(q, frame)))
		return;
	while (frame->nb_segs > RP_MAX(q->limits.frame, 1) || !prepare(q, frame)) {
		if (frame->nb_segs == 1) {
			PORT_COUNT(&q->counters, tx_refused_drops, 1);
			rte_pktmbuf_free(frame);
			return;
		}
		frame = linearise(q, frame);
		if (!frame)
			return;
	}
	push(q, frame);
}

/*
 * Counts frames that the device segments. Intel's drivers free a sent buffer only when the ring
 * reuses its slot, and a ring of such frames would pin more large messages than a shard can lend.
 */
static void count_tso(struct rp_port_queue *q, unsigned frames)
{
	PORT_COUNT(&q->counters, tx_tso, frames);
	q->unreclaimed = (uint16_t)(q->unreclaimed + frames);
	if (q->unreclaimed < RECLAIM_FRAMES)
		return;
	q->unreclaimed = 0;
	rte_eth_tx_done_cleanup(q->ethdev_id, q->index, 0);
}

/* Enqueues a TSO frame. A frame that the device refuses is segmented in software. */
static void enqueue_tso(struct rp_port_queue *q, struct rte_mbuf *frame)
{
	struct rte_mbuf *out[PORT_GSO_SEGMENTS_MAX];
	uint64_t keep = 0;
	unsigned n;

	if (fits(q, frame) && prepare(q, frame)) {
		count_tso(q, 1);
		push(q, frame);
		return;
	}
	if (frame->ol_flags & q->checksums)
		keep = RTE_MBUF_F_TX_TCP_CKSUM | RTE_MBUF_F_TX_IP_CKSUM;
	n = port_gso(q->gso_pool, frame, q->port->driver.chains, keep, out);
	if (n == 0) {
		PORT_COUNT(&q->counters, tx_nomem_drops, 1);
		return;
	}
	PORT_COUNT(&q->counters, tx_gso, 1);
	PORT_COUNT(&q->counters, tx_gso_segments, n);
	for (unsigned i = 0; i < n; i++)
		enqueue_one(q, out[i]);
}

static void enqueue_now(struct rp_port_queue *q, struct rte_mbuf *frame)
{
	if (unlikely(is_tso(frame)))
		enqueue_tso(q, frame);
	else
		enqueue_one(q, frame);
}

static bool has_space_for_segments(const struct rp_port_queue *q)
{
	return q->pending_count + PORT_GSO_SEGMENTS_MAX <= RP_PORT_TX_PENDING_MAX;
}

static void defer(struct rp_port_queue *q, struct rte_mbuf *frame)
{
	if (q->deferred_count == RP_PORT_TX_PENDING_MAX) {
		PORT_COUNT(&q->counters, tx_full_drops, 1);
		rte_pktmbuf_free(frame);
		return;
	}
	q->deferred[(q->deferred_head + q->deferred_count) & PENDING_MASK] = frame;
	q->deferred_count++;
}

static struct rte_mbuf *deferred_pop(struct rp_port_queue *q)
{
	struct rte_mbuf *frame = q->deferred[q->deferred_head];

	q->deferred_head = (q->deferred_head + 1) & PENDING_MASK;
	q->deferred_count--;
	return frame;
}

/* Enqueues the deferred frames that fit. Frames thus stay deferred only behind pending ones. */
static void enqueue_deferred(struct rp_port_queue *q)
{
	while (q->deferred_count > 0 && has_space_for_segments(q))
		enqueue_now(q, deferred_pop(q));
}

static void enqueue(struct rp_port_queue *q, struct rte_mbuf *frame)
{
	if (!q->running) {
		PORT_COUNT(&q->counters, tx_down_drops, 1);
		rte_pktmbuf_free(frame);
	} else if (unlikely(q->deferred_count > 0 ||
			    (is_tso(frame) && !has_space_for_segments(q)))) {
		defer(q, frame);
	} else {
		enqueue_now(q, frame);
	}
}

void rp_port_tx(struct rp_port_queue *q, struct rte_mbuf *frame, uint64_t now_ns)
{
	if (__builtin_expect(q->tx_impair.active, 0))
		port_impair_push(&q->tx_impair, frame, q->pool, &q->counters, false, now_ns);
	else
		enqueue(q, frame);
}

static void tx_each(struct rp_port_queue *q, struct rte_mbuf **frames, unsigned n, uint64_t now_ns)
{
	for (unsigned i = 0; i < n; i++)
		rp_port_tx(q, frames[i], now_ns);
}

/* Keeps the prepared frames that the device did not take. Returns their bytes. */
static uint64_t tx_left(struct rp_port_queue *q, struct rte_mbuf **frames, unsigned n)
{
	uint64_t bytes = 0;

	PORT_COUNT(&q->counters, tx_full, 1);
	q->stalled = true;
	for (unsigned i = 0; i < n; i++) {
		bytes += frames[i]->pkt_len;
		push(q, frames[i]);
	}
	return bytes;
}

/* Prepares a burst and counts its TSO frames. Returns how many frames the driver accepted. */
static unsigned prepare_burst(
	struct rp_port_queue *q, struct rte_mbuf **frames, unsigned n, uint64_t *bytes)
{
	unsigned ready = rte_eth_tx_prepare(q->ethdev_id, q->index, frames, (uint16_t)n), tso = 0;

	for (unsigned i = 0; i < ready; i++)
		tso += is_tso(frames[i]);
	for (unsigned i = ready; i < n; i++)
		*bytes -= frames[i]->pkt_len;
	if (tso > 0)
		count_tso(q, tso);
	return ready;
}

void rp_port_tx_burst(
	struct rp_port_queue *q, struct rte_mbuf **frames, unsigned n, uint64_t now_ns)
{
	uint64_t bytes = 0;
	unsigned ready = 0, sent;

	if (unlikely(n == 0))
		return;
	/* The leading frames that need no work go to the device in one call. */
	if (likely(q->pending_count == 0 && q->running && !q->tx_impair.active))
		for (; ready < n && fits(q, frames[ready]); ready++)
			bytes += frames[ready]->pkt_len;
	if (q->prepare && ready > 0)
		ready = prepare_burst(q, frames, ready, &bytes);
	if (likely(ready > 0)) {
		sent = rte_eth_tx_burst(q->ethdev_id, q->index, frames, (uint16_t)ready);
		if (unlikely(sent < ready))
			bytes -= tx_left(q, frames + sent, ready - sent);
		PORT_COUNT(&q->counters, tx_packets, sent);
		PORT_COUNT(&q->counters, tx_bytes, bytes);
	}
	if (unlikely(ready < n))
		tx_each(q, frames + ready, n - ready, now_ns);
}

/* Frees the frames that wait for the device, and returns their number. */
static uint32_t free_waiting(struct rp_port_queue *q)
{
	uint32_t count = q->pending_count + q->deferred_count;

	for (; q->pending_count > 0; q->pending_count--) {
		rte_pktmbuf_free(q->pending[q->pending_head]);
		q->pending_head = (q->pending_head + 1) & PENDING_MASK;
	}
	while (q->deferred_count > 0)
		rte_pktmbuf_free(deferred_pop(q));
	q->is_stuck = false;
	return count;
}

void port_drop_pending(struct rp_port_queue *q)
{
	uint32_t count = free_waiting(q);

	PORT_COUNT(&q->counters, tx_down_drops, count);
}

/* Handles a flush in which the device has taken none of the pending frames. */
static void on_refusal(struct rp_port_queue *q, uint64_t now_ns)
{
	if (!q->running || !atomic_load_explicit(&q->port->link_up, memory_order_relaxed)) {
		/* The frames for a peer that is down would be stale when it returns. */
		port_drop_pending(q);
	} else if (!q->is_stuck) {
		/* The ring of a shared-memory device stays full while its peer process pauses. */
		q->is_stuck = !q->port->driver.isolated;
		q->stuck_ns = now_ns;
	} else if (now_ns - q->stuck_ns >= STUCK_NS) {
		uint32_t count = free_waiting(q);

		PORT_COUNT(&q->counters, tx_stuck_drops, count);
	}
}

static bool flush(struct rp_port_queue *q, uint64_t now_ns)
{
	bool worked = false;

	q->stalled = false;
	if (__builtin_expect(q->tx_impair.active, 0)) {
		struct rte_mbuf *frame;

		for (unsigned i = 0; i < RP_PORT_TX_PENDING_MAX; i++) {
			frame = port_impair_pop(&q->tx_impair, now_ns);
			if (!frame)
				break;
			enqueue(q, frame);
		}
	}
	if (q->pending_count > 0) {
		worked = q->running && send_pending(q);
		if (worked)
			enqueue_deferred(q);
		else
			on_refusal(q, now_ns);
	} else if (q->lacp && q->running && now_ns - q->lacp_sent_ns >= LACP_INTERVAL_NS) {
		q->lacp_sent_ns = now_ns;
		rte_eth_tx_burst(q->ethdev_id, q->index, q->pending, 0);
	}
	return worked;
}

bool rp_port_tx_flush(struct rp_port_queue *q, uint64_t now_ns)
{
	if (likely(q->pending_count == 0 && !q->tx_impair.active && !q->lacp))
		return false;
	return flush(q, now_ns);
}

uint16_t rp_port_tx_space(const struct rp_port_queue *q)
{
	return q->deferred_count > 0 ? 0 : (uint16_t)(RP_PORT_TX_PENDING_MAX - q->pending_count);
}

uint64_t rp_port_next_ns(const struct rp_port_queue *q)
{
	if (q->pending_count > 0)
		return 0;
	return RP_MIN(port_impair_next_ns(&q->rx_impair), port_impair_next_ns(&q->tx_impair));
}

void rp_port_impair_set(struct rp_port_queue *q, bool rx, const struct rp_impair_spec *spec)
{
	port_impair_set(rx ? &q->rx_impair : &q->tx_impair, spec);
}
