/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Reads blocks from the files of the queues, keeps the blocks while they are in use, and scrubs
 * the files.
 *
 * The cache may use the part of the node's message memory that is free. The cache does not count
 * against the budget, so the cache never makes the node refuse a message, and shrinks afterwards.
 */

#include <durable/durable_priv.h>

/* A block stays in memory for this long after its last use, if the node has the memory. */
#define KEEP_NS (5 * RP_NS_PER_S)
/* Each shard may cache this much however full the node is. */
#define CACHE_BYTES_MIN (256u << 10)
#define READ_AHEAD_SEGMENTS 8u
#define READ_AHEAD_BYTES (256u << 10)
/* The shard checks and copies one batch in one loop iteration. */
#define BATCH_BYTES (512u << 10)
#define EVICTIONS_MAX 16
#define RETRY_NS RP_NS_PER_S
#define SCRUB_BYTES_PER_S (4u << 20)
/* The pause between two passes is at least this many times the duration of a pass. */
#define SCRUB_PAUSE_FACTOR 10
#define SCRUB_INDEX_BYTES (256u << 10)
#define SCRUB_STEP_SEGMENTS 256

/* ---- The cache ---- */

/* Returns the amount by which the cache may grow, which is negative if the cache must shrink. */
static int64_t cache_room(const struct rp_durable *d, unsigned share)
{
	const struct rp_queue_budget *budget = d->qs->memory.budget;
	int64_t limit = (int64_t)__atomic_load_n(&budget->limit_bytes, __ATOMIC_RELAXED);
	int64_t used = (int64_t)__atomic_load_n(&budget->used_bytes, __ATOMIC_RELAXED);
	int64_t target = RP_MAX((limit - limit / 8 - used) / d->qs->config.shards,
		(int64_t)(CACHE_BYTES_MIN + d->unstored_bytes));

	return target / share -
	       (int64_t)(d->cache.pager.bodies.used_bytes + d->cache.reading_bytes);
}

static void touch(struct block *b)
{
	struct rp_durable *d = b->copy->d;

	b->state = BLOCK_CACHED;
	b->step = b->copy->step;
	b->until_ns = d->qs->now_ns + KEEP_NS;
	rp_list_remove(&b->link);
	rp_list_push_back(&d->cache.blocks, &b->link);
}

static void page_out(struct block *b)
{
	struct copy *copy = b->copy;
	uint32_t position = block_ref(b).position;

	rp_list_unlink(&b->link);
	b->state = BLOCK_PAGED_OUT;
	log_page_out(copy->logs[b->space], &copy->d->qs->memory, position);
	block_join(copy, b->space, position);
}

void cache_on_stored(struct block *b)
{
	const struct copy *copy = b->copy;
	const struct leader *l = copy->queue ? copy->queue->leader : NULL;

	/* The consumers of a short queue will need the messages in a moment. */
	if (l && l->state && l->state->consumers.active > 0 && b->space == SPACE_MESSAGES &&
		(int64_t)copy->logs[b->space]->bytes < cache_room(copy->d, 2))
		touch(b);
	else
		page_out(b);
}

/* A queue that waits for several blocks must get a step in which all of them are in memory. */
static bool is_awaited(const struct block *b)
{
	return b->copy->step - b->step <= 1 && (b->copy->read_count > 0 || b->copy->awaits_step);
}

static uint64_t evict(struct rp_durable *d)
{
	struct rp_list *blocks = &d->cache.blocks;
	bool has_evicted = false;

	for (unsigned i = 0; i < EVICTIONS_MAX && !rp_list_empty(blocks); i++) {
		struct block *b = rp_list_entry(blocks->next, struct block, link);
		uint32_t step = b->step;

		if (d->qs->now_ns < b->until_ns && cache_room(d, 1) >= 0)
			return b->until_ns;
		if (is_awaited(b)) {
			touch(b);
			b->step = step;
		} else {
			page_out(b);
			has_evicted = true;
		}
	}
	return rp_list_empty(blocks) ? RP_NEVER : d->qs->now_ns + (has_evicted ? 0 : KEEP_NS);
}

