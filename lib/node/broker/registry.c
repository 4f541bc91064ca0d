/* SPDX-License-Identifier: Apache-2.0 */

/* The registry: what the store's records say is told to the shards, and what shards decide is
 * written into the store. */

#include <ctype.h>
#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <rte_mbuf.h>

#include <base/util/fnv.h>
#include <base/util/log.h>
#include <base/util/node_name.h>
#include <node/broker/broker_priv.h>
#include <model/key.h>

/** How long a consumer's settings are kept while the consumer is not connected. */
#define SETTINGS_KEEP_NS (600 * RP_NS_PER_S)
/** Each node waits up to this much longer, so that usually only one node deletes a record. */
#define SETTINGS_SPREAD_S 60
/** The most records that expire in one loop iteration. */
#define SETTINGS_BUDGET 256

static struct rp_span span_of(const char *text)
{
	return (struct rp_span){(const uint8_t *)text, strlen(text)};
}

/* ---- settings of consumers that are not connected ---- */

static void settings_free(struct rp_broker *c, struct broker_settings *s)
{
	rp_hmap_remove(&c->settings_by_key, &s->by_key);
	rp_list_unlink(&s->node);
	free(s);
}

static struct broker_settings *settings_find(struct rp_broker *c, struct rp_span key, uint64_t hash)
{
	for (struct rp_hmap_node *n = *rp_hmap_chain(&c->settings_by_key, hash); n; n = n->next) {
		struct broker_settings *s = RP_CONTAINER_OF(n, struct broker_settings, by_key);

		if (s->length == key.length && memcmp(s->key, key.data, key.length) == 0)
			return s;
	}
	return NULL;
}

/*
 * Restarts or cancels the expiry of a consumer record that has just changed. Every node tracks
 * every record, so a record expires even if the node that wrote it is gone.
 */
static void settings_track(
	struct rp_broker *c, struct rp_span key, const struct rp_kv_version *version)
{
	uint64_t hash = rp_fnv1a(RP_FNV1A_BASIS ^ c->self.boot, key.data, key.length);
	struct broker_settings *s = settings_find(c, key, hash);
	struct rp_consumer_record r;

	if (s)
		settings_free(c, s);
	if (version->deleted ||
		rp_route_consumer_parse(&r, version->value, version->value_length) == 0)
		return;
	s = broker_alloc(sizeof(*s) + key.length);
	s->expires_ns =
		c->now.ns + SETTINGS_KEEP_NS + (1 + c->self.node % SETTINGS_SPREAD_S) * RP_NS_PER_S;
	s->length = (uint16_t)key.length;
	memcpy(s->key, key.data, key.length);
	rp_hmap_insert(&c->settings_by_key, &s->by_key, hash);
	rp_list_push_back(&c->settings, &s->node);
}

/*
 * The tombstone's stamp is just above the record's stamp. If the consumer has reconnected at a
 * node that is cut off from this one, the record written there therefore wins.
 */
static void settings_expire(struct rp_broker *c, struct broker_settings *s)
{
	uint8_t bytes[RP_REGISTRY_KEY_BYTES_MAX];
	struct rp_kv_record old,
		tombstone = {.key = {bytes, s->length}, .deleted = true, .node = c->self.node};

	memcpy(bytes, s->key, s->length);
	settings_free(c, s);
	if (!rp_kv_record_get(c->kv, tombstone.key, &old) || old.deleted)
		return;
	tombstone.stamp = old.stamp + 1;
	rp_kv_apply_replicated(c->kv, &tombstone, 1, 0);
}

uint64_t broker_settings_run(struct rp_broker *c)
{
	for (unsigned i = 0; !rp_list_empty(&c->settings); i++) {
		struct broker_settings *s =
			rp_list_entry(c->settings.next, struct broker_settings, node);

		if (s->expires_ns > c->now.ns || i == SETTINGS_BUDGET)
			return RP_MAX(s->expires_ns, c->now.ns);
		settings_expire(c, s);
	}
	return RP_NEVER;
}

