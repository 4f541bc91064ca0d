/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Charges a shard's queues, subscriptions and messages to their quotas (catalog/quota.h).
 *
 * Memory is charged where it is allocated (base/memory.h), and lib/durable charges the disk space.
 */

#include <queue/state.h>

/** Returns RP_Q_OK if the state's quota has the disk space for `bytes` more bytes of messages. */
enum rp_qstatus quota_admit(struct state *s, uint64_t bytes);

/**
 * Moves the charges of all queues from the quotas of the catalog `old`, which may be NULL, to those
 * of the engine's catalog.
 */
void quota_on_change(struct rp_queues *qs, const struct rp_catalog *old);
