/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The commands that a queue's dispatcher executes, and the byte format of their bodies.
 *
 * Everything that changes a queue is a command. A node submits a command to its own shard, which
 * forwards the command to the dispatcher. The dispatcher executes each command at most once, in the
 * order of submission, and returns a result. Integers are little-endian. A filter has the form and
 * the limit of rp_consumer_settings.filter.
 */

#include <model/consumer_settings.h>
#include <queue/batch.h>

/** The numbers are frame types on the wire. */
enum rp_queue_command {
	/** Enqueues all messages of a batch, or none. Body: struct rp_queue_publish, the batch. */
	RP_QUEUE_PUBLISH = 1,
	/** Acks all listed messages, or none. Body: struct rp_queue_ack, struct rp_queue_range[].
	 */
	RP_QUEUE_ACK = 2,
	/** Reads an unacked message. Body: struct rp_queue_message_ref. */
	RP_QUEUE_GET = 3,
	/** Requeues a message for other consumers. Body: struct rp_queue_message_ref, a reason. */
	RP_QUEUE_REJECT = 4,
	/** Requeues a message for any consumer, after a delay. Body: as for RP_QUEUE_REJECT. */
	RP_QUEUE_RETRY = 5,
	/**
	 * Cancels the jobs with a key, or a single such job. Body: struct rp_queue_job_ref, the
	 * key.
	 */
	RP_QUEUE_CANCEL = 6,
	/**
	 * Moves the queue to the submitting node as soon as possible, and pins the queue there. No
	 * body.
	 */
	RP_QUEUE_PIN = 7,
	/**
	 * Opens a job's reply stream. Body: struct rp_queue_job_ref, the key, the job's queue. An
	 * inbox answers a resent submission with RP_Q_EXISTS until the requester has confirmed the
	 * job's end, and with RP_Q_NOT_LIVE if the inbox has lost its state.
	 */
	RP_QUEUE_JOB_OPEN = 8,
	/**
	 * Ends a job at its reply queue. With the outcome RP_QUEUE_CANCELLED, the requester and the
	 * job's queue are told. Otherwise the job was refused, and only its reply stream is
	 * removed. Body: as for RP_QUEUE_CANCEL.
	 */
	RP_QUEUE_JOB_ABORT = 9,

	/* Only the engine submits the commands below. */

	/** Asks a reply queue to end a job. Body: as for RP_QUEUE_CANCEL, and a reason. */
	RP_QUEUE_JOB_END = 10,
	/** Asks a reply queue whether a job may go to another worker. Same body. */
	RP_QUEUE_JOB_REDELIVER = 11,
	/** Tells a job's queue that the job has ended. Same body, with the worker's code. */
	RP_QUEUE_JOB_SETTLE = 12,
	/** Asks a reply queue whether a job's requester is still behind. Same body. */
	RP_QUEUE_JOB_PROBE = 13,
	/** Connects a consumer to a subscription. Body: struct frame_attach, the settings. */
	RP_QUEUE_ATTACH = 14,
	/** Reports that a consumer's client has disconnected. Body: struct frame_detach. */
	RP_QUEUE_DETACH = 15,
	/** Gives back deliveries that could not be written. Body: struct frame_detach. */
	RP_QUEUE_RETURN = 16,
	/** Enqueues the messages of a split brain's loser. Body: struct frame_records. */
	RP_QUEUE_MERGE = 17,
	/**
	 * Asks a reply queue whether it still has a job's reply stream. The result is RP_Q_EXISTS
	 * instead of RP_Q_OK if the job has had a chunk since the last check, or waits for its
	 * requester. The reply queue cancels a job that its requester has blocked for too long;
	 * see rp_queue_job_ref. Body: as for RP_QUEUE_CANCEL.
	 */
	RP_QUEUE_JOB_CHECK = 18,

	/* Clients submit the commands below. */

	/**
	 * Makes a job's requester count as behind, whatever it has confirmed, or ends that state.
	 * Body: as for RP_QUEUE_CANCEL.
	 * A reply queue also sends RP_QUEUE_JOB_PAUSE to the job's queue when the worker first has
	 * to wait, so that a timeout does not count against the worker.
	 */
	RP_QUEUE_JOB_PAUSE = 19,
	RP_QUEUE_JOB_CONTINUE = 20,

