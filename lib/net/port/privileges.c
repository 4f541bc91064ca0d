/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Works out which Linux capabilities and socket files the open devices need. The daemon keeps only
 * these when it drops its privileges.
 */

#include <linux/capability.h>
#include <string.h>

#include <rte_bus.h>
#include <rte_dev.h>
#include <rte_ethdev.h>

#include <base/util/units.h>
#include <net/port/privileges.h>

#include "port_priv.h"

#define CAP(name) (1ull << CAP_##name)

/** Drivers that work through the kernel's network stack, by a part of the driver's name. */
static const struct {
	const char *name;
	uint64_t capabilities;
} kernel_drivers[] = {
	/* Each start of the device sets the interface's flags, and each probe locks the rings. */
	{"af_packet", CAP(NET_ADMIN) | CAP(NET_RAW) | CAP(IPC_LOCK)},
	{"pcap", CAP(NET_RAW)},
	{"tap", CAP(NET_ADMIN)},
	/* libxdp looks its program up by ID to detach it, which needs CAP_SYS_ADMIN. */
	{"af_xdp", CAP(NET_ADMIN) | CAP(NET_RAW) | CAP(BPF) | CAP(IPC_LOCK) | CAP(SYS_ADMIN)},
	/* See "Run as Non-Root" in DPDK's guide to the mlx5 common driver. */
	{"mlx", CAP(NET_ADMIN) | CAP(NET_RAW) | CAP(IPC_LOCK)},
	{"mana", CAP(NET_ADMIN) | CAP(NET_RAW) | CAP(IPC_LOCK)},
};

static uint64_t device_capabilities(const struct rte_eth_dev_info *info)
{
	const struct rte_bus *bus = info->device ? rte_dev_bus(info->device) : NULL;
	uint64_t capabilities = 0;

	for (unsigned i = 0; info->driver_name && i < RP_ARRAY_SIZE(kernel_drivers); i++)
		if (strstr(info->driver_name, kernel_drivers[i].name))
			capabilities |= kernel_drivers[i].capabilities;
	if (!bus || strcmp(rte_bus_name(bus), "vdev") == 0)
		return capabilities;
	/* A DMA mapping pins its pages, which counts against the memlock limit. */
	capabilities |= CAP(IPC_LOCK);
	/* Without an IOMMU, DPDK reads /proc/self/pagemap and opens root's files of the device. */
	if (rte_eal_iova_mode() == RTE_IOVA_PA)
		capabilities |= CAP(SYS_ADMIN) | CAP(SYS_RAWIO) | CAP(DAC_OVERRIDE);
	return capabilities;
}

uint64_t rp_port_capabilities(void)
{
	uint64_t capabilities = 0;

	/* RTE_ETH_FOREACH_DEV would skip devices that another device owns. */
	for (uint16_t id = 0; id < RTE_MAX_ETHPORTS; id++) {
		struct rte_eth_dev_info info;

		if (rte_eth_dev_is_valid_port(id) && rte_eth_dev_info_get(id, &info) == 0)
			capabilities |= device_capabilities(&info);
	}
	return capabilities;
}

const char *rp_port_socket_path(const struct rp_port *port, bool *bound)
{
	const struct port_driver *driver = &port->driver;

	if (driver->socket_devarg[0] == '\0' ||
		port_device_is(&port->nic.device, driver->socket_abstract_when))
		return NULL;
	*bound = port_device_is(&port->nic.device, driver->socket_bound_when);
	return port_device_arg(&port->nic.device, driver->socket_devarg);
}
