/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Making the local addresses known on the link: duplicate address detection, gratuitous ARP and
 * unsolicited neighbour advertisements. The sequence runs at creation and at every link-up.
 *
 * When another host claims an address that is in use, the port keeps the address and records a
 * conflict. Probes then make that host repeat its claim, so the conflict lasts as long as its
 * cause.
 */

#include <errno.h>

#include <net/ip/net_priv.h>

/* ANNOUNCE_INTERVAL and ANNOUNCE_NUM of RFC 5227 section 1.1, which also satisfy RFC 4861. */
#define ADDR_ANNOUNCE_GAP_NS (2 * RP_NS_PER_S)
#define ADDR_ANNOUNCES 2
#define ADDR_DAD_NS (1 * RP_NS_PER_S) /* RetransTimer after a single probe (RFC 4862) */
/* A conflict ends after this many checks, at this interval, without a further claim. */
#define ADDR_CONFLICT_CHECKS 3
#define ADDR_CONFLICT_GAP_NS (10 * RP_NS_PER_S)

static void addr_probe(struct rp_net *net, const struct net_addr *a)
{
	if (!net->config.dad)
		return;
	if (rp_ip_is4(&a->ip))
		arp_probe(net, &a->ip);
	else
		nd_probe(net, &a->ip);
}

static void addr_announce(struct rp_net *net, struct net_addr *a, uint64_t now_ns)
{
	if (rp_ip_is4(&a->ip)) {
		arp_announce(net, &a->ip);
		/* Linux ignores an announcement of its own address, but replies to a probe. */
		addr_probe(net, a);
	} else {
		nd_announce(net, &a->ip);
	}
	a->announces--;
	a->due_ns = a->announces > 0 ? now_ns + ADDR_ANNOUNCE_GAP_NS : RP_NEVER;
}

void rp_net_link_up(struct rp_net *net, uint64_t now_ns)
{
	/*
	 * Join the groups first, so that MLD-snooping switches forward the replies to the probes.
	 */
	mld_start(net, now_ns);
	for (uint32_t i = net->addr4_count; net->config.dad && i < net->addr_count; i++) {
		net->addrs[i].state = NET_ADDR_TENTATIVE;
		net->addrs[i].due_ns = now_ns + ADDR_DAD_NS;
		nd_probe(net, &net->addrs[i].ip);
	}
	rp_net_announce(net, now_ns);
}

void rp_net_announce(struct rp_net *net, uint64_t now_ns)
{
	for (uint32_t i = 0; i < net->addr_count; i++) {
		if (net->addrs[i].state != NET_ADDR_VALID)
			continue;
		net->addrs[i].announces = ADDR_ANNOUNCES;
		addr_announce(net, &net->addrs[i], now_ns);
	}
	net_addrs_due(net);
}

void net_addr_claimed(struct rp_net *net, struct net_addr *a, const uint8_t mac[6], uint64_t now_ns)
{
	net->counters->address_conflicts++;
	memcpy(a->conflict_mac, mac, sizeof(a->conflict_mac));
	a->conflict_checks = 0;
	if (a->state == NET_ADDR_TENTATIVE) {
		a->state = NET_ADDR_DUPLICATE;
		a->due_ns = a->conflict_due_ns = RP_NEVER;
		net->counters->nd_duplicates++;
	} else if (a->state == NET_ADDR_VALID) {
		a->conflict_due_ns = now_ns + ADDR_CONFLICT_GAP_NS;
	}
	net_addrs_due(net);
}

static void addr_check_conflict(struct rp_net *net, struct net_addr *a, uint64_t now_ns)
{
	if (++a->conflict_checks == ADDR_CONFLICT_CHECKS) {
		a->conflict_due_ns = RP_NEVER;
		return;
	}
	a->conflict_due_ns = now_ns + ADDR_CONFLICT_GAP_NS;
	addr_probe(net, a);
}

void net_addrs_poll(struct rp_net *net, uint64_t now_ns)
{
	if (net->mld_due_ns <= now_ns)
		mld_poll(net, now_ns);
	for (uint32_t i = 0; i < net->addr_count; i++) {
		struct net_addr *a = &net->addrs[i];

		if (a->conflict_due_ns <= now_ns)
			addr_check_conflict(net, a, now_ns);
		if (a->due_ns > now_ns)
			continue;
		if (a->state == NET_ADDR_TENTATIVE) {
			a->state = NET_ADDR_VALID;
			a->announces = ADDR_ANNOUNCES;
		}
		addr_announce(net, a, now_ns);
	}
	net_addrs_due(net);
}
