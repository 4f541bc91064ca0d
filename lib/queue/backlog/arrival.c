/* SPDX-License-Identifier: Apache-2.0 */

/* Gives a new message, job, task or outcome its place in the backlog. See arrival_priv.h. */

#include <queue/backlog/arrival_priv.h>
#include <queue/backlog/backlog.h>
#include <queue/backlog/backlog_priv.h>
#include <queue/backlog/delay_priv.h>
#include <queue/backlog/entry_priv.h>
#include <queue/order/group_depth.h>
#include <queue/ready/ready.h>
#include <queue/state.h>
#include <queue/task/outcome_space.h>

/* Outcomes expire at multiples of this time, so that one commit has many removals. */
#define EXPIRY_UNIT_NS (250 * RP_NS_PER_MS)

/* ---- The arrival of tasks and outcomes ---- */

/* Puts an item that counts as no message into the state DESC_KEPT, but arranges no expiry. */
static void count_as_kept(struct state *s, const struct log_ref *r, uint64_t until_ns)
{
	struct backlog *b = &s->backlog;

	if (log_desc(r)->state != DESC_KEPT) {
		b->kept++;
		b->kept_bytes += log_size(r, 1);
		b->kept_value_bytes += task_paged_bytes(r);
		outcome_space_update(s);
	}
	log_keep(r, until_ns);
}

static void expiry_add(struct state *s, const struct log_ref *r, uint64_t at_ns)
{
	delay_heap_push(s, &s->backlog.expiries, (struct delay){at_ns, log_id(r)});
	queue_wake_by(s->qs, s->queue, at_ns);
}

/* Keeps an item that counts as no message in the log until `until_ns`. */
static void keep_until(struct state *s, const struct log_ref *r, uint64_t until_ns)
{
	count_as_kept(s, r, until_ns);
	expiry_add(s, r, until_ns);
}

/* Returns the time at which the outcome at `r` is to be treated as having an age, or else now. */
static uint64_t expiry_at_age(const struct state *s, const struct log_ref *r, uint64_t age_ms)
{
	uint64_t at_ns = time_at_age(s->qs, log_desc(r)->born_ns, age_ms * RP_NS_PER_MS);

	if (at_ns > s->qs->now_ns)
		at_ns += EXPIRY_UNIT_NS - at_ns % EXPIRY_UNIT_NS;
	return at_ns;
}

void backlog_keep_outcome(
	struct state *s, const struct log_ref *r, const struct rp_task_fields *fields)
{
	const uint64_t end_ns = expiry_at_age(s, r, fields->keep_ms);
	uint64_t old_ns;

	task_table_add(s, r, fields);
	if (!fields->yields) {
		keep_until(s, r, end_ns);
		return;
	}
	count_as_kept(s, r, end_ns);
	old_ns = expiry_at_age(s, r, RP_MIN(fields->keep_ms, RP_TASK_OLD_AGE_MS));
	if (old_ns > s->qs->now_ns) {
		expiry_add(s, r, old_ns);
		return;
	}
	task_table_make_old(s, r);
	queue_wake(s->qs, s->queue);
}

/* Stops counting an item as a message, although the item stays in the log. No consumer has it. */
static void uncount_message(struct state *s, const struct log_ref *r)
{
	struct log_desc *desc = log_desc(r);

	if (desc->state == DESC_ENTRY)
		entry_free(desc->owner);
	else
		desc_leave_state(s, desc);
	if (s->group_depths)
		group_depths_on_settle(s, r, 1);
	s->qs->message_count--;
	s->qs->message_bytes -= log_size(r, 1);
	backlog_count_outcome(s, log_id(r), 1, RP_QUEUE_TRANSFERRED);
}

bool backlog_has_better_task(struct state *s, const struct rp_message *m, uint64_t age_ns)
{
	struct rp_fields fields;
	struct log_ref known;

	if (!rp_flags_have_task(m->flags) || !task_table_find(s, m->key, &known))
		return false;
	rp_fields_read(&fields, m);
	/* The id of an old failure may belong to a new task by now. */
	if (fields.task.yields && age_ns >= RP_TASK_OLD_AGE_MS * RP_NS_PER_MS)
		return true;
	if (task_is_old_failure(s, &known))
		return false;
	/* The first outcome is final. */
	if (log_desc(&known)->state == DESC_KEPT)
		return log_desc(&known)->until_ns > s->qs->now_ns;
	/* Only its own outcome replaces a task. */
	if (!rp_task_is_finished(fields.task.state))
		return true;
	if (fields.task.submitter != task_fields(&known).submitter)
		return true;
	/* A running task gets an outcome from its worker. */
	return backlog_task_state(&known) == RP_TASK_RUNNING;
}

