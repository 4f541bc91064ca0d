/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Runs: what a dispatcher remembers of the events that it has given to a consumer.
 *
 * Every delivery, revocation and response chunk gets the consumer's next event number. A run stands
 * for consecutive events of one kind. A client that resumes from an event number is sent exactly
 * the runs from that number on, so a reconnect neither loses nor repeats a message.
 *
 * Invariants:
 * - A consumer's runs are sorted by event, do not overlap, and end before consumer.next_event. The
 *   runs of adopted orphans (orphan.h) come first, and all have RUN_ADOPTED_EVENT.
 * - A run of messages exists while one of its messages is unacked. Each such message points to the
 *   run, and `unacked` counts those messages.
 * - A revocation or a run of chunks needs no ack. The run is on consumer.unwritten until the
 *   client's connection has taken it, and then on rp_queues.replay until it expires.
 *
 * Only the shard's thread may call these functions.
 */

#include <queue/backlog/backlog.h>

struct consumer;

/** A recalled run is requeued as a whole, so a run must not be long. */
#define RUN_COUNT_MAX 512u

/** Event numbers skip a random gap, so that the numbers of two dispatchers are unlikely to meet. */
#define EVENT_GAP_MIN (1ull << 20)
#define EVENT_GAP_MAX (1ull << 30)
/**
 * A consumer's first gap is longer by a random number of laps. A lap leaves the low bits of a
 * number alone, which are all that a mark has. The numbers stay far below 2^53, as JSON readers
 * need.
 */
#define EVENT_LAP ((WAIT_DETAIL_MAX + 1ull) * RP_QUEUE_EVENT_STRIDE)
#define EVENT_FIRST_LAPS (1u << 13)
/** Lies before every real event, so that no resume sends such a run. */
#define RUN_ADOPTED_EVENT 0

enum run_kind {
	RUN_PLAIN,  /**< First deliveries of plain messages with consecutive ids. */
	RUN_ENTRY,  /**< The delivery of one message that has an entry. */
	RUN_NOTICE, /**< An event without a message. */
	RUN_CHUNKS, /**< Response chunks of one job, which the run itself stores. */
};

/**
 * Consecutive events of one consumer that a resume may have to repeat. queue/order writes
 * `account`. queue/dispatch writes `was_throttled`.
 */
struct run {
	struct rp_list link; /**< A place on consumer.runs, replies.unrouted or replies.returned. */
	/**
	 * For chunks or a revocation: a place on consumer.unwritten or rp_queues.replay. For
	 * messages: a place on backlog.unrecorded, or on none.
	 */
	struct rp_list replay;
	struct consumer *consumer;     /**< NULL for chunks that wait for a consumer. */
	struct share_account *account; /**< Pays for the run's job, or is NULL. See share.h. */
	uint64_t first_event, first_id;
	/** The time of the delivery, or the time at which the delivery was written. */
	uint64_t since_ns;
	uint32_t count; /**< The number of events. */
	uint32_t unacked;
	uint32_t replay_bytes; /**< Not 0 once the run is written. */
	uint8_t kind;	       /**< An enum run_kind. */
	uint8_t notice_kind;   /**< For RUN_NOTICE, an enum rp_notice_kind. */
	bool extended;	       /**< `since_ns` was moved, so later runs may time out earlier. */
	bool is_shared; /**< In `data`, a reference to a buffer replaces the batch of chunks. */
	bool reports_progress; /**< The run is a job whose reply queue reports the progress. */
	bool was_throttled;    /**< The run is a job that has had to wait for its requester. */
	bool is_forgotten;     /**< The run is a job that its reply queue no longer knows. */
	bool has_responded;    /**< The run is a job that has given its slot back; see job.h. */
	uint32_t silent_ms;    /**< The time for which those reports have shown no progress. */
	uint32_t changed_ms;   /**< The time, modulo 2^32, since which the run is unrecorded. */
	uint32_t data_bytes;
	uint8_t data[]; /**< The variable part of the run's FRAME_NOTICE or FRAME_CHUNKS. */
};

/** Notes that the reply queue no longer knows a run's job. */
static inline void run_set_forgotten(struct run *run)
{
	run->is_forgotten = true;
}

/** Returns the run whose `link` is `n`. */
static inline struct run *run_of(const struct rp_list *n)
{
	return rp_list_entry(n, struct run, link);
}

/** Returns true if a run delivers messages of the log, which need an ack. */
static inline bool run_has_messages(const struct run *run)
{
	return run->kind == RUN_PLAIN || run->kind == RUN_ENTRY;
}

/** Returns true if a run's message has reached the client through an earlier consumer. */
static inline bool run_is_adopted(const struct run *run)
{
	return run->first_event == RUN_ADOPTED_EVENT;
}

/** Returns the event number of the message or chunk at position `index` of a run. */
static inline uint64_t run_event(const struct run *run, uint64_t index)
{
	return run->first_event + RP_QUEUE_EVENT_STRIDE * index;
}

