/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Writes the result of a mode as JSON, with the machine and the settings that the result
 * depends on.
 */

#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <sys/utsname.h>
#include <unistd.h>

#include <jansson.h>

#include <rte_version.h>

#include "figures.h"
#include "generator.h"
#include "git.h"
#include "result_json.h"

static const char *const names[PERF_PERCENTS] = {
	"p50", "p75", "p90", "p95", "p99", "p99.9", "p99.99", "p99.999", "max"};

static json_t *hist_json(const struct rp_hist *h)
{
	json_t *o = json_object();

	for (unsigned i = 0; i < PERF_PERCENTS; i++)
		if (perf_percentile_is_supported(h->count, perf_percents[i]))
			json_object_set_new(o, names[i],
				json_real((double)rp_hist_percentile(h, perf_percents[i]) / 1000));
	if (h->count > 0) {
		json_object_set_new(o, "min", json_real((double)h->min_ns / 1000));
		json_object_set_new(o, "mean", json_real((double)rp_hist_mean(h) / 1000));
	}
	return o;
}

static json_t *series_json(const struct perf_pace *p)
{
	json_t *a = json_array();

	for (unsigned i = 0; i < PERF_SERIES_MAX; i++) {
		const struct perf_pace_interval *s = &p->series[i];

		if (s->count > 0)
			json_array_append_new(
				a, json_pack("[f, I, f, f]", (double)(i * p->interval_ns) / 1e6,
					   (json_int_t)s->count,
					   (double)s->sum_ns / (double)s->count / 1000,
					   (double)s->max_ns / 1000));
	}
	return a;
}

/*
 * Copies the value of the first line that starts with `key` into `out`, or "" if there is no such
 * line.
 */
static void line_of(const char *path, const char *key, char *out, size_t size)
{
	FILE *f = fopen(path, "r");
	char line[256], *p;

	out[0] = '\0';
	while (f && fgets(line, sizeof(line), f))
		if (strncmp(line, key, strlen(key)) == 0) {
			p = line + strlen(key);
			p += strspn(p, " \t:=\"");
			p[strcspn(p, "\"\n")] = '\0';
			snprintf(out, size, "%s", p);
			break;
		}
	if (f)
		fclose(f);
}

static json_t *machine_json(const struct perf_host *h)
{
	char processor[128], os[128];
	struct utsname u;

	uname(&u);
	line_of("/proc/cpuinfo", "model name", processor, sizeof(processor));
	/* The kernel of arm64 names no model. */
	if (processor[0] == '\0')
		snprintf(processor, sizeof(processor), "%s", u.machine);
	line_of("/etc/os-release", "PRETTY_NAME", os, sizeof(os));
	return json_pack("{s:s, s:I, s:i, s:s, s:s, s:b, s:s}", "processor", processor, "cores",
		(json_int_t)sysconf(_SC_NPROCESSORS_ONLN), "cpu",
		h->options->cpu == RP_EAL_CPU_ANY ? -1 : (int)h->options->cpu, "system", os,
		"kernel", u.release, "hugepages", h->eal.hugepages, "idle",
		h->options->adaptive ? "adaptive" : "poll");
}

