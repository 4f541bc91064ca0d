/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The node's side of libringpost. docs/internals/shared-memory.md describes the design.
 *
 * The control thread accepts a client on a unix socket, checks the login, and hands the client's
 * rings to one shard. That shard then moves the client's messages, jobs and chunks.
 *
 *   1. Call rp_shm_create(), and rp_shm_add_shard() for each shard before the shards start.
 *   2. Call rp_shm_listen(), rp_shm_connect_local() or both.
 *   3. After the shards have stopped, deliver all messages and call rp_shm_destroy().
 *
 * All functions run on the control thread, except rp_shm_on_shard().
 */

#include <api/auth/login.h>
#include <modules/shm/counters.h>
#include <base/loop/loop.h>
#include <model/shm_msg.h>
#include <queue/protocol.h>
#include <queue/service.h>

struct rp_shm;

/** The limits that can change while the node runs. */
struct rp_shm_limits {
	uint32_t connections, user_connections;
	uint64_t backlog_bytes; /**< For the events that did not fit in the clients' rings. */
	/**
	 * For later connections: the largest value, and the largest that fits in the request ring.
	 */
	uint32_t value_bytes_max, ring_value_bytes_max;
};

/** The path between the control thread and one shard, which keeps the order and loses nothing. */
struct rp_shm_path {
	/** Makes the shard call rp_shm_on_shard() later. */
	void (*send_to_shard)(void *ctx, struct rp_shm_msg msg);
	/** Runs on the shard, and makes the control thread call rp_shm_on_control() later. */
	void (*send_to_control)(void *ctx, struct rp_shm_msg msg);
	void *ctx;
};

/** The objects that the fields point to must outlive the server. */
struct rp_shm_config {
	struct rp_loop *loop;
	struct rp_auth *auth;
	const struct rp_login_home *login_home; /**< The home of the control thread's logins. */
	uint32_t shards;
	struct rp_shm_limits limits;
};

struct rp_shm_stats {
#define X(name, help) uint64_t name;
	RP_SHM_COUNTERS(X)
#undef X
	uint64_t connections, backlog_bytes;
};

/** Creates a server without a listener; never returns NULL. `config` is copied. */
struct rp_shm *rp_shm_create(const struct rp_shm_config *config);

/** Closes all connections and frees the server, which may be NULL. */
void rp_shm_destroy(struct rp_shm *shm);

/**
 * Creates the server's state for the next shard.
 *
 * @param service The shard's service, which must outlive the server.
 * @param path Copied.
 * @param protocol Receives the hooks for the shard's loop.
 * @return 0 or -errno.
 */
int rp_shm_add_shard(struct rp_shm *shm, struct rp_service *service, const struct rp_shm_path *path,
	struct rp_protocol *protocol);

/** Handles a message from a shard. */
void rp_shm_on_control(struct rp_shm_msg msg);

/** Handles a message from the control thread. This function runs on the shard `shard`. */
void rp_shm_on_shard(struct rp_shm *shm, uint32_t shard, struct rp_shm_msg msg);

/** Listens on the unix socket `path`, and replaces a dead node's socket. Returns 0 or -errno. */
int rp_shm_listen(struct rp_shm *shm, const char *path);

/**
 * Connects a client of this process, without a login and without limits on connections.
 *
 * @param main_queue The queue whose shard serves the client, or NULL for the least used shard.
 * @return A socket for rp_client_adopt(), or -errno.
 */
int rp_shm_connect_local(struct rp_shm *shm, const char *main_queue);

/** Replaces the limits. Connections above a lowered limit stay. */
void rp_shm_set_limits(struct rp_shm *shm, const struct rp_shm_limits *limits);

/** Starts or ends a drain, during which the clients' consumers do not attach to their queues. */
void rp_shm_set_draining(struct rp_shm *shm, bool draining);

/** Closes the listener and starts a drain. Connected clients can still settle their messages. */
void rp_shm_stop(struct rp_shm *shm);

/** Fills `stats` with the sums over all shards. */
void rp_shm_get_stats(const struct rp_shm *shm, struct rp_shm_stats *stats);

struct rp_client_usage_list;

/** Lists the users with the most connections (model/client_usage.h), with their shared memory. */
void rp_shm_list_users(const struct rp_shm *shm, struct rp_client_usage_list *list);
