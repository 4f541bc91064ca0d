/* SPDX-License-Identifier: Apache-2.0 */

/* The cache of blocks, the reads that fill the cache, and the scrub. See cache.h. */

#include <durable/store/copy.h>

/* A block stays in memory for this long after its last use, if the node has the memory. */
#define KEEP_NS (5 * RP_NS_PER_S)
/* Each shard may cache this much however full the node is. */
#define CACHE_BYTES_MIN (256u << 10)
/*
 * A block is in use during the queue's step that has touched the block, and during the next step.
 */
#define IN_USE_STEPS 2u
#define READ_AHEAD_SEGMENTS 8u
#define READ_AHEAD_BYTES (256u << 10)
/* The shard checks and copies one batch in one loop iteration. */
#define BATCH_BYTES (512u << 10)
#define DATA_KEEP_BYTES (4 * BATCH_BYTES)
#define EVICTIONS_MAX 16
#define RETRY_NS RP_NS_PER_S
#define SCRUB_BYTES_PER_S (4u << 20)
/* A smaller read costs the device as much as a read of this size. */
#define READ_COST_BYTES_MIN 16384
/* The pause between two passes is at least this many times the duration of a pass. */
#define SCRUB_PAUSE_FACTOR 10
#define SCRUB_INDEX_BYTES (256u << 10)
#define SCRUB_STEP_SEGMENTS 256
/* The result of scrub_advance() when a copy has been verified completely. */
#define SCRUB_DONE (-1)
/*
 * The cache leaves this fraction of the memory alone, which is the reserve
 * of queue/base/admission.h.
 */
#define RESERVE_DIVISOR 8
/* Blocks that nobody needs yet may fill this fraction of the cache. */
#define SPECULATIVE_DIVISOR 2

/* ---- The cache ---- */

/* Returns the size that the cache may have: this shard's share of the node's free memory. */
static int64_t cache_limit(const struct store *store)
{
	const struct rp_queue_budget *budget = store->qs->allocator.budget;
	int64_t limit = (int64_t)__atomic_load_n(&budget->limit_bytes, __ATOMIC_RELAXED);
	int64_t used = (int64_t)__atomic_load_n(&budget->used_bytes, __ATOMIC_RELAXED);
	int64_t reserve = limit / RESERVE_DIVISOR;
	int64_t share = (limit - reserve - used) / store->qs->config.shards;

	return RP_MAX(share, (int64_t)CACHE_BYTES_MIN);
}

/* Returns the size that the cache will have when the requested reads have ended. */
static int64_t cache_size(const struct store *store)
{
	return (int64_t)(store->qs->allocator.evictable_bytes + store->cache.reading_bytes);
}

/* Returns the space for blocks that nobody needs yet. */
static int64_t speculative_space(const struct store *store)
{
	return cache_limit(store) / SPECULATIVE_DIVISOR - cache_size(store);
}

/* Makes a block whose segment is in memory the most recently used block of the cache. */
static void touch(struct block *block)
{
	struct store *store = block->copy->store;

	block_set_state(block, BLOCK_CACHED);
	block->step = block->copy->step;
	block->until_ns = store->qs->now_ns + KEEP_NS;
	rp_list_remove(&block->link);
	rp_list_push_back(&store->cache.blocks, &block->link);
}

/* Frees the items of a block's segment. The block may be freed too, by a join. */
static void page_out(struct block *block)
{
	struct copy *copy = block->copy;
	uint32_t position = block_ref(block).position;

	rp_list_unlink(&block->link);
	block_set_state(block, BLOCK_PAGED_OUT);
	log_page_out(copy->logs[block->space], copy_memory(copy), position);
	block_join(copy, block->space, position);
}

/* Returns true if a block belongs to a short queue whose consumers will need it in a moment. */
static bool is_needed_soon(const struct block *block)
{
	const struct copy *copy = block->copy;
	const struct state *state = copy_borrower(copy);

	if (block->space != SPACE_MESSAGES)
		return false;
	if (!state || state->consumers.active == 0)
		return false;
	return (int64_t)copy_message_bytes(copy) < speculative_space(copy->store);
}

