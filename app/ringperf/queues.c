/* SPDX-License-Identifier: Apache-2.0 */

/* Publishes, consumes and acks through libringpost for the queue modes. See queues.h. */

#include <errno.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "embedded.h"
#include "queues.h"

/** The most calls of rp_client_poll() for one client in one loop iteration. */
#define ROUNDS_MAX 16
/** The limit of a sleep, after which the run notices a request to stop. */
#define SLEEP_NS_MAX (10 * RP_NS_PER_MS)

const char *queues_name(
	const struct perf_run *r, const char *suffix, uint32_t n, char name[PERF_QUEUE_NAME_BYTES])
{
	const char *prefix = r->options->queue;
	const uint32_t *numbers =
		suffix[0] && r->reply_numbers ? r->reply_numbers : r->queue_numbers;

	if (numbers)
		snprintf(name, PERF_QUEUE_NAME_BYTES, "%s%s-%u", prefix, suffix, numbers[n]);
	else
		snprintf(name, PERF_QUEUE_NAME_BYTES, "%s%s", prefix, suffix);
	return name;
}

static bool add_client(struct queues *q, const char *path)
{
	q->clients[q->client_count] = perf_run_connect(q->run, path, q->main_queue);
	if (!q->clients[q->client_count])
		return false;
	q->client_count++;
	return true;
}

static bool open_targets(struct queues *q, const char *suffix)
{
	const struct perf_options *o = q->run->options;
	char name[PERF_QUEUE_NAME_BYTES];

	q->targets = calloc(o->queues, sizeof(q->targets[0]));
	for (; q->targets && q->target_count < o->queues; q->target_count++) {
		q->targets[q->target_count] = rp_client_queue_open(
			q->clients[0], queues_name(q->run, suffix, q->target_count, name));
		if (!q->targets[q->target_count])
			break;
	}
	if (q->target_count < o->queues)
		perf_run_fail(q->run, "cannot publish to queue %s: %s", o->queue, strerror(errno));
	return !q->run->finished;
}

/* Starts the consumers of one queue on the newest client. */
static bool add_consumers(struct queues *q, const char *name, uint32_t prefetch)
{
	const struct rp_client_subscription settings = {.prefetch = prefetch};

	for (uint32_t i = 0; i <= q->further_consumers; i++) {
		if (!rp_client_subscribe(q->clients[q->client_count - 1], name, &settings)) {
			perf_run_fail(
				q->run, "cannot consume from queue %s: %s", name, strerror(errno));
			return false;
		}
	}
	return true;
}

static bool subscribe(struct queues *q, const char *suffix, uint32_t prefetch)
{
	const struct perf_options *o = q->run->options;
	char name[PERF_QUEUE_NAME_BYTES];

	for (uint32_t n = 0; n < o->queues; n++) {
		bool needs_client =
			n % QUEUES_CONSUMERS_PER_CLIENT == 0 && (n > 0 || o->consumer_socket);

		if (needs_client &&
			!add_client(q, o->consumer_socket ? o->consumer_socket : o->socket))
			return false;
		if (!add_consumers(q, queues_name(q->run, suffix, n, name), prefetch))
			return false;
	}
	return true;
}

bool queues_open(
	struct queues *q, const char *publish_suffix, const char *consume_suffix, uint32_t prefetch)
{
	queues_name(q->run, publish_suffix ? publish_suffix : consume_suffix, 0, q->main_queue);
	if (!add_client(q, q->run->options->socket) ||
		(publish_suffix && !open_targets(q, publish_suffix)) ||
		(consume_suffix && !subscribe(q, consume_suffix, prefetch)))
		return false;
	/* A client wakes its descriptor only after the program has asked for that descriptor. */
	for (unsigned i = 0; q->run->options->adaptive && i < q->client_count; i++)
		(void)rp_client_fd(q->clients[i]);
	return true;
}

void queues_close(struct queues *q)
{
	for (unsigned i = 0; i < q->client_count; i++)
		rp_client_close(q->clients[i]);
	free(q->targets);
}

