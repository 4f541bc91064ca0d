/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The checksum of --sum, which makes a measurement include the reading of every byte.
 *
 * The checksum adds the little-endian 8-byte words of a stream, and multiplies the total after each
 * KiB, so that the order of segments matters. The result does not depend on how the stream is
 * split. The checksum of a single word is that word.
 */

#include <stdint.h>

struct rte_mbuf;

/** The checksum of a stream so far. All fields start at 0. */
struct perf_sum {
	uint64_t total;
	uint64_t bytes;
};

/** Adds bytes to the stream. */
void perf_sum_add_bytes(struct perf_sum *sum, const uint8_t *p, uint32_t length);

/** Adds the bytes of a chain to the stream, except for the first `skip_bytes` of its first mbuf. */
void perf_sum_add(struct perf_sum *sum, const struct rte_mbuf *chain, uint32_t skip_bytes);
