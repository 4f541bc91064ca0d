/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The command `top`. The command samples the status, queues and consumers of all nodes at an
 * interval, and computes rates from the counters of consecutive samples.
 */

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <base/util/assert.h>

#include "commands.h"
#include "json.h"
#include "top.h"

/* The default interval between samples. */
#define DELAY_S 2.0
/* The first interval is short, so that rates appear quickly. */
#define FIRST_S 0.5
/* The limit on the pages of a list in a sample. A page has up to 512 rows. */
#define PAGES_MAX 64
/* The number of rows to print when the output is not a terminal. */
#define ROWS_TEXT 40

static void sample_free(struct top_sample *l)
{
	listing_free(&l->queue_listing);
	listing_free(&l->consumer_listing);
	ringpost__v1__status_reply__free_unpacked(l->status, NULL);
	cluster_close(&l->cluster);
	free(l->queues);
	free(l->consumers);
	*l = (struct top_sample){0};
}

/* Adds up the status of all members, and keeps the first. Returns false if the first fails. */
static bool statuses_take(struct top_sample *l)
{
	Ringpost__V1__StatusRequest q = RINGPOST__V1__STATUS_REQUEST__INIT;

	for (size_t i = 0; i < l->cluster.count; i++) {
		Ringpost__V1__StatusReply *r =
			cluster_call(&l->cluster, &l->cluster.members[i], "Status", &q.base);

		if (!r)
			continue;
		l->totals.queues += r->dispatched;
		l->totals.messages += r->messages;
		l->totals.bytes += r->message_bytes;
		l->totals.consumers += r->consumers;
		l->totals.memory_bytes += r->memory_bytes;
		l->totals.memory_limit_bytes += r->memory_limit_bytes;
		if (i == 0)
			l->status = r;
		else
			ringpost__v1__status_reply__free_unpacked(r, NULL);
	}
	return !cluster_failed(&l->cluster);
}

/* Fetches the queues and the consumers that have figures. Returns false if a call fails. */
static bool rows_take(struct top_sample *l, const char *prefix)
{
	struct listing *q = &l->queue_listing, *k = &l->consumer_listing;

	*q = (struct listing){.kind = LISTING_QUEUES, .name = prefix, .pages_max = PAGES_MAX};
	*k = (struct listing){.kind = LISTING_CONSUMERS, .name = prefix, .pages_max = PAGES_MAX};
	if (listing_fetch(q, &l->cluster) != 0 || listing_fetch(k, &l->cluster) != 0)
		return false;
	l->more = q->more || k->more;
	l->queues = calloc(q->count + 1, sizeof(*l->queues));
	l->consumers = calloc(k->count + 1, sizeof(*l->consumers));
	RP_ASSERT(l->queues != NULL && l->consumers != NULL);
	for (const struct listing_row *row = q->rows; row < q->rows + q->count; row++)
		if (!row->unavailable)
			l->queues[l->queue_count++] =
				(struct top_queue){.v = row->queue, .at_ns = row->at_ns};
	for (const struct listing_row *row = k->rows; row < k->rows + k->count; row++)
		if (!row->unavailable)
			l->consumers[l->consumer_count++] =
				(struct top_consumer){.v = row->consumer, .at_ns = row->at_ns};
	return true;
}

/* ---- rates ---- */

static int by_name(const void *a, const void *b)
{
	const struct top_queue *x = a, *y = b;

	return strcmp(x->v->name, y->v->name);
}

static int by_uuid(const void *a, const void *b)
{
	const struct top_consumer *x = a, *y = b;
	int d = strcmp(x->v->queue, y->v->queue);

	return d ? d : strcmp(x->v->uuid, y->v->uuid);
}

/* Returns the increase of a counter per second, or 0 if the counter has been reset. */
static double rate(uint64_t now, uint64_t before, uint64_t ns)
{
	return now > before && ns > 0 ? (double)(now - before) * RP_NS_PER_S / (double)ns : 0;
}

