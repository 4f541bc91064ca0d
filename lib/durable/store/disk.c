/* SPDX-License-Identifier: Apache-2.0 */

/* The shard's write-ahead log. See disk.h. */

#include <durable/store/copy.h>

/* The head follows the last write after this time, so that a busy log pays few extra syncs. */
#define HEAD_DELAY_NS (100 * RP_NS_PER_MS)
#define SLOW_WRITE_NS (100 * RP_NS_PER_MS)
/* The duration of a write counts without the time that its bytes take at 50 MB/s. */
#define WRITE_NS_PER_BYTE 20
/* The disk keeps this many times the size of the indexes free. */
#define INDEX_SPACE_FACTOR 2

struct file *file_new(struct store *store, struct rp_durable_file id, uint64_t bytes)
{
	struct file *file = memory_alloc(&store->io_memory, sizeof(*file));

	*file = (struct file){.id = id, .bytes = bytes};
	rp_list_init(&file->link);
	rp_list_init(&file->sparse);
	store->disk.file_bytes += bytes;
	return file;
}

void file_free(struct store *store, struct file *file)
{
	store->disk.file_bytes -= file->bytes;
	rp_list_remove(&file->link);
	rp_list_remove(&file->sparse);
	memory_free(&store->io_memory, file, sizeof(*file));
}

static struct rp_durable_file last_file_id(const struct disk *disk)
{
	return (struct rp_durable_file){.kind = RP_DURABLE_LOG, .number = disk->last_file};
}

void disk_close_file(struct store *store)
{
	struct disk *disk = &store->disk;
	struct file *closed;

	if (disk->last_bytes == 0)
		return;
	/* The first group of the next file records the final size of this file. */
	group_seal(&store->io_memory, &disk->filling.bytes, disk->last_file, disk->last_bytes);
	closed = file_new(store, last_file_id(disk), disk->last_bytes);
	rp_list_push_back(&store->checkpoint.unused, &closed->link);
	disk->last_file++;
	disk->last_bytes = 0;
}

void disk_cut(struct store *store, uint64_t first_file)
{
	RP_ASSERT(first_file <= store->disk.last_file);
	store->disk.first_file = first_file;
	/* The head is due at once. A checkpoint deletes files when `synced_cuts` has caught up. */
	store->disk.head_ns = 0;
	store->disk.cuts++;
}

/* Returns the part of the disk's free space that no new message may use. */
static uint64_t claimed_bytes(const struct store *store)
{
	const struct rp_queue_budget *budget = store->qs->allocator.budget;
	const struct disk *disk = &store->disk;
	uint64_t unwritten =
		changes_size(&disk->filling) + changes_size(&disk->writing) + store->unstored_bytes;
	/* The shards share the disk, and each of them may be about to write as much. */
	uint64_t for_shards = unwritten * store->qs->config.shards;
	/* Acks and retries double an index, and the old index stays until the new one is whole. */
	uint64_t for_indexes =
		INDEX_SPACE_FACTOR * __atomic_load_n(&budget->index_bytes, __ATOMIC_RELAXED);
	uint64_t for_refills = __atomic_load_n(&budget->promised_disk_bytes, __ATOMIC_RELAXED);

	return disk->reserve_bytes + for_indexes + for_shards + for_refills;
}

uint64_t disk_space_bytes(const struct store *store)
{
	return store->disk.free_bytes - RP_MIN(store->disk.free_bytes, claimed_bytes(store));
}

bool disk_is_full(const struct store *store, uint64_t bytes)
{
	uint64_t claimed = claimed_bytes(store);

	return store->disk.free_bytes < claimed || store->disk.free_bytes - claimed < bytes;
}

bool disk_refuses_puts(const struct store *store)
{
	return disk_is_full(store, 0) || store->qs->now_ns < store->disk.full_until_ns;
}

uint64_t disk_stuck_at(const struct store *store)
{
	if (store->disk.busy_ns == RP_NEVER)
		return RP_NEVER;
	return store->disk.busy_ns + store->qs->config.dead_after_ns;
}

