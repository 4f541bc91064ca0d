/* SPDX-License-Identifier: Apache-2.0 */

/* Decides between the fast path and a promotion. See fast.h. */

#include <queue/dispatch/fast.h>
#include <queue/dispatch/fast_job.h>
#include <queue/dispatch/fast_reply.h>
#include <queue/relay/command_run.h>

void fast_promote(struct state *s)
{
	uint32_t count = s->fast->by_job.count;

	/* The policy may be about to be replaced, and the old one may have been freed. */
	s->policy = queue_policy(s->qs, s->queue);
	if (s->queue->is_inbox) {
		/* A newer job may have reused the id of a kept response. */
		fast_responses_promote(s);
		fast_replies_promote(s);
	} else {
		fast_jobs_promote(s);
	}
	if (count > 0)
		fast_table_pause(s->fast, count);
}

/* The body of a command, in two parts. The first part is empty only if the second is empty too. */
struct split_body {
	struct rp_span first, second;
};

/* Removes bytes from the front of a body. Returns NULL if they are not all in the first part. */
static const void *body_take(struct split_body *body, size_t bytes)
{
	const void *taken = span_take(&body->first, bytes);

	if (body->first.length == 0)
		*body = (struct split_body){body->second, {0}};
	return taken;
}

/*
 * The jobs that have been promoted succeed beside newer, fast ones. If their successes promoted the
 * newer jobs in turn, a busy queue would never return to the fast path. The next two functions
 * therefore promote as little as they can.
 */

bool fast_respond(struct state *s, const struct rp_queue_respond *in, struct rp_span key,
	struct rp_span chunks, bool is_item)
{
	struct fast_record *record;
	bool is_done;

	if (s->fast_count == 0)
		return false;
	if (!s->queue->is_inbox || in->job_id == 0 || !key.data) {
		fast_promote(s);
		return false;
	}
	record = fast_table_find(s, in->job_id);
	/* The run of another job's chunks has to follow those of the kept responses. */
	if (!record) {
		fast_responses_promote(s);
		return false;
	}
	is_done = fast_reply_succeed(s, record, in, key, chunks, is_item);
	if (!is_done)
		fast_promote(s);
	return is_done;
}

bool fast_settle(struct state *s, const struct rp_queue_job_settle *in, struct rp_span key)
{
	if (s->fast_count == 0)
		return false;
	if (in->outcome == RP_QUEUE_COMPLETED && !in->is_fault && key.data)
		return fast_job_succeed(s, key, in);
	fast_promote(s);
	return false;
}

bool fast_publish(struct state *s, const struct rp_queue_publish *in, struct rp_span start,
	struct rp_span rest, uint64_t age_ns)
{
	bool is_done = fast_job_start(s, in, start, rest, age_ns);

	if (!is_done)
		state_promote(s);
	return is_done;
}

bool fast_try(struct state *s, enum rp_queue_command type, struct rp_span head, struct rp_span rest,
	uint64_t age_ns)
{
	struct split_body body = {head, rest};
	struct rp_span key;
	const void *fixed;

	/* Each item of a run is executed by itself. */
	if (command_is_run(type))
		return false;
	if (head.length == 0)
		body = (struct split_body){rest, {0}};
	fixed = body_take(&body, rp_command_bytes(type));
	if (fixed && type == RP_QUEUE_PUBLISH)
		return fast_publish(s, fixed, body.first, body.second, age_ns);
	if (fixed && type == RP_QUEUE_JOB_RESPONDED)
		return fast_job_note_response(s, fixed);
	if (fixed && type == RP_QUEUE_JOB_SETTLE) {
		key.length = ((const struct rp_queue_job_settle *)fixed)->job.key_bytes;
		key.data = body_take(&body, key.length);
		return fast_settle(s, fixed, key);
	}
	if (fixed && type == RP_QUEUE_RESPOND) {
		key.length = ((const struct rp_queue_respond *)fixed)->key_bytes;
		key.data = body_take(&body, key.length);
		if (body.second.length == 0)
			return fast_respond(s, fixed, key, body.first, /* is_item= */ false);
	}
	state_promote(s);
	return false;
}

void fast_on_timer(struct timer *timer)
{
	struct fast_table *t = RP_CONTAINER_OF(timer, struct fast_table, timer);
	struct rp_queues *qs = t->owner->qs;
	uint64_t due_ns;

	if (rp_list_empty(&t->records))
		return;
	due_ns = fast_table_oldest(t)->since_ns + FAST_AGE_NS;
	if (due_ns <= qs->now_ns)
		fast_promote(t->owner);
	else
		queue_timer_set(qs, timer, due_ns);
}

const struct queue *fast_timer_queue(struct timer *t)
{
	return RP_CONTAINER_OF(t, struct fast_table, timer)->owner->queue;
}
