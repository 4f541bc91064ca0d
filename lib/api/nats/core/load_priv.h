/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Counts the unanswered requests that this node has sent to each member of a queue group.
 *
 * The counters are in struct rp_nats_node, so all shards see the same numbers. The requester's
 * shard remembers a request until a message with the reply subject passes that shard, or for 10 s.
 */

#include <api/nats/conn/work_priv.h>

/** Returns the counter of a member. Two members share a counter only by a rare accident. */
static inline _Atomic uint32_t *nats_load_of(
	const struct rp_nats *nats, const struct nats_interest *member)
{
	return &nats->config.node->loads[(member->shard->first_load + member->id) % RP_NATS_LOADS];
}

/** Prepares the counting for a new listener. */
void nats_load_init(struct rp_nats *nats);

/** Forgets all requests. */
void nats_load_free(struct rp_nats *nats);

/** Counts a request with the subject `reply` for a member. */
void nats_load_add(struct rp_nats *nats, const struct nats_interest *member, struct rp_span reply);

/** Ends the request, if any, that a message from the connection with the id `conn` answers. */
void nats_load_answer(struct rp_nats *nats, struct rp_span subject, uint64_t conn);
