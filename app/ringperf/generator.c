/* SPDX-License-Identifier: Apache-2.0 */

/* Builds, schedules and counts the frames of the modes that handle frames. See generator.h. */

#include <netinet/in.h>

#include <rte_ether.h>
#include <rte_ip.h>
#include <rte_mbuf.h>
#include <rte_udp.h>

#include "generator.h"
#include "sum.h"

/** The most mbufs of a frame: the segments of --txpkts, of which the long ones are split. */
#define MBUFS_MAX (PERF_SEGMENTS_MAX + PERF_FRAME_BYTES_MAX / PERF_MBUF_BYTES)

/** The part of a frame that follows the Ethernet header. */
struct datagram {
	struct rte_ipv4_hdr ip;
	struct rte_udp_hdr udp;
	struct perf_stamp stamp;
} __attribute__((packed, aligned(2)));

/** What the frames of one burst have in common. */
struct pattern {
	struct rte_ether_hdr ether;
	struct rte_vlan_hdr tag;
	struct datagram datagram;
	uint32_t frame_bytes, ether_bytes, first_address;
	unsigned mbuf_count;
	uint16_t mbuf_bytes[MBUFS_MAX];
};

/* ---- Statistics ---- */

/*
 * Returns the sum of the frames' checksums, without the Ethernet headers that a reflector changes.
 */
static uint64_t sum_frames(struct rte_mbuf *const *burst, unsigned n)
{
	uint64_t total = 0;

	for (unsigned i = 0; i < n; i++) {
		struct perf_sum sum = {0};

		perf_sum_add(&sum, burst[i], PERF_ETHER_BYTES);
		total += sum.total;
	}
	return total;
}

void perf_stream_count(
	struct perf_run *r, unsigned stream, struct rte_mbuf *const *burst, unsigned n)
{
	struct perf_forward *f = &r->streams[stream].forward;

	f->rx_packets += n;
	f->bursts++;
	f->bursts_max = RP_MAX(f->bursts_max, (uint64_t)n);
	for (unsigned i = 0; i < n; i++)
		f->rx_bytes += burst[i]->pkt_len;
	if (r->options->sum)
		r->streams[stream].sums.received += sum_frames(burst, n);
}

void perf_stream_send(
	struct perf_run *r, unsigned stream, struct rte_mbuf **burst, unsigned n, uint64_t now_ns)
{
	const struct perf_ports *ports = r->worker->ports;
	const struct perf_stream *s = &ports->streams[stream];
	struct perf_forward *f = &r->streams[stream].forward;
	/* A reflector ignores the link state, which lags behind the peer's first frames. */
	bool is_down = r->mode->generates && !rp_port_link_up(ports->port[s->tx_port]);
	unsigned space = is_down ? 0 : rp_port_tx_space(s->tx), taken = RP_MIN(n, space);

	for (unsigned i = 0; i < taken; i++)
		f->tx_bytes += burst[i]->pkt_len;
	if (r->options->sum)
		r->streams[stream].sums.sent += sum_frames(burst, taken);
	f->tx_packets += taken;
	f->tx_dropped += n - taken;
	rte_pktmbuf_free_bulk(burst + taken, n - taken);
	rp_port_tx_burst(s->tx, burst, taken, now_ns);
}

struct perf_forward perf_forward_of(const struct perf_run *r, unsigned port, unsigned queue)
{
	const struct perf_ports *ports = r->worker->ports;
	struct perf_forward sum = {0};

	for (unsigned i = 0; i < ports->stream_count; i++) {
		const struct perf_stream *s = &ports->streams[i];
		const struct perf_forward *f = &r->streams[i].forward;

		if (queue != PERF_ALL_QUEUES && queue != s->queue)
			continue;
		if (s->rx_port == port) {
			sum.rx_packets += f->rx_packets;
			sum.rx_bytes += f->rx_bytes;
			sum.bursts += f->bursts;
			sum.bursts_max = RP_MAX(sum.bursts_max, f->bursts_max);
		}
		if (s->tx_port == port) {
			sum.tx_packets += f->tx_packets;
			sum.tx_bytes += f->tx_bytes;
			sum.tx_dropped += f->tx_dropped;
		}
	}
	return sum;
}

