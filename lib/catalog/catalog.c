/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Implements catalog.h. Each index is a treap (Seidel and Aragon, "Randomized search trees", 1996)
 * whose nodes count their references. A change copies the nodes on its path that a snapshot shares.
 */

#include <stdlib.h>
#include <string.h>

#include <base/util/alloc.h>
#include <base/util/arena.h>
#include <base/util/assert.h>
#include <base/util/glob.h>
#include <catalog/catalog.h>
#include <model/inbox.h>

struct catalog_node {
	struct catalog_node *children[2];
	struct rp_definition *definition;
	uint32_t references, priority;
	union {
		/* In RP_CATALOG_ALL: the definitions of this subtree. */
		struct rp_catalog_census census;
		/*
		 * In the other indexes: the place of the entry's subject in the definition's text.
		 */
		struct subject_place {
			uint32_t offset, length;
		} subject;
	};
};

/* An entry of an index. Only the indexes of subjects and filters have several for a definition. */
struct entry {
	struct rp_definition *definition;
	struct subject_place subject;
};

/* ---- Indexes ---- */

static int compare_spans(struct rp_span a, struct rp_span b)
{
	return (a.length && b.length ? memcmp(a.data, b.data, RP_MIN(a.length, b.length)) : 0)
		       ?: (a.length > b.length) - (a.length < b.length);
}

static int compare(
	enum rp_catalog_index index, const struct rp_definition *a, const struct rp_definition *b)
{
	int order = 0;

	if (index == RP_CATALOG_PATTERNS)
		order = (int)b->key.path.length - (int)a->key.path.length;
	else if (index == RP_CATALOG_DEAD_LETTERS)
		order = strcmp(a->dead_letter, b->dead_letter);
	return order ?: compare_spans(a->key.path, b->key.path);
}

static bool has_subjects(enum rp_catalog_index index)
{
	return index == RP_CATALOG_SUBJECTS || index == RP_CATALOG_FILTERS;
}

static struct rp_catalog_subject subject_of(
	const struct rp_definition *d, struct subject_place place)
{
	return (struct rp_catalog_subject){
		.queue = d->filters ? d->key.name : (struct rp_span){0},
		.subject = {(const uint8_t *)d->text + place.offset, place.length},
		.path = d->key.path,
	};
}

static int compare_subject(struct rp_catalog_subject a, const struct catalog_node *n)
{
	struct rp_catalog_subject b = subject_of(n->definition, n->subject);
	int order = compare_spans(a.queue, b.queue);

	if (order == 0)
		order = compare_spans(a.subject, b.subject);
	return order ?: compare_spans(a.path, b.path);
}

static int compare_entry(enum rp_catalog_index index, struct entry e, const struct catalog_node *n)
{
	if (has_subjects(index))
		return compare_subject(subject_of(e.definition, e.subject), n);
	return compare(index, e.definition, n->definition);
}

/* Adds a definition and a subtree of RP_CATALOG_ALL to a sum. Each of the two may be NULL. */
static void census_add(struct rp_catalog_census *sum, const struct rp_definition *d,
	const struct catalog_node *tree)
{
	if (d && d->key.kind == RP_DEFINITION_GROUP) {
		sum->groups++;
		sum->filters += d->subject_count;
	} else if (d && d->key.kind != RP_DEFINITION_QUOTA) {
		sum->queues++;
		sum->subjects += d->subject_count;
	}
	if (tree) {
		sum->queues += tree->census.queues;
		sum->groups += tree->census.groups;
		sum->subjects += tree->census.subjects;
		sum->filters += tree->census.filters;
	}
}

/* Updates the census of a node whose children have changed, and returns the node. */
static struct catalog_node *recount(enum rp_catalog_index index, struct catalog_node *n)
{
	if (index != RP_CATALOG_ALL)
		return n;
	n->census = (struct rp_catalog_census){0};
	census_add(&n->census, n->definition, n->children[0]);
	census_add(&n->census, NULL, n->children[1]);
	return n;
}

static struct catalog_node *node_ref(struct catalog_node *n)
{
	if (n)
		n->references++;
	return n;
}

static void node_unref(struct catalog_node *n)
{
	if (!n || --n->references > 0)
		return;
	node_unref(n->children[0]);
	node_unref(n->children[1]);
	rp_definition_unref(n->definition);
	free(n);
}

