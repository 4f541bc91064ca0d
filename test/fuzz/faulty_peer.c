/* SPDX-License-Identifier: Apache-2.0 */

/* The clients and the damage of the fuzz targets that run a whole cluster. See faulty_peer.h. */

#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include <base/util/assert.h>
#include <base/util/buffer.h>
#include <base/util/log.h>
#include <queue/task.h>

#include "faulty_peer.h"

#define DAMAGES_MAX 16
#define KINDS_MAX 32
#define KEPT_MAX 64
#define CONSUMERS_MAX 32
/* The driver reports an input that takes this long, because a node is then in an endless loop. */
#define HANG_S 120

#define OPTION_TINY_BUDGET 0x10
#define OPTION_LARGE_MESSAGE 0x20
#define OPTION_DEAD_LETTERS 0x40
#define OPTION_GROUP_LIMIT 0x80

enum operation { FLIP, ADD, SUBTRACT, SET, ZEROS, ONES, REPEAT, OPERATION_COUNT };

struct RP_PACKED damage {
	uint8_t kind, number;
	uint16_t position;
	uint8_t operation, operand;
};

static struct {
	struct cluster *cluster;
	const struct faulty_peer_ops *ops;
	uint8_t options;
	const struct damage *damages;
	size_t damage_count;
	/* For each kind: the number of frames so far, and the start of the last frame. */
	unsigned seen[KINDS_MAX];
	uint8_t previous[KINDS_MAX][64];

	struct consumer {
		const char *queue;
		unsigned node;
	} consumers[CONSUMERS_MAX];
	uint8_t consumer_count;
	struct kept {
		uint8_t consumer;
		uint64_t id;
	} kept[KEPT_MAX];
	unsigned kept_count, ack_node;
	unsigned published, delivered;
	bool acks_all;
} peer;

/* ---- Damage ---- */

static void apply(const struct damage *d, uint8_t *body, size_t length)
{
	/* Most fields are at the start of a frame. */
	size_t at = d->position / 2 % (d->position % 2 ? length : RP_MIN(length, (size_t)64));
	size_t width = RP_MIN((size_t)1 << d->operand % 4, length - at);

	switch ((enum operation)(d->operation % OPERATION_COUNT)) {
	case FLIP:
		body[at] ^= (uint8_t)(1u << d->operand % 8);
		break;
	case ADD:
		body[at] += 1 + d->operand % 4;
		break;
	case SUBTRACT:
		body[at] -= 1 + d->operand % 4;
		break;
	case SET:
		body[at] = d->operand;
		break;
	case ZEROS:
		memset(body + at, 0, width);
		break;
	case ONES:
		memset(body + at, 0xff, width);
		break;
	case REPEAT:
	case OPERATION_COUNT:
		memcpy(body, peer.previous[d->kind % peer.ops->kind_count],
			RP_MIN(at + 1, sizeof(peer.previous[0])));
		break;
	}
}

/* A damage hits every eighth frame of its kind, so that no damage waits for a frame in vain. */
static void damage_frame(unsigned kind, uint8_t *body, size_t length)
{
	uint8_t *intact = malloc(length);

	RP_ASSERT(intact != NULL && kind < KINDS_MAX);
	memcpy(intact, body, length);
	for (const struct damage *d = peer.damages; d < peer.damages + peer.damage_count; d++) {
		if (d->kind % peer.ops->kind_count == kind && d->number % 8 == peer.seen[kind] % 8)
			apply(d, body, length);
	}
	if (peer.ops->sign)
		peer.ops->sign(body, (struct rp_span){intact, length});
	memcpy(peer.previous[kind], intact, RP_MIN(length, sizeof(peer.previous[0])));
	free(intact);
}

static void tamper(uint8_t *bytes, size_t length)
{
	/* The peer recovers after this many frames of a kind, so that every exchange ends. */
	const unsigned faulty_frames = 512;
	const struct frame_header *h;

	for (size_t at = 0; at < length; at += h->bytes) {
		size_t head_bytes;
		unsigned kind;

		h = (const void *)(bytes + at);
		head_bytes = sizeof(*h) + h->name_bytes;
		kind = peer.ops->kind_of(h, bytes + at + head_bytes);
		if (kind == peer.ops->kind_count || peer.seen[kind] == faulty_frames)
			continue;
		damage_frame(kind, bytes + at + head_bytes, h->bytes - head_bytes);
		peer.seen[kind]++;
	}
}

/* ---- Clients ---- */

