/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The listeners of a new node that waits for its peers. Such a node has no id yet, so none of the
 * control thread's components exists. The lobby answers the probes, Raft.Join and the calls of
 * `ringpostctl doctor` and `status`. Every other call fails with UNAVAILABLE and the reason for the
 * wait. The reason names the peers, so a stranger learns only that the node waits.
 * All functions run on the thread of the loop.
 */

#include <base/loop/loop.h>
#include <cluster/raft/join.h>
#include <node/control/security/tls.h>

struct lobby;

/**
 * Creates a lobby without listeners.
 *
 * @param join The state that the lobby reports. Like `loop` and `conf`, the state is borrowed.
 * @return The lobby, which lobby_destroy() frees; never NULL.
 */
struct lobby *lobby_create(
	struct rp_loop *loop, const struct rp_conf *conf, const struct rp_join *join);

/**
 * Listens on listen_client_urls, admin_socket, metrics.listen and the peer URLs.
 *
 * @param wildcard_host See rp_control_config.wildcard_host.
 * @return 0, or -errno with a message in `error`.
 */
int lobby_listen(struct lobby *lobby, const struct control_tls_set *tls, const char *wildcard_host,
	char *error, size_t error_size);

/**
 * Turns gRPC clients away if the peers have a working cluster, and otherwise admits those clients.
 * The lobby turns them away until the first call, by which the peers should have answered.
 */
void lobby_review(struct lobby *lobby);

/** Closes the listeners and their connections, and frees the lobby. */
void lobby_destroy(struct lobby *lobby);
