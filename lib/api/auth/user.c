/* SPDX-License-Identifier: Apache-2.0 */
/*
 * The methods of the etcd Auth service that manage users. The interceptor has already required the
 * role root, except for UserGet, where users may read their own record.
 *
 * UserAdd and UserChangePassword wait for a bcrypt thread. The state can change meanwhile, so
 * both methods check the caller and look up the user again before they propose the change.
 */
#include <stdlib.h>
#include <string.h>

#include <mbedtls/base64.h>
#include <etcdserverpb/auth.pb-c.h>

#include "service_priv.h"

/* ---- passwords ---- */

/*
 * Decodes the field hashedPassword, which is the base64 form of a bcrypt hash. Returns NULL if the
 * field is invalid.
 */
static const char *decode_client_hash(struct auth_call *c, const char *base64)
{
	size_t length = strlen(base64), n = 0;
	char *hash = rp_arena_alloc(&c->base.arena, length + 1);

	if (mbedtls_base64_decode((unsigned char *)hash, length, &n, (const unsigned char *)base64,
		    length) != 0 ||
		n != 60 || hash[0] != '$' || hash[1] != '2' || memchr(hash, 0, n))
		return NULL;
	return hash;
}

/*
 * Obtains the hash for a new password, or fails the call. The bcrypt thread hashes `password`. If
 * the client has sent a hash in `given` instead, the thread compares that hash with the empty
 * password. `hashed` runs later in both cases.
 */
static void hash_password(
	struct auth_call *c, const char *password, const char *given, auth_hashed_fn hashed)
{
	struct rp_auth *auth = c->auth;
	uint32_t cost =
		auth->rpc->config.bcrypt_cost ? auth->rpc->config.bcrypt_cost : AUTH_BCRYPT_COST;
	struct auth_requester requester = auth_call_requester(c, password);
	const char *hash;

	requester.done = hashed;
	if (password[0] != '\0') {
		c->hashing = auth_hasher_make(auth->hasher, password, cost, &requester);
		return;
	}
	if (given[0] == '\0') {
		rp_call_fail(&c->base, RP_GRPC_INVALID_ARGUMENT, AUTH_TEXT_PASSWORD_EMPTY);
		return;
	}
	hash = decode_client_hash(c, given);
	if (!hash) {
		rp_call_fail(&c->base, RP_GRPC_INVALID_ARGUMENT,
			"etcdserver: hashedPassword is not the base64 of a bcrypt hash");
		return;
	}
	c->hashing = auth_hasher_check(
		auth->hasher, "", rp_span_of(hash), /* digest= */ NULL, &requester);
}

/*
 * Stores a result of the bcrypt thread in c->hash. Fails the call and returns NULL if hashing
 * failed, if the hash is that of the empty password, or if the caller no longer has the role root.
 */
static struct auth_call *store_hash(struct auth_call *c, const char *hash, bool empty)
{
	struct rp_call *base = &c->base;
	const char *message = AUTH_TEXT_DENIED;
	struct rp_api_caller caller;
	char *copy;
	int code;

	c->hashing = NULL;
	caller = rp_auth_identify(c->auth, base->call);
	code = rp_auth_check_user(c->auth, &caller, true, &message);
	if (code != RP_GRPC_OK) {
		rp_call_fail(base, code, message);
		return NULL;
	}
	if (empty) {
		rp_call_fail(base, RP_GRPC_INVALID_ARGUMENT, AUTH_TEXT_PASSWORD_EMPTY);
		return NULL;
	}
	if (hash[0] == '\0') {
		rp_call_fail(
			&c->base, RP_GRPC_INTERNAL, "etcdserver: the password cannot be hashed");
		return NULL;
	}
	copy = rp_arena_alloc(&c->base.arena, strlen(hash) + 1);
	memcpy(copy, hash, strlen(hash));
	c->hash = copy;
	return c;
}

/* ---- users ---- */

