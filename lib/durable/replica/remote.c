/* SPDX-License-Identifier: Apache-2.0 */

/* The leader's sessions with the followers. See remote.h. */

#include <durable/replica/place.h>
#include <durable/replica/remote.h>

/* A copy that makes no progress for this long is replaced, if enough other copies exist. */
#define SLOW_NS (300 * RP_NS_PER_MS)
/* The pauses after a refusal by a follower that only lacks the record, and after any other. */
#define OPEN_SOON_NS (2 * RP_NS_PER_MS)
#define OPEN_RETRY_NS (500 * RP_NS_PER_MS)
#define COLLECTED_BYTES_MAX (LAG_BYTES_MAX / 2)
/* A change of the state by this fraction, and by this size, is worth a separate frame. */
#define ANNOUNCE_DIVISOR 32
#define ANNOUNCE_BYTES_MIN 16384

static const unsigned remote_successors[] = {
	[REMOTE_CLOSED] = MAY_BECOME(REMOTE_OPENING),
	[REMOTE_OPENING] = MAY_BECOME(REMOTE_FILLING) | MAY_BECOME(REMOTE_CLOSED),
	[REMOTE_FILLING] = MAY_BECOME(REMOTE_FILLED) | MAY_BECOME(REMOTE_CLOSED),
	[REMOTE_FILLED] = MAY_BECOME(REMOTE_CLOSED),
};

void remote_set_state(struct remote_copy *remote, enum remote_state state)
{
	ASSERT_TRANSITION(remote_successors, remote->state, state);
	remote->state = state;
	if (state == REMOTE_FILLING)
		remote->is_cramped = false;
}

struct remote_copy *remote_find(struct leader *leader, uint64_t node)
{
	foreach_remote (remote, leader) {
		if (remote->node == node)
			return remote;
	}
	return NULL;
}

void remote_add(struct durable_queue *dq, uint64_t node)
{
	struct leader *leader = dq->leader;

	if (node == self_of(dq) || remote_find(leader, node))
		return;
	if (leader->remote_count == RP_ARRAY_SIZE(leader->remotes))
		return;
	leader->remotes[leader->remote_count] =
		(struct remote_copy){.node = node, .progress_ns = now_of(dq)};
	leader->remote_count++;
}

/* ---- Questions ---- */

/* Returns true if the record or the open proposal has a copy, in the sense of record_has(). */
static bool is_required(const struct durable_queue *dq, uint64_t node, uint64_t incarnation)
{
	if (record_has(&dq->record, node, incarnation))
		return true;
	return dq->leader->is_proposing && record_has(&dq->leader->proposal, node, incarnation);
}

bool remote_node_is_required(const struct durable_queue *dq, const struct remote_copy *remote)
{
	return is_required(dq, remote->node, 0);
}

bool remote_is_required(const struct durable_queue *dq, const struct remote_copy *remote)
{
	return is_required(dq, remote->node, remote->incarnation);
}

/* Returns the time from which a follower without progress counts as slow, or RP_NEVER. */
static uint64_t slow_at(const struct durable_queue *dq, const struct remote_copy *remote)
{
	uint64_t at_ns = remote_is_awaited(remote) ? remote->progress_ns + SLOW_NS : RP_NEVER;

	if (!reaches(dq, remote->node))
		return 0;
	/* The follower is replaced before the waiting publishes are refused. */
	if (remote_is_behind(remote))
		at_ns = RP_MIN(at_ns, remote->behind_ns + dead_after_of(dq) / 2);
	return at_ns;
}

bool remote_is_slow(const struct durable_queue *dq, const struct remote_copy *remote)
{
	return is_due(dq, slow_at(dq, remote));
}

void remotes_wake_when_slow(struct durable_queue *dq)
{
	foreach_remote (remote, dq->leader) {
		wake_at(dq, slow_at(dq, remote));
	}
}

void remotes_note_transit(struct durable_queue *dq)
{
	const struct rp_queues *qs = dq->d->qs;

	foreach_remote (remote, dq->leader) {
		/* The end of a backlog is still on the link when the congestion is over. */
		bool had_backlog = remote->transit_ns > remote->progress_ns;

		if (!remote_is_slow(dq, remote) || !remote_is_awaited(remote))
			continue;
		if (!had_backlog && !queue_is_congested_large(qs, dq->q, remote->node))
			continue;
		remote->transit_ns =
			queue_silent_since_ns(qs, dq->q, remote->node, remote->progress_ns);
		wake_at(dq, now_of(dq) + SLOW_NS);
	}
}

bool remote_is_sound(const struct durable_queue *dq, const struct remote_copy *remote)
{
	return record_has(&dq->record, remote->node, remote->incarnation) &&
	       !remote_is_slow(dq, remote);
}