/** Returns the number of a run's last event. */
static inline uint64_t run_last_event(const struct run *run)
{
	return run_event(run, run->count - 1);
}

/** Returns how many events from `first_event` on have a number below `end_event`. */
static inline uint64_t events_between(uint64_t first_event, uint64_t end_event)
{
	if (end_event <= first_event)
		return 0;
	return (end_event - first_event + RP_QUEUE_EVENT_STRIDE - 1) / RP_QUEUE_EVENT_STRIDE;
}

/** Returns the run in which a consumer has this message, or NULL if no consumer has the message. */
static inline struct run *message_run(const struct log_ref *r)
{
	const struct log_desc *desc = log_desc(r);

	if (desc->state == DESC_ENTRY)
		return ((struct entry *)desc->owner)->run;
	return desc->state == DESC_ASSIGNED ? desc->owner : NULL;
}

/** Gives a ready plain message to a run. The caller updates the counts. */
static inline void desc_assign(struct log_desc *desc, struct run *run)
{
	desc_set_state(desc, DESC_ASSIGNED);
	/* A message in its first delivery has neither a schedule nor a history. */
	desc->word = DESC_ASSIGNED;
	desc->owner = run;
}

/** Creates a run with a copy of `data`, and gives the run the next events of a consumer. */
struct run *run_new(struct consumer *c, enum run_kind kind, uint64_t first_id, uint32_t count,
	struct rp_span data);

/** Works as run_new() for a notice. */
struct run *run_new_notice(
	struct consumer *c, enum rp_notice_kind kind, uint64_t id, struct rp_span key);

/** Gives the next events of a consumer to a run that is on no list. */
void run_append(struct consumer *c, struct run *run);

/** Works as run_append() for events that were sent without a run, after all of the runs. */
void run_append_sent(struct consumer *c, struct run *run, uint64_t first_event);

/** Gives `count` messages and their events to a consumer's last run, which was created empty. */
void run_fill(struct run *run, uint32_t count);

/** Returns the consumer's run behind this run, or NULL. */
struct run *run_next(const struct run *run);

/** Takes a run off the lists of its consumer, and moves the consumer's cursors past the run. */
void run_unlink(struct run *run);

/** Unlinks and frees a run that has a consumer. */
void run_free(struct run *run);

/** Returns the entry of a run of kind RUN_ENTRY. */
struct entry *run_entry(const struct run *run);

/** Returns the delivery count of the messages in a run. */
uint32_t run_deliveries(const struct run *run);

/** Finds the first message of a run, from `id` on, that the consumer still has. */
bool run_seek(const struct run *run, uint64_t id, struct log_ref *r);

/** Makes a durable queue record the messages of a run soon; see marks.h. */
void run_plan_record(struct run *run);

/** Works as run_plan_record(), and brings the record forward by `by_ns`. */
void run_hasten_record(struct run *run, uint64_t by_ns);

/** Sets the time for which the reply queue has seen no progress of a run's job. */
static inline void run_set_silence(struct run *run, uint32_t silent_ms)
{
	run->silent_ms = silent_ms;
}

/** Notes that the client's connection has taken a revocation or chunks. The run may be freed. */
void run_written(struct run *run);

/** Forgets the shard's written events that are too old, or that exceed limits.replay_bytes. */
void consumers_expire_replay(struct rp_queues *qs);

/* ---- Runs of chunks ---- */

/** Follows the key in the data of a run that has `is_shared`. */
struct RP_PACKED shared_batch {
	struct rp_buffer *buffer;
	const uint8_t *data;
};

/** Returns the reference to the chunks of a run that has `is_shared`. */
static inline struct shared_batch *shared_batch_of(const struct run *run)
{
	const struct frame_chunks *head = (const void *)run->data;

	return (struct shared_batch *)((uintptr_t)(head + 1) + head->key_bytes);
}

/** Creates a run of `count` chunks that is on no list. A large batch stays in allocator.input. */
struct run *chunks_new(struct state *s, uint64_t first_id, uint32_t count,
	const struct frame_chunks *head, struct rp_span key, struct rp_span batch);

/** Works as chunks_new() for a FRAME_CHUNK_RUN whose data is valid. */
struct run *chunks_restore(struct state *s, const struct frame_run *in, struct rp_span data);

/** Works as chunks_read() for a run of chunks. */
const struct frame_chunks *run_chunks(
	const struct run *run, struct rp_span *key, struct rp_span *batch);

/**
 * Sends a frame whose variable part has the chunks of a run, except the first `skip`.
 *
 * @param bytes The size of the fixed part. Receives the size of the variable part.
 * @return The fixed part, which the caller fills.
 */
void *chunks_send(struct state *s, uint64_t node, uint8_t type, uint64_t to, size_t *bytes,
	const struct run *run, uint32_t skip);

/** Frees and counts a run of unwritten chunks that is on no list. */
void chunks_discard(struct state *s, struct run *run);

/** Lets a run of chunks wait for another consumer, after run_unlink(). */
void chunks_return(struct state *s, struct run *run);
