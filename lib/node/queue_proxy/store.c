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

int rp_queue_proxy_propose(struct rp_queue_proxy *proxy, const struct rp_kv_txn *txn,
	uint64_t token, struct rp_repl_now now)
{
	struct queue_proxy_write *w = rp_zalloc(sizeof(*w));

	proxy->now = now;
	w->token = token;
	rp_list_init(&w->node);
	rp_hmap_add(&proxy->store.writes, &w->by_id, ++proxy->store.write_id_last);
	switch (rp_repl_propose(proxy->repl, txn, w->by_id.key, &w->result, now)) {
	case RP_REPL_REFUSED:
		rp_hmap_remove(&proxy->store.writes, &w->by_id);
		free(w);
		return -EAGAIN;
	case RP_REPL_DONE:
		rp_list_push_back(&proxy->store.writes_done, &w->node);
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
	struct rp_queue_proxy *proxy = ctx;
	struct rp_hmap_node *n = rp_hmap_find(&proxy->store.writes, token);
	struct queue_proxy_write *w;

	if (!n)
		return;
	w = RP_CONTAINER_OF(n, struct queue_proxy_write, by_id);
	rp_list_unlink(&w->node);
	rp_list_push_back(&proxy->store.writes_done, &w->node);
}

void queue_proxy_writes_complete(struct rp_queue_proxy *proxy)
{
	struct rp_list batch, *n;

	rp_list_init(&batch);
	rp_list_splice_back(&batch, &proxy->store.writes_done);
	while ((n = rp_list_pop_front(&batch))) {
		struct queue_proxy_write *w = rp_list_entry(n, struct queue_proxy_write, node);

		rp_hmap_remove(&proxy->store.writes, &w->by_id);
		proxy->ops->write_done(proxy->ctx, w->token, &w->result);
		rp_kv_result_clear(&w->result);
		free(w);
	}
}

void queue_proxy_compaction_set(struct rp_queue_proxy *proxy, uint64_t retention_ns)
{
	if (retention_ns == proxy->store.auto_compaction_ns)
		return;
	/* The old samples were taken at another interval, so their ages no longer fit. */
	proxy->store.auto_compaction_ns = retention_ns;
	proxy->store.sample_at_ns = 0;
	memset(proxy->store.samples, 0, sizeof(proxy->store.samples));
}

/*
 * The oldest sample is one retention period old, so the history before that sample can be dropped.
 */
uint64_t queue_proxy_compaction_run(struct rp_queue_proxy *proxy)
{
	uint64_t period_ns = proxy->store.auto_compaction_ns / QUEUE_PROXY_COMPACT_SAMPLES;

	if (proxy->store.auto_compaction_ns == 0)
		return RP_NEVER;
	if (proxy->store.sample_at_ns == 0)
		proxy->store.sample_at_ns = proxy->now.ns + period_ns;
	if (proxy->now.ns < proxy->store.sample_at_ns)
		return proxy->store.sample_at_ns;
	proxy->store.sample_at_ns = proxy->now.ns + period_ns;
	if (proxy->store.samples[QUEUE_PROXY_COMPACT_SAMPLES - 1] >
		rp_kv_compacted_revision(proxy->kv))
		rp_kv_compact(proxy->kv, proxy->store.samples[QUEUE_PROXY_COMPACT_SAMPLES - 1]);
	memmove(&proxy->store.samples[1], &proxy->store.samples[0],
		sizeof(proxy->store.samples) - sizeof(proxy->store.samples[0]));
	proxy->store.samples[0] = rp_kv_revision(proxy->kv);
	return proxy->store.sample_at_ns;
}

uint64_t queue_proxy_registry_compaction_run(struct rp_queue_proxy *proxy)
{
	if (proxy->now.ns >= proxy->store.registry_sample_at_ns) {
		rp_kv_compact_short_history(proxy->kv, proxy->store.registry_sample);
		proxy->store.registry_sample = rp_kv_revision(proxy->kv);
		proxy->store.registry_sample_at_ns =
			proxy->now.ns + QUEUE_PROXY_REGISTRY_HISTORY_NS;
	}
	return proxy->store.registry_sample_at_ns;
}

static void write_drop(struct rp_hmap_node *n, void *ctx)
{
	struct rp_queue_proxy *proxy = ctx;
	struct queue_proxy_write *w = RP_CONTAINER_OF(n, struct queue_proxy_write, by_id);

	rp_hmap_remove(&proxy->store.writes, n);
	rp_kv_result_clear(&w->result);
	free(w);
}

void queue_proxy_store_free(struct rp_queue_proxy *proxy)
{
	rp_hmap_each(&proxy->store.writes, write_drop, proxy);
	rp_hmap_free(&proxy->store.writes);
}