	/**
	 * Copies the next messages of a durable queue, in any state. Body: struct rp_queue_export.
	 * The result's data is struct rp_queue_exported and a *page*, which has a struct
	 * rp_queue_saved before each message.
	 */
	RP_QUEUE_EXPORT = 21,
	/**
	 * Enqueues the messages of a page with new ids. Body: struct rp_queue_import, the page. The
	 * result's `count` is the queue's durability, and its data is struct rp_queue_imported.
	 */
	RP_QUEUE_IMPORT = 22,

	/**
	 * Adds chunks to a job's reply stream. Body: struct rp_queue_respond, the job's key, and a
	 * batch that passes rp_chunks_check(). Chunks that it has already are dropped. The
	 * result waits while the requester is behind. For RP_Q_GAP, and for a command without
	 * chunks, the result's `count` is the number of chunks that the reply stream has.
	 */
	RP_QUEUE_RESPOND = 23,

	/**
	 * Sets the credit of a consumer that has the setting `pull`, and delivers the ready
	 * messages that the credit allows before the result. Body: struct rp_queue_pull. The
	 * result's `first_id` is the consumer's next event, or 0 if unknown.
	 */
	RP_QUEUE_PULL = 24,
	/**
	 * Restarts the ack timeout of a message, and of the messages that were delivered in the
	 * same batch. Body: struct rp_queue_message_ref.
	 */
	RP_QUEUE_EXTEND = 25,
	/** Discards an unacked message as rejected. Body: as for RP_QUEUE_REJECT. */
	RP_QUEUE_DISCARD = 26,
	/**
	 * Counts messages. Body: a filter or nothing, optionally a semicolon and the name of a
	 * consumer group or nothing, and after that optionally RP_QUEUE_STAT_COPIES. The result's
	 * data is struct rp_queue_stat.
	 */
	RP_QUEUE_STAT = 27,
	/**
	 * Removes messages in any state, or requeues parked messages. Body: struct rp_queue_purge,
	 * and a filter or nothing. If a part of the range remains, the result's data is the struct
	 * for the next command.
	 */
	RP_QUEUE_PURGE = 28,
	/**
	 * Publishes one message unless a message with the same name was published recently. Body:
	 * struct rp_queue_once, the name, and the body of RP_QUEUE_PUBLISH. For a duplicate, the
	 * result's `count` is 1 and its `first_id` is that of the original.
	 */
	RP_QUEUE_PUBLISH_ONCE = 29,
	/**
	 * Finds a stored message by its sequence number or its key. Body: struct rp_queue_search,
	 * and a filter or nothing. The result's data is the updated struct.
	 */
	RP_QUEUE_SEARCH = 30,
	/**
	 * Removes all messages and the deduplication window, also from the nodes that cannot be
	 * reached. Consumers stay. RP_Q_NOT_FOUND is a success too. No body. With a body of one
	 * byte, the engine removes only the oldest messages, up to the age of the command.
	 */
	RP_QUEUE_REMOVE = 31,

	/*
	 * The commands for tasks (task.h). A known id of another submitter gives RP_Q_DENIED,
	 * unless the request has RP_TASK_ANY_SUBMITTER.
	 */