static uint64_t failures_of(const Ringpost__V1__QueueView *v)
{
	return v->jobs_unsuccessful + v->job_faults + v->task_attempts_failed;
}

/*
 * Computes the rates of each row by finding the row in the previous sample, which must be sorted by
 * name.
 */
static void rates_fill(struct top_sample *l, const struct top_sample *before)
{
	for (size_t i = 0; i < l->queue_count; i++) {
		struct top_queue *x = &l->queues[i];
		const struct top_queue *was =
			before->queue_count ? bsearch(x, before->queues, before->queue_count,
						      sizeof(*x), by_name)
					    : NULL;
		uint64_t ns = was ? x->at_ns - was->at_ns : 0;

		/* The counters and the clocks of two dispatchers are unrelated. */
		if (!was || was->v->dispatcher != x->v->dispatcher)
			continue;
		x->puts = rate(top_puts(x->v), top_puts(was->v), ns);
		x->written = rate(x->v->deliveries, was->v->deliveries, ns);
		x->acks = rate(x->v->acks, was->v->acks, ns);
		x->failures = rate(failures_of(x->v), failures_of(was->v), ns);
		l->sum.failures += x->failures;
		l->sum.puts += x->puts;
		l->sum.written += x->written;
		l->sum.acks += x->acks;
	}
	for (size_t i = 0; i < l->consumer_count; i++) {
		struct top_consumer *x = &l->consumers[i];
		const struct top_consumer *was =
			before->consumer_count
				? bsearch(x, before->consumers, before->consumer_count, sizeof(*x),
					  by_uuid)
				: NULL;

		if (!was)
			continue;
		x->deliveries = rate(x->v->deliveries, was->v->deliveries, x->at_ns - was->at_ns);
		x->acks = rate(x->v->acks, was->v->acks, x->at_ns - was->at_ns);
	}
}

/*
 * Replaces `l` with a new sample, using the old one for the rates. Returns false if a call fails.
 */
static bool sample_take(struct client *c, struct top_sample *l, const char *prefix)
{
	struct top_sample before = *l;
	bool done;

	*l = (struct top_sample){0};
	done = cluster_open(&l->cluster, c, c->options) == 0 && statuses_take(l) &&
	       rows_take(l, prefix);
	if (done && before.status) {
		l->interval_s = (double)(l->status->uptime_ns - before.status->uptime_ns) / 1e9;
		if (before.queue_count)
			qsort(before.queues, before.queue_count, sizeof(*before.queues), by_name);
		if (before.consumer_count)
			qsort(before.consumers, before.consumer_count, sizeof(*before.consumers),
				by_uuid);
		rates_fill(l, &before);
	}
	sample_free(&before);
	return done;
}

/* ---- JSON ---- */

static json_t *queue_json(const struct top_queue *x, uint64_t node)
{
	json_t *o = json_row(&x->v->base, node);

	json_object_set_new(o, "puts_per_s", json_real(x->puts));
	json_object_set_new(o, "deliveries_per_s", json_real(x->written));
	json_object_set_new(o, "acks_per_s", json_real(x->acks));
	json_object_set_new(o, "failures_per_s", json_real(x->failures));
	return o;
}

static json_t *consumer_json(const struct top_consumer *x, uint64_t node)
{
	json_t *o = json_row(&x->v->base, node);

	json_object_set_new(o, "deliveries_per_s", json_real(x->deliveries));
	json_object_set_new(o, "acks_per_s", json_real(x->acks));
	return o;
}

