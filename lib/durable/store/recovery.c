/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Rebuilds the copies at a start.
 *
 * A first pass over the write-ahead log finds the index that the last checkpoint has named for each
 * copy. The indexes are then loaded, and a second pass replays the log on top. A data file is read
 * only to rebuild an index. A damaged or foreign file is never deleted, but set aside. The cases
 * are:
 *
 * - An incomplete last group is a write that was never confirmed. The group is ignored.
 * - Index bytes or files that the log does not name come from an interrupted checkpoint. The bytes
 *   are ignored. The files are deleted before anything is written, unless they are many and the
 *   disk has plenty of space.
 * - A log file before the head's first file is a deletion that a power failure has undone. The file
 *   is deleted, and not replayed.
 * - A damaged change, manifest or commit, or half of the head, loses nothing.
 * - A damaged body in the log, or a missing or truncated data file, leaves damaged items whose ids
 *   are known. The copy stays complete, and repairs the items.
 * - An index that is missing or differs from its checksum has lost ids and acks of one queue. That
 *   copy gets a new incarnation, and every intact item of its data files. The readable part of the
 *   index and the log then remove the items whose acks they still have.
 * - A missing group or log file, or the lack of an intact head, has lost changes of unknown queues.
 *   All copies get a new incarnation, and keep their readable items. A copy without a readable
 *   index is rebuilt as above. A copy may also have lost its name, which the record with the copy's
 *   uid supplies later.
 * - A log with the id of another data directory is a restored backup. All copies get a new
 *   incarnation, and are kept although no record exists.
 * - A head of another format stops the start.
 */

#include <errno.h>
#include <stdlib.h>

#include <durable/store/rebuild.h>
#include <durable/store/recovery.h>

#define READ_BYTES_MAX (16u << 20)
#define HEAD_BYTES_MAX 4096
#define WHOLE_FILE UINT64_MAX
/* A higher number of a file comes from damage, and would soon make the next numbers wrap. */
#define FILE_NUMBER_LIMIT (UINT64_MAX / 2)
/* The first checkpoint deletes the replayed log files after this time. */
#define FIRST_CHECKPOINT_NS RP_NS_PER_S
/* A deletion can take milliseconds, so a start tries to avoid more than this many. */
#define FEW_DELETIONS 256
/* Even a small file occupies this much of the disk. */
#define FILE_BYTES_MIN 4096
/* A disk has plenty of space if it could take the files of a checkpoint this many times. */
#define PLENTY_FACTOR 8

/* A file that exists. */
struct found {
	struct rp_durable_entry entry;
	bool is_taken; /* The recovery has decided what happens to the file. */
	bool is_aside; /* The log says that the file was about to be set aside. */
	/* Set once a copy or the next checkpoint has taken charge of the file. */
	struct file *file;
};

struct recovery {
	struct store *store;
	struct found *found; /* Sorted by kind, uid and number. */
	size_t count;
	struct vector bytes; /* The last file that was read. */
	struct log_head head_copy;
	const struct log_head *head; /* NULL, or points to `head_copy`. */
	struct log_scan scan;
	bool is_intact;	 /* The log has all changes that were synced. */
	bool is_foreign; /* The log comes from another data directory. */
	bool needs_checkpoint;
	int error; /* The first error, after which no further I/O is performed. */
};

#define foreach_found(file, recovery)                                                              \
	for (struct found *file = (recovery)->found; file < (recovery)->found + (recovery)->count; \
		file++)

/* ---- Files ---- */

/* Orders structs that begin with a struct rp_durable_file. */
static int compare_files(const void *left, const void *right)
{
	const struct rp_durable_file *a = left, *b = right;

	if (a->kind != b->kind)
		return a->kind < b->kind ? -1 : 1;
	if (a->uid != b->uid)
		return a->uid < b->uid ? -1 : 1;
	if (a->number != b->number)
		return a->number < b->number ? -1 : 1;
	return 0;
}

/* Returns the existing file with an identity, or NULL. */
static struct found *find(const struct recovery *r, struct rp_durable_file id)
{
	return bsearch(&id, r->found, r->count, sizeof(r->found[0]), compare_files);
}

