/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The embedding API, which runs a whole Ringpost node inside another program. The program uses keys
 * through the functions below and queues through libringpost (<ringpost/client.h>), and can add its
 * own gRPC services to the node's listeners.
 *
 *   1. Call rp_ringpost_create() with the flags of ringpostd(8), such as --config FILE. A process
 *      can have only one node, because DPDK starts only once.
 *   2. Add your own services with rp_grpc_server_add_methods(rp_ringpost_server(), ...).
 *   3. Call rp_ringpost_run() on the same thread. The call returns when the node has stopped.
 *      The event `ready` reports when the node starts to accept writes.
 *   4. Call rp_ringpost_destroy() on that thread.
 *
 * Threads. The thread that creates the node is the node's thread. All events and callbacks run on
 * that thread, and only that thread may call the functions below. The two exceptions are
 * rp_ringpost_post() and rp_ringpost_stop(), which any thread may call. A slow callback delays all
 * clients of the node. The shards have their own threads and keep running.
 *
 * Ownership. The node copies all arguments except `ctx` and function pointers. Data that a callback
 * receives is valid until the callback returns. Data that a function returns is valid until the
 * next call. The node calls each `done` callback once, and never from inside the function that
 * received the callback. No callback runs after rp_ringpost_destroy().
 *
 * Memory. Link jemalloc after this library, which has its options. With another
 * allocator, the node may keep freed memory and exceed its memory bound.
 *
 * Key policy. Keys are replicated according to the prefix options of the configuration. The program
 * counts as a local caller, so local_only_prefix does not restrict the program. The program may
 * also write keys below readonly_prefix, which clients can only read.
 *
 * Status codes. A status is a gRPC code, such as 0 (OK), 3 (INVALID_ARGUMENT), 8
 * (RESOURCE_EXHAUSTED), 9 (FAILED_PRECONDITION) or 14 (UNAVAILABLE).
 */

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>
#include <sys/types.h>

#include <sdk/c/client.h>

struct rp_ringpost;
struct rp_grpc_server;
struct rp_loop;

/** A byte string that need not end with a NUL. */
struct rp_ringpost_bytes {
	const void *data;
	size_t length;
};

/** Returns the bytes of a C string, without the NUL. The result points into `text`. */
static inline struct rp_ringpost_bytes rp_ringpost_text(const char *text)
{
	return (struct rp_ringpost_bytes){text, strlen(text)};
}

/**
 * Reports the outcome of an operation.
 *
 * @param status A gRPC code; 0 means success.
 * @param message The error text, or "".
 * @param result The new revision for a put, the number of keys removed for a delete, and
 *   otherwise 0.
 */
typedef void (*rp_ringpost_done_fn)(void *ctx, int status, const char *message, int64_t result);
typedef void (*rp_ringpost_fn)(void *ctx);

/** The state of another node, as this node sees it. */
enum rp_ringpost_node_state {
	RP_RINGPOST_NODE_GONE,
	RP_RINGPOST_NODE_DOWN,	  /**< down: unreachable or not synchronized */
	RP_RINGPOST_NODE_SYNCING, /**< syncing its keys with this node */
	RP_RINGPOST_NODE_ONLINE,
};

/** Notifications about the node. Each callback may be NULL. */
struct rp_ringpost_events {
	/**
	 * The node now accepts writes. `alone` is true if the node found no peer to synchronize
	 * with.
	 */
	void (*ready)(void *ctx, bool alone);
	/** The state of another node has changed. */
	void (*node_state)(void *ctx, uint64_t node, enum rp_ringpost_node_state state);
	/** A reloaded configuration is now in force. */
	void (*reconfigured)(void *ctx);
	/** The node has begun to stop, and accepts no more writes. */
	void (*stopping)(void *ctx);
};

/** The arguments of rp_ringpost_create(). */
struct rp_ringpost_config {
	/**
	 * The flags, without a program name. The strings are borrowed until the node is destroyed.
	 */
	int argc;
	const char *const *argv;
	/** Makes the node stop on SIGTERM and SIGINT and reload on SIGHUP, as ringpostd does. */
	bool signals;
	/**
	 * Makes rp_ringpost_create() set no_new_privs and drop the capabilities that the node does
	 * not need, in every thread of the program, as ringpostd does. No thread may block SIGURG
	 * during that call. The option `user` has the same effect. By default the program keeps its
	 * privileges.
	 */
	bool drop_privileges;
	struct rp_ringpost_events events;
	void *ctx; /**< passed to the events */
	/**
	 * Receives the log lines in place of standard error, one at a time, on a thread that does
	 * nothing else. While the function blocks, lines wait or are dropped, and the node keeps
	 * running. rp_ringpost_destroy() waits for the last lines. May be NULL.
	 */
	void (*log)(const char *component, const char *level, const char *text);
};

/**
 * Creates the node and opens its ports and listeners.
 *
 * @param status Receives an exit status of ringpostd on failure.
 * @param error Receives the cause and the remedy on failure. An invalid configuration gives one
 *   line for each error.
 * @return The node, or NULL on failure.
 */
