/* SPDX-License-Identifier: Apache-2.0 */

/* The handlers of an SDK's workers for tasks and plain messages. See sdk_tasks.h. */

#include "sdk_tasks.h"
#include "holdings.h"
#include "outcomes.h"
#include "world.h"

#define RUNS_MAX (4 * MESSAGES_MAX)
#define PROGRESS_NS (2 * SEC)
/* Without a failure, a dispatcher learns within this time that a worker has given a task up. */
#define RELEASE_NS (10 * SEC)

enum ending {
	ENDING_NONE, /* The handler has not returned. */
	/* `offer` is the result or the failure of a task, or the ack of a message. */
	ENDING_SETTLE,
	ENDING_RETRY,
	ENDING_REJECT,
	ENDING_RETURN,
};

enum handler_state { HANDLER_ENDED, HANDLER_AWAITS_LIMIT, HANDLER_RUNS };

/* A delivery, and the handler that runs for the delivery. */
struct run {
	struct rp_list link; /* A place on worker.deliveries, while `is_held`. */
	struct worker *worker;
	struct message *message;
	uint64_t id;
	int64_t revision;
	uint32_t attempt;

	bool is_held;	     /* The worker still has the delivery. */
	uint64_t dropped_ns; /* The time at which `is_held` became false. */
	bool sends_limit;
	bool is_resend_due;

	enum handler_state handler;
	uint64_t due_ns; /* The time at which the handler returns under load. */
	bool hangs;	 /* The handler reports no progress. */

	enum ending ending;
	unsigned sent_count; /* The number of times that the ending was sent. */
	/*
	 * The worker gives the message up without a delay, and repeats that command at once. The
	 * node's check of the copy's refusal then meets the next delivery.
	 */
	bool is_hasty;
	struct offer offer;
	uint32_t delay_ms;
	uint64_t retry_ns;
};

struct worker {
	struct sdk_session sdk;
	struct rp_list deliveries;
	unsigned handler_count;
	unsigned busy_count; /* The handlers whose deliveries the worker no longer has. */
};

static struct sdk_tasks {
	struct worker all[CONSUMERS_MAX];
	unsigned run_count;
	bool is_loaded, is_failing;
	uint64_t work_ns; /* The duration of every handler, or 0 for random times. */
} workers;

static struct run runs[RUNS_MAX];

static struct worker *worker_of(const struct sdk_session *s)
{
	return &workers.all[s->number];
}

static struct run *run_of(const struct rp_list *link)
{
	return rp_list_entry(link, struct run, link);
}

static bool is_task(const struct run *r)
{
	return r->message->attempts > 0;
}

static struct run *find_delivery(const struct sdk_session *s, uint64_t id)
{
	struct rp_list *link;

	rp_list_foreach (link, &worker_of(s)->deliveries) {
		if (run_of(link)->id == id)
			return run_of(link);
	}
	return NULL;
}

/* ---- Commands ---- */

static void send_settlement(struct run *r)
{
	static uint8_t failure[sizeof(WORKER_CODE) + RP_QUEUE_REASON_BYTES_MAX] = WORKER_CODE "\n";
	struct rp_span body = outcomes_body(r->message, r->offer);
	struct sdk_session *s = &r->worker->sdk;

	if (r->sent_count == 0) {
		checker_on_ack(r->message);
		outcomes_on_offer(r->message, r->offer);
	}
	if (!is_task(r)) {
		SDK_SEND(s, NO_PAYLOAD, "ack.%" PRIu64, r->id);
	} else if (r->offer.fails) {
		rp_span_write(failure + sizeof(WORKER_CODE), body);
		body = (struct rp_span){failure, sizeof(WORKER_CODE) + body.length};
		SDK_SEND(s, body, "fail.%" PRIu64 ".%u", r->id, r->attempt);
	} else {
		SDK_SEND(s, body, "result.%" PRIu64, r->id);
	}
}

