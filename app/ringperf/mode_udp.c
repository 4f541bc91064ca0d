/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The mode udp: sends stamped frames (generator.h) to a reflector, and measures the latency, loss,
 * duplication and reordering of the frames that return.
 *
 * A frame may return on any port and queue. Each lcore keeps its own record of the frames that it
 * has received, which suffices because RSS keeps a flow on one queue.
 */

#include <stdlib.h>

#include <rte_ether.h>
#include <rte_mbuf.h>

#include "generator.h"

/** A duplicate is recognised among the last 64 * SEEN_BLOCKS frames of its stream. */
#define SEEN_BLOCKS 4096

/** One bit for each of the frames from 64 * `block` onwards. */
struct seen {
	uint64_t block, bits;
};

/** What one lcore knows about the frames that it has received. */
struct receiver {
	struct seen (*seen)[SEEN_BLOCKS]; /**< Indexed by the sending stream. */
	uint64_t *highest; /**< The highest frame number of each flow, by sending port and flow. */
};

static int udp_begin(struct perf_run *r, uint64_t now_ns)
{
	const struct perf_options *o = r->options;
	const struct perf_ports *ports = r->worker->ports;
	const struct perf_pace_config config = perf_run_schedule(r);
	struct receiver *receivers = r->state = calloc(o->lcores, sizeof(*receivers));

	for (unsigned i = 0; i < o->lcores; i++) {
		if (receivers) {
			receivers[i].seen = calloc(ports->stream_count, sizeof(*receivers[i].seen));
			receivers[i].highest =
				calloc((size_t)ports->count * o->flows, sizeof(uint64_t));
		}
		if (!receivers || !receivers[i].seen || !receivers[i].highest) {
			r->why = "out of memory for the records of received frames; lower --flows";
			return -1;
		}
	}
	perf_generator_begin(r, &config, now_ns);
	return 0;
}

/*
 * Copies the stamp of a frame with or without a VLAN tag. Returns false if the frame is too short.
 */
static bool read_stamp(const struct rte_mbuf *m, struct perf_stamp *stamp)
{
	const struct rte_ether_hdr *ether = rte_pktmbuf_mtod(m, const struct rte_ether_hdr *);
	uint32_t offset = PERF_ETHER_BYTES + PERF_UDP_HEADERS_BYTES;
	const void *bytes;

	if (m->data_len >= sizeof(*ether) && ether->ether_type == RTE_BE16(RTE_ETHER_TYPE_VLAN))
		offset += RTE_VLAN_HLEN;
	bytes = rte_pktmbuf_read(m, offset, sizeof(*stamp), stamp);
	if (bytes && bytes != stamp)
		memcpy(stamp, bytes, sizeof(*stamp));
	return bytes != NULL;
}

/* Records a frame. Returns true if the frame was recorded before. */
static bool is_duplicate(struct receiver *receiver, const struct perf_stamp *stamp)
{
	uint64_t block = (uint64_t)stamp->number / 64, bit = 1ull << (uint64_t)stamp->number % 64;
	struct seen *seen = &receiver->seen[stamp->stream][block % SEEN_BLOCKS];
	bool known;

	if (seen->block > block)
		return false;
	if (seen->block < block)
		*seen = (struct seen){.block = block};
	known = (seen->bits & bit) != 0;
	seen->bits |= bit;
	return known;
}

/* Returns true if a later frame of the same flow has arrived first (RFC 4737, section 3.3). */
static bool is_reordered(
	const struct perf_run *r, struct receiver *receiver, const struct perf_stamp *stamp)
{
	size_t port = r->worker->ports->streams[stamp->stream].tx_port;
	uint64_t *highest = &receiver->highest[port * r->options->flows + stamp->flow];
	uint64_t number = stamp->number;

	if (number < *highest)
		return true;
	*highest = number;
	return false;
}

