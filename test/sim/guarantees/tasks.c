/* SPDX-License-Identifier: Apache-2.0 */

/* The submitters and the readers of tasks. See tasks.h. */

#include <stdio.h>

#include "outcomes.h"
#include "tasks.h"
#include "world.h"

/* A task has at most this many clients, and the bursts use what the other tasks leave. */
#define CLIENTS_PER_TASK 8
#define CLIENTS_MAX (2 * CLIENTS_PER_TASK * MESSAGES_MAX)
#define BURST_CLIENTS_MAX (CLIENTS_PER_TASK * MESSAGES_MAX)
/* The operator waits this long for the last tasks, which may need the space of the outcomes. */
#define PURGE_AFTER_NS (15 * SEC)
/* No outcome takes more memory besides its encoding. */
#define OUTCOME_INDEX_BYTES 128
#define FILLING_TASKS 24

enum role {
	ROLE_SUBMITTER,
	ROLE_READER,
	ROLE_CANCELLER,
	ROLE_RETRIER, /* A waiter that has seen a failure. */
	ROLE_FORGETTER,
	ROLE_STRANGER,
	ROLE_WAITER,	  /* Waits until the task has ended. */
	ROLE_LAST_READER, /* Reads the task after the faults, and then waits as a last waiter. */
	ROLE_LAST_WAITER,
	ROLE_COUNT
};

/* A client of one task. A client has at most one open request, whose token is its address. */
struct client {
	enum role role;
	struct message *message;
	struct rp_task_fields fields; /* For a submitter. */
	struct reading reading;
};

static struct tasks {
	bool loaded;
	unsigned client_count, task_count;
	unsigned open_requests;
	unsigned active[ROLE_COUNT]; /* The clients that have not finished. */
	unsigned last_read;	     /* The tasks from this index on have had no last reader. */
	uint64_t purge_ns;
} tasks;

static struct client clients[CLIENTS_MAX];
static struct message *messages[MESSAGES_MAX];

static bool is_last(const struct client *c)
{
	return c->role == ROLE_LAST_READER || c->role == ROLE_LAST_WAITER;
}

static void set_role(struct client *c, enum role role)
{
	tasks.active[c->role]--;
	tasks.active[role]++;
	c->role = role;
}

static void finish(struct client *c)
{
	tasks.active[c->role]--;
}

static enum rp_queue_command draw_command(enum role role)
{
	static const enum rp_queue_command all[] = {
		RP_QUEUE_TASK_GET, RP_QUEUE_TASK_CANCEL, RP_QUEUE_TASK_RETRY, RP_QUEUE_TASK_FORGET};

	if (role == ROLE_STRANGER)
		return all[random_below(RP_ARRAY_SIZE(all))];
	if (role == ROLE_CANCELLER)
		return RP_QUEUE_TASK_CANCEL;
	if (role == ROLE_RETRIER)
		return RP_QUEUE_TASK_RETRY;
	return role == ROLE_FORGETTER ? RP_QUEUE_TASK_FORGET : RP_QUEUE_TASK_GET;
}

static void draw_reading(struct client *c, unsigned node)
{
	struct reading *r = &c->reading;

	*r = (struct reading){.node = node, .asked_ns = now_ns()};
	r->is_stranger = c->role == ROLE_STRANGER;
	r->type = draw_command(c->role);
	r->wants_result = r->type == RP_QUEUE_TASK_GET && (is_last(c) || !one_in(4));
	if (c->role == ROLE_WAITER || c->role == ROLE_LAST_WAITER)
		r->wait_ms = one_in(3) ? 1 + (uint32_t)random_below(2000) : RP_TASK_WAIT_MS_MAX;
}

static void ask_at(struct client *c, unsigned node)
{
	struct message *m = c->message;
	struct sim_task_request request = {.queue = m->queue->name, .user = "submitter"};

	snprintf(request.id, sizeof(request.id), "%u", m->number);
	if (c->role == ROLE_SUBMITTER) {
		request.type = RP_QUEUE_TASK_SUBMIT;
		request.fields = (struct rp_fields){.attributes = m->attributes, .task = c->fields};
		request.value = (struct rp_span){checker_value(m), m->length};
		checker_on_put(m, node);
	} else {
		draw_reading(c, node);
		request.type = c->reading.type;
		request.wait_ms = c->reading.wait_ms;
		request.wants = c->reading.wants_result ? RP_TASK_WANT_RESULT : 0;
		request.reads_all = c->role != ROLE_STRANGER && one_in(4);
		if (request.reads_all || c->role == ROLE_STRANGER)
			request.user = "other";
		outcomes_on_reading(m, &c->reading);
	}
	tasks.open_requests++;
	sim_ask_task(scenario.sim, node, &request, (uintptr_t)c);
}

