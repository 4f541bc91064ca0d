/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The state machine of a Lock or Campaign call. mutex_priv.h describes the algorithm.
 *
 * The usual path is etcd_mutex_begin(), mutex_granted() if a lease was needed, mutex_entered(), and
 * then mutex_try_acquire() each time a predecessor goes. If the client cancels, mutex_leave()
 * deletes the key.
 */

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <base/util/alloc.h>
#include <base/util/assert.h>
#include <base/util/cost.h>
#include <kv/mvcc/lease.h>

#include "broadcast.h"
#include "mutex_priv.h"
#include "queue_user_priv.h"

struct rp_span etcd_mutex_prefix(struct rp_arena *a, struct rp_span name)
{
	uint8_t *p = rp_arena_alloc(a, name.length + 1);

	if (name.length > 0)
		memcpy(p, name.data, name.length);
	p[name.length] = '/';
	return (struct rp_span){.data = p, .length = name.length + 1};
}

struct rp_span etcd_mutex_range_end(struct rp_arena *a, struct rp_span prefix)
{
	uint8_t *p = rp_arena_alloc(a, prefix.length);

	/* The last byte is '/', so the increment cannot overflow. */
	memcpy(p, prefix.data, prefix.length);
	p[prefix.length - 1]++;
	return (struct rp_span){.data = p, .length = prefix.length};
}

static struct rp_span span_copy(struct rp_arena *a, struct rp_span s)
{
	uint8_t *p = rp_arena_alloc(a, s.length + 1);

	if (s.length > 0)
		memcpy(p, s.data, s.length);
	return (struct rp_span){.data = p, .length = s.length};
}

/* Returns a reference to the first result of a range, or NULL. Adds the cost to `*work`. */
static struct rp_kv_version *first_of(
	struct rp_etcd_service *e, const struct rp_kv_range *r, uint64_t *work)
{
	struct rp_kv_range_result result;
	struct rp_kv_version *v = NULL;

	if (rp_kv_range(e->kv, r, &result) != RP_KV_OK)
		return NULL;
	/* The search costs about 16 visits, and each visit compares a key with the range's end. */
	*work += RP_COST_ITEM + result.count * (RP_COST_STEP + rp_cost_copy(r->key.length));
	if (result.item_count > 0)
		v = rp_kv_version_ref(result.items[0]);
	rp_kv_range_result_clear(&result);
	return v;
}

struct rp_kv_version *etcd_mutex_owner(
	struct rp_etcd_service *e, struct rp_span prefix, uint64_t *work)
{
	struct rp_arena a = {0};
	struct rp_kv_range r = {.key = prefix,
		.end = etcd_mutex_range_end(&a, prefix),
		.limit = 1,
		.sort_order = RP_KV_SORT_ASCEND,
		.sort_target = RP_KV_SORT_CREATE};
	struct rp_kv_version *v = first_of(e, &r, work);

	rp_arena_free(&a);
	return v;
}

/* Refuses the call if this cluster does not offer the Lock and Election services. */
static bool service_refused(struct rp_etcd_service *e, struct rp_grpc_call *call)
{
	const char *message = etcd_broadcast_service_refusal(e->backend);

	if (message)
		rp_rpc_refuse(call, RP_GRPC_FAILED_PRECONDITION, message);
	return message != NULL;
}

/*
 * Refuses a queue user, who has no key that could be a lock. The attempt would still take a lease,
 * a write or a watcher, outside the limits of such a user.
 */
static bool queue_user_refused(struct rp_etcd_service *e, struct rp_grpc_call *call)
{
	if (etcd_queue_user(e, call) == 0)
		return false;
	rp_rpc_refuse(call, RP_GRPC_UNKNOWN,
		"ringpost: locks and elections are not for a user who has permissions only for queues; use another user");
	return true;
}

bool etcd_mutex_read_refused(struct rp_etcd_service *e, struct rp_grpc_call *call,
	struct rp_span prefix, struct rp_api_login *login)
{
	struct rp_api_caller caller = rp_auth_identify(e->auth, call);
	const char *message = NULL;
	struct rp_arena a = {0};
	int code;

