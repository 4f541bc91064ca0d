/* SPDX-License-Identifier: Apache-2.0 */

/* Tests the queue engine's allocator, budget and buffers. */

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include <queue/base/admission.h>

#define MIB (1u << 20)

static void test_blocks_are_charged_at_their_rounded_size(void **state)
{
	static const size_t sizes[][2] = {
		{1, 64}, {64, 64}, {65, 128}, {4096, 4096}, {4097, 4097}, {MIB, MIB}};
	struct rp_queue_budget budget = {.limit_bytes = 8 * MIB};
	struct allocator allocator = {.budget = &budget};
	struct memory m = {.allocator = &allocator};

	for (unsigned i = 0; i < RP_ARRAY_SIZE(sizes); i++) {
		void *block = memory_alloc(&m, sizes[i][0]);

		assert_int_equal(m.used_bytes, sizes[i][1]);
		memory_free(&m, block, sizes[i][0]);
		assert_int_equal(m.used_bytes, 0);
	}
	allocator_fini(&allocator);
}

static void test_a_lone_tenant_gets_seven_eighths_of_the_budget_of_all_shards(void **state)
{
	struct rp_queue_budget budget = {.limit_bytes = 8 * MIB};
	struct allocator first = {.budget = &budget}, second = {.budget = &budget};
	struct memory a = {.allocator = &first}, b = {.allocator = &second};

	assert_true(memory_fits(&a, 7 * MIB, MEMORY_NEW_WORK));
	assert_false(memory_fits(&a, 7 * MIB + 1, MEMORY_NEW_WORK));
	memory_charge(&a, 6 * MIB);
	assert_true(memory_fits(&b, MIB, MEMORY_NEW_WORK));
	assert_false(memory_fits(&b, MIB + 1, MEMORY_NEW_WORK));
	assert_true(memory_fits(&b, MIB + MIB / 4, MEMORY_PROGRESS));
	assert_false(memory_fits(&b, MIB + MIB / 4 + 1, MEMORY_PROGRESS));
	assert_false(memory_fits(&b, UINT64_MAX, MEMORY_PROGRESS));
	allocator_fini(&first);
	assert_int_equal(budget.used_bytes, 0);
}

/* Lets a tenant take memory until the tenant is refused. */
static void fill(struct memory *m, enum memory_use use)
{
	for (uint32_t bytes = MIB; bytes >= 64; bytes /= 2) {
		while (memory_fits(m, bytes, use))
			memory_charge(m, bytes);
	}
}

static void test_hundreds_of_full_tenants_leave_space_for_a_small_one(void **state)
{
	struct rp_queue_budget budget = {.limit_bytes = 512 * MIB};
	struct allocator allocator = {.budget = &budget};
	const struct memory small = {.allocator = &allocator};

	for (unsigned count = 1; count <= 500; count++) {
		struct memory greedy = {.allocator = &allocator};

		fill(&greedy, MEMORY_NEW_WORK);
		assert_true(memory_fits(&small, 2 * MIB / count, MEMORY_NEW_WORK));
	}
}

/* The two accounts of a tenant on one shard. */
struct accounts {
	struct memory_sum sum, client_sum;
	struct memory stored, clients;
};

/* Prepares the accounts of a quota, or of a user if `quota` is NULL. */
static void accounts_init(struct accounts *a, struct allocator *allocator,
	const struct rp_quota *quota, struct rp_queue_user_usage *usage)
{
	a->sum = (struct memory_sum){.quota = quota, .tenant_counter = &usage->used_bytes};
	a->client_sum = a->sum;
	a->client_sum.client_counter = &usage->client_bytes;
	a->stored = (struct memory){allocator, &a->sum};
	a->clients = (struct memory){allocator, &a->client_sum};
}

static void test_the_clients_of_an_overfull_quota_have_a_share(void **state)
{
	struct rp_queue_budget budget = {.limit_bytes = 64 * MIB};
	struct allocator allocator = {.budget = &budget};
	struct rp_quota_usage usage = {0};
	const struct rp_quota quota = {.limits[RP_QUOTA_memory_bytes] = 16 * MIB, .usage = &usage};
	struct rp_queue_user_usage counters = {0};
	struct accounts a;

	accounts_init(&a, &allocator, &quota, &counters);
	fill(&a.stored, MEMORY_NEW_WORK);
	assert_int_equal(a.stored.used_bytes, 16 * MIB);
	assert_int_equal(memory_admit(&a.stored, 1, MEMORY_NEW_WORK), RP_Q_QUOTA_MEMORY);
	assert_int_equal(usage.refusals[RP_QUOTA_memory_bytes], 1);
	fill(&a.stored, MEMORY_PROGRESS);
	assert_int_equal(a.stored.used_bytes, 20 * MIB);
	/* A drain brings the queues of two other nodes. */
	memory_charge(&a.stored, 32 * MIB);
	fill(&a.clients, MEMORY_NEW_WORK);
	assert_int_equal(a.clients.used_bytes, 4 * MIB);
}

