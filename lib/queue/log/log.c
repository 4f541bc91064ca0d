/* SPDX-License-Identifier: Apache-2.0 */

/* The segments of a queue's log. See log.h. */

#include <stdlib.h>

#include <base/util/assert.h>
#include <model/name_hash.h>
#include <base/util/cost.h>
#include <queue/log/log.h>

/* The first segment is small, so that a queue with a few messages is cheap. */
#define SEGMENT_BYTES_MIN 512
/* Even the last descriptor of a full-grown segment must be within reach of log_desc.id_delta. */
#define ID_DELTA_MAX (UINT16_MAX - MEMORY_SEGMENT_BYTES / sizeof(struct log_desc))
#define MESSAGE_BYTES_MIN (sizeof(struct rp_message_header) + 1)
/* A segment keeps the optional summaries if they take at most this share of its messages. */
#define SUMMARY_SHARE 64
#define SUMMARY_BYTES_MIN 32
/* The memory of a message with attributes on its ready list or among the delays. */
#define SCHEDULED_BYTES 20
#define NO_SUMMARY UINT16_MAX
/* The array of segments doubles, and gains this many further places. */
#define PLACES_EXTRA 7
/* A segment is compacted if its live messages need at most this share of the segment. */
#define COMPACT_SHARE 4
/* The value of segment.swept that equals no `data_bytes`. */
#define NEVER_SWEPT ((1u << 30) - 1)

_Static_assert(sizeof(struct log_desc) == 24, "every waiting message has a descriptor");

/* ---- Segments ---- */

/* Returns the size of a segment for `count` messages of `bytes` bytes in total. */
static uint32_t size_for(uint32_t count, uint64_t bytes)
{
	const uint64_t align_mask = _Alignof(struct log_desc) - 1;
	uint64_t size = sizeof(struct segment) + bytes + count * sizeof(struct log_desc);

	/* The descriptors are at the end, which must therefore be aligned. */
	return (uint32_t)((size + align_mask) & ~align_mask);
}

/* Returns the size of a growing segment that has space for `bytes` if possible. */
static uint32_t size_class(uint64_t bytes)
{
	uint32_t size = SEGMENT_BYTES_MIN;

	while (size < bytes && size < MEMORY_SEGMENT_BYTES)
		size *= 2;
	return size;
}

static struct segment *segment_new(struct log *log, struct memory *m, uint32_t size, uint64_t id)
{
	struct segment *s = memory_alloc(m, size);

	log->memory_bytes += memory_block_bytes(size);
	*s = (struct segment){.first_id = id, .data = s->bytes, .size = size};
	return s;
}

/* Creates a segment for one message at `data`, which takes over a reference to `buffer`. */
static struct segment *segment_new_shared(struct log *log, struct memory *m, uint64_t id,
	struct rp_buffer *buffer, const uint8_t *data)
{
	struct segment *s = segment_new(log, m, size_for(1, sizeof(buffer)), id);

	memory_charge(m, buffer->size);
	log->memory_bytes += buffer->size;
	memcpy(s->bytes, &buffer, sizeof(buffer));
	s->data = (uint8_t *)data;
	return s;
}

/* Creates a segment that is paged out. Many such segments stay for long, so the size is exact. */
static struct segment *segment_new_paged(
	struct log *log, struct memory *m, uint64_t id, uint32_t count, struct rp_span summaries)
{
	uint32_t size = size_for(count, summaries.length);
	struct segment *s = malloc(size);

	RP_ASSERT(s != NULL);
	memory_charge(m, size);
	log->memory_bytes += size;
	log->pager->index_bytes += size;
	*s = (struct segment){.first_id = id, .size = size};
	rp_span_write(s->bytes, summaries);
	return s;
}

/* Returns the memory of a segment with resident messages. */
static uint64_t segment_memory_bytes(struct segment *s)
{
	const struct rp_buffer *buffer = log_buffer(&(struct log_ref){s});

	return memory_block_bytes(s->size) + (buffer ? buffer->size : 0);
}

/* Makes the account pay for no more of a segment in memory than `index_bytes`. */
static void segment_cache(
	struct log *log, struct memory *m, struct segment *s, uint64_t index_bytes)
{
	uint64_t bytes = segment_memory_bytes(s);

	RP_ASSERT(s->cached_bytes == 0);
	if (bytes <= index_bytes)
		return;
	s->cached_bytes = (uint32_t)(bytes - index_bytes);
	memory_charge(m, -(int64_t)s->cached_bytes);
	m->allocator->evictable_bytes += s->cached_bytes;
	log->memory_bytes -= s->cached_bytes;
	log->pager->index_bytes += index_bytes;
}

void log_uncache(struct log *log, struct memory *m, struct segment *s)
{
	if (s->cached_bytes == 0)
		return;
	memory_charge(m, s->cached_bytes);
	m->allocator->evictable_bytes -= s->cached_bytes;
	log->memory_bytes += s->cached_bytes;
	log->pager->index_bytes -= segment_memory_bytes(s) - s->cached_bytes;
	s->cached_bytes = 0;
}

/* Frees a segment, and refunds the memory. */
static void segment_free(struct log *log, struct memory *m, struct segment *s)
{
	struct rp_buffer *buffer = log_buffer(&(struct log_ref){s});

	/* The segment is paged out, and comes from segment_new_paged(). */
	if (!s->data) {
		memory_charge(m, -(int64_t)s->size);
		log->memory_bytes -= s->size;
		log->pager->index_bytes -= s->size;
		free(s);
		return;
	}
	if (s->cached_bytes > 0)
		log_uncache(log, m, s);
	if (buffer) {
		memory_charge(m, -(int64_t)buffer->size);
		log->memory_bytes -= buffer->size;
		rp_buffer_put(buffer);
	}
	log->memory_bytes -= memory_block_bytes(s->size);
	memory_free(m, s, s->size);
}

