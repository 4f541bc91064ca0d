/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The sockets on which the gRPC server accepts clients, peers and administrators. All functions run
 * on the control thread.
 */

#include <node/admin/admin.h>
#include <node/control/server/grpc_services.h>
#include <node/control/security/tls.h>

struct control_listeners;

/** Creates the component, as component.h describes. */
struct control_listeners *control_listeners_create(struct control_env *env);

/**
 * Listens on listen_client_urls and on admin_socket, whose callers `admin` then trusts.
 *
 * @return 0, or -errno with a message in `error`.
 */
int control_listeners_open(
	struct control_listeners *l, struct rp_admin *admin, char *error, size_t error_size);

/**
 * Opens the listeners of Raft mode, which serve only the other members.
 *
 * @return 0, or -errno with a message in `error`.
 */
int control_listeners_open_for_peers(struct control_listeners *l, char *error, size_t error_size);

/** Connects a client of this process. Returns a socket for rp_client_adopt(), or -errno. */
typedef int (*control_connect_fn)(void *ctx, const char *main_queue);

/** Names the module that serves the clients of this process, and that receives `ctx`. */
void control_listeners_serve_local(struct control_listeners *l, control_connect_fn fn, void *ctx);

/** Works as control_connect_fn. Returns -ENOTSUP if no module serves such clients. */
int control_listeners_connect_local(struct control_listeners *l, const char *main_queue);

/** Returns the port of the first client listener. */
uint16_t control_listeners_client_port(const struct control_listeners *l);

/** At shutdown, destroys the gRPC server, which cancels every open call. */
extern const struct control_component control_listeners_component;

/** Installs new certificates on the https listeners. */
void control_listeners_set_tls(struct control_listeners *l, const struct control_tls_set *set);
