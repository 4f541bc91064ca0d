/* SPDX-License-Identifier: Apache-2.0 */

/* The list of stop intents in the Raft store. See intent.h. */

#include <stddef.h>
#include <string.h>

#include <durable/placement/intent.h>

static const struct rp_span key = {
	(const uint8_t *)RP_STOP_INTENTS_KEY, sizeof(RP_STOP_INTENTS_KEY) - 1};

static bool is_member(const struct rp_raft_machine *machine, uint64_t node)
{
	for (uint32_t i = 0; i < machine->member_count; i++) {
		if (machine->members[i].id == node)
			return true;
	}
	return false;
}

void rp_stop_intents_read(const struct rp_raft_machine *machine, struct rp_stop_intents *out)
{
	struct rp_stop_intents stored = {0};
	struct rp_kv_record r;

	if (rp_kv_record_get(machine->kv, key, &r) && !r.deleted && r.value.length > 0)
		memcpy(&stored, r.value.data, RP_MIN(r.value.length, sizeof(stored)));
	*out = (struct rp_stop_intents){.version = stored.version};
	for (uint32_t i = 0; i < stored.count && i < RP_RAFT_MEMBERS_MAX; i++) {
		if (is_member(machine, stored.at[i].node))
			out->at[out->count++] = stored.at[i];
	}
}

const struct rp_stop_intent *rp_stop_intents_find(const struct rp_stop_intents *list, uint64_t node)
{
	for (uint32_t i = 0; i < list->count; i++) {
		if (list->at[i].node == node)
			return &list->at[i];
	}
	return NULL;
}

bool rp_stop_intents_set(struct rp_stop_intents *list, struct rp_stop_intent intent)
{
	const struct rp_stop_intent *old = rp_stop_intents_find(list, intent.node);
	size_t i = old ? (size_t)(old - list->at) : list->count;

	if (old ? old->process == intent.process && old->kind == intent.kind
		: intent.kind == RP_STOP_NONE || i == RP_RAFT_MEMBERS_MAX)
		return false;
	list->version++;
	if (old && old->process == intent.process && intent.kind != RP_STOP_NONE) {
		list->at[i] = intent;
		return true;
	}
	if (old)
		memmove(list->at + i, list->at + i + 1, (--list->count - i) * sizeof(intent));
	if (intent.kind != RP_STOP_NONE)
		list->at[list->count++] = intent;
	return true;
}

/* An empty list stays in the store, so that no version occurs twice. */
struct rp_kv_system_op rp_stop_intents_swap(const struct rp_stop_intents *list)
{
	return (struct rp_kv_system_op){.type = RP_KV_SYSTEM_SWAP,
		.key = key,
		.value = {(const uint8_t *)list,
			offsetof(struct rp_stop_intents, at) + list->count * sizeof(list->at[0])},
		.user = list->version - 1};
}
