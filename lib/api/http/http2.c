/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The HTTP/2 side of the server (RFC 9113), built on nghttp2.
 *
 * Every stream that a client opens becomes a struct http2_exchange. When the headers are complete,
 * the exchange is offered to the server's protocol (gRPC) and otherwise becomes a plain request.
 * This file also enforces the policy for client PINGs and completes the GOAWAY sequence of a drain.
 */

#include <errno.h>
#include <stdio.h>
#include <string.h>

#include <api/http/session_options.h>

#include "http_priv.h"

/* With `client_ping_needs_call`, a client without a stream may ping once in two hours. */
#define CONN_PING_IDLE_NS (7200 * RP_NS_PER_S)
#define CONN_PING_STRIKES_MAX 2
/* A muted connection has this long to show that its client may stay. */
#define CONN_MUTED_NS RP_NS_PER_S
/* What a field counts besides its name and its value (RFC 9113, 6.5.2). */
#define FIELD_OVERHEAD_BYTES 32
#define RESPONSE_HEADERS_MAX (3 + HTTP_CORS_HEADERS_MAX + RP_HTTP_FIELDS_MAX)

/*
 * Creates the exchange for a new stream, with space for the protocol's state behind the exchange.
 */
static struct http2_exchange *exchange_new(struct rp_http_conn *conn, int32_t id)
{
	struct http_server *server = conn->server;
	struct http2_exchange *x =
		http_heap_zalloc(&conn->io.heap_bytes, server->protocol->exchange_bytes);

	if (!x)
		return NULL;
	h2_stream_init(&x->stream, &conn->io, id);
	x->stream.message_bytes_max = server->config.limits.message_bytes;
	x->headers.heap_bytes = &conn->io.heap_bytes;
	x->reset_code = NGHTTP2_NO_ERROR;
	rp_list_init(&x->due_node);
	server->stats.streams_open++;
	server->protocol->open(x);
	return x;
}

static const struct http_protocol *protocol_of(const struct http2_exchange *x)
{
	return http2_exchange_conn(x)->server->protocol;
}

/*
 * Asks the protocol to end an exchange, unless the exchange is a plain request or has been reset.
 */
static void exchange_abort(struct http2_exchange *x, enum http2_abort why)
{
	if (!x->request && !x->reset)
		protocol_of(x)->abort(x, why);
}

void http2_exchange_reset(struct http2_exchange *x, uint32_t error_code)
{
	struct h2_stream *s = &x->stream;

	x->responded = true;
	x->reset = true;
	h2_stream_discard_input(s);
	(void)nghttp2_submit_rst_stream(s->io->session, NGHTTP2_FLAG_NONE, s->id, error_code);
	http_io_post_flush(s->io);
}

bool http2_exchange_has_turn(struct http2_exchange *x)
{
	if (http_turn_may_produce(http2_exchange_conn(x)))
		return true;
	h2_stream_wait_for_flush(&x->stream);
	return false;
}

bool http2_exchange_fits(struct http2_exchange *x, size_t length)
{
	if (!h2_stream_fits(&x->stream, length))
		return false;
	if (http_account_has_memory(http2_exchange_conn(x), length))
		return true;
	h2_stream_wait_for_flush(&x->stream);
	return false;
}

/* Returns whether the size of the complete body differs from Content-Length. */
static bool exchange_length_wrong(const struct http2_exchange *x)
{
	uint64_t declared;

	return http_headers_content_length(&x->headers, &declared) && declared != RP_NEVER &&
	       declared != x->stream.in_total;
}

static void exchange_begin_plain(struct http2_exchange *x, const char *method, const char *path)
{
	struct rp_http_conn *conn = http2_exchange_conn(x);

	conn->may_stay = true;
	x->stream.raw = true;
	x->request = http_request_new(conn, &x->headers, method, path);
	if (!x->request) {
		http2_exchange_reset(x, NGHTTP2_INTERNAL_ERROR);
		return;
	}
	x->request->exchange = x;
	if (strcmp(method, "POST") == 0 && protocol_of(x)->serves_path(x, path))
		http_request_refuse(x->request, 415);
}

