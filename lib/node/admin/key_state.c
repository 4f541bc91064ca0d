/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Answers a Range under /_ringpost/ with the state of the cluster; see keys.h.
 *
 * A read lists the nodes, and asks all of them at once for what the range can select. The records
 * then add the queues that nobody has reported, because their node is down. key_table.h merges the
 * results.
 */

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <base/util/assert.h>
#include <base/util/node_name.h>
#include <durable/placement/registry.h>
#include <model/inbox.h>
#include <model/key.h>
#include <model/record.h>
#include <node/admin/admin_priv.h>
#include <node/admin/key_call.h>
#include <node/admin/key_range.h>
#include <node/admin/key_table.h>
#include <node/admin/keys.h>

/* The records that one step examines. */
#define STATE_STEP_RECORDS 512
/* The longest key consists of a prefix and either two names of nodes or a queue's name. */
#define STATE_KEY_BYTES 512

enum fetch_kind { FETCH_QUEUES, FETCH_LINKS, FETCH_PORTS, FETCH_PROGRESS, FETCH_KIND_COUNT };

/* One table that is requested from one node. */
struct state_fetch {
	struct admin_inner_call inner;
	enum fetch_kind kind;
	const Ringpost__V1__NodeView *node;
	bool is_complete; /* The last reply, or the failure, is in the table. */
};

struct state_read {
	struct admin_key_call base;
	struct rp_kv_range range;
	bool has_node_keys; /* The range meets the node records, and the caller may read them. */
	char stem[RP_NAME_BYTES_MAX + 1]; /* The start of the name of each queue in the range. */
	struct admin_inner_call nodes;
	struct state_fetch *fetches;
	size_t fetch_count;
	/* The last record that the search for unreported queues has examined, or empty. */
	struct rp_bytebuf cursor;
	struct admin_key_table table;
	size_t charged_bytes;
};

static struct state_read *state_read_of(struct admin_key_call *base)
{
	return RP_CONTAINER_OF(base, struct state_read, base);
}

/* Charges the table's growth to the caller, and schedules the next step. */
static void state_continue(struct state_read *r, void (*step)(struct admin_key_call *base))
{
	rp_grpc_call_charge(r->base.base.call, (ssize_t)(r->table.bytes - r->charged_bytes));
	r->charged_bytes = r->table.bytes;
	r->base.step = step;
	admin_key_call_resume(&r->base, 0);
}

/* ---- the response ---- */

static void state_respond(struct admin_key_call *base)
{
	struct state_read *r = state_read_of(base);
	struct rp_rpc *rpc = base->base.rpc;
	Etcdserverpb__ResponseHeader header =
		rp_rpc_header(rpc, rp_kv_revision(rp_rpc_queue_store(rpc)));
	bool is_complete = admin_key_table_fill(&r->table);

	r->table.response.header = &header;
	if (r->table.response_bytes > rp_grpc_call_response_bytes_max(base->base.call))
		admin_key_call_fail(
			base, RP_GRPC_RESOURCE_EXHAUSTED, RP_GRPC_TEXT_RESPONSE_TOO_LARGE);
	else if (is_complete)
		admin_key_call_reply(base, &r->table.response.base);
	else
		state_continue(r, state_respond);
}

static void state_sort(struct admin_key_call *base)
{
	admin_key_table_sort(&state_read_of(base)->table);
	state_continue(state_read_of(base), state_respond);
}

/* ---- the queues that no dispatcher has reported ---- */

static bool has_listed_queues(const struct state_read *r, uint64_t node)
{
	for (const struct state_fetch *f = r->fetches; f < r->fetches + r->fetch_count; f++) {
		if (f->kind == FETCH_QUEUES && f->node->node == node)
			return f->inner.code == RP_GRPC_OK;
	}
	return false;
}

/* Adds a queue that must have a key. The key says "unreachable" unless a dispatcher has a row. */
static void add_recorded_queue(struct state_read *r, struct rp_span name, uint64_t dispatcher)
{
	Ringpost__V1__QueueView row = RINGPOST__V1__QUEUE_VIEW__INIT;
	char text[RP_NAME_BYTES_MAX + 1];

	if (!rp_queue_name_is_valid(name) || rp_queue_is_temporary(name))
		return;
	*rp_span_write((uint8_t *)text, name) = '\0';
	row.name = text;
	row.dispatcher = dispatcher;
	admin_key_table_add_queue(&r->table, &row);
}

