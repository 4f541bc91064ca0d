/* SPDX-License-Identifier: Apache-2.0 */

/* Placement, the transfer protocol and the split-brain merge. See transfer.h. */

#include <base/util/log.h>
#include <queue/schedule/backlog.h>
#include <queue/schedule/consumer.h>
#include <queue/log/dedup.h>
#include <queue/dispatch/dispatcher.h>
#include <queue/dispatch/job.h>
#include <queue/journal.h>
#include <queue/relay/ownership.h>
#include <queue/relay/publisher.h>
#include <queue/transfer/replica.h>
#include <queue/relay/subscriber.h>
#include <queue/schedule/rate.h>
#include <queue/transfer/transfer.h>

#define TRANSFERS_MAX 256
#define RETRY_NS (100 * RP_NS_PER_MS)
#define REFUSED_NS RP_NS_PER_S

enum transfer_state {
	TRANSFER_OFFERED,  /* The target has been asked to reserve memory. */
	TRANSFER_COPYING,  /* The log is being sent. */
	TRANSFER_SYNCING,  /* The target has been asked to confirm that its copy is current. */
	TRANSFER_SYNCED,   /* The source waits for its open calls to other queues. */
	TRANSFER_STOPPED,  /* The source has stopped, and the delivery state is being sent. */
	TRANSFER_GRANTING, /* The source waits for the target's confirmation of the grant. */
	TRANSFER_REGRANT,  /* The grant may have been lost, and has to be offered again. */
	TRANSFER_MERGING,
	TRANSFER_ENDED, /* The target is the dispatcher, and the state is being freed. */
};

struct transfer {
	struct rp_list link;
	struct rp_hmap_node by_id;
	struct queue *queue;
	struct state *state;
	enum transfer_state step;
	struct replica to;
	uint64_t incarnation; /* The target's incarnation. */
	uint64_t progress_ns; /* The last time at which the target was heard from or written to. */
	struct frame_grant grant;
	struct vector merging; /* The messages of the merge command that is open, if any. */
	uint32_t merge_count;  /* The most messages in the next merge command. */
	/* The last key of the window that has been merged, and the last key of the open command. */
	struct dedup_key *merged_key, *merging_key;
};

/* The target's side of a transfer. */
struct follower {
	struct rp_hmap_node by_id;
	struct state *state;
	uint64_t node;
	uint64_t heard_ns;
	uint64_t reserved_bytes; /* The part of the reservation that the copy does not use yet. */
};

static struct transfer *transfer_of(const struct rp_list *n)
{
	return rp_list_entry(n, struct transfer, link);
}

static void send_signal(
	struct rp_queues *qs, uint32_t hash, uint64_t node, enum frame_type type, uint64_t id)
{
	struct frame_accept *out =
		frame_send_raw(qs, node, hash, type, id, (struct rp_span){0}, sizeof(*out));

	out->incarnation = qs->incarnation;
}

/* ---- The target ---- */

static void follower_unreserve(struct rp_queues *qs, struct follower *fo, uint64_t bytes)
{
	bytes = RP_MIN(bytes, fo->reserved_bytes);
	fo->reserved_bytes -= bytes;
	memory_charge(&qs->memory, -(int64_t)bytes);
}

/* Frees a queue's follower, and returns the follower's state. */
static struct state *follower_take(struct rp_queues *qs, struct queue *q)
{
	struct follower *fo = q->roles->follower;
	struct state *s = fo->state;

	follower_unreserve(qs, fo, UINT64_MAX);
	rp_hmap_remove(&qs->followers, &fo->by_id);
	memory_free(&qs->memory, fo, sizeof(*fo));
	q->roles->follower = NULL;
	queue_wake(qs, q);
	return s;
}

static void follower_drop(struct rp_queues *qs, struct queue *q)
{
	if (q->roles->follower)
		state_free(follower_take(qs, q), RP_QUEUE_TRANSFERRED);
}

static bool may_inherit(const struct queue *q, uint32_t epoch)
{
	return !queue_is_durable(q) && q->ownership != OWNERSHIP_LOCAL && q->epoch <= epoch &&
	       epoch <= RP_EPOCH_MAX;
}

static enum frame_type answer_offer(struct rp_queues *qs, struct queue *q, const struct frame *f)
{
	const struct frame_offer *offer = f->fixed;
	bool repeated = offer->incarnation != 0;
	struct follower *fo = q->roles->follower;

