/* SPDX-License-Identifier: Apache-2.0 */

/* The random clients of a mixed scenario. See mixed.h. */

#include <stdio.h>

#include "../session.h"
#include "checker.h"
#include "clients.h"
#include "definitions.h"
#include "mixed.h"
#include "world.h"

#define WORKERS 6
#define JOBS_MAX 1024
#define DELIVERIES_MAX 16384
/* Messages and tasks share so few keys that the requests meet. */
#define KEYS 64
#define RECONNECT_NS (200 * MS)

#define PICK(array) ((array)[random_below(RP_ARRAY_SIZE(array))])

/* The first byte of a value tells the worker what it has received. */
enum kind { KIND_MESSAGE, KIND_TASK, KIND_JOB, KIND_COUNT };

struct worker {
	unsigned node;
	uint64_t handle; /* 0 while the worker is disconnected. */
	int64_t next_revision;
	uint8_t uuid[RP_UUID_BYTES];
};

struct delivery {
	const struct worker *worker;
	uint64_t id;
	int64_t revision;
	uint32_t chunk_count;
	bool is_job;
};

static struct mixed {
	bool loaded, stopped;
	uint32_t omitted_actions; /* A bit for each index of `actions` that this seed leaves out. */
	uint64_t last_handle, open_requests;
	unsigned job_count, delivery_count;
	struct worker workers[WORKERS];
	struct sim_inbox inbox;
} mixed;

static struct sim_job jobs[JOBS_MAX];
/* A ring. The oldest deliveries have long been handled when their places are reused. */
static struct delivery deliveries[DELIVERIES_MAX];
static uint8_t values[KIND_COUNT][VALUE_BYTES_MAX];

/* Returns a time of up to 8 s. Each order of magnitude is about equally likely. */
static uint32_t draw_ms(void)
{
	return 1 + (uint32_t)random_below(1u << random_below(14));
}

static const struct queue *draw_queue(void)
{
	return &scenario.queues[one_in(2) ? 0 : random_below(scenario.queue_count)];
}

static struct rp_span draw_value(enum kind kind)
{
	values[kind][0] = (uint8_t)kind;
	return (struct rp_span){values[kind], 1 + random_below(one_in(30) ? VALUE_BYTES_MAX : 200)};
}

static struct rp_attributes draw_attributes(void)
{
	static const char *const names[] = {"", "a", "a", "b", "c"};
	struct rp_attributes a = {0};

	if (one_in(5))
		return a;
	a.group = span_of(PICK(names));
	a.affinity = span_of(one_in(2) ? PICK(names) : "");
	a.delay_ms = one_in(5) ? draw_ms() : 0;
	a.has_priority = one_in(5);
	a.priority = a.has_priority ? (uint8_t)random_below(3) : 0;
	return a;
}

/* ---- Workers ---- */

static const char *queue_of(const struct worker *w)
{
	return scenario.queues[(w - mixed.workers) % scenario.queue_count].name;
}

static const char *draw_settings(void)
{
	static const char *const settings[] = {"", ";prefetch=0", ";prefetch=1", ";prefetch=1",
		";prefetch=3", ";prefetch=2;silent", ";match=1", ";group=g;pending_max=2"};

	return mixed.loaded ? PICK(settings) : ";prefetch=8";
}

static void disconnect_worker(struct worker *w)
{
	if (w->handle != 0)
		sim_consumer_close(scenario.sim, w->node, w->handle);
	w->handle = 0;
}

static void connect_worker(struct worker *w, unsigned node)
{
	unsigned number = (unsigned)(w - mixed.workers);
	const char *settings = draw_settings();

	disconnect_worker(w);
	if (!mixed.loaded || one_in(2))
		w->next_revision = 0;
	mixed.last_handle += WORKERS;
	w->handle = mixed.last_handle + number;
	w->node = node;
	w->uuid[0] = (uint8_t)(number + 1);
	NOTE("worker %u of %s connects to node %u with '%s'", number, queue_of(w), node, settings);
	sim_consumer_resume(
		scenario.sim, node, queue_of(w), w->uuid, w->handle, w->next_revision, settings);
}

