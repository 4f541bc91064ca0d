/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The 64-bit FNV-1a hash (RFC 9923), for digests and for tables that the node itself fills. An
 * attacker who chooses the input can produce collisions, so a table that clients fill uses hash.h.
 */

#include <stddef.h>
#include <stdint.h>

#define RP_FNV1A_BASIS UINT64_C(0xcbf29ce484222325)

/**
 * Hashes `length` bytes and returns the new hash value.
 * @param h RP_FNV1A_BASIS to start a hash, or an earlier result to continue that hash.
 */
static inline uint64_t rp_fnv1a(uint64_t h, const void *data, size_t length)
{
	const uint8_t *p = data;

	for (size_t i = 0; i < length; i++)
		h = (h ^ p[i]) * UINT64_C(0x100000001b3);
	return h;
}
