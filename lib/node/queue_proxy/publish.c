/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Copies records from the key-value store to the shards, which cannot read the store.
 *
 * The commit hook queues the key of every changed dispatcher record, consumer record and node
 * record. queue_proxy_publish_flush() later sends the value that the key has at that time. A record
 * of a queue goes to the queue's shard. A node's record goes to all shards, which take the link
 * addresses from the record.
 */

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>

#include <base/util/alloc.h>
#include <base/util/node_name.h>
#include <base/util/span.h>
#include <model/key.h>
#include <node/queue_proxy/queue_proxy_priv.h>

/** A key whose current value must be sent to the shards. */
struct unpublished_key {
	struct rp_list node;
	uint16_t length;
	uint8_t key[];
};

static void publish_later(struct rp_queue_proxy *proxy, struct rp_span key)
{
	struct unpublished_key *p = rp_zalloc(sizeof(*p) + key.length);

	p->length = (uint16_t)key.length;
	memcpy(p->key, key.data, key.length);
	rp_list_push_back(&proxy->unpublished, &p->node);
}

void queue_proxy_commit_hook(void *ctx, int64_t revision, const struct rp_kv_event *events,
	uint32_t count, uint64_t origin)
{
	struct rp_queue_proxy *proxy = ctx;

	for (uint32_t i = 0; i < count; i++) {
		struct rp_span key = rp_kv_version_key(events[i].kv);
		struct rp_route_key k;

		if (key.length > RP_REGISTRY_KEY_BYTES_MAX)
			continue;
		rp_route_key_parse(&k, key.data, key.length);
		if (k.kind != RP_KEY_DISPATCHER && k.kind != RP_KEY_CONSUMER &&
			!rp_span_starts_with(key, RP_QUEUE_PROXY_NODE_PREFIX))
			continue;
		if (k.kind == RP_KEY_CONSUMER)
			queue_proxy_settings_track(proxy, key, events[i].kv);
		publish_later(proxy, key);
	}
}

void queue_proxy_publish_node(struct rp_queue_proxy *proxy, uint64_t node)
{
	char key[64];

	snprintf(key, sizeof(key), RP_QUEUE_PROXY_NODE_PREFIX "%" PRIu64, node);
	publish_later(proxy, rp_span_of(key));
}

void queue_proxy_publish_dispatcher(struct rp_queue_proxy *proxy, struct rp_span name)
{
	uint8_t key[RP_REGISTRY_KEY_BYTES_MAX];
	int length = rp_route_key_dispatcher(name, key, sizeof(key));

	if (length > 0)
		publish_later(proxy, (struct rp_span){key, (size_t)length});
}

/* Puts a consumer's record into a SET_CONSUMER. An empty `text` stands for a deletion. */
static void fill_set_consumer(
	struct rp_ring_msg *m, const struct rp_route_key *k, struct rp_span text)
{
	struct rp_consumer_record record;

	rp_route_consumer_parse(&record, text.data, text.length);
	memcpy(m->set_consumer.consumer_uuid, k->uuid, RP_UUID_BYTES);
	m->set_consumer.node = record.node;
	m->set_consumer.deleted = text.length == 0;
	m->bytes = rp_ring_bytes_with_settings(k->name, &record.settings, (struct rp_span){0});
}

static unsigned shard_of(const struct rp_queue_proxy *proxy, struct rp_span name)
{
	return rp_hash_pick(rp_queue_hash(name.data, name.length), proxy->shards);
}

/* Sends a queue's or a consumer's record to the queue's shard. Returns 0 or -EAGAIN. */
static int publish_record(
	struct rp_queue_proxy *proxy, const struct rp_route_key *k, struct rp_span key)
{
	unsigned shard = shard_of(proxy, k->name);
	struct rp_ring_msg m = {
		.type = k->kind == RP_KEY_DISPATCHER ? RP_RING_MSG_SET_DISPATCHER
						     : RP_RING_MSG_SET_CONSUMER,
		.name_length = (uint16_t)k->name.length,
	};
	struct rp_span parts[2] = {k->name, queue_proxy_key_value(proxy, key)};
	struct rp_kv_record record;

