/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The deduplication window of a queue: the keys that were enqueued within the policy's dedup_s.
 * Only the shard's thread may call these functions.
 */

#include <queue/base/directory.h>

struct state;

struct dedup_key {
	struct rp_hmap_node by_key;
	struct dedup_key *next;
	uint64_t expires_ns;
	uint64_t id;	 /**< The message that brought the key, or 0 if that was not recorded. */
	uint64_t serial; /**< The id under which a durable queue stores the key. */
	uint8_t length;
	uint8_t key[];
};

/** Every key is both in `by_key` and in the chain from `oldest` to `newest`. */
struct dedup {
	struct rp_hmap by_key;
	struct dedup_key *oldest, *newest;
	struct dedup_key *copied; /**< The last key sent to a follower, or NULL. */
	/** The first key that the journal has yet to get, or NULL. It lacks all later keys too. */
	struct dedup_key *unstored;
	uint64_t name_bytes; /**< The memory of the keys that are the names of messages. */
};

/** Precedes the name of a message in the window. A message key has no slash. */
#define DEDUP_NAME_PREFIX "/"

/** Returns the record of a key, or NULL if the key is not in the window. */
const struct dedup_key *dedup_find(const struct state *s, struct rp_span key);

/**
 * Remembers a key as dedup_add() does. If the key is the name of a message, the window forgets its
 * oldest keys beyond RP_QUEUE_ONCE_COUNT_MAX keys, or beyond the window's share of the node's
 * memory for names.
 */
void dedup_add_name(struct state *s, struct rp_span key, uint64_t for_ns, uint64_t id);

/**
 * Remembers a key for `for_ns` nanoseconds, together with the id of the key's message.
 *
 * @return False if the key is in the window already, in which case nothing changes.
 */
bool dedup_add(struct state *s, struct rp_span key, uint64_t for_ns, uint64_t id);

/**
 * Returns the *bookmark* of a window, or 0. The bookmark is a number that is stored and replicated
 * together with the messages. It does not expire, and is never displaced by other keys.
 */
uint64_t dedup_bookmark(const struct state *s);

/** Sets the bookmark. The value 0 removes the bookmark. */
void dedup_set_bookmark(struct state *s, uint64_t value);

/**
 * Forgets the keys that expire at or before `now_ns`, and the oldest keys beyond the window's share
 * of the node's memory for names. RP_NEVER forgets all keys.
 *
 * @return False if the work budget has run out first.
 */
bool dedup_expire(struct state *s, uint64_t now_ns);

/** Moves a whole window into an empty one, without telling the journal. */
void dedup_move(struct dedup *to, struct dedup *from);

/** Gives the journal the keys from `unstored` on, within the work budget, and at least one. */
void dedup_store(struct state *s);

/** Frees a window that belongs to no state, and leaves it empty. */
void dedup_discard(struct memory *m, struct dedup *d);

/**
 * Appends the keys for one RP_QUEUE_MERGE_KEYS to `out`.
 *
 * @param after The last key of the previous command, or NULL.
 * @return The last key that has been encoded so far.
 */
struct dedup_key *dedup_encode(const struct state *s, struct dedup_key *after, struct vector *out);

/**
 * Adds the keys of an RP_QUEUE_MERGE_KEYS that has the age `age_ns`.
 *
 * @return False if the keys are malformed.
 */
bool dedup_merge(struct state *s, struct rp_span keys, uint64_t age_ns);

/**
 * Forgets all keys of a state that is being freed. Returns false if the work budget has run
 * out first.
 */
bool dedup_fini(struct state *s);
