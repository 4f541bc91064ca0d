/* SPDX-License-Identifier: Apache-2.0 */

/* Writes the definitions, and passes them to the catalogs of the nodes. See definitions.h. */

#include <stdio.h>

#include <node/queue_proxy/catalog_feed.h>

#include "checker.h"
#include "definitions.h"
#include "world.h"

#define RETRY_NS (50 * MS)

enum source { SOURCE_EXACT, SOURCE_PATTERN, SOURCE_COUNT };

/* A key of the store. A definition without fields is deleted. */
struct key {
	char name[64];
	char fields[768]; /* Each field of the JSON object, after a comma. */
};

/* The catalog of one node. The versions are values of definitions.version. */
struct view {
	unsigned learned_version;     /* What the control thread has. */
	unsigned applied_version;     /* What the shards have confirmed. */
	struct rp_catalog_feed *feed; /* NULL until the node's first start. */
};

static struct definitions {
	unsigned version;
	struct key keys[QUEUES_MAX][SOURCE_COUNT];
	bool has_mixed_fields[QUEUES_MAX];
	struct key quota;
	struct view views[NODES_MAX];
} definitions;

/* ---- The nodes ---- */

/* Passes the present state of a key to a node, as a commit of the node's store does. */
static void commit_key(struct view *v, const struct key *key)
{
	struct rp_kv_record record = {.key = span_of(key->name), .deleted = !key->fields[0]};
	const struct rp_span path = rp_definition_key_parse(record.key).path;
	char value[sizeof(key->fields) + 2];

	snprintf(value, sizeof(value), "{%s}", key->fields + 1);
	record.value = span_of(value);
	if (record.deleted && rp_catalog_find(v->feed->config.catalog, path))
		counts.definitions_deleted++;
	rp_catalog_feed_follow(v->feed, &record);
	if (!record.deleted && !rp_catalog_find(v->feed->config.catalog, path))
		checker_fail("the definition %s is refused", value);
}

bool definitions_are_known(unsigned node)
{
	return definitions.views[node].applied_version == definitions.version;
}

static void on_applied(void *view)
{
	struct view *v = view;
	unsigned node = (unsigned)(v - definitions.views);

	if (v->feed->applied_version != v->feed->config.catalog->version)
		return;
	NOTE("node %u has version %u of the definitions", node, v->learned_version);
	v->applied_version = v->learned_version;
	if (definitions_are_known(node))
		checker_on_policies_applied(node);
}

static void commit_keys(unsigned node)
{
	struct view *v = &definitions.views[node];

	v->learned_version = definitions.version;
	for (unsigned i = 0; i < scenario.queue_count * SOURCE_COUNT; i++)
		commit_key(v, &definitions.keys[i / SOURCE_COUNT][i % SOURCE_COUNT]);
	commit_key(v, &definitions.quota);
	/* A new version may have the same contents as the previous one. */
	if (!rp_catalog_feed_publish(v->feed, sim_queue_proxy_wake(scenario.sim, node)))
		on_applied(v);
}

static void learn(void *view)
{
	unsigned node = (unsigned)((struct view *)view - definitions.views);
	const struct member *n = &harness.nodes[node];

	if (!world_is_up(node) || definitions.views[node].learned_version == definitions.version)
		return;
	if (sim_is_frozen(scenario.sim, node) ||
		(has_raft() && (!n->raft || n->paused_ns > now_ns() ||
				       rp_raft_status(n->raft)->leader == 0)))
		after(RETRY_NS, learn, view);
	else
		commit_keys(node);
}

void definitions_on_started(unsigned node)
{
	struct view *v = &definitions.views[node];

	if (!scenario.has_changes)
		return;
	*v = (struct view){.feed = sim_catalog_feed(scenario.sim, node, on_applied, v)};
	commit_keys(node);
}

/* ---- The operator ---- */

#define ADD_FIELD(key, ...)                                                               \
	snprintf(strchr((key)->fields, 0), sizeof((key)->fields) - strlen((key)->fields), \
		__VA_ARGS__)

/* The exact definition sometimes has to override another value in the pattern. */
static void write_limit(struct key *keys, const char *name, uint64_t value)
{
	bool overrides = one_in(4);
	struct key *key = &keys[overrides || one_in(2) ? SOURCE_EXACT : SOURCE_PATTERN];

	if (overrides)
		ADD_FIELD(&keys[SOURCE_PATTERN], ",\"%s\":%" PRIu64, name, value + 1);
	if (overrides || value)
		ADD_FIELD(key, ",\"%s\":%" PRIu64, name, value);
}

/* Adds some of the fields whose effects the history of checker.c cannot follow. */
static void write_mixed_fields(const struct queue *q, struct key *key)
{
	static const struct {
		const char *name;
		unsigned min, range;
	} numbers[] = {{"ttl_ms", 300, 8000}, {"delay_ms", 1, 200}, {"dedup_s", 1, 5},
		{"priority", 1, 3}, {"priority_aging_ms", 1, 1000}, {"group_limit", 1, 2},
		{"group_depth_max", 1, 10}, {"affinity_wait_ms", 1, 2000}, {"rate_limit", 1, 100},
		{"prefetch", 1, 3}, {"ack_timeout_ms", 1, 3000}, {"job_ttl_max_ms", 300, 8000},
		{"wait_max_ms", 300, 4000}};
	const struct queue *last = &scenario.queues[scenario.queue_count - 1];

	for (size_t i = 0; i < RP_ARRAY_SIZE(numbers); i++) {
		if (one_in(4))
			ADD_FIELD(key, ",\"%s\":%" PRIu64, numbers[i].name,
				numbers[i].min + random_below(numbers[i].range));
	}
	if (one_in(3))
		ADD_FIELD(key, ",\"overflow\":\"drop-oldest\"");
	if (one_in(10))
		ADD_FIELD(key, ",\"paused\":true");
	if (one_in(10))
		ADD_FIELD(key, ",\"fail_fast\":true");
	if (q != last && one_in(2))
		ADD_FIELD(key, ",\"dead_letter\":\"%s\"", last->name);
}

