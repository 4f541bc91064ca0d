/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * What the files of the Auth service share: auth_change.c makes the writes of a change,
 * auth_service.c, auth_user.c and auth_role.c have the methods, and include
 * <etcdserverpb/auth.pb-c.h>.
 */

#include <string.h>

#include "auth_priv.h"
#include "hasher_priv.h"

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
#define AUTH_TEXT_ROOT_PASSWORD                                                                    \
	"ringpost: root's password comes from auth.root_password_file; change that file on every " \
	"node and reload"
#define AUTH_TEXT_USER_LONG "ringpost: the user name is longer than 255 bytes"

/** Writes of one change. */
#define AUTH_CHANGES_MAX 2

struct auth_call {
	struct rp_call base;
	struct rp_auth *auth;
	const char *hash;
	const char *actor;
	const char *change;
};

struct auth_change {
	struct auth_call *c;
	struct rp_kv_system_op *ops;
	uint32_t count, size;
};

/** `size`: writes found may be, that of the revision included. */
struct auth_change auth_change_begin(struct auth_call *c, uint32_t size);
/** A delete of that record, to be made a put; the name is copied. */
struct rp_kv_system_op *auth_change_add(
	struct auth_change *d, const char *kind, struct rp_span name);
void auth_change_user(struct auth_change *d, const Authpb__User *m);
void auth_change_role(struct auth_change *d, const Authpb__Role *m);
/**
 * Proposes the writes of a change and answers the call. The log gets the caller, followed by
 * `format`, which must not contain a password or a hash.
 */
__attribute__((format(printf, 3, 4))) void auth_change_propose(
	struct auth_change *d, bool new_revision, const char *format, ...);
/** Nothing is to be changed: done already. */
void auth_change_none(struct auth_call *c);
/** Answers with the text and its code. */
void auth_refuse(struct auth_call *c, const char *text);
/** Unpacks and makes the call; NULL: answered. `write`: it changes something. */
struct auth_call *auth_call_new(struct rp_auth *auth, struct rp_grpc_call *call,
	const ProtobufCMessageDescriptor *d, const uint8_t *data, size_t length, bool write);
/** The user without the role, in the call's arena. */
Authpb__User auth_user_without(struct auth_call *c, const struct auth_user *u, const char *role);
/** The name, terminated. */
char *auth_name_copy(struct rp_arena *a, ProtobufCBinaryData name);

static inline ProtobufCBinaryData auth_text(const char *text)
{
	return (ProtobufCBinaryData){.data = (uint8_t *)text, .len = strlen(text)};
}

/**
 * A method: its etcd_NAME_ops, and span_skip the macro the body of a function of `e`, the call `c`
 * and its request `r`.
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

extern const struct rp_grpc_call_ops auth_enable_ops, auth_disable_ops, auth_status_ops,
	auth_authenticate_ops, auth_user_add_ops, auth_user_get_ops, auth_user_list_ops,
	auth_user_delete_ops, auth_user_change_password_ops, auth_user_grant_role_ops,
	auth_user_revoke_role_ops, auth_role_add_ops, auth_role_get_ops, auth_role_list_ops,
	auth_role_delete_ops, auth_role_grant_permission_ops, auth_role_revoke_permission_ops;
