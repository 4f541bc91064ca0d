/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The public functions that create and drive the durable queues of a shard. See durable.h.
 *
 * A shard has the storage (struct store) and a list of durable queues. A queue acts only in a
 * *step*, which the queue engine runs after the queue has been woken. A *checkpoint* moves messages
 * from the write-ahead log to the data files and indexes of their queues. The *head* is a small
 * file that names the files of the log.
 */

#include <errno.h>
#include <stdlib.h>

#include <durable/hooks.h>
#include <durable/replica/commit.h>
#include <durable/replica/copy_set.h>
#include <durable/replica/lifecycle.h>
#include <durable/replica/loss.h>
#include <durable/replica/place.h>
#include <durable/store/recovery.h>
#include <durable/walk.h>
#include <queue/relay/task_wait.h>

/* The most writes to Raft that the sizes of a shard's queues cause in a second. */
#define SIZE_UPDATES_MAX 16

/* Gives every durable queue a step, after a change that any of them may be waiting for. */
static void wake_all(struct rp_durable *d)
{
	struct rp_list *node;

	rp_list_foreach (node, &d->queues)
		wake_now(durable_queue_of(node));
}

struct rp_durable *rp_durable_create(struct rp_queues *qs, const struct rp_durable_config *config,
	const struct rp_durable_ops *ops, void *ctx)
{
	struct rp_durable *d = calloc(1, sizeof(*d));

	RP_ASSERT(d != NULL);
	d->qs = qs;
	rp_list_init(&d->queues);
	rp_list_init(&d->lingering);
	rp_list_init(&d->walks);
	rp_list_init(&d->review.walk.link);
	rp_list_init(&d->count.walk.link);
	store_init(&d->store, qs, config, ops, ctx);
	qs->journal = &durable_journal_ops;
	qs->durable = d;
	/* The engine must ask again which of its queues are durable. */
	qs->policy_version++;
	return d;
}

void rp_durable_destroy(struct rp_durable *d)
{
	while (!rp_list_empty(&d->queues))
		lifecycle_destroy(durable_queue_of(d->queues.next));
	changes_free(&d->store.io_memory, &d->items);
	vector_free(&d->store.io_memory, &d->changes);
	store_fini(&d->store);
	d->qs->journal = NULL;
	free(d);
}

int rp_durable_recover(
	struct rp_durable *d, const struct rp_durable_entry *entries, size_t count, uint64_t now_ns)
{
	int result;

	d->qs->now_ns = now_ns;
	/* The first background verification of the files waits for a whole pause. */
	d->store.cache.scrub.next_ns = now_ns + d->store.config.scrub_ns;
	result = recovery_run(&d->store, entries, count);
	if (result >= 0)
		lifecycle_attach_named_copies(d);
	return result;
}

void rp_durable_configure(struct rp_durable *d, const struct rp_durable_settings *settings)
{
	/* No queue waits for a change of the loads, the spaces or the clock, which come last. */
	if (memcmp(&d->settings, settings, offsetof(struct rp_durable_settings, loads)) != 0)
		wake_all(d);
	memcpy(&d->settings, settings, sizeof(*settings));
	rp_queues_set_leader(d->qs, settings->has_leader);
	d->store.disk.reserve_bytes = settings->reserve_bytes;
	if (d->ready)
		store_set_wall_offset(&d->store, settings->wall_offset_ns);
}

void rp_durable_set_free_bytes(struct rp_durable *d, uint64_t free_bytes)
{
	bool was_full = disk_is_full(&d->store, 0);

	d->store.disk.free_bytes = free_bytes;
	if (was_full != disk_is_full(&d->store, 0))
		wake_all(d);
}

/* Returns true if the records must tell the other nodes about sizes and space. */
static bool needs_sizes(const struct rp_durable *d)
{
	/* A single node has nothing to place. */
	return d->settings.has_leader && d->settings.node_count > 1;
}

