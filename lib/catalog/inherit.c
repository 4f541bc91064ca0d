/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Finds the storage that a dead-letter queue inherits. See inherit.h.
 *
 * The search walks backwards from the dead-letter queue to the queues that feed it. A definition
 * names one such queue. A pattern or a policy stands for any number of queues, of which only the
 * durable ones matter: those with a durable definition, those that a durable pattern or policy
 * matches too, and those that are dead-letter queues themselves. If the pattern or the policy names
 * no durability, its other queues are automatic.
 */

#include <string.h>

#include <base/util/glob.h>
#include <catalog/inherit.h>

/* The work of one search, in comparisons with a definition or a pattern. */
#define SEARCH_WORK_MAX 32768
/* The work of finding a definition in an index. */
#define LOOKUP_WORK 8

struct search {
	const struct rp_catalog *catalog;
	struct rp_queue_policy *storage; /* Receives the strongest values. */
	bool may_be_automatic; /* The dead-letter queue can inherit the default storage. */
	int64_t work_left;
	/* The dead-letter queues between the present queue and the start, which end a cycle. */
	struct rp_span chain[RP_DEAD_LETTER_CHAIN_MAX];
	unsigned chain_length;
};

static struct rp_span dead_letter_of(const struct rp_queue_policy *p)
{
	return rp_span_of(p->dead_letter ?: "");
}

bool rp_settings_may_inherit(const struct rp_catalog *catalog)
{
	const uint32_t *counts = catalog->counts;
	bool has_durable = catalog->has_raft || counts[RP_CATALOG_DURABLE] > 0;
	bool has_dead_letter = counts[RP_CATALOG_DEAD_LETTERS] > 0;

	for (uint32_t i = 0; i < catalog->policy_count; i++) {
		has_durable |= catalog->policies[i].durability != RP_QUEUE_MEMORY;
		has_dead_letter |= dead_letter_of(&catalog->policies[i]).length > 0;
	}
	return has_durable && has_dead_letter;
}

struct rp_span rp_settings_dead_letter(const struct rp_catalog *catalog, struct rp_span queue)
{
	struct rp_catalog_settings settings;

	rp_catalog_resolve(catalog, queue, &settings);
	return dead_letter_of(&settings.policy);
}

/* ---- Patterns ---- */

/* Returns the part of a pattern before the first wildcard. */
static struct rp_span literal_prefix(const char *pattern)
{
	return (struct rp_span){(const uint8_t *)pattern, strcspn(pattern, "*?")};
}

static bool is_wildcard(char c)
{
	return c == '*' || c == '?';
}

/* Returns false if the literal starts or the literal ends of two patterns exclude each other. */
static bool may_overlap(const char *a, const char *b)
{
	const struct rp_span a_prefix = literal_prefix(a);
	const struct rp_span b_prefix = literal_prefix(b);
	size_t a_length = strlen(a);
	size_t b_length = strlen(b);

	if (!rp_span_has_prefix(a_prefix, b_prefix) && !rp_span_has_prefix(b_prefix, a_prefix))
		return false;
	for (size_t i = 1; i <= RP_MIN(a_length, b_length); i++) {
		if (is_wildcard(a[a_length - i]) || is_wildcard(b[b_length - i]))
			return true;
		if (a[a_length - i] != b[b_length - i])
			return false;
	}
	return true;
}

/* ---- The search ---- */

static void raise_storage(const struct search *s, const struct rp_queue_policy *source)
{
	struct rp_queue_policy *to = s->storage;

	if (source->durability == RP_QUEUE_MEMORY || (source->is_automatic && !s->may_be_automatic))
		return;
	/* The queue is automatic only if neither it nor any source has a named durable storage. */
	to->is_automatic =
		source->is_automatic && (to->is_automatic || to->durability == RP_QUEUE_MEMORY);
	to->durability = RP_MAX(to->durability, source->durability);
	to->copies = RP_MAX(to->copies, source->copies);
	to->min_copies = RP_MAX(to->min_copies, source->min_copies);
	to->default_copies |= source->default_copies || source->copies == 0;
}

static void raise_storage_to_definition(const struct search *s, const struct rp_definition *d)
{
	const struct rp_queue_policy source = rp_definition_policy(d);

	raise_storage(s, &source);
}

/*
 * Takes the storage of the queues whose only source is a pattern or a policy without a durability.
 */
static void raise_storage_to_default(const struct search *s, struct rp_queue_policy p)
{
	struct rp_queue_policy source = rp_queue_policy_automatic;

	source.copies = p.copies;
	source.min_copies = p.min_copies;
	source.default_copies = false;
	raise_storage(s, &source);
}

static bool sets_durability(const struct rp_catalog *catalog, struct rp_span queue)
{
	const struct rp_definition *own = rp_catalog_find(catalog, queue);

	return own && own->key.kind == RP_DEFINITION_QUEUE &&
	       (own->set & 1u << RP_FIELD_durability);
}

static void visit_sources(struct search *s, struct rp_span target);

/* Takes the storage of a queue, if that queue sends its dead letters to `target`. */
static void visit_queue(struct search *s, struct rp_span queue, struct rp_span target)
{
	struct rp_catalog_settings settings;

	s->work_left -=
		LOOKUP_WORK + s->catalog->counts[RP_CATALOG_PATTERNS] + s->catalog->policy_count;
	if (s->work_left < 0)
		return;
	rp_catalog_resolve(s->catalog, queue, &settings);
	if (!rp_span_equal(dead_letter_of(&settings.policy), target))
		return;
	raise_storage(s, &settings.policy);
	visit_sources(s, queue);
}

static void visit_if_matching(
	struct search *s, const char *pattern, struct rp_span queue, struct rp_span target)
{
	s->work_left--;
	if (queue.length > 0 && rp_glob_match(pattern, queue.data, queue.length))
		visit_queue(s, queue, target);
}

