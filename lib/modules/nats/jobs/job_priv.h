/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Jobs over NATS: all operations on the subjects that start with "$RP."
 * (docs/reference/nats-jobs.md), and what the state of a connection means for its jobs.
 */

#include <modules/nats/jobs/worker_priv.h>

/** Returns true if a subject or a pattern belongs to jobs, and not to core NATS. */
static inline bool nats_is_job_subject(struct rp_span subject)
{
	return rp_span_has_prefix(subject, SPAN(JOB_PREFIX));
}

/** Frees the part's state in a listener. A zeroed struct needs no preparation. */
void nats_jobs_shard_free(struct rp_nats *nats);

/** Prepares this part's fields in a new connection. */
void nats_jobs_conn_init(struct rp_nats_conn *conn);

/** Prepares this part's fields in a new listener. */
void nats_jobs_shard_init(struct rp_nats *nats);

/** Executes PUB or HPUB. Returns false if the message has to wait, and has been scheduled again. */
bool nats_job_publish(struct rp_nats_conn *conn, const struct nats_message *m);

/** Executes SUB. `group` is empty without a queue group. A refusal leaves the connection open. */
void nats_job_subscribe(struct rp_nats_conn *conn, struct rp_span subject, struct rp_span group,
	struct rp_span sid);

/** Executes UNSUB. Returns false if the sid is not that of a subscription for jobs. */
bool nats_job_unsubscribe(struct rp_nats_conn *conn, struct rp_span sid, uint64_t count);

/** Ends the sessions of a connection. They send their last events, and close from their timers. */
void nats_jobs_end(struct rp_nats_conn *conn, enum rp_queue_close how);

/** Closes the sessions of a connection at once. No callback of the service may call this. */
void nats_jobs_free(struct rp_nats_conn *conn);

/**
 * Begins lame-duck mode: stops the basic workers, and ends the sessions that can resume elsewhere.
 */
void nats_jobs_leave(struct rp_nats_conn *conn);

/** Tells a client whether the node has a leader, if the client has sent the command `leader`. */
void nats_jobs_report_leader(struct rp_nats_conn *conn);

/** Stops or restarts the deliveries to the workers of a client, which keep their jobs. */
void nats_jobs_set_silent(struct rp_nats_conn *conn, bool is_silent);

/** Returns true if closing the connection would fail a job. */
bool nats_jobs_are_running(const struct rp_nats_conn *conn);

/**
 * Ends the workers, the jobs and the waits for tasks that the client's new rights forbid.
 *
 * @param earlier The rights before the change.
 */
void nats_jobs_check_rights(struct rp_nats_conn *conn, const struct rp_rights *earlier);

/**
 * Ends the newest session that counts towards the node's limit, and tells the client that its user
 * has too many. No callback of the service may call this.
 */
void nats_jobs_yield(struct rp_nats_conn *conn);
