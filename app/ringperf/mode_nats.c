/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The modes jetstream and nats: a producer and a consumer, each with its own connection to a server
 * of the NATS protocol. The mode jetstream works against ringpostd and against nats-server.
 */

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <jansson.h>

#include "nats.h"

#define WINDOW_DEFAULT 1024u
/** The consumer's credit, in windows. A new pull request leaves when half of it is used. */
#define CREDIT_WINDOWS 4u
#define NAME_BYTES 64
#define REQUEST_BYTES 256

/**
 * The states of a run, in order. The mode nats goes from PHASE_CONNECTING to PHASE_RUNNING, and
 * ends there.
 */
enum phase {
	PHASE_CONNECTING,
	PHASE_CREATING_STREAM,
	PHASE_CREATING_CONSUMER,
	PHASE_RUNNING,
	/** Asking for the stream's state, until the server has processed all acks. */
	PHASE_EMPTYING,
	PHASE_DELETING,
};

/** The start of each payload, in host byte order. */
struct head {
	uint64_t number, planned_ns, begun_ns;
};

struct state {
	bool jetstream;
	enum phase phase;
	uint64_t deadline_ns; /**< The run fails if the phase lasts beyond this time. */
	struct perf_nats nats;
	struct perf_nats_conn producer, consumer;
	unsigned subscribed; /**< The connections that have their subscription. */
	/** The stream and its subject, and the subjects on which each connection gets responses. */
	char name[NAME_BYTES], producer_inbox[NAME_BYTES], consumer_inbox[NAME_BYTES];
	uint32_t window;
	uint64_t published, confirmed, delivered;
	uint64_t pulled; /**< The messages that all pull requests have asked for. */
};

static void set_phase(struct perf_run *r, enum phase phase)
{
	const struct perf_options *o = r->options;
	struct state *s = r->state;
	uint64_t now_ns = rp_clock_now();

	s->phase = phase;
	s->deadline_ns = now_ns + o->connect_ns;
	if (phase != PHASE_RUNNING)
		return;
	s->deadline_ns += o->warmup_ns + o->run_ns + o->cool_ns;
	perf_run_pace(r, now_ns);
}

/* Sends a request to $JS.API.OPERATION.STREAM[.CONSUMER]. */
static void request(
	struct perf_nats_conn *c, const char *inbox, const char *operation, const char *body)
{
	const struct state *s = c->nats->run->state;
	char subject[REQUEST_BYTES];

	snprintf(subject, sizeof(subject), "$JS.API.%s.%s%s", operation, s->name,
		operation[0] == 'C' ? ".workers" : "");
	perf_nats_publish(c, perf_nats_text(subject), perf_nats_text(inbox), perf_nats_text(body),
		(uint32_t)strlen(body));
}

/* Ends the run if a message is a status or an error of the JetStream API. */
static bool is_error(struct perf_run *r, const struct perf_nats_message *m)
{
	struct rp_span text = m->payload.length > 0 ? m->payload : m->headers;

	if (m->payload.length > 0 && !perf_nats_contains(m->payload, "\"error\""))
		return false;
	perf_run_fail(r, "a JetStream request failed: %.*s", (int)text.length, text.data);
	return true;
}

/* Records the storage that the server has given to the stream, which a pattern can change. */
static void record_stream(struct perf_run *r, struct rp_span response)
{
	json_t *root = json_loadb((const char *)response.data, response.length, 0, NULL);
	const char *storage;
	int replicas;

	if (json_unpack(root, "{s:{s:s, s:i}}", "config", "storage", &storage, "num_replicas",
		    &replicas) == 0) {
		const char *in_memory = replicas > 1 ? "replicated" : "memory";

		strcpy(r->storage.durability, strcmp(storage, "file") == 0 ? "disk" : in_memory);
		r->storage.copies = (unsigned)RP_MAX(replicas, 1);
	}
	json_decref(root);
}

