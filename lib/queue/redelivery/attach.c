/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Attaches consumers, and restores their runs after a transfer. See attach.h.
 */

#include <queue/consumer/lingering.h>
#include <queue/consumer/send.h>
#include <queue/redelivery/attach.h>
#include <queue/redelivery/orphan.h>
#include <queue/redelivery/requeue.h>
#include <queue/state.h>

/* The most runs that an attach visits in search of the event at which the client resumes. */
#define RESUME_SEARCH_MAX 64

/* ---- Attaching ---- */

/* Returns true if an attach comes from the subscription that the consumer already has. */
static bool attach_is_same_subscription(
	const struct consumer *c, uint64_t node, const struct frame_attach *attach)
{
	/* The attach ids of one subscription differ only in their serial. */
	return c->node == node && (c->attach_id ^ attach->attach_id) <= ATTACH_SERIAL_MASK;
}

/*
 * Returns true if an attach comes from another subscription that is older than the consumer's. The
 * client has then probably moved on to the newer one.
 */
static bool attach_is_superseded(
	const struct consumer *c, const struct frame_attach *attach, uint64_t age_ns)
{
	uint64_t present_age_ns = c->owner->qs->now_ns - c->subscribed_ns;

	return attach->again || age_ns > present_age_ns;
}

/* Returns a valid event number that lies a random distance behind `event`. */
static uint64_t event_after_gap(struct rp_queues *qs, uint64_t event)
{
	uint64_t gap = EVENT_GAP_MIN + rp_rand_below(&qs->rand, EVENT_GAP_MAX - EVENT_GAP_MIN);
	uint64_t after = event + gap;

	return after - after % RP_QUEUE_EVENT_STRIDE;
}

/* Adds an event that only tells the client the present event number. */
static void consumer_greet(struct consumer *c)
{
	run_new(c, RUN_REVOKE, 0, 1, (struct rp_span){0});
}

/* Returns true if a consumer that attaches must get an event even if no message is ready. */
static bool needs_greeting(const struct consumer *c, bool is_same_subscription)
{
	/* A client that pulls needs the event numbers before it can send its credit. */
	if (c->settings.pull)
		return true;
	/*
	 * A revocation may have been lost with the old connection, and may have expired here. The
	 * worker answers the greeting with the report that frees the slot.
	 */
	return !is_same_subscription && c->kept.revoked > 0;
}

/*
 * Requeues the messages of a consumer that cannot resume at `from`, and starts a new range of event
 * numbers. Returns the consumer as consumer_restart() does.
 */
static struct consumer *attach_afresh(struct consumer *c, uint64_t from)
{
	struct state *s = c->owner;
	/*
	 * A new client after a disconnect means that the earlier one has crashed. In any other
	 * case, an earlier client may still be working on the messages.
	 */
	bool has_crashed = from == 0 && c->state == CONSUMER_DETACHED;
	/* 0 means a new client, and 1 a subscription that has had no event yet. */
	bool has_foreign_events = from > 1;

	c = consumer_restart(c, has_crashed ? FAILURE_CRASHED : FAILURE_LOST);
	c->next_event = event_after_gap(s->qs, RP_MAX(from, c->next_event));
	/* The revocations have gone with the runs, so no report would free their slots. */
	c->kept = (struct kept_slots){0};
	/* A consumer that pulls is greeted at every attach. */
	if (c->settings.pull)
		return c;
	/*
	 * A client that returns to its earlier dispatcher must resume beyond that dispatcher's
	 * events. The requester of an inbox learns that its earlier jobs are lost.
	 */
	if (has_foreign_events || s->queue->is_inbox)
		consumer_greet(c);
	return c;
}

/*
 * Returns the first run that has an event at or after `event`, or NULL. If that run is far from the
 * end, the function returns the oldest run, and consumer_resend_run() skips the older runs.
 */
static struct run *first_run_from(struct consumer *c, uint64_t event)
{
	struct run *found = NULL;
	unsigned visited = 0;

	for (struct rp_list *n = c->runs.prev; n != &c->runs; n = n->prev) {
		if (run_last_event(run_of(n)) < event)
			break;
		if (visited == RESUME_SEARCH_MAX)
			return run_of(c->runs.next);
		found = run_of(n);
		visited++;
	}
	return found;
}

/*
 * Makes a consumer that has just become active receive its events from the number `from` on. The
 * events before that number count as written.
 */
static void attach_resume(struct consumer *c, uint64_t from, bool is_same_subscription)
{
	struct state *s = c->owner;
	/*
	 * A client that resumes has the earlier events. The exception is a subscription to an inbox
	 * that attaches again, whose node may not have written those events yet.
	 */
	bool has_earlier_events = !is_same_subscription || !s->queue->is_inbox;

	if (has_earlier_events)
		consumer_written(c, from > 0 ? from - 1 : 0, 0);
	/* The new attach starts with an empty window, and consumer_resend_run() fills it. */
	c->unwritten_bytes = 0;
	c->resend_event = from;
	c->resend = first_run_from(c, from);
	consumer_update_credit(c);
	/* The timer no longer waits for a resume. It now starts the search for ack timeouts. */
	queue_timer_set(s->qs, &c->timer, consumer_ack_timeout_ns(c) ? s->qs->now_ns : RP_NEVER);
}