	/**
	 * Enqueues a task unless its id is known. Body: struct rp_task_request, and one encoded
	 * message with a task part, whose submitter must be the caller. The result's `count` is 1
	 * if the id was known.
	 */
	RP_QUEUE_TASK_SUBMIT = 128,
	/**
	 * Reports a task; see rp_task_report_read(). Body: struct rp_task_request, the id. With
	 * `wait_ms`, the result comes when the task has its outcome, or else after that time with
	 * the state of the unfinished task. The queue's later commands do not wait meanwhile, and
	 * may overtake this command. An unknown id gives RP_Q_NOT_FOUND.
	 */
	RP_QUEUE_TASK_GET = 129,
	/**
	 * Cancels an unfinished task, and revokes its delivery. The body and the result are those
	 * of RP_QUEUE_TASK_GET without a wait and without the task's result.
	 */
	RP_QUEUE_TASK_CANCEL = 130,
	/**
	 * Ends the delivery of a task or a plain message for good. Body: struct
	 * rp_queue_message_ref, and the result or, with RP_QUEUE_ERROR, the error. For a plain
	 * message a result is an ack, and an error dead-letters or parks the message. A result that
	 * is too large fails its task, and the command still succeeds. The command may be late, as
	 * an ack may. RP_Q_NOT_FOUND means that the message has left the queue.
	 * After RP_Q_OUTCOMES_FULL, a worker with `names_deliveries` still has the task and repeats
	 * the command. Any other worker has lost the attempt.
	 */
	RP_QUEUE_FINISH = 131,
	/**
	 * Replaces a failure with its task, which waits with fresh attempts. No limit refuses that
	 * task. The body and the result are those of RP_QUEUE_TASK_CANCEL. The result's `count` is
	 * 0 if the task is unchanged.
	 */
	RP_QUEUE_TASK_RETRY = 132,
	/** Works as RP_QUEUE_TASK_RETRY, but reports an outcome and then removes that outcome. */
	RP_QUEUE_TASK_FORGET = 133,
	/**
	 * Lists a page of the tasks of all submitters. Body: struct rp_task_listing. The result's
	 * data is the body for the next page, and the rows for rp_task_row_take().
	 */
	RP_QUEUE_TASK_LIST = 134,
};

/**
 * The batch is a dead letter, or a replay of a dead letter. Deduplication and fail_fast do not
 * apply.
 */
#define RP_QUEUE_PUBLISH_DEAD_LETTER 0x01
/** A job is refused with RP_Q_NO_CONSUMER if the queue has no worker. */
#define RP_QUEUE_PUBLISH_FAIL_FAST 0x02
/** A job is accepted even if no worker has the capabilities that the job needs. */
#define RP_QUEUE_PUBLISH_WAIT 0x08
/**
 * The result identifies every message, even if the command had to be resent. The ids are
 * consecutive from the result's `first_id`, unless its data has a struct rp_queue_published for
 * each message.
 */
#define RP_QUEUE_PUBLISH_WANT_IDS 0x04
/** Each plain message is parked on arrival. The value of its first header is the reason. */
#define RP_QUEUE_PUBLISH_PARKED 0x10
/**
 * The batch was published to a NATS stream. The batch is refused with RP_Q_NO_DISPATCHER if the
 * deletion of that stream has begun meanwhile.
 */
#define RP_QUEUE_PUBLISH_STREAM 0x20

struct RP_PACKED rp_queue_published {
	uint64_t id; /**< For a duplicate, the id of the original. */
	uint8_t duplicate;
};

struct RP_PACKED rp_queue_publish {
	uint32_t count; /**< The number of messages in the batch, at least 1. */
	uint8_t flags;	/**< RP_QUEUE_PUBLISH_ flags. */
};

/** The command applies whichever consumer has the message, so `consumer` is ignored. */
#define RP_QUEUE_ANY_CONSUMER 0x01
/** The result of an ack includes the messages. */
#define RP_QUEUE_WANT_MESSAGE 0x02
/**
 * For RP_QUEUE_RETRY: no handler has begun the message, so the delivery is not counted. In place of
 * a reason, the body has nothing or a struct rp_queue_unseen.
 */
#define RP_QUEUE_UNSEEN 0x08
/**
 * For RP_QUEUE_RETRY: a struct rp_queue_attempt precedes the reason. The command fails with
 * RP_Q_EXISTS if the message has been delivered again since, so a client may repeat the command.
 * For RP_QUEUE_FINISH: the same, but the attempt is in `delay_ms`.
 */
#define RP_QUEUE_OF_ATTEMPT 0x02
/** For RP_QUEUE_GET: the result has the message's key and fields, but an empty value. */
#define RP_QUEUE_WITHOUT_VALUE 0x10
/** For RP_QUEUE_DISCARD: the response of the job is incomplete, so the job fails. */
#define RP_QUEUE_RESPONSE_LOST 0x20
/**
 * For RP_QUEUE_FINISH, and for _RETRY with RP_QUEUE_OF_ATTEMPT: the worker never learns of a
 * failure, so its node repeats the command while a durable queue fails over.
 */
