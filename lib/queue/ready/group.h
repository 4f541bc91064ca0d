/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Consumer groups, which are the consumers of JetStream.
 *
 * The consumers with the same setting `group` are the members of a group. The group takes its
 * settings from the member that was configured last, and keeps the pool and the filter of those
 * settings. A message is *pending* for a group from its delivery until its outcome or its parking,
 * also while the message waits for a redelivery. A group that has reached `pending_max` gets only
 * the redeliveries of its own messages. A group outlives its members for GROUP_IDLE_NS.
 *
 * Only the shard's thread may call these functions.
 */

#include <queue/ready/pool.h>

struct state;

/** queue/consumer writes `members`. */
struct consumer_group {
	struct keyed keyed;
	struct rp_list link; /**< A place on state.groups. */
	struct state *owner;
	struct pool *pool;
	uint32_t members;  /**< Includes the closed consumers that still have messages. */
	uint32_t unacked;  /**< The messages that the members have. */
	uint32_t returned; /**< The ready and delayed entries that have come back from members. */
	uint64_t left_ns;  /**< The time at which a member last left. */
	struct vector settings_data;
	struct rp_consumer_settings settings; /**< Points into `settings_data`. */
	uint32_t backoff_count;
	uint32_t shortest_ms; /**< The least timeout of the backoff, or UINT32_MAX. */
};

/** How long a group without members and without pending messages is kept. */
#define GROUP_IDLE_NS (60 * RP_NS_PER_S)

/** Returns the group with a name, or NULL. */
struct consumer_group *group_find(struct state *s, struct rp_span name);

/** Returns the group with a name. The caller must configure a new group at once. */
struct consumer_group *group_open(struct state *s, struct rp_span name);

/** Replaces a group's settings with a member's. Returns true if the filter has changed. */
bool group_configure(struct consumer_group *g, const struct rp_consumer_settings *settings);

/** Adds to a group's counts `unacked` and `returned`, and wakes its pool if that makes space. */
void group_count(struct consumer_group *g, int64_t unacked, int64_t returned);

/** Starts the time after which a group without members expires. */
static inline void group_set_idle_since(struct consumer_group *g, uint64_t since_ns)
{
	g->left_ns = since_ns;
}

/** Returns how many more messages may become pending for a group. */
static inline uint32_t group_space(const struct consumer_group *g)
{
	uint32_t pending = g->unacked + g->returned;
	uint32_t pending_max = g->settings.pending_max;

	if (pending_max == 0)
		return UINT32_MAX;
	return pending < pending_max ? pending_max - pending : 0;
}

/** Returns the lowest level whose messages a group may take now, or LEVEL_COUNT. */
static inline unsigned group_level(const struct consumer_group *g)
{
	if (group_space(g) > 0)
		return LEVEL_JOB;
	/* A redelivery does not add to the pending messages. */
	return g->unacked < g->settings.pending_max ? LEVEL_RETURNED : LEVEL_COUNT;
}

/** Returns true if a group's filter accepts a message. */
bool group_accepts(const struct consumer_group *g, const struct rp_message *m);

/**
 * Returns the number of ready plain messages that a group's filter accepts, apart from the pending
 * messages of all groups. A message that has yet to meet the filters counts as accepted.
 *
 * @param exact Receives false if there is such a message.
 */
uint32_t group_undelivered(const struct consumer_group *g, bool *exact);

/** Returns a group's ack timeout for the delivery number `deliveries`, or 0 if it has none. */
uint64_t group_timeout_ns(const struct consumer_group *g, uint32_t deliveries);

/** Returns the delay of a retry for which the client has asked for `delay_ns`. `g` may be NULL. */
uint64_t group_retry_ns(const struct consumer_group *g, uint32_t deliveries, uint64_t delay_ns);

/** Frees the groups that have been idle for too long. Returns true if a group has no members. */
bool groups_expire(struct state *s);

/** Frees the groups of a state without consumers and entries. Returns false if work is left. */
bool groups_fini(struct state *s);
