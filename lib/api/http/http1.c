/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The HTTP/1.1 side of the server (RFC 9112). Connections are persistent and handle one request at
 * a time. A pipelined request waits in the input buffer until the previous response has ended.
 *
 * The parser is strict wherever a proxy could disagree about the end of a request (request
 * smuggling). Lines end with CR LF only, and a request has at most one framing header. A request
 * that breaks a rule closes the connection.
 */

#include <ctype.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#include <base/util/assert.h>
#include "http_priv.h"

/* Reading pauses when this much pipelined input waits behind the current request. */
#define HTTP1_AHEAD_BYTES (64u << 10)
/* The next request waits while more than this many bytes of responses are unread. */
#define HTTP1_UNREAD_BYTES (64u << 10)
#define HTTP1_CHUNK_LINE_BYTES 256
#define HTTP1_HEX_DIGITS "0123456789abcdefABCDEF"

/* The part of a request that the parser expects next. */
enum http1_state {
	HTTP1_REQUEST_LINE,
	HTTP1_FIELDS,
	HTTP1_BODY,	  /* The remaining `body_left` bytes of the body. */
	HTTP1_CHUNK_SIZE, /* The line with the next chunk's size. */
	HTTP1_CHUNK,	  /* The remaining `body_left` bytes of a chunk. */
	HTTP1_CHUNK_END,
	HTTP1_TRAILERS,
	HTTP1_RESPONDING, /* The handler has the request, so the parser waits. */
	HTTP1_CLOSE,	  /* The connection is closing, so input is ignored. */
};

/* A chunk of the response for which the handler wants on_written(). */
struct http1_mark {
	struct rp_list node;
	/* The chunk is written when the socket's `plain_sent` reaches `position`. */
	uint64_t cookie, position;
};

/* A part of the output. A large body is a part of its own, so that the body is not copied. */
struct http1_part {
	struct rp_list node;
	struct rp_bytebuf bytes;
	bool sealed; /* Further output goes to a new part. */
};

/* The parser and the output buffer of one connection. */
struct http1_conn {
	enum http1_state state;
	struct rp_bytebuf in;
	struct rp_list out; /* The struct http1_part entries that the socket has not taken yet. */
	size_t scanned;	    /* The bytes at the start of the input that contain no line end. */
	size_t field_bytes; /* The size of the request's head and trailers so far. */
	struct http_headers headers;
	struct rp_http_request *request;
	char method[24];
	uint64_t body_left;
	bool keep_alive, chunked_response, http10, ended;
	bool parsing;	      /* http1_resume() is on the stack. */
	bool backlogged;      /* The next request waits until the client has read its responses. */
	struct rp_list marks; /* The struct http1_mark entries of the current response. */
	struct http_space_wait space_wait;
};

int http1_open(struct rp_http_conn *conn)
{
	conn->http1 = http_heap_zalloc(&conn->io.heap_bytes, sizeof(*conn->http1));
	if (!conn->http1)
		return -ENOMEM;
	conn->http1->headers.heap_bytes = &conn->io.heap_bytes;
	rp_list_init(&conn->http1->out);
	rp_list_init(&conn->http1->marks);
	return 0;
}

static void http1_forget_marks(struct rp_http_conn *conn)
{
	struct http1_conn *h = conn->http1;
	struct rp_list *n;

	while ((n = rp_list_pop_front(&h->marks)) != NULL)
		http_heap_free(&conn->io.heap_bytes, rp_list_entry(n, struct http1_mark, node));
	h->space_wait = (struct http_space_wait){0};
}

void http1_close(struct rp_http_conn *conn)
{
	struct http1_conn *h = conn->http1;

	if (!h)
		return;
	http_request_free(h->request);
	http_headers_free(&h->headers);
	http1_forget_marks(conn);
	http_heap_free_buffer(&conn->io.heap_bytes, &h->in);
	http1_drop_output(conn);
	http_heap_free(&conn->io.heap_bytes, h);
	conn->http1 = NULL;
}

