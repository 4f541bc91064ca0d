/* SPDX-License-Identifier: Apache-2.0 */

/* Encodes the commands of a session, and decodes its events. See session.h. */

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#include <base/util/alloc.h>
#include <base/util/assert.h>
#include <base/util/decimal.h>
#include <model/subject.h>

#include "listener.h"
#include "session.h"

#include "../modules/nats/operations.h"

#define LINE_SIZE 256

/* An operation of the listener that is on its way to the client. */
struct unread {
	struct unread *next;
	uint64_t arrived_ns, due_ns;
	struct operation op; /* The text lies in `bytes`. */
	uint8_t bytes[];
};

struct sim_connection {
	struct sim_socket socket;
	struct rp_list link;	     /* A place on sim.connections. */
	struct sim_session *session; /* NULL once the client has hung up. */
	const struct sim_session_ops *ops;
	uint32_t incarnation;	     /* The node's incarnation at the time of connecting. */
	struct unread *first, *last; /* `last` is valid only if `first` is not NULL. */
	bool is_scheduled;	     /* A call of read_operations() is due. */
};

static struct sim *sim_of(const struct sim_connection *c)
{
	return c->socket.node->sim;
}

/* ---- Texts ---- */

uint64_t sim_event_number(struct sim_event *e)
{
	struct rp_span digits = rp_subject_cut(&e->arguments, '.');
	uint64_t number;
	int rc = rp_decimal_parse(digits, UINT64_MAX, &number);

	return rc == 0 ? number : 0;
}

/* Removes a prefix and returns true, if the span begins with the prefix. */
static bool skip(struct rp_span *span, const char *prefix)
{
	if (!rp_span_starts_with(*span, prefix))
		return false;
	*span = (struct rp_span){span->data + strlen(prefix), span->length - strlen(prefix)};
	return true;
}

void sim_token_uuid(const char *user, const char *token, uint8_t uuid[RP_UUID_BYTES])
{
	job_texts_uuid(sim_rights_of(user), token, uuid);
}

/* ---- Commands ---- */

static void publish(
	struct sim_connection *c, const char *command, const char *headers, struct rp_span payload)
{
	size_t header_bytes = strlen(headers);
	char line[LINE_SIZE];

	if (header_bytes > 0)
		snprintf(line, sizeof(line), "HPUB $RP.C.1.%s %zu %zu\r\n", command, header_bytes,
			header_bytes + payload.length);
	else
		snprintf(line, sizeof(line), "PUB $RP.C.1.%s %zu\r\n", command, payload.length);
	sim_socket_send(&c->socket, rp_span_of(line));
	sim_socket_send(&c->socket, rp_span_of(headers));
	sim_socket_send(&c->socket, payload);
	sim_socket_send(&c->socket, rp_span_of("\r\n"));
}

void sim_session_send(struct sim_session *session, const char *headers, struct rp_span payload,
	const char *format, ...)
{
	char command[LINE_SIZE / 2];
	va_list args;

	if (!session->is_open)
		return;
	va_start(args, format);
	vsnprintf(command, sizeof(command), format, args);
	va_end(args);
	publish(session->connection, command, headers, payload);
}

/* ---- Events ---- */

/* Decodes "MSG SUBJECT SID BYTES" or "HMSG SUBJECT SID HEADER_BYTES BYTES", and the data. */
static struct sim_event event_of(const struct unread *u)
{
	struct sim_event e = {.payload = u->op.data, .arrived_ns = u->arrived_ns};
	struct rp_span line = u->op.line;
	bool has_headers = rp_span_is(rp_subject_cut(&line, ' '), "HMSG");
	struct rp_span headers = e.payload;
	bool is_expected;

	e.arguments = rp_subject_cut(&line, ' ');
	is_expected = skip(&e.arguments, "$RP.E.1.");
	RP_ASSERT(is_expected);
	e.verb = rp_subject_cut(&e.arguments, '.');
	if (!has_headers)
		return e;
	rp_subject_cut(&line, ' ');
	headers.length = strtoul((const char *)line.data, NULL, 10);
	e.payload.data += headers.length;
	e.payload.length -= headers.length;
	if (skip(&headers, "NATS/1.0\r\n" SIM_KEY_HEADER ": "))
		e.key = rp_subject_cut(&headers, '\r');
	return e;
}

static bool has_crashed(const struct sim_connection *c)
{
	return c->socket.node->incarnation != c->incarnation;
}

/* Ends the session for its client. `text` is the reason in the event `closed`, or empty. */
static void end_session(struct sim_connection *c, struct rp_span text)
{
	struct sim_session *session = c->session;
	enum sim_end reason = SIM_END_OTHER;

	if (has_crashed(c))
		reason = SIM_END_CRASHED;
	else if (rp_span_is(text, rp_queue_end_text(RP_QUEUE_END_QUOTA)))
		reason = SIM_END_QUOTA;
	else if (rp_span_is(text, rp_queue_end_text(RP_QUEUE_END_DRAINING)) ||
		 c->socket.is_dismissed)
		reason = SIM_END_DRAINING;
	sim_session_close(session);
	c->ops->ended(session, reason);
}

