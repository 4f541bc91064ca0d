/* SPDX-License-Identifier: Apache-2.0 */

/* Chooses the followers, and proposes new copy sets. See copy_set.h. */

#include <durable/replica/copy_set.h>
#include <durable/replica/place.h>
#include <durable/replica/remote.h>
#include <durable/replica/space.h>

/* The pause between two requests to move a copy to disk. */
#define TO_DISK_NS (200 * RP_NS_PER_MS)
/* The shortest time between two changes of the size in a record. */
#define RESIZE_NS (5 * RP_NS_PER_S)
/* The dispatcher's copy and one other. */
#define TWO_COPIES ((uint8_t)2)

/* ---- The target ---- */

/* Returns true if this node cannot leave until a node that stays has a copy. */
static bool needs_successor(const struct durable_queue *dq)
{
	if (dq->d->qs->mode == RP_QUEUES_DRAINING)
		return true;
	/* A stop would lose the only copy of what is still a memory queue. */
	return node_is_leaving(dq) && rp_durable_record_is_memory(&dq->record);
}

/*
 * Returns the number of copies that a leaving dispatcher needs in order to have one on a node that
 * does not drain: its own, those of the draining followers, and one more. The number of nodes is
 * the limit.
 */
static uint8_t copies_with_successor(const struct durable_queue *dq)
{
	unsigned most = RP_MIN(dq->d->settings.node_count, RP_DURABLE_COPIES_MAX);
	unsigned needed = TWO_COPIES;

	foreach_remote (remote, dq->leader) {
		if (remote->flags & STORED_DRAINING)
			needed++;
	}
	return (uint8_t)RP_MIN(needed, most);
}

struct rp_queue_storage copy_set_target(const struct durable_queue *dq)
{
	const struct rp_durable_record *record = &dq->record;
	struct rp_queue_storage target = dq->leader->wanted;

	/* A replicated queue gives up its second copy only when the queue is on disk. */
	if (!record_is_on_disk(dq) && !rp_durable_record_is_memory(record))
		target.copies = RP_MAX(target.copies, TWO_COPIES);
	/* A handover that has begun needs its successor, even if the drain is cancelled. */
	if (dq->leader->service == SERVICE_FROZEN)
		target.copies = RP_MAX(target.copies, record->storage.copies);
	/* The successor drops the surplus copy again. */
	if (needs_successor(dq))
		target.copies = RP_MAX(target.copies, copies_with_successor(dq));
	return target;
}

/* Returns true if a node can receive a copy or the dispatcher by a move. */
static bool is_usable_target(const struct durable_queue *dq, uint64_t node)
{
	const struct remote_copy *remote = remote_find(dq->leader, node);

	if (!reaches_peer(dq, node) || node == dq->leader->failed_target)
		return false;
	if (!place_is_fit(dq, node))
		return false;
	/* The node is no follower yet, and so has reported nothing against the move. */
	if (!remote)
		return true;
	if (remote->is_cramped || remote_is_full(dq, remote))
		return false;
	return !(remote->flags & STORED_DRAINING);
}

/* Returns true if the dispatcher can still carry out the record's move. */
static bool move_is_possible(const struct durable_queue *dq)
{
	const struct rp_durable_record *record = &dq->record;

	if (node_is_leaving(dq) || !record_has_node(record, record->move.from))
		return false;
	if (!is_usable_target(dq, record->move.to))
		return false;
	/*
	 * The dispatcher moves to a node without a copy only together with a queue's single copy.
	 */
	if (record->move.from == self_of(dq) && !record_has_node(record, record->move.to))
		return record->count <= 1 && dq->leader->wanted.copies <= 1;
	return true;
}

struct rp_durable_move copy_set_move_of(const struct durable_queue *dq)
{
	/* A frozen state cannot serve again, so its move is never given up. */
	if (dq->record.move.to == 0 || dq->leader->service == SERVICE_FROZEN)
		return dq->record.move;
	return move_is_possible(dq) ? dq->record.move : (struct rp_durable_move){0};
}