/* ---- output ---- */

/* Appends an empty part to the output. Returns NULL if memory runs out. */
static struct http1_part *part_add(struct rp_http_conn *conn)
{
	struct http1_part *p = http_heap_zalloc(&conn->io.heap_bytes, sizeof(*p));

	if (p) {
		rp_list_init(&p->node);
		rp_list_push_back(&conn->http1->out, &p->node);
	}
	return p;
}

static void part_free(struct rp_http_conn *conn, struct http1_part *p)
{
	conn->io.out_bytes -= rp_bytebuf_used(&p->bytes);
	rp_list_unlink(&p->node);
	http_heap_free_buffer(&conn->io.heap_bytes, &p->bytes);
	http_heap_free(&conn->io.heap_bytes, p);
}

static int http1_out(struct rp_http_conn *conn, const void *data, size_t length)
{
	struct rp_list *out = &conn->http1->out;
	struct http1_part *p =
		rp_list_empty(out) ? NULL : rp_list_entry(out->prev, struct http1_part, node);

	if (!p || p->sealed)
		p = part_add(conn);
	if (!p || !http_heap_append(&conn->io.heap_bytes, &p->bytes, data, length, SIZE_MAX))
		return -ENOMEM;
	conn->io.out_bytes += length;
	http_io_post_flush(&conn->io);
	return 0;
}

/* Works as http1_out(), and frees `data`, also on failure. Only a small buffer is copied. */
static int http1_out_take(struct rp_http_conn *conn, void *data, size_t length)
{
	struct http1_part *p = length > HTTP_WRITE_BYTES ? part_add(conn) : NULL;

	if (!p) {
		int error = http1_out(conn, data, length);

		free(data);
		return error;
	}
	p->bytes = (struct rp_bytebuf){.data = data, .length = length, .capacity = length};
	p->sealed = true;
	conn->io.heap_bytes += http_heap_size(data);
	conn->io.out_bytes += length;
	http_io_post_flush(&conn->io);
	return 0;
}

void http1_drop_output(struct rp_http_conn *conn)
{
	struct rp_list *out = &conn->http1->out;

	while (!rp_list_empty(out))
		part_free(conn, rp_list_entry(out->next, struct http1_part, node));
}

void http1_flush(struct rp_http_conn *conn)
{
	struct rp_list *out = &conn->http1->out;

	/*
	 * The socket copies whatever the kernel does not accept, so the output is passed in small
	 * pieces.
	 */
	for (int i = 0; !rp_list_empty(out) && !conn->io.socket.blocked; i++) {
		struct http1_part *p = rp_list_entry(out->next, struct http1_part, node);
		size_t n = RP_MIN(rp_bytebuf_used(&p->bytes), (size_t)HTTP_WRITE_BYTES);
		int error = 0;

		if (http_io_flush_is_over(&conn->io, i)) {
			/* Other connections run first. The next loop iteration sends the rest. */
			http_io_post_flush(&conn->io);
			return;
		}
		if (n > 0)
			error = http_socket_write(
				&conn->io.socket, p->bytes.data + p->bytes.consumed, n);
		rp_bytebuf_consume(&p->bytes, n);
		conn->io.out_bytes -= n;
		if (rp_bytebuf_used(&p->bytes) == 0)
			part_free(conn, p);
		if (error < 0) {
			http_io_lost(&conn->io, error, strerror(-error));
			return;
		}
	}
}

bool http1_responding(const struct rp_http_conn *conn)
{
	return conn->http1->state == HTTP1_RESPONDING;
}

bool http1_idle(const struct rp_http_conn *conn)
{
	const struct http1_conn *h = conn->http1;

	return !h->request && rp_bytebuf_used(&h->in) == 0;
}

