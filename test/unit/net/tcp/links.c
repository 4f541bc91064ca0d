/* SPDX-License-Identifier: Apache-2.0 */
/*
 * Measures the goodput of one bulk connection over simulated links with different RTTs, rates, loss
 * and reordering. The simulation uses a virtual clock and is deterministic for a seed.
 *
 *   links [--quick] [--seed N] [--runs N] [--only TEXT] [--table] [--verbose]
 *         [--config YAML] [--least PART]
 *
 * Both ends use a node's TCP configuration, with the options in --config. Each cell of the matrix
 * is one link with a drop-tail buffer of one bandwidth-delay product, and at least BUFFER_LEAST
 * frames. In both directions, the link loses a share of the frames and delays another share by a
 * fraction of the RTT.
 *
 * The attainable rate of a cell is the minimum of:
 * - the link rate times 1448/1514, less the loss behind the bottleneck;
 * - the response function at the mean RTT, of Reno or of CUBIC (RFC 9438 5.1);
 * - one receive window per longest RTT.
 *
 * A cell's result is the median of its runs, which use the seeds N, N+1 and so on. The cell passes
 * if:
 * - the goodput is at least --least (default 0.9) times the attainable rate;
 * - less than 1 % of the data is retransmitted spuriously;
 * - the timeouts per segment do not exceed RTO_MOST;
 * - the receiver discards no segment.
 *
 * The exit status is 1 if a cell fails. --table prints the results as Markdown.
 */
#include <getopt.h>
#include <inttypes.h>
#include <math.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "sim.h"
#include "../../../node_tcp.h"

#define MSS 1448
#define FRAME 1514
#define BUFFER_LEAST 100u
#define RUNS_MAX 9
/*
 * The allowed timeouts per sent segment. A timeout is unavoidable when a whole flight and its probe
 * are lost.
 */
#define RTO_MOST 0.0005

struct cell {
	uint64_t rtt_ns;
	unsigned mbps;
	double loss, share, extent;
};

struct result {
	double goodput, seconds; /* goodput in bytes per second */
	double spurious;	 /* the share of the sent data that had already arrived */
	uint64_t rto, tlp, rtx, sent, dropped; /* `dropped` counts buffer overflows */
	uint64_t undo;
	uint64_t discarded; /* out-of-order segments that exceeded the receiver's limit */
};

static struct {
	uint64_t seed;
	unsigned runs;
	bool quick, table, verbose;
	const char *only, *config;
	double least;
} opt = {.seed = 1, .config = "", .least = 0.9};

static struct rp_tcp_config node;

static double frame_s(const struct cell *c)
{
	return FRAME * 8 / (c->mbps * 1e6);
}

static double rtt_s(const struct cell *c)
{
	return (double)c->rtt_ns / 1e9;
}

static unsigned product_frames(const struct cell *c)
{
	return (unsigned)(rtt_s(c) / frame_s(c));
}

static unsigned buffer_frames(const struct cell *c)
{
	unsigned n = product_frames(c);

	return n > BUFFER_LEAST ? n : BUFFER_LEAST;
}

/* Returns the payload rate that the link delivers, in bytes per second. */

static double link_rate(const struct cell *c)
{
	return MSS / frame_s(c) * (1 - c->loss);
}

/*
 * Returns the window in segments that the response function gives for the loss rate `p` and an RTT
 * of `rtt` seconds.
 */
static double response_window(double p, double rtt)
{
	double reno = 1.22 / sqrt(p), cubic = 1.054 * pow(rtt / p, 0.75);

	/* These links do not mark, so DCTCP behaves like Reno. */
	return node.routes[0].options.congestion == RP_CONGESTION_CUBIC ? fmax(reno, cubic) : reno;
}

/*
 * Returns the mean time from a transmission to its acknowledgement. A delayed data segment adds its
 * whole delay. A delayed ACK matters only until the next ACK, two segments later.
 */
static double mean_rtt(const struct cell *c, double window)
{
	double data = 1 + c->share * c->extent, late = c->share, ack = 0;

	for (unsigned k = 1; k < 1000; k++, late *= c->share)
		ack += late * (1 - c->share) * fmin(2 * data * k / window, c->extent);
	return rtt_s(c) * (data + ack);
}

