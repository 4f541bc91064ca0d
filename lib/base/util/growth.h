/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Lets the structs that nodes exchange grow between versions.
 *
 * A frame states the length of each struct in it, its fixed part. A new field goes at the end of
 * its struct, and 0 must mean the behaviour from before the field existed. The receiver reads the
 * fields that an older sender lacks as 0, and skips the fields that only a newer sender knows.
 */

#include <stddef.h>
#include <stdint.h>
#include <string.h>

#ifdef RP_TEST_GROWN_FRAMES
#define RP_GROWN_BYTES 8
#define RP_GROWN_FIELD uint8_t grown[RP_GROWN_BYTES]
#else
/** The number of bytes that RP_GROWN_FIELD adds to a struct. */
#define RP_GROWN_BYTES 0
/**
 * Ends each struct that can grow, as `RP_GROWN_FIELD;`. It declares a field only in the test build
 * that stands for a later version.
 */
#define RP_GROWN_FIELD _Static_assert(1, "")
#endif

/**
 * Gives the test build's field a value that breaks a receiver which fails to skip it. Does nothing
 * in other builds.
 *
 * @param fixed A packed struct of `size` bytes that ends with RP_GROWN_FIELD.
 */
static inline void rp_grown_fill(void *fixed, size_t size)
{
	for (size_t i = size - RP_GROWN_BYTES; i < size; i++)
		((uint8_t *)fixed)[i] = 0xa5;
}

/**
 * Copies a received fixed part of any length into this version's struct.
 *
 * @param out The struct, of `size` bytes.
 * @param wire The fixed part. The caller has checked that the frame holds its `wire_bytes`.
 */
static inline void rp_fixed_read(void *out, size_t size, const void *wire, size_t wire_bytes)
{
	if (wire_bytes >= size) {
		memcpy(out, wire, size);
		return;
	}
	memset(out, 0, size);
	if (wire_bytes)
		memcpy(out, wire, wire_bytes);
}

/**
 * Reads a packed struct like rp_fixed_read(), but copies it only if fields are missing.
 *
 * @return `wire` if it holds at least `size` bytes, or else `spare`.
 */
static inline const void *rp_fixed_view(
	void *spare, size_t size, const void *wire, size_t wire_bytes)
{
	if (wire_bytes >= size)
		return wire;
	rp_fixed_read(spare, size, wire, wire_bytes);
	return spare;
}
