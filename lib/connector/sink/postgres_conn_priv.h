/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The connection of an entry of the PostgreSQL sink. postgres.c drives the connection through these
 * functions.
 */

#include <connector/sink/postgres_priv.h>

/** Initialises the socket watch and the timer of a new entry, without connecting. */
void pg_conn_init(struct pg_entry *e);

/** Closes the connection, if there is one, and returns the uncommitted values to the backlog. */
void pg_conn_drop(struct pg_entry *e);

/**
 * Makes progress on an entry that has a waiting value: connects, or sends if the connection is
 * ready.
 */
void pg_conn_run(struct pg_entry *e);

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
 * rejects the message if there is none. The value may be freed.
 */
void pg_value_dead(struct pg_value *v, const char *why);

/** Logs the temporary error `why` and starts the entry's backoff. */
void pg_entry_failed(struct pg_entry *e, const char *why);
