/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Validates and confirms the writes of definitions, whichever protocol makes them. The node also
 * writes definitions itself: for a put of reply_to on a queue's record, and to convert the NATS
 * streams of version 0.2. See catalog_write.h.
 */

#include <jansson.h>
#include <stdio.h>

#include <api/nats/nats.h>
#include <base/util/arena.h>
#include <base/util/log.h>
#include <base/util/node_name.h>
#include <node/conf/prefixes.h>
#include <node/control/catalog/catalog_write.h>

/* Version 0.2 has kept each NATS stream and consumer in a hidden key with this prefix. */
#define OLD_PREFIX RP_KV_HIDDEN_PREFIX "nats/"
#define OLD_END RP_KV_HIDDEN_PREFIX "nats0"
#define OLD_PREFIX_BYTES (sizeof(OLD_PREFIX) - 1)
#define CONVERSION_RETRY_NS (10 * RP_NS_PER_S)
#define DEAD_LETTER_HOPS_MAX 64
/* How often a change of reply_to starts again because somebody else has changed the definition. */
#define ATTEMPTS_MAX 16

struct control_writer {
	struct control_env *env;
	struct control_broker_host *host;
	const struct control_raft_view *raft;
	struct control_stores *stores;
	struct control_phase *phase;
	struct control_catalog *catalog;
	const struct rp_api_backend *inner;
	void (*on_ready)(void *ctx);
	void *ctx;

	struct rp_list writes;
	struct rp_loop_task start_task; /**< Runs when a store has become ready. */
	bool starting;			/**< A wait is under way that will set `ready`. */
	/** The txn that is being checked may come from a restore, which writes patterns later. */
	bool is_bulk;
	bool converted;	      /**< The conversion has been started, and no retry is due. */
	uint32_t conversions; /**< The open writes that convert the keys of version 0.2. */
	struct rp_loop_timer conversion_timer;
	char refusal[RP_DEFINITION_ERROR_BYTES + 160];
};

/* A write that is under way. */
struct write {
	struct rp_list link;
	struct control_writer *owner;
	rp_api_done_fn done; /* May be NULL for a change of reply_to. */
	void *done_ctx;
	struct rp_kv_result result;
	struct rp_arena arena;

	/* For the node's own writes. */
	struct rp_kv_txn txn;
	struct rp_kv_compare compare;
	struct rp_kv_op op;
	struct rp_kv_system_op system;

	/* For a change of reply_to. `record` is the put on the queue's record that follows. */
	struct rp_span queue, reply_to;
	unsigned attempts;
	struct rp_kv_put record;
};

static struct write *write_new(struct control_writer *writer, rp_api_done_fn done, void *done_ctx)
{
	struct write *w = calloc(1, sizeof(*w));

	RP_ASSERT(w != NULL);
	*w = (struct write){.owner = writer, .done = done, .done_ctx = done_ctx};
	rp_list_push_back(&writer->writes, &w->link);
	return w;
}

static void write_free(struct write *w)
{
	rp_list_unlink(&w->link);
	rp_kv_result_clear(&w->result);
	rp_arena_free(&w->arena);
	free(w);
}

static struct rp_span write_copy(struct write *w, struct rp_span bytes)
{
	uint8_t *copy = rp_arena_alloc(&w->arena, bytes.length + 1);

	rp_span_write(copy, bytes);
	return (struct rp_span){copy, bytes.length};
}

/* ---- Validation ---- */

static bool check_durability(
	struct control_writer *writer, const struct rp_definition *d, char *error)
{
	char local[RP_NAME_BYTES_MAX + 1];

	if (!d->policy.durability)
		return true;
	if (!writer->raft->kv)
		return rp_definition_fail(error,
			"durability: a durable queue needs Raft mode; set data_dir on every node, or "
			"use \"memory\"");
	if (rp_conf_pattern_has_local_queue(
		    writer->env->conf, (const char *)d->key.path.data, local))
		return rp_definition_fail(error,
			"durability: the queue \"%.64s\" is under local_prefix, but a durable queue "
			"belongs to the whole cluster; use another name, or \"memory\"",
			local);
	return true;
}

