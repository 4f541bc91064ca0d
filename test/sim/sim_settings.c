/* SPDX-License-Identifier: Apache-2.0 */

/* Checks, in simulated time, how long a cluster keeps the settings of a disconnected consumer. */

#include <stdio.h>
#include <string.h>

#include <base/util/assert.h>
#include <model/key.h>

#include "sim.h"

#define NODES 3
#define SEC RP_NS_PER_S

static struct sim *sim;

static void run_for(uint64_t ns)
{
	sim_run_until(sim, sim_now(sim) + ns, NULL, NULL);
}

static bool is_joined(void *ctx)
{
	return sim_is_joined(sim);
}

static struct rp_span key_of(const uint8_t uuid[RP_UUID_BYTES])
{
	static uint8_t key[RP_REGISTRY_KEY_BYTES_MAX];
	struct rp_span queue = {(const uint8_t *)"jobs", 4};

	return (struct rp_span){key, (size_t)rp_route_key_consumer(queue, uuid, key, sizeof(key))};
}

static void put_settings(unsigned node, const uint8_t uuid[RP_UUID_BYTES])
{
	static const char settings[] = ";prefetch=7";
	struct rp_repl_now now = {
		.ns = sim_now(sim), .wall_us = 1800000000000000ull + sim_now(sim) / 1000};
	struct rp_span key = key_of(uuid), value = {(const uint8_t *)settings, strlen(settings)};
	struct rp_route_key parsed;
	const char *message;

	rp_route_key_parse(&parsed, key.data, key.length);
	RP_ASSERT(rp_broker_record_write(
			  sim_broker(sim, node), &parsed, value, 0, false, 1, &message, now) == 0);
	run_for(SEC);
}

static bool has_settings(unsigned node, const uint8_t uuid[RP_UUID_BYTES])
{
	struct rp_consumer_record r;
	struct rp_kv_record stored;

	if (!rp_kv_record_get(rp_broker_kv(sim_broker(sim, node)), key_of(uuid), &stored))
		return false;
	rp_route_consumer_parse(&r, stored.value.data, stored.value.length);
	return r.prefetch == 7;
}

static void set_cut_off(unsigned node, bool cut)
{
	for (unsigned other = 0; other < NODES; other++) {
		if (other == node)
			continue;
		sim_cut(sim, node, other, cut, cut);
		sim_cut(sim, other, node, cut, cut);
	}
}

int main(void)
{
	const struct sim_options options = {.nodes = NODES,
		.shards = 1,
		.seed = 1,
		.call_delay_ns = 100 * RP_NS_PER_US,
		.message_bytes_max = 65536,
		.buffers = 2047};
	const uint8_t stays_away[RP_UUID_BYTES] = {1}, returns[RP_UUID_BYTES] = {2};

	sim_eal_start();
	sim = sim_create(&options, &(struct sim_hooks){0});
	RP_ASSERT(sim_run_until(sim, sim_now(sim) + 60 * SEC, is_joined, NULL));
	put_settings(0, stays_away);
	put_settings(0, returns);
	RP_ASSERT(sim_consumer_open(sim, 0, "jobs", stays_away, 1) == 0);
	RP_ASSERT(sim_consumer_open(sim, 0, "jobs", returns, 2) == 0);
	run_for(100 * SEC);
	sim_consumer_close(sim, 0, 1);
	sim_consumer_close(sim, 0, 2);
	run_for(10 * SEC);

	/* The settings outlive the node that hosted the consumers. */
	sim_crash(sim, 0);
	run_for(590 * SEC);
	for (unsigned node = 1; node < NODES; node++)
		RP_ASSERT(has_settings(node, stays_away) && has_settings(node, returns));

	/* Node 1 expires both records, unaware that one consumer has reconnected at node 2. */
	set_cut_off(2, true);
	RP_ASSERT(sim_consumer_open(sim, 2, "jobs", returns, 3) == 0);
	run_for(90 * SEC);
	RP_ASSERT(!has_settings(1, returns));
	set_cut_off(2, false);
	run_for(60 * SEC);
	for (unsigned node = 1; node < NODES; node++)
		RP_ASSERT(!has_settings(node, stays_away) && has_settings(node, returns));
	RP_ASSERT(sim_destroy(sim) == NULL);
	return 0;
}
