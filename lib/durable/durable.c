/* SPDX-License-Identifier: Apache-2.0 */

/* The public functions of durable queues, and the hooks of the queue engine. See durable.h. */

#include <errno.h>
#include <stdlib.h>

#include <base/util/assert.h>
#include <base/util/node_name.h>
#include <queue/schedule/backlog.h>
#include <queue/log/dedup.h>
#include <queue/relay/publisher.h>
#include <queue/transfer/transfer.h>

#include <durable/durable_priv.h>

#define SCRATCH_KEEP_BYTES (4u << 20)
/* After FLAG_SOON, the other nodes leave the takeover to the successor for this long. */
#define SUCCESSOR_NS RP_NS_PER_S

static struct durable_queue *queue_of(const struct rp_list *n)
{
	return rp_list_entry(n, struct durable_queue, link);
}

static void wake_all(struct rp_durable *d)
{
	struct rp_list *n;

	rp_list_foreach (n, &d->queues)
		queue_wake(d->qs, queue_of(n)->q);
}

/* ---- Queues ---- */

/* Prepares a queue for its record. Until that record exists, a memory queue keeps working. */
static struct durable_queue *adopt(struct rp_durable *d, struct queue *q)
{
	struct durable_queue *dq = memory_alloc(&d->qs->memory, sizeof(*dq));

	*dq = (struct durable_queue){.d = d,
		.q = q,
		.search_ns = RP_NEVER,
		.surplus_ns = RP_NEVER,
		.stall_ns = RP_NEVER};
	rp_list_init(&dq->deferred);
	rp_list_push_back(&d->queues, &dq->link);
	d->queue_count++;
	q->durable = dq;
	q->roles->awaits_record = true;
	queue_wake(d->qs, q);
	return dq;
}

/* Ends this node's part in the memory queue, whose messages are merged into the durable queue. */
static void leave_memory_queue(struct durable_queue *dq)
{
	struct queue *q = dq->q;

	if (!q->roles->awaits_record)
		return;
	q->roles->awaits_record = false;
	if (q->ownership == OWNERSHIP_LOCAL) {
		ownership_release(dq->d->qs, q);
		if (q->roles->state)
			transfer_give_up(dq->d->qs, q);
	}
	/* A node that has just started can find an outdated record, and then needs this view. */
	if (q->owner)
		q->roles->ignored = (struct frame_owner){q->owner, q->epoch};
	serve_follow_record(dq);
}

/* Lets the dispatcher of a memory queue lead, if the record is its own. Returns false otherwise. */
static bool keep_memory_queue(struct durable_queue *dq)
{
	if (!dq->q->roles->awaits_record || dq->q->ownership != OWNERSHIP_LOCAL || !dq->claim ||
		!record_has(&dq->record, self_of(dq), dq->claim))
		return false;
	dq->q->roles->awaits_record = false;
	copy_create(dq);
	dq->copy->incarnation = dq->claim;
	election_restart(dq);
	leader_start(dq);
	return true;
}

/* Returns true if a queue without a record and without a copy is about to get a record. */
static bool needs_record(const struct durable_queue *dq)
{
	if (!has_memory_state(dq->q))
		return publisher_pending(dq->q) > 0 && record_wanted(dq).durability;
	/* Only the node that has proposed the record can keep the state. */
	return record_wanted(dq).durability ||
	       (dq->claim && !has_come(dq, dq->propose_ns + dead_after_of(dq)));
}

/* Opens a queue that exists already, and to which the limit on queues therefore does not apply. */
static struct durable_queue *open_by_name(struct rp_durable *d, struct rp_span name)
{
	uint32_t queues_max = d->qs->config.queues_max;
	struct queue *q;

	d->qs->config.queues_max = UINT32_MAX;
	q = directory_open(d->qs, name, rp_queue_hash(name.data, name.length));
	d->qs->config.queues_max = queues_max;
	return q->durable ?: adopt(d, q);
}

/*
 * A received frame whose handling is postponed. The shard computes the checksum of a large change
 * over several loop iterations, and later frames must not overtake that change.
 */
struct deferred_frame {
	struct rp_list link;
	uint64_t node;
	enum durable_frame_type type;
	struct rp_buffer *buffer;
	struct rp_span bytes; /* The bytes of the frame, which start with struct frame_durable. */
};

static void deferred_free(struct rp_durable *d, struct deferred_frame *f)
{
	d->kept_bytes -= f->buffer->size;
	rp_list_remove(&f->link);
	rp_buffer_put(f->buffer);
	memory_free(&d->io_memory, f, sizeof(*f));
}

