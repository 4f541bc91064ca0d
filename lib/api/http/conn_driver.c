/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Drives a server connection from accept to destruction.
 *
 * A new connection first detects its HTTP version. This file then routes the events of the I/O
 * engine to http1.c or http2.c, runs the connection's timers, and updates the server's statistics
 * and the caller's account.
 */

#include <errno.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <unistd.h>

#include <base/util/assert.h>
#include <base/util/log.h>
#include "handshake_priv.h"
#include "liveness_priv.h"
#include "http_priv.h"

/* An HTTP/1.1 connection is closed after this long without a request. */
#define CONN_HTTP1_IDLE_NS (75 * RP_NS_PER_S)
/* The time that the client has to close its side after the server has closed. */
#define CONN_LINGER_NS RP_NS_PER_S

static void conn_open_http1(struct rp_http_conn *conn)
{
	conn->mode = HTTP_CONN_HTTP1;
	if (http1_open(conn) < 0)
		http_io_lost(&conn->io, -ENOMEM, "out of memory");
	else
		rp_loop_timer_in(conn->io.loop, &conn->timer, CONN_HTTP1_IDLE_NS);
}

/* ---- callbacks of the I/O engine ---- */

static void conn_input(struct http_io *io, const uint8_t *data, size_t length);

/*
 * Selects the HTTP version by ALPN or, without ALPN, by comparing the first bytes with the HTTP/2
 * preface. The collected bytes are then replayed to that version's parser.
 */
static void conn_sniff(struct rp_http_conn *conn, const uint8_t *data, size_t length)
{
	const char *alpn = conn->io.socket.tls ? rp_tls_alpn(conn->io.socket.tls) : NULL;
	size_t n = RP_MIN(length, sizeof(conn->sniff) - conn->sniff_have), have;
	uint8_t first[sizeof(conn->sniff)];

	memcpy(conn->sniff + conn->sniff_have, data, n);
	conn->sniff_have += n;
	have = conn->sniff_have;
	memcpy(first, conn->sniff, have);
	if (alpn && strcmp(alpn, "h2") == 0)
		http2_open(conn);
	else if (alpn || memcmp(first, HTTP_PREFACE, have) != 0)
		conn_open_http1(conn);
	else if (have == HTTP_PREFACE_BYTES)
		http2_open(conn);
	else
		return;
	if (!conn->io.dead)
		conn_input(&conn->io, first, have);
	if (length > n && !conn->io.dead)
		conn_input(&conn->io, data + n, length - n);
}

static void conn_input(struct http_io *io, const uint8_t *data, size_t length)
{
	struct rp_http_conn *conn = http_conn_of(io);

	switch (conn->mode) {
	case HTTP_CONN_SNIFF:
		conn_sniff(conn, data, length);
		break;
	case HTTP_CONN_HTTP2:
		http_io_input(io, data, length);
		break;
	case HTTP_CONN_HTTP1:
		rp_loop_timer_in(io->loop, &conn->timer, CONN_HTTP1_IDLE_NS);
		http1_input(conn, data, length);
		break;
	}
}

static bool conn_ended(struct http_io *io)
{
	struct rp_http_conn *conn = http_conn_of(io);

	return conn->mode == HTTP_CONN_HTTP1 && http1_input_ended(conn);
}

/* Adds the connection's activity since the previous call to the server's statistics. */
static void conn_update_stats(struct rp_http_conn *conn)
{
	struct http_stats *st = &conn->server->stats;
	struct http_io *io = &conn->io;
	uint64_t out = io->socket.watch.fd >= 0 ? http_io_queued_bytes(io) : 0;

	st->received_bytes += io->socket.bytes_in - conn->bytes_in;
	st->sent_bytes += io->socket.bytes_out - conn->bytes_out;
	st->socket_writes += io->socket.writes - conn->writes;
	st->messages_in += io->messages_in - conn->messages_in;
	st->messages_out += io->messages_out - conn->messages_out;
	conn->bytes_in = io->socket.bytes_in;
	conn->bytes_out = io->socket.bytes_out;
	conn->writes = io->socket.writes;
	conn->messages_in = io->messages_in;
	conn->messages_out = io->messages_out;
	st->request_buffer_bytes += io->in_bytes - conn->in_reported;
	conn->in_reported = io->in_bytes;
	st->response_buffer_bytes += out - conn->out_reported;
	conn->out_reported = out;
}

static void conn_want_work(struct http_io *io)
{
	struct rp_http_conn *conn = http_conn_of(io);

	/* A closing connection only discards its input. */
	if (conn->handshake && !io->closing)
		http_handshake_continue(conn);
	else
		http_turn_input(conn);
}

