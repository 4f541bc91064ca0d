/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The public functions that describe the durable queues of a shard. None changes a queue. See
 * durable.h.
 */

#include <durable/placement/safety.h>
#include <durable/replica/leader.h>
#include <durable/replica/place.h>
#include <durable/replica/remote.h>
#include <durable/replica/serve.h>
#include <durable/replica/space.h>
#include <durable/walk.h>
#include <queue/backlog/backlog.h>

static void add_copy_info(struct rp_durable_info *info, struct rp_durable_copy_info copy)
{
	info->copies[info->copy_count] = copy;
	info->copy_count++;
}

/* ---- The dispatcher's view ---- */

/* Returns the size of the messages that a follower has yet to receive, or to write to disk. */
static uint64_t lacking_bytes(const struct durable_queue *dq, const struct remote_copy *remote)
{
	uint64_t bytes = copy_message_bytes(dq->copy);
	bool has_messages = remote->state == REMOTE_FILLED ||
			    record_has(&dq->record, remote->node, remote->incarnation);
	bool is_moving = dq->copy->on_disk && (remote->flags & STORED_IN_MEMORY);

	if (has_messages && !is_moving)
		return 0;
	return bytes - RP_MIN(bytes, remote->safe_bytes);
}

/* Returns the word with which `ringpostctl copies` describes a follower. */
static const char *follower_word(const struct durable_queue *dq, const struct remote_copy *remote)
{
	if (!reaches(dq, remote->node))
		return "unreachable";
	if (remote->refusals[MEMORY_NEW_WORK] != RP_Q_OK)
		return "full";
	if (remote_is_in_sync(dq, remote))
		return "in sync";
	if (record_is_on_disk(dq) && place_has(dq->d, remote->node, RP_PLACE_FULL))
		return "full";
	if (place_has(dq->d, remote->node, RP_PLACE_WRONG_CLOCK))
		return "wrong clock";
	/* A shunned copy is kept out of the copy set because of its disk. */
	if (remote_is_slow(dq, remote) || remote_is_shunned(dq, remote))
		return "slow";
	return "syncing";
}

/* Returns the state of a queue that this node dispatches, and that has `in_sync` good copies. */
static enum rp_durable_state state_at_leader(const struct durable_queue *dq, unsigned in_sync)
{
	/* A queue that still serves has all its copies, and only waits for their disks. */
	if (leader_is_stalled(dq) && dq->leader->service != SERVICE_SERVING)
		return RP_DURABLE_FEW_COPIES;
	if (dq->leader->service != SERVICE_SERVING)
		return RP_DURABLE_STARTING;
	if (dq->leader->refusals[MEMORY_NEW_WORK] == RP_Q_FEW_COPIES)
		return RP_DURABLE_FEW_COPIES;
	if (serve_is_converting(dq))
		return RP_DURABLE_CONVERTING;
	return in_sync < dq->record.storage.copies ? RP_DURABLE_DEGRADED : RP_DURABLE_OK;
}

/* Fills the state and the copies of `info` on the dispatcher, whose own copy comes first. */
static void describe_as_leader(const struct durable_queue *dq, struct rp_durable_info *info)
{
	struct rp_durable_copy_info own = {
		.node = self_of(dq), .state = "dispatcher", .lag_bytes = dq->copy->unmoved_bytes};
	unsigned in_sync = 1;

	/*
	 * The own copy lags by the changes that it has not stored yet. `stored` belongs to this
	 * epoch only after the epoch's first batch.
	 */
	if (own_sequence(dq) > 0)
		own.lag_bytes += dq->leader->sent_bytes - dq->copy->stored.bytes;
	add_copy_info(info, own);
	foreach_remote (remote, dq->leader) {
		struct rp_durable_copy_info copy = {
			.node = remote->node, .state = follower_word(dq, remote)};

		copy.lag_bytes = RP_MAX(remote_lag_bytes(remote), lacking_bytes(dq, remote));
		if (remote_is_awaited(remote))
			copy.lag_ns = now_of(dq) - remote->progress_ns;
		add_copy_info(info, copy);
		if (remote_is_in_sync(dq, remote))
			in_sync++;
	}
	info->state = state_at_leader(dq, in_sync);
}

/* ---- The view of other nodes ---- */

/* Returns true if this node has heard from a dispatcher that leads. */
static bool knows_dispatcher(const struct durable_queue *dq)
{
	return is_following(dq) || dq->election.is_confirmed;
}

/* Returns the state of a queue that this node does not dispatch. */
static enum rp_durable_state state_elsewhere(const struct durable_queue *dq)
{
	if (dq->election.refusal == RP_Q_OFFLINE)
		return RP_DURABLE_OFFLINE;
	if (dq->election.refusal == RP_Q_FEW_COPIES)
		return RP_DURABLE_FEW_COPIES;
	if (has_memory_state(dq->q))
		return RP_DURABLE_CONVERTING;
	return knows_dispatcher(dq) ? RP_DURABLE_REMOTE : RP_DURABLE_STARTING;
}

