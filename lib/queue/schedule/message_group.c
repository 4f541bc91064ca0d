/* SPDX-License-Identifier: Apache-2.0 */

/* The lifetime and the sizes of message groups. See message_group.h. */

#include <queue/schedule/message_group.h>
#include <queue/state.h>

/* A queue may have this many groups, however full the node is. */
#define GROUPS_MIN 256
/* The number of groups that message_groups_largest() compares. */
#define COMPARED_MAX 256

struct message_group *message_group_find(const struct state *s, uint64_t digest)
{
	struct rp_hmap_node *n =
		s->message_groups ? rp_hmap_find(&s->message_groups->by_digest, digest) : NULL;

	return n ? RP_CONTAINER_OF(n, struct message_group, by_digest) : NULL;
}

static struct message_groups *message_groups_new(struct state *s)
{
	struct message_groups *all = memory_alloc(&s->qs->memory, sizeof(*all));

	/* Anyone can compute a digest, so the table needs a secret of its own. */
	all->by_digest = (struct rp_hmap){.secret = &s->qs->config.hash_key};
	for (unsigned i = 0; i < RP_ARRAY_SIZE(all->by_size); i++)
		rp_list_init(&all->by_size[i]);
	return all;
}

void message_group_name(struct state *s, struct message_group *g, struct rp_span name)
{
	if (g->name || name.length == 0)
		return;
	g->name = memcpy(memory_alloc(&s->qs->memory, name.length), name.data, name.length);
	g->name_bytes = (uint8_t)name.length;
}

struct message_group *message_group_open(struct state *s, const struct rp_schedule *schedule)
{
	struct message_group *g;

	if (!schedule->group_digest)
		return NULL;
	if (!(g = message_group_find(s, schedule->group_digest))) {
		if (!s->message_groups)
			s->message_groups = message_groups_new(s);
		g = memory_alloc(&s->qs->memory, sizeof(*g));
		*g = (struct message_group){0};
		rp_list_init(&g->lists);
		rp_list_push_back(&s->message_groups->by_size[0], &g->by_size);
		rp_hmap_add(&s->message_groups->by_digest, &g->by_digest, schedule->group_digest);
	}
	message_group_name(s, g, schedule->group);
	return g;
}

static void message_group_free_if_idle(struct state *s, struct message_group *g)
{
	struct message_groups *all = s->message_groups;

	if (g->ready > 0 || g->entries > 0)
		return;
	rp_hmap_remove(&all->by_digest, &g->by_digest);
	rp_list_remove(&g->by_size);
	memory_free(&s->qs->memory, g->name, g->name_bytes);
	memory_free(&s->qs->memory, g, sizeof(*g));
	if (all->by_digest.count > 0)
		return;
	rp_hmap_free(&all->by_digest);
	memory_free(&s->qs->memory, all, sizeof(*all));
	s->message_groups = NULL;
}

static unsigned bit_count_of(uint32_t number)
{
	return number ? 32 - (unsigned)__builtin_clz(number) : 0;
}

void message_group_count_ready(struct state *s, struct message_group *g, int delta)
{
	unsigned before = bit_count_of(g->ready);

	g->ready += (uint32_t)delta;
	if (bit_count_of(g->ready) != before) {
		rp_list_remove(&g->by_size);
		rp_list_push_front(
			&s->message_groups->by_size[bit_count_of(g->ready)], &g->by_size);
	}
	message_group_free_if_idle(s, g);
}

void message_group_drop_entry(struct state *s, struct message_group *g)
{
	g->entries--;
	message_group_free_if_idle(s, g);
}

bool message_groups_are_scarce(const struct state *s)
{
	const struct memory *m = &s->qs->memory;
	uint64_t sixteenth = __atomic_load_n(&m->budget->limit_bytes, __ATOMIC_RELAXED) / 16;

	if (!s->message_groups || s->message_groups->by_digest.count < GROUPS_MIN)
		return false;
	/* Beyond ten sixteenths, the node would count as too full for the copies of other queues.
	 */
	if (s->backlog.log.pager &&
		__atomic_load_n(&m->budget->index_bytes, __ATOMIC_RELAXED) > 9 * sixteenth)
		return true;
	/* Half of the reserve is left, so that the node's small queues keep working. */
	return !memory_fits(m, sixteenth, true);
}

RP_COLD uint32_t message_groups_largest(
	const struct state *s, const struct message_group **out, uint32_t count_max)
{
	const struct message_groups *all = s->message_groups;
	uint32_t count = 0, compared = 0;

	for (unsigned i = all ? RP_ARRAY_SIZE(all->by_size) : 0; count < count_max && i-- > 0;) {
		for (const struct rp_list *n = all->by_size[i].next;
			n != &all->by_size[i] && compared < COMPARED_MAX; n = n->next, compared++) {
			const struct message_group *g =
				rp_list_entry(n, struct message_group, by_size);
			uint32_t at = count;

			for (; at > 0 && out[at - 1]->ready < g->ready; at--) {
				if (at < count_max)
					out[at] = out[at - 1];
			}
			if (at < count_max)
				out[at] = g;
			count += count < count_max;
		}
	}
	return count;
}

bool message_group_is_full(const struct state *s, const struct message_group *g)
{
	uint32_t limit = s->policy->group_limit;

	return limit && g->unacked + (limit == 1 ? g->retrying : 0) >= limit;
}