static void conn_flush(void *ctx)
{
	struct rp_http_conn *conn = ctx;

	http_io_flush(&conn->io, http_turn_deadline_ns(conn));
}

static void conn_want_flush(struct http_io *io)
{
	struct rp_http_conn *conn = http_conn_of(io);

	rp_http_work_run(&conn->flush_work, conn, conn_flush, conn);
}

static void conn_resume(struct http_io *io)
{
	if (http_conn_of(io)->http1)
		http1_resume(http_conn_of(io));
}

static void conn_worked(struct http_io *io)
{
	http_account_update(http_conn_of(io));
}

static void conn_before_flush(struct http_io *io)
{
	struct rp_http_conn *conn = http_conn_of(io);
	struct rp_list *n;

	while ((n = rp_list_pop_front(&conn->headers_due)) != NULL)
		conn->server->protocol->submit_headers(
			rp_list_entry(n, struct http2_exchange, due_node));
	if (conn->mode == HTTP_CONN_HTTP1)
		http1_flush(conn);
}

static void conn_after_flush(struct http_io *io)
{
	struct rp_http_conn *conn = http_conn_of(io);

	if (conn->mode == HTTP_CONN_HTTP1 && conn->http1)
		http1_after_flush(conn);
	conn_update_stats(conn);
	http_account_update(conn);
}

static void conn_linger(struct http_io *io)
{
	rp_loop_timer_in(io->loop, &http_conn_of(io)->timer, CONN_LINGER_NS);
}

/* Returns true if an error says only that the client has not answered. */
static bool is_timeout(int error)
{
	return error == -ETIMEDOUT || error == -EHOSTDOWN || error == -EHOSTUNREACH ||
	       error == -ENETUNREACH;
}

/* Counts the cause of the close, and schedules the connection's destruction. */
static void conn_lost(struct http_io *io, int error, const char *reason)
{
	struct rp_http_conn *conn = http_conn_of(io);
	struct http_stats *st = &conn->server->stats;

	if (error == -EACCES || (error == -EPROTO && io->socket.tls && !io->session))
		st->conns_closed_tls++;
	else if (error == -EPROTO)
		st->conns_closed_protocol++;
	else if (error == -EHOSTDOWN)
		st->conns_closed_host_lost++;
	else if (error == -ETIMEDOUT)
		st->conns_closed_timeout++;
	else if (conn->too_many_pings)
		st->conns_closed_pings++;
	else if (conn->finishing)
		st->conns_closed_local++;
	else
		st->conns_closed_peer++;
	conn->is_dropped = conn->finishing || is_timeout(error);
	RP_LOG(RP_LOG_GRPC, RP_LOG_DEBUG, "connection from client %s closed: %s", conn->peer,
		reason);
	rp_loop_task_post(io->loop, &conn->close_task);
}

static const struct http_io_ops conn_ops = {
	.message = http2_on_message,
	.body = http2_on_body,
	.half_closed = http2_on_half_closed,
	.bad_input = http2_on_bad_input,
	.trailers = http2_on_trailers,
	.space = http2_on_space,
	.written = http2_on_written,
	.stream_closed = http2_on_closed,
	.before_flush = conn_before_flush,
	.after_flush = conn_after_flush,
	.input = conn_input,
	.ended = conn_ended,
	.linger = conn_linger,
	.lost = conn_lost,
	.want_work = conn_want_work,
	.want_flush = conn_want_flush,
	.resume = conn_resume,
	.worked = conn_worked,
};

/* ---- timers and life cycle ---- */

/*
 * Handles the connection's main timer. Depending on the state, the timer limits the close, the
 * handshake, the wait of a muted connection or HTTP/1.1 idleness, or drives the HTTP/2 keepalive
 * ping.
 */
