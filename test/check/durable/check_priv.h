/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* What the files of the checker share. */

#include <inttypes.h>

#include <check/durable/check.h>
#include <durable/replica/durable_queue.h>
#include <check/queue/check.h>

/** Returns the memory that a list of changes counts against its allocator. */
static inline uint64_t check_changes_bytes(const struct change_list *list)
{
	return check_vector_bytes(&list->bytes) + check_vector_bytes(&list->large);
}

/**
 * Checks the store with all its copies. Returns the part of store.io_memory that the store uses.
 */
uint64_t check_store(struct check *c, const struct store *store);

/** Checks the accounts of the copies, and the windows of the store. */
void check_copy_accounts(struct check *c, const struct store *store);

/** Checks all durable queues with their roles. */
void check_durable_queues(struct check *c, const struct rp_durable *d);
