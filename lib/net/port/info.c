/* SPDX-License-Identifier: Apache-2.0 */

/* Read-only queries about a port: its settings, addresses, link state, queues and counters. */

#include <stdio.h>
#include <string.h>

#include <rte_eal.h>

#include "port_priv.h"

static void describe(const struct rp_port *p, struct rp_port_info *info)
{
	*info = (struct rp_port_info){
		.ethdev_id = p->nic.ethdev_id,
		.mtu = p->mtu,
		.queues = p->queue_count,
		.rx_descriptors = p->rx_descriptors,
		.tx_descriptors = p->tx_descriptors,
		.flags = p->flags,
		.rss_table_size = p->flags & RP_PORT_RSS
					  ? RP_MIN(p->rss_table_size, RP_PORT_RSS_TABLE_MAX)
					  : 0,
		.tso_buffer_bytes_max = (uint16_t)p->driver.tso_buffer_bytes_max,
		.socket = p->socket_id,
		.reads_external = !p->driver.external_by_va || rte_eal_iova_mode() == RTE_IOVA_VA,
		.is_refusing = p->checked_ns < p->refusing_until_ns,
		.speed_mbps = p->speed_mbps,
		.members = (uint8_t)p->member_count,
	};
	if (p->queues[0].tso) {
		info->tso_mbufs_max = p->queues[0].limits.tso;
		info->tso_segment_mbufs_max = p->queues[0].limits.tso_window;
	}
	for (unsigned i = 0; i < p->member_count; i++)
		info->members_up += p->members[i].usable;
	snprintf(info->device, sizeof(info->device), "%s", p->nic.device.name);
	snprintf(info->driver, sizeof(info->driver), "%s", p->driver.name);
	snprintf(info->driver_config, sizeof(info->driver_config), "%s", p->driver.origin);
	memcpy(info->mac, p->mac, sizeof(info->mac));
}

void port_publish_info(struct rp_port *p)
{
	pthread_mutex_lock(&p->helper.lock);
	describe(p, &p->helper.info);
	pthread_mutex_unlock(&p->helper.lock);
}

void rp_port_info(const struct rp_port *p, struct rp_port_info *info)
{
	pthread_mutex_t *lock = (pthread_mutex_t *)(uintptr_t)&p->helper.lock;

	pthread_mutex_lock(lock);
	*info = p->helper.info;
	info->link_up = rp_port_link_up(p);
	pthread_mutex_unlock(lock);
}

const struct rp_port_counters *rp_port_counters(const struct rp_port *p)
{
	return &p->counters;
}

bool rp_port_link_up(const struct rp_port *p)
{
	return atomic_load_explicit(&p->link_up, memory_order_relaxed);
}

struct rp_port_queue *rp_port_queue(struct rp_port *p, uint16_t index)
{
	return index < p->queue_count ? &p->queues[index] : NULL;
}

struct rte_mempool *rp_port_queue_pool(const struct rp_port_queue *q)
{
	return q->pool;
}

const struct rp_port_queue_counters *rp_port_queue_counters(const struct rp_port_queue *q)
{
	return &q->counters;
}

unsigned port_addresses(const struct rp_port *p, struct rp_port_address out[PORT_ADDRESSES_MAX])
{
	const uint8_t *mac = p->mac;
	unsigned count = p->config.address_count;
	bool has_ipv6 = false;

	for (unsigned i = 0; i < count; i++) {
		out[i] = p->config.addresses[i];
		has_ipv6 |= out[i].six;
		if (out[i].six && out[i].bytes[0] == 0xfe && (out[i].bytes[1] & 0xc0) == 0x80)
			mac = NULL;
	}
	/* Without a configured link-local address, the stack derives one (RFC 4291, appendix A). */
	if (has_ipv6 && mac)
		out[count++] = (struct rp_port_address){.six = true,
			.bytes = {0xfe, 0x80, [8] = mac[0] ^ 2, mac[1], mac[2], 0xff, 0xfe, mac[3],
				mac[4], mac[5]}};
	return count;
}
