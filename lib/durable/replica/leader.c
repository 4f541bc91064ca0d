/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The dispatcher's side of replication.
 *
 * A session with a follower starts with a comparison: the follower lists its ids, and the
 * dispatcher removes the surplus items and sends the missing ones. A large copy is compared in
 * parts. New changes flow at the same time. A change is committed when all copies of the copy set
 * have stored the change, as well as all copies of a proposed copy set.
 */

#include <errno.h>

#include <base/util/node_name.h>
#include <queue/schedule/backlog.h>
#include <queue/log/dedup.h>

#include <durable/durable_priv.h>
#include <queue/dispatch/dispatcher.h>

/* A copy that makes no progress for this long is replaced, if enough other copies exist. */
#define SLOW_NS (300 * RP_NS_PER_MS)
#define REJOIN_NS RP_NS_PER_S
#define OPEN_SOON_NS (2 * RP_NS_PER_MS)
#define OPEN_RETRY_NS (500 * RP_NS_PER_MS)
#define TO_DISK_NS (200 * RP_NS_PER_MS)
#define QUIESCE_NS RP_NS_PER_S
#define TAKEOVER_ASK_NS (500 * RP_NS_PER_MS)

/* Filling pauses while this much is unconfirmed. */
#define FILL_WINDOW_BYTES (2u << 20)
/* One step of a refill encodes about this much. */
#define FILL_STEP_BYTES (256u << 10)
/* The limit on refills allows a burst of this duration. A waiting refill checks as often. */
#define REFILL_BURST_NS (100 * RP_NS_PER_MS)
/* Beyond this amount, an in-sync copy causes puts to be refused, and any other is dropped. */
#define LAG_BYTES_MAX (64u << 20)

/* A dispatcher that cannot commit gives up before its held frames exceed this size. */
#define HELD_BYTES_MAX (512u << 20)

#define foreach_remote(remote, l)                                                                  \
	for (struct remote_copy *remote = (l)->remotes; remote < (l)->remotes + (l)->remote_count; \
		remote++)

static struct remote_copy *remote_find(struct leader *l, uint64_t node)
{
	foreach_remote (remote, l) {
		if (remote->node == node)
			return remote;
	}
	return NULL;
}

/* Returns true if commits wait for a node. */
static bool is_required(const struct durable_queue *dq, uint64_t node, uint64_t incarnation)
{
	return record_has(&dq->record, node, incarnation) ||
	       (dq->leader->is_proposing && record_has(&dq->leader->proposal, node, incarnation));
}

static bool is_awaited(const struct remote_copy *remote)
{
	return remote->sequence == 0 || remote->stored_bytes < remote->sent_bytes;
}

static bool is_slow(const struct durable_queue *dq, const struct remote_copy *remote)
{
	return !reaches(dq, remote->node) ||
	       (is_awaited(remote) && has_come(dq, remote->progress_ns + SLOW_NS));
}

/* Returns true if a follower's copy is the one in the record, as far as the dispatcher knows. */
static bool is_sound(const struct durable_queue *dq, const struct remote_copy *remote)
{
	return record_has(&dq->record, remote->node, remote->incarnation) && !is_slow(dq, remote);
}

/* Returns true if the sound copies, with the dispatcher's, are at least min_copies. */
static bool has_enough_copies(const struct durable_queue *dq)
{
	unsigned count = 1;

	foreach_remote (remote, dq->leader) {
		count += is_sound(dq, remote);
	}
	return count >= dq->leader->wanted.min_copies;
}

static bool is_full(const struct durable_queue *dq, const struct remote_copy *remote)
{
	return dq->record.storage.durability == RP_QUEUE_DISK && remote->refusal == RP_Q_DISK_FULL;
}

static bool is_impaired(const struct durable_queue *dq, const struct remote_copy *remote)
{
	return is_full(dq, remote) || place_is_impaired(dq, remote->node);
}

/* Returns true if a copy must leave the copy set, or stay outside. */
static bool is_shunned(const struct durable_queue *dq, const struct remote_copy *remote)
{
	return dq->leader->shuns_impaired && is_impaired(dq, remote);
}

/* ---- Sessions ---- */

static void remote_close(struct durable_queue *dq, struct remote_copy *remote, uint64_t wait_ns)
{
	if (remote->state != REMOTE_CLOSED)
		durable_send(dq, remote->node, DURABLE_CLOSE,
			(struct frame_durable){.session = remote->session}, 0);
	if (!is_awaited(remote))
		remote->progress_ns = now_of(dq);
	for (unsigned space = 0; space < SPACE_COUNT; space++)
		vector_free(&dq->d->io_memory, &remote->missing[space]);
	changes_free(&dq->d->io_memory, &remote->collected);
	remote->state = REMOTE_CLOSED;
	remote->session = remote->sequence = remote->sent_bytes = remote->stored_bytes =
		remote->missing_done = remote->fill_id = 0;
	remote->flags = remote->safe_bytes = remote->ask_after_ns = 0;
	remote->refusal = RP_Q_OK;
	remote->has_refilled = false;
	remote->open_after_ns = now_of(dq) + wait_ns;
}

/*
 * An in-sync copy may take over at any moment, so its corrections are collected and sent as one
 * batch. The copy would otherwise have a message without the message's deduplication key.
 */
static bool collects(const struct durable_queue *dq, const struct remote_copy *remote)
{
	return remote->state == REMOTE_FILLING &&
	       is_required(dq, remote->node, remote->incarnation) &&
	       changes_size(&remote->collected) < LAG_BYTES_MAX / 2;
}

static void count_sent(const struct durable_queue *dq, struct remote_copy *remote, size_t bytes)
{
	if (!is_awaited(remote))
		remote->progress_ns = now_of(dq);
	remote->sent_bytes += bytes;
}

static void send_frame(
	struct durable_queue *dq, struct remote_copy *remote, struct rp_span changes, uint8_t flags)
{
	if (changes.length == 0)
		return;
	count_sent(dq, remote, changes.length);
	rp_span_write(durable_send(dq, remote->node, DURABLE_CHANGES,
			      (struct frame_durable){.session = remote->session, .flags = flags},
			      changes.length),
		changes);
}

/*
 * Sends a list of signed changes. Each large message takes a frame of its own, and the follower
 * applies the frames together when the last frame arrives.
 */
static void send_changes(
	struct durable_queue *dq, struct remote_copy *remote, const struct change_list *list)
{
	bool is_collecting = collects(dq, remote);
	uint64_t end_bytes;
	size_t at = 0;

