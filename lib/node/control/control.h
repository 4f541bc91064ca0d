/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The control thread. The thread runs the event loop that serves gRPC clients, talks to peers, and
 * runs the queue proxy. The thread exchanges messages with the shards through rings.
 *
 * The thread has dozens of duties, such as the peers, the health check and the drain, which must
 * not change each other's state at will. This folder therefore consists of components, whose
 * dependencies go one way. The drain, for example, uses the resource limits, but the limits only
 * read the node's phase in core/phase.h, where the drain records its state.
 *
 * A component calls the functions of the components that were created before it. core/env.h lists
 * the components in that order, and test/lint/test_components.py rejects a use of a later one. A
 * component reaches a later one through a callback, which assembly.c supplies. The modules may use
 * all components. core/component.h says how to add a component.
 *
 * server/stores.c takes every write of a client, and chooses between Raft and broadcast:
 *
 *   on_put()                    api/etcd/kv_service.c    checks the request and the caller
 *     rp_api_backend.propose    the one callback, for which the unit tests have a fake node
 *   control_writer_propose()    catalog/catalog_write.c  checks a write of definitions
 *   control_stores_propose()    server/stores.c          finds the store of the keys
 *     control_raft_propose()    rp_raft_propose()        an ordinary key in Raft mode
 *     broadcast_propose()       rp_repl_propose()        every other key
 *
 * The Raft member runs on this thread, the durable queues run on the shards, and each shard has
 * three I/O threads. A mistake between those threads can lose a confirmed message, so their
 * connecting code is sans-I/O, in lib/node/raft_adapter, and the simulator runs it.
 *
 * A txn of a few kilobytes can ask this thread to visit every key a thousand times, while Raft's
 * heartbeats wait. The node therefore bounds what a request may cost (docs/reference/limits.md).
 * Further limits are in rpc/limits.c, etcd/queue_user_priv.h, auth/interceptor.c and
 * auth/password.c, below lib/api. lib/api/http/account.h divides the clients' memory, and
 * lib/api/http/turn.h the thread's time. Under overload, the newest handshakes go first, because
 * the oldest are about to give up.
 *
 * Large responses are produced in slices (lib/api/etcd/sliced_priv.h), and a waiting read fails if
 * its revision is compacted before its turn. A write, the compares of a txn and the list of leases
 * are not sliced. When one delete wakes thousands of election observers, an observer can skip a
 * leader that came and went.
 *
 * The functions are called in this order:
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
