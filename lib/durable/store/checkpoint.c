/* SPDX-License-Identifier: Apache-2.0 */

/* Checkpoints, and the compaction of sparse data files. See checkpoint.h. */

#include <base/util/soft_assert.h>
#include <durable/store/copy.h>

/* The shard encodes one batch in one loop iteration. */
#define BATCH_BYTES (512u << 10)
#define BATCH_OPERATIONS 256
#define BATCH_SEGMENTS 4096
/* Writing the index entries of this many descriptors is as much work as visiting a segment. */
#define DESCS_PER_VISIT 4
/* A recovery with free memory stores segments at this many times the size for a checkpoint. */
#define SPILL_FACTOR 8
/* The log grows by at least this many times the size of a commit before the next checkpoint. */
#define COMMIT_FACTOR 8
/* An index may always have one outdated entry for so many bytes of a file's size. */
#define FILE_BYTES_PER_SPARE_ENTRY 1024
/* A label covers at most this much, which is all that damage to the label can hide. */
#define LABELED_BYTES_MAX (64u << 10)
/* A sparse file is compacted when the file has not changed for this long. */
#define SPARSE_NS (10 * RP_NS_PER_S)
/* The delay of a checkpoint or a compaction that frees a full disk or deals with damage. */
#define URGENT_NS (200 * RP_NS_PER_MS)

static const unsigned checkpoint_successors[] = {
	[CHECKPOINT_IDLE] = MAY_BECOME(CHECKPOINT_STORING),
	/* A recovery performs its I/O at once, and commits without the states in between. */
	[CHECKPOINT_STORING] = MAY_BECOME(CHECKPOINT_SYNCING) | MAY_BECOME(CHECKPOINT_COMMITTING),
	[CHECKPOINT_SYNCING] = MAY_BECOME(CHECKPOINT_SYNCED),
	[CHECKPOINT_SYNCED] = MAY_BECOME(CHECKPOINT_COMMITTING),
	[CHECKPOINT_COMMITTING] = MAY_BECOME(CHECKPOINT_IDLE),
};

static void set_state(struct checkpoint *checkpoint, enum checkpoint_state state)
{
	ASSERT_TRANSITION(checkpoint_successors, checkpoint->state, state);
	checkpoint->state = state;
}

/* Returns true if the disk has no space for one more file. */
static bool is_short_of_space(const struct store *store)
{
	return disk_is_full(store, store->config.file_bytes);
}

/* ---- Batches ---- */

static struct rp_durable_io *batch_of(const struct checkpoint *checkpoint)
{
	return (struct rp_durable_io *)checkpoint->batch.data;
}

static uint32_t batch_count(const struct checkpoint *checkpoint)
{
	return (uint32_t)(checkpoint->batch.length / sizeof(struct rp_durable_io));
}

static void batch_add(struct store *store, struct rp_durable_io io)
{
	vector_add_span(&store->io_memory, &store->checkpoint.batch, BYTES_OF(io));
}

static bool batch_is_full(const struct checkpoint *checkpoint)
{
	if (checkpoint->data.length + checkpoint->shared_bytes >= BATCH_BYTES)
		return true;
	return checkpoint->visited >= BATCH_SEGMENTS || batch_count(checkpoint) >= BATCH_OPERATIONS;
}

static void file_grow(struct store *store, struct file *file, size_t bytes)
{
	file->bytes += bytes;
	file->copy->account.file_bytes += bytes;
	store->disk.file_bytes += bytes;
	store->stats.log_moved_bytes += bytes;
}

/* Returns the batch's last write if that write appends checkpoint.data to `file`, or NULL. */
static struct rp_durable_io *growable_write(
	const struct checkpoint *checkpoint, const struct file *file)
{
	struct rp_durable_io *last;

	if (batch_count(checkpoint) == 0)
		return NULL;
	last = batch_of(checkpoint) + batch_count(checkpoint) - 1;
	/* Only the write of a large message has its address yet. */
	if (last->data)
		return NULL;
	if (last->file.uid != file->id.uid || last->file.number != file->id.number)
		return NULL;
	return last;
}

