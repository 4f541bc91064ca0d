/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The slots and the health of the workers, in a scenario with `has_sick_workers`.
 *
 * Under load, a worker now and then hangs, freezes, fails its jobs or becomes slow, and a worker
 * with exact slots changes their number. This module keeps that state, and the handlers that occupy
 * the slots. clients.c has the connections and sends the requests. A worker has its consumer's
 * number, and every function ignores the number of a consumer that is not such a worker.
 */

#include "checker.h"

/** The most slots that a worker has. */
#define SLOTS_MAX 3

enum sickness {
	SICKNESS_NONE,
	SICKNESS_HUNG,	  /**< No handler makes progress or ends, even after a revocation. */
	SICKNESS_FROZEN,  /**< The process is stopped, and its node soon reports it as silent. */
	SICKNESS_FAILING, /**< Each job ends at once, with a fault or a reject. */
	SICKNESS_SLOW,
	SICKNESS_UNHEARD, /**< The node reports the worker as silent, but its handlers go on. */
	SICKNESS_COUNT
};

/** The execution of one delivery. A zeroed handler occupies no slot. */
struct handler {
	struct rp_list link;   /**< A place on the worker's list, while `worker` is set. */
	struct worker *worker; /**< NULL unless the handler runs. */
	struct message *message;
	bool is_revoked;
};

/** What a worker does with its connection. */
struct worker_ops {
	/** Sends the result of workers_settings() to the node. */
	void (*configure)(unsigned number);
	/** Reads no events until `until_ns`. */
	void (*stall)(unsigned number, uint64_t until_ns);
};

/** Forgets the previous seed. */
void workers_init(const struct worker_ops *ops);

/** Makes a consumer of the queue of jobs a worker with random slots. */
void workers_add(unsigned number);

/** Returns a worker's present settings, which stay at that address, or NULL. */
const char *workers_settings(unsigned number);

/** Starts the sicknesses, or ends them and gives every worker at least one slot. */
void workers_set_load(bool on);

/** Makes all workers hang, or ends that. */
void workers_set_hung(bool is_hung);

/** Returns a worker's present sickness. */
enum sickness workers_sickness(unsigned number);

/** Returns true if a worker's handlers make no progress now. */
bool workers_is_stuck(unsigned number);

/** Returns the slots of all workers. */
unsigned workers_slots(void);

/** Returns the handlers that run on all workers. */
unsigned workers_handlers(void);

/** Notes that a worker connects or stops reading until `until_ns`, which delays its events. */
void workers_on_delay(unsigned number, uint64_t until_ns);

/** Ends all handlers of a worker whose process has crashed. */
void workers_on_crash(unsigned number);

/** Notes the number of an event, and reports the slots if the event is a revocation. */
void workers_on_event(unsigned number, int64_t revision, bool is_revocation);

/**
 * Begins the handler for a delivery, and checks that the dispatcher was right to make the delivery.
 *
 * @return False if the worker has no free slot, and must return the delivery.
 */
bool handler_begin(
	struct handler *h, unsigned number, struct message *m, const struct sim_delivery *d);

/** Notes that a handler's delivery is revoked. The handler needs a while to end. */
void handler_revoke(struct handler *h);

/** Ends a handler, unless it has ended. */
void handler_end(struct handler *h);
