/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * A nested loop keeps a crowd of descriptors from delaying the other descriptors of a loop.
 *
 * epoll reports descriptors in the order in which they became ready, so an event waits for all
 * earlier events. A nested loop has its own epoll set, and is a single descriptor of its parent.
 * In each iteration, the parent runs a bounded number of the nested loop's callbacks.
 *
 * A nested loop has only watches, and is never run by itself. All functions run on the parent's
 * thread.
 */

#include <base/loop/loop.h>

/** The most callbacks of one nested loop in an iteration of its parent. */
#define RP_LOOP_NESTED_EVENTS_MAX 16

/**
 * Creates a nested loop, which takes one descriptor. rp_loop_destroy() frees the nested loop before
 * its parent, and must not be called from one of the nested loop's callbacks.
 *
 * @return The loop, or NULL with errno set if descriptors or memory run out.
 */
struct rp_loop *rp_loop_new_nested(struct rp_loop *parent);

/**
 * Moves an added watch to another loop of the same thread, which reports the pending events again.
 *
 * @return 0, or -errno, in which case the watch stays where it was.
 */
int rp_loop_fd_move(struct rp_loop_fd *w, struct rp_loop *to);
