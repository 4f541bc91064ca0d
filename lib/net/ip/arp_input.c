/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Processing of received ARP packets (RFC 826): validation, conflict detection, cache updates and
 * replies. arp_output.c builds the outgoing packets.
 */

#include <net/ip/net_priv.h>

/* Accepts Ethernet/IPv4 requests and replies from a non-zero unicast MAC address. */
static bool arp_valid(const struct rp_net *net, const struct net_arp *a)
{
	static const uint8_t zero_mac[6];
	uint16_t operation = rte_be_to_cpu_16(a->operation);

	return a->hardware == RTE_BE16(ARP_ETHERNET) &&
	       a->protocol == RTE_BE16(NET_ETHERTYPE_IP4) && a->hardware_length == 6 &&
	       a->protocol_length == 4 && (operation == ARP_REQUEST || operation == ARP_REPLY) &&
	       !(a->sender_mac[0] & 1) && memcmp(a->sender_mac, zero_mac, 6);
}

void arp_input(struct rp_net *net, struct rte_mbuf *m, uint64_t now_ns)
{
	struct rp_net_counters *c = net->counters;
	struct net_arp a;
	union rp_ip sender, target;
	bool to_us, request;
	int claimed;

	if (m->pkt_len < NET_ETH_BYTES + sizeof(a)) {
		c->drop_short++;
		rte_pktmbuf_free(m);
		return;
	}
	rp_mbuf_copy_out(m, NET_ETH_BYTES, &a, sizeof(a));
	rte_pktmbuf_free(m);
	sender = rp_ip_from4(a.sender_ip);
	target = rp_ip_from4(a.target_ip);
	to_us = net_addr_find(net, &target) >= 0;
	request = a.operation == RTE_BE16(ARP_REQUEST);
	if (!arp_valid(net, &a)) {
		c->drop_arp_malformed++;
		return;
	}
	c->rx_arp++;
	claimed = net_addr_find(net, &sender);
	if (claimed >= 0) {
		/*
		 * The sender claims a local address. A looped-back announcement is not a conflict.
		 */
		if (memcmp(a.sender_mac, net->iface.mac, 6))
			net_addr_claimed(net, &net->addrs[claimed], a.sender_mac, now_ns);
		return;
	}
	if (net_on_link(net, &sender)) {
		struct neigh_update update = {
			.ip = &sender,
			.mac = a.sender_mac,
			.solicited = to_us && !request,
			.override = true,
			.create = to_us && request,
			.announced = rp_ip_equal(&sender, &target),
		};

		neigh_learn(net, &update, now_ns);
	}
	if (to_us && request) {
		/* An RFC 5227 probe (sender 0.0.0.0) also gets a reply, to defend the address. */
		arp_reply(net, &target, &sender, a.sender_mac);
	}
}
