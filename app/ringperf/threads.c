/* SPDX-License-Identifier: Apache-2.0 */

/* Executes a run on one ordinary thread, or on one thread for each part. See threads.h. */

#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "embedded.h"
#include "queues.h"
#include "threads.h"

/** How often a divided run adds up its parts, for the shell's statistics. */
#define COLLECT_US 20000

struct part {
	struct perf_run run;
	struct perf_options options;
	pthread_t thread;
	atomic_bool is_running;
};

/* ---- The node's counters ---- */

/* Reads the counters if the run has --endpoint. Otherwise `shards` stays unchanged. */
static void read_shards(struct perf_run *r, struct perf_shards *shards)
{
	struct perf_admin admin;

	/* The mode line-rate reads the counters of both nodes itself. */
	if (!r->options->endpoint || r->why || r->mode == &perf_mode_line_rate)
		return;
	if (!perf_admin_open(&admin, r->options) || !perf_shards_read(&admin, 0, shards))
		perf_run_fail(r,
			"cannot read the metrics of %s: %s; give --endpoint the node's admin_socket as unix:PATH",
			r->options->endpoint, admin.error);
	perf_admin_close(&admin);
}

static void record_shards(struct perf_run *r, const struct perf_shards *before)
{
	struct perf_shards after = {0};

	read_shards(r, &after);
	if (r->why)
		return;
	perf_shards_subtract(&after, before);
	r->shards = after;
}

/* Asks after the run, because a queue without a setting goes to disk with its first message. */
static void record_storage(struct perf_run *r)
{
	char queue[PERF_QUEUE_NAME_BYTES];
	struct perf_admin admin;

	if (!r->mode->uses_libringpost || r->mode == &perf_mode_job || r->options->server || r->why)
		return;
	if (perf_admin_open(&admin, r->options))
		r->storage = perf_admin_storage(&admin, queues_name(r, "", 0, queue));
	perf_admin_close(&admin);
}

/* ---- A run on one thread ---- */

/* Returns how long the calling thread has waited for a CPU, or 0 if the kernel does not tell. */
static uint64_t cpu_wait_ns(void)
{
	FILE *f = fopen("/proc/thread-self/schedstat", "r");
	char line[128] = "";

	if (f) {
		(void)!fgets(line, sizeof(line), f);
		fclose(f);
	}
	return strtoull(line + strcspn(line, " "), NULL, 10);
}

/* Polls a run until the run has finished or `stop` is set. */
static void poll_until_end(struct perf_run *r, const atomic_bool *stop)
{
	uint64_t waited_ns = cpu_wait_ns(), begun_ns = perf_now_ns();

	while (!r->finished && !atomic_load_explicit(stop, memory_order_relaxed)) {
		uint64_t now_ns = perf_now_ns();
		bool worked = r->mode->poll(r, now_ns);

		perf_pace_iteration(&r->pace, worked, now_ns);
	}
	r->ended_ns = perf_now_ns();
	waited_ns = cpu_wait_ns() - waited_ns;
	r->cpu_wait_ratio = RP_MIN((double)waited_ns / (double)(r->ended_ns - begun_ns + 1), 1.0);
}

static void run_undivided(struct perf_run *r)
{
	struct perf_shards before = {0};

	perf_run_begin(r, perf_now_ns());
	read_shards(r, &before);
	if (r->options->node_config) {
		perf_embedded_poll(r);
		r->ended_ns = perf_now_ns();
	} else {
		poll_until_end(r, &r->stop);
	}
	record_shards(r, &before);
	perf_run_end(r, r->ended_ns);
}

/* ---- A run in parts ---- */

unsigned perf_threads_parts(const struct perf_run *r)
{
	const struct perf_options *o = r->options;
	uint64_t count = RP_MIN(o->queues, (uint32_t)PERF_PARTS_MAX);

	/* An embedded node polls the run on one of its shards. */
	if (!r->mode->is_divisible || o->node_config)
		return 1;
	if (o->count > 0)
		count = RP_MIN(count, o->count);
	return (unsigned)count;
}

/* Prepares and connects part `index` of `count`. Adjacent queues are mostly on the same shard. */
static void part_begin(struct part *p, struct perf_run *whole, unsigned index, unsigned count)
{
	const struct perf_options *o = whole->options;
	uint32_t first_queue = o->queues * index / count;
	uint32_t end_queue = o->queues * (index + 1) / count;

	memset(p, 0, sizeof(*p));
	p->options = *o;
	p->options.queues = end_queue - first_queue;
	p->options.count = o->count / count + (index < o->count % count);
	p->run.mode = whole->mode;
	p->run.options = &p->options;
	p->run.worker = whole->worker;
	p->run.whole = whole;
	p->run.queue_numbers = whole->queue_numbers + first_queue;
	if (whole->reply_numbers)
		p->run.reply_numbers = whole->reply_numbers + first_queue;
	p->run.rate = whole->rate / count;
	p->run.phase = (double)index / count;
	perf_run_begin(&p->run, perf_now_ns());
}