/* Drops the deferred frames of a node, or of all nodes for node 0. */
static void drop_deferred(struct durable_queue *dq, uint64_t node)
{
	struct rp_list *n, *next;

	rp_list_foreach_safe (n, next, &dq->deferred) {
		if (!node || rp_list_entry(n, struct deferred_frame, link)->node == node)
			deferred_free(dq->d, rp_list_entry(n, struct deferred_frame, link));
	}
}

static void queue_free(struct durable_queue *dq)
{
	struct rp_durable *d = dq->d;

	dq->q->durable = NULL;
	dq->q->roles->awaits_record = false;
	dq->q->roles->memory_version = 0;
	d->queue_count--;
	rp_list_remove(&dq->link);
	drop_deferred(dq, 0);
	follower_drop_parts(dq);
	dedup_discard(d->qs, &dq->downgrade.window);
	vector_free(&d->io_memory, &dq->handover);
	vector_free(&d->io_memory, &dq->answers);
	vector_free(&d->io_memory, &dq->requests);
	memory_free(&d->qs->memory, dq, sizeof(*dq));
}

/* Deletes the copy of a queue that has ended, and starts or stops to lead as the record says. */
static void follow_record(struct durable_queue *dq)
{
	const struct rp_durable_record *r = &dq->record;
	struct copy *copy = dq->copy;

	if (dq->leader && (r->claim != dq->leader->claim || r->epoch != dq->leader->epoch ||
				  copy->incarnation != dq->leader->incarnation))
		leader_stop(dq, 0);
	if (!dq->d->ready || dq->leader)
		return;
	/* A queue without its record has ended, unless the record was in another cluster. */
	if (copy && copy->by_uid.key != r->uid &&
		(!copy->foreign || copy->logs[SPACE_MESSAGES]->live == 0))
		copy_discard(copy, "the queue has been removed since");
	if (!dq->claim || r->claim != dq->claim || r->dispatcher != self_of(dq))
		return;
	if (r->count == 0 && !dq->copy && !dq->d->disk.failed)
		copy_create(dq);
	if (r->count == 0 ? dq->copy && dq->copy->incarnation && dq->copy->by_uid.key == r->uid
			  : record_has_own_copy(dq))
		leader_start(dq);
	dq->claim = 0;
}

static void remove_queue(struct queue *q)
{
	struct durable_queue *dq = q->durable;

	dq->removal.uid = dq->record.uid;
	dq->removal.since_ns = now_of(dq);
	dq->removal.dispatcher = dq->refusal == RP_Q_OK ? dq->record.dispatcher : 0;
}

/*
 * Deletes the record, whatever the state of the copies. Returns true once the record is gone and
 * its dispatcher has stopped, or once the command has timed out.
 */
static bool removal_step(struct durable_queue *dq)
{
	uint64_t *node = &dq->removal.dispatcher;

	if (has_come(dq, dq->removal.since_ns + 2 * dead_after_of(dq)))
		return true;
	if (dq->record.uid == dq->removal.uid) {
		*node = dq->refusal == RP_Q_OK ? dq->record.dispatcher : 0;
		if (has_come(dq, dq->propose_ns))
			record_propose(dq, NULL);
		return false;
	}
	return !*node || *node == self_of(dq) || !reaches(dq, *node) ||
	       dq->ended_uid == dq->removal.uid ||
	       has_come(dq, dq->removal.since_ns + dead_after_of(dq));
}

/* Frees a queue without a record and without a copy, which is a memory queue from now on. */
static void become_memory_queue(struct durable_queue *dq)
{
	struct rp_queues *qs = dq->d->qs;
	struct queue *q = dq->q;
	const struct frame_owner ignored = q->roles->ignored;
	const uint32_t epoch = dq->downgrade.epoch;
	struct dedup window = {0};

	dedup_move(&window, &dq->downgrade.window);
	queue_free(dq);
	q->roles->ignored = (struct frame_owner){0};
	if (window.oldest)
		serve_downgraded(qs, q, &window, epoch);
	/* Other nodes may have seen the end earlier, and chosen a dispatcher since. */
	if (ignored.epoch > q->epoch)
		ownership_learn(qs, q, ignored.epoch, ignored.node);
}

static void resume_deferred(struct durable_queue *dq);

