/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Wire formats, state and internal functions of the network layer. The declarations are grouped by
 * source file, and each file calls only the files listed before it.
 *
 * Only the lcore that owns the struct rp_net calls these functions. A function that "consumes" an
 * mbuf takes ownership whether or not it succeeds, and counts the packet if it drops it.
 */

#include <string.h>

#include <rte_byteorder.h>
#include <rte_mbuf.h>

#include <base/util/mbuf.h>
#include <base/util/units.h>
#include <net/ip/csum.h>
#include <net/ip/net.h>

#define NET_ETH_BYTES 14
#define NET_TAG_BYTES 4
#define NET_ETHERTYPE_IP4 0x0800
#define NET_ETHERTYPE_ARP 0x0806
#define NET_ETHERTYPE_VLAN 0x8100
#define NET_ETHERTYPE_IP6 0x86dd
#define NET_PROTO_ICMP 1
#define NET_PROTO_TCP 6
#define NET_PROTO_ICMP6 58
#define NET_TTL_DEFAULT 64
#define NET_IP_DF 0x4000
/** Log2 of the size of the cache of validated IPv4 source addresses. */
#define NET_SOURCES_BITS 7

/** Ethernet header. Multi-byte fields of all wire structs are in network byte order. */
struct net_eth {
	uint8_t dst[6], src[6];
	uint16_t type;
} __attribute__((packed, aligned(2)));

/** IPv4 header without options (RFC 791). */
struct net_ip4 {
	uint8_t version_ihl, tos;
	uint16_t total_length, id, fragment;
	uint8_t ttl, protocol;
	uint16_t checksum;
	uint8_t src[4], dst[4];
} __attribute__((packed, aligned(2)));

/** IPv6 header (RFC 8200). */
struct net_ip6 {
	uint32_t version_class_label;
	uint16_t payload_length;
	uint8_t next_header, hop_limit;
	uint8_t src[16], dst[16];
} __attribute__((packed, aligned(2)));

#define ARP_ETHERNET 1
#define ARP_REQUEST 1
#define ARP_REPLY 2

/** ARP packet for Ethernet and IPv4 (RFC 826). */
struct net_arp {
	uint16_t hardware, protocol;
	uint8_t hardware_length, protocol_length;
	uint16_t operation;
	uint8_t sender_mac[6], sender_ip[4], target_mac[6], target_ip[4];
} __attribute__((packed, aligned(2)));

/** Header common to ICMP and ICMPv6 messages. */
struct net_icmp {
	uint8_t type, code;
	uint16_t checksum;
	uint8_t rest[4];
} __attribute__((packed, aligned(2)));

/** States of a neighbour cache entry, after RFC 4861 section 7.3.2. ARP uses the same states. */
#define NEIGH_STATES(X)                                                                \
	/* The slot is unused. */                                                      \
	X(FREE, "free")                                                                \
	/* Resolution by broadcast or multicast is in progress; packets are queued. */ \
	X(INCOMPLETE, "incomplete")                                                    \
	/* Reachability was confirmed recently. */                                     \
	X(REACHABLE, "reachable")                                                      \
	/* The confirmation has expired; the next packet starts a probe. */            \
	X(STALE, "stale")                                                              \
	/* The MAC address stays in use while unicast requests verify it. */           \
	X(PROBE, "probe")                                                              \
	/* Resolution timed out; the next packet restarts resolution. */               \
	X(FAILED, "failed")

enum neigh_state {
#define X(name, text) NEIGH_##name,
	NEIGH_STATES(X)
#undef X
};

/** An entry of the neighbour cache. */
struct rp_neigh {
	struct net_eth eth; /* prebuilt header for frames to this neighbour */
	uint8_t state;
	bool fixed; /* a static entry from the configuration */
	/** Requests sent in the current state. */
	uint8_t tries;
	uint16_t pending_count;
	uint32_t user_count;
	uint32_t next;	  /* next entry in the hash chain, as index + 1; 0 ends the chain */
	uint32_t heap_at; /* position in rp_net.neigh_heap, or 0 if no timer is running */
	union rp_ip ip;
	uint64_t deadline_ns, confirmed_ns;
	/** The list nodes that were passed to rp_neigh_ref(). */
	struct rp_list users;
	/** The packets that wait for resolution (struct neigh_packet), oldest first. */
	struct rp_list pending;
	/** A place on rp_net.neigh_unused, unless the entry is referenced or static. */
	struct rp_list unused;
};

