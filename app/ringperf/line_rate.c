/* SPDX-License-Identifier: Apache-2.0 */

/* The steps of the producing end of the mode line-rate. See line_rate.h. */

#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <base/util/escape.h>
#include <etcdserverpb/rpc.pb-c.h>
#include <ringpost/v1/admin.pb-c.h>

#include "embedded.h"
#include "line_rate.h"
#include "line_rate_consumer.h"
#include "queues.h"
#include "result.h"

#define DEFINITIONS "/ringpost/queues/"
#define KEY_BYTES (sizeof(DEFINITIONS) + PERF_QUEUE_NAME_BYTES)
/** The single messages in each queue whose median is the round trip of the idle path. */
#define PROBES 15
#define PROBE_BYTES 64
/** The pause between two checks of a condition. */
#define PAUSE_US 5000
/** The consumer's job outlasts the measured time by this many --connect-s. */
#define ORDER_TIMEOUTS 60

struct test {
	struct perf_host *host;
	const struct perf_options *options;
	struct perf_admin admin;
	Ringpost__V1__NodesReply *nodes;
	struct perf_line_order order;
	struct perf_line_end producer;
	struct perf_line_end consumer; /**< Only with --consumer-socket. */
	struct rp_client *requester;   /**< The client that has ordered the consumer otherwise. */
	struct perf_line_rate result;
	char error[768]; /**< The first error, or an empty string. */
};

/* Records an error, and returns false. */
__attribute__((format(printf, 2, 3))) static bool test_fail(struct test *t, const char *format, ...)
{
	va_list args;

	va_start(args, format);
	if (t->error[0] == '\0')
		vsnprintf(t->error, sizeof(t->error), format, args);
	va_end(args);
	return false;
}

/* Returns false once the consumer has failed or a signal has arrived. Otherwise pauses briefly. */
static bool may_wait(struct test *t)
{
	struct rp_client_event e;

	if (atomic_load(&perf_stop_requested))
		return test_fail(t, "interrupted");
	if (t->consumer.is_started && atomic_load(&t->consumer.run->ended))
		return test_fail(t, "the consumer has failed: %s", t->consumer.run->why);
	if (t->requester && rp_client_poll(t->requester, &e, 1, 0) > 0 &&
		e.type == RP_CLIENT_JOB_DONE)
		return test_fail(t, "the consumer has ended with %s: %s", e.code, e.reason);
	usleep(PAUSE_US);
	return true;
}

/* ---- The nodes ---- */

static uint32_t common_multiple(uint32_t a, uint32_t b)
{
	uint32_t multiple = a;

	while (b > 0 && multiple % b != 0 && multiple < PERF_PARTS_MAX)
		multiple += a;
	return RP_MIN(multiple, (uint32_t)PERF_PARTS_MAX);
}

/* Returns a number of queues that every node's shards and links divide evenly. */
static uint32_t queues_for(const Ringpost__V1__NodesReply *nodes)
{
	uint32_t count = 1;

	for (size_t i = 0; i < nodes->n_nodes; i++) {
		count = common_multiple(count, nodes->nodes[i]->shards);
		count = common_multiple(count, nodes->nodes[i]->links);
	}
	return count;
}

static bool read_nodes(struct test *t)
{
	Ringpost__V1__NodesRequest request = RINGPOST__V1__NODES_REQUEST__INIT;

	if (perf_admin_open(&t->admin, t->options))
		t->nodes = perf_admin_call(&t->admin, 0, PERF_ADMIN_PATH("Nodes"), &request.base,
			&ringpost__v1__nodes_reply__descriptor);
	if (!t->nodes)
		return test_fail(t,
			"cannot ask the node at --socket: %s; give --endpoint its admin_socket as unix:PATH",
			t->admin.error);
	if (t->nodes->n_nodes < 2)
		return test_fail(t, "the node has no peer; link two nodes first");
	return true;
}

