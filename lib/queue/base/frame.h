/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The frames that the roles of the queue engine exchange. frames.def lists them.
 *
 * A frame consists of struct frame_header, the queue's name if `name_bytes` is not 0, a fixed part
 * whose struct depends on the type, and a body (frames.h). Integers are little-endian.
 * Times are durations, because the nodes have no common clock.
 */

#include <base/util/span.h>
#include <model/record.h>
#include <queue/task.h>

struct RP_PACKED frame_header {
	uint32_t bytes; /**< The size of the whole frame. */
	uint8_t type;	/**< An enum rp_queue_command or an enum frame_type. */
	uint8_t name_bytes;
	/**
	 * The receiver's object: a queue id, an attach id or a transfer id, as the type requires.
	 */
	uint64_t to;
	struct rp_frame_layout layout; /**< The sender's. */
};

/** The frame types other than commands. A command's fixed part is struct frame_command. */
enum frame_type {
#define COMMAND(...)
#define FRAME(name, number, ...) FRAME_##name = number,
#include <queue/frames.def>
};

/** Returns the header of a frame that has `bytes` bytes in all. */
static inline struct frame_header frame_header_of(
	uint8_t type, uint64_t to, size_t name_bytes, size_t bytes)
{
	return (struct frame_header){.bytes = (uint32_t)bytes,
		.type = type,
		.name_bytes = (uint8_t)name_bytes,
		.to = to,
		.layout = rp_frames[type].layout};
}

/** The command may have been executed before, because a reset may have lost the result. */
#define FRAME_COMMAND_DOUBTFUL 0x01
/** Only the dispatcher of a durable queue may execute the command. */
#define FRAME_COMMAND_DURABLE 0x02
/** A later FRAME_CONFIRM may report the command's plain success, or the commit may be late. */
#define FRAME_COMMAND_UNAWAITED 0x04

/** Returns true if a durable queue may postpone the commit of such a command that is unawaited. */
static inline bool command_may_linger(uint8_t type)
{
	return type == RP_QUEUE_ACK || type == RP_QUEUE_FINISH;
}

struct RP_PACKED frame_command {
	uint64_t from;	  /**< The publisher's queue id. */
	uint64_t session; /**< Unique for the publisher's node and incarnation. */
	uint64_t sequence;
	uint64_t answered; /**< The publisher has the results of all lower sequence numbers. */
	uint64_t age_ns;
	uint32_t hash;	/**< The queue's hash, which selects the stream for a redirect. */
	uint32_t epoch; /**< The publisher's view of the epoch. */
	/** The epoch at which this node was first sent the session, or 0. */
	uint32_t session_epoch;
	uint8_t flags;
	RP_GROWN_FIELD;
};

/** The command was an output, and the job's requester is too far behind. */
#define FRAME_RESULT_THROTTLED 0x01
/** The publisher needs the message ids, so the result is not plain success and is kept. */
#define FRAME_RESULT_IDS 0x02
/** The result waits for a commit, which a replaced dispatcher cannot get. */
#define FRAME_RESULT_NEEDS_COMMIT 0x04
/**
 * A put that was slow to arrive had response chunks, which its sender cannot tell from messages.
 */
#define FRAME_RESULT_HAD_CHUNKS 0x08

struct RP_PACKED frame_result {
	uint64_t session, sequence;
	uint64_t from; /**< The dispatcher's queue id, which replaces the name in later commands. */
	/* struct rp_queue_result explains both unions. */
	union {
		uint64_t first_id, next_event;
	};
	union {
		uint32_t duplicates, missing, changed, next_chunk, count;
	};
	uint8_t status; /**< An enum rp_qstatus. */
	uint8_t flags;
	struct rp_body_layout data_layout; /**< That of the node which executed the command. */
	RP_GROWN_FIELD;
};

/**
 * Reports the plain success of `count` commands, from `sequence` on. The frame says nothing about
 * earlier commands, because a reset may have lost their refusals.
 */
struct RP_PACKED frame_confirm {
	uint64_t session, sequence;
	uint32_t count;
	RP_GROWN_FIELD;
};

