/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The channel of the control thread's service (service/channel.h).
 *
 * A request travels as a ring message to the shard of its queue. The channel accepts every command,
 * and has_space() supplies the backpressure.
 */

#include <errno.h>

#include <base/util/alloc.h>
#include <node/queue_proxy/queue_proxy_priv.h>

/**
 * A publish waits while this many bytes for its group of queues have no result. One slow queue
 * therefore does not use up the shard's space for pending commands.
 */
#define GROUP_PENDING_BYTES_MAX (16u << 20)

/** The share of a pending command in queue_proxy_channel.pending_bytes. */
struct charge {
	struct rp_hmap_node by_token;
	uint32_t group, bytes;
};

static struct rp_queue_proxy *queue_proxy_of(struct rp_channel *channel)
{
	return RP_CONTAINER_OF(channel, struct rp_queue_proxy, channel.calls);
}

static void send_by_hash(struct rp_channel *channel, uint32_t hash, const struct rp_ring_msg *m)
{
	struct rp_queue_proxy *proxy = queue_proxy_of(channel);

	queue_proxy_send(proxy, rp_hash_pick(hash, proxy->shards), m);
}

/* ---- Backpressure ---- */

/* Returns the group of a queue. A client cannot choose a name in the group of another queue. */
static unsigned group_of(const struct rp_queue_proxy *proxy, struct rp_span name)
{
	return rp_hash(&proxy->hash_key, name.data, name.length) % QUEUE_PROXY_QUEUE_GROUPS;
}

static void charge_add(struct rp_queue_proxy *proxy, const struct rp_queue_request *request)
{
	struct charge *c = rp_zalloc(sizeof(*c));

	c->group = group_of(proxy, request->name);
	c->bytes = request->body_bytes;
	proxy->channel.pending_bytes[c->group] += c->bytes;
	rp_hmap_add(&proxy->channel.charges, &c->by_token, request->token);
}

static void charge_remove(struct rp_hmap_node *n, void *ctx)
{
	struct charge *c = RP_CONTAINER_OF(n, struct charge, by_token);
	struct rp_queue_proxy *proxy = ctx;

	proxy->channel.pending_bytes[c->group] -= c->bytes;
	rp_hmap_remove(&proxy->channel.charges, n);
	free(c);
}

static bool channel_has_space(struct rp_channel *channel, const struct rp_queue_request *request)
{
	struct rp_queue_proxy *proxy = queue_proxy_of(channel);
	bool publishes = rp_frame_has(request->type, RP_TRAIT_PUBLISHES);
	bool is_bulk = rp_frame_has(request->type, RP_TRAIT_BULK);

	if (queue_proxy_can_post(proxy, rp_hash_pick(request->hash, proxy->shards),
		    is_bulk ? RP_RING_MSG_PUBLISH : RP_RING_MSG_COMMAND) &&
		(!publishes || proxy->channel.pending_bytes[group_of(proxy, request->name)] <
				       GROUP_PENDING_BYTES_MAX))
		return true;
	proxy->counters.queue_waits++;
	return false;
}

/* ---- Commands ---- */

static void count_command(
	struct rp_queue_proxy_counters *c, enum rp_queue_command type, struct rp_span body)
{
	if (type == RP_QUEUE_PUBLISH)
		c->queue_puts += ((const struct rp_queue_publish *)body.data)->count;
	if (type == RP_QUEUE_RESPOND)
		c->queue_puts += ((const struct rp_queue_respond *)body.data)->count;
	for (size_t at = sizeof(struct rp_queue_ack); type == RP_QUEUE_ACK && at < body.length;
		at += sizeof(struct rp_queue_range))
		c->queue_acks += ((const struct rp_queue_range *)(body.data + at))->count;
	c->queue_puts += type == RP_QUEUE_TASK_SUBMIT;
	c->queue_gets += type == RP_QUEUE_GET;
	c->queue_rejects +=
		type == RP_QUEUE_REJECT || type == RP_QUEUE_RETRY || type == RP_QUEUE_UNDELIVER;
	c->queue_cancels += type == RP_QUEUE_CANCEL;
}

static void channel_follow_up(struct rp_channel *channel, const struct rp_queue_request *request,
	struct rp_span head, struct rp_span rest)
{
	struct rp_queue_proxy *proxy = queue_proxy_of(channel);
	struct rp_ring_msg m;

	rp_ring_msg_command(&m, /* spares= */ NULL, request, head, rest);
	count_command(&proxy->counters, request->type, rp_ring_msg_body(&m));
	if (m.type == RP_RING_MSG_PUBLISH && request->token)
		charge_add(proxy, request);
	send_by_hash(channel, request->hash, &m);
}

static int channel_submit(struct rp_channel *channel, const struct rp_queue_request *request,
	struct rp_span head, struct rp_span rest)
{
	channel_follow_up(channel, request, head, rest);
	return 0;
}

static void channel_clear(struct rp_channel *channel, uint64_t token, struct rp_span name,
	enum rp_queue_outcome outcome, uint32_t count_max)
{
	send_by_hash(channel, rp_queue_hash(name.data, name.length),
		&(struct rp_ring_msg){.type = RP_RING_MSG_CLEAR,
			.name_length = (uint16_t)name.length,
			.bytes = rp_ring_bytes_join(&name, 1),
			.clear = {token, outcome, count_max}});
}

