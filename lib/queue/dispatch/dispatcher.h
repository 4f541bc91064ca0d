/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The dispatcher role: executes the commands of all publishers against a queue's state.
 *
 * This module receives the commands, the timers and the results of calls, and passes each to the
 * module that it concerns. The commands of a queue are executed in the order of their arrival.
 *
 * Only the shard's thread may call these functions.
 *
 * Terms of this folder, besides those of lib/queue/state.h:
 * - attach id: identifies a subscription, and in its low bits one attach of that subscription.
 * - charge: the usage that a queue has added to its quota's counters.
 * - chunk: a part of a job's response. A message is one if its key is that of a reply stream here.
 * - clearing: an operator's purge or replay of a whole queue.
 * - deferred command: an interrupted command, or a command that waits behind one.
 * - departure: the search for the jobs of a requester that has left, by the prefix of their keys.
 * - dropping: discarding the oldest messages to make space, under the policy drop_oldest.
 * - finished reply stream: one whose job is settled. It is kept only to refuse late chunks.
 * - interrupted command: a command that has saved its progress, and runs again in a later step.
 * - late command: a command for a message that has already come back from its consumer.
 * - orphaned call: a call whose result is ignored, because its queue's state no longer waits
 *   for it.
 * - page: the messages that one command exports or imports, each after a struct rp_queue_saved.
 * - replay: sending a dead letter back to the queue that it came from.
 * - result data: the bytes that follow a result, which a command collects in rp_queues.found.
 * - routing: finding a requester for the stored chunks that have none.
 * - sequence number: the part of a message id below the epoch, which NATS clients see.
 * - settling a job: telling the job's queue that the job has ended, so that the queue removes it.
 * - slow path: examining a batch message by message, instead of appending it as a whole.
 * - sweep: the periodic expiry and compaction of a state.
 * - throttled: the worker must wait, because the requester has paused or is too far behind.
 */

#include <queue/dispatch/clearing.h>
#include <queue/dispatch/lifecycle.h>

/** Returns the state of a local queue with roles, and creates the state if necessary. */
struct state *dispatcher_state(struct rp_queues *qs, struct queue *q);

/**
 * Executes a command, or redirects its publisher. While an earlier command of the queue is
 * interrupted by the work budget, the command waits.
 *
 * @param q The queue, which must be awake, or NULL if the frame's id or name is unknown.
 */
void dispatcher_on_command(struct rp_queues *qs, struct queue *q, const struct frame *f);

/** Continues with the commands that an interrupted command has held up. */
void dispatcher_resume(struct rp_queues *qs, struct queue *q);

/** Drops the waiting commands of a node, as if the stream had lost them. Node 0 means all nodes. */
void dispatcher_drop_deferred(struct rp_queues *qs, struct queue *q, uint64_t node);

/** Handles FRAME_CLOSE. */
void dispatcher_on_close(struct queue *q, const struct frame *f);

/** Handles FRAME_SLOTS. */
void dispatcher_on_slots(struct rp_queues *qs, const struct frame *f);

/** Handles FRAME_WRITTEN. */
void dispatcher_on_written(struct rp_queues *qs, const struct frame *f);

/** Handles FRAME_LEFT. */
void dispatcher_on_left(struct rp_queues *qs, const struct frame *f);

/** Suspects the consumers on a node that is now outside the queue's zone. */
void dispatcher_on_isolation(struct state *s, uint64_t node);

/** Ends a consumer whose record has been deleted while the consumer was not connected. */
void dispatcher_on_consumer_removed(struct state *s, const uint8_t uuid[RP_UUID_BYTES]);

/** Handles the timer of an entry. */
void dispatcher_on_entry_timer(struct entry *e);

/** Handles the timer of a consumer. */
void dispatcher_on_consumer_timer(struct consumer *c);

/** Starts the calls that entries are waiting for, up to the limits on open calls. */
void dispatcher_start_calls(struct state *s);

/**
 * Settles a completed job without a call. `s` is the state of the job's queue, which must be able
 * to execute a command at once.
 */
void dispatcher_settle(
	struct state *s, const struct rp_queue_job_settle *settle, struct rp_span key);

/** Finishes a reply stream whose job was settled without a call. The stream may be freed. */
void dispatcher_on_settled(struct reply_stream *reply);

/** Completes a call. An unknown token is ignored. */
void dispatcher_on_call_done(struct rp_queues *qs, uint64_t token, enum rp_qstatus status);

/** Expires and delivers the messages of a served state, and does its periodic maintenance. */
void dispatcher_step(struct state *s);

/** Returns true if a step may have work after a reply stream of the state has changed. */
bool reply_needs_step(const struct state *s);

/**
 * Executes a command of this node at once, without a session or a frame. The caller has checked
 * that no earlier command is waiting. The body is `head` followed by `rest`. `result` is valid
 * until the next command.
 *
 * @return False if the command has to go through the publisher.
 */
bool dispatcher_execute(struct state *s, enum rp_queue_command type, struct rp_span head,
	struct rp_span rest, uint64_t age_ns, struct rp_queue_result *result);