/* ---- The followers ---- */

/* Returns true if a follower has every committed change, as durably as required, and keeps up. */
static bool has_caught_up(const struct durable_queue *dq, const struct remote_copy *remote)
{
	if (!remote_has_position(remote) || remote->sequence < dq->leader->committed)
		return false;
	if (remote_is_slow(dq, remote))
		return false;
	return !record_is_on_disk(dq) || !(remote->flags & STORED_IN_MEMORY);
}

/* Returns true if a follower on a fit node is in the copy set, or could join at once. */
static bool is_healthy(const struct durable_queue *dq, const struct remote_copy *remote)
{
	if (!remote_is_fit(dq, remote))
		return false;
	if (remote_is_sound(dq, remote))
		return true;
	return has_caught_up(dq, remote) && is_due(dq, remote->join_after_ns);
}

/* Counts the copies that could form the copy set without slow, full and stopping nodes. */
static unsigned count_healthy(const struct durable_queue *dq)
{
	unsigned count = place_is_fit(dq, self_of(dq)) ? 1 : 0;

	foreach_remote (remote, dq->leader) {
		if (is_healthy(dq, remote))
			count++;
	}
	return count;
}

/* Returns the time from which the session with a follower outside the copy set counts as failed. */
static uint64_t fails_at(const struct durable_queue *dq, const struct remote_copy *remote)
{
	if (!reaches(dq, remote->node) || remote_lag_bytes(remote) >= LAG_BYTES_MAX)
		return 0;
	if (remote_is_full(dq, remote) && remote_is_shunned(dq, remote))
		return 0;
	if (!remote_is_awaited(remote))
		return RP_NEVER;
	return RP_MAX(remote->progress_ns, remote->transit_ns) + dead_after_of(dq);
}

/* Closes the session with a follower, and gives its place in the array to the last follower. */
static void drop_follower(struct durable_queue *dq, struct remote_copy *remote)
{
	struct leader *leader = dq->leader;

	/* The drop erases any refusal, so a move to this follower would otherwise begin again. */
	if (remote->node == dq->record.move.to)
		leader->failed_target = remote->node;
	remote_close(dq, remote);
	leader->remote_count--;
	*remote = leader->remotes[leader->remote_count];
}

/*
 * Drops the followers outside the copy set that have failed, or that a set of `copies` does
 * not need.
 */
static void drop_followers(struct durable_queue *dq, unsigned copies, uint64_t move_target)
{
	struct leader *leader = dq->leader;
	/* The dispatcher's own copy counts too. */
	unsigned good_copies = 1;

	foreach_remote (remote, leader) {
		if (remote_is_sound(dq, remote) && !remote_is_impaired(dq, remote))
			good_copies++;
	}
	/* The loop runs backwards, because the last follower takes a dropped one's place. */
	for (uint32_t i = leader->remote_count; i > 0; i--) {
		struct remote_copy *remote = &leader->remotes[i - 1];
		bool is_move_target = remote->node == move_target;
		uint64_t fail_ns;

		if (remote_node_is_required(dq, remote))
			continue;
		fail_ns = fails_at(dq, remote);
		wake_at(dq, fail_ns);
		if (is_due(dq, fail_ns)) {
			/*
			 * A node that fails although it is reachable is the last choice from
			 * now on.
			 */
			if (reaches(dq, remote->node))
				leader->dropped = remote->node;
			drop_follower(dq, remote);
		} else if (good_copies >= copies && !is_move_target) {
			drop_follower(dq, remote);
		}
	}
}

/*
 * Returns true if a node can become a follower. With `only_awaited`, it must be back from a
 * planned stop.
 */
static bool is_candidate(const struct durable_queue *dq, uint64_t node, bool only_awaited)
{
	if (!reaches_peer(dq, node) || remote_find(dq->leader, node))
		return false;
	if (!only_awaited)
		return true;
	return place_is_former(dq, node) && place_has(dq->d, node, RP_PLACE_AWAITED);
}

