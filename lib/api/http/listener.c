/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The server's listening sockets. A listener is one configured address. A name can resolve to
 * several addresses, such as 127.0.0.1 and ::1, so a listener has one socket for each address, all
 * on the same port.
 */

#include <errno.h>
#include <netinet/in.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <unistd.h>

#include <base/util/accept_log.h>
#include <base/util/assert.h>
#include <base/util/log.h>
#include "handshake_priv.h"
#include "http_priv.h"

#define LISTENER_BACKLOG 4096
#define LISTENER_ACCEPTS_MAX 64
/* The time that one listener may spend accepting in one loop iteration. */
#define LISTENER_ACCEPT_NS (RP_NS_PER_MS / 4)
/*
 * With port 0, the port chosen for the first address may be in use on the second. Binding is then
 * retried.
 */
#define LISTENER_PORT_TRIES_MAX 16
#define LISTENER_RETRY_NS (100 * RP_NS_PER_MS)

struct http_listener {
	struct http_server *server;
	struct rp_tls_config *tls;
	int number;
	bool trusted;
	unsigned socket_count;
	struct rp_loop_fd sockets[HTTP_ADDR_MAX];
	/* Resumes accepting after listener_pause(). */
	struct rp_loop_timer retry;
	struct rp_log_limit pause_log;
	/* The unix socket file to remove on close, or NULL. */
	char *unlink_path;
};

/* Closes the sockets and releases the TLS configuration. The struct itself stays allocated. */
static void listener_destroy(struct http_listener *l)
{
	for (unsigned i = 0; i < l->socket_count; i++) {
		rp_loop_fd_remove(&l->sockets[i]);
		close(l->sockets[i].fd);
	}
	l->socket_count = 0;
	rp_loop_timer_cancel(&l->retry);
	if (l->unlink_path)
		(void)unlink(l->unlink_path);
	free(l->unlink_path);
	l->unlink_path = NULL;
	rp_tls_config_unref(l->tls);
	l->tls = NULL;
}

static void listener_retry(void *ctx)
{
	struct http_listener *l = ctx;

	for (unsigned i = 0; i < l->socket_count; i++)
		rp_loop_fd_modify(&l->sockets[i], EPOLLIN);
}

/*
 * Stops accepting for a moment when descriptors or memory run out. The backlog stays readable, so
 * the loop would otherwise spin.
 */
static void listener_pause(struct http_listener *l, int error)
{
	rp_accept_log(&l->pause_log, RP_LOG_GRPC, "client", error, rp_loop_now_ns(l->server->loop));
	for (unsigned i = 0; i < l->socket_count; i++)
		rp_loop_fd_modify(&l->sockets[i], 0);
	rp_loop_timer_in(l->server->loop, &l->retry, LISTENER_RETRY_NS);
}

static void listener_accept(struct http_listener *l, int listen_fd)
{
	struct http_server *server = l->server;
	uint64_t deadline_ns = rp_loop_clock_ns() + LISTENER_ACCEPT_NS;

	for (int i = 0; i < LISTENER_ACCEPTS_MAX && l->socket_count > 0; i++) {
		struct http_addr peer = {.length = sizeof(peer.sa)};
		int fd = accept4(listen_fd, (struct sockaddr *)&peer.sa, &peer.length,
			SOCK_CLOEXEC | SOCK_NONBLOCK);

		if (fd < 0) {
			if (rp_accept_remedy(errno))
				listener_pause(l, errno);
			if (errno == ECONNABORTED || errno == EINTR)
				continue;
			return;
		}
		if (http_conn_new(server, fd, &peer, l->number, l->trusted, l->tls) < 0)
			server->stats.conns_refused_limit++;
		if (rp_loop_clock_ns() >= deadline_ns)
			return;
	}
}

