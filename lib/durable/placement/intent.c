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

/* Adds an intent at the end of a list that has space. */
static void append(struct rp_stop_intents *list, struct rp_stop_intent intent)
{
	list->at[list->count] = intent;
	list->count++;
}

void rp_stop_intents_read(const struct rp_raft_machine *machine, struct rp_stop_intents *out)
{
	struct rp_stop_intents stored = {0};
	struct rp_kv_record record;

	*out = (struct rp_stop_intents){0};
	if (!rp_kv_record_get(machine->kv, key, &record))
		return;
	if (record.deleted || record.value.length == 0)
		return;
	memcpy(&stored, record.value.data, RP_MIN(record.value.length, sizeof(stored)));
	out->version = stored.version;
	for (uint32_t i = 0; i < stored.count && i < RP_RAFT_MEMBERS_MAX; i++) {
		if (is_member(machine, stored.at[i].node))
			append(out, stored.at[i]);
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

/*
 * Returns true if rp_stop_intents_set() has something to do. `old` is the node's intent, or NULL.
 */
static bool changes_list(const struct rp_stop_intents *list, const struct rp_stop_intent *old,
	struct rp_stop_intent intent)
{
	if (old)
		return old->process != intent.process || old->kind != intent.kind;
	return intent.kind != RP_STOP_NONE && list->count < RP_RAFT_MEMBERS_MAX;
}

bool rp_stop_intents_set(struct rp_stop_intents *list, struct rp_stop_intent intent)
{
	const struct rp_stop_intent *old = rp_stop_intents_find(list, intent.node);
	bool is_removal = intent.kind == RP_STOP_NONE;

	if (!changes_list(list, old, intent))
		return false;
	list->version++;
	if (old) {
		size_t index = (size_t)(old - list->at);

		/* A drain that becomes an exit keeps its precedence over later intents. */
		if (old->process == intent.process && !is_removal) {
			list->at[index] = intent;
			return true;
		}
		/* The old intent is removed. That of a new process then goes to the end. */
		list->count--;
		memmove(list->at + index, list->at + index + 1,
			(list->count - index) * sizeof(intent));
	}
	if (!is_removal)
		append(list, intent);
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
