/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Counts something for each user, such as the user's watches. A user whose count is 0 takes no
 * memory. A user is a nonzero hash of the name, and the functions ignore the user 0.
 *
 * All functions run on the control thread.
 */

#include <base/util/hmap.h>

/** A zeroed struct is empty. */
struct rp_tally {
	struct rp_hmap users;
};

/** Returns the count of a user. */
uint32_t rp_tally_count(const struct rp_tally *tally, uint64_t user);

/** Adds 1 to the count of a user. The process aborts if memory runs out. */
void rp_tally_add(struct rp_tally *tally, uint64_t user);

/** Reverses a call of rp_tally_add(). A tally without any count has no memory left to free. */
void rp_tally_remove(struct rp_tally *tally, uint64_t user);
