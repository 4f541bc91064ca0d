/* SPDX-License-Identifier: Apache-2.0 */

/*
 * What a consumer's host remembers of deliveries that are over, so that a copy which is still on
 * its way is not shown again. A repeat stands in one line with the consumer's other deliveries: all
 * that can end before it comes was held when it was sent, or was ahead of it in that line. So many
 * are remembered, each of them, while the shard has room; else the oldest of any consumer goes.
 */

#include "queue_priv.h"

/* Messages of one stream that are not confirmed, at most (docs/reference/wire-protocol.md). */
#define DONE_AHEAD_MAX 1024ull

static struct done **done_bucket(const struct rp_queues *qs, const struct host *h, uint64_t idx)
{
	return &qs->done_table[idx_slot(slab_index(&qs->hosts, h), idx) & qs->hold_mask];
}

struct done *done_find(
	const struct rp_queues *qs, const struct host *h, uint64_t idx, uint64_t alloc_node)
{
	struct done *d = h->done_count > 0 ? *done_bucket(qs, h, idx) : NULL;

	while (d && !(d->host == h && d->idx == idx))
		d = d->idx_next;
	return d && (!alloc_node || d->alloc_node == alloc_node) ? d : NULL;
}

void done_forget(struct rp_queues *qs, struct done *d)
{
	struct done **at;

	if (likely(!d))
		return;
	at = done_bucket(qs, d->host, d->idx);
	while (*at != d)
		at = &(*at)->idx_next;
	*at = d->idx_next;
	rp_list_unlink(&d->link);
	rp_list_unlink(&d->all);
	d->host->done_count--;
	slab_put(&qs->dones, d);
}

struct done *done_add(struct rp_queues *qs, struct host *h, uint64_t idx, uint64_t alloc_node)
{
	struct done *d, **bucket = done_bucket(qs, h, idx);

	done_forget(qs, done_find(qs, h, idx, 0));
	if (h->done_count >= DONE_AHEAD_MAX + h->c->prefetch)
		done_forget(qs, rp_list_entry(h->dones.next, struct done, link));
	else if (qs->dones.used == qs->dones.capacity)
		done_forget(qs, rp_list_entry(qs->all_dones.next, struct done, all));
	d = slab_get(&qs->dones);
	d->host = h;
	d->idx = idx;
	d->alloc_node = alloc_node;
	d->idx_next = *bucket;
	*bucket = d;
	rp_list_push_back(&h->dones, &d->link);
	rp_list_push_back(&qs->all_dones, &d->all);
	h->done_count++;
	return d;
}

void done_read(struct rp_queues *qs, struct host *h, uint64_t idx, uint64_t alloc_node)
{
	struct done *d = done_add(qs, h, idx, alloc_node);

	d->acked = d->output = true;
}