/*
 * Adds a write of `bytes` bytes at the end of a file to the batch, or extends the last write.
 * Returns the memory that the caller fills, which is valid until the next addition.
 */
static uint8_t *file_append(struct store *store, struct file *file, size_t bytes)
{
	struct rp_durable_io *last = growable_write(&store->checkpoint, file);

	if (last)
		last->bytes += (uint32_t)bytes;
	else
		batch_add(store, (struct rp_durable_io){.action = RP_DURABLE_WRITE,
					 .file = file->id,
					 .offset = file->bytes,
					 .bytes = (uint32_t)bytes});
	file_grow(store, file, bytes);
	return vector_append(&store->io_memory, &store->checkpoint.data, bytes);
}

/* Appends a copy of some bytes to a file. */
static void file_append_span(struct store *store, struct file *file, struct rp_span bytes)
{
	uint8_t *out = file_append(store, file, bytes.length);

	rp_span_write(out, bytes);
}

/*
 * Adds a write of a large message at the end of a file to the batch. The write reads straight from
 * the message's buffer, to which the batch keeps a reference.
 */
static void file_append_shared(
	struct store *store, struct file *file, struct rp_buffer *buffer, struct rp_span message)
{
	struct checkpoint *checkpoint = &store->checkpoint;

	batch_add(store, (struct rp_durable_io){.action = RP_DURABLE_WRITE,
				 .file = file->id,
				 .offset = file->bytes,
				 .data = (uint8_t *)message.data,
				 .bytes = (uint32_t)message.length});
	file_grow(store, file, message.length);
	/* An ack may free the message's segment while the write is open. */
	rp_buffer_get(buffer);
	vector_add_span(&store->io_memory, &checkpoint->shared, BYTES_OF(buffer));
	checkpoint->shared_bytes += message.length;
}

/* Drops the references that file_append_shared() has taken. */
static void drop_shared(struct store *store)
{
	struct checkpoint *checkpoint = &store->checkpoint;
	struct rp_buffer **buffers = (struct rp_buffer **)checkpoint->shared.data;

	for (size_t i = 0; i < checkpoint->shared.length / sizeof(*buffers); i++)
		rp_buffer_put(buffers[i]);
	vector_free(&store->io_memory, &checkpoint->shared);
	checkpoint->shared_bytes = 0;
}

/* Gives the writes of the batch their addresses in checkpoint.data, which has stopped moving. */
static void batch_finish(struct checkpoint *checkpoint)
{
	size_t offset = 0;

	for (uint32_t i = 0; i < batch_count(checkpoint); i++) {
		struct rp_durable_io *io = &batch_of(checkpoint)[i];

		if (io->action != RP_DURABLE_WRITE || io->data)
			continue;
		io->data = checkpoint->data.data + offset;
		offset += io->bytes;
	}
	RP_ASSERT(offset == checkpoint->data.length);
}

/* Passes the blocks of a written batch to the cache, and empties the batch. */
static void batch_done(struct store *store)
{
	struct checkpoint *checkpoint = &store->checkpoint;

	/* The cache takes each block from the list. */
	while (!rp_list_empty(&checkpoint->writing))
		cache_on_stored(rp_list_entry(checkpoint->writing.next, struct block, link));
	drop_shared(store);
	checkpoint->batch.length = 0;
	checkpoint->data.length = 0;
	checkpoint->visited = 0;
	/* The memory is kept only while further batches of writes follow. */
	if (checkpoint->state != CHECKPOINT_STORING) {
		vector_free(&store->io_memory, &checkpoint->data);
		vector_free(&store->io_memory, &checkpoint->batch);
	}
}

/* ---- Storing a copy ---- */

/* Starts a new file of a copy with its header. */
static struct file *file_create(struct copy *copy, enum rp_durable_file_kind kind)
{
	struct store *store = copy->store;
	const struct file_header header = file_header_make(store->config.owner, copy_uid(copy));
	struct file *file;

	store->checkpoint.last_number++;
	file = file_new(store, copy_file(copy, kind, store->checkpoint.last_number), 0);
	file_set_copy(file, copy);
	file->crc = checksum_add(0, BYTES_OF(header));
	rp_list_push_back(&copy->files, &file->link);
	file_append_span(store, file, BYTES_OF(header));
	return file;
}

