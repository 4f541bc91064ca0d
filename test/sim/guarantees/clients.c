/* SPDX-License-Identifier: Apache-2.0 */

/* The producers, the consumers, the workers and the requesters without an inbox. See clients.h. */

#include <stdio.h>

#include "checker.h"
#include "clients.h"
#include "definitions.h"
#include "workers.h"
#include "world.h"

#define TASKS_MAX (4 * MESSAGES_MAX)
/* The longest time for which a consumer keeps a message in the hope of a failure. */
#define LINGER_NS (8 * SEC)
/* The longest time from a failure to a late request. */
#define LATE_NS (30 * SEC)
#define LATE_POLL_NS (100 * MS)
#define STUCK_POLL_NS (100 * MS)
/* The further jobs that a scenario with sick workers submits. */
#define POOL_JOBS_MAX 300

/* A client that consumes from one queue. The client resumes whenever the connection ends. */
struct consumer {
	unsigned number, node;
	const struct queue *queue;
	const char *settings;
	bool stopped; /* The worker wants no further jobs. */
	uint8_t uuid[RP_UUID_BYTES];
	uint64_t handle;	/* 0 while the client is disconnected. */
	bool deaf;		/* The connection is breaking, so no event reaches the client. */
	uint32_t generation;	/* Increases when the client crashes and forgets all tasks. */
	int64_t revision;	/* The revision to resume from, or 0 to start afresh. */
	uint64_t closed_ns;	/* When the connection broke, or 0 once the client has resumed. */
	uint64_t away_until_ns; /* The client does not connect before this time. */
};

/* The work for one message. A task has at most one open request. The request's token is the address
 * of the task. */
struct task {
	enum {
		TASK_PUT,
		TASK_ACK,
		TASK_REQUEUE,
		TASK_RETURN,
		TASK_PARK,
		TASK_RESPOND,
		TASK_REMOVE,
		TASK_SETTLE_LATE,
		TASK_DONE
	} step;
	struct message *message;
	struct consumer *consumer;
	uint32_t generation;
	uint64_t id;
	bool revoked;
	uint32_t epoch;	 /* The epoch of a durable queue at the delivery. */
	uint64_t due_ns; /* When a task that lingers goes on at the latest. */
	/* The task goes on even if its consumer has lost the message. */
	bool is_late;
	enum rp_queue_command late_command; /* The open request of TASK_SETTLE_LATE. */

	uint32_t attempt;
	uint32_t confirmed; /* The number of chunks that the reply stream has. */
	uint32_t sent;	    /* The number after the last chunk of the open request. */
	uint32_t sent_max;  /* The stream cannot have more chunks than this. */
	bool gap;	    /* The open request skips a chunk. */
	uint32_t fails_at;  /* The chunk in whose place the worker reports an error. */
	bool is_fault;	    /* The worker marks that error as its own fault. */
	int64_t revision;   /* The event of the delivery. */
	struct handler handler;
};

static struct clients {
	struct consumer consumers[CONSUMERS_MAX];
	unsigned consumer_count, task_count;
	unsigned pool_jobs;
	uint64_t last_handle;
	bool loaded, divided, stopped;
	bool is_probing;
	/* The removal that is in progress, if `queue` is not NULL. */
	struct removal {
		struct task task;
		const struct queue *queue;
		unsigned node;
		uint64_t raft_index; /* The removal starts when the node has applied this index. */
	} removal;
} clients;

static struct task tasks[TASKS_MAX];

static struct task *task_new(struct task task)
{
	if (clients.task_count == TASKS_MAX) {
		checker_fail("G8: the consumers receive the same messages without end");
		return NULL;
	}
	tasks[clients.task_count] = task;
	return &tasks[clients.task_count++];
}

/* ---- Producers ---- */

static void put_at(struct task *t, unsigned node)
{
	struct message *m = t->message;
	char key[16];

	snprintf(key, sizeof(key), "%u", m->number);
	checker_on_put(m, node);
	sim_put_with(scenario.sim, node, m->queue->name, key,
		(struct rp_span){checker_value(m), m->length}, m->attributes, (uintptr_t)t);
}

static void put_again(void *ctx)
{
	int node = world_serving_node(world_random_node());

	if (node >= 0 && clients.loaded)
		put_at(ctx, (unsigned)node);
}

