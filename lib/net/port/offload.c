/* SPDX-License-Identifier: Apache-2.0 */
/*
 * Negotiates offloads with a device, programs RSS, and verifies that the device behaves as
 * advertised. Every offload has a software fallback in this folder, net/ip or net/tcp. Each
 * fallback is logged and counted.
 */
#include <errno.h>
#include <stdio.h>
#include <string.h>

#include <rte_errno.h>
#include <rte_ethdev.h>
#include <rte_ip.h>
#include <rte_tcp.h>

#include <base/util/assert.h>
#include <base/util/log.h>

#include "port_priv.h"

/* Number of 64-entry groups in the largest supported RSS redirection table. */
#define RETA_GROUPS_MAX (4096 / RTE_ETH_RETA_GROUP_SIZE)

static void refuse(struct rp_port *p, _Atomic uint64_t *counter, const char *what)
{
	atomic_fetch_add_explicit(counter, 1, memory_order_relaxed);
	RP_LOG(RP_LOG_PORT, RP_LOG_INFO, "%s: %s", p->nic.device.name, what);
}

static bool wants_checksums(const struct rp_port *p)
{
	return p->config.checksum == RP_PORT_CHECKSUM_HW ||
	       (p->config.checksum == RP_PORT_CHECKSUM_AUTO && p->driver.checksum_hw);
}

/* Software can segment any frame, but a device segments only with checksum offload. */
static bool wants_tso(const struct rp_port *p)
{
	return p->config.tso == RP_PORT_CHOICE_ON ||
	       (p->config.tso == RP_PORT_CHOICE_AUTO && p->driver.tso && wants_checksums(p));
}

/* A frame of merged segments has no valid checksum, so the device must verify the segments. */
bool port_wants_lro(const struct rp_port *p)
{
	/* Such a device divides its receive ring among frames of the largest merged size. */
	if (p->config.lro == RP_PORT_CHOICE_AUTO && p->driver.lro_bytes_max > 0)
		return false;
	return p->config.lro != RP_PORT_CHOICE_OFF && p->driver.lro && wants_checksums(p);
}

/*
 * The stack learns the transmit offloads once, but those of a dialing device change with its peer.
 * Such a port promises the offloads that it wants, and performs them itself if the device cannot.
 */
static uint32_t promise(const struct rp_port *p, uint32_t flags)
{
	if (!p->redials)
		return flags;
	if (wants_checksums(p) && !(flags & RP_PORT_TX_TCP_CKSUM))
		flags |= RP_PORT_TX_TCP_CKSUM | RP_PORT_TX_SW_CKSUM;
	if (wants_tso(p) && !(flags & RP_PORT_TX_TSO))
		flags |= RP_PORT_TX_TSO | RP_PORT_TX_GSO;
	return flags;
}

uint32_t port_flags_without_peer(const struct rp_port *p)
{
	return promise(p, (p->driver.isolated ? RP_PORT_ISOLATED : 0) |
				  (p->driver.chains ? RP_PORT_TX_CHAINS : 0));
}

void port_queue_set_offloads(struct rp_port_queue *q, uint32_t flags)
{
	const uint64_t both = RTE_MBUF_F_TX_IPV4 | RTE_MBUF_F_TX_IPV6;
	bool checksums = flags & RP_PORT_TX_TCP_CKSUM && !(flags & RP_PORT_TX_SW_CKSUM);
	bool tso = flags & RP_PORT_TX_TSO && !(flags & RP_PORT_TX_GSO);

	q->checksums = checksums ? both : 0;
	q->tso = tso ? both : 0;
	/* rte_eth_tx_prepare() adapts the pseudo-header sum to the convention of the NIC. */
	q->prepare = checksums;
}

static int negotiate_checksums(struct rp_port *p, const struct rte_eth_dev_info *info,
	struct port_negotiated *n, char *error, size_t error_size)
{
	const struct rp_port_config *c = &p->config;
	uint64_t *tx = &n->conf.txmode.offloads, *rx = &n->conf.rxmode.offloads;