/* Reports that a move to disk has written `bytes` more. */
static void count_moved(struct copy *copy, uint64_t bytes)
{
	copy->unmoved_bytes -= RP_MIN(bytes, copy->unmoved_bytes);
}

/* Returns true if the last label of a data file can also cover the records of a segment. */
static bool continues_label(
	const struct file *file, enum space space, const struct segment *segment)
{
	if (space != file->label.space || segment->first_id != file->label.next_id)
		return false;
	if (!segment_is_dense(segment))
		return false;
	return file->bytes + segment_file_bytes(segment) - file->label.offset <= LABELED_BYTES_MAX;
}

/* Appends a label with the ids of a segment to the copy's data file. */
static void append_label(struct copy *copy, enum space space, struct segment *segment)
{
	struct memory *memory = &copy->store->io_memory;
	struct file *file = copy->data_file;
	struct vector ranges = {0}, label = {0};

	for (struct log_ref ref = {.segment = segment}; ref.index < segment->count; ref.index++)
		ranges_add(memory, &ranges, (struct id_range){log_id(&ref), /* count= */ 1});
	change_append_body(
		memory, &label, copy_header(copy, CHANGE_MARK, space), vector_span(&ranges));
	disk_sign(copy->store, &label, 0);
	file->label.offset = file->bytes;
	file->label.space = (uint8_t)space;
	file->label.total_bytes += label.length;
	file_append_span(copy->store, file, vector_span(&label));
	vector_free(memory, &label);
	vector_free(memory, &ranges);
}

/*
 * Appends each item of a segment, after its checksum, to the copy's data file. The segment must
 * have no removed items.
 */
static void append_records(struct copy *copy, enum space space, struct segment *segment)
{
	struct log_ref ref = {.segment = segment};
	struct rp_buffer *buffer = log_buffer(&ref);
	uint8_t *out;

	/* A large message is the only item of its segment, and is not copied. */
	if (buffer) {
		const struct rp_span message = log_bytes(&ref, 1);
		uint32_t crc =
			record_checksum(copy_uid(copy), space, log_id(&ref), buffer, message);

		file_append_span(copy->store, copy->data_file, BYTES_OF(crc));
		file_append_shared(copy->store, copy->data_file, buffer, message);
		return;
	}
	out = file_append(copy->store, copy->data_file, segment_file_bytes(segment));
	for (; ref.index < segment->count; ref.index++) {
		const struct rp_span item = log_bytes(&ref, 1);
		uint32_t crc = record_checksum(
			copy_uid(copy), space, log_id(&ref), /* buffer= */ NULL, item);

		out = rp_span_write(out, BYTES_OF(crc));
		out = rp_span_write(out, item);
	}
}

/*
 * Adds the writes for the unstored segment at `position` of a log to the batch, and gives the
 * segment its block. Returns the segment, which may have moved in memory.
 */
static struct segment *store_segment(struct copy *copy, enum space space, uint32_t position)
{
	struct store *store = copy->store;
	struct log *log = copy->logs[space];
	struct segment *segment = log->segments[position];
	uint64_t offset;

	/* A message that has been acked is not written again. */
	if (segment->live < segment->count) {
		log_shrink(log, copy_memory(copy), position);
		segment = log->segments[position];
	}
	if (!copy->data_file || copy->data_file->bytes >= store->config.file_bytes)
		copy->data_file = file_create(copy, RP_DURABLE_DATA);
	/* Without a label in between, the blocks of a slow queue can be joined. */
	if (!continues_label(copy->data_file, space, segment))
		append_label(copy, space, segment);
	copy->data_file->label.next_id = segment_end_id(segment);
	offset = copy->data_file->bytes;
	append_records(copy, space, segment);
	/* Storing and later paging out a small item is as much work as visiting a segment. */
	store->checkpoint.visited += segment->count;
	count_moved(copy, segment->live_bytes);
	block_attach(copy, space, segment, copy->data_file, (uint32_t)offset);
	rp_list_push_back(&store->checkpoint.writing, &segment->block->link);
	return segment;
}