/*
 * Lets a bounded number of dispatchers update what their records say about sizes and space. At the
 * limit on queues, an empty automatic queue also gets a step, in which it can end early.
 */
static void review_queue(struct rp_durable_walk *walk, struct durable_queue *dq)
{
	struct rp_durable *d = dq->d;
	bool may_update_size = needs_sizes(d) && d->size_updates < SIZE_UPDATES_MAX;

	if (!dq->leader)
		return;
	if (may_update_size && copy_set_has_outdated_size(dq)) {
		copy_set_update_size(dq);
		d->size_updates++;
	}
	if (is_at_queue_limit(d) && copy_message_count(dq->copy) == 0 && has_automatic_policy(dq))
		wake_now(dq);
}

static void end_review(struct rp_durable_walk *walk)
{
	RP_CONTAINER_OF(walk, struct rp_durable, review.walk)->size_updates = 0;
}

static void start_review(struct rp_durable *d)
{
	/* Puts may be waiting for a place, so the review cannot pause. */
	if (is_at_queue_limit(d))
		d->review.next_ns = 0;
	if (needs_sizes(d) || is_at_queue_limit(d))
		walk_repeat(d, &d->review, review_queue, end_review);
}

struct rp_durable_vitals rp_durable_vitals(struct rp_durable *d, uint64_t now_ns)
{
	struct store *store = &d->store;
	struct rp_durable_vitals vitals = {0};
	struct rp_durable_space space;

	d->qs->now_ns = now_ns;
	/* A slow node has lost its copies, so only a write of the head can show its recovery. */
	if (place_has(d, d->qs->config.node, RP_PLACE_SLOW))
		store->disk.head_ns = RP_MIN(store->disk.head_ns, now_ns);
	vitals.write_us = disk_take_write_us(store);
	vitals.is_full = disk_refuses_puts(store) || store->disk.failed;
	space = place_own_space(d);
	vitals.total_memory_bytes = space.total.memory_bytes;
	vitals.free = space.free;
	start_review(d);
	return vitals;
}

void rp_durable_set_record(
	struct rp_durable *d, struct rp_span name, struct rp_span record, uint64_t now_ns)
{
	d->qs->now_ns = now_ns;
	lifecycle_set_record(d, name, record);
}

void rp_durable_synced(struct rp_durable *d, struct rp_span name, bool is_current, uint64_t now_ns)
{
	struct queue *q = directory_find(d->qs, name, rp_queue_hash(name.data, name.length));

	d->qs->now_ns = now_ns;
	if (q && q->roles)
		task_waits_on_synced(d->qs, q, is_current);
}

void rp_durable_set_ready(struct rp_durable *d, uint64_t now_ns)
{
	d->qs->now_ns = now_ns;
	store_set_wall_offset(&d->store, d->settings.wall_offset_ns);
	lifecycle_attach_unnamed_copies(d);
	if (d->settings.may_lack_records)
		lifecycle_keep_unrecorded_copies(d);
	d->ready = true;
	d->ready_ns = now_ns;
	wake_all(d);
}

/*
 * Commits a checkpoint whose files are synced. The indexes must not be ahead of the write-ahead
 * log, so the log first gets the pending changes of all queues that this node dispatches.
 */
static void commit_checkpoint(struct rp_durable *d)
{
	struct rp_list *node;

	rp_list_foreach (node, &d->queues) {
		struct durable_queue *dq = durable_queue_of(node);

		if (dq->leader)
			commit_flush(dq);
	}
	checkpoint_commit(&d->store);
}

/* Frees the scratch space after an unusually large batch. */
static void trim_scratch(struct rp_durable *d)
{
	if (d->changes.capacity + d->items.bytes.capacity <= window_kept_bytes(&d->store))
		return;
	vector_free(&d->store.io_memory, &d->changes);
	vector_free(&d->store.io_memory, &d->items.bytes);
}