void disk_sign(const struct store *store, struct vector *changes, size_t offset)
{
	struct rp_span added = vector_span(changes);

	if (offset == changes->length)
		return;
	span_take(&added, offset);
	RP_ASSERT(rp_catalog_has_version(store->qs->catalog, changes_version(added)));
	changes_sign(changes, offset);
}

static void batch_add(struct store *store, struct rp_durable_io io)
{
	vector_add_span(&store->io_memory, &store->disk.batch, BYTES_OF(io));
}

/* Adds the write of the next part of a group to the batch. */
static void add_part(struct store *store, uint8_t version, struct rp_span bytes)
{
	struct disk *disk = &store->disk;

	if (bytes.length == 0)
		return;
	batch_add(store, (struct rp_durable_io){.action = RP_DURABLE_WRITE,
				 .file = last_file_id(disk),
				 .offset = disk->last_bytes,
				 .data = (uint8_t *)bytes.data,
				 .bytes = (uint32_t)bytes.length,
				 .version = version});
	disk->last_bytes += bytes.length;
}

void disk_release(struct copy *copy, uint64_t *bytes)
{
	memory_charge(copy_memory(copy), -(int64_t)*bytes);
	*bytes = 0;
}

/*
 * Returns the version that a program needs for the log, once the log has a group. The group may
 * commit an index with any type of the cluster version. A dispatcher that has learned of a raise
 * before this node may have sent even newer types.
 */
static uint8_t group_version(const struct store *store, const struct change_list *group)
{
	uint8_t version = changes_version(vector_span(&group->bytes));

	return RP_MAX(version, store->qs->catalog->cluster_version);
}

/* Completes the group that has been filling, and adds its writes and its sync to the batch. */
static void add_group(struct store *store)
{
	struct disk *disk = &store->disk;
	const struct change_list *group = &disk->writing;
	struct change_list emptied = disk->writing;
	size_t done = 0;
	uint8_t version;

	RP_ASSERT(changes_size(&emptied) == 0);
	if (disk->last_bytes >= store->config.file_bytes)
		disk_close_file(store);
	group_commit_list(&store->io_memory, &disk->filling, store->config.owner, disk->last_bytes);
	/* The two lists trade places, so that both keep their memory. */
	disk->writing = disk->filling;
	disk->filling = emptied;
	version = group_version(store, group);

	/* A large message is written straight from its buffer. */
	foreach_large (large, group) {
		add_part(store, version, changes_between(group, done, large->offset));
		add_part(store, version, BYTES_OF(large->head));
		add_part(store, version, large->message);
		done = large->offset;
	}
	add_part(store, version, changes_between(group, done, group->bytes.length));
	batch_add(store, (struct rp_durable_io){RP_DURABLE_SYNC});
	store->checkpoint.log_bytes += changes_size(group);

	/* What each copy has applied by now will be stored when this group is synced. */
	while (!rp_list_empty(&disk->dirty)) {
		struct copy *copy = rp_list_entry(disk->dirty.next, struct copy, dirty);

		rp_list_unlink(&copy->dirty);
		copy->writing = copy->applied;
		copy->account.writing_bytes = copy->account.filling_bytes;
		copy->account.filling_bytes = 0;
		rp_list_push_back(&disk->syncing, &copy->syncing);
	}
}

/* Adds the write of the head to the batch. The head may describe only what is synced before it. */
static void add_head(struct store *store)
{
	struct disk *disk = &store->disk;

	disk->head = head_make(disk->first_file, disk->last_file, disk->last_bytes);
	batch_add(store, (struct rp_durable_io){.action = RP_DURABLE_WRITE,
				 .file = {RP_DURABLE_HEAD},
				 .data = (uint8_t *)&disk->head,
				 .bytes = sizeof(disk->head)});
	batch_add(store, (struct rp_durable_io){RP_DURABLE_SYNC});
}

