/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The memory of the tables: reserved at creation for their bounds, real where it is used, and given
 * back when a peak is over. What a steady load uses is never given back, so it costs no system
 * call.
 */

#include <errno.h>
#include <string.h>

#include <base/util/pages.h>

#include "queue_priv.h"

/* What was not used from one round to the next goes. */
#define TRIM_ROUND_NS (5 * RP_NS_PER_S)
/* Between two steps of a round, of which each makes one system call at most. */
#define TRIM_STEP_NS (200 * RP_NS_PER_US)
#define TRIM_PAGE_BYTES 4096u

static void slab_reserve(
	struct memory *m, struct slab *s, uint32_t item_size, uint32_t capacity, bool ids)
{
	RP_ASSERT(m->slab_count < MEMORY_SLABS_MAX);
	m->failed |= slab_init(s, item_size, capacity, ids) < 0;
	m->slabs[m->slab_count++] = s;
}

static void blobs_reserve(struct memory *m, struct blobs *b, uint32_t capacity)
{
	for (unsigned c = 0; c < BLOB_CLASSES; c++)
		slab_reserve(m, &b->slabs[c], blob_size(c), capacity, false);
}

/* A hash table of pointers, a power of two at least as large as what it holds. */
static void *table_reserve(struct memory *m, uint32_t items, uint32_t *mask)
{
	struct memory_table *t = &m->tables[m->table_count++];
	uint32_t size = 16;

	RP_ASSERT(m->table_count <= MEMORY_TABLES_MAX);
	while (size < items && size < 1u << 31)
		size *= 2;
	*mask = size - 1;
	t->size = size * sizeof(void *);
	t->base = rp_pages_reserve(t->size);
	m->failed |= !t->base;
	return t->base;
}

int memory_init(struct rp_queues *qs)
{
	const struct rp_queue_config *c = &qs->config;
	struct memory *m = &qs->memory;

	slab_reserve(m, &qs->entries, sizeof(struct queue_entry), c->queues_max, false);
	slab_reserve(m, &qs->queues, sizeof(struct queue), c->queues_max, false);
	slab_reserve(m, &qs->messages, sizeof(struct message), c->messages_max, true);
	slab_reserve(m, &qs->consumers, sizeof(struct consumer), c->consumers_max, false);
	slab_reserve(m, &qs->hosts, sizeof(struct host), c->consumers_max, false);
	slab_reserve(m, &qs->holds, sizeof(struct hold), c->holds_max, false);
	slab_reserve(m, &qs->dones, sizeof(struct done), c->holds_max, false);
	slab_reserve(m, &qs->requests_slab, sizeof(struct request), c->requests_max, true);
	slab_reserve(m, &qs->producers_slab, sizeof(struct producer), c->producers_max, false);
	slab_reserve(m, &qs->rejections, sizeof(struct rejection), c->messages_max, false);
	slab_reserve(
		m, &qs->notices, sizeof(struct notice), c->requests_max + c->messages_max, false);
	slab_reserve(m, &qs->bindings, sizeof(struct binding), c->messages_max, false);
	slab_reserve(m, &qs->moves_slab, sizeof(struct move), c->queues_max, false);
	slab_reserve(m, &qs->mores, sizeof(struct queue_more), c->queues_max, false);
	slab_reserve(m, &qs->seen_slab, sizeof(struct seen_tail), c->tails_max, false);
	blobs_reserve(m, &qs->seen_blobs, c->tails_max);
	slab_reserve(m, &qs->jobs, sizeof(struct job), c->messages_max, false);
	slab_reserve(m, &qs->sessions, sizeof(struct session), c->messages_max, true);
	slab_reserve(m, &qs->waits_slab, sizeof(struct gate_wait), c->holds_max, true);
	slab_reserve(m, &qs->ledgers_slab, sizeof(struct ledger), c->consumers_max, false);
	slab_reserve(m, &qs->ledger_entries, sizeof(struct ledger_entry), c->holds_max, false);
	slab_reserve(m, &qs->lanes, sizeof(struct lanes), c->queues_max, false);
	blobs_reserve(m, &qs->session_blobs, 2 * c->messages_max + c->holds_max);
	blobs_reserve(m, &qs->names, c->queues_max);
	blobs_reserve(m, &qs->matches, 2 * c->consumers_max); /* and capabilities */
	blobs_reserve(m, &qs->tails, c->holds_max);
	blobs_reserve(m, &qs->packs, c->queues_max);
	qs->dormant_table = table_reserve(m, c->queues_max, &qs->queue_mask);
	qs->queue_table = table_reserve(m, c->queues_max, &qs->queue_mask);
	qs->idx_table = table_reserve(m, c->messages_max, &qs->idx_mask);
	qs->uuid_table = table_reserve(m, c->consumers_max, &qs->uuid_mask);
	qs->ledger_table = table_reserve(m, c->consumers_max, &qs->uuid_mask);
	qs->hold_table = table_reserve(m, c->holds_max, &qs->hold_mask);
	qs->done_table = table_reserve(m, c->holds_max, &qs->hold_mask);
	qs->handle_table = table_reserve(m, c->consumers_max, &qs->handle_mask);
	qs->seen_table = table_reserve(m, c->tails_max / 4, &qs->seen_mask);
	qs->job_table = table_reserve(m, c->messages_max / 4, &qs->job_mask);
	qs->session_table = table_reserve(m, c->messages_max / 4, &qs->session_mask);
	return m->failed ? -ENOMEM : 0;
}

void memory_fini(struct rp_queues *qs)
{
	struct memory *m = &qs->memory;

	for (uint32_t i = 0; i < m->slab_count; i++)
		slab_fini(m->slabs[i]);
	for (uint32_t i = 0; i < m->table_count; i++)
		rp_pages_free(m->tables[i].base, m->tables[i].size);
}

/* True: the step is over. The first chunk stays, for the message that comes now and then. */
static bool trim_slab(struct rp_queues *qs, struct slab *s)
{
	struct memory *m = &qs->memory;

	for (unsigned i = 0; i < POLL_BUDGET; i++) {
		if ((uint64_t)++m->piece * SLAB_CHUNK >= s->fresh)
			return false;
		if (slab_trim(s, m->piece)) {
			m->tables_due |= s == &qs->entries;
			break;
		}
	}
	return true;
}

/* Likewise: a run of pages in which no bucket has anything. */
static bool trim_table(struct memory *m, const struct memory_table *t)
{
	uint8_t *first = t->base + (size_t)m->piece * TRIM_PAGE_BYTES, *at = first;
	size_t pages = t->size / TRIM_PAGE_BYTES;

	if (m->piece >= pages)
		return false;
	while (m->piece < pages && at < first + 16 * TRIM_PAGE_BYTES) {
		m->piece++;
		if (at[0] != 0 || memcmp(at, at + 1, TRIM_PAGE_BYTES - 1) != 0)
			break;
		at += TRIM_PAGE_BYTES;
	}
	rp_pages_release(first, (size_t)(at - first));
	return true;
}

void memory_trim(struct rp_queues *qs, uint64_t now_ns)
{
	struct memory *m = &qs->memory;

	m->trim_at_ns = now_ns + TRIM_STEP_NS;
	for (; m->part < m->slab_count; m->part++, m->piece = 0)
		if (trim_slab(qs, m->slabs[m->part]))
			return;
	for (; m->tables_due && m->part < m->slab_count + m->table_count; m->part++, m->piece = 0)
		if (trim_table(m, &m->tables[m->part - m->slab_count]))
			return;
	m->part = 0;
	m->tables_due = false;
	m->trim_at_ns = now_ns + TRIM_ROUND_NS;
}
