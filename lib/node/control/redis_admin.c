/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The Admin methods for queues of the Redis backend. Admin.Bus reports the connection to Redis and
 * the length of each queue. Admin.Route reports the nodes that consume one queue. Both methods wait
 * for Redis to return the lengths.
 */

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <ringpost/v1/admin.pb-c.h>

#include <base/util/assert.h>
#include <model/key.h>
#include <node/admin/method.h>
#include <node/admin/route.h>
#include <node/control/control_priv.h>
#include <node/control/local_client.h>
#include <node/control/redis.h>

#define QUEUES_MAX 1024

/** One queue of an Admin.Bus response, whose length is requested from Redis. */
struct bus_row {
	struct bus_call *owner;
	Ringpost__V1__BusQueue view;
	char name[RP_REDIS_LIST_KEY_SIZE];
};

struct bus_call {
	struct rp_list node; /**< in control_redis.bus_calls */
	struct rp_control *ctl;
	struct rp_grpc_call *call; /**< NULL if the client has cancelled the call */
	unsigned pending;
	char error[200];
	unsigned count;
	struct bus_row rows[];
};

static void reply(struct bus_call *a)
{
	Ringpost__V1__BusReply r = RINGPOST__V1__BUS_REPLY__INIT;
	Ringpost__V1__BusQueue **queues = calloc(a->count, sizeof(*queues));
	const struct rp_redis_backend_stats *stats = rp_redis_backend_stats(a->ctl->redis.backend);
	struct rp_redis_state state;

	RP_ASSERT(queues != NULL);
	rp_redis_state_get(a->ctl->redis.client, &state);
	for (unsigned i = 0; i < a->count; i++)
		queues[i] = &a->rows[i].view;
	r.node = a->ctl->config.self.node;
	r.storage = (char *)(state.redis ? "redis" : "memory");
	r.address = state.address;
	r.connected = state.connected;
	r.error = a->error[0] ? a->error : state.error;
	r.calls = state.calls;
	r.unacked = state.held;
	r.bytes = state.bytes;
	r.puts = stats->puts;
	r.fetched = stats->reads;
	r.acks = stats->acks;
	r.rejects = stats->rejects;
	r.returned = stats->requeues;
	r.n_queues = a->count;
	r.queues = queues;
	if (a->call)
		admin_reply(a->call, &r.base);
	free(queues);
}

static void on_length(void *ctx, const struct rp_redis_result *r)
{
	struct bus_row *row = ctx;
	struct bus_call *a = row->owner;

	row->view.ready = r->status == RP_REDIS_OK ? r->count : 0;
	if (r->status != RP_REDIS_OK && !a->error[0])
		snprintf(a->error, sizeof(a->error), "%s", r->text);
	if (--a->pending > 0)
		return;
	reply(a);
	rp_list_unlink(&a->node);
	free(a);
}

static struct bus_row *row_add(struct bus_call *a, const char *name)
{
	struct bus_row *row = &a->rows[a->count++];

	row->owner = a;
	ringpost__v1__bus_queue__init(&row->view);
	snprintf(row->name, sizeof(row->name), "%s", name);
	row->view.name = row->name;
	return row;
}

static void add_queue_row(void *ctx, const struct rp_redis_queue_info *info)
{
	struct bus_call *a = ctx;
	char key[RP_REDIS_LIST_KEY_SIZE];
	struct bus_row *row;

	if (a->count == QUEUES_MAX)
		return;
	rp_redis_list_key(key, info->name);
	row = row_add(a, key);
	row->view.consumers = info->consumers;
	row->view.in_flight = info->unacked;
	row->view.rejected = info->rejected;
}

static void rows_fill(struct bus_call *a)
{
	row_add(a, RP_MSGBUS_LOCAL);
	row_add(a, RP_MSGBUS_FORWARD);
	row_add(a, RP_MSGBUS_REPLY);
	rp_redis_backend_each_queue(a->ctl->redis.backend, add_queue_row, a);
}

static void on_bus(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	struct rp_control *ctl = admin_owner(ctx);
	Ringpost__V1__BusRequest *q = ringpost__v1__bus_request__unpack(NULL, length, data);
	struct bus_call *a;

	if (admin_reject_malformed(call, q))
		return;
	ringpost__v1__bus_request__free_unpacked(q, NULL);
	a = calloc(1, sizeof(*a) + QUEUES_MAX * sizeof(a->rows[0]));
	RP_ASSERT(a != NULL);
	a->ctl = ctl;
	a->call = call;
	rp_list_push_back(&ctl->redis.bus_calls, &a->node);
	rp_grpc_call_set_user(call, a);
	rows_fill(a);
	a->pending = a->count;
	for (unsigned i = 0; i < a->count; i++)
		rp_redis_length(ctl->redis.client, a->rows[i].name, on_length, &a->rows[i]);
}

static void on_bus_cancel(struct rp_grpc_call *call, enum rp_grpc_cancel why, void *ctx)
{
	struct bus_call *a = rp_grpc_call_user(call);

	if (a)
		a->call = NULL;
}

int control_redis_admin_register(struct rp_admin *admin)
{
	static const struct admin_method method = {
		"Bus", {.on_message = on_bus, .on_cancel = on_bus_cancel}};

	return admin_add_methods(admin, &method, 1);
}

/* ---- Admin.Route ---- */

/** A call that waits for the length of the queue. */
struct route_call {
	struct rp_list node; /**< in control_redis.route_calls */
	struct rp_control *ctl;
	struct rp_grpc_call *call; /**< NULL if the client has cancelled the call */
	char queue[RP_NAME_BYTES_MAX + 1];
};

