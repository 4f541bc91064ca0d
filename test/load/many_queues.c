/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Measures an embedded node with very many queues: the resident memory of an idle queue, the
 * latency among many queues, and the memory that remains after the queues have expired.
 *
 *   many_queues [COUNT]
 *
 * Each queue delivers one message and then stays idle for the first two measurements. The program
 * then lowers queues.idle_s, so that the node removes the queues and frees their memory by itself.
 * Before the first sample, one queue carries enough messages to touch every page of the node's
 * rings, whose size does not depend on the number of queues. The exit status is 1 if a limit is
 * exceeded.
 *
 * The latency with one queue comes from a reference node in a child process. Both nodes are probed
 * during the same seconds and on the same CPU, so that other load on the machine affects both.
 */

#include <sched.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#include <jemalloc/jemalloc.h>

#include <base/util/assert.h>
#include <base/util/pages.h>
#include <base/util/units.h>
#include <node/embed/ringpost.h>

/* A sanitizer build has no jemalloc. */
#pragma weak mallctl

#define IDLE_BYTES_MAX 512
#define LEFT_MAX 1.02
#define SLOWER_MAX 1.5
#define AT_ONCE 64
#define PROBES 2001
#define WARMUP_MESSAGES 20000
/* Covers the expiry of key history (20 s), tombstones (1 s here) and free memory (10 s). */
#define QUIET_NS (35 * RP_NS_PER_S)
/* A busy machine needs longer to remove the queues. */
#define RELEASE_S_MAX 180

static struct {
	struct rp_ringpost *node;
	char file[32];
	unsigned count, warmed, made, used, probed, waited_s;
	struct rp_client *client;
	bool probing;
	rp_ringpost_fn after_probes;
	pid_t reference_pid; /* 0 in the reference process */
	uint64_t put_ns, took_ns[PROBES], start_bytes, start_metadata_bytes;
	bool failed;
} run = {.file = "/tmp/many_queues.XXXXXX", .count = 1000000};

/* Memory that both processes share. */
static struct {
	_Atomic bool started;
	_Atomic uint64_t median_ns;
} * reference;

static uint64_t now_ns(void)
{
	struct timespec t;

	clock_gettime(CLOCK_MONOTONIC, &t);
	return (uint64_t)t.tv_sec * RP_NS_PER_S + (uint64_t)t.tv_nsec;
}

/* Returns the size of jemalloc's own tables, which follow the peak of the heap and never shrink. */
static uint64_t metadata_bytes(void)
{
	uint64_t epoch = 1;
	size_t bytes, size = sizeof(bytes);

	if (!mallctl)
		return 0;
	RP_ASSERT(mallctl("epoch", NULL, NULL, &epoch, sizeof(epoch)) == 0);
	RP_ASSERT(mallctl("stats.metadata", &bytes, &size, NULL, 0) == 0);
	return bytes;
}

static void configure(unsigned idle_s)
{
	FILE *f = fopen(run.file, "w");

	RP_ASSERT(f != NULL);
	fprintf(f,
		"listen_client_urls: http://127.0.0.1:%d\nrepl: {tombstone_s: 1}\nqueues: {idle_s: %u}\n",
		20000 + getpid() % 10000, idle_s);
	fclose(f);
}

static const char *name_of(unsigned n)
{
	static char name[32];

	snprintf(name, sizeof(name), "queue-%u", n);
	return name;
}

static void put_at(unsigned n)
{
	struct rp_client_queue *queue = rp_client_queue_open(run.client, name_of(n));

	RP_ASSERT(queue && rp_client_publish(queue, "t", 1, "hello", 5) > 0);
	rp_client_queue_close(queue);
	rp_client_flush(run.client);
}

static void consume(unsigned n)
{
	RP_ASSERT(rp_client_subscribe(run.client, name_of(n), NULL) != NULL);
	rp_client_flush(run.client);
}

