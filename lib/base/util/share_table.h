/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Shares (share.h) for users that are known only by a number, and have no record elsewhere. The
 * table has a holder for a user exactly while the user's amount is above 0. A holder can list the
 * items that make up the amount, so that an item can be taken back.
 *
 * The process aborts if memory runs out. A table is not thread-safe.
 */

#include <base/util/hmap.h>
#include <base/util/share.h>

struct rp_holder {
	struct rp_share share;
	struct rp_hmap_node by_user;
	struct rp_list items; /**< Oldest first. */
};

/** A zeroed struct is empty. If clients can choose the numbers, set `holders.secret`. */
struct rp_share_table {
	struct rp_shares shares;
	struct rp_hmap holders;
};

/**
 * Adds an amount above 0 to a user's share.
 *
 * @param item Joins the holder's list. May be NULL.
 */
void rp_share_table_add(
	struct rp_share_table *table, uint64_t user, struct rp_list *item, uint64_t amount);

/**
 * Undoes rp_share_table_add() for an item, and frees the user's holder if the amount reaches 0.
 *
 * @param item Leaves the holder's list, and still belongs to the caller. Must not be NULL.
 * @param amount Must not exceed the user's share.
 */
void rp_share_table_remove(
	struct rp_share_table *table, uint64_t user, struct rp_list *item, uint64_t amount);

/** Returns the amount that `user` holds, or 0 if the table has no holder for that user. */
uint64_t rp_share_table_amount(const struct rp_share_table *table, uint64_t user);

/** Returns the holder for a result of the functions of share.h, which may be NULL. */
static inline struct rp_holder *rp_holder_of(struct rp_share *share)
{
	return share ? RP_CONTAINER_OF(share, struct rp_holder, share) : NULL;
}

/** Forgets all holders and their items, and frees the table's memory. The table stays usable. */
void rp_share_table_clear(struct rp_share_table *table);
