/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Connects a shard's NATS listener to kernel sockets. Another thread accepts the connections and
 * passes their descriptors on. Only the shard's thread may call these functions while the shard
 * runs.
 */

#include <api/nats/nats.h>

/**
 * Serves a connected, non-blocking TCP socket, and takes ownership of `fd`.
 *
 * @param epoll_fd The shard's epoll set for these sockets.
 */
void rp_nats_socket_add(struct rp_nats *nats, int epoll_fd, int fd);

/** Reports the events of the sockets in an epoll set to their listener, without blocking. */
void rp_nats_socket_poll(int epoll_fd);