/* Returns true if messages may be added to a segment, or moved in the segment. */
static bool segment_is_open(const struct segment *s)
{
	return s->data == s->bytes && !s->block;
}

/* Returns true if the log's next messages may be added to a segment. */
static bool segment_takes_new(const struct log *log, const struct segment *s)
{
	return segment_is_open(s) && s->is_transient == log->adds_transient;
}

/* Adds a descriptor for a message of `bytes` bytes. The caller places the message. */
static void segment_add(struct segment *s, struct log_desc desc, uint64_t id, uint32_t bytes)
{
	if (s->count == 0)
		s->first_id = id;
	desc.offset = (uint16_t)s->data_bytes;
	desc.id_delta = (uint16_t)(id - s->first_id);
	*segment_desc(s, s->count) = desc;
	s->count++;
	s->data_bytes += bytes;
	if (desc_mark(&desc) > 0)
		s->is_marked = true;
	if (desc.state == DESC_KEPT)
		s->kept++;
	if (desc.state != DESC_SETTLED) {
		s->live++;
		s->live_bytes += bytes;
	}
}

/* The descriptors of a segment from `first` up to `end`. */
struct part {
	struct segment *segment;
	uint32_t first, end;
};

#define foreach_desc(r, part) \
	for (struct log_ref r = {(part).segment, 0, (part).first}; r.index < (part).end; r.index++)

static struct part whole(struct segment *s)
{
	return (struct part){s, /* first= */ 0, s->count};
}

static uint32_t part_count(struct part part)
{
	return part.end - part.first;
}

/* Returns the encoded size of a part's messages. A zeroed part has none. */
static uint32_t part_bytes(struct part part)
{
	if (!part.segment)
		return 0;
	return log_size(
		&(struct log_ref){part.segment, /* position= */ 0, part.first}, part_count(part));
}

/* Adds the descriptors of a part to a segment, and the messages too if both are in memory. */
static void segment_add_part(struct segment *s, struct part part, bool with_settled)
{
	foreach_desc (r, part) {
		if (!with_settled && log_desc(&r)->state == DESC_SETTLED)
			continue;
		if (s->data && r.segment->data)
			rp_span_write(s->data + s->data_bytes, log_bytes(&r, 1));
		segment_add(s, *log_desc(&r), log_id(&r), log_size(&r, 1));
	}
}

/* ---- The array of segments ---- */

static void places_move(struct log *log, uint32_t to, uint32_t from, uint32_t count)
{
	memmove(log->segments + to, log->segments + from, count * sizeof(log->segments[0]));
	memmove(log_first_ids(log) + to, log_first_ids(log) + from, count * sizeof(uint64_t));
	memmove(log_unready_flags(log) + to, log_unready_flags(log) + from, count);
}

static void places_free(struct log *log, struct memory *m)
{
	if (log->segments)
		memory_free(m, log->segments - log->front, log->capacity * LOG_PLACE_BYTES);
}

/* Moves the array to a larger block, which has no unused places at its front. */
static void places_grow(struct log *log, struct memory *m)
{
	struct log old = *log;

	log->front = 0;
	log->capacity = 2 * log->count + PLACES_EXTRA;
	log->segments = memory_alloc(m, log->capacity * LOG_PLACE_BYTES);
	if (old.count > 0) {
		memcpy(log->segments, old.segments, old.count * sizeof(old.segments[0]));
		memcpy(log_first_ids(log), log_first_ids(&old), old.count * sizeof(uint64_t));
		memcpy(log_unready_flags(log), log_unready_flags(&old), old.count);
	}
	places_free(&old, m);
}

static void place_set(struct log *log, uint32_t position, struct segment *s)
{
	log->segments[position] = s;
	log_first_ids(log)[position] = s->first_id;
}

/* Adds a segment to the log at `position`. The caller updates the log's totals. */
static void segment_insert(struct log *log, struct memory *m, uint32_t position, struct segment *s)
{
	RP_ASSERT(position <= log->count);
	if (log->front + log->count == log->capacity)
		places_grow(log, m);
	places_move(log, position + 1, position, log->count - position);
	log->count++;
	place_set(log, position, s);
	/* The previous segment may have been the last one. */
	if (position > 0)
		place_set(log, position - 1, log->segments[position - 1]);
	log_unready_flags(log)[position] = 0;
	/* The cursor of log_compact() stays with the segment that it points to. */
	if (position < log->compacted)
		log->compacted++;
}

/*
 * Frees a segment and closes the gap. The caller updates the log's totals. The shorter side of the
 * array moves, since a queue mostly loses its oldest segment.
 */
static void segment_remove(struct log *log, struct memory *m, uint32_t position)
{
	RP_ASSERT(position < log->count);
	segment_free(log, m, log->segments[position]);
	log->count--;
	/* The cursor of log_compact() stays with the segment that it points to. */
	if (position < log->compacted)
		log->compacted--;
	if (position < log->count / 2) {
		places_move(log, 1, 0, position);
		log->segments++;
		log->front++;
	} else {
		places_move(log, position, position + 1, log->count - position);
	}
	/* The last segment receives new messages, and must never be skipped. */
	if (log->count > 0)
		log_unready_flags(log)[log->count - 1] = 0;
	log->hint = position < log->count ? position : 0;
}

/* Frees a segment, and gives its place and its block to `s`. */
static void segment_replace(struct log *log, struct memory *m, uint32_t position, struct segment *s)
{
	s->block = log->segments[position]->block;
	s->is_transient = log->segments[position]->is_transient;
	segment_free(log, m, log->segments[position]);
	place_set(log, position, s);
}

/* Moves the live messages of a segment to a new allocation. */
static void segment_resize(struct log *log, struct memory *m, uint32_t position, uint32_t size)
{
	struct segment *s = segment_new(log, m, size, log->segments[position]->first_id);

	segment_add_part(s, whole(log->segments[position]), /* with_settled= */ false);
	segment_replace(log, m, position, s);
}

