/* SPDX-License-Identifier: Apache-2.0 */

/* The rules for failed deliveries. See fate.h. */

#include <queue/redelivery/fate.h>

/* Returns a decision that leaves the counts unchanged. */
static struct fate_decision uncounted(const struct failed_delivery *f, enum fate fate)
{
	return (struct fate_decision){.fate = fate, .failures = f->failures, .crashes = f->crashes};
}

/* Only the reply queue of a job knows whether the worker has already sent a chunk. */
static enum fate next_attempt(const struct failed_delivery *f)
{
	return f->has_reply ? FATE_FENCE : FATE_REQUEUE;
}

static bool is_at_limit(const struct failed_delivery *f, uint32_t failures)
{
	return f->limit > 0 && failures >= f->limit;
}

/* Decides on a delivery that does not count at all, because no handler has worked on the item. */
static struct fate_decision after_no_work(const struct failed_delivery *f, enum fate fate)
{
	struct fate_decision d = uncounted(f, fate);

	d.undoes_delivery = true;
	return d;
}

/* Decides on an item that a live consumer has rejected, has retried, or has kept for too long. */
static struct fate_decision after_refusal(const struct failed_delivery *f)
{
	struct fate_decision d = uncounted(f, next_attempt(f));

	/* During a deployment, an old worker rejects the tasks that only a new worker knows. */
	if (f->why == FAILURE_REJECT && f->item == ITEM_TASK && f->has_other_worker)
		return after_no_work(f, FATE_REQUEUE);
	d.failures++;
	/* The consumer has survived. A job may not have run, so a rejection proves nothing. */
	if (f->item != ITEM_JOB)
		d.crashes = 0;
	if (is_at_limit(f, d.failures))
		d.fate = FATE_EXHAUSTED;
	else if (f->item == ITEM_JOB && !f->has_other_worker)
		d.fate = FATE_REJECTED; /* The requester is waiting, so a job gets no backoff. */
	return d;
}

/* Decides on a task whose worker has vanished. Every crash uses an attempt. */
static struct fate_decision after_task_crash(const struct failed_delivery *f)
{
	struct fate_decision d = {.fate = FATE_REQUEUE, .failures = f->failures + 1};

	if (is_at_limit(f, d.failures))
		d.fate = FATE_EXHAUSTED;
	/* The last attempt is a trial, so that the crash of another task cannot fail this one. */
	if (is_at_limit(f, d.failures + 1))
		d.crashes = CRASHES_OF_SUSPECT;
	return d;
}

/* Decides on a plain message, or on a job that may run again, whose consumer has vanished. */
static struct fate_decision after_crash(const struct failed_delivery *f)
{
	struct fate_decision d = uncounted(f, next_attempt(f));

	d.crashes = RP_MIN(f->crashes + 1u, CRASHES_MAX);
	/*
	 * Any message of the consumer may be the cause. A limit of 1 allows no redelivery anyway.
	 */
	if (!f->was_alone && f->limit != 1)
		return d;
	/* The item has probably also caused the earlier crashes, among other items. */
	d.failures = RP_MAX(f->failures + 1, (uint32_t)d.crashes);
	if (f->limit > 0) {
		if (is_at_limit(f, d.failures))
			d.fate = FATE_EXHAUSTED;
	} else if (f->item == ITEM_JOB) {
		if (d.crashes == CRASHES_MAX)
			d.fate = FATE_EXHAUSTED;
	} else if (d.crashes >= CRASHES_OF_SUSPECT) {
		/*
		 * A broken host or a bad release looks the same, so the message is never given up.
		 */
		d.fate = FATE_PAUSE;
	}
	return d;
}

static struct fate_decision after_job_crash(const struct failed_delivery *f)
{
	/* A second run could overlap with the first one. */
	if (failure_is_loss(f->why))
		return uncounted(f, FATE_WORKER_AWAY);
	if (!f->may_rerun)
		return uncounted(f, FATE_WORKER_CRASHED);
	return after_crash(f);
}

static struct fate_decision after_message_crash(const struct failed_delivery *f)
{
	bool has_other_cause = f->why == FAILURE_NODE_LOST || f->why == FAILURE_REPLACED;

	if (f->is_overdue)
		return after_refusal(f);
	/* Such a failure says nothing about the message, and matters only to a limit. */
	if (has_other_cause && f->limit == 0)
		return uncounted(f, FATE_REQUEUE);
	return after_crash(f);
}

struct fate_decision fate_decide(const struct failed_delivery *f)
{
	if (f->is_cancelled)
		return uncounted(f, FATE_CANCELLED);
	switch (f->why) {
	case FAILURE_UNDELIVERED:
		return after_no_work(f, FATE_REQUEUE);
	case FAILURE_RETURNED:
		/* A faulty worker may have sent a chunk of the returned job. */
		return after_no_work(f, next_attempt(f));
	case FAILURE_LEFT:
		return uncounted(f, next_attempt(f));
	case FAILURE_DISCARD:
		return uncounted(f, FATE_REJECTED);
	case FAILURE_PARK:
		return uncounted(f, FATE_PARK);
	case FAILURE_REJECT:
	case FAILURE_RETRY:
	case FAILURE_TIMEOUT:
		return after_refusal(f);
	case FAILURE_CRASHED:
	case FAILURE_LOST:
	case FAILURE_NODE_LOST:
	case FAILURE_REPLACED:
		break;
	}
	if (f->item == ITEM_TASK)
		return after_task_crash(f);
	return f->item == ITEM_JOB ? after_job_crash(f) : after_message_crash(f);
}
