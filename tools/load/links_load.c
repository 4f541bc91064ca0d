/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Generates the load for `tools/bench links`. The program embeds a node, and either produces
 * messages (source) or dispatches and consumes them (sink). The FLAGs configure the node.
 *
 *   links_load sink QUEUES BYTES FLAG...
 *   links_load source QUEUES BYTES IN_FLIGHT MILLISECONDS FLAG...
 *
 * The source waits for the link and for each queue's dispatcher, warms up for a fifth of the time,
 * and then counts completed puts. The sink checks that each queue's messages arrive once and in
 * order, and exits one second after the last message. Each process prints one line of JSON.
 */

#include <dirent.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <time.h>
#include <unistd.h>

#include <base/util/assert.h>
#include <base/util/bytes.h>
#include <base/util/units.h>
#include <node/conf/conf.h>
#include <node/embed/ringpost.h>

#define QUEUES_MAX 256
#define THREADS_MAX 256
#define CHECK_NS (20 * RP_NS_PER_MS)

/** A snapshot of the node's CPU time and counters. */
struct usage {
	uint64_t at_ns, cpu_ns;
	/* Indexed by thread id minus process id; 0 is the control thread. */
	uint64_t thread_ns[THREADS_MAX];
	uint64_t streamed, grpc_fallback, up, segments, retransmitted, redirected, sleeps;
};

struct queue {
	char name[32];
	struct rp_client_queue *handle;
	uint64_t next; /* The next sequence number to send or to expect. */
};

static struct {
	struct rp_ringpost *node;
	struct rp_client *client;
	bool source, measuring, over;
	uint32_t queue_count, bytes, window;
	uint64_t run_ns, began_ns;
	struct queue queues[QUEUES_MAX];
	uint32_t next_queue, open;
	uint64_t answered, failed, received, faults, last_ns;
	uint8_t *payload;
	struct usage first, last, *fill;
} load;

static uint64_t now_ns(void)
{
	struct timespec t;

	clock_gettime(CLOCK_MONOTONIC, &t);
	return (uint64_t)t.tv_sec * RP_NS_PER_S + (uint64_t)t.tv_nsec;
}

/* ---- Resource usage ---- */

static uint64_t cpu_ns(void)
{
	struct rusage r;

	getrusage(RUSAGE_SELF, &r);
	return (uint64_t)(r.ru_utime.tv_sec + r.ru_stime.tv_sec) * RP_NS_PER_S +
	       (uint64_t)(r.ru_utime.tv_usec + r.ru_stime.tv_usec) * RP_NS_PER_US;
}

static void on_metric(void *ctx, const char *name, const char *labels, uint64_t value)
{
	struct usage *u = load.fill;

	if (strcmp(name, "ringpost_link_bundles_up") == 0)
		u->up += value;
	else if (strcmp(name, "ringpost_queue_puts_forwarded") == 0)
		u->streamed += value;
	else if (strcmp(name, "ringpost_stream_fallback_sent_bytes") == 0)
		u->grpc_fallback += value;
	else if (strcmp(name, "ringpost_tcp_tx_segments") == 0)
		u->segments += value;
	else if (strcmp(name, "ringpost_tcp_rtx_segments") == 0)
		u->retransmitted += value;
	else if (strcmp(name, "ringpost_shard_packets_redirected") == 0)
		u->redirected += value;
	else if (strcmp(name, "ringpost_shard_sleeps") == 0)
		u->sleeps += value;
}

/*
 * Reads each thread's CPU time. A shard's own busy time would include time during which the shard
 * was preempted.
 */
static void threads_take(struct usage *u)
{
	DIR *d = opendir("/proc/self/task");
	struct dirent *e;

	RP_ASSERT(d != NULL);
	while ((e = readdir(d))) {
		long thread = strtol(e->d_name, NULL, 10) - getpid();
		char path[300];
		FILE *f;

		snprintf(path, sizeof(path), "/proc/self/task/%s/schedstat", e->d_name);
		f = thread >= 0 && thread < THREADS_MAX ? fopen(path, "r") : NULL;
		if (!f)
			continue;
		if (fscanf(f, "%" SCNu64, &u->thread_ns[thread]) != 1)
			u->thread_ns[thread] = 0;
		fclose(f);
	}
	closedir(d);
}