/** A packet that waits for the resolution of its next hop. */
struct neigh_packet {
	struct rp_list by_neigh; /* a place on rp_neigh.pending */
	struct rp_list by_age;	 /* a place on rp_net.packets_waiting or .packets_free */
	struct rp_neigh *neigh;
	struct rte_mbuf *m;
};

/** States of a local address in duplicate address detection (RFC 4862). */
enum net_addr_state { NET_ADDR_VALID, NET_ADDR_TENTATIVE, NET_ADDR_DUPLICATE };

/** A local address. */
struct net_addr {
	union rp_ip ip;
	uint64_t mask[2];      /* prefix mask over all 128 bits, also for IPv4 */
	uint8_t prefix_length; /* as configured: 0..32 or 0..128 */
	uint8_t state, announces;
	uint64_t due_ns; /* time of the next announcement, or of the end of duplicate detection */
	uint64_t conflict_due_ns; /* time of the next check of a conflict; RP_NEVER without one */
	uint8_t conflict_checks;  /* checks since the last claim by another host */
	uint8_t conflict_mac[6];
} __attribute__((aligned(64)));

/** The network layer of one port on one lcore. */
struct rp_net {
	struct rp_net_front front;
	struct rp_net_interface iface;
	uint32_t addr; /* addrs[0] if that is an IPv4 address, else 0; network byte order */
	uint32_t addr_count, addr4_count; /* the IPv4 addresses come first in addrs */
	/* the receive fast path applies: the interface has IPv4 and no VLAN */
	bool fast4;
	struct net_addr addrs[RP_NET_ADDRESSES_MAX + 1];
	/** Key of the hash that produces IPv6 flow labels. */
	uint64_t label_secret;
	/*
	 * Direct-mapped cache of IPv4 source addresses that passed ip_source_ok(). A hit lets the
	 * fast path skip that check.
	 */
	uint32_t sources[1 << NET_SOURCES_BITS];
	uint64_t mld_due_ns; /* time of the next MLD report */
	/** Unsolicited MLD reports that remain to be sent. */
	uint8_t mld_unsolicited;
	struct rte_mempool *header_pool, *control_pool, *payload_pool;
	struct rp_net_counters *counters;

	struct rp_neigh *neighs;
	uint32_t neigh_count; /* entries in use; an entry is replaced, but never freed */
	uint32_t *hash;	      /* heads of the neighbour hash chains, as index + 1 */
	uint32_t hash_mask;
	struct rp_list neigh_unused; /* the entries that may be evicted, in order of eviction */
	/* A min-heap of the entries whose timer is running. The root is at position 1. */
	struct rp_neigh **neigh_heap;
	uint32_t neigh_heap_count;
	struct neigh_packet *packets;
	struct rp_list packets_waiting, packets_free; /* the waiting packets are oldest first */

	/*
	 * Token buckets for echo replies and on_neigh() calls. Each holds the time up to which
	 * tokens have been spent.
	 */
	uint64_t echo_tokens_ns, notify_tokens_ns;
	struct rp_rand rand;
	struct rp_net_config config;
	struct rp_net_counters own_counters;
};

/** Loads 32 bits from an unaligned address, without changing the byte order. */
static inline uint32_t net_load32(const uint8_t *p)
{
	uint32_t v;

	memcpy(&v, p, sizeof(v));
	return v;
}

/** Stores 32 bits at an unaligned address, without changing the byte order. */
static inline void net_store32(uint8_t *p, uint32_t v)
{
	memcpy(p, &v, sizeof(v));
}

/** Returns the IPv4 address stored in `ip`, in network byte order. */
static inline uint32_t net_ip4_of(const union rp_ip *ip)
{
	return ip->w[3];
}

