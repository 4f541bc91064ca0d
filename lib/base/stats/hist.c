/* SPDX-License-Identifier: Apache-2.0 */

/* The reading side of the histogram in hist.h: bucket bounds and percentiles. */

#include <base/stats/hist.h>

#include <string.h>

#include <base/util/assert.h>

#define SUB_COUNT (1u << RP_HIST_SUB_BITS)

void rp_hist_init(struct rp_hist *h)
{
	memset(h, 0, sizeof(*h));
	h->min_ns = UINT64_MAX;
}

uint64_t rp_hist_bucket_low(unsigned bucket)
{
	unsigned shift = bucket >> RP_HIST_SUB_BITS, sub = bucket & (SUB_COUNT - 1);

	RP_ASSERT(bucket < RP_HIST_BUCKETS);
	if (shift == 0)
		return sub;
	return (uint64_t)(SUB_COUNT + sub) << (shift - 1);
}

uint64_t rp_hist_bucket_high(unsigned bucket)
{
	if (bucket == RP_HIST_BUCKETS - 1)
		return UINT64_MAX;
	return rp_hist_bucket_low(bucket + 1) - 1;
}

uint64_t rp_hist_percentile(const struct rp_hist *h, double percent)
{
	double wanted = percent / 100.0 * (double)h->count;
	uint64_t seen = 0;

	if (h->count == 0)
		return 0;
	for (unsigned i = 0; i < RP_HIST_BUCKETS; i++) {
		seen += h->buckets[i];
		if (seen > 0 && (double)seen >= wanted) {
			uint64_t high = rp_hist_bucket_high(i);

			return high < h->max_ns ? high : h->max_ns;
		}
	}
	return h->max_ns;
}

uint64_t rp_hist_mean(const struct rp_hist *h)
{
	return h->count ? h->sum_ns / h->count : 0;
}
