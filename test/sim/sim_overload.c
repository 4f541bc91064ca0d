/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Offers a narrow link more than it can carry, in simulated time. The link must stay useful, and
 * must refuse nothing that it could have carried. In every scene, a refused job or message never
 * reaches a worker, and each other job ends exactly once.
 *
 *   sim_overload SEEDS    also runs this many random scenes with resets and frozen nodes
 */

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <base/util/assert.h>
#include <base/util/log.h>

#include "sim.h"

#define MS RP_NS_PER_MS
#define SEC RP_NS_PER_S
#define LINK_BYTES_PER_S 1000000
#define LARGE_BYTES 100000
#define TICK_NS (20 * MS)
#define REQUESTERS 30
#define ITEMS_MAX 100000
#define WORKER 1
/* The token of a response. */
#define RESPONSE (ITEMS_MAX + 2)

/*
 * The traffic that fills the link, which always leads away from node 0. PUT_CHUNKS are the chunks
 * of one job, which its worker puts to a reply queue with a lifetime.
 */
enum traffic { JOBS, MESSAGES, DELIVERIES, RESPONSES, PUT_CHUNKS };

enum fault { NO_FAULT, FREEZE, RESET, RANDOM_FAULTS };

struct scene {
	const char *name;
	enum traffic traffic;
	uint32_t bytes;
	double load;	  /* The offered load, as a multiple of the link's capacity. */
	unsigned callers; /* The callers that submit one job after another. */
	unsigned burst;	  /* The number of submissions at the start. */
	uint64_t lifetime_ns;
	unsigned queues, slots, shards;
	bool uses_fallback, has_no_lifetime, has_bulk_neighbour;
	bool is_pinned; /* The requesters' node dispatches, although the worker is elsewhere. */
	enum fault fault;
	double useful_min; /* The share of the capacity that must succeed, or 0 for no refusal. */
};

struct item {
	struct sim_job job;
	uint64_t submitted_ns;
	unsigned deliveries;
	bool is_refused, has_ended;
};

static const char *const queue_names[] = {"q0", "q1", "q2", "q3", "q4", "q5", "q6", "q7"};
static const uint8_t zeros[LARGE_BYTES];
static const struct sim_job long_job = {.queue = "bulk", .key = "long", .ttl_ns = 100 * SEC};

static struct sim *sim;
static struct scene scene;
static struct item items[ITEMS_MAX];
static struct sim_inbox inboxes[REQUESTERS];
static struct {
	unsigned submitted, refused, ended, failed;
	unsigned useful;    /* The successes from `from_ns` to `until_ns`. */
	unsigned idle;	    /* The callers without a job. */
	unsigned bulk_open; /* The neighbour's puts without a result. */
	uint64_t from_ns, until_ns;
} tally;

static unsigned requester_node(void)
{
	return scene.traffic == RESPONSES;
}

static void run_for(uint64_t ns)
{
	sim_run_until(sim, sim_now(sim) + ns, NULL, NULL);
}

/* ---- The clients ---- */

static void count_success(void)
{
	tally.useful += sim_now(sim) >= tally.from_ns && sim_now(sim) < tally.until_ns;
}

static void end_item(struct item *item, bool is_success, bool is_refusal)
{
	RP_ASSERT(!item->has_ended);
	RP_ASSERT(!is_refusal || item->deliveries == 0);
	item->has_ended = true;
	item->is_refused = is_refusal;
	tally.ended++;
	tally.refused += is_refusal;
	tally.failed += !is_success;
	tally.idle++;
}

static void on_answered(void *ctx, unsigned node, uint64_t token, const struct sim_result *result)
{
	if (token == ITEMS_MAX + 1) {
		/* A message without a lifetime is never refused. */
		RP_ASSERT(result->status == RP_Q_OK);
		tally.bulk_open--;
	} else if (token == RESPONSE) {
		RP_ASSERT(result->status != RP_Q_LINK_FULL);
	} else if (token < ITEMS_MAX) {
		end_item(
			&items[token], result->status == RP_Q_OK, result->status == RP_Q_LINK_FULL);
	}
}