void http1_begin(struct rp_http_request *r, int status, const char *content_type, ssize_t length)
{
	struct http1_conn *h = r->conn->http1;
	const char *cors[HTTP_CORS_HEADERS_MAX][2];
	unsigned cors_count = http_request_cors_headers(r, cors);
	const struct rp_http_field *fields = r->handler ? r->handler->headers : NULL;
	char head[1024 + RP_HTTP_FIELDS_MAX * 512];
	int n;

	n = snprintf(head, sizeof(head), "HTTP/1.1 %d %s\r\n", status, rp_http_reason(status));
	if (content_type)
		n += snprintf(head + n, sizeof(head) - (size_t)n, "Content-Type: %.200s\r\n",
			content_type);
	h->chunked_response = length < 0 && !h->http10;
	if (length >= 0)
		n += snprintf(
			head + n, sizeof(head) - (size_t)n, "Content-Length: %zd\r\n", length);
	else if (h->chunked_response)
		n += snprintf(head + n, sizeof(head) - (size_t)n, "Transfer-Encoding: chunked\r\n");
	else
		/* HTTP/1.0 has no chunks, so closing the connection ends the body. */
		h->keep_alive = false;
	for (unsigned i = 0; i < cors_count; i++)
		n += snprintf(head + n, sizeof(head) - (size_t)n, "%s: %.300s\r\n", cors[i][0],
			cors[i][1]);
	for (unsigned i = 0; fields && i < RP_HTTP_FIELDS_MAX && fields[i].name; i++)
		n += snprintf(head + n, sizeof(head) - (size_t)n, "%.60s: %.440s\r\n",
			fields[i].name, fields[i].value);
	if (r->conn->server->draining)
		h->keep_alive = false;
	n += snprintf(head + n, sizeof(head) - (size_t)n, "%s\r\n",
		h->keep_alive ? "" : "Connection: close\r\n");
	if (http1_out(r->conn, head, (size_t)n) < 0)
		rp_http_conn_close(r->conn);
}

/* Queues body bytes, with chunk framing if the response is chunked. `take` passes `data` on. */
static int http1_out_chunk(struct rp_http_conn *conn, const void *data, size_t length, bool take)
{
	bool chunked = conn->http1->chunked_response;
	char line[24];
	int error = 0;

	if (chunked)
		error = http1_out(
			conn, line, (size_t)snprintf(line, sizeof(line), "%zx\r\n", length));
	if (error == 0)
		error = take ? http1_out_take(conn, (void *)data, length)
			     : http1_out(conn, data, length);
	else if (take)
		free((void *)data);
	return error < 0 || !chunked ? error : http1_out(conn, "\r\n", 2);
}

size_t http1_queued_bytes(const struct rp_http_request *r)
{
	return http_io_queued_bytes(&r->conn->io);
}

int http1_write(
	struct rp_http_request *r, const void *data, size_t length, bool take, uint64_t cookie)
{
	struct rp_http_conn *conn = r->conn;
	struct http1_conn *h = conn->http1;
	size_t queued = http1_queued_bytes(r);
	struct http1_mark *m;
	int error;

	/* The first chunk of a response is always accepted, even behind earlier responses. */
	if (queued > HTTP1_UNREAD_BYTES + 2048 &&
		queued + length > conn->server->config.limits.call_out_bytes)
		return -ENOBUFS;
	m = cookie != 0 ? http_heap_alloc(&conn->io.heap_bytes, sizeof(*m)) : NULL;
	if (cookie != 0 && !m) {
		if (take)
			free((void *)data);
		return -ENOMEM;
	}
	error = http1_out_chunk(conn, data, length, take);
	if (error < 0 || !m) {
		http_heap_free(&conn->io.heap_bytes, m);
		return error;
	}
	m->cookie = cookie;
	m->position = conn->io.socket.plain_total + conn->io.out_bytes;
	rp_list_init(&m->node);
	rp_list_push_back(&h->marks, &m->node);
	return 0;
}

bool http1_has_turn(struct rp_http_request *r)
{
	if (http_turn_may_produce(r->conn))
		return true;
	http_space_wait_for(&r->conn->http1->space_wait, 1);
	return false;
}

