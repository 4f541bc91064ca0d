/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Access checks. Each check applies service/rights.h to the caller of a gRPC call.
 * auth.h documents the public functions.
 */

#include <stdio.h>

#include <authpb/auth.pb-c.h>
#include <base/util/escape.h>
#include <catalog/definition.h>
#include <kv/mvcc/lease.h>
#include <model/key.h>
#include <model/subject.h>
#include <queue/task.h>

#include "auth_priv.h"

bool rp_auth_policy_is_active(const struct rp_auth *auth)
{
	return auth->policy && rp_policy_limits_calls(auth->policy);
}

/* Converts the result of a check of service/rights.h to a gRPC status, and counts a refusal. */
static int verdict(struct rp_auth *auth, const char *why, const char **message)
{
	if (!why)
		return RP_GRPC_OK;
	*message = why;
	if (rp_rights_blames_value(why))
		return RP_GRPC_INVALID_ARGUMENT;
	if (strcmp(why, AUTH_TEXT_DENIED) == 0)
		auth->rpc->stats.auth_denied++;
	else
		auth->rpc->stats.policy_refused++;
	return RP_GRPC_PERMISSION_DENIED;
}

int rp_auth_check_policy(struct rp_auth *auth, enum rp_api_access access, struct rp_span key,
	struct rp_span end, const struct rp_api_caller *caller, const char **message)
{
	const struct rp_rights rights = auth_rights_of(auth, NULL, caller->loopback);

	return verdict(auth, rp_rights_check(&rights, access == RP_API_WRITE, key, end), message);
}

/* Looks up the caller's user. Fails if the token is invalid or outdated, or if no user is known. */
static int caller_user(struct rp_auth *auth, const struct rp_api_caller *caller,
	struct auth_user **user, const char **message)
{
	*user = NULL;
	if (caller->auth_code != RP_GRPC_OK) {
		*message = AUTH_TEXT_BAD_TOKEN;
		return caller->auth_code;
	}
	if (!caller->user || caller->user[0] == '\0') {
		*message = AUTH_TEXT_USER_EMPTY;
		return RP_GRPC_INVALID_ARGUMENT;
	}
	if (caller->auth_revision < auth->revision) {
		*message = AUTH_TEXT_OLD_REVISION;
		return RP_GRPC_INVALID_ARGUMENT;
	}
	*user = auth_user_find(auth, caller->user);
	if (*user)
		return RP_GRPC_OK;
	*message = AUTH_TEXT_DENIED;
	return RP_GRPC_PERMISSION_DENIED;
}

bool rp_auth_is_enabled(const struct rp_auth *auth)
{
	return auth->enabled;
}

/* Looks up the caller's rights, which are valid until the next commit to the store. */
static int caller_rights(struct rp_auth *auth, const struct rp_api_caller *caller,
	struct rp_rights *rights, const char **message)
{
	struct auth_user *u = NULL;
	int code = auth->enabled ? caller_user(auth, caller, &u, message) : RP_GRPC_OK;

	if (code == RP_GRPC_OK)
		*rights = auth_rights_of(auth, u, caller->loopback);
	return code;
}

/* Returns true if all keys of an interval start with `prefix`, whose last byte is a slash. */
static bool is_below(const struct rp_key_interval *keys, const char *prefix)
{
	const struct rp_span first = rp_span_of(prefix);
	const struct rp_span stem = {first.data, first.length - 1};

	if (!rp_span_has_prefix(keys->start, first) || !rp_span_has_prefix(keys->end, stem))
		return false;
	if (keys->end.length == first.length && keys->end.data[stem.length] == '/' + 1)
		return true;
	return rp_span_has_prefix(keys->end, first);
}

static bool has_only_queue_keys(const struct rp_key_set *set)
{
	for (const struct rp_key_interval *keys = set->at; keys < set->at + set->count; keys++) {
		bool is_for_queues = is_below(keys, "/q/") || is_below(keys, "/queue/") ||
				     is_below(keys, RP_DEFINITION_PREFIX) ||
				     is_below(keys, RP_SUBJECT_KEY_PREFIX);

		if (!is_for_queues)
			return false;
	}
	return true;
}

uint64_t rp_auth_queue_user(struct rp_auth *auth, const struct rp_api_caller *caller)
{
	struct rp_rights rights;
	const char *message;

	if (!auth->enabled || caller_rights(auth, caller, &rights, &message) != RP_GRPC_OK)
		return 0;
	if (rights.root || !has_only_queue_keys(&rights.readable) ||
		!has_only_queue_keys(&rights.writable))
		return 0;
	return rp_auth_user_hash(caller);
}