/* ---- Requests ---- */

static void read_add(struct copy *copy, struct read request)
{
	struct rp_durable *d = copy->d;

	request.copy = copy;
	memcpy(vector_append(&d->io_memory, &d->cache.reads, sizeof(request)), &request,
		sizeof(request));
	d->cache.reading_bytes += request.io.bytes;
	copy->read_count += request.kind == READ_BLOCK;
}

/* Requests the records from a segment's first live item to its last. Returns their size. */
static uint32_t read_block(struct segment *s, enum read_kind kind)
{
	struct log_ref first = {s}, last = {s, 0, s->count - 1};
	struct block *b = s->block;
	uint32_t bytes;

	while (log_desc(&first)->state == DESC_SETTLED)
		first.index++;
	while (log_desc(&last)->state == DESC_SETTLED)
		last.index--;
	bytes = record_offset(&last) + RECORD_HEADER_BYTES + log_size(&last, 1) -
		record_offset(&first);
	read_add(b->copy,
		(struct read){.kind = kind,
			.space = b->space,
			.first_id = b->first_id,
			.is_large = segment_is_large(s),
			.io = {kind == READ_BLOCK ? RP_DURABLE_READ : RP_DURABLE_READ_UNCACHED,
				b->file->id, record_offset(&first), .bytes = bytes}});
	return bytes;
}

static void request(struct segment *s, enum fetch purpose)
{
	s->block->state = BLOCK_READING;
	s->block->is_scanned = purpose == FETCH_SCAN;
	read_block(s, READ_BLOCK);
}

/* Returns true if a segment has a message of the ready list `list`, which may be NULL. */
static bool has_ready(const struct segment *s, const void *list)
{
	for (uint32_t i = 0; i < s->count; i++) {
		if (segment_desc(s, i)->state == DESC_READY && segment_desc(s, i)->owner == list)
			return true;
	}
	return false;
}

static void read_ahead(struct copy *copy, const struct log *log, const struct log_ref *r,
	enum fetch purpose, uint64_t end_id)
{
	const void *list = log_desc(r)->state == DESC_READY ? log_desc(r)->owner : NULL;
	uint32_t end = RP_MIN(log->count, r->position + 1 + READ_AHEAD_SEGMENTS), bytes = 0;

	for (uint32_t i = r->position + 1; i < end && bytes < READ_AHEAD_BYTES; i++) {
		struct segment *s = log->segments[i];

		bytes += s->data_bytes;
		if (!s->block || s->block->state != BLOCK_PAGED_OUT)
			continue;
		/* A read that displaces another block would only have to be repeated. */
		if (s->first_id >= end_id || cache_room(copy->d, 2) < s->data_bytes)
			return;
		if (purpose == FETCH_SCAN || has_ready(s, list))
			request(s, purpose);
	}
}

/* Gives up the blocks that were read only for the scan that has now reached `position`. */
static void release_behind(struct rp_durable *d, const struct log *log, uint32_t position)
{
	for (uint32_t i = position - RP_MIN(position, READ_AHEAD_SEGMENTS + 1); i < position; i++) {
		struct block *b = log->segments[i]->block;

		if (!b || b->state != BLOCK_CACHED || !b->is_scanned)
			continue;
		b->until_ns = 0;
		b->step = b->copy->step - 2;
		rp_list_remove(&b->link);
		rp_list_push_front(&d->cache.blocks, &b->link);
	}
}

bool cache_fetch(struct copy *copy, enum space space, const struct log_ref *r, enum fetch purpose,
	uint64_t end_id)
{
	struct block *b = r->segment->block;

	if (!b)
		return true;
	if (b->state == BLOCK_PAGED_OUT)
		request(r->segment, purpose);
	else if (b->state == BLOCK_CACHED)
		touch(b);
	b->is_scanned &= purpose == FETCH_SCAN;
	if (purpose == FETCH_SCAN)
		release_behind(copy->d, copy->logs[space], r->position);
	if (purpose != FETCH_ONE)
		read_ahead(copy, copy->logs[space], r, purpose, end_id);
	return r->segment->data != NULL;
}

