/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The shard's copy of what every shard of the cluster wants to receive.
 *
 * An interest stands for one member of a queue group, or for all other subscriptions that one user
 * has to one pattern on one shard. The interests with the same pattern and queue group form a set,
 * and the sets are the entries of a subject tree. Each shard announces its own interests to all
 * other shards, and announces them again to a peer whose stream has been reset.
 */

#include <api/nats/mesh/relay_priv.h>

/** Prepares the table of a new listener, after nats_relay_init(). */
void nats_interests_init(struct rp_nats *nats);

/** Frees the table after all subscriptions have ended. */
void nats_interests_free(struct rp_nats *nats);

/** Returns the memory that an interest needs at most. */
size_t nats_interest_bytes(struct rp_span pattern, struct rp_span queue);

/** Returns the interest to which a new subscription of a connection belongs, and announces it. */
struct nats_interest *nats_interest_open(
	struct rp_nats_conn *conn, struct rp_span pattern, struct rp_span queue);

/** Returns this shard's interest for a marker (presence_priv.h), and announces it. */
struct nats_interest *nats_interest_mark(struct rp_nats *nats, struct rp_span subject);

/** Returns the key that the sets of all users with this pattern and queue group share. */
uint64_t nats_set_key(
	const struct rp_nats *nats, struct rp_span pattern, struct rp_span queue, bool is_marker);

/** Withdraws an interest of this shard whose last subscription has ended. */
void nats_interest_retire(struct rp_nats *nats, struct nats_interest *interest);

/** Announces an interest of this shard to one peer, or to all other shards if `peer` is NULL. */
void nats_interest_announce(
	struct rp_nats *nats, struct nats_peer *peer, const struct nats_interest *interest);

/** Returns an interest by its shard and its id, or NULL. */
struct nats_interest *nats_interest_find(
	const struct rp_nats *nats, const struct nats_origin *shard, uint64_t id);

/** Returns this shard's interest for a user's subscriptions outside of queue groups, or NULL. */
struct nats_interest *nats_interest_at(
	const struct rp_nats *nats, const struct nats_branch *branch, uint64_t user);

/** Returns a shard by the result of nats_address_id(), or NULL. */
struct nats_origin *nats_origin_find(const struct rp_nats *nats, uint64_t id);

/** Executes RECORD_HELLO, RECORD_ADD, RECORD_REMOVE or RECORD_FORGET. No fan-out may be open. */
void nats_interests_apply(
	struct rp_nats *nats, const struct nats_record *r, const struct nats_message *m);

/** Frees retired interests and announces interests to peers, within rp_nats.budget. No fan-out may
 * be open. */
void nats_interests_step(struct rp_nats *nats);
