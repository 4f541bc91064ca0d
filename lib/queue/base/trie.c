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

/* Returns the node that `text` leads to from `t`, and creates that node if necessary. */
static struct trie *trie_extend(struct memory *m, struct trie *t, struct rp_span text)
{
	while (text.length > 0) {
		struct trie **place = trie_child(t, text.data[0]), *next = *place;
		size_t same = 0;

		if (!next)
			return *place = trie_new(m, t, text);
		while (same < text.length && next->start + same < next->end &&
			next->bytes[next->start + same] == text.data[same])
			same++;
		if (next->start + same < next->end) {
			*place = trie_new(m, t, (struct rp_span){text.data, same});
			(*place)->sibling = next->sibling;
			(*place)->child = next;
			next->parent = *place;
			next->sibling = NULL;
			next->start += (uint16_t)same;
		}
		t = *place;
		span_take(&text, same);
	}
	return t;
}

RP_COLD void trie_add(struct memory *m, struct trie **root, struct trie_hook *hook,
	struct rp_span text, enum trie_mode mode)
{
	struct trie *t = *root ? *root : (*root = trie_new(m, NULL, (struct rp_span){0}));

	while (text.length > 0 && mode == TRIE_PATTERN) {
		size_t literal = rp_subject_literal_bytes(text);
		const uint8_t *wildcard;

		t = trie_extend(m, t, (struct rp_span){span_take(&text, literal), literal});
		wildcard = span_take(&text, 1);
		if (wildcard && *wildcard == '>') {
			mode = TRIE_PREFIX;
			text.length = 0;
		} else if (wildcard) {
			t = t->star ? t->star : (t->star = trie_new(m, t, (struct rp_span){0}));
		}
	}
	hook->node = t = trie_extend(m, t, text);
	t->hook_count++;
	rp_list_push_back(mode == TRIE_PREFIX ? &t->open : &t->exact, &hook->link);
}

RP_COLD void trie_remove(struct memory *m, struct trie **root, struct trie_hook *hook)
{
	struct trie *t = hook->node;

	rp_list_remove(&hook->link);
	t->hook_count--;
	while (t && t->hook_count == 0 && !t->child && !t->star) {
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
	size_t length = next ? next->end - next->start : 0;
	const uint8_t *bytes = next ? span_take(key, length) : NULL;

	return bytes && (length == 1 || memcmp(bytes, next->bytes + next->start, length) == 0)
		       ? next
		       : NULL;
}

const struct trie *trie_find(const struct trie *t, struct rp_span name)
{
	while (t && name.length > 0)
		t = trie_follow(t, &name);
	return t;
}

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
RP_NOINLINE uint32_t trie_match(
	const struct trie *t, struct rp_span key, void (*fn)(void *owner, void *ctx), void *ctx)
{
	uint32_t visited = 0;

	for (; t; t = trie_follow(t, &key)) {
		visited += 1 + trie_report(&t->open, fn, ctx);
		if (t->star) {
			struct rp_span rest = key;

			while (rest.length > 0 && rest.data[0] != '.')
				span_take(&rest, 1);
			visited += trie_match(t->star, rest, fn, ctx);
		}
		if (key.length == 0)
			return visited + trie_report(&t->exact, fn, ctx);
	}
	return visited;
}