static json_t *counters_json(const struct perf_ports *ports, unsigned port)
{
	const struct rp_port_counters *own = rp_port_counters(ports->port[port]);
	const struct perf_queue_counters queues = perf_ports_counters(ports, port);
	json_t *o = json_object();

#define RP_PORT_QUEUE_COUNTER(name, text) \
	json_object_set_new(o, #name, json_integer((json_int_t)queues.name));
#define RP_PORT_COUNTER(name, text) \
	json_object_set_new(o, #name, json_integer((json_int_t)atomic_load(&own->name)));
#include <net/port/port_counters.def>
	return o;
}

static json_t *ports_json(const struct perf_host *h)
{
	static const struct {
		const char *name;
		uint32_t flag;
	} offloads[] = {{"tx_checksum", RP_PORT_TX_TCP_CKSUM}, {"rx_checksum", RP_PORT_RX_CKSUM},
		{"tx_chains", RP_PORT_TX_CHAINS}, {"rx_chains", RP_PORT_RX_CHAINS},
		{"tso", RP_PORT_TX_TSO}, {"lro", RP_PORT_RX_LRO}};
	json_t *a = json_array();

	for (unsigned i = 0; i < h->ports.count; i++) {
		struct rp_port_info info, *p = &info;
		char mac[PERF_MAC_TEXT_SIZE];
		json_t *on = json_array();

		rp_port_info(h->ports.port[i], &info);
		for (unsigned k = 0; k < RP_ARRAY_SIZE(offloads); k++)
			if (rp_port_device_flags(p) & offloads[k].flag)
				json_array_append_new(on, json_string(offloads[k].name));
		json_array_append_new(a,
			json_pack(
				"{s:s, s:s, s:s, s:i, s:i, s:b, s:b, s:I, s:i, s:i, s:o, s:I, s:o}",
				"device", p->device, "driver", p->driver, "mac",
				perf_mac_text(p->mac, mac), "mtu", p->mtu, "queues", p->queues,
				"rss", (p->flags & RP_PORT_RSS) != 0, "link_up", p->link_up,
				"speed_mbps", (json_int_t)p->speed_mbps, "rx_descriptors",
				p->rx_descriptors, "tx_descriptors", p->tx_descriptors, "offloads",
				on, "rx_missed",
				(json_int_t)perf_ports_device_stats(&h->ports, i).rx_missed,
				"counters", counters_json(&h->ports, i)));
	}
	return a;
}

static json_t *queue_json(const struct perf_run *r, unsigned port, unsigned queue)
{
	const struct perf_forward f = perf_forward_of(r, port, queue);

	return json_pack("{s:I, s:I, s:I, s:I, s:I, s:I}", "rx_packets", (json_int_t)f.rx_packets,
		"rx_bytes", (json_int_t)f.rx_bytes, "rx_bursts", (json_int_t)f.bursts, "tx_packets",
		(json_int_t)f.tx_packets, "tx_bytes", (json_int_t)f.tx_bytes, "tx_dropped",
		(json_int_t)f.tx_dropped);
}

static json_t *forward_json(const struct perf_run *r)
{
	json_t *a = json_array();

	for (unsigned i = 0; i < r->worker->ports->count; i++) {
		json_t *port = queue_json(r, i, PERF_ALL_QUEUES), *queues = json_array();

		for (unsigned q = 0; q < r->options->rx_queues; q++)
			json_array_append_new(queues, queue_json(r, i, q));
		json_object_set_new(port, "queues", queues);
		json_array_append_new(a, port);
	}
	return a;
}

static json_t *frames_json(const struct perf_run *r)
{
	const struct perf_frames *f = &r->frames;

	return json_pack("{s:I, s:I, s:I, s:f, s:I, s:I, s:I, s:I, s:I}", "sent",
		(json_int_t)f->sent, "received", (json_int_t)r->pace.done, "lost",
		(json_int_t)r->pace.lost, "loss_percent",
		100.0 * (double)r->pace.lost / (double)RP_MAX(f->sent, 1u), "unsent",
		(json_int_t)f->unsent, "duplicated", (json_int_t)f->duplicated, "reordered",
		(json_int_t)f->reordered, "damaged", (json_int_t)f->damaged, "foreign",
		(json_int_t)f->foreign);
}

static json_t *sums_json(const struct perf_run *r)
{
	const struct perf_sums sums = perf_run_sums(r);

	return json_pack("{s:o, s:o}", "sent", json_sprintf("%016" PRIx64, sums.sent), "received",
		json_sprintf("%016" PRIx64, sums.received));
}

static json_t *node_json(const struct perf_run *r)
{
	const struct perf_shards *s = &r->shards;

	return json_pack("{s:o, s:f, s:f}", "shards", perf_shards_json(s), "message_cycles",
		perf_run_message_cycles(r), "byte_cycles", perf_run_byte_cycles(r));
}

static json_t *fleet_json(const struct perf_run *r)
{
	const struct perf_options *o = r->options;

	return json_pack("{s:i, s:i, s:s, s:b, s:f, s:f, s:I, s:s*}", "requesters",
		(int)o->requesters, "workers", (int)perf_fleet_workers(o), "protocol",
		perf_protocol_name(o->protocol), "tls", o->cacert != NULL, "window_begin_s",
		(double)r->window_begin_ns / 1e9, "busy_ratio", perf_run_busy_ratio(r), "postponed",
		(json_int_t)r->pace.postponed, "generator_limit", perf_run_generator_limit(r));
}

static json_t *queue_conditions_json(const struct perf_run *r)
{
	const struct perf_storage storage = perf_run_storage(r);
	json_t *o = json_pack("{s:b}", "embedded", r->options->node_config != NULL);

	if (storage.copies > 0) {
		json_object_set_new(o, "durability", json_string(storage.durability));
		json_object_set_new(o, "copies", json_integer(storage.copies));
	}
	if (perf_run_has_consumer(r))
		json_object_set_new(o, "reads_bytes", json_boolean(!r->options->no_read));
	if (r->mode == &perf_mode_consume && !r->options->no_read)
		json_object_set_new(o, "checksum", json_sprintf("%016" PRIx64, r->sums.received));
	return o;
}

static json_t *throughput_json(const struct perf_run *r, struct perf_line line)
{
	json_t *o = json_pack("{s:f}", "gbit_s", perf_run_gbit_s(r));

	if (line.line_gbit_s > 0) {
		json_object_set_new(o, "wire_gbit_s", json_real(line.gbit_s));
		json_object_set_new(o, "line_gbit_s", json_real(line.line_gbit_s));
		json_object_set_new(o, "line_share", json_real(perf_line_share(line)));
	}
	return o;
}

static json_t *generator_json(const struct perf_run *r)
{
	json_t *o = json_pack("{s:I, s:I, s:s*}", "postponed", (json_int_t)r->pace.postponed,
		"late", (json_int_t)r->pace.late, "limit", perf_run_generator_limit(r));

	if (perf_run_has_busy_ratio(r))
		json_object_set_new(o, "busy_ratio", json_real(perf_run_busy_ratio(r)));
	return o;
}

static json_t *trials_json(const struct perf_result_set *s)
{
	json_t *a = json_array();

	for (unsigned i = 0; i < s->trial_count; i++) {
		const struct perf_trial *t = &s->trials[i];

		json_array_append_new(a, json_pack("{s:f, s:f, s:b}", "rate", t->rate, "achieved",
						 t->verdict.achieved, "good", t->good));
	}
	return a;
}

static json_t *setting_json(const struct perf_result_set *s)
{
	const struct perf_options *o = s->host->options;
	const struct perf_run *r = s->run;
	const struct perf_pace_config times =
		r->pace.begin_ns > 0 ? r->pace.config : perf_run_schedule(r);
	const char *transport = r->mode->needs == PERF_NEEDS_SOCKETS ? "grpc"
				: o->device_count > 0		     ? "tcp"
								     : "ktcp";

	if (r->mode->needs == PERF_NEEDS_FRAMES)
		transport = "raw";
	if (r->mode->uses_libringpost)
		transport = "shm";
	return json_pack("{s:s, s:i, s:i, s:i, s:f, s:f, s:f, s:i, s:i, s:i, s:i}", "transport",
		transport, "size",
		(int)(r->mode->needs == PERF_NEEDS_FRAMES ? perf_frame_bytes(o) : o->size),
		"connections", (int)perf_connection_total(o), "window",
		(int)perf_run_shown_window(r), "seconds", (double)times.run_ns / 1e9, "warmup_s",
		(double)times.warmup_ns / 1e9, "cool_s", (double)times.cool_ns / 1e9, "keys",
		(int)o->keys, "watchers", (int)o->watchers, "flows", (int)o->flows, "lcores",
		(int)o->lcores);
}

bool perf_json_write(FILE *f, const struct perf_result_set *s)
{
	const struct perf_run *r = s->run;
	const struct perf_pace *p = &r->pace;
	struct perf_verdict v;
	json_t *root;
	bool good;

	perf_pace_verdict(p, &v);
	root = json_pack("{s:s, s:i, s:s, s:b, s:o, s:o, s:o, s:{s:s, s:s, s:s, s:s}}", "kind",
		"ringperf.run", "version", 2, "mode", r->mode->name, "good",
		perf_result_good_set(s), "setting", setting_json(s), "machine",
		machine_json(s->host), "ports", ports_json(s->host), "versions", "ringperf",
		RP_VERSION, "git", RP_GIT, "dpdk", rte_version(), "compiler", __VERSION__);
	if (r->mode->needs == PERF_NEEDS_FRAMES)
		json_object_set_new(root, "forward", forward_json(r));
	if (r->mode->drains)
		json_object_set_new(root, "frames", frames_json(r));
	if (r->mode->needs != PERF_NEEDS_FRAMES || r->mode->generates) {
		json_object_set_new(root, "rate",
			json_pack("{s:f, s:f, s:b, s:I, s:I, s:I, s:I}", "wanted", v.wanted,
				"achieved", v.achieved, "met", v.met, "done", (json_int_t)p->done,
				"open", (json_int_t)v.open, "lost", (json_int_t)p->lost, "wrong",
				(json_int_t)r->faults));
		if (v.unsent > 0)
			json_object_set_new(root, "unsent",
				json_pack("{s:I, s:s}", "count", (json_int_t)v.unsent, "reason",
					perf_run_lag_reason(r)));
		if (r->mode->unit)
			json_object_set_new(root, "units",
				json_pack("{s:s, s:f}", "of", r->mode->unit, "per_s",
					(double)p->units * 1e9 /
						(double)RP_MAX(p->config.run_ns, 1u)));
	}
	if (r->mode->measures) {
		json_object_set_new(root, "latency_us",
			json_pack("{s:s, s:I, s:o, s:o}", "of", r->mode->measures, "samples",
				(json_int_t)p->corrected.count, "corrected",
				hist_json(&p->corrected), "raw", hist_json(&p->raw)));
		json_object_set_new(root, "series", series_json(p));
	}
	if (r->mode != &perf_mode_redeliver)
		json_object_set_new(root, "throughput",
			throughput_json(r, s->line_rate ? s->line_rate->line : perf_run_line(r)));
	if (p->begin_ns > 0)
		json_object_set_new(root, "generator", generator_json(r));
	if (perf_run_has_queue(r))
		json_object_set_new(root, "queue", queue_conditions_json(r));
	if (s->line_rate)
		json_object_set_new(root, "line_rate", perf_line_rate_json(s->line_rate, r));
	if (r->window_begin_ns > 0)
		json_object_set_new(root, "fleet", fleet_json(r));
	if (r->shards.count > 0)
		json_object_set_new(root, "node", node_json(r));
	if (r->options->sum)
		json_object_set_new(root, "sums", sums_json(r));
	if (s->trial_count > 0)
		json_object_set_new(root, "search", trials_json(s));
	if (perf_is_sweep(r->options))
		json_object_set_new(root, "sweep", perf_sweep_json(&s->sweep, r->options));
	good = json_dumpf(root, f, JSON_INDENT(1)) == 0 && fputc('\n', f) != EOF;
	json_decref(root);
	return good;
}