/* Adds the best node as a follower beside the copies on `nodes`. Returns that node, or 0. */
static uint64_t recruit(
	struct durable_queue *dq, const uint64_t *nodes, unsigned count, bool only_awaited)
{
	struct rp_durable_settings *settings = &dq->d->settings;
	struct leader *leader = dq->leader;
	uint64_t least_cost = UINT64_MAX;
	uint32_t best = 0;

	if (leader->remote_count == RP_ARRAY_SIZE(leader->remotes))
		return 0;
	for (uint32_t i = 0; i < settings->node_count; i++) {
		uint64_t cost;

		if (!is_candidate(dq, settings->nodes[i], only_awaited))
			continue;
		cost = place_cost(dq, i, nodes, count);
		if (settings->nodes[i] == leader->dropped)
			cost |= PLACE_COST_LAST_RESORT;
		if (cost < least_cost) {
			best = i;
			least_cost = cost;
		}
	}
	if (least_cost == UINT64_MAX)
		return 0;
	/* The next update of the settings comes too late for a burst of new copies. */
	settings->loads[best]++;
	if (!place_is_former(dq, settings->nodes[best]))
		space_take(&settings->spaces[best], place_size(dq));
	remote_add(dq, settings->nodes[best]);
	return settings->nodes[best];
}

/* A queue waits for a stopped node only while the queue works, and could be handed over. */
static bool may_await_nodes(const struct durable_queue *dq)
{
	if (!remotes_are_enough(dq))
		return false;
	return !node_is_leaving(dq) || remotes_successor(dq);
}

/*
 * Adds followers until the queue has `copies` promising copies, which are the dispatcher's and
 * those that are not slow, impaired or short of space. A place that is kept for an awaited node
 * goes to no other node.
 */
static void add_followers(struct durable_queue *dq, unsigned copies)
{
	uint64_t promising[1 + RP_ARRAY_SIZE(dq->leader->remotes)] = {self_of(dq)};
	unsigned count = 1;
	bool may_await;

	foreach_remote (remote, dq->leader) {
		if (remote_is_slow(dq, remote) || remote_is_impaired(dq, remote) ||
			remote->is_cramped)
			continue;
		promising[count] = remote->node;
		count++;
	}
	if (count >= copies)
		return;
	may_await = may_await_nodes(dq);
	while (count < copies) {
		/* The awaited nodes would fill all remaining places. */
		bool only_awaited =
			may_await && count + place_count_awaited(dq, promising, count) >= copies;
		uint64_t node = recruit(dq, promising, count, only_awaited);

		if (node == 0)
			return;
		promising[count] = node;
		count++;
	}
}

void copy_set_choose_followers(struct durable_queue *dq, struct rp_queue_storage target)
{
	struct leader *leader = dq->leader;

	/* Slow and full nodes are left out only if the queue can do without them. */
	leader->shuns_impaired = count_healthy(dq) >= target.min_copies;
	/* A failure counts only against the move in which it has happened. */
	if (leader->failed_target != dq->record.move.to)
		leader->failed_target = 0;
	drop_followers(dq, target.copies, copy_set_move_of(dq).to);
	/* The move is judged again, because its target may just have failed. */
	if (copy_set_move_of(dq).to != 0)
		remote_add(dq, dq->record.move.to);
	add_followers(dq, target.copies);
}

/* ---- The move to disk ---- */

/* Returns true if a conversion to disk has not begun, and the quota cannot take the backlog. */
static bool exceeds_disk_quota(const struct durable_queue *dq)
{
	const struct copy_size more = {.disk_bytes = copy_message_bytes(dq->copy)};

	if (dq->copy->on_disk || record_is_on_disk(dq) || more.disk_bytes == 0)
		return false;
	return account_refusal(store_of(dq), dq->q, /* on_disk= */ true, more, MEMORY_NEW_WORK) ==
	       RP_Q_QUOTA_DISK;
}