static int check_range(struct rp_auth *auth, enum rp_api_access access, struct rp_span key,
	struct rp_span end, const struct rp_api_caller *caller, const char **message)
{
	struct rp_rights rights;

	return caller_rights(auth, caller, &rights, message)
		       ?: verdict(auth, rp_rights_check(&rights, access == RP_API_WRITE, key, end),
				  message);
}

int rp_auth_check_value(struct rp_auth *auth, struct rp_span queue, struct rp_span key,
	struct rp_span value, const struct rp_api_caller *caller, const char **message)
{
	const struct rp_api_backend *b = auth->rpc->backend;
	struct rp_rights rights;

	return caller_rights(auth, caller, &rights, message)
		       ?: verdict(auth,
				  rp_rights_check_put(
					  &rights, b->reply_to, b->ctx, queue, key, value),
				  message);
}

int rp_auth_check_task(struct rp_auth *auth, enum rp_task_access access, struct rp_span queue,
	struct rp_span id, const struct rp_api_caller *caller, bool *reads_all,
	const char **message)
{
	struct rp_rights rights;
	int code = caller_rights(auth, caller, &rights, message);

	if (code != RP_GRPC_OK)
		return code;
	return verdict(auth, rp_rights_check_task(&rights, access, queue, id, reads_all), message);
}

int rp_auth_check_user(
	struct rp_auth *auth, const struct rp_api_caller *caller, bool root, const char **message)
{
	struct auth_user *u;
	int code;

	if (!auth->enabled)
		return RP_GRPC_OK;
	code = caller_user(auth, caller, &u, message);
	if (code != RP_GRPC_OK || !root || auth_user_has_role(u, AUTH_ROOT))
		return code;
	*message = AUTH_TEXT_DENIED;
	auth->rpc->stats.auth_denied++;
	return RP_GRPC_PERMISSION_DENIED;
}

bool rp_auth_has_role(struct rp_auth *auth, const struct rp_api_caller *caller, const char *role)
{
	struct auth_user *u;
	const char *message;

	return caller_user(auth, caller, &u, &message) == RP_GRPC_OK && auth_user_has_role(u, role);
}

int rp_auth_check_writer(
	struct rp_auth *auth, const struct rp_api_caller *caller, const char **message)
{
	struct auth_user *u = caller->user ? auth_user_find(auth, caller->user) : NULL;
	const struct rp_rights rights = auth_rights_of(auth, u, caller->loopback);

	if (!rp_rights_is_read_only(&rights))
		return RP_GRPC_OK;
	*message = AUTH_TEXT_DENIED;
	auth->rpc->stats.auth_denied++;
	return RP_GRPC_PERMISSION_DENIED;
}

/* Completes the check of an Admin call, whose status is `code` so far, and logs a refusal. */
static int admin_verdict(struct rp_auth *auth, struct rp_grpc_call *call,
	const struct rp_api_caller *caller, int code, const char **message)
{
	struct rp_arena arena = {0};

	/* The user may have been deleted since. */
	if (auth->enabled && rp_api_is_behind(auth->rpc->backend)) {
		*message = RP_API_TEXT_BEHIND;
		return RP_GRPC_UNAVAILABLE;
	}
	if (code != RP_GRPC_OK)
		auth_log_refusal(auth, "Admin call refused",
			auth_log_actor(&arena, call, caller->user), *message);
	rp_arena_free(&arena);
	return code;
}

int rp_auth_check_admin(struct rp_auth *auth, struct rp_grpc_call *call, struct rp_api_login *login,
	bool admits_monitor, const char **message)
{
	struct rp_api_caller caller =
		login ? rp_auth_login_caller(auth, call, login) : rp_auth_identify(auth, call);
	bool is_monitor = rp_auth_has_role(auth, &caller, RP_AUTH_MONITOR_ROLE);
	int code = rp_auth_check_user(auth, &caller, !(is_monitor && admits_monitor), message);

	if (code == RP_GRPC_PERMISSION_DENIED && is_monitor)
		*message =
			"ringpost: permission denied: the role " RP_AUTH_MONITOR_ROLE
			" may neither change anything nor read messages; log in as a user with the role root";
	code = admin_verdict(auth, call, &caller, code, message);
	if (code == RP_GRPC_OK && login)
		rp_auth_login_save(auth, &caller, login);
	return code;
}