	/* A shard takes a deletion as proof that the consumer has left, which a cleanup is not. */
	if (rp_kv_record_get(proxy->kv, key, &record) && record.deleted &&
		record.node == RP_REPL_WRITER_CLEANUP)
		return 0;
	/*
	 * A sink on another node receives no deliveries from here, so the sink's record is not
	 * needed.
	 */
	if (k->kind != RP_KEY_DISPATCHER && k->kind != RP_KEY_CONSUMER)
		return 0;
	if (proxy->ops->tokens(proxy->ctx, shard, m.type) == 0 ||
		!rp_list_empty(&proxy->outbox.backlog[shard]))
		return -EAGAIN;
	parts[1].length = RP_MIN(parts[1].length, (size_t)RP_RECORD_BYTES_MAX);
	if (k->kind == RP_KEY_CONSUMER)
		fill_set_consumer(&m, k, parts[1]);
	else
		m.bytes = rp_ring_bytes_join(parts, 2);
	queue_proxy_send(proxy, shard, &m);
	proxy->counters.records_published++;
	if (k->kind == RP_KEY_DISPATCHER)
		queue_proxy_send_location(proxy, k->name, parts[1]);
	return 0;
}

/* Makes the shards forget a node. Replication does that for the nodes that it has reached. */
static void forget_node(struct rp_queue_proxy *proxy, uint64_t node)
{
	struct rp_ring_msg m = {
		.type = RP_RING_MSG_SET_NODE, .set_node = {.node = node, .state = RP_NODE_GONE}};
	struct rp_repl_peer_info info;

	rp_node_name_retire(node);
	for (uint32_t i = 0; i < RP_PEERS_MAX; i++)
		if (rp_repl_peer_get(proxy->repl, i, &info) && info.node == node)
			return;
	for (uint32_t s = 0; s < proxy->shards; s++)
		queue_proxy_send(proxy, s, &m);
}

/* Returns where a dial has last reached a node, or NULL. */
static struct queue_proxy_reached *reached_find(struct rp_queue_proxy *proxy, uint64_t node)
{
	for (uint32_t i = 0; i < RP_PEERS_MAX; i++)
		if (proxy->reached[i].node == node)
			return &proxy->reached[i];
	return NULL;
}

/* Sends a peer's link addresses and RSS configuration to all shards. */
static void publish_node(struct rp_queue_proxy *proxy, uint64_t node)
{
	struct rp_node_record r;
	struct rp_ring_set_peer peer = {.node = node};

	bool known = rp_queue_proxy_node_get(proxy, node, &r);
	bool needs_locations = queue_proxy_update_broken_paths(proxy, node, known ? &r : NULL);

	if (needs_locations)
		queue_proxy_publish_registry(proxy);
	/* This node's own record has been deleted, so restore the record. */
	if (node == proxy->self.node && !known)
		queue_proxy_write_self(proxy);
	else if (node != 0 && !known)
		forget_node(proxy, node);
	if (node == proxy->self.node || !known)
		return;
	rp_node_name_set(node, r.name);
	peer.per_peer = r.per_peer <= RP_SHARDS_MAX ? (uint8_t)r.per_peer : 0;
	peer.per_peer_auto = r.per_peer_auto;
	peer.host_address = r.host_address;
	if (r.shards > 0 && r.shards <= RP_SHARDS_MAX && r.rss_table_size > 0) {
		peer.shards = (uint8_t)r.shards;
		peer.table_size = (uint16_t)r.rss_table_size;
		peer.owners = r.rss_shards & UINT32_MAX >> (32 - r.shards);
		memcpy(peer.rss_key, r.rss_key, sizeof(peer.rss_key));
	}
	if (proxy->transport_ktcp)
		peer.ktcp = r.ktcp;
	if (proxy->transport_ktcp && rp_node_record_has_wildcard(&r)) {
		const struct queue_proxy_reached *reached = reached_find(proxy, node);

		/* rp_queue_proxy_peer_reached() will publish the node. */
		if (!reached)
			return;
		peer.ktcp = reached->address;
		peer.ktcp.port = r.ktcp.port;
	}
	for (uint32_t s = 0; s < proxy->shards; s++) {
		struct rp_ring_msg m = rp_ring_msg_set_peer(
			&peer, r.tcp, proxy->transport_tcp ? r.tcp_count : 0, r.host);

		queue_proxy_send(proxy, s, &m);
	}
}