static void reconnect_worker(void *worker)
{
	int node = world_serving_node(world_random_node());
	struct worker *w = worker;

	if (mixed.stopped || w->handle != 0)
		return;
	if (node < 0)
		after(RECONNECT_NS, reconnect_worker, w);
	else
		connect_worker(w, (unsigned)node);
}

static void on_ended(void *ctx, unsigned node, uint64_t handle, enum sim_end reason)
{
	struct worker *w = &mixed.workers[handle % WORKERS];

	/* Under load, change_worker() brings the worker back. */
	if (w->handle != handle || mixed.loaded)
		return;
	w->handle = 0;
	after(RECONNECT_NS, reconnect_worker, w);
}

static void respond(struct delivery *d, bool is_final, const char *code)
{
	struct sim_response *response = sim_response_begin(d->id, d->chunk_count);
	const struct worker *w = d->worker;

	d->chunk_count++;
	sim_response_add(response, draw_value(KIND_MESSAGE), is_final, code);
	sim_respond(scenario.sim, w->node, queue_of(w), w->uuid, response, 0);
}

static void report(const struct delivery *d, enum rp_verdict_kind kind)
{
	const struct worker *w = d->worker;
	struct rp_verdict verdict = {kind, .uuid = w->uuid, .message_id = d->id};

	verdict.delay_ms = kind == RP_VERDICT_RETRY ? draw_ms() : 0;
	verdict.is_fault = kind == RP_VERDICT_RETRY && one_in(3);
	verdict.result = draw_value(KIND_MESSAGE);
	verdict.reason = span_of("reason");
	sim_report(scenario.sim, w->node, queue_of(w), &verdict, 0);
}

/* Sends any command about a delivery, whether or not the command suits the delivery's kind. */
static void misbehave(struct delivery *d)
{
	static const enum rp_queue_command late[] = {
		RP_QUEUE_ACK, RP_QUEUE_RETRY, RP_QUEUE_EXTEND, RP_QUEUE_DISCARD};
	const struct worker *w = d->worker;
	uint32_t delay_ms = one_in(2) ? draw_ms() : 0;
	unsigned choice = (unsigned)random_below(8);

	NOTE("message %" PRIu64 " of %s gets the random command %u", d->id, queue_of(w), choice);
	switch (choice) {
	case 0:
		respond(d, /* is_final= */ false, NULL);
		break;
	case 1:
		respond(d, /* is_final= */ true, WORKER_CODE);
		break;
	case 2:
		sim_requeue(scenario.sim, w->node, queue_of(w), d->id, w->uuid, delay_ms, 0);
		break;
	case 3:
		sim_park(scenario.sim, w->node, queue_of(w), d->id, w->uuid, 0);
		break;
	case 4:
		sim_return(scenario.sim, w->node, queue_of(w), d->id, w->uuid, d->revision, 0);
		break;
	case 5:
		sim_settle_late(scenario.sim, w->node, queue_of(w), PICK(late), d->id, delay_ms, 0);
		break;
	default:
		report(d, (enum rp_verdict_kind)random_below(RP_VERDICT_PROGRESS + 1));
	}
}

static void work(void *delivery)
{
	struct delivery *d = delivery;

	if (mixed.loaded && one_in(3)) {
		misbehave(d);
		after(draw_ms() * MS, work, d);
	} else if (d->is_job) {
		respond(d, /* is_final= */ true, NULL);
	} else {
		report(d, RP_VERDICT_RESULT);
	}
}

static void on_delivered(void *ctx, unsigned node, uint64_t handle, const struct sim_delivery *in)
{
	struct delivery *d = &deliveries[mixed.delivery_count % DELIVERIES_MAX];
	struct worker *w = &mixed.workers[handle % WORKERS];

	w->next_revision = in->revision + 1;
	if (in->is_chunk)
		return;
	mixed.delivery_count++;
	*d = (struct delivery){w, in->message_id, in->revision};
	d->is_job = in->value.length > 0 && in->value.data[0] == KIND_JOB;
	NOTE("worker %td gets %s %" PRIu64, w - mixed.workers, d->is_job ? "job" : "message",
		d->id);
	after(mixed.loaded ? draw_ms() * MS / 4 : MS, work, d);
}

