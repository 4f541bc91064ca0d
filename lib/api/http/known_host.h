/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Remembers the addresses of a host name, so that a connection does not depend on the name server.
 * Lookups run in the background, one at a time, and a failed lookup keeps the last addresses. Call
 * these functions on the loop's thread.
 */

#include <api/http/resolve.h>

/** A zeroed struct knows no host. The owner reads only `addrs` and `count`. */
struct http_known_host {
	struct http_addr addrs[HTTP_ADDR_MAX];
	int count; /**< 0 until a lookup has succeeded, and for a target without a name */

	struct rp_loop *loop;
	struct http_target target;
	struct http_resolve *lookup; /**< NULL unless a lookup is running */
	uint64_t began_ns;	     /**< the start of the last lookup */
	bool has_failed, was_slow;   /**< the outcome of the last completed lookup */
	struct rp_loop_timer timer;
};

/**
 * Starts a lookup unless one is running, and repeats the lookup every few seconds from then on.
 * Another address than in the last call discards what is known.
 *
 * @param address In the syntax of http_target_parse(). An address without a name needs no lookup.
 */
void http_known_host_refresh(struct http_known_host *h, struct rp_loop *loop, const char *address);

/** Stops the lookups, and zeroes the struct. */
void http_known_host_forget(struct http_known_host *h);

/** Returns true if the running or the last lookup has taken seconds. */
bool http_known_host_hangs(const struct http_known_host *h);

/** Returns true if the last completed lookup has failed. */
bool http_known_host_has_failed(const struct http_known_host *h);
