/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * A non-blocking stream socket with optional TLS. Callers read and write plaintext. The socket
 * buffers output that the kernel does not accept, and counts the plaintext that has reached the
 * kernel, so that io.c can report when a particular message has been written.
 *
 * All functions run on the thread of the event loop.
 */

#include <sys/types.h>

#include <base/loop/loop.h>
#include <base/tls/tls.h>

struct http_socket {
	struct rp_loop_fd watch;    /**< `watch.fd` is -1 while the socket is closed. */
	struct rp_tls_session *tls; /**< NULL without TLS. A TLS session buffers its own output. */
	uint8_t *unsent;	    /**< Plaintext that the kernel has not accepted yet. */
	size_t unsent_head, unsent_tail;
	bool blocked;	   /**< The kernel accepts no more output until EPOLLOUT. */
	bool input_paused; /**< Reading is paused for backpressure. */
	bool waiting;	   /**< Reading is paused until the connection's next time slice. */
	/** A duplicate descriptor decides when the peer sees the end of the stream. */
	bool shared;
	uint64_t plain_total; /**< Plaintext bytes passed to http_socket_write(). */
	uint64_t plain_sent;  /**< The part of `plain_total` that has reached the kernel. */
	uint64_t bytes_in, bytes_out, writes; /**< Statistics of recv() and send(). */
};

/**
 * Makes `fd` non-blocking and adds it to the loop. The socket owns `fd` and `tls` from now on, and
 * releases both on failure.
 * @param events The initial epoll events, which are reported to `fn` with `ctx`.
 * @return 0 or -errno.
 */
int http_socket_open(struct http_socket *w, struct rp_loop *loop, int fd, uint32_t events,
	struct rp_tls_session *tls, rp_loop_fd_fn fn, void *ctx);

/**
 * Closes the descriptor and frees the TLS session and the unsent output. A second call is a no-op.
 */
void http_socket_close(struct http_socket *w);

/**
 * Reads up to `size` bytes of plaintext. Reading can produce TLS output, so flush afterwards.
 * @return The number of bytes, 0 at the end of the stream, -EAGAIN, or another -errno.
 */
ssize_t http_socket_read(struct http_socket *w, uint8_t *out, size_t size);

/** Sends `data` and buffers the part that the kernel does not accept. Returns 0 or -errno. */
int http_socket_write(struct http_socket *w, const uint8_t *data, size_t length);

/** Sends buffered output. Returns 0 or -errno; `blocked` stays set if some output remains. */
int http_socket_flush(struct http_socket *w);

/** Stops or resumes polling for input, to apply backpressure to the peer. */
void http_socket_pause_input(struct http_socket *w, bool hold);

/** Stops or resumes polling for input while the connection waits for a time slice. */
void http_socket_set_waiting(struct http_socket *w, bool waiting);

/** Sends TLS close_notify and a FIN, ignoring errors. A `shared` socket is left alone. */
void http_socket_shutdown(struct http_socket *w);

/** Returns the buffered bytes that the kernel has not accepted; with TLS, ciphertext bytes. */
static inline size_t http_socket_unsent_bytes(const struct http_socket *w)
{
	return w->tls ? rp_tls_pending(w->tls).length : w->unsent_tail - w->unsent_head;
}