/* Returns the number of segments whose first id is at most `id`. */
static uint32_t position_after_id(const struct log *log, uint64_t id)
{
	const uint64_t *first_ids;
	uint32_t low = 0;

	if (log->count == 0 || log->segments[log->count - 1]->first_id <= id)
		return log->count;
	first_ids = log_first_ids(log);
	/* The result is one of `left` numbers from `low`. The loop has no branch to mispredict. */
	for (uint32_t left = log->count; left > 1; left -= left / 2)
		low += first_ids[low + left / 2 - 1] <= id ? left / 2 : 0;
	return low;
}

/* ---- Adding messages ---- */

/*
 * Copies messages of `batch` to an open segment, and returns their size. One call copies less than
 * RP_BUFFER_BYTES_MIN, so the loop needs no test for a large message.
 */
static uint32_t segment_fill(
	struct segment *s, uint64_t first_id, struct rp_span batch, uint64_t born_ns)
{
	uint32_t space = s->size - size_for(s->count, 0) - s->data_bytes, taken = 0, count = 0;
	struct log_desc *desc = segment_desc(s, s->count);
	uint64_t delta;

	if (s->count == 0)
		s->first_id = first_id;
	delta = first_id - s->first_id;
	/* After a large gap, the ids would not fit the 16 bits of log_desc.id_delta. */
	if (delta > ID_DELTA_MAX)
		return 0;
	space = RP_MIN(space, RP_BUFFER_BYTES_MIN - 1 + (uint32_t)sizeof(*desc));
	for (; taken < batch.length; delta++) {
		uint32_t bytes = (uint32_t)rp_message_bytes(batch.data + taken);

		if (bytes + sizeof(*desc) > space)
			break;
		/* The state is 0, which is DESC_READY. Descriptors grow down from the end. */
		*desc = (struct log_desc){.born_ns = born_ns,
			.offset = (uint16_t)(s->data_bytes + taken),
			.id_delta = (uint16_t)delta};
		desc--;
		space -= bytes + (uint32_t)sizeof(*desc);
		taken += bytes;
		count++;
	}
	memcpy(s->data + s->data_bytes, batch.data, taken);
	s->data_bytes += taken;
	s->live_bytes += taken;
	s->count += count;
	s->live += count;
	return taken;
}

/*
 * Makes space for the small message `id` before `position`, and returns the position after the
 * segment with that space.
 *
 * The size of a new segment follows the size of the live messages, so a queue that keeps up has
 * small segments even if the queue is never empty. A segment of a queue on disk starts small and
 * grows, because a checkpoint may close the segment at any time.
 */
static uint32_t log_extend(
	struct log *log, struct memory *m, uint32_t position, uint64_t id, size_t batch_bytes)
{
	const struct segment *previous = position > 0 ? log->segments[position - 1] : NULL;
	uint64_t wanted = size_for(1, 0) + 2 * batch_bytes;
	struct segment *added;

	if (!log->pager) {
		wanted = RP_MAX(wanted, 2 * (log->bytes + log->live * sizeof(struct log_desc)));
	} else if (previous && segment_takes_new(log, previous)) {
		bool can_grow = previous->size <= MEMORY_SEGMENT_BYTES / 2 &&
				id - previous->first_id <= ID_DELTA_MAX;

		wanted += 2 * size_for(previous->live, previous->live_bytes);
		if (can_grow) {
			segment_resize(log, m, position - 1, size_class(wanted));
			return position;
		}
	}
	added = segment_new(log, m, size_class(wanted), id);
	added->is_transient = log->adds_transient;
	segment_insert(log, m, position, added);
	return position + 1;
}

/* Copies as many messages as fit to an open segment, and advances `*id` and `*batch` past them. */
static void log_fill(
	struct log *log, struct segment *s, uint64_t *id, struct rp_span *batch, uint64_t born_ns)
{
	uint32_t count_before = s->count;
	uint32_t bytes = segment_fill(s, *id, *batch, born_ns);
	uint32_t count = s->count - count_before;

	log->live += count;
	*id += count;
	*batch = (struct rp_span){batch->data + bytes, batch->length - bytes};
}

/* Gives a large message a segment of its own at `position`. */
static void log_add_large(struct log *log, struct memory *m, uint32_t position, uint64_t id,
	struct rp_span message, uint64_t born_ns)
{
	struct rp_buffer *buffer =
		rp_buffer_share(m->allocator->pool, m->allocator->input, &message);
	struct segment *s = segment_new_shared(log, m, id, buffer, message.data);

	s->is_transient = log->adds_transient;
	segment_add(s, (struct log_desc){.born_ns = born_ns}, id, (uint32_t)message.length);
	segment_insert(log, m, position, s);
	log->live++;
}

/*
 * Adds a batch with consecutive ids before the segment at `position`. Each round either fills the
 * preceding segment, or makes space for the next message. The caller updates `log->bytes`.
 */
static void log_add(struct log *log, struct memory *m, uint32_t position, uint64_t id,
	struct rp_span batch, uint64_t born_ns)
{
	while (batch.length > 0) {
		struct segment *previous = position > 0 ? log->segments[position - 1] : NULL;
		struct rp_span first = {batch.data, rp_message_bytes(batch.data)};
		uint64_t first_id = id;

		if (previous && segment_takes_new(log, previous))
			log_fill(log, previous, &id, &batch, born_ns);
		if (id != first_id)
			continue;
		/* The first message has found no space. */
		if (previous && previous->count == 0) {
			/* An empty segment must not remain in front of a new one. */
			position--;
			segment_remove(log, m, position);
		} else if (first.length < RP_BUFFER_BYTES_MIN) {
			position = log_extend(log, m, position, id, batch.length);
		} else {
			log_add_large(log, m, position, id, first, born_ns);
			position++;
			id++;
			batch = (struct rp_span){
				batch.data + first.length, batch.length - first.length};
		}
	}
}

