/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Commits a write. txn.c and records.c add versions to keys and collect an event for each change.
 * kv_commit_finish() then logs the events as a single revision, and passes them to the hooks and
 * the watchers.
 */

#include "kv_priv.h"

void rp_kv_hook_add(struct rp_kv *kv, struct rp_kv_hook *hook)
{
	rp_list_push_back(&kv->hooks, &hook->node);
}

void rp_kv_hook_remove(struct rp_kv *kv, struct rp_kv_hook *hook)
{
	(void)kv;
	rp_list_unlink(&hook->node);
}

int64_t kv_write_revision(struct rp_kv *kv)
{
	if (kv->write_revision == 0)
		kv->write_revision = kv->revision + 1;
	return kv->write_revision;
}

void kv_event_add(struct rp_kv *kv, struct rp_kv_version *v, struct rp_kv_version *prev)
{
	kv->events = rp_array_grow(
		kv->events, &kv->event_size, (uint64_t)kv->event_count + 1, sizeof(kv->events[0]));
	kv->events[kv->event_count++] = (struct rp_kv_event){.kv = v, .prev = prev};
}

/* Commits the changes of visible keys, if the write has any. */
static void commit_keys(struct rp_kv *kv, uint64_t origin)
{
	int64_t revision = kv->write_revision;
	struct rp_list *n, *t;
	uint32_t short_count = 0;

	if (revision == 0)
		return;
	RP_ASSERT(kv->event_count > 0);
	for (uint32_t i = 0; i < kv->event_count; i++)
		short_count += kv_log_of(kv, kv->events[i].kv->key) == &kv->short_log;
	kv_log_push(kv, &kv->log, kv->event_count - short_count);
	kv_log_push(kv, &kv->short_log, short_count);
	kv->revision = revision;
	kv->stats.events += kv->event_count;
	rp_list_foreach_safe (n, t, &kv->hooks) {
		struct rp_kv_hook *hook = rp_list_entry(n, struct rp_kv_hook, node);

		hook->on_commit(hook->ctx, revision, kv->events, kv->event_count, origin);
	}
	kv_watch_notify(kv, revision);
	kv->event_count = 0;
	kv->write_revision = 0;
}

void kv_commit_finish(struct rp_kv *kv, uint64_t origin)
{
	/*
	 * Commit the keys first. If a peer receives only the first part of a revoke, the peer is
	 * left with an empty lease, which is better than keys that should be gone.
	 */
	commit_keys(kv, origin);
	kv_hidden_commit(kv, origin);
}
