/* SPDX-License-Identifier: Apache-2.0 */

/* Charges queues to their quotas. See quota.h. */

#include <queue/dispatch/quota.h>
#include <queue/relay/subscriber.h>

enum rp_qstatus quota_admit(struct state *s, uint64_t bytes)
{
	if (!s->backlog.log.pager)
		return RP_Q_OK;
	if (rp_quota_refuses(s->policy->quota, RP_QUOTA_disk_bytes, (int64_t)bytes))
		return RP_Q_QUOTA_DISK;
	/* The quota's other queues must see the usage before this queue's next step. */
	queue_charge_disk(s->queue, s->queue->roles->disk_bytes + bytes);
	return RP_Q_OK;
}

/* Moves a queue and the queue's subscriptions to the new quota. */
static void move_charges(struct rp_queues *qs, const struct rp_catalog *old, struct queue *q)
{
	const struct rp_quota *from = rp_catalog_quota(old, queue_name(q));
	const struct rp_quota *to = quota_of(qs, queue_name(q));
	int64_t subscriptions = q->roles ? q->roles->open_count : 0;

	rp_quota_add(from, RP_QUOTA_queues, -1);
	rp_quota_add(to, RP_QUOTA_queues, 1);
	rp_quota_add(from, RP_QUOTA_consumers, -subscriptions);
	rp_quota_add(to, RP_QUOTA_consumers, subscriptions);
	if (q->roles)
		queue_renew_quota(qs, q);
}

void quota_on_change(struct rp_queues *qs, const struct rp_catalog *old)
{
	for (uint32_t i = 0; i < directory_index_count(qs); i++) {
		struct queue *q = directory_at(qs, i);

		/* No quota covers an inbox. */
		if (q && !q->is_inbox)
			move_charges(qs, old, q);
	}
}
