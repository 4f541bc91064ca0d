/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Rebuilds the copies at a start. docs/internals/durable-queues.md has a table of the cases.
 *
 * A first pass over the write-ahead log finds the index that the last checkpoint has named for each
 * copy. The indexes are then loaded, and a second pass replays the log on top. No data file is
 * read.
 */

#include <errno.h>
#include <stdlib.h>

#include <durable/durable_priv.h>

#define READ_BYTES_MAX (16u << 20)

/* A file that exists. `file` is set once a copy or the log has taken charge of the file. */
struct found {
	struct rp_durable_entry entry;
	struct file *file;
	bool is_taken;
};

struct recovery {
	struct rp_durable *d;
	struct found *found; /* Sorted by kind, uid and number. */
	size_t count;
	struct vector bytes; /* The last file that was read. */
	struct log_head head_copy;
	const struct log_head *head;
	struct log_scan scan;
	bool is_intact, is_foreign;
	bool needs_checkpoint;
	int error;
};

/* ---- Files ---- */

static int compare_files(const void *a, const void *b)
{
	const struct rp_durable_file *x = a, *y = b;

	if (x->kind != y->kind)
		return x->kind < y->kind ? -1 : 1;
	if (x->uid != y->uid)
		return x->uid < y->uid ? -1 : 1;
	return (x->number > y->number) - (x->number < y->number);
}

static struct found *find(const struct recovery *r, struct rp_durable_file id)
{
	return r->count ? bsearch(&id, r->found, r->count, sizeof(r->found[0]), compare_files)
			: NULL;
}

#define foreach_found(f, r) for (struct found *f = (r)->found; f < (r)->found + (r)->count; f++)

/* Returns the first `bytes` bytes of a file, or as many as can be read. */
static struct rp_span read_start(struct recovery *r, const struct found *f, uint64_t bytes)
{
	struct rp_durable *d = r->d;
	size_t done = 0;

	bytes = RP_MIN(bytes, f->entry.bytes);
	r->bytes.length = 0;
	vector_append(&d->io_memory, &r->bytes, bytes + 1);
	while (done < bytes) {
		struct rp_durable_io io = {RP_DURABLE_READ, f->entry.file, done,
			r->bytes.data + done, (uint32_t)RP_MIN(bytes - done, READ_BYTES_MAX)};

		r->error = r->error ?: d->ops->perform(d->ctx, &io, 1);
		done += io.read_bytes;
		if (io.read_bytes < io.bytes)
			break;
	}
	d->stats.recovery_read_bytes += done;
	return (struct rp_span){r->bytes.data, done};
}

static void set_aside(struct recovery *r, const struct found *f)
{
	r->error =
		r->error
			?: r->d->ops->perform(r->d->ctx,
				   &(struct rp_durable_io){RP_DURABLE_SET_ASIDE, f->entry.file}, 1);
	r->d->stats.files_set_aside++;
}

/* Takes charge of a file for a copy, or with NULL for the deletion by the next checkpoint. */
static struct file *take(struct recovery *r, struct found *f, struct copy *copy)
{
	if (f->is_taken)
		return f->file;
	f->is_taken = true;
	f->file = file_new(r->d, f->entry.file, f->entry.bytes);
	f->file->copy = copy;
	rp_list_push_back(copy ? &copy->files : &r->d->checkpoint.unused, &f->file->link);
	return f->file;
}

/* Returns true if this node has begun a queue's file. A power failure can leave zeros. */
static bool is_own(struct recovery *r, const struct found *f, struct rp_span start)
{
	const struct file_header own = file_header_make(r->d->config.owner, f->entry.file.uid);
	size_t bytes = RP_MIN(start.length, sizeof(own));

	return bytes == RP_MIN(f->entry.bytes, sizeof(own)) &&
	       (!memcmp(start.data, &own, bytes) ||
		       !memcmp(start.data, &(struct file_header){0}, bytes));
}

