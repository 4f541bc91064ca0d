/* SPDX-License-Identifier: Apache-2.0 */

/* Tests the intrusive hash table in its growing form, and the keyed hash. */

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include <base/util/hmap.h>

static void grows_and_finds_every_key(void **state)
{
	struct rp_hmap t = {0};
	static struct rp_hmap_node nodes[1000];

	assert_null(rp_hmap_find(&t, 0));
	assert_null(rp_hmap_any(&t));
	for (uint64_t i = 0; i < 1000; i++)
		rp_hmap_add(&t, &nodes[i], i * 64);
	for (uint64_t i = 0; i < 1000; i += 2)
		rp_hmap_remove(&t, &nodes[i]);
	for (uint64_t i = 0; i < 1000; i++)
		assert_ptr_equal(rp_hmap_find(&t, i * 64), i % 2 ? &nodes[i] : NULL);
	assert_int_equal(t.count, 500);
	while (t.count > 0)
		rp_hmap_remove(&t, rp_hmap_any(&t));
	rp_hmap_free(&t);
}

static void count_node(struct rp_hmap_node *n, void *count)
{
	++*(uint32_t *)count;
}

static void works_at_every_stage_of_its_growth(void **state)
{
	struct rp_hmap t = {0};
	static struct rp_hmap_node nodes[600];

	for (uint32_t i = 0; i < RP_ARRAY_SIZE(nodes); i++) {
		uint32_t count = 0;

		rp_hmap_add(&t, &nodes[i], i);
		rp_hmap_remove(&t, &nodes[i / 2]);
		rp_hmap_add(&t, &nodes[i / 2], i / 2);
		for (uint32_t k = 0; k <= i; k++)
			assert_ptr_equal(rp_hmap_find(&t, k), &nodes[k]);
		rp_hmap_each(&t, count_node, &count);
		assert_int_equal(count, i + 1);
	}
	while (t.count > 0)
		rp_hmap_remove(&t, rp_hmap_any(&t));
	rp_hmap_free(&t);
}

static void shrinks_as_its_items_are_deleted(void **state)
{
	struct rp_hmap t = {0};
	static struct rp_hmap_node nodes[20000];

	for (uint32_t i = 0; i < RP_ARRAY_SIZE(nodes); i++)
		rp_hmap_add(&t, &nodes[i], i);
	for (uint32_t left = RP_ARRAY_SIZE(nodes); left > 0; left--) {
		uint32_t count = 0;

		/* An insertion takes back a part of the shrinking. */
		if (left % 3 == 0) {
			rp_hmap_delete(&t, &nodes[left / 2]);
			rp_hmap_add(&t, &nodes[left / 2], left / 2);
		}
		assert_ptr_equal(rp_hmap_find(&t, left - 1), &nodes[left - 1]);
		rp_hmap_delete(&t, &nodes[left - 1]);
		assert_null(rp_hmap_find(&t, left - 1));
		assert_true(t.bits == RP_HMAP_KEPT_BITS || (1u << t.bits) <= 8 * left);
		if (left % 100 == 0) {
			rp_hmap_each(&t, count_node, &count);
			assert_int_equal(count, left - 1);
		}
	}
	rp_hmap_free(&t);
}

static unsigned longest_chain(const struct rp_hmap *t)
{
	unsigned longest = 0;

	for (size_t i = 0; i < (size_t)1 << t->bits; i++) {
		unsigned length = 0;

		for (const struct rp_hmap_node *n = t->chains[i]; n; n = n->next)
			length++;
		longest = RP_MAX(longest, length);
	}
	return longest;
}

static void a_secret_spreads_keys_that_were_chosen_to_collide(void **state)
{
	/* The inverse of the multiplier of rp_hmap_chain(). */
	const uint64_t inverse = 0xf1de83e19937733d;
	static const struct rp_hash_key secret = {{1, 2}};
	static struct rp_hmap_node nodes[1000];

	for (unsigned keyed = 0; keyed < 2; keyed++) {
		struct rp_hmap t = {.secret = keyed ? &secret : NULL};

		for (uint64_t i = 0; i < 1000; i++)
			rp_hmap_add(&t, &nodes[i], i * inverse);
		assert_in_range(longest_chain(&t), keyed ? 1 : 1000, keyed ? 10 : 1000);
		for (uint64_t i = 0; i < 1000; i++) {
			assert_ptr_equal(rp_hmap_find(&t, i * inverse), &nodes[i]);
			rp_hmap_remove(&t, &nodes[i]);
		}
		rp_hmap_free(&t);
		assert_true(!t.secret == !keyed);
	}
}

/* The values are those of `openssl mac` for SipHash with c-rounds:1 and d-rounds:3. */
static void the_keyed_hash_is_siphash(void **state)
{
	static const struct rp_hash_key key = {{0x0706050403020100, 0x0f0e0d0c0b0a0908}};
	static const uint8_t text[] = {0, 1, 2, 3, 4, 5, 6, 7, 8};
	static const uint64_t expected[] = {0xabac0158050fc4dc, 0xc9f49bf37d57ca93,
		0x82cb9b024dc7d44d, 0x8bf80ab8e7ddf7fb, 0xcf75576088d38328, 0xdef9d52f49533b67,
		0xc50d2b50c59f22a7, 0xd3927d989bb11140, 0x369095118d299a8e, 0x25a48eb36c063de4};

	for (size_t length = 0; length <= sizeof(text); length++)
		assert_int_equal(rp_hash(&key, text, length), expected[length]);
	assert_int_equal(rp_hash_u64(&key, 0x0706050403020100), expected[8]);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(grows_and_finds_every_key),
		cmocka_unit_test(works_at_every_stage_of_its_growth),
		cmocka_unit_test(shrinks_as_its_items_are_deleted),
		cmocka_unit_test(a_secret_spreads_keys_that_were_chosen_to_collide),
		cmocka_unit_test(the_keyed_hash_is_siphash),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
