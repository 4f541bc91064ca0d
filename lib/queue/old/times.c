/* SPDX-License-Identifier: Apache-2.0 */

/* How long messages waited and how long their offers took: of the shard, and of each queue. */

#include "trace_priv.h"

static unsigned bucket_of(uint64_t ns)
{
	uint64_t us = (ns + RP_NS_PER_US - 1) / RP_NS_PER_US;
	unsigned i = us <= 1 ? 0 : (65 - (unsigned)__builtin_clzll(us - 1)) / 2;

	return RP_MIN(i, (unsigned)RP_QUEUE_TIMES_BUCKETS - 1);
}

static void times_add(struct rp_queue_times *t, unsigned bucket, uint64_t ns)
{
	t->buckets[bucket]++;
	t->count++;
	t->sum_ns += ns;
	t->max_ns = RP_MAX(t->max_ns, ns);
}

void times_count(struct rp_queues *qs, struct queue *q, uint64_t wait_ns, uint64_t accept_ns)
{
	unsigned wait = bucket_of(wait_ns), accept = bucket_of(accept_ns);

	times_add(&q->wait, wait, wait_ns);
	times_add(&q->accept, accept, accept_ns);
	times_add(&qs->wait, wait, wait_ns);
	times_add(&qs->accept, accept, accept_ns);
}

bool rp_queue_times_of(const struct rp_queues *qs, struct rp_span name, struct rp_queue_times *wait,
	struct rp_queue_times *accept)
{
	struct queue_more more;
	struct queue room;
	const struct queue *q = queue_peek(qs, name, &room, &more);

	if (!q || q->wait.count == 0)
		return false;
	*wait = q->wait;
	*accept = q->accept;
	return true;
}