void cache_on_stored(struct block *block)
{
	struct copy *copy = block->copy;
	struct segment *segment = block_ref(block).segment;

	copy->account.unstored_bytes -= segment->live_bytes;
	if (is_needed_soon(block)) {
		log_cache(copy->logs[block->space], copy_memory(copy), segment);
		touch(block);
	} else {
		page_out(block);
	}
	account_update(copy);
}

/* A queue that waits for several blocks must get a step in which all of them are in memory. */
static bool is_pinned(const struct block *block)
{
	const struct copy *copy = block->copy;

	if (copy->step - block->step >= IN_USE_STEPS)
		return false;
	return copy->read_count > 0 || copy->awaits_step;
}

/*
 * Pages out some blocks that are old, or that exceed the limit. Returns the time of the next call.
 */
static uint64_t evict(struct store *store)
{
	struct rp_list *blocks = &store->cache.blocks;
	uint64_t now_ns = store->qs->now_ns;
	bool has_evicted = false;

	for (unsigned i = 0; i < EVICTIONS_MAX && !rp_list_empty(blocks); i++) {
		struct block *oldest = rp_list_entry(blocks->next, struct block, link);

		if (now_ns < oldest->until_ns && cache_size(store) <= cache_limit(store))
			return oldest->until_ns;
		if (is_pinned(oldest)) {
			/*
			 * The block goes to the end of the list, but this is no use by its queue.
			 */
			uint32_t used_step = oldest->step;

			touch(oldest);
			oldest->step = used_step;
		} else {
			page_out(oldest);
			has_evicted = true;
		}
	}
	if (rp_list_empty(blocks))
		return RP_NEVER;
	/* If all visited blocks are pinned, an immediate call would achieve nothing. */
	return has_evicted ? now_ns : now_ns + KEEP_NS;
}

/* ---- Requests ---- */

static size_t read_count(const struct vector *reads)
{
	return reads->length / sizeof(struct read);
}

static struct read *read_at(const struct vector *reads, size_t index)
{
	return (struct read *)reads->data + index;
}

/* Returns the turn of a copy's new request of `bytes` bytes, and advances the tenant's turn. */
static uint64_t take_turn(const struct copy *copy, uint32_t bytes)
{
	struct window_tenant *tenant = copy->member.tenant;
	uint64_t turn = copy->store->cache.turn;

	if (!tenant)
		return turn;
	turn = RP_MAX(turn, tenant->read_turn);
	tenant->read_turn = turn + RP_MAX(bytes, READ_COST_BYTES_MIN);
	return turn;
}

/* Queues a request for a later batch, behind the requests whose turn is not later. */
static void read_add(struct copy *copy, struct read request)
{
	struct store *store = copy->store;
	struct vector *reads = &store->cache.reads;
	size_t at = read_count(reads);

	request.copy = copy;
	request.turn = take_turn(copy, request.io.bytes);
	vector_append(&store->io_memory, reads, sizeof(request));
	for (; at > store->cache.batch_count && read_at(reads, at - 1)->turn > request.turn; at--)
		*read_at(reads, at) = *read_at(reads, at - 1);
	*read_at(reads, at) = request;
	store->cache.reading_bytes += request.io.bytes;
	if (request.kind == READ_BLOCK)
		copy->read_count++;
}

/*
 * Queues a read of a segment's records, from its first live item to its last, for the cache or for
 * the scrub. Returns the size of the read.
 */
static uint32_t read_block(struct segment *segment, enum read_kind kind)
{
	struct log_ref first = {.segment = segment};
	struct log_ref last = {.segment = segment, .index = segment->count - 1};
	struct block *block = segment->block;
	struct read request = {.kind = kind,
		.space = block->space,
		.first_id = block->first_id,
		.is_large = segment_is_large(segment)};
	uint32_t end_offset;

	RP_ASSERT(segment->live > 0);
	while (log_desc(&first)->state == DESC_SETTLED)
		first.index++;
	while (log_desc(&last)->state == DESC_SETTLED)
		last.index--;
	end_offset = record_offset(&last) + RECORD_HEADER_BYTES + log_size(&last, 1);

	/* The scrub must see what the device has, and not what the kernel remembers. */
	request.io.action = kind == READ_BLOCK ? RP_DURABLE_READ : RP_DURABLE_READ_UNCACHED;
	request.io.file = block->file->id;
	request.io.offset = record_offset(&first);
	request.io.bytes = end_offset - record_offset(&first);
	read_add(block->copy, request);
	return request.io.bytes;
}

