/* SPDX-License-Identifier: Apache-2.0 */

/* Waits for the outcomes of tasks. See task_wait.h. */

#include <queue/journal.h>
#include <queue/relay/relay_priv.h>
#include <queue/relay/task_wait.h>

/*
 * A queue has at most this many repeated questions open, so that a crowd delays no other command.
 */
#define REPEATED_MAX 1024
/* A queue may have this many waiters, however full the node is. */
#define WAITERS_MIN 32

static struct task_waiter *waiter_of(const struct rp_list *n)
{
	return rp_list_entry(n, struct task_waiter, link);
}

static uint64_t hash_of_id(const struct rp_queues *qs, struct rp_span id)
{
	return rp_hash(&qs->config.hash_key, id.data, id.length);
}

static struct task_view view_of(const struct rp_queues *qs, const struct queue *q)
{
	return (struct task_view){
		queue_dispatcher(qs, q), q->epoch, q->recorded, q->durable != NULL};
}

static bool views_differ(struct task_view a, struct task_view b)
{
	if (a.dispatcher != b.dispatcher || a.epoch != b.epoch)
		return true;
	return a.is_recorded != b.is_recorded || a.is_durable != b.is_durable;
}

/* ---- Rings ---- */

static void ring_index(struct task_waits *waits, struct task_waiter *w, uint64_t hash)
{
	w->is_indexed = true;
	rp_hmap_add(&waits->by_id, &w->by_id, hash);
}

static void ring_join(struct rp_queues *qs, struct task_waits *waits, struct task_waiter *w)
{
	const size_t head_bytes = sizeof(struct rp_queue_task_get);
	uint64_t hash =
		hash_of_id(qs, (struct rp_span){w->body + head_bytes, w->body_bytes - head_bytes});
	struct rp_hmap_node *first = rp_hmap_find(&waits->by_id, hash);

	if (first)
		rp_list_push_back(
			&RP_CONTAINER_OF(first, struct task_waiter, by_id)->same_id, &w->same_id);
	else
		ring_index(waits, w, hash);
}

/* Removes a waiter from its ring, if any. The second waiter then replaces a first waiter. */
static void ring_leave(struct task_waits *waits, struct task_waiter *w)
{
	if (w->is_indexed) {
		struct task_waiter *next =
			rp_list_entry(w->same_id.next, struct task_waiter, same_id);

		w->is_indexed = false;
		rp_hmap_delete(&waits->by_id, &w->by_id);
		if (next != w)
			ring_index(waits, next, w->by_id.key);
	}
	rp_list_unlink(&w->same_id);
}

/* ---- One waiter ---- */

static void waiter_move(struct task_waiter *w, struct rp_list *list)
{
	rp_list_remove(&w->link);
	rp_list_push_back(list, &w->link);
}

/* Makes the queue's next step repeat the question of a waiter that has no open question. */
static void waiter_wake(struct rp_queues *qs, struct task_waiter *w)
{
	struct task_waits *waits = w->queue->roles->task_waits;

	ring_leave(waits, w);
	waiter_move(w, &waits->woken);
	queue_wake(qs, w->queue);
}

static void waiter_free(struct rp_queues *qs, struct task_waiter *w)
{
	struct roles *r = w->queue->roles;

	ring_leave(r->task_waits, w);
	rp_list_remove(&w->link);
	rp_hmap_delete(&r->task_waits->by_token, &w->by_token);
	queue_timer_set(qs, &w->timer, RP_NEVER);
	r->task_waits->count--;
	memory_free(&r->client_memory, w, sizeof(*w) + w->body_bytes);
}

static void waiter_complete(
	struct rp_queues *qs, struct task_waiter *w, const struct rp_queue_result *result)
{
	struct queue *q = w->queue;

	qs->ops->result(qs->ctx, w->by_token.key, result);
	waiter_free(qs, w);
	/* The step frees the table. */
	if (q->roles->task_waits->count == 0)
		queue_wake(qs, q);
}

static void waiter_fail(struct rp_queues *qs, struct task_waiter *w, enum rp_qstatus status)
{
	waiter_complete(qs, w, &(struct rp_queue_result){.status = status});
}

