/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Formats the result of a mode as text, CSV or an HdrHistogram file, and decides whether the run
 * passed. result_json.c writes the JSON form.
 */

#include <errno.h>
#include <inttypes.h>
#include <math.h>
#include <stdio.h>
#include <string.h>

#include "figures.h"
#include "generator.h"
#include "result.h"
#include "result_json.h"

const double perf_percents[PERF_PERCENTS] = {50, 75, 90, 95, 99, 99.9, 99.99, 99.999, 100};

static double us(uint64_t ns)
{
	return (double)ns / 1000.0;
}

static bool measures(const struct perf_run *r)
{
	return r->mode->measures && !r->options->server;
}

bool perf_result_has_rate(const struct perf_run *r)
{
	return r->mode->measures || r->mode->unit || (r->mode->generates && r->rate > 0);
}

/* ---- Text ---- */

void perf_trial_text(const struct perf_trial *t)
{
	printf("%12.0f/s  %12.0f/s done, %" PRIu64 " open, %" PRIu64 " lost  %s\n", t->rate,
		t->verdict.achieved, t->verdict.open, t->lost, t->good ? "passed" : "failed");
	fflush(stdout);
}

static void latency_row(
	const struct perf_run *r, const char *name, uint64_t corrected_ns, uint64_t raw_ns)
{
	printf("  %-10s", name);
	if (perf_run_is_open_loop(r))
		printf(" %12.2f", us(corrected_ns));
	printf(" %12.2f\n", us(raw_ns));
}

static void percentiles_text(const struct perf_run *r)
{
	const struct perf_pace *p = &r->pace;

	printf("  Latency in us (%s), %" PRIu64 " samples\n", r->mode->measures, p->raw.count);
	if (perf_run_is_open_loop(r))
		printf("  %-10s %12s %12s\n", "percentile", "corrected", "raw");
	else
		printf("  %-10s %12s\n", "percentile", "raw");
	latency_row(r, "min", p->corrected.min_ns, p->raw.min_ns);
	for (unsigned i = 0; i < PERF_PERCENTS; i++) {
		char name[16] = "max";

		if (!perf_percentile_is_supported(p->corrected.count, perf_percents[i]))
			continue;
		if (perf_percents[i] < 100)
			snprintf(name, sizeof(name), "%g", perf_percents[i]);
		latency_row(r, name, rp_hist_percentile(&p->corrected, perf_percents[i]),
			rp_hist_percentile(&p->raw, perf_percents[i]));
	}
	latency_row(r, "mean", rp_hist_mean(&p->corrected), rp_hist_mean(&p->raw));
}

/* Returns false while operations are in flight, or if `stop` has abandoned them. */
static bool has_verdict(const struct perf_run *r)
{
	return atomic_load(&r->ended) && (!r->was_stopped || r->mode->generates);
}

static void gbit_text(const char *before, double gbit_s)
{
	printf("%s%.*f Gbit/s", before, gbit_s < 0.1 ? 6 : 3, gbit_s);
}

static void rate_text(const struct perf_run *r)
{
	struct perf_verdict v;

	perf_pace_verdict(&r->pace, &v);
	printf("  %.*f/s", v.achieved < 10 ? 2 : 0, v.achieved);
	if (v.wanted > 0)
		printf(" of %.10g/s", v.wanted);
	if (v.wanted > 0 && has_verdict(r))
		printf(": %s", v.met ? "met" : "NOT MET");
	if (!r->mode->drains && has_verdict(r) && v.open > v.unsent)
		printf(", %" PRIu64 " incomplete", v.open - v.unsent);
	if (v.unsent > 0)
		printf(", %" PRIu64 " unsent", v.unsent);
	if (!r->mode->drains && r->pace.lost > 0)
		printf(", %" PRIu64 " lost", r->pace.lost);
	if (r->faults > 0)
		printf(", %" PRIu64 " WRONG", r->faults);
	if (r->mode->unit)
		printf(", %.0f %s/s", (double)r->pace.units * 1e9 / (double)r->pace.config.run_ns,
			r->mode->unit);
	if (r->mode != &perf_mode_redeliver)
		gbit_text(", ", perf_run_gbit_s(r));
	printf("\n");
	if (v.unsent > 0 || (v.wanted > 0 && !v.met && r->finished && has_verdict(r) && !r->why &&
				    !r->mode->generates && r->pace.lost == 0))
		printf("  the rate was not met, because %s\n", perf_run_lag_reason(r));
}

static void line_text(const struct perf_run *r)
{
	const struct perf_line line = perf_run_line(r);

	if (line.line_gbit_s == 0)
		return;
	gbit_text("  ", line.gbit_s);
	printf(" on the wire, %.1f %% of the line rate of %g Gbit/s\n", 100 * perf_line_share(line),
		line.line_gbit_s);
}

