/* SPDX-License-Identifier: Apache-2.0 */

/* The life cycle of the auth module, and the method table of the etcd Auth service. See auth.h. */

#include <errno.h>
#include <stdlib.h>

#include <base/util/assert.h>
#include <base/util/log.h>
#include <base/util/fnv.h>

#include "service_priv.h"

static const struct rp_rpc_method methods[] = {
	{"/etcdserverpb.Auth/AuthEnable", RP_GRPC_UNARY, &auth_enable_ops, true,
		RP_RPC_ACCESS_ROOT},
	{"/etcdserverpb.Auth/AuthDisable", RP_GRPC_UNARY, &auth_disable_ops, true,
		RP_RPC_ACCESS_ROOT},
	{"/etcdserverpb.Auth/AuthStatus", RP_GRPC_UNARY, &auth_status_ops, true,
		RP_RPC_ACCESS_ROOT},
	{"/etcdserverpb.Auth/Authenticate", RP_GRPC_UNARY, &auth_authenticate_ops, true,
		RP_RPC_ACCESS_ANYONE},
	{"/etcdserverpb.Auth/UserAdd", RP_GRPC_UNARY, &auth_user_add_ops, true, RP_RPC_ACCESS_ROOT},
	{"/etcdserverpb.Auth/UserGet", RP_GRPC_UNARY, &auth_user_get_ops, true,
		RP_RPC_ACCESS_HANDLER},
	{"/etcdserverpb.Auth/UserList", RP_GRPC_UNARY, &auth_user_list_ops, true,
		RP_RPC_ACCESS_ROOT},
	{"/etcdserverpb.Auth/UserDelete", RP_GRPC_UNARY, &auth_user_delete_ops, true,
		RP_RPC_ACCESS_ROOT},
	{"/etcdserverpb.Auth/UserChangePassword", RP_GRPC_UNARY, &auth_user_change_password_ops,
		true, RP_RPC_ACCESS_ROOT},
	{"/etcdserverpb.Auth/UserGrantRole", RP_GRPC_UNARY, &auth_user_grant_role_ops, true,
		RP_RPC_ACCESS_ROOT},
	{"/etcdserverpb.Auth/UserRevokeRole", RP_GRPC_UNARY, &auth_user_revoke_role_ops, true,
		RP_RPC_ACCESS_ROOT},
	{"/etcdserverpb.Auth/RoleAdd", RP_GRPC_UNARY, &auth_role_add_ops, true, RP_RPC_ACCESS_ROOT},
	{"/etcdserverpb.Auth/RoleGet", RP_GRPC_UNARY, &auth_role_get_ops, true,
		RP_RPC_ACCESS_HANDLER},
	{"/etcdserverpb.Auth/RoleList", RP_GRPC_UNARY, &auth_role_list_ops, true,
		RP_RPC_ACCESS_ROOT},
	{"/etcdserverpb.Auth/RoleDelete", RP_GRPC_UNARY, &auth_role_delete_ops, true,
		RP_RPC_ACCESS_ROOT},
	{"/etcdserverpb.Auth/RoleGrantPermission", RP_GRPC_UNARY, &auth_role_grant_permission_ops,
		true, RP_RPC_ACCESS_ROOT},
	{"/etcdserverpb.Auth/RoleRevokePermission", RP_GRPC_UNARY, &auth_role_revoke_permission_ops,
		true, RP_RPC_ACCESS_ROOT},
};

void rp_auth_keep_enabled(struct rp_auth *auth)
{
	auth->keeps_enabled = true;
}

struct rp_rpc_service rp_auth_methods(struct rp_auth *auth)
{
	return (struct rp_rpc_service){
		.methods = methods, .count = RP_ARRAY_SIZE(methods), .ctx = auth};
}

struct rp_auth *rp_auth_create(struct rp_rpc *rpc, void (*recheck)(void *ctx), void *ctx)
{
	struct rp_auth *auth = calloc(1, sizeof(*auth));
	char error[RP_AUTH_KEY_ERROR_BYTES];

	RP_ASSERT(auth != NULL);
	auth->rpc = rpc;
	auth->admin_listener = -1;
	auth->hash_key = rp_hash_key_random();
	auth->recheck = recheck;
	auth->recheck_ctx = ctx;
	rp_list_init(&auth->by_use);
	rp_list_init(&auth->logins);
	auth->logins_expiry_ns = RP_NEVER;
	auth->hasher = auth_hasher_new(&rpc->stats.auth_hashes);
	auth->passwords = auth_passwords_new(auth);
	auth_store_init(auth, auth_tokens_clear);
	if (rpc->config.token == RP_API_TOKEN_SIMPLE)
		return auth;
	auth->jwt = auth_jwt_new(&rpc->config, error);
	if (auth->jwt)
		return auth;
	RP_LOG(RP_LOG_ETCD, RP_LOG_ERROR, "%s", error);
	rp_auth_destroy(auth);
	errno = EINVAL;
	return NULL;
}

void rp_auth_set_policy(struct rp_auth *auth, const struct rp_policy *policy)
{
	auth->policy = policy;
	auth->recheck(auth->recheck_ctx);
	auth_logins_refresh(auth);
}

uint32_t rp_auth_token_count(const struct rp_auth *auth)
{
	return auth->tokens.count;
}

int rp_auth_enforce(struct rp_auth *auth, const char *root_password)
{
	bool has_password = auth->root_hash && auth->root_hash[0] != '\0';
	char *hash;

	if (root_password[0] == '\0') {
		/* A user with an empty hash cannot log in. */
		auth->root_digest = 0;
		auth_store_enforce(auth, "");
		return has_password ? 1 : 0;
	}
	/*
	 * Hashing again would choose a new salt, which would invalidate root's tokens without need.
	 */
	if (has_password && auth_hash_matches(root_password, auth->root_hash))
		return 0;
	hash = auth_hash_make(root_password,
		auth->rpc->config.bcrypt_cost ? auth->rpc->config.bcrypt_cost : AUTH_BCRYPT_COST);
	if (!hash)
		return -EIO;
	auth->root_digest = rp_fnv1a(RP_FNV1A_BASIS, root_password, strlen(root_password));
	auth_store_enforce(auth, hash);
	free(hash);
	return 1;
}

bool rp_auth_run(struct rp_auth *auth)
{
	bool has_checks = auth_passwords_run(auth->passwords);
	bool has_hashes = auth_hasher_run(auth->hasher);

	auth_tokens_expire(auth);
	auth_logins_expire(auth);
	auth_logins_follow_backend(auth);
	if (auth->recheck_due) {
		auth->recheck_due = false;
		auth->recheck(auth->recheck_ctx);
		auth_logins_refresh(auth);
	}
	return auth_log_run(auth) || has_checks || has_hashes;
}

void rp_auth_destroy(struct rp_auth *auth)
{
	if (!auth)
		return;
	auth_passwords_free(auth->passwords);
	auth_hasher_free(auth->hasher);
	auth_tokens_clear(auth);
	rp_hmap_free(&auth->tokens);
	rp_hmap_free(&auth->held);
	auth_store_free(auth);
	auth_jwt_free(auth->jwt);
	free(auth);
}
