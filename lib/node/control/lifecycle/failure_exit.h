/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Stops a node whose message log has failed, so that its supervisor starts it again.
 *
 * The node stays up while the exit would cost more than it cures: while a start would fail, while
 * messages in memory have nowhere to go, or while Raft or a queue needs this node. The stop intent
 * keeps nodes whose disks have failed together from stopping together. All functions run on the
 * control thread.
 */

#include <node/control/lifecycle/stop.h>

/** The owner zeroes the struct, and sets `env`. */
struct failure_exit {
	struct control_env *env;
	bool is_asking;	 /**< The answer of control_safety_ask() is due. */
	bool has_intent; /**< This module has set the node's intent to stop. */
	bool has_logged_wait;
};

/** Takes the next step towards the exit, if one is needed. Call this function once a second. */
void failure_exit_review(struct failure_exit *x);
