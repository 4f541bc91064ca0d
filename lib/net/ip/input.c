/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Ethernet input: the entry point for received frames. A fast path handles untagged IPv4 TCP
 * segments. The slow path unshares the mbufs, filters by MAC address and VLAN, and dispatches to
 * IPv4, IPv6 or ARP.
 */

#include <errno.h>
#include <stdlib.h>

#include <base/util/assert.h>
#include <net/ip/net_priv.h>

/* Frames to prefetch ahead of the frame being processed. */
#define NET_PREFETCH 4

/*
 * Clones a chain if any of its mbufs is shared, so that the stack may change the metadata. A device
 * that passes pointers, such as net_ring, delivers mbufs that the sender still references. Returns
 * NULL and frees m if the pool is empty.
 */
static struct rte_mbuf *net_unshare(struct rp_net *net, struct rte_mbuf *m)
{
	struct rte_mbuf *copy;
	const struct rte_mbuf *s = m;

	while (s && rte_mbuf_refcnt_read(s) == 1)
		s = s->next;
	if (!s)
		return m;
	copy = rte_pktmbuf_clone(m, net->payload_pool);
	if (copy)
		net->counters->rx_cloned++;
	else
		net->counters->drop_nomem_rx++;
	rte_pktmbuf_free(m);
	return copy;
}

/*
 * Removes the VLAN tag, unless the device or the kernel has already stripped it. Returns false if
 * the frame belongs to another VLAN. A priority tag (VLAN 0) counts as untagged.
 */
static bool net_untag(const struct rp_net *net, struct rte_mbuf **m, struct net_eth *eth)
{
	uint16_t tag[2], vlan = 0;

	if ((*m)->ol_flags & RTE_MBUF_F_RX_VLAN_STRIPPED) {
		vlan = (*m)->vlan_tci & 0xfff;
	} else if (eth->type == RTE_BE16(NET_ETHERTYPE_VLAN)) {
		if ((*m)->pkt_len < NET_ETH_BYTES + NET_TAG_BYTES)
			return false;
		rp_mbuf_copy_out(*m, NET_ETH_BYTES, tag, sizeof(tag));
		vlan = rte_be_to_cpu_16(tag[0]) & 0xfff;
		eth->type = tag[1];
		/* This overlaps the old header, but later code reads only the copy in *eth. */
		*m = net_chop(*m, NET_TAG_BYTES);
	}
	return vlan == net->iface.vlan;
}

/*
 * Returns false for the MAC address of an IPv6 multicast group that the interface has not joined.
 */
static bool net_group_mac(const struct rp_net *net, const uint8_t mac[6])
{
	static const uint8_t prefix[2] = {0x33, 0x33}, all[4] = {0, 0, 0, 1};

	if (memcmp(mac, prefix, 2))
		return true; /* not an IPv6 multicast address */
	if (net->addr_count > net->addr4_count && !memcmp(mac + 2, all, 4))
		return true;
	for (uint32_t i = net->addr4_count; i < net->addr_count; i++)
		if (mac[2] == 0xff && !memcmp(mac + 3, &net->addrs[i].ip.b[13], 3))
			return true;
	return false;
}

/* Filters a frame by destination and VLAN, and dispatches it by EtherType. Consumes m. */
static bool net_rx_dispatch(
	struct rp_net *net, struct rte_mbuf *m, struct rp_net_packet *out, uint64_t now_ns)
{
	struct rp_net_counters *c = net->counters;
	struct net_eth eth = *rte_pktmbuf_mtod(m, const struct net_eth *);

	if (memcmp(eth.dst, net->iface.mac, 6) && !(eth.dst[0] & 1)) {
		c->drop_not_for_us++;
	} else if (!net_untag(net, &m, &eth)) {
		c->drop_vlan++;
	} else if (!net_group_mac(net, eth.dst)) {
		c->drop_multicast++;
	} else if (eth.type == RTE_BE16(NET_ETHERTYPE_IP4) && net->addr4_count > 0) {
		return ip_input(net, m, out, now_ns);
	} else if (eth.type == RTE_BE16(NET_ETHERTYPE_IP6) && net->addr_count > net->addr4_count) {
		return ip6_input(net, m, eth.src, out, now_ns);
	} else if (eth.type == RTE_BE16(NET_ETHERTYPE_ARP) && net->addr4_count > 0) {
		arp_input(net, m, now_ns);
		return false;
	} else {
		c->drop_ethertype++;
	}
	rte_pktmbuf_free(m);
	return false;
}

