/* SPDX-License-Identifier: Apache-2.0 */

/* A shard with shared-memory sessions, without a daemon. See rig.h. */

#include <errno.h>
#include <stdlib.h>
#include <sys/eventfd.h>
#include <sys/socket.h>
#include <unistd.h>

#include <modules/shm/socket.h>
#include <base/util/assert.h>
#include <base/util/log.h>
#include <model/job_meta.h>
#include <model/key.h>
#include <check/queue/check.h>
#include <service/channel.h>

#include "rig.h"

struct rig rig;

/* ---- The service ---- */

static void service_follow_up(struct rp_channel *s, const struct rp_queue_request *request,
	struct rp_span head, struct rp_span rest)
{
	RP_ASSERT(rp_queue_name_is_valid(request->name));
	rp_queue_submit(rig.queues, request, head, rest, rig.now_ns);
}

static void check_plain(const struct rp_queue_publish *publish, struct rp_span batch)
{
	struct rp_batch_summary summary;

	RP_ASSERT(!publish->flags);
	RP_ASSERT(rp_batch_check(batch, publish->count, &summary));
	RP_ASSERT(!(summary.flags & ~(RP_MESSAGE_HEADERS | RP_MESSAGE_ATTRIBUTES)));
	while (batch.length > 0) {
		struct rp_message m = rp_batch_take(&batch);
		struct rp_fields f;

		RP_ASSERT(rp_fields_read(&f, &m));
		RP_ASSERT(rp_headers_check(f.headers));
	}
}

static int service_submit(struct rp_channel *s, const struct rp_queue_request *request,
	struct rp_span head, struct rp_span rest)
{
	if (request->type == RP_QUEUE_PUBLISH)
		check_plain((const void *)head.data, rest);
	if (rig.busy)
		return -EAGAIN;
	if (rig.confirms_late && request->is_unawaited) {
		struct rp_queue_request own = *request;

		rig.late_token = request->token;
		rig.late_ns = rig.now_ns + RP_QUEUE_CONFIRM_NS;
		own.result = &(struct rp_queue_result){0};
		service_follow_up(s, &own, head, rest);
		return 0;
	}
	service_follow_up(s, request, head, rest);
	return 0;
}

static enum rp_qstatus service_open_job(struct rp_channel *channel, uint64_t handle,
	const struct rp_queue_job_open *job, struct rp_span key, struct rp_span queue)
{
	if (rig.busy)
		return RP_Q_STALL;
	return rp_queue_open_job(rig.queues, handle, job, key, queue, rig.now_ns);
}

static int service_subscribe(struct rp_channel *s, const struct rp_queue_subscription *request)
{
	if (rig.busy)
		return -EAGAIN;
	rp_queue_subscribe(rig.queues, request, rig.now_ns);
	return 0;
}

static void service_unsubscribe(struct rp_channel *s, uint32_t hash, uint64_t handle,
	enum rp_queue_close how, uint64_t begun_task_event)
{
	rp_queue_unsubscribe(rig.queues, handle, how, begun_task_event, rig.now_ns);
}

static void service_prefetch(struct rp_channel *s, const struct rp_span *names, unsigned count)
{
	rp_queues_prefetch(rig.queues, names, count);
}

static void service_written(struct rp_channel *s, uint32_t hash, uint64_t handle, uint64_t event)
{
	rp_queue_written(rig.queues, handle, event, rig.now_ns);
}

static void service_recalled(struct rp_channel *s, uint32_t hash, uint64_t handle, uint64_t event)
{
	rp_queue_recalled(rig.queues, handle, event, rig.now_ns);
}

/* ---- The engine's callbacks ---- */

static int on_deliver(void *ctx, uint64_t handle, const struct rp_queue_delivery *d)
{
	rig.last_id = d->job_id ? rig.last_id : d->first_id;
	return rp_service_callbacks.deliver(ctx, handle, d) ? RP_QUEUE_WRITTEN : 0;
}