static void *part_main(void *arg)
{
	struct part *p = arg;
	struct perf_run *r = &p->run;

	poll_until_end(r, &r->whole->stop);
	if (r->why)
		atomic_store(&r->whole->stop, true);
	else if (r->finished)
		perf_pace_give_up(&r->pace);
	atomic_store(&p->is_running, false);
	return NULL;
}

/* Starts the threads of the parts. Returns their number, which is lower after a failure. */
static unsigned start_parts(struct perf_run *whole, struct part *parts, unsigned count)
{
	atomic_store(&whole->unready_parts, count);
	for (unsigned i = 0; i < count; i++) {
		int error;

		atomic_store(&parts[i].is_running, true);
		error = pthread_create(&parts[i].thread, NULL, part_main, &parts[i]);
		if (error != 0) {
			perf_run_fail(whole, "cannot start a thread: %s; lower --queues",
				strerror(error));
			atomic_store(&whole->stop, true);
			return i;
		}
	}
	return count;
}

/* Adds up the statistics of the parts. The sums are approximate while a part is running. */
static void collect(struct perf_run *whole, const struct part *parts, unsigned count)
{
	perf_run_pace(whole, atomic_load(&whole->parts_begin_ns));
	whole->faults = 0;
	whole->sums.received = 0;
	for (unsigned i = 0; i < count; i++) {
		const struct perf_run *part = &parts[i].run;

		perf_pace_add(&whole->pace, &part->pace);
		whole->faults += part->faults;
		whole->sums.received += part->sums.received;
		whole->cpu_wait_ratio = RP_MAX(whole->cpu_wait_ratio, part->cpu_wait_ratio);
		whole->consumer_busy_ratio =
			RP_MAX(whole->consumer_busy_ratio, part->consumer_busy_ratio);
	}
}

static void join_parts(struct perf_run *whole, struct part *parts, unsigned count)
{
	for (struct part *p = parts; p < parts + count; p++) {
		while (atomic_load(&p->is_running)) {
			usleep(COLLECT_US);
			if (whole->options->interactive)
				collect(whole, parts, count);
		}
		pthread_join(p->thread, NULL);
		whole->ended_ns = RP_MAX(whole->ended_ns, p->run.ended_ns);
		if (p->run.why)
			perf_run_fail(whole, "%s", p->run.why);
	}
	collect(whole, parts, count);
	whole->finished = true;
	for (unsigned i = 0; i < count; i++)
		whole->finished &= parts[i].run.finished;
	perf_pace_end(&whole->pace, whole->ended_ns);
}

static void run_divided(struct perf_run *whole, unsigned count)
{
	struct part *parts = aligned_alloc(_Alignof(struct part), count * sizeof(*parts));
	struct perf_shards before = {0};
	unsigned begun = 0;

	whole->begun_ns = perf_now_ns();
	if (!parts)
		perf_run_fail(whole, "out of memory; lower --queues");
	for (; begun < count && !whole->why; begun++) {
		part_begin(&parts[begun], whole, begun, count);
		if (parts[begun].run.why)
			perf_run_fail(whole, "%s", parts[begun].run.why);
	}
	read_shards(whole, &before);
	if (!whole->why) {
		unsigned started = start_parts(whole, parts, count);

		join_parts(whole, parts, started);
	}
	record_shards(whole, &before);
	for (unsigned i = 0; i < begun; i++)
		perf_run_end(&parts[i].run, perf_now_ns());
	free(parts);
}

static void *run_main(void *arg)
{
	struct perf_run *r = arg;
	const struct perf_options *o = r->options;
	uint32_t *numbers = perf_shards_cover(o->queue, o->queues);
	unsigned parts = perf_threads_parts(r);

	/* The mode line-rate has chosen its own numbers, and always has parts. */
	if (r->mode != &perf_mode_line_rate)
		r->queue_numbers = o->queues > 1 ? numbers : NULL;
	if (!numbers)
		perf_run_fail(r, "out of memory; lower --queues");
	else if (parts > 1 || r->mode == &perf_mode_line_rate)
		run_divided(r, parts);
	else
		run_undivided(r);
	record_storage(r);
	if (r->queue_numbers == numbers)
		r->queue_numbers = NULL;
	free(numbers);
	atomic_store_explicit(&r->ended, true, memory_order_release);
	return NULL;
}

int perf_threads_run(struct perf_run *run)
{
	pthread_t thread;
	int error = pthread_create(&thread, NULL, run_main, run);

	return error != 0 ? -error : -pthread_detach(thread);
}
