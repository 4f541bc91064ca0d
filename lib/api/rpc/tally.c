/* SPDX-License-Identifier: Apache-2.0 */

/* Counts for each user. See tally.h. */

#include <api/rpc/tally.h>
#include <base/util/alloc.h>
#include <base/util/list.h>

struct tally_entry {
	struct rp_hmap_node by_user;
	uint32_t count;
};

static struct tally_entry *entry_find(const struct rp_tally *tally, uint64_t user)
{
	struct rp_hmap_node *n = rp_hmap_find(&tally->users, user);

	return n ? RP_CONTAINER_OF(n, struct tally_entry, by_user) : NULL;
}

uint32_t rp_tally_count(const struct rp_tally *tally, uint64_t user)
{
	const struct tally_entry *entry = entry_find(tally, user);

	return entry ? entry->count : 0;
}

void rp_tally_add(struct rp_tally *tally, uint64_t user)
{
	struct tally_entry *entry;

	if (user == 0)
		return;
	entry = entry_find(tally, user);
	if (!entry) {
		entry = rp_zalloc(sizeof(*entry));
		rp_hmap_add(&tally->users, &entry->by_user, user);
	}
	entry->count++;
}

void rp_tally_remove(struct rp_tally *tally, uint64_t user)
{
	struct tally_entry *entry;

	if (user == 0)
		return;
	entry = entry_find(tally, user);
	RP_ASSERT(entry != NULL);
	entry->count--;
	if (entry->count > 0)
		return;
	rp_hmap_remove(&tally->users, &entry->by_user);
	free(entry);
	if (tally->users.count == 0)
		rp_hmap_free(&tally->users);
}
