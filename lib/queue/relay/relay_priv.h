/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The objects of publishers, subscriptions, waiters for tasks and removals. Only this module and
 * the checker use them.
 *
 * Terms of this folder, besides those of lib/queue/state.h:
 * - accept timeout: the time (accept_ns) for which a client may leave events unread. The events are
 *   then *recalled* from the owner, and returned to the dispatcher for other consumers.
 * - arbiter: the node that decides the claims for a queue, so that two nodes do not both win.
 * - attach: the command that asks the dispatcher for a consumer's events. Each has a new id.
 * - claim: a node's request to become the dispatcher, at a higher epoch.
 * - credit: the size of written events, which the dispatcher may then send in further events.
 * - home: the node that has created an inbox. An inbox has no record while it stays at home.
 * - outstanding command: a command without a result that is sent or doubtful.
 * - passed: said of an event that the owner has taken, and may not have written yet.
 * - question: an RP_QUEUE_TASK_GET of a waiter. A *repeated* question is any but the first.
 * - record: the replicated key that names a queue's dispatcher. Records spread slowly.
 * - report: a change of a worker's slots (queue/consumer/kept_slots.h). Reports can be frequent,
 *   and therefore travel in a frame of their own, whereas other settings need a new attach.
 * - reset: the loss of a stream, and possibly of frames in both directions.
 * - ring: the sleeping waiters for one id, of which only the first is in task_waits.by_id.
 * - throttled job: a job whose requester reads too slowly. The results of its accepted chunks are
 *   withheld as *waiters*, which slows the worker down. A *probe* is the command that asks the
 *   dispatcher whether the requester has caught up.
 */

#include <queue/relay/command_run.h>
#include <queue/relay/ownership.h>
#include <queue/relay/publisher.h>
#include <queue/relay/subscriber.h>

/** The result of accepted chunks, which waits until their requester catches up. */
struct waiter {
	struct rp_list link;
	publisher_done *done;
	uint64_t token;
	uint32_t count; /**< See rp_queue_result.count. */
};

/**
 * A job whose requester is behind. The job has one probe, however many chunks its worker sends. The
 * waiters are not pending commands, and the worker's protocol bounds their number.
 */
struct throttled_job {
	struct rp_hmap_node by_key;
	struct rp_list waiters;
	struct timer timer; /**< Armed exactly while the probe is on publisher.throttled. */
	struct queue *queue;
	struct command *probe;
	uint64_t since_ns;
};

/** A command without a result. The command is on publisher.commands, or on .throttled. */
struct command {
	struct rp_list link;
	publisher_done *done;
	uint64_t token;
	struct throttled_job *job; /**< The job that a probe asks about, or NULL. */
	uint64_t submitted_ns;	   /**< The time of the submission, and later of the first send. */
	uint64_t age_ns;	   /**< The age at that time. */
	uint32_t body_bytes;
	uint8_t type;
	uint8_t claim; /**< An enum claim. */
	bool was_sent : 1;
	bool is_unawaited : 1; /**< See rp_queue_request.is_unawaited. */
	bool is_large : 1;     /**< The shared body travels as a large record. */
	bool is_shared;	       /**< `body` is a struct shared_body. */
	uint8_t body[];
};

/** The memory of a command that is a run, which has space for further items. */
#define RUN_BLOCK_BYTES 4096

/** Returns the size of the block of a command that stores `stored_bytes` in `body`. */
static inline size_t command_block_bytes(uint8_t type, size_t stored_bytes)
{
	size_t bytes = sizeof(struct command) + stored_bytes;

	return command_is_run(type) ? RP_MAX(bytes, (size_t)RUN_BLOCK_BYTES) : bytes;
}

/** The body of a large command, which stays in its buffer. */
struct shared_body {
	struct rp_buffer *buffer;
	const uint8_t *data;
};

static inline struct command *command_of(const struct rp_list *n)
{
	return rp_list_entry(n, struct command, link);
}

static inline struct shared_body *shared_of(const struct command *c)
{
	return (struct shared_body *)(uintptr_t)c->body;
}

static inline struct rp_span body_of(const struct command *c)
{
	return (struct rp_span){c->is_shared ? shared_of(c)->data : c->body, c->body_bytes};
}

/** Returns the time since a command was submitted. */
static inline uint64_t command_age_ns(const struct rp_queues *qs, const struct command *c)
{
	return c->age_ns + qs->now_ns - c->submitted_ns;
}