static struct catalog_node *node_new(struct rp_definition *d, uint32_t priority)
{
	struct catalog_node *n = malloc(sizeof(*n));

	RP_ASSERT(n != NULL);
	*n = (struct catalog_node){.definition = d, .references = 1, .priority = priority};
	d->references++;
	return n;
}

/* Exchanges a reference to a node for a node with the same contents that nobody else refers to. */
static struct catalog_node *unshare(struct catalog_node *n)
{
	struct catalog_node *copy;

	if (n->references == 1)
		return n;
	copy = node_new(n->definition, n->priority);
	*copy = *n;
	copy->references = 1;
	copy->children[0] = node_ref(n->children[0]);
	copy->children[1] = node_ref(n->children[1]);
	n->references--;
	return copy;
}

/* Joins two trees, of which `low` has the lower keys. Takes over both references. */
static struct catalog_node *join(
	enum rp_catalog_index index, struct catalog_node *low, struct catalog_node *high)
{
	if (!low || !high)
		return low ?: high;
	if (low->priority > high->priority) {
		low = unshare(low);
		low->children[1] = join(index, low->children[1], high);
		return recount(index, low);
	}
	high = unshare(high);
	high->children[0] = join(index, low, high->children[0]);
	return recount(index, high);
}

static struct catalog_node *leaf_new(
	struct rp_catalog *c, enum rp_catalog_index index, struct entry e)
{
	const struct rp_span path = e.definition->key.path;
	uint64_t hash = rp_hash_more(&c->hash_key, e.subject.offset, path.data, path.length);
	struct catalog_node *n = node_new(e.definition, (uint32_t)hash);

	n->subject = e.subject;
	c->counts[index]++;
	return recount(index, n);
}

/* Adds, replaces or deletes an entry in the tree `n`. Returns the new root. */
static struct catalog_node *store(struct rp_catalog *c, enum rp_catalog_index index,
	struct catalog_node *n, struct entry e, bool deletes)
{
	struct catalog_node *child;
	int order;

	if (!n)
		return deletes ? NULL : leaf_new(c, index, e);
	n = unshare(n);
	order = compare_entry(index, e, n);
	if (order == 0 && !deletes) {
		e.definition->references++;
		rp_definition_unref(n->definition);
		n->definition = e.definition;
		n->subject = e.subject;
		return recount(index, n);
	}
	if (order == 0) {
		child = join(index, n->children[0], n->children[1]);
		c->counts[index]--;
		rp_definition_unref(n->definition);
		free(n);
		return child;
	}
	child = n->children[order > 0] = store(c, index, n->children[order > 0], e, deletes);
	if (!child || child->priority <= n->priority)
		return recount(index, n);
	/* Only a new node outranks its parent, and no snapshot has a new node. */
	n->children[order > 0] = child->children[order < 0];
	child->children[order < 0] = recount(index, n);
	return recount(index, child);
}

const struct rp_definition *rp_catalog_find(const struct rp_catalog *c, struct rp_span path)
{
	const struct catalog_node *n = c->roots[RP_CATALOG_ALL];
	int order;

	while (n && (order = compare_spans(path, n->definition->key.path)) != 0)
		n = n->children[order > 0];
	return n ? n->definition : NULL;
}

const struct rp_definition *rp_catalog_next(
	const struct rp_catalog *c, enum rp_catalog_index index, struct rp_span path)
{
	const struct rp_definition *next = NULL;

	for (const struct catalog_node *n = c->roots[index]; n;) {
		bool follows = compare_spans(path, n->definition->key.path) < 0;

		if (follows)
			next = n->definition;
		n = n->children[!follows];
	}
	return next;
}

bool rp_catalog_next_subject(
	const struct rp_catalog *c, enum rp_catalog_index index, struct rp_catalog_subject *at)
{
	const struct catalog_node *next = NULL;

	for (const struct catalog_node *n = c->roots[index]; n;) {
		bool follows = compare_subject(*at, n) < 0;

		if (follows)
			next = n;
		n = n->children[!follows];
	}
	if (next)
		*at = subject_of(next->definition, next->subject);
	return next != NULL;
}

/* Counts the definitions that precede the paths with a prefix, and optionally those paths too. */
static struct rp_catalog_census count_up_to(
	const struct rp_catalog *c, struct rp_span prefix, bool includes_prefix)
{
	struct rp_catalog_census sum = {0};

	for (const struct catalog_node *n = c->roots[RP_CATALOG_ALL]; n;) {
		struct rp_span path = n->definition->key.path;
		bool counts = rp_span_has_prefix(path, prefix) ? includes_prefix
							       : compare_spans(path, prefix) < 0;

		if (counts)
			census_add(&sum, n->definition, n->children[0]);
		n = n->children[counts];
	}
	return sum;
}

