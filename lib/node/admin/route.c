/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Admin.Route: shows the hops that a message takes from this node to each node with consumers of a
 * queue, and the number of calls between nodes that the route costs.
 */

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <ringpost/v1/admin.pb-c.h>

#include <base/util/assert.h>
#include <node/admin/admin_priv.h>
#include <node/admin/page.h>
#include <node/admin/route.h>
#include <model/key.h>
#include <model/record.h>

/** The longest route has the steps put, forward and deliver. */
#define HOPS_MAX 3

struct admin_place {
	Ringpost__V1__RoutePlace p;
	Ringpost__V1__RouteHop hops[HOPS_MAX], *list[HOPS_MAX];
	char name[128];
};

/*
 * Returns the name of the path from this node to `node`: "local", "stream" over a link, "unary" for
 * the gRPC fallback, or "none".
 */
static const char *path_to(struct rp_admin *admin, uint64_t node)
{
	if (node == admin->config.self.node)
		return "local";
	for (uint32_t s = 0; s < admin->config.self.shards; s++) {
		const struct rp_datapath_snapshot *snap = &admin->snapshots->shards[s];

		for (uint32_t i = 0; i < snap->link_count; i++) {
			if (snap->links_known[i].node != node || !snap->links_known[i].linked)
				continue;
			return snap->links_known[i].info.up ? "stream"
			       : snap->links_known[i].unary ? "grpc"
							    : "none";
		}
	}
	return "none";
}

static Ringpost__V1__RoutePlace *place_init(
	struct rp_admin *admin, struct admin_place *places, uint32_t i, uint64_t node)
{
	struct admin_place *x = &places[i];

	ringpost__v1__route_place__init(&x->p);
	admin_node_name(admin, node, x->name, sizeof(x->name));
	x->p.node = node;
	x->p.name = x->name;
	x->p.state = (char *)rp_repl_state_name(
		rp_repl_state_of(rp_queue_proxy_repl(admin->queue_proxy), node));
	x->p.hops = x->list;
	return &x->p;
}

static void place_hop(Ringpost__V1__RoutePlace *place, const char *step, uint64_t from, uint64_t to,
	const char *way)
{
	struct admin_place *x = RP_CONTAINER_OF(place, struct admin_place, p);
	Ringpost__V1__RouteHop *h = &x->hops[place->n_hops];

	RP_ASSERT(place->n_hops < HOPS_MAX);
	ringpost__v1__route_hop__init(h);
	h->step = (char *)step;
	h->from = from;
	h->to = to;
	h->path = (char *)way;
	h->rpcs = from != to;
	x->list[place->n_hops++] = h;
}

static void place_fill(struct rp_admin *admin, Ringpost__V1__RoutePlace *p,
	const struct rp_datapath_place *place, const Ringpost__V1__RouteReply *r)
{
	uint64_t self = admin->config.self.node, there = place->node;

	p->consumers = place->consumers;
	if (r->dispatcher == 0)
		return;
	place_hop(p, "put", self, self, "local");
	if (r->dispatcher != self)
		place_hop(p, "forward", self, r->dispatcher, path_to(admin, r->dispatcher));
	/* This node cannot see the path between two other nodes, and assumes a link. */
	place_hop(p, "deliver", r->dispatcher, there,
		r->dispatcher == there	? "local"
		: r->dispatcher == self ? path_to(admin, there)
					: "stream");
	p->cost_put = rp_route_cost_leg(1, self, r->dispatcher, there);
	p->cost_ack = rp_route_cost_ack(there, r->dispatcher);
	if (r->reply_dispatcher != 0)
		p->cost_round_trip = rp_route_cost_round_trip(
			1, self, there, r->dispatcher, r->reply_dispatcher);
}

struct rp_span admin_dispatcher_record(struct rp_kv *kv, struct rp_span name)
{
	uint8_t key[RP_REGISTRY_KEY_BYTES_MAX];
	int length = rp_route_key_dispatcher(name, key, sizeof(key));
	struct rp_kv_record r;

	if (length < 0 || !rp_kv_record_get(kv, (struct rp_span){key, (size_t)length}, &r) ||
		r.deleted)
		return (struct rp_span){0};
	return r.value;
}

/*
 * Adds the pin and the reply queue from the queue's dispatcher record. r->reply_to points into
 * `text`.
 */
static void record_fill(
	struct rp_admin *admin, Ringpost__V1__RouteReply *r, char text[RP_RECORD_BYTES_MAX + 1])
{
	struct rp_span name = {(const uint8_t *)r->queue, strlen(r->queue)}, value;
	struct rp_dispatcher_record d;

	value = admin_dispatcher_record(rp_queue_proxy_kv(admin->queue_proxy), name);
	rp_route_dispatcher_parse(&d, value.data, value.length);
	r->pinned = d.pinned;
	if (d.reply_to.length == 0 || d.reply_to.length > RP_RECORD_BYTES_MAX)
		return;
	memcpy(text, d.reply_to.data, d.reply_to.length);
	text[d.reply_to.length] = '\0';
	r->reply_to = text;
	value = admin_dispatcher_record(rp_queue_proxy_kv(admin->queue_proxy), d.reply_to);
	if (rp_route_dispatcher_parse(&d, value.data, value.length) == 0)
		r->reply_dispatcher = d.node;
}

