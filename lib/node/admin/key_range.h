/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* Relates the range [key, end) of an etcd request to the prefixes under /_ringpost/. Any thread. */

#include <kv/mvcc/kv.h>

#define ADMIN_KEY_LINKS RP_KV_NODES_PREFIX "link/"
#define ADMIN_KEY_PORTS RP_KV_NODES_PREFIX "port/"
#define ADMIN_KEY_QUEUES RP_KV_NODES_PREFIX "queue/"

/** Compares two keys in etcd's order, and returns a result as memcmp() does. */
int admin_key_compare(struct rp_span a, struct rp_span b);

/** Returns true if a range lies wholly within /_ringpost/, as the next functions require. */
bool admin_range_is_own(const struct rp_kv_range *r);

/** Returns true if a range selects `key`. */
bool admin_range_has(const struct rp_kv_range *r, struct rp_span key);

/** Returns true if a range can select a key that starts with `prefix`. */
bool admin_range_meets(const struct rp_kv_range *r, const char *prefix);

/** Returns true if a range can select the key of a queue, a link or a port. */
bool admin_range_meets_state(const struct rp_kv_range *r);

/** Returns what follows `prefix` at the start of every key of a range; often nothing. */
struct rp_span admin_range_stem(const struct rp_kv_range *r, const char *prefix);
