/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Measures the CPU time that each shard spends on a message, for 1, 2 and 4 links between two
 * nodes.
 *
 *   sim_links [--size 64] [--messages 40000] [--runs 3]
 *
 * All shards run in one thread, so the result does not depend on the number of CPUs. The busiest
 * shard limits the throughput that the nodes could reach with one CPU for each shard.
 *
 * Node 0 puts messages on 64 queues that node 1 dispatches and consumes. The program prints a line
 * of JSON for each run and number of links. The program also checks that every message arrives once
 * and in order.
 */

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <rte_cycles.h>

#include <base/util/assert.h>
#include <base/util/log.h>

#include "sim.h"

#define QUEUES 64
#define SHARDS 4
#define WINDOW 512
#define TOKEN_ACK (1ull << 40)
#define TIMER_PUT (1ull << 41)
#define ACKS 65536

struct run {
	struct sim *sim;
	uint32_t size, count, next, done, open;
	uint32_t expected[QUEUES]; /* The next message number of each queue. */
	uint64_t cycles[2][SHARDS];
	/*
	 * Pending acks. A timer sends each ack, because a delivery hook must not call the queue
	 * proxy.
	 */
	struct {
		uint64_t idx;
		unsigned queue;
	} acks[ACKS];
	uint64_t ack_last;
	bool waiting;
	const char *fault;
	uint8_t *value;
};

static const uint8_t uuid[RP_UUID_BYTES] = "a consumer's one";

static void queue_name(unsigned queue, char out[16])
{
	snprintf(out, 16, "bench-%u", queue);
}

static void feed(struct run *r)
{
	while (!r->waiting && r->next < r->count && r->open < WINDOW) {
		uint32_t number = r->next / QUEUES;
		char queue[16];

		queue_name(r->next % QUEUES, queue);
		memcpy(r->value, &number, sizeof(number));
		if (sim_put(r->sim, 0, queue, "x", r->value, r->size, r->next) != 0) {
			r->waiting = true;
			sim_at(r->sim, sim_now(r->sim) + 10 * RP_NS_PER_US, TIMER_PUT);
			return;
		}
		r->next++;
		r->open++;
	}
}

static void on_answered(void *ctx, unsigned node, uint64_t token, const struct sim_result *a)
{
	struct run *r = ctx;

	if (a->status != RP_Q_OK)
		r->fault = sim_status_name(a->status);
	if (token & TOKEN_ACK)
		return;
	r->open--;
	r->done++;
	feed(r);
}

static void on_delivered(void *ctx, unsigned node, uint64_t consumer, const struct sim_delivery *d)
{
	struct run *r = ctx;
	uint32_t number;
	unsigned q = (unsigned)consumer - 1;

	if (d->value.length != r->size) {
		r->fault = "a message arrived with the wrong length";
		return;
	}
	memcpy(&number, d->value.data, sizeof(number));
	if (number != r->expected[q]++)
		r->fault = "a message arrived twice or out of order";
	r->acks[r->ack_last % ACKS].idx = d->message_id;
	r->acks[r->ack_last % ACKS].queue = q;
	sim_at(r->sim, sim_now(r->sim), r->ack_last++);
}

static void on_timer(void *ctx, uint64_t id)
{
	struct run *r = ctx;
	char queue[16];

	if (id == TIMER_PUT) {
		r->waiting = false;
		feed(r);
		return;
	}
	queue_name(r->acks[id % ACKS].queue, queue);
	if (sim_ack(r->sim, 1, queue, r->acks[id % ACKS].idx, uuid, TOKEN_ACK) != 0)
		sim_at(r->sim, sim_now(r->sim) + 10 * RP_NS_PER_US, id);
}

static bool joined(void *ctx)
{
	return sim_is_joined(((struct run *)ctx)->sim);
}

static bool finished(void *ctx)
{
	struct run *r = ctx;

	return (r->done == r->count && r->ack_last == r->count) || r->fault;
}

/*
 * Reads the cycle counters at the beginning of the measurement, or computes their differences at
 * the end.
 */
static void cycles_take(struct run *r, bool begin)
{
	for (unsigned n = 0; n < 2; n++)
		for (unsigned s = 0; s < SHARDS; s++) {
			uint64_t now = sim_cycles(r->sim, n, s);

			r->cycles[n][s] = begin ? now : now - r->cycles[n][s];
		}
}

