/* SPDX-License-Identifier: Apache-2.0 */

/* The tenants of a store, and their shares of the windows. See window.h. */

#include <durable/store/copy.h>

/* The uncommitted changes of a shard may take this fraction of the shard's part of the budget. */
#define UNCOMMITTED_DIVISOR 16
/* A publish waits for at most two writes of the log, which have about this size together. */
#define UNCOMMITTED_BYTES_MAX (16u << 20)
/* A checkpoint starts when the unstored items take this fraction of the budget, or of a quota. */
#define CHECKPOINT_DIVISOR 8
/*
 * The unstored items may take this many times that fraction. The rest must suffice for the backlog
 * and for the publishes that wait.
 */
#define UNSTORED_FACTOR 2
/* The unstored items of a shard fill at most this many files. */
#define UNSTORED_FILES_MAX 4
/* A small node or quota still collects this much for a write or a checkpoint. */
#define BATCH_BYTES_MIN (128u << 10)
/* Between two uses, a shared buffer keeps at most this fraction of the budget, and this size. */
#define KEPT_DIVISOR 64
#define KEPT_BUFFER_BYTES_MAX (4u << 20)
#define WAKE_PAUSE_NS (20 * RP_NS_PER_MS)

/* ---- Members ---- */

void window_set(struct copy *copy, enum window window, uint64_t bytes)
{
	struct windows *all = &copy->store->windows;
	struct window_tenant *tenant = copy->member.tenant;
	/* If the member has shrunk, the difference wraps around and subtracts. */
	uint64_t delta = bytes - copy->member.bytes[window];

	if (tenant->bytes[window] > 0)
		all->tenant_counts[window]--;
	copy->member.bytes[window] = bytes;
	tenant->bytes[window] += delta;
	all->bytes[window] += delta;
	if (tenant->bytes[window] > 0)
		all->tenant_counts[window]++;
}

void window_set_disk_messages(struct copy *copy, uint64_t count)
{
	copy->member.tenant->disk_messages += count - copy->member.disk_messages;
	copy->member.disk_messages = count;
}

void window_leave(struct copy *copy)
{
	struct window_tenant *tenant = copy->member.tenant;

	if (!tenant)
		return;
	for (unsigned window = 0; window < WINDOW_COUNT; window++)
		window_set(copy, window, 0);
	window_set_disk_messages(copy, 0);
	rp_list_remove(&copy->member.link);
	copy->member.tenant = NULL;
	if (!rp_list_empty(&tenant->members))
		return;
	rp_hmap_remove(&copy->store->windows.tenants, &tenant->by_key);
	memory_free(&copy->store->qs->memory, tenant, sizeof(*tenant));
}

/* Returns the tenant with a key, and creates that tenant if necessary. */
static struct window_tenant *tenant_open(struct store *store, uint64_t key)
{
	struct rp_hmap_node *node = rp_hmap_find(&store->windows.tenants, key);
	struct window_tenant *tenant;

	if (node)
		return RP_CONTAINER_OF(node, struct window_tenant, by_key);
	tenant = memory_alloc(&store->qs->memory, sizeof(*tenant));
	*tenant = (struct window_tenant){0};
	rp_list_init(&tenant->members);
	rp_hmap_add(&store->windows.tenants, &tenant->by_key, key);
	return tenant;
}

void window_join(struct copy *copy)
{
	const struct rp_quota *quota = copy_quota(copy);
	/* The usage of a quota keeps the same address when the limits change. */
	uint64_t key = quota ? (uintptr_t)quota->usage : (uintptr_t)copy;
	uint64_t uncommitted_bytes = copy->member.bytes[WINDOW_UNCOMMITTED];

	if (copy->member.tenant && copy->member.tenant->by_key.key == key)
		return;
	window_leave(copy);
	copy->member.tenant = tenant_open(copy->store, key);
	rp_list_push_back(&copy->member.tenant->members, &copy->member.link);
	window_set(copy, WINDOW_UNCOMMITTED, uncommitted_bytes);
}