/* Refuses to raise the copies of a queue that stays in memory. */
static bool check_copies(struct control_writer *writer, const struct rp_catalog *catalog,
	const struct rp_definition *d, char *error)
{
	const struct rp_definition *old =
		rp_catalog_find(control_catalog_current(writer->catalog), d->key.path);
	unsigned before = old ? RP_MAX(old->policy.copies, old->policy.min_copies) : 0;
	struct rp_catalog_settings s;

	if (RP_MAX(d->policy.copies, d->policy.min_copies) <= RP_MAX(before, 1u) ||
		(writer->raft->kv && (d->key.kind == RP_DEFINITION_PATTERN || writer->is_bulk)))
		return true;
	rp_catalog_resolve(catalog,
		rp_broker_configured_policy(control_broker(writer->host), d->key.name), d->key.name,
		&s);
	return s.policy.durability ||
	       rp_definition_fail(error,
		       "%s: a memory queue has no copies; also set durability to \"replicated\" or \"disk\"",
		       d->policy.copies > 1 ? "copies" : "min_copies");
}

/* Follows the dead-letter queues. A queue that names itself through a pattern ends the chain. */
static bool check_dead_letters(struct control_writer *writer, const struct rp_catalog *catalog,
	const struct rp_definition *d, char *error)
{
	struct rp_span at = rp_span_of(d->policy.dead_letter ?: "");
	struct rp_catalog_settings s;

	if (rp_span_equal(at, d->key.name))
		return rp_definition_fail(error, "dead_letter: name a queue other than this queue");
	for (unsigned hops = 0; hops < DEAD_LETTER_HOPS_MAX; hops++) {
		if (at.length == 0)
			return true;
		rp_catalog_resolve(catalog,
			rp_broker_configured_policy(control_broker(writer->host), at), at, &s);
		if (rp_span_equal(at, rp_span_of(s.policy.dead_letter ?: "")))
			return true;
		at = rp_span_of(s.policy.dead_letter ?: "");
	}
	return rp_definition_fail(error,
		"dead_letter: the dead-letter queues form a cycle through \"%.*s\"; remove one "
		"dead_letter",
		(int)RP_MIN(at.length, 64u), at.data);
}

static bool has_prefix(struct rp_span text, struct rp_span prefix)
{
	return rp_span_equal(
		(struct rp_span){text.data, RP_MIN(text.length, prefix.length)}, prefix);
}

static bool check_quota(
	const struct rp_catalog *catalog, const struct rp_definition *d, char *error)
{
	const struct rp_definition *other;

	if (catalog->counts[RP_CATALOG_QUOTAS] > RP_CATALOG_QUOTAS_MAX)
		return rp_definition_fail(error, "the maximum of %u quotas is reached; delete some",
			RP_CATALOG_QUOTAS_MAX);
	for (struct rp_span path = {0};
		(other = rp_catalog_next(catalog, RP_CATALOG_QUOTAS, path));) {
		path = other->key.path;
		if (other != d && (has_prefix(path, d->key.path) || has_prefix(d->key.path, path)))
			return rp_definition_fail(error,
				"the prefix overlaps that of " RP_QUOTA_PREFIX
				"%.128s, but a queue can have only one quota; use another prefix",
				other->policy.quota->prefix);
	}
	return true;
}

/* A quota also limits the definitions and the consumer groups, which outlive their use. */
static bool check_room(const struct rp_catalog *catalog, const struct rp_definition *d, char *error)
{
	const struct rp_quota *quota = rp_catalog_quota(catalog, d->key.name);
	bool is_group = d->key.kind == RP_DEFINITION_GROUP;
	enum rp_quota_resource resource = is_group ? RP_QUOTA_consumers : RP_QUOTA_queues;
	const struct rp_definition *other;
	struct rp_span prefix;
	int64_t count = 0;

	if (!quota || quota->limits[resource] == RP_QUOTA_UNLIMITED)
		return true;
	prefix = rp_span_of(quota->prefix);
	for (other = rp_catalog_find(catalog, prefix)
			     ?: rp_catalog_next(catalog, RP_CATALOG_ALL, prefix);
		other && has_prefix(other->key.path, prefix);
		other = rp_catalog_next(catalog, RP_CATALOG_ALL, other->key.path))
		count += !other->policy.quota &&
			 is_group == (other->key.kind == RP_DEFINITION_GROUP);
	return count <= quota->limits[resource] ||
	       rp_definition_fail(error,
		       RP_QUOTA_PREFIX "%.128s allows no more %s; delete some or raise `%s`",
		       quota->prefix, is_group ? "consumer groups" : "definitions",
		       rp_quota_resource_names[resource]);
}

