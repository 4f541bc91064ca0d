/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Limits the data that the queues of a quota keep in the key stores, history included.
 *
 * A quota has a share (kv/mvcc/share.h) for definitions, and a second share for the records of
 * queues and consumers. A client's put is checked before the proposal. A delete is never checked,
 * because each delete needs an earlier put. The node itself writes a record for each new queue and
 * consumer, so the shards refuse new queues and consumers while rp_quota_usage.has_too_many_records
 * is set.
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

/** Returns true if the definitions of any quota, which are in `kv`, take half of their share. */
bool control_share_is_any_half_used(const struct rp_kv *kv, const struct rp_catalog *catalog);

/**
 * Returns true if the queue and consumer records of `quota` are within the quota's share of the
 * store, and so may grow.
 */
bool control_share_allows_records(
	const struct control_record_shares *shares, const struct rp_quota *quota);

/** Starts to follow the records in `kv`. The three arguments must outlive `shares`. */
void control_record_shares_open(struct control_record_shares *shares, struct rp_loop *loop,
	struct rp_kv *kv, const struct rp_catalog *catalog);

/**
 * Removes the commit hook and cancels the timer. Each rp_quota_usage.has_too_many_records keeps the
 * last value.
 */
void control_record_shares_close(struct control_record_shares *shares);
