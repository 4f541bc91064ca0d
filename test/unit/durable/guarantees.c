/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Checks the guarantees of durable queues under random faults, with one, three and five nodes.
 *
 * usage: durable_guarantees FIRST_SEED COUNT
 *
 * No confirmed message is lost, no message returns after its confirmed ack, a repeated put is
 * stored once, no job runs twice, a drain causes no duplicate, and each queue regains its copies.
 * The faults of one round never destroy all copies of a queue.
 */

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include <base/util/log.h>
#include <model/job_meta.h>

#include "world.h"

#define MESSAGES_MAX 16384
#define ROUNDS 6
#define CONSUMERS 4
/* A dispatcher that is cut off still delivers until that dispatcher notices, or thaws. */
#define STALE_NS (20 * SEC)

#define CHECK(condition, ...)                                                          \
	do {                                                                           \
		if (!(condition)) {                                                    \
			printf("seed %" PRIu64 " at %llu ms: ", seed, c->now_ns / MS); \
			printf(__VA_ARGS__);                                           \
			printf("\n");                                                  \
			exit(1);                                                       \
		}                                                                      \
	} while (0)

enum { PLAIN, JOBS, QUEUES };
enum faults { FAULTS_DRAINS, FAULTS_CRASHES, FAULTS_ALL };

static const char *const names[QUEUES] = {"plain", "jobs"};
static struct cluster *const c = &world.cluster;

static struct message {
	unsigned queue, deliveries;
	uint64_t id, acked_ns;
	bool confirmed, ack_sent;
	unsigned consumer;
} messages[MESSAGES_MAX];

static struct consumer {
	uint64_t handle, revision, incarnation;
	unsigned node;
} consumers[CONSUMERS];

static uint64_t seed, last_handle, ack_delay_ns;
static unsigned message_count, bad_node;
static bool producing, running, on_disk;
static enum faults faults;

static uint64_t random_below(uint64_t n)
{
	return cluster_random(c, n);
}

static unsigned random_node(void)
{
	return (unsigned)random_below(c->node_count);
}

/* ---- Clients ---- */

static void put(void *ctx);

static void on_put(void *ctx, const struct rp_queue_result *result)
{
	struct message *m = ctx;

	m->confirmed |= result->status == RP_Q_OK;
	if (running && !m->confirmed && m->queue == PLAIN && random_below(4) > 0)
		cluster_after(c, random_below(SEC), put, m);
}

static void put(void *ctx)
{
	static uint8_t value[4096];
	struct message *m = ctx;
	unsigned number = (unsigned)(m - messages);
	uint8_t headers[sizeof(struct rp_job_header) + RP_META_BYTES_MAX];
	struct rp_job_header job = {number + 1, 3600 * 1000000ull, RP_JOB_PRIORITY_DEFAULT};
	struct rp_message out = {.value = {value, number % 7 ? 40 : 3000}};
	char key[16];

	snprintf(key, sizeof(key), "%u", number);
	out.key = text(key);
	memset(value, (int)number, out.value.length);
	if (m->queue == JOBS) {
		job.meta_bytes =
			(uint16_t)rp_meta_write(&(struct rp_meta){0}, headers + sizeof(job));
		memcpy(headers, &job, sizeof(job));
		out.headers = (struct rp_span){headers, sizeof(job) + job.meta_bytes};
		out.flags = RP_MESSAGE_JOB;
	}
	cluster_publish(c, random_node(), names[m->queue], &out, on_put, m);
}

static void produce(void *ctx)
{
	for (uint64_t i = 1 + random_below(6); i > 0 && producing && message_count < MESSAGES_MAX;
		i--) {
		messages[message_count].queue = random_below(6) == 0 ? JOBS : PLAIN;
		put(&messages[message_count++]);
	}
	if (producing)
		cluster_after(c, random_below(random_below(2) ? 4 * MS : 600 * MS), produce, NULL);
}

static void ack(void *ctx);

static void on_ack(void *ctx, const struct rp_queue_result *result)
{
	struct message *m = ctx;

	if (result->status == RP_Q_OK)
		m->acked_ns = m->acked_ns ?: c->now_ns;
	else if (running && result->status != RP_Q_NOT_HOLDER)
		cluster_after(c, random_below(SEC), ack, m);
}

static void ack(void *ctx)
{
	struct message *m = ctx;

	m->ack_sent = true;
	cluster_ack(
		c, random_node(), names[m->queue], (uint8_t)(m->consumer + 1), m->id, 1, on_ack, m);
}