static double response_rate(const struct cell *c)
{
	double rtt;

	if (c->loss <= 0)
		return INFINITY;
	rtt = mean_rtt(c, response_window(c->loss, rtt_s(c)));
	return response_window(c->loss, rtt) * MSS / rtt;
}

/*
 * Returns the rate that the receive window allows. The stack advertises 15/16 of its receive
 * buffer. A delayed segment holds the left edge of the window until that segment is acknowledged.
 */
static double window_rate(const struct cell *c)
{
	return node.receive_buffer_bytes * 15.0 / 16 / (rtt_s(c) * (1 + c->extent));
}

static double wanted(const struct cell *c)
{
	return fmin(fmin(link_rate(c), window_rate(c)), response_rate(c));
}

/* The state of one run. */

struct flow {
	struct sim *sim;
	struct app a, b;
	uint64_t warm; /* the warm-up bytes, which are not measured */
};

static bool all_received(void *ctx)
{
	const struct flow *f = ctx;

	return f->b.received == f->a.to_send;
}

static void flow_config(const struct cell *c, uint64_t seed, struct sim_config *config)
{
	*config = (struct sim_config){.seed = seed,
		.rtt_ns = c->rtt_ns,
		.byte_ps = 8000000 / c->mbps,
		.impair = {.drop = c->loss,
			.reorder = c->share,
			.reorder_ns = (uint64_t)((double)c->rtt_ns * c->extent)},
		.buffer_frames = buffer_frames(c),
		.check_every = 9973,
		.share_mbufs = true,
		.trust = true,
		.tcp = {node, node}};
	config->payload_mbufs = config->header_mbufs = node.send_buffer_bytes / MSS + 8192;
}

/* Prints the sender's state twice per RTT, and returns true when the transfer is complete. */
static bool print_flow(void *ctx)
{
	const struct flow *f = ctx;
	static uint64_t last_ns;
	struct rp_tcp_info i;

	if (f->sim->now_ns - last_ns >= f->sim->config.rtt_ns / 2 || f->sim->now_ns < last_ns) {
		const struct rp_tcp_counters *n = rp_tcp_counters(f->sim->host[0].stack);

		last_ns = f->sim->now_ns;
		rp_tcp_conn_info(f->a.conn, &i);
		printf("%.3f cwnd=%u ssthresh=%u pipe=%u unacked=%u unsent=%u recovery=%d reo_us=%llu "
		       "srtt_us=%llu rto_us=%llu rtx=%llu tlp=%llu rto=%llu undo=%llu timer=%s ooo=%u win=%u\n",
			(double)(last_ns % (1000 * RP_NS_PER_S)) / 1e6, i.cwnd / MSS,
			i.ssthresh / MSS, i.pipe / MSS, i.unacked / MSS, i.unsent / MSS, i.recovery,
			(unsigned long long)i.reo_window_ns / 1000,
			(unsigned long long)i.srtt_ns / 1000, (unsigned long long)i.rto_ns / 1000,
			(unsigned long long)n->rtx_segments, (unsigned long long)n->tlp,
			(unsigned long long)n->rto, (unsigned long long)n->undo, i.timer,
			(unsigned)rp_tcp_counters(f->sim->host[1].stack)->ooo_segments,
			i.send_window / MSS);
	}
	return all_received(ctx);
}

static bool warm_received(void *ctx)
{
	const struct flow *f = ctx;

	return f->b.received >= f->warm;
}

static void flow_run(struct flow *f, bool (*done)(void *ctx))
{
	SIM_CHECK(f->sim, sim_run(f->sim, f->sim->now_ns + 100000 * RP_NS_PER_S, done, f));
}

/*
 * Returns the number of segments to send. With loss, the losses must average out. Without loss,
 * cwnd must converge, which takes CUBIC several seconds on a long path at any rate.
 */
static uint64_t cell_segments(const struct cell *c)
{
	double most = opt.quick ? 20000 : 400000, n = opt.quick ? 6000 : 40000;
	double seconds = opt.quick ? 200 * rtt_s(c) : 400 * rtt_s(c);

	if (c->loss > 0)
		return (uint64_t)fmax(n, fmin((opt.quick ? 60 : 200) / c->loss, most));
	return (uint64_t)fmax(n, seconds * wanted(c) / MSS);
}

