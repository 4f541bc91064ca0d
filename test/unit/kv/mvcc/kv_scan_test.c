/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Tests that a read in slices gives the same result as a read at once, although the store is
 * written, compacted, replaced or destroyed between the slices.
 */

#include <stdio.h>
#include <stdlib.h>

#include <base/util/cost.h>
#include <kv/mvcc/image.h>

#include "kv_test_util.h"

#define ROUNDS 600
#define KEYS 60

static uint64_t seed = 1;

static unsigned pick(unsigned n)
{
	seed = seed * 6364136223846793005ull + 1442695040888963407ull;
	return (unsigned)(seed >> 33) % n;
}

static void write_some(struct rp_kv *kv, unsigned count)
{
	for (unsigned i = 0; i < count; i++) {
		char key[8], end[8], value[8];
		unsigned k = pick(KEYS);

		snprintf(key, sizeof(key), "k%02u", k);
		snprintf(end, sizeof(end), "k%02u", k + 1 + pick(4));
		snprintf(value, sizeof(value), "%u", pick(9));
		if (pick(5) == 0)
			kv_delete(kv, key, end);
		else
			kv_put(kv, key, value);
	}
}

static void image_add(void *ctx, const void *data, size_t length)
{
	fwrite(data, 1, length, ctx);
}

/* Replaces the store with its own image, as a Raft snapshot does. */
static void reload(struct rp_kv *kv)
{
	struct rp_kv_image *image;
	size_t length;
	char *bytes;
	FILE *f = open_memstream(&bytes, &length);

	kv_settle(kv);
	image = rp_kv_image_take(kv);
	rp_kv_image_write(image, image_add, f);
	rp_kv_image_free(image);
	fclose(f);
	assert_int_equal(rp_kv_image_load(kv, (struct rp_span){(uint8_t *)bytes, length}), 0);
	free(bytes);
}

/* Changes the store between two slices. Sets `*kv` to NULL if the store is destroyed. */
static void disturb(struct rp_kv **kv)
{
	if (!*kv)
		return;
	write_some(*kv, pick(6));
	if (pick(3) == 0)
		rp_kv_compact(*kv, rp_kv_revision(*kv) - pick(3));
	rp_kv_step(*kv, pick(30));
	if (pick(150) == 0)
		reload(*kv);
	if (pick(300) == 0) {
		rp_kv_destroy(*kv);
		*kv = NULL;
	}
}

static int64_t *slice(int64_t *work)
{
	*work = 1 + pick(8 * RP_COST_STEP);
	return work;
}

static struct rp_kv *filled(void)
{
	struct rp_kv *kv = kv_new();

	write_some(kv, 200);
	rp_kv_compact(kv, 2 + pick(100));
	rp_kv_step(kv, pick(200));
	return kv;
}

static void test_range(void **state)
{
	for (int round = 0; round < ROUNDS; round++) {
		struct rp_kv *kv = filled();
		struct rp_kv_range r = {.key = S("k05"), .end = pick(2) ? S("k50") : S_from()};
		const struct rp_kv_range_result *got;
		struct rp_kv_range_result want;
		struct rp_kv_result result;
		int64_t work;

		r.limit = pick(2) ? pick(4) * pick(10) : 0;
		r.revision = pick(2) ? rp_kv_revision(kv) - pick(30) : 0;
		r.sort_order = (int32_t)pick(3);
		r.sort_target = (int32_t)pick(5);
		r.count_only = pick(8) == 0;
		r.min_mod_revision = pick(4) == 0 ? 120 : 0;
		assert_int_equal(rp_kv_range(kv, &r, &want), RP_KV_OK);
		rp_kv_range_begin(kv, &r, 1 << 20, &result);
		while (!rp_kv_result_step(&result, slice(&work)))
			disturb(&kv);
		got = &result.txn.ops[0].range;
		assert_int_equal(result.error, RP_KV_OK);
		assert_int_equal(got->count, want.count);
		assert_int_equal(got->more, want.more);
		assert_int_equal(got->item_count, want.item_count);
		for (uint32_t i = 0; i < want.item_count; i++)
			assert_ptr_equal(got->items[i], want.items[i]);
		while (!rp_kv_result_release(&result, slice(&work)))
			disturb(&kv);
		rp_kv_range_result_clear(&want);
		rp_kv_destroy(kv);
	}
}

