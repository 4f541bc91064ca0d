/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The costs that all work budgets use. One unit is roughly a nanosecond, or the work of comparing
 * or encoding a byte.
 *
 * A loop whose length a client controls pays for each pass, and continues in a later iteration of
 * the event loop when its budget is spent. The payment covers all work of a fixed size in the pass.
 *
 * A budget lasts for less than a millisecond, and a tenant may wait for 50 ms. The nearest of these
 * costs is therefore precise enough, even if the real work takes several times as long.
 */

#include <stdint.h>

/** Looking at one element of a log, a list or a tree. */
#define RP_COST_STEP 64
/** Creating, executing, sending or freeing one item, such as a message or a command. */
#define RP_COST_ITEM 256
/** An item that takes many microseconds, such as a system call, a login or a session. */
#define RP_COST_SLOW_ITEM 16384
/** Copying, checksumming or freeing a KiB. */
#define RP_COST_COPIED_KIB 256
/** Parsing, matching, formatting or compressing a byte. */
#define RP_COST_PARSED_BYTE 8

/** Returns the cost of copying, checksumming or freeing `bytes` bytes. */
static inline int64_t rp_cost_copy(uint64_t bytes)
{
	return (int64_t)(bytes / (1024 / RP_COST_COPIED_KIB));
}

/** Returns the cost of parsing, matching, formatting or compressing `bytes` bytes. */
static inline int64_t rp_cost_parse(uint64_t bytes)
{
	return (int64_t)bytes * RP_COST_PARSED_BYTE;
}