static void conn_on_timer(void *ctx)
{
	struct rp_http_conn *conn = ctx;
	const struct rp_http_config *config = &conn->server->config;
	uint64_t now = rp_loop_now_ns(conn->io.loop);

	if (conn->io.closing) {
		http_io_lost(&conn->io, conn->io.end_error, "connection ended");
		return;
	}
	if (conn->io.is_muted) {
		http2_refuse(conn);
		return;
	}
	if (conn->mode == HTTP_CONN_SNIFF || (conn->mode == HTTP_CONN_HTTP1 && !conn->http1) ||
		(conn->mode == HTTP_CONN_HTTP1 && !http1_responding(conn))) {
		http_io_lost(&conn->io, -ETIMEDOUT, "timed out waiting for a request");
		return;
	}
	if (conn->mode == HTTP_CONN_HTTP1) {
		rp_loop_timer_in(conn->io.loop, &conn->timer, CONN_HTTP1_IDLE_NS);
		return;
	}
	if (conn->ping_sent_ns != 0 && conn->io.last_input_ns < conn->ping_sent_ns) {
		http_io_lost(&conn->io, -ETIMEDOUT, "keepalive ping timed out");
		return;
	}
	conn->ping_sent_ns = 0;
	if (now - conn->io.last_input_ns < config->ping_interval_ns) {
		http2_arm_keepalive(conn);
		return;
	}
	conn->ping_sent_ns = now;
	(void)nghttp2_submit_ping(conn->io.session, NGHTTP2_FLAG_NONE, NULL);
	http_io_post_flush(&conn->io);
	rp_loop_timer_in(conn->io.loop, &conn->timer, config->ping_timeout_ns);
}

/* Closes the connection if the client's host has stopped acknowledging TCP segments. */
static void conn_on_liveness_timer(void *ctx)
{
	struct rp_http_conn *conn = ctx;
	uint64_t timeout_ns = conn->server->config.keepalive_timeout_ns;
	uint64_t next_ns = http_liveness_check(conn->io.socket.watch.fd, timeout_ns);

	if (next_ns > 0) {
		rp_loop_timer_in(conn->io.loop, &conn->liveness_timer, next_ns);
		return;
	}
	RP_LOG(RP_LOG_GRPC, RP_LOG_INFO,
		"client %s has not answered for %u s (keepalive.timeout_s); closing its connection",
		conn->peer, (unsigned)(timeout_ns / RP_NS_PER_S));
	http_io_lost(&conn->io, -EHOSTDOWN, "the client's host does not respond");
}

static void conn_start_liveness(struct rp_http_conn *conn, int fd)
{
	const struct rp_http_config *config = &conn->server->config;

	rp_loop_timer_setup(&conn->liveness_timer, conn_on_liveness_timer, conn);
	if (config->keepalive_timeout_ns > 0 && http_liveness_enable(fd, config->keepalive_idle_ns,
							config->keepalive_timeout_ns) == 0)
		rp_loop_timer_in(
			conn->io.loop, &conn->liveness_timer, config->keepalive_timeout_ns);
}

static enum http_close_reason conn_close_reason(const struct rp_http_conn *conn)
{
	return conn->is_dropped ? HTTP_CLOSED_DROPPED : HTTP_CLOSED_LOST;
}

/*
 * Cancels the streams of an ended connection for a slice. Destroys the connection after the last
 * stream.
 */
static void conn_close_step(void *ctx)
{
	struct rp_http_conn *conn = ctx;

	conn->close_reason = conn_close_reason(conn);
	if (http_io_close_some_streams(&conn->io, NGHTTP2_CANCEL, http_turn_deadline_ns(conn)))
		http_conn_destroy(conn, conn->close_reason);
	else
		rp_loop_task_post(conn->io.loop, &conn->close_task);
}

static void conn_on_close(void *ctx)
{
	struct rp_http_conn *conn = ctx;
	/* No account counts the descriptor and the memory of an evicted connection. */
	bool is_urgent = !conn->account.caller || conn->handshake;

	/* Even a single stream can have thousands of messages, so streams end in turns. */
	if (is_urgent && conn->io.stream_count == 0) {
		http_conn_destroy(conn, conn_close_reason(conn));
		return;
	}
	/*
	 * The kernel needs long to close a socket with full buffers, so that waits for a turn too.
	 */
	if (is_urgent)
		http_socket_close(&conn->io.socket);
	else
		rp_loop_fd_remove(&conn->io.socket.watch);
	rp_loop_timer_cancel(&conn->timer);
	rp_loop_timer_cancel(&conn->liveness_timer);
	rp_http_work_run(&conn->close_work, conn, conn_close_step, conn);
}

/*
 * Describes the client for the log. A client on a unix socket has no address, but has an account.
 */
static void conn_name_peer(struct rp_http_conn *conn, int fd, const struct http_addr *peer)
{
	struct ucred account;
	socklen_t length = sizeof(account);

	if (conn->is_unix && getsockopt(fd, SOL_SOCKET, SO_PEERCRED, &account, &length) == 0)
		snprintf(conn->peer, sizeof(conn->peer), "unix (uid %u)", (unsigned)account.uid);
	else
		http_addr_format(peer, conn->peer);
}

