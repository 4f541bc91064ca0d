/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Runs the ends of the mode line-rate, and serves orders for a consumer. See line_rate_consumer.h.
 */

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <base/util/assert.h>

#include "embedded.h"
#include "line_rate_consumer.h"
#include "queues.h"
#include "threads.h"

/** The longest wait for an event, after which the server notices a signal or a failed run. */
#define POLL_MS 50

static void cover(const char *prefix, const char *suffix, uint32_t count, uint32_t *out)
{
	char name[PERF_QUEUE_NAME_BYTES];
	uint32_t *numbers;

	snprintf(name, sizeof(name), "%.256s%s", prefix, suffix);
	numbers = perf_shards_cover(name, count);
	RP_ASSERT(numbers);
	memcpy(out, numbers, count * sizeof(*numbers));
	free(numbers);
}

static void reset_run(struct perf_line_end *end)
{
	struct perf_run *r = memset(end->run, 0, sizeof(*r));

	r->mode = &perf_mode_line_rate;
	r->options = &end->options;
	r->queue_numbers = end->numbers;
	r->reply_numbers = end->reply_numbers;
}

void perf_line_end_init(struct perf_line_end *end, const struct perf_options *o,
	const struct perf_line_order *order)
{
	*end = (struct perf_line_end){.options = *o, .run = perf_run_new()};
	RP_ASSERT(end->run);
	snprintf(end->prefix, sizeof(end->prefix), "%s" PERF_LINE_RATE_SUFFIX "-%016" PRIx64,
		o->queue, order->producer_node);
	end->options.queue = end->prefix;
	end->options.queues = order->queues;
	end->options.window = order->window;
	end->options.no_read = order->no_read != 0;
	end->options.consumer_socket = NULL;
	cover(end->prefix, "", order->queues, end->numbers);
	cover(end->prefix, QUEUES_REPLIES, order->queues, end->reply_numbers);
	reset_run(end);
}

void perf_line_end_start(struct perf_line_end *end, struct perf_host *h)
{
	int rc;

	reset_run(end);
	end->run->worker = &h->worker;
	rc = perf_threads_run(end->run);
	end->is_started = rc == 0;
	if (rc != 0) {
		perf_run_fail(end->run, "cannot start a thread: %s", strerror(-rc));
		atomic_store(&end->run->ended, true);
	}
}

void perf_line_end_stop(struct perf_line_end *end, struct perf_host *h)
{
	if (end->is_started)
		perf_host_stop_run(h, end->run);
	end->is_started = false;
}

void perf_line_end_free(struct perf_line_end *end)
{
	free(end->run);
	end->run = NULL;
}

/* ---- The server ---- */

struct server {
	struct perf_host *host;
	struct rp_client_consumer *worker;
	uint64_t job; /**< The order that `consumer` follows. */
	struct perf_line_end consumer;
};

/* Ends the current order, if there is one. */
static void end_order(struct server *s)
{
	if (!s->consumer.run)
		return;
	perf_line_end_stop(&s->consumer, s->host);
	if (s->consumer.run->why)
		rp_client_fail(s->worker, s->job, "CONSUMER_FAILED", s->consumer.run->why);
	perf_line_end_free(&s->consumer);
}

static void begin_order(struct server *s, const struct rp_client_event *e)
{
	struct perf_line_order order = {0};

	if (e->value_bytes == sizeof(order))
		memcpy(&order, e->value, sizeof(order));
	if (order.queues == 0 || order.queues > PERF_PARTS_MAX || order.window > PERF_WINDOW_MAX) {
		rp_client_fail(s->worker, e->id, "BAD_ORDER",
			"the job is no order of ringperf line-rate; use the same version at both ends");
		return;
	}
	end_order(s);
	s->job = e->id;
	perf_line_end_init(&s->consumer, s->host->options, &order);
	perf_line_end_start(&s->consumer, s->host);
}

static void on_server_event(struct server *s, struct perf_run *r, const struct rp_client_event *e)
{
	if (e->type == RP_CLIENT_MESSAGE && e->left_us > 0)
		begin_order(s, e);
	else if (e->type == RP_CLIENT_MESSAGE)
		perf_run_fail(r, "the queue of the orders has other work; choose another --queue");
	else if (e->type == RP_CLIENT_REVOKED && e->id == s->job)
		end_order(s);
	else if (e->type == RP_CLIENT_ENDED || e->type == RP_CLIENT_DISCONNECTED)
		perf_run_fail(r, "the node has ended the subscription: %s", e->reason);
}

int perf_line_serve(struct perf_host *h)
{
	const struct rp_client_subscription settings = {.prefetch = 1};
	/* This run only collects the error of the server. */
	static struct perf_run r;
	struct server s = {.host = h};
	char queue[PERF_QUEUE_NAME_BYTES];
	struct rp_client *client;
	struct rp_client_event e;

	r.options = h->options;
	snprintf(queue, sizeof(queue), "%s" PERF_LINE_RATE_SUFFIX, h->options->queue);
	client = perf_run_connect(&r, h->options->socket, queue);
	if (client)
		s.worker = rp_client_subscribe(client, queue, &settings);
	if (s.worker) {
		printf("ready\n");
		fflush(stdout);
	} else {
		perf_run_fail(&r, "cannot consume from queue %s; check --queue", queue);
	}
	while (!r.finished && !atomic_load(&perf_stop_requested)) {
		if (rp_client_poll(client, &e, 1, POLL_MS) > 0)
			on_server_event(&s, &r, &e);
		if (s.consumer.run && atomic_load(&s.consumer.run->ended))
			end_order(&s);
	}
	end_order(&s);
	rp_client_close(client);
	if (r.why)
		fprintf(stderr, "ringperf: %s\n", r.why);
	return r.why ? PERF_EXIT_FAILED : 0;
}
