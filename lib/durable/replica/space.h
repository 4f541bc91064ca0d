/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The arithmetic of the placement: the *size* of a copy, and the *space* of a node, each in memory
 * and on disk. The figures come from the accounts by which a node admits messages.
 *
 * A size in a record and a space in a report are rough and late, because each change is a write to
 * Raft. Those figures therefore only order the choices. The node that gets a copy decides whether
 * the copy fits, and reserves the space.
 */

#include <durable/durable.h>

/** Rounds a size up by at most an eighth, to the form that a record has. */
struct rp_durable_size_code space_encode(struct rp_durable_size size);

/** Returns the size that a record states. Any code is valid. */
struct rp_durable_size space_decode(struct rp_durable_size_code code);

/**
 * Returns true if a node would take a copy. A node that has not reported any space figures takes
 * every copy.
 */
bool space_fits(const struct rp_durable_space *space, struct rp_durable_size size);

/** Subtracts the size of a copy from a node's free space, which does not fall below 0. */
void space_take(struct rp_durable_space *space, struct rp_durable_size size);

/**
 * Returns the part of a node that would be in use with a further copy, from 0 to 1. The result is
 * that of the memory or of the disk, whichever is fuller. The disk counts only for a copy on disk.
 */
double space_fullness(const struct rp_durable_space *space, struct rp_durable_size size);

/** Returns the difference that is too small to act on, for a resource of `total_bytes`. */
uint64_t space_negligible_bytes(uint64_t total_bytes);

/** Returns true if two figures differ by more than a quarter and by more than `floor_bytes`. */
bool space_differs(uint64_t a_bytes, uint64_t b_bytes, uint64_t floor_bytes);
