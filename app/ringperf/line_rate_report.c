/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Decides what has limited a run of the mode line-rate, and reports that. See line_rate_report.h.
 */

#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#include "figures.h"
#include "line_rate_report.h"

/** The nodes reach the line rate with this share of it. */
#define REACHED_SHARE 0.9
/** No cable carries this share, so a port that does is a virtual device with a nominal speed. */
#define NOMINAL_SHARE 1.05
/** A window is the limit from this share of the rate that the idle round trip would allow. */
#define WINDOW_SHARE 0.5
/** Threads that share too few CPUs are a limit long before any of them seems always busy. */
#define CROWDED_WAIT_RATIO 0.1
#define CROWDED_BUSY_RATIO 0.3

struct limit {
	const char *kind; /**< link, shard, generator, window or disk. */
	char text[320];	  /**< The evidence, and what helps. */
};

void perf_line_rate_subtract(struct perf_line_rate *result, const struct perf_line_rate *earlier)
{
	struct perf_line_links *links = &result->links;

	links->downs -= earlier->links.downs;
	/* Links that have come up in between were down at first. */
	links->downs += earlier->links.count != links->count;
	for (unsigned i = 0; i < links->count; i++)
		links->bytes[i] -= RP_MIN(earlier->links.bytes[i], links->bytes[i]);
	for (unsigned end = 0; end < PERF_LINE_ENDS; end++) {
		struct perf_shards *shards = &result->nodes[end].shards;
		struct perf_line line;

		perf_shards_subtract(shards, &earlier->nodes[end].shards);
		line = perf_wire_busiest(&shards->wire);
		if (!links->uses_kernel && perf_line_share(line) > perf_line_share(result->line))
			result->line = line;
	}
}

/* ---- The limit ---- */

__attribute__((format(printf, 2, 3))) static struct limit limit_of(
	const char *kind, const char *format, ...)
{
	struct limit limit = {.kind = kind};
	va_list args;

	va_start(args, format);
	vsnprintf(limit.text, sizeof(limit.text), format, args);
	va_end(args);
	return limit;
}

struct busiest_shard {
	const char *node;
	unsigned index;
	double ratio;
};

static struct busiest_shard busiest_shard(const struct perf_line_rate *result)
{
	struct busiest_shard busiest = {.node = result->nodes[PERF_SENDER].name};

	for (const struct perf_line_node *n = result->nodes; n < result->nodes + PERF_LINE_ENDS;
		n++) {
		for (unsigned i = 0; i < n->shards.count; i++) {
			double ratio = perf_shards_busy_ratio(&n->shards, i);

			if (ratio > busiest.ratio)
				busiest = (struct busiest_shard){n->name, i, ratio};
		}
	}
	return busiest;
}

/* Returns the bytes that the nodes let all queues together have in flight. */
static double node_window_bytes(const struct perf_line_rate *result, const struct perf_run *run)
{
	/* Each pair of shards that shares a queue has a stream with its own window. */
	unsigned streams = RP_MAX(
		result->nodes[PERF_SENDER].shards.count, result->nodes[PERF_RECEIVER].shards.count);

	return (double)result->stream_window_bytes * RP_MIN(streams, run->options->queues);
}

/* Takes the first part that was used up. What no part of the hosts explains lies in the network. */
static struct limit find_limit(const struct perf_line_rate *result, const struct perf_run *run)
{
	const struct perf_options *o = run->options;
	const struct busiest_shard shard = busiest_shard(result);
	double share = perf_line_share(result->line);
	double generator = RP_MAX(perf_run_busy_ratio(run), run->consumer_busy_ratio);
	double own_bytes = (double)perf_run_window(run) * o->size * o->queues;
	double node_bytes = node_window_bytes(result, run);
	double window_gbit_s =
		8 * RP_MIN(own_bytes, node_bytes) / (double)RP_MAX(result->idle_round_trip_ns, 1u);

