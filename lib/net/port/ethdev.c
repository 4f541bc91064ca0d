/* SPDX-License-Identifier: Apache-2.0 */
/* Moves a port's device through its states: attaches, configures, starts, stops and detaches it. */
#include <errno.h>
#include <stdio.h>
#include <string.h>

#include <rte_errno.h>
#include <rte_ethdev.h>

#include <base/util/assert.h>
#include <base/util/log.h>
#include <net/port/quiesce.h>

#include "port_priv.h"

#define DRAIN_ROUNDS 64

static void append_remedy(const struct rp_port *p, char *error, size_t error_size)
{
	size_t length = error ? strlen(error) : 0;

	if (length > 0 && p->driver.remedy[0] != '\0')
		snprintf(error + length, error_size - length, "; %s", p->driver.remedy);
}

/*
 * Calls into a driver that asks for quiescing are made under the quiesce mutex, which holds back
 * that driver's interrupt callbacks. Other drivers, such as iavf and ena, wait for their callbacks
 * during a call.
 */
static void enter_driver(const struct rp_port *p)
{
	if (p->driver.quiesce_interrupts)
		quiesce_mutex_lock(NULL);
}

static void leave_driver(const struct rp_port *p)
{
	if (p->driver.quiesce_interrupts)
		quiesce_mutex_unlock();
}

/* Changes the state, and admits the shards to the device only while the port is running. */
static void set_state(struct rp_port *p, enum port_state state)
{
	if ((state == PORT_RUNNING) != (p->state == PORT_RUNNING)) {
		rp_quiesce_all();
		for (uint16_t i = 0; i < p->queue_count; i++) {
			p->queues[i].running = state == PORT_RUNNING;
			p->queues[i].kernel_frames =
				i == 0 && state == PORT_RUNNING ? p->kernel_frames : NULL;
		}
		rp_quiesce_release();
	}
	p->state = state;
}

/* ---- configuration ---- */

static int set_up_queues(
	struct rp_port *p, const struct rte_eth_dev_info *info, const struct port_negotiated *n)
{
	struct rte_eth_rxconf rx = info->default_rxconf;
	struct rte_eth_txconf tx = info->default_txconf;
	int rc = 0;

	rx.offloads = n->conf.rxmode.offloads;
	tx.offloads = n->conf.txmode.offloads;
	/* Otherwise one full ring stops all queues of some NICs, such as ixgbe. */
	rx.rx_drop_en |= p->queue_count > 1;
	if (p->driver.rings_tx_free > 0)
		tx.tx_free_thresh = (uint16_t)RP_MIN(p->driver.rings_tx_free,
			p->tx_descriptors > 8 ? p->tx_descriptors - 8u : 1u);
	for (uint16_t i = 0; rc == 0 && i < p->queue_count; i++) {
		unsigned socket = (unsigned)p->queues[i].pool->socket_id;

		rc = rte_eth_rx_queue_setup(
			p->nic.ethdev_id, i, p->rx_descriptors, socket, &rx, p->queues[i].pool);
		if (rc == 0)
			rc = rte_eth_tx_queue_setup(
				p->nic.ethdev_id, i, p->tx_descriptors, socket, &tx);
	}
	return rc;
}

/* The stack learns the offloads once, so a device that returns must still provide them. */
static int accept_flags(struct rp_port *p, uint32_t flags, char *error, size_t error_size)
{
	const uint32_t promised = RP_PORT_TX_IPV4_CKSUM | RP_PORT_TX_TCP_CKSUM | RP_PORT_TX_TSO;

	if (p->created && (p->flags & promised & ~flags) != 0)
		return port_fail(error, error_size, -ENOTSUP,
			"port %s: the device came back without offloads that it had; restart the node",
			p->nic.device.name);
	p->flags = flags;
	return 0;
}

static bool is_lacp_bond(const struct rp_port *p)
{
	return p->member_count > 0 && p->config.bond_mode == RP_PORT_BOND_LACP;
}

/* Makes a NIC receive the frames for the port's MAC address. */
static void assign_mac(const struct rp_port *p, const struct port_nic *nic)
{
	struct rte_ether_addr mac;

	memcpy(mac.addr_bytes, p->mac, sizeof(p->mac));
	if (rte_eth_dev_default_mac_addr_set(nic->ethdev_id, &mac) != 0)
		rte_eth_promiscuous_enable(nic->ethdev_id);
}

