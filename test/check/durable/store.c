/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The invariants of the store: copies, blocks, indexes, files, the cache and the write-ahead log.
 *
 * The checker only reads the state. The text of each CHECK is the invariant. The walk recounts what
 * the store counts incrementally, and compares the results. check_add_block() counts an allocation,
 * and has nothing to do with struct block.
 */

#include <check/durable/check_priv.h>

/* What the walk has found in the whole store. */
struct store_sums {
	uint64_t io_bytes;
	uint64_t file_bytes, sparse_files;
	uint64_t unstored_bytes;
	uint64_t blocks, cached_blocks, writing_blocks;
	uint64_t changed_copies;
};

/* What the walk has found in one copy. */
struct copy_sums {
	uint64_t stored_descs, missing;
	uint64_t record_bytes; /* The live records of all blocks that have a file. */
};

/* Returns the size of the records of a segment's live items. */
static uint64_t live_record_bytes(const struct segment *segment)
{
	return segment->live_bytes + (uint64_t)segment->live * RECORD_HEADER_BYTES;
}

/* ---- Segments and blocks ---- */

/* Checks that a block agrees with its segment and its lists, which holds in a deleted copy too. */
static void check_block(struct check *c, const struct copy *copy, enum space space,
	const struct segment *segment, struct store_sums *sums)
{
	const struct block *block = segment->block;
	bool is_in_memory = block->state == BLOCK_WRITING || block->state == BLOCK_CACHED;

	CHECK(c, copy->on_disk, "only a copy on disk has blocks");
	CHECK(c, block->copy == copy && block->space == space, "a block belongs to its log");
	CHECK_EQUAL(c, "a block names its segment", block->first_id, segment->first_id);
	CHECK(c, segment->live > 0, "a block has a live item: block %" PRIu64, block->first_id);
	CHECK(c, is_in_memory == (segment->data != NULL),
		"a block's state says whether its items are in memory: block %" PRIu64,
		block->first_id);
	CHECK(c, is_in_memory == !rp_list_empty(&block->link),
		"exactly the blocks in memory are on a list: block %" PRIu64, block->first_id);
	CHECK(c, (block->state == BLOCK_DAMAGED) == (block->file == NULL),
		"exactly the damaged blocks have no file: block %" PRIu64, block->first_id);
	check_add_block(c, block, sizeof(*block));
	sums->blocks++;
	if (block->state == BLOCK_CACHED)
		sums->cached_blocks++;
	if (block->state == BLOCK_WRITING)
		sums->writing_blocks++;
}

/* Checks the logs and the blocks of a live or a deleted copy, and adds their memory. */
static void check_items(struct check *c, const struct copy *copy, struct store_sums *sums)
{
	check_add_block(c, copy, sizeof(*copy));
	for (unsigned space = 0; space < SPACE_COUNT; space++) {
		const struct log *log = copy->logs[space];

		/* A borrowed log is checked with its state. */
		if (!copy_is_borrowed(copy, space))
			check_log(c, log);
		CHECK(c, copy->on_disk == (log->pager != NULL),
			"exactly the logs on disk have a pager");
		for (uint32_t i = 0; i < log->count; i++) {
			const struct segment *segment = log->segments[i];

			if (segment->block) {
				check_block(c, copy, space, segment, sums);
				continue;
			}
			CHECK(c, segment->data,
				"an item is in memory or has a block: segment %" PRIu64,
				segment->first_id);
			if (copy->on_disk && !segment->is_transient)
				sums->unstored_bytes += segment->live_bytes;
		}
	}
}

/* Returns true if the present or the next checkpoint will come to a segment. */
static bool will_be_visited(
	const struct copy *copy, enum space space, const struct segment *segment)
{
	const struct checkpoint *checkpoint = &copy->store->checkpoint;
	uint64_t end_id = segment_end_id(segment);

	if (checkpoint->copy == copy && checkpoint->id[space] < end_id)
		return true;
	return !rp_list_empty(&copy->changed) && copy->unstored_id[space] < end_id;
}

