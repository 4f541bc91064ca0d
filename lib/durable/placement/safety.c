/* SPDX-License-Identifier: Apache-2.0 */

/* Decides whether it is safe to stop this node. See safety.h. */

#include <stdio.h>
#include <string.h>

#include <base/util/node_name.h>
#include <durable/placement/safety.h>

/* Returns the intent of another node, unless this process has recorded its own intent earlier. */
static enum rp_stop_kind earlier_intent(const struct rp_stop_cluster *c, uint64_t node)
{
	for (uint32_t i = 0; i < c->intents.count; i++) {
		if (c->intents.at[i].node == node)
			return c->intents.at[i].kind;
		if (c->intents.at[i].node == c->self && c->intents.at[i].process == c->process)
			break;
	}
	return RP_STOP_NONE;
}

static bool is_reachable(const struct rp_stop_cluster *c, uint64_t node)
{
	for (uint32_t i = 0; i < c->member_count; i++) {
		if (c->members[i].node == node)
			return c->members[i].is_reachable;
	}
	return false;
}

/* Returns true if another node keeps running. */
static bool stays(const struct rp_stop_cluster *c, uint64_t node)
{
	return is_reachable(c, node) && earlier_intent(c, node) == RP_STOP_NONE;
}

bool rp_stop_has_majority(const struct rp_stop_cluster *cluster)
{
	uint32_t voters = 0, reachable = 0;

	for (uint32_t i = 0; i < cluster->member_count; i++) {
		voters += cluster->members[i].is_voter;
		reachable += cluster->members[i].is_voter && cluster->members[i].is_reachable;
	}
	return reachable > voters / 2;
}

static void note(
	struct rp_stop_finding *f, struct rp_span name, uint32_t remaining, uint32_t needed)
{
	if (f->count++ > 0)
		return;
	memcpy(f->name, name.data, RP_MIN(name.length, (size_t)RP_NAME_BYTES_MAX));
	f->remaining = remaining;
	f->needed = needed;
}

void rp_stop_check_add(struct rp_stop_check *check, const struct rp_stop_queue *queue)
{
	const struct rp_stop_cluster *c = &check->cluster;
	uint32_t most = RP_MIN((uint32_t)queue->storage.copies, queue->node_count);
	uint32_t needed = queue->storage.min_copies, remaining = 0;
	bool is_last = !queue->is_on_disk;

	if (!queue->has_complete_copy) {
		check->refills += queue->is_candidate && !queue->is_offline &&
				  queue->other_count < queue->storage.copies;
		return;
	}
	for (const struct rp_stop_copy *o = queue->others; o < queue->others + queue->other_count;
		o++) {
		remaining += o->standing == RP_COPY_COMPLETE && stays(c, o->node);
		/* A node that only drains still has its copy. */
		is_last &= o->standing == RP_COPY_INCOMPLETE || !is_reachable(c, o->node) ||
			   earlier_intent(c, o->node) == RP_STOP_EXIT;
	}
	check->messages_lost += is_last ? queue->messages : 0;
	if (remaining >= needed)
		return;
	if (most > needed)
		note(&check->blocking, queue->name, remaining, needed);
	else if (most > 1 && remaining == 0 && !queue->is_on_disk && queue->messages > 0)
		note(&check->blocking, queue->name, 0, 1);
	else
		note(&check->fragile, queue->name, remaining, needed);
}

static void check_raft(const struct rp_stop_cluster *c, struct rp_stop_reasons *reasons)
{
	const struct rp_stop_member *missing = NULL;
	uint32_t voters = 0, remaining = 0;
	bool votes = false;

	for (const struct rp_stop_member *m = c->members; m < c->members + c->member_count; m++) {
		voters += m->is_voter;
		if (m->node == c->self)
			votes = m->is_voter;
		else if (m->is_voter && !m->is_log_full && stays(c, m->node))
			remaining++;
		else if (m->is_voter)
			missing = m;
	}
	if (remaining > voters / 2)
		return;
	if (missing && (voters > 2 || !votes))
		snprintf(reasons->obstacle, sizeof(reasons->obstacle),
			"Raft would keep %u of %u voters, which is no majority, because node %s %s",
			remaining, voters, RP_NODE_TEXT(missing->node),
			!missing->is_reachable
				? "is unreachable; start that node, or remove the member"
			: missing->is_log_full ? "has a full disk; free space on that node"
			: earlier_intent(c, missing->node) == RP_STOP_DRAIN
				? "is draining; restart or undrain that node first"
				: "is stopping; wait until that node has restarted");
	else
		snprintf(reasons->warning, sizeof(reasons->warning),
			"a cluster of %u voter%s has no Raft majority while this node is down",
			voters, voters == 1 ? "" : "s");
}

/* Appends a finding to `text`, which has RP_STOP_TEXT_BYTES bytes. */
static void explain(char *text, const struct rp_stop_finding *f, const char *remedy)
{
	size_t length = strlen(text);
	char more[48] = "";

	if (f->count > 1)
		snprintf(more, sizeof(more), " (the first of %u such queues)", f->count);
	snprintf(text + length, RP_STOP_TEXT_BYTES - length,
		"%squeue \"%s\"%s would keep %u of the %u complete copies that the queue needs; %s",
		length > 0 ? ", and " : "", f->name, more, f->remaining, f->needed, remedy);
}

/* No refill replaces the copies of a node that drains, so a wait for one would never end. */
static void explain_blocking(const struct rp_stop_check *check, char *text)
{
	const struct rp_stop_cluster *c = &check->cluster;
	char remedy[RP_STOP_TEXT_BYTES / 2] = "wait for the refill or start the missing nodes";

	for (const struct rp_stop_member *m = c->members; m < c->members + c->member_count; m++) {
		if (m->node != c->self && earlier_intent(c, m->node) == RP_STOP_DRAIN)
			snprintf(remedy, sizeof(remedy),
				"node %.80s is draining, so its copies do not count; restart, undrain or remove that node",
				RP_NODE_TEXT(m->node));
	}
	strcat(remedy, ", and see `ringpostctl copies`");
	explain(text, &check->blocking, remedy);
}

bool rp_stop_is_safe(const struct rp_stop_check *check, struct rp_stop_reasons *reasons)
{
	reasons->obstacle[0] = reasons->warning[0] = '\0';
	check_raft(&check->cluster, reasons);
	if (check->blocking.count > 0 && !reasons->obstacle[0])
		explain_blocking(check, reasons->obstacle);
	if (check->fragile.count > 0)
		explain(reasons->warning, &check->fragile,
			"a queue keeps working during a stop only with more copies than min_copies");
	return !reasons->obstacle[0];
}
