/* SPDX-License-Identifier: Apache-2.0 */

/* The ready lists, entries and outcomes of a queue's messages. See backlog.h. */

#include <base/util/assert.h>
#include <base/util/rand.h>
#include <queue/schedule/backlog.h>
#include <queue/state.h>
#include <queue/schedule/group.h>
#include <queue/journal.h>
#include <queue/schedule/message_group.h>
#include <queue/schedule/pool.h>
#include <queue/schedule/ready.h>
#include <queue/base/stats.h>
#include <queue/schedule/trace.h>

#define ENTRY_BYTES 256
/* No message is older. */
#define OLDEST_AGE_NS (1ull << 61)

_Static_assert(sizeof(struct entry) <= ENTRY_BYTES, "a larger entry would take 512 bytes");

void backlog_init(struct state *s)
{
	struct backlog *b = &s->backlog;

	rp_list_init(&b->entry_list);
	rp_list_init(&b->calls_due);
	rp_list_init(&b->seeking_group);
}

static void count_outcome(
	struct state *s, uint64_t first_id, uint32_t count, enum rp_queue_outcome outcome)
{
	STATE_COUNT(s, outcomes[outcome], count);
	if (s->traced)
		trace_end(s, first_id, count, outcome);
}

void backlog_append(
	struct state *s, uint64_t first_id, struct rp_span batch, uint32_t count, uint64_t born_ns)
{
	if (s->journal)
		s->qs->journal->append(s, first_id, batch, born_ns);
	log_append(&s->backlog.log, &s->qs->memory, first_id, batch, born_ns);
	if (s->backlog.ready == 0)
		s->backlog.head_id = first_id;
	s->backlog.ready += count;
	s->qs->message_count += count;
	s->qs->message_bytes += batch.length;
	STATE_COUNT(s, enqueued, count);
}

bool message_is_valid(const struct rp_message *m)
{
	struct rp_fields fields;

	return !(m->flags & (RP_MESSAGE_JOB | RP_MESSAGE_ATTRIBUTES)) || rp_fields_read(&fields, m);
}

/* ---- Entries ---- */

struct log_ref entry_ref(const struct entry *e)
{
	struct log_ref r;
	bool found = log_find(&e->owner->backlog.log, e->id, &r);

	RP_ASSERT(found);
	return r;
}

/* Returns the metadata of a job that needs capabilities, and otherwise NULL. */
static const struct rp_meta *entry_needs(
	const struct entry *e, const struct log_ref *r, struct rp_fields *fields)
{
	struct rp_message m;

	if (!e->has_needs)
		return NULL;
	m = log_summary(r);
	return rp_fields_read(fields, &m) ? &fields->meta : NULL;
}

RP_NOINLINE void entry_match(struct entry *e)
{
	struct log_ref r = entry_ref(e);
	struct rp_fields fields;

	ready_add(e->owner, &r, entry_needs(e, &r, &fields));
}

RP_NOINLINE bool entry_has_consumer(const struct entry *e, struct rp_span rejectors)
{
	struct log_ref r = entry_ref(e);
	struct rp_message m = log_summary(&r);
	struct rp_fields fields;

	return pools_accept(e->owner, &m, entry_needs(e, &r, &fields), rejectors);
}

static bool entry_before(const struct tree_node *n, const void *id)
{
	return RP_CONTAINER_OF(n, struct entry, by_id)->id < *(const uint64_t *)id;
}

struct entry *backlog_next_entry(const struct state *s, uint64_t id)
{
	struct tree_node *n = tree_seek(s->backlog.by_id, entry_before, &id);

	return n ? RP_CONTAINER_OF(n, struct entry, by_id) : NULL;
}

uint64_t entry_expiry(const struct entry *e)
{
	const struct state *s = e->owner;
	uint64_t at_ns = RP_NEVER;

	if (e->state == ENTRY_DISCARDING)
		return RP_NEVER;
	if (s->policy->ttl_ns && e->state != ENTRY_ASSIGNED)
		at_ns = time_at_age(s->qs, e->born_ns, s->policy->ttl_ns);
	return e->kind == ENTRY_JOB ? RP_MIN(at_ns, e->deadline_ns) : at_ns;
}

static struct entry *job_after(const struct entry *e)
{
	return rp_list_entry(e->same_key.next, struct entry, same_key);
}

/* Returns the first of the jobs with a key, or NULL. */
static struct entry *first_job(struct state *s, struct rp_span key, uint64_t hash)
{
	for (struct rp_hmap_node *n = rp_hmap_find(&s->backlog.jobs_by_key, hash); n; n = n->next) {
		struct entry *e = RP_CONTAINER_OF(n, struct entry, by_key);
		struct log_ref r;

		if (n->key != hash)
			continue;
		r = entry_ref(e);
		if (rp_span_equal(log_summary(&r).key, key))
			return e;
	}
	return NULL;
}

