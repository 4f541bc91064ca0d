/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* The checksum of Raft's entries, state and snapshots: CRC-32C (RFC 3720, appendix B.4). */

#include <base/util/units.h>

/**
 * Extends a checksum by `length` bytes. Any thread may call this function.
 *
 * @param crc 0 at the start, and afterwards the previous result.
 */
uint32_t rp_crc32c(uint32_t crc, const void *data, size_t length);

/** Returns true if `bytes` ends with the little-endian checksum of all earlier bytes. */
bool rp_crc32c_matches(struct rp_span bytes);
