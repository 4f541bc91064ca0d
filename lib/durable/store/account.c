/* SPDX-License-Identifier: Apache-2.0 */

/* Charges a copy to a tenant. See account.h. */

#include <durable/store/copy.h>
#include <queue/log/dedup.h>
#include <queue/backlog/backlog.h>
#include <queue/ready/ready.h>

/* The memory of a message in the heap of delays, and on a ready list. */
#define DELAYED_BYTES 18
#define LISTED_BYTES 9
/* The share of an object in the buckets of a hash table. */
#define BUCKET_BYTES 16
/*
 * A checkpoint is worth waiting for if the checkpoint frees this fraction of the tenant's memory.
 */
#define WORTHWHILE_DIVISOR 16
/*
 * A checkpoint describes all copies in the commit. A checkpoint that a tenant requests waits this
 * long for each byte of the last commit, so that such checkpoints take a small part of the shard's
 * time.
 */
#define PAUSE_NS_PER_COMMIT_BYTE 100
/*
 * A copy that is being refilled may exceed `disk_bytes` by this fraction, as for the memory limit.
 */
#define PROGRESS_DIVISOR 4
/* A quota is short of disk space, or a node of memory, when less than this fraction is left. */
#define SHORT_DIVISOR 4
/* A node that is short of memory starts a checkpoint at this fraction of the usual size. */
#define EARLY_DIVISOR 4

/* ---- Sizes ---- */

/* Returns the memory of a vector or an array that has `bytes` bytes, or has no block. */
static uint64_t block_bytes_of(size_t bytes)
{
	return bytes > 0 ? memory_block_bytes(bytes) : 0;
}

/* Returns the memory that keeps a copy's items. */
static uint64_t item_memory_bytes(const struct copy *copy)
{
	uint64_t bytes = copy->account.block_count * BLOCK_MEMORY_BYTES;

	for (unsigned space = 0; space < SPACE_COUNT; space++) {
		const struct log *log = copy->logs[space];

		bytes += log->memory_bytes + block_bytes_of(log->capacity * LOG_PLACE_BYTES);
	}
	return bytes;
}

/* Returns all that the account of a copy pays for the copy itself. */
static uint64_t own_bytes(const struct copy *copy)
{
	const struct copy_account *account = &copy->account;
	uint64_t bytes = item_memory_bytes(copy) + memory_block_bytes(sizeof(*copy));

	bytes += block_bytes_of(copy->name.capacity);
	bytes += block_bytes_of(copy->index_changes.bytes.capacity);
	return bytes + account->filling_bytes + account->writing_bytes + account->reserved_bytes;
}

/* Returns the size of the state that the queue of a copy has on this node. */
static uint64_t state_bytes(const struct copy *copy)
{
	return copy_memory(copy)->used_bytes - own_bytes(copy);
}

/*
 * Returns the disk space of a copy. The copy's files include acked messages until a compaction. The
 * dead bytes that are too few for a compaction do not count, because the tenant could not free
 * those bytes.
 */
static uint64_t disk_bytes(const struct copy *copy)
{
	uint64_t bytes = copy->account.file_bytes + copy->account.unstored_bytes;

	if (!copy->on_disk)
		return 0;
	bytes -= RP_MIN(bytes, compaction_bytes_min(copy->store));
	return RP_MAX(bytes, copy_message_bytes(copy));
}

struct copy_size account_size(const struct copy *copy)
{
	uint64_t bytes = item_memory_bytes(copy);

	/* The next checkpoint frees the unstored items, and no other copy gets transient jobs. */
	bytes -= RP_MIN(bytes, copy->account.unstored_bytes + copy->transient_bytes);
	bytes += memory_block_bytes(sizeof(*copy)) + copy->account.takeover_bytes;
	return (struct copy_size){bytes, disk_bytes(copy)};
}

struct copy_size account_lack(const struct copy *copy, struct copy_size size)
{
	const struct copy_size present = copy ? account_size(copy) : (struct copy_size){0};

	size.memory_bytes -= RP_MIN(size.memory_bytes, present.memory_bytes);
	size.disk_bytes -= RP_MIN(size.disk_bytes, present.disk_bytes);
	return size;
}

/* ---- Admission ---- */

static bool fits_disk_quota(const struct rp_quota *quota, uint64_t bytes, enum memory_use use)
{
	uint64_t limit_bytes = (uint64_t)quota->limits[RP_QUOTA_disk_bytes];
	uint64_t used_bytes = (uint64_t)rp_quota_used(quota, RP_QUOTA_disk_bytes);

	if (use == MEMORY_PROGRESS)
		limit_bytes += limit_bytes / PROGRESS_DIVISOR;
	return bytes <= limit_bytes && used_bytes <= limit_bytes - bytes;
}

