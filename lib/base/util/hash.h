/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The keyed hash for hash tables whose keys a client chooses. With an unkeyed hash, a client can
 * compute names that share a chain, and so make every lookup in that chain slow.
 *
 * The hash is SipHash-1-3. A sans-I/O module receives its key in its configuration, so that a
 * simulation can be replayed. The key must not come from a seed of rp_rand, whose output reveals
 * the seed. Any thread may call these functions.
 */

#include <stddef.h>
#include <stdint.h>

/** A secret key. Tests may leave a key zeroed. */
struct rp_hash_key {
	uint64_t words[2];
};

/** Returns a new key from the kernel's random number generator. Aborts if the kernel has none. */
struct rp_hash_key rp_hash_key_random(void);

/**
 * Hashes a further field of a composite value. The boundaries of the fields affect the result.
 *
 * @param earlier The hash of the earlier fields, or any number that belongs to the value.
 */
__attribute__((pure)) uint64_t rp_hash_more(
	const struct rp_hash_key *key, uint64_t earlier, const void *data, size_t length);

/** Hashes `length` bytes. */
static inline uint64_t rp_hash(const struct rp_hash_key *key, const void *data, size_t length)
{
	return rp_hash_more(key, 0, data, length);
}

/** Hashes a number. */
__attribute__((pure)) uint64_t rp_hash_u64(const struct rp_hash_key *key, uint64_t number);
