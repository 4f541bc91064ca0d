/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The commit logs, which list the versions that each revision created. Watchers catch up from the
 * logs, and compaction finds old versions through them. Short-history keys have their own log, so a
 * revision can have an entry in both logs.
 */

#include <stdlib.h>

#include <base/util/alloc.h>

#include "kv_priv.h"

static size_t commit_cost(const struct kv_commit *c)
{
	return sizeof(*c) + c->count * sizeof(c->versions[0]) + KV_MALLOC_OVERHEAD + sizeof(void *);
}

const struct kv_commit *kv_log_at(const struct kv_log *log, uint64_t n)
{
	return n < log->count ? log->ring[(log->head + n) & (log->size - 1)] : NULL;
}

uint64_t kv_log_below(const struct kv_log *log, int64_t revision)
{
	uint64_t low = 0, high = log->count;

	while (low < high) {
		uint64_t mid = low + (high - low) / 2;

		if (kv_log_at(log, mid)->revision < revision)
			low = mid + 1;
		else
			high = mid;
	}
	return low;
}

const struct kv_log *kv_log_of(const struct rp_kv *kv, const struct rp_kv_key *k)
{
	const struct rp_span from = kv->config.short_history_key,
			     end = kv->config.short_history_end;
	bool is_short = kv_bytes_compare(k->bytes, k->length, end.data, end.length) < 0 &&
			kv_bytes_compare(k->bytes, k->length, from.data, from.length) >= 0;

	return is_short ? &kv->short_log : &kv->log;
}

int64_t kv_compacted_for(const struct rp_kv *kv, const struct kv_selector *s)
{
	const struct rp_span from = kv->config.short_history_key,
			     end = kv->config.short_history_end;
	bool inside =
		!s->endless &&
		kv_bytes_compare(s->start.data, s->start.length, from.data, from.length) >= 0 &&
		kv_bytes_compare(s->start.data, s->start.length, end.data, end.length) < 0 &&
		kv_bytes_compare(s->end.data, s->end.length, end.data, end.length) <= 0;

	return inside ? kv->short_log.compacted : kv->log.compacted;
}

static void log_resize(struct kv_log *log, uint64_t size)
{
	struct kv_commit **ring = rp_malloc(size * sizeof(struct kv_commit *));

	for (uint64_t i = 0; i < log->count; i++)
		ring[i] = log->ring[(log->head + i) & (log->size - 1)];
	free(log->ring);
	log->ring = ring;
	log->size = size;
	log->head = 0;
}

void kv_log_push(struct rp_kv *kv, struct kv_log *log, uint32_t count)
{
	struct kv_commit *c;

	if (count == 0)
		return;
	c = rp_slab_alloc(&kv->slab, sizeof(*c) + count * sizeof(c->versions[0]));
	*c = (struct kv_commit){.revision = kv->write_revision};
	for (uint32_t i = 0; i < kv->event_count; i++) {
		struct rp_kv_version *v = (struct rp_kv_version *)kv->events[i].kv;

		if (count == kv->event_count || kv_log_of(kv, v->key) == log)
			c->versions[c->count++] = rp_kv_version_ref(v);
	}
	if (log->count == log->size)
		log_resize(log, log->size > 0 ? log->size * 2 : 64);
	log->ring[(log->head + log->count++) & (log->size - 1)] = c;
	kv->stats.bytes += commit_cost(c);
}

void kv_log_pop(struct rp_kv *kv, struct kv_log *log)
{
	struct kv_commit *c = log->ring[log->head];

	RP_ASSERT(log->count > 0);
	log->head = (log->head + 1) & (log->size - 1);
	log->count--;
	kv->stats.bytes -= commit_cost(c);
	for (uint32_t i = 0; i < c->count; i++)
		rp_kv_version_unref(c->versions[i]);
	rp_slab_free(c);
	/* Shrink the buffer, so that a burst of writes does not hold memory forever. */
	if (log->size > 1024 && log->count < log->size / 8)
		log_resize(log, log->size / 4);
}