static void job_index(struct entry *e, uint64_t hash)
{
	e->is_indexed = true;
	rp_hmap_add(&e->owner->backlog.jobs_by_key, &e->by_key, hash);
}

/* Adds a job behind the other jobs with its key. */
static void job_link(struct entry *e, struct rp_span key)
{
	uint64_t hash = state_hash(e->owner, key);
	struct entry *first = first_job(e->owner, key, hash);

	rp_list_init(&e->same_key);
	if (first)
		rp_list_push_back(&first->same_key, &e->same_key);
	else
		job_index(e, hash);
}

/* Makes the next job with the same key the first, if a job is the first. */
static void job_yield(struct entry *e)
{
	if (!e->is_indexed)
		return;
	e->is_indexed = false;
	rp_hmap_remove(&e->owner->backlog.jobs_by_key, &e->by_key);
	if (job_after(e) != e)
		job_index(job_after(e), e->by_key.key);
}

struct entry *backlog_find_job(struct state *s, struct rp_span key, uint64_t job_id)
{
	struct entry *first = first_job(s, key, state_hash(s, key)), *e = first;

	while (e && (job_id ? e->job_id != job_id : e->state == ENTRY_DISCARDING || e->cancelled)) {
		e = job_after(e) != first ? job_after(e) : NULL;
		work_spend(s->qs, 1);
	}
	/* The next search for a job that has not ended need not pass the ended jobs again. */
	if (e && e != first && !job_id) {
		first->is_indexed = false;
		rp_hmap_remove(&s->backlog.jobs_by_key, &first->by_key);
		job_index(e, first->by_key.key);
	}
	return e;
}

static bool entry_fits_group(const struct entry *e, const struct consumer_group *g)
{
	struct log_ref r = entry_ref(e);
	struct rp_message m = log_summary(&r);

	return e->kind == ENTRY_PLAIN && group_accepts(g, &m);
}

RP_NOINLINE void entry_join_group(struct entry *e, struct consumer_group *g)
{
	if (e->group || !entry_fits_group(e, g))
		return;
	e->group = g;
	e->seeks_group = false;
	group_count(g, 0, 1);
}

/* The newest group comes first, because the group of a deleted consumer stays for a while. */
RP_COLD void entry_seek_group(struct entry *e)
{
	struct state *s = e->owner;

	if (e->kind != ENTRY_PLAIN || e->group)
		return;
	e->seeks_group = true;
	for (struct rp_list *n = s->groups.prev; n != &s->groups && e->seeks_group; n = n->prev) {
		entry_join_group(e, rp_list_entry(n, struct consumer_group, link));
		work_spend(s->qs, 1);
	}
}

RP_COLD void backlog_fill_group(struct consumer_group *g)
{
	struct rp_list *n, *next;

	rp_list_foreach_safe (n, next, &g->owner->backlog.seeking_group) {
		struct entry *e = rp_list_entry(n, struct entry, link);

		entry_join_group(e, g);
		if (!e->seeks_group)
			rp_list_unlink(&e->link);
		work_spend(g->owner->qs, 1);
	}
}

static void entry_leave_group(struct entry *e)
{
	e->seeks_group = false;
	if (!entry_group(e))
		return;
	group_count(e->group, 0, -1);
	e->group = NULL;
}

RP_COLD void backlog_review_group(struct consumer_group *g)
{
	struct rp_list *n;

	rp_list_foreach (n, &g->owner->backlog.entry_list) {
		struct entry *e = rp_list_entry(n, struct entry, all);

		if (entry_group(e) != g || entry_fits_group(e, g))
			continue;
		entry_leave_group(e);
		if (e->state == ENTRY_READY)
			entry_match(e);
	}
}

static void entry_leave_state(struct entry *e)
{
	struct backlog *b = &e->owner->backlog;

	if (e->list) {
		tree_remove(&e->owner->backlog.by_id, &e->by_id);
		ready_remove_entry(e);
		b->isolation_ended |= e->isolate;
	} else {
		rp_list_remove(&e->link);
	}
	rp_list_init(&e->link);
	b->entries[e->state]--;
	if (e->message_group) {
		e->message_group->unacked -= e->state == ENTRY_ASSIGNED;
		e->message_group->retrying -= e->is_retrying;
		e->is_retrying = false;
	}
	if (e->state == ENTRY_DISCARDING) {
		struct log_ref r = entry_ref(e);

		b->discarding_bytes -= log_size(&r, 1);
	}
	e->call = e->unanswered_ms = 0;
}

/* Counts an entry's new state for its message group. */
static void entry_count_for_group(struct entry *e)
{
	struct message_group *g = e->message_group;

	e->is_retrying =
		e->state == ENTRY_FENCING || (e->state == ENTRY_DELAYED && e->deliveries > 0);
	g->retrying += e->is_retrying;
	g->unacked += e->state == ENTRY_ASSIGNED;
	ready_recheck_limit(e->owner, g);
}

