/* SPDX-License-Identifier: Apache-2.0 */
/*
 * Measures the CPU cost of a message through a queue. One thread alternately polls two of
 * ringperf's minimal nodes, which are joined by a pair of net_ring ports.
 *
 *   message_cost deliver [MESSAGES [QUEUES]]  64-byte messages to the other node, 256 in flight
 *   message_cost rr [REQUESTS]                a request and a reply through two queues
 *   message_cost deliver-alone|rr-alone       the same within one node, without a link
 *
 * With `steps` as the first argument, a virtual clock advances by 1 us in each loop iteration. The
 * instruction count under callgrind is then repeatable; see test/integration/perf/instructions.py.
 */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include <rte_eal.h>
#include <rte_mbuf.h>

#include <net/port/port.h>

#include "node.h"

#define BURST 32
#define WINDOW 256u
#define SIZE 64
#define MBUFS 16383u
#define ITERATIONS_MAX 2000000000ull

static struct perf_options options[2];
static struct perf_worker workers[2];
static struct perf_run runs[2];
static uint64_t wanted, sent, completed, iterations, now_ns = RP_NS_PER_S;
static bool steps, rr;
static unsigned queues = 1, next_queue;
static uint32_t hashes[PERF_NODE_QUEUES_MAX];
static char request_queues[PERF_NODE_QUEUES_MAX][20] = {"requests"};
static const char *reply_queue = "replies";

static void die(const char *why)
{
	fprintf(stderr, "message_cost: %s\n", why);
	exit(2);
}

static uint64_t clock_ns(void)
{
	struct timespec ts;

	clock_gettime(CLOCK_MONOTONIC, &ts);
	return (uint64_t)ts.tv_sec * RP_NS_PER_S + (uint64_t)ts.tv_nsec;
}

/* ---- Producer and consumer ---- */

static void on_response(struct perf_node *e, uint64_t token, bool good, uint64_t at_ns)
{
	if (!good)
		die("a put was refused");
	if (!rr)
		completed++;
}

static void on_message(struct perf_node *e, const struct perf_node_message *m, uint64_t at_ns)
{
	if (!rr)
		return;
	/* The first byte is 1 in a reply and 0 in a request. */
	if (m->value[0] == 1) {
		completed++;
		return;
	}
	if (!perf_node_put(e, reply_queue, PERF_NODE_TOKEN_MIN, "\1", 1, at_ns))
		die("no buffer");
}

static void send_requests(struct perf_node *e);

/* Sends the next request in the same iteration, as the mode rr does. */
static void after_events(struct perf_node *e, uint64_t at_ns)
{
	if (rr && e == runs[0].state)
		send_requests(e);
}

static const struct perf_node_ops ops = {
	.on_response = on_response, .on_message = on_message, .after_events = after_events};

static void send_requests(struct perf_node *e)
{
	unsigned window = rr ? 1 : WINDOW;

	while (sent < wanted && sent - completed < window) {
		perf_node_prefetch(e, hashes, next_queue, queues);
		if (!perf_node_put(
			    e, request_queues[next_queue], PERF_NODE_TOKEN_MIN, "\0", 1, now_ns))
			die("no buffer");
		sent++;
		next_queue = next_queue + 1 < queues ? next_queue + 1 : 0;
	}
}

/* ---- Polling ---- */

static void poll_node(unsigned i)
{
	struct rte_mbuf *burst[BURST];
	uint16_t n = 0;

	iterations++;
	now_ns = steps ? now_ns + RP_NS_PER_US : clock_ns();
	if (workers[i].queue)
		n = rp_port_rx(workers[i].queue, burst, BURST, now_ns);
	if (n > 0)
		perf_node_rx(&runs[i], 0, burst, n, now_ns);
	if (i == 0)
		send_requests(runs[0].state);
	perf_node_poll(&runs[i], now_ns);
	if (workers[i].queue)
		rp_port_tx_flush(workers[i].queue, now_ns);
	if (runs[i].why)
		die(runs[i].why);
}

static void run_until(uint64_t count, unsigned ends)
{
	wanted = count;
	for (uint64_t turns = 0; completed < wanted; turns++) {
		for (unsigned i = 0; i < ends; i++)
			poll_node(i);
		if (turns > ITERATIONS_MAX)
			die("the run did not finish");
	}
}

/* ---- Setup ---- */

static struct rte_mempool *pool(const char *name, unsigned i, uint32_t count, uint16_t room)
{
	char text[32], error[RP_PORT_ERROR_SIZE];
	struct rte_mempool *p;

	snprintf(text, sizeof(text), "%s%u", name, i);
	p = rp_pool_create(text, count, room, 0, -1, error, sizeof(error));
	if (!p)
		die(error);
	return p;
}