#define RP_QUEUE_REPEAT 0x20
/** For RP_QUEUE_REJECT: a queue without a dead-letter queue parks a plain message. */
#define RP_QUEUE_MAY_PARK 0x40
/**
 * For RP_QUEUE_RETRY and _FINISH: the rest of the body is an error from rp_task_error_write(). A
 * retry without this flag has the code WORKER_ERROR.
 */
#define RP_QUEUE_ERROR 0x04
/** For RP_QUEUE_ACK, _RETRY, _DISCARD and _FINISH: the worker marks the result as its own fault. */
#define RP_QUEUE_FAULT 0x40
/**
 * For RP_QUEUE_RETRY, _EXTEND and _DISCARD: the command also applies to a plain message that waits
 * for its redelivery, and then counts no further failure. A discard also applies to a parked
 * message.
 */
#define RP_QUEUE_LATE 0x80
/** For RP_QUEUE_GET: the message need not be unacked, and `consumer` is ignored. */
#define RP_QUEUE_ANY_STATE 0x40
/**
 * An ack skips the messages that another consumer has, instead of failing as a whole. The result
 * counts those messages as not found, and lists nothing.
 */
#define RP_QUEUE_ACK_EACH 0x04
/**
 * Only the engine sets this flag. The command acks nothing, but lists messages whose ack, retry or
 * reject has failed. The client may not repeat that command, so the messages get a deadline if they
 * are from an earlier dispatcher.
 */
#define RP_QUEUE_ACK_FAILED 0x08

/**
 * For RP_QUEUE_ACK, _RETRY, _EXTEND and _DISCARD: an id with the epoch 0 stands for the message
 * with that sequence number, in any epoch.
 */
#define RP_QUEUE_ANY_EPOCH 0x10

/** The largest number of messages in one ack. */
#define RP_QUEUE_ACK_COUNT_MAX 65536

struct RP_PACKED rp_queue_ack {
	uint8_t consumer[RP_UUID_BYTES];
	uint8_t flags;
};

/** A range of consecutive message ids. */
struct RP_PACKED rp_queue_range {
	uint64_t first_id;
	uint32_t count;
};

/** The dispatcher keeps this much of the reason for a reject or a retry. */
#define RP_QUEUE_REASON_BYTES_MAX ((size_t)256)

/** The `delay_ms` of a retry that names no delay: the backoff for a task, and otherwise 1 s. */
#define RP_QUEUE_RETRY_DEFAULT UINT32_MAX
/** A longer delay that a client names is cut to this one. */
#define RP_QUEUE_RETRY_MS_MAX (UINT32_MAX - 1)

struct RP_PACKED rp_queue_message_ref {
	uint8_t consumer[RP_UUID_BYTES];
	uint64_t id;
	/** The delay of RP_QUEUE_RETRY. For RP_QUEUE_EXTEND, the sender's ack timeout or 0. */
	uint32_t delay_ms;
	uint8_t flags;
};

/**
 * Names the delivery that RP_QUEUE_UNSEEN returns. The command fails with RP_Q_EXISTS if the
 * consumer has the message from another delivery, so a client may repeat the command.
 */
struct RP_PACKED rp_queue_unseen {
	uint64_t event;
};

struct RP_PACKED rp_queue_attempt {
	uint32_t deliveries; /**< The delivery that has failed, which is 1 for the first. */
};

/**
 * The credit is an event number, so that the command can be repeated. A dispatcher may forget the
 * credit when the consumer attaches. After every attach, the consumer therefore gets a revocation
 * with id 0, and must send the credit again.
 */
struct RP_PACKED rp_queue_pull {
	uint8_t consumer[RP_UUID_BYTES];
	uint64_t end_event; /**< Only deliveries with a lower event number are allowed. */
};

/**
 * RP_QUEUE_STAT examines the oldest messages, and counts the rest as matching and undelivered. A
 * group that the dispatcher knows has its own counts.
 */
#define RP_QUEUE_STAT_MESSAGES_MAX 16384

