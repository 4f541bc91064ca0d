/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The in-memory copy of the users, the roles and the auth settings.
 *
 * The copy is loaded from the hidden keys of the key-value store at start-up. A commit hook then
 * applies every later write of these keys, whether the write comes from a client of this node or
 * from a peer. auth_priv.h lists the keys.
 */

#include <stdlib.h>
#include <string.h>

#include <authpb/auth.pb-c.h>
#include <base/util/alloc.h>
#include <base/util/assert.h>
#include <base/util/decimal.h>
#include <base/util/fnv.h>
#include <base/util/log.h>
#include <base/util/span.h>

#include "auth_priv.h"

#define USER_PREFIX "user/"
#define ROLE_PREFIX "role/"
/* The number of records that are read from the store at a time. */
#define PAGE 64

/* ---- users and roles, sorted by name ---- */

/* Returns the index of the named user, or the index at which that user would be inserted. */
static uint32_t user_search(const struct rp_auth *auth, struct rp_span name, bool *found)
{
	uint32_t low = 0, high = auth->user_count;

	while (low < high) {
		uint32_t mid = low + (high - low) / 2;

		if (rp_key_compare(rp_rpc_span(auth->users[mid]->m->name), name) < 0)
			low = mid + 1;
		else
			high = mid;
	}
	*found = low < auth->user_count &&
		 rp_key_compare(rp_rpc_span(auth->users[low]->m->name), name) == 0;
	return low;
}

/* Returns the index of the named role, or the index at which that role would be inserted. */
static uint32_t role_search(const struct rp_auth *auth, struct rp_span name, bool *found)
{
	uint32_t low = 0, high = auth->role_count;

	while (low < high) {
		uint32_t mid = low + (high - low) / 2;

		if (rp_key_compare(rp_rpc_span(auth->roles[mid]->m->name), name) < 0)
			low = mid + 1;
		else
			high = mid;
	}
	*found = low < auth->role_count &&
		 rp_key_compare(rp_rpc_span(auth->roles[low]->m->name), name) == 0;
	return low;
}

struct auth_user *auth_user_find(const struct rp_auth *auth, const char *name)
{
	bool found;
	uint32_t i = user_search(auth, rp_span_of(name), &found);

	return found ? auth->users[i] : NULL;
}

struct auth_role *auth_role_find(const struct rp_auth *auth, const char *name)
{
	bool found;
	uint32_t i = role_search(auth, rp_span_of(name), &found);

	return found ? auth->roles[i] : NULL;
}

bool auth_user_has_role(const struct auth_user *u, const char *role)
{
	for (size_t i = 0; i < u->m->n_roles; i++)
		if (strcmp(u->m->roles[i], role) == 0)
			return true;
	return false;
}

void auth_user_clear_intervals(struct auth_user *u)
{
	for (int i = 0; i < 2; i++) {
		free(u->intervals[i].at);
		u->intervals[i] = (struct rp_key_set){0};
	}
	rp_arena_free(&u->arena);
	u->arena = (struct rp_arena){0};
}

static void user_free(struct auth_user *u)
{
	auth_user_clear_intervals(u);
	authpb__user__free_unpacked(u->m, NULL);
	free(u);
}

static void role_free(struct auth_role *r)
{
	authpb__role__free_unpacked(r->m, NULL);
	free(r);
}

static uint64_t password_id_of(const Authpb__User *m)
{
	return rp_fnv1a(RP_FNV1A_BASIS, m->password.data, m->password.len);
}

/* Replaces the named user with the record `m`, and takes ownership of `m`. NULL deletes. */
static void user_set(struct rp_auth *auth, struct rp_span name, Authpb__User *m)
{
	bool found;
	uint32_t i = user_search(auth, name, &found);

	if (found) {
		user_free(auth->users[i]);
		memmove(auth->users + i, auth->users + i + 1,
			(auth->user_count - i - 1) * sizeof(auth->users[0]));
		auth->user_count--;
	}
	if (!m)
		return;
	auth->users = rp_array_grow(auth->users, &auth->user_size, (uint64_t)auth->user_count + 1,
		sizeof(auth->users[0]));
	memmove(auth->users + i + 1, auth->users + i,
		(auth->user_count - i) * sizeof(auth->users[0]));
	auth->users[i] = rp_zalloc(sizeof(struct auth_user));
	auth->users[i]->m = m;
	auth->users[i]->password_id = password_id_of(m);
	auth->user_count++;
}

/* Replaces or deletes the named role, in the same way as user_set(). */
static void role_set(struct rp_auth *auth, struct rp_span name, Authpb__Role *m)
{
	bool found;
	uint32_t i = role_search(auth, name, &found);

	if (found) {
		role_free(auth->roles[i]);
		memmove(auth->roles + i, auth->roles + i + 1,
			(auth->role_count - i - 1) * sizeof(auth->roles[0]));
		auth->role_count--;
	}
	if (!m)
		return;
	auth->roles = rp_array_grow(auth->roles, &auth->role_size, (uint64_t)auth->role_count + 1,
		sizeof(auth->roles[0]));
	memmove(auth->roles + i + 1, auth->roles + i,
		(auth->role_count - i) * sizeof(auth->roles[0]));
	auth->roles[i] = rp_zalloc(sizeof(struct auth_role));
	auth->roles[i]->m = m;
	auth->role_count++;
}

