/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The memory budgets of a node, and the formula for the memory that the process can take.
 * docs/how-to/sizing.md states the formula for operators.
 *
 * Under a cgroup's memory limit, the budgets that the operator has not set divide the memory that
 * the other terms of the formula leave, in fixed shares. No budget exceeds the ordinary default,
 * except for the message memory, which takes the rest. A configuration whose formula exceeds the
 * limit is refused.
 *
 * Any thread that owns a configuration may call these functions on that configuration.
 *
 * Terms of the memory budgets:
 * - cost: the resident memory that a full budget takes, with the copies and the allocator's waste.
 * - level: the cost that a share of the memory may have. A derived budget is the largest value with
 *   a cost within the budget's shares at that level.
 */

#include <node/conf/plan.h>

/**
 * Derives the budgets that have their defaults from the host's memory limit, and checks that all
 * budgets fit. rp_conf_resolve() calls this function.
 *
 * @param plan Has the shards and DPDK's memory.
 * @param report Receives an error if the budgets exceed the cgroup's limit, and a warning if the
 *   operator's budgets exceed the memory of a host without such a limit.
 * @return False after an error.
 */
bool rp_conf_budgets_fit(struct rp_conf *conf, const struct rp_conf_host *host,
	const struct rp_conf_plan *plan, struct rp_conf_report *report);

/**
 * Does the work of rp_conf_budgets_fit() for a reload, with the limit that the node found at
 * startup. rp_conf_reload() calls this function.
 *
 * @param next The reloaded configuration. Budgets that require a restart may still differ from the
 *   budgets of `running`.
 * @param report Receives an error if the budgets no longer fit.
 */
void rp_conf_budgets_refit(
	const struct rp_conf *running, struct rp_conf *next, struct rp_conf_report *report);

/**
 * Returns the most resident memory, in bytes, that the process can take with a configuration that
 * rp_conf_resolve() or rp_conf_reload() has completed. A key store without a quota is not included.
 */
uint64_t rp_conf_memory_bound_bytes(const struct rp_conf *conf);

/** Prints the formula's result, the cgroup's limit and the budgets as lines of --dry-run. */
void rp_conf_budgets_print(const struct rp_conf *conf, FILE *out);

/** Returns limits.client_memory_bytes, raised so that several of the largest requests fit. */
uint64_t rp_conf_client_memory_bytes(const struct rp_conf *conf);

/** Returns one shard's part of nats.memory_bytes, raised so that the largest message fits. */
uint64_t rp_conf_nats_shard_memory_bytes(const struct rp_conf *conf, unsigned shards);

/**
 * Returns the largest value that fits in the request ring of a libringpost client. The library of
 * 0.11 can send no larger value, so the rings grow if the operator sets limits.message_bytes.
 */
uint64_t rp_conf_shm_ring_message_bytes(const struct rp_conf *conf);

/** Returns the size of the largest request of the etcd API, including the framing. */
uint64_t rp_conf_framed_request_bytes(const struct rp_conf *conf);