enum rp_qstatus account_refusal(const struct store *store, const struct queue *q, bool on_disk,
	struct copy_size more, enum memory_use use)
{
	const struct memory *memory = &q->roles->memory;
	const struct rp_quota *quota = queue_quota(q);

	if (on_disk && disk_is_full(store, more.disk_bytes))
		return RP_Q_DISK_FULL;
	if (on_disk && store->disk.failed)
		return RP_Q_QUEUE_BUFFERS;
	if (!memory_fits_node(memory, more.memory_bytes, use))
		return RP_Q_QUEUE_BUFFERS;
	if (!quota)
		return RP_Q_OK;
	if (on_disk && !fits_disk_quota(quota, more.disk_bytes, use))
		return RP_Q_QUOTA_DISK;
	return memory_fits(memory, more.memory_bytes, use) ? RP_Q_OK : RP_Q_QUOTA_MEMORY;
}

uint64_t account_headroom_bytes(const struct copy *copy)
{
	if (!copy->on_disk)
		return 0;
	return copy->member.tenant->disk_messages * (DELAYED_BYTES + LISTED_BYTES);
}

bool account_is_short_of_disk(const struct copy *copy)
{
	const struct rp_quota *quota = copy_quota(copy);

	if (!quota)
		return false;
	return !fits_disk_quota(quota, (uint64_t)quota->limits[RP_QUOTA_disk_bytes] / SHORT_DIVISOR,
		MEMORY_NEW_WORK);
}

/* Makes a checkpoint start soon, unless a checkpoint is under way. */
static void hurry_checkpoint(struct store *store)
{
	struct checkpoint *checkpoint = &store->checkpoint;
	uint64_t pause_ns = checkpoint->commit_bytes * PAUSE_NS_PER_COMMIT_BYTE;

	if (checkpoint->state == CHECKPOINT_IDLE)
		checkpoint->due_ns = RP_MIN(checkpoint->due_ns, store->qs->now_ns + pause_ns);
}

void account_relieve_node(struct store *store)
{
	const struct memory *memory = &store->qs->memory;

	if (store->unstored_bytes == 0)
		return;
	if (memory_free_bytes(memory) >= memory_budget_bytes(memory) / SHORT_DIVISOR)
		return;
	if (store->unstored_bytes >= window_checkpoint_bytes(store) / EARLY_DIVISOR)
		hurry_checkpoint(store);
}

bool account_request_checkpoint(struct copy *copy)
{
	const struct memory *memory = copy_memory(copy);
	uint64_t held_bytes = memory->sum ? memory->sum->used_bytes : memory->used_bytes;
	uint64_t freed_bytes =
		copy->member.tenant->bytes[WINDOW_UNSTORED] + copy->index_changes.bytes.length;

	if (copy->store->disk.failed || freed_bytes <= held_bytes / WORTHWHILE_DIVISOR)
		return false;
	hurry_checkpoint(copy->store);
	return true;
}

/* ---- Charges ---- */

static void set_reserve(struct copy *copy, uint64_t bytes)
{
	if (bytes == copy->account.reserved_bytes)
		return;
	memory_charge(copy_memory(copy), (int64_t)(bytes - copy->account.reserved_bytes));
	copy->account.reserved_bytes = bytes;
}

/*
 * Returns true if a quota pays for a large index without a live item, which a checkpoint deletes.
 */
static bool has_dead_index(const struct copy *copy)
{
	if (!copy_quota(copy) || copy->account.block_count > 0 || rp_list_empty(&copy->changed))
		return false;
	return copy->account.file_bytes > compaction_bytes_min(copy->store);
}

static void set_promised_disk(struct copy *copy, uint64_t bytes)
{
	struct rp_queue_budget *budget = copy->store->qs->allocator.budget;

	if (bytes == copy->account.promised_disk_bytes)
		return;
	__atomic_fetch_add(&budget->promised_disk_bytes, bytes - copy->account.promised_disk_bytes,
		__ATOMIC_RELAXED);
	copy->account.promised_disk_bytes = bytes;
}

void account_update(struct copy *copy)
{
	const struct copy_account *account = &copy->account;
	struct copy_size lack = {0};
	uint64_t present_bytes;

	if (!copy->queue)
		return;
	present_bytes = RP_MIN(state_bytes(copy), account->takeover_bytes);
	if (account_has_promise(account))
		lack = account_lack(copy, account->promised);
	set_reserve(copy, account->takeover_bytes - present_bytes + lack.memory_bytes);
	set_promised_disk(copy, lack.disk_bytes);
	queue_charge_disk(copy->queue, disk_bytes(copy) + lack.disk_bytes);
	/* No dispatcher announces the end of the outcomes in a copy that has been discarded. */
	if (copy_message_count(copy) == 0 &&
		copy->queue->roles->outcome_bytes[RP_MEDIUM_MEMORY] > 0)
		queue_charge_outcomes(copy->store->qs, copy->queue, 0, 0);

	window_join(copy);
	window_set_disk_messages(copy, copy->on_disk ? copy_message_count(copy) : 0);
	/* The items of a copy that moves to disk were in memory before, and do not count. */
	window_set(copy, WINDOW_UNSTORED,
		account->unstored_bytes - RP_MIN(account->unstored_bytes, copy->unmoved_bytes));
	if (window_needs_checkpoint(copy) || has_dead_index(copy))
		hurry_checkpoint(copy->store);
}