static struct copy *copy_find(const struct rp_durable *d, uint64_t uid)
{
	struct rp_hmap_node *n = rp_hmap_find(&d->copies_by_uid, uid);

	return n ? RP_CONTAINER_OF(n, struct copy, by_uid) : NULL;
}

static struct copy *copy_open(struct rp_durable *d, uint64_t uid, uint32_t hash)
{
	return copy_find(d, uid) ?: copy_new(d, uid, hash, true);
}

/* Returns true if a file that neither the log nor an index refers to has nothing of value. */
static bool may_delete(struct recovery *r, const struct found *f)
{
	const struct copy *copy = copy_find(r->d, f->entry.file.uid);

	/* A power failure can undo a deletion, or interrupt a checkpoint. */
	if (f->entry.file.kind == RP_DURABLE_LOG) {
		uint64_t owner = log_file_owner(read_start(r, f, UINT64_MAX));

		/* A file whose first write was torn names no owner. */
		return owner ? owner == r->d->config.owner : r->is_intact && !r->is_foreign;
	}
	return r->is_intact && !(copy && copy->has_damaged_index) &&
	       is_own(r, f, read_start(r, f, sizeof(struct file_header)));
}

/* ---- Indexes ---- */

/* Adds a segment that is paged out, in place of any items in the segment's range of ids. */
static struct segment *insert_index(struct copy *copy, enum space space, struct rp_span index,
	struct file *file, uint32_t offset)
{
	const struct rp_queues *qs = copy->d->qs;
	uint64_t end_id, first_id = log_index_range(index, &end_id);
	struct log *log = copy->logs[space];
	struct segment *s;
	uint32_t position;

	copy_remove(copy, space, first_id, end_id);
	blocks_cut(copy, space, first_id);
	blocks_cut(copy, space, end_id);
	position =
		log_index_insert(log, &copy->d->qs->memory, index, qs->now_ns, qs->wall_offset_ns);
	s = log->segments[position];
	block_attach(copy, space, s, file, offset);
	return s;
}

static void load_block(struct recovery *r, struct copy *copy, const struct change *c)
{
	struct rp_span index = change_body(c);
	const struct change_block *place = span_take(&index, sizeof(*place));
	struct found *f = find(r, copy_file(copy, RP_DURABLE_DATA, place->file));
	struct file *file = f ? take(r, f, copy) : NULL;
	struct segment *s = insert_index(copy, c->space, index, file, place->offset);
	struct checkpoint *k = &r->d->checkpoint;

	/* The compaction reads what is left of a truncated file. */
	if (file && place->offset + segment_file_bytes(s) > file->bytes)
		file->is_damaged = true;
	if (place->file < UINT64_MAX / 2)
		k->last_number = RP_MAX(k->last_number, place->file);
	copy->index_entries += s->count;
	copy->indexed_end_id[c->space] = RP_MAX(copy->indexed_end_id[c->space], segment_end_id(s));
	block_join(copy, c->space, block_ref(s->block).position);
}

/* Applies the intact changes of an index. Returns false if the index has other bytes too. */
static bool load_changes(struct recovery *r, struct copy *copy, struct rp_span rest)
{
	bool is_intact = span_take(&rest, sizeof(struct file_header)) != NULL;

	while (rest.length >= sizeof(struct change)) {
		const struct change *c = (const void *)rest.data;

		if (c->uid != copy->by_uid.key || !change_check(rest)) {
			is_intact = false;
			span_take(&rest, 1);
			continue;
		}
		if (c->type == CHANGE_BLOCK) {
			load_block(r, copy, c);
		} else if (c->type == CHANGE_SETTLE || c->type == CHANGE_MARK) {
			copy_apply(copy, c);
			copy->index_entries += c->bytes / sizeof(struct id_range);
		}
		change_next(&rest);
	}
	return is_intact && rest.length == 0;
}