static void step(struct queue *q)
{
	struct durable_queue *dq = q->durable;
	bool has_removed = false;

	if (!rp_list_empty(&dq->deferred))
		resume_deferred(dq);
	if (!dq->session)
		follower_drop_parts(dq);
	if (dq->is_suspended)
		return;
	follow_record(dq);
	if (dq->removal.uid) {
		has_removed = removal_step(dq);
		if (has_removed)
			dq->removal.uid = 0;
		else if (!dq->record.version)
			return;
	}
	if (dq->leader) {
		leader_step(dq);
		election_restart(dq);
	} else if (dq->session) {
		follower_step(dq);
		election_restart(dq);
	}
	/* A proposal to create the record may still succeed, but then any node can take over. */
	if (!dq->record.version && !dq->copy &&
		(has_removed || is_downgrading(dq) || !needs_record(dq))) {
		become_memory_queue(dq);
		return;
	}
	if (dq->d->ready && !dq->leader && !dq->session)
		election_step(dq);
	if (repair_step(dq)) {
		leader_stop(dq, 0);
		repair_give_up(dq);
	}
	if (dq->copy)
		copy_step(dq->copy);
}

/* ---- The engine's hooks ---- */

static enum route route(struct rp_queues *qs, struct queue *q, enum claim need, uint64_t *node,
	enum rp_qstatus *refusal)
{
	struct rp_durable *d = qs->durable;
	struct durable_queue *dq = q->durable;

	if (!dq && !queue_policy(qs, q)->durability) {
		q->roles->memory_version = qs->policy_version;
		return ROUTE_MEMORY;
	}
	if (has_memory_state(q))
		return ROUTE_MEMORY;
	if (!dq && !d->ready)
		return ROUTE_UNAVAILABLE;
	if (!dq && need < CLAIM_IF_SERVING)
		return ROUTE_MEMORY;
	if (!dq && d->queue_count >= d->settings.queues_max) {
		*refusal = RP_Q_DURABLE_LIMIT;
		return ROUTE_UNAVAILABLE;
	}
	if (!dq)
		dq = adopt(d, q);
	if (dq->removal.uid && !dq->is_suspended)
		return ROUTE_WAIT;
	if (dq->refusal != RP_Q_OK) {
		*refusal = dq->refusal;
		return ROUTE_UNAVAILABLE;
	}
	*node = dq->record.dispatcher;
	/* A former dispatcher may exit after the end of the epoch, and leave a command's outcome
	 * unknown. */
	if (dq->ended_uid == dq->record.uid && dq->ended_epoch == dq->record.epoch)
		return ROUTE_WAIT;
	return dq->record.version ? ROUTE_FOUND : ROUTE_WAIT;
}

static void on_policy(struct state *s)
{
	struct rp_durable *d = s->qs->durable;
	struct queue *q = s->queue;

	if (q->durable && q->durable->leader)
		q->durable->leader->wanted = record_wanted(q->durable);
	else if (!q->durable && q->ownership == OWNERSHIP_LOCAL &&
		 (!d->ready || d->queue_count < d->settings.queues_max))
		adopt(d, q);
}

static enum rp_qstatus admit(struct state *s, uint64_t bytes)
{
	/* The limit on durable queues may have prevented the conversion so far. */
	if (!s->queue->durable)
		on_policy(s);
	return serve_admit(s, bytes);
}

static enum redirect_reason redirect_reason(const struct queue *q)
{
	const struct durable_queue *dq = q->durable;
	const struct leader *l = dq->leader;

	return l && l->blocked_ns != RP_NEVER && now_of(dq) - l->blocked_ns >= dead_after_of(dq)
		       ? REDIRECT_FEW_COPIES
		       : REDIRECT_BUSY;
}

static void on_close(struct durable_queue *dq, uint64_t node, const struct frame_durable *frame)
{
	/* The frame can arrive before the record of its epoch. */
	if ((!frame->session || frame->session == SESSION_FROZEN) &&
		(frame->uid != dq->ended_uid || frame->epoch > dq->ended_epoch)) {
		dq->ended_uid = frame->uid;
		dq->ended_epoch = frame->epoch;
	}
	if (node != dq->record.dispatcher || frame->uid != dq->record.uid ||
		frame->epoch != dq->record.epoch ||
		(frame->session && frame->session != dq->session))
		return;
	dq->session = 0;
	election_restart(dq);
	if (frame->flags & FLAG_SOON)
		dq->claim_after_ns = now_of(dq) + SUCCESSOR_NS;
}

static void on_reset(struct queue *q, uint64_t node)
{
	struct durable_queue *dq = q->durable;

	drop_deferred(dq, node);
	if (dq->leader) {
		leader_on_reset(dq, node);
	} else if (node == dq->record.dispatcher && (dq->session || dq->confirmed)) {
		dq->session = 0;
		election_restart(dq);
	}
}

static bool handle_frame(
	struct durable_queue *dq, uint64_t node, enum durable_frame_type type, struct rp_span rest)
{
	const struct frame_durable *frame = span_take(&rest, sizeof(*frame));