static void start_page_in(struct segment *segment, enum fetch purpose)
{
	block_set_state(segment->block, BLOCK_READING);
	/* release_behind() evicts such a block as soon as the scan has passed it. */
	segment->block->is_scanned = purpose == FETCH_SCAN;
	read_block(segment, READ_BLOCK);
}

/*
 * Returns true if a segment has a message that waits for delivery on the engine's ready list
 * `list`, which may be NULL.
 */
static bool has_ready(const struct segment *segment, const void *list)
{
	for (uint32_t i = 0; i < segment->count; i++) {
		const struct log_desc *desc = segment_desc(segment, i);

		if (desc->state == DESC_READY && desc->owner == list)
			return true;
	}
	return false;
}

/* Requests the segments after `ref` that the same scan, or the same ready list, will need next. */
static void read_ahead(struct copy *copy, const struct log *log, const struct log_ref *ref,
	enum fetch purpose, uint64_t end_id)
{
	const void *list = log_desc(ref)->state == DESC_READY ? log_desc(ref)->owner : NULL;
	uint32_t end = RP_MIN(log->count, ref->position + 1 + READ_AHEAD_SEGMENTS);
	uint32_t bytes = 0;

	for (uint32_t i = ref->position + 1; i < end && bytes < READ_AHEAD_BYTES; i++) {
		struct segment *segment = log->segments[i];

		bytes += segment->data_bytes;
		if (!segment_has_block_in(segment, BLOCK_PAGED_OUT))
			continue;
		if (segment->first_id >= end_id)
			return;
		/* A read that displaces another block would only have to be repeated. */
		if (speculative_space(copy->store) < segment->data_bytes)
			return;
		/* A scan needs every segment, and a delivery only those of its ready list. */
		if (purpose == FETCH_SCAN || has_ready(segment, list))
			start_page_in(segment, purpose);
	}
}

/* Gives up the blocks that were read only for the scan that has now reached `position`. */
static void release_behind(struct store *store, const struct log *log, uint32_t position)
{
	uint32_t first = position - RP_MIN(position, READ_AHEAD_SEGMENTS + 1);

	for (uint32_t i = first; i < position; i++) {
		struct block *block = log->segments[i]->block;

		if (!segment_has_block_in(log->segments[i], BLOCK_CACHED) || !block->is_scanned)
			continue;
		/* The block becomes expired, unpinned and the oldest, so evict() takes it next. */
		block->until_ns = 0;
		block->step = block->copy->step - IN_USE_STEPS;
		rp_list_remove(&block->link);
		rp_list_push_front(&store->cache.blocks, &block->link);
	}
}

bool cache_fetch(struct copy *copy, enum space space, const struct log_ref *ref, enum fetch purpose,
	uint64_t end_id)
{
	struct block *block = ref->segment->block;

	/* A segment that no checkpoint has stored is always in memory. */
	if (!block)
		return true;
	if (block->state == BLOCK_PAGED_OUT)
		start_page_in(ref->segment, purpose);
	else if (block->state == BLOCK_CACHED)
		touch(block);
	/* A block that only scans have used leaves early. Any other use keeps the block. */
	if (purpose == FETCH_SCAN)
		release_behind(copy->store, copy->logs[space], ref->position);
	else
		block->is_scanned = false;
	if (purpose != FETCH_ONE)
		read_ahead(copy, copy->logs[space], ref, purpose, end_id);
	return ref->segment->data != NULL;
}

void cache_on_step(struct copy *copy)
{
	copy->step++;
	copy->awaits_step = false;
}