static void send_ending(struct run *r)
{
	struct sdk_session *s = &r->worker->sdk;

	if (!s->session.is_open || r->is_resend_due)
		return;
	NOTE("message %u: consumer %u sends the ending %d", r->message->number, s->number,
		r->ending);
	if (r->ending == ENDING_SETTLE)
		send_settlement(r);
	else if (r->ending == ENDING_RETRY)
		SDK_SEND(s, span_of(s->queue->name), "retry.%" PRIu64 ".%u.%u." RETRY_CODE, r->id,
			r->delay_ms, r->attempt);
	else if (r->ending == ENDING_REJECT)
		SDK_SEND(s, NO_PAYLOAD, "reject.%" PRIu64 ".%u", r->id, r->attempt);
	else
		SDK_SEND(s, NO_PAYLOAD, "return.%" PRIu64 ".%" PRId64, r->id, r->revision);
	r->sent_count++;
}

/* The limit equals the task's own limit, and so changes nothing. */
static void send_limit(const struct run *r)
{
	if (r->sends_limit)
		SDK_SEND(&r->worker->sdk, NO_PAYLOAD, "limit.%" PRIu64 ".%u", r->id,
			r->message->attempts);
}

static void send_progress(const struct run *r)
{
	SDK_SEND(&r->worker->sdk, NO_PAYLOAD, "progress.%" PRIu64, r->id);
}

/* Sends the ending again, or else names the delivery with a progress report. */
static void resend(void *run)
{
	struct run *r = run;

	r->is_resend_due = false;
	if (!r->is_held)
		return;
	send_limit(r);
	if (r->ending != ENDING_NONE) {
		send_ending(r);
		return;
	}
	counts.named_deliveries++;
	send_progress(r);
}

/* ---- Handlers ---- */

/* Tells the checker that a run's ending gives the message up. */
static void note_release(const struct run *r)
{
	if (r->ending == ENDING_RETRY || r->ending == ENDING_REJECT)
		checker_on_requeue(r->message, r->worker->sdk.number);
	if (r->ending == ENDING_REJECT && is_task(r))
		checker_on_task_rejection(r->message);
}

static bool gives_up(const struct run *r)
{
	if (workers.is_failing)
		return r->attempt == 1;
	if (!workers.is_loaded)
		return false;
	if (scenario.has_backlog && r->message->queue->durability == RP_QUEUE_DISK)
		return one_in(2);
	return one_in(is_task(r) ? 5 : 30);
}

static void choose_ending(struct run *r)
{
	if (!gives_up(r)) {
		r->ending = ENDING_SETTLE;
		if (is_task(r))
			r->offer = outcomes_draw_offer(r->message, workers.is_loaded);
	} else if (one_in(3)) {
		r->ending = ENDING_REJECT;
		r->is_hasty = one_in(3);
	} else {
		r->ending = ENDING_RETRY;
		r->is_hasty = one_in(3);
		r->delay_ms = r->is_hasty ? 1 : 1 + (uint32_t)random_below(one_in(2) ? 12000 : 500);
		r->retry_ns = now_ns() + r->delay_ms * MS;
	}
	note_release(r);
}

static void end_handler(struct run *r)
{
	r->handler = HANDLER_ENDED;
	r->worker->handler_count--;
	if (r->is_held)
		return;
	r->worker->busy_count--;
	sdk_session_report(&r->worker->sdk);
}

/* A cancelled handler keeps its slot until its next step. */
static void step_handler(void *run)
{
	struct run *r = run;

	if (r->handler != HANDLER_RUNS)
		return;
	if (r->is_held && workers.is_loaded && now_ns() < r->due_ns) {
		counts.progress_reports += !r->hangs;
		if (!r->hangs)
			send_progress(r);
		after(PROGRESS_NS, step_handler, r);
		return;
	}
	end_handler(r);
	if (!r->is_held)
		return;
	choose_ending(r);
	send_ending(r);
	if (r->is_hasty)
		send_ending(r);
}