	if (q->installed == f->to)
		return FRAME_GRANTED;
	/*
	 * Only the follower that the grant was made for can be sure that the state has not been
	 * served.
	 */
	if (repeated && (!fo || fo->by_id.key != f->to || offer->incarnation != qs->incarnation))
		return FRAME_REFUSE;
	if (!repeated && (qs->mode != RP_QUEUES_SERVING || !qs->online))
		return FRAME_REFUSE;
	if (!may_inherit(q, offer->epoch) || queue_isolated(qs, q, f->node))
		return FRAME_REFUSE;
	follower_drop(qs, q);
	if (!repeated &&
		!memory_fits(&qs->memory, offer->bytes, offer->bytes < MEMORY_SEGMENT_BYTES))
		return FRAME_REFUSE;
	fo = q->roles->follower = memory_alloc(&qs->memory, sizeof(*fo));
	*fo = (struct follower){.state = state_new(qs, q, PHASE_FROZEN),
		.node = f->node,
		.heard_ns = qs->now_ns,
		.reserved_bytes = repeated ? 0 : offer->bytes};
	memory_charge(&qs->memory, (int64_t)fo->reserved_bytes);
	rp_hmap_add(&qs->followers, &fo->by_id, f->to);
	return FRAME_ACCEPT;
}

static bool install(struct rp_queues *qs, struct queue *q, const struct frame *f)
{
	const struct frame_grant *grant = f->fixed;
	const struct frame_owner known = {q->owner, q->epoch};
	struct state *s = q->roles->follower->state;

	if (!may_inherit(q, grant->epoch) || grant->next_id <= s->last_id ||
		!id_fits_epoch(grant->next_id, grant->epoch))
		return false;
	q->roles->state = follower_take(qs, q);
	state_set_phase(s, PHASE_SERVING);
	rate_inherit(s);
	s->pin_node = grant->pin_node;
	q->first_id = grant->first_id;
	q->next_id = grant->next_id;
	q->installed = f->to;
	qs->inherited_until_ns = qs->now_ns + 2 * qs->config.dead_after_ns;
	ownership_take(qs, q, grant->epoch, grant->pinned);
	/* A rival may have claimed the same epoch, and still wins if its node id is higher. */
	ownership_learn(qs, q, known.epoch, known.node);
	COUNT(qs, q, transfers_in, 1);
	if (s->asks_journal)
		qs->journal->on_policy(s);
	return true;
}

static void follower_on_frame(struct rp_queues *qs, struct follower *fo, const struct frame *f)
{
	struct queue *q = fo->state->queue;
	uint32_t hash = queue_hash(q);

	fo->heard_ns = qs->now_ns;
	follower_unreserve(qs, fo, f->rest.length);
	if (f->type == FRAME_ABORT) {
		follower_drop(qs, q);
	} else if (f->type == FRAME_SYNC) {
		send_signal(qs, hash, f->node, FRAME_SYNCED, f->to);
	} else if (f->type == FRAME_GRANT
			   ? !install(qs, q, f)
			   : memory_is_overdrawn(&qs->memory) || !replica_apply(fo->state, f)) {
		follower_drop(qs, q);
		send_signal(qs, hash, f->node, FRAME_REFUSE, f->to);
	} else if (f->type == FRAME_GRANT) {
		send_signal(qs, hash, f->node, FRAME_GRANTED, f->to);
	}
}

/* ---- The source ---- */

static bool is_granted(const struct transfer *t)
{
	return t->step >= TRANSFER_STOPPED;
}

static struct transfer *copying_transfer(const struct queue *q)
{
	const struct rp_list *list = &q->roles->transfers;

	return !rp_list_empty(list) && !is_granted(transfer_of(list->prev))
		       ? transfer_of(list->prev)
		       : NULL;
}

bool transfer_is_copying(const struct queue *q)
{
	return copying_transfer(q) != NULL;
}

static struct transfer *transfer_new(struct rp_queues *qs, struct queue *q)
{
	struct transfer *t = memory_alloc(&qs->memory, sizeof(*t));

	*t = (struct transfer){.queue = q,
		.state = dispatcher_state(qs, q),
		.to.id = next_serial(qs),
		.progress_ns = qs->now_ns};
	rp_list_push_back(&q->roles->transfers, &t->link);
	rp_hmap_add(&qs->transfers, &t->by_id, t->to.id);
	return t;
}