/* A node that has answered without a row for its queue has just removed that queue. */
static void on_dispatcher_record(struct state_read *r, struct rp_span name, struct rp_span value)
{
	struct rp_dispatcher_record record;

	if (rp_route_dispatcher_parse(&record, value.data, value.length) == 0 &&
		!has_listed_queues(r, record.node))
		add_recorded_queue(r, name, record.node);
}

static void on_durable_record(struct state_read *r, struct rp_span name, struct rp_span value)
{
	add_recorded_queue(r, name, 0);
}

/*
 * Visits the next records whose key is `prefix` and a name in the range. Returns true at the end.
 */
static bool scan_records(struct state_read *r, const struct rp_kv *kv, struct rp_span prefix,
	void (*visit)(struct state_read *r, struct rp_span name, struct rp_span value))
{
	struct rp_kv_record records[STATE_STEP_RECORDS];
	uint32_t max = r->range.end.length > 0 ? STATE_STEP_RECORDS : 1, count;
	bool has_begun = r->cursor.length > 0;
	uint8_t start[STATE_KEY_BYTES];
	struct rp_span first = {start, prefix.length + strlen(r->stem)};

	rp_span_write(rp_span_write(start, prefix), rp_span_of(r->stem));
	count = rp_kv_record_page(kv, has_begun ? rp_bytebuf_span(&r->cursor) : first, has_begun,
		(struct rp_span){0}, records, max);
	rp_bytebuf_free(&r->cursor);
	for (const struct rp_kv_record *x = records; x < records + count; x++) {
		if (!rp_span_has_prefix(x->key, first))
			return true;
		if (!x->deleted)
			visit(r,
				(struct rp_span){
					x->key.data + prefix.length, x->key.length - prefix.length},
				x->value);
	}
	if (count < STATE_STEP_RECORDS)
		return true;
	rp_bytebuf_append(&r->cursor, records[count - 1].key.data, records[count - 1].key.length);
	return false;
}

/* A durable queue exists even while it is offline, and then has no dispatcher. */
static void state_scan_durable(struct admin_key_call *base)
{
	const struct rp_span prefix = {
		(const uint8_t *)RP_DURABLE_KEY_PREFIX, sizeof(RP_DURABLE_KEY_PREFIX) - 1};
	const struct rp_kv *kv = base->admin->config.keys;
	struct state_read *r = state_read_of(base);
	bool is_done = !kv || scan_records(r, kv, prefix, on_durable_record);

	state_continue(r, is_done ? state_sort : state_scan_durable);
}

static void state_scan_dispatchers(struct admin_key_call *base)
{
	struct state_read *r = state_read_of(base);
	bool is_done = scan_records(r, rp_queue_proxy_kv(base->admin->queue_proxy),
		rp_span_of("/q/"), on_dispatcher_record);

	state_continue(r, is_done ? state_scan_durable : state_scan_dispatchers);
}

/* ---- the keys of nodes, links and ports ---- */

/* Appends a node to a key: by its name if the name identifies the node, and otherwise by its id. */
static void key_append_node(const struct state_read *r, char key[STATE_KEY_BYTES], uint64_t node)
{
	const Ringpost__V1__NodesReply *nodes = r->nodes.reply;
	size_t length = strlen(key);

	snprintf(key + length, STATE_KEY_BYTES - length, "%" RP_PRI_NODE, node);
	for (size_t i = 0; i < nodes->n_nodes; i++) {
		const Ringpost__V1__NodeView *n = nodes->nodes[i];

		if (n->node == node && n->name[0] && !strchr(n->name, '/') &&
			rp_admin_reply_has_unique_name(nodes, n))
			snprintf(key + length, STATE_KEY_BYTES - length, "%s", n->name);
	}
}

/*
 * Writes the start of the keys that a fetch yields. For a node's progress, that is the whole key.
 */