void log_append(struct log *log, struct memory *m, uint64_t first_id, struct rp_span batch,
	uint64_t born_ns)
{
	struct segment *last = log->count > 0 ? log->segments[log->count - 1] : NULL;

	log->bytes += batch.length;
	/* Most batches fit the last segment. */
	if (last && segment_takes_new(log, last))
		log_fill(log, last, &first_id, &batch, born_ns);
	if (batch.length > 0)
		log_add(log, m, log->count, first_id, batch, born_ns);
}

void log_set_adds_transient(struct log *log, struct memory *m, bool adds_transient)
{
	if (log->adds_transient == adds_transient)
		return;
	log->adds_transient = adds_transient;
	/* The segment before an empty one may have space for the other kind of message. */
	if (log->count > 0 && log->segments[log->count - 1]->count == 0)
		segment_remove(log, m, log->count - 1);
}

void log_insert(struct log *log, struct memory *m, uint64_t first_id, struct rp_span batch,
	uint64_t born_ns)
{
	log->bytes += batch.length;
	log_add(log, m, position_after_id(log, first_id), first_id, batch, born_ns);
}

/* ---- Finding messages ---- */

/*
 * Returns the index of the first descriptor whose id is at least `id`, or the number
 * of descriptors.
 */
static uint32_t segment_search(const struct segment *s, uint64_t id)
{
	uint64_t delta = id > s->first_id ? id - s->first_id : 0;
	uint32_t low = 0, high = s->count;

	/* Without a gap in the ids, the difference is the index. */
	if (delta < s->count && segment_desc(s, (uint32_t)delta)->id_delta == delta)
		return (uint32_t)delta;
	while (low < high) {
		uint32_t middle = (low + high) / 2;

		if (segment_desc(s, middle)->id_delta < delta)
			low = middle + 1;
		else
			high = middle;
	}
	return low;
}

bool log_seek(struct log *log, uint64_t id, struct log_ref *r)
{
	uint32_t after = position_after_id(log, id);

	/* The id may lie in the gap after its segment, and the next segment then has the result. */
	for (uint32_t position = after > 0 ? after - 1 : 0; position < log->count; position++) {
		struct segment *s = log->segments[position];

		*r = (struct log_ref){s, position, segment_search(s, id)};
		if (r->index < s->count) {
			log->hint = position;
			return true;
		}
	}
	return false;
}

/* Skips whole segments, because a message that comes back makes the next search start again. */
bool log_next_ready(struct log *log, struct log_ref *r)
{
	uint8_t *unready = log_unready_flags(log);

	for (;;) {
		bool covers_segment = r->index == 0;
		uint32_t next = r->position + 1;
		const uint8_t *candidate;

		log_pass_outcomes(r);
		for (; r->index < r->segment->count; r->index++) {
			if (log_desc(r)->state == DESC_READY)
				return true;
		}
		if (next == log->count)
			return false;
		/* Only a scan from the segment's start proves that no message in it is ready. */
		if (covers_segment)
			unready[r->position] = 1;
		/* The search succeeds, because the last segment is never flagged. */
		candidate = memchr(unready + next, 0, log->count - next);
		r->position = (uint32_t)(candidate - unready);
		r->segment = log->segments[r->position];
		r->index = 0;
	}
}

void log_set_ready(struct log *log, const struct log_ref *r)
{
	if (log_desc(r)->state == DESC_KEPT)
		r->segment->kept--;
	desc_set_state(log_desc(r), DESC_READY);
	log_desc(r)->owner = NULL;
	log_desc(r)->has_wait = false;
	log_unready_flags(log)[r->position] = 0;
}

void log_store_mark(struct log *log, const struct log_ref *r, struct mark mark)
{
	/* The descriptor may still have the state that an earlier dispatcher has left. */
	log_set_ready(log, r);
	log_mark(r, mark.word);
	log_desc(r)->wait = mark.wait;
	log_desc(r)->has_wait = mark.wait.bits != 0;
}

void log_keep(const struct log_ref *r, uint64_t until_ns)
{
	struct log_desc *desc = log_desc(r);

	if (desc->state != DESC_KEPT)
		r->segment->kept++;
	desc_set_state(desc, DESC_KEPT);
	desc_set_mark(desc, 0);
	desc->until_ns = until_ns;
}

/* ---- Removing messages ---- */

/*
 * Takes the outcomes among `count` messages that are about to settle out of their segment's count.
 */
static void uncount_kept(const struct log_ref *r, uint32_t count)
{
	for (uint32_t i = 0; i < count; i++) {
		if (segment_desc(r->segment, r->index + i)->state == DESC_KEPT)
			r->segment->kept--;
	}
}

/*
 * Returns true if a segment stays after its last message has settled. The last segment is reused,
 * since a queue that keeps up empties that segment constantly.
 */
static bool segment_is_reused(const struct log *log, uint32_t position)
{
	const struct segment *s = log->segments[position];

	return position + 1 == log->count && s->size <= MEMORY_SEGMENT_BYTES && s->data == s->bytes;
}

void log_settle(struct log *log, struct memory *m, const struct log_ref *r, uint32_t count)
{
	uint32_t bytes = log_size(r, count);
	struct segment *s = r->segment;

	RP_ASSERT(count <= s->live);
	if (s->kept > 0)
		uncount_kept(r, count);
	log->live -= count;
	log->bytes -= bytes;
	s->live -= count;
	s->live_bytes -= bytes;
	/*
	 * While other messages are live, the settled ones keep their space. Writing `word` also
	 * clears their delivery counts and flags.
	 */
	if (s->live > 0) {
		for (uint32_t i = 0; i < count; i++)
			segment_desc(s, r->index + i)->word = DESC_SETTLED;
	} else if (!segment_is_reused(log, r->position)) {
		segment_remove(log, m, r->position);
	} else {
		/* The segment starts afresh, and log_compact() sees it as being in use. */
		s->count = s->data_bytes = 0;
		s->swept = NEVER_SWEPT;
		s->is_marked = false;
	}
}