static void name_node(const struct test *t, struct perf_line_node *node, uint64_t id)
{
	node->id = id;
	snprintf(node->name, sizeof(node->name), "%" PRIx64, id);
	for (size_t i = 0; i < t->nodes->n_nodes; i++) {
		const Ringpost__V1__NodeView *view = t->nodes->nodes[i];

		if (view->node == id && view->name[0])
			rp_escape(node->name, sizeof(node->name), view->name, strlen(view->name));
	}
}

/* Returns the `node` of perf_admin_call() for one of the two nodes. */
static uint64_t addressee(const struct test *t, unsigned end)
{
	return end == PERF_SENDER ? 0 : t->result.nodes[end].id;
}

static bool fail_at_node(struct test *t, unsigned end)
{
	return test_fail(t, "cannot ask node %s: %s", t->result.nodes[end].name, t->admin.error);
}

/* Finds the smaller of the two nodes' deliver.window_kib. */
static bool read_stream_window(struct test *t)
{
	static const char option[] = " window_kib: ";
	Ringpost__V1__ConfigRequest request = RINGPOST__V1__CONFIG_REQUEST__INIT;

	t->result.stream_window_bytes = UINT64_MAX;
	for (unsigned end = 0; end < PERF_LINE_ENDS; end++) {
		Ringpost__V1__ConfigReply *reply =
			perf_admin_call(&t->admin, addressee(t, end), PERF_ADMIN_PATH("Config"),
				&request.base, &ringpost__v1__config_reply__descriptor);
		const char *line = reply ? strstr(reply->yaml, option) : NULL;

		if (line) {
			uint64_t bytes = strtoull(line + strlen(option), NULL, 10) << 10;

			t->result.stream_window_bytes =
				RP_MIN(t->result.stream_window_bytes, bytes);
		}
		if (!perf_admin_free(reply))
			return fail_at_node(t, end);
	}
	return true;
}

/* Reads the bytes that each link to the receiver has sent. */
static bool read_links(struct test *t, struct perf_line_links *links)
{
	Ringpost__V1__LinksRequest request = RINGPOST__V1__LINKS_REQUEST__INIT;
	Ringpost__V1__LinksReply *reply = perf_admin_call(&t->admin, 0, PERF_ADMIN_PATH("Links"),
		&request.base, &ringpost__v1__links_reply__descriptor);

	for (size_t i = 0; reply && i < reply->n_links; i++) {
		const Ringpost__V1__LinkView *bundle = reply->links[i];

		if (bundle->node != t->result.nodes[PERF_RECEIVER].id)
			continue;
		links->downs = bundle->downs;
		for (size_t k = 0; k < bundle->n_bundle_links; k++) {
			const Ringpost__V1__BundleLink *link = bundle->bundle_links[k];

			if (link->link >= RP_SHARDS_MAX || strcmp(link->state, "up") != 0)
				continue;
			links->bytes[link->link] = link->bytes_sent;
			links->count = RP_MAX(links->count, link->link + 1);
			links->uses_kernel = strcmp(link->transport, "ktcp") == 0;
		}
	}
	return perf_admin_free(reply) || fail_at_node(t, PERF_SENDER);
}

static bool read_counters(struct test *t, struct perf_line_rate *out)
{
	for (unsigned end = 0; end < PERF_LINE_ENDS; end++)
		if (!perf_shards_read(&t->admin, addressee(t, end), &out->nodes[end].shards))
			return fail_at_node(t, end);
	return read_links(t, &out->links);
}

/* ---- The queues ---- */

/* Writes the name of queue `n`. The reply queues follow the queues of the messages. */
static char *queue_at(const struct test *t, uint32_t n, char name[PERF_QUEUE_NAME_BYTES])
{
	uint32_t count = t->order.queues;

	queues_name(t->producer.run, n < count ? "" : QUEUES_REPLIES, n % count, name);
	return name;
}

static ProtobufCBinaryData text_bytes(char *text)
{
	return (ProtobufCBinaryData){.data = (uint8_t *)text, .len = strlen(text)};
}