/* Returns the word with which a node that does not dispatch describes a member of the copy set. */
static const char *member_word(const struct durable_queue *dq, struct rp_durable_copy_id member)
{
	if (!reaches(dq, member.node))
		return "unreachable";
	/* Only a node that finds the queue offline has asked all members. */
	if (dq->election.refusal == RP_Q_OFFLINE && !election_is_complete(dq, member))
		return "incomplete";
	return "in copy set";
}

/* Only the dispatcher knows the lags, so any other node lists the copy set of the record. */
void rp_durable_describe(const struct durable_queue *dq, struct rp_durable_info *info)
{
	const struct rp_durable_record *record = &dq->record;

	*info = (struct rp_durable_info){.name = queue_name(dq->q),
		.dispatcher = record->dispatcher,
		.epoch = record->epoch,
		.storage = record->storage,
		.messages = copy_message_count(dq->copy),
		.bytes = copy_message_bytes(dq->copy)};
	/*
	 * At the start of a conversion, the messages are still only in the memory of the
	 * dispatcher.
	 */
	if (rp_durable_record_is_memory(record))
		info->storage.durability = RP_QUEUE_MEMORY;
	if (dq->leader) {
		describe_as_leader(dq, info);
		return;
	}
	info->state = state_elsewhere(dq);
	for (unsigned i = 0; i < record->count; i++) {
		const struct rp_durable_copy_id member = record->copy_set[i];

		add_copy_info(info, (struct rp_durable_copy_info){
					    .node = member.node, .state = member_word(dq, member)});
	}
}

bool rp_durable_find(
	struct rp_durable *d, struct rp_span name, uint64_t now_ns, struct rp_durable_info *info)
{
	const struct queue *q = directory_find(d->qs, name, rp_queue_hash(name.data, name.length));

	d->qs->now_ns = now_ns;
	if (!q || !q->durable)
		return false;
	rp_durable_describe(q->durable, info);
	return true;
}

/* ---- Safe stops ---- */

/* Returns what the dispatcher knows about another node's copy in the copy set. */
static enum rp_copy_standing standing_at_leader(
	const struct durable_queue *dq, struct rp_durable_copy_id member)
{
	const struct remote_copy *remote = remote_find(dq->leader, member.node);

	/* The follower has not responded yet. */
	if (!remote || remote->incarnation == 0)
		return RP_COPY_UNCONFIRMED;
	if (remote->incarnation != member.incarnation)
		return RP_COPY_INCOMPLETE;
	return remote_is_in_sync(dq, remote) ? RP_COPY_COMPLETE : RP_COPY_UNCONFIRMED;
}

/* Returns what a node that does not dispatch knows about another node's copy in the copy set. */
static enum rp_copy_standing standing_elsewhere(
	const struct durable_queue *dq, struct rp_durable_copy_id member)
{
	const struct answer *answer = election_answer(dq, member.node);

	/* The node has told this node's election that it no longer has the copy of the record. */
	if (answer && answer->status.incarnation != member.incarnation)
		return RP_COPY_INCOMPLETE;
	if (!reaches(dq, member.node))
		return RP_COPY_UNCONFIRMED;
	/* A live dispatcher removes an incomplete copy from the record at once. */
	return answer || knows_dispatcher(dq) ? RP_COPY_COMPLETE : RP_COPY_UNCONFIRMED;
}

/*
 * Returns the ratio of `free_bytes` to `needed_bytes`. The ratio is above 1 if a node has more
 * space than needed.
 */
static double coverage(uint64_t free_bytes, uint64_t needed_bytes)
{
	return ((double)free_bytes + 1) / ((double)needed_bytes + 1);
}

/* Describes the resource in which a node is the worst off for a copy of `size`. */
static struct rp_stop_shortage shortage_at(
	const struct durable_queue *dq, uint64_t node, struct rp_durable_size size)
{
	const struct rp_durable_size free = place_space(dq->d, node).free;
	bool is_disk =
		record_is_on_disk(dq) && coverage(free.disk_bytes, size.disk_bytes) <
						 coverage(free.memory_bytes, size.memory_bytes);

	if (is_disk)
		return (struct rp_stop_shortage){node, is_disk, size.disk_bytes, free.disk_bytes};
	return (struct rp_stop_shortage){node, is_disk, size.memory_bytes, free.memory_bytes};
}

/*
 * Describes the best node for a further copy, if even that node has no space. The record says
 * whether the nodes have refused a copy. Nobody has been asked to take a queue that has its single
 * copy, so the reports decide for such a queue.
 */
static struct rp_stop_shortage find_shortage(const struct durable_queue *dq)
{
	const struct rp_durable_settings *settings = &dq->d->settings;
	const struct rp_durable_size size = place_size(dq);
	bool is_refused = dq->record.shortage != RP_DURABLE_SHORTAGE_NONE;
	struct rp_stop_shortage best = {0};

