/* SPDX-License-Identifier: Apache-2.0 */

/* Compares a follower's copy with the leader's, and sends what is missing. See refill.h. */

#include <base/util/node_name.h>
#include <durable/replica/commit.h>
#include <durable/replica/refill.h>
#include <durable/replica/remote.h>

/* Filling pauses while this much is unconfirmed. */
#define FILL_WINDOW_BYTES (2u << 20)
/* One step of a refill encodes about this much. */
#define FILL_STEP_BYTES (256u << 10)
/* The limit on refills allows a burst of this duration. A waiting refill checks as often. */
#define REFILL_BURST_NS (100 * RP_NS_PER_MS)

/* ---- Comparing ---- */

/* Consecutive ids that a copy has, with one mark. */
struct piece {
	uint64_t first_id, end_id;
	struct mark mark;
};

/*
 * Drops the ranges below `id` from an ascending array of struct mark_range, and returns the part of
 * the next range from `id` on. After the last range, the result begins at UINT64_MAX.
 */
static struct piece skip_to(struct rp_span *ranges, uint64_t id)
{
	while (ranges->length > 0) {
		const struct mark_range *range = (const void *)ranges->data;
		uint64_t end_id = range->first_id + range->count;

		if (end_id > id)
			return (struct piece){
				RP_MAX(range->first_id, id), end_id, {range->word, {range->wait}}};
		span_take(ranges, sizeof(*range));
	}
	return (struct piece){UINT64_MAX, UINT64_MAX};
}

static struct id_range range_between(uint64_t first_id, uint64_t end_id)
{
	return (struct id_range){first_id, (uint32_t)(end_id - first_id)};
}

/* Appends a change with `ranges` to rp_durable.changes if there are any, and frees the ranges. */
static void append_ranges(
	struct durable_queue *dq, enum change_type type, enum space space, struct vector *ranges)
{
	if (ranges->length > 0)
		change_append_body(io_memory_of(dq), &dq->d->changes,
			copy_header(dq->copy, type, space), vector_span(ranges));
	vector_free(io_memory_of(dq), ranges);
}

/*
 * Has items removed that only the follower has: by way of `surplus` at once, or at the end.
 *
 * A surplus item may be a task whose outcome the follower has yet to get, or the reverse. An
 * in-sync copy may take over at any moment, and must then have one of the two. That copy therefore
 * loses nothing before it has every missing item. Any other copy may need the space first.
 */
static void remove_surplus(struct durable_queue *dq, struct remote_copy *remote, enum space space,
	struct id_range range, struct vector *surplus)
{
	if (remote_is_required(dq, remote))
		changes_add_range(transit_memory_of(dq), &remote->removals,
			copy_header(dq->copy, CHANGE_SETTLE, space), range);
	else
		ranges_add(io_memory_of(dq), surplus, range);
	remote->removed[space] += range.count;
	store_of(dq)->stats.items_removed += range.count;
}

/*
 * Walks the next ids of both copies in one space. `theirs` has the follower's ranges up to
 * `end_id`. Appends the follower's removals and marks to rp_durable.changes, and notes what the
 * follower lacks.
 */
static void compare(struct durable_queue *dq, struct remote_copy *remote, enum space space,
	struct rp_span theirs, uint64_t end_id)
{
	struct memory *memory = io_memory_of(dq);
	struct vector own_list = {0}, surplus = {0}, marks = {0};
	uint64_t id = remote->compared.id[space];
	uint64_t own_end_id = copy_list(dq->copy, space, id, &own_list);
	struct rp_span ours = vector_span(&own_list);