int http_conn_new(struct http_server *server, int fd, const struct http_addr *peer, int listener,
	bool trusted, struct rp_tls_config *tls)
{
	struct rp_http_conn *conn = calloc(1, sizeof(*conn));
	int error, one = 1;

	if (tls && !server->handshakes)
		server->handshakes = http_handshakes_new(server);
	if (!conn || (tls && !server->handshakes)) {
		free(conn);
		close(fd);
		return -ENOMEM;
	}
	conn->server = server;
	conn->listener = listener;
	rp_list_init(&conn->headers_due);
	rp_loop_timer_setup(&conn->timer, conn_on_timer, conn);
	rp_loop_task_setup(&conn->close_task, conn_on_close, conn);
	conn->local = http_addr_is_local(peer);
	conn->is_unix = peer->sa.ss_family == AF_UNIX;
	conn_name_peer(conn, fd, peer);
	http_io_init(&conn->io, server->loop, &conn_ops);
	conn->io.in_bytes_max = server->config.limits.conn_in_bytes;
	conn->io.in_window_bytes = server->config.limits.conn_window_bytes;
	/*
	 * The I/O engine batches writes, so Nagle's algorithm would only add delay. The call fails
	 * harmlessly on a unix socket.
	 */
	(void)setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &one, sizeof(one));
	error = http_socket_open(
		&conn->io.socket, server->loop, fd, EPOLLIN, NULL, http_io_on_events, &conn->io);
	if (error < 0) {
		free(conn);
		return error;
	}
	if (tls)
		http_handshake_open(conn, tls);
	conn_start_liveness(conn, fd);
	rp_list_push_back(&server->conns, &conn->node);
	server->stats.conns_accepted++;
	server->stats.conns_open++;
	rp_login_clock_start(&conn->login_clock, server->config.handshake_timeout_ns,
		rp_loop_now_ns(server->loop));
	rp_loop_timer_at(server->loop, &conn->timer, rp_login_clock_deadline(&conn->login_clock));
	if (http_account_open(conn, peer, trusted) < 0)
		http_io_lost(&conn->io, -ENOMEM, "out of memory");
	return 0;
}

void http_conn_destroy(struct rp_http_conn *conn, enum http_close_reason why)
{
	struct http_server *server = conn->server;

	conn->close_reason = why;
	conn->io.dead = true;
	http_account_close(conn);
	http_handshake_close(conn);
	http_io_close_streams(&conn->io, NGHTTP2_CANCEL);
	http1_close(conn);
	conn_update_stats(conn);
	http_io_release(&conn->io);
	conn_update_stats(conn); /* This second update removes the freed buffers from the gauges. */
	rp_loop_timer_cancel(&conn->timer);
	rp_loop_timer_cancel(&conn->liveness_timer);
	rp_loop_task_cancel(&conn->close_task);
	rp_http_work_cancel(&conn->flush_work);
	rp_http_work_cancel(&conn->close_work);
	http_turn_leave(conn);
	rp_list_unlink(&conn->node);
	server->stats.conns_open--;
	if (conn->on_close)
		conn->on_close(conn->user);
	free(conn);
}

void http_conn_evict(struct rp_http_conn *conn)
{
	struct rp_list *n;

	rp_http_conn_close(conn);
	/* A connection that has ended earlier may still have its descriptor. */
	rp_loop_task_post(conn->io.loop, &conn->close_task);
	rp_list_foreach (n, &conn->io.streams)
		h2_stream_drop_output(rp_list_entry(n, struct h2_stream, node));
	if (conn->http1)
		http1_drop_output(conn);
}

void http_conn_drain(struct rp_http_conn *conn)
{
	if (conn->io.dead)
		return;
	switch (conn->mode) {
	case HTTP_CONN_SNIFF:
		http_conn_finish(conn);
		break;
	case HTTP_CONN_HTTP2:
		http2_drain(conn);
		break;
	case HTTP_CONN_HTTP1:
		if (http1_idle(conn))
			http_conn_finish(conn);
		break;
	}
}

void http_conn_stop(struct rp_http_conn *conn)
{
	if (conn->io.dead)
		return;
	http2_abort_all(conn);
	if (conn->mode == HTTP_CONN_HTTP2)
		(void)nghttp2_submit_goaway(conn->io.session, NGHTTP2_FLAG_NONE,
			nghttp2_session_get_last_proc_stream_id(conn->io.session), NGHTTP2_NO_ERROR,
			NULL, 0);
	http_conn_finish(conn);
}
