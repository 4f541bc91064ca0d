/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Runs producers and consumers on a cluster that suffers random faults (cluster_faults.c).
 *
 *   sim_cluster [--seed N] [--seeds COUNT] [--kinds MASK] [--chained] [--trace MSG] [--verbose]
 *
 * The seed determines the cluster's shape, the faults and the traffic. A quarter of the seeds have
 * only the faults that the guarantees do not count as failures, such as drains and reloads.
 *
 * Each run checks the guarantees G1 to G8 of docs/reference/guarantees.md. G2 to G4 and G7 are
 * checked for every message whose life has overlapped no failure. The run also checks that the
 * nodes' stores become equal, that the cluster becomes quiet, and that no memory has leaked.
 */

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <base/util/assert.h>
#include <base/util/log.h>

#include "sim_cluster.h"

#define SEC RP_NS_PER_S

/* The messages of all seeds, and those among them to which all guarantees applied. */
static uint64_t total_count, total_strict;

static void put_somewhere(struct run *r, unsigned queue)
{
	int node = clients_pick_node(r, (unsigned)run_random(r, r->nodes));

	if (node >= 0 && !r->faults_ended)
		clients_put(r, queue, (unsigned)node);
}

static void on_timer(void *ctx, uint64_t id)
{
	struct run *r = ctx;
	unsigned i = (unsigned)id;

	switch ((enum action)(id >> 32)) {
	case ACTION_PRODUCE:
		put_somewhere(r, (unsigned)run_random(r, REPLY_QUEUE));
		if (!r->faults_ended)
			run_schedule(r, run_random(r, SEC / 10), ACTION_PRODUCE, 0);
		return;
	case ACTION_PUT:
		put_somewhere(r, i);
		return;
	case ACTION_WORK:
		clients_work(r, i);
		return;
	case ACTION_OPEN:
		clients_open(r, i);
		return;
	case ACTION_FAULT_BEGIN:
	case ACTION_FAULT_END:
		faults_set(r, i, id >> 32 == ACTION_FAULT_BEGIN);
		return;
	case ACTION_RESTART:
		if (sim_is_down(r->sim, i))
			sim_restart(r->sim, i);
		return;
	case ACTION_WATCH_CLUSTER:
		faults_watch_cluster(r);
		return;
	}
}

static bool joined(void *ctx)
{
	return sim_is_joined(((struct run *)ctx)->sim);
}

static void run_for(struct run *r, uint64_t ns)
{
	sim_run_until(r->sim, sim_now(r->sim) + ns, NULL, NULL);
}

static struct rp_queues_totals totals_of(struct run *r, unsigned node, unsigned shard)
{
	struct rp_queues_totals totals;

	rp_queues_totals(rp_engine_queues(sim_engine(r->sim, node, shard)), &totals);
	return totals;
}

/* Returns the number of messages, requests and transfers that the cluster still has. */
static uint64_t work_left(struct run *r)
{
	uint64_t sum = 0;

	for (unsigned n = 0; n < r->nodes; n++)
		for (unsigned s = 0; s < sim_shards(r->sim, n); s++) {
			struct rp_queues_totals t = totals_of(r, n, s);

			sum += t.messages + t.pending + t.transfers;
		}
	return sum;
}

/* Waits until the cluster has no work left. A rejected message can be delayed for a minute. */
static void await_quiet(struct run *r)
{
	for (unsigned s = 0; s < 120 && work_left(r) > 0; s++)
		run_for(r, SEC);
}

static void check_message(struct run *r, unsigned i, bool must_succeed)
{
	const struct message *m = &r->messages[i];

	if (m->put == PUT_PENDING)
		fail(r, "G8: the put of message %u at node %u has no answer", i, m->node);
	if (must_succeed && !(m->queue == JOB_QUEUE ? m->outputs_confirmed > 1 : m->acked))
		fail(r, "G8: message %u, put on q%u at node %u, makes no progress", i, m->queue,
			m->node);
	if (m->put != PUT_CONFIRMED)
		return;
	if (m->queue != JOB_QUEUE && !m->acked && !m->may_be_gone)
		fail(r, "G1: message %u of q%u was confirmed at node %u, and %s", i, m->queue,
			m->node, m->attempt == 0 ? "never delivered" : "never acked");
	if (m->queue == JOB_QUEUE && run_is_calm_since(r, m->put_ns) && m->terminals != 1)
		fail(r, "G7: job %u has %u terminal events", i, m->terminals);
}

