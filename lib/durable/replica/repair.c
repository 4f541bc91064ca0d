/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Fetches items from the copies on other nodes. Items never change, so any copy can supply them.
 *
 * A copy with damaged items still knows their ids, and stays in the copy set. The node asks the
 * other nodes in turn for those items. If a dispatcher finds no intact item anywhere, the
 * dispatcher drops the item and its copy gets a new incarnation, as a copy that has lost data does.
 *
 * An incomplete copy does not know which items it has lost. While the queue is offline, such a copy
 * *salvages*: the node asks the other nodes of the copy set for all ids that the copy lacks. An
 * operator who accepts the loss thus continues with every message that some copy still has.
 */

#include <errno.h>

#include <durable/durable_priv.h>

#define REPLY_BYTES (256u << 10)
#define RETRY_NS RP_NS_PER_S
#define BACKPRESSURE_NS (20 * RP_NS_PER_MS)

/* A request of another node that waits for a read. */
struct request {
	uint64_t node, token;
	struct fetch_range range;
};

/* ---- Answering ---- */

/* Sends rp_durable.items, which has either one large change or other changes. */
static void send_items(struct durable_queue *dq, const struct request *r)
{
	const struct frame_durable frame = {.session = r->token};
	struct change_list *items = &dq->d->items;
	uint8_t *out = items->large_bytes > 0
			       ? durable_send_large(dq, r->node, DURABLE_ITEMS, frame,
					 sizeof(r->range), (const void *)items->large.data)
			       : durable_send(dq, r->node, DURABLE_ITEMS, frame,
					 sizeof(r->range) + items->bytes.length);

	memcpy(out, &r->range, sizeof(r->range));
	changes_sign(&items->bytes, 0);
	rp_span_write(out + sizeof(r->range), vector_span(&items->bytes));
	changes_clear(items);
}

/* Sends the first items of a request, and the id at which to continue. Returns false to wait. */
static bool answer(struct durable_queue *dq, struct request *r)
{
	struct change_list *out = &dq->d->items;
	uint64_t id = r->range.first_id;
	int rc = 0;

	if (!dq->copy || dq->copy->by_uid.key != dq->record.uid)
		id = r->range.end_id;
	while (id < r->range.end_id && rc != -EAGAIN && out->bytes.length < REPLY_BYTES &&
		out->large_bytes == 0) {
		struct log_ref ref;

		if (out->bytes.length > 0 && copy_seek(dq->copy, r->range.space, id, &ref) &&
			log_buffer(&ref))
			break;
		rc = copy_read(dq->copy, r->range.space, &id, r->range.end_id, out);
		if (rc == -EIO && copy_seek(dq->copy, r->range.space, id, &ref))
			id = segment_end_id(ref.segment);
	}
	r->range.first_id = id;
	if (rc == -EAGAIN && out->bytes.length == 0)
		return false;
	send_items(dq, r);
	return true;
}

static void answer_all(struct durable_queue *dq)
{
	struct request *requests = (struct request *)dq->requests.data;
	size_t kept = 0;

	for (size_t i = 0; i < dq->requests.length / sizeof(*requests); i++) {
		if (!answer(dq, &requests[i]))
			requests[kept++] = requests[i];
	}
	dq->requests.length = kept * sizeof(*requests);
	if (kept == 0)
		vector_free(&dq->d->io_memory, &dq->requests);
}

/* A node has one open request, which replaces the earlier one. */
static void on_fetch(struct durable_queue *dq, struct request request)
{
	size_t at = 0;

	while (at < dq->requests.length &&
		((struct request *)(dq->requests.data + at))->node != request.node)
		at += sizeof(request);
	if (at == dq->requests.length)
		vector_append(&dq->d->io_memory, &dq->requests, sizeof(request));
	memcpy(dq->requests.data + at, &request, sizeof(request));
}

/* ---- Asking ---- */

/* Returns the index of the next node of the copy set from which to salvage, or -1. */
static int salvage_source(const struct durable_queue *dq)
{
	const struct rp_durable_record *r = &dq->record;
	const struct copy *copy = dq->copy;
	unsigned done;

	if (!copy || !copy->incarnation || copy->by_uid.key != r->uid || dq->leader ||
		dq->session || !record_has(r, self_of(dq), 0) || record_has_own_copy(dq) ||
		copy_refusal(dq->d, copy->on_disk, 0) != RP_Q_OK)
		return -1;
	done = copy->repair.salvaged_version == r->version ? copy->repair.salvaged : 0;
	for (int i = 0; i < r->count; i++) {
		if (!(done >> i & 1) && r->copy_set[i].node != self_of(dq) &&
			reaches(dq, r->copy_set[i].node))
			return i;
	}
	return -1;
}