static void on_delivered(void *ctx, unsigned node, uint64_t consumer, const struct sim_delivery *d)
{
	const uint8_t uuid[RP_UUID_BYTES] = {(uint8_t)consumer};
	bool is_bulk = consumer == WORKER + scene.queues;
	const char *queue = is_bulk ? "bulk" : queue_names[consumer - WORKER];
	char key[16] = "";
	struct item *item;

	if (scene.traffic == PUT_CHUNKS)
		return;
	memcpy(key, d->key.data, RP_MIN(d->key.length, sizeof(key) - 1));
	if (d->job_id == 0) {
		sim_ack(sim, node, queue, d->message_id, uuid, ITEMS_MAX);
	} else {
		struct sim_response *response = sim_response_begin(d->message_id, 0);
		const struct rp_span body = {zeros, scene.traffic == RESPONSES ? scene.bytes : 2};

		sim_response_add(response, body, /* final= */ true, NULL);
		sim_respond(sim, node, queue, uuid, response, RESPONSE);
	}
	if (is_bulk)
		return;
	item = &items[strtoul(key, NULL, 10)];
	RP_ASSERT(!item->is_refused);
	item->deliveries++;
	if (d->job_id == 0 && sim_now(sim) - item->submitted_ns < scene.lifetime_ns)
		count_success();
}

static void on_chunk(void *ctx, struct sim_job *job, const struct sim_delivery *d)
{
	struct item *item = RP_CONTAINER_OF(job, struct item, job);
	bool is_success = d->code.length == 0;

	if (is_success && sim_now(sim) - item->submitted_ns < scene.lifetime_ns)
		count_success();
	end_item(item, is_success, rp_span_equal(d->code, rp_span_of("OVERLOADED")));
}

static void on_job_lost(void *ctx, struct sim_job *job, enum rp_qstatus status)
{
	end_item(RP_CONTAINER_OF(job, struct item, job), false, status == RP_Q_LINK_FULL);
}

static void submit(void)
{
	unsigned number = tally.submitted++;
	struct item *item = &items[number];

	RP_ASSERT(number < ITEMS_MAX);
	*item = (struct item){.submitted_ns = sim_now(sim),
		.job = {.queue = queue_names[rp_rand_below(sim_rand(sim), scene.queues)],
			.value = {zeros, scene.traffic == RESPONSES ? 2 : scene.bytes},
			.ttl_ns = scene.lifetime_ns}};
	snprintf(item->job.key, sizeof(item->job.key), "%u", number);
	if (scene.traffic == MESSAGES)
		sim_put(sim, 0, item->job.queue, item->job.key, zeros, scene.bytes, number);
	else if (scene.traffic == PUT_CHUNKS)
		sim_put(sim, 0, item->job.queue, long_job.key, zeros, scene.bytes, number);
	else
		sim_inbox_submit(&inboxes[number % REQUESTERS], &item->job);
}

/* ---- A scene ---- */

/* The node of a queue's first client becomes the dispatcher, and a pin keeps the queue there. */
static void start_clients(void)
{
	static char settings[32];
	unsigned worker_node = 1 - requester_node();

	snprintf(settings, sizeof(settings), ";prefetch=%u", scene.slots);
	for (unsigned i = 0; i <= scene.queues; i++) {
		const char *queue = i < scene.queues ? queue_names[i] : "bulk";
		const uint8_t uuid[RP_UUID_BYTES] = {(uint8_t)(WORKER + i)};
		const uint8_t anchor[RP_UUID_BYTES] = {0, (uint8_t)(1 + i)};

		if (scene.is_pinned && i < scene.queues) {
			sim_consumer_resume(
				sim, requester_node(), queue, anchor, 100 + i, 0, ";match=none");
			run_for(100 * MS);
		}
		sim_consumer_resume(sim, worker_node, queue, uuid, WORKER + i, 0, settings);
	}
	for (unsigned i = 0; i < REQUESTERS; i++) {
		inboxes[i] = (struct sim_inbox){0};
		rp_list_init(&inboxes[i].jobs);
		sim_inbox_connect(sim, requester_node(), &inboxes[i]);
	}
	run_for(SEC);
	if (scene.traffic == PUT_CHUNKS) {
		sim_put_job(sim, worker_node, &long_job, queue_names[0], ITEMS_MAX);
		run_for(SEC);
	}
}

