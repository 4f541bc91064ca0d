/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Tests the failover of links between the paths of two nodes that have two ports each, and from a
 * single lossy path to the gRPC fallback.
 *
 *   sim_paths [SEEDS]
 *
 * In every scenario, node 0 keeps putting messages on queues that node 1 consumes. Each message
 * must arrive once, intact and in order. The gRPC fallback must carry nothing while a path works.
 */

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <base/util/assert.h>
#include <base/util/log.h>

#include "sim.h"

#define QUEUES 8
#define PUT_INTERVAL_NS (5 * RP_NS_PER_MS)
#define SPARSE_INTERVAL_NS (50 * RP_NS_PER_MS)
#define TOKEN_ACK (1ull << 40)
#define TIMER_PUT UINT64_MAX
#define VALUE_WORDS 500
#define ACKS 16384
/*
 * A monitor samples 32 packets in a second, so the time to detect a loss of 5 % is random. The
 * median is 3.5 s, and one run in 300 takes more than 10 s.
 */
#define LIGHT_LOSS_MEAN_MS 4500
#define LIGHT_LOSS_MAX_MS 20000

#define CHECK(condition) check(condition, #condition, __LINE__)

static const uint8_t uuid[RP_UUID_BYTES] = "a consumer's one";

static struct {
	struct sim *sim;
	const char *scenario;
	uint64_t seed;
	bool putting;
	uint64_t put_interval_ns;
	uint32_t put, confirmed, expected[QUEUES];
	/* A timer sends each ack, because a delivery hook must not call the queue proxy. */
	struct {
		uint64_t id;
		unsigned queue;
	} acks[ACKS];
	uint64_t delivered;
} run;

static void check(bool good, const char *condition, int line)
{
	if (good)
		return;
	fprintf(stderr, "%s, seed %" PRIu64 ", at %.3f s: line %d: %s\n", run.scenario, run.seed,
		(double)sim_now(run.sim) / 1e9, line, condition);
	exit(1);
}

static const char *queue_name(unsigned queue)
{
	static char name[16];

	snprintf(name, sizeof(name), "queue-%u", queue);
	return name;
}

static void fill_value(uint32_t value[VALUE_WORDS], uint32_t number)
{
	for (uint32_t i = 0; i < VALUE_WORDS; i++)
		value[i] = number + i * 0x9e3779b9u;
}

static void on_answered(void *ctx, unsigned node, uint64_t token, const struct sim_result *a)
{
	CHECK(a->status == RP_Q_OK);
	run.confirmed += token != TOKEN_ACK;
}

static void on_delivered(void *ctx, unsigned node, uint64_t consumer, const struct sim_delivery *d)
{
	uint32_t value[VALUE_WORDS];

	fill_value(value, run.expected[consumer - 1]++);
	CHECK(d->value.length == sizeof(value) && memcmp(d->value.data, value, sizeof(value)) == 0);
	run.acks[run.delivered % ACKS].id = d->message_id;
	run.acks[run.delivered % ACKS].queue = (unsigned)consumer - 1;
	sim_at(run.sim, 0, run.delivered++);
}

static void on_timer(void *ctx, uint64_t id)
{
	uint32_t value[VALUE_WORDS];

	if (id != TIMER_PUT) {
		if (sim_ack(run.sim, 1, queue_name(run.acks[id % ACKS].queue),
			    run.acks[id % ACKS].id, uuid, TOKEN_ACK) != 0)
			sim_at(run.sim, sim_now(run.sim) + RP_NS_PER_MS, id);
	} else if (run.putting) {
		fill_value(value, run.put / QUEUES);
		run.put += sim_put(run.sim, 0, queue_name(run.put % QUEUES), "x", value,
				   sizeof(value), run.put) == 0;
		sim_at(run.sim, sim_now(run.sim) + run.put_interval_ns, TIMER_PUT);
	}
}

/* ---- observations ---- */

static struct rp_links *lead_of(unsigned node)
{
	return rp_datapath_links(sim_datapath(run.sim, node, sim_shards(run.sim, node) > 1));
}

static struct rp_link_info bundle_of(unsigned node)
{
	struct rp_link_info info = {0};

