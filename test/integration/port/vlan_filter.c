/* SPDX-License-Identifier: Apache-2.0 */
/*
 * A preloaded library that gives every af_packet device a VLAN filter like that of a virtio NIC.
 * The filter drops each tagged frame whose VLAN the application has not added.
 */
#include <dlfcn.h>
#include <errno.h>
#include <string.h>

#include <rte_ethdev.h>

#define NEXT(function) ((__typeof__(&function))dlsym(RTLD_NEXT, #function))

static bool added[RTE_MAX_ETHPORTS][RTE_ETHER_MAX_VLAN_ID + 1];

static uint16_t filter(uint16_t port, uint16_t queue, struct rte_mbuf **frames, uint16_t n,
	uint16_t max, void *arg)
{
	uint16_t kept = 0;

	for (uint16_t i = 0; i < n; i++) {
		const struct rte_ether_hdr *eth = rte_pktmbuf_mtod(frames[i], void *);
		const struct rte_vlan_hdr *tag = (const void *)(eth + 1);

		if (eth->ether_type != RTE_BE16(RTE_ETHER_TYPE_VLAN) ||
			added[port][rte_be_to_cpu_16(tag->vlan_tci) & RTE_ETHER_MAX_VLAN_ID])
			frames[kept++] = frames[i];
		else
			rte_pktmbuf_free(frames[i]);
	}
	return kept;
}

int rte_eth_dev_info_get(uint16_t port, struct rte_eth_dev_info *info)
{
	int rc = NEXT(rte_eth_dev_info_get)(port, info);

	if (rc == 0 && strcmp(info->driver_name, "net_af_packet") == 0)
		info->rx_offload_capa |= RTE_ETH_RX_OFFLOAD_VLAN_FILTER;
	return rc;
}

int rte_eth_dev_start(uint16_t port)
{
	struct rte_eth_dev_info info;

	if (rte_eth_dev_info_get(port, &info) == 0 &&
		strcmp(info.driver_name, "net_af_packet") == 0 &&
		!rte_eth_add_rx_callback(port, 0, filter, NULL))
		return -EIO;
	return NEXT(rte_eth_dev_start)(port);
}

int rte_eth_dev_vlan_filter(uint16_t port, uint16_t vlan, int on)
{
	/* DPDK checks the arguments and the offload, and then finds no function in the driver. */
	int rc = NEXT(rte_eth_dev_vlan_filter)(port, vlan, on);

	if (rc != -ENOTSUP)
		return rc;
	added[port][vlan] = on;
	return 0;
}
