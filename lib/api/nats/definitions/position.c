/* SPDX-License-Identifier: Apache-2.0 */

/* Keeps the sequence of a push consumer across a reconnect. See position_priv.h. */

#include <api/nats/definitions/catalog_priv.h>
#include <api/nats/definitions/position_priv.h>
#include <api/nats/mesh/relay_priv.h>

/* A cost in the units of rp_nats.budget. */
#define BINDING_UPDATE_COST 4

/* Tells a consumer from an earlier consumer with the same name. */
static uint64_t creation_hash(const struct nats_definition *d)
{
	return nats_public_hash(nats_span(nats_string(d->record, "created")));
}

/* Makes `position` the one from which the consumer's new subscriptions on this shard continue. */
static void adopt(struct rp_nats *nats, struct nats_definition *d, struct nats_position position)
{
	struct rp_list *n;

	d->position = position;
	/* The client may have subscribed again before the end of its old connection was noticed. */
	rp_list_foreach (n, &d->bindings) {
		struct nats_binding *binding = rp_list_entry(n, struct nats_binding, link);

		nats->budget -= BINDING_UPDATE_COST;
		binding->ops->on_position(binding, position);
	}
}

void nats_position_announce(
	struct rp_nats *nats, struct nats_definition *d, struct nats_position position)
{
	const struct nats_message names = {.subject = d->stream, .queue = d->consumer};
	/* The position travels as the removal of the interest 0, which older nodes ignore. */
	struct nats_record r = {.type = RECORD_REMOVE};

	r.position = (struct record_position){
		.created = creation_hash(d),
		.sequence = position.sequence,
		.message_id = position.id,
	};
	nats_relay_announce(nats, &r, &names);
	adopt(nats, d, position);
}

void nats_position_apply(
	struct rp_nats *nats, const struct nats_record *r, const struct nats_message *m)
{
	uint8_t key[2 * UINT8_MAX + 1];
	uint8_t *end = rp_span_write(key, m->subject);
	struct nats_definition *d;

	*end++ = '.';
	end = rp_span_write(end, m->queue);
	d = nats_catalog_consumer(nats, nats_span_between(key, end));
	/* The announcement may concern an earlier consumer with the same name. */
	if (!d || !nats_is_push(d) || creation_hash(d) != r->position.created)
		return;
	adopt(nats, d, (struct nats_position){r->position.sequence, r->position.message_id});
}
