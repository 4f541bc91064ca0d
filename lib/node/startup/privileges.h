/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* Gives up the privileges that a started node does not need. See docs/how-to/operations.md. */

#include <stddef.h>
#include <stdint.h>

struct rp_conf;
struct rp_port;

enum rp_privileges_stage {
	RP_PRIVILEGES_WAITING, /**< the node waits to join, and has yet to open its listeners */
	RP_PRIVILEGES_SERVING, /**< the listeners are open */
};

/**
 * Changes to the user that the option `user` names, if any. Then sets no_new_privs and drops the
 * capabilities that the node does not need, in every thread of the process.
 *
 * Call this function on the control thread after the ports are open, at most once for a stage. The
 * function interrupts the other threads with SIGURG, so no thread may block that signal.
 *
 * @param ports the node's ports, `port_count` of them; borrowed
 * @return 0, or -errno with `error` filled. After an error the process must not serve.
 */
int rp_privileges_drop(const struct rp_conf *conf, struct rp_port *const *ports,
	uint32_t port_count, enum rp_privileges_stage stage, char *error, size_t error_size);

/**
 * Checks that the user of the option `user` exists, and that this process may change to that user.
 * Any thread may call this function.
 *
 * @return 0, or -errno with `error` filled.
 */
int rp_privileges_check(const struct rp_conf *conf, char *error, size_t error_size);
