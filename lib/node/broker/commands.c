/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Sends configuration changes and administrative commands to the shards. Only a shard's own lcore
 * may touch the shard's state, so each change travels as a ring message.
 */

#include <errno.h>

#include <node/broker/broker_priv.h>

void rp_broker_set_limits(struct rp_broker *b, const struct rp_broker_limits *limits)
{
	struct rp_ring_msg m = {
		.type = RP_RING_MSG_SET_LIMITS,
		.set_limits = {.queue = {.value_bytes_max = limits->message_bytes,
				       .depth_max = limits->queue_depth,
				       .bytes_max = limits->queue_bytes,
				       .replay_bytes = limits->replay_bytes / b->shards,
				       .resume_ns = limits->resume_ns,
				       .idle_ns = limits->idle_ns},
			.idle_spin_ns = limits->spin_ns,
			.fallback_enabled = limits->unary_fallback,
			.draining = limits->draining},
	};

	for (uint32_t s = 0; s < b->shards; s++)
		broker_send(b, s, &m);
	b->message_bytes = limits->message_bytes;
	broker_compaction_set(b, limits->auto_compaction_ns);
}

int rp_broker_set_secrets(struct rp_broker *b, const struct rp_ring_secrets *secrets)
{
	struct rp_span part = {(const uint8_t *)secrets, sizeof(*secrets)};
	struct rp_ring_msg m[RP_SHARDS_MAX];

	for (uint32_t s = 0; s < b->shards; s++) {
		m[s] = (struct rp_ring_msg){
			.type = RP_RING_MSG_SET_SECRETS, .mbuf = broker_chain(b, &part, 1)};
		if (m[s].mbuf)
			continue;
		while (s-- > 0)
			rp_ring_msg_free(&m[s]);
		return -ENOBUFS;
	}
	for (uint32_t s = 0; s < b->shards; s++)
		broker_send(b, s, &m[s]);
	return 0;
}

void rp_broker_set_link_tls(struct rp_broker *b, uint32_t shard, struct rp_tls_config *client,
	struct rp_tls_config *server)
{
	struct rp_ring_msg m = {
		.type = RP_RING_MSG_SET_TLS, .set_tls = {.client = client, .server = server}};

	broker_send(b, shard, &m);
}

void rp_broker_stop(struct rp_broker *b, uint32_t phase)
{
	struct rp_ring_msg m = {.type = RP_RING_MSG_STOP, .stop.phase = phase};

	for (uint32_t s = 0; s < b->shards; s++)
		broker_send(b, s, &m);
}

/* Posts a command without a backlog, and forgets the token if the ring is full. */
static int post_command(
	struct rp_broker *b, unsigned shard, const struct rp_ring_msg *m, uint64_t token)
{
	int rc = b->ops->post(b->ctx, shard, m);

	if (rc != 0)
		broker_completion_cancel(b, token);
	return rc;
}

int rp_broker_snapshot(
	struct rp_broker *b, unsigned shard, void *buffer, rp_broker_command_fn done, void *ctx)
{
	struct rp_ring_msg m = {
		.type = RP_RING_MSG_SNAPSHOT,
		.snapshot = {.token = broker_expect_command(b, done, ctx), .buffer = buffer},
	};

	return post_command(b, shard, &m, m.snapshot.token);
}

int rp_broker_impair(struct rp_broker *b, unsigned shard, uint32_t port, void *spec,
	rp_broker_command_fn done, void *ctx)
{
	struct rp_ring_msg m = {
		.type = RP_RING_MSG_IMPAIR,
		.impair = {.token = broker_expect_command(b, done, ctx),
			.port = port,
			.spec = spec},
	};

	return post_command(b, shard, &m, m.impair.token);
}

void rp_broker_tap(
	struct rp_broker *b, unsigned shard, void *config, rp_broker_command_fn done, void *ctx)
{
	struct rp_ring_msg m = {
		.type = RP_RING_MSG_TAP,
		.tap = {.token = broker_expect_command(b, done, ctx), .config = config},
	};

	broker_send(b, shard, &m);
}
