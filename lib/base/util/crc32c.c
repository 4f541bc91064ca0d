/* SPDX-License-Identifier: Apache-2.0 */

/* Computes CRC-32C; see crc32c.h. DPDK requires SSE 4.2 on x86-64, so the instruction exists. */

#include <string.h>

#include <base/util/crc32c.h>

#ifdef __x86_64__
__attribute__((target("sse4.2")))
#endif
uint32_t
rp_crc32c(uint32_t crc, const void *data, size_t length)
{
	const uint8_t *p = data;
	uint64_t state = ~crc;
	size_t at = 0;

#ifdef __x86_64__
#pragma GCC unroll 4
	for (uint64_t word; at + sizeof(word) <= length; at += sizeof(word)) {
		memcpy(&word, p + at, sizeof(word));
		state = __builtin_ia32_crc32di(state, word);
	}
	for (; at < length; at++)
		state = __builtin_ia32_crc32qi((uint32_t)state, p[at]);
#else
	for (; at < length; at++) {
		state ^= p[at];
		for (unsigned bit = 0; bit < 8; bit++)
			state = (state >> 1) ^ (state & 1 ? RP_CRC32C_POLYNOMIAL : 0);
	}
#endif
	return ~(uint32_t)state;
}

bool rp_crc32c_matches(struct rp_span bytes)
{
	uint32_t crc;

	if (bytes.length < sizeof(crc))
		return false;
	memcpy(&crc, bytes.data + bytes.length - sizeof(crc), sizeof(crc));
	return crc == rp_crc32c(0, bytes.data, bytes.length - sizeof(crc));
}