	if (share >= REACHED_SHARE && share < NOMINAL_SHARE)
		return limit_of("link", "the ports run at their line rate");
	if (shard.ratio > PERF_BUSY_RATIO_MAX)
		return limit_of("shard",
			"shard %u of node %s was %.0f %% busy; add shards and links, or use jumbo frames",
			shard.index, shard.node, 100 * shard.ratio);
	if (generator > PERF_BUSY_RATIO_MAX)
		return limit_of("generator",
			"one of ringperf's threads was %.0f %% busy; double --queues, which are %u",
			100 * generator, o->queues);
	if (perf_run_gbit_s(run) >= WINDOW_SHARE * window_gbit_s)
		return limit_of("window",
			"%s allows about %.3g Gbit/s at this round trip; raise it",
			own_bytes < node_bytes ? "--window" : "deliver.window_kib of both nodes",
			window_gbit_s);
	if (run->cpu_wait_ratio > CROWDED_WAIT_RATIO && shard.ratio > CROWDED_BUSY_RATIO)
		return limit_of("generator",
			"ringperf waited for a CPU for %.0f %% of the time; give ringperf and each shard CPUs of their own",
			100 * run->cpu_wait_ratio);
	if (strcmp(run->storage.durability, "disk") == 0)
		return limit_of("disk",
			"no shard, thread or window was used up; repeat with --durability memory to rule out the link");
	return limit_of("link",
		"no shard, thread or window was used up, so the network carries no more; check its speed and its loss");
}

/* ---- The reports ---- */

static double link_share(const struct perf_line_links *links, unsigned index)
{
	uint64_t total = 0;

	for (unsigned i = 0; i < links->count; i++)
		total += links->bytes[i];
	return (double)links->bytes[index] / (double)RP_MAX(total, 1u);
}

static void answer_text(const struct perf_line_rate *result)
{
	double share = perf_line_share(result->line);

	if (result->line.line_gbit_s == 0) {
		printf("  line rate: unknown, because %s\n",
			result->links.uses_kernel ? "the links use kernel sockets"
						  : "the ports report no speed");
		return;
	}
	printf("  line rate: %s, %.3f Gbit/s on the wire are %.1f %% of %g Gbit/s%s\n",
		share >= REACHED_SHARE ? "reached" : "NOT REACHED", result->line.gbit_s,
		100 * share, result->line.line_gbit_s,
		share >= NOMINAL_SHARE ? ", which is only nominal" : "");
}

void perf_line_rate_text(const struct perf_line_rate *result, const struct perf_run *run)
{
	const struct limit limit = find_limit(result, run);

	printf("  %-8s %-16s %5s %12s %12s %12s\n", "role", "node", "shard", "messages", "work",
		"busy");
	for (unsigned end = 0; end < PERF_LINE_ENDS; end++) {
		const struct perf_line_node *n = &result->nodes[end];

		for (unsigned i = 0; i < n->shards.count; i++)
			printf("  %-8s %-16s %5u %10.1f %% %10.1f %% %10.1f %%\n",
				end == PERF_SENDER ? "sender" : "receiver", n->name, i,
				100 * perf_shards_share(&n->shards, i),
				100 * perf_shards_work_share(&n->shards, i),
				100 * perf_shards_busy_ratio(&n->shards, i));
	}
	printf("  the producer was %.0f %% busy, and the consumer %.0f %%; the idle round trip is %.0f us\n",
		100 * perf_run_busy_ratio(run), 100 * run->consumer_busy_ratio,
		(double)result->idle_round_trip_ns / 1e3);
	/* Without links, the figures above describe the gRPC fallback. */
	if (result->links.count == 0 || result->links.downs > 0)
		return;
	printf("  share of each link:");
	for (unsigned i = 0; i < result->links.count; i++)
		printf(" %.1f %%", 100 * link_share(&result->links, i));
	printf("\n");
	answer_text(result);
	printf("  limit: %s: %s\n", limit.kind, limit.text);
}

json_t *perf_line_rate_json(const struct perf_line_rate *result, const struct perf_run *run)
{
	const struct limit limit = find_limit(result, run);
	json_t *nodes = json_array(), *links = json_array(), *o;

	for (const struct perf_line_node *n = result->nodes; n < result->nodes + PERF_LINE_ENDS;
		n++)
		json_array_append_new(nodes, json_pack("{s:s, s:o}", "name", n->name, "shards",
						     perf_shards_json(&n->shards)));
	for (unsigned i = 0; i < result->links.count; i++)
		json_array_append_new(links, json_real(link_share(&result->links, i)));
	o = json_pack("{s:i, s:o, s:o, s:f, s:f, s:s, s:s}", "queues", (int)run->options->queues,
		"nodes", nodes, "link_shares", links, "consumer_busy_ratio",
		run->consumer_busy_ratio, "idle_round_trip_us",
		(double)result->idle_round_trip_ns / 1e3, "limit", limit.kind, "reason",
		limit.text);
	if (result->line.line_gbit_s > 0)
		json_object_set_new(
			o, "reached", json_boolean(perf_line_share(result->line) >= REACHED_SHARE));
	return o;
}