RP_NOINLINE void entry_set_state(struct entry *e, enum entry_state state)
{
	struct state *s = e->owner;
	uint64_t at_ns;

	entry_leave_state(e);
	if (state > ENTRY_DELAYED)
		entry_leave_group(e);
	e->state = (uint8_t)state;
	s->backlog.entries[state]++;
	if (e->message_group)
		entry_count_for_group(e);
	at_ns = entry_expiry(e);
	if (state == ENTRY_DISCARDING) {
		struct log_ref r = entry_ref(e);

		s->backlog.discarding_bytes += log_size(&r, 1);
	}
	if (state == ENTRY_READY) {
		tree_insert(&e->owner->backlog.by_id, &e->by_id, entry_before, &e->id);
		entry_match(e);
	}
	if (state == ENTRY_PARKED) {
		struct log_ref r = entry_ref(e);

		log_mark(&r, e->deliveries | MARK_PARKED);
		s->backlog.parked_id = RP_MIN(s->backlog.parked_id, e->id);
	}
	if (state == ENTRY_ASSIGNED && e->has_reply)
		at_ns = RP_MIN(at_ns, s->qs->now_ns + job_check_interval_ns(s));
	if (state == ENTRY_DELAYED) {
		at_ns = RP_MIN(at_ns, e->until_ns);
		s->backlog.delayed_id = RP_MIN(s->backlog.delayed_id, e->id);
		if (e->seeks_group)
			rp_list_push_back(&s->backlog.seeking_group, &e->link);
	}
	if (state == ENTRY_FENCING || state == ENTRY_DISCARDING)
		rp_list_push_back(&s->backlog.calls_due, &e->link);
	queue_timer_set(s->qs, &e->timer, at_ns);
}

void entry_ready_at(struct entry *e, uint64_t at_ns)
{
	/* A ready list can be far larger than the entry, and no admission has checked that memory.
	 */
	if (e->owner->pools.filters) {
		struct log_ref r = entry_ref(e);

		if (!ready_has_space(e->owner, &r))
			at_ns = RP_MAX(at_ns, e->owner->qs->now_ns + READY_RETRY_NS);
	}
	e->until_ns = at_ns;
	entry_set_state(e, at_ns > e->owner->qs->now_ns ? ENTRY_DELAYED : ENTRY_READY);
}

static void entry_read_fields(struct entry *e, const struct rp_message *m)
{
	struct state *s = e->owner;
	struct rp_fields f;

	if (!(m->flags & RP_MESSAGE_JOB) || !rp_fields_read(&f, m))
		return;
	e->kind = ENTRY_JOB;
	e->job_id = f.job_id;
	e->deadline_ns = time_at_age(s->qs, e->born_ns, f.ttl_us * RP_NS_PER_US);
	e->priority = f.attributes.has_priority ? f.attributes.priority : s->policy->priority;
	e->has_reply = f.meta.reply_to.length > 0;
	e->has_needs = f.meta.need_count > 0;
	job_link(e, m->key);
	s->backlog.job_count++;
	if (!s->queue->roles->jobs)
		s->queue->roles->jobs = job_stats_new(&s->qs->memory);
	/* A waiting job keeps its entry, which is therefore part of the index of a queue on disk.
	 */
	if (s->backlog.log.pager)
		s->backlog.log.pager->index_bytes += ENTRY_BYTES;
}

/* Gives a new entry the priority and the group of its message. */
static RP_NOINLINE void entry_read_schedule(struct entry *e, const struct log_ref *r)
{
	const struct log_desc *slot = log_desc(r);
	const struct ready_list *l = slot->state == DESC_READY ? slot->owner : NULL;
	struct rp_schedule schedule;

	log_schedule(r, &schedule);
	if (e->kind == ENTRY_PLAIN)
		e->priority = schedule.priority;
	e->message_group = l && l->group ? l->group : message_group_open(e->owner, &schedule);
	if (!e->message_group)
		return;
	message_group_name(e->owner, e->message_group, schedule.group);
	e->message_group->entries++;
}

/* Counts that a message leaves the state DESC_READY, DESC_DELAYED or DESC_PARKED. */
static void desc_leave_state(struct state *s, struct log_desc *slot)
{
	if (slot->state == DESC_READY) {
		s->backlog.ready--;
		ready_remove_desc(s, slot);
	} else if (slot->state == DESC_PARKED) {
		s->backlog.parked--;
	} else if (--s->backlog.delayed == 0) {
		vector_free(&s->qs->memory, &s->backlog.delays);
	}
}