void account_promise(struct copy *copy, struct copy_size size)
{
	copy->account.promised = size;
	account_update(copy);
}

void account_set_queue(struct copy *copy, struct queue *q)
{
	int64_t bytes;

	copy->account.promised = (struct copy_size){0};
	set_promised_disk(copy, 0);
	set_reserve(copy, 0);
	window_leave(copy);
	if (copy->queue) {
		queue_charge_disk(copy->queue, 0);
		queue_charge_outcomes(copy->store->qs, copy->queue, 0, 0);
	}
	bytes = (int64_t)own_bytes(copy);
	memory_charge(copy_memory(copy), -bytes);
	copy->queue = q;
	memory_charge(copy_memory(copy), bytes);
	account_update(copy);
}

/* ---- The size of a takeover ---- */

void account_measure_state(struct copy *copy)
{
	copy->account.takeover_bytes = state_bytes(copy);
}

void account_set_takeover(struct copy *copy, uint64_t bytes)
{
	const struct rp_queue_budget *budget = copy->store->qs->allocator.budget;

	copy->account.takeover_bytes =
		RP_MIN(bytes, __atomic_load_n(&budget->limit_bytes, __ATOMIC_RELAXED));
}

/*
 * Sets the bit of a message group in a bitmap, and returns true if that bit was clear. With eight
 * bits for each message, at most one group in sixteen finds the bit taken by another group.
 */
static bool note_group(struct vector *bitmap, uint64_t digest)
{
	uint8_t *byte = &bitmap->data[digest / 8 % bitmap->length];
	uint8_t mask = (uint8_t)(1u << digest % 8);
	bool is_new = !(*byte & mask);

	*byte |= mask;
	return is_new;
}

/* Estimates the state that a dispatcher builds for a live message. */
static uint64_t message_state_bytes(const struct log_ref *ref, struct vector *groups)
{
	struct rp_schedule schedule;
	uint8_t flags = log_schedule(ref, &schedule);
	bool opens_group;
	uint64_t bytes;

	if (flags == 0)
		return 0;
	bytes = schedule.delay_ms > 0 ? DELAYED_BYTES : LISTED_BYTES;
	if (flags & RP_MESSAGE_JOB)
		bytes += ENTRY_BYTES + BUCKET_BYTES;
	if (rp_flags_have_task(log_summary(ref).flags)) {
		/* An outcome is in the heap of expiries, and on no list. */
		if (rp_task_is_finished(task_fields(ref).state))
			return outcome_item_bytes(task_fields(ref).state) + DELAYED_BYTES;
		bytes += TASK_BYTES;
	}
	/* A delayed message gets a group only while the memory allows that. */
	if (!schedule.group_digest || schedule.delay_ms > 0)
		return bytes;
	opens_group = note_group(groups, schedule.group_digest);
	return opens_group ? bytes + GROUPED_LIST_BYTES : bytes;
}

void account_estimate_takeover(struct copy *copy)
{
	const struct log *keys = copy->logs[SPACE_KEYS];
	struct log *messages = copy->logs[SPACE_MESSAGES];
	struct memory *scratch = &copy->store->io_memory;
	size_t bitmap_bytes = (size_t)messages->live + 1;
	struct vector groups = {0};
	struct log_ref ref;
	uint64_t bytes = 0;

	memset(vector_append(scratch, &groups, bitmap_bytes), 0, bitmap_bytes);
	for (bool more = log_seek(messages, 0, &ref); more; more = log_next(messages, &ref)) {
		if (log_desc(&ref)->state != DESC_SETTLED)
			bytes += message_state_bytes(&ref, &groups);
	}
	vector_free(scratch, &groups);
	if (keys->live > 0) {
		size_t item_bytes = keys->bytes / keys->live;
		size_t fixed_bytes = sizeof(struct rp_message_header) + sizeof(struct key_value);
		size_t key_bytes = item_bytes - RP_MIN(item_bytes, fixed_bytes);

		bytes += keys->live * memory_block_bytes(sizeof(struct dedup_key) + key_bytes);
	}
	copy->account.takeover_bytes = bytes;
}
