/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Lets mbufs refer to the bytes of a struct rp_buffer, so that TCP sends those bytes without a
 * copy.
 *
 * An anchor holds one reference to the buffer for as long as any mbuf is attached, whether TCP or a
 * device has that mbuf. TCP's slices of an mbuf outlive that mbuf, so the anchor has memory of its
 * own. The thread that frees the last attached mbuf, which may be another shard, frees the anchor.
 */

#include <rte_mbuf.h>

#include <base/util/alloc.h>
#include <base/util/buffer.h>

struct rp_anchor {
	struct rte_mbuf_ext_shared_info info;
	struct rp_buffer *buffer;
	struct rte_mbuf *home; /**< The mbuf in whose data room the anchor lies, or NULL. */
};

static inline void anchor_free(void *address, void *opaque)
{
	struct rp_anchor *anchor = opaque;

	rp_buffer_put(anchor->buffer);
	if (anchor->home)
		rte_pktmbuf_free(anchor->home);
	else
		free(anchor);
}

/**
 * Makes an anchor for a buffer. The caller must attach at least one mbuf.
 *
 * @param home A new mbuf, which the anchor takes over, or NULL for an anchor on the heap.
 */
static inline struct rp_anchor *rp_anchor_new(struct rte_mbuf *home, struct rp_buffer *buffer)
{
	struct rp_anchor *anchor = home ? home->buf_addr : rp_malloc(sizeof(*anchor));

	anchor->buffer = rp_buffer_get(buffer);
	anchor->home = home;
	anchor->info.free_cb = anchor_free;
	anchor->info.fcb_opaque = anchor;
	rte_mbuf_ext_refcnt_set(&anchor->info, 0);
	return anchor;
}

/**
 * Makes the new mbuf `m` refer to a part of the anchor's buffer. All mbufs of an anchor must be
 * attached before the first one is sent or freed.
 *
 * @param bytes At most 65,535 bytes, which are contiguous for the device.
 * @param iova The device's address of the first byte; see rp_buffer_device_address().
 */
static inline void rp_anchor_attach(
	struct rp_anchor *anchor, struct rte_mbuf *m, struct rp_span bytes, rte_iova_t iova)
{
	uint16_t attached = rte_mbuf_ext_refcnt_read(&anchor->info);

	rte_mbuf_ext_refcnt_set(&anchor->info, (uint16_t)(attached + 1));
	rte_pktmbuf_attach_extbuf(
		m, (void *)(uintptr_t)bytes.data, iova, (uint16_t)bytes.length, &anchor->info);
	m->data_len = (uint16_t)bytes.length;
	m->pkt_len = m->data_len;
}
