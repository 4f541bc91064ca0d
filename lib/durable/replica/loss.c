/* SPDX-License-Identifier: Apache-2.0 */

/* Accepts the loss of messages. See loss.h. */

#include <errno.h>

#include <durable/replica/loss.h>
#include <durable/replica/place.h>
#include <queue/relay/ownership.h>

/* A node checks this often whether a copy that will be set aside has reached the files. */
#define SAVE_RETRY_NS (20 * RP_NS_PER_MS)

/* The answers of this node and of all reachable members. */
struct answers {
	struct answer at[RP_DURABLE_NODES_MAX + 1];
	uint32_t count;
	const struct answer *best; /* This node's answer if no node has a copy. */
};

/* ---- Choosing a copy ---- */

static bool has_copy(const struct answer *answer)
{
	return answer->status.incarnation != 0;
}

static enum rp_durable_condition condition_of(
	const struct durable_queue *dq, const struct answer *answer)
{
	const struct rp_durable_copy_id copy = {answer->node, answer->status.incarnation};

	return record_condition(&dq->record, copy, answer->status.origin);
}

/* Returns true if an answer describes a copy that the copy set names with its incarnation. */
static bool is_in_sync(const struct durable_queue *dq, const struct answer *answer)
{
	return has_copy(answer) &&
	       record_has(&dq->record, answer->node, answer->status.incarnation);
}

/* Returns true if a copy is of no use while an in-sync copy exists, whatever their positions. */
static bool has_lost_data(const struct durable_queue *dq, const struct answer *answer)
{
	if (is_in_sync(dq, answer))
		return false;
	return record_has_node(&dq->record, answer->node) ||
	       (answer->status.origin & ORIGIN_REBUILT);
}

static bool is_emptied(const struct durable_queue *dq, const struct answer *answer)
{
	return has_lost_data(dq, answer) && answer->status.messages == 0;
}

/* Returns true if the queue should rather continue with the copy of `a` than with that of `b`. */
static bool is_better(
	const struct durable_queue *dq, const struct answer *a, const struct answer *b)
{
	bool are_positions_known = a->status.position.epoch != 0 && b->status.position.epoch != 0;

	if (!has_copy(a) || !has_copy(b))
		return has_copy(a);
	/* A damaged copy can have the latest position, and still lack what a complete copy has. */
	if (is_in_sync(dq, a) && has_lost_data(dq, b))
		return true;
	if (is_in_sync(dq, b) && has_lost_data(dq, a))
		return false;
	/* A recent position is worth nothing once damage has taken all messages. */
	if (is_emptied(dq, a) != is_emptied(dq, b))
		return is_emptied(dq, b);
	/* A copy loses its position with the write-ahead log. */
	if (are_positions_known && position_after(a->status.position, b->status.position))
		return true;
	if (are_positions_known && position_after(b->status.position, a->status.position))
		return false;
	if (is_in_sync(dq, a) != is_in_sync(dq, b))
		return is_in_sync(dq, a);
	return a->status.messages > b->status.messages;
}

/* Collects the answers, and chooses the best. Returns 0 or an error of loss_accept(). */
static int collect_answers(const struct durable_queue *dq, struct answers *answers)
{
	const struct rp_durable_settings *settings = &dq->d->settings;

	if (dq->leader || is_following(dq) || dq->election.is_confirmed)
		return -EBUSY;
	if (dq->election.refusal != RP_Q_OFFLINE)
		return -EAGAIN;
	answers->at[0] = election_own_answer(dq, dq->record.uid);
	answers->count = 1;
	answers->best = &answers->at[0];
	/* Every reachable node must have answered, since any node may have the best copy. */
	for (uint32_t i = 0; i < settings->node_count; i++) {
		const struct answer *answer = election_answer(dq, settings->nodes[i]);

		if (!reaches_peer(dq, settings->nodes[i]))
			continue;
		if (!answer)
			return -EAGAIN;
		answers->at[answers->count] = *answer;
		if (is_better(dq, answer, answers->best) ||
			!queue_may_live_on(dq->d->qs, dq->q, answers->best->node))
			answers->best = &answers->at[answers->count];
		answers->count++;
	}
	/* The best copy is still collecting messages from the other damaged copies. */
	return answers->best->status.flags & STATUS_SALVAGING ? -EAGAIN : 0;
}

/* ---- The report ---- */

static struct rp_durable_found describe_copy(
	const struct durable_queue *dq, const struct answer *answer)
{
	return (struct rp_durable_found){
		answer->node, answer->status.messages, condition_of(dq, answer)};
}