/** Returns the number of messages that a command publishes if it succeeds. */
static inline uint32_t published_count(const struct command *c)
{
	if (c->type == RP_QUEUE_PUBLISH)
		return ((const struct rp_queue_publish *)body_of(c).data)->count;
	return rp_frame_has(c->type, RP_TRAIT_PUBLISHES) ? 1 : 0;
}

/**
 * `commands` is in the order of submission, and results arrive in the same order. The first `sent`
 * commands are on their way to `node`. The first `doubtful` commands were sent before a reset, and
 * may have been executed. Neither number exceeds `count`, but either may be the larger.
 */
struct publisher {
	struct workload *workload; /**< Counts the commands, even after a change of the tenant. */
	struct rp_list commands;
	struct rp_list *unsent; /**< The first command that has to be sent, or the list's head. */
	uint32_t count, sent, doubtful;
	uint32_t claims[CLAIM_ALWAYS + 1]; /**< The number of commands with each need. */
	uint64_t bytes;			   /**< The size of the bodies of `commands`. */
	uint64_t sent_bytes;		   /**< The part of `bytes` that has been sent. */
	uint64_t session;
	uint64_t answered;   /**< The sequence number of the first command. */
	uint64_t node;	     /**< The node that the session is sent to, or 0 without a session. */
	uint64_t remote_id;  /**< That node's id for the queue, or 0. */
	bool has_put_chunks; /**< A result has had FRAME_RESULT_HAD_CHUNKS. */
	uint32_t session_epoch;		    /**< See frame_command.session_epoch. */
	uint64_t backoff_ns, send_after_ns; /**< These delay the resend after repeated redirects. */
	uint64_t used_ns;		    /**< The time of the last result. */
	uint64_t moved_ns; /**< No timeout counts from before this time; see note_movement(). */
	uint64_t check_ns; /**< No timeout or idle close is due before this time. */
	/** The probes that wait for the timers of their jobs. */
	struct rp_list throttled;
	struct rp_hmap throttled_jobs; /**< The table's key is a hash of the job's key. */
};

enum subscription_state {
	SUBSCRIPTION_ATTACHING, /**< The attach command has no result yet. */
	SUBSCRIPTION_WAITING,	/**< The attach command has failed, and will be repeated. */
	SUBSCRIPTION_ATTACHED,
	SUBSCRIPTION_RECALLING, /**< The client does not read, so the owner is dropping events. */
	/** The dropped events are returned, and the client is still behind. */
	SUBSCRIPTION_BLOCKED,
	SUBSCRIPTION_CLOSED, /**< The client has gone. Only its record is still to be updated. */
	SUBSCRIPTION_STATE_COUNT
};

/** An event that the owner could not take yet. */
struct queued_event {
	struct rp_list link;
	/** Contains `rest`, or is NULL if `rest` is a copy in `bytes`. */
	struct rp_buffer *buffer;
	struct rp_span rest;
	uint32_t size; /**< The size of the allocation. */
	uint8_t type;
	uint8_t bytes[]; /**< Begins with the frame's bytes before `rest`; see pass_event(). */
};

/**
 * An event is first *passed* to the engine's owner, and later *written* to the client's socket.
 *
 * - A subscription has a handle, and counts against the quota, unless the subscription is closed.
 * - A subscription is on rp_queues.awaited.all if the subscription is open and the client cannot
 *   fail over.
 * - `queued` is empty unless the subscription is attached. The subscription is in
 *   LINE_EVENTS of a workload exactly while `queued` is not empty.
 * - `written_event` is at most `passed_event`, unless a dispatcher has restarted the numbering.
 */
