/* SPDX-License-Identifier: Apache-2.0 */

/* The entries of messages: their creation, their states, and the jobs by key. See entry_priv.h. */

#include <base/util/assert.h>
#include <queue/backlog/backlog.h>
#include <queue/backlog/entry_priv.h>
#include <queue/backlog/reservation.h>
#include <queue/base/stats.h>
#include <queue/journal.h>
#include <queue/order/message_group.h>
#include <queue/ready/group.h>
#include <queue/ready/pool.h>
#include <queue/ready/ready.h>
#include <queue/state.h>

_Static_assert(sizeof(struct entry) <= ENTRY_BYTES, "a larger entry would take 512 bytes");
_Static_assert(RP_QUEUE_OUTCOME_COUNT <= 1 << 5, "entry.outcome has five bits");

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

void entry_match(struct entry *e)
{
	struct log_ref r = entry_ref(e);
	struct rp_fields fields;

	ready_add(e->owner, &r, entry_needs(e, &r, &fields));
}

bool entry_has_consumer(const struct entry *e, struct rp_span rejectors)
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

/* Returns the time at which a job reaches its own wait_max_ms, or RP_NEVER if it may have run. */
static uint64_t own_wait_end_ns(const struct entry *e)
{
	/* Without a crash, the failures are the rejections. */
	bool was_only_rejected = e->crashes == 0 && e->failures == e->deliveries;
	struct rp_fields fields;
	struct rp_message m;
	struct log_ref r;

	/* Until the end of the fencing, a worker may have sent a chunk before its rejection. */
	if (!e->has_wait_max || !was_only_rejected || e->state == ENTRY_FENCING)
		return RP_NEVER;
	r = entry_ref(e);
	m = log_summary(&r);
	rp_fields_read(&fields, &m);
	return time_at_age(e->owner->qs, e->born_ns, fields.meta.wait_max_ms * RP_NS_PER_MS);
}

uint64_t entry_wait_end_ns(const struct entry *e)
{
	uint64_t wait_max_ns = e->owner->policy->wait_max_ns;

	if (wait_max_ns == 0 || e->kind != ENTRY_JOB || e->deliveries > 0)
		return own_wait_end_ns(e);
	return RP_MIN(own_wait_end_ns(e), e->until_ns + wait_max_ns);
}

uint64_t entry_expiry(const struct entry *e)
{
	const struct state *s = e->owner;
	uint64_t at_ns = RP_NEVER;

	if (e->state == ENTRY_DISCARDING)
		return RP_NEVER;
	/* The TTL does not take a message from its consumer, but a job's deadline does. */
	if (s->policy->ttl_ns && e->state != ENTRY_ASSIGNED && !entry_is_orphan(e))
		at_ns = time_at_age(s->qs, e->born_ns, s->policy->ttl_ns);
	if (s->policy->wait_max_ns || e->has_wait_max)
		at_ns = RP_MIN(at_ns, entry_wait_end_ns(e));
	return e->kind == ENTRY_JOB ? RP_MIN(at_ns, e->deadline_ns) : at_ns;
}

enum rp_queue_outcome entry_expiry_outcome(const struct entry *e)
{
	uint64_t now_ns = e->owner->qs->now_ns;

	if (e->kind == ENTRY_JOB && e->deadline_ns <= now_ns)
		return RP_QUEUE_DEADLINE;
	return entry_wait_end_ns(e) <= now_ns ? RP_QUEUE_SHED : RP_QUEUE_EXPIRED;
}

/* ---- Jobs by key ---- */

/*
 * The jobs with one key form a ring, and only the first of them is in backlog.jobs_by_key. Returns
 * the next job on the ring.
 */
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

/* Makes a job the first of its ring. */
static void job_index(struct entry *e, uint64_t hash)
{
	e->is_indexed = true;
	rp_hmap_add(&e->owner->backlog.jobs_by_key, &e->by_key, hash);
}

static void job_unindex(struct entry *e)
{
	e->is_indexed = false;
	rp_hmap_delete(&e->owner->backlog.jobs_by_key, &e->by_key);
}

/* Adds a job behind the other jobs that have the same key. */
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