static void cancel(void *ctx)
{
	struct message *m = ctx;
	int node = world_serving_node(world_random_node());
	char key[16];

	if (node < 0 || !clients.loaded)
		return;
	snprintf(key, sizeof(key), "%u", m->number);
	checker_on_cancel(m);
	sim_cancel(scenario.sim, (unsigned)node, m->queue->name, key, 0);
}

static void submit_job(struct task *t, unsigned node)
{
	struct message *m = t->message;
	struct job_history history = {.has_inbox = !scenario.replies || one_in(2)};
	/* A job that is stuck must not simply run out of time. */
	struct sim_job job = {.queue = m->queue->name,
		.value = {checker_value(m), m->length},
		.ttl_ns = 1000 * SEC,
		.attributes = m->attributes};

	history.chunk_count = 1 + (uint32_t)random_below(one_in(4) ? CHUNKS_MAX : 4);
	history.chunk_bytes = one_in(60) ? VALUE_BYTES_MAX : 2 + (uint32_t)random_below(100);
	if (clients.loaded && one_in(20)) {
		job.ttl_ns = MS + random_below(SEC);
		history.may_fail = true;
	}
	if (scenario.has_sick_workers && clients.loaded) {
		history.is_poison = one_in(60);
		/* These deadlines reveal a hung worker, and make the dispatcher shed jobs. */
		if (one_in(4)) {
			job.ttl_ns = 50 * MS + random_below(3 * SEC);
			history.may_fail = true;
		}
	}
	snprintf(job.key, sizeof(job.key), "%u", m->number);
	if (history.has_inbox) {
		requesters_submit(m, &job, &history, clients.loaded && one_in(20));
		return;
	}
	checker_on_job(m, node, &history);
	sim_put_job(scenario.sim, node, &job, scenario.replies->name, (uintptr_t)t);
	if (one_in(20))
		after(random_below(200 * MS), cancel, m);
}

static bool has_backlog(const struct queue *q)
{
	return scenario.has_backlog && q->durability == RP_QUEUE_DISK && clients.loaded;
}

static void put_new(const struct queue *q, unsigned node, unsigned reserve)
{
	/* Every eighth seed has enough large messages that most faults hit a shared buffer. */
	bool has_many_large = has_backlog(q) || scenario.seed % 8 == 7;
	uint32_t length = (uint32_t)random_below(one_in(has_many_large ? 6 : 100) ? VALUE_BYTES_MAX
						 : one_in(has_backlog(q) ? 2 : 7) ? 4000
										  : 100);
	struct message *m;
	struct task *t;

	/* All probes must fit at once into the smallest quota. */
	if (clients.is_probing)
		length = RP_MIN(length, 4000u);
	q = q->content == CONTENT_REPLIES ? scenario.jobs : q;
	if (q == scenario.jobs && !requesters_are_connected())
		return;
	m = checker_new_message(q, length, reserve);
	t = m ? task_new((struct task){.step = TASK_PUT, .message = m}) : NULL;
	if (t && q == scenario.jobs)
		submit_job(t, node);
	else if (t)
		put_at(t, node);
}

/* Producers repeat a put only on a queue that is sure to keep its deduplication window. */
static void on_put_result(struct task *t, const struct sim_result *result)
{
	checker_on_put_result(t->message, result);
	if (result->status != RP_Q_OK && t->message->queue != scenario.jobs &&
		t->message->queue->durability != RP_QUEUE_MEMORY && !t->message->queue->changing &&
		!one_in(4))
		after(random_below(SEC), put_again, t);
}

static void put_some(void *unused)
{
	const struct queue *q = &scenario.queues[random_below(scenario.queue_count)];
	int node = world_serving_node(world_random_node());

	for (uint64_t i = 1 + random_below(has_backlog(q) && one_in(8) ? 24 : 3);
		i > 0 && node >= 0 && clients.loaded; i--)
		put_new(q, (unsigned)node, QUEUES_MAX * NODES_MAX);
}

static void produce(void *unused)
{
	if (!clients.loaded)
		return;
	put_some(NULL);
	if (has_raft())
		world_use_keys();
	after(random_below(one_in(2) ? 4 * MS : scenario.pause_ns), produce, NULL);
}

