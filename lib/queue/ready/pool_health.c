/* SPDX-License-Identifier: Apache-2.0 */

/* The counts of the members of pools and teams by their health. See pool_health.h. */

#include <queue/ready/pool_health.h>
#include <queue/state.h>

void team_init(struct team *t)
{
	rp_list_init(&t->held);
	rp_list_init(&t->ejected);
}

enum pool_role pool_role_of(const struct consumer *c)
{
	if (health_is_excluded(&c->health))
		return ROLE_EXCLUDED;
	if (!consumer_is_judged(c))
		return ROLE_ABSENT;
	if (c->state != CONSUMER_ACTIVE || !consumer_wants_messages(c))
		return ROLE_ABSENT;
	return c->health.is_failing ? ROLE_FAILING : ROLE_SOUND;
}

bool team_is_overdrawn(const struct team *t)
{
	if (t->members[ROLE_EXCLUDED] == 0)
		return false;
	return t->members[ROLE_SOUND] == 0 || t->members[ROLE_EXCLUDED] > team_serving(t);
}

bool team_can_spare(const struct consumer *c)
{
	struct team after = *c->pool->health.team;

	after.members[c->health.role]--;
	after.members[ROLE_EXCLUDED]++;
	return !team_is_overdrawn(&after);
}

/*
 * Makes the timer of one excluded member fire if a team is overdrawn. That member's return calls
 * this function again. A held member goes first, because less is known against it.
 */
static void recall_if_overdrawn(struct rp_queues *qs, struct team *t)
{
	const struct rp_list *list = rp_list_empty(&t->held) ? &t->ejected : &t->held;
	struct health *first;

	if (!team_is_overdrawn(t))
		return;
	first = rp_list_entry(list->next, struct health, link);
	queue_timer_by(qs, &first->timer, qs->now_ns);
}

static void means_add(struct mean_sum *means, const struct worker_times *times)
{
	if (times->count == 0)
		return;
	means->count++;
	means->sum_ns += times->mean_ns;
}

static void means_remove(struct mean_sum *means, const struct worker_times *times)
{
	if (times->count == 0)
		return;
	means->count--;
	means->sum_ns -= times->mean_ns;
}

void pool_health_add(struct consumer *c)
{
	struct pool_health *p = &c->pool->health;
	struct health *h = &c->health;
	struct team *team = p->team;

	h->role = pool_role_of(c);
	team->members[h->role]++;
	if (h->role == ROLE_SOUND)
		p->sound_count++;
	if (h->state == HEALTH_HELD)
		rp_list_push_back(&team->held, &h->link);
	else if (h->state == HEALTH_EJECTED)
		rp_list_push_back(&team->ejected, &h->link);
	means_add(&p->means, &h->times);
	means_add(&team->means, &h->times);
	recall_if_overdrawn(c->owner->qs, team);
}

/* Undoes pool_health_add(). */
static void uncount(struct consumer *c)
{
	struct pool_health *p = &c->pool->health;
	struct health *h = &c->health;

	p->team->members[h->role]--;
	if (h->role == ROLE_SOUND)
		p->sound_count--;
	rp_list_unlink(&h->link);
	means_remove(&p->means, &h->times);
	means_remove(&p->team->means, &h->times);
}

void pool_health_remove(struct consumer *c)
{
	uncount(c);
	recall_if_overdrawn(c->owner->qs, c->pool->health.team);
}

void pool_health_update(struct consumer *c)
{
	if (!c->pool)
		return;
	uncount(c);
	pool_health_add(c);
}

void pool_health_count_mean(struct consumer *c, uint64_t mean_ns)
{
	const struct worker_times *t = &c->health.times;
	struct pool_health *p = &c->pool->health;

	if (t->count == 0) {
		p->means.count++;
		p->team->means.count++;
	}
	p->means.sum_ns += mean_ns - t->mean_ns;
	p->team->means.sum_ns += mean_ns - t->mean_ns;
}