void log_remove(struct log *log, struct memory *m, uint32_t position)
{
	log->live -= log->segments[position]->live;
	log->bytes -= log->segments[position]->live_bytes;
	segment_remove(log, m, position);
}

void log_shrink(struct log *log, struct memory *m, uint32_t position)
{
	const struct segment *s = log->segments[position];

	segment_resize(log, m, position, size_for(s->live, s->live_bytes));
}

/* Returns true if a segment is empty, or would be much smaller without its settled messages. */
static bool segment_is_sparse(const struct segment *s)
{
	if (s->live == 0)
		return true;
	if (s->size <= SEGMENT_BYTES_MIN || !segment_is_open(s))
		return false;
	return size_for(s->live, s->live_bytes) <= s->size / COMPACT_SHARE;
}

bool log_compact(struct log *log, struct memory *m, int64_t *work_left)
{
	bool starts_pass = log->compacted == 0;

	if (starts_pass)
		log->shrinkable = false;
	while (log->compacted < log->count) {
		uint32_t position = log->compacted;
		struct segment *s = log->segments[position];

		if (*work_left <= 0)
			return false;
		*work_left -= RP_COST_STEP;
		log->compacted++;
		if (!segment_is_sparse(s))
			continue;
		if (s->swept != s->data_bytes) {
			/* The segment has grown since the last pass, and may still be in use. */
			s->swept = s->data_bytes;
			log->shrinkable = true;
		} else if (s->live > 0) {
			*work_left -=
				rp_cost_copy(s->size + s->live_bytes) + s->count * RP_COST_STEP;
			log_shrink(log, m, position);
		} else {
			segment_remove(log, m, position);
		}
	}
	log->compacted = 0;
	if (log->count == 0)
		log_free(log, m);
	return true;
}

bool log_discard(struct log *log, struct memory *m, int64_t *work_left)
{
	log_forget_owner(log);
	log->live = log->bytes = log->hint = 0;
	while (log->count > 0) {
		if (*work_left <= 0)
			return false;
		*work_left -=
			RP_COST_STEP + rp_cost_copy(log->segments[log->count - 1]->data_bytes);
		segment_remove(log, m, log->count - 1);
	}
	log_free(log, m);
	return true;
}

void log_forget_owner(struct log *log)
{
	if (log->former_owner)
		*log->former_owner = NULL;
	log->former_owner = NULL;
}

void log_free(struct log *log, struct memory *m)
{
	log_forget_owner(log);
	for (uint32_t i = 0; i < log->count; i++)
		segment_free(log, m, log->segments[i]);
	places_free(log, m);
	*log = (struct log){.pager = log->pager};
}

/* ---- Summaries ---- */

/*
 * The summaries of a segment consist of a 16-bit position for each descriptor, and of the distinct
 * summaries at those positions. A summary is encoded as a message without a value, and its
 * `value_bytes` is the size of the message apart from the body.
 */

/* Stands in for the summary of a plain message with attributes, and has the form of no message. */
struct RP_PACKED kept_schedule {
	uint32_t delay_ms;
	uint16_t digest_high;
	uint8_t key_bytes; /* Always 0. */
	uint8_t priority;
	uint32_t digest_low;
};

_Static_assert(
	offsetof(struct kept_schedule, key_bytes) == offsetof(struct rp_message_header, key_bytes),
	"the key's length tells a schedule from a summary");

/* Returns the summary or the schedule of a descriptor, or NULL. */
static const struct kept_schedule *summary_find(
	const uint8_t *summaries, uint32_t count, uint32_t index)
{
	uint16_t position;

	memcpy(&position, summaries + index * sizeof(position), sizeof(position));
	if (position == NO_SUMMARY)
		return NULL;
	return (const void *)(summaries + count * sizeof(position) + position);
}

/* Decodes the summary of a message of `message_bytes`. The key is empty if there is no summary. */
static struct rp_message summary_read(
	const uint8_t *summaries, uint32_t count, uint32_t index, uint32_t message_bytes)
{
	const struct kept_schedule *kept = summary_find(summaries, count, index);
	struct rp_message m = {0};

	if (kept && kept->key_bytes > 0) {
		m = rp_message_read((const uint8_t *)kept);
		/* The stored `value_bytes` is the size of everything but the body. */
		m.value = (struct rp_span){NULL, message_bytes - m.value.length};
	}
	return m;
}

struct rp_message log_kept_summary(const struct log_ref *r)
{
	return summary_read(r->segment->bytes, r->segment->count, r->index, log_size(r, 1));
}

uint8_t log_schedule(const struct log_ref *r, struct rp_schedule *out)
{
	const struct segment *s = r->segment;
	const struct kept_schedule *kept =
		s->data ? NULL : summary_find(s->bytes, s->count, r->index);
	struct rp_message m;

	if (kept && kept->key_bytes == 0) {
		*out = (struct rp_schedule){kept->delay_ms, kept->priority,
			(uint64_t)kept->digest_high << 32 | kept->digest_low};
		return RP_MESSAGE_ATTRIBUTES;
	}
	m = log_summary(r);
	*out = rp_schedule_of(&m);
	return m.flags & (RP_MESSAGE_JOB | RP_MESSAGE_ATTRIBUTES);
}