bool remote_is_in_sync(const struct durable_queue *dq, const struct remote_copy *remote)
{
	return remote_has_position(remote) && remote_is_sound(dq, remote);
}

bool remote_is_full(const struct durable_queue *dq, const struct remote_copy *remote)
{
	return record_is_on_disk(dq) && remote->refusals[MEMORY_NEW_WORK] == RP_Q_DISK_FULL;
}

bool remote_is_impaired(const struct durable_queue *dq, const struct remote_copy *remote)
{
	return remote_is_full(dq, remote) || place_is_impaired(dq, remote->node);
}

bool remote_is_fit(const struct durable_queue *dq, const struct remote_copy *remote)
{
	return place_is_fit(dq, remote->node) && !remote_is_full(dq, remote);
}

bool remote_is_shunned(const struct durable_queue *dq, const struct remote_copy *remote)
{
	return dq->leader->shuns_impaired && remote_is_impaired(dq, remote);
}

/* Counts the sound copies, including the dispatcher's. */
static unsigned count_sound(const struct durable_queue *dq)
{
	unsigned count = 1;

	foreach_remote (remote, dq->leader) {
		if (remote_is_sound(dq, remote))
			count++;
	}
	return count;
}

bool remotes_are_enough(const struct durable_queue *dq)
{
	return count_sound(dq) >= dq->leader->wanted.min_copies;
}

bool remotes_have_recruit(const struct durable_queue *dq)
{
	foreach_remote (remote, dq->leader) {
		bool has_accepted =
			remote->state == REMOTE_FILLING || remote->state == REMOTE_FILLED;

		if (has_accepted && !record_has_node(&dq->record, remote->node) &&
			!remote_is_shunned(dq, remote))
			return true;
	}
	return false;
}

/* How suitable a follower is as the next dispatcher. */
enum successor_rank { RANK_NONE, RANK_UNFIT, RANK_FIT, RANK_MOVE_TARGET };

static enum successor_rank rank_as_successor(
	const struct durable_queue *dq, const struct remote_copy *remote)
{
	if (!remote_is_in_sync(dq, remote) || (remote->flags & STORED_DRAINING))
		return RANK_NONE;
	if (remote->node == dq->record.move.to)
		return RANK_MOVE_TARGET;
	return remote_is_fit(dq, remote) ? RANK_FIT : RANK_UNFIT;
}

static uint64_t rank_by_space(const struct durable_queue *dq, const struct remote_copy *remote)
{
	const struct rp_durable_space space = place_space(dq->d, remote->node);

	return place_rank(dq, remote->node, remote->refusals[MEMORY_NEW_WORK] == RP_Q_OK,
		place_pressure(&space, (struct rp_durable_size){0}));
}

/* Returns true if a follower is a better successor than `other`, which has the same rank. */
static bool is_better_successor(const struct durable_queue *dq, const struct remote_copy *remote,
	const struct remote_copy *other)
{
	uint64_t chosen = dq->leader->successor.node;

	/* Another successor would need the whole handover again. */
	if (remote->node == chosen || other->node == chosen)
		return remote->node == chosen;
	return rank_by_space(dq, remote) > rank_by_space(dq, other);
}

const struct remote_copy *remotes_successor(const struct durable_queue *dq)
{
	const struct remote_copy *best = NULL;
	enum successor_rank best_rank = RANK_NONE;

	foreach_remote (remote, dq->leader) {
		enum successor_rank rank = rank_as_successor(dq, remote);

		if (rank == RANK_NONE || rank < best_rank)
			continue;
		if (rank == best_rank && !is_better_successor(dq, remote, best))
			continue;
		best = remote;
		best_rank = rank;
	}
	return best;
}

bool remotes_expect_successor(const struct durable_queue *dq)
{
	foreach_remote (remote, dq->leader) {
		bool is_staying = reaches(dq, remote->node) && !(remote->flags & STORED_DRAINING);

		if (is_staying && remote_is_required(dq, remote))
			return true;
	}
	return false;
}

/* ---- Opening and closing ---- */

/*
 * Starts the clock of remote_is_slow(), unless the dispatcher is waiting for the follower already.
 */
static void start_waiting(const struct durable_queue *dq, struct remote_copy *remote)
{
	if (!remote_is_awaited(remote))
		remote->progress_ns = now_of(dq);
}

void remote_reset(struct durable_queue *dq, struct remote_copy *remote, uint64_t wait_ns)
{
	start_waiting(dq, remote);
	if (remote->state != REMOTE_CLOSED)
		remote_set_state(remote, REMOTE_CLOSED);
	for (unsigned space = 0; space < SPACE_COUNT; space++)
		vector_free(transit_memory_of(dq), &remote->missing[space]);
	changes_free(transit_memory_of(dq), &remote->removals);
	changes_free(transit_memory_of(dq), &remote->collected);
	/* Only what the leader knows about the follower itself outlasts a session. */
	*remote = (struct remote_copy){.node = remote->node,
		.incarnation = remote->incarnation,
		.state = remote->state,
		.progress_ns = remote->progress_ns,
		.join_after_ns = remote->join_after_ns,
		.is_cramped = remote->is_cramped,
		.open_after_ns = now_of(dq) + wait_ns};
}

