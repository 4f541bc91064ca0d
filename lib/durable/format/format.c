/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Encodes and checks changes, groups and the head file. See format.h.
 *
 * A group has two independent descriptions of its changes. If the changes or the commit are
 * damaged, the manifest restores the group. If the manifest is damaged, the commit confirms the
 * changes. Neither repair needs the header of the manifest or of the commit, so these headers keep
 * a short burst of errors from reaching both descriptions.
 *
 * The body of a manifest has each change of the group, except that a struct item_summary replaces
 * each item. A struct change_commit ends the body. There, `offset` is the position of the manifest,
 * and `chain` is the checksum of the body up to that field.
 */

#include <durable/format/format.h>
#include <queue/schedule/backlog.h>

#define LOG_FORMAT 0x33515052u	   /* "RPQ3" */
#define LOG_FORMAT_0_2 0x32515052u /* "RPQ2", which is only recognized, to explain the refusal. */
/* Numbers beyond these limits can only come from damage. */
#define FILES_MAX (1u << 20)
#define FILE_NUMBER_MAX (1ull << 62)
#define ITEM_BYTES_MIN (sizeof(struct rp_message_header) + 1)
#define ITEM_BYTES_MAX ((1u << 30) + (1u << 17))
#define COMMIT_BYTES (sizeof(struct change) + sizeof(struct change_commit))
/* The part of CHANGE_ITEMS before the batch. */
#define ITEMS_PREFIX_BYTES (sizeof(struct change) + sizeof(struct change_items))

struct RP_PACKED item_summary {
	uint32_t bytes, crc;
};

/* ---- Checksums ---- */

uint32_t record_checksum(uint64_t uid, enum space space, uint64_t id,
	const struct rp_buffer *buffer, struct rp_span item)
{
	const uint64_t identity[] = {uid, space, id};

	return checksum_add_shared(rp_queue_hash(identity, sizeof(identity)), buffer, item);
}

/* Returns the checksum of a struct whose first field is that checksum. */
static uint32_t checksum(const void *start, size_t bytes)
{
	return rp_queue_hash((const uint8_t *)start + sizeof(uint32_t), bytes - sizeof(uint32_t));
}

/* ---- Changes ---- */

static bool range_is_valid(uint64_t first_id, uint32_t count)
{
	return first_id > 0 && count > 0 && first_id < UINT64_MAX - count;
}

static bool content_is_valid(enum space space, const uint8_t *item)
{
	const struct rp_message m = rp_message_read(item);

	return space == SPACE_KEYS ? m.value.length == sizeof(struct key_value)
				   : message_is_valid(&m);
}

bool item_is_valid(enum space space, struct rp_span item)
{
	struct rp_batch_summary summary;

	return rp_batch_check(item, 1, &summary) && content_is_valid(space, item.data);
}

static bool items_are_valid(enum space space, struct rp_span body)
{
	const struct change_items *items = span_take(&body, sizeof(*items));
	struct rp_batch_summary summary;

	if (!items || !range_is_valid(items->first_id, items->count) ||
		!rp_batch_check(body, items->count, &summary) || (summary.flags & ~items->flags))
		return false;
	while ((summary.flags || space == SPACE_KEYS) && body.length > 0) {
		if (!content_is_valid(space, span_take(&body, rp_message_bytes(body.data))))
			return false;
	}
	return true;
}

static bool loss_is_valid(struct rp_span body)
{
	const struct change_items *items = span_take(&body, sizeof(*items));
	uint32_t bytes;

	if (!items || body.length != sizeof(bytes))
		return false;
	memcpy(&bytes, body.data, sizeof(bytes));
	return items->count == 1 && range_is_valid(items->first_id, 1) && bytes >= ITEM_BYTES_MIN &&
	       bytes <= ITEM_BYTES_MAX;
}

static bool index_is_valid(struct rp_span body)
{
	const struct change_index *index = span_take(&body, sizeof(*index));

	return index && body.length == 0 && index->number <= FILE_NUMBER_MAX &&
	       index->bytes <= FILE_NUMBER_MAX;
}

static bool block_is_valid(struct rp_span body)
{
	const struct change_block *block = span_take(&body, sizeof(*block));

	return block && block->file <= FILE_NUMBER_MAX && log_index_check(body);
}

