/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The PostgreSQL sink. The sink upserts values into tables, with one transaction for a group of
 * values. A value is a JSON object or an array of objects. docs/how-to/sinks.md describes the
 * guarantees.
 *
 * The option postgres.upsert lists the entries, separated by semicolons or newlines:
 *
 *   <event>=<schema.table>:<column>[,<column>]
 *
 * The event is the source of the values. An event that begins with '/' is a key prefix, except for
 * /q/<name> and /queue/<name>. Any other event is a queue name. The columns are those of a unique
 * index. Each entry has its own connection and writes its values in order.
 *
 * The sink adds an entry for the *parking queue* of each prefix. A refused value of the prefix is
 * parked in that queue, so the added entry gets the value only when an operator requeues it.
 *
 * Functions identify an entry by its position in the list. All functions run on the thread of the
 * event loop.
 */

#include <modules/sinks/postgres/counters.h>
#include <modules/sinks/sink.h>

struct rp_postgres;

/** Totals since the sink was created. */
struct rp_postgres_counters {
#define X(name, help) uint64_t name;
	RP_POSTGRES_COUNTERS(X)
#undef X
};

/** Parameters of rp_postgres_create(). The strings are copied. */
struct rp_postgres_config {
	struct rp_loop *loop;		 /**< Must outlive the sink. */
	const struct rp_sink_host *host; /**< Must outlive the sink. */
	const char *url;		 /**< A libpq connection string or URL. */
	const char *upsert;		 /**< The list of entries. */
	const char *dead_letter;	 /**< Name of the dead-letter queue, or "" for none. */
	/**
	 * Called when an entry accepts puts again after rp_postgres_has_space() returned false. May
	 * be NULL.
	 */
	void (*on_space)(void *ctx, unsigned entry);
	/** Returns true while this node may write the entries of rp_postgres_lead(). */
	bool (*leads)(void *ctx);
	/**
	 * Asks a majority of the cluster who leads, so that `leads` is then true only if no
	 * successor was elected before this call. The owner answers each call with
	 * rp_postgres_confirmed(), in order, and may do so before the call returns.
	 */
	void (*confirm)(void *ctx, unsigned entry);
	void *ctx;
};

/** The largest number of entries: 64 from postgres.upsert, and their parking queues. */
#define RP_POSTGRES_ENTRIES_MAX 128

/**
 * Validates a list of entries without creating a sink.
 *
 * @param dead_letter The dead-letter queue, which no entry may consume.
 * @return 0, or -EINVAL with a message in `error`.
 */
int rp_postgres_check(const char *upsert, const char *dead_letter, char *error, size_t error_size);

/**
 * Creates a sink. An entry connects to the server when its first value arrives.
 *
 * @return The sink, or NULL with a message in `error` if an entry is invalid.
 */
struct rp_postgres *rp_postgres_create(
	const struct rp_postgres_config *config, char *error, size_t error_size);

/**
 * Closes the connections and consumers, and frees the sink. The queues redeliver the unacked
 * messages.
 *
 * @param p The sink, or NULL.
 */
void rp_postgres_destroy(struct rp_postgres *p);

/** Returns the number of entries, including those of the parking queues. */
unsigned rp_postgres_entry_count(const struct rp_postgres *p);

/**
 * Returns the key prefix or queue name of an entry. The span belongs to the sink.
 *
 * @param is_prefix Set to true for a key prefix and to false for a queue.
 */
struct rp_span rp_postgres_event(const struct rp_postgres *p, unsigned entry, bool *is_prefix);

/** Returns the quoted name of an entry's table. The string belongs to the sink. */
const char *rp_postgres_table(const struct rp_postgres *p, unsigned entry);

/**
 * Starts or stops consuming the queue of an entry. Stopping waits for the transactions and acks in
 * progress.
 */
void rp_postgres_queue(struct rp_postgres *p, unsigned entry, bool on);

/**
 * Returns true if a key-prefix entry can accept another put. After a result of false, the sink
 * calls the `on_space` callback when the backlog has shrunk.
 */
bool rp_postgres_has_space(struct rp_postgres *p, unsigned entry);

/**
 * Adds a put to the backlog of a key-prefix entry. The key and the value are copied. Call
 * rp_postgres_has_space() first.
 *
 * @param revision For rp_postgres_oldest(): the revision of the put, or 0 in a full read.
 * @param is_confined The key must not reach every node, so a refused value is not parked.
 */
void rp_postgres_put(struct rp_postgres *p, unsigned entry, int64_t revision, struct rp_span key,
	struct rp_span value, bool is_confined);

/** Returns the lowest revision among the unfinished puts of an entry, or INT64_MAX for none. */
int64_t rp_postgres_oldest(const struct rp_postgres *p, unsigned entry);

/**
 * Empties the backlog of a key-prefix entry and closes its connection, because this node has
 * become the only writer of the entry, or has ceased to be. From then on, each transaction of the
 * entry excludes those of other writers, so that no older value follows a newer one.
 * Such an entry ignores rp_postgres_pause(), because the next writer repeats what is unfinished.
 */
void rp_postgres_lead(struct rp_postgres *p, unsigned entry);

/** Answers a call of rp_postgres_config.confirm. `error` is NULL if a majority has responded. */
void rp_postgres_confirmed(struct rp_postgres *p, unsigned entry, const char *error);

/** Counts a delete under the entry's key prefix. The sink does not apply deletes. */
void rp_postgres_deleted(struct rp_postgres *p, unsigned entry);

/** Counts and logs that all keys of an entry's prefix are about to be put. */
void rp_postgres_full_read(struct rp_postgres *p, unsigned entry);

/**
 * Replaces the connection string with a valid one, which is copied, and ends every backoff. Each
 * entry finishes the transactions that it has sent, and then connects anew.
 */
void rp_postgres_set_url(struct rp_postgres *p, const char *url);

/**
 * Pauses or resumes the sink. A paused sink starts no transaction and closes idle consumers. A
 * drain pauses the sink and then polls rp_postgres_busy().
 */
void rp_postgres_pause(struct rp_postgres *p, bool on);

/** Returns true while a transaction, an ack or a dead letter is outstanding. */
bool rp_postgres_busy(const struct rp_postgres *p);
/** Returns the sink's counters, which are valid until the sink is destroyed. */
const struct rp_postgres_counters *rp_postgres_counters(const struct rp_postgres *p);

/** The status of one entry, as reported by rp_postgres_each(). */
struct rp_postgres_state {
	struct rp_span event;
	bool is_prefix, connected;
	const char *table;
	uint64_t pending;  /**< Values that the sink has received and not finished. */
	uint32_t failures; /**< Consecutive failures, which set the backoff. */
	const char *error; /**< The last error, or "". */
	/** The entry may be waiting only because of its oldest value, such as for a column. */
	bool may_blame_value;
};

/** Calls `fn` with the status of each entry. The status is valid only during the call. */
void rp_postgres_each(struct rp_postgres *p,
	void (*fn)(void *ctx, const struct rp_postgres_state *state), void *ctx);

/**
 * Checks the syntax of a connection string without connecting. libpq quotes a malformed string in
 * its errors, password included, so only a string that passes may be given to rp_postgres_create().
 */
bool rp_postgres_url_is_valid(const char *url);
