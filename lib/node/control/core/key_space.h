/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* Recognises the parts of the key space that have a meaning to the node. */

#include <model/key.h>

/**
 * Returns true for a key below /_ringpost/. Only nodes write these keys, and clients may read the
 * keys.
 */
bool control_key_is_reserved(struct rp_span key);

/** Returns true if a key or a whole range lies below /q/ or /queue/. */
bool control_key_is_for_queues(struct rp_span key, struct rp_span end);
