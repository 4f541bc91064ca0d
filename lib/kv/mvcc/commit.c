/* SPDX-License-Identifier: Apache-2.0 */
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
	kv->events = kv_grow(
		kv->events, &kv->event_size, (uint64_t)kv->event_count + 1, sizeof(kv->events[0]));
	kv->events[kv->event_count++] = (struct rp_kv_event){.kv = v, .prev = prev};
}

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
	/* Keys first: a peer that hears of a revoke only in part has a lease too many, not a key.
	 */
	commit_keys(kv, origin);
	kv_hidden_commit(kv, origin);
}
