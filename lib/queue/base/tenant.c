/* SPDX-License-Identifier: Apache-2.0 */

/* The table of a shard's tenants. See tenant.h. */

#include <base/util/assert.h>
#include <base/util/soft_assert.h>
#include <queue/base/tenant.h>

/* The most users that a call of tenants_largest_users() examines. */
#define EXAMINED_USERS_MAX 2048

void tenants_init(struct tenants *all, struct memory *memory, const struct rp_queues_config *config)
{
	*all = (struct tenants){.memory = memory, .user_table = config->users};
	/* All shards must find the same place for a user. */
	all->hash_key = config->users ? &config->users->hash_key : &config->hash_key;
	rp_list_init(&all->quotas);
	rp_list_init(&all->users);
}

void tenants_fini(struct tenants *all)
{
	RP_ASSERT(rp_list_empty(&all->quotas) && rp_list_empty(&all->users));
	rp_hmap_free(&all->quotas_by_key);
	rp_hmap_free(&all->users_by_key);
}

/* Returns the tenant with a key, and counts a further queue. A new tenant has zeroed sums. */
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

/* Makes the sums of a tenant report to two counters of the node. */
static void set_counters(struct tenant *t, int64_t *tenant_counter, int64_t *client_counter)
{
	t->sum.tenant_counter = tenant_counter;
	t->client_sum.tenant_counter = tenant_counter;
	t->client_sum.client_counter = client_counter;
}

struct tenant *tenant_open_quota(struct tenants *all, const struct rp_quota *quota)
{
	struct tenant *t;

	if (!quota)
		return NULL;
	t = tenant_open(all, &all->quotas_by_key, &all->quotas, (uintptr_t)quota);
	t->sum.quota = quota;
	t->client_sum.quota = quota;
	set_counters(t, &quota->usage->used[RP_QUOTA_memory_bytes], &quota->usage->client_bytes);
	return t;
}

struct tenant *tenant_open_user(struct tenants *all, uint64_t tag, struct rp_span name)
{
	struct rp_queue_user_usage *usage;
	struct tenant *t;
	uint64_t key;

	name.length = RP_MIN(name.length, sizeof(t->user) - 1);
	/* The key is secret, so no client can find a name that has the hash of another. */
	key = tag ? rp_hash_u64(all->hash_key, tag)
		  : rp_hash(all->hash_key, name.data, name.length);
	t = tenant_open(all, &all->users_by_key, &all->users, key);
	usage = &t->own_usage;
	if (all->user_table)
		usage = &all->user_table->places[key % RP_QUEUE_USER_PLACES];
	set_counters(t, &usage->used_bytes, &usage->client_bytes);
	if (t->user[0] == '\0')
		rp_span_write((uint8_t *)t->user, name);
	return t;
}

void tenant_report(struct tenant *t)
{
	memory_sum_report(&t->sum);
	memory_sum_report(&t->client_sum);
}

void tenant_close(struct tenants *all, struct tenant *t)
{
	if (!t)
		return;
	tenant_report(t);
	t->queue_count--;
	if (t->queue_count > 0)
		return;
	RP_SOFT_ASSERT(tenant_used_bytes(t) == 0);
	rp_hmap_remove(t->sum.quota ? &all->quotas_by_key : &all->users_by_key, &t->by_key);
	rp_list_remove(&t->link);
	memory_free(all->memory, t, sizeof(*t));
}

/* Inserts a user into a sorted array, which drops the smallest user if full. Returns the count. */
static uint32_t rank_user(
	struct tenant **largest, uint32_t count, uint32_t count_max, struct tenant *t)
{
	uint32_t at = count;

	for (; at > 0 && tenant_used_bytes(largest[at - 1]) < tenant_used_bytes(t); at--) {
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