struct subscription {
	struct rp_list link;	      /**< A place on roles.subscriptions. */
	struct rp_list backpressured; /**< A place in a workload's LINE_EVENTS, or on no list. */
	struct rp_hmap_node by_id, by_handle;
	struct timer timer;
	struct queue *queue;
	enum subscription_state state;
	uint8_t uuid[RP_UUID_BYTES];
	struct rp_consumer_settings settings; /**< Points into `settings_data`. */
	struct vector settings_data;
	bool recorded;		/**< The consumer's record has been seen to name this node. */
	bool unrecorded;	/**< The consumer has no record at all. */
	bool has_record;	/**< The owner has been asked to write the record. */
	bool must_write_record; /**< The write of the present settings has been postponed. */
	bool was_attached;	/**< Some attach has succeeded. */
	bool disconnected;	/**< The client, and not this node, has closed the subscription. */
	bool must_send_slots;	/**< The present attach lacks the worker's last report. */
	uint8_t drain;		/**< An enum drain_state. */
	uint32_t reset_stamp;	/**< The attach has survived the resets up to this number. */
	struct rp_list awaited; /**< A place on rp_queues.awaited.all, or on no list. */
	uint64_t opened_ns;
	uint64_t attach_id; /**< by_id.key, and a serial number that each attach increments. */
	uint64_t node; /**< The dispatcher of the present attach, or 0 while that is unknown. */
	/** The start of the wait for a dispatcher, or for the client to read. */
	uint64_t since_ns;
	struct rp_list queued; /**< The struct queued_event, in order. */

	/** The revision to resume from: the last event passed on, plus one. */
	uint64_t next_event;
	uint64_t passed_event, written_event;
	/** The first event that the owner has dropped at the close, or 0. */
	uint64_t dropped_event;
	uint64_t begun_task_event; /**< See rp_queue_unsubscribe(). */
	uint64_t report_event; /**< The dispatcher must be notified when this event is written. */
	/**
	 * The size of the passed events becomes credit when the events are written. Two sums
	 * replace a size for each event: `mark_bytes` for the events up to `mark_event`, and
	 * `later_bytes` for the rest. `credit_bytes` is the credit that has not been sent to the
	 * dispatcher yet.
	 */
	uint64_t mark_event, mark_bytes, later_bytes, credit_bytes;
	uint64_t deliveries;
	struct rp_client_info client;
	struct tree_node by_uuid;
};

/** The open question of a waiter for a task; see task_wait.h. */
enum question {
	QUESTION_NONE,
	QUESTION_POSTPONED, /**< A denial waits for a sync. */
	QUESTION_FIRST,
	QUESTION_REPEATED,
};

/** A client's request that waits for a task. */
struct task_waiter {
	struct rp_list link;	   /**< A place on one of the lists of struct task_waits. */
	struct rp_list same_id;	   /**< A ring of sleeping waiters whose ids have the same hash. */
	struct rp_hmap_node by_id; /**< For the first of a ring: a place in task_waits.by_id. */
	struct timer timer;	   /**< Armed while the request's `wait_ms` is not 0. */
	struct queue *queue;
	struct rp_hmap_node by_token; /**< The key is the token of the client's request. */
	uint32_t round;		      /**< The value of task_waits.round at the last question. */
	uint8_t flags; /**< For the next struct rp_queue_task_get, as is `wait_ms`. */
	uint32_t wait_ms;
	uint16_t body_bytes;
	uint8_t type;	  /**< See RP_TRAIT_REPORTS_TASK. */
	uint8_t question; /**< An enum question. */
	bool is_indexed;  /**< `by_id` is linked. */
	/** The node had no record of a durable queue at the last question. */
	bool may_lack_record;
	uint8_t body[]; /**< The body of the waiter's command. */
};

/** What this node knows about a queue's dispatcher. With any change, the waiters ask again. */
struct task_view {
	uint64_t dispatcher;
	uint32_t epoch;
	bool is_recorded, is_durable;
};

/** The waiters of a queue. Exactly the waiters with an open question are on `asking`. */
struct task_waits {
	struct rp_list asking, sleeping, woken;
	/**
	 * The postponed waiters. A sync is open exactly while `syncing` has those that it covers.
	 */
	struct rp_list syncing, unsynced;
	struct rp_hmap by_id, by_token;
	struct task_view view;
	uint32_t count;
	uint32_t repeated_count; /**< The open questions of the kind QUESTION_REPEATED. */
	uint32_t round;		 /**< Counts the events that make all waiters ask again. */
};

/** A removal is both on rp_queues.removals and in .removals_by_name. A name has one at most. */
struct removal {
	struct rp_list link;
	struct rp_hmap_node by_name;
	uint64_t wall_ns; /**< By the clock of the node that has removed the queue. */
	uint64_t at_ns;	  /**< By this shard's clock. The value may have wrapped. */
	uint64_t learned_ns;
	uint8_t name_bytes;
	uint8_t name[];
};
