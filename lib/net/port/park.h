/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Parking stops the polling lcores at a point where they use no device. The control thread parks
 * the lcores briefly to grant or revoke their access to a device. If a driver file sets
 * interrupts.park, the lcores are also parked during that driver's interrupt callbacks; memif needs
 * this because it unmaps its rings when its peer disconnects.
 *
 * 1. A polling lcore calls rp_park_join() when it starts and rp_park_leave() when it stops.
 * 2. The lcore calls rp_park_point() once in each loop iteration, outside any burst call.
 * 3. The lcore brackets every sleep with rp_park_rest_begin() and rp_park_rest_end().
 * 4. A thread that changes a device brackets the change with rp_park_all() and rp_park_release().
 *
 * The state is global because a driver's callbacks carry no context. Parking threads exclude each
 * other, and a thread may nest its calls.
 *
 * The handshake is Dekker's algorithm. An lcore sets `active` and then reads `wanted`. A parking
 * thread sets `wanted` and then reads `active`. Both use a full barrier, so at least one sees the
 * other's write.
 */

#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>

#include <base/util/units.h>

#define RP_PARK_SLOTS_MAX (2 * RP_SHARDS_MAX)

/** The parking state of a polling lcore. `active` is set while the lcore may use a port. */
struct rp_park_slot {
	/* Written by the lcore, read by parking threads. */
	_Alignas(RP_CACHE_LINE) atomic_uint active;
	_Atomic uint64_t parked_count; /**< times the lcore was parked */
	/* Protected by the lock in park.c. */
	_Alignas(RP_CACHE_LINE) bool used;
};

struct rp_park_wanted {
	_Alignas(RP_CACHE_LINE) atomic_uint count;
};

/** Non-zero while a thread wants the lcores parked. Every polling lcore reads this flag. */
extern struct rp_park_wanted rp_park_wanted;

/** Process-wide parking statistics. */
struct rp_park_stats {
	uint64_t parks;	      /**< times the lcores were parked */
	uint64_t callbacks;   /**< driver callbacks that ran with the lcores parked */
	uint64_t cancelled;   /**< callbacks unregistered while waiting for the parking mutex */
	uint64_t stale;	      /**< callbacks removed because a driver had closed their descriptor */
	uint64_t wrapped;     /**< callbacks that are currently wrapped */
	uint64_t wait_ns_max; /**< longest wait for the lcores to park */
	uint64_t hold_ns_max; /**< longest time that the lcores stayed parked */
};

/**
 * Registers the calling thread as a polling lcore.
 *
 * @return The thread's slot, or NULL with errno set to ENOSPC if all slots are taken.
 */
struct rp_park_slot *rp_park_join(void);

/**
 * Unregisters the calling thread, which must no longer use any port.
 *
 * @param slot The slot from rp_park_join(), or NULL.
 */
void rp_park_leave(struct rp_park_slot *slot);

/**
 * Waits until every other polling lcore is parked. The lcores stay parked until rp_park_release().
 * Any thread may call this function.
 */
void rp_park_all(void);

/**
 * Ends the calling thread's matching rp_park_all(). The lcores resume when the outermost call ends.
 */
void rp_park_release(void);

/** Fills *stats with the current parking statistics. Any thread may call this function. */
void rp_park_stats(struct rp_park_stats *stats);

/**
 * Blocks the calling lcore until parking ends. This function is the slow path of rp_park_point().
 */
void rp_park_hold(struct rp_park_slot *slot);

/**
 * Parks the calling lcore if another thread has asked for that. Otherwise the call costs a relaxed
 * load.
 */
static inline void rp_park_point(struct rp_park_slot *slot)
{
	if (__builtin_expect(
		    atomic_load_explicit(&rp_park_wanted.count, memory_order_relaxed) != 0, 0))
		rp_park_hold(slot);
}

/**
 * Marks the calling lcore as parked while it sleeps. The lcore must not use a port until
 * rp_park_rest_end().
 */
static inline void rp_park_rest_begin(struct rp_park_slot *slot)
{
	atomic_store_explicit(&slot->active, 0, memory_order_release);
}

/** Marks the calling lcore as active again, and blocks first if parking is in progress. */
static inline void rp_park_rest_end(struct rp_park_slot *slot)
{
	atomic_store_explicit(&slot->active, 1, memory_order_relaxed);
	atomic_thread_fence(memory_order_seq_cst);
	rp_park_point(slot);
}
