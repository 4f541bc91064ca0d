/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * A single-threaded event loop on epoll. The control thread uses the loop to wait for client
 * sockets, the eventfds of the shards' rings, signals and timers.
 *
 * To use the loop, embed a struct rp_loop_fd, rp_loop_timer or rp_loop_task in an object,
 * initialize the struct with its setup function, and then add, arm or post it. The loop allocates
 * no memory for these structs.
 *
 * One iteration waits for events, reads the clock, and then runs the callbacks of ready
 * descriptors, due timers, tasks and late tasks, in that order. Connections flush in a late task,
 * so all output of one iteration leaves in one write.
 *
 * All functions run on the loop's thread unless stated otherwise. A callback may remove, free or
 * re-add any watch, timer or task, including its own, but must not destroy the loop.
 */

#include <signal.h>
#include <stdbool.h>
#include <stdint.h>

#include <base/util/list.h>
#include <base/util/units.h>

struct rp_loop;

/**
 * Receives the readiness of a descriptor. `events` is a mask from epoll_wait(2), such as EPOLLIN.
 */
typedef void (*rp_loop_fd_fn)(void *ctx, uint32_t events);
typedef void (*rp_loop_fn)(void *ctx);

/** A watch on a file descriptor. The owner closes the descriptor after rp_loop_fd_remove(). */
struct rp_loop_fd {
	struct rp_loop *loop; /* NULL while the watch is not added. */
	rp_loop_fd_fn fn;
	void *ctx;
	int fd;
	uint32_t events;
};

/** A one-shot timer. Zero the struct or call rp_loop_timer_setup() before any other use. */
struct rp_loop_timer {
	struct rp_loop *loop; /* NULL while the timer is not armed. */
	rp_loop_fn fn;
	void *ctx;
	uint64_t deadline_ns;
	struct rp_loop_timer *child, *next, *prev; /* Links in the loop's heap of timers. */
};

/**
 * A deferred call. A task runs later in the current iteration, or in the next iteration if a late
 * task posted it.
 */
struct rp_loop_task {
	struct rp_list node;
	rp_loop_fn fn;
	void *ctx;
};

/** A signalfd that delivers signals as callbacks of the loop. */
struct rp_loop_signals {
	struct rp_loop_fd watch;
	void (*fn)(void *ctx, int signo);
	void *ctx;
};

/** Creates a loop. Returns NULL and sets errno if descriptors or memory run out. */
struct rp_loop *rp_loop_new(void);

/** Frees the loop, which must have no watches, armed timers or posted tasks. `loop` may be NULL. */
void rp_loop_destroy(struct rp_loop *loop);

/**
 * Returns the "loop time": CLOCK_MONOTONIC in nanoseconds, as read at the start of this iteration
 * or at creation.
 */
uint64_t rp_loop_now_ns(const struct rp_loop *loop);

/** Sets the loop time to the present, after the thread has blocked outside an iteration. */
void rp_loop_update_time(struct rp_loop *loop);

/** Returns the address of the loop time, for sans-I/O code that runs inside the loop. */
const uint64_t *rp_loop_now_address(const struct rp_loop *loop);

/**
 * Reads CLOCK_MONOTONIC in nanoseconds now, for measuring durations. Any thread may call this
 * function.
 */
uint64_t rp_loop_clock_ns(void);

/**
 * Runs one iteration.
 * @param timeout_ns The longest wait. 0 polls, and RP_NEVER waits for an event. A due timer or a
 *   posted task shortens the wait.
 * @return The number of callbacks that ran, or -errno if epoll failed.
 */
int rp_loop_run_once(struct rp_loop *loop, uint64_t timeout_ns);

/** Interrupts the loop's wait. Any thread or signal handler may call this function. */
void rp_loop_wake(struct rp_loop *loop);

/** Initializes a watch that will call `fn` with `ctx`. */
static inline void rp_loop_fd_setup(struct rp_loop_fd *w, rp_loop_fd_fn fn, void *ctx)
{
	*w = (struct rp_loop_fd){.fn = fn, .ctx = ctx, .fd = -1};
}

/** Starts watching `fd` for the level-triggered epoll `events`. Returns 0 or -errno. */
int rp_loop_fd_add(struct rp_loop *loop, struct rp_loop_fd *w, int fd, uint32_t events);

/** Replaces the events of an added watch. With 0, only errors and hang-ups are reported. */
void rp_loop_fd_modify(struct rp_loop_fd *w, uint32_t events);

/**
 * Stops a watch, including events that this iteration has already collected. Removing a watch twice
 * is harmless.
 */
void rp_loop_fd_remove(struct rp_loop_fd *w);

/** Initializes an unarmed timer that will call `fn` with `ctx`. */
static inline void rp_loop_timer_setup(struct rp_loop_timer *t, rp_loop_fn fn, void *ctx)
{
	*t = (struct rp_loop_timer){.fn = fn, .ctx = ctx};
}

/** Arms or re-arms a timer for the absolute loop time `deadline_ns`. RP_NEVER cancels the timer. */
void rp_loop_timer_at(struct rp_loop *loop, struct rp_loop_timer *t, uint64_t deadline_ns);

/**
 * Arms or re-arms a timer for `delay_ns` after the loop time. A delay of 0 fires in the next
 * iteration.
 */
void rp_loop_timer_in(struct rp_loop *loop, struct rp_loop_timer *t, uint64_t delay_ns);

/**
 * Cancels a timer, so that the callback does not run. The caller may then free the timer or arm it
 * again. Cancelling an unarmed timer is harmless.
 */
void rp_loop_timer_cancel(struct rp_loop_timer *t);

/** Returns whether the timer is armed. A timer is unarmed during its own callback. */
static inline bool rp_loop_timer_armed(const struct rp_loop_timer *t)
{
	return t->loop != NULL;
}
/** Returns the loop time at which the next timer is due, or RP_NEVER if no timer is armed. */
uint64_t rp_loop_next_timer_ns(const struct rp_loop *loop);

/** Initializes a task that will call `fn` with `ctx`. */
static inline void rp_loop_task_setup(struct rp_loop_task *t, rp_loop_fn fn, void *ctx)
{
	rp_list_init(&t->node);
	t->fn = fn;
	t->ctx = ctx;
}

/** Schedules one run of the task. Posting a task that is already scheduled has no effect. */
void rp_loop_task_post(struct rp_loop *loop, struct rp_loop_task *t);

/**
 * Schedules the task to run after all ordinary tasks of the iteration, typically to flush their
 * output.
 */
void rp_loop_task_post_late(struct rp_loop *loop, struct rp_loop_task *t);

/** Unschedules a task. Cancelling a task that is not scheduled is harmless. */
void rp_loop_task_cancel(struct rp_loop_task *t);

/**
 * Blocks the signals in `set` for this thread, and delivers them to `fn` in the loop. Call this
 * function before other threads start; otherwise those threads can receive the signals.
 * @return 0 or -errno.
 */
int rp_loop_signals_add(struct rp_loop *loop, struct rp_loop_signals *s, const sigset_t *set,
	void (*fn)(void *ctx, int signo), void *ctx);

/** Closes the signalfd. The signals stay blocked. A second call is harmless. */
void rp_loop_signals_remove(struct rp_loop_signals *s);