/*
 * Validates the complete request headers, and passes the request to the protocol or makes it plain.
 */
static void exchange_begin(struct http2_exchange *x)
{
	const char *method = http_headers_get(&x->headers, ":method", NULL);
	const char *path = http_headers_get(&x->headers, ":path", NULL);
	struct http_server *server = http2_exchange_conn(x)->server;

	if (x->overflow) {
		server->stats.requests_malformed++;
		exchange_abort(x, HTTP2_ABORT_HEADERS_TOO_LARGE);
	} else if (x->malformed || !method || !path || !http_headers_check_request(&x->headers)) {
		server->stats.requests_malformed++;
		http2_exchange_reset(x, NGHTTP2_PROTOCOL_ERROR);
	} else if (!server->protocol->begin(x, method, path)) {
		exchange_begin_plain(x, method, path);
	}
}

void http2_on_message(struct h2_stream *s, bool compressed, const uint8_t *data, size_t length)
{
	struct http2_exchange *x = http2_exchange_of(s);

	protocol_of(x)->message(x, compressed, data, length);
}

void http2_on_body(struct h2_stream *s, const uint8_t *data, size_t length)
{
	struct rp_http_request *r = http2_exchange_of(s)->request;

	if (!r->done && http_request_add_body(r, data, length) < 0)
		http_request_refuse(r, 413);
}

void http2_on_half_closed(struct h2_stream *s)
{
	struct http2_exchange *x = http2_exchange_of(s);

	if (!x->request)
		protocol_of(x)->half_closed(x);
	else if (!x->request->done)
		http_request_dispatch(x->request);
}

void http2_on_bad_input(struct h2_stream *s, enum h2_input_error why, size_t length)
{
	struct http2_exchange *x = http2_exchange_of(s);

	protocol_of(x)->bad_input(x, why, length);
}

void http2_on_trailers(struct h2_stream *s)
{
	struct http2_exchange *x = http2_exchange_of(s);

	protocol_of(x)->submit_trailers(x);
}

void http2_on_space(struct h2_stream *s)
{
	struct http2_exchange *x = http2_exchange_of(s);

	if (x->request)
		http_request_space(x->request);
	else
		protocol_of(x)->space(x);
}

void http2_on_written(struct h2_stream *s, uint64_t cookie)
{
	struct http2_exchange *x = http2_exchange_of(s);

	if (x->request)
		http_request_written(x->request, cookie);
	else
		protocol_of(x)->written(x, cookie);
}

void http2_on_closed(struct h2_stream *s, uint32_t error_code)
{
	struct http2_exchange *x = http2_exchange_of(s);
	struct rp_http_conn *conn = http2_exchange_conn(x);

	protocol_of(x)->close(x);
	conn->server->stats.streams_open--;
	http_request_free(x->request);
	rp_list_unlink(&x->due_node);
	h2_stream_release(s);
	http_headers_free(&x->headers);
	http_heap_free(&conn->io.heap_bytes, x);
}

void http2_abort_all(struct rp_http_conn *conn)
{
	struct rp_list *n, *t;

	rp_list_foreach_safe (n, t, &conn->io.streams)
		exchange_abort(
			rp_list_entry(n, struct http2_exchange, stream.node), HTTP2_ABORT_STOPPED);
}

static nghttp2_nv http_nv(const char *name, const char *value)
{
	return (nghttp2_nv){.name = (uint8_t *)name,
		.namelen = strlen(name),
		.value = (uint8_t *)value,
		.valuelen = strlen(value)};
}

