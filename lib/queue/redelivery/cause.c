/* SPDX-License-Identifier: Apache-2.0 */

/* Counts and logs failed deliveries. See cause.h. */

#include <inttypes.h>

#include <base/util/log.h>
#include <model/key.h>
#include <queue/redelivery/cause.h>
#include <queue/state.h>
#include <queue/task/attempts.h>

/* For each cause, a shard logs this many lines at once, and then one line in each interval. */
#define FAILURE_LOG_BURST 10
#define FAILURE_LOG_INTERVAL_NS (10 * RP_NS_PER_S)
/* A line shows this much of a message key. */
#define FAILURE_LOG_KEY_BYTES 100u

_Static_assert(FAILURE_PARK < FAILURE_KINDS_MAX, "each cause has its own limit in the log");

const char *failure_text(enum failure why)
{
	static const char *const texts[] = {
		[FAILURE_UNDELIVERED] = "the client did not read",
		[FAILURE_RETURNED] = "the consumer returned the delivery unstarted",
		[FAILURE_LEFT] = "the consumer left",
		[FAILURE_CRASHED] = "the consumer disconnected",
		[FAILURE_LOST] = "the consumer was lost",
		[FAILURE_NODE_LOST] = "the consumer did not return after the loss of a node",
		[FAILURE_REPLACED] = "a new client took the consumer's UUID",
		[FAILURE_REJECT] = "the consumer rejected the delivery",
		[FAILURE_RETRY] = "the consumer asked for a retry",
		[FAILURE_TIMEOUT] = "ack timeout",
		[FAILURE_DISCARD] = "the consumer reported a final error",
		[FAILURE_PARK] = "the consumer reported a final error",
	};

	return texts[why];
}

/* Returns the cause of a failure for the history of a task. */
static enum rp_attempt_cause attempt_cause_of(enum failure why)
{
	static const enum rp_attempt_cause causes[] = {
		[FAILURE_UNDELIVERED] = RP_ATTEMPT_NONE,
		[FAILURE_RETURNED] = RP_ATTEMPT_NONE,
		[FAILURE_LEFT] = RP_ATTEMPT_WORKER_LEFT,
		[FAILURE_CRASHED] = RP_ATTEMPT_WORKER_CRASHED,
		[FAILURE_LOST] = RP_ATTEMPT_WORKER_LOST,
		[FAILURE_NODE_LOST] = RP_ATTEMPT_NODE_LOST,
		[FAILURE_REPLACED] = RP_ATTEMPT_WORKER_LOST,
		[FAILURE_REJECT] = RP_ATTEMPT_REJECTED,
		[FAILURE_RETRY] = RP_ATTEMPT_ERROR,
		[FAILURE_TIMEOUT] = RP_ATTEMPT_ACK_TIMEOUT,
		[FAILURE_DISCARD] = RP_ATTEMPT_ERROR,
		[FAILURE_PARK] = RP_ATTEMPT_ERROR,
	};

	return causes[why];
}

static bool fate_redelivers(enum fate fate)
{
	return fate == FATE_REQUEUE || fate == FATE_PAUSE || fate == FATE_FENCE;
}

static void count_redelivery(struct state *s, enum failure why)
{
	switch (why) {
	case FAILURE_LEFT:
		STATE_COUNT(s, redeliveries_worker_left, 1);
		break;
	case FAILURE_CRASHED:
	case FAILURE_REPLACED:
		STATE_COUNT(s, redeliveries_worker_crashed, 1);
		break;
	case FAILURE_LOST:
		STATE_COUNT(s, redeliveries_worker_lost, 1);
		break;
	case FAILURE_NODE_LOST:
		STATE_COUNT(s, redeliveries_node_lost, 1);
		break;
	case FAILURE_REJECT:
		STATE_COUNT(s, redeliveries_rejected, 1);
		break;
	case FAILURE_RETRY:
		STATE_COUNT(s, redeliveries_retried, 1);
		break;
	case FAILURE_TIMEOUT:
		STATE_COUNT(s, redeliveries_timed_out, 1);
		break;
	case FAILURE_UNDELIVERED:
	case FAILURE_RETURNED:
	case FAILURE_DISCARD:
	case FAILURE_PARK:
		break;
	}
}

/* Returns what has become of an item, as the predicate of a sentence. */
static const char *fate_text(const struct entry *e, enum fate fate)
{
	if (fate == FATE_PAUSE)
		return "is paused";
	if (fate_redelivers(fate))
		return "is requeued";
	if (fate == FATE_WORKER_AWAY)
		return "leaves the queue";
	return e->kind == ENTRY_JOB || entry_task(e) ? "fails" : "is given up";
}

static const char *item_text(const struct entry *e)
{
	if (e->kind == ENTRY_JOB)
		return "job";
	return entry_task(e) ? "task" : "message";
}

static void log_failure(
	const struct consumer *c, const struct entry *e, enum failure why, enum fate fate)
{
	const struct rp_span queue = queue_name(e->owner->queue);
	const struct log_ref r = entry_ref(e);
	const struct rp_span key = log_summary(&r).key;
	struct rp_span worker = rp_span_of("an absent consumer");
	char uuid[RP_UUID_TEXT_BYTES];

	if (c)
		worker = consumer_display_name(c, uuid);
	RP_LOG(RP_LOG_QUEUE, RP_LOG_INFO,
		"queue %.*s: %s %" PRIu64 " with the key \"%.*s\" %s after delivery %u to %.*s: %s",
		(int)queue.length, queue.data, item_text(e), e->id,
		(int)RP_MIN(key.length, FAILURE_LOG_KEY_BYTES), key.data, fate_text(e, fate),
		e->deliveries, (int)worker.length, worker.data, failure_text(why));
}

void failure_report(
	const struct consumer *c, const struct entry *e, enum failure why, enum fate fate)
{
	struct rp_queues *qs = e->owner->qs;
	uint64_t *logged_until_ns = &qs->failures_logged_until_ns[why];

	if (entry_task(e))
		attempt_end(e->owner, e->task, e->deliveries, attempt_cause_of(why),
			/* is_last= */ !fate_redelivers(fate));
	/* No handler has had the item, or nobody waits for the job any more. */
	if (why == FAILURE_UNDELIVERED || why == FAILURE_RETURNED || fate == FATE_CANCELLED)
		return;
	if (fate_redelivers(fate))
		count_redelivery(e->owner, why);
	if (*logged_until_ns > qs->now_ns + (FAILURE_LOG_BURST - 1) * FAILURE_LOG_INTERVAL_NS)
		return;
	*logged_until_ns = RP_MAX(*logged_until_ns, qs->now_ns) + FAILURE_LOG_INTERVAL_NS;
	log_failure(c, e, why, fate);
}
