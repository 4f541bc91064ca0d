/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Non-blocking reads and writes on one socket, with or without TLS. socket.h describes the
 * interface.
 */

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <unistd.h>

#include <api/http/socket.h>

int http_socket_open(struct http_socket *w, struct rp_loop *loop, int fd, uint32_t events,
	struct rp_tls_session *tls, rp_loop_fd_fn fn, void *ctx)
{
	int flags = fcntl(fd, F_GETFL), error;

	*w = (struct http_socket){.tls = tls};
	rp_loop_fd_setup(&w->watch, fn, ctx);
	if (flags < 0 || fcntl(fd, F_SETFL, flags | O_NONBLOCK) < 0)
		error = -errno;
	else
		error = rp_loop_fd_add(loop, &w->watch, fd, events);
	if (error < 0) {
		w->watch.fd = fd;
		http_socket_close(w);
	}
	return error;
}

void http_socket_close(struct http_socket *w)
{
	if (w->watch.fd < 0)
		return;
	rp_loop_fd_remove(&w->watch);
	close(w->watch.fd);
	w->watch.fd = -1;
	rp_tls_session_destroy(w->tls);
	w->tls = NULL;
	free(w->unsent);
	w->unsent = NULL;
	w->unsent_head = w->unsent_tail = 0;
}

/* Updates the epoll events to match the socket's flags. */
static void socket_watch(struct http_socket *w)
{
	uint32_t events =
		(w->input_paused || w->waiting ? 0 : EPOLLIN) | (w->blocked ? EPOLLOUT : 0);

	if (w->watch.loop)
		rp_loop_fd_modify(&w->watch, events);
}

void http_socket_pause_input(struct http_socket *w, bool hold)
{
	if (w->input_paused == hold || !w->watch.loop)
		return;
	w->input_paused = hold;
	socket_watch(w);
}

void http_socket_set_waiting(struct http_socket *w, bool waiting)
{
	if (w->waiting == waiting || !w->watch.loop)
		return;
	w->waiting = waiting;
	socket_watch(w);
}

static void socket_set_blocked(struct http_socket *w, bool blocked)
{
	if (w->blocked == blocked)
		return;
	w->blocked = blocked;
	socket_watch(w);
}

/* Sends until the kernel accepts no more. Returns the number of bytes sent, or -errno. */
static ssize_t socket_send(struct http_socket *w, const uint8_t *data, size_t length)
{
	size_t done = 0;

	while (done < length) {
		ssize_t n = send(w->watch.fd, data + done, length - done, MSG_NOSIGNAL);

		if (n < 0 && errno == EINTR)
			continue;
		if (n < 0 && (errno == EAGAIN || errno == EWOULDBLOCK))
			break;
		if (n < 0)
			return -errno;
		w->writes++;
		done += (size_t)n;
	}
	w->bytes_out += done;
	return (ssize_t)done;
}

/* Sends pending ciphertext. Plaintext counts as sent only when no ciphertext remains. */
static int socket_flush_tls(struct http_socket *w)
{
	struct rp_span out = rp_tls_pending(w->tls);
	ssize_t n;

	if (out.length > 0) {
		n = socket_send(w, out.data, out.length);
		if (n < 0)
			return (int)n;
		rp_tls_sent(w->tls, (size_t)n);
		if ((size_t)n < out.length) {
			socket_set_blocked(w, true);
			return 0;
		}
	}
	socket_set_blocked(w, false);
	w->plain_sent = w->plain_total;
	return 0;
}

int http_socket_flush(struct http_socket *w)
{
	size_t length = w->unsent_tail - w->unsent_head;
	ssize_t n;

	if (w->tls)
		return socket_flush_tls(w);
	if (length > 0) {
		n = socket_send(w, w->unsent + w->unsent_head, length);
		if (n < 0)
			return (int)n;
		w->unsent_head += (size_t)n;
		w->plain_sent += (size_t)n;
		if ((size_t)n < length)
			return 0;
		free(w->unsent);
		w->unsent = NULL;
		w->unsent_head = w->unsent_tail = 0;
	}
	socket_set_blocked(w, false);
	return 0;
}

/* Appends to the unsent output and waits for EPOLLOUT. Returns 0 or -ENOMEM. */
static int socket_buffer(struct http_socket *w, const uint8_t *data, size_t length)
{
	size_t have = w->unsent_tail - w->unsent_head;
	uint8_t *unsent = malloc(have + length);

	if (!unsent)
		return -ENOMEM;
	if (have > 0)
		memcpy(unsent, w->unsent + w->unsent_head, have);
	memcpy(unsent + have, data, length);
	free(w->unsent);
	w->unsent = unsent;
	w->unsent_head = 0;
	w->unsent_tail = have + length;
	socket_set_blocked(w, true);
	return 0;
}

int http_socket_write(struct http_socket *w, const uint8_t *data, size_t length)
{
	ssize_t n = 0;

	if (length == 0)
		return 0;
	w->plain_total += length;
	if (w->tls) {
		n = rp_tls_write(w->tls, data, length);
		if (n < 0)
			return (int)n;
		return w->blocked ? 0 : socket_flush_tls(w);
	}
	if (!w->blocked) {
		n = socket_send(w, data, length);
		if (n < 0)
			return (int)n;
		w->plain_sent += (size_t)n;
	}
	return (size_t)n < length ? socket_buffer(w, data + n, length - (size_t)n) : 0;
}

ssize_t http_socket_read(struct http_socket *w, uint8_t *out, size_t size)
{
	uint8_t cipher[RP_TLS_IN_BYTES / 2];

	for (;;) {
		bool tls = w->tls != NULL;
		ssize_t n;

		if (tls) {
			n = rp_tls_read(w->tls, out, size);
			if (n != -EAGAIN)
				return n;
		}
		do
			n = recv(w->watch.fd, tls ? cipher : out, tls ? sizeof(cipher) : size, 0);
		while (n < 0 && errno == EINTR);
		if (n < 0)
			return errno == EWOULDBLOCK ? -EAGAIN : -errno;
		w->bytes_in += (uint64_t)n;
		if (!tls || n == 0)
			return n;
		/*
		 * rp_tls_read() has emptied the session's input buffer, so the session accepts all
		 * `n` bytes.
		 */
		(void)rp_tls_feed(w->tls, cipher, (size_t)n);
	}
}

void http_socket_shutdown(struct http_socket *w)
{
	if (w->watch.fd < 0 || w->shared)
		return;
	if (w->tls) {
		rp_tls_close(w->tls);
		(void)socket_flush_tls(w);
	}
	(void)shutdown(w->watch.fd, SHUT_WR);
}
