/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Client writes to the key-value store, and the compaction of the store's history.
 *
 * A write is applied locally at once and then replicated. The completion is always deferred to
 * rp_queue_proxy_run(), so the caller's callback never runs inside the store or inside replication.
 */

#include <errno.h>

#include <base/util/alloc.h>
#include <node/queue_proxy/queue_proxy_priv.h>

/** The history kept for queue and consumer records: enough to list them and then watch them. */
#define QUEUE_PROXY_REGISTRY_HISTORY_NS (10 * RP_NS_PER_S)

/** A client's write that waits for replication or for its completion callback. */
struct queue_proxy_write {
	struct rp_hmap_node by_id;
	struct rp_list node; /**< In queue_proxy_store.writes_done once replication has finished. */
	uint64_t token;	     /**< The caller's token. */
	struct rp_kv_result result;
};

int rp_queue_proxy_propose(struct rp_queue_proxy *b, const struct rp_kv_txn *txn, uint64_t token,
	struct rp_repl_now now)
{
	struct queue_proxy_write *w = rp_zalloc(sizeof(*w));

	b->now = now;
	w->token = token;
	rp_list_init(&w->node);
	rp_hmap_add(&b->store.writes, &w->by_id, ++b->store.write_id_last);
	switch (rp_repl_propose(b->repl, txn, w->by_id.key, &w->result, now)) {
	case RP_REPL_REFUSED:
		rp_hmap_remove(&b->store.writes, &w->by_id);
		free(w);
		return -EAGAIN;
	case RP_REPL_DONE:
		rp_list_push_back(&b->store.writes_done, &w->node);
		return 0;
	case RP_REPL_WAITING:
		return 0;
	}
	RP_ASSERT(!"unknown replication outcome");
	return -EINVAL;
}

void queue_proxy_write_replicated(void *ctx, uint64_t token, bool confirmed)
{
	/* A write that no majority confirmed is already applied here, so it completes too. */
	struct rp_queue_proxy *b = ctx;
	struct rp_hmap_node *n = rp_hmap_find(&b->store.writes, token);
	struct queue_proxy_write *w;

	if (!n)
		return;
	w = RP_CONTAINER_OF(n, struct queue_proxy_write, by_id);
	rp_list_unlink(&w->node);
	rp_list_push_back(&b->store.writes_done, &w->node);
}

void queue_proxy_writes_complete(struct rp_queue_proxy *b)
{
	struct rp_list batch, *n;

	rp_list_init(&batch);
	rp_list_splice_back(&batch, &b->store.writes_done);
	while ((n = rp_list_pop_front(&batch))) {
		struct queue_proxy_write *w = rp_list_entry(n, struct queue_proxy_write, node);

		rp_hmap_remove(&b->store.writes, &w->by_id);
		b->ops->write_done(b->ctx, w->token, &w->result);
		rp_kv_result_clear(&w->result);
		free(w);
	}
}

void queue_proxy_compaction_set(struct rp_queue_proxy *b, uint64_t retention_ns)
{
	if (retention_ns == b->store.auto_compaction_ns)
		return;
	/* The old samples were taken at another interval, so their ages no longer fit. */
	b->store.auto_compaction_ns = retention_ns;
	b->store.sample_at_ns = 0;
	memset(b->store.samples, 0, sizeof(b->store.samples));
}

/*
 * The oldest sample is one retention period old, so the history before that sample can be dropped.
 */
uint64_t queue_proxy_compaction_run(struct rp_queue_proxy *b)
{
	uint64_t period_ns = b->store.auto_compaction_ns / QUEUE_PROXY_COMPACT_SAMPLES;

	if (b->store.auto_compaction_ns == 0)
		return RP_NEVER;
	if (b->store.sample_at_ns == 0)
		b->store.sample_at_ns = b->now.ns + period_ns;
	if (b->now.ns < b->store.sample_at_ns)
		return b->store.sample_at_ns;
	b->store.sample_at_ns = b->now.ns + period_ns;
	if (b->store.samples[QUEUE_PROXY_COMPACT_SAMPLES - 1] > rp_kv_compacted_revision(b->kv))
		rp_kv_compact(b->kv, b->store.samples[QUEUE_PROXY_COMPACT_SAMPLES - 1]);
	memmove(&b->store.samples[1], &b->store.samples[0],
		sizeof(b->store.samples) - sizeof(b->store.samples[0]));
	b->store.samples[0] = rp_kv_revision(b->kv);
	return b->store.sample_at_ns;
}

uint64_t queue_proxy_registry_compaction_run(struct rp_queue_proxy *b)
{
	if (b->now.ns >= b->store.registry_sample_at_ns) {
		rp_kv_compact_short_history(b->kv, b->store.registry_sample);
		b->store.registry_sample = rp_kv_revision(b->kv);
		b->store.registry_sample_at_ns = b->now.ns + QUEUE_PROXY_REGISTRY_HISTORY_NS;
	}
	return b->store.registry_sample_at_ns;
}

static void write_drop(struct rp_hmap_node *n, void *ctx)
{
	struct rp_queue_proxy *b = ctx;
	struct queue_proxy_write *w = RP_CONTAINER_OF(n, struct queue_proxy_write, by_id);

	rp_hmap_remove(&b->store.writes, n);
	rp_kv_result_clear(&w->result);
	free(w);
}

void queue_proxy_store_free(struct rp_queue_proxy *b)
{
	rp_hmap_each(&b->store.writes, write_drop, b);
	rp_hmap_free(&b->store.writes);
}
