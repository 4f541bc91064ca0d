/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The consumers of a queue at the queue's dispatcher: their settings, their credit, their unacked
 * messages, and the numbering of their events.
 *
 * Every delivery and revocation gets the consumer's next even event number. The dispatcher keeps
 * the events that still matter as a list of runs. A client that resumes from an event number is
 * sent exactly the runs from that number on, so a reconnect neither loses nor repeats a message.
 *
 * Only the shard's thread may call these functions.
 */

#include <queue/schedule/backlog.h>
#include <queue/schedule/pool.h>

struct state;

enum run_kind {
	RUN_PLAIN, /**< First deliveries of plain messages with consecutive ids. */
	RUN_ENTRY, /**< The delivery of one message that has an entry. */
	/** An event that takes a message back. With id 0, the event only advances the client. */
	RUN_REVOKE,
	RUN_CHUNKS, /**< Response chunks of one job, which the run itself stores. */
};

/** Consecutive events of one consumer that a resume may have to repeat. */
struct run {
	struct rp_list link;
	/** For chunks or a revocation: a place on consumer.unwritten or rp_queues.replay. */
	struct rp_list replay;
	struct consumer *consumer; /**< NULL for chunks that wait for a consumer. */
	uint64_t first_event, first_id;
	/** The time of the delivery, or the time at which the delivery was written. */
	uint64_t since_ns;
	uint32_t count;
	uint32_t unacked;
	uint32_t replay_bytes; /**< Not 0 once the run is written. */
	uint8_t kind;	       /**< An enum run_kind. */
	bool extended;	       /**< `since_ns` was moved, so later runs may time out earlier. */
	bool is_shared; /**< In `data`, a reference to a buffer replaces the batch of chunks. */
	bool reports_progress; /**< The run is a job whose reply queue reports the progress. */
	uint32_t silent_ms;    /**< The time for which those reports have shown no progress. */
	uint32_t data_bytes;
	uint8_t data[]; /**< The variable part of the run's FRAME_REVOKE or FRAME_CHUNKS. */
};

/** The reasons for which a consumer loses a message without an ack. */
enum failure {
	FAILURE_UNDELIVERED, /**< The delivery never reached the client. */
	FAILURE_LEFT,	     /**< The client has left on purpose. */
	FAILURE_CRASHED,     /**< The client has disconnected and has not come back. */
	FAILURE_LOST,	     /**< The client may still be working on the message. */
	FAILURE_REJECT,
	FAILURE_RETRY,	 /**< The client asked for a retry, or the ack timeout passed. */
	FAILURE_DISCARD, /**< The client asked to discard the message. */
	FAILURE_PARK,	 /**< The client asked to park the message. */
};

enum consumer_state {
	CONSUMER_ACTIVE,
	CONSUMER_BLOCKED,  /**< The client does not read, so its subscriber has returned events. */
	CONSUMER_SUSPECT,  /**< The client is probably alive, but its subscriber must attach again.
			    */
	CONSUMER_DETACHED, /**< The client has disconnected. */
	CONSUMER_CLOSED,   /**< The consumer exists only until its messages are requeued. */
};

/** The reasons for which an active consumer does not use its credit. */
enum consumer_pause {
	PAUSE_NONE,
	PAUSE_CONGESTED, /**< The stream to the consumer's node has a backlog. */
	PAUSE_ISOLATION, /**< The consumer finishes its messages, to take one that must be alone. */
};

struct consumer {
	struct rp_list link;
	struct rp_list
		in_line;   /**< A place on pool.with_credit, consumers.resending or .leaving. */
	struct pool *pool; /**< NULL once the consumer is closed. */
	struct consumer_group *group; /**< May be NULL. */
	uint8_t credit; /**< An enum credit, which selects the list of the pool that `turn` is on.
			 */
	uint8_t pause;	/**< An enum consumer_pause. */
	uint8_t drain;	/**< An enum drain_state. */
	struct rp_hmap_node by_uuid;
	struct rp_hmap_node by_attach; /**< Linked while the consumer is active or blocked. */
	struct timer timer;	       /**< The ack timeout, or the end of the wait for a resume. */
	struct state *owner;
	enum consumer_state state;
	uint8_t uuid[RP_UUID_BYTES];
	uint64_t node, attach_id;
	uint64_t attached_ns;	/**< The time since which the consumer has been on this node. */
	uint64_t subscribed_ns; /**< The time at which the present subscription was opened. */
	struct vector settings_data;
	struct rp_consumer_settings settings; /**< Points into `settings_data`. */

