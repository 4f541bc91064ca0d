/* SPDX-License-Identifier: Apache-2.0 */

/* The places of a copy's segments in the copy's files. See block.h. */

#include <durable/store/copy.h>

/* A checkpoint follows a change after this time at the latest. */
#define CHECKPOINT_IDLE_NS (60 * RP_NS_PER_S)
/* A checkpoint that frees much space or deals with damage follows after this time. */
#define CHECKPOINT_SOON_NS RP_NS_PER_S
/* Unused files are worth an early checkpoint when they reach this fraction of a file's size. */
#define UNUSED_DIVISOR 4

/* A block starts as WRITING in a checkpoint, and as PAGED_OUT or DAMAGED in a recovery. */
static const unsigned block_successors[] = {
	[BLOCK_WRITING] = MAY_BECOME(BLOCK_CACHED) | MAY_BECOME(BLOCK_PAGED_OUT),
	[BLOCK_CACHED] = MAY_BECOME(BLOCK_CACHED) | MAY_BECOME(BLOCK_PAGED_OUT),
	[BLOCK_PAGED_OUT] =
		MAY_BECOME(BLOCK_READING) | MAY_BECOME(BLOCK_CACHED) | MAY_BECOME(BLOCK_DAMAGED),
	/* Every read ends in PAGED_OUT at first. The scrub can find damage during the read. */
	[BLOCK_READING] = MAY_BECOME(BLOCK_PAGED_OUT) | MAY_BECOME(BLOCK_DAMAGED),
	/* A repair frees the block. */
	[BLOCK_DAMAGED] = 0,
};

void block_set_state(struct block *block, enum block_state state)
{
	ASSERT_TRANSITION(block_successors, block->state, state);
	block->state = (uint8_t)state;
}

/* Makes the next checkpoint start after `delay_ns` at the latest. */
static void checkpoint_within(struct store *store, uint64_t delay_ns)
{
	store->checkpoint.due_ns = RP_MIN(store->checkpoint.due_ns, store->qs->now_ns + delay_ns);
}

void copy_changed(struct copy *copy)
{
	if (rp_list_empty(&copy->changed))
		rp_list_push_back(&copy->store->checkpoint.changed, &copy->changed);
	checkpoint_within(copy->store, CHECKPOINT_IDLE_NS);
}

/* ---- Files ---- */

void file_retire(struct store *store, struct file *file)
{
	struct checkpoint *checkpoint = &store->checkpoint;
	bool frees_much;

	if (file->copy && file->copy->data_file == file)
		file->copy->data_file = NULL;
	if (checkpoint->compacted == file)
		checkpoint->compacted = NULL;
	file_set_copy(file, NULL);
	rp_list_unlink(&file->sparse);
	rp_list_remove(&file->link);
	rp_list_push_back(&checkpoint->unused, &file->link);
	checkpoint->unused_bytes += file->bytes;

	frees_much = checkpoint->unused_bytes >= store->config.file_bytes / UNUSED_DIVISOR;
	if (file->is_damaged || frees_much)
		checkpoint_within(store, CHECKPOINT_SOON_NS);
	else
		checkpoint_within(store, CHECKPOINT_IDLE_NS);
}

/* Returns true if at least half of a data file is dead, and a compaction is worth its work. */
static bool is_sparse(const struct store *store, const struct file *file)
{
	/* The labels of tiny items must not make a freshly compacted file sparse again. */
	uint64_t needed_bytes = file->live_bytes + file->label.total_bytes;
	uint64_t dead_bytes = file->bytes - RP_MIN(file->bytes, needed_bytes);

	return dead_bytes >= file->live_bytes && dead_bytes >= compaction_bytes_min(store);
}

void file_review(struct store *store, struct file *file)
{
	/* The live bytes mean nothing until all indexes and the whole log have been read. */
	if (store->is_recovering)
		return;
	if (file->live_bytes == 0) {
		file_retire(store, file);
		return;
	}
	/* Slow acks must not postpone the compaction for ever while the quota needs the space. */
	if (!file->is_damaged && !rp_list_empty(&file->sparse) &&
		account_is_short_of_disk(file->copy))
		return;
	rp_list_unlink(&file->sparse);
	if (file->is_damaged) {
		rp_list_push_front(&store->checkpoint.sparse, &file->sparse);
		file->changed_ns = store->qs->now_ns;
	} else if (is_sparse(store, file)) {
		rp_list_push_back(&store->checkpoint.sparse, &file->sparse);
		file->changed_ns = store->qs->now_ns;
	}
}

/* ---- Blocks ---- */

