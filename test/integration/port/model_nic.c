/* SPDX-License-Identifier: Apache-2.0 */
/*
 * A preloaded library that turns every af_packet device into a model of a NIC. The model computes
 * TCP checksums and segments TSO frames. Each environment variable MODEL_NIC_<TRAIT> adds one trait
 * of a real driver. test/harness/model_nic.py has the table of the traits and their sources.
 */
#include <dlfcn.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <rte_bus_vdev.h>
#include <rte_dev.h>
#include <rte_ethdev.h>
#include <rte_ip.h>
#include <rte_tcp.h>

#define NEXT(function) ((__typeof__(&function))dlsym(RTLD_NEXT, #function))

#define PORTS_MAX 4
#define QUEUES_MAX 4
#define RING_MAX 4096
#define FRAME_BYTES_MAX (UINT16_MAX + 128)
#define BOUNCE_BYTES (1 << 20)
#define RSS_KEY_BYTES 40

/* DPDK declares this function only for drivers. */
void *rte_eth_dev_allocate(const char *name);

static struct {
	unsigned stale_tso_payload, probe_ms, frame_buffers, segment_buffers, unreported_limits;
	unsigned late_rss, no_ipv6_checksum, burst_step, late_completions;
	unsigned damage_every;
	unsigned stays_on_bus;
	unsigned full_ring_blocks;
	unsigned pool_memory;
	unsigned external_by_va;
	unsigned ring_frames;
	unsigned buffer_bytes;
	const char *absent, *name_suffix;
} traits;

struct tx_queue {
	void *real;
	struct rte_mbuf *sent[RING_MAX]; /* buffers that wait for their completion */
	unsigned slot, bounce_at;
	uint8_t frame[FRAME_BYTES_MAX], bounce[BOUNCE_BYTES];
};

static struct nic {
	struct tx_queue queues[QUEUES_MAX];
	void *queue_pointers[QUEUES_MAX];
	struct rte_eth_rss_reta_entry64 rss_table;
	uint8_t rss_key[RSS_KEY_BYTES];
} nics[PORTS_MAX];

static eth_tx_burst_t real_transmit;
static eth_rx_burst_t real_receive;
static struct rte_mempool *wire_pool;
static unsigned configured_mtu;
static char name_on_bus[RTE_DEV_NAME_MAX_LEN];

static unsigned number(const char *variable)
{
	const char *value = getenv(variable);

	return value ? (unsigned)atoi(value) : 0;
}

__attribute__((constructor)) static void read_traits(void)
{
	traits.stale_tso_payload = number("MODEL_NIC_STALE_TSO_PAYLOAD");
	traits.probe_ms = number("MODEL_NIC_PROBE_MS");
	traits.frame_buffers = number("MODEL_NIC_FRAME_BUFFERS") ?: UINT16_MAX;
	traits.segment_buffers = number("MODEL_NIC_SEGMENT_BUFFERS") ?: traits.frame_buffers;
	traits.unreported_limits = number("MODEL_NIC_UNREPORTED_LIMITS");
	traits.late_rss = number("MODEL_NIC_LATE_RSS");
	traits.no_ipv6_checksum = number("MODEL_NIC_NO_IPV6_CHECKSUM");
	traits.burst_step = number("MODEL_NIC_BURST_STEP") ?: 1;
	traits.late_completions = number("MODEL_NIC_LATE_COMPLETIONS");
	traits.damage_every = number("MODEL_NIC_DAMAGE_EVERY");
	traits.stays_on_bus = number("MODEL_NIC_STAYS_ON_BUS");
	traits.full_ring_blocks = number("MODEL_NIC_FULL_RING_BLOCKS");
	traits.pool_memory = number("MODEL_NIC_POOL_MEMORY");
	traits.external_by_va = number("MODEL_NIC_EXTERNAL_BY_VA");
	traits.ring_frames = number("MODEL_NIC_RING_FRAMES");
	traits.buffer_bytes = number("MODEL_NIC_BUFFER_BYTES");
	traits.absent = getenv("MODEL_NIC_ABSENT");
	traits.name_suffix = getenv("MODEL_NIC_NAME_SUFFIX") ?: "";
}

/* Stops the process where a real NIC would hang, because a retransmission would hide a drop. */
static void require(bool condition, const char *fault)
{
	if (condition)
		return;
	fprintf(stderr, "model NIC: %s\n", fault);
	abort();
}

/* ---- the data path ---- */

/* Returns the number of buffers that contain bytes of the given range of a frame. */
static unsigned buffers_in(const struct rte_mbuf *m, unsigned from, unsigned bytes)
{
	unsigned count = 0;

	for (unsigned at = 0; m; at += m->data_len, m = m->next)
		count += at < from + bytes && at + m->data_len > from;
	return count;
}

