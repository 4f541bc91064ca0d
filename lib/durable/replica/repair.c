/* SPDX-License-Identifier: Apache-2.0 */

/* Fetches items from the copies on other nodes. See repair.h. */

#include <errno.h>

#include <durable/replica/repair.h>

#define REPLY_BYTES (256u << 10)
#define RETRY_NS RP_NS_PER_S
#define BACKPRESSURE_NS (20 * RP_NS_PER_MS)
#define NO_SOURCE (-1)

/* A request of another node that waits for a read. */
struct request {
	uint64_t node, token;
	struct fetch_range range;
};

/* ---- Answering ---- */

/*
 * Sends the reply to a request: the range that is left to ask for, and the items in the scratch
 * list rp_durable.items, which is emptied. That list has either one large change or other changes.
 */
static void send_items(struct durable_queue *dq, const struct request *request)
{
	struct durable_frame frame = {DURABLE_ITEMS, .items = {request->token, request->range}};
	struct change_list *items = &dq->d->items;

	if (items->large_bytes > 0) {
		durable_send_large(dq, request->node, frame, (const void *)items->large.data);
	} else {
		disk_sign(&dq->d->store, &items->bytes, 0);
		frame.rest = vector_span(&items->bytes);
		durable_send(dq, request->node, frame);
	}
	changes_clear(items);
}

/* Returns true if a reply can take no more items from `id` on. A large message travels alone. */
static bool reply_is_complete(
	struct copy *copy, const struct change_list *reply, enum space space, uint64_t id)
{
	struct log_ref next;

	if (reply->large_bytes > 0 || reply->bytes.length >= REPLY_BYTES)
		return true;
	if (reply->bytes.length == 0)
		return false;
	return copy_seek(copy, space, id, &next) && log_buffer(&next);
}

/*
 * Reads the first items of a range into `reply`, and advances the range past them. Returns false if
 * the next item is still being read.
 */
static bool read_reply(struct copy *copy, struct fetch_range *range, struct change_list *reply)
{
	while (range->first_id < range->end_id &&
		!reply_is_complete(copy, reply, range->space, range->first_id)) {
		uint64_t id = range->first_id;
		int rc = copy_read(copy, range->space, &id, range->end_id, reply);

		if (rc == -EAGAIN)
			return false;
		/* The items that are damaged on this node too are left out. */
		if (rc == -EIO) {
			struct log_ref damaged;

			copy_seek(copy, range->space, id, &damaged);
			id = segment_end_id(damaged.segment);
		}
		range->first_id = id;
	}
	return true;
}

/* Sends the first items of a request, and the id at which to continue. Returns false to wait. */
static bool answer(struct durable_queue *dq, struct request *request)
{
	struct change_list *reply = &dq->d->items;

	if (has_copy_of_record(dq)) {
		bool is_read = read_reply(dq->copy, &request->range, reply);

		/* A reply with some items leaves at once. Only an empty one waits for the read. */
		if (!is_read && reply->bytes.length == 0)
			return false;
	} else {
		/* This node has none of the items. */
		request->range.first_id = request->range.end_id;
	}
	send_items(dq, request);
	return true;
}

/* Answers the waiting requests, and keeps those whose items are still being read. */
static void answer_all(struct durable_queue *dq)
{
	struct request *requests = (struct request *)dq->requests.data;
	size_t kept = 0;

	for (size_t i = 0; i < dq->requests.length / sizeof(*requests); i++) {
		if (answer(dq, &requests[i]))
			continue;
		requests[kept] = requests[i];
		kept++;
	}
	dq->requests.length = kept * sizeof(*requests);
	if (kept == 0)
		vector_free(transit_memory_of(dq), &dq->requests);
}

/*
 * Keeps a request for the next step. A node has one open request, which replaces the earlier one.
 */
static void on_fetch(struct durable_queue *dq, struct request request)
{
	struct request *requests = (struct request *)dq->requests.data;

	for (size_t i = 0; i < dq->requests.length / sizeof(*requests); i++) {
		if (requests[i].node == request.node) {
			requests[i] = request;
			return;
		}
	}
	vector_add_span(transit_memory_of(dq), &dq->requests, BYTES_OF(request));
}

/* ---- Asking ---- */

