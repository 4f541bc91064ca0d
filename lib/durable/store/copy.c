/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The copies on this node.
 *
 * A copy keeps its items in two logs of the kind that the queue engine uses. While the node
 * dispatches the queue, the engine borrows the log of the messages, so the node has each message
 * once. Items never change and ids are never reused, so two copies can be compared by their ranges
 * of ids alone.
 */

#include <errno.h>

#include <queue/schedule/backlog.h>

#include <durable/durable_priv.h>

/* The size of the changes that may wait for the disk. */
#define UNWRITTEN_BYTES_MAX (64u << 20)
#define SWEEP_NS RP_NS_PER_S

/* ---- The copy's life ---- */

struct copy *copy_new(struct rp_durable *d, uint64_t uid, uint32_t hash, bool on_disk)
{
	struct copy *copy = memory_alloc(&d->qs->memory, sizeof(*copy));
	struct rp_list *lists[] = {
		&copy->dirty, &copy->syncing, &copy->changed, &copy->scrubbed, &copy->files};

	*copy = (struct copy){.d = d,
		.hash = hash,
		.on_disk = on_disk,
		.sweep_ns = RP_NEVER,
		.unreadable_ns = RP_NEVER};
	for (unsigned i = 0; i < RP_ARRAY_SIZE(lists); i++)
		rp_list_init(lists[i]);
	for (unsigned space = 0; space < SPACE_COUNT; space++) {
		copy->logs[space] = &copy->own_logs[space];
		copy->logs[space]->pager = on_disk ? &d->cache.pager : NULL;
		copy->unstored_id[space] = UINT64_MAX;
	}
	rp_list_push_back(&d->copies, &copy->link);
	rp_hmap_add(&d->copies_by_uid, &copy->by_uid, uid);
	return copy;
}

void copy_assign(struct copy *copy, struct durable_queue *dq)
{
	copy->queue = dq;
	copy->hash = queue_hash(dq->q);
	copy->incarnation = copy->on_disk && dq->d->disk.failed ? 0 : random_id(dq->d);
	rp_span_write(vector_append(&dq->d->qs->memory, &copy->name, dq->q->name_bytes),
		queue_name(dq->q));
	copy_describe(copy);
	dq->copy = copy;
}

void copy_create(struct durable_queue *dq)
{
	bool on_disk = dq->record.storage.durability == RP_QUEUE_DISK;

	copy_assign(copy_new(dq->d, dq->record.uid, queue_hash(dq->q), on_disk), dq);
}

bool copy_move_to_disk(struct copy *copy)
{
	struct rp_durable *d = copy->d;
	uint64_t bytes = copy->logs[SPACE_MESSAGES]->bytes + copy->logs[SPACE_KEYS]->bytes;

	if (copy->on_disk || d->disk.failed || disk_is_full(d, bytes))
		return copy->on_disk;
	copy->on_disk = true;
	copy->move = MOVE_WAITING;
	d->unmoved_bytes += copy->unmoved_bytes = bytes;
	for (unsigned space = 0; space < SPACE_COUNT; space++) {
		log_set_pager(copy->logs[space], &d->qs->memory, &d->cache.pager);
		blocks_on_insert(copy, space, 0, copy->logs[space]->bytes);
	}
	if (copy->queue->leader && copy->queue->leader->state)
		backlog_on_pager(copy->queue->leader->state);
	d->checkpoint.due_ns = d->qs->now_ns;
	copy_describe(copy);
	return true;
}

/* Moves a copy to rp_durable.deleted. Only the copy's blocks still refer to the copy. */
static void copy_retire(struct copy *copy)
{
	struct rp_durable *d = copy->d;

	d->unmoved_bytes -= copy->unmoved_bytes;
	copy->unmoved_bytes = 0;
	cache_forget(copy);
	while (!rp_list_empty(&copy->files))
		file_retire(d, rp_list_entry(copy->files.next, struct file, link));
	if (copy->queue)
		copy->queue->copy = NULL;
	copy->queue = NULL;
	copy->read_count = copy->awaits_step = 0;
	if (d->checkpoint.copy == copy)
		d->checkpoint.copy = NULL;
	rp_list_remove(&copy->dirty);
	rp_list_remove(&copy->syncing);
	rp_list_remove(&copy->changed);
	rp_list_remove(&copy->link);
	rp_hmap_remove(&d->copies_by_uid, &copy->by_uid);
	vector_free(&d->io_memory, &copy->index_changes.bytes);
	vector_free(&d->qs->memory, &copy->name);
	rp_list_push_front(&d->deleted, &copy->link);
}