struct rp_ringpost *rp_ringpost_create(
	const struct rp_ringpost_config *config, int *status, char *error, size_t error_size);
/**
 * Runs the node until it has stopped. Returns an exit status of ringpostd: 0 after an orderly stop,
 * or 16 if the stop lost messages.
 */
int rp_ringpost_run(struct rp_ringpost *rp);

/**
 * Starts a graceful stop, as SIGTERM does. Any thread may call this function, even from a signal
 * handler.
 */
void rp_ringpost_stop(struct rp_ringpost *rp);

/**
 * Frees the node together with its remaining watches. `rp` may be NULL. Close the clients first: if
 * an open client still has a large message, DPDK's memory stays until the process exits.
 */
void rp_ringpost_destroy(struct rp_ringpost *rp);

/**
 * Schedules fn(ctx) on the node's thread. Any thread may call this function while the node exists.
 * Scheduled functions run in order. Functions that have not run when the node stops are dropped.
 */
void rp_ringpost_post(struct rp_ringpost *rp, rp_ringpost_fn fn, void *ctx);

/**
 * Schedules one call of fn(ctx) after `ns` nanoseconds. The call is dropped if the node stops
 * first.
 */
void rp_ringpost_after(struct rp_ringpost *rp, uint64_t ns, rp_ringpost_fn fn, void *ctx);

/* ---- the node ---- */

/** Returns the node's id, which is also its etcd member id. */
uint64_t rp_ringpost_node(const struct rp_ringpost *rp);

/**
 * Returns the port of the first client listener. If port 0 was configured, the kernel chose the
 * port.
 */
uint16_t rp_ringpost_port(const struct rp_ringpost *rp);

/** Returns the node's gRPC server. Add your own services to the server before rp_ringpost_run(). */
struct rp_grpc_server *rp_ringpost_server(struct rp_ringpost *rp);

/** A gRPC call that the node has served. The strings are valid until the tracer returns. */
struct rp_ringpost_span {
	const char *method;   /**< such as "/etcdserverpb.KV/Put" */
	int status;	      /**< the call's gRPC code */
	uint64_t start_ns;    /**< the start, in nanoseconds since the Unix epoch */
	uint64_t duration_ns; /**< until the status was set, which for a watch is its whole life */
	/**
	 * The caller's headers of W3C Trace Context, unchecked, or NULL if the caller sent none.
	 */
	const char *traceparent, *tracestate;
};

/**
 * Sets the tracer, which gets a span at the end of each gRPC call: those of etcd clients, of the
 * JSON gateway, of peers, and of the program's own services. A tracer typically passes the span to
 * an OpenTelemetry SDK. The NATS protocol and libringpost bypass the control thread, and have no
 * spans.
 *
 * @param tracer Runs on the control thread, and must not call this library. NULL ends the tracing.
 * @param ctx Passed to the tracer.
 */
void rp_ringpost_set_tracer(struct rp_ringpost *rp,
	void (*tracer)(void *ctx, const struct rp_ringpost_span *span), void *ctx);

/** Returns the node's event loop, to which the program can add timers and file descriptors. */
struct rp_loop *rp_ringpost_loop(struct rp_ringpost *rp);

/**
 * Reads the configuration file and the flags again, as `ringpostctl reload` does.
 *
 * @param error Receives one line for each error.
 * @return True on success. After a failure, nothing has changed.
 */
bool rp_ringpost_reload(struct rp_ringpost *rp, char *error, size_t error_size);

/**
 * Raises the Raft term that clients see by one, and reconnects and synchronizes with every peer.
 */
void rp_ringpost_restart(struct rp_ringpost *rp);

/**
 * Blocks the node's thread for `ns` nanoseconds, as if the thread received no CPU time. This
 * function is meant for testing a program against a stalled node. The shards keep running, and
 * rp_ringpost_stop() ends the pause early.
 */
void rp_ringpost_pause(struct rp_ringpost *rp, uint64_t ns);

/**
 * Starts a drain as soon as it is safe to stop the node, as `ringpostctl drain` does. Cancels the
 * drain if `on` is false.
 */
void rp_ringpost_drain(struct rp_ringpost *rp, bool on);

/**
 * Receives one sample of a metric; see docs/reference/metrics.md. The strings are borrowed.
 *
 * Values are integers. Seconds are given in nanoseconds, except that the process_ metrics use
 * microseconds. Ratios are given in parts per million. A histogram gives its number of
 * observations.
 */
typedef void (*rp_ringpost_metric_fn)(
	void *ctx, const char *name, const char *labels, uint64_t value);

/**
 * Collects the metrics from the shards, then calls `fn` for each sample, and finally `done`, which
 * may be NULL.
 */
void rp_ringpost_metrics(
	struct rp_ringpost *rp, rp_ringpost_metric_fn fn, rp_ringpost_fn done, void *ctx);

/* ---- ordinary keys ---- */

/** One version of a key. The fields have the same meaning as in etcd. */
struct rp_ringpost_kv {
	struct rp_ringpost_bytes key, value; /**< the value is empty if the key was deleted */
	int64_t create_revision, mod_revision, version, lease;
	bool deleted;
};