	struct rp_list runs; /**< In the order of events. */
	/** The chunks and revocations among the runs that are not written. */
	struct rp_list unwritten;
	struct run *resend;    /**< The next run to send again after a resume, or NULL. */
	uint64_t resend_event; /**< Events below this number are not sent again. */
	/** While the consumer returns its deliveries: the oldest run that stays, or NULL. */
	struct run *return_cursor;
	/** The run at which an interrupted search for ack timeouts continues, or NULL. */
	struct run *timeout_cursor;
	uint64_t timeout_ns; /**< The earliest timeout among the runs that the search has passed. */
	uint64_t return_event; /**< The first event that is being returned. */
	bool had_one_message;  /**< A closed consumer had only one message. */
	uint64_t last_node;    /**< The node that a closed consumer was on. */
	enum failure failure;  /**< Why a closed consumer loses its messages. */
	uint64_t next_event;
	uint64_t end_event;  /**< The credit of a consumer that pulls; see struct rp_queue_pull. */
	uint64_t lost_event; /**< The last chunk that can no longer be resent, or 0. */
	uint32_t unacked;    /**< The plain messages and jobs that the consumer has. */
	uint32_t jobs;	     /**< The jobs among them. */
	bool isolating;	     /**< The consumer has a message that must be delivered alone. */
	uint64_t unwritten_bytes;
	uint64_t deliveries, acks; /**< Counted since the consumer came to this dispatcher. */
	uint64_t recalled_ns;	   /**< The time of the last recall. */
	uint32_t recalls;	   /**< The length of the series that the last recall belongs to. */
	struct rp_list in_pool;	   /**< A place on pool.members. */
	struct rp_list paused;	   /**< A place on consumers.congested, .isolated or .resuming. */
};

struct consumers {
	struct rp_list all;
	struct rp_list resending; /**< The consumers that can be sent their runs again. */
	struct rp_list leaving;	  /**< The closed or blocked consumers with runs to requeue. */
	struct rp_list congested; /**< The consumers with PAUSE_CONGESTED. */
	struct rp_list isolated;  /**< The consumers with PAUSE_ISOLATION. */
	struct rp_list resuming;  /**< The consumers whose pause is over. */
	struct rp_hmap by_uuid;
	uint32_t local;	      /**< The number of consumers on this node. */
	uint32_t workers;     /**< The number of consumers that do not pull. */
	uint32_t active;      /**< The number of consumers in state CONSUMER_ACTIVE. */
	uint32_t unblocks;    /**< rp_queues.unblocks when `congested` got its first consumer. */
	bool waits_for_large; /**< The last message that was offered to a stream is large. */
};

/** The prefetch that applies if neither the consumer nor the policy sets one. */
#define PREFETCH_DEFAULT 256

/** Prepares the consumer lists of a zeroed state. */
void consumers_init(struct state *s);

/** Applies a new policy to the consumers. */
void consumers_on_policy(struct state *s);

/** Returns the consumer with this uuid, or NULL. */
struct consumer *consumer_find(const struct state *s, const uint8_t uuid[RP_UUID_BYTES]);

/** Creates a suspect consumer without messages. Returns NULL if the shard has too many. */
struct consumer *consumer_new(struct state *s, const uint8_t uuid[RP_UUID_BYTES], uint64_t node);

/** Replaces a consumer's settings with a copy of `settings`. */
void consumer_configure(struct consumer *c, const struct rp_consumer_settings *settings);

/** Creates or updates the group that `settings` name, and returns the group, or NULL if none. */
struct consumer_group *consumers_configure_group(
	struct state *s, const struct rp_consumer_settings *settings);

/** Returns true if a consumer is attached, and the client's revision comes from this dispatcher. */
bool consumer_has_arrived(const struct consumer *c);

/** Returns how long a disconnected consumer of this queue keeps its messages. */
uint64_t consumer_resume_ns(const struct state *s);

/**
 * Stops deliveries to a consumer until the consumer attaches again.
 *
 * @param state CONSUMER_SUSPECT or CONSUMER_DETACHED.
 * @param wait_ns The time after which the consumer's timer fires.
 */
void consumer_detach(struct consumer *c, enum consumer_state state, uint64_t wait_ns);

/**
 * Detaches a consumer whose subscriber has lost contact, unless the consumer is detached already.
 */
void consumer_suspect(struct consumer *c);

/** Executes RP_QUEUE_ATTACH from `node`, sent `age_ns` ago. Returns RP_Q_OK, or RP_Q_LIMIT. */
enum rp_qstatus consumer_attach(struct state *s, uint64_t node, const struct frame_attach *attach,
	const struct rp_consumer_settings *settings, uint64_t age_ns);

/**
 * Executes RP_QUEUE_PULL for an active consumer. Returns false if the consumer has credit left and
 * may still be sent a message that is ready now.
 */
bool consumer_pull(struct consumer *c, uint64_t end_event);

/** Returns the number of further messages that a consumer could take now. */
uint32_t consumer_free_slots(const struct consumer *c);

/** Executes RP_QUEUE_EXTEND: restarts the ack timeout of the messages in a run. */
void consumer_extend(struct run *run);

/** Executes RP_QUEUE_RETURN: requeues the deliveries from `first_event` on, and blocks. */
void consumer_return(struct consumer *c, uint64_t first_event);

/**
 * Returns how many times in a row a consumer's deliveries have been recalled. The result is 0 once
 * the consumer has caught up, has disconnected, or has not been recalled for a while.
 */
uint32_t consumer_recalls(const struct consumer *c);