/* Returns how many bytes of the response can be sent now without waiting for the client. */
static size_t http1_space(const struct rp_http_request *r)
{
	size_t queued = http1_queued_bytes(r);

	return r->conn->io.dead || queued >= HTTP_SPACE_BYTES ? 0 : HTTP_SPACE_BYTES - queued;
}

bool http1_fits(struct rp_http_request *r, size_t length)
{
	struct http_space_wait *wait = &r->conn->http1->space_wait;

	if (!http_space_admit(wait, length, http1_space(r), HTTP_SPACE_BYTES / 2))
		return false;
	if (http_account_has_memory(r->conn, length))
		return true;
	http_space_wait_for(wait, 1);
	return false;
}

void http1_after_flush(struct rp_http_conn *conn)
{
	struct http1_conn *h = conn->http1;

	while (!rp_list_empty(&h->marks)) {
		struct http1_mark *m = rp_list_entry(h->marks.next, struct http1_mark, node);
		uint64_t cookie = m->cookie;

		if (m->position > conn->io.socket.plain_sent)
			break;
		rp_list_unlink(&m->node);
		http_heap_free(&conn->io.heap_bytes, m);
		http_request_written(h->request, cookie);
	}
	if (h->request && http_space_wait_end(&h->space_wait, http1_space(h->request)))
		http_request_space(h->request);
	if (h->backlogged && http_io_queued_bytes(&conn->io) <= HTTP1_UNREAD_BYTES)
		http_io_post_work(&conn->io);
}

void http1_end(struct rp_http_request *r)
{
	struct rp_http_conn *conn = r->conn;
	struct http1_conn *h = conn->http1;

	if (h->chunked_response && !r->head_only)
		(void)http1_out(conn, "0\r\n\r\n", 5);
	h->request = NULL;
	h->field_bytes = 0;
	http1_forget_marks(conn);
	http_request_free(r);
	http_headers_free(&h->headers);
	h->state = h->keep_alive ? HTTP1_REQUEST_LINE : HTTP1_CLOSE;
	if (h->state == HTTP1_CLOSE)
		http_conn_finish(conn);
	else if (!h->parsing && (h->ended || rp_bytebuf_used(&h->in) > 0))
		http_io_post_work(&conn->io);
}

/* ---- input ---- */

/*
 * Responds with an error and closes the connection, because the start of the next request is
 * unknown.
 */
static void http1_refuse(struct rp_http_conn *conn, int status)
{
	struct http1_conn *h = conn->http1;

	h->keep_alive = false;
	if (!h->request)
		h->request = http_request_new(conn, &h->headers, "GET", "");
	if (!h->request) {
		rp_http_conn_close(conn);
		return;
	}
	conn->server->stats.requests_malformed++;
	http_request_refuse(h->request, status);
}

/*
 * Takes the next line from the input. The only control character allowed in a line is a tab.
 * @param bytes_max The longest line allowed, with its CR LF.
 * @param line Receives the line as a string without its CR LF, or NULL if it is incomplete.
 * @return 0, -E2BIG if the line is too long, or -EINVAL for a bare CR, LF or control character.
 */
static int http1_take_line(struct http1_conn *h, size_t bytes_max, char **line)
{
	size_t have = rp_bytebuf_used(&h->in);

	*line = NULL;
	for (; h->scanned < have; h->scanned++) {
		uint8_t *start = h->in.data + h->in.consumed, c = start[h->scanned];

		if (h->scanned + 2 > bytes_max)
			return -E2BIG;
		if (c == '\t' || (c >= ' ' && c != 0x7f))
			continue;
		if (c == '\r' && h->scanned + 1 == have)
			break;
		if (c != '\r' || start[h->scanned + 1] != '\n')
			return -EINVAL;
		start[h->scanned] = '\0';
		*line = (char *)start;
		rp_bytebuf_consume(&h->in, h->scanned + 2);
		h->scanned = 0;
		break;
	}
	return 0;
}

