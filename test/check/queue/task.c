/* SPDX-License-Identifier: Apache-2.0 */

/* The invariants of tasks, of their outcomes and of the clients that wait for them. */

#include <check/queue/check_priv.h>
#include <queue/relay/relay_priv.h>
#include <queue/state.h>
#include <queue/task/outcome.h>

void task_inventory(struct check *c, const struct state *s)
{
	const struct task_table *table = s->tasks;

	if (!table)
		return;
	check_add_block(c, table, sizeof(*table));
	c->memory_bytes += table->item_bytes;
	foreach_checked (history, c, &table->histories, struct task_history, link)
		check_add_block(c, history, sizeof(*history) + history->bytes);
	foreach_checked (progress, c, &table->progress_values, struct task_progress, link)
		check_add_block(c, progress, sizeof(*progress) + progress->bytes);
	foreach_checked (revocation, c, &table->revocations, struct task_revocation, link)
		check_add_block(c, revocation, sizeof(*revocation) + revocation->key_bytes);
}

/* The tasks and outcomes of a log. */
struct task_counts {
	uint64_t states[RP_TASK_STATE_COUNT];
	uint64_t items, item_bytes, declined, histories, progress_values, kept_bytes,
		kept_value_bytes;
	struct old_failures old;
};

/* Checks the order of the heap of expiries, and notes the outcomes that will expire in time. */
static void check_expiries(struct check *c, const struct backlog *b)
{
	const struct delay *heap = (const struct delay *)b->expiries.data;
	/* A lookup changes the log's hint. */
	struct log log = b->log;

	for (size_t i = 0; i < b->expiries.length / sizeof(*heap); i++) {
		struct log_ref r;

		CHECK(c, i == 0 || heap[(i - 1) / 2].at_ns <= heap[i].at_ns,
			"the expiries form a heap: position %zu", i);
		if (!log_find(&log, heap[i].id, &r))
			continue;
		CHECK(c, log_desc(&r)->state == DESC_KEPT,
			"only an outcome expires: message %" PRIu64, heap[i].id);
		/* An earlier time makes a failure old. */
		CHECK(c, heap[i].at_ns >= log_desc(&r)->until_ns || task_fields(&r).yields,
			"no outcome expires early: message %" PRIu64, heap[i].id);
		if (heap[i].at_ns <= log_desc(&r)->until_ns &&
			!tally_find(c, log_desc(&r), TALLY_KEPT_DESC))
			tally_add(c, log_desc(&r), TALLY_KEPT_DESC);
	}
}

static void check_outcome(
	struct check *c, const struct state *s, const struct log_ref *r, struct task_counts *counts)
{
	const struct rp_task_fields fields = task_fields(r);
	const bool is_old = task_is_old_failure(s, r);
	enum rp_task_state state = fields.state;

	CHECK(c, is_old || tally_find(c, log_desc(r), TALLY_KEPT_DESC),
		"every outcome will expire: message %" PRIu64, log_id(r));
	counts->kept_bytes += log_size(r, 1);
	counts->kept_value_bytes += task_paged_bytes(r);
	if (!task_item_at(s, r)) {
		CHECK(c, log_desc(r)->until_ns <= s->qs->now_ns,
			"an outcome can be found until it expires: message %" PRIu64, log_id(r));
		return;
	}
	CHECK(c, rp_task_is_finished(state), "only an outcome is kept: message %" PRIu64,
		log_id(r));
	counts->states[state]++;
	counts->items++;
	counts->item_bytes += outcome_item_bytes(state);
	if (!is_old) {
		counts->declined += task_is_declined(&fields);
		return;
	}
	counts->old.count++;
	counts->old.bytes += log_size(r, 1);
	counts->old.paged_bytes += task_paged_bytes(r);
}

static void check_unfinished(
	struct check *c, const struct state *s, const struct log_ref *r, struct task_counts *counts)
{
	const struct entry *e = desc_entry(log_desc(r));
	enum rp_task_state state = backlog_task_state(r);
	const struct open_task *task;

	CHECK(c, task_item_at(s, r), "a task can be found by its id: message %" PRIu64, log_id(r));
	CHECK(c, !rp_task_is_finished(task_fields(r).state),
		"an outcome is never delivered: message %" PRIu64, log_id(r));
	task = task_at(s, r);
	CHECK(c, !e || entry_task(e) == task, "a task's entry refers to the task: message %" PRIu64,
		log_id(r));
	counts->states[state]++;
	counts->items++;
	counts->item_bytes += TASK_BYTES;
	if (task->history)
		counts->histories++;
	if (task->progress)
		counts->progress_values++;
}

