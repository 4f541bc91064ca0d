/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The clients of a scenario. The clients behave as docs/reference/guarantees.md asks: a consumer
 * resumes from its last revision, and repeats an ack whose outcome is unknown. The clients judge
 * nothing, and report to the checker.
 */

#include "requesters.h"

/** Forgets the previous seed, and returns the hooks through which the nodes reach the clients. */
struct sim_hooks clients_init(void);

/** Connects the consumers. */
void clients_connect(void);

/** Starts or stops the steady load. Without load, the consumers also work fast and reliably. */
void clients_set_load(bool on);

/** Puts a few messages in quick succession, so that the next fault finds work in progress. */
void clients_burst(void);

/** Submits a few jobs, of which some are endless. */
void clients_submit_long_jobs(void);

/** Submits so many ordinary jobs at once. */
void clients_submit_jobs(unsigned count);

/** Returns true if every consumer has a connection. */
bool clients_are_present(void);

/** Puts one message on each queue through each node. */
void clients_probe(void);

/** Submits one job for each slot of the sick workers. Returns false if the history is full. */
bool clients_fill_slots(void);

/** Disconnects all clients for good. */
void clients_stop(void);

/** Disturbs a random client. */
void clients_disturb(enum client_fault fault);

/** Makes a random worker set its prefetch to 0. Returns false if no worker has done so. */
bool clients_stop_worker(void);

/** Makes all workers take jobs again. */
void clients_restart_workers(void);

/** Makes the clients of a node that does not respond connect to other nodes. */
void clients_leave_node(unsigned node);

/** Tells the clients whether the nodes form separate clusters, as after a member's removal. */
void clients_set_divided(bool divided);

/** Gives the consumer group of a queue, if the queue has a group, another `pending_max`. */
void clients_change_group(const struct queue *q);

/** Begins to remove a queue and to define the queue anew, unless a removal is in progress. */
void clients_remove_queue(const struct queue *q);

/** Requeues the parked messages of all queues, as an operator does. */
void clients_unpark_all(void);

/**
 * Puts a small plain message into a healthy cluster without load. The history must have space.
 * From now on, consumers are slower than a poison message, and restart at their present nodes.
 */
struct message *clients_put_plain(const struct queue *q, bool is_poison);

/** Makes the first `count` consumers of a queue crash on every message, and cures all others. */
void clients_break(const struct queue *q, unsigned count);

/** Makes each consumer exit soon after an ack, without a farewell, or ends that. */
void clients_set_short_lived(bool on);

/** Begins or ends a flood of large messages, and of large jobs with short timeouts. */
void clients_set_flood(bool on);