/* Reads a NIC's MAC address into *mac. Returns true if the address differs from the port's. */
static bool has_other_mac(
	const struct rp_port *p, const struct port_nic *nic, struct rte_ether_addr *mac)
{
	if (rte_eth_macaddr_get(nic->ethdev_id, mac) != 0 || rte_is_zero_ether_addr(mac))
		return false;
	return memcmp(mac->addr_bytes, p->mac, sizeof(p->mac)) != 0;
}

/* The stack also learns the MAC address once, so a replacement NIC is given the same address. */
static void adopt_mac(struct rp_port *p)
{
	struct rte_ether_addr mac;

	if (p->driver.own_mac || !has_other_mac(p, &p->nic, &mac))
		return;
	if (p->created)
		assign_mac(p, &p->nic);
	else
		memcpy(p->mac, mac.addr_bytes, sizeof(p->mac));
}

/*
 * Gives the port's MAC address to all members of an LACP bond, because the switch may send a frame
 * to any member. The bonding driver skips a member whose link comes up after the bond's start.
 */
static void assign_member_macs(const struct rp_port *p)
{
	for (unsigned i = 0; i < p->member_count; i++) {
		const struct port_nic *member = &p->members[i];
		struct rte_ether_addr mac;

		if (member->attached && has_other_mac(p, member, &mac))
			assign_mac(p, member);
	}
}

static int configure(struct rp_port *p, char *error, size_t error_size)
{
	uint16_t id = p->nic.ethdev_id;
	struct rte_eth_dev_info info;
	struct port_negotiated n;
	uint64_t mark = port_log_mark();
	int rc = rte_eth_dev_info_get(id, &info);

	if (rc < 0)
		return port_nic_fail(
			&p->nic, rc, mark, "read the device's capabilities", error, error_size);
	rc = port_negotiate(p, &info, &n, error, error_size);
	if (rc == 0)
		rc = accept_flags(p, n.flags, error, error_size);
	if (rc == 0)
		rc = port_kernel_interface_check(p, &p->nic, error, error_size);
	for (unsigned i = 0; i < p->member_count && rc == 0; i++)
		rc = port_kernel_interface_check(p, &p->members[i], error, error_size);
	if (rc == 0 && p->flow_isolation)
		rc = port_isolation_enable(p, error, error_size);
	if (rc < 0)
		return rc;
	n.conf.intr_conf.rmv = (*info.dev_flags & RTE_ETH_DEV_INTR_RMV) != 0;
	n.conf.intr_conf.rxq = port_wants_interrupts(p);
	rc = rte_eth_dev_configure(id, p->queue_count, p->queue_count, &n.conf);
	/* A driver's limits and defaults can depend on the configuration. */
	if (rc == 0)
		rc = rte_eth_dev_info_get(id, &info);
	if (rc < 0)
		return port_nic_fail(&p->nic, rc, mark, "configure the device", error, error_size);
	rc = rte_eth_dev_adjust_nb_rx_tx_desc(id, &p->rx_descriptors, &p->tx_descriptors);
	errno = 0;
	if (rc == 0)
		rc = set_up_queues(p, &info, &n);
	/* The af_xdp driver returns -EINVAL for every failure, and leaves the cause in errno. */
	if (rc < 0 && errno == EBUSY && strcmp(info.driver_name, "net_af_xdp") == 0)
		return port_fail(error, error_size, -EAGAIN,
			"port %s: another AF_XDP socket is using the interface's queue; stop the "
			"process that has that socket, or choose another queue with start_queue=",
			p->nic.device.name);
	if (rc < 0)
		return port_nic_fail(&p->nic, rc, mark, "set up its queues", error, error_size);
	rc = port_read_limits(p, &info, &n, error, error_size);
	if (rc < 0)
		return rc;
	rc = p->driver.set_mtu ? rte_eth_dev_set_mtu(id, (uint16_t)n.conf.rxmode.mtu) : 0;
	if (rc < 0 && rc != -ENOTSUP)
		return port_nic_fail(&p->nic, rc, mark, "set its MTU", error, error_size);
	/* Not every virtual device has a promiscuous mode, so a failure is ignored. */
	if (p->driver.promiscuous)
		rte_eth_promiscuous_enable(id);
	rp_quiesce_all();
	for (uint16_t i = 0; i < p->queue_count; i++) {
		struct rp_port_queue *q = &p->queues[i];

		q->ethdev_id = id;
		q->linear_pool = p->linear_pool ? p->linear_pool : q->pool;
		port_queue_set_offloads(q, n.flags);
		q->gso_pool = p->gso_pool;
		q->limits = n.limits;
		/* Some drivers mark frames as good even without the offload. */
		q->distrust = !(n.flags & RP_PORT_RX_CKSUM);
		q->to_check = n.flags & RP_PORT_RX_CKSUM ? PORT_CHECK_RX : 0;
		q->frame_bytes_max = p->mtu + RTE_ETHER_HDR_LEN + RTE_VLAN_HLEN;
		q->lacp = i == 0 && is_lacp_bond(p);
	}
	rp_quiesce_release();
	return 0;
}