static void shards_text(const struct perf_run *r)
{
	const struct perf_shards *s = &r->shards;

	printf("  %-10s %12s %12s %12s\n", "shard", "messages", "work", "busy");
	for (unsigned i = 0; i < s->count; i++)
		printf("  %-10u %12" PRIu64 " %10.1f %% %10.1f %%\n", i, s->messages[i],
			100 * perf_shards_work_share(s, i), 100 * perf_shards_busy_ratio(s, i));
	printf("  %.0f cycles of the shards for each %s, %.2f for each byte\n",
		perf_run_message_cycles(r), r->mode == &perf_mode_job ? "job" : "message",
		perf_run_byte_cycles(r));
}

static void fleet_text(const struct perf_run *r)
{
	printf("  %u requesters, %u workers, protocol %s%s\n", r->options->requesters,
		perf_fleet_workers(r->options), perf_protocol_name(r->options->protocol),
		r->options->cacert ? " with TLS" : "");
}

static void generator_text(const struct perf_run *r)
{
	const char *limit = perf_run_generator_limit(r);

	if (perf_run_has_busy_ratio(r))
		printf("  the generator was %.0f %% busy\n", 100 * perf_run_busy_ratio(r));
	if (limit)
		printf("  THE GENERATOR MAY BE THE LIMIT: %s\n", limit);
}

static void frames_text(const struct perf_run *r)
{
	const struct perf_frames *f = &r->frames;

	printf("  %" PRIu64 " sent, %" PRIu64 " received, ", f->sent, r->pace.done);
	if (atomic_load(&r->ended))
		printf("%" PRIu64 " lost (%.6g %%)", r->pace.lost,
			100.0 * (double)r->pace.lost / (double)RP_MAX(f->sent, 1u));
	else
		printf("%" PRIu64 " in flight or lost", f->sent - RP_MIN(r->pace.done, f->sent));
	printf(", %" PRIu64 " unsent\n  %" PRIu64 " reordered, %" PRIu64 " duplicated, %" PRIu64
	       " damaged, %" PRIu64 " foreign\n",
		f->unsent, f->reordered, f->duplicated, f->damaged, f->foreign);
}

static void sums_text(const struct perf_run *r)
{
	const struct perf_sums sums = perf_run_sums(r);

	printf("  checksums: %016" PRIx64 " sent, %016" PRIx64 " received\n", sums.sent,
		sums.received);
}

static void queues_text(const struct perf_run *r, unsigned port)
{
	for (unsigned q = 0; q < r->options->rx_queues; q++) {
		const struct perf_forward f = perf_forward_of(r, port, q);

		printf("  queue %-2u RX-packets: %-14" PRIu64 " TX-packets: %-14" PRIu64
		       " TX-dropped: %" PRIu64 "\n",
			q, f.rx_packets, f.tx_packets, f.tx_dropped);
	}
}

static void forward_text(const struct perf_run *r)
{
	for (unsigned i = 0; i < r->worker->ports->count; i++) {
		const struct perf_forward total = perf_forward_of(r, i, PERF_ALL_QUEUES),
					  *f = &total;

		if (!perf_port_forwards(r->options, i))
			continue;
		printf("  ---------------------- Forward statistics for port %-2u ----------------------\n"
		       "  RX-packets: %-14" PRIu64 " RX-bytes: %-16" PRIu64 " RX-bursts: %" PRIu64
		       "\n"
		       "  TX-packets: %-14" PRIu64 " TX-dropped: %-14" PRIu64 " TX-bytes: %" PRIu64
		       "\n",
			i, f->rx_packets, f->rx_bytes, f->bursts, f->tx_packets, f->tx_dropped,
			f->tx_bytes);
		if (f->bursts > 0)
			printf("  frames per burst: mean %.1f, max %" PRIu64 "\n",
				(double)f->rx_packets / (double)f->bursts, f->bursts_max);
		if (r->options->rx_queues > 1)
			queues_text(r, i);
	}
}

/* Prints the window, which ends the first line of a report. */
static void window_text(const struct perf_run *r)
{
	const struct perf_options *o = r->options;
	uint32_t window = perf_run_shown_window(r), connections = perf_run_connections(r);

	if (r->mode == &perf_mode_tcp_stream)
		printf(", TCP's window");
	else if (window == 0)
		printf(", no window");
	else
		printf(", %s %u", r->mode == &perf_mode_consume ? "prefetch" : "window", window);
	if (r->mode == &perf_mode_consume && o->queues > 1)
		printf(" for each of %u queues", o->queues);
	else if (connections > 1)
		printf(" on each of %u connections", connections);
	printf("\n");
}