	if (is_collecting || changes_size(&remote->collected) > 0) {
		changes_add_list(&dq->d->io_memory, &remote->collected, list);
		list = &remote->collected;
	}
	if (is_collecting)
		return;
	end_bytes = remote->sent_bytes + changes_size(list);
	foreach_large (c, list) {
		send_frame(dq, remote, changes_between(list, at, c->offset), FLAG_MORE);
		count_sent(dq, remote, c->head.change.bytes);
		durable_send_large(dq, remote->node, DURABLE_CHANGES,
			(struct frame_durable){.session = remote->session,
				.flags = remote->sent_bytes < end_bytes ? FLAG_MORE : 0},
			0, c);
		at = c->offset;
	}
	send_frame(dq, remote, changes_between(list, at, list->bytes.length), 0);
	changes_free(&dq->d->io_memory, &remote->collected);
}

static void append_position(struct durable_queue *dq, struct vector *out)
{
	const struct leader *l = dq->leader;
	const struct position position = {l->epoch, l->sequence,
		l->service == SERVICE_WAITING ? dq->copy->position.next_id : dq->q->next_id};

	memcpy(change_append(&dq->d->io_memory, out, copy_header(dq->copy, CHANGE_POSITION, 0),
		       sizeof(position))
			->body,
		&position, sizeof(position));
}

/* Stores rp_durable.items as the next batch, and adds the position. */
static void store_batch(struct durable_queue *dq)
{
	struct change_list *out = &dq->d->items;
	struct leader *l = dq->leader;

	l->sequence++;
	append_position(dq, &out->bytes);
	changes_sign(&out->bytes, 0);
	l->sent_bytes += changes_size(out);
	dq->copy->applied = (struct progress){l->claim, l->sent_bytes, l->sequence};
	copy_store_batch(dq->copy, out);
}

/* An epoch starts with an empty batch. */
void leader_flush(struct durable_queue *dq)
{
	struct change_list *out = &dq->d->items, without_position;
	struct leader *l = dq->leader;
	size_t length;

	serve_take_changes(dq, out);
	length = out->bytes.length;
	if (changes_size(out) == 0 && l->sequence > 0 && !serve_has_denial(dq))
		return;
	store_batch(dq);
	without_position = *out;
	without_position.bytes.length = length;
	foreach_remote (remote, l) {
		if (remote->state >= REMOTE_FILLING)
			send_changes(dq, remote,
				remote->state == REMOTE_FILLED ? out : &without_position);
	}
	changes_clear(out);
}

static void append_ranges(
	struct durable_queue *dq, enum change_type type, enum space space, struct vector *ranges)
{
	struct rp_durable *d = dq->d;

	if (ranges->length > 0)
		rp_span_write(change_append(&d->io_memory, &d->changes,
				      copy_header(dq->copy, type, space), ranges->length)
				      ->body,
			vector_span(ranges));
	vector_free(&d->io_memory, ranges);
}

/*
 * Walks the next ids of both copies, at most up to `end_id`. Appends the corrections to d->changes,
 * and notes the gaps.
 */
static void compare(struct durable_queue *dq, struct remote_copy *remote,
	const struct change *contents, uint64_t end_id)
{
	struct memory *m = &dq->d->io_memory;
	const struct id_range *theirs = (const void *)contents->body;
	size_t count = change_body(contents).length / sizeof(*theirs), i = 0, k = 0;
	struct vector ranges = {0}, surplus = {0}, marks = {0};
	uint64_t id = remote->compared.id[contents->space];
	uint64_t own_end_id = copy_list(dq->copy, contents->space, id, &ranges);
	size_t own_count = ranges.length / sizeof(*theirs);

	end_id = RP_MIN(end_id, own_end_id);
	while (i < own_count || k < count) {
		const struct id_range *own =
			i < own_count ? (struct id_range *)ranges.data + i : NULL;
		uint64_t own_first = own ? RP_MAX(own->first_id, id) : UINT64_MAX;
		uint64_t own_end = own ? own->first_id + own->count : UINT64_MAX;
		uint64_t other_first = k < count ? RP_MAX(theirs[k].first_id, id) : UINT64_MAX;
		uint64_t other_end = k < count ? theirs[k].first_id + theirs[k].count : UINT64_MAX;
		uint64_t first = RP_MIN(own_first, other_first);

		if (other_end <= id) {
			k++;
			continue;
		}
		if (first >= end_id)
			break;
		id = RP_MIN(own_first == first ? own_end : own_first,
			other_first == first ? other_end : other_first);
		id = RP_MIN(id, end_id);
		remote->removed[contents->space] += own_first != first ? id - first : 0;
		if (own_first != first)
			ranges_add(
				m, &surplus, (struct id_range){first, (uint32_t)(id - first), 0});
		else if (other_first != first)
			ranges_add(m, &remote->missing[contents->space],
				(struct id_range){first, (uint32_t)(id - first), 0});
		else if (own->deliveries != theirs[k].deliveries)
			ranges_add(m, &marks,
				(struct id_range){first, (uint32_t)(id - first), own->deliveries});
		i += own_end <= id;
		k += other_end <= id;
	}
	vector_free(m, &ranges);
	append_ranges(dq, CHANGE_SETTLE, contents->space, &surplus);
	append_ranges(dq, CHANGE_MARK, contents->space, &marks);
	remote->compared.id[contents->space] = end_id;
}

static bool is_compared(const struct remote_copy *remote)
{
	return remote->compared.id[SPACE_COUNT - 1] == UINT64_MAX;
}

/* Returns true if the ranges of a valid CHANGE_MARK ascend and do not overlap. */
static bool ranges_ascend(const struct change *contents)
{
	struct rp_span body = change_body(contents);
	uint64_t end_id = 0;

	for (const struct id_range *range; (range = span_take(&body, sizeof(*range)));) {
		if (range->first_id < end_id)
			return false;
		end_id = range->first_id + range->count;
	}
	return true;
}

/* Returns true if a follower's list takes the comparison further. Otherwise it would never end. */
static bool list_advances(const struct list_cursor *from, const struct list_cursor *end)
{
	for (unsigned space = 0; space < SPACE_COUNT; space++) {
		if (end->id[space] != UINT64_MAX)
			return end->id[space] > from->id[space];
	}
	return true;
}

