/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The values of the PostgreSQL sink: the backlog of an entry, and the outcome of each value.
 *
 * All functions run on the thread of the event loop.
 */

#include <modules/sinks/postgres/postgres_priv.h>

/** The largest backlog of a key prefix. Further puts wait in the history of the key-value store. */
#define PG_PREFIX_BACKLOG_MAX 256
/** The delay before an ack, a dead letter or the opening of a consumer is retried. */
#define PG_RETRY_NS RP_NS_PER_S

/** Schedules a pass over all entries in the next loop iteration. */
static inline void pg_schedule(struct rp_postgres *p)
{
	rp_loop_task_post(p->loop, &p->task);
}

/** Returns the time of the current loop iteration. */
static inline uint64_t pg_now_ns(const struct rp_postgres *p)
{
	return rp_loop_now_ns(p->loop);
}

/**
 * Appends a copy of a value to an entry's backlog, and schedules the entry.
 *
 * @param message_id The message id, or 0 for a put under a key prefix.
 * @param name The message key, or the etcd key.
 */
struct pg_value *pg_value_add(
	struct pg_entry *e, uint64_t message_id, struct rp_span name, struct rp_span value);
/** Returns false if the consumer that has received the value has ended. */
bool pg_value_has_source(const struct pg_value *v);
/** Returns false if the value's consumer has ended, or its message was withdrawn. */
bool pg_value_is_ours(const struct pg_value *v);
/** Unlinks and frees a value without acking it. */
void pg_value_free(struct pg_value *v);
/**
 * Sends the refused values, and retries the failed acks, that are due.
 *
 * @return The next retry time, or RP_NEVER.
 */
uint64_t pg_entry_retry_settling(struct pg_entry *e);
/**
 * Returns the next value to write, or NULL. Frees the values before it that the sink no longer
 * owns.
 */
struct pg_value *pg_entry_next(struct pg_entry *e);

/**
 * Records that a value was committed and changed `rows` rows, and acks the value. The value may be
 * freed.
 */
void pg_value_done(struct pg_value *v, uint64_t rows);

/** Acks a value that contains no object. The value may be freed. */
void pg_value_empty(struct pg_value *v);

/**
 * Handles a value with the permanent error `why`: sends the value to the dead-letter queue, or
 * has the value parked if there is none. The value may be freed.
 */
void pg_value_refuse(struct pg_value *v, const char *why);

/**
 * Logs a temporary error and starts the entry's backoff, which grows with the number of failures.
 * The first line of `why` is copied as the entry's last error.
 *
 * @param may_blame_value See rp_postgres_state.
 */
void pg_entry_failed(struct pg_entry *e, const char *why, bool may_blame_value);
