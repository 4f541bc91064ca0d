/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The mode tcp-stream: one-way throughput to any discard server. A message counts when the
 * transport accepts it, so the rate is limited by the peer's flow control.
 */

#include "conns.h"

/** Maximum messages in one loop iteration. */
#define BATCH_MAX 64u

static void stream_close(struct conns_conn *c, enum rp_close_reason why, uint64_t now_ns)
{
	struct conns *cs = c->conns;

	if (!cs->started)
		return;
	cs->run->why = "a connection was lost";
	cs->run->finished = true;
}

static const struct conns_ops stream_ops = {.on_close = stream_close};

static int stream_begin(struct perf_run *r, uint64_t now_ns)
{
	return conns_begin(r, &stream_ops, false, false, now_ns);
}

static bool stream_poll(struct perf_run *r, uint64_t now_ns)
{
	struct conns *cs = r->state;
	unsigned sent = 0, full = 0;

	if (!cs->ops || !conns_ready(cs, now_ns))
		return false;
	while (sent < BATCH_MAX && full < cs->count && perf_pace_due(&r->pace, now_ns)) {
		struct conns_conn *c = &cs->all[cs->next_conn++ % cs->count];
		uint64_t planned_ns = perf_pace_take(&r->pace, now_ns);

		if (c->c->transport->ops->send_space(c->c) < r->options->size ||
			!conns_send(c, r->options->size, now_ns)) {
			perf_pace_untake(&r->pace, planned_ns);
			full++;
			continue;
		}
		sent++;
		perf_pace_done(&r->pace, planned_ns, now_ns, r->options->size, now_ns);
	}
	conns_finish(cs, now_ns);
	return sent > 0;
}

const struct perf_mode perf_mode_tcp_stream = {
	.name = "tcp-stream",
	.text = "Send a one-way TCP stream",
	.details = "The other end is a ringperf with --serve, or any discard server.",
	.needs = PERF_NEEDS_TRANSPORT,
	.unit = "bytes",
	.begin = stream_begin,
	.poll = stream_poll,
	.end = conns_end,
};