	if (service_refused(e, call))
		return true;
	code = rp_auth_check(
		e->auth, RP_API_READ, prefix, etcd_mutex_range_end(&a, prefix), &caller, &message);
	rp_arena_free(&a);
	if (code != RP_GRPC_OK) {
		rp_rpc_refuse(call, RP_GRPC_UNKNOWN, message);
		return true;
	}
	if (login)
		rp_auth_login_save(e->auth, &caller, login);
	return queue_user_refused(e, call);
}

bool etcd_mutex_write_refused(
	struct rp_etcd_service *e, struct rp_grpc_call *call, const struct rp_kv_txn *txn)
{
	const struct rp_kv_op *op = &txn->success[0];
	bool put = op->type == RP_KV_OP_PUT;
	struct rp_span key = put ? op->put.key : op->del.key;
	enum rp_kv_error error = rp_kv_txn_check(txn, rp_kv_txn_ops_max(e->kv));
	struct rp_api_caller caller = rp_auth_identify(e->auth, call);
	const char *message = NULL;
	struct rp_route_key parsed;

	if (service_refused(e, call))
		return true;
	rp_route_key_parse(&parsed, key.data, key.length);
	if (error)
		message = rp_kv_error_text(error);
	else if (key.length + (put ? op->put.value.length : 0) > e->rpc->config.request_bytes_max)
		message = "etcdserver: request is too large";
	else if (parsed.kind != RP_KEY_ORDINARY)
		message =
			"queue key: the name of a lock or election must not be under /q/ or /queue/";
	else if (rp_api_is_second(e->backend, key, (struct rp_span){0}))
		message =
			"ringpost: with data_dir, the name of a lock or election must not be under local_prefix or zone_prefix";
	else if (rp_auth_check_txn(e->auth, txn, &caller, &message) == RP_GRPC_OK)
		return queue_user_refused(e, call);
	rp_rpc_refuse(call, RP_GRPC_UNKNOWN, message);
	return true;
}

static void mutex_free(struct etcd_mutex *c)
{
	rp_kv_watcher_cancel(c->watcher);
	rp_list_unlink(&c->link);
	rp_list_unlink(&c->ready_link);
	c->e->rpc->stats.mutexes--;
	rp_grpc_hold_end(&c->hold);
	rp_arena_free(&c->arena);
	free(c);
}

static void mutex_fail(struct etcd_mutex *c, int code, const char *message)
{
	struct rp_grpc_call *call = c->call;

	if (call) {
		rp_grpc_call_set_user(call, NULL);
		rp_rpc_refuse(call, code, message);
	}
	mutex_free(c);
}

void etcd_mutex_reply(struct etcd_mutex *c, const ProtobufCMessage *m)
{
	struct rp_grpc_call *call = c->call;

	rp_grpc_call_set_user(call, NULL);
	rp_rpc_reply(call, m);
	mutex_free(c);
}

/* ---- steps ---- */

static void mutex_propose(struct etcd_mutex *c, enum etcd_mutex_state state,
	const struct rp_kv_txn *txn, rp_api_done_fn done)
{
	c->state = state;
	c->txn = *txn;
	/* The caller's access is checked again when the write completes. */
	c->txn.unchecked = true;
	c->e->backend->propose(c->e->backend->ctx, &c->txn, done, c);
}

/* Fails the call and frees the contender if the write has failed. Returns true in that case. */
static bool mutex_failed_write(
	struct etcd_mutex *c, int status, const char *message, const struct rp_kv_result *r)
{
	if (status != RP_GRPC_OK)
		mutex_fail(c, RP_GRPC_UNKNOWN, message);
	else if (r->error)
		mutex_fail(c, RP_GRPC_UNKNOWN, rp_kv_error_text(r->error));
	else
		return false;
	return true;
}

static void mutex_left(
	void *done_ctx, int status, const char *message, const struct rp_kv_result *r)
{
	mutex_free(done_ctx);
}

/*
 * Prepares a compare that holds only while the key is the one that this contender created or found.
 */
