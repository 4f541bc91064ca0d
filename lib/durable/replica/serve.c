/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Connects the dispatcher's copy to the queue engine.
 *
 * The engine's changes are collected here, and the engine's frames are held until those changes are
 * committed. In the other direction, the engine's state borrows the copy's log of messages.
 */

#include <queue/schedule/rate.h>
#include <queue/schedule/backlog.h>
#include <queue/schedule/consumer.h>
#include <queue/log/dedup.h>
#include <queue/dispatch/dispatcher.h>
#include <queue/dispatch/job.h>
#include <queue/schedule/requeue.h>

#include <durable/durable_priv.h>

#define LOAD_STEP_BYTES (256u << 10)
/* The work of applying one frame of a handover. */
#define HANDOVER_FRAME_WORK 8
/* A handover rounds the delays up to a multiple of this time, so that neighbours share a range. */
#define DELAY_UNIT_NS (100 * RP_NS_PER_MS)
/* A nearly full disk refuses only large puts, or only until the next checkpoint frees the log. */
#define DISK_FULL_REPORT_NS (10 * RP_NS_PER_S)
#define VECTOR_KEEP_BYTES (64u << 10)
/* A new queue starts its ids at a random number, so that a late ack cannot match that queue. */
#define FIRST_SEQUENCE_MAX (1ull << 39)
/* A takeover continues the sequence, which NATS clients see, unless too few numbers are left. */
#define KEPT_SEQUENCE_MAX (3ull << 38)

/* A part of a handover: plain messages without an entry that have been delivered before. */
#define HANDOVER_RETRIED 0
struct RP_PACKED retried {
	uint64_t first_id;
	uint32_t count, deliveries;
	uint32_t delay; /* In DELAY_UNIT_NS. */
	uint8_t forgiven, backoffs;
};

/* A held FRAME_DELIVER whose message stays in its buffer. No handover has such a frame. */
#define HELD_SHARED 0xff
struct RP_PACKED held_shared {
	struct frame_deliver fixed;
	struct rp_buffer *buffer;
	struct rp_span batch;
};

static struct leader *leader_of(const struct state *s)
{
	return s->queue->durable->leader;
}

/* ---- Changes ---- */

static struct change_list *pending(struct durable_queue *dq, unsigned kind)
{
	struct change_list *list = &dq->leader->pending[kind];

	if (changes_size(list) == 0)
		queue_wake(dq->d->qs, dq->q);
	return list;
}

static void add_items(struct durable_queue *dq, enum space space, uint64_t id, struct rp_span batch,
	uint64_t born_ns)
{
	changes_add_items(&dq->d->io_memory,
		pending(dq, space == SPACE_KEYS ? PENDING_KEYS : PENDING_MESSAGES),
		copy_header(dq->copy, CHANGE_ITEMS, space), (struct change_items){id, born_ns},
		batch);
}

static void add_range(struct durable_queue *dq, unsigned kind, struct id_range range)
{
	enum change_type type = kind == PENDING_MARKS ? CHANGE_MARK : CHANGE_SETTLE;
	enum space space = kind == PENDING_EXPIRED ? SPACE_KEYS : SPACE_MESSAGES;

	changes_add_range(
		&dq->d->io_memory, pending(dq, kind), copy_header(dq->copy, type, space), range);
	if (space == SPACE_MESSAGES)
		index_add_range(dq->copy, type, space, range);
}

/* Items come before their marks and their removal, and ids are not reused, so the order is safe. */
void serve_take_changes(struct durable_queue *dq, struct change_list *out)
{
	for (unsigned i = 0; i < PENDING_COUNT; i++) {
		struct change_list *list = &dq->leader->pending[i];

		if (changes_size(list) == 0)
			continue;
		changes_add_list(&dq->d->io_memory, out, list);
		changes_free(&dq->d->io_memory, list);
	}
}

bool serve_is_converting(const struct durable_queue *dq)
{
	const struct rp_durable_record *r = &dq->record;
	const struct rp_queue_storage wanted = dq->leader->wanted;

	return r->count < wanted.min_copies || r->storage.durability < wanted.durability ||
	       (wanted.durability && rp_durable_record_is_memory(r)) ||
	       (r->storage.durability == RP_QUEUE_DISK && !copy_is_on_disk(dq->copy));
}