static bool http1_is_token(const char *text, size_t length)
{
	if (length == 0)
		return false;
	for (size_t i = 0; i < length; i++) {
		if (!isalnum((unsigned char)text[i]) && !strchr("!#$%&'*+-.^_`|~", text[i]))
			return false;
	}
	return true;
}

static bool http1_is_field(const char *line)
{
	const char *colon = strchr(line, ':');

	return colon && http1_is_token(line, (size_t)(colon - line));
}

/* Stores one header line. Returns 0 or an HTTP status. */
static int http1_add_header(struct rp_http_conn *conn, char *line)
{
	char *colon = strchr(line, ':'), *value, *end;

	if (!http1_is_field(line))
		return 400;
	for (char *p = line; p < colon; p++)
		*p = (char)tolower((unsigned char)*p);
	value = colon + 1 + strspn(colon + 1, " \t");
	end = value + strlen(value);
	while (end > value && (end[-1] == ' ' || end[-1] == '\t'))
		end--;
	if (http_headers_add(&conn->http1->headers, line, (size_t)(colon - line), value,
		    (size_t)(end - value), conn->server->config.limits.header_bytes) < 0)
		return 431;
	return 0;
}

/* Starts a request from a line such as "GET /path HTTP/1.1". Returns 0 or an HTTP status. */
static int http1_request_line(struct rp_http_conn *conn, char *line)
{
	struct http1_conn *h = conn->http1;
	char *space = strchr(line, ' '), *target, *version;

	if (!space || !http1_is_token(line, (size_t)(space - line)) ||
		(size_t)(space - line) >= sizeof(h->method) || strchr(line, '\t'))
		return 400;
	memcpy(h->method, line, (size_t)(space - line));
	h->method[space - line] = 0;
	target = space + 1;
	version = strchr(target, ' ');
	if (!version)
		return 400;
	*version++ = 0;
	if (strcmp(version, "HTTP/1.1") != 0 && strcmp(version, "HTTP/1.0") != 0)
		return strncmp(version, "HTTP/", 5) == 0 ? 505 : 400;
	h->http10 = version[7] == '0';
	/* The authority of an absolute target replaces the Host header (RFC 9112, 3.2.2). */
	if (strncasecmp(target, "http://", 7) == 0) {
		char *authority = target + 7;

		target = strchr(authority, '/');
		if (!target || http_headers_add(&h->headers, ":authority", 10, authority,
				       (size_t)(target - authority),
				       conn->server->config.limits.header_bytes) < 0)
			return 400;
	}
	if (*target != '/' && strcmp(target, "*") != 0)
		return 400;
	h->request = http_request_new(conn, &h->headers, h->method, target);
	h->state = HTTP1_FIELDS;
	return h->request ? 0 : 500;
}

/* Returns whether the comma-separated `list`, which may be NULL, contains `word`. */
static bool http1_has_word(const char *list, const char *word)
{
	size_t n = strlen(word);

	while (list && *list) {
		list += strspn(list, " \t,");
		if (strncasecmp(list, word, n) == 0 && strchr(" \t,;", list[n]))
			return true;
		list += strcspn(list, ",");
	}
	return false;
}

/*
 * Validates the complete headers and selects the framing of the body. Returns 0 or an HTTP status.
 */