/* The event loop passes only a context, so each socket index needs its own callback. */
#define LISTENER_READY(i)                                          \
	static void listener_ready_##i(void *ctx, uint32_t events) \
	{                                                          \
		struct http_listener *l = ctx;                     \
                                                                   \
		listener_accept(l, l->sockets[i].fd);              \
	}
LISTENER_READY(0)
LISTENER_READY(1)
LISTENER_READY(2)
LISTENER_READY(3)
LISTENER_READY(4)
LISTENER_READY(5)
LISTENER_READY(6)
LISTENER_READY(7)

static const rp_loop_fd_fn listener_ready[HTTP_ADDR_MAX] = {listener_ready_0, listener_ready_1,
	listener_ready_2, listener_ready_3, listener_ready_4, listener_ready_5, listener_ready_6,
	listener_ready_7};

/*
 * Removes a socket file that a dead process left behind, because the file would make bind() fail.
 */
static void listener_remove_stale(const struct http_addr *a)
{
	const struct sockaddr_un *un = (const struct sockaddr_un *)&a->sa;
	struct stat st;
	int fd;

	/* Connecting to a regular file is refused too, and that file must stay. */
	if (lstat(un->sun_path, &st) != 0 || !S_ISSOCK(st.st_mode))
		return;
	fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
	if (fd < 0)
		return;
	if (connect(fd, (const struct sockaddr *)&a->sa, a->length) < 0 && errno == ECONNREFUSED)
		(void)unlink(un->sun_path);
	close(fd);
}

static int listener_bind(struct http_listener *l, const struct http_addr *a)
{
	struct rp_loop_fd *w = &l->sockets[l->socket_count];
	int one = 1, zero = 0, error;
	int fd = socket(a->sa.ss_family, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);

	if (fd < 0)
		return -errno;
	if (a->sa.ss_family == AF_INET6) {
		const struct sockaddr_in6 *v6 = (const struct sockaddr_in6 *)&a->sa;
		bool any = IN6_IS_ADDR_UNSPECIFIED(&v6->sin6_addr);

		(void)setsockopt(fd, IPPROTO_IPV6, IPV6_V6ONLY, any ? &zero : &one, sizeof(one));
	}
	(void)setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &one, sizeof(one));
	if (bind(fd, (const struct sockaddr *)&a->sa, a->length) < 0 ||
		listen(fd, LISTENER_BACKLOG) < 0) {
		error = -errno;
		close(fd);
		return error;
	}
	rp_loop_fd_setup(w, listener_ready[l->socket_count], l);
	error = rp_loop_fd_add(l->server->loop, w, fd, EPOLLIN);
	if (error < 0) {
		close(fd);
		return error;
	}
	l->socket_count++;
	return 0;
}

static uint16_t listener_port(const struct http_listener *l)
{
	struct sockaddr_storage sa;
	socklen_t length = sizeof(sa);

	if (getsockname(l->sockets[0].fd, (struct sockaddr *)&sa, &length) < 0)
		return 0;
	if (sa.ss_family == AF_INET)
		return ntohs(((struct sockaddr_in *)&sa)->sin_port);
	if (sa.ss_family == AF_INET6)
		return ntohs(((struct sockaddr_in6 *)&sa)->sin6_port);
	return 0;
}

/*
 * Returns whether the host lacks this address or family, in which case other addresses may still
 * work.
 */
static bool listener_absent(int error)
{
	return error == -EAFNOSUPPORT || error == -EADDRNOTAVAIL;
}

/* Binds every address that exists on this host to one port. Returns 0 if at least one is bound. */
static int listener_bind_all(struct http_listener *l, struct http_addr *addrs, int count)
{
	uint16_t port = 0;
	int error = -EADDRNOTAVAIL;

	for (int i = 0; i < count; i++) {
		int result;

		if (port != 0 && addrs[i].sa.ss_family == AF_INET)
			((struct sockaddr_in *)&addrs[i].sa)->sin_port = htons(port);
		else if (port != 0 && addrs[i].sa.ss_family == AF_INET6)
			((struct sockaddr_in6 *)&addrs[i].sa)->sin6_port = htons(port);
		result = listener_bind(l, &addrs[i]);
		if (result < 0 && !listener_absent(result))
			return result;
		if (result == 0 && port == 0)
			port = listener_port(l);
		if (result < 0 && l->socket_count == 0)
			error = result;
	}
	return l->socket_count > 0 ? 0 : error;
}

