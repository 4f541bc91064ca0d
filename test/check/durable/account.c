/* SPDX-License-Identifier: Apache-2.0 */

/* The invariants of the resources that copies take from tenants: the accounts and the windows. */

#include <check/durable/check_priv.h>

/* Compares the counters of a copy's account with the copy's segments and files. */
static void check_counters(struct check *c, const struct copy *copy)
{
	const char *counted = "a copy's account counts its segments and files";
	uint64_t unstored_bytes = 0, block_count = 0, file_bytes = 0;
	const struct rp_list *node;

	for (unsigned space = 0; copy->on_disk && space < SPACE_COUNT; space++) {
		const struct log *log = copy->logs[space];

		for (uint32_t i = 0; i < log->count; i++) {
			const struct segment *segment = log->segments[i];

			if (segment->is_transient)
				continue;
			if (segment->block)
				block_count++;
			if (!segment->block || segment->block->state == BLOCK_WRITING)
				unstored_bytes += segment->live_bytes;
		}
	}
	rp_list_foreach (node, &copy->files)
		file_bytes += rp_list_entry(node, struct file, link)->bytes;
	CHECK_EQUAL(c, counted, copy->account.unstored_bytes, unstored_bytes);
	CHECK_EQUAL(c, counted, copy->account.block_count, block_count);
	CHECK_EQUAL(c, counted, copy->account.file_bytes, file_bytes);
}

static void check_transient_bytes(struct check *c, const struct copy *copy)
{
	const struct log *log = copy->logs[SPACE_MESSAGES];
	uint64_t bytes = 0;

	for (uint32_t i = 0; i < log->count; i++) {
		if (log->segments[i]->is_transient)
			bytes += log->segments[i]->live_bytes;
	}
	CHECK_EQUAL(c, "a copy counts its transient jobs", copy->transient_bytes, bytes);
	CHECK(c, bytes == 0 || copy_is_borrowed(copy, SPACE_MESSAGES),
		"only a dispatcher has transient jobs");
}

/* Checks the account of a live copy, and adds the charges to the memory of the copy's owner. */
static void check_account(struct check *c, const struct copy *copy)
{
	const struct copy_account *account = &copy->account;

	check_counters(c, copy);
	check_transient_bytes(c, copy);
	CHECK(c, account->filling_bytes == 0 || !rp_list_empty(&copy->dirty),
		"a copy pays for the next write of the log only if it takes part");
	CHECK(c, account->writing_bytes == 0 || !rp_list_empty(&copy->syncing),
		"a copy pays for the open write of the log only if it takes part");
	CHECK(c, (copy->queue != NULL) == (copy->member.tenant != NULL),
		"exactly the copies with a queue have a tenant");
	CHECK(c, copy->queue || account->reserved_bytes == 0, "only a queue has a reserve");
	CHECK(c, account->promised_disk_bytes <= account->promised.disk_bytes,
		"a copy keeps no more disk space free than it has been promised");
	check_charge_to(c, copy_memory(copy));
	c->memory_bytes +=
		account->filling_bytes + account->writing_bytes + account->reserved_bytes;
	check_charge_to(c, &c->qs->memory);
}

/* Compares a tenant with the tenant's members, and adds the tenant to `found`. */
static void check_tenant(struct check *c, const struct window_tenant *tenant, struct windows *found)
{
	const char *summed = "a tenant's figures are the sums of its copies";
	uint64_t bytes[WINDOW_COUNT] = {0}, disk_messages = 0;
	const struct rp_list *node;

	check_list(c, &tenant->members, "the copies of a tenant");
	rp_list_foreach (node, &tenant->members) {
		const struct window_member *member =
			rp_list_entry(node, struct window_member, link);

		CHECK(c, member->tenant == tenant, "a copy is on the list of its tenant");
		for (unsigned window = 0; window < WINDOW_COUNT; window++)
			bytes[window] += member->bytes[window];
		disk_messages += member->disk_messages;
	}
	CHECK_EQUAL(c, summed, tenant->disk_messages, disk_messages);
	for (unsigned window = 0; window < WINDOW_COUNT; window++) {
		CHECK_EQUAL(c, summed, tenant->bytes[window], bytes[window]);
		found->bytes[window] += bytes[window];
		if (bytes[window] > 0)
			found->tenant_counts[window]++;
	}
	found->tenants.count++;
	check_add_block(c, tenant, sizeof(*tenant));
}

void check_copy_accounts(struct check *c, const struct store *store)
{
	const char *summed = "a window's figures are the sums of the tenants";
	uint64_t filling_bytes = 0, writing_bytes = 0;
	struct windows found = {0};
	const struct rp_list *node;

	rp_list_foreach (node, &store->copies) {
		const struct copy *copy = rp_list_entry(node, struct copy, link);
		const struct window_tenant *tenant = copy->member.tenant;

		c->queue = copy->queue;
		check_account(c, copy);
		filling_bytes += copy->account.filling_bytes;
		writing_bytes += copy->account.writing_bytes;
		/* The first member stands for the whole tenant. */
		if (tenant && tenant->members.next == &copy->member.link)
			check_tenant(c, tenant, &found);
	}
	c->queue = NULL;
	CHECK(c,
		filling_bytes <= store->disk.filling.bytes.length &&
			writing_bytes <= store->disk.writing.bytes.length,
		"the copies pay only for changes that the log has");
	CHECK_EQUAL(c, summed, store->windows.tenants.count, found.tenants.count);
	for (unsigned window = 0; window < WINDOW_COUNT; window++) {
		CHECK_EQUAL(c, summed, store->windows.bytes[window], found.bytes[window]);
		CHECK_EQUAL(c, summed, store->windows.tenant_counts[window],
			found.tenant_counts[window]);
	}
}