static bool on_contents(struct durable_queue *dq, struct remote_copy *remote,
	const struct frame_durable *frame, struct rp_span rest)
{
	const struct list_cursor *end = span_take(&rest, sizeof(*end));
	const struct change *contents[SPACE_COUNT];
	struct vector *out = &dq->d->changes;
	const uint64_t *removed = remote->removed;
	uint64_t before = removed[SPACE_MESSAGES] + removed[SPACE_KEYS];

	if (!end || !list_advances(&remote->compared, end) || !frame->incarnation)
		return false;
	for (unsigned space = 0; space < SPACE_COUNT; space++) {
		contents[space] = change_check(rest);
		if (!contents[space] || contents[space]->type != CHANGE_MARK ||
			contents[space]->space != space || !ranges_ascend(contents[space]))
			return false;
		change_next(&rest);
	}
	leader_flush(dq);
	remote->state = REMOTE_FILLING;
	remote->is_listing = false;
	remote->incarnation = frame->incarnation;
	remote->progress_ns = now_of(dq);
	out->length = 0;
	for (unsigned space = 0; space < SPACE_COUNT; space++) {
		if (space == 0 || remote->compared.id[space - 1] == UINT64_MAX)
			compare(dq, remote, contents[space], end->id[space]);
	}
	if (is_compared(remote) && removed[SPACE_MESSAGES] + removed[SPACE_KEYS] > 0)
		QUEUE_LOG(dq, RP_LOG_INFO,
			"removed %ju messages and %ju deduplication keys from the returning copy on node %s, because the dispatcher's copy does not have them",
			(uintmax_t)removed[SPACE_MESSAGES], (uintmax_t)removed[SPACE_KEYS],
			RP_NODE_TEXT(remote->node));
	dq->d->stats.items_removed += removed[SPACE_MESSAGES] + removed[SPACE_KEYS] - before;
	changes_sign(out, 0);
	send_changes(dq, remote, &(struct change_list){*out});
	return true;
}

static void ask_for_contents(struct durable_queue *dq, struct remote_copy *remote)
{
	remote->is_listing = true;
	memcpy(durable_send(dq, remote->node, DURABLE_LIST,
		       (struct frame_durable){.session = remote->session},
		       sizeof(remote->compared)),
		&remote->compared, sizeof(remote->compared));
}

/* Returns true if a refill counts against the limit. Publishes or commits wait for the others. */
static bool is_limited(const struct durable_queue *dq, const struct remote_copy *remote)
{
	return dq->d->settings.refill_bytes_per_s &&
	       !is_required(dq, remote->node, remote->incarnation) && has_enough_copies(dq);
}

/*
 * Returns true if a refill has to wait for the limit. The shared clock runs ahead of the time by
 * what the node has sent. A session's first turn comes early, so a small refill passes a large one.
 */
static bool is_throttled(const struct durable_queue *dq, const struct remote_copy *remote)
{
	uint64_t at_ns;

	if (!is_limited(dq, remote))
		return false;
	at_ns = __atomic_load_n(dq->d->config.refill_clock_ns, __ATOMIC_RELAXED);
	at_ns -= remote->has_refilled ? 0 : RP_MIN(at_ns, REFILL_BURST_NS);
	return !has_come(dq, RP_MIN(at_ns, now_of(dq) + REFILL_BURST_NS));
}

static void charge_refill(struct durable_queue *dq, struct remote_copy *remote, uint64_t bytes)
{
	uint64_t *clock_ns = dq->d->config.refill_clock_ns, old_ns, new_ns;

	dq->d->stats.refilled_bytes += bytes;
	if (!is_limited(dq, remote))
		return;
	remote->has_refilled |= bytes > 0;
	old_ns = __atomic_load_n(clock_ns, __ATOMIC_RELAXED);
	do
		new_ns = RP_MAX(old_ns, now_of(dq) - RP_MIN(now_of(dq), REFILL_BURST_NS)) +
			 bytes * RP_NS_PER_S / dq->d->settings.refill_bytes_per_s;
	while (!__atomic_compare_exchange_n(
		clock_ns, &old_ns, new_ns, false, __ATOMIC_RELAXED, __ATOMIC_RELAXED));
}

/* Sends missing items. Messages go first, so that a key never arrives without its message. */
static void fill(struct durable_queue *dq, struct remote_copy *remote)
{
	struct change_list *out = &dq->d->items;
	int rc = 0;

	/* The windows of many queues would together exceed the buffers of the stream. */
	if (remote->missing[SPACE_MESSAGES].length + remote->missing[SPACE_KEYS].length > 0 &&
		!is_required(dq, remote->node, remote->incarnation) &&
		(is_throttled(dq, remote) || queue_congested(dq->d->qs, dq->q, remote->node))) {
		if (remote->stored_bytes == remote->sent_bytes)
			remote->progress_ns = now_of(dq);
		return;
	}
	while (rc == 0 && !remote->is_listing && changes_size(out) < FILL_STEP_BYTES &&
		remote->sent_bytes - remote->stored_bytes + changes_size(out) < FILL_WINDOW_BYTES) {
		enum space space =
			remote->missing[SPACE_MESSAGES].length > 0 ? SPACE_MESSAGES : SPACE_KEYS;
		struct vector *missing = &remote->missing[space];
		const struct id_range *range;

		if (missing->length == 0 && !is_compared(remote)) {
			ask_for_contents(dq, remote);
			break;
		}
		if (missing->length == 0) {
			append_position(dq, &out->bytes);
			remote->state = REMOTE_FILLED;
			break;
		}
		range = (const void *)(missing->data + remote->missing_done);
		remote->fill_id = RP_MAX(remote->fill_id, range->first_id);
		rc = copy_read(dq->copy, space, &remote->fill_id, range->first_id + range->count,
			&dq->d->items);
		if (rc == 0 && remote->fill_id >= range->first_id + range->count &&
			(remote->missing_done += sizeof(*range)) == missing->length) {
			vector_free(&dq->d->io_memory, missing);
			remote->missing_done = remote->fill_id = 0;
		}
	}
	changes_sign(&out->bytes, 0);
	charge_refill(dq, remote, changes_size(out));
	send_changes(dq, remote, out);
	if (rc == 0 && !remote->is_listing &&
		(changes_size(&remote->collected) > 0 || changes_size(out) >= FILL_STEP_BYTES))
		queue_wake(dq->d->qs, dq->q);
	changes_clear(out);
}

/* Returns true if a follower reports only what the dispatcher has sent in this session. */
static bool report_fits(
	const struct leader *l, const struct remote_copy *remote, const struct frame_durable *frame)
{
	/* A position says that the copy is complete, so the first position follows the refill. */
	uint64_t sent_sequence = remote->state == REMOTE_FILLED ? l->sequence : 0;

	return remote->state != REMOTE_OPENING && frame->bytes <= remote->sent_bytes &&
	       frame->position.sequence <= sent_sequence;
}