/** Loads an IPv6 address from a packet, where the address may be unaligned. */
static inline union rp_ip net_ip_from_bytes(const uint8_t *p)
{
	union rp_ip ip;

	memcpy(&ip, p, sizeof(ip));
	return ip;
}

/** Returns true for an IPv6 multicast address. */
static inline bool net_is_multicast6(const union rp_ip *ip)
{
	return ip->b[0] == 0xff;
}

/** Returns true if `ip` is in the subnet of the local address `a`. */
static inline bool net_in_prefix(const struct net_addr *a, const union rp_ip *ip)
{
	return !((a->ip.q[0] ^ ip->q[0]) & a->mask[0]) && !((a->ip.q[1] ^ ip->q[1]) & a->mask[1]);
}

/** Converts an IPv4 address in network byte order to a union rp_ip. */
static inline union rp_ip net_ip_from32(uint32_t addr)
{
	/* Store 64-bit words, as rp_ip_equal() loads them, so that store forwarding works. */
	return (union rp_ip){
		.q = {0, rte_cpu_to_le_64((uint64_t)rte_le_to_cpu_32(addr) << 32 | 0xffff0000)}};
}

/* Message types, sizes and flags of neighbour discovery (RFC 4861 section 4). */
#define ND_ROUTER_SOLICITATION 133
#define ND_ROUTER_ADVERTISEMENT 134
#define ND_SOLICITATION 135
#define ND_ADVERTISEMENT 136
#define ND_REDIRECT 137
#define ND_BYTES 24 /* size of a solicitation or advertisement without options */
#define ND_OPTION_SOURCE 1
#define ND_OPTION_TARGET 2
#define ND_LINK_OPTION_BYTES 8
#define ND_SOLICITED 0x40
#define ND_OVERRIDE 0x20
#define ND_HOP_LIMIT 255

/**
 * Returns the unfolded sum of the IPv4 pseudo-header for `length` bytes of TCP (RFC 9293 section
 * 3.1).
 */
static inline uint64_t ip_pseudo(uint32_t src, uint32_t dst, uint32_t length)
{
	return (uint64_t)src + dst + rte_cpu_to_be_32(NET_PROTO_TCP + length);
}

/**
 * Writes an IPv4 header without options, with a checksum unless the device computes it. The sum is
 * taken from the values in registers, because reading the header back would stall on the stores.
 */
static inline void ip_fill(const struct rp_net *net, struct net_ip4 *ip, uint8_t protocol,
	uint8_t tos, uint32_t src, uint32_t dst, uint16_t total_length)
{
	/* DF is set, so the identification field may have any value (RFC 6864 section 4.1). */
	uint32_t first = rte_cpu_to_be_32(0x45u << 24 | (uint32_t)tos << 16 | total_length);
	uint32_t second = RTE_BE32(NET_IP_DF);
	uint32_t third =
		rte_cpu_to_be_32((uint32_t)net->iface.ttl << 24 | (uint32_t)protocol << 16);
	uint64_t sum = (uint64_t)first + second + third + src + dst;
	uint8_t *p = (uint8_t *)ip;

	net_store32(p, first);
	net_store32(p + 4, second);
	net_store32(p + 8, third);
	net_store32(p + 12, src);
	net_store32(p + 16, dst);
	if (likely(!net->iface.tx_csum_ip))
		ip->checksum = (uint16_t)~rp_csum_fold(sum);
}

#define NET_IP6_BYTES sizeof(struct net_ip6)
/** The fields of an IPv6 header other than the addresses and the length. */
struct ip6_meta {
	uint8_t next_header, hop_limit, traffic_class;
	uint32_t flow_label;
};

/** Writes an IPv6 header for `payload_length` bytes of payload. */
static inline void ip6_fill(struct net_ip6 *ip, const struct ip6_meta *meta, const union rp_ip *src,
	const union rp_ip *dst, uint16_t payload_length)
{
	uint8_t *p = (uint8_t *)ip;

	/* Store whole words, so that later loads for the checksum can use store forwarding. */
	net_store32(p, rte_cpu_to_be_32(6u << 28 | (uint32_t)meta->traffic_class << 20 |
					(meta->flow_label & 0xfffff)));
	net_store32(p + 4, rte_cpu_to_be_32((uint32_t)payload_length << 16 |
					    (uint32_t)meta->next_header << 8 | meta->hop_limit));
	memcpy(p + 8, src, sizeof(*src));
	memcpy(p + 24, dst, sizeof(*dst));
}

