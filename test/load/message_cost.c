/* SPDX-License-Identifier: Apache-2.0 */
/*
 * Measures the engine-only CPU cost of a message. The producer and the consumer call the datapath
 * directly (queue/service.h), so no client connection is included. One thread alternately polls two
 * datapaths, which are joined by a pair of net_ring ports.
 *
 *   message_cost deliver [MESSAGES [QUEUES]]  64-byte messages to the other node, 256 in flight
 *   message_cost rr [REQUESTS]                a request and a reply through two queues
 *   message_cost deliver-alone|rr-alone       the same within one node, without a link
 *
 * Every message is confirmed, delivered and acked. The messages for one queue are published in
 * batches of at most 32. With several queues, each message is a batch of its own.
 *
 * With `steps` as the first argument, a virtual clock advances by 1 us in each loop iteration. The
 * instruction count under callgrind is then repeatable; see test/harness/instructions.py.
 */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include <rte_eal.h>
#include <rte_mbuf.h>

#include <base/util/log.h>
#include <base/util/rand.h>
#include <dataplane/shard/datapath.h>
#include <net/port/port.h>
#include <queue/service.h>

#include "../eal.h"
#include "callgrind.h"

#define BURST 32
#define WINDOW 256u
#define BATCH_MAX 32u
#define SIZE 64
#define MBUFS 8191u
#define QUEUES_MAX 16384u
#define LINK_PORT 7400
/** The run has failed after this many rounds without progress. */
#define IDLE_ROUNDS_MAX 20000000u
/** The index of the queue of replies. */
#define REPLIES QUEUES_MAX
/** More than the publishes and acks that can wait for their results. */
#define OPERATIONS_MAX (4 * WINDOW)

struct queue {
	char text[16];
	struct node *consumer_node;
	struct rp_subscriber consumer;
};

/** A delivery that the consumer has yet to ack, because a callback must not call the datapath. */
struct delivery {
	struct queue *queue;
	uint64_t last_event;
	struct rp_queue_range ids;
};

struct node {
	uint64_t id;
	struct rp_datapath *datapath;
	struct rp_service *service;
	struct rp_queue_budget budget;
	struct rp_port_queue *port;
	unsigned delivery_count;
	struct delivery deliveries[WINDOW];
};

static struct node nodes[2];
static struct queue queues[QUEUES_MAX + 1];
static unsigned node_count = 2, queue_count = 1, next_queue;
static uint64_t wanted, sent, confirmed, completed, iterations, now_ns = RP_NS_PER_S;
/** The operations from index `unanswered` on are unused. */
static struct rp_operation *operations[OPERATIONS_MAX];
static unsigned unanswered;
static bool steps, rr;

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

/* ---- The datapath's callbacks ---- */

/* Stands in for the control thread, which needs to do nothing here. */
static int on_post(void *ctx, unsigned to, const struct rp_ring_msg *message)
{
	rp_ring_msg_free(message);
	return 0;
}

static void on_random(void *ctx, void *out, size_t length)
{
	static struct rp_rand random = {.state = 1};

	for (size_t i = 0; i < length; i++)
		((uint8_t *)out)[i] = (uint8_t)rp_rand_u64(&random);
}

static void on_result(struct rp_operation *op, const struct rp_queue_result *result)
{
	if (result->status != RP_Q_OK || result->count > 0)
		die("a publish or an ack failed");
	confirmed += result->published;
	operations[--unanswered] = op;
}

static uint32_t on_deliver(
	struct rp_subscriber *sub, const struct rp_queue_delivery *d, uint32_t count)
{
	struct queue *q = RP_CONTAINER_OF(sub, struct queue, consumer);
	const uint8_t *message = d->batch.data;
	struct node *n = q->consumer_node;

	for (uint32_t i = 0; i < d->count; i++, message += rp_message_bytes(message))
		if (rp_message_read(message).value.length != SIZE)
			die("a message has the wrong size");
	if (d->deliveries != 1 || n->delivery_count == WINDOW)
		die("a message was delivered twice");
	n->deliveries[n->delivery_count++] =
		(struct delivery){q, d->first_event + 2 * (d->count - 1), {d->first_id, d->count}};
	return d->count;
}

static bool on_notice(struct rp_subscriber *sub, const struct rp_queue_notice *notice)
{
	if (notice->kind == RP_NOTICE_REVOCATION)
		die("a message was revoked");
	return true;
}