static bool is_file_of_queue(const struct found *found)
{
	return found->entry.file.kind == RP_DURABLE_DATA ||
	       found->entry.file.kind == RP_DURABLE_INDEX;
}

/* Makes sure that no new file of a queue gets a number that is in use. */
static void reserve_number(struct store *store, uint64_t number)
{
	if (number < FILE_NUMBER_LIMIT)
		store->checkpoint.last_number = RP_MAX(store->checkpoint.last_number, number);
}

/* Performs an operation, unless an earlier one has failed. */
static void perform(struct recovery *r, struct rp_durable_io *io)
{
	if (r->error == 0)
		r->error = r->store->ops->perform(r->store->ctx, io, 1);
}

/*
 * Reads the first `bytes` bytes of a file, or as many as are readable. The result lies in
 * recovery.bytes, and is valid until the next read.
 */
static struct rp_span read_start(struct recovery *r, const struct found *found, uint64_t bytes)
{
	size_t done = 0;

	bytes = RP_MIN(bytes, found->entry.bytes);
	r->bytes.length = 0;
	/* The extra byte gives even an empty file an address. */
	vector_append(&r->store->io_memory, &r->bytes, bytes + 1);
	while (done < bytes) {
		struct rp_durable_io io = {.action = RP_DURABLE_READ,
			.file = found->entry.file,
			.offset = done,
			.data = r->bytes.data + done,
			.bytes = (uint32_t)RP_MIN(bytes - done, READ_BYTES_MAX)};

		perform(r, &io);
		done += io.read_bytes;
		if (io.read_bytes < io.bytes)
			break;
	}
	r->store->stats.recovery_read_bytes += done;
	return (struct rp_span){r->bytes.data, done};
}

static void set_aside(struct recovery *r, const struct found *found)
{
	perform(r, &(struct rp_durable_io){RP_DURABLE_SET_ASIDE, found->entry.file});
	r->store->stats.files_set_aside++;
}

/*
 * Creates the store's description of a found file, and gives the file to `copy`. With NULL, the
 * next checkpoint deletes the file. A file that has been taken before stays where it is.
 */
static struct file *take(struct recovery *r, struct found *found, struct copy *copy)
{
	struct rp_list *list = copy ? &copy->files : &r->store->checkpoint.unused;

	if (found->is_taken)
		return found->file;
	found->is_taken = true;
	found->file = file_new(r->store, found->entry.file, found->entry.bytes);
	found->file->is_damaged = found->is_aside;
	file_set_copy(found->file, copy);
	rp_list_push_back(list, &found->file->link);
	return found->file;
}

/* Has the next checkpoint delete a file, or set a damaged file aside. */
static void retire(struct recovery *r, struct found *found, bool is_damaged)
{
	struct file *file = take(r, found, /* copy= */ NULL);

	file->is_damaged |= is_damaged;
}

/*
 * Returns true if `start`, the first bytes of a queue's file, show that the file was created in
 * this data directory. The file may end within its header.
 */
static bool is_own(const struct recovery *r, const struct found *found, struct rp_span start)
{
	const struct file_header own =
		file_header_make(r->store->config.owner, found->entry.file.uid);
	const struct file_header zeros = {0};
	size_t bytes = RP_MIN(found->entry.bytes, sizeof(own));

	/* The header could not be read. */
	if (RP_MIN(start.length, sizeof(own)) != bytes)
		return false;
	/* A power failure can leave zeros in place of the header. */
	return memcmp(start.data, &own, bytes) == 0 || memcmp(start.data, &zeros, bytes) == 0;
}

/* Returns the copy with a uid, and creates that copy if necessary. */
static struct copy *copy_open(struct store *store, uint64_t uid, uint32_t hash)
{
	struct copy *copy = copy_find(store, uid);

	if (copy)
		return copy;
	return copy_new(store, uid, hash, /* on_disk= */ true);
}

