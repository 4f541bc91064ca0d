/* SPDX-License-Identifier: Apache-2.0 */

/* Collects, merges and orders the keys of a range; see key_table.h. */

#include <search.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <api/rpc/rpc.h>
#include <base/util/assert.h>
#include <base/util/span.h>
#include <model/key.h>
#include <node/admin/key_range.h>
#include <node/admin/key_table.h>

/* The keys that one step adds to the response, which takes about a millisecond. */
#define FILL_STEP_KEYS 32
/* The memory of a node in the tree, and the framing of a key in the response. */
#define ENTRY_OVERHEAD_BYTES 32

struct admin_key_entry {
	struct rp_span key;   /* A NUL follows the key. */
	struct rp_span value; /* For a queue, the dispatcher's encoded row, or else empty. */
	int64_t create_revision, mod_revision, version;
	bool is_queue;
	uint32_t epoch;	     /* The queue's epoch in `value`. */
	uint32_t forwards;   /* The sum over all nodes. */
	uint64_t dispatcher; /* The dispatcher that some node has reported. */
};

static void *table_alloc(struct admin_key_table *t, size_t bytes)
{
	t->bytes += bytes + ENTRY_OVERHEAD_BYTES;
	return rp_arena_alloc(&t->arena, bytes);
}

static struct rp_span table_copy(struct admin_key_table *t, struct rp_span bytes)
{
	uint8_t *copy = table_alloc(t, bytes.length + 1);

	memcpy(copy, bytes.data, bytes.length);
	return (struct rp_span){copy, bytes.length};
}

static int entry_compare(const void *a, const void *b)
{
	const struct admin_key_entry *x = a, *y = b;

	return admin_key_compare(x->key, y->key);
}

/* Finds or creates the entry of a key. Returns NULL if the range does not select the key. */
static struct admin_key_entry *table_entry(struct admin_key_table *t, struct rp_span key)
{
	struct admin_key_entry probe = {.key = key}, **slot;

	if (!admin_range_has(t->range, key))
		return NULL;
	slot = tsearch(&probe, &t->tree, entry_compare);
	RP_ASSERT(slot != NULL);
	if (*slot == &probe) {
		*slot = table_alloc(t, sizeof(probe));
		(*slot)->key = table_copy(t, key);
		t->count++;
	}
	return *slot;
}

void admin_key_table_add_stored(struct admin_key_table *t, const struct rp_kv_version *version)
{
	struct admin_key_entry *e = table_entry(t, rp_kv_version_key(version));

	if (!e)
		return;
	e->value = table_copy(t, rp_kv_version_value(version));
	e->create_revision = version->create_revision;
	e->mod_revision = version->mod_revision;
	e->version = version->version;
}

void admin_key_table_put(struct admin_key_table *t, struct rp_span key, struct rp_span value)
{
	struct admin_key_entry *e = table_entry(t, key);

	if (e)
		e->value = table_copy(t, value);
}

void admin_key_table_add_queue(struct admin_key_table *t, const Ringpost__V1__QueueView *row)
{
	char key[sizeof(ADMIN_KEY_QUEUES) + RP_NAME_BYTES_MAX];
	struct admin_key_entry *e;
	uint8_t *encoded;

	snprintf(key, sizeof(key), ADMIN_KEY_QUEUES "%s", row->name);
	e = table_entry(t, rp_span_of(key));
	if (!e)
		return;
	e->is_queue = true;
	e->forwards += row->forwards;
	if (e->dispatcher == 0)
		e->dispatcher = row->dispatcher;
	/* Of the two dispatchers of a split brain, the one with the higher epoch will remain. */
	if (!row->here || (e->value.length > 0 && row->epoch <= e->epoch))
		return;
	encoded = table_alloc(t, protobuf_c_message_get_packed_size(&row->base));
	e->value = (struct rp_span){encoded, protobuf_c_message_pack(&row->base, encoded)};
	e->epoch = row->epoch;
}

/* A bound of 0 is absent. */
static bool revision_is_within(int64_t revision, int64_t min, int64_t max)
{
	return revision >= min && (max == 0 || revision <= max);
}