static bool body_is_valid(const struct change *c)
{
	struct rp_span body = change_body(c);
	const struct id_range *range;

	switch (c->type) {
	case CHANGE_ITEMS:
		return items_are_valid(c->space, body);
	case CHANGE_SETTLE:
	case CHANGE_MARK:
		while ((range = span_take(&body, sizeof(*range))))
			if (!range_is_valid(range->first_id, range->count))
				return false;
		return body.length == 0;
	case CHANGE_POSITION:
		return body.length == sizeof(struct position);
	case CHANGE_COPY:
		return span_take(&body, sizeof(struct change_copy)) && body.length > 0 &&
		       body.length <= RP_NAME_BYTES_MAX &&
		       rp_queue_hash(body.data, body.length) == c->hash;
	case CHANGE_DROP:
		return true;
	case CHANGE_SEAL:
		return body.length == sizeof(struct change_seal);
	case CHANGE_COMMIT:
		return body.length == sizeof(struct change_commit);
	case CHANGE_MANIFEST:
		return body.length >= sizeof(struct change_commit);
	case CHANGE_INDEX:
		return index_is_valid(body);
	case CHANGE_LOST:
		return loss_is_valid(body);
	case CHANGE_BLOCK:
		return block_is_valid(body);
	default:
		return false;
	}
}

const struct change *change_check_shared(const struct rp_buffer *buffer, struct rp_span bytes)
{
	const struct change *c = (const void *)bytes.data;

	if (bytes.length < sizeof(*c) || c->bytes < sizeof(*c) || c->bytes > bytes.length ||
		c->space >= SPACE_COUNT)
		return NULL;
	bytes = (struct rp_span){bytes.data + sizeof(c->crc), c->bytes - sizeof(c->crc)};
	return c->crc == checksum_add_shared(0, buffer, bytes) && body_is_valid(c) ? c : NULL;
}

const struct change *change_check(struct rp_span bytes)
{
	return change_check_shared(NULL, bytes);
}

struct change *change_append(
	struct memory *m, struct vector *out, struct change header, size_t body_bytes)
{
	struct change *c = vector_append(m, out, sizeof(*c) + body_bytes);

	header.bytes = (uint32_t)(sizeof(*c) + body_bytes);
	*c = header;
	return c;
}

void large_change_sign(struct large_change *c)
{
	c->head.change.bytes = (uint32_t)(sizeof(c->head) + c->message.length);
	c->message_crc = checksum_add_shared(0, c->buffer, c->message);
	c->head.change.crc = checksum_join(
		checksum(&c->head, sizeof(c->head)), c->message_crc, c->message.length);
}

void changes_sign(struct vector *b, size_t offset)
{
	while (offset < b->length) {
		struct change *c = (struct change *)(b->data + offset);

		c->crc = checksum(c, c->bytes);
		offset += c->bytes;
	}
}

/* ---- Groups ---- */

static uint32_t chain_add(uint32_t chain, const struct change *c)
{
	return chain * 0x01000193u + c->crc;
}

void group_seal(struct memory *m, struct vector *group, uint64_t file, uint64_t valid_bytes)
{
	const struct change_seal seal = {file, valid_bytes};
	size_t offset = group->length;

	memcpy(change_append(m, group, (struct change){.type = CHANGE_SEAL}, sizeof(seal))->body,
		&seal, sizeof(seal));
	changes_sign(group, offset);
}

static uint32_t item_count(const struct change *c)
{
	return ((const struct change_items *)c->body)->count;
}

/* Returns the size of the part of a change that a manifest repeats literally. */
static size_t repeated_bytes(const struct change *c)
{
	return c->type == CHANGE_ITEMS ? ITEMS_PREFIX_BYTES : c->bytes;
}

/* Returns the size of the manifest's entries for some changes. */
static size_t manifest_bytes(struct rp_span changes)
{
	size_t bytes = 0;

	for (const struct change *c; (c = change_next(&changes));) {
		bytes += repeated_bytes(c);
		if (c->type == CHANGE_ITEMS)
			bytes += item_count(c) * sizeof(struct item_summary);
	}
	return bytes;
}