/*
 * Reads a file that neither the log nor an index refers to, and returns true if the file has
 * nothing of value. A power failure leaves such files when it undoes a deletion or interrupts a
 * checkpoint.
 */
static bool inspect_leftover(struct recovery *r, const struct found *found)
{
	const struct copy *copy = copy_find(r->store, found->entry.file.uid);
	struct rp_span bytes;

	if (found->entry.file.kind == RP_DURABLE_LOG) {
		uint64_t owner;

		bytes = read_start(r, found, WHOLE_FILE);
		owner = log_file_owner(bytes);
		/* A file whose first write was torn names no owner. */
		if (owner == 0)
			return r->is_intact && !r->is_foreign;
		return owner == r->store->config.owner;
	}
	if (found->is_aside)
		return false;
	/* The lost part of the log or of the index may have referred to the file. */
	if (!r->is_intact)
		return false;
	if (copy && copy->has_damaged_index)
		return false;
	bytes = read_start(r, found, sizeof(struct file_header));
	return is_own(r, found, bytes);
}

/* ---- Indexes ---- */

/*
 * Adds the segment that the index entry `index` describes, in place of any items in its range of
 * ids. The items stay on the disk, at `offset` of `file`, or are damaged if `file` is NULL.
 */
static struct segment *insert_index(struct copy *copy, enum space space, struct rp_span index,
	struct file *file, uint32_t offset)
{
	const struct store *store = copy->store;
	struct log *log = copy->logs[space];
	uint64_t end_id;
	uint64_t first_id = log_index_range(index, &end_id);
	uint32_t position;

	copy_remove(copy, space, first_id, end_id);
	blocks_cut(copy, space, first_id);
	blocks_cut(copy, space, end_id);
	position = log_index_insert(
		log, copy_memory(copy), index, store_latest_ns(store), store->wall_offset_ns);
	block_attach(copy, space, log->segments[position], file, offset);
	return log->segments[position];
}

/* Applies a valid CHANGE_BLOCK. The items of a block whose file is missing are damaged. */
static void load_block(struct recovery *r, struct copy *copy, const struct change *change)
{
	struct rp_span index = change_body(change);
	const struct change_block *place = span_take(&index, sizeof(*place));
	struct found *found = find(r, copy_file(copy, RP_DURABLE_DATA, place->file));
	enum space space = change->space;
	struct file *file = NULL;
	struct segment *segment;

	/* The block may be outdated, and a compaction may have moved its items to another file. */
	if (!found && copy->has_damaged_index)
		return;
	if (found)
		file = take(r, found, copy);
	segment = insert_index(copy, space, index, file, place->offset);
	/* The compaction reads what is left of a truncated file. */
	if (file && place->offset + segment_file_bytes(segment) > file->bytes)
		file->is_damaged = true;
	reserve_number(r->store, place->file);
	copy->index_entries += segment->count;
	copy->indexed_end_id[space] = RP_MAX(copy->indexed_end_id[space], segment_end_id(segment));
	block_join(copy, space, block_ref(segment->block).position);
}

/* Applies the intact changes of an index. Returns false if the index has other bytes too. */
static bool load_changes(struct recovery *r, struct copy *copy, struct rp_span rest)
{
	bool is_intact = true;

	while (rest.length >= sizeof(struct change)) {
		const struct change *change = (const void *)rest.data;

		/* After damage, the search for the next change advances byte by byte. */
		if (change->uid != copy_uid(copy) || !change_check(rest)) {
			is_intact = false;
			span_take(&rest, 1);
			continue;
		}
		if (change->type == CHANGE_BLOCK) {
			load_block(r, copy, change);
		} else if (change->type == CHANGE_SETTLE) {
			copy_apply(copy, change);
			copy->index_entries += change->bytes / sizeof(struct id_range);
		} else if (change->type == CHANGE_DELIVERY) {
			copy_apply(copy, change);
			copy->index_entries += change->bytes / sizeof(struct mark_range);
		}
		change_next(&rest);
	}
	return is_intact && rest.length == 0;
}

