/* SPDX-License-Identifier: Apache-2.0 */

/* The invariants of a state's messages. */

#include <queue/backlog/reservation.h>
#include <check/queue/check_priv.h>

void backlog_inventory(struct check *c, const struct backlog *b)
{
	foreach_checked (e, c, &b->entry_list, struct entry, all) {
		tally_add(c, e, TALLY_ENTRY);
		check_add_block(c, e, sizeof(*e));
		check_add_vector(c, &e->rejectors);
		check_add_vector(c, &e->reason);
		check_add_timer(c, &e->timer);
	}
	CHECK(c, b->reserved >= b->assigned, "the return of every unacked message is paid for");
	c->memory_bytes += (uint64_t)b->reserved * RESERVATION_BYTES;
	check_add_vector(c, &b->settled);
	check_add_vector(c, &b->delays);
	check_add_vector(c, &b->old_delays);
	check_add_vector(c, &b->expiries);
	c->found.messages += b->log.live - b->kept;
	c->found.message_bytes += b->log.bytes - b->kept_bytes;
}

/* Notes the messages that a vector of struct delay will wake in time. Items may be stale. */
static void note_delays(struct check *c, const struct state *s, const struct vector *delays)
{
	const struct delay *items = (const struct delay *)delays->data;

	for (size_t i = 0; i < delays->length / sizeof(*items); i++) {
		const struct log_desc *desc = check_find_desc(s, items[i].id);

		if (!desc || desc->state != DESC_DELAYED || items[i].at_ns > desc->until_ns)
			continue;
		if (!tally_find(c, desc, TALLY_DELAYED_DESC))
			tally_add(c, desc, TALLY_DELAYED_DESC);
	}
}

void check_delay_heap(struct check *c, const struct state *s)
{
	const struct delay *heap = (const struct delay *)s->backlog.delays.data;
	size_t count = s->backlog.delays.length / sizeof(*heap);

	for (size_t i = 1; i < count; i++)
		CHECK(c, heap[(i - 1) / 2].at_ns <= heap[i].at_ns,
			"the delays form a heap: position %zu", i);
	note_delays(c, s, &s->backlog.delays);
	note_delays(c, s, &s->backlog.old_delays);
}

/* The counts of a log's messages, taken from the descriptors and entries. */
struct message_counts {
	uint64_t orphans;
	uint64_t descs[DESC_SETTLED], entries[ENTRY_STATE_COUNT];
	uint64_t scheduled, jobs, first_jobs, discarding_bytes, awaiting_call, seeking_group;
};

static void check_listed(struct check *c, const struct log_ref *r, const struct ready_list *l)
{
	tally_of(c, l, TALLY_LIST)->messages++;
	CHECK(c, tally_find(c, log_desc(r), TALLY_LISTED_DESC),
		ONE_PLACE ": the ready list of message %" PRIu64 " lacks its id", log_id(r));
	CHECK(c, l->rank.id <= log_id(r),
		"the rank of a list is never behind a message: %" PRIu64 " and %" PRIu64,
		l->rank.id, log_id(r));
}

/*
 * Checks that the unacked message `id` lies in a run of one of the state's consumers, and counts
 * it.
 */
static void check_assigned(
	struct check *c, const struct state *s, uint64_t id, const struct run *run)
{
	struct tally *t = tally_find(c, run, TALLY_RUN);

	CHECK(c, t && run->consumer && run->consumer->owner == s,
		ONE_PLACE ": no consumer has the unacked message %" PRIu64, id);
	CHECK(c, run_has_messages(run) && id - run->first_id < run->count,
		ONE_PLACE ": message %" PRIu64 " is outside its run", id);
	t->messages++;
}

/* Checks that an undeliverable message will not stay in that state for ever. */
static void check_entry_has_future(
	struct check *c, const struct entry *e, struct message_counts *counts)
{
	bool has_timer = rp_wheel_armed(&e->timer.node), is_linked;

