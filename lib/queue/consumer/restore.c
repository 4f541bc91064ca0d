/* SPDX-License-Identifier: Apache-2.0 */

/* Validates and restores the runs of a consumer. See restore.h. */

#include <queue/consumer/restore.h>
#include <queue/state.h>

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
	case RUN_NOTICE:
		if (in->notice_kind >= RP_NOTICE_KIND_COUNT)
			return false;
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

	/*
	 * A new run takes the consumer's next event number, so that number is set back meanwhile.
	 */
	c->next_event = in->first_event;
	if (in->kind == RUN_PLAIN)
		restore_plain_run(c, in);
	else if (in->kind == RUN_ENTRY)
		consumer_assign(c, entry_for_run(&s->backlog.log, in));
	else if (in->kind == RUN_NOTICE)
		run_new_notice(c, in->notice_kind, in->first_id, data);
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

void consumer_restore(struct consumer *c, const struct frame_consumer *in)
{
	c->attach_id = in->attach_id;
	c->next_event = in->next_event;
	c->lost_event = in->lost_event;
	c->is_evicted = in->is_evicted != 0;
	kept_slots_add_revoked(&c->kept, &c->settings, in->revoked, in->revoked_event);
	c->subscribed_ns = c->owner->qs->now_ns - in->subscription_age_ns;
}

void chunks_restore_unrouted(struct state *s, const struct frame_run *in, struct rp_span data)
{
	struct run *run = chunks_restore(s, in, data);

	run->since_ns -= in->age_ns;
	replies_add_unrouted(s, run, /* starts_search= */ true);
}