static void make_node(unsigned i, struct rp_port *port)
{
	struct perf_options *o = &options[i];
	struct perf_worker *w = &workers[i];
	struct rp_tcp_config *t = &w->tcp_config;

	*o = (struct perf_options){.server = i == 1,
		.size = SIZE,
		.tcp_port = 7117,
		.has_peer = true,
		.peer = {10, 0, 0, (uint8_t)(2 - i)},
		.connect_ns = RP_NEVER};
	w->pool = pool("messages", i, MBUFS, 2048);
	w->frame_pool = pool("frames", i, MBUFS, 640);
	runs[i] = (struct perf_run){.options = o, .worker = w, .begun_ns = now_ns};
	if (port) {
		struct rp_port_info info;

		rp_port_info(port, &info);
		w->port = port;
		w->queue = rp_port_queue(port, 0);
		*t = (struct rp_tcp_config){
			.net = {.iface = {.mtu = 1500,
					.addresses = {{.ip = RP_IP4(10, 0, 0, (uint8_t)(i + 1)),
						.prefix_length = 24}},
					.rx_csum = true},
				.header_pool = pool("headers", i, MBUFS, 192),
				.control_pool = pool("control", i, 4095, 2048),
				.seed = 1},
			.connections_max = 16,
			.seed = 1,
		};
		t->net.payload_pool = t->net.control_pool;
		memcpy(t->net.iface.mac, info.mac, sizeof(info.mac));
	}
	if (perf_node_start(&runs[i], &ops, now_ns) != 0)
		die(runs[i].why);
}

static void make_pair(void)
{
	struct rp_port_config config = {.queues = 1, .checksum = RP_PORT_CHECKSUM_SW};
	struct rp_port *ports[2];
	char error[512];

	if (rp_port_create_pair(&config, ports, error, sizeof(error)) < 0)
		die(error);
	for (unsigned i = 0; i < 2; i++)
		make_node(i, ports[i]);
	for (unsigned i = 0; i < queues; i++) {
		if (i > 0)
			snprintf(request_queues[i], sizeof(request_queues[i]), "q-%u", i);
		hashes[i] = rp_queue_hash(request_queues[i], strlen(request_queues[i]));
		perf_node_consume(runs[1].state, request_queues[i]);
		perf_node_set_dispatcher(runs[0].state, request_queues[i], PERF_NODE_SERVER);
		poll_node(1);
	}
	perf_node_consume(runs[0].state, reply_queue);
	perf_node_set_dispatcher(runs[1].state, reply_queue, PERF_NODE_CLIENT);
	while (!perf_node_is_up(runs[0].state, now_ns) || !perf_node_is_up(runs[1].state, now_ns)) {
		poll_node(0);
		poll_node(1);
	}
}

static int start_eal(void)
{
	static char *eal[] = {(char *)"message_cost", (char *)"--no-huge", (char *)"-m",
		(char *)"320", (char *)"--no-pci", (char *)"--no-telemetry", (char *)"--no-shconf",
		(char *)"-l", (char *)"0", (char *)"--log-level=1", NULL};

	return rte_eal_init(RP_ARRAY_SIZE(eal) - 1, eal);
}

int main(int argc, char **argv)
{
	uint64_t count, begin_ns;
	unsigned ends = 2;

	if (argc > 1 && strcmp(argv[1], "steps") == 0) {
		steps = true;
		argc--;
		argv++;
	}
	if (argc < 2 || argc > 4)
		die("usage: message_cost [steps] deliver|rr|deliver-alone|rr-alone [COUNT [QUEUES]]");
	rr = strncmp(argv[1], "rr", 2) == 0;
	count = argc > 2 ? strtoull(argv[2], NULL, 10) : 200000;
	if (argc > 3 && strcmp(argv[1], "deliver") == 0)
		queues = (unsigned)atoi(argv[3]);
	if (count == 0 || queues - 1 >= PERF_NODE_QUEUES_MAX ||
		(!rr && strncmp(argv[1], "deliver", 7) != 0) || start_eal() < 0)
		die("invalid mode or count, or EAL failed to start");
	now_ns = steps ? RP_NS_PER_S : clock_ns();
	if (strstr(argv[1], "-alone")) {
		ends = 1;
		make_node(0, NULL);
		perf_node_consume(runs[0].state, request_queues[0]);
		perf_node_consume(runs[0].state, reply_queue);
	} else {
		make_pair();
	}
	run_until(RP_MAX(1000u, 10 * queues), ends);
	iterations = 0;
	begin_ns = clock_ns();
	run_until(wanted + count, ends);
	printf("%s: %" PRIu64 ", %.0f ns each in %.2f loop iterations, both ends in one thread\n",
		argv[1], count, (double)(clock_ns() - begin_ns) / (double)count,
		(double)iterations / (double)count);
	for (unsigned i = 0; i < ends; i++) {
		const struct perf_node *e = runs[i].state;

		if (runs[i].faults > 0 || (rr && e->received < count))
			die("messages are missing");
		perf_node_stop(&runs[i], now_ns);
	}
	return 0;
}
