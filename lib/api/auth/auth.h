/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Authentication and access control, compatible with etcd's (docs/reference/threat-model.md).
 *
 * This module keeps the users, roles and tokens, and serves the etcd Auth service. The other
 * services use the module in two steps:
 *
 *   1. rp_auth_identify() identifies the caller by token or by client certificate.
 *   2. rp_auth_check() or a related function decides whether the caller may access a key.
 *
 * A check combines the permissions of the caller's roles, which apply only while authentication is
 * enabled, with the prefix policy of the configuration, which always applies. Every check returns
 * RP_GRPC_OK, or a gRPC status code together with a static text in `*message`.
 *
 * A stream can outlive its token and its permissions. A service therefore records the user of each
 * stream in a struct rp_api_login, and checks all open streams again after a change.
 *
 * All functions run on the control thread.
 */

#include <api/rpc/method.h>
#include <api/rpc/rpc.h>
#include <service/rights.h>

struct rp_auth;

/** The role whose users may call the Admin methods that read neither messages nor secrets. */
#define RP_AUTH_MONITOR_ROLE "ringpost-monitor"

/**
 * Creates the module and loads the users and roles from the store.
 *
 * @param rpc The shared context, which must outlive the module.
 * @param recheck Called with `ctx` when open streams may have lost a permission.
 * @return The module, or NULL with errno set to EINVAL if a JWT key is unusable. The reason is
 *   logged.
 */
struct rp_auth *rp_auth_create(struct rp_rpc *rpc, void (*recheck)(void *ctx), void *ctx);

/** Stops the hashing thread and frees the module. `auth` may be NULL. */
void rp_auth_destroy(struct rp_auth *auth);

/**
 * Returns the methods of the etcd Auth service, for the interceptor. The table is static, and the
 * result borrows `auth` as the handlers' context.
 */
struct rp_rpc_service rp_auth_methods(struct rp_auth *auth);

/**
 * Completes the calls whose password has been hashed, expires tokens, and calls `recheck` if users
 * or roles have changed. Call this function once in every loop iteration.
 *
 * @return true if work is outstanding, and the function must be called again soon.
 */
bool rp_auth_run(struct rp_auth *auth);

/** Returns the time by which rp_auth_run() must be called to end expired logins, or RP_NEVER. */
uint64_t rp_auth_next_ns(const struct rp_auth *auth);

/** Returns true if authentication is enabled. */
bool rp_auth_is_enabled(const struct rp_auth *auth);

/**
 * Enables authentication permanently, and gives the user root this password and the role root. No
 * client and no peer can undo these settings. Call the function again to change the password. The
 * function blocks for up to two bcrypt hashes.
 *
 * @param root_password If empty, no password logs root in at this node.
 * @return 1 if the password is new, 0 if the password is unchanged, or -EIO if hashing fails.
 */
int rp_auth_enforce(struct rp_auth *auth, const char *root_password);

/** Refuses the requests of this node's clients to turn authentication off. */
void rp_auth_keep_enabled(struct rp_auth *auth);

/**
 * Lets the callers on admin_socket act as root, in the calls that ask for that with the header
 * ringpost-as-root. A restore thus continues after it has turned authentication on.
 *
 * @param listener The number that rp_grpc_server_listen() has returned.
 */
void rp_auth_trust_listener(struct rp_auth *auth, int listener);

/** Logs a warning for each stored user who has the role root, and for a stored user root. */
void rp_auth_warn_about_administrators(const struct rp_auth *auth);

/**
 * Replaces the prefix policy, and ends the open streams that the new policy refuses.
 *
 * @param policy Borrowed until the next call. NULL, the initial value, allows everything.
 */
void rp_auth_set_policy(struct rp_auth *auth, const struct rp_policy *policy);

/** Returns true if the prefix policy can refuse a call. */
bool rp_auth_policy_is_active(const struct rp_auth *auth);

/** Returns the number of tokens that this node currently keeps. */
uint32_t rp_auth_token_count(const struct rp_auth *auth);

/** Returns the auth revision, which grows with every change to a user or a role. */
uint64_t rp_auth_revision(const struct rp_auth *auth);

/**
 * Calls `fn` for every user and then for every role, for a snapshot. A user's record includes the
 * password hash.
 *
 * @param fn Receives the name and an authpb.User or authpb.Role, both borrowed for the call.
 */
void rp_auth_export(const struct rp_auth *auth,
	void (*fn)(void *ctx, bool is_role, struct rp_span name, const ProtobufCMessage *record),
	void *ctx);

/**
 * Identifies the caller from the connection and from the metadata of the call. Using a simple token
 * extends the life of that token.
 *
 * @return The caller. An invalid token is recorded in `auth_code`, and every later check fails.
 */
struct rp_api_caller rp_auth_identify(struct rp_auth *auth, struct rp_grpc_call *call);

/** Returns a non-zero hash of the caller's user name, or 0 for an anonymous caller. */
uint64_t rp_auth_user_hash(const struct rp_api_caller *caller);

/**
 * Records the user of a stream. Call this function only after `caller` has passed a check.
 *
 * @param login Stays unchanged if the caller is anonymous.
 */
void rp_auth_login_save(
	struct rp_auth *auth, const struct rp_api_caller *caller, struct rp_api_login *login);

/**
 * Identifies the caller of an open stream, whose token may have expired since the stream began.
 *
 * @return The caller, which borrows the user name from `login`. The caller is unauthenticated if
 *   the user has been deleted or has a new password.
 */