/*
 * Checks that a segment of a live copy on disk survives the next cut of the write-ahead log, and
 * that its block lies within a data file of the copy. Adds the block to `sums`.
 */
static void check_place(struct check *c, const struct copy *copy, enum space space,
	const struct segment *segment, struct copy_sums *sums)
{
	const struct block *block = segment->block;
	bool is_indexed = block && segment_end_id(segment) <= copy->indexed_end_id[space];

	if (segment->is_transient)
		return;
	CHECK(c, is_indexed || will_be_visited(copy, space, segment),
		"an item is in the index, or a checkpoint will store the item: segment %" PRIu64,
		segment->first_id);
	if (!block)
		return;
	sums->stored_descs += segment->count;
	/* A block without a file is damaged, and its items await a repair. */
	if (!block->file) {
		sums->missing += segment->live;
		return;
	}
	sums->record_bytes += live_record_bytes(segment);
	CHECK(c, block->file->copy == copy && block->file->id.kind == RP_DURABLE_DATA,
		"a block lies in a data file of its copy: block %" PRIu64, block->first_id);
	if (!block->file->is_damaged)
		CHECK(c, block->offset + segment_file_bytes(segment) <= block->file->bytes,
			"a block ends within its file: block %" PRIu64, block->first_id);
}

/* ---- Files ---- */

static void add_file(const struct file *file, struct store_sums *sums)
{
	sums->io_bytes += memory_block_bytes(sizeof(*file));
	sums->file_bytes += file->bytes;
	if (!rp_list_empty(&file->sparse))
		sums->sparse_files++;
}

/* Returns the size of the live records that the blocks of a copy have in one file. */
static uint64_t record_bytes_in(struct check *c, const struct copy *copy, const struct file *file)
{
	uint64_t bytes = 0;

	for (unsigned space = 0; space < SPACE_COUNT; space++) {
		const struct log *log = copy->logs[space];

		/* The scan counts as work of the checker, although it has no CHECK. */
		c->conditions += log->count;
		for (uint32_t i = 0; i < log->count; i++) {
			const struct segment *segment = log->segments[i];

			if (segment->block && segment->block->file == file)
				bytes += live_record_bytes(segment);
		}
	}
	return bytes;
}

/* Checks the files of a live copy. Returns the sum of their live bytes. */
static uint64_t check_files(struct check *c, const struct copy *copy, struct store_sums *sums)
{
	bool has_data_file = false, has_index_file = false;
	const struct rp_list *node;
	uint64_t live_bytes = 0;

	check_list(c, &copy->files, "the files of a copy");
	rp_list_foreach (node, &copy->files) {
		const struct file *file = rp_list_entry(node, struct file, link);

		add_file(file, sums);
		CHECK(c, file->copy == copy && file->id.uid == copy_uid(copy),
			"a file belongs to its copy: file %" PRIu64, file->id.number);
		if (file == copy->index_file) {
			has_index_file = true;
			continue;
		}
		if (file == copy->data_file)
			has_data_file = true;
		CHECK_EQUAL(c, "a data file counts the records of its blocks", file->live_bytes,
			record_bytes_in(c, copy, file));
		CHECK(c, file->live_bytes > 0,
			"a data file without live items is retired: file %" PRIu64,
			file->id.number);
		live_bytes += file->live_bytes;
	}
	CHECK(c, has_data_file || !copy->data_file, "the growing data file is a file of its copy");
	CHECK(c, has_index_file || !copy->index_file, "the index is a file of its copy");
	return live_bytes;
}

/* Checks a list of files that a checkpoint is going to delete. */
static void check_retired_files(
	struct check *c, const struct rp_list *list, struct store_sums *sums)
{
	const struct rp_list *node;

	check_list(c, list, "retired files");
	rp_list_foreach (node, list) {
		const struct file *file = rp_list_entry(node, struct file, link);

		add_file(file, sums);
		CHECK(c, !file->copy && rp_list_empty(&file->sparse),
			"nothing uses a retired file: file %" PRIu64, file->id.number);
	}
}