/* Keeps the sick workers busy, with bursts that exceed their slots. */
static void produce_jobs(void *unused)
{
	int node = world_serving_node(world_random_node());

	if (!clients.loaded || clients.pool_jobs >= POOL_JOBS_MAX)
		return;
	for (uint64_t i = 1 + random_below(one_in(4) ? 16 : 3); i > 0 && node >= 0; i--) {
		clients.pool_jobs++;
		put_new(scenario.jobs, (unsigned)node, QUEUES_MAX * NODES_MAX);
	}
	after(random_below(SEC), produce_jobs, NULL);
}

bool clients_fill_slots(void)
{
	int node = world_serving_node(world_random_node());

	if (!checker_has_space(workers_slots()))
		return false;
	clients.is_probing = true;
	for (unsigned i = 0; i < workers_slots() && node >= 0; i++)
		put_new(scenario.jobs, (unsigned)node, 0);
	clients.is_probing = false;
	return true;
}

void clients_set_load(bool on)
{
	clients.loaded = on;
	produce(NULL);
	if (!scenario.has_sick_workers)
		return;
	workers_set_load(on);
	produce_jobs(NULL);
}

void clients_burst(void)
{
	for (uint64_t i = 1 + random_below(4); i > 0; i--)
		after(random_below(6 * MS), put_some, NULL);
}

void clients_probe(void)
{
	clients.is_probing = true;
	for (unsigned i = 0; i < scenario.queue_count * NODES_MAX; i++) {
		if (world_is_up(i % NODES_MAX))
			put_new(&scenario.queues[i / NODES_MAX], i % NODES_MAX, 0);
	}
	clients.is_probing = false;
}

/* ---- Connections ---- */

/* Messages wait for their redelivery for up to a minute, and count as pending meanwhile. */
static const char *const group_settings[] = {
	";group=g;pending_max=16", ";group=g;pending_max=6", ";group=g"};

static const char *settings_of(const struct consumer *k)
{
	if (workers_settings(k->number))
		return workers_settings(k->number);
	return k->stopped ? ";prefetch=0" : k->settings;
}

static void connect_consumer(void *ctx)
{
	struct consumer *k = ctx;
	int node = world_serving_node(k->node);

	if (clients.stopped)
		return;
	if (node < 0 || now_ns() < k->away_until_ns) {
		after(50 * MS, connect_consumer, k);
		return;
	}
	NOTE("consumer %u of %s connects to node %d from revision %" PRId64, k->number,
		k->queue->name, node, k->revision);
	k->node = (unsigned)node;
	k->handle = ++clients.last_handle * CONSUMERS_MAX + k->number;
	sim_consumer_resume(scenario.sim, k->node, k->queue->name, k->uuid, k->handle, k->revision,
		settings_of(k));
	/* A failure can hide the resume from a dispatcher that has seen the disconnect. */
	if (k->closed_ns != 0 && !checker_is_calm_since(k->closed_ns))
		checker_on_consumer_lost(k->number);
	k->closed_ns = 0;
	workers_on_delay(k->number, now_ns());
	/* A consumer resumes even before the first event has arrived. */
	k->revision = RP_MAX(k->revision, 1);
}

static void consumer_add(const struct queue *q, const char *settings)
{
	struct consumer *k = &clients.consumers[clients.consumer_count];

	*k = (struct consumer){.number = clients.consumer_count++,
		.node = world_random_node(),
		.queue = q,
		.settings = settings};
	k->uuid[0] = (uint8_t)(k->number + 1);
	connect_consumer(k);
}

void clients_connect(void)
{
	static const char *const settings[] = {"", "", ";prefetch=3", ";prefetch=8"};

	for (const struct queue *q = scenario.queues; q < scenario.queues + scenario.queue_count;
		q++) {
		bool has_group = q->content == CONTENT_MESSAGES && one_in(4);

		if (q == scenario.jobs && scenario.has_sick_workers) {
			for (unsigned i = 0; i < q->consumers; i++) {
				workers_add(clients.consumer_count);
				consumer_add(q, "");
			}
			continue;
		}
		if (q->is_ordered) {
			for (unsigned i = 0; i < q->consumers; i++)
				consumer_add(q, ";group=g;pending_max=1");
			continue;
		}
		for (unsigned i = 0; i < q->consumers; i++)
			consumer_add(q, has_group ? group_settings[0]
					: q == scenario.replies
						? ""
						: settings[random_below(RP_ARRAY_SIZE(settings))]);
		/* A filter makes the dispatcher keep ready lists. */
		if (q != scenario.replies && one_in(4))
			consumer_add(q, q->content == CONTENT_MESSAGES && q->consumers > 1
						? ";match=1"
						: ";match=none");
	}
	requesters_connect();
}