static struct consumer *consumer_of(uint64_t handle)
{
	for (unsigned i = 0; i < CONSUMERS; i++) {
		if (consumers[i].handle == handle)
			return &consumers[i];
	}
	return NULL;
}

static void on_event(uint64_t handle, uint64_t event, uint64_t id, uint32_t deliveries,
	const struct rp_message *in)
{
	struct consumer *k = consumer_of(handle);
	char key[16] = "";
	struct message *m;
	unsigned number;

	if (!k)
		return;
	k->revision = event + 1;
	if (deliveries == 0)
		return;
	memcpy(key, in->key.data, RP_MIN(in->key.length, sizeof(key) - 1));
	m = &messages[number = (unsigned)atoi(key)];
	CHECK(in->value.length == (number % 7 ? 40 : 3000) &&
			in->value.data[in->value.length - 1] == (uint8_t)number,
		"message %u has a wrong value", number);
	CHECK(!m->id || m->id == id, "message %u was stored twice", number);
	CHECK(!m->acked_ns || c->now_ns - m->acked_ns < (faults == FAULTS_ALL ? STALE_NS : 10 * MS),
		"message %u was delivered after its ack had been confirmed", number);
	CHECK(m->deliveries == 0 || m->queue != JOBS, "job %u ran twice", number);
	CHECK(m->deliveries == 0 || faults != FAULTS_DRAINS, "a drain has duplicated message %u",
		number);
	m->id = id;
	m->deliveries++;
	m->consumer = (unsigned)(k - consumers);
	cluster_after(c, random_below(ack_delay_ns), ack, m);
}

static void on_ended(uint64_t handle, enum rp_queue_end reason)
{
	if (consumer_of(handle))
		consumer_of(handle)->handle = 0;
}

static void reconnect(void *ctx)
{
	for (unsigned i = 0; i < CONSUMERS; i++) {
		struct consumer *k = &consumers[i];
		const struct node *n = &c->nodes[k->node];

		if (k->handle && n->up && n->incarnation == k->incarnation)
			continue;
		n = &c->nodes[k->node = random_node()];
		k->handle = n->up && !n->frozen ? ++last_handle : 0;
		k->incarnation = n->incarnation;
		if (k->handle)
			cluster_subscribe(c, k->node, names[i % QUEUES], (uint8_t)(i + 1),
				k->handle, k->revision, ";prefetch=8");
	}
	if (running)
		cluster_after(c, 200 * MS, reconnect, NULL);
}

/* ---- Faults ---- */

static void crash(unsigned node)
{
	if (c->nodes[node].up)
		cluster_crash(c, node);
}

static void heal(void)
{
	memset(c->cut, 0, sizeof(c->cut));
	world.no_quorum = false;
	for (unsigned i = 0; i < c->node_count; i++) {
		c->nodes[i].frozen = false;
		world.disk_latency_ns[i] = 4 * MS;
		for (unsigned k = 0; k < CLUSTER_SHARDS; k++)
			world.disks[i][k].fail_next_write = false;
		cluster_set_mode(c, i, RP_QUEUES_SERVING);
		if (!c->nodes[i].up)
			cluster_start(c, i);
	}
}

static void await_health(void)
{
	for (unsigned i = 0; !world_is_healthy(names[PLAIN]) || !world_is_healthy(names[JOBS]);
		i++) {
		CHECK(i < 600, "a queue has not regained its copies");
		cluster_run(c, 100 * MS);
	}
}

/* Damages the disk of the seed's one unreliable node. */
static void damage(void)
{
	uint64_t kind = random_below(5);

	if (kind == 0) {
		world_flip_bit(bad_node);
	} else if (kind == 1) {
		world.disks[bad_node][random_below(CLUSTER_SHARDS)].fail_next_write = true;
	} else {
		crash(bad_node);
	}
	if (kind == 2)
		world_flip_bit(bad_node);
	if (kind == 3) {
		world_wipe(bad_node);
		world_set_removed(bad_node, random_below(2));
	}
	if (kind == 4)
		world_zero_tails(bad_node, 1 + random_below(8192));
	cluster_run(c, random_below(5 * SEC));
	crash(bad_node);
	world_set_removed(bad_node, false);
}