static struct result run(const struct cell *c, uint64_t seed)
{
	const struct rp_tcp_counters *n;
	struct rp_tcp_counters at;
	struct sim_config config;
	struct flow f;
	struct result r = {0};
	uint64_t start_ns, bytes = cell_segments(c) * MSS, before;

	flow_config(c, seed, &config);
	f.sim = sim_new(&config);
	app_init(&f.a, f.sim, 0, 11, 22);
	app_init(&f.b, f.sim, 1, 22, 11);
	f.a.pieces = true; /* one mbuf per segment, so no segment needs a split */
	f.a.chunk = 8 * MSS;
	f.a.close = APP_CLOSE_NEVER;
	f.b.close = APP_CLOSE_ON_FIN;
	SIM_CHECK(f.sim, app_listen(&f.b, 9, NULL) == 0);
	SIM_CHECK(f.sim, app_dial(&f.a, 9, NULL) == 0);
	while (!f.a.opened || !f.b.opened) /* a lost SYN costs one second */
		sim_step(f.sim, f.sim->now_ns + RP_NS_PER_S);
	f.warm = bytes / 2;
	f.a.to_send = f.warm + bytes;
	app_pump(&f.a);
	flow_run(&f, opt.verbose ? print_flow : warm_received);
	n = rp_tcp_counters(f.sim->host[0].stack);
	at = *n;
	r.dropped = f.sim->dropped_queue[0];
	start_ns = f.sim->now_ns;
	before = f.b.received;
	flow_run(&f, all_received);
	r.seconds = (double)(f.sim->now_ns - start_ns) / 1e9;
	r.goodput = (double)(f.b.received - before) / r.seconds;
	r.sent = n->tx_segments - at.tx_segments;
	r.rtx = n->rtx_segments - at.rtx_segments;
	r.rto = n->rto - at.rto;
	r.tlp = n->tlp - at.tlp;
	r.undo = n->undo - at.undo;
	r.dropped = f.sim->dropped_queue[0] - r.dropped;
	r.discarded = rp_tcp_counters(f.sim->host[1].stack)->drop_ooo_limit;
	app_close(&f.a);
	sim_run(f.sim, f.sim->now_ns + 100 * RP_NS_PER_S, NULL, NULL);
	SIM_CHECK(f.sim, f.a.closed && f.b.closed);
	/* Counts the bytes that arrived more than once. */
	r.spurious =
		(double)(f.sim->payload_through[0] - f.b.received) / (double)f.sim->payload_sent[0];
	sim_free(f.sim);
	return r;
}

static int by_goodput(const void *a, const void *b)
{
	const struct result *x = a, *y = b;

	return x->goodput < y->goodput ? -1 : x->goodput > y->goodput;
}

static unsigned cells, short_cells;

static bool cell_run(const struct cell *c)
{
	struct result r[RUNS_MAX], m;
	char name[160];
	double part;
	bool good;

	snprintf(name, sizeof(name), "rtt=%gms rate=%uM loss=%g%% reorder=%g%% by=%g",
		rtt_s(c) * 1e3, c->mbps, c->loss * 100, c->share * 100, c->extent);
	if (opt.only && !strstr(name, opt.only))
		return true;
	for (unsigned i = 0; i < opt.runs; i++)
		r[i] = run(c, opt.seed + i);
	qsort(r, opt.runs, sizeof(r[0]), by_goodput);
	m = r[opt.runs / 2];
	for (unsigned i = 0; i < opt.runs; i++)
		m.discarded = RP_MAX(m.discarded, r[i].discarded);
	part = m.goodput / wanted(c);
	cells++;
	good = part >= opt.least && m.spurious < 0.01 && m.rto <= RTO_MOST * (double)m.sent &&
	       m.discarded == 0;
	short_cells += !good;
	if (opt.table) {
		printf("| %g | %u | %g | %g | %g | %.2f | %.2f | %.2f | %" PRIu64 " | %" PRIu64
		       " |%s\n",
			rtt_s(c) * 1e3, c->mbps, c->loss * 100, c->share * 100, c->extent,
			m.goodput / 1e6, part, m.spurious * 100, m.rto, m.tlp,
			good ? "" : " **short**");
	} else {
		printf("%s %s goodput=%.4g MB/s part=%.3f spurious=%.2f%% "
		       "rto=%" PRIu64 " tlp=%" PRIu64 " undo=%" PRIu64 " rtx=%" PRIu64 "/%" PRIu64
		       " overflow=%" PRIu64 " discarded=%" PRIu64 " seconds=%.3g\n",
			good ? "ok  " : "FAIL", name, m.goodput / 1e6, part, m.spurious * 100,
			m.rto, m.tlp, m.undo, m.rtx, m.sent, m.dropped, m.discarded, m.seconds);
	}
	fflush(stdout);
	return good;
}