/* Appends the schedule of a live message, unless the message has no attributes. */
static void schedule_append(struct memory *m, struct vector *out, const struct log_ref *r)
{
	struct rp_schedule schedule;
	struct kept_schedule *kept;

	if (!log_schedule(r, &schedule))
		return;
	kept = vector_append(m, out, sizeof(*kept));
	*kept = (struct kept_schedule){
		.delay_ms = schedule.delay_ms,
		.digest_high = (uint16_t)(schedule.group_digest >> 32),
		.priority = schedule.priority,
		.digest_low = (uint32_t)schedule.group_digest,
	};
}

/* Appends a message of `message_bytes` without the value and the headers. */
static void summary_append(
	struct memory *m, struct vector *out, struct rp_message summary, uint32_t message_bytes)
{
	uint32_t body_bytes = (uint32_t)rp_message_body(&summary).length;
	uint8_t dropped_flags = RP_MESSAGE_HEADERS | RP_MESSAGE_ENCODED;
	struct rp_message_header *header;
	struct rp_fields f;

	/* The headers end the fields. Without a job or attributes, the fields have nothing else. */
	if ((summary.flags & (RP_MESSAGE_JOB | RP_MESSAGE_ATTRIBUTES)) &&
		rp_fields_read(&f, &summary)) {
		summary.fields.length -= f.headers.length;
		/* The mark of an idempotent job stays, as the only header. */
		if (f.is_idempotent)
			dropped_flags = RP_MESSAGE_ENCODED;
	} else {
		summary.fields.length = 0;
	}
	summary.flags &= ~dropped_flags;
	summary.value.length = 0;
	header = vector_append(m, out, rp_message_size(&summary));
	rp_message_write((uint8_t *)header, &summary);
	/*
	 * From this size, summary_read() works out the length of the body. Unlike that length, the
	 * size is often equal for many messages, which can then share one summary.
	 */
	header->value_bytes = message_bytes - body_bytes;
}

/* Returns true if the engine reads the message's summary without being able to wait for a file. */
static bool summary_is_required(const struct log_desc *desc, const struct rp_message *summary)
{
	if ((summary->flags & RP_MESSAGE_JOB) || rp_flags_have_task(summary->flags))
		return true;
	return desc->state == DESC_ASSIGNED || desc->state == DESC_ENTRY || desc->keeps_summary;
}

/* One attempt to encode the summaries of a segment. The offsets refer to `out`. */
struct summary_writer {
	struct memory *memory;
	struct vector *out;
	bool with_optional;
	size_t position_at;  /* The offset of the next message's position. */
	size_t summaries_at; /* The offset of the first summary, from which the positions count. */
	int64_t allowed_bytes; /* The memory that further optional summaries may take. */
	uint16_t recent[128];  /* The positions of earlier summaries, by their hash. */
};

/*
 * Returns the position for the summary that has just been appended at `at`. Many messages have the
 * same key, so a copy of a recent summary is removed again.
 */
static uint16_t summary_share(struct summary_writer *w, size_t at)
{
	const uint8_t *summaries = w->out->data + w->summaries_at, *added = w->out->data + at;
	size_t bytes = w->out->length - at;
	uint16_t *recent = &w->recent[rp_queue_hash(added, bytes) % RP_ARRAY_SIZE(w->recent)];

	if (added > summaries && memcmp(summaries + *recent, added, bytes) == 0)
		w->out->length = at;
	else
		*recent = (uint16_t)(added - summaries);
	return *recent;
}

/* Writes the summary of a message, or else its schedule if the message has attributes. */
static void summary_write(struct summary_writer *w, const struct log_ref *r)
{
	size_t at = w->out->length;
	struct rp_message summary;
	bool is_required, is_kept;
	uint16_t position;

	if (log_desc(r)->state == DESC_SETTLED)
		return;
	summary = log_summary(r);
	is_required = summary_is_required(log_desc(r), &summary);
	/* A segment that is paged out may have dropped the summary already. */
	is_kept = summary.key.length > 0 && (is_required || w->with_optional);
	if (is_kept)
		summary_append(w->memory, w->out, summary, log_size(r, 1));
	else
		schedule_append(w->memory, w->out, r);
	/* The message has neither a summary nor a schedule, and keeps NO_SUMMARY. */
	if (w->out->length == at)
		return;
	position = summary_share(w, at);
	memcpy(w->out->data + w->position_at, &position, sizeof(position));
	if (!is_kept || is_required || w->out->length == at)
		return;
	/* An optional summary has taken memory of its own. */
	w->allowed_bytes -= (int64_t)(w->out->length - at);
	if (summary.flags & RP_MESSAGE_ATTRIBUTES)
		w->allowed_bytes -= SCHEDULED_BYTES;
}

/* Encodes the summaries of two parts. Returns false if the optional ones exceed their share. */
static bool summaries_try(
	struct memory *m, struct vector *out, const struct part parts[2], bool with_optional)
{
	size_t table_bytes = (part_count(parts[0]) + part_count(parts[1])) * sizeof(uint16_t);
	struct summary_writer w = {
		.memory = m,
		.out = out,
		.with_optional = with_optional,
		.position_at = out->length,
		.summaries_at = out->length + table_bytes,
		.allowed_bytes = SUMMARY_BYTES_MIN + part_bytes(parts[0]) / SUMMARY_SHARE +
				 part_bytes(parts[1]) / SUMMARY_SHARE,
	};

	/* Every position starts as NO_SUMMARY. */
	memset(vector_append(m, out, table_bytes), 0xff, table_bytes);
	for (unsigned i = 0; i < 2; i++) {
		foreach_desc (r, parts[i]) {
			summary_write(&w, &r);
			w.position_at += sizeof(uint16_t);
			if (w.allowed_bytes < 0)
				return false;
		}
	}
	return true;
}

/*
 * Encodes the summaries of two parts: all summaries if those are small, and otherwise only the
 * required summaries.
 */