static void transfer_free(struct rp_queues *qs, struct transfer *t)
{
	if (is_granted(t))
		state_free(t->state, RP_QUEUE_TRANSFERRED);
	rp_list_remove(&t->link);
	rp_hmap_remove(&qs->transfers, &t->by_id);
	vector_free(&qs->memory, &t->merging);
	queue_wake(qs, t->queue);
	memory_free(&qs->memory, t, sizeof(*t));
}

/* Gives up a transfer that has not been granted. The source simply keeps serving. */
static void transfer_abort(struct rp_queues *qs, struct transfer *t, uint64_t wait_ns)
{
	struct queue *q = t->queue;

	send_signal(qs, queue_hash(q), t->to.node, FRAME_ABORT, t->to.id);
	replica_rewind(t->state);
	state_set_phase(t->state, PHASE_SERVING);
	q->roles->transfer_after_ns = qs->now_ns + wait_ns;
	transfer_free(qs, t);
}

static void send_offer(struct rp_queues *qs, struct transfer *t)
{
	const struct log *log = &t->state->backlog.log;
	struct queue *q = t->queue;
	struct frame_offer *out = frame_send_raw(
		qs, t->to.node, queue_hash(q), FRAME_OFFER, t->to.id, queue_name(q), sizeof(*out));

	*out = (struct frame_offer){
		.bytes = log->bytes + log->live * sizeof(struct log_desc) +
			 t->state->replies.unwritten_bytes,
		.incarnation = t->incarnation,
		.epoch = is_granted(t) ? t->grant.epoch : q->epoch + 1,
	};
}

/*
 * Sends the attached consumers to the successor. Unless `all` is set, the function returns false
 * when the work budget runs out.
 */
static bool redirect_consumers(struct state *s, bool all)
{
	struct queue *q = s->queue;

	work_allow(s->qs);
	for (const struct rp_list *n = s->consumers.all.next; n != &s->consumers.all; n = n->next) {
		struct consumer *c = rp_list_entry(n, struct consumer, link);
		struct frame_owner *out;

		if (c->state > CONSUMER_BLOCKED)
			continue;
		if (!all && !work_take(s->qs, REATTACH_WORK))
			return false;
		consumer_suspect(c);
		out = frame_send(s->qs, q, c->node, FRAME_MOVED, c->attach_id, sizeof(*out));
		*out = (struct frame_owner){q->owner, q->epoch};
	}
	return true;
}

/* Continues to send the delivery state, and finally sends the grant. */
static void send_grant(struct rp_queues *qs, struct transfer *t)
{
	struct frame_grant *out;

	t->progress_ns = qs->now_ns;
	if (!t->to.desc_id && !redirect_consumers(t->state, false)) {
		queue_wake(qs, t->queue);
		return;
	}
	if (!replica_send_delivery_state(t->state, &t->to, false))
		return;
	t->step = TRANSFER_GRANTING;
	out = frame_send(qs, t->queue, t->to.node, FRAME_GRANT, t->to.id, sizeof(*out));
	*out = t->grant;
}

static void grant_start(struct rp_queues *qs, struct transfer *t)
{
	t->step = TRANSFER_STOPPED;
	t->to = (struct replica){.node = t->to.node, .id = t->to.id};
	replica_send_changes(t->state, &t->to, true);
	send_grant(qs, t);
}

/* Stops serving a state. The view must already name the successor. */
static void retire(struct rp_queues *qs, struct queue *q)
{
	struct state *s = q->roles->state;

	if (s->clearing)
		clearing_end(s, RP_Q_NOT_HOLDER);
	state_set_phase(s, PHASE_FROZEN);
	q->roles->state = NULL;
	ownership_yield(qs, q);
}

static void grant(struct rp_queues *qs, struct transfer *t)
{
	struct queue *q = t->queue;
	struct state *s = t->state;

	t->grant.epoch = epoch_after(qs, q->epoch);
	t->grant.first_id = q->first_id;
	t->grant.next_id = q->next_id;
	t->grant.pin_node = s->pin_node == t->to.node ? 0 : s->pin_node;
	if (t->grant.epoch == 0) {
		transfer_abort(qs, t, REFUSED_NS);
		return;
	}
	ownership_learn(qs, q, t->grant.epoch, t->to.node);
	retire(qs, q);
	grant_start(qs, t);
	COUNT(qs, q, transfers_out, 1);
}

/* ---- Merging ---- */

