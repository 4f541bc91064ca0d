/* SPDX-License-Identifier: Apache-2.0 */

/* The table of a shard's tenants. See tenant.h. */

#include <base/util/assert.h>
#include <queue/base/tenant.h>

/* The users that one call of tenants_largest_users() examines. */
#define EXAMINED_USERS_MAX 2048

void tenants_init(struct tenants *all, struct memory *memory, const struct rp_hash_key *hash_key)
{
	*all = (struct tenants){.memory = memory, .hash_key = hash_key};
	rp_list_init(&all->quotas);
	rp_list_init(&all->users);
}

void tenants_fini(struct tenants *all)
{
	RP_ASSERT(rp_list_empty(&all->quotas) && rp_list_empty(&all->users));
	rp_hmap_free(&all->quotas_by_key);
	rp_hmap_free(&all->users_by_key);
}

/* Returns the tenant with a key, and counts one more queue. A new tenant has zeroed sums. */
static struct tenant *tenant_open(
	struct tenants *all, struct rp_hmap *by_key, struct rp_list *list, uint64_t key)
{
	struct rp_hmap_node *n = rp_hmap_find(by_key, key);
	struct tenant *t;

	if (n) {
		t = RP_CONTAINER_OF(n, struct tenant, by_key);
	} else {
		t = memory_alloc(all->memory, sizeof(*t));
		*t = (struct tenant){0};
		rp_hmap_add(by_key, &t->by_key, key);
		rp_list_push_back(list, &t->link);
	}
	t->queue_count++;
	return t;
}

struct tenant *tenant_open_quota(struct tenants *all, const struct rp_quota *quota)
{
	struct tenant *t;

	if (!quota)
		return NULL;
	t = tenant_open(all, &all->quotas_by_key, &all->quotas, (uintptr_t)quota);
	t->sum.kind = MEMORY_SUM_QUOTA;
	t->sum.quota = quota;
	t->client_sum.kind = MEMORY_SUM_CLIENTS;
	t->client_sum.quota = quota;
	return t;
}

struct tenant *tenant_open_user(struct tenants *all, struct rp_span name)
{
	struct tenant *t;

	name.length = RP_MIN(name.length, sizeof(t->user) - 1);
	/* The key is secret, so no client can find a name that has the hash of another. */
	t = tenant_open(all, &all->users_by_key, &all->users,
		rp_hash(all->hash_key, name.data, name.length));
	t->sum.kind = MEMORY_SUM_USER;
	rp_span_write((uint8_t *)t->user, name);
	return t;
}

void tenant_report(const struct tenants *all, struct tenant *t)
{
	memory_sum_report(all->memory->allocator, &t->sum);
	memory_sum_report(all->memory->allocator, &t->client_sum);
}

void tenant_close(struct tenants *all, struct tenant *t)
{
	if (!t)
		return;
	tenant_report(all, t);
	t->queue_count--;
	if (t->queue_count > 0)
		return;
	RP_ASSERT(t->sum.used_bytes == 0 && t->client_sum.used_bytes == 0);
	rp_hmap_remove(t->sum.quota ? &all->quotas_by_key : &all->users_by_key, &t->by_key);
	rp_list_remove(&t->link);
	memory_free(all->memory, t, sizeof(*t));
}

/* Inserts a user into a sorted array, which drops its smallest user if full. Returns the count. */
static uint32_t rank_user(
	struct tenant **largest, uint32_t count, uint32_t count_max, struct tenant *t)
{
	uint32_t at = count;

	for (; at > 0 && largest[at - 1]->sum.used_bytes < t->sum.used_bytes; at--) {
		if (at < count_max)
			largest[at] = largest[at - 1];
	}
	if (at < count_max)
		largest[at] = t;
	return RP_MIN(count + 1, count_max);
}

uint32_t tenants_largest_users(struct tenants *all, struct tenant **largest, uint32_t count_max)
{
	size_t examined = RP_MIN((size_t)all->users_by_key.count, (size_t)EXAMINED_USERS_MAX);
	uint32_t count = 0;

	for (size_t i = 0; i < examined; i++) {
		struct rp_list *first = rp_list_pop_front(&all->users);

		rp_list_push_back(&all->users, first);
		count = rank_user(
			largest, count, count_max, rp_list_entry(first, struct tenant, link));
	}
	/* The next call begins with these users. */
	for (uint32_t i = count; i > 0; i--) {
		rp_list_remove(&largest[i - 1]->link);
		rp_list_push_front(&all->users, &largest[i - 1]->link);
	}
	return count;
}
