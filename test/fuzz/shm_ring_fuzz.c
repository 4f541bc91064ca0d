/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Fuzzes a shard's reader of a client's request ring, in front of a real queue engine.
 *
 * The input is a sequence of steps. Each step has an action byte and a 16-bit argument. Most steps
 * append records to the ring, and the others damage the positions, read events, enqueue a job, or
 * let time pass. Nothing may crash or leak, and the engine must never get a plain message with job
 * fields or with invalid headers.
 */

#include <errno.h>
#include <stdlib.h>
#include <sys/eventfd.h>
#include <unistd.h>

#include <api/shm/session.h>
#include <api/shm/socket.h>
#include <base/util/assert.h>
#include <base/util/bytes.h>
#include <base/util/log.h>
#include <model/job_meta.h>
#include <model/key.h>
#include <model/policy.h>
#include <service/channel.h>

#define RING_BYTES 65536u
#define STEPS_MAX 256
#define SPAN(text) ((struct rp_span){(const uint8_t *)(text), sizeof(text) - 1})

enum action { APPEND, APPEND_FOR_LAST, DAMAGE, READ, JOB, WAIT, BUSY, DRAIN, PUBLISH, ACTIONS };

static struct rp_queues *qs;
static struct rp_service *service;
static struct shm_poller *poller;
static struct rp_buffer_pool *buffers;
static uint64_t now_ns, last_id;
static bool busy, released;

/* ---- The service ---- */

static void service_follow_up(struct rp_channel *s, const struct rp_queue_request *request,
	struct rp_span head, struct rp_span rest)
{
	RP_ASSERT(rp_queue_name_is_valid(request->name));
	rp_queue_submit(qs, request, head, rest, now_ns);
}

static int service_submit(struct rp_channel *s, const struct rp_queue_request *request,
	struct rp_span head, struct rp_span rest)
{
	struct rp_batch_summary summary;

	if (request->type == RP_QUEUE_PUBLISH) {
		const struct rp_queue_publish *p = (const void *)head.data;
		struct rp_span batch = rest;

		RP_ASSERT(!p->flags && rp_batch_check(batch, p->count, &summary) &&
			  !(summary.flags & ~(RP_MESSAGE_HEADERS | RP_MESSAGE_ATTRIBUTES)));
		while (batch.length > 0) {
			struct rp_message m = rp_batch_take(&batch);
			struct rp_fields f;

			RP_ASSERT(rp_fields_read(&f, &m) && f.legacy_headers.length == 0 &&
				  rp_headers_check(f.headers));
		}
	}
	if (busy)
		return -EAGAIN;
	service_follow_up(s, request, head, rest);
	return 0;
}

static int service_subscribe(struct rp_channel *s, const struct rp_queue_subscription *request)
{
	if (busy)
		return -EAGAIN;
	rp_queue_subscribe(qs, request, now_ns);
	return 0;
}

static void service_unsubscribe(
	struct rp_channel *s, uint32_t hash, uint64_t handle, enum rp_queue_close how)
{
	rp_queue_unsubscribe(qs, handle, how, now_ns);
}

static void service_prefetch(struct rp_channel *s, const struct rp_span *names, unsigned count)
{
	rp_queues_prefetch(qs, names, count);
}

static void service_written(struct rp_channel *s, uint32_t hash, uint64_t handle, uint64_t event)
{
	rp_queue_written(qs, handle, event, now_ns);
}

static void service_recalled(struct rp_channel *s, uint32_t hash, uint64_t handle, uint64_t event)
{
	rp_queue_recalled(qs, handle, event, now_ns);
}

/* ---- The engine's callbacks ---- */

static int on_deliver(void *ctx, uint64_t handle, const struct rp_queue_delivery *d)
{
	last_id = d->job_id ? last_id : d->first_id;
	return rp_service_callbacks.deliver(ctx, handle, d) ? RP_QUEUE_WRITTEN : 0;
}

static int on_revoke(void *ctx, uint64_t handle, uint64_t event, uint64_t id, struct rp_span key)
{
	rp_service_callbacks.revoke(ctx, handle, event, id, key);
	return 0;
}

static void on_claimed(void *ctx, struct rp_span name, uint32_t epoch, bool pinned)
{
}

