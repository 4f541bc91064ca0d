/* SPDX-License-Identifier: Apache-2.0 */

/* Translates ringperf's options into ports and streams. See ports.h. */

#include <errno.h>
#include <stdarg.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <rte_ethdev.h>

#include "ports.h"

/** The default RSS key of most NICs, which spreads consecutive addresses evenly. */
static const uint8_t rss_key[RP_PORT_RSS_KEY_BYTES] = {0x6d, 0x5a, 0x56, 0xda, 0x25, 0x5b, 0x0e,
	0xc2, 0x41, 0x67, 0x25, 0x3d, 0x43, 0xa3, 0x8f, 0xb0, 0xd0, 0xca, 0x2b, 0xcb, 0xae, 0x7b,
	0x30, 0xb4, 0x77, 0xcb, 0x2d, 0xa3, 0x80, 0x30, 0xf2, 0x0c, 0x6a, 0x42, 0xb7, 0x3b, 0xbe,
	0xac, 0x01, 0xfa};

/** The ring size of net_virtio_user in its driver file. */
#define VIRTIO_RING_DEFAULT 1024u

__attribute__((format(printf, 2, 3))) static int refuse(char *error, const char *format, ...)
{
	va_list args;

	va_start(args, format);
	vsnprintf(error, RP_PORT_ERROR_SIZE, format, args);
	va_end(args);
	return -EINVAL;
}

static bool has_prefix(const char *text, const char *prefix)
{
	return strncmp(text, prefix, strlen(prefix)) == 0;
}

/*
 * Writes the device argument that --rxd and --txd require. The driver of a NIC follows the number
 * of descriptors, but the driver of a virtual device ignores that number.
 */
static int ring_argument(
	const char *device, const struct perf_options *o, char text[32], char *error)
{
	unsigned larger = RP_MAX(o->rx_descriptors, o->tx_descriptors);
	int name = (int)strcspn(device, ",");

	if (larger == 0 || rp_port_needs_pci(device))
		return 0;
	if (strstr(device, ",rsize=") || strstr(device, ",queue_size="))
		return refuse(error,
			"device %.*s: its arguments already set the ring size; remove --rxd and --txd",
			name, device);
	if (has_prefix(device, "net_virtio_user")) {
		snprintf(text, 32, ",queue_size=%u",
			RP_MAX(rte_align32pow2(larger), VIRTIO_RING_DEFAULT));
		return 0;
	}
	if (!has_prefix(device, "net_memif") || strstr(device, ",role=server"))
		return refuse(error,
			"device %.*s cannot follow --rxd and --txd, because its driver or its peer "
			"chooses the ring size; remove these options, or give them to the virtio-user "
			"end or the memif client",
			name, device);
	if (o->rx_descriptors != o->tx_descriptors || !rte_is_power_of_2(larger))
		return refuse(error,
			"device %.*s has one size for all rings; give the same power of 2 to --rxd and --txd",
			name, device);
	snprintf(text, 32, ",rsize=%d", __builtin_ctz(larger));
	return 0;
}

int perf_ports_check_rings(const struct perf_options *o, char *error)
{
	char argument[32];
	int rc = 0;

	for (unsigned i = 0; rc == 0 && i < o->device_count; i++)
		rc = ring_argument(o->devices[i], o, argument, error);
	return rc;
}

int perf_ports_configure(struct perf_ports *p, const struct perf_options *o, char *error)
{
	for (unsigned i = 0; i < o->device_count; i++) {
		char argument[32] = "";
		int rc = ring_argument(o->devices[i], o, argument, error);

		if (rc < 0)
			return rc;
		if ((size_t)snprintf(p->devices[i], sizeof(p->devices[i]), "%s%s", o->devices[i],
			    argument) >= sizeof(p->devices[i]))
			return refuse(error,
				"the device string of port %u is longer than %zu bytes", i,
				sizeof(p->devices[i]) - 1);
		p->configs[i] = (struct rp_port_config){
			.device = p->devices[i],
			.driver_config = o->driver_config,
			.vlan = o->vlan,
			.queues = o->rx_queues,
			.rx_descriptors = o->rx_descriptors,
			.tx_descriptors = o->tx_descriptors,
			.mtu = o->mtu,
			.checksum = o->checksum,
			.tso = o->tso,
			.lro = o->lro,
			.rss_key = rss_key,
			.rss_udp = true,
			.impair_rx = o->impair,
			.impair_seed = 1 + 2 * PERF_PORT_QUEUES_MAX * i,
		};
		rc = rp_port_check(&p->configs[i], error, RP_PORT_ERROR_SIZE);
		if (rc < 0)
			return rc;
	}
	return 0;
}

static int check_granted(const struct rp_port_info *info, const struct perf_options *o, char *error)
{
	if (info->queues != o->rx_queues)
		return refuse(error, "device %s has only %u queue pairs; lower --rxq and --txq",
			info->device, info->queues);
	if (o->rx_descriptors > 0 && info->rx_descriptors != o->rx_descriptors)
		return refuse(error, "device %s cannot use %u receive descriptors; try --rxd %u",
			info->device, o->rx_descriptors, info->rx_descriptors);
	if (o->tx_descriptors > 0 && info->tx_descriptors != o->tx_descriptors)
		return refuse(error, "device %s cannot use %u transmit descriptors; try --txd %u",
			info->device, o->tx_descriptors, info->tx_descriptors);
	return 0;
}