	if (!wants_checksums(p))
		return 0;
	if (info->tx_offload_capa & RTE_ETH_TX_OFFLOAD_TCP_CKSUM) {
		*tx |= RTE_ETH_TX_OFFLOAD_TCP_CKSUM;
		n->flags |= RP_PORT_TX_TCP_CKSUM;
		if (info->tx_offload_capa & RTE_ETH_TX_OFFLOAD_IPV4_CKSUM) {
			*tx |= RTE_ETH_TX_OFFLOAD_IPV4_CKSUM;
			n->flags |= RP_PORT_TX_IPV4_CKSUM;
		}
	} else if (c->checksum == RP_PORT_CHECKSUM_HW) {
		return port_fail(error, error_size, -ENOTSUP,
			"port %s: the device (%s) has no TCP checksum offload; set checksum: auto or sw",
			p->nic.device.name, info->driver_name);
	} else {
		refuse(p, &p->counters.refused_tx_checksum,
			"no transmit checksum offload; computing checksums in software");
	}
	if (info->rx_offload_capa & RTE_ETH_RX_OFFLOAD_TCP_CKSUM) {
		*rx |= info->rx_offload_capa &
		       (RTE_ETH_RX_OFFLOAD_TCP_CKSUM | RTE_ETH_RX_OFFLOAD_IPV4_CKSUM);
		n->flags |= RP_PORT_RX_CKSUM;
	} else {
		refuse(p, &p->counters.refused_rx_checksum,
			"no receive checksum offload; verifying checksums in software");
	}
	return 0;
}

static void negotiate_chains(
	struct rp_port *p, const struct rte_eth_dev_info *info, struct port_negotiated *n)
{
	if (p->driver.chains && (info->tx_offload_capa & RTE_ETH_TX_OFFLOAD_MULTI_SEGS)) {
		n->conf.txmode.offloads |= RTE_ETH_TX_OFFLOAD_MULTI_SEGS;
		n->flags |= RP_PORT_TX_CHAINS;
	} else if (p->driver.chains) {
		refuse(p, &p->counters.refused_tx_chains,
			"the device cannot send chained mbufs; copying them into single "
			"buffers");
	}
	/* An mbuf holds a full-MTU frame, so only the frames of LRO arrive as chains. */
	if (!p->driver.scatter)
		return;
	if (info->rx_offload_capa & RTE_ETH_RX_OFFLOAD_SCATTER) {
		n->conf.rxmode.offloads |= RTE_ETH_RX_OFFLOAD_SCATTER;
		n->flags |= RP_PORT_RX_CHAINS;
	} else if (p->driver.vhost) {
		n->flags |= RP_PORT_RX_CHAINS;
	} else {
		refuse(p, &p->counters.refused_rx_chains,
			"the device does not support scattered receive");
	}
}

/* Returns the smaller limit. A limit of 0 is unknown. */
static uint16_t lower_limit(uint16_t limit, uint32_t other)
{
	return other != 0 && other < limit ? (uint16_t)other : limit;
}

static void negotiate_limits(
	const struct rp_port *p, const struct rte_eth_dev_info *info, struct port_negotiated *n)
{
	const struct rte_eth_desc_lim *device = &info->tx_desc_lim;
	/* A frame must also fit the ring, where offloads take a descriptor of their own. */
	uint16_t any = lower_limit(UINT16_MAX, device->nb_seg_max);
	uint16_t wire = lower_limit(UINT16_MAX, device->nb_mtu_seg_max);

	any = lower_limit(any, p->tx_descriptors / 2);
	if (!(n->flags & RP_PORT_TX_CHAINS))
		any = 1;
	n->limits.frame = lower_limit(RP_MIN(any, wire), p->driver.frame_segments_max);
	/* TCP keeps a reference to the mbufs that it sends, so such a driver must get copies. */
	if (p->driver.checksum_trims && (n->flags & RP_PORT_TX_TCP_CKSUM))
		n->limits.frame = 0;
	n->limits.tso = lower_limit(any, p->driver.tso_segments_max);
	n->limits.tso_window = lower_limit(wire, p->driver.tso_window_segments_max);
}

static void negotiate_tso(
	struct rp_port *p, const struct rte_eth_dev_info *info, struct port_negotiated *n)
{
	enum rp_port_choice want = p->config.tso;
	const uint32_t needs = RP_PORT_TX_TCP_CKSUM | RP_PORT_TX_CHAINS;

