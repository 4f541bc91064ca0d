/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Callers take turns at the time of the loop's thread. Each class has a budget for each loop
 * iteration, and connections that exceed the budget wait in a round-robin queue of callers.
 *
 * All functions run on the loop's thread.
 */

#include <base/util/list.h>
#include <base/loop/loop.h>
#include <api/http/conn.h>

struct http_turns;
struct turn_caller;

/** The part of a connection that the turns own. A new connection has this part zeroed. */
struct http_turn {
	struct turn_caller *caller; /* NULL after http_turn_leave(). */
	struct rp_list wait_node;   /* In a queue of connections that wait for a time slice. */
	bool busy;		    /* The connection's last time slice was expensive. */
};

/** Creates the turns of one loop. Returns NULL if memory runs out. */
struct http_turns *http_turns_new(struct rp_loop *loop);

/** Frees the turns, which every connection must have left. */
void http_turns_free(struct http_turns *turns);

/** Lets no connection of a class process input for the rest of this loop iteration. */
void http_turns_pause(struct http_turns *turns, enum rp_http_class caller_class);

/**
 * Assigns a connection to a caller, in place of any earlier caller.
 * @param key Identifies the caller within its class, and must be a keyed hash.
 * @return 0, or -ENOMEM, which changes nothing.
 */
int http_turn_join(struct http_turns *turns, struct rp_http_conn *conn,
	enum rp_http_class caller_class, uint64_t key);

/** Ends the turns of a connection. A second call does nothing. */
void http_turn_leave(struct rp_http_conn *conn);

/** Returns whether the connection has needed little time so far, and has input that waits. */
bool http_turn_is_quiet_and_waiting(const struct rp_http_conn *conn);

/**
 * Returns whether the connection may process input now. After false, the connection waits in a
 * queue, and the turns call http_io_work() when the connection's time slice begins.
 */
bool http_turn_may_work(struct rp_http_conn *conn);

/** Charges `cost_ns` nanoseconds of input processing to the connection's caller, if there is one.
 */
void http_turn_worked(struct rp_http_conn *conn, uint64_t cost_ns);
