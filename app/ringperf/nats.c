/* SPDX-License-Identifier: Apache-2.0 */

/* The framing of the NATS client protocol. See nats.h. */

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <jansson.h>
#include <rte_mbuf.h>

#include <base/tls/tls.h>
#include <base/util/mbuf.h>
#include <base/util/text_file.h>

#include "nats.h"

#define LINE_BYTES_MAX 16384u
#define MESSAGE_BYTES_MAX (PERF_MESSAGE_MAX + LINE_BYTES_MAX)
/** A producer pauses while its connection has this much unsent output. */
#define OUTPUT_BYTES_MAX (1u << 20)
/** The most bytes in one call of the transport, and in one of that call's mbufs. */
#define SEND_BYTES_MAX 65536u
#define PIECE_BYTES 1400u
#define WORDS_MAX 6
#define CA_FILE_BYTES_MAX (1u << 20)

/* ---- Sending ---- */

static void wake_output(struct perf_nats_conn *c)
{
	if (rp_list_empty(&c->link))
		rp_list_push_back(&c->nats->senders, &c->link);
}

static void send_text(struct perf_nats_conn *c, const char *text)
{
	rp_bytebuf_append(&c->output, text, strlen(text));
	wake_output(c);
}

char *perf_nats_put_number(char *out, uint64_t number)
{
	char digits[20], *first = digits + sizeof(digits);

	do {
		*--first = (char)('0' + number % 10);
		number /= 10;
	} while (number > 0);
	return mempcpy(out, first, (size_t)(digits + sizeof(digits) - first));
}

bool perf_nats_has_space(const struct perf_nats_conn *c)
{
	return rp_bytebuf_used(&c->output) < OUTPUT_BYTES_MAX;
}

void perf_nats_publish(struct perf_nats_conn *c, struct rp_span subject, struct rp_span reply,
	struct rp_span start, uint32_t bytes)
{
	size_t most = subject.length + reply.length + bytes + sizeof("PUB   4294967295\r\n\r\n");
	char *first = (char *)rp_bytebuf_reserve(&c->output, most);
	char *p = stpcpy(first, "PUB ");

	p = mempcpy(p, subject.data, subject.length);
	*p++ = ' ';
	if (reply.length > 0) {
		p = mempcpy(p, reply.data, reply.length);
		*p++ = ' ';
	}
	p = perf_nats_put_number(p, bytes);
	p = stpcpy(p, "\r\n");
	memcpy(p, start.data, start.length);
	memset(p + start.length, 0, bytes - start.length);
	p = stpcpy(p + bytes, "\r\n");
	c->output.length += (size_t)(p - first);
	wake_output(c);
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
		struct rte_mbuf *m = rp_mbuf_from(c->nats->run->worker->pool, data + taken, piece);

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

/* Returns the bytes that go to the transport next, and encrypts more output if necessary. */
static struct rp_span next_bytes(struct perf_nats_conn *c)
{
	struct rp_span plain = rp_bytebuf_span(&c->output);

	plain.length = RP_MIN(plain.length, (size_t)SEND_BYTES_MAX);
	if (!c->tls)
		return plain;
	if (plain.length > 0 && rp_tls_open(c->tls) && rp_tls_pending(c->tls).length == 0) {
		rp_tls_write(c->tls, plain.data, plain.length);
		rp_bytebuf_consume(&c->output, plain.length);
	}
	return rp_tls_pending(c->tls);
}

/* Sends what the connection may send now. Returns false if the transport has refused a part. */
static bool send_output(struct perf_nats_conn *c, uint64_t now_ns)
{
	while (c->conn && c->is_greeted) {
		struct rp_span bytes = next_bytes(c);
		uint32_t sent;

		if (bytes.length == 0)
			break;
		sent = send_some(c, bytes.data, (uint32_t)bytes.length, now_ns);
		if (sent == 0)
			return false;
		if (c->tls)
			rp_tls_sent(c->tls, sent);
		else
			rp_bytebuf_consume(&c->output, sent);
	}
	return true;
}

void perf_nats_flush(struct perf_nats *nats, uint64_t now_ns)
{
	for (struct rp_list *link = nats->senders.next, *next; link != &nats->senders;
		link = next) {
		bool has_sent_all =
			send_output(rp_list_entry(link, struct perf_nats_conn, link), now_ns);

		next = link->next;
		if (has_sent_all)
			rp_list_unlink(link);
	}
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
		perf_run_fail(c->nats->run, "cannot parse a message from the NATS server");
		return -1;
	}
	if (rest.length < bytes + 2)
		return -1;
	c->on_message(c, &(struct perf_nats_message){
				 .subject = words[1],
				 .reply = count > least ? words[3] : (struct rp_span){0},
				 .headers = {rest.data, header_bytes},
				 .payload = {rest.data + header_bytes, bytes - header_bytes},
			 });
	return (int)bytes + 2;
}