/**
 * Returns the unfolded sum of the IPv6 pseudo-header for `length` bytes of payload (RFC 8200
 * section 8.1).
 */
static inline uint64_t ip6_pseudo(
	const union rp_ip *src, const union rp_ip *dst, uint8_t next_header, uint16_t length)
{
	uint64_t sum = (uint64_t)rte_cpu_to_be_16(length) + rte_cpu_to_be_16(next_header);

	for (unsigned i = 0; i < 4; i++)
		sum += (uint64_t)src->w[i] + dst->w[i];
	return sum;
}

/** A received ICMPv6 message and the relevant fields of the headers in front of it. */
struct icmp6_in {
	/* starts at the IPv6 header; the message is `length` bytes at `offset` */
	struct rte_mbuf *m;
	uint16_t offset, length;
	uint8_t hop_limit;
	union rp_ip src, dst;
	/* index of dst among the local addresses, or -1 for a multicast group */
	int local;
	bool from_us;	    /* src is a local address, which can mean an address conflict */
	const uint8_t *mac; /* source MAC address of the frame */
};

/* frame.c */

/**
 * Appends a finished frame to the transmit queue. Consumes m; returns false if the queue is full.
 */
static inline bool net_tx_push(struct rp_net *net, struct rte_mbuf *m, bool control)
{
	if (__builtin_expect(rp_net_tx_space(net, control) == 0, 0)) {
		net->counters->drop_tx_full++;
		rte_pktmbuf_free(m);
		return false;
	}
	net->counters->tx_packets++;
	net->counters->tx_bytes += m->pkt_len;
	net->front.frames[net->front.tail++ & net->front.mask] = m;
	return true;
}
/**
 * Queues an ARP or ICMPv6 frame whose Ethernet header is already written, and inserts the VLAN tag.
 *
 * @return False if the queue is full. Consumes m.
 */
bool net_tx_control(struct rp_net *net, struct rte_mbuf *m);

/** Extends a frame at the front by the size of the VLAN tag, if the interface has a VLAN. */
static inline void net_reserve_tag(const struct rp_net *net, struct rte_mbuf *m)
{
	if (__builtin_expect(net->iface.vlan, 0)) {
		rte_pktmbuf_prepend(m, NET_TAG_BYTES);
		if (m->l2_len)
			m->l2_len += NET_TAG_BYTES;
	}
}
/** Writes the Ethernet header and the VLAN tag, if any, at the start of m. */
static inline void net_link_header(
	const struct rp_net *net, struct rte_mbuf *m, const struct net_eth *eth)
{
	uint8_t *p = rte_pktmbuf_mtod(m, uint8_t *);

	memcpy(p, eth, NET_ETH_BYTES);
	if (__builtin_expect(net->iface.vlan, 0)) {
		net_store32(p + 12,
			rte_cpu_to_be_32((uint32_t)NET_ETHERTYPE_VLAN << 16 | net->iface.vlan));
		memcpy(p + 16, &eth->type, 2);
	}
}
/**
 * Allocates an mbuf from the control pool and appends `length` uninitialized bytes.
 *
 * @return The mbuf, or NULL after counting the failure.
 */
struct rte_mbuf *net_alloc_control(struct rp_net *net, uint16_t length);

/**
 * Copies the first `length` bytes of a chain into a new head mbuf. This function is the slow path
 * of net_pull() and has the same result.
 */
struct rte_mbuf *net_pull_chain(struct rp_net *net, struct rte_mbuf *m, uint32_t length);

/**
 * Makes the first `length` bytes of a chain contiguous.
 *
 * @return The new head, or NULL if no mbuf was available; m is then freed and counted.
 */
static inline struct rte_mbuf *net_pull(struct rp_net *net, struct rte_mbuf *m, uint32_t length)
{
	return __builtin_expect(m->data_len >= length, 1) ? m : net_pull_chain(net, m, length);
}
/**
 * Removes the first `length` bytes of an unshared chain and frees the mbufs that become empty.
 *
 * @return The new head, or NULL if no bytes remain.
 */