/* Prints the conditions that decide the cost of a queue. */
static void queue_text(const struct perf_run *r)
{
	const struct perf_storage storage = perf_run_storage(r);
	const struct perf_options *o = r->options;

	if (!perf_run_has_queue(r))
		return;
	if (storage.copies > 0)
		printf("  durability %s, %u %s", storage.durability, storage.copies,
			storage.copies == 1 ? "copy" : "copies");
	else if (r->mode->uses_libringpost && !o->endpoint && !r->why && atomic_load(&r->ended))
		printf("  durability and copies unknown without --endpoint");
	else
		printf("  durability and copies unknown");
	if (r->mode->uses_libringpost)
		printf("; clients %s", o->node_config ? "embedded in the node" : "not embedded");
	if (perf_run_has_consumer(r))
		printf("; the consumer %s",
			o->no_read ? "does not read the bytes" : "reads every byte");
	printf("\n");
}

static void heading_text(const struct perf_run *r)
{
	const struct perf_options *o = r->options;

	printf("%s%s", r->mode->name, o->server ? " server" : "");
	if (o->server || (r->mode->needs == PERF_NEEDS_FRAMES && !r->mode->generates)) {
		printf("\n");
		return;
	}
	/* The other end chooses the sizes and the schedule that a consumer gets. */
	if (r->mode->generates)
		printf(", %u B, %u flows", perf_frame_bytes(o), o->flows);
	else if (r->mode != &perf_mode_consume && r->mode != &perf_mode_redeliver)
		printf(", %u B", o->size);
	if (o->response_size > 0)
		printf(", responses of %u B", o->response_size);
	if (r->rate > 0)
		printf(", open loop");
	else if (r->mode != &perf_mode_consume)
		printf(", %s", perf_run_shown_window(r) == 0 ? "unpaced" : "closed loop");
	window_text(r);
	queue_text(r);
}

void perf_result_text(const struct perf_run *r)
{
	bool has_load = !r->options->server && r->pace.begin_ns > 0;

	heading_text(r);
	if (r->mode->needs == PERF_NEEDS_FRAMES)
		forward_text(r);
	if (has_load) {
		rate_text(r);
	} else if (r->options->server && r->mode->needs != PERF_NEEDS_FRAMES) {
		/* A TCP server sees bytes, and no messages. */
		bool is_tcp = r->mode->needs == PERF_NEEDS_TRANSPORT;

		printf("  %" PRIu64 " %s received\n",
			is_tcp ? r->pace.units : r->pace.ended_in_window,
			is_tcp ? "bytes" : "requests");
	} else if (r->mode->needs == PERF_NEEDS_FRAMES && r->wire.time_ns > 0) {
		gbit_text("  ", perf_run_gbit_s(r));
		printf("\n");
	}
	line_text(r);
	if (r->window_begin_ns > 0)
		fleet_text(r);
	if (r->shards.count > 0)
		shards_text(r);
	else if (r->mode->is_divisible && r->options->queues > 1 && !r->options->endpoint &&
		 measures(r))
		printf("  --endpoint adds each shard's share, and the cycles\n");
	if (r->mode->drains)
		frames_text(r);
	if (r->options->sum)
		sums_text(r);
	if (has_load)
		generator_text(r);
	if (measures(r) && r->pace.corrected.count > 0)
		percentiles_text(r);
}

static void set_text(const struct perf_result_set *s)
{
	const struct perf_run *r = s->run;

	if (perf_is_sweep(r->options)) {
		perf_sweep_heading(r->options);
		window_text(r);
		queue_text(r);
		perf_sweep_text(&s->sweep);
	} else if (s->line_rate) {
		heading_text(r);
		rate_text(r);
		perf_line_rate_text(s->line_rate, r);
	} else if (r->mode != &perf_mode_line_rate) {
		perf_result_text(r);
	}
}

/* ---- Files ---- */

static double deviation_ns(const struct rp_hist *h)
{
	double mean = (double)rp_hist_mean(h), sum = 0;

	for (unsigned i = 0; i < RP_HIST_BUCKETS; i++) {
		double middle, d;

		if (h->buckets[i] == 0)
			continue;
		middle = ((double)rp_hist_bucket_low(i) + (double)rp_hist_bucket_high(i)) / 2;
		d = RP_MIN(middle, (double)h->max_ns) - mean;
		sum += d * d * (double)h->buckets[i];
	}
	return h->count > 0 ? sqrt(sum / (double)h->count) : 0;
}

/*
 * Writes HdrHistogram's percentile format, with five lines for each halving of the remaining tail.
 */
