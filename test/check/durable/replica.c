/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The invariants of the replication: the roles, the order of commits, and the followers.
 *
 * The checker only reads the state. The text of each CHECK is the invariant. The walk also sums the
 * memory of the objects, which check.c compares with the allocators' totals.
 */

#include <check/durable/check_priv.h>
#include <durable/replica/inbox.h>
#include <durable/replica/held.h>

/* The sums that the walk has found. */
struct queue_sums {
	uint64_t transit_bytes; /* The memory of transit_memory_of() in the present queue. */
	uint64_t kept_bytes;	/* The buffers of the received frames that are kept for later. */
};

/* ---- The leader ---- */

/* Checks that batches are made, stored and committed in that order. */
static void check_commit_order(struct check *c, const struct durable_queue *dq)
{
	const char *positioned = "the leader's copy has the position of the last batch";
	const struct leader *leader = dq->leader;

	CHECK(c, own_sequence(dq) <= leader->sequence,
		"a batch is made before it is stored: batch %" PRIu64, own_sequence(dq));
	CHECK(c, leader->committed <= own_sequence(dq),
		"a batch is stored before it is committed: batch %" PRIu64, leader->committed);
	/* Before the first batch, the copy still has the position of an earlier epoch. */
	if (leader->sequence == 0)
		return;
	CHECK_EQUAL(c, positioned, dq->copy->position.epoch, leader->epoch);
	CHECK_EQUAL(c, positioned, dq->copy->position.sequence, leader->sequence);
	CHECK_EQUAL(c, positioned, dq->copy->applied.bytes, leader->sent_bytes);
}

/* Checks that the held frames wait for their commits, in order. */
static void check_held(struct check *c, const struct leader *leader)
{
	uint64_t last_sequence = 0, shared_bytes = 0;
	size_t at = leader->held_first;

	CHECK(c,
		leader->held_first <= leader->held_stamped &&
			leader->held_stamped <= leader->held.length,
		"a held frame gets its batch before it is sent");
	for (; at < leader->held.length; at = held_next(leader, at)) {
		const struct held *held = held_at(leader, at);

		if (held->type == HELD_SHARED)
			shared_bytes += ((const struct held_shared *)held->data)->batch.length;
		/* The frames from this offset on have no batch number yet. */
		if (at >= leader->held_stamped || held->type == HELD_SENT)
			continue;
		CHECK(c, held->sequence >= last_sequence || held_is_event(held->type),
			"only an event passes another held frame");
		CHECK(c, held->sequence > leader->committed && held->sequence <= leader->sequence,
			"a held frame waits for an open batch: batch %" PRIu64, held->sequence);
		last_sequence = RP_MAX(last_sequence, held->sequence);
	}
	CHECK_EQUAL(c, "the leader knows its open batches", leader->open_batches.length,
		(leader->sequence - leader->released) * sizeof(struct open_batch));
	CHECK_EQUAL(c, "the held frames fill their vector", leader->held.length, at);
	CHECK_EQUAL(
		c, "the leader counts its held messages", leader->held_shared_bytes, shared_bytes);
}

/*
 * Checks that the leader's view of one follower fits the state of their session, and adds the
 * memory of the follower's refill to `sums`.
 */
static void check_remote(struct check *c, const struct durable_queue *dq,
	const struct remote_copy *remote, struct queue_sums *sums)
{
	uint64_t refill_bytes = changes_size(&remote->collected) + changes_size(&remote->removals);

	CHECK(c, remote->node != self_of(dq), "the leader is not its own follower");
	for (const struct remote_copy *other = dq->leader->remotes; other < remote; other++)
		CHECK(c, other->node != remote->node, "a node is only one follower");
	CHECK(c,
		remote->stored_bytes <= remote->sent_bytes &&
			remote->sequence <= dq->leader->sequence,
		"a follower has stored only what was sent");
	CHECK(c, (remote->state == REMOTE_CLOSED) == (remote->session == 0),
		"exactly the open sessions have an id");
	if (remote->state != REMOTE_FILLED)
		CHECK(c, remote->sequence == 0, "only a filled follower has a position");
	for (unsigned space = 0; space < SPACE_COUNT; space++) {
		refill_bytes += remote->missing[space].length;
		sums->transit_bytes += check_vector_bytes(&remote->missing[space]);
	}
	if (remote->state != REMOTE_FILLING)
		CHECK(c, refill_bytes == 0, "only a follower that is being filled lacks changes");
	sums->transit_bytes += check_changes_bytes(&remote->collected);
	sums->transit_bytes += check_changes_bytes(&remote->removals);
}

/* Checks that the state exists, and is with the engine, exactly when the service says so. */
static void check_service(struct check *c, const struct durable_queue *dq)
{
	const struct leader *leader = dq->leader;
	bool needs_state = leader->service != SERVICE_WAITING && leader->service != SERVICE_STOPPED;

	CHECK(c, needs_state == (leader->state != NULL),
		"the leader has a state from the loading to the stop: its service is %d",
		leader->service);
	CHECK(c, copy_borrower(dq->copy) == leader->state, "the leader's state has the copy's log");
	/* The engine's checker covers a served state. Any other state is checked here. */
	if (leader->service == SERVICE_SERVING) {
		CHECK(c, dq->q->roles->state == leader->state,
			"the engine has the state that is served");
		CHECK(c, leader->state->journal == &leader->journal,
			"a served state reports its changes");
	} else if (leader->service == SERVICE_LOADING) {
		check_state(c, leader->state, leader->load_id);
	} else if (leader->service == SERVICE_FROZEN) {
		check_state(c, leader->state, /* restored_id= */ UINT64_MAX);
	}
}

