/* SPDX-License-Identifier: Apache-2.0 */

/* Creates the record, and finds or replaces the dispatcher. See election.h. */

#include <durable/replica/place.h>
#include <durable/replica/repair.h>
#include <queue/relay/ownership.h>
#include <queue/transfer/transfer.h>

/* A dispatcher that has become unreachable gets this long to come back. */
#define GRACE_NS (200 * RP_NS_PER_MS)
/* The pause between two probes during a search, and once the search has a result. */
#define PROBE_NS (100 * RP_NS_PER_MS)
#define PROBE_SLOW_NS RP_NS_PER_S
/* An edge node asks the next member for a record after this time. */
#define SPONSOR_NS (200 * RP_NS_PER_MS)
/* A copy that the dispatcher does not need is deleted after this time. */
#define SURPLUS_NS (60 * RP_NS_PER_S)
/* No copy has this incarnation; see random_id(). */
#define INCARNATION_LOST 1
/* The criteria of a rank, above the bits of place_rank(). */
#define RANK_STAYS (1ull << 63)
#define RANK_WAS_DISPATCHER (1ull << 62)
/* A takeover waits this long for reachable nodes that have not answered. */
#define SILENT_WAIT_NS (2 * GRACE_NS)

void election_restart(struct durable_queue *dq)
{
	struct election *election = &dq->election;

	election->is_confirmed = false;
	election->refusal = RP_Q_OK;
	election->search_ns = RP_NEVER;
	election->probe_ns = 0;
	vector_free(transit_memory_of(dq), &election->answers);
}

/* Returns the time at which the present search has lasted for `duration_ns`. */
static uint64_t after_search(const struct durable_queue *dq, uint64_t duration_ns)
{
	return dq->election.search_ns + duration_ns;
}

/* ---- Probes and answers ---- */

struct answer *election_answer(const struct durable_queue *dq, uint64_t node)
{
	struct answer *answers = (struct answer *)dq->election.answers.data;

	for (size_t i = 0; i < dq->election.answers.length / sizeof(*answers); i++) {
		if (answers[i].node == node)
			return &answers[i];
	}
	return NULL;
}

uint8_t election_memory_flag(const struct queue *q)
{
	if (has_memory_state(q))
		return STATUS_MEMORY_QUEUE;
	/* The state is on its way to this node, or from this node. */
	if (q->roles->incoming || transfer_has_messages(q))
		return STATUS_MEMORY_QUEUE;
	return 0;
}

void election_expect_record(struct rp_queues *qs, struct queue *q)
{
	if (election_memory_flag(q) == 0)
		ownership_abstain(qs, q);
}

/* Returns true if this node's disk is stuck, or its copy cannot be read. */
static bool has_sick_disk(const struct durable_queue *dq)
{
	return is_due(dq, disk_stuck_at(store_of(dq))) || is_due(dq, copy_unreadable_at(dq->copy));
}

/*
 * Returns this node's DURABLE_STATUS for the queue with a uid: what its copy has, and the flags by
 * which other nodes decide who takes over.
 */
static struct durable_status own_status(const struct durable_queue *dq, uint64_t uid)
{
	struct durable_status status = {.record_version = dq->record.version};
	const struct rp_durable_space space = place_own_space(dq->d);

	status.pressure = place_pressure(&space, (struct rp_durable_size){0});
	status.refusal = (uint8_t)account_refusal(
		store_of(dq), dq->q, record_is_on_disk(dq), (struct copy_size){0}, MEMORY_NEW_WORK);
	if (dq->leader)
		status.flags |= STATUS_LEADING;
	if (dq->copy && copy_uid(dq->copy) == uid) {
		status.incarnation = dq->copy->incarnation;
		status.position = dq->copy->position;
		status.messages = copy_message_count(dq->copy);
		status.lost_messages = dq->copy->lost_messages;
		status.origin = copy_origin(dq->copy);
		if (copy_is_unverified(dq->copy))
			status.flags |= STATUS_RECOVERED;
		if (repair_is_salvaging(dq))
			status.flags |= STATUS_SALVAGING;
	}
	/* A node that would create the record must know whether the memory queue is here. */
	if (dq->q->roles->awaits_record)
		status.flags |= election_memory_flag(dq->q);
	/* The next step gives the kept window a state. */
	if (is_downgrading(dq) && dq->downgrade.is_to_memory)
		status.flags |= STATUS_MEMORY_QUEUE;
	/* A node with a sick disk leaves the takeover to others, as a draining node does. */
	if (node_is_leaving(dq) || has_sick_disk(dq))
		status.flags |= STATUS_DRAINING;
	return status;
}

