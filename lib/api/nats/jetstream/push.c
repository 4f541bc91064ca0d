/* SPDX-License-Identifier: Apache-2.0 */

/* Binds subscriptions to push consumers. See push_priv.h. */

#include <api/nats/definitions/catalog_priv.h>
#include <api/nats/jetstream/pull_priv.h>
#include <api/nats/jetstream/push_priv.h>

static void bind_inbox(struct nats_inbox *inbox, struct nats_definition *d)
{
	struct rp_nats *nats = inbox->conn->nats;
	const struct rp_list *n;

	nats->budget -= 1024;
	rp_list_foreach (n, &inbox->pulls) {
		if (rp_list_entry(n, struct nats_pull, by_inbox)->group->definition == d)
			return;
	}
	if (inbox->conn->state < CONN_PARTING && nats_catalog_consumer(nats, nats_span(d->key)))
		nats_pull_forever(inbox, d);
}

void nats_push_subscribed(struct rp_nats_conn *conn)
{
	struct nats_inbox *inbox = rp_list_entry(conn->inboxes.prev, struct nats_inbox, link);
	struct rp_hmap_node *n;

	nats_foreach_key (
		n, &conn->nats->consumers_by_subject, inbox->interest->set->by_subject.key)
		bind_inbox(inbox, RP_CONTAINER_OF(n, struct nats_definition, presence.by_subject));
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
	struct rp_list *link;

	while (nats->budget > 0 && (link = rp_list_pop_front(&nats->unbound))) {
		struct nats_definition *d =
			rp_list_entry(link, struct nats_definition, presence.unbound);
		struct rp_hmap_node *n;

		nats->budget -= 128;
		nats_foreach_key (n, &nats->interests.sets_by_subject, d->presence.by_subject.key)
			bind_set(RP_CONTAINER_OF(n, struct nats_set, by_subject), d);
	}
}
