/* SPDX-License-Identifier: Apache-2.0 */

/* The entry point of the checker, and the totals of the allocators. See check.h. */

#include <check/durable/check_priv.h>

void rp_durable_check(struct check *c)
{
	const char *accounted =
		"the accounted memory of durable queues equals that of their objects";
	const struct rp_durable *d = c->qs->durable;
	uint64_t io_bytes;

	/* The engine keeps its pointer after rp_durable_destroy(). */
	if (!c->qs->journal)
		return;
	io_bytes = check_store(c, &d->store);
	check_copy_accounts(c, &d->store);
	check_durable_queues(c, d);
	io_bytes += check_vector_bytes(&d->changes) + check_changes_bytes(&d->items);

	c->queue = NULL;
	CHECK(c, changes_size(&d->items) == 0, "the scratch list is empty between two uses");
	CHECK_EQUAL(c, accounted, d->store.io_memory.used_bytes, io_bytes);
	CHECK_EQUAL(c, accounted, c->qs->allocator.evictable_bytes, c->body_bytes);
	CHECK_EQUAL(c, accounted, d->store.cache.pager.index_bytes, c->index_bytes);
}