struct answer election_own_answer(const struct durable_queue *dq, uint64_t uid)
{
	return (struct answer){self_of(dq), own_status(dq, uid)};
}

void election_on_probe(struct durable_queue *dq, uint64_t node, const struct durable_frame *frame)
{
	const struct durable_frame answer = {
		DURABLE_STATUS, .uid = frame->uid, .status = own_status(dq, frame->uid)};

	durable_send(dq, node, answer);
}

/*
 * Returns true if a live dispatcher, whose record has `version`, has no use for this node's copy.
 */
static bool is_surplus(const struct durable_queue *dq, uint64_t version)
{
	const struct rp_durable_record *record = &dq->record;

	if (!dq->copy || dq->copy->foreign || record_has_passed_over_copy(dq))
		return false;
	/* This node's record may be outdated, and the present one may name the copy. */
	if (version != record->version)
		return false;
	return record->count >= record->storage.copies && !record_has_node(record, self_of(dq));
}

/* Ends the search, because the dispatcher leads. Deletes a copy that has long been surplus. */
static void confirm_dispatcher(struct durable_queue *dq, uint64_t version)
{
	struct election *election = &dq->election;

	election_restart(dq);
	election->is_confirmed = true;
	election->probe_ns = now_of(dq) + PROBE_SLOW_NS;
	if (!is_surplus(dq, version)) {
		election->surplus_ns = RP_NEVER;
		return;
	}
	election->surplus_ns = RP_MIN(election->surplus_ns, now_of(dq));
	if (is_due(dq, election->surplus_ns + SURPLUS_NS))
		discard_own_copy(dq, "other nodes have all the copies that the queue needs");
}

void election_on_status(struct durable_queue *dq, uint64_t node, const struct durable_frame *frame)
{
	const struct rp_durable_record *record = &dq->record;
	struct answer *answer;

	/* Only a node without a role searches. */
	if (dq->leader || is_following(dq))
		return;
	if (frame->uid != record->uid)
		return;
	if (node == record->dispatcher) {
		/* A dispatcher that has not seen its own record yet will lead in a moment. */
		if (frame->epoch < record->epoch)
			return;
		if (frame->epoch == record->epoch && (frame->status.flags & STATUS_LEADING)) {
			confirm_dispatcher(dq, frame->status.record_version);
			return;
		}
		/* The dispatcher does not lead, so its answer is kept like any other. */
		dq->election.is_confirmed = false;
	}
	answer = election_answer(dq, node);
	if (!answer)
		answer = vector_append(
			transit_memory_of(dq), &dq->election.answers, sizeof(*answer));
	*answer = (struct answer){node, frame->status};
}

/* Returns true if the search needs the status of another node. */
static bool needs_status_of(const struct durable_queue *dq, uint64_t node)
{
	/*
	 * Any node may have the memory queue, or a copy with which an offline queue can continue.
	 */
	if (dq->record.version == 0 || dq->election.refusal == RP_Q_OFFLINE)
		return true;
	if (node == dq->record.dispatcher)
		return true;
	return !dq->election.is_confirmed && record_has_node(&dq->record, node);
}

/* Asks the relevant nodes for their status, if the last probe is long enough ago. */
static void probe(struct durable_queue *dq)
{
	const struct rp_durable_settings *settings = &dq->d->settings;
	struct election *election = &dq->election;
	bool has_result = election->is_confirmed || election->refusal != RP_Q_OK;

	if (!is_due(dq, election->probe_ns)) {
		wake_at(dq, election->probe_ns);
		return;
	}
	election->probe_ns = now_of(dq) + (has_result ? PROBE_SLOW_NS : PROBE_NS);
	wake_at(dq, election->probe_ns);
	for (uint32_t i = 0; i < settings->node_count; i++) {
		uint64_t node = settings->nodes[i];

		if (reaches_peer(dq, node) && needs_status_of(dq, node))
			durable_send(dq, node, (struct durable_frame){DURABLE_PROBE});
	}
}