bool repair_is_salvaging(const struct durable_queue *dq)
{
	return salvage_source(dq) >= 0;
}

/* Moves a range to the next ids that the copy lacks. */
static void find_gap(struct copy *copy, struct fetch_range *range)
{
	struct log_ref r;

	while (log_find(copy->logs[range->space], range->first_id, &r))
		range->first_id = segment_is_dense(r.segment) ? segment_end_id(r.segment)
							      : range->first_id + 1;
	range->end_id =
		copy_seek(copy, range->space, range->first_id, &r) ? log_id(&r) : UINT64_MAX;
}

/* Moves a range to the next damaged segment. The range is empty at the end. */
static void find_damage(struct copy *copy, struct fetch_range *range)
{
	struct log_ref r;

	range->end_id = 0;
	if (copy_seek_damaged(copy, range->space, range->first_id, &r)) {
		range->first_id = RP_MAX(range->first_id, r.segment->first_id);
		range->end_id = segment_end_id(r.segment);
	}
}

/* Asks `repair.node` for the next range. Returns false if the node has been asked for all. */
static bool ask(struct durable_queue *dq)
{
	struct repair *repair = &dq->copy->repair;
	struct fetch_range *range = &repair->range;

	for (; range->space < SPACE_COUNT;
		*range = (struct fetch_range){.space = range->space + 1}) {
		(repair->salvage_version ? find_gap : find_damage)(dq->copy, range);
		if (range->first_id >= range->end_id)
			continue;
		repair->token = random_id(dq->d);
		repair->next_ns = now_of(dq) + dead_after_of(dq);
		has_come(dq, repair->next_ns);
		memcpy(durable_send(dq, repair->node, DURABLE_FETCH,
			       (struct frame_durable){.session = repair->token}, sizeof(*range)),
			range, sizeof(*range));
		return true;
	}
	return false;
}

/* Called when every node has been asked. Returns true if the damaged items cannot be repaired. */
static bool end_round(struct durable_queue *dq)
{
	struct repair *repair = &dq->copy->repair;
	bool is_final = dq->leader && !repair->is_outdated && !dq->copy->is_scrub_urgent;

	repair->node_index = 0;
	repair->is_outdated = false;
	repair->next_ns = now_of(dq) + RETRY_NS;
	has_come(dq, repair->next_ns);
	if (!is_final || repair->is_scrubbed)
		return is_final;
	/* The operator should have to accept the loss only once. */
	repair->is_scrubbed = true;
	cache_scrub_now(dq->copy);
	return false;
}

/* Chooses the next node to ask, or leaves `repair.node` at 0. Returns as end_round() does. */
static bool choose_node(struct durable_queue *dq)
{
	const struct rp_durable_settings *settings = &dq->d->settings;
	struct repair *repair = &dq->copy->repair;
	int source = dq->refusal == RP_Q_OFFLINE ? salvage_source(dq) : -1;

	repair->range = (struct fetch_range){0};
	repair->salvage_version = source >= 0 ? dq->record.version : 0;
	if (source >= 0) {
		repair->node = dq->record.copy_set[source].node;
		return false;
	}
	if (dq->copy->missing == 0) {
		repair->node_index = repair->is_scrubbed = 0;
		return false;
	}
	if (!has_come(dq, repair->next_ns))
		return false;
	while (repair->node_index < settings->node_count) {
		uint64_t node = settings->nodes[repair->node_index++];

		if (node != self_of(dq) && reaches(dq, node)) {
			repair->node = node;
			return false;
		}
		repair->is_outdated |= node != self_of(dq) && record_has(&dq->record, node, 0);
	}
	return end_round(dq);
}

/* Notes that `repair.node` has supplied all that the node has. */
static void node_done(struct durable_queue *dq)
{
	struct repair *repair = &dq->copy->repair;

	if (repair->salvage_version != dq->record.version)
		return;
	if (repair->salvaged_version != repair->salvage_version)
		repair->salvaged = 0;
	repair->salvaged_version = repair->salvage_version;
	for (unsigned i = 0; i < dq->record.count; i++)
		repair->salvaged |= (dq->record.copy_set[i].node == repair->node) << i;
}

