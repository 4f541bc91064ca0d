/* SPDX-License-Identifier: Apache-2.0 */

/* The record of a durable queue. See record.h. */

#include <durable/replica/record.h>

/* The time after which a proposal is repeated. */
#define PROPOSAL_RETRY_NS (250 * RP_NS_PER_MS)
/* The majority of five voters. Raft has a sixth voter only for a moment. */
#define MAJORITY_MAX 3u

static bool storage_is_valid(struct rp_queue_storage storage)
{
	if (storage.durability != RP_QUEUE_REPLICATED && storage.durability != RP_QUEUE_DISK)
		return false;
	return storage.min_copies > 0 && storage.copies <= RP_DURABLE_COPIES_MAX;
}

/* A record is stored without its last fields while those fields are zero. */
static bool is_size_of_record(size_t bytes)
{
	return bytes == offsetof(struct rp_durable_record, move) ||
	       bytes == offsetof(struct rp_durable_record, loss_epoch) ||
	       bytes == sizeof(struct rp_durable_record);
}

bool rp_durable_record_read(struct rp_span bytes, struct rp_durable_record *record)
{
	*record = (struct rp_durable_record){0};
	if (!is_size_of_record(bytes.length))
		return false;
	memcpy(record, bytes.data, bytes.length);
	if (record->version == 0 || record->dispatcher == 0)
		return false;
	if (record->epoch > RP_EPOCH_MAX || record->count > RP_DURABLE_COPIES_MAX)
		return false;
	return storage_is_valid(record->storage);
}

/* A replicated queue has at least two copies, so a single copy marks the start of a conversion. */
bool rp_durable_record_is_memory(const struct rp_durable_record *record)
{
	return record->storage.durability == RP_QUEUE_REPLICATED && record->storage.copies == 1;
}

bool record_has(const struct rp_durable_record *record, uint64_t node, uint64_t incarnation)
{
	for (unsigned i = 0; i < record->count; i++) {
		if (record->copy_set[i].node == node)
			return incarnation == 0 || record->copy_set[i].incarnation == incarnation;
	}
	return false;
}

bool record_has_node(const struct rp_durable_record *record, uint64_t node)
{
	return record_has(record, node, 0);
}

bool record_has_own_copy(const struct durable_queue *dq)
{
	/* A copy on a failed disk has the incarnation 0, which must not match here. */
	if (!has_copy_of_record(dq) || dq->copy->incarnation == 0)
		return false;
	return record_has(&dq->record, self_of(dq), dq->copy->incarnation);
}

bool record_has_passed_over_copy(const struct durable_queue *dq)
{
	uint32_t loss_epoch = dq->record.loss_epoch;
	const struct copy *copy = dq->copy;

	if (loss_epoch == 0 || !has_copy_of_record(dq) || record_has_own_copy(dq))
		return false;
	/* A refill since the loss has supplied the messages. */
	if (copy_message_count(copy) == 0 || copy->followed_epoch > loss_epoch)
		return false;
	/* The epochs of another cluster say nothing. */
	return copy->foreign || copy->position.epoch <= loss_epoch;
}

enum rp_durable_condition record_condition(
	const struct rp_durable_record *record, struct rp_durable_copy_id copy, uint8_t origin)
{
	/* The record names such a copy only after an operator has accepted the loss. */
	if (origin & ORIGIN_REBUILT)
		return RP_CONDITION_REBUILT;
	if (origin & ORIGIN_FOREIGN)
		return RP_CONDITION_FOREIGN;
	if (record->version == 0)
		return RP_CONDITION_UNRECORDED;
	if (!record_has_node(record, copy.node))
		return RP_CONDITION_OUTDATED;
	if (copy.incarnation == 0 || !record_has(record, copy.node, copy.incarnation))
		return RP_CONDITION_INCOMPLETE;
	return RP_CONDITION_COMPLETE;
}