	if (dq->is_suspended)
		return true;
	if (type == DURABLE_CONTENTS || type == DURABLE_STORED || type == DURABLE_REFUSE)
		return leader_on_frame(dq, node, type, frame, rest);
	if (type == DURABLE_HANDOVER && (frame->flags & FLAG_SOON)) {
		election_on_request(dq, node, frame);
		return true;
	}
	if (type == DURABLE_OPEN || type == DURABLE_LIST || type == DURABLE_CHANGES ||
		type == DURABLE_HANDOVER || type == DURABLE_TO_DISK)
		return follower_on_frame(dq, node, type, frame, rest);
	if (type == DURABLE_FETCH || type == DURABLE_ITEMS)
		return repair_on_frame(dq, node, type, frame, rest);
	if (type == DURABLE_CLOSE)
		on_close(dq, node, frame);
	else
		election_on_frame(dq, node, type, frame);
	return true;
}

/* Returns false while the checksum of a frame's large change is being prepared. */
static bool is_ready(struct durable_queue *dq, enum durable_frame_type type,
	struct rp_buffer *buffer, struct rp_span frame)
{
	return !buffer || (type != DURABLE_CHANGES && type != DURABLE_ITEMS) ||
	       !span_take(
		       &frame, sizeof(struct frame_durable) +
				       (type == DURABLE_ITEMS ? sizeof(struct fetch_range) : 0)) ||
	       !changes_are_large(frame) || is_prepared(dq, buffer, frame);
}

/* A frame cannot be dropped, so a shard with very many deferred frames gives up the work budget. */
static void resume_deferred(struct durable_queue *dq)
{
	struct rp_queues *qs = dq->d->qs;
	struct rp_buffer *input = qs->memory.input;

	work_allow(qs);
	while (!rp_list_empty(&dq->deferred)) {
		struct deferred_frame *f =
			rp_list_entry(dq->deferred.next, struct deferred_frame, link);
		const struct frame_durable *frame = (const void *)f->bytes.data;

		if (dq->d->kept_bytes <= KEPT_BYTES_MAX / 2 &&
			(!work_is_left(qs) || !is_ready(dq, f->type, f->buffer, f->bytes))) {
			queue_wake(qs, dq->q);
			break;
		}
		work_spend(qs,
			4 + RP_MIN(f->bytes.length, slice_bytes(dq->d)) / CHECKSUM_BYTES_PER_WORK);
		rp_list_unlink(&f->link);
		qs->memory.input = f->buffer;
		/* The stream can no longer be reset for this frame, so only the session ends. */
		if (!handle_frame(dq, f->node, f->type, f->bytes)) {
			QUEUE_LOG(dq, RP_LOG_WARNING,
				"dropped a damaged frame from node %s, whose data is sent again; if this repeats, check the network and the memory of both hosts",
				RP_NODE_TEXT(f->node));
			durable_send(dq, f->node, DURABLE_REFUSE,
				(struct frame_durable){.session = frame->session}, 0);
			on_reset(dq->q, f->node);
		}
		deferred_free(dq->d, f);
	}
	qs->memory.input = input;
}

static void defer(
	struct durable_queue *dq, uint64_t node, enum durable_frame_type type, struct rp_span bytes)
{
	struct rp_durable *d = dq->d;
	struct deferred_frame *f = memory_alloc(&d->io_memory, sizeof(*f));

	*f = (struct deferred_frame){.node = node, .type = type, .bytes = bytes};
	f->buffer = rp_buffer_share(NULL, d->qs->memory.input, &f->bytes);
	d->kept_bytes += f->buffer->size;
	rp_list_push_back(&dq->deferred, &f->link);
	if (d->kept_bytes > KEPT_BYTES_MAX / 2)
		resume_deferred(dq);
}

static bool on_frame(struct rp_queues *qs, struct queue *q, const struct frame *f)
{
	enum durable_frame_type type = *(const uint8_t *)f->fixed;
	struct durable_queue *dq = q ? q->durable : NULL;
	struct rp_span rest = f->rest;
	const struct frame_durable *frame = span_take(&rest, sizeof(*frame));

	if (!frame || type >= DURABLE_TYPE_COUNT || (type == DURABLE_OPEN && !frame->session))
		return false;
	if (q && queue_isolated(qs, q, f->node))
		return true;
	if (!dq && (type == DURABLE_OPEN || type == DURABLE_PROBE)) {
		const struct frame_durable answer = {.uid = frame->uid,
			.session = frame->session,
			.flags = FLAG_SOON | election_memory_flag(q)};
		uint8_t *out =
			frame_send_raw(qs, f->node, rp_queue_hash(f->name.data, f->name.length),
				FRAME_DURABLE, 0, f->name, 1 + sizeof(answer));

		out[0] = type == DURABLE_OPEN ? DURABLE_REFUSE : DURABLE_STATUS;
		memcpy(out + 1, &answer, sizeof(answer));
	}
	if (!dq)
		return true;
	if (rp_list_empty(&dq->deferred) && is_ready(dq, type, qs->memory.input, f->rest))
		return handle_frame(dq, f->node, type, f->rest);
	defer(dq, f->node, type, f->rest);
	return true;
}