static void on_ended(struct rp_subscriber *sub, enum rp_queue_end reason)
{
	die("a subscription has ended");
}

/* ---- Producer and consumer ---- */

static void submit(struct node *n, enum rp_queue_command type, const struct queue *q,
	struct rp_span head, struct rp_span rest)
{
	struct rp_queue_request request = {
		.type = type, .name = q->consumer.name, .hash = q->consumer.hash};

	if (unanswered == OPERATIONS_MAX ||
		rp_service_submit(n->service, operations[unanswered++], &request, head, rest) != 0)
		die("the datapath applied backpressure");
}

static void publish(struct node *n, const struct queue *q, uint32_t count)
{
	static uint8_t value[SIZE],
		batch[BATCH_MAX * (sizeof(struct rp_message_header) + 1 + SIZE)];
	const struct rp_message m = {.key = {(const uint8_t *)"x", 1}, .value = {value, SIZE}};
	const struct rp_queue_publish head = {.count = count};
	uint8_t *end = batch;

	for (uint32_t i = 0; i < count; i++)
		end = rp_message_write(end, &m);
	submit(n, RP_QUEUE_PUBLISH, q, (struct rp_span){(const uint8_t *)&head, sizeof(head)},
		(struct rp_span){batch, (size_t)(end - batch)});
}

static void consume(struct node *n)
{
	for (unsigned i = 0; i < n->delivery_count; i++) {
		const struct delivery *d = &n->deliveries[i];
		struct queue *q = d->queue;
		struct rp_queue_ack ack = {0};

		rp_subscriber_written(&q->consumer, d->last_event);
		if (rr && q != &queues[REPLIES])
			publish(n, &queues[REPLIES], d->ids.count);
		else
			completed += d->ids.count;
		memcpy(ack.consumer, q->consumer.uuid, RP_UUID_BYTES);
		submit(n, RP_QUEUE_ACK, q, (struct rp_span){(const uint8_t *)&ack, sizeof(ack)},
			(struct rp_span){(const uint8_t *)&d->ids, sizeof(d->ids)});
	}
	n->delivery_count = 0;
}

static void produce(struct node *n)
{
	uint64_t done = rr ? completed : RP_MIN(completed, confirmed);
	uint64_t limit = RP_MIN(wanted, done + (rr ? 1 : WINDOW));

	while (sent < limit) {
		uint32_t count = queue_count > 1 ? 1 : (uint32_t)RP_MIN(limit - sent, BATCH_MAX);

		publish(n, &queues[next_queue], count);
		sent += count;
		next_queue = next_queue + 1 < queue_count ? next_queue + 1 : 0;
	}
}

/* ---- Polling ---- */

static void poll_node(struct node *n)
{
	struct rte_mbuf *burst[BURST];
	unsigned count;

	iterations++;
	now_ns = steps ? now_ns + RP_NS_PER_US : clock_ns();
	count = n->port ? rp_port_rx(n->port, burst, BURST, now_ns) : 0;
	if (count > 0)
		rp_datapath_rx(n->datapath, 0, burst, count, now_ns);
	rp_datapath_poll_tcp(n->datapath, now_ns);
	rp_datapath_poll_engine(n->datapath, now_ns);
	consume(n);
	if (n == &nodes[0])
		produce(n);
	rp_datapath_poll_engine(n->datapath, now_ns);
	rp_datapath_poll_out(n->datapath, now_ns);
	if (!n->port)
		return;
	do {
		count = rp_datapath_tx(
			n->datapath, 0, burst, RP_MIN(rp_port_tx_space(n->port), BURST));
		rp_port_tx_burst(n->port, burst, count, now_ns);
	} while (count == BURST);
	rp_port_tx_flush(n->port, now_ns);
}

static void poll_until(bool (*done)(void))
{
	uint64_t seen = completed;

	for (unsigned idle = 0; !done(); idle++) {
		for (unsigned i = 0; i < node_count; i++)
			poll_node(&nodes[i]);
		if (completed > seen)
			idle = 0;
		seen = completed;
		if (idle > IDLE_ROUNDS_MAX)
			die("the run did not finish");
	}
}

static bool all_are_settled(void)
{
	return completed == wanted && unanswered == 0;
}