/* ---- receive filters ---- */

/*
 * IPv6 neighbour discovery needs the all-nodes group and each address's solicited-node group
 * (RFC 4861, section 7.2.1). An exact filter is tried first, because an untrusted virtual function
 * may not use all-multicast mode.
 *
 * An LACP bond needs all-multicast mode for IPv4 too. Without that mode, the bonding driver drops
 * every frame with a group address, which includes the broadcasts of ARP.
 */
static void set_multicast_filter(struct rp_port *p)
{
	struct rte_ether_addr groups[PORT_ADDRESSES_MAX + 1] = {{{0x33, 0x33, 0, 0, 0, 1}}};
	struct rp_port_address addresses[PORT_ADDRESSES_MAX];
	unsigned address_count = port_addresses(p, addresses), count = 1;
	bool lacp = is_lacp_bond(p);
	uint16_t id = p->nic.ethdev_id;
	int rc;

	for (unsigned i = 0; i < address_count; i++) {
		const uint8_t *ip = addresses[i].bytes;
		struct rte_ether_addr group = {{0x33, 0x33, 0xff, ip[13], ip[14], ip[15]}};
		bool wanted = addresses[i].six;

		for (unsigned k = 0; k < count; k++)
			wanted &= !rte_is_same_ether_addr(&groups[k], &group);
		if (wanted)
			groups[count++] = group;
	}
	if (!lacp && (count == 1 || rte_eth_dev_set_mc_addr_list(id, groups, count) == 0))
		return;
	for (unsigned i = 0; i < p->member_count && count > 1; i++)
		if (p->members[i].attached)
			rte_eth_dev_set_mc_addr_list(p->members[i].ethdev_id, groups, count);
	rc = rte_eth_allmulticast_enable(id);
	if (rc != 0)
		rc = rte_eth_promiscuous_enable(id);
	/* A device that supports none of the three calls does not filter multicast. */
	if (rc != 0 && (lacp || rc != -ENOTSUP))
		RP_LOG(RP_LOG_PORT, RP_LOG_WARNING,
			"%s: cannot enable multicast reception (%s), so the port will not answer "
			"%s; mark a virtual function as trusted, or use %s",
			p->nic.device.name, strerror(-rc),
			lacp ? "ARP or neighbour discovery" : "IPv6 neighbour discovery",
			lacp ? "bond_mode: active-backup" : "IPv4");
}

/* Adds the port's VLAN to a NIC's filter. Returns 0, -ENOTSUP without a filter, or -errno. */
static int add_vlan(const struct rp_port *p, const struct port_nic *nic)
{
	struct rte_eth_conf conf;

	if (!nic->attached)
		return 0;
	if (rte_eth_dev_conf_get(nic->ethdev_id, &conf) != 0 ||
		!(conf.rxmode.offloads & RTE_ETH_RX_OFFLOAD_VLAN_FILTER))
		return -ENOTSUP;
	return rte_eth_dev_vlan_filter(nic->ethdev_id, p->config.vlan, 1);
}

/*
 * Lets the frames of the port's VLAN pass the device's filter. The members of a bond are programmed
 * directly, because the bonding driver hides their errors.
 */
static int set_vlan_filter(struct rp_port *p, char *error, size_t error_size)
{
	int rc = 0;

	if (p->config.vlan == 0)
		return 0;
	if (p->member_count == 0)
		rc = add_vlan(p, &p->nic);
	for (unsigned i = 0; i < p->member_count && rc == 0; i++)
		rc = add_vlan(p, &p->members[i]);
	/* The NIC behind a kernel interface may have a filter, which promiscuous mode opens. */
	if (rc == -ENOTSUP)
		rte_eth_promiscuous_enable(p->nic.ethdev_id);
	else if (rc != 0)
		return port_fail(error, error_size, rc,
			"port %s: cannot add VLAN %u to the device's filter: %s; for a virtual "
			"function, allow that VLAN on the host, or let the host tag the frames and "
			"remove the option vlan",
			p->nic.device.name, p->config.vlan, strerror(-rc));
	return 0;
}

/* ---- start and stop ---- */

static void stop_device(struct rp_port *p)
{
	port_interrupts_stop(p);
	if (p->flow_isolation)
		port_isolation_stop(p);
	rte_eth_dev_stop(p->nic.ethdev_id);
}