struct entry *backlog_entry(struct state *s, const struct log_ref *r)
{
	struct log_desc *slot = log_desc(r);
	struct rp_message m;
	struct entry *e;

	if (slot->state == DESC_ENTRY)
		return slot->owner;
	e = memory_alloc(&s->qs->memory, sizeof(*e));
	*e = (struct entry){.owner = s,
		.id = log_id(r),
		.born_ns = slot->born_ns,
		.priority = RP_PRIORITY_DEFAULT};
	rp_list_init(&e->link);
	rp_list_push_back(&s->backlog.entry_list, &e->all);
	queue_timer_init(&e->timer, TIMER_ENTRY);
	m = log_summary(r);
	entry_read_fields(e, &m);
	if (slot->is_scheduled)
		entry_read_schedule(e, r);
	if (slot->state == DESC_ASSIGNED) {
		s->backlog.assigned--;
		e->state = ENTRY_ASSIGNED;
		e->run = slot->owner;
		e->deliveries = 1;
	} else {
		/* The caller gives the entry the real state, which determines the entry's list. */
		desc_leave_state(s, slot);
		e->deliveries = slot->deliveries;
		e->failures = slot->deliveries - RP_MIN(slot->forgiven, slot->deliveries);
		e->backoffs = slot->backoffs;
	}
	s->backlog.entries[e->state]++;
	slot->state = DESC_ENTRY;
	slot->owner = e;
	return e;
}

static void entry_free(struct entry *e)
{
	struct state *s = e->owner;

	entry_leave_state(e);
	entry_leave_group(e);
	if (e->message_group) {
		ready_recheck_limit(s, e->message_group);
		message_group_drop_entry(s, e->message_group);
	}
	rp_list_remove(&e->all);
	queue_timer_set(s->qs, &e->timer, RP_NEVER);
	if (e->kind == ENTRY_JOB) {
		job_yield(e);
		rp_list_remove(&e->same_key);
		s->backlog.job_count--;
		if (s->backlog.log.pager)
			s->backlog.log.pager->index_bytes -= ENTRY_BYTES;
	}
	vector_free(&s->qs->memory, &e->rejectors);
	vector_free(&s->qs->memory, &e->reason);
	memory_free(&s->qs->memory, e, sizeof(*e));
}

/* ---- Delayed and parked messages without an entry ---- */

/* An element of backlog.delays. The element is stale if its message has another state by now. */
struct delay {
	uint64_t at_ns, id;
};

/* Fills the hole at position `at` of a heap with `count` elements. */
static void delays_place(struct delay *heap, size_t count, size_t at, struct delay d)
{
	for (; at > 0 && heap[(at - 1) / 2].at_ns > d.at_ns; at = (at - 1) / 2)
		heap[at] = heap[(at - 1) / 2];
	for (size_t child; (child = 2 * at + 1) < count; at = child) {
		child += child + 1 < count && heap[child + 1].at_ns < heap[child].at_ns;
		if (heap[child].at_ns >= d.at_ns)
			break;
		heap[at] = heap[child];
	}
	heap[at] = d;
}

/* Returns the time at which a message leaves the state DESC_DELAYED, or 0 for any other message. */
static uint64_t delay_end(struct state *s, uint64_t id, struct log_ref *r)
{
	uint64_t ttl_ns = s->backlog.delays_ttl_ns;

	if (!log_find(&s->backlog.log, id, r) || log_desc(r)->state != DESC_DELAYED)
		return 0;
	return RP_MIN(log_desc(r)->until_ns,
		ttl_ns ? time_at_age(s->qs, log_desc(r)->born_ns, ttl_ns) : RP_NEVER);
}

/*
 * Removes stale elements faster than new elements arrive, because a message can leave long before
 * its time. Returns the number of elements that remain.
 */
static size_t delays_weed(struct state *s, uint64_t seed)
{
	struct delay *heap = (struct delay *)s->backlog.delays.data;
	size_t count = s->backlog.delays.length / sizeof(*heap);
	struct rp_rand rand = {seed};

	for (unsigned i = 0; i < 4 && count > 2ull * s->backlog.delayed; i++) {
		size_t at = rp_rand_below(&rand, count);

		if (!delay_end(s, heap[at].id, &(struct log_ref){0}) && at < --count)
			delays_place(heap, count, at, heap[count]);
	}
	s->backlog.delays.length = count * sizeof(*heap);
	return count;
}

static void delays_add(struct state *s, const struct log_ref *r, uint64_t until_ns)
{
	struct vector *delays = &s->backlog.delays;
	size_t count = delays_weed(s, log_id(r));
	struct delay d = {.id = log_id(r)};

	log_desc(r)->state = DESC_DELAYED;
	log_desc(r)->until_ns = until_ns;
	s->backlog.delayed++;
	s->backlog.delayed_id = RP_MIN(s->backlog.delayed_id, d.id);
	d.at_ns = delay_end(s, d.id, &(struct log_ref){0});
	vector_append(&s->qs->memory, delays, sizeof(d));
	delays_place((struct delay *)delays->data, count + 1, count, d);
	vector_trim(&s->qs->memory, delays);
	queue_wake_by(s->qs, s->queue, d.at_ns);
}