static void on_released(void *ctx, struct rp_span name, uint32_t epoch)
{
}

static void on_presence(void *ctx, struct rp_span name, const uint8_t uuid[RP_UUID_BYTES],
	enum rp_queue_presence presence, struct rp_span settings)
{
}

static bool on_records_congested(void *ctx)
{
	return false;
}

static struct rp_queues *engine_create(struct rp_queue_budget *budget)
{
	static struct rp_queue_ops ops;
	const struct rp_queues_config config = {.node = 1,
		.shards = 1,
		.queues_max = 8,
		.consumers_max = 8,
		.dead_after_ns = 3 * RP_NS_PER_S,
		.accept_ns = 5 * RP_NS_PER_S,
		.pin_ns = RP_NS_PER_S,
		.limits = {.value_bytes_max = 1 << 20,
			.depth_max = 1024,
			.bytes_max = 8 << 20,
			.replay_bytes = 1 << 20,
			.resume_ns = RP_NS_PER_S,
			.idle_ns = 10 * RP_NS_PER_S},
		.budget = budget,
		.buffers = buffers};

	ops = (struct rp_queue_ops){.result = rp_service_callbacks.result,
		.deliver = on_deliver,
		.revoke = on_revoke,
		.recall = rp_service_callbacks.recall,
		.ended = rp_service_callbacks.ended,
		.claimed = on_claimed,
		.released = on_released,
		.presence = on_presence,
		.records_congested = on_records_congested};
	return rp_queues_create(&config, &ops, service, now_ns);
}

/* ---- The control thread ---- */

static void ignore(void *ctx)
{
}

static void on_failed(void *ctx, void *reason)
{
}

static void on_session_released(void *ctx, void *unused)
{
	released = true;
}

/* ---- The steps ---- */

/* Enqueues a job of `bytes` bytes on the queue "q". Large jobs exercise the backlog. */
static void enqueue_job(size_t bytes)
{
	static uint8_t value[1 << 20];
	uint8_t key[RP_INBOX_KEY_BYTES];
	struct rp_job_request request = {.queue = SPAN("q"),
		.key = {key, sizeof(key)},
		.value = {value, bytes},
		.message_flags = RP_MESSAGE_RAW,
		.fields = {.ttl_us = 60000000, .meta.reply_to = SPAN("replies")}};

	rp_inbox_key_write(key, now_ns);
	rp_service_submit_job(service, NULL, &request);
}

static void append(struct shm_session *s, struct rp_reader *r, size_t bytes, bool for_last)
{
	uint8_t *at = s->map.requests + s->map.shared->request_head % RING_BYTES;

	bytes = RP_MIN(bytes, rp_reader_left(r));
	rp_span_write(at, (struct rp_span){rp_read_bytes(r, bytes), bytes});
	/* A fuzzer cannot guess the id of a delivered message. */
	if (for_last && bytes >= sizeof(struct shm_request) + sizeof(last_id))
		memcpy(at + sizeof(struct shm_request), &last_id, sizeof(last_id));
	if (for_last && bytes >= sizeof(struct shm_request))
		memcpy(at + offsetof(struct shm_request, id), &last_id, sizeof(last_id));
	s->map.shared->request_head += shm_align(bytes);
}

/* Appends a valid record with one message for queue number 0. A large message takes a buffer. */
static void append_publish(struct shm_session *s, uint16_t value_bytes)
{
	const struct shm_message m = {.value_bytes = value_bytes % 60000, .key_bytes = 1};
	const struct shm_request r = {
		.bytes = (uint32_t)(sizeof(r) + sizeof(m) + 1 + m.value_bytes),
		.type = SHM_PUBLISH,
		.arg = 1};
	uint8_t *at = s->map.requests + s->map.shared->request_head % RING_BYTES;

	memset(at, 'k', r.bytes);
	memcpy(at, &r, sizeof(r));
	memcpy(at + sizeof(r), &m, sizeof(m));
	s->map.shared->request_head += shm_align(r.bytes);
}