/* Writes the manifest's entries for changes, extends `commit`, and returns the next address. */
static uint8_t *manifest_add(uint8_t *out, struct rp_span changes, struct change_commit *commit)
{
	for (const struct change *c; (c = change_next(&changes));) {
		struct rp_span rest = {(const uint8_t *)c, c->bytes};

		commit->chain = chain_add(commit->chain, c);
		memcpy(out, span_take(&rest, repeated_bytes(c)), repeated_bytes(c));
		out += repeated_bytes(c);
		for (; rest.length > 0; out += sizeof(struct item_summary)) {
			uint32_t bytes = (uint32_t)rp_message_bytes(rest.data);

			*(struct item_summary *)out = (struct item_summary){
				bytes, rp_queue_hash(span_take(&rest, bytes), bytes)};
		}
	}
	return out;
}

static uint32_t manifest_checksum(const uint8_t *body, const struct change_commit *trailer)
{
	return rp_queue_hash(body,
		(size_t)((const uint8_t *)trailer - body) + offsetof(struct change_commit, chain));
}

void group_commit_list(struct memory *m, struct change_list *group, uint64_t owner, uint64_t start)
{
	struct change_commit commit = {owner, start, start + changes_size(group), 0}, *trailer;
	struct vector *bytes = &group->bytes;
	size_t length = bytes->length, at = 0;
	size_t large_count = group->large.length / sizeof(struct large_change);
	struct change *manifest = change_append(m, bytes, (struct change){.type = CHANGE_MANIFEST},
		manifest_bytes(vector_span(bytes)) + sizeof(*trailer) +
			large_count * (ITEMS_PREFIX_BYTES + sizeof(struct item_summary)));
	uint8_t *out = manifest->body;

	foreach_large (c, group) {
		out = manifest_add(out, changes_between(group, at, c->offset), &commit);
		commit.chain = chain_add(commit.chain, &c->head.change);
		memcpy(out, &c->head, ITEMS_PREFIX_BYTES);
		*(struct item_summary *)(out + ITEMS_PREFIX_BYTES) =
			(struct item_summary){(uint32_t)c->message.length, c->message_crc};
		out += ITEMS_PREFIX_BYTES + sizeof(struct item_summary);
		at = c->offset;
	}
	out = manifest_add(out, changes_between(group, at, length), &commit);
	trailer = memcpy(out, &commit, sizeof(commit));
	trailer->chain = manifest_checksum(manifest->body, trailer);
	changes_sign(bytes, length);

	length = bytes->length;
	commit.offset = start + changes_size(group);
	commit.chain = chain_add(commit.chain, manifest);
	memcpy(change_append(m, bytes, (struct change){.type = CHANGE_COMMIT}, sizeof(commit))
			->body,
		&commit, sizeof(commit));
	changes_sign(bytes, length);
}

void group_commit(struct memory *m, struct vector *group, uint64_t owner, uint64_t start)
{
	struct change_list list = {*group};

	group_commit_list(m, &list, owner, start);
	*group = list.bytes;
}

/* ---- Headers ---- */

struct file_header file_header_make(uint64_t owner, uint64_t uid)
{
	struct file_header header = {0, LOG_FORMAT, owner, uid};

	header.crc = checksum(&header, sizeof(header));
	return header;
}

struct head_file head_make(uint64_t first_file, uint64_t last_file, uint64_t synced_bytes)
{
	struct log_head head = {0, LOG_FORMAT, first_file, last_file, synced_bytes};

	head.crc = checksum(&head, sizeof(head));
	return (struct head_file){.first = head, .second = head};
}

static const struct log_head *head_of_any_format(struct rp_span bytes)
{
	for (size_t at = 0; at < sizeof(struct head_file);
		at += offsetof(struct head_file, second)) {
		const struct log_head *head =
			at + sizeof(*head) <= bytes.length ? (const void *)(bytes.data + at) : NULL;

		if (head && head->crc == checksum(head, sizeof(*head)))
			return head;
	}
	return NULL;
}

bool head_has_other_format(struct rp_span bytes)
{
	const struct log_head *head = head_of_any_format(bytes);

	return head && head->format != LOG_FORMAT;
}

bool head_is_of_version_0_2(struct rp_span bytes)
{
	const struct log_head *head = head_of_any_format(bytes);

	return head && head->format == LOG_FORMAT_0_2;
}

