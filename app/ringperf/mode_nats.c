/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The modes nats and nats-rr: the traffic of deliver and rr, sent through a nats-server for
 * comparison. Both ringperf processes are NATS clients, and the one with --serve is the subscriber.
 * This file implements the necessary part of the NATS client protocol (docs.nats.io).
 */

#include <errno.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <rte_mbuf.h>

#include <base/util/mbuf.h>

#include "mode.h"

#define DRAIN_NS RP_NS_PER_S
#define LINE_MAX_BYTES 1024u
#define INPUT_MAX (PERF_MESSAGE_MAX + LINE_MAX_BYTES)
#define SUBJECT "ringperf"
#define INBOX "ringperf.inbox"
/** Maximum messages published in one loop iteration. */
#define BATCH_MAX 64u

struct nats {
	struct perf_run *run;
	struct rp_conn *c;
	bool rr, open, ready, pong;
	uint64_t sent, received;
	uint8_t *input; /**< Received bytes that do not form a complete message yet. */
	uint32_t length;
	uint8_t *out; /**< Bytes that wait to be sent. */
	uint32_t out_length;
};

/** The start of each payload. */
struct head {
	uint64_t number, planned_ns, begun_ns;
};

static void fail(struct nats *n, const char *why)
{
	if (!n->run->why)
		n->run->why = why;
	n->run->finished = true;
}

/* ---- Sending ---- */

static void append(struct nats *n, const void *data, size_t length)
{
	if (n->out_length + length > INPUT_MAX) {
		fail(n, "the send buffer for the nats-server is full");
		return;
	}
	memcpy(n->out + n->out_length, data, length);
	n->out_length += (uint32_t)length;
}

__attribute__((format(printf, 2, 3))) static void append_line(
	struct nats *n, const char *format, ...)
{
	char line[LINE_MAX_BYTES];
	va_list args;
	int length;

	va_start(args, format);
	length = vsnprintf(line, sizeof(line), format, args);
	va_end(args);
	append(n, line, (size_t)length);
}

static void flush(struct nats *n, uint64_t now_ns)
{
	struct rte_mbuf *chain = NULL;

	if (n->out_length == 0 || !n->c)
		return;
	if (n->c->transport->ops->send_space(n->c) < n->out_length)
		return;
	for (uint32_t at = 0; at < n->out_length;) {
		uint32_t piece = RP_MIN(n->out_length - at, 1400u);
		struct rte_mbuf *m = rp_mbuf_from(n->run->worker->pool, n->out + at, piece);

		if (!m) {
			rte_pktmbuf_free(chain);
			return;
		}
		rp_mbuf_append(&chain, m);
		at += piece;
	}
	if (n->c->transport->ops->send(n->c, chain, now_ns) == 0)
		n->out_length = 0;
	else
		rte_pktmbuf_free(chain);
}

static void publish(struct nats *n, const char *subject, const char *reply, const void *head)
{
	static const uint8_t zeros[PERF_MESSAGE_MAX];
	uint32_t size = n->run->options->size;

	append_line(n, "PUB %s %s%s%u\r\n", subject, reply, reply[0] ? " " : "", size);
	append(n, head, sizeof(struct head));
	append(n, zeros, size - sizeof(struct head));
	append(n, "\r\n", 2);
}

/* ---- Receiving ---- */

static void on_message(struct nats *n, const char *reply, const uint8_t *data, uint32_t length)
{
	struct perf_run *r = n->run;
	struct head h;

	if (length != r->options->size) {
		r->faults++;
		return;
	}
	n->received++;
	if (r->options->server) {
		r->pace.ended_in_window++;
		if (n->rr)
			publish(n, reply, "", data);
		else if (n->received % 64 == 0)
			publish(n, INBOX, "", data);
		return;
	}
	memcpy(&h, data, sizeof(h));
	if (n->rr && h.number + 1 != n->received)
		r->faults++;
	perf_pace_done(&r->pace, h.planned_ns, h.begun_ns, 1, rp_clock_now(&r->worker->reader));
}

/*
 * Parses "MSG subject sid [reply] bytes" and its payload. Returns the bytes consumed, or 0 if the
 * message is incomplete.
 */