/* Removes a job from its ring. If the job is the first, the next job takes its place. */
static void job_unlink(struct entry *e)
{
	if (e->is_indexed) {
		job_unindex(e);
		if (job_after(e) != e)
			job_index(job_after(e), e->by_key.key);
	}
	rp_list_remove(&e->same_key);
}

/* Returns true if a job matches the search of backlog_find_job(). */
static bool job_is_sought(const struct entry *e, uint64_t job_id)
{
	if (job_id != 0)
		return e->job_id == job_id;
	return e->state != ENTRY_DISCARDING && !e->cancelled;
}

/* Returns the job with an id if it is the first of the jobs whose key has this hash, or NULL. */
static struct entry *first_job_with_id(const struct state *s, uint64_t hash, uint64_t job_id)
{
	struct rp_hmap_node *n = rp_hmap_find(&s->backlog.jobs_by_key, hash);
	struct entry *e;

	if (!n)
		return NULL;
	e = RP_CONTAINER_OF(n, struct entry, by_key);
	return e->job_id == job_id ? e : NULL;
}

struct entry *backlog_find_job(struct state *s, struct rp_span key, uint64_t job_id)
{
	uint64_t hash = state_hash(s, key);
	struct entry *e = first_job_with_id(s, hash, job_id);
	struct entry *first;

	/* No other live job has the same id, so the key need not be read from the log. */
	if (e)
		return e;
	first = first_job(s, key, hash);
	e = first;
	if (!first)
		return NULL;
	while (!job_is_sought(e, job_id)) {
		work_spend(s->qs, RP_COST_STEP);
		e = job_after(e);
		if (e == first)
			return NULL;
	}
	/* The next search for a job that has not ended need not pass the ended jobs again. */
	if (job_id == 0 && e != first) {
		job_unindex(first);
		job_index(e, hash);
	}
	return e;
}

/* ---- Entries that are pending for a consumer group ---- */

bool entry_fits_group(const struct entry *e, const struct consumer_group *g)
{
	struct log_ref r = entry_ref(e);
	struct rp_message m = log_summary(&r);

	return e->kind == ENTRY_PLAIN && group_accepts(g, &m);
}

void entry_join_group(struct entry *e, struct consumer_group *g)
{
	if (e->group || !entry_fits_group(e, g))
		return;
	e->group = g;
	e->seeks_group = false;
	group_count(g, 0, 1);
}

void entry_seek_group(struct entry *e)
{
	struct state *s = e->owner;

	if (e->kind != ENTRY_PLAIN || e->group)
		return;
	/* If no group accepts the message now, a review offers the message to later groups. */
	e->seeks_group = true;
	/*
	 * The newest group comes first, because the group of a deleted consumer stays for a while.
	 */
	for (struct rp_list *n = s->groups.prev; n != &s->groups; n = n->prev) {
		entry_join_group(e, rp_list_entry(n, struct consumer_group, link));
		work_spend(s->qs, RP_COST_STEP);
		if (e->group)
			return;
	}
}

void entry_leave_group(struct entry *e)
{
	e->seeks_group = false;
	if (!entry_group(e))
		return;
	group_count(e->group, 0, -1);
	e->group = NULL;
}

/* ---- The states of an entry ---- */

/* Returns the encoded size of an entry's message. */
static uint32_t entry_message_bytes(const struct entry *e)
{
	struct log_ref r = entry_ref(e);

	return log_size(&r, 1);
}

static bool entry_is_with_worker(const struct entry *e)
{
	return e->state == ENTRY_ASSIGNED || entry_is_orphan(e);
}

static enum rp_task_state entry_task_state(const struct entry *e)
{
	if (entry_is_with_worker(e))
		return RP_TASK_RUNNING;
	return e->state == ENTRY_DELAYED ? RP_TASK_DELAYED : RP_TASK_WAITING;
}

enum rp_task_state backlog_task_state(const struct log_ref *r)
{
	const struct entry *e = desc_entry(log_desc(r));

	if (e)
		return entry_task_state(e);
	return log_desc(r)->state == DESC_DELAYED ? RP_TASK_DELAYED : RP_TASK_WAITING;
}

/* Works as task_table_count() for the state of a task's entry. */
static void entry_count_task(const struct entry *e, int sign)
{
	task_table_count(e->owner, entry_task_state(e), sign);
}

