/* SPDX-License-Identifier: Apache-2.0 */

/* Decides whether an account may grow. See admission.h for the rule. */

#include <queue/base/admission.h>

/* A large tenant leaves this fraction of the budget free. */
#define RESERVE_DIVISOR 8
/* A tenant is small while holding at most this fraction of the budget. */
#define SMALL_DIVISOR 64
/* A small tenant leaves at most this fraction of the budget free. */
#define SMALL_RESERVE_DIVISOR 24
/* After this many halvings of the size limit for small tenants, a tenant leaves nothing free. */
#define SMALL_STEPS 11
#define LARGE_STEPS (SMALL_STEPS + 1)
/* MEMORY_PROGRESS moves each threshold by this fraction. */
#define PROGRESS_DIVISOR 4
/* The clients of a tenant can always have this fraction of the tenant's limit. */
#define CLIENTS_DIVISOR 4
/* The limit of a user is this fraction of the budget. */
#define USER_DIVISOR 4
/* A few consumers with their commands take no more than this. */
#define LITTLE_BYTES 65536

uint64_t memory_budget_bytes(const struct memory *m)
{
	return __atomic_load_n(&m->allocator->budget->limit_bytes, __ATOMIC_RELAXED);
}

uint64_t memory_free_bytes(const struct memory *m)
{
	const struct allocator *a = m->allocator;
	uint64_t limit = memory_budget_bytes(m);
	/* The node's total lags behind, so this shard's unreported change is added. */
	uint64_t used = __atomic_load_n(&a->budget->used_bytes, __ATOMIC_RELAXED) + a->used_bytes -
			a->reported_bytes;

	return used < limit ? limit - used : 0;
}

bool memory_is_overdrawn(const struct memory *m)
{
	return __atomic_load_n(&m->allocator->budget->used_bytes, __ATOMIC_RELAXED) / 2 >
	       memory_budget_bytes(m);
}

/*
 * Returns a node-wide counter to which `sum` reports, including the amount that `sum` has yet to
 * report.
 */
static uint64_t with_unreported(const int64_t *counter, const struct memory_sum *sum)
{
	int64_t bytes = __atomic_load_n(counter, __ATOMIC_RELAXED) +
			(int64_t)(sum->used_bytes - sum->reported_bytes);

	return bytes > 0 ? (uint64_t)bytes : 0;
}

/* Returns the size by which the tenant of an account is compared with other tenants. */
static uint64_t tenant_bytes(const struct memory *m)
{
	const struct memory_sum *sum = m->sum;

	if (!sum)
		return m->used_bytes;
	return with_unreported(sum->client_counter ?: sum->tenant_counter, sum);
}

/* ---- Rule 1: the tenant's own limit ---- */

/*
 * Returns true if `held` and `bytes` together are within a limit, in the form that applies to
 * `use`.
 */
static bool is_within(uint64_t held, uint64_t bytes, uint64_t limit, enum memory_use use)
{
	if (use == MEMORY_PROGRESS)
		limit += limit / PROGRESS_DIVISOR;
	return bytes <= limit && held <= limit - bytes;
}

bool memory_fits_own(const struct memory *m, uint64_t bytes, enum memory_use use)
{
	const struct memory_sum *sum = m->sum;
	uint64_t limit;

	if (!sum)
		return true;
	if (sum->quota) {
		limit = (uint64_t)sum->quota->limits[RP_QUOTA_memory_bytes];
	} else {
		limit = memory_budget_bytes(m) / USER_DIVISOR;
		/*
		 * One valid chunk can be larger than that limit, so only the present size counts.
		 */
		bytes = 0;
	}
	if (is_within(with_unreported(sum->tenant_counter, sum), bytes, limit, use))
		return true;
	if (!sum->client_counter)
		return false;
	return is_within(tenant_bytes(m), bytes, limit / CLIENTS_DIVISOR, use);
}

bool memory_user_is_tight(const struct memory *m)
{
	int64_t used_bytes = __atomic_load_n(m->sum->tenant_counter, __ATOMIC_RELAXED);

	return used_bytes > (int64_t)(memory_budget_bytes(m) / USER_DIVISOR / 2);
}

/* ---- Rule 2: the node's budget ---- */

