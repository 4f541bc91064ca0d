/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The table of a queue's named message groups. group.h is about consumer groups instead.
 *
 * A group exists while one of its messages is on a ready list or has a side entry, and while the
 * group is held. A group is identified by the digest of its name, because a queue on disk keeps
 * only that digest in memory. ready.c decides whose turn it is.
 *
 * Only the shard's thread may call these functions.
 */

#include <queue/base/directory.h>
#include <queue/order/rank.h>

struct state;

/**
 * The messages that have the same attribute `group`. queue/ready writes `lists`, `turn` and
 * `is_limited`. queue/backlog writes `unacked` and `retrying`.
 */
struct message_group {
	struct rp_hmap_node by_digest;
	struct rp_list by_size; /**< A place on message_groups.by_size. */
	/** The group's ready lists that have a message. */
	struct rp_list lists;
	struct rp_list hold;	/**< A place on message_groups.held, or on none. */
	uint64_t held_until_ns; /**< The end of message_group_hold(), or else 0. */
	uint8_t *name;		/**< NULL until a message of the group has been in memory. */
	struct turn turn;
	uint32_t ready;	   /**< The messages on `lists`. */
	uint32_t entries;  /**< The entries that refer to the group. */
	uint32_t unacked;  /**< Those among them that a consumer has, and the orphans. */
	uint32_t retrying; /**< Those among them that have come back, and are not ready yet. */
	uint8_t name_bytes;
	bool is_limited; /**< group_limit keeps one of `lists` from being due. */
};

struct message_groups {
	struct rp_hmap by_digest;
	/** The groups by the number of significant bits in their `ready`, from 0 to 32. */
	struct rp_list by_size[33];
	struct rp_list held; /**< The groups that are held, in the order of their last holds. */
};

/** Returns the group of a message, or NULL if there is none. */
struct message_group *message_group_find(const struct state *s, uint64_t digest);

/**
 * Returns the group that a schedule names, or NULL for a message without a group. The caller must
 * give a new group a message at once.
 */
struct message_group *message_group_open(struct state *s, const struct rp_schedule *schedule);

/** Stores a group's name, if the group lacks its name and `name` is not empty. */
void message_group_name(struct state *s, struct message_group *g, struct rp_span name);

/** Adds to the number of a group's ready messages, and frees a group that is then idle. */
void message_group_count_ready(struct state *s, struct message_group *g, int delta);

/** Counts a new entry that refers to a group. */
static inline void message_group_add_entry(struct message_group *g)
{
	g->entries++;
}

/** Counts that an entry no longer refers to a group, and frees a group that is then idle. */
void message_group_drop_entry(struct state *s, struct message_group *g);

/** Lets a group count as full until `until_ns`, and keeps it even without a message. */
void message_group_hold(struct state *s, struct message_group *g, uint64_t until_ns);

/** Returns the group whose hold ends first, or NULL if no group is held. */
struct message_group *message_groups_first_held(const struct state *s);

/** Ends the hold of a group. Returns the group, or NULL if it was idle and has been freed. */
struct message_group *message_group_end_hold(struct state *s, struct message_group *g);

/** Returns true if the node lacks the memory for a further group of this queue. */
bool message_groups_are_scarce(const struct state *s);

/** Returns true if the queue's group_limit forbids a further delivery from a group. */
bool message_group_is_full(const struct state *s, const struct message_group *g);

/**
 * Finds the groups with the most ready messages, at a bounded cost. If very many groups have a
 * similar size, the result has only some of those.
 *
 * @param out Receives the groups, largest first.
 * @return The number of groups, which is at most `count_max`.
 */
uint32_t message_groups_largest(
	const struct state *s, const struct message_group **out, uint32_t count_max);