static bool is_movable(const struct queue *q)
{
	const struct durable_queue *dq = q->durable;

	if (!dq->leader)
		return has_memory_state(q) || is_downgrading(dq);
	return dq->leader->service != SERVICE_STOPPED &&
	       (leader_successor(dq) || rp_durable_record_is_memory(&dq->record));
}

static const struct journal_ops journal_ops = {
	.route = route,
	.redirect_reason = redirect_reason,
	.on_policy = on_policy,
	.remove = remove_queue,
	.step = step,
	.on_frame = on_frame,
	.on_reset = on_reset,
	.is_movable = is_movable,
	.report_copies = leader_report_copies,
	.send = serve_send,
	.deliver = serve_deliver,
	.admit = admit,
	.prepare = serve_prepare,
	.append = serve_append,
	.settle = serve_settle,
	.mark = serve_mark,
	.fetch = serve_fetch,
	.key_add = serve_key_add,
	.key_drop = serve_key_drop,
};

/* ---- The module's life ---- */

struct rp_durable *rp_durable_create(struct rp_queues *qs, const struct rp_durable_config *config,
	const struct rp_durable_ops *ops, void *ctx)
{
	struct rp_durable *d = calloc(1, sizeof(*d));

	RP_ASSERT(d != NULL);
	*d = (struct rp_durable){.qs = qs, .config = *config, .ops = ops, .ctx = ctx};
	d->io_memory.budget = &d->io_budget;
	d->cache.pager.bodies.budget = &d->io_budget;
	d->disk.free_bytes = UINT64_MAX;
	d->disk.busy_ns = RP_NEVER;
	rp_list_init(&d->queues);
	rp_list_init(&d->copies);
	rp_list_init(&d->deleted);
	rp_list_init(&d->disk.dirty);
	rp_list_init(&d->disk.syncing);
	rp_list_init(&d->cache.blocks);
	rp_list_init(&d->cache.scrub.copies);
	checkpoint_init(d);
	qs->journal = &journal_ops;
	qs->durable = d;
	qs->policy_version++;
	return d;
}

void rp_durable_destroy(struct rp_durable *d)
{
	struct change_list *lists[] = {&d->items, &d->disk.filling, &d->disk.writing};

	while (!rp_list_empty(&d->queues)) {
		struct durable_queue *dq = queue_of(d->queues.next);
		struct leader *l = dq->leader;

		/* A frozen state without held frames stops without any callback. */
		if (l && l->service == SERVICE_SERVING)
			dq->q->roles->state = NULL;
		if (l) {
			l->service = SERVICE_FROZEN;
			serve_discard_held(dq);
			serve_stop(dq);
			leader_free(dq);
		}
		if (dq->copy)
			copy_free(dq->copy);
		queue_free(dq);
	}
	while (!rp_list_empty(&d->copies))
		copy_free(rp_list_entry(d->copies.next, struct copy, link));
	copy_free_deleted(d, INT64_MAX);
	checkpoint_fini(d);
	cache_fini(d);
	for (unsigned i = 0; i < RP_ARRAY_SIZE(lists); i++)
		changes_free(&d->io_memory, lists[i]);
	vector_free(&d->io_memory, &d->changes);
	vector_free(&d->io_memory, &d->disk.batch);
	rp_hmap_free(&d->copies_by_uid);
	RP_ASSERT(d->io_memory.used_bytes == 0);
	memory_fini(&d->io_memory);
	d->qs->journal = NULL;
	free(d);
}

int rp_durable_recover(
	struct rp_durable *d, const struct rp_durable_entry *entries, size_t count, uint64_t now_ns)
{
	struct rp_list *n, *next;
	int result;

	d->qs->now_ns = now_ns;
	d->cache.scrub.next_ns = now_ns + d->config.scrub_ns;
	if ((result = recovery_run(d, entries, count)) < 0)
		return result;
	rp_list_foreach_safe (n, next, &d->copies) {
		struct copy *copy = rp_list_entry(n, struct copy, link);
		struct durable_queue *dq;

		if (copy->name.length == 0)
			continue;
		dq = open_by_name(d, vector_span(&copy->name));
		leave_memory_queue(dq);
		/* Damage can hide the deletion of an earlier queue with the same name. */
		if (dq->copy && position_after(dq->copy->position, copy->position)) {
			copy_set_aside(copy);
			continue;
		}
		if (dq->copy)
			copy_set_aside(dq->copy);
		dq->copy = copy;
		copy->queue = dq;
	}
	return result;
}