/** Writes a key, with the same guarantees as a client's put. `done` may be NULL. */
void rp_ringpost_put(struct rp_ringpost *rp, struct rp_ringpost_bytes key,
	struct rp_ringpost_bytes value, rp_ringpost_done_fn done, void *ctx);

/** Deletes a key. `done` may be NULL; its result is the number of keys deleted. */
void rp_ringpost_delete(
	struct rp_ringpost *rp, struct rp_ringpost_bytes key, rp_ringpost_done_fn done, void *ctx);

/**
 * Reads a key from this node's store.
 *
 * @param out Receives the key and its value, which are valid until the next call.
 * @return False if the key does not exist.
 */
bool rp_ringpost_get(
	struct rp_ringpost *rp, struct rp_ringpost_bytes key, struct rp_ringpost_kv *out);

/**
 * Iterates in order over the keys that start with `prefix`, including the registry records of
 * queues.
 *
 * @param fn Returns false to stop the iteration. The callback must not call the node.
 * @return The number of calls of `fn`. With data_dir, -EINVAL if only some of the keys with this
 *   prefix are under local_prefix or zone_prefix.
 */
ssize_t rp_ringpost_prefix(struct rp_ringpost *rp, struct rp_ringpost_bytes prefix,
	bool (*fn)(void *ctx, const struct rp_ringpost_kv *kv), void *ctx);

struct rp_ringpost_watch;

/**
 * Watches keys for puts and deletes. Each change is reported once, in revision order.
 *
 * @param prefix The prefix of the keys, or the whole key if `exact` is true.
 * @param start_revision The first revision to report; 0 reports changes from now on.
 * @param event Receives each change.
 * @param end Called if the required history has been compacted, or if a reload has changed the
 *   local_prefix or zone_prefix of the keys. The watch is then freed. May be NULL.
 * @return The watch, or NULL with errno EINVAL for a prefix that rp_ringpost_prefix() refuses.
 */
struct rp_ringpost_watch *rp_ringpost_watch(struct rp_ringpost *rp, struct rp_ringpost_bytes prefix,
	bool exact, int64_t start_revision,
	void (*event)(void *ctx, const struct rp_ringpost_kv *kv),
	void (*end)(void *ctx, int64_t compacted_revision), void *ctx);

/**
 * Cancels and frees a watch, which may be NULL. No event follows. The watch's own callback may call
 * this function.
 */
void rp_ringpost_unwatch(struct rp_ringpost_watch *w);

/* ---- queues ---- */

/**
 * Connects a client of libringpost to this node. The client needs no login and has every
 * permission. The client's requests are executed once rp_ringpost_run() has started.
 *
 * A message, a job or a chunk of more than 32 KiB is not copied between such a client and the node:
 * the client writes it into a buffer of the node, and an event's `value` points into one.
 *
 * @param main_queue The queue whose shard serves the client, or NULL.
 * @param on_event If NULL, the program polls and closes the client, on any one thread. Otherwise
 *   the node's thread polls the client and passes each event to this function, and
 *   rp_ringpost_destroy() closes the client. Requests from outside the function then
 *   need rp_client_flush().
 * @return The client, or NULL with errno set.
 */
struct rp_client *rp_ringpost_connect(struct rp_ringpost *rp, const char *main_queue,
	void (*on_event)(void *ctx, const struct rp_client_event *event), void *ctx);

/**
 * Makes a shard call poll(ctx) on its own lcore, once in every loop iteration. Call this function
 * before rp_ringpost_run().
 *
 * `poll` typically calls rp_client_poll() with a timeout of 0, for a client with the same
 * `main_queue`. That client's messages then never leave the core, and the shard reads them in the
 * same iteration. `poll` must not block, and must not call the other functions of this header.
 *
 * @param main_queue Selects the shard that has this queue.
 * @param poll Returns true if the function did work or has more to do. After false, the shard may
 *   sleep until the shard has other work or has events for one of its clients.
 * @return 0, or -ENOSPC if the shard has too many such functions.
 */
int rp_ringpost_on_shard(
	struct rp_ringpost *rp, const char *main_queue, bool (*poll)(void *ctx), void *ctx);

/**
 * Pairs a request queue with a reply queue, and pins the reply queue to this node.
 *
 * The record of `request` gets `reply` as its reply_to. This node becomes the dispatcher of `reply`
 * shortly after the call. If the current dispatcher has consumers of `reply`, the move waits until
 * the last such consumer has left. A pinned queue later follows its only consumer, once that
 * consumer has been on another node for 30 seconds. A durable `reply` is not pinned, because the
 * cluster places durable queues.
 *
 * @return 0, -EINVAL if a name is invalid, or -EAGAIN if the node is not ready.
 */
int rp_ringpost_queue_link(
	struct rp_ringpost *rp, struct rp_ringpost_bytes request, struct rp_ringpost_bytes reply);

/** Returns the id of the queue's dispatcher according to the registry, or 0 if none is known. */
uint64_t rp_ringpost_queue_dispatcher(struct rp_ringpost *rp, struct rp_ringpost_bytes queue);
