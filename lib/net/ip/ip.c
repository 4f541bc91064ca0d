/* SPDX-License-Identifier: Apache-2.0 */

/*
 * IPv4 input (RFC 791, RFC 1122), and the validation of TCP headers for both address families.
 * ip_input_fast() accepts the common case. Every other packet goes to ip_input(), which counts the
 * reason for a drop. Fragments are dropped.
 */

#include <net/ip/net_priv.h>

#define IP_MF_AND_OFFSET 0x3fff
#define TCP_HEADER_BYTES 20

/* Rejects source addresses that are invalid (RFC 1122 section 3.2.1.3) or local. */
static bool ip_source_ok(const struct rp_net *net, const uint8_t src[4])
{
	uint32_t a = net_load32(src);

	if (src[0] == 0 || src[0] == 127 || src[0] >= 224)
		return false;
	for (const struct net_addr *own = net->addrs; own < net->addrs + net->addr4_count; own++) {
		uint32_t other = a ^ net_ip4_of(&own->ip), mask = (uint32_t)(own->mask[1] >> 32);

		if (other == 0)
			return false;
		if (__builtin_expect(((a & ~mask) == 0 || (a & ~mask) == ~mask) &&
					     !(other & mask) && own->prefix_length < 31,
			    0))
			return false;
	}
	return true;
}

/* Returns the index of a local IPv4 address, or -1. */
static int ip_local(const struct rp_net *net, const uint8_t dst[4])
{
	uint32_t a = net_load32(dst);

	if (__builtin_expect(a == net->addr && a != 0, 1))
		return 0;
	for (uint32_t i = 1; i < net->addr4_count; i++)
		if (a == net_ip4_of(&net->addrs[i].ip))
			return (int)i;
	return -1;
}

/* Checks the header checksum, using the device's result if that is trusted. */
static inline bool ip_csum_bad(
	struct rp_net *net, const struct rte_mbuf *m, const void *ip, unsigned ihl)
{
	uint64_t flag = m->ol_flags & RTE_MBUF_F_RX_IP_CKSUM_MASK;

	if (unlikely(flag != RTE_MBUF_F_RX_IP_CKSUM_UNKNOWN)) {
		if (flag == RTE_MBUF_F_RX_IP_CKSUM_BAD)
			return true;
		if (net->iface.rx_csum)
			return false;
	}
	return rp_csum_fold(ihl == sizeof(struct net_ip4) ? rp_csum_20(ip)
							  : rp_csum_header(ip, ihl)) != 0xffff;
}

/* Checks the TCP checksum, using the device's result if that is trusted. */
static bool ip_tcp_csum_bad(struct rp_net *net, const struct rte_mbuf *m, uint64_t pseudo,
	uint16_t offset, uint16_t length)
{
	uint64_t flag = m->ol_flags & RTE_MBUF_F_RX_L4_CKSUM_MASK;

	if (flag == RTE_MBUF_F_RX_L4_CKSUM_BAD)
		return true;
	if (net->iface.rx_csum && flag != RTE_MBUF_F_RX_L4_CKSUM_UNKNOWN)
		return false;
	net->counters->csum_sw_rx++;
	return rp_csum_fold(rp_csum_add(pseudo, rp_csum_chain(m, offset, length))) != 0xffff;
}

static inline void ip_tcp_found(struct rp_net *net, struct rte_mbuf *m, uint16_t ihl,
	uint16_t length, struct rp_net_packet *out)
{
	net->counters->rx_tcp++;
	out->kind = RP_NET_TCP;
	out->redirected = false;
	out->m = m;
	out->l4_offset = ihl;
	out->l4_length = length;
}

