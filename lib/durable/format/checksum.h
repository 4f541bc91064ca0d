/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * CRC32C, and its computation in slices for a large message.
 *
 * A message is part of several checksums: those of its change, of its group's manifest and of its
 * record. The shard therefore computes the CRC of the bulk of a large message once, a slice at a
 * time, and keeps the result in the message's buffer. Each checksum then reads only the few KiB
 * around that bulk. The functions may be called from any thread.
 */

#include <base/util/buffer.h>
#include <base/util/crc32c.h>

/** Continues a CRC32C over further bytes. The result does not depend on how the bytes are cut. */
static inline uint32_t checksum_add(uint32_t crc, struct rp_span bytes)
{
	return rp_crc32c(crc, bytes.data, bytes.length);
}

/** Returns the CRC32C of two parts from the CRC32C of each part. */
uint32_t checksum_join(uint32_t first, uint32_t second, size_t second_bytes);

/**
 * Reads the next slice of a message, so that checksum_add_shared() need not read that slice.
 *
 * @param buffer May be NULL. Nothing is prepared for bytes that lie outside the buffer.
 * @param bytes The message, which may follow the headers of its frame and its change.
 * @param slice_bytes The most bytes to read. The value is rounded up to a multiple of 4 KiB.
 * @return False if the call should be repeated in a later loop iteration.
 */
bool checksum_prepare(struct rp_buffer *buffer, struct rp_span bytes, size_t slice_bytes);

/** Works as checksum_add(), and skips the prepared bytes of `buffer`, which may be NULL. */
uint32_t checksum_add_shared(uint32_t crc, const struct rp_buffer *buffer, struct rp_span bytes);
