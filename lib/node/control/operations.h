/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Operations on the node itself, for the embedding API (node/embed/ringpost.h): reload, restart,
 * pause, drain, metrics, wakeups and reply queues. All functions run on the control thread, except
 * rp_control_wake().
 */

#include <base/util/units.h>
#include <node/control/control.h>

struct control_local_client;
struct rp_metrics;

/**
 * Pairs a request queue with a reply queue; see rp_ringpost_queue_link(). Returns 0, -EINVAL or
 * -EAGAIN.
 */
int rp_control_queue_link(struct rp_control *ctl, struct rp_span request, struct rp_span reply);

/** Returns the id of a queue's dispatcher according to the registry, or 0 if none is known. */
uint64_t rp_control_queue_dispatcher(struct rp_control *ctl, struct rp_span queue);

/**
 * Sets the function that the control thread calls after rp_control_wake(). Several wakeups may
 * result in one call.
 */
void rp_control_on_wake(struct rp_control *ctl, void (*fn)(void *ctx), void *ctx);

/**
 * Makes the control thread call the function of rp_control_on_wake(). Any thread may call this
 * function.
 */
void rp_control_wake(struct rp_control *ctl);

/**
 * Reloads the configuration. Returns false, with one line for each error in `error`, if the reload
 * failed and changed nothing.
 */
bool rp_control_reload(struct rp_control *ctl, char *error, size_t error_size);

/** Raises the Raft term that clients see by one, and reconnects to every peer. */
void rp_control_restart(struct rp_control *ctl);

/**
 * Blocks the control thread for `ns` nanoseconds, or until a stop is requested. Tests use this
 * function to simulate a stall.
 */
void rp_control_pause(struct rp_control *ctl, uint64_t ns);

/** Starts a drain (see drain.h), or cancels the drain if `on` is false. */
void rp_control_drain(struct rp_control *ctl, bool on);

/**
 * Takes a snapshot of the shards, then calls `fn` once with all metrics. `m` is valid during the
 * callback.
 */
void rp_control_metrics(
	struct rp_control *ctl, void (*fn)(void *ctx, const struct rp_metrics *m), void *ctx);

/** Calls `fn` when the shards have learned what the control thread has told them so far. */
void rp_control_await_shards(struct rp_control *ctl, void (*fn)(void *ctx), void *ctx);

/** Returns the client for keys and watches; see clients/local_client.h. */
struct control_local_client *rp_control_client(struct rp_control *ctl);

/**
 * Connects a libringpost client of this process.
 *
 * @return A socket for rp_client_adopt(), or -errno.
 */
int rp_control_connect_local(struct rp_control *ctl, const char *main_queue);