/* Most conversions are short, so publishes first wait. The queue's later commands wait too. */
static enum rp_qstatus await_conversion(struct durable_queue *dq)
{
	dq->stall_ns = RP_MIN(dq->stall_ns, now_of(dq));
	return has_come(dq, dq->stall_ns + dead_after_of(dq)) ? RP_Q_CONVERTING : RP_Q_STALL;
}

enum rp_qstatus serve_admit(struct state *s, uint64_t bytes)
{
	struct durable_queue *dq = s->queue->durable;
	enum rp_qstatus status;

	if (!s->journal)
		return dq ? await_conversion(dq) : RP_Q_DURABLE_LIMIT;
	if (dq->leader->refusal != RP_Q_OK)
		return dq->leader->refusal;
	if (serve_is_converting(dq))
		return await_conversion(dq);
	/* The changes of one step are one batch, which must fit into a stream. */
	if (changes_size(&dq->leader->pending[PENDING_MESSAGES]) > LOOPBACK_BYTES_MAX * 8)
		return RP_Q_QUEUE_BUFFERS;
	status = copy_refusal(dq->d, dq->copy->on_disk, bytes);
	if (status == RP_Q_DISK_FULL)
		dq->d->disk.full_until_ns = now_of(dq) + DISK_FULL_REPORT_NS;
	return status;
}

/* A buffer keeps one checksum, so only a message that makes up most of its batch is prepared. */
enum rp_qstatus serve_prepare(struct state *s, struct rp_span batch)
{
	for (struct rp_span rest = batch; s->qs->memory.input && rest.length > 0;) {
		struct rp_span message = {rest.data, rp_message_bytes(rest.data)};

		if (message.length > batch.length / 2 &&
			!is_prepared(s->queue->durable, s->qs->memory.input, message))
			return RP_Q_STALL;
		span_take(&rest, message.length);
	}
	return RP_Q_OK;
}

/* Adds the messages of a batch that lies in the engine's input buffer. */
static void add_shared(
	struct durable_queue *dq, uint64_t id, struct rp_span batch, uint64_t born_ns)
{
	for (; batch.length > 0; id++) {
		struct rp_span message = {batch.data, rp_message_bytes(batch.data)};

		span_take(&batch, message.length);
		if (message.length >= RP_BUFFER_BYTES_MIN)
			changes_add_large(&dq->d->io_memory, pending(dq, PENDING_MESSAGES),
				copy_header(dq->copy, CHANGE_ITEMS, SPACE_MESSAGES),
				(struct change_items){id, born_ns}, dq->d->qs->memory.input,
				message);
		else
			add_items(dq, SPACE_MESSAGES, id, message, born_ns);
	}
}

void serve_append(struct state *s, uint64_t first_id, struct rp_span batch, uint64_t born_ns)
{
	struct durable_queue *dq = s->queue->durable;

	if (rp_buffer_contains(s->qs->memory.input, batch))
		add_shared(dq, first_id, batch, wall_ns(s->qs, born_ns));
	else
		add_items(dq, SPACE_MESSAGES, first_id, batch, wall_ns(s->qs, born_ns));
	blocks_on_insert(dq->copy, SPACE_MESSAGES, first_id, batch.length);
}

void serve_settle(struct state *s, const struct log_ref *r, uint32_t count)
{
	add_range(s->queue->durable, PENDING_SETTLED, (struct id_range){log_id(r), count, 0});
	blocks_on_settle(s->queue->durable->copy, r, count);
}

void serve_mark(struct state *s, const struct log_ref *r, uint32_t mark)
{
	log_mark(r, mark);
	add_range(s->queue->durable, PENDING_MARKS, (struct id_range){log_id(r), 1, mark});
}

bool serve_fetch(struct state *s, const struct log_ref *r, enum fetch purpose)
{
	return cache_fetch(s->queue->durable->copy, SPACE_MESSAGES, r, purpose, UINT64_MAX);
}

void serve_key_add(struct state *s, struct dedup_key *k)
{
	const struct key_value value = {k->id, wall_ns(s->qs, k->expires_ns)};
	const struct rp_message m = {
		.key = {k->key, k->length}, .value = {(const uint8_t *)&value, sizeof(value)}};
	uint8_t bytes[sizeof(struct rp_message_header) + RP_MESSAGE_KEY_BYTES_MAX + sizeof(value)];

	k->serial = leader_of(s)->next_key_id++;
	rp_message_write(bytes, &m);
	add_items(s->queue->durable, SPACE_KEYS, k->serial,
		(struct rp_span){bytes, rp_message_size(&m)}, 0);
}