/* Completes the headers of the segment whose payload starts at `offset` in that of frame m. */
static void finish_segment(struct rte_mbuf *segment, const struct rte_mbuf *m, unsigned offset)
{
	struct rte_ipv4_hdr *ip4 = rte_pktmbuf_mtod_offset(segment, void *, m->l2_len);
	struct rte_ipv6_hdr *ip6 = rte_pktmbuf_mtod_offset(segment, void *, m->l2_len);
	struct rte_tcp_hdr *tcp = rte_pktmbuf_mtod_offset(segment, void *, m->l2_len + m->l3_len);
	uint16_t ip_bytes = (uint16_t)(segment->pkt_len - m->l2_len);

	tcp->sent_seq = rte_cpu_to_be_32(rte_be_to_cpu_32(tcp->sent_seq) + offset);
	if (offset + segment->pkt_len < m->pkt_len)
		tcp->tcp_flags &= (uint8_t) ~(RTE_TCP_PSH_FLAG | RTE_TCP_FIN_FLAG);
	tcp->cksum = 0;
	if (m->ol_flags & RTE_MBUF_F_TX_IPV6) {
		require(!traits.no_ipv6_checksum, "a frame asks for an IPv6 checksum");
		ip6->payload_len = rte_cpu_to_be_16((uint16_t)(ip_bytes - sizeof(*ip6)));
		tcp->cksum = rte_ipv6_udptcp_cksum(ip6, tcp);
	} else {
		ip4->total_length = rte_cpu_to_be_16(ip_bytes);
		ip4->hdr_checksum = 0;
		ip4->hdr_checksum = rte_ipv4_cksum(ip4);
		tcp->cksum = rte_ipv4_udptcp_cksum(ip4, tcp);
	}
}

/* Copies a frame to q->frame and its payload to the bounce buffer. Returns that payload. */
static const uint8_t *fetch(struct tx_queue *q, const struct rte_mbuf *m, unsigned headers)
{
	unsigned bytes = m->pkt_len - headers, at = 0;
	bool stale = traits.stale_tso_payload && m->ol_flags & RTE_MBUF_F_TX_TCP_SEG &&
		     m->nb_segs > 1 && buffers_in(m, headers, bytes) == 1;
	uint8_t *payload;

	for (const struct rte_mbuf *part = m; part; at += part->data_len, part = part->next) {
		require(!traits.buffer_bytes || part->data_len <= traits.buffer_bytes,
			"a buffer is too large");
		memcpy(q->frame + at, rte_pktmbuf_mtod(part, void *), part->data_len);
	}
	if (q->bounce_at + bytes > BOUNCE_BYTES)
		q->bounce_at = 0;
	payload = q->bounce + q->bounce_at;
	q->bounce_at += bytes;
	if (!stale)
		memcpy(payload, q->frame + headers, bytes);
	return payload;
}

static void send_frame(struct tx_queue *q, const struct rte_mbuf *m)
{
	bool tso = m->ol_flags & RTE_MBUF_F_TX_TCP_SEG;
	bool checksum = tso || m->ol_flags & RTE_MBUF_F_TX_TCP_CKSUM;
	unsigned headers = checksum ? (unsigned)(m->l2_len + m->l3_len + m->l4_len) : 0;
	unsigned total = m->pkt_len - headers, step = tso ? m->tso_segsz : total, at = 0;
	const uint8_t *payload = fetch(q, m, headers);

	require(m->nb_segs <= traits.frame_buffers, "a frame has too many buffers");
	do {
		unsigned bytes = RTE_MIN(step, total - at);
		unsigned buffers = tso ? 1 + buffers_in(m, headers + at, bytes) : m->nb_segs;
		struct rte_mbuf *segment = rte_pktmbuf_alloc(wire_pool);
		char *data =
			segment ? rte_pktmbuf_append(segment, (uint16_t)(headers + bytes)) : NULL;

		require(buffers <= traits.segment_buffers, "a segment has too many buffers");
		require(data != NULL, "a segment does not fit a buffer of the wire");
		memcpy(data, q->frame, headers);
		memcpy(data + headers, payload + at, bytes);
		if (checksum)
			finish_segment(segment, m, at);
		if (real_transmit(q->real, &segment, 1) == 0)
			rte_pktmbuf_free(segment);
		at += bytes;
	} while (at < total);
}

/* Puts a buffer, or NULL, into the ring's next slot, and frees the slot's previous buffer. */
static void reuse_slot(struct tx_queue *q, struct rte_mbuf *buffer)
{
	if (q->sent[q->slot])
		rte_pktmbuf_free_seg(q->sent[q->slot]);
	q->sent[q->slot] = buffer;
	q->slot = (q->slot + 1) % traits.late_completions;
}