/* Adds the waits of a segment's items, for which a CHANGE_BLOCK has no space, to the index. */
static void index_add_waits(struct copy *copy, enum space space, const struct segment *segment)
{
	struct vector ranges = {0};

	copy_list_waits(copy, space, segment->first_id, segment_end_id(segment), &ranges);
	foreach_element (struct mark_range, range, ranges) {
		changes_add_mark(copy_memory(copy), &copy->index_changes,
			copy_header(copy, CHANGE_DELIVERY, space), *range);
		copy->store->checkpoint.visited++;
	}
	vector_free(&copy->store->io_memory, &ranges);
}

/* Adds the CHANGE_BLOCK of a segment to the changes that the index has yet to get. */
static void index_add_block(struct copy *copy, enum space space, struct segment *segment)
{
	struct store *store = copy->store;
	struct change_list *list = &copy->index_changes;
	const struct block *block = segment->block;
	struct change_block *place;
	struct change *change;

	place = changes_start(
		copy_memory(copy), list, copy_header(copy, CHANGE_BLOCK, space), sizeof(*place));
	place->file = block->file ? block->file->id.number : 0;
	place->offset = block->offset;
	/* The log appends its descriptors to the same change, whose size is known only then. */
	log_index_write(segment, store->wall_offset_ns, copy_memory(copy), &list->bytes);
	change = (struct change *)(list->bytes.data + list->last);
	change->bytes = (uint32_t)(list->bytes.length - list->last);
	index_add_waits(copy, space, segment);

	copy->indexed_end_id[space] = RP_MAX(copy->indexed_end_id[space], segment_end_id(segment));
	copy->index_entries += segment->count;
	store->checkpoint.visited += segment->count / DESCS_PER_VISIT;
}

/* Appends the collected changes to the copy's index file. */
static void index_write(struct copy *copy)
{
	struct vector *changes = &copy->index_changes.bytes;

	if (changes->length == 0)
		return;
	if (!copy->index_file)
		copy->index_file = file_create(copy, RP_DURABLE_INDEX);
	disk_sign(copy->store, changes, 0);
	file_append_span(copy->store, copy->index_file, vector_span(changes));
	copy->index_file->crc = checksum_add(copy->index_file->crc, vector_span(changes));
	vector_free(copy_memory(copy), changes);
}

/* Returns true if the index is missing or damaged, or consists mostly of items that are gone. */
static bool index_is_outdated(const struct copy *copy)
{
	uint64_t spare_entries = copy->store->config.file_bytes / FILE_BYTES_PER_SPARE_ENTRY;

	if (!copy->index_file || copy->index_file->is_damaged)
		return true;
	/* No block is left, so the old index can go without a successor. */
	if (copy->stored_descs == 0)
		return true;
	return copy->index_entries > 2 * copy->stored_descs + spare_entries;
}

/*
 * Starts an empty index, which the visit then fills with all segments of the copy. The old file
 * stays on the disk until this checkpoint has committed.
 */
static void index_restart(struct copy *copy)
{
	struct file *old = copy->index_file;

	if (old) {
		file_set_copy(old, NULL);
		rp_list_remove(&old->link);
		rp_list_push_back(&copy->store->checkpoint.obsolete, &old->link);
	}
	copy->index_file = NULL;
	copy->index_entries = 0;
	vector_free(copy_memory(copy), &copy->index_changes.bytes);
	for (unsigned space = 0; space < SPACE_COUNT; space++) {
		copy->indexed_end_id[space] = 0;
		copy->unstored_id[space] = 0;
	}
}

/*
 * Starts the visit of a waiting copy. The visit covers the ids from the first unstored one to the
 * present end of each log. Items that arrive later are left to the next checkpoint.
 */
