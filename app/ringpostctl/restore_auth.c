/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Restores the users, the roles and the authentication state of an etcd snapshot through the node's
 * Auth service. Passwords are transferred as their bcrypt hashes.
 */

#include <crypt.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <mbedtls/base64.h>

#include <authpb/auth.pb-c.h>
#include <base/util/alloc.h>
#include <etcdserverpb/auth.pb-c.h>
#include <ringpost/v1/admin.pb-c.h>

#include "keys.h"
#include "restore.h"

#define AUTH(method) "/etcdserverpb.Auth/" method
/* Enough for a bcrypt hash in base64. */
#define HASH_TEXT_BYTES 256

static bool on_role(void *ctx, struct rp_span key, struct rp_span value)
{
	struct restore_auth *a = ctx;
	Authpb__Role *m = authpb__role__unpack(NULL, value.length, value.data);

	if (!m)
		return a->broken = true, false;
	a->roles = realloc(a->roles, (a->role_count + 1) * sizeof(*a->roles));
	if (!a->roles)
		abort();
	a->roles[a->role_count++] = m;
	return true;
}

static bool on_user(void *ctx, struct rp_span key, struct rp_span value)
{
	struct restore_auth *a = ctx;
	Authpb__User *m = authpb__user__unpack(NULL, value.length, value.data);

	if (!m)
		return a->broken = true, false;
	a->users = realloc(a->users, (a->user_count + 1) * sizeof(*a->users));
	if (!a->users)
		abort();
	a->users[a->user_count++] = m;
	return true;
}

static bool on_state(void *ctx, struct rp_span key, struct rp_span value)
{
	struct restore_auth *a = ctx;

	if (key.length == strlen("authEnabled") && memcmp(key.data, "authEnabled", key.length) == 0)
		a->enabled = value.length == 1 && value.data[0] == 1;
	return true;
}

int restore_auth_read(struct restore_auth *a, const struct rp_bolt_file *f, const char **why)
{
	static const struct {
		const char *bucket;
		bool (*fn)(void *ctx, struct rp_span key, struct rp_span value);
	} buckets[] = {{"authRoles", on_role}, {"authUsers", on_user}, {"auth", on_state}};

	for (size_t i = 0; i < RP_ARRAY_SIZE(buckets); i++) {
		int error = rp_bolt_each(f, buckets[i].bucket, buckets[i].fn, a, why);

		if (a->broken) {
			*why = "a user or role in the snapshot cannot be decoded";
			return -EBADMSG;
		}
		if (error < 0 && error != -ENOENT)
			return error;
	}
	return 0;
}

void restore_auth_free(struct restore_auth *a)
{
	for (size_t i = 0; i < a->role_count; i++)
		authpb__role__free_unpacked(a->roles[i], NULL);
	for (size_t i = 0; i < a->user_count; i++)
		authpb__user__free_unpacked(a->users[i], NULL);
	free(a->roles);
	free(a->users);
}

/* Returns a NUL-terminated copy of a name. The caller frees the copy. */
static char *text_of(ProtobufCBinaryData b)
{
	char *text = strndup(b.len > 0 ? (const char *)b.data : "", b.len);

	if (!text)
		abort();
	return text;
}

static int call_empty(struct client *c, const char *path, const ProtobufCMessage *m)
{
	struct response a;
	int rc = call(c, path, m, &a);

	free(a.data);
	return rc;
}

/* Returns true if a call has failed only because its user or role exists. */
static bool exists_already(const struct response *a)
{
	return a->failed && strstr(a->text, "name already exists");
}

/*
 * Adds a role with its permissions. Permissions without a key, which etcd before 3.6 stores, grant
 * nothing and are skipped.
 */
static int restore_role(struct client *c, const Authpb__Role *role)
{
	Etcdserverpb__AuthRoleAddRequest add = ETCDSERVERPB__AUTH_ROLE_ADD_REQUEST__INIT;
	Etcdserverpb__AuthRoleGrantPermissionRequest grant =
		ETCDSERVERPB__AUTH_ROLE_GRANT_PERMISSION_REQUEST__INIT;
	char *name = text_of(role->name);
	struct response a;
	int rc = 0;

	add.name = grant.name = name;
	call_silently(c, AUTH("RoleAdd"), &add.base, &a);
	free(a.data);
	/* The second attempt prints the cause. */
	if (a.failed && !exists_already(&a))
		rc = call_empty(c, AUTH("RoleAdd"), &add.base);
	for (size_t i = 0; rc == 0 && i < role->n_keypermission; i++) {
		if (role->keypermission[i]->key.len == 0)
			continue;
		grant.perm = role->keypermission[i];
		rc = call_empty(c, AUTH("RoleGrantPermission"), &grant.base);
	}
	free(name);
	return rc;
}