/* Lets a waiter sleep whose task is unfinished, and whose node the dispatcher has noted. */
static void waiter_sleep(struct rp_queues *qs, struct task_waiter *w)
{
	struct roles *r = w->queue->roles;
	struct task_waits *waits = r->task_waits;

	if (waits->count > WAITERS_MIN && !memory_fits(&r->client_memory, 0, MEMORY_NEW_WORK)) {
		waiter_fail(qs, w, RP_Q_LIMIT);
		return;
	}
	/* The note may have been lost while the answer was on its way. */
	if (w->round != waits->round || qs->mode == RP_QUEUES_STOPPING) {
		waiter_wake(qs, w);
		return;
	}
	waiter_move(w, &waits->sleeping);
	ring_join(qs, waits, w);
}

/* ---- Syncs ---- */

/*
 * Returns true if the queue may have a record that this node has not seen yet. A memory queue whose
 * conversion has only begun is such a queue, because another node may have created the record.
 */
static bool may_lack_record(const struct rp_queues *qs, const struct queue *q)
{
	return qs->journal && !queue_is_durable(q);
}

/* Begins a sync for the postponed waiters, unless a sync is open. */
static void sync_begin(struct rp_queues *qs, struct queue *q)
{
	struct task_waits *waits = q->roles->task_waits;

	if (!rp_list_empty(&waits->syncing) || rp_list_empty(&waits->unsynced))
		return;
	rp_list_splice_back(&waits->syncing, &waits->unsynced);
	qs->journal->sync(qs, q);
}

static void waiter_postpone(struct rp_queues *qs, struct task_waiter *w)
{
	w->question = QUESTION_POSTPONED;
	waiter_move(w, &w->queue->roles->task_waits->unsynced);
	sync_begin(qs, w->queue);
}

void task_waits_on_synced(struct rp_queues *qs, struct queue *q, bool is_current)
{
	struct task_waits *waits = q->roles->task_waits;

	if (!waits)
		return;
	while (!rp_list_empty(&waits->syncing)) {
		struct task_waiter *w = waiter_of(waits->syncing.next);

		w->question = QUESTION_NONE;
		if (queue_is_durable(q))
			waiter_wake(qs, w);
		else
			waiter_fail(qs, w, is_current ? RP_Q_NOT_FOUND : RP_Q_NO_DISPATCHER);
	}
	sync_begin(qs, q);
}

/* ---- Questions ---- */

/* Returns true if a report lacks the result that the waiter has asked for. */
static bool lacks_result(const struct task_waiter *w, const struct rp_task_report *report)
{
	if (!(w->flags & RP_TASK_WANT_RESULT))
		return false;
	if (w->flags & (RP_TASK_WANT_LONG | RP_TASK_ONLY_SHORT))
		return false;
	return report->result.length < report->result_bytes;
}

static void on_answer(
	struct rp_queues *qs, struct queue *q, uint64_t token, const struct rp_queue_result *result)
{
	struct task_waiter *w = (struct task_waiter *)(uintptr_t)token;
	struct task_waits *waits = q->roles->task_waits;
	struct rp_task_report report;

	if (w->question == QUESTION_REPEATED)
		waits->repeated_count--;
	w->question = QUESTION_NONE;
	if (!rp_list_empty(&waits->woken))
		queue_wake(qs, q);

	if (result->status == RP_Q_UNREACHABLE && w->wait_ms > 0) {
		/* The question changes nothing, so the next dispatcher may get the question too. */
		waiter_wake(qs, w);
	} else if (result->status == RP_Q_NOT_FOUND && w->may_lack_record) {
		waiter_postpone(qs, w);
	} else if (result->status != RP_Q_OK) {
		waiter_complete(qs, w, result);
	} else if (!rp_task_report_read(&report, result->data)) {
		waiter_fail(qs, w, RP_Q_INVALID);
	} else if (lacks_result(w, &report)) {
		w->flags |= RP_TASK_WANT_LONG;
		waiter_wake(qs, w);
	} else if (rp_task_is_finished(report.state) || w->wait_ms == 0) {
		waiter_complete(qs, w, result);
	} else {
		waiter_sleep(qs, w);
	}
}