	/* The comparison goes only as far as both lists do. */
	end_id = RP_MIN(end_id, own_end_id);
	while (id < end_id) {
		const struct piece own = skip_to(&ours, id);
		const struct piece other = skip_to(&theirs, id);
		uint64_t first_id = RP_MIN(own.first_id, other.first_id);

		if (first_id >= end_id)
			break;
		if (other.first_id < own.first_id) {
			/*
			 * Only the follower has these items: they were acked, or never committed.
			 */
			id = RP_MIN(RP_MIN(other.end_id, own.first_id), end_id);
			remove_surplus(dq, remote, space, range_between(first_id, id), &surplus);
		} else if (own.first_id < other.first_id) {
			/* Only the dispatcher has these items. */
			id = RP_MIN(RP_MIN(own.end_id, other.first_id), end_id);
			ranges_add(transit_memory_of(dq), &remote->missing[space],
				range_between(first_id, id));
		} else {
			/* Both have these items, which can differ only in their marks. */
			id = RP_MIN(RP_MIN(own.end_id, other.end_id), end_id);
			if (own.mark.word != other.mark.word ||
				own.mark.wait.bits != other.mark.wait.bits)
				mark_ranges_add(memory, &marks,
					mark_range_of(
						first_id, (uint32_t)(id - first_id), own.mark));
		}
	}
	vector_free(memory, &own_list);
	append_ranges(dq, CHANGE_SETTLE, space, &surplus);
	append_ranges(dq, CHANGE_DELIVERY, space, &marks);
	remote->compared.id[space] = end_id;
}

static bool is_compared(const struct remote_copy *remote)
{
	return remote->compared.id[SPACE_COUNT - 1] == LIST_DONE;
}

/* Returns true if valid ranges ascend and do not overlap. */
static bool ranges_ascend(struct rp_span ranges)
{
	uint64_t end_id = 0;

	foreach_element (struct mark_range, range, ranges) {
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
		if (end->id[space] != LIST_DONE)
			return end->id[space] > from->id[space];
	}
	return true;
}

/*
 * Finds the follower's ranges of ids for each space in the untrusted body of DURABLE_CONTENTS,
 * which has one CHANGE_DELIVERY for each space. Returns false if the body is malformed.
 */
static bool read_lists(struct rp_span changes, struct rp_span lists[SPACE_COUNT])
{
	for (unsigned space = 0; space < SPACE_COUNT; space++) {
		const struct change *change = change_check(changes);

		if (!change)
			return false;
		if (change->type != CHANGE_DELIVERY || change->space != space)
			return false;
		lists[space] = change_body(change);
		if (!ranges_ascend(lists[space]))
			return false;
		change_next(&changes);
	}
	return true;
}

static void log_removed_items(const struct durable_queue *dq, const struct remote_copy *remote)
{
	if (remote->removed[SPACE_MESSAGES] + remote->removed[SPACE_KEYS] == 0)
		return;
	QUEUE_LOG(dq, RP_LOG_INFO,
		"removed %ju messages and %ju deduplication keys from the returning copy on node %s, because the dispatcher's copy does not have them",
		(uintmax_t)remote->removed[SPACE_MESSAGES], (uintmax_t)remote->removed[SPACE_KEYS],
		RP_NODE_TEXT(remote->node));
}

bool refill_on_contents(
	struct durable_queue *dq, struct remote_copy *remote, const struct durable_frame *frame)
{
	const struct list_cursor *end = &frame->contents.end;
	struct vector *corrections = &dq->d->changes;
	struct rp_span lists[SPACE_COUNT];

	if (frame->contents.incarnation == 0)
		return false;
	if (!list_advances(&remote->compared, end))
		return false;
	if (!read_lists(frame->rest, lists))
		return false;

	/* The comparison reads the engine's log, which has the pending changes already. */
	commit_flush(dq);
	if (remote->state == REMOTE_OPENING)
		remote_set_state(remote, REMOTE_FILLING);
	remote->is_listing = false;
	remote->incarnation = frame->contents.incarnation;
	remote->progress_ns = now_of(dq);

	/* The follower gets these corrections now. refill_step() sends the missing items. */
	corrections->length = 0;
	for (unsigned space = 0; space < SPACE_COUNT; space++) {
		if (cursor_has_reached(&remote->compared, space))
			compare(dq, remote, space, lists[space], end->id[space]);
	}
	if (is_compared(remote))
		log_removed_items(dq, remote);
	disk_sign(&dq->d->store, corrections, 0);
	remote_send(dq, remote, &(struct change_list){.bytes = *corrections});
	return true;
}

