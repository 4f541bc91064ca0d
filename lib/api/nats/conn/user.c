/* SPDX-License-Identifier: Apache-2.0 */

/* Keeps a record for each user of a shard. See user_priv.h. */

#include <api/nats/conn/user_priv.h>
#include <base/util/alloc.h>

/* Keeps the hash of a user's name apart from that of an address with the same bytes. */
#define NAME_KEYS 1

/* Returns a new record with one reference. */
static struct nats_user *user_new(struct rp_nats *nats, uint64_t id, struct rp_span name)
{
	struct nats_user *user = rp_zalloc(sizeof(*user) + name.length + 1);

	user->id = id;
	user->references = 1;
	rp_span_write((uint8_t *)user->name, name);
	rp_hmap_add(&nats->users.by_id, &user->by_id, id);
	return user;
}

/* Finds or creates a record, and returns a reference. */
static struct nats_user *user_open(struct rp_nats *nats, uint64_t id, struct rp_span name)
{
	struct rp_hmap_node *n = rp_hmap_find(&nats->users.by_id, id);

	if (n)
		return nats_user_ref(RP_CONTAINER_OF(n, struct nats_user, by_id));
	return user_new(nats, id, name);
}

void nats_user_unref(struct rp_nats *nats, struct nats_user *user)
{
	user->references--;
	if (user->references > 0)
		return;
	rp_hmap_remove(&nats->users.by_id, &user->by_id);
	free(user);
}

void nats_users_init(struct rp_nats *nats)
{
	nats->users.anonymous = user_new(nats, /* id= */ 0, SPAN(""));
}

void nats_users_free(struct rp_nats *nats)
{
	nats_user_unref(nats, nats->users.anonymous);
	rp_hmap_free(&nats->users.by_id);
}

void nats_user_conn_init(struct rp_nats_conn *conn)
{
	conn->user = nats_user_ref(conn->nats->users.anonymous);
}

void nats_user_log_in(struct rp_nats_conn *conn)
{
	struct rp_nats *nats = conn->nats;
	struct rp_span name = nats_span(rp_rights_user(conn->client.rights));
	uint64_t id = conn->client.source_id;

	if (name.length > 0)
		id = rp_hash_more(&nats->config.node->hash_key, NAME_KEYS, name.data, name.length);
	else
		name = nats_client_host(&conn->client);
	nats_user_unref(nats, conn->user);
	conn->user = user_open(nats, id, name);
}

void nats_user_conn_free(struct rp_nats_conn *conn)
{
	nats_user_unref(conn->nats, conn->user);
}