/* A client needs longer to reconnect than a frame needs from one node to another. */
static void reconnect_soon(struct consumer *k)
{
	k->handle = 0;
	k->deaf = false;
	if (!one_in(3))
		k->node = world_random_node();
	after(50 * MS + random_below(200 * MS), connect_consumer, k);
}

static void disconnect(void *ctx)
{
	struct consumer *k = ctx;

	if (!k->deaf)
		return;
	NOTE("consumer %u disconnects", k->number);
	sim_consumer_close(scenario.sim, k->node, k->handle);
	k->closed_ns = now_ns();
	if (!checker_is_calm_since(now_ns()))
		checker_on_consumer_lost(k->number);
	reconnect_soon(k);
}

static void configure_consumer(unsigned number)
{
	const struct consumer *k = &clients.consumers[number];

	if (k->handle != 0)
		sim_consumer_configure(scenario.sim, k->node, k->handle, settings_of(k));
}

static void stall_consumer(unsigned number, uint64_t until_ns)
{
	const struct consumer *k = &clients.consumers[number];

	if (k->handle == 0)
		return;
	checker_on_consumer_stalled(number, until_ns);
	workers_on_delay(number, until_ns);
	sim_consumer_stall(scenario.sim, k->node, k->handle, until_ns);
}

static void break_connection(struct consumer *k)
{
	if (k->handle == 0 || k->deaf)
		return;
	k->deaf = true;
	after(random_below(10 * MS), disconnect, k);
}

static void crash_consumer(struct consumer *k)
{
	NOTE("consumer %u crashes", k->number);
	checker_on_consumer_lost(k->number);
	workers_on_crash(k->number);
	k->generation++;
	k->revision = 0;
	break_connection(k);
}

void clients_disturb(enum client_fault fault)
{
	struct consumer *k = &clients.consumers[random_below(clients.consumer_count)];

	if (scenario.jobs && one_in(3)) {
		requesters_disturb(fault);
		return;
	}
	if (k->handle == 0 || k->deaf)
		return;
	if (fault == CLIENT_STALLS)
		stall_consumer(k->number, now_ns() + random_below(8 * SEC));
	else if (fault == CLIENT_CRASHES && k->queue != scenario.replies)
		crash_consumer(k);
	else
		break_connection(k);
}

static void set_stopped(struct consumer *k, bool stopped)
{
	NOTE("consumer %u %s", k->number, stopped ? "stops" : "takes jobs again");
	k->stopped = stopped;
	checker_on_worker_stopped(k->number, stopped);
	sim_consumer_configure(scenario.sim, k->node, k->handle, settings_of(k));
}

bool clients_stop_worker(void)
{
	struct consumer *k = &clients.consumers[random_below(clients.consumer_count)];

	/* Only fixed settings can be replaced, and a filter must stay. */
	if (k->queue != scenario.jobs || k->stopped || !strstr(k->settings, "prefetch"))
		return false;
	set_stopped(k, true);
	return true;
}

void clients_change_group(const struct queue *q)
{
	const char *settings = group_settings[random_below(RP_ARRAY_SIZE(group_settings))];

	for (struct consumer *k = clients.consumers; k < clients.consumers + clients.consumer_count;
		k++) {
		if (k->queue != q || q->is_ordered || !strstr(k->settings, "group"))
			continue;
		NOTE("consumer %u gets the settings %s", k->number, settings);
		counts.group_changes++;
		k->settings = settings;
		sim_consumer_configure(scenario.sim, k->node, k->handle, settings);
	}
}

void clients_restart_workers(void)
{
	for (unsigned i = 0; i < clients.consumer_count; i++) {
		if (clients.consumers[i].stopped)
			set_stopped(&clients.consumers[i], false);
	}
}

void clients_leave_node(unsigned node)
{
	requesters_leave_node(node);
	for (struct consumer *k = clients.consumers; k < clients.consumers + clients.consumer_count;
		k++) {
		if (k->handle == 0 || k->node != node)
			continue;
		k->deaf = true;
		disconnect(k);
	}
}

void clients_set_divided(bool divided)
{
	clients.divided = divided;
}

void clients_stop(void)
{
	clients.stopped = true;
	requesters_stop();
	for (unsigned node = 0; node < NODES_MAX; node++)
		clients_leave_node(node);
}

