/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The servers of a connection string, which the sink tries one at a time.
 *
 * libpq's non-blocking interface cannot do that: it looks up host names on the calling thread, and
 * ignores connect_timeout, so a silent host would hide the following ones. This file therefore
 * looks up the names, and gives libpq one address for each attempt.
 *
 * All functions run on the thread of the event loop.
 */

#include <base/loop/loop.h>

struct pg_conn; /* libpq's PGconn */
struct pg_hosts;

/**
 * Starts to look up the hosts of a connection string. A host without an address is left out.
 *
 * @param url A connection string that has passed rp_postgres_url_is_valid(). Copied.
 * @param done Called once when the addresses are known, and never before this function has
 *   returned. The callback may free the result.
 * @return The list, which the caller frees with pg_hosts_free().
 */
struct pg_hosts *pg_hosts_new(
	struct rp_loop *loop, const char *url, void (*done)(void *ctx), void *ctx);

/** Cancels the lookup and frees the list. `hosts` may be NULL. */
void pg_hosts_free(struct pg_hosts *hosts);

/** Returns true if an address has not been tried yet. */
bool pg_hosts_has_next(const struct pg_hosts *hosts);

/** Starts a connection to the next address, which must exist. The caller owns the result. */
struct pg_conn *pg_hosts_connect(struct pg_hosts *hosts);

/** Returns the time that one address may take to accept a connection, or to begin a transaction. */
uint64_t pg_hosts_timeout_ns(const struct pg_hosts *hosts);
