/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The places of a copy's segments in the copy's files.
 *
 * A segment of a copy on disk has no block until a checkpoint has stored the segment. Each live
 * item counts once: in rp_durable.unstored_bytes, in its file's live bytes, or in copy.missing.
 */

#include <durable/durable_priv.h>

/* A checkpoint follows the first change after the first time, and deletes files after the second.
 */
#define CHECKPOINT_IDLE_NS (60 * RP_NS_PER_S)
#define CHECKPOINT_SOON_NS RP_NS_PER_S

static void checkpoint_within(struct rp_durable *d, uint64_t delay_ns)
{
	d->checkpoint.due_ns = RP_MIN(d->checkpoint.due_ns, d->qs->now_ns + delay_ns);
}

void copy_changed(struct copy *copy)
{
	if (rp_list_empty(&copy->changed))
		rp_list_push_back(&copy->d->checkpoint.changed, &copy->changed);
	checkpoint_within(copy->d, CHECKPOINT_IDLE_NS);
}

/* ---- Files ---- */

void file_retire(struct rp_durable *d, struct file *f)
{
	struct checkpoint *k = &d->checkpoint;

	if (f->copy && f->copy->data_file == f)
		f->copy->data_file = NULL;
	if (k->compacted == f)
		k->compacted = NULL;
	f->copy = NULL;
	rp_list_unlink(&f->sparse);
	rp_list_remove(&f->link);
	rp_list_push_back(&k->unused, &f->link);
	k->unused_bytes += f->bytes;
	checkpoint_within(d, f->is_damaged || k->unused_bytes >= d->config.file_bytes / 4
				     ? CHECKPOINT_SOON_NS
				     : CHECKPOINT_IDLE_NS);
}

void file_review(struct rp_durable *d, struct file *f)
{
	uint64_t dead_bytes = f->bytes - RP_MIN(f->bytes, f->live_bytes);

	if (d->is_recovering)
		return;
	if (f->live_bytes == 0) {
		file_retire(d, f);
	} else if (f->is_damaged ||
		   (dead_bytes >= f->live_bytes && dead_bytes >= d->config.file_bytes / 64)) {
		rp_list_remove(&f->sparse);
		if (f->is_damaged)
			rp_list_push_front(&d->checkpoint.sparse, &f->sparse);
		else
			rp_list_push_back(&d->checkpoint.sparse, &f->sparse);
		f->changed_ns = d->qs->now_ns;
	} else {
		rp_list_unlink(&f->sparse);
	}
}

/* ---- Blocks ---- */

/* Adds items to the total that fits their segment. */
static void count_items(struct copy *copy, const struct segment *s, int64_t count, int64_t bytes)
{
	if (!s->block) {
		copy->d->unstored_bytes += (uint64_t)bytes;
	} else if (!s->block->file) {
		copy->missing += (uint64_t)count;
	} else {
		s->block->file->live_bytes += (uint64_t)(bytes + count * RECORD_HEADER_BYTES);
		file_review(copy->d, s->block->file);
	}
}

static void count_segment(struct copy *copy, const struct segment *s, int64_t sign)
{
	count_items(copy, s, sign * s->live, sign * s->live_bytes);
}

static struct block *block_alloc(struct segment *s, struct block value)
{
	struct rp_durable *d = value.copy->d;
	struct block *b = s->block = memory_alloc(&d->qs->memory, sizeof(*b));

	*b = value;
	b->first_id = s->first_id;
	rp_list_init(&b->link);
	d->cache.block_count++;
	return b;
}

static void block_free(struct segment *s)
{
	struct rp_durable *d = s->block->copy->d;

	rp_list_remove(&s->block->link);
	memory_free(&d->qs->memory, s->block, sizeof(*s->block));
	s->block = NULL;
	d->cache.block_count--;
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
	copy->d->unstored_bytes += bytes;
	visit_from(copy, space, id);
}

void blocks_on_settle(struct copy *copy, const struct log_ref *r, uint32_t count)
{
	struct segment *s = r->segment;
	bool is_last = count == s->live;

	if (!copy->on_disk)
		return;
	count_items(
		copy, s, -(int64_t)count, -(int64_t)(is_last ? s->live_bytes : log_size(r, count)));
	if (!is_last || !s->block)
		return;
	copy->stored_slots -= s->count;
	block_free(s);
}