struct rp_catalog_census rp_catalog_count(const struct rp_catalog *c, struct rp_span prefix)
{
	struct rp_catalog_census first = count_up_to(c, prefix, false);
	struct rp_catalog_census end = count_up_to(c, prefix, true);

	return (struct rp_catalog_census){end.queues - first.queues, end.groups - first.groups,
		end.subjects - first.subjects, end.filters - first.filters};
}

const char *rp_catalog_next_dead_letter_queue(const struct rp_catalog *c, const char *after)
{
	const char *next = NULL;

	for (const struct catalog_node *n = c->roots[RP_CATALOG_DEAD_LETTERS]; n;) {
		bool follows = strcmp(after, n->definition->dead_letter) < 0;

		if (follows)
			next = n->definition->dead_letter;
		n = n->children[!follows];
	}
	return next;
}

const struct rp_quota *rp_catalog_quota(const struct rp_catalog *c, struct rp_span queue)
{
	/* The node refuses prefixes that overlap, so one path through the tree finds the quota. */
	for (const struct catalog_node *n = c->roots[RP_CATALOG_QUOTAS]; n;) {
		struct rp_span prefix = n->definition->key.name;
		int order = compare_spans(
			(struct rp_span){queue.data, RP_MIN(queue.length, prefix.length)}, prefix);

		if (order == 0)
			return rp_inbox_home(queue) ? NULL : n->definition->quota;
		n = n->children[order > 0];
	}
	return NULL;
}

/* Returns an upper bound of the entries that the queues with a prefix have in an index. */
static uint32_t count_entries(
	const struct rp_catalog *c, enum rp_catalog_index index, struct rp_span prefix)
{
	struct rp_catalog_census census = rp_catalog_count(c, prefix);

	if (index == RP_CATALOG_SUBJECTS)
		return census.subjects;
	return index == RP_CATALOG_PATTERNS ? census.queues : census.queues + census.groups;
}

/* Works as count_entries() for the queues without a quota. */
static uint32_t count_uncovered_entries(const struct rp_catalog *c, enum rp_catalog_index index)
{
	const struct rp_definition *d = rp_catalog_next(c, RP_CATALOG_QUOTAS, rp_span_of(""));
	uint32_t count = count_entries(c, index, rp_span_of(""));

	for (; d; d = rp_catalog_next(c, RP_CATALOG_QUOTAS, d->key.path))
		count -= count_entries(c, index, d->key.name);
	return count;
}

bool rp_catalog_is_within_part(const struct rp_catalog *c, enum rp_catalog_index index,
	struct rp_span queue, int64_t added, uint32_t max)
{
	const struct rp_quota *quota = rp_catalog_quota(c, queue);
	uint32_t tenants = c->counts[RP_CATALOG_QUOTAS] + 1;
	int64_t held = quota ? count_entries(c, index, rp_span_of(quota->prefix))
			     : count_uncovered_entries(c, index);

	return held + added <= max / tenants;
}

bool rp_catalog_is_dead_letter_queue(const struct rp_catalog *c, struct rp_span queue)
{
	const struct catalog_node *n = c->roots[RP_CATALOG_DEAD_LETTERS];
	int order;

	for (uint32_t i = 0; i < c->policy_count; i++) {
		if (rp_span_is(queue, c->policies[i].dead_letter))
			return true;
	}
	while (n && (order = compare_spans(queue, rp_span_of(n->definition->dead_letter))))
		n = n->children[order > 0];
	return n != NULL;
}

const struct rp_definition *rp_catalog_next_source(
	const struct rp_catalog *c, struct rp_span queue, struct rp_span path)
{
	const struct rp_definition *next = NULL;

	for (const struct catalog_node *n = c->roots[RP_CATALOG_DEAD_LETTERS]; n;) {
		const struct rp_definition *d = n->definition;
		int order = compare_spans(queue, rp_span_of(d->dead_letter));
		bool follows = order == 0 ? compare_spans(path, d->key.path) < 0 : order < 0;

		if (follows && order == 0)
			next = d;
		n = n->children[!follows];
	}
	return next;
}

