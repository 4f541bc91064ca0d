/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Resolves a host name without blocking the event loop. getaddrinfo(3) can block for seconds, so
 * each lookup runs on its own thread. That thread uses only the lookup's own state and may outlive
 * the caller. Call these functions on the loop's thread.
 */

#include <api/http/addr.h>
#include <base/loop/loop.h>

struct http_resolve;

/**
 * Starts resolving a copy of `target`.
 * @param done Called once on the loop's thread. `count` is the number of addresses, or -errno.
 *   `addrs` is valid during the call.
 * @return A handle that is valid until `done` is called, or NULL with errno set.
 */
struct http_resolve *http_resolve_start(struct rp_loop *loop, const struct http_target *target,
	void (*done)(void *ctx, const struct http_addr *addrs, int count), void *ctx);

/** Cancels a lookup whose `done` has not been called yet. `resolve` may be NULL. */
void http_resolve_cancel(struct http_resolve *resolve);
