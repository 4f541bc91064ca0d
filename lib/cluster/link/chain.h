/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Operations on a byte stream that is stored as an mbuf chain. The receive path splits the stream
 * into frames, and the send path joins frames into batches. Small pieces are copied, and large
 * pieces are moved or referenced. The functions have no state and run on the thread that owns the
 * mbufs.
 */

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct rte_mbuf;
struct rte_mempool;

/**
 * Discards the first `n` bytes of a chain, and frees the segments that become empty.
 *
 * @param chain A chain of at least `n` bytes. Updated to the remainder, or to NULL if nothing
 *   remains.
 */
void rp_chain_skip(struct rte_mbuf **chain, uint32_t n);

/**
 * Splits the first `n` bytes off a chain.
 *
 * @param pool The pool for the mbufs that copy or reference part of a segment.
 * @param chain A chain of at least `n` bytes. Updated to the remainder, or to NULL if nothing
 *   remains.
 * @param contiguous The number of leading bytes that must lie in the result's first segment.
 * @return A chain that the caller owns, or NULL if the pool is empty. On failure, `*chain` still
 *   holds all its bytes.
 */
struct rte_mbuf *rp_chain_cut(
	struct rte_mempool *pool, struct rte_mbuf **chain, uint32_t n, uint32_t contiguous);

/** A chain under construction, with its first and last segment. A zeroed struct is empty. */
struct rp_chain_batch {
	struct rte_mbuf *first, *last;
};

/**
 * Appends a frame to a batch, and takes ownership of the frame. A small frame is copied into the
 * last segment if that segment is unshared and has space.
 */
void rp_chain_join(struct rp_chain_batch *batch, struct rte_mbuf *frame);
