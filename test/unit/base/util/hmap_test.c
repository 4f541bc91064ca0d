/* SPDX-License-Identifier: Apache-2.0 */

/* Tests the intrusive hash table in its growing form. */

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

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(grows_and_finds_every_key),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
