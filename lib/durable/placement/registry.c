/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The records of durable queues in the Raft store. See registry.h.
 *
 * A queue's *record* names its dispatcher and its copies. *Mail* is an allocated message that
 * carries one record between this thread and a shard. A *swap* is a compare-and-swap of a record.
 */

#include <ctype.h>
#include <stdlib.h>

#include <base/util/assert.h>
#include <durable/placement/registry.h>
#include <model/key.h>

/* The end of the range of the records' keys: '0' is the character after '/'. */
#define PREFIX_END RP_KV_HIDDEN_PREFIX "queue0"
#define PREFIX_BYTES (sizeof(RP_DURABLE_KEY_PREFIX) - 1)

static struct rp_kv *store_of(const struct rp_durable_registry *registry)
{
	return rp_raft_machine(registry->raft)->kv;
}

/* Creates mail about a queue, with an empty record. */
static struct rp_durable_mail *mail_new(struct rp_span name)
{
	struct rp_durable_mail *mail = calloc(1, sizeof(*mail));

	RP_ASSERT(mail != NULL);
	memcpy(mail->key, RP_DURABLE_KEY_PREFIX, PREFIX_BYTES);
	rp_span_write(mail->key + PREFIX_BYTES, name);
	mail->name = (struct rp_span){mail->key + PREFIX_BYTES, name.length};
	mail->record.data = mail->value;
	return mail;
}

static struct rp_span mail_key(const struct rp_durable_mail *mail)
{
	return (struct rp_span){mail->key, PREFIX_BYTES + mail->name.length};
}

/* Copies a record into mail. A longer value is cut to a size that is still malformed. */
static void mail_set_record(struct rp_durable_mail *mail, struct rp_span record)
{
	record.length = RP_MIN(record.length, sizeof(mail->value));
	rp_span_write(mail->value, record);
	mail->record.length = record.length;
}

/* ---- Records ---- */

/* Returns true if a key is the prefix of records, followed by a possible name of a queue. */
static bool is_record_key(struct rp_span key)
{
	if (key.length <= PREFIX_BYTES || key.length > PREFIX_BYTES + RP_NAME_BYTES_MAX)
		return false;
	return memcmp(key.data, RP_DURABLE_KEY_PREFIX, PREFIX_BYTES) == 0;
}

static struct rp_span name_in_key(struct rp_span key)
{
	return (struct rp_span){key.data + PREFIX_BYTES, key.length - PREFIX_BYTES};
}

/*
 * Queues mail for a hidden key that has changed, if the key is a record, and notifies the owner.
 * The value is read only when the mail is taken.
 */
static void note_key(struct rp_durable_registry *registry, struct rp_span key)
{
	struct rp_durable_mail *mail;

	if (!is_record_key(key))
		return;
	mail = mail_new(name_in_key(key));
	rp_list_push_back(&registry->changed, &mail->link);
	registry->changes++;
	if (registry->on_change)
		registry->on_change(registry->ctx);
}

static void on_commit(void *ctx, int64_t revision, const struct rp_kv_event *events, uint32_t count,
	uint64_t origin)
{
	/* Hidden keys have calls of their own. */
	for (uint32_t i = 0; i < count && rp_kv_is_hidden(rp_kv_version_key(events[i].kv)); i++)
		note_key(ctx, rp_kv_version_key(events[i].kv));
}

void rp_durable_registry_init(struct rp_durable_registry *registry, struct rp_raft *raft,
	void (*on_change)(void *), void *ctx)
{
	const struct rp_span end = {(const uint8_t *)PREFIX_END, PREFIX_BYTES};
	struct rp_kv_record r = {.key = {(const uint8_t *)RP_DURABLE_KEY_PREFIX, PREFIX_BYTES}};

	*registry = (struct rp_durable_registry){.raft = raft,
		.hook = {.on_commit = on_commit, .ctx = registry},
		.on_change = on_change,
		.ctx = ctx};
	rp_list_init(&registry->changed);
	rp_kv_hook_add(store_of(registry), &registry->hook);
	/* Each call reads the one key that follows `r.key`. */
	while (rp_kv_record_page(store_of(registry), r.key, /* after= */ true, end, &r, 1) == 1)
		note_key(registry, r.key);
}

void rp_durable_registry_fini(struct rp_durable_registry *registry)
{
	rp_kv_hook_remove(store_of(registry), &registry->hook);
	while (!rp_list_empty(&registry->changed)) {
		struct rp_list *node = rp_list_pop_front(&registry->changed);

		free(rp_list_entry(node, struct rp_durable_mail, link));
	}
}

struct rp_durable_mail *rp_durable_registry_next(struct rp_durable_registry *registry)
{
	struct rp_durable_mail *mail;
	struct rp_kv_record r;

	if (rp_list_empty(&registry->changed))
		return NULL;
	mail = rp_list_entry(rp_list_pop_front(&registry->changed), struct rp_durable_mail, link);
	if (rp_kv_record_get(store_of(registry), mail_key(mail), &r) && !r.deleted)
		mail_set_record(mail, r.value);
	return mail;
}

