/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* Sends the deliveries and the notices of a queue to a worker. */

#include <modules/nats/jobs/worker_state_priv.h>

#define REOPEN_NS (100 * RP_NS_PER_MS)

struct worker *worker_of(struct rp_subscriber *sub);

/** Returns the key of a basic worker. The lowest bit keeps it apart from the basic requester's. */
uint64_t basic_worker_key(const struct rp_nats_conn *conn, struct rp_span sid);

void basic_worker_unsubscribe(struct worker *w);

extern const struct rp_subscriber_ops worker_subscriber_ops;