static bool has_given_up(const struct client *c)
{
	/* After a removal, a further submission would create a second task. */
	if (c->role == ROLE_SUBMITTER && c->message->meets_removal)
		return true;
	return !tasks.loaded && !is_last(c);
}

static void ask(void *client)
{
	struct client *c = client;
	int node = world_serving_node(world_random_node());

	if (has_given_up(c))
		finish(c);
	else if (node < 0)
		after(200 * MS, ask, c);
	else
		ask_at(c, (unsigned)node);
}

/* Returns a time of up to 26 s. Each order of magnitude is about equally likely. */
static uint64_t random_delay_ns(void)
{
	return random_below(100 * RP_NS_PER_US << random_below(19));
}

static struct client *client_new(enum role role, struct message *m)
{
	struct client *c = &clients[tasks.client_count++];

	*c = (struct client){role, m};
	tasks.active[role]++;
	return c;
}

static void start_soon(enum role role, struct message *m)
{
	after(random_delay_ns(), ask, client_new(role, m));
}

static bool submits_again(const struct client *c, enum rp_qstatus status)
{
	/* After the expiry of the outcome, a submission would create a second task. */
	if (c->fields.keep_ms != LONG_KEEP_MS)
		return false;
	return status == RP_Q_OK ? one_in(4) : !one_in(4);
}

static void on_submitted(struct client *c, const struct sim_result *result)
{
	bool was_confirmed = c->message->confirmed;

	outcomes_on_submitted(c->message, result);
	if (c->message->confirmed && !was_confirmed && !one_in(3))
		after(0, ask, client_new(ROLE_WAITER, c->message));
	if (submits_again(c, result->status))
		after(result->status == RP_Q_OK ? random_delay_ns() : random_below(SEC), ask, c);
	else
		finish(c);
}

static void on_answered(void *ctx, uint64_t token, const struct sim_result *result)
{
	struct client *c = (struct client *)(uintptr_t)token;
	enum rp_qstatus status = result->status;
	bool has_failed = status == RP_Q_OK && result->report.state == RP_TASK_FAILED;
	bool is_unfinished = status == RP_Q_OK && !rp_task_is_finished(result->report.state);

	tasks.open_requests--;
	if (c->role == ROLE_SUBMITTER) {
		on_submitted(c, result);
		return;
	}
	outcomes_on_answer(c->message, &c->reading, result);
	if (has_failed && c->role == ROLE_WAITER && one_in(3)) {
		set_role(c, ROLE_RETRIER);
		after(random_delay_ns(), ask, c);
		return;
	}
	if (is_unfinished && c->role == ROLE_RETRIER)
		set_role(c, ROLE_WAITER);
	if (is_unfinished && c->role == ROLE_LAST_READER)
		set_role(c, ROLE_LAST_WAITER);
	if (status != RP_Q_OK && status != RP_Q_NOT_FOUND && status != RP_Q_DENIED)
		after(10 * MS + random_below(2 * SEC), ask, c);
	else if (is_unfinished && (c->role == ROLE_WAITER || c->role == ROLE_LAST_WAITER))
		after(0, ask, c);
	else
		finish(c);
}

void tasks_init(struct sim_hooks *hooks)
{
	tasks = (struct tasks){0};
	hooks->task_answered = on_answered;
}

void tasks_set_load(bool on)
{
	tasks.loaded = on;
}

static struct rp_task_fields draw_fields(void)
{
	static const uint32_t limits[] = {0, 100, 100, 4000, 4000, 4000, VALUE_BYTES_MAX};
	struct rp_task_fields fields = {MANY_ATTEMPTS, .max_bytes = 4000, .keep_ms = LONG_KEEP_MS};

	/* A task without load is a probe, which must succeed. */
	if (!tasks.loaded)
		return fields;
	fields.max_bytes = limits[random_below(RP_ARRAY_SIZE(limits))];
	if (one_in(2))
		fields.attempts = 1 + (uint16_t)random_below(3);
	if (one_in(3))
		fields.keep_ms = RP_TASK_KEEP_MS_MIN + random_below(10000);
	return fields;
}

