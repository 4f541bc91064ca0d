/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The log that stores the messages of one queue, in the order of their ids.
 *
 * A log is an array of segments. In a segment, the encoded messages grow up from the start and
 * their descriptors grow down from the end. A descriptor has the little state that every message
 * needs. The rest of the engine refers to a message by id, so the log is free to move messages. A
 * segment is freed when all its messages are settled, and compacted when only a few stragglers
 * remain.
 *
 * A large message has a segment of its own, which refers to a shared buffer. In the log of a queue
 * on disk, a segment can be *paged out*: the segment keeps its descriptors, and the messages are
 * only in a file. Such a segment may keep the *summary* of a message, which is the message without
 * its value and its headers. The summaries of jobs, of tasks and outcomes, of unacked messages and
 * of messages with a side entry are always kept. The other summaries are kept if they are few, or
 * small beside the values. A message with attributes whose summary is not kept keeps its schedule
 * (fields.h) instead.
 *
 * A *transient* segment has only jobs that no file and no other node gets; see
 * lib/durable/replica/transient.h. Such a segment is never paged out.
 *
 * Invariants, which test/check/queue/log.c verifies:
 * - The ids ascend through the whole log, with or without gaps.
 * - Every segment but the last has a live message.
 * - The counts and sizes of a segment and of the log equal those of the live messages.
 *
 * Only the shard's thread may use a log.
 *
 * Terms of this folder, besides those of lib/queue/state.h:
 * - block: the place of a segment's messages in a file.
 * - bookmark: a number that the deduplication window stores together with the messages.
 * - name: a key that a producer has given a message just for the deduplication. A name begins with
 *   DEDUP_NAME_PREFIX. Names are forgotten early if their tenant is short of memory.
 * - open segment: a segment whose messages are in its own allocation, and that has no block.
 * - paged out: said of a segment that keeps only its descriptors and summaries in memory.
 * - position: the index of a segment in log.segments, whose elements are called *places*.
 * - schedule: the delay, priority and message group of a message.
 * - unready flag: says that a segment has no ready message, so that a search can skip it.
 */

#include <base/util/assert.h>
#include <base/util/buffer.h>
#include <queue/fields.h>
#include <queue/base/memory.h>
#include <queue/log/mark.h>

enum desc_state {
#define X(name, next) DESC_##name,
#include <queue/log/desc_states.def>
#undef X
};

struct log_desc {
	/**
	 * The time of the put on this node's clock. The value may have wrapped, so use only
	 * differences.
	 */
	uint64_t born_ns;
	union {
		void *owner;
		uint64_t until_ns;
		union mark_wait wait; /**< With `has_wait`, in a log that no dispatcher uses. */
	};
	uint16_t offset;   /**< The position of the encoded message in segment.data. */
	uint16_t id_delta; /**< The message's id minus segment.first_id. */
	union {
		/** Equals the state, unless the message has a schedule or a history. */
		uint32_t word;
		struct {
			uint32_t state : 3;	    /**< An enum desc_state. */
			uint32_t keeps_summary : 1; /**< The message is about to become unacked. */
			uint32_t backoffs : 3;	    /**< As entry.backoffs. */
			/** The mark has `wait` in DESC_READY, and otherwise follows `owner`. */
			uint32_t has_wait : 1;
			uint32_t is_task : 1;  /**< The message is a task or an outcome. */
			uint32_t forgiven : 4; /**< The deliveries that do not count as failures. */
			uint32_t parked : 1;   /**< Set with log_mark(). */
			/** When ready, the message is on a list even if the queue has no filter. */
			uint32_t is_scheduled : 1;
			uint32_t deliveries : 17; /**< Set with log_mark(). */
		};
	};
};