/* ---- store -> shards ---- */

static bool has_prefix(struct rp_span key, const char *prefix)
{
	size_t n = strlen(prefix);

	return key.length >= n && memcmp(key.data, prefix, n) == 0;
}

static void publish_later(struct rp_broker *c, struct rp_span key)
{
	struct broker_publish *p = broker_alloc(sizeof(*p) + key.length);

	p->length = (uint16_t)key.length;
	memcpy(p->key, key.data, key.length);
	rp_list_push_back(&c->publish, &p->node);
}

void broker_on_commit(void *ctx, int64_t revision, const struct rp_kv_event *events, uint32_t count,
	uint64_t origin)
{
	struct rp_broker *c = ctx;

	for (uint32_t i = 0; i < count; i++) {
		struct rp_span key = rp_kv_version_key(events[i].kv);
		struct rp_route_key k;

		if (key.length > RP_REGISTRY_KEY_BYTES_MAX)
			continue;
		rp_route_key_parse(&k, key.data, key.length);
		if (k.kind != RP_KEY_DISPATCHER && k.kind != RP_KEY_CONSUMER &&
			!has_prefix(key, RP_BROKER_NODE_PREFIX))
			continue;
		if (k.kind == RP_KEY_CONSUMER)
			settings_track(c, key, events[i].kv);
		publish_later(c, key);
	}
}

void broker_publish_node(struct rp_broker *c, uint64_t node)
{
	char key[64];

	snprintf(key, sizeof(key), RP_BROKER_NODE_PREFIX "%" PRIu64, node);
	publish_later(c, span_of(key));
}

static struct rp_span live_value(struct rp_broker *c, struct rp_span key)
{
	struct rp_kv_record r;

	if (!rp_kv_record_get(c->kv, key, &r) || r.deleted)
		return (struct rp_span){0};
	return r.value;
}

static int publish_record(struct rp_broker *c, const struct rp_route_key *k, struct rp_span key)
{
	unsigned shard = rp_hash_pick(rp_queue_hash(k->name.data, k->name.length), c->shards);
	struct rp_ring_msg m = {
		.type = k->kind == RP_KEY_DISPATCHER ? RP_RING_MSG_SET_DISPATCHER
						     : RP_RING_MSG_SET_CONSUMER,
		.name_length = (uint16_t)k->name.length,
	};
	struct rp_span parts[2] = {k->name, live_value(c, key)};

	if (c->ops->rides && c->ops->rides(c->ctx, k->name))
		return 0;
	/* To another node's sink nothing is delivered: the shards need not know of it. */
	if (k->kind != RP_KEY_DISPATCHER && k->kind != RP_KEY_CONSUMER)
		return 0;
	if (c->ops->tokens(c->ctx, shard, m.type) == 0 || !rp_list_empty(&c->posts[shard]))
		return -EAGAIN;
	parts[1].length = RP_MIN(parts[1].length, (size_t)RP_RECORD_BYTES_MAX);
	if (k->kind == RP_KEY_CONSUMER)
		memcpy(m.set_consumer.consumer_uuid, k->uuid, RP_UUID_BYTES);
	m.mbuf = broker_chain(c, parts, 2);
	if (!m.mbuf)
		return -EAGAIN;
	broker_send(c, shard, &m);
	c->counters.records_published++;
	return 0;
}

static void endpoint_out(
	const struct rp_endpoint *e, uint8_t *family, uint16_t *port, uint8_t *addr)
{
	*family = e->family;
	*port = e->port;
	memcpy(addr, e->addr, sizeof(e->addr));
}

