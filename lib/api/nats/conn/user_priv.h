/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The users of a shard's listener. The rules that divide shared resources compare users and never
 * connections, of which a user can have any number.
 *
 * A user is the name of a login. While authentication is disabled, a user is a source address.
 * Every connection belongs to exactly one user from its creation until it is freed. All connections
 * that have not logged in belong to nats_shard_users.anonymous.
 */

#include <api/nats/listener_priv.h>

/** Prepares the users of a new listener. */
void nats_users_init(struct rp_nats *nats);

/** Frees the table of a listener, in which only the anonymous user may be left. */
void nats_users_free(struct rp_nats *nats);

/** Returns the record with a nats_user.id, or NULL. */
static inline struct nats_user *nats_user_find(const struct rp_nats *nats, uint64_t id)
{
	struct rp_hmap_node *n = rp_hmap_find(&nats->users.by_id, id);

	return n ? RP_CONTAINER_OF(n, struct nats_user, by_id) : NULL;
}

/** Adds a reference, which keeps the record of a user without connections. Returns `user`. */
static inline struct nats_user *nats_user_ref(struct nats_user *user)
{
	user->references++;
	return user;
}

/** Releases a reference. The last one frees the record. */
void nats_user_unref(struct rp_nats *nats, struct nats_user *user);

/** Returns the user for a member of nats_user.shares. */
static inline struct nats_user *nats_user_of_share(struct rp_share *share, enum rp_nats_limit limit)
{
	return RP_CONTAINER_OF(share - limit, struct nats_user, shares[0]);
}

/** Gives a new connection to the anonymous user. */
void nats_user_conn_init(struct rp_nats_conn *conn);

/** Moves a connection, with its memory, to the user of nats_client.rights. */
void nats_user_log_in(struct rp_nats_conn *conn);

/** Takes a connection that is being freed from its user. */
void nats_user_conn_free(struct rp_nats_conn *conn);