/* Returns true if a consumer, which may be NULL, needs more memory for these settings. */
static bool needs_memory(const struct consumer *c, const struct rp_consumer_settings *settings)
{
	const struct rp_consumer_settings *old = c ? &c->settings : NULL;

	if (!old)
		return true;
	if (!rp_span_equal(old->filter, settings->filter) ||
		!rp_span_equal(old->cap, settings->cap))
		return true;
	return !rp_span_equal(old->match, settings->match) ||
	       !rp_span_equal(old->group, settings->group);
}

/* Returns RP_Q_OK, RP_Q_QUOTA_MEMORY or RP_Q_LIMIT for the memory that an attach needs. */
static enum rp_qstatus admit_attach(const struct state *s, const struct consumer *c,
	const struct rp_consumer_settings *settings)
{
	enum rp_qstatus status;

	/* Only a consumer can empty a queue, so every queue can have a consumer. */
	if (rp_list_empty(&s->consumers.all) || !needs_memory(c, settings))
		return RP_Q_OK;
	status = memory_admit(s->client_memory, sizeof(*c), MEMORY_PROGRESS);
	return status == RP_Q_QUEUE_BUFFERS ? RP_Q_LIMIT : status;
}

enum rp_qstatus consumer_attach(struct state *s, uint64_t node, const struct frame_attach *attach,
	const struct rp_consumer_settings *settings, uint64_t age_ns)
{
	struct consumer *c = consumer_find(s, attach->consumer);
	bool is_same = c && attach_is_same_subscription(c, node, attach);
	bool replaces = c && !is_same;
	/* The first event that the client lacks, or 0 if the client starts afresh. */
	uint64_t from = attach->start_revision;
	enum rp_qstatus status;

	/*
	 * A subscription that attaches again resumes, even if it has had no event yet. The number 1
	 * lies before every event.
	 */
	if (is_same && from == 0)
		from = 1;
	if (replaces && attach_is_superseded(c, attach, age_ns)) {
		subscription_send_ended(s, node, attach->attach_id, RP_QUEUE_END_UNAVAILABLE);
		return RP_Q_OK;
	}
	/* The client lacks chunks that have expired. It is told once, and may then resume. */
	if (c && from > 0 && from <= c->lost_event) {
		c->lost_event = 0;
		subscription_send_ended(s, node, attach->attach_id, RP_QUEUE_END_OUTPUTS_LOST);
		return RP_Q_OK;
	}
	status = admit_attach(s, c, settings);
	if (status != RP_Q_OK)
		return status;
	if (replaces)
		consumer_send_ended(c, RP_QUEUE_END_REPLACED);
	if (!c)
		c = consumer_new(s, attach->consumer, node);
	if (!c)
		return RP_Q_LIMIT;

	consumer_configure(c, settings);
	/* A number beyond the consumer's events comes from another dispatcher. */
	if (from == 0 || from > c->next_event)
		c = attach_afresh(c, from);
	kept_slots_apply_report(&c->kept, &c->settings);
	/* The attach replaces the timer that would have freed these slots. */
	kept_slots_free_returned(&c->kept);
	lingering_settle(c);
	if (needs_greeting(c, is_same))
		consumer_greet(c);
	c->attach_event = c->next_event;
	c->unseen_event = UINT64_MAX;
	/* The worker's absence says nothing about the progress of its handlers. */
	if (settings->names_deliveries && c->unacked > 0 && !(is_same && consumer_is_attached(c)))
		c->grace_until_ns = s->qs->now_ns + REPORT_GRACE_NS;

	/* An attached consumer is indexed by its attach id, so it is detached while that changes.
	 */
	consumer_set_state(c, CONSUMER_SUSPECT);
	consumer_set_node(c, node);
	if (!is_same)
		c->subscribed_ns = s->qs->now_ns - age_ns;
	c->attach_id = attach->attach_id;
	c->reset_stamp = s->qs->last_reset;
	c->drain = RP_MIN(attach->drain, (uint8_t)DRAIN_WAITING);
	consumer_set_state(c, CONSUMER_ACTIVE);

	attach_resume(c, from, is_same);
	orphans_claim(c, from);
	consumer_check_drain(c);
	return RP_Q_OK;
}

/* ---- Runs that another dispatcher has sent ---- */