	if (!wants_tso(p))
		return;
	/* TSO requires checksum offload. Lacking that is not counted as a refusal of TSO. */
	if (want == RP_PORT_CHOICE_AUTO && !(n->flags & RP_PORT_TX_TCP_CKSUM))
		return;
	if (p->driver.vhost) {
		/* Software segments until port_vhost_follow_peer() has seen a peer. */
		n->flags |= RP_PORT_TX_TSO | RP_PORT_TX_GSO;
		return;
	}
	if (p->driver.tso && (n->flags & needs) == needs &&
		(info->tx_offload_capa & RTE_ETH_TX_OFFLOAD_TCP_TSO)) {
		n->conf.txmode.offloads |= RTE_ETH_TX_OFFLOAD_TCP_TSO;
		n->flags |= RP_PORT_TX_TSO;
		return;
	}
	refuse(p, &p->counters.refused_tso, "the device does not support TSO");
	if (want == RP_PORT_CHOICE_ON)
		n->flags |= RP_PORT_TX_TSO | RP_PORT_TX_GSO;
}

static int negotiate_lro(struct rp_port *p, const struct rte_eth_dev_info *info,
	struct port_negotiated *n, char *error, size_t error_size)
{
	const uint32_t needs = RP_PORT_RX_CKSUM | RP_PORT_RX_CHAINS;
	uint64_t offload = info->rx_offload_capa & RTE_ETH_RX_OFFLOAD_TCP_LRO;

	if (port_wants_lro(p) && (n->flags & needs) == needs && (offload || p->driver.vhost)) {
		n->flags |= RP_PORT_RX_LRO;
		n->conf.rxmode.offloads |= offload;
		/* If the device reports no limit, ethdev accepts none from the port either. */
		n->conf.rxmode.max_lro_pkt_size = lower_limit(
			(uint16_t)RP_MIN(info->max_lro_pkt_size, (uint32_t)UINT16_MAX),
			p->driver.lro_bytes_max ? RP_MAX(p->driver.lro_bytes_max,
							  (uint32_t)p->mtu + PORT_FRAME_OVERHEAD)
						: 0);
		return 0;
	}
	if (p->config.lro == RP_PORT_CHOICE_ON)
		return port_fail(error, error_size, -ENOTSUP,
			"port %s: LRO is unavailable because %s; set lro: auto or off",
			p->nic.device.name,
			!p->driver.lro	      ? "the driver file does not allow LRO"
			: !wants_checksums(p) ? "checksums are verified in software"
					      : "the device does not support LRO");
	if (port_wants_lro(p))
		refuse(p, &p->counters.refused_lro, "the device does not support LRO");
	return 0;
}

/* Returns the reason why the device cannot provide RSS as the shards need it, or NULL. */
static const char *rss_fault(const struct rte_eth_dev_info *info)
{
	if (!(info->flow_type_rss_offloads & RTE_ETH_RSS_NONFRAG_IPV4_TCP))
		return "the device does not support RSS for TCP";
	if (info->hash_key_size != 0 &&
		(info->hash_key_size < RP_PORT_RSS_KEY_BYTES || info->hash_key_size > 64))
		return "the device's RSS key length is not supported";
	return NULL;
}

/* Repeats the key to fill a longer device key. The extra bytes do not affect the hash. */
static void fill_key(const struct rp_port *p, uint8_t key[64])
{
	for (unsigned i = 0; i < 64; i++)
		key[i] = p->rss_key[i % RP_PORT_RSS_KEY_BYTES];
}

/* Returns 0 if the port may run without RSS, or else -ENOTSUP. */
static int refuse_rss(struct rp_port *p, const char *fault, char *error, size_t error_size)
{
	if (p->config.rss == RP_PORT_CHOICE_ON)
		return port_fail(error, error_size, -ENOTSUP, "port %s: %s; set rss: auto or off",
			p->nic.device.name, fault);
	refuse(p, &p->counters.refused_rss, fault);
	return 0;
}

static int negotiate_rss(struct rp_port *p, const struct rte_eth_dev_info *info,
	struct port_negotiated *n, char *error, size_t error_size)
{
	const char *fault = rss_fault(info);
	struct rte_eth_rss_conf *rss = &n->conf.rx_adv_conf.rss_conf;