/* Returns true if this node's copy was in the copy set, has lost data, and can take more items. */
static bool may_salvage(const struct durable_queue *dq)
{
	enum rp_qstatus refusal;

	if (!has_copy_of_record(dq) || dq->copy->incarnation == 0)
		return false;
	/* A dispatcher refills the copy in the ordinary way. */
	if (dq->leader || is_following(dq))
		return false;
	if (!record_has_node(&dq->record, self_of(dq)) || record_has_own_copy(dq))
		return false;
	/* The items may be the last ones of confirmed messages, so a quota is no limit. */
	refusal = account_refusal(
		store_of(dq), dq->q, dq->copy->on_disk, (struct copy_size){0}, MEMORY_PROGRESS);
	return refusal == RP_Q_OK || rp_qstatus_is_quota(refusal);
}

/* Returns the index of the next node of the copy set from which to salvage, or NO_SOURCE. */
static int salvage_source(const struct durable_queue *dq)
{
	const struct rp_durable_record *record = &dq->record;
	unsigned done_mask = 0;

	if (!may_salvage(dq))
		return NO_SOURCE;
	if (dq->copy->repair.salvaged_version == record->version)
		done_mask = dq->copy->repair.salvaged;
	for (int i = 0; i < record->count; i++) {
		bool is_done = done_mask & (1u << i);

		if (!is_done && reaches_peer(dq, record->copy_set[i].node))
			return i;
	}
	return NO_SOURCE;
}

bool repair_is_salvaging(const struct durable_queue *dq)
{
	return salvage_source(dq) != NO_SOURCE;
}

/* Sets a range to the first run of ids, from its `first_id` on, that the copy lacks. */
static void find_gap(struct copy *copy, struct fetch_range *range)
{
	struct log_ref ref;

	while (log_find(copy->logs[range->space], range->first_id, &ref)) {
		if (segment_is_dense(ref.segment))
			range->first_id = segment_end_id(ref.segment);
		else
			range->first_id++;
	}
	range->end_id = UINT64_MAX;
	if (copy_seek(copy, range->space, range->first_id, &ref))
		range->end_id = log_id(&ref);
}

/* Moves a range to the next damaged segment. The range is empty at the end. */
static void find_damage(struct copy *copy, struct fetch_range *range)
{
	struct log_ref ref;

	range->end_id = 0;
	if (copy_seek_damaged(copy, range->space, range->first_id, &ref)) {
		range->first_id = RP_MAX(range->first_id, ref.segment->first_id);
		range->end_id = segment_end_id(ref.segment);
	}
}

/* Moves repair.range to the next ids to ask for. Returns false after the last ids of all spaces. */
static bool advance_range(struct copy *copy)
{
	struct fetch_range *range = &copy->repair.range;

	while (range->space < SPACE_COUNT) {
		if (copy->repair.salvage_version != 0)
			find_gap(copy, range);
		else
			find_damage(copy, range);
		if (range->first_id < range->end_id)
			return true;
		*range = (struct fetch_range){.space = range->space + 1};
	}
	return false;
}

/* Asks repair.node for repair.range. */
static void ask(struct durable_queue *dq)
{
	struct repair *repair = &dq->copy->repair;

	repair->token = random_id(dq->d->qs);
	repair->next_ns = now_of(dq) + dead_after_of(dq);
	wake_at(dq, repair->next_ns);
	durable_send(dq, repair->node,
		(struct durable_frame){DURABLE_FETCH, .fetch = {repair->token, repair->range}});
}

/*
 * Ends a round that has left damage, and schedules the next one. Returns true if the damaged items
 * cannot be repaired: this node dispatches, the round has missed nothing, and a scrub has found all
 * damage.
 */
static bool end_round(struct durable_queue *dq)
{
	struct repair *repair = &dq->copy->repair;
	bool was_complete = !repair->is_outdated && !dq->copy->is_scrub_urgent;

	repair->node_index = 0;
	repair->is_outdated = false;
	repair->next_ns = now_of(dq) + RETRY_NS;
	wake_at(dq, repair->next_ns);
	/* Only a dispatcher gives up, because its consumers wait for the items. */
	if (!dq->leader || !was_complete)
		return false;
	if (repair->is_scrubbed)
		return true;
	/* The operator should have to accept the loss only once, so all damage is found first. */
	repair->is_scrubbed = true;
	cache_scrub_now(dq->copy);
	return false;
}

