/* SPDX-License-Identifier: Apache-2.0 */

/* The checksum of --sum. See sum.h. */

#include <string.h>

#include <rte_mbuf.h>

#include <base/util/units.h>

#include "sum.h"

_Static_assert(__BYTE_ORDER__ == __ORDER_LITTLE_ENDIAN__, "words are read without byte swapping");

#define WORD_BYTES 8u
#define BLOCK_BYTES 1024u
/** An odd factor, so that the multiplication loses no information. */
#define BLOCK_FACTOR 0x9e3779b97f4a7c15ull

/* Returns the sum of `words` words at any alignment. */
static uint64_t sum_words(const uint8_t *p, uint32_t words)
{
	typedef uint64_t lanes __attribute__((vector_size(16), aligned(1), may_alias));
	lanes a = {0}, b = {0}, c = {0}, d = {0};
	uint64_t total = 0, word;

	for (; words >= 8; words -= 8, p += 64) {
		a += *(const lanes *)p;
		b += *(const lanes *)(p + 16);
		c += *(const lanes *)(p + 32);
		d += *(const lanes *)(p + 48);
	}
	a += b + c + d;
	for (; words > 0; words--, p += WORD_BYTES) {
		memcpy(&word, p, sizeof(word));
		total += word;
	}
	return total + a[0] + a[1];
}

void perf_sum_add_bytes(struct perf_sum *sum, const uint8_t *p, uint32_t length)
{
	while (length > 0) {
		uint32_t in_word = sum->bytes % WORD_BYTES;
		uint32_t left_in_block = BLOCK_BYTES - sum->bytes % BLOCK_BYTES;
		uint32_t words = RP_MIN(length, left_in_block) / WORD_BYTES;
		uint32_t taken;

		if (in_word == 0 && words > 0) {
			sum->total += sum_words(p, words);
			taken = words * WORD_BYTES;
		} else {
			/* The word is split between two pieces of the stream. */
			sum->total += (uint64_t)*p << (8 * in_word);
			taken = 1;
		}
		if (taken == left_in_block)
			sum->total *= BLOCK_FACTOR;
		sum->bytes += taken;
		p += taken;
		length -= taken;
	}
}

void perf_sum_add(struct perf_sum *sum, const struct rte_mbuf *chain, uint32_t skip_bytes)
{
	for (const struct rte_mbuf *m = chain; m; m = m->next) {
		uint32_t offset = m == chain ? RP_MIN(skip_bytes, (uint32_t)m->data_len) : 0;

		perf_sum_add_bytes(sum, rte_pktmbuf_mtod_offset(m, const uint8_t *, offset),
			m->data_len - offset);
	}
}