void tasks_submit(struct message *m, unsigned node)
{
	struct client *submitter = client_new(ROLE_SUBMITTER, m);

	messages[tasks.task_count++] = m;
	submitter->fields = draw_fields();
	outcomes_on_task(m, &submitter->fields);
	ask_at(submitter, node);
	if (!tasks.loaded)
		return;
	for (uint64_t i = random_below(3); i > 0; i--)
		start_soon(ROLE_READER, m);
	if (one_in(4))
		start_soon(ROLE_WAITER, m);
	if (one_in(6))
		start_soon(ROLE_CANCELLER, m);
	/* No submitter repeats such a task, and so creates a second one. */
	if (submitter->fields.keep_ms != LONG_KEEP_MS && one_in(3))
		start_soon(ROLE_FORGETTER, m);
	if (one_in(15))
		start_soon(ROLE_STRANGER, m);
}

void tasks_fill_quota(void)
{
	int node = world_serving_node(world_random_node());

	if (scenario.quota_bytes == 0 || node < 0)
		return;
	for (unsigned i = 0; i < scenario.queue_count * FILLING_TASKS; i++) {
		const struct queue *q = &scenario.queues[i / FILLING_TASKS];
		uint32_t bytes = (uint32_t)(scenario.quota_bytes * 3 / 2 / FILLING_TASKS);
		struct message *m;

		if (!q->has_tasks)
			continue;
		m = checker_new_message(q, bytes, QUEUES_MAX * NODES_MAX);
		if (m)
			tasks_submit(m, (unsigned)node);
	}
}

void tasks_burst(void)
{
	if (tasks.task_count == 0 || tasks.client_count >= BURST_CLIENTS_MAX)
		return;
	for (uint64_t i = random_below(4); i > 0; i--) {
		struct message *m = messages[random_below(tasks.task_count)];

		after(random_below(6 * MS), ask, client_new(ROLE_READER, m));
	}
}

/* Returns the number of outcomes that a node keeps as the dispatcher of a queue. */
static uint32_t kept_outcomes(unsigned node, const struct queue *q)
{
	struct rp_queue_info info = {0};

	if (q->has_tasks && world_is_up(node))
		rp_queue_info(world_engine(node, q), span_of(q->name), &info);
	return info.tasks[RP_TASK_SUCCEEDED] + info.tasks[RP_TASK_FAILED] +
	       info.tasks[RP_TASK_CANCELLED];
}

bool tasks_may_lack_space(void)
{
	const struct sim_options *o = &scenario.options;
	uint64_t memory_bytes = o->tight_nodes ? o->tight_memory_bytes : o->memory_bytes;
	uint64_t bytes = 0;

	for (unsigned i = 0; i < scenario.queue_count * NODES_MAX; i++) {
		const struct queue *q = &scenario.queues[i / NODES_MAX];
		uint64_t count = kept_outcomes(i % NODES_MAX, q);
		struct rp_queue_info info = {0};

		if (count > 0)
			rp_queue_info(world_engine(i % NODES_MAX, q), span_of(q->name), &info);
		bytes += info.kept_bytes + count * OUTCOME_INDEX_BYTES;
	}
	if (scenario.quota_bytes > 0 && bytes > scenario.quota_bytes / 4)
		return true;
	return bytes > memory_bytes / 64;
}

/* Every task must end without the operator, even if waiting tasks have filled the quota. */
static bool may_purge(void)
{
	if (tasks.last_read < tasks.task_count || tasks.active[ROLE_LAST_READER] > 0)
		return false;
	if (tasks.active[ROLE_LAST_WAITER] == 0)
		return true;
	return now_ns() >= tasks.purge_ns && tasks_may_lack_space();
}

void tasks_wind_down(void)
{
	while (tasks.last_read < tasks.task_count && !messages[tasks.last_read]->put_open) {
		ask(client_new(ROLE_LAST_READER, messages[tasks.last_read]));
		tasks.last_read++;
		tasks.purge_ns = now_ns() + PURGE_AFTER_NS;
	}
	for (unsigned i = 0; may_purge() && i < scenario.queue_count * NODES_MAX; i++) {
		const struct queue *q = &scenario.queues[i / NODES_MAX];

		if (kept_outcomes(i % NODES_MAX, q) == 0)
			continue;
		outcomes_on_purge(q);
		sim_purge_outcomes(scenario.sim, i % NODES_MAX, q->name);
	}
}

uint64_t tasks_work_left(void)
{
	uint64_t sum = tasks.open_requests + (tasks.task_count - tasks.last_read);

	sum += tasks.active[ROLE_LAST_READER] + tasks.active[ROLE_LAST_WAITER];
	for (unsigned i = 0; i < scenario.queue_count * NODES_MAX; i++)
		sum += kept_outcomes(i % NODES_MAX, &scenario.queues[i / NODES_MAX]);
	return sum;
}
