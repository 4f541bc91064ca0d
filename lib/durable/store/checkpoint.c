/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Checkpoints, which move the live messages of the write-ahead log to the files of their queues.
 *
 * A checkpoint closes the present log file, and writes the segments that have no block from memory.
 * The indexes receive the new blocks, and the acks and marks of earlier blocks. When those files
 * are synced, one group of the log names the new length of every index, and the head then drops the
 * old log files. Until that group, a recovery ignores whatever the checkpoint has written.
 *
 * The queues keep changing meanwhile, so an index may include later changes. That is harmless: the
 * log has those changes before the group, and replaying a change twice gives the same result.
 */

#include <base/util/assert.h>

#include <durable/durable_priv.h>

/* The shard encodes one batch in one loop iteration. */
#define BATCH_BYTES (512u << 10)
#define BATCH_OPERATIONS 256
#define BATCH_SEGMENTS 4096
/* A checkpoint starts when the messages without a block take an eighth of the memory, or this. */
#define UNSTORED_BYTES_MIN (128u << 10)
/* The log pauses while a checkpoint is behind by this many times that amount. */
#define PAUSE_FACTOR 4
/* A sparse file is compacted when the file has not changed for this long. */
#define SPARSE_NS (10 * RP_NS_PER_S)
#define DISK_FULL_NS (200 * RP_NS_PER_MS)

static uint64_t unstored_limit(const struct rp_durable *d)
{
	uint64_t share = __atomic_load_n(&d->qs->memory.budget->limit_bytes, __ATOMIC_RELAXED) / 8 /
			 d->qs->config.shards;

	return RP_MIN(RP_MAX(share, UNSTORED_BYTES_MIN), d->config.file_bytes);
}

/* ---- Batches ---- */

static struct rp_durable_io *batch_of(const struct checkpoint *k, uint32_t *count)
{
	*count = (uint32_t)(k->batch.length / sizeof(struct rp_durable_io));
	return (struct rp_durable_io *)k->batch.data;
}

static void batch_add(struct rp_durable *d, struct rp_durable_io io)
{
	memcpy(vector_append(&d->io_memory, &d->checkpoint.batch, sizeof(io)), &io, sizeof(io));
}

static bool batch_is_full(const struct checkpoint *k)
{
	return k->data.length + k->shared_bytes >= BATCH_BYTES || k->visited >= BATCH_SEGMENTS ||
	       k->batch.length >= BATCH_OPERATIONS * sizeof(struct rp_durable_io);
}

static void file_grow(struct rp_durable *d, struct file *f, size_t bytes)
{
	f->bytes += bytes;
	d->disk.file_bytes += bytes;
	d->stats.log_moved_bytes += bytes;
}

/* Appends `bytes` to a file, and returns the place for those bytes. */
static uint8_t *file_append(struct rp_durable *d, struct file *f, size_t bytes)
{
	struct checkpoint *k = &d->checkpoint;
	uint32_t count;
	struct rp_durable_io *batch = batch_of(k, &count);

	if (count > 0 && !batch[count - 1].data && batch[count - 1].file.uid == f->id.uid &&
		batch[count - 1].file.number == f->id.number)
		batch[count - 1].bytes += (uint32_t)bytes;
	else
		batch_add(d, (struct rp_durable_io){
				     RP_DURABLE_WRITE, f->id, f->bytes, .bytes = (uint32_t)bytes});
	file_grow(d, f, bytes);
	return vector_append(&d->io_memory, &k->data, bytes);
}

/* Appends a large message to a file straight from the message's buffer. */
static void file_append_shared(
	struct rp_durable *d, struct file *f, struct rp_buffer *buffer, struct rp_span message)
{
	struct checkpoint *k = &d->checkpoint;

	batch_add(d, (struct rp_durable_io){RP_DURABLE_WRITE, f->id, f->bytes,
			     (uint8_t *)message.data, (uint32_t)message.length});
	file_grow(d, f, message.length);
	*(struct rp_buffer **)vector_append(&d->io_memory, &k->shared, sizeof(buffer)) =
		rp_buffer_get(buffer);
	k->shared_bytes += message.length;
}