/* Checks a definition that `catalog` has just received. */
static bool check_definition(struct control_writer *writer, const struct rp_catalog *catalog,
	const struct rp_definition *d, char *error)
{
	const uint32_t *counts = catalog->counts,
		       *before = control_catalog_current(writer->catalog)->counts;

	if (d->key.kind == RP_DEFINITION_QUOTA)
		return check_quota(catalog, d, error);
	if (!rp_catalog_find(control_catalog_current(writer->catalog), d->key.path) &&
		!check_room(catalog, d, error))
		return false;
	if (counts[RP_CATALOG_PATTERNS] >
		RP_MAX(before[RP_CATALOG_PATTERNS], RP_CATALOG_PATTERNS_MAX))
		return rp_definition_fail(error,
			"the maximum of %u patterns is reached; delete some, or name single queues",
			RP_CATALOG_PATTERNS_MAX);
	if (counts[RP_CATALOG_STREAMS] >
		RP_MAX(before[RP_CATALOG_STREAMS], writer->env->conf->nats.definitions))
		return rp_definition_fail(error,
			"the maximum of %u NATS streams and consumers is reached; delete some or raise "
			"nats.definitions",
			writer->env->conf->nats.definitions);
	if (rp_span_equal(rp_span_of(d->policy.reply_to ?: ""), d->key.name))
		return rp_definition_fail(error, "reply_to: name a queue other than this queue");
	return check_durability(writer, d, error) && check_copies(writer, catalog, d, error) &&
	       check_dead_letters(writer, catalog, d, error) &&
	       rp_nats_check_definition(catalog, d, error);
}

static bool check_put(struct control_writer *writer, struct rp_catalog *catalog,
	const struct rp_kv_put *put, char *error)
{
	struct rp_definition *d;

	if (put->lease)
		return rp_definition_fail(
			error, "a definition cannot have a lease; omit the lease");
	if (writer->raft->kv &&
		control_key_is_second(writer->stores, put->key, (struct rp_span){0}))
		return rp_definition_fail(error,
			"local_prefix or zone_prefix covers the key, but definitions belong to the whole "
			"cluster; change that option");
	if (put->ignore_value)
		return true;
	if (!(d = rp_definition_parse(put->key, put->value, error)))
		return false;
	rp_catalog_put(catalog, d);
	return check_definition(writer, catalog, d, error);
}

/* Returns true if a put or a delete can change a key below RP_CATALOG_PREFIX. */
static bool op_touches(const struct rp_kv_op *op)
{
	const struct rp_span prefix = rp_span_of(RP_CATALOG_PREFIX), key = op->del.key;
	const struct rp_span end = op->del.end;

	if (op->type != RP_KV_OP_DELETE)
		return op->type == RP_KV_OP_PUT && rp_catalog_has_key(op->put.key);
	if (rp_catalog_has_key(key) || end.length == 0)
		return rp_catalog_has_key(key);
	return memcmp(key.data, prefix.data, RP_MIN(key.length, prefix.length)) <= 0 &&
	       ((end.length == 1 && end.data[0] == 0) ||
		       memcmp(end.data, prefix.data, RP_MIN(end.length, prefix.length)) >= 0);
}

/*
 * Applies operations to `catalog`, so that each put is checked against the operations before it.
 * Either branch of a nested txn may run, so the puts of both branches count, and their deletes do
 * not. Neither does the delete of a range, which may be empty.
 */
static bool check_ops(struct control_writer *writer, struct rp_catalog *catalog,
	const struct rp_kv_op *ops, uint32_t count, bool is_nested, bool *touches)
{
	char error[RP_DEFINITION_ERROR_BYTES], name[RP_DEFINITION_ERROR_BYTES];

	for (const struct rp_kv_op *op = ops; op < ops + count; op++) {
		const struct rp_kv_txn *t = op->type == RP_KV_OP_TXN ? op->txn : NULL;

		if (t &&
			!(check_ops(writer, catalog, t->success, t->success_count, true, touches) &&
				check_ops(writer, catalog, t->failure, t->failure_count, true,
					touches)))
			return false;
		if (!op_touches(op))
			continue;
		*touches = true;
		if (op->type == RP_KV_OP_DELETE && !is_nested && op->del.end.length == 0)
			rp_catalog_delete(catalog, rp_definition_key_parse(op->del.key).path);
		if (op->type == RP_KV_OP_DELETE || check_put(writer, catalog, &op->put, error))
			continue;
		rp_definition_fail(
			name, "%.*s", (int)RP_MIN(op->put.key.length, 128u), op->put.key.data);
		snprintf(writer->refusal, sizeof(writer->refusal), "ringpost: %.128s: %s", name,
			error);
		return false;
	}
	return true;
}