/* Adds items to the one total that fits their segment. Negative numbers take items away. */
static void count_items(
	struct copy *copy, const struct segment *segment, int64_t count, int64_t bytes)
{
	const struct block *block = segment->block;

	if (!block || block->state == BLOCK_WRITING)
		copy->account.unstored_bytes += (uint64_t)bytes;
	if (!block) {
		copy->store->unstored_bytes += (uint64_t)bytes;
	} else if (!block->file) {
		copy->missing += (uint64_t)count;
	} else {
		int64_t record_bytes = bytes + count * RECORD_HEADER_BYTES;

		/* A wrong count would delete a file that still has live items. */
		RP_ASSERT((int64_t)block->file->live_bytes + record_bytes >= 0);
		block->file->live_bytes += (uint64_t)record_bytes;
		file_review(copy->store, block->file);
	}
}

static void count_segment(struct copy *copy, const struct segment *segment)
{
	count_items(copy, segment, segment->live, segment->live_bytes);
}

static void uncount_segment(struct copy *copy, const struct segment *segment)
{
	count_items(copy, segment, -(int64_t)segment->live, -(int64_t)segment->live_bytes);
}

/* Gives a segment a new block with the fields of `value`. The block is on no list. */
static struct block *block_new(struct segment *segment, struct block value)
{
	struct store *store = value.copy->store;
	struct block *block = memory_alloc(copy_memory(value.copy), sizeof(*block));

	*block = value;
	block->first_id = segment->first_id;
	rp_list_init(&block->link);
	segment->block = block;
	store->cache.block_count++;
	value.copy->account.block_count++;
	return block;
}

static void block_free(struct block *block)
{
	struct copy *copy = block->copy;

	rp_list_remove(&block->link);
	memory_free(copy_memory(copy), block, sizeof(*block));
	copy->store->cache.block_count--;
	copy->account.block_count--;
}

/* Takes the block from a segment whose items no longer count for that block. */
static void drop_block(struct copy *copy, struct segment *segment)
{
	log_uncache(copy->logs[segment->block->space], copy_memory(copy), segment);
	copy->stored_descs -= segment->count;
	block_free(segment->block);
	segment->block = NULL;
}

/* Makes the next checkpoint visit a copy's segments from `id` on. */
static void visit_from(struct copy *copy, enum space space, uint64_t id)
{
	copy->unstored_id[space] = RP_MIN(copy->unstored_id[space], id);
	copy_changed(copy);
}

void blocks_on_insert(struct copy *copy, enum space space, uint64_t id, uint64_t bytes)
{
	if (!copy->on_disk)
		return;
	copy->store->unstored_bytes += bytes;
	copy->account.unstored_bytes += bytes;
	visit_from(copy, space, id);
}

void blocks_on_settle(struct copy *copy, const struct log_ref *ref, uint32_t count)
{
	struct segment *segment = ref->segment;

	if (!copy->on_disk)
		return;
	if (count < segment->live) {
		count_items(copy, segment, -(int64_t)count, -(int64_t)log_size(ref, count));
		return;
	}
	/* The segment loses its last items. */
	uncount_segment(copy, segment);
	if (segment->block)
		drop_block(copy, segment);
}

/* Records that a segment's items lie at `offset` of a file, or are damaged if `file` is NULL. */
void block_attach(struct copy *copy, enum space space, struct segment *segment, struct file *file,
	uint32_t offset)
{
	struct block value = {.copy = copy, .file = file, .offset = offset, .space = space};

	RP_ASSERT(!segment->block);
	if (!file)
		value.state = BLOCK_DAMAGED;
	else if (segment->data)
		value.state = BLOCK_WRITING;
	else
		value.state = BLOCK_PAGED_OUT;
	/* A segment in memory has counted as unstored. A segment from an index is new. */
	if (segment->data)
		uncount_segment(copy, segment);
	block_new(segment, value);
	count_segment(copy, segment);
	copy->stored_descs += segment->count;
	/* The next index must record that the items have no file. */
	if (!file)
		visit_from(copy, space, segment->first_id);
}

void block_detach(struct segment *segment)
{
	struct copy *copy = segment->block->copy;

	/* Without its block, a segment that is paged out would have its items nowhere. */
	RP_ASSERT(segment->data);
	visit_from(copy, segment->block->space, segment->first_id);
	checkpoint_within(copy->store, CHECKPOINT_SOON_NS);
	uncount_segment(copy, segment);
	drop_block(copy, segment);
	count_segment(copy, segment);
}