/* Takes the storage of the durable definitions and patterns that share a queue with `pattern`. */
static void visit_durable_definitions(struct search *s, const char *pattern, struct rp_span target)
{
	const struct rp_catalog *catalog = s->catalog;
	struct rp_span path = {0};

	while (s->work_left >= 0) {
		const struct rp_definition *d = rp_catalog_next(catalog, RP_CATALOG_DURABLE, path);

		if (!d)
			return;
		path = d->key.path;
		s->work_left--;
		if (d->key.kind == RP_DEFINITION_QUEUE)
			visit_if_matching(s, pattern, path, target);
		else if (may_overlap(pattern, (const char *)path.data))
			raise_storage_to_definition(s, d);
	}
}

/* Visits the dead-letter queues that match `pattern`, which may have inherited a durability. */
static void visit_dead_letter_queues(struct search *s, const char *pattern, struct rp_span target)
{
	const char *queue = "";

	for (uint32_t i = 0; i < s->catalog->policy_count; i++)
		visit_if_matching(s, pattern, dead_letter_of(&s->catalog->policies[i]), target);
	while (s->work_left >= 0) {
		queue = rp_catalog_next_dead_letter_queue(s->catalog, queue);
		if (!queue)
			return;
		visit_if_matching(s, pattern, rp_span_of(queue), target);
	}
}

/* Takes the storage of the queues for which a pattern of the catalog names `target`. */
static void visit_pattern(struct search *s, const char *pattern, struct rp_span target)
{
	for (uint32_t i = 0; i < s->catalog->policy_count; i++) {
		if (may_overlap(pattern, s->catalog->policies[i].match))
			raise_storage(s, &s->catalog->policies[i]);
	}
	visit_durable_definitions(s, pattern, target);
	visit_dead_letter_queues(s, pattern, target);
}

/*
 * Works as visit_pattern() for a policy. Of the other policies, only a later one can supply the
 * storage, and only if `p` names no durability.
 */
static void visit_policy(struct search *s, const struct rp_queue_policy *p, struct rp_span target)
{
	const struct rp_queue_policy *end = s->catalog->policies + s->catalog->policy_count;

	if (rp_queue_policy_names_durability(p)) {
		raise_storage(s, p);
	} else {
		raise_storage_to_default(s, *p);
		for (const struct rp_queue_policy *later = p + 1; later < end; later++) {
			if (may_overlap(p->match, later->match))
				raise_storage(s, later);
		}
	}
	visit_durable_definitions(s, p->match, target);
	visit_dead_letter_queues(s, p->match, target);
}

static bool is_in_chain(const struct search *s, struct rp_span queue)
{
	for (unsigned i = 0; i < s->chain_length; i++) {
		if (rp_span_equal(s->chain[i], queue))
			return true;
	}
	return false;
}

/*
 * Takes the storage of all queues whose dead letters reach `target`, unless `target` has its own.
 */
static void visit_sources(struct search *s, struct rp_span target)
{
	struct rp_span path = {0};

	if (sets_durability(s->catalog, target) || is_in_chain(s, target))
		return;
	if (s->chain_length == RP_DEAD_LETTER_CHAIN_MAX) {
		s->work_left = -1;
		return;
	}
	s->chain[s->chain_length++] = target;
	for (uint32_t i = 0; i < s->catalog->policy_count; i++) {
		if (rp_span_equal(dead_letter_of(&s->catalog->policies[i]), target))
			visit_policy(s, &s->catalog->policies[i], target);
	}
	while (s->work_left >= 0) {
		const struct rp_definition *d = rp_catalog_next_source(s->catalog, target, path);

		if (!d)
			break;
		path = d->key.path;
		if (d->key.kind != RP_DEFINITION_PATTERN) {
			visit_queue(s, path, target);
			continue;
		}
		if (!(d->set & 1u << RP_FIELD_durability))
			raise_storage_to_default(s, rp_definition_policy(d));
		visit_pattern(s, (const char *)path.data, target);
	}
	s->chain_length--;
}

static void inherit(
	const struct rp_catalog *catalog, struct rp_span queue, struct rp_catalog_settings *out)
{
	static const struct rp_queue_policy on_disk = {.durability = RP_QUEUE_DISK};
	static const enum rp_queue_field_index fields[] = {
		RP_FIELD_durability, RP_FIELD_copies, RP_FIELD_min_copies};
	const struct rp_queue_policy own = out->policy;
	struct search s = {.catalog = catalog,
		.storage = &out->policy,
		.may_be_automatic = rp_catalog_may_be_automatic(catalog, queue),
		.work_left = SEARCH_WORK_MAX};

	visit_sources(&s, queue);
	if (s.work_left < 0)
		raise_storage(&s, &on_disk);
	for (unsigned i = 0; i < RP_ARRAY_SIZE(fields); i++) {
		const struct rp_queue_field *f = &rp_queue_fields[fields[i]];

		if (rp_queue_field_number(f, &out->policy) > rp_queue_field_number(f, &own))
			out->inherited |= 1u << fields[i];
	}
	/* An automatic queue gets a named durability from a source that has one. */
	if (own.is_automatic && !out->policy.is_automatic)
		out->inherited |= 1u << RP_FIELD_durability;
	out->is_defined |= out->policy.durability != RP_QUEUE_MEMORY;
}

void rp_settings_resolve(
	const struct rp_catalog *catalog, struct rp_span queue, struct rp_catalog_settings *out)
{
	rp_catalog_resolve(catalog, queue, out);
	if (rp_settings_may_inherit(catalog) && rp_catalog_is_dead_letter_queue(catalog, queue))
		inherit(catalog, queue, out);
}