static void waiter_ask(struct rp_queues *qs, struct task_waiter *w, enum question question)
{
	struct task_waits *waits = w->queue->roles->task_waits;
	void *body =
		publisher_submit(qs, w->queue, w->type, w->body_bytes, 0, on_answer, (uintptr_t)w);

	memcpy(body, w->body, w->body_bytes);
	if (w->type == RP_QUEUE_TASK_GET) {
		struct rp_queue_task_get *get = body;

		get->wait_ms = w->wait_ms;
		get->flags = w->flags;
	}
	ring_leave(waits, w);
	waiter_move(w, &waits->asking);
	w->question = question;
	w->round = waits->round;
	w->may_lack_record = may_lack_record(qs, w->queue);
	if (question == QUESTION_REPEATED)
		waits->repeated_count++;
}

/* Copies the start of a body that has two parts, and at least the size of the copy. */
static struct rp_queue_task_get request_read(struct rp_span head, struct rp_span rest)
{
	struct rp_queue_task_get request;

	head.length = RP_MIN(head.length, sizeof(request));
	rest.length = sizeof(request) - head.length;
	rp_span_write(rp_span_write((uint8_t *)&request, head), rest);
	return request;
}

/* ---- Requests ---- */

static struct task_waits *waits_new(struct rp_queues *qs, struct queue *q)
{
	struct task_waits *waits = memory_alloc(&q->roles->client_memory, sizeof(*waits));

	*waits = (struct task_waits){.view = view_of(qs, q)};
	rp_list_init(&waits->asking);
	rp_list_init(&waits->sleeping);
	rp_list_init(&waits->woken);
	rp_list_init(&waits->syncing);
	rp_list_init(&waits->unsynced);
	return waits;
}

static struct task_waiter *waiter_new(struct rp_queues *qs, struct queue *q,
	const struct rp_queue_request *request, struct rp_span head, struct rp_span rest)
{
	struct roles *r = q->roles;
	struct task_waiter *w = memory_alloc(&r->client_memory, sizeof(*w) + request->body_bytes);

	if (!r->task_waits)
		r->task_waits = waits_new(qs, q);
	r->task_waits->count++;
	*w = (struct task_waiter){.queue = q,
		.type = (uint8_t)request->type,
		.body_bytes = (uint16_t)request->body_bytes};
	rp_span_write(rp_span_write(w->body, head), rest);
	rp_hmap_add(&r->task_waits->by_token, &w->by_token, request->token);
	rp_list_init(&w->link);
	rp_list_init(&w->same_id);
	queue_timer_init(&w->timer, TIMER_TASK_WAIT);
	return w;
}

/* Ends the waiter with a token, if any. An open question only becomes the waiter's last. */
static void wait_end(struct rp_queues *qs, struct queue *q, uint64_t token)
{
	struct task_waits *waits = q->roles->task_waits;
	struct rp_hmap_node *n = waits ? rp_hmap_find(&waits->by_token, token) : NULL;
	struct task_waiter *w;

	if (!n)
		return;
	w = RP_CONTAINER_OF(n, struct task_waiter, by_token);
	w->wait_ms = 0;
	w->flags |= RP_TASK_ONLY_SHORT;
	if (w->question == QUESTION_NONE)
		waiter_fail(qs, w, RP_Q_DEADLINE);
}