bool leader_on_frame(struct durable_queue *dq, uint64_t node, enum durable_frame_type type,
	const struct frame_durable *frame, struct rp_span rest)
{
	struct leader *l = dq->leader;
	struct remote_copy *remote = l ? remote_find(l, node) : NULL;

	if (!remote || remote->state == REMOTE_CLOSED || frame->session != remote->session ||
		dq->copy->incarnation != l->incarnation)
		return true;
	if (type == DURABLE_REFUSE) {
		remote->state = REMOTE_CLOSED;
		remote_close(dq, remote,
			(frame->flags & FLAG_SOON) && !is_slow(dq, remote) ? OPEN_SOON_NS
									   : OPEN_RETRY_NS);
		return true;
	}
	if (type == DURABLE_CONTENTS)
		return !remote->is_listing || on_contents(dq, remote, frame, rest);
	if (!report_fits(l, remote, frame))
		return false;
	remote->flags = frame->flags;
	remote->safe_bytes = frame->safe_bytes;
	remote->refusal = frame->refusal < RP_QSTATUS_COUNT ? frame->refusal : RP_Q_QUEUE_BUFFERS;
	if (frame->bytes > remote->stored_bytes)
		remote->progress_ns = now_of(dq);
	remote->stored_bytes = frame->bytes;
	remote->sequence = frame->position.sequence;
	return true;
}

void leader_on_reset(struct durable_queue *dq, uint64_t node)
{
	struct remote_copy *remote = remote_find(dq->leader, node);

	if (remote) {
		remote->state = REMOTE_CLOSED;
		remote_close(dq, remote, 0);
	}
}

/* ---- The set of copies ---- */

static void remote_add(struct durable_queue *dq, uint64_t node)
{
	struct leader *l = dq->leader;

	if (node != self_of(dq) && !remote_find(l, node) &&
		l->remote_count < RP_ARRAY_SIZE(l->remotes))
		l->remotes[l->remote_count++] =
			(struct remote_copy){.node = node, .progress_ns = now_of(dq)};
}

/*
 * Returns the storage that the dispatcher aims for. A draining dispatcher needs a copy on a node
 * that is not draining, even if the policy asks for fewer copies. The successor drops the surplus.
 */
static struct rp_queue_storage storage_wanted(const struct durable_queue *dq)
{
	struct rp_queue_storage wanted = dq->leader->wanted;
	unsigned needed = 2, most = RP_MIN(dq->d->settings.node_count, RP_DURABLE_COPIES_MAX);

	/* A replicated queue gives up its second copy only when the queue is on disk. */
	if (dq->record.storage.durability == RP_QUEUE_REPLICATED &&
		!rp_durable_record_is_memory(&dq->record))
		wanted.copies = RP_MAX(wanted.copies, (uint8_t)2);
	/* A hand-over that has begun needs its successor, even if the drain is cancelled. */
	if (dq->leader->service == SERVICE_FROZEN)
		wanted.copies = RP_MAX(wanted.copies, dq->record.storage.copies);
	if (dq->d->qs->mode == RP_QUEUES_SERVING ||
		(dq->d->qs->mode != RP_QUEUES_DRAINING &&
			!rp_durable_record_is_memory(&dq->record)))
		return wanted;
	foreach_remote (remote, dq->leader) {
		needed += (remote->flags & FLAG_DRAINING) != 0;
	}
	wanted.copies = (uint8_t)RP_MAX(RP_MIN(needed, most), (unsigned)wanted.copies);
	return wanted;
}

/* Returns true if a follower has every committed change, and keeps up. */
static bool has_caught_up(const struct durable_queue *dq, const struct remote_copy *remote)
{
	return !(remote->sequence == 0 || remote->sequence < dq->leader->committed ||
		 is_slow(dq, remote) ||
		 (dq->record.storage.durability == RP_QUEUE_DISK &&
			 (remote->flags & FLAG_IN_MEMORY)));
}

static bool is_fit(const struct durable_queue *dq, uint64_t node)
{
	return !place_is_impaired(dq, node) && !place_has(dq->d, node, RP_PLACE_STOPPING);
}

/* Counts the copies that could form the copy set without slow, full and stopping nodes. */
static unsigned count_healthy(const struct durable_queue *dq)
{
	unsigned count = is_fit(dq, self_of(dq));

	foreach_remote (remote, dq->leader) {
		count += is_fit(dq, remote->node) && !is_full(dq, remote) &&
			 (is_sound(dq, remote) || (has_caught_up(dq, remote) &&
							  now_of(dq) >= remote->join_after_ns));
	}
	return count;
}

/* Returns the record's move, or a zeroed move if the dispatcher gives the move up. */
static struct rp_durable_move move_of(const struct durable_queue *dq)
{
	const struct rp_durable_record *r = &dq->record;
	struct leader *l = dq->leader;
	const struct remote_copy *target;

	if (!r->move.to || l->service == SERVICE_FROZEN)
		return r->move;
	target = remote_find(l, r->move.to);
	if (!record_has(r, r->move.from, 0) || r->move.to == self_of(dq) ||
		r->move.to == l->failed_target || !reaches(dq, r->move.to) ||
		!is_fit(dq, r->move.to) || dq->d->qs->mode != RP_QUEUES_SERVING ||
		(target && (is_full(dq, target) || (target->flags & FLAG_DRAINING))) ||
		(r->move.from == self_of(dq) && !record_has(r, r->move.to, 0) &&
			(r->count > 1 || l->wanted.copies > 1)))
		return (struct rp_durable_move){0};
	return r->move;
}

/* Returns true if the session with a follower outside the copy set leads nowhere. */
static bool has_failed(const struct durable_queue *dq, const struct remote_copy *remote)
{
	return !reaches(dq, remote->node) || (is_full(dq, remote) && is_shunned(dq, remote)) ||
	       remote->sent_bytes - remote->stored_bytes >= LAG_BYTES_MAX ||
	       (is_awaited(remote) && has_come(dq, remote->progress_ns + dead_after_of(dq)));
}

static void drop_followers(struct durable_queue *dq, unsigned copies, uint64_t target)
{
	struct leader *l = dq->leader;
	unsigned sound = 1;

	foreach_remote (remote, l) {
		sound += is_sound(dq, remote) && !is_impaired(dq, remote);
	}
	for (uint32_t i = l->remote_count; i-- > 0;) {
		struct remote_copy *remote = &l->remotes[i];

		if (is_required(dq, remote->node, 0))
			continue;
		if (has_failed(dq, remote)) {
			l->dropped = reaches(dq, remote->node) ? remote->node : l->dropped;
			l->failed_target = remote->node == target ? target : l->failed_target;
		} else if (sound < copies || remote->node == target) {
			continue;
		}
		remote_close(dq, remote, 0);
		*remote = l->remotes[--l->remote_count];
	}
}

/*
 * Adds the best node as a follower, and returns that node or 0.
 *
 * @param nodes The nodes of the promising copies.
 * @param only_awaited Leaves out all nodes but the awaited ones that have had a copy.
 */
static uint64_t recruit(
	struct durable_queue *dq, const uint64_t *nodes, unsigned count, bool only_awaited)
{
	struct rp_durable_settings *settings = &dq->d->settings;
	struct leader *l = dq->leader;
	uint64_t least = UINT64_MAX;
	uint32_t best = 0;