static void visit_begin(struct checkpoint *checkpoint, struct copy *copy)
{
	rp_list_unlink(&copy->changed);
	if (copy->move == MOVE_WAITING)
		copy_set_move(copy, MOVE_STORING);
	checkpoint->copy = copy;
	checkpoint->space = 0;
	checkpoint->rewrites_index = index_is_outdated(copy);
	if (checkpoint->rewrites_index)
		index_restart(copy);
	for (unsigned space = 0; space < SPACE_COUNT; space++) {
		checkpoint->id[space] = copy->unstored_id[space];
		checkpoint->end_id[space] = log_end_id(copy->logs[space]);
		/* Nothing is left for the next checkpoint, until a change lowers this id again. */
		copy->unstored_id[space] = UINT64_MAX;
	}
}

/* Finds the next segment to visit in the present space. Returns false at the end of that space. */
static bool visit_find(const struct checkpoint *checkpoint, struct log_ref *ref)
{
	unsigned space = checkpoint->space;

	if (checkpoint->id[space] >= checkpoint->end_id[space])
		return false;
	return log_seek(checkpoint->copy->logs[space], checkpoint->id[space], ref);
}

/* Stores the segment at `ref` if necessary, and gives the index what the index lacks about it. */
static void visit_segment(struct checkpoint *checkpoint, const struct log_ref *ref)
{
	struct copy *copy = checkpoint->copy;
	struct segment *segment = ref->segment;
	unsigned space = checkpoint->space;

	if (segment->is_transient) {
		checkpoint->id[space] = segment_end_id(segment);
		return;
	}
	if (segment->block) {
		checkpoint->id[space] = segment_end_id(segment);
		/*
		 * The index has a stored block already, unless the index is new or the block has
		 * lost its file.
		 */
		if (checkpoint->rewrites_index || segment->block->state == BLOCK_DAMAGED)
			index_add_block(copy, space, segment);
		return;
	}
	/* The checksum of a large message may take several batches. Each slice ends its batch. */
	if (!checksum_prepare(log_buffer(ref), log_bytes(ref, 1), slice_bytes(copy->store))) {
		checkpoint->visited = BATCH_SEGMENTS;
		return;
	}
	checkpoint->id[space] = segment_end_id(segment);
	segment = store_segment(copy, space, ref->position);
	index_add_block(copy, space, segment);
}

/* Continues with the present copy until the copy is stored or the batch is full. */
static void visit(struct checkpoint *checkpoint)
{
	while (checkpoint->space < SPACE_COUNT && !batch_is_full(checkpoint)) {
		struct log_ref ref;

		if (visit_find(checkpoint, &ref))
			visit_segment(checkpoint, &ref);
		else
			checkpoint->space++;
		checkpoint->visited++;
	}
	index_write(checkpoint->copy);
	account_update(checkpoint->copy);
	if (checkpoint->space == SPACE_COUNT)
		checkpoint->copy = NULL;
}

/* Fills the next batch. Returns true if all copies of the checkpoint have been visited. */
static bool fill_batch(struct checkpoint *checkpoint)
{
	while (!batch_is_full(checkpoint)) {
		if (!checkpoint->copy) {
			if (rp_list_empty(&checkpoint->waiting))
				return true;
			visit_begin(checkpoint,
				rp_list_entry(checkpoint->waiting.next, struct copy, changed));
		}
		visit(checkpoint);
	}
	return false;
}

/* ---- The steps of a checkpoint ---- */

/* Starts a checkpoint, which covers the log files that are closed now. */
static void begin(struct store *store)
{
	struct checkpoint *checkpoint = &store->checkpoint;

	set_state(checkpoint, CHECKPOINT_STORING);
	disk_close_file(store);
	/* checkpoint_commit() will drop the log files before this one. */
	checkpoint->first_file = store->disk.last_file;
	checkpoint->log_bytes = 0;
	checkpoint->unused_bytes = 0;
	checkpoint->due_ns = RP_NEVER;
	/*
	 * This checkpoint visits the copies that have changed so far, and deletes the files that
	 * are unused by now.
	 */
	rp_list_splice_back(&checkpoint->waiting, &checkpoint->changed);
	rp_list_splice_back(&checkpoint->obsolete, &checkpoint->unused);
}

