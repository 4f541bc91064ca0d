/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The connection of a gRPC client channel: name resolution, connecting, TLS, the HTTP/2 session and
 * keepalive pings. client_call.c implements the calls.
 *
 * A callback may reconnect or destroy the channel. Failures are therefore reported from loop tasks,
 * and memory is freed only when no function of the channel is on the stack.
 */

#include <arpa/inet.h>
#include <errno.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <unistd.h>

#include <api/http/session_options.h>

#include "client_priv.h"
#include <base/util/assert.h>
#include <base/util/log.h>

#define CHANNEL_STREAM_WINDOW_BYTES (1u << 20)
#define CHANNEL_CONN_WINDOW_BYTES (16u << 20)
#define CHANNEL_IN_BYTES (256u << 20)

struct rp_grpc_channel_config rp_grpc_channel_config_default(void)
{
	return (struct rp_grpc_channel_config){
		.connect_timeout_ns = 5 * RP_NS_PER_S,
		.ping_interval_ns = 0,
		.ping_timeout_ns = 3 * RP_NS_PER_S,
		.message_bytes_max = 64u << 20,
		.out_bytes_max = 64u << 20,
	};
}

/*
 * Marks the connection or the connection attempt as failed. channel_lost_task() reports the failure
 * later.
 */

static void channel_lost(struct rp_grpc_channel *c, const char *reason)
{
	if (c->state != RP_GRPC_CHANNEL_CONNECTING && c->state != RP_GRPC_CHANNEL_READY)
		return;
	c->state = RP_GRPC_CHANNEL_LOST;
	c->has_tls_failed = false;
	c->io.dead = true;
	/* The reason from the server's GOAWAY is more useful than the error that follows. */
	if (!c->going_away)
		snprintf(c->reason, sizeof(c->reason), "%s", reason);
	rp_loop_timer_cancel(&c->timer);
	rp_loop_task_post(c->loop, &c->lost_task);
}

static void channel_on_io_lost(struct http_io *io, int error, const char *reason)
{
	struct rp_grpc_channel *c = grpc_channel_of(io);

	channel_lost(c, reason);
	c->has_tls_failed = io->socket.tls && rp_tls_error(io->socket.tls)[0] != '\0';
}

static void channel_close_sockets(struct rp_grpc_channel *c)
{
	http_resolve_cancel(c->resolve);
	c->resolve = NULL;
	if (c->connecting.fd >= 0) {
		rp_loop_fd_remove(&c->connecting);
		close(c->connecting.fd);
		c->connecting.fd = -1;
	}
	if (c->attach_fd >= 0)
		close(c->attach_fd);
	c->attach_fd = -1;
}

static const struct http_io_ops channel_ops;

/*
 * Frees the connection and its calls, which have all been finished. Calls that a callback started
 * in the meantime have no stream; they are kept for grpc_client_fail_task().
 */
static void channel_release(struct rp_grpc_channel *c)
{
	struct rp_list keep, *n, *t;
	size_t kept = 0;

	rp_list_init(&keep);
	rp_list_foreach_safe (n, t, &c->io.streams) {
		struct h2_stream *s = rp_list_entry(n, struct h2_stream, node);

		if (s->id >= 0 || RP_CONTAINER_OF(s, struct rp_grpc_client_call, stream)->done)
			continue;
		rp_list_unlink(n);
		rp_list_push_back(&keep, n);
		kept++;
	}
	c->io.dead = true;
	http_io_close_streams(&c->io, NGHTTP2_CANCEL);
	http_io_release(&c->io);
	http_io_init(&c->io, c->loop, &channel_ops);
	rp_list_splice_back(&c->io.streams, &keep);
	c->io.stream_count = kept;
}

static void channel_free(struct rp_grpc_channel *c)
{
	channel_release(c);
	rp_loop_timer_cancel(&c->timer);
	rp_loop_task_cancel(&c->start_task);
	rp_loop_task_cancel(&c->lost_task);
	rp_loop_task_cancel(&c->fail_task);
	rp_tls_config_unref(c->config.tls);
	free(c->server_name);
	free(c->user_agent);
	free(c);
}

/* Performs the deferred cleanup once no function of the channel is on the stack. */
static void channel_on_orphaned(struct http_io *io)
{
	struct rp_grpc_channel *c = grpc_channel_of(io);

	if (c->destroyed)
		channel_free(c);
	else
		channel_release(c);
}