/* Takes an entry off the lists and out of the counts of its present state. */
static void entry_leave_state(struct entry *e)
{
	struct backlog *b = &e->owner->backlog;
	struct message_group *g = e->message_group;

	if (e->list) {
		tree_remove(&b->by_id, &e->by_id);
		ready_remove_entry(e);
	} else {
		rp_list_remove(&e->link);
	}
	/* `link` shares its memory with `by_id`. */
	rp_list_init(&e->link);
	b->entries[e->state]--;
	if (entry_task(e))
		entry_count_task(e, -1);
	if (g && entry_is_with_worker(e))
		g->unacked--;
	if (e->is_retrying) {
		g->retrying--;
		e->is_retrying = false;
	}
	/* The entries of a state that is being dismantled can outlive a borrowed log. */
	if (e->state == ENTRY_DISCARDING && b->log.live > 0)
		b->discarding_bytes -= entry_message_bytes(e);
	if (entry_is_orphan(e)) {
		tree_remove(&b->orphans, &e->by_worker);
		b->orphan_count--;
		e->wait.bits = 0;
	}
	/* The result of an open call no longer applies. */
	e->call = 0;
	if (e->kind == ENTRY_JOB)
		e->unanswered_ms = 0;
}

/*
 * Counts an entry's new state for its message group. message_group_is_full() applies group_limit to
 * these counts, so the group's stopped lists are checked again.
 */
static void entry_count_for_group(struct entry *e)
{
	struct message_group *g = e->message_group;
	bool is_delayed_retry = e->state == ENTRY_DELAYED && e->deliveries > 0;

	if (entry_is_with_worker(e)) {
		g->unacked++;
	} else if (is_delayed_retry || e->state == ENTRY_FENCING) {
		e->is_retrying = true;
		g->retrying++;
	}
	ready_recheck_limit(e->owner, g);
}

/*
 * Puts an entry on the lists of the state that it has just got. Returns the time at which that
 * state needs the entry's timer, or RP_NEVER.
 */
static uint64_t entry_enter_state(struct entry *e, enum entry_state state)
{
	struct state *s = e->owner;
	struct backlog *b = &s->backlog;
	struct log_ref r;

	switch (state) {
	case ENTRY_READY:
		tree_insert(&b->by_id, &e->by_id, entry_before, &e->id);
		entry_match(e);
		break;
	case ENTRY_DELAYED:
		/* oldest_delayed() starts its search at this id. */
		b->delayed_id = RP_MIN(b->delayed_id, e->id);
		if (e->seeks_group)
			rp_list_push_back(&b->seeking_group, &e->link);
		return e->until_ns;
	case ENTRY_PARKED:
		r = entry_ref(e);
		log_mark(&r, mark_word(e->deliveries, e->deliveries, 0) | MARK_PARKED);
		b->parked_id = RP_MIN(b->parked_id, e->id);
		break;
	case ENTRY_ASSIGNED:
		if (e->has_reply)
			return s->qs->now_ns + job_check_interval_ns(s);
		break;
	case ENTRY_FENCING:
		/* RP_QUEUE_JOB_REDELIVER will ask whether a second worker may get the job. */
		rp_list_push_back(&b->calls_due, &e->link);
		break;
	case ENTRY_DISCARDING:
		b->discarding_bytes += entry_message_bytes(e);
		rp_list_push_back(&b->calls_due, &e->link);
		break;
	case ENTRY_STATE_COUNT:
		break;
	}
	return RP_NEVER;
}

/* Works as entry_set_state(), but records nothing. A `wait` other than NULL makes an orphan. */
static void entry_change_state(struct entry *e, enum entry_state state, const union mark_wait *wait)
{
	static const uint8_t successors[] = {
#define TO(name) (1u << ENTRY_##name)
#define X(name, next) [ENTRY_##name] = (next),
#include <queue/backlog/entry_states.def>
#undef X
#undef TO
	};
	struct state *s = e->owner;
	uint64_t timer_ns, expiry_ns;

	RP_ASSERT(successors[e->state] & (1u << state));
	entry_leave_state(e);
	/* A consumer group counts an entry as returned only while a redelivery is due. */
	if (state != ENTRY_READY && state != ENTRY_DELAYED)
		entry_leave_group(e);
	e->state = (uint8_t)state;
	/* The counts and the timer below depend on whether the entry is an orphan. */
	if (wait)
		e->wait = *wait;
	s->backlog.entries[state]++;
	if (entry_task(e))
		entry_count_task(e, 1);
	if (e->message_group)
		entry_count_for_group(e);
	timer_ns = entry_enter_state(e, state);
	expiry_ns = entry_expiry(e);
	queue_timer_set(s->qs, &e->timer, RP_MIN(timer_ns, expiry_ns));
}