/* Programs what a driver may forget or refuse while its device is stopped. */
static int finish_start(struct rp_port *p, char *error, size_t error_size)
{
	int rc;

	adopt_mac(p);
	if (is_lacp_bond(p))
		assign_member_macs(p);
	port_interrupts_start(p);
	port_check_samples(p);
	if (p->flow_isolation)
		return port_isolation_start(p, error, error_size);
	set_multicast_filter(p);
	rc = set_vlan_filter(p, error, error_size);
	return rc < 0 ? rc : port_rss_program(p, error, error_size);
}

int port_start(struct rp_port *p, char *error, size_t error_size)
{
	uint64_t mark = port_log_mark();
	int rc;

	enter_driver(p);
	rc = rte_eth_dev_start(p->nic.ethdev_id);
	if (rc != 0) {
		rc = port_nic_fail(&p->nic, rc, mark, "start the device", error, error_size);
		append_remedy(p, error, error_size);
	} else if ((rc = finish_start(p, error, error_size)) < 0) {
		stop_device(p);
	} else {
		set_state(p, PORT_RUNNING);
	}
	leave_driver(p);
	return rc;
}

void port_stop(struct rp_port *p)
{
	if (p->state != PORT_RUNNING)
		return;
	enter_driver(p);
	set_state(p, PORT_STOPPED);
	stop_device(p);
	leave_driver(p);
}

static int attach(struct rp_port *p, char *error, size_t error_size)
{
	int rc;

	if (p->member_count > 0)
		return port_bond_attach(p, error, error_size);
	rc = port_nic_attach(&p->nic, error, error_size);
	if (rc < 0 && p->nic.device.bus == PORT_BUS_VDEV)
		append_remedy(p, error, error_size);
	return rc;
}

int port_plug(struct rp_port *p, char *error, size_t error_size)
{
	int rc;

	port_hotplug_lock();
	enter_driver(p);
	rc = attach(p, error, error_size);
	if (rc == 0)
		rc = configure(p, error, error_size);
	if (rc == 0) {
		set_state(p, PORT_STOPPED);
		rc = port_start(p, error, error_size);
	}
	/*
	 * A memif client connects by restarting, so the port keeps the device while the peer
	 * is absent.
	 */
	if (rc < 0 && !(p->state == PORT_STOPPED && p->redials &&
			      p->driver.redial == PORT_REDIAL_RESTART))
		port_unplug(p);
	leave_driver(p);
	port_hotplug_unlock();
	return rc;
}

/* Frees the frames that are still to be received, which net_ring would lose with its rings. */
static void drain(struct rp_port *p)
{
	struct rte_mbuf *burst[RP_PORT_BURST_MAX];

	for (uint16_t i = 0; i < p->queue_count; i++) {
		uint16_t n = 1;

		for (unsigned round = 0; n > 0 && round < DRAIN_ROUNDS; round++) {
			n = rte_eth_rx_burst(p->nic.ethdev_id, i, burst, RP_PORT_BURST_MAX);
			rte_pktmbuf_free_bulk(burst, n);
		}
	}
}

void port_unplug(struct rp_port *p)
{
	bool was_running = p->state == PORT_RUNNING;

	enter_driver(p);
	set_state(p, PORT_UNPLUGGED);
	if (was_running && p->driver.isolated)
		drain(p);
	if (was_running)
		stop_device(p);
	leave_driver(p);
	/* The device has stopped before the port waits for another port's driver. */
	port_hotplug_lock();
	enter_driver(p);
	port_nic_detach(&p->nic);
	for (unsigned i = 0; i < p->member_count; i++)
		port_nic_detach(&p->members[i]);
	leave_driver(p);
	port_hotplug_unlock();
}

int port_reset(struct rp_port *p, char *error, size_t error_size)
{
	int rc = -ENOTSUP;

	/* Adding such a device again would exhaust the pool, and af_xdp also keeps its socket. */
	if (p->state != PORT_UNPLUGGED && p->driver.keeps_mbufs) {
		port_stop(p);
		return port_start(p, error, error_size);
	}
	/* If the driver has no reset of its own, the port removes the device and adds it again. */
	if (p->state == PORT_RUNNING && p->nic.device.bus == PORT_BUS_PCI) {
		port_stop(p);
		atomic_store(&p->nic.events, 0);
		port_hotplug_lock();
		rc = rte_eth_dev_reset(p->nic.ethdev_id);
		port_hotplug_unlock();
	}
	if (rc != 0)
		port_unplug(p);
	return port_plug(p, error, error_size);
}
