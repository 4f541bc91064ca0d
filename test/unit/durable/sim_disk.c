/* SPDX-License-Identifier: Apache-2.0 */

/* The files of one shard in memory. See sim_disk.h. */

#include <stdlib.h>

#include <base/util/assert.h>

#include "sim_disk.h"

#define SECTOR_BYTES 512
/* Older deletions are durable. */
#define DELETIONS_MAX 16

/* A write or a deletion that is not durable yet. */
struct sim_undo {
	enum rp_durable_worker worker;
	enum rp_durable_action action;
	bool has_created;
	size_t offset, old_length;
	struct sim_file old; /* The overwritten bytes, or the deleted file. */
};

static int compare(const struct rp_durable_file *a, const struct rp_durable_file *b)
{
	const uint64_t x[] = {a->kind, a->uid, a->number, a->hash},
		       y[] = {b->kind, b->uid, b->number, b->hash};

	for (size_t i = 0; i < RP_ARRAY_SIZE(x); i++) {
		if (x[i] != y[i])
			return x[i] < y[i] ? -1 : 1;
	}
	return 0;
}

static size_t place_of(const struct sim_disk *disk, const struct rp_durable_file *id)
{
	size_t low = 0, high = disk->count;

	while (low < high) {
		size_t middle = (low + high) / 2;

		if (compare(&disk->files[middle].id, id) < 0)
			low = middle + 1;
		else
			high = middle;
	}
	return low;
}

struct sim_file *sim_disk_find(const struct sim_disk *disk, struct rp_durable_file id)
{
	size_t at = place_of(disk, &id);

	return at < disk->count && compare(&disk->files[at].id, &id) == 0 ? &disk->files[at] : NULL;
}

struct sim_file *sim_disk_last(const struct sim_disk *disk, enum rp_durable_file_kind kind)
{
	for (size_t i = disk->count; i-- > 0;) {
		if (disk->files[i].id.kind == kind && disk->files[i].length > 0)
			return &disk->files[i];
	}
	return NULL;
}

/* Returns a file that has at least `length` bytes. */
static struct sim_file *extend(struct sim_disk *disk, struct rp_durable_file id, size_t length)
{
	struct sim_file *f = sim_disk_find(disk, id);

	if (!f) {
		size_t at = place_of(disk, &id);

		disk->files = realloc(disk->files, (disk->count + 1) * sizeof(*f));
		f = &disk->files[at];
		memmove(f + 1, f, (disk->count++ - at) * sizeof(*f));
		*f = (struct sim_file){.id = id, .data = malloc(1)};
	}
	if (length > f->length) {
		f->data = realloc(f->data, length);
		memset(f->data + f->length, 0, length - f->length);
		f->length = length;
	}
	return f;
}

void sim_disk_write(
	struct sim_disk *disk, struct rp_durable_file id, size_t offset, struct rp_span bytes)
{
	rp_span_write(extend(disk, id, offset + bytes.length)->data + offset, bytes);
}

/* Takes a file off the disk. The caller then owns the data. */
static struct sim_file take(struct sim_disk *disk, struct sim_file *f)
{
	const struct sim_file taken = *f;

	memmove(f, f + 1, (size_t)(disk->files + --disk->count - f) * sizeof(*f));
	return taken;
}

void sim_disk_remove(struct sim_disk *disk, struct rp_durable_file id)
{
	struct sim_file *f = sim_disk_find(disk, id);

	if (f)
		free(take(disk, f).data);
}

static void undo_add(struct sim_disk *disk, struct sim_undo undo)
{
	disk->undo = realloc(disk->undo, (disk->undo_count + 1) * sizeof(undo));
	disk->undo[disk->undo_count++] = undo;
}

/* Forgets the operations whose data has been freed. */
static void undo_compact(struct sim_disk *disk)
{
	size_t kept = 0;

	for (size_t i = 0; i < disk->undo_count; i++) {
		if (disk->undo[i].old.data)
			disk->undo[kept++] = disk->undo[i];
	}
	disk->undo_count = kept;
}

static void undo_free(struct sim_undo *undo)
{
	free(undo->old.data);
	undo->old.data = NULL;
}

static void do_write(
	struct sim_disk *disk, enum rp_durable_worker worker, const struct rp_durable_io *io)
{
	struct sim_file *f = sim_disk_find(disk, io->file);
	const struct sim_undo undo = {.worker = worker,
		.action = io->action,
		.has_created = !f,
		.offset = io->offset,
		.old_length = f ? f->length : 0,
		.old = {io->file, malloc((size_t)io->bytes + 1), io->bytes}};

	f = extend(disk, io->file, io->offset + io->bytes);
	memcpy(undo.old.data, f->data + io->offset, io->bytes);
	rp_span_write(f->data + io->offset, (struct rp_span){io->data, io->bytes});
	undo_add(disk, undo);
	disk->written_bytes += io->bytes;
}