void entry_record(struct entry *e)
{
	struct state *s = e->owner;
	struct log_ref r;

	if (!s->journal || e->kind == ENTRY_JOB)
		return;
	r = entry_ref(e);
	s->qs->journal->record(s, &r);
}

void entry_set_state(struct entry *e, enum entry_state state)
{
	bool was_with_worker = entry_is_with_worker(e);

	entry_change_state(e, state, /* wait= */ NULL);
	/* An adopted orphan is still with its worker, and entry_park() records a parking. */
	if (was_with_worker && state != ENTRY_ASSIGNED && state != ENTRY_PARKED)
		entry_record(e);
}

static bool orphan_before(const struct tree_node *n, const void *worker)
{
	return RP_CONTAINER_OF(n, struct entry, by_worker)->wait.worker < *(const uint32_t *)worker;
}

void entry_orphan(struct entry *e, union mark_wait wait, uint64_t until_ns)
{
	struct backlog *b = &e->owner->backlog;
	uint32_t worker = wait.worker;

	RP_ASSERT(e->kind != ENTRY_JOB && wait_is_delivery(wait));
	e->until_ns = until_ns;
	entry_change_state(e, ENTRY_DELAYED, &wait);
	tree_insert(&b->orphans, &e->by_worker, orphan_before, &worker);
	b->orphan_count++;
}

struct entry *backlog_find_orphan(const struct state *s, uint32_t worker)
{
	struct tree_node *n = tree_seek(s->backlog.orphans, orphan_before, &worker);
	struct entry *e = n ? RP_CONTAINER_OF(n, struct entry, by_worker) : NULL;

	return e && e->wait.worker == worker ? e : NULL;
}

void entry_ready_at(struct entry *e, uint64_t at_ns)
{
	struct state *s = e->owner;

	/*
	 * A list with filters can be far larger than the entry, and no admission has checked that.
	 */
	if (s->pools.filters) {
		struct log_ref r = entry_ref(e);

		if (!ready_probe_space(s, &r))
			at_ns = RP_MAX(at_ns, s->qs->now_ns + READY_RETRY_NS);
	}
	e->until_ns = at_ns;
	entry_set_state(e, at_ns > s->qs->now_ns ? ENTRY_DELAYED : ENTRY_READY);
}

void entry_end_deadline(struct entry *e)
{
	e->deadline_ns = RP_MIN(e->deadline_ns, e->owner->qs->now_ns);
}

/* ---- Creating and freeing entries ---- */

/* Copies the fields of a job to its new entry, and makes the job findable by its key. */
static void entry_set_job(struct entry *e, struct rp_span key, const struct rp_fields *fields)
{
	const struct rp_attributes *attributes = &fields->attributes;
	struct state *s = e->owner;

	e->kind = ENTRY_JOB;
	e->job_id = fields->job_id;
	e->deadline_ns = time_at_age(s->qs, e->born_ns, fields->ttl_us * RP_NS_PER_US);
	e->priority = attributes->has_priority ? attributes->priority : s->policy->priority;
	e->has_wait_max = fields->meta.wait_max_ms > 0;
	e->has_reply = fields->meta.reply_to.length > 0;
	e->mode = fields->meta.mode;
	e->is_idempotent = fields->is_idempotent;
	e->has_needs = fields->meta.need_count > 0;
	job_link(e, key);
	s->backlog.job_count++;
	if (!s->queue->roles->jobs)
		s->queue->roles->jobs = job_stats_new(s->memory);
}

