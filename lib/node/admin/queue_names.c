/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Admin.QueueNames: lists queues from the records, which every node has. The list thus has the
 * queues of a node that is down, and asks no other node.
 *
 * A listing reads the dispatcher records for the memory queues, and then the records of the durable
 * queues, which exist even without a dispatcher. Any user may call the method, so a listing works
 * in short steps, each in the caller's turn.
 */

#include <stdlib.h>
#include <string.h>

#include <ringpost/v1/admin.pb-c.h>

#include <base/util/alloc.h>
#include <dataplane/shard/ranking.h>
#include <durable/placement/registry.h>
#include <model/inbox.h>
#include <model/key.h>
#include <model/record.h>
#include <node/admin/admin_priv.h>
#include <node/admin/route.h>

#define NAMES_STEP_RECORDS 512

enum names_phase { NAMES_DISPATCHERS, NAMES_DURABLE, NAMES_DONE };

struct name_row {
	char name[RP_NAME_BYTES_MAX + 1];
	uint64_t dispatcher;
	const char *state;
};

struct name_listing {
	struct rp_admin *admin;
	struct rp_grpc_call *call;
	Ringpost__V1__QueueNamesRequest *request;
	struct rp_name_filter filter;
	struct rp_loop_timer timer; /* Ends the loop iteration between two steps. */
	struct rp_http_work turn;
	enum names_phase phase;
	struct rp_bytebuf cursor; /* The last key that the phase has read, or empty. */
	/* During a step: the caller, or NULL if the caller sees all queues. */
	const struct rp_api_caller *owner;
	uint32_t examined, matched, count;
	struct name_row rows[]; /* Sorted by name. There is space for one row beyond the limit. */
};

static bool node_is_down(const struct name_listing *l, uint64_t node)
{
	enum rp_repl_state state =
		rp_repl_state_of(rp_queue_proxy_repl(l->admin->queue_proxy), node);

	for (size_t i = 0; i < l->request->n_silent; i++) {
		if (l->request->silent[i] == node)
			return true;
	}
	return node == 0 || state == RP_REPL_DOWN || state == RP_REPL_GONE;
}

static bool name_is_listed(const struct name_listing *l, struct rp_span name, uint64_t dispatcher)
{
	const Ringpost__V1__QueueNamesRequest *q = l->request;

	if (q->dispatcher != 0 && q->dispatcher != dispatcher)
		return false;
	if (q->whole_name && name.length != strlen(q->contains))
		return false;
	if (!rp_name_filter_selects(&l->filter, name) || !rp_queue_name_is_valid(name) ||
		rp_queue_is_temporary(name))
		return false;
	return !l->owner || rp_auth_reads_tasks(rp_api_auth(l->admin->config.api), l->owner, name);
}

/* Counts a selected queue, and keeps the queue if its name is among the first. */
static void name_add(
	struct name_listing *l, struct rp_span name, uint64_t dispatcher, const char *state)
{
	struct name_row row = {.dispatcher = dispatcher, .state = state};
	uint32_t at = l->count;

	rp_span_write((uint8_t *)row.name, name);
	while (at > 0 && strcmp(l->rows[at - 1].name, row.name) > 0)
		at--;
	memmove(l->rows + at + 1, l->rows + at, (l->count - at) * sizeof(row));
	l->rows[at] = row;
	l->count = RP_MIN(l->count + 1, l->request->limit);
	l->matched++;
}

/* Returns the node that a dispatcher record names, or 0. */
static uint64_t recorded_dispatcher(struct rp_span value)
{
	struct rp_dispatcher_record record;

	return rp_route_dispatcher_parse(&record, value.data, value.length) == 0 ? record.node : 0;
}

/* Adds a memory queue. */
static void names_on_dispatcher(struct name_listing *l, struct rp_span name, struct rp_span value)
{
	const struct rp_kv *keys = l->admin->config.keys;
	struct rp_durable_record durable;
	uint64_t node;
	bool is_down;

	/* The records of the consumers have the same prefix. */
	if (memchr(name.data, '/', name.length))
		return;
	node = recorded_dispatcher(value);
	is_down = node_is_down(l, node);
	if (node == 0 || (l->request->only_lost && !is_down) || !name_is_listed(l, name, node))
		return;
	if (!keys || !rp_durable_record_find(keys, name, &durable))
		name_add(l, name, node, is_down ? "unreachable" : "");
}

/* Returns true if the copies that are up cannot commit a change of a durable queue. */
static bool lacks_copies(const struct name_listing *l, const struct rp_durable_record *record)
{
	const struct rp_raft_status *raft = admin_node_state(l->admin).raft;
	unsigned up = 0;

	for (unsigned i = 0; i < record->count; i++) {
		if (!node_is_down(l, record->copy_set[i].node))
			up++;
	}
	if (up < record->storage.min_copies)
		return true;
	/* A commit waits for the whole copy set, and only Raft can remove a copy from the set. */
	return up < record->count && raft && raft->leader == 0;
}

/* Adds a durable queue. */
static void names_on_durable(struct name_listing *l, struct rp_span name, struct rp_span value)
{
	struct rp_kv *records = rp_queue_proxy_kv(l->admin->queue_proxy);
	struct rp_durable_record record;
	uint64_t node;

	if (!rp_durable_record_read(value, &record) || !name_is_listed(l, name, record.dispatcher))
		return;
	node = recorded_dispatcher(admin_dispatcher_record(records, name));
	if (node_is_down(l, node))
		name_add(l, name, record.dispatcher, "offline");
	else if (lacks_copies(l, &record))
		name_add(l, name, record.dispatcher, "too few copies");
	else if (!l->request->only_lost)
		name_add(l, name, record.dispatcher, "");
}