static void merge_start(struct rp_queues *qs, struct transfer *t)
{
	struct state *s = t->state;
	struct rp_list *n, *next;

	t->step = TRANSFER_MERGING;
	t->merge_count = UINT32_MAX;
	t->progress_ns = qs->now_ns;
	state_set_phase(s, PHASE_MERGING);
	replica_rewind(s);
	redirect_consumers(s, true);
	consumers_close_all(s, FAILURE_LEFT);
	while (!replies_free(s))
		work_allow(qs);
	rp_list_foreach_safe (n, next, &s->backlog.entry_list) {
		struct entry *e = rp_list_entry(n, struct entry, all);

		/*
		 * An open merge delays every drain, so the merge waits only briefly for a reply
		 * queue. That queue can also end the job by itself, at the real deadline.
		 */
		if (e->kind == ENTRY_JOB)
			e->deadline_ns = RP_MIN(e->deadline_ns, qs->now_ns);
		if (e->state == ENTRY_DISCARDING && !e->call)
			entry_set_state(e, ENTRY_DISCARDING);
		else if (e->state != ENTRY_DISCARDING && e->kind == ENTRY_JOB)
			job_fail(e, RP_QUEUE_WORKER_LOST);
	}
	queue_wake(qs, t->queue);
}

static bool is_mergeable(const struct log_ref *r)
{
	const struct entry *e = log_desc(r)->owner;

	return log_desc(r)->state != DESC_ENTRY || e->state != ENTRY_DISCARDING;
}

static void on_merged(
	struct rp_queues *qs, struct queue *q, uint64_t token, const struct rp_queue_result *result)
{
	struct transfer *t =
		RP_CONTAINER_OF(rp_hmap_find(&qs->transfers, token), struct transfer, by_id);
	const struct frame_records *head = (const void *)t->merging.data;
	const struct frame_record *records = (const void *)(head + 1);
	struct log_ref r;

	for (uint32_t i = 0; result->status == RP_Q_OK && i < head->count; i++) {
		if (log_find(&t->state->backlog.log, records[i].id, &r))
			backlog_remove(t->state, &r, RP_QUEUE_MERGED);
	}
	/* A winner with an earlier version finds the keys invalid. */
	if (head->count == 0 && (result->status == RP_Q_OK || result->status == RP_Q_INVALID))
		t->merged_key = t->merging_key;
	/* A winner that is nearly full may still have room for fewer messages. */
	t->merge_count = result->status == RP_Q_OK ? 2 * head->count : head->count / 2;
	t->progress_ns = qs->now_ns + (result->status == RP_Q_OK ? 0 : RETRY_NS);
	t->merging.length = 0;
	queue_wake(qs, q);
}

static void submit_merge(struct rp_queues *qs, struct transfer *t)
{
	void *body = publisher_submit(
		qs, t->queue, RP_QUEUE_MERGE, (uint32_t)t->merging.length, 0, on_merged, t->to.id);

	memcpy(body, t->merging.data, t->merging.length);
}

/* The keys follow the messages, so that a key never confirms a message that the winner lacks. */
static void merge_keys(struct rp_queues *qs, struct transfer *t)
{
	struct frame_records *head = vector_append(&qs->memory, &t->merging, sizeof(*head));

	head->count = 0;
	t->merging_key = dedup_encode(t->state, t->merged_key, &t->merging);
	submit_merge(qs, t);
}

/* Only one merge command is open at a time, so that a refusal cannot reorder the messages. */
static void merge_step(struct rp_queues *qs, struct transfer *t)
{
	struct state *s = t->state;

	dispatcher_start_calls(s);
	if (t->merging.length > 0)
		return;
	if (s->backlog.log.live == 0 && t->merged_key == s->dedup.newest) {
		transfer_free(qs, t);
	} else if (qs->now_ns < t->progress_ns) {
		queue_wake_by(qs, t->queue, t->progress_ns);
	} else if (s->backlog.log.live == 0) {
		merge_keys(qs, t);
	} else if (s->backlog.log.live > s->backlog.entries[ENTRY_DISCARDING]) {
		replica_encode(s, 0, RP_MAX(t->merge_count, 1u), is_mergeable, &t->merging);
		submit_merge(qs, t);
	}
}

/*
 * Claims a higher epoch if the winner stays unreachable. The winner may have crashed, and its
 * record would otherwise hide the remaining dispatchers from each other for ever.
 */