	if (e->state == ENTRY_READY)
		return;
	/* `link` puts a delayed entry on backlog.seeking_group, and others on .calls_due. */
	is_linked = !rp_list_empty(&e->link);
	if (e->state == ENTRY_DELAYED) {
		/* A merging state lets its timers lapse, because its messages are leaving. */
		CHECK(c, has_timer || e->owner->phase == PHASE_MERGING,
			ONE_PLACE ": the delayed message %" PRIu64 " has no timer", e->id);
		if (is_linked)
			counts->seeking_group++;
	}
	/*
	 * These two states end with the result of a call to another queue. The call is due, is
	 * open, or will be repeated by the timer.
	 */
	if (e->state != ENTRY_FENCING && e->state != ENTRY_DISCARDING)
		return;
	if (is_linked)
		counts->awaiting_call++;
	else if (e->call)
		CHECK(c, rp_hmap_find(&c->qs->calls, e->call),
			ONE_PLACE ": the call about message %" PRIu64 " is gone", e->id);
	else
		CHECK(c, has_timer,
			ONE_PLACE ": message %" PRIu64 " has neither a call nor a timer", e->id);
}

/*
 * Counts an entry in the tallies of its message group, and of the consumer group that it waits for.
 */
static void count_for_groups(struct check *c, const struct entry *e)
{
	if (e->message_group) {
		struct tally *t = tally_of(c, e->message_group, TALLY_MESSAGE_GROUP);

		t->references++;
		if (e->state == ENTRY_ASSIGNED || entry_is_orphan(e))
			t->unacked++;
		if (e->is_retrying)
			t->returned++;
	}
	if (entry_group(e)) {
		CHECK(c, e->state == ENTRY_READY || e->state == ENTRY_DELAYED,
			"a message that has returned to a group is ready or delayed: message %" PRIu64,
			e->id);
		tally_of(c, e->group, TALLY_CONSUMER_GROUP)->returned++;
	}
}

/*
 * Checks that a message and its entry refer to each other. Exactly the ready entries must be on a
 * ready list, and exactly the unacked entries in a run. Counts the entry for check_backlog().
 */
static void check_entry(struct check *c, const struct state *s, const struct log_ref *r,
	struct message_counts *counts)
{
	const struct entry *e = log_desc(r)->owner;
	uint64_t id = log_id(r);

	CHECK(c, tally_find(c, e, TALLY_ENTRY) && e->owner == s && e->id == id,
		ONE_PLACE ": message %" PRIu64 " has lost its entry", id);
	CHECK(c,
		(e->list != NULL) == (e->state == ENTRY_READY) &&
			(e->run != NULL) == (e->state == ENTRY_ASSIGNED),
		ONE_PLACE ": message %" PRIu64 " in state %d has the list %p and the run %p", id,
		e->state, (void *)e->list, (void *)e->run);
	counts->entries[e->state]++;
	if (e->list) {
		check_listed(c, r, e->list);
		CHECK(c, e->list->has_suspects == entry_is_suspect(e),
			"suspects have lists of their own: message %" PRIu64, id);
		CHECK(c, check_is_in_tree(s->backlog.by_id, &e->by_id),
			"a ready entry is in the tree of ids: message %" PRIu64, id);
	}
	if (e->run)
		check_assigned(c, s, id, e->run);
	/* The tally of a consumer has its tasks in `unacked`, and its jobs in `messages`. */
	if (e->run && entry_task(e))
		tally_of(c, e->run->consumer, TALLY_CONSUMER)->unacked++;
	if (e->run && e->kind == ENTRY_JOB)
		tally_of(c, e->run->consumer, TALLY_CONSUMER)->messages++;
	if (e->state == ENTRY_DISCARDING)
		counts->discarding_bytes += log_size(r, 1);
	if (e->kind == ENTRY_JOB)
		counts->jobs++;
	if (e->is_indexed) {
		CHECK(c, check_is_in_map(&s->backlog.jobs_by_key, &e->by_key),
			"the first job of a key can be found: message %" PRIu64, id);
		counts->first_jobs++;
	}
	if (entry_is_orphan(e)) {
		CHECK(c,
			e->state == ENTRY_DELAYED &&
				check_is_in_tree(s->backlog.orphans, &e->by_worker),
			"an orphan is delayed, and its worker can find it: message %" PRIu64, id);
		counts->orphans++;
	}
	check_entry_has_future(c, e, counts);
	count_for_groups(c, e);
}

/*
 * Checks that a message is where its state says, and counts the message for the comparison with the
 * backlog's totals. Searches start at `head_id`, `delayed_id` and `parked_id`, and the search for
 * parked messages skips unmarked segments, so a message outside those bounds would never be found.
 */