/* A synced write also makes the earlier operations on the same file durable. */
static void do_sync(struct sim_disk *disk, enum rp_durable_worker worker)
{
	size_t deletions = 0;

	for (size_t i = disk->undo_count; i-- > 0;) {
		struct sim_undo *undo = &disk->undo[i];

		if (!undo->old.data)
			continue;
		if (undo->action == RP_DURABLE_REMOVE ? ++deletions <= DELETIONS_MAX
						      : undo->worker != worker)
			continue;
		undo_free(undo);
		for (size_t k = 0; k < i; k++) {
			if (compare(&disk->undo[k].old.id, &undo->old.id) == 0)
				undo_free(&disk->undo[k]);
		}
	}
	undo_compact(disk);
	disk->syncs++;
}

void sim_disk_perform(struct sim_disk *disk, enum rp_durable_worker worker,
	struct rp_durable_io *batch, uint32_t count)
{
	for (struct rp_durable_io *io = batch; io < batch + count; io++) {
		struct sim_file *f = sim_disk_find(disk, io->file);

		switch (io->action) {
		case RP_DURABLE_READ:
		case RP_DURABLE_READ_UNCACHED:
			io->read_bytes = 0;
			io->is_unavailable = disk->is_unreadable;
			if (!f || io->offset >= f->length || io->is_unavailable)
				break;
			io->read_bytes = (uint32_t)RP_MIN(io->bytes, f->length - io->offset);
			rp_span_write(
				io->data, (struct rp_span){f->data + io->offset, io->read_bytes});
			disk->read_bytes += io->read_bytes;
			break;
		case RP_DURABLE_WRITE:
			do_write(disk, worker, io);
			break;
		case RP_DURABLE_SYNC:
			do_sync(disk, worker);
			break;
		case RP_DURABLE_REMOVE:
		case RP_DURABLE_SET_ASIDE:
			if (!f)
				break;
			disk->files_set_aside += io->action == RP_DURABLE_SET_ASIDE;
			undo_add(disk, (struct sim_undo){.worker = worker,
					       .action = io->action,
					       .old = take(disk, f)});
		}
	}
}

static void undo_write(struct sim_disk *disk, const struct sim_undo *undo, struct rp_rand *rand)
{
	struct sim_file *f = sim_disk_find(disk, undo->old.id);
	bool is_torn = rp_rand_below(rand, 2);
	size_t end = f ? RP_MIN(undo->offset + undo->old.length, f->length) : 0;

	for (size_t at = undo->offset, bytes; at < end; at += bytes) {
		bytes = RP_MIN(end - at, SECTOR_BYTES - at % SECTOR_BYTES);
		if (!is_torn || rp_rand_below(rand, 3) == 0)
			memcpy(f->data + at, undo->old.data + (at - undo->offset), bytes);
	}
	disk->torn_writes += is_torn;
	disk->lost_writes += !is_torn;
	if (!f || is_torn || rp_rand_below(rand, 3) == 0)
		return;
	f->length = RP_MIN(f->length, undo->old_length);
	if (undo->has_created && rp_rand_below(rand, 2))
		sim_disk_remove(disk, f->id);
}

void sim_disk_lose_writes(
	struct sim_disk *disk, enum rp_durable_worker worker, struct rp_rand *rand)
{
	bool is_power_failure = worker == RP_DURABLE_WORKER_COUNT;
	uint64_t quarters_undone = rp_rand_below(rand, 5);

	for (size_t i = disk->undo_count; i-- > 0;) {
		struct sim_undo *undo = &disk->undo[i];
		bool is_write = undo->action == RP_DURABLE_WRITE;
		bool is_undone = rp_rand_below(rand, 4) < quarters_undone;

		if (!is_power_failure && (!is_write || undo->worker != worker))
			continue;
		if (is_undone && is_write) {
			undo_write(disk, undo, rand);
		} else if (is_undone && !sim_disk_find(disk, undo->old.id)) {
			sim_disk_write(disk, undo->old.id, 0,
				(struct rp_span){undo->old.data, undo->old.length});
			disk->undone_deletions++;
		}
		undo_free(undo);
	}
	undo_compact(disk);
}

int sim_disk_recover(const struct sim_disk *disk, struct rp_durable *d, uint64_t now_ns)
{
	struct rp_durable_entry *entries = calloc(disk->count + 1, sizeof(*entries));
	size_t count = disk->count;
	int rc;

	/* The recovery must accept any order. */
	for (size_t i = 0; i < count; i++)
		entries[count - 1 - i] =
			(struct rp_durable_entry){disk->files[i].id, disk->files[i].length};
	rc = rp_durable_recover(d, entries, count, now_ns);
	free(entries);
	return rc;
}

void sim_disk_copy(struct sim_disk *to, const struct sim_disk *from)
{
	sim_disk_wipe(to);
	for (size_t i = 0; i < from->count; i++)
		sim_disk_write(to, from->files[i].id, 0,
			(struct rp_span){from->files[i].data, from->files[i].length});
}

uint64_t sim_disk_bytes(const struct sim_disk *disk)
{
	uint64_t bytes = 0;

	for (size_t i = 0; i < disk->count; i++)
		bytes += disk->files[i].length;
	return bytes;
}

void sim_disk_wipe(struct sim_disk *disk)
{
	while (disk->count > 0)
		free(disk->files[--disk->count].data);
	while (disk->undo_count > 0)
		undo_free(&disk->undo[--disk->undo_count]);
	free(disk->files);
	free(disk->undo);
	disk->files = NULL;
	disk->undo = NULL;
}
