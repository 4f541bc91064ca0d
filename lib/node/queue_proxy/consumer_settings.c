/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Limits and deletes the records of consumers that stay away.
 *
 * A consumer's record keeps settings such as the prefetch after the consumer has disconnected, so
 * that the settings survive a reconnect. Such a record names no node. This file deletes the record
 * after about ten minutes, because abandoned records would otherwise accumulate.
 */

#include <inttypes.h>
#include <stdio.h>

#include <base/util/alloc.h>
#include <base/util/hash.h>
#include <model/key.h>
#include <node/queue_proxy/queue_proxy_priv.h>

/** How long a consumer's settings are kept while the consumer is not connected. */
#define SETTINGS_KEEP_NS (600 * RP_NS_PER_S)
/** Each node waits up to this much longer, so that usually only one node deletes a record. */
#define SETTINGS_SPREAD_S 60
/** The most records that expire in one loop iteration. */
#define SETTINGS_BUDGET 256

/** The records of one queue may take this part of the store, if all have the largest size. */
#define STORE_SHARE 16
#define RECORDS_MIN 64u

/** The tracked records of one queue. */
struct queue_records {
	struct rp_hmap_node by_name;
	uint32_t count;
	struct rp_span name; /**< Follows the struct. */
};

/** A consumer record that names no node, and so only keeps the consumer's settings. */
struct tracked_record {
	struct rp_hmap_node by_key;
	struct rp_list node; /**< In queue_proxy_settings.by_expiry. */
	struct queue_records *queue;
	uint64_t expires_ns;
	uint16_t length;
	uint8_t key[];
};

static const struct rp_quota *quota_of(struct rp_queue_proxy *proxy, struct rp_span queue)
{
	return proxy->ops->quota ? proxy->ops->quota(proxy->ctx, queue) : NULL;
}

static struct queue_records *queue_find(
	struct rp_queue_proxy *proxy, struct rp_span name, bool create)
{
	uint64_t hash = rp_hash(&proxy->hash_key, name.data, name.length);
	struct queue_records *q;

	for (struct rp_hmap_node *n = rp_hmap_find(&proxy->settings.queues, hash); n; n = n->next) {
		q = RP_CONTAINER_OF(n, struct queue_records, by_name);
		if (rp_span_equal(q->name, name))
			return q;
	}
	if (!create)
		return NULL;
	q = rp_zalloc(sizeof(*q) + name.length);
	q->name = (struct rp_span){memcpy(q + 1, name.data, name.length), name.length};
	rp_hmap_add(&proxy->settings.queues, &q->by_name, hash);
	return q;
}

const char *queue_proxy_settings_refusal(struct rp_queue_proxy *proxy, struct rp_span queue)
{
	const struct rp_quota *quota = quota_of(proxy, queue);
	const struct queue_records *q = queue_find(proxy, queue, false);
	uint64_t store_bytes = rp_kv_quota_bytes(proxy->kv) ?: UINT64_MAX;
	uint64_t most = RP_MAX(store_bytes / STORE_SHARE / RP_RECORD_BYTES_MAX, RECORDS_MIN);

	if (rp_quota_refuses(quota, RP_QUOTA_consumer_records, 1))
		snprintf(proxy->record_error, sizeof(proxy->record_error),
			"consumer record: " RP_QUOTA_PREFIX
			"%s allows no more records of consumers that are away; delete some or raise "
			"`consumer_records`",
			quota->prefix);
	else if (q && q->count >= most)
		snprintf(proxy->record_error, sizeof(proxy->record_error),
			"consumer record: the queue has %" PRIu64
			" records of consumers that are away; delete some or raise quota_backend_bytes",
			most);
	else
		return NULL;
	return proxy->record_error;
}

void rp_queue_proxy_charge_records(struct rp_queue_proxy *proxy, const struct rp_quota *quota)
{
	const struct rp_list *n;

	rp_list_foreach (n, &proxy->settings.by_expiry) {
		if (quota_of(proxy, rp_list_entry(n, struct tracked_record, node)->queue->name) ==
			quota)
			rp_quota_add(quota, RP_QUOTA_consumer_records, 1);
	}
}