/* Returns the next reachable node of the present round, or 0 after the last node. */
static uint64_t take_next_node(struct durable_queue *dq)
{
	const struct rp_durable_settings *settings = &dq->d->settings;
	struct repair *repair = &dq->copy->repair;

	while (repair->node_index < settings->node_count) {
		uint64_t node = settings->nodes[repair->node_index];

		repair->node_index++;
		if (node == self_of(dq))
			continue;
		if (reaches(dq, node))
			return node;
		/* An in-sync copy has the items, so a round without its node proves nothing. */
		if (record_has_node(&dq->record, node))
			repair->is_outdated = true;
	}
	return 0;
}

/* What choose_node() has found. */
enum choice {
	CHOICE_NODE,	 /* repair.node is the next node to ask. */
	CHOICE_NONE,	 /* No node is to be asked at present. */
	CHOICE_HOPELESS, /* No node has the damaged items. */
};

/* Chooses the next node for a salvage or, if none is due, for the repair of damaged items. */
static enum choice choose_node(struct durable_queue *dq)
{
	struct repair *repair = &dq->copy->repair;
	int source = dq->election.refusal == RP_Q_OFFLINE ? salvage_source(dq) : NO_SOURCE;

	repair->range = (struct fetch_range){0};
	if (source != NO_SOURCE) {
		repair->salvage_version = dq->record.version;
		repair->node = dq->record.copy_set[source].node;
		return CHOICE_NODE;
	}
	repair->salvage_version = 0;
	if (dq->copy->missing == 0) {
		repair->node_index = 0;
		repair->is_scrubbed = false;
		return CHOICE_NONE;
	}
	/* A pause separates two rounds. */
	if (!is_due(dq, repair->next_ns)) {
		wake_at(dq, repair->next_ns);
		return CHOICE_NONE;
	}
	repair->node = take_next_node(dq);
	if (repair->node != 0)
		return CHOICE_NODE;
	return end_round(dq) ? CHOICE_HOPELESS : CHOICE_NONE;
}

/*
 * Notes that repair.node has supplied all that the node has for a salvage under the present record.
 */
static void note_salvaged(struct durable_queue *dq)
{
	struct repair *repair = &dq->copy->repair;

	if (repair->salvage_version != dq->record.version)
		return;
	/* The bits refer to the places in one version of the copy set. */
	if (repair->salvaged_version != repair->salvage_version)
		repair->salvaged = 0;
	repair->salvaged_version = repair->salvage_version;
	for (unsigned i = 0; i < dq->record.count; i++) {
		if (dq->record.copy_set[i].node == repair->node)
			repair->salvaged |= 1u << i;
	}
}

/* Returns true if the node has no space for repaired items at present. */
static bool must_pause(const struct durable_queue *dq)
{
	/* The items stay in memory until a checkpoint has stored them. */
	if (window_is_full(dq->copy, WINDOW_UNSTORED, /* extra_percent= */ 0))
		return true;
	/* Only a dispatcher, whose consumers free space, may use the reserve of the disk. */
	return !dq->leader && disk_is_full(store_of(dq), 0);
}

/*
 * Sends the next request, to the present node or to a later one. Returns true if no node has the
 * damaged items, so that the dispatcher must call repair_give_up().
 */
static bool ask_next(struct durable_queue *dq)
{
	struct repair *repair = &dq->copy->repair;
	enum choice choice = CHOICE_NODE;

	if (repair->node == 0)
		choice = choose_node(dq);
	while (choice == CHOICE_NODE) {
		if (advance_range(dq->copy)) {
			ask(dq);
			return false;
		}
		/* The node has been asked for everything. */
		note_salvaged(dq);
		repair->node = 0;
		choice = choose_node(dq);
	}
	return choice == CHOICE_HOPELESS;
}

bool repair_step(struct durable_queue *dq)
{
	struct repair *repair;

	if (!dq->d->ready)
		return false;
	if (dq->requests.length > 0)
		answer_all(dq);
	if (!has_copy_of_record(dq))
		return false;

	repair = &dq->copy->repair;
	/* A request is open. */
	if (repair->token != 0) {
		if (reaches(dq, repair->node) && !is_due(dq, repair->next_ns)) {
			wake_at(dq, repair->next_ns);
			return false;
		}
		/* The open request has failed, so the round goes on without that node's items. */
		repair->is_outdated = true;
		repair->token = 0;
		repair->node = 0;
		repair->next_ns = 0;
	}
	if (dq->copy->missing > 0 && must_pause(dq)) {
		wake_at(dq, now_of(dq) + BACKPRESSURE_NS);
		return false;
	}
	return ask_next(dq);
}