/* Checks a branch of a client's txn on a copy of the catalog. */
static bool check_branch(
	struct control_writer *writer, const struct rp_kv_op *ops, uint32_t count, bool *touches)
{
	struct rp_catalog catalog;
	bool valid;

	if (count == 0)
		return true;
	catalog = control_catalog_copy(writer->catalog);
	valid = check_ops(writer, &catalog, ops, count, false, touches);
	rp_catalog_fini(&catalog);
	return valid;
}

/* ---- The writes of clients ---- */

static void on_confirmed(void *ctx, uint64_t node)
{
	struct write *w = ctx;
	char text[384];

	snprintf(text, sizeof(text),
		"ringpost: the definition is stored, but node %s has not applied the change yet; check "
		"the health of that node",
		node ? RP_NODE_TEXT(node) : "");
	w->done(w->done_ctx, node ? RP_GRPC_UNAVAILABLE : RP_GRPC_OK, node ? text : "", &w->result);
	write_free(w);
}

static void on_written(void *ctx, int status, const char *message, const struct rp_kv_result *r)
{
	struct write *w = ctx;

	if (status != RP_GRPC_OK || r->error || !r->wrote) {
		w->done(w->done_ctx, status, message, r);
		write_free(w);
		return;
	}
	w->result = rp_kv_result_take(r);
	control_catalog_confirm(w->owner->catalog, on_confirmed, w);
}

void control_writer_propose(struct control_writer *writer, const struct rp_kv_txn *txn,
	rp_api_done_fn done, void *done_ctx)
{
	bool touches = false;

	writer->is_bulk = !txn->single && txn->compare_count == 0;
	if (!check_branch(writer, txn->success, txn->success_count, &touches) ||
		!check_branch(writer, txn->failure, txn->failure_count, &touches))
		done(done_ctx, RP_GRPC_INVALID_ARGUMENT, writer->refusal, NULL);
	else if (touches)
		writer->inner->propose(
			writer->inner->ctx, txn, on_written, write_new(writer, done, done_ctx));
	else
		writer->inner->propose(writer->inner->ctx, txn, done, done_ctx);
}

/* ---- The node's own writes ---- */

/* Prepares a txn that puts a definition, unless its key changes first. */
static void prepare_put(struct write *w, struct rp_span path, const char *value)
{
	char text[RP_DEFINITION_KEY_BYTES];
	struct rp_span key = write_copy(w, rp_definition_key_format(text, path));

	w->compare = control_catalog_unchanged(w->owner->catalog, key);
	w->op = (struct rp_kv_op){
		.type = RP_KV_OP_PUT, .put = {key, write_copy(w, rp_span_of(value))}};
	w->txn = (struct rp_kv_txn){.compares = &w->compare,
		.compare_count = 1,
		.success = &w->op,
		.success_count = 1,
		.unchecked = true};
}

static void reply_to_attempt(struct write *w);

static void on_reply_to(void *ctx, int status, const char *message, const struct rp_kv_result *r)
{
	struct write *w = ctx;
	struct rp_route_key key;

	if (status == RP_GRPC_OK && !r->error && !r->txn.succeeded) {
		if (++w->attempts < ATTEMPTS_MAX) {
			reply_to_attempt(w);
			return;
		}
		status = RP_GRPC_UNAVAILABLE;
		message = "ringpost: other clients keep changing the queue's definition; retry";
	}
	if (status == RP_GRPC_OK && !r->error && w->done) {
		rp_route_key_parse(&key, w->record.key.data, w->record.key.length);
		w->owner->inner->record_write(w->owner->inner->ctx, &key, w->record.value, 0,
			w->record.prev_kv, NULL, w->done, w->done_ctx);
	} else if (w->done) {
		w->done(w->done_ctx, status, message, r);
	} else if (status != RP_GRPC_OK || r->error) {
		RP_LOG(RP_LOG_NODE, RP_LOG_ERROR, "cannot set the reply_to of a queue: %s",
			status != RP_GRPC_OK ? message : rp_kv_error_text(r->error));
	}
	write_free(w);
}