/* Works as load_changes() for the content of an index file. */
static bool load_index_file(struct recovery *r, struct copy *copy, struct rp_span bytes)
{
	const struct file_header *header = span_take(&bytes, sizeof(*header));

	return header && load_changes(r, copy, bytes);
}

/* Gives a copy the intact items of one of its data files. */
static void load_data_file(struct recovery *r, struct copy *copy, struct found *found)
{
	struct rp_span bytes = read_start(r, found, WHOLE_FILE);
	struct file *file = take(r, found, copy);
	struct vector index = {0};
	bool is_intact = rebuild_index(copy, file->id.number, bytes, &index);

	if (!is_intact || bytes.length < found->entry.bytes)
		file->is_damaged = true;
	if (!r->is_foreign && !is_own(r, found, bytes))
		file->is_damaged = true;
	if (index.length > 0)
		copy->rebuilt = true;
	load_changes(r, copy, vector_span(&index));
	vector_free(&r->store->io_memory, &index);
}

/* Gives a copy whose index is damaged or missing the items of all its data files, oldest first. */
static void rebuild_copy(struct recovery *r, struct copy *copy)
{
	copy->has_damaged_index = true;
	foreach_found (found, r) {
		const struct rp_durable_file *id = &found->entry.file;

		if (id->kind != RP_DURABLE_DATA || id->uid != copy_uid(copy))
			continue;
		if (id->hash == copy->hash && !found->is_aside)
			load_data_file(r, copy, found);
	}
}

/* Loads the index that an intact log names, or rebuilds that index. */
static void load_named_index(struct recovery *r, struct copy *copy)
{
	struct found *found = find(r, copy_file(copy, RP_DURABLE_INDEX, copy->index.number));
	bool is_as_named, is_readable;
	struct rp_span bytes;

	if (!found) {
		rebuild_copy(r, copy);
		return;
	}
	bytes = read_start(r, found, copy->index.bytes);
	is_as_named =
		bytes.length == copy->index.bytes && checksum_add(0, bytes) == copy->index.crc;
	if (!is_as_named) {
		rebuild_copy(r, copy);
		/* The readable part of the index has acks, times and delivery counts to add. */
		bytes = read_start(r, found, copy->index.bytes);
	}
	is_readable = load_index_file(r, copy, bytes);
	if (!is_as_named || !is_readable) {
		retire(r, found, /* is_damaged= */ true);
		copy->has_damaged_index = true;
		return;
	}
	/* The next checkpoint overwrites whatever an interrupted checkpoint has appended. */
	found->entry.bytes = bytes.length;
	copy->index_file = take(r, found, copy);
	copy->index_file->crc = copy->index.crc;
}

/*
 * Loads an index file as far as it goes. The checkpoint that ends the recovery replaces the file.
 */
static void load_any_index(struct recovery *r, struct found *found)
{
	struct copy *copy = copy_open(r->store, found->entry.file.uid, found->entry.file.hash);
	struct rp_span bytes = read_start(r, found, WHOLE_FILE);
	struct file *file = take(r, found, /* copy= */ NULL);
	bool is_readable = load_index_file(r, copy, bytes);

	file->is_damaged = !is_readable || !is_own(r, found, bytes);
}

/* Returns true if an index file has at least one change, and nothing but intact changes. */
static bool is_whole_index(struct recovery *r, const struct found *found)
{
	struct rp_span rest = read_start(r, found, WHOLE_FILE);

	if (rest.length <= sizeof(struct file_header) || rest.length < found->entry.bytes)
		return false;
	span_take(&rest, sizeof(struct file_header));
	while (change_check(rest))
		change_next(&rest);
	return rest.length == 0;
}

/* Returns true if the copy with a uid has an index file for which is_whole_index() is true. */
static bool has_whole_index(struct recovery *r, uint64_t uid)
{
	foreach_found (found, r) {
		if (found->entry.file.kind != RP_DURABLE_INDEX || found->entry.file.uid != uid)
			continue;
		if (!found->is_aside && is_whole_index(r, found))
			return true;
	}
	return false;
}

