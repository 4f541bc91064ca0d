/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * What the engine knows about full links. A link that sends its backlog in order, and is offered
 * more than it can carry, soon carries only what has expired. Two rules prevent that:
 *
 * - relay/overload.h refuses new puts and jobs at the sender.
 * - consumer/link_limit.h starts fewer jobs if their deliveries or responses fill a link.
 *
 * "Link" includes the gRPC fallback. Only the shard's thread may call these functions.
 */

#include <queue/base/directory.h>

/** Under both rules, a link may take the lifetime of a message divided by this number. */
#define LINK_LIFETIME_DIVISOR 4
/** A shorter wait says nothing about a link. The limit keeps the rules off the fast path. */
#define LINK_WAIT_NS_MIN (5 * RP_NS_PER_MS)

/** Returns the load of the stream that carries a queue's frames to a node. */
struct rp_link_load link_load(const struct rp_queues *qs, const struct queue *q, uint64_t node);

/** Tells the node's health check that the link to `node` is too slow for its traffic. */
void link_report_full(struct rp_queues *qs, uint64_t node);
