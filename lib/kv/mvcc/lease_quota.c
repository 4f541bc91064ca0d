/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Limits the share of the store's quota that leases take (lib/node/control/control.h).
 * Granting a lease needs no permission, so without these limits any user could raise the NOSPACE
 * alarm.
 *
 * A lease counts for as long as its record's key is in the index. That includes the time as a
 * tombstone, because a user could otherwise fill the store by granting and revoking leases. The
 * total covers the leases of all nodes. A user's count covers only the grants at this node,
 * because the record does not name the user.
 */

#include <endian.h>
#include <stdlib.h>

#include <base/util/alloc.h>

#include "kv_priv.h"

/* The bytes that a lease's record counts against the quota, rounded up. */
#define LEASE_BYTES 320
/* All leases may take a half of the quota, and the leases of one user a sixteenth. */
#define TOTAL_DIVISOR 2
#define USER_DIVISOR 16
/* Beyond that half, the leases of one user may take this part of the store's free space. */
#define FREE_DIVISOR 1024

/* A user who has leases. */
struct lease_user {
	struct rp_hmap_node node; /* entry in kv->lease_users, by rp_kv_system_op.user */
	uint64_t count;
};

/* Records which user a lease counts against. */
struct lease_charge {
	struct rp_hmap_node node; /* entry in kv->lease_charges, by lease id */
	struct lease_user *user;
};

static struct lease_user *user_find(const struct rp_kv *kv, uint64_t user)
{
	struct rp_hmap_node *n = rp_hmap_find(&kv->lease_users, user);

	return n ? RP_CONTAINER_OF(n, struct lease_user, node) : NULL;
}

/* Frees a charge, and its user with the user's last charge. `ctx` is the store. */
static void charge_free(struct rp_hmap_node *n, void *ctx)
{
	struct lease_charge *charge = RP_CONTAINER_OF(n, struct lease_charge, node);
	struct rp_kv *kv = ctx;

	if (--charge->user->count == 0) {
		rp_hmap_remove(&kv->lease_users, &charge->user->node);
		free(charge->user);
	}
	rp_hmap_remove(&kv->lease_charges, n);
	free(charge);
}

static void charge_release(struct rp_kv *kv, uint64_t id)
{
	struct rp_hmap_node *n = rp_hmap_find(&kv->lease_charges, id);

	if (n)
		charge_free(n, kv);
}

uint64_t rp_kv_lease_count_of(const struct rp_kv *kv, uint64_t user)
{
	const struct lease_user *u = user_find(kv, user);

	return u ? u->count : 0;
}

uint64_t rp_kv_lease_user(const struct rp_kv *kv, int64_t id)
{
	struct rp_hmap_node *n = rp_hmap_find(&kv->lease_charges, (uint64_t)id);

	return n ? RP_CONTAINER_OF(n, struct lease_charge, node)->user->node.key : 0;
}

bool rp_kv_lease_quota_allows(const struct rp_kv *kv, uint64_t user)
{
	uint64_t own_bytes = rp_kv_lease_count_of(kv, user) * LEASE_BYTES;
	uint64_t quota = kv->config.quota_bytes;

	if (quota == 0)
		return true;
	if (own_bytes > quota / USER_DIVISOR)
		return false;
	if (kv->lease_records * LEASE_BYTES <= quota / TOTAL_DIVISOR)
		return true;
	/* Large users have taken the half, which must not lock out a user with few leases. */
	return user != 0 && own_bytes <= kv_free_bytes(kv) / FREE_DIVISOR;
}

void kv_lease_quota_charge(struct rp_kv *kv, int64_t id, uint64_t user)
{
	struct lease_charge *charge;
	struct lease_user *u;

	/* The tombstone of an earlier lease with this id may still be charged. */
	charge_release(kv, (uint64_t)id);
	if (user == 0)
		return;
	u = user_find(kv, user);
	if (!u) {
		u = rp_malloc(sizeof(*u));
		u->count = 0;
		rp_hmap_add(&kv->lease_users, &u->node, user);
	}
	u->count++;
	charge = rp_malloc(sizeof(*charge));
	charge->user = u;
	rp_hmap_add(&kv->lease_charges, &charge->node, (uint64_t)id);
}

void kv_lease_quota_key_indexed(struct rp_kv *kv, const struct rp_kv_key *k)
{
	uint64_t id;

	if (k->length != KV_LEASE_KEY_BYTES ||
		memcmp(k->bytes, KV_LEASE_KEY, KV_LEASE_KEY_PREFIX_BYTES) != 0)
		return;
	if (k->indexed) {
		kv->lease_records++;
		return;
	}
	kv->lease_records--;
	memcpy(&id, k->bytes + KV_LEASE_KEY_PREFIX_BYTES, sizeof(id));
	charge_release(kv, be64toh(id));
}

struct charge_visitor {
	void (*fn)(void *ctx, int64_t id, uint64_t user);
	void *ctx;
};

static void charge_visit(struct rp_hmap_node *n, void *ctx)
{
	const struct charge_visitor *v = ctx;

	v->fn(v->ctx, (int64_t)n->key,
		RP_CONTAINER_OF(n, struct lease_charge, node)->user->node.key);
}

void kv_lease_quota_each(
	const struct rp_kv *kv, void (*fn)(void *ctx, int64_t id, uint64_t user), void *ctx)
{
	rp_hmap_each(&kv->lease_charges, charge_visit, &(struct charge_visitor){fn, ctx});
}

void kv_lease_quota_destroy(struct rp_kv *kv)
{
	rp_hmap_each(&kv->lease_charges, charge_free, kv);
	rp_hmap_free(&kv->lease_charges);
	rp_hmap_free(&kv->lease_users);
}
