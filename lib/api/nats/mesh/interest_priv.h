/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The shard's copy of what every shard of the cluster wants to receive.
 *
 * An interest stands for one member of a queue group, or for all other subscriptions that one user
 * has to one pattern on one shard. The interests with the same pattern and queue group form a set,
 * and the sets are the entries of a subject tree. Each shard announces its own interests to all
 * other shards, and announces them again to a peer whose stream has been reset. Peers learn of a
 * reply subscription only through a filter (reply_filter_priv.h).
 */

#include <api/nats/mesh/relay_priv.h>

/** Visits the nodes of a table that have the key `wanted`. */
#define nats_foreach_key(n, table, wanted)                            \
	for ((n) = rp_hmap_find(table, wanted); (n); (n) = (n)->next) \
		if ((n)->key == (wanted))

/** Prepares the table of a new listener, after nats_relay_init(). */
void nats_interests_init(struct rp_nats *nats);

/** Frees the table after all subscriptions have ended. */
void nats_interests_free(struct rp_nats *nats);

/** Returns the memory that an interest needs at most. */
size_t nats_interest_bytes(struct rp_span pattern, struct rp_span queue);

/** Returns true for the shard of this listener. */
static inline bool nats_is_own(const struct rp_nats *nats, const struct nats_origin *shard)
{
	return shard == nats->mesh.interests.own;
}

/** Returns the number by which all nodes know the shard of this listener. */
static inline uint64_t nats_own_id(const struct rp_nats *nats)
{
	return nats->mesh.interests.own->by_id.key;
}

/**
 * Adds a new subscription of a connection to its interest, and announces a new interest.
 *
 * @param link Becomes the subscription's place in nats_interest.inboxes.
 */
struct nats_interest *nats_interest_join(struct rp_nats_conn *conn, struct rp_span pattern,
	struct rp_span queue, struct rp_list *link);

/** Works as nats_interest_join() for a marker (definitions/presence_priv.h). */
struct nats_interest *nats_interest_mark(
	struct rp_nats *nats, struct rp_span subject, struct rp_list *link);

/** Returns the key that the sets of all users with this pattern and queue group share. */
uint64_t nats_set_key(
	const struct rp_nats *nats, struct rp_span pattern, struct rp_span queue, bool is_marker);

/** Removes a subscription or a marker. Returns true if that has withdrawn the interest. */
bool nats_interest_leave(
	struct rp_nats *nats, struct nats_interest *interest, struct rp_list *link);

/** Notes that the fan-out `serial` has chosen a member, which moves to the end of its set. */
static inline void nats_interest_choose(struct nats_interest *member, uint64_t serial)
{
	member->chosen_serial = serial;
	rp_list_remove(&member->by_set);
	rp_list_push_back(&member->set->interests, &member->by_set);
}

/**
 * Starts to watch the sets with the nats_set_key() `key`, which count as absent since `absent_ns`.
 */
void nats_watch_start(
	struct rp_nats *nats, struct nats_watch *watch, uint64_t key, uint64_t absent_ns);

/** Makes the watched sets count as absent only from now on. */
void nats_watch_restart(const struct rp_nats *nats, struct nats_watch *watch);

/** Ends a watch. */
void nats_watch_stop(struct rp_nats *nats, struct nats_watch *watch);

/** Announces an interest of this shard to a peer, or a new one to all shards for NULL. */
void nats_interest_announce(
	struct rp_nats *nats, struct nats_peer *peer, const struct nats_interest *interest);

/** Makes the peers know an interest of this shard exactly, and not just through the filter. */
void nats_interest_reveal(struct rp_nats *nats, struct nats_interest *interest);

/** Starts a walk over all subscriptions of this shard. A walk that is under way starts again. */
void nats_subscriptions_walk(struct rp_nats *nats);

/** Returns the walk's next subscription as its place in nats_interest.inboxes, or NULL. */
struct rp_list *nats_subscriptions_next(struct rp_nats *nats);

/** Returns an interest by its shard and its id, or NULL. */
struct nats_interest *nats_interest_find(
	const struct rp_nats *nats, const struct nats_origin *shard, uint64_t id);

/** Returns this shard's interest for a user's subscriptions outside of queue groups, or NULL. */
struct nats_interest *nats_interest_at(
	const struct rp_nats *nats, const struct nats_branch *branch, uint64_t user);

/** Returns a shard by the result of nats_address_id(), or NULL. */
struct nats_origin *nats_origin_find(const struct rp_nats *nats, uint64_t id);

/** Executes a record about a shard, its interests or its filter. No fan-out may be open. */
void nats_interests_apply(
	struct rp_nats *nats, const struct nats_record *r, const struct nats_message *m);

/**
 * Frees retired interests and announces interests to peers, within rp_nats.budget. No fan-out may
 * be open.
 */
void nats_interests_step(struct rp_nats *nats);
