/* SPDX-License-Identifier: Apache-2.0 */

/* Connects the stop guards to the simulated network and clock. See stops.h. */

#include <node/raft_adapter/stop_guard.h>

#include "stops.h"

/* The daemon's values for a call to all peers. */
#define PING_RETRY_NS (50 * MS)
#define PING_TIMEOUT_NS (8 * SEC)
/* A node stores its stop positions within this time. */
#define STORE_NS (500 * MS)

static struct guarded_node {
	unsigned index;
	struct rp_stop_guard guard;
	struct rp_stop_survey *pinging; /* The survey that waits for the peers, or NULL. */
	uint64_t ping_due_ns, ping_deadline_ns;
	uint64_t leaving_ns; /* When the node has begun to leave, or 0. */
} nodes[NODES_MAX];

static bool is_connected(void *ctx, uint64_t peer)
{
	const struct guarded_node *n = ctx;

	return sim_is_connected(scenario.sim, n->index, peer);
}

static bool is_log_full(void *ctx, uint64_t node)
{
	const struct member *member = member_find(node);

	return member && member->raft && rp_raft_status(member->raft)->disk_full;
}

static enum rp_stop_progress progress(void *ctx)
{
	const struct guarded_node *n = ctx;

	return sim_is_stopping(scenario.sim, n->index) ? RP_STOP_DECIDED : RP_STOP_STILL_SERVING;
}

static void wake(void *ctx)
{
	const struct guarded_node *n = ctx;

	persist_wake_member(n->index);
}

static void ping_peers(void *ctx, struct rp_stop_survey *survey)
{
	struct guarded_node *n = ctx;

	n->pinging = survey;
	n->ping_due_ns = now_ns() + 2 * scenario.options.call_delay_ns;
	n->ping_deadline_ns = now_ns() + PING_TIMEOUT_NS;
}

/* Returns a peer that is connected but does not answer calls, or 0. */
static uint64_t find_silent_peer(const struct guarded_node *n)
{
	for (unsigned other = 0; other < NODES_MAX; other++) {
		uint64_t id = sim_present_id(scenario.sim, other);

		if (sim_is_connected(scenario.sim, n->index, id) &&
			!sim_calls_succeed(scenario.sim, n->index, other))
			return id;
	}
	return 0;
}

static void continue_ping(struct guarded_node *n)
{
	struct rp_stop_survey *survey = n->pinging;
	uint64_t silent = find_silent_peer(n);

	if (silent && now_ns() < n->ping_deadline_ns) {
		n->ping_due_ns = now_ns() + PING_RETRY_NS;
		return;
	}
	n->pinging = NULL;
	n->ping_due_ns = RP_NEVER;
	rp_stop_guard_on_pinged(survey, silent);
}

void stops_on_member_started(unsigned node)
{
	static const struct rp_stop_guard_ops ops = {.is_connected = is_connected,
		.is_log_full = is_log_full,
		.progress = progress,
		.ping_peers = ping_peers,
		.wake = wake};
	struct guarded_node *n = &nodes[node];
	const struct rp_stop_guard_config config = {
		.raft_adapter = &persist.nodes[node].raft_adapter,
		.process = rp_rand_u64(&scenario.rand),
		.ops = &ops,
		.ctx = n};

	*n = (struct guarded_node){.index = node, .ping_due_ns = RP_NEVER};
	rp_stop_guard_init(&n->guard, &config);
}

uint64_t stops_run(unsigned node)
{
	struct guarded_node *n = &nodes[node];
	uint64_t poll_ns;

	if (harness.now_ns >= n->ping_due_ns)
		continue_ping(n);
	poll_ns = rp_stop_guard_run(&n->guard, harness.now_ns);
	return RP_MIN(poll_ns, n->ping_due_ns);
}

void stops_intend(unsigned node, enum rp_stop_kind kind, bool is_firm)
{
	if (harness.nodes[node].raft)
		rp_stop_guard_intend(&nodes[node].guard, kind, is_firm, now_ns());
}

bool stops_leave(void *unused, unsigned node)
{
	if (!harness.nodes[node].raft)
		return true;
	nodes[node].leaving_ns = nodes[node].leaving_ns ?: now_ns();
	return rp_stop_guard_leave(&nodes[node].guard, now_ns());
}

bool stops_is_straggler(unsigned node, unsigned stopped)
{
	for (unsigned other = 0; other < NODES_MAX; other++) {
		uint64_t gone_ns = nodes[other].guard.leave_by_ns;

		if ((stopped >> other & 1) && gone_ns &&
			gone_ns < nodes[node].leaving_ns + STORE_NS)
			return true;
	}
	return false;
}

const struct rp_stop_report *stops_report(unsigned node)
{
	static const struct rp_stop_report without_raft;

	return harness.nodes[node].raft ? &nodes[node].guard.report : &without_raft;
}
