/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Passes a changing value from one thread to another, where only the latest value matters.
 *
 * The sender puts each new value here, and sends the receiver a message only if the receiver has
 * taken the previous value. The receiver takes the value when that message arrives. At most one
 * message is therefore in flight, however long the receiver is stalled.
 */

#include <stdatomic.h>
#include <stddef.h>

/** A zeroed struct is empty. */
struct rp_latest {
	_Atomic(void *) unread;
};

/**
 * Stores a value, which must not be NULL, and passes its ownership to the receiver.
 *
 * @return The previous value if the receiver has not taken that value, in which case the caller
 *   frees the previous value. Otherwise NULL, in which case the caller notifies the receiver.
 */
static inline void *rp_latest_put(struct rp_latest *latest, void *value)
{
	return atomic_exchange(&latest->unread, value);
}

/** Returns the latest value, which the caller then owns, or NULL if there is no new value. */
static inline void *rp_latest_take(struct rp_latest *latest)
{
	return atomic_exchange(&latest->unread, NULL);
}