void backlog_delay(struct state *s, const struct log_ref *r, uint64_t until_ns)
{
	desc_leave_state(s, log_desc(r));
	delays_add(s, r, until_ns);
}

RP_NOINLINE void backlog_schedule(struct state *s, const struct log_ref *r)
{
	struct log_desc *slot = log_desc(r);
	struct rp_schedule schedule;
	uint8_t flags = log_schedule(r, &schedule);
	uint64_t at_ns = time_at_age(s->qs, slot->born_ns,
		RP_MAX(s->policy->delay_ns, schedule.delay_ms * RP_NS_PER_MS));

	slot->is_scheduled = (flags & RP_MESSAGE_ATTRIBUTES) != 0;
	if (flags & RP_MESSAGE_JOB)
		entry_ready_at(backlog_entry(s, r), at_ns);
	else if (!slot->is_scheduled || slot->parked)
		return;
	else if (at_ns > s->qs->now_ns)
		backlog_delay(s, r, at_ns);
	/* Otherwise match.c lists the message when the node has the memory. */
	else if (ready_has_space(s, r))
		ready_add(s, r, NULL);
}

static void desc_park(struct state *s, struct log_desc *slot)
{
	slot->state = DESC_PARKED;
	slot->owner = NULL;
	slot->keeps_summary = false;
	s->backlog.parked++;
}

RP_COLD void entry_fold(struct entry *e)
{
	struct state *s = e->owner;
	struct log_ref r = entry_ref(e);
	uint64_t until_ns = e->until_ns;

	/* The text of the last retry is only informative, and is kept while memory is plentiful. */
	if (e->reason.length > 0 &&
		memory_fits(&s->qs->memory, s->qs->memory.budget->limit_bytes / 4 * 3, true))
		return;
	if (e->state == ENTRY_PARKED) {
		entry_free(e);
		desc_park(s, log_desc(&r));
		return;
	}
	/* A retry holds back its message group through its entry, of which a group has only one. */
	if (e->message_group && s->policy->group_limit == 1)
		return;
	/* A group's limit needs the entries of the pending messages, and also bounds their number.
	 */
	if (e->seeks_group || (entry_group(e) && e->group->settings.pending_max))
		return;
	if (e->state != ENTRY_DELAYED || e->kind != ENTRY_PLAIN || e->isolate ||
		e->rejectors.length > 0 || e->deliveries == 0 ||
		e->deliveries > DESC_DELIVERIES_MAX ||
		e->deliveries - e->failures > DESC_FORGIVEN_MAX)
		return;
	log_mark(&r, e->deliveries);
	log_desc(&r)->forgiven = e->deliveries - e->failures;
	log_desc(&r)->backoffs = e->backoffs;
	log_desc(&r)->keeps_summary = false;
	entry_free(e);
	delays_add(s, &r, until_ns);
}

/* Makes a delayed message ready. Returns false if the message has to wait for a ready list. */
static bool delay_finish(struct state *s, const struct log_ref *r)
{
	struct backlog *b = &s->backlog;
	uint64_t id = log_id(r);

	if (s->pools.filters && !state_fetch_summary(s, r, FETCH_ONE))
		return false;
	if ((s->pools.filters || log_desc(r)->is_scheduled) && !ready_has_space(s, r)) {
		queue_wake_by(s->qs, s->queue, s->qs->now_ns + READY_RETRY_NS);
		return false;
	}
	desc_leave_state(s, log_desc(r));
	log_set_ready(&b->log, r);
	b->head_id = b->ready++ > 0 ? RP_MIN(b->head_id, id) : id;
	/* If the cursor went back, it would have to pass all scheduled messages again. */
	log_desc(r)->is_scheduled |= s->ready.scheduled_count > 0;
	if (!log_desc(r)->is_scheduled) {
		b->cursor_id = RP_MIN(b->cursor_id, id);
		if (id < s->ready.log.rank.id)
			ready_announce(s, &s->ready.log, id, log_desc(r)->born_ns);
	}
	if (s->pools.filters || log_desc(r)->is_scheduled)
		ready_add(s, r, NULL);
	return true;
}

