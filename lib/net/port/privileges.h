/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* The privileges that devices still need after they have started. */

#include <stdbool.h>
#include <stdint.h>

struct rp_port;

/**
 * Returns the Linux capabilities that are needed to reset, add again and close the devices of this
 * process, including the members of bonds. Call it on the control thread after the ports are
 * created, and before the first rp_port_supervise().
 *
 * @return a mask with bit N set for capability N
 */
uint64_t rp_port_capabilities(void);

/**
 * Returns the path of the unix socket that a port's device binds or connects to. Call it on the
 * control thread.
 *
 * @param[out] bound true if the device binds the socket, false if the device connects to it
 * @return a path that the port owns, or NULL if the device uses no socket file
 */
const char *rp_port_socket_path(const struct rp_port *port, bool *bound);
