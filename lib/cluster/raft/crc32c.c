/* SPDX-License-Identifier: Apache-2.0 */

/* Computes CRC-32C; see crc32c.h. DPDK requires SSE 4.2 on x86-64, so the instruction exists. */

#include <string.h>

#include <cluster/raft/crc32c.h>

#ifdef __x86_64__
__attribute__((target("sse4.2")))
#endif
uint32_t
rp_crc32c(uint32_t crc, const void *data, size_t length)
{
	const uint8_t *p = data;

	crc = ~crc;
#ifdef __x86_64__
	for (uint64_t word; length >= sizeof(word); p += sizeof(word), length -= sizeof(word)) {
		memcpy(&word, p, sizeof(word));
		crc = (uint32_t)__builtin_ia32_crc32di(crc, word);
	}
#endif
	for (; length > 0; length--) {
		crc ^= *p++;
		for (int bit = 0; bit < 8; bit++)
			crc = crc >> 1 ^ (0x82f63b78u & -(crc & 1));
	}
	return ~crc;
}

bool rp_crc32c_matches(struct rp_span bytes)
{
	uint32_t crc;

	if (bytes.length < sizeof(crc))
		return false;
	memcpy(&crc, bytes.data + bytes.length - sizeof(crc), sizeof(crc));
	return crc == rp_crc32c(0, bytes.data, bytes.length - sizeof(crc));
}