RP_COLD void backlog_end_delays(struct state *s)
{
	struct vector *delays = &s->backlog.delays;

	for (work_allow(s->qs); s->backlog.delayed > 0; work_spend(s->qs, 2)) {
		struct delay *heap = (struct delay *)delays->data;
		size_t count = delays->length / sizeof(*heap);
		struct log_ref r;
		uint64_t end_ns;

		if (heap->at_ns > s->qs->now_ns) {
			queue_wake_by(s->qs, s->queue, heap->at_ns);
			return;
		}
		if (!work_is_left(s->qs)) {
			queue_wake(s->qs, s->queue);
			return;
		}
		end_ns = delay_end(s, heap->id, &r);
		if ((end_ns && end_ns <= s->qs->now_ns && !delay_finish(s, &r)) ||
			s->backlog.delayed == 0)
			return;
		delays->length -= sizeof(*heap);
		delays_place(heap, count - 1, 0, heap[count - 1]);
		vector_trim(&s->qs->memory, delays);
	}
}

static void delays_on_policy(struct state *s)
{
	struct delay *heap = (struct delay *)s->backlog.delays.data;

	s->backlog.delays_ttl_ns = s->policy->ttl_ns;
	for (size_t i = 0; i < s->backlog.delays.length / sizeof(*heap); i++)
		delays_place(heap, i + 1, i,
			(struct delay){delay_end(s, heap[i].id, &(struct log_ref){0}), heap[i].id});
}

/* ---- Parking ---- */

RP_COLD void entry_park(struct entry *e)
{
	struct state *s = e->owner;
	struct log_ref r = entry_ref(e);

	STATE_COUNT(s, parkings, 1);
	TRACE(s, e->id, 1, .step = "parked", .deliveries = e->deliveries);
	entry_set_state(e, ENTRY_PARKED);
	if (s->journal)
		s->qs->journal->mark(s, &r, desc_mark(log_desc(&r)));
	entry_fold(e);
}

RP_COLD void backlog_unpark(struct state *s, const struct log_ref *r)
{
	struct log_desc *slot = log_desc(r);

	if (slot->state == DESC_ENTRY)
		entry_free(slot->owner);
	else
		desc_leave_state(s, slot);
	/* A count of 0 would stand for a first delivery, and a new dispatcher forgives only one. */
	if (s->journal)
		s->qs->journal->mark(s, r, 1);
	else
		log_mark(r, 1);
	slot->forgiven = 1;
	slot->backoffs = 0;
	delays_add(s, r, s->qs->now_ns);
}

RP_COLD bool backlog_seek_parked(struct state *s, uint64_t id, struct log_ref *r)
{
	struct backlog *b = &s->backlog;
	bool more = backlog_parked(s) > 0 && log_seek(&b->log, RP_MAX(id, b->parked_id), r);

	for (; more && !message_is_parked(r); more = log_next(&b->log, r)) {
		work_spend(s->qs, r->index % 16 == 0);
		if (!r->segment->is_marked)
			r->index = r->segment->count - 1;
	}
	if (id <= b->parked_id)
		b->parked_id = more ? log_id(r) : UINT64_MAX;
	return more;
}

/* ---- Leaving the queue ---- */

static void settle(struct state *s, const struct log_ref *r, uint32_t count)
{
	struct backlog *b = &s->backlog;
	uint64_t id = log_id(r), bytes = b->log.bytes;

	if (s->journal)
		s->qs->journal->settle(s, r, count);
	if (id < b->copied_id) {
		struct rp_queue_range *range =
			vector_append(&s->qs->memory, &b->settled, sizeof(*range));

		*range = (struct rp_queue_range){id, count};
	}
	/* Freeing a segment returns pages to the kernel. */
	if (r->segment->live == count && b->log.count > 1)
		work_spend(s->qs, r->segment->data_bytes / 512);
	log_settle(&b->log, &s->qs->memory, r, count);
	s->qs->message_count -= count;
	s->qs->message_bytes -= bytes - b->log.bytes;
}

void backlog_remove_plain(
	struct state *s, const struct log_ref *r, uint32_t count, enum rp_queue_outcome outcome)
{
	if (log_desc(r)->state == DESC_ASSIGNED) {
		s->backlog.assigned -= count;
	} else {
		for (uint32_t i = 0; i < count; i++)
			desc_leave_state(s, log_desc(r) - i);
	}
	count_outcome(s, log_id(r), count, outcome);
	settle(s, r, count);
}

void backlog_remove_entry(struct entry *e, const struct log_ref *r, enum rp_queue_outcome outcome,
	struct rp_span code)
{
	struct state *s = e->owner;

	if (e->kind == ENTRY_JOB && outcome != RP_QUEUE_TRANSFERRED && outcome != RP_QUEUE_MERGED &&
		job_stats_count(
			s->queue->roles->jobs, &s->qs->memory, outcome, code, s->qs->now_ns))
		STATE_COUNT(s, jobs_unsuccessful, 1);
	count_outcome(s, e->id, 1, outcome);
	entry_free(e);
	settle(s, r, 1);
}

