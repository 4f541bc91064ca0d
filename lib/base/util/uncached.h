/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Fills memory that a device has read before and will read next. An ordinary store would first have
 * to fetch each cache line back from that reader.
 */

#include <stdint.h>
#include <string.h>
#ifdef __SSE2__
#include <emmintrin.h>
#endif

#include <base/util/units.h>

/**
 * Copies `bytes` bytes with non-temporal stores, where the CPU has them. The areas must not
 * overlap. Any thread may call this function.
 */
static inline void rp_copy_uncached(uint8_t *to, const uint8_t *from, size_t bytes)
{
#ifdef __SSE2__
	/* The first lines stay in the cache, because the caller is about to read their headers. */
	size_t at = RP_MIN(bytes, 2 * RP_CACHE_LINE - (uintptr_t)to % RP_CACHE_LINE);

	memcpy(to, from, at);
	for (; bytes - at >= RP_CACHE_LINE; at += RP_CACHE_LINE) {
		for (size_t i = 0; i < RP_CACHE_LINE; i += sizeof(__m128i))
			_mm_stream_si128((void *)(to + at + i),
				_mm_loadu_si128((const void *)(from + at + i)));
	}
	memcpy(to + at, from + at, bytes - at);
	/* The barriers of the rings and of the drivers do not order non-temporal stores. */
	_mm_sfence();
#else
	memcpy(to, from, bytes);
#endif
}
