/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The counts of a pool's members by their health. See pool_health.h.
 *
 * Terms (lib/queue/state.h defines the general ones):
 * - pool: the consumers with the same filter, capabilities and consumer group.
 * - excluded: held or ejected; see health.h.
 */

#include <queue/schedule/pool_health.h>
#include <queue/state.h>

void pool_health_init(struct pool_health *p)
{
	rp_list_init(&p->held);
	rp_list_init(&p->ejected);
}

enum pool_role pool_role_of(const struct consumer *c)
{
	if (health_is_excluded(&c->health))
		return ROLE_EXCLUDED;
	if (c->state != CONSUMER_ACTIVE || !consumer_wants_messages(c))
		return ROLE_ABSENT;
	return c->health.is_failing ? ROLE_FAILING : ROLE_SOUND;
}

bool pool_health_is_overdrawn(const struct pool_health *p)
{
	uint32_t serving = p->members[ROLE_SOUND] + p->members[ROLE_FAILING];

	if (p->members[ROLE_EXCLUDED] == 0)
		return false;
	return p->members[ROLE_SOUND] == 0 || p->members[ROLE_EXCLUDED] > serving;
}

bool pool_health_can_spare(const struct consumer *c)
{
	struct pool_health after = c->pool->health;

	after.members[c->health.role]--;
	after.members[ROLE_EXCLUDED]++;
	return !pool_health_is_overdrawn(&after);
}

/*
 * Makes the timer of one excluded member fire if a pool is overdrawn. That member's return calls
 * this function again. A held member goes first, because less is known against it.
 */
static void recall_if_overdrawn(struct rp_queues *qs, struct pool_health *p)
{
	const struct rp_list *list = rp_list_empty(&p->held) ? &p->ejected : &p->held;
	struct health *first;

	if (!pool_health_is_overdrawn(p))
		return;
	first = rp_list_entry(list->next, struct health, link);
	queue_timer_by(qs, &first->timer, qs->now_ns);
}

void pool_health_add(struct consumer *c)
{
	struct pool_health *p = &c->pool->health;
	struct health *h = &c->health;

	h->role = pool_role_of(c);
	p->members[h->role]++;
	if (h->state == HEALTH_HELD)
		rp_list_push_back(&p->held, &h->link);
	else if (h->state == HEALTH_EJECTED)
		rp_list_push_back(&p->ejected, &h->link);
	if (h->times.count > 0) {
		p->mean_count++;
		p->mean_sum_ns += h->times.mean_ns;
	}
	recall_if_overdrawn(c->owner->qs, p);
}

/* Undoes pool_health_add(). */
static void uncount(struct consumer *c)
{
	struct pool_health *p = &c->pool->health;
	struct health *h = &c->health;

	p->members[h->role]--;
	rp_list_unlink(&h->link);
	if (h->times.count > 0) {
		p->mean_count--;
		p->mean_sum_ns -= h->times.mean_ns;
	}
}

void pool_health_remove(struct consumer *c)
{
	uncount(c);
	recall_if_overdrawn(c->owner->qs, &c->pool->health);
}

RP_NOINLINE void pool_health_update(struct consumer *c)
{
	if (!c->pool)
		return;
	uncount(c);
	pool_health_add(c);
}