/* Loads the copies from whatever files exist. A damaged log may name an outdated index or none. */
static void load_unnamed_files(struct recovery *r)
{
	uint64_t last_uid = 0;

	/* The data files come before the indexes, and those of one copy follow each other. */
	foreach_found (found, r) {
		const struct rp_durable_file *id = &found->entry.file;

		if (found->is_aside)
			continue;
		if (id->kind == RP_DURABLE_INDEX)
			load_any_index(r, found);
		if (id->kind != RP_DURABLE_DATA || id->uid == last_uid)
			continue;
		last_uid = id->uid;
		if (!has_whole_index(r, id->uid))
			rebuild_copy(r, copy_open(r->store, id->uid, id->hash));
	}
}

/*
 * Loads the items of all copies from their index files: from those that the log names or, if the
 * log is damaged, from all that exist.
 */
static void load_indexes(struct recovery *r)
{
	struct rp_list *node;

	r->store->is_reading_index = true;
	if (r->is_intact) {
		rp_list_foreach (node, &r->store->copies) {
			struct copy *copy = rp_list_entry(node, struct copy, link);

			if (copy->index.number != 0)
				load_named_index(r, copy);
		}
	} else {
		load_unnamed_files(r);
	}
	r->store->is_reading_index = false;
}

static bool is_unfinished(const struct found *found, uint64_t last_used)
{
	return is_file_of_queue(found) && found->entry.file.number > last_used;
}

/*
 * Returns true if the next checkpoint should delete the unfinished files, so that the node serves
 * sooner. An interrupted checkpoint can leave two files for each of thousands of queues.
 */
static bool deletions_can_wait(const struct recovery *r, uint64_t last_used)
{
	uint64_t count = 0, bytes = 0;

	foreach_found (found, r) {
		if (!is_unfinished(found, last_used))
			continue;
		count++;
		bytes += found->entry.bytes + FILE_BYTES_MIN;
	}
	if (count <= FEW_DELETIONS)
		return false;
	/* The recovery itself may have to store the whole write-ahead log. */
	foreach_found (found, r) {
		if (found->entry.file.kind == RP_DURABLE_LOG)
			bytes += found->entry.bytes;
	}
	return bytes < r->store->config.free_bytes / PLENTY_FACTOR;
}

/*
 * Deletes the files of an interrupted checkpoint or start, which are newer than all files in use.
 * Each failed start would otherwise leave less space for the next one.
 */
static void remove_unfinished(struct recovery *r)
{
	uint64_t last_used = 0;

	foreach_found (found, r) {
		if (found->is_taken)
			last_used = RP_MAX(last_used, found->entry.file.number);
	}
	if (deletions_can_wait(r, last_used)) {
		RP_LOG(RP_LOG_QUEUE, RP_LOG_INFO,
			"the files of an interrupted checkpoint will be deleted in the background");
		return;
	}
	foreach_found (found, r) {
		bool is_worthless;

		if (!is_unfinished(found, last_used))
			continue;
		is_worthless = inspect_leftover(r, found);
		if (!is_worthless || r->error)
			continue;
		found->is_taken = true;
		perform(r, &(struct rp_durable_io){RP_DURABLE_REMOVE, found->entry.file});
	}
}

/* ---- The log ---- */

/* Applies a CHANGE_ASIDE. The file has usually been renamed by now. */
static void note_aside(struct recovery *r, const struct change *change)
{
	struct rp_durable_file id = {RP_DURABLE_DATA, change->hash, change->uid};
	struct found *found;

	memcpy(&id.number, change->body, sizeof(id.number));
	found = find(r, id);
	id.kind = RP_DURABLE_INDEX;
	if (!found)
		found = find(r, id);
	if (found)
		found->is_aside = true;
	/* A new file with that number would be set aside too. */
	reserve_number(r->store, id.number);
}

/*
 * Handles a change in the first pass over the log. Keeps the last index that is named for each
 * copy, and forgets the copies that were deleted.
 */
