/* SPDX-License-Identifier: Apache-2.0 */

/* Runs the TLS handshakes of a server on a pool of threads; see handshake_priv.h. */

#include <errno.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/eventfd.h>
#include <unistd.h>

#include <base/loop/pool.h>
#include <base/tls/backlog.h>
#include <base/util/alloc.h>
#include "handshake_priv.h"
#include "http_priv.h"

#define STEPS_PER_THREAD 2
/* The most connections that one loop iteration takes from the backlog. */
#define TURNS_MAX 64

struct http_handshakes {
	struct http_server *server;
	struct rp_tls_backlog backlog;
	struct rp_pool *pool;
	struct rp_loop_fd finished; /* The eventfd of the pool. */
	struct rp_loop_timer timer; /* Starts the steps that wait. */
};

struct http_handshake {
	struct rp_http_conn *conn; /* NULL if the connection has ended during a step. */
	struct rp_tls_config *tls; /* The newest configuration of the listener. */
	struct rp_tls_waiter waiter;
	bool is_running;

	/* While a step is running, the fields below belong to the pool. */
	struct rp_pool_task task;
	struct rp_tls_session *session;
	int rc;
};

static void handshake_run(struct rp_pool_task *task)
{
	struct http_handshake *h = RP_CONTAINER_OF(task, struct http_handshake, task);

	h->rc = rp_tls_handshake(h->session);
}

static void handshake_free(struct http_handshake *h)
{
	rp_tls_session_destroy(h->session);
	rp_tls_config_unref(h->tls);
	free(h);
}

/* ---- Before a step ---- */

static bool handshake_client_has_left(const struct rp_http_conn *conn)
{
	struct pollfd end = {.fd = conn->io.socket.watch.fd, .events = POLLRDHUP};

	return poll(&end, 1, 0) == 1;
}

/* Moves input from the socket to the session. Returns as http_socket_read() does. */
static ssize_t handshake_feed(struct http_handshake *h)
{
	/* rp_tls_feed() takes all of this, because the session has run out of ciphertext. */
	uint8_t ciphertext[RP_TLS_IN_BYTES / 2];
	bool is_first = h->waiter.steps == 0;
	ssize_t n;

	/* At a later step, a request may precede the end of the input. */
	if (is_first && handshake_client_has_left(h->conn))
		return 0;
	n = http_socket_read(&h->conn->io.socket, ciphertext, sizeof(ciphertext));
	if (n <= 0)
		return n;
	if (is_first) {
		h->session = rp_tls_session_new(h->tls, NULL, (struct rp_span){0});
		if (!h->session)
			return -ENOMEM;
		h->conn->server->stats.tls_handshakes++;
	}
	(void)rp_tls_feed(h->session, ciphertext, (size_t)n);
	return n;
}

static void handshake_start_step(struct http_handshakes *all, struct http_handshake *h)
{
	struct rp_http_conn *conn = h->conn;
	bool is_ending = conn->io.dead || conn->io.closing;
	ssize_t n = is_ending ? -EAGAIN : handshake_feed(h);

	if (n == -EAGAIN) {
		http_conn_set_waiting(conn, false);
		return;
	}
	if (n <= 0) {
		http_io_lost(&conn->io, (int)n, n == 0 ? "closed by peer" : strerror((int)-n));
		return;
	}
	h->waiter.steps++;
	h->is_running = true;
	rp_pool_submit(all->pool, &h->task);
	http_io_post_flush(&conn->io); /* The flush updates the connection's account. */
}

static void handshakes_start_steps(void *ctx)
{
	struct http_handshakes *all = ctx;
	struct rp_loop *loop = all->server->loop;

	for (unsigned i = 0; i < TURNS_MAX; i++) {
		struct rp_tls_waiter *waiter;

		if (!rp_pool_has_space(all->pool))
			return;
		waiter = rp_tls_backlog_next(&all->backlog, rp_loop_now_ns(loop));
		if (!waiter)
			return;
		handshake_start_step(all, RP_CONTAINER_OF(waiter, struct http_handshake, waiter));
	}
	rp_loop_timer_in(loop, &all->timer, 0);
}

/* ---- After a step ---- */

/* Sends the server's flight of a handshake that needs further input. */
static void handshake_send_flight(struct http_handshake *h)
{
	struct rp_span flight = rp_tls_pending(h->session);
	int error = http_socket_write(&h->conn->io.socket, flight.data, flight.length);

	rp_tls_sent(h->session, flight.length);
	if (error < 0)
		http_io_lost(&h->conn->io, error, strerror(-error));
}