static uint64_t reserve_of_steps(uint64_t budget, unsigned steps, enum memory_use use)
{
	uint64_t reserve = budget / RESERVE_DIVISOR;

	if (steps < LARGE_STEPS)
		reserve = budget / SMALL_RESERVE_DIVISOR * steps / SMALL_STEPS;
	return use == MEMORY_PROGRESS ? reserve - reserve / PROGRESS_DIVISOR : reserve;
}

/* Returns the memory that a tenant which grows by `bytes` bytes must leave free. */
static __attribute__((noinline)) uint64_t reserve_for(
	const struct memory *m, uint64_t bytes, enum memory_use use)
{
	uint64_t budget = memory_budget_bytes(m);
	uint64_t held = tenant_bytes(m) + bytes;
	uint64_t smaller = budget / SMALL_DIVISOR;
	unsigned steps = LARGE_STEPS;

	for (; steps > 0 && held <= smaller; smaller /= 2)
		steps--;
	return reserve_of_steps(budget, steps, use);
}

/* Solves rule 2 for the growth of a tenant that holds `held` bytes. */
static uint64_t space_for(uint64_t budget, uint64_t free_bytes, uint64_t held)
{
	uint64_t largest = UINT64_MAX, smaller = budget / SMALL_DIVISOR;
	uint64_t space = 0;

	/* Each number of steps applies to the tenants up to the size `largest`. */
	for (int steps = LARGE_STEPS; steps >= 0 && held < largest; steps--) {
		uint64_t reserve = reserve_of_steps(budget, (unsigned)steps, MEMORY_PROGRESS);
		uint64_t bytes = RP_MIN(free_bytes - RP_MIN(free_bytes, reserve), largest - held);

		space = RP_MAX(space, bytes);
		largest = smaller;
		smaller /= 2;
	}
	return space;
}

uint64_t memory_space_bytes(const struct memory *m)
{
	return space_for(memory_budget_bytes(m), memory_free_bytes(m), tenant_bytes(m));
}

uint64_t memory_space_at(uint64_t budget_bytes, uint64_t free_bytes)
{
	return space_for(budget_bytes, free_bytes, 0);
}

bool memory_fits_node(const struct memory *m, uint64_t bytes, enum memory_use use)
{
	uint64_t free_bytes = memory_free_bytes(m);

	if (bytes > free_bytes || free_bytes == 0)
		return false;
	/* Even the largest tenant may grow. */
	if (free_bytes - bytes >= memory_budget_bytes(m) / RESERVE_DIVISOR)
		return true;
	return free_bytes - bytes >= reserve_for(m, bytes, use);
}

/* ---- Both rules ---- */

bool memory_fits(const struct memory *m, uint64_t bytes, enum memory_use use)
{
	return memory_fits_own(m, bytes, use) && memory_fits_node(m, bytes, use);
}

bool memory_is_single_item(const struct memory *m, uint64_t bytes)
{
	/* The buffer of a large command can be a quarter larger than the command. */
	uint64_t command_bytes = bytes + bytes / 4;

	return tenant_bytes(m) <= command_bytes + LITTLE_BYTES && !memory_is_overdrawn(m);
}

bool memory_is_ample(const struct memory *m)
{
	return memory_fits(m, tenant_bytes(m), MEMORY_NEW_WORK);
}

enum rp_qstatus memory_admit_own(const struct memory *m, uint64_t bytes, enum memory_use use)
{
	if (memory_fits_own(m, bytes, use))
		return RP_Q_OK;
	if (!m->sum->quota)
		return RP_Q_QUEUE_BUFFERS;
	rp_quota_count_refusal(m->sum->quota, RP_QUOTA_memory_bytes);
	return RP_Q_QUOTA_MEMORY;
}

bool memory_fits_within_limit(const struct memory *m, uint64_t bytes)
{
	return memory_fits_own(m, bytes, MEMORY_NEW_WORK) &&
	       memory_fits_node(m, bytes, MEMORY_PROGRESS);
}

enum rp_qstatus memory_admit(const struct memory *m, uint64_t bytes, enum memory_use use)
{
	enum rp_qstatus status = memory_admit_own(m, bytes, use);

	if (status != RP_Q_OK)
		return status;
	return memory_fits_node(m, bytes, use) ? RP_Q_OK : RP_Q_QUEUE_BUFFERS;
}