static const uint8_t *server_address(const struct perf_nats_conn *c)
{
	const struct perf_options *o = c->nats->run->options;

	return c->uses_worker_peer ? o->worker_peer : o->peer;
}

static void start_tls(struct perf_nats_conn *c)
{
	const struct perf_options *o = c->nats->run->options;
	struct rp_span address = {server_address(c), o->server_name ? 0 : sizeof(o->peer)};

	c->tls = rp_tls_session_new(c->nats->tls, o->server_name, address);
	if (c->tls)
		rp_tls_handshake(c->tls);
	else
		perf_run_fail(c->nats->run, "cannot start TLS: %s", strerror(errno));
}

/* Handles the first INFO, which precedes the TLS handshake. */
static void take_greeting(struct perf_nats_conn *c, struct rp_span line)
{
	bool requires_tls = perf_nats_contains(line, "\"tls_required\":true");
	bool offers_tls = requires_tls || perf_nats_contains(line, "\"tls_available\":true");

	if (requires_tls && !c->nats->tls)
		perf_run_fail(
			c->nats->run, "the NATS server requires TLS; give its CA with --cacert");
	else if (c->nats->tls && !offers_tls)
		perf_run_fail(c->nats->run, "the NATS server offers no TLS; omit --cacert");
	else if (c->nats->tls)
		start_tls(c);
	/* After a failure, the password must not leave in the clear. */
	c->is_greeted = !c->nats->run->finished;
	wake_output(c);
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
	if (starts_with(line, "PING"))
		send_text(c, "PONG\r\n");
	else if (starts_with(line, "INFO ") && !c->is_greeted)
		take_greeting(c, line);
	else if (starts_with(line, "PONG"))
		c->on_confirmed(c);
	else if (starts_with(line, "-ERR"))
		perf_run_fail(
			c->nats->run, "the NATS server sent %.*s", (int)line.length, line.data);
	return line_bytes;
}

/* Handles the complete operations at the start of the bytes, and returns their size. */
static uint32_t take_operations(struct perf_nats_conn *c, struct rp_span bytes)
{
	uint32_t taken = 0;

	while (taken < bytes.length && !c->nats->run->finished) {
		uint32_t n = take_operation(c, bytes.data + taken, (uint32_t)bytes.length - taken);

		if (n == 0)
			break;
		taken += n;
	}
	return taken;
}

/* Handles plaintext. Only an incomplete operation is copied. */
static void take_input(struct perf_nats_conn *c, struct rp_span bytes)
{
	uint32_t taken;

	if (rp_bytebuf_used(&c->input) == 0) {
		taken = take_operations(c, bytes);
		rp_bytebuf_append(&c->input, bytes.data + taken, bytes.length - taken);
		return;
	}
	rp_bytebuf_append(&c->input, bytes.data, bytes.length);
	taken = take_operations(c, rp_bytebuf_span(&c->input));
	rp_bytebuf_consume(&c->input, taken);
	if (rp_bytebuf_used(&c->input) > MESSAGE_BYTES_MAX + LINE_BYTES_MAX)
		perf_run_fail(c->nats->run, "a line from the NATS server is too long");
}

static void take_ciphertext(struct perf_nats_conn *c, struct rp_span bytes)
{
	uint8_t plain[RP_TLS_RECORD_BYTES];
	size_t fed = 0;
	ssize_t n;

	do {
		if (fed < bytes.length)
			fed += rp_tls_feed(c->tls, bytes.data + fed, bytes.length - fed);
		n = rp_tls_read(c->tls, plain, sizeof(plain));
		if (n > 0)
			take_input(c, (struct rp_span){plain, (size_t)n});
	} while (n > 0 || (n == -EAGAIN && fed < bytes.length));
	if (n < 0 && n != -EAGAIN)
		perf_run_fail(c->nats->run,
			"TLS with the NATS server failed: %s; check --cacert and --server-name",
			rp_tls_error(c->tls));
	/* The handshake may have an answer, or may have released the login. */
	wake_output(c);
}

/* ---- The connection ---- */