static bool matrix(void)
{
	static const struct {
		uint64_t rtt_ns;
		unsigned mbps;
	} links[] = {
		{50000, 1000}, {50000, 10000}, {1000000, 1000}, {50000000, 100}, {50000000, 1000}};
	static const double losses[] = {0, 0.0001, 0.001, 0.01, 0.05};
	static const double shares[] = {0, 0.01, 0.1, 0.5};
	static const double extents[] = {0.1, 0.5, 1, 4};
	bool good = true;

	for (unsigned l = 0; l < RP_ARRAY_SIZE(links); l++)
		for (unsigned p = 0; p < RP_ARRAY_SIZE(losses); p++)
			for (unsigned s = 0; s < RP_ARRAY_SIZE(shares); s++)
				for (unsigned e = 0; e < RP_ARRAY_SIZE(extents); e++) {
					bool part = l == 0 || l == 2 || l == 3;

					/*
					 * --quick uses one link per RTT and two reordering
					 * patterns.
					 */
					if (opt.quick &&
						(!part || (s > 0 && (s != 2 || e % 2 == 0))))
						continue;
					struct cell c = {links[l].rtt_ns, links[l].mbps, losses[p],
						shares[s], extents[e]};

					if (shares[s] <= 0) {
						if (e > 0)
							continue;
						c.extent = 0;
					}
					good &= cell_run(&c);
				}
	return good;
}

int main(int argc, char **argv)
{
	static const struct option options[] = {{"quick", 0, NULL, 'q'}, {"seed", 1, NULL, 's'},
		{"runs", 1, NULL, 'r'}, {"only", 1, NULL, 'o'}, {"table", 0, NULL, 't'},
		{"verbose", 0, NULL, 'v'}, {"config", 1, NULL, 'c'}, {"least", 1, NULL, 'l'},
		{NULL, 0, NULL, 0}};
	bool good;
	int o;

	while ((o = getopt_long(argc, argv, "", options, NULL)) != -1) {
		if (o == 'q')
			opt.quick = true;
		else if (o == 's')
			opt.seed = strtoull(optarg, NULL, 0);
		else if (o == 'r')
			opt.runs = (unsigned)strtoul(optarg, NULL, 0);
		else if (o == 'o')
			opt.only = optarg;
		else if (o == 't')
			opt.table = true;
		else if (o == 'v')
			opt.verbose = true;
		else if (o == 'l')
			opt.least = strtod(optarg, NULL);
		else if (o == 'c')
			opt.config = optarg;
		else
			return 2;
	}
	if (opt.runs == 0)
		opt.runs = opt.quick ? 1 : 3;
	if (opt.runs > RUNS_MAX)
		return 2;
	node = test_node_tcp_config(opt.config);
	if (opt.table)
		printf("| ms | Mbit/s | loss %% | reordered %% | by, round trips | MB/s | part | "
		       "spurious %% | timeouts | probes |\n|---|---|---|---|---|---|---|---|---|---|\n");
	else
		printf("seed %" PRIu64 "\n", opt.seed);
	if (sim_eal())
		return 1;
	good = matrix();
	printf("%s%u cells, %u runs each from seed %" PRIu64 ": %u fell short\n",
		opt.table ? "\n" : "", cells, opt.runs, opt.seed, short_cells);
	return good ? 0 : 1;
}
