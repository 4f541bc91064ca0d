/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Declarations that the handlers of the etcd Auth service share.
 *
 * The handlers are in service.c (enable, disable and login), user.c and role.c. A handler never
 * modifies struct rp_auth. The handler builds a struct auth_change, which change.c proposes to the
 * backend as writes of hidden keys, and the commit hook in store.c then updates the in-memory
 * state.
 *
 * All functions run on the control thread.
 */

#include <string.h>

#include "auth_priv.h"

/** Error texts. The texts without the prefix "ringpost:" are etcd's and must not change. */
#define AUTH_TEXT_ROLE_EMPTY "etcdserver: role name is empty"
#define AUTH_TEXT_USER_EXISTS "etcdserver: user name already exists"
#define AUTH_TEXT_USER_NOT_FOUND "etcdserver: user name not found"
#define AUTH_TEXT_ROLE_EXISTS "etcdserver: role name already exists"
#define AUTH_TEXT_ROLE_NOT_FOUND "etcdserver: role name not found"
#define AUTH_TEXT_ROLE_NOT_GRANTED "etcdserver: role is not granted to the user"
#define AUTH_TEXT_PERMISSION_NOT_GRANTED "etcdserver: permission is not granted to the role"
#define AUTH_TEXT_PERMISSION_MISSING "etcdserver: permission not given"
#define AUTH_TEXT_MANAGEMENT "etcdserver: invalid auth management"
#define AUTH_TEXT_NO_ROOT "etcdserver: root user does not exist"
#define AUTH_TEXT_NO_ROOT_ROLE "etcdserver: root user does not have root role"
#define AUTH_TEXT_OFF "etcdserver: authentication is not enabled"
#define AUTH_TEXT_FAILED "etcdserver: authentication failed, invalid user ID or password"
#define AUTH_TEXT_NO_PASSWORD "auth: authentication failed, password was given for no password user"
#define AUTH_TEXT_CLUSTER                                                                            \
	"ringpost: auth cannot be enabled at run time in a cluster, because a restarted node would " \
	"have it off; set auth.required and auth.root_password_file on every node"
#define AUTH_TEXT_REQUIRED "ringpost: auth cannot be disabled, because auth.required is set"
#define AUTH_TEXT_KEPT \
	"ringpost: auth cannot be disabled, because auth.allow_unauthenticated is false; restart every node with --auth-allow-unauthenticated first"
#define AUTH_TEXT_ROOT_PASSWORD                                                                    \
	"ringpost: root's password comes from auth.root_password_file; change that file on every " \
	"node and reload"
#define AUTH_TEXT_PASSWORD_EMPTY \
	"ringpost: the password is empty; give a password, or add the user with --no-password"
#define AUTH_TEXT_USER_LONG "ringpost: the user name is longer than 255 bytes"

/** The number of writes in an ordinary change: one record and the auth revision. */
#define AUTH_CHANGES_MAX 2

/** A pending call of the Auth service. The strings are in the arena of the call. */
struct auth_call {
	struct rp_call base;
	struct rp_auth *auth;
	/** The bcrypt hash of a new password, once the hash is known. */
	const char *hash;
	/** A description of the caller, for the log. */
	const char *actor;
	/** A description of the change, for the log. */
	const char *change;
	/** What the call waits for before its change or its response. Both may be NULL. */
	struct auth_hash_request *hashing;
	struct auth_password_check *check;
};

/** Charges a call for waiting with a password, and returns whose turn the call takes. */
struct auth_requester auth_call_requester(struct auth_call *c, const char *password);

/** The writes of one change, which the store applies atomically. */
struct auth_change {
	struct auth_call *c;
	/** An array in the arena of the call, with `count` of `size` entries in use. */
	struct rp_kv_system_op *ops;
	uint32_t count, size;
};

/**
 * Starts a change for a call.
 *
 * @param size The most writes that the change will have, including the write of the auth revision.
 */
struct auth_change auth_change_begin(struct auth_call *c, uint32_t size);