bool copy_free_deleted(struct rp_durable *d, int64_t work_left)
{
	struct memory *m = &d->qs->memory;

	while (!rp_list_empty(&d->deleted)) {
		struct copy *copy = rp_list_entry(d->deleted.next, struct copy, link);

		for (struct log *log = copy->own_logs; log < copy->own_logs + SPACE_COUNT; log++) {
			while (log->count > 0) {
				struct segment *s = log->segments[log->count - 1];

				if (work_left <= 0)
					return false;
				work_left -= 2 + (s->data ? s->data_bytes : s->size) / 512;
				blocks_forget(copy, s);
				log_remove(log, m, log->count - 1);
			}
			log_free(log, m);
		}
		rp_list_remove(&copy->link);
		memory_free(m, copy, sizeof(*copy));
	}
	return true;
}

void copy_free(struct copy *copy)
{
	copy_retire(copy);
	copy_free_deleted(copy->d, INT64_MAX);
}

void copy_log(struct copy *copy, enum change_type type, struct rp_span fixed, struct rp_span rest)
{
	struct rp_durable *d = copy->d;
	size_t offset = d->disk.filling.bytes.length;
	struct change *c;

	if (!copy->on_disk || d->disk.failed)
		return;
	c = change_append(&d->io_memory, &d->disk.filling.bytes, copy_header(copy, type, 0),
		fixed.length + rest.length);
	rp_span_write(rp_span_write(c->body, fixed), rest);
	changes_sign(&d->disk.filling.bytes, offset);
}

void copy_delete(struct copy *copy)
{
	copy_log(copy, CHANGE_DROP, (struct rp_span){0}, (struct rp_span){0});
	copy_retire(copy);
	copy_free_deleted(copy->d, copy->d->qs->config.work_max);
}

void copy_set_aside(struct copy *copy)
{
	struct rp_list *n;

	rp_list_foreach (n, &copy->files)
		rp_list_entry(n, struct file, link)->is_damaged = true;
	copy_delete(copy);
}

void copy_discard(struct copy *copy, const char *reason)
{
	uint64_t messages = copy->logs[SPACE_MESSAGES]->live, keys = copy->logs[SPACE_KEYS]->live;

	if (messages + keys > 0)
		COPY_LOG(copy, RP_LOG_INFO,
			"removed %ju messages and %ju deduplication keys with this node's outdated copy, because %s",
			(uintmax_t)messages, (uintmax_t)keys, reason);
	copy->d->stats.items_removed += messages + keys;
	copy_delete(copy);
}

/* Returns true if a copy's items are not all on their way to disk, which no record must count on.
 */
static bool is_partly_on_disk(const struct copy *copy)
{
	return copy->move == MOVE_WAITING || copy->move == MOVE_STORING;
}

void copy_describe(struct copy *copy)
{
	const struct change_copy fixed = {
		is_partly_on_disk(copy) ? random_id(copy->d) : copy->incarnation, copy->position,
		copy->foreign};

	copy_log(copy, CHANGE_COPY, (struct rp_span){(const uint8_t *)&fixed, sizeof(fixed)},
		vector_span(&copy->name));
}

bool copy_index_exceeds(const struct rp_durable *d, unsigned eighths)
{
	const struct rp_queue_budget *budget = d->qs->memory.budget;

	return __atomic_load_n(&budget->index_bytes, __ATOMIC_RELAXED) >
	       __atomic_load_n(&budget->limit_bytes, __ATOMIC_RELAXED) / 8 * eighths;
}

enum rp_qstatus copy_refusal(const struct rp_durable *d, bool on_disk, uint64_t bytes)
{
	if (!on_disk)
		return memory_fits(&d->qs->memory, bytes, false) ? RP_Q_OK : RP_Q_QUEUE_BUFFERS;
	if (disk_is_full(d, bytes))
		return RP_Q_DISK_FULL;
	if (d->disk.failed || changes_size(&d->disk.filling) > UNWRITTEN_BYTES_MAX ||
		!memory_fits(&d->qs->memory, 0, true))
		return RP_Q_QUEUE_BUFFERS;
	return copy_index_exceeds(d, 4) ? RP_Q_INDEX_FULL : RP_Q_OK;
}