static void settings_free(struct rp_queue_proxy *proxy, struct tracked_record *s)
{
	rp_quota_add(quota_of(proxy, s->queue->name), RP_QUOTA_consumer_records, -1);
	if (--s->queue->count == 0) {
		rp_hmap_remove(&proxy->settings.queues, &s->queue->by_name);
		free(s->queue);
	}
	rp_hmap_remove(&proxy->settings.by_key, &s->by_key);
	rp_list_unlink(&s->node);
	free(s);
}

static struct tracked_record *settings_find(
	struct rp_queue_proxy *proxy, struct rp_span key, uint64_t hash)
{
	for (struct rp_hmap_node *n = rp_hmap_find(&proxy->settings.by_key, hash); n; n = n->next) {
		struct tracked_record *s = RP_CONTAINER_OF(n, struct tracked_record, by_key);

		if (s->length == key.length && memcmp(s->key, key.data, key.length) == 0)
			return s;
	}
	return NULL;
}

void queue_proxy_settings_track(
	struct rp_queue_proxy *proxy, struct rp_span key, const struct rp_kv_version *version)
{
	uint64_t hash = rp_hash(&proxy->hash_key, key.data, key.length);
	struct tracked_record *s = settings_find(proxy, key, hash);
	struct rp_consumer_record r;
	struct rp_route_key parsed;

	if (s)
		settings_free(proxy, s);
	if (version->deleted ||
		rp_route_consumer_parse(&r, version->value, version->value_length) == 0)
		return;
	s = rp_zalloc(sizeof(*s) + key.length);
	rp_route_key_parse(&parsed, key.data, key.length);
	s->queue = queue_find(proxy, parsed.name, true);
	s->queue->count++;
	rp_quota_add(quota_of(proxy, parsed.name), RP_QUOTA_consumer_records, 1);
	s->expires_ns = proxy->now.ns + SETTINGS_KEEP_NS +
			(1 + proxy->self.node % SETTINGS_SPREAD_S) * RP_NS_PER_S;
	s->length = (uint16_t)key.length;
	memcpy(s->key, key.data, key.length);
	rp_hmap_add(&proxy->settings.by_key, &s->by_key, hash);
	rp_list_push_back(&proxy->settings.by_expiry, &s->node);
}

/*
 * The tombstone's stamp is just above the record's stamp. If the consumer has reconnected at a
 * node that is cut off from this one, the record written there therefore wins.
 */
static void settings_expire(struct rp_queue_proxy *proxy, struct tracked_record *s)
{
	uint8_t bytes[RP_REGISTRY_KEY_BYTES_MAX];
	struct rp_kv_record old,
		tombstone = {
			.key = {bytes, s->length}, .deleted = true, .node = RP_REPL_WRITER_CLEANUP};

	memcpy(bytes, s->key, s->length);
	settings_free(proxy, s);
	if (!rp_kv_record_get(proxy->kv, tombstone.key, &old) || old.deleted)
		return;
	tombstone.stamp = old.stamp + 1;
	rp_kv_apply_replicated(proxy->kv, &tombstone, 1, 0);
}

uint64_t queue_proxy_settings_run(struct rp_queue_proxy *proxy)
{
	for (unsigned i = 0; !rp_list_empty(&proxy->settings.by_expiry); i++) {
		struct tracked_record *s =
			rp_list_entry(proxy->settings.by_expiry.next, struct tracked_record, node);

		if (s->expires_ns > proxy->now.ns || i == SETTINGS_BUDGET)
			return RP_MAX(s->expires_ns, proxy->now.ns);
		settings_expire(proxy, s);
	}
	return RP_NEVER;
}

void queue_proxy_settings_free(struct rp_queue_proxy *proxy)
{
	while (!rp_list_empty(&proxy->settings.by_expiry))
		settings_free(proxy,
			rp_list_entry(proxy->settings.by_expiry.next, struct tracked_record, node));
	rp_hmap_free(&proxy->settings.by_key);
	rp_hmap_free(&proxy->settings.queues);
}
