/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The module shm: the node's side of libringpost, whose clients exchange messages with a shard
 * through shared memory. shm.h describes the design.
 *
 * This file connects the server (shm.h) to the shards and to the options `shm`. The server exists
 * even without shm.socket, because a program that embeds the node needs no socket.
 */

#include <errno.h>
#include <stdio.h>

#include <modules/shm/shm.h>
#include <dataplane/shard/shard.h>
#include <node/conf/budget.h>
#include <node/control/clients/listeners.h>
#include <node/control/clients/logins.h>
#include <node/control/core/module.h>
#include <node/control/lifecycle/admin_backend.h>
#include <node/metrics/metrics.h>

/* The two ends of the path to one shard. */
struct shm_shard {
	struct shm_module *owner;
	struct rp_datapath *datapath;
	uint32_t index;
};

struct shm_module {
	struct control_env *env;

	struct rp_shm *server;
	struct shm_shard shards[RP_SHARDS_MAX];
};

/* ---- The messages between the server and its shards ---- */

static void send_to_shard(void *ctx, struct rp_shm_msg msg)
{
	struct shm_shard *s = ctx;
	const struct rp_ring_msg m = {.type = RP_RING_MSG_SHM, .shm = msg};

	rp_queue_proxy_send(control_queue_proxy(s->owner->env->host), s->index, &m);
}

static void shard_on_message(void *ctx, unsigned from, const struct rp_ring_msg *m, uint64_t now_ns)
{
	struct shm_shard *s = ctx;

	rp_shm_on_shard(s->owner->server, s->index, m->shm);
}

static void shard_send_to_control(void *ctx, struct rp_shm_msg msg)
{
	struct shm_shard *s = ctx;
	const struct rp_ring_msg m = {.type = RP_RING_MSG_SHM, .shm = msg};

	rp_datapath_send(s->datapath, RP_DATAPATH_CONTROL, &m);
}

static void on_message(void *ctx, unsigned from, const struct rp_ring_msg *m, uint64_t now_ns)
{
	rp_shm_on_control(m->shm);
}

/* ---- The hooks ---- */

/* Connects the server to a shard's loop and rings. Returns 0 or -errno. */
static int add_shard(struct shm_module *shm, uint32_t index)
{
	struct rp_shard *shard = shm->env->config.shards[index];
	struct shm_shard *s = &shm->shards[index];
	const struct rp_shm_path path = {
		.send_to_shard = send_to_shard, .send_to_control = shard_send_to_control, .ctx = s};
	struct rp_protocol protocol;
	int rc;

	*s = (struct shm_shard){.owner = shm, .datapath = rp_shard_datapath(shard), .index = index};
	rp_datapath_set_handler(s->datapath, RP_RING_MSG_SHM, shard_on_message, s);
	rc = rp_shm_add_shard(shm->server, rp_datapath_service(s->datapath), &path, &protocol);
	if (rc != 0)
		return rc;
	return rp_shard_add_protocol(shard, &protocol);
}

static struct rp_shm_limits limits_of(const struct rp_conf *c)
{
	return (struct rp_shm_limits){
		.connections = c->shm.connections,
		.user_connections = c->shm.user_connections,
		.backlog_bytes = c->shm.backlog_bytes,
		.value_bytes_max = (uint32_t)c->limits.message_bytes,
		.ring_value_bytes_max = (uint32_t)rp_conf_shm_ring_message_bytes(c),
	};
}

static int connect_local(void *server, const char *main_queue)
{
	return rp_shm_connect_local(server, main_queue);
}

static void list_users(void *server, struct rp_client_usage_list *list)
{
	rp_shm_list_users(server, list);
}

static void *shm_create(struct control_env *env)
{
	return CONTROL_NEW(struct shm_module, env);
}

static int shm_init(void *ctx, struct control_error *error)
{
	struct shm_module *shm = ctx;
	const struct rp_shm_config config = {
		.loop = shm->env->loop,
		.login_home = control_logins_own_home(shm->env->logins),
		.auth = rp_api_auth(control_api(shm->env->services)),
		.shards = shm->env->config.self.shards,
		.limits = limits_of(shm->env->conf),
	};

	shm->server = rp_shm_create(&config);
	control_listeners_serve_local(shm->env->listeners, connect_local, shm->server);
	rp_admin_add_users(control_admin(shm->env->admin_backend), list_users, shm->server);
	rp_queue_proxy_set_handler(
		control_queue_proxy(shm->env->host), RP_RING_MSG_SHM, on_message, NULL);
	for (uint32_t i = 0; shm->env->config.shards && i < config.shards; i++) {
		int rc = add_shard(shm, i);

		if (rc != 0)
			return rc;
	}
	return 0;
}

static int shm_listen(void *ctx, struct control_error *error)
{
	struct shm_module *shm = ctx;
	const char *path = shm->env->conf->shm.socket;
	int rc = path[0] != '\0' ? rp_shm_listen(shm->server, path) : 0;

	if (rc != 0)
		snprintf(error->text, error->size, "shm.socket: cannot listen on %s: %s", path,
			strerror(-rc));
	return rc;
}

static void shm_reload(void *ctx, const struct rp_conf *next)
{
	struct shm_module *shm = ctx;
	const struct rp_shm_limits limits = limits_of(next);

	rp_shm_set_limits(shm->server, &limits);
}

static void shm_drain(void *ctx, bool on)
{
	struct shm_module *shm = ctx;

	rp_shm_set_draining(shm->server, on || control_is_stopping(shm->env->phase));
}

static void shm_stop(void *ctx, enum control_stop_state phase)
{
	struct shm_module *shm = ctx;

	if (phase == CONTROL_STOP_TRANSFERRING)
		rp_shm_stop(shm->server);
}

static void shm_fini(void *ctx)
{
	struct shm_module *shm = ctx;

	rp_shm_destroy(shm->server);
}

static void shm_metrics(void *ctx, struct rp_metrics *m)
{
	struct shm_module *shm = ctx;
	struct rp_shm_stats stats;

	rp_shm_get_stats(shm->server, &stats);
#define X(field, help) rp_metrics_add(m, RP_METRIC_shm_##field, "", stats.field);
	RP_SHM_COUNTERS(X)
#undef X
	rp_metrics_add(m, RP_METRIC_shm_connections, "", stats.connections);
	rp_metrics_add(m, RP_METRIC_shm_backlog_bytes, "", stats.backlog_bytes);
}

const struct rp_module rp_shm_module = {
	.name = "shm",
	.create = shm_create,
	.init = shm_init,
	.listen = shm_listen,
	.reload = shm_reload,
	.metrics = shm_metrics,
	.drain = shm_drain,
	.stop = shm_stop,
	.fini = shm_fini,
	.destroy = free,
};