static void mutex_compare_own_key(struct etcd_mutex *c)
{
	c->compare = (struct rp_kv_compare){.result = RP_KV_EQUAL,
		.target = RP_KV_TARGET_CREATE,
		.key = c->key,
		.number = c->revision};
}

/*
 * Deletes the contender's key, unless the key has been recreated since, and then frees the
 * contender.
 */
static void mutex_leave(struct etcd_mutex *c)
{
	struct rp_kv_txn txn = {
		.compares = &c->compare, .compare_count = 1, .success = &c->op, .success_count = 1};

	rp_kv_watcher_cancel(c->watcher);
	c->watcher = NULL;
	rp_list_unlink(&c->ready_link);
	mutex_compare_own_key(c);
	c->op = (struct rp_kv_op){.type = RP_KV_OP_DELETE, .del = {.key = c->key}};
	mutex_propose(c, ETCD_MUTEX_LEAVE, &txn, mutex_left);
}

static bool predecessor_on_events(void *ctx, struct rp_kv_watcher *w, int64_t revision,
	const struct rp_kv_event *events, uint32_t count)
{
	struct etcd_mutex *c = ctx;

	/* The store is in the middle of a commit, so the work is deferred to etcd_mutexes_run(). */
	if (rp_list_empty(&c->ready_link))
		rp_list_push_back(&c->e->mutexes_ready, &c->ready_link);
	return true;
}

static void predecessor_on_compacted(void *ctx, struct rp_kv_watcher *w, int64_t compacted)
{
	struct etcd_mutex *c = ctx;

	c->watcher = NULL;
	predecessor_on_events(ctx, w, compacted, NULL, 0);
}

static const struct rp_kv_watch_ops predecessor_ops = {
	.on_events = predecessor_on_events, .on_compacted = predecessor_on_compacted};

static bool mutex_holds_key(struct etcd_mutex *c)
{
	struct rp_kv_range r = {.key = c->key};
	struct rp_kv_version *v = first_of(c->e, &r, &c->e->mutex_work);
	bool holds = v && v->create_revision == c->revision;

	if (v)
		rp_kv_version_unref(v);
	return holds;
}

/*
 * Ends the call and deletes the key if the caller has lost a permission. Returns true in that case.
 */
static bool mutex_revoked(struct etcd_mutex *c)
{
	struct rp_api_caller caller = rp_auth_login_caller(c->e->auth, c->call, &c->login);
	struct rp_grpc_call *call = c->call;
	const char *message = NULL;
	int code = rp_auth_check(c->e->auth, RP_API_READ, c->prefix, c->end, &caller, &message);

	if (code == RP_GRPC_OK)
		code = rp_auth_check(
			c->e->auth, RP_API_WRITE, c->key, (struct rp_span){0}, &caller, &message);
	if (code == RP_GRPC_OK)
		return false;
	c->call = NULL;
	rp_grpc_call_set_user(call, NULL);
	rp_rpc_refuse(call, RP_GRPC_UNKNOWN, message);
	mutex_leave(c);
	return true;
}

/*
 * Completes the call if no older key exists below the prefix. Otherwise watches the newest of the
 * older keys.
 */
static void mutex_try_acquire(struct etcd_mutex *c)
{
	struct rp_kv_range r = {.key = c->prefix,
		.end = c->end,
		.limit = 1,
		.sort_order = RP_KV_SORT_DESCEND,
		.sort_target = RP_KV_SORT_CREATE,
		.max_create_revision = c->revision - 1};
	bool waited = c->state == ETCD_MUTEX_WAIT;
	struct rp_kv_watch_options o = {
		.filters = RP_KV_WATCH_NO_PUT, .ops = &predecessor_ops, .ctx = c};
	struct rp_kv_version *before;

	if (mutex_revoked(c))
		return;
	before = first_of(c->e, &r, &c->e->mutex_work);
	rp_kv_watcher_cancel(c->watcher);
	c->watcher = NULL;
	if (!before && waited && c->ops->lost_text) {
		c->header_revision = rp_kv_revision(c->e->kv);
		if (!mutex_holds_key(c)) {
			mutex_fail(c, RP_GRPC_UNKNOWN, c->ops->lost_text);
			return;
		}
	}
	if (!before) {
		c->ops->acquired(c);
		return;
	}
	c->state = ETCD_MUTEX_WAIT;
	o.key = rp_kv_version_key(before);
	c->watcher = rp_kv_watch(c->e->kv, &o);
	rp_kv_version_unref(before);
}