/* Fails all calls with UNAVAILABLE, and reports the state LOST to the owner. */
static void channel_lost_task(void *ctx)
{
	struct rp_grpc_channel *c = ctx;
	char reason[sizeof(c->reason)];

	channel_close_sockets(c);
	http_io_enter(&c->io);
	c->io.orphan = true;
	memcpy(reason, c->reason, sizeof(reason));
	grpc_channel_end_calls(c, RP_GRPC_UNAVAILABLE, reason);
	if (c->config.on_state && !c->destroyed && c->state == RP_GRPC_CHANNEL_LOST)
		c->config.on_state(c, RP_GRPC_CHANNEL_LOST, reason, c->config.ctx);
	http_io_leave(&c->io);
}

/* ---- HTTP/2 events ---- */

static int channel_on_header(nghttp2_session *session, const nghttp2_frame *frame,
	const uint8_t *name, size_t name_length, const uint8_t *value, size_t value_length,
	uint8_t flags, void *user)
{
	struct h2_stream *s = nghttp2_session_get_stream_user_data(session, frame->hd.stream_id);

	if (s && frame->hd.type == NGHTTP2_HEADERS)
		grpc_client_on_header(RP_CONTAINER_OF(s, struct rp_grpc_client_call, stream), name,
			name_length, value, value_length);
	return 0;
}

static void channel_arm_keepalive(struct rp_grpc_channel *c)
{
	uint64_t interval = c->config.ping_interval_ns;

	if (interval > 0)
		rp_loop_timer_at(c->loop, &c->timer, c->io.last_input_ns + interval);
	else
		rp_loop_timer_cancel(&c->timer);
}

/* Makes the channel READY when the server's first SETTINGS frame arrives. */
static void channel_on_settings(struct rp_grpc_channel *c)
{
	if (c->state != RP_GRPC_CHANNEL_CONNECTING)
		return;
	c->state = RP_GRPC_CHANNEL_READY;
	c->progress_ns = rp_loop_now_ns(c->loop);
	channel_arm_keepalive(c);
	if (c->config.on_state)
		c->config.on_state(c, RP_GRPC_CHANNEL_READY, "", c->config.ctx);
}

static int channel_on_frame_recv(nghttp2_session *session, const nghttp2_frame *frame, void *user)
{
	struct rp_grpc_channel *c = grpc_channel_of(user);
	struct h2_stream *s = nghttp2_session_get_stream_user_data(session, frame->hd.stream_id);

	if (frame->hd.stream_id != 0)
		c->progress_ns = rp_loop_now_ns(c->loop);
	switch (frame->hd.type) {
	case NGHTTP2_SETTINGS:
		if (!(frame->hd.flags & NGHTTP2_FLAG_ACK))
			channel_on_settings(c);
		break;
	case NGHTTP2_GOAWAY:
		c->going_away = true;
		snprintf(c->reason, sizeof(c->reason), "grpc: the server is going away: %.*s",
			(int)RP_MIN(frame->goaway.opaque_data_len, 64u),
			(const char *)frame->goaway.opaque_data);
		break;
	case NGHTTP2_PING:
		if ((frame->hd.flags & NGHTTP2_FLAG_ACK) && c->ping_sent_ns != 0) {
			c->ping_sent_ns = 0;
			channel_arm_keepalive(c);
		}
		break;
	case NGHTTP2_HEADERS:
	case NGHTTP2_DATA:
		if (s && (frame->hd.flags & NGHTTP2_FLAG_END_STREAM))
			grpc_client_input_end(
				RP_CONTAINER_OF(s, struct rp_grpc_client_call, stream));
		break;
	default:
		break;
	}
	return c->io.dead ? NGHTTP2_ERR_CALLBACK_FAILURE : 0;
}

static int channel_session_new(struct rp_grpc_channel *c)
{
	nghttp2_settings_entry settings[] = {
		{NGHTTP2_SETTINGS_ENABLE_PUSH, 0},
		{NGHTTP2_SETTINGS_INITIAL_WINDOW_SIZE, CHANNEL_STREAM_WINDOW_BYTES},
		{HTTP_SETTING_CHOOSES_SERVER, 1},
	};
	nghttp2_session_callbacks *callbacks;
	nghttp2_option *option = http_session_options_new();
	int error;

	if (!option)
		return -ENOMEM;
	if (nghttp2_session_callbacks_new(&callbacks) != 0) {
		nghttp2_option_del(option);
		return -ENOMEM;
	}
	http_io_set_callbacks(callbacks);
	nghttp2_session_callbacks_set_on_header_callback(callbacks, channel_on_header);
	nghttp2_session_callbacks_set_on_frame_recv_callback(callbacks, channel_on_frame_recv);
	error = nghttp2_session_client_new2(&c->io.session, callbacks, &c->io, option);
	nghttp2_session_callbacks_del(callbacks);
	nghttp2_option_del(option);
	if (error == 0)
		error = http_io_submit_settings(
			&c->io, settings, RP_ARRAY_SIZE(settings), CHANNEL_CONN_WINDOW_BYTES);
	return error != 0 ? -ENOMEM : 0;
}

