/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * A requester: a client that submits jobs and receives their response chunks. Run streams (run.c)
 * and the connections of libringpost (api/shm/job.c) are requesters.
 *
 * All requesters of a node share one reply queue. Each requester is a consumer of that queue, and
 * matches the random prefix with which the keys of the requester's jobs begin. A slow requester
 * therefore delays only its own workers, and the queue cancels the jobs of a requester that has
 * left. This module chooses the keys and names the reply queue, so a client can forge neither.
 *
 * All functions and callbacks run on the control thread.
 */

#include <sys/types.h>

#include <api/rpc/backend.h>
#include <base/util/list.h>
#include <model/envelope.h>
#include <model/job_output.h>

struct rp_requester;

/** A decoded response chunk. */
struct rp_requester_chunk {
	int64_t revision; /**< The owner reports this revision once the chunk is written. */
	bool final;
	/** The worker's data. An intermediate chunk that is not JSON with data is passed whole. */
	struct rp_span data;
	const char *failure;	   /**< The reason if the job has failed, and otherwise NULL. */
	enum rp_process_code code; /**< Set together with `failure`. */
};

/**
 * The callbacks to a requester's owner, which must not close the requester in a callback. `id` is
 * the id that the job was submitted with. Each job ends with refused(), lost() or a final chunk().
 */
struct rp_requester_ops {
	/** Adds `bytes`, which may be negative, to the memory that the client's jobs take. */
	void (*charge)(struct rp_requester *r, ssize_t bytes);
	/** Reports that a job is enqueued, before the job's first chunk. May be NULL. */
	void (*taken)(struct rp_requester *r, uint64_t id);
	/** Reports that the submission of a job to `queue` has failed. */
	void (*refused)(struct rp_requester *r, uint64_t id, struct rp_span queue,
		const struct rp_result *result);
	/** Passes a chunk on. Returns 0, or -EAGAIN to leave the chunk with the backend. */
	int (*chunk)(struct rp_requester *r, uint64_t id, const struct rp_requester_chunk *chunk);
	/** Asks the owner to report `revision` as written, after the earlier chunks. */
	void (*skip)(struct rp_requester *r, int64_t revision);
	/** Reports that the backend has closed the consumer. lost() follows. May be NULL. */
	void (*evicted)(struct rp_requester *r);
	/** Reports a job whose chunks can no longer arrive. The module cancels the job. */
	void (*lost)(struct rp_requester *r, uint64_t id);
};

/** What the requesters of one service share. */
struct rp_requester_pool {
	const struct rp_api_backend *backend;
	const struct rp_requester_ops *ops;
	/** Asks for later calls of rp_requester_pool_retry(). NULL if the service polls. */
	void (*wake)(struct rp_requester_pool *pool);
	struct rp_list waiting; /**< The requesters that may have unsent submissions. */
	struct rp_list cancels; /**< The jobs whose cancellation the backend had no space for. */
	struct rp_list orphans; /**< The jobs that have ended, but still have a request. */
};

/** The owner embeds this struct, and only reads the fields. */
struct rp_requester {
	struct rp_requester_pool *pool;
	struct rp_list jobs; /**< The jobs in progress, oldest first. */
	/** The jobs that wait for space in the backend. These delay no other requester. */
	struct rp_list unsent;
	struct rp_list waiting; /**< In rp_requester_pool.waiting, or in no list. */
	uint32_t job_count;
	uint64_t consumer;		 /**< The backend's consumer of the reply queue, or 0. */
	uint64_t key_prefix, key_serial; /**< The two parts of the newest job's message key. */
};

/** Prepares a pool. `backend` and `ops` must outlive the pool, and `wake` may be NULL. */
void rp_requester_pool_init(struct rp_requester_pool *pool, const struct rp_api_backend *backend,
	const struct rp_requester_ops *ops, void (*wake)(struct rp_requester_pool *pool));

/** Repeats the requests that the backend had no space for. Returns true if some still wait. */
bool rp_requester_pool_retry(struct rp_requester_pool *pool);

/** Frees the jobs that still have a request. The backend must not complete a request afterwards. */
void rp_requester_pool_fini(struct rp_requester_pool *pool);

/** Prepares a requester that has no consumer and no jobs. */
void rp_requester_init(struct rp_requester *r, struct rp_requester_pool *pool);

/**
 * Opens the requester's consumer, unless the requester has one.
 *
 * @param client Describes the client to operators.
 * @return NULL, or a static error text.
 */
const char *rp_requester_open(struct rp_requester *r, const struct rp_client_info *client);

/**
 * Submits a job for a requester that has a consumer. Callbacks may run before the function returns.
 *
 * @param id The owner's name for the job.
 * @param queue A valid queue name, to which the client may write.
 * @param envelope The job's settings. The function supplies the reply queue.
 * @return 0, or -EINVAL if the job cannot be encoded as an envelope.
 */
int rp_requester_submit(struct rp_requester *r, uint64_t id, struct rp_span queue,
	struct rp_envelope envelope, struct rp_span data);

/** Returns true if a job with this id is in progress. */
bool rp_requester_has(const struct rp_requester *r, uint64_t id);

/**
 * Cancels a job, whose final chunk still follows. An unknown id is ignored, because the job may
 * just have ended.
 */
void rp_requester_cancel(struct rp_requester *r, uint64_t id);

/**
 * Ends and cancels each job for which `revoked` returns true. No callback of rp_requester_ops
 * reports those ends.
 */
void rp_requester_revoke(struct rp_requester *r,
	bool (*revoked)(struct rp_requester *r, uint64_t id, struct rp_span queue, void *ctx),
	void *ctx);

/** Cancels the jobs and closes the consumer of a client that has left. Only charge() is called. */
void rp_requester_close(struct rp_requester *r);

/** Frees a requester's jobs without calling the backend or the owner, when the node is destroyed.
 */
void rp_requester_abandon(struct rp_requester *r);