/* ---- Frames ---- */

static void make_pattern(
	struct pattern *t, const struct perf_run *r, unsigned stream, uint64_t now_ns)
{
	const struct perf_options *o = r->options;
	unsigned port = r->worker->ports->streams[stream].tx_port;
	uint16_t ip_bytes;

	t->frame_bytes = perf_frame_bytes(o);
	t->ether_bytes = PERF_ETHER_BYTES + (o->vlan ? RTE_VLAN_HLEN : 0);
	t->first_address = rte_be_to_cpu_32(o->tx_ip[0]);
	t->mbuf_count = 0;
	for (unsigned i = 0; i < o->segment_count; i++)
		for (int left = o->segment_bytes[i]; left > 0; left -= PERF_MBUF_BYTES)
			t->mbuf_bytes[t->mbuf_count++] = (uint16_t)RP_MIN(left, PERF_MBUF_BYTES);
	memcpy(&t->ether.dst_addr, o->eth_peers[port], RTE_ETHER_ADDR_LEN);
	memcpy(&t->ether.src_addr, r->worker->ports->infos[port].mac, RTE_ETHER_ADDR_LEN);
	t->ether.ether_type = rte_cpu_to_be_16(o->vlan ? RTE_ETHER_TYPE_VLAN : RTE_ETHER_TYPE_IPV4);
	t->tag.vlan_tci = rte_cpu_to_be_16(o->vlan);
	t->tag.eth_proto = RTE_BE16(RTE_ETHER_TYPE_IPV4);
	ip_bytes = (uint16_t)(t->frame_bytes - t->ether_bytes);
	/* The UDP checksum stays 0, which means that there is none (RFC 768). */
	t->datagram = (struct datagram){
		.ip = {.total_length = rte_cpu_to_be_16(ip_bytes),
			.fragment_offset = RTE_BE16(RTE_IPV4_HDR_DF_FLAG),
			.time_to_live = IPDEFTTL,
			.next_proto_id = IPPROTO_UDP,
			.dst_addr = o->tx_ip[1]},
		.udp = {.src_port = rte_cpu_to_be_16(o->tx_udp[0]),
			.dst_port = rte_cpu_to_be_16(o->tx_udp[1]),
			.dgram_len = rte_cpu_to_be_16(ip_bytes - sizeof(struct rte_ipv4_hdr))},
		.stamp = {.run = r->id, .stream = stream, .sent_ns = now_ns - r->begun_ns},
	};
	t->datagram.ip.version_ihl = RTE_IPV4_VHL_DEF;
}

/* Builds the stream's next frame, and advances the stream. Returns NULL if the pool is empty. */
static struct rte_mbuf *make_frame(struct perf_run *r, unsigned stream, const struct pattern *t)
{
	const struct perf_options *o = r->options;
	struct perf_stream_run *s = &r->streams[stream];
	unsigned first_flow = r->worker->ports->streams[stream].queue;
	unsigned flow = first_flow + s->flow_offset;
	struct datagram datagram = t->datagram;
	struct rte_mbuf *mbufs[MBUFS_MAX];
	struct rte_ipv4_hdr ip = datagram.ip;
	char *frame;

	if (rte_pktmbuf_alloc_bulk(r->worker->pool, mbufs, t->mbuf_count) != 0)
		return NULL;
	for (unsigned i = 0; i < t->mbuf_count; i++) {
		mbufs[i]->data_len = t->mbuf_bytes[i];
		mbufs[i]->next = i + 1 < t->mbuf_count ? mbufs[i + 1] : NULL;
	}
	mbufs[0]->nb_segs = (uint16_t)t->mbuf_count;
	mbufs[0]->pkt_len = t->frame_bytes;
	ip.src_addr = rte_cpu_to_be_32(t->first_address + flow);
	ip.hdr_checksum = rte_ipv4_cksum(&ip);
	datagram.ip = ip;
	datagram.stamp.flow = flow;
	datagram.stamp.number = s->generated++;
	/* Without a VLAN, the datagram overwrites the tag. */
	frame = rte_pktmbuf_mtod(mbufs[0], char *);
	memcpy(frame, &t->ether, sizeof(t->ether));
	memcpy(frame + sizeof(t->ether), &t->tag, sizeof(t->tag));
	memcpy(frame + t->ether_bytes, &datagram, sizeof(datagram));
	s->flow_offset = flow + o->tx_queues < o->flows ? s->flow_offset + o->tx_queues : 0;
	return mbufs[0];
}