/* Returns true if rights cover a task, or all tasks of the queue if `id` is empty. */
static bool covers_tasks(const struct rp_rights *rights, enum rp_task_access access,
	struct rp_span queue, struct rp_span id, bool *reads_all)
{
	if (rp_rights_check_queue(rights, queue))
		return false;
	if (id.length == 0)
		return !rp_rights_check_all_tasks(rights, access, queue);
	return rp_task_id_is_valid(id) &&
	       !rp_rights_check_task(rights, access, queue, id, reads_all);
}

bool rp_auth_reads_tasks(
	struct rp_auth *auth, const struct rp_api_caller *caller, struct rp_span queue)
{
	struct rp_rights rights;
	const char *message;
	bool reads_all;

	if (caller_rights(auth, caller, &rights, &message) != RP_GRPC_OK)
		return false;
	if (rights.root)
		return true;
	if (queue.length == 0)
		return rights.readable.count + rights.writable.count > 0;
	return rp_queue_name_is_valid(queue) &&
	       covers_tasks(&rights, RP_TASK_ACCESS_READ, queue, (struct rp_span){0}, &reads_all);
}

/* Returns the text of a refusal, which is also logged. The next refusal overwrites the text. */
static const char *task_refusal(
	struct rp_auth *auth, enum rp_task_access access, struct rp_span queue)
{
	bool reads = access == RP_TASK_ACCESS_READ;
	char name[RP_NAME_BYTES_MAX + 1] = "QUEUE";

	if (rp_queue_name_is_valid(queue))
		snprintf(name, sizeof(name), "%.*s", (int)queue.length, queue.data);
	snprintf(auth->task_refusal, sizeof(auth->task_refusal),
		"ringpost: permission denied: to %s the tasks of a queue, get %s permission on the prefix /q/%s/t/",
		reads ? "see" : "change", reads ? "read" : "read and write",
		rp_shell_word(name, "QUEUE"));
	return auth->task_refusal;
}

int rp_auth_check_task_admin(struct rp_auth *auth, struct rp_grpc_call *call,
	enum rp_task_access access, struct rp_span queue, struct rp_span id, bool *reads_all,
	const char **message)
{
	struct rp_api_caller caller = rp_auth_identify(auth, call);
	struct rp_rights rights;
	int code = caller_rights(auth, &caller, &rights, message);

	*reads_all = true;
	if (code == RP_GRPC_OK && !rights.root) {
		bool is_permitted = covers_tasks(&rights, access, queue, id, reads_all);

		if (!is_permitted)
			code = verdict(auth, task_refusal(auth, access, queue), message);
	}
	return admin_verdict(auth, call, &caller, code, message);
}

/* The arguments and the first failure of a check over all keys of a lease. */
struct lease_check {
	struct rp_auth *auth;
	const struct rp_api_caller *caller;
	enum rp_api_access access;
	int code;
	const char **message;
};

static void lease_check_key(void *ctx, struct rp_span key)
{
	struct lease_check *l = ctx;

	if (l->code == RP_GRPC_OK)
		l->code = check_range(
			l->auth, l->access, key, (struct rp_span){0}, l->caller, l->message);
}

int rp_auth_check_lease(struct rp_auth *auth, enum rp_api_access access, int64_t lease,
	const struct rp_api_caller *caller, const char **message)
{
	struct lease_check l = {
		.auth = auth, .caller = caller, .access = access, .message = message};

	if ((!auth->enabled && !rp_auth_policy_is_active(auth)) || lease == 0)
		return RP_GRPC_OK;
	/* A lease without keys is open to every user who may write some key. */
	if (access == RP_API_WRITE)
		l.code = rp_auth_check_writer(auth, caller, message);
	rp_kv_lease_keys(auth->rpc->kv, lease, lease_check_key, &l);
	if (auth->rpc->backend->consensus)
		rp_kv_lease_keys(rp_rpc_queue_store(auth->rpc), lease, lease_check_key, &l);
	return l.code;
}

int rp_auth_check(struct rp_auth *auth, enum rp_api_access access, struct rp_span key,
	struct rp_span end, const struct rp_api_caller *caller, const char **message)
{
	int code = check_range(auth, access, key, end, caller, message);

	if (code != RP_GRPC_OK || !auth->rpc->backend->check)
		return code;
	return auth->rpc->backend->check(
		auth->rpc->backend->ctx, access, key, end, caller, message);
}

int rp_auth_check_put(struct rp_auth *auth, const struct rp_kv_put *put,
	const struct rp_api_caller *caller, const char **message)
{
	int code =
		rp_auth_check(auth, RP_API_WRITE, put->key, (struct rp_span){0}, caller, message);
	struct rp_kv_record old = {0};
	struct rp_rights rights;

	if (code != RP_GRPC_OK || !rp_catalog_has_key(put->key))
		return code;
	rp_kv_record_get(auth->rpc->kv, put->key, &old);
	return caller_rights(auth, caller, &rights, message)
		       ?: verdict(auth,
				  rp_rights_check_definition(
					  &rights, put->key, old.value, put->value),
				  message);
}

