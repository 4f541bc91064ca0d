/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The quiescing handshake that quiesce.h describes, and the recursive mutex that serializes
 * quiescing threads.
 */

#include <errno.h>
#include <pthread.h>
#include <sched.h>
#include <string.h>
#include <time.h>

#include <rte_pause.h>

#include <base/util/assert.h>
#include <base/util/log.h>
#include <net/port/quiesce.h>

#include "port_priv.h"

/** Number of spins before a waiting thread starts to yield, and before it starts to sleep. */
#define SPINS_BEFORE_YIELD 256
#define SPINS_BEFORE_SLEEP 4096
#define SLEEP_NS 20000
/** A warning is logged if an lcore takes longer than this to quiesce. */
#define WAIT_NS_WORTH_A_WARNING (2 * RP_NS_PER_S)

struct rp_quiesce_wanted rp_quiesce_wanted;

/**
 * The quiesce mutex, built from a condition variable so that a wait can be cancelled. `lock` is
 * held only briefly, and `owned` is set for the whole change to a device.
 */
struct quiesce_mutex {
	pthread_mutex_t lock;
	pthread_cond_t freed;
	bool owned;
};

static struct quiesce_mutex quiesce_mutex = {
	.lock = PTHREAD_MUTEX_INITIALIZER,
	.freed = PTHREAD_COND_INITIALIZER,
};
static struct rp_quiesce_lcore
	lcores[RP_QUIESCE_LCORES_MAX]; /* `used` is protected by quiesce_mutex.lock */
static _Thread_local struct rp_quiesce_lcore *own_lcore;
static _Thread_local unsigned mutex_depth;   /* this thread's nesting depth in the quiesce mutex */
static _Thread_local unsigned quiesce_depth; /* this thread's nesting depth in rp_quiesce_all() */

static _Atomic uint64_t count_quiesces, count_callbacks, count_cancelled, count_wrapped,
	count_stale;

static uint64_t now_ns(void)
{
	struct timespec ts;

	clock_gettime(CLOCK_MONOTONIC, &ts);
	return (uint64_t)ts.tv_sec * RP_NS_PER_S + (uint64_t)ts.tv_nsec;
}

/* Waits briefly: spins at first, then yields, then sleeps. */
static void back_off(unsigned *spins)
{
	if (++*spins < SPINS_BEFORE_YIELD) {
		rte_pause();
	} else if (*spins < SPINS_BEFORE_SLEEP) {
		sched_yield();
	} else {
		struct timespec ts = {.tv_nsec = SLEEP_NS};

		nanosleep(&ts, NULL);
	}
}

struct rp_quiesce_lcore *rp_quiesce_join(void)
{
	struct rp_quiesce_lcore *lcore = NULL;

	RP_ASSERT(!own_lcore);
	pthread_mutex_lock(&quiesce_mutex.lock);
	for (unsigned i = 0; i < RP_QUIESCE_LCORES_MAX && !lcore; i++)
		if (!lcores[i].used)
			lcore = &lcores[i];
	if (lcore)
		lcore->used = true;
	pthread_mutex_unlock(&quiesce_mutex.lock);
	if (!lcore) {
		errno = ENOSPC;
		return NULL;
	}
	own_lcore = lcore;
	atomic_store_explicit(&lcore->quiesced_count, 0, memory_order_relaxed);
	rp_quiesce_rest_end(lcore);
	return lcore;
}

void rp_quiesce_leave(struct rp_quiesce_lcore *lcore)
{
	if (!lcore)
		return;
	RP_ASSERT(lcore == own_lcore);
	rp_quiesce_rest_begin(lcore);
	own_lcore = NULL;
	pthread_mutex_lock(&quiesce_mutex.lock);
	lcore->used = false;
	pthread_mutex_unlock(&quiesce_mutex.lock);
}

void rp_quiesce_hold(struct rp_quiesce_lcore *lcore)
{
	/* The quiescing thread may itself poll, and must not wait for itself. */
	if (quiesce_depth > 0)
		return;
	atomic_fetch_add_explicit(&lcore->quiesced_count, 1, memory_order_relaxed);
	do {
		unsigned spins = 0;

		atomic_store_explicit(&lcore->active, 0, memory_order_release);
		while (atomic_load_explicit(&rp_quiesce_wanted.count, memory_order_acquire) != 0)
			back_off(&spins);
		atomic_store_explicit(&lcore->active, 1, memory_order_relaxed);
		atomic_thread_fence(memory_order_seq_cst);
	} while (atomic_load_explicit(&rp_quiesce_wanted.count, memory_order_acquire) != 0);
}