static bool define_queues(struct test *t)
{
	static const char *const durabilities[] = {"memory", "replicated", "disk"};
	Etcdserverpb__PutRequest request = ETCDSERVERPB__PUT_REQUEST__INIT;
	char name[PERF_QUEUE_NAME_BYTES], key[KEY_BYTES], value[64];

	for (uint32_t n = 0; n < 2 * t->order.queues; n++) {
		bool is_reply = n >= t->order.queues;
		char copies[32] = "";

		if (!is_reply && t->options->copies > 0)
			snprintf(copies, sizeof(copies), ",\"copies\":%u", t->options->copies);
		snprintf(value, sizeof(value), "{\"durability\":\"%s\"%s}",
			durabilities[is_reply ? PERF_MEMORY : t->options->durability], copies);
		snprintf(key, sizeof(key), DEFINITIONS "%s", queue_at(t, n, name));
		request.key = text_bytes(key);
		request.value = text_bytes(value);
		if (!perf_admin_free(perf_admin_call(&t->admin, 0, "/etcdserverpb.KV/Put",
			    &request.base, &etcdserverpb__put_response__descriptor)))
			return test_fail(t, "cannot define queue %s: %s", name, t->admin.error);
	}
	return true;
}

/* Returns the node that has a consumer of queue `n`, or 0 if there is none or the call fails. */
static uint64_t consumer_node(struct test *t, uint32_t n)
{
	Ringpost__V1__RouteRequest request = RINGPOST__V1__ROUTE_REQUEST__INIT;
	Ringpost__V1__RouteReply *reply;
	char name[PERF_QUEUE_NAME_BYTES];
	uint64_t node = 0;

	request.queue = queue_at(t, n, name);
	reply = perf_admin_call(&t->admin, 0, PERF_ADMIN_PATH("Route"), &request.base,
		&ringpost__v1__route_reply__descriptor);
	for (size_t i = 0; reply && i < reply->n_places; i++)
		if (reply->places[i]->consumers > 0)
			node = reply->places[i]->node;
	perf_admin_free(reply);
	return node;
}

/* Returns true if a queue has a consumer, or if one of the two nodes has puts for it in flight. */
static bool is_in_use(struct test *t)
{
	Ringpost__V1__ListRequest request = RINGPOST__V1__LIST_REQUEST__INIT;
	bool in_use = false;

	request.queue = t->producer.prefix;
	for (unsigned end = 0; end < PERF_LINE_ENDS; end++) {
		Ringpost__V1__QueuesReply *reply =
			perf_admin_call(&t->admin, addressee(t, end), PERF_ADMIN_PATH("Queues"),
				&request.base, &ringpost__v1__queues_reply__descriptor);

		for (size_t i = 0; reply && i < reply->n_queues; i++)
			in_use |= reply->queues[i]->forwards > 0 ||
				  reply->queues[i]->consumers_local > 0;
		perf_admin_free(reply);
	}
	return in_use;
}

/* Removes the queues and their definitions. A put or a consumer would create a queue again. */
static void remove_queues(struct test *t)
{
	Etcdserverpb__DeleteRangeRequest range = ETCDSERVERPB__DELETE_RANGE_REQUEST__INIT;
	Ringpost__V1__ClearRequest clear = RINGPOST__V1__CLEAR_REQUEST__INIT;
	uint64_t deadline_ns = perf_now_ns() + t->options->connect_ns;
	char name[PERF_QUEUE_NAME_BYTES], first[KEY_BYTES + 1], end[KEY_BYTES + 1];
	bool removed = true;

	while (is_in_use(t) && perf_now_ns() < deadline_ns)
		usleep(PAUSE_US);
	clear.act = (char *)"delete";
	for (uint32_t n = 0; removed && n < 2 * t->order.queues; n++) {
		clear.queue = queue_at(t, n, name);
		removed = perf_admin_free(perf_admin_call(&t->admin, 0, PERF_ADMIN_PATH("Clear"),
			&clear.base, &ringpost__v1__clear_reply__descriptor));
	}
	/* The dot follows the hyphen in ASCII. */
	snprintf(first, sizeof(first), DEFINITIONS "%s-", t->producer.prefix);
	snprintf(end, sizeof(end), DEFINITIONS "%s.", t->producer.prefix);
	range.key = text_bytes(first);
	range.range_end = text_bytes(end);
	if (removed)
		removed = perf_admin_free(
			perf_admin_call(&t->admin, 0, "/etcdserverpb.KV/DeleteRange", &range.base,
				&etcdserverpb__delete_range_response__descriptor));
	if (!removed)
		test_fail(t,
			"cannot remove the queues %s-*: %s; run the mode again, or use `ringpostctl queue remove`",
			t->producer.prefix, t->admin.error);
}

