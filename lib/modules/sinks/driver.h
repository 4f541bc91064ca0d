/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The interface between the module (module.c) and the driver of each database, and the
 * functions that the drivers share. A build may omit any driver. All functions run on the control
 * thread, unless their comments say otherwise.
 *
 * One sink in the cluster consumes a queue, which keeps the rows in order. The sinks of all nodes
 * use the same consumer UUID, so the dispatcher never serves two sinks at once, and the consumer's
 * record names the node that writes. If the record names no online node, the dispatcher's sink
 * takes over at once, and any other sink at its next periodic scan. The queue then follows its
 * consumer.
 */

#include <modules/sinks/host.h>
#include <node/admin/sinks.h>
#include <node/metrics/metrics.h>

/** The size of a label from sink_label(). */
#define SINK_LABEL_BYTES (RP_METRICS_LABEL_BYTES(RP_NAME_BYTES_MAX) + 32)

/** The parts of the node that the drivers use. The module owns this struct. */
struct sink_context {
	struct control_env *env;

	struct sink_host host;
	struct rp_loop_task scan_task; /**< Makes every driver scan its queues. */
};

/** The operations of one database's sink. `sink` is the result of `create`. */
struct sink_driver {
	/** Works as rp_module.check without a state. Any thread may call this function. */
	int (*check_options)(const struct rp_conf *conf, char *error, size_t error_size);
	/**
	 * Checks `conf` against the running sink, as `check_options` does. The hook is optional.
	 */
	int (*check_change)(void *sink, const struct rp_conf *conf, char *error, size_t error_size);
	/** Creates the driver's state, which does nothing until `configure` gives it a URL. */
	void *(*create)(struct sink_context *context);
	void (*destroy)(void *sink);
	/** Applies a configuration that has passed both checks. A call of `pause` follows. */
	void (*configure)(void *sink, const struct rp_conf *conf);
	/** Starts to watch the queues. The node is ready. Each reload repeats the call. */
	void (*start)(void *sink);
	/** Updates the set of consumed queues, after a change of their records or by the timer. */
	void (*scan)(void *sink, bool is_periodic);
	/** A paused sink finishes its writes and starts no more. Without a URL, it stays paused. */
	void (*pause)(void *sink, bool on);
	bool (*is_busy)(void *sink);
	void (*add_metrics)(void *sink, struct rp_metrics *m);
	/** Shows each queue and key prefix of the sink to `ringpostctl doctor`. */
	void (*describe)(void *sink, struct rp_admin_sink_visitor *visitor);
};

extern const struct sink_driver sink_clickhouse_driver;
extern const struct sink_driver sink_postgres_driver;

/** The action that the sink of this node takes for a queue. */
enum sink_duty {
	SINK_DUTY_NONE,
	SINK_DUTY_CONSUME,
	/** No sink has the queue, and the dispatcher's sink gets the first chance. */
	SINK_DUTY_UNCHANGED,
};

/** Decides whether this node's sink consumes the queue `name`, by the rule at the top. */
enum sink_duty sink_duty_for(struct sink_context *context, struct rp_span name, bool is_periodic);

/**
 * Schedules a scan after each change of the records from the key `from` up to the key `to`.
 *
 * @return The watch, which the caller ends with rp_local_client_unwatch().
 */
struct rp_local_client_watch *sink_watch_records(
	struct sink_context *context, const char *from, const char *to);

/** Writes the metric label `name="value"`, with the value escaped. */
void sink_label(char label[SINK_LABEL_BYTES], const char *name, struct rp_span value);