static int on_notice(void *ctx, uint64_t handle, const struct rp_queue_notice *notice)
{
	rp_service_callbacks.notify(ctx, handle, notice);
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

static struct rp_queues *engine_create(void)
{
	static struct rp_queue_ops ops;
	const struct rp_queues_config config = {.node = 1,
		.shards = 1,
		.queues_max = 8,
		.consumers_max = 8,
		.dead_after_ns = 3 * RP_NS_PER_S,
		.accept_ns = 5 * RP_NS_PER_S,
		.pin_ns = RP_NS_PER_S,
		.limits = {.value_bytes_max = RIG_OUTSIZE_VALUE_BYTES_MAX,
			.depth_max = 1024,
			.bytes_max = 8 << 20,
			.replay_bytes = 1 << 20,
			.resume_ns = RP_NS_PER_S,
			.idle_ns = 10 * RP_NS_PER_S},
		.budget = &rig.budget,
		.buffers = rig.buffers};

	ops = (struct rp_queue_ops){.result = rp_service_callbacks.result,
		.deliver = on_deliver,
		.notify = on_notice,
		.recall = rp_service_callbacks.recall,
		.ended = rp_service_callbacks.ended,
		.claimed = on_claimed,
		.released = on_released,
		.presence = on_presence,
		.records_congested = on_records_congested};
	return rp_queues_create(&config, &ops, rig.service, rig.now_ns);
}

/* ---- The control thread ---- */

static void on_shard_message(void *ctx, struct rp_shm_msg msg)
{
	struct rig_connection *c = msg.session->owner;

	if (msg.event == RP_SHM_EVENT_FAILED)
		c->failure = msg.reason;
	else
		c->released = true;
}

static void send_event(struct rig_connection *c, enum rp_shm_event event)
{
	shm_poller_on_message(rig.poller, (struct rp_shm_msg){event, &c->session});
}

struct rig_connection *rig_attach(struct shm_map map, int doorbell, struct rp_rights *rights)
{
	struct rig_connection *c = calloc(1, sizeof(*c));

	c->session.map = map;
	c->session.socket = -1;
	c->session.doorbell = doorbell;
	c->session.poller = rig.poller;
	c->session.owner = c;
	c->session.rights = rights;
	c->session.user_consumers = &rig.consumers[rig.user];
	rp_list_push_back(&rig.connections, &c->link);
	send_event(c, RP_SHM_EVENT_ATTACH);
	return c;
}

struct rig_connection *rig_connect(struct rp_rights *rights)
{
	const struct shm_welcome welcome = {
		.request_bytes = 2 * RIG_VALUE_BYTES_MAX, .value_bytes_max = RIG_VALUE_BYTES_MAX};
	struct shm_map map;
	int memory = shm_memory_create(&map, welcome.request_bytes, rig.outsize_value_bytes_max);
	int doorbell = eventfd(0, EFD_NONBLOCK);
	struct rig_connection *c;
	int ends[2];

	RP_ASSERT(memory >= 0 && doorbell >= 0);
	RP_ASSERT(socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0, ends) == 0);
	RP_ASSERT(shm_socket_welcome(ends[0], welcome, (int[]){memory, doorbell}) == 0);
	c = rig_attach(map, doorbell, rights);
	c->session.socket = ends[0];
	c->session.memory = memory;
	c->session.slot_bytes = shm_slot_bytes(rig.outsize_value_bytes_max);
	c->owns_resources = true;
	if (rig.lends)
		shm_lender_open(&c->session);
	c->client = rp_client_adopt(ends[1]);
	RP_ASSERT(c->client != NULL);
	return c;
}

void rig_hang_up(struct rig_connection *c)
{
	if (c->hung_up)
		return;
	c->hung_up = true;
	rp_client_close(c->client);
	c->client = NULL;
	send_event(c, RP_SHM_EVENT_HANGUP);
}