/* Adds a node to the list of silent nodes, unless the node has answered or is listed already. */
static void add_if_silent(
	const struct answers *answers, struct rp_durable_silent node, struct rp_durable_loss *loss)
{
	for (uint32_t i = 0; i < answers->count; i++) {
		if (answers->at[i].node == node.node)
			return;
	}
	for (uint32_t i = 0; i < loss->silent_count; i++) {
		if (loss->silent[i].node == node.node)
			return;
	}
	loss->silent[loss->silent_count] = node;
	loss->silent_count++;
}

/* Lists the silent nodes. Those in the record come first, and may no longer be members. */
static void list_silent(
	const struct durable_queue *dq, const struct answers *answers, struct rp_durable_loss *loss)
{
	const struct rp_durable_settings *settings = &dq->d->settings;

	for (unsigned i = 0; i < RP_DURABLE_COPIES_MAX; i++) {
		uint64_t node = dq->record.copy_set[i].node;

		if (node != 0 && place_is_former(dq, node))
			add_if_silent(answers, (struct rp_durable_silent){node, true}, loss);
	}
	for (uint32_t i = 0; i < settings->node_count; i++)
		add_if_silent(answers, (struct rp_durable_silent){settings->nodes[i], false}, loss);
}

/* Says how many messages the queue loses with the copy of `used`, if that can be known. */
static void count_lost(
	const struct durable_queue *dq, const struct answer *used, struct rp_durable_loss *loss)
{
	if (loss->used.condition == RP_CONDITION_COMPLETE) {
		loss->is_counted = true;
		return;
	}
	/* The dispatcher has counted its damaged messages, and no later dispatcher has had more. */
	if (used->status.lost_messages > 0 && used->status.position.epoch == dq->record.epoch) {
		loss->is_counted = true;
		loss->lost_messages = used->status.lost_messages;
	}
}

int loss_plan(const struct durable_queue *dq, struct rp_durable_loss *loss)
{
	struct answers answers;
	int rc = collect_answers(dq, &answers);

	if (rc != 0)
		return rc;
	*loss = (struct rp_durable_loss){0};
	if (has_copy(answers.best)) {
		loss->used = describe_copy(dq, answers.best);
		count_lost(dq, answers.best, loss);
	}
	for (const struct answer *other = answers.at; other < answers.at + answers.count; other++) {
		if (other->node == loss->used.node || other->status.messages == 0)
			continue;
		loss->unused[loss->unused_count] = describe_copy(dq, other);
		loss->unused_count++;
	}
	list_silent(dq, &answers, loss);
	return 0;
}

/* ---- Accepting ---- */

int loss_accept(struct durable_queue *dq)
{
	struct rp_durable_record next = dq->record;
	uint32_t last_epoch = dq->record.epoch;
	struct answers answers;
	int rc = collect_answers(dq, &answers);
	const struct answer *best;

	if (rc != 0)
		return rc;
	for (uint32_t i = 0; i < answers.count; i++)
		last_epoch = RP_MAX(last_epoch, answers.at[i].status.position.epoch);
	/* The new epoch fences a dispatcher that is merely cut off. */
	next.epoch = epoch_after(dq->d->qs, last_epoch);
	if (next.epoch == 0)
		return -EBUSY;
	next.loss_epoch = next.epoch;

	/* The best copy becomes the whole copy set, and its node takes over in the usual way. */
	best = answers.best;
	next.dispatcher = best->node;
	next.claim = 0;
	next.move = (struct rp_durable_move){0};
	next.count = has_copy(best) ? 1 : 0;
	next.copy_set[0] = (struct rp_durable_copy_id){best->node, best->status.incarnation};
	if (has_copy(best))
		QUEUE_LOG(dq, RP_LOG_WARNING,
			"an operator has accepted the loss of messages; continuing with the most recent copy, which is %s and has %ju messages",
			rp_durable_condition_word(condition_of(dq, best)),
			(uintmax_t)best->status.messages);
	else
		QUEUE_LOG(dq, RP_LOG_WARNING,
			"an operator has accepted the loss of messages; continuing without messages, because no copy was found");
	record_propose(dq, &next);
	return 0;
}

void loss_step(struct durable_queue *dq)
{
	bool is_saved;

	/* While the queue has no dispatcher, the operator may still turn to this copy. */
	if (!dq->election.is_confirmed || !record_has_passed_over_copy(dq))
		return;
	is_saved = copy_save(dq->copy);
	if (!is_saved) {
		wake_at(dq, now_of(dq) + SAVE_RETRY_NS);
		return;
	}
	COPY_LOG(dq->copy, RP_LOG_WARNING,
		"setting aside this node's copy with %ju messages, because `ringpostctl recover` has continued the queue without that copy",
		(uintmax_t)copy_message_count(dq->copy));
	copy_set_aside(dq->copy);
	dq->copy = NULL;
}