/* Gives a new entry the priority and the message group of its message. */
static void entry_read_schedule(struct entry *e, const struct log_ref *r)
{
	const struct log_desc *desc = log_desc(r);
	const struct ready_list *list = desc->state == DESC_READY ? desc->owner : NULL;
	struct rp_schedule schedule;

	log_schedule(r, &schedule);
	if (e->kind == ENTRY_PLAIN)
		e->priority = schedule.priority;
	if (desc->is_task)
		e->task = task_at(e->owner, r);
	/* The message's list saves a lookup. */
	if (list && list->group)
		e->message_group = list->group;
	else
		e->message_group = message_group_open(e->owner, &schedule);
	if (!e->message_group)
		return;
	message_group_name(e->owner, e->message_group, schedule.group);
	message_group_add_entry(e->message_group);
}

void desc_leave_state(struct state *s, struct log_desc *desc)
{
	struct backlog *b = &s->backlog;

	if (desc->state == DESC_READY) {
		b->ready--;
		ready_remove_desc(s, desc);
	} else if (desc->state == DESC_PARKED) {
		b->parked--;
	} else {
		RP_ASSERT(desc->state == DESC_DELAYED);
		b->delayed--;
		if (desc->is_task)
			task_table_count(s, RP_TASK_DELAYED, -1);
		/* Only stale elements remain in the heap. */
		if (b->delayed == 0) {
			vector_free(s->memory, &b->delays);
			vector_free(s->memory, &b->old_delays);
		}
	}
}

struct entry *entry_new(
	struct state *s, const struct log_ref *r, struct rp_span key, const struct rp_fields *job)
{
	struct entry *e = memory_alloc(s->memory, sizeof(*e));
	struct log_desc *desc = log_desc(r);

	*e = (struct entry){
		.owner = s,
		.id = log_id(r),
		.born_ns = desc->born_ns,
		.state = desc->state == DESC_ASSIGNED ? ENTRY_ASSIGNED : ENTRY_READY,
		.priority = RP_PRIORITY_DEFAULT,
	};
	rp_list_init(&e->link);
	rp_list_push_back(&s->backlog.entry_list, &e->all);
	queue_timer_init(&e->timer, TIMER_ENTRY);
	if (job)
		entry_set_job(e, key, job);
	if (desc->is_scheduled)
		entry_read_schedule(e, r);

	/* The entry takes over what the descriptor knows of the message's deliveries. */
	if (desc->state == DESC_ASSIGNED) {
		s->backlog.assigned--;
		reservation_use(s);
		e->run = desc->owner;
		e->deliveries = 1;
	} else {
		desc_leave_state(s, desc);
		e->deliveries = desc->deliveries;
		e->failures = desc->deliveries - RP_MIN(desc->forgiven, desc->deliveries);
		e->backoffs = desc->backoffs;
	}
	s->backlog.entries[e->state]++;
	desc_set_state(desc, DESC_ENTRY);
	desc->owner = e;
	return e;
}

struct entry *backlog_entry(struct state *s, const struct log_ref *r)
{
	struct rp_fields fields;
	struct rp_message m;
	bool is_job;

	if (log_desc(r)->state == DESC_ENTRY)
		return log_desc(r)->owner;
	m = log_summary(r);
	is_job = (m.flags & RP_MESSAGE_JOB) && rp_fields_read(&fields, &m);
	return entry_new(s, r, m.key, is_job ? &fields : NULL);
}

void entry_free(struct entry *e)
{
	struct state *s = e->owner;

	entry_leave_state(e);
	entry_leave_group(e);
	if (e->message_group) {
		ready_recheck_limit(s, e->message_group);
		message_group_drop_entry(s, e->message_group);
	}
	rp_list_walk_skip(&s->backlog.review, &e->all);
	rp_list_remove(&e->all);
	queue_timer_set(s->qs, &e->timer, RP_NEVER);
	if (e->kind == ENTRY_JOB) {
		job_unlink(e);
		s->backlog.job_count--;
	}
	vector_free(s->memory, &e->rejectors);
	vector_free(s->memory, &e->reason);
	memory_free(s->memory, e, sizeof(*e));
}

const struct rp_rejoin *entry_rejoin(const struct entry *e)
{
	struct rp_fields fields;
	struct rp_message job;
	struct log_ref r;

	if (e->mode != RP_JOB_REJOIN)
		return NULL;
	r = entry_ref(e);
	job = log_summary(&r);
	rp_fields_read(&fields, &job);
	return fields.meta.rejoin;
}
