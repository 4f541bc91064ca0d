/* SPDX-License-Identifier: Apache-2.0 */

/* The copies on this node. See copy.h. */

#include <errno.h>

#include <durable/store/copy.h>
#include <queue/redelivery/marks.h>

#define SWEEP_NS RP_NS_PER_S

/* ---- Creating and deleting ---- */

struct copy *copy_new(struct store *store, uint64_t uid, uint32_t hash, bool on_disk)
{
	struct copy *copy = memory_alloc(&store->qs->memory, sizeof(*copy));

	*copy = (struct copy){.store = store,
		.hash = hash,
		.on_disk = on_disk,
		.sweep_ns = RP_NEVER,
		.unreadable_ns = RP_NEVER};
	rp_list_init(&copy->dirty);
	rp_list_init(&copy->syncing);
	rp_list_init(&copy->changed);
	rp_list_init(&copy->scrubbed);
	rp_list_init(&copy->files);
	for (unsigned space = 0; space < SPACE_COUNT; space++) {
		copy->logs[space] = &copy->own_logs[space];
		copy->logs[space]->pager = on_disk ? &store->cache.pager : NULL;
		copy->unstored_id[space] = UINT64_MAX;
	}
	rp_list_push_back(&store->copies, &copy->link);
	rp_hmap_add(&store->copies_by_uid, &copy->by_uid, uid);
	return copy;
}

struct copy *copy_find(const struct store *store, uint64_t uid)
{
	struct rp_hmap_node *node = rp_hmap_find(&store->copies_by_uid, uid);

	return node ? RP_CONTAINER_OF(node, struct copy, by_uid) : NULL;
}

void copy_reincarnate(struct copy *copy)
{
	/* A copy on a failed disk can never become complete, so no record may name the copy. */
	if (copy->on_disk && copy->store->disk.failed)
		copy->incarnation = 0;
	else
		copy->incarnation = random_id(copy->store->qs);
	copy_describe(copy);
}

void copy_assign(struct copy *copy, struct queue *q)
{
	account_set_queue(copy, q);
	copy->hash = queue_hash(q);
	vector_add_span(copy_memory(copy), &copy->name, queue_name(q));
	copy_reincarnate(copy);
}

void copy_clear_origin(struct copy *copy)
{
	copy->lost_messages = 0;
	if (copy_origin(copy) == 0)
		return;
	copy->foreign = false;
	copy->rebuilt = false;
	copy_describe(copy);
}

void copy_move_to_disk(struct copy *copy)
{
	struct store *store = copy->store;
	uint64_t bytes = copy_message_bytes(copy) + copy->logs[SPACE_KEYS]->bytes;

	if (copy->on_disk)
		return;
	if (store->disk.failed || disk_is_full(store, bytes))
		return;
	copy->on_disk = true;
	copy_set_move(copy, MOVE_WAITING);
	copy->unmoved_bytes = bytes;
	/* All items count as new, so the checkpoint that starts now stores them. */
	for (unsigned space = 0; space < SPACE_COUNT; space++)
		copy->logs[space]->pager = &store->cache.pager;
	blocks_on_insert(copy, SPACE_MESSAGES, /* id= */ 0, copy_message_bytes(copy));
	blocks_on_insert(copy, SPACE_KEYS, /* id= */ 0, copy->logs[SPACE_KEYS]->bytes);
	store->checkpoint.due_ns = store->qs->now_ns;
	copy_describe(copy);
}

void copy_abandon_move(struct copy *copy)
{
	copy_set_move(copy, MOVE_ABANDONED);
	/* No change waits for a sync any more. */
	rp_list_unlink(&copy->dirty);
	rp_list_unlink(&copy->syncing);
	disk_release(copy, &copy->account.filling_bytes);
	disk_release(copy, &copy->account.writing_bytes);
	copy->stored = copy->applied;
}

void copy_fail(struct copy *copy)
{
	if (copy->incarnation == 0)
		return;
	copy->incarnation = 0;
	copy->store->stats.copies_damaged++;
}

/*
 * Takes a copy out of use: cancels its reads, has the next checkpoint delete its files, and moves
 * the copy to store.deleted, where copy_free_deleted() frees its items in slices.
 */