uint64_t disk_flush(struct store *store)
{
	struct disk *disk = &store->disk;
	uint64_t now_ns = store->qs->now_ns;
	bool has_changes = changes_size(&disk->filling) > 0;
	bool is_head_due = now_ns >= disk->head_ns;

	if (disk->batch.length > 0 || disk->failed)
		return RP_NEVER;
	if (!has_changes && !is_head_due)
		return disk->head_ns;
	disk->busy_ns = RP_MIN(disk->busy_ns, now_ns);

	if (disk->is_new) {
		/*
		 * A file without a head means damage, so the first group waits for the next write.
		 */
		add_head(store);
		disk->is_new = false;
	} else if (is_head_due) {
		if (has_changes)
			add_group(store);
		add_head(store);
		disk->head_ns = RP_NEVER;
		/* This head carries out all cuts so far. */
		disk->written_cuts = disk->cuts;
	} else {
		/*
		 * The usual write has only a group. The head follows later, for many groups at
		 * once.
		 */
		add_group(store);
		if (disk->head_ns == RP_NEVER)
			disk->head_ns = now_ns + HEAD_DELAY_NS;
	}
	disk->started_ns = now_ns;
	store->ops->submit(store->ctx, RP_DURABLE_LOG_WRITER,
		(struct rp_durable_io *)disk->batch.data,
		(uint32_t)(disk->batch.length / sizeof(struct rp_durable_io)));
	return RP_NEVER;
}

/* Counts the write that has just ended, and records how long each of its syncs has taken. */
static void sample_write(struct store *store)
{
	struct disk *disk = &store->disk;
	const struct rp_span batch = vector_span(&disk->batch);
	uint64_t transfer_ns = changes_size(&disk->writing) * WRITE_NS_PER_BYTE;
	uint64_t took_ns = store->qs->now_ns - disk->started_ns;
	uint64_t took_us;
	unsigned syncs = 0;

	/* A write of a group together with the head has two syncs. */
	foreach_element (struct rp_durable_io, io, batch) {
		if (io->action == RP_DURABLE_SYNC)
			syncs++;
	}
	took_ns -= RP_MIN(took_ns, transfer_ns);
	took_ns /= RP_MAX(syncs, 1u);
	/* A sample is never 0, which means "no sample". */
	took_us = took_ns / RP_NS_PER_US + 1;
	disk->write_us[store->stats.log_writes % WRITE_SAMPLES] =
		(uint32_t)RP_MIN(took_us, (uint64_t)UINT32_MAX);
	store->stats.log_writes++;
}

/* Returns the median, which is the largest sample that exceeds at most half of the samples. */
static uint32_t median_of(const uint32_t samples[WRITE_SAMPLES])
{
	uint32_t median = 0;

	for (unsigned i = 0; i < WRITE_SAMPLES; i++) {
		unsigned smaller = 0;

		for (unsigned k = 0; k < WRITE_SAMPLES; k++) {
			if (samples[k] < samples[i])
				smaller++;
		}
		if (smaller <= WRITE_SAMPLES / 2)
			median = RP_MAX(median, samples[i]);
	}
	return median;
}

uint32_t disk_take_write_us(struct store *store)
{
	if (store->disk.sampled_writes == store->stats.log_writes)
		return 0;
	store->disk.sampled_writes = store->stats.log_writes;
	return median_of(store->disk.write_us);
}

void disk_written(struct store *store)
{
	struct disk *disk = &store->disk;

	/* A completion without a write would confirm changes that are not on the disk. */
	RP_ASSERT(disk->batch.length > 0);
	sample_write(store);
	if (store->qs->now_ns - disk->busy_ns > SLOW_WRITE_NS)
		store->stats.log_writes_slow++;
	store->stats.log_written_bytes += changes_size(&disk->writing);
	disk->synced_cuts = disk->written_cuts;
	disk->batch.length = 0;
	disk->busy_ns = RP_NEVER;
	changes_clear(&disk->writing);
	if (disk->writing.bytes.capacity > window_kept_bytes(store))
		changes_free(&store->io_memory, &disk->writing);

	/* The copies with changes in this group can now report them as stored. */
	while (!rp_list_empty(&disk->syncing)) {
		struct copy *copy = rp_list_entry(disk->syncing.next, struct copy, syncing);

		rp_list_unlink(&copy->syncing);
		copy->stored = copy->writing;
		disk_release(copy, &copy->account.writing_bytes);
		/* The first group that a moving copy waits for is the commit of its checkpoint. */
		if (copy->move != MOVE_NONE)
			copy_set_move(copy, MOVE_NONE);
		copy_wake(copy);
	}
}