	rp_links_info(lead_of(node), sim_node_id(1 - node), &info);
	return info;
}

/* Returns true if both nodes report that the bundle is up on a path. */
static bool uses(unsigned path)
{
	return bundle_of(0).paths[path].active && bundle_of(1).paths[path].active;
}

static bool is_in_state(unsigned path, enum rp_link_path_state state)
{
	return bundle_of(0).paths[path].state == state && bundle_of(1).paths[path].state == state;
}

/* Sums the counters that the scenarios check over all shards of both nodes. */
static struct rp_deliver_counters streams(void)
{
	struct rp_deliver_counters sum = {0};

	for (unsigned node = 0; node < 2; node++) {
		for (unsigned s = 0; s < sim_shards(run.sim, node); s++) {
			const struct rp_deliver_counters *c = rp_deliver_counters(
				rp_datapath_streams(sim_datapath(run.sim, node, s)));

			sum.fallback_sent_bytes += c->fallback_sent_bytes;
			sum.fallbacks += c->fallbacks;
			sum.resets += c->resets;
			sum.violations += c->violations;
		}
	}
	return sum;
}

static void run_ms(uint64_t ms)
{
	sim_run_until(run.sim, sim_now(run.sim) + ms * RP_NS_PER_MS, NULL, NULL);
}

static bool moves_within(unsigned path, unsigned ms)
{
	for (unsigned waited = 0; waited < ms && !uses(path); waited += 10)
		run_ms(10);
	return uses(path);
}

/* Makes a switch lose a fraction of the frames in both directions. */
static void switch_loses(unsigned port, double fraction)
{
	sim_port_loss(run.sim, 1, port, fraction, fraction);
}

/* ---- the frame of a scenario ---- */

static void create(const char *scenario, struct sim_options options)
{
	static const struct sim_hooks hooks = {
		.answered = on_answered, .delivered = on_delivered, .timer = on_timer};
	uint64_t seed = run.seed;

	memset(&run, 0, sizeof(run));
	run.scenario = scenario;
	run.put_interval_ns = PUT_INTERVAL_NS;
	options.seed = run.seed = seed;
	options.nodes = options.ports = 2;
	options.shards = options.shards ? options.shards : 1 + seed % 3;
	options.links_auto = options.grpc_fallback = true;
	options.stacks = seed % 2 ? SIM_STACKS_RSS : SIM_STACKS_REDIRECT;
	options.network.delay_ns = 50000;
	options.call_delay_ns = 200000;
	options.message_bytes_max = 1 << 16;
	run.sim = sim_create(&options, &hooks);
}

static void start_traffic(void)
{
	run_ms(3000);
	CHECK(sim_is_joined(run.sim));
	for (unsigned q = 0; q < QUEUES; q++)
		CHECK(sim_consumer_open(run.sim, 1, queue_name(q), uuid, q + 1) == 0);
	run_ms(1000);
	run.putting = true;
	sim_at(run.sim, 0, TIMER_PUT);
	run_ms(500 + rp_rand_below(sim_rand(run.sim), 500));
}

static void begin(const char *scenario, struct sim_options options)
{
	create(scenario, options);
	start_traffic();
	CHECK(uses(0) && is_in_state(0, RP_LINK_PATH_UP) && is_in_state(1, RP_LINK_PATH_UP));
}

static void end(bool fallback_used)
{
	run.putting = false;
	run_ms(3000);
	CHECK(run.confirmed == run.put && run.delivered == run.put);
	CHECK((streams().fallback_sent_bytes > 0) == fallback_used);
	CHECK((streams().fallbacks > 0) == fallback_used);
	CHECK(streams().violations == 0);
	RP_ASSERT(sim_destroy(run.sim) == NULL);
}

/* ---- scenarios ---- */

