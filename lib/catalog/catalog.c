/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Implements catalog.h. Each index is a treap (Seidel and Aragon, "Randomized search trees", 1996)
 * whose nodes count their references. A change copies the nodes on its path that a snapshot shares.
 */

#include <stdlib.h>
#include <string.h>

#include <base/util/assert.h>
#include <base/util/glob.h>
#include <catalog/catalog.h>
#include <model/inbox.h>

struct catalog_node {
	struct catalog_node *children[2];
	struct rp_definition *definition;
	uint32_t references, priority;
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
		order = strcmp(a->policy.dead_letter, b->policy.dead_letter);
	return order ?: compare_spans(a->key.path, b->key.path);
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
	copy->children[0] = node_ref(n->children[0]);
	copy->children[1] = node_ref(n->children[1]);
	n->references--;
	return copy;
}

/* Joins two trees, of which `low` has the lower keys. Takes over both references. */
static struct catalog_node *join(struct catalog_node *low, struct catalog_node *high)
{
	if (!low || !high)
		return low ?: high;
	if (low->priority > high->priority) {
		low = unshare(low);
		low->children[1] = join(low->children[1], high);
		return low;
	}
	high = unshare(high);
	high->children[0] = join(low, high->children[0]);
	return high;
}

/* Stores `d` in the place of `key` in the tree `n`. A NULL `d` deletes. Returns the new root. */
static struct catalog_node *store(struct rp_catalog *c, enum rp_catalog_index index,
	struct catalog_node *n, const struct rp_definition *key, struct rp_definition *d)
{
	const struct rp_span path = key->key.path;
	struct catalog_node *child;
	int order;

	if (!n) {
		c->counts[index] += d != NULL;
		return d ? node_new(d, (uint32_t)rp_hash(&c->hash_key, path.data, path.length))
			 : NULL;
	}
	n = unshare(n);
	order = compare(index, key, n->definition);
	if (order == 0 && d) {
		d->references++;
		rp_definition_unref(n->definition);
		n->definition = d;
		return n;
	}
	if (order == 0) {
		child = join(n->children[0], n->children[1]);
		c->counts[index]--;
		rp_definition_unref(n->definition);
		free(n);
		return child;
	}
	child = n->children[order > 0] = store(c, index, n->children[order > 0], key, d);
	if (!child || child->priority <= n->priority)
		return n;
	/* Only a new node outranks its parent, and no snapshot has a new node. */
	n->children[order > 0] = child->children[order < 0];
	child->children[order < 0] = n;
	return child;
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

const struct rp_quota *rp_catalog_quota(const struct rp_catalog *c, struct rp_span queue)
{
	/* The node refuses prefixes that overlap, so one path through the tree finds the quota. */
	for (const struct catalog_node *n = c->roots[RP_CATALOG_QUOTAS]; n;) {
		struct rp_span prefix = n->definition->key.name;
		int order = compare_spans(
			(struct rp_span){queue.data, RP_MIN(queue.length, prefix.length)}, prefix);

		if (order == 0)
			return rp_inbox_home(queue) ? NULL : n->definition->policy.quota;
		n = n->children[order > 0];
	}
	return NULL;
}

bool rp_catalog_is_dead_letter_queue(const struct rp_catalog *c, struct rp_span queue)
{
	const struct catalog_node *n = c->roots[RP_CATALOG_DEAD_LETTERS];
	int order;

	while (n && (order = compare_spans(queue, rp_span_of(n->definition->policy.dead_letter))))
		n = n->children[order > 0];
	return n != NULL;
}

/* ---- Changes ---- */

static bool is_in(const struct rp_definition *d, enum rp_catalog_index index)
{
	if (!d)
		return false;
	if (index == RP_CATALOG_STREAMS)
		return d->key.kind == RP_DEFINITION_GROUP || d->subjects;
	if (index == RP_CATALOG_PATTERNS)
		return d->key.kind == RP_DEFINITION_PATTERN;
	if (index == RP_CATALOG_QUOTAS)
		return d->key.kind == RP_DEFINITION_QUOTA;
	return index == RP_CATALOG_ALL || (d->policy.dead_letter && d->policy.dead_letter[0]);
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
	/* RP_CATALOG_ALL comes last, and keeps `old` alive until then. */
	for (unsigned i = RP_CATALOG_INDEXES; i-- > 0;) {
		if (is_in(old, i) && (!is_in(d, i) || compare(i, old, d) != 0))
			c->roots[i] = store(c, i, c->roots[i], old, NULL);
		if (is_in(d, i))
			c->roots[i] = store(c, i, c->roots[i], d, d);
	}
}

void rp_catalog_put(struct rp_catalog *c, struct rp_definition *d)
{
	struct rp_definition *old = (struct rp_definition *)rp_catalog_find(c, d->key.path);
	struct rp_quota *quota = (struct rp_quota *)d->policy.quota;

	if (old && quota) {
		free(quota->usage);
		quota->usage = old->policy.quota->usage;
		quota->usage->references++;
	}
	d->version = c->version + 1;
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

static void merge_patterns(
	struct rp_catalog_settings *out, const struct catalog_node *n, struct rp_span queue)
{
	for (; n; n = n->children[1]) {
		const struct rp_definition *d = n->definition;

		merge_patterns(out, n->children[0], queue);
		if (rp_glob_match((const char *)d->key.path.data, queue.data, queue.length))
			merge(out, d, &d->policy);
	}
}

void rp_catalog_resolve(const struct rp_catalog *c, const struct rp_queue_policy *configured,
	struct rp_span queue, struct rp_catalog_settings *out)
{
	const struct rp_definition *own = c ? rp_catalog_find(c, queue) : NULL;

	*out = (struct rp_catalog_settings){0};
	if (own && own->key.kind == RP_DEFINITION_QUEUE)
		merge(out, own, &own->policy);
	if (c)
		merge_patterns(out, c->roots[RP_CATALOG_PATTERNS], queue);
	if (configured && out->is_defined)
		merge(out, NULL, configured);
	else if (configured)
		out->policy = *configured;
	out->policy.quota = c ? rp_catalog_quota(c, queue) : NULL;
	out->is_defined |= out->policy.quota != NULL;
}