void serve_key_drop(struct state *s, const struct dedup_key *k)
{
	add_range(s->queue->durable, PENDING_EXPIRED, (struct id_range){k->serial, 1, 0});
}

/* ---- Held frames ---- */

static bool holds_frames(const struct leader *l)
{
	return l && l->service >= SERVICE_SERVING && l->service != SERVICE_STOPPED;
}

void *serve_send(const struct queue *q, uint64_t node, uint8_t type, uint64_t to, size_t bytes)
{
	struct durable_queue *dq = q->durable;
	struct leader *l = dq->leader;
	struct held *h;

	if (!holds_frames(l))
		return frame_send(dq->d->qs, q, node, type, to, bytes);
	if (l->held_stamped == l->held.length)
		queue_wake(dq->d->qs, dq->q);
	h = vector_append(&dq->d->io_memory, &l->held, sizeof(*h) + bytes);
	*h = (struct held){.node = node, .to = to, .bytes = (uint32_t)bytes, .type = type};
	return h->data;
}

static struct frame_deliver *send_delivery(const struct durable_queue *dq, uint64_t node,
	uint64_t to, struct rp_buffer *buffer, struct rp_span batch)
{
	return frame_send_shared(dq->d->qs, node, queue_hash(dq->q), FRAME_DELIVER, to,
		(struct rp_span){0}, sizeof(struct frame_deliver), buffer, batch);
}

struct frame_deliver *serve_deliver(const struct queue *q, uint64_t node, uint64_t to,
	struct rp_buffer *buffer, struct rp_span batch)
{
	struct leader *l = q->durable->leader;
	struct held_shared *shared;

	if (!holds_frames(l))
		return send_delivery(q->durable, node, to, buffer, batch);
	shared = serve_send(q, node, HELD_SHARED, to, sizeof(*shared));
	*shared = (struct held_shared){.buffer = rp_buffer_get(buffer), .batch = batch};
	l->held_shared_bytes += batch.length;
	return &shared->fixed;
}

static struct held *held_at(const struct leader *l, size_t offset)
{
	return (struct held *)(l->held.data + offset);
}

static void held_send(struct durable_queue *dq, const struct held *h)
{
	const struct held_shared *shared = (const void *)h->data;

	if (h->type == HELD_SHARED)
		*send_delivery(dq, h->node, h->to, shared->buffer, shared->batch) = shared->fixed;
	else
		memcpy(frame_send(dq->d->qs, dq->q, h->node, h->type, h->to, h->bytes), h->data,
			h->bytes);
}

static void held_unshare(struct leader *l, const struct held *h)
{
	const struct held_shared *shared = (const void *)h->data;

	if (h->type != HELD_SHARED)
		return;
	l->held_shared_bytes -= shared->batch.length;
	rp_buffer_put(shared->buffer);
}

void serve_discard_held(struct durable_queue *dq)
{
	struct leader *l = dq->leader;

	for (size_t at = l->held_first; at < l->held.length;
		at += sizeof(struct held) + held_at(l, at)->bytes)
		held_unshare(l, held_at(l, at));
	vector_free(&dq->d->io_memory, &l->held);
	l->held_first = l->held_stamped = 0;
}

bool serve_has_denial(const struct durable_queue *dq)
{
	const struct leader *l = dq->leader;
	const struct held *h;

	for (size_t at = l->held_stamped; at < l->held.length; at += sizeof(*h) + h->bytes) {
		const struct frame_result *r;

		h = held_at(l, at);
		r = (const void *)h->data;
		/* The count of an ack is the number of messages that were not found. */
		if (h->node && h->type == FRAME_RESULT &&
			(r->count > 0 || r->status == RP_Q_NOT_FOUND ||
				r->status == RP_Q_NOT_HOLDER))
			return true;
	}
	return false;
}

