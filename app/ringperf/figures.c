/* SPDX-License-Identifier: Apache-2.0 */

/* Derives the figures of a report from the counters of a run. See figures.h. */

#include "figures.h"
#include "queues.h"
#include "threads.h"

/** The generator is a limit if it delays a larger share of the operations. */
#define DELAYED_SHARE_MAX 0.01
/** The same for the share of the time in which a thread waits for a CPU. */
#define CPU_WAIT_RATIO_MAX 0.25

bool perf_run_is_open_loop(const struct perf_run *r)
{
	/* A consumer follows the schedule of its producer. */
	return r->rate > 0 || r->pace.corrected.sum_ns != r->pace.raw.sum_ns;
}

uint32_t perf_run_shown_window(const struct perf_run *r)
{
	const struct perf_mode *m = r->mode;

	if (m == &perf_mode_consume)
		return QUEUES_PREFETCH_MIN;
	if (m == &perf_mode_tcp_rr || m == &perf_mode_tcp_crr || m == &perf_mode_fleet ||
		m == &perf_mode_redeliver)
		return 1;
	return perf_run_window(r);
}

uint32_t perf_run_connections(const struct perf_run *r)
{
	const struct perf_options *o = r->options;

	if (r->mode == &perf_mode_fleet)
		return o->requesters;
	if (r->mode->uses_libringpost)
		return perf_threads_parts(r);
	return r->mode->generates ? 1 : o->connections;
}

bool perf_run_has_queue(const struct perf_run *r)
{
	if (r->mode == &perf_mode_fleet)
		return r->options->protocol != PERF_PROTOCOL_CORE;
	return r->mode->uses_libringpost || r->mode == &perf_mode_jetstream;
}

struct perf_storage perf_run_storage(const struct perf_run *r)
{
	/* A job is never stored, whatever the durability of its queue. */
	if (r->mode == &perf_mode_job || r->mode == &perf_mode_fleet)
		return (struct perf_storage){"memory", 1};
	return r->storage;
}

bool perf_run_has_consumer(const struct perf_run *r)
{
	return r->mode == &perf_mode_deliver || r->mode == &perf_mode_consume ||
	       r->mode == &perf_mode_rr || r->mode == &perf_mode_line_rate;
}

/* ---- Rates ---- */

static double forwarded_gbit_s(const struct perf_wire *wire)
{
	uint64_t received = 0, sent = 0;

	for (unsigned i = 0; i < PERF_PORTS_MAX; i++) {
		received += wire->ports[i].bytes[PERF_RX];
		sent += wire->ports[i].bytes[PERF_TX];
	}
	return 8 * (double)RP_MAX(received, sent) / (double)RP_MAX(wire->time_ns, 1u);
}

static double payload_bytes(const struct perf_run *r)
{
	const struct perf_options *o = r->options;
	double count = (double)r->pace.ended_in_window;

	if (r->mode == &perf_mode_consume || r->mode == &perf_mode_tcp_stream)
		return (double)r->pace.bytes;
	if (r->mode == &perf_mode_redeliver)
		return 0;
	if (r->mode->generates)
		return count * perf_frame_bytes(o);
	if (r->mode == &perf_mode_job)
		return count * o->size * o->chunks;
	if (r->mode == &perf_mode_fleet)
		return count * RP_MAX(o->size, o->response_size);
	return count * o->size;
}

double perf_run_gbit_s(const struct perf_run *r)
{
	if (r->mode->needs == PERF_NEEDS_FRAMES && !r->mode->generates)
		return forwarded_gbit_s(&r->wire);
	return 8 * payload_bytes(r) / (double)RP_MAX(r->pace.config.run_ns, 1u);
}

struct perf_line perf_run_line(const struct perf_run *r)
{
	const struct perf_ports *ports = r->worker->ports;
	struct perf_wire wire = r->wire;

	if (r->mode->needs == PERF_NEEDS_SOCKETS)
		return perf_wire_busiest(&r->shards.wire);
	for (unsigned i = 0; i < ports->count; i++) {
		struct rp_port_info info;

		rp_port_info(ports->port[i], &info);
		/* The other end may have taken the link down since the run. */
		wire.ports[i].line_gbit_s =
			RP_MAX(info.speed_mbps, ports->infos[i].speed_mbps) / 1e3;
		wire.ports[i].mtu = info.mtu;
		/* A generator is judged by what it sends. */
		if (r->mode->generates) {
			wire.ports[i].bytes[PERF_RX] = 0;
			wire.ports[i].frames[PERF_RX] = 0;
		}
	}
	return perf_wire_busiest(&wire);
}

