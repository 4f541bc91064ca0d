/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * ringpost.v1.Process: process requests without keys (docs/reference/job-api.md). Part of the
 * services of etcd.h; what a worker is to the node is a consumer like those by keys, so that only
 * what keys have no word for has a callback of its own here.
 */

#include <stdbool.h>
#include <stdint.h>

#include <model/qmsg.h>
#include <base/util/units.h>
#include <model/output.h>
#include <model/request.h>

struct rp_etcd;

/** What the service needs of the node. `run` is not 0; never used again. */
struct rp_etcd_process_backend {
	void *ctx;
	char reply_to[32]; /**< where workers by keys put what they answer Runs */
	/** `value` is an envelope. rp_etcd_run_answer() follows, also before it returns. */
	void (*run_start)(void *ctx, struct rp_span queue, struct rp_span value, uint64_t run);
	/** So many bytes of the values of its events are in the client's connection. */
	void (*run_read)(void *ctx, uint64_t run, uint32_t bytes);
	/** An event that ends it follows: FAILED with CANCELLED, or what came first. */
	void (*run_cancel)(void *ctx, uint64_t run);
	/** Cancelled, and nothing of it is told any more. */
	void (*run_drop)(void *ctx, uint64_t run);
	/** Submits an RP_REQUEST_JOB_OUTPUT. Returns 0 or -EAGAIN, as rp_etcd_backend.submit()
	 * does. */
	int (*job_output)(void *ctx, const struct rp_request *request);
	/**
	 * As rp_etcd_backend.consumer_close(), of a worker that has left for good: what it had goes
	 * on at once.
	 */
	void (*work_leave)(void *ctx, uint64_t consumer);
};

/** RP_Q_OK: it is live, and events follow; else it is over. `message` may be NULL. */
void rp_etcd_run_answer(
	struct rp_etcd *e, uint64_t run, enum rp_qstatus status, const char *message);
/** After FINAL or FAILED it is over. A run that is not known (any more) is ignored, here and above.
 */
void rp_etcd_run_event(struct rp_etcd *e, uint64_t run, const struct rp_run_event *event);