static void wait_for_lcores(void)
{
	uint64_t begin_ns = now_ns();
	bool warned = false;

	for (unsigned i = 0; i < RP_QUIESCE_LCORES_MAX; i++) {
		unsigned spins = 0;

		if (&lcores[i] == own_lcore)
			continue;
		while (atomic_load_explicit(&lcores[i].active, memory_order_acquire) != 0) {
			back_off(&spins);
			if (!warned && spins > SPINS_BEFORE_SLEEP &&
				now_ns() - begin_ns > WAIT_NS_WORTH_A_WARNING) {
				RP_LOG(RP_LOG_PORT, RP_LOG_WARNING,
					"the polling lcore number %u has not quiesced for 2 seconds; still "
					"waiting",
					i);
				warned = true;
			}
		}
	}
}

bool quiesce_mutex_lock(const bool *cancelled)
{
	if (mutex_depth > 0) {
		mutex_depth++;
		return true;
	}
	pthread_mutex_lock(&quiesce_mutex.lock);
	while (quiesce_mutex.owned && !(cancelled && *cancelled))
		pthread_cond_wait(&quiesce_mutex.freed, &quiesce_mutex.lock);
	if (cancelled && *cancelled) {
		pthread_mutex_unlock(&quiesce_mutex.lock);
		return false;
	}
	quiesce_mutex.owned = true;
	pthread_mutex_unlock(&quiesce_mutex.lock);
	mutex_depth = 1;
	return true;
}

void quiesce_mutex_unlock(void)
{
	RP_ASSERT(mutex_depth > 0);
	if (--mutex_depth > 0)
		return;
	pthread_mutex_lock(&quiesce_mutex.lock);
	quiesce_mutex.owned = false;
	pthread_cond_broadcast(&quiesce_mutex.freed);
	pthread_mutex_unlock(&quiesce_mutex.lock);
}

bool quiesce_mutex_is_mine(void)
{
	return mutex_depth > 0;
}

void rp_quiesce_all(void)
{
	quiesce_mutex_lock(NULL);
	if (quiesce_depth++ > 0)
		return;
	atomic_store_explicit(&rp_quiesce_wanted.count, 1, memory_order_seq_cst);
	atomic_thread_fence(memory_order_seq_cst);
	wait_for_lcores();
	atomic_fetch_add_explicit(&count_quiesces, 1, memory_order_relaxed);
}

void rp_quiesce_release(void)
{
	RP_ASSERT(quiesce_depth > 0);
	if (--quiesce_depth == 0)
		atomic_store_explicit(&rp_quiesce_wanted.count, 0, memory_order_release);
	quiesce_mutex_unlock();
}

void quiesce_cancel(bool *cancelled)
{
	pthread_mutex_lock(&quiesce_mutex.lock);
	*cancelled = true;
	pthread_cond_broadcast(&quiesce_mutex.freed);
	pthread_mutex_unlock(&quiesce_mutex.lock);
}

void quiesce_count_callback(void)
{
	atomic_fetch_add_explicit(&count_callbacks, 1, memory_order_relaxed);
}

void quiesce_count_cancelled(void)
{
	atomic_fetch_add_explicit(&count_cancelled, 1, memory_order_relaxed);
}

void quiesce_count_stale(void)
{
	atomic_fetch_add_explicit(&count_stale, 1, memory_order_relaxed);
}

void quiesce_count_wrapped(int by)
{
	atomic_fetch_add_explicit(&count_wrapped, (uint64_t)(int64_t)by, memory_order_relaxed);
}

void rp_quiesce_stats(struct rp_quiesce_stats *stats)
{
	*stats = (struct rp_quiesce_stats){
		.quiesces = atomic_load_explicit(&count_quiesces, memory_order_relaxed),
		.callbacks = atomic_load_explicit(&count_callbacks, memory_order_relaxed),
		.cancelled = atomic_load_explicit(&count_cancelled, memory_order_relaxed),
		.stale = atomic_load_explicit(&count_stale, memory_order_relaxed),
		.wrapped = atomic_load_explicit(&count_wrapped, memory_order_relaxed),
	};
}