static void on_ready(void *ctx, unsigned node, bool alone)
{
	clients.divided |= alone;
}

static void on_ended(void *ctx, unsigned node, uint64_t handle, enum sim_end reason)
{
	struct consumer *k = &clients.consumers[handle % CONSUMERS_MAX];

	if (k->handle != handle)
		return;
	checker_on_consumer_ended(k->number, reason);
	reconnect_soon(k);
}

/* ---- The removal of a queue ---- */

static void end_removal(bool succeeded)
{
	checker_on_removal_result(clients.removal.queue, clients.removal.node, succeeded);
	clients.removal.queue = NULL;
}

static void submit_removal(void *unused)
{
	struct removal *r = &clients.removal;

	if (world_is_up(r->node) &&
		(!definitions_are_known(r->node) || harness.nodes[r->node].applied < r->raft_index))
		after(5 * MS, submit_removal, NULL);
	else if (sim_remove(scenario.sim, r->node, r->queue->name, (uintptr_t)&r->task) != 0)
		end_removal(false);
}

/* As in `ringpostctl queue remove`, the node catches up, and the definition changes last. */
static void on_removal_result(enum rp_qstatus status)
{
	struct removal *r = &clients.removal;
	bool succeeded = status == RP_Q_OK || status == RP_Q_NOT_FOUND;

	NOTE("the removal of %s returns %s", r->queue->name, sim_status_name(status));
	if (succeeded)
		definitions_change(r->queue);
	end_removal(succeeded);
}

void clients_remove_queue(const struct queue *q)
{
	int node = world_serving_node(world_random_node());

	if (node < 0 || clients.removal.queue)
		return;
	clients.removal = (struct removal){{TASK_REMOVE}, q, (unsigned)node};
	clients.removal.raft_index = persist.applied;
	checker_on_removal(q, (unsigned)node);
	submit_removal(NULL);
}

/* ---- Consumers ---- */

/* Returns the node for a consumer's next request, or -1. */
static int node_for_request(const struct consumer *k)
{
	int node = world_serving_node(one_in(4) ? world_random_node() : k->node);

	if (!clients.divided || (k->queue->durability != RP_QUEUE_MEMORY && !k->queue->changing))
		return node;
	/* A client sends requests only to the cluster in which the client consumes. */
	return k->handle != 0 && node == (int)k->node ? node : -1;
}

static bool is_current(const struct task *t)
{
	return t->generation == t->consumer->generation && !t->revoked && !clients.stopped;
}

/* Sends the next chunks. A worker sometimes repeats a chunk, or skips a chunk by mistake. */
static void respond(struct task *t, unsigned node)
{
	struct message *m = t->message;
	uint32_t end = RP_MIN(m->job.chunk_count, t->fails_at + 1), first = t->confirmed;
	struct sim_response *response;

	t->gap = t->sent_max == first && t->fails_at == CHUNKS_MAX && first + 1 < end && one_in(30);
	first = t->gap ? first + 1 : first - (first > 0 && one_in(10));
	t->sent = RP_MAX(first, t->confirmed) + 1 + (uint32_t)random_below(3);
	t->sent = RP_MIN(t->sent, end);
	t->sent_max = RP_MAX(t->sent_max, t->sent);
	NOTE("message %u: consumer %u sends chunks %u to %u at node %u", m->number,
		t->consumer->number, first, t->sent - 1, node);
	response = sim_response_begin(t->id, first);
	for (uint32_t i = first; i < t->sent; i++) {
		if (i == t->fails_at) {
			checker_on_worker_error(m);
			if (t->is_fault)
				sim_response_add_fault(
					response, span_of(m->queue->name), WORKER_CODE);
			else
				sim_response_add(
					response, span_of(m->queue->name), true, WORKER_CODE);
		} else {
			sim_response_add(
				response, checker_chunk(m, t->attempt, i), i + 1 == end, NULL);
		}
	}
	/* The handler has returned by the time at which its last chunk is sent. */
	if (t->sent == end)
		handler_end(&t->handler);
	/* Only the worker's own node knows the delivery. */
	if (t->sent == end && node == t->consumer->node)
		sim_response_free_slot(response, t->attempt);
	sim_respond(scenario.sim, node, m->queue->name, t->consumer->uuid, response, (uintptr_t)t);
}

static void work(void *ctx);