/*
 * Adds a user with the password hash and the roles. A user without a hash is added without a
 * password, and so is a user whose password is empty. An existing user keeps its password, unless
 * the command is about to log in as that user.
 */
static int restore_user(struct client *c, const Authpb__User *user, bool is_login)
{
	Etcdserverpb__AuthUserAddRequest add = ETCDSERVERPB__AUTH_USER_ADD_REQUEST__INIT;
	Etcdserverpb__AuthUserGrantRoleRequest grant =
		ETCDSERVERPB__AUTH_USER_GRANT_ROLE_REQUEST__INIT;
	Etcdserverpb__AuthUserChangePasswordRequest change =
		ETCDSERVERPB__AUTH_USER_CHANGE_PASSWORD_REQUEST__INIT;
	Authpb__UserAddOptions no_password = AUTHPB__USER_ADD_OPTIONS__INIT;
	unsigned char hash[HASH_TEXT_BYTES];
	char *name = text_of(user->name);
	size_t length = 0;
	struct response a;
	int rc = 0;

	no_password.no_password = true;
	add.name = grant.user = name;
	add.options = user->options;
	if (user->password.len == 0 || mbedtls_base64_encode(hash, sizeof(hash), &length,
					       user->password.data, user->password.len) != 0)
		add.options = &no_password;
	else
		add.hashedpassword = (char *)hash;
	call_silently(c, AUTH("UserAdd"), &add.base, &a);
	free(a.data);
	if (a.failed && strstr(a.text, "the password is empty")) {
		fprintf(stderr,
			"ringpostctl: the user \"%s\" has an empty password in the snapshot, and is restored as a user without a password\n",
			ESCAPED(name));
		add.options = &no_password;
	}
	/* For any other failure, the second attempt prints the cause. */
	if (a.failed && !exists_already(&a))
		rc = call_empty(c, AUTH("UserAdd"), &add.base);
	if (is_login && exists_already(&a)) {
		change.name = name;
		change.hashedpassword = add.hashedpassword;
		rc = call_empty(c, AUTH("UserChangePassword"), &change.base);
	}
	for (size_t i = 0; rc == 0 && i < user->n_roles; i++) {
		grant.role = user->roles[i];
		rc = call_empty(c, AUTH("UserGrantRole"), &grant.base);
	}
	free(name);
	return rc;
}

static bool is_root(ProtobufCBinaryData name)
{
	return name.len == strlen("root") && memcmp(name.data, "root", name.len) == 0;
}

/*
 * Returns 1 if the node has roles or users other than root, 0 if not, and -1 after a failure. A
 * node with auth on has the user root, and may have the role root.
 */
static int has_auth(struct client *c, bool *has_root)
{
	Etcdserverpb__AuthUserListRequest users = ETCDSERVERPB__AUTH_USER_LIST_REQUEST__INIT;
	Etcdserverpb__AuthRoleListRequest roles = ETCDSERVERPB__AUTH_ROLE_LIST_REQUEST__INIT;
	Etcdserverpb__AuthUserListResponse *u = call_unpack(c, AUTH("UserList"), &users.base,
		&etcdserverpb__auth_user_list_response__descriptor);
	Etcdserverpb__AuthRoleListResponse *r = call_unpack(c, AUTH("RoleList"), &roles.base,
		&etcdserverpb__auth_role_list_response__descriptor);
	bool has_root_role;
	int has;

	*has_root = u && u->n_users == 1 && strcmp(u->users[0], "root") == 0;
	has_root_role = r && r->n_roles == 1 && strcmp(r->roles[0], "root") == 0;
	has = u && r ? u->n_users > *has_root || r->n_roles > has_root_role : -1;
	if (u)
		etcdserverpb__auth_user_list_response__free_unpacked(u, NULL);
	if (r)
		etcdserverpb__auth_role_list_response__free_unpacked(r, NULL);
	return has;
}

int restore_auth_check(struct client *c)
{
	bool has_root;
	int has = has_auth(c, &has_root);

	if (has > 0)
		fputs("ringpostctl: the cluster has users or roles other than root; restore needs an empty cluster\n",
			stderr);
	return has != 0;
}

