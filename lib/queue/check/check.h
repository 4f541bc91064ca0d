/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The invariant checker of the queue engine. The checker walks every object that a shard can reach,
 * recomputes the counters and the memory, and changes nothing. It is a library of its own, which
 * only tests, fuzzers and the sanitizer build of the daemon link.
 *
 * The first violation ends the whole check, so the code after a CHECK() may rely on the condition.
 *
 * Only the shard's thread may run a check, and only between two calls of the engine.
 */

#include <setjmp.h>

#include <queue/state.h>

/** One run of the checker. The sums are those of the objects that the run has visited so far. */
struct check {
	const struct rp_queues *qs;
	const struct queue *queue; /**< The queue that a report names, or NULL for the shard. */
	uint64_t memory_bytes;	   /**< Must come to rp_queues.memory.used_bytes. */
	uint64_t body_bytes;	   /**< The segments that count against log_pager.bodies. */
	uint64_t index_bytes;	   /**< What the engine has added to log_pager.index_bytes. */
	uint64_t name_bytes;	   /**< The names in the deduplication windows. */
	uint64_t objects;	   /**< Counts the conditions, as a measure of the run's cost. */
	jmp_buf on_violation;
	char report[512];
};

/**
 * Checks a higher layer that keeps objects in the engine's allocator, and adds those objects to
 * `c->memory_bytes`. The function runs after the engine has visited all its own objects, which
 * include the log and the deduplication window of each struct state, but not segment.block.
 */
typedef void check_layer_fn(struct check *c);

/**
 * Checks all invariants of a shard.
 *
 * @param c Needs no initialization.
 * @param layer Checks the durable queues. NULL for a shard without lib/durable.
 * @return NULL, or a description of the first violation, which lies in `c`.
 */
const char *rp_queues_check(struct check *c, const struct rp_queues *qs, check_layer_fn *layer);

/** Ends the check with a report unless `cond` holds. A printf format states the invariant. */
#define CHECK(c, cond, ...)                         \
	do {                                        \
		(c)->objects++;                     \
		if (!(cond))                        \
			check_fail(c, __VA_ARGS__); \
	} while (0)

/** Checks that the number that the engine has `recorded` equals the one that the walk has found. */
#define CHECK_EQUAL(c, invariant, recorded, found) \
	check_equal(c, invariant, #recorded, (uint64_t)(recorded), (uint64_t)(found))

/** Writes the report, with the name of `c->queue`, and returns from rp_queues_check(). */
__attribute__((noreturn, format(printf, 2, 3))) void check_fail(
	struct check *c, const char *format, ...);

/** Implements CHECK_EQUAL(). */
void check_equal(struct check *c, const char *invariant, const char *field, uint64_t recorded,
	uint64_t found);

/** Checks the links of a list in both directions, and returns the list's length. */
uint64_t check_list(struct check *c, const struct rp_list *list, const char *name);

/** Returns true if `node` is in a hash table. */
bool check_is_in_map(const struct rp_hmap *map, const struct rp_hmap_node *node);

/** Returns the memory that a vector counts against its allocator. */
uint64_t check_vector_bytes(const struct vector *v);

/** Adds a block from the shard's memory_alloc() to `c->memory_bytes`. `block` may be NULL. */
void check_add_block(struct check *c, const void *block, size_t requested_bytes);

/** Checks a log, and adds its memory to `c->memory_bytes`, `c->body_bytes` and `c->index_bytes`. */
void check_log(struct check *c, const struct log *log);

/** Checks a deduplication window, and adds its memory to `c->memory_bytes` and `c->name_bytes`. */
void check_dedup(struct check *c, const struct dedup *d);