/* Writes to the log what a recovery must know about a copy once the old log files are gone. */
static void commit_copy(struct copy *copy)
{
	const struct file *file = copy->index_file;

	copy->index = (struct change_index){0};
	if (file)
		copy->index = (struct change_index){file->id.number, file->bytes, file->crc};
	/*
	 * All items of a moving copy are in its files now. The move ends when this group is synced.
	 */
	if (copy->move == MOVE_STORING) {
		copy_set_move(copy, MOVE_COMMITTING);
		/* Whatever is left of the estimate counts as moved. */
		count_moved(copy, UINT64_MAX);
		rp_list_push_back(&copy->store->disk.dirty, &copy->dirty);
	}
	copy_describe(copy);
	copy_log(copy, CHANGE_INDEX, BYTES_OF(copy->index), (struct rp_span){0});
}

/* Names the files of queues on a list that are to be set aside, since the cut may come first. */
static void commit_files_aside(struct store *store, struct rp_list *files)
{
	struct rp_list *node;

	rp_list_foreach (node, files) {
		const struct file *file = rp_list_entry(node, struct file, link);

		if (file->is_damaged && file->id.kind != RP_DURABLE_LOG)
			copy_log_aside(store, file);
	}
}

void checkpoint_commit(struct store *store)
{
	struct checkpoint *checkpoint = &store->checkpoint;
	size_t bytes_before = store->disk.filling.bytes.length;
	struct rp_list *node;

	/* The cut drops the only durable form of whatever has not been stored. */
	RP_ASSERT(rp_list_empty(&checkpoint->waiting) && !checkpoint->copy);
	set_state(checkpoint, CHECKPOINT_COMMITTING);
	rp_list_foreach (node, &store->copies)
		commit_copy(rp_list_entry(node, struct copy, link));
	commit_files_aside(store, &checkpoint->obsolete);
	commit_files_aside(store, &checkpoint->unused);
	checkpoint->commit_bytes = store->disk.filling.bytes.length - bytes_before;
	disk_cut(store, checkpoint->first_file);
	store->stats.checkpoints++;
}

/* Fills the batch with the deletions of obsolete files. The last deletion ends the checkpoint. */
static void remove_obsolete_files(struct store *store)
{
	struct checkpoint *checkpoint = &store->checkpoint;

	while (!rp_list_empty(&checkpoint->obsolete) && !batch_is_full(checkpoint)) {
		struct file *file = rp_list_entry(checkpoint->obsolete.next, struct file, link);

		if (file->is_damaged) {
			batch_add(store, (struct rp_durable_io){RP_DURABLE_SET_ASIDE, file->id});
			store->stats.files_set_aside++;
		} else {
			batch_add(store, (struct rp_durable_io){RP_DURABLE_REMOVE, file->id});
		}
		file_free(store, file);
	}
	if (rp_list_empty(&checkpoint->obsolete))
		set_state(checkpoint, CHECKPOINT_IDLE);
}

/* Returns the time at which the next checkpoint starts, which is 0 if a size demands one now. */
static uint64_t next_start_ns(const struct store *store)
{
	const struct checkpoint *checkpoint = &store->checkpoint;
	/* The descriptions of very many queues must not fill the log by themselves. */
	uint64_t log_bytes_max =
		RP_MAX(store->config.file_bytes, COMMIT_FACTOR * checkpoint->commit_bytes);

	if (checkpoint->log_bytes >= log_bytes_max)
		return 0;
	if (store->unstored_bytes >= window_checkpoint_bytes(store))
		return 0;
	return checkpoint->due_ns;
}

/* ---- Compaction ---- */

/* Returns the time at which the compaction of the first sparse file starts, or RP_NEVER. */
static uint64_t compaction_start_ns(const struct store *store)
{
	const struct file *file;

	if (rp_list_empty(&store->checkpoint.sparse))
		return RP_NEVER;
	file = rp_list_entry(store->checkpoint.sparse.next, struct file, sparse);
	if (file->is_damaged || is_short_of_space(store) || account_is_short_of_disk(file->copy))
		return file->changed_ns + URGENT_NS;
	/* A file that consumers are still emptying will soon be deleted anyway. */
	return file->changed_ns + SPARSE_NS;
}