/** Changes a descriptor's state, and asserts that desc_states.def allows the transition. */
static inline void desc_set_state(struct log_desc *desc, enum desc_state state)
{
	static const uint8_t successors[] = {
#define TO(name) (1u << DESC_##name)
#define X(name, next) (next),
#include <queue/log/desc_states.def>
#undef X
#undef TO
	};

	RP_ASSERT(successors[desc->state] & (1u << state));
	desc->state = state;
}

struct segment {
	uint64_t first_id;   /**< The id of the first descriptor. */
	uint8_t *data;	     /**< The encoded messages, or NULL while the segment is paged out. */
	struct block *block; /**< The place in a file, which lib/durable sets. Fixes all offsets. */
	uint32_t size;	     /**< The size of the allocation, including this header. */
	uint32_t count;	     /**< The number of descriptors. */
	uint32_t data_bytes; /**< The size of the encoded messages. */
	uint32_t live_bytes; /**< The size of the messages that are not settled. */
	uint32_t live;	     /**< The number of those messages. */
	uint32_t swept : 30; /**< `data_bytes` at the last log_compact(). */
	uint32_t is_transient : 1;
	uint32_t is_marked : 1; /**< A descriptor may have a mark. */
	uint32_t cached_bytes;	/**< The memory for which no account pays; see log_cache(). */
	uint32_t kept;		/**< The live messages in state DESC_KEPT. */
	/** The messages, the pointer to their buffer, or the summaries. */
	_Alignas(8) uint8_t bytes[];
};

/** The memory of a shard's logs that can be paged out. */
struct log_pager {
	/** The bytes that the accounts pay for the segments that are paged out or cached. */
	uint64_t index_bytes;
};

/** A zeroed struct is an empty log. */
struct log {
	struct segment **segments;
	uint32_t count, capacity;
	uint32_t hint;		 /**< The segment of the last lookup. */
	uint32_t live;		 /**< The number of messages that are not settled. */
	uint64_t bytes;		 /**< The encoded size of those messages. */
	uint64_t memory_bytes;	 /**< The bytes that the log's account pays for the segments. */
	struct log_pager *pager; /**< NULL unless the queue is on disk. */
	uint32_t front;		 /**< The unused places before `segments`. */
	uint32_t compacted : 30; /**< The segments that the pass of log_compact() has visited. */
	uint32_t adds_transient : 1; /**< New messages go to transient segments. */
	uint32_t shrinkable : 1;     /**< That pass has found a segment for the next pass. */
	/**
	 * Set while descriptors with `has_wait` still refer to the state of a dispatcher that has
	 * ended. Points to that state's pointer to this log, which log_free() clears. Meanwhile the
	 * struct must not move.
	 */
	struct log **former_owner;
};

/** The memory for each place in log.segments: the pointer, the first id and the unready flag. */
#define LOG_PLACE_BYTES (sizeof(struct segment *) + sizeof(uint64_t) + 1)

/**
 * Returns the first id of each segment but the last, whose first id can still change. A search
 * reads these ids, because each segment's header would cost a cache miss. The ids follow the
 * pointers.
 */
static inline uint64_t *log_first_ids(const struct log *log)
{
	return (uint64_t *)(log->segments - log->front + log->capacity) + log->front;
}

/**
 * Returns a byte for each segment, which is 1 if the segment is known to have no message in state
 * DESC_READY. The byte of the last segment is always 0. The bytes follow the first ids.
 */
static inline uint8_t *log_unready_flags(const struct log *log)
{
	return (uint8_t *)(log_first_ids(log) - log->front + log->capacity) + log->front;
}

/** The position of a message. Any change of the log invalidates every position. */
struct log_ref {
	struct segment *segment;
	uint32_t position; /**< The index of the segment in the log. */
	uint32_t index;	   /**< The index of the descriptor in the segment. */
};

/** Returns descriptor `index` of a segment. */
static inline struct log_desc *segment_desc(const struct segment *s, uint32_t index)
{
	return (struct log_desc *)((char *)s + s->size) - 1 - index;
}