	for (uint32_t i = 0; i < settings->node_count; i++) {
		uint64_t node = settings->nodes[i], cost;

		if (node == self_of(dq) || remote_find(l, node) || !reaches(dq, node) ||
			(only_awaited && !(place_is_former(dq, node) &&
						 (settings->places[i].flags & RP_PLACE_AWAITED))))
			continue;
		cost = place_cost(dq, i, nodes, count) | (uint64_t)(node == l->dropped) << 63;
		best = cost < least ? i : best;
		least = RP_MIN(least, cost);
	}
	if (least == UINT64_MAX || l->remote_count == RP_ARRAY_SIZE(l->remotes))
		return 0;
	/* The next update of the loads comes too late for a burst of new queues. */
	settings->loads[best]++;
	remote_add(dq, settings->nodes[best]);
	return settings->nodes[best];
}

/* Drops useless followers, and adds followers while too few look promising. */
static void choose_followers(struct durable_queue *dq, struct rp_queue_storage wanted)
{
	struct leader *l = dq->leader;
	uint64_t promising[1 + RP_ARRAY_SIZE(l->remotes)] = {self_of(dq)}, node;
	unsigned count = 1;
	bool waits;

	if (l->failed_target != dq->record.move.to)
		l->failed_target = 0;
	drop_followers(dq, wanted.copies, move_of(dq).to);
	if (move_of(dq).to)
		remote_add(dq, dq->record.move.to);
	foreach_remote (remote, l) {
		if (!is_slow(dq, remote) && !is_impaired(dq, remote))
			promising[count++] = remote->node;
	}
	if (count >= wanted.copies)
		return;
	/* A queue waits for a stopped node only while the queue works, and could be handed over. */
	waits = has_enough_copies(dq) &&
		(dq->d->qs->mode == RP_QUEUES_SERVING || leader_successor(dq));
	while (count < wanted.copies &&
		(node = recruit(dq, promising, count,
			 waits && count + place_count_awaited(dq, promising, count) >=
					  wanted.copies)))
		promising[count++] = node;
}

static void open_sessions(struct durable_queue *dq)
{
	foreach_remote (remote, dq->leader) {
		if (remote->state == REMOTE_OPENING &&
			has_come(dq, remote->open_after_ns + dead_after_of(dq)))
			remote_close(dq, remote, 0);
		if (remote->state != REMOTE_CLOSED || !reaches(dq, remote->node) ||
			!has_come(dq, remote->open_after_ns))
			continue;
		remote->state = REMOTE_OPENING;
		remote->session = random_id(dq->d);
		remote->open_after_ns = now_of(dq);
		remote->compared = (struct list_cursor){0};
		remote->is_listing = true;
		memset(remote->removed, 0, sizeof(remote->removed));
		durable_send(dq, remote->node, DURABLE_OPEN,
			(struct frame_durable){.session = remote->session,
				.bytes = dq->copy->logs[SPACE_MESSAGES]->bytes,
				.flags = is_required(dq, remote->node, 0) ? FLAG_IN_SET : 0},
			0);
	}
}

/* Asks for the move of all copies to disk. The answers also report the progress. */
static void move_to_disk(struct durable_queue *dq)
{
	if (!copy_move_to_disk(dq->copy)) {
		dq->leader->refusal = RP_Q_DISK_FULL;
		has_come(dq, now_of(dq) + TO_DISK_NS);
		return;
	}
	foreach_remote (remote, dq->leader) {
		if (!(remote->flags & FLAG_IN_MEMORY) || !has_come(dq, remote->ask_after_ns))
			continue;
		has_come(dq, remote->ask_after_ns = now_of(dq) + TO_DISK_NS);
		durable_send(dq, remote->node, DURABLE_TO_DISK, (struct frame_durable){0}, 0);
	}
}

/* Returns true if all copies of a copy set are known to be on disk. */
static bool is_set_on_disk(struct durable_queue *dq, const struct rp_durable_record *r)
{
	foreach_remote (remote, dq->leader) {
		if (record_has(r, remote->node, 0) &&
			(remote->sequence == 0 || (remote->flags & FLAG_IN_MEMORY)))
			return false;
	}
	return copy_is_on_disk(dq->copy);
}

/* Returns the last batch that all in-sync copies of a record have stored. */
static uint64_t stored_by_all(struct durable_queue *dq, const struct rp_durable_record *r)
{
	uint64_t sequence = UINT64_MAX;

	for (unsigned i = 0; i < r->count; i++) {
		const struct remote_copy *remote = remote_find(dq->leader, r->copy_set[i].node);

		if (r->copy_set[i].node != self_of(dq))
			sequence = RP_MIN(sequence,
				remote && remote->incarnation == r->copy_set[i].incarnation
					? remote->sequence
					: 0);
	}
	return sequence;
}

static uint64_t own_sequence(const struct durable_queue *dq)
{
	return dq->copy->stored.session == dq->leader->claim ? dq->copy->stored.sequence : 0;
}

static void commit(struct durable_queue *dq)
{
	struct leader *l = dq->leader;
	uint64_t sequence = RP_MIN(own_sequence(dq), stored_by_all(dq, &dq->record));

	if (dq->record.count < dq->record.storage.min_copies)
		return;
	if (l->is_proposing)
		sequence = RP_MIN(sequence, stored_by_all(dq, &l->proposal));
	/* A follower that is about to join could never catch up unless commits wait for the
	 * follower. */
	foreach_remote (remote, l) {
		if (remote->sequence > 0 && !is_slow(dq, remote) && !is_shunned(dq, remote) &&
			now_of(dq) >= remote->join_after_ns)
			sequence = RP_MIN(sequence, remote->sequence);
	}
	l->committed = RP_MAX(l->committed, sequence);
	if (l->committed > 0)
		dq->copy->recovered = false;
}

static void add_to_set(struct rp_durable_record *r, uint64_t node, uint64_t incarnation)
{
	if (r->count < r->storage.copies && !record_has(r, node, 0))
		r->copy_set[r->count++] = (struct rp_durable_copy_id){node, incarnation};
}

/* Adds the copies of the present set that may stay: only the one on `node`, or all but that one. */
static void keep_copies(
	struct durable_queue *dq, struct rp_durable_record *next, uint64_t node, bool only)
{
	const struct rp_durable_record *old = &dq->record;

	for (unsigned i = 0; i < old->count; i++) {
		struct remote_copy *remote = remote_find(dq->leader, old->copy_set[i].node);

		if (!remote || (remote->node == node) != only || is_shunned(dq, remote))
			continue;
		/* A copy is not too slow while the dispatcher's own disk is no faster. */
		if (is_sound(dq, remote) ||
			(remote->sequence >= own_sequence(dq) &&
				is_required(dq, remote->node, remote->incarnation)))
			add_to_set(next, remote->node, old->copy_set[i].incarnation);
		else if (reaches(dq, remote->node) &&
			 record_has(old, remote->node, remote->incarnation))
			remote->join_after_ns = now_of(dq) + REJOIN_NS;
	}
}

