/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Creates the record of a durable queue, and finds or replaces the queue's dispatcher.
 *
 * The node of any in-sync copy may take over, so safety needs no agreement besides the swap. The
 * nodes still compare their positions first, and the latest copy takes over. That rule keeps
 * nodes from competing, and protects the others from a copy whose disk has silently lost writes.
 * A copy that was read from disk may be an old image, so that copy never skips the comparison.
 */

#include <errno.h>

#include <queue/transfer/transfer.h>

#include <durable/durable_priv.h>

/* A dispatcher that has become unreachable gets this long to come back. */
#define GRACE_NS (200 * RP_NS_PER_MS)
#define PROBE_NS (100 * RP_NS_PER_MS)
#define PROBE_SLOW_NS RP_NS_PER_S
/* A copy that the dispatcher does not need is deleted after this time. */
#define SURPLUS_NS (60 * RP_NS_PER_S)
/* No copy has this incarnation; see random_id(). */
#define INCARNATION_LOST 1

void election_restart(struct durable_queue *dq)
{
	dq->confirmed = false;
	dq->refusal = RP_Q_OK;
	dq->search_ns = RP_NEVER;
	dq->probe_ns = 0;
	vector_free(&dq->d->io_memory, &dq->answers);
}

static struct answer *answer_find(const struct durable_queue *dq, uint64_t node)
{
	for (size_t at = 0; at < dq->answers.length; at += sizeof(struct answer)) {
		if (((struct answer *)(dq->answers.data + at))->node == node)
			return (struct answer *)(dq->answers.data + at);
	}
	return NULL;
}

uint8_t election_memory_flag(const struct queue *q)
{
	return q && (has_memory_state(q) || q->roles->follower ||
			    !rp_list_empty(&q->roles->transfers))
		       ? FLAG_IN_MEMORY
		       : 0;
}

static struct frame_durable own_status(const struct durable_queue *dq, uint64_t uid)
{
	struct frame_durable frame = {
		.uid = uid, .session = dq->record.version, .flags = dq->leader ? FLAG_LEADING : 0};

	if (dq->copy && dq->copy->by_uid.key == uid) {
		frame.incarnation = dq->copy->incarnation;
		frame.position = dq->copy->position;
		frame.flags |= dq->copy->recovered ? FLAG_RECOVERED : 0;
		frame.flags |= repair_is_salvaging(dq) ? FLAG_SALVAGING : 0;
	}
	frame.flags |= dq->q->roles->awaits_record ? election_memory_flag(dq->q) : 0;
	/* A node whose disk is stuck leaves the takeover to others, as a draining node does. */
	if (dq->d->qs->mode != RP_QUEUES_SERVING || now_of(dq) >= disk_stuck_at(dq->d) ||
		now_of(dq) >= copy_unreadable_at(dq->copy))
		frame.flags |= FLAG_DRAINING;
	return frame;
}

void election_on_frame(struct durable_queue *dq, uint64_t node, enum durable_frame_type type,
	const struct frame_durable *frame)
{
	const struct rp_durable_record *r = &dq->record;
	struct answer *a = answer_find(dq, node);

	if (type == DURABLE_PROBE) {
		durable_send(dq, node, DURABLE_STATUS, own_status(dq, frame->uid), 0);
		return;
	}
	/* A dispatcher that has not seen its own record yet will lead in a moment. */
	if (dq->leader || dq->session || frame->uid != r->uid ||
		(node == r->dispatcher && frame->epoch < r->epoch))
		return;
	if (node == r->dispatcher && frame->epoch == r->epoch && (frame->flags & FLAG_LEADING)) {
		bool surplus = dq->copy && !dq->copy->foreign && frame->session == r->version &&
			       r->count >= r->storage.copies && !record_has(r, self_of(dq), 0);

		election_restart(dq);
		dq->confirmed = true;
		dq->probe_ns = now_of(dq) + PROBE_SLOW_NS;
		dq->surplus_ns = surplus ? RP_MIN(dq->surplus_ns, now_of(dq)) : RP_NEVER;
		if (surplus && now_of(dq) - dq->surplus_ns >= SURPLUS_NS)
			copy_discard(
				dq->copy, "other nodes have all the copies that the queue needs");
		return;
	}
	if (node == r->dispatcher)
		dq->confirmed = false;
	if (!a)
		a = vector_append(&dq->d->io_memory, &dq->answers, sizeof(*a));
	*a = (struct answer){node, *frame};
}

/* Returns a record in which this node is the dispatcher of the next epoch. Epoch 0 is a failure. */
static struct rp_durable_record next_record(struct durable_queue *dq)
{
	struct rp_durable_record next = dq->record;
	/* The claim must also replace the queue's ownership record, which can be ahead. */
	uint32_t seen = RP_MAX(dq->q->epoch, dq->q->roles->ignored.epoch);
	uint32_t epoch = RP_MAX(next.epoch, seen);

