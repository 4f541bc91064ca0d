/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Runs the Redis backend, and supplies the backend with the node's configuration and state; see
 * redis.h.
 */

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>

#include <base/util/glob.h>
#include <node/control/control_priv.h>
#include <node/control/redis.h>

/* ---- The backend's callbacks ---- */

static bool accepts_puts(void *ctx)
{
	return !control_is_draining(ctx) && !control_is_stopping(ctx);
}

static uint32_t depth_max(void *ctx, struct rp_span name)
{
	const struct rp_conf *c = ((struct rp_control *)ctx)->conf;

	for (unsigned i = 0; i < c->queues.policies_count; i++)
		if (rp_glob_match(c->queues.policies[i].match, name.data, name.length) &&
			c->queues.policies[i].depth_max > 0)
			return c->queues.policies[i].depth_max;
	return c->limits.queue_depth ?: RP_QUEUE_DEPTH_UNLIMITED;
}

static uint64_t resume_ns(void *ctx)
{
	struct rp_control *ctl = ctx;

	return ctl->conf->queues.resume_ms * RP_NS_PER_MS;
}

static void presence(void *ctx, struct rp_span name, const uint8_t uuid[RP_UUID_BYTES],
	enum rp_queue_presence state)
{
	struct rp_control *ctl = ctx;

	rp_broker_consumer_presence(ctl->broker, name, uuid, state, control_now(ctl));
	control_kick(ctl);
}

static const struct rp_redis_backend_host host = {
	.accepts_puts = accepts_puts,
	.depth_max = depth_max,
	.resume_ns = resume_ns,
	.presence = presence,
};

/* ---- State ---- */

uint64_t control_redis_messages_in_memory(struct rp_control *ctl)
{
	struct rp_redis_state state;

	rp_redis_state_get(ctl->redis.client, &state);
	return state.entries;
}

void control_redis_metrics(struct rp_control *ctl, struct rp_metrics *m)
{
	const struct rp_redis_counters *c = rp_redis_counters(ctl->redis.client);
	struct rp_redis_state state;

	rp_redis_state_get(ctl->redis.client, &state);
#define X(field, text) rp_metrics_add(m, RP_METRIC_store_##field, "", c->field);
	RP_STORE_COUNTERS(X)
#undef X
	rp_metrics_add(m, RP_METRIC_store_connected, "", state.connected);
	rp_metrics_add(m, RP_METRIC_store_bytes, "", state.bytes);
	rp_metrics_add(m, RP_METRIC_store_unacked, "", state.held);
}

/* ---- The component ---- */

static int redis_init(struct rp_control *ctl, struct control_error *error)
{
	const struct rp_conf *c = ctl->conf;
	struct control_redis *redis = &ctl->redis;
	char owner[24];
	const struct rp_redis_config config = {
		.loop = ctl->loop,
		.url = c->store.url,
		.owner = owner,
		.timeout_ms = c->store.timeout_ms,
		.memory_bytes_max = c->limits.queue_bytes,
	};

	snprintf(owner, sizeof(owner), "%" PRIu64, ctl->config.self.node);
	redis->client = rp_redis_create(&config);
	if (!redis->client) {
		snprintf(error->text, error->size,
			"store.url: expected redis://[:password@]address[:port][/database] or "
			"unix:///path[?db=N]");
		return -EINVAL;
	}
	rp_list_init(&redis->bus_calls);
	rp_list_init(&redis->route_calls);
	redis->backend = rp_redis_backend_create(
		redis->client, ctl->loop, &host, ctl, rp_broker_service(ctl->broker));
	rp_broker_set_external_backend(ctl->broker, rp_redis_backend_channel(redis->backend));
	return 0;
}

static void redis_reload(struct rp_control *ctl, const struct rp_conf *next)
{
	rp_redis_set_timeout(ctl->redis.client, next->store.timeout_ms);
}

static void redis_drain(struct rp_control *ctl, bool on)
{
	if (on)
		rp_redis_backend_evict_all(ctl->redis.backend);
}

static void redis_fini(struct rp_control *ctl)
{
	struct control_redis *redis = &ctl->redis;

	if (!redis->client)
		return;
	/* Components that are freed later may still close consumers. */
	rp_broker_set_external_backend(ctl->broker, NULL);
	rp_redis_destroy(redis->client);
	rp_redis_backend_destroy(redis->backend);
	control_redis_admin_free(redis);
	*redis = (struct control_redis){0};
}

const struct control_component control_redis_component = {
	.name = "Redis backend",
	.init = redis_init,
	.reload = redis_reload,
	.drain = redis_drain,
	.fini = redis_fini,
};
