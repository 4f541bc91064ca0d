/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Callers take turns at the time of the loop's thread, so that a loop iteration stays short however
 * many connections and streams a caller has. docs/reference/limits.md has the rule for operators.
 *
 * A caller needs three kinds of time: for *input*, which is reading and handling requests; for the
 * *events* of watches and consumers; and for *work*, such as writing, continuing a request or
 * closing.
 *
 * - In each loop iteration, a caller may take one slice of each kind without waiting. A caller that
 *   needs little therefore never queues behind another caller.
 * - Demand that exceeds those slices waits in the *round* of the caller's class. The round gets one
 *   slice in each iteration, which the waiting callers take in turns.
 * - A slice is long while a single caller has the thread alone, and short otherwise.
 * - A step that cannot be divided may take many slices. The step's caller then *rests* if others
 *   are active, so that a request which needs several iterations does not meet such a step in each.
 *
 * Trusted connections never wait. All functions run on the loop's thread.
 */

#include <base/util/list.h>
#include <base/loop/loop.h>
#include <api/http/conn.h>

struct http_turns;
struct turn_caller;

/** The part of a connection that the turns own. A new connection has this part zeroed. */
struct http_turn {
	struct turn_caller *caller; /* NULL after http_turn_leave(). */
	/* The earlier callers, which may still have steps of the connection. */
	struct turn_caller *former[4];
	unsigned former_count;
	struct rp_list wait_node; /* In a queue of connections that wait for a slice of input. */
	bool busy;		  /* The connection's last slice of input was expensive. */
};

/** Creates the turns of a loop. Returns NULL if memory runs out. */
struct http_turns *http_turns_new(struct rp_loop *loop);

/** Frees the turns, which every connection must have left. */
void http_turns_free(struct http_turns *turns);

/** Lets no connection of a class process input for the rest of this loop iteration. */
void http_turns_pause(struct http_turns *turns, enum rp_http_class caller_class);

/**
 * Assigns a connection to a caller, in place of any earlier caller.
 * @param key Identifies the caller within the class, and must be a keyed hash.
 * @return 0, or -ENOMEM, which changes nothing, if memory or the list of earlier callers is full.
 */
int http_turn_join(struct http_turns *turns, struct rp_http_conn *conn,
	enum rp_http_class caller_class, uint64_t key);

/** Ends the turns of a connection that has no queued work. A second call does nothing. */
void http_turn_leave(struct rp_http_conn *conn);

/** Returns whether the connection has needed little time so far, and has input that waits. */
bool http_turn_is_quiet_and_waiting(const struct rp_http_conn *conn);

/**
 * Runs a slice of the connection's input with http_io_work(): at once, or else in the caller's
 * turn. The socket is not polled while the connection waits.
 */
void http_turn_input(struct rp_http_conn *conn);

/** Returns the end of the running slice of work, as rp_loop_clock_ns() counts. */
uint64_t http_turn_deadline_ns(const struct rp_http_conn *conn);

/**
 * Returns whether the connection's caller has time to produce a message. After false, the
 * connection is flushed in the caller's turn, which notifies the streams that wait for space.
 */
bool http_turn_may_produce(struct rp_http_conn *conn);

/**
 * Charges the connection's caller an estimate for a message, unless the message is produced in one
 * of the caller's slices, whose time is measured.
 */
void http_turn_produced(struct rp_http_conn *conn, uint64_t estimate_ns);