/* Some handlers are slow, so that faults hit them, and a few outlast failures and ack timeouts. */
static void begin_handler(struct run *r)
{
	r->handler = HANDLER_RUNS;
	if (workers.work_ns > 0) {
		after(workers.work_ns, step_handler, r);
		return;
	}
	if (!workers.is_loaded || !one_in(20)) {
		after(random_below(workers.is_loaded && one_in(3) ? scenario.work_ns : 5 * MS),
			step_handler, r);
		return;
	}
	r->hangs = r->message->queue->has_ack_timeout && one_in(2);
	r->due_ns = now_ns() +
		    (r->hangs ? ACK_TIMEOUT_NS + PROGRESS_NS : random_below(2 * ACK_TIMEOUT_NS));
	if (r->hangs)
		checker_on_late(r->message);
	after(PROGRESS_NS, step_handler, r);
}

/* ---- Events ---- */

/* Forgets a delivery. `status` is what the worker has learned about its settlement. */
static void drop(struct run *r, enum rp_qstatus status)
{
	const struct sim_result result = {.status = status, .deleted = status == RP_Q_OK};

	rp_list_remove(&r->link);
	r->is_held = false;
	r->dropped_ns = now_ns();
	r->worker->busy_count += r->handler != HANDLER_ENDED;
	if (r->handler == HANDLER_AWAITS_LIMIT)
		end_handler(r);
	if (r->ending == ENDING_SETTLE && r->sent_count > 0)
		checker_on_ack_result(r->message, &result, /* expected= */ r->sent_count == 1);
}

static void on_opened(struct sdk_session *s)
{
	struct rp_list *link;

	rp_list_foreach (link, &worker_of(s)->deliveries)
		resend(run_of(link));
}

/* Returns true if a delivery with the id of a run is a new one, and not a repetition. */
static bool is_replaced_by(const struct run *r, const struct sim_delivery *d)
{
	return r->ending == ENDING_RETURN ? d->revision > r->revision : d->attempt > r->attempt;
}

static void accept_delivery(struct run *r)
{
	struct worker *w = r->worker;

	rp_list_push_back(&w->deliveries, &r->link);
	if (w->handler_count >= w->sdk.slots) {
		checker_on_return(r->message);
		r->ending = ENDING_RETURN;
		send_ending(r);
		return;
	}
	w->handler_count++;
	r->sends_limit = is_task(r) && one_in(4);
	send_limit(r);
	if (r->sends_limit && r->attempt >= r->message->attempts)
		r->handler = HANDLER_AWAITS_LIMIT;
	else
		begin_handler(r);
}

static void on_delivered(struct sdk_session *s, struct message *m, const struct sim_delivery *d)
{
	struct run *earlier = find_delivery(s, d->message_id);

	if (earlier && !is_replaced_by(earlier, d)) {
		NOTE("message %u: consumer %u takes the delivery for a repetition", m->number,
			s->number);
		counts.repetitions++;
		note_release(earlier);
		return;
	}
	if (earlier) {
		drop(earlier, RP_Q_UNREACHABLE);
		sdk_session_report(s);
	}
	if (workers.run_count == RUNS_MAX) {
		checker_fail("G8: the consumers receive the same messages without end");
		return;
	}
	runs[workers.run_count] = (struct run){.worker = worker_of(s),
		.message = m,
		.id = d->message_id,
		.revision = d->revision,
		.attempt = d->attempt,
		.is_held = true};
	workers.run_count++;
	accept_delivery(&runs[workers.run_count - 1]);
}

static void check_refusal(const struct run *r, enum rp_qstatus status)
{
	if (r->ending == ENDING_SETTLE && status < RP_QSTATUS_COUNT)
		outcomes_on_offer_result(r->message, r->offer, &(struct sim_result){status});
}

static void on_revoked(struct sdk_session *s, struct revocation revocation)
{
	struct run *r = find_delivery(s, revocation.id);
	bool is_certain;

	if (!r)
		return;
	check_refusal(r, revocation.status);
	/* An earlier copy of the command may have settled the message. */
	is_certain = revocation.status < RP_QSTATUS_COUNT && r->sent_count == 1;
	drop(r, is_certain ? revocation.status : RP_Q_UNREACHABLE);
}

