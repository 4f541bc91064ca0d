/* SPDX-License-Identifier: Apache-2.0 */

/* The arithmetic of CRC32C. See checksum.h. */

#include <durable/format/checksum.h>

/* Multiplies two polynomials modulo RP_CRC32C_POLYNOMIAL. */
static uint32_t multiply(uint32_t a, uint32_t b)
{
	uint32_t product = 0;

	for (; a; a <<= 1, b = (b >> 1) ^ (RP_CRC32C_POLYNOMIAL & -(b & 1)))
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