/* ---- Subscriptions ---- */

static int channel_subscribe(
	struct rp_channel *channel, const struct rp_queue_subscription *request)
{
	struct rp_queue_proxy *proxy = queue_proxy_of(channel);
	struct rp_queue_subscription own = *request;
	unsigned shard = rp_hash_pick(rp_queue_hash(own.name.data, own.name.length), proxy->shards);
	struct rp_ring_msg m;

	if (!own.reconfigure && !queue_proxy_admit_subscription(proxy, shard, own.client.user))
		return -EAGAIN;
	if (rp_consumer_settings_are_default(&own.settings))
		own.settings = queue_proxy_recorded_settings(proxy, own.name, own.uuid);
	rp_ring_msg_subscribe(&m, &own);
	queue_proxy_send(proxy, shard, &m);
	if (!own.reconfigure)
		proxy->counters.consumers_opened++;
	return 0;
}

static void channel_unsubscribe(struct rp_channel *channel, uint32_t hash, uint64_t handle,
	enum rp_queue_close how, uint64_t begun_task_event)
{
	send_by_hash(channel, hash,
		&(struct rp_ring_msg){.type = RP_RING_MSG_UNSUBSCRIBE,
			.unsubscribe = {handle, how, begun_task_event}});
}

static void channel_written(
	struct rp_channel *channel, uint32_t hash, uint64_t handle, uint64_t event)
{
	send_by_hash(channel, hash,
		&(struct rp_ring_msg){.type = RP_RING_MSG_WRITTEN, .progress = {handle, event}});
}

static void channel_recalled(
	struct rp_channel *channel, uint32_t hash, uint64_t handle, uint64_t first_dropped)
{
	send_by_hash(channel, hash,
		&(struct rp_ring_msg){
			.type = RP_RING_MSG_RECALLED, .progress = {handle, first_dropped}});
}

/* ---- Messages from the shards ---- */

void queue_proxy_on_service_message(struct rp_queue_proxy *proxy, const struct rp_ring_msg *m)
{
	const struct rp_channel_client *ops = &rp_service_callbacks;
	struct rp_service *service = proxy->channel.service;

	if (m->type == RP_RING_MSG_RESULT) {
		struct rp_hmap_node *charge =
			rp_hmap_find(&proxy->channel.charges, m->result.token);
		struct rp_queue_result result = m->result.result;

		if (charge)
			charge_remove(charge, proxy);
		result.data = rp_ring_msg_body(m);
		result.buffer = m->bytes ? m->bytes->buffer : NULL;
		ops->result(service, m->result.token, &result);
	} else if (m->type == RP_RING_MSG_DELIVERY) {
		struct rp_queue_delivery delivery = m->delivery.delivery;

		delivery.job_key = rp_ring_msg_name(m);
		delivery.batch = rp_ring_msg_body(m);
		proxy->counters.deliveries += delivery.count;
		ops->deliver(service, m->delivery.handle, &delivery);
	} else if (m->type == RP_RING_MSG_NOTICE) {
		proxy->counters.withdrawals += m->notice.kind == RP_NOTICE_REVOCATION;
		ops->notify(service, m->notice.handle,
			&(struct rp_queue_notice){m->notice.kind, m->notice.event, m->notice.id,
				rp_ring_msg_body(m)});
	} else if (m->type == RP_RING_MSG_RECALL) {
		ops->recall(service, m->recall.handle);
	} else {
		ops->ended(service, m->ended.handle, m->ended.reason);
	}
	rp_ring_bytes_free(m->bytes);
}

/* ---- The service ---- */

void queue_proxy_channel_init(struct rp_queue_proxy *proxy, const uint64_t *now_ns)
{
	/* The key determines the job ids, which must differ between nodes and between starts. */
	const uint64_t seed[] = {proxy->self.node, proxy->self.boot};
	const uint64_t word = rp_hash(&proxy->hash_key, seed, sizeof(seed));
	const struct rp_service_config config = {.channel = &proxy->channel.calls,
		.now_ns = now_ns,
		.node = proxy->self.node,
		.shards = proxy->shards,
		.hash_key = {{word, rp_hash_u64(&proxy->hash_key, word)}}};

	proxy->channel.calls = (struct rp_channel){.submit = channel_submit,
		.follow_up = channel_follow_up,
		.has_space = channel_has_space,
		.clear = channel_clear,
		.subscribe = channel_subscribe,
		.unsubscribe = channel_unsubscribe,
		.written = channel_written,
		.recalled = channel_recalled};
	proxy->channel.service = rp_service_create(&config);
}

void queue_proxy_channel_free(struct rp_queue_proxy *proxy)
{
	rp_service_destroy(proxy->channel.service);
	rp_hmap_each(&proxy->channel.charges, charge_remove, proxy);
	rp_hmap_free(&proxy->channel.charges);
}

struct rp_service *rp_queue_proxy_service(struct rp_queue_proxy *proxy)
{
	return proxy->channel.service;
}