void http2_begin(struct rp_http_request *r, int status, const char *content_type, ssize_t length)
{
	struct http2_exchange *x = r->exchange;
	nghttp2_data_provider source = {.source.ptr = &x->stream, .read_callback = h2_stream_read};
	nghttp2_nv nv[RESPONSE_HEADERS_MAX];
	const char *cors[HTTP_CORS_HEADERS_MAX][2];
	unsigned cors_count = http_request_cors_headers(r, cors);
	const struct rp_http_field *fields = r->handler ? r->handler->headers : NULL;
	char code[16], size[24];
	size_t n = 0;

	snprintf(code, sizeof(code), "%d", status);
	snprintf(size, sizeof(size), "%zd", length);
	nv[n++] = http_nv(":status", code);
	if (content_type)
		nv[n++] = http_nv("content-type", content_type);
	if (length >= 0)
		nv[n++] = http_nv("content-length", size);
	for (unsigned i = 0; i < cors_count; i++)
		nv[n++] = http_nv(cors[i][0], cors[i][1]);
	for (unsigned i = 0; fields && i < RP_HTTP_FIELDS_MAX && fields[i].name; i++)
		nv[n++] = http_nv(fields[i].name, fields[i].value);
	x->responded = true;
	if (r->conn->io.dead)
		return;
	(void)nghttp2_submit_response(r->conn->io.session, x->stream.id, nv, n,
		length == 0 || r->head_only ? NULL : &source);
	http_io_post_flush(&r->conn->io);
}

int http2_write(
	struct rp_http_request *r, const void *data, size_t length, bool take, uint64_t cookie)
{
	struct h2_stream *s = &r->exchange->stream;
	const struct rp_http_limits *limits = &r->conn->server->config.limits;
	size_t queued = http_io_queued_bytes(&r->conn->io);

	/*
	 * A chunk is always accepted while nothing is queued, so a large single reply can be sent.
	 */
	if ((s->out_bytes > 0 && s->out_bytes + length > limits->call_out_bytes) ||
		(queued > 0 && queued + length > limits->conn_out_bytes))
		return -ENOBUFS;
	return h2_stream_push(s, data, length, take, cookie);
}

static struct http2_exchange *exchange_find(nghttp2_session *session, int32_t id)
{
	struct h2_stream *s = nghttp2_session_get_stream_user_data(session, id);

	return s ? http2_exchange_of(s) : NULL;
}

static int conn_on_begin_headers(nghttp2_session *session, const nghttp2_frame *frame, void *user)
{
	struct rp_http_conn *conn = http_conn_of(user);
	struct http2_exchange *x;

	if (frame->hd.type != NGHTTP2_HEADERS || frame->headers.cat != NGHTTP2_HCAT_REQUEST)
		return 0;
	/*
	 * A final GOAWAY declares all later streams unprocessed, so the client may repeat them (RFC
	 * 9113, 8.7). nghttp2 itself refuses new streams only after it has sent that frame.
	 */
	if (conn->goaway == HTTP_GOAWAY_FINAL || conn->finishing) {
		(void)nghttp2_submit_rst_stream(
			session, NGHTTP2_FLAG_NONE, frame->hd.stream_id, NGHTTP2_REFUSED_STREAM);
		return 0;
	}
	x = exchange_new(conn, frame->hd.stream_id);
	if (!x)
		return NGHTTP2_ERR_TEMPORAL_CALLBACK_FAILURE;
	(void)nghttp2_session_set_stream_user_data(session, frame->hd.stream_id, &x->stream);
	return 0;
}

