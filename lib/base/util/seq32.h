/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Compares TCP sequence numbers, which wrap around at 2^32 (RFC 9293, 3.4). The results are valid
 * when the two numbers are less than 2^31 apart.
 */

#include <stdbool.h>
#include <stdint.h>

/** Returns whether `a` comes before `b`. */
static inline bool rp_seq_lt(uint32_t a, uint32_t b)
{
	return (int32_t)(a - b) < 0;
}

/** Returns whether `a` comes before `b` or equals `b`. */
static inline bool rp_seq_leq(uint32_t a, uint32_t b)
{
	return (int32_t)(a - b) <= 0;
}

/** Returns whether `a` comes after `b`. */
static inline bool rp_seq_gt(uint32_t a, uint32_t b)
{
	return (int32_t)(a - b) > 0;
}

/** Returns whether `a` comes after `b` or equals `b`. */
static inline bool rp_seq_geq(uint32_t a, uint32_t b)
{
	return (int32_t)(a - b) >= 0;
}

/** Returns the later of two sequence numbers. */
static inline uint32_t rp_seq_max(uint32_t a, uint32_t b)
{
	return rp_seq_gt(a, b) ? a : b;
}

/** Returns the earlier of two sequence numbers. */
static inline uint32_t rp_seq_min(uint32_t a, uint32_t b)
{
	return rp_seq_lt(a, b) ? a : b;
}