void cache_on_step(struct copy *copy)
{
	copy->step++;
	copy->awaits_step = false;
}

static struct read *reads_of(const struct vector *b, size_t *count)
{
	*count = b->length / sizeof(struct read);
	return (struct read *)b->data;
}

static void submit_reads(struct rp_durable *d)
{
	struct cache *c = &d->cache;
	size_t count, bytes = 0, copied_bytes = 0;
	struct read *reads = reads_of(&c->reads, &count);

	for (; c->batch_count < RP_MIN(count, READ_BATCH_MAX) && bytes < BATCH_BYTES;
		c->batch_count++) {
		bytes += reads[c->batch_count].io.bytes;
		copied_bytes += reads[c->batch_count].is_large ? 0 : reads[c->batch_count].io.bytes;
	}
	if (copied_bytes > c->data.capacity)
		vector_grow(&d->io_memory, &c->data, copied_bytes);
	for (uint32_t i = 0; i < c->batch_count; i++) {
		struct rp_durable_io *io = &c->batch[i];

		*io = reads[i].io;
		if (reads[i].is_large)
			reads[i].buffer = rp_buffer_new(d->qs->memory.pool, io->bytes);
		io->data = reads[i].is_large ? reads[i].buffer->data
					     : vector_append(&d->io_memory, &c->data, io->bytes);
	}
	d->ops->submit(d->ctx, RP_DURABLE_READER, c->batch, c->batch_count);
}

/* ---- Completions ---- */

/* Returns the item at `r` from the result of a read if the item is intact, or an empty span. */
static struct rp_span record_check(
	const struct read *request, const struct rp_durable_io *io, const struct log_ref *r)
{
	const struct block *b = r->segment->block;
	uint64_t at = record_offset(r) - io->offset;
	struct rp_span item = {io->data + at + RECORD_HEADER_BYTES, log_size(r, 1)};
	uint32_t crc;

	if (at + RECORD_HEADER_BYTES + item.length > io->read_bytes)
		return (struct rp_span){0};
	memcpy(&crc, io->data + at, sizeof(crc));
	return crc == record_checksum(io->file.uid, b->space, log_id(r), request->buffer, item) &&
			       item_is_valid(b->space, item)
		       ? item
		       : (struct rp_span){0};
}

/* Gives the damaged items of a block their own segments, which a repair will fill. */
static void isolate(struct copy *copy, enum space space, struct rp_span ranges)
{
	for (const struct id_range *range; (range = span_take(&ranges, sizeof(*range)));) {
		struct log_ref r;

		blocks_cut(copy, space, range->first_id);
		blocks_cut(copy, space, range->first_id + range->count);
		log_seek(copy->logs[space], range->first_id, &r);
		block_set_damaged(r.segment);
	}
}

static void on_damage(struct segment *s, struct rp_span ranges)
{
	struct block *b = s->block;
	struct file *file = b->file;

	if (!file->is_damaged)
		COPY_LOG(b->copy, RP_LOG_ERROR,
			"data file %ju is damaged near offset %u; the node fetches the damaged messages from another copy, and sets the file aside; check the disk",
			(uintmax_t)file->id.number, b->offset);
	file->is_damaged = true;
	if (b->copy->data_file == file)
		b->copy->data_file = NULL;
	if (s->data)
		block_detach(s);
	else
		isolate(b->copy, b->space, ranges);
}

/* Finds the segment that a read was made for. The log may have changed in the meantime. */
static bool read_find(const struct read *request, struct log_ref *r)
{
	const struct block *b = log_seek(request->copy->logs[request->space], request->first_id, r)
					? r->segment->block
					: NULL;

	return b && b->file && b->file->id.number == request->io.file.number &&
	       b->first_id == request->first_id &&
	       (request->kind == READ_SCRUB || b->state == BLOCK_READING);
}

