/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Shares the write-ahead log, the checkpoints and the reader of a shard among the tenants.
 *
 * A tenant is a quota, or else a single queue. Each *window* counts messages that are in transit. A
 * tenant's publishes wait while the tenant has used up its share of a window:
 *
 * - While the window has space, a tenant may use all of that space.
 * - In a full window, a tenant may have an equal part. A tenant with nothing in the window is
 *   therefore always admitted, and finds a bounded amount of other messages ahead.
 * - The window of a quota is also limited to a part of the quota's memory.
 *
 * Invariants, which test/check/durable/account.c verifies:
 * - A tenant's figures are the sums over the members, and a window's size is the sum of the
 *   tenants.
 * - A tenant exists exactly while the tenant has a member.
 */

#include <base/util/hmap.h>
#include <base/util/list.h>

struct copy;
struct store;

enum window {
	/** The changes that a dispatcher has made, and that a copy has not stored yet. */
	WINDOW_UNCOMMITTED,
	WINDOW_UNSTORED, /**< The items that stay in memory until written by a checkpoint. */
	WINDOW_COUNT
};

/** The copies of a tenant on this shard. */
struct window_tenant {
	/** The key is the address of the quota's usage, or else that of the only copy. */
	struct rp_hmap_node by_key;
	struct rp_list members;
	uint64_t bytes[WINDOW_COUNT];
	uint64_t disk_messages; /**< The messages of the copies on disk. */
	uint64_t read_turn;	/**< The turn at which the tenant's last read ends; see cache.h. */
	uint64_t wake_after_ns; /**< window_wake_tenant() does nothing before this time. */
};

/** A copy's contribution to the figures of the tenant. */
struct window_member {
	struct window_tenant *tenant; /**< NULL while the copy has no queue. */
	struct rp_list link;	      /**< A place on window_tenant.members. */
	uint64_t bytes[WINDOW_COUNT];
	uint64_t disk_messages;
};

struct windows {
	struct rp_hmap tenants;
	uint64_t bytes[WINDOW_COUNT];
	uint32_t tenant_counts[WINDOW_COUNT]; /**< The tenants that have something in a window. */
};

/** Makes a copy with a queue a member of the tenant to which the queue belongs now. */
void window_join(struct copy *copy);

/** Removes a copy from the tenant and from the windows. The copy need not have a tenant. */
void window_leave(struct copy *copy);

/**
 * Sets the number of bytes that a member has in a window. The tenant's sum and the window's size
 * change accordingly.
 */
void window_set(struct copy *copy, enum window window, uint64_t bytes);

/** Sets the number of messages that a member has on disk. */
void window_set_disk_messages(struct copy *copy, uint64_t count);

/**
 * Returns true if the tenant of a member has its share of a window.
 *
 * @param extra_percent Enlarges the share. A publish that has waited gets a larger share, so that
 *   the tenant's other queues cannot always take the space first.
 */
bool window_is_full(const struct copy *copy, enum window window, unsigned extra_percent);

/** Returns true if a member's tenant has far more unstored items than a window would admit. */
bool window_is_overrun(const struct copy *copy);

/** Returns the size of a shard's unstored items at which a checkpoint starts. */
uint64_t window_checkpoint_bytes(const struct store *store);

/**
 * Returns the size beyond which a buffer of store.io_memory is freed after use. The tenants pay for
 * the changes in the log's buffers, but no tenant pays for an empty buffer.
 */
uint64_t window_kept_bytes(const struct store *store);

/** Returns true if a copy's tenant has a quota, and as many unstored items as suit that quota. */
bool window_needs_checkpoint(const struct copy *copy);

/** Gives the queues of a member's tenant a step, unless that has happened a moment ago. */
void window_wake_tenant(struct copy *copy);
