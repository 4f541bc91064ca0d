/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The mempool driver "pile", which keeps its objects on a stack and fails on request. Only one file
 * of a program may include this header.
 */

#include <errno.h>
#include <stdbool.h>
#include <stdlib.h>
#include <string.h>

#include <rte_malloc.h>
#include <rte_mempool.h>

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

	rte_free(p->objects);
	rte_free(p);
}

static int pile_enqueue(struct rte_mempool *mp, void *const *objects, unsigned n)
{
	struct pile *p = mp->pool_data;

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
