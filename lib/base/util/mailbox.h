/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * A mailbox runs functions on the thread that owns the mailbox.
 *
 * Mailboxes carry rare events between the control thread and the shards, such as a new connection
 * or a change of permissions. Posting allocates memory and wakes the owner with a system call, so
 * messages use the rings instead. A mailbox has no limit, and each sender bounds what it posts.
 */

#include <stdbool.h>

/** A function that runs on the mailbox's thread, with the arguments of rp_mailbox_post(). */
typedef void (*rp_mailbox_fn)(void *ctx, void *arg);

struct rp_mailbox {
	_Atomic(struct rp_mail *) newest; /**< The unread mail, as a stack. */
	void (*wake)(void *ctx);	  /**< Wakes the owner. Any thread may call the function. */
	void *ctx;
};

/**
 * Schedules fn(ctx, arg) on the mailbox's thread. The functions that one thread posts run in order.
 * Any thread may call this function. The process aborts if memory runs out.
 */
void rp_mailbox_post(struct rp_mailbox *box, rp_mailbox_fn fn, void *ctx, void *arg);

/**
 * Runs the functions that have been posted so far. Only the owner may call this function.
 *
 * @return True if any function ran.
 */
bool rp_mailbox_run(struct rp_mailbox *box);