static void mutex_proclaimed(
	void *done_ctx, int status, const char *message, const struct rp_kv_result *r)
{
	struct etcd_mutex *c = done_ctx;

	if (mutex_failed_write(c, status, message, r))
		return;
	if (!c->call)
		mutex_leave(c);
	else if (!r->txn.succeeded)
		mutex_fail(c, RP_GRPC_UNKNOWN, "election: not leader");
	else
		mutex_try_acquire(c);
}

static void mutex_proclaim(struct etcd_mutex *c)
{
	struct rp_kv_txn txn = {
		.compares = &c->compare, .compare_count = 1, .success = &c->op, .success_count = 1};

	mutex_compare_own_key(c);
	c->op = (struct rp_kv_op){
		.type = RP_KV_OP_PUT, .put = {.key = c->key, .value = c->value, .lease = c->lease}};
	mutex_propose(c, ETCD_MUTEX_PROCLAIM, &txn, mutex_proclaimed);
}

/*
 * Continues after mutex_enter(). If the key already existed, the contender keeps the position of
 * that key.
 */
static void mutex_entered(
	void *done_ctx, int status, const char *message, const struct rp_kv_result *r)
{
	struct etcd_mutex *c = done_ctx;
	const struct rp_kv_version *there = NULL;

	if (mutex_failed_write(c, status, message, r))
		return;
	c->revision = c->header_revision = r->revision;
	if (!r->txn.succeeded) {
		RP_ASSERT(r->txn.ops[0].range.item_count == 1);
		there = r->txn.ops[0].range.items[0];
		c->revision = there->create_revision;
	}
	if (!c->call)
		mutex_leave(c);
	else if (there && c->ops->proclaims &&
		 (there->value_length != c->value.length ||
			 memcmp(there->value, c->value.data, c->value.length) != 0))
		mutex_proclaim(c);
	else
		mutex_try_acquire(c);
}

/* Puts the contender's key if the key does not exist, and otherwise reads the key. */
static void mutex_enter(struct etcd_mutex *c)
{
	struct rp_kv_txn txn = {.compares = &c->compare,
		.compare_count = 1,
		.success = &c->op,
		.success_count = 1,
		.failure = &c->other,
		.failure_count = 1};
	uint8_t *key = rp_arena_alloc(&c->arena, c->prefix.length + 24);
	uint64_t magnitude = c->lease < 0 ? -(uint64_t)c->lease : (uint64_t)c->lease;

	/*
	 * Format the lease id as Go's %x formats a signed number, so that the key matches etcd's.
	 */
	memcpy(key, c->prefix.data, c->prefix.length);
	c->key = (struct rp_span){.data = key, .length = c->prefix.length};
	c->key.length += (size_t)snprintf((char *)key + c->prefix.length, 24, "%s%" PRIx64,
		c->lease < 0 ? "-" : "", magnitude);
	c->compare = (struct rp_kv_compare){
		.result = RP_KV_EQUAL, .target = RP_KV_TARGET_CREATE, .key = c->key};
	c->op = (struct rp_kv_op){
		.type = RP_KV_OP_PUT, .put = {.key = c->key, .value = c->value, .lease = c->lease}};
	c->other = (struct rp_kv_op){.type = RP_KV_OP_RANGE, .range = {.key = c->key}};
	if (etcd_mutex_write_refused(c->e, c->call, &txn))
		mutex_free(c);
	else
		mutex_propose(c, ETCD_MUTEX_ENTER, &txn, mutex_entered);
}

static void mutex_granted(
	void *done_ctx, int status, const char *message, const struct rp_kv_result *r)
{
	struct etcd_mutex *c = done_ctx;

	if (mutex_failed_write(c, status, message, r))
		return;
	if (c->call)
		mutex_enter(c);
	else
		mutex_free(c); /* The unused lease will expire. */
}