/* ---- Finding items ---- */

bool copy_seek(struct copy *copy, enum space space, uint64_t id, struct log_ref *r)
{
	struct log *log = copy->logs[space];
	bool more = log_find(log, id, r) || log_seek(log, id, r);

	while (more && log_desc(r)->state == DESC_SETTLED)
		more = log_next(log, r);
	return more;
}

bool copy_seek_damaged(struct copy *copy, enum space space, uint64_t id, struct log_ref *r)
{
	struct log *log = copy->logs[space];
	bool more = copy->missing > 0 && log_seek(log, id, r);

	while (more && !(r->segment->block && r->segment->block->state == BLOCK_DAMAGED)) {
		r->index = r->segment->count - 1;
		more = log_next(log, r);
	}
	return more;
}

uint64_t copy_list(struct copy *copy, enum space space, uint64_t id, struct vector *ranges)
{
	struct memory *m = &copy->d->io_memory;
	int64_t work_left = copy->d->qs->config.work_max;
	struct log *log = copy->logs[space];
	struct log_ref r;

	for (bool more = log_seek(log, id, &r); more; more = log_next(log, &r)) {
		const struct segment *s = r.segment;

		if (work_left-- <= 0)
			return log_id(&r);
		if (segment_is_dense(s) && !s->is_marked) {
			ranges_add(m, ranges, (struct id_range){log_id(&r), s->count - r.index});
			r.index = s->count - 1;
		} else if (log_desc(&r)->state != DESC_SETTLED) {
			ranges_add(m, ranges,
				(struct id_range){log_id(&r), 1, desc_mark(log_desc(&r))});
		}
	}
	return UINT64_MAX;
}

int copy_read(
	struct copy *copy, enum space space, uint64_t *id, uint64_t end_id, struct change_list *out)
{
	struct log_ref r;

	if (!copy_seek(copy, space, *id, &r) || log_id(&r) >= end_id) {
		*id = end_id;
		return 0;
	}
	if (!cache_fetch(copy, space, &r, FETCH_SCAN, end_id))
		return r.segment->block->state == BLOCK_DAMAGED ? -EIO : -EAGAIN;
	if (log_buffer(&r) && !is_prepared(copy->queue, log_buffer(&r), log_bytes(&r, 1)))
		return -EAGAIN;
	for (; r.index < r.segment->count && log_id(&r) < end_id; r.index++) {
		const struct log_desc *slot = log_desc(&r);
		const struct change header = copy_header(copy, CHANGE_ITEMS, space);
		const struct change_items items = {
			log_id(&r), wall_ns(copy->d->qs, slot->born_ns), 0, desc_mark(slot)};

		if (log_buffer(&r))
			changes_add_large(&copy->d->io_memory, out, header, items, log_buffer(&r),
				log_bytes(&r, 1));
		else if (slot->state != DESC_SETTLED)
			changes_add_items(
				&copy->d->io_memory, out, header, items, log_bytes(&r, 1));
	}
	*id = RP_MIN(segment_end_id(r.segment), end_id);
	return 0;
}

/* ---- Applying changes ---- */

/* Returns the number of live items from `r` on that follow each other and lie below `end_id`. */
static uint32_t live_run(struct log_ref r, uint64_t end_id)
{
	uint32_t first = r.index;

	while (r.index < r.segment->count && log_desc(&r)->state != DESC_SETTLED &&
		log_id(&r) < end_id)
		r.index++;
	return r.index - first;
}

void copy_remove(struct copy *copy, enum space space, uint64_t id, uint64_t end_id)
{
	struct log *log = copy->logs[space];
	struct log_ref r;

	while (id < end_id && copy_seek(copy, space, id, &r) && log_id(&r) < end_id) {
		bool is_whole = id <= r.segment->first_id && segment_end_id(r.segment) <= end_id &&
				r.position + 1 < log->count;
		uint32_t count = is_whole ? r.segment->live : live_run(r, end_id);

		id = is_whole ? segment_end_id(r.segment)
			      : log_id(&(struct log_ref){r.segment, 0, r.index + count - 1}) + 1;
		blocks_on_settle(copy, &r, count);
		if (is_whole)
			log_remove(log, &copy->d->qs->memory, r.position);
		else
			log_settle(log, &copy->d->qs->memory, &r, count);
	}
	copy->sweep_ns = RP_MIN(copy->sweep_ns, copy->d->qs->now_ns + SWEEP_NS);
}

