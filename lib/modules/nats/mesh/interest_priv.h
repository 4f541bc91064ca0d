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

#include <modules/nats/mesh/relay_priv.h>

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
 * Adds a new subscription of a connection to its interest, and announces a new interest. No visit
 * may be running.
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

/**
 * Notes that a member is chosen at the time `serial`, and moves the member to the end of the set.
 */
void nats_interest_choose(struct rp_nats *nats, struct nats_interest *member, uint64_t serial);

/** Makes the cursors of a visit follow the changes of the table, until nats_visit_resume(). */
static inline void nats_visit_pause(struct rp_nats *nats, struct nats_visit *visit)
{
	rp_list_push_back(&nats->mesh.interests.visits, &visit->link);
}

/** Undoes nats_visit_pause(). Nothing in the table may be freed while the visit runs. */
static inline void nats_visit_resume(struct nats_visit *visit)
{
	rp_list_remove(&visit->link);
}

/** Returns the interest with the key of nats_interest.by_id, or NULL if it has been freed. */
static inline struct nats_interest *nats_interest_by_key(const struct rp_nats *nats, uint64_t key)
{
	struct rp_hmap_node *n = rp_hmap_find(&nats->mesh.interests.by_id, key);

	return n ? RP_CONTAINER_OF(n, struct nats_interest, by_id) : NULL;
}

/** Returns the set with the key of nats_set.by_key, or NULL. */
static inline struct nats_set *nats_set_by_key(const struct rp_nats *nats, uint64_t key)
{
	struct rp_hmap_node *n = rp_hmap_find(&nats->mesh.interests.sets, key);

	return n ? RP_CONTAINER_OF(n, struct nats_set, by_key) : NULL;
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

/**
 * Executes a record about a shard, the shard's interests or the shard's filter. No visit may be
 * running.
 */
void nats_interests_apply(
	struct rp_nats *nats, const struct nats_record *r, const struct nats_message *m);

/**
 * Keeps messages from the member that a RECORD_REMOVE withdraws, before the record is parked. A
 * message of another user that has missed the member may return before the record is executed.
 */
void nats_interests_foresee_removal(struct rp_nats *nats, const struct nats_record *r);

/**
 * Returns true if a record that was parked at `epoch` announces something for a forgotten shard.
 */
bool nats_record_is_void(const struct rp_nats *nats, const struct nats_record *r, uint64_t epoch);

/**
 * Frees retired interests and announces interests to peers, within rp_nats.budget. No visit may
 * be running.
 */
void nats_interests_step(struct rp_nats *nats);