static uint32_t on_msg(struct nats *n, char *line, uint32_t line_bytes)
{
	char *words[6] = {NULL}, *rest = NULL;
	unsigned count = 0, length;

	for (char *w = strtok_r(line, " ", &rest); w && count < 6; w = strtok_r(NULL, " ", &rest))
		words[count++] = w;
	length = count >= 4 ? (unsigned)strtoul(words[count - 1], NULL, 10) : PERF_MESSAGE_MAX + 1;
	if (length > PERF_MESSAGE_MAX) {
		fail(n, "cannot parse a message from the nats-server");
		return 0;
	}
	if (n->length < line_bytes + length + 2)
		return 0;
	on_message(n, count == 5 ? words[3] : "", n->input + line_bytes, length);
	return line_bytes + length + 2;
}

/* Parses one protocol message. Returns the bytes consumed, or 0 if the message is incomplete. */
static uint32_t take_line(struct nats *n)
{
	uint8_t *end = memchr(n->input, '\n', n->length);
	uint32_t bytes = end ? (uint32_t)(end - n->input) + 1 : 0;
	char line[LINE_MAX_BYTES];

	if (bytes == 0)
		return 0;
	snprintf(line, sizeof(line), "%.*s", (int)bytes - 1, (const char *)n->input);
	line[strcspn(line, "\r")] = '\0';
	if (strncmp(line, "MSG ", 4) == 0)
		return on_msg(n, line, bytes);
	if (strncmp(line, "PING", 4) == 0)
		append_line(n, "PONG\r\n");
	else if (strncmp(line, "PONG", 4) == 0)
		n->pong = true;
	else if (strncmp(line, "-ERR", 4) == 0)
		fail(n, "the nats-server sent -ERR");
	return bytes;
}

static void take_input(struct nats *n, const uint8_t *data, uint32_t length)
{
	uint32_t at = 0, took;

	if (n->length + length > INPUT_MAX) {
		fail(n, "a message from the nats-server is too long");
		return;
	}
	memcpy(n->input + n->length, data, length);
	n->length += length;
	for (;;) {
		uint8_t *begin = n->input;
		uint32_t whole = n->length;

		n->input = begin + at;
		n->length = whole - at;
		took = n->length > 0 && !n->run->finished ? take_line(n) : 0;
		n->input = begin;
		n->length = whole;
		if (took == 0)
			break;
		at += took;
	}
	memmove(n->input, n->input + at, n->length - at);
	n->length -= at;
}

static void on_open(void *ctx, struct rp_conn *c, uint64_t now_ns)
{
	struct nats *n = ctx;
	bool server = n->run->options->server;

	n->open = true;
	append_line(n, "CONNECT {\"verbose\":false,\"pedantic\":false}\r\nSUB %s 1\r\nPING\r\n",
		server ? SUBJECT : INBOX);
}

static void on_data(void *ctx, struct rp_conn *c, struct rte_mbuf *chain, uint64_t now_ns)
{
	struct nats *n = ctx;
	uint32_t bytes = chain->pkt_len;

	for (const struct rte_mbuf *m = chain; m; m = m->next)
		take_input(n, rte_pktmbuf_mtod(m, const uint8_t *), m->data_len);
	rte_pktmbuf_free(chain);
	c->transport->ops->consume(c, bytes, now_ns);
	flush(n, now_ns);
}

static void on_writable(void *ctx, struct rp_conn *c, uint64_t now_ns)
{
	flush(ctx, now_ns);
}

static void on_peer_fin(void *ctx, struct rp_conn *c, uint64_t now_ns)
{
	c->transport->ops->close(c, now_ns);
}

static void on_close(void *ctx, struct rp_conn *c, enum rp_close_reason why, uint64_t now_ns)
{
	struct nats *n = ctx;

	n->c = NULL;
	fail(n, n->open ? "the nats-server closed the connection"
			: "cannot connect to the nats-server");
}

static const struct rp_conn_events events = {
	.on_open = on_open,
	.on_data = on_data,
	.on_writable = on_writable,
	.on_peer_fin = on_peer_fin,
	.on_close = on_close,
};

/* ---- Mode callbacks ---- */