const struct log_head *head_check(struct rp_span bytes)
{
	const struct log_head *head = head_of_any_format(bytes);

	return head && !head_has_other_format(bytes) && head->first_file > 0 &&
			       head->last_file <= FILE_NUMBER_MAX &&
			       head->last_file - head->first_file < FILES_MAX
		       ? head
		       : NULL;
}

/* ---- Finding and rebuilding groups ---- */

/* A group in a file. */
struct group {
	uint64_t file, owner, start, end;
	struct rp_span changes; /* Points into the file, or into `rebuilt`. */
	bool is_rebuilt, is_accepted;
	struct vector rebuilt;
};

static const struct change *change_at(struct rp_span file, uint64_t offset)
{
	return change_check((struct rp_span){file.data + offset, file.length - offset});
}

/* Returns true if an undamaged group begins at `start`, and then fills `g`. */
static bool group_at(struct rp_span file, uint64_t start, struct group *g)
{
	const struct change_commit *commit;
	const struct change *c;
	uint64_t at = start;
	uint32_t chain = 0;

	for (; (c = change_at(file, at)) && c->type != CHANGE_COMMIT; at += c->bytes)
		chain = chain_add(chain, c);
	commit = c ? (const void *)c->body : NULL;
	if (!commit || commit->start != start || commit->offset != at || commit->chain != chain)
		return false;
	*g = (struct group){.owner = commit->owner,
		.start = start,
		.end = at + COMMIT_BYTES,
		.changes = {file.data + start, at - start}};
	return true;
}

uint64_t log_file_owner(struct rp_span bytes)
{
	struct group g;

	return bytes.length > 0 && group_at(bytes, 0, &g) ? g.owner : 0;
}

/* Appends a change with the header of `c`, and with `items` and `rest` as the body. */
static void append_items(struct memory *m, struct vector *out, struct change c,
	enum change_type type, const struct change_items *items, struct rp_span rest)
{
	uint8_t *body;

	c.type = type;
	body = change_append(m, out, c, sizeof(*items) + rest.length)->body;
	memcpy(body, items, sizeof(*items));
	rp_span_write(body + sizeof(*items), rest);
}

/*
 * Appends the intact and the lost items of `batch` to `out`. `c` is the manifest's entry for the
 * batch, and the summaries are taken from `manifest`. Returns false if the entry is malformed.
 */
static bool rebuild_items(struct memory *m, const struct change *c, struct rp_span *manifest,
	struct rp_span batch, struct vector *out)
{
	struct change_items run = *(const struct change_items *)c->body;
	struct rp_span intact = {batch.data, 0};

	run.count = 0;
	for (uint32_t left = item_count(c); left > 0; left--) {
		const struct item_summary *summary = span_take(manifest, sizeof(*summary));
		const uint8_t *item = summary ? span_take(&batch, summary->bytes) : NULL;
		bool is_intact;

		if (!item)
			return false;
		is_intact = rp_queue_hash(item, summary->bytes) == summary->crc;
		run.count += is_intact;
		intact.length += is_intact ? summary->bytes : 0;
		if (run.count > 0 && (!is_intact || left == 1))
			append_items(m, out, *c, CHANGE_ITEMS, &run, intact);
		if (is_intact)
			continue;
		run.first_id += run.count;
		run.count = 1;
		append_items(m, out, *c, CHANGE_LOST, &run,
			(struct rp_span){(const uint8_t *)summary, sizeof(summary->bytes)});
		run.first_id++;
		run.count = 0;
		intact = (struct rp_span){batch.data, 0};
	}
	return batch.length == 0;
}