static void drop_shared(struct rp_durable *d)
{
	struct checkpoint *k = &d->checkpoint;

	for (size_t at = 0; at < k->shared.length; at += sizeof(struct rp_buffer *))
		rp_buffer_put(*(struct rp_buffer **)(k->shared.data + at));
	vector_free(&d->io_memory, &k->shared);
	k->shared_bytes = 0;
}

/* Gives the writes of the batch their data, which has stopped moving. */
static struct rp_durable_io *batch_finish(struct checkpoint *k, uint32_t *count)
{
	struct rp_durable_io *batch = batch_of(k, count);
	size_t offset = 0;

	for (uint32_t i = 0; i < *count && batch[i].action == RP_DURABLE_WRITE; i++) {
		if (batch[i].data)
			continue;
		batch[i].data = k->data.data + offset;
		offset += batch[i].bytes;
	}
	return batch;
}

static void batch_done(struct rp_durable *d)
{
	struct checkpoint *k = &d->checkpoint;

	while (!rp_list_empty(&k->writing))
		cache_on_stored(rp_list_entry(k->writing.next, struct block, link));
	drop_shared(d);
	k->batch.length = k->data.length = k->visited = 0;
	if (k->state != CHECKPOINT_STORING) {
		vector_free(&d->io_memory, &k->data);
		vector_free(&d->io_memory, &k->batch);
	}
}

/* ---- Storing a copy ---- */

static struct file *file_create(struct copy *copy, enum rp_durable_file_kind kind)
{
	struct rp_durable *d = copy->d;
	const struct file_header header = file_header_make(d->config.owner, copy->by_uid.key);
	struct file *f = file_new(d, copy_file(copy, kind, ++d->checkpoint.last_number), 0);

	f->copy = copy;
	f->crc = checksum_add(0, (struct rp_span){(const uint8_t *)&header, sizeof(header)});
	rp_list_push_back(&copy->files, &f->link);
	memcpy(file_append(d, f, sizeof(header)), &header, sizeof(header));
	return f;
}

/* Reports that a move to disk has written `bytes` more. */
static void count_moved(struct copy *copy, uint64_t bytes)
{
	bytes = RP_MIN(bytes, copy->unmoved_bytes);
	copy->unmoved_bytes -= bytes;
	copy->d->unmoved_bytes -= bytes;
}

static struct segment *store(struct copy *copy, enum space space, uint32_t position)
{
	struct rp_durable *d = copy->d;
	struct log *log = copy->logs[space];
	struct log_ref r = {log->segments[position]};
	struct rp_buffer *buffer = log_buffer(&r);
	struct file *f = copy->data_file;
	uint64_t offset;
	uint8_t *out;

	if (r.segment->live < r.segment->count) {
		log_shrink(log, &d->qs->memory, position);
		r.segment = log->segments[position];
	}
	if (!f || f->bytes >= d->config.file_bytes)
		f = copy->data_file = file_create(copy, RP_DURABLE_DATA);
	offset = f->bytes;
	out = file_append(d, f, buffer ? RECORD_HEADER_BYTES : segment_file_bytes(r.segment));
	for (; r.index < r.segment->count; r.index++) {
		struct rp_span item = log_bytes(&r, 1);
		uint32_t crc = record_checksum(copy->by_uid.key, space, log_id(&r), buffer, item);

		memcpy(out, &crc, sizeof(crc));
		if (buffer)
			file_append_shared(d, f, buffer, item);
		else
			out = rp_span_write(out + sizeof(crc), item);
	}
	count_moved(copy, r.segment->live_bytes);
	block_attach(copy, space, r.segment, f, (uint32_t)offset);
	rp_list_push_back(&d->checkpoint.writing, &r.segment->block->link);
	return r.segment;
}

static void index_add_block(struct copy *copy, enum space space, struct segment *s)
{
	struct rp_durable *d = copy->d;
	struct change_list *list = &copy->index_changes;
	const struct change_block place = {
		s->block->file ? s->block->file->id.number : 0, s->block->offset};

	memcpy(changes_start(
		       &d->io_memory, list, copy_header(copy, CHANGE_BLOCK, space), sizeof(place)),
		&place, sizeof(place));
	log_index_write(s, d->qs->wall_offset_ns, &d->io_memory, &list->bytes);
	((struct change *)(list->bytes.data + list->last))->bytes =
		(uint32_t)(list->bytes.length - list->last);
	copy->indexed_end_id[space] = RP_MAX(copy->indexed_end_id[space], segment_end_id(s));
	copy->index_entries += s->count;
	d->checkpoint.visited += s->count / 16;
}

