/* SPDX-License-Identifier: Apache-2.0 */

/* Writes the definitions, and passes them to the catalogs of the nodes. See definitions.h. */

#include <stdio.h>

#include <catalog/catalog.h>

#include "checker.h"
#include "definitions.h"
#include "world.h"

#define RETRY_NS (50 * MS)

enum source { SOURCE_EXACT, SOURCE_PATTERN, SOURCE_COUNT };

/* A key of the store. A definition without fields is deleted. */
struct key {
	char name[64];
	char fields[256]; /* Each field of the JSON object, after a comma. */
};

/* The catalog of one node. The shards read snapshots[taken % 2]. */
struct view {
	unsigned version, taken;
	struct rp_catalog current, snapshots[2];
};

static struct definitions {
	unsigned version;
	struct key keys[QUEUES_MAX][SOURCE_COUNT];
	struct view views[NODES_MAX];
} definitions;

/* ---- The nodes ---- */

static void follow_key(struct rp_catalog *catalog, const struct key *key)
{
	const struct rp_span path = rp_definition_key_parse(span_of(key->name)).path;
	const struct rp_definition *old = rp_catalog_find(catalog, path);
	char value[sizeof(key->fields) + 2], error[RP_DEFINITION_ERROR_BYTES];
	struct rp_definition *d;

	if (!key->fields[0]) {
		counts.definitions_deleted += old != NULL;
		rp_catalog_delete(catalog, path);
		return;
	}
	snprintf(value, sizeof(value), "{%s}", key->fields + 1);
	if (old && strcmp(old->value, value) == 0)
		return;
	d = rp_definition_parse(span_of(key->name), span_of(value), error);
	if (d)
		rp_catalog_put(catalog, d);
	else
		checker_fail("the definition %s is refused: %s", value, error);
}

/* Does what lib/node/control/catalog/catalog.c does after a commit. */
static void apply(unsigned node)
{
	struct view *v = &definitions.views[node];
	struct rp_catalog *snapshot = &v->snapshots[++v->taken % 2];

	NOTE("node %u has version %u of the definitions", node, definitions.version);
	v->version = definitions.version;
	for (unsigned i = 0; i < scenario.queue_count * SOURCE_COUNT; i++)
		follow_key(&v->current, &definitions.keys[i / SOURCE_COUNT][i % SOURCE_COUNT]);
	rp_catalog_fini(snapshot);
	*snapshot = rp_catalog_snapshot(&v->current);
	for (unsigned shard = 0; shard < sim_shards(scenario.sim, node); shard++) {
		struct rp_engine *engine = sim_engine(scenario.sim, node, shard);

		rp_engine_set_now(engine, now_ns());
		rp_engine_set_catalog(engine, snapshot);
		sim_wake(scenario.sim, node, shard, 0);
	}
	checker_on_policies_applied(node);
}

bool definitions_are_known(unsigned node)
{
	return definitions.views[node].version == definitions.version;
}

static void learn(void *view)
{
	unsigned node = (unsigned)((struct view *)view - definitions.views);
	const struct member *n = &harness.nodes[node];

	if (!world_is_up(node) || definitions_are_known(node))
		return;
	if (sim_is_frozen(scenario.sim, node) ||
		(has_raft() && (!n->raft || n->paused_ns > now_ns() ||
				       rp_raft_status(n->raft)->leader == 0)))
		after(RETRY_NS, learn, view);
	else
		apply(node);
}

void definitions_on_started(unsigned node)
{
	if (scenario.has_changes)
		apply(node);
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
	if (one_in(4))
		ADD_FIELD(&keys[!strong], ",\"durability\":\"memory\"");
	write_limit(keys, "depth_max", p->depth_max);
	write_limit(keys, "bytes_max", p->bytes_max);
	write_limit(keys, "deliveries_max", p->deliveries_max);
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
	if (p->durability == RP_QUEUE_REPLICATED && scenario.founders == 1)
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
	publish(q);
}

void definitions_lift_limits(void)
{
	for (const struct queue *q = scenario.queues; q < scenario.queues + scenario.queue_count;
		q++) {
		if (!q->changing || !(q->changing->depth_max || q->changing->bytes_max))
			continue;
		q->changing->depth_max = 0;
		q->changing->bytes_max = 0;
		publish(q);
	}
}

void definitions_init(void)
{
	definitions = (struct definitions){0};
	for (unsigned i = 0; scenario.has_changes && i < scenario.queue_count; i++) {
		const struct queue *q = &scenario.queues[i];
		struct key *keys = definitions.keys[i];

		snprintf(keys[SOURCE_EXACT].name, sizeof(keys->name), RP_DEFINITION_PREFIX "%s",
			q->name);
		snprintf(keys[SOURCE_PATTERN].name, sizeof(keys->name),
			RP_DEFINITION_PREFIX "q%u-*", i + 1);
		if (!scenario.aims_at_changes)
			draw_storage(q);
		write_definitions(q);
	}
}

void definitions_fini(void)
{
	for (struct view *v = definitions.views; v < definitions.views + NODES_MAX; v++) {
		rp_catalog_fini(&v->current);
		rp_catalog_fini(&v->snapshots[0]);
		rp_catalog_fini(&v->snapshots[1]);
	}
}