/* Returns the number of bytes of queue traffic that the nodes have sent to each other. */
static uint64_t sent_bytes(struct run *r)
{
	uint64_t sum = 0;

	for (unsigned n = 0; n < r->nodes; n++)
		for (unsigned s = 0; s < sim_shards(r->sim, n); s++) {
			const struct rp_stream_counters *c =
				rp_streams_counters(rp_engine_streams(sim_engine(r->sim, n, s)));

			sum += c->link_sent_bytes + c->fallback_sent_bytes;
			if (c->violations + c->overflows > 0)
				fail(r, "node %u shard %u has reset a faulty stream", n, s);
		}
	return sum;
}

static void check_end(struct run *r)
{
	unsigned first = r->message_count;
	uint64_t bytes;
	char why[400];

	for (unsigned i = 0; i < REPLY_QUEUE * r->nodes; i++) {
		if (!clients_put(r, i / r->nodes, i % r->nodes))
			fail(r, "G8: node %u accepts no put after the faults", i % r->nodes);
	}
	run_for(r, 12 * SEC);
	for (unsigned i = 0; i < r->message_count; i++)
		check_message(r, i, i >= first);
	if (work_left(r) > 0)
		fail(r, "G8: the cluster keeps %" PRIu64 " messages, requests or transfers",
			work_left(r));
	for (unsigned n = 1; n < r->nodes; n++)
		if (!sim_stores_equal(r->sim, 0, n, why, sizeof(why)))
			fail(r, "stores differ: %s", why);
	bytes = sent_bytes(r);
	run_for(r, 4 * SEC);
	if (sent_bytes(r) != bytes)
		fail(r, "the nodes of an idle cluster exchange queue frames");
}

/* Returns the sum of the counter dispatchers_lost over all nodes except the node with id `except`.
 */
static uint64_t dispatchers_lost(struct run *r, uint64_t except)
{
	uint64_t sum = 0;

	for (unsigned n = 0; n < r->nodes; n++)
		for (unsigned s = 0; sim_node_id(n) != except && s < sim_shards(r->sim, n); s++)
			sum += totals_of(r, n, s).counters.dispatchers_lost;
	return sum;
}

/* Crashes the dispatcher of q0. The survivors must count the loss (G5). */
static void check_loss_is_counted(struct run *r)
{
	const struct rp_span name = {(const uint8_t *)"q0", 2};
	unsigned shard = rp_hash_pick(rp_queue_hash(name.data, name.length), sim_shards(r->sim, 0));
	uint64_t before;
	struct rp_queue_info info = {0};

	rp_queue_info(rp_engine_queues(sim_engine(r->sim, 0, shard)), name, &info);
	if (info.dispatcher == 0) {
		fail(r, "G8: node 0 knows no dispatcher of q0");
		return;
	}
	before = dispatchers_lost(r, info.dispatcher);
	r->calm_since_ns = RP_NEVER;
	faults_kill(r, (unsigned)(info.dispatcher - sim_node_id(0)));
	run_for(r, 5 * SEC);
	if (dispatchers_lost(r, info.dispatcher) == before)
		fail(r, "G5: no node has counted the loss of a dispatcher");
}

/* Runs the phases of a seed: joining, traffic with faults, recovery, and the final checks. */
static void drive(struct run *r, unsigned kinds)
{
	if (!sim_run_until(r->sim, sim_now(r->sim) + 30 * SEC, joined, r)) {
		fail(r, "the nodes did not join within 30 s");
		return;
	}
	run_for(r, SEC / 10);
	faults_watch_cluster(r);
	clients_start(r);
	faults_schedule(r, kinds);
	run_schedule(r, 0, ACTION_PRODUCE, 0);
	/* The last stop or fault has ended after this time. */
	run_for(r, FAULT_PERIOD_NS + 17 * SEC);
	r->faults_ended = true;
	faults_clear(r);
	if (!sim_run_until(r->sim, sim_now(r->sim) + 120 * SEC, joined, r)) {
		fail(r, "G8: the nodes did not join again within 120 s");
		return;
	}
	/* A job that a crash has lost ends only when its time to live has passed. */
	run_for(r, JOB_TTL_MS * RP_NS_PER_MS);
	await_quiet(r);
	check_end(r);
	check_loss_is_counted(r);
}