static void copy_retire(struct copy *copy)
{
	struct store *store = copy->store;

	RP_ASSERT(!copy_borrower(copy));
	copy->unmoved_bytes = 0;
	cache_forget(copy);
	while (!rp_list_empty(&copy->files))
		file_retire(store, rp_list_entry(copy->files.next, struct file, link));
	disk_release(copy, &copy->account.filling_bytes);
	disk_release(copy, &copy->account.writing_bytes);
	account_set_queue(copy, NULL);
	if (store->checkpoint.copy == copy)
		store->checkpoint.copy = NULL;
	rp_list_remove(&copy->dirty);
	rp_list_remove(&copy->syncing);
	rp_list_remove(&copy->changed);
	rp_list_remove(&copy->link);
	rp_hmap_remove(&store->copies_by_uid, &copy->by_uid);
	vector_free(copy_memory(copy), &copy->index_changes.bytes);
	vector_free(copy_memory(copy), &copy->name);
	rp_list_push_front(&store->deleted, &copy->link);
}

/* Frees a log of a deleted copy from its end. Returns false if the budget has run out first. */
static bool free_log(struct copy *copy, struct log *log, int64_t *work_left)
{
	struct memory *memory = copy_memory(copy);

	while (log->count > 0) {
		struct segment *last = log->segments[log->count - 1];
		uint32_t bytes = last->data ? last->data_bytes : last->size;

		if (*work_left <= 0)
			return false;
		*work_left -= RP_COST_ITEM + rp_cost_copy(bytes);
		blocks_forget(copy, last);
		log_remove(log, memory, log->count - 1);
	}
	log_free(log, memory);
	return true;
}

bool copy_free_deleted(struct store *store, int64_t work_left)
{
	while (!rp_list_empty(&store->deleted)) {
		struct copy *copy = rp_list_entry(store->deleted.next, struct copy, link);

		for (unsigned space = 0; space < SPACE_COUNT; space++) {
			if (!free_log(copy, &copy->own_logs[space], &work_left))
				return false;
		}
		rp_list_remove(&copy->link);
		memory_free(&store->qs->memory, copy, sizeof(*copy));
	}
	return true;
}

void copy_free(struct copy *copy)
{
	copy_retire(copy);
	copy_free_deleted(copy->store, INT64_MAX);
}

/* Returns true if the changes of a copy go to the write-ahead log. */
static bool is_logged(const struct copy *copy)
{
	return copy->on_disk && !copy->store->disk.failed;
}

void copy_log(struct copy *copy, enum change_type type, struct rp_span fixed, struct rp_span rest)
{
	struct vector *group = &copy->store->disk.filling.bytes;
	size_t offset = group->length;
	struct change *change;
	uint8_t *out;

	if (!is_logged(copy))
		return;
	change = change_append(&copy->store->io_memory, group,
		copy_header(copy, type, /* space= */ 0), fixed.length + rest.length);
	out = rp_span_write(change->body, fixed);
	rp_span_write(out, rest);
	disk_sign(copy->store, group, offset);
}

/* Deletes a copy for good. Later calls of copy_free_deleted() free the rest of a large copy. */
static void copy_delete(struct copy *copy)
{
	copy_log(copy, CHANGE_DROP, (struct rp_span){0}, (struct rp_span){0});
	copy_retire(copy);
	copy_free_deleted(copy->store, work_budget(copy->store->qs));
}

bool copy_save(struct copy *copy)
{
	struct checkpoint *checkpoint = &copy->store->checkpoint;

	copy_move_to_disk(copy);
	if (!copy_is_on_disk(copy) || copy->store->disk.failed)
		return false;
	if (!rp_list_empty(&copy->changed)) {
		checkpoint->due_ns = copy->store->qs->now_ns;
		return false;
	}
	/* The present checkpoint may have written the last items, and not synced them yet. */
	return checkpoint->state != CHECKPOINT_STORING && checkpoint->state != CHECKPOINT_SYNCING;
}