static void make_streams(struct perf_ports *p, const struct perf_options *o)
{
	unsigned used[PERF_PORTS_MAX], count = 0;

	for (unsigned port = 0; port < p->count; port++)
		if (perf_port_forwards(o, port))
			used[count++] = port;
	for (uint16_t queue = 0; queue < o->rx_queues; queue++)
		for (unsigned i = 0; i < count; i++) {
			unsigned pair = used[(i ^ 1) < count ? i ^ 1 : i];

			p->streams[p->stream_count++] = (struct perf_stream){
				.rx_port = used[i],
				.tx_port = pair,
				.queue = queue,
				.rx = rp_port_queue(p->port[used[i]], queue),
				.tx = rp_port_queue(p->port[pair], queue),
			};
		}
}

int perf_ports_create(struct perf_ports *p, const struct perf_options *o, char *error)
{
	for (unsigned i = 0; i < o->device_count; i++) {
		int rc;

		p->port[i] = rp_port_create(&p->configs[i], error, RP_PORT_ERROR_SIZE);
		if (!p->port[i])
			return -errno;
		p->count = i + 1;
		rp_port_info(p->port[i], &p->infos[i]);
		rc = check_granted(&p->infos[i], o, error);
		if (rc < 0)
			return rc;
	}
	make_streams(p, o);
	return 0;
}

void perf_ports_destroy(struct perf_ports *p)
{
	/*
	 * A port holds forwarded mbufs of its pair, which must return before their pool is freed.
	 */
	for (unsigned i = 0; i < p->stream_count; i++)
		if (p->streams[i].tx_port != p->streams[i].rx_port) {
			rp_port_stop(p->port[p->streams[i].tx_port]);
			rp_port_tx_flush(p->streams[i].tx, 0);
		}
	for (unsigned i = 0; i < p->count; i++)
		rp_port_destroy(p->port[i]);
}

bool perf_mac_parse(const char *text, uint8_t mac[6])
{
	struct rte_ether_addr address;

	if (rte_ether_unformat_addr(text, &address) != 0)
		return false;
	memcpy(mac, &address, sizeof(address));
	return true;
}

const char *perf_mac_text(const uint8_t mac[6], char text[PERF_MAC_TEXT_SIZE])
{
	snprintf(text, PERF_MAC_TEXT_SIZE, RTE_ETHER_ADDR_PRT_FMT, mac[0], mac[1], mac[2], mac[3],
		mac[4], mac[5]);
	return text;
}

struct perf_queue_counters perf_ports_counters(const struct perf_ports *p, unsigned port)
{
	struct perf_queue_counters sum = {0};

	for (uint16_t i = 0; i < p->infos[port].queues; i++) {
		const struct rp_port_queue_counters *q =
			rp_port_queue_counters(rp_port_queue(p->port[port], i));

#define RP_PORT_QUEUE_COUNTER(name, text) \
	sum.name += atomic_load_explicit(&q->name, memory_order_relaxed);
#include <net/port/port_counters.def>
	}
	return sum;
}

/* Returns a port's ethdev, which no helper thread resets or closes until the next supervision. */
static uint16_t take_ethdev(const struct perf_ports *p, unsigned port)
{
	struct rp_port_info info;

	rp_port_end_helper(p->port[port]);
	rp_port_info(p->port[port], &info);
	return info.ethdev_id;
}

struct perf_device_stats perf_ports_device_stats(const struct perf_ports *p, unsigned port)
{
	struct rte_eth_stats stats = {0};

	(void)rte_eth_stats_get(take_ethdev(p, port), &stats);
	return (struct perf_device_stats){
		.rx_missed = stats.imissed,
		.rx_errors = stats.ierrors,
		.rx_no_mbuf = stats.rx_nombuf,
	};
}

void perf_ports_print_xstats(const struct perf_ports *p, unsigned port)
{
	uint16_t id = take_ethdev(p, port);
	int n = rte_eth_xstats_get_names(id, NULL, 0);
	struct rte_eth_xstat_name *names = calloc(n > 0 ? (size_t)n : 1, sizeof(*names));
	struct rte_eth_xstat *values = calloc(n > 0 ? (size_t)n : 1, sizeof(*values));

	if (names && values && n > 0 && rte_eth_xstats_get_names(id, names, (unsigned)n) == n &&
		rte_eth_xstats_get(id, values, (unsigned)n) == n)
		for (int i = 0; i < n; i++)
			printf("%s: %" PRIu64 "\n", names[i].name, values[i].value);
	free(names);
	free(values);
}

void perf_ports_reset_device_stats(const struct perf_ports *p, unsigned port)
{
	(void)rte_eth_xstats_reset(take_ethdev(p, port));
}

const char *perf_ports_driver_name(const struct perf_ports *p, unsigned port)
{
	struct rte_eth_dev_info info;

	if (rte_eth_dev_info_get(take_ethdev(p, port), &info) != 0)
		return p->infos[port].driver;
	return info.driver_name;
}
