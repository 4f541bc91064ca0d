/* SPDX-License-Identifier: Apache-2.0 */

/* Stores, reads and withdraws the stop positions. See stop_positions.h. */

#include <stdlib.h>
#include <string.h>

#include <base/util/assert.h>
#include <node/raft_adapter/stop_positions.h>

/* The time after which a swap is repeated. */
#define RETRY_NS (250 * RP_NS_PER_MS)

struct RP_PACKED key {
	char prefix[sizeof(RP_DURABLE_POSITIONS_PREFIX) - 1];
	uint64_t node;
};

/* The start of a key's value. An array of struct rp_durable_position follows, sorted by uid. */
struct RP_PACKED header {
	uint64_t version; /* Counts the swaps. A missing key has the version 0. */
	uint8_t has_stopped;
};

/* A key's value. The positions are valid until the store changes. */
struct value {
	struct header header;
	struct rp_span positions;
};

static void advance(struct rp_stop_positions *p, enum rp_stop_positions_state state)
{
	RP_ASSERT(state == p->state + 1);
	p->state = state;
	p->propose_ns = 0;
}

static const struct rp_raft_machine *machine_of(const struct rp_stop_positions *p)
{
	return rp_raft_machine(p->registry->raft);
}

static struct rp_span key_of(struct key *key, uint64_t node)
{
	memcpy(key->prefix, RP_DURABLE_POSITIONS_PREFIX, sizeof(key->prefix));
	key->node = node;
	return (struct rp_span){(const uint8_t *)key, sizeof(*key)};
}

static struct value value_of(const struct rp_raft_machine *machine, uint64_t node)
{
	struct value value = {0};
	struct rp_kv_record record;
	struct key key;

	if (!rp_kv_record_get(machine->kv, key_of(&key, node), &record))
		return value;
	if (record.deleted || record.value.length < sizeof(value.header))
		return value;
	memcpy(&value.header, record.value.data, sizeof(value.header));
	value.positions.data = record.value.data + sizeof(value.header);
	value.positions.length = record.value.length - sizeof(value.header);
	return value;
}

static int compare_uids(const void *left, const void *right)
{
	const struct rp_durable_position *a = left, *b = right;

	if (a->uid == b->uid)
		return 0;
	return a->uid < b->uid ? -1 : 1;
}

void rp_stop_positions_init(
	struct rp_stop_positions *p, struct rp_durable_registry *registry, uint64_t node)
{
	*p = (struct rp_stop_positions){.registry = registry, .node = node};
}

void rp_stop_positions_fini(struct rp_stop_positions *p)
{
	rp_bytebuf_free(&p->collected);
}

bool rp_stop_positions_exist(const struct rp_raft_machine *machine, uint64_t node)
{
	return value_of(machine, node).header.has_stopped;
}

/* ---- Reading ---- */

/* Returns the position at which a node has stopped its copy of a queue, or NULL. */
static const struct rp_durable_position *find_position(
	const struct rp_raft_machine *machine, uint64_t node, uint64_t uid)
{
	const struct rp_span positions = value_of(machine, node).positions;
	const struct rp_durable_position wanted = {.uid = uid};

	if (positions.length == 0)
		return NULL;
	return bsearch(&wanted, positions.data, positions.length / sizeof(wanted), sizeof(wanted),
		compare_uids);
}

/*
 * Returns false if a record may be outdated. A cluster that an operator has forced has only the
 * records of a survivor, and the lost members may have continued with another copy set.
 */
static bool names_only_members(
	const struct rp_raft_machine *machine, const struct rp_durable_record *record)
{
	for (unsigned i = 0; i < record->count; i++) {
		if (!rp_raft_member_find(machine, record->copy_set[i].node))
			return false;
	}
	return true;
}

/* Adds the stop positions of a record's in-sync copies. Commits did not wait for other copies. */
static void read_copy_set(const struct rp_raft_machine *machine,
	const struct rp_durable_record *record, struct rp_bytebuf *out)
{
	for (unsigned i = 0; i < record->count; i++) {
		const struct rp_durable_position *position =
			find_position(machine, record->copy_set[i].node, record->uid);

		if (position)
			rp_bytebuf_append(out, position, sizeof(*position));
	}
}

void rp_stop_positions_read(struct rp_stop_positions *p, struct rp_bytebuf *out)
{
	const struct rp_raft_machine *machine = machine_of(p);
	struct rp_span name = {0}, bytes;

	while (rp_durable_registry_walk(p->registry, &name, &bytes)) {
		struct rp_durable_record record;

		if (rp_durable_record_read(bytes, &record) && names_only_members(machine, &record))
			read_copy_set(machine, &record, out);
	}
	p->version = value_of(machine, p->node).header.version;
	advance(p, RP_POSITIONS_WITHDRAWING);
}

/* ---- Writing ---- */

void rp_stop_positions_collect(struct rp_stop_positions *p, uint32_t shard_count)
{
	p->shards_left = shard_count;
	advance(p, RP_POSITIONS_COLLECTING);
}

void rp_stop_positions_add(struct rp_stop_positions *p, struct rp_span positions)
{
	const size_t position_bytes = sizeof(struct rp_durable_position);
	size_t count;

	RP_ASSERT(p->shards_left > 0);
	rp_bytebuf_append(&p->collected, positions.data, positions.length);
	p->shards_left--;
	if (p->shards_left > 0)
		return;
	count = rp_bytebuf_used(&p->collected) / position_bytes;
	if (count > 0)
		qsort(p->collected.data, count, position_bytes, compare_uids);
	advance(p, RP_POSITIONS_STORING);
}

/* Proposes the next version of this node's key. No positions are collected before a stop. */
static void propose(struct rp_stop_positions *p, bool has_stopped)
{
	const struct header header = {p->version + 1, has_stopped};
	struct rp_kv_system_op op = {.type = RP_KV_SYSTEM_SWAP, .user = p->version};
	struct rp_bytebuf value = {0};
	struct key key;

	rp_bytebuf_append(&value, &header, sizeof(header));
	rp_bytebuf_append(&value, p->collected.data, rp_bytebuf_used(&p->collected));
	op.key = key_of(&key, p->node);
	op.value = rp_bytebuf_span(&value);
	rp_durable_registry_write(p->registry, &op, /* done= */ NULL);
	rp_bytebuf_free(&value);
}

uint64_t rp_stop_positions_run(struct rp_stop_positions *p, uint64_t now_ns)
{
	bool is_stopping = p->state == RP_POSITIONS_STORING;
	struct header stored;

	if (!is_stopping && p->state != RP_POSITIONS_WITHDRAWING)
		return RP_NEVER;
	stored = value_of(machine_of(p), p->node).header;
	if (stored.version != p->version) {
		p->version = stored.version;
		if (stored.has_stopped == is_stopping) {
			advance(p, is_stopping ? RP_POSITIONS_STORED : RP_POSITIONS_WITHDRAWN);
			return RP_NEVER;
		}
		/* A delayed swap of an earlier process has come first. */
		p->propose_ns = 0;
	}
	if (now_ns >= p->propose_ns) {
		propose(p, is_stopping);
		p->propose_ns = now_ns + RETRY_NS;
	}
	return p->propose_ns;
}
