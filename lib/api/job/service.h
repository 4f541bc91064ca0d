/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The job service, ringpost.v1.Process (docs/reference/job-api.md).
 *
 * A job is a message whose producer waits for a streamed response. A requester submits jobs on a
 * Run stream. A worker registers on a Work stream and receives jobs there. To the node both are
 * ordinary consumers, which use the callbacks of api/rpc/backend.h. job.h has the little that only
 * jobs need.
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