/* Checks that no other item has the key of a task or an outcome. Equal hashes imply equal keys. */
static void check_key_is_unique(struct check *c, const struct state *s, const struct log_ref *r)
{
	const struct task_item *item = task_item_at(s, r);

	if (item)
		CHECK(c, rp_hmap_find(&s->tasks->by_key, item->by_key.key) == &item->by_key,
			"an id has one task or one outcome: message %" PRIu64, log_id(r));
}

static void check_item(
	struct check *c, const struct state *s, const struct log_ref *r, struct task_counts *counts)
{
	const struct log_desc *desc = log_desc(r);

	CHECK(c, desc->is_task == rp_flags_have_task(log_summary(r).flags),
		"a task is known as such, and its summary is in memory: message %" PRIu64,
		log_id(r));
	if (!desc->is_task)
		return;
	check_key_is_unique(c, s, r);
	if (desc->state == DESC_KEPT)
		check_outcome(c, s, r, counts);
	else
		check_unfinished(c, s, r, counts);
}

void check_tasks(struct check *c, const struct state *s, uint64_t restored_id)
{
	const char *counted = "the table of tasks counts the tasks and outcomes of the log";
	const struct task_table *table = s->tasks;
	const struct backlog *b = &s->backlog;
	struct task_counts counts = {0};

	if (!table) {
		CHECK_EQUAL(c, counted, b->kept, 0);
		return;
	}
	check_expiries(c, b);
	for (uint32_t position = 0; position < b->log.count; position++) {
		struct log_ref r = {b->log.segments[position], position, /* index= */ 0};

		for (; r.index < r.segment->count && log_id(&r) < restored_id; r.index++) {
			if (log_desc(&r)->state != DESC_SETTLED)
				check_item(c, s, &r, &counts);
		}
	}
	for (unsigned state = 0; state < RP_TASK_STATE_COUNT; state++)
		CHECK_EQUAL(c, counted, table->counts[state], counts.states[state]);
	CHECK_EQUAL(c, counted, table->by_key.count, counts.items);
	CHECK_EQUAL(c, counted, table->item_bytes, counts.item_bytes);
	CHECK_EQUAL(c, counted, check_list(c, &table->histories, "histories"), counts.histories);
	CHECK_EQUAL(c, counted, table->declined, counts.declined);
	CHECK_EQUAL(c, counted, table->old.count, counts.old.count);
	CHECK_EQUAL(c, counted, table->old.bytes, counts.old.bytes);
	CHECK_EQUAL(c, counted, table->old.paged_bytes, counts.old.paged_bytes);
	CHECK_EQUAL(c, counted, check_list(c, &table->progress_values, "progress values"),
		counts.progress_values);
	CHECK_EQUAL(c, counted, b->kept_bytes, counts.kept_bytes);
	CHECK_EQUAL(c, counted, b->kept_value_bytes, counts.kept_value_bytes);
}

/* Adds the waiters of a list to the shard's sums, and returns their number. */
static uint64_t add_waiters(struct check *c, const struct task_waits *waits,
	const struct rp_list *list, uint64_t *repeated)
{
	uint64_t count = 0;

	foreach_checked (w, c, list, struct task_waiter, link) {
		bool is_postponed = list == &waits->syncing || list == &waits->unsynced;

		CHECK(c, (w->question == QUESTION_POSTPONED) == is_postponed,
			"exactly the postponed waiters wait for a sync");
		CHECK(c, (w->question >= QUESTION_FIRST) == (list == &waits->asking),
			"a waiter is on the list that fits its question");
		if (list == &waits->sleeping)
			CHECK(c,
				rp_wheel_armed(&w->timer.node) &&
					(w->is_indexed || !rp_list_empty(&w->same_id)),
				"the end of its task and its timeout wake a waiter");
		if (w->is_indexed)
			CHECK(c, check_is_in_map(&waits->by_id, &w->by_id),
				"the first waiter for an id can be found");
		if (w->question == QUESTION_REPEATED)
			(*repeated)++;
		check_add_block(c, w, sizeof(*w) + w->body_bytes);
		check_add_timer(c, &w->timer);
		count++;
	}
	return count;
}

void check_task_waits(struct check *c, const struct task_waits *waits)
{
	const char *counted = "a queue counts its waiters";
	uint64_t count, repeated = 0;

	if (!waits)
		return;
	check_add_block(c, waits, sizeof(*waits));
	count = add_waiters(c, waits, &waits->asking, &repeated);
	count += add_waiters(c, waits, &waits->sleeping, &repeated);
	count += add_waiters(c, waits, &waits->woken, &repeated);
	count += add_waiters(c, waits, &waits->syncing, &repeated);
	count += add_waiters(c, waits, &waits->unsynced, &repeated);
	CHECK_EQUAL(c, counted, waits->by_token.count, count);
	CHECK_EQUAL(c, counted, waits->count, count);
	CHECK_EQUAL(c, counted, waits->repeated_count, repeated);
}