static void mark(struct copy *copy, enum space space, struct id_range range)
{
	struct log_ref r;

	for (bool more = copy_seek(copy, space, range.first_id, &r);
		more && log_id(&r) - range.first_id < range.count;
		more = log_next(copy->logs[space], &r)) {
		if (log_desc(&r)->state != DESC_SETTLED)
			log_mark(&r, range.deliveries);
	}
}

static struct rp_span take_messages(struct rp_span *batch, uint64_t count)
{
	const uint8_t *start = batch->data;

	while (count-- > 0)
		span_take(batch, rp_message_bytes(batch->data));
	return (struct rp_span){start, (size_t)(batch->data - start)};
}

/*
 * Returns true if the bytes from another node can be the damaged item at `r`. The engine has built
 * its state from what a borrowed log still knows about the message, so the bytes must agree.
 */
static bool item_matches(
	const struct copy *copy, enum space space, const struct log_ref *r, const uint8_t *bytes)
{
	const struct rp_message m = rp_message_read(bytes);
	struct rp_schedule schedule;
	struct rp_message kept;

	if (log_size(r, 1) != rp_message_size(&m))
		return false;
	if (copy->logs[space] == &copy->own_logs[space])
		return true;
	if (log_schedule(r, &schedule) != (m.flags & (RP_MESSAGE_JOB | RP_MESSAGE_ATTRIBUTES)))
		return false;
	kept = log_kept_summary(r);
	return kept.key.length == 0 ||
	       (rp_span_equal(m.key, kept.key) && rp_span_has_prefix(m.fields, kept.fields));
}

/*
 * Fills the damaged item at `r`, and the damaged items that follow, from the start of `batch`.
 * Returns the number of messages that the function has taken from the batch, which is at least 1.
 */
static uint32_t repair_items(
	struct copy *copy, enum space space, struct log_ref r, struct rp_span *batch)
{
	struct log *log = copy->logs[space];
	struct memory *m = &copy->d->qs->memory;
	struct rp_span items = *batch;
	uint64_t id = log_id(&r);
	uint32_t count = 0;

	for (; batch->length > 0 && r.index < r.segment->count && log_id(&r) == id + count &&
		log_desc(&r)->state != DESC_SETTLED && item_matches(copy, space, &r, batch->data);
		r.index++, count++)
		take_messages(batch, 1);
	if (count == 0) {
		take_messages(batch, 1);
		return 1;
	}
	blocks_cut(copy, space, id);
	blocks_cut(copy, space, id + count);
	log_seek(log, id, &r);
	items.length = (size_t)(batch->data - items.data);
	if (segment_is_large(r.segment)) {
		struct rp_buffer *buffer = rp_buffer_share(m->pool, m->input, &items);

		log_page_in_large(log, m, r.position, buffer, items.data);
	} else {
		log_page_in(log, m, r.position);
		rp_span_write(log->segments[r.position]->data, items);
	}
	block_detach(log->segments[r.position]);
	copy->d->stats.messages_repaired += count;
	return count;
}

void copy_add_items(struct copy *copy, const struct change *c, bool only_damaged)
{
	struct rp_queues *qs = copy->d->qs;
	struct rp_span batch = change_body(c);
	const struct change_items *items = span_take(&batch, sizeof(*items));
	uint64_t end_id = items->first_id + items->count;

	for (uint64_t id = items->first_id, count; id < end_id; id += count) {
		struct log_ref r;
		bool has_later = copy_seek(copy, c->space, id, &r);
		struct rp_span part = batch;

		count = (has_later ? RP_MIN(log_id(&r), end_id) : end_id) - id;
		if (count == 0 && r.segment->block && r.segment->block->state == BLOCK_DAMAGED) {
			count = repair_items(copy, c->space, r, &batch);
			continue;
		}
		if (id + count < end_id)
			part = take_messages(&batch, RP_MAX(count, 1u));
		if (count == 0 || only_damaged) {
			count = RP_MAX(count, 1u);
			continue;
		}
		blocks_cut(copy, c->space, id);
		blocks_cut(copy, c->space, id + count);
		blocks_on_insert(copy, c->space, id, part.length);
		log_insert(copy->logs[c->space], &qs->memory, id, part,
			log_time(items->born_ns, qs->now_ns, qs->wall_offset_ns));
		if (items->deliveries > 0)
			mark(copy, c->space,
				(struct id_range){id, (uint32_t)count, items->deliveries});
	}
}