void window_wake_tenant(struct copy *copy)
{
	struct window_tenant *tenant = copy->member.tenant;
	uint64_t now_ns = copy->store->qs->now_ns;
	struct rp_list *node;

	if (now_ns < tenant->wake_after_ns)
		return;
	tenant->wake_after_ns = now_ns + WAKE_PAUSE_NS;
	rp_list_foreach (node, &tenant->members)
		copy_wake(rp_list_entry(node, struct copy, member.link));
}

/* ---- Sizes ---- */

/* Returns this shard's part of a fraction of a limit that applies to the whole node. */
static uint64_t part_of(const struct store *store, uint64_t limit_bytes, unsigned divisor)
{
	return RP_MAX(limit_bytes / divisor / store->qs->config.shards, BATCH_BYTES_MIN);
}

static uint64_t budget_bytes(const struct store *store)
{
	return __atomic_load_n(&store->qs->allocator.budget->limit_bytes, __ATOMIC_RELAXED);
}

uint64_t window_checkpoint_bytes(const struct store *store)
{
	uint64_t bytes = part_of(store, budget_bytes(store), CHECKPOINT_DIVISOR);

	return RP_MIN(bytes, store->config.file_bytes);
}

uint64_t window_kept_bytes(const struct store *store)
{
	return RP_MIN(part_of(store, budget_bytes(store), KEPT_DIVISOR), KEPT_BUFFER_BYTES_MAX);
}

/* Returns the size of a window of the shard. */
static uint64_t shard_window_bytes(const struct store *store, enum window window)
{
	uint64_t bytes;

	if (window == WINDOW_UNCOMMITTED) {
		bytes = part_of(store, budget_bytes(store), UNCOMMITTED_DIVISOR);
		return RP_MIN(bytes, UNCOMMITTED_BYTES_MAX);
	}
	bytes = UNSTORED_FACTOR * part_of(store, budget_bytes(store), CHECKPOINT_DIVISOR);
	return RP_MIN(bytes, (uint64_t)UNSTORED_FILES_MAX * store->config.file_bytes);
}

/* Returns the size of a quota's unstored items at which a checkpoint starts. */
static uint64_t quota_checkpoint_bytes(const struct store *store, const struct rp_quota *quota)
{
	return part_of(store, (uint64_t)quota->limits[RP_QUOTA_memory_bytes], CHECKPOINT_DIVISOR);
}

/* Returns the amount that the tenant of a member may have in a window at present. */
static uint64_t share_bytes(const struct copy *copy, enum window window)
{
	const struct store *store = copy->store;
	const struct rp_quota *quota = copy_quota(copy);
	uint64_t bytes = shard_window_bytes(store, window);
	uint64_t quota_bytes;

	if (store->windows.bytes[window] >= bytes)
		bytes = RP_MAX(bytes / store->windows.tenant_counts[window], 1u);
	if (!quota)
		return bytes;
	quota_bytes = quota_checkpoint_bytes(store, quota);
	if (window == WINDOW_UNSTORED)
		quota_bytes *= UNSTORED_FACTOR;
	return RP_MIN(bytes, quota_bytes);
}

bool window_is_full(const struct copy *copy, enum window window, unsigned extra_percent)
{
	uint64_t held_bytes = copy->member.tenant->bytes[window];

	return held_bytes * 100 >= share_bytes(copy, window) * (100 + extra_percent);
}

bool window_is_overrun(const struct copy *copy)
{
	uint64_t limit_bytes =
		shard_window_bytes(copy->store, WINDOW_UNSTORED) + UNCOMMITTED_BYTES_MAX;

	return copy->member.tenant->bytes[WINDOW_UNSTORED] > limit_bytes;
}

bool window_needs_checkpoint(const struct copy *copy)
{
	const struct rp_quota *quota = copy_quota(copy);

	if (!quota)
		return false;
	return copy->member.tenant->bytes[WINDOW_UNSTORED] >=
	       quota_checkpoint_bytes(copy->store, quota);
}
