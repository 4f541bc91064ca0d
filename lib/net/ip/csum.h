/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The Internet checksum (RFC 1071).
 *
 * A "sum" is the ones' complement sum of 16-bit words in memory order, without the final inversion.
 * An unfolded sum is 64 bits wide, and rp_csum_fold() reduces it to 16 bits. The sums of
 * consecutive parts can be added if every part except the last has an even length.
 *
 * The functions have no state, so any thread may call them.
 */

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

#include <rte_mbuf.h>

/** Adds a 64-bit word to an unfolded sum, with end-around carry (RFC 1071 section 2). */
static inline uint64_t rp_csum_add(uint64_t sum, uint64_t word)
{
	sum += word;
	return sum + (sum < word);
}

/** Folds a 64-bit sum to 16 bits. The result is not inverted. */
static inline uint16_t rp_csum_fold(uint64_t sum)
{
	uint32_t w = (uint32_t)sum, high = (uint32_t)(sum >> 32);

	w += high;
	w += w < high;
	/* The upper half of this expression is the sum of both halves, including the carry. */
	return (uint16_t)((w + (w << 16 | w >> 16)) >> 16);
}

/**
 * Returns the unfolded sum of a header that the caller has just written.
 *
 * @param length Size in bytes, a multiple of 4.
 */
static inline uint64_t rp_csum_header(const void *header, unsigned length)
{
	const uint8_t *p = header;
	uint64_t sum = 0;
	uint32_t w;

	for (; length > 0; p += 4, length -= 4) {
		memcpy(&w, p, sizeof(w));
		sum += w;
		/*
		 * Prevent vectorization. A wide load that spans several recent stores defeats store
		 * forwarding and stalls.
		 */
		__asm__("" : "+r"(sum));
	}
	return sum;
}

/** Returns the unfolded sum of a received 20-byte header, using wide loads. */
static inline uint64_t rp_csum_20(const void *header)
{
	const uint8_t *p = header;
	uint64_t a, b;
	uint32_t c;

	memcpy(&a, p, sizeof(a));
	memcpy(&b, p + 8, sizeof(b));
	memcpy(&c, p + 16, sizeof(c));
	return rp_csum_add(rp_csum_add(a, b), c);
}

/** The implementations of long sums. rp_csum_bytes() uses the last that the CPU supports. */
enum csum_method {
	CSUM_PLAIN,
	CSUM_BY_16,    /* SSE2, available on every x86-64 CPU */
	CSUM_BY_32,    /* AVX2 */
	CSUM_BY_MASKS, /* AVX-512 VNNI */
};

/**
 * Computes a sum with a chosen implementation, so that tests can compare the implementations.
 *
 * @param sum Receives the folded sum.
 * @return False if the CPU lacks the instructions or length exceeds 64 KiB.
 */
bool csum_by(enum csum_method method, const void *data, size_t length, uint16_t *sum);

/**
 * Returns the folded sum of a buffer. An odd last byte is padded with a zero.
 *
 * @param length Size in bytes; there is no upper limit.
 */
uint16_t rp_csum_bytes(const void *data, size_t length);

/* Adds 32 bytes to a sum. Assembly is used because compilers do not generate a carry chain. */
static inline uint64_t csum_32(uint64_t sum, const uint8_t *p)
{
#ifdef __x86_64__
	__asm__("addq (%1), %0\n\tadcq 8(%1), %0\n\tadcq 16(%1), %0\n\tadcq 24(%1), %0\n\tadcq $0, %0"
		: "+r"(sum)
		: "r"(p), "m"(*(const uint8_t(*)[32])p)
		: "cc");
	return sum;
#else
	uint64_t w[4];

	memcpy(w, p, sizeof(w));
	return rp_csum_add(rp_csum_add(rp_csum_add(rp_csum_add(sum, w[0]), w[1]), w[2]), w[3]);
#endif
}

/* Returns the unfolded sum of the first (length % 16) bytes at p, without a loop. */
static inline uint64_t csum_tail(const uint8_t *p, size_t length)
{
	uint64_t sum = 0, w;
	uint32_t h;
	uint16_t q;

	if (length & 8) {
		memcpy(&w, p, sizeof(w));
		sum = w;
		p += 8;
	}
	if (length & 4) {
		memcpy(&h, p, sizeof(h));
		sum = rp_csum_add(sum, h);
		p += 4;
	}
	if (length & 2) {
		memcpy(&q, p, sizeof(q));
		sum = rp_csum_add(sum, q);
		p += 2;
	}
	if (length & 1) {
		q = 0;
		memcpy(&q, p, 1);
		sum = rp_csum_add(sum, q);
	}
	return sum;
}

/**
 * Returns the unfolded sum of a short buffer, for which setting up vector registers would cost more
 * than the additions.
 */
static inline uint64_t rp_csum_few(const void *data, size_t length)
{
	const uint8_t *p = data, *end = p + (length & ~(size_t)31);
	uint64_t sum = 0, w[2];

	for (; p != end; p += 32)
		sum = csum_32(sum, p);
	if (length & 16) {
		memcpy(w, p, 16);
		sum = rp_csum_add(rp_csum_add(sum, w[0]), w[1]);
		p += 16;
	}
	return length & 15 ? rp_csum_add(sum, csum_tail(p, length & 15)) : sum;
}
/** Copies a short buffer from p to `to` and returns the unfolded sum of the bytes. */
static inline uint64_t rp_csum_copy(uint8_t *to, const uint8_t *p, size_t length)
{
	const size_t whole = length & ~(size_t)31;
	uint64_t sum = 0;

	for (size_t at = 0; at < whole; at += 32) {
		sum = csum_32(sum, p + at);
		memcpy(to + at, p + at, 32);
	}
	if (length == whole)
		return sum;
	memcpy(to + whole, p + whole, length % 32);
	return rp_csum_add(sum, rp_csum_few(p + whole, length % 32));
}
/** Buffers shorter than this many bytes are summed without vector instructions. */
#define RP_CSUM_FEW 128u

/**
 * Returns the folded sum of a byte range that spans several mbufs. This function is the slow path
 * of rp_csum_chain() and takes the same arguments.
 */
uint16_t csum_scattered(const struct rte_mbuf *m, size_t offset, size_t length);

/**
 * Returns the unfolded sum of `length` bytes at `offset` in an mbuf chain. The range is cut off at
 * the end of the chain.
 */
static inline uint64_t rp_csum_chain(const struct rte_mbuf *m, size_t offset, size_t length)
{
	const uint8_t *p = rte_pktmbuf_mtod_offset(m, const uint8_t *, offset);

	if (offset + length > m->data_len)
		return csum_scattered(m, offset, length);
	return length < RP_CSUM_FEW ? rp_csum_few(p, length) : rp_csum_bytes(p, length);
}