void copy_set_move_to_disk(struct durable_queue *dq)
{
	if (exceeds_disk_quota(dq)) {
		dq->leader->refusals[MEMORY_NEW_WORK] = RP_Q_QUOTA_DISK;
		wake_at(dq, now_of(dq) + TO_DISK_NS);
		return;
	}
	copy_move_to_disk(dq->copy);
	/*
	 * The own disk is full or has failed, so puts are refused until a later attempt succeeds.
	 */
	if (!dq->copy->on_disk) {
		for (unsigned use = 0; use < MEMORY_USE_COUNT; use++)
			dq->leader->refusals[use] = RP_Q_DISK_FULL;
		wake_at(dq, now_of(dq) + TO_DISK_NS);
		return;
	}
	foreach_remote (remote, dq->leader) {
		if (!(remote->flags & STORED_IN_MEMORY))
			continue;
		if (is_due(dq, remote->ask_after_ns)) {
			remote->ask_after_ns = now_of(dq) + TO_DISK_NS;
			durable_send(dq, remote->node, (struct durable_frame){DURABLE_TO_DISK});
		}
		wake_at(dq, remote->ask_after_ns);
	}
}

/* Returns true if all copies of a copy set are known to be on disk. */
static bool is_set_on_disk(const struct durable_queue *dq, const struct rp_durable_record *record)
{
	foreach_remote (remote, dq->leader) {
		if (!record_has_node(record, remote->node))
			continue;
		/* The flags mean something only after the first report. */
		if (!remote_has_position(remote) || (remote->flags & STORED_IN_MEMORY))
			return false;
	}
	return copy_is_on_disk(dq->copy);
}

/* ---- The size in the record ---- */

/* Returns why the queue lacks a copy, if the reason is that the nodes refuse one. */
static enum rp_durable_shortage present_shortage(const struct durable_queue *dq)
{
	const uint64_t *refused_until_ns = dq->leader->refused_until_ns;

	if (dq->record.count >= dq->record.storage.copies || remotes_have_recruit(dq))
		return RP_DURABLE_SHORTAGE_NONE;
	if (!is_due(dq, refused_until_ns[RP_DURABLE_SHORTAGE_QUOTA]))
		return RP_DURABLE_SHORTAGE_QUOTA;
	if (!is_due(dq, refused_until_ns[RP_DURABLE_SHORTAGE_SPACE]))
		return RP_DURABLE_SHORTAGE_SPACE;
	return RP_DURABLE_SHORTAGE_NONE;
}

bool copy_set_has_outdated_size(const struct durable_queue *dq)
{
	const struct rp_durable_size total = place_space(dq->d, self_of(dq)).total;
	const struct rp_durable_size stated = space_decode(dq->leader->size);
	const struct rp_durable_size size = space_decode(space_encode(place_size(dq)));

	if (dq->leader->shortage != present_shortage(dq))
		return true;
	/* The controller would take a changed record for the failure of its move. */
	if (dq->record.move.to != 0 || !is_due(dq, dq->leader->resize_after_ns))
		return false;
	/* This node has yet to report its space. */
	if (total.memory_bytes == 0)
		return false;
	return space_differs(stated.memory_bytes, size.memory_bytes,
		       space_negligible_bytes(total.memory_bytes)) ||
	       space_differs(stated.disk_bytes, size.disk_bytes,
		       space_negligible_bytes(total.disk_bytes));
}

void copy_set_update_size(struct durable_queue *dq)
{
	dq->leader->size = space_encode(place_size(dq));
	dq->leader->shortage = present_shortage(dq);
	dq->leader->resize_after_ns = now_of(dq) + RESIZE_NS;
	wake_now(dq);
}

/* ---- The next record ---- */

