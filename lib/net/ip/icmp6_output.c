/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Builds and sends the ICMPv6 frames of neighbour discovery and MLD. These frames go directly to a
 * MAC address and bypass the neighbour cache.
 */

#include <net/ip/net_priv.h>

struct rte_mbuf *icmp6_new(struct rp_net *net, const union rp_ip *src, const union rp_ip *dst,
	uint16_t length, uint8_t **message)
{
	const uint16_t headers = NET_ETH_BYTES + NET_IP6_BYTES;
	struct rte_mbuf *m = net_alloc_control(net, (uint16_t)(headers + length));
	struct ip6_meta meta = {.next_header = NET_PROTO_ICMP6, .hop_limit = ND_HOP_LIMIT};

	if (!m)
		return NULL;
	ip6_fill(rte_pktmbuf_mtod_offset(m, struct net_ip6 *, NET_ETH_BYTES), &meta, src, dst,
		length);
	*message = rte_pktmbuf_mtod_offset(m, uint8_t *, headers);
	memset(*message, 0, length);
	return m;
}

void icmp6_send(struct rp_net *net, struct rte_mbuf *m, const uint8_t *mac)
{
	struct net_eth *eth = rte_pktmbuf_mtod(m, struct net_eth *);
	struct net_ip6 *ip = (struct net_ip6 *)(eth + 1);
	/* An MLD report has an 8-byte hop-by-hop header in front of the message. */
	uint16_t extension = ip->next_header == NET_PROTO_ICMP6 ? 0 : 8;
	struct net_icmp *icmp = (struct net_icmp *)((uint8_t *)(ip + 1) + extension);
	uint16_t length = (uint16_t)(rte_be_to_cpu_16(ip->payload_length) - extension);
	union rp_ip src = net_ip_from_bytes(ip->src), dst = net_ip_from_bytes(ip->dst);

	if (mac) {
		memcpy(eth->dst, mac, 6);
	} else { /* multicast MAC address, RFC 2464 section 7 */
		eth->dst[0] = eth->dst[1] = 0x33;
		memcpy(eth->dst + 2, &ip->dst[12], 4);
	}
	memcpy(eth->src, net->iface.mac, 6);
	eth->type = RTE_BE16(NET_ETHERTYPE_IP6);
	icmp->checksum = (uint16_t)~rp_csum_fold(
		ip6_pseudo(&src, &dst, NET_PROTO_ICMP6, length) + rp_csum_bytes(icmp, length));
	net_tx_control(net, m);
}