/** Returns the descriptor of a message. */
static inline struct log_desc *log_desc(const struct log_ref *r)
{
	return segment_desc(r->segment, r->index);
}

/** Returns the id of a message. */
static inline uint64_t log_id(const struct log_ref *r)
{
	return r->segment->first_id + log_desc(r)->id_delta;
}

/** Returns the id after the last descriptor of a segment that has a descriptor. */
static inline uint64_t segment_end_id(const struct segment *segment)
{
	return segment->first_id + segment_desc(segment, segment->count - 1)->id_delta + 1;
}

/** Returns the id after the last descriptor of a log, or 0 for an empty log. */
static inline uint64_t log_end_id(const struct log *log)
{
	uint32_t count = log->count;

	/* Only the last segment can be empty, because the log keeps it for the next append. */
	if (count > 0 && log->segments[count - 1]->count == 0)
		count--;
	return count > 0 ? segment_end_id(log->segments[count - 1]) : 0;
}

/** Returns the encoded size of `count` messages that follow each other in one segment. */
static inline uint32_t log_size(const struct log_ref *r, uint32_t count)
{
	const struct segment *s = r->segment;
	uint32_t next = r->index + count;

	return (next < s->count ? segment_desc(s, next)->offset : s->data_bytes) -
	       log_desc(r)->offset;
}

/** Returns the encoded bytes of those messages, which must be in memory. */
static inline struct rp_span log_bytes(const struct log_ref *r, uint32_t count)
{
	return (struct rp_span){r->segment->data + log_desc(r)->offset, log_size(r, count)};
}

/** Returns the shared buffer that contains a message, without a new reference, or NULL. */
static inline struct rp_buffer *log_buffer(const struct log_ref *r)
{
	const struct segment *s = r->segment;
	struct rp_buffer *buffer = NULL;

	/* Only a shared buffer puts the data outside the segment. */
	if (s->data != s->bytes && s->data)
		memcpy(&buffer, s->bytes, sizeof(buffer));
	return buffer;
}

/** Decodes a message that is in memory. The result is valid as long as the position. */
static inline struct rp_message log_message(const struct log_ref *r)
{
	return rp_message_read(r->segment->data + log_desc(r)->offset);
}

/** Decodes the summary in a segment that is paged out. The key is empty if none was kept. */
struct rp_message log_kept_summary(const struct log_ref *r);

/**
 * Decodes at least the summary of a message. The value may have a length and no data. The key is
 * empty if only the file has the summary.
 */
static inline struct rp_message log_summary(const struct log_ref *r)
{
	return __builtin_expect(r->segment->data != NULL, 1) ? log_message(r) : log_kept_summary(r);
}

/**
 * Reads the schedule of a message, which is always in memory.
 *
 * @return The message's flags RP_MESSAGE_JOB and RP_MESSAGE_ATTRIBUTES.
 */
uint8_t log_schedule(const struct log_ref *r, struct rp_schedule *out);

/** Returns the word of the mark in a descriptor. */
static inline uint32_t desc_mark(const struct log_desc *desc)
{
	return desc->deliveries | (uint32_t)desc->backoffs << MARK_BACKOFFS_SHIFT |
	       (uint32_t)desc->forgiven << MARK_FORGIVEN_SHIFT | (desc->parked ? MARK_PARKED : 0);
}

/** Stores a mark without a wait in a descriptor. */
static inline void desc_set_mark(struct log_desc *desc, uint32_t mark)
{
	desc->deliveries = RP_MIN(mark & ((1u << MARK_BACKOFFS_SHIFT) - 1), DESC_DELIVERIES_MAX);
	desc->backoffs = (mark >> MARK_BACKOFFS_SHIFT) & DESC_BACKOFFS_MAX;
	desc->forgiven = (mark >> MARK_FORGIVEN_SHIFT) & DESC_FORGIVEN_MAX;
	desc->parked = (mark & MARK_PARKED) != 0;
	desc->has_wait = false;
}

