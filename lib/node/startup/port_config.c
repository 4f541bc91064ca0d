/* SPDX-License-Identifier: Apache-2.0 */

/* Builds the configuration of the DPDK ports; see port_config.h. */

#include <sys/random.h>

#include <base/util/assert.h>
#include <dataplane/shard/datapath.h>
#include <node/startup/port_config.h>

uint64_t node_stack_shards(const struct rp_conf *conf, uint32_t shards)
{
	uint32_t k = conf->links.per_peer, all = UINT32_MAX >> (32 - shards);
	uint64_t mask = 1ull << (shards > 1 && conf->links.skip_shard_zero ? 1 : 0);
	bool hardware = false;

	for (unsigned i = 0; i < conf->ports_count; i++)
		hardware |= rp_port_needs_pci(conf->ports[i].device);
	/*
	 * Spreading gains nothing for a single link on a virtual device, because every packet would
	 * cross an extra ring.
	 */
	if (conf->ports_count == 0 || (k == 1 && !hardware))
		return mask;
	for (uint32_t j = 0; j < k; j++)
		for (uint32_t rank = 0; rank < shards; rank++)
			mask |= 1ull << rp_link_place(
					rank, j, k, shards, all, conf->links.skip_shard_zero);
	return mask;
}

static enum rp_port_choice port_choice(uint32_t tri)
{
	return tri == RP_CONF_TRI_ON	? RP_PORT_CHOICE_ON
	       : tri == RP_CONF_TRI_OFF ? RP_PORT_CHOICE_OFF
					: RP_PORT_CHOICE_AUTO;
}

/* The port needs the stack's addresses for its multicast filter and its flow rules. */
static void add_port_addresses(struct rp_port_config *c, const struct rp_conf_list *networks)
{
	for (unsigned i = 0; i < networks->count && c->address_count < RP_PORT_ADDRESSES_MAX; i++) {
		struct rp_port_address *a = &c->addresses[c->address_count++];
		uint8_t prefix_length;

		rp_conf_ipnet_parse(networks->items[i], a->bytes, &a->six, &prefix_length);
	}
}

struct rp_port_config node_port_config(
	const struct rp_conf *conf, const struct rp_conf_port *p, uint32_t shards)
{
	uint32_t stacks = (uint32_t)__builtin_popcountll(node_stack_shards(conf, shards));
	struct rp_port_config c = {
		.device = p->device,
		.members = p->members.items,
		.member_count = p->members.count,
		.bond_mode = p->bond_mode == RP_CONF_BOND_LACP ? RP_PORT_BOND_LACP
							       : RP_PORT_BOND_ACTIVE_BACKUP,
		.flow_isolation = port_choice(p->flow_isolation),
		.vlan = (uint16_t)p->vlan,
		.driver_config = p->driver_config,
		.queues = (uint16_t)RP_MIN(p->rings, stacks),
		.spread = (uint16_t)stacks,
		.rss_key = rp_place_key_default,
		.rss = port_choice(p->rss),
		.tso = port_choice(p->tso),
		.lro = port_choice(p->lro),
		.mtu = (uint16_t)p->mtu,
		.checksum = p->checksum == RP_CONF_OFFLOAD_HW	? RP_PORT_CHECKSUM_HW
			    : p->checksum == RP_CONF_OFFLOAD_SW ? RP_PORT_CHECKSUM_SW
								: RP_PORT_CHECKSUM_AUTO,
	};
	char error[256];

	add_port_addresses(&c, &p->ipv4);
	add_port_addresses(&c, &p->ipv6);
	if (p->impair[0] != '\0')
		rp_impair_parse(p->impair, &c.impair_rx, error, sizeof(error));
	RP_ASSERT(getrandom(&c.impair_seed, sizeof(c.impair_seed), 0) == sizeof(c.impair_seed));
	return c;
}

uint64_t node_port_bytes(const struct rp_conf *conf, unsigned port, uint32_t shards)
{
	struct rp_port_config c = node_port_config(conf, &conf->ports[port], shards);

	return rp_port_memory_bytes(&c);
}
