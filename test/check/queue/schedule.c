/* SPDX-License-Identifier: Apache-2.0 */

/* Runs the checks of the scheduler's modules in their order, and checks that deliveries proceed. */

#include <queue/backlog/match.h>
#include <queue/backlog/reservation.h>
#include <check/queue/check_priv.h>

void schedule_inventory(struct check *c, const struct state *s)
{
	backlog_inventory(c, &s->backlog);
	check_charge_to(c, s->client_memory);
	consumer_inventory(c, s);
	check_charge_to(c, s->memory);
	check_fast(c, s);
	check_add_block(c, s->pass, sizeof(*s->pass));
	ready_inventory(c, s);
	order_inventory(c, s);
}

/* Each step fills the tallies that the later steps compare. */
void check_schedule(struct check *c, const struct state *s, uint64_t restored_id)
{
	foreach_checked (l, c, &s->ready.all, struct ready_list, link)
		check_id_heap(c, s, l);
	check_delay_heap(c, s);
	check_backlog(c, s, restored_id);
	check_consumers(c, s);
	check_ready(c, s);
	check_consumer_groups(c, s);
	check_order(c, s);
}

/* Returns true if a queue has a reason to deliver nothing now, whatever its consumers can take. */
static bool deliveries_may_wait(const struct state *s)
{
	const struct roles *r = s->queue->roles;
	const struct rp_queue_policy *policy = s->policy;

	/* A step is due, or follows the end of a congestion or of a missed removal. */
	if ((r->woken && !rp_list_empty(&r->work)) || r->missed_removals > 0)
		return true;
	if (policy->paused || policy->rate_limit || backlog_awaits_confirmations(s))
		return true;
	/* A job may avoid the idle workers, or wait for the record of its reply queue. */
	if (s->qs->paths.count > 0 && s->backlog.job_count > 0)
		return true;
	/* The next message may be on its way from the disk, and must not be overtaken. */
	if (s->backlog.log.pager)
		return true;
	/* A timer retries whatever has lacked memory. */
	if (s->backlog.entries[ENTRY_ASSIGNED] >= DELIVERIES_MIN && rp_wheel_armed(&r->timer.node))
		return true;
	return s->backlog.match_paused || match_is_pending(s);
}

/* Returns true if a list has a message that any consumer whose filter fits may take now. */
static bool list_is_deliverable(const struct state *s, const struct ready_list *l)
{
	struct rp_meta needs;

	/* A timer retries the tasks that wait for outcomes to leave. */
	if (l->is_blocked && rp_wheel_armed(&s->queue->roles->timer.node))
		return false;
	/*
	 * The list is starved of memory, is not linked yet, or waits for a delay, a review or
	 * a trial.
	 */
	if (l->starved || l->awaits_trial || !rp_list_empty(&l->work))
		return false;
	if (l == &s->ready.log) {
		/* Expired messages stay in the log while the dead-letter queue is behind. */
		if (s->pools.filters || s->policy->ttl_ns || s->policy->delay_ns)
			return false;
		return s->backlog.ready > s->ready.listed_count;
	}
	if (l->group && s->policy->group_limit)
		return false;
	return l->count > 0 && l->rejector_bytes == 0 && !ready_needs(l, &needs);
}

/* Returns true if a pool has a member with some credit that is not just a last resort. */
static bool has_serving_member(struct check *c, const struct pool *p, enum credit credit)
{
	foreach_checked (member, c, &p->with_credit[credit], struct consumer, in_line) {
		if (!health_is_excluded(&member->health))
			return true;
	}
	return false;
}

/*
 * Checks that no pool of a set has an idle consumer that could take a message of the deliverable
 * list `l`. Such a consumer would mean that the engine has missed a wakeup.
 */
static void check_pools_are_busy(
	struct check *c, const struct pool_set *set, const struct ready_list *l)
{
	foreach_checked (p, c, &set->all, struct pool, sibling) {
		bool has_credit = has_serving_member(c, p, CREDIT_ANY);

		if (l->rank.level >= LEVEL_PLAIN && has_serving_member(c, p, CREDIT_PLAIN))
			has_credit = true;
		/* A consumer group may be restricted to the higher levels. */
		if (p->group && group_level(p->group) > l->rank.level)
			has_credit = false;
		CHECK(c, !has_credit,
			"a queue with a ready message and an idle consumer is due for a step: the list has level %d, from message %" PRIu64,
			l->rank.level, l->rank.id);
	}
}

void check_progress(struct check *c, const struct state *s)
{
	if (deliveries_may_wait(s))
		return;
	foreach_checked (l, c, &s->ready.all, struct ready_list, link) {
		if (!list_is_deliverable(s, l))
			continue;
		check_pools_are_busy(c, &s->pools.unfiltered, l);
		for (uint32_t i = 0; i < filter_count_of(l); i++)
			check_pools_are_busy(c, &filter_at(l, i)->pools, l);
	}
}
