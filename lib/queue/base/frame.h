/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The frames that the roles of the queue engine exchange: version 4 of the peer protocol.
 *
 * A frame consists of struct frame_header, the queue's name if `name_bytes` is not 0, a fixed part
 * whose struct depends on the type, and for some types a variable part. Integers are little-endian.
 * Times are durations, because the nodes have no common clock.
 */

#include <base/util/span.h>
#include <model/record.h>
#include <queue/task.h>

struct RP_PACKED frame_header {
	uint32_t bytes; /**< The size of the whole frame. */
	uint8_t type;	/**< An enum rp_queue_command or an enum frame_type. */
	uint8_t name_bytes;
	/** The receiver's object: a queue id, an attach id or a transfer id, as the type requires.
	 */
	uint64_t to;
};

/** The frame types other than commands. A command's fixed part is struct frame_command. */
enum frame_type {
	/* Between a publisher and a dispatcher, addressed by queue id. */
	FRAME_RESULT = 32, /**< struct frame_result, and the result's data. */
	FRAME_REDIRECT,	   /**< struct frame_redirect: a command was not executed. */
	FRAME_CLOSE,	   /**< struct frame_close: the publisher has ended its session. */

	/* Between a node without a dispatcher and the queue's arbiter, addressed by name. */
	FRAME_ELECT, /**< struct frame_owner: the sender offers to replace this view. */
	/** struct frame_owner: the sender asks for a view newer than the view in the frame. */
	FRAME_LOOKUP,
	FRAME_ELECTED,	/**< struct frame_owner: the answer. Node 0 means that there is no owner. */
	FRAME_ANNOUNCE, /**< struct frame_owner: a draining node names its successor. */

	/* Between a dispatcher and a subscriber, addressed by attach id. */
	FRAME_DELIVER, /**< struct frame_deliver, and a batch. */
	FRAME_REVOKE,  /**< struct frame_revoke, and the message's key. */
	FRAME_ENDED,   /**< struct frame_ended. */
	FRAME_MOVED,   /**< struct frame_owner: attach again at this node. */
	FRAME_WRITTEN, /**< struct frame_written. */

	/* From the target of a transfer to the source, addressed by transfer id. */
	FRAME_ACCEPT,  /**< struct frame_accept. */
	FRAME_REFUSE,  /**< struct frame_refuse. */
	FRAME_SYNCED,  /**< struct frame_accept: everything before FRAME_SYNC is applied. */
	FRAME_GRANTED, /**< struct frame_accept: the target has become the dispatcher. */

	/* From the source to the target, addressed by transfer id. The offer also has the name. */
	FRAME_OFFER,	/**< struct frame_offer, and the user of an inbox. */
	FRAME_ABORT,	/**< struct frame_accept, unused. */
	FRAME_SYNC,	/**< struct frame_accept. */
	FRAME_GRANT,	/**< struct frame_grant. */
	FRAME_APPEND,	/**< struct frame_records, struct frame_record[], and a batch. */
	FRAME_SETTLE,	/**< struct frame_records, and struct rp_queue_range[]. */
	FRAME_DEDUP,	/**< struct frame_dedup, and a key. */
	FRAME_ENTRY,	/**< struct frame_entry, the rejectors, the group's name, and a reason. */
	FRAME_CONSUMER, /**< struct frame_consumer, and the settings. */
	FRAME_RUN,	/**< struct frame_run of the last consumer, and the run's data. */
	FRAME_REPLY_STREAM, /**< struct frame_reply_stream, the job's key, and the name of the job's
			       queue. */
	FRAME_SESSION,	    /**< struct frame_session. */
	FRAME_OUTCOME,	    /**< struct frame_result kept for the last session, and the data. */

	/* From a subscriber to a dispatcher, addressed by attach id. */
	FRAME_LEFT, /**< struct frame_owner: the subscriber now follows this other dispatcher. */