	/* Ids start with their epoch, and must exceed the ids in a copy from another cluster. */
	next.epoch = epoch_after(dq->d->qs, RP_MAX(epoch, dq->copy ? dq->copy->position.epoch : 0));
	next.dispatcher = self_of(dq);
	next.move = (struct rp_durable_move){0};
	next.claim = dq->claim = dq->claim ?: random_id(dq->d);
	return next;
}

static unsigned count_reachable(const struct durable_queue *dq)
{
	unsigned count = 0;

	for (uint32_t i = 0; i < dq->d->settings.node_count; i++)
		count += reaches(dq, dq->d->settings.nodes[i]);
	return count;
}

static void create_record(struct durable_queue *dq)
{
	struct rp_durable_record next = next_record(dq);

	next.uid = random_id(dq->d);
	next.storage = record_wanted(dq);
	if (dq->copy) {
		/* The messages of another cluster stay offline until an operator accepts them. */
		next.uid = dq->copy->by_uid.key;
		next.claim = 0;
		next.storage = (struct rp_queue_storage){RP_QUEUE_DISK, 1, 1};
		next.copy_set[next.count++] =
			(struct rp_durable_copy_id){self_of(dq), INCARNATION_LOST};
	} else if (has_memory_state(dq->q)) {
		/* The state is the only copy, until the leader has made more. */
		next.storage = (struct rp_queue_storage){RP_QUEUE_REPLICATED, 1, 1};
		next.copy_set[next.count++] = (struct rp_durable_copy_id){self_of(dq), next.claim};
	} else if (count_reachable(dq) < next.storage.min_copies) {
		if (has_come(dq, dq->search_ns + dead_after_of(dq)))
			dq->refusal = RP_Q_FEW_COPIES;
		return;
	}
	dq->refusal = RP_Q_OK;
	if (next.epoch && next.storage.durability && has_come(dq, dq->propose_ns))
		record_propose(dq, &next);
}

static void take_over(struct durable_queue *dq)
{
	const struct rp_durable_record *r = &dq->record;
	struct rp_durable_record next;

	if (!has_come(dq, dq->propose_ns))
		return;
	next = next_record(dq);
	next.count = 0;
	for (unsigned i = 0; i < r->count; i++) {
		if (reaches(dq, r->copy_set[i].node))
			next.copy_set[next.count++] = r->copy_set[i];
	}
	if (next.count < r->storage.min_copies) {
		next.count = r->count;
		memcpy(next.copy_set, r->copy_set, sizeof(next.copy_set));
	}
	place_keep_former(dq, &next);
	if (next.epoch)
		record_propose(dq, &next);
}

static void probe(struct durable_queue *dq)
{
	const struct rp_durable_settings *settings = &dq->d->settings;
	bool slow = dq->confirmed || dq->refusal != RP_Q_OK;

	if (!has_come(dq, dq->probe_ns))
		return;
	dq->probe_ns = now_of(dq) + (slow ? PROBE_SLOW_NS : PROBE_NS);
	queue_wake_by(dq->d->qs, dq->q, dq->probe_ns);
	for (uint32_t i = 0; i < settings->node_count; i++) {
		uint64_t node = settings->nodes[i];

		if (node != self_of(dq) && reaches(dq, node) &&
			(!dq->record.version || node == dq->record.dispatcher ||
				dq->refusal == RP_Q_OFFLINE ||
				(!dq->confirmed && record_has(&dq->record, node, 0))))
			durable_send(dq, node, DURABLE_PROBE, (struct frame_durable){0}, 0);
	}
}

/* Orders copies with the same position. */
static uint64_t rank_of(const struct durable_queue *dq, uint64_t node, uint8_t flags)
{
	struct rp_rand mix = {node ^ queue_hash(dq->q)};

	return (uint64_t) !(flags & FLAG_DRAINING) << 63 |
	       (uint64_t)(node == dq->record.dispatcher) << 62 | rp_rand_u64(&mix) >> 2;
}

bool election_is_complete(const struct durable_queue *dq, struct rp_durable_copy_id m)
{
	const struct answer *a = answer_find(dq, m.node);

	if (m.node == self_of(dq))
		return record_has_own_copy(dq);
	return reaches(dq, m.node) && a && a->frame.incarnation == m.incarnation;
}

enum rp_copy_standing election_standing(const struct durable_queue *dq, struct rp_durable_copy_id m)
{
	const struct answer *a = answer_find(dq, m.node);

	if (a && a->frame.incarnation != m.incarnation)
		return RP_COPY_INCOMPLETE;
	/* A live dispatcher removes an incomplete copy from the record at once. */
	return reaches(dq, m.node) && (a || dq->session || dq->confirmed) ? RP_COPY_COMPLETE
									  : RP_COPY_UNCONFIRMED;
}

