/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The callbacks that the job service (service.h) needs from the node, beyond those of
 * api/rpc/backend.h. Every callback runs on the control thread.
 */

#include <stdint.h>

/** The node's side of the job service. */
struct rp_job_backend {
	void *ctx;
	/**
	 * The reply queue for all jobs from Run streams. Workers that use the etcd API put their
	 * response chunks there.
	 */
	char reply_to[32];
	/**
	 * Closes a consumer whose client has left for good. A worker's jobs are then redelivered at
	 * once, and a requester's jobs are cancelled.
	 */
	void (*leave)(void *ctx, uint64_t consumer);
};
