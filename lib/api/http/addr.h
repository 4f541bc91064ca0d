/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/**
 * Socket addresses for listeners and client channels. The text forms are "host:port", "[v6]:port",
 * ":port" (all interfaces), "unix:/path" and "unix:@abstract". Any thread may call these functions.
 */

#include <stdbool.h>
#include <stddef.h>
#include <sys/socket.h>

#define HTTP_HOST_BYTES 256
#define HTTP_PEER_BYTES 64
/* The most addresses that are used for one host name. */
#define HTTP_ADDR_MAX 8

/** One resolved socket address. */
struct http_addr {
	struct sockaddr_storage sa;
	socklen_t length;
};

/** An address that has been parsed but not resolved. */
struct http_target {
	bool is_unix;
	char host[HTTP_HOST_BYTES]; /* The host, or the unix path including any leading '@'. */
	char port[8];
};

/**
 * Splits an address into host and port, without resolving the host.
 *
 * @param t Receives copies of the parts.
 * @param address "host:port", "[IPv6 address]:port" or "unix:path".
 * @return 0, or -EINVAL if the address is malformed or too long.
 */
int http_target_parse(struct http_target *t, const char *address);

/**
 * Converts a target that needs no DNS lookup: a numeric address, "localhost" (127.0.0.1 and ::1),
 * an empty host or a unix path.
 * @return The number of addresses stored in `out`, or -ENOENT if the name must be resolved.
 */
int http_target_addresses(const struct http_target *t, struct http_addr out[HTTP_ADDR_MAX]);

/**
 * Resolves a host name with getaddrinfo(3), which blocks. Returns the number of addresses or
 * -ENOENT.
 */
int http_target_resolve(const struct http_target *t, struct http_addr out[HTTP_ADDR_MAX]);

/**
 * Finds the addresses of any target, and blocks for a host name. Returns their number or -ENOENT.
 */
int http_target_lookup(const struct http_target *t, struct http_addr out[HTTP_ADDR_MAX]);

/**
 * Writes an address to `out` as a NUL-terminated string: "127.0.0.1:4711", "[::1]:4711" or "unix".
 * An IPv4-mapped IPv6 address is written as IPv4.
 */
void http_addr_format(const struct http_addr *a, char out[HTTP_PEER_BYTES]);

/** Returns whether the address is a loopback address or a unix socket. */
bool http_addr_is_local(const struct http_addr *a);