/* Visits the next records whose key is `prefix` and a name. Returns true after the last one. */
static bool names_read(struct name_listing *l, const struct rp_kv *kv, struct rp_span prefix,
	void (*visit)(struct name_listing *l, struct rp_span name, struct rp_span value))
{
	struct rp_kv_record records[NAMES_STEP_RECORDS];
	bool has_begun = l->cursor.length > 0;
	uint32_t count = rp_kv_record_page(kv, has_begun ? rp_bytebuf_span(&l->cursor) : prefix,
		has_begun, (struct rp_span){0}, records, NAMES_STEP_RECORDS);

	rp_bytebuf_free(&l->cursor);
	for (const struct rp_kv_record *x = records; x < records + count; x++) {
		if (!rp_span_has_prefix(x->key, prefix))
			return true;
		l->examined++;
		if (!x->deleted)
			visit(l,
				(struct rp_span){
					x->key.data + prefix.length, x->key.length - prefix.length},
				x->value);
	}
	if (count < NAMES_STEP_RECORDS)
		return true;
	rp_bytebuf_append(&l->cursor, records[count - 1].key.data, records[count - 1].key.length);
	return false;
}

static void names_free(struct name_listing *l)
{
	rp_loop_timer_cancel(&l->timer);
	rp_http_work_cancel(&l->turn);
	rp_bytebuf_free(&l->cursor);
	ringpost__v1__queue_names_request__free_unpacked(l->request, NULL);
	free(l);
}

static void names_reply(struct name_listing *l)
{
	Ringpost__V1__QueueNamesReply r = RINGPOST__V1__QUEUE_NAMES_REPLY__INIT;
	Ringpost__V1__QueueName views[RP_RANKING_ROWS_MAX], *list[RP_RANKING_ROWS_MAX];

	for (uint32_t i = 0; i < l->count; i++) {
		list[i] = &views[i];
		ringpost__v1__queue_name__init(list[i]);
		views[i].name = l->rows[i].name;
		views[i].dispatcher = l->rows[i].dispatcher;
		views[i].state = (char *)l->rows[i].state;
	}
	r.node = l->admin->config.self.node;
	r.queues = list;
	r.n_queues = l->count;
	r.matched = l->matched;
	r.examined = l->examined;
	admin_reply(l->call, &r.base);
}

static void names_step(void *ctx)
{
	const struct rp_span durable_prefix = {
		(const uint8_t *)RP_DURABLE_KEY_PREFIX, sizeof(RP_DURABLE_KEY_PREFIX) - 1};
	struct name_listing *l = ctx;
	const struct rp_kv *keys = l->admin->config.keys;
	bool sees_all = admin_call_sees_cluster(l->admin, l->call);
	const struct rp_api_caller caller =
		rp_auth_identify(rp_api_auth(l->admin->config.api), l->call);

	l->owner = sees_all ? NULL : &caller;
	if (l->phase == NAMES_DURABLE) {
		if (names_read(l, keys, durable_prefix, names_on_durable))
			l->phase = NAMES_DONE;
	} else if (names_read(l, rp_queue_proxy_kv(l->admin->queue_proxy), rp_span_of("/q/"),
			   names_on_dispatcher)) {
		l->phase = keys ? NAMES_DURABLE : NAMES_DONE;
	}
	l->owner = NULL;
	if (l->phase != NAMES_DONE) {
		rp_loop_timer_in(l->admin->loop, &l->timer, 0);
		return;
	}
	names_reply(l);
	names_free(l);
}

static void names_on_timer(void *ctx)
{
	struct name_listing *l = ctx;

	rp_http_work_run(&l->turn, rp_grpc_call_conn(l->call), names_step, l);
}

static void on_queue_names(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	Ringpost__V1__QueueNamesRequest *q =
		ringpost__v1__queue_names_request__unpack(NULL, length, data);
	struct rp_name_filter filter = {0};
	struct name_listing *l;
	const char *error;
	size_t bytes;

	if (admin_reject_malformed(call, q))
		return;
	error = rp_name_filter_set(&filter, q->contains, q->other_case, q->after);
	if (q->limit == 0 || q->limit > RP_RANKING_ROWS_MAX)
		error = "ringpost: limit: expected a number from 1 to 500";
	if (error) {
		rp_grpc_call_finish(call, RP_GRPC_INVALID_ARGUMENT, error);
		ringpost__v1__queue_names_request__free_unpacked(q, NULL);
		return;
	}
	bytes = sizeof(*l) + (q->limit + 1) * sizeof(l->rows[0]);
	l = rp_malloc(bytes);
	*l = (struct name_listing){.admin = ctx, .call = call, .request = q, .filter = filter};
	rp_loop_timer_setup(&l->timer, names_on_timer, l);
	rp_loop_timer_in(l->admin->loop, &l->timer, 0);
	rp_grpc_call_set_user(call, l);
	rp_grpc_call_charge(call, (ssize_t)bytes);
}

static void names_on_cancel(struct rp_grpc_call *call, enum rp_grpc_cancel why, void *ctx)
{
	if (rp_grpc_call_user(call))
		names_free(rp_grpc_call_user(call));
}

int admin_queue_names_register(struct rp_admin *admin)
{
	static const struct admin_method methods[] = {
		{"QueueNames", {.on_message = on_queue_names, .on_cancel = names_on_cancel},
			.request_bytes_max = 4096, .check = admin_admit_any_user},
	};

	return admin_add_methods(admin, methods, RP_ARRAY_SIZE(methods));
}
