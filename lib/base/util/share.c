/* SPDX-License-Identifier: Apache-2.0 */

/* Files the shares of a resource by size class. See share.h. */

#include <base/util/share.h>

/* Returns the index of the top bit of a number that is not 0. */
static unsigned class_of(uint64_t amount)
{
	return RP_SHARE_CLASSES - 1 - (unsigned)__builtin_clzll(amount);
}

static struct rp_share *share_of(const struct rp_list *n)
{
	return rp_list_entry(n, struct rp_share, link);
}

static void class_leave(struct rp_shares *all, struct rp_share *share, unsigned class)
{
	rp_list_remove(&share->link);
	if (rp_list_empty(&all->classes[class]))
		all->used_classes &= ~(1ull << class);
}

static void class_join(struct rp_shares *all, struct rp_share *share, unsigned class)
{
	if (!(all->used_classes & (1ull << class)))
		rp_list_init(&all->classes[class]);
	all->used_classes |= 1ull << class;
	rp_list_push_back(&all->classes[class], &share->link);
}

void rp_shares_refile(struct rp_shares *all, struct rp_share *share, uint64_t before)
{
	if (before > 0)
		class_leave(all, share, class_of(before));
	if (share->amount > 0)
		class_join(all, share, class_of(share->amount));
}

struct rp_share *rp_shares_largest(const struct rp_shares *all)
{
	struct rp_share *largest = NULL;
	const struct rp_list *top, *n;
	unsigned scanned = 0;

	if (all->used_classes == 0)
		return NULL;
	top = &all->classes[class_of(all->used_classes)];
	for (n = top->next; n != top && scanned < RP_SHARE_SCAN_MAX; n = n->next) {
		if (!largest || share_of(n)->amount > largest->amount)
			largest = share_of(n);
		scanned++;
	}
	return largest;
}

struct rp_share *rp_shares_find_yielder(const struct rp_shares *all, uint64_t wanted)
{
	struct rp_share *largest = rp_shares_largest(all);

	if (!largest || !rp_share_gives_way(largest->amount, wanted))
		return NULL;
	return largest;
}

struct rp_share *rp_shares_next(const struct rp_shares *all, const struct rp_share *share)
{
	uint64_t classes_left = all->used_classes;

	if (share) {
		unsigned class = class_of(share->amount);

		if (share->link.next != &all->classes[class])
			return share_of(share->link.next);
		classes_left &= (1ull << class) - 1;
	}
	if (classes_left == 0)
		return NULL;
	return share_of(all->classes[class_of(classes_left)].next);
}