static void on_data(void *ctx, struct rp_conn *conn, struct rte_mbuf *chain, uint64_t now_ns)
{
	struct perf_nats_conn *c = ctx;
	uint32_t bytes = chain->pkt_len;

	for (const struct rte_mbuf *m = chain; m; m = m->next) {
		struct rp_span piece = {rte_pktmbuf_mtod(m, const uint8_t *), m->data_len};

		if (c->tls)
			take_ciphertext(c, piece);
		else
			take_input(c, piece);
	}
	rte_pktmbuf_free(chain);
	conn->transport->ops->consume(conn, bytes, now_ns);
}

/* The server speaks first, and the mode flushes in every loop iteration. */
static void ignore_event(void *ctx, struct rp_conn *conn, uint64_t now_ns)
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
	if (c->is_greeted)
		perf_run_fail(c->nats->run, "the NATS server closed the connection");
	else
		perf_run_fail(c->nats->run,
			"cannot connect to the NATS server; check %s and --port",
			c->uses_worker_peer ? "--worker-peer" : "--peer");
}

bool perf_nats_connect(struct perf_nats_conn *c, const char *subject, uint64_t now_ns)
{
	static const struct rp_conn_events events = {
		.on_open = ignore_event,
		.on_data = on_data,
		.on_writable = ignore_event,
		.on_peer_fin = on_peer_fin,
		.on_close = on_close,
	};
	static const struct rp_conn_options defaults;
	struct rp_endpoint server = {.family = 4, .port = c->nats->run->options->tcp_port};
	struct rp_transport *t = c->nats->run->worker->transport;

	memcpy(server.addr, server_address(c), sizeof(c->nats->run->options->peer));
	rp_list_init(&c->link);
	c->conn = t->ops->dial(t, &server, &defaults, &events, c, now_ns);
	if (!c->conn) {
		perf_run_fail(
			c->nats->run, "cannot connect to the NATS server: %s", strerror(errno));
		return false;
	}
	send_text(c, "CONNECT ");
	send_text(c, c->nats->login);
	send_text(c, "\r\nSUB ");
	send_text(c, subject);
	send_text(c, " 1\r\nPING\r\n");
	return true;
}

void perf_nats_unsubscribe(struct perf_nats_conn *c)
{
	send_text(c, "UNSUB 1\r\nPING\r\n");
}

void perf_nats_close(struct perf_nats_conn *c, uint64_t now_ns)
{
	if (c->conn)
		c->conn->transport->ops->abort(c->conn, now_ns);
	if (c->link.next)
		rp_list_unlink(&c->link);
	rp_tls_session_destroy(c->tls);
	rp_bytebuf_free(&c->input);
	rp_bytebuf_free(&c->output);
	*c = (struct perf_nats_conn){0};
}

/* ---- The shared state ---- */

static void load_tls(struct perf_nats *nats, const char *path)
{
	struct rp_tls_params params = {.library = &rp_tls_openssl};
	char *pem = rp_text_file_read(path, CA_FILE_BYTES_MAX, &params.ca.length);
	char error[256];

	if (!pem) {
		perf_run_fail(nats->run, "--cacert: cannot read %s: %s", path, strerror(errno));
		return;
	}
	params.ca.data = (const uint8_t *)pem;
	nats->tls = rp_tls_config_new(&params, error, sizeof(error));
	if (!nats->tls)
		perf_run_fail(nats->run, "--cacert: %s has no CA in PEM: %s", path, error);
	free(pem);
}

bool perf_nats_begin(struct perf_nats *nats, struct perf_run *run)
{
	const struct perf_options *o = run->options;
	const char *password = o->user ? getenv("RINGPOST_PASSWORD") : NULL;
	json_t *login = json_pack("{s:b, s:i, s:b, s:b, s:s*, s:s*}", "verbose", false, "protocol",
		1, "headers", true, "no_responders", true, "user", o->user, "pass", password);

	*nats = (struct perf_nats){.run = run, .login = json_dumps(login, JSON_COMPACT)};
	json_decref(login);
	rp_list_init(&nats->senders);
	if (!nats->login || (o->user && !password))
		perf_run_fail(
			run, "--user requires a password in $RINGPOST_PASSWORD, both in UTF-8");
	if (o->cacert)
		load_tls(nats, o->cacert);
	return !run->finished;
}

void perf_nats_end(struct perf_nats *nats)
{
	rp_tls_config_unref(nats->tls);
	free(nats->login);
}
