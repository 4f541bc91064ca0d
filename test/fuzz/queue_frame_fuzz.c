/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Fuzzes rp_queues_receive() with the frames of a faulty peer.
 *
 * Two engines exchange real traffic, so that frames carry valid ids. The input is a sequence of
 * steps of four bytes: an action, a 16-bit argument and a value. Some actions are those of clients
 * and operators, and the others damage, repeat or invent frames. No engine may crash or leak
 * memory.
 */

#include <base/util/assert.h>
#include <base/util/bytes.h>
#include <base/util/log.h>
#include <catalog/catalog.h>
#include <model/inbox.h>
#include <check/queue/check.h>
#include <queue/queue.h>
#include <queue/task.h>

#include "../unit/queue/message_command.h"

#define WIRE_BYTES (1u << 20)
#define STEPS_MAX 512
#define SPAN(text) ((struct rp_span){(const uint8_t *)(text), sizeof(text) - 1})
#define NAME SPAN("q")

enum action { PUT, SUBSCRIBE, ACK, REJECT, DRAIN, WAIT, PASS, DAMAGE, REPEAT, INVENT, ACTIONS };

static struct side {
	struct rp_queues *qs;
	uint64_t handle, last_id;
	size_t out_bytes;
	uint8_t out[WIRE_BYTES];
} sides[2];
static uint64_t now_ns;

static uint8_t *on_send(void *ctx, uint64_t node, uint32_t hash, uint32_t bytes)
{
	struct side *s = ctx;

	if (bytes > WIRE_BYTES - s->out_bytes)
		return NULL;
	s->out_bytes += bytes;
	return s->out + s->out_bytes - bytes;
}

static bool on_congested(void *ctx, uint64_t node, uint32_t hash)
{
	return false;
}

static void on_result(void *ctx, uint64_t token, const struct rp_queue_result *result)
{
	RP_ASSERT(result->status < RP_QSTATUS_COUNT);
}

static int on_deliver(void *ctx, uint64_t handle, const struct rp_queue_delivery *d)
{
	struct rp_batch_summary summary;

	RP_ASSERT(rp_batch_check(d->batch, d->count, &summary));
	((struct side *)ctx)->last_id = d->first_id;
	return 0;
}

static int on_notice(void *ctx, uint64_t handle, const struct rp_queue_notice *notice)
{
	RP_ASSERT(notice->key.length <= RP_MESSAGE_KEY_BYTES_MAX);
	return 0;
}

static void on_recall(void *ctx, uint64_t handle)
{
}

static void on_ended(void *ctx, uint64_t handle, enum rp_queue_end reason)
{
	RP_ASSERT(reason <= RP_QUEUE_END_UNAVAILABLE);
}

static int on_dead_letter(void *ctx, uint64_t token, const struct rp_queue_dead_letter *letter)
{
	return 0;
}

static void on_claimed(void *ctx, struct rp_span name, uint32_t epoch, bool pinned)
{
}

static void on_released(void *ctx, struct rp_span name, uint32_t epoch)
{
}

static void on_presence(void *ctx, struct rp_span name, const uint8_t uuid[RP_UUID_BYTES],
	enum rp_queue_presence presence, const struct rp_consumer_settings *settings)
{
}

static bool on_records_congested(void *ctx)
{
	return false;
}

static void submit(struct side *s, enum rp_queue_command type, const void *body, size_t bytes)
{
	const struct rp_queue_request request = {.type = type,
		.is_unawaited = type == RP_QUEUE_ACK || type == RP_QUEUE_PUBLISH,
		.name = NAME,
		.hash = rp_queue_hash("q", 1),
		.body_bytes = (uint32_t)bytes};

	rp_queue_submit(
		s->qs, &request, (struct rp_span){body, bytes}, (struct rp_span){0}, now_ns);
}

/* An action with such a value is for one of a few tasks. */
static bool is_for_task(enum action action, uint8_t value)
{
	return action <= REJECT && (value & 0xc0) == 0x40;
}

