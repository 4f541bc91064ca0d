/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Checks the guarantees of docs/reference/guarantees.md.
 *
 * The clients report what they do and see, and the faults report when a failure begins. The checker
 * keeps the history of each message. A message is *strict* if no failure and no recovery from a
 * failure has overlapped its life. Every guarantee applies to a strict message, and only the
 * guarantees that survive a failure apply to the other messages.
 *
 * The checker also looks into the nodes: at their counters, and at the copies of durable queues.
 * The Raft harness checks the safety of Raft by itself.
 */

#include "scenario.h"

#define MESSAGES_MAX 2048
#define VALUE_BYTES_MAX 60000
#define CHUNKS_MAX 12
/** The code with which a worker fails a job. */
#define WORKER_CODE "OUT_OF_PIZZA"

/** Without a failure, a frame is on its way for less than this time. */
#define IN_FLIGHT_NS (100 * MS)

/** Reports a violation unless a condition is true. */
#define EXPECT(condition, ...) ((condition) ? (void)0 : checker_fail(__VA_ARGS__))

/** The part of a message's history that only a job has. */
struct job_history {
	bool has_inbox;
	uint32_t chunk_count, chunk_bytes; /**< The response that every worker would send. */
	/** A client has given the job a reason to fail, such as a cancel or a short deadline. */
	bool may_fail;
	bool is_idempotent;
	/** The worker was lost while it had the job, which it has not given up. */
	bool is_interrupted;
	bool resumed;	     /**< The requester has reconnected, and may have missed a refusal. */
	bool started;	     /**< A worker has been told that a chunk has arrived. */
	bool worker_failed;  /**< A worker has sent a chunk that fails the job. */
	uint32_t received;   /**< The number of chunks that the requester has. */
	uint8_t author;	     /**< The delivery count of the worker that has sent those chunks. */
	bool may_mix_runs;   /**< See checker_on_chunks_orphaned(). */
	bool is_recoverable; /**< The requester asks for a ticket. */
	bool is_endless; /**< Under load, the handler of an SDK is silent until it is cancelled. */
	uint8_t ticket_author; /**< The delivery count in the requester's ticket, or 0. */
	bool is_cancelled;
	bool may_lack_chunks; /**< The requester was told that its reply queue has lost chunks. */
	uint64_t failed_ns;   /**< When the requester has learned of the failure, or 0. */
	bool must_survive;    /**< G12 applies. */
	unsigned handlers;    /**< The handlers of SDKs that run, and have not been cancelled. */
	enum { JOB_OPEN, JOB_SUCCEEDED, JOB_FAILED, JOB_ABANDONED } state;
};

/** The moment from which a client has known something about a message. */
struct milestone {
	uint64_t at_ns; /**< 0 before that moment. */
	uint32_t epoch; /**< The epoch in the queue's record at that time, or 0. */
};

/** The history of a message. Only the checker, outcomes.c and its producer write the fields. */
struct message {
	unsigned number; /**< The key of the message, and the seed of its value. */
	const struct queue *queue;
	uint32_t length;
	unsigned group; /**< The number of the message group, or 0. */
	struct rp_attributes attributes;
	/** The limit of a task, or 0. outcomes.h has the rest of its history. */
	uint16_t attempts;
	unsigned node; /**< The node of the first put. */
	uint64_t put_ns;
	unsigned puts;
	/** What the policy has promised to the put, or what a conversion has achieved since. */
	struct rp_queue_storage promised;
	/** The loosest limits that any node may have applied to the message, or 0 for none. */
	uint32_t depth_max, deliveries_max;
	bool meets_limit; /**< Some node may have refused the put because of a definition. */
	uint64_t confirmed_ns;
	bool put_open, confirmed;
	bool maybe_stored; /**< A put has been confirmed, or has had an unknown outcome. */
	uint64_t id;	   /**< The id in a durable queue, or 0 if unknown. */

