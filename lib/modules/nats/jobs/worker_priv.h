/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The workers of jobs over NATS, at both levels. Each file calls only the files above it:
 *
 *   worker_command.c   the commands to the queues, their results and the confirmations
 *   worker_delivery.c  the deliveries and the notices to a worker
 *   worker_session.c   a worker's session and its subscription
 *   worker_verbs.c     what a worker of the full protocol sends
 *   basic_worker.c     the subscriptions and the replies of stock clients
 */

#include <modules/nats/conn/memory_priv.h>
#include <modules/nats/jobs/session_priv.h>

/** A client with workers gets a PING after this silence; see protocol/liveness_priv.h. */
#define JOB_WORKER_PING_NS (3 * RP_NS_PER_S)
/** The chunks without a result that a connection may have while memory is scarce. */
#define JOB_SCARCE_COMMAND_BYTES_MAX (64u << 10)

/** Opens the session of a worker. The parameters and the result are as for job_requester_open(). */
int job_worker_open(
	struct rp_nats_conn *conn, const struct job_open *open, struct job_error *error);

/**
 * Executes a command of a worker's session. Consecutive chunks of one job are collected until
 * job_chunks_flush().
 *
 * @param arguments The tokens of the subject after the verb.
 * @return 0, or -EINVAL if the command is malformed.
 */
int job_worker_execute(struct job_session *s, struct rp_span verb, struct rp_span arguments,
	const struct nats_message *m);

/**
 * Returns true if a connection's parser must wait for the results of its workers' chunks, because
 * the listener's memory is scarce. Those results do not depend on any requester. Without the wait,
 * a worker that resumes many jobs would be closed for its memory.
 */
static inline bool job_workers_must_wait(const struct rp_nats_conn *conn)
{
	if (conn->jobs.command_bytes <= JOB_SCARCE_COMMAND_BYTES_MAX)
		return false;
	return nats_memory_is_short(conn, conn->nats->settings.memory_bytes / 2);
}

/** Submits the collected chunks. Must be called before the parser returns. */
void job_chunks_flush(struct rp_nats *nats);

/** Makes a basic worker for a subscription to $RP.JOB.`queue` in a queue group. */
void job_worker_subscribe(struct rp_nats_conn *conn, struct rp_span subject, struct rp_span queue,
	struct rp_span sid);

/**
 * Stops the basic worker with this sid, at once or after `count` deliveries in total.
 *
 * @return False if there is no such worker.
 */
bool job_worker_unsubscribe(struct rp_nats_conn *conn, struct rp_span sid, uint64_t count);

/** Lets the session's timer send the worker's present settings to the queue. */
void job_worker_reconfigure(struct job_session *s);

/** Asks for no further deliveries to a worker's session. */
void job_worker_stop(struct job_session *s);

/**
 * Executes the reply of a basic worker, which may have got the job at another node.
 *
 * @param address The tokens "TOKEN[-ATTEMPT].ID.QUEUE" of the reply subject.
 * @param kind What the worker has got.
 * @return False if the message has to wait.
 */
bool job_worker_reply(struct rp_nats_conn *conn, struct rp_span address, enum job_kind kind,
	const struct nats_message *m);