static void on_event(struct sim_connection *c, struct sim_event e)
{
	bool is_closed = rp_span_is(e.verb, "closed");

	if (is_closed && rp_span_starts_with(e.arguments, "INVALID_ARGUMENT")) {
		fprintf(stderr, "a node refuses a command: %.*s\n", (int)e.payload.length,
			e.payload.data);
		abort();
	}
	if (rp_span_is(e.verb, "open"))
		c->session->is_open = true;
	c->ops->event(c->session, &e);
	if (is_closed && c->session)
		end_session(c, e.payload);
}

static void on_operation(struct sim_connection *c, const struct unread *u)
{
	RP_ASSERT(!rp_span_starts_with(u->op.line, "-ERR"));
	if (c->session->is_deaf || rp_span_starts_with(u->op.line, "INFO"))
		return;
	if (rp_span_is(u->op.line, "PING"))
		sim_socket_send(&c->socket, rp_span_of("PONG\r\n"));
	else
		on_event(c, event_of(u));
}

static void connection_free(struct sim_connection *c)
{
	while (c->first) {
		struct unread *u = c->first;

		c->first = u->next;
		free(u);
	}
	rp_bytebuf_free(&c->socket.output);
	rp_list_remove(&c->link);
	free(c);
}

/* Passes the operations that are due to the client. A node's crash loses the unread operations. */
static void read_operations(void *connection)
{
	struct sim_connection *c = connection;
	struct sim *s = sim_of(c);

	while (c->session && !has_crashed(c) && c->first) {
		struct unread *u = c->first;

		if (u->due_ns > s->now_ns) {
			sim_after(s, u->due_ns - s->now_ns, read_operations, c);
			return;
		}
		c->first = u->next;
		on_operation(c, u);
		free(u);
	}
	if (c->session && c->socket.has_ended)
		end_session(c, (struct rp_span){0});
	c->is_scheduled = false;
	if (!c->session && c->socket.is_released)
		connection_free(c);
}

static void add_unread(struct sim_connection *c, const struct operation *op)
{
	struct unread *u = rp_malloc(sizeof(*u) + op->bytes);
	struct sim *s = sim_of(c);

	*u = (struct unread){.arrived_ns = s->now_ns, .op = *op};
	u->due_ns = s->now_ns + rp_rand_below(&s->rand, s->options.client_delay_ns);
	memcpy(u->bytes, op->line.data, op->bytes);
	u->op.line.data = u->bytes;
	u->op.data.data = u->bytes + (op->data.data - op->line.data);
	if (c->first)
		c->last->next = u;
	else
		c->first = u;
	c->last = u;
}

static void on_output(struct sim_socket *socket)
{
	struct sim_connection *c = RP_CONTAINER_OF(socket, struct sim_connection, socket);
	struct operation op;

	while (rp_bytebuf_used(&socket->output) > 0 &&
		operation_read(&op, rp_bytebuf_span(&socket->output))) {
		if (c->session)
			add_unread(c, &op);
		rp_bytebuf_consume(&socket->output, op.bytes);
	}
	if (!c->is_scheduled)
		sim_after(sim_of(c), RP_NS_PER_US, read_operations, c);
	c->is_scheduled = true;
}

/* ---- Connections ---- */

static struct sim_connection *connection_new(struct sim *s, const struct sim_opening *opening)
{
	struct sim_connection *c = rp_zalloc(sizeof(*c));
	struct sim_node *n = &s->nodes[opening->node];
	unsigned shard = opening->queue ? sim_client_shard(n, opening->queue)
					: (unsigned)rp_rand_below(&s->rand, n->options.shards);
	char login[LINE_SIZE];

	c->socket.on_output = on_output;
	c->incarnation = n->incarnation;
	rp_list_push_back(&s->connections, &c->link);
	sim_socket_connect(&c->socket, n, shard);
	snprintf(login, sizeof(login),
		"CONNECT {\"verbose\":false,\"headers\":true,\"user\":\"%s\"}\r\nSUB $RP.E.> 1\r\n",
		opening->user);
	sim_socket_send(&c->socket, rp_span_of(login));
	publish(c, "open", "", rp_span_of(opening->json));
	return c;
}

void sim_session_open(struct sim *s, struct sim_session *session, const struct sim_session_ops *ops,
	const struct sim_opening *opening)
{
	RP_ASSERT(!session->connection);
	session->connection = connection_new(s, opening);
	session->connection->session = session;
	session->connection->ops = ops;
}

void sim_session_open_late(struct sim *s, const struct sim_opening *opening, uint64_t for_ns)
{
	sim_socket_hang_up(&connection_new(s, opening)->socket, s->now_ns + for_ns);
}

void sim_session_stall(struct sim_session *session, uint64_t until_ns)
{
	struct sim_connection *c = session->connection;

	if (!c || c->socket.is_dismissed)
		return;
	/* A listener closes a connection that stalls for 10 s, so stalls must not add up. */
	if (c->socket.stalled_until_ns > sim_of(c)->now_ns)
		until_ns = RP_MIN(until_ns, c->socket.stalled_until_ns);
	sim_socket_stall(&c->socket, until_ns);
}

void sim_session_close(struct sim_session *session)
{
	struct sim_connection *c = session->connection;

	*session = (struct sim_session){0};
	if (!c)
		return;
	c->session = NULL;
	sim_socket_hang_up(&c->socket, sim_of(c)->now_ns);
}

void sim_sessions_free(struct sim *s)
{
	struct rp_list *link, *next;

	rp_list_foreach_safe (link, next, &s->connections)
		connection_free(rp_list_entry(link, struct sim_connection, link));
}