/* ---- Claims ---- */

/*
 * Gives this node a claim if it has none, and returns a record with that claim in which this node
 * is the dispatcher of the next epoch. The epoch is 0 if the epochs have run out.
 */
static struct rp_durable_record make_claim(struct durable_queue *dq)
{
	struct rp_durable_record next = dq->record;
	/* The claim must also replace the queue's ownership record, which can be ahead. */
	uint32_t ownership_epoch = RP_MAX(dq->q->epoch, dq->q->roles->ignored.epoch);
	uint32_t epoch = RP_MAX(next.epoch, ownership_epoch);

	/* Ids start with their epoch, and must exceed the ids in a copy from another cluster. */
	if (dq->copy)
		epoch = RP_MAX(epoch, dq->copy->position.epoch);
	next.epoch = epoch_after(dq->d->qs, epoch);
	next.dispatcher = self_of(dq);
	next.move = (struct rp_durable_move){0};
	if (dq->claim == 0)
		dq->claim = random_id(dq->d->qs);
	next.claim = dq->claim;
	return next;
}

/* Makes one copy on this node the whole copy set of a record. */
static void set_single_copy(const struct durable_queue *dq, struct rp_durable_record *record,
	enum rp_queue_durability durability, uint64_t incarnation)
{
	record->storage =
		(struct rp_queue_storage){.durability = durability, .copies = 1, .min_copies = 1};
	record->copy_set[0] = (struct rp_durable_copy_id){self_of(dq), incarnation};
	record->count = 1;
}

/* Leaves the first record to a permanent member, because the proposer gets the first copy. */
static void ask_for_record(struct durable_queue *dq)
{
	if (is_due(dq, dq->propose_ns)) {
		ownership_ask_sponsor(dq->d->qs, dq->q);
		dq->propose_ns = now_of(dq) + SPONSOR_NS;
	}
	wake_at(dq, dq->propose_ns);
}

/* Proposes the first record of a queue. */
static void create_record(struct durable_queue *dq)
{
	struct rp_durable_record next = make_claim(dq);

	next.uid = random_id(dq->d->qs);
	next.storage = record_wanted(dq);
	if (dq->copy) {
		/* The messages of another cluster stay offline until an operator accepts them. */
		next.uid = copy_uid(dq->copy);
		next.claim = 0;
		set_single_copy(dq, &next, RP_QUEUE_DISK, INCARNATION_LOST);
	} else if (has_memory_state(dq->q) && !has_nothing_to_store(queue_state(dq->q))) {
		/* The state is the only copy, until the leader has made more. */
		set_single_copy(dq, &next, RP_QUEUE_REPLICATED, next.claim);
	} else if (place_count_reachable(dq) < next.storage.min_copies) {
		/* The links may still be coming up, so the commands wait for a while. */
		uint64_t timeout_ns = after_search(dq, dead_after_of(dq));

		if (is_due(dq, timeout_ns))
			dq->election.refusal = RP_Q_FEW_COPIES;
		else
			wake_at(dq, timeout_ns);
		return;
	}
	dq->election.refusal = RP_Q_OK;
	/* Epoch 0 means that the epochs have run out. A memory queue needs no record. */
	if (next.epoch == 0 || next.storage.durability == RP_QUEUE_MEMORY)
		return;
	if (dq->d->qs->is_edge) {
		ask_for_record(dq);
		return;
	}
	election_expect_record(dq->d->qs, dq->q);
	record_propose_paced(dq, &next);
}

/* Returns true if another node has the state of the memory queue, or has not denied that yet. */
static bool other_node_may_have_state(const struct durable_queue *dq)
{
	const struct rp_durable_settings *settings = &dq->d->settings;

	for (uint32_t i = 0; i < settings->node_count; i++) {
		const struct answer *answer = election_answer(dq, settings->nodes[i]);

		if (!reaches_peer(dq, settings->nodes[i]))
			continue;
		if (!answer || (answer->status.flags & STATUS_MEMORY_QUEUE))
			return true;
	}
	return false;
}

