/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The shard's message log: group commit, the head file, and reads.
 *
 * One write is in progress at a time, and the changes that arrive meanwhile form the next group.
 * One read is in progress at a time, and the last read stays cached.
 */

#include <errno.h>

#include "durable_priv.h"

/* The head follows the last write after this time, so that a busy log pays few extra syncs. */
#define HEAD_DELAY_NS (100 * RP_NS_PER_MS)
#define SLOW_WRITE_NS (100 * RP_NS_PER_MS)
#define BUFFER_KEEP_BYTES (4u << 20)

static struct log_file *file_of(const struct rp_list *n)
{
	return rp_list_entry(n, struct log_file, link);
}

struct log_file *disk_last_file(struct disk *disk)
{
	return file_of(disk->files.prev);
}

/* Files are preallocated. */
static uint64_t space_of(const struct rp_durable *d, const struct log_file *f)
{
	return f->bytes ? RP_MAX(f->bytes, d->config.file_bytes) : 0;
}

struct log_file *disk_add_file(struct rp_durable *d, uint64_t number)
{
	struct log_file *f = memory_alloc(&d->io_memory, sizeof(*f));
	struct disk *disk = &d->disk;

	if (disk->file_count++ > 0)
		disk->closed_bytes += space_of(d, disk_last_file(disk));
	*f = (struct log_file){.number = number};
	rp_list_init(&f->blocks);
	rp_list_push_back(&disk->files, &f->link);
	return f;
}

void disk_forget_file(struct rp_durable *d)
{
	struct log_file *f = file_of(rp_list_pop_front(&d->disk.files));

	if (--d->disk.file_count > 0)
		d->disk.closed_bytes -= space_of(d, f);
	memory_free(&d->io_memory, f, sizeof(*f));
}

uint32_t disk_append(struct rp_durable *d, const struct change *c)
{
	struct disk *disk = &d->disk;
	struct log_file *f = disk_last_file(disk);

	if (disk->filling.length == 0 && f->bytes >= d->config.file_bytes) {
		group_seal(&d->io_memory, &disk->filling, f->number, f->bytes);
		f = disk_add_file(d, f->number + 1);
	}
	memcpy(buffer_append(&d->io_memory, &disk->filling, c->bytes), c, c->bytes);
	return (uint32_t)(f->bytes + disk->filling.length - c->bytes);
}

bool disk_is_full(const struct rp_durable *d, uint64_t bytes)
{
	uint64_t unwritten = d->disk.filling.length + d->disk.writing.length;

	return d->disk.free_bytes <
	       d->settings.reserve_bytes + unwritten * d->qs->config.shards + bytes;
}

uint64_t disk_stuck_at(const struct rp_durable *d)
{
	return d->disk.is_writing ? d->disk.write_ns + d->qs->config.dead_after_ns : RP_NEVER;
}

static void take_group(struct rp_durable *d)
{
	struct disk *disk = &d->disk;
	struct log_file *f = disk_last_file(disk);
	struct buffer spare = disk->writing;
	struct rp_list *n;

	group_commit(&d->io_memory, &disk->filling, d->config.owner, f->bytes);
	disk->writing = disk->filling;
	disk->filling = spare;
	disk->moved_bytes = 0;
	disk->write.data = buffer_span(&disk->writing);
	f->bytes += disk->writing.length;
	while ((n = rp_list_pop_front(&disk->dirty))) {
		struct copy *copy = rp_list_entry(n, struct copy, dirty);

		copy->writing = copy->applied;
		rp_list_push_back(&disk->syncing, &copy->syncing);
	}
}

