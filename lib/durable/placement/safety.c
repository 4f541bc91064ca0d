/* SPDX-License-Identifier: Apache-2.0 */

/* Decides whether it is safe to stop this node. See safety.h. */

#include <stdio.h>
#include <string.h>

#include <base/util/node_name.h>
#include <base/util/size.h>
#include <durable/placement/safety.h>

/*
 * Returns the kind of another node's intent if that intent precedes the one of this process, or if
 * this process has none. Returns RP_STOP_NONE otherwise. The list has the oldest intent first.
 */
static enum rp_stop_kind earlier_intent(const struct rp_stop_cluster *cluster, uint64_t node)
{
	for (uint32_t i = 0; i < cluster->intents.count; i++) {
		if (cluster->intents.at[i].node == node)
			return cluster->intents.at[i].kind;
		if (cluster->intents.at[i].node == cluster->self &&
			cluster->intents.at[i].process == cluster->process)
			break;
	}
	return RP_STOP_NONE;
}

static bool is_reachable(const struct rp_stop_cluster *cluster, uint64_t node)
{
	for (uint32_t i = 0; i < cluster->member_count; i++) {
		if (cluster->members[i].node == node)
			return cluster->members[i].is_reachable;
	}
	return false;
}

/* Returns true if another node keeps running. */
static bool stays(const struct rp_stop_cluster *cluster, uint64_t node)
{
	return is_reachable(cluster, node) && earlier_intent(cluster, node) == RP_STOP_NONE;
}

bool rp_stop_has_majority(const struct rp_stop_cluster *cluster)
{
	uint32_t voters = 0, reachable = 0;

	for (uint32_t i = 0; i < cluster->member_count; i++) {
		if (!cluster->members[i].is_voter)
			continue;
		voters++;
		if (cluster->members[i].is_reachable)
			reachable++;
	}
	return reachable > voters / 2;
}

/* Counts a queue in a finding. Only the first queue is kept as the example. */
static void note(struct rp_stop_finding *finding, const struct rp_stop_queue *queue,
	uint32_t remaining, uint32_t needed)
{
	finding->count++;
	if (finding->count > 1)
		return;
	memcpy(finding->name, queue->name.data,
		RP_MIN(queue->name.length, (size_t)RP_NAME_BYTES_MAX));
	finding->shortage = queue->shortage;
	finding->remaining = remaining;
	finding->needed = needed;
}

/*
 * Returns true if the dispatcher is about to fill a copy on this node, which has no complete one.
 */
static bool awaits_refill(const struct rp_stop_queue *queue)
{
	if (!queue->is_candidate || queue->is_offline)
		return false;
	return queue->other_count < queue->storage.copies;
}

/* Counts the complete copies of a queue on other nodes that keep running. */
static uint32_t count_remaining(
	const struct rp_stop_cluster *cluster, const struct rp_stop_queue *queue)
{
	uint32_t remaining = 0;

	for (uint32_t i = 0; i < queue->other_count; i++) {
		const struct rp_stop_copy *other = &queue->others[i];

		if (other->standing == RP_COPY_COMPLETE && stays(cluster, other->node))
			remaining++;
	}
	return remaining;
}

/* Returns true if a queue's messages outlast the stop, on this node's disk or on another node. */
static bool messages_survive(
	const struct rp_stop_cluster *cluster, const struct rp_stop_queue *queue)
{
	if (queue->is_on_disk)
		return true;
	for (uint32_t i = 0; i < queue->other_count; i++) {
		const struct rp_stop_copy *other = &queue->others[i];

		if (other->standing == RP_COPY_INCOMPLETE || !is_reachable(cluster, other->node))
			continue;
		/* A node that only drains still has its copy. */
		if (earlier_intent(cluster, other->node) != RP_STOP_EXIT)
			return true;
	}
	return false;
}

void rp_stop_check_add(struct rp_stop_check *check, const struct rp_stop_queue *queue)
{
	uint32_t possible_copies = RP_MIN((uint32_t)queue->storage.copies, queue->node_count);
	bool has_messages_in_memory = !queue->is_on_disk && queue->messages > 0;
	bool lacks_space = queue->shortage.node != 0;
	struct rp_stop_finding *forbidding = lacks_space ? &check->cramped : &check->blocking;
	uint32_t needed = queue->storage.min_copies;
	uint32_t remaining;

	/* The queue does not depend on this node. */
	if (!queue->has_complete_copy) {
		if (awaits_refill(queue))
			check->refills++;
		return;
	}
	if (!messages_survive(&check->cluster, queue))
		check->messages_lost += queue->messages;
	remaining = count_remaining(&check->cluster, queue);
	if (remaining >= needed)
		return;

	if (possible_copies > needed) {
		/* With all its copies the queue would keep working, so waiting helps. */
		note(forbidding, queue, remaining, needed);
	} else if (possible_copies > 1 && remaining == 0 && has_messages_in_memory) {
		/* The queue has to stop anyway, but one more copy would save its messages. */
		note(forbidding, queue, 0, 1);
	} else if (lacks_space && remaining == 0) {
		note(&check->immovable, queue, remaining, needed);
	} else {
		note(&check->fragile, queue, remaining, needed);
	}
}