static void check_message(struct check *c, const struct state *s, const struct log_ref *r,
	struct message_counts *counts)
{
	const char *bounded = "no search starts behind its first message";
	const struct log_desc *desc = log_desc(r);
	const struct backlog *b = &s->backlog;
	uint64_t id = log_id(r);

	counts->descs[desc->state]++;
	CHECK(c, !desc->has_wait || desc->state == DESC_ASSIGNED || desc->state == DESC_ENTRY,
		"only an entry or a run supplies a wait: message %" PRIu64, id);
	switch ((enum desc_state)desc->state) {
	case DESC_READY:
		CHECK(c, id >= b->head_id, "%s: message %" PRIu64 " is ready", bounded, id);
		if (desc->owner)
			check_listed(c, r, desc->owner);
		if (desc->owner && desc->is_scheduled)
			counts->scheduled++;
		break;
	case DESC_ASSIGNED:
		check_assigned(c, s, id, desc->owner);
		break;
	case DESC_DELAYED:
		CHECK(c, id >= b->delayed_id, "%s: message %" PRIu64 " is delayed", bounded, id);
		CHECK(c, tally_find(c, desc, TALLY_DELAYED_DESC),
			ONE_PLACE ": the delay heap lacks message %" PRIu64, id);
		break;
	case DESC_PARKED:
		CHECK(c, id >= b->parked_id && r->segment->is_marked,
			"%s: message %" PRIu64 " is parked", bounded, id);
		break;
	case DESC_ENTRY:
		check_entry(c, s, r, counts);
		break;
	case DESC_KEPT:
	case DESC_SETTLED:
		break;
	}
}

static bool entry_is_older(const struct tree_node *a, const struct tree_node *b)
{
	return RP_CONTAINER_OF(a, struct entry, by_id)->id <
	       RP_CONTAINER_OF(b, struct entry, by_id)->id;
}

void check_backlog(struct check *c, const struct state *s, uint64_t restored_id)
{
	const char *counted = "the backlog counts its messages";
	const char *listed = "an entry is on the lists that fit its state";
	const struct backlog *b = &s->backlog;
	struct message_counts counts = {0};

	for (uint32_t position = 0; position < b->log.count; position++) {
		struct log_ref r = {b->log.segments[position], position, /* index= */ 0};

		for (; r.index < r.segment->count; r.index++) {
			if (log_desc(&r)->state == DESC_SETTLED)
				continue;
			/*
			 * Until its restore, a descriptor has the state that an earlier
			 * dispatcher left.
			 */
			if (log_id(&r) >= restored_id)
				counts.descs[DESC_READY]++;
			else
				check_message(c, s, &r, &counts);
		}
	}
	CHECK_EQUAL(c, counted, b->ready, counts.descs[DESC_READY]);
	CHECK_EQUAL(c, counted, b->assigned, counts.descs[DESC_ASSIGNED]);
	CHECK_EQUAL(c, counted, b->delayed, counts.descs[DESC_DELAYED]);
	CHECK_EQUAL(c, counted, b->kept, counts.descs[DESC_KEPT]);
	CHECK_EQUAL(c, counted, b->parked, counts.descs[DESC_PARKED]);
	for (unsigned state = 0; state < ENTRY_STATE_COUNT; state++)
		CHECK_EQUAL(c, counted, b->entries[state], counts.entries[state]);
	CHECK_EQUAL(c, counted, b->orphan_count, counts.orphans);
	CHECK_EQUAL(c, counted, b->job_count, counts.jobs);
	CHECK_EQUAL(c, counted, b->discarding_bytes, counts.discarding_bytes);
	CHECK_EQUAL(c, counted, s->ready.scheduled_count, counts.scheduled);
	CHECK_EQUAL(c, listed, check_list(c, &b->entry_list, "entries"), counts.descs[DESC_ENTRY]);
	CHECK_EQUAL(c, listed, check_tree(c, b->by_id, entry_is_older, "ready entries"),
		counts.entries[ENTRY_READY]);
	CHECK_EQUAL(c, listed, check_list(c, &b->calls_due, "calls_due"), counts.awaiting_call);
	CHECK_EQUAL(
		c, listed, check_list(c, &b->seeking_group, "seeking_group"), counts.seeking_group);
	CHECK_EQUAL(c, listed, b->jobs_by_key.count, counts.first_jobs);
}