static void index_write(struct copy *copy)
{
	struct vector *changes = &copy->index_changes.bytes;
	struct rp_span rest = vector_span(changes);

	if (changes->length == 0)
		return;
	if (!copy->index_file)
		copy->index_file = file_create(copy, RP_DURABLE_INDEX);
	changes_sign(changes, 0);
	rp_span_write(file_append(copy->d, copy->index_file, rest.length), rest);
	copy->index_file->crc = checksum_add(copy->index_file->crc, rest);
	vector_free(&copy->d->io_memory, changes);
}

/* Returns true if the index is damaged, or consists mostly of items that are gone. */
static bool index_is_outdated(const struct copy *copy)
{
	return !copy->index_file || copy->index_file->is_damaged || copy->stored_slots == 0 ||
	       copy->index_entries > 2 * copy->stored_slots + copy->d->config.file_bytes / 1024;
}

static void visit_begin(struct checkpoint *k, struct copy *copy)
{
	rp_list_unlink(&copy->changed);
	if (copy->move == MOVE_WAITING)
		copy->move = MOVE_STORING;
	k->copy = copy;
	k->space = 0;
	k->rewrites_index = index_is_outdated(copy);
	for (unsigned space = 0; space < SPACE_COUNT; space++) {
		k->id[space] = k->rewrites_index ? 0 : copy->unstored_id[space];
		k->end_id[space] = log_end_id(copy->logs[space]);
		copy->unstored_id[space] = UINT64_MAX;
		if (k->rewrites_index)
			copy->indexed_end_id[space] = 0;
	}
	if (!k->rewrites_index)
		return;
	if (copy->index_file) {
		copy->index_file->copy = NULL;
		rp_list_remove(&copy->index_file->link);
		rp_list_push_back(&k->obsolete, &copy->index_file->link);
	}
	copy->index_file = NULL;
	copy->index_entries = 0;
	vector_free(&copy->d->io_memory, &copy->index_changes.bytes);
}

/* Continues with the present copy until the copy is stored or the batch is full. */
static void visit(struct checkpoint *k)
{
	struct copy *copy = k->copy;

	for (; k->space < SPACE_COUNT && !batch_is_full(k); k->visited++) {
		struct segment *s;
		struct log_ref r;

		if (k->id[k->space] >= k->end_id[k->space] ||
			!log_seek(copy->logs[k->space], k->id[k->space], &r)) {
			k->space++;
			continue;
		}
		s = r.segment;
		/* The checksum of a large message may take several batches. */
		if (!s->block &&
			!checksum_prepare(log_buffer(&r), log_bytes(&r, 1), slice_bytes(copy->d))) {
			k->visited = BATCH_SEGMENTS;
			break;
		}
		k->id[k->space] = segment_end_id(s);
		if (!s->block)
			index_add_block(copy, k->space, store(copy, k->space, r.position));
		else if (k->rewrites_index || !s->block->file)
			index_add_block(copy, k->space, s);
	}
	index_write(copy);
	if (k->space == SPACE_COUNT)
		k->copy = NULL;
}

/* Fills the next batch. Returns true if all copies of the checkpoint have been visited. */
static bool store_batch(struct checkpoint *k)
{
	while (!batch_is_full(k)) {
		if (!k->copy && rp_list_empty(&k->waiting))
			return true;
		if (!k->copy)
			visit_begin(k, rp_list_entry(k->waiting.next, struct copy, changed));
		visit(k);
	}
	return false;
}

/* ---- The steps of a checkpoint ---- */

static void begin(struct rp_durable *d)
{
	struct checkpoint *k = &d->checkpoint;

	disk_close_file(d);
	k->first_file = d->disk.last_file;
	k->log_bytes = k->unused_bytes = 0;
	k->due_ns = RP_NEVER;
	k->state = CHECKPOINT_STORING;
	rp_list_splice_back(&k->waiting, &k->changed);
	rp_list_splice_back(&k->obsolete, &k->unused);
}

