/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Quiescing stops the polling lcores at a point where they use no device. A port's helper thread
 * quiesces the lcores briefly to grant or revoke their access to a device. If a driver file sets
 * interrupts.park, the lcores are also quiesced during that driver's interrupt callbacks; memif
 * needs this because it unmaps its rings when its peer disconnects.
 *
 * 1. A polling lcore calls rp_quiesce_join() when it starts and rp_quiesce_leave() when it stops.
 * 2. The lcore calls rp_quiesce_point() once in each loop iteration, outside any burst call.
 * 3. The lcore brackets every sleep with rp_quiesce_rest_begin() and rp_quiesce_rest_end().
 * 4. A thread that changes a device brackets the change with rp_quiesce_all()
 *    and rp_quiesce_release().
 *
 * The state is global because a driver's callbacks carry no context. Quiescing threads exclude each
 * other, and a thread may nest its calls.
 *
 * The handshake is Dekker's algorithm. An lcore sets `active` and then reads `wanted`. A quiescing
 * thread sets `wanted` and then reads `active`. Both use a full barrier, so at least one sees the
 * other's write.
 */

#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>

#include <base/util/units.h>

#define RP_QUIESCE_LCORES_MAX (2 * RP_SHARDS_MAX)

/** The quiescing state of a polling lcore. `active` is set while the lcore may use a port. */
struct rp_quiesce_lcore {
	/* Written by the lcore, read by quiescing threads. */
	_Alignas(RP_CACHE_LINE) atomic_uint active;
	_Atomic uint64_t quiesced_count; /**< times the lcore was quiesced */
	/* Protected by the lock in quiesce.c. */
	_Alignas(RP_CACHE_LINE) bool used;
};

struct rp_quiesce_wanted {
	_Alignas(RP_CACHE_LINE) atomic_uint count;
};

/** Non-zero while a thread wants the lcores quiesced. Every polling lcore reads this flag. */
extern struct rp_quiesce_wanted rp_quiesce_wanted;

/** Process-wide quiescing statistics. */
struct rp_quiesce_stats {
	uint64_t quiesces;  /**< times the lcores were quiesced */
	uint64_t callbacks; /**< driver callbacks that ran with the lcores quiesced */
	uint64_t cancelled; /**< callbacks unregistered while waiting for the quiesce mutex */
	uint64_t stale;	    /**< callbacks removed because a driver had closed their descriptor */
	uint64_t wrapped;   /**< callbacks that are currently wrapped */
};

/**
 * Registers the calling thread as a polling lcore.
 *
 * @return The thread's state, or NULL with errno set to ENOSPC if too many threads have joined.
 */
struct rp_quiesce_lcore *rp_quiesce_join(void);

/**
 * Unregisters the calling thread, which must no longer use any port.
 *
 * @param lcore The state from rp_quiesce_join(), or NULL.
 */
void rp_quiesce_leave(struct rp_quiesce_lcore *lcore);

/**
 * Waits until every other polling lcore is quiesced. The lcores stay quiesced until
 * rp_quiesce_release(). Any thread may call this function.
 */
void rp_quiesce_all(void);

/**
 * Ends the calling thread's matching rp_quiesce_all(). The lcores resume when the outermost call
 * ends.
 */
void rp_quiesce_release(void);

/** Fills *stats with the current quiescing statistics. Any thread may call this function. */
void rp_quiesce_stats(struct rp_quiesce_stats *stats);

/**
 * Blocks the calling lcore until quiescing ends. This function is the slow path of
 * rp_quiesce_point().
 */
void rp_quiesce_hold(struct rp_quiesce_lcore *lcore);

/**
 * Quiesces the calling lcore if another thread has asked for that. Otherwise the call costs a
 * relaxed load.
 */
static inline void rp_quiesce_point(struct rp_quiesce_lcore *lcore)
{
	if (__builtin_expect(
		    atomic_load_explicit(&rp_quiesce_wanted.count, memory_order_relaxed) != 0, 0))
		rp_quiesce_hold(lcore);
}

/**
 * Marks the calling lcore as quiesced while it sleeps. The lcore must not use a port until
 * rp_quiesce_rest_end().
 */
static inline void rp_quiesce_rest_begin(struct rp_quiesce_lcore *lcore)
{
	atomic_store_explicit(&lcore->active, 0, memory_order_release);
}

/** Marks the calling lcore as active again, and blocks first if quiescing is in progress. */
static inline void rp_quiesce_rest_end(struct rp_quiesce_lcore *lcore)
{
	atomic_store_explicit(&lcore->active, 1, memory_order_relaxed);
	atomic_thread_fence(memory_order_seq_cst);
	/* The load must acquire the changes of a thread that has only just released the lcores. */
	if (atomic_load_explicit(&rp_quiesce_wanted.count, memory_order_acquire) != 0)
		rp_quiesce_hold(lcore);
}