static int conn_on_header(nghttp2_session *session, const nghttp2_frame *frame, const uint8_t *name,
	size_t name_length, const uint8_t *value, size_t value_length, uint8_t flags, void *user)
{
	struct http2_exchange *x = exchange_find(session, frame->hd.stream_id);
	struct http_server *server = http_conn_of(user)->server;
	bool trailer;
	int error;

	/*
	 * One byte can stand for a field of 4 KiB in HPACK's table. Each field that is checked must
	 * therefore count towards a limit, and no field is checked once the request has failed.
	 */
	if (!x || frame->hd.type != NGHTTP2_HEADERS || x->overflow || x->malformed)
		return 0;
	trailer = frame->headers.cat != NGHTTP2_HCAT_REQUEST;
	if (trailer)
		x->trailer_bytes += (uint32_t)(name_length + value_length + FIELD_OVERHEAD_BYTES);
	if (x->trailer_bytes > server->config.limits.header_bytes)
		x->malformed = true;
	/*
	 * nghttp2's own HTTP checks are disabled, because they reject the :authority values that
	 * some gRPC clients send. These checks and http_headers_check_request() replace them.
	 */
	if (!nghttp2_check_header_name(name, name_length) ||
		!nghttp2_check_header_value(value, value_length) ||
		(trailer && name_length > 0 && name[0] == ':'))
		x->malformed = true;
	if (trailer || x->malformed)
		return 0;
	error = http_headers_add(&x->headers, (const char *)name, name_length, (const char *)value,
		value_length, server->config.limits.header_bytes);
	if (error == -ENOMEM)
		return NGHTTP2_ERR_TEMPORAL_CALLBACK_FAILURE;
	if (error == -E2BIG)
		x->overflow = true;
	return 0;
}

/*
 * Counts PINGs that arrive too early, and closes the connection after too many, as gRPC servers do.
 */
static void conn_on_client_ping(struct rp_http_conn *conn)
{
	static const char text[] = "too_many_pings";
	const struct rp_http_config *config = &conn->server->config;
	uint64_t now = rp_loop_now_ns(conn->io.loop), least = config->client_ping_min_ns;
	uint64_t last = conn->client_ping_ns;

	conn->client_ping_ns = now;
	if (least == 0)
		return;
	if (config->client_ping_needs_call && conn->io.stream_count == 0)
		least = CONN_PING_IDLE_NS;
	if (last == 0 || now - last >= least || ++conn->ping_strikes <= CONN_PING_STRIKES_MAX)
		return;
	conn->too_many_pings = true;
	(void)nghttp2_submit_goaway(conn->io.session, NGHTTP2_FLAG_NONE,
		nghttp2_session_get_last_proc_stream_id(conn->io.session),
		NGHTTP2_ENHANCE_YOUR_CALM, (const uint8_t *)text, sizeof(text) - 1);
	http_conn_finish(conn);
}

void http2_arm_keepalive(struct rp_http_conn *conn)
{
	uint64_t interval = conn->server->config.ping_interval_ns;

	if (interval > 0)
		rp_loop_timer_at(conn->io.loop, &conn->timer, conn->io.last_input_ns + interval);
	else
		rp_loop_timer_cancel(&conn->timer);
}

static void conn_unmute(struct rp_http_conn *conn)
{
	if (!conn->io.is_muted)
		return;
	conn->io.is_muted = false;
	if (!conn->io.closing)
		http2_arm_keepalive(conn);
	http_io_post_flush(&conn->io);
}

void http2_drain(struct rp_http_conn *conn)
{
	if (conn->goaway != HTTP_GOAWAY_NONE)
		return;
	conn->goaway = HTTP_GOAWAY_NOTICE;
	conn_unmute(conn);
	(void)nghttp2_submit_shutdown_notice(conn->io.session);
	(void)nghttp2_submit_ping(conn->io.session, NGHTTP2_FLAG_NONE, NULL);
	http_io_post_flush(&conn->io);
}

static bool conn_is_turned_away(const struct rp_http_conn *conn)
{
	if (!conn->server->turns_away || conn->may_stay)
		return false;
	return !conn->is_unix && !rp_http_conn_is_on_peer_port(conn);
}

void http2_refuse(struct rp_http_conn *conn)
{
	conn->finishing = true;
	http_io_lost(&conn->io, -ECONNREFUSED, "the server turns gRPC clients away");
}

void http2_review_admission(struct rp_http_conn *conn)
{
	if (conn->io.dead)
		return;
	if (!conn_is_turned_away(conn)) {
		conn_unmute(conn);
	} else if (conn->io.is_muted) {
		/*
		 * The client has made a call without waiting for SETTINGS, as proxies do. A proxy
		 * passes a gRPC error on, and avoids the server only if the connection fails.
		 */
		http2_refuse(conn);
	} else {
		http2_drain(conn);
	}
}

