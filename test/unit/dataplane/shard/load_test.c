/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the loop statistics: burst histograms, utilisation and cycles per item. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <dataplane/shard/load_priv.h>

#define GHZ 1000000000ull

static void bursts_are_counted_in_their_buckets(void **state)
{
	static const struct {
		unsigned n, bucket;
	} cases[] = {{1, 0}, {2, 1}, {3, 2}, {4, 2}, {5, 3}, {32, 5}, {33, 6}, {64, 6},
		{65, RP_DATAPATH_BURST_BUCKETS}, {4096, RP_DATAPATH_BURST_BUCKETS}};
	struct shard_load l;
	uint64_t sum = 0;

	shard_load_init(&l, GHZ, 0);
	for (size_t i = 0; i < RP_ARRAY_SIZE(cases); i++) {
		uint64_t before = l.loop.rx_bursts.counts[cases[i].bucket];

		shard_load_burst(&l, &l.loop.rx_bursts, cases[i].n);
		assert_int_equal(l.loop.rx_bursts.counts[cases[i].bucket], before + 1);
		sum += cases[i].n;
	}
	assert_int_equal(l.loop.rx_bursts.sum, sum);
	assert_int_equal(l.loop.items, sum);
	assert_int_equal(l.loop.ring_bursts.sum, 0);
}

static void sample_computes_utilisation_and_cycles(void **state)
{
	struct shard_load l;

	shard_load_init(&l, 2 * GHZ, 5 * RP_NS_PER_S);
	/* The loop is busy for a quarter of the second. Two iterations take longer than 1 ms. */
	shard_load_iteration(&l, true, 240 * RP_NS_PER_MS);
	for (unsigned i = 0; i < 10; i++)
		shard_load_iteration(&l, true, RP_NS_PER_MS);
	shard_load_iteration(&l, false, 750 * RP_NS_PER_MS);
	shard_load_burst(&l, &l.loop.ring_bursts, 1000);
	assert_false(shard_load_due(&l, 6 * RP_NS_PER_S - 1));
	assert_true(shard_load_due(&l, 6 * RP_NS_PER_S));
	shard_load_sample(&l, 100, 6 * RP_NS_PER_S);
	assert_int_equal(l.loop.loops, 12);
	assert_int_equal(l.loop.busy_loops, 11);
	assert_int_equal(l.loop.slow_loops, 2);
	assert_int_equal(l.loop.busy_ppm, 250000);
	assert_int_equal(l.loop.item_cycles, 500000000 / 1000);
	assert_int_equal(l.loop.message_cycles, 500000000 / 100);
	/* A sample covers only its own period. A ratio without new items keeps its value. */
	shard_load_iteration(&l, true, 10 * RP_NS_PER_MS);
	shard_load_sample(&l, 150, 7 * RP_NS_PER_S);
	assert_int_equal(l.loop.busy_ppm, 10000);
	assert_int_equal(l.loop.item_cycles, 500000000 / 1000);
	assert_int_equal(l.loop.message_cycles, 20000000 / 50);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(bursts_are_counted_in_their_buckets),
		cmocka_unit_test(sample_computes_utilisation_and_cycles),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