enum task_wait_start task_wait_submit(struct rp_queues *qs, struct queue *q,
	const struct rp_queue_request *request, struct rp_span head, struct rp_span rest)
{
	const size_t head_bytes = rp_command_bytes(request->type);
	size_t bytes = head.length + rest.length;
	struct rp_queue_task_get start = {0};
	struct task_waiter *w;

	/* The dispatcher refuses such a body. */
	if (bytes <= head_bytes || bytes > head_bytes + RP_MESSAGE_KEY_BYTES_MAX)
		return TASK_WAIT_NEEDLESS;
	if (request->type == RP_QUEUE_TASK_GET)
		start = request_read(head, rest);
	if (start.flags & RP_TASK_END_WAIT) {
		wait_end(qs, q, request->token);
		return TASK_WAIT_ENDED;
	}
	if (start.wait_ms == 0 && !(start.flags & RP_TASK_WANT_RESULT) && !may_lack_record(qs, q))
		return TASK_WAIT_NEEDLESS;
	w = waiter_new(qs, q, request, head, rest);
	w->flags = start.flags;
	w->wait_ms = RP_MIN(start.wait_ms, RP_TASK_WAIT_MS_MAX);
	if (w->wait_ms > 0)
		queue_timer_set(qs, &w->timer, qs->now_ns + w->wait_ms * RP_NS_PER_MS);
	waiter_ask(qs, w, QUESTION_FIRST);
	return TASK_WAIT_STARTED;
}

const struct queue *task_wait_timer_queue(struct timer *t)
{
	return RP_CONTAINER_OF(t, struct task_waiter, timer)->queue;
}

/* The answer to the open question, or else to a final question, has the present state. */
void task_wait_on_timer(struct rp_queues *qs, struct timer *t)
{
	struct task_waiter *w = RP_CONTAINER_OF(t, struct task_waiter, timer);

	w->wait_ms = 0;
	if (w->question == QUESTION_NONE)
		waiter_wake(qs, w);
}

/* ---- All waiters of a queue ---- */

void task_waits_on_ended(struct rp_queues *qs, struct queue *q, struct rp_span id)
{
	struct task_waits *waits = q->roles->task_waits;
	struct rp_hmap_node *n = waits ? rp_hmap_find(&waits->by_id, hash_of_id(qs, id)) : NULL;
	struct task_waiter *first;

	if (!n)
		return;
	first = RP_CONTAINER_OF(n, struct task_waiter, by_id);
	while (!rp_list_empty(&first->same_id))
		waiter_wake(qs, rp_list_entry(first->same_id.next, struct task_waiter, same_id));
	waiter_wake(qs, first);
}

/* Makes every waiter ask again. Each waiter leaves its ring only then, so the cost is constant. */
static void wake_all(struct task_waits *waits)
{
	waits->round++;
	rp_list_splice_back(&waits->woken, &waits->sleeping);
}

void task_waits_on_reset(struct rp_queues *qs, struct queue *q, uint64_t node)
{
	struct task_waits *waits = q->roles->task_waits;

	if (waits && node == waits->view.dispatcher)
		wake_all(waits);
}

void task_waits_step(struct rp_queues *qs, struct queue *q)
{
	struct task_waits *waits = q->roles->task_waits;
	bool is_stopping = qs->mode == RP_QUEUES_STOPPING;

	if (is_stopping || views_differ(waits->view, view_of(qs, q)))
		wake_all(waits);
	waits->view = view_of(qs, q);
	work_allow(qs);
	while (!rp_list_empty(&waits->woken) && waits->repeated_count < REPEATED_MAX) {
		struct task_waiter *w = waiter_of(waits->woken.next);

		if (!work_is_left(qs)) {
			queue_wake(qs, q);
			return;
		}
		work_spend(qs, RP_COST_ITEM);
		if (is_stopping)
			waiter_fail(qs, w, RP_Q_STOPPING);
		else
			waiter_ask(qs, w, QUESTION_REPEATED);
	}
	if (waits->count == 0)
		task_waits_free(qs, q);
}

void task_waits_free(struct rp_queues *qs, struct queue *q)
{
	struct task_waits *waits = q->roles->task_waits;

	if (!waits)
		return;
	rp_list_splice_back(&waits->woken, &waits->sleeping);
	rp_list_splice_back(&waits->woken, &waits->asking);
	rp_list_splice_back(&waits->woken, &waits->syncing);
	rp_list_splice_back(&waits->woken, &waits->unsynced);
	while (!rp_list_empty(&waits->woken))
		waiter_free(qs, waiter_of(waits->woken.next));
	rp_hmap_free(&waits->by_id);
	rp_hmap_free(&waits->by_token);
	memory_free(&q->roles->client_memory, waits, sizeof(*waits));
	q->roles->task_waits = NULL;
}
