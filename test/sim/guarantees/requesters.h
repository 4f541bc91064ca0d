/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The requesters that have an inbox, to which G9 applies. A requester has a session with a node's
 * NATS listener, keeps the state of its jobs, and resumes the jobs at any node. In a scenario with
 * `has_recovery`, most requesters also rejoin and resubmit their jobs, as
 * lib/sdk/python/ringpost/_requester.py does.
 */

#include "checker.h"

/** The ways in which a fault can hit a client. */
enum client_fault {
	CLIENT_RECONNECTS, /**< The client loses the events in its socket, and resumes. */
	CLIENT_CRASHES,	   /**< The client forgets its work, and starts afresh. */
	CLIENT_STALLS,	   /**< The client does not read for some time. */
	/** A resume that the client has given up arrives now, and its connection soon ends. */
	CLIENT_RESUMES_LATE,
};

/** Forgets the previous seed, and adds the hooks of the requesters. */
void requesters_init(struct sim_hooks *hooks);

/** Connects the requesters, if the scenario has jobs. */
void requesters_connect(void);

/** Returns true if a requester can submit a job now. */
bool requesters_are_connected(void);

/** Submits a job through a connected requester, and soon cancels the job if `cancels`. */
void requesters_submit(struct message *m, const struct sim_job *job,
	const struct job_history *history, bool cancels);

/** Cancels the endless jobs, each at a random time within `within_ns`. */
void requesters_cancel_endless(uint64_t within_ns);

/** Disturbs a random requester. */
void requesters_disturb(enum client_fault fault);

/** Returns the node to which a random requester has last connected. */
unsigned requesters_random_node(void);

/** Makes the requesters of a node that does not respond connect to other nodes. */
void requesters_leave_node(unsigned node);

/** Makes the requesters stay away after their next disconnect. */
void requesters_stop(void);