static void disturb(unsigned *crashes)
{
	unsigned node = random_node(), other = random_node();

	switch (faults == FAULTS_CRASHES ? random_below(2) : random_below(9)) {
	case 0:
		if (on_disk || (*crashes)++ == 0)
			crash(node);
		break;
	case 1:
		for (unsigned i = 0; on_disk && i < c->node_count; i++)
			crash(i);
		break;
	case 2:
		c->cut[node][other] = node != other;
		break;
	case 3:
		for (unsigned i = 0; i < c->node_count; i++)
			c->cut[node][i] = c->cut[i][node] = i != node;
		break;
	case 4:
		c->nodes[node].frozen = c->nodes[node].up;
		break;
	case 5:
		world.disk_latency_ns[node] = (random_below(2) ? 1 : 10) * SEC;
		break;
	case 6:
		world.no_quorum = true;
		break;
	case 7:
		cluster_set_mode(c, node, RP_QUEUES_DRAINING);
		break;
	default:
		if (node != other)
			cluster_reset(c, node, other);
	}
}

static void run_round(void)
{
	unsigned crashes = 0;

	if (faults == FAULTS_DRAINS) {
		cluster_set_mode(c,
			(unsigned)(world_record(names[random_below(QUEUES)])->dispatcher -
				   node_id(0)),
			RP_QUEUES_DRAINING);
		cluster_run(c, 4 * SEC);
	} else if (on_disk && c->node_count > 1 && random_below(3) == 0) {
		damage();
	} else {
		for (uint64_t i = 1 + random_below(3); i > 0; i--) {
			disturb(&crashes);
			cluster_run(c, random_below(random_below(2) ? 300 * MS : 5 * SEC));
			if (random_below(3) == 0)
				heal();
		}
	}
	heal();
	cluster_run(c, SEC);
	await_health();
}

static void run_seed(void)
{
	static const unsigned sizes[] = {3, 5, 3, 1, 3, 5, 3};
	static struct rp_queue_policy policies[QUEUES];

	world_init(seed, sizes[seed % RP_ARRAY_SIZE(sizes)]);
	memset(messages, 0, sizeof(messages));
	memset(consumers, 0, sizeof(consumers));
	message_count = 0;
	on_disk = c->node_count == 1 || random_below(3) > 0;
	faults = random_below(8) == 0	? FAULTS_DRAINS
		 : random_below(3) == 0 ? FAULTS_CRASHES
					: FAULTS_ALL;
	bad_node = random_node();
	ack_delay_ns = random_below(2) ? 20 * MS : 3 * SEC;
	for (unsigned i = 0; i < QUEUES; i++)
		policies[i] = (struct rp_queue_policy){.match = names[i],
			.dedup_ns = i == PLAIN ? 100 * SEC : 0,
			.storage = {on_disk ? RP_QUEUE_DISK : RP_QUEUE_REPLICATED,
				c->node_count == 5 && random_below(3) == 0 ? 5 : 0}};
	c->policies = policies;
	c->policy_count = QUEUES;
	c->hooks = (struct cluster_hooks){on_event, on_ended};
	c->memory_bytes = on_disk && random_below(2) ? 1u << 20 : 64u << 20;
	world.file_bytes = 16u << 10;
	running = producing = true;
	heal();
	reconnect(NULL);
	await_health();
	produce(NULL);
	for (unsigned i = 0; i < ROUNDS; i++) {
		cluster_run(c, random_below(2 * SEC));
		run_round();
	}
	producing = false;
	ack_delay_ns = 5 * MS;
	cluster_run(c, 15 * SEC);
	for (unsigned i = 0;
		world_info((unsigned)(world_record(names[PLAIN])->dispatcher - node_id(0)),
			names[PLAIN])
			.messages > 0;
		i++) {
		CHECK(i < 60, "the queue does not become empty");
		cluster_run(c, SEC);
	}
	for (unsigned i = 0; i < message_count; i++) {
		const struct message *m = &messages[i];

		CHECK(!m->confirmed || m->ack_sent || (m->queue == JOBS && faults != FAULTS_DRAINS),
			"message %u is lost", i);
	}
	for (unsigned i = 0; i < c->node_count; i++)
		cluster_totals(c, i);
	running = false;
	world_fini();
}

int main(int argc, char **argv)
{
	uint64_t first = argc > 1 ? strtoull(argv[1], NULL, 0) : 0,
		 count = argc > 2 ? strtoull(argv[2], NULL, 0) : 1;

	rp_log_set_level(count == 1 ? RP_LOG_INFO : RP_LOG_CRIT);
	for (seed = first; seed < first + count; seed++)
		run_seed();
	return 0;
}
