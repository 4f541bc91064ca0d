/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The leader's sessions with its followers, and its judgement of each follower. A session numbers
 * its changes by their bytes. Any lost frame ends the session, and the next one starts with a
 * comparison of the two copies (refill.h), so no frame is ever repeated.
 */

#include <durable/replica/leader_state.h>

/** Beyond this backlog, a follower outside the copy set is dropped. */
#define LAG_BYTES_MAX (64u << 20)

/** Returns the size of the changes that a follower has not confirmed. */
static inline uint64_t remote_lag_bytes(const struct remote_copy *remote)
{
	return remote->sent_bytes - remote->stored_bytes;
}

/** Returns true if a follower has confirmed a position in this session, and so has a whole copy. */
static inline bool remote_has_position(const struct remote_copy *remote)
{
	return remote->sequence > 0;
}

/** Returns true if the dispatcher waits for a follower's refill, or for a confirmation. */
static inline bool remote_is_awaited(const struct remote_copy *remote)
{
	return !remote_has_position(remote) || remote_lag_bytes(remote) > 0;
}

/**
 * Returns true if a follower takes no new messages until the follower's checkpoint has caught up.
 */
static inline bool remote_is_behind(const struct remote_copy *remote)
{
	return remote->flags & STORED_BEHIND;
}

/** Returns the follower on a node, or NULL. */
struct remote_copy *remote_find(struct leader *leader, uint64_t node);

/** Adds a follower without a session, unless the node is this node, is known, or finds no space. */
void remote_add(struct durable_queue *dq, uint64_t node);

/** Changes the state of a session, and asserts that the transition is allowed. */
void remote_set_state(struct remote_copy *remote, enum remote_state state);

/** Returns true if commits wait for some copy on a follower's node. */
bool remote_node_is_required(const struct durable_queue *dq, const struct remote_copy *remote);

/**
 * Returns true if commits wait for the very copy that a follower has, as far as the leader knows.
 */
bool remote_is_required(const struct durable_queue *dq, const struct remote_copy *remote);

/** Returns true if a follower is unreachable, or has kept the dispatcher waiting for too long. */
bool remote_is_slow(const struct durable_queue *dq, const struct remote_copy *remote);

/** Returns true if a follower has the copy that the record names, and is not slow. */
bool remote_is_sound(const struct durable_queue *dq, const struct remote_copy *remote);

/** Returns true if a follower is sound, and has confirmed a position. */
bool remote_is_in_sync(const struct durable_queue *dq, const struct remote_copy *remote);

/** Returns true if the queue is on disk, and a follower has reported that its disk is full. */
bool remote_is_full(const struct durable_queue *dq, const struct remote_copy *remote);

/**
 * Returns true if the queue is on disk, and a follower's disk is full or much slower than others.
 */
bool remote_is_impaired(const struct durable_queue *dq, const struct remote_copy *remote);

/** Returns true if a follower is neither impaired nor about to stop. */
bool remote_is_fit(const struct durable_queue *dq, const struct remote_copy *remote);

/** Returns true if an impaired copy must leave the copy set, or stay outside. */
bool remote_is_shunned(const struct durable_queue *dq, const struct remote_copy *remote);

/** Returns true if the sound copies, with the dispatcher's, are at least min_copies. */
bool remotes_are_enough(const struct durable_queue *dq);

/** Returns true if a node outside the copy set has accepted a copy, and is not shunned. */
bool remotes_have_recruit(const struct durable_queue *dq);

/** Returns the best follower that could take the queue from the dispatcher, or NULL. */
const struct remote_copy *remotes_successor(const struct durable_queue *dq);

/**
 * Returns true if a member of the copy set is a successor, or will be one when it has caught up. A
 * member that stays slow leaves the set or stalls the queue, so a wait for that member ends.
 */
bool remotes_expect_successor(const struct durable_queue *dq);

/** Gives the queue a step when the next follower becomes slow, which no frame announces. */
void remotes_wake_when_slow(struct durable_queue *dq);

/**
 * Notes when the stream to a slow follower has last moved, if the queue's changes had to wait
 * there. Such a follower may be replaced by a faster one, but has not failed.
 */
void remotes_note_transit(struct durable_queue *dq);

/** Starts the sessions that are due, and gives up those that have got no answer. */
void remotes_open(struct durable_queue *dq);

/** Ends a session without telling the follower. The next one starts after `wait_ns`. */
void remote_reset(struct durable_queue *dq, struct remote_copy *remote, uint64_t wait_ns);

/** Ends a session, and tells the follower. */
void remote_close(struct durable_queue *dq, struct remote_copy *remote);

/** Sends signed changes, which the follower applies as a whole. */
void remote_send(
	struct durable_queue *dq, struct remote_copy *remote, const struct change_list *list);

/** Tells the followers what a takeover needs, if that has changed much since their last batch. */
void remotes_announce_state(struct durable_queue *dq);

/** Handles DURABLE_REFUSE. */
void remote_on_refusal(
	struct durable_queue *dq, struct remote_copy *remote, const struct durable_refuse *frame);

/** Handles DURABLE_STORED. Returns false if the follower reports what it was never sent. */
bool remote_on_report(
	struct durable_queue *dq, struct remote_copy *remote, const struct durable_stored *frame);
