/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The single rule that decides whether an account (memory.h) may grow.
 *
 * Stored messages cannot be taken back, so tenants (tenant.h) share the memory by admission:
 *
 * 1. A tenant stays within the tenant's limit. The limit of a quota is `memory_bytes`, and the
 *    limit of a user is a quarter of the node's budget.
 * 2. A tenant leaves memory free for smaller tenants. A *large* tenant, which would hold more than
 *    a 64th of the budget, leaves an eighth of the budget free. A small tenant leaves a 24th, and
 *    less with each halving of the size. Tenants that fill up in succession get less and less.
 *
 * Work that frees memory needs memory first, and must not be refused with the work that holds the
 * memory:
 *
 * - Growth of the kind MEMORY_PROGRESS may exceed the limit by a quarter, and leaves a quarter less
 *   memory free.
 * - The clients of a tenant (roles.client_memory) count as a tenant of their own in rule 2. They
 *   can also have a quarter of the limit however much the tenant stores, because a drain or a
 *   failover can bring a tenant far beyond its limit.
 *
 * A team has four sizes in rule 2: the sizes of the quota, of the user, and of the clients of both.
 * If one size is large and three are just small, the team leaves 3/32 - 3/64 of the budget free.
 * That is enough for another tenant to reach a 128th of the budget.
 *
 * The node-wide figures lag behind the other shards by a bounded amount; see memory.h.
 */

#include <queue/base/memory.h>

/** The purpose for which an account requests memory. */
enum memory_use {
	MEMORY_NEW_WORK, /**< New messages or jobs, or data that is only useful. */
	MEMORY_PROGRESS, /**< Work that was admitted before, and that frees memory on completion. */
	MEMORY_USE_COUNT
};

/** Returns the part of the node's budget that is not in use. */
uint64_t memory_free_bytes(const struct memory *m);

/** Returns the node's budget. */
uint64_t memory_budget_bytes(const struct memory *m);

/** Returns the most bytes for which memory_fits_node() is true with MEMORY_PROGRESS. */
uint64_t memory_space_bytes(const struct memory *m);

/** Works as memory_space_bytes() for a tenant that holds nothing, on any node. */
uint64_t memory_space_at(uint64_t budget_bytes, uint64_t free_bytes);

/**
 * Returns true if the tenant of an account may grow by `bytes` bytes. With 0 bytes, the function
 * returns false only if the tenant is already too large.
 */
bool memory_fits(const struct memory *m, uint64_t bytes, enum memory_use use);

/**
 * Works as memory_fits() for a client's request, and counts a refusal for the quota.
 *
 * @return RP_Q_OK, RP_Q_QUOTA_MEMORY at the quota, or RP_Q_QUEUE_BUFFERS for any other refusal.
 */
enum rp_qstatus memory_admit(const struct memory *m, uint64_t bytes, enum memory_use use);

/** Works as memory_fits(), but applies only rule 1. */
bool memory_fits_own(const struct memory *m, uint64_t bytes, enum memory_use use);

/** Works as memory_admit(), but applies only rule 1. */
enum rp_qstatus memory_admit_own(const struct memory *m, uint64_t bytes, enum memory_use use);

/** Works as memory_fits() for MEMORY_PROGRESS, but keeps the tenant within the tenant's limit. */
bool memory_fits_within_limit(const struct memory *m, uint64_t bytes);

/** Works as memory_fits(), but applies only rule 2, for data that a quota has admitted before. */
bool memory_fits_node(const struct memory *m, uint64_t bytes, enum memory_use use);

/**
 * Returns true if the tenant of an account could still double in size. Only such a tenant keeps
 * data that can be taken back, so that the data never causes a refusal by itself.
 */
bool memory_is_ample(const struct memory *m);

/** Returns true if the user of an inbox's account has reached half of the user's limit. */
bool memory_user_is_tight(const struct memory *m);

/**
 * Returns true if the tenant of an account holds little besides a command of `bytes` bytes, and the
 * node is not overdrawn. Such a tenant may finish a job with a chunk that no limit would admit.
 */
bool memory_is_single_item(const struct memory *m, uint64_t bytes);

/**
 * Returns true if the node uses more than twice its limit. Memory that a peer causes without an
 * admission check must then be given up.
 */
bool memory_is_overdrawn(const struct memory *m);