bool ip_tcp_input(struct rp_net *net, struct rte_mbuf *m, uint16_t ihl, uint16_t length,
	uint64_t pseudo, struct rp_net_packet *out)
{
	uint16_t header;

	if (length < TCP_HEADER_BYTES)
		goto short_header;
	if (!(m = net_pull(net, m, (uint32_t)ihl + TCP_HEADER_BYTES)))
		return false;
	header = (uint16_t)((*rte_pktmbuf_mtod_offset(m, uint8_t *, ihl + 12) >> 4) * 4);
	if (header < TCP_HEADER_BYTES || header > length)
		goto short_header;
	if (!(m = net_pull(net, m, (uint32_t)ihl + header)))
		return false;
	if (ip_tcp_csum_bad(net, m, pseudo, ihl, length)) {
		net->counters->drop_l4_csum++;
		rte_pktmbuf_free(m);
		return false;
	}
	ip_tcp_found(net, m, ihl, length, out);
	return true;

short_header:
	net->counters->drop_l4_short++;
	rte_pktmbuf_free(m);
	return false;
}

/* Returns the slot for an address in the cache of validated sources. */
static uint32_t *ip_source_slot(struct rp_net *net, uint32_t src)
{
	return &net->sources[(src * 0x9e3779b1u) >> (32 - NET_SOURCES_BITS)];
}

/*
 * Validates an IPv4 header and sets *local. Returns NULL for a valid header, or the drop counter to
 * increment.
 */
static uint64_t *ip_fault(struct rp_net *net, const struct rte_mbuf *m, const struct net_ip4 *ip,
	uint32_t available, int *local)
{
	struct rp_net_counters *c = net->counters;
	unsigned ihl = (ip->version_ihl & 15) * 4u;
	unsigned total = rte_be_to_cpu_16(ip->total_length);

	if (ip->version_ihl >> 4 != 4 || ihl < sizeof(*ip) || total < ihl || total > available)
		return &c->drop_ip_header;
	if (ip_csum_bad(net, m, ip, ihl))
		return &c->drop_ip_csum;
	*local = ip_local(net, ip->dst);
	if (*local < 0)
		return &c->drop_not_for_us;
	if (!ip_source_ok(net, ip->src))
		return &c->drop_ip_source;
	if (ip->fragment & RTE_BE16(IP_MF_AND_OFFSET))
		return &c->drop_ip_fragment;
	if (ip->protocol != NET_PROTO_TCP && ip->protocol != NET_PROTO_ICMP)
		return &c->drop_ip_protocol;
	return NULL;
}

/* Passes a valid IPv4 packet on to TCP validation. m starts at the IP header. */
static bool ip_to_tcp(struct rp_net *net, struct rte_mbuf *m, const struct net_ip4 *ip,
	uint16_t ihl, int local, struct rp_net_packet *out)
{
	uint16_t length = (uint16_t)(m->pkt_len - ihl);
	uint32_t src = net_load32(ip->src);
	uint64_t pseudo = ip_pseudo(src, net_load32(ip->dst), length);

	out->ecn = ip->tos & RP_NET_ECN_CE;
	out->remote = net_ip_from32(src);
	out->local = (uint32_t)local;
	return ip_tcp_input(net, m, ihl, length, pseudo, out);
}

static bool ip_input_slow(
	struct rp_net *net, struct rte_mbuf *m, struct rp_net_packet *out, uint64_t now_ns)
{
	struct rp_net_counters *c = net->counters;
	const struct net_ip4 *ip;
	uint16_t ihl;
	uint64_t *fault;
	int local = 0;
	uint32_t available = m->pkt_len - NET_ETH_BYTES;