/* ---- Policies ---- */

/* The memory of rp_catalog.policies, which a catalog shares with its snapshots. */
struct policy_block {
	uint32_t references;
	struct rp_arena strings;
	struct rp_queue_policy items[];
};

static struct policy_block *policy_block_of(const struct rp_catalog *c)
{
	return RP_CONTAINER_OF((void *)c->policies, struct policy_block, items);
}

static void policies_release(struct rp_catalog *c)
{
	struct policy_block *block;

	if (!c->policies)
		return;
	block = policy_block_of(c);
	c->policies = NULL;
	c->policy_count = 0;
	block->references--;
	if (block->references > 0)
		return;
	rp_arena_free(&block->strings);
	free(block);
}

static const char *keep_string(struct policy_block *block, const char *text)
{
	char *copy = rp_arena_alloc(&block->strings, strlen(text) + 1);

	return strcpy(copy, text);
}

static struct policy_block *policy_block_new(const struct rp_queue_policy *policies, uint32_t count)
{
	struct policy_block *block = rp_zalloc(sizeof(*block) + count * sizeof(policies[0]));

	block->references = 1;
	for (uint32_t i = 0; i < count; i++) {
		struct rp_queue_policy *copy = &block->items[i];

		*copy = policies[i];
		copy->match = keep_string(block, copy->match);
		for (unsigned field = 0; field < RP_FIELD_COUNT; field++) {
			const struct rp_queue_field *f = &rp_queue_fields[field];
			const char *queue;

			if (f->kind != RP_FIELD_QUEUE)
				continue;
			queue = keep_string(block, rp_queue_field_queue(f, copy));
			rp_queue_field_set_queue(f, copy, queue);
		}
	}
	return block;
}

void rp_catalog_set_policies(
	struct rp_catalog *c, const struct rp_queue_policy *policies, uint32_t count)
{
	if (count == 0 && c->policy_count == 0)
		return;
	policies_release(c);
	if (count > 0) {
		c->policies = policy_block_new(policies, count)->items;
		c->policy_count = count;
	}
	c->version++;
}

void rp_catalog_set_prefixes(struct rp_catalog *c, struct rp_policy *prefixes)
{
	if (!prefixes && !c->prefixes)
		return;
	rp_policy_destroy(c->prefixes);
	c->prefixes = prefixes;
	c->version++;
}

const struct rp_queue_policy *rp_catalog_policy(const struct rp_catalog *c, struct rp_span queue)
{
	for (uint32_t i = 0; i < c->policy_count; i++) {
		if (rp_glob_match(c->policies[i].match, queue.data, queue.length))
			return &c->policies[i];
	}
	return NULL;
}

const struct rp_queue_policy *rp_catalog_storage_policy(
	const struct rp_catalog *c, struct rp_span queue)
{
	for (uint32_t i = 0; i < c->policy_count; i++) {
		const struct rp_queue_policy *p = &c->policies[i];

		if (rp_queue_policy_names_durability(p) &&
			rp_glob_match(p->match, queue.data, queue.length))
			return p;
	}
	return NULL;
}

/* ---- The cluster version ---- */

void rp_catalog_set_cluster_version(struct rp_catalog *c, uint8_t version, bool has_raft)
{
	c->cluster_version = version;
	c->has_raft = has_raft;
	c->version++;
}

bool rp_catalog_allows_field(const struct rp_catalog *c, const struct rp_queue_field *f,
	char error[RP_DEFINITION_ERROR_BYTES])
{
	if (rp_catalog_has_version(c, f->version))
		return true;
	return rp_definition_fail(error,
		"%s: the setting needs cluster version " RP_CLUSTER_VERSION_FORMAT
		", but the cluster has version " RP_CLUSTER_VERSION_FORMAT "; upgrade all nodes%s",
		f->name, f->version, c->cluster_version,
		c->has_raft ? ", and then run `ringpostctl upgrade finish`" : "");
}

/* ---- Changes ---- */

static bool is_in(const struct rp_definition *d, enum rp_catalog_index index)
{
	if (!d || has_subjects(index))
		return false;
	if (index == RP_CATALOG_STREAMS)
		return d->key.kind == RP_DEFINITION_GROUP || d->subjects;
	if (index == RP_CATALOG_PATTERNS)
		return d->key.kind == RP_DEFINITION_PATTERN;
	if (index == RP_CATALOG_QUOTAS)
		return d->key.kind == RP_DEFINITION_QUOTA;
	if (index == RP_CATALOG_PARTIAL)
		return d->ignored != NULL;
	if (index == RP_CATALOG_DURABLE)
		return rp_definition_policy(d).durability != RP_QUEUE_MEMORY;
	return index == RP_CATALOG_ALL || (d->dead_letter && d->dead_letter[0]);
}

