/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * A seedable pseudo-random generator (splitmix64). Sans-I/O modules receive a seeded generator, so
 * that the simulator can replay a run. The output is predictable; never use the generator for keys
 * or nonces.
 */

#include <stdint.h>

/**
 * The generator's state. Any 64-bit value is a valid seed. One thread at a time may use a
 * generator.
 */
struct rp_rand {
	uint64_t state;
};

/** Returns the next 64 random bits. */
static inline uint64_t rp_rand_u64(struct rp_rand *r)
{
	uint64_t z = (r->state += 0x9e3779b97f4a7c15ull);

	z = (z ^ (z >> 30)) * 0xbf58476d1ce4e5b9ull;
	z = (z ^ (z >> 27)) * 0x94d049bb133111ebull;
	return z ^ (z >> 31);
}

/** Returns a uniform random integer in [0, n). `n` must be positive. */
static inline uint64_t rp_rand_below(struct rp_rand *r, uint64_t n)
{
	return (uint64_t)(((__uint128_t)rp_rand_u64(r) * n) >> 64);
}

/** Returns a uniform random number in [0, 1). */
static inline double rp_rand_unit(struct rp_rand *r)
{
	return (double)(rp_rand_u64(r) >> 11) * 0x1.0p-53;
}
