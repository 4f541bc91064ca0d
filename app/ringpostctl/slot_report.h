/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Tells the dispatcher how many jobs `ringpostctl work` can take, through the consumer's record
 * (proto/etcd-jobs.md, "Exact slots").
 *
 * A put on the record is a write to the cluster's store, so the worker puts only when the
 * dispatcher's view is wrong. The dispatcher keeps the slot of a revoked job by itself. A job that
 * ends normally therefore needs no put, and a revoked job needs one, when its command has exited.
 * At most one put is in progress, the puts are RETRY_NS apart, and each put has the whole state.
 * A put that fails is repeated, and never ends the worker.
 */

#include "consumer.h"

struct slot_report {
	struct consumer *consumer;
	const char *name, *capabilities;
	bool reruns_jobs; /**< The worker has turned at_most_once off. */
	/** The dispatcher's view, once the put in progress has arrived. */
	uint32_t slots, busy;
	bool is_due; /**< A put must follow, because the dispatcher's view is wrong or unknown. */
	bool failure_reported;
	struct rp_grpc_client_call *call;
	uint64_t next_ns; /**< The next put starts no earlier. */
};

/**
 * Prepares a report, and fills in the settings with which `consumer` will open.
 *
 * @param name, capabilities Valid settings, which are borrowed.
 */
void slot_report_init(struct slot_report *r, struct consumer *consumer, const char *name,
	const char *capabilities, bool reruns_jobs, uint32_t slots);

/** Notes that the dispatcher has revoked a delivery, and keeps the slot of that delivery. */
void slot_report_on_revocation(struct slot_report *r);

/** Asks for a put, because the dispatcher may have lost its view. */
void slot_report_repeat(struct slot_report *r);

/**
 * Updates the consumer's settings, and starts a put if one is due. The caller has handled all
 * events that have arrived, and calls again within RETRY_NS while `is_due` is set.
 *
 * @param busy The commands that still run for deliveries that the worker no longer has.
 */
void slot_report_update(struct slot_report *r, uint32_t slots, uint32_t busy);

/**
 * Cancels the put in progress, and reports that the worker stops. When the consumer then leaves,
 * only the jobs and the last attempts of tasks up to `begun_revision` fail. The later deliveries go
 * to other workers.
 */
void slot_report_close(struct slot_report *r, int64_t begun_revision);