/* ---- The limit on the node's refills ---- */

/* Returns true if a refill counts against the limit. Publishes or commits wait for the others. */
static bool is_limited(const struct durable_queue *dq, const struct remote_copy *remote)
{
	if (dq->d->settings.refill_bytes_per_s == 0)
		return false;
	return !remote_is_required(dq, remote) && remotes_are_enough(dq);
}

/*
 * Returns the time until which a refill has to wait for the limit. The clock that the shards share
 * runs ahead of the time by what the node has sent.
 */
static uint64_t throttled_until(const struct durable_queue *dq, const struct remote_copy *remote)
{
	uint64_t until_ns;

	if (!is_limited(dq, remote))
		return 0;
	until_ns = __atomic_load_n(store_of(dq)->config.refill_clock_ns, __ATOMIC_RELAXED);
	/* A session's first items may go early, so that a small refill passes a large one. */
	if (!remote->has_refilled)
		until_ns -= RP_MIN(until_ns, REFILL_BURST_NS);
	return RP_MIN(until_ns, now_of(dq) + REFILL_BURST_NS);
}

/* Counts the bytes of a refill, and advances the shared clock if the refill is limited. */
static void charge_refill(struct durable_queue *dq, struct remote_copy *remote, uint64_t bytes)
{
	uint64_t *clock_ns = store_of(dq)->config.refill_clock_ns;
	/* An idle node saves up the allowance for one burst, and no more. */
	uint64_t earliest_ns = now_of(dq) - RP_MIN(now_of(dq), REFILL_BURST_NS);
	uint64_t cost_ns, old_ns, new_ns;

	store_of(dq)->stats.refilled_bytes += bytes;
	if (!is_limited(dq, remote))
		return;
	if (bytes > 0)
		remote->has_refilled = true;
	cost_ns = bytes * RP_NS_PER_S / dq->d->settings.refill_bytes_per_s;
	old_ns = __atomic_load_n(clock_ns, __ATOMIC_RELAXED);
	do {
		new_ns = RP_MAX(old_ns, earliest_ns) + cost_ns;
	} while (!__atomic_compare_exchange_n(
		clock_ns, &old_ns, new_ns, false, __ATOMIC_RELAXED, __ATOMIC_RELAXED));
}

/* ---- Filling ---- */

static bool lacks_items(const struct remote_copy *remote)
{
	return remote->missing[SPACE_MESSAGES].length > 0 || remote->missing[SPACE_KEYS].length > 0;
}

/* Returns true if a step may add more to the changes `out` that it has read for a follower. */
static bool has_space(const struct remote_copy *remote, const struct change_list *out)
{
	if (changes_size(out) >= FILL_STEP_BYTES)
		return false;
	return remote_lag_bytes(remote) + changes_size(out) < FILL_WINDOW_BYTES;
}

/* Adds the waits of the items from `id` up to `end_id`, which CHANGE_ITEMS cannot carry. */
static void add_waits(struct durable_queue *dq, enum space space, uint64_t id, uint64_t end_id,
	struct change_list *out)
{
	struct vector ranges = {0};

	copy_list_waits(dq->copy, space, id, end_id, &ranges);
	/* A change of its own follows the items even if those are large. */
	if (ranges.length > 0) {
		uint8_t *body = changes_start(io_memory_of(dq), out,
			copy_header(dq->copy, CHANGE_DELIVERY, space), ranges.length);

		rp_span_write(body, vector_span(&ranges));
	}
	vector_free(io_memory_of(dq), &ranges);
}

/*
 * Adds the next items that a follower lacks to `out`, and advances the place in its missing ranges.
 * Returns false while those items are being read or repaired.
 */