/*
 * Adds or deletes the entries for the subjects or the filters of a definition, which may be NULL.
 */
static void store_subjects(struct rp_catalog *c, struct rp_definition *d, bool deletes)
{
	enum rp_catalog_index index = d && d->filters ? RP_CATALOG_FILTERS : RP_CATALOG_SUBJECTS;
	const char *list = d ? d->filters ?: d->subjects : NULL;

	while (list) {
		struct entry e = {d, {.offset = (uint32_t)(list - d->text)}};

		e.subject.length = (uint32_t)rp_definition_take_subject(&list).length;
		c->roots[index] = store(c, index, c->roots[index], e, deletes);
	}
}

/* Replaces `old` with `d`. One of the two may be NULL. */
static void change(struct rp_catalog *c, struct rp_definition *old, struct rp_definition *d)
{
	struct rp_definition *listed = d ?: old;

	/* The array doubles whenever its size reaches a power of two. */
	if ((c->changed_count & (c->changed_count - 1)) == 0)
		c->changed = reallocarray(c->changed, 2 * c->changed_count + 1, sizeof(d));
	RP_ASSERT(c->changed != NULL);
	c->changed[c->changed_count++] = listed;
	listed->references++;
	c->version++;
	if (!d || is_in(d, RP_CATALOG_STREAMS) || is_in(old, RP_CATALOG_STREAMS))
		c->stream_version = c->version;
	store_subjects(c, old, true);
	store_subjects(c, d, false);
	/* RP_CATALOG_ALL comes last, and keeps `old` alive until then. */
	for (unsigned i = RP_CATALOG_INDEXES; i-- > 0;) {
		if (is_in(old, i) && (!is_in(d, i) || compare(i, old, d) != 0))
			c->roots[i] = store(c, i, c->roots[i], (struct entry){old}, true);
		if (is_in(d, i))
			c->roots[i] = store(c, i, c->roots[i], (struct entry){d}, false);
	}
}

void rp_catalog_put(struct rp_catalog *c, struct rp_definition *d)
{
	struct rp_definition *old = (struct rp_definition *)rp_catalog_find(c, d->key.path);
	struct rp_quota *quota = (struct rp_quota *)d->quota;

	if (old && quota) {
		free(quota->usage);
		quota->usage = old->quota->usage;
		quota->usage->references++;
	}
	change(c, old, d);
	rp_definition_unref(d);
}

void rp_catalog_delete(struct rp_catalog *c, struct rp_span path)
{
	struct rp_definition *old = (struct rp_definition *)rp_catalog_find(c, path);

	if (old)
		change(c, old, NULL);
}

struct rp_catalog rp_catalog_copy(struct rp_catalog *c)
{
	struct rp_catalog copy = *c;

	for (unsigned i = 0; i < RP_CATALOG_INDEXES; i++)
		node_ref(c->roots[i]);
	if (c->policies)
		policy_block_of(c)->references++;
	if (c->prefixes)
		rp_policy_ref(c->prefixes);
	copy.changed = NULL;
	copy.changed_count = 0;
	return copy;
}

struct rp_catalog rp_catalog_snapshot(struct rp_catalog *c)
{
	struct rp_catalog snapshot = *c;

	*c = rp_catalog_copy(c);
	return snapshot;
}

void rp_catalog_fini(struct rp_catalog *c)
{
	for (unsigned i = 0; i < RP_CATALOG_INDEXES; i++)
		node_unref(c->roots[i]);
	for (uint32_t i = 0; i < c->changed_count; i++)
		rp_definition_unref(c->changed[i]);
	free(c->changed);
	policies_release(c);
	rp_policy_destroy(c->prefixes);
	*c = (struct rp_catalog){.hash_key = c->hash_key};
}

/* ---- The settings of a queue ---- */