static void step(struct shm_session *s, struct rp_reader *r)
{
	enum action action = (enum action)(rp_read_u8(r) % ACTIONS);
	uint16_t argument = rp_read_le16(r);
	struct shm_shared *shared = s->map.shared;

	if (action <= APPEND_FOR_LAST)
		append(s, r, argument, action == APPEND_FOR_LAST);
	else if (action == DAMAGE)
		*(argument & 64 ? &shared->event_tail : &shared->request_head) ^= 1ull
										  << argument % 64;
	else if (action == READ)
		shared->event_tail = shared->event_head;
	else if (action == JOB)
		enqueue_job((size_t)argument * 16);
	else if (action == PUBLISH)
		append_publish(s, argument);
	else if (action == BUSY)
		busy = !busy;
	else if (action == DRAIN)
		rp_queues_set_mode(
			qs, argument & 1 ? RP_QUEUES_DRAINING : RP_QUEUES_SERVING, now_ns);
	now_ns += (action == WAIT ? argument : 1) * RP_NS_PER_MS;
}

static void iterate(const struct rp_protocol *p)
{
	p->receive(p->ctx, now_ns);
	rp_service_flush(service);
	rp_queues_poll(qs, now_ns);
	p->flush(p->ctx, now_ns);
	p->sleep_begin(p->ctx, now_ns);
	p->sleep_end(p->ctx, false);
	rp_mailbox_run(poller->control);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	static const struct shm_owner_ops owner = {
		.failed = on_failed, .released = on_session_released};
	static struct rp_channel channel = {.submit = service_submit,
		.follow_up = service_follow_up,
		.prefetch = service_prefetch,
		.subscribe = service_subscribe,
		.unsubscribe = service_unsubscribe,
		.written = service_written,
		.recalled = service_recalled};
	static struct shm_map map;
	static const char *const frozen[] = {"/q/frozen/", "/q/q/p/x"};
	static struct rp_policy *policy;
	static int doorbell;
	struct rp_queue_budget budget = {.limit_bytes = 64u << 20};
	struct shm_session *s = calloc(1, sizeof(*s));
	struct rp_mailbox control = {.wake = ignore};
	struct rp_reader r = rp_reader_of(data, size);
	_Atomic uint32_t consumers = 0;
	struct rp_protocol protocol;
	struct rp_buffer_stats stats;

	if (!map.shared) {
		rp_log_set_level(RP_LOG_CRIT);
		close(shm_memory_create(&map, RING_BYTES));
		doorbell = eventfd(0, 0);
		policy = rp_policy_create(&(struct rp_policy_config){.readonly = {frozen, 2}});
	}
	memset(map.shared, 0, sizeof(*map.shared));
	memset(map.requests, 0, RING_BYTES);
	now_ns = RP_NS_PER_S;
	last_id = 0;
	busy = released = false;
	buffers = rp_buffer_pool_create(NULL);
	service = rp_service_create(&(struct rp_service_config){.channel = &channel,
		.now_ns = &now_ns,
		.node = 1,
		.shards = 1,
		.buffers = buffers});
	poller = shm_poller_create(service, NULL, &control, &owner, &protocol);
	poller->backlog_bytes_max = 2u << 20;
	qs = engine_create(&budget);
	rp_queues_set_node(qs, 1, RP_NODE_ONLINE, now_ns);
	s->map = map;
	s->socket = -1;
	s->doorbell = doorbell;
	s->poller = poller;
	s->rights = rp_rights_copy(
		(struct rp_rights){.root = true, .loopback = true, .policy = policy}, "");
	s->user_consumers = &consumers;
	shm_on_attach(s, NULL);

	for (unsigned i = 0; i < STEPS_MAX && rp_reader_left(&r) >= 3; i++) {
		step(s, &r);
		iterate(&protocol);
	}
	shm_on_hangup(s, NULL);
	for (unsigned i = 0; i < 3; i++, now_ns += RP_NS_PER_S)
		iterate(&protocol);
	RP_ASSERT(released && consumers == 0 && poller->backlog_bytes == 0);
	rp_queues_destroy(qs);
	shm_poller_destroy(poller);
	rp_service_destroy(service);
	free(s);
	rp_buffer_pool_stats(buffers, &stats);
	rp_buffer_pool_destroy(buffers);
	RP_ASSERT(budget.used_bytes == 0 && stats.in_use == 0);
	return 0;
}