static void usage_take(struct usage *u, rp_ringpost_fn done)
{
	*u = (struct usage){.at_ns = now_ns(), .cpu_ns = cpu_ns()};
	threads_take(u);
	load.fill = u;
	rp_ringpost_metrics(load.node, on_metric, done, NULL);
}

/*
 * Prints the result. Process CPU time counts up to the last message. Thread times include the idle
 * period after that message.
 */
static void print_result(uint64_t end_ns, uint64_t end_cpu_ns, uint64_t count)
{
	const struct usage *a = &load.first, *b = &load.last;
	uint64_t most = 0;

	for (unsigned t = 1; t < THREADS_MAX; t++)
		if (b->thread_ns[t] > a->thread_ns[t])
			most = RP_MAX(most, b->thread_ns[t] - a->thread_ns[t]);
	printf("{\"role\": \"%s\", \"messages\": %" PRIu64 ", \"ns\": %" PRIu64
	       ", \"cpu_ns\": %" PRIu64 ", \"control_ns\": %" PRIu64 ", \"shard_ns_max\": %" PRIu64
	       ", \"segments\": %" PRIu64 ", \"retransmitted\": %" PRIu64
	       ", \"redirected\": %" PRIu64 ", \"sleeps\": %" PRIu64 ", \"faults\": %" PRIu64
	       ", \"failed\": %" PRIu64 ", \"streamed\": %" PRIu64 ", \"grpc_fallback\": %" PRIu64
	       "}\n",
		load.source ? "source" : "sink", count, end_ns - a->at_ns, end_cpu_ns - a->cpu_ns,
		b->thread_ns[0] - a->thread_ns[0], most, b->segments - a->segments,
		b->retransmitted - a->retransmitted, b->redirected - a->redirected,
		b->sleeps - a->sleeps, load.faults, load.failed, b->streamed - a->streamed,
		b->grpc_fallback - a->grpc_fallback);
	fflush(stdout);
	rp_ringpost_stop(load.node);
}

/* ---- Source ---- */

/* Publishes until the window or the client's ring is full. */
static void send_more(void)
{
	while (!load.over && load.open < load.window) {
		struct queue *q = &load.queues[load.next_queue % load.queue_count];
		struct rp_writer w = rp_writer_of(load.payload, load.bytes);

		rp_write_le64(&w, q->next);
		if (rp_client_publish(q->handle, "x", 1, load.payload, load.bytes) < 0)
			return;
		q->next++;
		load.next_queue++;
		load.open++;
	}
}

static void on_source_event(void *ctx, const struct rp_client_event *e)
{
	if (e->type == RP_CLIENT_CONFIRMED) {
		load.open -= e->count;
		if (e->status != RP_CLIENT_OK && load.failed == 0)
			fprintf(stderr, "links_load: a put failed: %s\n", e->reason);
		if (e->status != RP_CLIENT_OK)
			load.failed += e->count;
		else if (load.measuring)
			load.answered += e->count;
	}
	send_more();
}

static uint64_t end_at_ns, end_cpu;

static void source_print(void *ctx)
{
	print_result(end_at_ns, end_cpu, load.answered);
}

static void source_drained(void *ctx)
{
	if (load.open > 0)
		rp_ringpost_after(load.node, CHECK_NS, source_drained, NULL);
	else
		usage_take(&load.last, source_print);
}

static void source_end(void *ctx)
{
	load.measuring = false;
	load.over = true;
	end_at_ns = now_ns();
	end_cpu = cpu_ns();
	source_drained(NULL);
}

static void source_measure(void *ctx)
{
	load.measuring = true;
	rp_ringpost_after(load.node, load.run_ns, source_end, NULL);
}

static void source_warm(void *ctx)
{
	usage_take(&load.first, source_measure);
}

static void source_wait(void *ctx);

static void source_check(void *ctx)
{
	uint32_t known = 0;

	for (uint32_t i = 0; i < load.queue_count; i++)
		known += rp_ringpost_queue_dispatcher(
				 load.node, rp_ringpost_text(load.queues[i].name)) != 0;
	if (known < load.queue_count || load.last.up == 0) {
		rp_ringpost_after(load.node, CHECK_NS, source_wait, NULL);
		return;
	}
	for (uint32_t i = 0; i < load.queue_count; i++)
		load.queues[i].handle = rp_client_queue_open(load.client, load.queues[i].name);
	send_more();
	rp_client_flush(load.client);
	rp_ringpost_after(load.node, load.run_ns / 5, source_warm, NULL);
}

