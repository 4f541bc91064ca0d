/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Opens the listener of a shard, runs it in the shard's loop, and passes it the control thread's
 * messages. See module_shard_priv.h.
 */

#include <errno.h>
#include <sys/epoll.h>
#include <sys/random.h>

#include <base/loop/pool.h>
#include <base/tls/tls.h>
#include <base/util/alloc.h>
#include <base/util/latest.h>
#include <dataplane/ring/handshaker.h>
#include <dataplane/shard/shard.h>
#include <modules/nats/module_priv.h>
#include <modules/nats/module_shard_priv.h>
#include <modules/nats/socket.h>
#include <node/control/catalog/catalog_write.h>
#include <node/control/clients/logins.h>
#include <node/control/core/server_limits.h>

/* A shard greets this many new clients in a loop iteration, each with three system calls. */
#define GREETINGS_MAX 4
/* A shard lends enough sessions that a thread finds its next step without waiting. */
#define LENT_PER_THREAD 4

static uint64_t random_u64(void)
{
	uint64_t value = 0;

	RP_ASSERT(getrandom(&value, sizeof(value), 0) == sizeof(value));
	return value;
}

/* ---- On a shard ---- */

static bool shard_receive(void *ctx, uint64_t now_ns)
{
	struct nats_shard *s = ctx;

	for (unsigned i = 0; i < GREETINGS_MAX && s->greeted != s->arrived; i++) {
		rp_nats_socket_add(
			s->nats, &s->sockets, s->arrivals[s->greeted++ % CONTROL_NATS_DEALT_MAX]);
		atomic_fetch_sub(&s->dealt, 1);
		atomic_fetch_sub(&s->owner->dealt, 1);
	}
	rp_nats_socket_poll(&s->sockets, now_ns);
	return rp_nats_receive(s->nats, now_ns);
}

static bool shard_flush(void *ctx, uint64_t now_ns)
{
	return rp_nats_flush(((struct nats_shard *)ctx)->nats, now_ns);
}

static uint64_t shard_sleep_begin(void *ctx, uint64_t now_ns)
{
	const struct nats_shard *s = ctx;

	return s->greeted != s->arrived ? 0 : rp_nats_next_deadline(s->nats);
}

static void shard_sleep_end(void *ctx, bool readable)
{
	struct nats_shard *s = ctx;

	if (readable)
		rp_poll_pace_wake(&s->sockets.pace);
	rp_nats_set_time(s->nats, rp_loop_clock_ns());
}

static void shard_on_socket(void *ctx, unsigned from, const struct rp_ring_msg *m, uint64_t now_ns)
{
	struct nats_shard *s = ctx;

	RP_ASSERT(s->arrived - s->greeted < CONTROL_NATS_DEALT_MAX);
	s->arrivals[s->arrived % CONTROL_NATS_DEALT_MAX] = m->nats_socket.fd;
	s->arrived++;
}

static void shard_on_settings(
	void *ctx, unsigned from, const struct rp_ring_msg *m, uint64_t now_ns)
{
	struct nats_shard *s = ctx;
	struct rp_nats_settings *settings = rp_latest_take(&s->next_settings);

	RP_ASSERT(settings != NULL);
	rp_nats_configure(s->nats, settings);
	free(settings);
}

static void shard_on_tls(void *ctx, unsigned from, const struct rp_ring_msg *m, uint64_t now_ns)
{
	struct nats_shard *s = ctx;
	struct rp_tls_config *tls = rp_latest_take(&s->next_tls);

	RP_ASSERT(tls != NULL);
	rp_nats_set_tls(s->nats, tls);
}

static void shard_write(void *ctx, struct rp_nats_write *write)
{
	struct nats_shard *s = ctx;
	const struct rp_ring_msg m = {.type = RP_RING_MSG_NATS_WRITE, .nats_write.write = write};

	rp_datapath_send(s->datapath, RP_DATAPATH_CONTROL, &m);
}

static void shard_on_written(void *ctx, unsigned from, const struct rp_ring_msg *m, uint64_t now_ns)
{
	const char *reason = (const char *)m->bytes->data;

	rp_nats_write_done(m->nats_written.write, m->nats_written.rc, reason);
	rp_ring_msg_free(m);
}

static void shard_handshake(void *ctx, struct rp_nats_conn *conn, struct rp_tls_session *session)
{
	struct nats_shard *s = ctx;

	rp_handshaker_step(s->owner->handshaker, s->index, conn, session);
}

static void shard_on_step_done(
	void *ctx, unsigned from, const struct rp_ring_msg *m, uint64_t now_ns)
{
	rp_nats_handshake_done(m->tls_step_done.conn, m->tls_step_done.rc);
}

static void shard_release(void *ctx, struct rp_tls_session *session)
{
	struct nats_shard *s = ctx;

	rp_handshaker_release(s->owner->handshaker, s->index, session);
}

/* ---- To a shard ---- */

void nats_shard_send(struct nats_shard *s, const struct rp_ring_msg *m)
{
	rp_queue_proxy_send(control_queue_proxy(s->owner->env->host), s->index, m);
}

