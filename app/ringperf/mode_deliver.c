/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The mode deliver: the client puts messages on queues that the server dispatches and consumes.
 *
 * The client measures the time from a put to its response. Only the server knows when a message
 * reached the consumer, so the server records the one-way latency. After the run, the client
 * requests that report through two further queues. The one-way latency is valid only if both
 * processes read the same clock.
 */

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <base/util/fnv.h>

#include "node.h"
#include "result.h"

/** Maximum puts in one loop iteration. */
#define BATCH_MAX 64u
#define DRAIN_NS RP_NS_PER_S
/** The server reads the clock once for this many messages. */
#define CLOCK_MESSAGES 8u
/** The queues for the report request and for the report. */
#define REPORT_REQUEST_QUEUE "ringperf-ask"
#define REPORT_QUEUE "ringperf-tell"

/** The start of each value, in host byte order. A shorter value has a truncated header. */
struct head {
	uint64_t run;
	uint64_t planned_ns; /**< 0 if the message is outside the measured window. */
	uint64_t begun_ns;
};

struct report_request {
	uint64_t run, clock;
};

struct report {
	uint64_t run, same_clock;
	struct perf_times corrected, raw;
	struct perf_load load;
};
_Static_assert(sizeof(struct report) <= PERF_NODE_HEAD_BYTES, "a report must be contiguous");

struct slot {
	uint64_t planned_ns, begun_ns;
	uint32_t next; /**< Index of the next free slot. */
};

/**
 * The client's state, with a slot for each put in flight. A put's token is PERF_NODE_TOKEN_MIN plus
 * its slot index. The report request uses the index `size`.
 */
struct window {
	uint64_t run;
	uint32_t size, first_free;
	uint32_t next_queue,
		round; /**< The next queue, and the number of queues in the rotation. */
	bool report_requested;
	uint64_t requested_ns;
	char (*names)[32];
	uint32_t *hashes; /**< The rp_queue_hash() of each name. */
	struct slot slots[];
};

/** The server's state. */
struct server_state {
	uint64_t run, now_ns;
	unsigned clocked;
};

static const char *queue_name(char name[32], uint32_t n)
{
	snprintf(name, 32, "ringperf-%u", n);
	return name;
}

/*
 * Identifies this process's CLOCK_MONOTONIC by the boot id and the time namespace. Returns 0 if
 * unknown.
 */
static uint64_t clock_name(void)
{
	char text[128] = "";
	FILE *f = fopen("/proc/sys/kernel/random/boot_id", "r");
	ssize_t n = f && fgets(text, 64, f) ? (ssize_t)strlen(text) : 0, m = 0;

	if (f)
		fclose(f);
	if (n > 0)
		m = readlink("/proc/self/ns/time", text + n, sizeof(text) - (size_t)n);
	if (n == 0)
		return 0;
	return rp_fnv1a(RP_FNV1A_BASIS, text, (size_t)(n + RP_MAX(m, 0))) | 1;
}

/* ---- Server ---- */

static void served_begin(struct perf_node *e, uint64_t run)
{
	struct perf_pace *p = &e->run->pace;
	struct server_state *s = e->mode;

	s->run = run;
	rp_hist_init(&p->corrected);
	rp_hist_init(&p->raw);
	perf_node_load_begin(e);
}

static void send_report(struct perf_node *e, const struct perf_node_message *m, uint64_t now_ns)
{
	const struct perf_pace *p = &e->run->pace;
	const struct server_state *s = e->mode;
	struct report_request q = {0};
	struct report t = {0};

	if (m->length < sizeof(q))
		return;
	memcpy(&q, m->value, sizeof(q));
	if (q.run != s->run)
		return;
	t.run = q.run;
	t.same_clock = q.clock != 0 && q.clock == clock_name();
	perf_times_of(&p->corrected, &t.corrected);
	perf_times_of(&p->raw, &t.raw);
	perf_node_load(e, &t.load);
	/*
	 * If this put fails, the client times out and reports that the one-way latency is missing.
	 */
	perf_node_put(e, REPORT_QUEUE, PERF_NODE_TOKEN_MIN, &t, sizeof(t), now_ns);
}

static uint64_t elapsed(uint64_t from_ns, uint64_t to_ns)
{
	return to_ns > from_ns ? to_ns - from_ns : 0;
}