struct rp_api_caller rp_auth_login_caller(
	struct rp_auth *auth, struct rp_grpc_call *call, const struct rp_api_login *login);

/**
 * Checks access to a key or range against the caller's roles and the prefix policy.
 *
 * @param key,end A range in etcd's notation; an empty `end` means the single key.
 */
int rp_auth_check(struct rp_auth *auth, enum rp_api_access access, struct rp_span key,
	struct rp_span end, const struct rp_api_caller *caller, const char **message);

/**
 * Checks access like rp_auth_check(), but against the prefix policy only.
 *
 * @param message Receives a static error text if the access is refused.
 * @return RP_GRPC_OK or RP_GRPC_PERMISSION_DENIED.
 */
int rp_auth_check_policy(struct rp_auth *auth, enum rp_api_access access, struct rp_span key,
	struct rp_span end, const struct rp_api_caller *caller, const char **message);

/**
 * Recognizes a *queue user*, whose roles cover no keys other than the keys of queues, of queue
 * definitions and of NATS subjects. A user without any permission is a queue user too.
 *
 * @return rp_auth_user_hash() for a queue user. Returns 0 for other callers, and while auth is off.
 */
uint64_t rp_auth_queue_user(struct rp_auth *auth, const struct rp_api_caller *caller);

/** Checks every compare and operation in both branches of a txn, including nested txns. */
int rp_auth_check_txn(struct rp_auth *auth, const struct rp_kv_txn *t,
	const struct rp_api_caller *caller, const char **message);

/**
 * Applies rp_rights_check_put() to a caller of the etcd API.
 *
 * @param queue,key The queue that receives the value, and the message key.
 */
int rp_auth_check_value(struct rp_auth *auth, struct rp_span queue, struct rp_span key,
	struct rp_span value, const struct rp_api_caller *caller, const char **message);

/**
 * Works as rp_auth_check() for the key of a put. For a queue's definition, the caller must also be
 * able to publish to the queues that the value names.
 */
int rp_auth_check_put(struct rp_auth *auth, const struct rp_kv_put *put,
	const struct rp_api_caller *caller, const char **message);

/** Checks access to a task, and sets `*reads_all`, as rp_rights_check_task() describes. */
int rp_auth_check_task(struct rp_auth *auth, enum rp_task_access access, struct rp_span queue,
	struct rp_span id, const struct rp_api_caller *caller, bool *reads_all,
	const char **message);

/** Checks that the caller may consume with a consumer key, which needs read and write access. */
int rp_auth_check_consumer(struct rp_auth *auth, struct rp_span key,
	const struct rp_api_caller *caller, const char **message);

/**
 * Checks access to every key that is attached to a lease.
 *
 * @param lease The lease id. The check passes for 0 and for a lease without keys.
 */
int rp_auth_check_lease(struct rp_auth *auth, enum rp_api_access access, int64_t lease,
	const struct rp_api_caller *caller, const char **message);

/** Refuses a user who may write no key at all, and passes every other caller. */
int rp_auth_check_writer(
	struct rp_auth *auth, const struct rp_api_caller *caller, const char **message);

/**
 * Checks that the caller is a known user. Every caller passes while authentication is disabled.
 *
 * @param root If true, the user must also have the role root.
 */
int rp_auth_check_user(
	struct rp_auth *auth, const struct rp_api_caller *caller, bool root, const char **message);

/** Returns true if the caller is a known user with this role. A refusal is not counted. */
bool rp_auth_has_role(struct rp_auth *auth, const struct rp_api_caller *caller, const char *role);

/**
 * Returns true if the caller may list the tasks of a queue. A refusal is not counted.
 *
 * @param queue If empty, the result says whether the caller has a permission on any key.
 */
bool rp_auth_reads_tasks(
	struct rp_auth *auth, const struct rp_api_caller *caller, struct rp_span queue);

/**
 * Checks that the caller of an Admin method has the role root, and logs a refusal. Every caller
 * passes while authentication is disabled.
 *
 * @param admits_monitor The role RP_AUTH_MONITOR_ROLE is enough.
 * @param login NULL for a unary call. A stream passes the same record to every check, and zeroes
 *   the record before the first check.
 */
int rp_auth_check_admin(struct rp_auth *auth, struct rp_grpc_call *call, struct rp_api_login *login,
	bool admits_monitor, const char **message);

/**
 * Works as rp_auth_check_admin() for a call about the tasks of a queue, but also admits a user
 * whose permissions cover those tasks.
 *
 * @param queue,id From an untrusted request. An empty id stands for all tasks of the queue.
 * @param reads_all Receives false if the caller may access the task only as its submitter.
 */
int rp_auth_check_task_admin(struct rp_auth *auth, struct rp_grpc_call *call,
	enum rp_task_access access, struct rp_span queue, struct rp_span id, bool *reads_all,
	const char **message);

/** The size of a message about a JWT key file. */
#define RP_AUTH_KEY_ERROR_BYTES 512

/**
 * Loads and discards the JWT keys, as a test that the services can start with them. Any thread may
 * call this function.
 *
 * @param config Only the type of the tokens and the paths of the keys are read.
 * @return 0, or -EINVAL with a message in `error`.
 */
int rp_auth_check_keys(const struct rp_api_config *config, char error[RP_AUTH_KEY_ERROR_BYTES]);
