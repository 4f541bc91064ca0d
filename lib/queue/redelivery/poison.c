/* SPDX-License-Identifier: Apache-2.0 */

/* Decides when a culprit yields, and when it is parked. See poison.h. */

#include <queue/backlog/history.h>
#include <queue/ready/pool.h>
#include <queue/redelivery/poison.h>
#include <queue/state.h>

bool poison_is_proven(const struct consumer *c, const struct entry *e)
{
	bool is_jetstream = c->settings.pull || c->settings.group.length > 0;
	bool is_in_strict_order = e->message_group && e->owner->policy->group_limit == 1;

	if (is_jetstream || is_in_strict_order)
		return false;
	return entry_blame_at(e, c->acks_at_loss) == BLAME_OTHERS_SUCCEED;
}

bool poison_must_yield(const struct entry *e)
{
	struct state *s = e->owner;
	struct rp_message m;
	struct log_ref r;

	if (e->state != ENTRY_DELAYED || entry_blame_at(e, s->backlog.acks) != BLAME_UNPROVEN)
		return false;
	/* The members of a consumer group have credit only now and then, so the backoff must do. */
	if (entry_group(e) || backlog_ready(s) == 0)
		return false;
	/* A consumer that stays idle can take none of the ready messages. */
	r = entry_ref(e);
	m = log_summary(&r);
	return !pools_have_idle_consumer(s, &m);
}