static bool links_are_up(void)
{
	return rp_links_up_count(rp_datapath_links(nodes[0].datapath)) > 0 &&
	       rp_links_up_count(rp_datapath_links(nodes[1].datapath)) > 0;
}

/* Returns true when each node dispatches the queues that the node consumes. */
static bool queues_are_placed(void)
{
	struct rp_queues_totals first, last;

	rp_queues_totals(rp_datapath_queues(nodes[0].datapath), &first);
	rp_queues_totals(rp_datapath_queues(nodes[node_count - 1].datapath), &last);
	return first.consumers >= 1 && last.consumers >= queue_count;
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

static void add_port(struct node *n, struct rp_port *port, struct rp_datapath_config *c)
{
	unsigned i = (unsigned)(n - nodes);
	struct rte_mempool *data = pool("data", i, MBUFS, 2048),
			   *frames = pool("frames", i, MBUFS, 640);
	struct rp_port_info info;

	rp_port_info(port, &info);
	n->port = rp_port_queue(port, 0);
	c->port_count = 1;
	c->stack_shards = c->link_shards = 1;
	c->listen_port = LINK_PORT;
	c->tcp[0] = (struct rp_tcp_config){
		.net = {.iface = {.mtu = 1500,
				.addresses = {{.ip = RP_IP4(10, 0, 0, (uint8_t)n->id),
					.prefix_length = 24}},
				.rx_csum = true},
			.header_pool = frames,
			.control_pool = frames,
			.payload_pool = data,
			.seed = 1},
		.connections_max = 16,
		.send_buffer_bytes = 4u << 20,
		.receive_buffer_bytes = 4u << 20,
		.seed = 1,
	};
	memcpy(c->tcp[0].net.iface.mac, info.mac, sizeof(info.mac));
	c->links = (struct rp_links_config){
		.node = n->id,
		.boot = n->id,
		.per_peer = 1,
		.heartbeat_ns = RP_NS_PER_S,
		.dead_after_ns = c->queue.dead_after_ns,
		.handshake_grace_ns = c->queue.dead_after_ns,
		.peers_max = 4,
		.handshakes_max = 4,
		.data_pool = data,
		.pool = frames,
	};
	c->streams.pool = data;
}

static void make_node(unsigned i, struct rp_port *port)
{
	static const struct rp_datapath_ops datapath_ops = {.post = on_post, .random = on_random};
	static struct rp_datapath_config c;
	struct node *n = &nodes[i];

	n->id = i + 1;
	n->budget.limit_bytes = 512u << 20;
	c = (struct rp_datapath_config){
		.shards = 1,
		.streams = {.window_bytes = 1u << 20, .dead_after_ns = 60 * RP_NS_PER_S},
		.queue = {.node = n->id,
			.seed = n->id,
			.queues_max = 2 * QUEUES_MAX,
			.consumers_max = 2 * QUEUES_MAX,
			.dead_after_ns = 60 * RP_NS_PER_S,
			.accept_ns = 60 * RP_NS_PER_S,
			.pin_ns = 60 * RP_NS_PER_S,
			.budget = &n->budget,
			.limits = {.value_bytes_max = 1u << 20,
				.depth_max = 65536,
				.bytes_max = 256u << 20,
				.replay_bytes = 32u << 20,
				.resume_ns = 5 * RP_NS_PER_S,
				.idle_ns = 600 * RP_NS_PER_S}},
	};
	if (port)
		add_port(n, port, &c);
	else
		c.streams.pool = pool("data", i, 255, 2048);
	n->datapath = rp_datapath_create(&c, &datapath_ops, n, now_ns);
	if (!n->datapath)
		die("cannot create a datapath");
	n->service = rp_datapath_service(n->datapath);
	for (uint64_t id = 1; id <= node_count; id++)
		rp_datapath_on_message(n->datapath, RP_DATAPATH_CONTROL,
			&(struct rp_ring_msg){
				.type = RP_RING_MSG_SET_NODE, .set_node = {id, RP_NODE_ONLINE}},
			now_ns);
}

static void make_pair(void)
{
	struct rp_port_config config = {.queues = 1, .checksum = RP_PORT_CHECKSUM_SW};
	struct rp_port *ports[2];
	char error[512];

	if (rp_port_create_pair(&config, ports, error, sizeof(error)) < 0)
		die(error);
	for (unsigned i = 0; i < 2; i++) {
		const struct rp_port_endpoint address = {
			.endpoint = {.family = 4,
				.port = LINK_PORT,
				.addr = {10, 0, 0, (uint8_t)(2 - i)}}};
		const struct rp_ring_msg m = rp_ring_msg_set_peer(
			&(struct rp_ring_set_peer){.node = 2 - i, .shards = 1}, &address, 1, "");

		make_node(i, ports[i]);
		rp_datapath_on_message(nodes[i].datapath, RP_DATAPATH_CONTROL, &m, now_ns);
	}
	poll_until(links_are_up);
}

static void subscribe(struct node *n, unsigned index)
{
	static const struct rp_subscriber_ops ops = {on_deliver, on_notice, on_ended};
	struct queue *q = &queues[index];
	struct rp_queue_subscription request = {.settings = {.prefetch = 1024}};

	q->consumer_node = n;
	q->consumer = (struct rp_subscriber){.ops = &ops,
		.name = {(const uint8_t *)q->text, (size_t)sprintf(q->text, "q-%u", index)}};
	memset(q->consumer.uuid, 0x5a, RP_UUID_BYTES);
	memcpy(q->consumer.uuid, &index, sizeof(index));
	if (rp_subscriber_open(n->service, &q->consumer, &request) != 0)
		die("cannot subscribe");
}

static void make_operations(void)
{
	static struct rp_operation storage[OPERATIONS_MAX];

	for (unsigned i = 0; i < OPERATIONS_MAX; i++) {
		storage[i].done = on_result;
		operations[i] = &storage[i];
	}
}

static int start_eal(void)
{
	static char *eal[] = {(char *)"message_cost", (char *)"--no-huge", (char *)"-m",
		(char *)"320", (char *)"--no-pci", (char *)"--no-telemetry", (char *)"--no-shconf",
		(char *)"-l", (char *)"0", (char *)"--log-level=1", NULL};

	if (steps)
		return test_eal_init(320);
	return rte_eal_init(RP_ARRAY_SIZE(eal) - 1, eal);
}

int main(int argc, char **argv)
{
	uint64_t count, begin_ns;

	if (argc > 1 && strcmp(argv[1], "steps") == 0) {
		steps = true;
		argc--;
		argv++;
	}
	if (argc < 2 || argc > 4)
		die("usage: message_cost [steps] deliver|rr|deliver-alone|rr-alone [COUNT [QUEUES]]");
	rr = strncmp(argv[1], "rr", 2) == 0;
	count = argc > 2 ? strtoull(argv[2], NULL, 10) : 200000;
	if (argc > 3 && !rr)
		queue_count = (unsigned)atoi(argv[3]);
	if (count == 0 || queue_count - 1 >= QUEUES_MAX ||
		(!rr && strncmp(argv[1], "deliver", 7) != 0) || start_eal() < 0)
		die("invalid mode or count, or EAL failed to start");
	rp_log_set_level(RP_LOG_CRIT);
	now_ns = steps ? RP_NS_PER_S : clock_ns();
	if (strstr(argv[1], "-alone")) {
		node_count = 1;
		make_node(0, NULL);
	} else {
		make_pair();
	}
	make_operations();
	for (unsigned i = 0; i < queue_count; i++)
		subscribe(&nodes[node_count - 1], i);
	subscribe(&nodes[0], REPLIES);
	poll_until(queues_are_placed);
	wanted = RP_MAX(1000u, 10 * queue_count);
	poll_until(all_are_settled);
	CALLGRIND_START_INSTRUMENTATION;
	iterations = 0;
	begin_ns = clock_ns();
	wanted += count;
	poll_until(all_are_settled);
	printf("%s, engine only: %" PRIu64
	       ", %.0f ns each in %.2f loop iterations, both ends in one thread\n",
		argv[1], count, (double)(clock_ns() - begin_ns) / (double)count,
		(double)iterations / (double)count);
	for (unsigned i = 0; i < node_count; i++) {
		struct rp_queues_totals totals;

		rp_queues_totals(rp_datapath_queues(nodes[i].datapath), &totals);
		if (totals.messages > 0)
			die("messages remain in the queues");
		rp_datapath_destroy(nodes[i].datapath);
	}
	return 0;
}