static int publish_node(struct rp_broker *c, uint64_t node)
{
	struct rp_node_record r;
	struct rp_ring_set_peer peer = {.node = node};

	bool known = rp_broker_node_get(c, node, &r);

	/* A peer's rules took it for gone: it is ours to write. */
	if (node == c->self.node && !known)
		broker_write_self(c);
	if (node == c->self.node || !known)
		return 0;
	rp_node_name_set(node, r.name);
	if (c->transport_tcp)
		endpoint_out(&r.tcp, &peer.tcp_family, &peer.tcp_port, peer.tcp_addr);
	if (r.shards > 0 && r.shards <= RP_SHARDS_MAX && r.rss_table_size > 0) {
		peer.shards = (uint8_t)r.shards;
		peer.table_size = (uint16_t)r.rss_table_size;
		peer.owners = r.rss_shards & UINT32_MAX >> (32 - r.shards);
		memcpy(peer.rss_key, r.rss_key, sizeof(peer.rss_key));
	}
	if (c->transport_ktcp)
		endpoint_out(&r.ktcp, &peer.ktcp_family, &peer.ktcp_port, peer.ktcp_addr);
	for (uint32_t s = 0; s < c->shards; s++)
		broker_send(c, s,
			&(struct rp_ring_msg){.type = RP_RING_MSG_SET_PEER, .set_peer = peer});
	return 0;
}

static int publish_one(struct rp_broker *c, struct rp_span key)
{
	struct rp_route_key k;

	if (has_prefix(key, RP_BROKER_NODE_PREFIX)) {
		char digits[24] = "";
		size_t n = strlen(RP_BROKER_NODE_PREFIX);

		if (key.length - n >= sizeof(digits))
			return 0;
		memcpy(digits, key.data + n, key.length - n);
		return publish_node(c, strtoull(digits, NULL, 10));
	}
	rp_route_key_parse(&k, key.data, key.length);
	return publish_record(c, &k, key);
}

void broker_publish_registry(struct rp_broker *c)
{
	struct rp_kv_record page[64];
	struct rp_span at = span_of("/q/"), end = span_of("/q0");
	bool after = false;
	uint32_t n;

	do {
		n = rp_kv_record_page(c->kv, at, after, end, page, RP_ARRAY_SIZE(page));
		for (uint32_t i = 0; i < n; i++)
			if (!page[i].deleted && page[i].key.length <= RP_REGISTRY_KEY_BYTES_MAX)
				publish_later(c, page[i].key);
		if (n > 0)
			at = page[n - 1].key;
		after = true;
	} while (n == RP_ARRAY_SIZE(page));
}

bool broker_publish_run(struct rp_broker *c)
{
	struct rp_list *n, *t;

	/* A shard that is full keeps its own back, in order, and holds up those behind: bounded by
	 * the time it takes to make room, and registry changes are rare. */
	rp_list_foreach_safe (n, t, &c->publish) {
		struct broker_publish *p = rp_list_entry(n, struct broker_publish, node);

		if (publish_one(c, (struct rp_span){p->key, p->length}) != 0)
			return true;
		rp_list_unlink(&p->node);
		free(p);
	}
	return false;
}

void broker_publish_free(struct rp_broker *c)
{
	struct rp_list *n;

	while ((n = rp_list_pop_front(&c->publish)))
		free(rp_list_entry(n, struct broker_publish, node));
	while ((n = rp_list_pop_front(&c->settings)))
		free(rp_list_entry(n, struct broker_settings, node));
}

bool rp_broker_node_get(struct rp_broker *c, uint64_t node, struct rp_node_record *out)
{
	char key[64];
	struct rp_span value;

	snprintf(key, sizeof(key), RP_BROKER_NODE_PREFIX "%" PRIu64, node);
	value = live_value(c, span_of(key));
	out->node = node;
	return value.length > 0 && rp_node_record_parse(out, value.data, value.length) == 0;
}

/* ---- the node's own writes ---- */

static void write_txn(struct rp_broker *c, const struct rp_kv_txn *txn)
{
	struct rp_kv_writer writer = {.wall_us = c->now.wall_us, .now_ns = c->now.ns};
	struct rp_kv_result result = {0};

	if (rp_kv_apply(c->kv, txn, &writer, &result) != RP_KV_OK)
		RP_LOG(RP_LOG_ROUTE, RP_LOG_ERROR, "a record could not be written: %s",
			rp_kv_error_text(result.error));
	rp_kv_result_clear(&result);
}

