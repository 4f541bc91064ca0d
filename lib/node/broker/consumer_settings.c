/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Deletes the records of consumers that stay away.
 *
 * A consumer's record keeps settings such as the prefetch after the consumer has disconnected, so
 * that the settings survive a reconnect. Such a record names no node. This file deletes the record
 * after about ten minutes, because abandoned records would otherwise accumulate.
 */

#include <base/util/hash.h>
#include <model/key.h>
#include <node/broker/broker_priv.h>

/** How long a consumer's settings are kept while the consumer is not connected. */
#define SETTINGS_KEEP_NS (600 * RP_NS_PER_S)
/** Each node waits up to this much longer, so that usually only one node deletes a record. */
#define SETTINGS_SPREAD_S 60
/** The most records that expire in one loop iteration. */
#define SETTINGS_BUDGET 256

/** A consumer record that names no node, and so only keeps the consumer's settings. */
struct tracked_record {
	struct rp_hmap_node by_key;
	struct rp_list node; /**< In broker_settings.by_expiry. */
	uint64_t expires_ns;
	uint16_t length;
	uint8_t key[];
};

static void settings_free(struct rp_broker *b, struct tracked_record *s)
{
	rp_hmap_remove(&b->settings.by_key, &s->by_key);
	rp_list_unlink(&s->node);
	free(s);
}

static struct tracked_record *settings_find(struct rp_broker *b, struct rp_span key, uint64_t hash)
{
	for (struct rp_hmap_node *n = rp_hmap_find(&b->settings.by_key, hash); n; n = n->next) {
		struct tracked_record *s = RP_CONTAINER_OF(n, struct tracked_record, by_key);

		if (s->length == key.length && memcmp(s->key, key.data, key.length) == 0)
			return s;
	}
	return NULL;
}

void broker_settings_track(
	struct rp_broker *b, struct rp_span key, const struct rp_kv_version *version)
{
	uint64_t hash = rp_hash(&b->hash_key, key.data, key.length);
	struct tracked_record *s = settings_find(b, key, hash);
	struct rp_consumer_record r;

	if (s)
		settings_free(b, s);
	if (version->deleted ||
		rp_route_consumer_parse(&r, version->value, version->value_length) == 0)
		return;
	s = broker_alloc(sizeof(*s) + key.length);
	s->expires_ns =
		b->now.ns + SETTINGS_KEEP_NS + (1 + b->self.node % SETTINGS_SPREAD_S) * RP_NS_PER_S;
	s->length = (uint16_t)key.length;
	memcpy(s->key, key.data, key.length);
	rp_hmap_add(&b->settings.by_key, &s->by_key, hash);
	rp_list_push_back(&b->settings.by_expiry, &s->node);
}

/*
 * The tombstone's stamp is just above the record's stamp. If the consumer has reconnected at a
 * node that is cut off from this one, the record written there therefore wins.
 */
static void settings_expire(struct rp_broker *b, struct tracked_record *s)
{
	uint8_t bytes[RP_REGISTRY_KEY_BYTES_MAX];
	struct rp_kv_record old,
		tombstone = {
			.key = {bytes, s->length}, .deleted = true, .node = RP_REPL_WRITER_CLEANUP};

	memcpy(bytes, s->key, s->length);
	settings_free(b, s);
	if (!rp_kv_record_get(b->kv, tombstone.key, &old) || old.deleted)
		return;
	tombstone.stamp = old.stamp + 1;
	rp_kv_apply_replicated(b->kv, &tombstone, 1, 0);
}

uint64_t broker_settings_run(struct rp_broker *b)
{
	for (unsigned i = 0; !rp_list_empty(&b->settings.by_expiry); i++) {
		struct tracked_record *s =
			rp_list_entry(b->settings.by_expiry.next, struct tracked_record, node);

		if (s->expires_ns > b->now.ns || i == SETTINGS_BUDGET)
			return RP_MAX(s->expires_ns, b->now.ns);
		settings_expire(b, s);
	}
	return RP_NEVER;
}

void broker_settings_free(struct rp_broker *b)
{
	while (!rp_list_empty(&b->settings.by_expiry))
		settings_free(
			b, rp_list_entry(b->settings.by_expiry.next, struct tracked_record, node));
	rp_hmap_free(&b->settings.by_key);
}