/* Rebuilds the changes of a group into `out`, if `trailer` ends an intact manifest. */
static bool rebuild_from_manifest(struct memory *m, struct rp_span file,
	const struct change_commit *trailer, struct vector *out)
{
	const uint8_t *body = file.data + trailer->offset + sizeof(struct change);
	struct rp_span manifest = {body, (size_t)((const uint8_t *)trailer - body)};
	struct rp_span damaged = {file.data + trailer->start, trailer->offset - trailer->start};

	if (manifest_checksum(body, trailer) != trailer->chain)
		return false;
	while (manifest.length > 0) {
		const struct change *c = (const void *)manifest.data;
		const uint8_t *original;

		if (manifest.length < sizeof(*c) || c->bytes < sizeof(*c) ||
			c->bytes < repeated_bytes(c) || !span_take(&manifest, repeated_bytes(c)) ||
			!(original = span_take(&damaged, c->bytes)))
			return false;
		if (c->type != CHANGE_ITEMS)
			memcpy(vector_append(m, out, c->bytes), c, c->bytes);
		else if (!rebuild_items(m, c, &manifest,
				 (struct rp_span){original + ITEMS_PREFIX_BYTES,
					 c->bytes - ITEMS_PREFIX_BYTES},
				 out))
			return false;
	}
	changes_sign(out, 0);
	for (struct rp_span rest = vector_span(out); rest.length > 0; change_next(&rest)) {
		if (!change_check(rest))
			return false;
	}
	return damaged.length == 0;
}

/* Copies the changes of a group to `out`, if those changes lead to exactly the body `commit`. */
static bool rebuild_from_changes(struct memory *m, struct rp_span file,
	const struct change_commit *commit, struct vector *out)
{
	const struct change *c;
	size_t length;
	bool matches;

	for (uint64_t at = commit->start;
		at < commit->offset && (c = change_at(file, at)) && c->type != CHANGE_MANIFEST;
		at += c->bytes)
		memcpy(vector_append(m, out, c->bytes), c, c->bytes);
	length = out->length;
	group_commit(m, out, commit->owner, commit->start);
	matches = memcmp(out->data + out->length - sizeof(*commit), commit, sizeof(*commit)) == 0;
	out->length = length;
	return matches;
}

/*
 * Searches damaged bytes for the first group from `from` on that is undamaged or can be rebuilt.
 * The search relies on the owner, which no message can contain.
 */
static bool group_search(struct log_scan *scan, struct rp_span file, uint64_t from, struct group *g)
{
	const struct change_commit *found;

	for (uint64_t at = from + sizeof(struct change); at + sizeof(*found) <= file.length; at++) {
		struct vector out = {0};
		uint64_t end;

		found = memmem(file.data + at,
			file.length - at - (sizeof(*found) - sizeof(scan->owner)), &scan->owner,
			sizeof(scan->owner));
		if (!found)
			break;
		at = (uint64_t)((const uint8_t *)found - file.data);
		end = at + sizeof(*found);
		if (found->start < from || found->start > found->offset ||
			found->offset > at - sizeof(struct change))
			continue;
		if (group_at(file, found->start, g))
			return true;
		if (rebuild_from_manifest(scan->memory, file, found, &out)) {
			end += COMMIT_BYTES;
		} else if (out.length > 0 || found->offset + COMMIT_BYTES != end ||
			   !rebuild_from_changes(scan->memory, file, found, &out)) {
			vector_free(scan->memory, &out);
			continue;
		}
		*g = (struct group){.owner = scan->owner,
			.start = found->start,
			.end = end,
			.changes = vector_span(&out),
			.is_rebuilt = true,
			.rebuilt = out};
		return true;
	}
	return false;
}

/* ---- Scanning ---- */

/* Returns the entry of a file, and inserts an empty entry if necessary. */
static struct scanned_file *scanned(struct log_scan *scan, uint64_t number)
{
	size_t count = scan->files.length / sizeof(struct scanned_file), at = count;
	struct scanned_file *files = (void *)scan->files.data;

	while (at > 0 && files[at - 1].number >= number)
		at--;
	if (at < count && files[at].number == number)
		return &files[at];
	vector_append(scan->memory, &scan->files, sizeof(*files));
	files = (void *)scan->files.data;
	memmove(files + at + 1, files + at, (count - at) * sizeof(*files));
	files[at] = (struct scanned_file){.number = number, .sealed_bytes = UINT64_MAX};
	return &files[at];
}

static size_t group_count(const struct log_scan *scan)
{
	return scan->groups.length / sizeof(struct group);
}

static struct group *group_numbered(const struct log_scan *scan, size_t index)
{
	return (struct group *)scan->groups.data + index;
}

static uint64_t first_file_of(const struct log_scan *scan)
{
	return scan->head ? scan->head->first_file : 1;
}