/* Says why another voter does not count for the majority, and what to do. */
static const char *absence_of(
	const struct rp_stop_cluster *cluster, const struct rp_stop_member *member)
{
	if (!member->is_reachable)
		return "is unreachable; start that node, or remove the member";
	if (member->is_log_full)
		return "has a full disk or is behind the Raft leader; see `ringpostctl doctor`";
	if (earlier_intent(cluster, member->node) == RP_STOP_DRAIN)
		return "is draining; restart or undrain that node first";
	return "is stopping; wait until that node has restarted";
}

/* Writes an obstacle or a warning if Raft would have no majority without this node. */
static void check_raft(const struct rp_stop_cluster *cluster, struct rp_stop_reasons *reasons)
{
	const struct rp_stop_member *missing = NULL;
	uint32_t voters = 0, remaining = 0;
	bool is_self_voter = false;
	bool is_unavoidable;

	for (uint32_t i = 0; i < cluster->member_count; i++) {
		const struct rp_stop_member *member = &cluster->members[i];

		if (!member->is_voter)
			continue;
		voters++;
		if (member->node == cluster->self)
			is_self_voter = true;
		else if (!member->is_log_full && stays(cluster, member->node))
			remaining++;
		else
			missing = member;
	}
	if (remaining > voters / 2)
		return;

	/* One of two voters can never stop without taking the majority along. */
	is_unavoidable = !missing || (is_self_voter && voters <= 2);
	if (is_unavoidable)
		snprintf(reasons->warning, sizeof(reasons->warning),
			"a cluster of %u voter%s has no Raft majority while this node is down",
			voters, voters == 1 ? "" : "s");
	else
		snprintf(reasons->obstacle, sizeof(reasons->obstacle),
			"Raft would keep %u of %u voters, which is no majority, because node %s %s",
			remaining, voters, RP_NODE_TEXT(missing->node),
			absence_of(cluster, missing));
}

/* Appends a finding to `text`, which has RP_STOP_TEXT_BYTES bytes. */
static void explain(char *text, const struct rp_stop_finding *finding, const char *remedy)
{
	size_t length = strlen(text);
	char more[48] = "";

	if (finding->count > 1)
		snprintf(more, sizeof(more), " (the first of %u such queues)", finding->count);
	snprintf(text + length, RP_STOP_TEXT_BYTES - length,
		"%squeue \"%s\"%s would keep %u of the %u complete copies that the queue needs; %s",
		length > 0 ? ", and " : "", finding->name, more, finding->remaining,
		finding->needed, remedy);
}

/*
 * Appends the explanation of the queues that forbid the stop to `text`. The usual remedy is to wait
 * for the refill. No refill replaces the copies of a node that drains, so the remedy then names
 * that node.
 */
static void explain_blocking(const struct rp_stop_check *check, char *text)
{
	const struct rp_stop_cluster *cluster = &check->cluster;
	char remedy[RP_STOP_TEXT_BYTES / 2] =
		"wait for the refill, start the missing nodes or repair a slow or full disk";

	for (const struct rp_stop_member *member = cluster->members;
		member < cluster->members + cluster->member_count; member++) {
		if (member->node != cluster->self &&
			earlier_intent(cluster, member->node) == RP_STOP_DRAIN)
			snprintf(remedy, sizeof(remedy),
				"node %.80s is draining, so its copies do not count; restart, undrain or remove that node",
				RP_NODE_TEXT(member->node));
	}
	strcat(remedy, ", and see `ringpostctl copies`");
	explain(text, &check->blocking, remedy);
}

/* Appends a finding about queues whose further copy fits on no node to `text`. */
static void explain_shortage(char *text, const struct rp_stop_finding *finding)
{
	const struct rp_stop_shortage *shortage = &finding->shortage;
	char remedy[RP_STOP_TEXT_BYTES / 2];

	if (shortage->is_quota) {
		explain(text, finding,
			"no node has space for a further copy within the queue's quota; raise the quota, or use `ringpostctl drain`, which lets the copy exceed the quota");
		return;
	}
	snprintf(remedy, sizeof(remedy),
		"no node has space for a further copy, which needs %s of %s, and node %.80s has at best %s for it; consume or purge the queue, %s, or add a node",
		RP_SIZE_TEXT(shortage->needed_bytes), shortage->is_disk ? "disk space" : "memory",
		RP_NODE_TEXT(shortage->node), RP_SIZE_TEXT(shortage->free_bytes),
		shortage->is_disk ? "free space on that disk"
				  : "raise limits.queue_memory_bytes on that node");
	explain(text, finding, remedy);
}

bool rp_stop_is_safe(const struct rp_stop_check *check, struct rp_stop_reasons *reasons)
{
	reasons->obstacle[0] = '\0';
	reasons->warning[0] = '\0';
	reasons->messages_lost = check->messages_lost;
	check_raft(&check->cluster, reasons);
	/* The answer names one obstacle, and Raft comes first. */
	if (check->blocking.count > 0 && !reasons->obstacle[0])
		explain_blocking(check, reasons->obstacle);
	reasons->is_only_space = check->cramped.count > 0 && !reasons->obstacle[0];
	if (reasons->is_only_space)
		explain_shortage(reasons->obstacle, &check->cramped);
	/* The warning names one kind of queue. */
	reasons->has_immovable_queue = check->immovable.count > 0;
	if (reasons->has_immovable_queue)
		explain_shortage(reasons->warning, &check->immovable);
	else if (check->fragile.count > 0)
		explain(reasons->warning, &check->fragile,
			"a queue keeps working during a stop only with more copies than min_copies");
	return !reasons->obstacle[0];
}