	FRAME_DURABLE, /**< A frame of lib/durable, addressed by name. */
	/** To a subscriber: struct frame_deliver, struct frame_chunks, the job's key, and a batch.
	 */
	FRAME_CHUNKS,
	FRAME_NATS, /**< A record of the NATS listener (api/nats/mesh/record_priv.h), without
		       address. */
	/** To a consumer's node: struct frame_exhausted, the queue's name and the group's name. */
	FRAME_EXHAUSTED,
	FRAME_GROUP,   /**< Part of a transfer: struct frame_group, and the group's settings. */
	FRAME_REMOVED, /**< struct frame_removed, addressed by name. See removal.h. */
	FRAME_SLOTS,   /**< To a dispatcher: struct frame_slots, addressed by attach id. */
	/** Part of a transfer: struct frame_records, and struct frame_run_time[]. */
	FRAME_RUN_TIMES,
	FRAME_SPACE, /**< struct frame_space. The address is the hash for the answer. */
	/** To a node with waiters: struct frame_task_ended, the queue's name and the task's id. */
	FRAME_TASK_ENDED,
	/** Part of a transfer: struct frame_task_error, and the last error of a task. */
	FRAME_TASK_ERROR,
	FRAME_TYPE_END
};

/** Returns true if a known frame type is a command. The commands lie around the other types. */
static inline bool frame_is_command(uint8_t type)
{
	return type < FRAME_RESULT || type >= RP_QUEUE_TASK_SUBMIT;
}

/** Returns the size of the struct of a command for one message, job or task. */
static inline size_t command_fixed_bytes(uint8_t type)
{
	static const uint8_t sizes[UINT8_MAX + 1] = {
		[RP_QUEUE_GET] = sizeof(struct rp_queue_get),
		[RP_QUEUE_REJECT] = sizeof(struct rp_queue_reject),
		[RP_QUEUE_RETRY] = sizeof(struct rp_queue_retry),
		[RP_QUEUE_UNDELIVER] = sizeof(struct rp_queue_undeliver),
		[RP_QUEUE_EXTEND] = sizeof(struct rp_queue_extend),
		[RP_QUEUE_DISCARD] = sizeof(struct rp_queue_discard),
		[RP_QUEUE_FINISH] = sizeof(struct rp_queue_finish),
		[RP_QUEUE_CANCEL] = sizeof(struct rp_queue_cancel),
		[RP_QUEUE_JOB_OPEN] = sizeof(struct rp_queue_job_open),
		[RP_QUEUE_JOB_ABORT] = sizeof(struct rp_queue_job_abort),
		[RP_QUEUE_JOB_END] = sizeof(struct rp_queue_job_end),
		[RP_QUEUE_JOB_REDELIVER] = sizeof(struct rp_queue_job_redeliver),
		[RP_QUEUE_JOB_SETTLE] = sizeof(struct rp_queue_job_settle),
		[RP_QUEUE_JOB_PROBE] = sizeof(struct rp_queue_job_probe),
		[RP_QUEUE_JOB_CHECK] = sizeof(struct rp_queue_job_check),
		[RP_QUEUE_JOB_PAUSE] = sizeof(struct rp_queue_job_pause),
		[RP_QUEUE_JOB_CONTINUE] = sizeof(struct rp_queue_job_continue),
		[RP_QUEUE_JOB_SEEK] = sizeof(struct rp_queue_job_seek),
		[RP_QUEUE_JOB_THROTTLED] = sizeof(struct rp_queue_job_throttled),
		[RP_QUEUE_TASK_SUBMIT] = sizeof(struct rp_queue_task_submit),
		[RP_QUEUE_TASK_GET] = sizeof(struct rp_queue_task_get),
		[RP_QUEUE_TASK_CANCEL] = sizeof(struct rp_queue_task_cancel),
		[RP_QUEUE_TASK_RETRY] = sizeof(struct rp_queue_task_retry),
		[RP_QUEUE_TASK_FORGET] = sizeof(struct rp_queue_task_forget),
	};

	return sizes[type];
}

/** Returns true for a command with which a client adds new messages. */
static inline bool command_publishes(uint8_t type)
{
	return type == RP_QUEUE_PUBLISH || type == RP_QUEUE_PUBLISH_ONCE ||
	       type == RP_QUEUE_TASK_SUBMIT;
}

