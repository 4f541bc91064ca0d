/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Detects that the host at the other end of a TCP connection has vanished without a FIN or RST.
 *
 * The test is whether the peer's kernel still acknowledges segments. A process that is stopped or
 * busy passes that test, even when it has let its receive window fill up. An HTTP/2 PING would
 * fail for such a process, and TCP_USER_TIMEOUT would close a connection whose window stays full.
 *
 * All functions run on the thread of the event loop.
 */

#include <stdint.h>

/**
 * Makes the kernel probe the peer of a TCP socket whenever the peer is silent.
 *
 * @param fd A connected socket, which the caller keeps.
 * @param idle_ns The silence after which probes begin; rounded down to seconds, at least 1 s.
 * @param timeout_ns The silence after which the host counts as gone.
 * @return 0, or -errno if the socket is not a TCP socket.
 */
int http_liveness_enable(int fd, uint64_t idle_ns, uint64_t timeout_ns);

/**
 * Checks whether the peer's host still answers. If it does not, a later close() resets the
 * connection, so that the kernel stops retransmitting.
 *
 * @param fd A socket that was passed to http_liveness_enable().
 * @param timeout_ns The silence after which the host counts as gone.
 * @return 0 if the host is gone; otherwise the nanoseconds until the next check is due.
 */
uint64_t http_liveness_check(int fd, uint64_t timeout_ns);
