/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The invariant checker of the queue engine. The checker walks every object that a shard can reach,
 * recomputes the counters and the memory, and changes nothing. It is a library of its own, which
 * only tests, fuzzers and the sanitizer build of the daemon link. Each file checks one module.
 *
 * The first violation ends the whole check, so the code after a CHECK() may rely on the condition.
 *
 * Only the shard's thread may run a check, and only between two calls of the engine.
 */

#include <setjmp.h>

#include <check/queue/pace.h>
#include <queue/state.h>

/** The sums of the counters of all workloads; see struct workload. */
struct check_workloads {
	uint64_t references, sent, calls, pending_bytes, backpressured;
};

/** The objects of a whole shard that the engine counts or keeps in one table. */
struct check_totals {
	uint64_t messages, message_bytes, unacked;
	uint64_t consumers, attached_consumers, keyed, affinity_keys;
	uint64_t replay_runs, replay_bytes, finished_replies, owned_calls;
	uint64_t commands, command_bytes, probes, subscriptions, open_subscriptions;
	uint64_t inbox_subscriptions;
	uint64_t awaited_subscriptions, transfers, followers, timers;
	struct check_workloads workloads;
};

/** One run of the checker. The sums are those of the objects that the run has visited so far. */
struct check {
	const struct rp_queues *qs;
	const struct queue *queue;    /**< The queue that a report names, or NULL for the shard. */
	const struct memory *account; /**< Pays for the objects that are being visited. */
	uint64_t memory_bytes;	      /**< The memory that was found since check_charge_to(). */
	uint64_t body_bytes;	      /**< Must come to allocator.evictable_bytes. */
	uint64_t index_bytes;	      /**< What the engine has added to log_pager.index_bytes. */
	struct check_totals found;
	struct check_workloads workloads; /**< Must come to `found.workloads`. */
	uint64_t conditions;   /**< The number of checked conditions, as a measure of the cost. */
	struct tally *tallies; /**< A hash table of the visited objects; see check_priv.h. */
	size_t tally_count, tally_capacity;
	jmp_buf on_violation;
	char report[512];
};

/**
 * Checks a higher layer that keeps objects in the engine's allocator, and adds those objects to
 * `c->memory_bytes`. The shard's own account pays for the objects, unless the layer calls
 * check_charge_to(). The function runs after the engine has visited all of the engine's objects.
 * These include roles.state with the log and the deduplication window, but not segment.block. The
 * layer calls check_state() for a state that is not in roles.state yet.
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

/** Works as rp_queues_check() if the pace allows a check now, and otherwise returns NULL. */
const char *rp_queues_check_paced(struct check *c, const struct rp_queues *qs,
	check_layer_fn *layer, struct check_pace *pace);

/**
 * Aborts the process with the report if rp_queues_check_paced() finds a violation.
 *
 * @param pace NULL checks in every call.
 */
void rp_queues_assert(const struct rp_queues *qs, check_layer_fn *layer, struct check_pace *pace);

/**
 * Checks that the counters of a node and of the quotas equal the amounts that the shards have
 * reported. Only a thread that runs all the shards may call this function.
 *
 * @return NULL, or the violated invariant.
 */
const char *rp_queues_check_node(const struct rp_queues *const *shards, unsigned count);

/* ---- For the checkers of the modules and of higher layers ---- */

/** Ends the check with a report unless `cond` holds. A printf format states the invariant. */
#define CHECK(c, cond, ...)                         \
	do {                                        \
		(c)->conditions++;                  \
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

/**
 * Names the account that pays for what is added to `c->memory_bytes` from now on.
 *
 * @return The previous account, which the caller restores afterwards.
 */
const struct memory *check_charge_to(struct check *c, const struct memory *account);

/** Adds a block from the shard's memory_alloc() to `c->memory_bytes`. `block` may be NULL. */
void check_add_block(struct check *c, const void *block, size_t requested_bytes);

/** Checks a log, and adds its memory to `c->memory_bytes`, `c->body_bytes` and `c->index_bytes`. */
void check_log(struct check *c, const struct log *log);

/** Checks a deduplication window, and adds its memory to `c->memory_bytes`. */
void check_dedup(struct check *c, const struct dedup *d);

/**
 * Checks a state with everything in it, and adds all that to the sums.
 *
 * @param restored_id The position of marks_restore(), or UINT64_MAX if no restore is in progress.
 */
void check_state(struct check *c, const struct state *s, uint64_t restored_id);
