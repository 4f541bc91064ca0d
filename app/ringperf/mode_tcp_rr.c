/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The mode tcp-rr: one request in flight on each connection, like netperf's TCP_RR. The peer can be
 * any echo server.
 */

#include "conns.h"

static void rr_bytes(struct conns_conn *c, uint32_t bytes, uint64_t now_ns)
{
	if (conns_reply(c, bytes))
		conns_put_idle(c);
}

static void rr_close(struct conns_conn *c, enum rp_close_reason why, uint64_t now_ns)
{
	struct conns *cs = c->conns;

	if (!cs->started)
		return;
	cs->run->why = "a connection was lost";
	cs->run->finished = true;
}

static const struct conns_ops rr_ops = {.on_bytes = rr_bytes, .on_close = rr_close};

static int rr_begin(struct perf_run *r, uint64_t now_ns)
{
	return conns_begin(r, &rr_ops, true, false, now_ns);
}

static bool rr_poll(struct perf_run *r, uint64_t now_ns)
{
	struct conns *cs = r->state;
	bool worked;

	if (!cs->ops || !conns_ready(cs, now_ns))
		return false;
	worked = conns_send_rest(cs, now_ns);
	while (perf_pace_due(&r->pace, now_ns)) {
		struct conns_conn *c = conns_take_idle(cs);

		if (!c) {
			perf_pace_block(&r->pace, PERF_WINDOW_FULL);
			break;
		}
		if (!conns_send(c, r->options->size, now_ns)) {
			perf_pace_block(&r->pace, PERF_BACKPRESSURE);
			conns_put_idle(c);
			break;
		}
		c->busy = true;
		c->got = 0;
		c->planned_ns = perf_pace_take(&r->pace, now_ns);
		c->begun_ns = now_ns;
		worked = true;
	}
	conns_finish(cs, now_ns);
	return worked;
}

const struct perf_mode perf_mode_tcp_rr = {
	.name = "tcp-rr",
	.text = "Send requests and replies, one in flight on each TCP connection",
	.details = "The other end is a ringperf with --serve, or any echo server.",
	.needs = PERF_NEEDS_TRANSPORT,
	.measures = "round trip",
	.begin = rr_begin,
	.poll = rr_poll,
	.end = conns_end,
};
