/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The callbacks that the job service (service.h) needs from the node, beyond those of
 * api/rpc/backend.h. Every callback runs on the control thread.
 */

#include <stdbool.h>
#include <stdint.h>

#include <model/qmsg.h>
#include <base/util/units.h>
#include <model/job_output.h>
#include <model/request.h>

/**
 * The node's side of the job service. `handle` identifies a job; a handle is never 0 and is
 * never reused.
 */
struct rp_job_backend {
	void *ctx;
	/**
	 * The reply queue for all jobs from Run streams. Workers that use the etcd API put their
	 * response chunks there.
	 */
	char reply_to[32];
	/**
	 * Submits a job whose `value` is an envelope. The node reports the result with
	 * rp_job_enqueued(), possibly before this callback returns, and later events with
	 * rp_job_notify().
	 */
	void (*job_start)(void *ctx, struct rp_span queue, struct rp_span value, uint64_t handle);
	/**
	 * Returns credit: response chunks of this total size have been written to the requester's
	 * socket.
	 */
	void (*job_read)(void *ctx, uint64_t handle, uint32_t bytes);
	/**
	 * Cancels a job. A final event still follows, which is a failure with CANCELLED unless the
	 * job ended first.
	 */
	void (*job_cancel)(void *ctx, uint64_t handle);
	/** Cancels a job whose requester has gone. No further event is wanted. */
	void (*job_drop)(void *ctx, uint64_t handle);
	/** Submits an RP_REQUEST_JOB_OUTPUT. Returns 0 or -EAGAIN, as rp_api_backend.submit()
	 * does. */
	int (*job_output)(void *ctx, const struct rp_request *request);
	/**
	 * Closes the consumer of a worker that has left for good, so that its unacked jobs are
	 * redelivered at once.
	 */
	void (*work_leave)(void *ctx, uint64_t consumer);
};
