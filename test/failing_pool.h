/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The mempool driver "pile", which keeps its objects on a stack and fails on request. Only one file
 * of a program may include this header.
 *
 * To ASan, a pool is a single block, in which every address is valid. The driver therefore poisons
 * the data of the free mbufs, and pile_tighten() poisons the unused parts of a received packet.
 */

#include <errno.h>
#include <stdbool.h>
#include <stdlib.h>
#include <string.h>

#include <rte_malloc.h>
#include <rte_mbuf.h>
#include <rte_mempool.h>

#include <base/util/assert.h>

#ifdef __SANITIZE_ADDRESS__
#include <sanitizer/asan_interface.h>
#else
#define ASAN_POISON_MEMORY_REGION(start, bytes) ((void)(start), (void)(bytes))
#define ASAN_UNPOISON_MEMORY_REGION(start, bytes) ((void)(start), (void)(bytes))
#endif

struct pile {
	void **objects;
	unsigned count;
};

/* While `armed` is set, `fail_count` allocations fail, starting with number `fail_at`. */
static bool armed;
static uint64_t allocations, fail_at, fail_count;

/* The pile is in DPDK's memory, where LeakSanitizer would not find the pool's pointer to it. */
static int pile_alloc(struct rte_mempool *mp)
{
	struct pile *p = rte_zmalloc(NULL, sizeof(*p), 0);

	p->objects = rte_calloc(NULL, mp->size, sizeof(void *), 0);
	mp->pool_data = p;
	return 0;
}

static void pile_free(struct rte_mempool *mp)
{
	struct pile *p = mp->pool_data;

	/* DPDK's heap reuses the memory. */
	for (unsigned i = 0; i < p->count; i++)
		ASAN_UNPOISON_MEMORY_REGION(p->objects[i], mp->elt_size);
	rte_free(p->objects);
	rte_free(p);
}

static int pile_enqueue(struct rte_mempool *mp, void *const *objects, unsigned n)
{
	struct pile *p = mp->pool_data;

	for (unsigned i = 0; i < n; i++)
		ASAN_POISON_MEMORY_REGION(
			(struct rte_mbuf *)objects[i] + 1, mp->elt_size - sizeof(struct rte_mbuf));
	memcpy(p->objects + p->count, objects, n * sizeof(void *));
	p->count += n;
	return 0;
}

static int pile_dequeue(struct rte_mempool *mp, void **objects, unsigned n)
{
	struct pile *p = mp->pool_data;

	/* Only the stacks' pools fail. The pool of the simulated wire starts with "r". */
	if (armed && mp->name[0] != 'r') {
		allocations++;
		if (allocations >= fail_at && allocations < fail_at + fail_count)
			return -ENOBUFS;
	}
	if (p->count < n)
		return -ENOBUFS;
	p->count -= n;
	memcpy(objects, p->objects + p->count, n * sizeof(void *));
	for (unsigned i = 0; i < n; i++) {
		struct rte_mbuf *m = objects[i];

		ASAN_UNPOISON_MEMORY_REGION(m, mp->elt_size);
		/* This undoes pile_tighten(). */
		m->buf_len = rte_pktmbuf_data_room_size(mp);
	}
	return 0;
}

static unsigned pile_count(const struct rte_mempool *mp)
{
	return ((const struct pile *)mp->pool_data)->count;
}

static const struct rte_mempool_ops pile_ops = {
	.name = "pile",
	.alloc = pile_alloc,
	.free = pile_free,
	.enqueue = pile_enqueue,
	.dequeue = pile_dequeue,
	.get_count = pile_count,
};
RTE_MEMPOOL_REGISTER_OPS(pile_ops);

/** Creates a pool of `count` mbufs with this driver. `data_room` includes the headroom. */
static inline struct rte_mempool *pile_create(const char *name, unsigned count, uint16_t data_room)
{
	struct rte_mempool *pool =
		rte_pktmbuf_pool_create_by_ops(name, count, 0, 0, data_room, SOCKET_ID_ANY, "pile");

	RP_ASSERT(pool);
	return pool;
}

/**
 * Lets ASan notice a read before or after the data of each mbuf in a chain from such a pool. The
 * mbufs lose their tailroom, so that nothing is appended there. Returns the chain, which may be
 * NULL.
 */
static inline struct rte_mbuf *pile_tighten(struct rte_mbuf *chain)
{
	for (struct rte_mbuf *m = chain; m; m = m->next) {
		ASAN_POISON_MEMORY_REGION(m->buf_addr, m->data_off);
		ASAN_POISON_MEMORY_REGION(
			rte_pktmbuf_mtod_offset(m, char *, m->data_len), rte_pktmbuf_tailroom(m));
		m->buf_len = m->data_off + m->data_len;
	}
	return chain;
}