/* ---- The cache ---- */

/* Counts the requests of an array of struct read that page a block of a copy in. */
static uint64_t count_page_ins(const struct vector *reads, const struct copy *copy)
{
	const struct rp_span requests = vector_span(reads);
	uint64_t count = 0;

	foreach_element (struct read, request, requests) {
		if (request->copy == copy && request->kind == READ_BLOCK)
			count++;
	}
	return count;
}

/* Returns the size of the requests in an array of struct read. */
static uint64_t requested_bytes(const struct vector *reads)
{
	const struct rp_span requests = vector_span(reads);
	uint64_t bytes = 0;

	foreach_element (struct read, request, requests) {
		bytes += request->io.bytes;
	}
	return bytes;
}

/* Checks that a list has exactly the `count` blocks that are in one state. */
static void check_block_list(
	struct check *c, const struct rp_list *list, enum block_state state, uint64_t count)
{
	const char *invariant = "a list of blocks has exactly the blocks in its state";
	const struct rp_list *node;

	CHECK_EQUAL(c, invariant, check_list(c, list, "blocks"), count);
	rp_list_foreach (node, list)
		CHECK_EQUAL(c, invariant, rp_list_entry(node, struct block, link)->state, state);
}

/* Checks the cache's counts of blocks and reads. `sums` must already cover all copies. */
static void check_cache(struct check *c, const struct cache *cache, struct store_sums *sums)
{
	CHECK_EQUAL(c, "the cache counts all blocks", cache->block_count, sums->blocks);
	check_block_list(c, &cache->blocks, BLOCK_CACHED, sums->cached_blocks);
	CHECK_EQUAL(c, "the cache counts its open reads", cache->reading_bytes,
		requested_bytes(&cache->reads) + requested_bytes(&cache->failed));
	CHECK(c, cache->batch_count <= cache->reads.length / sizeof(struct read),
		"the reader's batch consists of requests");
	check_list(c, &cache->scrub.copies, "the copies of the scrub");
	sums->io_bytes += check_vector_bytes(&cache->reads) + check_vector_bytes(&cache->failed) +
			  check_vector_bytes(&cache->data);
}

/* ---- Copies ---- */

/*
 * Checks a live copy with its items and files, compares the copy's counters with a recount, and
 * adds the copy to `sums`.
 */
static void check_copy(struct check *c, const struct copy *copy, struct store_sums *sums)
{
	const char *counted = "a copy counts the items of its blocks";
	const struct store *store = copy->store;
	struct copy_sums found = {0};
	uint64_t live_file_bytes;

	CHECK(c, check_is_in_map(&store->copies_by_uid, &copy->by_uid),
		"a copy is in the table of uids");
	check_items(c, copy, sums);
	for (unsigned space = 0; copy->on_disk && space < SPACE_COUNT; space++) {
		const struct log *log = copy->logs[space];

		for (uint32_t i = 0; i < log->count; i++) {
			if (log->segments[i]->live > 0)
				check_place(c, copy, space, log->segments[i], &found);
		}
	}
	CHECK_EQUAL(c, counted, copy->stored_descs, found.stored_descs);
	CHECK_EQUAL(c, counted, copy->missing, found.missing);
	live_file_bytes = check_files(c, copy, sums);
	CHECK_EQUAL(
		c, "the files of a copy have all its blocks", live_file_bytes, found.record_bytes);
	CHECK_EQUAL(c, "a copy counts its open reads", copy->read_count,
		count_page_ins(&store->cache.reads, copy) +
			count_page_ins(&store->cache.failed, copy));

	if (copy->move == MOVE_NONE)
		CHECK(c, copy->unmoved_bytes == 0, "only a moving copy has unmoved items");
	else
		CHECK(c, copy->on_disk, "a moving copy counts as on disk");
	if (!rp_list_empty(&copy->changed))
		sums->changed_copies++;
	c->memory_bytes += check_vector_bytes(&copy->name);
	c->memory_bytes += check_changes_bytes(&copy->index_changes);
}

