/* SPDX-License-Identifier: Apache-2.0 */

/* Keeps the sequence of a push consumer across a reconnect. See position_priv.h. */

#include <api/nats/definitions/catalog_priv.h>
#include <api/nats/definitions/position_priv.h>
#include <api/nats/mesh/relay_priv.h>

/* Tells a consumer from an earlier consumer with the same name. */
static uint64_t creation_hash(const struct nats_definition *d)
{
	struct rp_span created = nats_span(nats_string(d->record, "created"));

	return rp_hash(&(struct rp_hash_key){{0}}, created.data, created.length);
}

static void adopt(struct rp_nats *nats, struct nats_definition *d, struct nats_position position)
{
	struct rp_list *n;

	d->position = position;
	/* The client may have subscribed again before the end of its old connection was noticed. */
	rp_list_foreach (n, &d->groups) {
		struct nats_group *g = rp_list_entry(n, struct nats_group, by_definition);

		nats->budget -= 4;
		if (nats_group_has_delivered(g))
			continue;
		g->position = position;
		g->announced_sequence = position.sequence;
	}
}

void nats_position_announce(struct nats_group *g)
{
	struct nats_definition *d = g->definition;
	struct nats_record r = {.type = RECORD_REMOVE};
	struct rp_nats *nats = g->conn->nats;

	if (!d || g->position.sequence == 0)
		return;
	r.position = (struct record_position){
		.created = creation_hash(d),
		.sequence = g->position.sequence,
		.message_id = g->position.id,
	};
	nats_relay_announce(
		nats, &r, &(struct nats_message){.subject = d->stream, .queue = d->consumer});
	g->announced_sequence = g->position.sequence;
	adopt(nats, d, g->position);
}

void nats_position_apply(
	struct rp_nats *nats, const struct nats_record *r, const struct nats_message *m)
{
	uint8_t key[2 * UINT8_MAX + 1];
	uint8_t *end = rp_span_write(key, m->subject);
	struct nats_definition *d;

	*end++ = '.';
	end = rp_span_write(end, m->queue);
	d = nats_catalog_consumer(nats, (struct rp_span){key, (size_t)(end - key)});
	if (!d || !nats_is_push(d) || creation_hash(d) != r->position.created)
		return;
	adopt(nats, d, (struct nats_position){r->position.sequence, r->position.message_id});
}
