/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * A consumer's watch, for the commands `consume`, `run` and `work`. A command calls
 * consumer_open(), then alternates between consumer_wait() and consumer_next(), and ends with
 * consumer_leave(). If the client fails over (see client_open()), consumer_wait() resumes the watch
 * at any endpoint, and leaves a node that is not ready while another node is ready.
 */

#include <etcdserverpb/rpc.pb-c.h>

#include "keys.h"
#include "lookout.h"

enum consumer_state {
	CONSUMER_STARTING, /**< The node has not confirmed the watch yet. */
	CONSUMER_WATCHING,
	CONSUMER_DETACHED, /**< The watch has ended, and can be resumed. */
	CONSUMER_FAILED,   /**< The watch has ended for good, and the reason has been printed. */
};

struct consumer {
	struct client *client;
	enum consumer_state state;
	char key[KEY_BYTES], uuid[RP_UUID_TEXT_BYTES + 1];
	/** The consumer's settings, or "". The command fills this field before consumer_open(). */
	char settings[512];
	bool wants_prev_kv; /**< Events describe jobs and tasks. Set like `settings`. */
	/** The number of SIGINT, SIGTERM and SIGHUP signals received, and the last of them. */
	int signal_count, last_signal;
	/**
	 * The dispatcher did not know the consumer when it resumed, so the earlier deliveries are
	 * void. The command may clear this flag.
	 */
	bool forgotten;

	/* The other fields are private. */
	struct rp_grpc_client_call *watch;
	/** The response whose events the command is taking. The watch is paused in the meantime. */
	Etcdserverpb__WatchResponse *response;
	size_t next_event;
	int64_t resume_revision; /**< 0 until a node has confirmed the watch. */
	bool outage_reported;
	struct lookout lookout;
	struct rp_loop_signals signals;
};

/**
 * Starts to consume a queue, and blocks the signals that the consumer counts. SIGCHLD also ends a
 * wait, and SIGPIPE is blocked.
 *
 * @param x Zeroed, except for `settings` and `wants_prev_kv`.
 */
void consumer_open(struct consumer *x, struct client *c, const char *queue);

/**
 * Runs one iteration of the event loop. If necessary, continues an attempt to resume the consumer,
 * or logs in again instead.
 */
void consumer_wait(struct consumer *x, uint64_t timeout_ns);

/** Returns the next event, which is valid until the next call, or NULL if none has arrived. */
const Mvccpb__Event *consumer_next(struct consumer *x);

/** Puts the consumer's `settings`. A failure detaches the consumer or ends it. */
void consumer_put_settings(struct consumer *x);

/** Returns the revision up to which events have arrived, or 0 before the first event. */
int64_t consumer_last_revision(const struct consumer *x);

/** Leaves the queue, which releases the unacked messages. Returns 1 if the consumer has failed. */
int consumer_leave(struct consumer *x);