/* Makes the first requests the next batch of the reader, and gives each its memory. */
static void submit_reads(struct store *store)
{
	struct cache *cache = &store->cache;
	size_t count_max = RP_MIN(read_count(&cache->reads), READ_BATCH_MAX);
	size_t bytes = 0, copied_bytes = 0;

	while (cache->batch_count < count_max && bytes < BATCH_BYTES) {
		const struct read *request = read_at(&cache->reads, cache->batch_count);

		cache->turn = RP_MAX(cache->turn, request->turn);
		bytes += request->io.bytes;
		if (!request->is_large)
			copied_bytes += request->io.bytes;
		cache->batch_count++;
	}
	/* The vector must not move while the loop below hands out addresses in it. */
	if (copied_bytes > cache->data.capacity)
		vector_grow(&store->io_memory, &cache->data, copied_bytes);
	for (uint32_t i = 0; i < cache->batch_count; i++) {
		struct read *request = read_at(&cache->reads, i);
		struct rp_durable_io *io = &cache->batch[i];

		*io = request->io;
		if (request->is_large) {
			request->buffer = rp_buffer_new(store->qs->allocator.pool, io->bytes);
			io->data = request->buffer->data;
		} else {
			io->data = vector_append(&store->io_memory, &cache->data, io->bytes);
		}
	}
	store->ops->submit(store->ctx, RP_DURABLE_READER, cache->batch, cache->batch_count);
}

/* ---- Completions ---- */

/* Returns the position of an item's record in the result of a read. */
static uint64_t offset_in_read(const struct rp_durable_io *io, const struct log_ref *ref)
{
	return record_offset(ref) - io->offset;
}

/* Returns the bytes of an item in the result of a read that includes the item. */
static struct rp_span item_in_read(const struct rp_durable_io *io, const struct log_ref *ref)
{
	return (struct rp_span){
		io->data + offset_in_read(io, ref) + RECORD_HEADER_BYTES, log_size(ref, 1)};
}

/* Returns true if a read has delivered the item at `ref` as it was written. */
static bool item_is_intact(
	const struct read *request, const struct rp_durable_io *io, const struct log_ref *ref)
{
	const struct rp_span item = item_in_read(io, ref);
	uint64_t offset = offset_in_read(io, ref);
	uint32_t crc;

	/* A truncated file or a bad sector makes the read short. */
	if (offset + RECORD_HEADER_BYTES + item.length > io->read_bytes)
		return false;
	memcpy(&crc, io->data + offset, sizeof(crc));
	if (crc !=
		record_checksum(io->file.uid, request->space, log_id(ref), request->buffer, item))
		return false;
	return item_is_valid(request->space, item);
}

/*
 * Gives the damaged items of a block their own segments, which a repair will fill. `ranges` is an
 * array of struct id_range with their ids.
 */
static void isolate(struct copy *copy, enum space space, struct rp_span ranges)
{
	foreach_element (struct id_range, range, ranges) {
		struct log_ref ref;

		blocks_cut(copy, space, range->first_id);
		blocks_cut(copy, space, range->first_id + range->count);
		log_seek(copy->logs[space], range->first_id, &ref);
		block_set_damaged(ref.segment);
	}
}

/*
 * Handles items of a segment that are damaged in their file, whose ids are in `ranges`. The file
 * gets no further items, and a compaction will empty it.
 */
static void on_damage(struct segment *segment, struct rp_span ranges)
{
	struct block *block = segment->block;
	struct copy *copy = block->copy;
	struct file *file = block->file;

	if (!file->is_damaged)
		COPY_LOG(copy, RP_LOG_ERROR,
			"data file %ju is damaged near offset %u; the node fetches the damaged messages from another copy, and sets the file aside; check the disk",
			(uintmax_t)file->id.number, block->offset);
	file->is_damaged = true;
	if (copy->data_file == file)
		copy->data_file = NULL;
	/* Items that are still in memory only have to be written again. */
	if (segment->data)
		block_detach(segment);
	else
		isolate(copy, block->space, ranges);
}