static void note_index(void *ctx, const struct change *change)
{
	struct recovery *r = ctx;
	struct copy *copy;

	if (change->type == CHANGE_INDEX) {
		copy = copy_open(r->store, change->uid, change->hash);
		memcpy(&copy->index, change->body, sizeof(copy->index));
	} else if (change->type == CHANGE_DROP) {
		copy = copy_find(r->store, change->uid);
		if (copy)
			copy_free(copy);
	} else if (change->type == CHANGE_ASIDE) {
		note_aside(r, change);
	}
}

/*
 * Applies a CHANGE_LOST, which stands for an item that is damaged in the log. Adds the item without
 * its bytes, so that a repair can fetch them, unless the index has supplied the item.
 */
static void replay_lost(struct copy *copy, const struct change *change)
{
	const struct change_items *item = (const void *)change->body;
	struct memory *memory = &copy->store->io_memory;
	struct vector index = {0};
	struct log_ref ref;
	uint32_t bytes;

	if (log_find(copy->logs[change->space], item->first_id, &ref))
		return;
	memcpy(&bytes, item + 1, sizeof(bytes));
	log_index_write_one(item->first_id, bytes, item->born_ns, item->deliveries, memory, &index);
	insert_index(copy, change->space, vector_span(&index), /* file= */ NULL, 0);
	vector_free(memory, &index);
}

/* Applies a CHANGE_COPY. */
static void replay_description(struct copy *copy, const struct change *change)
{
	struct rp_span name = change_body(change);
	const struct change_copy *fixed = span_take(&name, sizeof(*fixed));

	copy->incarnation = fixed->incarnation;
	copy->position = fixed->position;
	copy->foreign = fixed->origin & ORIGIN_FOREIGN;
	/* The log knows nothing of a rebuild in this recovery. */
	if (!copy->has_damaged_index)
		copy->rebuilt = fixed->origin & ORIGIN_REBUILT;
	copy->name.length = 0;
	vector_add_span(copy_memory(copy), &copy->name, name);
}

/* Applies a change to its copy in the second pass over the log, on top of the loaded indexes. */
static void replay(void *ctx, const struct change *change)
{
	struct recovery *r = ctx;
	struct copy *copy;

	if (r->error || change->type == CHANGE_ASIDE)
		return;
	/*
	 * Any change creates its copy, because CHANGE_COPY may come only with the next checkpoint.
	 */
	copy = copy_open(r->store, change->uid, change->hash);
	switch (change->type) {
	case CHANGE_DROP:
		copy_free(copy);
		break;
	case CHANGE_COPY:
		replay_description(copy, change);
		break;
	case CHANGE_LOST:
		replay_lost(copy, change);
		break;
	default:
		copy_apply(copy, change);
		/*
		 * The log can have more messages than fit into the memory, whose limit may
		 * have changed.
		 */
		r->error = checkpoint_spill(r->store);
		break;
	}
}

/* Returns true for a file of the write-ahead log that the head has not dropped. */
static bool is_in_log(const struct recovery *r, const struct found *found)
{
	if (found->entry.file.kind != RP_DURABLE_LOG)
		return false;
	return !r->head || found->entry.file.number >= r->head->first_file;
}

/* Passes the changes of the log to `fn`. Returns false if synced changes are missing. */
static bool scan_log(struct recovery *r, void (*fn)(void *ctx, const struct change *change))
{
	vector_free(&r->store->io_memory, &r->scan.files);
	r->scan = (struct log_scan){&r->store->io_memory, r->store->config.owner, r->head};
	foreach_found (found, r) {
		struct rp_span bytes;

		if (!is_in_log(r, found) || r->error)
			continue;
		bytes = read_start(r, found, WHOLE_FILE);
		log_scan_file(&r->scan, found->entry.file.number, bytes, fn, r);
	}
	return log_scan_end(&r->scan);
}

