/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The order in which a server takes the steps of its clients' TLS handshakes.
 *
 * A client gives up after a few seconds. An overloaded server that served in the order of arrival
 * would start each handshake just before its client leaves, and would finish none. The order is
 * therefore:
 *
 * 1. The handshakes that have begun.
 * 2. The new handshakes that have waited for less than half a second.
 * 3. The overdue new handshakes, of which the newest is the most likely to succeed.
 *
 * In the first two classes, the sources of the clients take turns. A handshake is in the backlog
 * only while it has input, so a silent client delays nobody.
 *
 * A hostile client can begin thousands of handshakes with one byte each, and continue them all at
 * once. After eight steps in a row for the first class, a new handshake therefore gets a step. That
 * handshake adds fewer than eight steps to the first class, so the class still shrinks.
 *
 * No operation depends on the length of the backlog. A backlog is not thread-safe.
 */

#include <base/util/turns.h>

/** The part of a connection that the backlog uses. A zeroed struct is ready for use. */
struct rp_tls_waiter {
	struct rp_turn turn;
	struct rp_list by_age; /**< Only for a new handshake. */
	uint64_t overdue_ns;
	bool is_waiting;
	/** The steps that the handshake has had. The owner counts them while it is not waiting. */
	uint32_t steps;
};

struct rp_tls_backlog {
	struct rp_turns begun, recent;
	struct rp_list recent_by_age, overdue; /**< Oldest first. */
	uint32_t count;
	uint32_t begun_streak; /**< The steps of begun handshakes since the last other step. */
};

/** Prepares an empty backlog. */
void rp_tls_backlog_init(struct rp_tls_backlog *backlog);

/** Frees the memory of a backlog, which must be empty. */
void rp_tls_backlog_free(struct rp_tls_backlog *backlog);

/**
 * Makes a handshake wait for its next step, unless the handshake is waiting already.
 *
 * @param source A keyed hash of the client's address.
 */
void rp_tls_backlog_add(struct rp_tls_backlog *backlog, struct rp_tls_waiter *waiter,
	uint64_t source, uint64_t now_ns);

/** Removes a handshake from the backlog, if the handshake is waiting. */
void rp_tls_backlog_remove(struct rp_tls_backlog *backlog, struct rp_tls_waiter *waiter);

/** Removes and returns the handshake that gets the next step, or returns NULL. */
struct rp_tls_waiter *rp_tls_backlog_next(struct rp_tls_backlog *backlog, uint64_t now_ns);
