/* SPDX-License-Identifier: Apache-2.0 */

/* The records of durable queues in the Raft store. See registry.h. */

#include <stdlib.h>

#include <base/util/assert.h>
#include <durable/placement/registry.h>

#define PREFIX_END RP_KV_HIDDEN_PREFIX "queue0"
#define PREFIX_BYTES (sizeof(RP_DURABLE_KEY_PREFIX) - 1)

static struct rp_kv *store_of(const struct rp_durable_registry *g)
{
	return rp_raft_machine(g->raft)->kv;
}

static struct rp_durable_mail *mail_new(struct rp_span name)
{
	struct rp_durable_mail *m = calloc(1, sizeof(*m));

	RP_ASSERT(m != NULL);
	memcpy(m->key, RP_DURABLE_KEY_PREFIX, PREFIX_BYTES);
	rp_span_write(m->key + PREFIX_BYTES, name);
	m->name = (struct rp_span){m->key + PREFIX_BYTES, name.length};
	m->record.data = m->value;
	return m;
}

static struct rp_span mail_key(const struct rp_durable_mail *m)
{
	return (struct rp_span){m->key, PREFIX_BYTES + m->name.length};
}

static void mail_set_record(struct rp_durable_mail *m, struct rp_span record)
{
	m->record.length = record.length = RP_MIN(record.length, sizeof(m->value));
	rp_span_write(m->value, record);
}

/* ---- Records ---- */

static void note_key(struct rp_durable_registry *g, struct rp_span key)
{
	if (key.length <= PREFIX_BYTES || key.length > PREFIX_BYTES + RP_NAME_BYTES_MAX ||
		memcmp(key.data, RP_DURABLE_KEY_PREFIX, PREFIX_BYTES) != 0)
		return;
	rp_list_push_back(&g->changed,
		&mail_new((struct rp_span){key.data + PREFIX_BYTES, key.length - PREFIX_BYTES})
			 ->link);
	g->changes++;
	if (g->on_change)
		g->on_change(g->ctx);
}

static void on_commit(void *ctx, int64_t revision, const struct rp_kv_event *events, uint32_t count,
	uint64_t origin)
{
	/* Hidden keys have calls of their own. */
	for (uint32_t i = 0; i < count && rp_kv_is_hidden(rp_kv_version_key(events[i].kv)); i++)
		note_key(ctx, rp_kv_version_key(events[i].kv));
}

void rp_durable_registry_init(
	struct rp_durable_registry *g, struct rp_raft *raft, void (*on_change)(void *), void *ctx)
{
	const struct rp_span end = {(const uint8_t *)PREFIX_END, PREFIX_BYTES};
	struct rp_kv_record r = {.key = {(const uint8_t *)RP_DURABLE_KEY_PREFIX, PREFIX_BYTES}};

	*g = (struct rp_durable_registry){.raft = raft,
		.hook = {.on_commit = on_commit, .ctx = g},
		.on_change = on_change,
		.ctx = ctx};
	rp_list_init(&g->changed);
	rp_kv_hook_add(store_of(g), &g->hook);
	while (rp_kv_record_page(store_of(g), r.key, true, end, &r, 1) == 1)
		note_key(g, r.key);
}

void rp_durable_registry_fini(struct rp_durable_registry *g)
{
	struct rp_list *n;

	rp_kv_hook_remove(store_of(g), &g->hook);
	while ((n = rp_list_pop_front(&g->changed)))
		free(rp_list_entry(n, struct rp_durable_mail, link));
}

struct rp_durable_mail *rp_durable_registry_next(struct rp_durable_registry *g)
{
	struct rp_durable_mail *m;
	struct rp_kv_record r;

	if (rp_list_empty(&g->changed))
		return NULL;
	m = rp_list_entry(rp_list_pop_front(&g->changed), struct rp_durable_mail, link);
	if (rp_kv_record_get(store_of(g), mail_key(m), &r) && !r.deleted)
		mail_set_record(m, r.value);
	return m;
}

bool rp_durable_registry_walk(
	const struct rp_durable_registry *g, struct rp_span *name, struct rp_span *record)
{
	const struct rp_span end = {(const uint8_t *)PREFIX_END, PREFIX_BYTES};
	struct rp_kv_record r = {.key = {name->data ? name->data - PREFIX_BYTES
						    : (const uint8_t *)RP_DURABLE_KEY_PREFIX,
					 PREFIX_BYTES + name->length}};

	while (rp_kv_record_page(store_of(g), r.key, true, end, &r, 1) == 1) {
		*name = (struct rp_span){r.key.data + PREFIX_BYTES, r.key.length - PREFIX_BYTES};
		*record = r.value;
		if (!r.deleted && name->length <= RP_NAME_BYTES_MAX)
			return true;
	}
	return false;
}

void rp_durable_registry_nodes(
	const struct rp_durable_registry *g, struct rp_durable_settings *settings)
{
	const struct rp_raft_machine *machine = rp_raft_machine(g->raft);

	settings->node_count = 0;
	for (uint32_t i = 0; i < RP_MIN(machine->member_count, RP_DURABLE_NODES_MAX); i++) {
		if (!machine->members[i].learner)
			settings->nodes[settings->node_count++] = machine->members[i].id;
	}
}

/* ---- Swaps ---- */

struct rp_durable_mail *rp_durable_swap_mail(
	struct rp_span name, uint64_t expected, const struct rp_durable_record *record)
{
	struct rp_durable_mail *m = mail_new(name);

	m->expected = expected;
	if (record)
		mail_set_record(
			m, (struct rp_span){(const uint8_t *)record,
				   sizeof(*record) - (record->move.to ? 0 : sizeof(record->move))});
	return m;
}

static void ignore_result(void *ctx, const struct rp_raft_result *result)
{
}

void rp_durable_registry_write(
	struct rp_durable_registry *g, const struct rp_kv_system_op *op, rp_raft_done_fn done)
{
	const struct rp_kv_txn txn = {.system = op, .system_count = 1};

	if (rp_raft_status(g->raft)->leader != 0)
		rp_raft_propose(g->raft,
			&(struct rp_raft_command){.type = RP_RAFT_TXN, .txn = &txn},
			done ?: ignore_result, NULL);
}

void rp_durable_registry_propose(
	struct rp_durable_registry *g, const struct rp_durable_mail *swap, rp_raft_done_fn done)
{
	const struct rp_kv_system_op op = {.type = RP_KV_SYSTEM_SWAP,
		.key = mail_key(swap),
		.value = swap->record,
		.user = swap->expected};

	rp_durable_registry_write(g, &op, done);
}
