/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The send queue. Data is cut into segments of at most the MSS when it is queued. Small writes are
 * copied into the last unsent segment, and large mbufs are referenced without copying. Segments
 * stay in the queue until they are acknowledged. With TSO, a large mbuf is cut into large segments
 * instead, so that the work for each segment on the wire is left to the device.
 */

#include <errno.h>

#include <net/tcp/hot_priv.h>

/* Pieces up to this size are copied into the tailroom of the previous mbuf. */
#define SENDQ_COPY_MAX 512
/*
 * From this many MSS-sized mbufs on, leaving a short segment is cheaper than re-slicing them all.
 */
#define SENDQ_WHOLE_MIN 5
/* The most segments that sendq_push_slices() makes in one call. */
#define SENDQ_SLICES_MAX 16u

/* Allocates an unlinked segment record, or returns NULL. */
static inline struct tseg *tseg_new(struct rp_tcp_stack *s)
{
	struct rp_list *l = s->tseg_free.next;
	struct tseg *t = tseg_of_link(l);

	if (l == &s->tseg_free)
		return NULL;
	s->tseg_count++;
	rp_list_remove(l);
	*t = (struct tseg){0};
	rp_list_init(&t->xmit);
	return t;
}

static void tseg_free(struct rp_tcp_stack *s, struct tseg *t)
{
	if (t->flags & TSEG_OWNED) {
		t->flags = 0; /* the embedded SYN or FIN segment has no payload */
		return;
	}
	rp_mbuf_free(t->payload);
	s->tseg_count--;
	rp_list_push_front(&s->tseg_free, &t->link);
}

static bool tseg_partial(const struct tseg *t)
{
	return t->offset != 0 || t->length != t->payload->pkt_len;
}

/* Returns the last segment if more data may be added to it, or NULL. */
static struct tseg *sendq_open_tail(const struct tcp_conn *c)
{
	struct tseg *t;

	if (rp_list_empty(&c->segs))
		return NULL;
	t = tseg_of_link(c->segs.prev);
	if (t->flags & (TSEG_SENT | TSEG_FIN | TSEG_SYN | TSEG_SUM) || t->length >= c->mss ||
		tseg_partial(t))
		return NULL;
	return t;
}

uint32_t tcp_sendq_segment_space(const struct tcp_conn *c)
{
	const struct tseg *t = c->next_unsent ? sendq_open_tail(c) : NULL;

	return t ? c->mss - t->length : c->mss;
}

static inline void sendq_count_mbufs(struct tcp_conn *c, uint32_t mbufs)
{
	if (c->is_guest)
		tcp_guest_queued(c, mbufs);
}

static RP_INLINE struct tseg *sendq_new_tail(struct tcp_conn *c)
{
	struct tseg *t = tseg_new(tcp_stack_of(c));

	RP_ASSERT(t); /* the caller checked that enough records are free */
	t->seq = c->queue_end;
	rp_list_push_back(&c->segs, &t->link);
	if (likely(!c->next_unsent))
		c->next_unsent = t;
	return t;
}

static void sendq_grow(struct tcp_conn *c, struct tseg *t, uint32_t bytes)
{
	t->length += bytes;
	c->queue_end += bytes;
}

/* Sums a full segment now, while the data is still in the CPU cache. */
static void sendq_sum_full(struct tcp_conn *c, struct tseg *t)
{
	const struct rp_tcp_stack *s = tcp_stack_of(c);

	/* With TSO the port computes the checksums. */
	if (!s->net_config.iface.tx_tso)
		tcp_tseg_sum(s, t);
}

/* Prefetches the two cache lines of headroom where the headers may be written. */
static inline void sendq_fetch_headroom(const struct rte_mbuf *m)
{
	const uint8_t *data = rte_pktmbuf_mtod(m, const uint8_t *);

	tcp_prefetch_write(data - 1);
	tcp_prefetch_write(data - TCP_OUT_HEADERS - TCP_TS_BYTES);
}

static void sendq_link(struct tcp_conn *c, struct tseg *t, struct rte_mbuf *m)
{
	uint32_t charge = tcp_guest_charge(c, t);

	if (!t->payload && m->data_len > TCP_COPY_MAX)
		sendq_fetch_headroom(m);
	sendq_grow(c, t, m->data_len);
	rp_mbuf_append(&t->payload, m);
	sendq_count_mbufs(c, tcp_guest_charge(c, t) - charge);
	if (t->length >= c->mss)
		sendq_sum_full(c, t);
}

/*
 * Copies `want` bytes from the front of m into the segment's last mbuf. Returns `want`, or 0 if
 * copying is not possible.
 */
