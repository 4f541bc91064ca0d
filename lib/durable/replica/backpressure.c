/* SPDX-License-Identifier: Apache-2.0 */

/* The admission of new messages by the dispatcher of a durable queue. See backpressure.h. */

#include <durable/replica/backpressure.h>
#include <durable/replica/remote.h>

/* A nearly full disk refuses only large puts, or only until the next checkpoint frees the log. */
#define DISK_FULL_REPORT_NS (10 * RP_NS_PER_S)
/*
 * Other queues free the space too, so a waiting publish tries again after a part of the waiting
 * time.
 */
#define RETRY_DIVISOR 4
#define RETRY_NS_MIN RP_NS_PER_MS
#define RETRY_NS_MAX (16 * RP_NS_PER_MS)
/* The changes of tiny messages count up to this many times in the window. */
#define WEIGHT_MAX 4u

/*
 * Sets a queue's amount in the window of the uncommitted changes. A shard completes a write of the
 * log as a whole, at a cost for each message, so a window takes fewer bytes of tiny messages.
 */
static void set_uncommitted(struct durable_queue *dq, uint64_t bytes)
{
	window_set(dq->copy, WINDOW_UNCOMMITTED, bytes * RP_MAX(dq->leader->change_weight, 1u));
}

/* Returns the time for which the queue's publishes have been waiting. */
static uint64_t waited_ns(const struct durable_queue *dq)
{
	return now_of(dq) - RP_MIN(now_of(dq), dq->leader->waiting_ns);
}

/* Makes a publish wait. Returns RP_Q_STALL, or a refusal after the timeout. */
static enum rp_qstatus await_space(struct durable_queue *dq)
{
	uint64_t pause_ns = RP_MAX(waited_ns(dq) / RETRY_DIVISOR, RETRY_NS_MIN);

	dq->leader->last_wait_ns = now_of(dq);
	/* The queue's acks wait behind the publish, and must get through. */
	if (waited_ns(dq) >= dead_after_of(dq))
		return RP_Q_QUEUE_BUFFERS;
	dq->leader->waiting_ns = RP_MIN(dq->leader->waiting_ns, now_of(dq));
	wake_at(dq, now_of(dq) + RP_MIN(pause_ns, RETRY_NS_MAX));
	return RP_Q_STALL;
}

/*
 * Returns true if the tenant has used up its share of a window, on this node or on a required
 * follower.
 */
static bool is_congested(const struct durable_queue *dq)
{
	unsigned extra_percent = 0;

	if (dq->leader->waiting_ns != RP_NEVER)
		extra_percent = (unsigned)RP_MIN(waited_ns(dq) * 100 / dead_after_of(dq), 100u);
	if (dq->leader->has_follower_behind)
		return true;
	if (window_is_full(dq->copy, WINDOW_UNCOMMITTED, extra_percent))
		return true;
	return dq->copy->on_disk && window_is_full(dq->copy, WINDOW_UNSTORED, extra_percent);
}

/*
 * Checks new messages against this node's disk, and against the memory of a queue on disk. Returns
 * RP_Q_OK, a refusal, or RP_Q_STALL if a checkpoint is about to free the memory.
 */
static enum rp_qstatus check_own_disk(
	struct durable_queue *dq, uint64_t bytes, uint64_t memory_bytes, enum memory_use use)
{
	struct memory *memory = memory_of(dq);
	struct store *store = store_of(dq);
	uint64_t needed_bytes = memory_bytes;

	if (disk_is_full(store, bytes)) {
		/* The node reports its disk as full for a while, even if smaller puts still fit. */
		store->disk.full_until_ns = now_of(dq) + DISK_FULL_REPORT_NS;
		return RP_Q_DISK_FULL;
	}
	if (store->disk.failed)
		return RP_Q_QUEUE_BUFFERS;
	if (use == MEMORY_NEW_WORK)
		needed_bytes += account_headroom_bytes(dq->copy);
	if (memory_fits(memory, needed_bytes, use))
		return RP_Q_OK;
	if (account_request_checkpoint(dq->copy))
		return RP_Q_STALL;
	/* The engine has separate rules for the messages that were admitted before. */
	if (use == MEMORY_PROGRESS)
		return RP_Q_OK;
	return memory_admit(memory, needed_bytes, use);
}

enum rp_qstatus backpressure_admit(
	struct durable_queue *dq, uint64_t bytes, uint64_t memory_bytes, enum memory_use use)
{
	struct leader *leader = dq->leader;
	enum rp_qstatus status = RP_Q_OK;

	/* The repetition of a confirmed publish adds nothing. */
	if (bytes == 0)
		return RP_Q_OK;
	/*
	 * The publishes that waited long ago have gone, and must not shorten the wait of this one.
	 */
	if (is_due(dq, leader->last_wait_ns + dead_after_of(dq)))
		leader->waiting_ns = RP_NEVER;
	/* The queue's own publishes and acks since the last step count too. */
	account_update(dq->copy);
	set_uncommitted(
		dq, leader->uncommitted_bytes + changes_size(&leader->pending[PENDING_MESSAGES]));
	if (dq->copy->on_disk)
		status = check_own_disk(dq, bytes, memory_bytes, use);
	if (status == RP_Q_STALL || (status == RP_Q_OK && is_congested(dq)))
		return await_space(dq);
	leader->waiting_ns = RP_NEVER;
	if (dq->copy->on_disk)
		leader->change_weight =
			(uint32_t)RP_MIN((memory_bytes + bytes / 2) / bytes, WEIGHT_MAX);
	/* A follower's quota comes last, so that a restore can disregard the quota. */
	return status == RP_Q_OK ? leader->refusals[use] : status;
}

/* Returns the size of the batches that the leader's own copy has yet to store. */
static uint64_t own_lag_bytes(const struct durable_queue *dq)
{
	const struct progress *stored = &dq->copy->stored;

	return dq->leader->sent_bytes - (stored->session == dq->leader->claim ? stored->bytes : 0);
}

void backpressure_step(struct durable_queue *dq)
{
	struct leader *leader = dq->leader;
	uint64_t lag_bytes = own_lag_bytes(dq);
	bool has_shrunk;

	leader->has_follower_behind = false;
	foreach_remote (remote, leader) {
		if (!remote_node_is_required(dq, remote))
			continue;
		lag_bytes = RP_MAX(lag_bytes, remote_lag_bytes(remote));
		if (remote_is_behind(remote))
			leader->has_follower_behind = true;
	}
	has_shrunk = lag_bytes < leader->uncommitted_bytes;
	leader->uncommitted_bytes = lag_bytes;
	set_uncommitted(dq, lag_bytes);
	/* The waiting publish has already had a turn in this step. */
	if (has_shrunk && leader->waiting_ns != RP_NEVER)
		wake_now(dq);
}