bool rp_durable_registry_walk(
	const struct rp_durable_registry *registry, struct rp_span *name, struct rp_span *record)
{
	const struct rp_span end = {(const uint8_t *)PREFIX_END, PREFIX_BYTES};
	struct rp_kv_record r = {.key = {(const uint8_t *)RP_DURABLE_KEY_PREFIX, PREFIX_BYTES}};

	/* The last result points into its key in the store, directly behind the prefix. */
	if (name->data)
		r.key = (struct rp_span){name->data - PREFIX_BYTES, PREFIX_BYTES + name->length};

	while (rp_kv_record_page(store_of(registry), r.key, /* after= */ true, end, &r, 1) == 1) {
		*name = name_in_key(r.key);
		*record = r.value;
		if (!r.deleted && name->length <= RP_NAME_BYTES_MAX)
			return true;
	}
	return false;
}

/*
 * Returns the start of a name that its siblings are likely to share. That start ends with the last
 * punctuation before the first digit, or else just before that digit.
 */
static struct rp_span prefix_of(struct rp_span name)
{
	size_t length = 0, punctuated = 0;

	while (length < name.length && !isdigit(name.data[length])) {
		if (ispunct(name.data[length]))
			punctuated = length + 1;
		length++;
	}
	if (punctuated > 0)
		return (struct rp_span){name.data, punctuated};
	/* An empty prefix would match every name. */
	return (struct rp_span){name.data, RP_MAX(length, (size_t)1)};
}

uint32_t rp_durable_registry_commonest_prefix(
	const struct rp_durable_registry *registry, char prefix[RP_NAME_BYTES_MAX + 1])
{
	struct rp_span name = {0}, record, present = {0}, best = {0};
	uint32_t count = 0, best_count = 0;

	/* The names are sorted, so those with one prefix follow each other. */
	while (rp_durable_registry_walk(registry, &name, &record)) {
		if (count == 0 || !rp_span_has_prefix(name, present)) {
			present = prefix_of(name);
			count = 0;
		}
		count++;
		if (count > best_count) {
			best = present;
			best_count = count;
		}
	}
	*rp_span_write((uint8_t *)prefix, best) = '\0';
	return best_count;
}

void rp_durable_registry_nodes(
	const struct rp_durable_registry *registry, struct rp_durable_settings *settings)
{
	const struct rp_raft_machine *machine = rp_raft_machine(registry->raft);

	settings->node_count = 0;
	for (uint32_t i = 0; i < RP_MIN(machine->member_count, RP_DURABLE_NODES_MAX); i++) {
		if (machine->members[i].learner)
			continue;
		settings->nodes[settings->node_count] = machine->members[i].id;
		settings->node_count++;
	}
}

bool rp_durable_registry_is_last_copy(
	const struct rp_durable_registry *registry, struct rp_span bytes, uint64_t node)
{
	const struct rp_raft_machine *machine = rp_raft_machine(registry->raft);
	struct rp_durable_record record;
	bool has_copy = false;

	if (!rp_durable_record_read(bytes, &record))
		return false;
	for (unsigned i = 0; i < record.count; i++) {
		if (record.copy_set[i].node == node)
			has_copy = true;
		else if (rp_raft_member_find(machine, record.copy_set[i].node))
			return false;
	}
	return has_copy;
}

/* ---- Swaps ---- */

struct rp_durable_mail *rp_durable_swap_mail(
	struct rp_span name, uint64_t expected, const struct rp_durable_record *record)
{
	struct rp_durable_mail *mail = mail_new(name);

	mail->expected = expected;
	if (record) {
		struct rp_span bytes = {(const uint8_t *)record, sizeof(*record)};

		/* A record is stored without its last fields while those fields are zero. */
		if (record->loss_epoch == 0 && record->move.to == 0)
			bytes.length = offsetof(struct rp_durable_record, move);
		else if (record->loss_epoch == 0)
			bytes.length = offsetof(struct rp_durable_record, loss_epoch);
		mail_set_record(mail, bytes);
	}
	return mail;
}

static void ignore_result(void *ctx, const struct rp_raft_result *result)
{
}

void rp_durable_registry_write(struct rp_durable_registry *registry,
	const struct rp_kv_system_op *op, rp_raft_done_fn done)
{
	const struct rp_kv_txn txn = {.system = op, .system_count = 1};

	if (rp_raft_status(registry->raft)->leader != 0)
		rp_raft_propose(registry->raft,
			&(struct rp_raft_command){.type = RP_RAFT_TXN, .txn = &txn},
			done ? done : ignore_result, /* ctx= */ NULL);
}

void rp_durable_registry_propose(struct rp_durable_registry *registry,
	const struct rp_durable_mail *swap, rp_raft_done_fn done)
{
	const struct rp_kv_system_op op = {.type = RP_KV_SYSTEM_SWAP,
		.key = mail_key(swap),
		.value = swap->record,
		.user = swap->expected};

	rp_durable_registry_write(registry, &op, done);
}

bool rp_durable_record_find(
	const struct rp_kv *kv, struct rp_span queue, struct rp_durable_record *record)
{
	uint8_t key[PREFIX_BYTES + RP_NAME_BYTES_MAX] = RP_DURABLE_KEY_PREFIX;
	struct rp_kv_record stored;

	if (!rp_queue_name_is_valid(queue))
		return false;
	rp_span_write(key + PREFIX_BYTES, queue);
	if (!rp_kv_record_get(kv, (struct rp_span){key, PREFIX_BYTES + queue.length}, &stored))
		return false;
	return !stored.deleted && rp_durable_record_read(stored.value, record);
}