/*
 * Returns the user root as the configuration defines it: with the configured password and the role
 * root. Only the further roles come from `stored`, which may be NULL.
 */
static Authpb__User *required_root(const struct rp_auth *auth, const Authpb__User *stored)
{
	size_t count = stored ? stored->n_roles : 0, length;
	char **roles = calloc(count + 1, sizeof(roles[0]));
	Authpb__User m = AUTHPB__USER__INIT, *copy;
	bool has_root = false;
	uint8_t *packed;

	RP_ASSERT(roles != NULL);
	m.name = rp_rpc_bytes(rp_span_of(AUTH_ROOT));
	m.password = rp_rpc_bytes(rp_span_of(auth->root_hash));
	m.roles = roles;
	for (; m.n_roles < count; m.n_roles++) {
		roles[m.n_roles] = stored->roles[m.n_roles];
		has_root |= strcmp(roles[m.n_roles], AUTH_ROOT) == 0;
	}
	if (!has_root)
		roles[m.n_roles++] = (char *)AUTH_ROOT;
	/* Packing and unpacking makes a copy that user_free() can free. */
	packed = rp_malloc(authpb__user__get_packed_size(&m));
	length = authpb__user__pack(&m, packed);
	copy = authpb__user__unpack(NULL, length, packed);
	RP_ASSERT(copy != NULL);
	free(packed);
	free(roles);
	return copy;
}

/* Restores the configured password and role of root, whatever the store says. */
static void root_require(struct rp_auth *auth)
{
	const struct auth_user *u = auth_user_find(auth, AUTH_ROOT);

	user_set(auth, rp_span_of(AUTH_ROOT), required_root(auth, u ? u->m : NULL));
}

void auth_store_enforce(struct rp_auth *auth, const char *hash)
{
	free(auth->root_hash);
	auth->root_hash = strdup(hash);
	RP_ASSERT(auth->root_hash != NULL);
	root_require(auth);
	auth->enabled = auth->recheck_due = true;
	auth->changes++;
}

void rp_auth_warn_about_administrators(const struct rp_auth *auth)
{
	static const char root_key[] = AUTH_PREFIX USER_PREFIX AUTH_ROOT;
	struct rp_kv_record root;

	if (rp_kv_record_get(auth->rpc->kv,
		    (struct rp_span){(const uint8_t *)root_key, sizeof(root_key) - 1}, &root) &&
		!root.deleted)
		RP_LOG(RP_LOG_ETCD, RP_LOG_WARNING,
			"auth: the administrator \"root\" existed before auth.required was set on this node; "
			"its password now comes from auth.root_password_file");
	for (uint32_t i = 0; i < auth->user_count; i++) {
		struct rp_span name = rp_rpc_span(auth->users[i]->m->name);

		if (auth_user_has_role(auth->users[i], AUTH_ROOT) &&
			rp_key_compare(name, rp_span_of(AUTH_ROOT)) != 0)
			RP_LOG(RP_LOG_ETCD, RP_LOG_WARNING,
				"auth: the administrator \"%.*s\" existed before auth.required was set on this node, "
				"and keeps the role root; any client can add a user while auth is off, so run "
				"'etcdctl user delete' if you do not know this user",
				(int)name.length, name.data);
	}
}

/* ---- records ---- */

static struct rp_span span_skip(struct rp_span s, size_t n)
{
	return (struct rp_span){.data = s.data + n, .length = s.length - n};
}

/* Returns the number with which a text begins, or 0. */
static uint64_t parse_decimal(struct rp_span s)
{
	uint64_t n = 0;

	rp_decimal_parse(rp_decimal_prefix(s), UINT64_MAX, &n);
	return n;
}

/* Applies and logs the record of a user. A record with another name inside counts as a deletion. */
static void user_apply(
	struct rp_auth *auth, struct rp_span name, bool deleted, struct rp_span value)
{
	Authpb__User *stored =
		deleted ? NULL : authpb__user__unpack(NULL, value.length, value.data);
	Authpb__User *m = stored;
	bool found;
	uint32_t i = user_search(auth, name, &found);

	if (m && !rp_span_equal(rp_rpc_span(m->name), name))
		m = NULL;
	if (auth->root_hash && rp_span_is(name, AUTH_ROOT))
		m = required_root(auth, m);
	if (stored && stored != m)
		authpb__user__free_unpacked(stored, NULL);
	auth_log_user_change(name, found ? auth->users[i]->m : NULL, m);
	user_set(auth, name, m);
}