	p->rss_table_size = 0;
	if (p->queue_count < 2 || p->config.rss == RP_PORT_CHOICE_OFF || !p->has_rss_key)
		return 0;
	if (fault)
		return refuse_rss(p, fault, error, error_size);
	n->conf.rxmode.mq_mode = RTE_ETH_MQ_RX_RSS;
	p->rss_key_size =
		info->hash_key_size ? info->hash_key_size : (uint8_t)RP_PORT_RSS_KEY_BYTES;
	p->rss_types = info->flow_type_rss_offloads &
		       (RTE_ETH_RSS_TCP | (p->config.rss_udp ? RTE_ETH_RSS_UDP : 0));
	fill_key(p, n->rss_key);
	*rss = (struct rte_eth_rss_conf){
		.rss_key = n->rss_key, .rss_key_len = p->rss_key_size, .rss_hf = p->rss_types};
	if (info->rx_offload_capa & RTE_ETH_RX_OFFLOAD_RSS_HASH)
		n->conf.rxmode.offloads |= RTE_ETH_RX_OFFLOAD_RSS_HASH;
	return 0;
}

/*
 * Reduces the queue count to the device's maximum; shards then share queues. Returns -ENOTSUP if a
 * returning device has fewer queues than before.
 */
static int fit_queues(struct rp_port *p, const struct rte_eth_dev_info *info)
{
	uint16_t most = RP_MIN(info->max_rx_queues, info->max_tx_queues);

	if (p->driver.queues_power_of_two)
		most = (uint16_t)rte_align32prevpow2(RP_MIN(most, p->queue_count));
	if (p->queue_count <= most)
		return 0;
	if (p->created || most == 0)
		return -ENOTSUP;
	refuse(p, &p->counters.refused_queues,
		"the device has fewer queue pairs than there are shards; shards will "
		"share queues");
	p->queue_count = most;
	return 0;
}

/*
 * MBUF_FAST_FREE is never enabled: it requires a reference count of 1, and TCP keeps a second
 * reference for retransmission.
 */
int port_negotiate(struct rp_port *p, const struct rte_eth_dev_info *info,
	struct port_negotiated *n, char *error, size_t error_size)
{
	int rc;

	*n = (struct port_negotiated){0};
	if (fit_queues(p, info) < 0)
		return port_fail(error, error_size, -ENOTSUP,
			"port %s: the device came back with %u receive and %u transmit queues, but had"
			" %u of each; restart the node",
			p->nic.device.name, info->max_rx_queues, info->max_tx_queues,
			p->queue_count);
	if (info->max_mtu > 0 && p->mtu > info->max_mtu)
		return port_fail(error, error_size, -ENOTSUP,
			"port %s: mtu %u exceeds the device's maximum of %u; lower the mtu",
			p->nic.device.name, p->mtu, info->max_mtu);
	rc = negotiate_checksums(p, info, n, error, error_size);
	if (rc < 0)
		return rc;
	negotiate_chains(p, info, n);
	negotiate_tso(p, info, n);
	n->flags = promise(p, n->flags);
	rc = negotiate_lro(p, info, n, error, error_size);
	if (rc == 0)
		rc = negotiate_rss(p, info, n, error, error_size);
	if (rc < 0)
		return rc;
	if (p->driver.isolated)
		n->flags |= RP_PORT_ISOLATED;
	/* Some NICs filter VLANs even without this offload, which is needed to add a VLAN. */
	if (p->config.vlan != 0 && !p->flow_isolation)
		n->conf.rxmode.offloads |= info->rx_offload_capa & RTE_ETH_RX_OFFLOAD_VLAN_FILTER;
	rc = port_device_mtu(p, info, error, error_size);
	if (rc < 0)
		return rc;
	n->conf.rxmode.mtu = (uint32_t)rc;
	return 0;
}

