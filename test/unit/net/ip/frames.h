/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The fixture for the tests of lib/net/ip: a network layer with an mbuf pool, and functions that
 * build frames by hand.
 */

#include <rte_mbuf.h>

#include <base/util/mbuf.h>
#include <net/ip/net_priv.h>

struct bench {
	struct rte_mempool *pool;
	struct rp_net_config config;
	uint8_t ecn; /* ECN value for bench_output() */
	struct rp_net_counters counters;
	struct rp_net *net;
	uint64_t now_ns;
	unsigned failed, learned; /* calls of on_neigh_failed and of on_neigh */
};

extern const uint8_t our_mac[6], peer_mac[6];
extern const uint8_t our_ip[4], peer_ip[4];

/** Starts EAL for a test program. Returns 0 on success. */
int bench_eal(void);

/**
 * Creates a network layer for 10.0.0.1/24 with the gateway 10.0.0.254, and discards its
 * announcement.
 */
void bench_start(struct bench *b);

/** Recreates the network layer from b->config and resets the counters. */
void bench_restart(struct bench *b);

/** Destroys the network layer, and aborts if an mbuf has leaked. */
void bench_end(struct bench *b);

/**
 * Injects a frame, split into mbufs of `piece` bytes (0 for a single mbuf). Returns true if *out
 * was filled.
 */
bool bench_rx(struct bench *b, const uint8_t *frame, uint32_t n, uint32_t piece,
	struct rp_net_packet *out);

/** Copies the next outgoing frame to `out`. Returns its length, or 0 if there is none. */
uint32_t bench_tx(struct bench *b, uint8_t *out);

/** Builds an ARP frame from the sender `mac`. Every frame builder returns the frame's length. */
uint32_t frame_arp(uint8_t *f, uint16_t operation, const uint8_t *mac, const uint8_t *sender,
	const uint8_t *target);

/** Builds an IPv4 packet from the peer to the local address. */
uint32_t frame_ip(uint8_t *f, uint8_t protocol, const void *payload, uint32_t n);

/** Builds a TCP segment over IPv4 with `payload` bytes of data. */
uint32_t frame_tcp(uint8_t *f, uint32_t payload);

/** Recomputes the IPv4 header checksum and the TCP or ICMP checksum. */
void frame_seal(uint8_t *f);

/* The local IPv6 addresses are fd00::1/64 and fe80::1/64. The peer is fd00::2. */

extern const union rp_ip our_ip6, our_local6, peer_ip6;

/** Parses an IPv6 address, and aborts if the text is invalid. */
union rp_ip ip6_of(const char *text);

/** Works like bench_start(), but also configures the IPv6 addresses. */
void bench_start6(struct bench *b);

/** Builds an IPv6 packet from the peer to the local address. */
uint32_t frame_ip6(uint8_t *f, uint8_t next_header, const void *payload, uint32_t n);

/** Builds an ICMPv6 packet with a hop limit of 255 and a correct checksum. */
uint32_t frame_icmp6(uint8_t *f, const union rp_ip *src, const union rp_ip *dst,
	const void *message, uint32_t n);

/**
 * Recomputes the checksum of the TCP or ICMPv6 message that starts `offset` bytes after the IPv6
 * header.
 */
void frame_seal6(uint8_t *f, uint32_t offset, uint8_t protocol);

/**
 * Builds a neighbour solicitation or advertisement, with a link-layer address option unless `mac`
 * is NULL.
 */
uint32_t frame_nd(uint8_t *f, uint8_t type, uint8_t flags, const union rp_ip *src,
	const union rp_ip *dst, const union rp_ip *target, const uint8_t *mac);

/** Sends a packet from bench_packet() through neighbour n. */
void bench_output(struct bench *b, struct rp_neigh *n, struct rte_mbuf *m,
	const union rp_ip *remote, uint32_t sum);

/** Builds a TCP packet for rp_net_output_tcp(), with `payload` bytes in a second mbuf. */
struct rte_mbuf *bench_packet(struct bench *b, uint32_t payload, uint16_t *sum);
