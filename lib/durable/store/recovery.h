/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* Rebuilds the copies of a shard from its files. recovery.c lists the cases. */

#include <durable/store/store.h>

/** Works as rp_durable_recover(), and leaves the copies on store.copies without queues. */
int recovery_run(struct store *store, const struct rp_durable_entry *entries, size_t count);