void checkpoint_commit(struct rp_durable *d)
{
	struct checkpoint *k = &d->checkpoint;
	size_t before = d->disk.filling.bytes.length;
	struct rp_list *n;

	rp_list_foreach (n, &d->copies) {
		struct copy *copy = rp_list_entry(n, struct copy, link);
		const struct file *f = copy->index_file;

		copy->index = f ? (struct change_index){f->id.number, f->bytes, f->crc}
				: (struct change_index){0};
		if (copy->move == MOVE_STORING) {
			copy->move = MOVE_COMMITTING;
			count_moved(copy, UINT64_MAX);
			rp_list_push_back(&d->disk.dirty, &copy->dirty);
		}
		if (copy->name.length > 0)
			copy_describe(copy);
		copy_log(copy, CHANGE_INDEX,
			(struct rp_span){(const uint8_t *)&copy->index, sizeof(copy->index)},
			(struct rp_span){0});
	}
	k->commit_bytes = d->disk.filling.bytes.length - before;
	k->state = CHECKPOINT_COMMITTING;
	disk_cut(d, k->first_file);
	d->stats.checkpoints++;
}

static void remove_batch(struct rp_durable *d)
{
	struct checkpoint *k = &d->checkpoint;

	while (!rp_list_empty(&k->obsolete) && !batch_is_full(k)) {
		struct file *f = rp_list_entry(k->obsolete.next, struct file, link);

		batch_add(d,
			(struct rp_durable_io){
				f->is_damaged ? RP_DURABLE_SET_ASIDE : RP_DURABLE_REMOVE, f->id});
		d->stats.files_set_aside += f->is_damaged;
		file_free(d, f);
	}
	if (rp_list_empty(&k->obsolete))
		k->state = CHECKPOINT_IDLE;
}

static uint64_t due_ns(struct rp_durable *d)
{
	struct checkpoint *k = &d->checkpoint;

	if (k->unused_bytes > 0 && disk_is_full(d, d->config.file_bytes))
		k->due_ns = RP_MIN(k->due_ns, d->qs->now_ns + DISK_FULL_NS);
	/* The descriptions of very many queues must not fill the log by themselves. */
	if (k->log_bytes >= RP_MAX(d->config.file_bytes, 8 * k->commit_bytes) ||
		d->unstored_bytes >= unstored_limit(d))
		return 0;
	return k->due_ns;
}

/* ---- Compaction ---- */

/*
 * Takes the blocks out of a sparse or damaged file, so that a checkpoint stores their items again.
 * Returns the time of the next step.
 */
static uint64_t compact(struct rp_durable *d)
{
	struct checkpoint *k = &d->checkpoint;
	uint64_t now_ns = d->qs->now_ns;

	if (!k->compacted) {
		struct file *f;
		uint64_t at_ns;

		if (rp_list_empty(&k->sparse))
			return RP_NEVER;
		f = rp_list_entry(k->sparse.next, struct file, sparse);
		at_ns = f->changed_ns + (f->is_damaged || disk_is_full(d, d->config.file_bytes)
							? DISK_FULL_NS
							: SPARSE_NS);
		if (now_ns < at_ns)
			return at_ns;
		k->compacted = f;
		k->compacted_space = k->compacted_id = 0;
		if (f->copy->data_file == f)
			f->copy->data_file = NULL;
	}
	for (unsigned i = 0; k->compacted && i < BATCH_OPERATIONS; i++) {
		struct copy *copy = k->compacted->copy;
		const struct block *b;
		struct log_ref r;

		if (d->unstored_bytes >= unstored_limit(d))
			return RP_NEVER;
		/* The files of other queues go first. */
		if (copy->unreadable_ns != RP_NEVER) {
			rp_list_remove(&k->compacted->sparse);
			rp_list_push_back(&k->sparse, &k->compacted->sparse);
			k->compacted->changed_ns = now_ns;
			k->compacted = NULL;
			break;
		}
		if (!log_seek(copy->logs[k->compacted_space], k->compacted_id, &r)) {
			k->compacted_space = (k->compacted_space + 1) % SPACE_COUNT;
			k->compacted_id = 0;
			continue;
		}
		b = r.segment->block;
		if (b && b->file == k->compacted &&
			(!cache_fetch(copy, b->space, &r, FETCH_ONE, 0) ||
				b->state == BLOCK_WRITING))
			return RP_NEVER;
		k->compacted_id = segment_end_id(r.segment);
		if (b && b->file == k->compacted)
			block_detach(r.segment);
	}
	return now_ns;
}

