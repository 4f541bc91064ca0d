/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the weights of prefixes, and the shares of the store that follow from them. */
#include <stdio.h>
#include <stdlib.h>

#include <kv/mvcc/share.h>

#include "kv_test_util.h"

#define QUOTA_BYTES (4u << 20)

static void compact_all(struct rp_kv *kv)
{
	kv_put(kv, "z", "");
	rp_kv_compact(kv, rp_kv_revision(kv));
	kv_settle(kv);
}

/* Rewrites a key for as long as its share allows, and returns the number of puts. */
static unsigned rewrite_until_refused(struct rp_kv *kv, const char *key, uint32_t share_count)
{
	char value[2000] = "";
	unsigned count = 0;

	memset(value, 'v', sizeof(value) - 1);
	for (; rp_kv_share_allows(kv, S(key), sizeof(value), share_count); count++)
		kv_put(kv, key, value);
	return count;
}

static void test_history_weighs_until_compaction(void **state)
{
	struct rp_kv *kv = kv_new();
	uint64_t live;

	kv_put(kv, "a/1", "value");
	live = rp_kv_weight(kv, S("a/"));
	kv_put(kv, "a/1", "value");
	kv_put(kv, "a/2", "value");
	kv_delete(kv, "a/2", "");
	assert_true(rp_kv_weight(kv, S("a/")) > live + 3 * RP_KV_HISTORY_WEIGHT);
	compact_all(kv);
	assert_int_equal(rp_kv_weight(kv, S("a/")), live);
	assert_int_equal(rp_kv_weight(kv, S("b")), 0);
	rp_kv_destroy(kv);
}

static void test_weights_survive_changes_of_the_tree(void **state)
{
	struct rp_kv *kv = kv_new();
	unsigned seed = 1;
	char key[16];

	for (unsigned i = 0; i < 5000; i++) {
		uint64_t sum = 0;

		snprintf(key, sizeof(key), "k%d", 100 + rand_r(&seed) % 300);
		if (rand_r(&seed) % 3 == 0)
			kv_delete(kv, key, "");
		else
			kv_put(kv, key, key);
		if (i % 500 == 0)
			compact_all(kv);
		for (int k = 100; i % 100 == 0 && k < 400; k++) {
			snprintf(key, sizeof(key), "k%d", k);
			sum += rp_kv_weight(kv, S(key));
		}
		if (i % 100 == 0)
			assert_int_equal(rp_kv_weight(kv, S("k")), sum);
	}
	kv_delete(kv, "k", "l");
	compact_all(kv);
	assert_int_equal(rp_kv_weight(kv, S("k")), 0);
	rp_kv_destroy(kv);
}

static void fill_all_shares(uint32_t count)
{
	struct rp_kv *kv = kv_new();
	char key[32];

	rp_kv_set_limits(kv, QUOTA_BYTES, 0);
	for (unsigned i = 0; i < count; i++) {
		snprintf(key, sizeof(key), "tenant%03u", i);
		assert_true(rewrite_until_refused(kv, key, count) > 0);
	}
	assert_false(rp_kv_alarm_active(kv, RP_KV_ALARM_NOSPACE));
	compact_all(kv);
	assert_true(rewrite_until_refused(kv, "tenant000", count) > 0);
	rp_kv_destroy(kv);
}

static void test_many_tenants_leave_space(void **state)
{
	fill_all_shares(1);
	fill_all_shares(31);
	fill_all_shares(100);
}

static void test_few_tenants_fit_a_small_store(void **state)
{
	struct rp_kv *kv = kv_new();
	char key[32], value[300] = "";

	memset(value, 'v', sizeof(value) - 1);
	rp_kv_set_limits(kv, QUOTA_BYTES, 0);
	for (unsigned i = 0; i < 1100; i++) {
		assert_true(rp_kv_share_allows(kv, S("shop-"), sizeof(value), 4));
		snprintf(key, sizeof(key), "shop-%u", i);
		kv_put(kv, key, value);
	}
	rp_kv_destroy(kv);
}

static enum rp_kv_error grant(struct rp_kv *kv, uint64_t user)
{
	const struct rp_kv_system_op op = {.type = RP_KV_SYSTEM_GRANT,
		.lease = rp_kv_lease_id_new(kv),
		.ttl_s = 60,
		.user = user};
	struct rp_kv_result result;

	rp_kv_apply(kv, &(struct rp_kv_txn){.system = &op, .system_count = 1},
		&(struct rp_kv_writer){0}, &result);
	rp_kv_result_clear(&result);
	return result.error;
}

static void test_many_users_leave_leases(void **state)
{
	struct rp_kv *kv = kv_new();

	rp_kv_set_limits(kv, QUOTA_BYTES, 0);
	for (uint64_t user = 1; user <= 100; user++) {
		enum rp_kv_error error = grant(kv, user);

		assert_int_equal(error, RP_KV_OK);
		while (error == RP_KV_OK)
			error = grant(kv, user);
		assert_int_equal(error, RP_KV_TOO_MANY_LEASES);
	}
	assert_false(rp_kv_alarm_active(kv, RP_KV_ALARM_NOSPACE));
	rp_kv_destroy(kv);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_history_weighs_until_compaction),
		cmocka_unit_test(test_weights_survive_changes_of_the_tree),
		cmocka_unit_test(test_many_tenants_leave_space),
		cmocka_unit_test(test_few_tenants_fit_a_small_store),
		cmocka_unit_test(test_many_users_leave_leases),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