/* The return to a recovered path waits for the recovery time, and resets no stream. */
static void path_dies_and_recovers(const char *scenario, struct sim_options options)
{
	uint64_t resets;

	begin(scenario, options);
	CHECK(bundle_of(0).path_count == 2);
	CHECK(bundle_of(1).per_peer == RP_MIN(sim_shards(run.sim, 0), sim_shards(run.sim, 1)));
	sim_port_loss(run.sim, options.single_port == 2 ? 0 : 1, 0, 1, 1);
	CHECK(moves_within(1, 1600));
	run_ms(3000);
	CHECK(is_in_state(0, RP_LINK_PATH_DOWN));
	resets = streams().resets;
	sim_port_loss(run.sim, options.single_port == 2 ? 0 : 1, 0, 0, 0);
	CHECK(!moves_within(0, 9000) && is_in_state(0, RP_LINK_PATH_RECOVERING));
	CHECK(moves_within(0, 5000));
	run_ms(1000);
	CHECK(streams().resets == resets);
	CHECK(bundle_of(0).downs == 2 && bundle_of(1).downs == 2 && bundle_of(1).flaps == 0);
	end(false);
}

/*
 * The bundle leaves a path that loses frames in either direction within `limit_ms`, and stays away.
 * Returns the time until the move, in milliseconds.
 */
static uint64_t path_loses(const char *scenario, double sent, double received, unsigned limit_ms)
{
	uint64_t start_ns, took_ms;

	begin(scenario, (struct sim_options){0});
	sim_port_loss(run.sim, 1, 0, sent, received);
	start_ns = sim_now(run.sim);
	CHECK(moves_within(1, limit_ms));
	took_ms = (sim_now(run.sim) - start_ns) / RP_NS_PER_MS;
	CHECK(!moves_within(0, 30000));
	switch_loses(0, 0);
	CHECK(moves_within(0, 60000));
	end(false);
	return took_ms;
}

static void standby_fails(void)
{
	begin(__func__, (struct sim_options){0});
	switch_loses(1, 0.1);
	run_ms(10000);
	CHECK(is_in_state(1, RP_LINK_PATH_LOSSY));
	CHECK(bundle_of(1).paths[1].loss_percent >= 3 && bundle_of(1).paths[1].loss_percent <= 20);
	switch_loses(1, 1);
	run_ms(3000);
	CHECK(is_in_state(1, RP_LINK_PATH_DOWN) && bundle_of(0).downs == 0);
	end(false);
}

/* A lossy path is still better than the fallback. */
static void only_a_lossy_path_is_left(void)
{
	uint64_t start_ns, failed_dials;

	begin(__func__, (struct sim_options){0});
	switch_loses(1, 0.05);
	run_ms(10000);
	switch_loses(0, 1);
	start_ns = sim_now(run.sim);
	CHECK(moves_within(1, 10000));
	/* A dial that loses a SYN fails, which costs up to a second. */
	failed_dials = rp_links_counters(lead_of(0))->incomplete;
	CHECK(sim_now(run.sim) - start_ns <= (2 + failed_dials) * RP_NS_PER_S);
	end(false);
}

static void first_path_is_dead_at_the_start(void)
{
	create(__func__, (struct sim_options){0});
	switch_loses(0, 1);
	start_traffic();
	CHECK(uses(1) && is_in_state(0, RP_LINK_PATH_DOWN));
	switch_loses(0, 0);
	CHECK(moves_within(0, 5000));
	end(false);
}

static void both_paths_die(void)
{
	begin(__func__, (struct sim_options){0});
	switch_loses(0, 1);
	switch_loses(1, 1);
	run_ms(5000);
	CHECK(is_in_state(0, RP_LINK_PATH_DOWN) && is_in_state(1, RP_LINK_PATH_DOWN));
	switch_loses(1, 0);
	CHECK(moves_within(1, 5000));
	end(true);
}

/* Each fault doubles the recovery time, so a path that works for 15 s at a time is left alone. */
static void path_flaps(void)
{
	begin(__func__, (struct sim_options){0});
	for (unsigned i = 0; i < 5; i++) {
		switch_loses(0, 1);
		run_ms(2500);
		switch_loses(0, 0);
		run_ms(15000);
	}
	CHECK(uses(1) && bundle_of(0).downs == 3);
	end(false);
}

/* A slow node delays the tests on all paths, which is no reason to move. */
static void node_pauses(void)
{
	begin(__func__, (struct sim_options){0});
	for (unsigned i = 0; i < 6; i++) {
		sim_freeze(run.sim, i % 2, sim_now(run.sim) + (200 + 200 * i) * RP_NS_PER_MS);
		run_ms(4000);
	}
	CHECK(bundle_of(0).downs == 0 && is_in_state(0, RP_LINK_PATH_UP));
	end(false);
}