/* Handles a confirmation, or the response that ends the current phase. */
static void on_response(struct perf_nats_conn *c, const struct perf_nats_message *m)
{
	struct perf_run *r = c->nats->run;
	struct state *s = r->state;
	char body[REQUEST_BYTES];

	if (is_error(r, m))
		return;
	switch (s->phase) {
	case PHASE_CONNECTING:
		break;
	case PHASE_CREATING_STREAM:
		record_stream(r, m->payload);
		snprintf(body, sizeof(body),
			"{\"stream_name\":\"%s\",\"config\":{\"durable_name\":\"workers\","
			"\"ack_policy\":\"explicit\",\"max_ack_pending\":%u}}",
			s->name, CREDIT_WINDOWS * s->window);
		request(&s->producer, s->producer_inbox, "CONSUMER.CREATE", body);
		set_phase(r, PHASE_CREATING_CONSUMER);
		break;
	case PHASE_CREATING_CONSUMER:
		set_phase(r, PHASE_RUNNING);
		break;
	case PHASE_RUNNING:
		s->confirmed++;
		break;
	case PHASE_EMPTYING:
		if (perf_nats_contains(m->payload, "\"messages\":0,"))
			set_phase(r, PHASE_DELETING);
		request(&s->producer, s->producer_inbox,
			s->phase == PHASE_DELETING ? "STREAM.DELETE" : "STREAM.INFO", "");
		break;
	case PHASE_DELETING:
		r->finished = true;
		break;
	}
}

static void on_delivery(struct perf_nats_conn *c, const struct perf_nats_message *m)
{
	struct perf_run *r = c->nats->run;
	struct state *s = r->state;
	struct head h;

	/* A status, which has no payload, ends the pull requests when the stream is deleted. */
	if (m->payload.length == 0 && (s->phase == PHASE_DELETING || is_error(r, m)))
		return;
	if (m->payload.length != r->options->size) {
		r->faults++;
		return;
	}
	memcpy(&h, m->payload.data, sizeof(h));
	r->faults += h.number != s->delivered++;
	perf_pace_done(&r->pace, h.planned_ns, h.begun_ns, 1, rp_clock_now());
	if (s->jetstream)
		perf_nats_publish(
			&s->consumer, m->reply, perf_nats_text(""), perf_nats_text("+ACK"), 4);
}

static void pull(struct state *s)
{
	uint32_t credit = CREDIT_WINDOWS * s->window;
	char body[REQUEST_BYTES];

	while (s->pulled <= s->delivered + credit / 2) {
		snprintf(body, sizeof(body), "{\"batch\":%u}", credit / 2);
		request(&s->consumer, s->consumer_inbox, "CONSUMER.MSG.NEXT", body);
		s->pulled += credit / 2;
	}
}

/* Counts the messages that are undelivered or unconfirmed. */
static uint64_t in_flight(const struct state *s)
{
	return s->published - (s->jetstream ? RP_MIN(s->confirmed, s->delivered) : s->delivered);
}

static bool produce(struct perf_run *r, struct state *s)
{
	struct rp_span subject = perf_nats_text(s->name),
		       reply = perf_nats_text(s->jetstream ? s->producer_inbox : "");
	uint64_t now_ns = rp_clock_now(), before = s->published;

	while (perf_pace_due(&r->pace, now_ns)) {
		bool is_full = in_flight(s) >= s->window;
		struct head h = {.number = s->published, .begun_ns = now_ns};

		if (is_full || !perf_nats_has_space(&s->producer)) {
			perf_pace_block(&r->pace, is_full ? PERF_WINDOW_FULL : PERF_BACKPRESSURE);
			break;
		}
		h.planned_ns = perf_pace_take(&r->pace, now_ns);
		s->published++;
		perf_nats_publish(&s->producer, subject, reply,
			(struct rp_span){(uint8_t *)&h, sizeof(h)}, r->options->size);
	}
	if (in_flight(s) > 0 || !perf_pace_over(&r->pace, now_ns))
		return s->published > before;
	if (s->jetstream) {
		request(&s->producer, s->producer_inbox, "STREAM.INFO", "");
		set_phase(r, PHASE_EMPTYING);
	} else {
		r->finished = true;
	}
	return true;
}

static void on_subscribed(struct perf_nats_conn *c)
{
	struct state *s = c->nats->run->state;

	s->subscribed++;
}

