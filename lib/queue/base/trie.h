/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * A radix tree of names, key prefixes and subject patterns. A search follows the bytes of one key,
 * so its cost does not depend on the texts that the key does not match.
 *
 * A NULL root is an empty trie. Only the shard's thread may use a trie.
 */

#include <base/util/list.h>
#include <queue/base/memory.h>

enum trie_mode {
	TRIE_NAME,    /**< The text matches only itself. */
	TRIE_PREFIX,  /**< The text matches every key that begins with the text. */
	TRIE_PATTERN, /**< The text is a subject pattern; see model/subject.h. */
};

struct trie {
	struct trie *parent, *sibling;
	struct trie *child;   /**< The first child. The labels of siblings begin differently. */
	struct trie *star;    /**< The child that follows the wildcard `*`. Its label is empty. */
	struct rp_list exact; /**< The hooks that match a key which ends here. */
	struct rp_list open;  /**< The hooks that match whatever follows. */
	uint32_t hook_count;
	uint16_t start, end; /**< The label's position in `bytes`, of which there are `end`. */
	uint8_t bytes[];
};

/** One text in a trie. The hook belongs to the caller. */
struct trie_hook {
	struct rp_list link;
	struct trie *node;
	void *owner;
};

/** Adds a text of less than 64 KiB. The caller sets `hook->owner`. */
void trie_add(struct memory *m, struct trie **root, struct trie_hook *hook, struct rp_span text,
	enum trie_mode mode);

/** Removes a text. */
void trie_remove(struct memory *m, struct trie **root, struct trie_hook *hook);

/** Returns the node whose `exact` list has the hooks of a name, or NULL. */
const struct trie *trie_find(const struct trie *root, struct rp_span name);

/**
 * Calls `fn` with the owner of each hook that matches a key.
 *
 * @return The number of nodes and hooks that were visited.
 */
uint32_t trie_match(
	const struct trie *root, struct rp_span key, void (*fn)(void *owner, void *ctx), void *ctx);