static int sample_json(const struct top_sample *l)
{
	json_t *root = json_head("ringpost.top", l->status->node);
	json_t *queues = json_array(), *consumers = json_array();
	int rc;

	for (size_t i = 0; i < l->queue_count; i++)
		json_array_append_new(queues, queue_json(&l->queues[i], l->status->node));
	for (size_t i = 0; i < l->consumer_count; i++)
		json_array_append_new(consumers, consumer_json(&l->consumers[i], l->status->node));
	json_object_set_new(root, "interval_s", json_real(l->interval_s));
	json_object_set_new(root, "status", json_message(&l->status->base));
	json_object_set_new(root, "puts_per_s", json_real(l->sum.puts));
	json_object_set_new(root, "deliveries_per_s", json_real(l->sum.written));
	json_object_set_new(root, "acks_per_s", json_real(l->sum.acks));
	json_object_set_new(root, "more", json_boolean(l->more));
	json_object_set_new(root, "queues", queues);
	json_object_set_new(root, "consumers", consumers);
	if (!l->cluster.restricted)
		cluster_add_unanswered(&l->cluster, root);
	rc = json_dumpf(root, stdout, JSON_COMPACT | JSON_ENSURE_ASCII | JSON_REAL_PRECISION(9));
	json_decref(root);
	putchar('\n');
	return rc != 0 || fflush(stdout) != 0 ? 1 : 0;
}

/* ---- the command ---- */

/* Prints one sample after another, as text or as JSON lines. */
static int run_text(struct client *c, const struct options *o, struct top_sample *l,
	const char *prefix, double delay)
{
	struct top_choice choice = {.sort = 'p'};
	uint32_t shown = 0;

	pause_for(c, (uint64_t)(RP_MIN(delay, FIRST_S) * 1e9), NULL);
	while (sample_take(c, l, prefix)) {
		top_sort(l, &choice);
		if (o->json && sample_json(l) != 0)
			return 1;
		if (!o->json && shown > 0)
			putchar('\n');
		if (!o->json)
			top_write(stdout, l, &choice, ROWS_TEXT);
		if (fflush(stdout) != 0)
			return 1;
		if (++shown == o->count)
			return 0;
		pause_for(c, (uint64_t)(delay * 1e9), NULL);
	}
	return 1;
}

/* Runs the interactive screen until the user quits or the node stops responding. */
static int run_screen(struct client *c, const struct options *o, struct top_sample *l,
	const char *prefix, double delay)
{
	struct top_choice choice = {.sort = 'p'};
	struct top_screen s;
	uint32_t shown = 0;
	uint64_t next_ns = rp_loop_now_ns(c->loop) + (uint64_t)(RP_MIN(delay, FIRST_S) * 1e9);
	int rc = top_screen_begin(&s, c->loop, &choice);

	if (rc < 0) {
		fprintf(stderr, "ringpostctl: cannot set up the terminal: %s\n", strerror(-rc));
		return 1;
	}
	top_screen_draw(&s, l);
	while (!choice.quit && (o->count == 0 || shown < o->count)) {
		uint64_t now_ns = rp_loop_now_ns(c->loop);

		if (now_ns < next_ns && !choice.now) {
			s.woken = false;
			pause_for(c, next_ns - now_ns, &s.woken);
		} else if (sample_take(c, l, prefix)) {
			next_ns = rp_loop_now_ns(c->loop) + (uint64_t)(delay * 1e9);
			choice.now = false;
			shown++;
		} else {
			rc = 1;
			break;
		}
		if (!choice.quit)
			top_screen_draw(&s, l);
	}
	top_screen_end(&s);
	if (rc)
		fprintf(stderr, "ringpostctl: the node at %s has stopped responding\n",
			c->endpoint);
	return rc;
}

int top(struct client *c, const struct options *o)
{
	struct top_sample l = {0};
	const char *prefix;
	double delay;
	int rc = 1;

	prefix = o->argc > 0 ? o->argv[0] : "";
	delay = o->delay >= 0 ? o->delay : DELAY_S;
	if (delay < 0.05)
		return bad_usage("--delay must be at least 0.05 s");
	if (sample_take(c, &l, prefix))
		rc = o->json || !isatty(STDOUT_FILENO) || !isatty(STDIN_FILENO)
			     ? run_text(c, o, &l, prefix, delay)
			     : run_screen(c, o, &l, prefix, delay);
	sample_free(&l);
	return rc;
}
