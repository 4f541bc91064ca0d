/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The transaction in which an entry of the PostgreSQL sink writes a group of values.
 *
 * A pooler may give each transaction another session, so the settings, the lock and the prepared
 * statement all end with the transaction. A transaction takes two round trips: a pipeline with the
 * values, and then the commit or the rollback. A pipeline that the network delivers late therefore
 * never commits.
 *
 * connection.c calls these functions, on the thread of the event loop.
 */

#include <modules/sinks/postgres/postgres_priv.h>

struct pg_result; /* libpq's PGresult */

/** What the connection does after a transaction. */
enum pg_next {
	PG_NEXT_CONTINUE,
	PG_NEXT_WAIT,	    /**< Disconnects and backs off, with the error in pg_entry.txn. */
	PG_NEXT_OTHER_HOST, /**< Leaves a read-only server. */
};

/**
 * Queues the pipeline of the next group, and finishes empty and invalid values on the way.
 *
 * @return The number of values in the pipeline, which may be 0, or -EIO if libpq has failed.
 */
int pg_txn_begin(struct pg_entry *e);

/** Records the result of the next command of the pipeline, or that of the commit. */
void pg_txn_result(struct pg_entry *e, const struct pg_result *r);

/** Returns true if the transaction should commit, after the last result of its pipeline. */
bool pg_txn_may_commit(const struct pg_entry *e);

/**
 * Acks, refuses or keeps the values of a transaction that has ended.
 *
 * @param has_tried_commit False after a rollback.
 */
enum pg_next pg_txn_end(struct pg_entry *e, bool has_tried_commit);

/** Keeps the values of a transaction whose connection is gone, so that they are sent again. */
void pg_txn_abandon(struct pg_entry *e);

/**
 * Returns the query that ends the abandoned transactions of the entry's earlier writers. The caller
 * frees the string.
 */
char *pg_txn_eviction(const struct pg_entry *e);
