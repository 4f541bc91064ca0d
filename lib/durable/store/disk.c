/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The shard's write-ahead log, with its group commit and its head file.
 *
 * One write is in progress at a time, and the changes that arrive meanwhile form the next group.
 * Only a recovery reads the log.
 */

#include <durable/durable_priv.h>

/* The head follows the last write after this time, so that a busy log pays few extra syncs. */
#define HEAD_DELAY_NS (100 * RP_NS_PER_MS)
#define SLOW_WRITE_NS (100 * RP_NS_PER_MS)
/* The duration of a write counts without the time that its bytes take at 50 MB/s. */
#define WRITE_NS_PER_BYTE 20
#define VECTOR_KEEP_BYTES (4u << 20)

struct file *file_new(struct rp_durable *d, struct rp_durable_file id, uint64_t bytes)
{
	struct file *f = memory_alloc(&d->io_memory, sizeof(*f));

	*f = (struct file){.id = id, .bytes = bytes};
	rp_list_init(&f->link);
	rp_list_init(&f->sparse);
	d->disk.file_bytes += bytes;
	return f;
}

void file_free(struct rp_durable *d, struct file *f)
{
	d->disk.file_bytes -= f->bytes;
	rp_list_remove(&f->link);
	rp_list_remove(&f->sparse);
	memory_free(&d->io_memory, f, sizeof(*f));
}

void disk_close_file(struct rp_durable *d)
{
	struct disk *disk = &d->disk;
	const struct rp_durable_file id = {RP_DURABLE_LOG, .number = disk->last_file};

	if (disk->last_bytes == 0)
		return;
	group_seal(&d->io_memory, &disk->filling.bytes, disk->last_file++, disk->last_bytes);
	rp_list_push_back(&d->checkpoint.unused, &file_new(d, id, disk->last_bytes)->link);
	disk->last_bytes = 0;
}

void disk_cut(struct rp_durable *d, uint64_t first_file)
{
	d->disk.first_file = first_file;
	d->disk.head_ns = 0;
	d->disk.cuts++;
}

bool disk_is_full(const struct rp_durable *d, uint64_t bytes)
{
	uint64_t unwritten =
		changes_size(&d->disk.filling) + changes_size(&d->disk.writing) + d->unstored_bytes;
	/* Acks and retries double an index, and the old index stays until the new one is complete.
	 */
	uint64_t for_indexes =
		2 * __atomic_load_n(&d->qs->memory.budget->index_bytes, __ATOMIC_RELAXED);

	return d->disk.free_bytes <
	       d->settings.reserve_bytes + for_indexes + unwritten * d->qs->config.shards + bytes;
}

uint64_t disk_stuck_at(const struct rp_durable *d)
{
	return d->disk.busy_ns == RP_NEVER ? RP_NEVER
					   : d->disk.busy_ns + d->qs->config.dead_after_ns;
}

static void batch_add(struct rp_durable *d, struct rp_durable_io io)
{
	memcpy(vector_append(&d->io_memory, &d->disk.batch, sizeof(io)), &io, sizeof(io));
}

/* Writes the next part of a group. */
static void add_part(struct rp_durable *d, struct rp_span bytes)
{
	if (bytes.length > 0)
		batch_add(d,
			(struct rp_durable_io){RP_DURABLE_WRITE,
				{RP_DURABLE_LOG, .number = d->disk.last_file}, d->disk.last_bytes,
				(uint8_t *)bytes.data, (uint32_t)bytes.length});
	d->disk.last_bytes += bytes.length;
}

static void write_group(struct rp_durable *d)
{
	struct disk *disk = &d->disk;
	struct change_list spare = disk->writing, *group = &disk->writing;
	struct rp_list *n;
	size_t at = 0;

	if (disk->last_bytes >= d->config.file_bytes)
		disk_close_file(d);
	group_commit_list(&d->io_memory, &disk->filling, d->config.owner, disk->last_bytes);
	disk->writing = disk->filling;
	disk->filling = spare;
	foreach_large (c, group) {
		add_part(d, changes_between(group, at, c->offset));
		add_part(d, (struct rp_span){(const uint8_t *)&c->head, sizeof(c->head)});
		add_part(d, c->message);
		at = c->offset;
	}
	add_part(d, changes_between(group, at, group->bytes.length));
	batch_add(d, (struct rp_durable_io){RP_DURABLE_SYNC});
	d->checkpoint.log_bytes += changes_size(group);
	while ((n = rp_list_pop_front(&disk->dirty))) {
		struct copy *copy = rp_list_entry(n, struct copy, dirty);

		copy->writing = copy->applied;
		rp_list_push_back(&disk->syncing, &copy->syncing);
	}
}

