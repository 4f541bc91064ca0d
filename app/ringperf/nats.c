/* SPDX-License-Identifier: Apache-2.0 */

/* The framing of the NATS client protocol. See nats.h. */

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include <rte_mbuf.h>

#include <base/util/mbuf.h>

#include "nats.h"

#define LINE_BYTES_MAX 16384u
#define MESSAGE_BYTES_MAX (PERF_MESSAGE_MAX + LINE_BYTES_MAX)
/** The send buffer also takes the acks of a whole window, which cannot wait for space. */
#define BUFFER_BYTES (8 * MESSAGE_BYTES_MAX)
/** The most bytes in one call of the transport, and in one of that call's mbufs. */
#define SEND_BYTES_MAX 65536u
#define PIECE_BYTES 1400u
#define WORDS_MAX 6

/* ---- Sending ---- */

static void append(struct perf_nats_conn *c, struct rp_span bytes)
{
	if (bytes.length > 0)
		memcpy(c->output + c->output_bytes, bytes.data, bytes.length);
	c->output_bytes += (uint32_t)bytes.length;
}

static void append_number(struct perf_nats_conn *c, uint32_t number)
{
	uint8_t digits[10], *first = digits + sizeof(digits);

	do
		*--first = (uint8_t)('0' + number % 10);
	while ((number /= 10) > 0);
	append(c, (struct rp_span){first, (size_t)(digits + sizeof(digits) - first)});
}

/* Returns true if the send buffer has space for `bytes` bytes, and otherwise ends the run. */
static bool reserve(struct perf_nats_conn *c, size_t bytes)
{
	if (c->output_bytes + bytes <= BUFFER_BYTES)
		return true;
	perf_run_fail(c->run, "the NATS server does not read from the connection");
	return false;
}

bool perf_nats_has_space(const struct perf_nats_conn *c)
{
	return c->output_bytes < MESSAGE_BYTES_MAX;
}

void perf_nats_publish(struct perf_nats_conn *c, struct rp_span subject, struct rp_span reply,
	struct rp_span start, uint32_t bytes)
{
	if (!reserve(c, subject.length + reply.length + bytes + sizeof("PUB   4294967295\r\n\r\n")))
		return;
	append(c, perf_nats_text("PUB "));
	append(c, subject);
	append(c, perf_nats_text(" "));
	if (reply.length > 0) {
		append(c, reply);
		append(c, perf_nats_text(" "));
	}
	append_number(c, bytes);
	append(c, perf_nats_text("\r\n"));
	append(c, start);
	memset(c->output + c->output_bytes, 0, bytes - start.length);
	c->output_bytes += bytes - (uint32_t)start.length;
	append(c, perf_nats_text("\r\n"));
}

/* Sends bytes from the start of `data`, and returns their number. */
static uint32_t send_some(
	struct perf_nats_conn *c, const uint8_t *data, uint32_t bytes, uint64_t now_ns)
{
	const struct rp_transport_ops *ops = c->conn->transport->ops;
	struct rte_mbuf *chain = NULL;
	uint32_t taken = 0;

	bytes = RP_MIN(bytes, SEND_BYTES_MAX);
	bytes = RP_MIN(bytes, ops->send_space(c->conn));
	while (taken < bytes) {
		uint32_t piece = RP_MIN(bytes - taken, PIECE_BYTES);
		struct rte_mbuf *m = rp_mbuf_from(c->run->worker->pool, data + taken, piece);

		if (!m)
			break;
		rp_mbuf_append(&chain, m);
		taken += piece;
	}
	if (!chain || ops->send(c->conn, chain, now_ns) == 0)
		return taken;
	rte_pktmbuf_free(chain);
	return 0;
}

void perf_nats_flush(struct perf_nats_conn *c, uint64_t now_ns)
{
	uint32_t sent = 0, n = 1;

	for (; c->conn && c->open && n > 0 && sent < c->output_bytes; sent += n)
		n = send_some(c, c->output + sent, c->output_bytes - sent, now_ns);
	if (sent == 0)
		return;
	c->output_bytes -= sent;
	memmove(c->output, c->output + sent, c->output_bytes);
}

/* ---- Receiving ---- */

static bool starts_with(struct rp_span line, const char *text)
{
	return line.length >= strlen(text) && memcmp(line.data, text, strlen(text)) == 0;
}

static unsigned split(struct rp_span line, struct rp_span words[WORDS_MAX])
{
	const uint8_t *at = line.data, *end = at + line.length;
	unsigned count = 0;

	while (at < end && count < WORDS_MAX) {
		const uint8_t *space = memchr(at, ' ', (size_t)(end - at));
		size_t length = (size_t)((space ? space : end) - at);

		if (length > 0)
			words[count++] = (struct rp_span){at, length};
		at += length + 1;
	}
	return count;
}

/* Returns the value of a decimal number, or UINT32_MAX. */
static uint32_t number_of(struct rp_span word)
{
	uint32_t value = 0;

	for (size_t i = 0; i < word.length; i++) {
		if (i == 9 || word.data[i] < '0' || word.data[i] > '9')
			return UINT32_MAX;
		value = value * 10 + word.data[i] - '0';
	}
	return value;
}

/*
 * Handles "MSG subject sid [reply] bytes" or "HMSG subject sid [reply] header-bytes bytes". Returns
 * the bytes of `rest` that belong to the message, or -1 if the message is incomplete or malformed.
 */