enum redirect_reason {
	REDIRECT_MOVED,	     /**< Another node is the dispatcher. */
	REDIRECT_VACANT,     /**< This node is not the dispatcher and knows no newer dispatcher. */
	REDIRECT_BUSY,	     /**< This node may be about to become the dispatcher. */
	REDIRECT_STALE_ID,   /**< The queue id is unknown, so the command must carry the name. */
	REDIRECT_NO_SESSION, /**< The dispatcher did not inherit the session. */
	REDIRECT_ISOLATED,   /**< This node's zone policy keeps the queue from the publisher. */
	REDIRECT_FEW_COPIES, /**< The durable queue has fewer than min_copies copies. */
};

struct RP_PACKED frame_redirect {
	uint64_t session, sequence;
	uint64_t node;
	uint32_t epoch;
	uint8_t reason; /**< An enum redirect_reason. */
	RP_GROWN_FIELD;
};

struct RP_PACKED frame_close {
	uint64_t session;
	RP_GROWN_FIELD;
};

struct RP_PACKED frame_owner {
	uint64_t node;
	uint32_t epoch;
	RP_GROWN_FIELD;
};

/** The low bits of an attach id count the attaches, and the others identify the subscription. */
#define ATTACH_SERIAL_MASK 0xffffull

/** Connects a consumer to a subscription. The settings follow. */
struct RP_PACKED rp_queue_attach {
	uint8_t consumer[RP_UUID_BYTES];
	uint64_t attach_id;
	uint64_t start_revision;
	/** The subscription was attached before, and may not replace another subscription. */
	uint8_t again;
	uint8_t drain; /**< An enum drain_state other than DRAIN_ENDED. */
	RP_GROWN_FIELD;
};

/** What a drain of its node means for a consumer. */
enum drain_state {
	DRAIN_EVICTS,  /**< The client can resume at another node. */
	DRAIN_WAITS,   /**< The client cannot fail over, so a drain would wait for its jobs. */
	DRAIN_WAITING, /**< A drain is waiting, and the consumer gets no further messages. */
	DRAIN_ENDED,   /**< The jobs have ended, and the dispatcher has ended the subscription. */
};

/** Reports that a consumer's client has disconnected. */
struct RP_PACKED rp_queue_detach {
	uint8_t consumer[RP_UUID_BYTES];
	uint64_t attach_id;
	uint64_t written_event;
	uint64_t unseen_event; /**< The client cannot have got this event or a later one. */
	uint8_t how;	       /**< An enum rp_queue_close other than RP_QUEUE_CLOSE_REMOVED. */
	/** With RP_QUEUE_CLOSE_LEFT: the client may have begun the jobs up to this event. */
	uint64_t begun_event;
	uint64_t begun_task_event; /**< The same for its tasks. */
	RP_GROWN_FIELD;
};

/** Gives back the deliveries from `first_event` on, which could not be written. */
struct RP_PACKED rp_queue_return {
	uint8_t consumer[RP_UUID_BYTES];
	uint64_t attach_id;
	uint64_t first_event;
	RP_GROWN_FIELD;
};

/**
 * Enqueues the messages of a split brain's loser. A struct frame_record for each message follows,
 * and then the batch.
 */
struct RP_PACKED rp_queue_merge {
	uint32_t count;
	RP_GROWN_FIELD;
};

struct RP_PACKED frame_deliver {
	uint64_t first_event, first_id, age_ns;
	uint32_t count, deliveries;
	uint32_t remaining;
	RP_GROWN_FIELD;
};

/** FRAME_CHUNKS counts against the consumer's window with its variable part plus this amount. */
#define CHUNKS_WINDOW_COST 256

struct RP_PACKED frame_chunks {
	uint64_t job_id;
	uint32_t number;
	uint8_t key_bytes;
	uint8_t ends_job;
	RP_GROWN_FIELD;
};

struct RP_PACKED frame_notice {
	uint64_t event, id;
	uint8_t kind; /**< An enum rp_notice_kind. */
	RP_GROWN_FIELD;
};

struct RP_PACKED frame_exhausted {
	uint64_t id;
	uint32_t deliveries;
	uint8_t name_bytes;
	RP_GROWN_FIELD;
};

struct RP_PACKED frame_task_ended {
	uint8_t name_bytes;
	RP_GROWN_FIELD;
};