/** Notes that the events up to `event` are written, and returns `credit_bytes` of credit. */
void consumer_written(struct consumer *c, uint64_t event, uint32_t credit_bytes);

/** Sends FRAME_ENDED to a consumer's subscriber, if the consumer has a subscriber. */
void consumer_send_ended(struct consumer *c, enum rp_queue_end reason);

/**
 * Closes a consumer and requeues its messages. The following steps requeue the messages that exceed
 * the work budget, and the queue delivers nothing until then. The consumer is freed at the end.
 */
void consumer_close(struct consumer *c, enum failure why);

/** Closes all consumers, and requeues all their messages regardless of the work budget. */
void consumers_close_all(struct state *s, enum failure why);

/** Frees the consumers of a state that is being freed, and forgets their runs. Returns false if the
 * work budget has run out first. */
bool consumers_fini(struct state *s);

/** Returns the only consumer of an inbox, or NULL. */
struct consumer *inbox_requester(const struct state *s);

/** Returns true if the requester of an inbox can resume, and may then resend its submissions. */
static inline bool inbox_remembers_jobs(const struct state *s)
{
	const struct consumer *c = inbox_requester(s);

	return c && c->drain == DRAIN_EVICTS;
}

/** Returns true if the client has yet to confirm the event with which a new consumer begins. */
bool consumer_has_greeting(const struct consumer *c);

/** Returns true if a consumer is a worker with a job, or the requester of an inbox with a job. */
bool consumer_has_jobs(const struct consumer *c);

/** Ends the subscription of a consumer for which a drain waits, once its jobs have ended. */
void consumer_check_drain(struct consumer *c);

/** Works as chunks_read() for a run of chunks. */
const struct frame_chunks *run_chunks(
	const struct run *run, struct rp_span *key, struct rp_span *batch);

/** Creates a run of `count` chunks that is on no list. A large batch stays in memory.input. */
struct run *chunks_new(struct state *s, uint64_t first_id, uint32_t count,
	const struct frame_chunks *head, struct rp_span key, struct rp_span batch);

/** Works as chunks_new() for a FRAME_RUN whose data is valid. */
struct run *chunks_restore(struct state *s, const struct frame_run *in, struct rp_span data);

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

/**
 * Passes chunks that have no run yet straight to a consumer's client on this node.
 *
 * @param d The function sets `first_event`.
 * @return RP_QUEUE_WRITTEN if the chunks need no run. After 0, the client is about to get the
 *   chunks, and after -EAGAIN, nothing has happened. consumer_add_chunks() must follow both.
 */
int consumer_pass_chunks(struct consumer *c, struct rp_queue_delivery *d);

/**
 * Makes a run of chunks the next events of a consumer, and sends the run if the credit allows.
 *
 * @param is_passed consumer_pass_chunks() has returned 0 for these chunks.
 */
void consumer_add_chunks(struct consumer *c, struct run *run, bool is_passed);

/** Returns the run in which a consumer has this message, or NULL if no consumer has the message. */
static inline struct run *message_run(const struct log_ref *r)
{
	const struct log_desc *slot = log_desc(r);

	if (slot->state == DESC_ENTRY)
		return ((struct entry *)slot->owner)->run;
	return slot->state == DESC_ASSIGNED ? slot->owner : NULL;
}

/** Removes `count` acked messages in state DESC_ASSIGNED that follow each other in one run. */
void consumer_ack_plain(struct state *s, const struct log_ref *r, uint32_t count);

/**
 * Takes an assigned entry from its consumer. The caller then gives the entry a new state.
 *
 * @param revoke Also sends the client an event that revokes the message.
 */
void consumer_release(struct entry *e, bool revoke);

/**
 * Takes an assigned entry from its consumer, and requeues or discards the message.
 *
 * @param delay_ns For FAILURE_RETRY, the time for which the message is not delivered.
 */
void consumer_fail(struct entry *e, enum failure why, uint64_t delay_ns);

/**
 * Makes a message ready again, unless every consumer with matching settings has rejected the
 * message.
 */
void consumers_requeue(struct entry *e);

/** Requeues the plain messages that a consumer has had for longer than the ack timeout. */
void consumer_check_ack_timeout(struct consumer *c);

/**
 * Delivers ready messages within the work budget, and wakes the queue again if more can go out.
 * Returns true if no consumer with credit is left that could take a ready message.
 */
bool consumers_dispatch(struct state *s);

/**
 * Delivers plain messages at once if the queue's only consumer has none. A busy consumer gets its
 * messages from a step, in larger batches. Returns true if no work is left for a step.
 */
bool consumers_serve_idle(struct state *s);

/**
 * Restores the next run of a consumer from the description in a transfer or a handover.
 *
 * @return False if the description does not fit the consumer's events or the queue's messages. The
 *   state is then unchanged.
 */
bool consumer_restore_run(struct consumer *c, const struct frame_run *run, struct rp_span data);

/** Forgets the shard's written events that are too old, or that exceed limits.replay_bytes. */
void consumers_expire_replay(struct rp_queues *qs);