/* Ignores raw input. A channel always has an HTTP/2 session while its socket is open. */
static void channel_input(struct http_io *io, const uint8_t *data, size_t length)
{
}

/* Checks that ALPN selected HTTP/2 before the first frame is sent over TLS. */
static void channel_before_flush(struct http_io *io)
{
	struct rp_grpc_channel *c = grpc_channel_of(io);
	const char *alpn;

	if (!io->socket.tls || c->alpn_checked || !rp_tls_open(io->socket.tls))
		return;
	c->alpn_checked = true;
	alpn = rp_tls_alpn(io->socket.tls);
	if (!alpn || strcmp(alpn, "h2") != 0)
		http_io_lost(io, -EPROTO, "the server does not speak HTTP/2 over TLS");
}

static const struct http_io_ops channel_ops = {
	.message = grpc_client_on_message,
	.half_closed = grpc_client_on_half_closed,
	.bad_input = grpc_client_on_bad_input,
	.written = grpc_client_on_written,
	.stream_closed = grpc_client_on_closed,
	.before_flush = channel_before_flush,
	.input = channel_input,
	.lost = channel_on_io_lost,
	.orphaned = channel_on_orphaned,
};

/* ---- connecting ---- */

/* Creates a TLS session that verifies the server's DNS name or IP address. */
static struct rp_tls_session *channel_tls_new(struct rp_grpc_channel *c)
{
	const char *name = c->server_name ? c->server_name : c->target.host;
	uint8_t address[16];
	struct rp_span span = {.data = address};
	struct rp_tls_session *session;

	if (inet_pton(AF_INET, name, address) == 1)
		span.length = 4;
	else if (inet_pton(AF_INET6, name, address) == 1)
		span.length = 16;
	session = rp_tls_session_new(c->config.tls, span.length > 0 ? NULL : name, span);
	if (session)
		rp_tls_session_set_address_alias(session, c->config.address_alias);
	return session;
}

/* Starts TLS and HTTP/2 on the connected socket `fd`, which the channel now owns. */
static void channel_open(struct rp_grpc_channel *c, int fd)
{
	struct rp_tls_session *tls = NULL;
	int error, one = 1;

	if (c->config.tls) {
		tls = channel_tls_new(c);
		if (!tls) {
			close(fd);
			channel_lost(c, "out of memory for the TLS session");
			return;
		}
	}
	(void)setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &one, sizeof(one));
	c->io.in_bytes_max = CHANNEL_IN_BYTES;
	c->io.in_window_bytes = CHANNEL_CONN_WINDOW_BYTES;
	c->io.last_input_ns = rp_loop_now_ns(c->loop);
	c->alpn_checked = false;
	c->ping_sent_ns = 0;
	c->reason[0] = 0;
	error = http_socket_open(
		&c->io.socket, c->loop, fd, EPOLLIN, tls, http_io_on_events, &c->io);
	if (error == 0)
		error = channel_session_new(c);
	if (error < 0) {
		channel_lost(c, strerror(-error));
		return;
	}
	if (c->config.handshake_timeout_ns > 0)
		rp_loop_timer_in(c->loop, &c->timer, c->config.handshake_timeout_ns);
	http_io_post_flush(&c->io);
	/* The first read starts the TLS handshake. */
	if (tls)
		http_io_on_events(&c->io, EPOLLIN);
}

static void channel_try_next(struct rp_grpc_channel *c, int error);

static void channel_on_connected(void *ctx, uint32_t events)
{
	struct rp_grpc_channel *c = ctx;
	int fd = c->connecting.fd, error = 0;
	socklen_t length = sizeof(error);

	rp_loop_fd_remove(&c->connecting);
	c->connecting.fd = -1;
	if (getsockopt(fd, SOL_SOCKET, SO_ERROR, &error, &length) < 0)
		error = errno;
	if (error == 0) {
		channel_open(c, fd);
		return;
	}
	close(fd);
	channel_try_next(c, error);
}

/*
 * Connects to the next resolved address. `error` is the errno of the previous attempt, which is
 * reported if no address is left.
 */
