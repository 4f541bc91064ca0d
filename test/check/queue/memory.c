/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The invariants of the memory accounts: each account equals the memory that is reachable from the
 * account's owner, and the accounts add up to the sums of their tenants and to the total of the
 * shard.
 */

#include <check/queue/check_priv.h>

/* Adds `bytes` to the amount that the check has found for an account or a sum. */
static void add_found(struct check *c, const void *object, enum tally_kind kind, uint64_t bytes)
{
	struct tally *t = tally_find(c, object, kind);

	if (!t)
		t = tally_add(c, object, kind);
	t->bytes += bytes;
}

static uint64_t found_bytes(const struct check *c, const void *object, enum tally_kind kind)
{
	const struct tally *t = tally_find(c, object, kind);

	return t ? t->bytes : 0;
}

const struct memory *check_charge_to(struct check *c, const struct memory *account)
{
	const struct memory *previous = c->account;

	if (c->memory_bytes > 0)
		add_found(c, previous, TALLY_MEMORY, c->memory_bytes);
	c->memory_bytes = 0;
	c->account = account;
	return previous;
}

/* Checks an account, and returns the size. `sum` is the sum that the account must belong to. */
static uint64_t check_account(struct check *c, const struct memory *m, const struct memory_sum *sum)
{
	CHECK_EQUAL(c, "the accounted memory equals the memory of the reachable objects",
		m->used_bytes, found_bytes(c, m, TALLY_MEMORY));
	CHECK(c, m->allocator == &c->qs->allocator, "an account uses the shard's allocator");
	CHECK(c, m->sum == sum, "an account belongs to the sum of its tenant");
	if (sum)
		add_found(c, sum, TALLY_MEMORY_SUM, m->used_bytes);
	return m->used_bytes;
}

/*
 * Checks the tenant and the accounts of a queue with roles, and returns the size of the accounts.
 */
static uint64_t check_queue_accounts(struct check *c, const struct queue *q)
{
	const struct roles *r = q->roles;
	struct tenant *t = r->tenant;

	if (t)
		tally_of(c, t, TALLY_TENANT)->references++;
	if (q->is_inbox)
		CHECK(c, t && !t->sum.quota, "an inbox belongs to a user");
	else
		CHECK(c, (t ? t->sum.quota : NULL) == quota_of(c->qs, queue_name(q)),
			"a queue belongs to the quota that covers its name");
	return check_account(c, &r->memory, tenant_sum(t)) +
	       check_account(c, &r->client_memory, tenant_client_sum(t));
}

static void add_tenants(struct check *c, const struct rp_list *list, const struct rp_hmap *by_key)
{
	CHECK_EQUAL(c, "the table of tenants has exactly the listed ones", by_key->count,
		check_list(c, list, "tenants"));
	foreach_checked (t, c, list, struct tenant, link) {
		tally_add(c, t, TALLY_TENANT);
		check_add_block(c, t, sizeof(*t));
	}
}

static void check_sum(struct check *c, const struct memory_sum *sum)
{
	int64_t unreported = (int64_t)(sum->used_bytes - sum->reported_bytes);

	CHECK_EQUAL(c, "the accounts of a tenant's queues add up to the tenant's memory",
		sum->used_bytes, found_bytes(c, sum, TALLY_MEMORY_SUM));
	CHECK(c, unreported >= -MEMORY_SUM_LAG_BYTES && unreported <= MEMORY_SUM_LAG_BYTES,
		"a tenant's memory is reported with a bounded lag");
}

static void check_tenants(struct check *c, const struct rp_list *list)
{
	foreach_checked (t, c, list, struct tenant, link) {
		CHECK(c, t->queue_count > 0, "a tenant has a queue");
		CHECK_EQUAL(c, "a tenant counts its queues", t->queue_count,
			tally_of(c, t, TALLY_TENANT)->references);
		check_sum(c, &t->sum);
		check_sum(c, &t->client_sum);
	}
}

void check_accounts(struct check *c)
{
	const struct rp_queues *qs = c->qs;
	uint64_t total_bytes = 0;

	check_charge_to(c, &qs->memory);
	add_tenants(c, &qs->tenants.quotas, &qs->tenants.quotas_by_key);
	add_tenants(c, &qs->tenants.users, &qs->tenants.users_by_key);
	for (uint32_t i = 0; i < directory_index_count(qs); i++) {
		if (directory_at(qs, i))
			c->memory_bytes += queue_entry_bytes(directory_at(qs, i)->name_bytes);
	}
	/* The call charges the memory that has been found since the previous call. */
	check_charge_to(c, &qs->memory);

	for (uint32_t i = 0; i < directory_index_count(qs); i++) {
		c->queue = directory_at(qs, i);
		if (c->queue && c->queue->roles)
			total_bytes += check_queue_accounts(c, c->queue);
	}
	c->queue = NULL;
	total_bytes += check_account(c, &qs->memory, /* sum= */ NULL);
	CHECK_EQUAL(c, "the accounts add up to the shard's memory", qs->allocator.used_bytes,
		total_bytes);
	check_tenants(c, &qs->tenants.quotas);
	check_tenants(c, &qs->tenants.users);
}

/*
 * Adds the amounts that the tenants of a list have reported to a counter. The clients are counted
 * separately.
 */
static void add_reported(
	const struct rp_list *list, const int64_t *counter, struct rp_queue_user_usage *total)
{
	const struct rp_list *n;

	rp_list_foreach (n, list) {
		const struct tenant *t = rp_list_entry(n, struct tenant, link);

		if (t->sum.tenant_counter != counter)
			continue;
		total->used_bytes +=
			(int64_t)(t->sum.reported_bytes + t->client_sum.reported_bytes);
		total->client_bytes += (int64_t)t->client_sum.reported_bytes;
	}
}

/*
 * Returns true if the counters of each tenant on a list equal the amounts that all shards have
 * reported.
 */
static bool usage_adds_up(
	const struct rp_list *list, const struct rp_queues *const *shards, unsigned count)
{
	const struct rp_list *n;

	rp_list_foreach (n, list) {
		const struct memory_sum *sum = &rp_list_entry(n, struct tenant, link)->client_sum;
		struct rp_queue_user_usage total = {0};

		for (unsigned i = 0; i < count; i++) {
			add_reported(&shards[i]->tenants.quotas, sum->tenant_counter, &total);
			add_reported(&shards[i]->tenants.users, sum->tenant_counter, &total);
		}
		if (*sum->tenant_counter != total.used_bytes)
			return false;
		if (*sum->client_counter != total.client_bytes)
			return false;
	}
	return true;
}

const char *rp_queues_check_node(const struct rp_queues *const *shards, unsigned count)
{
	const struct rp_queue_budget *budget = shards[0]->config.budget;
	uint64_t used_bytes = 0;

	for (unsigned i = 0; i < count; i++) {
		used_bytes += shards[i]->allocator.reported_bytes;
		if (!usage_adds_up(&shards[i]->tenants.quotas, shards, count))
			return "a quota's usage is the sum of its queues on all shards";
		if (!usage_adds_up(&shards[i]->tenants.users, shards, count))
			return "a user's usage is the sum of its inboxes on all shards";
	}
	if (budget->used_bytes != used_bytes)
		return "the node's memory is the sum of its shards";
	return NULL;
}