static void write_key(struct rp_broker *c, struct rp_span key, struct rp_span value, bool delete)
{
	struct rp_kv_op op = {.type = RP_KV_OP_PUT, .put = {.key = key, .value = value}};
	const struct rp_kv_txn txn = {.success = &op, .success_count = 1};

	if (delete)
		op = (struct rp_kv_op){.type = RP_KV_OP_DELETE, .del = {.key = key}};
	else /* what a client bound to its lease stays so */
		op.put.ignore_lease = live_value(c, key).length > 0;
	write_txn(c, &txn);
}

void broker_write_self(struct rp_broker *c)
{
	char key[64], value[RP_NODE_RECORD_BYTES_MAX];
	int n = rp_node_record_format(&c->self, value, sizeof(value));

	rp_node_name_set(c->self.node, c->self.name);
	snprintf(key, sizeof(key), RP_BROKER_NODE_PREFIX "%" PRIu64, c->self.node);
	if (n > 0) {
		const struct rp_kv_system_op op = {.type = RP_KV_SYSTEM_PUT,
			.key = span_of(key),
			.value = {(uint8_t *)value, (size_t)n}};

		write_txn(c, &(struct rp_kv_txn){.system = &op, .system_count = 1});
	}
}

void broker_on_claimed(struct rp_broker *c, struct rp_span name, uint32_t epoch, bool pinned)
{
	uint8_t key[RP_REGISTRY_KEY_BYTES_MAX], old[RP_RECORD_BYTES_MAX], text[RP_RECORD_BYTES_MAX];
	int key_length = rp_route_key_dispatcher(name, key, sizeof(key)), n, newer;
	struct rp_dispatcher_record r;
	struct rp_span value;

	if (key_length < 0)
		return;
	value = live_value(c, (struct rp_span){key, (size_t)key_length});
	value.length = RP_MIN(value.length, sizeof(old));
	if (value.length > 0)
		memcpy(old, value.data, value.length);
	rp_route_dispatcher_parse(&r, old, value.length);
	newer = rp_route_dispatcher_compare(r.epoch, r.node, epoch, c->self.node);
	/* Somebody newer was written meanwhile, of whom the shard hears; or nothing is new. */
	if (newer > 0 || (newer == 0 && (r.pinned || !pinned)))
		return;
	r.node = c->self.node;
	r.epoch = epoch;
	r.pinned = pinned;
	n = rp_route_dispatcher_format(&r, text, sizeof(text));
	if (n < 0)
		return;
	write_key(c, (struct rp_span){key, (size_t)key_length}, (struct rp_span){text, (size_t)n},
		false);
	c->counters.claims_written++;
}

void broker_on_released(struct rp_broker *c, struct rp_span name, uint32_t epoch)
{
	uint8_t key[RP_REGISTRY_KEY_BYTES_MAX];
	int key_length = rp_route_key_dispatcher(name, key, sizeof(key));
	struct rp_dispatcher_record r;
	struct rp_span value;

	if (key_length < 0)
		return;
	value = live_value(c, (struct rp_span){key, (size_t)key_length});
	if (rp_route_dispatcher_parse(&r, value.data, value.length) == 0 &&
		r.node == c->self.node && r.epoch == epoch)
		write_key(c, (struct rp_span){key, (size_t)key_length}, (struct rp_span){0}, true);
}