/*
 * Makes an id unknown for a later item with that id, unless a consumer has the known task. Returns
 * true if so. The known item then only waits for its removal, which a state that is being loaded
 * could not record.
 */
static bool displace(struct state *s, const struct log_ref *known)
{
	const struct log_desc *desc = log_desc(known);
	const struct entry *e = desc_entry(desc);

	/* Only a faulty source of a transfer sends a further item after the task's delivery. */
	if (e && e->run)
		return false;
	if (desc->state == DESC_KEPT) {
		task_table_remove_outcome(s, known);
	} else {
		uncount_message(s, known);
		task_table_remove(s, task_at(s, known), log_summary(known).key);
	}
	keep_until(s, known, s->qs->now_ns);
	return true;
}

/*
 * Enters a task or an outcome in state DESC_READY into the table of tasks. Returns true for an
 * unfinished task that has yet to be scheduled.
 *
 * Of two items with one key, the later one counts. A copy can have both after an interrupted refill
 * or after damage, which brings back removed items without their times.
 */
static bool enter_task(struct state *s, const struct log_ref *r)
{
	const struct rp_task_fields fields = task_fields(r);
	bool is_outcome = rp_task_is_finished(fields.state);
	struct log_ref known;
	bool gets_id = true;

	log_desc(r)->is_task = true;
	if (task_table_find(s, log_summary(r).key, &known))
		gets_id = displace(s, &known);
	if (gets_id && !is_outcome) {
		task_table_add(s, r, &fields);
		return true;
	}
	uncount_message(s, r);
	if (gets_id)
		backlog_keep_outcome(s, r, &fields);
	else
		keep_until(s, r, s->qs->now_ns);
	return false;
}

bool backlog_enter_if_task(struct state *s, const struct log_ref *r)
{
	return !rp_flags_have_task(log_summary(r).flags) || enter_task(s, r);
}

/* ---- The schedule of a new message ---- */

/*
 * Returns the end of a job's delay, at which the job's wait begins. That time can be long past for
 * a job that comes from another dispatcher, but cannot be before the start of this node's clock.
 */
static uint64_t job_ready_ns(const struct entry *e, uint64_t delay_ns)
{
	int64_t ready_ns = (int64_t)(e->born_ns + delay_ns);

	return (uint64_t)RP_MAX(ready_ns, 0);
}

struct entry *backlog_open_job(struct state *s, const struct log_ref *r, struct rp_span key,
	const struct rp_fields *fields)
{
	struct entry *e = entry_new(s, r, key, fields);

	e->until_ns = job_ready_ns(e, s->policy->delay_ns);
	return e;
}

struct entry *backlog_add_counted_job(
	struct state *s, uint64_t id, struct rp_span job, uint64_t born_ns, struct log_ref *r)
{
	const struct rp_message m = rp_message_read(job.data);
	struct rp_fields fields;

	backlog_append_ready(s, id, job, 1, born_ns);
	log_find(&s->backlog.log, id, r);
	rp_fields_read(&fields, &m);
	return backlog_open_job(s, r, m.key, &fields);
}

void backlog_schedule(struct state *s, const struct log_ref *r)
{
	struct log_desc *desc = log_desc(r);
	struct rp_schedule schedule;
	uint8_t flags = log_schedule(r, &schedule);
	uint64_t delay_ns = RP_MAX(s->policy->delay_ns, schedule.delay_ms * RP_NS_PER_MS);
	uint64_t at_ns = time_at_age(s->qs, desc->born_ns, delay_ns);
	bool is_message;

	/* A message with attributes is served from a ready list, and the cursor skips it. */
	desc->is_scheduled = (flags & RP_MESSAGE_ATTRIBUTES) != 0;
	if (flags & RP_MESSAGE_JOB) {
		struct entry *e = backlog_entry(s, r);

		entry_ready_at(e, job_ready_ns(e, delay_ns));
		return;
	}
	/* The cursor serves a message without attributes. */
	if (!desc->is_scheduled)
		return;
	is_message = backlog_enter_if_task(s, r);
	/* The caller parks a marked message. */
	if (!is_message || desc->parked)
		return;
	if (at_ns > s->qs->now_ns) {
		backlog_delay(s, r, at_ns);
		return;
	}
	/* Without the memory for a list, the message waits for match.c or for the cursor. */
	if (ready_probe_space(s, r))
		ready_add(s, r, /* needs= */ NULL);
}