static void on_connected(struct perf_run *r, struct state *s)
{
	char body[REQUEST_BYTES];

	set_phase(r, s->jetstream ? PHASE_CREATING_STREAM : PHASE_RUNNING);
	if (!s->jetstream)
		return;
	snprintf(body, sizeof(body),
		"{\"name\":\"%s\",\"subjects\":[\"%s\"],\"retention\":\"workqueue\",\"storage\":\"memory\"}",
		s->name, s->name);
	request(&s->producer, s->producer_inbox, "STREAM.CREATE", body);
}

static bool nats_poll(struct perf_run *r, uint64_t now_ns)
{
	struct state *s = r->state;
	bool worked = false;

	if (s->phase == PHASE_CONNECTING && s->subscribed == 2)
		on_connected(r, s);
	if (s->phase == PHASE_RUNNING && s->jetstream)
		pull(s);
	if (s->phase == PHASE_RUNNING)
		worked = produce(r, s);
	perf_nats_flush(&s->nats, now_ns);
	if (now_ns > s->deadline_ns)
		perf_run_fail(
			r, s->phase == PHASE_EMPTYING
				   ? "the stream still has messages after all were acknowledged"
				   : "timed out waiting for the NATS server");
	return worked;
}

static int nats_begin(struct perf_run *r, uint64_t now_ns)
{
	struct state *s = calloc(1, sizeof(*s));

	r->state = s;
	if (!s)
		return -ENOMEM;
	if (r->options->size < sizeof(struct head)) {
		r->why = "--size must be at least 24";
		return -EINVAL;
	}
	s->jetstream = r->mode == &perf_mode_jetstream;
	s->window = perf_run_window(r);
	s->producer = (struct perf_nats_conn){
		.nats = &s->nats, .on_confirmed = on_subscribed, .on_message = on_response};
	s->consumer = (struct perf_nats_conn){
		.nats = &s->nats, .on_confirmed = on_subscribed, .on_message = on_delivery};
	snprintf(s->name, sizeof(s->name), "ringperf-%" PRIx64, now_ns);
	snprintf(s->producer_inbox, sizeof(s->producer_inbox), "_INBOX.%" PRIx64 ".p", now_ns);
	snprintf(s->consumer_inbox, sizeof(s->consumer_inbox), "_INBOX.%" PRIx64 ".c", now_ns);
	set_phase(r, PHASE_CONNECTING);
	if (!perf_nats_begin(&s->nats, r))
		return -EINVAL;
	if (!perf_nats_connect(&s->producer, s->producer_inbox, now_ns) ||
		!perf_nats_connect(
			&s->consumer, s->jetstream ? s->consumer_inbox : s->name, now_ns))
		return -EIO;
	return 0;
}

static void nats_end(struct perf_run *r, uint64_t now_ns)
{
	struct state *s = r->state;

	if (!s)
		return;
	perf_nats_close(&s->producer, now_ns);
	perf_nats_close(&s->consumer, now_ns);
	perf_nats_end(&s->nats);
	free(s);
	r->state = NULL;
}

const struct perf_mode perf_mode_jetstream = {
	.name = "jetstream",
	.text = "Publish and consume through a JetStream work queue",
	.details =
		"The server at --peer and --port is a ringpostd or a nats-server. The mode creates a stream in "
		"memory, and deletes the stream after the run. Every message is confirmed and acknowledged. "
		"The default window is 1024.",
	.needs = PERF_NEEDS_TRANSPORT,
	.measures = "one way from publish to delivery",
	.window = WINDOW_DEFAULT,
	.begin = nats_begin,
	.poll = nats_poll,
	.end = nats_end,
};

const struct perf_mode perf_mode_nats = {
	.name = "nats",
	.text = "Publish and subscribe through a nats-server, without storage or acks",
	.details = "The server is at --peer and --port. The default window is 1024.",
	.needs = PERF_NEEDS_TRANSPORT,
	.measures = "one way from publish to delivery",
	.window = WINDOW_DEFAULT,
	.begin = nats_begin,
	.poll = nats_poll,
	.end = nats_end,
};