struct RP_PACKED frame_task_error {
	uint64_t id;
	uint8_t is_history; /**< The task's whole history follows, in place of its last error. */
	uint16_t attempts;  /**< The task's present limit, which its worker may have set, or 0. */
	RP_GROWN_FIELD;
};

struct RP_PACKED frame_removed {
	uint64_t wall_ns, age_ns; /**< The time of the removal, and the time since then. */
	RP_GROWN_FIELD;
};

struct RP_PACKED frame_ended {
	uint8_t reason; /**< An enum rp_queue_end. */
	RP_GROWN_FIELD;
};

struct RP_PACKED frame_written {
	uint64_t event;
	uint32_t credit_bytes;
	RP_GROWN_FIELD;
};

/** The settings that a worker's report changes; see struct rp_consumer_settings. */
struct RP_PACKED frame_slots {
	uint64_t busy_event;
	uint32_t busy, prefetch;
	uint8_t stopped, silent;
	RP_GROWN_FIELD;
};

struct RP_PACKED frame_offer {
	uint64_t bytes;	      /**< The memory that the target must reserve. */
	uint64_t incarnation; /**< In a repeated grant, the target that the grant is for; else 0. */
	uint32_t epoch;	      /**< The epoch that the target is to get. */
	uint8_t is_last_resort; /**< Not 0 in the second round of a drain; see target.h. */
	RP_GROWN_FIELD;
};

struct RP_PACKED frame_refuse {
	/** With `lacks_memory`: what the target would give to the queue, apart from the quota. */
	uint64_t free_bytes;
	uint8_t lacks_memory; /**< The offer is refused for no other reason. */
	RP_GROWN_FIELD;
};

/** The sender's message memory. */
struct RP_PACKED frame_space {
	uint64_t limit_bytes, used_bytes;
	/** Not 0 if the receiver should answer with the receiver's figures. */
	uint8_t is_question;
	RP_GROWN_FIELD;
};

struct RP_PACKED frame_accept {
	uint64_t incarnation; /**< Identifies this run of the target's shard. */
	RP_GROWN_FIELD;
};

struct RP_PACKED frame_grant {
	uint64_t first_id, next_id;
	uint64_t pin_node; /**< A node that has asked for the queue, or 0. */
	uint32_t epoch;
	uint8_t pinned;
	RP_GROWN_FIELD;
};

struct RP_PACKED frame_append {
	uint32_t count;
	RP_GROWN_FIELD;
};

struct RP_PACKED frame_settle {
	uint32_t count;
	RP_GROWN_FIELD;
};

struct RP_PACKED frame_run_times {
	uint32_t count;
	RP_GROWN_FIELD;
};

struct RP_PACKED frame_record {
	uint64_t id, age_ns;
	uint32_t deliveries; /**< For RP_QUEUE_MERGE. Includes MARK_PARKED for a parked message. */
	RP_GROWN_FIELD;
};

struct RP_PACKED frame_dedup {
	uint64_t left_ns;
	uint64_t id;
	RP_GROWN_FIELD;
};

/** The key follows. RP_QUEUE_MERGE_KEYS has a list of these. */
struct RP_PACKED frame_merged_key {
	uint64_t left_ns;
	uint64_t id;
	uint8_t key_bytes;
	RP_GROWN_FIELD;
};

/**
 * In FRAME_ENTRY, stands for a consumer group that the sender does not know. No group has this
 * name.
 */
#define FRAME_UNKNOWN_GROUP ";"

struct RP_PACKED frame_entry {
	uint64_t id;
	uint64_t delay_ns;
	/** For a culprit, `backoffs` is the number of its pauses. */
	uint32_t deliveries, failures, backoffs, rejector_count;
	uint8_t state, outcome, crashes, group_bytes;
	uint8_t folded; /**< The sender has the state in the descriptor, and no entry. */
	uint64_t wait;	/**< The union mark_wait of an orphan, or 0. */
	uint8_t blame;	/**< An enum blame. */
	RP_GROWN_FIELD;
};

struct RP_PACKED frame_group {
	uint64_t idle_ns; /**< The time since a member last left. */
	RP_GROWN_FIELD;
};