static int take_message(struct perf_nats_conn *c, struct rp_span line, struct rp_span rest)
{
	struct rp_span words[WORDS_MAX];
	unsigned count = split(line, words), least = line.data[0] == 'H' ? 5 : 4;
	uint32_t bytes = count >= least ? number_of(words[count - 1]) : UINT32_MAX;
	uint32_t header_bytes = count >= least && least == 5 ? number_of(words[count - 2]) : 0;

	if (bytes > MESSAGE_BYTES_MAX || header_bytes > bytes) {
		perf_run_fail(c->run, "cannot parse a message from the NATS server");
		return -1;
	}
	if (rest.length < bytes + 2)
		return -1;
	c->on_message(c->run, &(struct perf_nats_message){
				      .reply = count > least ? words[3] : (struct rp_span){0},
				      .headers = {rest.data, header_bytes},
				      .payload = {rest.data + header_bytes, bytes - header_bytes},
			      });
	return (int)bytes + 2;
}

/* Handles one operation, and returns its size. Returns 0 if the operation is incomplete. */
static uint32_t take_operation(struct perf_nats_conn *c, const uint8_t *data, uint32_t bytes)
{
	const uint8_t *end = memchr(data, '\n', bytes);
	uint32_t line_bytes = end ? (uint32_t)(end - data) + 1 : 0;
	struct rp_span line = {data, line_bytes > 2 ? line_bytes - 2 : 0};

	if (starts_with(line, "MSG ") || starts_with(line, "HMSG ")) {
		int taken = take_message(c, line, (struct rp_span){end + 1, bytes - line_bytes});

		return taken < 0 ? 0 : line_bytes + (uint32_t)taken;
	}
	if (starts_with(line, "PING") && reserve(c, sizeof("PONG\r\n")))
		append(c, perf_nats_text("PONG\r\n"));
	else if (starts_with(line, "PONG"))
		c->ready = true;
	else if (starts_with(line, "-ERR"))
		perf_run_fail(c->run, "the NATS server sent %.*s", (int)line.length, line.data);
	return line_bytes;
}

static void take_input(struct perf_nats_conn *c, const uint8_t *data, uint32_t bytes)
{
	uint32_t taken = 0, n = 1;

	if (c->input_bytes + bytes > BUFFER_BYTES) {
		perf_run_fail(c->run, "a line from the NATS server is too long");
		return;
	}
	memcpy(c->input + c->input_bytes, data, bytes);
	c->input_bytes += bytes;
	for (; n > 0 && !c->run->finished; taken += n)
		n = take_operation(c, c->input + taken, c->input_bytes - taken);
	if (taken == 0)
		return;
	c->input_bytes -= taken;
	memmove(c->input, c->input + taken, c->input_bytes);
}

/* ---- The connection ---- */

static void on_open(void *ctx, struct rp_conn *conn, uint64_t now_ns)
{
	struct perf_nats_conn *c = ctx;

	c->open = true;
}

static void on_data(void *ctx, struct rp_conn *conn, struct rte_mbuf *chain, uint64_t now_ns)
{
	uint32_t bytes = chain->pkt_len;

	for (const struct rte_mbuf *m = chain; m; m = m->next)
		take_input(ctx, rte_pktmbuf_mtod(m, const uint8_t *), m->data_len);
	rte_pktmbuf_free(chain);
	conn->transport->ops->consume(conn, bytes, now_ns);
}

/* The mode flushes in every loop iteration. */
static void on_writable(void *ctx, struct rp_conn *conn, uint64_t now_ns)
{
}

static void on_peer_fin(void *ctx, struct rp_conn *conn, uint64_t now_ns)
{
	conn->transport->ops->close(conn, now_ns);
}

static void on_close(void *ctx, struct rp_conn *conn, enum rp_close_reason why, uint64_t now_ns)
{
	struct perf_nats_conn *c = ctx;

	c->conn = NULL;
	perf_run_fail(
		c->run, c->open ? "the NATS server closed the connection"
				: "cannot connect to the NATS server; check --peer and --port");
}

bool perf_nats_connect(struct perf_nats_conn *c, const char *subject, uint64_t now_ns)
{
	static const struct rp_conn_events events = {
		.on_open = on_open,
		.on_data = on_data,
		.on_writable = on_writable,
		.on_peer_fin = on_peer_fin,
		.on_close = on_close,
	};
	static const struct rp_conn_options defaults;
	struct rp_endpoint server = {.family = 4, .port = c->run->options->tcp_port};
	struct rp_transport *t = c->run->worker->transport;

	memcpy(server.addr, c->run->options->peer, sizeof(c->run->options->peer));
	c->input = malloc(BUFFER_BYTES);
	c->output = malloc(BUFFER_BYTES);
	if (c->input && c->output)
		c->conn = t->ops->dial(t, &server, &defaults, &events, c, now_ns);
	if (!c->conn) {
		perf_run_fail(c->run, "cannot connect to the NATS server: %s", strerror(errno));
		return false;
	}
	append(c,
		perf_nats_text(
			"CONNECT {\"verbose\":false,\"protocol\":1,\"headers\":true,\"no_responders\":true}\r\nSUB "));
	append(c, perf_nats_text(subject));
	append(c, perf_nats_text(" 1\r\nPING\r\n"));
	return true;
}

void perf_nats_close(struct perf_nats_conn *c, uint64_t now_ns)
{
	if (c->conn)
		c->conn->transport->ops->abort(c->conn, now_ns);
	free(c->input);
	free(c->output);
}
