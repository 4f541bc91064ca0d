/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Keeps a long series of frees from stalling a later allocation.
 *
 * glibc puts a freed block on an unsorted list, and the next allocation that misses the caches
 * sorts that whole list. After a crowd of clients has freed its buffers, that single malloc() takes
 * milliseconds. Code that frees in slices therefore pays for the sorting in each slice.
 */

#include <stdint.h>
#include <stdlib.h>

/** An allocation of this size bypasses the thread's cache. */
#define RP_FREED_PROBE_BYTES 1280
#define RP_FREED_PROBE_STEP_BYTES 32
#define RP_FREED_PROBE_SIZES 16
/** rp_free_sorting() sorts after this many blocks, which are then still in the CPU's cache. */
#define RP_FREED_SORT_BLOCKS 256

/**
 * Makes the allocator sort the blocks that the calling thread has freed.
 *
 * @param serial Should differ between calls, because a free block of exactly the same size, such as
 *   that of the previous call, ends the sorting early.
 */
static inline void rp_freed_sort(uint64_t serial)
{
	size_t extra_bytes = serial % RP_FREED_PROBE_SIZES * RP_FREED_PROBE_STEP_BYTES;
	/* The compiler must not remove the pair of calls. */
	void *volatile probe = malloc(RP_FREED_PROBE_BYTES + extra_bytes);

	free(probe);
}

/**
 * Works as free(3), for objects that clients can hold by the million, and sorts at intervals.
 *
 * @param freed_count Counts the calls for the owner of the objects. May wrap.
 */
static inline void rp_free_sorting(void *block, uint32_t *freed_count)
{
	free(block);
	(*freed_count)++;
	if (*freed_count % RP_FREED_SORT_BLOCKS == 0)
		rp_freed_sort(*freed_count / RP_FREED_SORT_BLOCKS);
}
