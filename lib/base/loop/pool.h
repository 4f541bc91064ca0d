/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Threads that do slow computations, such as password hashes, for the thread of an event loop.
 *
 * The pool runs its tasks in their order of submission, and cannot withdraw a task. The owner
 * therefore keeps its own queue, and submits a task only while rp_pool_has_space() is true.
 *
 * A pool has up to rp_pool_threads_max() threads. They start when they are first needed, on the
 * CPUs of the loop's thread, which is the only thread that may call these functions.
 */

#include <stdint.h>

#include <base/util/list.h>

struct rp_pool;

/** The part of a task that belongs to the pool from rp_pool_submit() until rp_pool_take(). */
struct rp_pool_task {
	struct rp_list link;
};

struct rp_pool_config {
	const char *name; /**< The static name of the threads, of at most 15 bytes. */
	void (*run)(struct rp_pool_task *task); /**< Runs on a thread of the pool. */
	uint32_t tasks_per_thread; /**< Above 1, a thread finds its next task without waiting. */
	int event_fd;		   /**< An eventfd that signals each finished task, or -1. */
};

/** Returns the number of CPUs that the calling thread may use, but at most 16. */
uint32_t rp_pool_threads_max(void);

/** Creates a pool, and copies `config`. The process aborts if memory runs out. */
struct rp_pool *rp_pool_new(const struct rp_pool_config *config);

/** Finishes all submitted tasks and ends the threads. rp_pool_take() then returns those tasks. */
void rp_pool_stop(struct rp_pool *pool);

/** Frees a pool that has stopped, and whose tasks have all been taken. */
void rp_pool_destroy(struct rp_pool *pool);

/** Returns true if the pool takes another task. */
bool rp_pool_has_space(const struct rp_pool *pool);

/** Starts a task. If the process cannot start any thread, the calling thread runs the task. */
void rp_pool_submit(struct rp_pool *pool, struct rp_pool_task *task);

/** Returns a task that has finished, or NULL. */
struct rp_pool_task *rp_pool_take(struct rp_pool *pool);
