/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The operations on a server connection that services and the two HTTP versions share: accessors
 * and requests to close. conn_driver.c creates and destroys connections.
 */

#include <errno.h>
#include <fcntl.h>

#include "http_priv.h"

/* The time allowed for writing the last output of a closing connection. */
#define CONN_FINISH_NS (10 * RP_NS_PER_S)

void http_conn_finish(struct rp_http_conn *conn)
{
	conn->finishing = true;
	conn->io.closing = true;
	rp_loop_timer_in(conn->io.loop, &conn->timer, CONN_FINISH_NS);
	http_io_post_flush(&conn->io);
}

void http_conn_set_waiting(struct rp_http_conn *conn, bool is_waiting)
{
	struct rp_loop *loop = conn->io.loop;

	http_socket_set_waiting(&conn->io.socket, is_waiting);
	/* The timer has another purpose by now. */
	if (conn->mode != HTTP_CONN_SNIFF || conn->io.closing || conn->io.dead)
		return;
	if (is_waiting)
		rp_login_clock_stop(&conn->login_clock, rp_loop_now_ns(loop));
	else
		rp_login_clock_resume(&conn->login_clock, rp_loop_now_ns(loop));
	rp_loop_timer_at(loop, &conn->timer, rp_login_clock_deadline(&conn->login_clock));
}

void rp_http_conn_set_user(struct rp_http_conn *conn, void *user, void (*on_close)(void *user))
{
	conn->user = user;
	conn->on_close = on_close;
}

void *rp_http_conn_user(const struct rp_http_conn *conn)
{
	return conn->user;
}

const char *rp_http_conn_peer(const struct rp_http_conn *conn)
{
	return conn->peer;
}

bool rp_http_conn_is_tls(const struct rp_http_conn *conn)
{
	return conn->io.socket.tls || conn->handshake;
}

bool rp_http_conn_is_local(const struct rp_http_conn *conn)
{
	return conn->local;
}

const char *rp_http_conn_peer_cn(const struct rp_http_conn *conn)
{
	return conn->io.socket.tls ? rp_tls_peer_cn(conn->io.socket.tls) : NULL;
}

bool rp_http_conn_is_on_peer_port(const struct rp_http_conn *conn)
{
	return conn->listener >= 0 && conn->listener < 64 &&
	       (conn->server->peer_listeners >> conn->listener & 1);
}

int rp_http_conn_listener(const struct rp_http_conn *conn)
{
	return conn->listener;
}

uint64_t rp_http_conn_heard_ns(const struct rp_http_conn *conn)
{
	return conn->io.last_input_ns;
}

void rp_http_conn_ping(struct rp_http_conn *conn)
{
	if (conn->mode != HTTP_CONN_HTTP2 || conn->io.dead)
		return;
	if (conn->service_ping_ns > conn->io.last_input_ns)
		return;
	conn->service_ping_ns = rp_loop_now_ns(conn->io.loop);
	(void)nghttp2_submit_ping(conn->io.session, NGHTTP2_FLAG_NONE, NULL);
	http_io_post_flush(&conn->io);
}

int rp_http_conn_dup_socket(struct rp_http_conn *conn)
{
	int fd = fcntl(conn->io.socket.watch.fd, F_DUPFD_CLOEXEC, 0);

	if (fd < 0)
		return -errno;
	conn->io.socket.shared = true;
	return fd;
}

void rp_http_conn_close(struct rp_http_conn *conn)
{
	/*
	 * A task destroys the connection, because the caller may be running inside the connection's
	 * input.
	 */
	conn->finishing = true;
	http_io_lost(&conn->io, 0, "closed by the server");
}