uint64_t disk_flush(struct rp_durable *d, bool is_paused)
{
	struct disk *disk = &d->disk;
	uint64_t now_ns = d->qs->now_ns;
	bool has_head = now_ns >= disk->head_ns || disk->is_new;

	if (disk->batch.length > 0 || disk->failed)
		return RP_NEVER;
	if (changes_size(&disk->filling) == 0 && now_ns < disk->head_ns)
		return disk->head_ns;
	disk->busy_ns = RP_MIN(disk->busy_ns, now_ns);
	if (is_paused)
		return RP_NEVER;
	/* A new log gets its head before its first file. */
	if (changes_size(&disk->filling) > 0 && !disk->is_new)
		write_group(d);
	if (has_head) {
		disk->head = head_make(disk->first_file, disk->last_file, disk->last_bytes);
		batch_add(d, (struct rp_durable_io){RP_DURABLE_WRITE, {RP_DURABLE_HEAD}, 0,
				     (uint8_t *)&disk->head, sizeof(disk->head)});
		batch_add(d, (struct rp_durable_io){RP_DURABLE_SYNC});
		if (!disk->is_new) {
			disk->head_ns = RP_NEVER;
			disk->written_cuts = disk->cuts;
		}
	} else if (disk->head_ns == RP_NEVER) {
		disk->head_ns = now_ns + HEAD_DELAY_NS;
	}
	disk->is_new = false;
	disk->started_ns = now_ns;
	d->ops->submit(d->ctx, RP_DURABLE_LOG_WRITER, (struct rp_durable_io *)disk->batch.data,
		(uint32_t)(disk->batch.length / sizeof(struct rp_durable_io)));
	return RP_NEVER;
}

static void sample_write(struct rp_durable *d)
{
	struct disk *disk = &d->disk;
	const struct rp_durable_io *batch = (const void *)disk->batch.data;
	uint64_t took_ns = d->qs->now_ns - disk->started_ns;
	unsigned syncs = 0;

	took_ns -= RP_MIN(took_ns, (uint64_t)changes_size(&disk->writing) * WRITE_NS_PER_BYTE);
	/* A write of a group together with the head has two syncs. */
	for (size_t i = 0; i < disk->batch.length / sizeof(*batch); i++)
		syncs += batch[i].action == RP_DURABLE_SYNC;
	took_ns /= RP_MAX(syncs, 1u);
	disk->write_us[d->stats.log_writes++ % WRITE_SAMPLES] =
		(uint32_t)RP_MIN(took_ns / RP_NS_PER_US + 1, (uint64_t)UINT32_MAX);
}

uint32_t disk_write_us(struct rp_durable *d)
{
	const uint32_t *samples = d->disk.write_us;
	uint32_t median = 0;

	if (d->disk.sampled_writes == d->stats.log_writes)
		return 0;
	d->disk.sampled_writes = d->stats.log_writes;
	for (unsigned i = 0; i < WRITE_SAMPLES; i++) {
		unsigned below = 0;

		for (unsigned k = 0; k < WRITE_SAMPLES; k++)
			below += samples[k] < samples[i];
		if (below <= WRITE_SAMPLES / 2)
			median = RP_MAX(median, samples[i]);
	}
	return median;
}

void disk_written(struct rp_durable *d)
{
	struct disk *disk = &d->disk;
	struct rp_list *n;

	sample_write(d);
	d->stats.log_writes_slow += d->qs->now_ns - disk->busy_ns > SLOW_WRITE_NS;
	d->stats.log_written_bytes += changes_size(&disk->writing);
	disk->synced_cuts = disk->written_cuts;
	disk->batch.length = 0;
	disk->busy_ns = RP_NEVER;
	changes_clear(&disk->writing);
	if (disk->writing.bytes.capacity > VECTOR_KEEP_BYTES)
		changes_free(&d->io_memory, &disk->writing);
	while ((n = rp_list_pop_front(&disk->syncing))) {
		struct copy *copy = rp_list_entry(n, struct copy, syncing);

		copy->stored = copy->writing;
		copy->move = MOVE_NONE;
		copy_wake(copy);
	}
}