/* Proposes the sound copies of the set and the copies that have caught up, if there are enough. */
static void change_set(struct durable_queue *dq, struct rp_queue_storage wanted)
{
	const struct rp_durable_record *old = &dq->record;
	struct leader *l = dq->leader;
	struct rp_durable_record next = *old;
	bool same, waiting = false;

	if (l->is_proposing) {
		if (has_come(dq, dq->propose_ns))
			record_propose(dq, &l->proposal);
		return;
	}
	if (own_sequence(dq) == 0)
		return;
	next.move = move_of(dq);
	/* A single copy moves by way of a second one, whose node then drops the first. */
	next.storage.copies =
		RP_MAX(wanted.copies, (uint8_t)(next.move.from == self_of(dq) ? 2 : 1));
	next.storage.min_copies = wanted.min_copies;
	next.count = 0;
	add_to_set(&next, self_of(dq), l->incarnation);
	keep_copies(dq, &next, next.move.from, false);
	for (unsigned pass = 0; pass < 2; pass++) {
		foreach_remote (remote, l) {
			if (is_shunned(dq, remote) || (pass == 0 && remote->node == next.move.from))
				continue;
			if (!has_caught_up(dq, remote))
				waiting |= !is_slow(dq, remote);
			else if (pass == 0 ? has_come(dq, remote->join_after_ns)
					   : next.count < wanted.min_copies)
				add_to_set(&next, remote->node, remote->incarnation);
		}
		/* The source of a move keeps its place until the target has taken that place. */
		keep_copies(dq, &next, next.move.from, true);
	}
	next.storage.copies = RP_MAX(wanted.copies, next.count);
	if (next.move.from != self_of(dq) && record_has(&next, next.move.to, 0))
		next.move = (struct rp_durable_move){0};
	if (wanted.durability == RP_QUEUE_DISK && is_set_on_disk(dq, &next))
		next.storage.durability = RP_QUEUE_DISK;
	same = next.count == old->count && next.move.to == old->move.to &&
	       memcmp(&next.storage, &old->storage, sizeof(wanted)) == 0;
	for (unsigned i = 0; i < next.count; i++)
		same &= record_has(old, next.copy_set[i].node, next.copy_set[i].incarnation);
	/* A new queue waits for all followers, which saves a proposal. */
	if (same || next.count < wanted.min_copies ||
		((old->count == 0 || rp_durable_record_is_memory(old)) && waiting &&
			next.count < wanted.copies))
		return;
	if (next.storage.durability != old->storage.durability)
		QUEUE_LOG(dq, RP_LOG_INFO, "all messages are on disk in %u copies", next.count);
	else if (old->count > 0)
		QUEUE_LOG(dq,
			next.count < old->count && next.count < wanted.copies ? RP_LOG_WARNING
									      : RP_LOG_INFO,
			"changing the set of copies; %u of %u copies are in sync", next.count,
			wanted.copies);
	dq->d->stats.set_changes++;
	place_keep_former(dq, &next);
	l->proposal = next;
	l->is_proposing = true;
	l->proposed_ns = now_of(dq);
	record_propose(dq, &l->proposal);
}

/* Decides whether the copies take new messages, and since when commits have been impossible. */
static void assess(struct durable_queue *dq, struct rp_queue_storage wanted)
{
	struct leader *l = dq->leader;
	bool blocked = dq->record.count < dq->record.storage.min_copies;
	unsigned reachable = 0;

	for (uint32_t i = 0; i < dq->d->settings.node_count; i++)
		reachable += dq->record.count < wanted.min_copies &&
			     reaches(dq, dq->d->settings.nodes[i]);
	l->refusal = RP_MAX(reachable, (unsigned)dq->record.count) < wanted.min_copies
			     ? RP_Q_FEW_COPIES
			     : RP_Q_OK;
	foreach_remote (remote, l) {
		if (!is_required(dq, remote->node, 0))
			continue;
		blocked |= !is_required(dq, remote->node, remote->incarnation) ||
			   (is_slow(dq, remote) &&
				   (remote->sequence == 0 || remote->sequence < own_sequence(dq)));
		if (remote->refusal != RP_Q_OK)
			l->refusal = remote->refusal;
		else if (remote->sent_bytes - remote->stored_bytes > LAG_BYTES_MAX)
			l->refusal = RP_Q_QUEUE_BUFFERS;
	}
	l->blocked_ns = blocked ? RP_MIN(l->blocked_ns, now_of(dq)) : RP_NEVER;
}

static bool is_stalled(const struct durable_queue *dq)
{
	return dq->leader->blocked_ns != RP_NEVER &&
	       has_come(dq, dq->leader->blocked_ns + dead_after_of(dq));
}

/* ---- The leader's life ---- */

void leader_start(struct durable_queue *dq)
{
	struct leader *l = memory_alloc(&dq->d->qs->memory, sizeof(*l));
	struct copy *copy = dq->copy;

	/* The delivery state fits only the very copy that the previous dispatcher had. */
	if (dq->handover_frame.position.epoch != copy->position.epoch ||
		dq->handover_frame.position.sequence != copy->position.sequence)
		dq->handover_frame.uid = 0;
	*l = (struct leader){.epoch = dq->record.epoch,
		.claim = dq->claim,
		.incarnation = copy->incarnation,
		.wanted = record_wanted(dq),
		.blocked_ns = RP_NEVER,
		.used_ns = now_of(dq)};
	dq->leader = l;
	dq->claim = 0;
	dq->d->stats.takeovers++;
	if (copy->foreign) {
		copy->foreign = false;
		copy_describe(copy);
	}
	if (dq->q->ownership == OWNERSHIP_LOCAL)
		serve_memory_state(dq);
	if (dq->record.count > 0)
		QUEUE_LOG(dq, RP_LOG_INFO,
			"this node is the dispatcher at epoch %u, with %ju messages", l->epoch,
			(uintmax_t)copy->logs[SPACE_MESSAGES]->live);
	for (unsigned i = 0; i < dq->record.count; i++)
		remote_add(dq, dq->record.copy_set[i].node);
}

void leader_free(struct durable_queue *dq)
{
	struct leader *l = dq->leader;

	foreach_remote (remote, l) {
		remote->state = REMOTE_CLOSED;
		remote_close(dq, remote, 0);
	}
	for (unsigned i = 0; i < PENDING_COUNT; i++)
		changes_free(&dq->d->io_memory, &l->pending[i]);
	memory_free(&dq->d->qs->memory, l, sizeof(*l));
	dq->leader = NULL;
	vector_free(&dq->d->io_memory, &dq->handover);
	dq->handover_frame.uid = 0;
}