static void on_chunks_result(struct task *t, const struct sim_result *result)
{
	enum rp_qstatus status = result->status;

	checker_on_chunks_result(t->message, result, t->gap);
	if (status == RP_Q_OK)
		t->confirmed = t->sent;
	else if (status == RP_Q_GAP)
		t->confirmed = t->sent_max = result->count;
	if (t->confirmed >= RP_MIN(t->message->job.chunk_count, t->fails_at + 1) ||
		status == RP_Q_NOT_LIVE || status == RP_Q_NOT_HOLDER || status == RP_Q_NOT_FOUND) {
		handler_end(&t->handler);
		return;
	}
	if (status == RP_Q_OK && clients.loaded && one_in(100))
		t->step = TASK_REQUEUE;
	after(status == RP_Q_OK || status == RP_Q_GAP
			? random_below(clients.loaded && one_in(4) ? scenario.work_ns / 10 : 3 * MS)
			: 10 * MS + random_below(SEC / 2),
		work, t);
}

/* Settles a message as a NATS client does. Such a request applies to whoever has the message. */
static void settle_late(struct task *t, unsigned node)
{
	static const enum rp_queue_command commands[] = {RP_QUEUE_ACK, RP_QUEUE_DISCARD,
		RP_QUEUE_EXTEND, RP_QUEUE_RETRY, RP_QUEUE_RETRY, RP_QUEUE_RETRY, RP_QUEUE_RETRY};
	uint32_t delay_ms = one_in(5) ? 0 : 1 + (uint32_t)random_below(8000);

	t->late_command = commands[random_below(RP_ARRAY_SIZE(commands))];
	NOTE("message %u: consumer %u sends the late command %d with a delay of %u ms at node %u",
		t->message->number, t->consumer->number, t->late_command, delay_ms, node);
	if (t->late_command == RP_QUEUE_RETRY)
		checker_on_requeue(t->message, t->consumer->number);
	else if (t->late_command != RP_QUEUE_EXTEND)
		checker_on_ack(t->message);
	sim_settle_late(scenario.sim, node, t->consumer->queue->name, t->late_command, t->id,
		delay_ms, (uintptr_t)t);
}

static void on_late_result(struct task *t, const struct sim_result *result)
{
	bool succeeded = result->status == RP_Q_OK;
	bool is_settled = succeeded && t->late_command != RP_QUEUE_EXTEND;

	NOTE("message %u: the late command returns %s", t->message->number,
		sim_status_name(result->status));
	if (t->late_command == RP_QUEUE_ACK || t->late_command == RP_QUEUE_DISCARD)
		checker_on_ack_result(t->message, result, false);
	counts.late_acks += result->deleted;
	counts.late_retries += succeeded && t->late_command == RP_QUEUE_RETRY;
	counts.late_extensions += succeeded && t->late_command == RP_QUEUE_EXTEND;
	if (is_settled || result->status == RP_Q_NOT_FOUND)
		t->step = TASK_DONE;
	else
		after(10 * MS + random_below(SEC / 2), work, t);
}

static void work(void *ctx)
{
	struct task *t = ctx;
	const struct consumer *k = t->consumer;
	int node = node_for_request(k);

	if (t->is_late ? clients.stopped : !is_current(t))
		return;
	if (node < 0) {
		after(100 * MS, work, t);
	} else if (t->step == TASK_RETURN) {
		sim_return(scenario.sim, (unsigned)node, k->queue->name, t->id, k->uuid,
			t->revision, (uintptr_t)t);
	} else if (workers_is_stuck(k->number)) {
		after(STUCK_POLL_NS, work, t);
	} else if (t->message->job.is_poison) {
		crash_consumer(t->consumer);
	} else if (t->step == TASK_SETTLE_LATE) {
		settle_late(t, (unsigned)node);
	} else if (t->step == TASK_RESPOND) {
		respond(t, (unsigned)node);
	} else if (t->step == TASK_ACK) {
		NOTE("message %u: consumer %u acks at node %d", t->message->number, k->number,
			node);
		checker_on_ack(t->message);
		sim_ack(scenario.sim, (unsigned)node, k->queue->name, t->id, k->uuid, (uintptr_t)t);
	} else if (t->step == TASK_PARK ||
		   (k->queue != scenario.jobs && !t->message->park_sent && one_in(4))) {
		t->step = TASK_PARK;
		checker_on_park(t->message, k->number);
		sim_park(
			scenario.sim, (unsigned)node, k->queue->name, t->id, k->uuid, (uintptr_t)t);
	} else {
		handler_end(&t->handler);
		checker_on_requeue(t->message, k->number);
		sim_requeue(scenario.sim, (unsigned)node, k->queue->name, t->id, k->uuid,
			one_in(3) ? 0
				  : 1 + (uint32_t)random_below(has_backlog(k->queue) ? 12000 : 500),
			(uintptr_t)t);
	}
}