static void hgrm_write(FILE *f, const struct rp_hist *h)
{
	double q = 0;

	fputs("       Value     Percentile TotalCount 1/(1-Percentile)\n\n", f);
	for (;;) {
		uint64_t ns = rp_hist_percentile(h, 100 * q), count = 0;
		double left = 1 - q;

		for (unsigned i = 0; i <= rp_hist_bucket_of(ns); i++)
			count += h->buckets[i];
		if (ns >= h->max_ns || !perf_percentile_is_supported(h->count, 100 * q))
			break;
		fprintf(f, "%12.3f %2.12f %10" PRIu64 " %14.2f\n", us(ns), q, count, 1 / left);
		q += 1 / (pow(2, floor(log2(1 / left)) + 1) * 5);
	}
	fprintf(f, "%12.3f %2.12f %10" PRIu64 "\n", us(h->max_ns), 1.0, h->count);
	fprintf(f,
		"#[Mean    = %12.3f, StdDeviation   = %12.3f]\n"
		"#[Max     = %12.3f, Total count    = %12" PRIu64 "]\n"
		"#[Buckets = %12d, SubBuckets     = %12d]\n",
		us(rp_hist_mean(h)), deviation_ns(h) / 1000, us(h->max_ns), h->count,
		RP_HIST_VALUE_BITS - RP_HIST_SUB_BITS + 1, 1 << RP_HIST_SUB_BITS);
}

static void csv_write(FILE *f, const struct perf_run *r)
{
	const struct perf_pace *p = &r->pace;

	fprintf(f, "# Latency in us (%s)\nkind,at,corrected_us,raw_us,count,max_us\n",
		r->mode->measures);
	for (unsigned i = 0; i < PERF_PERCENTS; i++)
		if (perf_percentile_is_supported(p->corrected.count, perf_percents[i]))
			fprintf(f, "percentile,%g,%.3f,%.3f,%" PRIu64 ",\n", perf_percents[i],
				us(rp_hist_percentile(&p->corrected, perf_percents[i])),
				us(rp_hist_percentile(&p->raw, perf_percents[i])),
				p->corrected.count);
	for (unsigned i = 0; i < PERF_SERIES_MAX; i++) {
		const struct perf_pace_interval *s = &p->series[i];

		if (s->count > 0)
			fprintf(f, "ms,%.1f,%.3f,,%" PRIu64 ",%.3f\n",
				(double)(i * p->interval_ns) / 1e6, us(s->sum_ns / s->count),
				s->count, us(s->max_ns));
	}
}

static bool to_file(const char *path, const struct perf_result_set *s,
	bool (*write)(FILE *f, const struct perf_result_set *s))
{
	FILE *f = fopen(path, "w");
	bool good = f && write(f, s);

	if (!f || fclose(f) != 0 || !good) {
		fprintf(stderr, "ringperf: %s: %s\n", path, strerror(errno));
		return false;
	}
	return true;
}

static bool write_hgrm(FILE *f, const struct perf_result_set *s)
{
	hgrm_write(f, &s->run->pace.corrected);
	return true;
}

static bool write_csv(FILE *f, const struct perf_result_set *s)
{
	csv_write(f, s->run);
	return true;
}

/* ---- The complete report ---- */

bool perf_result_good_set(const struct perf_result_set *s)
{
	const struct perf_run *r = s->run;
	struct perf_verdict v;

	if (r->why || r->faults > 0 || (s->trial_count > 0 && !s->found))
		return false;
	/* The load that saturates the system is a result of a sweep, and not a failure. */
	if (perf_is_sweep(r->options))
		return s->sweep.count > 0;
	if (r->options->server || !perf_result_has_rate(r))
		return true;
	if (!has_verdict(r))
		return (double)r->pace.lost <= r->pace.config.loss_share * (double)r->pace.planned;
	perf_pace_verdict(&r->pace, &v);
	return v.met;
}

bool perf_result_files(const struct perf_result_set *s)
{
	const struct perf_options *o = s->host->options;
	bool good = true;

	if (o->json_file)
		good &= to_file(o->json_file, s, perf_json_write);
	if (o->hgrm && measures(s->run))
		good &= to_file(o->hgrm, s, write_hgrm);
	if (o->csv && measures(s->run))
		good &= to_file(o->csv, s, write_csv);
	return good;
}

bool perf_result_report(const struct perf_result_set *s)
{
	bool good = perf_result_good_set(s);

	if (s->trial_count > 0 && !s->found)
		fprintf(stderr,
			"ringperf: every rate in the search failed; try a lower --search\n");
	if (s->host->options->json)
		good &= perf_json_write(stdout, s);
	else
		set_text(s);
	return perf_result_files(s) && good;
}