	uint32_t attempt; /**< The delivery count of the last delivery, or 0. */
	unsigned consumer;
	uint64_t arrived_ns; /**< When that delivery reached the consumer's node. */
	int64_t revision;    /**< The event number of that delivery. */
	bool released;	     /**< That consumer has given the message up, or has disappeared. */
	/** A worker has rejected the task, whose next delivery may have the same count. */
	bool was_rejected;
	bool is_poison; /**< The message crashes every consumer that begins it. */
	/** The crashes of the workers of a job, or those that a plain message has caused. */
	unsigned crashes;
	unsigned acks_open;
	bool may_leave; /**< A client has asked for something that removes the message. */
	bool acked;
	uint64_t settled_ns; /**< When an ack first returned OK, or 0. */
	/** The attempt in the first outcome of a task, if that outcome is a cancellation, or 0. */
	uint32_t cancelled_attempt;
	/** A crash has destroyed the only copy, or an ack has had an unknown outcome. */
	bool may_be_gone;
	/** A consumer has settled the message late, and may have taken it from another consumer. */
	bool meets_late;
	unsigned refusals;     /**< The confirmed rejects and retries. */
	unsigned late_retries; /**< The late retries that have been sent. */
	/** The confirmation of the last retry, if its time is binding. */
	struct milestone retried;
	uint64_t retry_due_ns;
	struct milestone last_delivery; /**< The arrival of the last permitted delivery. */
	bool park_sent;
	uint64_t parked_ns;   /**< When the parking was confirmed, or 0. */
	uint64_t requeued_ns; /**< The first confirmed retry or reject in a durable queue, or 0. */
	bool unparked;	      /**< An operator has asked to requeue the parked message. */

	/** A client has asked to retry the failed task, whose history ends there. */
	bool may_rerun;
	bool meets_removal;  /**< A removal of the queue may have taken the message. */
	uint64_t removed_ns; /**< When a removal that began after the put was confirmed, or 0. */
	unsigned remover;    /**< The node that has confirmed that removal. */
	uint64_t gone_ns;    /**< After the removal, the time from which no node may deliver. */

	struct job_history job;
};

/** Forgets the previous seed. */
void checker_init(void);

/** Reports a violation. A message about a guarantee begins with the guarantee's name. */
__attribute__((format(printf, 1, 2))) void checker_fail(const char *format, ...);

/** Returns true if the seed has had a violation. */
bool checker_has_failed(void);

/** Returns the message with a key, or NULL. */
struct message *checker_message(struct rp_span key);

/** Returns true if no failure and no removal has overlapped the life of a message. */
bool checker_is_undisturbed(const struct message *m);

/** Returns true if the queue must remember everything that it has confirmed about a message. */
bool checker_is_remembered(const struct message *m);

/** Works as checker_is_remembered() for the existence of a task, which a retry does not end. */
bool checker_is_kept(const struct message *m);

/** Returns the present moment of a message's queue. */
struct milestone checker_milestone(const struct message *m);

/** Returns true if `node` may still use a dispatcher that was replaced before a milestone. */
bool checker_is_behind(unsigned node, const struct message *m, struct milestone milestone);

/** Returns true if a queue has had a deliveries_max. */
bool checker_had_deliveries_max(const struct queue *q);

/** Returns true if a reload may have lowered the limits of a node during a message's life. */
bool checker_meets_reload(const struct message *m);

/** Returns a bit for each node whose logs may have lost synced writes without a trace. */
unsigned checker_lying_nodes(void);

/* ---- Reports of the faults and of the world ---- */

/** Reports that a failure begins. */
void checker_on_failure(void);

/** Reports that all faults have ended, and that the cluster is healthy. */
void checker_on_health(void);

/** Returns true if no failure, and no recovery from a failure, has happened since `since_ns`. */
bool checker_is_calm_since(uint64_t since_ns);

/** Reports a reset of streams, which is no failure, but can lose the result of a request. */
void checker_on_reset(void);

/** Reports that a node begins or ends to have limits that may refuse a job's chunks. */
void checker_on_limits(bool on);