/* A bundle that fails for a reason that the monitors do not see also avoids the fallback. */
static void bundle_is_reset(void)
{
	begin(__func__, (struct sim_options){0});
	sim_reset_links(run.sim, run.seed % 2, 1 - run.seed % 2);
	CHECK(moves_within(1, 100));
	end(false);
}

/* The bundle leaves a port that damages bytes, and the receiver names that port. */
static void port_damages_bytes(unsigned sender)
{
	begin(__func__, (struct sim_options){0});
	sim_port_damage(run.sim, sender, 0, 0.05);
	CHECK(moves_within(1, 5000));
	CHECK(bundle_of(1 - sender).damages > 0 && bundle_of(sender).damages == 0);
	CHECK(bundle_of(1 - sender).last_damage.port == 0);
	CHECK(bundle_of(1 - sender).last_damage.peer_port == 0);
	run_ms(15000);
	end(false);
}

static void all_ports_damage_bytes(unsigned sender, double fraction)
{
	begin(__func__, (struct sim_options){0});
	sim_port_damage(run.sim, sender, 0, fraction);
	sim_port_damage(run.sim, sender, 1, fraction);
	run_ms(20000);
	CHECK(bundle_of(0).downs <= 12);
	end(true);
}

static void begin_with_one_path(const char *scenario)
{
	create(scenario, (struct sim_options){.single_port = 3});
	start_traffic();
	CHECK(uses(0) && bundle_of(0).path_count == 1);
}

static bool is_held_within(unsigned ms)
{
	for (unsigned waited = 0; waited < ms && bundle_of(0).held_until_ns == 0; waited += 10)
		run_ms(10);
	return bundle_of(0).held_until_ns != 0;
}

/* Either node finds the loss. The bundle stays away until the path is clean. */
static void only_path_is_very_lossy(double sent, double received)
{
	begin_with_one_path(__func__);
	run.put_interval_ns = SPARSE_INTERVAL_NS;
	sim_port_loss(run.sim, 1, 0, sent, received);
	CHECK(is_held_within(30000));
	CHECK(!moves_within(0, 90000));
	switch_loses(0, 0);
	CHECK(moves_within(0, 50000));
	run_ms(10000);
	CHECK(bundle_of(0).loss_percent == 0 && bundle_of(1).loss_percent == 0);
	end(true);
}

static void only_path_is_slightly_lossy(void)
{
	begin_with_one_path(__func__);
	run.put_interval_ns = SPARSE_INTERVAL_NS;
	switch_loses(0, 0.05);
	run_ms(300000);
	CHECK(bundle_of(0).downs == 0 && is_in_state(0, RP_LINK_PATH_LOSSY));
	CHECK(bundle_of(0).loss_percent >= 2 && bundle_of(0).loss_percent <= 8);
	end(false);
}

static void only_path_reorders(void)
{
	begin_with_one_path(__func__);
	run.put_interval_ns = SPARSE_INTERVAL_NS;
	sim_network(
		run.sim, &(struct rp_impair_spec){.reorder = 0.3, .reorder_ns = 5 * RP_NS_PER_MS});
	run_ms(60000);
	CHECK(bundle_of(0).downs == 0 && is_in_state(0, RP_LINK_PATH_UP));
	end(false);
}

static void set_fallback_lossy(bool is_lossy)
{
	for (unsigned node = 0; node < 2; node++) {
		sim_queue_proxy_wake(run.sim, node);
		rp_queue_proxy_set_fallback_lossy(
			sim_queue_proxy(run.sim, node), sim_node_id(1 - node), is_lossy);
	}
}

static void fallback_is_no_better(void)
{
	begin_with_one_path(__func__);
	run.put_interval_ns = SPARSE_INTERVAL_NS;
	set_fallback_lossy(true);
	switch_loses(0, 0.18);
	CHECK(!is_held_within(30000));
	set_fallback_lossy(false);
	CHECK(is_held_within(30000));
	run_ms(2000);
	set_fallback_lossy(true);
	CHECK(moves_within(0, 10000));
	switch_loses(0, 0);
	end(true);
}

