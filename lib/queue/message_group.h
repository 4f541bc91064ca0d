/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The table of a queue's named message groups. group.h is about consumer groups instead.
 *
 * A group exists while one of its messages is on a ready list or has a side entry. A group is
 * identified by the digest of its name, because a queue on disk keeps only that digest in memory.
 * ready.c decides whose turn it is.
 *
 * Only the shard's thread may call these functions.
 */

#include <queue/state.h>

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

/** Counts that an entry no longer refers to a group, and frees a group that is then idle. */
void message_group_drop_entry(struct state *s, struct message_group *g);

/** Returns true if the node lacks the memory for a further group of this queue. */
bool message_groups_are_scarce(const struct state *s);

/** Returns true if the queue's group_limit forbids a further delivery from a group. */
static inline bool message_group_is_full(const struct state *s, const struct message_group *g)
{
	uint32_t limit = s->policy->group_limit;

	return limit && g->unacked + (limit == 1 ? g->retrying : 0) >= limit;
}

/**
 * Finds the groups with the most ready messages, at a bounded cost. If very many groups have a
 * similar size, the result has only some of those.
 *
 * @param out Receives the groups, largest first.
 * @return The number of groups, which is at most `count_max`.
 */
uint32_t message_groups_largest(
	const struct state *s, const struct message_group **out, uint32_t count_max);
