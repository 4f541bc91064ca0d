/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The password check that Authenticate and the logins of the shards' protocols share. Every login
 * costs one bcrypt hash, so the time of a failure does not show whether the user exists.
 */

#include <authpb/auth.pb-c.h>
#include <base/util/fnv.h>

#include "auth_priv.h"

bool auth_user_has_no_password(const struct auth_user *u)
{
	return u && u->m->options && u->m->options->no_password;
}

static bool has_hash(const struct auth_user *u)
{
	return u && !auth_user_has_no_password(u) && u->m->password.len > 0;
}

struct rp_span auth_password_hash(const struct rp_auth *auth, const char *name)
{
	const struct auth_user *u = auth_user_find(auth, name);
	uint64_t first = rp_fnv1a(RP_FNV1A_BASIS, name, strlen(name)) >> 8;

	/* Stored hashes may have other costs than auth.bcrypt_cost, so a real hash stands in. */
	for (uint32_t i = 0; !has_hash(u) && i < auth->user_count; i++)
		u = auth->users[(first + i) % auth->user_count];
	return has_hash(u) ? rp_rpc_span(u->m->password) : (struct rp_span){0};
}

const char *auth_password_fault(const struct auth_user *u, const char *hash, bool matches)
{
	if (!u)
		return "the user does not exist";
	if (!has_hash(u))
		return "the user has no password";
	/* The password may have changed while the bcrypt thread worked. */
	if (!matches || u->m->password.len != strlen(hash) ||
		memcmp(u->m->password.data, hash, u->m->password.len) != 0)
		return "the password is wrong";
	return NULL;
}