static void channel_try_next(struct rp_grpc_channel *c, int error)
{
	while (c->addr_next < c->addr_count) {
		const struct http_addr *a = &c->addrs[c->addr_next++];
		int fd = socket(a->sa.ss_family, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);

		if (fd < 0) {
			error = errno;
			continue;
		}
		rp_loop_timer_in(c->loop, &c->timer, c->config.connect_timeout_ns);
		if (connect(fd, (const struct sockaddr *)&a->sa, a->length) == 0) {
			channel_open(c, fd);
			return;
		}
		if (errno == EINPROGRESS &&
			rp_loop_fd_add(c->loop, &c->connecting, fd, EPOLLOUT) == 0)
			return;
		error = errno;
		close(fd);
	}
	channel_lost(c, strerror(error));
}

static void channel_on_resolved(void *ctx, const struct http_addr *addrs, int count)
{
	struct rp_grpc_channel *c = ctx;

	c->resolve = NULL;
	c->progress_ns = rp_loop_now_ns(c->loop);
	if (count <= 0) {
		channel_lost(c, "cannot resolve the host name");
		return;
	}
	memcpy(c->addrs, addrs, (size_t)count * sizeof(*addrs));
	c->addr_count = count;
	channel_try_next(c, EADDRNOTAVAIL);
}

static void channel_start(void *ctx)
{
	struct rp_grpc_channel *c = ctx;
	int fd = c->attach_fd;

	if (c->state != RP_GRPC_CHANNEL_CONNECTING)
		return;
	if (fd >= 0) {
		c->attach_fd = -1;
		rp_loop_timer_in(c->loop, &c->timer, c->config.connect_timeout_ns);
		channel_open(c, fd);
		return;
	}
	c->addr_next = 0;
	if (!c->has_given_addrs)
		c->addr_count = http_target_addresses(&c->target, c->addrs);
	if (c->addr_count > 0) {
		channel_try_next(c, EADDRNOTAVAIL);
		return;
	}
	/*
	 * Only the resolver's own timeouts bound the lookup. A shorter limit would end every
	 * attempt before the resolver has asked its second name server.
	 */
	c->resolve = http_resolve_start(c->loop, &c->target, channel_on_resolved, c);
	if (!c->resolve)
		channel_lost(c, strerror(errno));
}

/* Gives up on the current address. The host's next address gets a timeout of its own. */
static void channel_connect_timed_out(struct rp_grpc_channel *c)
{
	bool is_address_silent = c->connecting.fd >= 0;

	if (!is_address_silent) {
		channel_lost(c,
			"connection attempt timed out: the host accepts connections, but the process does not answer");
		return;
	}
	if (c->addr_next == c->addr_count) {
		channel_lost(c, "connection attempt timed out");
		return;
	}
	channel_close_sockets(c);
	c->progress_ns = rp_loop_now_ns(c->loop);
	channel_try_next(c, ETIMEDOUT);
}

/* Handles the connect timeout while connecting, and the keepalive ping afterwards. */
static void channel_on_timer(void *ctx)
{
	struct rp_grpc_channel *c = ctx;
	uint64_t now = rp_loop_now_ns(c->loop);

	if (c->state == RP_GRPC_CHANNEL_CONNECTING) {
		channel_connect_timed_out(c);
		return;
	}
	if (c->ping_sent_ns != 0 && c->io.last_input_ns < c->ping_sent_ns) {
		channel_lost(c, "keepalive ping timed out");
		return;
	}
	c->ping_sent_ns = 0;
	if (now - c->io.last_input_ns < c->config.ping_interval_ns) {
		channel_arm_keepalive(c);
		return;
	}
	c->ping_sent_ns = now;
	(void)nghttp2_submit_ping(c->io.session, NGHTTP2_FLAG_NONE, NULL);
	http_io_post_flush(&c->io);
	rp_loop_timer_in(c->loop, &c->timer, c->config.ping_timeout_ns);
}

int rp_grpc_channel_connect(struct rp_grpc_channel *c)
{
	if (c->state == RP_GRPC_CHANNEL_CONNECTING || c->state == RP_GRPC_CHANNEL_READY)
		return 0;
	c->state = RP_GRPC_CHANNEL_CONNECTING;
	c->going_away = false;
	/* A task starts the attempt, so that the previous connection has been freed by then. */
	rp_loop_task_post(c->loop, &c->start_task);
	return 0;
}

void rp_grpc_channel_set_addresses(
	struct rp_grpc_channel *c, const struct http_addr *addrs, int count)
{
	if (count == 0)
		return;
	memcpy(c->addrs, addrs, (size_t)count * sizeof(*addrs));
	c->addr_count = count;
	c->has_given_addrs = true;
}