static void served_message(struct perf_node *e, const struct perf_node_message *m, uint64_t now_ns)
{
	struct perf_pace *p = &e->run->pace;
	struct server_state *s = e->mode;
	struct head h;

	p->units += 1;
	p->ended_in_window++;
	if (m->length < sizeof(h))
		return;
	memcpy(&h, m->value, sizeof(h));
	if (h.run != s->run)
		served_begin(e, h.run);
	if (h.planned_ns == 0)
		return;
	/*
	 * Refresh the clock within a burst, because waiting behind earlier messages is part of the
	 * latency.
	 */
	if (now_ns > s->now_ns || ++s->clocked >= CLOCK_MESSAGES) {
		s->clocked = 0;
		s->now_ns = rp_clock_now(&e->run->worker->reader);
	}
	rp_hist_record(&p->corrected, elapsed(h.planned_ns, s->now_ns));
	rp_hist_record(&p->raw, elapsed(h.begun_ns, s->now_ns));
}

/* ---- Client ---- */

static void on_report(struct perf_node *e, const struct perf_node_message *m)
{
	struct perf_remote *remote = &e->run->remote;
	const struct window *w = e->mode;
	struct report t = {0};

	memcpy(&t, m->value, RP_MIN(sizeof(t), (size_t)m->length));
	if (m->length < sizeof(t) || t.run != w->run)
		return;
	*remote = (struct perf_remote){.known = true,
		.same_host = t.same_clock != 0,
		.corrected = t.corrected,
		.raw = t.raw,
		.load = t.load};
}

static void deliver_response(struct perf_node *e, uint64_t token, bool good, uint64_t now_ns)
{
	struct window *w = e->mode;
	uint32_t i = (uint32_t)(token - PERF_NODE_TOKEN_MIN);

	if (e->run->options->server || i == w->size)
		return;
	if (good)
		perf_pace_done(
			&e->run->pace, w->slots[i].planned_ns, w->slots[i].begun_ns, 1, now_ns);
	else
		perf_pace_lost(&e->run->pace, w->slots[i].planned_ns);
	w->slots[i].next = w->first_free;
	w->first_free = i;
}

static void deliver_message(struct perf_node *e, const struct perf_node_message *m, uint64_t now_ns)
{
	if (!e->run->options->server)
		on_report(e, m);
	else if (m->consumer > e->run->options->queues)
		send_report(e, m, now_ns);
	else
		served_message(e, m, now_ns);
}

static const struct perf_node_ops deliver_ops = {
	.on_response = deliver_response, .on_message = deliver_message};

static int serve_begin(struct perf_run *r, struct perf_node *e)
{
	char name[32];

	e->mode = calloc(1, sizeof(struct server_state));
	if (!e->mode)
		return -1;
	for (uint32_t q = 0; q < r->options->queues; q++)
		perf_node_consume(e, queue_name(name, q));
	perf_node_consume(e, REPORT_REQUEST_QUEUE);
	perf_node_set_dispatcher(e, REPORT_QUEUE, PERF_NODE_CLIENT);
	return 0;
}

static int deliver_begin(struct perf_run *r, uint64_t now_ns)
{
	uint32_t size = r->options->window > 0 ? r->options->window : 1024;
	struct window *w;
	int rc = perf_node_start(r, &deliver_ops, now_ns);
	struct perf_node *e = r->state;

	if (rc)
		return rc;
	if (r->options->server)
		return serve_begin(r, e);
	w = malloc(sizeof(*w) + size * sizeof(w->slots[0]));
	if (!w)
		return -1;
	e->mode = w;
	*w = (struct window){.size = size, .round = r->options->queues, .run = now_ns | 1};
	for (uint32_t i = 0; i < size; i++)
		w->slots[i].next = i + 1;
	w->names = calloc(r->options->queues, sizeof(w->names[0]));
	w->hashes = calloc(r->options->queues, sizeof(w->hashes[0]));
	if (!w->names || !w->hashes)
		return -1;
	for (uint32_t q = 0; q < r->options->queues; q++) {
		perf_node_set_dispatcher(e, queue_name(w->names[q], q), PERF_NODE_SERVER);
		w->hashes[q] = rp_queue_hash(w->names[q], strlen(w->names[q]));
	}
	perf_node_set_dispatcher(e, REPORT_REQUEST_QUEUE, PERF_NODE_SERVER);
	perf_node_consume(e, REPORT_QUEUE);
	return 0;
}

