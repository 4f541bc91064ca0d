/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* CRC-32C (RFC 3720, appendix B.4), the checksum of links and of all data on disk. */

#include <base/util/units.h>

/** The highest bit is the coefficient of x^0. */
#define RP_CRC32C_POLYNOMIAL 0x82f63b78u

/**
 * Extends a checksum by `length` bytes. Any thread may call this function.
 *
 * @param crc 0 at the start, and afterwards the previous result.
 */
uint32_t rp_crc32c(uint32_t crc, const void *data, size_t length);

/** Returns true if `bytes` ends with the little-endian checksum of all earlier bytes. */
bool rp_crc32c_matches(struct rp_span bytes);
