/* SPDX-License-Identifier: Apache-2.0 */

/* Creates and drives the parts of the storage engine. See store.h. */

#include <base/util/soft_assert.h>
#include <durable/store/copy.h>

void store_init(struct store *store, struct rp_queues *qs, const struct rp_durable_config *config,
	const struct rp_durable_ops *ops, void *ctx)
{
	*store = (struct store){.qs = qs, .config = *config, .ops = ops, .ctx = ctx};
	store->io_allocator.budget = &store->io_budget;
	store->io_memory.allocator = &store->io_allocator;
	store->disk.free_bytes = UINT64_MAX;
	store->disk.busy_ns = RP_NEVER;
	rp_list_init(&store->copies);
	rp_list_init(&store->deleted);
	rp_list_init(&store->disk.dirty);
	rp_list_init(&store->disk.syncing);
	rp_list_init(&store->cache.blocks);
	rp_list_init(&store->cache.scrub.copies);
	checkpoint_init(store);
}

void store_fini(struct store *store)
{
	while (!rp_list_empty(&store->copies))
		copy_free(rp_list_entry(store->copies.next, struct copy, link));
	copy_free_deleted(store, INT64_MAX);
	checkpoint_fini(store);
	cache_fini(store);
	changes_free(&store->io_memory, &store->disk.filling);
	changes_free(&store->io_memory, &store->disk.writing);
	vector_free(&store->io_memory, &store->disk.batch);
	rp_hmap_free(&store->copies_by_uid);
	rp_hmap_free(&store->windows.tenants);
	RP_SOFT_ASSERT(store->io_memory.used_bytes == 0);
	allocator_fini(&store->io_allocator);
}

uint64_t store_flush(struct store *store)
{
	uint64_t checkpoint_ns, cache_ns, disk_ns;

	account_relieve_node(store);
	/* The checkpoint goes first, because it may request reads and add changes to the log. */
	checkpoint_ns = checkpoint_flush(store);
	cache_ns = cache_flush(store);
	disk_ns = disk_flush(store);
	return RP_MIN(RP_MIN(checkpoint_ns, cache_ns), disk_ns);
}

void store_fail(struct store *store)
{
	struct rp_list *node;

	store->disk.failed = true;
	rp_list_foreach (node, &store->copies) {
		struct copy *copy = rp_list_entry(node, struct copy, link);

		if (copy->on_disk && copy->move != MOVE_ABANDONED)
			copy_fail(copy);
	}
}