/* Loads the index that an intact log names. */
static void load_named_index(struct recovery *r, struct copy *copy)
{
	struct found *f = find(r, copy_file(copy, RP_DURABLE_INDEX, copy->index.number));
	struct rp_span bytes = f ? read_start(r, f, copy->index.bytes) : (struct rp_span){0};
	bool is_intact = f && checksum_add(0, bytes) == copy->index.crc;

	if (load_changes(r, copy, bytes) && is_intact && bytes.length == copy->index.bytes) {
		f->entry.bytes = bytes.length;
		copy->index_file = take(r, f, copy);
		copy->index_file->crc = copy->index.crc;
		return;
	}
	if (f)
		take(r, f, NULL)->is_damaged = true;
	copy->has_damaged_index = true;
}

/* A damaged log may name an outdated index or none, so every index is loaded as far as it goes. */
static void load_any_index(struct recovery *r, struct found *f)
{
	struct copy *copy = copy_open(r->d, f->entry.file.uid, f->entry.file.hash);
	struct rp_span bytes = read_start(r, f, UINT64_MAX);

	take(r, f, NULL)->is_damaged = !load_changes(r, copy, bytes) || !is_own(r, f, bytes);
}

static void load_indexes(struct recovery *r)
{
	struct rp_list *n;

	r->d->is_reading_index = true;
	rp_list_foreach (n, &r->d->copies) {
		if (r->is_intact && rp_list_entry(n, struct copy, link)->index.number)
			load_named_index(r, rp_list_entry(n, struct copy, link));
	}
	foreach_found (f, r) {
		if (!r->is_intact && f->entry.file.kind == RP_DURABLE_INDEX)
			load_any_index(r, f);
	}
	r->d->is_reading_index = false;
}

/*
 * Deletes the files of an interrupted checkpoint or start, which are newer than all files in
 * use. Each failed start would otherwise leave less space for the next one.
 */
static void remove_unfinished(struct recovery *r)
{
	uint64_t last_used = 0;

	foreach_found (f, r) {
		if (f->is_taken)
			last_used = RP_MAX(last_used, f->entry.file.number);
	}
	foreach_found (f, r) {
		if (f->entry.file.kind < RP_DURABLE_DATA || f->entry.file.number <= last_used ||
			!may_delete(r, f) || r->error)
			continue;
		f->is_taken = true;
		r->error = r->d->ops->perform(
			r->d->ctx, &(struct rp_durable_io){RP_DURABLE_REMOVE, f->entry.file}, 1);
	}
}

/* ---- The log ---- */

static void find_index(void *ctx, const struct change *c)
{
	struct recovery *r = ctx;

	if (c->type == CHANGE_INDEX)
		memcpy(&copy_open(r->d, c->uid, c->hash)->index, c->body,
			sizeof(struct change_index));
	if (c->type == CHANGE_DROP && copy_find(r->d, c->uid))
		copy_free(copy_find(r->d, c->uid));
}

static void replay_lost(struct copy *copy, const struct change *c)
{
	const struct change_items *item = (const void *)c->body;
	struct memory *m = &copy->d->io_memory;
	struct vector index = {0};
	struct log_ref ref;
	uint32_t bytes;

	if (log_find(copy->logs[c->space], item->first_id, &ref))
		return;
	memcpy(&bytes, item + 1, sizeof(bytes));
	log_index_write_one(item->first_id, bytes, item->born_ns, item->deliveries, m, &index);
	insert_index(copy, c->space, vector_span(&index), NULL, 0);
	vector_free(m, &index);
}