void copy_log_aside(struct store *store, const struct file *file)
{
	const struct change header = {
		.uid = file->id.uid, .hash = file->id.hash, .type = CHANGE_ASIDE};
	struct vector *group = &store->disk.filling.bytes;
	size_t offset = group->length;

	if (store->disk.failed)
		return;
	change_append_body(&store->io_memory, group, header, BYTES_OF(file->id.number));
	disk_sign(store, group, offset);
}

void copy_set_aside(struct copy *copy)
{
	struct rp_list *node;

	rp_list_foreach (node, &copy->files) {
		struct file *file = rp_list_entry(node, struct file, link);

		file->is_damaged = true;
		copy_log_aside(copy->store, file);
	}
	copy_delete(copy);
}

void copy_discard(struct copy *copy, const char *reason)
{
	uint64_t messages = copy->logs[SPACE_MESSAGES]->live;
	uint64_t keys = copy->logs[SPACE_KEYS]->live;

	if (messages + keys > 0)
		COPY_LOG(copy, RP_LOG_INFO,
			"removed %ju messages and %ju deduplication keys with this node's outdated copy, because %s",
			(uintmax_t)messages, (uintmax_t)keys, reason);
	copy->store->stats.items_removed += messages + keys;
	copy_delete(copy);
}

/* Returns true if a restart would find only some of the items of a copy that moves to disk. */
static bool is_partly_on_disk(const struct copy *copy)
{
	return copy->move != MOVE_NONE && copy->move != MOVE_COMMITTING;
}

void copy_describe(struct copy *copy)
{
	struct change_copy fixed = {copy->incarnation, copy->position, copy_origin(copy)};

	/* With a wrong incarnation, a crash during the move leaves a copy that no record names. */
	if (is_partly_on_disk(copy))
		fixed.incarnation = random_id(copy->store->qs);
	copy_log(copy, CHANGE_COPY, BYTES_OF(fixed), vector_span(&copy->name));
}

/* ---- Finding items ---- */

bool copy_seek(struct copy *copy, enum space space, uint64_t id, struct log_ref *ref)
{
	struct log *log = copy->logs[space];
	bool is_found;

	/* Most ids are live, and log_find() has a fast path for those. */
	if (log_find(log, id, ref))
		return true;
	is_found = log_seek(log, id, ref);
	while (is_found && log_desc(ref)->state == DESC_SETTLED)
		is_found = log_next(log, ref);
	return is_found;
}

bool copy_seek_before(
	struct copy *copy, enum space space, uint64_t id, uint64_t end_id, struct log_ref *ref)
{
	if (!copy_seek(copy, space, id, ref))
		return false;
	return log_id(ref) < end_id;
}

bool copy_seek_damaged(struct copy *copy, enum space space, uint64_t id, struct log_ref *ref)
{
	struct log *log = copy->logs[space];
	bool is_found;

	if (copy->missing == 0)
		return false;
	is_found = log_seek(log, id, ref);
	while (is_found && !segment_has_block_in(ref->segment, BLOCK_DAMAGED)) {
		/* The search skips the rest of an intact segment. */
		ref->index = ref->segment->count - 1;
		is_found = log_next(log, ref);
	}
	return is_found;
}

uint64_t copy_list(struct copy *copy, enum space space, uint64_t id, struct vector *ranges)
{
	struct memory *memory = &copy->store->io_memory;
	int64_t work_left = work_budget(copy->store->qs);
	struct log *log = copy->logs[space];
	struct log_ref ref;

	for (bool more = log_seek(log, id, &ref); more; more = log_next(log, &ref)) {
		const struct segment *segment = ref.segment;
		const struct log_desc *desc = log_desc(&ref);

		if (work_left <= 0)
			return log_id(&ref);
		work_left -= RP_COST_STEP;
		if (segment->is_transient) {
			ref.index = segment->count - 1;
		} else if (segment_is_dense(segment) && !segment->is_marked) {
			/* One range describes the rest of the segment. */
			mark_ranges_add(memory, ranges,
				(struct mark_range){log_id(&ref), segment->count - ref.index});
			ref.index = segment->count - 1;
		} else if (desc->state != DESC_SETTLED) {
			mark_ranges_add(memory, ranges,
				mark_range_of(log_id(&ref), /* count= */ 1, message_mark(&ref)));
		}
	}
	return UINT64_MAX;
}

