/* SPDX-License-Identifier: Apache-2.0 */

/* The keyed hash for hash tables. See hash.h. */

#include <errno.h>
#include <sys/random.h>

#include <base/util/assert.h>
#include <base/util/hash.h>
#include <base/util/siphash.h>

struct rp_hash_key rp_hash_key_random(void)
{
	struct rp_hash_key key;

	while (getrandom(&key, sizeof(key), 0) != (ssize_t)sizeof(key))
		RP_ASSERT(errno == EINTR);
	return key;
}

uint64_t rp_hash_more(
	const struct rp_hash_key *key, uint64_t earlier, const void *data, size_t length)
{
	const uint64_t words[2] = {key->words[0] ^ earlier, key->words[1]};

	return rp_siphash((const uint8_t *)words, data, length, 1, 3);
}

uint64_t rp_hash_u64(const struct rp_hash_key *key, uint64_t number)
{
	return rp_siphash((const uint8_t *)key->words, &number, sizeof(number), 1, 3);
}
