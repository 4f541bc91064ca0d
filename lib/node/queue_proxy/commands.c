/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Sends configuration changes and administrative commands to the shards. Only a shard's own lcore
 * may touch the shard's state, so each change travels as a ring message.
 */

#include <errno.h>

#include <base/util/alloc.h>
#include <node/queue_proxy/queue_proxy_priv.h>

void rp_queue_proxy_set_limits(
	struct rp_queue_proxy *proxy, const struct rp_queue_proxy_limits *limits)
{
	struct rp_ring_msg m = {
		.type = RP_RING_MSG_SET_LIMITS,
		.set_limits = {.queue = {.value_bytes_max = limits->message_bytes,
				       .depth_max = limits->queue_depth,
				       .bytes_max = limits->queue_bytes,
				       .replay_bytes = limits->replay_bytes / proxy->shards,
				       .resume_ns = limits->resume_ns,
				       .idle_ns = limits->idle_ns},
			.idle_spin_ns = limits->spin_ns,
			.fallback_enabled = limits->grpc_fallback,
			.draining = limits->draining},
	};

	for (uint32_t s = 0; s < proxy->shards; s++)
		queue_proxy_send(proxy, s, &m);
	proxy->message_bytes = limits->message_bytes;
	queue_proxy_compaction_set(proxy, limits->auto_compaction_ns);
}

int rp_queue_proxy_set_secrets(struct rp_queue_proxy *proxy, const struct rp_ring_secrets *secrets)
{
	struct rp_span part = {(const uint8_t *)secrets, sizeof(*secrets)};
	struct rp_ring_msg m[RP_SHARDS_MAX];

	for (uint32_t s = 0; s < proxy->shards; s++) {
		m[s] = (struct rp_ring_msg){.type = RP_RING_MSG_SET_SECRETS,
			.mbuf = queue_proxy_chain(proxy, &part, 1)};
		if (m[s].mbuf)
			continue;
		while (s-- > 0)
			rp_ring_msg_free(&m[s]);
		return -ENOBUFS;
	}
	for (uint32_t s = 0; s < proxy->shards; s++)
		queue_proxy_send(proxy, s, &m[s]);
	return 0;
}

void rp_queue_proxy_set_link_tls(struct rp_queue_proxy *proxy, uint32_t shard,
	struct rp_tls_config *client, struct rp_tls_config *server)
{
	struct rp_ring_msg m = {
		.type = RP_RING_MSG_SET_TLS, .set_tls = {.client = client, .server = server}};

	queue_proxy_send(proxy, shard, &m);
}

void rp_queue_proxy_stop(struct rp_queue_proxy *proxy, uint32_t phase)
{
	struct rp_ring_msg m = {.type = RP_RING_MSG_STOP, .stop.phase = phase};

	for (uint32_t s = 0; s < proxy->shards; s++)
		queue_proxy_send(proxy, s, &m);
}

/* ---- Commands that a shard confirms ---- */

/** A command that waits for its COMMAND_DONE. */
struct command {
	struct rp_hmap_node by_token;
	rp_queue_proxy_command_fn done;
	void *ctx;
};

/* Returns the token for a new command. */
static uint64_t command_add(struct rp_queue_proxy *proxy, rp_queue_proxy_command_fn done, void *ctx)
{
	struct command *c = rp_zalloc(sizeof(*c));

	*c = (struct command){.done = done, .ctx = ctx};
	rp_hmap_add(&proxy->commands, &c->by_token, ++proxy->token_last);
	return proxy->token_last;
}

static void command_free(struct rp_hmap_node *n, void *ctx)
{
	struct rp_queue_proxy *proxy = ctx;

	rp_hmap_remove(&proxy->commands, n);
	free(RP_CONTAINER_OF(n, struct command, by_token));
}

void queue_proxy_on_command_done(struct rp_queue_proxy *proxy, const struct rp_ring_msg *m)
{
	struct rp_hmap_node *n = rp_hmap_find(&proxy->commands, m->command_done.token);
	struct command c;

	if (!n)
		return;
	c = *RP_CONTAINER_OF(n, struct command, by_token);
	command_free(n, proxy);
	if (c.done)
		c.done(c.ctx);
}

void queue_proxy_commands_free(struct rp_queue_proxy *proxy)
{
	rp_hmap_each(&proxy->commands, command_free, proxy);
	rp_hmap_free(&proxy->commands);
}

/* Posts a command without a backlog, and forgets the token if the ring is full. */
static int post_command(
	struct rp_queue_proxy *proxy, unsigned shard, const struct rp_ring_msg *m, uint64_t token)
{
	int rc = proxy->ops->post(proxy->ctx, shard, m);

	if (rc != 0)
		command_free(rp_hmap_find(&proxy->commands, token), proxy);
	return rc;
}

int rp_queue_proxy_snapshot(struct rp_queue_proxy *proxy, unsigned shard, void *out,
	rp_queue_proxy_command_fn done, void *ctx)
{
	struct rp_ring_msg m = {
		.type = RP_RING_MSG_SNAPSHOT,
		.snapshot = {.token = command_add(proxy, done, ctx), .out = out},
	};

	return post_command(proxy, shard, &m, m.snapshot.token);
}

int rp_queue_proxy_impair(struct rp_queue_proxy *proxy, unsigned shard, uint32_t port, void *spec,
	rp_queue_proxy_command_fn done, void *ctx)
{
	struct rp_ring_msg m = {
		.type = RP_RING_MSG_IMPAIR,
		.impair = {.token = command_add(proxy, done, ctx), .port = port, .spec = spec},
	};

	return post_command(proxy, shard, &m, m.impair.token);
}

void rp_queue_proxy_tap(struct rp_queue_proxy *proxy, unsigned shard, void *config,
	rp_queue_proxy_command_fn done, void *ctx)
{
	struct rp_ring_msg m = {
		.type = RP_RING_MSG_TAP,
		.tap = {.token = command_add(proxy, done, ctx), .config = config},
	};

	queue_proxy_send(proxy, shard, &m);
}
