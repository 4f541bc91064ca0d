/* SPDX-License-Identifier: Apache-2.0 */

/* Listens on the addresses of nats.listen. See module_listen_priv.h. */

#include <errno.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <sys/epoll.h>
#include <unistd.h>

#include <api/http/addr.h>
#include <base/util/accept_log.h>
#include <base/util/log.h>
#include <dataplane/shard/shard.h>
#include <modules/nats/module_listen_priv.h>
#include <modules/nats/module_priv.h>
#include <modules/nats/module_shard_priv.h>
#include <modules/nats/tcp.h>
#include <node/control/core/server_limits.h>

#define ACCEPTS_MAX 32
#define ACCEPT_PAUSE_NS (2 * RP_NS_PER_MS)

static void acceptors_watch(struct nats_module *n, uint32_t events)
{
	for (uint32_t i = 0; i < n->acceptor_count; i++)
		rp_loop_fd_modify(&n->acceptors[i].watch, events);
}

void nats_on_accept_timer(void *ctx)
{
	acceptors_watch(ctx, EPOLLIN);
}

static void acceptors_pause(struct nats_module *n)
{
	acceptors_watch(n, 0);
	rp_loop_timer_in(n->env->loop, &n->accept_timer, ACCEPT_PAUSE_NS);
}

/* The shards take turns. A shard that greets nobody must not use up the allowed sockets. */
static struct nats_shard *choose_shard(struct nats_module *n)
{
	struct nats_shard *s = NULL;

	for (uint32_t i = 0; i < n->serving_count; i++) {
		s = &n->shards[n->serving[n->next_serving]];
		n->next_serving = (n->next_serving + 1) % n->serving_count;
		if (s->dealt < CONTROL_NATS_DEALT_MAX / 2)
			break;
	}
	return s;
}

static void on_acceptable(void *ctx, uint32_t events)
{
	struct nats_acceptor *a = ctx;
	struct nats_module *n = a->owner;

	for (unsigned i = 0; i < ACCEPTS_MAX; i++) {
		bool shards_are_behind = n->dealt >= CONTROL_NATS_DEALT_MAX;
		struct nats_shard *s;
		int fd;

		if (shards_are_behind) {
			acceptors_pause(n);
			return;
		}
		fd = accept4(a->watch.fd, NULL, NULL, SOCK_NONBLOCK | SOCK_CLOEXEC);
		if (fd < 0 && (errno == EAGAIN || errno == ECONNABORTED))
			return;
		if (fd < 0) {
			rp_accept_log(&n->accept_log, RP_LOG_NODE, "NATS", errno,
				rp_loop_now_ns(n->env->loop));
			acceptors_pause(n);
			return;
		}
		s = choose_shard(n);
		atomic_fetch_add(&s->dealt, 1);
		atomic_fetch_add(&n->dealt, 1);
		nats_shard_send(s, &(struct rp_ring_msg){
					   .type = RP_RING_MSG_NATS_SOCKET, .nats_socket.fd = fd});
	}
}

/* Returns the options that find a client whose host has vanished, as on the etcd API. */
static struct rp_conn_options client_options(const struct rp_conf *conf)
{
	uint32_t idle_s = conf->keepalive.idle_s, timeout_s = conf->keepalive.timeout_s;

	return (struct rp_conn_options){
		.user_timeout_ns = timeout_s * RP_NS_PER_S,
		.keepalive_idle_ns = timeout_s ? idle_s * RP_NS_PER_S : 0,
		.keepalive_interval_ns = RP_NS_PER_S,
		.keepalive_probes = timeout_s ? RP_MIN(timeout_s - idle_s, 127u) : 1,
		/* Unlike a peer, a client may be far away and may delay its ACKs as Linux does. */
		.rto_min_ns = 200 * RP_NS_PER_MS,
		.peer_ack_delay_ns = 40 * RP_NS_PER_MS,
		.congestion = RP_CONGESTION_CUBIC,
		.ecn = RP_ECN_ACCEPT,
	};
}

static void set_option(int fd, int level, int name, uint64_t value)
{
	setsockopt(fd, level, name, &(int){(int)value}, sizeof(int));
}