static void user_add(struct auth_call *c)
{
	const Etcdserverpb__AuthUserAddRequest *r = (const void *)c->base.request;
	Authpb__User m = AUTHPB__USER__INIT;
	struct auth_change d;

	if (auth_user_find(c->auth, r->name)) {
		auth_refuse(c, AUTH_TEXT_USER_EXISTS);
		return;
	}
	d = auth_change_begin(c, AUTH_CHANGES_MAX);
	m.name = auth_text(r->name);
	m.options = r->options;
	if (c->hash)
		m.password = auth_text(c->hash);
	auth_change_user(&d, &m);
	auth_change_propose(&d, true, "added the user \"%s\"", r->name);
}

static void user_add_hashed(void *ctx, const char *hash, bool matches)
{
	struct auth_call *c = store_hash(ctx, hash, matches);

	if (c)
		user_add(c);
}

AUTH_HANDLER(user_add, AuthUserAddRequest, auth_user_add_request, true)
{
	if (r->name[0] == '\0')
		auth_refuse(c, AUTH_TEXT_USER_EMPTY);
	else if (strlen(r->name) > RP_API_USER_BYTES_MAX)
		rp_call_fail(&c->base, RP_GRPC_INVALID_ARGUMENT, AUTH_TEXT_USER_LONG);
	else if (auth_user_find(auth, r->name))
		auth_refuse(c, AUTH_TEXT_USER_EXISTS);
	else if (r->options && r->options->no_password)
		user_add(c);
	else
		hash_password(c, r->password, r->hashedpassword, user_add_hashed);
}

static void user_change_password(struct auth_call *c)
{
	const Etcdserverpb__AuthUserChangePasswordRequest *r = (const void *)c->base.request;
	struct auth_user *u = auth_user_find(c->auth, r->name);
	Authpb__User m;
	struct auth_change d;

	if (!u) {
		auth_refuse(c, AUTH_TEXT_USER_NOT_FOUND);
		return;
	}
	d = auth_change_begin(c, AUTH_CHANGES_MAX);
	m = *u->m;
	if (!m.options || !m.options->no_password)
		m.password = auth_text(c->hash);
	auth_change_user(&d, &m);
	auth_change_propose(&d, true, "changed the password of the user \"%s\"", r->name);
}

static void password_hashed(void *ctx, const char *hash, bool matches)
{
	struct auth_call *c = store_hash(ctx, hash, matches);

	if (c)
		user_change_password(c);
}

AUTH_HANDLER(user_change_password, AuthUserChangePasswordRequest, auth_user_change_password_request,
	true)
{
	if (!auth_user_find(auth, r->name))
		auth_refuse(c, AUTH_TEXT_USER_NOT_FOUND);
	else if (auth->root_hash && strcmp(r->name, AUTH_ROOT) == 0)
		auth_refuse(c, AUTH_TEXT_ROOT_PASSWORD);
	else
		hash_password(c, r->password, r->hashedpassword, password_hashed);
}

AUTH_HANDLER(user_get, AuthUserGetRequest, auth_user_get_request, false)
{
	Etcdserverpb__AuthUserGetResponse m = ETCDSERVERPB__AUTH_USER_GET_RESPONSE__INIT;
	struct rp_api_caller caller;
	const char *message = NULL;
	struct auth_user *u;
	int code;

	caller = rp_auth_identify(auth, c->base.call);
	code = rp_auth_check_user(auth, &caller, true, &message);
	u = auth_user_find(auth, r->name);
	/* Users may read their own record without the role root. */
	if (code == RP_GRPC_PERMISSION_DENIED && caller.user && strcmp(caller.user, r->name) == 0)
		code = RP_GRPC_OK;
	if (code != RP_GRPC_OK) {
		rp_call_fail(&c->base, code, message);
	} else if (!u) {
		auth_refuse(c, AUTH_TEXT_USER_NOT_FOUND);
	} else {
		m.header =
			rp_rpc_header_new(&c->base.arena, auth->rpc, rp_kv_revision(auth->rpc->kv));
		m.roles = u->m->roles;
		m.n_roles = u->m->n_roles;
		rp_call_reply(&c->base, &m.base);
	}
}

