/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Checks the guarantees G1 to G8 of docs/reference/guarantees.md on random histories.
 *
 *	queue_guarantees FIRST_SEED COUNT [corrupt]
 *
 * Each seed runs producers, consumers, requesters and workers against a simulated cluster, while a
 * chain of overlapping disturbances runs. The seed's remainder by 3 selects the disturbances:
 *
 *	0  no failures: drains, stops, reloads, reconnects, slow readers and stream resets
 *	1  the same, and partitions, zone changes and frozen nodes
 *	2  all of the above, and crashes of nodes, which may be removed or stay down for good
 *
 * With `corrupt`, random bytes of the frames are changed, and the engine only has to survive.
 *
 * The checks look only at what the clients see, apart from the final totals.
 */

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include <base/util/log.h>

#include "cluster.h"

#define MESSAGES_MAX 2000
#define JOBS_MAX 400
#define HELD_MAX 4096
#define OUTPUTS 3
#define JOB_TTL_NS (40 * SEC)

enum level { NO_FAILURES, PARTITIONS, CRASHES };
enum role { CONSUMER, WORKER, REQUESTER };

static const char *const queue_names[] = {"orders", "mail", "work", "replies"};
#define PLAIN_QUEUES 2
#define WORK queue_names[2]
#define REPLIES queue_names[3]

struct message {
	unsigned queue, node;
	bool answered, confirmed, refused, acked;
	bool may_be_lost;
	bool released; /* The consumer has given the message up, so a redelivery is allowed. */
	uint32_t deliveries;
	uint64_t put_ns, confirmed_ns;
};

struct job {
	bool confirmed, refused, released;
	struct client *worker;
	unsigned outputs_accepted, outputs_seen, terminals;
};

/* A delivery that a client is working on. */
struct work {
	struct client *client;
	uint64_t life, id;
	unsigned number, outputs;
	bool revoked;
};

struct client {
	uint8_t uuid;
	enum role role;
	const char *queue, *settings;
	unsigned node;
	uint64_t handle; /* 0 while the client is not connected. */
	uint64_t revision, life, stalled_until_ns;
	int last_first[CLUSTER_NODES_MAX]; /* The last first delivery from each producer. */
};

static struct run {
	struct cluster cluster;
	uint64_t seed;
	enum level level;
	bool calm; /* The disturbances are over. */
	bool stopped, verbose;
	unsigned faults;
	struct client clients[8];
	struct message messages[MESSAGES_MAX];
	struct job jobs[JOBS_MAX];
	struct work work[4 * HELD_MAX];
	unsigned message_count, job_count, work_count;
	uint64_t last_handle;
	bool busy[CLUSTER_NODES_MAX], draining[CLUSTER_NODES_MAX];
	uint64_t started_ns[CLUSTER_NODES_MAX];
} run;

static struct cluster *const c = &run.cluster;