static void on_block_read(const struct read *request, const struct rp_durable_io *io)
{
	struct copy *copy = request->copy;
	struct log *log = copy->logs[request->space];
	struct vector damaged = {0};
	bool is_covered = true;
	struct log_ref r;

	if (!read_find(request, &r))
		return;
	for (r.index = 0; r.index < r.segment->count; r.index++) {
		if (log_desc(&r)->state == DESC_SETTLED)
			continue;
		if (record_offset(&r) - io->offset >= io->bytes)
			is_covered = false;
		else if (!record_check(request, io, &r).data)
			ranges_add(&copy->d->io_memory, &damaged, (struct id_range){log_id(&r), 1});
	}
	if (request->kind == READ_BLOCK)
		r.segment->block->state = BLOCK_PAGED_OUT;
	if (damaged.length > 0) {
		on_damage(r.segment, vector_span(&damaged));
		vector_free(&copy->d->io_memory, &damaged);
	} else if (request->kind == READ_BLOCK && is_covered && request->buffer &&
		   segment_is_large(r.segment)) {
		log_page_in_large(log, &copy->d->qs->memory, r.position,
			rp_buffer_get(request->buffer), io->data + RECORD_HEADER_BYTES);
		touch(log->segments[r.position]->block);
	} else if (request->kind == READ_BLOCK && is_covered) {
		log_page_in(log, &copy->d->qs->memory, r.position);
		r.segment = log->segments[r.position];
		for (r.index = 0; r.index < r.segment->count; r.index++) {
			if (log_desc(&r)->state != DESC_SETTLED)
				memcpy(r.segment->data + log_desc(&r)->offset,
					io->data + (record_offset(&r) - io->offset) +
						RECORD_HEADER_BYTES,
					log_size(&r, 1));
		}
		touch(r.segment->block);
	}
}

static void on_index_read(struct copy *copy, const struct rp_durable_io *io)
{
	struct scrub *scrub = &copy->d->cache.scrub;

	if (io->is_unavailable) {
		scrub->index_offset = scrub->index.bytes;
		return;
	}
	scrub->crc = checksum_add(scrub->crc, (struct rp_span){io->data, io->read_bytes});
	if (io->offset + io->bytes < scrub->index.bytes || scrub->crc == scrub->index.crc ||
		!copy->index_file || copy->index_file->id.number != io->file.number)
		return;
	COPY_LOG(copy, RP_LOG_ERROR,
		"index file %ju is damaged; the node writes the index again from memory, and sets the file aside; check the disk",
		(uintmax_t)io->file.number);
	copy->index_file->is_damaged = true;
	copy_changed(copy);
	copy->d->checkpoint.due_ns = 0;
}

/* Keeps a read for later if the file is unavailable, and the block is still wanted. */
static bool postpone(struct rp_durable *d, struct read request, const struct rp_durable_io *io)
{
	struct cache *c = &d->cache;
	struct log_ref r;

	if (!io->is_unavailable || request.kind != READ_BLOCK || !request.copy ||
		!read_find(&request, &r))
		return false;
	if (c->failed.length == 0)
		c->retry_ns = d->qs->now_ns + RETRY_NS;
	request.has_failed = true;
	request.buffer = NULL;
	memcpy(vector_append(&d->io_memory, &c->failed, sizeof(request)), &request,
		sizeof(request));
	request.copy->unreadable_ns = RP_MIN(request.copy->unreadable_ns, d->qs->now_ns);
	copy_wake(request.copy);
	return true;
}

/* Repeats the postponed reads when they are due. Returns the time by which to call again. */
static uint64_t retry_reads(struct rp_durable *d)
{
	struct cache *c = &d->cache;

	if (c->failed.length > 0 && d->qs->now_ns >= c->retry_ns) {
		rp_span_write(vector_append(&d->io_memory, &c->reads, c->failed.length),
			vector_span(&c->failed));
		vector_free(&d->io_memory, &c->failed);
	}
	return c->failed.length > 0 ? c->retry_ns : RP_NEVER;
}

static void drop_buffers(struct cache *c)
{
	for (uint32_t i = 0; i < c->batch_count; i++)
		rp_buffer_put(((struct read *)c->reads.data)[i].buffer);
}

