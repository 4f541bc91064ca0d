/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Derives the rights of a user (service/rights.h) from the user's roles.
 *
 * The permissions of all of a user's roles are merged into two sorted lists of intervals, one for
 * reading and one for writing. A range is permitted if a single interval contains the whole range.
 * The lists are rebuilt on first use after any change to a user or a role.
 *
 * One queue key has several spellings (docs/reference/keys.md). Both the permissions and the
 * requested keys are converted to the canonical spelling, so that another spelling cannot bypass a
 * permission.
 */

#include <string.h>

#include <authpb/auth.pb-c.h>

#include "auth_priv.h"

/* Returns the end of the range of all keys that begin with `prefix`, in the arena. */
static struct rp_span prefix_end(struct rp_arena *a, struct rp_span prefix)
{
	uint8_t *end = rp_arena_alloc(a, prefix.length);
	size_t length = prefix.length;

	/* The prefix of a queue key begins with '/', so the loop terminates. */
	memcpy(end, prefix.data, length);
	while (end[length - 1] == 0xff)
		length--;
	end[length - 1]++;
	return (struct rp_span){.data = end, .length = length};
}

/* Adds a canonical queue key or a canonical prefix, and the record that the prefix covers. */
static void canonical_add(
	struct auth_user *u, enum rp_api_access access, struct rp_span key, bool prefix)
{
	struct rp_span record = rp_route_rule_record(key), none = {0};

	rp_key_set_add(
		&u->intervals[access], &u->arena, key, prefix ? prefix_end(&u->arena, key) : none);
	if (record.length > 0)
		rp_key_set_add(&u->intervals[access], &u->arena, record, none);
}

/*
 * Adds the intervals of one permission. A permission for a queue key, or for a prefix of queue
 * keys, also covers the canonical spelling, and the other name of a ClickHouse queue.
 */
static void intervals_add(
	struct auth_user *u, enum rp_api_access access, const Authpb__Permission *p)
{
	struct rp_span key = rp_rpc_span(p->key), end = rp_rpc_span(p->range_end);
	struct rp_span canonical, twin;

	rp_key_set_add(&u->intervals[access], &u->arena, key, end);
	if (!rp_span_starts_with(key, "/q/") && !rp_span_starts_with(key, "/queue/"))
		return;
	if (end.length > 0 && rp_key_compare(end, prefix_end(&u->arena, key)) != 0)
		return;
	canonical = rp_route_rule_prefix(key, rp_arena_alloc(&u->arena, RP_CANONICAL_BYTES_MAX));
	canonical_add(u, access, canonical, end.length > 0);
	twin = rp_route_rule_twin(canonical, rp_arena_alloc(&u->arena, RP_CANONICAL_BYTES_MAX));
	if (twin.length > 0)
		canonical_add(u, access, twin, end.length > 0);
}

void auth_user_build_intervals(struct rp_auth *auth, struct auth_user *u)
{
	if (u->built == auth->changes)
		return;
	auth_user_clear_intervals(u);
	u->built = auth->changes;
	u->root = auth_user_has_role(u, AUTH_ROOT);
	for (size_t i = 0; i < u->m->n_roles; i++) {
		const struct auth_role *r = auth_role_find(auth, u->m->roles[i]);

		for (size_t j = 0; r && j < r->m->n_keypermission; j++) {
			const Authpb__Permission *p = r->m->keypermission[j];

			if (p->permtype != AUTHPB__PERMISSION__TYPE__WRITE)
				intervals_add(u, RP_API_READ, p);
			if (p->permtype != AUTHPB__PERMISSION__TYPE__READ)
				intervals_add(u, RP_API_WRITE, p);
		}
	}
	rp_key_set_merge(&u->intervals[RP_API_READ]);
	rp_key_set_merge(&u->intervals[RP_API_WRITE]);
}

struct rp_rights auth_rights_of(struct rp_auth *auth, struct auth_user *u, bool loopback)
{
	struct rp_rights r = {.root = true, .loopback = loopback};

	rp_rights_set_policy(&r, auth->policy);
	if (!u)
		return r;
	auth_user_build_intervals(auth, u);
	r.root = u->root;
	r.readable = u->intervals[RP_API_READ];
	r.writable = u->intervals[RP_API_WRITE];
	return r;
}