static void fetch_prefix(
	const struct state_read *r, const struct state_fetch *f, char key[STATE_KEY_BYTES])
{
	if (f->kind == FETCH_QUEUES) {
		snprintf(key, STATE_KEY_BYTES, ADMIN_KEY_QUEUES);
	} else if (f->kind == FETCH_PROGRESS) {
		snprintf(
			key, STATE_KEY_BYTES, RP_QUEUE_PROXY_NODE_PREFIX "%" PRIu64, f->node->node);
	} else {
		snprintf(key, STATE_KEY_BYTES, "%s",
			f->kind == FETCH_LINKS ? ADMIN_KEY_LINKS : ADMIN_KEY_PORTS);
		key_append_node(r, key, f->node->node);
		snprintf(key + strlen(key), STATE_KEY_BYTES - strlen(key), "/");
	}
}

static void put_message(struct state_read *r, const char *key, const ProtobufCMessage *message)
{
	struct rp_bytebuf text = {0};

	rp_admin_reply_json(&text, message);
	admin_key_table_put(&r->table, rp_span_of(key), rp_bytebuf_span(&text));
	rp_bytebuf_free(&text);
}

static void take_links(struct state_read *r, const struct state_fetch *f)
{
	const Ringpost__V1__LinksReply *reply = f->inner.reply;
	char key[STATE_KEY_BYTES];

	for (size_t i = 0; i < reply->n_links; i++) {
		fetch_prefix(r, f, key);
		key_append_node(r, key, reply->links[i]->node);
		reply->links[i]->from = reply->node;
		put_message(r, key, &reply->links[i]->base);
	}
}

static void take_ports(struct state_read *r, const struct state_fetch *f)
{
	const Ringpost__V1__PortsReply *reply = f->inner.reply;
	char key[STATE_KEY_BYTES];

	for (size_t i = 0; i < reply->n_ports; i++) {
		fetch_prefix(r, f, key);
		snprintf(key + strlen(key), sizeof(key) - strlen(key), "%u", reply->ports[i]->port);
		put_message(r, key, &reply->ports[i]->base);
	}
}

/* One key stands for the links or the ports of a node that has not listed them. */
static void take_silence(struct state_read *r, const struct state_fetch *f)
{
	const char *error = f->inner.code == RP_GRPC_UNIMPLEMENTED
				    ? "the node runs an older release; upgrade it"
				    : f->inner.error;
	json_t *object = json_pack("{s:o, s:b, s:o}", "node", rp_admin_reply_node_id(f->node->node),
		"unreachable", true, "error", rp_admin_reply_text(error));
	char key[STATE_KEY_BYTES], *text = json_dumps(object, JSON_COMPACT);

	RP_ASSERT(text != NULL);
	fetch_prefix(r, f, key);
	admin_key_table_put(&r->table, rp_span_of(key), rp_span_of(text));
	free(text);
	json_decref(object);
}

/* Appends the progress of a drain to the node's record, in the record's own format. */
static void take_progress(struct state_read *r, const struct state_fetch *f)
{
	const Ringpost__V1__StatusReply *status = f->inner.reply;
	char key[STATE_KEY_BYTES], value[RP_NODE_RECORD_BYTES_MAX + 128];
	struct rp_kv_record record;
	size_t length;

	fetch_prefix(r, f, key);
	if (!rp_kv_record_get(
		    rp_queue_proxy_kv(r->base.admin->queue_proxy), rp_span_of(key), &record) ||
		record.deleted)
		return;
	length = RP_MIN(record.value.length, (size_t)RP_NODE_RECORD_BYTES_MAX);
	memcpy(value, record.value.data, length);
	if (status)
		snprintf(value + length, sizeof(value) - length,
			";state=%.16s;queues=%u;messages=%u;consumers=%u", status->state,
			status->dispatched, status->messages, status->consumers);
	else
		snprintf(value + length, sizeof(value) - length, ";state=unreachable");
	admin_key_table_put(&r->table, rp_span_of(key), rp_span_of(value));
}

static void add_node_records(struct state_read *r)
{
	const struct rp_kv_range all = {.key = r->range.key, .end = r->range.end};
	struct rp_kv_range_result found;

	if (rp_kv_range(rp_queue_proxy_kv(r->base.admin->queue_proxy), &all, &found) != RP_KV_OK)
		return;
	for (uint32_t i = 0; i < found.item_count; i++)
		admin_key_table_add_stored(&r->table, found.items[i]);
	rp_kv_range_result_clear(&found);
}

/* ---- the calls to the nodes ---- */

