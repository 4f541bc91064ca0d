/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The connection of an entry of the PostgreSQL sink. postgres.c drives the connection through these
 * functions.
 *
 * All functions run on the thread of the event loop.
 */

#include <modules/sinks/postgres/postgres_priv.h>

/** Initialises the socket watch and the timer of a new entry, without connecting. */
void pg_conn_init(struct pg_entry *e);

/** Closes the connection, if there is one, and keeps the uncommitted values in the backlog. */
void pg_conn_drop(struct pg_entry *e);

/**
 * Makes progress on an entry that has a waiting value: connects, or sends if the connection is
 * ready.
 */
void pg_conn_run(struct pg_entry *e);
