/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Charges a shard's queues, subscriptions and messages to their quotas (catalog/quota.h).
 *
 * Memory is charged where it is allocated (base/memory.h), and a step only reports the rest. Disk
 * space is charged at each publish and each step of the queue, and at least once a
 * second. An ack therefore costs nothing extra, and may take that long to benefit another queue.
 */

#include <queue/state.h>

/** Updates the charge for the messages of a queue that has roles. */
void quota_charge_messages(struct rp_queues *qs, struct queue *q);

/** Returns RP_Q_OK if the state's quota has the disk space for `bytes` more bytes of messages. */
enum rp_qstatus quota_admit(struct state *s, uint64_t bytes);

/**
 * Moves the charges of all queues from the quotas of the catalog `old`, which may be NULL, to those
 * of the engine's catalog. The messages are charged again at each queue's next step.
 */
void quota_on_change(struct rp_queues *qs, const struct rp_catalog *old);