/** The nodes that have consumers of the queue, according to the consumers' records. */
struct places {
	struct rp_control *ctl;
	const char *way; /**< the path to Redis: "bus", or "none" while disconnected */
	struct admin_place *items;
	Ringpost__V1__RoutePlace *list[RP_PEERS_MAX];
	uint32_t count;
};

static Ringpost__V1__RoutePlace *place_of(struct places *places, uint64_t node)
{
	uint64_t self = places->ctl->config.self.node;
	Ringpost__V1__RoutePlace *p;

	for (uint32_t i = 0; i < places->count; i++)
		if (places->list[i]->node == node)
			return places->list[i];
	if (places->count == RP_PEERS_MAX)
		return NULL;
	p = admin_place_init(places->ctl->admin, places->items, places->count, node);
	admin_place_hop(p, "put", self, self, places->way);
	admin_place_hop(p, "take", node, node, places->way);
	places->list[places->count++] = p;
	return p;
}

static bool count_consumer(void *ctx, const struct rp_kv_version *v)
{
	struct rp_span key = rp_kv_version_key(v), value = rp_kv_version_value(v);
	struct rp_consumer_record c;
	Ringpost__V1__RoutePlace *p = NULL;
	struct rp_route_key k;

	rp_route_key_parse(&k, key.data, key.length);
	/* A record without a node belongs to a client that has not started its watch yet. */
	if (k.kind == RP_KEY_CONSUMER && rp_route_consumer_parse(&c, value.data, value.length) == 0)
		p = place_of(ctx, c.node);
	if (p)
		p->consumers++;
	return true;
}

static void places_find(struct places *places, const char *queue)
{
	uint8_t key[3 + RP_NAME_BYTES_MAX + 3], end[sizeof(key)];
	int n = snprintf((char *)key, sizeof(key), "/q/%s/c/", queue);

	if (n >= (int)sizeof(key))
		return;
	memcpy(end, key, (size_t)n);
	end[n - 1]++;
	rp_control_range(places->ctl, (struct rp_span){key, (size_t)n},
		(struct rp_span){end, (size_t)n}, 0, count_consumer, places);
}

/* Adds this node's unacked messages to the RouteReply `ctx`, if the reply is about this queue. */
static void add_unacked(void *ctx, const struct rp_redis_queue_info *info)
{
	Ringpost__V1__RouteReply *m = ctx;

	if (info->name.length == strlen(m->queue) &&
		memcmp(info->name.data, m->queue, info->name.length) == 0)
		m->in_flight += info->unacked;
}

static void route_reply(struct route_call *r, uint64_t waiting)
{
	Ringpost__V1__RouteReply m = RINGPOST__V1__ROUTE_REPLY__INIT;
	struct places places = {.ctl = r->ctl, .items = admin_places_new()};
	uint64_t self = r->ctl->config.self.node;
	struct rp_redis_state state;

	rp_redis_state_get(r->ctl->redis.client, &state);
	places.way = state.connected ? "bus" : "none";
	places_find(&places, r->queue);
	for (uint32_t i = 0; i < places.count; i++) {
		const Ringpost__V1__RoutePlace *p = places.list[i];

		if (p->node == self)
			m.consumers_local += p->consumers;
		else
			m.consumers_remote += p->consumers;
	}
	m.node = self;
	m.queue = r->queue;
	m.state = (char *)"unknown";
	m.bus = (char *)(state.redis ? "redis" : "memory");
	m.depth = (uint32_t)RP_MIN(waiting, (uint64_t)UINT32_MAX);
	rp_redis_backend_each_queue(r->ctl->redis.backend, add_unacked, &m);
	m.n_places = places.count;
	m.places = places.list;
	admin_reply(r->call, &m.base);
	free(places.items);
}

static void on_route_length(void *ctx, const struct rp_redis_result *result)
{
	struct route_call *r = ctx;

	if (r->call)
		route_reply(r, result->status == RP_REDIS_OK ? result->count : 0);
	rp_list_unlink(&r->node);
	free(r);
}

void control_redis_route(struct rp_control *ctl, struct rp_grpc_call *call, const char *queue)
{
	struct route_call *r = calloc(1, sizeof(*r));
	char list[RP_REDIS_LIST_KEY_SIZE];

	RP_ASSERT(r != NULL);
	r->ctl = ctl;
	r->call = call;
	snprintf(r->queue, sizeof(r->queue), "%s", queue);
	rp_redis_list_key(list, (struct rp_span){(const uint8_t *)r->queue, strlen(r->queue)});
	rp_list_push_back(&ctl->redis.route_calls, &r->node);
	rp_redis_length(ctl->redis.client, list, on_route_length, r);
}

bool control_redis_route_cancel(struct rp_control *ctl, const struct rp_grpc_call *call)
{
	struct rp_list *n;

	rp_list_foreach (n, &ctl->redis.route_calls) {
		struct route_call *r = rp_list_entry(n, struct route_call, node);

		if (r->call != call)
			continue;
		r->call = NULL;
		return true;
	}
	return false;
}

void control_redis_admin_free(struct control_redis *redis)
{
	struct rp_list *n;

	while ((n = rp_list_pop_front(&redis->bus_calls)))
		free(rp_list_entry(n, struct bus_call, node));
	while ((n = rp_list_pop_front(&redis->route_calls)))
		free(rp_list_entry(n, struct route_call, node));
}
