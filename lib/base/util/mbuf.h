/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Helpers for chains of DPDK mbufs. This is the only header in lib/base that includes DPDK. As in
 * DPDK, the first segment of a chain carries `pkt_len` and `nb_segs`. The calling thread must own
 * the chains that it passes.
 */

#include <errno.h>
#include <stdint.h>
#include <string.h>

#include <rte_mbuf.h>

#include <base/util/units.h>

/**
 * Appends chain `b` to chain `*a`, which takes ownership of `b`. `*a` may be NULL. Unlike
 * rte_pktmbuf_chain(), this function does not limit the number of segments.
 */
static inline void rp_mbuf_append(struct rte_mbuf **a, struct rte_mbuf *b)
{
	if (!*a) {
		*a = b;
		return;
	}
	rte_pktmbuf_lastseg(*a)->next = b;
	(*a)->nb_segs = (uint16_t)((*a)->nb_segs + b->nb_segs);
	(*a)->pkt_len += b->pkt_len;
}

/**
 * Returns whether `m` is a single, direct, unshared mbuf, which can return straight to its pool.
 */
static inline bool rp_mbuf_is_plain(const struct rte_mbuf *m)
{
	return likely(m && !m->next && RTE_MBUF_DIRECT(m) && rte_mbuf_refcnt_read(m) == 1 &&
		      m->nb_segs == 1);
}

/**
 * Frees a chain like rte_pktmbuf_free(), with a fast path for a single unshared mbuf. `m` may be
 * NULL.
 */
static inline void rp_mbuf_free(struct rte_mbuf *m)
{
	if (rp_mbuf_is_plain(m))
		rte_mbuf_raw_free(m);
	else
		rte_pktmbuf_free(m);
}

/**
 * Copies `length` bytes into a new chain from `pool`. Each segment keeps the pool's default
 * headroom.
 * @return The chain, which the caller owns, or NULL if the pool is exhausted.
 */
static inline struct rte_mbuf *rp_mbuf_from(
	struct rte_mempool *pool, const void *data, size_t length)
{
	const uint8_t *p = data;
	struct rte_mbuf *first = rte_pktmbuf_alloc(pool), *last = first;

	if (!first)
		return NULL;
	for (;;) {
		size_t n = RP_MIN(length, (size_t)rte_pktmbuf_tailroom(last));

		if (n > 0)
			memcpy(rte_pktmbuf_mtod_offset(last, uint8_t *, last->data_len), p, n);
		last->data_len = (uint16_t)(last->data_len + n);
		first->pkt_len += (uint32_t)n;
		p += n;
		length -= n;
		if (length == 0)
			return first;
		last->next = rte_pktmbuf_alloc(pool);
		if (!last->next) {
			rte_pktmbuf_free(first);
			return NULL;
		}
		last = last->next;
		first->nb_segs++;
	}
}

/**
 * Copies up to `length` bytes, starting at byte `offset` of the chain, to `out`. Returns the number
 * of bytes copied.
 */
static inline size_t rp_mbuf_copy_out(
	const struct rte_mbuf *m, size_t offset, void *out, size_t length)
{
	uint8_t *p = out;
	size_t done = 0;

	for (; m && length > 0; m = m->next) {
		size_t n;

		if (offset >= m->data_len) {
			offset -= m->data_len;
			continue;
		}
		n = RP_MIN(length, (size_t)m->data_len - offset);
		memcpy(p + done, rte_pktmbuf_mtod_offset(m, const uint8_t *, offset), n);
		offset = 0;
		done += n;
		length -= n;
	}
	return done;
}