void copy_list_waits(
	struct copy *copy, enum space space, uint64_t id, uint64_t end_id, struct vector *ranges)
{
	struct log *log = copy->logs[space];
	struct log_ref ref;

	for (bool more = log_seek(log, id, &ref); more && log_id(&ref) < end_id;
		more = log_next(log, &ref)) {
		struct mark mark;

		if (!ref.segment->is_marked) {
			ref.index = ref.segment->count - 1;
			continue;
		}
		mark = message_mark(&ref);
		if (mark.wait.bits != 0)
			mark_ranges_add(&copy->store->io_memory, ranges,
				mark_range_of(log_id(&ref), /* count= */ 1, mark));
	}
}

/* Adds a live item that is in memory to a list of changes, and charges the work. */
static void add_item_to(
	struct change_list *out, struct copy *copy, enum space space, const struct log_ref *ref)
{
	struct memory *memory = &copy->store->io_memory;
	const struct log_desc *desc = log_desc(ref);
	const struct change header = copy_header(copy, CHANGE_ITEMS, space);
	const struct change_items item = {.first_id = log_id(ref),
		.born_ns = wall_ns(copy->store, desc->born_ns),
		.deliveries = desc_mark(desc)};

	/* A large message stays in its buffer, and has its checksum already. */
	if (log_buffer(ref)) {
		changes_add_large(memory, out, header, item, log_buffer(ref), log_bytes(ref, 1));
		return;
	}
	changes_add_items(memory, out, header, item, log_bytes(ref, 1));
	work_spend(copy->store->qs, RP_COST_STEP + rp_cost_copy(log_size(ref, 1)));
}

int copy_read(
	struct copy *copy, enum space space, uint64_t *id, uint64_t end_id, struct change_list *out)
{
	struct log_ref ref;

	if (!copy_seek_before(copy, space, *id, end_id, &ref)) {
		*id = end_id;
		return 0;
	}
	if (!cache_fetch(copy, space, &ref, FETCH_SCAN, end_id))
		return ref.segment->block->state == BLOCK_DAMAGED ? -EIO : -EAGAIN;
	/* Only a large message has a buffer, and needs several steps for its checksum. */
	if (!store_advance_checksum(copy->store, copy->queue, log_buffer(&ref), log_bytes(&ref, 1)))
		return -EAGAIN;
	for (; ref.index < ref.segment->count && log_id(&ref) < end_id; ref.index++) {
		if (log_desc(&ref)->state != DESC_SETTLED)
			add_item_to(out, copy, space, &ref);
	}
	*id = RP_MIN(segment_end_id(ref.segment), end_id);
	return 0;
}

/* ---- Applying changes ---- */

/* Returns the number of live items from `ref` on that follow each other and lie below `end_id`. */
static uint32_t live_run(struct log_ref ref, uint64_t end_id)
{
	uint32_t first = ref.index;

	for (; ref.index < ref.segment->count; ref.index++) {
		if (log_desc(&ref)->state == DESC_SETTLED || log_id(&ref) >= end_id)
			break;
	}
	return ref.index - first;
}

/*
 * Removes the first live item from `id` on, which is at `ref`, and the items below `end_id` that
 * can go in the same step. Returns the id at which to continue.
 */
static uint64_t remove_run(
	struct copy *copy, struct log *log, const struct log_ref *ref, uint64_t id, uint64_t end_id)
{
	struct memory *memory = copy_memory(copy);
	struct segment *segment = ref->segment;
	uint64_t next_id = segment_end_id(segment);
	bool covers_segment = id <= segment->first_id && next_id <= end_id;
	bool is_last_segment = ref->position + 1 == log->count;
	uint32_t count;

	/* The last segment is settled item by item, so that the log can reuse it for appends. */
	if (covers_segment && !is_last_segment) {
		blocks_on_settle(copy, ref, segment->live);
		log_remove(log, memory, ref->position);
		return next_id;
	}
	count = live_run(*ref, end_id);
	next_id = segment->first_id + segment_desc(segment, ref->index + count - 1)->id_delta + 1;
	blocks_on_settle(copy, ref, count);
	log_settle(log, memory, ref, count);
	return next_id;
}