void serve_release(struct durable_queue *dq)
{
	struct leader *l = dq->leader;
	struct held *h;

	for (; l->held_stamped < l->held.length; l->held_stamped += sizeof(*h) + h->bytes) {
		h = held_at(l, l->held_stamped);
		h->sequence = l->sequence;
		l->used_ns = now_of(dq);
	}
	for (; l->held_first < l->held.length &&
		(h = held_at(l, l->held_first))->sequence <= l->committed;
		l->held_first += sizeof(*h) + h->bytes) {
		if (h->node) {
			held_send(dq, h);
			held_unshare(l, h);
		} else if (l->state->clearing) {
			clearing_end(l->state, RP_Q_OK);
		}
	}
	if (l->held_first <= l->held.length / 2)
		return;
	l->held_stamped = l->held.length -= l->held_first;
	memmove(l->held.data, l->held.data + l->held_first, l->held.length);
	l->held_first = 0;
	if (l->held.length == 0 && l->held.capacity > VECTOR_KEEP_BYTES)
		vector_free(&dq->d->io_memory, &l->held);
}

/* ---- Loading ---- */

/* Fills the deduplication window. Returns false if the queue has to wait for another step. */
static bool load_keys(struct durable_queue *dq)
{
	struct leader *l = dq->leader;
	struct state *s = l->state;
	struct log_ref r;

	for (size_t bytes = 0; copy_seek(dq->copy, SPACE_KEYS, l->key_load_id, &r);) {
		const struct key_value *value;
		struct rp_message m;
		int64_t left_ns;

		if ((bytes += log_size(&r, 1)) > LOAD_STEP_BYTES) {
			queue_wake(s->qs, s->queue);
			return false;
		}
		if (!cache_fetch(dq->copy, SPACE_KEYS, &r, FETCH_SCAN, UINT64_MAX))
			return false;
		m = log_message(&r);
		value = (const void *)m.value.data;
		left_ns = (int64_t)(value->expires_ns - wall_ns(s->qs, s->qs->now_ns));
		if (left_ns > 0 && dedup_add(s, m.key, (uint64_t)left_ns, value->id))
			s->dedup.newest->serial = log_id(&r);
		else
			add_range(dq, PENDING_EXPIRED, (struct id_range){log_id(&r), 1, 0});
		l->key_load_id = log_id(&r) + 1;
	}
	return true;
}

/* Takes the next frame from a handover. Returns false at the end, or for a malformed frame. */
static bool handover_next(struct rp_span *rest, struct frame *f)
{
	const struct held *h = span_take(rest, sizeof(*h));

	if (!h)
		return false;
	*f = (struct frame){.type = h->type, .rest = {span_take(rest, h->bytes), h->bytes}};
	return f->rest.data &&
	       (f->type == HANDOVER_RETRIED ||
		       (((f->type >= FRAME_ENTRY && f->type <= FRAME_OUTCOME) ||
				f->type == FRAME_GROUP) &&
			       (f->fixed = span_take(&f->rest, frame_fixed_bytes[f->type]))));
}

/*
 * Makes sure that the messages to which a frame gives an entry or a consumer have their summaries.
 * Returns false while a summary is being read.
 */
static bool load_summaries(struct durable_queue *dq, const struct frame *f)
{
	const struct frame_run *run = f->type == FRAME_RUN ? f->fixed : NULL;
	const struct frame_entry *entry = f->type == FRAME_ENTRY ? f->fixed : NULL;
	uint64_t first_id = entry ? entry->id : run ? run->first_id : 0;
	uint32_t count = entry ? 1 : run && run->kind == RUN_PLAIN ? run->count : 0;
	struct log_ref r;

	for (uint64_t id = first_id; count > 0 && copy_seek(dq->copy, SPACE_MESSAGES, id, &r) &&
				     log_id(&r) - first_id < count;
		id = log_id(&r) + 1) {
		log_desc(&r)->keeps_summary = true;
		work_spend(dq->d->qs, 1);
		if (!state_fetch_summary(dq->leader->state, &r, FETCH_SCAN))
			return false;
	}
	return true;
}

/*
 * Returns the first id that a leader assigns, which is not below `least_id`. The ids of an earlier
 * epoch can have carried into the leader's epoch, and a log takes its ids only in ascending order.
 */
static uint64_t first_id_of(const struct leader *l, uint64_t sequence, uint64_t least_id)
{
	return RP_MAX(rp_route_idx_pack(l->epoch, sequence), least_id);
}

