/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The state of the ClickHouse sink, and the helpers in protocol.c and batch.c. A sink has queues,
 * a queue has batches, and a batch has rows.
 *
 * All functions run on the thread of the event loop.
 */

#include <base/util/bytebuf.h>
#include <base/util/list.h>
#include <modules/sinks/clickhouse/clickhouse.h>
#include <modules/sinks/clickhouse/http_priv.h>
#include <modules/sinks/clickhouse/schema_priv.h>

#define CH_ERROR_SIZE 400

struct ch_queue;

/** One message of a batch. */
struct ch_row {
	uint64_t message_id;
	size_t offset, length; /**< Position in ch_batch.body, including the newline. */
	/**
	 * The queue took the message back, or the sink has refused it, so the sink must not ack it.
	 */
	bool withdrawn;
	bool fits;	     /**< The message has passed the check against ch_queue.schema. */
	bool needs_rounding; /**< That check has found a decimal with too many places. */
};

enum ch_batch_state {
	CH_BATCH_OPEN,	  /**< Collecting rows. */
	CH_BATCH_READY,	  /**< Complete, and waiting to be sent. */
	CH_BATCH_SENDING, /**< The table is being described, or the rows are being inserted. */
};

/** The rows of one INSERT. */
struct ch_batch {
	struct rp_list node; /**< In ch_queue.batches. */
	struct ch_queue *q;
	enum ch_batch_state state;
	uint64_t generation; /**< Generation of the consumer that received the rows. */
	/** Arrival time of the first row. */
	uint64_t first_ns;
	struct ch_row *rows;
	/** Rows used, rows allocated, and rows that are marked as withdrawn. */
	uint32_t count, size, withdrawn;
	struct rp_bytebuf body;
	/** The body of the last insert, if that needed rounding. A retry may meet another scale. */
	struct rp_bytebuf rounded;
	/** The batch was sent at least once, so retries must send the identical body. */
	bool sent;
	/**
	 * Above 0 if the server may have stored the batch. Halves would not count as duplicates of
	 * the whole, so the batch stays whole for this many further errors of unclear cause.
	 */
	uint32_t repeats_left;
	enum rp_sink_suspicion suspicion; /**< Only a batch of one message is ever suspected. */
	uint32_t url_changes; /**< That of the sink when the table's description was requested. */
	/** The HTTP request while the state is CH_BATCH_SENDING. */
	struct ch_http_request *request;
};

/** A queue that the sink writes to one table. */
struct ch_queue {
	struct rp_list node; /**< In rp_clickhouse.queues. */
	struct rp_clickhouse *c;
	/** This node is responsible for the queue. */
	bool on;
	void *consumer; /**< The host's consumer handle, or NULL. */
	/** Incremented for each consumer, to recognise the rows of earlier consumers. */
	uint64_t generation;
	struct rp_list batches;	    /**< struct ch_batch, oldest first. */
	struct rp_list acks;	    /**< struct ch_ack that are in progress. */
	struct rp_list ack_retries; /**< struct ch_ack that failed, ordered by retry time. */
	size_t last_length; /**< Size of the last batch sent, used to preallocate the next batch. */
	uint32_t last_count;
	bool sending; /**< A batch is being inserted. */
	uint64_t pending, pending_bytes, refused;
	uint32_t failures;
	uint64_t next_ns; /**< End of the backoff. */
	/** While this is above 0, each insert is a probe; see enum rp_sink_suspicion. */
	unsigned probes_left;
	char suspect_error[CH_ERROR_SIZE]; /**< The error that has caused the probes. */
	char error[CH_ERROR_SIZE];
	enum rp_clickhouse_obstacle obstacle;
	/** The table's last description or NULL, and the ranges in that description. */
	char *description;
	struct ch_type schema;
	uint64_t description_ends_ns; /**< From this time on, an insert needs a new description. */
	char *table; /**< Quoted `db`.`table`, or NULL if the queue's name has no table. */
	size_t name_length;
	uint8_t name[RP_NAME_BYTES_MAX];
};