struct rte_mbuf *net_chop(struct rte_mbuf *m, uint32_t length);

/**
 * Truncates a chain and frees the mbufs that become unused.
 *
 * @param length The new length in bytes, from 1 to m->pkt_len.
 */
void net_trim_to(struct rte_mbuf *m, uint32_t length);

/* addr.c */

/**
 * Builds the address table from net->iface.
 *
 * @return False if an address or a gateway is invalid, or if there is no address.
 */
bool net_addrs_init(struct rp_net *net);

/** Recomputes front.addr_due_ns after an address timer or the MLD timer has changed. */
void net_addrs_due(struct rp_net *net);

/**
 * Looks up a local address in any state.
 *
 * @return The index in net->addrs, or -1 if the address is not local.
 */
int net_addr_find(const struct rp_net *net, const union rp_ip *ip);

/** Returns true if `ip` is the all-nodes group or the solicited-node group of a local address. */
bool net_in_group(const struct rp_net *net, const union rp_ip *ip);

/** Returns the solicited-node multicast address of an IPv6 address (RFC 4291 section 2.7.1). */
union rp_ip net_solicited_node(const union rp_ip *ip);

/** Returns true if `ip` is a valid host address in a local subnet, a gateway, or link-local. */
bool net_on_link(const struct rp_net *net, const union rp_ip *ip);

/**
 * Determines the next hop for a destination (RFC 1122 section 3.3.1, RFC 4861 section 5.2).
 *
 * @param hop Receives the destination itself or the gateway.
 * @return 0, -EADDRNOTAVAIL if `remote` is not another host's unicast address, or -ENETUNREACH.
 */
int net_next_hop(const struct rp_net *net, const union rp_ip *remote, union rp_ip *hop);

/* arp_output.c */

/**
 * Sends an ARP request for `target`.
 *
 * @param mac The destination of a unicast probe, or NULL to broadcast the request.
 */
void arp_request(struct rp_net *net, const union rp_ip *target, const uint8_t *mac);

/** Broadcasts a gratuitous ARP request for the local address `ip` (RFC 5227 section 2.3). */
void arp_announce(struct rp_net *net, const union rp_ip *ip);

/** Sends the ARP probe that tests whether another host uses `ip` (RFC 5227 section 2.1.1). */
void arp_probe(struct rp_net *net, const union rp_ip *ip);

/**
 * Sends an ARP reply that maps the address `local` to this interface.
 *
 * @param to The IP address of the requester.
 * @param mac The MAC address of the requester.
 */
void arp_reply(
	struct rp_net *net, const union rp_ip *local, const union rp_ip *to, const uint8_t *mac);

/* icmp6_output.c */

/**
 * Allocates a frame for an ICMPv6 message and writes the IPv6 header. The caller fills in the
 * message and calls icmp6_send().
 *
 * @param message Receives a pointer to `length` zeroed bytes.
 * @return The frame, or NULL if the control pool is empty.
 */
struct rte_mbuf *icmp6_new(struct rp_net *net, const union rp_ip *src, const union rp_ip *dst,
	uint16_t length, uint8_t **message);

/**
 * Computes the checksum of a frame from icmp6_new() and queues the frame. Consumes m.
 *
 * @param mac The destination, or NULL to derive it from the IPv6 multicast destination.
 */
void icmp6_send(struct rp_net *net, struct rte_mbuf *m, const uint8_t *mac);

/* nd_output.c */

/**
 * Sends a neighbour solicitation for `target`.
 *
 * @param mac The destination of a unicast probe, or NULL for the solicited-node group.
 */
void nd_solicit(struct rp_net *net, const union rp_ip *target, const uint8_t *mac);

/** Sends the solicitation that tests whether another host uses `ip` (RFC 4862 section 5.4.2). */
void nd_probe(struct rp_net *net, const union rp_ip *ip);

/**
 * Sends an unsolicited advertisement of the local address `ip` to all nodes (RFC 4861 section
 * 7.2.6).
 */