struct RP_PACKED rp_queue_stat {
	uint64_t next_id; /**< The id that the next message will get. */
	uint64_t bytes;	  /**< The encoded size of all messages. */
	uint32_t depth;	  /**< All messages, with those that wait for a dead-letter queue. */
	/* The fields below describe the messages that match the filter. No count has parked ones.
	 */
	uint32_t undelivered;
	uint32_t delivered;   /**< The messages that have been delivered but not acked. */
	uint32_t redelivered; /**< Those among them that have been delivered more than once. */
	uint64_t first_id;    /**< The oldest message, or 0. */
	uint64_t first_age_ns;
};

/**
 * Asks RP_QUEUE_STAT to append a struct rp_queue_copy for each copy of a durable queue, apart from
 * the dispatcher's. A dispatcher of version 0.3.0 appends nothing.
 */
#define RP_QUEUE_STAT_COPIES ";copies"

struct RP_PACKED rp_queue_copy {
	uint64_t node;
	uint64_t lag;	    /**< The batches of changes that the copy has not confirmed. */
	uint64_t silent_ns; /**< How long the dispatcher has been waiting for the copy. */
	uint8_t is_reachable;
	uint8_t is_in_sync;
};

enum rp_queue_purge_act {
	RP_QUEUE_REMOVE_ANY,
	RP_QUEUE_REMOVE_PARKED,
	RP_QUEUE_REQUEUE_PARKED,
	RP_QUEUE_REMOVE_OUTCOMES, /**< Only the kept outcomes of tasks. */
	RP_QUEUE_RETRY_FAILED,	  /**< Applies RP_QUEUE_TASK_RETRY to the failed tasks. */
};

struct RP_PACKED rp_queue_purge {
	uint64_t first_id, end_id; /**< Excludes `end_id`. */
	uint8_t act;		   /**< An enum rp_queue_purge_act. */
};

enum rp_queue_search_mode {
	RP_QUEUE_SEARCH_EXACT, /**< The message with the sequence number, in any epoch. */
	RP_QUEUE_SEARCH_NEXT,  /**< The oldest message with at least that sequence number. */
	RP_QUEUE_SEARCH_LAST,  /**< The newest such message. */
};

struct RP_PACKED rp_queue_search {
	uint64_t sequence;
	/** 0 at the start. If not 0 in a result, the search needs a further command. */
	uint64_t next_id;
	uint64_t found_id, age_ns; /**< The message that has been found, or zeros. */
	uint8_t mode;		   /**< An enum rp_queue_search_mode. */
};

/** A position in a queue's messages. A command with another queue's `uid` copies no message. */
struct RP_PACKED rp_queue_export {
	uint64_t uid;
	uint64_t next_id;
	uint64_t end_id; /**< Excluded. 0 selects the id of the next message to arrive. */
};

struct RP_PACKED rp_queue_exported {
	struct rp_queue_export range;	 /**< The messages that remain. */
	uint64_t bytes;			 /**< The encoded size of all messages in the queue. */
	uint32_t count;			 /**< The number of messages in the page. */
	uint8_t durability;		 /**< An enum rp_queue_durability. */
	uint8_t has_tasks;		 /**< 1 if the queue may have tasks or outcomes. */
	char dead_letter[UINT8_MAX + 1]; /**< The queue's dead-letter queue, or "". */
};

/** The state of a message in a page. Backup files contain this struct, so it must not change. */
struct RP_PACKED rp_queue_saved {
	uint64_t put_ns, due_ns; /**< The wall clock at the put, and at the end of a delay or 0. */
	uint32_t deliveries;	 /**< The word of a mark (log/mark.h), without MARK_PARKED. */
	uint8_t parked;
	uint8_t outcome; /**< The enum rp_queue_outcome of a message that is leaving, or 0. */
};

/** A queue counts the pages of one restore, and takes only the page that follows them. */
struct RP_PACKED rp_queue_import {
	uint32_t restore; /**< Identifies the restore. With 0, the page is taken but not counted. */
	uint32_t position; /**< The number of earlier pages. */
	uint8_t finishes;  /**< The queue forgets the count. */
};

struct RP_PACKED rp_queue_imported {
	uint64_t messages; /**< All messages in the queue. */
	uint32_t position; /**< The number of pages that the queue has from this restore. */
	uint8_t has_begun; /**< The queue has a count for this restore. */
};