/* Accepted sockets inherit the options of the listening socket. */
static int acceptor_open(struct nats_module *n, const struct http_addr *address)
{
	int fd = socket(address->sa.ss_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0), rc;
	struct rp_conn_options o = client_options(n->env->conf);
	struct nats_acceptor *a = &n->acceptors[n->acceptor_count];

	if (fd < 0)
		return -errno;
	set_option(fd, SOL_SOCKET, SO_REUSEADDR, 1);
	set_option(fd, IPPROTO_TCP, TCP_NODELAY, 1);
	set_option(fd, IPPROTO_TCP, TCP_USER_TIMEOUT, o.user_timeout_ns / RP_NS_PER_MS);
	set_option(fd, SOL_SOCKET, SO_KEEPALIVE, o.keepalive_idle_ns > 0);
	set_option(fd, IPPROTO_TCP, TCP_KEEPIDLE, RP_MAX(o.keepalive_idle_ns / RP_NS_PER_S, 1u));
	set_option(fd, IPPROTO_TCP, TCP_KEEPINTVL, 1);
	set_option(fd, IPPROTO_TCP, TCP_KEEPCNT, o.keepalive_probes);
	/*
	 * The kernel's memory is outside nats.memory_bytes, so unsent output stays in the listener.
	 */
	set_option(fd, IPPROTO_TCP, TCP_NOTSENT_LOWAT, 128 << 10);
	a->owner = n;
	rp_loop_fd_setup(&a->watch, on_acceptable, a);
	rc = bind(fd, (const struct sockaddr *)&address->sa, address->length) < 0 ||
			     listen(fd, 4096) < 0
		     ? -errno
		     : rp_loop_fd_add(n->env->loop, &a->watch, fd, EPOLLIN);
	if (rc == 0)
		n->acceptor_count++;
	else
		close(fd);
	return rc;
}

int nats_listen_on_kernel(struct nats_module *n, const struct rp_conf_endpoint *e)
{
	struct http_addr addresses[HTTP_ADDR_MAX];
	uint32_t earlier_count = n->acceptor_count;
	struct http_target target;
	char text[300];
	int count, rc = -EADDRNOTAVAIL;

	rp_conf_endpoint_format(e, text, sizeof(text));
	if (http_target_parse(&target, text) != 0)
		return -EINVAL;
	count = http_target_lookup(&target, addresses);
	/* A name may also have addresses of a family that the host lacks. */
	for (int i = 0; i < count; i++) {
		rc = acceptor_open(n, &addresses[i]);
		if (rc != 0 && rc != -EAFNOSUPPORT && rc != -EADDRNOTAVAIL)
			return rc;
	}
	return n->acceptor_count > earlier_count ? 0 : rc;
}

_Static_assert(RP_CONF_ENDPOINTS_MAX <= RP_NATS_TCP_ADDRESSES_MAX, "all addresses must fit");

/* Returns a listener with those addresses of nats.listen that a DPDK port has. */
static struct rp_nats_tcp addresses_on_port(const struct nats_module *n, uint32_t port)
{
	struct rp_nats_tcp tcp = {0};

	for (unsigned i = 0; i < n->addresses.count; i++) {
		const struct rp_conf_endpoint *e = &n->addresses.items[i];
		struct rp_endpoint *address = &tcp.addresses[tcp.address_count];
		bool six;

		if (rp_conf_endpoint_port(n->env->conf, e) != (int)port)
			continue;
		rp_conf_ip_parse(e->host, address->addr, &six);
		address->port = e->port;
		address->family = six ? 6 : 4;
		tcp.address_count++;
	}
	return tcp;
}

/* Listens on all addresses that a DPDK port has in nats.listen, unless that has been done. */
static int listen_on_port(struct nats_module *n, uint32_t port)
{
	struct rp_conn_options options = client_options(n->env->conf);
	int rc = 0;

	for (uint32_t i = 0; i < n->shard_count && rc == 0; i++) {
		struct rp_tcp_stack *stack =
			rp_datapath_tcp(rp_shard_datapath(n->env->config.shards[i]), port);
		struct rp_nats_tcp *tcp = &n->shards[i].tcp[port];

		if (!stack || tcp->nats)
			continue;
		*tcp = addresses_on_port(n, port);
		tcp->nats = n->shards[i].nats;
		rc = rp_nats_tcp_listen(tcp, stack, &options);
	}
	return rc;
}

static int listen_on(
	struct nats_module *n, const struct rp_conf_endpoint *e, char *error, size_t error_size)
{
	const struct rp_conf *conf = n->env->conf;
	int port = rp_conf_endpoint_port(conf, e), rc = 0;
	char text[300];

	rp_conf_endpoint_format(e, text, sizeof(text));
	/* bind_default() has bound the default address. */
	if (port != RP_CONF_KERNEL)
		rc = listen_on_port(n, (uint32_t)port);
	else if (!rp_conf_nats_is_default(conf))
		rc = nats_listen_on_kernel(n, e);
	if (rc != 0) {
		snprintf(error, error_size, "nats.listen: cannot listen on %s: %s", text,
			strerror(-rc));
		return rc;
	}
	RP_LOG(RP_LOG_NODE, RP_LOG_INFO, "nats: listening on %s over %s%s", text,
		port == RP_CONF_KERNEL ? "kernel sockets" : "the userspace TCP stack",
		conf->nats.tls ? " with TLS" : "");
	return 0;
}

int nats_listen(void *ctx, struct control_error *error)
{
	struct nats_module *n = ctx;

	if (!n->is_enabled)
		return 0;
	for (unsigned i = 0; i < n->addresses.count; i++) {
		int rc = listen_on(n, &n->addresses.items[i], error->text, error->size);

		if (rc != 0)
			return rc;
	}
	control_limits_log_nats(n->env->conf);
	return 0;
}