/* ---- The requester ---- */

static void connect_inbox(void *unused)
{
	int node = world_serving_node(world_random_node());

	if (mixed.stopped || mixed.inbox.session.connection)
		return;
	if (node < 0)
		after(RECONNECT_NS, connect_inbox, NULL);
	else
		sim_inbox_connect(scenario.sim, (unsigned)node, &mixed.inbox);
}

static void on_inbox_ended(void *ctx, struct sim_inbox *inbox, enum sim_end reason)
{
	after(RECONNECT_NS, connect_inbox, NULL);
}

static void on_chunk(void *ctx, struct sim_job *job, const struct sim_delivery *d)
{
	NOTE("job %s gets chunk %u%s", job->key, d->number, d->is_final ? " and ends" : "");
	counts.jobs_succeeded += d->is_final && d->code.length == 0;
}

static void on_job_lost(void *ctx, struct sim_job *job, enum rp_qstatus status)
{
	NOTE("job %s is lost: %s", job->key, sim_status_name(status));
}

static void on_task_answered(void *ctx, uint64_t token, const struct sim_result *result)
{
	mixed.open_requests--;
	counts.tasks_succeeded += result->report.state == RP_TASK_SUCCEEDED;
}

/* ---- Actions ---- */

static void put_message(unsigned node, const struct queue *q)
{
	struct rp_span value = draw_value(KIND_MESSAGE);
	char key[16];

	snprintf(key, sizeof(key), "%u", (unsigned)random_below(KEYS));
	sim_put_with(scenario.sim, node, q->name, key, value, draw_attributes(), 0);
}

static void submit_job(unsigned node, const struct queue *q)
{
	struct sim_job *job = &jobs[mixed.job_count];

	if (mixed.job_count == JOBS_MAX)
		return;
	*job = (struct sim_job){.queue = q->name, .value = draw_value(KIND_JOB)};
	job->ttl_ns = one_in(4) ? draw_ms() * MS : 30 * SEC;
	job->attributes = draw_attributes();
	snprintf(job->key, sizeof(job->key), "%u", mixed.job_count);
	mixed.job_count++;
	NOTE("job %s goes to %s", job->key, q->name);
	if (mixed.inbox.session.connection && !one_in(5))
		sim_inbox_submit(&mixed.inbox, job);
	else
		sim_put_job(scenario.sim, node, job, draw_queue()->name, 0);
}

static void cancel_job(unsigned node, const struct queue *q)
{
	struct sim_job *job;

	if (mixed.job_count == 0)
		return;
	job = &jobs[mixed.job_count - 1 - random_below(RP_MIN(mixed.job_count, 8u))];
	sim_inbox_cancel(&mixed.inbox, job);
	sim_cancel(scenario.sim, node, job->queue, job->key, 0);
}

static void ask_task(unsigned node, struct sim_task_request *request)
{
	request->user = one_in(20) ? "other" : "submitter";
	snprintf(request->id, sizeof(request->id), "%u", (unsigned)random_below(KEYS));
	if (sim_ask_task(scenario.sim, node, request, 0) == 0)
		mixed.open_requests++;
}

static void submit_task(unsigned node, const struct queue *q)
{
	struct sim_task_request request = {RP_QUEUE_TASK_SUBMIT, q->name};

	request.value = draw_value(KIND_TASK);
	request.fields.attributes = draw_attributes();
	request.fields.task.attempts = 1 + (uint16_t)random_below(3);
	request.fields.task.max_bytes = one_in(10) ? VALUE_BYTES_MAX : 200;
	request.fields.task.keep_ms = RP_TASK_KEEP_MS_MIN + draw_ms();
	ask_task(node, &request);
}

static void read_task(unsigned node, const struct queue *q)
{
	struct sim_task_request request = {
		RP_QUEUE_TASK_GET, q->name, .wants = RP_TASK_WANT_RESULT};

	request.wait_ms = one_in(2) ? draw_ms() : 0;
	ask_task(node, &request);
}

