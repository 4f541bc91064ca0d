/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The fast path of short jobs; see docs/internals/queue-engine.md.
 *
 * A job that finds an idle worker is one record at its queue (fast_job.h), and one at its inbox
 * (fast_reply.h), in place of the objects that only a failure needs. These files know only how a
 * job succeeds. Whatever else happens to a state first *promotes* all its records, which builds the
 * usual objects as if the jobs had always had them. A job's queue and its inbox decide
 * independently.
 *
 * Code therefore gets a queue's state from queue_state(), or from fast_execute() for a command.
 * state_assert_promoted() and test/lint/test_fast_path.py catch any other way. A step needs no
 * promotion, because a state with fast jobs has nothing to deliver or to requeue.
 *
 * Only the shard's thread may call these functions.
 */

#include <queue/state.h>

/** Implements state_promote() for a state with records. */
void fast_promote(struct state *s);

/** Promotes the records of a state, which may be NULL. Cannot fail, and sends nothing. */
static inline struct state *state_promote(struct state *s)
{
	if (s && __builtin_expect(s->fast_count > 0, 0))
		fast_promote(s);
	return s;
}

/** Returns the state of a queue with roles, without any record of the fast path, or NULL. */
static inline struct state *queue_state(const struct queue *q)
{
	return state_promote(queue_state_unpromoted(q));
}

/*
 * These functions work as fast_execute() for a decoded command. A missing key has no `data`, and
 * fast_reply_succeed() explains `is_item`.
 */
bool fast_publish(struct state *s, const struct rp_queue_publish *in, struct rp_span start,
	struct rp_span rest, uint64_t age_ns);
bool fast_respond(struct state *s, const struct rp_queue_respond *in, struct rp_span key,
	struct rp_span chunks, bool is_item);
bool fast_settle(struct state *s, const struct rp_queue_job_settle *in, struct rp_span key);

/** Implements fast_execute(). */
bool fast_try(struct state *s, enum rp_queue_command type, struct rp_span head, struct rp_span rest,
	uint64_t age_ns);

/**
 * Executes a command on the fast path and returns true, which stands for RP_Q_OK. rp_queues.found
 * then has the result's data appended. Otherwise promotes whatever the command could meet.
 *
 * @param head, rest The two parts of the command's body, which has at least the command's struct.
 */
static inline bool fast_execute(struct state *s, enum rp_queue_command type, struct rp_span head,
	struct rp_span rest, uint64_t age_ns)
{
	/*
	 * Only a publish can start a record. A queue of plain messages has no statistics of jobs.
	 */
	if (s->fast_count == 0 && (type != RP_QUEUE_PUBLISH || !s->queue->roles->jobs))
		return false;
	return fast_try(s, type, head, rest, age_ns);
}

/** Handles a timer of type TIMER_FAST, which promotes a state whose oldest record is too old. */
void fast_on_timer(struct timer *t);

/** Returns the queue of such a timer. */
const struct queue *fast_timer_queue(struct timer *t);
