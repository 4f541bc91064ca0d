/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Frame buffers and the transmit queue: allocating control frames, reshaping mbuf chains, and
 * queuing frames for the port. Every protocol in this folder builds on these functions.
 */

#include <errno.h>
#include <stdlib.h>

#include <base/util/assert.h>
#include <net/ip/net_priv.h>

const struct rp_net_counters *rp_net_counters(const struct rp_net *net)
{
	return net->counters;
}

bool net_tx_control(struct rp_net *net, struct rte_mbuf *m)
{
	struct net_eth eth = *rte_pktmbuf_mtod(m, const struct net_eth *);

	net_reserve_tag(net, m);
	net_link_header(net, m, &eth);
	return net_tx_push(net, m, true);
}

unsigned rp_net_tx(struct rp_net *net, struct rte_mbuf **out, unsigned max)
{
	unsigned n = RP_MIN(max, net->front.tail - net->front.head);

	for (unsigned i = 0; i < n; i++)
		out[i] = net->front.frames[net->front.head++ & net->front.mask];
	return n;
}

struct rte_mbuf *net_alloc_control(struct rp_net *net, uint16_t length)
{
	struct rte_mbuf *m = rte_pktmbuf_alloc(net->control_pool);

	if (!m || !rte_pktmbuf_append(m, length)) {
		net->counters->drop_nomem_tx++;
		rte_pktmbuf_free(m);
		return NULL;
	}
	return m;
}

struct rte_mbuf *net_chop(struct rte_mbuf *m, uint32_t length)
{
	uint32_t pkt_len = m->pkt_len - length;
	uint16_t nb_segs = m->nb_segs;

	while (m && m->data_len <= length) {
		struct rte_mbuf *next = m->next;

		length -= m->data_len;
		m->next = NULL;
		m->nb_segs = 1;
		rte_pktmbuf_free_seg(m);
		nb_segs--;
		m = next;
	}
	if (!m)
		return NULL;
	m->data_off = (uint16_t)(m->data_off + length);
	m->data_len = (uint16_t)(m->data_len - length);
	m->pkt_len = pkt_len;
	m->nb_segs = nb_segs;
	return m;
}

struct rte_mbuf *net_pull_chain(struct rp_net *net, struct rte_mbuf *m, uint32_t length)
{
	struct rte_mbuf *head, *rest;
	uint64_t flags = m->ol_flags;
	uint32_t pkt_len = m->pkt_len;

	RP_ASSERT(length <= m->pkt_len);
	head = rte_pktmbuf_alloc(net->control_pool);
	if (!head || rte_pktmbuf_tailroom(head) < length) {
		net->counters->drop_nomem_rx++;
		rte_pktmbuf_free(head);
		rte_pktmbuf_free(m);
		return NULL;
	}
	rp_mbuf_copy_out(m, 0, rte_pktmbuf_mtod(head, void *), length);
	head->data_len = (uint16_t)length;
	rest = net_chop(m, length);
	head->ol_flags = flags & (RTE_MBUF_F_RX_IP_CKSUM_MASK | RTE_MBUF_F_RX_L4_CKSUM_MASK);
	head->next = rest;
	head->nb_segs = (uint16_t)(1 + (rest ? rest->nb_segs : 0));
	head->pkt_len = pkt_len;
	return head;
}

void net_trim_to(struct rte_mbuf *m, uint32_t length)
{
	struct rte_mbuf *s = m;
	uint32_t left = length;
	uint16_t segs = 1;

	if (m->pkt_len == length)
		return;
	while (s->data_len < left) {
		left -= s->data_len;
		s = s->next;
		segs++;
	}
	s->data_len = (uint16_t)left;
	if (s->next) {
		rte_pktmbuf_free(s->next);
		s->next = NULL;
	}
	m->nb_segs = segs;
	m->pkt_len = length;
}