void block_attach(
	struct copy *copy, enum space space, struct segment *s, struct file *file, uint32_t offset)
{
	enum block_state state = !file ? BLOCK_DAMAGED : s->data ? BLOCK_WRITING : BLOCK_PAGED_OUT;

	if (s->data)
		count_segment(copy, s, -1);
	block_alloc(s, (struct block){.copy = copy,
			       .file = file,
			       .offset = offset,
			       .space = space,
			       .state = state});
	count_segment(copy, s, 1);
	copy->stored_slots += s->count;
	if (!file)
		visit_from(copy, space, s->first_id);
}

void block_detach(struct segment *s)
{
	struct copy *copy = s->block->copy;

	visit_from(copy, s->block->space, s->first_id);
	checkpoint_within(copy->d, CHECKPOINT_SOON_NS);
	count_segment(copy, s, -1);
	copy->stored_slots -= s->count;
	block_free(s);
	count_segment(copy, s, 1);
}

void block_set_damaged(struct segment *s)
{
	struct block *b = s->block;
	struct copy *copy = b->copy;

	count_segment(copy, s, -1);
	b->file = NULL;
	b->state = BLOCK_DAMAGED;
	count_segment(copy, s, 1);
	visit_from(copy, b->space, s->first_id);
	copy->d->stats.messages_damaged += s->live;
	copy->repair.is_outdated = true;
	copy_wake(copy);
}

struct log_ref block_ref(const struct block *b)
{
	struct log_ref r;

	log_seek(b->copy->logs[b->space], b->first_id, &r);
	return r;
}

static bool is_paged_out(const struct segment *s)
{
	return s->block && s->block->state == BLOCK_PAGED_OUT;
}

/* Joins two segments that are neighbours in a file, so that a slow queue has few blocks. */
static void join(struct copy *copy, struct log *log, uint32_t position)
{
	struct segment *a = log->segments[position], *b = log->segments[position + 1];
	struct segment second = *b;

	if (is_paged_out(a) && is_paged_out(b) && a->block->file == b->block->file &&
		a->block->offset + segment_file_bytes(a) == b->block->offset &&
		log_join(log, &copy->d->qs->memory, position))
		block_free(&second);
}

void block_join(struct copy *copy, enum space space, uint32_t position)
{
	struct log *log = copy->logs[space];

	if (position + 1 < log->count)
		join(copy, log, position);
	if (position > 0)
		join(copy, log, position - 1);
}

static void remove_if_empty(struct copy *copy, struct log *log, uint32_t position)
{
	struct segment *s = log->segments[position];

	if (s->live > 0)
		return;
	if (s->block) {
		copy->stored_slots -= s->count;
		block_free(s);
	}
	log_remove(log, &copy->d->qs->memory, position);
}

void blocks_cut(struct copy *copy, enum space space, uint64_t id)
{
	struct log *log = copy->logs[space];
	struct block *b, *second;
	struct log_ref r;
	uint32_t offset;

	if (!log_seek(log, id, &r) || r.index == 0)
		return;
	b = r.segment->block;
	offset = b ? record_offset(&r) : 0;
	log_split(log, &copy->d->qs->memory, &r);
	if (b) {
		/* The open read no longer fits, and its completion makes the queue ask again. */
		if (b->state == BLOCK_READING)
			b->state = BLOCK_PAGED_OUT;
		second = block_alloc(log->segments[r.position + 1], *b);
		second->offset = offset;
		if (!rp_list_empty(&b->link))
			rp_list_push_front(&b->link, &second->link);
	}
	remove_if_empty(copy, log, r.position + 1);
	remove_if_empty(copy, log, r.position);
}

void blocks_forget(struct copy *copy, struct segment *s)
{
	if (s->block)
		block_free(s);
	else if (copy->on_disk)
		count_segment(copy, s, -1);
}

/* ---- The index ---- */

void index_add_range(
	struct copy *copy, enum change_type type, enum space space, struct id_range range)
{
	if (range.first_id >= copy->indexed_end_id[space] || copy->d->is_reading_index)
		return;
	changes_add_range(
		&copy->d->io_memory, &copy->index_changes, copy_header(copy, type, space), range);
	copy->index_entries++;
	copy_changed(copy);
}