/* Finds the segment that a read was made for. Returns false if that segment has changed since. */
static bool read_find(const struct read *request, struct log_ref *ref)
{
	const struct block *block;

	if (!log_seek(request->copy->logs[request->space], request->first_id, ref))
		return false;
	block = ref->segment->block;
	if (!block || block->first_id != request->first_id)
		return false;
	/* A compaction may have moved the items, or a scrub may have found them damaged. */
	if (!block->file || block->file->id.number != request->io.file.number)
		return false;
	/* A block that has been cut since the request no longer waits for this read. */
	return request->kind == READ_SCRUB || block->state == BLOCK_READING;
}

/* Gives the segment at `ref` its items from a read in which all live items are intact. */
static void page_in(const struct read *request, const struct rp_durable_io *io, struct log_ref ref)
{
	struct log *log = request->copy->logs[request->space];
	struct memory *memory = copy_memory(request->copy);

	if (request->buffer && segment_is_large(ref.segment)) {
		/* The segment keeps the buffer into which the message was read. */
		rp_buffer_get(request->buffer);
		log_page_in_large(
			log, memory, ref.position, request->buffer, io->data + RECORD_HEADER_BYTES);
	} else {
		log_page_in(log, memory, ref.position);
		ref.segment = log->segments[ref.position];
		for (ref.index = 0; ref.index < ref.segment->count; ref.index++) {
			const struct log_desc *desc = log_desc(&ref);

			if (desc->state != DESC_SETTLED)
				rp_span_write(
					ref.segment->data + desc->offset, item_in_read(io, &ref));
		}
	}
	touch(log->segments[ref.position]->block);
}

/* Verifies the items of a read or a scrub, and pages an intact block in if the queue wants it. */
static void on_block_read(const struct read *request, const struct rp_durable_io *io)
{
	struct memory *io_memory = &request->copy->store->io_memory;
	struct vector damaged = {0};
	bool has_all_items = true;
	struct log_ref ref;

	if (!read_find(request, &ref))
		return;
	for (ref.index = 0; ref.index < ref.segment->count; ref.index++) {
		if (log_desc(&ref)->state == DESC_SETTLED)
			continue;
		/* The segment may have been joined with another one since the request. */
		if (offset_in_read(io, &ref) >= io->bytes)
			has_all_items = false;
		else if (!item_is_intact(request, io, &ref))
			ranges_add(io_memory, &damaged,
				(struct id_range){log_id(&ref), /* count= */ 1});
	}
	/* The read is over, whatever its result. page_in() caches the block below. */
	if (request->kind == READ_BLOCK)
		block_set_state(ref.segment->block, BLOCK_PAGED_OUT);
	if (damaged.length > 0) {
		on_damage(ref.segment, vector_span(&damaged));
		vector_free(io_memory, &damaged);
	} else if (request->kind == READ_BLOCK && has_all_items) {
		page_in(request, io, ref);
	}
}

/* Adds a part of an index to the scrub's checksum, and judges the index after the last part. */
static void on_index_read(struct copy *copy, const struct rp_durable_io *io)
{
	struct scrub *scrub = &copy->store->cache.scrub;
	bool is_last_part = io->offset + io->bytes >= scrub->index.bytes;

	/* An index that cannot be read at present is left to the next pass. */
	if (io->is_unavailable) {
		scrub->index_offset = scrub->index.bytes;
		return;
	}
	scrub->crc = checksum_add(scrub->crc, (struct rp_span){io->data, io->read_bytes});
	if (!is_last_part || scrub->crc == scrub->index.crc)
		return;
	/* A checkpoint may have replaced and deleted the index in the meantime. */
	if (!copy->index_file || copy->index_file->id.number != io->file.number)
		return;
	COPY_LOG(copy, RP_LOG_ERROR,
		"index file %ju is damaged; the node writes the index again from memory, and sets the file aside; check the disk",
		(uintmax_t)io->file.number);
	copy->index_file->is_damaged = true;
	copy_changed(copy);
	/* A checkpoint starts at once, and writes the index again. */
	copy->store->checkpoint.due_ns = 0;
}

/* Returns true if a read has failed without damage, and a queue still waits for the block. */
static bool needs_retry(const struct read *request, const struct rp_durable_io *io)
{
	struct log_ref ref;

	if (!io->is_unavailable || request->kind != READ_BLOCK)
		return false;
	return request->copy && read_find(request, &ref);
}

