/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Turns the pending changes into numbered batches, and commits the batches.
 *
 * A batch is committed when all copies of the copy set have stored the batch. While another copy
 * set is proposed, either set may be in force at any moment, so a commit waits for both.
 */

#include <durable/replica/leader_state.h>

/** Appends the CHANGE_POSITION of the last batch to `out`, without a checksum. */
void commit_append_position(struct durable_queue *dq, struct vector *out);

/** Stores the pending changes as the next batch, and sends the batch to the followers. */
void commit_flush(struct durable_queue *dq);

/**
 * Flushes for the leader's step, and gives the new held frames their batch. Acks that nobody awaits
 * first *linger* for a moment, because their own sync would delay the next put.
 */
void commit_flush_or_linger(struct durable_queue *dq);

/** Stores the pending changes only in this node's copy, because the epoch is ending. */
void commit_flush_locally(struct durable_queue *dq);

/** Advances leader.committed as far as the copies allow. */
void commit_advance(struct durable_queue *dq);

/** Returns true if everything is committed and released, and no proposal is open. */
bool commit_is_settled(const struct leader *leader);
