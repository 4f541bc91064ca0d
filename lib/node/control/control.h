/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The control thread. The thread runs the event loop that serves gRPC clients, talks to peers, and
 * runs the queue proxy. The thread exchanges messages with the shards through rings.
 * docs/internals/control-thread.md describes its parts.
 *
 *   1. Create the rings, the pools, the ports and the shards, then call rp_control_create().
 *   2. Call rp_control_listen(), start the shards, and call rp_control_run(), which returns when
 *      the node has stopped.
 *   3. Stop the shards, then call rp_control_destroy().
 *
 * All functions run on the control thread unless their comment says otherwise.
 */

#include <node/control/core/config.h>

struct rp_control;
struct rp_loop;
struct rp_grpc_server;

/**
 * Creates the event loop and all components.
 *
 * @param config Copied.
 * @return The control thread's state, or NULL with a message in `error`. errno is then EPROTO if
 *   this release does not support the version of the data.
 */
struct rp_control *rp_control_create(
	const struct rp_control_config *config, char *error, size_t error_size);

/** Frees everything and closes all connections. `ctl` may be NULL. The shards must have stopped. */
void rp_control_destroy(struct rp_control *ctl);

/** Opens the listeners of the core and of the modules. Returns 0, or -errno with `error` set. */
int rp_control_listen(struct rp_control *ctl, char *error, size_t error_size);

/** Returns the port of the first client listener. Call this function after rp_control_listen(). */
uint16_t rp_control_client_port(const struct rp_control *ctl);

/**
 * Runs the event loop until SIGTERM, SIGINT or rp_control_request_stop() has stopped the node.
 * Returns an enum rp_exit.
 */
int rp_control_run(struct rp_control *ctl);

/**
 * Starts a graceful stop (see stop.h). Any thread may call this function, even from a signal
 * handler.
 */
void rp_control_request_stop(struct rp_control *ctl);

/** Returns the event loop, to which the caller may add timers and file descriptors. */
struct rp_loop *rp_control_loop(struct rp_control *ctl);

/** Returns the gRPC server. An embedding program may add services before rp_control_run(). */
struct rp_grpc_server *rp_control_server(struct rp_control *ctl);

/**
 * Returns the number of messages that the durable queues lose with this node.
 * Call this function after rp_control_run() has returned and the shards have stopped.
 */
uint64_t rp_control_messages_lost(struct rp_control *ctl);

/**
 * Checks the options that rp_conf_load() cannot judge, because their syntax belongs to a module,
 * and refuses those of absent modules. The result does not depend on the host. Any thread may call
 * this function.
 *
 * @param report Receives an error for each fault.
 */
void rp_control_check_options(const struct rp_conf *conf, struct rp_conf_report *report);

/**
 * Loads and discards the secrets, root's password, the certificates and the JWT keys. Any thread
 * may call this function.
 *
 * @param report Receives an error for each fault.
 */
void rp_control_check_credentials(const struct rp_conf *conf, struct rp_conf_report *report);

/**
 * Verifies the node's certificates as a peer with the same CA would. Any thread may call the
 * function, which blocks.
 *
 * @param report Receives an error if the peers would refuse the node.
 */
void rp_control_check_own_certificate(const struct rp_conf *conf, struct rp_conf_report *report);