/* The state of the copy set, including this node's copy. */
struct survey {
	unsigned silent, unreachable, complete;
	/* A complete copy has been in sync with a dispatcher since its node started. */
	bool current;
	bool later, preferred; /* A complete copy has a later position, or else a higher rank. */
};

static struct survey survey_copies(const struct durable_queue *dq)
{
	const struct frame_durable own = own_status(dq, dq->record.uid);
	struct survey s = {0};

	for (unsigned i = 0; i < dq->record.count; i++) {
		const struct rp_durable_copy_id m = dq->record.copy_set[i];
		const struct answer *a = answer_find(dq, m.node);
		const struct frame_durable *frame = m.node == self_of(dq) ? &own
						    : a			  ? &a->frame
									  : NULL;

		if (m.node != self_of(dq) && !reaches(dq, m.node)) {
			s.unreachable++;
		} else if (!frame) {
			s.silent++;
		} else if (election_is_complete(dq, m)) {
			s.complete++;
			s.current |= !(frame->flags & FLAG_RECOVERED);
			s.later |= position_after(frame->position, own.position);
			s.preferred |= !position_after(own.position, frame->position) &&
				       rank_of(dq, m.node, frame->flags) >
					       rank_of(dq, self_of(dq), own.flags);
		}
	}
	return s;
}

/*
 * Returns true if some in-sync copy can take over. A copy from disk needs a second complete copy to
 * compare with, unless all nodes of the copy set have answered and no such copy exists.
 */
static bool has_candidate(const struct survey *s)
{
	return s->current || s->complete >= (s->silent + s->unreachable > 0 ? 2u : 1u);
}

static bool has_waited(const struct durable_queue *dq, uint64_t for_ns)
{
	return has_come(dq, dq->search_ns + for_ns);
}

/*
 * Returns true if the creation of the record is left to the dispatcher of the memory queue, which
 * keeps its state in that way. A dispatcher with another policy has to merge its messages later.
 */
static bool leaves_creation(struct durable_queue *dq)
{
	const struct rp_durable_settings *settings = &dq->d->settings;
	bool leaves;

	if (has_memory_state(dq->q))
		return transfer_is_copying(dq->q);
	if (!dq->q->roles->awaits_record || dq->q->epoch == 0 || has_waited(dq, dead_after_of(dq)))
		return false;
	probe(dq);
	leaves = dq->q->roles->follower;
	for (uint32_t i = 0; i < settings->node_count; i++) {
		const struct answer *a = answer_find(dq, settings->nodes[i]);

		leaves |= settings->nodes[i] != self_of(dq) && reaches(dq, settings->nodes[i]) &&
			  (!a || (a->frame.flags & FLAG_IN_MEMORY));
	}
	return leaves;
}

static bool may_take_over(const struct durable_queue *dq, const struct survey *s)
{
	uint64_t patience_ns = dead_after_of(dq);

	if (!has_come(dq, dq->claim_after_ns) || (s->preferred && !has_waited(dq, patience_ns)))
		return false;
	if (!dq->copy || !dq->copy->recovered)
		return (!s->silent || has_waited(dq, 2 * GRACE_NS)) &&
		       (!s->later || has_waited(dq, 2 * patience_ns));
	return !s->later && (!s->silent || has_waited(dq, patience_ns));
}

static bool dispatcher_is_gone(const struct durable_queue *dq)
{
	uint64_t node = dq->record.dispatcher;

	if (node == self_of(dq))
		return true;
	if (reaches(dq, node))
		return answer_find(dq, node) || has_waited(dq, dead_after_of(dq));
	/* The links of a node that has just started may not be up yet. */
	return has_waited(dq, GRACE_NS) &&
	       ((dq->copy && !dq->copy->recovered) ||
		       has_come(dq, dq->d->ready_ns + dead_after_of(dq)));
}

/* The move of an offline queue would keep the controller from starting other moves. */
static void give_up_move(struct durable_queue *dq)
{
	struct rp_durable_record next = dq->record;

	if (!next.move.to || next.dispatcher != self_of(dq) || !has_come(dq, dq->propose_ns))
		return;
	next.move = (struct rp_durable_move){0};
	record_propose(dq, &next);
}

/* Returns true if this node has every committed change. A queue without a copy set has none. */
static bool is_eligible(const struct durable_queue *dq)
{
	if (dq->record.count > 0)
		return record_has_own_copy(dq);
	return !dq->d->disk.failed && (!dq->copy || dq->copy->by_uid.key == dq->record.uid);
}

