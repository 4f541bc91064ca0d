/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The node's side of libringpost. lib/sdk/c is the library, and lib/sdk/c/layout.h defines the
 * bytes.
 *
 * A socket costs a program two system calls and two copies for each message. libringpost avoids
 * both by sharing two rings with a shard. The control thread accepts a client on a unix socket,
 * checks the login, and hands the client's rings to one shard. That shard then moves the client's
 * messages, jobs and chunks, and the control thread handles only hangups and changes of
 * permissions.
 *
 *   program                        control thread                 shard
 *      | -- hello on the socket ------> | login                     |
 *      | <-- welcome, memfd, eventfd -- | -- session, by message -> |
 *      | == request ring =========================================> | -> queue service
 *      | <=========================================== event ring == | <- results, deliveries
 *
 * A client writes messages in the queue engine's own batch format, and names a queue by a number
 * after the first use. The shard therefore copies a batch once, checks each header, and submits one
 * command. Deliveries are batches too, which the program reads in place. Acks travel as ranges.
 *
 * A request that exceeds the ring goes into one of two slots behind the rings, and the ring carries
 * only a reference. The slots are a hole in the memfd until the client writes to them, so they are
 * in no budget of the node. A shard copies one such request at a time, with pread(), which
 * allocates no page for a hole.
 *
 * A side makes a system call only to wake the other side from its sleep. The client wakes the shard
 * through an eventfd. The shard watches the eventfd edge-triggered and never reads or writes it,
 * because the client could make either call block. The shard wakes the client with a byte on the
 * socket, sent with MSG_DONTWAIT. The same socket tells the client that the node has died.
 *
 * A client in another process can change any byte at any time, so the shard copies a request before
 * it checks the request, and a malformed record ends the connection. The node seals the memfd, so
 * that the client cannot shrink the memory, and survives a descriptor whose close() blocks
 * (socket.h). A client must not forge a job or a reply queue either, so the shard accepts only
 * plain messages with valid headers, and raw chunks. The shard writes the fields of each job
 * itself, and a response goes to the reply queue of a job that the shard has delivered to that
 * consumer.
 *
 * A client in the node's own process is trusted, so the node lends it buffers in place of those
 * copies (lender.c). The client writes a record of more than 32 KiB into a buffer of its shard, and
 * reads a large value where the node has received it. A lent record still takes space in its ring,
 * so flow control and the bound on memory stay the same. A lent buffer can outlive the node,
 * because an event's pointers must stay valid until the client's next poll.
 *
 * The functions are called in this order:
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