/** Gives a message a mark without a wait. */
static inline void log_mark(const struct log_ref *r, uint32_t mark)
{
	desc_set_mark(log_desc(r), mark);
	if (mark > 0)
		r->segment->is_marked = true;
}

/**
 * Appends a checked batch. The new messages are in state DESC_READY.
 *
 * @param first_id The first message's id, which must be above every id in the log.
 * @param born_ns The time at which the messages were put.
 */
void log_append(struct log *log, struct memory *m, uint64_t first_id, struct rp_span batch,
	uint64_t born_ns);

/** Chooses whether the next messages of a log go to transient segments. */
void log_set_adds_transient(struct log *log, struct memory *m, bool adds_transient);

/** Works as log_append() for any ids that lie before, between or after the segments. */
void log_insert(struct log *log, struct memory *m, uint64_t first_id, struct rp_span batch,
	uint64_t born_ns);

/**
 * Finds the first descriptor, settled or not, whose id is at least `id`. Returns false at the end.
 */
bool log_seek(struct log *log, uint64_t id, struct log_ref *r);

/** Finds the message `id`. Returns false if the message is absent or settled. */
static inline bool log_find(struct log *log, uint64_t id, struct log_ref *r)
{
	struct segment *s = log->count > 0 ? log->segments[log->hint] : NULL;

	/* Most lookups are near the previous lookup, in a segment without gaps. */
	if (__builtin_expect(s && id - s->first_id < s->count, 1)) {
		uint32_t index = (uint32_t)(id - s->first_id);
		const struct log_desc *desc = segment_desc(s, index);

		if (__builtin_expect(desc->id_delta == index, 1)) {
			*r = (struct log_ref){s, log->hint, index};
			return desc->state != DESC_SETTLED;
		}
	}
	if (!log_seek(log, id, r))
		return false;
	return log_id(r) == id && log_desc(r)->state != DESC_SETTLED;
}

/** Advances a position to the next descriptor, settled or not. Returns false at the end. */
static inline bool log_next(const struct log *log, struct log_ref *r)
{
	r->index++;
	if (r->index < r->segment->count)
		return true;
	r->position++;
	if (r->position == log->count)
		return false;
	r->segment = log->segments[r->position];
	r->index = 0;
	/* Only the last segment can be empty. */
	return r->segment->count > 0;
}

/**
 * Moves a position to the last descriptor of its segment if the segment has only outcomes, so that
 * a walk over the messages passes the segment in one step.
 */
static inline void log_pass_outcomes(struct log_ref *r)
{
	if (r->segment->kept > 0 && r->segment->kept == r->segment->live)
		r->index = r->segment->count - 1;
}

/** Advances a position to the next message in state DESC_READY. Returns false at the end. */
bool log_next_ready(struct log *log, struct log_ref *r);

/** Puts a message back into the state DESC_READY, without a ready list. */
void log_set_ready(struct log *log, const struct log_ref *r);

/** Gives a live message a whole mark, in a log that no dispatcher uses. */
void log_store_mark(struct log *log, const struct log_ref *r, struct mark mark);

/** Puts a message into the state DESC_KEPT until `until_ns`, and clears its mark. */
void log_keep(const struct log_ref *r, uint64_t until_ns);

/** Settles `count` live messages that follow each other in one segment. */
void log_settle(struct log *log, struct memory *m, const struct log_ref *r, uint32_t count);

/** Removes a segment with all its messages. */
void log_remove(struct log *log, struct memory *m, uint32_t position);

/** Drops the settled messages of a segment that is in memory, has a live message and no block. */
void log_shrink(struct log *log, struct memory *m, uint32_t position);

/**
 * Divides a segment before the descriptor `r`, which must not be the first. The first part keeps
 * the block. The caller must remove a part without a live message.
 */