static void reply_to_attempt(struct write *w)
{
	const struct rp_definition *d =
		rp_catalog_find(control_catalog_current(w->owner->catalog), w->queue);
	json_t *object = json_loads(d ? d->value : "{}", 0, NULL);
	json_t *name = json_stringn((const char *)w->reply_to.data, w->reply_to.length);
	char *value;

	if (!name || memchr(w->queue.data, '*', w->queue.length) ||
		memchr(w->queue.data, '?', w->queue.length)) {
		json_decref(name);
		json_decref(object);
		on_reply_to(w, RP_GRPC_INVALID_ARGUMENT,
			"dispatcher record: reply_to must be UTF-8, and a queue with * or ? in its name "
			"has no definition of its own; use other names",
			NULL);
		return;
	}
	json_object_set_new(object, "reply_to", name);
	if (w->reply_to.length == 0)
		json_object_del(object, "reply_to");
	value = json_dumps(object, JSON_COMPACT);
	prepare_put(w, w->queue, value);
	if (json_object_size(object) == 0)
		w->op = (struct rp_kv_op){.type = RP_KV_OP_DELETE, .del.key = w->compare.key};
	json_decref(object);
	free(value);
	control_writer_propose(w->owner, &w->txn, on_reply_to, w);
}

static void reply_to_start(struct write *w, struct rp_span queue, struct rp_span reply_to)
{
	w->queue = write_copy(w, queue);
	w->reply_to = write_copy(w, reply_to);
	reply_to_attempt(w);
}

void control_writer_set_reply_to(
	struct control_writer *writer, struct rp_span queue, struct rp_span reply_to)
{
	if (!rp_span_equal(control_catalog_own_reply_to(writer->catalog, queue), reply_to))
		reply_to_start(write_new(writer, NULL, NULL), queue, reply_to);
}

/* Changes the definition first if a put on a queue's record changes reply_to. */
void control_writer_record_write(struct control_writer *writer, const struct rp_route_key *key,
	struct rp_span value, int64_t lease, bool prev_kv, const struct rp_api_caller *caller,
	rp_api_done_fn done, void *done_ctx)
{
	uint8_t text[RP_REGISTRY_KEY_BYTES_MAX];
	struct rp_dispatcher_record current, merged;
	struct rp_record_fault fault;
	struct rp_kv_record old = {0};
	struct rp_span at = {text};
	struct write *w;

	if (key->kind == RP_KEY_DISPATCHER && value.data && !lease) {
		rp_route_dispatcher_parse(&merged, value.data, value.length);
		if (merged.pinned && control_queue_policy(writer->catalog, key->name).durability) {
			done(done_ctx, RP_GRPC_INVALID_ARGUMENT,
				"dispatcher record: a durable queue cannot be pinned, because the cluster places it; "
				"omit pinned, and set queues.rebalance_s to 0 to keep dispatchers where they are",
				NULL);
			return;
		}
		at.length = (size_t)rp_route_key_dispatcher(key->name, text, sizeof(text));
		rp_kv_record_get(rp_broker_kv(control_broker(writer->host)), at, &old);
		rp_route_dispatcher_parse(&current, old.value.data, old.value.length);
		current.reply_to = control_catalog_own_reply_to(writer->catalog, key->name);
		if (rp_route_dispatcher_merge(
			    &merged, &current, value.data, value.length, &fault) == 0 &&
			!rp_span_equal(merged.reply_to, current.reply_to)) {
			w = write_new(writer, done, done_ctx);
			w->record = (struct rp_kv_put){
				write_copy(w, at), write_copy(w, value), .prev_kv = prev_kv};
			reply_to_start(w, key->name, merged.reply_to);
			return;
		}
	}
	writer->inner->record_write(
		writer->inner->ctx, key, value, lease, prev_kv, caller, done, done_ctx);
}

/* ---- The streams of version 0.2 ---- */

