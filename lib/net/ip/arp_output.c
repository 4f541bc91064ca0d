/* SPDX-License-Identifier: Apache-2.0 */

/* Builds and sends ARP requests, replies and announcements (RFC 826, RFC 5227). */

#include <net/ip/net_priv.h>

static const uint8_t arp_broadcast[6] = {0xff, 0xff, 0xff, 0xff, 0xff, 0xff};

static const uint8_t arp_zero_mac[6];

static void arp_send(struct rp_net *net, uint16_t operation, const uint8_t *eth_dst,
	const uint8_t *target_mac, const union rp_ip *sender_ip, uint32_t target_ip)
{
	struct rte_mbuf *m =
		net_alloc_control(net, (uint16_t)(NET_ETH_BYTES + sizeof(struct net_arp)));
	struct net_eth *eth;
	struct net_arp *arp;

	if (!m)
		return;
	eth = rte_pktmbuf_mtod(m, struct net_eth *);
	memcpy(eth->dst, eth_dst, 6);
	memcpy(eth->src, net->iface.mac, 6);
	eth->type = RTE_BE16(NET_ETHERTYPE_ARP);
	arp = (struct net_arp *)(eth + 1);
	*arp = (struct net_arp){
		.hardware = RTE_BE16(ARP_ETHERNET),
		.protocol = RTE_BE16(NET_ETHERTYPE_IP4),
		.hardware_length = 6,
		.protocol_length = 4,
		.operation = rte_cpu_to_be_16(operation),
	};
	memcpy(arp->sender_mac, net->iface.mac, 6);
	memcpy(arp->sender_ip, &sender_ip->b[12], 4);
	memcpy(arp->target_mac, target_mac, 6);
	memcpy(arp->target_ip, &target_ip, 4);
	net_tx_control(net, m);
}

void arp_request(struct rp_net *net, const union rp_ip *target, const uint8_t *mac)
{
	int source = rp_net_source(net, target);

	net->counters->arp_requests++;
	arp_send(net, ARP_REQUEST, mac ? mac : arp_broadcast, arp_zero_mac,
		&net->addrs[source < 0 ? 0 : source].ip, net_ip4_of(target));
}

void arp_announce(struct rp_net *net, const union rp_ip *ip)
{
	net->counters->arp_gratuitous++;
	arp_send(net, ARP_REQUEST, arp_broadcast, arp_zero_mac, ip, net_ip4_of(ip));
}

void arp_probe(struct rp_net *net, const union rp_ip *ip)
{
	static const union rp_ip nobody = RP_IP4(0, 0, 0, 0);

	net->counters->arp_probes++;
	arp_send(net, ARP_REQUEST, arp_broadcast, arp_zero_mac, &nobody, net_ip4_of(ip));
}

void arp_reply(
	struct rp_net *net, const union rp_ip *local, const union rp_ip *to, const uint8_t *mac)
{
	net->counters->arp_replies++;
	arp_send(net, ARP_REPLY, mac, mac, local, net_ip4_of(to));
}