void rp_durable_configure(struct rp_durable *d, const struct rp_durable_settings *settings)
{
	/* No queue waits for a change of the loads. */
	if (memcmp(&d->settings, settings, offsetof(struct rp_durable_settings, loads)) != 0)
		wake_all(d);
	memcpy(&d->settings, settings, sizeof(*settings));
}

void rp_durable_set_free_bytes(struct rp_durable *d, uint64_t free_bytes)
{
	bool was_full = disk_is_full(d, 0);

	d->disk.free_bytes = free_bytes;
	if (was_full != disk_is_full(d, 0))
		wake_all(d);
}

static bool refuses_puts(const struct rp_durable *d)
{
	return disk_is_full(d, 0) || d->qs->now_ns < d->disk.full_until_ns;
}

struct rp_durable_vitals rp_durable_vitals(struct rp_durable *d, uint64_t now_ns)
{
	d->qs->now_ns = now_ns;
	if (place_has(d, d->qs->config.node, RP_PLACE_SLOW))
		d->disk.head_ns = RP_MIN(d->disk.head_ns, now_ns);
	return (struct rp_durable_vitals){disk_write_us(d), refuses_puts(d) || d->disk.failed};
}

/* A malformed record must not pass for a missing one, which would delete this node's copy. */
static void suspend(struct durable_queue *dq)
{
	QUEUE_LOG(dq, RP_LOG_ERROR,
		"offline on this node, because the record of the queue's copies is malformed; "
		"run the same version on all nodes");
	leave_memory_queue(dq);
	if (dq->leader)
		leader_stop(dq, 0);
	election_restart(dq);
	dq->session = dq->claim = 0;
	dq->refusal = RP_Q_OFFLINE;
	dq->is_suspended = true;
}

/* Returns true if the record is what this node's downgrade has proposed, and not a removal's work.
 */
static bool continues_downgrade(const struct durable_queue *dq, const struct rp_durable_record *old)
{
	const struct rp_durable_record *r = &dq->record;

	if (old->epoch >= dq->downgrade.epoch)
		return false;
	if (!r->version)
		return dq->downgrade.is_to_memory;
	return r->uid != old->uid && r->claim == dq->claim;
}

void rp_durable_set_record(
	struct rp_durable *d, struct rp_span name, struct rp_span record, uint64_t now_ns)
{
	struct queue *q = directory_find(d->qs, name, rp_queue_hash(name.data, name.length));
	struct rp_durable_record next = {0}, old;
	struct durable_queue *dq;

	d->qs->now_ns = now_ns;
	if (record.length > 0 && !rp_durable_record_read(record, &next)) {
		suspend(open_by_name(d, name));
		return;
	}
	if (record.length == 0 && (!q || !q->durable))
		return;
	dq = open_by_name(d, name);
	old = dq->record;
	if (dq->is_suspended) {
		dq->is_suspended = false;
		election_restart(dq);
	}
	if (next.version == old.version)
		return;
	dq->record = next;
	dq->propose_ns = 0;
	if (dq->leader)
		dq->leader->is_proposing = false;
	if ((next.uid == old.uid && next.epoch == old.epoch) || keep_memory_queue(dq))
		return;
	leave_memory_queue(dq);
	if (!continues_downgrade(dq, &old))
		dedup_discard(d->qs, &dq->downgrade.window);
	if (dq->copy && dq->copy->by_uid.key == old.uid && next.uid != old.uid)
		dq->copy->foreign = false;
	if (!next.version && old.dispatcher == self_of(dq))
		d->qs->ops->released(d->qs->ctx, name, dq->q->epoch);
	dq->session = dq->claim_after_ns = 0;
	dq->surplus_ns = RP_NEVER;
	/* A claim applies only to the version of the record on which the claim is based. */
	if (next.claim != dq->claim || dq->handover_frame.uid != next.uid) {
		vector_free(&d->io_memory, &dq->handover);
		dq->handover_frame.uid = 0;
	}
	if (next.claim != dq->claim)
		dq->claim = 0;
	if (dq->leader)
		leader_stop(dq, 0);
	election_restart(dq);
	serve_follow_record(dq);
	follow_record(dq);
}