/* Keeps a scanned file in the log until the next checkpoint. The file may be missing. */
static void keep_log_file(struct recovery *r, const struct scanned_file *scanned)
{
	struct found *found =
		find(r, (struct rp_durable_file){RP_DURABLE_LOG, .number = scanned->number});
	bool is_foreign = scanned->owner != 0 && scanned->owner != r->store->config.owner;
	struct disk *disk = &r->store->disk;

	/* The head says where the log begins. Without a head, the existing files do. */
	if (r->head && scanned->number < r->head->first_file)
		return;
	if (!r->head && !found)
		return;
	if (disk->first_file == 0)
		disk->first_file = scanned->number;
	/* The seal accepts a torn end or damage, so that the next start finds the log intact. */
	if (scanned->sealed_bytes != scanned->valid_bytes)
		group_seal(&r->store->io_memory, &disk->filling.bytes, scanned->number,
			scanned->valid_bytes);
	if (found)
		retire(r, found, scanned->is_damaged || is_foreign);
}

/*
 * Prepares the write-ahead log for new writes, which go to a new file. The first group of that file
 * seals every old file whose valid length is not recorded yet.
 */
static void continue_log(struct recovery *r)
{
	const struct rp_span files = vector_span(&r->scan.files);
	struct disk *disk = &r->store->disk;

	/*
	 * A new log stays off the disk until its first change. Any other log gets a new head now.
	 */
	disk->is_new = files.length == 0 && r->is_intact;
	disk->head_ns = disk->is_new ? RP_NEVER : 0;
	disk->last_file = 1;
	foreach_element (struct scanned_file, scanned, files) {
		disk->last_file = scanned->number + 1;
		keep_log_file(r, scanned);
	}
	if (disk->first_file == 0)
		disk->first_file = disk->last_file;
}

/* ---- The result ---- */

/* Decides about a file that neither the log nor an index refers to. */
static void review_leftover(struct recovery *r, struct found *found)
{
	if (found->entry.file.kind == RP_DURABLE_HEAD) {
		/* An unreadable head without any other file is only a torn first write. */
		if (!r->head && !r->is_intact)
			set_aside(r, found);
		return;
	}
	if (inspect_leftover(r, found))
		retire(r, found, /* is_damaged= */ false);
	else
		set_aside(r, found);
}

/* Frees the summaries that an index has brought for messages which have been removed since. */
static void drop_stale_summaries(struct copy *copy)
{
	struct log *log = copy->logs[SPACE_MESSAGES];

	for (uint32_t i = 0; i < log->count; i++) {
		const struct segment *segment = log->segments[i];

		if (!segment->data && segment->live < segment->count)
			log_page_out(log, copy_memory(copy), i);
	}
}

/*
 * Reports the damage of a copy, and makes sure that no record counts on a copy that has lost ids.
 */
static void review_copy(struct recovery *r, struct copy *copy)
{
	bool has_lost_ids = !r->is_intact || copy->has_damaged_index;
	struct store *store = r->store;
	struct rp_list *node, *next;

	copy->recovered = true;
	store->stats.messages_damaged += copy->missing;
	if (copy->has_damaged_index)
		COPY_LOG(copy, RP_LOG_ERROR,
			"the index of this node's copy is damaged or missing, and was rebuilt with %ju messages from the data files; acked messages may be among them, so the copy counts as incomplete; another node refills the copy, or else the queue stays offline until `ringpostctl recover`",
			(uintmax_t)copy_message_count(copy));
	else if (copy->missing > 0)
		COPY_LOG(copy, RP_LOG_ERROR,
			"%ju messages of this node's copy are damaged or missing; the node fetches them from another copy; check the disk",
			(uintmax_t)copy->missing);

	if (has_lost_ids || r->is_foreign) {
		/*
		 * One group has the new incarnation, the new index and the seals that accept
		 * the damage.
		 */
		copy->incarnation = random_id(store->qs);
		if (r->is_foreign)
			copy->foreign = true;
		copy_remove_damaged(copy);
		copy_changed(copy);
		r->needs_checkpoint = true;
	}
	/* A copy that has lost its name is counted when the queue's record supplies the name. */
	if (has_lost_ids && copy->name.length > 0)
		store->stats.copies_damaged++;

	drop_stale_summaries(copy);
	account_estimate_takeover(copy);

	/* The live bytes of the data files are final only now. */
	rp_list_foreach_safe (node, next, &copy->files) {
		struct file *file = rp_list_entry(node, struct file, link);

		if (file != copy->index_file)
			file_review(store, file);
	}
}