static void outbid_later(struct rp_queues *qs, struct queue *q)
{
	struct roles *r = q->roles;
	uint32_t epoch = epoch_after(qs, q->epoch);

	if (!r->outbid_ns)
		r->outbid_ns = qs->now_ns + qs->config.dead_after_ns;
	if (qs->now_ns < r->outbid_ns)
		queue_wake_by(qs, q, r->outbid_ns);
	else if (epoch)
		ownership_take(qs, q, epoch, q->pinned);
}

void transfer_give_up(struct rp_queues *qs, struct queue *q)
{
	struct transfer *t = copying_transfer(q);

	if (t)
		transfer_abort(qs, t, 0);
	t = transfer_new(qs, q);
	retire(qs, q);
	merge_start(qs, t);
}

/* A dispatcher yields to a higher (epoch, node) only when the messages can be sent to that node. */
static void yield_if_beaten(struct rp_queues *qs, struct queue *q)
{
	struct state *s = q->roles->state;

	if (s && !queue_reaches(qs, q, q->owner)) {
		outbid_later(qs, q);
		return;
	}
	if (!s) {
		ownership_yield(qs, q);
		return;
	}
	RP_LOG(RP_LOG_QUEUE, RP_LOG_WARNING,
		"queue %.*s: another node is the dispatcher at epoch %u; merging %u messages into it",
		(int)q->name_bytes, q->name, q->epoch, backlog_depth(s));
	COUNT(qs, q, ownership_lost, 1);
	transfer_give_up(qs, q);
}

/* ---- Placement ---- */

static bool is_candidate(const struct rp_queues *qs, const struct peer *p)
{
	return p && p->state == RP_NODE_ONLINE && p->reachable && qs->now_ns >= p->refuses_until_ns;
}

static bool may_receive(const struct rp_queues *qs, const struct queue *q, uint64_t node)
{
	return is_candidate(qs, peer_find(qs, node)) && !queue_isolated(qs, q, node);
}

static bool has_queue_for(const struct rp_queues *qs, const struct rp_list *list, uint64_t node)
{
	const struct rp_list *n;

	rp_list_foreach (n, list) {
		const struct queue *q = rp_list_entry(n, struct queue, link);

		if (q->durable ? qs->journal->is_movable(q)
			       : q->ownership == OWNERSHIP_LOCAL && !queue_isolated(qs, q, node))
			return true;
	}
	return false;
}

bool transfer_has_peer(const struct rp_queues *qs)
{
	for (uint32_t i = 0; i < qs->peer_count; i++) {
		if (qs->peers[i].state == RP_NODE_ONLINE && qs->peers[i].reachable)
			return true;
	}
	return false;
}

bool transfer_has_movable(const struct rp_queues *qs, bool willing)
{
	/* A durable queue is no longer local while its dispatcher commits the last changes. */
	for (uint32_t i = 0; (qs->local_count > 0 || qs->journal) && i < qs->peer_count; i++) {
		const struct peer *p = &qs->peers[i];

		if (p->state != RP_NODE_ONLINE || !p->reachable ||
			(willing && p->refusing_ns && qs->now_ns - p->refusing_ns >= REFUSED_NS))
			continue;
		if (has_queue_for(qs, &qs->dormant, p->node) ||
			has_queue_for(qs, &qs->idle, p->node) ||
			has_queue_for(qs, &qs->active, p->node))
			return true;
	}
	return false;
}

/* Returns the first active consumer on a node that could take the queue, or NULL. */
static const struct consumer *remote_consumer(const struct state *s)
{
	const struct rp_list *n;

	rp_list_foreach (n, &s->consumers.all) {
		const struct consumer *c = rp_list_entry(n, struct consumer, link);

		if (c->state == CONSUMER_ACTIVE && may_receive(s->qs, s->queue, c->node))
			return c;
	}
	return NULL;
}

/* A draining node prefers the node of a consumer, and otherwise spreads its queues by hash. */
static uint64_t drain_target(const struct rp_queues *qs, const struct queue *q)
{
	const struct consumer *c = q->roles->state ? remote_consumer(q->roles->state) : NULL;

	for (uint32_t i = 0; !c && i < qs->peer_count; i++) {
		uint64_t node = qs->peers[(queue_hash(q) + (uint64_t)i) % qs->peer_count].node;

		if (may_receive(qs, q, node))
			return node;
	}
	return c ? c->node : 0;
}