	if (!is_refused && dq->record.storage.copies > 1)
		return best;
	for (uint32_t i = 0; i < settings->node_count; i++) {
		uint64_t node = settings->nodes[i];
		struct rp_stop_shortage shortage;

		if (!reaches_peer(dq, node) || record_has_node(&dq->record, node))
			continue;
		if (!is_refused && space_fits(&settings->spaces[i], size))
			return (struct rp_stop_shortage){0};
		shortage = shortage_at(dq, node, size);
		if (best.node == 0 || coverage(shortage.free_bytes, shortage.needed_bytes) >
					      coverage(best.free_bytes, best.needed_bytes))
			best = shortage;
	}
	best.is_quota = dq->record.shortage == RP_DURABLE_SHORTAGE_QUOTA;
	return best;
}

/*
 * Fills `out` with what safety.c needs to decide whether a queue survives a stop of this node: the
 * state of the own copy, the number of nodes that the zones allow, and the other copies' standings.
 */
static void describe_for_stop(const struct durable_queue *dq, struct rp_stop_queue *out)
{
	const struct rp_durable_settings *settings = &dq->d->settings;
	const struct rp_durable_record *record = &dq->record;

	*out = (struct rp_stop_queue){.name = queue_name(dq->q),
		.storage = record->storage,
		.has_complete_copy = record_has_own_copy(dq),
		.is_on_disk = dq->copy && copy_is_on_disk(dq->copy),
		.messages = copy_message_count(dq->copy),
		.is_offline = dq->election.refusal == RP_Q_OFFLINE,
		.is_candidate = follower_is_candidate(dq),
		.shortage = find_shortage(dq)};
	for (uint32_t i = 0; i < settings->node_count; i++) {
		if (!queue_isolated(dq->d->qs, dq->q, settings->nodes[i]))
			out->node_count++;
	}
	for (unsigned i = 0; i < record->count; i++) {
		const struct rp_durable_copy_id member = record->copy_set[i];
		struct rp_stop_copy *other = &out->others[out->other_count];

		if (member.node == self_of(dq))
			continue;
		other->node = member.node;
		other->standing = dq->leader ? standing_at_leader(dq, member)
					     : standing_elsewhere(dq, member);
		out->other_count++;
	}
}

void rp_durable_add_to_check(const struct durable_queue *dq, struct rp_stop_check *check)
{
	struct rp_stop_queue queue;

	/* A queue without a copy set has no messages. */
	if (dq->record.count == 0)
		return;
	describe_for_stop(dq, &queue);
	rp_stop_check_add(check, &queue);
}

void rp_durable_check_stop(struct rp_durable *d, uint64_t now_ns, struct rp_stop_check *check)
{
	struct rp_list *node;

	d->qs->now_ns = now_ns;
	rp_list_foreach (node, &d->queues)
		rp_durable_add_to_check(durable_queue_of(node), check);
}

/* ---- Metrics ---- */

/* Counts a queue by its state, and adds its lag and the contents of its local copy to the sums. */
static void count_queue(struct rp_durable_walk *walk, struct durable_queue *dq)
{
	struct rp_durable_stats *stats = &dq->d->counting;
	struct rp_durable_info info;

	rp_durable_describe(dq, &info);
	if (dq->record.version != 0)
		stats->queues++;
	if (info.state == RP_DURABLE_DEGRADED)
		stats->queues_degraded++;
	else if (info.state == RP_DURABLE_FEW_COPIES)
		stats->queues_few_copies++;
	else if (info.state == RP_DURABLE_OFFLINE)
		stats->queues_offline++;
	/* Only the dispatcher knows lags, and the first one is that of its own disk. */
	for (unsigned i = 1; i < info.copy_count; i++)
		stats->lag_bytes += info.copies[i].lag_bytes;
	if (!dq->copy)
		return;
	stats->copies++;
	stats->messages += info.messages;
	stats->messages_missing += dq->copy->missing;
	if (dq->copy->unreadable_ns != RP_NEVER)
		stats->copies_unreadable++;
}

static void end_count(struct rp_durable_walk *walk)
{
	struct rp_durable *d = RP_CONTAINER_OF(walk, struct rp_durable, count.walk);

	d->counted = d->counting;
	d->counting = (struct rp_durable_stats){0};
}

void rp_durable_stats(struct rp_durable *d, uint64_t now_ns, struct rp_durable_stats *stats)
{
	const struct store *store = &d->store;

	d->qs->now_ns = now_ns;
	walk_repeat(d, &d->count, count_queue, end_count);
	*stats = store->stats;
	stats->log_bytes = store->disk.file_bytes + store->disk.last_bytes;
	stats->index_bytes = store->cache.index_bytes;
	stats->cache_bytes = d->qs->allocator.evictable_bytes;
	stats->disk_full = disk_refuses_puts(store) ? 1 : 0;
	stats->disk_failed = store->disk.failed ? 1 : 0;
#define X(name, help) stats->name += d->counted.name;
	RP_DURABLE_GAUGES(X)
#undef X
}

uint64_t rp_durable_message_count(const struct rp_queues *qs)
{
	const struct rp_list *node;
	uint64_t count = 0;

	if (!qs->journal)
		return 0;
	rp_list_foreach (node, &qs->durable->queues) {
		const struct leader *leader = durable_queue_of(node)->leader;

		if (leader && leader->state)
			count += backlog_depth(leader->state) + state_fast_jobs(leader->state);
	}
	return count;
}