/*
 * Creates the record, or leaves that to the dispatcher of the memory queue, which keeps its state
 * in that way. A dispatcher that has another policy misses its chance, and merges its messages
 * later.
 */
static void step_without_record(struct durable_queue *dq)
{
	uint64_t timeout_ns = after_search(dq, dead_after_of(dq));
	/* A queue whose record has been deleted may also go on as a memory queue. */
	bool may_be_memory_queue = !dq->copy && dq->q->epoch != 0;

	if (has_memory_state(dq->q)) {
		/* The target of the transfer will create the record. */
		if (transfer_is_copying(dq->q))
			return;
	} else if (may_be_memory_queue && !is_due(dq, timeout_ns)) {
		wake_at(dq, timeout_ns);
		probe(dq);
		/* The state may also be arriving on this node. */
		if (dq->q->roles->incoming || other_node_may_have_state(dq))
			return;
	}
	create_record(dq);
}

/* Proposes this node as the dispatcher of the next epoch, unless the last proposal is recent. */
static void take_over(struct durable_queue *dq)
{
	const struct rp_durable_record *old = &dq->record;
	struct rp_durable_record next;

	if (!is_due(dq, dq->propose_ns)) {
		wake_at(dq, dq->propose_ns);
		return;
	}
	/* The same swap drops the unreachable copies, which would delay the first commit. */
	next = make_claim(dq);
	next.count = 0;
	for (unsigned i = 0; i < old->count; i++) {
		if (!reaches(dq, old->copy_set[i].node))
			continue;
		next.copy_set[next.count] = old->copy_set[i];
		next.count++;
	}
	/* The copy set never shrinks below min_copies. */
	if (next.count < old->storage.min_copies) {
		next.count = old->count;
		memcpy(next.copy_set, old->copy_set, sizeof(next.copy_set));
	}
	place_keep_former(dq, &next);
	/* Epoch 0 means that the epochs have run out. */
	if (next.epoch != 0)
		record_propose(dq, &next);
}

/* Returns true if this node has every committed change, and so may take over. */
static bool is_eligible(const struct durable_queue *dq)
{
	if (dq->record.count > 0)
		return record_has_own_copy(dq);
	/*
	 * A queue without a copy set has no changes, so the node only has to be able to keep
	 * a copy.
	 */
	if (store_of(dq)->disk.failed || dq->d->qs->is_edge)
		return false;
	return !dq->copy || has_copy_of_record(dq);
}

void election_on_request(struct durable_queue *dq, uint64_t node, const struct durable_frame *frame)
{
	if (!is_following(dq) || frame->session != dq->follower.session)
		return;
	if (node != dq->record.dispatcher)
		return;
	/* The copy is in sync with a live dispatcher, so no positions need to be compared. */
	if (is_eligible(dq) && dq->d->settings.has_leader)
		take_over(dq);
}

/* ---- The comparison of the copies ---- */

/* Orders copies with the same position. The highest rank takes over first. */
static uint64_t rank_of(
	const struct durable_queue *dq, uint64_t node, const struct durable_status *status)
{
	uint64_t rank = place_rank(dq, node, status->refusal == RP_Q_OK, status->pressure);

	if (!(status->flags & STATUS_DRAINING))
		rank |= RANK_STAYS;
	if (node == dq->record.dispatcher)
		rank |= RANK_WAS_DISPATCHER;
	return rank;
}

bool election_is_complete(const struct durable_queue *dq, struct rp_durable_copy_id member)
{
	const struct answer *answer = election_answer(dq, member.node);

	if (member.node == self_of(dq))
		return record_has_own_copy(dq);
	if (!answer || !reaches(dq, member.node))
		return false;
	return answer->status.incarnation == member.incarnation;
}

/* The state of the copy set, including this node's copy. */
struct survey {
	unsigned unreachable;
	unsigned silent; /* The reachable nodes that have not answered. */
	unsigned complete;
	/* A complete copy is known to be no old image. */
	bool has_current;
	bool has_later;	    /* A complete copy has a later position than this node's. */
	bool has_preferred; /* A complete copy is not behind this node's, and has a higher rank. */
};