/* A copy's CHANGE_COPY can follow the copy's items, because a checkpoint repeats that change. */
static void replay(void *ctx, const struct change *c)
{
	struct recovery *r = ctx;
	struct copy *copy = r->error ? NULL : copy_open(r->d, c->uid, c->hash);
	struct rp_span body = change_body(c);

	if (!copy)
		return;
	if (c->type == CHANGE_DROP) {
		copy_free(copy);
	} else if (c->type == CHANGE_COPY) {
		const struct change_copy *fixed = span_take(&body, sizeof(*fixed));

		copy->incarnation = fixed->incarnation;
		copy->position = fixed->position;
		copy->foreign = fixed->foreign;
		copy->name.length = 0;
		rp_span_write(vector_append(&r->d->qs->memory, &copy->name, body.length), body);
	} else if (c->type == CHANGE_LOST) {
		replay_lost(copy, c);
	} else {
		copy_apply(copy, c);
		/* The log can have more messages than fit into the memory, whose limit may have
		 * changed. */
		r->error = checkpoint_spill(r->d);
	}
}

static bool is_in_log(const struct recovery *r, const struct found *f)
{
	return f->entry.file.kind == RP_DURABLE_LOG &&
	       (!r->head || f->entry.file.number >= r->head->first_file);
}

/* Passes the changes of the log to `fn`. Returns false if synced changes are missing. */
static bool scan_log(struct recovery *r, void (*fn)(void *ctx, const struct change *c))
{
	vector_free(&r->d->io_memory, &r->scan.files);
	r->scan = (struct log_scan){&r->d->io_memory, r->d->config.owner, r->head};
	foreach_found (f, r) {
		if (is_in_log(r, f) && !r->error)
			log_scan_file(&r->scan, f->entry.file.number, read_start(r, f, UINT64_MAX),
				fn, r);
	}
	return log_scan_end(&r->scan);
}

/* Starts a new file, whose first group records the present length of every unsealed file. */
static void continue_log(struct recovery *r)
{
	const struct scanned_file *files = (const void *)r->scan.files.data;
	size_t count = r->scan.files.length / sizeof(*files);
	struct disk *disk = &r->d->disk;

	disk->is_new = count == 0 && r->is_intact;
	disk->head_ns = disk->is_new ? RP_NEVER : 0;
	disk->last_file = 1;
	for (size_t i = 0; i < count; i++) {
		struct found *f = find(
			r, (struct rp_durable_file){RP_DURABLE_LOG, .number = files[i].number});

		disk->last_file = files[i].number + 1;
		if (r->head ? files[i].number < r->head->first_file : !f)
			continue;
		disk->first_file = disk->first_file ?: files[i].number;
		if (files[i].sealed_bytes != files[i].valid_bytes)
			group_seal(&r->d->io_memory, &disk->filling.bytes, files[i].number,
				files[i].valid_bytes);
		if (f)
			take(r, f, NULL)->is_damaged =
				files[i].is_damaged ||
				(files[i].owner && files[i].owner != r->d->config.owner);
	}
	disk->first_file = disk->first_file ?: disk->last_file;
}

/* ---- The result ---- */

/* Decides about a file that neither the log nor an index refers to. */
static void review_leftover(struct recovery *r, struct found *f)
{
	if (f->entry.file.kind == RP_DURABLE_HEAD) {
		if (!r->head && !r->is_intact)
			set_aside(r, f);
		return;
	}
	if (may_delete(r, f))
		take(r, f, NULL);
	else
		set_aside(r, f);
}

static void review_copy(struct recovery *r, struct copy *copy)
{
	bool is_damaged = !r->is_intact || copy->has_damaged_index;
	struct rp_list *n, *next;

	copy->recovered = true;
	r->d->stats.messages_damaged += copy->missing;
	if (copy->has_damaged_index)
		COPY_LOG(copy, RP_LOG_ERROR,
			"the index of this node's copy is damaged or missing, so the copy counts as incomplete; another node refills the copy, or else the queue stays offline until `ringpostctl recover`");
	else if (copy->missing > 0)
		COPY_LOG(copy, RP_LOG_ERROR,
			"%ju messages of this node's copy are damaged or missing; the node fetches them from another copy; check the disk",
			(uintmax_t)copy->missing);
	if (is_damaged || r->is_foreign) {
		/* The new incarnation, the new index and the seals that accept the damage are one
		 * group. */
		copy->incarnation = random_id(r->d);
		copy->foreign |= r->is_foreign;
		copy_remove_damaged(copy);
		copy_changed(copy);
		/* Damage can take a copy's name, which the queue's record then supplies. */
		r->d->stats.copies_damaged += is_damaged && copy->name.length > 0;
		r->needs_checkpoint = true;
	}
	rp_list_foreach_safe (n, next, &copy->files) {
		if (rp_list_entry(n, struct file, link) != copy->index_file)
			file_review(r->d, rp_list_entry(n, struct file, link));
	}
}

