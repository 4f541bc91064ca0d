/* SPDX-License-Identifier: Apache-2.0 */

/* Plays the surroundings of a NATS listener. See rig.h. */

#include <errno.h>

#include <base/util/assert.h>
#include <check/queue/check.h>
#include <service/channel.h>

#include "logins.h"
#include "operations.h"
#include "rig.h"

#define NODE 1
#define CLOSE_SECONDS_MAX 1000
#define CLOSE_ITERATIONS_MAX 4096

struct rig rig;

static struct rig_options options;
static struct rp_service *service;
static struct rp_queue_budget budget;
static struct rp_catalog catalog, snapshots[2], *snapshot = snapshots;
static struct rp_nats_write *open_write;
static struct rp_list clients;
static struct rp_auth auth;

/* ---- Definitions ---- */

static void put_definition(struct rp_span path, const char *value)
{
	char key[RP_DEFINITION_KEY_BYTES], error[RP_DEFINITION_ERROR_BYTES];
	struct rp_definition *d =
		rp_definition_parse(rp_definition_key_format(key, path), rp_span_of(value), error);
	int64_t work = INT64_MAX;
	bool is_valid;

	RP_ASSERT(d != NULL);
	rp_catalog_put(&catalog, d);
	is_valid = rp_nats_check_definition(
		&catalog, rp_catalog_find(snapshot, path), d, &work, error);
	RP_ASSERT(is_valid);
}

static void delete_definitions(struct rp_span path)
{
	bool is_prefix = path.data[path.length - 1] == '/';

	rp_catalog_delete(&catalog, path);
	while (is_prefix) {
		const struct rp_definition *next = rp_catalog_next(&catalog, RP_CATALOG_ALL, path);

		if (!next || !rp_span_has_prefix(next->key.path, path))
			return;
		rp_catalog_delete(&catalog, next->key.path);
	}
}

/* The engine compares a snapshot with the previous one, so the two take turns in `snapshots`. */
static void publish_catalog(void)
{
	struct rp_catalog *old = snapshot;

	snapshot = old == &snapshots[0] ? &snapshots[1] : &snapshots[0];
	*snapshot = rp_catalog_snapshot(&catalog);
	rp_queues_set_catalog(rig.queues, snapshot);
	rp_nats_set_catalog(rig.nats, snapshot);
	rp_catalog_fini(old);
}

void rig_set_policy(const struct rp_queue_policy *policy)
{
	rp_catalog_set_policies(&catalog, policy, 1);
	publish_catalog();
}

void rig_define(const char *path, const char *value)
{
	if (value)
		put_definition(rp_span_of(path), value);
	else
		delete_definitions(rp_span_of(path));
	publish_catalog();
}

static void on_write(void *ctx, struct rp_nats_write *write)
{
	/* A shard changes one definition at a time. */
	RP_ASSERT(!open_write);
	open_write = write;
}

static bool complete_write(void)
{
	struct rp_nats_write *write = open_write;
	bool is_current;

	if (!write)
		return false;
	open_write = NULL;
	is_current = write->version == catalog.version;
	for (uint32_t i = 0; is_current && i < write->count; i++)
		rig_define(write->changes[i].path, write->changes[i].value);
	rp_nats_write_done(write, is_current ? 0 : -ESTALE, NULL);
	return true;
}

static struct rp_queue_policy policy_of(void *ctx, struct rp_span queue)
{
	return rp_queues_policy(rig.queues, queue);
}

/* ---- The queue engine and its service ---- */

static int on_deliver(void *ctx, uint64_t handle, const struct rp_queue_delivery *delivery)
{
	return rp_service_callbacks.deliver(ctx, handle, delivery) ? RP_QUEUE_WRITTEN : 0;
}

static int on_notice(void *ctx, uint64_t handle, const struct rp_queue_notice *notice)
{
	rp_service_callbacks.notify(ctx, handle, notice);
	return 0;
}

static void on_exhausted(
	void *ctx, struct rp_span name, struct rp_span group, uint64_t id, uint32_t deliveries)
{
	rp_nats_on_exhausted(rig.nats, name, group, id, deliveries);
}

static void on_claimed(void *ctx, struct rp_span name, uint32_t epoch, bool pinned)
{
}

static void on_released(void *ctx, struct rp_span name, uint32_t epoch)
{
}

static bool never(void *ctx)
{
	return false;
}

static void follow_up(struct rp_channel *channel, const struct rp_queue_request *request,
	struct rp_span head, struct rp_span rest)
{
	rp_queue_submit(rig.queues, request, head, rest, rig.now_ns);
}

static int submit(struct rp_channel *channel, const struct rp_queue_request *request,
	struct rp_span head, struct rp_span rest)
{
	if (rig.is_blocked)
		return -EAGAIN;
	follow_up(channel, request, head, rest);
	return 0;
}