static uint32_t sendq_copy(
	struct tcp_conn *c, struct tseg *t, const struct rte_mbuf *m, uint32_t want)
{
	struct rte_mbuf *last;

	if (want > SENDQ_COPY_MAX || !t->payload)
		return 0;
	last = rte_pktmbuf_lastseg(t->payload);
	if (!RTE_MBUF_DIRECT(last) || rte_mbuf_refcnt_read(last) != 1 ||
		rte_pktmbuf_tailroom(last) < want)
		return 0;
	memcpy(rte_pktmbuf_mtod_offset(last, uint8_t *, last->data_len),
		rte_pktmbuf_mtod(m, const uint8_t *), want);
	last->data_len = (uint16_t)(last->data_len + want);
	t->payload->pkt_len += want;
	sendq_grow(c, t, want);
	if (t->length >= c->mss)
		sendq_sum_full(c, t);
	return want;
}

/* Returns true if the chain has enough MSS-sized mbufs to queue each as its own segment. */
static bool sendq_whole(const struct tcp_conn *c, const struct rte_mbuf *chain)
{
	unsigned whole = 0;

	if (chain->pkt_len < SENDQ_WHOLE_MIN * (uint32_t)c->mss)
		return false;
	for (; chain && whole < SENDQ_WHOLE_MIN; chain = chain->next)
		whole += chain->data_len == c->mss;
	return whole == SENDQ_WHOLE_MIN;
}

/* Queues an MSS-sized mbuf as a segment. */
static inline void sendq_push_full(struct tcp_conn *c, struct rte_mbuf *m, bool sums)
{
	struct tseg *t = sendq_new_tail(c);

	t->payload = m;
	sendq_count_mbufs(c, 1);
	sendq_grow(c, t, m->data_len);
	sendq_fetch_headroom(m);
	if (!sums)
		return;
	t->flags = TSEG_SUM;
	t->sum = rp_csum_bytes(rte_pktmbuf_mtod(m, const void *), m->data_len);
}

/*
 * Returns how many bytes of m a new segment takes. Splitting a large segment needs further records,
 * so large segments are made only while records are plentiful. A guest has paid for its records.
 */
static uint32_t sendq_new_bytes(const struct tcp_conn *c, const struct rte_mbuf *m)
{
	const struct rp_tcp_stack *s = tcp_stack_of(c);
	uint32_t bytes = RP_MIN((uint32_t)m->data_len, tcp_large_bytes_max(s));

	if (!s->net_config.iface.tx_tso || bytes < 2u * c->mss)
		return c->mss;
	if (!c->is_guest && s->tseg_count > s->config.segments_max / 2)
		return c->mss;
	return bytes - bytes % c->mss;
}

/*
 * Queues full segments from the front of an mbuf with an external buffer, and leaves at least one
 * byte in that mbuf. The slices take their references together, because each atomic update waits
 * for all earlier stores. Returns false, without a change, if mbufs ran out.
 */
static bool sendq_push_slices(struct tcp_conn *c, struct rte_mbuf *m)
{
	struct rte_mempool *pool = tcp_stack_of(c)->net_config.payload_pool;
	unsigned count = RP_MIN((m->data_len - 1u) / c->mss, SENDQ_SLICES_MAX);
	struct rte_mbuf *slices[SENDQ_SLICES_MAX];

	if (rte_pktmbuf_alloc_bulk(pool, slices, count) != 0)
		return false;
	rte_mbuf_ext_refcnt_update(m->shinfo, (int16_t)count);
	for (unsigned i = 0; i < count; i++) {
		struct tseg *t = sendq_new_tail(c);
		struct rte_mbuf *slice = slices[i];

		rte_pktmbuf_attach_extbuf(slice, m->buf_addr, m->buf_iova, m->buf_len, m->shinfo);
		slice->data_off = (uint16_t)(m->data_off + i * c->mss);
		slice->data_len = c->mss;
		slice->pkt_len = c->mss;
		t->payload = slice;
		sendq_grow(c, t, c->mss);
		sendq_sum_full(c, t);
	}
	sendq_count_mbufs(c, count);
	rte_pktmbuf_adj(m, (uint16_t)(count * c->mss));
	return true;
}

/* Returns true if m starts a new segment, and sendq_push_slices() can take a part of m. */
static bool sendq_needs_slices(const struct tcp_conn *c, const struct rte_mbuf *m)
{
	if (!RTE_MBUF_HAS_EXTBUF(m) || m->data_len <= c->mss)
		return false;
	return !sendq_open_tail(c) && sendq_new_bytes(c, m) == c->mss;
}