/** Returns true for a command that finds a task by its id, and answers with a report. */
static inline bool command_reports_task(uint8_t type)
{
	return type == RP_QUEUE_TASK_GET || type == RP_QUEUE_TASK_CANCEL ||
	       type == RP_QUEUE_TASK_RETRY || type == RP_QUEUE_TASK_FORGET;
}

/** The command may have been executed before, because a reset may have lost the result. */
#define FRAME_COMMAND_DOUBTFUL 0x01
/** Only the dispatcher of a durable queue may execute the command. */
#define FRAME_COMMAND_DURABLE 0x02

struct RP_PACKED frame_command {
	uint64_t from;	  /**< The publisher's queue id. */
	uint64_t session; /**< Unique for the publisher's node and incarnation. */
	uint64_t sequence;
	uint64_t answered; /**< The publisher has the results of all lower sequence numbers. */
	uint64_t age_ns;
	uint32_t hash;		/**< The queue's hash, which selects the stream for a redirect. */
	uint32_t epoch;		/**< The publisher's view of the epoch. */
	uint32_t session_epoch; /**< The epoch at which this node was first sent the session, or 0.
				 */
	uint8_t flags;
};

/** The command was an output, and the job's requester is too far behind. */
#define FRAME_RESULT_THROTTLED 0x01
/** The publisher needs the message ids, so the result is not plain success and is kept. */
#define FRAME_RESULT_IDS 0x02
/** The result waits for a commit, which a replaced dispatcher cannot get. */
#define FRAME_RESULT_NEEDS_COMMIT 0x04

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
};

struct RP_PACKED frame_close {
	uint64_t session;
};

struct RP_PACKED frame_owner {
	uint64_t node;
	uint32_t epoch;
};

/** The low bits of an attach id count the attaches, and the others identify the subscription. */
#define ATTACH_SERIAL_MASK 0xffffull
/** The size of the events that a dispatcher may send before the subscriber returns credit. */
#define CONSUMER_WINDOW_BYTES (1u << 20)

/** Connects a consumer to a subscription. The settings follow. */
struct RP_PACKED rp_queue_attach {
	uint8_t consumer[RP_UUID_BYTES];
	uint64_t attach_id;
	uint64_t start_revision;
	/** The subscription was attached before, and may not replace another subscription. */
	uint8_t again;
	uint8_t drain; /**< An enum drain_state other than DRAIN_ENDED. */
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
	uint8_t how;	       /**< An enum rp_queue_close. */
};

/** Gives back the deliveries from `first_event` on, which could not be written. */
struct RP_PACKED rp_queue_return {
	uint8_t consumer[RP_UUID_BYTES];
	uint64_t attach_id;
	uint64_t first_event;
};

/**
 * Enqueues the messages of a split brain's loser. A struct frame_record for each message follows,
 * and then the batch.
 */
struct RP_PACKED rp_queue_merge {
	uint32_t count;
};

struct RP_PACKED frame_deliver {
	uint64_t first_event, first_id, age_ns;
	uint32_t count, deliveries;
	uint32_t remaining;
};

/** FRAME_CHUNKS counts against the consumer's window with its variable part plus this amount. */
#define CHUNKS_WINDOW_COST 256

struct RP_PACKED frame_chunks {
	uint64_t job_id;
	uint32_t number;
	uint8_t key_bytes;
	uint8_t ends_job;
};

struct RP_PACKED frame_revoke {
	uint64_t event, id;
	uint8_t kind; /**< An enum rp_notice_kind. */
};

struct RP_PACKED frame_exhausted {
	uint64_t id;
	uint32_t deliveries;
	uint8_t name_bytes;
};

struct RP_PACKED frame_task_ended {
	uint8_t name_bytes;
};

struct RP_PACKED frame_task_error {
	uint64_t id;
};

struct RP_PACKED frame_removed {
	uint64_t wall_ns, age_ns; /**< The time of the removal, and the time since then. */
};

struct RP_PACKED frame_ended {
	uint8_t reason; /**< An enum rp_queue_end. */
};

struct RP_PACKED frame_written {
	uint64_t event;
	uint32_t credit_bytes;
};