/* Keeps a read for retry_reads(). The copy counts as unreadable until that read succeeds. */
static void postpone(struct store *store, struct read request)
{
	struct cache *cache = &store->cache;

	if (cache->failed.length == 0)
		cache->retry_ns = store->qs->now_ns + RETRY_NS;
	request.has_failed = true;
	request.buffer = NULL;
	vector_add_span(&store->io_memory, &cache->failed, BYTES_OF(request));
	request.copy->unreadable_ns = RP_MIN(request.copy->unreadable_ns, store->qs->now_ns);
	copy_wake(request.copy);
}

/* Repeats the postponed reads when they are due. Returns the time by which to call again. */
static uint64_t retry_reads(struct store *store)
{
	struct cache *cache = &store->cache;

	if (cache->failed.length == 0)
		return RP_NEVER;
	if (store->qs->now_ns < cache->retry_ns)
		return cache->retry_ns;
	vector_add_span(&store->io_memory, &cache->reads, vector_span(&cache->failed));
	vector_free(&store->io_memory, &cache->failed);
	return RP_NEVER;
}

/* Ends a request of the kind READ_BLOCK, and lets the queue look for its messages again. */
static void finish_page_in(
	struct store *store, const struct read *request, const struct rp_durable_io *io)
{
	struct copy *copy = request->copy;

	store->stats.log_read_bytes += request->io.bytes;
	if (!copy)
		return;
	if (!io->is_unavailable)
		on_block_read(request, io);
	/* This was the repetition of a failed read, and it needs no further one. */
	if (request->has_failed)
		copy->unreadable_ns = RP_NEVER;
	copy->read_count--;
	/* The copy's blocks stay pinned until the queue has had a step in which to use them. */
	copy->awaits_step = copy->queue != NULL;
	copy_wake(copy);
}

/* Ends a request of the scrub. */
static void finish_scrub_read(
	struct store *store, const struct read *request, const struct rp_durable_io *io)
{
	store->stats.scrubbed_bytes += request->io.bytes;
	store->cache.scrub.is_reading = false;
	if (!request->copy)
		return;
	if (request->kind == READ_INDEX)
		on_index_read(request->copy, io);
	else if (!io->is_unavailable)
		on_block_read(request, io);
}

/* Drops the batch's references to the buffers of large messages. */
static void drop_buffers(struct cache *cache)
{
	for (uint32_t i = 0; i < cache->batch_count; i++)
		rp_buffer_put(read_at(&cache->reads, i)->buffer);
}

/* Computes the next slice of the batch's large checksums. Returns true when all are ready. */
static bool advance_checksums(struct store *store)
{
	struct cache *cache = &store->cache;

	for (uint32_t i = 0; i < cache->batch_count; i++) {
		const struct rp_span result = {cache->batch[i].data, cache->batch[i].read_bytes};

		if (!checksum_prepare(
			    read_at(&cache->reads, i)->buffer, result, slice_bytes(store)))
			return false;
	}
	return true;
}

void cache_on_read(struct store *store)
{
	struct cache *cache = &store->cache;

	/* While large checksums are unfinished, cache_flush() calls this function again. */
	cache->is_checking = !advance_checksums(store);
	if (cache->is_checking)
		return;
	for (uint32_t i = 0; i < cache->batch_count; i++) {
		const struct read *request = read_at(&cache->reads, i);
		const struct rp_durable_io *io = &cache->batch[i];

		if (needs_retry(request, io)) {
			postpone(store, *request);
			continue;
		}
		cache->reading_bytes -= request->io.bytes;
		if (request->kind == READ_BLOCK)
			finish_page_in(store, request, io);
		else
			finish_scrub_read(store, request, io);
	}

	/* The requests that have arrived during the batch move to the front. */
	drop_buffers(cache);
	cache->reads.length -= cache->batch_count * sizeof(struct read);
	memmove(cache->reads.data, read_at(&cache->reads, cache->batch_count), cache->reads.length);
	cache->batch_count = 0;
	cache->data.length = 0;
	if (cache->data.capacity > DATA_KEEP_BYTES)
		vector_free(&store->io_memory, &cache->data);
}