int port_read_limits(struct rp_port *p, const struct rte_eth_dev_info *info,
	struct port_negotiated *n, char *error, size_t error_size)
{
	negotiate_limits(p, info, n);
	if (n->conf.rxmode.mq_mode != RTE_ETH_MQ_RX_RSS)
		return 0;
	if (!rte_is_power_of_2(info->reta_size) ||
		info->reta_size > RETA_GROUPS_MAX * RTE_ETH_RETA_GROUP_SIZE)
		return refuse_rss(
			p, "the device has no usable RSS redirection table", error, error_size);
	p->rss_table_size = info->reta_size;
	return 0;
}

/* ---- RSS ---- */

static uint16_t rss_queue(const struct rp_port *p, uint32_t entry)
{
	uint32_t spread = p->config.spread ? p->config.spread : p->queue_count;

	return (uint16_t)(entry % RP_PORT_RSS_TABLE_MAX % spread % p->queue_count);
}

static bool rss_reads_back(const struct rp_port *p)
{
	struct rte_eth_rss_reta_entry64 reta[RETA_GROUPS_MAX];
	uint8_t key[64] = {0};
	struct rte_eth_rss_conf conf = {.rss_key = key, .rss_key_len = sizeof(key)};

	memset(reta, 0, sizeof(reta));
	for (uint32_t i = 0; i < p->rss_table_size; i++)
		reta[i / RTE_ETH_RETA_GROUP_SIZE].mask |= 1ull << i % RTE_ETH_RETA_GROUP_SIZE;
	if (rte_eth_dev_rss_reta_query(p->nic.ethdev_id, reta, p->rss_table_size) != 0 ||
		rte_eth_dev_rss_hash_conf_get(p->nic.ethdev_id, &conf) != 0)
		return false;
	for (uint32_t i = 0; i < p->rss_table_size; i++)
		if (reta[i / RTE_ETH_RETA_GROUP_SIZE].reta[i % RTE_ETH_RETA_GROUP_SIZE] !=
			rss_queue(p, i))
			return false;
	return memcmp(key, p->rss_key, RP_PORT_RSS_KEY_BYTES) == 0;
}

int port_rss_program(struct rp_port *p, char *error, size_t error_size)
{
	struct rte_eth_rss_reta_entry64 reta[RETA_GROUPS_MAX];
	uint8_t key[64];
	struct rte_eth_rss_conf hash = {
		.rss_key = key, .rss_key_len = p->rss_key_size, .rss_hf = p->rss_types};
	int rc;

	p->flags &= ~(uint32_t)RP_PORT_RSS;
	if (p->rss_table_size == 0)
		return 0;
	fill_key(p, key);
	memset(reta, 0, sizeof(reta));
	for (uint32_t i = 0; i < p->rss_table_size; i++) {
		struct rte_eth_rss_reta_entry64 *g = &reta[i / RTE_ETH_RETA_GROUP_SIZE];

		g->mask |= 1ull << i % RTE_ETH_RETA_GROUP_SIZE;
		g->reta[i % RTE_ETH_RETA_GROUP_SIZE] = rss_queue(p, i);
	}
	/*
	 * Some drivers ignore the key in rte_eth_dev_configure(), so set the key again and read it
	 * back.
	 */
	rte_eth_dev_rss_hash_update(p->nic.ethdev_id, &hash);
	rc = rte_eth_dev_rss_reta_update(p->nic.ethdev_id, reta, p->rss_table_size);
	if (rc == 0 && rss_reads_back(p)) {
		p->flags |= RP_PORT_RSS;
		return 0;
	}
	if (p->config.rss == RP_PORT_CHOICE_ON)
		return port_fail(error, error_size, rc < 0 ? rc : -ENOTSUP,
			"port %s: cannot set and read back the RSS key and table; set rss: auto or off",
			p->nic.device.name);
	refuse(p, &p->counters.refused_rss_table,
		"the device did not accept the RSS key or table; shards will redirect"
		" packets in software");
	return 0;
}

/* ---- verifying the offloads ---- */

/* Builds a sample TCP frame that requests checksum offload, and also TSO if `super` is true. */
static struct rte_mbuf *sample(struct rte_mempool *pool, bool six, uint32_t flags, bool super)
{
	struct rte_mbuf *m = rte_pktmbuf_alloc(pool);
	uint16_t l3 = six ? sizeof(struct rte_ipv6_hdr) : sizeof(struct rte_ipv4_hdr);
	uint16_t length = (uint16_t)(sizeof(struct rte_ether_hdr) + l3 +
				     sizeof(struct rte_tcp_hdr) + (super ? 1200 : 100));
	uint8_t *p = m ? (uint8_t *)rte_pktmbuf_append(m, length) : NULL;
	struct rte_tcp_hdr *tcp;

