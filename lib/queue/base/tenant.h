/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The tenants of a shard. The memory of each tenant is added up, and admission.h compares the sums.
 *
 * - The queues that a quota covers belong to that quota.
 * - An inbox belongs to the user of the inbox's requester. Every node knows a logged-in user by the
 *   tag in the inbox's name (model/inbox.h). Any other user is known by the address, and only on
 *   the requester's node. Elsewhere, such inboxes share the user with the empty name.
 * - Any other queue is a tenant by itself, and has no struct tenant.
 *
 * Invariants, which test/check/queue/memory.c verifies:
 * - A struct tenant exists exactly while a queue with roles belongs to the tenant.
 * - The sums of a tenant equal the accounts of those queues.
 *
 * Only the shard's thread may call the functions.
 */

#include <base/util/hmap.h>
#include <base/util/list.h>
#include <queue/base/memory.h>

/** A quota or a user, limited to the queues on this shard. */
struct tenant {
	struct rp_hmap_node by_key; /**< The key is the quota's address, or a hash of the user. */
	struct rp_list link;	    /**< A place on tenants.quotas or tenants.users. */
	uint32_t queue_count;
	struct memory_sum sum;		      /**< Adds up roles.memory. */
	struct memory_sum client_sum;	      /**< Adds up roles.client_memory. */
	struct rp_queue_user_usage own_usage; /**< Stands in for rp_queues_config.users if NULL. */
	char user[RP_CLIENT_USER_BYTES];      /**< Empty until the user has had a requester here. */
};

struct tenants {
	struct memory *memory; /**< Pays for the structs. */
	const struct rp_hash_key *hash_key;
	struct rp_queue_user_table *user_table; /**< May be NULL. */
	struct rp_hmap quotas_by_key, users_by_key;
	struct rp_list quotas, users;
};

/** Prepares an empty table. Both arguments must outlive the table. */
void tenants_init(
	struct tenants *all, struct memory *memory, const struct rp_queues_config *config);

/** Frees a table that has no tenant left. */
void tenants_fini(struct tenants *all);

/** Returns the tenant of a quota, and counts a further queue. Returns NULL if `quota` is NULL. */
struct tenant *tenant_open_quota(struct tenants *all, const struct rp_quota *quota);

/**
 * Returns the tenant of a user, and counts a further queue.
 *
 * @param tag The user's tag, or 0 if only the name identifies the user.
 * @param name Empty if this node does not know the name. A long name is cut.
 */
struct tenant *tenant_open_user(struct tenants *all, uint64_t tag, struct rp_span name);

/**
 * Removes a queue from a tenant's count. The queue's accounts must have left the sums. `t` may be
 * NULL. The function may free `t`.
 */
void tenant_close(struct tenants *all, struct tenant *t);

/** Returns the sum for the roles.memory of a tenant's queues, or NULL if `t` is NULL. */
static inline struct memory_sum *tenant_sum(struct tenant *t)
{
	return t ? &t->sum : NULL;
}

/** Returns the sum for the roles.client_memory of a tenant's queues, or NULL if `t` is NULL. */
static inline struct memory_sum *tenant_client_sum(struct tenant *t)
{
	return t ? &t->client_sum : NULL;
}

/** Returns the memory of a tenant on this shard. */
static inline uint64_t tenant_used_bytes(const struct tenant *t)
{
	return t->sum.used_bytes + t->client_sum.used_bytes;
}

/** Returns the index into rp_queue_outcome_usage.tenants for a size above 0. */
static inline unsigned tenant_size_class(uint64_t bytes)
{
	return 63 - (unsigned)__builtin_clzll(bytes);
}

/** Brings the node's counters up to date with a tenant's sums. */
void tenant_report(struct tenant *t);

/**
 * Finds the users with the most memory, among the users that the last call has found and a bounded
 * number of others. The next call examines further users.
 *
 * @param largest Receives up to `count_max` users, largest first.
 * @return The number of users in `largest`.
 */
uint32_t tenants_largest_users(struct tenants *all, struct tenant **largest, uint32_t count_max);