void cache_on_read(struct rp_durable *d)
{
	struct cache *c = &d->cache;
	size_t count;
	struct read *reads = reads_of(&c->reads, &count);

	c->is_checking = true;
	for (uint32_t i = 0; i < c->batch_count; i++) {
		if (!checksum_prepare(reads[i].buffer,
			    (struct rp_span){c->batch[i].data, c->batch[i].read_bytes},
			    slice_bytes(d)))
			return;
	}
	c->is_checking = false;
	for (uint32_t i = 0; i < c->batch_count; i++) {
		const struct read *request = &reads[i];
		struct copy *copy = request->copy;

		if (postpone(d, *request, &c->batch[i]))
			continue;
		c->reading_bytes -= request->io.bytes;
		*(request->kind == READ_BLOCK ? &d->stats.log_read_bytes
					      : &d->stats.scrubbed_bytes) += request->io.bytes;
		c->scrub.is_reading &= request->kind == READ_BLOCK;
		if (copy && request->kind == READ_INDEX)
			on_index_read(copy, &c->batch[i]);
		else if (copy && !c->batch[i].is_unavailable)
			on_block_read(request, &c->batch[i]);
		if (!copy || request->kind != READ_BLOCK)
			continue;
		if (request->has_failed)
			copy->unreadable_ns = RP_NEVER;
		copy->read_count--;
		copy->awaits_step = copy->queue != NULL;
		copy_wake(copy);
	}
	drop_buffers(c);
	c->reads.length -= c->batch_count * sizeof(*reads);
	memmove(reads, reads + c->batch_count, c->reads.length);
	c->batch_count = c->data.length = 0;
	if (c->data.capacity > 4 * BATCH_BYTES)
		vector_free(&d->io_memory, &c->data);
}

/* ---- The scrub ---- */

void cache_scrub_now(struct copy *copy)
{
	struct scrub *scrub = &copy->d->cache.scrub;

	rp_list_remove(&copy->scrubbed);
	rp_list_push_front(&scrub->copies, &copy->scrubbed);
	copy->is_scrub_urgent = true;
	scrub->next_ns = 0;
	if (scrub->copy == copy)
		scrub->copy = NULL;
}

/* Requests the next part of a copy. Returns the size, 0 for a pause, or -1 at the end. */
static int64_t scrub_advance(struct scrub *scrub, struct copy *copy)
{
	uint64_t offset = scrub->index_offset;
	uint32_t bytes = (uint32_t)RP_MIN(scrub->index.bytes - offset, SCRUB_INDEX_BYTES);

	for (unsigned i = 0; scrub->space < SPACE_COUNT; i++) {
		struct log_ref r;

		if (i == SCRUB_STEP_SEGMENTS)
			return 0;
		if (!log_seek(copy->logs[scrub->space], scrub->id, &r) ||
			log_id(&r) >= scrub->end_id[scrub->space]) {
			scrub->space++;
			scrub->id = 0;
			continue;
		}
		scrub->id = segment_end_id(r.segment);
		if (r.segment->block && r.segment->block->file &&
			r.segment->block->state != BLOCK_WRITING)
			return read_block(r.segment, READ_SCRUB);
	}
	if (bytes == 0)
		return -1;
	scrub->index_offset += bytes;
	read_add(copy, (struct read){.kind = READ_INDEX,
			       .io = {RP_DURABLE_READ_UNCACHED,
				       copy_file(copy, RP_DURABLE_INDEX, scrub->index.number),
				       offset, .bytes = bytes}});
	return bytes;
}

static void scrub_begin_pass(struct rp_durable *d)
{
	struct scrub *scrub = &d->cache.scrub;
	struct rp_list *n;

	rp_list_foreach (n, &d->copies) {
		struct copy *copy = rp_list_entry(n, struct copy, link);

		if (copy->stored_slots > 0)
			rp_list_push_back(&scrub->copies, &copy->scrubbed);
	}
	scrub->busy_ns = 0;
}