static enum rp_qstatus open_job(struct rp_channel *channel, uint64_t handle,
	const struct rp_queue_job_open *job, struct rp_span key, struct rp_span queue)
{
	if (rig.is_blocked)
		return RP_Q_STALL;
	return rp_queue_open_job(rig.queues, handle, job, key, queue, rig.now_ns);
}

static int subscribe(struct rp_channel *channel, const struct rp_queue_subscription *request)
{
	if (rig.is_blocked)
		return -EAGAIN;
	rp_queue_subscribe(rig.queues, request, rig.now_ns);
	return 0;
}

static void unsubscribe(struct rp_channel *channel, uint32_t hash, uint64_t handle,
	enum rp_queue_close how, uint64_t begun_task_event)
{
	rp_queue_unsubscribe(rig.queues, handle, how, begun_task_event, rig.now_ns);
}

static void written(struct rp_channel *channel, uint32_t hash, uint64_t handle, uint64_t event)
{
	rp_queue_written(rig.queues, handle, event, rig.now_ns);
}

static void recalled(struct rp_channel *channel, uint32_t hash, uint64_t handle, uint64_t first)
{
	rp_queue_recalled(rig.queues, handle, first, rig.now_ns);
}

static void start_queues(void)
{
	static struct rp_channel channel = {.submit = submit,
		.follow_up = follow_up,
		.open_job = open_job,
		.subscribe = subscribe,
		.unsubscribe = unsubscribe,
		.written = written,
		.recalled = recalled};
	static struct rp_queue_ops ops = {.deliver = on_deliver,
		.notify = on_notice,
		.exhausted = on_exhausted,
		.claimed = on_claimed,
		.released = on_released,
		.records_congested = never};
	const struct rp_queues_config config = {.node = NODE,
		.shards = 1,
		.queues_max = options.queues_max,
		.consumers_max = options.consumers_max,
		.dead_after_ns = RP_NS_PER_S,
		.accept_ns = 5 * RP_NS_PER_S,
		.limits = options.limits,
		.budget = &budget};

	ops.result = rp_service_callbacks.result;
	ops.recall = rp_service_callbacks.recall;
	ops.ended = rp_service_callbacks.ended;
	budget = (struct rp_queue_budget){.limit_bytes = options.queue_memory_bytes};
	service = rp_service_create(&(struct rp_service_config){
		.channel = &channel, .now_ns = &rig.now_ns, .node = NODE, .shards = 1});
	rig.queues = rp_queues_create(&config, &ops, service, rig.now_ns);
	RP_ASSERT(rig.queues != NULL);
	rp_queues_set_node(rig.queues, NODE, RP_NODE_ONLINE, rig.now_ns);
}

/* ---- The clients ---- */

static bool is_reading(const struct rig_client *client)
{
	return !rig.is_blocked && !client->is_deaf;
}

static ssize_t client_read(void *io, uint8_t *out, size_t size)
{
	struct rig_client *client = io;
	struct rp_span input = rp_bytebuf_span(&client->input);

	if (input.length == 0 && client->has_timed_out)
		return -ETIMEDOUT;
	if (input.length == 0)
		return client->has_hung_up ? 0 : -EAGAIN;
	size = RP_MIN(size, input.length);
	memcpy(out, input.data, size);
	rp_bytebuf_consume(&client->input, size);
	return (ssize_t)size;
}

static ssize_t client_write(void *io, const uint8_t *data, size_t length)
{
	struct rig_client *client = io;
	struct operation op;

	if (!is_reading(client)) {
		client->has_refused_output = true;
		return -EAGAIN;
	}
	length = RP_MIN(length, options.write_bytes_max);
	rp_bytebuf_append(&client->output, data, length);
	while (operation_read(&op, rp_bytebuf_span(&client->output))) {
		options.on_operation(client, op.line, op.data);
		rp_bytebuf_consume(&client->output, op.bytes);
	}
	return (ssize_t)length;
}

static void client_shutdown(void *io)
{
	struct rig_client *client = io;

	RP_ASSERT(rp_bytebuf_used(&client->output) == 0);
	client->is_shut_down = true;
}

static void client_close(void *io)
{
	((struct rig_client *)io)->conn = NULL;
}

/* Reports only changes, as epoll does, so that a wake-up that the listener loses stays lost. */
static void report_readiness(struct rig_client *client)
{
	bool became_writable = client->has_refused_output && is_reading(client);

	if (client->conn && (client->became_readable || became_writable))
		rp_nats_conn_ready(client->conn, client->became_readable, became_writable);
	client->became_readable = false;
	if (became_writable)
		client->has_refused_output = false;
}