struct RP_PACKED frame_consumer {
	uint8_t uuid[RP_UUID_BYTES];
	uint64_t node, attach_id, next_event, lost_event;
	uint64_t subscription_age_ns;
	uint64_t left_ns; /**< The time until a consumer that does not attach expires. */
	uint8_t gone;	  /**< The consumer's client is known to have disconnected. */
	/** The revocations that still keep their slots, and the event of the last one. */
	uint32_t revoked;
	uint64_t revoked_event;
	uint8_t is_evicted;
	RP_GROWN_FIELD;
};

struct RP_PACKED frame_run {
	uint64_t first_event, first_id, age_ns;
	uint32_t count;
	uint8_t kind, written;
	uint8_t unrouted; /**< The run consists of chunks that wait for a consumer. */
	uint8_t notice_kind;
	RP_GROWN_FIELD;
};

struct RP_PACKED frame_reply_stream {
	uint64_t job_id, left_ns, unwritten_bytes, blocked_ns;
	uint32_t max_bytes, chunk_count, fenced_attempt;
	uint8_t state, outcome, paused, key_bytes;
	uint8_t recovery; /**< An enum reply_recovery. */
	uint64_t digest;
	RP_GROWN_FIELD;
};

/** A struct run_estimate. */
struct RP_PACKED frame_run_time {
	uint64_t key, mean_ns;
	uint8_t runs, cut_score;
	RP_GROWN_FIELD;
};

struct RP_PACKED frame_session {
	uint64_t node, session, next_sequence;
	RP_GROWN_FIELD;
};

/** A frame that has been received, and has passed frame_read(). */
struct frame {
	uint64_t node; /**< The sender. */
	uint8_t type;
	uint64_t to;
	struct rp_span name;
	const void *fixed;
	struct rp_span rest; /**< The body. */
	/** Where the body begins. In a frame to this node, `rest` may be only the body's end. */
	const void *head;
	struct rp_buffer *copy; /**< NULL, or the buffer into which the frame was rewritten. */
};

/**
 * Returns true if a dispatcher of `epoch` can have assigned the id `id`. The sequence number
 * carries into the epoch after very many messages. A valid id also leaves space for the ids that
 * follow.
 */
static inline bool id_fits_epoch(uint64_t id, uint32_t epoch)
{
	const uint64_t carries_max = 256;

	return rp_route_idx_epoch(id) <= epoch + carries_max &&
	       id < UINT64_MAX - RP_SEQUENCE_MAX / 8;
}

/** Removes `bytes` bytes from the front of a span that has them, and returns their address. */
static inline const void *span_skip(struct rp_span *span, size_t bytes)
{
	const uint8_t *start = span->data;

	*span = (struct rp_span){start + bytes, span->length - bytes};
	return start;
}

/** Works as span_skip(), but returns NULL if the span is shorter. */
static inline const void *span_take(struct rp_span *span, uint64_t bytes)
{
	return span->length < bytes ? NULL : span_skip(span, bytes);
}

/**
 * Returns the credit that a body of FRAME_CHUNKS uses. Two nodes must agree on the amount, so it
 * does not depend on the size of their struct frame_chunks.
 */
static inline size_t chunks_credit_bytes(size_t body_bytes)
{
	const size_t head_credit_bytes = 14;

	return body_bytes - sizeof(struct frame_chunks) + head_credit_bytes;
}

/** Splits the variable part of FRAME_CHUNKS, which must be valid, and returns its header. */
static inline const struct frame_chunks *chunks_read(
	struct rp_span data, struct rp_span *key, struct rp_span *batch)
{
	const struct frame_chunks *head = (const void *)data.data;

	*key = (struct rp_span){data.data + sizeof(*head), head->key_bytes};
	*batch = (struct rp_span){
		key->data + key->length, data.length - sizeof(*head) - key->length};
	return head;
}

/** Returns true if the variable part of FRAME_CHUNKS has exactly `count` chunks, at least one. */
static inline bool chunks_are_valid(struct rp_span data, uint32_t count)
{
	const struct frame_chunks *head = span_take(&data, sizeof(*head));
	struct rp_batch_summary summary;
	const uint8_t *key;
	bool has_final;

	if (!head || head->job_id == 0 || head->key_bytes == 0)
		return false;
	key = span_take(&data, head->key_bytes);
	if (!key || count == 0 || !rp_chunks_check(data, count, &summary))
		return false;
	has_final = summary.flags & RP_MESSAGE_FINAL;
	return has_final == (head->ends_job != 0);
}
