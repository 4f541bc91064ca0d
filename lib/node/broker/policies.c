/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Shares the queue policies and the zone rules with the shards.
 *
 * The shards read one shared, immutable copy. Each change creates a new set and sends the address
 * to every shard. When all shards have confirmed a set, no shard can still read an older one, and
 * the older sets are freed.
 */

#include <model/zone_rules.h>
#include <base/util/alloc.h>
#include <node/broker/broker_priv.h>

/** One version of the queue policies and the zone rules. */
struct policy_set {
	struct rp_list node;	    /**< In rp_broker.policy_sets. */
	struct engine_rules *rules; /**< NULL lets every key reach every node. */
	uint32_t unconfirmed;	    /**< Shards that have not sent POLICIES_APPLIED for this set. */
	uint32_t count;
	char *texts; /**< One allocation for the strings of all items. */
	struct rp_queue_policy items[];
};

static void policies_free(struct policy_set *p)
{
	rp_list_unlink(&p->node);
	if (p->rules)
		rp_policy_destroy(p->rules->policy);
	free(p->rules);
	free(p->texts);
	free(p);
}

/* Copies a string, or "" for NULL, to *at. Advances *at and returns the copy. */
static const char *copy_text(char **at, const char *text)
{
	size_t length = strlen(text ? text : "") + 1;
	char *copy = *at;

	memcpy(copy, text ? text : "", length);
	*at += length;
	return copy;
}

static size_t text_bytes(const char *text)
{
	return text ? strlen(text) + 1 : 1;
}

/*
 * Builds the zone rules from the zone policy and the current peers, or returns NULL without a
 * policy.
 */
static struct engine_rules *rules_of(struct rp_broker *b)
{
	struct engine_rules *r = b->zone_policy ? rp_zalloc(sizeof(*r)) : NULL;

	if (!r)
		return NULL;
	r->policy = rp_policy_ref(b->zone_policy);
	for (rp_repl_peer_id i = 0; i < RP_PEERS_MAX; i++) {
		struct rp_repl_peer_info peer;

		if (rp_repl_peer_get(b->repl, i, &peer) && peer.node && !peer.self)
			r->nodes[r->count++] = (struct engine_zone){.node = peer.node,
				.same = b->ops->same_zone && b->ops->same_zone(b->ctx, peer.node)};
	}
	return r;
}

void rp_broker_set_policies(
	struct rp_broker *b, const struct rp_queue_policy *policies, uint32_t count)
{
	struct policy_set *p = rp_zalloc(sizeof(*p) + count * sizeof(p->items[0]));
	struct rp_ring_msg m = {.type = RP_RING_MSG_SET_POLICIES,
		.set_policies = {.policies = p->items, .count = count}};
	size_t bytes = 1;
	char *at;

	for (uint32_t i = 0; i < count; i++) {
		bytes += text_bytes(policies[i].match);
#define RP_FIELD(...)
#define RP_QUEUE_FIELD(name, help) bytes += text_bytes(policies[i].name);
#include <catalog/fields.def>
	}
	p->texts = at = rp_zalloc(bytes);
	p->count = count;
	p->unconfirmed = b->shards;
	m.set_policies.zone_rules = p->rules = rules_of(b);
	for (uint32_t i = 0; i < count; i++) {
		p->items[i] = policies[i];
		p->items[i].match = copy_text(&at, policies[i].match);
#define RP_FIELD(...)
#define RP_QUEUE_FIELD(name, help) p->items[i].name = copy_text(&at, policies[i].name);
#include <catalog/fields.def>
	}
	rp_list_push_back(&b->policy_sets, &p->node);
	for (uint32_t s = 0; s < b->shards; s++)
		broker_send(b, s, &m);
}

static const struct policy_set *current_set(const struct rp_broker *b)
{
	return rp_list_empty(&b->policy_sets)
		       ? NULL
		       : rp_list_entry(b->policy_sets.prev, struct policy_set, node);
}

void broker_policies_resend(struct rp_broker *b)
{
	const struct policy_set *last = current_set(b);

	rp_broker_set_policies(b, last ? last->items : NULL, last ? last->count : 0);
}

const struct rp_queue_policy *rp_broker_configured_policy(
	const struct rp_broker *b, struct rp_span name)
{
	const struct policy_set *set = current_set(b);

	return set ? rp_queue_policy_match(set->items, set->count, name) : NULL;
}

struct rp_setting_sources rp_broker_setting_sources(
	const struct rp_broker *b, const struct rp_catalog *catalog)
{
	const struct policy_set *set = current_set(b);

	if (!set)
		return (struct rp_setting_sources){catalog};
	return (struct rp_setting_sources){catalog, set->items, set->count};
}

void rp_broker_policy_changed(struct rp_broker *b, struct rp_policy *policy)
{
	bool had_or_has_policy = policy || b->zone_policy;

	rp_policy_destroy(b->zone_policy);
	b->zone_policy = policy;
	if (!had_or_has_policy)
		return;
	/* Send the rules first, so that the shards evaluate each record under the new rules. */
	broker_policies_resend(b);
	broker_publish_registry(b);
	/* Zones that were isolated each have their own dispatcher until they exchange records. */
	rp_repl_sync_now(b->repl);
}

void broker_on_policies_applied(struct rp_broker *b, const struct rp_ring_msg *m)
{
	struct policy_set *p =
		RP_CONTAINER_OF((void *)m->policies_applied.policies, struct policy_set, items);

	RP_ASSERT(p->unconfirmed > 0);
	if (--p->unconfirmed > 0)
		return;
	while (b->policy_sets.next != &p->node)
		policies_free(rp_list_entry(b->policy_sets.next, struct policy_set, node));
}

void broker_policies_free(struct rp_broker *b)
{
	while (!rp_list_empty(&b->policy_sets))
		policies_free(rp_list_entry(b->policy_sets.next, struct policy_set, node));
	rp_policy_destroy(b->zone_policy);
}
