/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* Interprets the prefix options of a configuration. Any thread may call these functions. */

#include <catalog/catalog.h>
#include <model/key.h>
#include <model/policy.h>
#include <node/conf/conf.h>

/**
 * Builds the prefix policy of a configuration.
 *
 * @return The policy, which the caller releases with rp_policy_destroy(). Never NULL.
 */
struct rp_policy *rp_conf_prefix_policy(const struct rp_conf *conf);

/**
 * Searches for a queue under local_prefix to which an entry of queues.policies applies.
 *
 * @param catalog Has the policies of `conf`.
 * @param index The position of the entry. A queue that an earlier entry matches does not count.
 * @param name Receives the name of one such queue, with a terminator.
 * @return False if the entry applies to no queue under local_prefix.
 */
bool rp_conf_policy_has_local_queue(const struct rp_conf *conf, const struct rp_catalog *catalog,
	unsigned index, char name[RP_NAME_BYTES_MAX + 1]);

/** Works as rp_conf_policy_has_local_queue() for the queues that match a glob pattern. */
bool rp_conf_pattern_has_local_queue(
	const struct rp_conf *conf, const char *pattern, char name[RP_NAME_BYTES_MAX + 1]);