void remote_close(struct durable_queue *dq, struct remote_copy *remote)
{
	if (remote->state != REMOTE_CLOSED)
		durable_send(dq, remote->node,
			(struct durable_frame){DURABLE_CLOSE, .session = remote->session});
	remote_reset(dq, remote, 0);
}

/* Counts the sound copies on the nodes that have not announced a stop. */
static unsigned count_staying(const struct durable_queue *dq)
{
	unsigned count = place_has(dq->d, self_of(dq), RP_PLACE_STOPPING) ? 0 : 1;

	foreach_remote (remote, dq->leader) {
		if (remote_is_sound(dq, remote) &&
			!place_has(dq->d, remote->node, RP_PLACE_STOPPING))
			count++;
	}
	return count;
}

/* Returns true if the queue could not commit, or a node could not stop, without a further copy. */
static bool needs_copy(const struct durable_queue *dq)
{
	if (node_is_leaving(dq) && !remotes_successor(dq))
		return true;
	return count_staying(dq) < dq->record.storage.min_copies;
}

/*
 * Starts a session. The follower answers with the first list of ids, or with a refusal. The frame
 * has the size of the copy, by which the follower judges the free space.
 */
static void remote_open(struct durable_queue *dq, struct remote_copy *remote)
{
	struct durable_frame frame = {DURABLE_OPEN};
	const struct rp_durable_size size = place_size(dq);

	remote_set_state(remote, REMOTE_OPENING);
	remote->session = random_id(dq->d->qs);
	/* While the session is opening, this field has the start time, for the timeout. */
	remote->open_after_ns = now_of(dq);
	remote->is_listing = true;
	frame.session = remote->session;
	frame.open = (struct durable_open){
		.message_bytes = copy_message_bytes(dq->copy),
		.memory_bytes = size.memory_bytes,
		.disk_bytes = size.disk_bytes,
		.is_in_set = remote_node_is_required(dq, remote),
	};
	/* A node exceeds the quota only at a second request, after no other node has accepted. */
	if (remote->is_cramped && !remotes_have_recruit(dq) && needs_copy(dq))
		frame.open.is_needed = true;
	durable_send(dq, remote->node, frame);
}

void remotes_open(struct durable_queue *dq)
{
	foreach_remote (remote, dq->leader) {
		if (remote->state == REMOTE_OPENING) {
			uint64_t timeout_ns = remote->open_after_ns + dead_after_of(dq);

			if (is_due(dq, timeout_ns))
				remote_close(dq, remote);
			else
				wake_at(dq, timeout_ns);
		}
		if (remote->state != REMOTE_CLOSED || !reaches(dq, remote->node))
			continue;
		if (is_due(dq, remote->open_after_ns))
			remote_open(dq, remote);
		else
			wake_at(dq, remote->open_after_ns);
	}
}

void remote_on_refusal(
	struct durable_queue *dq, struct remote_copy *remote, const struct durable_refuse *frame)
{
	/*
	 * A follower that only lacks the record will have it in a moment, unless it has had time.
	 */
	bool is_brief = frame->is_brief && !remote_is_slow(dq, remote);
	enum rp_qstatus refusal = frame->shortage;

	remote->is_cramped = refusal != RP_Q_OK;
	if (remote->is_cramped) {
		enum rp_durable_shortage shortage = rp_qstatus_is_quota(refusal)
							    ? RP_DURABLE_SHORTAGE_QUOTA
							    : RP_DURABLE_SHORTAGE_SPACE;

		dq->leader->refused_until_ns[shortage] =
			now_of(dq) + OPEN_RETRY_NS + dead_after_of(dq);
	}
	remote_reset(dq, remote, is_brief ? OPEN_SOON_NS : OPEN_RETRY_NS);
}

/* ---- Changes and reports ---- */

/*
 * An in-sync copy may take over at any moment, so the corrections are collected and sent as one
 * batch. The copy would otherwise have a message without the message's deduplication key.
 */
static bool must_collect(const struct durable_queue *dq, const struct remote_copy *remote)
{
	if (remote->state != REMOTE_FILLING || !remote_is_required(dq, remote))
		return false;
	return changes_size(&remote->collected) < COLLECTED_BYTES_MAX;
}

static void count_sent(const struct durable_queue *dq, struct remote_copy *remote, size_t bytes)
{
	start_waiting(dq, remote);
	remote->sent_bytes += bytes;
}