	if (!p) {
		rte_pktmbuf_free(m);
		return NULL;
	}
	memset(p, 0, length);
	m->l2_len = sizeof(struct rte_ether_hdr);
	m->l3_len = l3;
	m->l4_len = sizeof(struct rte_tcp_hdr);
	m->ol_flags |= RTE_MBUF_F_TX_TCP_CKSUM | (six ? RTE_MBUF_F_TX_IPV6 : RTE_MBUF_F_TX_IPV4);
	if (!six && flags & RP_PORT_TX_IPV4_CKSUM)
		m->ol_flags |= RTE_MBUF_F_TX_IP_CKSUM;
	if (super) {
		m->ol_flags |= RTE_MBUF_F_TX_TCP_SEG;
		m->tso_segsz = 500;
	}
	p[12] = six ? 0x86 : 0x08;
	p[13] = six ? 0xdd : 0x00;
	p += sizeof(struct rte_ether_hdr);
	tcp = (struct rte_tcp_hdr *)(p + l3);
	if (six) {
		struct rte_ipv6_hdr *ip = (struct rte_ipv6_hdr *)p;

		ip->vtc_flow = RTE_BE32(6u << 28);
		ip->payload_len =
			rte_cpu_to_be_16((uint16_t)(length - sizeof(struct rte_ether_hdr) - l3));
		ip->proto = IPPROTO_TCP;
		ip->hop_limits = 1;
		tcp->cksum = rte_ipv6_phdr_cksum(ip, m->ol_flags);
	} else {
		struct rte_ipv4_hdr *ip = (struct rte_ipv4_hdr *)p;

		ip->version_ihl = 0x45;
		ip->total_length =
			rte_cpu_to_be_16((uint16_t)(length - sizeof(struct rte_ether_hdr)));
		ip->next_proto_id = IPPROTO_TCP;
		ip->time_to_live = 1;
		tcp->cksum = rte_ipv4_phdr_cksum(ip, m->ol_flags);
	}
	tcp->data_off = 0x50;
	return m;
}

static bool takes_sample(struct rp_port *p, bool six, bool super)
{
	struct rte_mbuf *m = sample(p->queues[0].pool, six, p->flags, super);
	bool taken = m && rte_eth_tx_prepare(p->nic.ethdev_id, 0, &m, 1) == 1;

	rte_pktmbuf_free(m);
	return taken;
}

/* Returns those of the IP `versions` for which the driver takes a sample frame. */
static uint64_t versions_taken(struct rp_port *p, uint64_t versions, bool super)
{
	uint64_t taken = 0;

	if (versions & RTE_MBUF_F_TX_IPV4 && takes_sample(p, false, super))
		taken |= RTE_MBUF_F_TX_IPV4;
	if (versions & RTE_MBUF_F_TX_IPV6 && takes_sample(p, true, super))
		taken |= RTE_MBUF_F_TX_IPV6;
	return taken;
}

/* Returns the IP versions of the port's addresses, or IPv4 for a port without addresses. */
static uint64_t versions_used(const struct rp_port *p)
{
	uint64_t used = 0;

	for (unsigned i = 0; i < p->config.address_count; i++)
		used |= p->config.addresses[i].six ? RTE_MBUF_F_TX_IPV6 : RTE_MBUF_F_TX_IPV4;
	return used != 0 ? used : RTE_MBUF_F_TX_IPV4;
}