/* Queues a single mbuf, cutting it at segment boundaries. */
static void sendq_push_mbuf(struct tcp_conn *c, struct rte_mbuf *m)
{
	struct rp_tcp_stack *s = tcp_stack_of(c);

	for (;;) {
		struct rte_mbuf *front;
		struct tseg *t;
		uint32_t space, n;

		if (sendq_needs_slices(c, m)) {
			bool is_sliced = sendq_push_slices(c, m);

			if (is_sliced)
				continue;
		}
		t = sendq_open_tail(c);
		if (t && t->payload->nb_segs >= TCP_CHAIN_MAX && m->data_len > SENDQ_COPY_MAX)
			t = NULL;
		if (!t)
			t = sendq_new_tail(c);
		space = t->length > 0 ? c->mss - t->length : sendq_new_bytes(c, m);
		n = RP_MIN(space, (uint32_t)m->data_len);
		if (sendq_copy(c, t, m, n) == n) {
			if (n == m->data_len) {
				rte_pktmbuf_free_seg(m);
				return;
			}
			rte_pktmbuf_adj(m, (uint16_t)n);
			continue;
		}
		if (t->payload && t->payload->nb_segs >= TCP_CHAIN_MAX) {
			t = sendq_new_tail(c);
			space = c->mss;
		}
		if (m->data_len <= space) {
			sendq_link(c, t, m);
			return;
		}
		front = tcp_mbuf_slice(s->net_config.payload_pool, m, 0, space);
		if (!front) {
			/* Queue an oversized segment; the output path splits it later. */
			s->counters->alloc_failed++;
			sendq_link(c, t, m);
			return;
		}
		sendq_link(c, t, front);
		rte_pktmbuf_adj(m, (uint16_t)space);
	}
}

/*
 * Returns the chain if it is unshared, or else an indirect copy that can be relinked (NULL if mbufs
 * ran out).
 */
static struct rte_mbuf *sendq_unshare(struct rp_tcp_stack *s, struct rte_mbuf *chain)
{
	const struct rte_mbuf *m = chain;

	while (m && rte_mbuf_refcnt_read(m) == 1)
		m = m->next;
	return m ? tcp_mbuf_slice(s->net_config.payload_pool, chain, 0, chain->pkt_len) : chain;
}

/*
 * The fast path: queues a single unshared mbuf as a new segment. Returns false if m does not
 * qualify.
 */
static RP_INLINE bool sendq_push_plain(struct tcp_conn *c, struct rte_mbuf *m)
{
	const struct rp_tcp_stack *s = tcp_stack_of(c);
	struct tseg *t;

	if (unlikely(m->next || rte_mbuf_refcnt_read(m) != 1 || m->data_len == 0 ||
		     m->data_len > c->mss || s->config.segments_max - s->tseg_count < 4 ||
		     (unlikely(c->next_unsent) && sendq_open_tail(c))))
		return false;
	m->ol_flags &= RTE_MBUF_F_INDIRECT | RTE_MBUF_F_EXTERNAL;
	t = sendq_new_tail(c);
	t->payload = m;
	sendq_count_mbufs(c, 1);
	sendq_grow(c, t, m->data_len);
	if (t->length > TCP_COPY_MAX)
		sendq_fetch_headroom(m);
	if (unlikely(t->length == c->mss))
		sendq_sum_full(c, t);
	return true;
}

static int sendq_push_chain(struct tcp_conn *c, struct rte_mbuf *chain)
{
	struct rp_tcp_stack *s = tcp_stack_of(c);
	uint32_t need = 2 + chain->pkt_len / c->mss + chain->nb_segs;
	struct rte_mbuf *own;
	bool whole, sums = !s->net_config.iface.tx_tso && !s->net_config.iface.tx_csum_tcp;

	if (s->config.segments_max - s->tseg_count < need) {
		s->starved = true;
		return -EAGAIN;
	}
	own = sendq_unshare(s, chain);
	if (!own) {
		s->counters->alloc_failed++;
		return -ENOBUFS;
	}
	if (own != chain)
		rte_pktmbuf_free(chain);
	whole = sendq_whole(c, own);
	while (own) {
		struct rte_mbuf *next = own->next;

		own->next = NULL;
		own->nb_segs = 1;
		own->pkt_len = own->data_len;
		own->ol_flags &= RTE_MBUF_F_INDIRECT | RTE_MBUF_F_EXTERNAL;
		if (whole && own->data_len == c->mss)
			sendq_push_full(c, own, sums);
		else if (own->data_len > 0)
			sendq_push_mbuf(c, own);
		else
			rte_pktmbuf_free_seg(own);
		own = next;
	}
	return 0;
}