static void table_visit(const void *slot, VISIT visit, void *ctx)
{
	struct admin_key_entry *e = *(struct admin_key_entry *const *)slot;
	struct admin_key_table *t = ctx;
	const struct rp_kv_range *r = t->range;

	/* These two visits come in the order of the keys. */
	if (visit != postorder && visit != leaf)
		return;
	if (revision_is_within(e->mod_revision, r->min_mod_revision, r->max_mod_revision) &&
		revision_is_within(
			e->create_revision, r->min_create_revision, r->max_create_revision))
		t->sorted[t->matched++] = e;
}

void admin_key_table_sort(struct admin_key_table *t)
{
	const struct rp_kv_range *r = t->range;

	t->sorted = table_alloc(t, t->count * sizeof(struct admin_key_entry *));
	etcdserverpb__range_response__init(&t->response);
	t->response.count = (int64_t)t->count;
	if (r->count_only)
		return;
	twalk_r(t->tree, table_visit, t);
	t->response.more = r->limit > 0 && (uint64_t)r->limit < t->matched;
	t->selected = t->response.more ? (size_t)r->limit : t->matched;
	t->response.kvs = table_alloc(t, t->selected * sizeof(Mvccpb__KeyValue *));
}

static struct rp_span reachable_queue_json(
	struct admin_key_table *t, const struct admin_key_entry *e)
{
	Ringpost__V1__QueueView *row =
		ringpost__v1__queue_view__unpack(NULL, e->value.length, e->value.data);
	struct rp_bytebuf text = {0};
	struct rp_span value;

	RP_ASSERT(row != NULL);
	row->forwards = e->forwards;
	rp_admin_reply_row_json(&text, &row->base, t->node);
	value = table_copy(t, rp_bytebuf_span(&text));
	rp_bytebuf_free(&text);
	ringpost__v1__queue_view__free_unpacked(row, NULL);
	return value;
}

static struct rp_span unreachable_queue_json(
	struct admin_key_table *t, const struct admin_key_entry *e)
{
	json_t *object = rp_admin_reply_unreachable_queue(
		(const char *)e->key.data + strlen(ADMIN_KEY_QUEUES), e->dispatcher);
	char *text = json_dumps(object, JSON_COMPACT);
	struct rp_span value;

	RP_ASSERT(text != NULL);
	value = table_copy(t, rp_span_of(text));
	free(text);
	json_decref(object);
	return value;
}

static struct rp_span entry_value(struct admin_key_table *t, const struct admin_key_entry *e)
{
	if (t->range->keys_only)
		return (struct rp_span){0};
	if (!e->is_queue)
		return e->value;
	return e->value.length > 0 ? reachable_queue_json(t, e) : unreachable_queue_json(t, e);
}

bool admin_key_table_fill(struct admin_key_table *t)
{
	bool descends = t->range->sort_order == RP_KV_SORT_DESCEND;
	size_t end = RP_MIN(t->response.n_kvs + FILL_STEP_KEYS, t->selected);

	for (size_t i = t->response.n_kvs; i < end; i++) {
		const struct admin_key_entry *e = t->sorted[descends ? t->matched - 1 - i : i];
		Mvccpb__KeyValue *kv = table_alloc(t, sizeof(*kv));

		mvccpb__key_value__init(kv);
		kv->key = rp_rpc_bytes(e->key);
		kv->value = rp_rpc_bytes(entry_value(t, e));
		kv->create_revision = e->create_revision;
		kv->mod_revision = e->mod_revision;
		kv->version = e->version;
		t->response_bytes += kv->key.len + kv->value.len + ENTRY_OVERHEAD_BYTES;
		t->response.kvs[i] = kv;
	}
	t->response.n_kvs = end;
	return end == t->selected;
}

/* The entries are in the arena. */
static void entry_keep(void *entry)
{
}

void admin_key_table_free(struct admin_key_table *t)
{
	tdestroy(t->tree, entry_keep);
	rp_arena_free(&t->arena);
}