/* Tries the fast path: untagged IPv4 for the interface's MAC address in a single unshared mbuf. */
static inline bool net_rx_fast(struct rp_net *net, struct rte_mbuf *m, struct rp_net_packet *out)
{
	const struct net_eth *eth = rte_pktmbuf_mtod(m, const struct net_eth *);

	if (unlikely(m->next || rte_mbuf_refcnt_read(m) != 1 || m->data_len < NET_FAST_BYTES ||
		     m->ol_flags & RTE_MBUF_F_RX_VLAN_STRIPPED || !net->fast4 ||
		     eth->type != RTE_BE16(NET_ETHERTYPE_IP4) ||
		     net_load32(eth->dst) != net_load32(net->iface.mac) ||
		     net_load32(eth->dst + 2) != net_load32(net->iface.mac + 2)))
		return false;
	return ip_input_fast(net, m, out);
}

/* Handles a frame that missed the fast path, including chained, shared and short frames. */
static bool net_rx_slow(
	struct rp_net *net, struct rte_mbuf *m, struct rp_net_packet *out, uint64_t now_ns)
{
	if (m->next || rte_mbuf_refcnt_read(m) != 1) {
		m = net_unshare(net, m);
		if (!m)
			return false;
		if (net_rx_fast(net, m, out))
			return true;
	}
	if (m->pkt_len < NET_ETH_BYTES) {
		net->counters->drop_short++;
		rte_pktmbuf_free(m);
		return false;
	}
	m = net_pull(net, m, NET_ETH_BYTES);
	return m && net_rx_dispatch(net, m, out, now_ns);
}

static inline bool net_rx_frame(
	struct rp_net *net, struct rte_mbuf *m, struct rp_net_packet *out, uint64_t now_ns)
{
	net->counters->rx_bytes += m->pkt_len;
	return likely(net_rx_fast(net, m, out)) || net_rx_slow(net, m, out, now_ns);
}

static unsigned net_rx_burst(struct rp_net *net, struct rte_mbuf **frames, unsigned n,
	struct rp_net_packet *out, uint64_t now_ns)
{
	unsigned k = 0;

	RP_ASSERT(n <= RP_NET_BURST);
	for (unsigned i = 0; i < n && i < NET_PREFETCH; i++)
		__builtin_prefetch(rte_pktmbuf_mtod(frames[i], void *));
	for (unsigned i = 0; i < n; i++) {
		if (i + NET_PREFETCH < n)
			__builtin_prefetch(rte_pktmbuf_mtod(frames[i + NET_PREFETCH], void *));
		k += net_rx_frame(net, frames[i], &out[k], now_ns);
	}
	return k;
}

unsigned rp_net_rx(struct rp_net *net, struct rte_mbuf **frames, unsigned n,
	struct rp_net_packet *out, uint64_t now_ns)
{
	net->counters->rx_packets += n;
	if (likely(n == 1))
		return net_rx_frame(net, frames[0], out, now_ns);
	return net_rx_burst(net, frames, n, out, now_ns);
}

bool rp_net_rx_redirected(struct rp_net *net, struct rte_mbuf *m, struct rp_net_packet *out)
{
	const struct net_ip4 *ip4 = rte_pktmbuf_mtod(m, const struct net_ip4 *);
	const struct net_ip6 *ip6 = (const struct net_ip6 *)ip4;
	union rp_ip dst;
	int local;

	*out = (struct rp_net_packet){.kind = RP_NET_TCP, .m = m, .redirected = true};
	if (ip4->version_ihl >> 4 == 4) {
		out->remote = rp_ip_from4(ip4->src);
		dst = rp_ip_from4(ip4->dst);
		out->ecn = ip4->tos & RP_NET_ECN_CE;
	} else {
		out->remote = net_ip_from_bytes(ip6->src);
		dst = net_ip_from_bytes(ip6->dst);
		out->ecn =
			(uint8_t)(rte_be_to_cpu_32(ip6->version_class_label) >> 20 & RP_NET_ECN_CE);
	}
	local = net_addr_find(net, &dst);
	if (local < 0) {
		net->counters->drop_not_for_us++;
		rte_pktmbuf_free(m);
		return false;
	}
	out->local = (uint32_t)local;
	out->l4_offset = m->l3_len;
	out->l4_length = (uint16_t)(m->pkt_len - out->l4_offset);
	m->l3_len = 0;
	return true;
}