#define NOTE(format, ...)                                                                      \
	do {                                                                                   \
		if (run.verbose)                                                               \
			printf("%10.4f " format "\n", (double)c->now_ns / SEC, ##__VA_ARGS__); \
	} while (0)

#define CHECK(condition, format, ...)                                                \
	do {                                                                         \
		if (!(condition) && !c->tamper && run.faults++ < 5)                  \
			printf("seed %" PRIu64 " at %.4f s: " format "\n", run.seed, \
				(double)c->now_ns / SEC, ##__VA_ARGS__);             \
	} while (0)

static bool chance(unsigned percent)
{
	return cluster_random(c, 100) < percent;
}

static bool is_serving(unsigned node)
{
	return c->nodes[node].up && !c->nodes[node].frozen && !run.draining[node] &&
	       c->now_ns > run.started_ns[node] + 300 * MS;
}

/* Returns a random node that accepts clients, or -1. */
static int pick_node(void)
{
	unsigned first = (unsigned)cluster_random(c, c->node_count);

	for (unsigned i = 0; i < c->node_count; i++) {
		if (is_serving((first + i) % c->node_count))
			return (int)((first + i) % c->node_count);
	}
	return -1;
}

static unsigned number_of(const struct rp_message *m)
{
	char key[16] = "";

	memcpy(key, m->key.data, RP_MIN(m->key.length, sizeof(key) - 1));
	return (unsigned)atoi(key);
}

/* ---- Connections ---- */

static void connect_client(void *ctx)
{
	struct client *k = ctx;
	int node = pick_node();

	if (k->handle || run.stopped)
		return;
	if (node < 0) {
		cluster_after(c, 50 * MS, connect_client, k);
		return;
	}
	k->node = (unsigned)node;
	k->handle = ++run.last_handle;
	NOTE("client %u connects to node %d from %" PRIu64, k->uuid, node, k->revision);
	cluster_subscribe(c, k->node, k->queue, k->uuid, k->handle, k->revision, k->settings);
	k->revision = RP_MAX(k->revision, 1u);
}

static void reconnect_soon(struct client *k)
{
	k->handle = 0;
	k->stalled_until_ns = 0;
	/* Reconnecting takes longer than a frame needs from one node to another. */
	cluster_after(c, 4 * c->latency_ns + cluster_random(c, 300 * MS), connect_client, k);
}

static void disconnect(struct client *k)
{
	NOTE("client %u disconnects", k->uuid);
	cluster_unsubscribe(c, k->node, k->queue, k->handle, RP_QUEUE_CLOSE_LOST);
	reconnect_soon(k);
}

static struct client *client_of(uint64_t handle)
{
	for (unsigned i = 0; i < RP_ARRAY_SIZE(run.clients); i++) {
		if (run.clients[i].handle == handle)
			return &run.clients[i];
	}
	return NULL;
}

static void on_ended(uint64_t handle, enum rp_queue_end reason)
{
	struct client *k = client_of(handle);

	if (!k)
		return;
	NOTE("client %u is ended with reason %d", k->uuid, reason);
	CHECK(reason == RP_QUEUE_END_DRAINING || run.level > NO_FAILURES,
		"G3: client %u was ended with reason %d", k->uuid, reason);
	reconnect_soon(k);
}

static bool is_stalled(uint64_t handle)
{
	const struct client *k = client_of(handle);

	return k && k->stalled_until_ns > c->now_ns;
}

/* ---- Plain messages ---- */

static void on_put(void *ctx, const struct rp_queue_result *result)
{
	struct message *m = ctx;

	NOTE("message %td: put answered %s", m - run.messages, rp_qstatus_name(result->status));
	m->answered = true;
	m->confirmed = result->status == RP_Q_OK;
	m->refused = !m->confirmed && result->status != RP_Q_UNREACHABLE;
	m->confirmed_ns = c->now_ns;
	CHECK(!m->refused || m->deliveries == 0, "G1: refused message %td was delivered",
		m - run.messages);
}

static void put(unsigned queue, unsigned node)
{
	static const uint8_t value[40000];
	struct message *m = &run.messages[run.message_count];
	char key[16];

	snprintf(key, sizeof(key), "%u", run.message_count++);
	*m = (struct message){.queue = queue, .node = node, .put_ns = c->now_ns};
	cluster_publish(c, node, queue_names[queue],
		&(struct rp_message){.key = text(key),
			.value = {value, cluster_random(c, chance(3) ? sizeof(value) : 100)}},
		on_put, m);
}

static void work_step(void *ctx);

static void on_acked(void *ctx, const struct rp_queue_result *result)
{
	struct work *w = ctx;
	struct message *m = &run.messages[w->number];

	NOTE("message %u: ack answered %s, %u missing", w->number, rp_qstatus_name(result->status),
		result->count);
	if (result->status == RP_Q_OK && result->count == 0) {
		m->acked = true;
	} else if (result->status == RP_Q_OK || result->status == RP_Q_NOT_HOLDER ||
		   result->status == RP_Q_NOT_FOUND) {
		CHECK(run.level > NO_FAILURES || w->life != w->client->life || w->outputs > 0,
			"G3: the ack of message %u failed", w->number);
	} else {
		/* An earlier attempt may have succeeded. */
		m->may_be_lost |= result->status == RP_Q_UNREACHABLE;
		w->outputs++;
		cluster_after(c, 200 * MS, work_step, w);
	}
}

static void on_requeued(void *ctx, const struct rp_queue_result *result)
{
	if (result->status != RP_Q_OK && result->status != RP_Q_NOT_HOLDER &&
		result->status != RP_Q_NOT_FOUND)
		cluster_after(c, 200 * MS, work_step, ctx);
}

static void requeue(struct work *w, unsigned node)
{
	struct rp_queue_message_ref ref = {
		{w->client->uuid}, w->id, (uint32_t)cluster_random(c, 500)};

	cluster_submit(c, node, w->client->queue, chance(50) ? RP_QUEUE_REJECT : RP_QUEUE_RETRY,
		(struct rp_span){(uint8_t *)&ref, sizeof(ref)}, text("because"), on_requeued, w);
}

static void on_message(struct client *k, unsigned number, uint32_t deliveries)
{
	struct message *m = &run.messages[number];

	CHECK(!m->refused, "G1: refused message %u was delivered", number);
	if (run.level == NO_FAILURES) {
		CHECK(m->deliveries == 0 || m->released, "G2, G3: message %u came twice", number);
		CHECK(deliveries > m->deliveries, "G2: message %u has delivery count %u after %u",
			number, deliveries, m->deliveries);
		CHECK(deliveries > 1 || (int)number > k->last_first[m->node] || k->uuid == 2 ||
				k->uuid == 3,
			"G4: message %u came after %d", number, k->last_first[m->node]);
	}
	if (deliveries == 1)
		k->last_first[m->node] = (int)number;
	m->deliveries = deliveries;
	m->released = false;
}

/* ---- Jobs ---- */

static void on_job_submitted(void *ctx, const struct rp_queue_result *result)
{
	struct job *j = ctx;

	NOTE("job %td: answered %s", j - run.jobs, rp_qstatus_name(result->status));
	j->confirmed = result->status == RP_Q_OK;
	j->refused = !j->confirmed && result->status != RP_Q_UNREACHABLE;
}

static void on_output(void *ctx, const struct rp_queue_result *result)
{
	struct work *w = ctx;

	NOTE("job %u: output answered %s", w->number, rp_qstatus_name(result->status));
	if (result->status == RP_Q_OK) {
		run.jobs[w->number].outputs_accepted++;
		w->outputs++;
	}
	/* A worker cannot repeat an output whose outcome is unknown, so the job runs out of time.
	 */
	if (result->status != RP_Q_NOT_LIVE && result->status != RP_Q_UNREACHABLE &&
		w->outputs < OUTPUTS)
		cluster_after(c, cluster_random(c, 100 * MS), work_step, w);
}

static void on_job(struct client *k, unsigned number)
{
	struct job *j = &run.jobs[number];

	CHECK(!j->refused, "G6: refused job %u was delivered", number);
	CHECK(!j->worker || j->released, "G6: job %u went to a second worker", number);
	CHECK(j->outputs_accepted == 0 || run.level > NO_FAILURES,
		"G6: job %u was redelivered after an output", number);
	j->worker = k;
	j->released = false;
}

static void on_reply(struct client *k, uint64_t id, const struct rp_message *m)
{
	unsigned number = number_of(m);
	struct job *j = &run.jobs[number];

	/* After a failure, an output may find no stream, and is then a plain message. */
	if (!(m->flags & RP_MESSAGE_OUTPUT)) {
		CHECK(run.level > NO_FAILURES, "G7: an output of job %u found no stream", number);
		return;
	}
	if (run.level == NO_FAILURES) {
		CHECK(j->terminals == 0, "G7: job %u has an event after its end", number);
		CHECK(m->value.length != 1 || m->value.data[0] == j->outputs_seen,
			"G3: job %u has output %u after %u", number, m->value.data[0],
			j->outputs_seen);
	}
	j->outputs_seen++;
	j->terminals += !!(m->flags & RP_MESSAGE_FINAL);
}

static void work_step(void *ctx)
{
	struct work *w = ctx;
	struct client *k = w->client;
	int node = k->handle && is_serving(k->node) && chance(80) ? (int)k->node : pick_node();
	uint8_t output = (uint8_t)w->outputs;
	char key[16];

	if (w->life != k->life || w->revoked || run.stopped)
		return;
	snprintf(key, sizeof(key), "%u", w->number);
	if (node < 0) {
		cluster_after(c, 100 * MS, work_step, w);
	} else if (k->role == REQUESTER) {
		cluster_ack(c, (unsigned)node, k->queue, k->uuid, w->id, 1, NULL, NULL);
		cluster_after(c, 10 * SEC, work_step, w);
	} else if (!run.calm && w->outputs == 0 && chance(4)) {
		*(k->role == WORKER ? &run.jobs[w->number].released
				    : &run.messages[w->number].released) = true;
		requeue(w, (unsigned)node);
	} else if (k->role == CONSUMER) {
		cluster_ack(c, (unsigned)node, k->queue, k->uuid, w->id, 1, on_acked, w);
	} else {
		cluster_publish(c, (unsigned)node, REPLIES,
			&(struct rp_message){.key = text(key),
				.value = {&output, 1},
				.flags = w->outputs + 1 == OUTPUTS ? RP_MESSAGE_FINAL : 0},
			on_output, w);
	}
}

static void on_event(uint64_t handle, uint64_t event, uint64_t id, uint32_t deliveries,
	const struct rp_message *m)
{
	struct client *k = client_of(handle);
	struct work *w;

	if (!k || number_of(m) >= (k->role == CONSUMER ? MESSAGES_MAX : JOBS_MAX))
		return;
	NOTE("client %u: event %" PRIu64 ", key %u, id %" PRIx64 ", delivery %u", k->uuid, event,
		number_of(m), id, deliveries);
	CHECK(event % 2 == 0 && event >= k->revision,
		"client %u has event %" PRIu64 " after %" PRIu64, k->uuid, event, k->revision);
	k->revision = event + 1;
	for (w = run.work; deliveries == 0 && w < run.work + run.work_count; w++)
		w->revoked |= w->client == k && w->id == id;
	if (deliveries == 0)
		return;
	if (k->role == CONSUMER)
		on_message(k, number_of(m), deliveries);
	else if (k->role == WORKER)
		on_job(k, number_of(m));
	else
		on_reply(k, id, m);
	if ((m->flags & RP_MESSAGE_OUTPUT) || run.work_count == RP_ARRAY_SIZE(run.work))
		return;
	w = &run.work[run.work_count++];
	*w = (struct work){.client = k, .life = k->life, .id = id, .number = number_of(m)};
	cluster_after(c, cluster_random(c, chance(5) ? 3 * SEC : 50 * MS), work_step, w);
}

/* ---- Load and disturbances ---- */

static void produce(void *ctx)
{
	int node = pick_node();
	char key[16];

	if (run.calm)
		return;
	for (unsigned n = chance(10) ? 20 : 1; n > 0 && node >= 0; n--) {
		if (run.message_count < MESSAGES_MAX - 100)
			put((unsigned)cluster_random(c, PLAIN_QUEUES), (unsigned)node);
	}
	if (node >= 0 && chance(25) && run.job_count < JOBS_MAX) {
		snprintf(key, sizeof(key), "%u", run.job_count);
		cluster_submit_job(c, (unsigned)node, WORK, REPLIES, run.job_count + 1, key,
			JOB_TTL_NS, on_job_submitted, &run.jobs[run.job_count]);
		run.job_count++;
	}
	if (node >= 0 && chance(2) && run.job_count > 0) {
		struct rp_queue_job_ref ref = {
			.key_bytes = (uint8_t)snprintf(key, sizeof(key), "%u", run.job_count - 1)};

		cluster_submit(c, (unsigned)node, WORK, RP_QUEUE_CANCEL,
			(struct rp_span){(uint8_t *)&ref, sizeof(ref)}, text(key), NULL, NULL);
	}
	cluster_after(c, cluster_random(c, 200 * MS), produce, NULL);
}

/* Notes that a client's messages may go to others, after a crash or a suspected death. */
static void release_work(struct client *k)
{
	for (struct work *w = run.work; w < run.work + run.work_count; w++) {
		if (w->client == k && k->role == CONSUMER && w->life == k->life)
			run.messages[w->number].released = true;
		if (w->client == k && k->role == WORKER && run.jobs[w->number].worker == k)
			run.jobs[w->number].released = true;
	}
}

static void kill_node(unsigned node)
{
	cluster_crash(c, node);
	for (unsigned i = 0; i < RP_ARRAY_SIZE(run.clients); i++) {
		if (run.clients[i].handle && run.clients[i].node == node)
			reconnect_soon(&run.clients[i]);
	}
}

static void restore_node(void *ctx)
{
	unsigned node = (unsigned)((struct node *)ctx - c->nodes);

	NOTE("node %u is restored", node);
	if (!c->nodes[node].up) {
		cluster_start(c, node);
		run.started_ns[node] = c->now_ns;
	}
	c->nodes[node].frozen = run.draining[node] = run.busy[node] = false;
	cluster_set_mode(c, node, RP_QUEUES_SERVING);
}

/* Lets a stopping node exit once nothing is left, as the daemon does. */
static void await_stop(void *ctx)
{
	unsigned node = (unsigned)((struct node *)ctx - c->nodes);
	struct rp_queues_totals t = cluster_totals(c, node);
	bool quiet =
		!t.local_queues && !t.transfers && !t.pending && !t.subscriptions && !t.messages;

	for (unsigned i = 0; i < c->node_count * CLUSTER_SHARDS; i++) {
		const struct stream_end *end =
			&c->nodes[node].shards[i % CLUSTER_SHARDS].ends[i / CLUSTER_SHARDS];

		quiet &= end->out_bytes + end->in_flight_bytes == 0;
	}
	if (quiet) {
		NOTE("node %u exits", node);
		kill_node(node);
		/* The peers see the connections close. */
		for (unsigned i = 0; i < c->node_count; i++)
			c->nodes[i].heard_ns[node] = 0;
	}
	if (quiet || run.calm)
		cluster_after(c, cluster_random(c, 2 * SEC), restore_node, ctx);
	else
		cluster_after(c, 10 * MS, await_stop, ctx);
}

static void heal(void *ctx)
{
	NOTE("a cut heals");
	*(bool *)ctx = false;
}

static void cut(unsigned a, unsigned b, uint64_t for_ns)
{
	NOTE("the path from %u to %u is cut", a, b);
	c->cut[a][b] = true;
	cluster_after(c, for_ns, heal, &c->cut[a][b]);
}

static void leave_zone(void *ctx)
{
	NOTE("node %u returns to the common zone", ((struct node *)ctx)->index);
	cluster_set_zone(c, ((struct node *)ctx)->index, 0);
}

static void disturb_client(struct client *k)
{
	if (!k->handle || c->nodes[k->node].frozen)
		return;
	if (chance(25)) {
		NOTE("client %u stops reading", k->uuid);
		k->stalled_until_ns = c->now_ns + cluster_random(c, 8 * SEC);
		return;
	}
	/* A dispatcher that does not hear of the resume takes the disconnect as proof of death. */
	if (run.level > NO_FAILURES)
		release_work(k);
	if (k->role != REQUESTER && chance(25)) {
		NOTE("client %u crashes", k->uuid);
		release_work(k);
		k->life++;
		k->revision = 0;
	}
	disconnect(k);
}

static void disturb_node(unsigned node, unsigned kind, uint64_t for_ns)
{
	struct node *n = &c->nodes[node];
	unsigned busy = 0;

	for (unsigned i = 0; i < c->node_count; i++)
		busy += run.busy[i] || !is_serving(i);
	if (run.busy[node] || (run.level == NO_FAILURES && busy + 1 >= c->node_count))
		return;
	NOTE("node %u: %s", node, (const char *[]){"drain", "stop", "freeze", "crash"}[kind]);
	run.busy[node] = true;
	run.draining[node] = kind < 2;
	n->frozen = kind == 2;
	if (kind < 2)
		cluster_set_mode(c, node, kind == 0 ? RP_QUEUES_DRAINING : RP_QUEUES_STOPPING);
	if (kind == 3) {
		bool has_messages = cluster_totals(c, node).messages > 0;

		for (struct message *m = run.messages; m < run.messages + run.message_count; m++)
			m->may_be_lost |= has_messages;
		kill_node(node);
		if (chance(30)) {
			NOTE("node %u is removed", node);
			cluster_remove(c, node);
		}
		if (node == 1 && chance(50)) {
			NOTE("node %u stays down", node);
			return;
		}
	}
	cluster_after(c, kind == 1 ? 0 : for_ns, kind == 1 ? await_stop : restore_node, n);
}

static void disturb(void *ctx)
{
	unsigned a = (unsigned)cluster_random(c, c->node_count);
	unsigned b = (a + 1 + (unsigned)cluster_random(c, c->node_count - 1)) % c->node_count;
	uint64_t for_ns = cluster_random(c, chance(50) ? 15 * SEC : SEC);
	unsigned kind = (unsigned)cluster_random(c, (unsigned[]){8, 12, 13}[run.level]);

	if (run.calm)
		return;
	if (kind < 3) {
		disturb_client(&run.clients[cluster_random(c, RP_ARRAY_SIZE(run.clients))]);
	} else if (kind < 5) {
		disturb_node(a, kind - 3, for_ns);
	} else if (kind < 7 && !c->nodes[a].frozen) {
		NOTE("the streams between %u and %u are reset", a, b);
		cluster_reset(c, a, b);
	} else if (kind == 7 && is_serving(a)) {
		rp_queues_set_policies(c->nodes[a].shards[0].qs, c->policies, c->policy_count);
	} else if (kind == 8) {
		cut(a, b, for_ns);
	} else if (kind == 9) {
		for (b = 0; b < c->node_count; b++)
			cut(a, b, for_ns), cut(b, a, for_ns);
	} else if (kind == 10) {
		NOTE("node %u changes its zone", a);
		cluster_set_zone(c, a, 1 + (unsigned)cluster_random(c, 2));
		cluster_after(c, for_ns, leave_zone, &c->nodes[a]);
	} else if (kind >= 11) {
		disturb_node(a, kind - 9, for_ns);
	}
	/* Disturbances often follow each other within the time that a transfer takes. */
	cluster_after(
		c, cluster_random(c, chance(60) ? 8 * c->latency_ns : 3 * SEC), disturb, NULL);
}

/* ---- The verdict ---- */

static void check_progress(void)
{
	unsigned first = run.message_count;

	for (unsigned i = 0; i < PLAIN_QUEUES * c->node_count; i++) {
		if (c->nodes[i / PLAIN_QUEUES].up)
			put(i % PLAIN_QUEUES, i / PLAIN_QUEUES);
	}
	cluster_run(c, 5 * SEC);
	CHECK(c->zone_crossings == 0, "%u frames with messages crossed zones", c->zone_crossings);
	for (unsigned i = 0; i < run.message_count; i++) {
		const struct message *m = &run.messages[i];

		CHECK(m->answered, "G8: the put of message %u has no answer", i);
		CHECK(i < first || m->acked, "G8: message %u makes no progress", i);
		CHECK(!m->confirmed || m->acked || m->may_be_lost, "G1, G5: message %u is lost", i);
	}
	for (unsigned i = 0; run.level == NO_FAILURES && i < run.job_count; i++) {
		const struct job *j = &run.jobs[i];

		CHECK(!j->confirmed || j->terminals == 1, "G7: job %u has %u ends", i,
			j->terminals);
	}
	for (unsigned i = 0; i < c->node_count; i++) {
		struct rp_queues_totals t = cluster_totals(c, i);

		for (unsigned k = 0; k < RP_ARRAY_SIZE(queue_names); k++) {
			struct rp_queue_info q;

			if (c->nodes[i].up &&
				rp_queue_info(cluster_engine(c, i, queue_names[k]),
					text(queue_names[k]), &q) &&
				q.local)
				NOTE("node %u dispatches %s: %u ready, %u unacked, %u delayed, %u ending",
					i, queue_names[k], q.ready, q.unacked, q.delayed, q.ending);
		}
		CHECK(t.messages == 0 && t.transfers == 0,
			"G8: node %u is left with %" PRIu64 " messages and %u transfers", i,
			t.messages, t.transfers);
		CHECK(run.level > NO_FAILURES || t.counters.ownership_lost == 0,
			"G3: node %u has lost a split brain", i);
	}
}

/* Crashes the dispatcher of a queue in a calm cluster. Every survivor must count the queue. */
static void check_loss_is_counted(void)
{
	uint64_t before[CLUSTER_NODES_MAX] = {0};
	struct rp_queue_info q = {0};

	/* Every node has just published to this queue, and therefore knows its dispatcher. */
	rp_queue_info(cluster_engine(c, 0, queue_names[0]), text(queue_names[0]), &q);
	if (c->tamper || !q.dispatcher)
		return;
	for (unsigned i = 0; i < c->node_count; i++)
		before[i] = cluster_totals(c, i).counters.dispatchers_lost;
	run.level = CRASHES;
	kill_node((unsigned)(q.dispatcher - node_id(0)));
	cluster_run(c, DEAD_AFTER_NS + SEC);
	for (unsigned i = 0; i < c->node_count; i++)
		CHECK(!c->nodes[i].up || cluster_totals(c, i).counters.dispatchers_lost > before[i],
			"G5: node %u has not counted the loss of a dispatcher", i);
}

static void check_teardown(void)
{
	run.stopped = true;
	for (struct client *k = run.clients; k < run.clients + RP_ARRAY_SIZE(run.clients); k++) {
		if (k->handle)
			cluster_unsubscribe(c, k->node, k->queue, k->handle, RP_QUEUE_CLOSE_LEFT);
	}
	cluster_run(c, 290 * SEC);
	for (unsigned i = 0; i < c->node_count; i++) {
		struct rp_queues_totals t = cluster_totals(c, i);

		CHECK(t.local_queues + t.consumers + t.pending + t.messages == 0,
			"node %u keeps %u unused queues and %u consumers", i, t.local_queues,
			t.consumers);
	}
}

static void corrupt(uint8_t *bytes, size_t length)
{
	if (length > 0 && !run.calm && chance(10))
		bytes[cluster_random(c, RP_MIN(length, 400u))] ^=
			(uint8_t)(1 << cluster_random(c, 8));
}

static bool run_seed(uint64_t seed, bool verbose, bool corrupting)
{
	static const struct {
		enum role role;
		unsigned queue;
		const char *settings;
	} clients[RP_ARRAY_SIZE(run.clients)] = {
		/* Consumers 2 and 3 share a queue, so a returned delivery may reach them late. */
		{CONSUMER, 0, ""}, {CONSUMER, 1, ";prefetch=3"}, {CONSUMER, 1, ""}, {WORKER, 2, ""},
		{WORKER, 2, ";prefetch=4"}, {WORKER, 2, ";prefetch=2"}, {REQUESTER, 3, ""},
		{CONSUMER, 0, ";match=none"}};

	memset(&run, 0, sizeof(run));
	run.seed = seed;
	run.verbose = verbose;
	run.level = seed % 3;
	cluster_init(c, seed, 2 + (unsigned)(seed / 3 % 3));
	c->hooks = (struct cluster_hooks){on_event, on_ended, is_stalled};
	c->tamper = corrupting ? corrupt : NULL;
	c->latency_ns = chance(50) ? 200 * RP_NS_PER_US : 10 * MS;
	c->refuse_percent = chance(50) ? 0 : 10;
	/* A tiny budget interrupts every scan. */
	c->work_max = seed % 4 == 3 ? 8 : 0;
	for (unsigned i = 0; i < c->node_count; i++)
		cluster_start(c, i);
	cluster_run(c, SEC);
	for (unsigned i = 0; i < RP_ARRAY_SIZE(clients); i++) {
		struct client *k = &run.clients[i];

		*k = (struct client){.uuid = (uint8_t)(i + 1),
			.role = clients[i].role,
			.queue = queue_names[clients[i].queue],
			.settings = clients[i].settings};
		memset(k->last_first, 0xff, sizeof(k->last_first));
		connect_client(k);
	}
	produce(NULL);
	disturb(NULL);
	cluster_run(c, 30 * SEC);
	run.calm = true;
	cluster_run(c, 110 * SEC);
	check_progress();
	check_loss_is_counted();
	check_teardown();
	cluster_fini(c);
	return run.faults == 0;
}

int main(int argc, char **argv)
{
	uint64_t first = argc > 1 ? strtoull(argv[1], NULL, 10) : 1;
	uint64_t count = argc > 2 ? strtoull(argv[2], NULL, 10) : 1, failed = 0;

	rp_log_set_level(count == 1 ? RP_LOG_WARNING : RP_LOG_ERROR);
	setvbuf(stdout, NULL, _IOLBF, 0);
	for (uint64_t seed = first; seed < first + count; seed++)
		failed += !run_seed(seed, count == 1, argc > 3);
	printf("%" PRIu64 " passed, %" PRIu64 " failed\n", count - failed, failed);
	return failed > 0;
}