static int begin(struct perf_run *r, bool rr, uint64_t now_ns)
{
	static const struct rp_conn_options none;
	struct rp_endpoint at = {.family = 4, .port = r->options->tcp_port};
	struct rp_transport *t = r->worker->transport;
	struct nats *n = calloc(1, sizeof(*n));

	r->state = n;
	if (n) {
		n->input = malloc(INPUT_MAX);
		n->out = malloc(INPUT_MAX);
	}
	if (!n || !n->input || !n->out) {
		r->why = "out of memory";
		return -ENOMEM;
	}
	n->run = r;
	n->rr = rr;
	if (!r->options->has_peer || r->options->size < sizeof(struct head)) {
		r->why = r->options->has_peer ? "--size must be at least 24"
					      : "--peer must give the address of the nats-server";
		return -EINVAL;
	}
	memcpy(at.addr, r->options->peer, sizeof(r->options->peer));
	n->c = t->ops->dial(t, &at, &none, &events, n, now_ns);
	if (!n->c) {
		r->why = strerror(errno);
		return -EIO;
	}
	return 0;
}

static int rr_begin(struct perf_run *r, uint64_t now_ns)
{
	return begin(r, true, now_ns);
}

static int one_way_begin(struct perf_run *r, uint64_t now_ns)
{
	return begin(r, false, now_ns);
}

/*
 * Returns the number of messages in flight. In the one-way mode, each reply confirms 64 messages.
 */
static uint64_t in_flight(const struct nats *n)
{
	return n->sent - n->received * (n->rr ? 1 : 64);
}

static bool client_poll(struct perf_run *r, struct nats *n, uint64_t now_ns)
{
	const struct perf_pace_config *c = &r->pace.config;
	uint64_t window = r->options->window > 0 ? r->options->window : n->rr ? 1 : 1024;
	uint64_t end_ns = r->pace.begin_ns + c->warmup_ns + c->run_ns + c->cool_ns;
	unsigned sent = 0;

	while (sent < BATCH_MAX && in_flight(n) < window && n->out_length < INPUT_MAX / 2 &&
		perf_pace_due(&r->pace, now_ns)) {
		struct head h = {.number = n->sent++, .begun_ns = now_ns};

		h.planned_ns = perf_pace_take(&r->pace, now_ns);
		publish(n, SUBJECT, n->rr ? INBOX : "", &h);
		/*
		 * In the one-way mode, only every 64th message gets a reply and therefore a
		 * latency.
		 */
		if (!n->rr && h.number % 64 != 63)
			perf_pace_skip(&r->pace, h.planned_ns);
		sent++;
	}
	if (perf_pace_over(&r->pace, now_ns))
		r->finished |= in_flight(n) < (n->rr ? 1 : 64) || now_ns - end_ns >= DRAIN_NS;
	return sent > 0;
}

static bool nats_poll(struct perf_run *r, uint64_t now_ns)
{
	struct nats *n = r->state;
	bool worked = false;

	if (n->pong && !n->ready) {
		n->ready = true;
		perf_run_pace(r, now_ns);
	}
	if (n->ready && !r->options->server)
		worked = client_poll(r, n, now_ns);
	flush(n, now_ns);
	return worked;
}

static void nats_end(struct perf_run *r, uint64_t now_ns)
{
	struct nats *n = r->state;

	if (!n)
		return;
	if (n->c)
		n->c->transport->ops->abort(n->c, now_ns);
	free(n->input);
	free(n->out);
	free(n);
	r->state = NULL;
}

const struct perf_mode perf_mode_nats_rr = {
	.name = "nats-rr",
	.text = "Send requests and replies through a nats-server",
	.needs = PERF_NEEDS_TRANSPORT,
	.measures = "round trip",
	.begin = rr_begin,
	.poll = nats_poll,
	.end = nats_end,
};

const struct perf_mode perf_mode_nats = {
	.name = "nats",
	.text = "Publish through a nats-server; the subscriber replies to every 64th message",
	.needs = PERF_NEEDS_TRANSPORT,
	.measures = "round trip of every 64th message",
	.begin = one_way_begin,
	.poll = nats_poll,
	.end = nats_end,
};