void rp_queue_proxy_peer_reached(struct rp_queue_proxy *proxy, rp_repl_peer_id peer, uint64_t node,
	struct rp_endpoint address)
{
	struct queue_proxy_reached *earlier = reached_find(proxy, node);
	struct rp_node_record r;

	if (earlier)
		earlier->node = 0;
	proxy->reached[peer] = (struct queue_proxy_reached){node, address};
	if (rp_queue_proxy_node_get(proxy, node, &r) && rp_node_record_has_wildcard(&r))
		publish_node(proxy, node);
}

void queue_proxy_publish_registry(struct rp_queue_proxy *proxy)
{
	struct rp_kv_record page[64];
	struct rp_span at = rp_span_of("/q/"), end = rp_span_of("/q0");
	bool after = false;
	uint32_t n;

	do {
		n = rp_kv_record_page(proxy->kv, at, after, end, page, RP_ARRAY_SIZE(page));
		for (uint32_t i = 0; i < n; i++)
			if (!page[i].deleted && page[i].key.length <= RP_REGISTRY_KEY_BYTES_MAX)
				publish_later(proxy, page[i].key);
		if (n > 0)
			at = page[n - 1].key;
		after = true;
	} while (n == RP_ARRAY_SIZE(page));
}

/* Publishes the delayed keys of a shard, until its ring is full again. */
static void publish_delayed(struct rp_queue_proxy *proxy, struct queue_proxy_delayed *delayed)
{
	while (delayed->count > 0) {
		struct unpublished_key *p =
			rp_list_entry(delayed->keys.next, struct unpublished_key, node);
		struct rp_route_key k;

		rp_route_key_parse(&k, p->key, p->length);
		if (publish_record(proxy, &k, (struct rp_span){p->key, p->length}) != 0)
			return;
		rp_list_remove(&p->node);
		delayed->count--;
		free(p);
	}
}

/* Publishes a key behind the delayed ones of its shard, or delays it too. Takes the struct. */
static void publish_key(struct rp_queue_proxy *proxy, struct unpublished_key *p)
{
	const struct rp_span key = {p->key, p->length};
	struct queue_proxy_delayed *delayed;
	struct rp_route_key k;

	if (rp_span_starts_with(key, RP_QUEUE_PROXY_NODE_PREFIX)) {
		publish_node(proxy, queue_proxy_node_of_key(key));
		free(p);
		return;
	}
	rp_route_key_parse(&k, key.data, key.length);
	delayed = &proxy->delayed[shard_of(proxy, k.name)];
	rp_list_push_back(&delayed->keys, &p->node);
	delayed->count++;
	publish_delayed(proxy, delayed);
}

bool queue_proxy_publish_flush(struct rp_queue_proxy *proxy)
{
	bool left = false;

	while (!rp_list_empty(&proxy->unpublished)) {
		struct rp_list *n = rp_list_pop_front(&proxy->unpublished);

		publish_key(proxy, rp_list_entry(n, struct unpublished_key, node));
	}
	for (uint32_t s = 0; s < proxy->shards; s++) {
		publish_delayed(proxy, &proxy->delayed[s]);
		left |= proxy->delayed[s].count > 0;
	}
	return left;
}

void queue_proxy_publish_free(struct rp_queue_proxy *proxy)
{
	struct rp_list *n;

	for (uint32_t s = 0; s < proxy->shards; s++)
		rp_list_splice_back(&proxy->unpublished, &proxy->delayed[s].keys);
	while ((n = rp_list_pop_front(&proxy->unpublished)))
		free(rp_list_entry(n, struct unpublished_key, node));
}
