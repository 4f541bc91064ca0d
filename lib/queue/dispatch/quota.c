/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Charges queues to their quotas. See quota.h.
 *
 * Terms (lib/queue/state.h defines the general ones):
 * - charge: the usage that a queue has added to its quota's counters.
 */

#include <queue/dispatch/quota.h>
#include <queue/relay/subscriber.h>

#define RECHARGE_NS RP_NS_PER_S

/* Makes `disk` bytes the charge for a queue's messages. `quota` may be NULL. */
static void charge(const struct rp_quota *quota, struct roles *r, int64_t disk)
{
	rp_quota_add(quota, RP_QUOTA_disk_bytes, disk - r->charged_disk_bytes);
	r->charged_disk_bytes = disk;
}

static int64_t disk_of(const struct state *s, uint64_t bytes)
{
	return s->backlog.log.pager ? (int64_t)bytes : 0;
}

/*
 * Brings the quota's counters up to date with the queue's stored messages. Acks do not update the
 * counters, so the queue is woken to repeat this while it has a charge.
 */
RP_NOINLINE void quota_charge_messages(struct rp_queues *qs, struct queue *q)
{
	const struct rp_quota *quota = queue_policy(qs, q)->quota;
	const struct state *s = q->roles->state;
	const struct log *log;

	if (q->roles->tenant)
		tenant_report(&qs->tenants, q->roles->tenant);
	if (!quota || !s || s->backlog.log.live == 0) {
		charge(quota, q->roles, 0);
		return;
	}
	log = &s->backlog.log;
	charge(quota, q->roles, disk_of(s, log->bytes));
	queue_wake_by(qs, q, qs->now_ns + RECHARGE_NS);
}

/*
 * Checks new messages against the quota's disk space, and charges them at once if they fit, so that
 * the quota's other queues see the usage.
 */
enum rp_qstatus quota_admit(struct state *s, uint64_t bytes)
{
	const struct rp_quota *quota = s->policy->quota;
	int64_t disk = disk_of(s, bytes);
	struct roles *r = s->queue->roles;

	/* The queue's own acks since its last step must count in its favour. */
	quota_charge_messages(s->qs, s->queue);
	if (rp_quota_refuses(quota, RP_QUOTA_disk_bytes, disk))
		return RP_Q_QUOTA_DISK;
	charge(quota, r, r->charged_disk_bytes + disk);
	queue_wake_by(s->qs, s->queue, s->qs->now_ns + RECHARGE_NS);
	return RP_Q_OK;
}

/* Moves a queue and its subscriptions to the new quota, and frees the charge for its messages. */
static void move_charges(struct rp_queues *qs, const struct rp_catalog *old, struct queue *q)
{
	const struct rp_quota *from = rp_catalog_quota(old, queue_name(q));
	const struct rp_quota *to = quota_of(qs, queue_name(q));
	int64_t subscriptions = q->roles ? q->roles->open_count : 0;

	rp_quota_add(from, RP_QUOTA_queues, -1);
	rp_quota_add(to, RP_QUOTA_queues, 1);
	rp_quota_add(from, RP_QUOTA_consumers, -subscriptions);
	rp_quota_add(to, RP_QUOTA_consumers, subscriptions);
	if (!q->roles)
		return;
	charge(from, q->roles, 0);
	queue_renew_quota(qs, q);
}

void quota_on_change(struct rp_queues *qs, const struct rp_catalog *old)
{
	for (uint32_t i = 0; i < directory_index_count(qs); i++) {
		struct queue *q = directory_at(qs, i);

		if (q)
			move_charges(qs, old, q);
	}
}