int rp_grpc_channel_attach(struct rp_grpc_channel *c, int fd)
{
	if (c->state == RP_GRPC_CHANNEL_CONNECTING || c->state == RP_GRPC_CHANNEL_READY) {
		close(fd);
		return -EISCONN;
	}
	c->attach_fd = fd;
	return rp_grpc_channel_connect(c);
}

/*
 * Finishes all calls and closes the connection. Inside a callback, memory is freed after the
 * callback returns.
 */
static void channel_end(struct rp_grpc_channel *c, enum rp_grpc_code code, const char *message)
{
	http_io_enter(&c->io);
	c->state = RP_GRPC_CHANNEL_IDLE;
	channel_close_sockets(c);
	rp_loop_timer_cancel(&c->timer);
	rp_loop_task_cancel(&c->start_task);
	rp_loop_task_cancel(&c->lost_task);
	c->io.dead = true;
	c->io.orphan = true;
	grpc_channel_end_calls(c, code, message);
	http_io_leave(&c->io);
}

void rp_grpc_channel_disconnect(struct rp_grpc_channel *c)
{
	snprintf(c->reason, sizeof(c->reason), "grpc: disconnected");
	channel_end(c, RP_GRPC_UNAVAILABLE, "grpc: disconnected");
}

/* ---- life cycle ---- */

struct rp_grpc_channel *rp_grpc_channel_new(
	struct rp_loop *loop, const char *address, const struct rp_grpc_channel_config *config)
{
	struct rp_grpc_channel *c = calloc(1, sizeof(*c));
	bool v6;

	if (!c)
		return NULL;
	if (http_target_parse(&c->target, address) < 0) {
		free(c);
		errno = EINVAL;
		return NULL;
	}
	c->loop = loop;
	c->config = *config;
	c->config.tls = config->tls ? rp_tls_config_ref(config->tls) : NULL;
	v6 = strchr(c->target.host, ':') != NULL;
	snprintf(c->authority, sizeof(c->authority), v6 ? "[%s]:%s" : "%s:%s",
		c->target.is_unix ? "localhost" : c->target.host,
		c->target.is_unix ? "0" : c->target.port);
	c->user_agent = strdup(config->user_agent ? config->user_agent : "ringpost/" RP_VERSION);
	c->server_name = config->server_name ? strdup(config->server_name) : NULL;
	c->attach_fd = -1;
	rp_loop_fd_setup(&c->connecting, channel_on_connected, c);
	rp_loop_timer_setup(&c->timer, channel_on_timer, c);
	rp_loop_task_setup(&c->start_task, channel_start, c);
	rp_loop_task_setup(&c->lost_task, channel_lost_task, c);
	rp_loop_task_setup(&c->fail_task, grpc_client_fail_task, c);
	http_io_init(&c->io, loop, &channel_ops);
	if (!c->user_agent || (config->server_name && !c->server_name)) {
		channel_free(c);
		errno = ENOMEM;
		return NULL;
	}
	return c;
}

void rp_grpc_channel_destroy(struct rp_grpc_channel *c)
{
	if (!c || c->destroyed)
		return;
	c->destroyed = true;
	channel_end(c, RP_GRPC_CANCELLED, "grpc: the channel is closed");
}

void rp_grpc_channel_set_tls(struct rp_grpc_channel *c, struct rp_tls_config *tls)
{
	if (!c->config.tls || !tls)
		return;
	rp_tls_config_ref(tls);
	rp_tls_config_unref(c->config.tls);
	c->config.tls = tls;
	if (c->io.socket.tls && !rp_tls_session_recheck(c->io.socket.tls, tls))
		channel_lost(c, rp_tls_error(c->io.socket.tls));
}

enum rp_grpc_channel_state rp_grpc_channel_state(const struct rp_grpc_channel *c)
{
	return c->state;
}

bool rp_grpc_channel_has_tls_failed(const struct rp_grpc_channel *c)
{
	return c->state == RP_GRPC_CHANNEL_LOST && c->has_tls_failed;
}

int rp_grpc_channel_socket(const struct rp_grpc_channel *c)
{
	return c->io.session ? c->io.socket.watch.fd : -1;
}

uint64_t rp_grpc_channel_progress_ns(const struct rp_grpc_channel *c)
{
	bool is_in_handshake = c->state == RP_GRPC_CHANNEL_CONNECTING && c->io.session;

	if (is_in_handshake && c->config.handshake_timeout_ns > 0)
		return rp_loop_now_ns(c->loop);
	return c->resolve ? rp_loop_now_ns(c->loop) : c->progress_ns;
}

size_t rp_grpc_channel_queued_bytes(const struct rp_grpc_channel *c)
{
	return http_io_queued_bytes(&c->io);
}
