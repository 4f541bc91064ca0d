/* SPDX-License-Identifier: Apache-2.0 */

/* Computes CRC-32C with ISA-L, which selects the code for the processor; see crc32c.h. */

#include <limits.h>
#include <string.h>

#include <isa-l/crc.h>

#include <base/util/crc32c.h>

uint32_t rp_crc32c(uint32_t crc, const void *data, size_t length)
{
	/*
	 * ISA-L only reads the bytes. It takes an int as the length, and does not invert the CRC.
	 */
	unsigned char *p = (unsigned char *)(uintptr_t)data;
	uint32_t state = ~crc;

	while (length > 0) {
		size_t n = RP_MIN(length, (size_t)INT_MAX);

		state = crc32_iscsi(p, (int)n, state);
		p += n;
		length -= n;
	}
#ifdef __x86_64__
	/*
	 * ISA-L 2.30 leaves the upper halves of the vector registers in use, which slows SSE code.
	 */
	if (__builtin_cpu_supports("avx512f"))
		__asm__ volatile("vzeroupper");
#endif
	return ~state;
}

bool rp_crc32c_matches(struct rp_span bytes)
{
	uint32_t crc;

	if (bytes.length < sizeof(crc))
		return false;
	memcpy(&crc, bytes.data + bytes.length - sizeof(crc), sizeof(crc));
	return crc == rp_crc32c(0, bytes.data, bytes.length - sizeof(crc));
}
