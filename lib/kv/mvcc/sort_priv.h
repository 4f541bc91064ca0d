/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* A stable merge sort of versions that can pause after any comparison. */

#include <kv/mvcc/kv.h>

/** The progress of a sort. A zeroed struct starts a sort. The owner frees `merged`. */
struct kv_sort {
	struct rp_kv_version **merged; /**< the output of the current pass */
	uint64_t width;		       /**< the length of the sorted runs that the pass merges */
	uint64_t start, left, right;   /**< the current pair of runs, and the next item of each */
};

/** Compares two versions as memcmp() does, and subtracts the compared bytes from `*work`. */
typedef int (*kv_sort_compare_fn)(const struct rp_kv_version *a, const struct rp_kv_version *b,
	const void *ctx, int64_t *work);

/**
 * Continues a sort until `*work` is used up.
 *
 * @param items An array from malloc(), which the function may replace. The array has every item
 *   exactly once, also during a pause.
 * @return True if the items are sorted.
 */
bool kv_sort_step(struct kv_sort *s, struct rp_kv_version ***items, uint32_t count,
	kv_sort_compare_fn compare, const void *ctx, int64_t *work);
