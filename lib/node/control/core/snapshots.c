/* SPDX-License-Identifier: Apache-2.0 */

/* Implements snapshots.h. */

#include <node/control/core/snapshots.h>

struct control_snapshots {
	struct control_env *env;
	struct control_queue_proxy_host *host;

	struct rp_snapshots rounds;
};

static void on_snapshot(void *ctx)
{
	rp_snapshots_shard_done(ctx);
}

static int request_snapshot(void *ctx, unsigned shard, struct rp_datapath_snapshot *out)
{
	struct control_snapshots *s = ctx;

	control_kick(s->host);
	return rp_queue_proxy_snapshot(
		control_queue_proxy(s->host), shard, out, on_snapshot, &s->rounds);
}

struct rp_snapshots *control_snapshots_get(struct control_snapshots *s)
{
	return &s->rounds;
}

static int snapshots_init(void *ctx, struct control_error *error)
{
	struct control_snapshots *s = ctx;

	return rp_snapshots_init(&s->rounds, s->env->config.self.shards, request_snapshot, s);
}

static void snapshots_fini(void *ctx)
{
	struct control_snapshots *s = ctx;

	rp_snapshots_fini(&s->rounds);
}

struct control_snapshots *control_snapshots_create(
	struct control_env *env, struct control_queue_proxy_host *host)
{
	struct control_snapshots *s = rp_zalloc(sizeof(*s));

	s->env = env;
	s->host = host;
	return s;
}

const struct control_component control_snapshots_component = {
	.name = "snapshots",
	.init = snapshots_init,
	.fini = snapshots_fini,
};
