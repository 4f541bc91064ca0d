/* SPDX-License-Identifier: Apache-2.0 */
/*
 * Checks that a port on a kernel interface will receive all of its frames. The drivers of such
 * ports start without an error even if most frames go to a queue or a socket that nobody reads.
 */
#include <errno.h>
#include <net/if.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/socket.h>
#include <unistd.h>

#include <linux/ethtool.h>
#include <linux/sockios.h>

#include <base/util/log.h>

#include "port_priv.h"

/* Runs an ethtool query. If the interface does not support the query, `query` stays unchanged. */
static void ask_ethtool(const char *interface, void *query)
{
	struct ifreq request = {.ifr_data = query};
	int fd = socket(AF_INET, SOCK_DGRAM | SOCK_CLOEXEC, 0);

	if (fd < 0)
		return;
	memcpy(request.ifr_name, interface, IF_NAMESIZE);
	ioctl(fd, SIOCETHTOOL, &request);
	close(fd);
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
