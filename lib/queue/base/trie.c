/* SPDX-License-Identifier: Apache-2.0 */

/* The radix tree of names, prefixes and patterns. See trie.h. */

#include <model/subject.h>
#include <queue/base/frame.h>
#include <queue/base/trie.h>

static struct trie *trie_new(struct memory *m, struct trie *parent, struct rp_span label)
{
	struct trie *t = memory_alloc(m, sizeof(*t) + label.length);

	*t = (struct trie){.parent = parent, .end = (uint16_t)label.length};
	rp_list_init(&t->exact);
	rp_list_init(&t->open);
	rp_span_write(t->bytes, label);
	return t;
}

/* Returns the place of the child whose label begins with `byte`, or the end of the children. */
static struct trie **trie_child(const struct trie *t, uint8_t byte)
{
	struct trie *const *place = &t->child;

	while (*place && (*place)->bytes[(*place)->start] != byte)
		place = &(*place)->sibling;
	return (struct trie **)place;
}

/* Returns the number of bytes at the start of `text` that agree with a node's label. */
static size_t trie_common_bytes(const struct trie *t, struct rp_span text)
{
	size_t limit = RP_MIN(text.length, (size_t)(t->end - t->start)), same = 0;

	while (same < limit && t->bytes[t->start + same] == text.data[same])
		same++;
	return same;
}

/* Moves `head`, the start of the label of the node at `place`, to a new node above that node. */
static void trie_split(struct memory *m, struct trie **place, struct rp_span head)
{
	struct trie *lower = *place, *upper = trie_new(m, lower->parent, head);

	upper->sibling = lower->sibling;
	upper->child = lower;
	lower->parent = upper;
	lower->sibling = NULL;
	lower->start += (uint16_t)head.length;
	*place = upper;
}

/* Returns the node that `text` leads to from `t`, and creates that node if necessary. */
static struct trie *trie_extend(struct memory *m, struct trie *t, struct rp_span text)
{
	while (text.length > 0) {
		struct trie **place = trie_child(t, text.data[0]), *next = *place;
		size_t same;

		if (!next) {
			*place = trie_new(m, t, text);
			return *place;
		}
		same = trie_common_bytes(next, text);
		/* The text ends or differs within the child's label, and needs a node there. */
		if (next->start + same < next->end)
			trie_split(m, place, (struct rp_span){text.data, same});
		t = *place;
		span_take(&text, same);
	}
	return t;
}

void trie_add(struct memory *m, struct trie **root, struct trie_hook *hook, struct rp_span text,
	enum trie_mode mode)
{
	struct trie *t;

	if (!*root)
		*root = trie_new(m, /* parent= */ NULL, (struct rp_span){0});
	t = *root;
	/* A pattern alternates between literal text and wildcards. */
	while (text.length > 0 && mode == TRIE_PATTERN) {
		struct rp_span literal = {text.data, rp_subject_literal_bytes(text)};
		const uint8_t *wildcard;

		t = trie_extend(m, t, literal);
		span_take(&text, literal.length);
		wildcard = span_take(&text, 1);
		if (!wildcard)
			break;
		if (*wildcard == '>') {
			/* Whatever follows matches, as after a prefix. */
			mode = TRIE_PREFIX;
			text.length = 0;
			break;
		}
		/* The wildcard is '*', which has a child of its own, with an empty label. */
		if (!t->star)
			t->star = trie_new(m, t, (struct rp_span){0});
		t = t->star;
	}
	t = trie_extend(m, t, text);
	hook->node = t;
	t->hook_count++;
	rp_list_push_back(mode == TRIE_PREFIX ? &t->open : &t->exact, &hook->link);
}

static bool trie_is_unused(const struct trie *t)
{
	return t->hook_count == 0 && !t->child && !t->star;
}

void trie_remove(struct memory *m, struct trie **root, struct trie_hook *hook)
{
	struct trie *t = hook->node;

	rp_list_remove(&hook->link);
	t->hook_count--;
	/* Free the nodes that have led only to this hook, from the bottom up. */
	while (t && trie_is_unused(t)) {
		struct trie *parent = t->parent;

		if (!parent)
			*root = NULL;
		else if (parent->star == t)
			parent->star = NULL;
		else
			*trie_child(parent, t->bytes[t->start]) = t->sibling;
		memory_free(m, t, sizeof(*t) + t->end);
		t = parent;
	}
}

/* Returns the child whose label begins a non-empty key, and removes the label from the key. */
static const struct trie *trie_follow(const struct trie *t, struct rp_span *key)
{
	const struct trie *next = *trie_child(t, key->data[0]);
	const uint8_t *bytes;
	size_t length;

	if (!next)
		return NULL;
	length = next->end - next->start;
	bytes = span_take(key, length);
	if (!bytes)
		return NULL;
	/* trie_child() has compared the first byte. */
	if (length > 1 && memcmp(bytes, next->bytes + next->start, length) != 0)
		return NULL;
	return next;
}

const struct trie *trie_find(const struct trie *t, struct rp_span name)
{
	while (t && name.length > 0)
		t = trie_follow(t, &name);
	return t;
}

/* Calls `fn` for the owner of each hook, and returns the number of hooks. */
static uint32_t trie_report(const struct rp_list *hooks, void (*fn)(void *, void *), void *ctx)
{
	const struct rp_list *n;
	uint32_t count = 0;

	rp_list_foreach (n, hooks) {
		fn(rp_list_entry(n, struct trie_hook, link)->owner, ctx);
		count++;
	}
	return count;
}

/* Each level of the recursion consumes a token, so the key's length limits the depth. */
uint32_t trie_match(
	const struct trie *t, struct rp_span key, void (*fn)(void *owner, void *ctx), void *ctx)
{
	uint32_t visited = 0;

	for (; t; t = trie_follow(t, &key)) {
		visited += 1 + trie_report(&t->open, fn, ctx);
		if (t->star) {
			struct rp_span rest = key;

			/* The wildcard stands for one token. */
			while (rest.length > 0 && rest.data[0] != '.')
				span_take(&rest, 1);
			visited += trie_match(t->star, rest, fn, ctx);
		}
		if (key.length == 0)
			return visited + trie_report(&t->exact, fn, ctx);
	}
	return visited;
}