static bool run_seed(uint64_t seed, unsigned kinds, unsigned trace, bool chained, bool verbose)
{
	struct run *r = calloc(1, sizeof(*r));
	struct sim_options options = {
		.nodes = 3 + seed % 2,
		.shards = seed % 3 == 0 ? 4 : 1 + seed / 2 % 2,
		.mixed_shards = seed % 7 < 2,
		.shard_ring_slots = seed % 11 < 4 ? 4 : 0,
		.buffers = 4095,
		.seed = seed,
		.network = {.drop = 0.002,
			.reorder = 0.002,
			.reorder_ns = 50000,
			.delay_ns = 20000},
		.call_delay_ns = 200000,
		.unary_fallback = seed % 5 != 0,
		.message_bytes_max = 1 << 16,
		.verbose = verbose,
	};
	struct sim_hooks hooks = clients_hooks(r);
	unsigned harmless = faults_valid_kinds(kinds, false);
	const char *leak;
	bool ok;

	RP_ASSERT(r != NULL);
	options.links = options.shards == 4 ? 2 : 1;
	options.stacks = options.shards == 4 ? SIM_STACKS_RSS : SIM_STACKS_ONE;
	r->rand = (struct rp_rand){seed * 3 + 1};
	r->nodes = options.nodes;
	hooks.timer = on_timer;
	hooks.ready = faults_on_ready;
	hooks.stopped = faults_on_stopped;
	r->verbose = verbose;
	r->chained = chained;
	r->trace = trace;
	r->sim = sim_create(&options, &hooks);
	drive(r, seed / 2 % 4 == 0 && harmless ? harmless : kinds);
	r->verbose = false;
	leak = sim_destroy(r->sim);
	if (leak)
		fail(r, "%s", leak);
	ok = r->fault[0] == '\0';
	if (!ok)
		printf("FAILED seed %" PRIu64 ": %s\nreplay: sim_cluster --seed %" PRIu64
		       " --kinds 0x%x%s --verbose\n",
			seed, r->fault, seed, kinds, chained ? " --chained" : "");
	total_count += r->message_count;
	total_strict += r->strict_count;
	fflush(stdout);
	free(r);
	return ok;
}

int main(int argc, char **argv)
{
	uint64_t seed = 1, seeds = 1, failed = 0;
	unsigned kinds = faults_valid_kinds(UINT32_MAX, true);
	unsigned trace = UINT32_MAX;
	bool chained = false, verbose = false;

	for (int i = 1; i < argc; i++) {
		const char *v = i + 1 < argc ? argv[i + 1] : "";

		if (!strcmp(argv[i], "--verbose")) {
			verbose = true;
			continue;
		}
		if (!strcmp(argv[i], "--chained")) {
			chained = true;
			continue;
		}
		i++;
		if (!strcmp(argv[i - 1], "--seed"))
			seed = strtoull(v, NULL, 10);
		else if (!strcmp(argv[i - 1], "--seeds"))
			seeds = strtoull(v, NULL, 10);
		else if (!strcmp(argv[i - 1], "--trace"))
			trace = (unsigned)strtoul(v, NULL, 10);
		else if (!strcmp(argv[i - 1], "--kinds"))
			kinds = faults_valid_kinds((unsigned)strtoul(v, NULL, 0), true);
		else
			return fprintf(stderr, "unknown argument %s\n", argv[i - 1]), 2;
	}
	if (kinds == 0)
		return fprintf(stderr, "--kinds selects no valid kind of fault\n"), 2;
	setvbuf(stdout, NULL, _IOLBF, 0);
	rp_log_set_level(verbose ? RP_LOG_WARNING : RP_LOG_CRIT);
	sim_eal_start();
	for (uint64_t s = seed; s < seed + seeds; s++)
		failed += !run_seed(s, kinds, trace, chained, verbose);
	printf("%" PRIu64 " passed, %" PRIu64 " failed; %" PRIu64 " of %" PRIu64
	       " messages began without a failure\n",
		seeds - failed, failed, total_strict, total_count);
	return failed ? 1 : 0;
}
