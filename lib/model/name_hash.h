/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* The hash of a queue name. The functions have no state and run on any thread. */

#include <stddef.h>
#include <stdint.h>
#include <string.h>

#include <base/util/crc32c.h>

/**
 * Returns the CRC32C of a queue's name, which has `length` bytes and needs no terminating NUL. The
 * hash is the same on every node, and selects the queue's shard and link through rp_hash_pick().
 */
#ifdef __x86_64__
__attribute__((target("sse4.2"))) /* DPDK requires SSE 4.2 on this architecture. */
#endif
static inline uint32_t
rp_queue_hash(const void *name, size_t length)
{
#ifdef __x86_64__
	/* A name is so short that a call of the library would cost more than the CRC. */
	const uint8_t *p = name;
	uint64_t crc = 0xffffffff, eight;
	uint32_t four;
	uint16_t two;

	for (; length >= sizeof(eight); length -= sizeof(eight), p += sizeof(eight)) {
		memcpy(&eight, p, sizeof(eight));
		crc = __builtin_ia32_crc32di(crc, eight);
	}
	if (length & 4) {
		memcpy(&four, p, sizeof(four));
		crc = __builtin_ia32_crc32si((uint32_t)crc, four);
		p += sizeof(four);
	}
	if (length & 2) {
		memcpy(&two, p, sizeof(two));
		crc = __builtin_ia32_crc32hi((uint32_t)crc, two);
		p += sizeof(two);
	}
	if (length & 1)
		crc = __builtin_ia32_crc32qi((uint32_t)crc, *p);
	return ~(uint32_t)crc;
#else
	return rp_crc32c(0, name, length);
#endif
}

/** Maps a hash to an index from 0 to `n` - 1, to select a shard or a link. `n` must not be 0. */
static inline uint32_t rp_hash_pick(uint32_t hash, uint32_t n)
{
	return (uint32_t)(((uint64_t)hash * n) >> 32);
}
