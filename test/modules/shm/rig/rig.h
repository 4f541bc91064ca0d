/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Runs one shard's part of the shared-memory server in front of a real service and a real queue
 * engine, in the calling thread and with a virtual clock. The rig plays the control thread, so a
 * connection needs no listener and no login. The unit tests and the fuzzer share the rig.
 *
 * The rig aborts if the engine gets a plain message with job fields or with invalid headers.
 */

#include <modules/shm/session.h>

#define RIG_VALUE_BYTES_MAX (1u << 20)
#define RIG_OUTSIZE_VALUE_BYTES_MAX (3u << 20) /**< The limit of the engine. */

struct rig_connection {
	struct shm_session session;
	struct rp_list link;	  /**< In rig.connections. */
	struct rp_client *client; /**< The library's side, if rig_connect() made the connection. */
	const char *failure;	  /**< Why the shard has closed the session, or NULL. */
	bool owns_resources;	  /**< rig_stop() releases the memory and the descriptors. */
	bool hung_up, released;
};

struct rig {
	struct rp_queues *queues;
	struct rp_service *service;
	struct shm_poller *poller;
	uint64_t now_ns;
	uint64_t last_id; /**< The id of the last plain message that the engine has delivered. */
	bool busy;	  /**< The service refuses commands and subscriptions with -EAGAIN. */
	unsigned user;	  /**< The user of the next sessions, which is 0 or 1. */
	uint32_t outsize_value_bytes_max; /**< For the next rig_connect(); see struct shm_shared. */
	bool lends; /**< The next rig_connect() makes a client of the node's own process. */
	/** The success of an unawaited chunk comes as late as from another node. */
	bool confirms_late;
	uint64_t late_token, late_ns; /**< The one such success that is withheld, or 0. */

	struct rp_buffer_pool *buffers;
	struct rp_queue_budget budget;
	struct rp_protocol protocol;
	struct rp_list connections;
	_Atomic uint32_t consumers[2]; /**< One for each user. */
};

extern struct rig rig;

/** Creates the engine, the service and the poller. */
void rig_start(void);

/** Ends all connections and frees everything. Aborts if a session, a buffer or memory remains. */
void rig_stop(void);

/** Runs one iteration of the shard's loop, without advancing the clock. */
void rig_iterate(void);

/** Runs the shard's loop for a virtual time, with one iteration in each millisecond. */
void rig_run(unsigned ms);

/**
 * Starts a session on the caller's zeroed memory, without a socket.
 *
 * @param rights The session takes over the reference.
 */
struct rig_connection *rig_attach(struct shm_map map, int doorbell, struct rp_rights *rights);

/** Connects libringpost to a new session, which takes over the reference to `rights`. */
struct rig_connection *rig_connect(struct rp_rights *rights);

/** Closes a connection's client, and tells the shard that the client has gone. */
void rig_hang_up(struct rig_connection *c);

/** Returns the place of the next record in the request ring, for a client without the library. */
uint8_t *rig_request_place(const struct rig_connection *c);

/** Passes the `bytes` bytes at rig_request_place() to the shard. */
void rig_request_commit(struct rig_connection *c, size_t bytes);