AUTH_HANDLER(user_list, AuthUserListRequest, auth_user_list_request, false)
{
	Etcdserverpb__AuthUserListResponse m = ETCDSERVERPB__AUTH_USER_LIST_RESPONSE__INIT;

	m.header = rp_rpc_header_new(&c->base.arena, auth->rpc, rp_kv_revision(auth->rpc->kv));
	m.users = rp_arena_alloc(&c->base.arena, auth->user_count * sizeof(m.users[0]));
	for (uint32_t i = 0; i < auth->user_count; i++)
		m.users[m.n_users++] = auth_name_copy(&c->base.arena, auth->users[i]->m->name);
	rp_call_reply(&c->base, &m.base);
}

AUTH_HANDLER(user_delete, AuthUserDeleteRequest, auth_user_delete_request, true)
{
	struct auth_change d;

	if (auth->enabled && strcmp(r->name, AUTH_ROOT) == 0) {
		auth_refuse(c, AUTH_TEXT_MANAGEMENT);
	} else if (!auth_user_find(auth, r->name)) {
		auth_refuse(c, AUTH_TEXT_USER_NOT_FOUND);
	} else {
		d = auth_change_begin(c, AUTH_CHANGES_MAX);
		auth_change_add(&d, "user/", rp_rpc_span(auth_text(r->name)));
		auth_change_propose(&d, true, "deleted the user \"%s\"", r->name);
	}
}

static int name_order(const void *a, const void *b)
{
	return strcmp(*(char *const *)a, *(char *const *)b);
}

AUTH_HANDLER(user_grant_role, AuthUserGrantRoleRequest, auth_user_grant_role_request, true)
{
	struct auth_user *u;
	Authpb__User m;
	struct auth_change d;

	u = auth_user_find(auth, r->user);
	if (!u) {
		auth_refuse(c, AUTH_TEXT_USER_NOT_FOUND);
	} else if (strcmp(r->role, AUTH_ROOT) != 0 && !auth_role_find(auth, r->role)) {
		auth_refuse(c, AUTH_TEXT_ROLE_NOT_FOUND);
	} else if (auth_user_has_role(u, r->role)) {
		auth_change_none(c);
	} else {
		d = auth_change_begin(c, AUTH_CHANGES_MAX);
		m = *u->m;
		m.roles = rp_arena_alloc(&c->base.arena, (u->m->n_roles + 1) * sizeof(m.roles[0]));
		for (size_t i = 0; i < u->m->n_roles; i++)
			m.roles[i] = u->m->roles[i];
		m.roles[m.n_roles++] = r->role;
		qsort(m.roles, m.n_roles, sizeof(m.roles[0]), name_order);
		auth_change_user(&d, &m);
		auth_change_propose(
			&d, true, "granted the role \"%s\" to the user \"%s\"", r->role, r->user);
	}
}

AUTH_HANDLER(user_revoke_role, AuthUserRevokeRoleRequest, auth_user_revoke_role_request, true)
{
	struct auth_user *u;
	Authpb__User m;
	struct auth_change d;

	u = auth_user_find(auth, r->name);
	if (auth->enabled && strcmp(r->name, AUTH_ROOT) == 0 && strcmp(r->role, AUTH_ROOT) == 0) {
		auth_refuse(c, AUTH_TEXT_MANAGEMENT);
	} else if (!u) {
		auth_refuse(c, AUTH_TEXT_USER_NOT_FOUND);
	} else if (!auth_user_has_role(u, r->role)) {
		auth_refuse(c, AUTH_TEXT_ROLE_NOT_GRANTED);
	} else {
		d = auth_change_begin(c, AUTH_CHANGES_MAX);
		m = auth_user_without(c, u, r->role);
		auth_change_user(&d, &m);
		auth_change_propose(
			&d, true, "revoked the role \"%s\" from the user \"%s\"", r->role, r->name);
	}
}