/* Adds the complete copy on `node` to a survey. */
static void survey_add(const struct durable_queue *dq, struct survey *survey, uint64_t node,
	const struct durable_status *status, const struct durable_status *own)
{
	bool is_behind = position_after(own->position, status->position);

	survey->complete++;
	if (!(status->flags & STATUS_RECOVERED))
		survey->has_current = true;
	if (position_after(status->position, own->position))
		survey->has_later = true;
	if (!is_behind && rank_of(dq, node, status) > rank_of(dq, self_of(dq), own))
		survey->has_preferred = true;
}

/*
 * Classifies each member of the copy set by its answer, to decide whether any copy may take over,
 * and whether this node should wait for a better one.
 */
static struct survey survey_copies(const struct durable_queue *dq)
{
	const struct durable_status own = own_status(dq, dq->record.uid);
	struct survey survey = {0};

	for (unsigned i = 0; i < dq->record.count; i++) {
		const struct rp_durable_copy_id member = dq->record.copy_set[i];
		const struct answer *answer = election_answer(dq, member.node);

		if (member.node == self_of(dq)) {
			if (record_has_own_copy(dq))
				survey_add(dq, &survey, member.node, &own, &own);
		} else if (!reaches(dq, member.node)) {
			survey.unreachable++;
		} else if (!answer) {
			survey.silent++;
		} else if (election_is_complete(dq, member)) {
			survey_add(dq, &survey, member.node, &answer->status, &own);
		}
	}
	return survey;
}

static bool all_have_answered(const struct survey *survey)
{
	return survey->silent == 0 && survey->unreachable == 0;
}

/* Returns true if some in-sync copy can take over. */
static bool has_candidate(const struct survey *survey)
{
	if (survey->has_current)
		return true;
	/* A copy from disk needs a second complete copy to compare with, unless none can exist. */
	return survey->complete >= (all_have_answered(survey) ? 1u : 2u);
}

/*
 * Returns the time from which this eligible node stops waiting for better candidates, or RP_NEVER.
 */
static uint64_t takeover_at(const struct durable_queue *dq, const struct survey *survey)
{
	uint64_t patience_ns = dead_after_of(dq);
	uint64_t at_ns = dq->election.claim_after_ns;

	if (survey->has_preferred)
		at_ns = RP_MAX(at_ns, after_search(dq, patience_ns));
	if (dq->copy && copy_is_unverified(dq->copy)) {
		/* The copy may be an old image, so it never overtakes a later copy. */
		if (survey->has_later)
			return RP_NEVER;
		if (survey->silent > 0)
			at_ns = RP_MAX(at_ns, after_search(dq, patience_ns));
		return at_ns;
	}
	/* The copy has every committed change, so the waits only keep nodes from competing. */
	if (survey->silent > 0)
		at_ns = RP_MAX(at_ns, after_search(dq, SILENT_WAIT_NS));
	if (survey->has_later)
		at_ns = RP_MAX(at_ns, after_search(dq, 2 * patience_ns));
	return at_ns;
}

/* Returns the time from which the record's dispatcher, which has not confirmed, counts as gone. */
static uint64_t dispatcher_gone_at(const struct durable_queue *dq)
{
	uint64_t node = dq->record.dispatcher;

	/* This node does not lead, and neither does a dispatcher whose answer has been kept. */
	if (node == self_of(dq))
		return 0;
	if (reaches(dq, node))
		return election_answer(dq, node) ? 0 : after_search(dq, dead_after_of(dq));
	/* A node that has followed since its start has seen the link fail. */
	if (dq->copy && !dq->copy->recovered)
		return after_search(dq, GRACE_NS);
	/* The links of a node that has just started may not be up yet. */
	return RP_MAX(after_search(dq, GRACE_NS), dq->d->ready_ns + dead_after_of(dq));
}

/* ---- A queue without a dispatcher ---- */

