/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Runs a function that may block without end, such as a read from a hung file system, on a thread
 * of its own. Unlike a task of a pool (pool.h), such a function can be abandoned. Only the loop's
 * thread may call these functions.
 */

#include <base/loop/loop.h>

struct rp_background;

/** The steps of a piece of work. Each step receives the work's context. */
struct rp_background_ops {
	void (*run)(void *ctx);	 /**< Runs on the new thread. */
	void (*done)(void *ctx); /**< Runs in the loop after `run`, unless the work is abandoned. */
	void (*release)(void *ctx); /**< Frees the context at the very end, on either thread. */
};

/**
 * Starts a piece of work.
 *
 * @param ops A static table.
 * @return A handle that is valid until `done` is called. If the process has no thread or no file
 *   descriptor left, the function calls `release` and returns NULL.
 */
struct rp_background *rp_background_start(
	struct rp_loop *loop, const struct rp_background_ops *ops, void *ctx);

/**
 * Gives up a piece of work at shutdown. The function waits for up to two seconds, because the
 * libraries that the thread uses free their state when the process exits. `work` may be NULL.
 */
void rp_background_abandon(struct rp_background *work);