void queues_fail(struct queues *q, const char *action, int64_t error)
{
	perf_run_fail(q->run, "cannot %s: %s%s", action, strerror((int)-error),
		error == -EMSGSIZE ? "; lower --size, or raise the node's limits.message_bytes"
				   : "");
}

bool queues_publish(struct queues *q, const void *start, size_t bytes, uint32_t size)
{
	void *value;
	int64_t rc = rp_client_reserve(q->targets[q->next_target], "x", 1, size, &value);

	if (rc < 0) {
		if (rc != -EAGAIN)
			queues_fail(q, "publish", rc);
		return false;
	}
	memcpy(value, start, bytes);
	memset((char *)value + bytes, 'v', size - bytes);
	q->next_target = q->next_target + 1 < q->target_count ? q->next_target + 1 : 0;
	return true;
}

static bool concerns_job(const struct rp_client_event *e)
{
	return (e->type == RP_CLIENT_MESSAGE && e->left_us > 0) || e->type == RP_CLIENT_REVOKED ||
	       e->type == RP_CLIENT_JOB_OUTPUT || e->type == RP_CLIENT_JOB_DONE;
}

static void on_event(struct queues *q, const struct rp_client_event *e, uint64_t now_ns)
{
	if (q->ops->on_job && concerns_job(e)) {
		q->ops->on_job(q->run, e, now_ns);
	} else if (e->type == RP_CLIENT_MESSAGE) {
		int rc;

		if (q->ops->on_message)
			q->ops->on_message(q->run, e, now_ns);
		rc = rp_client_ack(e->consumer, e->id);
		if (rc != 0)
			perf_run_fail(q->run, "cannot ack a message: %s; lower --window or --size",
				strerror(-rc));
	} else if (e->type == RP_CLIENT_CONFIRMED && q->ops->on_confirmed) {
		q->ops->on_confirmed(q->run, e, now_ns);
	} else if (e->type == RP_CLIENT_DISCONNECTED) {
		perf_run_fail(q->run, "the connection to the node was lost: %s", e->reason);
	} else if (e->type == RP_CLIENT_ENDED || e->status != RP_CLIENT_OK) {
		perf_run_fail(q->run, "the node answered %s: %s", rp_client_status_name(e->status),
			e->reason);
	}
}

bool queues_poll(struct queues *q)
{
	bool worked = false;

	for (unsigned c = 0; c < q->client_count; c++)
		for (int round = 0, n = QUEUES_EVENTS_MAX;
			round < ROUNDS_MAX && n == QUEUES_EVENTS_MAX; round++) {
			n = rp_client_poll(q->clients[c], q->events, QUEUES_EVENTS_MAX, 0);
			if (n <= 0)
				break;
			q->event_ns = perf_now_ns();
			for (int i = 0; i < n; i++)
				on_event(q, &q->events[i], q->event_ns);
			worked = true;
		}
	return worked;
}

void queues_flush(struct queues *q)
{
	for (unsigned i = 0; i < q->client_count; i++)
		(void)rp_client_flush(q->clients[i]);
}

bool queues_are_settled(const struct queues *q)
{
	for (unsigned i = 0; i < q->client_count; i++)
		if (rp_client_pending(q->clients[i]) > 0)
			return false;
	return true;
}

void queues_sleep(struct queues *q, uint64_t until_ns, uint64_t now_ns)
{
	struct pollfd fds[QUEUES_CLIENTS_MAX];

	if (!q->run->options->adaptive || until_ns <= now_ns)
		return;
	for (unsigned i = 0; i < q->client_count; i++)
		fds[i] = (struct pollfd){.fd = rp_client_fd(q->clients[i]), .events = POLLIN};
	ppoll(fds, q->client_count,
		&(struct timespec){.tv_nsec = (long)RP_MIN(until_ns - now_ns, SLEEP_NS_MAX)}, NULL);
}