void port_check_samples(struct rp_port *p)
{
	const struct rp_port_queue *first = &p->queues[0];
	const uint64_t used = versions_used(p);
	const uint64_t checksums = versions_taken(p, first->checksums, false);
	const uint64_t tso = versions_taken(p, first->tso & checksums, true);
	const uint64_t without_checksums = used & first->checksums & ~checksums;
	const uint64_t without_tso = used & first->tso & ~tso;

	if (without_checksums || without_tso)
		refuse(p, &p->counters.refused_samples,
			"the driver refused a sample frame that requests checksum offload or "
			"TSO; software does that work for the frame's IP version");
	/* The port keeps an offload that works for at least one of its IP versions. */
	if (without_checksums & RTE_MBUF_F_TX_IPV4)
		p->flags &= ~(uint32_t)RP_PORT_TX_IPV4_CKSUM;
	if (without_checksums == used)
		p->flags &= ~(uint32_t)RP_PORT_TX_TCP_CKSUM;
	if (without_tso == used && p->config.tso == RP_PORT_CHOICE_ON)
		p->flags |= RP_PORT_TX_GSO;
	else if (without_tso == used)
		p->flags &= ~(uint32_t)RP_PORT_TX_TSO;
	for (uint16_t i = 0; i < p->queue_count; i++) {
		p->queues[i].checksums = checksums;
		p->queues[i].tso = tso;
	}
}

/* Returns false if the frame is a TCP segment with a wrong checksum. Unrecognized frames pass. */
static bool checksum_is_valid(const struct rte_mbuf *m)
{
	const struct rte_ether_hdr *eth = rte_pktmbuf_mtod(m, const struct rte_ether_hdr *);
	const struct rte_ipv4_hdr *ip4 = (const struct rte_ipv4_hdr *)(eth + 1);
	const struct rte_ipv6_hdr *ip6 = (const struct rte_ipv6_hdr *)(eth + 1);
	uint32_t l4, end, sum;

	if (m->data_len < sizeof(*eth) + sizeof(*ip6))
		return true;
	if (eth->ether_type == RTE_BE16(RTE_ETHER_TYPE_IPV4) && ip4->next_proto_id == IPPROTO_TCP &&
		!(ip4->fragment_offset & RTE_BE16(0x3fff))) {
		l4 = (uint32_t)sizeof(*eth) + rte_ipv4_hdr_len(ip4);
		end = (uint32_t)sizeof(*eth) + rte_be_to_cpu_16(ip4->total_length);
		sum = rte_ipv4_phdr_cksum(ip4, 0);
	} else if (eth->ether_type == RTE_BE16(RTE_ETHER_TYPE_IPV6) && ip6->proto == IPPROTO_TCP) {
		l4 = sizeof(*eth) + sizeof(*ip6);
		end = l4 + rte_be_to_cpu_16(ip6->payload_len);
		sum = rte_ipv6_phdr_cksum(ip6, 0);
	} else {
		return true;
	}
	if (end > m->pkt_len || l4 > end)
		return true; /* the stack will count this malformed packet */
	sum += port_l4_sum(m, l4, end - l4);
	return (sum & 0xffff) + (sum >> 16) == 0xffff;
}

void port_check_rx(struct rp_port_queue *q, struct rte_mbuf **burst, uint16_t n)
{
	const uint64_t word = RTE_MBUF_F_RX_L4_CKSUM_MASK | RTE_MBUF_F_RX_IP_CKSUM_MASK;

	for (uint16_t i = 0; i < n; i++) {
		struct rte_mbuf *m = burst[i];

		/* A merged frame carries the checksum of one of its segments, or none. */
		if (m->ol_flags & RTE_MBUF_F_RX_LRO)
			continue;
		if (!q->distrust && q->to_check > 0 &&
			(m->ol_flags & RTE_MBUF_F_RX_L4_CKSUM_MASK) ==
				RTE_MBUF_F_RX_L4_CKSUM_GOOD) {
			q->to_check--;
			if (!checksum_is_valid(m)) {
				PORT_COUNT(&q->counters, rx_checksum_offload_errors, 1);
				RP_LOG(RP_LOG_PORT, RP_LOG_ERROR,
					"%s: the device reported a bad checksum as good; verifying checksums in "
					"software from now on",
					q->port->nic.device.name);
				q->distrust = true;
			}
		}
		/*
		 * Clear the flags to UNKNOWN. NONE stays, because such a frame has no checksum to
		 * verify.
		 */
		if (q->distrust &&
			(m->ol_flags & RTE_MBUF_F_RX_L4_CKSUM_MASK) != RTE_MBUF_F_RX_L4_CKSUM_NONE)
			m->ol_flags &= ~word;
	}
}