/**
 * Adds the deletion of a hidden key to a change.
 *
 * @param kind,name The key is AUTH_PREFIX followed by `kind` and `name`. Both are copied.
 * @return The operation, which the caller may turn into a put.
 */
struct rp_kv_system_op *auth_change_add(
	struct auth_change *d, const char *kind, struct rp_span name);

/** Adds a write that creates or replaces a user. The record is encoded at once. */
void auth_change_user(struct auth_change *d, const Authpb__User *m);

/** Adds a write that creates or replaces a role. The record is encoded at once. */
void auth_change_role(struct auth_change *d, const Authpb__Role *m);

/**
 * Proposes the writes of a change, and completes the call when the writes are done.
 *
 * @param new_revision If true, the change also increments the auth revision.
 * @param format Describes the change in the log. The text must not contain a password or a hash.
 */
__attribute__((format(printf, 3, 4))) void auth_change_propose(
	struct auth_change *d, bool new_revision, const char *format, ...);

/** Completes a call successfully without a write, because the requested state already exists. */
void auth_change_none(struct auth_call *c);

/**
 * Fails a call with one of the AUTH_TEXT_ errors, using the status code that etcd uses for that
 * error.
 */
void auth_refuse(struct auth_call *c, const char *text);

/**
 * Decodes a request and creates its pending call.
 *
 * @param write The method changes state. Such a call is refused during shutdown, and its caller is
 *   recorded for the log.
 * @return The call, or NULL if the gRPC call has been finished with an error.
 */
struct auth_call *auth_call_new(struct rp_auth *auth, struct rp_grpc_call *call,
	const ProtobufCMessageDescriptor *d, const uint8_t *data, size_t length, bool write);

/**
 * Returns a shallow copy of a user's record without one role. The role list is in the arena of `c`.
 */
Authpb__User auth_user_without(struct auth_call *c, const struct auth_user *u, const char *role);

/** Returns a copy of `name` as a terminated string in the arena `a`. */
char *auth_name_copy(struct rp_arena *a, ProtobufCBinaryData name);

/** Converts a string to a protobuf bytes field, without copying the string. */
static inline ProtobufCBinaryData auth_text(const char *text)
{
	return (ProtobufCBinaryData){.data = (uint8_t *)text, .len = strlen(text)};
}

/**
 * Defines the gRPC handler auth_NAME_ops. A function body follows the macro, and can use the module
 * `auth`, the pending call `c` and the decoded request `r`. The body must complete `c`, at once or
 * later. The file must include <etcdserverpb/auth.pb-c.h>.
 */
#define AUTH_HANDLER(name, type, descriptor, write)                                        \
	static void do_##name(                                                             \
		struct rp_auth *auth, struct auth_call *c, const Etcdserverpb__##type *r); \
	static void on_##name(                                                             \
		struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)  \
	{                                                                                  \
		struct auth_call *c = auth_call_new(ctx, call,                             \
			&etcdserverpb__##descriptor##__descriptor, data, length, write);   \
                                                                                           \
		if (c)                                                                     \
			do_##name(ctx, c, (const void *)c->base.request);                  \
	}                                                                                  \
	const struct rp_grpc_call_ops auth_##name##_ops = {                                \
		.on_message = on_##name, .on_cancel = rp_call_on_cancel};                  \
	static void do_##name(                                                             \
		struct rp_auth *auth, struct auth_call *c, const Etcdserverpb__##type *r)

/** The handlers of the Auth service. */
extern const struct rp_grpc_call_ops auth_enable_ops, auth_disable_ops, auth_status_ops,
	auth_authenticate_ops, auth_user_add_ops, auth_user_get_ops, auth_user_list_ops,
	auth_user_delete_ops, auth_user_change_password_ops, auth_user_grant_role_ops,
	auth_user_revoke_role_ops, auth_role_add_ops, auth_role_get_ops, auth_role_list_ops,
	auth_role_delete_ops, auth_role_grant_permission_ops, auth_role_revoke_permission_ops;
