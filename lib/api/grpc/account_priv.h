/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Accounts divide three shared resources among callers: connections, memory, and the time of the
 * loop's thread. docs/reference/limits.md describes the rules for operators.
 *
 * Every connection belongs to one caller, and every caller belongs to one class. A caller is a
 * source address until a service identifies the connection, and is a user afterwards. When a
 * resource runs out, the anonymous class pays first, and within a class the largest caller pays.
 *
 * All functions run on the loop's thread.
 */

#include <base/util/list.h>
#include <api/grpc/server.h>

#include "addr_priv.h"

struct grpc_accounts;

/** The part of a connection that the accounts own. */
struct grpc_account {
	struct rp_grpc_caller *caller; /* NULL after the connection was evicted */
	struct rp_list caller_node;    /* in the caller's connections, oldest first */
	struct rp_list wait_node;      /* in a queue of connections that wait for their turn */
	struct rp_list memory_node;    /* in the list of connections that wait for memory */
	uint64_t address_key;	       /* hash of the source address */
	uint64_t bytes;		       /* what the caller has been charged for the connection */
	bool is_user;		       /* the caller is a user, not an address */
	bool busy;		       /* the connection's last turn was expensive */
};

/** Creates accounts with one reference. Returns NULL when memory runs out. */
struct grpc_accounts *grpc_accounts_new(struct rp_loop *loop);
/** Takes one more reference, and returns `accounts`. */
struct grpc_accounts *grpc_accounts_ref(struct grpc_accounts *accounts);
/** Drops one reference. */
void grpc_accounts_unref(struct grpc_accounts *accounts);
/** Sets the number of connections and the bytes that all untrusted callers share. */
void grpc_accounts_set_limits(struct grpc_accounts *accounts, uint32_t connections, uint64_t bytes);
/** Returns the bytes that all untrusted callers hold. */
uint64_t grpc_accounts_bytes(const struct grpc_accounts *accounts);

/**
 * Opens the account of a new connection, and evicts another connection if the limit requires it.
 * @param peer The source address.
 * @param trusted Whether the connection is exempt from the shared limits.
 * @return 0 or -ENOMEM.
 */
int grpc_account_open(struct rp_grpc_conn *conn, const struct grpc_addr *peer, bool trusted);
/** Closes the account of a connection. A second call does nothing. */
void grpc_account_close(struct rp_grpc_conn *conn);
/**
 * Charges the caller for the memory that the connection holds now, and evicts connections while the
 * budget is exceeded. An evicted connection, which may be `conn`, is marked dead and loses its
 * queued output at once. It is destroyed later in the same loop iteration.
 */
void grpc_account_update(struct rp_grpc_conn *conn);
/**
 * Returns whether a stream may queue a message of `length` bytes now. After false, the connection
 * is flushed again shortly, which notifies the streams that wait for space.
 */
bool grpc_account_has_memory(struct rp_grpc_conn *conn, size_t length);
/**
 * Returns whether the connection may process input now. After false, the connection waits in a
 * queue, and the accounts call grpc_h2_work() when its turn has come.
 */
bool grpc_account_may_work(struct rp_grpc_conn *conn);
/** Records that the connection has processed input for `cost_ns`. */
void grpc_account_worked(struct rp_grpc_conn *conn, uint64_t cost_ns);