static void judge(const char *what, double figure, double most)
{
	printf("%s: %.3f, at most %g%s\n", what, figure, most, figure > most ? ": MISSED" : "");
	fflush(stdout);
	run.failed |= figure > most;
}

/* ---- Latency probes: one put at a time, spread over the existing queues ---- */

static void probe_next(void);

static unsigned probe_queue(void)
{
	return (unsigned)((uint64_t)run.probed * run.used / PROBES);
}

static void on_probe_acked(void)
{
	run.probing = ++run.probed < PROBES;
	if (run.probing)
		probe_next();
	else
		run.after_probes(NULL);
}

static void probe_put(void *ctx)
{
	run.put_ns = now_ns();
	put_at(probe_queue());
}

static void probe_next(void)
{
	consume(probe_queue());
	rp_ringpost_after(run.node, RP_NS_PER_MS, probe_put, NULL);
}

static void probes_begin(rp_ringpost_fn after)
{
	run.probed = 0;
	run.probing = true;
	run.after_probes = after;
	probe_next();
}

static int by_size(const void *a, const void *b)
{
	uint64_t x = *(const uint64_t *)a, y = *(const uint64_t *)b;

	return (x > y) - (x < y);
}

static uint64_t probes_median_ns(void)
{
	qsort(run.took_ns, PROBES, sizeof(run.took_ns[0]), by_size);
	printf("put to delivery with %u queues: p50 %.1f us\n", RP_MAX(run.used, 1u),
		(double)run.took_ns[PROBES / 2] / 1e3);
	return run.took_ns[PROBES / 2];
}

/* ---- The phases of the run, in reverse order ---- */

static bool count_on(void *ctx, const struct rp_ringpost_kv *kv)
{
	return true;
}

static void on_all_ended(void *ctx)
{
	uint64_t kept_bytes = metadata_bytes() - run.start_metadata_bytes;
	uint64_t bytes = rp_pages_resident_bytes() - kept_bytes;

	if ((double)bytes > LEFT_MAX * (double)run.start_bytes && run.waited_s++ < RELEASE_S_MAX) {
		rp_ringpost_after(run.node, RP_NS_PER_S, on_all_ended, NULL);
		return;
	}
	printf("resident: %.1f MiB after the queues expired, and %.1f MiB of new metadata\n",
		(double)bytes / 1048576, (double)kept_bytes / 1048576);
	judge("ratio of resident memory at the end to the start",
		(double)bytes / (double)run.start_bytes, LEFT_MAX);
	judge("records left",
		(double)rp_ringpost_prefix(run.node, rp_ringpost_text("/q/"), count_on, NULL), 0);
	rp_ringpost_stop(run.node);
}

static void on_probed_many(void *ctx)
{
	char error[256];
	int status;

	RP_ASSERT(waitpid(run.reference_pid, &status, 0) > 0 && status == 0);
	judge("ratio of latency with all queues to latency with one",
		(double)probes_median_ns() / (double)reference->median_ns, SLOWER_MAX);
	configure(1);
	RP_ASSERT(rp_ringpost_reload(run.node, error, sizeof(error)));
	rp_ringpost_after(run.node, QUIET_NS + 10 * RP_NS_PER_S, on_all_ended, NULL);
}

static void on_all_idle(void *ctx)
{
	uint64_t bytes = rp_pages_resident_bytes();

	printf("resident: %.1f MiB with %u idle queues\n", (double)bytes / 1048576, run.count);
	judge("bytes of an idle queue with its record",
		(double)(bytes - run.start_bytes) / run.count, IDLE_BYTES_MAX);
	RP_ASSERT(
		rp_ringpost_prefix(run.node, rp_ringpost_text("/q/"), count_on, NULL) == run.count);
	reference->started = true;
	probes_begin(on_probed_many);
}

