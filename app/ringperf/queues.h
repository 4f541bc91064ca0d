/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The connections of the modes that use queues through libringpost. This module and those modes use
 * only the library's public calls. All functions run on the thread that executes the run, and an
 * error ends the run.
 */

#include <sdk/c/client.h>

#include "mode.h"

/** libringpost's limit for the consumers of one client. */
#define QUEUES_CONSUMERS_PER_CLIENT 256u
#define QUEUES_CLIENTS_MAX (PERF_QUEUES_MAX / QUEUES_CONSUMERS_PER_CLIENT + 1)

/** The least prefetch of a consumer of messages. */
#define QUEUES_PREFETCH_MIN 4096u
/** The suffix of the queues that carry replies. */
#define QUEUES_REPLIES "-replies"

/** The help text of the divisible modes. */
#define QUEUES_DETAILS                                                                                \
	" Each of up to 64 --queues has its own connection, thread and window. The queues cover the " \
	"node's shards evenly if their number is a multiple of the number of shards."

/** The callbacks of a mode. Each may be NULL. */
struct queues_ops {
	/** Handles a delivered message, which the module then acks. */
	void (*on_message)(
		struct perf_run *run, const struct rp_client_event *message, uint64_t now_ns);
	/** Handles an RP_CLIENT_CONFIRMED event. */
	void (*on_confirmed)(
		struct perf_run *run, const struct rp_client_event *result, uint64_t now_ns);
	/** Handles a delivered or revoked job, a response chunk, or the end of a job. */
	void (*on_job)(struct perf_run *run, const struct rp_client_event *event, uint64_t now_ns);
};

/** The most events in one call of rp_client_poll(). */
#define QUEUES_EVENTS_MAX 256

struct queues {
	struct perf_run *run;
	const struct queues_ops *ops;
	uint32_t further_consumers; /**< The consumers of each queue besides the first. */
	struct rp_client *clients[QUEUES_CLIENTS_MAX]; /**< The first client publishes. */
	unsigned client_count;
	/** The first queue, whose shard serves the clients. */
	char main_queue[PERF_QUEUE_NAME_BYTES];
	struct rp_client_queue **targets; /**< The queues that get the messages, in rotation. */
	unsigned target_count, next_target;
	struct rp_client_event events[QUEUES_EVENTS_MAX];
	uint64_t event_ns; /**< When queues_poll() last found events. */
};

/** Writes the name of queue `n` of a run, and returns `name`. See queues_open(). */
const char *queues_name(const struct perf_run *run, const char *suffix, uint32_t n,
	char name[PERF_QUEUE_NAME_BYTES]);

/**
 * Connects to the node at --socket. Call queues_close() even after a failure. The names of the
 * queues consist of --queue, a suffix, and a number if there are several --queues.
 *
 * @param q A zeroed object, of which the caller has set `run`, `ops` and
 *   perhaps `further_consumers`.
 * @param publish_suffix Selects the queues to publish to, or NULL for none.
 * @param consume_suffix Selects the queues to consume from, or NULL for none.
 * @param prefetch The most unacked messages of each consumer.
 * @return False if the run has failed.
 */
bool queues_open(struct queues *q, const char *publish_suffix, const char *consume_suffix,
	uint32_t prefetch);

/** Closes the clients. */
void queues_close(struct queues *q);

/** Ends the run because libringpost has refused an `action`, such as "publish", with -errno. */
void queues_fail(struct queues *q, const char *action, int64_t error);

/**
 * Publishes a message of `size` bytes to the next queue.
 *
 * @param start The first `bytes` bytes of the value. The rest is a fixed pattern.
 * @return False if the client applies backpressure, or after a failure.
 */
bool queues_publish(struct queues *q, const void *start, size_t bytes, uint32_t size);

/** Passes the clients' events to the mode, without waiting. Returns true if there were any. */
bool queues_poll(struct queues *q);

/** Passes the requests of all clients to the node. */
void queues_flush(struct queues *q);

/** Returns true if every publish is confirmed and every ack is processed. */
bool queues_are_settled(const struct queues *q);

/**
 * With --idle adaptive, sleeps until a client has events or until the time `until_ns`, but at most
 * briefly. The last queues_poll() must have returned false.
 */
void queues_sleep(struct queues *q, uint64_t until_ns, uint64_t now_ns);