static double ns_of(const struct run *r, uint64_t cycles)
{
	return (double)cycles * 1e9 / (double)rte_get_tsc_hz() / r->count;
}

static void print(const struct run *r, unsigned k)
{
	double all = 0, busiest = 0;

	printf("{\"k\": %u, \"size\": %u, \"shard_ns\": [", k, r->size);
	for (unsigned n = 0; n < 2; n++)
		for (unsigned s = 0; s < SHARDS; s++) {
			double ns = ns_of(r, r->cycles[n][s]);

			printf("%s%.0f", n + s ? ", " : "", ns);
			all += ns;
			busiest = RP_MAX(busiest, ns);
		}
	printf("], \"busiest_ns\": %.0f, \"all_ns\": %.0f}\n", busiest, all);
	fflush(stdout);
}

static void drive(struct run *r)
{
	if (!sim_run_until(r->sim, sim_now(r->sim) + 30 * RP_NS_PER_S, joined, r)) {
		r->fault = "the nodes did not join";
		return;
	}
	for (unsigned q = 0; q < QUEUES; q++) {
		char queue[16];

		queue_name(q, queue);
		RP_ASSERT(sim_consumer_open(r->sim, 1, queue, uuid, q + 1) == 0);
	}
	sim_run_until(r->sim, sim_now(r->sim) + RP_NS_PER_S, NULL, NULL);
	cycles_take(r, true);
	feed(r);
	if (!sim_run_until(r->sim, sim_now(r->sim) + 600 * RP_NS_PER_S, finished, r))
		r->fault = "the puts did not complete within 600 s";
	cycles_take(r, false);
	sim_run_until(r->sim, sim_now(r->sim) + RP_NS_PER_S, NULL, NULL);
	for (unsigned q = 0; q < QUEUES && !r->fault; q++)
		if (r->expected[q] != r->count / QUEUES)
			r->fault = "a message is missing";
}

static bool run_one(unsigned k, uint32_t size, uint32_t count, uint64_t seed)
{
	static struct run r;
	struct sim_options options = {
		.nodes = 2,
		.shards = SHARDS,
		.links = k,
		.count_cycles = true,
		.stacks = SIM_STACKS_RSS,
		.seed = seed,
		.network = {.delay_ns = 5000},
		.call_delay_ns = 200000,
		.message_bytes_max = 1 << 16,
		.buffers = 32767,
	};
	struct sim_hooks hooks = {
		.ctx = &r, .answered = on_answered, .delivered = on_delivered, .timer = on_timer};
	const char *leak;

	memset(&r, 0, sizeof(r));
	r.size = size;
	r.count = count / QUEUES * QUEUES;
	r.value = calloc(1, size);
	RP_ASSERT(r.value != NULL);
	r.sim = sim_create(&options, &hooks);
	drive(&r);
	if (!r.fault)
		print(&r, k);
	leak = sim_destroy(r.sim);
	free(r.value);
	if (r.fault || leak)
		fprintf(stderr, "k = %u, seed %" PRIu64 ": %s\n", k, seed,
			r.fault ? r.fault : leak);
	return !r.fault && !leak;
}

int main(int argc, char **argv)
{
	static const unsigned ks[] = {1, 2, 4};
	uint32_t size = 64, messages = 40000, runs = 3;
	bool good = true;

	for (int i = 1; i + 1 < argc; i += 2) {
		uint32_t n = (uint32_t)strtoul(argv[i + 1], NULL, 10);

		if (!strcmp(argv[i], "--size"))
			size = n;
		else if (!strcmp(argv[i], "--messages"))
			messages = n;
		else if (!strcmp(argv[i], "--runs"))
			runs = n;
		else
			return fprintf(stderr, "unknown argument %s\n", argv[i]), 2;
	}
	if (argc % 2 == 0 || size < 4 || size > 60000 || messages < QUEUES || runs == 0)
		return fprintf(stderr, "a value is missing or out of range\n"), 2;
	rp_log_set_level(RP_LOG_CRIT);
	sim_eal_start();
	for (uint32_t run = 0; run < runs; run++)
		for (size_t i = 0; i < RP_ARRAY_SIZE(ks); i++)
			good = run_one(ks[i], size, messages, run + 1) && good;
	return good ? 0 : 1;
}
