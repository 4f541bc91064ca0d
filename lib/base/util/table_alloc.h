/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* Allocates long-lived tables that the data plane accesses at random, such as connection tables. */

#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>

#include <base/util/units.h>

#define RP_HUGE_BYTES (2ul << 20)

/**
 * Allocates a zeroed, cache-line-aligned table of `count` records of `size` bytes. A large table
 * requests transparent huge pages, because random access to 4 KiB pages causes many TLB misses.
 * @return The table, which the caller releases with free(), or NULL if memory runs out.
 */
static inline void *rp_table_alloc(size_t count, size_t size)
{
	size_t bytes = (count * size + RP_CACHE_LINE - 1) & ~(size_t)(RP_CACHE_LINE - 1);
	bool huge = bytes >= RP_HUGE_BYTES / 2;
	void *p;

	if (huge)
		bytes = (bytes + RP_HUGE_BYTES - 1) & ~(RP_HUGE_BYTES - 1);
	p = aligned_alloc(huge ? RP_HUGE_BYTES : RP_CACHE_LINE, bytes);
	if (!p)
		return NULL;
#ifdef MADV_HUGEPAGE
	if (huge)
		/* If this fails, the table uses ordinary pages. */
		madvise(p, bytes, MADV_HUGEPAGE);
#endif
	memset(p, 0, bytes);
	return p;
}
