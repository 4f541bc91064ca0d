/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The mode rr: a request goes through a queue that the server dispatches, and the reply returns
 * through a queue that the client dispatches.
 */

#include <stdlib.h>
#include <string.h>

#include "node.h"

#define REQUESTS "ringperf-requests"
#define REPLIES "ringperf-replies"
#define DRAIN_NS RP_NS_PER_S

/** The start of each request and reply, in host byte order. */
struct head {
	uint64_t number, planned_ns, begun_ns;
};

struct rr {
	uint64_t sent, replied;
	uint64_t seen; /**< The value of `replied` after the previous loop iteration. */
};

static void rr_response(struct perf_node *e, uint64_t token, bool good, uint64_t now_ns)
{
	struct rr *rr = e->mode;

	if (good)
		return;
	if (e->run->options->server) {
		e->run->faults++;
		return;
	}
	perf_pace_lost(&e->run->pace, token - PERF_NODE_TOKEN_MIN);
	rr->replied++;
}

static void on_request(struct perf_node *e, const uint8_t *value)
{
	e->run->pace.units += 1;
	e->run->pace.ended_in_window++;
	if (!perf_node_put(e, REPLIES, PERF_NODE_TOKEN_MIN, value, sizeof(struct head), e->now_ns))
		e->run->faults++;
}

static void rr_message(struct perf_node *e, const struct perf_node_message *m, uint64_t now_ns)
{
	struct rr *rr = e->mode;
	struct head h;

	if (e->run->options->server) {
		on_request(e, m->value);
		return;
	}
	memcpy(&h, m->value, sizeof(h));
	if (h.number != rr->replied)
		e->run->faults++;
	rr->replied++;
	perf_pace_done(
		&e->run->pace, h.planned_ns, h.begun_ns, 1, rp_clock_now(&e->run->worker->reader));
}

static bool send_requests(struct perf_run *r, struct perf_node *e, uint64_t now_ns);

/* Sends the next request in the iteration in which a reply arrived. */
static void rr_after_events(struct perf_node *e, uint64_t now_ns)
{
	struct perf_run *r = e->run;
	struct rr *rr = e->mode;

	if (!r->options->server && r->pace.begin_ns > 0 && rr->replied > rr->seen)
		send_requests(r, e, rp_clock_now(&r->worker->reader));
	rr->seen = rr->replied;
}

static const struct perf_node_ops rr_ops = {
	.on_response = rr_response, .on_message = rr_message, .after_events = rr_after_events};

static int rr_begin(struct perf_run *r, uint64_t now_ns)
{
	bool server = r->options->server;
	struct perf_node *e;
	int rc;

	if (r->options->size < sizeof(struct head)) {
		r->why = "--size must be at least 24";
		return -1;
	}
	rc = perf_node_start(r, &rr_ops, now_ns);
	e = r->state;
	if (rc)
		return rc;
	e->mode = calloc(1, sizeof(struct rr));
	if (!e->mode)
		return -1;
	perf_node_consume(e, server ? REQUESTS : REPLIES);
	perf_node_set_dispatcher(
		e, server ? REPLIES : REQUESTS, server ? PERF_NODE_CLIENT : PERF_NODE_SERVER);
	return 0;
}

static bool send_requests(struct perf_run *r, struct perf_node *e, uint64_t now_ns)
{
	uint64_t window = r->options->window > 0 ? r->options->window : 1;
	struct rr *rr = e->mode;
	bool sent = false;

	while (rr->sent - rr->replied < window && perf_pace_due(&r->pace, now_ns)) {
		struct head h = {.number = rr->sent, .begun_ns = now_ns};

		h.planned_ns = perf_pace_take(&r->pace, now_ns);
		if (!perf_node_put(e, REQUESTS, h.planned_ns + PERF_NODE_TOKEN_MIN, &h, sizeof(h),
			    now_ns)) {
			perf_pace_untake(&r->pace, h.planned_ns);
			break;
		}
		rr->sent++;
		sent = true;
	}
	return sent;
}

static bool rr_poll(struct perf_run *r, uint64_t now_ns)
{
	const struct perf_pace_config *c = &r->pace.config;
	struct perf_node *e = r->state;
	struct rr *rr = e->mode;
	bool worked = false;

	if (!r->options->server && perf_node_is_up(e, now_ns)) {
		if (r->pace.begin_ns == 0) {
			perf_run_pace(r, now_ns);
			perf_node_load_begin(e);
		}
		worked = send_requests(r, e, now_ns);
		if (perf_pace_over(&r->pace, now_ns))
			r->finished |=
				rr->sent == rr->replied ||
				now_ns - r->pace.begin_ns - c->warmup_ns - c->run_ns - c->cool_ns >=
					DRAIN_NS;
	}
	return perf_node_poll(r, now_ns) || worked;
}

const struct perf_mode perf_mode_rr = {
	.name = "rr",
	.text = "Send requests and replies through two queues",
	.needs = PERF_NEEDS_ENGINE,
	.measures = "round trip from request to reply",
	.begin = rr_begin,
	.frames = perf_node_rx,
	.poll = rr_poll,
	.end = perf_node_stop,
};