void copy_remove(struct copy *copy, enum space space, uint64_t id, uint64_t end_id)
{
	/* The engine's lists would keep the removed messages. */
	RP_ASSERT(!copy_is_borrowed(copy, space));
	while (id < end_id) {
		struct log_ref ref;

		if (!copy_seek_before(copy, space, id, end_id, &ref))
			break;
		id = remove_run(copy, copy->logs[space], &ref, id, end_id);
	}
	/* Removed items leave holes in their segments, which a later sweep compacts. */
	copy->sweep_ns = RP_MIN(copy->sweep_ns, copy->store->qs->now_ns + SWEEP_NS);
}

/* Gives the live items of a range the range's mark. */
static void mark_items(struct copy *copy, enum space space, struct mark_range range)
{
	const struct mark mark = {range.word, {range.wait}};
	struct log_ref ref;
	bool more = copy_seek(copy, space, range.first_id, &ref);

	while (more && log_id(&ref) < range.first_id + range.count) {
		if (log_desc(&ref)->state != DESC_SETTLED)
			log_store_mark(copy->logs[space], &ref, mark);
		more = log_next(copy->logs[space], &ref);
	}
}

/* Removes the first `count` messages from a valid batch, and returns them. */
static struct rp_span take_messages(struct rp_span *batch, uint64_t count)
{
	const uint8_t *start = batch->data;

	for (uint64_t i = 0; i < count; i++)
		span_take(batch, rp_message_bytes(batch->data));
	return (struct rp_span){start, (size_t)(batch->data - start)};
}

/*
 * Returns true if the bytes from another node can be the damaged item at `ref`. The engine has
 * built its state from what a borrowed log still knows about the message, so the bytes must agree.
 */
static bool item_matches(
	const struct copy *copy, enum space space, const struct log_ref *ref, const uint8_t *bytes)
{
	const struct rp_message message = rp_message_read(bytes);
	uint8_t scheduling_flags = message.flags & (RP_MESSAGE_JOB | RP_MESSAGE_ATTRIBUTES);
	struct rp_schedule schedule;
	struct rp_message summary;

	if (log_size(ref, 1) != rp_message_size(&message))
		return false;
	if (!copy_is_borrowed(copy, space))
		return true;
	if (log_schedule(ref, &schedule) != scheduling_flags)
		return false;
	summary = log_kept_summary(ref);
	/* The segment has kept no summary of this message. */
	if (summary.key.length == 0)
		return true;
	return rp_span_equal(message.key, summary.key) &&
	       rp_span_has_prefix(message.fields, summary.fields);
}

/* Returns how many messages from the start of `batch` can fill the damaged items from `ref` on. */
static uint32_t count_matching(
	const struct copy *copy, enum space space, struct log_ref ref, struct rp_span batch)
{
	uint64_t first_id = log_id(&ref);
	uint32_t count = 0;

	for (; batch.length > 0 && ref.index < ref.segment->count; ref.index++) {
		/* The ids of a batch have no gaps. */
		if (log_id(&ref) != first_id + count || log_desc(&ref)->state == DESC_SETTLED)
			break;
		if (!item_matches(copy, space, &ref, batch.data))
			break;
		take_messages(&batch, 1);
		count++;
	}
	return count;
}

/* Fills `count` damaged items from `id` on with `items`, which the next checkpoint stores. */
static void repair_items(
	struct copy *copy, enum space space, uint64_t id, uint32_t count, struct rp_span items)
{
	struct log *log = copy->logs[space];
	struct memory *memory = copy_memory(copy);
	struct log_ref ref;

	/* The items get a segment of their own, because their neighbours may stay damaged. */
	blocks_cut(copy, space, id);
	blocks_cut(copy, space, id + count);
	log_seek(log, id, &ref);
	RP_ASSERT(ref.segment->data_bytes == items.length);
	if (segment_is_large(ref.segment)) {
		struct rp_buffer *buffer =
			rp_buffer_share(memory->allocator->pool, memory->allocator->input, &items);

		log_page_in_large(log, memory, ref.position, buffer, items.data);
	} else {
		log_page_in(log, memory, ref.position);
		rp_span_write(log->segments[ref.position]->data, items);
	}
	/* Without its damaged block, the segment counts as unstored. */
	block_detach(log->segments[ref.position]);
	copy->store->stats.messages_repaired += count;
}