/* Returns a DURABLE_CHANGES for a follower. Each such frame announces what a takeover needs. */
static struct durable_frame announce(const struct durable_queue *dq, struct remote_copy *remote)
{
	struct durable_frame frame = {DURABLE_CHANGES, .session = remote->session};

	frame.changes = (struct durable_changes){dq->copy->account.takeover_bytes};
	remote->announced_bytes = frame.changes.takeover_bytes;
	for (unsigned medium = 0; medium < RP_MEDIUM_COUNT; medium++) {
		uint64_t kib = dq->q->roles->outcome_bytes[medium] >> 10;

		frame.changes.outcome_kib[medium] = (uint32_t)RP_MIN(kib, (uint64_t)UINT32_MAX);
	}
	return frame;
}

void remotes_announce_state(struct durable_queue *dq)
{
	uint64_t bytes = dq->copy->account.takeover_bytes;
	uint64_t tolerated_bytes = RP_MAX(bytes / ANNOUNCE_DIVISOR, ANNOUNCE_BYTES_MIN);

	foreach_remote (remote, dq->leader) {
		uint64_t known_bytes = remote->announced_bytes;
		uint64_t error_bytes = RP_MAX(bytes, known_bytes) - RP_MIN(bytes, known_bytes);

		if (remote->state == REMOTE_FILLED && error_bytes > tolerated_bytes)
			durable_send(dq, remote->node, announce(dq, remote));
	}
}

/* Sends changes that are not large in one frame, if there are any. */
static void send_small(
	struct durable_queue *dq, struct remote_copy *remote, struct rp_span changes, bool has_more)
{
	struct durable_frame frame;

	if (changes.length == 0)
		return;
	count_sent(dq, remote, changes.length);
	frame = announce(dq, remote);
	frame.changes.has_more = has_more;
	frame.rest = changes;
	durable_send(dq, remote->node, frame);
}

/*
 * Sends a list of changes to a follower. Each large message takes a separate frame. All frames
 * but the last set `has_more`, so that the follower applies the list as a whole.
 */
static void send_list(
	struct durable_queue *dq, struct remote_copy *remote, const struct change_list *list)
{
	uint64_t end_bytes = remote->sent_bytes + changes_size(list);
	size_t done = 0;

	foreach_large (large, list) {
		struct durable_frame frame = announce(dq, remote);

		send_small(dq, remote, changes_between(list, done, large->offset),
			/* has_more= */ true);
		count_sent(dq, remote, large->head.change.bytes);
		frame.changes.has_more = remote->sent_bytes < end_bytes;
		durable_send_large(dq, remote->node, frame, large);
		done = large->offset;
	}
	send_small(
		dq, remote, changes_between(list, done, list->bytes.length), /* has_more= */ false);
}

void remote_send(
	struct durable_queue *dq, struct remote_copy *remote, const struct change_list *list)
{
	if (must_collect(dq, remote)) {
		changes_add_list(transit_memory_of(dq), &remote->collected, list);
	} else if (changes_size(&remote->collected) > 0) {
		/* The collection ends, and leaves together with the new changes. */
		changes_add_list(transit_memory_of(dq), &remote->collected, list);
		send_list(dq, remote, &remote->collected);
		changes_free(transit_memory_of(dq), &remote->collected);
	} else {
		send_list(dq, remote, list);
	}
}

/* Returns true if a follower reports only what the dispatcher has sent in this session. */
static bool report_fits(const struct leader *leader, const struct remote_copy *remote,
	const struct durable_stored *frame)
{
	/* A position says that the copy is complete, so the first position follows the refill. */
	uint64_t sent_sequence = remote->state == REMOTE_FILLED ? leader->sequence : 0;

	if (remote->state == REMOTE_OPENING)
		return false;
	return frame->bytes <= remote->sent_bytes && frame->sequence <= sent_sequence;
}

bool remote_on_report(
	struct durable_queue *dq, struct remote_copy *remote, const struct durable_stored *frame)
{
	if (!report_fits(dq->leader, remote, frame))
		return false;
	if (!remote_is_behind(remote))
		remote->behind_ns = now_of(dq);
	remote->flags = frame->flags;
	remote->safe_bytes = frame->safe_bytes;
	/* A later version may have reasons that this version does not know. */
	for (unsigned use = 0; use < MEMORY_USE_COUNT; use++) {
		uint8_t refusal = frame->refusals[use];

		remote->refusals[use] = refusal < RP_QSTATUS_COUNT ? refusal : RP_Q_QUEUE_BUFFERS;
	}
	if (frame->bytes > remote->stored_bytes)
		remote->progress_ns = now_of(dq);
	remote->stored_bytes = frame->bytes;
	remote->sequence = frame->sequence;
	return true;
}
