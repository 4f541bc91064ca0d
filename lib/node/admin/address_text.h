/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* Formats the addresses of ports and their neighbours for the replies. Any thread. */

#include <arpa/inet.h>
#include <stdio.h>

#include <net/ip/net.h>

#define ADMIN_MAC_TEXT_BYTES 18
#define ADMIN_ADDRESS_TEXT_BYTES (INET6_ADDRSTRLEN + 4)

/** Formats a MAC address as six pairs of hexadecimal digits. */
static inline void admin_mac_format(const uint8_t mac[6], char text[ADMIN_MAC_TEXT_BYTES])
{
	snprintf(text, ADMIN_MAC_TEXT_BYTES, "%02x:%02x:%02x:%02x:%02x:%02x", mac[0], mac[1],
		mac[2], mac[3], mac[4], mac[5]);
}

/** Formats an IPv4 or IPv6 address. */
static inline void admin_ip_format(const union rp_ip *ip, char text[INET6_ADDRSTRLEN])
{
	bool four = rp_ip_is4(ip);

	inet_ntop(four ? AF_INET : AF_INET6, four ? ip->b + 12 : ip->b, text, INET6_ADDRSTRLEN);
}

/** Formats a port's own address with its prefix length, as in "10.0.0.1/24". */
static inline void admin_address_format(
	const struct rp_net_address_info *address, char text[ADMIN_ADDRESS_TEXT_BYTES])
{
	char ip[INET6_ADDRSTRLEN];

	admin_ip_format(&address->ip, ip);
	snprintf(text, ADMIN_ADDRESS_TEXT_BYTES, "%s/%u", ip, address->prefix_length);
}