static int http1_body_kind(struct rp_http_conn *conn)
{
	struct http1_conn *h = conn->http1;
	const char *coding = http_headers_get(&h->headers, "transfer-encoding", NULL);
	size_t length;
	const char *size = http_headers_get(&h->headers, "content-length", &length);
	const char *connection = http_headers_get(&h->headers, "connection", NULL);
	unsigned hosts = http_headers_count(&h->headers, "host");
	unsigned framing = http_headers_count(&h->headers, "transfer-encoding") +
			   http_headers_count(&h->headers, "content-length");

	h->keep_alive = h->http10 ? http1_has_word(connection, "keep-alive")
				  : !http1_has_word(connection, "close");
	h->body_left = 0;
	/* RFC 9112, 3.2: a request has one Host, which only HTTP/1.0 may omit. */
	if (hosts > 1 || (hosts == 0 && !h->http10))
		return 400;
	/* RFC 9112, 6.1 and 6.3: one header decides the length, and HTTP/1.0 has no chunks. */
	if (framing > 1 || (coding && h->http10))
		return 400;
	if (coding) {
		if (strcasecmp(coding, "chunked") != 0)
			return 501;
		h->state = HTTP1_CHUNK_SIZE;
	} else {
		if (size && (length == 0 || length > 15 || strspn(size, "0123456789") != length))
			return 400;
		h->body_left = size ? strtoull(size, NULL, 10) : 0;
		h->state = HTTP1_BODY;
	}
	if (h->body_left > conn->server->config.limits.http_body_bytes)
		return 413;
	if ((coding || h->body_left > 0) && !h->http10 &&
		http1_has_word(http_headers_get(&h->headers, "expect", NULL), "100-continue"))
		(void)http1_out(conn, "HTTP/1.1 100 Continue\r\n\r\n", 25);
	return 0;
}

/* Moves input into the request's body. Returns true when `body_left` bytes have been moved. */
static bool http1_take_body(struct rp_http_conn *conn)
{
	struct http1_conn *h = conn->http1;
	size_t n = RP_MIN(h->body_left, rp_bytebuf_used(&h->in));

	if (n > 0 && http_request_add_body(h->request, h->in.data + h->in.consumed, n) < 0) {
		http1_refuse(conn, 413);
		return false;
	}
	rp_bytebuf_consume(&h->in, n);
	h->body_left -= n;
	return h->body_left == 0;
}

static void http1_dispatch(struct rp_http_conn *conn)
{
	struct http1_conn *h = conn->http1;

	h->state = HTTP1_RESPONDING;
	http_request_dispatch(h->request);
	http_io_check_time(&conn->io);
}

/* Parses the size of a chunk (RFC 9112, 7.1). Returns 0 or an HTTP status. */
static int http1_chunk_size(struct http1_conn *h, const char *line)
{
	size_t digits = strspn(line, HTTP1_HEX_DIGITS);
	const char *extension = line + digits + strspn(line + digits, " \t");
	bool quoted = false;

	if (digits == 0 || digits > 12 || (line[digits] && *extension != ';'))
		return 400;
	/* A proxy could let an open quotation continue past the end of the line. */
	for (const char *p = extension; *p; p++) {
		if (quoted && *p == '\\' && p[1])
			p++;
		else if (*p == '"')
			quoted = !quoted;
	}
	if (quoted)
		return 400;
	h->body_left = strtoull(line, NULL, 16);
	h->state = h->body_left > 0 ? HTTP1_CHUNK : HTTP1_TRAILERS;
	return 0;
}

/* Handles one complete line. Returns 0 or an HTTP status. */
static int http1_use_line(struct rp_http_conn *conn, char *line)
{
	struct http1_conn *h = conn->http1;

	if (h->state == HTTP1_CHUNK_SIZE)
		return http1_chunk_size(h, line);
	if (h->state == HTTP1_CHUNK_END) {
		h->state = HTTP1_CHUNK_SIZE;
		return *line ? 400 : 0;
	}
	h->field_bytes += strlen(line) + 2;
	/* Empty lines may precede a request (RFC 9112, 2.2). */
	if (h->state == HTTP1_REQUEST_LINE)
		return *line ? http1_request_line(conn, line) : 0;
	if (h->state == HTTP1_FIELDS)
		return *line ? http1_add_header(conn, line) : http1_body_kind(conn);
	/* Trailer fields are checked and then ignored. */
	if (*line)
		return http1_is_field(line) ? 0 : 400;
	http1_dispatch(conn);
	return 0;
}