static void test_a_user_gets_a_quarter_of_the_budget_on_all_shards_together(void **state)
{
	struct rp_queue_budget budget = {.limit_bytes = 64 * MIB};
	struct allocator first = {.budget = &budget}, second = {.budget = &budget};
	struct rp_queue_user_usage eve = {0}, bob = {0};
	struct accounts eve_first, eve_second, bob_second;

	accounts_init(&eve_first, &first, NULL, &eve);
	accounts_init(&eve_second, &second, NULL, &eve);
	accounts_init(&bob_second, &second, NULL, &bob);
	fill(&eve_first.clients, MEMORY_NEW_WORK);
	assert_in_range(eve_first.clients.used_bytes, 16 * MIB, 17 * MIB);
	assert_false(memory_fits(&eve_second.clients, 1, MEMORY_NEW_WORK));
	fill(&bob_second.clients, MEMORY_NEW_WORK);
	assert_in_range(bob_second.clients.used_bytes, 16 * MIB, 17 * MIB);
}

static void test_no_team_keeps_another_from_4_mib_of_the_default_budget(void **state)
{
	struct rp_queue_budget budget = {.limit_bytes = 512 * MIB};
	struct allocator allocator = {.budget = &budget};
	const struct rp_quota quota = {.limits[RP_QUOTA_memory_bytes] = 128 * MIB};
	struct rp_queue_user_usage of_quota = {0}, of_user = {0};
	const struct memory other = {.allocator = &allocator};
	struct accounts queues, inboxes;

	accounts_init(&queues, &allocator, &quota, &of_quota);
	accounts_init(&inboxes, &allocator, NULL, &of_user);
	/* Drain after drain brings as much as the node takes. */
	memory_charge(&queues.stored, (int64_t)memory_space_bytes(&queues.stored));
	fill(&queues.clients, MEMORY_PROGRESS);
	fill(&inboxes.stored, MEMORY_PROGRESS);
	fill(&inboxes.clients, MEMORY_PROGRESS);
	assert_true(memory_fits(&other, 4 * MIB, MEMORY_NEW_WORK));
}

static void test_a_buffer_keeps_its_contents_as_it_grows(void **state)
{
	struct rp_queue_budget budget = {.limit_bytes = MIB};
	struct allocator allocator = {.budget = &budget};
	struct memory m = {.allocator = &allocator};
	struct vector b = {0};

	for (unsigned i = 0; i < 10000; i++)
		*(uint8_t *)vector_append(&m, &b, 1) = (uint8_t)i;
	for (unsigned i = 0; i < 10000; i++)
		assert_int_equal(b.data[i], (uint8_t)i);
	vector_free(&m, &b);
	assert_int_equal(m.used_bytes, 0);
	allocator_fini(&allocator);
}

static void test_a_huge_vector_keeps_its_contents_and_its_account(void **state)
{
	const uint64_t count = MIB;
	struct rp_queue_budget budget = {.limit_bytes = 64 * MIB};
	struct allocator allocator = {.budget = &budget};
	struct memory m = {.allocator = &allocator};
	struct vector v = {0};

	for (uint64_t i = 0; i < count; i++) {
		*(uint64_t *)vector_append(&m, &v, sizeof(i)) = i;
		vector_trim(&m, &v);
	}
	for (uint64_t i = count; i > 0; i--) {
		assert_int_equal(m.used_bytes, v.capacity);
		v.length -= sizeof(i);
		assert_int_equal(*(uint64_t *)(v.data + v.length), i - 1);
		vector_trim(&m, &v);
	}
	vector_append(&m, &v, 8 * MIB);
	vector_free(&m, &v);
	assert_int_equal(m.used_bytes, 0);
	allocator_fini(&allocator);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_blocks_are_charged_at_their_rounded_size),
		cmocka_unit_test(test_a_lone_tenant_gets_seven_eighths_of_the_budget_of_all_shards),
		cmocka_unit_test(test_hundreds_of_full_tenants_leave_space_for_a_small_one),
		cmocka_unit_test(test_the_clients_of_an_overfull_quota_have_a_share),
		cmocka_unit_test(test_a_user_gets_a_quarter_of_the_budget_on_all_shards_together),
		cmocka_unit_test(test_no_team_keeps_another_from_4_mib_of_the_default_budget),
		cmocka_unit_test(test_a_buffer_keeps_its_contents_as_it_grows),
		cmocka_unit_test(test_a_huge_vector_keeps_its_contents_and_its_account),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