void broker_on_consumer_here(struct rp_broker *c, struct rp_span name,
	const uint8_t uuid[RP_UUID_BYTES], enum rp_queue_presence presence)
{
	uint8_t key[RP_REGISTRY_KEY_BYTES_MAX], old[RP_RECORD_BYTES_MAX], text[RP_RECORD_BYTES_MAX];
	int key_length = rp_route_key_consumer(name, uuid, key, sizeof(key)), n;
	struct rp_consumer_record r;
	struct rp_route_key parsed;
	struct rp_span value;

	if (key_length < 0)
		return;
	value = live_value(c, (struct rp_span){key, (size_t)key_length});
	value.length = RP_MIN(value.length, sizeof(old));
	if (value.length > 0)
		memcpy(old, value.data, value.length);
	rp_route_consumer_parse(&r, old, value.length);
	rp_route_key_parse(&parsed, key, (size_t)key_length);
	if (presence == RP_QUEUE_CONSUMER_HERE) {
		if (r.node == c->self.node)
			return;
		r.node = c->self.node;
	} else if (r.node != c->self.node) {
		return;
	} else if (presence == RP_QUEUE_CONSUMER_AWAY && rp_route_consumer_has_settings(&r) &&
		   parsed.kind == RP_KEY_CONSUMER) {
		r.node = 0;
	} else {
		write_key(c, (struct rp_span){key, (size_t)key_length}, (struct rp_span){0}, true);
		return;
	}
	n = rp_route_consumer_format(&r, text, sizeof(text));
	if (n > 0)
		write_key(c, (struct rp_span){key, (size_t)key_length},
			(struct rp_span){text, (size_t)n}, false);
}

void rp_broker_consumer_here(struct rp_broker *c, struct rp_span name,
	const uint8_t uuid[RP_UUID_BYTES], enum rp_queue_presence presence, struct rp_repl_now now)
{
	c->now = now;
	broker_on_consumer_here(c, name, uuid, presence);
}

struct rp_span broker_consumer_fields(
	struct rp_broker *c, struct rp_span name, const uint8_t uuid[RP_UUID_BYTES])
{
	uint8_t key[RP_REGISTRY_KEY_BYTES_MAX];
	int key_length = rp_route_key_consumer(name, uuid, key, sizeof(key));
	struct rp_span value;
	const uint8_t *semicolon;

	if (key_length < 0)
		return (struct rp_span){0};
	value = live_value(c, (struct rp_span){key, (size_t)key_length});
	semicolon = value.length ? memchr(value.data, ';', value.length) : NULL;
	if (!semicolon)
		return (struct rp_span){0};
	return (struct rp_span){semicolon, value.length - (size_t)(semicolon - value.data)};
}

/* ---- clients' writes of records ---- */

static const char *setting_error(
	struct rp_broker *c, const char *record, const struct rp_record_fault *fault)
{
	char name[65] = "";

	for (size_t i = 0; i < fault->name.length && i < sizeof(name) - 1; i++)
		name[i] = isprint(fault->name.data[i]) ? (char)fault->name.data[i] : '?';
	snprintf(c->record_error, sizeof(c->record_error), "%s record: setting \"%s\" %s", record,
		name, fault->reason);
	return c->record_error;
}

static int merge_dispatcher(struct rp_broker *c, struct rp_span old, struct rp_span value,
	uint8_t *text, const char **message)
{
	struct rp_dispatcher_record current, merged;
	struct rp_record_fault fault;
	int rc;

	rp_route_dispatcher_parse(&current, old.data, old.length);
	rc = rp_route_dispatcher_merge(&merged, &current, value.data, value.length, &fault);
	if (fault.reason)
		*message = setting_error(c, "dispatcher", &fault);
	else if (rc == -EPERM)
		*message = "dispatcher record: a client may change reply_to and pinned only";
	else
		*message = "dispatcher record: expected ;reply_to=<queue> and ;pinned";
	return rc ? rc : rp_route_dispatcher_format(&merged, text, RP_RECORD_BYTES_MAX);
}

static int merge_consumer(struct rp_broker *c, struct rp_span queue, struct rp_span old,
	struct rp_span value, uint8_t *text, const char **message)
{
	struct rp_consumer_record current, merged;
	struct rp_record_fault fault;
	int rc;