/*
 * Checks a queue that this node dispatches, with its followers and its proposed copy set, and adds
 * the memory of the leader to the sums.
 */
static void check_leader(struct check *c, const struct durable_queue *dq, struct queue_sums *sums)
{
	struct leader *leader = dq->leader;

	CHECK(c, has_copy_of_record(dq), "the leader has a copy of the record's queue");
	CHECK_EQUAL(c, "the leader has the record's epoch", leader->epoch, dq->record.epoch);
	CHECK(c, !is_following(dq), "the leader follows nobody");
	check_commit_order(c, dq);
	check_held(c, leader);
	check_service(c, dq);
	foreach_remote (remote, leader) {
		check_remote(c, dq, remote, sums);
	}
	if (leader->is_proposing) {
		CHECK(c, record_has(&leader->proposal, self_of(dq), leader->incarnation),
			"a proposed copy set has the leader's copy");
		CHECK(c, leader->proposal.count >= leader->proposal.storage.min_copies,
			"a proposed copy set has min_copies");
	}
	check_add_block(c, leader, sizeof(*leader));
	sums->transit_bytes += check_vector_bytes(&leader->held);
	sums->transit_bytes += check_vector_bytes(&leader->open_batches);
	for (unsigned kind = 0; kind < PENDING_COUNT; kind++)
		sums->transit_bytes += check_changes_bytes(&leader->pending[kind]);
}

/* ---- The other roles ---- */

/* Checks that a follower's copy belongs to the record and to the present session. */
static void check_follower_role(struct check *c, const struct durable_queue *dq)
{
	const char *positioned = "a filled follower has the position of its last batch";
	const struct copy *copy = dq->copy;

	CHECK(c, has_copy_of_record(dq), "a follower has a copy of the record's queue");
	CHECK_EQUAL(c, "a follower's copy counts the changes of the session", copy->applied.session,
		dq->follower.session);
	/* A copy that is still being filled has no position in this session. */
	if (copy->applied.sequence == 0)
		return;
	CHECK_EQUAL(c, positioned, copy->position.epoch, dq->record.epoch);
	CHECK_EQUAL(c, positioned, copy->position.sequence, copy->applied.sequence);
}

/*
 * Adds the memory of the received frames that a queue keeps for later to `sums`: the parts of a
 * follower's unfinished changes, and the frames that wait for a checksum.
 */
static void add_kept_frames(
	struct check *c, const struct durable_queue *dq, struct queue_sums *sums)
{
	const struct rp_span parts = vector_span(&dq->follower.parts);
	const struct rp_list *node;

	foreach_element (struct follower_part, part, parts) {
		sums->kept_bytes += part->buffer->size;
		sums->transit_bytes += part->buffer->size;
	}
	sums->transit_bytes += check_vector_bytes(&dq->follower.parts);
	check_list(c, &dq->deferred, "deferred frames");
	rp_list_foreach (node, &dq->deferred) {
		uint64_t bytes = rp_list_entry(node, struct deferred_frame, link)->buffer->size;

		sums->kept_bytes += bytes;
		sums->transit_bytes += bytes + memory_block_bytes(sizeof(struct deferred_frame));
	}
}

/* Checks one queue in the role that this node has, and adds its memory to the sums. */
static void check_durable_queue(
	struct check *c, const struct durable_queue *dq, struct queue_sums *sums)
{
	CHECK(c, dq->q->durable == dq, "a durable queue and its queue refer to each other");
	if (dq->copy) {
		CHECK(c, dq->copy->queue == dq->q, "a copy and its queue refer to each other");
		CHECK(c, dq->leader || !copy_borrower(dq->copy), "only a leader lends a log");
	}
	if (dq->leader)
		check_leader(c, dq, sums);
	else if (is_following(dq))
		check_follower_role(c, dq);
	add_kept_frames(c, dq, sums);
	check_add_block(c, dq, sizeof(*dq));
	check_dedup(c, &dq->downgrade.window);
	sums->transit_bytes += check_vector_bytes(&dq->requests) +
			       check_vector_bytes(&dq->election.answers) +
			       check_vector_bytes(&dq->handover.bytes);
}

void check_durable_queues(struct check *c, const struct rp_durable *d)
{
	struct queue_sums sums = {0};
	const struct rp_list *node;

	CHECK_EQUAL(c, "the shard counts its durable queues", d->queue_count,
		check_list(c, &d->queues, "durable queues"));
	rp_list_foreach (node, &d->queues) {
		c->queue = durable_queue_of(node)->q;
		sums.transit_bytes = 0;
		check_charge_to(c, memory_of(durable_queue_of(node)));
		check_durable_queue(c, durable_queue_of(node), &sums);
		check_charge_to(c, transit_memory_of(durable_queue_of(node)));
		c->memory_bytes += sums.transit_bytes;
	}
	c->queue = NULL;
	check_charge_to(c, &c->qs->memory);
	CHECK_EQUAL(c, "the shard counts the frames that it keeps", d->kept_bytes, sums.kept_bytes);
}