/* Gives each copy whose name was in a damaged part of the log to the record with the copy's uid. */
static void assign_unnamed_copies(struct rp_durable *d)
{
	struct rp_list *n, *next;

	rp_list_foreach (n, &d->queues) {
		struct durable_queue *dq = queue_of(n);
		struct rp_hmap_node *found = rp_hmap_find(&d->copies_by_uid, dq->record.uid);
		struct copy *copy = found ? RP_CONTAINER_OF(found, struct copy, by_uid) : NULL;

		if (!copy || copy->queue || !dq->record.version || (dq->copy && dq->copy->foreign))
			continue;
		if (dq->copy)
			copy_set_aside(dq->copy);
		copy_assign(copy, dq);
		d->stats.copies_damaged++;
	}
	rp_list_foreach_safe (n, next, &d->copies) {
		struct copy *copy = rp_list_entry(n, struct copy, link);

		if (copy->queue)
			continue;
		if (copy->logs[SPACE_MESSAGES]->live > 0)
			RP_LOG(RP_LOG_QUEUE, RP_LOG_WARNING,
				"setting aside the files of %ju messages, because the damaged write-ahead log does not name their queue and no queue has a record for them",
				(uintmax_t)copy->logs[SPACE_MESSAGES]->live);
		copy_set_aside(copy);
	}
}

void rp_durable_set_ready(struct rp_durable *d, uint64_t now_ns)
{
	d->qs->now_ns = d->ready_ns = now_ns;
	assign_unnamed_copies(d);
	d->ready = true;
	wake_all(d);
}

/* The indexes must not be ahead of the log, so the log first gets all pending changes. */
static void commit_checkpoint(struct rp_durable *d)
{
	struct rp_list *n;

	rp_list_foreach (n, &d->queues) {
		if (queue_of(n)->leader)
			leader_flush(queue_of(n));
	}
	checkpoint_commit(d);
}

uint64_t rp_durable_flush(struct rp_durable *d, uint64_t now_ns)
{
	uint64_t checkpoint_ns, cache_ns, disk_ns;
	bool is_freeing =
		!rp_list_empty(&d->deleted) && !copy_free_deleted(d, d->qs->config.work_max);

	d->qs->now_ns = now_ns;
	if (d->checkpoint.state == CHECKPOINT_SYNCED)
		commit_checkpoint(d);
	if (d->changes.capacity + d->items.bytes.capacity > SCRATCH_KEEP_BYTES) {
		vector_free(&d->io_memory, &d->changes);
		vector_free(&d->io_memory, &d->items.bytes);
	}
	checkpoint_ns = checkpoint_flush(d);
	cache_ns = cache_flush(d);
	disk_ns = disk_flush(d, checkpoint_pauses_log(d));
	return is_freeing ? now_ns : RP_MIN(RP_MIN(checkpoint_ns, cache_ns), disk_ns);
}

static void on_disk_failure(struct rp_durable *d)
{
	struct rp_list *n;

	if (d->disk.failed)
		return;
	d->disk.failed = true;
	rp_list_foreach (n, &d->copies) {
		struct copy *copy = rp_list_entry(n, struct copy, link);

		if (copy->on_disk) {
			copy->incarnation = 0;
			d->stats.copies_damaged++;
		}
	}
	wake_all(d);
}

void rp_durable_complete(
	struct rp_durable *d, enum rp_durable_worker worker, bool ok, uint64_t now_ns)
{
	d->qs->now_ns = now_ns;
	if (worker == RP_DURABLE_READER)
		cache_on_read(d);
	else if (!ok)
		on_disk_failure(d);
	else if (worker == RP_DURABLE_LOG_WRITER)
		disk_written(d);
	else
		checkpoint_on_written(d);
}

int rp_durable_accept_loss(struct rp_durable *d, struct rp_span name, uint64_t now_ns)
{
	struct queue *q = directory_find(d->qs, name, rp_queue_hash(name.data, name.length));

	d->qs->now_ns = now_ns;
	if (!d->ready)
		return -EAGAIN;
	return q && q->durable && q->durable->record.version ? election_accept_loss(q->durable)
							     : -ENOENT;
}

/* ---- Inspection ---- */

