/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include <stddef.h>
#include <stdint.h>

#include <base/util/units.h>

/** Brings the lines of what is soon written near; NULL is fine. */
static inline void rp_fetch(const void *object, size_t bytes)
{
	const uint8_t *p = object;

	for (size_t at = 0; p && at < bytes; at += RP_CACHE_LINE)
		__builtin_prefetch(p + at, 1);
	/* It need not begin where a line does. */
	if (p && bytes > 1)
		__builtin_prefetch(p + bytes - 1, 1);
	/* To gcc a function that only fetches has no effect, and it drops the calls of it. */
	__asm__ volatile("");
}