/* Returns true if a run's events follow the consumer's last run, and precede the next event. */
static bool events_fit(const struct consumer *c, const struct frame_run *in)
{
	if (in->count == 0 || in->first_event >= c->next_event)
		return false;
	if (RP_QUEUE_EVENT_STRIDE * in->count > c->next_event - in->first_event)
		return false;
	if (rp_list_empty(&c->runs))
		return true;
	if (in->first_event == RUN_ADOPTED_EVENT)
		return run_is_adopted(run_of(c->runs.prev));
	return in->first_event > run_last_event(run_of(c->runs.prev));
}

/*
 * Returns true if a message in the range of a plain run is unacked. Such a message has arrived as a
 * ready message without a history, whereas the others are settled or were requeued.
 */
static bool is_unacked_in_run(const struct log_desc *desc)
{
	return desc->state == DESC_READY && desc->deliveries == 0;
}

/* Loops over the descriptors of the ids in a struct frame_run. */
#define foreach_in_run(r, log, in)                         \
	for (bool more = log_seek(log, (in)->first_id, r); \
		more && log_id(r) - (in)->first_id < (in)->count; more = log_next(log, r))

/* Returns true if deliver_plain() can have made a run of these messages, and one is unacked. */
static bool plain_run_fits(struct log *log, const struct frame_run *in)
{
	bool has_unacked = false;
	struct log_ref r;

	if (in->count > RUN_COUNT_MAX || in->first_id > UINT64_MAX - in->count)
		return false;
	foreach_in_run (&r, log, in) {
		const struct log_desc *desc = log_desc(&r);

		/* The range overlaps another run. */
		if (desc->state == DESC_ASSIGNED)
			return false;
		if (!is_unacked_in_run(desc))
			continue;
		/* A message with attributes is delivered with an entry. */
		if (desc->is_scheduled)
			return false;
		has_unacked = true;
	}
	return has_unacked;
}

/* Returns the entry of a run of kind RUN_ENTRY, or NULL unless that entry waits for a delivery. */
static struct entry *entry_for_run(struct log *log, const struct frame_run *in)
{
	struct log_ref r;
	struct entry *e;

	if (!log_find(log, in->first_id, &r))
		return NULL;
	e = desc_entry(log_desc(&r));
	if (!e)
		return NULL;
	return e->state == ENTRY_READY || e->state == ENTRY_DELAYED ? e : NULL;
}

/* Returns true if the description of a run fits the consumer's events and the queue's messages. */
static bool run_fits(const struct consumer *c, const struct frame_run *in, struct rp_span data)
{
	struct log *log = &c->owner->backlog.log;

	if (!events_fit(c, in))
		return false;
	if (in->first_event == RUN_ADOPTED_EVENT && in->kind != RUN_ENTRY)
		return false;
	switch (in->kind) {
	case RUN_PLAIN:
		return plain_run_fits(log, in);
	case RUN_ENTRY:
		return in->count == 1 && entry_for_run(log, in);
	case RUN_REVOKE:
		return in->count == 1 && data.length <= RP_MESSAGE_KEY_BYTES_MAX;
	case RUN_CHUNKS:
		return chunks_are_valid(data, in->count);
	default:
		return false;
	}
}

/* Recreates a transferred run, and gives its unacked messages back to the consumer. */
static void restore_plain_run(struct consumer *c, const struct frame_run *in)
{
	struct run *run = run_new(c, RUN_PLAIN, in->first_id, in->count, (struct rp_span){0});
	struct state *s = c->owner;
	struct log_ref r;

	/* run_new() has counted the whole range, of which only some messages may be unacked. */
	run->unacked = 0;
	foreach_in_run (&r, &s->backlog.log, in) {
		if (!is_unacked_in_run(log_desc(&r)))
			continue;
		desc_assign(log_desc(&r), run);
		run->unacked++;
	}
	consumer_count_unacked(c, run->unacked);
	backlog_count_assigned(s, run->unacked);
}

bool consumer_restore_run(struct consumer *c, const struct frame_run *in, struct rp_span data)
{
	struct state *s = c->owner;
	uint64_t next_event = c->next_event;
	struct run *run;

	if (!run_fits(c, in, data))
		return false;

	/* A new run takes the consumer's next event number, so that number is set back meanwhile.
	 */
	c->next_event = in->first_event;
	if (in->kind == RUN_PLAIN)
		restore_plain_run(c, in);
	else if (in->kind == RUN_ENTRY)
		consumer_assign(c, entry_for_run(&s->backlog.log, in));
	else if (in->kind == RUN_REVOKE)
		run_new(c, RUN_REVOKE, in->first_id, 1, data);
	else
		run_append(c, chunks_restore(s, in, data));
	c->next_event = next_event;

	run = run_of(c->runs.prev);
	run->since_ns = s->qs->now_ns - in->age_ns;
	run->extended = run_is_adopted(run);
	if (in->written && !run_has_messages(run))
		run_written(run);
	return true;
}
