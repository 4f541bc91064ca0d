/* SPDX-License-Identifier: Apache-2.0 */

/* Tests what the hooks of a store see when the store loads an image. */

#include <stdio.h>

#include <kv/mvcc/image.h>

#include "kv_test_util.h"

static uint8_t image[4096];
static size_t image_bytes;
static char seen[64];

static void collect(void *ctx, const void *data, size_t length)
{
	assert_true(length <= sizeof(image) - image_bytes);
	memcpy(image + image_bytes, data, length);
	image_bytes += length;
}

/* Notes each event as a sign and the last letter of the key. */
static void on_commit(void *ctx, int64_t revision, const struct rp_kv_event *events, uint32_t count,
	uint64_t origin)
{
	for (uint32_t i = 0; i < count; i++) {
		struct rp_span key = rp_kv_version_key(events[i].kv);

		sprintf(seen + strlen(seen), "%c%c", events[i].kv->deleted ? '-' : '+',
			key.data[key.length - 1]);
	}
}

/* Returns a store with one ordinary key, and a hidden key for each of the letters. */
static struct rp_kv *store_with(const char *letters)
{
	struct rp_kv *kv = kv_new();
	char key[] = RP_KV_HIDDEN_PREFIX "?";
	const struct rp_kv_system_op op = {.type = RP_KV_SYSTEM_PUT,
		.key = {(const uint8_t *)key, sizeof(key) - 1},
		.value = S("value")};
	struct rp_kv_result result;

	for (; *letters; letters++) {
		key[sizeof(key) - 2] = *letters;
		assert_int_equal(
			rp_kv_apply(kv, &(struct rp_kv_txn){.system = &op, .system_count = 1},
				&(struct rp_kv_writer){0}, &result),
			RP_KV_OK);
	}
	kv_put(kv, "key", "value");
	return kv;
}

static void test_only_missing_records_are_deleted(void **state)
{
	struct rp_kv *source = store_with("bcef"), *target = store_with("acdfg");
	struct rp_kv_image *taken = rp_kv_image_take(source);
	struct rp_kv_hook hook = {.on_commit = on_commit};
	struct rp_kv_stats expected, stats;

	rp_kv_image_write(taken, collect, NULL);
	rp_kv_image_free(taken);
	rp_kv_hook_add(target, &hook);
	assert_int_equal(rp_kv_image_load(target, (struct rp_span){image, image_bytes}), 0);
	rp_kv_hook_remove(target, &hook);
	assert_string_equal(seen, "-a-d-g+b+c+e+f");
	rp_kv_stats_get(source, &expected);
	rp_kv_stats_get(target, &stats);
	assert_int_equal(stats.bytes, expected.bytes);
	assert_int_equal(stats.versions, expected.versions);
	rp_kv_destroy(source);
	rp_kv_destroy(target);
}

int main(void)
{
	const struct CMUnitTest tests[] = {cmocka_unit_test(test_only_missing_records_are_deleted)};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
