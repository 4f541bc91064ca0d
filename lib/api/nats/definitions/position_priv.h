/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Keeps the sequence of a push consumer across a reconnect.
 *
 * A client library compares each heartbeat with the consumer sequence of its last message, and
 * reports a difference as lost messages. The connection counts that sequence, because only the
 * connection knows what the client has got. A client may reconnect to any shard of any node, so the
 * connection announces its position to all of them. A new subscription continues from the position
 * that was announced last. The position does not depend on the queue, which may move meanwhile.
 */

#include <api/nats/state_priv.h>

/** Tells all shards the position of a group, unless the group has none or is being deleted. */
void nats_position_announce(struct nats_group *g);

/** Executes another shard's announcement. `m` has the names of the stream and the consumer. */
void nats_position_apply(
	struct rp_nats *nats, const struct nats_record *r, const struct nats_message *m);
