/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Addresses: "host:port", "[v6]:port", ":port", "unix:/path", "unix:@abstract".
 */

#include <stdbool.h>
#include <stddef.h>
#include <sys/socket.h>

#define HTTP_HOST_BYTES 256
#define HTTP_PEER_BYTES 64
/* Addresses of one name that are used. */
#define HTTP_ADDR_MAX 8

struct http_addr {
	struct sockaddr_storage sa;
	socklen_t length;
};

struct http_target {
	bool is_unix;
	char host[HTTP_HOST_BYTES]; /* or the unix path, with its '@' */
	char port[8];
};

/** Cuts an address into its parts. 0 or -EINVAL. */
int http_target_parse(struct http_target *t, const char *address);
/**
 * Addresses that need no resolver: numeric, "localhost" (127.0.0.1 and ::1), "" (any), unix.
 * Returns how many, or -ENOENT when a name has to be looked up.
 */
int http_target_addresses(const struct http_target *t, struct http_addr out[HTTP_ADDR_MAX]);
/** getaddrinfo(3): blocks. Returns how many (> 0), or -ENOENT. */
int http_target_resolve(const struct http_target *t, struct http_addr out[HTTP_ADDR_MAX]);
/** "127.0.0.1:4711", "[::1]:4711", "unix". */
void http_addr_format(const struct http_addr *a, char out[HTTP_PEER_BYTES]);
/** Loopback or unix. */
bool http_addr_is_local(const struct http_addr *a);
