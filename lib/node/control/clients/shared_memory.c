/* SPDX-License-Identifier: Apache-2.0 */

/* The component that runs the server for libringpost; see shared_memory.h. */

#include <errno.h>
#include <stdio.h>

#include <api/shm/shm.h>
#include <node/control/control_priv.h>
#include <node/control/clients/shared_memory.h>
#include <node/metrics/metrics.h>
#include <node/shard/shard.h>

static struct rp_shm_limits limits_of(const struct rp_conf *c)
{
	return (struct rp_shm_limits){
		.connections = c->shm.connections,
		.user_connections = c->shm.user_connections,
		.backlog_bytes = c->shm.backlog_bytes,
		.value_bytes_max = (uint32_t)rp_conf_message_bytes(c),
	};
}

static int shm_init(struct rp_control *ctl, struct control_error *error)
{
	const struct rp_shm_config config = {
		.loop = ctl->loop,
		.mailbox = &ctl->mailbox,
		.auth = rp_api_auth(ctl->api),
		.shards = ctl->config.self.shards,
		.limits = limits_of(ctl->conf),
	};

	ctl->shm = rp_shm_create(&config);
	for (uint32_t i = 0; ctl->config.shards && i < config.shards; i++) {
		struct rp_shard *shard = ctl->config.shards[i];
		struct rp_protocol protocol;
		int rc = rp_shm_add_shard(ctl->shm, rp_engine_service(rp_shard_engine(shard)),
			rp_shard_mailbox(shard), &protocol);

		if (rc != 0)
			return rc;
		if (rp_shard_add_protocol(shard, &protocol) != 0)
			return -ENOSPC;
	}
	return 0;
}

static void shm_reload(struct rp_control *ctl, const struct rp_conf *next)
{
	const struct rp_shm_limits limits = limits_of(next);

	rp_shm_set_limits(ctl->shm, &limits);
}

static void shm_drain(struct rp_control *ctl, bool on)
{
	rp_shm_set_draining(ctl->shm, on || control_is_stopping(ctl));
}

static void shm_fini(struct rp_control *ctl)
{
	rp_shm_destroy(ctl->shm);
}

const struct control_component control_shm_component = {
	.name = "shared memory",
	.init = shm_init,
	.reload = shm_reload,
	.drain = shm_drain,
	.fini = shm_fini,
};

int control_shm_listen(struct rp_control *ctl, char *error, size_t error_size)
{
	const char *path = ctl->conf->shm.socket;
	int rc = path[0] != '\0' ? rp_shm_listen(ctl->shm, path) : 0;

	if (rc != 0)
		snprintf(error, error_size, "shm.socket: cannot listen on %s: %s", path,
			strerror(-rc));
	return rc;
}

void control_shm_stop(struct rp_control *ctl)
{
	rp_shm_stop(ctl->shm);
}

void control_shm_metrics(struct rp_control *ctl, struct rp_metrics *m)
{
	struct rp_shm_stats stats;

	rp_shm_get_stats(ctl->shm, &stats);
#define X(field, help) rp_metrics_add(m, RP_METRIC_shm_##field, "", stats.field);
	RP_SHM_COUNTERS(X)
#undef X
	rp_metrics_add(m, RP_METRIC_shm_connections, "", stats.connections);
	rp_metrics_add(m, RP_METRIC_shm_backlog_bytes, "", stats.backlog_bytes);
}

int rp_control_connect_local(struct rp_control *ctl, const char *main_queue)
{
	return rp_shm_connect_local(ctl->shm, main_queue);
}