static uint32_t epoch_of(const struct queue *q)
{
	return has_raft() ? persist_record(q->name)->epoch : 0;
}

/* Returns true during a failure, and during all but the end of the recovery. */
static bool is_failing(void)
{
	return !checker_is_calm_since(now_ns() + 2 * SEC);
}

/* Keeps the consumers of a queue away, so that a late request finds its message waiting. */
static void keep_consumers_away(void *ctx)
{
	struct task *t = ctx;

	if (t->step == TASK_DONE || !is_failing())
		return;
	for (struct consumer *k = clients.consumers; k < clients.consumers + clients.consumer_count;
		k++) {
		if (k->queue != t->consumer->queue)
			continue;
		k->away_until_ns = now_ns() + 2 * LATE_POLL_NS;
		if (k->handle == 0)
			continue;
		k->deaf = true;
		disconnect(k);
	}
	after(LATE_POLL_NS, keep_consumers_away, t);
}

/* Sends a late request when a durable queue has a new dispatcher, or else at the task's time. */
static void await_failover(void *ctx)
{
	struct task *t = ctx;

	if (clients.loaded && now_ns() < t->due_ns && epoch_of(t->consumer->queue) == t->epoch)
		after(LATE_POLL_NS, await_failover, t);
	else
		work(t);
}

/*
 * Keeps a message until any failure begins or the consumer loses the message, and settles the
 * message some time later. Most tasks then act as a NATS client, and the others as an etcd client.
 */
static void linger(void *ctx)
{
	struct task *t = ctx;

	if (!is_failing() && is_current(t)) {
		if (clients.loaded && now_ns() < t->due_ns)
			after(LATE_POLL_NS, linger, t);
		else
			work(t);
		return;
	}
	t->is_late = true;
	t->step = !one_in(5) ? TASK_SETTLE_LATE : one_in(2) ? TASK_ACK : TASK_REQUEUE;
	t->due_ns = now_ns() + random_below(LATE_NS);
	checker_on_late(t->message);
	if (!one_in(4))
		keep_consumers_away(t);
	await_failover(t);
}

static void unpark(void *ctx)
{
	struct task *t = ctx;
	int node = world_serving_node(world_random_node());

	if (node < 0 || !clients.loaded)
		return;
	checker_on_unpark(t->message);
	sim_unpark(scenario.sim, (unsigned)node, t->message->queue->name, t->id);
}

void clients_unpark_all(void)
{
	for (const struct queue *q = scenario.queues; q < scenario.queues + scenario.queue_count;
		q++) {
		for (unsigned node = 0; node < NODES_MAX; node++) {
			struct rp_queue_info info;

			if (!world_is_up(node) ||
				!rp_queue_info(world_engine(node, q), span_of(q->name), &info) ||
				info.parked == 0)
				continue;
			checker_on_unpark(NULL);
			sim_unpark(scenario.sim, node, q->name, 0);
		}
	}
}

static void on_answered(void *ctx, unsigned node, uint64_t token, const struct sim_result *result)
{
	struct task *t = (struct task *)(uintptr_t)token;
	enum rp_qstatus status = result->status;

	if (!t)
		return;
	if (t->step == TASK_PUT) {
		on_put_result(t, result);
		return;
	}
	if (t->step == TASK_RESPOND) {
		on_chunks_result(t, result);
		return;
	}
	if (t->step == TASK_REMOVE) {
		on_removal_result(status);
		return;
	}
	if (t->step == TASK_SETTLE_LATE) {
		on_late_result(t, result);
		return;
	}
	if (t->step == TASK_REQUEUE && status == RP_Q_OK)
		checker_on_requeued(t->message);
	if (t->step == TASK_ACK)
		checker_on_ack_result(t->message, result, is_current(t));
	if (t->step == TASK_PARK && status == RP_Q_OK) {
		checker_on_parked(t->message);
		after(random_below(60 * SEC), unpark, t);
	}
	/* With RP_Q_EXISTS, a return has found a later delivery. */
	if (status == RP_Q_OK || status == RP_Q_NOT_HOLDER || status == RP_Q_NOT_FOUND ||
		status == RP_Q_EXISTS)
		t->step = TASK_DONE;
	else
		after(10 * MS + random_below(SEC), work, t);
}

