/* SPDX-License-Identifier: Apache-2.0 */

/* Follows the keys of the definitions, and shares snapshots with the shards. See catalog_feed.h. */

#include <base/util/alloc.h>
#include <base/util/log.h>
#include <node/queue_proxy/catalog_feed.h>

/* The longest part of a key that a log line quotes. */
#define LOGGED_KEY_BYTES 128u

struct catalog_snapshot {
	struct rp_list link;
	uint32_t unapplied; /* The shards that still use an older snapshot. */
	struct rp_catalog catalog;
};

/* ---- Following the store ---- */

/* A restored snapshot, or a peer with a newer version, can supply a value that is invalid here. */
static struct rp_definition *parse_or_log(
	const struct rp_catalog_feed *feed, const struct rp_kv_record *record)
{
	char error[RP_DEFINITION_ERROR_BYTES], text[RP_DEFINITION_ERROR_BYTES];
	struct rp_definition *definition =
		rp_definition_parse_stored(record->key, record->value, error);

	if (!definition) {
		rp_definition_fail(text, "the key %.*s has no effect: %s",
			(int)RP_MIN(record->key.length, LOGGED_KEY_BYTES), record->key.data, error);
		RP_LOG(RP_LOG_NODE, RP_LOG_WARNING, "%s", text);
		return NULL;
	}
	if (feed->config.find_ignored)
		feed->config.find_ignored(definition);
	if (definition->ignored)
		RP_LOG(RP_LOG_NODE, RP_LOG_WARNING,
			"%s; upgrade the node, or remove those settings",
			rp_definition_describe_ignored(definition, text));
	return definition;
}

void rp_catalog_feed_follow(struct rp_catalog_feed *feed, const struct rp_kv_record *record)
{
	struct rp_catalog *catalog = feed->config.catalog;
	struct rp_span path = rp_definition_key_parse(record->key).path;
	const struct rp_definition *old = rp_catalog_find(catalog, path);
	bool is_new = old == NULL;
	struct rp_definition *definition;

	if (record->deleted) {
		rp_catalog_delete(catalog, path);
		return;
	}
	if (old && rp_span_equal(rp_span_of(old->value), record->value))
		return;
	definition = parse_or_log(feed, record);
	if (!definition) {
		rp_catalog_delete(catalog, path);
		return;
	}
	rp_catalog_put(catalog, definition);
	/* A quota that replaces another has inherited the usage. */
	if (is_new && definition->quota)
		rp_queue_proxy_charge_records(feed->config.queue_proxy, definition->quota);
}

/* ---- Snapshots ---- */

static void free_oldest_snapshot(struct rp_catalog_feed *feed)
{
	struct catalog_snapshot *oldest =
		rp_list_entry(rp_list_pop_front(&feed->snapshots), struct catalog_snapshot, link);

	rp_catalog_fini(&oldest->catalog);
	free(oldest);
}

/* Notes that every shard uses `snapshot`, and so reads none of the older ones. */
static void finish_snapshot(struct rp_catalog_feed *feed, struct catalog_snapshot *snapshot)
{
	while (feed->snapshots.next != &snapshot->link)
		free_oldest_snapshot(feed);
	feed->applied_version = snapshot->catalog.version;
	if (feed->config.on_applied)
		feed->config.on_applied(feed->config.ctx);
}

static void on_catalog_applied(
	void *feed, unsigned shard, const struct rp_ring_msg *m, uint64_t now_ns)
{
	struct catalog_snapshot *snapshot =
		RP_CONTAINER_OF((void *)m->catalog.snapshot, struct catalog_snapshot, catalog);

	RP_ASSERT(snapshot->unapplied > 0);
	snapshot->unapplied--;
	if (snapshot->unapplied == 0)
		finish_snapshot(feed, snapshot);
}

/* The record of a queue shows the reply_to of the queue's own definition. */
static void show_reply_queues(
	struct rp_catalog_feed *feed, const struct rp_catalog *snapshot, struct rp_repl_now now)
{
	for (uint32_t i = 0; i < snapshot->changed_count; i++) {
		const struct rp_definition_key *key = &snapshot->changed[i]->key;
		const struct rp_definition *present;
		const char *reply_to = "";

		if (key->kind != RP_DEFINITION_QUEUE)
			continue;
		present = rp_catalog_find(snapshot, key->name);
		if (present && rp_definition_policy(present).reply_to)
			reply_to = rp_definition_policy(present).reply_to;
		rp_queue_proxy_show_reply_to(
			feed->config.queue_proxy, key->name, rp_span_of(reply_to), now);
	}
}

bool rp_catalog_feed_publish(struct rp_catalog_feed *feed, struct rp_repl_now now)
{
	const struct rp_catalog_feed_config *config = &feed->config;
	struct rp_ring_msg m = {.type = RP_RING_MSG_SET_CATALOG};
	struct catalog_snapshot *snapshot;

	if (config->catalog->version == feed->sent_version)
		return false;
	snapshot = rp_zalloc(sizeof(*snapshot));
	snapshot->catalog = rp_catalog_snapshot(config->catalog);
	snapshot->unapplied = config->shard_count;
	rp_list_push_back(&feed->snapshots, &snapshot->link);
	feed->sent_version = snapshot->catalog.version;

	m.catalog.snapshot = &snapshot->catalog;
	for (uint32_t shard = 0; shard < config->shard_count; shard++)
		rp_queue_proxy_send(config->queue_proxy, shard, &m);
	show_reply_queues(feed, &snapshot->catalog, now);
	if (config->shard_count == 0)
		finish_snapshot(feed, snapshot);
	return true;
}

/* ---- Life cycle ---- */

void rp_catalog_feed_init(struct rp_catalog_feed *feed, const struct rp_catalog_feed_config *config)
{
	*feed = (struct rp_catalog_feed){.config = *config};
	rp_list_init(&feed->snapshots);
	rp_queue_proxy_set_handler(
		config->queue_proxy, RP_RING_MSG_CATALOG_APPLIED, on_catalog_applied, feed);
}

void rp_catalog_feed_fini(struct rp_catalog_feed *feed)
{
	while (!rp_list_empty(&feed->snapshots))
		free_oldest_snapshot(feed);
}
