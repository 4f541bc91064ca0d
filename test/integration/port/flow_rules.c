/* SPDX-License-Identifier: Apache-2.0 */
/*
 * A preloaded library that gives any device rte_flow's isolated mode, which otherwise needs an mlx5
 * NIC. An isolated device receives only the frames whose destination address matches a rule.
 */
#include <string.h>

#include <rte_ethdev.h>
#include <rte_flow.h>

#define RULES_MAX 32

static struct rule {
	uint16_t ether_type;
	size_t offset, length;
	uint8_t address[16];
} rules[RULES_MAX];
static unsigned rule_count;
static bool isolated, filtering;

static bool matches(const struct rte_mbuf *m)
{
	const struct rte_ether_hdr *eth = rte_pktmbuf_mtod(m, const struct rte_ether_hdr *);

	for (const struct rule *r = rules; r < rules + rule_count; r++)
		if (eth->ether_type == r->ether_type &&
			memcmp((const uint8_t *)(eth + 1) + r->offset, r->address, r->length) == 0)
			return true;
	return false;
}

static uint16_t filter(uint16_t port, uint16_t queue, struct rte_mbuf **frames, uint16_t n,
	uint16_t max, void *arg)
{
	uint16_t kept = 0;

	for (uint16_t i = 0; i < n; i++) {
		if (matches(frames[i]))
			frames[kept++] = frames[i];
		else
			rte_pktmbuf_free(frames[i]);
	}
	return kept;
}

int rte_flow_isolate(uint16_t port, int set, struct rte_flow_error *error)
{
	isolated = set;
	return 0;
}

struct rte_flow *rte_flow_create(uint16_t port, const struct rte_flow_attr *attr,
	const struct rte_flow_item pattern[], const struct rte_flow_action actions[],
	struct rte_flow_error *error)
{
	struct rule *r = &rules[rule_count];

	if (!isolated || !attr->ingress || rule_count == RULES_MAX)
		return NULL;
	for (const struct rte_flow_item *i = pattern; i->type != RTE_FLOW_ITEM_TYPE_END; i++) {
		if (i->type == RTE_FLOW_ITEM_TYPE_IPV4)
			*r = (struct rule){RTE_BE16(RTE_ETHER_TYPE_IPV4),
				offsetof(struct rte_ipv4_hdr, dst_addr), 4};
		else if (i->type == RTE_FLOW_ITEM_TYPE_IPV6)
			*r = (struct rule){RTE_BE16(RTE_ETHER_TYPE_IPV6),
				offsetof(struct rte_ipv6_hdr, dst_addr), 16};
		else
			continue;
		memcpy(r->address, (const uint8_t *)i->spec + r->offset, r->length);
	}
	filtering = filtering || rte_eth_add_rx_callback(port, 0, filter, NULL);
	rule_count++;
	return (struct rte_flow *)r;
}