static void start_cluster(uint64_t seed)
{
	static struct rp_queue_policy policy;
	const struct sim_hooks hooks = {.answered = on_answered,
		.delivered = on_delivered,
		.chunk = on_chunk,
		.job_lost = on_job_lost};
	const struct sim_options options = {.nodes = 2,
		.shards = scene.shards,
		.seed = seed,
		.network = {.delay_ns = 100 * RP_NS_PER_US},
		.call_delay_ns = 100 * RP_NS_PER_US,
		.grpc_fallback = true,
		/* The payload of a job also has the job's key. */
		.message_bytes_max = LARGE_BYTES + sizeof(long_job.key),
		.policies = &policy,
		.policy_count = 1};

	policy = (struct rp_queue_policy){.match = "q*"};
	if ((scene.traffic == MESSAGES || scene.traffic == PUT_CHUNKS) && !scene.has_no_lifetime)
		policy.ttl_ns = scene.lifetime_ns;
	sim = sim_create(&options, &hooks);
	if (scene.uses_fallback)
		sim_cut(sim, 0, 1, /* frames= */ true, /* calls= */ false);
	run_for(10 * SEC);
	start_clients();
	sim_set_rate(sim, 0, LINK_BYTES_PER_S);
}

static void strike(enum fault fault)
{
	if (fault == RANDOM_FAULTS)
		fault = FREEZE + rp_rand_below(sim_rand(sim), 2);
	if (fault == FREEZE)
		sim_freeze(sim, 1, sim_now(sim) + scene.lifetime_ns * 5 / 4);
	else if (fault == RESET)
		sim_reset_streams(sim, 0, 1);
}

/* Returns the bodies that the link carries in a second, beside the headers of all layers. */
static double capacity_per_s(void)
{
	return LINK_BYTES_PER_S * 0.95 / (scene.bytes + 150);
}

static void offer_load(void)
{
	double due = scene.burst;

	for (unsigned tick = 1; sim_now(sim) < tally.until_ns; tick++) {
		due += scene.load * capacity_per_s() * TICK_NS / SEC;
		for (; due >= 1; due--)
			submit();
		for (; scene.callers > 0 && tally.idle > 0; tally.idle--)
			submit();
		for (; scene.has_bulk_neighbour && tally.bulk_open < 20; tally.bulk_open++)
			sim_put(sim, 0, "bulk", "k", zeros, LARGE_BYTES, ITEMS_MAX + 1);
		if (tick == 200 || (scene.fault == RANDOM_FAULTS && tick % 170 == 0))
			strike(scene.fault);
		run_for(TICK_NS);
	}
}

/* Runs a scene, and returns the share of the link's capacity that has been useful. */
static double run_scene(struct scene wanted, uint64_t seed)
{
	uint64_t measured_ns = (wanted.bytes < LARGE_BYTES ? 6 : 15) * SEC;

	scene = wanted;
	scene.lifetime_ns = scene.lifetime_ns ?: 2 * SEC;
	scene.queues = scene.queues ?: 1;
	scene.slots = scene.slots ?: 16;
	scene.shards = scene.shards ?: 1;
	memset(&tally, 0, sizeof(tally));
	start_cluster(seed);
	tally.idle = scene.callers;
	tally.from_ns = sim_now(sim) + (scene.traffic == RESPONSES ? 12 : 6) * SEC;
	tally.until_ns = tally.from_ns + measured_ns;
	offer_load();
	sim_set_rate(sim, 0, 0);
	run_for(20 * SEC);
	RP_ASSERT(tally.ended == tally.submitted);
	RP_ASSERT(sim_destroy(sim) == NULL);
	return tally.useful / (capacity_per_s() * (double)measured_ns / SEC);
}

