/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* The requesters of jobs over NATS, at both levels, and the publishes to $RP.PUB. */

#include <modules/nats/jobs/session_priv.h>

/**
 * Fills in `request` from a job, a plain message or a task for the escaped name `queue`, which is
 * decoded into `name`.
 *
 * @return False with an error if the message is invalid or forbidden, if a drain refuses new work,
 *   or if the message is a job and the only node that serves is stopping.
 */
bool job_submission_read(struct rp_nats_conn *conn, struct rp_span queue,
	const struct nats_message *m, enum job_kind kind, uint8_t name[RP_NAME_BYTES_MAX],
	struct rp_job_request *request, struct job_error *error);

/** Executes a message to $RP.JOB.`queue`. Returns false if the message has to wait. */
bool job_request(struct rp_nats_conn *conn, struct rp_span queue, const struct nats_message *m);

/** Executes a message to $RP.PUB.`queue`. */
void job_publish(struct rp_nats_conn *conn, struct rp_span queue, const struct nats_message *m);

/**
 * Opens the session of a requester. A resume that has to wait sets nats_conn_jobs.is_resuming.
 *
 * @return 0, -EAGAIN if the command has to wait, or -EINVAL with an error.
 */
int job_requester_open(
	struct rp_nats_conn *conn, const struct job_open *open, struct job_error *error);

/**
 * Continues the command `open` after job_requester_open() has set `is_resuming`, within
 * rp_nats.budget.
 *
 * @param payload That of the command, which may have moved.
 * @return False if the command has to wait.
 */
bool job_requester_resume(struct job_session *s, struct rp_span payload);

/**
 * Executes a command of a requester's session.
 *
 * @param arguments The tokens of the subject after the verb.
 * @return 0, -EAGAIN if the command has to wait, or -EINVAL if the command is malformed.
 */
int job_requester_execute(struct job_session *s, struct rp_span verb, struct rp_span arguments,
	const struct nats_message *m);
