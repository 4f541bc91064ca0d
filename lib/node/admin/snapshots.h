/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Snapshots of the shards' state.
 *
 * Only a shard's lcore may read the shard's state. To see that state, the control thread lends the
 * shard a snapshot through the ring, and the shard fills the snapshot and responds. One such
 * exchange with every shard is a round. Rounds run one at a time. A caller always waits for a round
 * that starts after its request, so the data is never older than the request.
 *
 * All callers that need only counters share a round. A caller that needs a page of a shard's table,
 * such as a list of queues, gets a round of its own, because there is space for one page.
 *
 * All functions run on the control thread.
 */

#include <base/util/list.h>
#include <dataplane/shard/datapath.h>

/** Selects one page of a table of one shard. */
struct rp_snapshot_query {
	bool lists_users; /**< every shard also fills its entry of rp_snapshots.users */
	/** false if the caller needs no page; the remaining fields are then ignored */
	bool wanted;
	enum rp_datapath_view_kind kind;
	bool exact; /**< `name` is a whole queue name, not a prefix */
	uint32_t shard;
	uint64_t cursor; /**< where the page starts; 0 for the first page */
	struct rp_datapath_view_trace trace;
	struct rp_queue_forecast *forecast; /**< must stay valid until the round is complete */
	char name[RP_NAME_BYTES_MAX + 1];
};

/**
 * Asks a shard to fill a snapshot. Returns 0 if rp_snapshots_shard_done() will follow, or -errno.
 */
typedef int (*rp_snapshots_request_fn)(void *ctx, unsigned shard, struct rp_datapath_snapshot *out);

/** A caller that waits for a round. */
struct rp_snapshot_wait;

/** The largest users of a shard. */
struct rp_snapshot_users {
	struct rp_client_usage_list nats;
	struct rp_queue_users inboxes;
};

/** The snapshots and the waiting callers. Read the snapshots only from a waiter's callback. */
struct rp_snapshots {
	struct rp_datapath_snapshot shards[RP_SHARDS_MAX];
	struct rp_datapath_view *view; /**< the page of the current round; see its `filled` flag */
	/** Each shard has an entry, from the last round that has listed the users. */
	struct rp_snapshot_users *users;
	uint32_t shard_count;
	uint64_t round;		 /**< the number of rounds started so far */
	uint32_t shards_pending; /**< shards that have not yet responded in this round */
	struct rp_list current;	 /**< waiters of the round in progress */
	struct rp_list next;	 /**< waiters of later rounds, in order of arrival */
	rp_snapshots_request_fn request;
	void *ctx;
};

/**
 * Allocates the snapshots for `shard_count` shards.
 *
 * @param request Sends a snapshot to a shard; receives `ctx`.
 * @return 0 or -ENOMEM. Call rp_snapshots_fini() in either case.
 */
int rp_snapshots_init(
	struct rp_snapshots *s, uint32_t shard_count, rp_snapshots_request_fn request, void *ctx);

/** Frees the snapshots and drops the waiters without calling them. The shards must have stopped. */
void rp_snapshots_fini(struct rp_snapshots *s);

/**
 * Adds a waiter without starting a round, so that the caller can store the handle first.
 *
 * @param query The page to fetch, which is copied; NULL for counters only.
 * @param done Called once with `arg` when the round is complete. A shard whose ring was full keeps
 *   the counters of its previous snapshot and leaves the page unfilled.
 * @return A handle that is valid until `done` is called. Call rp_snapshots_start() next.
 */
struct rp_snapshot_wait *rp_snapshots_add(struct rp_snapshots *s,
	const struct rp_snapshot_query *query, void (*done)(void *arg), void *arg);

/**
 * Starts a round unless one is in progress. If no shard can be asked, calls the waiters at once.
 */
void rp_snapshots_start(struct rp_snapshots *s);

/** Calls `done` with `arg` when fresh counters are available, which may be before it returns. */
void rp_snapshots_wait(struct rp_snapshots *s, void (*done)(void *arg), void *arg);

/**
 * Removes and frees a waiter without running its callback. `wait` must not be NULL, and the
 * callback must not have run yet.
 */
void rp_snapshots_cancel(struct rp_snapshot_wait *wait);

/** Records that a shard has filled its snapshot. The last shard completes the round. */
void rp_snapshots_shard_done(struct rp_snapshots *s);