static void create_state(struct durable_queue *dq)
{
	struct leader *l = dq->leader;
	struct queue *q = dq->q;
	uint64_t sequence = rp_route_idx_sequence(dq->copy->position.next_id);
	uint64_t end_id = RP_MAX(
		log_end_id(dq->copy->logs[SPACE_MESSAGES]), log_end_id(dq->copy->logs[SPACE_KEYS]));

	if (sequence == 0 || sequence > KEPT_SEQUENCE_MAX)
		sequence = 1 + rp_rand_below(&dq->d->qs->rand, FIRST_SEQUENCE_MAX - 1);
	l->service = SERVICE_LOADING;
	l->state = state_new(dq->d->qs, q, PHASE_FROZEN);
	l->next_key_id = l->journal.inherited_id = q->first_id = q->next_id =
		first_id_of(l, sequence, end_id);
	backlog_borrow(l->state, dq->copy->logs[SPACE_MESSAGES]);
	dq->copy->logs[SPACE_MESSAGES] = &l->state->backlog.log;
}

/* Returns true if the bytes are ascending ranges of struct retried whose counts fit into slots. */
static bool retried_are_valid(struct rp_span ranges)
{
	uint64_t end_id = 0;

	for (const struct retried *in; (in = span_take(&ranges, sizeof(*in)));) {
		if (in->first_id < end_id || in->first_id > UINT64_MAX - in->count ||
			in->deliveries == 0 || in->deliveries > DESC_DELIVERIES_MAX)
			return false;
		end_id = in->first_id + in->count;
	}
	return ranges.length == 0;
}

static void apply_retried(struct state *s, struct rp_span ranges)
{
	struct copy *copy = s->queue->durable->copy;
	struct log_ref r;

	for (const struct retried *in; (in = span_take(&ranges, sizeof(*in)));) {
		for (uint64_t id = in->first_id; copy_seek(copy, SPACE_MESSAGES, id, &r) &&
						 log_id(&r) - in->first_id < in->count;
			id = log_id(&r) + 1) {
			work_spend(s->qs, 2);
			if (log_desc(&r)->state != DESC_READY)
				continue;
			log_mark(&r, in->deliveries);
			log_desc(&r)->forgiven = RP_MIN(in->forgiven, DESC_FORGIVEN_MAX);
			log_desc(&r)->backoffs = RP_MIN(in->backoffs, BACKOFFS_MAX);
			if (in->delay > 0)
				backlog_delay(s, &r, s->qs->now_ns + in->delay * DELAY_UNIT_NS);
		}
	}
}

/* Applies one frame of a handover. Returns false if the frame does not fit the state. */
static bool apply_frame(struct durable_queue *dq, const struct frame *f)
{
	struct state *s = dq->leader->state;

	if (f->type == HANDOVER_RETRIED) {
		if (!retried_are_valid(f->rest))
			return false;
		apply_retried(s, f->rest);
		return true;
	}
	if (!replica_apply(s, f))
		return false;
	/* A client that has subscribed again during the takeover has the newer subscription. */
	if (f->type == FRAME_CONSUMER)
		rp_list_entry(s->consumers.all.prev, struct consumer, link)->subscribed_ns -=
			now_of(dq) - dq->handover_ns;
	return true;
}

/*
 * Applies the previous dispatcher's delivery state, and forgets a handover that does not fit.
 * Returns false if the queue has to wait for another step.
 */
static bool load_handover(struct durable_queue *dq)
{
	struct leader *l = dq->leader;
	struct rp_span rest = vector_span(&dq->handover);
	struct frame f;

	span_take(&rest, l->handover_offset);
	for (; dq->handover_frame.uid && rest.length > 0;
		l->handover_offset = dq->handover.length - rest.length) {
		bool is_valid = handover_next(&rest, &f);

		if (!work_take(dq->d->qs, HANDOVER_FRAME_WORK)) {
			queue_wake(dq->d->qs, dq->q);
			return false;
		}
		if (is_valid && !load_summaries(dq, &f))
			return false;
		if (!is_valid || !apply_frame(dq, &f))
			dq->handover_frame.uid = 0;
	}
	return true;
}

/* After a crash, a job that may have started fails. */
static void end_doubtful_jobs(struct state *s)
{
	struct rp_list *n, *next;

	consumers_close_all(s, FAILURE_LOST);
	rp_list_foreach_safe (n, next, &s->backlog.entry_list) {
		struct entry *e = rp_list_entry(n, struct entry, all);

		if (e->kind == ENTRY_JOB && e->deliveries > 0 && e->state != ENTRY_DISCARDING)
			job_fail(e, RP_QUEUE_WORKER_LOST);
	}
}

