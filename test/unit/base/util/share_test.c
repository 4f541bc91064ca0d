/* SPDX-License-Identifier: Apache-2.0 */

/* The shares of a resource, compared with a plain array. */

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include <base/util/rand.h>
#include <base/util/share_table.h>

#define USERS 40

/* Compares all answers of `all` with a search of `shares`. */
static void check(const struct rp_shares *all, const struct rp_share *shares)
{
	const struct rp_share *largest = rp_shares_largest(all);
	uint64_t total = 0, most = 0, listed = 0;

	for (unsigned i = 0; i < USERS; i++) {
		total += shares[i].amount;
		most = RP_MAX(most, shares[i].amount);
	}
	assert_int_equal(all->total, total);
	assert_int_equal(largest ? largest->amount : 0, most);
	for (struct rp_share *s = rp_shares_next(all, NULL); s; s = rp_shares_next(all, s)) {
		listed += s->amount;
		if (2 * s->amount >= most)
			assert_true(rp_shares_is_large(all, s));
		if (4 * s->amount < most)
			assert_false(rp_shares_is_large(all, s));
	}
	assert_int_equal(listed, total);
}

static void random_changes_keep_the_largest_known(void **state)
{
	struct rp_share shares[USERS] = {0};
	struct rp_shares all = {0};
	struct rp_rand chance = {1};

	check(&all, shares);
	for (unsigned i = 0; i < 20000; i++) {
		struct rp_share *share = &shares[rp_rand_u64(&chance) % USERS];
		unsigned bits = rp_rand_u64(&chance) % 40;
		uint64_t amount = rp_rand_u64(&chance) % (1ull << bits);

		rp_shares_add(&all, share, (int64_t)(amount - share->amount));
		check(&all, shares);
	}
}

static void only_a_larger_user_gives_way(void **state)
{
	struct rp_share large = {0}, small = {0};
	struct rp_shares all = {0};

	assert_null(rp_shares_find_yielder(&all, 1));
	rp_shares_add(&all, &small, 5);
	rp_shares_add(&all, &large, 7);
	assert_ptr_equal(rp_shares_find_yielder(&all, 6), &large);
	assert_null(rp_shares_find_yielder(&all, 7));
}

static void a_table_lists_the_items_of_each_user(void **state)
{
	struct rp_share_table table = {0};
	struct rp_list items[3];

	rp_share_table_add(&table, 1, &items[0], 10);
	rp_share_table_add(&table, 2, &items[1], 15);
	rp_share_table_add(&table, 1, &items[2], 10);
	assert_ptr_equal(rp_holder_of(rp_shares_largest(&table.shares))->items.prev, &items[2]);

	rp_share_table_remove(&table, 2, &items[1], 15);
	assert_int_equal(rp_share_table_amount(&table, 1), 20);
	assert_int_equal(rp_share_table_amount(&table, 2), 0);
	assert_int_equal(table.holders.count, 1);

	rp_share_table_clear(&table);
	assert_int_equal(rp_share_table_amount(&table, 1), 0);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(random_changes_keep_the_largest_known),
		cmocka_unit_test(only_a_larger_user_gives_way),
		cmocka_unit_test(a_table_lists_the_items_of_each_user),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