/*
 * Takes the message for the existing item at `ref` from `batch`. If the item is damaged, the
 * message and its successors repair as many items as possible. Returns the number of messages
 * taken.
 */
static uint32_t take_existing(
	struct copy *copy, enum space space, const struct log_ref *ref, struct rp_span *batch)
{
	struct rp_span items;
	uint32_t count = 0;

	if (segment_has_block_in(ref->segment, BLOCK_DAMAGED))
		count = count_matching(copy, space, *ref, *batch);
	if (count == 0) {
		take_messages(batch, 1);
		return 1;
	}
	items = take_messages(batch, count);
	repair_items(copy, space, log_id(ref), count, items);
	return count;
}

/* Inserts a batch into a gap of a log. `items` has the ids, the time and the delivery count. */
static void insert_items(
	struct copy *copy, enum space space, const struct change_items *items, struct rp_span batch)
{
	const struct store *store = copy->store;
	uint64_t born_ns = log_time(items->born_ns, store_latest_ns(store), store->wall_offset_ns);

	/* The engine would never learn of the messages. */
	RP_ASSERT(!copy_is_borrowed(copy, space));
	/* The log inserts only between segments. */
	blocks_cut(copy, space, items->first_id);
	blocks_cut(copy, space, items->first_id + items->count);
	blocks_on_insert(copy, space, items->first_id, batch.length);
	log_insert(copy->logs[space], copy_memory(copy), items->first_id, batch, born_ns);
	if (items->deliveries > 0)
		mark_items(copy, space,
			(struct mark_range){items->first_id, items->count, items->deliveries});
}

void copy_add_items(struct copy *copy, const struct change *change, bool only_damaged)
{
	struct rp_span batch = change_body(change);
	const struct change_items *items = span_take(&batch, sizeof(*items));
	uint64_t end_id = items->first_id + items->count;
	uint64_t id = items->first_id;

	/* The change's ids alternate between items that the copy has, and gaps. */
	while (id < end_id) {
		struct log_ref next;
		bool has_next = copy_seek_before(copy, change->space, id, end_id, &next);
		uint64_t gap_end_id = has_next ? log_id(&next) : end_id;
		struct change_items gap = *items;
		struct rp_span gap_bytes = batch;

		if (gap_end_id == id) {
			id += take_existing(copy, change->space, &next, &batch);
			continue;
		}
		gap.first_id = id;
		gap.count = (uint32_t)(gap_end_id - id);
		/* Usually the gap takes the rest of the batch, which then need not be parsed. */
		if (has_next)
			gap_bytes = take_messages(&batch, gap.count);
		if (!only_damaged)
			insert_items(copy, change->space, &gap, gap_bytes);
		id = gap_end_id;
	}
}

/* Applies a valid CHANGE_DELIVERY, and passes its marks on to the index. */
static void apply_marks(struct copy *copy, const struct change *change)
{
	const struct rp_span ranges = change_body(change);

	foreach_element (struct mark_range, range, ranges) {
		index_add_mark(copy, change->space, *range);
		mark_items(copy, change->space, *range);
	}
}

/* Applies a valid CHANGE_SETTLE, and passes its ranges on to the index. */
static void apply_removals(struct copy *copy, const struct change *change)
{
	const struct rp_span ranges = change_body(change);

	foreach_element (struct id_range, range, ranges) {
		index_add_removal(copy, change->space, *range);
		copy_remove(copy, change->space, range->first_id, range->first_id + range->count);
	}
}

void copy_apply(struct copy *copy, const struct change *change)
{
	switch (change->type) {
	case CHANGE_ITEMS:
		copy_add_items(copy, change, /* only_damaged= */ false);
		break;
	case CHANGE_SETTLE:
		apply_removals(copy, change);
		break;
	case CHANGE_DELIVERY:
		apply_marks(copy, change);
		break;
	case CHANGE_POSITION:
		memcpy(&copy->position, change->body, sizeof(copy->position));
		break;
	default:
		/* The other types describe files, and concern only the recovery. */
		break;
	}
}