/* Returns the node that a serving dispatcher should move the queue to, or 0. */
static uint64_t better_node(struct rp_queues *qs, struct queue *q, struct state *s)
{
	const struct consumer *c;

	if (s->pin_node == qs->config.node && !q->pinned)
		ownership_take(qs, q, q->epoch, true);
	if (q->pinned)
		s->pin_node = 0;
	if (s->consumers.local > 0)
		return 0;
	if (s->pin_node && may_receive(qs, q, s->pin_node))
		return s->pin_node;
	s->pin_node = 0;
	if (s->consumers.active == 0 || (q->pinned && s->consumers.by_uuid.count > 1))
		return 0;
	c = remote_consumer(s);
	if (c && (!q->pinned ||
			 (c->unacked == 0 && qs->now_ns - c->attached_ns >= qs->config.pin_ns)))
		return c->node;
	queue_wake_by(qs, q, qs->now_ns + RP_MIN(qs->config.pin_ns / 4, REFUSED_NS));
	return 0;
}

static void place(struct rp_queues *qs, struct queue *q)
{
	struct roles *r = q->roles;
	bool draining = qs->mode != RP_QUEUES_SERVING;
	uint64_t node = 0;
	struct transfer *t;

	if (draining)
		node = drain_target(qs, q);
	else if (r->state && q->owner == qs->config.node)
		node = better_node(qs, q, r->state);
	if (!node)
		return;
	if (qs->now_ns < r->transfer_after_ns || qs->transfers.count >= TRANSFERS_MAX ||
		(r->state && r->state->clearing) || qs->ops->records_congested(qs->ctx)) {
		queue_wake_by(qs, q, RP_MAX(r->transfer_after_ns, qs->now_ns + RETRY_NS / 10));
		return;
	}
	t = transfer_new(qs, q);
	t->to.node = node;
	t->grant.pinned = !draining && t->state->pin_node == node;
	COUNT(qs, q, pins, !draining && q->pinned);
	send_offer(qs, t);
}

/* ---- Driving the source ---- */

static void source_on_frame(struct rp_queues *qs, struct transfer *t, const struct frame *f)
{
	const struct frame_accept *in = f->fixed;
	struct peer *p = peer_find(qs, f->node);

	queue_wake(qs, t->queue);
	t->progress_ns = qs->now_ns;
	if (p && (f->type != FRAME_REFUSE || !p->refusing_ns))
		p->refusing_ns = f->type == FRAME_REFUSE ? qs->now_ns : 0;
	if (f->type == FRAME_REFUSE && is_granted(t)) {
		merge_start(qs, t);
	} else if (f->type == FRAME_REFUSE) {
		if (p)
			p->refuses_until_ns = qs->now_ns + RETRY_NS;
		transfer_abort(qs, t, RETRY_NS / 2);
	} else if (f->type == FRAME_GRANTED && is_granted(t)) {
		const struct queue *q = t->queue;

		/* This node may exit before the record has spread. */
		if (qs->mode != RP_QUEUES_SERVING && q->ownership == OWNERSHIP_REMOTE)
			ownership_announce(qs, q, (struct frame_owner){q->owner, q->epoch});
		replica_rewind(t->state);
		t->step = TRANSFER_ENDED;
	} else if (f->type == FRAME_ACCEPT && t->step == TRANSFER_GRANTING) {
		replica_rewind(t->state);
		grant_start(qs, t);
	} else if (f->type == FRAME_ACCEPT && t->step == TRANSFER_OFFERED) {
		t->incarnation = in->incarnation;
		t->step = TRANSFER_COPYING;
	} else if (f->type == FRAME_SYNCED && t->step == TRANSFER_SYNCING) {
		t->step = TRANSFER_SYNCED;
		state_set_phase(t->state, PHASE_QUIESCING);
	}
}