	ip = rte_pktmbuf_mtod_offset(m, const struct net_ip4 *, NET_ETH_BYTES);
	ihl = (uint16_t)((ip->version_ihl & 15) * 4);
	if (ihl > sizeof(*ip) && ihl <= available) {
		m = net_pull(net, m, NET_ETH_BYTES + (uint32_t)ihl);
		if (!m)
			return false;
		ip = rte_pktmbuf_mtod_offset(m, const struct net_ip4 *, NET_ETH_BYTES);
	}
	fault = ihl <= available ? ip_fault(net, m, ip, available, &local) : &c->drop_ip_header;
	if (fault) {
		(*fault)++;
		rte_pktmbuf_free(m);
		return false;
	}
	/* Remove the Ethernet padding. */
	net_trim_to(m, NET_ETH_BYTES + (uint32_t)rte_be_to_cpu_16(ip->total_length));
	rte_pktmbuf_adj(m, NET_ETH_BYTES);
	if (ip->protocol != NET_PROTO_TCP)
		return icmp_input(net, m, ihl, (uint16_t)(m->pkt_len - ihl), (uint32_t)local,
			net_load32(ip->src), out, now_ns);
	*ip_source_slot(net, net_load32(ip->src)) = net_load32(ip->src);
	return ip_to_tcp(net, m, ip, ihl, local, out);
}

/*
 * Returns true for an unfragmented TCP packet without IP options that has a valid header checksum,
 * a cached source, and the first local address as its destination.
 */
static inline bool ip_is_fast(
	struct rp_net *net, const struct rte_mbuf *m, const struct net_ip4 *ip)
{
	uint32_t src = net_load32(ip->src);

	return likely(ip->version_ihl == 0x45) && likely(ip->protocol == NET_PROTO_TCP) &&
	       likely(!(ip->fragment & RTE_BE16(IP_MF_AND_OFFSET))) && likely(src != 0) &&
	       likely(*ip_source_slot(net, src) == src) &&
	       likely(net_load32(ip->dst) == net->addr) &&
	       likely(!ip_csum_bad(net, m, ip, sizeof(*ip)));
}

RP_INLINE bool ip_input_fast(struct rp_net *net, struct rte_mbuf *m, struct rp_net_packet *out)
{
	const struct net_ip4 *ip =
		rte_pktmbuf_mtod_offset(m, const struct net_ip4 *, NET_ETH_BYTES);
	const uint8_t *tcp = (const uint8_t *)(ip + 1);
	uint32_t total = rte_be_to_cpu_16(ip->total_length), header = (tcp[12] >> 4) * 4u;
	uint32_t length = total - (uint32_t)sizeof(*ip);
	uint64_t flag, sum;

	if (unlikely(header < TCP_HEADER_BYTES || header + sizeof(*ip) > total ||
		     total + NET_ETH_BYTES > m->data_len) ||
		!ip_is_fast(net, m, ip))
		return false;
	flag = m->ol_flags & RTE_MBUF_F_RX_L4_CKSUM_MASK;
	if (unlikely(flag == RTE_MBUF_F_RX_L4_CKSUM_BAD))
		return false;
	if (likely(flag == RTE_MBUF_F_RX_L4_CKSUM_UNKNOWN) || !net->iface.rx_csum) {
		sum = likely(length < RP_CSUM_FEW) ? rp_csum_few(tcp, length)
						   : rp_csum_bytes(tcp, length);
		if (unlikely(rp_csum_fold(rp_csum_add(sum,
				     ip_pseudo(net_load32(ip->src), net->addr, length))) != 0xffff))
			return false;
		net->counters->csum_sw_rx++;
	}
	out->ecn = ip->tos & RP_NET_ECN_CE;
	out->remote = net_ip_from32(net_load32(ip->src));
	out->local = 0;
	ip_tcp_found(net, m, sizeof(*ip), (uint16_t)length, out);
	m->data_off += NET_ETH_BYTES;
	m->pkt_len = m->data_len = (uint16_t)total; /* removes the Ethernet padding */
	return true;
}

bool ip_input(struct rp_net *net, struct rte_mbuf *m, struct rp_net_packet *out, uint64_t now_ns)
{
	if (m->pkt_len < NET_ETH_BYTES + sizeof(struct net_ip4)) {
		net->counters->drop_short++;
		rte_pktmbuf_free(m);
		return false;
	}
	m = net_pull(net, m, NET_ETH_BYTES + sizeof(struct net_ip4));
	return m && ip_input_slow(net, m, out, now_ns);
}