/* Sends a fetch's request. `page` is NULL, except to continue a list of queues. */
static void fetch_send(struct state_read *r, struct state_fetch *f, Ringpost__V1__Page *page)
{
	static const char *const methods[FETCH_KIND_COUNT] = {"Queues", "Links", "Ports", "Status"};
	Ringpost__V1__ListRequest q = RINGPOST__V1__LIST_REQUEST__INIT;

	/* The requests of the other methods have no fields. */
	if (f->kind == FETCH_QUEUES) {
		q.queue = r->stem;
		q.exact = r->range.end.length == 0;
		q.page = page;
	}
	admin_inner_call(&f->inner, &r->base, f->node->node, methods[f->kind], &q.base);
}

/*
 * Adds the reply or the failure of a fetch to the table, and asks for the next page if there is
 * one.
 */
static void fetch_take(struct state_read *r, struct state_fetch *f)
{
	const Ringpost__V1__QueuesReply *list = f->kind == FETCH_QUEUES ? f->inner.reply : NULL;

	for (size_t i = 0; list && i < list->n_queues; i++)
		admin_key_table_add_queue(&r->table, list->queues[i]);
	if (list && list->page && list->page->more) {
		fetch_send(r, f, list->page);
		return;
	}
	if (f->kind == FETCH_PROGRESS)
		take_progress(r, f);
	else if (f->kind == FETCH_LINKS && f->inner.reply)
		take_links(r, f);
	else if (f->kind == FETCH_PORTS && f->inner.reply)
		take_ports(r, f);
	else if (f->kind != FETCH_QUEUES)
		take_silence(r, f);
	admin_inner_call_clear(&f->inner);
	f->is_complete = true;
}

/* Takes one reply in each step. A step that finds none waits for the next inner call to end. */
static void state_gather(struct admin_key_call *base)
{
	struct state_read *r = state_read_of(base);
	bool is_waiting = false;

	for (struct state_fetch *f = r->fetches; f < r->fetches + r->fetch_count; f++) {
		is_waiting |= !f->is_complete;
		if (f->is_complete || f->inner.call)
			continue;
		fetch_take(r, f);
		state_continue(r, state_gather);
		return;
	}
	if (!is_waiting)
		state_continue(r, admin_range_meets(&r->range, ADMIN_KEY_QUEUES)
					  ? state_scan_dispatchers
					  : state_sort);
}

static bool fetch_is_needed(const struct state_read *r, const struct state_fetch *f)
{
	char key[STATE_KEY_BYTES];

	if (f->node->node == 0 || !rp_admin_reply_covers(f->node))
		return false;
	fetch_prefix(r, f, key);
	if (f->kind != FETCH_PROGRESS)
		return admin_range_meets(&r->range, key);
	return r->has_node_keys && f->node->draining && admin_range_has(&r->range, rp_span_of(key));
}

static void fetches_start(struct state_read *r)
{
	const Ringpost__V1__NodesReply *nodes = r->nodes.reply;
	size_t bytes = nodes->n_nodes * FETCH_KIND_COUNT * sizeof(*r->fetches);

	r->fetches = rp_arena_alloc(&r->base.base.arena, bytes);
	rp_grpc_call_charge(r->base.base.call, (ssize_t)bytes);
	for (size_t i = 0; i < nodes->n_nodes; i++) {
		for (enum fetch_kind kind = 0; kind < FETCH_KIND_COUNT; kind++) {
			const struct state_fetch f = {.kind = kind, .node = nodes->nodes[i]};

			if (fetch_is_needed(r, &f))
				r->fetches[r->fetch_count++] = f;
		}
	}
	for (size_t i = 0; i < r->fetch_count; i++)
		fetch_send(r, &r->fetches[i], NULL);
}

/*
 * Admin.Nodes needs the same right as the other calls, so its result says what the caller may see.
 */
static void state_on_nodes(struct admin_key_call *base)
{
	struct state_read *r = state_read_of(base);
	bool records_suffice =
		r->nodes.code == RP_GRPC_PERMISSION_DENIED || !admin_range_meets_state(&r->range);

	if (r->has_node_keys)
		add_node_records(r);
	if (r->nodes.reply) {
		fetches_start(r);
		state_continue(r, state_gather);
	} else if (r->has_node_keys && records_suffice) {
		state_continue(r, state_sort);
	} else {
		admin_key_call_fail(base, r->nodes.code, "%s", r->nodes.error);
	}
}