/* ---- Driving ---- */

uint64_t checkpoint_flush(struct rp_durable *d)
{
	struct checkpoint *k = &d->checkpoint;
	struct rp_durable_io *batch;
	uint64_t compact_ns, at_ns;
	uint32_t count;

	if (d->disk.failed)
		return RP_NEVER;
	compact_ns = compact(d);
	if (k->batch.length > 0)
		return compact_ns;
	if (k->state == CHECKPOINT_IDLE && (at_ns = due_ns(d)) > d->qs->now_ns)
		return RP_MIN(at_ns, compact_ns);
	if (k->state == CHECKPOINT_IDLE)
		begin(d);
	if (k->state == CHECKPOINT_STORING && store_batch(k)) {
		batch_add(d, (struct rp_durable_io){RP_DURABLE_SYNC});
		k->state = CHECKPOINT_SYNCING;
	}
	if (k->state == CHECKPOINT_COMMITTING && d->disk.synced_cuts == d->disk.cuts)
		remove_batch(d);
	batch = batch_finish(k, &count);
	k->visited = 0;
	if (count > 0)
		d->ops->submit(d->ctx, RP_DURABLE_QUEUE_WRITER, batch, count);
	return count == 0 && k->state <= CHECKPOINT_STORING ? d->qs->now_ns : compact_ns;
}

void checkpoint_on_written(struct rp_durable *d)
{
	batch_done(d);
	if (d->checkpoint.state == CHECKPOINT_SYNCING)
		d->checkpoint.state = CHECKPOINT_SYNCED;
}

bool checkpoint_is_behind(const struct rp_durable *d)
{
	return d->unstored_bytes > PAUSE_FACTOR * unstored_limit(d) + d->unmoved_bytes;
}

bool checkpoint_pauses_log(const struct rp_durable *d)
{
	return (d->checkpoint.state == CHECKPOINT_STORING ||
		       d->checkpoint.state == CHECKPOINT_SYNCING) &&
	       checkpoint_is_behind(d);
}

/* Stores the waiting copies at once. */
static int store_now(struct rp_durable *d, bool syncs)
{
	struct checkpoint *k = &d->checkpoint;
	bool is_done = false;
	int rc = 0;

	while (rc == 0 && !is_done) {
		struct rp_durable_io *batch;
		uint32_t count;

		if ((is_done = store_batch(k)) && syncs)
			batch_add(d, (struct rp_durable_io){RP_DURABLE_SYNC});
		batch = batch_finish(k, &count);
		rc = count > 0 ? d->ops->perform(d->ctx, batch, count) : 0;
		batch_done(d);
	}
	return rc;
}

int checkpoint_spill(struct rp_durable *d)
{
	if (d->unstored_bytes < 2 * PAUSE_FACTOR * unstored_limit(d))
		return 0;
	rp_list_splice_back(&d->checkpoint.waiting, &d->checkpoint.changed);
	return store_now(d, false);
}

int checkpoint_now(struct rp_durable *d)
{
	int rc;

	begin(d);
	if ((rc = store_now(d, true)) == 0)
		checkpoint_commit(d);
	return rc;
}

void checkpoint_init(struct rp_durable *d)
{
	struct checkpoint *k = &d->checkpoint;
	struct rp_list *lists[] = {
		&k->changed, &k->waiting, &k->writing, &k->unused, &k->obsolete, &k->sparse};

	for (unsigned i = 0; i < RP_ARRAY_SIZE(lists); i++)
		rp_list_init(lists[i]);
	k->due_ns = RP_NEVER;
}

void checkpoint_fini(struct rp_durable *d)
{
	struct checkpoint *k = &d->checkpoint;

	rp_list_splice_back(&k->unused, &k->obsolete);
	while (!rp_list_empty(&k->unused))
		file_free(d, rp_list_entry(k->unused.next, struct file, link));
	vector_free(&d->io_memory, &k->batch);
	vector_free(&d->io_memory, &k->data);
	drop_shared(d);
	RP_ASSERT(d->unstored_bytes == 0 && d->cache.block_count == 0);
}