static bool read_missing(
	struct durable_queue *dq, struct remote_copy *remote, struct change_list *out)
{
	/* Messages go first, so that a key never arrives without its message. */
	enum space space = remote->missing[SPACE_MESSAGES].length > 0 ? SPACE_MESSAGES : SPACE_KEYS;
	struct vector *missing = &remote->missing[space];
	const struct id_range *range = (const void *)(missing->data + remote->missing_done);
	uint64_t end_id = range->first_id + range->count;
	uint64_t first_id = RP_MAX(remote->fill_id, range->first_id);

	remote->fill_id = first_id;
	if (copy_read(dq->copy, space, &remote->fill_id, end_id, out) != 0)
		return false;
	add_waits(dq, space, first_id, remote->fill_id, out);
	if (remote->fill_id >= end_id)
		remote->missing_done += sizeof(*range);
	if (remote->missing_done == missing->length) {
		vector_free(transit_memory_of(dq), missing);
		remote->missing_done = 0;
		remote->fill_id = 0;
	}
	return true;
}

/*
 * Goes on after the last known gap: asks for the next list, or completes the copy with a position.
 */
static void finish_part(
	struct durable_queue *dq, struct remote_copy *remote, struct change_list *out)
{
	if (is_compared(remote)) {
		changes_add_list(io_memory_of(dq), out, &remote->removals);
		changes_free(transit_memory_of(dq), &remote->removals);
		commit_append_position(dq, &out->bytes);
		remote_set_state(remote, REMOTE_FILLED);
		return;
	}
	remote->is_listing = true;
	durable_send(dq, remote->node,
		(struct durable_frame){
			DURABLE_LIST, .session = remote->session, .list = {remote->compared}});
}

/*
 * Sends a follower as many of its missing items as one step and the window allow. After the last
 * known gap, asks for the next list of ids or completes the refill.
 */
static void fill(struct durable_queue *dq, struct remote_copy *remote)
{
	struct change_list *out = &dq->d->items;
	struct rp_queues *qs = dq->d->qs;
	bool awaits_read = false;

	work_allow(qs);
	while (!remote->is_listing && has_space(remote, out) && work_is_left(qs)) {
		if (!lacks_items(remote)) {
			finish_part(dq, remote, out);
			break;
		}
		awaits_read = !read_missing(dq, remote, out);
		if (awaits_read)
			break;
	}
	disk_sign(&dq->d->store, &out->bytes, 0);
	charge_refill(dq, remote, changes_size(out));
	remote_send(dq, remote, out);

	/*
	 * The end of a read or a frame of the follower wakes the queue, but these two cases do not.
	 */
	if (!awaits_read && !remote->is_listing) {
		bool is_collecting = changes_size(&remote->collected) > 0;
		bool has_used_step = changes_size(out) >= FILL_STEP_BYTES || !work_is_left(qs);

		if (is_collecting || has_used_step)
			wake_now(dq);
	}
	changes_clear(out);
}

/*
 * Keeps a follower from counting as slow during a pause of the refill, in which the follower has
 * nothing to confirm.
 */
static void excuse_pause(const struct durable_queue *dq, struct remote_copy *remote)
{
	if (remote_lag_bytes(remote) == 0)
		remote->progress_ns = now_of(dq);
}

void refill_step(struct durable_queue *dq, struct remote_copy *remote)
{
	/* The follower's next report wakes the queue. */
	if (lacks_items(remote) && remote_is_behind(remote)) {
		excuse_pause(dq, remote);
		return;
	}
	/* A refill for which no commit waits gives way to the limit and to other traffic. */
	if (lacks_items(remote) && !remote_is_required(dq, remote)) {
		uint64_t until_ns = throttled_until(dq, remote);
		bool must_pause = !is_due(dq, until_ns);

		wake_at(dq, until_ns);
		/* The windows of many queues would together exceed the memory of the stream. */
		if (!must_pause && queue_is_congested_large(dq->d->qs, dq->q, remote->node)) {
			queue_wait_for_space(dq->d->qs, dq->q);
			must_pause = true;
		}
		if (must_pause) {
			excuse_pause(dq, remote);
			return;
		}
	}
	fill(dq, remote);
}