static void source_wait(void *ctx)
{
	usage_take(&load.last, source_check);
}

/* ---- Sink ---- */

static void sink_print(void *ctx)
{
	print_result(end_at_ns, end_cpu, load.received);
}

static void sink_watch(void *ctx)
{
	if (load.received == 0 || now_ns() - load.last_ns < RP_NS_PER_S)
		rp_ringpost_after(load.node, 5 * CHECK_NS, sink_watch, NULL);
	else
		usage_take(&load.last, sink_print);
}

static void nothing(void *ctx)
{
}

static void on_message(const struct rp_client_event *m)
{
	struct queue *q = rp_client_consumer_ctx(m->consumer);
	struct rp_reader r = rp_reader_of(m->value, m->value_bytes);
	uint64_t number = rp_read_le64(&r);

	if (load.received++ == 0)
		usage_take(&load.first, nothing);
	if (m->value_bytes != load.bytes || number != q->next || m->count != 1)
		load.faults++;
	q->next = number + 1;
	load.last_ns = now_ns();
	if (load.received % 64 == 0) {
		end_at_ns = load.last_ns;
		end_cpu = cpu_ns();
	}
	load.faults += rp_client_ack(m->consumer, m->id) != 0;
}

static void on_sink_event(void *ctx, const struct rp_client_event *e)
{
	if (e->type == RP_CLIENT_MESSAGE)
		on_message(e);
}

static void sink_begin(void)
{
	for (uint32_t i = 0; i < load.queue_count; i++) {
		const struct rp_client_subscription s = {.prefetch = 1024, .ctx = &load.queues[i]};

		RP_ASSERT(rp_client_subscribe(load.client, load.queues[i].name, &s) != NULL);
	}
	rp_client_flush(load.client);
	sink_watch(NULL);
}

/* ---- Startup ---- */

static void on_ready(void *ctx, bool alone)
{
	load.client = rp_ringpost_connect(load.node, load.queues[0].name,
		load.source ? on_source_event : on_sink_event, NULL);
	RP_ASSERT(load.client != NULL);
	if (load.source)
		source_wait(NULL);
	else
		sink_begin();
}

static void usage(void)
{
	fputs("usage: links_load sink QUEUES BYTES FLAG...\n"
	      "       links_load source QUEUES BYTES IN_FLIGHT MILLISECONDS FLAG...\n",
		stderr);
	exit(2);
}

int main(int argc, char *argv[])
{
	struct rp_ringpost_config config = {.signals = true, .events = {.ready = on_ready}};
	int status, flags;
	char error[2048];

	load.source = argc > 1 && strcmp(argv[1], "source") == 0;
	flags = load.source ? 6 : 4;
	if (argc < flags || (!load.source && strcmp(argv[1], "sink") != 0))
		usage();
	load.queue_count = (uint32_t)strtoul(argv[2], NULL, 10);
	load.bytes = (uint32_t)strtoul(argv[3], NULL, 10);
	load.window = load.source ? (uint32_t)strtoul(argv[4], NULL, 10) : 1;
	load.run_ns = load.source ? strtoull(argv[5], NULL, 10) * RP_NS_PER_MS : 1;
	if (load.queue_count == 0 || load.queue_count > QUEUES_MAX || load.bytes < 8 ||
		load.window == 0 || load.run_ns == 0)
		usage();
	for (uint32_t i = 0; i < load.queue_count; i++)
		snprintf(load.queues[i].name, sizeof(load.queues[i].name), "bench-%u", i);
	load.payload = calloc(1, load.bytes);
	RP_ASSERT(load.payload != NULL);
	config.argc = argc - flags;
	config.argv = (const char *const *)argv + flags;
	load.node = rp_ringpost_create(&config, &status, error, sizeof(error));
	if (!load.node) {
		fprintf(stderr, "links_load: %s\n", error);
		return status;
	}
	status = rp_ringpost_run(load.node);
	rp_ringpost_destroy(load.node);
	free(load.payload);
	/* The run is expected to end with messages in flight. */
	return status == RP_EXIT_MESSAGES_LOST ? 0 : status;
}
