/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Lists the readable versions of the store at a point in time. The etcd Maintenance service writes
 * snapshots from this list while the store continues to change.
 */

#include <stdlib.h>

#include "scan_priv.h"
#include <base/util/alloc.h>
#include <base/util/cost.h>

#include "sort_priv.h"

/* A dump collects its versions in key order, sorts them by revision, and then numbers them. */
struct kv_dump_state {
	struct kv_scan scan;
	struct kv_sort sort;
	uint32_t size;	   /* the capacity of the dump's `versions` */
	uint32_t numbered; /* the entries of `subs` that are set */
};

static int dump_order(const struct rp_kv_version *a, const struct rp_kv_version *b, const void *ctx,
	int64_t *work)
{
	(void)ctx;
	(void)work;
	return (a->mod_revision > b->mod_revision) - (a->mod_revision < b->mod_revision);
}

static void dump_finish(struct rp_kv_dump *d)
{
	if (!d->unfinished)
		return;
	kv_scan_clear(&d->unfinished->scan);
	free(d->unfinished->sort.merged);
	free(d->unfinished);
	d->unfinished = NULL;
}

void rp_kv_dump_begin(struct rp_kv *kv, struct rp_kv_dump *out)
{
	struct kv_dump_state *s = rp_malloc(sizeof(*s));

	*s = (struct kv_dump_state){0};
	kv_scan_init(&s->scan, kv, &kv->index, KV_SCAN_DUMP, &(struct kv_selector){.endless = true},
		kv->revision);
	kv_scan_keep(&s->scan);
	*out = (struct rp_kv_dump){
		.revision = kv->revision, .compacted = kv->log.compacted, .unfinished = s};
}

bool rp_kv_dump_step(struct rp_kv_dump *d, int64_t *work)
{
	struct kv_dump_state *s = d->unfinished;
	struct rp_kv_version *v;

	if (!s)
		return true;
	while ((v = kv_scan_next(&s->scan, work))) {
		d->versions = rp_array_grow(
			d->versions, &s->size, (uint64_t)d->count + 1, sizeof(d->versions[0]));
		d->versions[d->count++] = v;
	}
	if (!kv_scan_done(&s->scan) ||
		!kv_sort_step(&s->sort, &d->versions, d->count, dump_order, NULL, work))
		return false;
	if (!d->subs)
		d->subs = rp_malloc(((size_t)d->count + 1) * sizeof(d->subs[0]));
	for (; s->numbered < d->count; s->numbered++, *work -= RP_COST_STEP) {
		uint32_t i = s->numbered;

		if (*work <= 0)
			return false;
		d->subs[i] =
			i > 0 && d->versions[i]->mod_revision == d->versions[i - 1]->mod_revision
				? d->subs[i - 1] + 1
				: 0;
	}
	dump_finish(d);
	return true;
}

bool rp_kv_dump_release(struct rp_kv_dump *d, int64_t *work)
{
	dump_finish(d);
	if (!rp_kv_versions_release(d->versions, &d->count, work))
		return false;
	free(d->versions);
	free(d->subs);
	*d = (struct rp_kv_dump){0};
	return true;
}