void etcd_mutex_begin(struct rp_etcd_service *e, struct rp_grpc_call *call,
	const struct etcd_mutex_ops *ops, struct rp_span name, struct rp_span value, int64_t lease)
{
	struct rp_kv_txn txn = {.system_count = 1};
	struct etcd_mutex *c;

	if (rp_rpc_refuse_if_stopped(e->rpc, call))
		return;
	if (rp_call_refuse_if_full(e->rpc, call, e->rpc->stats.mutexes))
		return;
	c = rp_zalloc(sizeof(*c));
	rp_list_init(&c->ready_link);
	rp_list_push_back(&e->mutexes, &c->link);
	e->rpc->stats.mutexes++;
	c->e = e;
	c->call = call;
	c->ops = ops;
	rp_grpc_hold_begin(&c->hold, call);
	/* The arena holds the name as a prefix, a range and a key, and the watcher holds a key. */
	rp_grpc_call_charge(call, (ssize_t)(RP_ARENA_BLOCK_BYTES + 6 * name.length + value.length));
	c->name = span_copy(&c->arena, name);
	c->prefix = etcd_mutex_prefix(&c->arena, name);
	c->end = etcd_mutex_range_end(&c->arena, c->prefix);
	c->value = span_copy(&c->arena, value);
	c->lease = lease;
	rp_grpc_call_set_user(call, c);
	if (etcd_mutex_read_refused(e, call, c->prefix, &c->login)) {
		mutex_free(c);
		return;
	}
	if (lease != 0) {
		mutex_enter(c);
		return;
	}
	c->lease = rp_kv_lease_id_new(e->kv);
	c->system = (struct rp_kv_system_op){.type = RP_KV_SYSTEM_GRANT,
		.lease = c->lease,
		.ttl_s = ETCD_MUTEX_TTL_S,
		.user = etcd_lease_user(e, call)};
	txn.system = &c->system;
	mutex_propose(c, ETCD_MUTEX_GRANT, &txn, mutex_granted);
}

void etcd_mutex_on_cancel(struct rp_grpc_call *call, enum rp_grpc_cancel why, void *ctx)
{
	struct etcd_mutex *c = rp_grpc_call_user(call);

	if (!c)
		return;
	c->call = NULL;
	rp_grpc_hold_inherit(&c->hold, call);
	/*
	 * If a write is in progress, its callback deletes the key. During shutdown the key stays.
	 */
	if (c->state != ETCD_MUTEX_WAIT)
		return;
	if (why == RP_GRPC_CANCEL_STOPPED || c->e->rpc->stopped)
		mutex_free(c);
	else
		mutex_leave(c);
}

void etcd_mutexes_run(struct rp_etcd_service *e)
{
	struct rp_list *n;

	e->mutex_work = 0;
	while (e->mutex_work < ETCD_MUTEX_SCAN_BUDGET && (n = rp_list_pop_front(&e->mutexes_ready)))
		mutex_try_acquire(rp_list_entry(n, struct etcd_mutex, ready_link));
}

void etcd_mutexes_recheck(struct rp_etcd_service *e)
{
	struct rp_list *n, *t;

	/* A call whose write is in progress is checked when the write completes. */
	rp_list_foreach_safe (n, t, &e->mutexes) {
		struct etcd_mutex *c = rp_list_entry(n, struct etcd_mutex, link);

		if (c->state == ETCD_MUTEX_WAIT)
			mutex_revoked(c);
	}
}

void etcd_mutexes_stop(struct rp_etcd_service *e, const char *message)
{
	struct rp_list *n, *t;

	rp_list_foreach_safe (n, t, &e->mutexes) {
		struct etcd_mutex *c = rp_list_entry(n, struct etcd_mutex, link);

		if (c->state == ETCD_MUTEX_WAIT)
			mutex_fail(c, RP_GRPC_UNAVAILABLE, message);
	}
}

void etcd_mutexes_free(struct rp_etcd_service *e)
{
	while (!rp_list_empty(&e->mutexes))
		mutex_free(rp_list_entry(e->mutexes.next, struct etcd_mutex, link));
}
