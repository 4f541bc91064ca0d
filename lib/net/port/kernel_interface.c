/* SPDX-License-Identifier: Apache-2.0 */
/*
 * Checks that a port on a kernel interface will receive all of its frames. The drivers of such
 * ports start without an error even if most frames go to a queue or a socket that nobody reads.
 * This file also protects the MTU of a kernel interface that shares a NIC with a port, and
 * counts the frames that the packet sockets of a port miss.
 */
#include <dirent.h>
#include <errno.h>
#include <glob.h>
#include <ifaddrs.h>
#include <net/if.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/socket.h>
#include <unistd.h>

#include <linux/ethtool.h>
#include <linux/if_packet.h>
#include <linux/sockios.h>

#include <base/util/log.h>

#include "port_priv.h"

/* Runs an ioctl on an interface. If the ioctl fails, the request's value stays unchanged. */
static void ask_kernel(const char *interface, unsigned long command, struct ifreq *request)
{
	int fd = socket(AF_INET, SOCK_DGRAM | SOCK_CLOEXEC, 0);

	if (fd < 0)
		return;
	memcpy(request->ifr_name, interface, IF_NAMESIZE);
	ioctl(fd, command, request);
	close(fd);
}

/* Runs an ethtool query. If the interface does not support the query, `query` stays unchanged. */
static void ask_ethtool(const char *interface, void *query)
{
	ask_kernel(interface, SIOCETHTOOL, &(struct ifreq){.ifr_data = query});
}

/* An AF_XDP socket receives from only one of the interface's queues. */
static int check_xdp_queues(const struct rp_port *p, const struct port_nic *nic,
	const char *interface, char *error, size_t error_size)
{
	struct ethtool_channels channels = {.cmd = ETHTOOL_GCHANNELS};
	unsigned queues;

	ask_ethtool(interface, &channels);
	queues = channels.combined_count + channels.rx_count;
	if (queues <= p->queue_count)
		return 0;
	if (!port_device_arg(&nic->device, "start_queue"))
		return port_fail(error, error_size, -EINVAL,
			"port %s: interface %s has %u receive queues, but the port reads only %u and "
			"would miss the frames of the others; run `ethtool -L %s %s %u`%s, or steer the "
			"port's traffic to one queue and name that queue with start_queue=",
			nic->device.name, interface, queues, p->queue_count, interface,
			channels.combined_count > 0 ? "combined" : "rx", p->queue_count,
			channels.combined_count > 0
				? ""
				: " (for a veth pair, also reduce tx at the other end)");
	RP_LOG(RP_LOG_PORT, RP_LOG_WARNING,
		"%s: interface %s has %u receive queues, and the port reads only %u; make sure that "
		"`ethtool -X` or `ethtool -N` steers all of the port's traffic, including ARP, to "
		"start_queue",
		nic->device.name, interface, queues, p->queue_count);
	return 0;
}

/* An XDP program does not see a VLAN tag that the NIC has removed. */
static void check_xdp_vlan(const struct port_nic *nic, const char *interface)
{
	struct ethtool_value flags = {.cmd = ETHTOOL_GFLAGS};

	ask_ethtool(interface, &flags);
	if (flags.data & ETH_FLAG_RXVLAN)
		RP_LOG(RP_LOG_PORT, RP_LOG_WARNING,
			"%s: interface %s removes VLAN tags, so the port may drop its frames as "
			"untagged; run `ethtool -K %s rxvlan off`",
			nic->device.name, interface, interface);
}

int port_kernel_interface_check_exists(
	const struct port_device *device, char *error, size_t error_size)
{
	bool needs_interface = strncmp(device->name, "net_af_", strlen("net_af_")) == 0;
	const char *interface = port_device_arg(device, "iface");

	if (!needs_interface || !interface || if_nametoindex(interface) != 0)
		return 0;
	return port_fail(error, error_size, -ENODEV,
		"device %s: interface %s: %s; the interface of iface= must exist and be up",
		device->name, interface, strerror(ENODEV));
}

int port_kernel_interface_check(
	const struct rp_port *p, const struct port_nic *nic, char *error, size_t error_size)
{
	char interface[IF_NAMESIZE] = "";
	struct rte_eth_dev_info info;

	if (!nic->attached || rte_eth_dev_info_get(nic->ethdev_id, &info) != 0 ||
		!if_indextoname(info.if_index, interface))
		return 0;
	/* The kernel spreads the frames over all the packet sockets that the driver has opened. */
	if (strcmp(info.driver_name, "net_af_packet") == 0 && info.max_rx_queues > p->queue_count)
		return port_fail(error, error_size, -EINVAL,
			"port %s: qpairs opens %u receive queues, but the port reads only %u and would "
			"miss the frames of the others; remove the argument qpairs",
			nic->device.name, info.max_rx_queues, p->queue_count);
	if (strcmp(info.driver_name, "net_af_xdp") != 0)
		return 0;
	if (p->config.vlan != 0)
		check_xdp_vlan(nic, interface);
	return check_xdp_queues(p, nic, interface, error, error_size);
}