static void close_all(struct durable_queue *dq, struct frame_durable frame)
{
	const struct rp_queues *qs = dq->d->qs;

	for (uint32_t i = 0; i < qs->peer_count; i++) {
		if (reaches(dq, qs->peers[i].node))
			durable_send(dq, qs->peers[i].node, DURABLE_CLOSE, frame, 0);
	}
}

void leader_stop(struct durable_queue *dq, uint8_t flags)
{
	const struct frame_durable frame = {
		.uid = dq->copy->by_uid.key, .epoch = dq->leader->epoch, .flags = flags};

	/* The copy in memory has the pending changes already, and the disk must agree. */
	serve_take_changes(dq, &dq->d->items);
	if (changes_size(&dq->d->items) > 0)
		store_batch(dq);
	changes_clear(&dq->d->items);
	serve_stop(dq);
	close_all(dq, frame);
	leader_free(dq);
	dq->claim_after_ns = now_of(dq) + (flags & FLAG_SOON ? REJOIN_NS : 0);
	serve_follow_record(dq);
}

uint64_t leader_successor(const struct durable_queue *dq)
{
	uint64_t best = 0;
	unsigned best_rank = 0;

	foreach_remote (remote, dq->leader) {
		unsigned rank;

		if (remote->sequence == 0 || !is_sound(dq, remote) ||
			(remote->flags & FLAG_DRAINING))
			continue;
		rank = remote->node == dq->record.move.to		  ? 3
		       : is_fit(dq, remote->node) && !is_full(dq, remote) ? 2
									  : 1;
		best = rank > best_rank ? remote->node : best;
		best_rank = RP_MAX(best_rank, rank);
	}
	return best;
}

/* Returns true if the dispatcher should pass the queue on, although this node could keep it. */
static bool yields(const struct durable_queue *dq)
{
	const struct rp_durable_move move = move_of(dq);
	uint64_t successor;

	if (!dq->d->settings.has_leader ||
		(move.from != self_of(dq) && !place_is_impaired(dq, self_of(dq))) ||
		!(successor = leader_successor(dq)))
		return false;
	if (move.from == self_of(dq))
		return successor == move.to;
	return is_fit(dq, successor) && !is_full(dq, remote_find(dq->leader, successor));
}

static bool is_settled(const struct leader *l)
{
	for (unsigned i = 0; i < PENDING_COUNT; i++) {
		if (changes_size(&l->pending[i]) > 0)
			return false;
	}
	return l->committed == l->sequence && l->held.length == 0 && !l->is_proposing;
}

/* Passes the queue and its delivery state on, if the node drains, cannot read or yields. */
static void hand_over(struct durable_queue *dq)
{
	struct leader *l = dq->leader;
	bool leaves = dq->d->qs->mode != RP_QUEUES_SERVING ||
		      has_come(dq, copy_unreadable_at(dq->copy)) || yields(dq);
	uint64_t successor = leaves || l->service == SERVICE_FROZEN ? leader_successor(dq) : 0;

	if (l->service == SERVICE_SERVING) {
		if (successor && l->state->phase == PHASE_SERVING)
			l->quiesce_ns = now_of(dq) + QUIESCE_NS;
		state_set_phase(l->state, successor ? PHASE_QUIESCING : PHASE_SERVING);
		/* The delivery state has no place for the messages of a closed consumer. */
		if (successor && !state_has_leavers(l->state) &&
			((l->state->call_count == 0 && !l->state->clearing) ||
				has_come(dq, l->quiesce_ns))) {
			serve_freeze(dq);
			/* A redirected command would return in a session that the successor lacks.
			 */
			close_all(dq, (struct frame_durable){.session = SESSION_FROZEN});
		}
	} else if (l->service == SERVICE_FROZEN && is_settled(l)) {
		if (!successor || serve_hand_over(dq, successor))
			leader_stop(dq, successor ? FLAG_SOON : 0);
	}
}

/* An empty queue ends after an idle period, or when a new queue would have less durability. */
static bool should_end(struct durable_queue *dq, struct rp_queue_storage wanted)
{
	const struct leader *l = dq->leader;
	const struct state *s = l->state;

	if (l->service != SERVICE_SERVING || dq->copy->logs[SPACE_MESSAGES]->live > 0 ||
		!is_settled(l) || !rp_list_empty(&s->replies.all) || s->clearing)
		return false;
	/* Without Raft, the queue would stop instead of ending. */
	if (!dq->d->settings.has_leader)
		return false;
	/* A node that is leaving could not keep the window. */
	if (s->dedup.oldest && dq->d->qs->mode != RP_QUEUES_SERVING)
		return false;
	return wanted.durability < dq->record.storage.durability ||
	       (!s->dedup.oldest && rp_list_empty(&s->consumers.all) &&
		       has_come(dq, l->used_ns + dq->d->qs->config.limits.idle_ns));
}

/*
 * Ends an empty queue. If the queue has a deduplication window, this node keeps the window and
 * reserves the next queue for itself, so that no put reaches a dispatcher without the window.
 */
static void end_queue(struct durable_queue *dq)
{
	struct rp_queues *qs = dq->d->qs;
	struct rp_durable_record next = {.dispatcher = self_of(dq),
		.epoch = epoch_after(qs, RP_MAX(dq->record.epoch, dq->q->roles->ignored.epoch)),
		.storage = dq->leader->wanted};

	if (next.epoch)
		dedup_move(&dq->downgrade.window, &dq->leader->state->dedup);
	dq->downgrade.epoch = next.epoch;
	dq->downgrade.is_to_memory = next.storage.durability == RP_QUEUE_MEMORY;
	leader_stop(dq, FLAG_SOON);
	if (is_downgrading(dq) && !dq->downgrade.is_to_memory) {
		next.uid = random_id(dq->d);
		next.claim = dq->claim = random_id(dq->d);
		record_propose(dq, &next);
		return;
	}
	/* The other nodes follow this claim as soon as the record is gone. */
	if (is_downgrading(dq))
		ownership_announce(qs, dq->q, (struct frame_owner){self_of(dq), next.epoch});
	record_propose(dq, NULL);
}

/* A follower takes over if a stuck disk stops all commits, or if the state cannot be loaded. */
static bool should_resign(struct durable_queue *dq)
{
	const struct leader *l = dq->leader;

	return l->held.length - l->held_first + l->held_shared_bytes > HELD_BYTES_MAX ||
	       (own_sequence(dq) < l->sequence && leader_successor(dq) &&
		       has_come(dq, disk_stuck_at(dq->d))) ||
	       (l->service == SERVICE_LOADING && leader_successor(dq) &&
		       has_come(dq, copy_unreadable_at(dq->copy)));
}

/* Returns true if the queue cannot go on without a change of the record, which this node cannot
 * make. */