void backlog_remove(struct state *s, const struct log_ref *r, enum rp_queue_outcome outcome)
{
	if (log_desc(r)->state == DESC_ENTRY)
		backlog_remove_entry(log_desc(r)->owner, r, outcome, (struct rp_span){0});
	else
		backlog_remove_plain(s, r, 1, outcome);
}

static bool is_dead_lettered(const struct state *s, enum rp_queue_outcome outcome)
{
	return outcome == RP_QUEUE_REPLAYED ||
	       (has_dead_letter_queue(s) && outcome != RP_QUEUE_PURGED &&
		       outcome != RP_QUEUE_COMPLETED && outcome != RP_QUEUE_CANCELLED);
}

RP_NOINLINE void backlog_discard(
	struct state *s, const struct log_ref *r, enum rp_queue_outcome outcome)
{
	struct entry *e = log_desc(r)->state == DESC_ENTRY ? log_desc(r)->owner : NULL;

	work_spend(s->qs, e ? 4 : 1);
	if (!(e && e->has_reply) && !is_dead_lettered(s, outcome)) {
		backlog_remove(s, r, outcome);
		return;
	}
	e = backlog_entry(s, r);
	e->outcome = (uint8_t)outcome;
	work_spend(s->qs, 3);
	/* A job that has ended must not run after a failover. */
	if (s->journal && e->kind == ENTRY_JOB && e->deliveries == 0)
		s->qs->journal->mark(s, r, 1);
	if (!e->has_reply && outcome != RP_QUEUE_REPLAYED)
		TRACE(s, e->id, 1, .step = "dead-lettering", .why = s->policy->dead_letter);
	entry_set_state(e, ENTRY_DISCARDING);
}

bool backlog_seek_ready(struct state *s, uint64_t id, struct log_ref *r)
{
	struct backlog *b = &s->backlog;
	bool from_head = id <= b->head_id;

	id = RP_MAX(id, b->head_id);
	if (b->ready == 0 || (!log_find(&b->log, id, r) && !log_seek(&b->log, id, r)))
		return false;
	if (log_desc(r)->state != DESC_READY && !log_next_ready(&b->log, r))
		return false;
	if (from_head)
		b->head_id = log_id(r);
	return true;
}

/* Returns the id of the oldest delayed message below `end_id`, or else `end_id`. */
static uint64_t oldest_delayed(struct state *s, uint64_t end_id)
{
	struct backlog *b = &s->backlog;
	struct log_ref r;

	if (b->delayed + b->entries[ENTRY_DELAYED] == 0)
		return end_id;
	for (bool more = log_seek(&b->log, b->delayed_id, &r); more && log_id(&r) < end_id;
		more = log_next(&b->log, &r)) {
		const struct log_desc *slot = log_desc(&r);

		b->delayed_id = log_id(&r);
		work_spend(s->qs, r.index % 16 == 0);
		if (slot->state == DESC_ENTRY
				? ((const struct entry *)slot->owner)->state == ENTRY_DELAYED
				: slot->state == DESC_DELAYED)
			return log_id(&r);
	}
	return end_id;
}

RP_NOINLINE uint64_t backlog_drop_oldest(struct state *s)
{
	struct backlog *b = &s->backlog;
	const struct entry *e = backlog_next_entry(s, 0);
	struct log_ref r;
	uint64_t oldest = backlog_seek_ready(s, 0, &r) ? log_id(&r) : UINT64_MAX, bytes;

	if (e)
		oldest = RP_MIN(oldest, e->id);
	oldest = backlog_seek_parked(s, 0, &r) ? log_id(&r) : oldest_delayed(s, oldest);
	if (oldest == UINT64_MAX || !log_find(&b->log, oldest, &r))
		return 0;
	bytes = log_size(&r, 1) + sizeof(struct log_desc);
	backlog_discard(s, &r, RP_QUEUE_OVERFLOWED);
	return bytes;
}

static void expire_oldest(struct state *s, bool parked)
{
	struct log_ref r;

	while (parked ? backlog_seek_parked(s, 0, &r) : backlog_seek_ready(s, 0, &r)) {
		uint64_t at_ns = time_at_age(s->qs, log_desc(&r)->born_ns, s->policy->ttl_ns);

		/* The end of a call wakes the queue. */
		if (s->backlog.entries[ENTRY_DISCARDING] >= DISCARDING_MAX)
			return;
		if (at_ns > s->qs->now_ns) {
			queue_wake_by(s->qs, s->queue, at_ns);
			return;
		}
		if (!work_is_left(s->qs)) {
			queue_wake(s->qs, s->queue);
			return;
		}
		backlog_discard(s, &r, RP_QUEUE_EXPIRED);
	}
}

void backlog_expire(struct state *s)
{
	if (s->policy->ttl_ns && s->backlog.parked > 0)
		expire_oldest(s, true);
	if (s->policy->ttl_ns)
		expire_oldest(s, false);
}