/* A path that fails every few seconds is not tried again, however long it does so. */
static void only_path_keeps_flapping(void)
{
	begin_with_one_path(__func__);
	run.put_interval_ns = SPARSE_INTERVAL_NS;
	for (unsigned i = 0; i < 20; i++) {
		switch_loses(0, 1);
		run_ms(4000);
		switch_loses(0, 0);
		run_ms(3000);
	}
	CHECK(bundle_of(0).downs == 3 && moves_within(0, 10000));
	end(true);
}

static void both_paths_are_very_lossy(void)
{
	begin(__func__, (struct sim_options){0});
	run.put_interval_ns = SPARSE_INTERVAL_NS;
	switch_loses(0, 0.3);
	switch_loses(1, 0.3);
	CHECK(is_held_within(60000));
	switch_loses(1, 0);
	CHECK(moves_within(1, 90000));
	end(true);
}

static void switches_fail_at_random(void)
{
	static const double fractions[] = {1, 1, 0.5, 0.2, 0.03};

	begin(__func__, (struct sim_options){0});
	for (unsigned i = 0; i < 12; i++) {
		struct rp_rand *rand = sim_rand(run.sim);
		unsigned port = (unsigned)rp_rand_below(rand, 2);

		switch_loses(port, fractions[rp_rand_below(rand, RP_ARRAY_SIZE(fractions))]);
		run_ms(200 + rp_rand_below(rand, 6000));
		switch_loses(port, 0);
		run_ms(2000 + rp_rand_below(rand, 2000));
	}
	end(false);
}

int main(int argc, char **argv)
{
	uint64_t seeds = argc > 1 ? strtoull(argv[1], NULL, 10) : 1;
	uint64_t light_ms = 0;

	rp_log_set_level(RP_LOG_CRIT);
	sim_eal_start();
	for (run.seed = 1; run.seed <= seeds; run.seed++) {
		path_dies_and_recovers("two subnets", (struct sim_options){0});
		path_dies_and_recovers(
			"one subnet, different shards", (struct sim_options){.one_subnet = true,
								.shards = 3 + run.seed % 2,
								.mixed_shards = true});
		path_dies_and_recovers("the dialer has one port",
			(struct sim_options){.one_subnet = true, .single_port = 1});
		path_dies_and_recovers("the acceptor has one port",
			(struct sim_options){.one_subnet = true, .single_port = 2});
		light_ms += path_loses("loss towards the dialer", 0.05, 0, LIGHT_LOSS_MAX_MS);
		light_ms += path_loses("loss towards the acceptor", 0, 0.05, LIGHT_LOSS_MAX_MS);
		path_loses("heavy loss", 0.4, 0.4, 5000);
		path_loses("one direction is dead", 1, 0, 2000);
		standby_fails();
		only_a_lossy_path_is_left();
		first_path_is_dead_at_the_start();
		both_paths_die();
		path_flaps();
		node_pauses();
		bundle_is_reset();
		for (unsigned sender = 0; sender < 2; sender++) {
			port_damages_bytes(sender);
			all_ports_damage_bytes(sender, 0.02);
			all_ports_damage_bytes(sender, 0.3);
		}
		only_path_is_very_lossy(0.3, 0.3);
		only_path_is_very_lossy(0.18, 0.18);
		only_path_is_very_lossy(0.3, 0);
		only_path_is_very_lossy(0, 0.3);
		only_path_is_slightly_lossy();
		only_path_reorders();
		fallback_is_no_better();
		only_path_keeps_flapping();
		both_paths_are_very_lossy();
		switches_fail_at_random();
	}
	/* In this run, the dialer starts a hold-down while the acceptor waits for a bundle. */
	run.seed = 69;
	all_ports_damage_bytes(1, 0.02);
	/* The mean has room for one unlucky run, which matters with few seeds. */
	RP_ASSERT(light_ms <= (2 * seeds - 1) * LIGHT_LOSS_MEAN_MS + LIGHT_LOSS_MAX_MS);
	return 0;
}