void log_split(struct log *log, struct memory *m, const struct log_ref *r);

/**
 * Continues a pass that shrinks the segments that are mostly empty and have not grown since the
 * last pass. At the end, `log->shrinkable` says whether a later pass may free more memory.
 *
 * @param work_left The work budget, which the call reduces.
 * @return False if the budget has run out before the end of the pass.
 */
bool log_compact(struct log *log, struct memory *m, int64_t *work_left);

/**
 * Works as log_free() within the budget `work_left`. Returns false if the call must be repeated.
 * The log counts as empty from the first call on, and must not be searched until the last.
 */
bool log_discard(struct log *log, struct memory *m, int64_t *work_left);

/** Ends the link of `former_owner` on both sides, if the log has that link. */
void log_forget_owner(struct log *log);

/** Frees all segments and leaves the log empty. */
void log_free(struct log *log, struct memory *m);

/* ---- Paging, for a log with a pager ---- */

/**
 * Makes the messages of a segment that a file has part of the node's cache. The account then pays
 * only for the memory that a paged-out segment would keep, so an eviction adds no charge.
 */
void log_cache(struct log *log, struct memory *m, struct segment *s);

/** Makes the account pay for a whole segment again. Does nothing unless the segment is cached. */
void log_uncache(struct log *log, struct memory *m, struct segment *s);

/**
 * Frees the messages of a segment, and keeps the descriptors and the summaries of the live ones.
 */
void log_page_out(struct log *log, struct memory *m, uint32_t position);

/** Gives a segment that is paged out memory of the cache. The caller writes each live message. */
void log_page_in(struct log *log, struct memory *m, uint32_t position);

/** Returns true if a segment consists of one message that needs a buffer of its own. */
static inline bool segment_is_large(const struct segment *s)
{
	return s->count == 1 && s->data_bytes >= RP_BUFFER_BYTES_MIN;
}

/** Pages a large segment in with `message`, and takes over a reference to the message's buffer. */
void log_page_in_large(struct log *log, struct memory *m, uint32_t position,
	struct rp_buffer *buffer, const uint8_t *message);

/**
 * Joins a segment that is paged out with the next one, which must be paged out too. The result
 * keeps the first block. Returns false, and changes nothing, if the result would be too large.
 */
bool log_join(struct log *log, struct memory *m, uint32_t position);

/**
 * Appends the index of a segment to `out`: the ids, sizes, times, delivery counts and summaries.
 *
 * @param m The allocator of `out`.
 * @param wall_offset_ns The wall clock minus the shard's clock.
 */
void log_index_write(
	struct segment *s, int64_t wall_offset_ns, struct memory *m, struct vector *out);

/** Returns true if untrusted bytes are a valid index. */
bool log_index_check(struct rp_span index);

/** Returns the first id of a valid index, and stores the id after the last one in *end_id. */
uint64_t log_index_range(struct rp_span index, uint64_t *end_id);

/** Encodes the index of one message of which only the size is known, for log_index_insert(). */
void log_index_write_one(uint64_t id, uint32_t bytes, uint64_t wall_ns, uint32_t mark,
	struct memory *m, struct vector *out);

/**
 * Adds a segment that is paged out from a valid index, whose range must lie outside all segments.
 *
 * @param now_ns The shard's clock. A later time in the index is replaced by this time.
 * @return The position of the segment.
 */
uint32_t log_index_insert(struct log *log, struct memory *m, struct rp_span index, uint64_t now_ns,
	int64_t wall_offset_ns);

/** Converts a time of the wall clock to a time of the shard's clock that is not after `now_ns`. */
static inline uint64_t log_time(uint64_t wall_ns, uint64_t now_ns, int64_t wall_offset_ns)
{
	int64_t age_ns = (int64_t)(now_ns + (uint64_t)wall_offset_ns - wall_ns);

	return now_ns - (uint64_t)RP_MAX(age_ns, 0);
}