/* ---- Costs and limits ---- */

double perf_run_message_cycles(const struct perf_run *r)
{
	return perf_shards_busy_cycles(&r->shards) / (double)RP_MAX(r->pace.taken, 1u);
}

double perf_run_byte_cycles(const struct perf_run *r)
{
	const struct perf_options *o = r->options;
	double bytes = o->size;

	if (r->mode == &perf_mode_job)
		bytes *= 1 + o->chunks;
	else if (r->mode == &perf_mode_rr)
		bytes *= 2;
	else if (r->mode == &perf_mode_consume)
		bytes = (double)r->pace.bytes / (double)RP_MAX(r->pace.ended_in_window, 1u);
	return perf_run_message_cycles(r) / RP_MAX(bytes, 1.0);
}

bool perf_run_has_busy_ratio(const struct perf_run *r)
{
	/* An embedded client's time is part of its shard's, and the mode redeliver blocks. */
	return r->pace.begin_ns > 0 && !r->options->node_config && r->mode != &perf_mode_redeliver;
}

double perf_run_busy_ratio(const struct perf_run *r)
{
	double window_ns = (double)RP_MAX(r->pace.config.run_ns, 1u);

	return RP_MIN((double)r->pace.busy_ns / window_ns, 1.0);
}

/* Returns true if operations that were due have never started, because the window was full. */
static bool ends_with_backlog(const struct perf_run *r)
{
	return r->rate > 0 && r->pace.obstacle == PERF_WINDOW_FULL && atomic_load(&r->ended);
}

static const char *window_limit(const struct perf_run *r)
{
	if (r->mode == &perf_mode_fleet)
		return "jobs waited for an idle requester; raise --requesters, unless the server is saturated";
	if (r->mode->window == 0)
		return "requests waited for an idle connection; raise --connections, unless the server is saturated";
	return "operations waited for space in the window; raise --window, unless the other end is saturated";
}

static const char *busy_limit(const struct perf_run *r)
{
	if (r->mode->needs == PERF_NEEDS_FRAMES)
		return "an lcore was hardly ever idle; raise --nb-cores, --rxq and --txq";
	if (r->mode->is_divisible)
		return "a thread was hardly ever idle; raise --queues, each of which has its own thread";
	return "its core was hardly ever idle; divide the load among several ringperf processes";
}

const char *perf_run_lag_reason(const struct perf_run *r)
{
	static const char *const reasons[PERF_OBSTACLES] = {
		[PERF_NO_OBSTACLE] = "ringperf could not start operations that fast",
		[PERF_WINDOW_FULL] = "operations completed too slowly, and filled the window",
		[PERF_BACKPRESSURE] = "the measured system did not accept operations that fast",
	};

	if (r->pace.holdup == PERF_NO_OBSTACLE && r->pace.unsent == 0)
		return "too few operations completed in the measured time";
	return reasons[r->pace.holdup];
}

const char *perf_run_generator_limit(const struct perf_run *r)
{
	double delayed_max = DELAYED_SHARE_MAX * (double)r->pace.planned;

	if (r->options->node_config && r->options->queues > 1)
		return "one shard runs the embedded client of all queues; use --socket to load the shards evenly";
	if ((double)r->pace.postponed > delayed_max || ends_with_backlog(r))
		return window_limit(r);
	if (r->frames.unsent > 0)
		return "an lcore or the device was too slow for the rate; raise --nb-cores, --rxq and --txq";
	if (perf_run_has_busy_ratio(r) && perf_run_busy_ratio(r) > PERF_BUSY_RATIO_MAX)
		return busy_limit(r);
	if (r->cpu_wait_ratio > CPU_WAIT_RATIO_MAX)
		return "a thread often waited for a CPU; give ringperf CPUs of its own";
	if ((double)r->pace.late > delayed_max)
		return "operations started more than 1 ms late; give ringperf CPUs of its own";
	return NULL;
}