/* The move of an offline queue would keep the controller from starting other moves. */
static void give_up_move(struct durable_queue *dq)
{
	struct rp_durable_record next = dq->record;

	if (next.move.to == 0 || next.dispatcher != self_of(dq))
		return;
	next.move = (struct rp_durable_move){0};
	record_propose_paced(dq, &next);
}

static void go_offline(struct durable_queue *dq, const struct survey *survey)
{
	const char *reason = "no reachable node has a complete copy";

	if (survey->complete > 0)
		reason =
			"the only reachable copy was read from disk, and may be outdated until it is compared with a second copy";
	QUEUE_LOG(dq, RP_LOG_ERROR,
		"offline, because %s; start the missing nodes, or see what `ringpostctl recover QUEUE --dry-run` finds",
		reason);
	dq->election.refusal = RP_Q_OFFLINE;
	/* An operator who accepts the loss needs the status of all nodes. */
	dq->election.probe_ns = 0;
	probe(dq);
}

/*
 * Handles a queue of which no reachable copy may take over. The queue goes offline once all copies
 * have answered, or the search has timed out.
 */
static void step_without_candidate(struct durable_queue *dq, const struct survey *survey)
{
	uint64_t timeout_ns = after_search(dq, dead_after_of(dq));

	/* A crash has lost the messages of what was still a memory queue, as it may. */
	if (rp_durable_record_is_memory(&dq->record) && all_have_answered(survey)) {
		record_propose_paced(dq, /* next= */ NULL);
		return;
	}
	if (dq->election.refusal == RP_Q_OFFLINE) {
		give_up_move(dq);
	} else if (dq->election.refusal == RP_Q_OK) {
		if (all_have_answered(survey) || is_due(dq, timeout_ns))
			go_offline(dq, survey);
		else
			wake_at(dq, timeout_ns);
	}
}

/*
 * Compares the copies of a queue whose dispatcher is gone, and takes over when it is this
 * node's turn.
 */
static void replace_dispatcher(struct durable_queue *dq)
{
	const struct survey survey = survey_copies(dq);
	uint64_t at_ns;

	/* Any node can take a queue without a copy set. */
	if (dq->record.count > 0 && !has_candidate(&survey)) {
		step_without_candidate(dq, &survey);
		return;
	}
	dq->election.refusal = RP_Q_OK;
	if (!is_eligible(dq))
		return;
	at_ns = takeover_at(dq, &survey);
	if (is_due(dq, at_ns))
		take_over(dq);
	else
		wake_at(dq, at_ns);
}

/* Returns true if the record's dispatcher has chosen this node as its successor. */
static bool has_received_handover(const struct durable_queue *dq)
{
	return dq->handover.uid == dq->record.uid && dq->handover.epoch == dq->record.epoch;
}

/* Returns true if the zone rules keep this node from the queue, and it cannot take over either. */
static bool is_in_other_zone(const struct durable_queue *dq)
{
	if (dq->record.version == 0 || is_eligible(dq))
		return false;
	return queue_isolated(dq->d->qs, dq->q, dq->record.dispatcher);
}

void election_step(struct durable_queue *dq)
{
	struct election *election = &dq->election;
	uint64_t gone_ns;

	/* A queue in another zone is not offline. */
	if (is_in_other_zone(dq)) {
		election_restart(dq);
		election->refusal = RP_Q_APART;
		return;
	}
	/* The zone rules allow the queue again. */
	if (election->refusal == RP_Q_APART)
		election_restart(dq);
	if (election->is_confirmed && !reaches(dq, dq->record.dispatcher))
		election_restart(dq);
	if (election->is_confirmed) {
		/* The answers show when this node's copy is no longer needed. */
		if (dq->copy)
			probe(dq);
		return;
	}

	/* The search starts now, unless it is under way. */
	election->search_ns = RP_MIN(election->search_ns, now_of(dq));
	if (dq->record.version == 0) {
		step_without_record(dq);
		return;
	}
	/* The chosen successor need not compare positions. */
	if (has_received_handover(dq) && is_eligible(dq)) {
		take_over(dq);
		return;
	}
	probe(dq);
	gone_ns = dispatcher_gone_at(dq);
	if (is_due(dq, gone_ns))
		replace_dispatcher(dq);
	else
		wake_at(dq, gone_ns);
}