static void give_back(uint8_t consumer, uint64_t id, enum rp_queue_command type, bool may_park)
{
	const struct rp_queue_retry retry = {{{consumer}, id}, .delay_ms = 9000};
	const struct rp_queue_reject reject = {retry.message, may_park};
	const struct consumer *k = &peer.consumers[consumer];

	cluster_submit(peer.cluster, k->node, k->queue, type,
		type == RP_QUEUE_RETRY ? RP_COMMAND_SPAN(retry) : RP_COMMAND_SPAN(reject),
		text("why"), NULL, NULL);
}

/* Sends a chunk, and keeps the job. */
static void start_job(uint8_t consumer, const struct rp_message *job)
{
	cluster_publish(peer.cluster, peer.consumers[consumer].node, "qr",
		&(struct rp_message){.key = job->key, .value = text("chunk")}, NULL, NULL);
}

static void on_event(uint64_t handle, uint64_t event, uint64_t id, uint32_t deliveries,
	const struct rp_message *m)
{
	const struct consumer *k = &peer.consumers[handle];
	uint8_t consumer = (uint8_t)handle;
	unsigned turn;

	if (deliveries == 0 || strcmp(k->queue, "qr") == 0)
		return;
	turn = peer.acks_all ? 0 : peer.delivered++ % 9;
	if (turn == 0)
		cluster_ack(peer.cluster, k->node, k->queue, consumer, id, 1, NULL, NULL);
	else if (turn == 2)
		give_back(consumer, id, RP_QUEUE_RETRY, /* may_park= */ false);
	else if (turn == 4)
		give_back(consumer, id, RP_QUEUE_REJECT, /* may_park= */ false);
	else if (turn == 6)
		give_back(consumer, id, RP_QUEUE_REJECT, /* may_park= */ true);
	else if (m->flags & RP_MESSAGE_JOB)
		start_job(consumer, m);
	else if (peer.kept_count < KEPT_MAX)
		peer.kept[peer.kept_count++] = (struct kept){consumer, id};
}

static void on_ended(uint64_t handle, enum rp_queue_end reason)
{
}

static void publish(unsigned node, struct rp_attributes attributes, size_t bytes)
{
	static const uint8_t value[RP_BUFFER_BYTES_MIN];
	const struct rp_fields f = {.attributes = attributes};
	uint8_t fields[sizeof(struct rp_attributes_header) + 2 * RP_ATTRIBUTE_BYTES_MAX];
	char key[16];

	snprintf(key, sizeof(key), "%u", ++peer.published);
	cluster_publish(peer.cluster, node, "q",
		&(struct rp_message){text(key), {fields, rp_fields_size(&f)}, {value, bytes},
			rp_fields_write(fields, &f)},
		NULL, NULL);
}

/* Submits tasks, and cancels the first one so that the queue has an outcome. */
static void submit_tasks(unsigned node)
{
	const struct rp_fields f = {.task = {.attempts = 3, .max_bytes = 16, .keep_ms = 12000}};
	const struct rp_queue_task_submit request = {0};
	const struct rp_span head = {(const uint8_t *)&request, sizeof(request)};
	uint8_t fields[64], bytes[128];
	struct rp_message m = {.fields = {fields, rp_fields_size(&f)}, .value = text("task")};
	char id[16];

	m.flags = rp_fields_write(fields, &f);
	for (unsigned i = 0; i < 4; i++) {
		snprintf(id, sizeof(id), "%u", ++peer.published);
		m.key = text(id);
		rp_message_write(bytes, &m);
		cluster_submit(peer.cluster, node, "q", RP_QUEUE_TASK_SUBMIT, head,
			(struct rp_span){bytes, rp_message_size(&m)}, NULL, NULL);
		if (i == 0)
			cluster_submit(peer.cluster, node, "q", RP_QUEUE_TASK_CANCEL,
				RP_COMMAND_SPAN((struct rp_queue_task_cancel){{0}}), m.key, NULL,
				NULL);
	}
}

