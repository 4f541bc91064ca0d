/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Accounts divide connections and memory among callers, and turn.h divides the time of the loop's
 * thread. docs/reference/limits.md describes the rules for operators.
 *
 * Every connection belongs to one caller, and every caller belongs to one class. A caller is a
 * source address until a service identifies the connection, and is a user afterwards. When a
 * resource runs out, the anonymous class pays first, and within a class the largest caller pays.
 *
 * All functions run on the loop's thread.
 */

#include <base/util/list.h>
#include <base/loop/loop.h>
#include <api/http/addr.h>
#include <api/http/conn.h>
#include <model/client_usage.h>

struct http_accounts;

/** The part of a connection that the accounts own. */
struct http_account {
	struct rp_http_caller *caller; /* NULL after the connection was evicted. */
	struct rp_list caller_node;    /* In the caller's list of connections, oldest first. */
	struct rp_list memory_node;    /* In the list of connections that wait for memory. */
	uint64_t address_key;	       /* A hash of the source address. */
	uint64_t bytes;		       /* The memory charged to the caller for this connection. */
	bool is_user;		       /* The caller is a user rather than an address. */
};

/**
 * Creates accounts with one reference.
 * @param evict Drops a connection's output and schedules its destruction.
 * @return The accounts, or NULL if memory runs out.
 */
struct http_accounts *http_accounts_new(
	struct rp_loop *loop, void (*evict)(struct rp_http_conn *conn));
/**
 * Takes one more reference, which the caller releases with http_accounts_unref(). Returns
 * `accounts`.
 */
struct http_accounts *http_accounts_ref(struct http_accounts *accounts);

/**
 * Drops one reference. The last reference cancels the timers and frees the accounts. `accounts`
 * must not be NULL.
 */
void http_accounts_unref(struct http_accounts *accounts);
/** Sets the number of connections and the bytes that all untrusted callers share. */
void http_accounts_set_limits(struct http_accounts *accounts, uint32_t connections, uint64_t bytes);
/**
 * Returns the memory, in bytes, that is charged to the classes RP_HTTP_ANONYMOUS and RP_HTTP_CLIENT
 * together. Trusted callers are not included.
 */
uint64_t http_accounts_bytes(const struct http_accounts *accounts);
/** Lists the largest callers of the class RP_HTTP_CLIENT, with work that has a fixed bound. */
void http_accounts_list(const struct http_accounts *accounts, struct rp_client_usage_list *list);

/**
 * Opens the account of a new connection, and evicts another connection if the limit requires it.
 * @param peer The source address.
 * @param trusted Whether the connection is exempt from the shared limits.
 * @return 0 or -ENOMEM.
 */
int http_account_open(struct rp_http_conn *conn, const struct http_addr *peer, bool trusted);
/** Closes the account of a connection. A second call does nothing. */
void http_account_close(struct rp_http_conn *conn);
/**
 * Charges the caller for the memory that the connection holds now, and evicts connections while the
 * budget is exceeded. An evicted connection, which may be `conn`, is marked dead and loses its
 * queued output at once. It is destroyed later in the same loop iteration.
 */
void http_account_update(struct rp_http_conn *conn);
/**
 * Returns whether a stream may queue a message of `length` bytes now. After false, the connection
 * is flushed again shortly, which notifies the streams that wait for space.
 */
bool http_account_has_memory(struct rp_http_conn *conn, size_t length);

/**
 * Starts a hold, which keeps the connection's caller alive while work outlasts the connection.
 * @return The caller, to be passed to http_caller_release(), or NULL if `conn` has been evicted.
 */
struct rp_http_caller *http_caller_hold(struct rp_http_conn *conn);
/** Charges `bytes` of memory to a caller on which the calling code has a hold. */
void http_caller_charge(struct rp_http_caller *c, size_t bytes);
/** Ends a hold and releases the `bytes` that were charged under it. This may free the caller. */
void http_caller_release(struct rp_http_caller *c, size_t bytes);
/** Returns the number of holds of the connection's caller, or UINT32_MAX after an eviction. */
uint32_t http_account_holds(const struct rp_http_conn *conn);