/** Reports that a node's logs may have lost synced writes without a trace. */
void checker_on_silent_loss(unsigned node);

/** Reports that a node gets a zone of its own, or that the zone rules change in another way. */
void checker_on_zone(unsigned node, bool isolated);

/**
 * Reports zones, separate clusters or skewed clocks, which can keep a removal from a memory queue.
 */
void checker_on_removal_barrier(void);

/** Reports that the operator has changed the policy of a queue. */
void checker_on_policy(const struct queue *q);

/** Reports that a node has applied the latest definitions. */
void checker_on_policies_applied(unsigned node);

/** Reports that the operator begins to remove a queue through a node. */
void checker_on_removal(const struct queue *q, unsigned node);

/** Reports the end of a removal. A removal that has failed may still take effect. */
void checker_on_removal_result(const struct queue *q, unsigned node, bool succeeded);

/** Returns the id of a random confirmed message of a queue that no consumer has acked, or 0. */
uint64_t checker_waiting_id(const struct queue *q);

/* These functions implement the world_hooks of the same names. */
void checker_on_started(unsigned node);

/** Checks that Raft keeps its majority if all draining nodes stop. */
void checker_on_drain_approved(unsigned node);
void checker_on_exiting(unsigned node);
void checker_on_recovery(const struct queue *q);
void checker_on_record_changed(const char *queue, const struct rp_durable_record *old);

/* ---- Reports of the clients ---- */

/** Adds a message to the history. Returns NULL if fewer than `reserve` messages would be left. */
struct message *checker_new_message(const struct queue *q, uint32_t length, unsigned reserve);

/** Returns true if the history has space for `count` more messages. */
bool checker_has_space(unsigned count);

/** Returns the value of a message, which is valid until the next call. */
const uint8_t *checker_value(const struct message *m);

void checker_on_put(struct message *m, unsigned node);
void checker_on_put_result(struct message *m, const struct sim_result *result);

/** Checks the revision of an event for a consumer that would resume from the revision `next`. */
void checker_check_revision(unsigned consumer, int64_t revision, int64_t next);

/** Reports a delivery to a consumer at `node`. Returns NULL if the message was never put. */
struct message *checker_on_delivery(
	const struct queue *q, unsigned consumer, unsigned node, const struct sim_delivery *d);

/**
 * Checks how far the delivery of `m`, which has just been reported, is ahead of its consumer's
 * committed acks. A `prefetch` of 0 is unknown.
 */
void checker_check_lead(const struct message *m, unsigned prefetch);

/** Reports that a consumer is about to settle a message that the consumer may have lost. */
void checker_on_late(struct message *m);

/** Reports an ack, or a discard. */
void checker_on_ack(struct message *m);

/** `expected` is true if the consumer has every reason to think that it has the message. */
void checker_on_ack_result(struct message *m, const struct sim_result *result, bool expected);

/** Reports that a consumer rejects or retries a message. */
void checker_on_requeue(struct message *m, unsigned consumer);

/** Reports that a reject or a retry has been confirmed. */
void checker_on_requeued(struct message *m);

/** Reports that a consumer retries a message that the consumer may have lost. */
void checker_on_late_retry(struct message *m, unsigned consumer);

/** Reports a confirmed retry, which the consumer has asked for with the time `due_ns` or later. */
void checker_on_retried(struct message *m, uint64_t due_ns, bool is_late);

/** Reports that a worker rejects a task, which uses an attempt only if no other worker is left. */
void checker_on_task_rejection(struct message *m);

/** Checks that a message that a dispatcher has parked has a cause which the manual lists. */
void checker_check_parking(struct rp_span key);

/** Returns the time at which the last stall of a consumer ends. */
uint64_t checker_stalls_end_ns(void);

/** Reports that a consumer parks a message, which must not have been parked before. */
void checker_on_park(struct message *m, unsigned consumer);

/** Reports that a parking has been confirmed. */
void checker_on_parked(struct message *m);

/** Reports that an operator requeues a parked message, or all parked messages if `m` is NULL. */
void checker_on_unpark(struct message *m);

