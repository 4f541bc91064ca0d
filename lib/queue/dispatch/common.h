/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* Small helpers that the dispatcher's commands share. Only the shard's thread may call them. */

#include <queue/state.h>

/** Returns a message's entry, or NULL. Unlike backlog_entry(), the function never creates one. */
static inline struct entry *entry_if_any(const struct log_ref *r)
{
	return desc_entry(log_desc(r));
}

/**
 * Returns false for a message that has left the queue or is being discarded, and for an outcome.
 */
static inline bool message_is_stored(const struct log_ref *r)
{
	const struct entry *e = entry_if_any(r);

	if (e)
		return e->state != ENTRY_DISCARDING;
	return log_desc(r)->state != DESC_SETTLED && log_desc(r)->state != DESC_KEPT;
}

/** Appends bytes to the data of the result that is being built. */
static inline void found_append(struct rp_queues *qs, const void *data, size_t bytes)
{
	void *out = vector_append(&qs->memory, &qs->found, bytes);

	memcpy(out, data, bytes);
}
