/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Matches the shards' responses with the callbacks that wait for them.
 *
 * A ring message carries a token, and the shard repeats the token in the response. This table maps
 * each token to a callback and a context. A token is only a serial number, which reveals nothing
 * about who sent the request. An owner that goes away early cancels its token, and the late
 * response is then discarded.
 */

#include <rte_mbuf.h>

#include <base/util/mbuf.h>
#include <node/broker/broker_priv.h>

/** A callback that waits for a shard's response. Exactly one of the two functions is set. */
struct completion {
	struct rp_hmap_node by_token;
	rp_result_fn on_result;
	rp_broker_command_fn on_command;
	void *ctx;
};

uint64_t broker_token_new(struct rp_broker *b)
{
	return ++b->completions.token_last;
}

static uint64_t completion_add(struct rp_broker *b, uint64_t token, struct completion value)
{
	struct completion *c = broker_alloc(sizeof(*c));

	*c = value;
	rp_hmap_add(&b->completions.by_token, &c->by_token, token);
	return token;
}

/* Removes a token and returns the callback. The result is all zero for an unknown token. */
static struct completion completion_take(struct rp_broker *b, uint64_t token)
{
	struct rp_hmap_node *n = rp_hmap_find(&b->completions.by_token, token);
	struct completion *c, value = {0};

	if (!n)
		return value;
	c = RP_CONTAINER_OF(n, struct completion, by_token);
	rp_hmap_remove(&b->completions.by_token, n);
	value = *c;
	free(c);
	return value;
}

uint64_t broker_expect_response(struct rp_broker *b, rp_result_fn done, void *ctx)
{
	return completion_add(
		b, broker_token_new(b), (struct completion){.on_result = done, .ctx = ctx});
}

void broker_expect_response_to(struct rp_broker *b, uint64_t token, rp_result_fn done, void *ctx)
{
	completion_add(b, token, (struct completion){.on_result = done, .ctx = ctx});
}

uint64_t broker_expect_command(struct rp_broker *b, rp_broker_command_fn done, void *ctx)
{
	return completion_add(
		b, broker_token_new(b), (struct completion){.on_command = done, .ctx = ctx});
}

void broker_completion_cancel(struct rp_broker *b, uint64_t token)
{
	completion_take(b, token);
}

void broker_on_response(struct rp_broker *b, const struct rp_ring_msg *m)
{
	const struct rp_ring_response *response = &m->response;
	struct completion c = completion_take(b, response->token);
	struct rp_result result = {
		.status = response->status,
		.deleted = response->deleted,
		.has_message = m->mbuf != NULL,
		.revision = response->revision,
		.attempt = response->attempt,
		.kept = response->kept,
		.refusal = response->refusal,
	};
	void *value = NULL;

	/* The value can span several segments, and the result offers the value as one span. */
	if (c.on_result && m->mbuf) {
		size_t head = (size_t)response->key_length + response->meta_length;
		size_t length = m->mbuf->pkt_len - head;

		value = broker_alloc(length + 1);
		rp_mbuf_copy_out(m->mbuf, head, value, length);
		result.value = (struct rp_span){value, length};
	}
	rte_pktmbuf_free(m->mbuf);
	if (c.on_result)
		c.on_result(c.ctx, &result);
	free(value);
}

void broker_on_command_done(struct rp_broker *b, const struct rp_ring_msg *m)
{
	struct completion c = completion_take(b, m->command_done.token);

	if (c.on_command)
		c.on_command(c.ctx);
}

static void completion_drop(struct rp_hmap_node *n, void *ctx)
{
	completion_take(ctx, n->key);
}

void broker_completions_free(struct rp_broker *b)
{
	rp_hmap_each(&b->completions.by_token, completion_drop, b);
	rp_hmap_free(&b->completions.by_token);
}
