/* SPDX-License-Identifier: Apache-2.0 */

/* Builds and sends neighbour solicitations and advertisements (RFC 4861 sections 4.3 and 4.4). */

#include <net/ip/net_priv.h>

static const union rp_ip nd_all_nodes = {.b = {0xff, 2, [15] = 1}};

/* Writes a source or target link-layer address option with the interface's MAC address. */
static void nd_link_option(struct rp_net *net, uint8_t *p, uint8_t kind)
{
	p[0] = kind;
	p[1] = 1;
	memcpy(p + 2, net->iface.mac, 6);
}

/*
 * Selects the source of a solicitation: the preferred address for the target, or else any valid
 * IPv6 address. Returns NULL if there is none.
 */
static const union rp_ip *nd_source(const struct rp_net *net, const union rp_ip *target)
{
	int source = rp_net_source(net, target);

	if (source >= 0)
		return &net->addrs[source].ip;
	for (uint32_t i = net->addr4_count; i < net->addr_count; i++)
		if (net->addrs[i].state == NET_ADDR_VALID)
			return &net->addrs[i].ip;
	return NULL;
}

void nd_solicit(struct rp_net *net, const union rp_ip *target, const uint8_t *mac)
{
	const union rp_ip *src = nd_source(net, target);
	union rp_ip group = net_solicited_node(target);
	struct rte_mbuf *m;
	uint8_t *p;

	if (!src)
		return; /* no local IPv6 address is valid yet */
	m = icmp6_new(net, src, mac ? target : &group, ND_BYTES + ND_LINK_OPTION_BYTES, &p);
	if (!m)
		return;
	p[0] = ND_SOLICITATION;
	memcpy(p + 8, target, 16);
	nd_link_option(net, p + ND_BYTES, ND_OPTION_SOURCE);
	net->counters->nd_solicits++;
	icmp6_send(net, m, mac);
}

void nd_probe(struct rp_net *net, const union rp_ip *ip)
{
	static const union rp_ip unspecified;
	union rp_ip group = net_solicited_node(ip);
	uint8_t *p;
	struct rte_mbuf *m = icmp6_new(net, &unspecified, &group, ND_BYTES, &p);

	if (!m)
		return;
	p[0] = ND_SOLICITATION;
	memcpy(p + 8, ip, 16);
	net->counters->nd_probes++;
	icmp6_send(net, m, NULL);
}

void nd_advertise(struct rp_net *net, const union rp_ip *target, const union rp_ip *dst,
	const uint8_t *mac, uint8_t flags)
{
	uint8_t *p;
	struct rte_mbuf *m = icmp6_new(
		net, target, dst ? dst : &nd_all_nodes, ND_BYTES + ND_LINK_OPTION_BYTES, &p);

	if (!m)
		return;
	p[0] = ND_ADVERTISEMENT;
	p[4] = flags;
	memcpy(p + 8, target, 16);
	nd_link_option(net, p + ND_BYTES, ND_OPTION_TARGET);
	icmp6_send(net, m, mac);
}

void nd_announce(struct rp_net *net, const union rp_ip *ip)
{
	net->counters->nd_unsolicited++;
	nd_advertise(net, ip, NULL, NULL, ND_OVERRIDE);
}
