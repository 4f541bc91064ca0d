/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The mode tcp-stream: one-way throughput to any discard server. Only the bytes that the peer has
 * acknowledged count, because the send buffers can take many seconds of a slow cable.
 *
 * With --sum, the client closes its connections at the end of the run. The server answers each FIN
 * with the checksum of that connection, and the client compares the checksum with its own.
 */

#include "conns.h"

/**
 * The most bytes in one loop iteration, about one burst of full frames. More data would leave the
 * CPU cache before it is sent.
 */
#define BATCH_BYTES 65536u
/**
 * With many connections, the limit on queued and unacknowledged segments. More would only add delay
 * and cache misses.
 */
#define SEGMENTS_MAX 1024u
/** The most checksums that the client awaits at a time. Each takes one of the server's mbufs. */
#define CLOSING_MAX 1024u
/** The longest time between two readings of the acknowledged bytes. */
#define SAMPLE_NS (250 * RP_NS_PER_MS)
/** Prefetch distances, in connections: for the connection, and for its entry. */
#define CONNS_AHEAD 4u
#define ENTRIES_AHEAD 8u

static void stream_close(struct conns_conn *c, enum rp_close_reason why, uint64_t now_ns)
{
	struct conns *cs = c->conns;
	bool awaits_sum = c->busy;

	if (!cs->started)
		return;
	c->busy = false;
	if (!awaits_sum || why != RP_CLOSE_FIN)
		perf_run_fail(cs->run, "a connection was lost");
	else if (c->received.bytes != sizeof(c->received.total))
		perf_run_fail(cs->run, "the server sent no checksum; give --sum to the server too");
	else
		conns_compare_sums(c);
}

static const struct conns_ops stream_ops = {.on_close = stream_close};

static int stream_begin(struct perf_run *r, uint64_t now_ns)
{
	return conns_begin(r, &stream_ops, false, false, now_ns);
}

/* Returns the next connection in rotation, or NULL if Ringpost's TCP has enough segments queued. */
static struct conns_conn *next_connection(struct conns *cs)
{
	const struct rp_tcp_stack *stack = cs->run->worker->stack;
	unsigned index = cs->next_conn;

	if (stack && cs->count > 1) {
		struct rp_tcp_usage usage;

		rp_tcp_usage(stack, &usage);
		if (usage.segments >= SEGMENTS_MAX)
			return NULL;
		__builtin_prefetch(&cs->all[(index + ENTRIES_AHEAD) % cs->count]);
		rp_tcp_prefetch(cs->all[(index + CONNS_AHEAD) % cs->count].c);
	}
	cs->next_conn = index + 1 < cs->count ? index + 1 : 0;
	return &cs->all[index];
}

/*
 * Sends the due messages, and skips connections without send space. Returns true if any was sent.
 */
static bool send_batch(struct conns *cs, uint64_t now_ns)
{
	struct perf_run *r = cs->run;
	uint32_t size = r->options->size;
	unsigned batch = RP_MAX(BATCH_BYTES / size, 1u), skips = RP_MIN(batch, cs->count);
	unsigned sent = 0;

	while (sent < batch && skips > 0 && perf_pace_due(&r->pace, now_ns)) {
		struct conns_conn *c = next_connection(cs);

		if (!c ||
			c->c->transport->ops->send_space(c->c) < RP_MIN(size, CONNS_PIECE_BYTES) ||
			!conns_send(c, size, now_ns)) {
			perf_pace_block(&r->pace, PERF_BACKPRESSURE);
			skips = c ? skips - 1 : 0;
			continue;
		}
		perf_pace_take(&r->pace, now_ns);
		sent++;
	}
	return sent > 0;
}

/*
 * Counts the bytes that were acknowledged since the last reading. If that time reaches beyond the
 * measured window, only the window's part of the bytes counts.
 */
static void sample(struct conns *cs)
{
	struct perf_pace *p = &cs->run->pace;
	uint64_t bytes = conns_acked_bytes(cs), now_ns = rp_clock_now();
	uint64_t from_ns = RP_MAX(cs->sampled_ns, p->begin_ns);
	double share = (double)perf_pace_overlap_ns(p, from_ns, now_ns) /
		       (double)RP_MAX(now_ns - from_ns, 1u);

	p->bytes += (uint64_t)(share * (double)(bytes - cs->sampled_bytes) + 0.5);
	p->units = p->bytes;
	p->done = p->bytes / cs->run->options->size;
	p->ended_in_window = p->done;
	cs->sampled_ns = now_ns;
	cs->sampled_bytes = bytes;
}

/* Returns true at both ends of the measured window, and at intervals in between. */
static bool is_sample_due(const struct conns *cs, uint64_t now_ns)
{
	const struct perf_pace *p = &cs->run->pace;
	uint64_t from_ns = p->begin_ns + p->config.warmup_ns, to_ns = from_ns + p->config.run_ns;

	if (cs->sampled_ns >= to_ns || now_ns < from_ns)
		return false;
	return cs->sampled_ns < from_ns || now_ns >= RP_MIN(to_ns, cs->sampled_ns + SAMPLE_NS);
}

/* Closes the next connections, so that the server sends their checksums. */
static void request_sums(struct conns *cs, uint64_t now_ns)
{
	unsigned answered = cs->count - cs->open;

	while (cs->closed < cs->count && cs->closed - answered < CLOSING_MAX) {
		struct conns_conn *c = &cs->all[cs->closed++];

		c->busy = true;
		c->c->transport->ops->close(c->c, now_ns);
	}
}

static bool stream_poll(struct perf_run *r, uint64_t now_ns)
{
	struct conns *cs = r->state;

	if (!cs->ops || !conns_ready(cs, now_ns))
		return false;
	if (is_sample_due(cs, now_ns))
		sample(cs);
	if (!perf_pace_over(&r->pace, now_ns)) {
		bool sent = conns_send_rest(cs, now_ns);

		return send_batch(cs, now_ns) || sent;
	}
	if (r->options->sum)
		request_sums(cs, now_ns);
	conns_finish(cs, now_ns);
	if (r->finished && r->options->sum && cs->open > 0)
		perf_run_fail(r, "timed out waiting for the server's checksums; raise --connect-s");
	return false;
}

static void stream_end(struct perf_run *r, uint64_t now_ns)
{
	struct conns *cs = r->state;

	if (cs && cs->started && !r->finished && cs->closed == 0)
		sample(cs);
	/*
	 * The bytes in the send buffers are no open operations. The rate alone decides the verdict.
	 */
	r->pace.planned = r->pace.done;
	conns_end(r, now_ns);
}

const struct perf_mode perf_mode_tcp_stream = {
	.name = "tcp-stream",
	.text = "Send a one-way TCP stream",
	.details =
		"The other end is a ringperf with --serve, or any discard server. Only acknowledged bytes count. If both ends "
		"have --sum, the run fails unless their checksums agree.",
	.needs = PERF_NEEDS_TRANSPORT,
	.unit = "bytes",
	.begin = stream_begin,
	.poll = stream_poll,
	.end = stream_end,
};