void nd_announce(struct rp_net *net, const union rp_ip *ip);

/**
 * Sends a neighbour advertisement for the local address `target`.
 *
 * @param dst The destination address, or NULL for all nodes.
 * @param mac The destination MAC address, or NULL for all nodes.
 * @param flags ND_SOLICITED and ND_OVERRIDE.
 */
void nd_advertise(struct rp_net *net, const union rp_ip *target, const union rp_ip *dst,
	const uint8_t *mac, uint8_t flags);

/* neigh.c */

/**
 * Allocates the neighbour cache.
 *
 * @return 0 or -ENOMEM. The caller calls neigh_table_free() in both cases.
 */
int neigh_table_init(struct rp_net *net);

/** Frees the neighbour cache and the packets that wait for resolution. */
void neigh_table_free(struct rp_net *net);

/**
 * Looks up the cache entry of an on-link address.
 *
 * @return The entry, or NULL. No route lookup is made.
 */
struct rp_neigh *neigh_find(struct rp_net *net, const union rp_ip *ip);

/**
 * Finds or creates the entry of the next hop for `remote`, without taking a reference.
 *
 * @return The entry, or NULL with errno set as for rp_neigh_ref().
 */
struct rp_neigh *neigh_next_hop(struct rp_net *net, const union rp_ip *remote, uint64_t now_ns);

/** Counts a reply that was dropped because neigh_next_hop() has just failed and set errno. */
void neigh_count_failure(struct rp_net *net);

/** The information about a neighbour in an ARP or neighbour discovery message. */
struct neigh_update {
	const union rp_ip *ip;
	const uint8_t *mac; /* NULL if the message had no link-layer address */
	bool solicited;	    /* the message is a reply to a request from this node */
	bool override;	    /* the MAC address replaces a cached address (RFC 4861 section 7.2.5) */
	bool create;	    /* create an entry if the cache has none */
	bool announced;	    /* gratuitous; notify other lcores even if this cache has no entry */
};

/**
 * Applies an update to the cache, sends the packets that waited for the address, and notifies other
 * lcores.
 */
void neigh_learn(struct rp_net *net, const struct neigh_update *update, uint64_t now_ns);

/**
 * Adds a static entry to the neighbour cache.
 *
 * @return 0, -EINVAL if the address is invalid, off-link or repeated, or -ENOSPC.
 */
int neigh_set_static(struct rp_net *net, const struct rp_net_neighbour *neighbour);

/**
 * Starts resolving or probing a neighbour that is not REACHABLE, because m is to be sent there.
 *
 * @return True if m was queued until resolution ends. False if the caller should send m now.
 */
bool neigh_resolve(struct rp_net *net, struct rp_neigh *n, struct rte_mbuf *m, uint64_t now_ns);

/**
 * Writes the Ethernet header of m and queues the frame, or holds m until the neighbour is resolved.
 * Consumes m.
 */
static inline void neigh_output(
	struct rp_net *net, struct rp_neigh *n, struct rte_mbuf *m, bool control, uint64_t now_ns)
{
	net_reserve_tag(net, m);
	if (__builtin_expect(n->state != NEIGH_REACHABLE, 0) && neigh_resolve(net, n, m, now_ns))
		return;
	net_link_header(net, m, &n->eth);
	net_tx_push(net, m, control);
}
/** Runs a batch of the cache's expired timers, and recomputes front.neigh_due_ns. */
void neigh_poll(struct rp_net *net, uint64_t now_ns);

/* mld.c */

/**
 * Sends the first unsolicited reports and schedules their repetition, if MLD is enabled and the
 * interface has IPv6.
 */
void mld_start(struct rp_net *net, uint64_t now_ns);

/**
 * Sends a report for every group and schedules the next reports. Called when mld_due_ns has passed.
 */
void mld_poll(struct rp_net *net, uint64_t now_ns);

/**
 * Processes a multicast listener query by scheduling reports after a random delay. The caller keeps
 * in->m.
 */
void mld_query(struct rp_net *net, const struct icmp6_in *in, uint64_t now_ns);

/* announce.c */