static bool has_buffer_with(const struct rte_mbuf *m, uint64_t flags)
{
	while (m && !(m->ol_flags & flags))
		m = m->next;
	return m != NULL;
}

static uint16_t transmit(void *queue, struct rte_mbuf **frames, uint16_t n)
{
	for (uint16_t i = 0; i < n; i++) {
		if (traits.pool_memory &&
			has_buffer_with(frames[i], RTE_MBUF_F_EXTERNAL | RTE_MBUF_F_INDIRECT))
			return i;
		require(!traits.external_by_va || !has_buffer_with(frames[i], RTE_MBUF_F_EXTERNAL),
			"the device got a virtual address");
		send_frame(queue, frames[i]);
		for (struct rte_mbuf *m = frames[i], *next; m; m = next) {
			next = m->next;
			if (traits.late_completions)
				reuse_slot(queue, m);
			else
				rte_pktmbuf_free_seg(m);
		}
	}
	return n;
}

static uint16_t prepare(void *queue, struct rte_mbuf **frames, uint16_t n)
{
	const uint64_t ipv6_checksum = RTE_MBUF_F_TX_IPV6 | RTE_MBUF_F_TX_TCP_CKSUM;

	for (uint16_t i = 0; i < n && traits.no_ipv6_checksum; i++)
		if ((frames[i]->ol_flags & ipv6_checksum) == ipv6_checksum)
			return i;
	return n;
}

static uint16_t receive(void *queue, struct rte_mbuf **frames, uint16_t n)
{
	static __thread unsigned large_frames;

	n = real_receive(queue, frames, (uint16_t)(n - n % traits.burst_step));
	for (uint16_t i = 0; i < n && traits.damage_every; i++) {
		frames[i]->ol_flags |= RTE_MBUF_F_RX_L4_CKSUM_GOOD;
		if (frames[i]->data_len > 1000 && ++large_frames % traits.damage_every == 0)
			rte_pktmbuf_mtod(frames[i], uint8_t *)[900] ^= 1;
	}
	return n;
}

/* ---- probing, capabilities, start and stop ---- */

/* DPDK itself must keep the true mode, in which it has no physical addresses without hugepages. */
enum rte_iova_mode rte_eal_iova_mode(void)
{
	Dl_info caller;

	if (traits.external_by_va && wire_pool && dladdr(__builtin_return_address(0), &caller) &&
		!strstr(caller.dli_fname, "librte_"))
		return RTE_IOVA_PA;
	return NEXT(rte_eal_iova_mode)();
}

static bool is_absent(void)
{
	return traits.absent && access(traits.absent, F_OK) == 0;
}

int rte_dev_remove(struct rte_device *device)
{
	if (traits.stays_on_bus)
		snprintf(name_on_bus, sizeof(name_on_bus), "%s", rte_dev_name(device));
	return NEXT(rte_dev_remove)(device);
}

int rte_vdev_init(const char *name, const char *args)
{
	if (strcmp(name, name_on_bus) == 0)
		return -EEXIST;
	if (is_absent())
		fprintf(stderr, "model NIC: a probe waits for the device\n");
	for (unsigned ms = 0; is_absent(); ms += 10) {
		if (ms >= traits.probe_ms)
			return -EIO;
		usleep(10000);
	}
	return NEXT(rte_vdev_init)(name, args);
}

void *rte_eth_dev_allocate(const char *name)
{
	bool model = strstr(name, "net_af_packet") == name;
	char full[RTE_ETH_NAME_MAX_LEN];

	snprintf(full, sizeof(full), "%s%s", name, model ? traits.name_suffix : "");
	return NEXT(rte_eth_dev_allocate)(full);
}

static bool is_model(const struct rte_eth_dev_info *info)
{
	return strcmp(info->driver_name, "net_af_packet") == 0;
}

static struct nic *nic_of(uint16_t port)
{
	require(port < PORTS_MAX, "the process has too many ports");
	return &nics[port];
}

static bool has_rss_enabled(uint16_t port)
{
	struct rte_eth_conf conf;

	return rte_eth_dev_conf_get(port, &conf) == 0 && conf.rxmode.mq_mode == RTE_ETH_MQ_RX_RSS;
}

int rte_eth_dev_info_get(uint16_t port, struct rte_eth_dev_info *info)
{
	int rc = NEXT(rte_eth_dev_info_get)(port, info);

	if (rc != 0 || !is_model(info))
		return rc;
	info->tx_offload_capa |= RTE_ETH_TX_OFFLOAD_TCP_CKSUM | RTE_ETH_TX_OFFLOAD_TCP_TSO;
	if (!traits.unreported_limits) {
		info->tx_desc_lim.nb_seg_max = (uint16_t)traits.frame_buffers;
		info->tx_desc_lim.nb_mtu_seg_max = (uint16_t)traits.segment_buffers;
	}
	if (traits.late_rss) {
		info->flow_type_rss_offloads = RTE_ETH_RSS_TCP | RTE_ETH_RSS_UDP;
		info->hash_key_size = RSS_KEY_BYTES;
		info->reta_size = has_rss_enabled(port) ? RTE_ETH_RETA_GROUP_SIZE : 0;
	}
	return 0;
}