RP_INLINE int tcp_sendq_push(struct tcp_conn *c, struct rte_mbuf *chain)
{
	return sendq_push_plain(c, chain) ? 0 : sendq_push_chain(c, chain);
}

void tcp_sendq_flag(struct tcp_conn *c, uint8_t flag)
{
	struct tseg *t = NULL;

	if (flag == TSEG_FIN && !rp_list_empty(&c->segs)) {
		t = tseg_of_link(c->segs.prev);
		if (t->flags & (TSEG_SENT | TSEG_SYN))
			t = NULL;
	}
	if (!t) {
		if (c->fin_seg.flags & TSEG_OWNED) {
			/* The embedded segment still holds the SYN. */
			c->flags |= TCPF_FIN_PENDING;
			return;
		}
		t = &c->fin_seg;
		*t = (struct tseg){.flags = TSEG_OWNED, .seq = c->queue_end};
		rp_list_init(&t->xmit);
		rp_list_push_back(&c->segs, &t->link);
		if (likely(!c->next_unsent))
			c->next_unsent = t;
	}
	t->flags |= flag;
	c->queue_end++;
	c->flags &= ~TCPF_FIN_PENDING;
}

bool tcp_sendq_split(struct tcp_conn *c, struct tseg *t, uint32_t length)
{
	struct rp_tcp_stack *s = tcp_stack_of(c);
	uint32_t charge = tcp_guest_charge(c, t);
	struct tseg *rest = tseg_new(s);

	RP_ASSERT(length > 0 && length < t->length);
	if (!rest) {
		s->counters->alloc_failed++;
		return false;
	}
	rest->payload = t->payload;
	tcp_mbuf_ref(t->payload);
	rest->xmit_ns = t->xmit_ns;
	rest->seq = t->seq + length;
	rest->length = t->length - length;
	rest->offset = t->offset + length;
	rest->flags = t->flags & ~(TSEG_SUM | TSEG_OWNED);
	rest->retransmits = t->retransmits;
	t->length = length;
	t->flags &= ~(TSEG_SUM | TSEG_FIN);
	sendq_count_mbufs(c, tcp_guest_charge(c, t) + tcp_guest_charge(c, rest) - charge);
	rp_list_push_front(&t->link, &rest->link);
	if (!rp_list_empty(&t->xmit))
		rp_list_push_front(&t->xmit, &rest->xmit);
	if (rest->flags & TSEG_SACKED)
		c->sacked_count++;
	return true;
}

struct tseg *tcp_sendq_split_at(struct tcp_conn *c, struct tseg *t, uint32_t seq)
{
	uint32_t length = (seq - t->seq) / c->mss * c->mss;

	if (length == 0 || length >= t->length || !tcp_sendq_split(c, t, length))
		return t;
	return tseg_of_link(t->link.next);
}

/* Subtracts `bytes` from the total (SACKed, lost or in flight) that includes t. */
static void sendq_discount(struct tcp_conn *c, const struct tseg *t, uint32_t bytes)
{
	if (t->flags & TSEG_SACKED)
		c->sacked_bytes -= bytes;
	else if (t->flags & TSEG_LOST)
		c->lost_bytes -= bytes;
	else if (t->flags & TSEG_SENT)
		c->pipe -= bytes;
}

void tcp_sendq_drop(struct tcp_conn *c, struct tseg *t)
{
	sendq_discount(c, t, tseg_span(t));
	if (t->flags & TSEG_SACKED)
		c->sacked_count--;
	if (c->next_unsent == t)
		c->next_unsent = t->link.next == &c->segs ? NULL : tseg_of_link(t->link.next);
	if (c->sack_hint == t)
		c->sack_hint = NULL;
	rp_list_unlink(&t->link);
	rp_list_unlink(&t->xmit);
	if (c->is_guest && t->payload)
		tcp_guest_released(c, tcp_guest_charge(c, t));
	tseg_free(tcp_stack_of(c), t);
}

void tcp_sendq_trim(struct tcp_conn *c, struct tseg *t, uint32_t bytes)
{
	uint32_t charge = tcp_guest_charge(c, t);

	RP_ASSERT(bytes < tseg_span(t));
	sendq_discount(c, t, bytes);
	bytes = RP_MIN(bytes, t->length);
	t->seq += bytes;
	t->offset += bytes;
	t->length -= bytes;
	t->flags &= ~TSEG_SUM;
	if (tcp_guest_charge(c, t) < charge)
		tcp_guest_released(c, charge - tcp_guest_charge(c, t));
}

void tcp_sendq_free(struct tcp_conn *c)
{
	while (!rp_list_empty(&c->segs))
		tcp_sendq_drop(c, tseg_of_link(c->segs.next));
}