static void describe(const struct durable_queue *dq, struct rp_durable_info *info)
{
	const struct rp_durable_record *r = &dq->record;

	*info = (struct rp_durable_info){.name = queue_name(dq->q),
		.state = dq->refusal == RP_Q_OFFLINE	  ? RP_DURABLE_OFFLINE
			 : dq->refusal == RP_Q_FEW_COPIES ? RP_DURABLE_FEW_COPIES
			 : has_memory_state(dq->q)	  ? RP_DURABLE_CONVERTING
			 : dq->session || dq->confirmed	  ? RP_DURABLE_REMOTE
							  : RP_DURABLE_STARTING,
		.dispatcher = r->dispatcher,
		.epoch = r->epoch,
		.storage = r->storage,
		.messages = dq->copy ? dq->copy->logs[SPACE_MESSAGES]->live : 0,
		.bytes = dq->copy ? dq->copy->logs[SPACE_MESSAGES]->bytes : 0};
	if (rp_durable_record_is_memory(r))
		info->storage.durability = RP_QUEUE_MEMORY;
	if (dq->leader) {
		leader_describe(dq, info);
		return;
	}
	for (unsigned i = 0; i < r->count; i++)
		info->copies[info->copy_count++] =
			(struct rp_durable_copy_info){.node = r->copy_set[i].node,
				.state = !reaches(dq, r->copy_set[i].node) ? "unreachable"
					 : info->state == RP_DURABLE_OFFLINE &&
							 !election_is_complete(dq, r->copy_set[i])
						 ? "incomplete"
						 : "in copy set"};
}

void rp_durable_list(struct rp_durable *d, uint64_t now_ns,
	void (*fn)(void *ctx, const struct rp_durable_info *info), void *ctx)
{
	struct rp_durable_info info;
	struct rp_list *n;

	d->qs->now_ns = now_ns;
	rp_list_foreach (n, &d->queues) {
		describe(queue_of(n), &info);
		fn(ctx, &info);
	}
}

static void describe_for_stop(const struct durable_queue *dq, struct rp_stop_queue *out)
{
	const struct rp_durable_settings *settings = &dq->d->settings;
	const struct rp_durable_record *r = &dq->record;

	*out = (struct rp_stop_queue){.name = queue_name(dq->q),
		.storage = r->storage,
		.has_complete_copy = record_has_own_copy(dq),
		.is_on_disk = dq->copy && copy_is_on_disk(dq->copy),
		.messages = dq->copy ? dq->copy->logs[SPACE_MESSAGES]->live : 0,
		.is_offline = dq->refusal == RP_Q_OFFLINE,
		.is_candidate = follower_is_candidate(dq)};
	for (uint32_t i = 0; i < settings->node_count; i++)
		out->node_count += !queue_isolated(dq->d->qs, dq->q, settings->nodes[i]);
	for (unsigned i = 0; i < r->count; i++) {
		if (r->copy_set[i].node != self_of(dq))
			out->others[out->other_count++] = (struct rp_stop_copy){r->copy_set[i].node,
				dq->leader ? leader_standing(dq, r->copy_set[i])
					   : election_standing(dq, r->copy_set[i])};
	}
}

void rp_durable_check_stop(struct rp_durable *d, uint64_t now_ns, struct rp_stop_check *check)
{
	struct rp_stop_queue queue;
	struct rp_list *n;

	d->qs->now_ns = now_ns;
	rp_list_foreach (n, &d->queues) {
		/* A queue without a copy set has no messages. */
		if (queue_of(n)->record.count == 0)
			continue;
		describe_for_stop(queue_of(n), &queue);
		rp_stop_check_add(check, &queue);
	}
}

void rp_durable_stats(struct rp_durable *d, uint64_t now_ns, struct rp_durable_stats *stats)
{
	struct rp_durable_info info;
	struct rp_list *n;

	d->qs->now_ns = now_ns;
	*stats = d->stats;
	stats->log_bytes = d->disk.file_bytes + d->disk.last_bytes;
	stats->index_bytes = d->cache.index_bytes;
	stats->cache_bytes = d->cache.pager.bodies.used_bytes;
	stats->disk_full = refuses_puts(d);
	stats->disk_failed = d->disk.failed;
	rp_list_foreach (n, &d->queues) {
		describe(queue_of(n), &info);
		stats->queues += queue_of(n)->record.version != 0;
		stats->queues_degraded += info.state == RP_DURABLE_DEGRADED;
		stats->queues_few_copies += info.state == RP_DURABLE_FEW_COPIES;
		stats->queues_offline += info.state == RP_DURABLE_OFFLINE;
		stats->copies += queue_of(n)->copy != NULL;
		stats->messages += info.messages;
		stats->messages_missing += queue_of(n)->copy ? queue_of(n)->copy->missing : 0;
		stats->copies_unreadable += copy_unreadable_at(queue_of(n)->copy) != RP_NEVER;
		for (unsigned i = 1; i < info.copy_count; i++)
			stats->lag_bytes += info.copies[i].lag_bytes;
	}
}

uint64_t rp_durable_message_count(const struct rp_queues *qs)
{
	const struct rp_list *n;
	uint64_t count = 0;

	if (!qs->journal)
		return 0;
	rp_list_foreach (n, &qs->durable->queues) {
		const struct leader *l = queue_of(n)->leader;

		if (l && l->state)
			count += backlog_depth(l->state);
	}
	return count;
}
