/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The job service, ringpost.v1.Process (docs/reference/job-api.md).
 *
 * A job is a message whose producer waits for a streamed response. A requester submits jobs on a
 * Run stream. A worker registers on a Work stream and receives jobs there. To the node a worker is
 * an ordinary consumer, so workers share the consumer callbacks of api/rpc/backend.h. The callbacks
 * that only jobs need are in job.h.
 *
 * The node uses this module through api/services. All functions run on the control thread.
 */

#include <api/auth/auth.h>
#include <api/job/job.h>

struct rp_job_service;

/**
 * Creates the service.
 *
 * @param rpc,auth Borrowed; both must outlive the service.
 * @return The service; never NULL.
 */
struct rp_job_service *rp_job_service_create(struct rp_rpc *rpc, struct rp_auth *auth);

/** Frees the service; `p` may be NULL. The gRPC server must have been destroyed before. */
void rp_job_service_destroy(struct rp_job_service *p);

/** Returns the methods for the interceptor. The table is empty if the node has no job backend. */
struct rp_rpc_service rp_job_service_methods(struct rp_job_service *p);

/**
 * Retries the messages that a connection or the backend refused. Call this function once in every
 * loop iteration.
 *
 * @return true if some messages still wait, and the function must be called again soon.
 */
bool rp_job_service_run(struct rp_job_service *p);

/** Ends the streams whose caller has lost the permission for a queue in use. */
void rp_job_service_recheck(struct rp_job_service *p);

/** Ends all streams with UNAVAILABLE, because the node is shutting down. */
void rp_job_service_stop(struct rp_job_service *p);

/**
 * Reports whether a job from job_start() was enqueued. An unknown job is ignored.
 *
 * @param handle The handle that job_start() received.
 * @param status RP_Q_OK if the job was enqueued and events will follow. Any other status ends the
 *   job.
 * @param message The error text for the requester, or NULL for the default text of `status`.
 */
void rp_job_enqueued(
	struct rp_job_service *p, uint64_t handle, enum rp_qstatus status, const char *message);

/**
 * Sends a response chunk or the outcome of a job to the requester. An unknown job is ignored.
 *
 * @param handle The handle that job_start() received.
 * @param event Borrowed for the call. A final chunk or a failure ends the job.
 */
void rp_job_notify(struct rp_job_service *p, uint64_t handle, const struct rp_run_event *event);