void block_set_damaged(struct segment *segment)
{
	struct block *block = segment->block;
	struct copy *copy = block->copy;

	uncount_segment(copy, segment);
	block->file = NULL;
	block_set_state(block, BLOCK_DAMAGED);
	count_segment(copy, segment);
	visit_from(copy, block->space, segment->first_id);
	copy->store->stats.messages_damaged += segment->live;
	/* The nodes that the repair has already asked were not asked for these items. */
	copy->repair.is_outdated = true;
	copy_wake(copy);
}

struct log_ref block_ref(const struct block *block)
{
	struct log_ref ref;
	bool is_found = log_seek(block->copy->logs[block->space], block->first_id, &ref);

	RP_ASSERT(is_found && ref.segment->block == block);
	return ref;
}

/* Returns true if two segments are paged out, and the second follows the first in their file. */
static bool are_adjacent_in_file(const struct segment *first, const struct segment *second)
{
	if (!segment_has_block_in(first, BLOCK_PAGED_OUT) ||
		!segment_has_block_in(second, BLOCK_PAGED_OUT))
		return false;
	if (first->block->file != second->block->file)
		return false;
	return first->block->offset + segment_file_bytes(first) == second->block->offset;
}

/* Joins a segment with the next one if possible, so that a slow queue has few blocks. */
static void join_with_next(struct copy *copy, struct log *log, uint32_t position)
{
	const struct segment *second = log->segments[position + 1];
	struct block *second_block = second->block;

	if (!are_adjacent_in_file(log->segments[position], second))
		return;
	/* The joined segment keeps the first block. */
	if (log_join(log, copy_memory(copy), position))
		block_free(second_block);
}

void block_join(struct copy *copy, enum space space, uint32_t position)
{
	struct log *log = copy->logs[space];

	if (position + 1 < log->count)
		join_with_next(copy, log, position);
	if (position > 0)
		join_with_next(copy, log, position - 1);
}

static void remove_if_empty(struct copy *copy, struct log *log, uint32_t position)
{
	struct segment *segment = log->segments[position];

	if (segment->live > 0)
		return;
	if (segment->block)
		drop_block(copy, segment);
	log_remove(log, copy_memory(copy), position);
}

/* Gives the second part of a divided segment a block like `first`, at `offset` of the same file. */
static void block_divide(struct block *first, struct segment *second_part, uint32_t offset)
{
	struct block *second;

	/* The open read no longer fits, and its completion makes the queue ask again. */
	if (first->state == BLOCK_READING)
		block_set_state(first, BLOCK_PAGED_OUT);
	second = block_new(second_part, *first);
	second->offset = offset;
	/* The second block directly follows the first on that block's list. */
	if (!rp_list_empty(&first->link))
		rp_list_push_front(&first->link, &second->link);
}

/*
 * Splits the segment that has `id`, and its block, so that no segment has live items on both sides
 * of `id`.
 */
void blocks_cut(struct copy *copy, enum space space, uint64_t id)
{
	struct log *log = copy->logs[space];
	struct block *block;
	struct log_ref ref;
	uint32_t offset;

	if (!log_seek(log, id, &ref))
		return;
	if (ref.index == 0)
		return;
	/* The split invalidates `ref`, apart from its position. */
	block = ref.segment->block;
	offset = block ? record_offset(&ref) : 0;
	log_split(log, copy_memory(copy), &ref);
	if (block)
		block_divide(block, log->segments[ref.position + 1], offset);
	remove_if_empty(copy, log, ref.position + 1);
	remove_if_empty(copy, log, ref.position);
}

void blocks_forget(struct copy *copy, struct segment *segment)
{
	if (segment->block)
		drop_block(copy, segment);
	else if (copy->on_disk)
		uncount_segment(copy, segment);
}

/* ---- The index ---- */

/* Returns true if the index has to get a change of the items from `first_id` on. */
static bool index_needs_change(const struct copy *copy, enum space space, uint64_t first_id)
{
	/* A later checkpoint writes such items as they are then, if they still exist. */
	if (first_id >= copy->indexed_end_id[space])
		return false;
	/* The change may come from the index itself. */
	return !copy->store->is_reading_index;
}

void index_add_removal(struct copy *copy, enum space space, struct id_range range)
{
	if (!index_needs_change(copy, space, range.first_id))
		return;
	changes_add_range(copy_memory(copy), &copy->index_changes,
		copy_header(copy, CHANGE_SETTLE, space), range);
	copy->index_entries++;
	copy_changed(copy);
}

void index_add_mark(struct copy *copy, enum space space, struct mark_range range)
{
	if (!index_needs_change(copy, space, range.first_id))
		return;
	changes_add_mark(copy_memory(copy), &copy->index_changes,
		copy_header(copy, CHANGE_DELIVERY, space), range);
	copy->index_entries++;
	copy_changed(copy);
}