static void summaries_append(struct memory *m, struct vector *out, const struct part parts[2])
{
	size_t length = out->length;
	bool fits = summaries_try(m, out, parts, /* with_optional= */ true);

	if (fits)
		return;
	out->length = length;
	summaries_try(m, out, parts, /* with_optional= */ false);
}

/* ---- Paging ---- */

/*
 * Returns a new segment that is paged out, with the descriptors and summaries of two consecutive
 * parts. The second part may be empty. The caller puts the segment into the log.
 */
static struct segment *segment_index(
	struct log *log, struct memory *m, struct part first, struct part second)
{
	struct vector summaries = {0};
	struct segment *s;

	summaries_append(m, &summaries, (struct part[]){first, second});
	s = segment_new_paged(log, m, 0, part_count(first) + part_count(second),
		(struct rp_span){summaries.data, summaries.length});
	vector_free(m, &summaries);
	segment_add_part(s, first, /* with_settled= */ true);
	segment_add_part(s, second, /* with_settled= */ true);
	return s;
}

/* Returns a new segment with the messages of a part, paged out if the part is. */
static struct segment *segment_copy(struct log *log, struct memory *m, struct part part)
{
	struct segment *s;

	if (!part.segment->data)
		return segment_index(log, m, part, (struct part){0});
	s = segment_new(log, m, size_for(part_count(part), part_bytes(part)), 0);
	segment_add_part(s, part, /* with_settled= */ true);
	return s;
}

void log_split(struct log *log, struct memory *m, const struct log_ref *r)
{
	struct segment *s = r->segment;

	segment_insert(log, m, r->position + 1,
		segment_copy(log, m, (struct part){s, r->index, s->count}));
	segment_replace(log, m, r->position,
		segment_copy(log, m, (struct part){s, /* first= */ 0, r->index}));
}

void log_cache(struct log *log, struct memory *m, struct segment *s)
{
	struct vector summaries = {0};
	uint32_t index_bytes;

	summaries_append(m, &summaries, (struct part[]){whole(s), {0}});
	index_bytes = size_for(s->count, summaries.length);
	vector_free(m, &summaries);
	segment_cache(log, m, s, index_bytes);
}

void log_page_out(struct log *log, struct memory *m, uint32_t position)
{
	segment_replace(log, m, position,
		segment_index(log, m, whole(log->segments[position]), (struct part){0}));
}

void log_page_in(struct log *log, struct memory *m, uint32_t position)
{
	struct segment *old = log->segments[position], *s;
	uint32_t size = size_for(old->count, old->data_bytes);

	/* The allocator caches full-grown segments. */
	if (size > MEMORY_SEGMENT_BYTES * 3 / 4)
		size = RP_MAX(size, (uint32_t)MEMORY_SEGMENT_BYTES);
	s = segment_new(log, m, size, 0);
	/* The old segment has no messages, so this copies only the descriptors. */
	segment_add_part(s, whole(old), /* with_settled= */ true);
	segment_cache(log, m, s, old->size);
	segment_replace(log, m, position, s);
}

void log_page_in_large(struct log *log, struct memory *m, uint32_t position,
	struct rp_buffer *buffer, const uint8_t *message)
{
	struct segment *s = segment_new_shared(log, m, 0, buffer, message);

	segment_add_part(s, whole(log->segments[position]), /* with_settled= */ true);
	segment_cache(log, m, s, log->segments[position]->size);
	segment_replace(log, m, position, s);
}

bool log_join(struct log *log, struct memory *m, uint32_t position)
{
	struct segment *a = log->segments[position], *b = log->segments[position + 1];
	uint32_t size = size_for(a->count + b->count, (uint64_t)a->data_bytes + b->data_bytes);
	uint64_t last_id = b->first_id + segment_desc(b, b->count - 1)->id_delta;

	/* The offsets and the differences of the ids have 16 bits. */
	if (size > MEMORY_SEGMENT_BYTES || last_id - a->first_id > UINT16_MAX)
		return false;
	segment_replace(log, m, position, segment_index(log, m, whole(a), whole(b)));
	/* The flag described only the first of the two segments. */
	log_unready_flags(log)[position] = 0;
	segment_remove(log, m, position + 1);
	return true;
}

/* ---- The index of a segment in a file ---- */

#define INDEX_SETTLED UINT32_MAX

/* The descriptors are followed by the summaries. */
struct RP_PACKED index_header {
	uint64_t first_id;
	uint32_t count, data_bytes;
	struct RP_PACKED index_desc {
		uint64_t wall_ns;
		uint32_t mark; /* INDEX_SETTLED for a message that has left the queue. */
		uint16_t offset, id_delta;
	} descs[];
};

static struct index_header *index_start(
	struct memory *m, struct vector *out, uint64_t id, uint32_t count, uint32_t data_bytes)
{
	struct index_header *h = vector_append(m, out, sizeof(*h) + count * sizeof(h->descs[0]));

	*h = (struct index_header){id, count, data_bytes};
	return h;
}

void log_index_write(
	struct segment *s, int64_t wall_offset_ns, struct memory *m, struct vector *out)
{
	struct index_header *h = index_start(m, out, s->first_id, s->count, s->data_bytes);

	for (uint32_t i = 0; i < s->count; i++) {
		const struct log_desc *desc = segment_desc(s, i);

		h->descs[i] = (struct index_desc){desc->born_ns + (uint64_t)wall_offset_ns,
			desc->state == DESC_SETTLED ? INDEX_SETTLED : desc_mark(desc), desc->offset,
			desc->id_delta};
	}
	summaries_append(m, out, (struct part[]){whole(s), {0}});
}

void log_index_write_one(uint64_t id, uint32_t bytes, uint64_t wall_ns, uint32_t mark,
	struct memory *m, struct vector *out)
{
	index_start(m, out, id, 1, bytes)->descs[0] =
		(struct index_desc){wall_ns, RP_MIN(mark, INDEX_SETTLED - 1)};
	memset(vector_append(m, out, sizeof(uint16_t)), 0xff, sizeof(uint16_t));
}

