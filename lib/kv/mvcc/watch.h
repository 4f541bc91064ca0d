/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Watchers, which receive the changes of a key range in revision order. The etcd Watch service
 * (lib/api/etcd) builds its streams on this interface.
 *
 * 1. rp_kv_watch() creates a watcher with a range and a start revision.
 * 2. A watcher that is up to date ("synced") receives events during each commit. A watcher that is
 *    behind receives past events from rp_kv_step().
 * 3. For backpressure, on_events() returns false. The store then buffers nothing and remembers only
 *    the watcher's position. After rp_kv_watcher_resume(), the refused events are sent again.
 * 4. If compaction passes the watcher's position, on_compacted() ends the watcher.
 * 5. rp_kv_watcher_cancel() ends the watcher at any time, even from the watcher's own on_events().
 *
 * A commit finds its watchers in an interval tree, so watchers of other ranges add almost no cost.
 * All functions and callbacks run on the store's thread.
 */

#include <stdbool.h>
#include <stdint.h>

#include <base/util/units.h>
#include <kv/mvcc/kv.h>

struct rp_kv_watcher;

struct rp_kv_watch_ops {
	/**
	 * Receives the matching events of one or more complete revisions, in order. The callback
	 * must not write to the store.
	 *
	 * @param revision The revision of the events for a synced watcher. During catch-up, the
	 *   store's current revision, as in etcd.
	 * @param events At least one event, valid during the call. `prev` is set only with prev_kv.
	 * @return True if all events were accepted; false to refuse all and pause the watcher.
	 */
	bool (*on_events)(void *ctx, struct rp_kv_watcher *w, int64_t revision,
		const struct rp_kv_event *events, uint32_t count);
	/**
	 * Reports that the history that the watcher needs is compacted. The store frees the watcher
	 * afterwards, so the callee must not cancel the watcher.
	 */
	void (*on_compacted)(void *ctx, struct rp_kv_watcher *w, int64_t compacted_revision);
};

#define RP_KV_WATCH_NO_PUT 0x1u
#define RP_KV_WATCH_NO_DELETE 0x2u

/** The parameters of rp_kv_watch(), as in etcd's WatchCreateRequest. */
struct rp_kv_watch_options {
	struct rp_span key, end; /**< copied; an empty key means a single zero byte */
	int64_t start_revision;	 /**< 0 or less starts at the next revision */
	uint32_t filters;	 /**< RP_KV_WATCH_NO_* */
	bool prev_kv;
	uint64_t owner; /**< owners take turns at catching up; see rp_turns_add() */
	const struct rp_kv_watch_ops *ops;
	void *ctx;
};

/**
 * Creates a watcher. No callback runs before the function returns.
 *
 * @param options The range and the callbacks. `ops` and `ctx` must outlive the watcher.
 * @return The watcher, or NULL with errno EINVAL if the range is empty (key >= end).
 */
struct rp_kv_watcher *rp_kv_watch(struct rp_kv *kv, const struct rp_kv_watch_options *options);

/** Ends and frees a watcher, which receives no further callbacks. Accepts NULL. */
void rp_kv_watcher_cancel(struct rp_kv_watcher *w);

/** Resumes a watcher whose on_events() returned false. Has no effect on other watchers. */
void rp_kv_watcher_resume(struct rp_kv_watcher *w);

/**
 * Returns the watched range as spans that live as long as the watcher. For a single key, `end` is
 * the key followed by a zero byte. For an unbounded range, `end` is a single zero byte.
 */
void rp_kv_watcher_range(const struct rp_kv_watcher *w, struct rp_span *start, struct rp_span *end);

/**
 * Returns the revision for a progress notification: the watcher has received all events up to that
 * revision. Returns 0 if the watcher is behind or starts at a future revision.
 */
int64_t rp_kv_watcher_progress(const struct rp_kv_watcher *w);

/** Returns the oldest revision at which a watch of the same keys can start, or -1 for any. */
int64_t rp_kv_watcher_compacted(const struct rp_kv_watcher *w);
