/* SPDX-License-Identifier: Apache-2.0 */

/* The arithmetic of CRC32C. See checksum.h. */

#include <string.h>

#include <durable/checksum.h>

/* The polynomial of CRC32C. The highest bit is the coefficient of x^0. */
#define POLYNOMIAL 0x82f63b78u

uint32_t checksum_add(uint32_t crc, struct rp_span bytes)
{
	uint64_t state = ~crc;
	size_t at = 0;

#ifdef __x86_64__
#pragma GCC unroll 4
	for (uint64_t word; at + sizeof(word) <= bytes.length; at += sizeof(word)) {
		memcpy(&word, bytes.data + at, sizeof(word));
		state = __builtin_ia32_crc32di(state, word);
	}
	for (; at < bytes.length; at++)
		state = __builtin_ia32_crc32qi((uint32_t)state, bytes.data[at]);
#else
	for (; at < bytes.length; at++) {
		state ^= bytes.data[at];
		for (unsigned bit = 0; bit < 8; bit++)
			state = (state >> 1) ^ (state & 1 ? POLYNOMIAL : 0);
	}
#endif
	return ~(uint32_t)state;
}

/* Multiplies two polynomials modulo POLYNOMIAL. */
static uint32_t multiply(uint32_t a, uint32_t b)
{
	uint32_t product = 0;

	for (; a; a <<= 1, b = (b >> 1) ^ (POLYNOMIAL & -(b & 1)))
		product ^= b & -(a >> 31);
	return product;
}

/* Each byte of the second part multiplies the CRC of the first part by x^8. */
uint32_t checksum_join(uint32_t first, uint32_t second, size_t second_bytes)
{
	for (uint32_t power = 1u << (31 - 8); first && second_bytes; second_bytes >>= 1) {
		if (second_bytes & 1)
			first = multiply(power, first);
		power = multiply(power, power);
	}
	return first ^ second;
}
