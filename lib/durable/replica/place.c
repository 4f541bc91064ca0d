/* SPDX-License-Identifier: Apache-2.0 */

/* What a shard knows about the nodes' places (placement.h), and the choice of a node for a copy. */

#include <durable/durable_priv.h>

static struct rp_durable_place place_of(const struct rp_durable *d, uint64_t node)
{
	for (uint32_t i = 0; i < d->settings.node_count; i++) {
		if (d->settings.nodes[i] == node)
			return d->settings.places[i];
	}
	return (struct rp_durable_place){0};
}

bool place_has(const struct rp_durable *d, uint64_t node, uint32_t flags)
{
	return place_of(d, node).flags & flags;
}

bool place_is_impaired(const struct durable_queue *dq, uint64_t node)
{
	return dq->record.storage.durability == RP_QUEUE_DISK &&
	       place_has(dq->d, node, RP_PLACE_SLOW | RP_PLACE_FULL);
}

/* Returns the index of a node among the present and the former copies, or `storage.copies`. */
static unsigned desc_of(const struct rp_durable_record *r, uint64_t node)
{
	unsigned i = 0;

	while (i < r->storage.copies && r->copy_set[i].node != node)
		i++;
	return i;
}

void place_keep_former(const struct durable_queue *dq, struct rp_durable_record *next)
{
	const struct rp_durable_record *old = &dq->record;
	unsigned used = next->count;

	memset(next->copy_set + used, 0,
		(RP_DURABLE_COPIES_MAX - used) * sizeof(next->copy_set[0]));
	/* The awaited nodes come first, because not all former copies may fit. */
	for (unsigned pass = 0; pass < 2; pass++) {
		for (unsigned i = 0; i < old->storage.copies && used < next->storage.copies; i++) {
			uint64_t node = old->copy_set[i].node;

			if (node && desc_of(next, node) == next->storage.copies &&
				(pass > 0 || place_has(dq->d, node, RP_PLACE_AWAITED)))
				next->copy_set[used++].node = node;
		}
	}
}

unsigned place_count_awaited(const struct durable_queue *dq, const uint64_t *nodes, unsigned count)
{
	const struct rp_durable_record *r = &dq->record;
	unsigned awaited = 0;

	for (unsigned i = 0; i < r->storage.copies; i++) {
		uint64_t node = r->copy_set[i].node;
		bool is_new = desc_of(r, node) == i;

		for (unsigned k = 0; k < count; k++)
			is_new &= nodes[k] != node;
		awaited += is_new && place_has(dq->d, node, RP_PLACE_AWAITED);
	}
	return awaited;
}

bool place_is_former(const struct durable_queue *dq, uint64_t node)
{
	return desc_of(&dq->record, node) < dq->record.storage.copies;
}

bool place_is_reserved(const struct durable_queue *dq)
{
	const struct rp_durable_record *r = &dq->record;
	uint64_t nodes[RP_DURABLE_COPIES_MAX];

	for (unsigned i = 0; i < r->count; i++)
		nodes[i] = r->copy_set[i].node;
	return !place_is_former(dq, self_of(dq)) &&
	       r->count + place_count_awaited(dq, nodes, r->count) >= r->storage.copies;
}

uint64_t place_cost(
	const struct durable_queue *dq, uint32_t index, const uint64_t *nodes, unsigned count)
{
	const struct rp_durable_settings *s = &dq->d->settings;
	uint64_t node = s->nodes[index], mates = 0;
	struct rp_rand mix = {node ^ queue_hash(dq->q)};
	bool is_unfit = place_is_impaired(dq, node) || (s->places[index].flags & RP_PLACE_STOPPING);

	for (unsigned i = 0; i < count && s->places[index].rack; i++)
		mates += place_of(dq->d, nodes[i]).rack == s->places[index].rack;
	/* A former copy has most of the messages already. */
	return (uint64_t)is_unfit << 62 | (uint64_t)!place_is_former(dq, node) << 61 | mates << 56 |
	       (uint64_t)s->loads[index] << 16 | rp_rand_u64(&mix) >> 48;
}
