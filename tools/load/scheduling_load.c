/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The client of `tools/bench scheduling`, which is both the producer and the consumers of a queue.
 *
 *   scheduling_load SOCKET QUEUE tenants BACKLOG GROUPED
 *   scheduling_load SOCKET QUEUE affinity JOBS KEYED
 *   scheduling_load SOCKET QUEUE rate LIMIT WINDOW_MS
 *   scheduling_load SOCKET QUEUE steps GROUPS DELAYED NODE_PID
 *
 * The first three loads print their figures as JSON. Only `rate` depends on the machine's speed.
 */

#include <err.h>
#include <errno.h>
#include <glob.h>
#include <math.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include <ringpost/client.h>

#define WAIT_MS 300000
#define HOUR_MS 3600000
/** The prefetch of `steps` and `tenants`, and the number of messages in one step. */
#define STEP 64
#define UNACKED_MAX 8192
#define WORKERS 8
#define SLOTS 4
#define KEYS 500

/** An unacked message or job. Its value is 64 bytes, which begin with `tag`. */
struct delivery {
	struct rp_client_consumer *consumer;
	uint64_t id;
	uint32_t tag;
};

static struct rp_client *client;
static struct rp_client_queue *queue;
static const char *queue_name;
/** The deliveries in their order. Those from `taken` to `received` have not been handled. */
static struct delivery deliveries[UNACKED_MAX];
static uint64_t received, taken, jobs_done;

/* Waits for events, and records them. Any failure ends the program. */
static void poll_events(void)
{
	struct rp_client_event events[256];
	int count = rp_client_poll(client, events, 256, WAIT_MS);

	if (count == 0)
		errx(1, "the node has sent nothing for %d ms", WAIT_MS);
	for (int i = 0; i < count; i++) {
		const struct rp_client_event *e = &events[i];

		if (e->status != RP_CLIENT_OK || e->type == RP_CLIENT_DISCONNECTED)
			errx(1, "a request has failed: %s", e->reason);
		jobs_done += e->type == RP_CLIENT_JOB_DONE;
		if (e->type == RP_CLIENT_MESSAGE) {
			struct delivery *d = &deliveries[received++ % UNACKED_MAX];

			*d = (struct delivery){e->consumer, e->id, 0};
			memcpy(&d->tag, e->value, sizeof(d->tag));
		}
	}
}

static void wait_for_results(void)
{
	while (rp_client_pending(client) > 0)
		poll_events();
}

static struct delivery take(void)
{
	while (taken == received)
		poll_events();
	return deliveries[taken++ % UNACKED_MAX];
}

static void ack(struct delivery d)
{
	int rc;

	while ((rc = rp_client_ack(d.consumer, d.id)) == -EAGAIN)
		poll_events();
	if (rc < 0)
		errx(1, "cannot ack: %s", strerror(-rc));
}

/* Publishes a message. With `grouped`, the tag is also the name of the message's group. */
static void publish(uint32_t tag, bool grouped, uint32_t delay_ms)
{
	uint32_t value[16] = {tag};
	char group[16];
	const struct rp_client_message m = {.key = "k",
		.key_bytes = 1,
		.value = value,
		.value_bytes = sizeof(value),
		.delay_ms = delay_ms,
		.group = grouped ? group : NULL};
	int64_t rc;

	snprintf(group, sizeof(group), "%08x", tag);
	while ((rc = rp_client_publish_message(queue, &m)) == -EAGAIN)
		poll_events();
	if (rc < 0)
		errx(1, "cannot publish: %s", strerror((int)-rc));
}

static void subscribe(uint32_t prefetch)
{
	if (!rp_client_subscribe(
		    client, queue_name, &(struct rp_client_subscription){.prefetch = prefetch}))
		err(1, "cannot subscribe");
}

/* Counts the deliveries before a quiet tenant's message, beyond those that were in flight. */
static void tenants(uint32_t backlog, bool grouped)
{
	uint32_t ahead = 0;
	struct delivery d;

	for (uint32_t i = 0; i < backlog + 2 * STEP; i++)
		publish(0, grouped, 0);
	wait_for_results();
	subscribe(STEP);
	for (unsigned i = 0; i < STEP; i++)
		ack(take());
	while (received - taken < STEP)
		poll_events();
	publish(1, grouped, 0);
	wait_for_results();
	for (; (d = take()).tag == 0; ahead++)
		ack(d);
	printf("{\"ahead\": %u}\n", ahead - STEP);
}

static double exponential(double mean)
{
	return -mean * log(1 - drand48());
}

static void submit(uint32_t tag, bool keyed)
{
	uint32_t data[16] = {tag};
	char key[16];
	const struct rp_client_job job = {.queue = queue_name,
		.data = data,
		.data_bytes = sizeof(data),
		.ttl_ms = HOUR_MS,
		.affinity = keyed ? key : NULL};

	snprintf(key, sizeof(key), "%u", tag);
	if (rp_client_submit(client, &job) < 0)
		errx(1, "cannot submit a job");
}

/*
 * Counts the jobs that go to the last worker of their key, after as many jobs of warm-up. Arrivals
 * and run times are random, on a simulated clock whose unit is the mean run time. The clock stands
 * still while the node chooses a worker.
 */
