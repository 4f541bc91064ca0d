/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Takes messages from their consumers. redelivery/requeue.h decides where a message goes next.
 *
 * Only the shard's thread may call these functions.
 */

#include <queue/consumer/consumer.h>

/** Removes `count` acked messages in state DESC_ASSIGNED that follow each other in one run. */
void consumer_ack_plain(struct state *s, const struct log_ref *r, uint32_t count);

/**
 * Takes an assigned entry from its consumer. The caller then gives the entry a new state.
 *
 * @param revoke Also sends the client an event that revokes the message.
 */
void consumer_release(struct entry *e, bool revoke);