/* ---- The scrub ---- */

void cache_scrub_now(struct copy *copy)
{
	struct scrub *scrub = &copy->store->cache.scrub;

	rp_list_remove(&copy->scrubbed);
	rp_list_push_front(&scrub->copies, &copy->scrubbed);
	copy->is_scrub_urgent = true;
	scrub->next_ns = 0;
	/* A scrub of this copy that is under way starts again. */
	if (scrub->copy == copy)
		scrub->copy = NULL;
}

/* Returns true if a file has the items of a segment. */
static bool is_in_file(const struct segment *segment)
{
	if (!segment->block)
		return false;
	return segment->block->state != BLOCK_WRITING && segment->block->state != BLOCK_DAMAGED;
}

/* Requests the next part of the copy's index. Returns the size, or SCRUB_DONE at the end. */
static int64_t scrub_index(struct scrub *scrub, struct copy *copy)
{
	uint32_t bytes =
		(uint32_t)RP_MIN(scrub->index.bytes - scrub->index_offset, SCRUB_INDEX_BYTES);
	const struct rp_durable_io io = {.action = RP_DURABLE_READ_UNCACHED,
		.file = copy_file(copy, RP_DURABLE_INDEX, scrub->index.number),
		.offset = scrub->index_offset,
		.bytes = bytes};

	if (bytes == 0)
		return SCRUB_DONE;
	scrub->index_offset += bytes;
	read_add(copy, (struct read){.kind = READ_INDEX, .io = io});
	return bytes;
}

/*
 * Requests the next block of a copy, and after the blocks the index. Returns the size of the read,
 * 0 if the search has to continue in the next loop iteration, or SCRUB_DONE.
 */
static int64_t scrub_advance(struct scrub *scrub, struct copy *copy)
{
	for (unsigned i = 0; scrub->space < SPACE_COUNT; i++) {
		struct log_ref ref;
		bool is_found;

		if (i == SCRUB_STEP_SEGMENTS)
			return 0;
		is_found = log_seek(copy->logs[scrub->space], scrub->id, &ref);
		if (!is_found || log_id(&ref) >= scrub->end_id[scrub->space]) {
			scrub->space++;
			scrub->id = 0;
			continue;
		}
		scrub->id = segment_end_id(ref.segment);
		if (is_in_file(ref.segment))
			return read_block(ref.segment, READ_SCRUB);
	}
	return scrub_index(scrub, copy);
}

/* Lists the copies that have blocks for a new pass. */
static void scrub_begin_pass(struct store *store)
{
	struct scrub *scrub = &store->cache.scrub;
	struct rp_list *node;

	rp_list_foreach (node, &store->copies) {
		struct copy *copy = rp_list_entry(node, struct copy, link);

		if (copy->stored_descs > 0)
			rp_list_push_back(&scrub->copies, &copy->scrubbed);
	}
	scrub->busy_ns = 0;
}

/* Starts to verify the items and the index that a copy has now. */
static void scrub_begin_copy(struct scrub *scrub, struct copy *copy)
{
	scrub->copy = copy;
	scrub->space = 0;
	scrub->id = 0;
	for (unsigned space = 0; space < SPACE_COUNT; space++)
		scrub->end_id[space] = log_end_id(copy->logs[space]);
	scrub->index = copy->index;
	scrub->index_offset = 0;
	scrub->crc = 0;
}

static void scrub_end_copy(struct scrub *scrub, struct copy *copy)
{
	rp_list_unlink(&copy->scrubbed);
	scrub->copy = NULL;
	/* A repair waits for the result of an urgent scrub. */
	if (copy->is_scrub_urgent)
		copy_wake(copy);
	copy->is_scrub_urgent = false;
}