static bool is_packet_socket(int fd, unsigned interface)
{
	struct sockaddr_ll address = {0};
	socklen_t length = sizeof(address);

	if (getsockname(fd, (struct sockaddr *)&address, &length) != 0)
		return false;
	return address.sll_family == AF_PACKET && (unsigned)address.sll_ifindex == interface;
}

/* The driver has no function that returns its sockets. */
void port_kernel_interface_find_sockets(struct port_nic *nic)
{
	struct rte_eth_dev_info info;
	DIR *fds;

	nic->packet_socket_count = 0;
	if (rte_eth_dev_info_get(nic->ethdev_id, &info) != 0)
		return;
	fds = strcmp(info.driver_name, "net_af_packet") == 0 ? opendir("/proc/self/fd") : NULL;
	if (!fds)
		return;
	for (const struct dirent *e = readdir(fds); e; e = readdir(fds)) {
		int fd = e->d_name[0] == '.' ? -1 : atoi(e->d_name);

		if (is_packet_socket(fd, info.if_index) && nic->packet_socket_count < RP_SHARDS_MAX)
			nic->packet_sockets[nic->packet_socket_count++] = fd;
	}
	closedir(fds);
}

uint64_t port_kernel_interface_take_drops(const struct port_nic *nic)
{
	uint64_t drops = 0;

	for (unsigned i = 0; i < nic->packet_socket_count; i++) {
		struct tpacket_stats stats = {0};
		socklen_t length = sizeof(stats);

		/* The kernel clears the counters, so a newer driver counts no frame again. */
		getsockopt(nic->packet_sockets[i], SOL_PACKET, PACKET_STATISTICS, &stats, &length);
		drops += stats.tp_drops;
	}
	return drops;
}

/* Finds the kernel's interface with a MAC address. Leaves `interface` unchanged without one. */
static void find_by_mac(const uint8_t *mac, char interface[IF_NAMESIZE])
{
	struct ifaddrs *all;

	if (getifaddrs(&all) != 0)
		return;
	for (const struct ifaddrs *i = all; i; i = i->ifa_next) {
		const struct sockaddr_ll *link = (const void *)i->ifa_addr;

		if (link && link->sll_family == AF_PACKET && memcmp(link->sll_addr, mac, 6) == 0)
			snprintf(interface, IF_NAMESIZE, "%s", i->ifa_name);
	}
	freeifaddrs(all);
}

uint32_t port_kernel_interface_mtu(const struct port_device *device)
{
	char interface[IF_NAMESIZE] = "", pattern[128];
	struct ifreq kernel = {0};
	glob_t found;

	if (device->bus == PORT_BUS_MAC) {
		find_by_mac(device->mac, interface);
	} else if (device->bus == PORT_BUS_PCI) {
		snprintf(pattern, sizeof(pattern), "/sys/bus/pci/devices/%s/net/*", device->name);
		if (glob(pattern, 0, NULL, &found) == 0)
			snprintf(interface, sizeof(interface), "%s",
				strrchr(found.gl_pathv[0], '/') + 1);
		globfree(&found);
	} else {
		snprintf(
			interface, sizeof(interface), "%s", port_device_arg(device, "iface") ?: "");
	}
	if (interface[0] != '\0')
		ask_kernel(interface, SIOCGIFMTU, &kernel);
	return (uint32_t)kernel.ifr_mtu;
}

int port_device_mtu(const struct rp_port *p, const struct rte_eth_dev_info *info, char *error,
	size_t error_size)
{
	struct ifreq kernel = {.ifr_mtu = p->mtu};
	char interface[IF_NAMESIZE] = "";

	if (p->driver.bifurcated && if_indextoname(info->if_index, interface))
		ask_kernel(interface, SIOCGIFMTU, &kernel);
	if (kernel.ifr_mtu < p->mtu && p->flow_isolation)
		return port_fail(error, error_size, -EINVAL,
			"port %s: mtu %u would raise the MTU of the kernel's interface %s, which shares "
			"the NIC; set mtu to %d, or run `ip link set %s mtu %u`",
			p->nic.device.name, p->mtu, interface, kernel.ifr_mtu, interface, p->mtu);
	if (kernel.ifr_mtu <= p->mtu)
		return p->mtu;
	RP_LOG(RP_LOG_PORT, RP_LOG_WARNING,
		"%s: the NIC keeps the MTU %d of the kernel's interface %s, and the port sends packets "
		"of at most %u bytes; receiving is faster if both have the same MTU",
		p->nic.device.name, kernel.ifr_mtu, interface, p->mtu);
	return RP_MIN(kernel.ifr_mtu, (int)info->max_mtu);
}
