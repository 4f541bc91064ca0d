/* SPDX-License-Identifier: Apache-2.0 */

/* The tools of the checker: reports, containers, memory and tallies. See check_priv.h. */

#include <stdarg.h>
#include <stdio.h>

#include <base/util/alloc.h>
#include <check/queue/check_priv.h>

#define TALLIES_MIN 64

/* ---- Reports ---- */

void check_fail(struct check *c, const char *format, ...)
{
	int length = 0;
	va_list args;

	if (c->queue)
		length = snprintf(c->report, sizeof(c->report),
			"queue %.*s: ", c->queue->name_bytes, (const char *)c->queue->name);
	va_start(args, format);
	vsnprintf(c->report + length, sizeof(c->report) - (size_t)length, format, args);
	va_end(args);
	longjmp(c->on_violation, 1);
}

void check_equal(struct check *c, const char *invariant, const char *field, uint64_t recorded,
	uint64_t found)
{
	CHECK(c, recorded == found, "%s: %s is %" PRIu64 ", but the check found %" PRIu64,
		invariant, field, recorded, found);
}

/* ---- Containers ---- */

uint64_t check_list(struct check *c, const struct rp_list *list, const char *name)
{
	const struct rp_list *n = list;
	uint64_t length = 0;

	/* If every node is the predecessor of its successor, the walk must return to the head. */
	for (;;) {
		CHECK(c, n->next->prev == n,
			"the links of a list agree: %s, after %" PRIu64 " nodes", name, length);
		n = n->next;
		if (n == list)
			return length;
		length++;
	}
}

bool check_is_in_map(const struct rp_hmap *map, const struct rp_hmap_node *node)
{
	for (const struct rp_hmap_node *n = rp_hmap_find(map, node->key); n; n = n->next) {
		if (n == node)
			return true;
	}
	return false;
}

const void *check_next(const struct rp_list *list, const struct rp_list *node, size_t offset)
{
	return node->next == list ? NULL : (const char *)node->next - offset;
}

const void *check_first(
	struct check *c, const struct rp_list *list, const char *name, size_t offset)
{
	check_list(c, list, name);
	return check_next(list, list, offset);
}

/* A walk through a tree in its order. */
struct tree_walk {
	tree_order_fn *before;
	const char *name;
	const struct tree_node *previous;
	uint64_t size;
};

/*
 * Checks the parent links and the order of the subtree at `n`, and adds its nodes to `walk->size`.
 */
static void walk_tree(struct check *c, struct tree_walk *walk, const struct tree_node *n,
	const struct tree_node *parent)
{
	if (!n)
		return;
	CHECK(c, n->parent == parent, "the links of a tree agree: %s", walk->name);
	walk_tree(c, walk, n->child[0], n);
	if (walk->before && walk->previous)
		CHECK(c, !walk->before(n, walk->previous), "a tree is sorted: %s, at node %" PRIu64,
			walk->name, walk->size);
	walk->previous = n;
	walk->size++;
	walk_tree(c, walk, n->child[1], n);
}

uint64_t check_tree(
	struct check *c, const struct tree_node *root, tree_order_fn *before, const char *name)
{
	struct tree_walk walk = {.before = before, .name = name};

	walk_tree(c, &walk, root, /* parent= */ NULL);
	return walk.size;
}

bool check_is_in_tree(const struct tree_node *root, const struct tree_node *node)
{
	for (; node->parent; node = node->parent) {
		if (node->parent->child[0] != node && node->parent->child[1] != node)
			return false;
	}
	return node == root;
}

/* ---- Memory and timers ---- */

uint64_t check_vector_bytes(const struct vector *v)
{
	return v->data ? memory_block_bytes(v->capacity) : 0;
}

void check_add_block(struct check *c, const void *block, size_t requested_bytes)
{
	if (block)
		c->memory_bytes += memory_block_bytes(requested_bytes);
}

void check_add_vector(struct check *c, const struct vector *v)
{
	c->memory_bytes += check_vector_bytes(v);
}

void check_add_timer(struct check *c, const struct timer *t)
{
	if (rp_wheel_armed(&t->node))
		c->found.timers++;
}

/* ---- Tallies ---- */

static const char *const tally_names[] = {
	[TALLY_ENTRY] = "entry",
	[TALLY_RUN] = "run",
	[TALLY_CONSUMER] = "consumer",
	[TALLY_POOL] = "pool",
	[TALLY_FILTER] = "filter",
	[TALLY_LIST] = "ready list",
	[TALLY_CONSUMER_GROUP] = "consumer group",
	[TALLY_MESSAGE_GROUP] = "message group",
	[TALLY_TENANT] = "tenant",
	[TALLY_LISTED_DESC] = "listed message",
	[TALLY_DELAYED_DESC] = "delayed message",
};

/* Returns the place that has an object's tally, or else the empty place for that tally. */
static struct tally *tally_place(const struct check *c, const void *object, enum tally_kind kind)
{
	size_t at = ((uintptr_t)object * 0x9e3779b97f4a7c15ull) >> 32;

	for (;; at++) {
		struct tally *t = &c->tallies[at & (c->tally_capacity - 1)];

		if (!t->object || (t->object == object && t->kind == kind))
			return t;
	}
}

/* Doubles the hash table of tallies, which moves every tally. */
static void tallies_grow(struct check *c)
{
	struct tally *old = c->tallies;
	size_t old_capacity = c->tally_capacity;

	c->tally_capacity = RP_MAX(2 * old_capacity, (size_t)TALLIES_MIN);
	c->tallies = rp_zalloc(c->tally_capacity * sizeof(*c->tallies));
	for (size_t i = 0; i < old_capacity; i++) {
		if (old[i].object)
			*tally_place(c, old[i].object, old[i].kind) = old[i];
	}
	free(old);
}

struct tally *tally_find(const struct check *c, const void *object, enum tally_kind kind)
{
	struct tally *t = c->tallies ? tally_place(c, object, kind) : NULL;

	return t && t->object ? t : NULL;
}

struct tally *tally_add(struct check *c, const void *object, enum tally_kind kind)
{
	struct tally *t;

	if (2 * c->tally_count >= c->tally_capacity)
		tallies_grow(c);
	t = tally_place(c, object, kind);
	CHECK(c, !t->object, "every object has one owner: the check found a %s twice",
		tally_names[kind]);
	*t = (struct tally){.object = object, .kind = kind};
	c->tally_count++;
	return t;
}

struct tally *tally_of(struct check *c, const void *object, enum tally_kind kind)
{
	struct tally *t = tally_find(c, object, kind);

	CHECK(c, t, "every reference leads to a live object: the %s %p is unknown",
		tally_names[kind], object);
	return t;
}

const struct log_desc *check_find_desc(const struct state *s, uint64_t id)
{
	struct log copy = s->backlog.log;
	struct log_ref r;

	return log_find(&copy, id, &r) ? log_desc(&r) : NULL;
}