bool repair_step(struct durable_queue *dq)
{
	struct repair *repair = dq->copy ? &dq->copy->repair : NULL;

	if (dq->requests.length > 0 && dq->d->ready)
		answer_all(dq);
	if (!repair || !dq->d->ready || dq->copy->by_uid.key != dq->record.uid)
		return false;
	if (repair->token && reaches(dq, repair->node) && !has_come(dq, repair->next_ns))
		return false;
	if (repair->token) {
		repair->is_outdated = true;
		repair->token = repair->node = repair->next_ns = 0;
	}
	/* The items stay in memory until a checkpoint has stored them. Only a dispatcher, whose
	 * consumers free space, may use the reserve of the disk. */
	if (dq->copy->missing > 0 &&
		(checkpoint_is_behind(dq->d) || (!dq->leader && disk_is_full(dq->d, 0)))) {
		has_come(dq, now_of(dq) + BACKPRESSURE_NS);
		return false;
	}
	while (!repair->node || !ask(dq)) {
		if (repair->node)
			node_done(dq);
		repair->node = 0;
		if (choose_node(dq))
			return true;
		if (!repair->node)
			break;
	}
	return false;
}

void repair_give_up(struct durable_queue *dq)
{
	struct copy *copy = dq->copy;

	COPY_LOG(copy, RP_LOG_ERROR,
		"%ju damaged messages have no intact copy on any reachable node, so this node's copy is incomplete; unless another copy takes over, the queue is offline until `ringpostctl recover`",
		(uintmax_t)copy->missing);
	copy->incarnation = dq->d->disk.failed ? 0 : random_id(dq->d);
	copy_describe(copy);
	copy_remove_damaged(copy);
	dq->d->stats.copies_damaged++;
	copy_wake(copy);
}

static bool changes_fit_epoch(struct rp_span changes, uint32_t epoch)
{
	for (const struct change *c; (c = change_next(&changes));) {
		if (!items_fit_epoch(c, epoch))
			return false;
	}
	return true;
}

static bool on_items(struct durable_queue *dq, struct fetch_range range, struct rp_span changes)
{
	struct copy *copy = dq->copy;
	struct repair *repair = &copy->repair;
	bool salvages = repair->salvage_version == dq->record.version && repair_is_salvaging(dq);
	uint64_t live = copy->logs[range.space]->live;

	for (struct rp_span rest = changes; rest.length > 0; change_next(&rest)) {
		const struct change *c = change_check_shared(dq->d->qs->memory.input, rest);

		if (!c || c->type != CHANGE_ITEMS || c->uid != copy->by_uid.key ||
			c->hash != copy->hash || c->space != range.space)
			return false;
	}
	if (range.space != repair->range.space || range.first_id <= repair->range.first_id)
		return false;
	/* The copy of another cluster can have later ids, which do not belong to this queue. */
	if (!changes_fit_epoch(changes, dq->record.epoch))
		changes.length = 0;
	/* A crash only repeats a repair, but a salvaged item must be as durable as any other. */
	if (salvages)
		copy_store(copy, changes);
	for (const struct change *c; !salvages && (c = change_next(&changes));)
		copy_add_items(copy, c, true);
	dq->d->stats.messages_repaired += copy->logs[range.space]->live - live;
	repair->range.first_id = range.first_id;
	repair->token = repair->next_ns = 0;
	if (repair->salvage_version && !salvages)
		repair->node = 0;
	return true;
}

bool repair_on_frame(struct durable_queue *dq, uint64_t node, enum durable_frame_type type,
	const struct frame_durable *frame, struct rp_span rest)
{
	const struct fetch_range *range = span_take(&rest, sizeof(*range));

	if (!range || range->space >= SPACE_COUNT)
		return false;
	if (frame->uid != dq->record.uid)
		return true;
	if (type == DURABLE_FETCH)
		on_fetch(dq, (struct request){node, frame->session, *range});
	else if (dq->copy && dq->copy->repair.token && frame->session == dq->copy->repair.token &&
		 node == dq->copy->repair.node)
		return on_items(dq, *range, rest);
	return true;
}