/* Stores a window that the state has not built from the copy. */
static void store_window(struct state *s)
{
	for (struct dedup_key *k = s->dedup.oldest; k; k = k->next)
		serve_key_add(s, k);
}

static void start_serving(struct durable_queue *dq)
{
	struct leader *l = dq->leader;
	struct state *s = l->state;
	struct rp_queues *qs = s->qs;

	l->journal.uid = dq->record.uid;
	s->journal = &l->journal;
	state_set_policy(s);
	if (is_downgrading(dq)) {
		dedup_move(&s->dedup, &dq->downgrade.window);
		store_window(s);
	}
	if (dq->handover_frame.uid)
		COUNT(qs, dq->q, transfers_in, 1);
	else
		end_doubtful_jobs(s);
	vector_free(&dq->d->io_memory, &dq->handover);
	dq->handover_frame.uid = 0;
	l->service = SERVICE_SERVING;
	state_set_phase(s, PHASE_SERVING);
	rate_inherit(s);
	dq->q->roles->state = s;
	ownership_take(qs, dq->q, l->epoch, false);
}

void serve_load(struct durable_queue *dq)
{
	struct leader *l = dq->leader;

	/* Without a damaged message, the state could not know whether that message is a job. */
	if (l->service == SERVICE_WAITING && l->committed > 0 && dq->copy->missing == 0)
		create_state(dq);
	if (l->service != SERVICE_LOADING || !load_keys(dq))
		return;
	if (backlog_restore(l->state, &l->load_id)) {
		if (!load_handover(dq))
			return;
		start_serving(dq);
	}
	queue_wake(dq->d->qs, dq->q);
}

void serve_memory_state(struct durable_queue *dq)
{
	struct leader *l = dq->leader;
	struct queue *q = dq->q;
	struct state *s = l->state = dispatcher_state(dq->d->qs, q);

	l->service = SERVICE_SERVING;
	l->next_key_id = q->next_id = first_id_of(l, rp_route_idx_sequence(q->next_id), q->next_id);
	backlog_give_log(s, dq->copy->logs[SPACE_MESSAGES]);
	dq->copy->logs[SPACE_MESSAGES] = &s->backlog.log;
	l->journal.uid = dq->record.uid;
	s->journal = &l->journal;
	s->asks_journal = true;
	s->pin_node = 0;
	store_window(s);
	ownership_take(s->qs, q, l->epoch, false);
}

void serve_downgraded(struct rp_queues *qs, struct queue *q, struct dedup *window, uint32_t epoch)
{
	q->first_id = q->next_id = rp_route_idx_pack(epoch, rp_route_idx_sequence(q->next_id));
	ownership_take(qs, q, epoch, false);
	dedup_move(&dispatcher_state(qs, q)->dedup, window);
}

/* ---- Stopping ---- */

void serve_follow_record(struct durable_queue *dq)
{
	struct queue *q = dq->q;

	q->owner = dq->record.dispatcher;
	q->epoch = dq->record.version ? dq->record.epoch : q->epoch;
	ownership_yield(dq->d->qs, q);
}

void serve_freeze(struct durable_queue *dq)
{
	struct state *s = dq->leader->state;
	struct rp_list *n;

	rp_list_foreach (n, &s->consumers.all) {
		struct consumer *c = rp_list_entry(n, struct consumer, link);

		if (c->state > CONSUMER_BLOCKED)
			continue;
		consumer_suspect(c);
		*(struct frame_owner *)state_send(s, c->node, FRAME_MOVED, c->attach_id,
			sizeof(struct frame_owner)) = (struct frame_owner){0};
	}
	if (s->clearing)
		clearing_end(s, RP_Q_UNREACHABLE);
	dq->leader->service = SERVICE_FROZEN;
	state_set_phase(s, PHASE_FROZEN);
	dq->q->roles->state = NULL;
	serve_follow_record(dq);
}