void repair_give_up(struct durable_queue *dq)
{
	struct copy *copy = dq->copy;
	uint64_t messages_before = copy_message_count(copy);

	if (rp_durable_record_is_memory(&dq->record)) {
		/*
		 * A memory queue never goes offline, so an incomplete copy would lose everything.
		 */
		COPY_LOG(copy, RP_LOG_ERROR,
			"%ju messages were damaged during the conversion of this memory queue, and are lost; the queue continues with its other messages; check the disk",
			(uintmax_t)copy->missing);
	} else {
		COPY_LOG(copy, RP_LOG_ERROR,
			"%ju damaged messages have no intact copy on any reachable node, so this node's copy is incomplete; unless another copy takes over, the queue is offline until `ringpostctl recover`",
			(uintmax_t)copy->missing);
		/*
		 * The new incarnation goes first, so that no crash leaves a complete copy without
		 * the items.
		 */
		copy_reincarnate(copy);
	}
	copy_remove_damaged(copy);
	copy->lost_messages = messages_before - copy_message_count(copy);
	store_of(dq)->stats.copies_damaged++;
	copy_wake(copy);
}

/* Returns true if untrusted bytes are valid changes that add items to one space of a copy. */
static bool are_items_of(const struct copy *copy, enum space space, struct rp_span changes)
{
	for (; changes.length > 0; change_next(&changes)) {
		const struct change *change =
			change_check_shared(copy->store->qs->allocator.input, changes);

		if (!change || !copy_owns_change(copy, change))
			return false;
		if (change->type != CHANGE_ITEMS || change->space != space)
			return false;
	}
	return true;
}

static bool changes_fit_epoch(struct rp_span changes, uint32_t epoch)
{
	foreach_change (change, changes) {
		if (!items_fit_epoch(change, epoch))
			return false;
	}
	return true;
}

/*
 * Handles the answer to the open request. `rest` is what remains to ask for. Returns false
 * if malformed.
 */
static bool on_items(struct durable_queue *dq, struct fetch_range rest, struct rp_span changes)
{
	struct copy *copy = dq->copy;
	struct repair *repair = &copy->repair;
	bool is_salvage = repair->salvage_version == dq->record.version && repair_is_salvaging(dq);

	if (!are_items_of(copy, rest.space, changes))
		return false;
	/* An answer that makes no progress would cause the same request for ever. */
	if (rest.space != repair->range.space || rest.first_id <= repair->range.first_id)
		return false;
	/* The copy of another cluster can have later ids, which do not belong to this queue. */
	if (!changes_fit_epoch(changes, dq->record.epoch))
		changes.length = 0;

	/* A crash only repeats a repair, but a salvaged item must be as durable as any other. */
	if (is_salvage) {
		uint64_t live_before = copy->logs[rest.space]->live;

		copy_store(copy, changes);
		store_of(dq)->stats.messages_repaired += copy->logs[rest.space]->live - live_before;
		/* The new items may be lost ones, or ones that were acked. */
		if (copy->logs[rest.space]->live > live_before)
			copy->lost_messages = 0;
	} else {
		foreach_change (change, changes) {
			copy_add_items(copy, change, /* only_damaged= */ true);
		}
	}
	/* The request is closed, and the next step asks for the rest at once. */
	repair->range.first_id = rest.first_id;
	repair->token = 0;
	repair->next_ns = 0;
	/* The request was part of a salvage that has become pointless since. */
	if (repair->salvage_version != 0 && !is_salvage)
		repair->node = 0;
	return true;
}

/* Returns true if a frame from `node` answers the open request. */
static bool is_expected(
	const struct durable_queue *dq, uint64_t node, const struct durable_frame *frame)
{
	if (!dq->copy || dq->copy->repair.token == 0)
		return false;
	return frame->items.token == dq->copy->repair.token && node == dq->copy->repair.node;
}

bool repair_on_frame(struct durable_queue *dq, uint64_t node, const struct durable_frame *frame)
{
	/* The frame is about an earlier or a later queue with the same name. */
	if (frame->uid != dq->record.uid)
		return true;
	if (frame->type == DURABLE_FETCH) {
		on_fetch(dq, (struct request){node, frame->fetch.token, frame->fetch.range});
		return true;
	}
	if (!is_expected(dq, node, frame))
		return true;
	return on_items(dq, frame->items.left, frame->rest);
}