static void cancel_task(unsigned node, const struct queue *q)
{
	ask_task(node, &(struct sim_task_request){RP_QUEUE_TASK_CANCEL, q->name});
}

static void retry_task(unsigned node, const struct queue *q)
{
	ask_task(node, &(struct sim_task_request){RP_QUEUE_TASK_RETRY, q->name});
}

static void forget_task(unsigned node, const struct queue *q)
{
	ask_task(node, &(struct sim_task_request){RP_QUEUE_TASK_FORGET, q->name});
}

static void change_worker(unsigned node, const struct queue *q)
{
	struct worker *w = &PICK(mixed.workers);

	if (one_in(3))
		disconnect_worker(w);
	else if (one_in(6))
		sim_consumer_stall(scenario.sim, w->node, w->handle, now_ns() + draw_ms() * MS);
	else
		connect_worker(w, node);
}

static void reconnect_inbox(unsigned node, const struct queue *q)
{
	if (!mixed.inbox.session.connection)
		return;
	NOTE("the requester disconnects");
	sim_session_close(&mixed.inbox.session);
	after(RECONNECT_NS, connect_inbox, NULL);
}

static void purge(unsigned node, const struct queue *q)
{
	if (one_in(2))
		sim_unpark(scenario.sim, node, q->name, 0);
	else
		sim_purge_outcomes(scenario.sim, node, q->name);
}

static void define(unsigned node, const struct queue *q)
{
	definitions_change(q);
}

static void remove_queue(unsigned node, const struct queue *q)
{
	clients_remove_queue(q);
}

static const struct action {
	void (*run)(unsigned node, const struct queue *q);
	unsigned rarity; /* The action happens in one of this many steps. */
} actions[] = {
	{put_message, 2},
	{submit_job, 2},
	{submit_task, 2},
	{read_task, 4},
	{change_worker, 6},
	{cancel_job, 12},
	{cancel_task, 12},
	{retry_task, 4},
	{forget_task, 12},
	{purge, 30},
	{define, 30},
	{reconnect_inbox, 100},
	{remove_queue, 100},
};

static void step(void *unused)
{
	int node = world_serving_node(world_random_node());

	if (!mixed.loaded)
		return;
	for (unsigned i = 0; node >= 0 && i < RP_ARRAY_SIZE(actions); i++) {
		if (!(mixed.omitted_actions & 1u << i) && one_in(actions[i].rarity))
			actions[i].run((unsigned)node, draw_queue());
	}
	/* A long pause lets a queue become idle. */
	after(one_in(100) ? random_below(4 * SEC) : draw_ms() * MS / 16, step, NULL);
}

/* ---- Phases ---- */

void mixed_init(struct sim_hooks *hooks)
{
	mixed = (struct mixed){0};
	rp_list_init(&mixed.inbox.jobs);
	/* Some states arise only while another feature is absent. */
	for (unsigned i = 0; i < RP_ARRAY_SIZE(actions); i++)
		mixed.omitted_actions |= (uint32_t)one_in(8) << i;
	hooks->delivered = on_delivered;
	hooks->withdrawn = NULL;
	hooks->ended = on_ended;
	hooks->chunk = on_chunk;
	hooks->job_lost = on_job_lost;
	hooks->inbox_ended = on_inbox_ended;
	hooks->task_answered = on_task_answered;
}

void mixed_set_load(bool on)
{
	mixed.loaded = on;
	connect_inbox(NULL);
	step(NULL);
}

void mixed_finish_work(void)
{
	for (unsigned i = 0; i < WORKERS; i++) {
		disconnect_worker(&mixed.workers[i]);
		reconnect_worker(&mixed.workers[i]);
	}
}

uint64_t mixed_work_left(void)
{
	uint64_t sum = mixed.open_requests;
	struct rp_list *l;

	rp_list_foreach (l, &mixed.inbox.jobs)
		sum++;
	return sum;
}

void mixed_stop(void)
{
	mixed.stopped = true;
	for (unsigned i = 0; i < WORKERS; i++)
		disconnect_worker(&mixed.workers[i]);
	sim_session_close(&mixed.inbox.session);
}