/* Parses the next line. Returns false if the line is incomplete or the request was refused. */
static bool http1_line(struct rp_http_conn *conn)
{
	struct http1_conn *h = conn->http1;
	bool chunk = h->state == HTTP1_CHUNK_SIZE || h->state == HTTP1_CHUNK_END;
	size_t header_bytes = conn->server->config.limits.header_bytes;
	size_t bytes_max = chunk ? HTTP1_CHUNK_LINE_BYTES
				 : header_bytes - RP_MIN(h->field_bytes, header_bytes);
	char *line;
	int error = http1_take_line(h, bytes_max, &line), status = 0;

	if (error < 0)
		status = error == -E2BIG && !chunk ? 431 : 400;
	else if (line)
		status = http1_use_line(conn, line);
	if (status != 0)
		http1_refuse(conn, status);
	return line && status == 0;
}

/* Advances the parser by one step. Returns false when the parser must wait or has stopped. */
static bool http1_step(struct rp_http_conn *conn)
{
	struct http1_conn *h = conn->http1;
	uint8_t first;

	switch (h->state) {
	case HTTP1_REQUEST_LINE:
		if (rp_bytebuf_used(&h->in) == 0)
			return false;
		h->backlogged = http_io_queued_bytes(&conn->io) > HTTP1_UNREAD_BYTES;
		if (h->backlogged)
			return false;
		/* Input that cannot start a method is another protocol, and is refused at once. */
		first = h->in.data[h->in.consumed];
		if (first != '\r' && !isupper(first)) {
			http1_refuse(conn, 400);
			return false;
		}
		return http1_line(conn);
	case HTTP1_BODY:
		if (!http1_take_body(conn))
			return false;
		http1_dispatch(conn);
		return true;
	case HTTP1_CHUNK:
		if (!http1_take_body(conn))
			return false;
		h->state = HTTP1_CHUNK_END;
		return true;
	case HTTP1_FIELDS:
	case HTTP1_CHUNK_SIZE:
	case HTTP1_CHUNK_END:
	case HTTP1_TRAILERS:
		return http1_line(conn);
	case HTTP1_RESPONDING:
	case HTTP1_CLOSE:
		break;
	}
	return false;
}

void http1_resume(struct rp_http_conn *conn)
{
	struct http1_conn *h = conn->http1;
	struct http_io *io = &conn->io;
	bool stalled;

	if (io->closing)
		return;
	h->parsing = true;
	while (!io->dead && !io->closing && !io->out_of_time && http1_step(conn))
		;
	h->parsing = false;
	if (rp_bytebuf_used(&h->in) == 0)
		http_heap_free_buffer(&conn->io.heap_bytes, &h->in);
	if (io->dead || io->closing)
		return;
	/* A pipelined request can begin after http1_input_ended(). */
	if (h->ended && h->request && h->request->endless) {
		http_io_lost(io, 0, "closed by peer");
		return;
	}
	/* A stalled parser waits for something other than input, so the socket need not be read. */
	stalled = h->state == HTTP1_RESPONDING || h->backlogged || io->out_of_time;
	http_socket_pause_input(
		&io->socket, h->ended || (stalled && rp_bytebuf_used(&h->in) > HTTP1_AHEAD_BYTES));
	if (h->ended && !stalled)
		http_conn_finish(conn);
}

void http1_input(struct rp_http_conn *conn, const uint8_t *data, size_t length)
{
	if (!http_heap_append(&conn->io.heap_bytes, &conn->http1->in, data, length, SIZE_MAX))
		http_io_lost(&conn->io, -ENOMEM, strerror(ENOMEM));
	else
		http1_resume(conn);
}

bool http1_input_ended(struct rp_http_conn *conn)
{
	struct http1_conn *h = conn->http1;
	bool owed = h->state == HTTP1_RESPONDING || h->backlogged ||
		    http_io_queued_bytes(&conn->io) > 0;

	if (!owed || (h->request && h->request->endless))
		return false;
	h->ended = true;
	http_socket_pause_input(&conn->io.socket, true);
	http1_resume(conn);
	return true;
}