void perf_generator_burst(struct perf_run *r, unsigned stream, uint64_t now_ns)
{
	struct rte_mbuf *burst[RP_PORT_BURST_MAX];
	struct pattern t;
	unsigned n = 0;

	make_pattern(&t, r, stream, now_ns);
	while (n < r->options->burst && (burst[n] = make_frame(r, stream, &t)) != NULL)
		n++;
	perf_stream_send(r, stream, burst, n, now_ns);
}

/* ---- The schedule ---- */

void perf_generator_begin(
	struct perf_run *r, const struct perf_pace_config *config, uint64_t now_ns)
{
	for (unsigned i = 0; i < r->options->lcores; i++) {
		perf_pace_begin(&r->lcores[i].pace, config, now_ns);
		r->lcores[i].progress_ns = now_ns;
		r->lcores[i].until_ns = RP_NEVER;
	}
}

/* Returns the number, within the run, of the stream's next frame. */
static uint64_t next_number(const struct perf_run *r, unsigned stream)
{
	return r->streams[stream].generated * r->worker->ports->stream_count + stream;
}

/* Returns the scheduled time of the stream's next frame, or RP_NEVER after its last frame. */
static uint64_t next_time(
	const struct perf_run *r, const struct perf_lcore_run *l, unsigned stream, uint64_t now_ns)
{
	uint64_t at_ns = perf_pace_next_of(&l->pace, next_number(r, stream), now_ns);

	return at_ns < l->until_ns ? at_ns : RP_NEVER;
}

/*
 * Returns true if the stream may send. Frames do not queue up in the port, where they would add to
 * the raw latency. A run with a rate also sends without a link, so that an outage shows as loss.
 */
static bool may_send(const struct perf_run *r, unsigned stream)
{
	const struct perf_ports *ports = r->worker->ports;
	const struct perf_stream *s = &ports->streams[stream];

	return rp_port_tx_space(s->tx) == RP_PORT_TX_PENDING_MAX &&
	       (r->rate > 0 || rp_port_link_up(ports->port[s->tx_port]));
}

/*
 * Drops the rest of a stream's warm-up if the stream lags by more than the warm-up's length. Such a
 * stream could otherwise spend the whole run on frames that are not measured.
 */
static void skip_late_warmup(
	struct perf_run *r, const struct perf_lcore_run *l, unsigned stream, uint64_t now_ns)
{
	uint64_t next_ns = next_time(r, l, stream, now_ns);
	unsigned step = r->worker->ports->stream_count;
	uint64_t first, next;

	if (next_ns >= now_ns || now_ns - next_ns <= l->pace.config.warmup_ns)
		return;
	first = perf_pace_first_measured(&l->pace);
	next = next_number(r, stream);
	if (next < first)
		r->streams[stream].generated += (first - next + step - 1) / step;
}

static bool send_due(struct perf_run *r, struct perf_worker *w, unsigned stream)
{
	struct perf_lcore_run *l = &r->lcores[w->index];
	const struct perf_forward *f = &r->streams[stream].forward;
	uint64_t now_ns = rp_clock_now(), first_ns = next_time(r, l, stream, now_ns);
	uint64_t dropped = f->tx_dropped, planned_ns;
	struct rte_mbuf *burst[RP_PORT_BURST_MAX];
	struct pattern t;
	unsigned n = 0;

	make_pattern(&t, r, stream, now_ns);
	while (n < r->options->burst && (planned_ns = next_time(r, l, stream, now_ns)) <= now_ns &&
		(burst[n] = make_frame(r, stream, &t)) != NULL) {
		perf_pace_started(&l->pace, planned_ns, now_ns);
		n++;
	}
	perf_stream_send(r, stream, burst, n, now_ns);
	/* In a mode that expects no frame back, a frame is complete when it has been sent. */
	if (!r->mode->measures && n > 0 && f->tx_dropped == dropped)
		perf_pace_done_many(&l->pace, first_ns, now_ns, n, now_ns);
	return n > 0;
}