static void on_confirmed(struct sdk_session *s, uint64_t id, uint64_t count)
{
	struct run *r = find_delivery(s, id);

	if (r && count != COUNT_END && r->handler == HANDLER_AWAITS_LIMIT)
		begin_handler(r);
	if (!r || count != COUNT_END || r->ending == ENDING_NONE)
		return;
	NOTE("message %u: the ending of consumer %u is confirmed", r->message->number, s->number);
	drop(r, RP_Q_OK);
	if (r->ending == ENDING_SETTLE)
		outcomes_on_offer_confirmed(r->message, r->offer);
	/* The rejection of a task need not count. */
	if (r->ending == ENDING_RETRY || (r->ending == ENDING_REJECT && !is_task(r)))
		checker_on_requeued(r->message);
	if (r->ending == ENDING_RETRY)
		checker_on_retried(r->message, r->retry_ns, /* is_late= */ false);
}

static void on_resend(struct sdk_session *s, uint64_t id, enum rp_qstatus status)
{
	struct run *r = find_delivery(s, id);

	if (!r || r->is_resend_due)
		return;
	check_refusal(r, status);
	r->is_resend_due = true;
	after(RESEND_NS, resend, r);
}

static void on_crashed(struct sdk_session *s)
{
	struct worker *w = worker_of(s);

	while (!rp_list_empty(&w->deliveries))
		drop(run_of(w->deliveries.next), RP_Q_UNREACHABLE);
	for (struct run *r = runs; r < runs + workers.run_count; r++) {
		if (r->worker == w && r->handler != HANDLER_ENDED)
			end_handler(r);
	}
}

static unsigned count_busy(const struct sdk_session *s)
{
	return worker_of(s)->busy_count;
}

/* ---- Workers ---- */

void sdk_tasks_init(void)
{
	workers = (struct sdk_tasks){0};
}

struct sdk_session *sdk_tasks_add(const struct queue *q, unsigned number)
{
	static const struct sdk_handlers handlers = {on_opened, on_delivered, NULL, on_revoked,
		on_confirmed, on_resend, on_crashed, count_busy};
	static const unsigned slots[] = {2, 3, 8};
	struct worker *w = &workers.all[number];

	sdk_session_init(&w->sdk, &handlers, q, number, slots[random_below(RP_ARRAY_SIZE(slots))]);
	rp_list_init(&w->deliveries);
	return &w->sdk;
}

void sdk_tasks_set_load(bool on)
{
	workers.is_loaded = on;
}

void sdk_tasks_set_failing(bool on)
{
	workers.is_failing = on;
}

void sdk_tasks_set_work_ns(uint64_t work_ns)
{
	workers.work_ns = work_ns;
}

/* Returns the last delivery of a message to a worker, or NULL. */
static const struct run *last_run(const struct worker *w, uint64_t id)
{
	for (unsigned i = workers.run_count; i > 0; i--) {
		if (runs[i - 1].worker == w && runs[i - 1].id == id)
			return &runs[i - 1];
	}
	return NULL;
}

static void check_holding(void *worker, uint64_t id, uint64_t event)
{
	const struct worker *w = worker;
	bool is_on_its_way = (int64_t)event >= w->sdk.revision;
	const struct run *r;

	if (is_on_its_way || find_delivery(&w->sdk, id))
		return;
	r = last_run(w, id);
	if (!r)
		checker_fail("presence: consumer %u holds the task %" PRIx64
			     ", which it has never received",
			w->sdk.number, id);
	else if (now_ns() > r->dropped_ns + RELEASE_NS && checker_is_calm_since(now_ns()))
		checker_fail("presence: consumer %u holds task %u, which it has forgotten",
			w->sdk.number, r->message->number);
}

void sdk_tasks_check_holdings(void)
{
	for (struct worker *w = workers.all; w < workers.all + CONSUMERS_MAX; w++) {
		const struct queue *q = w->sdk.queue;
		unsigned node = q ? world_dispatcher(q) : NODES_MAX;

		if (world_is_up(node))
			holdings_list(world_engine(node, q), span_of(q->name), w->sdk.uuid,
				check_holding, w);
	}
}