/*
 * Passes the session of a handshake that has succeeded or failed to the socket. The next read
 * then finds the first request or the failure, and sends the session's remaining output.
 */
static void handshake_hand_over(struct http_handshake *h)
{
	struct rp_http_conn *conn = h->conn;

	(void)rp_tls_session_recheck(h->session, h->tls);
	conn->io.socket.tls = h->session;
	h->session = NULL;
	http_handshake_close(conn);
	http_io_post_work(&conn->io);
}

static void handshake_end_step(struct http_handshake *h)
{
	h->is_running = false;
	if (!h->conn) {
		handshake_free(h);
		return;
	}
	http_conn_set_waiting(h->conn, false);
	if (h->conn->io.dead || h->conn->io.closing)
		return;
	if (h->rc == -EAGAIN)
		handshake_send_flight(h);
	else
		handshake_hand_over(h);
}

static void handshakes_end_steps(struct http_handshakes *all)
{
	for (struct rp_pool_task *t = rp_pool_take(all->pool); t; t = rp_pool_take(all->pool))
		handshake_end_step(RP_CONTAINER_OF(t, struct http_handshake, task));
}

static void handshakes_on_finished(void *ctx, uint32_t events)
{
	struct http_handshakes *all = ctx;
	eventfd_t count;

	(void)eventfd_read(all->finished.fd, &count);
	handshakes_end_steps(all);
	handshakes_start_steps(all);
}

/* ---- Connections ---- */

void http_handshake_open(struct rp_http_conn *conn, struct rp_tls_config *tls)
{
	conn->handshake = rp_zalloc(sizeof(*conn->handshake));
	conn->handshake->conn = conn;
	conn->handshake->tls = rp_tls_config_ref(tls);
}

void http_handshake_close(struct rp_http_conn *conn)
{
	struct http_handshake *h = conn->handshake;

	if (!h)
		return;
	conn->handshake = NULL;
	h->conn = NULL;
	rp_tls_backlog_remove(&conn->server->handshakes->backlog, &h->waiter);
	if (!h->is_running)
		handshake_free(h);
}

void http_handshake_continue(struct rp_http_conn *conn)
{
	struct http_handshakes *all = conn->server->handshakes;
	struct rp_loop *loop = conn->server->loop;

	if (conn->handshake->is_running)
		return;
	http_conn_set_waiting(conn, true);
	rp_tls_backlog_add(&all->backlog, &conn->handshake->waiter, conn->account.address_key,
		rp_loop_now_ns(loop));
	if (!rp_loop_timer_armed(&all->timer))
		rp_loop_timer_in(loop, &all->timer, 0);
}

void http_handshake_set_tls(struct rp_http_conn *conn, struct rp_tls_config *tls)
{
	struct rp_tls_config *old = conn->handshake->tls;

	conn->handshake->tls = rp_tls_config_ref(tls);
	rp_tls_config_unref(old);
}

bool http_handshake_has_session(const struct rp_http_conn *conn)
{
	return conn->handshake && conn->handshake->waiter.steps > 0;
}

/* ---- The server ---- */

struct http_handshakes *http_handshakes_new(struct http_server *server)
{
	const struct rp_pool_config config = {
		.name = "rp-https",
		.run = handshake_run,
		.tasks_per_thread = STEPS_PER_THREAD,
		.event_fd = eventfd(0, EFD_NONBLOCK | EFD_CLOEXEC),
	};
	struct http_handshakes *all;
	int error;

	if (config.event_fd < 0)
		return NULL;
	all = rp_zalloc(sizeof(*all));
	all->server = server;
	rp_loop_fd_setup(&all->finished, handshakes_on_finished, all);
	error = rp_loop_fd_add(server->loop, &all->finished, config.event_fd, EPOLLIN);
	if (error < 0) {
		close(config.event_fd);
		free(all);
		errno = -error;
		return NULL;
	}
	all->pool = rp_pool_new(&config);
	rp_tls_backlog_init(&all->backlog);
	rp_loop_timer_setup(&all->timer, handshakes_start_steps, all);
	return all;
}

void http_handshakes_destroy(struct http_handshakes *all)
{
	int event_fd;

	if (!all)
		return;
	event_fd = all->finished.fd;
	rp_pool_stop(all->pool);
	handshakes_end_steps(all);
	rp_pool_destroy(all->pool);
	rp_tls_backlog_free(&all->backlog);
	rp_loop_timer_cancel(&all->timer);
	rp_loop_fd_remove(&all->finished);
	close(event_fd);
	free(all);
}