static bool send_one(struct perf_run *r, struct perf_node *e, uint64_t now_ns)
{
	struct window *w = e->mode;
	uint32_t i = w->first_free, next = w->slots[i].next;
	struct slot *s = &w->slots[i];
	struct head h = {.run = w->run, .begun_ns = now_ns};

	s->planned_ns = perf_pace_take(&r->pace, now_ns);
	s->begun_ns = now_ns;
	if (perf_pace_in_window(&r->pace, s->planned_ns))
		h.planned_ns = s->planned_ns;
	w->first_free = next;
	perf_node_prefetch(e, w->hashes, w->next_queue, w->round);
	if (perf_node_put(e, w->names[w->next_queue], i + PERF_NODE_TOKEN_MIN, &h,
		    RP_MIN((uint32_t)sizeof(h), r->options->size), now_ns)) {
		w->next_queue = w->next_queue + 1 < w->round ? w->next_queue + 1 : 0;
		if (w->next_queue == 0 && r->options->busy > 0)
			w->round = RP_MIN(w->round, r->options->busy);
		return true;
	}
	perf_pace_untake(&r->pace, s->planned_ns);
	s->next = next;
	w->first_free = i;
	return false;
}

static bool send_some(struct perf_run *r, struct perf_node *e, uint64_t now_ns)
{
	struct window *w = e->mode;
	unsigned n = 0;

	while (n < BATCH_MAX && w->first_free < w->size && perf_pace_due(&r->pace, now_ns) &&
		send_one(r, e, now_ns))
		n++;
	return n > 0;
}

/* Requests the server's report. Returns false if the mbuf pool is empty. */
static bool request_report(struct perf_node *e, uint64_t now_ns)
{
	struct window *w = e->mode;
	const struct report_request q = {.run = w->run, .clock = clock_name()};

	w->requested_ns = now_ns;
	w->report_requested = perf_node_put(
		e, REPORT_REQUEST_QUEUE, w->size + PERF_NODE_TOKEN_MIN, &q, sizeof(q), now_ns);
	return w->report_requested;
}

/*
 * Requests the report once all puts have completed or timed out, and finishes when the report
 * arrives.
 */
static void finish(struct perf_run *r, struct perf_node *e, uint64_t now_ns)
{
	const struct perf_pace_config *c = &r->pace.config;
	uint64_t end_ns = r->pace.begin_ns + c->warmup_ns + c->run_ns + c->cool_ns;
	const struct window *w = e->mode;

	if (w->report_requested)
		r->finished |= r->remote.known || now_ns - w->requested_ns >= DRAIN_NS;
	else if (e->open == 0 || now_ns - end_ns >= DRAIN_NS)
		r->finished |= !request_report(e, now_ns);
}

static bool deliver_poll(struct perf_run *r, uint64_t now_ns)
{
	struct perf_node *e = r->state;
	bool worked = false;

	if (!r->options->server && perf_node_is_up(e, now_ns)) {
		if (r->pace.begin_ns == 0) {
			perf_run_pace(r, now_ns);
			perf_node_load_begin(e);
		}
		worked = send_some(r, e, now_ns);
		if (perf_pace_over(&r->pace, now_ns))
			finish(r, e, now_ns);
	}
	return perf_node_poll(r, now_ns) || worked;
}

static void deliver_end(struct perf_run *r, uint64_t now_ns)
{
	struct perf_node *e = r->state;

	if (e && e->mode && !r->options->server) {
		free(((struct window *)e->mode)->names);
		free(((struct window *)e->mode)->hashes);
	}
	perf_node_stop(r, now_ns);
}

const struct perf_mode perf_mode_deliver = {
	.name = "deliver",
	.text = "Put messages on queues that the server dispatches and consumes",
	.needs = PERF_NEEDS_ENGINE,
	.measures = "round trip from put to response",
	.one_way = "one way from put to consumer",
	.begin = deliver_begin,
	.frames = perf_node_rx,
	.poll = deliver_poll,
	.end = deliver_end,
};