static void on_converted(void *ctx, int status, const char *message, const struct rp_kv_result *r)
{
	struct write *w = ctx;
	struct control_writer *writer = w->owner;

	if (status != RP_GRPC_OK || r->error) {
		RP_LOG(RP_LOG_NODE, RP_LOG_WARNING,
			"cannot convert a NATS stream of version 0.2 yet, and will try again: %s",
			status != RP_GRPC_OK ? message : rp_kv_error_text(r->error));
		rp_loop_timer_in(writer->env->loop, &writer->conversion_timer, CONVERSION_RETRY_NS);
	}
	write_free(w);
	if (--writer->conversions == 0)
		control_writer_on_store_ready(writer);
}

/* Returns a write that replaces an old key with a definition, or NULL after a warning. */
static struct write *conversion_new(struct control_writer *writer, const struct rp_kv_record *old)
{
	struct rp_span name = {
		old->key.data + OLD_PREFIX_BYTES, old->key.length - OLD_PREFIX_BYTES};
	struct rp_nats_change change;
	struct write *w;

	if (!rp_nats_convert(name, old->value, &change)) {
		RP_LOG(RP_LOG_NODE, RP_LOG_WARNING,
			"the NATS stream or consumer %.*s of version 0.2 cannot become a definition, and is "
			"not served; create it again with a name without '?'",
			(int)name.length, name.data);
		return NULL;
	}
	w = write_new(writer, NULL, NULL);
	prepare_put(w, rp_span_of(change.path), change.value);
	/* Another member may have converted the key, and a client may have changed the result. */
	w->compare.number = 0;
	w->system = (struct rp_kv_system_op){RP_KV_SYSTEM_DELETE, write_copy(w, old->key)};
	w->txn.system = &w->system;
	w->txn.system_count = 1;
	free(change.path);
	free(change.value);
	return w;
}

static void convert(struct control_writer *writer)
{
	struct rp_kv_record r = {.key = {(const uint8_t *)OLD_PREFIX, OLD_PREFIX_BYTES}};
	const struct rp_span end = {(const uint8_t *)OLD_END, sizeof(OLD_END) - 1};
	struct write *w;

	/* Raft applies a proposal later, so the store does not change in this loop. */
	while (rp_kv_record_page(writer->raft->kv, r.key, true, end, &r, 1) == 1) {
		if (r.deleted || !(w = conversion_new(writer, &r)))
			continue;
		writer->conversions++;
		writer->inner->propose(writer->inner->ctx, &w->txn, on_converted, w);
	}
}

/* ---- The component ---- */

static void on_started(void *ctx, uint64_t node)
{
	struct control_writer *writer = ctx;

	control_phase_set_ready(writer->phase);
	writer->on_ready(writer->ctx);
}

/* Makes the node ready once the stores are ready and the shards have the stores' definitions. */
static void start(void *ctx)
{
	struct control_writer *writer = ctx;

	if (!control_stores_are_ready(writer->phase) || writer->conversions > 0)
		return;
	if (writer->raft->ready && !writer->converted) {
		writer->converted = true;
		convert(writer);
	}
	if (!writer->starting && writer->conversions == 0) {
		writer->starting = true;
		control_catalog_await(writer->catalog, on_started, writer);
	}
}

static void on_conversion_timer(void *ctx)
{
	struct control_writer *writer = ctx;

	writer->converted = false;
	start(writer);
}

void control_writer_on_store_ready(struct control_writer *writer)
{
	rp_loop_task_post(writer->env->loop, &writer->start_task);
}

static void write_fini(void *ctx)
{
	struct control_writer *writer = ctx;

	rp_loop_task_cancel(&writer->start_task);
	rp_loop_timer_cancel(&writer->conversion_timer);
	while (!rp_list_empty(&writer->writes))
		write_free(rp_list_entry(writer->writes.next, struct write, link));
}

struct control_writer *control_writer_create(struct control_env *env,
	struct control_broker_host *host, const struct control_raft_view *raft,
	struct control_stores *stores, struct control_phase *phase, struct control_catalog *catalog,
	const struct rp_api_backend *inner, void (*on_ready)(void *ctx), void *ctx)
{
	struct control_writer *writer = CONTROL_NEW(struct control_writer, env, host, raft, stores,
		phase, catalog, inner, on_ready, ctx);

	rp_list_init(&writer->writes);
	rp_loop_task_setup(&writer->start_task, start, writer);
	rp_loop_timer_setup(&writer->conversion_timer, on_conversion_timer, writer);
	return writer;
}

const struct control_component control_writer_component = {
	.name = "catalog writes",
	.fini = write_fini,
};
