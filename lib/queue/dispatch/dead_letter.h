/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Sends discarded messages to their dead-letter queue, and replayed dead letters back.
 *
 * Such a message stays in its queue, in the state ENTRY_DISCARDING, until the destination has
 * accepted its copy. A failure can therefore duplicate the message, but never loses the message.
 *
 * Only the shard's thread may call these functions.
 */

#include <queue/state.h>

/**
 * Starts the call that publishes a message without a reply queue. The message must be in memory.
 * The entry may be freed, if the queue no longer has a dead-letter queue.
 */
void dead_letter_send(struct entry *e);

/** Handles the result of that call. `r` is the entry's message. The entry may be freed. */
void dead_letter_on_call_done(struct entry *e, const struct log_ref *r, enum rp_qstatus status);