	rp_route_consumer_parse(&current, old.data, old.length);
	rc = rp_route_consumer_merge(&merged, &current, value.data, value.length, &fault);
	if (rc == 0 && (merged.cap.length || merged.match.length || merged.max_bytes) &&
		c->ops->rides && c->ops->rides(c->ctx, queue)) {
		*message = "consumer record: a queue with backend: store supports only prefetch";
		return -EINVAL;
	}
	if (fault.reason)
		*message = setting_error(c, "consumer", &fault);
	else if (rc == -EPERM)
		*message = "consumer record: the node is written by the server only; begin the "
			   "settings with ';'";
	else
		*message = "consumer record: expected ;cap=..;max_bytes=..;prefetch=..;match=..";
	return rc ? rc : rp_route_consumer_format(&merged, text, RP_RECORD_BYTES_MAX);
}

int rp_broker_record_write(struct rp_broker *c, const struct rp_route_key *key,
	struct rp_span value, int64_t lease, bool prev_kv, uint64_t token, const char **message,
	struct rp_repl_now now)
{
	uint8_t canonical[RP_REGISTRY_KEY_BYTES_MAX], text[RP_RECORD_BYTES_MAX];
	int length = rp_route_key_canonical(key, canonical, sizeof(canonical)), n;
	struct rp_span at = {canonical, (size_t)length};
	struct rp_kv_op op = {.type = RP_KV_OP_DELETE, .del = {.key = at, .prev_kv = prev_kv}};
	struct rp_kv_txn txn = {.success = &op, .success_count = 1};

	c->now = now;
	*message = "not a record";
	if (length < 0)
		return -EINVAL;
	if (lease != 0 && key->kind != RP_KEY_CONSUMER) {
		*message = "dispatcher record: a lease is for consumer records only";
		return -EINVAL;
	}
	if (value.data) {
		n = key->kind == RP_KEY_DISPATCHER
			    ? merge_dispatcher(c, live_value(c, at), value, text, message)
			    : merge_consumer(c, key->name, live_value(c, at), value, text, message);
		if (n < 0)
			return n == -EPERM ? -EPERM : -EINVAL;
		op = (struct rp_kv_op){.type = RP_KV_OP_PUT,
			.put = {.key = at,
				.value = {text, (size_t)n},
				.lease = lease,
				.prev_kv = prev_kv}};
	}
	return rp_broker_propose(c, &txn, token, now);
}

/* ---- pairs of queues ---- */

static struct rp_dispatcher_record record_of(
	struct rp_broker *c, struct rp_span name, struct rp_span *key, uint8_t *key_bytes)
{
	struct rp_dispatcher_record r;
	struct rp_span value;
	int length = rp_route_key_dispatcher(name, key_bytes, RP_REGISTRY_KEY_BYTES_MAX);

	*key = (struct rp_span){key_bytes, length > 0 ? (size_t)length : 0};
	value = live_value(c, *key);
	rp_route_dispatcher_parse(&r, value.data, value.length);
	return r;
}

static void record_put(
	struct rp_broker *c, struct rp_span key, const struct rp_dispatcher_record *r)
{
	uint8_t text[RP_RECORD_BYTES_MAX];
	int n = rp_route_dispatcher_format(r, text, sizeof(text));

	if (n > 0)
		write_key(c, key, (struct rp_span){text, (size_t)n}, false);
}

int rp_broker_queue_link(
	struct rp_broker *c, struct rp_span request, struct rp_span reply, struct rp_repl_now now)
{
	uint32_t hash = rp_queue_hash(reply.data, reply.length);
	struct rp_ring_msg m = {.type = RP_RING_MSG_PIN, .name_length = (uint16_t)reply.length};
	uint8_t bytes[RP_REGISTRY_KEY_BYTES_MAX];
	struct rp_dispatcher_record r;
	struct rp_span key;

	c->now = now;
	if (!rp_repl_ready(c->repl))
		return -EAGAIN;
	m.mbuf = broker_chain(c, &reply, 1);
	if (!m.mbuf)
		return -EAGAIN;
	broker_send(c, rp_hash_pick(hash, c->shards), &m);
	r = record_of(c, request, &key, bytes);
	r.reply_to = reply;
	record_put(c, key, &r);
	return 0;
}
