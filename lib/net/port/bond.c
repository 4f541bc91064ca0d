/* SPDX-License-Identifier: Apache-2.0 */
/*
 * Joins several NICs into one port through DPDK's bonding driver. The driver follows the members'
 * link states, moves the MAC address on failover, and runs LACP. When a member is removed from the
 * host or returns, the port builds the whole bond again from the members that are present.
 */
#include <errno.h>
#include <string.h>

#include <rte_eth_bond.h>
#include <rte_eth_bond_8023ad.h>
#include <rte_version.h>

#include <base/util/log.h>

#include "port_priv.h"

/* DPDK 23.11 renamed these. */
#if RTE_VERSION < RTE_VERSION_NUM(23, 11, 0, 0)
#define rte_eth_bond_member_add rte_eth_bond_slave_add
#define rte_eth_bond_active_members_get rte_eth_bond_active_slaves_get
#define rte_eth_bond_8023ad_member_info rte_eth_bond_8023ad_slave_info
#endif

static int attach_members(struct rp_port *p, char *error, size_t error_size)
{
	unsigned attached = 0;
	int rc = 0;

	for (unsigned i = 0; i < p->member_count; i++) {
		rc = p->members[i].leaving ? -ENODEV
					   : port_nic_attach(&p->members[i], error, error_size);
		if (rc < 0 && !p->created)
			return rc;
		attached += rc == 0;
	}
	return attached > 0 ? 0 : rc;
}

/* The bonding driver keeps a member's interrupt settings, but does not pass the bond's on. */
static int enable_removal_interrupt(uint16_t member)
{
	const struct rte_eth_conf conf = {.intr_conf.rmv = 1};
	struct rte_eth_dev_info info;

	if (rte_eth_dev_info_get(member, &info) != 0 || !(*info.dev_flags & RTE_ETH_DEV_INTR_RMV))
		return 0;
	return rte_eth_dev_configure(member, 1, 1, &conf);
}

static int add_members(struct rp_port *p, char *error, size_t error_size)
{
	uint16_t bond = p->nic.ethdev_id;
	uint64_t mark = port_log_mark();
	struct rte_ether_addr mac;
	int rc = 0;

	for (unsigned i = 0; i < p->member_count && rc == 0; i++)
		if (p->members[i].attached)
			rc = enable_removal_interrupt(p->members[i].ethdev_id) ||
			     rte_eth_bond_member_add(bond, p->members[i].ethdev_id);
	/* The bond keeps the first member's MAC address even when that member is gone. */
	if (rc == 0 && p->created) {
		memcpy(mac.addr_bytes, p->mac, sizeof(p->mac));
		rc = rte_eth_bond_mac_address_set(bond, &mac);
	}
	/* Hashing the TCP ports lets the links to one peer use different members. */
	if (rc == 0 && p->config.bond_mode == RP_PORT_BOND_LACP)
		rc = rte_eth_bond_xmit_policy_set(bond, BALANCE_XMIT_POLICY_LAYER34);
	if (rc != 0)
		return port_nic_fail(
			&p->nic, -EIO, mark, "add the members to the bond", error, error_size);
	return 0;
}

int port_bond_attach(struct rp_port *p, char *error, size_t error_size)
{
	uint8_t mode = p->config.bond_mode == RP_PORT_BOND_LACP ? BONDING_MODE_8023AD
								: BONDING_MODE_ACTIVE_BACKUP;
	int rc = attach_members(p, error, error_size);
	uint64_t mark = port_log_mark();

	if (rc < 0)
		return rc;
	rc = rte_eth_bond_create(p->nic.device.name, mode, (uint8_t)RP_MAX(p->socket_id, 0));
	if (rc < 0)
		return port_nic_fail(&p->nic, rc, mark, "create the bond", error, error_size);
	rc = port_nic_attach(&p->nic, error, error_size);
	return rc < 0 ? rc : add_members(p, error, error_size);
}

/* A member of an LACP bond carries traffic only after the switch has agreed to aggregate it. */
static bool is_usable(const struct rp_port *p, uint16_t member)
{
	struct rte_eth_bond_8023ad_member_info lacp;

	return p->config.bond_mode != RP_PORT_BOND_LACP ||
	       (rte_eth_bond_8023ad_member_info(p->nic.ethdev_id, member, &lacp) == 0 &&
		       lacp.actor_state & STATE_DISTRIBUTING);
}

bool port_bond_update(struct rp_port *p)
{
	uint16_t active[RP_PORT_MEMBERS_MAX];
	int count = 0, primary = -1;
	unsigned up = 0;

	if (p->state == PORT_RUNNING)
		count = rte_eth_bond_active_members_get(
			p->nic.ethdev_id, active, RP_PORT_MEMBERS_MAX);
	for (unsigned i = 0; i < p->member_count; i++) {
		struct port_nic *member = &p->members[i];
		bool usable = false;

		for (int k = 0; k < count && member->attached; k++)
			usable |= active[k] == member->ethdev_id && is_usable(p, active[k]);
		if (usable != member->usable)
			RP_LOG(RP_LOG_PORT, usable ? RP_LOG_INFO : RP_LOG_WARNING,
				"%s: member %s is %s", p->nic.device.name, member->device.name,
				usable ? "up" : "down");
		member->usable = usable;
		up += usable;
		if (usable && p->config.bond_mode == RP_PORT_BOND_ACTIVE_BACKUP &&
			rte_eth_bond_primary_get(p->nic.ethdev_id) == member->ethdev_id)
			primary = (int)i;
	}
	if (primary >= 0 && p->primary_member >= 0 && primary != p->primary_member) {
		RP_LOG(RP_LOG_PORT, RP_LOG_WARNING, "%s: failed over to member %s",
			p->nic.device.name, p->members[primary].device.name);
		PORT_COUNT(&p->counters, bond_failovers, 1);
	}
	if (primary >= 0)
		p->primary_member = primary;
	return up > 0;
}

bool port_bond_member_returned(struct rp_port *p)
{
	bool returned = false;

	port_hotplug_lock();
	for (unsigned i = 0; i < p->member_count; i++)
		returned |=
			!p->members[i].attached && port_nic_attach(&p->members[i], NULL, 0) == 0;
	port_hotplug_unlock();
	return returned;
}
