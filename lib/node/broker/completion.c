/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Matches the shards' responses with the callbacks that wait for them.
 *
 * A ring message carries a token, and the shard repeats the token in the response. This table maps
 * each token to a callback and a context. A token is only a serial number, which reveals nothing
 * about who sent the request. An owner that goes away early cancels its token, and the late
 * response is then discarded.
 */

#include <node/broker/broker_priv.h>

/** A callback that waits for a shard's response. Exactly one of the two functions is set. */
struct completion {
	struct rp_hmap_node by_token;
	rp_result_fn on_result;
	rp_broker_command_fn on_command;
	void *ctx;
	enum rp_queue_command type; /**< The command that was sent, or 0. */
	uint32_t ack_count;	    /**< The number of ids in an ack. */
	uint32_t group, bytes;	    /**< The command's share of `pending_bytes`. */
};

unsigned broker_queue_group(const struct rp_broker *b, struct rp_span name)
{
	return rp_hash(&b->hash_key, name.data, name.length) % BROKER_QUEUE_GROUPS;
}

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
	b->completions.pending_bytes[c->group] -= c->bytes;
	value = *c;
	free(c);
	return value;
}

static uint32_t ack_count_of(struct rp_span body)
{
	uint32_t count = 0;

	for (size_t at = sizeof(struct rp_queue_ack); at < body.length;
		at += sizeof(struct rp_queue_range))
		count += ((const struct rp_queue_range *)(body.data + at))->count;
	return count;
}

void broker_command(struct rp_broker *b, struct rp_ring_msg *m, rp_result_fn done, void *ctx)
{
	struct completion c = {
		.on_result = done,
		.ctx = ctx,
		.type = m->command.type,
		.ack_count =
			m->command.type == RP_QUEUE_ACK ? ack_count_of(rp_ring_msg_body(m)) : 0,
		.group = broker_queue_group(b, rp_ring_msg_name(m)),
		.bytes = (uint32_t)m->bytes->length,
	};

	b->completions.pending_bytes[c.group] += c.bytes;
	m->command.token = completion_add(b, broker_token_new(b), c);
	broker_send(b, rp_hash_pick(m->hash, b->shards), m);
}

uint64_t broker_expect_clear(struct rp_broker *b, rp_result_fn done, void *ctx)
{
	return completion_add(
		b, broker_token_new(b), (struct completion){.on_result = done, .ctx = ctx});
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

/* Decodes a result's data, which may come from another node. Returns the number of messages. */
static uint32_t messages_read(struct rp_span data, struct rp_result_message *out)
{
	uint32_t count = 0;

	while (data.length >= sizeof(struct rp_queue_found)) {
		const struct rp_queue_found *found = (const void *)data.data;
		struct rp_span encoded = {data.data + sizeof(*found), found->bytes};
		struct rp_batch_summary summary;

		if (encoded.length > data.length - sizeof(*found) ||
			!rp_batch_check(encoded, encoded.length > 0, &summary))
			break;
		out[count++] = (struct rp_result_message){
			.id = found->id,
			.value = encoded.length > 0 ? rp_message_read(encoded.data).value : encoded,
			.revision = found->event,
			.attempt = found->deliveries,
		};
		data = (struct rp_span){encoded.data + encoded.length,
			data.length - sizeof(*found) - encoded.length};
	}
	return count;
}

void broker_on_result(struct rp_broker *b, const struct rp_ring_msg *m)
{
	const struct rp_queue_result *in = &m->result.result;
	struct completion c = completion_take(b, m->result.token);
	struct rp_result result = {.status = in->status, .kept = in->kept, .refusal = in->refusal};
	struct rp_span data = rp_ring_msg_body(m);
	struct rp_result_message *messages = NULL;

	/* The count of an ack is the number of ids that were not found. */
	if (c.type == RP_QUEUE_ACK && in->status == RP_Q_OK)
		result.deleted = c.ack_count - RP_MIN(in->count, c.ack_count);
	else if (c.type != RP_QUEUE_ACK && c.type != RP_QUEUE_PUBLISH)
		result.deleted = in->count;
	if (data.length >= sizeof(struct rp_queue_found)) {
		messages = broker_alloc(
			data.length / sizeof(struct rp_queue_found) * sizeof(*messages));
		result.messages = messages;
		result.message_count = messages_read(data, messages);
	}
	if (c.on_result)
		c.on_result(c.ctx, &result);
	free(messages);
	free(m->bytes);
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