int rte_eth_dev_configure(uint16_t port, uint16_t rx, uint16_t tx, const struct rte_eth_conf *conf)
{
	struct rte_eth_conf wire = *conf;

	configured_mtu = conf->rxmode.mtu;
	if (traits.ring_frames)
		wire.rxmode.mtu = RTE_ETHER_MTU;
	return NEXT(rte_eth_dev_configure)(port, rx, tx, &wire);
}

int rte_eth_rx_queue_setup(uint16_t port, uint16_t queue, uint16_t size, unsigned socket,
	const struct rte_eth_rxconf *conf, struct rte_mempool *pool)
{
	unsigned room = rte_pktmbuf_data_room_size(pool) - RTE_PKTMBUF_HEADROOM;
	unsigned per_frame = rte_align32pow2((configured_mtu + RTE_ETHER_HDR_LEN) / room + 1);

	require(size / per_frame >= traits.ring_frames, "the receive ring holds too few frames");
	require(!traits.full_ring_blocks || queue == 0 || conf->rx_drop_en,
		"a full receive ring would stop the other queues");
	return NEXT(rte_eth_rx_queue_setup)(port, queue, size, socket, conf, pool);
}

int rte_eth_dev_start(uint16_t port)
{
	struct rte_eth_fp_ops *ops = &rte_eth_fp_ops[port];
	struct nic *nic = nic_of(port);
	struct rte_eth_dev_info info;
	int rc = NEXT(rte_eth_dev_start)(port);

	if (rc != 0 || ops->tx_pkt_burst == transmit)
		return rc;
	if (rte_eth_dev_info_get(port, &info) != 0 || !is_model(&info))
		return 0;
	if (!wire_pool)
		wire_pool = rte_pktmbuf_pool_create(
			"model_nic", 63, 0, 0, RTE_MBUF_DEFAULT_BUF_SIZE, SOCKET_ID_ANY);
	require(wire_pool != NULL, "no memory is left for the buffers of the wire");
	require(info.nb_tx_queues <= QUEUES_MAX, "the port has too many queues");
	require(traits.late_completions <= RING_MAX, "the transmit ring is too large");
	for (uint16_t i = 0; i < info.nb_tx_queues; i++) {
		nic->queues[i].real = ops->txq.data[i];
		nic->queue_pointers[i] = &nic->queues[i];
	}
	real_transmit = ops->tx_pkt_burst;
	real_receive = ops->rx_pkt_burst;
	ops->txq.data = nic->queue_pointers;
	ops->tx_pkt_burst = transmit;
	ops->tx_pkt_prepare = prepare;
	ops->rx_pkt_burst = receive;
	return 0;
}

int rte_eth_tx_done_cleanup(uint16_t port, uint16_t queue, uint32_t count)
{
	for (unsigned i = 0; i < traits.late_completions; i++)
		reuse_slot(&nic_of(port)->queues[queue], NULL);
	return 0;
}

int rte_eth_dev_stop(uint16_t port)
{
	for (uint16_t queue = 0; queue < QUEUES_MAX; queue++)
		rte_eth_tx_done_cleanup(port, queue, 0);
	return NEXT(rte_eth_dev_stop)(port);
}

/* ---- RSS: the model stores the key and the table, but the kernel chooses a frame's queue ---- */

int rte_eth_dev_rss_hash_update(uint16_t port, struct rte_eth_rss_conf *conf)
{
	memcpy(nic_of(port)->rss_key, conf->rss_key, RSS_KEY_BYTES);
	return 0;
}

int rte_eth_dev_rss_hash_conf_get(uint16_t port, struct rte_eth_rss_conf *conf)
{
	memcpy(conf->rss_key, nic_of(port)->rss_key, RSS_KEY_BYTES);
	return 0;
}

int rte_eth_dev_rss_reta_update(
	uint16_t port, struct rte_eth_rss_reta_entry64 *table, uint16_t size)
{
	if (!has_rss_enabled(port) || size != RTE_ETH_RETA_GROUP_SIZE)
		return -EINVAL;
	nic_of(port)->rss_table = *table;
	return 0;
}

int rte_eth_dev_rss_reta_query(uint16_t port, struct rte_eth_rss_reta_entry64 *table, uint16_t size)
{
	*table = nic_of(port)->rss_table;
	return 0;
}