/**
 * Records that another host has claimed a local address, and disables the address if it is still
 * tentative.
 *
 * @param mac The MAC address of that host.
 */
void net_addr_claimed(
	struct rp_net *net, struct net_addr *a, const uint8_t mac[6], uint64_t now_ns);

/** Runs the expired timers of MLD, duplicate address detection and address announcements. */
void net_addrs_poll(struct rp_net *net, uint64_t now_ns);

/* arp_input.c */

/**
 * Processes an ARP frame: updates the cache and replies to requests for local addresses. Consumes
 * m.
 */
void arp_input(struct rp_net *net, struct rte_mbuf *m, uint64_t now_ns);

/* nd_input.c */

/** Processes a neighbour discovery message of the given ICMPv6 type. The caller keeps in->m. */
void nd_input(struct rp_net *net, const struct icmp6_in *in, uint8_t type, uint64_t now_ns);

/* icmp.c */

/**
 * Processes an ICMP message. Consumes m.
 *
 * @param m The packet, starting at the validated IP header. The message is `length` bytes at
 *   `offset`.
 * @param local Index of the destination address.
 * @param src Source address in network byte order.
 * @return True if *out holds an ICMP error for TCP.
 */
bool icmp_input(struct rp_net *net, struct rte_mbuf *m, uint16_t offset, uint16_t length,
	uint32_t local, uint32_t src, struct rp_net_packet *out, uint64_t now_ns);

/**
 * Takes a token from the rate limiter of echo replies, which ICMP and ICMPv6 share.
 *
 * @return False if the reply must be dropped.
 */
bool icmp_echo_allowed(struct rp_net *net, uint64_t now_ns);

/**
 * Appends the data of an echo request to the reply, without copying. Consumes m.
 *
 * @param h The headers of the reply.
 * @param from Offset of the data in the request m.
 */
void icmp_echo_data(struct rte_mbuf *h, struct rte_mbuf *m, uint32_t from);

/**
 * Copies the ports and the sequence number of the TCP header that an ICMP error quotes into *out.
 */
void icmp_quoted(const uint8_t l4[8], struct rp_net_packet *out);

/* icmp6.c */

/**
 * Verifies an ICMPv6 message and dispatches it by type. Consumes in->m.
 *
 * @return True if *out holds an ICMP error for TCP.
 */
bool icmp6_input(
	struct rp_net *net, struct icmp6_in *in, struct rp_net_packet *out, uint64_t now_ns);

/* ip.c */

/**
 * Validates an IPv4 frame and dispatches it to TCP or ICMP. Consumes m.
 *
 * @return True if *out holds a packet for TCP.
 */
bool ip_input(struct rp_net *net, struct rte_mbuf *m, struct rp_net_packet *out, uint64_t now_ns);

/**
 * Tries the receive fast path for a TCP segment in IPv4.
 *
 * @param m A single unshared mbuf of at least NET_FAST_BYTES.
 * @return True if *out now owns m. False if m is unchanged and must go to ip_input(), which counts
 *   any error.
 */
bool ip_input_fast(struct rp_net *net, struct rte_mbuf *m, struct rp_net_packet *out);
#define NET_FAST_BYTES (RP_NET_HEADROOM + 20)
/**
 * Validates the length and checksum of a TCP segment, for both IPv4 and IPv6. Consumes m.
 *
 * @param m The packet, starting at the IP header.
 * @param offset Offset of the TCP header in bytes.
 * @param length Bytes of TCP header and payload.
 * @param pseudo Unfolded sum of the pseudo-header.
 * @return True if *out holds the segment.
 */
bool ip_tcp_input(struct rp_net *net, struct rte_mbuf *m, uint16_t offset, uint16_t length,
	uint64_t pseudo, struct rp_net_packet *out);

/* ip6.c */

/**
 * Validates an IPv6 frame and dispatches it to TCP or ICMPv6. Consumes m.
 *
 * @param mac The frame's source MAC address.
 * @return True if *out holds a packet for TCP.
 */
bool ip6_input(struct rp_net *net, struct rte_mbuf *m, const uint8_t mac[6],
	struct rp_net_packet *out, uint64_t now_ns);