/** The sink: one server and any number of queues. */
struct rp_clickhouse {
	struct rp_loop *loop;
	const struct rp_sink_host *host;
	struct ch_http *http;
	char *url, *user, *password, *database;
	uint32_t url_changes; /**< A description from an earlier URL is of no use. */
	uint64_t node, timeout_ns;
	struct rp_clickhouse_limits limits;
	struct rp_list queues;
	uint32_t sending, acking;
	bool paused;
	bool has_settings; /**< The query for the server's optional settings has succeeded. */
	uint32_t settings; /**< This and `dialect` are the results of ch_settings_parse(). */
	struct ch_dialect dialect;
	struct ch_http_request *detection;
	uint32_t detection_failures;
	uint64_t detection_at_ns;
	struct rp_loop_timer timer;
	struct rp_loop_task task;
	struct rp_clickhouse_counters counters;
};

/** The outcome of an insert. */
enum ch_outcome {
	CH_OUTCOME_DONE,
	CH_OUTCOME_INVALID_ROW, /**< A row is invalid. */
	CH_OUTCOME_NO_COLUMN,	/**< A row has a field that the table does not have yet. */
	CH_OUTCOME_RETRY,	/**< A temporary failure; retry after a backoff. */
	CH_OUTCOME_UNKNOWN,	/**< The same, but the server may have stored the rows. */
	/** The server lacks memory; halve the batch and retry after a backoff. */
	CH_OUTCOME_TOO_LARGE,
	/** A row, the batch's size or the server is the cause; halve the batch, and then probe. */
	CH_OUTCOME_UNCLEAR,
};

/** Returns true for a success from ClickHouse itself. A proxy without a route may send 200 too. */
bool ch_response_is_ok(const struct ch_http_response *a);

/** Classifies the response to an insert by its HTTP status and ClickHouse error code. */
enum ch_outcome ch_outcome_of(const struct ch_http_response *a);

/** Describes a failed request in one line. */
void ch_error_format(const struct ch_http_response *a, char text[CH_ERROR_SIZE]);

/**
 * Derives the quoted `db`.`table` from a queue name.
 *
 * @param database The database to use if the name has none.
 * @return A string that the caller frees, or NULL if the name contains no valid table.
 */
char *ch_table_of(struct rp_span name, const char *database);

/**
 * Splits the configured URL into the credentials and a URL without credentials. The caller frees
 * the three results; `user` and `password` are NULL if absent.
 *
 * @return 0, or -EINVAL if `text` is not an HTTP or HTTPS URL.
 */
int ch_url_parse(const char *text, char **url, char **user, char **password);

/**
 * Builds the URL of an insert. The caller frees the result.
 *
 * @param table A result of ch_table_of().
 * @param token The deduplication token, which only a server with that setting gets.
 */
char *ch_insert_url(const struct rp_clickhouse *c, const char *table, const char *token);

/** Builds the URL of the query for a table's columns. The caller frees the result. */
char *ch_describe_url(const struct rp_clickhouse *c, const char *table);

/**
 * Builds the URL of the query that detects the server's optional settings. The caller frees the
 * result.
 */
char *ch_detection_url(const struct rp_clickhouse *c);

/**
 * Reads the response to the query of ch_detection_url().
 *
 * @param settings Receives a bit for each optional setting that the server has.
 * @return False if the query has failed, or the response is not ClickHouse's.
 */
bool ch_settings_parse(
	const struct ch_http_response *a, uint32_t *settings, struct ch_dialect *dialect);

/**
 * Creates an empty, open batch for the queue's current consumer. The caller links the batch into a
 * list.
 */
struct ch_batch *ch_batch_new(struct ch_queue *q);

/** Unlinks a batch, cancels its request and frees the batch. */
void ch_batch_free(struct ch_batch *b);

/**
 * Appends a row that consists of a copy of the message's value and a newline. The batch grows as
 * needed; the function checks no batching limit.
 */
void ch_batch_add(struct ch_batch *b, uint64_t message_id, struct rp_span value);

/** Returns the body for an insert, with rounded decimals. Valid until the next call or change. */
struct rp_span ch_batch_insert_body(struct ch_batch *b);

/**
 * Moves the second half of the rows into a new batch, which is linked directly after `b`. The batch
 * must have at least two rows.
 */
void ch_batch_halve(struct ch_batch *b);

/** Appends the rows of `next` to `b`, and frees `next`. Neither batch may have been sent. */
void ch_batch_join(struct ch_batch *b, struct ch_batch *next);

/** Removes the withdrawn rows and updates the queue's totals. The batch must not have been sent. */
void ch_batch_remove_withdrawn(struct ch_batch *b);

/**
 * Formats the batch's insert_deduplication_token into `token`. The token depends only on the node,
 * the queue and the rows, so a retry has the same token.
 */
void ch_batch_token(const struct ch_batch *b, char *token, size_t size);