void faulty_peer_publish(unsigned node)
{
	static const char *const job_keys[] = {"a", "b", "c", "d", "xa", "xb"};
	const struct rp_attributes plain = {0};

	submit_tasks(node);
	for (unsigned i = 0; i < 8; i++)
		publish(node, plain, 1);
	for (uint8_t i = 0; i < 3; i++) {
		publish(node, (struct rp_attributes){.has_priority = true, .priority = 4 * i}, 1);
		publish(node, (struct rp_attributes){.group = text("g")}, 1);
		publish(node, plain, 1);
	}
	publish(node, (struct rp_attributes){.delay_ms = 9000}, 1);
	if (peer.options & OPTION_LARGE_MESSAGE)
		publish(node, plain, RP_BUFFER_BYTES_MIN);
	for (unsigned i = 0; i < RP_ARRAY_SIZE(job_keys); i++)
		cluster_submit_job(peer.cluster, node, "qj", "qr", ++peer.published, job_keys[i],
			12 * SEC, NULL, NULL);
	cluster_run(peer.cluster, SEC / 2);
}

static void subscribe(unsigned node, const char *queue, const char *settings)
{
	uint8_t consumer = ++peer.consumer_count;

	RP_ASSERT(consumer < CONSUMERS_MAX);
	peer.consumers[consumer] = (struct consumer){queue, node};
	cluster_subscribe(peer.cluster, node, queue, consumer, consumer, 0, settings);
	cluster_run(peer.cluster, 50 * MS);
}

void faulty_peer_consume(unsigned node)
{
	subscribe(node, "q", ";prefetch=5");
	subscribe(node, "q", ";group=g;pending_max=2;match=1;ack_timeout_ms=8000");
	/* The chunks of the other jobs wait for a requester. */
	subscribe(node, "qr", ";match=x");
	subscribe(node, "qj", ";prefetch=4");
}

static void ack_kept(void *unused)
{
	const struct kept *kept;

	if (peer.kept_count == 0)
		return;
	kept = &peer.kept[--peer.kept_count];
	cluster_ack(peer.cluster, peer.ack_node, peer.consumers[kept->consumer].queue,
		kept->consumer, kept->id, 1, NULL, NULL);
}

void faulty_peer_ack_soon(unsigned node)
{
	/* The dispatcher keeps the result of the last command, if that result has data. */
	cluster_submit(peer.cluster, !node, "qj", RP_QUEUE_STAT,
		RP_COMMAND_SPAN((struct rp_queue_stat){0}), text(""), NULL, NULL);
	cluster_run(peer.cluster, 10 * MS);
	peer.ack_node = node;
	for (unsigned i = 1; i <= 4; i++)
		cluster_after(peer.cluster, i * peer.cluster->latency_ns / 2, ack_kept, NULL);
}

uint64_t faulty_peer_kept_id(void)
{
	return peer.kept[0].id;
}

void faulty_peer_empty_queues(unsigned node)
{
	const struct rp_queue_purge parked = {0, UINT64_MAX, RP_QUEUE_REQUEUE_PARKED};
	struct cluster *c = peer.cluster;

	faulty_peer_publish(node);
	peer.acks_all = true;
	subscribe(node, "q", "");
	subscribe(node, "qj", "");
	subscribe(node, "qr", "");
	cluster_submit(c, node, "q", RP_QUEUE_PURGE,
		(struct rp_span){(const uint8_t *)&parked, sizeof(parked)}, text(""), NULL, NULL);
	cluster_run(c, 16 * SEC);
	cluster_clear(c, node, "q", RP_QUEUE_PURGED, NULL, NULL);
	cluster_run(c, 100 * MS);
	/* This checks that the counters add up. */
	for (unsigned i = 0; i < c->node_count; i++)
		cluster_totals(c, i);
}

unsigned faulty_peer_init(struct cluster *c, const struct faulty_peer_ops *ops,
	struct rp_span input, struct rp_queue_policy *policy)
{
	const uint8_t *options = span_take(&input, 1);

	memset(&peer, 0, sizeof(peer));
	peer.cluster = c;
	peer.ops = ops;
	peer.options = options ? *options : 0;
	peer.damages = (const void *)input.data;
	peer.damage_count = RP_MIN(input.length / sizeof(struct damage), (size_t)DAMAGES_MAX);
	*policy = (struct rp_queue_policy){.match = "q*",
		.dedup_ns = 10 * SEC,
		.deliveries_max = 3,
		.dead_letter = peer.options & OPTION_DEAD_LETTERS ? "dead" : NULL,
		.group_limit = peer.options & OPTION_GROUP_LIMIT ? 1 : 0};
	c->policies = policy;
	c->policy_count = 1;
	c->work_max = peer.options & OPTION_TINY_BUDGET ? 8 : 0;
	c->hooks = (struct cluster_hooks){on_event, on_ended};
	c->tamper = tamper;
	rp_log_set_level(RP_LOG_CRIT);
	alarm(HANG_S);
	return peer.options & 0x0f;
}