/* Resolves and binds the target. The wildcard address falls back to IPv4 on a host without IPv6. */
static int listener_open(struct http_listener *l, const struct http_target *t)
{
	bool free_port = strcmp(t->port, "0") == 0;
	struct http_target any = *t;
	int error = -EADDRINUSE;

	for (int i = 0; i < LISTENER_PORT_TRIES_MAX; i++) {
		struct http_addr addrs[HTTP_ADDR_MAX];
		int count = http_target_lookup(t, addrs);

		if (count < 0)
			return count;
		if (t->is_unix && t->host[0] != '@')
			listener_remove_stale(&addrs[0]);
		error = listener_bind_all(l, addrs, count);
		if (listener_absent(error) && !t->is_unix && !t->host[0]) {
			strcpy(any.host, "0.0.0.0");
			(void)http_target_addresses(&any, addrs);
			error = listener_bind_all(l, addrs, 1);
		}
		if (error != -EADDRINUSE || !free_port)
			break;
		listener_destroy(l);
	}
	return error;
}

int http_server_listen(
	struct http_server *server, const char *address, struct rp_tls_config *tls, uint16_t *port)
{
	struct http_listener *l, **grown;
	struct http_target target;
	int error = http_target_parse(&target, address);

	if (error < 0)
		return error;
	grown = realloc(server->listeners,
		(size_t)(server->listener_count + 1) * sizeof(struct http_listener *));
	l = calloc(1, sizeof(*l));
	if (grown)
		server->listeners = grown;
	if (!grown || !l) {
		free(l);
		return -ENOMEM;
	}
	l->server = server;
	l->number = server->listener_count;
	rp_loop_timer_setup(&l->retry, listener_retry, l);
	error = listener_open(l, &target);
	if (error == 0 && target.is_unix && target.host[0] != '@') {
		l->unlink_path = strdup(target.host);
		error = l->unlink_path ? 0 : -ENOMEM;
	}
	if (error < 0) {
		listener_destroy(l);
		free(l);
		return error;
	}
	l->tls = tls ? rp_tls_config_ref(tls) : NULL;
	if (port)
		*port = listener_port(l);
	server->listeners[server->listener_count] = l;
	return server->listener_count++;
}

void http_server_set_tls(struct http_server *server, int listener, struct rp_tls_config *tls)
{
	struct http_listener *l = server->listeners[listener];
	struct rp_tls_config *old = l->tls;
	struct rp_list *n;

	l->tls = tls ? rp_tls_config_ref(tls) : NULL;
	rp_tls_config_unref(old);
	rp_list_foreach (n, &server->conns) {
		struct rp_http_conn *conn = rp_list_entry(n, struct rp_http_conn, node);
		struct rp_tls_session *session = conn->io.socket.tls;

		if (!tls || conn->listener != listener || conn->io.dead)
			continue;
		if (conn->handshake)
			http_handshake_set_tls(conn, tls);
		if (!session || rp_tls_session_recheck(session, tls))
			continue;
		RP_LOG(RP_LOG_GRPC, RP_LOG_WARNING, "closing the connection from %s: %s",
			conn->peer, rp_tls_error(session));
		http_io_lost(&conn->io, -EACCES, rp_tls_error(session));
	}
}

void http_server_trust_listener(struct http_server *server, int listener)
{
	server->listeners[listener]->trusted = true;
}

void http_server_close_listeners(struct http_server *server)
{
	for (int i = 0; i < server->listener_count; i++)
		listener_destroy(server->listeners[i]);
}