static void write_definitions(const struct queue *q)
{
	const char *const *durabilities = rp_queue_fields[RP_FIELD_durability].choices;
	struct key *keys = definitions.keys[q - scenario.queues];
	const struct rp_queue_policy *p = q->changing;
	uint64_t strong = random_below(SOURCE_COUNT);

	keys[SOURCE_EXACT].fields[0] = keys[SOURCE_PATTERN].fields[0] = '\0';
	if (p->durability)
		ADD_FIELD(&keys[strong], ",\"durability\":\"%s\",\"copies\":%u",
			durabilities[p->durability], p->copies);
	/* The strongest durability applies, whichever source has that durability. */
	if (q->is_automatic ? p->sets_durability : one_in(4))
		ADD_FIELD(&keys[!strong], ",\"durability\":\"memory\"");
	write_limit(keys, "depth_max", p->depth_max);
	write_limit(keys, "bytes_max", p->bytes_max);
	write_limit(keys, "deliveries_max", p->deliveries_max);
	if (definitions.has_mixed_fields[q - scenario.queues])
		write_mixed_fields(q, &keys[SOURCE_EXACT]);
	/* The quota comes, changes and goes, and never refuses anything. */
	definitions.quota.fields[0] = '\0';
	if (definitions.version % 3 != 2)
		ADD_FIELD(&definitions.quota, ",\"queues\":%u", 100 + definitions.version);
	definitions.version++;
}

static void publish(const struct queue *q)
{
	const struct key *keys = definitions.keys[q - scenario.queues];

	write_definitions(q);
	NOTE("version %u defines %s as {%s} and its pattern as {%s}", definitions.version, q->name,
		keys[SOURCE_EXACT].fields, keys[SOURCE_PATTERN].fields);
	checker_on_policy(q);
	/* Each order of magnitude is about equally likely. */
	for (unsigned node = 0; node < NODES_MAX; node++)
		after(random_below(100 * RP_NS_PER_US << random_below(14)), learn,
			&definitions.views[node]);
}

/* A round may destroy a copy, so only a scenario with single copies ever has a single copy. */
static void draw_storage(const struct queue *q)
{
	struct rp_queue_policy *p = q->changing;

	p->durability = (uint8_t)random_below(q->durability + 1);
	if (scenario.is_mixed && one_in(2))
		p->durability = q->durability;
	if (p->durability == RP_QUEUE_REPLICATED && scenario.founders == 1)
		p->durability = RP_QUEUE_MEMORY;
	p->sets_durability = q->is_automatic && one_in(3);
	if (q->is_automatic && !p->sets_durability && one_in(2))
		p->durability = RP_QUEUE_MEMORY;
	if (!p->durability || scenario.founders == 1 || one_in(2))
		p->copies = p->durability == RP_QUEUE_DISK && scenario.copies == 1;
	else
		p->copies = (uint8_t)(2 + random_below(scenario.founders - 1));
}

void definitions_change(const struct queue *q)
{
	struct rp_queue_policy *p = q->changing;

	if (q->content != CONTENT_REPLIES && (q->durability == RP_QUEUE_MEMORY || one_in(4))) {
		p->depth_max = one_in(3) ? 1 + (uint32_t)random_below(8) : 0;
		p->bytes_max = one_in(6) ? 1000 + random_below(VALUE_BYTES_MAX) : 0;
		p->deliveries_max = (uint32_t)random_below(3);
	} else {
		draw_storage(q);
	}
	definitions.has_mixed_fields[q - scenario.queues] = scenario.is_mixed;
	publish(q);
}

void definitions_lift_limits(void)
{
	for (const struct queue *q = scenario.queues; q < scenario.queues + scenario.queue_count;
		q++) {
		bool *is_mixed = &definitions.has_mixed_fields[q - scenario.queues];

		if (!q->changing ||
			!(q->changing->depth_max || q->changing->bytes_max || *is_mixed))
			continue;
		*is_mixed = false;
		q->changing->depth_max = 0;
		q->changing->bytes_max = 0;
		publish(q);
	}
}

void definitions_init(void)
{
	definitions = (struct definitions){.quota.name = QUOTA_KEY};
	for (unsigned i = 0; scenario.has_changes && i < scenario.queue_count; i++) {
		const struct queue *q = &scenario.queues[i];
		struct key *keys = definitions.keys[i];

		snprintf(keys[SOURCE_EXACT].name, sizeof(keys->name), RP_DEFINITION_PREFIX "%s",
			q->name);
		snprintf(keys[SOURCE_PATTERN].name, sizeof(keys->name),
			RP_DEFINITION_PREFIX "q%u-*", i + 1);
		if (!scenario.aims_at_changes)
			draw_storage(q);
		else
			q->changing->sets_durability = q->is_automatic && one_in(2);
		write_definitions(q);
	}
}