/* Works as user_apply() for a role. */
static void role_apply(
	struct rp_auth *auth, struct rp_span name, bool deleted, struct rp_span value)
{
	Authpb__Role *m = deleted ? NULL : authpb__role__unpack(NULL, value.length, value.data);
	bool found;
	uint32_t i = role_search(auth, name, &found);

	if (m && !rp_span_equal(rp_rpc_span(m->name), name)) {
		authpb__role__free_unpacked(m, NULL);
		m = NULL;
	}
	auth_log_role_change(name, found ? auth->roles[i]->m : NULL, m);
	role_set(auth, name, m);
}

static void enabled_apply(struct rp_auth *auth, bool deleted)
{
	bool is_enabled = !deleted || auth->root_hash;

	if (is_enabled != auth->enabled)
		RP_LOG(RP_LOG_ETCD, RP_LOG_INFO, "auth: applied: authentication was turned %s",
			is_enabled ? "on" : "off");
	auth->enabled = is_enabled;
	if (!is_enabled)
		auth->on_disabled(auth);
}

/* Applies the put or the deletion of one hidden auth key to the in-memory state. */
static void record_apply(
	struct rp_auth *auth, struct rp_span key, bool deleted, struct rp_span value)
{
	struct rp_span what = span_skip(key, AUTH_PREFIX_BYTES);

	auth->recheck_due = true;
	if (rp_key_compare(what, rp_span_of("enabled")) == 0) {
		enabled_apply(auth, deleted);
	} else if (rp_key_compare(what, rp_span_of("revision")) == 0) {
		auth->revision = RP_MAX(deleted ? 0 : parse_decimal(value), (uint64_t)1);
	} else if (rp_span_starts_with(what, USER_PREFIX)) {
		user_apply(auth, span_skip(what, strlen(USER_PREFIX)), deleted, value);
		auth->changes++;
	} else if (rp_span_starts_with(what, ROLE_PREFIX)) {
		role_apply(auth, span_skip(what, strlen(ROLE_PREFIX)), deleted, value);
		auth->changes++;
	}
}

static bool is_auth_record(struct rp_span key)
{
	return key.length > AUTH_PREFIX_BYTES &&
	       memcmp(key.data, AUTH_PREFIX, AUTH_PREFIX_BYTES) == 0;
}

static void on_commit(void *ctx, int64_t revision, const struct rp_kv_event *events, uint32_t count,
	uint64_t origin)
{
	struct rp_auth *auth = ctx;

	for (uint32_t i = 0; i < count; i++) {
		struct rp_span key = rp_kv_version_key(events[i].kv);

		if (is_auth_record(key))
			record_apply(auth, key, events[i].kv->deleted,
				rp_kv_version_value(events[i].kv));
	}
}

void auth_store_init(struct rp_auth *auth, void (*on_disabled)(struct rp_auth *))
{
	struct rp_span at = rp_span_of(""), end;
	struct rp_kv_record records[PAGE];
	uint8_t last[AUTH_PREFIX_BYTES];
	uint32_t n;

	auth->on_disabled = on_disabled;
	auth->revision = 1;
	auth->changes = 1;
	memcpy(last, AUTH_PREFIX, sizeof(last));
	at = (struct rp_span){.data = (const uint8_t *)AUTH_PREFIX, .length = AUTH_PREFIX_BYTES};
	last[sizeof(last) - 1]++;
	end = (struct rp_span){.data = last, .length = sizeof(last)};
	do {
		n = rp_kv_record_page(auth->rpc->kv, at, true, end, records, PAGE);
		for (uint32_t i = 0; i < n; i++)
			record_apply(auth, records[i].key, records[i].deleted, records[i].value);
		if (n > 0)
			at = records[n - 1].key;
	} while (n == PAGE);
	auth->hook = (struct rp_kv_hook){.on_commit = on_commit, .ctx = auth};
	rp_kv_hook_add(auth->rpc->kv, &auth->hook);
}

void auth_store_free(struct rp_auth *auth)
{
	rp_kv_hook_remove(auth->rpc->kv, &auth->hook);
	for (uint32_t i = 0; i < auth->user_count; i++)
		user_free(auth->users[i]);
	for (uint32_t i = 0; i < auth->role_count; i++)
		role_free(auth->roles[i]);
	free(auth->users);
	free(auth->roles);
	free(auth->root_hash);
}

uint64_t rp_auth_revision(const struct rp_auth *auth)
{
	return auth->revision;
}

void rp_auth_export(const struct rp_auth *auth,
	void (*fn)(void *ctx, bool is_role, struct rp_span name, const ProtobufCMessage *record),
	void *ctx)
{
	for (uint32_t i = 0; i < auth->user_count; i++)
		fn(ctx, false, rp_rpc_span(auth->users[i]->m->name), &auth->users[i]->m->base);
	for (uint32_t i = 0; i < auth->role_count; i++)
		fn(ctx, true, rp_rpc_span(auth->roles[i]->m->name), &auth->roles[i]->m->base);
}