/* ---- The traffic ---- */

static bool start_consumer(struct test *t)
{
	const struct perf_options *o = t->options;
	char queue[PERF_QUEUE_NAME_BYTES];
	const struct rp_client_job job = {
		.queue = queue,
		.data = &t->order,
		.data_bytes = sizeof(t->order),
		.ttl_ms =
			(o->warmup_ns + o->run_ns + ORDER_TIMEOUTS * o->connect_ns) / RP_NS_PER_MS,
	};

	if (o->consumer_socket) {
		perf_line_end_init(&t->consumer, o, &t->order);
		t->consumer.options.socket = o->consumer_socket;
		t->consumer.options.server = true;
		perf_line_end_start(&t->consumer, t->host);
		return true;
	}
	snprintf(queue, sizeof(queue), "%s" PERF_LINE_RATE_SUFFIX, o->queue);
	t->requester = perf_run_connect(t->producer.run, o->socket, queue);
	if (!t->requester)
		return test_fail(t, "%s", t->producer.run->why);
	return rp_client_submit(t->requester, &job) > 0 ||
	       test_fail(t, "cannot submit a job to queue %s; check --queue", queue);
}

/* Fails if --consumer-socket leads to no node, which would later look like a missing consumer. */
static bool reach_consumer_node(struct test *t)
{
	const char *socket = t->options->consumer_socket;
	struct rp_client *client;

	if (!socket)
		return true;
	client = perf_run_connect(t->producer.run, socket, t->producer.prefix);
	if (!client)
		return test_fail(t, "%s", t->producer.run->why);
	rp_client_close(client);
	return true;
}

/* Waits until every queue has its consumer, whose node thereby becomes the queue's dispatcher. */
static bool await_consumer(struct test *t)
{
	uint64_t deadline_ns = perf_now_ns() + t->options->connect_ns, node = 0;

	for (uint32_t n = 0; n < t->order.queues; n += node != 0) {
		node = consumer_node(t, n);
		if (node == 0 && perf_now_ns() > deadline_ns)
			return test_fail(t, "no consumer has appeared; %s",
				t->options->consumer_socket
					? "check with `ringpostctl nodes` that the node at --consumer-socket is online in this cluster"
					: "run `ringperf line-rate --serve` at another node of this cluster, or give --consumer-socket");
		if (node == 0 && !may_wait(t))
			return false;
	}
	if (node == t->nodes->node)
		return test_fail(t,
			"the consumer is at the producer's node, so no link would be measured; connect the consumer to another node");
	name_node(t, &t->result.nodes[PERF_RECEIVER], node);
	return true;
}

/* Waits until the producer's schedule is `offset_ns` old. Returns false if the run ends earlier. */
static bool await_time(struct test *t, uint64_t offset_ns)
{
	struct perf_run *r = t->producer.run;

	for (;;) {
		uint64_t begin_ns = atomic_load(&r->parts_begin_ns);

		if (begin_ns > 0 && perf_now_ns() >= begin_ns + offset_ns)
			return true;
		if (atomic_load(&r->ended) || !may_wait(t))
			return false;
	}
}