const char *rp_durable_condition_word(enum rp_durable_condition condition)
{
	static const char *const words[] = {
#define X(name, word) word,
		RP_DURABLE_CONDITIONS(X)
#undef X
	};

	return words[condition];
}

/* Returns the policy that chooses a queue's storage. */
static const struct rp_queue_policy *storage_policy(const struct durable_queue *dq)
{
	static const struct rp_queue_policy in_memory;
	const struct rp_queue_policy *policy = queue_policy(dq->d->qs, dq->q);

	/*
	 * Only the dispatcher of the memory queue knows whether an automatic queue needs a record.
	 */
	if (policy->is_automatic && dq->record.version == 0 && !dq->copy &&
		!has_memory_state(dq->q))
		return &in_memory;
	return policy;
}

bool record_may_await_growth(const struct durable_queue *dq)
{
	const struct rp_queue_policy *policy = storage_policy(dq);

	if (policy->min_copies != 0 || rp_queue_policy_copies(policy, /* nodes= */ 1) > 1)
		return false;
	return rp_queue_policy_copies(policy, RP_DURABLE_COPIES_MAX) > 1;
}

struct rp_queue_storage record_wanted(const struct durable_queue *dq)
{
	const struct rp_queue_policy *policy = storage_policy(dq);
	struct rp_queue_storage wanted = dq->record.storage;

	wanted.durability = policy->durability;
	/* A queue that is to become a memory queue keeps its copies until the queue is empty. */
	if (wanted.durability == RP_QUEUE_MEMORY)
		return wanted;
	wanted.copies = (uint8_t)rp_queue_policy_copies(policy, dq->d->settings.node_count);
	wanted.min_copies = policy->min_copies;
	/* The default is a majority. */
	if (wanted.min_copies == 0)
		wanted.min_copies = wanted.copies / 2 + 1;
	/* A new member raises that majority only when the queue has a second copy. */
	if (dq->record.awaits_growth && dq->record.count == 1 && record_may_await_growth(dq))
		wanted.min_copies = 1;
	return wanted;
}

/* Returns true if the voters that have stopped on purpose leave Raft without a majority. */
static bool is_cluster_shut_down(const struct durable_queue *dq)
{
	const struct rp_durable_settings *settings = &dq->d->settings;
	uint32_t majority = RP_MIN(settings->node_count / 2 + 1, MAJORITY_MAX);
	uint32_t stopped = 0;

	for (uint32_t i = 0; i < settings->node_count; i++) {
		const struct peer *peer = peer_find(dq->d->qs, settings->nodes[i]);

		/* A draining node votes even if the zone rules keep the queue from that node. */
		if (settings->nodes[i] == self_of(dq) || (peer && peer->reachable))
			continue;
		if (settings->places[i].flags & RP_PLACE_STOPPING)
			stopped++;
	}
	return stopped > 0 && settings->node_count - stopped < majority;
}

void record_propose(struct durable_queue *dq, struct rp_durable_record *next)
{
	const struct store *store = store_of(dq);

	if (next) {
		/* All nodes would take a malformed record for one of another version. */
		RP_ASSERT(next->count <= RP_DURABLE_COPIES_MAX);
		next->version = random_id(dq->d->qs);
	}
	dq->propose_ns = now_of(dq) + PROPOSAL_RETRY_NS;
	wake_at(dq, dq->propose_ns);
	/*
	 * The swap would wait in the Raft leader's log, and take effect after the next start. It
	 * could then drop the only copy that has a stop position.
	 */
	if (is_cluster_shut_down(dq))
		return;
	store->ops->swap(store->ctx, queue_name(dq->q), dq->record.version, next);
}

void record_propose_paced(struct durable_queue *dq, struct rp_durable_record *next)
{
	if (is_due(dq, dq->propose_ns))
		record_propose(dq, next);
	else
		wake_at(dq, dq->propose_ns);
}
