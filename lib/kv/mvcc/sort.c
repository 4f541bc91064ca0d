/* SPDX-License-Identifier: Apache-2.0 */

/* A bottom-up merge sort that can pause, which qsort() cannot. See sort_priv.h. */

#include "sort_priv.h"
#include <base/util/alloc.h>
#include <base/util/cost.h>

#include "kv_priv.h"

bool kv_sort_step(struct kv_sort *s, struct rp_kv_version ***items, uint32_t count,
	kv_sort_compare_fn compare, const void *ctx, int64_t *work)
{
	if (count < 2)
		return true;
	if (!s->merged)
		*s = (struct kv_sort){
			.merged = rp_malloc(count * sizeof(s->merged[0])), .width = 1, .right = 1};
	while (s->width < count) {
		struct rp_kv_version **in = *items;
		uint64_t middle = RP_MIN(s->start + s->width, (uint64_t)count);
		uint64_t end = RP_MIN(middle + s->width, (uint64_t)count);

		for (uint64_t at = s->left + s->right - middle; at < end; at++) {
			bool left;

			if (*work <= 0)
				return false;
			*work -= RP_COST_STEP;
			left = s->right == end ||
			       (s->left < middle &&
				       compare(in[s->left], in[s->right], ctx, work) <= 0);
			s->merged[at] = in[left ? s->left++ : s->right++];
		}
		s->start = end;
		if (end == count) {
			*items = s->merged;
			s->merged = in;
			s->width *= 2;
			s->start = 0;
		}
		s->left = s->start;
		s->right = RP_MIN(s->start + s->width, (uint64_t)count);
	}
	return true;
}