static bool needs_takeover(const struct durable_queue *dq)
{
	const struct leader *l = dq->leader;

	if (!l->is_proposing)
		return !dq->d->settings.has_leader && is_stalled(dq);
	if (!has_come(dq, l->proposed_ns + dead_after_of(dq)))
		return false;
	return is_stalled(dq) || l->service == SERVICE_FROZEN || l->refusal != RP_Q_OK ||
	       serve_is_converting(dq);
}

/*
 * Asks the followers to take over, since one of them may reach the Raft leader. The dispatcher goes
 * on meanwhile, so the request changes nothing while Raft has no majority.
 */
static void ask_for_takeover(struct durable_queue *dq)
{
	struct leader *l = dq->leader;

	if (!has_come(dq, l->ask_after_ns))
		return;
	l->ask_after_ns = now_of(dq) + TAKEOVER_ASK_NS;
	queue_wake_by(dq->d->qs, dq->q, l->ask_after_ns);
	foreach_remote (remote, l) {
		const struct frame_durable frame = {.session = remote->session, .flags = FLAG_SOON};

		if (remote->sequence > 0 && !is_slow(dq, remote))
			durable_send(dq, remote->node, DURABLE_HANDOVER, frame, 0);
	}
}

void leader_step(struct durable_queue *dq)
{
	struct leader *l = dq->leader;
	struct rp_queue_storage wanted;

	l->wanted = record_wanted(dq);
	wanted = storage_wanted(dq);
	if (!serve_is_converting(dq))
		dq->stall_ns = RP_NEVER;
	/* A reload does not reach a state that the engine does not have. */
	if (l->state && l->service != SERVICE_SERVING)
		l->state->policy = queue_policy(dq->d->qs, dq->q);
	leader_flush(dq);
	l->shuns_impaired = count_healthy(dq) >= wanted.min_copies;
	choose_followers(dq, wanted);
	open_sessions(dq);
	change_set(dq, wanted);
	commit(dq);
	assess(dq, wanted);
	if (wanted.durability == RP_QUEUE_DISK || dq->record.storage.durability == RP_QUEUE_DISK)
		move_to_disk(dq);
	serve_release(dq);
	/* A refill reads the engine's log, so no change may be pending. */
	foreach_remote (remote, l) {
		if (remote->state == REMOTE_FILLING && dq->copy->incarnation == l->incarnation)
			fill(dq, remote);
	}
	serve_load(dq);
	if (needs_takeover(dq))
		ask_for_takeover(dq);
	if (dq->copy->incarnation != l->incarnation || should_resign(dq)) {
		leader_stop(dq, 0);
	} else if (is_stalled(dq)) {
		if (l->service == SERVICE_SERVING)
			QUEUE_LOG(dq, RP_LOG_ERROR,
				"stopped, because a copy does not respond and cannot be "
				"replaced; start the missing nodes, or lower min_copies");
		if (l->service != SERVICE_WAITING)
			serve_stop(dq);
	} else if (l->service == SERVICE_STOPPED) {
		/* Sessions and consumers are gone, which the other nodes learn from a new epoch. */
		leader_stop(dq, 0);
	} else if (should_end(dq, wanted)) {
		end_queue(dq);
	} else {
		hand_over(dq);
	}
}

/* Returns the size of the messages that a copy has yet to receive, or to write to disk. */
static uint64_t lacking_bytes(const struct durable_queue *dq, const struct remote_copy *remote)
{
	uint64_t bytes = dq->copy->logs[SPACE_MESSAGES]->bytes;

	if ((remote->state == REMOTE_FILLED ||
		    record_has(&dq->record, remote->node, remote->incarnation)) &&
		!(dq->copy->on_disk && (remote->flags & FLAG_IN_MEMORY)))
		return 0;
	return bytes - RP_MIN(bytes, remote->safe_bytes);
}

void leader_describe(const struct durable_queue *dq, struct rp_durable_info *info)
{
	const struct leader *l = dq->leader;
	unsigned in_sync = 1;

	info->copies[0] = (struct rp_durable_copy_info){self_of(dq), "dispatcher",
		dq->copy->unmoved_bytes +
			(own_sequence(dq) ? l->sent_bytes - dq->copy->stored.bytes : 0),
		0};
	info->copy_count = 1;
	for (const struct remote_copy *remote = l->remotes; remote < l->remotes + l->remote_count;
		remote++) {
		bool sound = is_sound(dq, remote) && remote->sequence > 0;

		in_sync += sound;
		info->copies[info->copy_count++] = (struct rp_durable_copy_info){remote->node,
			!reaches(dq, remote->node)   ? "unreachable"
			: remote->refusal != RP_Q_OK ? "full"
			: sound			     ? "in sync"
			: is_impaired(dq, remote) && place_has(dq->d, remote->node, RP_PLACE_FULL)
				? "full"
			: is_slow(dq, remote) || is_shunned(dq, remote) ? "slow"
									: "syncing",
			RP_MAX(remote->sent_bytes - remote->stored_bytes,
				lacking_bytes(dq, remote)),
			is_awaited(remote) ? now_of(dq) - remote->progress_ns : 0};
	}
	info->state =
		is_stalled(dq) || (l->service == SERVICE_SERVING && l->refusal == RP_Q_FEW_COPIES)
			? RP_DURABLE_FEW_COPIES
		: l->service != SERVICE_SERVING	      ? RP_DURABLE_STARTING
		: serve_is_converting(dq)	      ? RP_DURABLE_CONVERTING
		: in_sync < dq->record.storage.copies ? RP_DURABLE_DEGRADED
						      : RP_DURABLE_OK;
}

void leader_report_copies(const struct state *s)
{
	const struct durable_queue *dq = s->queue->durable;
	struct leader *l = dq->leader;

	foreach_remote (remote, l) {
		bool is_reachable = reaches(dq, remote->node);
		bool is_silent = !is_reachable || is_awaited(remote);
		const struct rp_queue_copy copy = {
			.node = remote->node,
			.lag = l->sequence - RP_MIN(l->sequence, remote->sequence),
			.silent_ns = is_silent ? now_of(dq) - remote->progress_ns : 0,
			.is_reachable = is_reachable,
			.is_in_sync = is_sound(dq, remote) && remote->sequence > 0,
		};

		memcpy(vector_append(&s->qs->memory, &s->qs->found, sizeof(copy)), &copy,
			sizeof(copy));
	}
}

enum rp_copy_standing leader_standing(const struct durable_queue *dq, struct rp_durable_copy_id m)
{
	const struct remote_copy *remote = remote_find(dq->leader, m.node);

	if (remote && remote->incarnation && remote->incarnation != m.incarnation)
		return RP_COPY_INCOMPLETE;
	return remote && remote->sequence > 0 && !is_slow(dq, remote) ? RP_COPY_COMPLETE
								      : RP_COPY_UNCONFIRMED;
}