static void state_begin(struct admin_key_call *base)
{
	Ringpost__V1__NodesRequest q = RINGPOST__V1__NODES_REQUEST__INIT;

	base->step = state_on_nodes;
	admin_inner_call(
		&state_read_of(base)->nodes, base, base->admin->config.self.node, "Nodes", &q.base);
}

/* ---- the request ---- */

struct drain_search {
	struct rp_queue_proxy *proxy;
	bool is_found;
};

static void drain_search_visit(void *ctx, uint64_t node)
{
	struct drain_search *search = ctx;
	struct rp_node_record record;

	search->is_found |=
		rp_queue_proxy_node_get(search->proxy, node, &record) && record.draining;
}

static bool is_any_node_draining(const struct rp_admin *admin)
{
	struct drain_search search = {.proxy = admin->queue_proxy};

	rp_queue_proxy_each_node(admin->queue_proxy, drain_search_visit, &search);
	return search.is_found;
}

static bool may_read_node_keys(
	struct rp_admin *admin, struct rp_grpc_call *call, const struct rp_kv_range *range)
{
	struct rp_auth *auth = rp_api_auth(admin->config.api);
	struct rp_api_caller caller;
	const char *message;

	if (!admin_range_meets(range, RP_QUEUE_PROXY_NODE_PREFIX))
		return false;
	caller = rp_auth_identify(auth, call);
	return rp_auth_check(auth, RP_API_READ, range->key, range->end, &caller, &message) ==
	       RP_GRPC_OK;
}

static struct rp_span state_copy(struct state_read *r, struct rp_span bytes)
{
	uint8_t *copy = rp_arena_alloc(&r->base.base.arena, bytes.length);

	rp_span_write(copy, bytes);
	rp_grpc_call_charge(r->base.base.call, (ssize_t)bytes.length);
	return (struct rp_span){copy, bytes.length};
}

static void state_release(struct rp_call *base)
{
	struct state_read *r = RP_CONTAINER_OF(base, struct state_read, base.base);

	for (size_t i = 0; i < r->fetch_count; i++)
		admin_inner_call_clear(&r->fetches[i].inner);
	admin_inner_call_clear(&r->nodes);
	rp_bytebuf_free(&r->cursor);
	admin_key_table_free(&r->table);
}

static void state_read_start(struct rp_admin *admin, struct rp_rpc *rpc, struct rp_grpc_call *call,
	const struct rp_kv_range *range, bool has_node_keys)
{
	static const struct rp_call_type type = {.bytes = sizeof(struct state_read),
		.withdraw = admin_key_call_withdraw,
		.release = state_release};
	struct state_read *r = admin_key_call_new(admin, rpc, call, &type, state_begin);
	struct rp_span stem = admin_range_stem(range, ADMIN_KEY_QUEUES);

	if (!r)
		return;
	r->range = *range;
	r->range.key = state_copy(r, range->key);
	r->range.end = state_copy(r, range->end);
	r->has_node_keys = has_node_keys;
	memcpy(r->stem, stem.data, RP_MIN(stem.length, sizeof(r->stem) - 1));
	r->table.range = &r->range;
	r->table.node = admin->config.self.node;
}

bool rp_admin_serve_range(struct rp_admin *admin, struct rp_rpc *rpc, struct rp_grpc_call *call,
	const struct rp_kv_range *range)
{
	bool is_plain = range->revision <= 0 && range->sort_target == RP_KV_SORT_KEY;

	if (!admin_range_is_own(range))
		return false;
	if (rp_admin_range_is_unstored(range->key, range->end) || admin_range_meets_state(range)) {
		if (is_plain)
			state_read_start(
				admin, rpc, call, range, may_read_node_keys(admin, call, range));
		else
			rp_rpc_refuse(call, RP_GRPC_INVALID_ARGUMENT,
				"ringpost: the state under " RP_KV_NODES_PREFIX
				" has no revisions, and is sorted only by key; omit the revision and the sort target");
		return true;
	}
	/* The store answers for the node records, unless there is a drain's progress to add. */
	if (!is_plain || !is_any_node_draining(admin) || !may_read_node_keys(admin, call, range))
		return false;
	state_read_start(admin, rpc, call, range, true);
	return true;
}