static void receive(struct perf_run *r, unsigned lcore, const struct perf_stamp *stamp,
	bool is_whole, uint64_t now_ns)
{
	struct receiver *receiver = (struct receiver *)r->state + lcore;
	struct perf_lcore_run *l = &r->lcores[lcore];
	uint64_t sent_ns = r->begun_ns + (uint64_t)stamp->sent_ns, planned_ns = sent_ns;
	bool is_measured;

	if (!is_whole || stamp->stream >= r->worker->ports->stream_count ||
		stamp->flow >= r->options->flows) {
		l->frames.damaged++;
		return;
	}
	if (r->rate > 0)
		planned_ns = perf_generator_time_of(r, &l->pace, stamp->stream, stamp->number);
	is_measured = perf_pace_in_window(&l->pace, planned_ns);
	if (is_duplicate(receiver, stamp)) {
		l->frames.duplicated += is_measured;
		return;
	}
	l->frames.reordered += is_reordered(r, receiver, stamp) && is_measured;
	l->has_received |= is_measured;
	/* The clocks of two lcores can differ by a few nanoseconds. */
	perf_pace_done(&l->pace, planned_ns, sent_ns, 0, RP_MAX(now_ns, sent_ns));
}

static void udp_frames(struct perf_run *r, struct perf_worker *w, unsigned stream,
	struct rte_mbuf **burst, unsigned n, uint64_t iteration_ns)
{
	uint64_t now_ns = rp_clock_now();
	uint32_t frame_bytes = perf_frame_bytes(r->options);

	perf_stream_count(r, stream, burst, n);
	for (unsigned i = 0; i < n; i++) {
		struct perf_stamp stamp;

		if (i + 1 < n)
			rte_prefetch0(rte_pktmbuf_mtod(burst[i + 1], void *));
		if (read_stamp(burst[i], &stamp) && stamp.run == r->id)
			receive(r, w->index, &stamp, burst[i]->pkt_len >= frame_bytes, now_ns);
		else
			r->lcores[w->index].frames.foreign++;
	}
	rte_pktmbuf_free_bulk(burst, n);
}

static bool udp_poll_lcore(struct perf_run *r, struct perf_worker *w, uint64_t now_ns)
{
	struct perf_lcore_run *l = &r->lcores[w->index];

	if (!l->has_received)
		atomic_store_explicit(&l->quiet_ns, now_ns, memory_order_relaxed);
	l->has_received = false;
	return perf_generator_poll(r, w, r->options->loss_timeout_ns, now_ns);
}

/*
 * Ends the run when every measured frame has returned, or when every lcore has found its queues
 * empty after the timeout. A frame that waits for a descheduled lcore is therefore not lost.
 */
static bool udp_poll(struct perf_run *r, uint64_t now_ns)
{
	uint64_t stopped_ns = perf_generator_stopped_ns(r), quiet_ns = RP_NEVER;
	uint64_t sent = 0, received = 0;

	if (stopped_ns == RP_NEVER)
		return false;
	for (unsigned i = 0; i < r->options->lcores; i++) {
		const struct perf_lcore_run *l = &r->lcores[i];
		uint64_t ns = atomic_load_explicit(&l->quiet_ns, memory_order_relaxed);

		quiet_ns = RP_MIN(quiet_ns, ns);
		sent += l->pace.planned;
		received += __atomic_load_n(&l->pace.corrected.count, __ATOMIC_RELAXED);
	}
	r->finished = received >= sent || quiet_ns > stopped_ns + r->options->loss_timeout_ns;
	return false;
}

static void udp_end(struct perf_run *r, uint64_t now_ns)
{
	struct receiver *receivers = r->state;

	perf_generator_collect(r);
	r->pace.lost = r->frames.sent - RP_MIN(r->pace.done, r->frames.sent);
	r->pace.planned += r->frames.unsent;
	r->faults = r->frames.damaged;
	for (unsigned i = 0; receivers && i < r->options->lcores; i++) {
		free(receivers[i].seen);
		free(receivers[i].highest);
	}
	free(receivers);
}

const struct perf_mode perf_mode_udp = {
	.name = "udp",
	.text = "Send UDP flows through a reflector, and measure latency, loss and reordering",
	.details =
		"The reflector returns each frame, as dpdk-testpmd or ringperf does in the mode macswap. "
		"--rate is the total of all ports and queues. Without --rate, the mode sends as fast as "
		"the ports accept frames. A frame counts as lost if it has not returned "
		"--loss-timeout-ms after the last frame was sent.",
	.needs = PERF_NEEDS_FRAMES,
	.measures = "round trip",
	.generates = true,
	.drains = true,
	.begin = udp_begin,
	.frames = udp_frames,
	.poll_lcore = udp_poll_lcore,
	.poll = udp_poll,
	.end = udp_end,
};