uint64_t rp_durable_flush(struct rp_durable *d, uint64_t now_ns)
{
	bool has_freed_all = copy_free_deleted(&d->store, work_budget(d->qs));
	bool has_open_walks;
	uint64_t next_ns;

	d->qs->now_ns = now_ns;
	has_open_walks = !rp_list_empty(&d->walks) && walks_step(d);
	if (d->store.checkpoint.state == CHECKPOINT_SYNCED)
		commit_checkpoint(d);
	trim_scratch(d);
	next_ns = store_flush(&d->store);
	/*
	 * Walks and the freeing of deleted copies go in slices, and the next slice is due at once.
	 */
	return has_freed_all && !has_open_walks ? next_ns : now_ns;
}

/* Handles a failed write or sync. The next steps end the roles of the copies on disk. */
static void on_disk_failure(struct rp_durable *d)
{
	struct rp_list *node;

	if (d->store.disk.failed)
		return;
	rp_list_foreach (node, &d->queues)
		lifecycle_on_disk_failure(durable_queue_of(node));
	store_fail(&d->store);
	wake_all(d);
}

void rp_durable_complete(
	struct rp_durable *d, enum rp_durable_worker worker, bool ok, uint64_t now_ns)
{
	d->qs->now_ns = now_ns;
	/* Each read has its own result. */
	if (worker == RP_DURABLE_READER)
		cache_on_read(&d->store);
	else if (!ok)
		on_disk_failure(d);
	else if (worker == RP_DURABLE_LOG_WRITER)
		disk_written(&d->store);
	else
		checkpoint_on_written(&d->store);
}

void rp_durable_stop(struct rp_durable *d,
	void (*fn)(void *ctx, const struct rp_durable_position *position), void *ctx)
{
	struct rp_list *node;

	d->has_stopped = true;
	rp_list_foreach (node, &d->queues) {
		const struct copy *copy = durable_queue_of(node)->copy;
		struct rp_durable_position position;

		if (!copy || !copy->on_disk || !copy_has_commit_bound(copy))
			continue;
		position = (struct rp_durable_position){.uid = copy_uid(copy),
			.sequence = copy->commit_bound.sequence,
			.epoch = copy->commit_bound.epoch};
		fn(ctx, &position);
	}
}

void rp_durable_vouch(struct rp_durable *d, struct rp_span positions)
{
	foreach_element (struct rp_durable_position, stop, positions) {
		const struct position bound = {stop->epoch, stop->sequence};
		struct copy *copy = copy_find(&d->store, stop->uid);

		if (!copy || !copy_is_unverified(copy))
			continue;
		/* The copy may be an old image. */
		if (position_after(bound, copy->position))
			continue;
		copy->commit_bound = bound;
		copy_wake(copy);
	}
}

/* Finds the queue for which an operator may accept a loss. Returns 0, -EAGAIN or -ENOENT. */
static int find_recorded(struct rp_durable *d, struct rp_span name, struct durable_queue **dq)
{
	struct queue *q = directory_find(d->qs, name, rp_queue_hash(name.data, name.length));

	if (!d->ready)
		return -EAGAIN;
	if (!q || !q->durable)
		return -ENOENT;
	/* The queue is only about to become durable, and has no record yet. */
	if (q->durable->record.version == 0)
		return -ENOENT;
	*dq = q->durable;
	return 0;
}

int rp_durable_plan_loss(
	struct rp_durable *d, struct rp_span name, uint64_t now_ns, struct rp_durable_loss *loss)
{
	struct durable_queue *dq;
	int rc = find_recorded(d, name, &dq);

	d->qs->now_ns = now_ns;
	return rc == 0 ? loss_plan(dq, loss) : rc;
}

int rp_durable_accept_loss(struct rp_durable *d, struct rp_span name, uint64_t now_ns)
{
	struct durable_queue *dq;
	int rc = find_recorded(d, name, &dq);

	d->qs->now_ns = now_ns;
	return rc == 0 ? loss_accept(dq) : rc;
}