static void use_next(void)
{
	for (; run.made < run.count && run.made - run.used < AT_ONCE; run.made++) {
		consume(run.made);
		put_at(run.made);
	}
}

static void on_reference_probed(void *ctx)
{
	reference->median_ns = probes_median_ns();
	rp_ringpost_stop(run.node);
}

static void reference_wait(void *ctx)
{
	if (reference->started)
		probes_begin(on_reference_probed);
	else
		rp_ringpost_after(run.node, 10 * RP_NS_PER_MS, reference_wait, NULL);
}

static void on_probed_one(void *ctx)
{
	run.start_metadata_bytes = metadata_bytes();
	run.start_bytes = rp_pages_resident_bytes();
	printf("resident: %.1f MiB at the start, with one queue\n",
		(double)run.start_bytes / 1048576);
	use_next();
}

static void on_warm(void *ctx)
{
	probes_begin(run.reference_pid ? on_probed_one : reference_wait);
}

static void warm_next(void)
{
	if (run.warmed++ == WARMUP_MESSAGES) {
		rp_ringpost_after(run.node, QUIET_NS, on_warm, NULL);
		return;
	}
	consume(0);
	put_at(0);
}

static void on_event(void *ctx, const struct rp_client_event *e)
{
	if (e->status != RP_CLIENT_OK) {
		fprintf(stderr, "%s: %s\n", rp_client_status_name(e->status), e->reason);
		exit(1);
	}
	if (e->type == RP_CLIENT_MESSAGE) {
		if (run.probing)
			run.took_ns[run.probed] = now_ns() - run.put_ns;
		RP_ASSERT(rp_client_ack(e->consumer, e->id) == 0);
		rp_client_unsubscribe(e->consumer);
	} else if (e->type == RP_CLIENT_SETTLED && run.probing) {
		on_probe_acked();
	} else if (e->type == RP_CLIENT_SETTLED && run.warmed <= WARMUP_MESSAGES) {
		warm_next();
	} else if (e->type == RP_CLIENT_SETTLED) {
		if (++run.used == run.count)
			rp_ringpost_after(run.node, QUIET_NS, on_all_idle, NULL);
		use_next();
	}
}

static void on_ready(void *ctx, bool alone)
{
	run.client = rp_ringpost_connect(run.node, NULL, on_event, NULL);
	RP_ASSERT(run.client != NULL);
	warm_next();
}

static void reference_fork(void)
{
	cpu_set_t cpus;

	CPU_ZERO(&cpus);
	CPU_SET((size_t)sched_getcpu(), &cpus);
	RP_ASSERT(sched_setaffinity(0, sizeof(cpus), &cpus) == 0);
	reference = mmap(NULL, sizeof(*reference), PROT_READ | PROT_WRITE,
		MAP_SHARED | MAP_ANONYMOUS, -1, 0);
	run.reference_pid = fork();
	RP_ASSERT(reference != MAP_FAILED && run.reference_pid >= 0);
	if (run.reference_pid == 0)
		prctl(PR_SET_PDEATHSIG, SIGTERM);
}

int main(int argc, char **argv)
{
	const char *flags[] = {"--config", run.file};
	const struct rp_ringpost_config config = {
		.argc = 2, .argv = flags, .events = {.ready = on_ready}};
	char error[1024];
	int status;

	if (argc > 1)
		run.count = (unsigned)strtoul(argv[1], NULL, 10);
	if (run.count < PROBES)
		return fprintf(stderr, "usage: many_queues [COUNT]; COUNT must be at least %u\n",
			       PROBES),
		       2;
	reference_fork();
	close(mkstemp(run.file));
	configure(86400);
	run.node = rp_ringpost_create(&config, &status, error, sizeof(error));
	if (run.node)
		status = rp_ringpost_run(run.node);
	else
		fprintf(stderr, "%s\n", error);
	rp_ringpost_destroy(run.node);
	unlink(run.file);
	return status != 0 || run.failed;
}