/* Returns true if the node says that the client uses the admin socket. */
static bool is_on_admin_socket(struct client *c)
{
	Ringpost__V1__DurableQueuesRequest q = RINGPOST__V1__DURABLE_QUEUES_REQUEST__INIT;
	Ringpost__V1__DurableQueuesReply *r = NULL;
	struct response a;
	bool is_admin_socket;

	call_silently(c, "/ringpost.v1.Admin/DurableQueues", &q.base, &a);
	if (!a.failed)
		r = ringpost__v1__durable_queues_reply__unpack(NULL, a.length, a.data);
	is_admin_socket = r && r->admin_socket;
	ringpost__v1__durable_queues_reply__free_unpacked(r, NULL);
	free(a.data);
	return is_admin_socket;
}

/* Returns the saved user with a name if that user has the role root, and otherwise NULL. */
static const Authpb__User *find_administrator(const struct restore_auth *a, const char *name)
{
	for (size_t i = 0; i < a->user_count; i++) {
		const Authpb__User *user = a->users[i];

		if (!rp_span_is(span_of(user->name), name))
			continue;
		for (size_t k = 0; k < user->n_roles; k++) {
			if (strcmp(user->roles[k], "root") == 0)
				return user;
		}
	}
	return NULL;
}

static bool has_password(const Authpb__User *user, const char *password)
{
	struct crypt_data *scratch = rp_zalloc(sizeof(*scratch));
	char *saved = text_of(user->password);
	const char *hash = crypt_rn(password, saved, scratch, sizeof(*scratch));
	/* A node gives a user with an empty password no login. */
	bool matches = password[0] != '\0' && hash && strcmp(hash, saved) == 0;

	free(saved);
	free(scratch);
	return matches;
}

int restore_auth_prepare(struct client *c, struct restore_auth *a)
{
	Etcdserverpb__AuthStatusRequest q = ETCDSERVERPB__AUTH_STATUS_REQUEST__INIT;
	Etcdserverpb__AuthStatusResponse *status = call_unpack(
		c, AUTH("AuthStatus"), &q.base, &etcdserverpb__auth_status_response__descriptor);

	if (!status)
		return 1;
	a->was_enabled = status->enabled;
	etcdserverpb__auth_status_response__free_unpacked(status, NULL);
	/* A cluster with auth on keeps its root, with whose rights the command works already. */
	if (!a->enabled || a->was_enabled || is_on_admin_socket(c))
		return 0;
	a->login = c->user ? find_administrator(a, c->user) : NULL;
	if (a->login && has_password(a->login, c->password))
		return 0;
	fprintf(stderr,
		"ringpostctl: the file has auth on, and %s; nothing was restored; give --user root with the password from the time of the file, or use the node's admin_socket\n",
		a->login ? "has another password for that user"
			 : "the restore must log in as one of its users with the role root");
	return 1;
}

/* Turns authentication on, and logs in unless the admin socket spares the command that. */
static int enable(struct client *c, const struct restore_auth *a)
{
	Etcdserverpb__AuthEnableRequest q = ETCDSERVERPB__AUTH_ENABLE_REQUEST__INIT;

	if (call_empty(c, AUTH("AuthEnable"), &q.base) != 0)
		return 1;
	if (!a->login)
		return 0;
	c->logged_in = false;
	return client_connect(c);
}

int restore_auth(struct client *c, const struct restore_auth *a, bool resumes)
{
	const bool turns_on = a->enabled && !a->was_enabled;
	size_t users = 0;
	int has, rc = 0;
	bool has_root;

	if (a->user_count + a->role_count == 0)
		return 0;
	has = has_auth(c, &has_root);
	if (has < 0)
		return 1;
	if (has > 0 && !resumes && turns_on) {
		fputs("ringpostctl: the file has auth on, but the node has other users or roles and auth off, so the keys would be open; delete those users and roles, or turn auth on first\n",
			stderr);
		return 1;
	}
	if (has > 0 && !resumes) {
		printf("skipped %zu users and %zu roles, because the node already has users or roles\n",
			a->user_count, a->role_count);
		return 0;
	}
	for (size_t i = 0; rc == 0 && i < a->role_count; i++)
		rc = restore_role(c, a->roles[i]);
	for (size_t i = 0; rc == 0 && i < a->user_count; i++) {
		bool is_login = a->users[i] == a->login;

		/* A user root from an interrupted restore may still lack its roles. */
		if (has_root && !resumes && !is_login && is_root(a->users[i]->name)) {
			puts("skipped the user root, because the node already has that user");
			continue;
		}
		rc = restore_user(c, a->users[i], is_login);
		users++;
	}
	if (rc == 0 && turns_on)
		rc = enable(c, a);
	if (rc == 0)
		printf("restored %zu users and %zu roles; auth is %s\n", users, a->role_count,
			a->enabled || a->was_enabled ? "on" : "off");
	return rc;
}
