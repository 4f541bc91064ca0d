/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The producers, consumers, requesters and workers of sim_cluster, and the checks of the events
 * that these clients see. The clients behave as docs/reference/guarantees.md asks: a consumer
 * resumes from its last revision, and repeats an ack whose outcome is unknown.
 */

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "sim_cluster.h"

#define MS RP_NS_PER_MS
#define VALUE_BYTES_MAX 60000
#define OUTPUTS 3
#define OUTPUT_PREFIX "{\"part\":"

#define TRACE(r, i, format, ...)                                                 \
	do {                                                                     \
		if ((i) == (r)->trace)                                           \
			run_log((r), "message %u: " format, (i), ##__VA_ARGS__); \
	} while (0)

int clients_pick_node(struct run *r, unsigned preferred)
{
	for (unsigned i = 0; i < r->nodes; i++) {
		if (sim_is_serving(r->sim, (preferred + i) % r->nodes))
			return (int)((preferred + i) % r->nodes);
	}
	return -1;
}

/* Returns true if every guarantee applies to a message, because no failure has touched its life. */
static bool is_strict(const struct run *r, const struct message *m)
{
	return run_is_calm_since(r, m->put_ns);
}

/* ---- Producers ---- */

bool clients_put(struct run *r, unsigned queue, unsigned node)
{
	static char value[VALUE_BYTES_MAX];
	unsigned i = r->message_count;
	struct message *m = &r->messages[i];
	char name[16], key[16];

	if (i >= (r->faults_ended ? MESSAGES_MAX : MESSAGES_MAX - QUEUES * SIM_NODES_MAX))
		return false;
	*m = (struct message){.queue = queue, .node = node, .put_ns = sim_now(r->sim)};
	if (queue == JOB_QUEUE) {
		m->length = (uint32_t)snprintf(value, sizeof(value),
			"{\"v\":1,\"ttl_ms\":%u,\"reply_to\":\"q%u\"}", JOB_TTL_MS, REPLY_QUEUE);
	} else {
		m->length = (uint32_t)run_random(r, run_random(r, 100) == 0 ? sizeof(value) : 100);
		memset(value, (int)('a' + i % 26), m->length);
	}
	run_queue_name(queue, name);
	snprintf(key, sizeof(key), "m%u", i);
	TRACE(r, i, "put on %s at node %u", name, node);
	if (sim_put(r->sim, node, name, key, value, m->length, token_of(ACTION_PUT, i)) != 0)
		return false;
	r->message_count++;
	return true;
}

static void on_put_result(struct run *r, unsigned i, enum rp_qstatus status)
{
	struct message *m = &r->messages[i];

	TRACE(r, i, "put answered %s", rp_qstatus_name(status));
	m->put = status == RP_Q_OK	      ? PUT_CONFIRMED
		 : status == RP_Q_UNREACHABLE ? PUT_UNKNOWN
					      : PUT_REFUSED;
	if (m->put == PUT_REFUSED && m->attempt > 0)
		fail(r, "G1: message %u was delivered, but its put was refused", i);
	if (m->put == PUT_UNKNOWN && is_strict(r, m))
		fail(r, "G3: the put of message %u has an unknown outcome without a failure", i);
}

/* ---- Connections ---- */

static bool exists(unsigned k)
{
	return k % 3 == 0 || (k / 3 >= SINGLE_QUEUES && k / 3 != REPLY_QUEUE);
}

/* Notes that the dispatcher may take a consumer for dead, and give its messages to others. */
static void release_messages(struct run *r, unsigned k)
{
	for (unsigned i = 0; i < r->message_count; i++)
		r->messages[i].released |=
			r->messages[i].attempt > 0 && r->messages[i].consumer == k;
}

void clients_open(struct run *r, unsigned k)
{
	struct consumer *c = &r->consumers[k];
	int node = clients_pick_node(r, c->node);
	char name[16];

	if (c->handle != 0 || !exists(k))
		return;
	run_queue_name(c->queue, name);
	c->handle = ++r->handles << 16 | k;
	if (node < 0 || sim_consumer_resume(
				r->sim, (unsigned)node, name, c->uuid, c->handle, c->revision)) {
		c->handle = 0;
		run_schedule(r, 100 * MS, ACTION_OPEN, k);
		return;
	}
	/* A failure that began after the disconnect can hide the resume too. */
	if (c->closed_ns != 0 && !run_is_calm_since(r, c->closed_ns))
		release_messages(r, k);
	c->closed_ns = 0;
	c->node = (unsigned)node;
	if (r->handles > CONSUMERS_MAX)
		run_log(r, "consumer %u of q%u connects to node %d from %" PRId64, k, c->queue,
			node, c->revision);
	c->revision = RP_MAX(c->revision, 1);
}

void clients_start(struct run *r)
{
	for (unsigned k = 0; k < CONSUMERS_MAX; k++) {
		struct consumer *c = &r->consumers[k];

		c->queue = k / 3;
		c->node = (unsigned)run_random(r, r->nodes);
		for (unsigned b = 0; b < RP_UUID_BYTES; b++)
			c->uuid[b] = (uint8_t)run_random(r, 256);
		memset(c->last_first, 0xff, sizeof(c->last_first));
		clients_open(r, k);
	}
}

static void reconnect_soon(struct run *r, unsigned k, bool elsewhere)
{
	r->consumers[k].handle = 0;
	r->consumers[k].node += elsewhere;
	run_schedule(r, 50 * MS + run_random(r, 200 * MS), ACTION_OPEN, k);
}

void clients_disconnect(struct run *r, unsigned k, bool crash)
{
	struct consumer *c = &r->consumers[k];

	if (c->handle == 0)
		return;
	sim_consumer_close(r->sim, c->node, c->handle);
	c->closed_ns = sim_now(r->sim);
	/* A failure can hide the resume from a dispatcher that has seen the disconnect. */
	if (crash || !run_is_calm_since(r, sim_now(r->sim)))
		release_messages(r, k);
	if (crash && c->queue != REPLY_QUEUE) {
		c->generation++;
		c->revision = 0;
	}
	reconnect_soon(r, k, run_random(r, 2));
}

static void on_task_result(struct run *r, unsigned i, const struct rp_result *result);

void clients_leave_node(struct run *r, unsigned node)
{
	for (unsigned k = 0; k < CONSUMERS_MAX; k++) {
		if (r->consumers[k].node == node)
			clients_disconnect(r, k, false);
	}
	for (unsigned i = 0; sim_is_down(r->sim, node) && i < r->message_count; i++) {
		if (r->messages[i].node == node && r->messages[i].put == PUT_PENDING)
			on_put_result(r, i, RP_Q_UNREACHABLE);
	}
	for (unsigned i = 0; sim_is_down(r->sim, node) && i < r->task_count; i++) {
		if (r->tasks[i].node == (int)node)
			on_task_result(r, i, &(struct rp_result){.status = RP_Q_UNREACHABLE});
	}
}

static void on_ended(void *ctx, unsigned node, uint64_t handle, const char *reason)
{
	struct run *r = ctx;
	unsigned k = (unsigned)(handle & 0xffff);

	if (r->consumers[k].handle != handle)
		return;
	run_log(r, "consumer %u at node %u was disconnected: %s", k, node, reason);
	if (strcmp(reason, RP_BROKER_TEXT_DRAINING) != 0 && run_is_calm_since(r, sim_now(r->sim)))
		fail(r, "G3: consumer %u was disconnected without a failure: %s", k, reason);
	reconnect_soon(r, k, true);
}

/* ---- Tasks ---- */

void clients_work(struct run *r, unsigned i)
{
	struct task *t = &r->tasks[i];
	const struct consumer *c = &r->consumers[t->consumer];
	int node = clients_pick_node(
		r, run_random(r, 5) == 0 ? (unsigned)run_random(r, r->nodes) : c->node);
	struct rp_request request = {.type = RP_REQUEST_ACK, .message_id = t->id};
	char name[16], key[16], value[48];

	if (t->done || t->generation != c->generation)
		return;
	/* A client sends its requests only to the cluster in which it watches. */
	if (r->divided)
		node = c->handle != 0 ? (int)c->node : -1;
	run_queue_name(c->queue, name);
	memcpy(request.uuid, c->uuid, RP_UUID_BYTES);
	if (t->giving_up) {
		request.type = run_random(r, 2) ? RP_REQUEST_REJECT : RP_REQUEST_RETRY;
		request.delay_ms = (uint32_t)run_random(r, 500);
		r->messages[t->message].released |= r->messages[t->message].consumer == t->consumer;
	} else if (c->queue == JOB_QUEUE) {
		run_queue_name(REPLY_QUEUE, name);
		request.type = RP_REQUEST_JOB_OUTPUT;
		request.key = (struct rp_span){
			(uint8_t *)key, (size_t)snprintf(key, sizeof(key), "m%u", t->message)};
		request.value = (struct rp_span){(uint8_t *)value,
			(size_t)snprintf(value, sizeof(value), OUTPUT_PREFIX "%u,\"final\":%s}",
				t->outputs, t->outputs + 1 == OUTPUTS ? "true" : "false")};
	}
	t->node = node;
	if (node < 0 ||
		sim_submit(r->sim, (unsigned)node, name, &request, token_of(ACTION_WORK, i)) != 0) {
		t->node = -1;
		run_schedule(r, 100 * MS, ACTION_WORK, i);
	}
}

static void on_task_result(struct run *r, unsigned i, const struct rp_result *result)
{
	struct task *t = &r->tasks[i];
	struct message *m = &r->messages[t->message];
	enum rp_qstatus status = result->status;
	bool current = t->generation == r->consumers[t->consumer].generation;

	TRACE(r, t->message, "%s by consumer %u at node %d answered %s, deleted %u",
		t->giving_up		? "requeue"
		: m->queue == JOB_QUEUE ? "output"
					: "ack",
		t->consumer, t->node, rp_qstatus_name(status), result->deleted);
	t->node = -1;
	if (m->queue == JOB_QUEUE && !t->giving_up) {
		m->outputs_confirmed += status == RP_Q_OK;
		t->outputs += status == RP_Q_OK;
		/* An output whose outcome is unknown cannot be repeated, so the job then times out.
		 */
		t->done |= t->outputs == OUTPUTS ||
			   (status != RP_Q_OK && status != RP_Q_NO_DISPATCHER &&
				   status != RP_Q_STOPPING);
	} else if (status == RP_Q_OK || status == RP_Q_NOT_HOLDER || status == RP_Q_NOT_FOUND) {
		t->done = true;
		m->acked |= !t->giving_up && result->deleted > 0;
		if (!t->giving_up && result->deleted == 0 && !t->repeated && current &&
			is_strict(r, m))
			fail(r, "G3: the ack of message %u failed without a failure", t->message);
	} else {
		t->repeated |= status == RP_Q_UNREACHABLE;
		m->may_be_gone |= status == RP_Q_UNREACHABLE && !t->giving_up;
	}
	if (!t->done)
		run_schedule(r, 10 * MS + run_random(r, 200 * MS), ACTION_WORK, i);
}

static void on_answered(void *ctx, unsigned node, uint64_t token, const struct rp_result *result)
{
	if (token >> 32 == ACTION_PUT)
		on_put_result(ctx, (unsigned)token, result->status);
	else
		on_task_result(ctx, (unsigned)token, result);
}

/* ---- Events ---- */

/* Returns the consumer that an event is for, or NULL if its watch has closed. */
static struct consumer *on_event(struct run *r, uint64_t handle, int64_t revision)
{
	unsigned k = (unsigned)(handle & 0xffff);
	struct consumer *c = &r->consumers[k];

	if (c->handle != handle)
		return NULL;
	if (revision % 2 != 0 || revision < c->revision)
		fail(r, "consumer %u received revision %" PRId64 " after %" PRId64, k, revision,
			c->revision - 1);
	c->revision = revision + 1;
	return c;
}

static void check_plain(struct run *r, unsigned i, struct consumer *c, const struct rp_delivery *d)
{
	const struct message *m = &r->messages[i];
	int last = c->last_first[m->node];

	for (size_t at = 0; at < d->value.length; at += 61) {
		if (d->value.data[at] != 'a' + i % 26)
			fail(r, "G1: the value of message %u has changed", i);
	}
	if (!is_strict(r, m))
		return;
	if (m->attempt > 0 && (!m->released || m->acked))
		fail(r, "G2, G3: message %u was delivered twice without a failure", i);
	if (d->attempt <= m->attempt)
		fail(r, "G2: message %u has delivery count %u after %u", i, d->attempt, m->attempt);
	if (d->attempt == 1 && m->queue < SINGLE_QUEUES && (int)i < last)
		fail(r, "G4: message %u from node %u arrived after message %d", i, m->node, last);
	if (d->attempt == 1)
		c->last_first[m->node] = RP_MAX(last, (int)i);
}

static void check_output(struct run *r, unsigned i, const struct rp_delivery *d)
{
	struct message *m = &r->messages[i];
	size_t prefix = strlen(OUTPUT_PREFIX);

	if (is_strict(r, m) && (!d->is_output || m->terminals > 0))
		fail(r, "G7: job %u has an event after its end", i);
	if (is_strict(r, m) && d->value.length > prefix &&
		memcmp(d->value.data, OUTPUT_PREFIX, prefix) == 0 &&
		d->value.data[prefix] != '0' + m->outputs_seen)
		fail(r, "G3: an output of job %u is missing or repeated", i);
	m->outputs_seen++;
	m->terminals += d->is_final;
	r->strict_count += d->is_final && is_strict(r, m);
}

/*
 * Returns true if consumer `k` has an ack of message `i` on its way from before a crash. That ack
 * settles the message even if the message has been redelivered to the consumer since.
 */
static bool has_stale_ack(const struct run *r, unsigned k, unsigned i)
{
	for (const struct task *t = r->tasks; t < r->tasks + r->task_count; t++) {
		if (t->message == i && t->consumer == k && t->node >= 0 && !t->giving_up &&
			t->generation != r->consumers[k].generation)
			return true;
	}
	return false;
}

static void task_start(struct run *r, unsigned k, unsigned i, uint64_t id)
{
	bool slow = run_random(r, 8) == 0 && r->consumers[k].queue != JOB_QUEUE;

	if (r->task_count == TASKS_MAX) {
		fail(r, "the consumers received %u deliveries", TASKS_MAX);
		return;
	}
	r->tasks[r->task_count] = (struct task){.consumer = k,
		.message = i,
		.generation = r->consumers[k].generation,
		.id = id,
		.node = -1,
		.repeated = r->messages[i].attempt > 1 && has_stale_ack(r, k, i),
		.giving_up = !r->faults_ended && run_random(r, 30) == 0};
	/* Some acks are slow, so that faults hit unacked messages. */
	run_schedule(r, run_random(r, slow ? 8000 * MS : 20 * MS), ACTION_WORK, r->task_count++);
}

static void on_delivered(void *ctx, unsigned node, uint64_t handle, const struct rp_delivery *d)
{
	struct run *r = ctx;
	struct consumer *c = on_event(r, handle, d->revision);
	unsigned k = (unsigned)(handle & 0xffff), i;
	char key[16] = "";
	struct message *m;

	if (!c)
		return;
	sim_consumer_written(r->sim, node, handle, d->revision);
	memcpy(key, d->key.data, RP_MIN(d->key.length, sizeof(key) - 1));
	i = (unsigned)strtoul(key + 1, NULL, 10);
	m = &r->messages[RP_MIN(i, MESSAGES_MAX - 1u)];
	if (i >= r->message_count || m->queue != RP_MIN(c->queue, (unsigned)JOB_QUEUE) ||
		(c->queue < JOB_QUEUE && d->value.length != m->length)) {
		fail(r, "G1: consumer %u received a message that was never put: %s", k, key);
		return;
	}
	TRACE(r, i, "event %" PRId64 " at node %u for consumer %u, id %" PRIx64 ", attempt %u%s",
		d->revision, node, k, d->message_id, d->attempt, d->is_final ? ", final" : "");
	if (m->put == PUT_REFUSED)
		fail(r, "G1: message %u was delivered, but its put was refused", i);
	if (c->queue == REPLY_QUEUE) {
		check_output(r, i, d);
		return;
	}
	if (c->queue != JOB_QUEUE)
		check_plain(r, i, c, d);
	else if (m->attempt > 0 && (!m->released || (m->outputs_confirmed > 0 && is_strict(r, m))))
		fail(r, "G6: job %u went to consumer %u after consumer %u", i, k, m->consumer);
	r->strict_count += m->attempt == 0 && c->queue != JOB_QUEUE && is_strict(r, m);
	m->attempt = d->attempt;
	m->consumer = k;
	m->released = false;
	task_start(r, k, i, d->message_id);
}

static void on_withdrawn(void *ctx, unsigned node, uint64_t handle, uint64_t id, int64_t revision)
{
	struct run *r = ctx;

	if (!on_event(r, handle, revision))
		return;
	for (struct task *t = r->tasks; id != 0 && t < r->tasks + r->task_count; t++) {
		if (t->consumer != (handle & 0xffff) || t->id != id)
			continue;
		TRACE(r, t->message, "revoked from consumer %u", t->consumer);
		t->done = true;
	}
}

struct sim_hooks clients_hooks(struct run *r)
{
	return (struct sim_hooks){.ctx = r,
		.answered = on_answered,
		.delivered = on_delivered,
		.withdrawn = on_withdrawn,
		.ended = on_ended};
}
