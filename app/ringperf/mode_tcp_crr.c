/* SPDX-License-Identifier: Apache-2.0 */

/* The mode tcp-crr: connect, send one request, read the reply and close, like netperf's TCP_CRR. */

#include "conns.h"

static void crr_open(struct conns_conn *c, uint64_t now_ns)
{
	struct perf_run *r = c->conns->run;

	if (!conns_send(c, r->options->size, now_ns)) {
		perf_pace_lost(&r->pace, c->planned_ns);
		c->busy = false;
		c->c->transport->ops->close(c->c, now_ns);
	}
}

static void crr_bytes(struct conns_conn *c, uint32_t bytes, uint64_t now_ns)
{
	if (conns_reply(c, bytes))
		c->c->transport->ops->close(c->c, now_ns);
}

static void crr_close(struct conns_conn *c, enum rp_close_reason why, uint64_t now_ns)
{
	if (c->busy)
		perf_pace_lost(&c->conns->run->pace, c->planned_ns);
	c->busy = false;
	conns_put_idle(c);
}

static const struct conns_ops crr_ops = {
	.on_open = crr_open, .on_bytes = crr_bytes, .on_close = crr_close};

static int crr_begin(struct perf_run *r, uint64_t now_ns)
{
	return conns_begin(r, &crr_ops, true, true, now_ns);
}

static bool crr_poll(struct perf_run *r, uint64_t now_ns)
{
	struct conns *cs = r->state;
	bool worked;

	if (!cs->ops)
		return false;
	worked = conns_send_rest(cs, now_ns);
	while (!r->finished && perf_pace_due(&r->pace, now_ns)) {
		struct conns_conn *c = conns_take_idle(cs);

		if (!c) {
			perf_pace_block(&r->pace, PERF_WINDOW_FULL);
			break;
		}
		c->planned_ns = perf_pace_take(&r->pace, now_ns);
		c->got = 0;
		c->busy = true;
		conns_dial(c, now_ns);
		worked = true;
	}
	conns_finish(cs, now_ns);
	return worked;
}

const struct perf_mode perf_mode_tcp_crr = {
	.name = "tcp-crr",
	.text = "Open a TCP connection for each request and reply",
	.details = "The other end is a ringperf with --serve, or any echo server.",
	.needs = PERF_NEEDS_TRANSPORT,
	.measures = "round trip including the handshake",
	.begin = crr_begin,
	.poll = crr_poll,
	.end = conns_end,
};