int rp_auth_check_consumer(struct rp_auth *auth, struct rp_span key,
	const struct rp_api_caller *caller, const char **message)
{
	struct rp_span none = {0};
	int code = rp_auth_check(auth, RP_API_READ, key, none, caller, message);

	return code != RP_GRPC_OK ? code
				  : rp_auth_check(auth, RP_API_WRITE, key, none, caller, message);
}

/*
 * The leases that the check of one txn has covered. A lease can have many keys, so each lease is
 * checked only once.
 */
struct checked_leases {
	struct rp_hmap ids;
	struct rp_arena arena;
};

/*
 * Checks the lease of a put. Attaching a key to a lease requires write access to the keys that the
 * lease already has.
 */
static int check_lease(struct rp_auth *auth, int64_t lease, struct checked_leases *leases,
	const struct rp_api_caller *caller, const char **message)
{
	if (lease == 0 || rp_hmap_find(&leases->ids, (uint64_t)lease))
		return RP_GRPC_OK;
	rp_hmap_add(&leases->ids, rp_arena_alloc(&leases->arena, sizeof(struct rp_hmap_node)),
		(uint64_t)lease);
	return rp_auth_check_lease(auth, RP_API_WRITE, lease, caller, message);
}

static int check_txn(struct rp_auth *auth, const struct rp_kv_txn *t, struct checked_leases *leases,
	const struct rp_api_caller *caller, const char **message);

/*
 * Checks one operation. With prev_kv a write also returns the old value, which needs read access.
 */
static int check_op(struct rp_auth *auth, const struct rp_kv_op *op, struct checked_leases *leases,
	const struct rp_api_caller *caller, const char **message)
{
	struct rp_span none = {0};
	int code;

	switch (op->type) {
	case RP_KV_OP_NONE:
		break;
	case RP_KV_OP_RANGE:
		return rp_auth_check(
			auth, RP_API_READ, op->range.key, op->range.end, caller, message);
	case RP_KV_OP_PUT:
		code = rp_auth_check_put(auth, &op->put, caller, message);
		if (code == RP_GRPC_OK)
			code = check_lease(auth, op->put.lease, leases, caller, message);
		if (code == RP_GRPC_OK && op->put.prev_kv)
			code = rp_auth_check(auth, RP_API_READ, op->put.key, none, caller, message);
		return code;
	case RP_KV_OP_DELETE:
		code = rp_auth_check(auth, RP_API_WRITE, op->del.key, op->del.end, caller, message);
		if (code == RP_GRPC_OK && op->del.prev_kv)
			code = rp_auth_check(
				auth, RP_API_READ, op->del.key, op->del.end, caller, message);
		return code;
	case RP_KV_OP_TXN:
		return check_txn(auth, op->txn, leases, caller, message);
	}
	return RP_GRPC_OK;
}

static int check_txn(struct rp_auth *auth, const struct rp_kv_txn *t, struct checked_leases *leases,
	const struct rp_api_caller *caller, const char **message)
{
	int code = caller->auth_code;

	/* An empty txn needs no user, but an invalid token is still refused. */
	if (code != RP_GRPC_OK)
		*message = "etcdserver: invalid auth token";
	for (uint32_t i = 0; code == RP_GRPC_OK && i < t->compare_count; i++)
		code = rp_auth_check(
			auth, RP_API_READ, t->compares[i].key, t->compares[i].end, caller, message);
	for (uint32_t i = 0; code == RP_GRPC_OK && i < t->success_count; i++)
		code = check_op(auth, &t->success[i], leases, caller, message);
	for (uint32_t i = 0; code == RP_GRPC_OK && i < t->failure_count; i++)
		code = check_op(auth, &t->failure[i], leases, caller, message);
	return code;
}

int rp_auth_check_txn(struct rp_auth *auth, const struct rp_kv_txn *t,
	const struct rp_api_caller *caller, const char **message)
{
	struct checked_leases leases = {.ids.secret = &auth->hash_key};
	int code = check_txn(auth, t, &leases, caller, message);

	/* The nodes of the table are in the arena, so they need not be removed one by one. */
	leases.ids.count = 0;
	rp_hmap_free(&leases.ids);
	rp_arena_free(&leases.arena);
	return code;
}