/* Returns the offset after message `i`. */
static uint32_t index_end(const struct index_header *h, uint32_t i)
{
	return i + 1 < h->count ? h->descs[i + 1].offset : h->data_bytes;
}

/* Checks a kept schedule of which `available_bytes` are readable. */
static bool schedule_is_valid(const struct kept_schedule *kept, size_t available_bytes)
{
	if (available_bytes < sizeof(*kept))
		return false;
	return kept->priority <= RP_PROCESS_PRIORITY_MAX || kept->priority == RP_PRIORITY_DEFAULT;
}

/* Checks the summary or schedule of message `i` of `count`, whose size is `message_bytes`. */
static bool summary_is_valid(
	struct rp_span summaries, uint32_t count, uint32_t i, uint32_t message_bytes)
{
	const struct rp_message_header *h;
	size_t at, summary_bytes;
	struct rp_message m;
	struct rp_fields f;
	uint16_t position;

	memcpy(&position, summaries.data + i * sizeof(position), sizeof(position));
	if (position == NO_SUMMARY)
		return true;
	at = count * sizeof(position) + position;
	if (at + sizeof(*h) > summaries.length)
		return false;
	h = (const void *)(summaries.data + at);
	/* A summary always has a key, so this is a struct kept_schedule. */
	if (h->key_bytes == 0)
		return schedule_is_valid((const void *)h, summaries.length - at);
	summary_bytes = sizeof(*h) + h->key_bytes + h->fields_bytes;
	if (at + summary_bytes > summaries.length || (h->flags & RP_MESSAGE_ENCODED))
		return false;
	/* The message apart from its body includes the summary. */
	if (h->value_bytes < summary_bytes || h->value_bytes > message_bytes)
		return false;
	m = summary_read(summaries.data, count, i, message_bytes);
	return !(m.flags & (RP_MESSAGE_JOB | RP_MESSAGE_ATTRIBUTES)) || rp_fields_read(&f, &m);
}

static bool index_header_is_valid(const struct index_header *h)
{
	/* Only a segment with one large message exceeds the usual size. */
	uint32_t data_bytes_max = h->count == 1 ? INT32_MAX / 2 : MEMORY_SEGMENT_BYTES;
	bool ids_fit = h->first_id > 0 && h->first_id <= UINT64_MAX - 2 * UINT16_MAX;

	return h->count > 0 && ids_fit && h->data_bytes <= data_bytes_max;
}

/* Returns true if message `i` follows its predecessor, and has space for a message. */
static bool index_desc_is_valid(const struct index_header *h, uint32_t i)
{
	const struct index_desc *desc = &h->descs[i];

	if (index_end(h, i) < desc->offset + MESSAGE_BYTES_MIN)
		return false;
	if (i == 0)
		return desc->offset == 0 && desc->id_delta == 0;
	return desc->id_delta > h->descs[i - 1].id_delta;
}

bool log_index_check(struct rp_span index)
{
	const struct index_header *h = (const void *)index.data;
	struct rp_span summaries;
	bool has_live = false;
	uint64_t descs_end;

	if (index.length < sizeof(*h) || !index_header_is_valid(h))
		return false;
	descs_end = sizeof(*h) + (uint64_t)h->count * sizeof(h->descs[0]);
	/* The summaries begin with a 16-bit position for each descriptor. */
	if (descs_end + h->count * sizeof(uint16_t) > index.length)
		return false;
	summaries = (struct rp_span){index.data + descs_end, index.length - descs_end};
	for (uint32_t i = 0; i < h->count; i++) {
		if (!index_desc_is_valid(h, i))
			return false;
		if (!summary_is_valid(summaries, h->count, i, index_end(h, i) - h->descs[i].offset))
			return false;
		if (h->descs[i].mark != INDEX_SETTLED)
			has_live = true;
	}
	/* A log has no place for a segment that is paged out and has no live message. */
	return has_live;
}

uint64_t log_index_range(struct rp_span index, uint64_t *end_id)
{
	const struct index_header *h = (const void *)index.data;

	*end_id = h->first_id + h->descs[h->count - 1].id_delta + 1;
	return h->first_id;
}

/*
 * Rebuilds a segment at a recovery from its *index*, which is the stored form of its descriptors
 * and summaries. The messages themselves stay in their file. Returns the segment's position in the
 * log.
 */
uint32_t log_index_insert(struct log *log, struct memory *m, struct rp_span index, uint64_t now_ns,
	int64_t wall_offset_ns)
{
	const struct index_header *h = (const void *)index.data;
	const uint8_t *summaries = (const uint8_t *)(h->descs + h->count);
	struct segment *s = segment_new_paged(log, m, h->first_id, h->count,
		(struct rp_span){summaries, (size_t)(index.data + index.length - summaries)});
	uint32_t position;

	for (uint32_t i = 0; i < h->count; i++) {
		const struct index_desc *in = &h->descs[i];
		struct log_desc desc = {.born_ns = log_time(in->wall_ns, now_ns, wall_offset_ns)};

		/*
		 * The mark says that the message is gone, or has its delivery count and parked
		 * flag.
		 */
		if (in->mark == INDEX_SETTLED)
			desc.state = DESC_SETTLED;
		else
			desc_set_mark(&desc, in->mark);
		segment_add(s, desc, h->first_id + in->id_delta, index_end(h, i) - in->offset);
	}
	/* An empty segment may only be the last one. */
	if (log->count > 0 && log->segments[log->count - 1]->count == 0)
		segment_remove(log, m, log->count - 1);
	position = position_after_id(log, s->first_id);
	segment_insert(log, m, position, s);
	log->live += s->live;
	log->bytes += s->live_bytes;
	return position;
}