static uint64_t scrub_step(struct rp_durable *d)
{
	struct scrub *scrub = &d->cache.scrub;
	uint64_t now_ns = d->qs->now_ns, pace_ns = 0;
	struct copy *copy;
	int64_t bytes = -1;

	if (d->cache.block_count == 0)
		scrub->next_ns = now_ns + d->config.scrub_ns;
	if (scrub->is_reading || d->cache.block_count == 0)
		return RP_NEVER;
	if (now_ns < scrub->next_ns)
		return scrub->next_ns;
	if (rp_list_empty(&scrub->copies))
		scrub_begin_pass(d);
	/* All blocks may belong to deleted copies. */
	if (rp_list_empty(&scrub->copies))
		return scrub->next_ns = now_ns + d->config.scrub_ns;
	copy = rp_list_entry(scrub->copies.next, struct copy, scrubbed);
	if (scrub->copy != copy) {
		scrub->copy = copy;
		scrub->index = copy->index;
		scrub->space = scrub->id = scrub->index_offset = scrub->crc = 0;
		for (unsigned space = 0; space < SPACE_COUNT; space++)
			scrub->end_id[space] = log_end_id(copy->logs[space]);
	}
	if ((bytes = scrub_advance(scrub, copy)) < 0) {
		rp_list_unlink(&copy->scrubbed);
		scrub->copy = NULL;
		if (copy->is_scrub_urgent)
			copy_wake(copy);
		copy->is_scrub_urgent = false;
	}
	scrub->is_reading = bytes > 0;
	/* A small read costs the device as much as a larger one. */
	if (bytes > 0 && !copy->is_scrub_urgent)
		pace_ns = (uint64_t)RP_MAX(bytes, 16384) * RP_NS_PER_S / SCRUB_BYTES_PER_S;
	scrub->busy_ns += pace_ns;
	if (rp_list_empty(&scrub->copies))
		pace_ns = RP_MAX(d->config.scrub_ns, SCRUB_PAUSE_FACTOR * scrub->busy_ns);
	scrub->next_ns = now_ns + pace_ns;
	return scrub->is_reading ? RP_NEVER : scrub->next_ns;
}

/* ---- The cache's life ---- */

uint64_t cache_flush(struct rp_durable *d)
{
	struct cache *c = &d->cache;
	uint64_t check_ns = c->is_checking ? d->qs->now_ns : RP_NEVER;
	uint64_t evict_ns, scrub_ns, retry_ns, index_bytes;

	if (c->is_checking)
		cache_on_read(d);
	evict_ns = evict(d);
	scrub_ns = scrub_step(d);
	retry_ns = retry_reads(d);
	index_bytes = c->pager.index_bytes + d->qs->group_index_bytes +
		      c->block_count * BLOCK_MEMORY_BYTES;
	if (c->batch_count == 0 && c->reads.length > 0)
		submit_reads(d);
	if (index_bytes != c->index_bytes)
		__atomic_fetch_add(&d->qs->memory.budget->index_bytes, index_bytes - c->index_bytes,
			__ATOMIC_RELAXED);
	c->index_bytes = index_bytes;
	return RP_MIN(RP_MIN(evict_ns, scrub_ns), RP_MIN(retry_ns, check_ns));
}

static void reads_forget(const struct vector *b, const struct copy *copy)
{
	size_t count;
	struct read *reads = reads_of(b, &count);

	for (size_t i = 0; i < count; i++) {
		if (reads[i].copy == copy)
			reads[i].copy = NULL;
	}
}

void cache_forget(struct copy *copy)
{
	struct cache *c = &copy->d->cache;

	reads_forget(&c->reads, copy);
	reads_forget(&c->failed, copy);
	if (c->scrub.copy == copy)
		c->scrub.copy = NULL;
	rp_list_remove(&copy->scrubbed);
}

void cache_fini(struct rp_durable *d)
{
	struct cache *c = &d->cache;

	__atomic_fetch_sub(&d->qs->memory.budget->index_bytes, c->index_bytes, __ATOMIC_RELAXED);
	drop_buffers(c);
	vector_free(&d->io_memory, &c->reads);
	vector_free(&d->io_memory, &c->failed);
	vector_free(&d->io_memory, &c->data);
	memory_fini(&c->pager.bodies);
}