/* Adds a copy to a copy set, unless the set is full or has a copy on that node. */
static void add_to_set(struct rp_durable_record *record, uint64_t node, uint64_t incarnation)
{
	if (record->count >= record->storage.copies || record_has_node(record, node))
		return;
	record->copy_set[record->count] = (struct rp_durable_copy_id){node, incarnation};
	record->count++;
}

/* Returns true if a member of the copy set may keep its place. */
static bool may_stay(const struct durable_queue *dq, const struct remote_copy *remote)
{
	if (remote_is_sound(dq, remote))
		return true;
	/* A copy is not too slow while the dispatcher's own disk is no faster. */
	return remote->sequence >= own_sequence(dq) && remote_is_required(dq, remote);
}

/* Adds a follower in the present copy set to `next`, if that member may stay. */
static void keep_member(
	struct durable_queue *dq, struct rp_durable_record *next, struct rp_durable_copy_id member)
{
	struct remote_copy *remote = remote_find(dq->leader, member.node);

	if (!remote || remote_is_shunned(dq, remote))
		return;
	if (may_stay(dq, remote)) {
		add_to_set(next, member.node, member.incarnation);
		return;
	}
	/* A copy that leaves only for being slow would otherwise come and go all the time. */
	if (reaches(dq, remote->node) && record_has(&dq->record, remote->node, remote->incarnation))
		remote->join_after_ns = now_of(dq) + REJOIN_NS;
}

/* Returns true if a follower may enter the copy set, apart from the pause after its last exit. */
static bool may_join(const struct durable_queue *dq, const struct remote_copy *remote)
{
	return !remote_is_shunned(dq, remote) && has_caught_up(dq, remote);
}

/* Fills the copy set of `next`, up to next->storage.copies, in the order of preference. */
static void choose_members(struct durable_queue *dq, struct rp_durable_record *next)
{
	const struct rp_durable_record *old = &dq->record;
	uint64_t move_source = next->move.from;

	next->count = 0;
	add_to_set(next, self_of(dq), dq->leader->incarnation);
	for (unsigned i = 0; i < old->count; i++) {
		if (old->copy_set[i].node != move_source)
			keep_member(dq, next, old->copy_set[i]);
	}
	foreach_remote (remote, dq->leader) {
		if (remote->node == move_source || !may_join(dq, remote))
			continue;
		if (is_due(dq, remote->join_after_ns))
			add_to_set(next, remote->node, remote->incarnation);
		else
			wake_at(dq, remote->join_after_ns);
	}
	/* The source of a move keeps its place until the target has taken that place. */
	for (unsigned i = 0; i < old->count; i++) {
		if (old->copy_set[i].node == move_source)
			keep_member(dq, next, old->copy_set[i]);
	}
	/* A queue that would otherwise stop takes any copy that has caught up. */
	foreach_remote (remote, dq->leader) {
		if (may_join(dq, remote) && next->count < next->storage.min_copies)
			add_to_set(next, remote->node, remote->incarnation);
	}
}

/* Returns the record that fits the present state of the followers. */
static struct rp_durable_record build_record(
	struct durable_queue *dq, struct rp_queue_storage target)
{
	struct rp_durable_record next = dq->record;
	bool moves_dispatcher;

	next.move = copy_set_move_of(dq);
	moves_dispatcher = next.move.from == self_of(dq);
	next.size = dq->leader->size;
	next.shortage = (uint8_t)dq->leader->shortage;
	next.storage.min_copies = target.min_copies;
	next.awaits_growth = target.min_copies == 1 && record_may_await_growth(dq);
	next.storage.copies = RP_MAX(target.copies, (uint8_t)1);
	/* A single copy moves by way of a second one, whose node then drops the first. */
	if (moves_dispatcher)
		next.storage.copies = RP_MAX(next.storage.copies, TWO_COPIES);
	choose_members(dq, &next);
	/* The number was the limit for the choice, and now becomes what the record states. */
	next.storage.copies = RP_MAX(target.copies, next.count);