/* ---- The write-ahead log and the checkpoint ---- */

/*
 * Checks the state of the write-ahead log, and the accounted disk space. `sums` must already cover
 * all files, including the retired ones.
 */
static void check_disk(struct check *c, const struct disk *disk, struct store_sums *sums)
{
	uint64_t syncing_copies = check_list(c, &disk->syncing, "the copies of the open write");

	check_list(c, &disk->dirty, "the copies of the next write");
	if (disk->batch.length == 0)
		CHECK(c, syncing_copies == 0 && changes_size(&disk->writing) == 0,
			"only an open write has changes and copies");
	CHECK(c, disk->synced_cuts <= disk->written_cuts && disk->written_cuts <= disk->cuts,
		"a cut of the log is made, written and synced in that order");
	CHECK(c, disk->first_file <= disk->last_file, "the log has a file");
	CHECK_EQUAL(c, "the accounted disk space equals the sizes of the files", disk->file_bytes,
		sums->file_bytes);
	sums->io_bytes += check_changes_bytes(&disk->filling) +
			  check_changes_bytes(&disk->writing) + check_vector_bytes(&disk->batch);
}

/*
 * Checks the checkpoint's lists against `sums`, which must already cover all copies. Adds the
 * retired files and the checkpoint's memory to `sums`.
 */
static void check_checkpoint(
	struct check *c, const struct checkpoint *checkpoint, struct store_sums *sums)
{
	uint64_t changed = check_list(c, &checkpoint->changed, "changed copies");
	uint64_t waiting = check_list(c, &checkpoint->waiting, "waiting copies");

	CHECK_EQUAL(c, "a changed copy waits for a checkpoint", changed + waiting,
		sums->changed_copies);
	if (checkpoint->state != CHECKPOINT_STORING)
		CHECK(c, waiting == 0 && !checkpoint->copy,
			"a checkpoint syncs only after its last copy");
	check_block_list(c, &checkpoint->writing, BLOCK_WRITING, sums->writing_blocks);
	check_retired_files(c, &checkpoint->unused, sums);
	check_retired_files(c, &checkpoint->obsolete, sums);
	CHECK_EQUAL(c, "the list of sparse files has only files in use",
		check_list(c, &checkpoint->sparse, "sparse files"), sums->sparse_files);
	if (checkpoint->compacted)
		CHECK(c, checkpoint->compacted->copy, "the compacted file is in use");
	sums->io_bytes += check_vector_bytes(&checkpoint->batch) +
			  check_vector_bytes(&checkpoint->data) +
			  check_vector_bytes(&checkpoint->shared);
}

uint64_t check_store(struct check *c, const struct store *store)
{
	const char *counted = "the store counts the items that no file has";
	struct store_sums sums = {0};
	const struct rp_list *node;

	CHECK_EQUAL(c, "the table of uids has exactly the copies", store->copies_by_uid.count,
		check_list(c, &store->copies, "copies"));
	rp_list_foreach (node, &store->copies) {
		const struct copy *copy = rp_list_entry(node, struct copy, link);

		c->queue = copy->queue;
		check_charge_to(c, copy_memory(copy));
		check_copy(c, copy, &sums);
		check_charge_to(c, &c->qs->memory);
		if (copy->queue)
			CHECK(c, copy->queue->durable && copy->queue->durable->copy == copy,
				"a copy and its queue refer to each other");
	}
	c->queue = NULL;
	check_list(c, &store->deleted, "deleted copies");
	rp_list_foreach (node, &store->deleted)
		check_items(c, rp_list_entry(node, struct copy, link), &sums);

	CHECK_EQUAL(c, counted, store->unstored_bytes, sums.unstored_bytes);
	check_cache(c, &store->cache, &sums);
	check_checkpoint(c, &store->checkpoint, &sums);
	check_disk(c, &store->disk, &sums);
	return sums.io_bytes;
}