static void compaction_begin(struct checkpoint *checkpoint)
{
	struct file *file = rp_list_entry(checkpoint->sparse.next, struct file, sparse);

	checkpoint->compacted = file;
	checkpoint->compacted_space = 0;
	checkpoint->compacted_id = 0;
	/* The items must not be stored in the same file again. */
	if (file->copy->data_file == file)
		file->copy->data_file = NULL;
}

/* Gives up the compaction of a file for now, and lets the files of other queues go first. */
static void compaction_postpone(struct store *store)
{
	struct checkpoint *checkpoint = &store->checkpoint;
	struct file *file = checkpoint->compacted;

	rp_list_remove(&file->sparse);
	rp_list_push_back(&checkpoint->sparse, &file->sparse);
	file->changed_ns = store->qs->now_ns;
	checkpoint->compacted = NULL;
}

/*
 * Looks at the next segment of the compacted file's copy, and takes the block away if the block
 * lies in that file. Returns false while the block is being read or written.
 */
static bool compact_next_segment(struct checkpoint *checkpoint)
{
	struct copy *copy = checkpoint->compacted->copy;
	const struct block *block;
	struct log_ref ref;

	/* The search goes round until the file has lost its last block. */
	if (!log_seek(copy->logs[checkpoint->compacted_space], checkpoint->compacted_id, &ref)) {
		checkpoint->compacted_space = (checkpoint->compacted_space + 1) % SPACE_COUNT;
		checkpoint->compacted_id = 0;
		return true;
	}
	block = ref.segment->block;
	if (block && block->file == checkpoint->compacted) {
		bool is_in_memory =
			cache_fetch(copy, block->space, &ref, FETCH_ONE, /* end_id= */ 0);

		if (!is_in_memory || block->state == BLOCK_WRITING)
			return false;
		block_detach(ref.segment);
		account_update(copy);
	}
	checkpoint->compacted_id = segment_end_id(ref.segment);
	return true;
}

/*
 * Takes the blocks out of a sparse or damaged file, so that a checkpoint stores their items again.
 * file_retire() ends the compaction. Returns the time of the next step, or RP_NEVER if the end of
 * some I/O will cause that step.
 */
static uint64_t compact(struct store *store)
{
	struct checkpoint *checkpoint = &store->checkpoint;
	uint64_t now_ns = store->qs->now_ns;

	if (!checkpoint->compacted) {
		uint64_t start_ns = compaction_start_ns(store);

		if (now_ns < start_ns)
			return start_ns;
		compaction_begin(checkpoint);
	}
	for (unsigned i = 0; checkpoint->compacted && i < BATCH_OPERATIONS; i++) {
		/* The items stay in memory until a checkpoint has stored them. */
		if (store->unstored_bytes >= window_checkpoint_bytes(store))
			return RP_NEVER;
		if (window_needs_checkpoint(checkpoint->compacted->copy))
			return RP_NEVER;
		/* A file that cannot be read at present must not block the other files. */
		if (checkpoint->compacted->copy->unreadable_ns != RP_NEVER)
			compaction_postpone(store);
		else if (!compact_next_segment(checkpoint))
			return RP_NEVER;
	}
	return now_ns;
}

/* ---- Driving ---- */

/*
 * Fills the empty batch with the next I/O of the checkpoint: the writes for the waiting copies and
 * then a sync, or, after the commit, the deletions of obsolete files.
 */
static void build_next_batch(struct store *store)
{
	struct checkpoint *checkpoint = &store->checkpoint;
	bool is_cut_synced = store->disk.synced_cuts == store->disk.cuts;

	if (checkpoint->state == CHECKPOINT_STORING) {
		bool is_last_batch = fill_batch(checkpoint);

		if (is_last_batch) {
			batch_add(store, (struct rp_durable_io){RP_DURABLE_SYNC});
			set_state(checkpoint, CHECKPOINT_SYNCING);
		}
	} else if (checkpoint->state == CHECKPOINT_COMMITTING && is_cut_synced) {
		/* No recovery can need the obsolete files any more. */
		remove_obsolete_files(store);
	}
	batch_finish(checkpoint);
	checkpoint->visited = 0;
}