static void connection_free(struct rig_connection *c)
{
	RP_ASSERT(c->released);
	shm_lender_close(&c->session);
	if (c->owns_resources) {
		shm_map_close(&c->session.map);
		close(c->session.socket);
		close(c->session.doorbell);
		close(c->session.memory);
	}
	free(c);
}

/* ---- A client without the library ---- */

uint8_t *rig_request_place(const struct rig_connection *c)
{
	const struct shm_map *map = &c->session.map;

	return map->requests + map->shared->request_head % map->request_bytes;
}

void rig_request_commit(struct rig_connection *c, size_t bytes)
{
	c->session.map.shared->request_head += shm_align(bytes);
}

/* ---- The shard ---- */

void rig_start(void)
{
	static const struct rp_shm_path path = {.send_to_control = on_shard_message};
	static struct rp_channel channel = {.submit = service_submit,
		.follow_up = service_follow_up,
		.open_job = service_open_job,
		.prefetch = service_prefetch,
		.subscribe = service_subscribe,
		.unsubscribe = service_unsubscribe,
		.written = service_written,
		.recalled = service_recalled};

	rp_log_set_level(RP_LOG_CRIT);
	rig = (struct rig){.now_ns = RP_NS_PER_S, .budget.limit_bytes = 64u << 20};
	rp_list_init(&rig.connections);
	rig.buffers = rp_buffer_pool_create(NULL);
	rig.service = rp_service_create(&(struct rp_service_config){.channel = &channel,
		.now_ns = &rig.now_ns,
		.node = 1,
		.shards = 1,
		.buffers = rig.buffers});
	rig.poller = shm_poller_create(rig.service, &path, &rig.protocol);
	rig.poller->backlog_bytes_max = 2u << 20;
	rig.queues = engine_create();
	rp_queues_set_node(rig.queues, 1, RP_NODE_ONLINE, rig.now_ns);
}

static struct check_pace check_pace = {.conditions_per_call = 100};

void rig_iterate(void)
{
	const struct rp_protocol *p = &rig.protocol;

	if (rig.late_token && rig.now_ns >= rig.late_ns) {
		rp_service_callbacks.result(
			rig.service, rig.late_token, &(struct rp_queue_result){0});
		rig.late_token = 0;
	}
	p->receive(p->ctx, rig.now_ns);
	rp_service_flush(rig.service);
	rp_queues_poll(rig.queues, rig.now_ns);
	p->flush(p->ctx, rig.now_ns);
	rp_queues_assert(rig.queues, NULL, &check_pace);
	p->sleep_begin(p->ctx, rig.now_ns);
	p->sleep_end(p->ctx, false);
}

void rig_run(unsigned ms)
{
	for (unsigned i = 0; i < ms; i++) {
		rig.now_ns += RP_NS_PER_MS;
		rig_iterate();
	}
}

void rig_stop(void)
{
	struct rp_buffer_stats stats;
	struct rp_list *n;

	rp_list_foreach (n, &rig.connections)
		rig_hang_up(rp_list_entry(n, struct rig_connection, link));
	/* The shard executes the last requests of a client for up to a second. */
	for (unsigned i = 0; i < 3; i++, rig.now_ns += RP_NS_PER_S)
		rig_iterate();
	RP_ASSERT(rig.consumers[0] + rig.consumers[1] == 0 && rig.poller->backlog_bytes == 0);
	rp_queues_destroy(rig.queues);
	shm_poller_destroy(rig.poller);
	rp_service_destroy(rig.service);
	while ((n = rp_list_pop_front(&rig.connections)))
		connection_free(rp_list_entry(n, struct rig_connection, link));
	rp_buffer_pool_stats(rig.buffers, &stats);
	rp_buffer_pool_destroy(rig.buffers);
	RP_ASSERT(rig.budget.used_bytes == 0 && stats.in_use == 0);
}