/** The longest name of a message, and the number of names that a queue remembers. */
#define RP_QUEUE_ONCE_BYTES_MAX 254
#define RP_QUEUE_ONCE_COUNT_MAX (1u << 20)

struct RP_PACKED rp_queue_once {
	uint32_t window_ms; /**< How long the name is remembered. */
	uint8_t name_bytes;
};

struct RP_PACKED rp_queue_job_ref {
	uint64_t job_id; /**< For RP_QUEUE_CANCEL, 0 selects every job with the key. */
	/**
	 * For RP_QUEUE_JOB_OPEN. For _SETTLE: the time to the first chunk, rounded up, or 0. For
	 * _CHECK: the time left until a deadline that the job's queue has brought forward, or 0.
	 */
	uint64_t ttl_us;
	/**
	 * For RP_QUEUE_JOB_OPEN: the largest chunk. For _CHECK: the milliseconds for which the
	 * requester may block the job. 0 means no limit.
	 */
	uint32_t max_bytes;
	/** For RP_QUEUE_JOB_REDELIVER: the delivery that has failed. For _OPEN: 1 if resent. */
	uint32_t attempt;
	uint8_t outcome; /**< For RP_QUEUE_JOB_ABORT, _END and _SETTLE: an enum rp_queue_outcome. */
	uint8_t key_bytes;
	uint8_t is_fault; /**< For RP_QUEUE_JOB_SETTLE: 1 if the result is the worker's fault. */
};

/** The value of rp_queue_respond.number for chunks that follow whatever the job has sent. */
#define RP_CHUNK_NEXT UINT32_MAX
/** The most chunks in one command, and the longest reason of a failure. */
#define RP_CHUNKS_MAX 256
#define RP_CHUNK_REASON_BYTES_MAX 4096
/** The result of RP_QUEUE_RESPOND waits while the requester lacks more than this of a job. */
#define RP_CHUNK_CREDIT_BYTES (256u << 10)

/**
 * The worker limits its unconfirmed chunks by itself. The result of its chunks then never waits for
 * the requester, and the result of a command without chunks waits instead.
 */
#define RP_RESPOND_WINDOWED 0x01

struct RP_PACKED rp_queue_respond {
	uint64_t job_id;  /**< 0 selects the newest job with the key. */
	uint32_t attempt; /**< The delivery by which the worker got the job, or 0 if unknown. */
	uint32_t number;  /**< The first chunk's number. A job's chunks are numbered from 0. */
	uint32_t count;
	uint8_t key_bytes;
	uint8_t flags; /**< 0 or RP_RESPOND_WINDOWED. */
};

/** One item of a result's data. `bytes` bytes of an encoded message follow each item. */
struct RP_PACKED rp_queue_found {
	uint64_t id;
	uint64_t event; /**< The event number of the last delivery, or 0. */
	uint32_t deliveries;
	uint32_t bytes;
};

/**
 * The ways in which a message leaves a queue: X(constant, word in a dead letter). Backup files
 * contain the numbers, so a new outcome goes at the end.
 */
#define RP_QUEUE_OUTCOMES(X)          \
	X(ACKED, "acked")             \
	X(EXPIRED, "expired")         \
	X(OVERFLOWED, "overflow")     \
	X(EXHAUSTED, "deliveries")    \
	X(REJECTED, "rejected")       \
	X(PURGED, "purged")           \
	X(REPLAYED, "replayed")       \
	X(COMPLETED, "completed")     \
	X(DEADLINE, "deadline")       \
	X(CANCELLED, "cancelled")     \
	X(FAILED, "failed")           \
	X(WORKER_LOST, "worker lost") \
	X(TOO_LARGE, "too large")     \
	X(TRANSFERRED, "transferred") \
	X(MERGED, "merged")           \
	X(ABANDONED, "abandoned")     \
	X(SHED, "shed")

enum rp_queue_outcome {
#define X(name, word) RP_QUEUE_##name,
	RP_QUEUE_OUTCOMES(X)
#undef X
		RP_QUEUE_OUTCOME_COUNT
};