uint64_t checkpoint_flush(struct store *store)
{
	struct checkpoint *checkpoint = &store->checkpoint;
	uint64_t now_ns = store->qs->now_ns;
	uint64_t compact_ns;

	if (store->disk.failed)
		return RP_NEVER;
	compact_ns = compact(store);
	/* The writer has one batch at a time. */
	if (batch_count(checkpoint) > 0)
		return compact_ns;

	if (checkpoint->state == CHECKPOINT_IDLE) {
		uint64_t start_ns;

		/* Only a checkpoint deletes the unused files, whose space is needed. */
		if (checkpoint->unused_bytes > 0 && is_short_of_space(store))
			checkpoint->due_ns = RP_MIN(checkpoint->due_ns, now_ns + URGENT_NS);
		start_ns = next_start_ns(store);
		if (now_ns < start_ns)
			return RP_MIN(start_ns, compact_ns);
		begin(store);
	}
	build_next_batch(store);
	if (batch_count(checkpoint) > 0) {
		store->ops->submit(store->ctx, RP_DURABLE_QUEUE_WRITER, batch_of(checkpoint),
			batch_count(checkpoint));
		return compact_ns;
	}
	/*
	 * No completion will follow, so the next batch or the next checkpoint needs another call.
	 */
	if (checkpoint->state == CHECKPOINT_STORING || checkpoint->state == CHECKPOINT_IDLE)
		return now_ns;
	return compact_ns;
}

void checkpoint_on_written(struct store *store)
{
	batch_done(store);
	if (store->checkpoint.state == CHECKPOINT_SYNCING)
		set_state(&store->checkpoint, CHECKPOINT_SYNCED);
}

/* Stores the waiting copies at once, during a recovery. Returns 0 or -errno. */
static int store_now(struct store *store, bool ends_with_sync)
{
	struct checkpoint *checkpoint = &store->checkpoint;
	bool is_done = false;
	int rc = 0;

	while (rc == 0 && !is_done) {
		is_done = fill_batch(checkpoint);
		if (is_done && ends_with_sync)
			batch_add(store, (struct rp_durable_io){RP_DURABLE_SYNC});
		batch_finish(checkpoint);
		if (batch_count(checkpoint) > 0)
			rc = store->ops->perform(
				store->ctx, batch_of(checkpoint), batch_count(checkpoint));
		batch_done(store);
	}
	return rc;
}

int checkpoint_spill(struct store *store)
{
	unsigned factor = memory_free_bytes(&store->qs->memory) > 0 ? SPILL_FACTOR : 1;

	if (store->unstored_bytes < factor * window_checkpoint_bytes(store))
		return 0;
	/* The log still has these items, so the sync is left to the next checkpoint. */
	rp_list_splice_back(&store->checkpoint.waiting, &store->checkpoint.changed);
	return store_now(store, /* ends_with_sync= */ false);
}

int checkpoint_now(struct store *store)
{
	int rc;

	begin(store);
	rc = store_now(store, /* ends_with_sync= */ true);
	if (rc == 0)
		checkpoint_commit(store);
	return rc;
}

void checkpoint_init(struct store *store)
{
	struct checkpoint *checkpoint = &store->checkpoint;

	rp_list_init(&checkpoint->changed);
	rp_list_init(&checkpoint->waiting);
	rp_list_init(&checkpoint->writing);
	rp_list_init(&checkpoint->unused);
	rp_list_init(&checkpoint->obsolete);
	rp_list_init(&checkpoint->sparse);
	checkpoint->due_ns = RP_NEVER;
}

void checkpoint_fini(struct store *store)
{
	struct checkpoint *checkpoint = &store->checkpoint;

	rp_list_splice_back(&checkpoint->unused, &checkpoint->obsolete);
	while (!rp_list_empty(&checkpoint->unused))
		file_free(store, rp_list_entry(checkpoint->unused.next, struct file, link));
	vector_free(&store->io_memory, &checkpoint->batch);
	vector_free(&store->io_memory, &checkpoint->data);
	drop_shared(store);
	RP_SOFT_ASSERT(store->unstored_bytes == 0);
	RP_SOFT_ASSERT(store->cache.block_count == 0);
}