static void recover(struct recovery *r)
{
	const struct found *head = find(r, (struct rp_durable_file){RP_DURABLE_HEAD});
	struct rp_span bytes = head ? read_start(r, head, 4096) : (struct rp_span){0};
	struct rp_durable *d = r->d;
	struct rp_list *n;

	if (head_has_other_format(bytes)) {
		r->error = -EPROTO;
		return;
	}
	if (head_check(bytes))
		r->head = memcpy(&r->head_copy, head_check(bytes), sizeof(r->head_copy));
	/* A shard that has only the files of queues has lost its log. */
	r->is_intact = scan_log(r, find_index) &&
		       (r->head || r->count == 0 ||
			       r->found[r->count - 1].entry.file.kind == RP_DURABLE_HEAD);
	r->is_foreign = r->scan.owner != d->config.owner;
	load_indexes(r);
	remove_unfinished(r);
	scan_log(r, replay);
	continue_log(r);
	d->is_recovering = false;
	foreach_found (f, r) {
		if (!f->is_taken && !r->error)
			review_leftover(r, f);
	}
	rp_list_foreach (n, &d->copies)
		review_copy(r, rp_list_entry(n, struct copy, link));
	if (r->needs_checkpoint && !r->error)
		r->error = checkpoint_now(d);
	else if (!rp_list_empty(&d->checkpoint.unused))
		d->checkpoint.due_ns = d->qs->now_ns + RP_NS_PER_S;
}

/* Deletes the files that a failed start has written, which may have filled the disk. */
static void remove_new_files(struct recovery *r)
{
	struct rp_list *n, *m;

	rp_list_foreach (n, &r->d->copies) {
		rp_list_foreach (m, &rp_list_entry(n, struct copy, link)->files) {
			struct rp_durable_io io = {
				RP_DURABLE_REMOVE, rp_list_entry(m, struct file, link)->id};

			if (!find(r, io.file))
				r->d->ops->perform(r->d->ctx, &io, 1);
		}
	}
}

int recovery_run(struct rp_durable *d, const struct rp_durable_entry *entries, size_t count)
{
	struct recovery r = {.d = d, .count = count};

	r.found = memory_alloc(&d->io_memory, (count + 1) * sizeof(r.found[0]));
	for (size_t i = 0; i < count; i++) {
		r.found[i] = (struct found){entries[i]};
		if (entries[i].file.kind >= RP_DURABLE_DATA &&
			entries[i].file.number < UINT64_MAX / 2)
			d->checkpoint.last_number =
				RP_MAX(d->checkpoint.last_number, entries[i].file.number);
	}
	qsort(r.found, count, sizeof(r.found[0]), compare_files);
	d->is_recovering = true;
	recover(&r);
	if (r.error)
		remove_new_files(&r);
	memory_free(&d->io_memory, r.found, (count + 1) * sizeof(r.found[0]));
	vector_free(&d->io_memory, &r.bytes);
	vector_free(&d->io_memory, &r.scan.files);
	return r.error	      ? r.error
	       : r.is_foreign ? RP_DURABLE_FOREIGN
	       : r.is_intact  ? RP_DURABLE_INTACT
			      : RP_DURABLE_DAMAGED;
}