/* Merges a source into `out`, which has the stronger sources. `d` is NULL for the configuration. */
static void merge(struct rp_catalog_settings *out, const struct rp_definition *d,
	const struct rp_queue_policy *p)
{
	out->is_defined |= d != NULL;
	out->policy.default_copies |= p->durability && !p->copies;
	for (unsigned i = 0; i < RP_FIELD_COUNT; i++) {
		const struct rp_queue_field *f = &rp_queue_fields[i];
		bool takes = !out->sources[i];

		if (d && !(d->set & 1u << i))
			continue;
		if (i == RP_FIELD_durability || i == RP_FIELD_copies)
			takes |= rp_queue_field_number(f, p) >
				 rp_queue_field_number(f, &out->policy);
		if (!takes)
			continue;
		memcpy((char *)&out->policy + f->offset, (const char *)p + f->offset, f->bytes);
		out->sources[i] = d;
	}
}

static void merge_definition(struct rp_catalog_settings *out, const struct rp_definition *d)
{
	const struct rp_queue_policy policy = rp_definition_policy(d);

	merge(out, d, &policy);
}

static void merge_patterns(
	struct rp_catalog_settings *out, const struct catalog_node *n, struct rp_span queue)
{
	for (; n; n = n->children[1]) {
		const struct rp_definition *d = n->definition;

		merge_patterns(out, n->children[0], queue);
		if (rp_glob_match((const char *)d->key.path.data, queue.data, queue.length))
			merge_definition(out, d);
	}
}

/*
 * Merges the first matching policy. If that policy names no durability, a later one supplies the
 * storage, but nothing else: an inherited TTL, for example, could delete messages.
 */
static void merge_configured(
	struct rp_catalog_settings *out, const struct rp_catalog *c, struct rp_span queue)
{
	const struct rp_queue_policy *storage = rp_catalog_storage_policy(c, queue);
	struct rp_queue_policy p = *out->configured;
	bool is_combined = storage && storage != out->configured;

	if (is_combined) {
		p.durability = storage->durability;
		p.copies = p.copies ?: storage->copies;
		p.min_copies = p.min_copies ?: storage->min_copies;
	}
	if (out->is_defined)
		merge(out, NULL, &p);
	else
		out->policy = p;
	out->policy.sets_durability |= storage != NULL;
	out->is_defined |= is_combined;
}

bool rp_catalog_may_be_automatic(const struct rp_catalog *c, struct rp_span queue)
{
	if (!c->has_raft || rp_queue_is_temporary(queue))
		return false;
	return !c->prefixes ||
	       rp_policy_queue_may_leave(c->prefixes, queue, /* same_zone= */ false);
}

static void make_automatic(struct rp_catalog_settings *out)
{
	out->policy.durability = RP_QUEUE_DISK;
	out->policy.is_automatic = true;
	out->policy.default_copies |= out->policy.copies == 0;
	out->is_defined |= out->configured != NULL;
}

void rp_catalog_resolve(
	const struct rp_catalog *c, struct rp_span queue, struct rp_catalog_settings *out)
{
	const struct rp_definition *own = rp_catalog_find(c, queue);
	bool is_temporary = rp_queue_is_temporary(queue);
	const struct rp_queue_policy *configured =
		is_temporary ? NULL : rp_catalog_policy(c, queue);

	*out = (struct rp_catalog_settings){.configured = configured};
	if (own && own->key.kind == RP_DEFINITION_QUEUE) {
		merge_definition(out, own);
		out->policy.is_stream = own->subjects != NULL;
		/*
		 * A JetStream client always chooses the storage, and only memory leaves no field.
		 */
		out->policy.sets_durability = own->has_stream_options;
		out->policy.is_being_removed = own->is_being_removed;
	}
	/* A pattern such as "*" must not make a temporary queue durable. Only a quota applies. */
	if (!is_temporary)
		merge_patterns(out, c->roots[RP_CATALOG_PATTERNS], queue);
	if (configured)
		merge_configured(out, c, queue);
	if (out->sources[RP_FIELD_durability])
		out->policy.sets_durability = true;
	if (!rp_queue_policy_names_durability(&out->policy) &&
		rp_catalog_may_be_automatic(c, queue))
		make_automatic(out);
	out->policy.quota = rp_catalog_quota(c, queue);
	out->is_defined |= out->policy.quota != NULL;
	/*
	 * A pattern can match its own dead-letter queue, whose messages would circulate for ever.
	 */
	if (out->policy.dead_letter && rp_span_is(queue, out->policy.dead_letter)) {
		out->policy.dead_letter = NULL;
		out->is_defined = true;
	}
}
