/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * SipHash (Aumasson and Bernstein, 2012), a keyed hash. Nobody can predict its values or construct
 * collisions without the key. The functions have no state, and assume a little-endian CPU.
 */

#include <stddef.h>
#include <stdint.h>
#include <string.h>

#define RP_SIPHASH_KEY_BYTES 16

#define SIP_ROTL(x, b) ((x) << (b) | (x) >> (64 - (b)))
#define SIP_ROUND                           \
	do {                                \
		v0 += v1;                   \
		v1 = SIP_ROTL(v1, 13) ^ v0; \
		v0 = SIP_ROTL(v0, 32);      \
		v2 += v3;                   \
		v3 = SIP_ROTL(v3, 16) ^ v2; \
		v0 += v3;                   \
		v3 = SIP_ROTL(v3, 21) ^ v0; \
		v2 += v1;                   \
		v1 = SIP_ROTL(v1, 17) ^ v2; \
		v2 = SIP_ROTL(v2, 32);      \
	} while (0)

/** Loads fewer than 8 bytes as a little-endian number. The loads may overlap. */
static inline uint64_t rp_siphash_tail(const uint8_t *p, size_t length)
{
	uint32_t low, high;

	if (length == 0)
		return 0;
	if (length < 4)
		return p[0] | (uint64_t)p[length / 2] << 8 * (length / 2) |
		       (uint64_t)p[length - 1] << 8 * (length - 1);
	memcpy(&low, p, 4);
	memcpy(&high, p + length - 4, 4);
	return low | (uint64_t)high << 8 * (length - 4);
}

/** Computes SipHash with `rounds` rounds for each word, and `final_rounds` rounds at the end. */
static inline uint64_t rp_siphash(
	const uint8_t *key, const void *data, size_t length, unsigned rounds, unsigned final_rounds)
{
	const uint8_t *p = data;
	uint64_t k0, k1, m, b = (uint64_t)length << 56;
	uint64_t v0, v1, v2, v3;

	memcpy(&k0, key, 8);
	memcpy(&k1, key + 8, 8);
	v0 = k0 ^ 0x736f6d6570736575ull;
	v1 = k1 ^ 0x646f72616e646f6dull;
	v2 = k0 ^ 0x6c7967656e657261ull;
	v3 = k1 ^ 0x7465646279746573ull;
	for (; length >= 8; p += 8, length -= 8) {
		memcpy(&m, p, 8);
		v3 ^= m;
		for (unsigned i = 0; i < rounds; i++)
			SIP_ROUND;
		v0 ^= m;
	}
	b |= rp_siphash_tail(p, length);
	v3 ^= b;
	for (unsigned i = 0; i < rounds; i++)
		SIP_ROUND;
	v0 ^= b;
	v2 ^= 0xff;
#pragma GCC unroll 4
	for (unsigned i = 0; i < final_rounds; i++)
		SIP_ROUND;
	return v0 ^ v1 ^ v2 ^ v3;
}

/**
 * Computes SipHash-2-4, for values that a peer gets to see, such as SYN cookies.
 *
 * @param key RP_SIPHASH_KEY_BYTES secret bytes.
 */
static inline uint64_t rp_siphash24(const uint8_t *key, const void *data, size_t length)
{
	return rp_siphash(key, data, length, 2, 4);
}

#undef SIP_ROUND
#undef SIP_ROTL