	/*
	 * The move of a copy ends when the target has joined. That of the dispatcher needs
	 * a takeover.
	 */
	if (!moves_dispatcher && record_has_node(&next, next.move.to))
		next.move = (struct rp_durable_move){0};
	/* The record never states more durability than all its copies have. */
	if (target.durability == RP_QUEUE_DISK && is_set_on_disk(dq, &next))
		next.storage.durability = RP_QUEUE_DISK;
	return next;
}

/* Returns true if two records have the same copies, storage and move. */
static bool is_same_set(const struct rp_durable_record *old, const struct rp_durable_record *next)
{
	if (next->count != old->count || next->move.to != old->move.to)
		return false;
	if (memcmp(&next->storage, &old->storage, sizeof(old->storage)) != 0)
		return false;
	if (next->awaits_growth != old->awaits_growth)
		return false;
	for (unsigned i = 0; i < next->count; i++) {
		if (!record_has(old, next->copy_set[i].node, next->copy_set[i].incarnation))
			return false;
	}
	return true;
}

static bool is_same_size(const struct rp_durable_record *old, const struct rp_durable_record *next)
{
	if (next->size.memory != old->size.memory || next->size.disk != old->size.disk)
		return false;
	return next->shortage == old->shortage;
}

/* Counts the followers that have not caught up yet, but make progress. */
static unsigned count_catching_up(const struct durable_queue *dq)
{
	unsigned count = 0;

	foreach_remote (remote, dq->leader) {
		if (remote_is_shunned(dq, remote) || has_caught_up(dq, remote))
			continue;
		if (!remote_is_slow(dq, remote))
			count++;
	}
	return count;
}

/* Returns true if `next` should replace the record now. */
static bool is_worth_proposing(const struct durable_queue *dq, const struct rp_durable_record *next,
	struct rp_queue_storage target)
{
	bool is_new_queue = dq->record.count == 0 || rp_durable_record_is_memory(&dq->record);
	bool expects_more = count_catching_up(dq) > 0 && next->count < target.copies;

	if (is_same_set(&dq->record, next) && is_same_size(&dq->record, next))
		return false;
	if (next->count < target.min_copies)
		return false;
	/* A new queue waits for all followers, which saves a proposal. */
	if (is_new_queue && expects_more)
		return false;
	return true;
}

/*
 * Logs a proposed change of the durability or of the copy set, as a warning if the queue falls
 * below `copies` copies. The first copy set of a new queue is not worth a line.
 */
static void log_proposal(
	const struct durable_queue *dq, const struct rp_durable_record *next, unsigned copies)
{
	const struct rp_durable_record *old = &dq->record;
	bool degrades = next->count < old->count && next->count < copies;

	if (next->storage.durability != old->storage.durability)
		QUEUE_LOG(dq, RP_LOG_INFO, "all messages are on disk in %u copies", next->count);
	else if (old->count > 0)
		QUEUE_LOG(dq, degrades ? RP_LOG_WARNING : RP_LOG_INFO,
			"changing the set of copies; %u of %u copies are in sync", next->count,
			copies);
}

void copy_set_propose(struct durable_queue *dq, struct rp_queue_storage target)
{
	struct leader *leader = dq->leader;
	struct rp_durable_record next;

	/* An open proposal may succeed at any time, so it is only repeated, and never replaced. */
	if (leader->is_proposing) {
		record_propose_paced(dq, &leader->proposal);
		return;
	}
	/* No record may name the dispatcher's copy before that copy has stored something. */
	if (own_sequence(dq) == 0)
		return;
	next = build_record(dq, target);
	if (!is_worth_proposing(dq, &next, target))
		return;

	if (!is_same_set(&dq->record, &next)) {
		log_proposal(dq, &next, target.copies);
		store_of(dq)->stats.set_changes++;
	}
	place_keep_former(dq, &next);
	leader->proposal = next;
	leader->is_proposing = true;
	leader->proposed_ns = now_of(dq);
	record_propose(dq, &leader->proposal);
}
