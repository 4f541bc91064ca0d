/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * A set of keys, stored as sorted intervals. The permissions of a user have this form.
 *
 * A range is in etcd's notation, in which an empty `end` means the single key. The functions abort
 * if the process is out of memory. Any number of threads may read a set that does not change.
 */

#include <stdbool.h>
#include <string.h>

#include <base/util/arena.h>
#include <base/util/units.h>

/** The keys from `start` up to but excluding `end`. An empty `end` means no upper bound. */
struct rp_key_interval {
	struct rp_span start, end;
};

/** A zeroed struct is an empty set. */
struct rp_key_set {
	/** rp_key_set_add() allocates the array, and the owner frees it. */
	struct rp_key_interval *at;
	uint32_t count, size;
};

/** Compares two byte strings in key order. Returns a negative number, 0 or a positive number. */
static inline int rp_key_compare(struct rp_span a, struct rp_span b)
{
	size_t n = RP_MIN(a.length, b.length);
	int c = n > 0 ? memcmp(a.data, b.data, n) : 0;

	return c != 0 ? c : (a.length > b.length) - (a.length < b.length);
}

/** Adds a range. The set borrows the keys, and keeps rewritten keys in the arena `a`. */
void rp_key_set_add(
	struct rp_key_set *s, struct rp_arena *a, struct rp_span key, struct rp_span end);

/** Sorts the intervals, and joins the intervals that overlap or touch. */
void rp_key_set_merge(struct rp_key_set *s);

/** Returns true if a merged set contains an entire range, however a queue key is spelled. */
bool rp_key_set_covers(const struct rp_key_set *s, struct rp_span key, struct rp_span end);

/**
 * Returns the first key of a merged set that is not below `key`, which must have the spelling /q/.
 * The result is `key` or lies in the set. Its `data` is NULL if there is no such key.
 */
struct rp_span rp_key_set_next(const struct rp_key_set *s, struct rp_span key);
