/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Binds subscriptions to push consumers. See push_priv.h.
 *
 * Terms:
 * - inbox: a client's NATS subscription.
 * - set: the subscriptions of all shards to one subject in one queue group.
 * - unbound consumer: a new or changed one whose existing subscriptions have yet to be bound.
 */

#include <api/nats/definitions/catalog_priv.h>
#include <api/nats/definitions/presence_priv.h>
#include <api/nats/jetstream/pull_priv.h>
#include <api/nats/jetstream/push_priv.h>
#include <api/nats/mesh/interest_priv.h>

/* Costs in the units of rp_nats.budget. */
#define BIND_COST 1024
#define SET_SEARCH_COST 128

static void bind_inbox(struct nats_inbox *inbox, struct nats_definition *d)
{
	struct rp_nats *nats = inbox->conn->nats;

	nats->budget -= BIND_COST;
	if (nats_inbox_is_bound(inbox, d) || inbox->conn->state >= CONN_PARTING)
		return;
	/* A consumer without its stream serves nobody. */
	if (nats_catalog_consumer(nats, nats_span(d->key)))
		nats_pull_forever(inbox, d);
}

void nats_push_subscribed(struct rp_nats_conn *conn)
{
	struct nats_inbox *inbox = rp_list_entry(conn->core.inboxes.prev, struct nats_inbox, link);
	struct rp_hmap_node *n;

	/* Only consumers watch sets. */
	nats_foreach_key (
		n, &conn->nats->mesh.interests.watches, inbox->interest->set->by_subject.key)
		bind_inbox(inbox,
			RP_CONTAINER_OF(n, struct nats_definition, presence.watch.by_subject));
}

static void bind_set(struct nats_set *set, struct nats_definition *d)
{
	struct rp_list *i, *n;

	/* The interests of other shards have no inboxes. */
	rp_list_foreach (i, &set->interests) {
		rp_list_foreach (n, &rp_list_entry(i, struct nats_interest, by_set)->inboxes)
			bind_inbox(rp_list_entry(n, struct nats_inbox, by_interest), d);
	}
}

void nats_push_step(struct rp_nats *nats)
{
	while (nats->budget > 0) {
		struct nats_definition *d = nats_presence_take_unbound(nats);
		struct rp_hmap_node *n;

		if (!d)
			return;
		nats->budget -= SET_SEARCH_COST;
		nats_foreach_key (n, &nats->mesh.interests.sets_by_subject, nats_presence_key(d))
			bind_set(RP_CONTAINER_OF(n, struct nats_set, by_subject), d);
	}
}