/** The settings that a worker's report changes; see struct rp_consumer_settings. */
struct RP_PACKED frame_slots {
	uint64_t busy_event;
	uint32_t busy, prefetch;
	uint8_t stopped, silent;
};

struct RP_PACKED frame_offer {
	uint64_t bytes;	      /**< The memory that the target must reserve. */
	uint64_t incarnation; /**< In a repeated grant, the target that the grant is for; else 0. */
	uint32_t epoch;	      /**< The epoch that the target is to get. */
	uint8_t is_last_resort; /**< Not 0 in the second round of a drain; see target.h. */
};

struct RP_PACKED frame_refuse {
	/** With `lacks_memory`: what the target would give to the queue, apart from the quota. */
	uint64_t free_bytes;
	uint8_t lacks_memory; /**< The offer is refused for no other reason. */
};

/** The sender's message memory. */
struct RP_PACKED frame_space {
	uint64_t limit_bytes, used_bytes;
	/** Not 0 if the receiver should answer with the receiver's figures. */
	uint8_t is_question;
};

struct RP_PACKED frame_accept {
	uint64_t incarnation; /**< Identifies this run of the target's shard. */
};

struct RP_PACKED frame_grant {
	uint64_t first_id, next_id;
	uint64_t pin_node; /**< A node that has asked for the queue, or 0. */
	uint32_t epoch;
	uint8_t pinned;
};

struct RP_PACKED frame_records {
	uint32_t count;
};

struct RP_PACKED frame_record {
	uint64_t id, age_ns;
	uint32_t deliveries; /**< For RP_QUEUE_MERGE. Includes MARK_PARKED for a parked message. */
};

struct RP_PACKED frame_dedup {
	uint64_t left_ns;
	uint64_t id;
};

/** The key follows. RP_QUEUE_MERGE_KEYS has a list of these. */
struct RP_PACKED frame_merged_key {
	uint64_t left_ns;
	uint64_t id;
	uint8_t key_bytes;
};

/** In FRAME_ENTRY, stands for a consumer group that the sender does not know. No group has this
 * name. */
#define FRAME_UNKNOWN_GROUP ";"

struct RP_PACKED frame_entry {
	uint64_t id;
	uint64_t delay_ns;
	uint32_t deliveries, failures, backoffs, rejector_count;
	uint8_t state, outcome, crashes, group_bytes;
	uint8_t folded; /**< The sender has the state in the descriptor, and no entry. */
	uint64_t wait;	/**< The union mark_wait of an orphan, or 0. */
};

struct RP_PACKED frame_group {
	uint64_t idle_ns; /**< The time since a member last left. */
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
};

struct RP_PACKED frame_run {
	uint64_t first_event, first_id, age_ns;
	uint32_t count;
	uint8_t kind, written;
	uint8_t unrouted; /**< The run consists of chunks that wait for a consumer. */
	uint8_t notice_kind;
};

struct RP_PACKED frame_reply_stream {
	uint64_t job_id, left_ns, unwritten_bytes, blocked_ns;
	uint32_t max_bytes, chunk_count, fenced_attempt;
	uint8_t state, outcome, paused, key_bytes;
};

/** A struct run_estimate. */
struct RP_PACKED frame_run_time {
	uint64_t key, mean_ns;
	uint8_t runs, cut_score;
};

struct RP_PACKED frame_session {
	uint64_t node, session, next_sequence;
};

/** The size of each frame type's fixed part, or 0 for an unknown type. */
extern const uint8_t frame_fixed_bytes[UINT8_MAX + 1];

/** A frame that has been received, and whose fixed part is known to be complete. */
struct frame {
	uint64_t node; /**< The sender. */
	uint8_t type;
	uint64_t to;
	struct rp_span name;
	const void *fixed;
	struct rp_span rest; /**< The variable part. */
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

/**
 * Removes `bytes` bytes from the front of a span.
 *
 * @return The address of those bytes, or NULL if the span is shorter.
 */
static inline const void *span_take(struct rp_span *span, uint64_t bytes)
{
	const uint8_t *start = span->data;

	if (span->length < bytes)
		return NULL;
	*span = (struct rp_span){start + bytes, span->length - bytes};
	return start;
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