static void conn_on_settings(struct rp_http_conn *conn, const nghttp2_settings *settings)
{
	for (size_t i = 0; i < settings->niv; i++) {
		if (settings->iv[i].settings_id != HTTP_SETTING_CHOOSES_SERVER)
			continue;
		conn->may_stay = true;
		http2_review_admission(conn);
	}
}

/* Handles a PING frame. An ack completes a keepalive ping, or the first step of a drain. */
static void conn_on_ping(struct rp_http_conn *conn, bool ack)
{
	if (!ack) {
		conn_on_client_ping(conn);
		return;
	}
	if (conn->ping_sent_ns != 0) {
		conn->ping_sent_ns = 0;
		http2_arm_keepalive(conn);
	}
	if (conn->goaway != HTTP_GOAWAY_NOTICE)
		return;
	/*
	 * The client has seen the first GOAWAY, so all earlier requests have arrived (RFC 9113,
	 * 6.8).
	 */
	conn->goaway = HTTP_GOAWAY_FINAL;
	(void)nghttp2_submit_goaway(conn->io.session, NGHTTP2_FLAG_NONE,
		nghttp2_session_get_last_proc_stream_id(conn->io.session), NGHTTP2_NO_ERROR, NULL,
		0);
}

/*
 * Handles the client's END_STREAM. A request with invalid trailers (RFC 9113, 8.1) or a wrong
 * Content-Length (8.1.1) is reset.
 */
static void conn_request_ended(struct http2_exchange *x)
{
	if (!x->reset && (x->malformed || exchange_length_wrong(x))) {
		http2_exchange_conn(x)->server->stats.requests_malformed++;
		exchange_abort(x, HTTP2_ABORT_MALFORMED);
		http2_exchange_reset(x, NGHTTP2_PROTOCOL_ERROR);
		return;
	}
	h2_stream_input_end(&x->stream);
}

static int conn_on_frame_recv(nghttp2_session *session, const nghttp2_frame *frame, void *user)
{
	struct rp_http_conn *conn = http_conn_of(user);
	struct http2_exchange *x = exchange_find(session, frame->hd.stream_id);
	bool end = frame->hd.flags & NGHTTP2_FLAG_END_STREAM;

	switch (frame->hd.type) {
	case NGHTTP2_HEADERS:
		if (!x)
			break;
		if (frame->headers.cat == NGHTTP2_HCAT_REQUEST)
			exchange_begin(x);
		else if (!end)
			exchange_abort(x, HTTP2_ABORT_UNEXPECTED_HEADERS);
		if (end)
			conn_request_ended(x);
		if (conn->io.is_muted)
			http2_review_admission(conn);
		break;
	case NGHTTP2_SETTINGS:
		conn_on_settings(conn, &frame->settings);
		break;
	case NGHTTP2_DATA:
		if (x && end)
			conn_request_ended(x);
		break;
	case NGHTTP2_PING:
		conn_on_ping(conn, frame->hd.flags & NGHTTP2_FLAG_ACK);
		break;
	default:
		break;
	}
	/*
	 * A few bytes of compressed headers can expand greatly, so the account is updated after
	 * every frame.
	 */
	http_account_update(conn);
	return conn->io.dead ? NGHTTP2_ERR_CALLBACK_FAILURE : 0;
}

static int conn_on_frame_send(nghttp2_session *session, const nghttp2_frame *frame, void *user)
{
	struct rp_http_conn *conn = http_conn_of(user);
	int32_t id = frame->hd.stream_id;
	struct http2_exchange *x = exchange_find(session, id);

	if (frame->hd.type == NGHTTP2_GOAWAY && frame->goaway.error_code != NGHTTP2_NO_ERROR &&
		frame->goaway.error_code != NGHTTP2_ENHANCE_YOUR_CALM)
		conn->io.end_error = -EPROTO;
	if (frame->hd.type != NGHTTP2_HEADERS && frame->hd.type != NGHTTP2_DATA)
		return 0;
	conn->ping_strikes = 0;
	/*
	 * If the response ends before the request, RST_STREAM tells the client to stop sending (RFC
	 * 9113, 8.1). Plain requests are exempt, because curl discards a response that is followed
	 * by a reset.
	 */
	if (x && !x->request && (frame->hd.flags & NGHTTP2_FLAG_END_STREAM) &&
		nghttp2_session_get_stream_remote_close(session, id) == 0)
		(void)nghttp2_submit_rst_stream(session, NGHTTP2_FLAG_NONE, id, x->reset_code);
	return 0;
}