static void test_hash_and_dump(void **state)
{
	for (int round = 0; round < ROUNDS; round++) {
		struct rp_kv *kv = filled();
		struct rp_kv_dump want, got;
		uint32_t want_sum, got_sum;
		struct rp_kv_hash *hash;
		int64_t work;

		assert_int_equal(rp_kv_hash(kv, 0, &want_sum), RP_KV_OK);
		rp_kv_dump_begin(kv, &want);
		assert_true(rp_kv_dump_step(&want, &(int64_t){INT64_MAX}));
		assert_int_equal(rp_kv_hash_begin(kv, 0, &hash), RP_KV_OK);
		rp_kv_dump_begin(kv, &got);
		while (!rp_kv_hash_step(hash, slice(&work), &got_sum)) {
			rp_kv_dump_step(&got, slice(&work));
			disturb(&kv);
		}
		while (!rp_kv_dump_step(&got, slice(&work)))
			;
		assert_int_equal(got_sum, want_sum);
		assert_int_equal(got.count, want.count);
		assert_memory_equal(
			got.versions, want.versions, want.count * sizeof(want.versions[0]));
		assert_memory_equal(got.subs, want.subs, want.count * sizeof(want.subs[0]));
		rp_kv_hash_free(hash);
		assert_true(rp_kv_dump_release(&got, &(int64_t){INT64_MAX}));
		assert_true(rp_kv_dump_release(&want, &(int64_t){INT64_MAX}));
		rp_kv_destroy(kv);
	}
}

/* A count of a past revision visits every key, so it pauses too. It can be abandoned then. */
static void test_abandon(void **state)
{
	for (int round = 0; round < ROUNDS; round++) {
		struct rp_kv *kv = filled();
		struct rp_kv_range r = {.key = S("k"), .end = S_from()};
		struct rp_kv_result result;
		int64_t work;

		r.revision = rp_kv_revision(kv) - 1;
		rp_kv_range_begin(kv, &r, 1 << 20, &result);
		assert_false(rp_kv_result_step(&result, slice(&work)));
		for (int i = 0; i < 20; i++)
			disturb(&kv);
		rp_kv_result_clear(&result);
		disturb(&kv);
		rp_kv_destroy(kv);
	}
}

/*
 * Returns the slices that the first page of `count` keys takes, after some keys have been deleted.
 */
static unsigned slices_of_page(unsigned count, unsigned deleted)
{
	struct rp_kv_range r = {.key = S("k"), .end = S("l"), .limit = 10};
	struct rp_kv *kv = kv_new();
	struct rp_kv_result result;
	unsigned slices = 1;
	char key[16];

	for (unsigned i = 0; i < count; i++) {
		snprintf(key, sizeof(key), "k%06u", i);
		kv_put(kv, key, "v");
	}
	r.revision = rp_kv_revision(kv);
	snprintf(key, sizeof(key), "k%06u", deleted);
	kv_delete(kv, "k", key);
	kv_put(kv, "kept-out", "v");
	rp_kv_range_begin(kv, &r, 1 << 20, &result);
	while (!rp_kv_result_step(&result, &(int64_t){100 * RP_COST_ITEM}))
		slices++;
	assert_int_equal(result.txn.ops[0].range.count, count);
	assert_int_equal(result.txn.ops[0].range.item_count, r.limit);
	rp_kv_result_clear(&result);
	rp_kv_destroy(kv);
	return slices;
}

static void test_page_at_a_past_revision_does_not_count_the_rest(void **state)
{
	assert_int_equal(slices_of_page(20000, 100), slices_of_page(200, 100));
	/* So many changes are counted in slices again. */
	assert_true(slices_of_page(40000, 40000) > slices_of_page(200, 100));
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_range),
		cmocka_unit_test(test_hash_and_dump),
		cmocka_unit_test(test_abandon),
		cmocka_unit_test(test_page_at_a_past_revision_does_not_count_the_rest),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