void rig_connect(struct rig_client *client, uint8_t host)
{
	static const struct rp_nats_io io = {
		client_read, client_write, client_shutdown, client_close};
	const struct rp_endpoint address = {.family = 4, .addr = {127, 0, 0, host}};

	*client = (struct rig_client){0};
	rp_list_push_back(&clients, &client->link);
	client->conn = rp_nats_accept(rig.nats, &address, &io, client);
}

void rig_send(struct rig_client *client, const void *data, size_t length)
{
	rp_bytebuf_append(&client->input, data, length);
	client->became_readable = true;
}

void rig_hang_up(struct rig_client *client)
{
	client->has_hung_up = true;
	client->became_readable = true;
}

static void skip_a_second(void)
{
	rig_run(CLOSE_ITERATIONS_MAX);
	rig.now_ns += RP_NS_PER_S;
	rig_run(CLOSE_ITERATIONS_MAX);
}

void rig_disconnect(struct rig_client *client)
{
	rig.is_blocked = false;
	rig_hang_up(client);
	for (unsigned i = 0; i < CLOSE_SECONDS_MAX && client->conn; i++)
		skip_a_second();
	RP_ASSERT(!client->conn);
	rp_list_remove(&client->link);
	rp_bytebuf_free(&client->input);
	rp_bytebuf_free(&client->output);
}

void rig_disconnect_all(void)
{
	while (!rp_list_empty(&clients))
		rig_disconnect(rp_list_entry(clients.next, struct rig_client, link));
	for (unsigned i = 0; i < 4; i++)
		skip_a_second();
	RP_ASSERT(rig.node.sockets == 0 && rig.node.limits[RP_NATS_LIMIT_CONNECTIONS].used == 0);
	RP_ASSERT(rig.node.consumers == 0 && rig.node.limits[RP_NATS_LIMIT_SESSIONS].used == 0);
	RP_ASSERT(rig.node.limits[RP_NATS_LIMIT_WAITS].used == 0);
	RP_ASSERT(rig.node.subscriptions == 0 &&
		  rig.node.limits[RP_NATS_LIMIT_SUBSCRIPTION_BYTES].used == 0);
}

/* ---- The loop ---- */

uint64_t rig_next_deadline(void)
{
	uint64_t listener_ns = rp_nats_next_deadline(rig.nats);
	uint64_t queues_ns = rp_queues_next_deadline(rig.queues);

	return RP_MIN(listener_ns, queues_ns);
}

static struct check_pace check_pace = {.conditions_per_call = 500};

/* Returns true if another iteration is needed. */
static bool iterate(void)
{
	bool busy;

	rig.now_ns += RP_NS_PER_US;
	busy = rp_nats_receive(rig.nats, rig.now_ns);
	busy |= rp_queues_poll(rig.queues, rig.now_ns);
	busy |= rp_nats_flush(rig.nats, rig.now_ns);
	busy |= rp_service_flush(service);
	if (options.poll)
		busy |= options.poll();
	if (!rig.holds_logins)
		busy |= logins_answer(&auth);
	busy |= complete_write();
	rp_queues_assert(rig.queues, NULL, &check_pace);
	return busy || rp_queues_has_work(rig.queues) || rig_next_deadline() <= rig.now_ns;
}

bool rig_run(unsigned iterations_max)
{
	struct rp_list *n;

	rp_list_foreach (n, &clients)
		report_readiness(rp_list_entry(n, struct rig_client, link));
	for (unsigned i = 0; i < iterations_max; i++) {
		if (!iterate())
			return true;
	}
	return false;
}

void rig_start(const struct rig_options *new_options)
{
	struct rp_nats_config config = {.node_id = NODE,
		.mesh = new_options->mesh,
		.node = &rig.node,
		.auth = &auth,
		.write = on_write,
		.policy = policy_of};

	options = *new_options;
	rig.now_ns = RP_NS_PER_S;
	rig.is_blocked = false;
	rp_list_init(&clients);
	auth.rights_of = options.rights_of;
	rp_list_init(&auth.waiting);
	start_queues();
	config.service = service;
	rig.nats = rp_nats_create(&config, rig.now_ns);
	rp_nats_configure(rig.nats, &options.settings);
	rp_catalog_set_cluster_version(&catalog, RP_CLUSTER_VERSION_MAX, /* has_raft= */ false);
	publish_catalog();
	/* The listener announces the first settings now, and not to the first client. */
	iterate();
}

void rig_stop(void)
{
	rp_nats_destroy(rig.nats);
	open_write = NULL;
	rp_queues_destroy(rig.queues);
	rp_service_destroy(service);
	rp_catalog_fini(&catalog);
	rp_catalog_fini(snapshot);
}