/* Starts the next read of the scrub when it is due. Returns the time by which to call again. */
static uint64_t scrub_step(struct store *store)
{
	struct scrub *scrub = &store->cache.scrub;
	uint64_t now_ns = store->qs->now_ns;
	uint64_t pause_ns = 0;
	struct copy *copy;
	int64_t bytes;

	/* The first pass starts a whole pause after the first block. */
	if (store->cache.block_count == 0) {
		scrub->next_ns = now_ns + store->config.scrub_ns;
		return RP_NEVER;
	}
	if (scrub->is_reading)
		return RP_NEVER;
	if (now_ns < scrub->next_ns)
		return scrub->next_ns;
	if (rp_list_empty(&scrub->copies))
		scrub_begin_pass(store);
	/* All blocks may belong to deleted copies. */
	if (rp_list_empty(&scrub->copies)) {
		scrub->next_ns = now_ns + store->config.scrub_ns;
		return scrub->next_ns;
	}

	copy = rp_list_entry(scrub->copies.next, struct copy, scrubbed);
	if (scrub->copy != copy)
		scrub_begin_copy(scrub, copy);
	bytes = scrub_advance(scrub, copy);
	if (bytes == SCRUB_DONE)
		scrub_end_copy(scrub, copy);
	scrub->is_reading = bytes > 0;

	/* A pause after each read keeps the rate, and a long pause follows the last copy. */
	if (scrub->is_reading && !copy->is_scrub_urgent)
		pause_ns = (uint64_t)RP_MAX(bytes, READ_COST_BYTES_MIN) * RP_NS_PER_S /
			   SCRUB_BYTES_PER_S;
	scrub->busy_ns += pause_ns;
	if (rp_list_empty(&scrub->copies))
		pause_ns = RP_MAX(store->config.scrub_ns, SCRUB_PAUSE_FACTOR * scrub->busy_ns);
	scrub->next_ns = now_ns + pause_ns;
	return scrub->is_reading ? RP_NEVER : scrub->next_ns;
}

/* ---- Driving ---- */

/* Brings this shard's share of the node's total of index entries up to date. */
static void report_index_bytes(struct store *store)
{
	struct cache *cache = &store->cache;
	uint64_t bytes = cache->pager.index_bytes + cache->block_count * BLOCK_MEMORY_BYTES;

	if (bytes == cache->index_bytes)
		return;
	/* If the share has shrunk, the difference wraps around and subtracts. */
	__atomic_fetch_add(&store->qs->allocator.budget->index_bytes, bytes - cache->index_bytes,
		__ATOMIC_RELAXED);
	cache->index_bytes = bytes;
}

uint64_t cache_flush(struct store *store)
{
	struct cache *cache = &store->cache;
	uint64_t check_ns = RP_NEVER;
	uint64_t evict_ns, scrub_ns, retry_ns;

	if (cache->is_checking) {
		cache_on_read(store);
		check_ns = store->qs->now_ns;
	}
	evict_ns = evict(store);
	scrub_ns = scrub_step(store);
	retry_ns = retry_reads(store);
	if (cache->batch_count == 0 && cache->reads.length > 0)
		submit_reads(store);
	report_index_bytes(store);
	return RP_MIN(RP_MIN(evict_ns, scrub_ns), RP_MIN(retry_ns, check_ns));
}

/*
 * The requests of a deleted copy stay in their places, because the reader may be using
 * those requests.
 */
static void reads_forget(const struct vector *reads, const struct copy *copy)
{
	for (size_t i = 0; i < read_count(reads); i++) {
		if (read_at(reads, i)->copy == copy)
			read_at(reads, i)->copy = NULL;
	}
}

void cache_forget(struct copy *copy)
{
	struct cache *cache = &copy->store->cache;

	reads_forget(&cache->reads, copy);
	reads_forget(&cache->failed, copy);
	copy->read_count = 0;
	copy->awaits_step = false;
	if (cache->scrub.copy == copy)
		cache->scrub.copy = NULL;
	rp_list_remove(&copy->scrubbed);
}

void cache_fini(struct store *store)
{
	struct cache *cache = &store->cache;

	__atomic_fetch_sub(
		&store->qs->allocator.budget->index_bytes, cache->index_bytes, __ATOMIC_RELAXED);
	drop_buffers(cache);
	vector_free(&store->io_memory, &cache->reads);
	vector_free(&store->io_memory, &cache->failed);
	vector_free(&store->io_memory, &cache->data);
}