/* Returns the consumer that receives an event, or NULL if the event is lost. */
static struct consumer *on_event(uint64_t handle, int64_t revision)
{
	struct consumer *k = &clients.consumers[handle % CONSUMERS_MAX];

	if (k->handle != handle || k->deaf)
		return NULL;
	if (revision % 2 != 0 || revision < k->revision)
		checker_fail("G3: consumer %u has received revision %" PRId64 " after %" PRId64,
			k->number, revision, k->revision - 1);
	k->revision = revision + 1;
	return k;
}

/* Begins a job at a worker of workers.h, whose slots and sickness decide what the task does. */
static void begin_pool_job(struct task *t, const struct sim_delivery *d)
{
	unsigned number = t->consumer->number;
	enum sickness sickness = workers_sickness(number);
	uint64_t run_ns = random_below(clients.loaded ? 100 * MS : 5 * MS);
	bool has_begun;

	workers_on_event(number, d->revision, /* is_revocation= */ false);
	has_begun = handler_begin(&t->handler, number, t->message, d);
	if (!has_begun) {
		checker_on_return(t->message);
		t->step = TASK_RETURN;
		t->revision = d->revision;
		run_ns = 0;
	} else if (sickness == SICKNESS_FAILING) {
		t->step = one_in(3) ? TASK_REQUEUE : TASK_RESPOND;
		t->fails_at = 0;
		t->is_fault = true;
		run_ns = 0;
	} else if (sickness == SICKNESS_SLOW) {
		run_ns *= 30;
	}
	after(run_ns, work, t);
}

static void on_delivered(void *ctx, unsigned node, uint64_t handle, const struct sim_delivery *d)
{
	struct consumer *k = on_event(handle, d->revision);
	struct message *m;
	struct task *t;

	if (k && d->is_chunk)
		checker_on_chunk(d);
	if (!k || d->is_chunk || !(m = checker_on_delivery(k->queue, k->number, node, d)))
		return;
	t = task_new((struct task){.step = clients.loaded && one_in(has_backlog(k->queue) ? 2 : 30)
						   ? TASK_REQUEUE
					   : k->queue == scenario.jobs ? TASK_RESPOND
								       : TASK_ACK,
		.message = m,
		.consumer = k,
		.generation = k->generation,
		.id = d->message_id,
		.attempt = d->attempt,
		.fails_at = clients.loaded && one_in(10) ? (uint32_t)random_below(4) : CHUNKS_MAX});
	if (!t)
		return;
	if (workers_settings(k->number)) {
		begin_pool_job(t, d);
		return;
	}
	if (scenario.settles_late && clients.loaded && k->queue->content == CONTENT_MESSAGES &&
		one_in(2)) {
		t->epoch = epoch_of(k->queue);
		t->due_ns = now_ns() + random_below(LINGER_NS);
		after(MS, linger, t);
		return;
	}
	/* Some acks are slow, so that faults hit unacked messages. */
	after(random_below(clients.loaded && one_in(k->queue == scenario.jobs ? 10 : 3)
				   ? scenario.work_ns
				   : 5 * MS),
		work, t);
}

static void on_withdrawn(void *ctx, unsigned node, uint64_t handle, uint64_t id, int64_t revision)
{
	const struct consumer *k = on_event(handle, revision);

	if (!k)
		return;
	for (struct task *t = tasks; id != 0 && t < tasks + clients.task_count; t++) {
		if (t->consumer != k || t->id != id)
			continue;
		t->revoked = true;
		handler_revoke(&t->handler);
	}
	workers_on_event(k->number, revision, /* is_revocation= */ true);
}

struct sim_hooks clients_init(void)
{
	struct sim_hooks hooks = {.answered = on_answered,
		.delivered = on_delivered,
		.withdrawn = on_withdrawn,
		.ended = on_ended,
		.ready = on_ready};

	clients = (struct clients){0};
	requesters_init(&hooks);
	workers_init(&(struct worker_ops){configure_consumer, stall_consumer});
	return hooks;
}