/* nghttp2 allocates through these functions, so its streams and queued frames are counted. */

static void *conn_mem_malloc(size_t size, void *count)
{
	return http_heap_alloc(count, size);
}

static void conn_mem_free(void *p, void *count)
{
	http_heap_free(count, p);
}

static void *conn_mem_calloc(size_t items, size_t size, void *count)
{
	return size > 0 && items > SIZE_MAX / size ? NULL : http_heap_zalloc(count, items * size);
}

static void *conn_mem_realloc(void *p, size_t size, void *count)
{
	return http_heap_realloc(count, p, RP_MAX(size, (size_t)1));
}

static int conn_session_new(struct rp_http_conn *conn)
{
	const struct rp_http_limits *limits = &conn->server->config.limits;
	nghttp2_session_callbacks *callbacks;
	nghttp2_option *option = http_session_options_new();
	nghttp2_mem mem = {&conn->io.heap_bytes, conn_mem_malloc, conn_mem_free, conn_mem_calloc,
		conn_mem_realloc};
	int error;

	if (!option)
		return -ENOMEM;
	if (nghttp2_session_callbacks_new(&callbacks) != 0) {
		nghttp2_option_del(option);
		return -ENOMEM;
	}
	nghttp2_option_set_stream_reset_rate_limit(
		option, limits->stream_resets_burst, limits->stream_resets_rate);
	http_io_set_callbacks(callbacks);
	nghttp2_session_callbacks_set_on_begin_headers_callback(callbacks, conn_on_begin_headers);
	nghttp2_session_callbacks_set_on_header_callback(callbacks, conn_on_header);
	nghttp2_session_callbacks_set_on_frame_recv_callback(callbacks, conn_on_frame_recv);
	nghttp2_session_callbacks_set_on_frame_send_callback(callbacks, conn_on_frame_send);
	error = nghttp2_session_server_new3(&conn->io.session, callbacks, &conn->io, option, &mem);
	nghttp2_session_callbacks_del(callbacks);
	nghttp2_option_del(option);
	return error != 0 ? -ENOMEM : 0;
}

void http2_open(struct rp_http_conn *conn)
{
	const struct rp_http_limits *limits = &conn->server->config.limits;
	nghttp2_settings_entry settings[] = {
		{NGHTTP2_SETTINGS_MAX_CONCURRENT_STREAMS, limits->streams},
		{NGHTTP2_SETTINGS_INITIAL_WINDOW_SIZE, limits->stream_window_bytes},
		{NGHTTP2_SETTINGS_MAX_HEADER_LIST_SIZE, limits->header_bytes},
	};

	conn->mode = HTTP_CONN_HTTP2;
	conn->io.framing.left_bytes = HTTP_PREFACE_BYTES;
	if (conn_session_new(conn) < 0 ||
		http_io_submit_settings(&conn->io, settings, RP_ARRAY_SIZE(settings),
			limits->conn_window_bytes) != 0) {
		http_io_lost(&conn->io, -ENOMEM, "out of memory");
		return;
	}
	/*
	 * A gRPC client uses a connection only after the server's SETTINGS. A scraper or a browser
	 * sends its request at once, and so shows that it may stay.
	 */
	if (conn_is_turned_away(conn)) {
		conn->io.is_muted = true;
		rp_loop_timer_in(conn->io.loop, &conn->timer, CONN_MUTED_NS);
		return;
	}
	http2_arm_keepalive(conn);
	http_io_post_flush(&conn->io);
}
