/* SPDX-License-Identifier: Apache-2.0 */

/* The recent removals of queues. See removal.h. */

#include <queue/relay/relay_priv.h>
#include <queue/relay/removal.h>

#define REMOVALS_MAX 4096
/* A larger age in a frame is not plausible, and must not be taken for RP_NEVER. */
#define REMOVAL_AGE_NS_MAX (1ull << 61)

static struct removal *removal_find(const struct rp_queues *qs, struct rp_span name)
{
	uint64_t key = rp_hash(&qs->config.hash_key, name.data, name.length);
	struct rp_hmap_node *n = rp_hmap_find(&qs->removals_by_name, key);
	struct removal *r;

	if (!n)
		return NULL;
	r = RP_CONTAINER_OF(n, struct removal, by_name);
	return rp_span_equal((struct rp_span){r->name, r->name_bytes}, name) ? r : NULL;
}

static struct removal *removal_oldest(const struct rp_queues *qs)
{
	return rp_list_empty(&qs->removals)
		       ? NULL
		       : rp_list_entry(qs->removals.next, struct removal, link);
}

static void removal_free(struct rp_queues *qs, struct removal *r)
{
	rp_list_remove(&r->link);
	rp_hmap_remove(&qs->removals_by_name, &r->by_name);
	memory_free(&qs->memory, r, sizeof(*r) + r->name_bytes);
}

/*
 * Remembers the removal of a queue for the nodes that may have missed it. The new record replaces
 * an earlier one of the same queue, or else the oldest one if the table is full.
 */
static struct removal *removal_new(
	struct rp_queues *qs, struct rp_span name, struct frame_removed when)
{
	struct removal *r = removal_find(qs, name);

	if (r)
		removal_free(qs, r);
	else if (qs->removals_by_name.count == REMOVALS_MAX)
		removal_free(qs, removal_oldest(qs));
	r = memory_alloc(&qs->memory, sizeof(*r) + name.length);
	*r = (struct removal){.wall_ns = when.wall_ns,
		.at_ns = qs->now_ns - when.age_ns,
		.learned_ns = qs->now_ns,
		.name_bytes = (uint8_t)name.length};
	rp_span_write(r->name, name);
	rp_list_push_back(&qs->removals, &r->link);
	rp_hmap_add(&qs->removals_by_name, &r->by_name,
		rp_hash(&qs->config.hash_key, name.data, name.length));
	/* The sweep forgets the removal when it is obsolete. */
	sweep_soon(qs);
	return r;
}

/* Sends a removal to a peer, unless the zone policy keeps the queue from that peer. */
static void removal_send(struct rp_queues *qs, const struct removal *r, uint64_t node)
{
	const struct rp_span name = {r->name, r->name_bytes};
	struct frame_removed *out;

	if (qs->zones && qs->ops->isolated(qs->ctx, name, node))
		return;
	out = frame_send_raw(qs, node, rp_queue_hash(name.data, name.length), FRAME_REMOVED, 0,
		name, sizeof(*out));
	*out = (struct frame_removed){.wall_ns = r->wall_ns, .age_ns = qs->now_ns - r->at_ns};
}

void removal_note(struct rp_queues *qs, struct rp_span name)
{
	removal_new(qs, name, (struct frame_removed){qs->now_ns + (uint64_t)qs->wall_offset_ns});
}

void removal_add(struct rp_queues *qs, struct rp_span name)
{
	const struct removal *r;

	removal_note(qs, name);
	r = removal_find(qs, name);
	for (uint32_t i = 0; i < qs->peer_count; i++) {
		if (qs->peers[i].reachable)
			removal_send(qs, r, qs->peers[i].node);
	}
}

uint64_t removal_on_frame(struct rp_queues *qs, const struct frame *f)
{
	struct frame_removed when = *(const struct frame_removed *)f->fixed;
	int64_t wall_age_ns = (int64_t)(qs->now_ns + (uint64_t)qs->wall_offset_ns - when.wall_ns);
	const struct removal *known = removal_find(qs, f->name);

	/* The wall time identifies a removal, which several peers may report. */
	if (known && known->wall_ns >= when.wall_ns)
		return RP_NEVER;
	/*
	 * The frame's age omits the time in transit, and the wall clocks may differ. With the
	 * larger age, a later message is dropped only if the frame was delayed and this clock is
	 * behind.
	 */
	when.age_ns = RP_MAX(when.age_ns, (uint64_t)RP_MAX(wall_age_ns, 0));
	if (when.age_ns > REMOVAL_AGE_NS_MAX)
		return RP_NEVER;
	removal_new(qs, f->name, when);
	return when.age_ns;
}

uint64_t removal_age_ns(const struct rp_queues *qs, struct rp_span name)
{
	const struct removal *r = removal_find(qs, name);

	return r ? qs->now_ns - r->at_ns : RP_NEVER;
}

/* Returns true if no node can have missed a removal any longer. */
static bool removal_is_obsolete(const struct rp_queues *qs, const struct removal *r)
{
	/* A partition takes dead_after_ns to be noticed. */
	return qs->split_left_ns == 0 && qs->now_ns - r->learned_ns > 2 * qs->config.dead_after_ns;
}

void removals_step(struct rp_queues *qs)
{
	const struct rp_list *n;

	for (struct peer *p = qs->peers; p < qs->peers + qs->peer_count; p++) {
		if (!p->reachable || p->knows_removals)
			continue;
		p->knows_removals = true;
		rp_list_foreach (n, &qs->removals)
			removal_send(qs, rp_list_entry(n, struct removal, link), p->node);
	}
	for (struct removal *r = removal_oldest(qs); r; r = removal_oldest(qs)) {
		if (!removal_is_obsolete(qs, r)) {
			sweep_soon(qs);
			return;
		}
		removal_free(qs, r);
	}
}

void removals_fini(struct rp_queues *qs)
{
	while (removal_oldest(qs))
		removal_free(qs, removal_oldest(qs));
	rp_hmap_free(&qs->removals_by_name);
}
