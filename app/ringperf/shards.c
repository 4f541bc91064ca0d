/* SPDX-License-Identifier: Apache-2.0 */

/* Chooses the names of queues, and reads the shards' metrics with Admin.Stats. See shards.h. */

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <rte_cycles.h>

#include <base/loop/loop.h>
#include <model/name_hash.h>
#include <ringpost/v1/admin.pb-c.h>

#include "shards.h"

#define NO_NUMBER UINT32_MAX
/** The IPv4 and TCP headers of a link's packet, with timestamps. */
#define TCP_HEADERS_BYTES 52

uint32_t *perf_shards_cover(const char *prefix, uint32_t count)
{
	uint32_t *numbers = malloc(count * sizeof(*numbers));
	uint32_t missing = count;

	if (!numbers)
		return NULL;
	for (uint32_t i = 0; i < count; i++)
		numbers[i] = NO_NUMBER;
	for (uint32_t number = 0; missing > 0; number++) {
		char name[PERF_QUEUE_NAME_BYTES];
		uint32_t range;

		/*
		 * The number must fit even behind a prefix that the node will refuse as too long.
		 */
		snprintf(name, sizeof(name), "%.256s-%u", prefix, number);
		range = rp_hash_pick(rp_queue_hash(name, strlen(name)), count);
		if (numbers[range] == NO_NUMBER) {
			numbers[range] = number;
			missing--;
		}
	}
	return numbers;
}

/* ---- Reading the counters ---- */

static bool is_metric(const Ringpost__V1__Metric *sample, const char *name)
{
	return strcmp(sample->name, name) == 0;
}

/* The API gives times in nanoseconds. */
static void add_shard_sample(struct perf_shards *s, unsigned shard, const Ringpost__V1__Metric *m)
{
	s->count = RP_MAX(s->count, shard + 1);
	if (is_metric(m, "ringpost_queue_enqueued") ||
		is_metric(m, "ringpost_queue_puts_forwarded"))
		s->messages[shard] += m->value;
	else if (is_metric(m, "ringpost_shard_busy_seconds"))
		s->busy_ns[shard] += m->value;
}

static void add_port_sample(struct perf_wire_port *port, const Ringpost__V1__Metric *m)
{
	if (is_metric(m, "ringpost_port_rx_bytes"))
		port->bytes[PERF_RX] += m->value;
	else if (is_metric(m, "ringpost_port_tx_bytes"))
		port->bytes[PERF_TX] += m->value;
	else if (is_metric(m, "ringpost_port_rx_packets"))
		port->frames[PERF_RX] += m->value;
	else if (is_metric(m, "ringpost_port_tx_packets"))
		port->frames[PERF_TX] += m->value;
	else if (is_metric(m, "ringpost_port_speed_bytes"))
		port->line_gbit_s = 8e-9 * (double)m->value;
}

/* Takes the size of each port's frames from the links that use the port. */
static bool read_mtus(struct perf_admin *admin, uint64_t node, struct perf_wire *wire)
{
	Ringpost__V1__ConnectionsRequest request = RINGPOST__V1__CONNECTIONS_REQUEST__INIT;
	Ringpost__V1__ConnectionsReply *reply =
		perf_admin_call(admin, node, PERF_ADMIN_PATH("Connections"), &request.base,
			&ringpost__v1__connections_reply__descriptor);

	for (unsigned i = 0; i < PERF_PORTS_MAX; i++)
		wire->ports[i].mtu = perf_defaults.mtu;
	for (size_t i = 0; reply && i < reply->n_connections; i++) {
		const Ringpost__V1__Connection *c = reply->connections[i];

		if (c->port < PERF_PORTS_MAX && strcmp(c->state, "ESTABLISHED") == 0)
			wire->ports[c->port].mtu = c->mss + TCP_HEADERS_BYTES;
	}
	return perf_admin_free(reply);
}

bool perf_shards_read(struct perf_admin *admin, uint64_t node, struct perf_shards *shards)
{
	Ringpost__V1__StatsRequest request = RINGPOST__V1__STATS_REQUEST__INIT;
	Ringpost__V1__StatsReply *reply = perf_admin_call(admin, node, PERF_ADMIN_PATH("Stats"),
		&request.base, &ringpost__v1__stats_reply__descriptor);

	*shards = (struct perf_shards){.time_ns = rp_loop_clock_ns(), .time_cycles = rte_rdtsc()};
	shards->wire.time_ns = shards->time_ns;
	for (size_t i = 0; reply && i < reply->n_metrics; i++) {
		const Ringpost__V1__Metric *m = reply->metrics[i];
		unsigned long index =
			strtoul(m->labels + strcspn(m->labels, "0123456789"), NULL, 10);

		if (strncmp(m->labels, "shard=", strlen("shard=")) == 0 && index < RP_SHARDS_MAX)
			add_shard_sample(shards, (unsigned)index, m);
		else if (strncmp(m->labels, "port=", strlen("port=")) == 0 &&
			 index < PERF_PORTS_MAX)
			add_port_sample(&shards->wire.ports[index], m);
	}
	return perf_admin_free(reply) && read_mtus(admin, node, &shards->wire);
}

/* ---- The figures of a run ---- */

void perf_shards_subtract(struct perf_shards *shards, const struct perf_shards *earlier)
{
	shards->time_ns -= earlier->time_ns;
	shards->time_cycles -= earlier->time_cycles;
	perf_wire_subtract(&shards->wire, &earlier->wire);
	for (unsigned i = 0; i < shards->count; i++) {
		shards->messages[i] -= earlier->messages[i];
		shards->busy_ns[i] -= earlier->busy_ns[i];
	}
}

double perf_shards_share(const struct perf_shards *growth, unsigned shard)
{
	uint64_t total = 0;

	for (unsigned i = 0; i < growth->count; i++)
		total += growth->messages[i];
	return (double)growth->messages[shard] / (double)RP_MAX(total, 1u);
}

double perf_shards_work_share(const struct perf_shards *growth, unsigned shard)
{
	uint64_t total_ns = 0;

	for (unsigned i = 0; i < growth->count; i++)
		total_ns += growth->busy_ns[i];
	return (double)growth->busy_ns[shard] / (double)RP_MAX(total_ns, 1u);
}

double perf_shards_busy_ratio(const struct perf_shards *growth, unsigned shard)
{
	return RP_MIN((double)growth->busy_ns[shard] / (double)growth->time_ns, 1.0);
}

json_t *perf_shards_json(const struct perf_shards *growth)
{
	json_t *shards = json_array();

	for (unsigned i = 0; i < growth->count; i++)
		json_array_append_new(
			shards, json_pack("{s:I, s:f, s:f, s:f}", "messages",
					(json_int_t)growth->messages[i], "share",
					perf_shards_share(growth, i), "work_share",
					perf_shards_work_share(growth, i), "busy_ratio",
					perf_shards_busy_ratio(growth, i)));
	return shards;
}

double perf_shards_busy_cycles(const struct perf_shards *growth)
{
	double busy_cores = 0;

	for (unsigned i = 0; i < growth->count; i++)
		busy_cores += perf_shards_busy_ratio(growth, i);
	return busy_cores * (double)growth->time_cycles;
}