/* Adds a message to an array of struct retried. */
static void retried_add(struct state *s, struct vector *out, const struct log_ref *r)
{
	const struct log_desc *slot = log_desc(r);
	uint64_t now_ns = s->qs->now_ns;
	uint64_t delay_ns =
		slot->state == DESC_DELAYED ? RP_MAX(slot->until_ns, now_ns) - now_ns : 0;
	struct retried *last =
		out->length > 0 ? (struct retried *)(out->data + out->length) - 1 : NULL;
	struct retried next = {last ? last->first_id : 0, last ? last->count : 0, slot->deliveries,
		(uint32_t)((delay_ns + DELAY_UNIT_NS - 1) / DELAY_UNIT_NS), slot->forgiven,
		slot->backoffs};

	if (last && last->first_id + last->count == log_id(r) &&
		!memcmp(last, &next, sizeof(next))) {
		last->count++;
	} else {
		next.first_id = log_id(r);
		next.count = 1;
		memcpy(vector_append(&s->queue->durable->d->io_memory, out, sizeof(next)), &next,
			sizeof(next));
	}
}

/* Sends the next retried messages within the work budget. Returns true if all have been sent. */
static bool send_retried(struct leader *l)
{
	struct state *s = l->state;
	struct vector ranges = {0};
	struct log_ref r;
	bool more = log_seek(&s->backlog.log, l->retried_id, &r);

	for (work_allow(s->qs); more && work_take(s->qs, 1); more = log_next(&s->backlog.log, &r)) {
		const struct log_desc *slot = log_desc(&r);

		if (!r.segment->is_marked)
			r.index = r.segment->count - 1;
		else if (slot->deliveries > 0 &&
			 (slot->state == DESC_READY || slot->state == DESC_DELAYED))
			retried_add(s, &ranges, &r);
	}
	l->retried_id = more ? log_id(&r) : UINT64_MAX;
	if (ranges.length > 0)
		rp_span_write(
			serve_send(s->queue, l->successor.node, HANDOVER_RETRIED, 0, ranges.length),
			vector_span(&ranges));
	vector_free(&s->queue->durable->d->io_memory, &ranges);
	return !more;
}

bool serve_hand_over(struct durable_queue *dq, uint64_t node)
{
	struct leader *l = dq->leader;
	struct frame_durable frame = {0};
	bool is_done;

	if (l->successor.node != node) {
		l->successor = (struct replica){.node = node};
		l->retried_id = l->handed_bytes = 0;
	}
	if (l->handed_bytes > 0 && queue_congested(dq->d->qs, dq->q, node))
		return false;
	is_done = send_retried(l) && replica_send_delivery_state(l->state, &l->successor, false);
	frame.bytes = l->handed_bytes;
	if (is_done)
		frame.position = dq->copy->position;
	if (is_done || l->held.length > 0)
		rp_span_write(durable_send(dq, node, DURABLE_HANDOVER, frame, l->held.length),
			vector_span(&l->held));
	l->handed_bytes += l->held.length;
	l->held.length = 0;
	COUNT(dq->d->qs, dq->q, transfers_out, is_done);
	queue_wake(dq->d->qs, dq->q);
	return is_done;
}

void serve_stop(struct durable_queue *dq)
{
	struct leader *l = dq->leader;
	struct state *s = l->state;
	struct held *h;

	if (l->service == SERVICE_SERVING)
		serve_freeze(dq);
	l->service = SERVICE_STOPPED;
	for (size_t at = l->held_first; at < l->held.length; at += sizeof(*h) + h->bytes) {
		h = held_at(l, at);
		if (h->node && h->type == FRAME_RESULT) {
			const struct frame_result *r = (const void *)h->data;
			const struct frame_result unknown = {
				r->session, r->sequence, r->from, .status = RP_Q_UNREACHABLE};

			memcpy(frame_send(
				       dq->d->qs, dq->q, h->node, h->type, h->to, sizeof(unknown)),
				&unknown, sizeof(unknown));
		} else if (h->node && h->type != FRAME_DELIVER && h->type != HELD_SHARED &&
			   h->type != FRAME_REVOKE) {
			held_send(dq, h);
		}
	}
	serve_discard_held(dq);
	if (!s)
		return;
	s->journal = NULL;
	state_free(s, RP_QUEUE_TRANSFERRED);
	dq->copy->logs[SPACE_MESSAGES] = &dq->copy->own_logs[SPACE_MESSAGES];
	dq->copy->sweep_ns = now_of(dq);
	l->state = NULL;
}
