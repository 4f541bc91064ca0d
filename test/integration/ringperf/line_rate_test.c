/* SPDX-License-Identifier: Apache-2.0 */
/* Tests ringperf's share of the line rate, and its choice of the limit, with given counters. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "line_rate_report.h"

#define SEC RP_NS_PER_S

static double share_of_10g(uint64_t frames, uint64_t frame_bytes)
{
	struct perf_wire wire = {.time_ns = SEC};

	wire.ports[1] = (struct perf_wire_port){.bytes = {[PERF_TX] = frames * frame_bytes},
		.frames = {[PERF_TX] = frames},
		.line_gbit_s = 10,
		.mtu = 1500};
	return perf_line_share(perf_wire_busiest(&wire));
}

/* The frame rates are those of RFC 2544, appendix B, scaled to 10 Gbit/s. */
static void full_cable_has_the_line_rate(void **state)
{
	assert_float_equal(share_of_10g(14880952, 60), 1, 1e-4);
	assert_float_equal(share_of_10g(812743, 1514), 1, 1e-4);
	/* With TSO, the port counts 44 segments of 1448 bytes as one frame. */
	assert_float_equal(share_of_10g(812743 / 44, 66 + 44 * 1448), 1, 1e-4);
}

/** One second of a run between two nodes with two shards each, on ports of 25 Gbit/s. */
struct load {
	double gbit_s, shard_busy, producer_busy, consumer_busy, cpu_wait;
	uint64_t round_trip_us;
	uint32_t window;
	const char *durability;
};

static void assert_limit(struct load load, const char *kind, const char *reason)
{
	struct perf_options options = perf_defaults;
	struct perf_run *run = perf_run_new();
	struct perf_line_rate result = {
		.nodes = {{.name = "a"}, {.name = "b"}},
		.links.count = 2,
		.line = {load.gbit_s, 25},
		.idle_round_trip_ns = RP_MAX(load.round_trip_us, 50u) * RP_NS_PER_US,
		.stream_window_bytes = 1 << 20,
	};
	json_t *report;

	options.size = 65536;
	options.queues = 2;
	options.window = load.window;
	run->mode = &perf_mode_line_rate;
	run->options = &options;
	run->pace.config.run_ns = SEC;
	run->pace.ended_in_window = (uint64_t)(load.gbit_s * 1e9 / 8 / options.size);
	run->pace.busy_ns = (uint64_t)(load.producer_busy * 1e9);
	run->consumer_busy_ratio = load.consumer_busy;
	run->cpu_wait_ratio = load.cpu_wait;
	strcpy(run->storage.durability, load.durability ? load.durability : "memory");
	for (unsigned end = 0; end < PERF_LINE_ENDS; end++)
		result.nodes[end].shards = (struct perf_shards){.count = 2, .time_ns = SEC};
	result.nodes[PERF_RECEIVER].shards.busy_ns[1] = (uint64_t)(load.shard_busy * 1e9);

	report = perf_line_rate_json(&result, run);
	assert_string_equal(json_string_value(json_object_get(report, "limit")), kind);
	assert_non_null(strstr(json_string_value(json_object_get(report, "reason")), reason));
	assert_int_equal(json_is_true(json_object_get(report, "reached")), load.gbit_s >= 22.5);
	json_decref(report);
	free(run);
}

static void limit_is_the_part_that_was_used_up(void **state)
{
	assert_limit((struct load){24.9, .shard_busy = 0.95}, "link", "line rate");
	assert_limit((struct load){12, .shard_busy = 0.95}, "shard", "shard 1 of node b");
	assert_limit((struct load){40, .shard_busy = 0.95}, "shard", "95 % busy");
	assert_limit((struct load){12, .producer_busy = 0.95}, "generator", "--queues");
	assert_limit((struct load){12, .consumer_busy = 0.95}, "generator", "--queues");
	assert_limit((struct load){3, .shard_busy = 0.6, .cpu_wait = 0.4}, "generator", "waited");
	assert_limit((struct load){14, .round_trip_us = 1000}, "window", "deliver.window_kib");
	assert_limit((struct load){1, .round_trip_us = 1000, .window = 1}, "window", "--window");
	assert_limit((struct load){9, .shard_busy = 0.6}, "link", "the network carries no more");
	assert_limit((struct load){2, .durability = "disk"}, "disk", "--durability memory");
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(full_cable_has_the_line_rate),
		cmocka_unit_test(limit_is_the_part_that_was_used_up),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