void nats_shard_send_settings(struct nats_shard *s, const struct rp_nats_settings *settings)
{
	struct rp_nats_settings *copy, *unread;

	if (!s->owner->has_started) {
		rp_nats_configure(s->nats, settings);
		return;
	}
	copy = rp_malloc(sizeof(*copy));
	*copy = *settings;
	unread = rp_latest_put(&s->next_settings, copy);
	if (unread)
		free(unread);
	else
		nats_shard_send(s, &(struct rp_ring_msg){.type = RP_RING_MSG_NATS_SETTINGS});
}

void nats_shard_send_tls(struct nats_shard *s, struct rp_tls_config *tls)
{
	struct rp_tls_config *unread;

	if (!s->owner->has_started) {
		rp_nats_set_tls(s->nats, tls);
		return;
	}
	unread = rp_latest_put(&s->next_tls, tls);
	if (unread)
		rp_tls_config_unref(unread);
	else
		nats_shard_send(s, &(struct rp_ring_msg){.type = RP_RING_MSG_NATS_TLS});
}

static const struct rp_datapath_nats_ops datapath_ops = {
	.catalog = rp_nats_set_catalog,
	.block = rp_nats_on_block,
	.frame = rp_nats_on_frame,
	.exhausted = rp_nats_on_exhausted,
	.reset = rp_nats_on_reset,
	.reachable = rp_nats_on_reachable,
	.list_users = rp_nats_list_users,
};

/* Runs on the shard. */
static struct rp_queue_policy shard_policy(void *ctx, struct rp_span queue)
{
	return rp_queues_policy(((const struct nats_shard *)ctx)->queues, queue);
}

static bool listens_on_a_port(const struct nats_module *n)
{
	return rp_conf_nats_addresses_on(n->env->conf, RP_CONF_KERNEL) < n->addresses.count;
}

void nats_shards_choose_serving(struct nats_module *n)
{
	bool needs_stack = listens_on_a_port(n);

	for (uint32_t i = 0; i < n->env->config.self.shards; i++) {
		if (needs_stack && !rp_datapath_tcp(rp_shard_datapath(n->env->config.shards[i]), 0))
			continue;
		n->serving[n->serving_count] = i;
		n->serving_count++;
	}
	RP_ASSERT(n->serving_count > 0);
}

int nats_shard_open(struct nats_module *n, struct rp_shard *shard)
{
	struct nats_shard *s = &n->shards[n->shard_count++];
	struct rp_nats_config config = {
		.node_id = n->env->config.self.node,
		.shard = n->shard_count - 1,
		.shards = n->env->config.self.shards,
		.mesh = &rp_datapath_nats_mesh,
		.mesh_ctx = rp_shard_datapath(shard),
		.node = &n->node,
		.service = rp_datapath_service(rp_shard_datapath(shard)),
		.auth = rp_api_auth(control_api(n->env->services)),
		.login_home = control_logins_shard_home(n->env->logins, n->shard_count - 1),
		.uuid_seed = random_u64(),
		.stacks = listens_on_a_port(n) ? n->serving_count : 0,
		.write = shard_write,
		.handshake = shard_handshake,
		.lent_max = RP_MIN(LENT_PER_THREAD * rp_pool_threads_max(),
			RP_HANDSHAKER_LENT_MAX - RP_LINK_LENT_MAX),
		.release = shard_release,
		.policy = shard_policy,
		.ctx = s,
	};

	*s = (struct nats_shard){
		.owner = n,
		.queues = rp_datapath_queues(rp_shard_datapath(shard)),
		.index = config.shard,
		.datapath = rp_shard_datapath(shard),
		.nats = rp_nats_create(&config, rp_loop_clock_ns()),
		.tcp = rp_zalloc(RP_MAX(n->env->conf->ports_count, 1u) * sizeof(*s->tcp)),
		.sockets.epoll_fd = -1,
	};
	rp_datapath_set_nats(s->datapath, &datapath_ops, s->nats);
	rp_datapath_set_handler(s->datapath, RP_RING_MSG_NATS_SOCKET, shard_on_socket, s);
	rp_datapath_set_handler(s->datapath, RP_RING_MSG_NATS_SETTINGS, shard_on_settings, s);
	rp_datapath_set_handler(s->datapath, RP_RING_MSG_NATS_TLS, shard_on_tls, s);
	rp_datapath_set_handler(s->datapath, RP_RING_MSG_NATS_WRITTEN, shard_on_written, s);
	rp_datapath_set_handler(s->datapath, RP_RING_MSG_TLS_STEP_DONE, shard_on_step_done, s);
	if (rp_conf_nats_addresses_on(n->env->conf, RP_CONF_KERNEL) > 0) {
		s->sockets.epoll_fd = epoll_create1(EPOLL_CLOEXEC);
		if (s->sockets.epoll_fd < 0)
			return -errno;
	}
	return rp_shard_add_protocol(shard, &(struct rp_protocol){
						    .receive = shard_receive,
						    .flush = shard_flush,
						    .sleep_begin = shard_sleep_begin,
						    .sleep_end = shard_sleep_end,
						    .fd = s->sockets.epoll_fd,
						    .ctx = s,
					    });
}
