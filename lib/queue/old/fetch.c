/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Where there are many queues, each message is of another one, whose state has left the caches: a
 * dozen lines, one found by the other. Those of a burst are fetched together, a step at a time for
 * all of them, so that they wait for memory once.
 */

#include <base/util/prefetch.h>

#include "queue_priv.h"

/* With fewer queues all of it is near anyway. */
#define FETCH_QUEUES_MIN 64

static const struct consumer *first_consumer(const struct queue *q)
{
	return rp_list_empty(&q->consumers)
		       ? NULL
		       : rp_list_entry(q->consumers.next, struct consumer, link);
}

/* What the next message of a queue that is dispatched here meets. */
static void own_fetch(const struct rp_queues *qs, const struct queue *q)
{
	rp_prefetch(idx_bucket(qs, q, rp_route_idx_pack(q->epoch, q->sequence + 1)), 1);
	rp_prefetch(&q->wait, sizeof(q->wait) + sizeof(q->accept));
	rp_prefetch(q->producers, offsetof(struct producer, seen));
	rp_prefetch(first_consumer(q), sizeof(struct consumer));
}

static void host_fetch(const struct rp_queues *qs, const struct queue *q, const struct host *h)
{
	rp_prefetch(h, sizeof(*h));
	rp_prefetch(hold_bucket(qs, h, rp_route_idx_pack(q->epoch, q->sequence + 1)), 1);
	if (q->producers)
		rp_prefetch(&q->producers->seen[q->producers->high % DEDUPE_WINDOW / 64], 1);
}

bool rp_queue_fetch(
	const struct rp_queues *qs, const uint32_t *hashes, unsigned n, uint64_t *dispatchers)
{
	const struct queue *q[RP_QUEUE_FETCH_MAX];
	const struct host *h[RP_QUEUE_FETCH_MAX];

	if (qs->queues.used < FETCH_QUEUES_MIN)
		return false;
	n = RP_MIN(n, (unsigned)RP_QUEUE_FETCH_MAX);
	for (unsigned i = 0; i < n; i++)
		__builtin_prefetch(&qs->queue_table[hashes[i] & qs->queue_mask]);
	for (unsigned i = 0; i < n; i++) {
		q[i] = qs->queue_table[hashes[i] & qs->queue_mask];
		rp_prefetch(q[i], offsetof(struct queue, wait));
	}
	for (unsigned i = 0; i < n; i++) {
		while (q[i] && q[i]->hash != hashes[i])
			q[i] = q[i]->hash_next;
		if (dispatchers)
			dispatchers[i] = q[i] && !q[i]->own ? q[i]->dispatcher : 0;
		if (!q[i])
			continue;
		rp_prefetch(q[i]->name, 1);
		if (q[i]->own)
			own_fetch(qs, q[i]);
		else if (q[i]->more)
			rp_prefetch(q[i]->more->took, 1);
	}
	for (unsigned i = 0; i < n; i++) {
		const struct consumer *c = q[i] ? first_consumer(q[i]) : NULL;

		h[i] = c ? c->host : NULL;
		if (h[i])
			host_fetch(qs, q[i], h[i]);
	}
	for (unsigned i = 0; i < n; i++)
		if (h[i])
			rp_prefetch(handle_bucket(qs, h[i]->handle), 1);
	return true;
}

/* A backlog has left the caches likewise. Each step finds what the one before has asked for. */
void waiting_fetch(const struct message *m)
{
	const struct rp_list *n = &m->link, *end = &m->q->waiting;

	if (m->q->more && m->q->more->lanes)
		return;
	for (unsigned ahead = 1; ahead <= 6 && (n = n->next) != end; ahead++) {
		const struct message *next = rp_list_entry(n, struct message, link);

		if (ahead == 2)
			rp_prefetch(rte_pktmbuf_mtod(next->payload, const void *), 1);
		else if (ahead == 4)
			rp_prefetch(next->payload, sizeof(*next->payload));
		else if (ahead == 6)
			rp_prefetch(next, sizeof(*next));
	}
}

void bound_fetch(
	const struct rp_queues *qs, const struct message *m, const struct hold *h, bool ends)
{
	const struct rp_list *n = &m->link, *k = &h->link;

	/* Two lines of the tables ahead. */
	if (m->idx % 8 == 0) {
		rp_prefetch(idx_bucket(qs, m->q, m->idx + 16), 1);
		rp_prefetch(hold_bucket(qs, h->host, m->idx + 16), 1);
	}
	for (unsigned ahead = 1; ahead <= 4; ahead++) {
		n = n->next;
		k = k->next;
		if (n == &m->consumer->bound || k == &h->host->holds)
			return;
		if (ahead == 2 && ends)
			rp_prefetch(rp_list_entry(n, struct message, link)->payload,
				sizeof(*m->payload));
	}
	rp_prefetch(rp_list_entry(n, struct message, link), sizeof(*m));
	rp_prefetch(rp_list_entry(k, struct hold, link), sizeof(*h));
}