void copy_apply(struct copy *copy, const struct change *c)
{
	struct rp_span body = change_body(c);
	const struct id_range *range;

	if (c->type == CHANGE_ITEMS)
		copy_add_items(copy, c, false);
	if (c->type == CHANGE_POSITION)
		memcpy(&copy->position, c->body, sizeof(copy->position));
	while ((c->type == CHANGE_MARK || c->type == CHANGE_SETTLE) &&
		(range = span_take(&body, sizeof(*range)))) {
		index_add_range(copy, c->type, c->space, *range);
		if (c->type == CHANGE_MARK)
			mark(copy, c->space, *range);
		else
			copy_remove(
				copy, c->space, range->first_id, range->first_id + range->count);
	}
}

/* Notes that a copy has new changes. Returns true if the write-ahead log needs the changes. */
static bool begin_store(struct copy *copy, bool has_changes)
{
	if (!copy->on_disk || is_partly_on_disk(copy))
		copy->stored = copy->applied;
	else if (has_changes && rp_list_empty(&copy->dirty))
		rp_list_push_back(&copy->d->disk.dirty, &copy->dirty);
	return copy->on_disk && !copy->d->disk.failed;
}

void copy_store(struct copy *copy, struct rp_span changes)
{
	struct rp_durable *d = copy->d;

	if (begin_store(copy, changes.length > 0))
		changes_add_signed(&d->io_memory, &d->disk.filling, d->qs->memory.input, changes);
	for (const struct change *c; (c = change_next(&changes));)
		copy_apply(copy, c);
}

void copy_store_batch(struct copy *copy, const struct change_list *batch)
{
	struct rp_span changes = vector_span(&batch->bytes);

	if (begin_store(copy, true))
		changes_add_list(&copy->d->io_memory, &copy->d->disk.filling, batch);
	for (const struct change *c; (c = change_next(&changes));) {
		if (c->space != SPACE_MESSAGES || c->type == CHANGE_POSITION)
			copy_apply(copy, c);
	}
}

void copy_remove_damaged(struct copy *copy)
{
	struct rp_durable *d = copy->d;
	struct change_list removals = {0};
	struct log_ref r;

	for (unsigned space = 0; space < SPACE_COUNT; space++) {
		for (uint64_t id = 0; copy_seek_damaged(copy, space, id, &r);) {
			id = segment_end_id(r.segment);
			changes_add_range(&d->io_memory, &removals,
				copy_header(copy, CHANGE_SETTLE, space),
				(struct id_range){
					r.segment->first_id, (uint32_t)(id - r.segment->first_id)});
		}
	}
	changes_sign(&removals.bytes, 0);
	copy_store(copy, vector_span(&removals.bytes));
	vector_free(&d->io_memory, &removals.bytes);
}

void copy_step(struct copy *copy)
{
	struct rp_queues *qs = copy->d->qs;
	bool is_shrinkable = false;

	cache_on_step(copy);
	if (!has_come(copy->queue, copy->sweep_ns))
		return;
	for (unsigned space = 0; space < SPACE_COUNT; space++) {
		/* The engine compacts the log that it has borrowed. */
		if (copy->logs[space] != &copy->own_logs[space])
			continue;
		work_allow(qs);
		if (!log_compact(copy->logs[space], &qs->memory, &qs->work_left)) {
			copy_wake(copy);
			return;
		}
		is_shrinkable |= copy->logs[space]->shrinkable;
	}
	copy->sweep_ns = is_shrinkable ? qs->now_ns + SWEEP_NS : RP_NEVER;
	has_come(copy->queue, copy->sweep_ns);
}