static void source_step(struct rp_queues *qs, struct transfer *t)
{
	struct queue *q = t->queue;

	if (t->step == TRANSFER_MERGING) {
		merge_step(qs, t);
		return;
	}
	if (t->step == TRANSFER_ENDED) {
		if (state_dismantle(t->state, RP_QUEUE_TRANSFERRED))
			transfer_free(qs, t);
		else
			queue_wake(qs, q);
		return;
	}
	if (t->step == TRANSFER_STOPPED)
		send_grant(qs, t);
	if (qs->now_ns - t->progress_ns >= qs->config.dead_after_ns) {
		if (is_granted(t))
			merge_start(qs, t);
		else
			transfer_abort(qs, t, RETRY_NS);
		return;
	}
	queue_wake_by(qs, q, t->progress_ns + qs->config.dead_after_ns);
	if (t->step == TRANSFER_REGRANT && queue_reaches(qs, q, t->to.node)) {
		t->step = TRANSFER_GRANTING;
		send_offer(qs, t);
	}
	if (t->step == TRANSFER_OFFERED || is_granted(t))
		return;
	if (t->step == TRANSFER_COPYING && !queue_congested(qs, q, t->to.node))
		t->progress_ns = qs->now_ns;
	if (!replica_send_changes(t->state, &t->to, false))
		return;
	if (t->step == TRANSFER_COPYING) {
		t->step = TRANSFER_SYNCING;
		send_signal(qs, queue_hash(q), t->to.node, FRAME_SYNC, t->to.id);
	} else if (t->step == TRANSFER_SYNCED && t->state->call_count == 0 &&
		   !state_has_leavers(t->state)) {
		grant(qs, t);
	}
}

RP_NOINLINE void transfer_step(struct rp_queues *qs, struct queue *q)
{
	struct roles *r = q->roles;
	struct rp_list *n, *next;

	if (r->follower) {
		/* The source gives up after dead_after_ns. The follower must outlast the source. */
		uint64_t at_ns = r->follower->heard_ns + 2 * qs->config.dead_after_ns;

		if (qs->now_ns >= at_ns)
			follower_drop(qs, q);
		else
			queue_wake_by(qs, q, at_ns);
	}
	if (q->ownership == OWNERSHIP_LOCAL && q->owner != qs->config.node)
		yield_if_beaten(qs, q);
	if (q->ownership == OWNERSHIP_LOCAL && !q->durable && !copying_transfer(q))
		place(qs, q);
	rp_list_foreach_safe (n, next, &r->transfers)
		source_step(qs, transfer_of(n));
}

RP_NOINLINE bool transfer_on_frame(struct rp_queues *qs, const struct frame *f)
{
	uint32_t hash;
	struct rp_hmap_node *n;
	struct queue *q;

	if (f->type < FRAME_OFFER) {
		n = rp_hmap_find(&qs->transfers, f->to);
		if (n && RP_CONTAINER_OF(n, struct transfer, by_id)->to.node == f->node &&
			RP_CONTAINER_OF(n, struct transfer, by_id)->step < TRANSFER_MERGING)
			source_on_frame(qs, RP_CONTAINER_OF(n, struct transfer, by_id), f);
		return true;
	}
	if (f->type > FRAME_OFFER) {
		n = rp_hmap_find(&qs->followers, f->to);
		if (n && RP_CONTAINER_OF(n, struct follower, by_id)->node == f->node)
			follower_on_frame(qs, RP_CONTAINER_OF(n, struct follower, by_id), f);
		return true;
	}
	if (f->name.length == 0 || f->to == 0)
		return false;
	hash = rp_queue_hash(f->name.data, f->name.length);
	q = directory_open(qs, f->name, hash);
	send_signal(qs, hash, f->node, q ? answer_offer(qs, q, f) : FRAME_REFUSE, f->to);
	return true;
}

void transfer_on_reset(struct rp_queues *qs, struct queue *q, uint64_t node)
{
	struct rp_list *n, *next;

	rp_list_foreach_safe (n, next, &q->roles->transfers) {
		struct transfer *t = transfer_of(n);

		if (t->to.node != node || t->step >= TRANSFER_MERGING)
			continue;
		if (is_granted(t)) {
			replica_rewind(t->state);
			t->step = TRANSFER_REGRANT;
		} else {
			transfer_abort(qs, t, RETRY_NS / 10);
		}
	}
}

void transfer_set_policy(struct queue *q)
{
	struct rp_list *n;

	rp_list_foreach (n, &q->roles->transfers) {
		struct state *s = transfer_of(n)->state;

		if (transfer_of(n)->step == TRANSFER_ENDED)
			s->policy = queue_policy(s->qs, q);
		else
			state_set_policy(s);
	}
	if (q->roles->follower)
		state_set_policy(q->roles->follower->state);
}

void transfer_free_all(struct rp_queues *qs, struct queue *q)
{
	follower_drop(qs, q);
	while (!rp_list_empty(&q->roles->transfers))
		transfer_free(qs, transfer_of(q->roles->transfers.next));
}