/* Returns true if the head or a seal says that a group was synced. */
static bool is_covered(struct log_scan *scan, const struct group *g)
{
	uint64_t sealed_bytes = scanned(scan, g->file)->sealed_bytes;

	if (sealed_bytes != UINT64_MAX)
		return g->end <= sealed_bytes;
	return scan->head && scan->head->last_file == g->file && g->end <= scan->head->synced_bytes;
}

/* Counts a group as complete, and notes the group's seals. */
static void group_accept(struct log_scan *scan, struct group *g)
{
	struct scanned_file *f = scanned(scan, g->file);
	struct rp_span rest = g->changes;

	f->valid_bytes += g->end - g->start;
	f->end = g->end;
	f->owner = g->owner;
	f->is_damaged |= g->is_rebuilt || f->valid_bytes != f->end;
	g->is_accepted = true;
	for (const struct change *c; (c = change_next(&rest));) {
		const struct change_seal *seal = (const void *)c->body;

		if (c->type == CHANGE_SEAL && seal->file >= first_file_of(scan) &&
			seal->file < g->file)
			scanned(scan, seal->file)->sealed_bytes = seal->valid_bytes;
	}
}

static void groups_free(struct log_scan *scan, size_t count)
{
	for (size_t i = 0; i < count; i++)
		vector_free(scan->memory, &group_numbered(scan, i)->rebuilt);
	scan->groups.length -= count * sizeof(struct group);
	if (scan->groups.length > 0)
		memmove(scan->groups.data, group_numbered(scan, count), scan->groups.length);
	else
		vector_free(scan->memory, &scan->groups);
}

static bool belongs_to_queue(const struct change *c)
{
	return c->type != CHANGE_SEAL && c->type != CHANGE_COMMIT && c->type != CHANGE_MANIFEST &&
	       c->type != CHANGE_BLOCK;
}

/*
 * A rebuilt group at the end of a file may be a torn write. Such a group waits in log_scan.groups
 * until a later file has a complete group, because the seals of that file decide.
 */
void log_scan_file(struct log_scan *scan, uint64_t number, struct rp_span bytes,
	void (*fn)(void *ctx, const struct change *c), void *ctx)
{
	size_t waiting = group_count(scan), count;
	struct group g = {0};

	if (number < first_file_of(scan) || number > FILE_NUMBER_MAX)
		return;
	scanned(scan, number);
	while (g.end < bytes.length &&
		(group_at(bytes, g.end, &g) || group_search(scan, bytes, g.end, &g))) {
		g.file = number;
		scan->owner = g.owner;
		*(struct group *)vector_append(scan->memory, &scan->groups, sizeof(g)) = g;
	}
	count = group_count(scan) - (g.is_rebuilt && !is_covered(scan, &g));
	if (count == waiting)
		return;
	for (size_t i = waiting; i < count; i++)
		group_accept(scan, group_numbered(scan, i));
	for (size_t i = waiting; i-- > 0;) {
		if (is_covered(scan, group_numbered(scan, i)))
			group_accept(scan, group_numbered(scan, i));
	}
	for (size_t i = 0; i < count; i++) {
		struct rp_span rest = group_numbered(scan, i)->changes;
		const struct change *c;

		while (group_numbered(scan, i)->is_accepted && (c = change_next(&rest))) {
			if (belongs_to_queue(c))
				fn(ctx, c);
		}
	}
	groups_free(scan, count);
}

bool log_scan_end(struct log_scan *scan)
{
	const struct log_head *head = scan->head;
	struct scanned_file *files;
	bool is_last = true;
	/* A new log gets its head before its first file. */
	bool intact = head || scan->files.length == 0;

	groups_free(scan, group_count(scan));
	if (head) {
		scanned(scan, head->first_file);
		scanned(scan, head->last_file);
	}
	files = (void *)scan->files.data;
	for (size_t i = scan->files.length / sizeof(*files); i-- > 0;) {
		struct scanned_file *f = &files[i];
		bool is_whole = f->valid_bytes == f->sealed_bytes;

		if (f->sealed_bytes == UINT64_MAX)
			is_whole = is_last && f->valid_bytes == f->end &&
				   (!head || f->number > head->last_file ||
					   (f->number == head->last_file &&
						   f->end >= head->synced_bytes));
		f->is_damaged |= !is_whole;
		intact &= is_whole;
		is_last &= f->valid_bytes == 0;
	}
	return intact;
}