static void task_action(struct side *s, enum action action, uint8_t value)
{
	const struct rp_fields f = {
		.task = {.attempts = 2, .max_bytes = 16, .keep_ms = RP_TASK_KEEP_MS_MIN}};
	const uint8_t id = (uint8_t)('a' + value / 4 % 4);
	static const enum rp_queue_command others[] = {RP_QUEUE_TASK_CANCEL, RP_QUEUE_TASK_RETRY,
		RP_QUEUE_TASK_FORGET, RP_QUEUE_TASK_LIST};
	enum rp_queue_command type = action == SUBSCRIBE ? RP_QUEUE_TASK_GET : others[value & 3];
	uint8_t body[128] = {0}, fields[64], *end = body;

	if (action == ACK) {
		const struct rp_queue_retry retry = {{.id = s->last_id}, .has_code = value & 1};
		const struct rp_queue_finish finish = {retry.message, .is_failure = value & 1};

		end = rp_span_write(
			end, value & 2 ? RP_COMMAND_SPAN(retry) : RP_COMMAND_SPAN(finish));
		end = rp_span_write(end, SPAN("CODE\nwhy"));
		submit(s, value & 2 ? RP_QUEUE_RETRY : RP_QUEUE_FINISH, body, (size_t)(end - body));
		return;
	}
	if (action == PUT) {
		end = rp_span_write(end, RP_COMMAND_SPAN((struct rp_queue_task_submit){{0}}));
		end = rp_message_write(
			end, &(struct rp_message){{&id, 1}, {fields, rp_fields_size(&f)},
				     SPAN("value"), rp_fields_write(fields, &f)});
		submit(s, RP_QUEUE_TASK_SUBMIT, body, (size_t)(end - body));
		return;
	}
	if (type == RP_QUEUE_TASK_LIST) {
		const struct rp_queue_task_list list = {.rows_left = 2, .states = value};

		submit(s, type, &list, sizeof(list));
		return;
	}
	if (type == RP_QUEUE_TASK_GET) {
		*(struct rp_queue_task_get *)body =
			(struct rp_queue_task_get){.wait_ms = value & 1 ? 5000 : 0,
				.flags = RP_TASK_WANT_RESULT | RP_TASK_WANT_HISTORY};
	}
	end += rp_command_bytes(type);
	*end++ = id;
	submit(s, type, body, (size_t)(end - body));
}

/* Submits three jobs, of which the last two form a run if the queue is on the other side. */
static void submit_jobs(struct side *s)
{
	for (uint64_t id = 1; id <= 3; id++) {
		const struct rp_fields f = {
			.job_id = id, .ttl_us = 10000000, .meta.reply_to = SPAN("replies")};
		uint8_t body[192], fields[96], key[RP_INBOX_KEY_BYTES], *end;
		const struct rp_message job = {.key = {key, sizeof(key)},
			.fields = {fields, rp_fields_size(&f)},
			.flags = rp_fields_write(fields, &f) | RP_MESSAGE_JOB | RP_MESSAGE_RAW};

		rp_inbox_key_write(key, id);
		end = rp_span_write(body, RP_COMMAND_SPAN((struct rp_queue_publish){.count = 1}));
		end = rp_message_write(end, &job);
		submit(s, RP_QUEUE_PUBLISH, body, (size_t)(end - body));
	}
}

/* Submits a run with the response to the first of those jobs. */
static void submit_responses(struct side *s)
{
	const struct rp_message chunk = {.value = SPAN("value"), .flags = RP_MESSAGE_FINAL};
	const struct rp_queue_run_item item = {.job_id = 1,
		.attempt = 1,
		.bytes = (uint16_t)(RP_INBOX_KEY_BYTES + rp_message_size(&chunk))};
	uint8_t body[128], *end = rp_span_write(body, RP_COMMAND_SPAN(item));

	rp_inbox_key_write(end, item.job_id);
	end = rp_message_write(end + RP_INBOX_KEY_BYTES, &chunk);
	submit(s, RP_QUEUE_RESPOND_RUN, body, (size_t)(end - body));
}

static void client_action(struct side *s, enum action action, uint8_t value)
{
	const struct rp_message message = {.key = SPAN("key"), .value = SPAN("value")};
	const struct rp_queue_message_ref ref = {.id = s->last_id};
	uint8_t body[64] = {0}, *end;

	if (action == PUT && value == UINT8_MAX) {
		end = body + sizeof(struct rp_queue_import);
		((struct rp_queue_import *)body)->restore = (uint32_t)now_ns;
		*(struct rp_queue_saved *)end = (struct rp_queue_saved){.deliveries = 1};
		end = rp_message_write(end + sizeof(struct rp_queue_saved), &message);
		submit(s, RP_QUEUE_IMPORT, body, (size_t)(end - body));
		submit(s, RP_QUEUE_EXPORT, body, sizeof(struct rp_queue_export));
	} else if (action == PUT && value == UINT8_MAX - 1) {
		submit_jobs(s);
	} else if (action == PUT && value == UINT8_MAX - 2) {
		submit_responses(s);
	} else if (action == PUT) {
		*(struct rp_queue_publish *)body = (struct rp_queue_publish){.count = 1};
		end = rp_message_write(body + sizeof(struct rp_queue_publish), &message);
		submit(s, RP_QUEUE_PUBLISH, body, (size_t)(end - body));
	} else if (action == SUBSCRIBE) {
		rp_queue_subscribe(s->qs,
			&(struct rp_queue_subscription){.handle = ++s->handle, .name = NAME},
			now_ns);
	} else if (action == ACK) {
		*(struct rp_queue_range *)(body + sizeof(struct rp_queue_ack)) =
			(struct rp_queue_range){s->last_id, 1};
		submit(s, RP_QUEUE_ACK, body,
			sizeof(struct rp_queue_ack) + sizeof(struct rp_queue_range));
	} else if (action == REJECT) {
		enum rp_queue_command type = value & 1 ? RP_QUEUE_RETRY : RP_QUEUE_REJECT;
		struct rp_span head = message_command(type, ref, 0);

		submit(s, type, head.data, head.length);
	} else {
		rp_queues_set_mode(
			s->qs, value & 1 ? RP_QUEUES_DRAINING : RP_QUEUES_SERVING, now_ns);
	}
}