/* Sets recovery.head if the head file is intact. Returns false for a head of another format. */
static bool load_head(struct recovery *r)
{
	const struct found *found = find(r, (struct rp_durable_file){RP_DURABLE_HEAD});
	const struct log_head *head;
	struct rp_span bytes;

	if (!found)
		return true;
	bytes = read_start(r, found, HEAD_BYTES_MAX);
	if (head_has_other_format(bytes))
		return false;
	head = head_check(bytes);
	if (head) {
		r->head_copy = *head;
		r->head = &r->head_copy;
	}
	return true;
}

/* Returns true if the shard has files, but no head to say which changes they lack. */
static bool has_lost_head(const struct recovery *r)
{
	if (r->head || r->count == 0)
		return false;
	/* The head sorts first, so it is the last file only if it is the only file. */
	return r->found[r->count - 1].entry.file.kind != RP_DURABLE_HEAD;
}

/* Runs the steps that the top of this file describes. A failure is left in recovery.error. */
static void recover(struct recovery *r)
{
	struct store *store = r->store;
	struct rp_list *node;

	if (!load_head(r)) {
		r->error = -EPROTO;
		return;
	}
	r->is_intact = scan_log(r, note_index);
	if (has_lost_head(r))
		r->is_intact = false;
	r->is_foreign = r->scan.owner != store->config.owner;
	load_indexes(r);
	remove_unfinished(r);
	scan_log(r, replay);
	continue_log(r);

	store->is_recovering = false;
	foreach_found (found, r) {
		if (!found->is_taken && !r->error)
			review_leftover(r, found);
	}
	rp_list_foreach (node, &store->copies)
		review_copy(r, rp_list_entry(node, struct copy, link));
	/*
	 * New incarnations must be on the disk before the node serves. Files that are merely unused
	 * can wait.
	 */
	if (r->needs_checkpoint && !r->error)
		r->error = checkpoint_now(store);
	else if (!rp_list_empty(&store->checkpoint.unused))
		store->checkpoint.due_ns = store->qs->now_ns + FIRST_CHECKPOINT_NS;
}

/* Deletes the files that a failed start has written, which may have filled the disk. */
static void remove_new_files(struct recovery *r)
{
	struct rp_list *copy_node, *file_node;

	rp_list_foreach (copy_node, &r->store->copies) {
		struct copy *copy = rp_list_entry(copy_node, struct copy, link);

		rp_list_foreach (file_node, &copy->files) {
			const struct file *file = rp_list_entry(file_node, struct file, link);
			struct rp_durable_io io = {RP_DURABLE_REMOVE, file->id};

			/* The file did not exist at the start. */
			if (!find(r, file->id))
				r->store->ops->perform(r->store->ctx, &io, 1);
		}
	}
}

int recovery_run(struct store *store, const struct rp_durable_entry *entries, size_t count)
{
	/* The extra element gives even an empty array an address. */
	size_t found_bytes = (count + 1) * sizeof(struct found);
	struct recovery r = {.store = store, .count = count};

	r.found = memory_alloc(&store->io_memory, found_bytes);
	for (size_t i = 0; i < count; i++) {
		r.found[i] = (struct found){.entry = entries[i]};
		if (is_file_of_queue(&r.found[i]))
			reserve_number(store, entries[i].file.number);
	}
	qsort(r.found, count, sizeof(r.found[0]), compare_files);
	store->is_recovering = true;
	recover(&r);
	if (r.error)
		remove_new_files(&r);
	memory_free(&store->io_memory, r.found, found_bytes);
	vector_free(&store->io_memory, &r.bytes);
	vector_free(&store->io_memory, &r.scan.files);

	if (r.error)
		return r.error;
	if (r.is_foreign)
		return RP_DURABLE_FOREIGN;
	return r.is_intact ? RP_DURABLE_INTACT : RP_DURABLE_DAMAGED;
}
