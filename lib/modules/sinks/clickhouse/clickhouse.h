/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The ClickHouse sink. The sink consumes the queues ch:{table} and clickhouse:{table}, and writes
 * their messages over HTTP with INSERT ... FORMAT JSONEachRow. The table is `name` or `db.name`.
 *
 * The sink collects rows until a batch is full or its first row has waited batch_ms, and acks the
 * messages when the server confirms the insert. A failed batch is resent byte for byte, which lets
 * ClickHouse deduplicate the block. Each queue has one insert in progress at a time, so rows are
 * written in order and at least once; see docs/how-to/sinks.md.
 *
 * The owner creates the sink and then calls rp_clickhouse_queue() whenever this node starts or
 * stops being responsible for a queue. All functions run on the thread of the event loop.
 */

#include <modules/sinks/clickhouse/counters.h>
#include <modules/sinks/sink.h>

struct rp_clickhouse;

/** Totals since the sink was created. */
struct rp_clickhouse_counters {
#define X(name, help) uint64_t name;
	RP_CLICKHOUSE_COUNTERS(X)
#undef X
};

/** Batching limits. All except batch_ms must be greater than 0. */
struct rp_clickhouse_limits {
	uint32_t batch_rows;  /**< Maximum messages in one insert. */
	uint64_t batch_bytes; /**< Maximum size of one insert, unless a single message is larger. */
	uint32_t batch_ms;    /**< Maximum time that a row waits for its batch to fill. */
	uint32_t in_flight;   /**< Maximum number of queues that insert at once. */
};

/** Parameters of rp_clickhouse_create(). The strings are copied. */
struct rp_clickhouse_config {
	struct rp_loop *loop;		 /**< Must outlive the sink. */
	const struct rp_sink_host *host; /**< Must outlive the sink. */
	const char *url;		 /**< http[s]://[user[:password]@]host:port */
	/** Database of tables that name none; "" means "default". */
	const char *database;
	uint64_t node;	     /**< This node's id, used in deduplication tokens. */
	uint64_t timeout_ms; /**< Timeout of one insert; 0 means ten minutes. */
	struct rp_clickhouse_limits limits;
};

/**
 * Creates a sink that consumes no queue yet.
 *
 * @return The sink, or NULL with errno EINVAL if the URL is not a valid HTTP or HTTPS URL.
 */
struct rp_clickhouse *rp_clickhouse_create(const struct rp_clickhouse_config *config);

/**
 * Cancels the inserts in progress, closes the consumers and frees the sink. The queues redeliver
 * the unacked messages.
 *
 * @param c The sink, or NULL.
 */
void rp_clickhouse_destroy(struct rp_clickhouse *c);

/** Replaces the batching limits with a copy of `l`. Open consumers keep their prefetch. */
void rp_clickhouse_set_limits(struct rp_clickhouse *c, const struct rp_clickhouse_limits *l);

/**
 * Starts or stops writing a queue to ClickHouse.
 *
 * @param name The queue's name, which is copied. A name without a table is logged and not consumed.
 * @param on False closes the consumer once the queue's inserts and acks have completed.
 */
void rp_clickhouse_queue(struct rp_clickhouse *c, struct rp_span name, bool on);

/** Returns true if `url` has the form of rp_clickhouse_config.url. */
bool rp_clickhouse_url_is_valid(const char *url);

/**
 * Replaces the server's URL with a valid one, which is copied, and ends every backoff. The inserts
 * in progress finish at the old server.
 */
void rp_clickhouse_set_url(struct rp_clickhouse *c, const char *url);

/**
 * Pauses or resumes the sink. A paused sink starts no insert and closes idle consumers. A drain
 * pauses the sink and then polls rp_clickhouse_busy().
 */
void rp_clickhouse_pause(struct rp_clickhouse *c, bool on);

/** Returns true while an insert or an ack is in progress. */
bool rp_clickhouse_busy(const struct rp_clickhouse *c);

/** Returns the sink's counters, which are valid until the sink is destroyed. */
const struct rp_clickhouse_counters *rp_clickhouse_counters(const struct rp_clickhouse *c);

/** What a failing queue waits for. */
enum rp_clickhouse_obstacle {
	RP_CLICKHOUSE_OBSTACLE_SERVER,
	RP_CLICKHOUSE_OBSTACLE_COLUMN,	/**< The oldest message has a field without a column. */
	RP_CLICKHOUSE_OBSTACLE_UNCLEAR, /**< The oldest message or the server is at fault. */
};

/** The status of one queue, as reported by rp_clickhouse_each(). */
struct rp_clickhouse_state {
	struct rp_span queue;
	const char *table; /**< Quoted `db`.`table`; "" if the queue's name has no table. */
	uint64_t pending;  /**< Messages that wait in batches or are being inserted. */
	uint64_t pending_bytes;
	uint64_t refused;  /**< Messages rejected since the consumer was opened. */
	uint32_t failures; /**< Consecutive failures, which set the backoff. */
	const char *error; /**< The last error, or "". */
	enum rp_clickhouse_obstacle obstacle;
};

/** Calls `fn` with the status of each queue. The status is valid only during the call. */
void rp_clickhouse_each(struct rp_clickhouse *c,
	void (*fn)(void *ctx, const struct rp_clickhouse_state *state), void *ctx);

/** Returns the number of inserts in progress, over all queues. */
uint32_t rp_clickhouse_in_flight(const struct rp_clickhouse *c);
