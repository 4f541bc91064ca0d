/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* The state of a worker of jobs over NATS, which the files that worker_priv.h lists share. */

#include <modules/nats/jobs/running_priv.h>
#include <modules/nats/jobs/worker_priv.h>

#define SLOTS_MAX 1000000
/* The `slots` of a worker that leaves its prefetch to the queue. */
#define SLOTS_DEFAULT (-1)

struct worker {
	struct job_session session;
	struct rp_subscriber subscriber;
	struct rp_list commands;
	struct rp_list deferred;	 /* The commands that the next tick repeats. */
	struct rp_hmap questions;	 /* The newest open question for each message, by the id. */
	bool takes_tasks;		 /* The worker has the ability `tasks`, or is basic. */
	bool takes_waits;		 /* The worker has the ability `history`. */
	bool sets_limits;		 /* The worker has the ability `limits`. */
	struct rp_bytebuf confirmations; /* The payload of the next event `confirmed`. */
	uint64_t lingering_bytes;	 /* The size of the final chunks that the event confirms. */
	int64_t slots;			 /* 0 if not ready or stopped, or SLOTS_DEFAULT. */
	bool has_stopped;		 /* `slots` stays 0. */
	bool must_configure;		 /* The subscription has outdated settings. */
	uint64_t last_deadline_ns;	 /* No delivered job has a later deadline. */
	uint64_t fault_id; /* The message whose next result is the worker's fault, or 0. */
	char capabilities[RP_CAP_BYTES_MAX + 1];
	char name[RP_CONSUMER_NAME_BYTES_MAX + 1];

	/* See the fields of the same names in struct rp_consumer_settings. */
	bool exact_slots, reruns_jobs, recovers;
	uint32_t busy;
	uint64_t busy_event;

	/* For a basic worker. */
	bool unsubscribed;
	uint64_t deliveries, deliveries_max;
	uint64_t unacked;	/* The plain messages without a reply on this shard. */
	struct rp_span address; /* "SUBJECT SID". */
	uint8_t token[JOB_TOKEN_BYTES];
	struct running_tasks running;
	uint32_t late_replies; /* The replies to revoked tasks that have no result yet. */

	uint8_t text[]; /* The queue's name, and the address. */
};