static void stop_sending(struct perf_run *r, const struct perf_worker *w, uint64_t now_ns)
{
	struct perf_lcore_run *l = &r->lcores[w->index];
	unsigned step = r->worker->ports->stream_count;

	for (unsigned s = w->first_stream; s < w->end_stream; s++)
		if (next_time(r, l, s, now_ns) != RP_NEVER)
			l->frames.unsent +=
				(perf_pace_left_from(&l->pace, next_number(r, s), l->until_ns) +
					step - 1) /
				step;
	l->due_ns = RP_NEVER;
	atomic_store_explicit(&l->stopped_ns, now_ns, memory_order_release);
}

bool perf_generator_poll(
	struct perf_run *r, struct perf_worker *w, uint64_t grace_ns, uint64_t now_ns)
{
	struct perf_lcore_run *l = &r->lcores[w->index];
	uint64_t due_ns = RP_NEVER;
	bool sent = false, is_stuck, is_late;

	if (atomic_load_explicit(&l->stopped_ns, memory_order_relaxed) != 0)
		return false;
	/* The measured window stays as it is, because all lcores must agree on the window. */
	if (atomic_load_explicit(&r->stop, memory_order_relaxed))
		l->until_ns = RP_MIN(l->until_ns, now_ns);
	for (unsigned s = w->first_stream; s < w->end_stream; s++) {
		uint64_t next_ns;

		skip_late_warmup(r, l, s, now_ns);
		next_ns = next_time(r, l, s, now_ns);
		if (next_ns <= now_ns && may_send(r, s))
			sent |= send_due(r, w, s);
		else if (next_ns <= now_ns)
			perf_pace_block(&l->pace, PERF_BACKPRESSURE);
		due_ns = RP_MIN(due_ns, next_ns);
	}
	l->due_ns = due_ns;
	if (sent || due_ns > now_ns)
		l->progress_ns = now_ns;
	/*
	 * A run with --count has no time limit, so a device that takes no frames must end the run.
	 */
	is_stuck = l->pace.config.count > 0 && now_ns - l->progress_ns > r->options->connect_ns;
	is_late = now_ns > grace_ns &&
		  (now_ns - grace_ns >= l->until_ns || perf_pace_over(&l->pace, now_ns - grace_ns));
	if (due_ns == RP_NEVER || is_stuck || is_late)
		stop_sending(r, w, now_ns);
	return sent;
}

uint64_t perf_generator_stopped_ns(const struct perf_run *r)
{
	uint64_t last_ns = 0;

	for (unsigned i = 0; i < r->options->lcores; i++) {
		uint64_t ns = atomic_load_explicit(&r->lcores[i].stopped_ns, memory_order_acquire);

		if (ns == 0)
			return RP_NEVER;
		last_ns = RP_MAX(last_ns, ns);
	}
	return last_ns;
}

void perf_generator_collect(struct perf_run *r)
{
	struct perf_frames *sum = &r->frames;

	r->pace = r->lcores[0].pace;
	*sum = (struct perf_frames){0};
	for (unsigned i = 0; i < r->options->lcores; i++) {
		const struct perf_frames *f = &r->lcores[i].frames;

		if (i > 0)
			perf_pace_add(&r->pace, &r->lcores[i].pace);
		sum->unsent += f->unsent;
		sum->duplicated += f->duplicated;
		sum->reordered += f->reordered;
		sum->damaged += f->damaged;
		sum->foreign += f->foreign;
	}
	sum->sent = r->pace.planned;
	perf_pace_end(&r->pace, perf_generator_stopped_ns(r));
}