static void affinity(uint32_t jobs, bool keyed)
{
	struct rp_client_consumer *last[KEYS] = {0};
	struct delivery running[WORKERS * SLOTS];
	double ends[WORKERS * SLOTS], now = 0, arrival = 0, work = 0;
	uint64_t submitted = 0, finished = 0, hits = 0;
	unsigned busy = 0;

	srand48(time(NULL));
	for (unsigned i = 0; i < WORKERS; i++)
		subscribe(SLOTS);
	while (taken < 2ull * jobs) {
		unsigned next = 0;

		for (unsigned i = 1; i < busy; i++)
			next = ends[i] < ends[next] ? i : next;
		if (busy < WORKERS * SLOTS && taken < submitted) {
			struct delivery d = take();

			hits += taken > jobs && last[d.tag] == d.consumer;
			last[d.tag] = d.consumer;
			running[busy] = d;
			ends[busy] = now + exponential(1);
			work += ends[busy++] - now;
		} else if (busy > 0 && ends[next] <= arrival) {
			now = ends[next];
			ack(running[next]);
			running[next] = running[--busy];
			ends[next] = ends[busy];
			for (finished++; jobs_done < finished;)
				poll_events();
		} else {
			now = arrival;
			arrival += exponential(2.0 / (WORKERS * SLOTS));
			submit((uint32_t)(drand48() * KEYS), keyed);
			submitted++;
		}
	}
	printf("{\"hits\": %f, \"load\": %f}\n", 100.0 * (double)hits / jobs,
		100 * work / now / (WORKERS * SLOTS));
}

static double clock_ms(void)
{
	struct timespec t;

	clock_gettime(CLOCK_MONOTONIC, &t);
	return (double)t.tv_sec * 1e3 + (double)t.tv_nsec / 1e6;
}

/* Counts the deliveries of a queue with a backlog in a window that opens after half a second. */
static void rate(uint32_t limit, uint32_t window_ms)
{
	uint32_t count = 0;
	double start_ms, ms;

	for (uint64_t i = 0; i < limit * (2 + window_ms * 2ull / 1000) + 2; i++)
		publish(0, false, 0);
	wait_for_results();
	subscribe(UNACKED_MAX);
	ack(take());
	start_ms = clock_ms() + 500;
	do {
		ack(take());
		ms = clock_ms() - start_ms;
		count += ms >= 0 && ms < window_ms;
	} while (ms < window_ms);
	printf("{\"deliveries\": %u}\n", count);
}

/* Takes the path of a thread's file `stat`. */
static bool thread_sleeps(const char *path)
{
	FILE *file = fopen(path, "r");
	char state = 'S';

	if (file && fscanf(file, "%*[^)]) %c", &state) != 1)
		state = 'S';
	if (file)
		fclose(file);
	return state == 'S';
}

/*
 * Waits for all results, and then until the node's threads sleep. A request that found the shard
 * still awake would save loop iterations, and the instructions would depend on that race.
 */
static void wait_for_sleep(const glob_t *threads)
{
	double end_ms = clock_ms() + WAIT_MS;

	wait_for_results();
	for (size_t i = 0; i < threads->gl_pathc && clock_ms() < end_ms;) {
		if (thread_sleeps(threads->gl_pathv[i++]))
			continue;
		usleep(200);
		i = 0;
	}
}

/*
 * Builds a backlog, and then passes as many messages through the queue as each line of standard
 * input says. Prints a line when the backlog is complete, and after each count.
 *
 * Each of the `groups` keeps two or more messages, because a message is replaced in its own group.
 * With `delayed`, that many messages wait for hours, and the messages of the steps wait for 5 ms.
 */
static void steps(uint32_t groups, uint32_t delayed, const char *node_pid)
{
	uint32_t tags[STEP] = {0};
	glob_t threads;
	char line[64];

	snprintf(line, sizeof(line), "/proc/%s/task/*/stat", node_pid);
	if (glob(line, 0, NULL, &threads) != 0)
		errx(1, "there is no process %s", node_pid);
	for (uint32_t i = 0; groups > 0 && i < 2 * groups + 4 * STEP; i++)
		publish(i % groups, true, 0);
	for (uint32_t i = 0; i < delayed; i++)
		publish(0, false, HOUR_MS + (uint32_t)(drand48() * HOUR_MS));
	wait_for_results();
	subscribe(STEP);
	while (puts("ready") >= 0 && fflush(stdout) == 0 && fgets(line, sizeof(line), stdin)) {
		for (long left = strtol(line, NULL, 10); left > 0; left -= STEP) {
			for (unsigned i = 0; groups == 0 && i < STEP; i++)
				publish(0, false, delayed ? 5 : 0);
			while (received - taken < STEP)
				poll_events();
			wait_for_sleep(&threads);
			for (unsigned i = 0; i < STEP; i++) {
				struct delivery d = take();

				tags[i] = d.tag;
				ack(d);
			}
			wait_for_sleep(&threads);
			for (unsigned i = 0; groups > 0 && i < STEP; i++)
				publish(tags[i], true, 0);
			wait_for_sleep(&threads);
		}
	}
	globfree(&threads);
}

int main(int argc, char **argv)
{
	char error[512];
	uint32_t a, b;

	if (argc < 6)
		errx(2, "usage: scheduling_load SOCKET QUEUE LOAD NUMBER NUMBER [NODE_PID]");
	client = rp_client_connect(
		&(struct rp_client_options){.path = argv[1]}, error, sizeof(error));
	if (!client)
		errx(1, "%s", error);
	if (!(queue = rp_client_queue_open(client, queue_name = argv[2])))
		err(1, "queue %s", queue_name);
	a = (uint32_t)strtoul(argv[4], NULL, 10);
	b = (uint32_t)strtoul(argv[5], NULL, 10);
	if (strcmp(argv[3], "tenants") == 0)
		tenants(a, b);
	else if (strcmp(argv[3], "affinity") == 0)
		affinity(a, b);
	else if (strcmp(argv[3], "rate") == 0)
		rate(a, b);
	else if (strcmp(argv[3], "steps") == 0 && argc == 7)
		steps(a, b, argv[6]);
	else
		errx(2, "%s: no such load", argv[3]);
	rp_client_queue_close(queue);
	rp_client_close(client);
	return 0;
}
