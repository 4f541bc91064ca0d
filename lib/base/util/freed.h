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