/* Waits for the end of the producer's run, which gives up by itself once replies stop coming. */
static bool await_end(struct test *t)
{
	const struct perf_run *r = t->producer.run;

	while (t->error[0] == '\0' && !atomic_load(&r->ended) && may_wait(t))
		continue;
	perf_line_end_stop(&t->producer, t->host);
	if (r->why)
		test_fail(t, "%s", r->why);
	return t->error[0] == '\0';
}

static bool probe(struct test *t)
{
	struct perf_options *o = &t->producer.options, options = *o;
	bool good;

	o->size = PROBE_BYTES;
	o->window = 1;
	o->count = (uint64_t)PROBES * o->queues;
	o->warmup_ns = 0;
	o->run_ns = PROBES * o->connect_ns;
	perf_line_end_start(&t->producer, t->host);
	good = await_end(t);
	t->result.idle_round_trip_ns = rp_hist_percentile(&t->producer.run->pace.raw, 50);
	*o = options;
	return good;
}

static bool load(struct test *t)
{
	const struct perf_options *o = t->options;
	struct perf_line_rate before = {0};

	perf_line_end_start(&t->producer, t->host);
	if (await_time(t, o->warmup_ns) && read_counters(t, &before) &&
		await_time(t, o->warmup_ns + o->run_ns) && read_counters(t, &t->result))
		perf_line_rate_subtract(&t->result, &before);
	if (!await_end(t))
		return false;
	if (t->producer.run->pace.ended_in_window == 0)
		return test_fail(t,
			"no message has arrived in the measured time; raise --seconds, or lower --size");
	return true;
}

/* Returns true if `result` is complete. */
static bool run_test(struct test *t)
{
	const struct perf_options *o = t->options;
	bool is_complete;

	t->order = (struct perf_line_order){
		.producer_node = t->nodes->node,
		.queues = o->queues > 0 ? o->queues : queues_for(t->nodes),
		.window = o->window,
		.no_read = o->no_read,
	};
	perf_line_end_free(&t->producer);
	perf_line_end_init(&t->producer, o, &t->order);
	name_node(t, &t->result.nodes[PERF_SENDER], t->nodes->node);
	if (!reach_consumer_node(t))
		return false;
	is_complete = define_queues(t) && start_consumer(t) && await_consumer(t) &&
		      read_stream_window(t) && probe(t) && load(t);
	perf_line_end_stop(&t->consumer, t->host);
	rp_client_close(t->requester);
	remove_queues(t);
	return is_complete;
}

/* A rate that the links have not carried says nothing about the links. */
static void check_path(struct test *t)
{
	const struct perf_line_rate *result = &t->result;

	if (result->links.count == 0 || result->links.downs > 0)
		test_fail(t,
			"the link to node %s was down, so the gRPC fallback was measured; `ringpostctl links` gives the reason",
			result->nodes[PERF_RECEIVER].name);
}

int perf_line_rate(struct perf_host *h, const struct perf_options *options)
{
	struct test t = {.host = h, .options = options};
	struct perf_result_set set = {.host = h};
	bool good;

	if (options->server)
		return perf_line_serve(h);
	/* An early failure needs a run to report, too. */
	perf_line_end_init(&t.producer, options, &(struct perf_line_order){.queues = 1});
	if (read_nodes(&t) && run_test(&t)) {
		check_path(&t);
		set.line_rate = &t.result;
	}
	set.run = t.producer.run;
	set.run->worker = &h->worker;
	if (t.error[0] != '\0') {
		fprintf(stderr, "ringperf: %s\n", t.error);
		perf_run_fail(set.run, "%s", t.error);
	}
	good = perf_result_report(&set);
	perf_line_end_free(&t.producer);
	perf_line_end_free(&t.consumer);
	perf_admin_free(t.nodes);
	perf_admin_close(&t.admin);
	return good ? 0 : PERF_EXIT_FAILED;
}