uint64_t disk_flush(struct rp_durable *d)
{
	struct disk *disk = &d->disk;
	struct log_file *last = disk_last_file(disk);
	uint64_t first = file_of(disk->files.next)->number, now_ns = d->qs->now_ns;
	bool has_head = first > disk->removed_end || now_ns >= disk->head_ns;

	if (disk->is_writing || disk->failed)
		return RP_NEVER;
	if (disk->filling.length == 0 && !has_head)
		return disk->head_ns;
	disk->write = (struct rp_durable_write){.file = last->number, .offset = last->bytes};
	if (disk->filling.length > 0 && !disk->is_new)
		take_group(d);
	if (has_head || disk->is_new) {
		disk->head = head_make(first, last->number, last->bytes);
		disk->head_ns = RP_NEVER;
		disk->write.head = (struct rp_span){(uint8_t *)&disk->head, sizeof(disk->head)};
		disk->write.remove_first = disk->removed_end;
		disk->write.remove_end = disk->removed_end = first;
	} else if (disk->head_ns == RP_NEVER) {
		disk->head_ns = now_ns + HEAD_DELAY_NS;
	}
	disk->is_new = false;
	disk->is_writing = true;
	disk->write_ns = now_ns;
	d->ops->write(d->ctx, &disk->write);
	return RP_NEVER;
}

static void wake_waiter(struct rp_durable *d, struct rp_list *n)
{
	queue_wake(d->qs, rp_list_entry(n, struct copy, waiting)->queue->q);
}

void disk_written(struct rp_durable *d)
{
	struct disk *disk = &d->disk;
	struct rp_list *n;

	d->stats.log_writes++;
	d->stats.log_writes_slow += d->qs->now_ns - disk->write_ns > SLOW_WRITE_NS;
	d->stats.log_written_bytes += disk->writing.length;
	disk->synced_file = disk->write.file;
	disk->synced_bytes = disk->write.offset + disk->writing.length;
	disk->is_writing = false;
	disk->writing.length = 0;
	if (disk->writing.capacity > BUFFER_KEEP_BYTES)
		buffer_free(&d->io_memory, &disk->writing);
	while ((n = rp_list_pop_front(&disk->syncing))) {
		struct copy *copy = rp_list_entry(n, struct copy, syncing);

		copy->stored = copy->writing;
		queue_wake(d->qs, copy->queue->q);
	}
	while ((n = rp_list_pop_front(&disk->unwritten)))
		wake_waiter(d, n);
}

int disk_fetch(struct rp_durable *d, struct block *b, struct copy *waiter, struct rp_span *bytes)
{
	struct disk *disk = &d->disk;
	const struct excerpt *cached = &disk->cached;
	bool is_written =
		b->file < disk->synced_file ||
		(b->file == disk->synced_file && b->offset + b->span <= disk->synced_bytes);

	if (cached->file == b->file && cached->offset == b->offset &&
		cached->bytes.length == b->span) {
		*bytes = buffer_span(&cached->bytes);
		return cached->failed ? -EIO : 0;
	}
	b->closed = true;
	if (!is_written || disk->is_reading) {
		if (waiter && rp_list_empty(&waiter->waiting))
			rp_list_push_back(
				is_written ? &disk->readers : &disk->unwritten, &waiter->waiting);
		return -EAGAIN;
	}
	disk->is_reading = true;
	disk->reader = waiter;
	disk->compaction_reads = !waiter;
	disk->reading.file = b->file;
	disk->reading.offset = b->offset;
	d->ops->read(d->ctx, b->file, b->offset,
		buffer_append(&d->io_memory, &disk->reading.bytes, b->span), b->span);
	return -EAGAIN;
}

void disk_read(struct rp_durable *d, bool ok)
{
	struct disk *disk = &d->disk;
	struct buffer spare = disk->cached.bytes;

	d->stats.log_read_bytes += disk->reading.bytes.length;
	disk->cached = disk->reading;
	disk->cached.failed = !ok;
	spare.length = 0;
	if (spare.capacity > BUFFER_KEEP_BYTES)
		buffer_free(&d->io_memory, &spare);
	disk->reading.bytes = spare;
	disk->is_reading = false;
	/* The queue that has waited longest starts the next read. */
	if (!rp_list_empty(&disk->readers))
		wake_waiter(d, rp_list_pop_front(&disk->readers));
	if (disk->reader)
		wake_waiter(d, &disk->reader->waiting);
	disk->reader = NULL;
}