static void queue_fill(struct rp_admin *admin, Ringpost__V1__RouteReply *r)
{
	const struct rp_queue_info *q = &admin->snapshots->view->rows[0].queue;

	if (admin->snapshots->view->row_count == 0)
		return;
	r->dispatcher = q->dispatcher;
	r->epoch = q->epoch;
	r->dispatching_here = q->local;
	r->depth = q->depth;
	r->in_flight = q->unacked;
	if (q->dispatcher != 0)
		r->state = (char *)rp_repl_state_name(
			rp_repl_state_of(rp_queue_proxy_repl(admin->queue_proxy), q->dispatcher));
}

/* Counts a consumer's record among the places of the current view. */
static void place_add(struct rp_admin *admin, const struct rp_kv_version *record)
{
	struct rp_datapath_view *v = admin->snapshots->view;
	struct rp_span value = rp_kv_version_value(record);
	struct rp_consumer_record c;
	uint32_t i = 0;

	/* A record without a node only keeps the settings of a consumer that is not connected. */
	if (rp_route_consumer_parse(&c, value.data, value.length) != 0 ||
		!rp_queue_proxy_record_is_current(
			admin->queue_proxy, rp_kv_version_key(record), c.node))
		return;
	while (i < v->place_count && v->places[i].node != c.node)
		i++;
	if (i == RP_PEERS_MAX)
		return;
	if (i == v->place_count)
		v->places[v->place_count++] = (struct rp_datapath_place){.node = c.node};
	v->places[i].consumers++;
}

/* Only the dispatcher knows a queue's consumers, so every other node reads the records. */
static void places_from_records(struct rp_admin *admin, const char *queue)
{
	uint8_t key[3 + RP_NAME_BYTES_MAX + 4], end[sizeof(key)];
	size_t length = (size_t)snprintf((char *)key, sizeof(key), "/q/%s/c/", queue);
	struct rp_kv_range_result found;

	memcpy(end, key, length);
	end[length - 1]++;
	if (rp_kv_range(rp_queue_proxy_kv(admin->queue_proxy),
		    &(struct rp_kv_range){.key = {key, length}, .end = {end, length}},
		    &found) != RP_KV_OK)
		return;
	for (uint32_t i = 0; i < found.item_count; i++)
		place_add(admin, found.items[i]);
	rp_kv_range_result_clear(&found);
}

static void places_fill(
	struct rp_admin *admin, Ringpost__V1__RouteReply *r, struct admin_place *items)
{
	uint64_t self = admin->config.self.node;
	bool first = true;

	if (!r->dispatching_here)
		places_from_records(admin, r->queue);
	for (uint32_t i = 0; i < admin->snapshots->view->place_count; i++) {
		const struct rp_datapath_place *place = &admin->snapshots->view->places[i];
		Ringpost__V1__RoutePlace *p = place_init(admin, items, i, place->node);

		place_fill(admin, p, place, r);
		r->places[r->n_places++] = p;
		*(place->node == self ? &r->consumers_local : &r->consumers_remote) +=
			place->consumers;
		if (first || p->cost_put < r->cost_put)
			r->cost_put = p->cost_put;
		first = false;
	}
	if (first && r->dispatcher != 0)
		r->cost_put = rp_route_cost_leg(1, self, r->dispatcher, r->dispatcher);
	r->cost_ack = r->dispatcher ? rp_route_cost_ack(self, r->dispatcher) : 0;
}

static void route_reply(struct rp_admin *admin, struct admin_request *a)
{
	Ringpost__V1__RouteReply r = RINGPOST__V1__ROUTE_REPLY__INIT;
	char name[128], reply_to[RP_RECORD_BYTES_MAX + 1];
	struct admin_place *items;

	if (admin_reject_missing_page(admin, a->call)) {
		return;
	}
	items = calloc(RP_PEERS_MAX, sizeof(*items));
	RP_ASSERT(items != NULL);
	r.places = calloc(RP_PEERS_MAX, sizeof(*r.places));
	RP_ASSERT(r.places != NULL);
	r.node = admin->config.self.node;
	r.queue = a->args.query.name;
	r.shard = a->args.query.shard;
	r.state = (char *)"unknown";
	queue_fill(admin, &r);
	record_fill(admin, &r, reply_to);
	places_fill(admin, &r, items);
	admin_node_name(admin, r.dispatcher, name, sizeof(name));
	r.dispatcher_name = name;
	admin_reply(a->call, &r.base);
	free(r.places);
	free(items);
}

static void on_route(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	struct rp_admin *admin = ctx;
	Ringpost__V1__RouteRequest *q = ringpost__v1__route_request__unpack(NULL, length, data);
	struct rp_snapshot_query query = {
		.wanted = true, .kind = RP_DATAPATH_VIEW_QUEUES, .exact = true};

	if (admin_reject_malformed(call, q))
		return;
	snprintf(query.name, sizeof(query.name), "%s", q->queue);
	query.shard = rp_hash_pick(
		rp_queue_hash(query.name, strlen(query.name)), admin->config.self.shards);
	admin_defer(admin, call, &(struct admin_args){.query = query}, route_reply);
	ringpost__v1__route_request__free_unpacked(q, NULL);
}

int admin_route_register(struct rp_admin *admin)
{
	static const struct admin_method methods[] = {
		{"Route", {.on_message = on_route, .on_cancel = admin_on_cancel}},
	};

	return admin_add_methods(admin, methods, RP_ARRAY_SIZE(methods));
}
