/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * A list of metric samples, and its rendering for Prometheus. metrics.def describes every metric.
 * The control thread builds a new list for each request:
 *
 *   1. rp_metrics_init().
 *   2. rp_metrics_shard() for each shard's snapshot, and rp_metrics_add() for all other values.
 *   3. rp_metrics_text() for /metrics, or a loop over `items`.
 *   4. rp_metrics_free().
 *
 * A list belongs to one thread at a time. The functions allocate memory, and abort the process if
 * the allocation fails.
 */

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>

#include <node/queue_proxy/queue_proxy.h>
#include <dataplane/shard/datapath.h>
#include <api/grpc/server.h>
#include <net/ktcp/ktcp.h>
#include <net/port/port.h>
#include <cluster/broadcast/broadcast.h>
#include <cluster/raft/raft.h>
#include <durable/durable.h>
#include <dataplane/ring/ring.h>

/**
 * The units in which values are stored: X(name, OpenMetrics unit, stored values per OpenMetrics
 * unit). Values are integers, so a time is stored in nanoseconds and printed in seconds.
 */
#define RP_METRIC_UNITS(X)           \
	X(ONE, "", 1)                \
	X(BYTES, "bytes", 1)         \
	X(SECONDS, "seconds", 1)     \
	X(US, "seconds", 1000000)    \
	X(NS, "seconds", 1000000000) \
	X(PPM, "ratio", 1000000)

enum rp_metric_unit {
#define X(name, text, parts) RP_METRIC_UNIT_##name,
	RP_METRIC_UNITS(X)
#undef X
};

enum rp_metric_kind {
	/** Never decreases. The text format appends "_total" to the name. */
	RP_METRIC_KIND_COUNTER,
	RP_METRIC_KIND_GAUGE,
	RP_METRIC_KIND_HISTOGRAM,
};

/** The reasons of ringpost_queue_refusals: X(value of the label, counter of lib/queue). */
#define RP_METRIC_REFUSALS(X)               \
	X(too_large, refused_too_large)     \
	X(depth, refused_depth)             \
	X(bytes, refused_bytes)             \
	X(memory, refused_memory)           \
	X(quota, refused_quota)             \
	X(durable, refused_durable)         \
	X(no_consumer, refused_no_consumer) \
	X(exists, refused_exists)           \
	X(deadline, refused_deadline)       \
	X(link, refused_link)               \
	X(limit, refused_limit)             \
	X(stopping, refused_stopping)       \
	X(unavailable, commands_unavailable)

/** The ids of the metrics in metrics.def. */
enum rp_metric_id {
#define RP_METRIC(id, name, kind, unit, labels, help) RP_METRIC_##id,
#include <node/metrics/metrics.def>
	RP_METRIC_COUNT,
};

/**
 * The description of a metric. `name` lacks the suffix "_total", and `labels` is a comma-separated
 * list of label names for the documentation.
 */
struct rp_metric_info {
	const char *name;
	const char *labels;
	const char *help;
	enum rp_metric_kind kind;
	enum rp_metric_unit unit;
};

/** The descriptions of all metrics, indexed by enum rp_metric_id. */
extern const struct rp_metric_info rp_metric_infos[RP_METRIC_COUNT];

/** Returns the name of a kind in a TYPE line, such as "counter". */
const char *rp_metric_kind_name(enum rp_metric_kind kind);
/** Returns the OpenMetrics name of a unit, or "" for a plain number. */
const char *rp_metric_unit_name(enum rp_metric_unit unit);
/** Returns the divisor that converts a stored value to the OpenMetrics unit. */
uint64_t rp_metric_unit_parts(enum rp_metric_unit unit);

#define RP_METRIC_BUCKETS_MAX 16
/**
 * A histogram whose buckets are not cumulative. Bucket i counts the values above bounds[i - 1] and
 * up to bounds[i]. The last of the `buckets` buckets has no upper bound.
 */
struct rp_metric_histogram {
	unsigned buckets;
	uint64_t bounds[RP_METRIC_BUCKETS_MAX];
	uint64_t counts[RP_METRIC_BUCKETS_MAX];
	uint64_t sum;
};

/**
 * A sample. `labels` has the form name="value",name="value" and may be empty. `value` is in the
 * stored unit. For a histogram, `value` is the number of observations; other samples have no
 * `histogram`.
 */
struct rp_metric {
	enum rp_metric_id id;
	char *labels;
	uint64_t value;
	struct rp_metric_histogram *histogram;
};

/** Returns the description of a sample's metric. */
static inline const struct rp_metric_info *rp_metric_info(const struct rp_metric *m)
{
	return &rp_metric_infos[m->id];
}

enum rp_metrics_format {
	/** The Prometheus text format 0.0.4, which every scraper reads. */
	RP_METRICS_PROMETHEUS,
	RP_METRICS_OPENMETRICS,
};

/** Selects the metrics that a rendering contains. */
enum rp_metrics_scope {
	/** Only the metrics that stable.def lists. */
	RP_METRICS_STABLE,
	RP_METRICS_ALL,
};

/** A growing array of samples, with `count` used and `size` allocated entries. */
struct rp_metrics {
	struct rp_metric *items;
	size_t count, size;
};

/**
 * Initializes an empty list of samples, without allocating. Release the list with
 * rp_metrics_free().
 */
void rp_metrics_init(struct rp_metrics *m);
/**
 * Frees all samples with their labels and histograms. The list is then empty and can be used again.
 */
void rp_metrics_free(struct rp_metrics *m);
/**
 * Appends a sample of a counter or a gauge.
 *
 * @param labels The labels as name="value",name="value", or ""; copied. Use rp_metrics_label() for
 *   a value that a client chose.
 * @param value The value in the metric's stored unit.
 */
void rp_metrics_add(struct rp_metrics *m, enum rp_metric_id id, const char *labels, uint64_t value);
/** Appends a copy of a histogram, whose bounds and sum are in the metric's stored unit. */
void rp_metrics_add_histogram(struct rp_metrics *m, enum rp_metric_id id, const char *labels,
	const struct rp_metric_histogram *h);
/** The size of a buffer that holds the label value for a text of `length` bytes. */
#define RP_METRICS_LABEL_BYTES(length) (5 * (length) + 1)
/**
 * Escapes any text as a label value of the exposition format, without the quotes. A byte that is
 * not printable UTF-8 reaches the scraper as \xNN. Text that does not fit in `size` bytes is cut.
 */
void rp_metrics_label(char *out, size_t size, const char *value);
/**
 * Appends all samples of a shard's snapshot: the loop, queues, streams, links, TCP and IP.
 *
 * @param shard The value of the label `shard`.
 */
void rp_metrics_shard(struct rp_metrics *m, unsigned shard, const struct rp_datapath_snapshot *s);
/**
 * Sorts the samples by name, and renders those in `scope` as the body of /metrics.
 *
 * @param length Receives the length of the text.
 * @return The text, which the caller frees.
 */
char *rp_metrics_text(struct rp_metrics *m, enum rp_metrics_format format,
	enum rp_metrics_scope scope, size_t *length);
/**
 * Selects the format for a request.
 *
 * @param accept The request's Accept header, or NULL.
 * @param content_type Receives the static Content-Type of the response.
 */
enum rp_metrics_format rp_metrics_format_of(const char *accept, const char **content_type);
