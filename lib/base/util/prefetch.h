/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* Prefetches whole objects into the CPU cache, to hide memory latency in batch processing. */

#include <stddef.h>
#include <stdint.h>

#include <base/util/units.h>

/** Prefetches every cache line of the `bytes` at `object` for writing. `object` may be NULL. */
static inline void rp_prefetch(const void *object, size_t bytes)
{
	const uint8_t *p = object;

	for (size_t at = 0; p && at < bytes; at += RP_CACHE_LINE)
		__builtin_prefetch(p + at, 1);
	/* An unaligned object can extend into one more cache line. */
	if (p && bytes > 1)
		__builtin_prefetch(p + bytes - 1, 1);
	/*
	 * gcc treats a function that only prefetches as having no effect, and would remove the
	 * calls.
	 */
	__asm__ volatile("");
}