/*
 * Makes copy.stored catch up with copy.applied: at once in memory, and on disk after the next sync.
 */
static void track_progress(struct copy *copy, bool has_changes)
{
	if (!copy->on_disk || is_partly_on_disk(copy))
		copy->stored = copy->applied;
	else if (has_changes && rp_list_empty(&copy->dirty))
		rp_list_push_back(&copy->store->disk.dirty, &copy->dirty);
}

/*
 * Charges a copy that waits for the next write for the bytes that the copy has added to that
 * write's buffer.
 */
static void charge_log(struct copy *copy, size_t length_before)
{
	size_t bytes = copy->store->disk.filling.bytes.length - length_before;

	if (rp_list_empty(&copy->dirty))
		return;
	memory_charge(copy_memory(copy), (int64_t)bytes);
	copy->account.filling_bytes += bytes;
}

void copy_store(struct copy *copy, struct rp_span changes)
{
	struct store *store = copy->store;
	size_t length_before = store->disk.filling.bytes.length;

	track_progress(copy, changes.length > 0);
	if (is_logged(copy))
		changes_add_signed(&store->io_memory, &store->disk.filling,
			store->qs->allocator.input, changes);
	charge_log(copy, length_before);
	foreach_change (change, changes) {
		copy_apply(copy, change);
	}
}

void copy_store_batch(struct copy *copy, const struct change_list *batch)
{
	const struct rp_span changes = vector_span(&batch->bytes);
	size_t length_before = copy->store->disk.filling.bytes.length;

	track_progress(copy, /* has_changes= */ true);
	if (is_logged(copy))
		changes_add_list(&copy->store->io_memory, &copy->store->disk.filling, batch);
	charge_log(copy, length_before);
	foreach_change (change, changes) {
		/* The engine does not use the log of the keys, and does not keep the position. */
		if (change->space == SPACE_KEYS || change->type == CHANGE_POSITION)
			copy_apply(copy, change);
	}
}

void copy_remove_damaged(struct copy *copy)
{
	struct memory *memory = &copy->store->io_memory;
	struct change_list removals = {0};

	for (unsigned space = 0; space < SPACE_COUNT; space++) {
		const struct change header = copy_header(copy, CHANGE_SETTLE, space);
		struct log_ref ref;
		bool is_found = copy_seek_damaged(copy, space, 0, &ref);

		while (is_found) {
			uint64_t first_id = ref.segment->first_id;
			uint64_t end_id = segment_end_id(ref.segment);

			changes_add_range(memory, &removals, header,
				(struct id_range){first_id, (uint32_t)(end_id - first_id)});
			is_found = copy_seek_damaged(copy, space, end_id, &ref);
		}
	}
	disk_sign(copy->store, &removals.bytes, 0);
	copy_store(copy, vector_span(&removals.bytes));
	vector_free(memory, &removals.bytes);
}

/* Compacts the logs within the work budget, and chooses the time of the next sweep. */
static void sweep(struct copy *copy)
{
	struct rp_queues *qs = copy->store->qs;
	uint64_t next_ns = RP_NEVER;

	for (unsigned space = 0; space < SPACE_COUNT; space++) {
		/* The engine compacts the log that it has borrowed. */
		if (copy_is_borrowed(copy, space))
			continue;
		work_allow(qs);
		if (!log_compact(copy->logs[space], copy_memory(copy), &qs->work_left)) {
			/* The sweep stays due, and continues in the next step. */
			copy_wake(copy);
			return;
		}
		if (copy->logs[space]->shrinkable)
			next_ns = qs->now_ns + SWEEP_NS;
	}
	copy->sweep_ns = next_ns;
}

void copy_step(struct copy *copy)
{
	struct rp_queues *qs = copy->store->qs;

	cache_on_step(copy);
	if (qs->now_ns >= copy->sweep_ns)
		sweep(copy);
	account_update(copy);
	if (copy->sweep_ns > qs->now_ns && copy->sweep_ns != RP_NEVER)
		queue_wake_by(qs, copy->queue, copy->sweep_ns);
}
