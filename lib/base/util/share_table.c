/* SPDX-License-Identifier: Apache-2.0 */

/* Keeps the shares of users that are known only by a number. See share_table.h. */

#include <base/util/alloc.h>
#include <base/util/assert.h>
#include <base/util/share_table.h>

static struct rp_holder *holder_find(const struct rp_share_table *table, uint64_t user)
{
	struct rp_hmap_node *n = rp_hmap_find(&table->holders, user);

	return n ? RP_CONTAINER_OF(n, struct rp_holder, by_user) : NULL;
}

/* Lowers a holder's amount, and frees a holder that has nothing left. */
static void holder_reduce(struct rp_share_table *table, struct rp_holder *holder, uint64_t amount)
{
	RP_ASSERT(holder != NULL && amount <= holder->share.amount);
	rp_shares_add(&table->shares, &holder->share, -(int64_t)amount);
	if (holder->share.amount > 0)
		return;
	rp_hmap_remove(&table->holders, &holder->by_user);
	free(holder);
}

void rp_share_table_add(
	struct rp_share_table *table, uint64_t user, struct rp_list *item, uint64_t amount)
{
	struct rp_holder *holder = holder_find(table, user);

	RP_ASSERT(amount > 0);
	if (!holder) {
		holder = rp_malloc(sizeof(*holder));
		holder->share.amount = 0;
		rp_list_init(&holder->items);
		rp_hmap_add(&table->holders, &holder->by_user, user);
	}
	if (item)
		rp_list_push_back(&holder->items, item);
	rp_shares_add(&table->shares, &holder->share, (int64_t)amount);
}

void rp_share_table_remove(
	struct rp_share_table *table, uint64_t user, struct rp_list *item, uint64_t amount)
{
	rp_list_remove(item);
	holder_reduce(table, holder_find(table, user), amount);
}

uint64_t rp_share_table_amount(const struct rp_share_table *table, uint64_t user)
{
	const struct rp_holder *holder = holder_find(table, user);

	return holder ? holder->share.amount : 0;
}

void rp_share_table_clear(struct rp_share_table *table)
{
	while (table->shares.total > 0) {
		struct rp_holder *holder = rp_holder_of(rp_shares_next(&table->shares, NULL));

		holder_reduce(table, holder, holder->share.amount);
	}
	rp_hmap_free(&table->holders);
}
