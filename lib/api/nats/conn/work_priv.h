/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Decides when a connection gets the shard's attention: timers, the work lists that server.c
 * serves in every loop iteration, and the lanes in which slow work waits for its turn.
 */

#include <api/nats/listener_priv.h>

/** Prepares the lists, the lanes and the timers of a new listener. */
void nats_work_init(struct rp_nats *nats);

/** Prepares a new connection, whose timer calls `on_timer`. */
void nats_work_conn_init(struct rp_nats_conn *conn, void (*on_timer)(struct nats_timer *timer));

/** Ends the reading and the timer of a connection that is being closed. */
void nats_work_conn_stop(struct rp_nats_conn *conn);

/** Takes a connection that is being freed off the last list. */
void nats_work_conn_free(struct rp_nats_conn *conn);

/* ---- Timers ---- */

/** Prepares a timer that is not armed. */
static inline void nats_timer_init(struct nats_timer *timer, void (*fn)(struct nats_timer *timer))
{
	rp_wheel_node_init(&timer->node);
	timer->fn = fn;
}

/** Arms a timer for `at_ns`, or disarms the timer for RP_NEVER. */
static inline void nats_timer_set(struct rp_nats *nats, struct nats_timer *timer, uint64_t at_ns)
{
	rp_wheel_del(&nats->work.wheel, &timer->node);
	if (at_ns != RP_NEVER)
		rp_wheel_add(&nats->work.wheel, &timer->node, at_ns);
}

/** Returns true if a timer is going to fire. */
static inline bool nats_timer_is_armed(const struct nats_timer *timer)
{
	return rp_wheel_armed(&timer->node);
}

/** Makes a timer fire within `delay_ns`. An earlier time stays in force. */
static inline void nats_timer_within(
	struct rp_nats *nats, struct nats_timer *timer, uint64_t delay_ns)
{
	uint64_t at_ns = nats->now_ns + delay_ns;

	if (!nats_timer_is_armed(timer) || at_ns < timer->node.deadline_ns)
		nats_timer_set(nats, timer, at_ns);
}

/** Makes a connection's timer fire within `delay_ns`. */
static inline void nats_conn_check_in(struct rp_nats_conn *conn, uint64_t delay_ns)
{
	nats_timer_within(conn->nats, &conn->work.timer, delay_ns);
}

/** Runs the timers that are due, within rp_nats.budget. */
void nats_timers_run(struct rp_nats *nats);

/* ---- Work lists ---- */

/** Schedules reading and parsing for a connection. */
static inline void nats_wake_input(struct rp_nats_conn *conn)
{
	if (rp_list_empty(&conn->work.input) && conn->state != CONN_CLOSED)
		rp_list_push_back(&conn->nats->work.input, &conn->work.input);
}

/** Schedules writing for a connection, which also continues its closing. */
static inline void nats_wake_output(struct rp_nats_conn *conn)
{
	if (rp_list_empty(&conn->work.output))
		rp_list_push_back(&conn->nats->work.output, &conn->work.output);
}

/** Notes whether the parser of a connection waits for nats_resume(). */
static inline void nats_set_paused(struct rp_nats_conn *conn, bool is_paused)
{
	conn->work.is_paused = is_paused;
}

/** Reports that something has finished for which a connection's input or closing may wait. */
static inline void nats_resume(struct rp_nats_conn *conn)
{
	if (conn->work.is_paused || conn->commands.queued > 0)
		nats_wake_input(conn);
	if (conn->state >= CONN_PARTING)
		nats_wake_output(conn);
}

/** Moves a work list to `due`, so that an item that wakes itself waits for the next iteration. */
static inline void nats_work_take(struct rp_list *due, struct rp_list *list)
{
	rp_list_init(due);
	rp_list_splice_back(due, list);
}

/** Returns the items that were not served to the front of their work list. */
static inline void nats_work_put_back(struct rp_list *due, struct rp_list *list)
{
	if (!rp_list_empty(due))
		rp_list_move_front(list, due->next, due->prev);
}

/** Returns the earliest time at which a timer, a lane or a work list needs the shard. */
uint64_t nats_work_deadline(const struct rp_nats *nats);

/* ---- Lanes ---- */

/** Returns true if a lane can give a turn now, and no connection waits for one. */
bool nats_lane_is_free(const struct rp_nats *nats, enum lane_kind kind);

/** Makes a connection wait in a lane, which wakes the connection's input for its turn. */
void nats_lane_join(struct rp_nats_conn *conn, enum lane_kind kind);

/** Takes a lane's turn. Otherwise returns false, and wakes the connection for a later turn. */
bool nats_lane_enter(struct rp_nats_conn *conn, enum lane_kind kind);

/** Closes a lane until nats_lane_release(). */
void nats_lane_hold(struct rp_nats *nats, enum lane_kind kind);

/** Lets a lane give turns again. */
void nats_lane_release(struct rp_nats *nats, enum lane_kind kind);

/** Takes a connection out of all lanes. */
void nats_lanes_leave(struct rp_nats_conn *conn);

/** Gives the next turn of each open lane. Call this function once in each loop iteration. */
void nats_lanes_step(struct rp_nats *nats);
