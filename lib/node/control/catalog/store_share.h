/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Limits what the queues of a quota keep in the key stores, history included.
 *
 * A quota has one share (kv/mvcc/share.h) for its definitions, and one for the records of its
 * queues and consumers. A client's put asks before it is proposed. A delete never asks, because
 * each delete needs an earlier put. The node itself writes a record for each new queue and
 * consumer, so the shards refuse those while rp_quota_usage.has_too_many_records is set.
 *
 * All functions run on the control thread.
 */

#include <base/loop/loop.h>
#include <catalog/catalog.h>
#include <kv/mvcc/kv.h>

/** The end of a refusal, which starts with the quota's key and the kind of the keys. */
#define CONTROL_SHARE_TEXT \
	"and their history have used up the quota's share of quota_backend_bytes; retry after the next compaction"

/** Keeps rp_quota_usage.has_too_many_records up to date. */
struct control_record_shares {
	struct rp_loop *loop;
	struct rp_kv *kv;
	const struct rp_catalog *catalog;
	struct rp_kv_hook hook;
	struct rp_loop_timer timer; /**< Armed while any quota has too many records. */
};

/** Returns true if the definitions of `quota`, which are in `kv`, may grow by `bytes`. */
bool control_share_allows_definitions(const struct rp_kv *kv, const struct rp_catalog *catalog,
	const struct rp_quota *quota, uint64_t bytes);

/** Returns true if the records of `quota` may grow. */
bool control_share_allows_records(
	const struct control_record_shares *shares, const struct rp_quota *quota);

/** Starts to follow the records in `kv`. The three arguments must outlive `shares`. */
void control_record_shares_open(struct control_record_shares *shares, struct rp_loop *loop,
	struct rp_kv *kv, const struct rp_catalog *catalog);

/** Stops following the records. */
void control_record_shares_close(struct control_record_shares *shares);