/* The copy is in sync with a live dispatcher, so no positions need to be compared. */
void election_on_request(struct durable_queue *dq, uint64_t node, const struct frame_durable *frame)
{
	bool is_current =
		dq->session && frame->session == dq->session && node == dq->record.dispatcher;

	if (is_current && is_eligible(dq) && dq->d->settings.has_leader)
		take_over(dq);
}

void election_step(struct durable_queue *dq)
{
	const struct rp_durable_record *r = &dq->record;
	bool eligible = is_eligible(dq);
	struct survey s;

	/* A queue in another zone is not offline. */
	if (r->version && !eligible && queue_isolated(dq->d->qs, dq->q, r->dispatcher)) {
		election_restart(dq);
		dq->refusal = RP_Q_APART;
		return;
	}
	if (dq->refusal == RP_Q_APART || (dq->confirmed && !reaches(dq, r->dispatcher)))
		election_restart(dq);
	if (dq->confirmed) {
		if (dq->copy)
			probe(dq);
		return;
	}
	dq->search_ns = RP_MIN(dq->search_ns, now_of(dq));
	if (!r->version) {
		if (!leaves_creation(dq))
			create_record(dq);
		return;
	}
	if (eligible && dq->handover_frame.uid == r->uid && dq->handover_frame.epoch == r->epoch) {
		take_over(dq);
		return;
	}
	probe(dq);
	if (!dispatcher_is_gone(dq))
		return;
	s = survey_copies(dq);
	if (r->count == 0 || has_candidate(&s)) {
		dq->refusal = RP_Q_OK;
		if (eligible && may_take_over(dq, &s))
			take_over(dq);
	} else if (rp_durable_record_is_memory(r) && s.silent + s.unreachable == 0) {
		/* A crash has lost the messages of what was still a memory queue. */
		if (has_come(dq, dq->propose_ns))
			record_propose(dq, NULL);
	} else if (dq->refusal == RP_Q_OK &&
		   (s.silent + s.unreachable == 0 || has_waited(dq, dead_after_of(dq)))) {
		QUEUE_LOG(dq, RP_LOG_ERROR,
			"offline, because %s; start the missing nodes, or run `ringpostctl recover "
			"QUEUE --accept-loss`",
			s.complete > 0 ? "the only reachable copy was read from disk, and may be "
					 "outdated until it is compared with a second copy"
				       : "no reachable node has a complete copy");
		dq->refusal = RP_Q_OFFLINE;
		dq->probe_ns = 0;
		probe(dq);
	} else if (dq->refusal == RP_Q_OFFLINE) {
		give_up_move(dq);
	}
}

/* Returns true if a node has a copy with which the queue can continue after a loss. */
static bool is_usable(const struct durable_queue *dq, const struct answer *a)
{
	/* A damaged copy can have the latest position, and still lack what a complete one has. */
	return a->frame.incarnation &&
	       (!record_has(&dq->record, a->node, 0) ||
		       record_has(&dq->record, a->node, a->frame.incarnation) ||
		       survey_copies(dq).complete == 0);
}

int election_accept_loss(struct durable_queue *dq)
{
	const struct rp_durable_settings *settings = &dq->d->settings;
	struct answer best = {self_of(dq), own_status(dq, dq->record.uid)};
	struct rp_durable_record next = dq->record;

	if (dq->leader || dq->session || dq->confirmed)
		return -EBUSY;
	if (dq->refusal != RP_Q_OFFLINE)
		return -EAGAIN;
	next.epoch = RP_MAX(next.epoch, best.frame.position.epoch);
	for (uint32_t i = 0; i < settings->node_count; i++) {
		const struct answer *a = answer_find(dq, settings->nodes[i]);

		if (settings->nodes[i] == self_of(dq) || !reaches(dq, settings->nodes[i]))
			continue;
		if (!a)
			return -EAGAIN;
		if (is_usable(dq, a) && (!is_usable(dq, &best) || position_after(a->frame.position,
									  best.frame.position)))
			best = *a;
		next.epoch = RP_MAX(next.epoch, a->frame.position.epoch);
	}
	if (best.frame.flags & FLAG_SALVAGING)
		return -EAGAIN;
	/* The new epoch fences a dispatcher that is merely cut off. */
	next.epoch = epoch_after(dq->d->qs, next.epoch);
	next.dispatcher = best.node;
	next.claim = 0;
	next.move = (struct rp_durable_move){0};
	next.count = best.frame.incarnation != 0;
	next.copy_set[0] = (struct rp_durable_copy_id){best.node, best.frame.incarnation};
	if (!next.epoch)
		return -EBUSY;
	QUEUE_LOG(dq, RP_LOG_WARNING,
		"an operator has accepted the loss of messages; continuing %s",
		next.count ? "with the most recent copy" : "without messages");
	record_propose(dq, &next);
	return 0;
}