/** Reports that a dispatcher may take a consumer for dead, and give its messages to others. */
void checker_on_consumer_lost(unsigned consumer);

/** Reports that a consumer does not read its events until `until_ns`. */
void checker_on_consumer_stalled(unsigned consumer, uint64_t until_ns);

/** Reports that a node has ended a consumer's connection. */
void checker_on_consumer_ended(unsigned consumer, enum sim_end reason);

/* ---- Reports about jobs ---- */

/** Describes a new message as a job, and reports its submission. */
void checker_on_job(struct message *m, unsigned node, const struct job_history *job);

/**
 * Returns a chunk of a job's response, which is valid until the next call.
 *
 * @param attempt The delivery count with which the worker has received the job.
 */
struct rp_span checker_chunk(const struct message *m, uint32_t attempt, uint32_t number);

/** Reports that a worker returns a delivery that it has not begun. */
void checker_on_return(struct message *m);

/** Reports that a worker has crashed while it ran a job, or because of a plain message. */
void checker_on_worker_crash(struct message *m);

/** Returns true if the dispatcher must know that a job has been in two crashes. */
bool checker_is_suspect(const struct message *m);

/** Reports that a worker is about to fail a job. */
void checker_on_worker_error(struct message *m);

/** Reports the result of chunks, which the worker has sent after a gap if `gap`. */
void checker_on_chunks_result(struct message *m, const struct sim_result *result, bool gap);

/**
 * Reports that a worker without a session has crashed with chunks on their way. Its successor has
 * the same uuid, so a node can take those chunks for a part of the job's next run.
 */
void checker_on_chunks_orphaned(struct message *m);

/** Reports a chunk that has reached its requester. */
void checker_on_chunk(const struct sim_delivery *d);

/** Reports that a drain or a stop has disconnected a requester, whose inbox then waits long. */
void checker_on_requester_drained(void);

/** Reports that an inbox has given a job up. */
void checker_on_job_lost(struct message *m, enum rp_qstatus status);

/** Reports that a requester resumes a job on a new connection to `node`. */
void checker_on_job_resumed(struct message *m, unsigned node, bool was_sent);

/** Reports that a requester has the ticket of the delivery `attempt`, or none if that is 0. */
void checker_on_ticket(struct message *m, uint8_t attempt);

/** Reports that the handler of an SDK starts, or that it returns or is cancelled. */
void checker_on_handler(struct message *m, bool runs);

/** Reports a failure that is the loss of one node. No fault follows until the survivors end. */
void checker_on_node_loss(void);

/** Reports that the node is back, and that every dispatcher has had the time to notice the loss. */
void checker_on_loss_noticed(void);

/** Returns a job of an SDK that any worker could have run since `since_ns`, or NULL. */
const struct message *checker_waiting_job(uint64_t since_ns);

/** Returns a job that must survive that loss, and whose response or handler goes on, or NULL. */
const struct message *checker_open_survivor(void);

/** Reports that a requester cancels a job. */
void checker_on_cancel(struct message *m);

/** Reports that a requester has crashed, or cannot resume a job. */
void checker_on_job_abandoned(struct message *m);

/** Reports that a worker sets its prefetch to 0, or back. */
void checker_on_worker_stopped(unsigned consumer, bool stopped);

/* ---- The final checks ---- */

/** Returns the number of messages, commands, transfers and jobs that are unfinished. */
uint64_t checker_work_left(void);

/** Reports that all later messages and jobs must succeed. */
void checker_on_probes(void);

/** Checks the history and the nodes. */
void checker_check_end(void);

/** Checks that the stores are equal, and that the idle nodes exchange no queue frames. */
void checker_check_idle(void);

/** Crashes the dispatcher of a memory queue, and checks that the survivors count the loss. */
void checker_check_loss_is_counted(void);

/** Checks that the memory queues disappear after their clients have gone. */
void checker_check_cleanup(void);

/** Returns the number of puts that a full link has refused in all seeds so far. */
uint64_t checker_link_refusals(void);
