/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The part of the server that runs on the control thread: the connections (server.c) and the jobs
 * that their clients submit (job.c).
 */

#include <base/util/log_limit.h>

#include <api/job/requester.h>
#include <api/shm/session.h>
#include <api/shm/socket.h>

enum shm_connection_state {
	SHM_CONNECTION_HELLO,	/**< The node waits for the hello. */
	SHM_CONNECTION_LOGIN,	/**< The credentials are being checked. */
	SHM_CONNECTION_SERVING, /**< A shard has the session. */
	/** The shard has been told to close the session, and no further mail may be sent to it. */
	SHM_CONNECTION_CLOSING,
	/** The shard is done. The memory stays intact until the client has closed its socket. */
	SHM_CONNECTION_RELEASED,
	SHM_CONNECTION_DONE, /**< The timer repeats the attempt to release the resources. */
};

struct shm_connection {
	struct rp_list link; /**< In rp_shm.connections. */
	struct rp_shm *shm;
	enum shm_connection_state state;
	int socket;
	struct rp_loop_fd watch; /**< Removed once the client has closed its socket. */
	struct rp_loop_timer timer;
	struct shm_quota *quota;
	uint32_t uid;
	char address[48]; /**< Describes the client to operators. */
	uint32_t shard;
	bool has_main_queue; /**< The hello has chosen `shard`. */
	struct rp_login *login;
	struct rp_rights *rights;
	struct shm_session *session; /**< NULL before SHM_CONNECTION_SERVING. */
	struct rp_requester requester;
};

struct rp_shm {
	struct rp_shm_config config;
	struct shm_poller *pollers[RP_SHARDS_MAX];
	uint32_t sessions[RP_SHARDS_MAX]; /**< The number of sessions on each shard. */
	uint32_t poller_count;
	struct rp_list connections;
	/** The connections before a login, after a login, of this process, and over a limit. */
	struct shm_quota *greeting, *serving, *local, *refusing;
	char *path;
	int listener;
	struct rp_loop_fd watch;
	struct rp_loop_timer accept_timer;
	struct rp_requester_pool requesters;
	struct rp_loop_timer
		job_timer; /**< Repeats the requests that the broker had no room for. */
	struct rp_log_limit log_limit;
	uint64_t accepted, refused;
};

/** Handles shm_owner_ops.job_request. */
void shm_on_job_request(void *connection, void *request);

/** Handles shm_owner_ops.job_written. */
void shm_on_job_written(void *connection, void *parcel);

/** Fails the jobs that the connection's rights no longer permit. */
void shm_jobs_recheck(struct shm_connection *c);

/** Prepares the server's pool of requesters, and the timer of the pool. */
void shm_jobs_init(struct rp_shm *shm);