void backlog_on_policy(struct state *s)
{
	struct rp_list *n;

	/* A longer TTL brings back the expired messages that are still stored. */
	s->backlog.matched_id = s->backlog.cursor_id = 0;
	ready_announce(s, &s->ready.log, 0, s->qs->now_ns - OLDEST_AGE_NS);
	ready_on_policy(s);
	if (s->backlog.delays_ttl_ns == s->policy->ttl_ns)
		return;
	delays_on_policy(s);
	rp_list_foreach (n, &s->backlog.entry_list) {
		struct entry *e = rp_list_entry(n, struct entry, all);

		queue_timer_by(s->qs, &e->timer, entry_expiry(e));
	}
}

RP_COLD void backlog_borrow(struct state *s, struct log *log)
{
	s->backlog.log = *log;
	s->backlog.lender = log;
	s->backlog.ready = log->live;
	s->qs->message_count += log->live;
	s->qs->message_bytes += log->bytes;
	STATE_COUNT(s, enqueued, log->live);
}

RP_COLD void backlog_give_log(struct state *s, struct log *lender)
{
	struct rp_list *n;

	s->backlog.lender = lender;
	rp_list_foreach (n, &s->backlog.entry_list) {
		const struct entry *e = rp_list_entry(n, struct entry, all);
		bool has_ended = e->kind == ENTRY_JOB && e->state == ENTRY_DISCARDING;
		struct log_ref r = entry_ref(e);

		if (e->state != ENTRY_PARKED)
			log_mark(&r, RP_MAX(e->deliveries, (uint32_t)has_ended));
	}
}

RP_COLD void backlog_on_pager(struct state *s)
{
	s->backlog.log.pager->index_bytes += (uint64_t)s->backlog.job_count * ENTRY_BYTES;
}

/* The slots may still have the states and the owners of an earlier dispatcher on this node. */
RP_COLD bool backlog_restore(struct state *s, uint64_t *id)
{
	struct log *log = &s->backlog.log;
	struct log_ref r;

	work_allow(s->qs);
	for (bool more = log_seek(log, *id, &r); more; more = log_next(log, &r)) {
		struct log_desc *slot = log_desc(&r);

		if (!work_is_left(s->qs)) {
			*id = log_id(&r);
			return false;
		}
		work_spend(s->qs, r.index % 4 == 0);
		if (slot->state == DESC_SETTLED)
			continue;
		log_set_ready(log, &r);
		slot->keeps_summary = slot->backoffs = 0;
		slot->forgiven = slot->deliveries > 0;
		backlog_schedule(s, &r);
		if (slot->state == DESC_ENTRY) {
			work_spend(s->qs, 1);
		} else if (slot->parked) {
			desc_leave_state(s, slot);
			desc_park(s, slot);
		}
	}
	*id = UINT64_MAX;
	return true;
}

bool backlog_fini(struct state *s, enum rp_queue_outcome outcome)
{
	struct backlog *b = &s->backlog;
	struct log *log = &b->log;

	if (s->traced)
		trace_end(s, 0, UINT64_MAX, outcome);
	while (!rp_list_empty(&b->entry_list) && work_take(s->qs, 3))
		entry_free(rp_list_entry(b->entry_list.next, struct entry, all));
	if (!rp_list_empty(&b->entry_list))
		return false;
	STATE_COUNT(s, outcomes[outcome], backlog_depth(s));
	s->qs->message_count -= log->live;
	s->qs->message_bytes -= log->bytes;
	vector_free(&s->qs->memory, &b->settled);
	vector_free(&s->qs->memory, &b->delays);
	rp_hmap_free(&b->jobs_by_key);
	if (b->lender) {
		*b->lender = *log;
		*log = (struct log){0};
		b->lender = NULL;
	}
	return log_discard(log, &s->qs->memory, &s->qs->work_left);
}

uint32_t backlog_depth(const struct state *s)
{
	return s->backlog.log.live;
}

uint32_t backlog_ready(const struct state *s)
{
	return s->backlog.ready + s->backlog.entries[ENTRY_READY];
}

uint32_t backlog_parked(const struct state *s)
{
	return s->backlog.parked + s->backlog.entries[ENTRY_PARKED];
}

bool has_dead_letter_queue(const struct state *s)
{
	return s->policy->dead_letter && s->policy->dead_letter[0];
}

uint64_t job_check_interval_ns(const struct state *s)
{
	return s->qs->config.dead_after_ns / 2;
}

bool desc_is_early(struct state *s, const struct log_desc *slot)
{
	if (s->qs->now_ns - slot->born_ns >= s->policy->delay_ns)
		return false;
	queue_wake_by(s->qs, s->queue, time_at_age(s->qs, slot->born_ns, s->policy->delay_ns));
	return true;
}