static const struct scene scenes[] = {
	{"large jobs", JOBS, LARGE_BYTES, 6, .useful_min = 0.9},
	{"short jobs in runs", JOBS, 1000, 6, .slots = 256, .useful_min = 0.9},
	{"sixty callers", JOBS, LARGE_BYTES, .callers = 60, .useful_min = 0.9},
	{"jobs that expire only after they were sent", JOBS, LARGE_BYTES, .callers = 22,
		.useful_min = 0.9},
	{"jobs for eight queues", JOBS, LARGE_BYTES, 6, .queues = 8, .useful_min = 0.9},
	{"two shards", JOBS, LARGE_BYTES, 6, .queues = 8, .shards = 2, .useful_min = 0.75},
	{"a lifetime shorter than the window", JOBS, LARGE_BYTES, 6, .lifetime_ns = SEC,
		.useful_min = 0.75},
	{"jobs on the fallback", JOBS, LARGE_BYTES, 6, .uses_fallback = true, .useful_min = 0.75},
	{"jobs beside bulk", JOBS, LARGE_BYTES, 6, .has_bulk_neighbour = true, .useful_min = 0.3},
	{"large messages", MESSAGES, LARGE_BYTES, 6, .useful_min = 0.9},
	{"small messages", MESSAGES, 1000, 6, .slots = 256, .useful_min = 0.9},
	{"deliveries", DELIVERIES, LARGE_BYTES, 6, .is_pinned = true, .useful_min = 0.6},
	{"small deliveries", DELIVERIES, 1000, 6, .slots = 4000, .is_pinned = true,
		.useful_min = 0.6},
	{"responses", RESPONSES, LARGE_BYTES, 6, .useful_min = 0.6},
	{"responses of many slots", RESPONSES, LARGE_BYTES, .callers = 60, .slots = 64,
		.useful_min = 0.6},
	{"responses to the dispatcher", RESPONSES, LARGE_BYTES, 6, .slots = 64, .is_pinned = true,
		.useful_min = 0.6},
	{"responses on two shards", RESPONSES, LARGE_BYTES, 6, .shards = 2, .useful_min = 0.6},

	{"a load below the capacity", JOBS, LARGE_BYTES, 0.8},
	{"short jobs below the capacity", JOBS, 1000, 0.8, .slots = 256},
	{"callers that keep the link busy", JOBS, LARGE_BYTES, .callers = 15},
	{"a burst", JOBS, LARGE_BYTES, .burst = 75, .lifetime_ns = 10 * SEC},
	{"a burst of messages", MESSAGES, 1000, .burst = 6500, .lifetime_ns = 10 * SEC},
	{"messages without a lifetime", MESSAGES, LARGE_BYTES, 2, .has_no_lifetime = true},
	{"chunks in puts", PUT_CHUNKS, LARGE_BYTES, .burst = 60},
	{"a pause", JOBS, LARGE_BYTES, 0.3, .fault = FREEZE},
	{"a reset in a burst", JOBS, LARGE_BYTES, .burst = 60, .lifetime_ns = 10 * SEC,
		.fault = RESET},
};

static bool passes(const struct scene *s)
{
	double useful = run_scene(*s, 1);
	bool is_right = useful >= s->useful_min;

	if (s->useful_min == 0)
		is_right = tally.refused == 0 && (tally.failed == 0 || s->fault == FREEZE);
	printf("%s %s: %.2f of the capacity was useful; of %u, %u failed and %u were refused\n",
		is_right ? "ok  " : "FAIL", s->name, useful, tally.submitted, tally.failed,
		tally.refused);
	return is_right;
}

static void run_random_scene(uint64_t seed)
{
	struct rp_rand rand = {seed};
	struct scene s = {.bytes = LARGE_BYTES, .fault = RANDOM_FAULTS};

	s.traffic = (enum traffic)rp_rand_below(&rand, RESPONSES + 1);
	s.load = 1 + (double)rp_rand_below(&rand, 6);
	s.lifetime_ns = (500 + rp_rand_below(&rand, 1500)) * MS;
	s.queues = 1 + (unsigned)rp_rand_below(&rand, RP_ARRAY_SIZE(queue_names));
	s.shards = 1 + (unsigned)rp_rand_below(&rand, 2);
	s.uses_fallback = rp_rand_below(&rand, 4) == 0;
	s.is_pinned = s.traffic == DELIVERIES;
	printf("seed %ju\n", (uintmax_t)seed);
	run_scene(s, seed);
}

int main(int argc, char **argv)
{
	uint64_t seeds = argc > 1 ? strtoull(argv[1], NULL, 10) : 0;
	unsigned failures = 0;

	setvbuf(stdout, NULL, _IOLBF, 0);
	rp_log_set_level(RP_LOG_CRIT);
	sim_eal_start();
	for (size_t i = 0; i < RP_ARRAY_SIZE(scenes); i++)
		failures += !passes(&scenes[i]);
	for (uint64_t seed = 1; seed <= seeds; seed++)
		run_random_scene(seed);
	return failures > 0;
}
