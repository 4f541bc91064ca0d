/* SPDX-License-Identifier: Apache-2.0 */

/*
 * A mutator for libFuzzer that now and then makes an input long.
 *
 * libFuzzer keeps an input only if the input reaches new code. A line of 5,000 bytes usually
 * reaches nothing that one of 200 has not, so the inputs would never grow to the limit of a line,
 * of a list or of a nesting. This mutator jumps there, by repeating a part of the input.
 */

#include <stdint.h>
#include <string.h>

#include <base/util/rand.h>
#include <base/util/units.h>

/* One mutation in this many grows the input. A long input is slow, so the others stay the rule. */
#define GROWTH_PERIOD 128

size_t LLVMFuzzerMutate(uint8_t *data, size_t size, size_t size_max);
size_t LLVMFuzzerCustomMutator(uint8_t *data, size_t size, size_t size_max, unsigned seed);

/* Returns a number from 1 to `most`, for which each order of magnitude is equally likely. */
static size_t draw_size(struct rp_rand *rand, size_t most)
{
	unsigned bits = 1 + rp_rand_u64(rand) % (64 - (unsigned)__builtin_clzll(most));

	return 1 + rp_rand_u64(rand) % RP_MIN((size_t)1 << bits, most);
}

/* Repeats a part of an input in its place, and returns the new size. */
static size_t grow(struct rp_rand *rand, uint8_t *data, size_t size, size_t size_max)
{
	size_t part_at = rp_rand_u64(rand) % size;
	size_t part_bytes = draw_size(rand, size - part_at);
	size_t rest_at = part_at + part_bytes;
	size_t added_bytes = draw_size(rand, size_max - size);

	added_bytes -= added_bytes % part_bytes;
	memmove(data + rest_at + added_bytes, data + rest_at, size - rest_at);
	for (size_t at = rest_at; at < rest_at + added_bytes; at += part_bytes)
		memcpy(data + at, data + part_at, part_bytes);
	return size + added_bytes;
}

size_t LLVMFuzzerCustomMutator(uint8_t *data, size_t size, size_t size_max, unsigned seed)
{
	struct rp_rand rand;

	if (seed % GROWTH_PERIOD != 0 || size == 0 || size >= size_max)
		return LLVMFuzzerMutate(data, size, size_max);
	rand = (struct rp_rand){seed};
	return grow(&rand, data, size, size_max);
}