/* Passes bytes from side `i` to the other side, and resets the stream as a shard would. */
static void pass(unsigned i, const uint8_t *bytes, size_t length)
{
	if (rp_queues_receive(sides[!i].qs, i + 1, (struct rp_span){bytes, length}, now_ns) ==
		(int64_t)length)
		return;
	for (unsigned k = 0; k < 2; k++) {
		sides[k].out_bytes = 0;
		rp_queues_peer_reset(sides[k].qs, 2 - k, 0, UINT32_MAX, now_ns);
	}
}

static void wire_action(
	unsigned i, enum action action, uint16_t argument, uint8_t value, struct rp_reader *r)
{
	struct side *s = &sides[i];
	size_t length = s->out_bytes;

	if (action == INVENT) {
		length = RP_MIN((size_t)argument, rp_reader_left(r));
		pass(i, rp_read_bytes(r, length), length);
	} else if (action == DAMAGE && length > 0) {
		s->out[argument % length] ^= value;
	} else {
		if (action == PASS)
			s->out_bytes = 0;
		pass(i, s->out, length);
	}
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	static const struct rp_queue_ops ops = {.send = on_send,
		.congested = on_congested,
		.result = on_result,
		.deliver = on_deliver,
		.notify = on_notice,
		.recall = on_recall,
		.ended = on_ended,
		.dead_letter = on_dead_letter,
		.claimed = on_claimed,
		.released = on_released,
		.presence = on_presence,
		.records_congested = on_records_congested};
	static const struct rp_catalog catalog = {.cluster_version = RP_CLUSTER_VERSION_MAX};
	struct rp_queue_budget budget = {.limit_bytes = 64u << 20};
	struct rp_reader r = rp_reader_of(data, size);

	rp_log_set_level(RP_LOG_CRIT);
	now_ns = RP_NS_PER_S;
	for (unsigned i = 0; i < 2; i++) {
		const struct rp_queues_config config = {.node = i + 1,
			.seed = i,
			.shards = 1,
			.queues_max = 8,
			.consumers_max = 8,
			.dead_after_ns = 3 * RP_NS_PER_S,
			.accept_ns = 5 * RP_NS_PER_S,
			.pin_ns = RP_NS_PER_S,
			.limits = {.value_bytes_max = 1024,
				.depth_max = 1024,
				.bytes_max = 1 << 20,
				.replay_bytes = 1 << 20,
				.resume_ns = RP_NS_PER_S,
				.idle_ns = 10 * RP_NS_PER_S},
			.budget = &budget};

		sides[i].qs = rp_queues_create(&config, &ops, &sides[i], now_ns);
		rp_queues_set_catalog(sides[i].qs, &catalog);
		sides[i].handle = sides[i].last_id = sides[i].out_bytes = 0;
		rp_queues_set_node(sides[i].qs, 1, RP_NODE_ONLINE, now_ns);
		rp_queues_set_node(sides[i].qs, 2, RP_NODE_ONLINE, now_ns);
		rp_queues_set_reachable(sides[i].qs, 2 - i, true, now_ns);
	}
	for (unsigned step = 0; step < STEPS_MAX && rp_reader_left(&r) >= 4; step++) {
		uint8_t first = rp_read_u8(&r);
		uint16_t argument = rp_read_le16(&r);
		uint8_t value = rp_read_u8(&r);
		enum action action = (enum action)(first / 2 % ACTIONS);

		if (is_for_task(action, value))
			task_action(&sides[first & 1], action, value);
		else if (action < WAIT)
			client_action(&sides[first & 1], action, value);
		else if (action > WAIT)
			wire_action(first & 1, action, argument, value, &r);
		now_ns += (action == WAIT ? argument : 1) * RP_NS_PER_MS;
		for (unsigned i = 0; i < 2; i++) {
			rp_queues_poll(sides[i].qs, now_ns);
			rp_queues_assert(sides[i].qs, NULL, NULL);
		}
	}
	rp_queues_destroy(sides[0].qs);
	rp_queues_destroy(sides[1].qs);
	RP_ASSERT(budget.used_bytes == 0);
	return 0;
}
