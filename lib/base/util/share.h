/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Counts how much each user holds of a resource that can be taken back, and finds the user that has
 * to give way when the resource runs out.
 *
 * The rule: at the limit, a request is granted at the expense of the largest user, provided that
 * this user holds more than the requester would hold afterwards. Otherwise the request is refused.
 * A user with little is therefore always served, and a lone user can have everything.
 *
 * The shares are filed by size class, which is the binary logarithm of the amount. A share is on
 * the list of a class exactly while the amount is above 0. An update takes constant time, and
 * rarely changes the class. The functions allocate nothing, and are not thread-safe.
 */

#include <stdint.h>

#include <base/util/list.h>

/** Each bit of an amount has a size class. */
#define RP_SHARE_CLASSES 64
/** The most shares that rp_shares_largest() compares. */
#define RP_SHARE_SCAN_MAX 64

/**
 * The amount that a user holds. A zeroed struct holds nothing, and only such a share may be freed.
 */
struct rp_share {
	uint64_t amount;
	struct rp_list link;
};

/** All shares of a resource. A zeroed struct has none. A struct with shares must not be moved. */
struct rp_shares {
	uint64_t total;
	uint64_t used_classes; /**< A bit for each class with a share. Other lists are undefined. */
	struct rp_list classes[RP_SHARE_CLASSES]; /**< Each class is in order of arrival. */
};

/** Does the rare work of rp_shares_add(): files a share that has had the amount `before`. */
void rp_shares_refile(struct rp_shares *all, struct rp_share *share, uint64_t before);

/** Adds `amount` to a share. A negative amount must not exceed the share's present amount. */
static inline void rp_shares_add(struct rp_shares *all, struct rp_share *share, int64_t amount)
{
	uint64_t before = share->amount;
	uint64_t after = before + (uint64_t)amount;
	bool has_other_top_bit = (before ^ after) > (before & after);

	share->amount = after;
	all->total += (uint64_t)amount;
	if (__builtin_expect(has_other_top_bit, 0))
		rp_shares_refile(all, share, before);
}

/**
 * Returns the largest share, or NULL if all shares are 0. Of equal shares, the share that has been
 * in the class the longest is returned. If the top class has more than RP_SHARE_SCAN_MAX shares,
 * the result is only within a factor of two of the largest.
 */
struct rp_share *rp_shares_largest(const struct rp_shares *all);

/**
 * Returns true if a share is in either of the two top classes. That is so for every share with half
 * of the largest amount, and for none with less than a quarter.
 */
static inline bool rp_shares_is_large(const struct rp_shares *all, const struct rp_share *share)
{
	/* The top bit of `used_classes` is that of the largest amount. */
	if (share->amount == 0)
		return false;
	return __builtin_clzll(share->amount) <= __builtin_clzll(all->used_classes) + 1;
}

/**
 * Returns true if a user with the amount `held` gives way to a requester that would then hold
 * `wanted`.
 */
static inline bool rp_share_gives_way(uint64_t held, uint64_t wanted)
{
	return held > wanted;
}

/**
 * Applies the rule to a request at the limit.
 *
 * @param wanted The amount that the requester would hold if the request were granted.
 * @return The share that has to give way, or NULL if the request must be refused.
 */
struct rp_share *rp_shares_find_yielder(const struct rp_shares *all, uint64_t wanted);

/**
 * Iterates over the shares, from the top class to the lowest.
 *
 * @param share The previous result, or NULL to begin.
 * @return The next share, or NULL at the end.
 */
struct rp_share *rp_shares_next(const struct rp_shares *all, const struct rp_share *share);
